/* A holder passes its stopped primary's WAL on before it releases the lock (stop_handover.h, S34).
 *
 * A fast shutdown sends all WAL to the connected standbys. The others get it from the archive, as a WAL tail, or from
 * PostgreSQL started once more. That start is as a standby: it sends WAL, but no session can write. */

#include "pgquorum/agent/policy/stop_handover.h"
#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/switchover.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/base/array.h"

#include <assert.h>
#include <string.h>

enum {
    HANDOVER_MS = 60000, /* from the end of the shutdown */
    STALLED_MS = 10000,  /* without progress: twice the default wal_retrieve_retry_interval */
    VOTE_MS = 60000,     /* for a successor to be promoted and to get the vote */
};

/* The members that could take over once they have the WAL. */
struct successors {
    bool complete;    /* one is eligible now, and has the shutdown checkpoint */
    bool has_commits; /* one is eligible now, and lacks at most that record */
    bool behind;      /* one lacks WAL, ... */
    bool may_stream;  /* ... and is not tagged nostream, ... */
    bool restores;    /* ... or runs restore_command */
    uint64_t lsn_sum; /* grows when any of those advances */
};

/* Lag, a restart of its PostgreSQL or a short silence of its agent do not rule a member out. */
static bool is_successor(const struct ha_view *v, const struct ha_peer *p)
{
    const uint32_t lasting = OBSTACLE_BIT(OBSTACLE_STOPPING) | OBSTACLE_BIT(OBSTACLE_REINIT) |
                             OBSTACLE_BIT(OBSTACLE_DIVERGED) | OBSTACLE_BIT(OBSTACLE_WRONG_DATA);

    return (p->fresh || v->now_ms < p->silent_ms) && eligible_for(v, p, LEAD_EVER) && (p->obstacles & lasting) == 0 &&
           (!v->sync.active || p->in_sync);
}

static struct successors find_successors(const struct stop_handover *h, const struct ha_view *v)
{
    struct successors s = {0};

    EACH_OF(v->peers, v->peers_nr, p) {
        enum last_wal_share share = last_wal_share(&h->final, p);

        if (eligible_for(v, p, LEAD_HANDOVER)) {
            s.complete |= share == HAS_ALL_WAL;
            s.has_commits |= share != LACKS_COMMITS;
        }
        if (share == HAS_ALL_WAL || !is_successor(v, p))
            continue;
        s.behind = true;
        s.may_stream |= !p->nostream;
        s.restores |= p->restores;
        s.lsn_sum += p->lsn + p->replayed_lsn; /* a standby asks for more WAL only once it has replayed its own */
    }
    return s;
}

static bool archive_works(const struct pg_facts *pg)
{
    return pg->last_wal == LAST_WAL_PENDING || pg->last_wal == LAST_WAL_ARCHIVED;
}

static bool is_unclean(const struct pg_facts *pg)
{
    return pg->run == PG_RUN_NONE && pg->control.valid && pg->control.state != PG_CONTROL_SHUTDOWN;
}

/* ---- the state machine ---- */

/* Whether PostgreSQL has crashed by itself. holder.c deals with that case, by a crash handover or a new start. */
static bool has_crashed(const struct ha_view *v)
{
    return is_unclean(v->pg) && !v->hang.killed;
}

static bool steps_down(const struct ha_view *v)
{
    bool start_failed = ha_recent(v, v->last.start_failed_ms) && !switchover_begun(&v->switchover);

    return (decide_unfit_to_hold(v) != NULL || start_failed) && !has_crashed(v) && !v->local.storage_stalled &&
           v->yield.phase <= YIELD_WATCHING && decide_failover_possible(v);
}

static bool begins(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    return v->raft.ready && v->cluster.initialized && ha_view_holds(v) && pg->data == PG_DATA_USED &&
           pg->system_id == v->cluster.system_id && !pg->standby_signal && pg->run == PG_RUN_NONE &&
           pg->order == PG_ORDER_NONE && (v->asked.stop || steps_down(v));
}

static void note_progress(struct stop_handover *h, const struct ha_view *v, const struct successors *s)
{
    const struct pg_facts *pg = v->pg;
    uint64_t progress = s->lsn_sum - pg->archive.pending_files - pg->archive.kept_files;
    /* Neither archive_command nor restore_command shows progress, so commits on that route get the whole time. */
    bool by_archive = s->restores && !s->has_commits && (archive_works(pg) || pg->last_wal == LAST_WAL_BY_LIBRARY);

    if (progress != h->progress || by_archive || pg->order != PG_ORDER_NONE)
        h->progress_ms = v->now_ms;
    h->progress = progress;
}

static bool may_wait(const struct stop_handover *h, const struct ha_view *v)
{
    bool overruled = yield_requested(v) != NULL && v->now_ms >= v->switchover.due_ms + FAILOVER_START_MS;

    return v->now_ms < h->since_ms + HANDOVER_MS && v->now_ms < h->progress_ms + STALLED_MS && ha_view_holds(v) &&
           v->lease.valid && !v->local.storage_stalled && !overruled;
}

static void observe_waiting(struct stop_handover *h, const struct ha_view *v)
{
    /* A member that is down now may come back and restore from the archive. */
    bool archiving = v->pg->last_wal == LAST_WAL_UNKNOWN || v->pg->last_wal == LAST_WAL_PENDING;
    struct successors s;

    if (h->final.lsn == 0)
        h->final = v->last.stopped;
    s = find_successors(h, v);
    note_progress(h, v, &s);
    if (v->page.released || s.complete || (!s.behind && !archiving))
        h->phase = HANDOVER_DONE;
    else if (!may_wait(h, v))
        h->phase = s.behind && !s.has_commits ? HANDOVER_INCOMPLETE : HANDOVER_DONE;
}

static bool holder_goes_on(const struct stop_handover *h, const struct ha_view *v)
{
    if (v->asked.stop || v->page.released)
        return false;
    return h->phase == HANDOVER_WAITING ? h->final.lsn == 0 && has_crashed(v) : !decide_failover_possible(v);
}

static void observe(struct stop_handover *h, const struct ha_view *v)
{
    if (!v->lock.ours || h->epoch != v->lock.epoch || v->dynconf->pause || ha_view_writable(v))
        h->phase = HANDOVER_IDLE;
    if (h->phase == HANDOVER_IDLE && !v->dynconf->pause && begins(v)) {
        *h = (struct stop_handover){.phase = HANDOVER_WAITING,
                                    .epoch = v->lock.epoch,
                                    .unfit = decide_unfit_to_hold(v),
                                    .since_ms = v->now_ms,
                                    .progress_ms = v->now_ms};
    }
    if (h->phase == HANDOVER_WAITING)
        observe_waiting(h, v);
    if (h->phase != HANDOVER_IDLE && holder_goes_on(h, v))
        h->phase = HANDOVER_IDLE;
    assert(h->phase == HANDOVER_IDLE || (v->lock.ours && !ha_view_writable(v)));
}

void stop_handover_advance(struct stop_handover *h, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind == EVENT_VIEW) {
        observe(h, v);
    } else if (h->phase != HANDOVER_IDLE && e->kind == EVENT_BEGUN) {
        assert(e->operation != PG_ORDER_START_PRIMARY && e->operation != PG_ORDER_PROMOTE);
        h->inspected |= e->operation == PG_ORDER_STOP;
        h->served |= e->operation == PG_ORDER_START_STANDBY;
    }
}

/* ---- the plan ---- */

/* Plans the next step to learn where the WAL ends. Returns false if that stays unknown. */
static bool find_end(const struct ha_view *v, struct ha_plan *plan)
{
    const struct stop_handover *h = &v->handover;

    if (!v->pg->control.valid && v->now_ms < h->since_ms + CANDIDATE_ANSWER_MS) {
        say(plan, REASON_stop_reading_position);
        return true;
    }
    if (is_unclean(v->pg) && v->crash.down_ms != 0 && decide_crash_handover(v, plan))
        return true;
    /* Synchronous standbys have every acknowledged commit, so clients do not wait for a recovery. */
    if (h->inspected || (is_unclean(v->pg) && v->sync.active))
        return false;
    plan->role = HA_STOP;
    plan->recover = is_unclean(v->pg);
    say_plain(plan, plan->recover ? REASON_stop_recovering : REASON_stop_reading_position);
    return true;
}

/* Plans the next step to get the WAL to a successor. Returns false if the lock should be released without waiting. */
static bool pass_on(const struct ha_view *v, struct ha_plan *plan)
{
    const struct stop_handover *h = &v->handover;
    struct successors s = find_successors(h, v);
    bool by_archive = s.restores && archive_works(v->pg);

    if (v->pg->order != PG_ORDER_NONE) {
        say(plan, REASON_in_progress);
    } else if (!s.behind) {
        say(plan, REASON_stop_awaits_archive);
    } else if (h->final.lsn == 0) {
        return find_end(v, plan);
    } else if (v->now_ms < h->since_ms + CANDIDATE_ANSWER_MS) {
        say(plan, REASON_stop_awaits_checkpoint);
    } else if (!h->served && decide_shutdown_handover(v, plan)) {
        return true;
    } else if (!h->served && (s.may_stream || by_archive)) {
        plan->role = HA_START_STANDBY;
        plan->local_wal = true;
        plan->archive_end = by_archive;
        say(plan, REASON_stop_starting_primary);
    } else {
        say(plan, REASON_stop_awaits_standby);
    }
    return true;
}

void decide_release_stopped(const struct ha_view *v, struct ha_plan *plan)
{
    const struct stop_handover *h = &v->handover;
    bool known = h->phase != HANDOVER_IDLE && h->final.lsn != 0; /* a read-only start has reset last.stopped.lsn */

    decide_release(v, plan, "", known ? h->final.lsn : v->last.stopped.lsn);
    if (known)
        plan->timeline = h->final.timeline;
    if ((h->phase == HANDOVER_INCOMPLETE || h->phase == HANDOVER_WAITING) && !v->sync.active)
        say(plan, REASON_stop_handover_incomplete);
    else if (v->asked.stop)
        say(plan, REASON_releasing);
    else if (h->unfit != NULL)
        say(plan, REASON_released_unfit, h->unfit);
    else
        say(plan, REASON_released_start_failed);
}

bool decide_stop_handover(const struct ha_view *v, struct ha_plan *plan)
{
    const struct pg_facts *pg = v->pg;

    if (v->handover.phase == HANDOVER_IDLE)
        return false;
    if (v->handover.phase == HANDOVER_WAITING && pass_on(v, plan)) {
        plan->also |= (plan->also & HA_RELEASE) ? HA_HURRY : HA_HURRY | HA_HOLD;
        return true;
    }
    if (v->asked.stop && pg->run == PG_RUN_NONE && pg->order == PG_ORDER_NONE)
        return false; /* decide.c releases the lock, and exits even if that fails */
    decide_release_stopped(v, plan);
    /* The successor does not wait for the end of the read-only server. */
    if (pg->order == PG_ORDER_NONE && pg->run != PG_RUN_NONE) {
        plan->role = HA_STOP;
    } else if (pg->order == PG_ORDER_START_STANDBY || (pg->order == PG_ORDER_STOP && v->handover.final.lsn == 0)) {
        plan->role = HA_FENCE;
        if (v->handover.phase == HANDOVER_INCOMPLETE)
            say(plan, REASON_stop_recovery_timed_out);
    }
    return true;
}

/* Whether another member holds the lock or may take it, and so needs this node's vote until it has its own. */
static bool vote_is_awaited(const struct ha_view *v)
{
    if (!v->raft.vote_leaves)
        return false;
    EACH_OF(v->peers, v->peers_nr, p) {
        if (v->lock.phase == LOCK_HELD && p->fresh && strcmp(p->name, v->lock.holder) == 0)
            return true;
        if (v->lock.phase != LOCK_HELD && !v->dynconf->pause && is_successor(v, p))
            return true;
    }
    return false;
}

bool decide_exit(const struct ha_view *v, struct ha_plan *plan)
{
    bool awaited = vote_is_awaited(v);

    /* Of two hosts only one votes. If it exited with the vote, the other would have no majority (S80). */
    if (awaited && v->now_ms < v->asked.stopped_ms + VOTE_MS) {
        wake_at(plan, v->asked.stopped_ms + VOTE_MS);
        say(plan, REASON_stop_awaits_vote);
        return true;
    }
    plan->role = HA_EXIT;
    if (awaited)
        say(plan, REASON_stopped_with_vote);
    return awaited;
}
