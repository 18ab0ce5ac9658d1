#ifndef PGQUORUM_LEND_H
#define PGQUORUM_LEND_H

#include "agent/postgres/ops/op.h"

/* A step before new data enters the empty data directory. If the lost data was lent to a major upgrade, it ends that
 * upgrade on this member, so that the new data is not taken for lent. */
void seq_end_lost_upgrade(struct pg *pg, op_next after);

#endif
