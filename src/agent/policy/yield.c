/* When a lock holder yields, and the steps it takes (yield.h). yield_successor.c decides to whom. */

#include "decide_private.h"

#include "agent/policy/plan.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/switchover.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/policy/yield.h"
#include "pgquorum/agent/postgres.h"

#include <assert.h>
#include <string.h>

enum {
    REQUEST_STALL_MS = 2000, /* an operator's failover ends a promotion that stalls this long */
    INSPECT_MS = 2000,       /* without a proof by then, the server is assumed to have accepted writes */
    RESTORE_MS = 5000,       /* the longest that a release waits for the synchronous set to be restored */
    DOUBLINGS_MAX = 6,
    TURN_MS = 5000,      /* allowance for one fence, release and election */
    UNCLAIMED_MS = 3000, /* a lock that stays free this long has no better candidate */
};

#define BIT(phase) (1U << (phase))

static const unsigned next_phases[YIELD_PHASES] = {
    [YIELD_IDLE] = BIT(YIELD_WATCHING),      [YIELD_WATCHING] = BIT(YIELD_FENCING),
    [YIELD_FENCING] = BIT(YIELD_INSPECTING), [YIELD_INSPECTING] = BIT(YIELD_RELEASING),
    [YIELD_RELEASING] = BIT(YIELD_RESUMING),
};

static void move(struct ha_view *v, enum yield_phase next)
{
    assert(next == YIELD_IDLE || (next_phases[v->yield.phase] & BIT(next)));
    v->yield.phase = next;
    v->yield.phase_ms = v->now_ms;
    if (next == YIELD_IDLE) {
        v->yield.attempt = (struct yield_attempt){0};
        v->yield.legacy.stale = true;
    }
}

static bool invariant(const struct ha_view *v)
{
    const struct yield *y = &v->yield;
    bool dead = v->pg->run == PG_RUN_NONE && !ha_view_writable(v);

    return (y->phase == YIELD_IDLE || ha_view_holds(v)) && (y->phase < YIELD_INSPECTING || dead) &&
           (y->phase >= YIELD_RELEASING || !y->attempt.never_opened);
}

/* ---- watching ---- */

static bool is_standby(const struct pg_facts *pg)
{
    return pg_role_known(pg) ? pg->recovery : pg->standby_signal || pg->order == PG_ORDER_START_STANDBY;
}

static bool leads(const struct ha_view *v)
{
    return pg_role_known(v->pg) && (!v->pg->recovery || v->dynconf->standby_cluster != NULL);
}

static bool is_candidate(const struct ha_view *v)
{
    if (!v->cluster.initialized || v->pg->data != PG_DATA_USED || leads(v))
        return false;
    /* A stopped standby leader may be rewinding or waiting for the remote primary. */
    return v->dynconf->standby_cluster == NULL || v->pg->run == PG_RUN_STARTING;
}

static void note_lock(struct ha_view *v)
{
    struct yield *y = &v->yield;
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    bool named = strcmp(v->lock.successor, v->name) == 0;

    if (y->epoch != v->lock.epoch) {
        y->epoch = v->lock.epoch;
        y->epoch_ms = v->now_ms;
    }
    if (v->lock.phase == LOCK_FREE && named && holder == NULL && y->legacy.epoch >= v->lock.epoch) {
        y->legacy.epoch = v->lock.epoch + 1; /* retaken only to reserve a timeline ID */
        y->legacy.primary_lsn = yield_reference_lsn(v);
    } else if (v->lock.phase == LOCK_FREE) {
        y->legacy = (struct yield_legacy){.epoch = v->lock.epoch + 1,
                                          .primary_lsn = v->lock.holder_lsn,
                                          .release_lsn = v->lock.released ? v->lock.release_lsn : 0,
                                          .release_timeline = v->lock.release_timeline,
                                          .named = named};
    } else if (v->lock.ours && leads(v)) {
        y->legacy = (struct yield_legacy){.epoch = v->lock.epoch};
        y->fenced = 0;
    } else if (v->lock.ours && y->legacy.epoch != v->lock.epoch) {
        /* The agent restarted after the grant: assume that it was a handover. */
        y->legacy = (struct yield_legacy){.epoch = v->lock.epoch, .release_lsn = v->lock.grant_lsn, .stale = true};
    } else if (holder != NULL && holder->epoch == v->lock.epoch && (holder->primary || holder->standby_leader)) {
        y->fenced = 0;
    }
}

static struct yield_earlier present_set(const struct ha_view *v)
{
    struct yield_earlier set = {.quorum = v->sync.quorum,
                                .epoch = v->lock.epoch,
                                .transition = v->transition.version,
                                .server = v->pg->open_server};

    for (unsigned i = 0; i < v->peers_nr && v->sync.active; i++) {
        if (v->peers[i].in_sync && !ha_peer_is_outsider(v, &v->peers[i]))
            set.ids[set.nr++] = v->peers[i].id;
    }
    return set;
}

/* sync_prepare() may empty the synchronous set before a stopped primary starts. This remembers the former set until the
 * server accepts writes, so that it can be restored if the start fails (S68). */
static void note_stopped_primary(struct ha_view *v)
{
    struct yield_earlier *earlier = &v->yield.earlier;
    bool dead = v->pg->run == PG_RUN_NONE && !ha_view_writable(v);
    struct yield_earlier present;

    if (earlier->stopped && (!ha_view_holds(v) || earlier->epoch != v->lock.epoch || leads(v) ||
                             earlier->transition != v->transition.version))
        *earlier = (struct yield_earlier){0};
    if (!dead || !ha_view_holds(v) || v->pg->standby_signal || v->yield.phase > YIELD_WATCHING) {
        earlier->emptied_ms = 0;
        return;
    }
    present = present_set(v);
    if (!earlier->stopped || present.nr > 0) {
        *earlier = present;
        earlier->stopped = !v->sync.active || v->sync.primary;
    } else if (earlier->emptied_ms == 0 && earlier->nr > 0 && v->sync.active) {
        earlier->emptied_ms = v->now_ms;
    }
}

static void begin(struct ha_view *v)
{
    struct yield_attempt *a = &v->yield.attempt;

    a->standby = is_standby(v->pg);
    a->progress_ms = v->now_ms;
    if (a->standby)
        v->yield.earlier = present_set(v);
    move(v, YIELD_WATCHING);
}

/* Whether the watched attempt has ended. A new postmaster is a new attempt, because each start recreates
 * standby.signal, on which never_opened() relies. */
static bool attempt_over(const struct ha_view *v)
{
    const struct yield_attempt *a = &v->yield.attempt;

    return !is_candidate(v) || a->standby != is_standby(v->pg) || (a->pid != 0 && a->pid != v->pg->pid);
}

static void observe(struct ha_view *v)
{
    struct yield_attempt *a = &v->yield.attempt;
    const struct pg_facts *pg = v->pg;

    if (a->pid == 0)
        a->pid = pg->pid;
    a->promoting = a->promoting || pg->order == PG_ORDER_PROMOTE;
    if (pg->progress_ms > a->progress_ms)
        a->progress_ms = pg->progress_ms;
    /* A wait for the lease is no stall, and a fetch of WAL ends by itself if it stalls. */
    if (!v->lease.valid || pg->replayed_lsn != a->replayed_lsn || v->survivor.phase == SURVIVOR_FETCHING)
        a->progress_ms = v->now_ms;
    a->replayed_lsn = pg->replayed_lsn;
    /* Without a received position, pg_wal may hold more than was replayed. */
    if (pg_role_known(pg) && pg->received_lsn != 0) {
        a->end_lsn = own_wal_known_lsn(v);
        a->timeline = pg->timeline;
    }
}

/* The limit doubles with each yield, so that a step that is slow on every member eventually completes on one. */
static uint64_t stall_limit_ms(const struct ha_view *v)
{
    unsigned doublings = v->yield.fenced < DOUBLINGS_MAX ? v->yield.fenced : DOUBLINGS_MAX;

    return (uint64_t)v->dynconf->promotion_timeout_ms << doublings;
}

static uint64_t deadline_ms(const struct ha_view *v)
{
    const struct yield_attempt *a = &v->yield.attempt;
    uint64_t at_ms = v->last.start_deadline_ms != 0 ? v->last.start_deadline_ms : UINT64_MAX;
    bool requested = yield_requested(v) != NULL;

    if (a->standby)
        at_ms = a->progress_ms + (requested ? REQUEST_STALL_MS : stall_limit_ms(v));
    else if (v->pg->run != PG_RUN_STARTING && v->pg->order != PG_ORDER_START_PRIMARY)
        return switchover_begun(&v->switchover) || v->pg->run != PG_RUN_NONE ? UINT64_MAX : at_ms;
    if (requested && v->switchover.due_ms + FAILOVER_START_MS < at_ms)
        return v->switchover.due_ms + FAILOVER_START_MS;
    return at_ms;
}

/* ---- yielding ---- */

/* Whether the killed server is proven never to have accepted writes. For a standby the proof is that standby.signal
 * still exists, because PostgreSQL durably removes it before it leaves recovery. */
static bool never_opened(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    if (!v->yield.attempt.standby)
        return yield_start_unopened(v);
    return v->last.inspected_ms > v->yield.phase_ms && pg->standby_signal;
}

static bool inspected(const struct ha_view *v)
{
    const struct yield *y = &v->yield;
    bool proof_awaited = y->earlier.stopped && !y->attempt.standby && !yield_start_unopened(v);

    return (v->last.inspected_ms > y->phase_ms && !proof_awaited) || v->now_ms >= y->phase_ms + INSPECT_MS;
}

static bool may_yield(const struct ha_view *v)
{
    return v->lease.valid && yield_successor(v) != NULL;
}

/* A holder that is leaving does not yield, because stop_handover.c releases its lock. */
static bool is_leaving(const struct ha_view *v)
{
    return v->asked.stop || v->handover.phase != HANDOVER_IDLE;
}

static bool phase_over(const struct ha_view *v)
{
    const struct yield *y = &v->yield;

    if (!v->raft.ready || !ha_view_holds(v) || is_leaving(v) || y->epoch != v->lock.epoch)
        return true;
    if (y->phase == YIELD_WATCHING)
        return attempt_over(v) && !(y->attempt.died && may_yield(v));
    if (y->phase == YIELD_RESUMING && v->pg->standby_signal)
        return true;
    return y->phase > YIELD_FENCING && v->pg->run != PG_RUN_NONE;
}

void yield_advance(struct ha_view *v)
{
    struct yield *y = &v->yield;
    const struct pg_facts *pg = v->pg;

    /* A restart would erase the evidence that is needed to pass the synchronous set on. */
    if (y->phase == YIELD_WATCHING)
        y->attempt.died = y->attempt.promoting && pg->run == PG_RUN_NONE;
    if (y->phase != YIELD_IDLE && phase_over(v))
        move(v, YIELD_IDLE);
    if (v->raft.ready)
        note_stopped_primary(v);
    if (!v->raft.ready || is_leaving(v))
        return;
    note_lock(v);
    if (y->phase == YIELD_IDLE && ha_view_holds(v) && is_candidate(v))
        begin(v);
    if (y->phase == YIELD_WATCHING) {
        observe(v);
        if ((y->attempt.died || v->now_ms >= deadline_ms(v)) && may_yield(v))
            move(v, YIELD_FENCING);
    }
    if (y->phase == YIELD_FENCING && pg->run == PG_RUN_NONE && pg->order == PG_ORDER_NONE)
        move(v, YIELD_INSPECTING);
    if (y->phase == YIELD_INSPECTING && inspected(v)) {
        y->attempt.never_opened = never_opened(v);
        y->yielded_ms = v->now_ms;
        y->fenced++;
        move(v, YIELD_RELEASING);
    }
    if (y->phase == YIELD_RELEASING && yield_successor(v) == NULL) {
        y->yielded_ms = 0;
        move(v, y->attempt.standby ? YIELD_RESUMING : YIELD_IDLE);
    }
    assert(invariant(v));
}

/* A member that has yielded stays out of elections until every other member has had time to try. Otherwise two stuck
 * members could starve a healthy third. */
bool yield_sits_out(const struct ha_view *v)
{
    uint64_t round_ms = (uint64_t)v->peers_nr * (stall_limit_ms(v) / 2 + TURN_MS);

    if (v->yield.fenced == 0 || v->yield.yielded_ms == 0 || v->lock.ours || decide_failover_ordered(v))
        return false;
    if (v->lock.phase == LOCK_FREE && v->now_ms >= v->lock.leaderless_ms + UNCLAIMED_MS)
        return false;
    return v->now_ms < v->yield.yielded_ms + round_ms;
}

/* ---- the plan ---- */

static const char *cause(const struct ha_view *v)
{
    if (yield_requested(v) != NULL)
        return DETAIL_failover_requested;
    if (v->yield.attempt.died)
        return DETAIL_promotion_died;
    return v->yield.attempt.standby ? DETAIL_promotion_timeout : DETAIL_start_timeout;
}

static void plan_release(const struct ha_view *v, struct ha_plan *plan)
{
    const struct yield *y = &v->yield;
    const struct ha_peer *to = yield_successor(v);
    /* The election takes a released LSN for the end of everything that was acknowledged. */
    uint64_t lsn = y->attempt.never_opened && !y->legacy.stale ? y->legacy.release_lsn : 0;
    struct state_sync record;

    if (yield_sync_record(v, &record)) {
        plan->also |= HA_PASS_SET;
        say(plan, REASON_yield_recording, to->name, cause(v));
        return;
    }
    decide_release(v, plan, y->legacy.named && lsn != 0 && to->lsn >= lsn ? to->name : "", lsn);
    plan->timeline = y->legacy.release_timeline;
    plan->timeline_spent = true;
    say(plan, REASON_yielding, to->name, cause(v));
}

bool decide_yield(const struct ha_view *v, struct ha_plan *plan)
{
    const struct yield *y = &v->yield;

    if (y->phase == YIELD_WATCHING && deadline_ms(v) > v->now_ms)
        wake_at(plan, deadline_ms(v));
    if (y->phase < YIELD_FENCING)
        return false;
    decide_keep_lease(v, plan);
    if (y->phase == YIELD_FENCING) {
        plan->role = HA_FENCE;
        say(plan, REASON_yield_fencing, cause(v));
    } else if (y->phase == YIELD_INSPECTING) {
        if (v->pg->order == PG_ORDER_NONE && v->pg->order_started_ms <= y->phase_ms)
            plan->role = HA_INSPECT;
        wake_at(plan, y->phase_ms + INSPECT_MS);
        say(plan, REASON_yield_inspecting);
    } else if (y->phase == YIELD_RELEASING) {
        plan_release(v, plan);
    } else {
        /* Started as a primary, a half-promoted server would write on the old timeline. */
        if (v->pg->order == PG_ORDER_NONE && !ha_recent(v, v->last.start_failed_ms))
            plan->role = HA_START_STANDBY;
        say(plan, REASON_yield_abandoned);
    }
    return true;
}

/* Whenever a stopped primary is not about to start, the set that was emptied for it is restored. So the standbys can
 * take over from a primary that cannot start, also if its agent or host is lost between two attempts (L19). */
void decide_restore_set(const struct ha_view *v, struct ha_plan *plan)
{
    const struct yield_earlier *earlier = &v->yield.earlier;
    struct state_sync record;
    bool due = yield_sync_record(v, &record);
    uint64_t until_ms = earlier->emptied_ms + (due ? RESTORE_MS : INSPECT_MS);

    if (!earlier->stopped || earlier->nr == 0 || v->yield.phase > YIELD_WATCHING || !v->lease.valid ||
        (plan->also & HA_PREPARE) || plan->role == HA_START_PRIMARY)
        return;
    if (due)
        plan->also |= HA_PASS_SET;
    if (!(plan->also & (HA_RELEASE | HA_FATAL)) || v->local.storage_stalled ||
        (earlier->emptied_ms != 0 ? v->now_ms >= until_ms : !v->sync.changing))
        return;
    plan->also = (plan->also & ~(unsigned)(HA_RELEASE | HA_DROP | HA_FATAL)) | HA_HOLD;
    if (until_ms > v->now_ms)
        wake_at(plan, until_ms);
    say(plan, REASON_restoring_synchronous_set);
}
