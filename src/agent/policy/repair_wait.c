#include "pgquorum/agent/policy/repair_wait.h"

#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"

#include <assert.h>
#include <sys/param.h>

/* ---- this member ---- */

/* Also while its lock is sealed: that primary may be lost, so the copy matters most then. */
static const struct ha_peer *holder_of(const struct ha_view *v)
{
    return v->lock.phase != LOCK_FREE ? ha_view_peer(v, v->lock.holder) : NULL;
}

/* Whether an election could use this data. A standby cluster has no synchronous mode. */
static bool is_a_copy(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    if (v->dynconf->sync_mode == SYNC_OFF || holder_of(v) == NULL || ha_view_writable(v))
        return false;
    return pg->data == PG_DATA_USED && v->reinit.unreadable_lsn == 0 && pg->system_id == v->cluster.system_id &&
           !ha_view_outdated(v);
}

static bool is_due(const struct ha_view *v)
{
    return v->repair.progress_ms != 0 && is_a_copy(v);
}

static bool has_turn(const struct ha_view *v)
{
    return holder_of(v)->epoch == v->lock.epoch && holder_of(v)->grants_reinit;
}

static bool set_needs_vote(const struct ha_view *v)
{
    return v->asked.reinit && v->sync.member;
}

/* ---- the others ---- */

static bool is_standby(const struct ha_view *v, const struct ha_peer *p)
{
    return p != holder_of(v) && (p->counts || p->in_sync);
}

static bool is_up(const struct ha_view *v, const struct ha_peer *p)
{
    return is_standby(v, p) && p->fresh;
}

/* On a link that the WAL fills, a status is late, and so is the first one after this agent's start. */
static bool is_late(const struct ha_view *v, const struct ha_peer *p)
{
    return is_standby(v, p) && !p->fresh && v->now_ms < MAX(p->silent_ms, v->raft.ready_since_ms) + REPAIR_LATE_MS;
}

/* Only a standby that streams on the primary's timeline is known not to have diverged. */
static bool follows(const struct ha_view *v, const struct ha_peer *p)
{
    return is_up(v, p) && p->streaming && p->timeline == holder_of(v)->timeline && !p->damaged &&
           (p->obstacles & OBSTACLE_BIT(OBSTACLE_DIVERGED)) == 0;
}

static bool needs_repair(const struct ha_peer *p)
{
    return p->asks_reinit || p->cloning || p->needs_backup ||
           (p->obstacles & (OBSTACLE_BIT(OBSTACLE_DIVERGED) | OBSTACLE_BIT(OBSTACLE_REINIT))) != 0;
}

static bool goes_first(const struct ha_view *v, const struct ha_peer *p)
{
    return is_up(v, p) && needs_repair(p) && (p->cloning || !has_turn(v));
}

/* One that waits for its turn goes on following meanwhile. */
static bool is_awaited(const struct ha_view *v, const struct ha_peer *p)
{
    bool runs = p->running || p->recovering || (p->obstacles & OBSTACLE_BIT(OBSTACLE_BUSY)) != 0;

    if (is_late(v, p))
        return true;
    if (needs_repair(p))
        return goes_first(v, p) || follows(v, p);
    return is_up(v, p) && runs && (p->obstacles & OBSTACLE_BIT(OBSTACLE_STOPPING)) == 0;
}

/* A standby connects to a new primary only when it has replayed its WAL, but may have that up to the fork long before.
 * With more, it needs a repair too, and then waits for the member that has the turn. */
static bool has_wal_to_the_fork(const struct ha_view *v, const struct ha_peer *p)
{
    if (!pg_found_diverged(v->rejoin.divergence) || !is_up(v, p) || !p->running || p->damaged || needs_repair(p))
        return false;
    return p->timeline == pg_data_timeline(v->pg) &&
           (p->lsn == v->repair.lsn || (p->lsn > v->repair.lsn && has_turn(v)));
}

/* A set that has a successor without this member proves that one of its standbys has every acknowledged commit. */
static bool has_second_copy(const struct ha_view *v)
{
    bool is_final = !v->pg->receiver_streaming || v->now_ms >= v->repair.confirms_until_ms;
    unsigned listed = 0;

    EACH_OF(v->peers, v->peers_nr, p) {
        if (has_wal_to_the_fork(v, p))
            return true;
        if (!follows(v, p) || goes_first(v, p))
            continue;
        if (is_final && p->lsn >= v->repair.lsn)
            return true;
        listed += p->in_sync;
    }
    return !v->sync.member && holder_of(v)->sync_primary && listed > v->sync.quorum;
}

/* ---- the wait ---- */

/* A stopped server shows no position, but has none of the primary's WAL that the primary lacks. */
static uint64_t shared_lsn(const struct ha_view *v)
{
    uint64_t lsn = pg_role_known(v->pg) ? decide_own_lsn(v->pg) : holder_of(v)->lsn;

    if (pg_found_diverged(v->rejoin.divergence))
        return v->rejoin.fork_lsn;
    return v->local.fork_lsn != 0 ? MIN(lsn, v->local.fork_lsn) : lsn;
}

/* A standby that keeps up with the primary comes no closer to anything, so its WAL is no progress. */
static uint64_t progress_of(const struct ha_view *v)
{
    uint64_t progress = 0;

    EACH_OF(v->peers, v->peers_nr, p) {
        if (!is_awaited(v, p) || (follows(v, p) && p->lsn >= p->lag_reference_lsn))
            continue;
        progress += p->recovering ? v->now_ms : p->lsn + p->replayed_lsn + p->task_bytes;
    }
    return progress;
}

void repair_wait_advance(struct repair_wait *r, const struct ha_view *v, bool needs_backup)
{
    bool begins = r->progress_ms == 0 || r->epoch != v->lock.epoch;

    if (!is_a_copy(v) || !(needs_backup || v->asked.reinit || pg_found_diverged(v->rejoin.divergence))) {
        *r = (struct repair_wait){0};
        return;
    }
    r->epoch = v->lock.epoch;
    if (begins || set_needs_vote(v)) /* for the primary's reload, and for a status query here after that */
        r->confirms_until_ms = v->now_ms + UINT64_C(2) * v->dynconf->loop_wait_ms;
    if (v->now_ms < r->confirms_until_ms || pg_found_diverged(v->rejoin.divergence))
        r->lsn = shared_lsn(v);
    if (begins || r->progress != progress_of(v))
        r->progress_ms = v->now_ms;
    r->progress = progress_of(v);
}

static bool may_wait(const struct ha_view *v)
{
    return is_a_copy(v) && (v->repair.progress_ms == 0 || v->now_ms < v->repair.progress_ms + REPAIR_QUIET_MS);
}

static const struct ha_peer *awaited(const struct ha_view *v)
{
    return may_wait(v) ? FIRST_OF(v->peers, v->peers_nr, p, is_awaited(v, p)) : NULL;
}

bool decide_repair_wait(const struct ha_view *v, struct ha_plan *plan)
{
    const struct ha_peer *other = awaited(v);

    if (other == NULL || !is_due(v) || (!set_needs_vote(v) && has_second_copy(v)))
        return false;
    assert(v->now_ms < v->repair.progress_ms + REPAIR_QUIET_MS); /* the wait has a way out */
    wake_at(plan, v->repair.progress_ms + REPAIR_QUIET_MS);
    say(plan, REASON_repair_awaits_copy, other->name);
    return true;
}

bool repair_asks_turn(const struct ha_view *v, const struct ha_plan *plan)
{
    bool begins = plan->code == REASON_repair_awaits_copy || plan->role == HA_REWIND || plan->role == HA_CLONE;

    if (v->pg->order == PG_ORDER_REWIND)
        return v->dynconf->sync_mode != SYNC_OFF;
    return is_due(v) && (begins || v->asked.reinit);
}

bool repair_awaits_turn(const struct ha_view *v)
{
    return may_wait(v) && ANY_OF(v->peers, v->peers_nr, p, goes_first(v, p)) && !has_second_copy(v);
}

bool repair_takes_last_standby(const struct ha_view *v)
{
    if (!ha_view_commits_need_it(v) || awaited(v) != NULL)
        return false;
    return !ANY_OF(v->peers, v->peers_nr, p, p->sync_usable && p->streaming);
}
