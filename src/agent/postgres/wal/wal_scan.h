#ifndef PGQUORUM_WAL_SCAN_H
#define PGQUORUM_WAL_SCAN_H

#include "agent/postgres/ops/op.h"
#include "pgquorum/pgparse.h"

/* Reads the chain of records in pg_wal to its end, with pg_waldump. */

struct wal_scan_request {
    uint32_t timeline;
    uint64_t start;
    uint64_t lsn, lsn_end; /* as in struct waldump_scan */
    bool near_end;         /* only the end is asked for: begin in the last files that were written */
    uint64_t timeout_ms;   /* of pg_waldump */
};

struct wal_scan {
    struct waldump_scan records;
    struct buf errors; /* of pg_waldump; the caller closes it */
};

/* *ret is zeroed, or holds an earlier result. */
void seq_wal_scan(struct pg *pg, struct wal_scan_request request, struct wal_scan *ret, op_next after);
/* A position some blocks before `lsn`, but never in the segment before: that may be gone or belong to another timeline,
 * and pg_waldump would wait seconds for it. */
uint64_t wal_scan_start(const struct pg *pg, uint64_t lsn, uint64_t blocks);

#endif
