/* Keeps the logging collector's files, if they are in the data directory, through a rewind or base backup. */
#ifndef PGQUORUM_OWN_LOG_H
#define PGQUORUM_OWN_LOG_H

#include "agent/postgres/ops/op.h"

/* Neither step fails, unless the operation is cancelled: a log that cannot be moved is only warned about. */

/* While the server is stopped, before its files are replaced. */
void seq_own_log_aside(struct pg *pg, op_next after);
/* Before each start. */
void seq_own_log_back(struct pg *pg, op_next after);

#endif
