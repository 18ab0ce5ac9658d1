#ifndef PGQUORUM_RESTORE_H
#define PGQUORUM_RESTORE_H

struct pg;

/* Step of INITDB: the command of bootstrap.method instead of initdb. */
void restore_run(struct pg *pg, int err);

#endif
