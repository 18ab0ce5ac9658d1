/* Decides when a standby skips the archive's segments, and when it looks up the next timeline ID (archive_use.h). */

#include "pgquorum/agent/policy/archive_use.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"

#include <assert.h>
#include <string.h>

enum {
    RECONNECT_MS = 2000, /* for a handover to begin, or for the standby to stream again */
    FORK_MS = 60000,     /* for a new timeline's first segment to be archived */
    LOOK_UP_MS = 10000,  /* after the last step of a handover; object storage charges per request */
};

static bool holder_serves(const struct ha_view *v)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);

    return v->lock.phase == LOCK_HELD && holder != NULL && holder->fresh && holder->primary;
}

/* Whether an election will find a member with every acknowledged commit, without the archive. */
static bool election_needs_no_archive(const struct ha_view *v)
{
    if (v->lock.phase == LOCK_FREE && v->lock.released && v->lock.release_lsn != 0)
        return true;
    return v->sync.active && v->sync.commit_wait == COMMIT_WAIT_ALL;
}

/* A standby that keeps receiving the same unreadable WAL may need the archive's copy. */
static bool streams_well(const struct archive_use *u, const struct pg_facts *pg)
{
    return pg->receiver_streaming && !pg->query_failing && (u->advances || pg->replayed_lsn >= pg->received_lsn);
}

/* A standby connects to a new primary only when it has replayed what it has, which a reader can delay. The archive
 * would then lead it past the fork, along the lost primary's WAL. */
static bool has_yet_to_connect(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    return v->lock.phase == LOCK_HELD && pg->timeline < v->cluster.timeline && pg->replayed_lsn < pg->received_lsn &&
           v->rejoin.wal_gone_lsn == 0;
}

static bool follower_skips(struct archive_use *u, const struct ha_view *v)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    bool holder_answers = v->lock.phase == LOCK_HELD && holder != NULL && holder->fresh;
    bool holder_is_promoted = holder_answers && v->lock.fork_unrecorded;
    bool streams = streams_well(u, v->pg);
    uint64_t patience_ms = RECONNECT_MS;

    if (!u->wants.skip_segments && !((streams || has_yet_to_connect(v)) && holder_serves(v)))
        return false;
    if (v->lock.phase != LOCK_HELD && !election_needs_no_archive(v))
        return false;
    if (streams || u->advances || holder_is_promoted)
        u->active_ms = v->now_ms;
    /* The election begins only when the lease of a lost primary has run out. */
    if (!holder_answers && election_needs_no_archive(v))
        patience_ms += v->lock.ttl_ms;
    else if (has_yet_to_connect(v))
        patience_ms = FORK_MS;
    return v->now_ms < u->active_ms + patience_ms;
}

/* A holder that yields releases the lock at its own position, which proves nothing about the lost primary's WAL. But
 * the standbys have stopped skipping in the election before, and start again only beside a running primary. */
static bool is_proven(const struct archive_use *u, const struct ha_view *v, const struct ha_peer *self)
{
    return eligibility_lag_is_harmless(v, self) || (u->wants.skip_segments && eligibility_has_released_wal(v, self));
}

static bool promotion_is_near(struct archive_use *u, const struct ha_view *v, const struct ha_peer *self)
{
    bool serves = holder_serves(v);
    bool requested = v->cluster.request_due;
    uint64_t situation = v->lock.epoch << 4 | (uint64_t)v->lock.phase << 2 | (uint64_t)serves << 1 | requested;
    bool other_is_promoted = !v->lock.ours && v->lock.fork_unrecorded;

    if (situation != u->situation)
        u->situation_ms = v->now_ms;
    u->situation = situation;
    if ((serves && !requested) || other_is_promoted || v->now_ms >= u->situation_ms + LOOK_UP_MS)
        return false;
    if (requested && v->request.candidate[0] != '\0')
        return strcmp(v->request.candidate, v->name) == 0;
    return eligible_for(v, self, LEAD_EVER);
}

void archive_use_advance(struct archive_use *u, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    struct ha_peer self;

    /* The leader of a standby cluster may have no other source of WAL. */
    if (pg->run != PG_RUN_UP || !pg->recovery || !v->raft.ready || v->dynconf->standby_cluster != NULL) {
        *u = (struct archive_use){0};
        return;
    }
    if (pg->query_ms != u->query_ms)
        u->advances = pg->received_lsn + pg->replayed_lsn > u->position;
    u->advances = u->advances && !pg->query_failing;
    u->query_ms = pg->query_ms;
    u->position = pg->received_lsn + pg->replayed_lsn;

    candidate_self(v, &self);
    /* The proof is kept, because the other members withdraw their votes as soon as they see the lock taken. */
    if (v->lock.phase == LOCK_FREE && is_proven(u, v, &self))
        u->proven_epoch = v->lock.epoch + 1;
    u->wants.skip_segments = v->lock.ours ? u->proven_epoch == v->lock.epoch : follower_skips(u, v);
    u->wants.promotion_near = promotion_is_near(u, v, &self);
    assert(!v->lock.ours || !u->wants.skip_segments || u->proven_epoch != 0); /* S134 */
}
