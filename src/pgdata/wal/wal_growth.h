/* Finds out from the WAL how much replay writes into the relations' files. Pure.
 *
 * The WAL's own size says little about that, because one page image can be compressed to a few bytes, and the same page
 * can have many. Replay extends a file up to each page that a record names, and it fills a hole where it writes one. */
#ifndef PGQUORUM_WAL_GROWTH_H
#define PGQUORUM_WAL_GROWTH_H

#include "pgdata/wal/wal_end.h"

#include <stdint.h>

struct wal_growth { /* starts zeroed, apart from `major` */
    unsigned major;
    void *relations;
    uint64_t created_bytes; /* of the relations that the WAL has created and not removed */
    uint64_t created_peak;  /* the most that this has been */
    uint64_t reached_bytes; /* of all other relations, each up to the last page that the WAL names */
};

/* Takes the next record of wal_walk_whole(). One that cannot be decoded or remembered is not counted. */
void wal_growth_read(struct wal_growth *g, const struct wal_record *record);
/* Leaves it ready for another walk. */
void wal_growth_clear(struct wal_growth *g);

struct file_use {
    uint64_t reached_bytes; /* its share of wal_growth.reached_bytes, which therefore needs no new room */
    uint64_t written_bytes; /* of the pages that replay writes */
};
/* For a file of a relation's main fork, which has `size` bytes before the replay. */
struct file_use wal_growth_of_file(const struct wal_growth *g, uint32_t database, uint32_t node, uint32_t segment,
                                   uint64_t size);
/* The most that replay can have added to this database. */
uint64_t wal_growth_of_database(const struct wal_growth *g, uint32_t database);

#endif
