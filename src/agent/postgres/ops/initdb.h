#ifndef PGQUORUM_INITDB_H
#define PGQUORUM_INITDB_H

struct pg;

void order_initdb(struct pg *pg);

#endif
