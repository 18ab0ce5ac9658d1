/* Compares the valid records in pg_wal with those of another server, by position, length and CRC. The bytes between and
 * after the records differ among healthy servers, and so does a record that a crash has torn. Blocks. */
#ifndef PGQUORUM_WAL_COMPARE_H
#define PGQUORUM_WAL_COMPARE_H

#include "pgdata/wal/wal_end.h"
#include "pgquorum/pgdata/data_facts.h"

#include <stdint.h>

struct wal_comparison {
    struct wal_files own;
    uint64_t own_lsn; /* our WAL is known to have reached this position */
    /* The records that begin in this range are compared. It ends at the fork, or where the other side's WAL does. */
    uint64_t from_lsn, until_lsn;
    /* Returns a descriptor of the other side's segment, which is closed after use; -1 if it cannot be had. Only the
     * bytes from `first_lsn` to `until_lsn` are read. */
    int (*open_other)(void *ctx, uint64_t segment, uint64_t first_lsn);
    void *ctx;
};

/* WAL_AGREES only if both sides have the whole range, as far as our WAL goes. With WAL_DIFFERS, *ret_lsn is our first
 * record that differs; otherwise it is how far the records agree. */
enum wal_agreement wal_compare(const struct wal_comparison *comparison, uint64_t *ret_lsn);

/* What follows own_lsn on the other side, whose WAL is flushed up to until_lsn. A damaged record cannot be compared,
 * but the link of its successor shows whose history it belongs to. */
enum wal_sequel {
    WAL_SEQUEL_AWAITED, /* it may not have flushed a whole record there yet */
    WAL_SEQUEL_OURS,    /* a valid record, which links to our last one */
    WAL_SEQUEL_OTHER
}; /* anything else, or it cannot be read */
enum wal_sequel wal_sequel(const struct wal_comparison *comparison);

#endif
