/* The WAL records that have a time. Commits and restore points can be the target of a restore. */
#ifndef PGQUORUM_BACKUP_TIMED_RECORDS_H
#define PGQUORUM_BACKUP_TIMED_RECORDS_H

#include "pgdata/wal/wal_end.h"

#include <stdbool.h>
#include <stdint.h>

bool is_commit(const struct wal_record *r); /* PREPARE TRANSACTION and its end count too */
bool is_restore_point(const struct wal_record *r);
/* The Unix time, in microseconds, of a commit or restore point; 0 for other records. */
uint64_t record_us(const struct wal_record *r);

/* The record with which a promotion begins its timeline. It has a time, but is no target. */
bool is_promotion(const struct wal_record *r);
uint64_t promotion_us(const struct wal_record *r);

#endif
