#ifndef PGQUORUM_LOSSLESS_H
#define PGQUORUM_LOSSLESS_H

struct pg;

void order_check_lossless(struct pg *pg);

#endif
