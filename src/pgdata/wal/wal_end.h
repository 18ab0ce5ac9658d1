/* Reads WAL records from segment files without a server: to find how far a promotion would replay, or to visit each
 * record. */
#ifndef PGQUORUM_WAL_END_H
#define PGQUORUM_WAL_END_H

#include "pgquorum/base/buf.h"

#include <stdbool.h>
#include <stdint.h>

struct wal_position {
    uint32_t timeline;
    uint64_t lsn;      /* a record boundary */
    uint64_t previous; /* start of the record that ends there, 0 unknown */
};

enum wal_end_result {
    WAL_END_FOUND,
    WAL_END_MORE,    /* max_bytes were read: call again */
    WAL_END_UNKNOWN, /* a file could not be read, or the segment of the position is missing */
};

/* Advances *position over the valid records in the pg_wal directory `dir`, across timeline switches, and syncs the last
 * segment. Blocks: for the thread pool. */
enum wal_end_result wal_end_find(const char *dir, uint32_t segment_size, uint32_t block_size, uint64_t max_bytes,
                                 struct wal_position *position);
/* The same, on a path that includes `replayed`. Crash recovery ignores newer timelines, so a former primary can replay
 * past the point where one forks off. It may still receive that timeline's WAL, but can never replay it. */
enum wal_end_result wal_end_find_through(const char *dir, uint32_t segment_size, uint32_t block_size,
                                         uint64_t max_bytes, struct wal_position replayed,
                                         struct wal_position *position);
/* Whether the record at `position` goes on beyond `lsn`, as far as its page headers show. WAL is sent up to the end of
 * a record or of a page, so that is the only reason, other than damage, for valid records to end before a received
 * position. That may also be the record which a newer timeline has abandoned at its fork. */
bool wal_record_spans(const char *dir, uint32_t segment_size, uint32_t block_size, struct wal_position position,
                      uint64_t lsn);

enum { WAL_BODY_LEN = 256 };
struct wal_record {
    uint64_t lsn, end;
    uint64_t link; /* start of the record before it */
    uint32_t xid, crc;
    uint8_t rmgr, info;
    uint8_t body[WAL_BODY_LEN]; /* the first bytes behind its header */
    const struct buf *whole;    /* all of them, during a visit of wal_walk_whole(); else NULL */
};
struct wal_source {
    uint32_t segment_size, block_size;
    int (*open)(void *ctx, uint64_t segment); /* a descriptor, which the reader closes; -1 none */
    bool (*visit)(void *ctx, const struct wal_record *record);
    void *ctx;
};
/* Visits the valid records from the first that begins in this segment, until `visit` returns false. Returns the end of
 * the last one for which it returned true. */
uint64_t wal_walk(const struct wal_source *source, uint64_t segment);
/* The same from the first record that begins in the page of `lsn`. */
uint64_t wal_walk_from(const struct wal_source *source, uint64_t lsn);
/* The same from the record that begins at `lsn`, if one does. */
uint64_t wal_walk_at(const struct wal_source *source, uint64_t lsn);
/* wal_walk() for a visitor that needs `whole`. */
uint64_t wal_walk_whole(const struct wal_source *source, uint64_t segment);
/* wal_walk() or wal_walk_whole() for an archive. Its segments are complete, so their records end only where a segment
 * is missing. If they end inside one, that is damage, even if the archive has stored that file unchanged. So is
 * a file of the wrong size. */
uint64_t wal_walk_archived(const struct wal_source *source, uint64_t segment, bool whole, bool *ret_damaged);
/* Returns the main data of a record that refers to no block. */
const uint8_t *wal_main_data(const struct wal_record *record);

struct wal_files {
    const char *dir; /* pg_wal */
    uint32_t segment_size, block_size;
    uint32_t timeline; /* it and its ancestors are read, never a newer one */
};
struct wal_cursor {
    uint64_t lsn;      /* any multiple of 8 */
    uint64_t previous; /* 0 at first */
    bool exact;        /* a record is known to begin at lsn, so its predecessor need not be there */
    bool garbled;      /* what follows the last valid record is neither unwritten nor just a record's beginning */
    bool foreign;      /* a segment begins with the rest or the successor of another record than the one before it */
};
/* Visits the valid records from the cursor on, until `visit` returns false. Unlike recovery, it goes on behind a
 * damaged record, unwritten pages and missing files. */
enum wal_end_result wal_search(const struct wal_files *files, uint64_t max_bytes, struct wal_cursor *cursor,
                               bool (*visit)(void *ctx, const struct wal_record *record), void *ctx);

#endif
