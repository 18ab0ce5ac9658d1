/* Decides for a node that should be a standby: which member it follows, and when it needs a base backup (clone.c) or a
 * divergence check and rewind (rejoin.c). */

#include "decide_private.h"

#include "agent/policy/plan.h"
#include "pgquorum/agent/policy/switchover.h"
#include "pgquorum/agent/policy/upstream.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/base/array.h"

enum {
    NOT_STREAMING_MS = 2000,   /* then a running standby is checked for divergence */
    FOREIGN_TARGET_MS = 10000, /* then it is restarted, if it waits for a foreign timeline */
};

/* Stops a running standby that has diverged, unless the cluster is paused. Returns false if it has not diverged. */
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

/* A standby whose upstream was promoted by hand can get that timeline's history file, but none of its WAL. It has not
 * diverged, but PostgreSQL never returns to an earlier target while it runs. The file is removed before the next
 * start, except in a standby cluster. If replay is held back, the standby may have WAL of that timeline after all, and
 * a restart would not help. */
static bool waits_for_foreign_timeline(const struct ha_view *v)
{
    if (v->dynconf->standby_cluster != NULL || v->pg->replay_paused || v->pg->replay_delayed)
        return false;
    return v->rejoin.divergence == PG_FOUND_SAME && v->rejoin.foreign_target != 0 && !v->dynconf->pause &&
           v->now_ms - v->rejoin.streaming_ms >= FOREIGN_TARGET_MS;
}

/* The standby is not consistent yet. Its first upstream may be gone, so it follows the present primary, whose WAL it
 * may need to become consistent. It is also checked for divergence: a rewind may have left it at a position that the
 * primary of that time has lost since. */
static void standby_starting(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *from = ha_origin(v);

    if (standby_lost_its_way(v, plan, from))
        return;
    if (ha_upstream(v, &plan->upstream))
        plan->role = HA_FOLLOW;
    if (rejoin_may_compare(v, from)) {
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
    if (v->now_ms - v->rejoin.streaming_ms >= NOT_STREAMING_MS && decide_detach_late(v, plan))
        return;
    if (decide_held_replay(v, plan))
        return;
    if ((v->rejoin.phase == REJOIN_UNVERIFIED || v->now_ms - v->rejoin.streaming_ms >= NOT_STREAMING_MS) &&
        rejoin_may_compare(v, from)) {
        follow_peer(plan, HA_CHECK_DIVERGENCE, from);
        say(plan, REASON_checking_divergence,
            v->rejoin.phase == REJOIN_UNVERIFIED ? DETAIL_former_primary : DETAIL_not_streaming, from->name);
        return;
    }
    if (fork_gate_compares(v, plan, from)) {
        follow_peer(plan, HA_CHECK_DIVERGENCE, from);
        say(plan, REASON_checking_divergence, DETAIL_older_timeline, from->name);
        return;
    }
    if (waits_for_foreign_timeline(v)) {
        plan->role = HA_STOP;
        say(plan, REASON_leaving_foreign_timeline, v->rejoin.foreign_target);
        return;
    }
    if (decide_auto_reinit(v, plan) || decide_wal_repair(v, plan))
        return;
    if (v->rejoin.wal_gone_lsn != 0 && !v->config.nostream) {
        say(plan, REASON_wal_removed, from != NULL ? from->name : v->lock.holder, v->name);
        return;
    }
    if (from != NULL && !v->lock.ours && !v->config.nostream &&
        v->now_ms - v->rejoin.streaming_ms >= NOT_STREAMING_MS) {
        say(plan, REASON_not_streaming, plan->upstream.name[0] != 0 ? plan->upstream.name : from->name,
            v->pg->replay_paused                    ? DETAIL_replay_paused
            : v->rejoin.divergence == PG_FOUND_SAME ? DETAIL_not_diverged
                                                    : DETAIL_not_compared);
    } else if (v->lock.ours) {
        say(plan, REASON_standby_leader, v->name);
    } else {
        say(plan, REASON_following, v->name, v->dynconf->standby_cluster != NULL ? "standby " : "", v->lock.holder);
    }
}

/* In pause a stopped server stays down, unless a switchover, a request or a new base backup calls for its start. */
bool standby_stays_down(const struct ha_view *v)
{
    return v->dynconf->pause && !switchover_begun(&v->switchover) && !v->asked.restart && !v->asked.start &&
           v->rejoin.start != REJOIN_CLONED;
}

static bool holder_heard_since(const struct ha_view *v, uint64_t since_ms)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);

    return holder != NULL && holder->silent_ms >= since_ms + sync_silence_ms(v->dynconf->ttl_ms);
}

/* A synchronous standby leaves the synchronous set before it stops, so that commits need not wait for it. Returns true
 * while it waits for that. A `reinit` waits much longer, since an election would need its data. But a primary that
 * needs a standby never drops its last one, and decide_repair_wait() has waited for any other. */
bool standby_asks_release(const struct ha_view *v, struct ha_plan *plan)
{
    bool deletes_a_copy = v->asked.reinit && !v->asked.stop && !v->sync.needs_standby;
    uint64_t until_ms = v->sync.asked_ms + (deletes_a_copy ? REPAIR_QUIET_MS : 2 * v->dynconf->loop_wait_ms);

    /* The wait may have been in vain because the primary is lost. The end of its lease then cancels the `reinit`. */
    if (v->asked.reinit && !v->asked.stop && v->pg->run == PG_RUN_UP && v->sync.asked_ms != 0 &&
        v->now_ms >= until_ms && !holder_heard_since(v, until_ms)) {
        plan->also |= HA_HURRY; /* to act on the holder's next status at once */
        until_ms += REPAIR_QUIET_MS;
    }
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

    if (v->lock.phase == LOCK_SEALED || v->cluster.request_due || holder == NULL || !holder->fresh || !holder->running)
        plan->also |= HA_HURRY;
    if (v->asked.reinit) {
        if (decide_repair_wait(v, plan) || standby_asks_release(v, plan))
            return;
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
        if (!pg->half_rewound || rejoin_may_replace_rewound(v))
            decide_clone(v, plan, v->cluster.initialized ? holder : NULL, true);
        else if (!decide_auto_reinit(v, plan))
            say(plan, REASON_rewind_interrupted);
        return;
    case PG_DATA_USED:
        break;
    }
    if (decide_detach(v, plan))
        return;
    if (v->asked.restart && pg->run == PG_RUN_UP) {
        if (standby_asks_release(v, plan))
            return;
        plan->role = HA_RESTART;
        say(plan, REASON_restarting);
    } else if (pg->run == PG_RUN_NONE && standby_stays_down(v)) {
        say(plan, REASON_paused_not_running);
    } else if (decide_wal_contradicted(v, plan) || decide_wal_before_rejoin(v, plan) ||
               (v->own_wal.lost && decide_auto_reinit(v, plan)) || decide_damaged_standby(v, plan)) {
        return;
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
