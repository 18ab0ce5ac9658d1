/* A stopping agent passes its primary's WAL on before it releases the lock.
 *
 * A fast shutdown sends all WAL to the connected standbys. After a crash none is connected, so the
 * agent tries the crash handover, and failing that starts PostgreSQL once more for them. */

#include "decide_private.h"

enum {
    HANDOVER_MS = 60000, /* from the request to stop; well below the unit's TimeoutStopSec */
    RECONNECT_MS = 6000, /* above the default wal_retrieve_retry_interval */
};

static bool standby_has_shutdown(const struct ha_view *v)
{
    for (unsigned i = 0; i < v->peers_nr && v->last.stopped_lsn != 0; i++) {
        const struct ha_peer *p = &v->peers[i];

        if (eligible_for(v, p, LEAD_HANDOVER) && p->timeline == v->last.stopped_timeline &&
            p->lsn >= v->last.stopped_lsn)
            return true;
    }
    return false;
}

static bool hand_over_stopped(const struct ha_view *v, struct ha_plan *plan)
{
    if (standby_has_shutdown(v))
        return false;
    if (v->last.stopped_lsn != 0 && v->now_ms < v->crash.down_ms + CANDIDATE_ANSWER_MS) {
        say(plan, REASON_stop_awaits_checkpoint);
        return true;
    }
    if (decide_crash_handover(v, plan))
        return true;
    /* Synchronous standbys have every acknowledged commit, and a start would unlist them. */
    if (v->asked.stop_restarted || v->sync.active || !v->sync.ready || decide_unfit_to_hold(v) != NULL)
        return false;
    decide_start_primary(v, plan, REASON_stop_starting_primary);
    return true;
}

static bool hand_over(const struct ha_view *v, struct ha_plan *plan)
{
    const struct pg_facts *pg = v->pg;

    if (pg->order != PG_ORDER_NONE)
        return false;
    if (pg->run == PG_RUN_NONE)
        return hand_over_stopped(v, plan);
    if (!v->asked.stop_restarted || pg->run != PG_RUN_UP || decide_candidate(v, "") != NULL ||
        v->now_ms >= v->crash.up_since_ms + RECONNECT_MS)
        return false;
    say(plan, REASON_stop_awaits_standby);
    return true;
}

bool decide_stop_handover(const struct ha_view *v, struct ha_plan *plan)
{
    bool in_time = v->now_ms < v->asked.stop_ms + HANDOVER_MS;

    if (!v->raft.ready || !v->cluster.initialized || !ha_view_holds(v) || v->pg->data != PG_DATA_USED ||
        v->pg->standby_signal || v->dynconf->standby_cluster != NULL)
        return false;
    if (!in_time && v->pg->order == PG_ORDER_START_PRIMARY) {
        plan->role = HA_FENCE;
        say(plan, REASON_stop_recovery_timed_out);
        return true;
    }
    if (!in_time || !v->lease.valid || v->local.storage_stalled || !decide_failover_possible(v) ||
        !hand_over(v, plan))
        return false;
    plan->also |= (plan->also & HA_RELEASE) ? HA_HURRY : HA_HURRY | HA_HOLD;
    return true;
}
