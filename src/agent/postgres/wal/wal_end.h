#ifndef PGQUORUM_WAL_END_H
#define PGQUORUM_WAL_END_H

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

#endif
