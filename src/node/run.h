#ifndef PGQUORUM_RUN_H
#define PGQUORUM_RUN_H

/* `pgquorum run CONFIG`: the agent; `pgquorum witness CONFIG`: a vote without PostgreSQL. argv[0] is the
 * verb. Returns the exit code. */
int run_main(int argc, char **argv, char *const *environ_vars);

#endif
