/* Fills the current WAL segment before a planned switchover, while the clients still write.
 *
 * A server that archives ends its segment at the shutdown, and pads it with zeros. The successor must receive those
 * before the shutdown checkpoint, while nobody can commit. The fill sends the same number of bytes earlier, as logical
 * messages, which replay ignores. They are written in a database without logical slots, so no consumer gets them. */
#ifndef PGQUORUM_SEGMENT_FILL_H
#define PGQUORUM_SEGMENT_FILL_H

#include "agent/postgres/ops/op.h"

/* Whether the running operation asks for a fill, and the shutdown would pad the segment. */
bool segment_fill_is_due(const struct pg *pg);
/* Needs the operation's open connection, and may replace it with one to another database. ERR_REFUSED: the
 * successor has stopped confirming WAL. */
void seq_fill_segment(struct pg *pg, op_next after);

#endif
