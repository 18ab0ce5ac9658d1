#include "pgquorum/agent/policy/restart.h"
#include "decide_private.h"

enum { STALE_MS = 15000 }; /* with a short loop_wait, too: an order may be in the way for some seconds */
enum { LAST_RESORT_MS = 10000 }; /* without a leader, before a consumer's position is given up */

bool restart_fits(const struct restart_order *o, const struct member_status *self)
{
    if (o->role != ROLE_UNINITIALIZED && o->role != self->role)
        return false;
    if (o->older_than != 0 && self->server_version >= o->older_than)
        return false;
    return !o->pending || self->pending_restart;
}

bool schedule_missed(uint64_t at_us, uint64_t wall_us, uint32_t loop_wait_ms)
{
    uint64_t late_ms = (uint64_t)loop_wait_ms * 3 / 2;

    if (late_ms < STALE_MS)
        late_ms = STALE_MS;
    return wall_us > at_us && (wall_us - at_us) / 1000 > late_ms;
}

enum restart_moment restart_moment(const struct restart_order *o, const struct member_status *self,
                                   uint64_t wall_us, uint32_t loop_wait_ms)
{
    if (self->postmaster_start_us != o->postmaster_start_us && self->postmaster_start_us != 0)
        return RESTART_STALE;
    if (wall_us < o->at_us)
        return RESTART_EARLY;
    return schedule_missed(o->at_us, wall_us, loop_wait_ms) ? RESTART_STALE : RESTART_DUE;
}

/* In pause nobody else starts what is down: this is how an operator does. A backup that is to recover to some point is
 * started by hand, or after the pause: here it would become a standby. */
static bool may_start_paused(const struct ha_view *v)
{
    return v->dynconf->pause && v->pg->run == PG_RUN_NONE && v->pg->data == PG_DATA_USED && !v->pg->recovery_signal;
}

/* The server stays as it is: a restart waits for their end. */
static bool order_passes(enum pg_order_kind kind)
{
    return kind == PG_ORDER_NONE || kind == PG_ORDER_POST_BOOTSTRAP || kind == PG_ORDER_CHECK_DIVERGENCE;
}

int restart_refusal(const struct ha_view *v)
{
    if (v->pg == NULL || !order_passes(v->pg->order))
        return ERR_BUSY;
    if (v->other_side.phase == OTHER_SIDE_SILENT && !ha_view_writable(v))
        return ERR_REFUSED; /* it would wait for the partner too */
    if (v->pg->run != PG_RUN_UP && !may_start_paused(v))
        return ERR_INVALID;
    if (ha_view_writable(v) && !(v->raft.ready && ha_view_holds(v) && v->lease.valid))
        return ERR_REJECTED; /* in pause: it would have to open again without a lease */
    return 0;
}

/* A scheduled restart is over after its first attempt. In pause it waits until it is stale. */
static enum restart_step scheduled_step(const struct ha_view *v, const struct restart_order *o,
                                        const struct member_status *self, struct ha_plan *plan)
{
    enum restart_moment moment = restart_moment(o, self, v->wall_us, v->dynconf->loop_wait_ms);
    bool plan_passes = plan->role == HA_KEEP || plan->role == HA_FOLLOW || plan->role == HA_POST_BOOTSTRAP ||
                       plan->role == HA_CHECK_DIVERGENCE;

    if (moment == RESTART_STALE)
        return RESTART_DROP_STALE;
    if (moment == RESTART_EARLY)
        wake_at(plan, v->now_ms + (o->at_us - v->wall_us) / 1000 + 1);
    if (moment == RESTART_EARLY || v->dynconf->pause)
        return RESTART_NOTHING;
    if (!restart_fits(o, self))
        return RESTART_DROP_UNFIT;
    if (v->asked.restart || !plan_passes || restart_refusal(v) == ERR_BUSY)
        return RESTART_NOTHING;
    return restart_refusal(v) == 0 ? RESTART_SCHEDULED : RESTART_DROP_REFUSED;
}

bool restart_drops_copies(const struct ha_view *v)
{
    struct ha_peer self, other;

    if (v->lock.phase != LOCK_FREE || v->now_ms < v->lock.leaderless_ms + LAST_RESORT_MS || v->dynconf->pause)
        return false;
    candidate_self(v, &self);
    return self.final && eligible_without_copies(v, &self, LEAD_ELECTION) &&
           !eligibility_successor(v, LEAD_ELECTION, &other);
}

enum restart_step restart_decide(const struct ha_view *v, const struct restart_order *scheduled,
                                 const struct member_status *self, bool slots_turn, struct ha_plan *plan)
{
    const struct pg_facts *pg = v->pg;
    bool idle_standby = v->raft.ready && !v->asked.restart && !v->asked.stop && pg->run == PG_RUN_UP && pg->recovery &&
                        pg->order == PG_ORDER_NONE;

    /* It has stopped replaying, so it would show as streaming but could not be promoted. */
    if (idle_standby && pg->limits_short && !v->dynconf->pause)
        return RESTART_FOR_LIMITS;
    if (idle_standby && pg->recovery_stale) /* also in pause, like any change of upstream */
        return RESTART_FOR_RECOVERY;
    if (idle_standby && slots_turn && !v->dynconf->pause)
        return RESTART_FOR_SLOTS;
    return scheduled->at_us != 0 ? scheduled_step(v, scheduled, self, plan) : RESTART_NOTHING;
}
