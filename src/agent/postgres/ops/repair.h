/* Repairs harmless faults that would keep PostgreSQL from starting, such as a stale lock file. */
#ifndef PGQUORUM_REPAIR_H
#define PGQUORUM_REPAIR_H

#include "agent/postgres/io/files.h"
#include "agent/postgres/ops/op.h"

/* Before PostgreSQL starts: repair what would make it refuse, where no data can be lost. What cannot
 * be repaired is left for PostgreSQL to report. */
void seq_repair(struct pg *pg, op_next after);
/* Adds backup_label_cancel(). It belongs after FILE_NO_SERVER, and before any change of the signal files. */
void repair_add_label(struct files *files, const struct pg *pg);

#endif
