#ifndef PGQUORUM_TESTS_SIM_PG_WAL_H
#define PGQUORUM_TESTS_SIM_PG_WAL_H

#include <stdbool.h>
#include <stdint.h>

/* WAL as a tree. A branch is what one promotion (or initdb) wrote: it leaves its parent at `start`,
 * and every position is a branch and an LSN. Two positions hold the same bytes exactly up to where
 * their ways to the root part. A timeline id is only a name that PostgreSQL gives to a branch: two
 * branches with one id are the mistake that S8 forbids, and everything here can tell them apart.
 * Memory grows with promotions, not with WAL. */

struct sim_pos {
    unsigned branch; /* 0: no WAL at all */
    uint64_t lsn;
};

struct sim_branch {
    unsigned parent; /* always less than the branch itself; 0: by initdb */
    uint64_t start;
    uint32_t timeline;
    uint64_t system_id;
    unsigned node; /* who created it */
    uint64_t epoch;
    uint64_t archived_lsn; /* the archive has its WAL up to here; 0 none */
    bool stale; /* of a reverted host, which has forgotten the IDs in use; sim_wal_find() skips it */
};

struct sim_wals {
    struct sim_branch *branches; /* 1 is the first */
    unsigned nr, room;
};

void sim_wal_close(struct sim_wals *w);
/* A new branch that leaves `from` at its LSN (from->branch 0: initdb's first one). */
unsigned sim_wal_fork(struct sim_wals *w, const struct sim_branch *branch);
/* Does WAL up to `holder` contain everything up to `pos`? Time: promotions between the two. */
bool sim_wal_has(const struct sim_wals *w, struct sim_pos holder, struct sim_pos pos);
/* The end of what both contain; branch 0 when nothing. */
struct sim_pos sim_wal_common(const struct sim_wals *w, struct sim_pos a, struct sim_pos b);
/* What is left of `pos` when everything after lsn is cut off. */
struct sim_pos sim_wal_cut(const struct sim_wals *w, struct sim_pos pos, uint64_t lsn);
uint32_t sim_wal_timeline(const struct sim_wals *w, struct sim_pos pos);
/* Where WAL up to `pos` leaves the timeline of that number (its end, when it is the last one);
 * false when no ancestor bears the number. What a history file says. */
bool sim_wal_leaves(const struct sim_wals *w, struct sim_pos pos, uint32_t timeline,
                    uint64_t *ret_lsn);
/* The branch of `pos` (or of an ancestor) that holds this LSN. */
unsigned sim_wal_branch_at(const struct sim_wals *w, struct sim_pos pos, uint64_t lsn);
/* The first branch with this timeline id of this system, 0 none (S8). */
unsigned sim_wal_find(const struct sim_wals *w, uint64_t system_id, uint32_t timeline);

#endif
