#ifndef PGQUORUM_PROMOTE_H
#define PGQUORUM_PROMOTE_H

struct pg;

void order_promote(struct pg *pg);

#endif
