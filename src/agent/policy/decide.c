#include "decide_private.h"
#include "pgquorum/agent/policy/pause_end.h"
#include "pgquorum/agent/policy/restart.h"

#include "pgquorum/agent/policy/upstream.h"

#include <assert.h>
#include <string.h>
#include <sys/param.h>

/* The policy, top down: safety first (a writable PostgreSQL without a lease), then the orderly stop,
 * then by who holds the lock. See docs/internals/architecture.md. */

enum {
    RELEASED_WAIT_MS = 2000,  /* after our own release: let the successor come up before we start */
    NO_LEADER_MS = 10000,     /* then an empty node may be restored without one */
    STOP_RELEASE_MS = 3000,   /* orderly stop without a quorum: give up on the release */
    SAFE_TTL_MS = 1000,       /* the shortest lease that is allowed without a synchronous mode */
};

/* ---- the lock is free ---- */

/* Nothing is here and nobody leads: a replica method that needs no leader brings the data from a backup. A node
 * that counts as complete may not: a backup could lack what it has confirmed. */
static void free_empty(const struct ha_view *v, struct ha_plan *plan)
{
    bool empty = v->pg->data == PG_DATA_EMPTY || (v->pg->data == PG_DATA_HALF && !v->pg->half_rewound);

    if (v->pg->data == PG_DATA_UNREADABLE) {
        say(plan, REASON_data_unusable, v->pg->data_errmsg);
    } else if (!empty || !v->config.has_backup || v->dynconf->pause || ha_must_prove_writes(v)) {
        say(plan, REASON_waiting_for_leader);
    } else if (v->now_ms < v->lock.leaderless_ms + NO_LEADER_MS) {
        wake_at(plan, v->lock.leaderless_ms + NO_LEADER_MS);
        say(plan, REASON_waiting_for_leader);
    } else {
        decide_restore(v, plan);
    }
}

/* In pause an operator restarts the primary. Its lock was given back because it was down, and nobody has
 * led since. */
static bool reopens(const struct ha_view *v)
{
    return v->dynconf->pause && (v->asked.restart || v->asked.start) && v->dynconf->standby_cluster == NULL &&
           !v->pg->standby_signal && !v->pg->recovery_signal && v->rejoin.start != REJOIN_DEMOTED &&
           strcmp(v->lock.holder, v->name) == 0 && v->lock.successor[0] == 0 && !v->cluster.request_due &&
           v->raft.has_space && (!v->sync.active || v->sync.member) && !ha_view_outdated(v) &&
           v->own_wal.phase != OWN_WAL_DAMAGED;
}

static void free_stopped(const struct ha_view *v, struct ha_plan *plan)
{
    if (pause_end_needs_inspection(v)) {
        plan->role = HA_INSPECT;
        say(plan, REASON_inspecting_data);
        return;
    }
    if (reopens(v)) {
        plan->also |= HA_TAKE_LOCK;
        plan->lsn = v->lock.holder_lsn;
        plan->timeline = v->cluster.timeline;
        say(plan, REASON_acquiring_for_restart);
        return;
    }
    /* No wait once a successor has had the lock and given it back: its promotion failed. */
    if (v->page.released && v->page.epoch == v->lock.epoch && v->now_ms < v->lock.leaderless_ms + RELEASED_WAIT_MS) {
        wake_at(plan, v->lock.leaderless_ms + RELEASED_WAIT_MS);
        say(plan, REASON_released_awaiting_primary);
        return;
    }
    if (standby_stays_down(v)) {
        say(plan, REASON_paused_not_running);
        return;
    }
    if (ha_recent(v, v->last.start_failed_ms)) {
        say(plan, REASON_start_failed);
        return;
    }
    plan->role = HA_START_STANDBY;
    say(plan, REASON_starting_without_leader);
}

/* A primary that lost its lock in pause runs on, and takes a free one if nothing says that
 * somebody else's data counts; the first one wins. */
static void free_primary(const struct ha_view *v, struct ha_plan *plan)
{
    const struct pg_facts *pg = v->pg;
    bool ordered = v->request.id != 0 && v->request.candidate[0] != 0;

    if (pg->order != PG_ORDER_NONE || pg->run != PG_RUN_UP || pg->query_ms < v->lock.free_since_ms) {
        wake_at(plan, v->now_ms + 20);
        plan->also |= HA_HURRY;
        say(plan, REASON_paused_primary_reading_position);
    } else if (ordered && strcmp(v->request.candidate, v->name) != 0) {
        say(plan, REASON_paused_primary_other_candidate, v->request.candidate);
    } else if (pg->timeline < v->cluster.timeline) {
        say(plan, REASON_paused_primary_old_timeline, pg->timeline, v->cluster.timeline);
    } else if (v->sync.active && !v->sync.member) {
        say(plan, REASON_paused_primary_not_synchronous);
    } else if (!v->raft.has_space || v->local.guard_dead) {
        say(plan, REASON_paused_primary_unfit, v->local.guard_dead ? DETAIL_guard_dead : DETAIL_raft_full);
    } else {
        plan->also |= HA_TAKE_LOCK;
        plan->lsn = pg->flush_lsn;
        plan->timeline = pg->timeline;
        plan->request_id = ordered ? v->request.id : 0;
        say(plan, REASON_paused_acquiring);
    }
}

static void decide_without_lock(const struct ha_view *v, struct ha_plan *plan)
{
    const struct pg_facts *pg = v->pg;

    if (v->cluster.initialized && !v->dynconf->pause)
        plan->also |= HA_HURRY;
    if (pg->data == PG_DATA_UNKNOWN) {
        say(plan, REASON_inspecting_data);
        return;
    }
    if (!v->cluster.initialized) {
        decide_formation(v, plan);
        return;
    }
    if (ha_view_writable(v) && decide_left_alone(v)) {
        free_primary(v, plan);
        return;
    }
    if (pg->data != PG_DATA_USED) {
        free_empty(v, plan);
        return;
    }
    if (pg->run == PG_RUN_NONE) {
        free_stopped(v, plan);
        return;
    }
    if (pg->run != PG_RUN_UP) {
        say(plan, REASON_postgres_in_transition);
        return;
    }
    if (decide_detach(v, plan))
        return;
    if (restart_drops_copies(v)) {
        plan->role = HA_RESTART;
        say(plan, REASON_dropping_slot_copies);
        return;
    }
    decide_race(v, plan);
}

/* ---- orderly stop ---- */

/* In pause PostgreSQL stays. As the holder, this is first said in the log. */
static void stopping_in_pause(const struct ha_view *v, struct ha_plan *plan, bool held)
{
    uint64_t until_ms = v->asked.stopped_ms + STOP_RELEASE_MS;

    if (held && v->raft.quorum && v->raft.ready && ha_view_writable(v) && v->now_ms < until_ms) {
        wake_at(plan, until_ms);
        if (v->page.unenforced != v->lock.epoch && v->lease.valid) {
            plan->also |= HA_UNENFORCE | HA_HOLD;
            say(plan, REASON_paused_stop_unfencing);
            return;
        }
        if (v->page.unenforced == v->lock.epoch && !v->lock.abandoned) {
            plan->also |= HA_ABANDON | HA_HOLD;
            say(plan, REASON_paused_stop_keeping_lock);
            return;
        }
    }
    if (!decide_exit(v, plan))
        say(plan, REASON_paused_stopped);
}

static void decide_stopping(const struct ha_view *v, struct ha_plan *plan)
{
    bool held = ha_view_holds(v);

    if (v->pg->order == PG_ORDER_LOOK) {
        say(plan, REASON_stop_awaits_inspection);
        return;
    }
    if (ha_view_leaves_postgres(v)) {
        stopping_in_pause(v, plan, held);
        return;
    }
    if (decide_stop_handover(v, plan))
        return;
    if (v->pg->run != PG_RUN_NONE || v->pg->order != PG_ORDER_NONE) { /* the order's end tells the LSN */
        if (held)
            plan->also |= HA_HOLD;
        if (v->pg->order == PG_ORDER_NONE && standby_asks_release(v, plan))
            return;
        if (v->pg->order == PG_ORDER_NONE) {
            plan->role = HA_STOP;
            plan->checkpoint = ha_view_writable(v);
        }
        say(plan, REASON_stopping);
        return;
    }
    if (v->lock.ours && v->raft.ready && v->raft.quorum &&
        v->now_ms < v->asked.stopped_ms + STOP_RELEASE_MS) {
        decide_release_stopped(v, plan);
        wake_at(plan, v->asked.stopped_ms + STOP_RELEASE_MS);
        return;
    }
    if (!decide_exit(v, plan))
        say(plan, REASON_stopped);
}

/* ---- safety ---- */

/* True when the one state that is never waited on was met. An adopted server is exempt while its cluster
 * is being founded (no cluster exists yet that it could split), but not where one was formed before this
 * agent started and only the log has not been read again. */
static bool decide_safety(const struct ha_view *v, struct ha_plan *plan)
{
    bool may_stay = (!v->cluster.initialized && v->pg->adopted && (v->raft.ready || !v->raft.joined)) || decide_left_alone(v);

    if (!ha_view_writable(v))
        return false;
    /* Also in pause: another one may be primary by an operator's word. */
    if (v->raft.superseded || (v->raft.recalled && !ha_view_holds(v))) {
        plan->role = HA_FENCE;
        say(plan, REASON_superseded, v->raft.waiting);
        return true;
    }
    if (v->other_side.phase == OTHER_SIDE_GAVE_WAY) {
        plan->role = HA_FENCE;
        say(plan, REASON_superseded, v->other_side.cause);
        return true;
    }
    if (may_stay)
        return false;
    if (!v->lease.valid || v->now_ms >= v->lease.kill_ms) {
        plan->role = HA_FENCE;
        say(plan, REASON_no_lease);
        return true;
    }
    if (v->now_ms < v->lease.fast_ms) {
        wake_at(plan, v->lease.fast_ms);
        return false;
    }
    decide_keep_lease(v, plan);
    wake_at(plan, v->lease.kill_ms);
    if (decide_must_hand_over(v)) {
        plan->role = HA_FENCE;
        say(plan, REASON_storage_stalled_lease_ending);
        return true;
    }
    /* S181. A fast shutdown would make the commits that wait for a standby visible, and a successor may lack them. */
    if (v->pg->order == PG_ORDER_NONE)
        plan->role = v->pg->sync_names_set ? HA_STOP_IMMEDIATE : HA_STOP;
    else if (v->pg->order != PG_ORDER_STOP)
        plan->role = HA_FENCE;
    say(plan, REASON_lease_expiring);
    return true;
}

/* The agent stays up, since its vote counts. It renews no lease, and only `reinit` replaces the data (S123). */
static void decide_foreign_data(const struct ha_view *v, struct ha_plan *plan)
{
    if (v->raft.replays_past && !ha_view_writable(v)) { /* the rest of the log may have a major upgrade */
        say(plan, REASON_waiting_for_member_list);
        return;
    }
    if (v->dynconf->pause) {
        if (v->lock.ours && !ha_view_writable(v))
            decide_release(v, plan, "", 0);
        else
            decide_keep_lease(v, plan);
    } else if (v->pg->run != PG_RUN_NONE && v->pg->order == PG_ORDER_NONE) {
        plan->role = HA_STOP;
    }
    if (v->dynconf->pause)
        say(plan, REASON_paused_system_id_mismatch, v->name, v->cluster.system_id, v->pg->system_id);
    else
        say(plan, REASON_system_id_mismatch, v->name, v->cluster.system_id, v->pg->system_id);
}

/* S58. A lease below a second leaves fencing too little margin. That costs no commit if the successor comes from
 * the synchronous set. Any other successor of a holder that has not released the lock waits out the whole second. */
static void await_late_fencing(const struct ha_view *v, struct ha_plan *plan)
{
    bool synchronous = v->sync.active && !plan->override && v->transition.heir[0] == 0;
    uint64_t until_ms = v->lock.leaderless_ms + SAFE_TTL_MS - v->lock.ttl_ms;

    if (!(plan->also & HA_TAKE_LOCK) || v->lock.ttl_ms == 0 || v->lock.ttl_ms >= SAFE_TTL_MS || v->lock.released ||
        synchronous || v->now_ms >= until_ms)
        return;
    plan->also &= ~(unsigned)HA_TAKE_LOCK;
    wake_at(plan, until_ms);
    say(plan, REASON_election_awaits_fencing, v->lock.holder);
}

/* A rewound or copied standby opens only with its source's WAL, which the primary of a later timeline may lack. Replay
 * of an earlier base backup's end clears `in_backup` too early, so the minimum recovery point counts as well. */
static bool starts_for_a_lost_source(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    uint32_t needed = MAX(pg->control.timeline, pg->control.min_recovery_timeline);

    if (pg->order != PG_ORDER_START_STANDBY || pg->run != PG_RUN_STARTING || v->dynconf->standby_cluster != NULL)
        return false;
    return (pg->in_backup || needed > pg->control.timeline) && rejoin_may_compare(v, ha_origin(v)) &&
           ha_origin(v)->timeline > needed;
}

void ha_decide(const struct ha_view *v, struct ha_plan *plan)
{
    bool held_elsewhere;

    assert(v->pg != NULL);
    assert(v->dynconf != NULL);
    *plan = (struct ha_plan){.role = HA_KEEP, .wake_ms = v->now_ms + v->dynconf->loop_wait_ms};
    held_elsewhere = !v->lock.ours && v->lock.phase != LOCK_FREE;

    if (decide_safety(v, plan)) {
        /* said */
    } else if (v->asked.stop) {
        decide_stopping(v, plan);
    } else if (!v->raft.ready && v->pg->data == PG_DATA_UNREADABLE && v->node_id == 0) { /* it cannot join */
        say(plan, REASON_data_unusable, v->pg->data_errmsg);
    } else if (!v->raft.ready) {
        say(plan, REASON_waiting_for_cluster, v->raft.waiting[0] != 0 ? v->raft.waiting : DETAIL_other_nodes);
    } else if (v->config.witness) {
        say(plan, REASON_witness);
    } else if (v->other_side.phase == OTHER_SIDE_GAVE_WAY) {
        decide_giving_way(v, plan);
    } else if (v->cluster.initialized && v->pg->system_id != 0 && v->pg->system_id != v->cluster.system_id &&
               v->pg->data == PG_DATA_USED && !(v->asked.reinit && held_elsewhere) &&
               !transition_supersedes(&v->transition, v->pg->system_id)) {
        decide_foreign_data(v, plan);
    } else if (v->local.guard_dead && !v->lock.ours && !ha_view_writable(v) && v->pg->order == PG_ORDER_NONE) {
        plan->also |= HA_FATAL;
        say(plan, REASON_guard_dead);
    } else if (decide_transition(v, plan) || decide_stop_handover(v, plan) || decide_yield(v, plan)) {
        /* said */
    } else if (v->pg->order != PG_ORDER_NONE) {
        decide_keep_lease(v, plan);
        if (v->pg->order == PG_ORDER_CLONE && v->last.clone_failures > 1) /* this attempt is likely to fail too */
            say(plan, REASON_clone_failed, v->last.clone_error, v->lock.holder);
        else
            say(plan, REASON_in_progress); /* the agent puts the task's name in front */
        if (switchover_begun(&v->switchover) || v->request.id != 0 || v->pg->order == PG_ORDER_DETACH)
            plan->also |= HA_HURRY;
        /* A comparison with a primary that has lost its lock could hang for long, and the election needs this member. */
        if (v->pg->order == PG_ORDER_CHECK_DIVERGENCE && v->dynconf->standby_cluster == NULL &&
            (v->lock.phase != LOCK_HELD || v->lock.epoch != v->last.begun_epoch))
            plan->also |= HA_CANCEL;
        if (held_elsewhere && starts_for_a_lost_source(v)) /* the server goes on starting, and is compared meanwhile */
            plan->also |= HA_CANCEL;
        /* A starting standby may need the WAL of a new leader to become consistent. A crashed primary does not,
         * and that WAL would hide what its own lacks. */
        if (held_elsewhere && v->pg->order == PG_ORDER_START_STANDBY && v->pg->run == PG_RUN_STARTING &&
            !(v->own_wal.wrote && v->own_wal.unrecovered) && ha_upstream(v, &plan->upstream))
            plan->role = HA_FOLLOW;
    } else if (v->lock.ours && v->lock.phase == LOCK_SEALED) {
        decide_sealed_holder(v, plan);
    } else if (v->lock.ours && (v->page.epoch != v->lock.epoch || v->page.released)) {
        decide_as_forgetful_holder(v, plan);
    } else if (v->lock.ours) {
        decide_as_holder(v, plan);
        if (v->dynconf->pause && v->lease.valid && (plan->also & HA_HOLD) && ha_view_writable(v) &&
            (v->page.unenforced != v->lock.epoch || v->lock.abandoned))
            plan->also |= HA_UNENFORCE;
        if (!v->dynconf->pause && v->lease.valid && (v->lock.unenforced || v->page.unenforced != 0))
            plan->also |= HA_ENFORCE;
    } else if (held_elsewhere) {
        decide_as_standby(v, plan);
    } else {
        decide_without_lock(v, plan);
    }
    decide_salvage(v, plan);
    decide_hang(v, plan);
    decide_restore_set(v, plan);
    decide_other_side(v, plan);
    await_late_fencing(v, plan);

    /* Whatever is added above. */
    assert(plan->role != HA_PROMOTE || (v->lease.valid && v->lock.ours));
    assert(plan->role != HA_START_PRIMARY || (v->lease.valid && v->lock.ours));
    assert(!(plan->also & HA_RELEASE) || !ha_view_writable(v));
    assert(!(plan->also & HA_RELEASE) || !(plan->also & HA_HOLD));
    assert(!transition_sets_aside(&v->transition, v->name) || plan->role == HA_KEEP || plan->role == HA_FENCE ||
           plan->role == HA_STOP || plan->role == HA_STOP_IMMEDIATE || plan->role == HA_LEND || plan->role == HA_EXIT ||
           (plan->role == HA_RECLAIM && v->transition.phase == TRANSITION_UNDONE) || v->asked.stop); /* S46 */
    assert(!v->lock.converting || (plan->role != HA_START_PRIMARY && plan->role != HA_PROMOTE)); /* S48 */
    assert(!v->config.contained || plan->role != HA_EXIT || v->pg->run == PG_RUN_NONE);        /* S60 */
    assert(!other_side_objects(&v->other_side) || ha_view_writable(v) ||
           (plan->role != HA_START_PRIMARY && plan->role != HA_PROMOTE)); /* S102 */
    assert(plan->code != REASON_system_id_mismatch || (plan->role != HA_CLONE && plan->role != HA_REWIND)); /* S123 */
    assert(plan->code != REASON_none);
}
