#ifndef PGQUORUM_REWIND_WAL_H
#define PGQUORUM_REWIND_WAL_H

#include "agent/postgres/ops/op.h"

/* Before pg_rewind: keep the contents of the WAL segments reachable. */
void seq_hold_wal(struct pg *pg, op_next after);
/* Call with each line of pg_rewind's output. */
void held_wal_line(struct pg *pg, const char *line);
/* After pg_rewind: if it succeeded, write back the removed segments that recovery needs. Releases all
 * of them. A failure is only logged, since restore_command may still supply the segments. */
void seq_release_wal(struct pg *pg, bool rewound, op_next after);

#endif
