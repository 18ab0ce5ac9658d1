#ifndef PGQUORUM_COMPARE_H
#define PGQUORUM_COMPARE_H

#include "agent/postgres/ops/op.h"

/* Last part of CHECK_DIVERGENCE: compare op.local with the upstream's timeline history, and end the
 * operation. */
void compare_with_upstream(struct pg *pg);

#endif
