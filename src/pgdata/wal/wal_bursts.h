/* Finds bursts for wal_changes.h. An application often deletes or updates many rows with one transaction each, so that
 * no single commit stands out. A burst is a run of commits that do the same to one file, with no pause longer than
 * BURST_PAUSE_US. Memory grows with the number of files, and not with that of the commits. Pure. */
#ifndef PGQUORUM_WAL_BURSTS_H
#define PGQUORUM_WAL_BURSTS_H

#include <stdint.h>

constexpr uint64_t BURST_PAUSE_US = 5'000'000;

enum {
    BURST_COMMITS_MIN = 5,
    BURSTS_KEPT = 20, /* the largest of each series */
};

struct burst {
    int64_t rows, commits;
    uint64_t first_lsn, last_lsn, first_us, last_us; /* of its commit records */
    /* Bursts that share a transaction and begin together have one origin, which is the first commit of the first. */
    uint64_t origin_lsn, origin_us;
    bool is_shared; /* one of its commits has made another change too */
    bool is_large;  /* enough to be listed; a small one is listed only beside a large one of its origin */
};

struct series {
    uint32_t kind, database, tablespace, file; /* the key */
    struct burst open;                         /* without commits if there is none */
    struct burst *kept;
    unsigned kept_nr;
    struct series *next;
};

struct wal_bursts {
    void *tree; /* of search.h */
    struct series *first;
    unsigned left_out; /* for BURSTS_KEPT */
};

struct change;
struct found_commit;
struct wal_changes;

/* These three return false without memory. The commit must have changed nothing but rows. */
[[nodiscard]] bool wal_bursts_add(struct wal_changes *w, const struct found_commit *commit);
[[nodiscard]] bool wal_bursts_end_all(struct wal_changes *w);
/* After that: adds to the front of a list one entry for each origin, with a change for each of its bursts. */
[[nodiscard]] bool wal_bursts_list(const struct wal_bursts *b, struct found_commit **list);
/* Whether the change, of the commit at `lsn`, is in a kept burst and does not stand out there. */
bool wal_bursts_cover(const struct wal_bursts *b, const struct change *change, uint64_t lsn);
void wal_bursts_close(struct wal_bursts *b);

#endif
