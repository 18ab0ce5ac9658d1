/* The last step before a planned stop of the primary: lets its open transactions end, and begins no new one. */
#ifndef PGQUORUM_POSTGRES_DRAIN_H
#define PGQUORUM_POSTGRES_DRAIN_H

#include "agent/postgres/ops/op.h"

/* Does nothing unless the server has the commit module's gate. The gate stays shut for MODULE_GATE_MS afterwards, so
 * the stop must follow at once. A drain that fails is no error. */
void seq_drain(struct pg *pg, op_next after);

#endif
