#ifndef PGQUORUM_LOOK_H
#define PGQUORUM_LOOK_H

struct pg;

void order_look(struct pg *pg);

#endif
