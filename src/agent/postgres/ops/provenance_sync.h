/* The step that keeps PostgreSQL from accepting writes until the record of provenance says so on disk (S210). The agent
 * changes the record when the operation begins, so the write runs beside the earlier steps. */
#ifndef PGQUORUM_PROVENANCE_SYNC_H
#define PGQUORUM_PROVENANCE_SYNC_H

#include "agent/postgres/ops/op.h"

/* Fails if the record cannot be written. */
void seq_provenance_synced(struct pg *pg, op_next after);

#endif
