/* Ends the WAL segment in which a quiet primary was promoted.
 *
 * Each promotion copies the current segment to the new timeline, and PostgreSQL removes no copy before the WAL has left
 * that segment. Hosts that are switched off every night would fill their disks with such copies.
 *
 * A WAL switch pads the segment, and commits would wait until a standby has received the padding. So the segment is
 * first filled in pieces, at the pace of the synchronous standbys. */
#ifndef PGQUORUM_SEGMENT_END_H
#define PGQUORUM_SEGMENT_END_H

#include "agent/postgres/conf/connections.h"
#include "agent/postgres/wal/fill_pace.h"
#include "pgquorum/agent/postgres.h"

#include <uv.h>

struct pg;

struct segment_end {
    struct fill_pace pace; /* zeroed between two fills */
    struct local_query query;
    char text[256];
    bool unfillable; /* the last piece was not written, because the agent's database has a logical slot */
    uint64_t retry_ms;
    uv_timer_t timer; /* asks for the status while a piece is on its way */
};

enum segment_need {
    SEGMENT_STAYS,
    SEGMENT_FILL,
    SEGMENT_SWITCH, /* at once: the previous primary did not run long enough to fill it, and this one may not either */
};

/* What becomes of the segment of a primary at `lsn`, whose timeline has this history. */
enum segment_need segment_end_need(const struct pg_history_line *lines, unsigned n, uint64_t lsn,
                                   uint64_t segment_size);
void segment_end_check(struct pg *pg); /* PG_EVENT_STATUS_READ */
void segment_end_close(struct pg *pg);

#endif
