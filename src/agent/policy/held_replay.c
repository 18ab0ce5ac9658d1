/* Resumes a paused replay that keeps commits waiting (L60).
 *
 * PostgreSQL connects to a primary only when it has replayed all WAL that it has. So a paused standby that has lost its
 * stream, as in a failover, never confirms a commit again. A delayed standby is never hurried, since it may have the
 * only good copy of some rows. Commits do not need such a standby (counted.c). */

#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"

#include <assert.h>

enum {
    ALONE_MS = 1000,  /* without a stream, while no other standby could confirm commits */
    OTHER_MS = 15000, /* ... or while another one is up, and may be about to, as after a switchover */
};

static bool is_other_standby(const struct ha_peer *holder, const struct ha_peer *p)
{
    return p != holder && p->counts && p->fresh;
}

static bool serves(const struct ha_peer *holder, const struct ha_peer *p)
{
    return is_other_standby(holder, p) && p->sync_usable && p->streaming && p->timeline == holder->timeline;
}

/* Of two paused standbys, the one with the greater ID goes first. */
static bool may_serve_soon(const struct ha_view *v, const struct ha_peer *holder, const struct ha_peer *p)
{
    const uint32_t lasting = OBSTACLE_BIT(OBSTACLE_DIVERGED) | OBSTACLE_BIT(OBSTACLE_STOPPING);

    return is_other_standby(holder, p) && (p->obstacles & lasting) == 0 && !p->needs_backup && !p->cloning &&
           (!p->replay_paused || p->id > v->node_id);
}

bool decide_held_replay(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    const struct pg_facts *pg = v->pg;
    uint64_t due_ms = v->rejoin.streaming_ms;

    if (!pg->replay_paused || pg->replay_delayed || pg->limits_short || pg->query_failing || v->dynconf->pause)
        return false;
    if (!v->sync.needs_standby || !v->sync.counts || holder == NULL || !holder->fresh || !holder->primary ||
        ANY_OF(v->peers, v->peers_nr, p, serves(holder, p)) || ha_recent(v, v->last.resume_failed_ms))
        return false;
    due_ms += ANY_OF(v->peers, v->peers_nr, p, may_serve_soon(v, holder, p)) ? OTHER_MS : ALONE_MS;
    if (v->now_ms < due_ms) {
        wake_at(plan, due_ms);
        return false;
    }
    assert(pg->recovery && !pg->replay_delayed);
    plan->role = HA_RESUME_REPLAY;
    say(plan, REASON_resuming_replay, holder->name);
    return true;
}
