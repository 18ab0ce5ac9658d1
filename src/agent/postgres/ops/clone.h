#ifndef PGQUORUM_CLONE_H
#define PGQUORUM_CLONE_H

struct pg;

void order_clone(struct pg *pg);

#endif
