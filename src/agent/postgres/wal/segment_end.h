/* Ends the WAL segment in which a quiet primary was promoted.
 *
 * Each promotion copies the current segment to the new timeline, and PostgreSQL removes no copy before the WAL has left
 * that segment. Hosts that are switched off every night would fill their disks with such copies. */
#ifndef PGQUORUM_SEGMENT_END_H
#define PGQUORUM_SEGMENT_END_H

#include "pgquorum/agent/postgres.h"

struct pg;

struct segment_end {
    uint64_t retry_ms;
};

/* Whether a primary at `lsn`, whose timeline has this history, ends its segment. */
bool segment_end_is_due(const struct pg_history_line *lines, unsigned n, uint64_t lsn, uint64_t segment_size);
void segment_end_check(struct pg *pg); /* PG_EVENT_STATUS_READ */

#endif
