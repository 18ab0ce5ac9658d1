#include "pgquorum/takeover.h"
#include "decide_private.h"

#include <assert.h>
#include <string.h>

static void observe(struct takeover *t, const struct ha_view *v)
{
    bool leads = ha_view_holds(v) && pg_is_open(v->pg);

    if (leads || v->asked.reinit || v->config.witness || v->pg->data == PG_DATA_EMPTY)
        t->phase = TAKEOVER_CLEARED;
}

static void compared(struct takeover *t, const struct pg_result *result)
{
    t->diverged = result->finding != PG_FOUND_SAME;
    t->timeline = result->own_timeline;
    t->fork_lsn = result->fork_lsn;
    if (t->fork_lsn != 0)
        t->phase = TAKEOVER_COMPARED;
    else
        t->phase = t->diverged ? TAKEOVER_KEPT : TAKEOVER_CLEARED;
    snprintf(t->commits, sizeof(t->commits), "an unknown number of commits");
}

/* If the WAL at the fork is gone, diverged data may have had any commit there. */
static void scanned(struct takeover *t, const struct pg_result *result)
{
    bool kept = result->finding == PG_FOUND_MORE || (result->finding == PG_FOUND_NOTHING && t->diverged);

    t->phase = kept ? TAKEOVER_KEPT : TAKEOVER_CLEARED;
    memcpy(t->commits, result->commits, sizeof(t->commits));
}

void takeover_advance(struct takeover *t, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind == EVENT_VIEW && v->raft.ready)
        observe(t, v);
    else if (t->phase == TAKEOVER_UNCHECKED && event_is(e, EVENT_SUCCEEDED, PG_ORDER_CHECK_DIVERGENCE) &&
             e->result->finding != PG_FOUND_NOTHING)
        compared(t, e->result);
    else if (t->phase == TAKEOVER_COMPARED && event_is(e, EVENT_SUCCEEDED, PG_ORDER_FIND_COMMITS))
        scanned(t, e->result);
}

void decide_takeover(const struct ha_view *v, struct ha_plan *plan)
{
    const struct takeover *t = &v->takeover;
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    bool has_primary = v->lock.phase == LOCK_HELD && holder != NULL && holder->fresh && holder->primary;

    if (!v->raft.recalled || t->phase == TAKEOVER_CLEARED || !v->raft.ready || v->lock.ours || v->asked.stop ||
        ha_view_writable(v) || v->pg->order != PG_ORDER_NONE || v->pg->data != PG_DATA_USED ||
        (decide_failover_ordered(v) && v->lock.phase == LOCK_FREE) || plan->role == HA_DETACH)
        return;
    plan->role = HA_KEEP;
    if (t->phase == TAKEOVER_KEPT) {
        plan->role = v->pg->run != PG_RUN_NONE ? HA_STOP_IMMEDIATE : HA_KEEP; /* a restartpoint could remove WAL */
        plan->also &= ~(unsigned)HA_TAKE_LOCK;
        say(plan, REASON_commits_kept, t->commits);
    } else if (!has_primary || ha_recent(v, v->last.other_failed_ms)) {
        say(plan, REASON_takeover_unchecked);
    } else if (t->phase == TAKEOVER_UNCHECKED) {
        follow_peer(plan, HA_CHECK_DIVERGENCE, holder);
        say(plan, REASON_comparing_timelines, holder->name);
    } else {
        assert(t->phase == TAKEOVER_COMPARED && t->fork_lsn != 0);
        plan->role = HA_FIND_COMMITS;
        say(plan, REASON_takeover_unchecked);
    }
}
