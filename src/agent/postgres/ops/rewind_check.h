#ifndef PGQUORUM_REWIND_CHECK_H
#define PGQUORUM_REWIND_CHECK_H

#include "agent/postgres/ops/op.h"

/* Check that pg_rewind can finish, and make read-only files writable for it. `after` gets ERR_CONN
 * if the source is only unavailable for now. */
void seq_rewind_check(struct pg *pg, op_next after);
/* Make those files read-only again and end the operation with `err`. */
void rewind_end(struct pg *pg, int err);

#endif
