/* This node is to be a standby: how it is cloned, how a former primary rejoins, and whom it follows. */

#include "decide_private.h"

#include "pgquorum/upstream.h"

#include <assert.h>

enum { REWIND_RETRY_MS = 15000 };
enum { NOT_STREAMING_MS = 2000 }; /* then a running standby is checked for divergence */

void decide_restore(const struct ha_view *v, struct ha_plan *plan)
{
    if (ha_recent(v, v->last.clone_failed_ms)) {
        say(plan, REASON_restore_failed);
        return;
    }
    plan->role = HA_CLONE;
    plan->may_replace = true;
    plan->upstream.remote = v->dynconf->standby_cluster != NULL; /* which has a list of its own */
    say(plan, REASON_restoring);
}

void decide_clone(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *leader, bool may_replace)
{
    const struct ha_peer *from;

    if (leader == NULL || !(leader->primary || leader->standby_leader) || !leader->fresh ||
        leader->address.host[0] == 0) {
        say(plan, REASON_waiting_for_leader);
        return;
    }
    if (ha_recent(v, v->last.clone_failed_ms)) {
        say(plan, REASON_clone_failed,
            v->last.clone_error[0] != 0 ? v->last.clone_error : DETAIL_see_log, leader->name);
        return;
    }
    if (ha_members_unread(v)) {
        wake_at(plan, v->now_ms + 100);
        say(plan, REASON_waiting_for_member_list);
        return;
    }
    if (ha_clone_awaited(v) != NULL) {
        wake_at(plan, v->now_ms + 100);
        say(plan, REASON_waiting_for_clone_source, ha_clone_awaited(v)->name);
        return;
    }
    from = ha_clone_source(v, leader);
    follow_peer(plan, HA_CLONE, from);
    plan->upstream.remote = leader == &v->remote;
    plan->may_replace = may_replace;
    say(plan, REASON_cloning, from == leader ? "leader" : "replica", from->name);
}

/* Who is copied when the data here cannot stay. */
static const struct ha_peer *clone_leader(const struct ha_view *v)
{
    return v->lock.ours ? ha_origin(v) : ha_view_peer(v, v->lock.holder);
}

/* Either remove_data_directory_on_* setting allows it. */
static bool may_replace_rewound(const struct ha_view *v)
{
    return v->config.replace_on_rewind_failure || v->config.replace_on_diverged;
}

static void standby_diverged(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *from)
{
    bool twin = v->rejoin.divergence == PG_FOUND_TWIN;

    assert(from != NULL);
    /* A failed rewind is tried again after a while, unless it may be replaced by a copy: its cause may be
     * gone by then, and nothing is lost by trying. */
    if (!twin && v->config.use_pg_rewind &&
        (v->rejoin.rewind_failed_ms == 0 ||
         (v->now_ms > v->rejoin.rewind_failed_ms + REWIND_RETRY_MS && !may_replace_rewound(v)))) {
        if (from->checkpoint_pending) {
            say(plan, REASON_rewind_awaits_checkpoint, from->name);
            return;
        }
        if (ha_recent(v, v->last.other_failed_ms)) {
            say(plan, REASON_rewind_retry, from->name);
            return;
        }
        follow_peer(plan, HA_REWIND, from);
        say(plan, REASON_rewinding, from->name);
        return;
    }
    if (!twin && v->rejoin.rewind_failed_ms != 0 ? may_replace_rewound(v) : v->config.replace_on_diverged) {
        decide_clone(v, plan, clone_leader(v), true);
        if (plan->role == HA_CLONE)
            say(plan, REASON_recreating_diverged);
        return;
    }
    if (!twin && v->rejoin.rewind_failed_ms != 0)
        say(plan, REASON_rewind_failed, from->name);
    else
        say(plan, REASON_diverged, from->name, twin ? DETAIL_rewind_incomplete : DETAIL_rewind_off);
}

static bool may_compare(const struct ha_view *v, const struct ha_peer *from)
{
    return v->rejoin.divergence == PG_FOUND_NOTHING && from != NULL && from->fresh && from->primary && from->running &&
           !ha_recent(v, v->last.other_failed_ms);
}

/* A stuck candidate can only yield to a running standby, and a former primary may be the only other member. */
static bool holder_is_late(const struct ha_view *v, const struct ha_peer *holder)
{
    return v->dynconf->standby_cluster == NULL && holder != NULL && holder->fresh && holder->data_standby &&
           v->now_ms >= v->yield.epoch_ms + v->dynconf->promotion_timeout_ms;
}

void decide_standby_stopped(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *from = ha_origin(v);
    bool up = from != NULL && from->fresh && from->primary && from->running;
    /* A standby cluster that lives on an archive has nobody to compare with. */
    bool former_primary = ((!v->pg->standby_signal && !v->pg->recovery_signal) || v->rejoin.start == REJOIN_DEMOTED) &&
                          (from != NULL || v->dynconf->standby_cluster == NULL);

    if (pg_found_diverged(v->rejoin.divergence) && from != NULL) {
        if (!up)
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
    /* What was started as a standby while the lock was free may have diverged from who took it since, and
     * PostgreSQL then refuses to start: "requested timeline does not contain minimum recovery point". */
    if (ha_recent(v, v->last.start_failed_ms) && may_compare(v, from)) {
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

/* Its server runs, and the data cannot follow any more. */
static bool standby_lost_its_way(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *from)
{
    if (from == NULL || !pg_found_diverged(v->rejoin.divergence))
        return false;
    if (v->dynconf->pause) {
        say(plan, REASON_paused_diverged, from->name);
        return true;
    }
    plan->role = HA_STOP;
    say(plan, REASON_stopping_for_rewind, from->name);
    return true;
}

/* It is not consistent yet. What it began with may be gone: without WAL of the present primary it might never be. Nor
 * will it with that, if a rewind left it at a position that the primary of then has lost since: it has diverged. */
static void standby_starting(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *from = ha_origin(v);

    if (standby_lost_its_way(v, plan, from))
        return;
    if (ha_upstream(v, &plan->upstream))
        plan->role = HA_FOLLOW;
    if (may_compare(v, from)) {
        follow_peer(plan, HA_CHECK_DIVERGENCE, from);
        say(plan, REASON_checking_divergence, DETAIL_starting, from->name);
        return;
    }
    say(plan, REASON_postgres_in_transition);
}

void decide_standby_running(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *from = ha_origin(v);

    if (!v->lock.ours && ha_view_peer(v, v->lock.holder) == NULL) {
        say(plan, REASON_leader_unknown, v->name, v->lock.holder);
        return;
    }
    if (standby_lost_its_way(v, plan, from))
        return;
    if (v->lock.ours && v->rejoin.phase == REJOIN_UNVERIFIED && from != NULL && ha_recent(v, v->last.other_failed_ms)) {
        say(plan, REASON_waiting_for_remote, from->name);
        return;
    }
    if (ha_upstream(v, &plan->upstream))
        plan->role = HA_FOLLOW;
    if ((v->rejoin.phase == REJOIN_UNVERIFIED || v->now_ms - v->rejoin.streaming_ms >= NOT_STREAMING_MS) &&
        may_compare(v, from)) {
        follow_peer(plan, HA_CHECK_DIVERGENCE, from);
        say(plan, REASON_checking_divergence,
            v->rejoin.phase == REJOIN_UNVERIFIED ? DETAIL_former_primary : DETAIL_not_streaming, from->name);
        return;
    }
    if (v->rejoin.wal_gone_lsn != 0 && !v->config.nostream) {
        say(plan, REASON_wal_removed, from != NULL ? from->name : v->lock.holder, v->name);
        return;
    }
    if (from != NULL && !v->lock.ours && !v->config.nostream && v->now_ms - v->rejoin.streaming_ms >= NOT_STREAMING_MS)
        say(plan, REASON_not_streaming, plan->upstream.name[0] != 0 ? plan->upstream.name : from->name,
            v->rejoin.divergence == PG_FOUND_SAME ? DETAIL_not_diverged : DETAIL_not_compared);
    else if (v->lock.ours)
        say(plan, REASON_standby_leader, v->name);
    else
        say(plan, REASON_following, v->name, v->dynconf->standby_cluster != NULL ? "standby " : "", v->lock.holder);
}

/* In pause what is down stays down, unless somebody asked for it: by a switchover, a restart, a new copy. */
bool standby_stays_down(const struct ha_view *v)
{
    return v->dynconf->pause && !switchover_begun(&v->switchover) && !v->asked.restart &&
           v->rejoin.start != REJOIN_CLONED;
}

/* A synchronous standby that is about to go is let go first, so that commits need not wait for it. */
bool standby_asks_release(const struct ha_view *v, struct ha_plan *plan)
{
    uint64_t until_ms = v->sync.asked_ms + 2 * v->dynconf->loop_wait_ms;

    if (v->sync.asked_ms == 0 || v->now_ms >= until_ms)
        return false;
    wake_at(plan, until_ms);
    say(plan, REASON_leaving_synchronous_set, v->lock.holder);
    return true;
}

void decide_as_standby(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    const struct pg_facts *pg = v->pg;

    if (v->lock.phase == LOCK_SEALED || v->cluster.request_due || holder == NULL || !holder->fresh ||
        !holder->running)
        plan->also |= HA_HURRY;
    if (v->asked.reinit) {
        if (pg->run != PG_RUN_NONE) {
            plan->role = HA_STOP_IMMEDIATE;
            say(plan, REASON_reinit_stopping);
        } else {
            decide_clone(v, plan, holder, true);
        }
        return;
    }
    if (ha_view_writable(v) && decide_left_alone(v)) {
        say(plan, REASON_paused_second_primary, v->lock.holder);
        return;
    }
    if (v->dynconf->pause && v->cluster.initialized && (pg->data == PG_DATA_EMPTY || pg->data == PG_DATA_HALF)) {
        say(plan, REASON_paused_no_data);
        return;
    }
    switch (pg->data) {
    case PG_DATA_UNKNOWN:
        say(plan, REASON_inspecting_data);
        return;
    case PG_DATA_UNREADABLE:
        say(plan, REASON_data_unusable, pg->data_errmsg);
        return;
    case PG_DATA_EMPTY:
        decide_clone(v, plan, v->cluster.initialized ? holder : NULL, false);
        return;
    case PG_DATA_HALF:
        if (pg->half_rewound && !may_replace_rewound(v))
            say(plan, REASON_rewind_interrupted);
        else
            decide_clone(v, plan, v->cluster.initialized ? holder : NULL, true);
        return;
    case PG_DATA_USED:
        break;
    }
    if (v->asked.restart && pg->run == PG_RUN_UP && standby_asks_release(v, plan)) {
        /* said */
    } else if (v->asked.restart && pg->run == PG_RUN_UP) {
        plan->role = HA_RESTART;
        say(plan, REASON_restarting);
    } else if (pg->run == PG_RUN_NONE && standby_stays_down(v)) {
        say(plan, REASON_paused_not_running);
    } else if (pg->run == PG_RUN_NONE) {
        decide_standby_stopped(v, plan);
    } else if (pg->run == PG_RUN_UP && pg->recovery) {
        decide_standby_running(v, plan);
    } else if (pg->run == PG_RUN_STARTING && pg->standby_signal) {
        standby_starting(v, plan);
    } else {
        say(plan, REASON_postgres_in_transition);
    }
}
