#ifndef PGQUORUM_INIT_H
#define PGQUORUM_INIT_H

/* As process 1 of a container: go on in a child, and be an init for it, which passes signals on to it, collects processes
 * that nobody else does, and ends as it ends. Returns in the child, and at once in any other process. Before threads. */
void init_run(void);

#endif
