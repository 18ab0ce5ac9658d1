#ifndef PGQUORUM_POSTGRES_RESTART_H
#define PGQUORUM_POSTGRES_RESTART_H

struct pg;

void order_restart(struct pg *pg);

#endif
