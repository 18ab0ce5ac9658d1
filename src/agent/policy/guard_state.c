#include "pgquorum/agent/policy/guard_state.h"
#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/pause_end.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"

#include <assert.h>

/* The guard may be armed only in GUARD_ENFORCING. In any other phase nothing would extend or clear its deadlines, and
 * they would kill the next server. */
static bool invariant(const struct guard_state *g, const struct ha_view *v)
{
    return (!v->page.armed || g->phase == GUARD_ENFORCING) &&
           (!guard_state_manual(g) || (pause_admits_hand_start(v) && (v->lock.phase == LOCK_FREE || ha_view_holds(v))));
}

/* Whether an operator has started a primary in pause while the lock was free, and so wants it to lead. A standby that
 * was promoted by hand does not count, because its timeline ID may not be unique (S8). A majority is needed too:
 * without one, the other members may have left the pause and elected a leader. */
static bool started_manually(const struct guard_state *g, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    bool unknown = pg->adopted && pg->pid != 0 && pg->pid != g->standby_pid && !v->page.armed &&
                   v->page.unenforced == 0 && ha_view_writable(v);
    bool next = v->lock.phase == LOCK_FREE || (guard_state_manual(g) && ha_view_holds(v) && !v->lease.valid);

    return v->raft.ready && (v->raft.quorum || pg->run == PG_RUN_STARTING) && v->cluster.initialized &&
           pause_admits_hand_start(v) && unknown && next;
}

static void observe(struct guard_state *g, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    /* If this agent did not promote the server, the facts still show standby.signal at its stop. The server must count
     * as writable nevertheless, so that the watchdog stays armed (S21). */
    if (pg_is_open(pg))
        g->maybe_promoting = pg->standby_signal;
    else if (pg->data != PG_DATA_UNKNOWN && pg->order != PG_ORDER_LOOK && pg->run == PG_RUN_NONE)
        g->maybe_promoting = false;
    if (pg_role_known(pg) && pg->recovery && pg->standby_signal)
        g->standby_pid = pg->pid;
    if (started_manually(g, v))
        g->phase = guard_state_arms(g) ? GUARD_MANUAL_HOLDING : GUARD_MANUAL;
    else if (guard_state_arms(g))
        g->phase = GUARD_ENFORCING;
    else
        g->phase = v->page.unenforced != 0 ? GUARD_UNENFORCED : GUARD_IDLE;
    assert(invariant(g, v));
}

void guard_state_advance(struct guard_state *g, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind == EVENT_VIEW)
        observe(g, v);
    else if (e->kind == EVENT_ARMED)
        g->phase = GUARD_ENFORCING;
    else if (e->kind == EVENT_DISARMED)
        g->phase = guard_state_manual(g) ? GUARD_MANUAL : GUARD_IDLE;
    else if (e->kind == EVENT_UNENFORCED || (e->kind == EVENT_HOLDING && v->page.unenforced == v->lock.epoch))
        g->phase = GUARD_UNENFORCED;
    else if (e->kind == EVENT_HOLDING && ha_view_writable(v)) /* also an adopted server */
        g->phase = guard_state_manual(g) ? GUARD_MANUAL_HOLDING : GUARD_ENFORCING;
    else if (event_is(e, EVENT_FAILED, PG_ORDER_PROMOTE) && e->result->may_open)
        g->maybe_promoting = true;
}
