/* Copies the primary's logical replication slots to a standby, so that their consumers can continue after a
 * failover. */
#ifndef PGQUORUM_SLOTS_COPY_H
#define PGQUORUM_SLOTS_COPY_H

#include "agent/postgres/ops/op.h"

/* Copy the declared slots of the primary to this stopped standby, as far as possible; ends in `after`, with an
 * error only when the order was cancelled. */
void seq_copy_slots(struct pg *pg, op_next after);
/* Whether that step copies any. Without logical decoding, a standby creates its physical slots itself. */
bool slots_are_copied(const struct pg *pg);
/* Before a primary starts: its logical slots continue from their consumers' positions, as the server last reported
 * them. */
void seq_keep_positions(struct pg *pg, op_next after);
/* The statement that drops the copies which are not ready and so must not be served after a promotion. False,
 * and nothing appended: there is none. */
bool slots_unready(const struct pg *pg, struct buf *query);

#endif
