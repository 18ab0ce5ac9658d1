#ifndef PGQUORUM_WAL_SCAN_H
#define PGQUORUM_WAL_SCAN_H

#include "pgdata/wal/wal_end.h"
#include "pgquorum/agent/postgres.h"

/* Reads the valid records in pg_wal from a position on, to find where the WAL ends and which commits it has. Operations
 * use that to learn what a failover or a rewind would lose. */

struct wal_scan_request {
    uint32_t timeline;
    uint64_t start;
    uint64_t lsn;  /* a record is expected to begin or end here */
    bool exact;    /* pg_control says that one begins at `start` */
    bool near_end; /* only the end is asked for: begin in the last files that were written */
    bool one;      /* only the first record */
};

struct wal_scan {
    uint32_t segment_size, block_size;
    struct wal_scan_request request;
    struct wal_cursor cursor;
    bool met;               /* a record begins or ends at request.lsn */
    struct wal_record last; /* end 0: there is no record */
    uint64_t gap_end;       /* of the last stretch without records between two valid ones, 0 none */
    struct commits commits; /* that end after request.lsn */
    bool restarted;         /* a shutdown checkpoint ends at request.lsn or later, so a server has started after it */
    bool restart_committed; /* one of `commits` follows such a checkpoint */
};

/* Ends with ERR_IO if a file cannot be read. A missing file is no error. */
void seq_wal_scan(struct pg *pg, struct wal_scan_request request, struct wal_scan *ret,
                  void (*after)(struct pg *pg, int err));
/* Reads the next part of a scan, and blocks. Set the sizes, the request and cursor.lsn first. */
enum wal_end_result wal_scan_step(struct wal_scan *scan, const char *dir);
/* A position some blocks before `lsn`. */
uint64_t wal_scan_start(const struct pg *pg, uint64_t lsn, uint64_t blocks);

/* Whether the WAL ends before a position that was flushed. A position at the end of a page does not count, because it
 * may lie within the last, partial record. */
bool wal_scan_short_of(const struct wal_scan *scan, uint64_t flushed_lsn);
/* Does a server that has the WAL up to `lsn_end` have all of it? PG_FOUND_LOSSLESS, PG_FOUND_MORE, or PG_FOUND_NOTHING
 * if the files prove neither. The WAL is known to have been flushed up to `flushed_lsn`. */
enum pg_finding wal_scan_beyond(const struct wal_scan *scan, uint64_t lsn_end, uint64_t flushed_lsn);

/* The time of the last commit that ends by `end_lsn`; 0 if there is none within `max_bytes` before it. Blocks. */
uint64_t wal_last_commit_us(const struct wal_files *files, uint64_t end_lsn, uint64_t max_bytes);

bool wal_is_switch(const struct wal_record *record);
bool wal_is_shutdown(const struct wal_record *record);

#endif
