#ifndef PGQUORUM_CHECK_H
#define PGQUORUM_CHECK_H

struct pg;

void order_check_divergence(struct pg *pg);
void order_check_lossless(struct pg *pg);

#endif
