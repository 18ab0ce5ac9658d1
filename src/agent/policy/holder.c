#include "decide_private.h"
#include "pgquorum/agent/policy/fitness.h"

#include <stdio.h>

/* The lock is ours: PostgreSQL opens, goes on, is handed over or recovers from a crash. */

enum {
    CRASH_LOOP = 3,           /* so many crashes in a row: somebody else shall try */
    READONLY_MS = 2000,       /* without a majority: connections are made anew within a second */
    FULL_DISK_RETRY_MS = 30000, /* after a switchover that has stopped the primary in vain */
};

/* ---- the lock is ours ---- */

/* The storage hangs and somebody else can do better. It outlasts the kill of PostgreSQL: processes that
 * hang in the kernel stay, and the lease must end although they do. */
bool decide_must_hand_over(const struct ha_view *v)
{
    return v->local.storage_stalled && decide_failover_possible(v);
}

/* Why this node, whose PostgreSQL runs or was stopped in order, should not go on as the holder; NULL: it may. A
 * crashed one is judged by its WAL first, full disk or not. So a crash loop ends after one more start, which
 * recovers all WAL, with an orderly hand-over that loses nothing; later in any case. */
const char *decide_unfit_to_hold(const struct ha_view *v)
{
    if (v->local.guard_dead)
        return DETAIL_guard_dead;
    if (!v->raft.has_space && !v->pg->crashed)
        return DETAIL_raft_full;
    if (v->local.watchdog_failed)
        return DETAIL_watchdog_failed;
    if (v->crash.in_a_row >= CRASH_LOOP && (!v->pg->crashed || v->crash.in_a_row >= 2 * CRASH_LOOP))
        return DETAIL_crash_loop;
    return NULL;
}

/* While something else than the holder's own decision is due. */
void decide_keep_lease(const struct ha_view *v, struct ha_plan *plan)
{
    if (decide_must_hand_over(v))
        plan->also |= HA_DROP;
    else if (v->raft.ready && ha_view_holds(v))
        plan->also |= HA_HOLD;
}

/* No majority answers, so nobody may write. Reads go on meanwhile, as a standby of nobody. But a host that was frozen has
 * lost all its connections and hears in a moment that somebody else leads: a start would only hold up its rewind. */
static void start_readonly(const struct ha_view *v, struct ha_plan *plan)
{
    if (v->now_ms < v->raft.no_quorum_ms + READONLY_MS) {
        wake_at(plan, v->raft.no_quorum_ms + READONLY_MS);
        say(plan, REASON_stopped_without_majority);
        return;
    }
    plan->role = HA_START_STANDBY;
    say(plan, REASON_starting_readonly_without_majority);
}

void decide_start_primary(const struct ha_view *v, struct ha_plan *plan, enum reason code)
{
    const char *why = reason_format(code);

    if (!v->lease.valid && !v->raft.quorum && v->cluster.initialized) {
        start_readonly(v, plan);
        return;
    }
    if (!v->lease.valid || !v->lease.counted) {
        say(plan, REASON_start_awaits_lease, why);
        return;
    }
    if (v->now_ms >= v->lease.fast_ms) {
        say(plan, REASON_start_lease_too_short, why);
        return;
    }
    if (v->local.watchdog_failed && !v->local.guard_dead) {
        say(plan, REASON_start_awaits_watchdog, why);
        return;
    }
    if (decide_wal_before_recovery(v, plan))
        return;
    if (!v->sync.ready) {
        plan->also |= HA_PREPARE;
        say(plan, REASON_start_awaits_synchronous_set, why, v->sync.waiting);
        return;
    }
    plan->role = HA_START_PRIMARY;
    say_plain(plan, code);
}

static void holder_crashed(const struct ha_view *v, struct ha_plan *plan)
{
    if (v->pg->shut_down) {
        if (!v->dynconf->crash_handover || !decide_shutdown_handover(v, plan))
            decide_start_primary(v, plan, REASON_starting_primary);
        return;
    }
    if (decide_crash_handover(v, plan))
        return;
    if (!v->dynconf->crash_handover)
        decide_start_primary(v, plan, REASON_crash_restart);
    else if (v->crash.phase >= CRASH_SENDING_TAIL)
        decide_start_primary(v, plan, REASON_crash_restart_wal_unproven);
    else
        decide_start_primary(v, plan, REASON_crash_restart_no_standby);
}

/* Whom an operator has named to take over, whatever the former primary has that nobody else does. A primary that is open
 * again in a moment hands over without loss, so it is given that moment. */
static const struct ha_peer *ordered_successor(const struct ha_view *v)
{
    return v->now_ms >= v->switchover.due_ms + FAILOVER_START_MS ? yield_requested(v) : NULL;
}

static void holder_stopped(const struct ha_view *v, struct ha_plan *plan)
{
    const struct pg_facts *pg = v->pg;

    if (decide_must_hand_over(v)) {
        decide_release(v, plan, "", 0);
        say(plan, REASON_released_storage_stalled);
        return;
    }
    if (decide_unfit_to_hold(v) != NULL && decide_failover_possible(v)) {
        decide_release(v, plan, "", v->last.stopped.lsn);
        say(plan, REASON_released_unfit, decide_unfit_to_hold(v));
        return;
    }
    if (switchover_begun(&v->switchover)) {
        if (v->request.id == 0)
            decide_start_primary(v, plan, REASON_switchover_withdrawn);
        else if (!decide_switchover_release(v, plan))
            decide_start_primary(v, plan, REASON_switchover_failed);
        return;
    }
    if (v->dynconf->pause && (v->asked.restart || v->asked.start || v->rejoin.start == REJOIN_CLONED) &&
        v->raft.quorum && !pg->standby_signal) {
        decide_start_primary(v, plan, REASON_restarting);
        return;
    }
    if (ordered_successor(v) != NULL) {
        decide_release(v, plan, "", 0);
        say(plan, REASON_manual_failover, v->request.candidate);
        return;
    }
    if (v->dynconf->pause) {
        if (v->lock.unenforced || v->lease.valid) {
            decide_release(v, plan, "", v->last.stopped.lsn);
            say(plan, REASON_paused_released);
        } else {
            say(plan, REASON_paused_lease_expired);
        }
        return;
    }
    if (ha_recent(v, v->last.start_failed_ms) || (v->last.start_deadline_ms != 0 && v->now_ms >= v->last.start_deadline_ms)) {
        if (decide_failover_possible(v)) {
            decide_release(v, plan, "", v->last.stopped.lsn);
            say(plan, REASON_released_start_failed);
            return;
        }
        if (ha_recent(v, v->last.start_failed_ms)) {
            say(plan, REASON_primary_start_failed);
            return;
        }
    }
    if (pg->standby_signal && !v->lease.valid && !v->raft.quorum) {
        start_readonly(v, plan);
        return;
    }
    if (pg->standby_signal && !v->lease.valid) {
        say(plan, REASON_readonly_awaits_lease);
        return;
    }
    if (pg->standby_signal) {
        plan->role = HA_START_STANDBY;
        say(plan, REASON_starting_readonly);
        return;
    }
    if ((pg->crashed || v->hang.killed) && v->crash.down_ms != 0) {
        holder_crashed(v, plan);
        return;
    }
    decide_start_primary(v, plan, REASON_starting_primary);
}

/* The same switchover as for refused sessions and damaged pages. No procedure requests it, since a full disk cannot
 * wait for the one that runs. */
static bool leaves_full_disk(const struct ha_view *v, struct ha_plan *plan)
{
    bool just_tried = v->switchover.down_ms != 0 && v->now_ms < v->switchover.down_ms + FULL_DISK_RETRY_MS;
    const char *successor;

    if (!v->pg->disk_full || just_tried || !decide_failover_possible(v))
        return false;
    successor = fitter_successor(v, UNFIT_DISK_FULL);
    if (successor == NULL)
        return false;
    plan->also |= HA_SWITCH_OVER;
    snprintf(plan->successor, sizeof(plan->successor), "%s", successor);
    say(plan, REASON_unfit_handing_over, DETAIL_disk_full);
    return true;
}

static void holder_primary(const struct ha_view *v, struct ha_plan *plan)
{
    if (!v->cluster.initialized) {
        if (v->cluster.config_version == 0) {
            plan->also |= HA_STORE_CONFIG;
            say(plan, REASON_storing_configuration);
        } else if (v->cluster.config_bootstrapping && !v->last.post_bootstrap_done && ha_recent(v, v->last.other_failed_ms)) {
            say(plan, REASON_post_bootstrap_failed);
        } else if (v->cluster.config_bootstrapping && !v->last.post_bootstrap_done) {
            plan->role = HA_POST_BOOTSTRAP;
            say(plan, REASON_running_post_bootstrap);
        } else if (!v->lease.valid || v->now_ms >= v->lease.fast_ms) {
            /* An adopted primary needs no lease until the cluster exists, and would be killed at that moment. */
            say(plan, REASON_initialize_awaits_lease);
        } else {
            plan->also |= HA_SET_SYSTEM_ID;
            say(plan, REASON_initialized);
        }
        return;
    }
    if (decide_must_hand_over(v)) {
        plan->role = HA_FENCE;
        /* Whatever becomes of its processes, the lease is not used any more. */
        plan->also = (plan->also & ~(unsigned)HA_HOLD) | HA_DROP;
        say(plan, REASON_storage_stalled);
        return;
    }
    if (decide_unfit_to_hold(v) != NULL && decide_failover_possible(v) && decide_candidate(v, "") != NULL) {
        plan->role = HA_STOP;
        plan->checkpoint = true;
        say(plan, REASON_unfit_handing_over, decide_unfit_to_hold(v));
        return;
    }
    if (v->request.id != 0 && v->cluster.request_due) {
        decide_switchover(v, plan);
        return;
    }
    if (leaves_full_disk(v, plan))
        return;
    if (v->asked.restart && (!v->lease.valid || (v->local.watchdog_failed && !v->local.guard_dead))) {
        say(plan, REASON_restart_delayed, v->lease.valid ? DETAIL_watchdog : DETAIL_lease);
        return;
    }
    if (v->asked.restart) {
        plan->role = HA_RESTART;
        say(plan, REASON_restarting);
        return;
    }
    if (v->pg->shut_out)
        say_plain(plan, v->awaits_indexes ? REASON_upgrade_rebuilds_indexes : REASON_crash_clients_wait);
    else if (v->local.guard_dead)
        say(plan, REASON_guard_dead_no_successor);
    else if (v->pg->disk_full)
        say(plan, REASON_disk_full_no_successor);
    else if (decide_unfit_to_hold(v) != NULL && !v->dynconf->pause)
        say(plan, REASON_unfit_no_successor, decide_unfit_to_hold(v));
    else
        say(plan, REASON_leader, v->name);
}

/* The lock was taken without one, to start a primary or to lead a standby cluster; or a promotion that failed has perhaps
 * used it. */
static bool number_is_missing(const struct ha_view *v)
{
    return v->lock.reserved_timeline <= v->pg->timeline;
}

/* Why the lock is given back instead of promoting; REASON_none: nothing speaks against it. */
static enum reason unfit_to_promote(const struct ha_view *v)
{
    if (v->local.watchdog_failed && !v->local.guard_dead)
        return REASON_released_no_watchdog;
    if (v->local.promotion_failed)
        return REASON_released_promotion_failed;
    if (v->lock.paused_before)
        return REASON_released_in_pause;
    return REASON_none;
}

static void holder_standby(const struct ha_view *v, struct ha_plan *plan)
{
    enum reason why = unfit_to_promote(v);
    bool anew = why == REASON_none && number_is_missing(v);

    if (!v->lease.valid && !v->raft.quorum && v->asked.restart) { /* needs no lease: it stays read-only */
        plan->role = HA_RESTART;
        say(plan, REASON_restarting);
        return;
    }
    if (!v->lease.valid && !v->raft.quorum) {
        say(plan, REASON_readonly_without_majority, v->name);
        return;
    }
    if (!v->lease.valid || !v->lease.counted || v->now_ms >= v->lease.fast_ms) {
        say(plan, REASON_promotion_awaits_lease);
        return;
    }
    if ((why != REASON_none || anew) && ha_view_writable(v)) {
        plan->role = HA_STOP;
        say(plan, REASON_stopping_earlier_promotion);
        return;
    }
    if (v->local.promotion_failed && decide_release_loses_handover(v)) {
        say(plan, REASON_promotion_failed);
        return;
    }
    if (why != REASON_none) {
        decide_release(v, plan, "", 0);
        say_plain(plan, why);
        return;
    }
    if (anew) {
        bool certain = !v->pg->maybe_short; /* S63: a released position spares the election its votes */

        decide_release(v, plan, certain ? v->name : "", certain ? own_wal_known_lsn(v) : 0);
        say(plan, REASON_reserving_timeline);
        return;
    }
    if (decide_wal_before_promotion(v, plan) || decide_survivor_wal(v, plan))
        return;
    if (!v->sync.ready) {
        plan->also |= HA_PREPARE | HA_HURRY;
        say(plan, REASON_promotion_awaits_synchronous_set, v->sync.waiting);
        return;
    }
    plan->role = HA_PROMOTE;
    say(plan, REASON_promoting);
}

void decide_as_holder(const struct ha_view *v, struct ha_plan *plan)
{
    const struct pg_facts *pg = v->pg;

    plan->also |= HA_HOLD;
    if (pg->data == PG_DATA_UNKNOWN) {
        say(plan, REASON_inspecting_data);
    } else if (pg->data == PG_DATA_UNREADABLE && pg->run != PG_RUN_NONE) {
        say(plan, REASON_leader_data_unusable, pg->data_errmsg);
    } else if (pg->data == PG_DATA_UNREADABLE) {
        decide_release(v, plan, "", 0);
        say(plan, REASON_released_data_unusable, pg->data_errmsg);
    } else if (pg->data != PG_DATA_USED && (v->cluster.initialized || v->config.initdb_barred)) {
        decide_release(v, plan, "", 0);
        say(plan, REASON_released_data_empty);
    } else if (v->dynconf->standby_cluster != NULL) {
        decide_as_standby_leader(v, plan);
    } else if (pg->data != PG_DATA_USED && v->cluster.config_version == 0) {
        plan->also |= HA_STORE_CONFIG;
        plan->bootstrap = true;
        say(plan, REASON_storing_configuration);
    } else if (pg->data != PG_DATA_USED) {
        if (ha_recent(v, v->last.other_failed_ms)) {
            decide_release(v, plan, "", 0);
            say(plan, REASON_released_bootstrap_failed);
        } else if (v->lease.valid) {
            plan->role = HA_INITDB;
            say(plan, REASON_bootstrapping);
        } else {
            say(plan, REASON_bootstrap_awaits_lease);
        }
    } else if (v->cluster.config_provisional) {
        plan->also |= HA_STORE_CONFIG;
        say(plan, REASON_storing_configuration);
    } else if (pg->run == PG_RUN_NONE) {
        holder_stopped(v, plan);
    } else if (pg->run != PG_RUN_UP) {
        say(plan, REASON_postgres_in_transition);
        if (pg->run == PG_RUN_STOPPING) { /* the stop that was ordered has timed out */
            plan->role = HA_STOP_IMMEDIATE;
            say(plan, REASON_stop_timed_out);
        }
        if (v->last.start_deadline_ms != 0 && v->now_ms >= v->last.start_deadline_ms)
            say(plan, REASON_primary_start_timed_out);
    } else if (pg->recovery) {
        holder_standby(v, plan);
    } else {
        holder_primary(v, plan);
    }
}

/* The lock is ours by the log, but the guard's page does not name this epoch (a reboot) or says it was
 * released: never renew it, give it back, compete anew (design section 4, Release). */
void decide_as_forgetful_holder(const struct ha_view *v, struct ha_plan *plan)
{
    if (ha_view_writable(v)) {
        plan->role = HA_FENCE;
        say(plan, REASON_stopping_lease_unknown);
        return;
    }
    say_plain(plan, v->page.epoch == v->lock.epoch ? REASON_releasing : REASON_releasing_lease_unknown);
    decide_release(v, plan, "", 0);
}

/* Sealed under our name: never renewed again; free at once, since nothing writable is left. */
void decide_sealed_holder(const struct ha_view *v, struct ha_plan *plan)
{
    plan->also |= HA_DROP;
    if (ha_view_writable(v) && decide_left_alone(v)) {
        say(plan, REASON_paused_primary_revoked);
        return;
    }
    if (ha_view_writable(v)) {
        plan->role = HA_FENCE;
        say(plan, REASON_stopping_revoked);
        return;
    }
    decide_release(v, plan, "", v->last.stopped.lsn);
    say(plan, REASON_released_revoked);
}
