/* Keeps a standby that may have replayed past a timeline fork from streaming until it is compared (fork_gate.h). */

#include "pgquorum/agent/policy/fork_gate.h"
#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/hand_start.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"

#include <assert.h>
#include <sys/param.h>

enum {
    RECOMPARE_MIN_MS = 200, /* while replay goes on; the pause grows with the wait */
    RECOMPARE_MAX_MS = 10000,
    RECOMPARE_AWAITED_MS = 1000, /* commits wait for a synchronous standby only while it advances (expected.h) */
    INCONSISTENT_MS = 2000,      /* without progress: a standby that is still starting waits for the primary's WAL */
};

static uint32_t holder_timeline(const struct ha_view *v)
{
    return MAX(v->cluster.timeline, v->lock.reserved_timeline);
}

/* pg_facts.timeline is that of the newest WAL here, which replay may never reach. */
static uint32_t replay_timeline(const struct fork_gate *g, const struct pg_facts *pg)
{
    return pg->control.valid ? MAX(g->timeline, pg_data_timeline(pg)) : g->timeline;
}

static bool streams(const struct ha_view *v)
{
    return pg_role_known(v->pg) && v->pg->receiver_streaming && v->pg->timeline >= holder_timeline(v);
}

/* Whether all local WAL lies before the fork, which is never earlier than the position with which the holder won the
 * lock. This is the usual case after a failover, and saves the wait for a comparison. */
static bool ends_before_fork(const struct fork_gate *g, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    uint64_t fork_lsn = v->local.fork_lsn > v->lock.grant_lsn ? v->local.fork_lsn : v->lock.grant_lsn;

    return pg_role_known(pg) && pg->received_lsn != 0 && decide_own_lsn(pg) <= fork_lsn &&
           pg->timeline == v->lock.grant_timeline && replay_timeline(g, pg) == pg->timeline;
}

static bool is_settled(const struct fork_gate *g, const struct ha_view *v)
{
    bool has_followed = g->phase == FORK_GATE_OPEN && g->epoch == v->lock.epoch && pg_role_known(v->pg) &&
                        v->pg->timeline >= holder_timeline(v);

    return v->lock.ours || v->dynconf->standby_cluster != NULL || v->config.nostream ||
           g->open_epoch == v->lock.epoch || replay_timeline(g, v->pg) >= holder_timeline(v) || has_followed ||
           ends_before_fork(g, v);
}

static void observe(struct fork_gate *g, const struct ha_view *v)
{
    if (g->system_id != v->pg->system_id)
        *g = (struct fork_gate){.system_id = v->pg->system_id};
    if (pg_is_open(v->pg))
        g->timeline = v->pg->timeline;
    if (!v->raft.ready || v->lock.phase == LOCK_FREE)
        return;
    if (is_settled(g, v)) {
        g->phase = FORK_GATE_OPEN;
    } else if (g->phase == FORK_GATE_OPEN || g->epoch != v->lock.epoch ||
               (g->phase == FORK_GATE_COMPARED && v->pg->run == PG_RUN_NONE)) {
        g->phase = FORK_GATE_CLOSED;
        g->closed_ms = v->now_ms;
        g->compared_ms = 0;
    }
    g->epoch = v->lock.epoch;
    g->saw_start = g->phase == FORK_GATE_CLOSED && (g->saw_start || v->pg->run == PG_RUN_STARTING);
    if (g->phase == FORK_GATE_OPEN && streams(v))
        g->timeline = v->pg->timeline;
}

/* The WAL receiver starts only once replay has run out of WAL, so a standby that streams can pass no fork any more. */
static void compared(struct fork_gate *g, const struct ha_view *v, const struct ha_event *e)
{
    bool former_primary = v->pg->run == PG_RUN_NONE && !v->pg->standby_signal; /* compared by the end of its WAL */

    g->compared_ms = e->now_ms;
    if (e->result->finding != PG_FOUND_SAME) {
        g->phase = FORK_GATE_CLOSED;
    } else if (g->check_streamed || former_primary) {
        g->phase = FORK_GATE_OPEN;
        g->open_epoch = g->check_epoch;
    } else if (v->pg->run == PG_RUN_UP && !e->result->replay_pending) {
        g->phase = FORK_GATE_COMPARED;
    }
}

void fork_gate_advance(struct fork_gate *g, const struct ha_view *v, const struct ha_event *e)
{
    bool replaces = event_replaces_wal(e);

    if (e->kind == EVENT_VIEW) {
        observe(g, v);
    } else if (e->kind == EVENT_BEGUN && (replaces || e->operation == PG_ORDER_CHECK_DIVERGENCE)) {
        g->check_epoch = v->lock.epoch;
        g->check_streamed = streams(v);
        if (replaces)
            g->open_epoch = g->timeline = 0;
    } else if (e->kind == EVENT_SUCCEEDED && g->check_epoch == v->lock.epoch) {
        if (e->operation == PG_ORDER_REWIND)
            g->open_epoch = g->check_epoch;
        else if (e->operation == PG_ORDER_CHECK_DIVERGENCE && g->phase != FORK_GATE_OPEN)
            compared(g, v, e);
    }
    assert(g->phase == FORK_GATE_OPEN || g->closed_ms != 0);
}

/* A rewound standby is known to need WAL, and does not wait to look stuck: rereading half of a large record looks like
 * progress. It might yet pass the fork with the WAL that it has, and the owner's own synchronous_standby_names may
 * accept any name. */
static bool streams_to_open(const struct ha_view *v)
{
    bool may_confirm = !v->sync.active && v->pg->sync_names_set;

    return v->pg->run == PG_RUN_STARTING && v->pg->in_backup && !may_confirm;
}

bool fork_gate_holds(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    /* A standby that is stuck before consistency may need the primary's WAL, so it may stream until replay goes on. It
     * may only wait for its disk or the archive, though, and then pass the fork sooner than this agent notices. */
    bool inconsistent = pg->run == PG_RUN_STARTING && v->now_ms >= pg->progress_ms + INCONSISTENT_MS;
    /* A standby that an earlier agent has let stream goes on streaming, and is compared at once. */
    bool adopted = streams(v) && v->fork_gate.compared_ms == 0;
    /* Data in doubt (provenance.h) may be on a different timeline with the primary's ID. Streaming would then overwrite
     * commits that this member must keep (S86), or the records that show a start by hand (S144). */
    bool in_doubt = (decide_in_doubt(v) || hand_start_holds(v)) && !pg->receiver_streaming;

    if (in_doubt && !inconsistent)
        return true;
    return v->fork_gate.phase == FORK_GATE_CLOSED && !inconsistent && !adopted && !streams_to_open(v);
}

bool fork_gate_hides(const struct ha_view *v)
{
    return v->fork_gate.phase == FORK_GATE_CLOSED && v->fork_gate.saw_start;
}

bool fork_gate_compares(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *holder)
{
    const struct fork_gate *g = &v->fork_gate;
    uint64_t pause_ms = g->compared_ms != 0 ? (g->compared_ms - g->closed_ms) / 2 : 0;

    if (g->phase == FORK_GATE_OPEN || (g->phase == FORK_GATE_COMPARED && !streams(v)) || holder == NULL ||
        !holder->fresh || !holder->primary || holder->epoch != v->lock.epoch || ha_recent(v, v->last.other_failed_ms))
        return false;
    pause_ms = MAX(pause_ms, RECOMPARE_MIN_MS);
    pause_ms = MIN(pause_ms, v->sync.member ? RECOMPARE_AWAITED_MS : RECOMPARE_MAX_MS);
    if (g->phase == FORK_GATE_COMPARED || g->compared_ms == 0 || v->now_ms >= g->compared_ms + pause_ms)
        return true;
    wake_at(plan, g->compared_ms + pause_ms);
    return false;
}
