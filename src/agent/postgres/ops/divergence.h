#ifndef PGQUORUM_DIVERGENCE_H
#define PGQUORUM_DIVERGENCE_H

struct pg;

void order_check_divergence(struct pg *pg);

#endif
