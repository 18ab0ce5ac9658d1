#ifndef PGQUORUM_REWIND_H
#define PGQUORUM_REWIND_H

struct pg;

void order_rewind(struct pg *pg);

#endif
