/* Makes a former primary, or a standby that may have diverged, follow the current primary. The first half tracks what
 * is known about the data (rejoin.h has the states). The second decides whether to compare timelines, run pg_rewind,
 * take a new base backup, or just start. */

#include "pgquorum/agent/policy/rejoin.h"
#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/provenance.h"
#include "pgquorum/agent/policy/upstream.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/raft/state_transition.h"

#include <assert.h>
#include <sys/param.h>

enum {
    RECOMPARE_MS = 30000, /* a standby that does not stream is compared again */
    REWIND_RETRY_MS = 15000,
    ROOM_RETRY_MAX_MS = 60000,
};

static bool invariant(const struct rejoin *r, const struct ha_view *v)
{
    return (r->phase == REJOIN_PRIMARY) == pg_is_open(v->pg) &&
           (r->phase != REJOIN_UNKNOWN || !v->raft.ready || !pg_role_known(v->pg)) &&
           (!v->raft.ready || r->epoch == v->lock.epoch);
}

/* Whether the standby streams on the primary's own timeline, which proves that it has not diverged. Streaming alone
 * proves nothing: a standby that diverged within a segment repeatedly streams the start of that segment, on the
 * timeline that the primary has left. */
static bool streams(const struct ha_view *v, const struct pg_facts *pg, const struct ha_peer *origin)
{
    return pg->receiver_streaming && pg->timeline >= v->cluster.timeline &&
           (origin == NULL || pg->timeline >= origin->timeline);
}

static void observe_divergence(struct rejoin *r, const struct ha_view *v, const struct ha_peer *origin)
{
    const struct pg_facts *pg = v->pg;
    bool standby = pg->run == PG_RUN_UP && pg->recovery;

    if (v->raft.ready && r->epoch != v->lock.epoch) {
        r->epoch = v->lock.epoch;
        r->divergence = PG_FOUND_NOTHING;
        r->rewind_failed_ms = 0;
    }
    /* Not streaming counts only against a primary that is there to stream from. */
    if (streams(v, pg, origin) || !standby || r->streaming_ms == 0 || origin == NULL || !origin->fresh ||
        !origin->primary)
        r->streaming_ms = v->now_ms;
    if (streams(v, pg, origin) ||
        (r->divergence == PG_FOUND_SAME && !v->config.nostream && v->now_ms - r->streaming_ms >= RECOMPARE_MS &&
         v->now_ms - r->compared_ms >= RECOMPARE_MS))
        r->divergence = PG_FOUND_NOTHING;
    if (!standby || pg->replayed_lsn > r->wal_gone_lsn)
        r->wal_gone_lsn = 0; /* the missing WAL has come from elsewhere */
}

static void observe(struct rejoin *r, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    const struct ha_peer *origin = ha_origin(v);
    bool stopped_primary = pg->run == PG_RUN_NONE && pg->data == PG_DATA_USED && !pg->standby_signal;

    observe_divergence(r, v, origin);
    if (r->phase == REJOIN_UNVERIFIED && streams(v, pg, origin))
        r->phase = v->raft.ready ? REJOIN_STANDBY : REJOIN_UNKNOWN;
    if (pg_is_open(pg))
        r->phase = REJOIN_PRIMARY;
    else if (r->phase == REJOIN_PRIMARY || (stopped_primary && r->divergence != PG_FOUND_SAME))
        r->phase = REJOIN_UNVERIFIED;
    else if (r->phase == REJOIN_UNKNOWN && v->raft.ready && pg_role_known(pg))
        r->phase = v->local.led_here && !streams(v, pg, origin) ? REJOIN_UNVERIFIED : REJOIN_STANDBY;
    if (r->start == REJOIN_CLONED && pg->run == PG_RUN_UP && pg->order != PG_ORDER_STOP)
        r->start = REJOIN_PLAIN;
    assert(invariant(r, v));
}

static void found(struct rejoin *r, enum pg_finding finding)
{
    r->divergence = finding;
    if (finding == PG_FOUND_SAME && r->phase != REJOIN_PRIMARY)
        r->phase = REJOIN_STANDBY;
}

static void succeeded(struct rejoin *r, const struct ha_view *v, const struct ha_event *e)
{
    if (event_started(e)) {
        r->streaming_ms = e->now_ms;
        r->foreign_target = 0;
    }
    if (r->start == REJOIN_DEMOTED && (event_started(e) || e->operation == PG_ORDER_PROMOTE))
        r->start = REJOIN_PLAIN;
    if (e->operation == PG_ORDER_START_STANDBY && r->divergence == PG_FOUND_SAME) {
        r->divergence = PG_FOUND_NOTHING;
    } else if (e->operation == PG_ORDER_REWIND) {
        found(r, PG_FOUND_SAME);
    } else if (e->operation == PG_ORDER_RECLAIM) { /* what was known is about other data */
        r->divergence = PG_FOUND_NOTHING;
        r->start = v->transition.upgrading ? REJOIN_CLONED : REJOIN_PLAIN; /* a pause may have begun meanwhile */
    } else if (e->operation == PG_ORDER_CLONE) {
        found(r, PG_FOUND_SAME);
        r->start = REJOIN_CLONED;
        r->rewind_failed_ms = 0;
    } else if (e->operation == PG_ORDER_CHECK_DIVERGENCE &&
               r->check_epoch == v->lock.epoch) { /* otherwise the result is about an earlier primary */
        /* provenance.rewritten does not show this comparison yet, because the view is older than the event. */
        enum fork_trust trust = provenance_judge_fork(&v->salvage.provenance, v, e->result);

        found(r, trust == FORK_REWRITTEN ? PG_FOUND_TWIN : e->result->finding);
        r->fork_lsn = e->result->fork_lsn;
        r->compared_ms = e->now_ms;
        r->foreign_target = e->result->foreign_target;
        r->wal_gone_lsn = e->result->wal_gone ? e->result->lsn : 0;
    }
}

static void rewind_refused(struct rejoin *r, const struct ha_event *e)
{
    bool again = r->rewind_failed_ms != 0 && r->obstacle == e->result->obstacle;

    r->obstacle = e->result->obstacle;
    r->rewind_failures = again ? r->rewind_failures + 1 : 1;
    r->rewind_failed_ms = e->now_ms;
}

void rejoin_advance(struct rejoin *r, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind == EVENT_VIEW)
        observe(r, v);
    else if (event_is(e, EVENT_BEGUN, PG_ORDER_STOP) && v->lock.converting) /* a cancel ends this stop, also in pause */
        r->start = REJOIN_CLONED;
    else if (e->kind == EVENT_KILLED || (event_is(e, EVENT_BEGUN, PG_ORDER_STOP) && e->writable))
        r->start = REJOIN_DEMOTED;
    else if (event_is(e, EVENT_BEGUN, PG_ORDER_CHECK_DIVERGENCE))
        r->check_epoch = v->lock.epoch;
    else if (event_is(e, EVENT_FAILED, PG_ORDER_REWIND) && rejoin_rewind_refused(e->result))
        rewind_refused(r, e);
    else if (e->kind == EVENT_SUCCEEDED)
        succeeded(r, v, e);
}

/* ---- the plan ---- */

/* The source of the base backup, if this member's data must be replaced. */
static const struct ha_peer *clone_leader(const struct ha_view *v)
{
    return v->lock.ours ? ha_origin(v) : ha_view_peer(v, v->lock.holder);
}

/* Call this before giving a reason that advises `reinit`. If the source is damaged, that command could delete the only
 * good copy of a table, so the damage is the reason instead. Returns whether it is. */
static bool warn_of_source(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *from)
{
    if (!replace_gate(v, from).refused)
        return false;
    say(plan, REASON_source_damaged, from->name);
    return true;
}

/* Room appears without a person, when this member or its source is rid of unarchived WAL. */
static uint64_t rewind_retry_ms(const struct rejoin *r)
{
    uint64_t ms = ha_backoff_ms(REWIND_RETRY_MS, r->rewind_failures);

    return r->obstacle == REWIND_NO_ROOM ? MIN(ms, ROOM_RETRY_MAX_MS) : ms;
}

static void standby_diverged(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *from)
{
    bool twin = v->rejoin.divergence == PG_FOUND_TWIN;
    uint64_t retry_ms = rewind_retry_ms(&v->rejoin);

    assert(from != NULL);
    if (rejoin_checksums_differ(&v->rejoin) && !rejoin_may_replace_rewound(v)) {
        if (!decide_auto_reinit(v, plan) && !warn_of_source(v, plan, from))
            say(plan, REASON_checksums_differ, from->name, v->name);
        return;
    }
    /* A failed rewind is retried after a while, unless a base backup may replace the data. The cause may be gone by
     * then, and nothing is lost by trying. */
    if (!twin && v->config.use_pg_rewind &&
        (v->rejoin.rewind_failed_ms == 0 ||
         (v->now_ms > v->rejoin.rewind_failed_ms + retry_ms && !rejoin_may_replace_rewound(v)))) {
        if (from->checkpoint_pending) {
            say(plan, REASON_rewind_awaits_checkpoint, from->name);
            return;
        }
        if (ha_recent(v, v->last.other_failed_ms)) {
            say(plan, REASON_rewind_retry, from->name);
            return;
        }
        if (decide_replace(v, plan, HA_REWIND, from))
            say(plan, REASON_rewinding, from->name);
        return;
    }
    if (rejoin_wal_missing(&v->rejoin) && decide_auto_reinit(v, plan))
        return;
    /* The rewind may have failed because its source is lost. This data can then be the last copy of some commits. */
    if (v->rejoin.rewind_failed_ms != 0 && from->silent_since_rewind && rejoin_may_replace_rewound(v)) {
        plan->also |= HA_HURRY;
        say(plan, REASON_rewind_retry, from->name);
        return;
    }
    if (!twin && v->rejoin.rewind_failed_ms != 0 ? rejoin_may_replace_rewound(v) : v->config.replace_on_diverged) {
        decide_clone(v, plan, clone_leader(v), true);
        if (plan->role == HA_CLONE)
            say(plan, REASON_recreating_diverged);
        return;
    }
    if (rejoin_rewind_met(&v->rejoin, REWIND_NO_ROOM)) { /* a base backup may not fit either, and deletes the data */
        say(plan, REASON_rewind_lacks_room, from->name);
        return;
    }
    if (warn_of_source(v, plan, from))
        return;
    if (!twin && v->rejoin.rewind_failed_ms != 0)
        say(plan, REASON_rewind_failed, from->name);
    else
        say(plan, REASON_diverged, from->name, twin ? DETAIL_rewind_incomplete : DETAIL_rewind_off);
}

bool rejoin_may_compare(const struct ha_view *v, const struct ha_peer *from)
{
    return v->rejoin.divergence == PG_FOUND_NOTHING && from != NULL && from->fresh && from->primary && from->running &&
           !ha_recent(v, v->last.other_failed_ms);
}

/* Whether the holder of the leader lock is still a standby after promotion_timeout. A former primary then starts
 * without a comparison, because the holder can only yield to a running standby, and there may be no other member. */
static bool holder_is_late(const struct ha_view *v, const struct ha_peer *holder)
{
    return v->dynconf->standby_cluster == NULL && holder != NULL && holder->fresh && holder->data_standby &&
           v->now_ms >= v->yield.epoch_ms + v->dynconf->promotion_timeout_ms;
}

/* Plans for a stopped server that is to become a standby. A former primary is normally compared before it starts. */
void decide_standby_stopped(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *from = ha_origin(v);
    bool up = from != NULL && from->fresh && from->primary && from->running;
    /* A standby cluster that lives on an archive has nobody to compare with. */
    bool former_primary =
        ((!v->pg->standby_signal && !v->pg->recovery_signal) || v->rejoin.start == REJOIN_DEMOTED ||
         v->salvage.provenance.rewritten || transition_discards(&v->transition, ha_view_timeline(v))) &&
        (from != NULL || v->dynconf->standby_cluster == NULL);

    if (pg_found_diverged(v->rejoin.divergence) && from != NULL) {
        if (!up || v->raft.replays_past) /* the rest of the log may make this node a keeper */
            say(plan, REASON_rewind_awaits_primary, from->name);
        else
            standby_diverged(v, plan, from);
        return;
    }
    if (former_primary && v->rejoin.divergence != PG_FOUND_SAME) {
        if (holder_is_late(v, from) && !ha_recent(v, v->last.start_failed_ms)) {
            plan->role = HA_START_STANDBY;
            say(plan, REASON_starting_for_late_leader, from->name);
            return;
        }
        if (!up) {
            say(plan, REASON_rejoin_awaits_new_primary);
            return;
        }
        if (ha_recent(v, v->last.other_failed_ms) &&
            v->lock.ours) { /* a standby cluster's leader, which can be read meanwhile */
            plan->role = HA_START_STANDBY;
            say(plan, REASON_starting_without_remote, from->name);
            return;
        }
        if (ha_recent(v, v->last.other_failed_ms)) {
            say(plan, REASON_comparison_failed, from->name);
            return;
        }
        follow_peer(plan, HA_CHECK_DIVERGENCE, from);
        say(plan, REASON_comparing_timelines, from->name);
        return;
    }
    /* A standby that was started while the leader lock was free may have diverged from the member that has taken it
     * since. PostgreSQL then refuses to start: "requested timeline does not contain minimum recovery point". */
    if (ha_recent(v, v->last.start_failed_ms) && rejoin_may_compare(v, from)) {
        follow_peer(plan, HA_CHECK_DIVERGENCE, from);
        say(plan, REASON_checking_divergence, DETAIL_start_failed, from->name);
        return;
    }
    if (ha_recent(v, v->last.start_failed_ms)) {
        say(plan, REASON_start_failed);
        return;
    }
    plan->role = HA_START_STANDBY;
    (void)ha_upstream(v, &plan->upstream);
    say_plain(plan, v->lock.ours ? REASON_starting_standby_leader : REASON_starting_standby);
}
