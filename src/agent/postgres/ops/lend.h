#ifndef PGQUORUM_LEND_H
#define PGQUORUM_LEND_H

#include "agent/postgres/ops/op.h"

/* A step of a base backup, once the data directory is marked and empty. If the lost data was lent to a major upgrade,
 * it ends that upgrade on this member, so that the new copy is not taken for lent. */
void seq_end_lost_upgrade(struct pg *pg, op_next after);

#endif
