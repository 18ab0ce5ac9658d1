#ifndef PGQUORUM_SALVAGE_H
#define PGQUORUM_SALVAGE_H

#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/provenance.h"
#include "pgquorum/raft/state.h"

/* A member keeps a copy of its data before it gives up commits that clients may have seen acknowledged. It looks for
 * such commits in its own WAL for two reasons:
 *
 * - A promise (S64). An election can promise that its winner has every commit of a timeline up to some position. If the
 *   new timeline begins before that position, the winner says so in its history record. It also marks that record if
 *   the election was unsure (S282), which counts like a promise of all WAL to every member.
 * - A doubt about the data itself (S86, S112, S113; provenance.h). A comparison with the primary finds the fork.
 *
 *   promise ------------+-> checked       PG_ORDER_SALVAGE has succeeded
 *   doubt -> compared --+                 `reinit` also ends a doubt and overrides the mark, but no promise */

struct promise {
    uint64_t epoch; /* of the promotion; 0 none */
    uint32_t timeline;
    uint64_t fork_lsn;
    uint64_t lsn; /* beyond fork_lsn */
    bool unsure;  /* nothing was promised; the mark alone asks for the copy */
};

struct salvage_fork {
    uint64_t epoch;    /* of the primary that the data in doubt was compared with; 0 none */
    uint32_t timeline; /* of the data */
    uint64_t lsn;      /* where the primary's WAL leaves it; 0 unknown */
    bool diverged;
    bool unproven; /* the true fork may be earlier */
};

struct salvage {
    struct provenance provenance;
    uint64_t comparing_epoch; /* 0 unless the last comparison began with a doubt */
    struct salvage_fork fork;
    uint64_t checked_epoch; /* the promises up to this epoch have been checked */
    uint64_t begun_epoch;   /* the promise that is being checked; 0 for a doubt */
    uint64_t copied_epoch;  /* the lock's, when this agent last kept a copy; 0 never */
    uint64_t failed_ms;
    unsigned failures;      /* in a row */
    uint64_t unrecorded_ms; /* since when the holder is a primary whose history record is missing; 0 not so */
};

/* Returns the position that the election promises, if this node wins it with the WAL up to `lsn`; 0 if it promises
 * nothing. */
uint64_t promise_of_election(const struct ha_view *v, uint64_t lsn);
/* The first promise of another member after `epoch` that concerns data on `timeline`. */
struct promise promise_next(const struct state *s, const char *name, uint32_t timeline, uint64_t epoch, bool reinit);

void salvage_advance(struct salvage *s, const struct ha_view *v, const struct ha_event *e);
/* pg_order.records_lsn for a comparison with the primary. */
uint64_t salvage_records_lsn(const struct ha_view *v);
/* Fills in the operation for HA_SALVAGE. */
void salvage_order(const struct ha_view *v, struct pg_order *order);

#endif
