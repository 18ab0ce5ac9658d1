/* A transition replaces the cluster's data, in a restore or a major upgrade (state_transition.h). The worker prepares
 * the new data, the keeper keeps the former data for an undo, and the heir leads next. A member lends its data
 * directory to a job, and reclaims it afterwards.
 *
 * This file decides each member's part. That follows from the replicated state alone, so a switch to the new data is
 * completed whatever becomes of the procedure.
 *
 *   deposed holder   stops PostgreSQL as for a switchover, and releases the lock
 *   worker, keeper   stop PostgreSQL, and lend the data directory when a job needs it
 *   heir             reclaims the new data, and takes the lock without an election
 *   the others       rejoin as usual (rejoin.c) once the new primary is there
 *
 * In a major upgrade's conversion the holder keeps the lock. It stops PostgreSQL, each standby stops at that
 * checkpoint, and all lend their data directories. Reclaiming one gives it the version that the log shows then. Members
 * that are left with the other version stay down until the upgrade has ended, and then take a base backup. */

#include "decide_private.h"

#include "agent/policy/plan.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/raft/state_transition.h"

#include <assert.h>
#include <string.h>

enum { ARCHIVE_WAIT_MS = 30000 }; /* the wait is limited, since a base backup works without the archive */

static bool is_heir(const struct ha_view *v)
{
    return strcmp(v->transition.heir, v->name) == 0;
}

static bool has_new_data(const struct ha_view *v)
{
    return v->pg->data == PG_DATA_USED && ha_view_timeline(v) >= v->transition.floor;
}

static void reclaim(const struct ha_view *v, struct ha_plan *plan, uint32_t timeline)
{
    if (!v->local.job_runs && !v->raft.replays_past && !ha_recent(v, v->last.other_failed_ms)) {
        plan->role = HA_RECLAIM;
        plan->timeline = timeline;
    }
    say(plan, REASON_restore_reclaiming);
}

static void as_heir(const struct ha_view *v, struct ha_plan *plan)
{
    char text[REASON_LEN];

    if (!has_new_data(v)) {
        reclaim(v, plan, v->transition.floor);
    } else if (v->lock.phase != LOCK_FREE) {
        say(plan, REASON_restore_awaits_lock, v->lock.holder);
    } else if (v->raft.barred) { /* it has lost its Raft directory since the switch */
        eligibility_describe_failsafe(v, v->name, text);
        say(plan, REASON_not_in_failsafe_record, text);
    } else {
        plan->also |= HA_TAKE_LOCK;
        plan->request_id = decide_failover_ordered(v) ? v->request.id : 0;
        plan->lsn = v->pg->control.checkpoint_lsn;
        plan->timeline = ha_view_timeline(v);
        say(plan, REASON_restore_acquiring);
    }
}

/* A keeper's directory stays as it is until an undo has reserved a timeline for it. */
static void set_aside(const struct ha_view *v, struct ha_plan *plan)
{
    bool worker = v->transition.phase == TRANSITION_PREPARING;

    if ((worker || v->transition.reserved != 0) && !v->pg->lent && !v->raft.replays_past &&
        !ha_recent(v, v->last.other_failed_ms))
        plan->role = HA_LEND;
    if (v->transition.phase == TRANSITION_UNDONE && v->pg->lent) /* the directory is still lent to the conversion */
        reclaim(v, plan, 0);
    else if (v->transition.upgrading && v->pg->data == PG_DATA_EMPTY)
        say(plan, REASON_upgrade_keeper_empty, v->transition.upgrade.other_major);
    else if (v->transition.phase == TRANSITION_UNDONE)
        say(plan, REASON_upgrade_keeps_new, v->transition.upgrade.other_major);
    else if (v->transition.upgrading)
        say(plan, REASON_upgrade_keeper, v->transition.upgrade.other_major);
    else if (!worker && v->pg->data == PG_DATA_EMPTY)
        say(plan, REASON_restore_keeper_empty);
    else
        say_plain(plan, worker ? REASON_restore_worker : REASON_restore_keeper);
}

/* Until the archive has the first segment of the new timeline, recovery would find the discarded WAL there. */
static bool new_primary_ready(const struct ha_view *v)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);

    return v->lock.phase == LOCK_HELD && !v->lock.deposed && holder != NULL &&
           (holder->archived_timeline >= v->transition.floor || holder->timeline > v->transition.floor ||
            v->now_ms >= v->yield.epoch_ms + ARCHIVE_WAIT_MS);
}

/* Keeps a stopped member whose data a restore has discarded from starting or rejoining before the new primary is ready.
 * Returns true while it waits. */
static bool awaits_primary(const struct ha_view *v, struct ha_plan *plan)
{
    if (v->lock.ours || v->pg->data != PG_DATA_USED || v->pg->run != PG_RUN_NONE || v->pg->order != PG_ORDER_NONE ||
        !transition_discards(&v->transition, ha_view_timeline(v)) || new_primary_ready(v))
        return false;
    say(plan, REASON_restore_awaits_primary);
    return true;
}

/* ---- a major upgrade ---- */

static bool converts_here(const struct ha_view *v)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    const struct pg_facts *pg = v->pg;

    if (!v->lock.converting || v->lock.ours)
        return v->lock.converting && ha_view_holds(v);
    if (pg->lent || pg->data != PG_DATA_USED || !pg->standby_signal || pg->system_id != v->cluster.system_id)
        return pg->lent;
    return pg->run == PG_RUN_NONE || pg->run == PG_RUN_STOPPING ||
           (holder != NULL && holder->fresh && holder->stop_lsn != 0 && pg->replayed_lsn > holder->stop_lsn);
}

/* Whether a standby has the holder's last WAL, or none needs it. The holder waits for that, because it cannot pass its
 * WAL on (stop_handover.c) once it has lent its directory (S48). */
static bool last_wal_is_elsewhere(const struct ha_view *v)
{
    struct final_position final = final_position_of_shutdown(&v->pg->control);

    for (const struct ha_peer *p = v->peers; p < v->peers + v->peers_nr; p++) {
        if (p->fresh && !p->restoring && !p->nofailover && last_wal_share(&final, p) == HAS_ALL_WAL)
            return true;
    }
    return v->transition.keeper[0] == '\0' && !v->transition.upgrade.needs_standby;
}

/* Lends the data directory for the conversion once the last WAL is safe. These waits need no deadline of their own: the
 * procedure ends a conversion that takes too long, or whose primary has not shut down cleanly. */
static void convert(const struct ha_view *v, struct ha_plan *plan)
{
    const struct pg_facts *pg = v->pg;

    say(plan, REASON_upgrade_converting);
    if (pg->lent || pg->data != PG_DATA_USED || v->raft.replays_past || (v->lock.ours && ha_view_stop_lsn(v) == 0))
        return;
    if (v->lock.ours && pg->last_wal != LAST_WAL_ARCHIVED && pg->last_wal != LAST_WAL_NO_ARCHIVE &&
        pg->last_wal != LAST_WAL_BY_LIBRARY)
        say(plan, REASON_upgrade_awaits_archive);
    else if (v->lock.ours && !last_wal_is_elsewhere(v))
        say(plan, REASON_upgrade_awaits_standby);
    else if (!ha_recent(v, v->last.other_failed_ms))
        plan->role = HA_LEND;
}

/* Keeps an upgraded standby from starting before it can copy the primary's logical slots. Returns true while it
 * waits. */
static bool awaits_slots(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);

    if (v->now_ms >= v->last.slots_until_ms || v->pg->data != PG_DATA_USED || v->pg->run != PG_RUN_NONE ||
        v->pg->order != PG_ORDER_NONE || !ha_view_upgrade_carries_slots(v))
        return false;
    if (v->lock.phase != LOCK_HELD || holder == NULL || !holder->fresh || holder->slots_unready == 0)
        return false;
    plan->also |= HA_HURRY;
    wake_at(plan, v->last.slots_until_ms);
    say(plan, REASON_upgrade_awaits_slots);
    return true;
}

static bool has_other_version(const struct ha_view *v)
{
    return v->pg->data == PG_DATA_USED && transition_supersedes(&v->transition, v->pg->system_id) &&
           !(v->asked.reinit && v->lock.phase == LOCK_HELD && !v->lock.deposed);
}

/* Data of the other major version stays until the operator has ended the upgrade, and a base backup then replaces
 * it (S50). */
static void leave_other_version(const struct ha_view *v, struct ha_plan *plan)
{
    if (transition_on_new_version(&v->transition))
        say(plan, REASON_upgrade_missed, v->transition.upgrade.major);
    else if (v->lock.phase != LOCK_HELD || v->lock.deposed || v->raft.replays_past || v->dynconf->pause)
        say(plan, REASON_waiting_for_leader);
    else
        decide_clone(v, plan, ha_view_peer(v, v->lock.holder), true);
}

/* ---- both kinds ---- */

/* The holder whose conversion has ended goes on, with either version, if it can take its data back. */
static bool keeps_lock(const struct ha_view *v)
{
    return ha_view_holds(v) && !v->lock.deposed && v->pg->lent && !ha_recent(v, v->last.other_failed_ms);
}

bool decide_transition(const struct ha_view *v, struct ha_plan *plan)
{
    const struct pg_facts *pg = v->pg;
    bool aside = transition_sets_aside(&v->transition, v->name), converts = converts_here(v);

    if (!aside && !converts && !is_heir(v) && !(v->lock.ours && v->lock.deposed) && !pg->lent && !has_other_version(v))
        return awaits_primary(v, plan) || awaits_slots(v, plan);
    if (v->lock.phase == LOCK_HELD)
        decide_keep_lease(v, plan);
    if (pg->order != PG_ORDER_NONE) {
        say(plan, REASON_in_progress);
    } else if (pg->run != PG_RUN_NONE) {
        plan->role = pg->run == PG_RUN_STOPPING ? HA_STOP_IMMEDIATE : HA_STOP;
        plan->checkpoint = pg_is_open(pg); /* which also has the poolers hold their clients */
        say_plain(plan, converts ? REASON_upgrade_stopping : REASON_restore_stopping);
    } else if (converts) {
        convert(v, plan);
    } else if (v->lock.ours && !keeps_lock(v)) {
        decide_release(v, plan, "", 0);
        say(plan, REASON_restore_released);
    } else if (pg->data == PG_DATA_UNKNOWN) {
        say(plan, REASON_inspecting_data);
    } else if (aside) {
        set_aside(v, plan);
    } else if (is_heir(v)) {
        as_heir(v, plan);
    } else if (pg->lent) {
        reclaim(v, plan, 0);
    } else {
        assert(has_other_version(v));
        leave_other_version(v, plan);
    }
    return true;
}
