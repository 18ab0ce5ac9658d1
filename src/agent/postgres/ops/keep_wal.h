/* Keeps a former primary's last checkpoints from removing the WAL that pg_rewind will need. */
#ifndef PGQUORUM_KEEP_WAL_H
#define PGQUORUM_KEEP_WAL_H

#include "agent/postgres/ops/op.h"

/* The largest wal_keep_size that every platform accepts: 2 TB. */
#define KEEP_ALL_WAL "2097151"

/* The setting, as NAME=VALUE, under which a checkpoint removes no WAL. */
const char *keep_wal_setting(const struct pg *pg);
/* Before a fast shutdown that is not a planned handover: apply that setting to a running primary.
 * Best effort, so that a slow disk cannot delay the shutdown by more than 50 ms. */
void seq_keep_wal(struct pg *pg, op_next after);

#endif
