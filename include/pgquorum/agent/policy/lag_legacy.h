/* What the lag rule (lag.h) has to infer because older releases and stored states do not record it. Pure.
 *
 * 1. Without an origin, the lag is estimated as release 0.7.0 does, from the history record and bare LSNs. That applies
 *    after a promotion of an older member, at command format 1, in a standby cluster, on a timeline that a restore has
 *    begun, and for a member that is more than TIMELINE_ORIGINS_MAX promotions behind. The history omits some forks, so
 *    the estimate can be too low or too high. Do not improve it: tests/model/model_election.c pins its results. */
#ifndef PGQUORUM_LAG_LEGACY_H
#define PGQUORUM_LAG_LEGACY_H

#include "pgquorum/raft/state.h"

#include <stdbool.h>
#include <stdint.h>

struct ha_view;
struct ha_peer;

struct lag_legacy {
    uint64_t holder_lsn;      /* the greatest LSN that was heard or recorded, on whatever timeline */
    uint32_t forked_timeline; /* the one that ends at the last fork in the history; 0 none */
    uint64_t grant_fork_lsn;  /* where an earlier holder's promotion had left the timeline of the grant; 0 none */
};

/* `heard_lsn` is the greatest of this epoch's holder that any member knows. */
struct lag_legacy lag_legacy_of(const struct state *s, uint64_t heard_lsn);
/* The recorded position, unless the holder's promotion has abandoned it; then that of the fork. */
uint64_t lag_legacy_recorded_lsn(const struct state *s);
/* The bytes up to reference_lsn that the member is taken to lack. */
uint64_t lag_legacy_estimate(const struct ha_view *v, const struct ha_peer *p, uint64_t reference_lsn);
/* Whether that estimate counts none of the member's WAL, because the history does not show where its timeline forks. */
bool lag_legacy_has_unknown_fork(const struct ha_view *v, const struct ha_peer *p);

#endif
