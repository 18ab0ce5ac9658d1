#include "agent_private.h"
#include "pgquorum/eligibility.h"

#include <string.h>

enum { RETRY_MS = 5000,
       REWIND_RETRY_MS = 15000 };

void agent_note(struct agent *a, struct ha_event e)
{
    struct agent_memory *m = &a->memory;

    e.now_ms = agent_now(a);
    guard_state_advance(&m->guard, &a->view, &e);
    switchover_advance(&m->switchover, &a->view, &e);
    crash_handover_advance(&m->crash, &a->view, &e);
    rejoin_advance(&m->rejoin, &a->view, &e);
    outcomes_advance(&m->outcomes, &a->view, &e);
}

void agent_note_late_start(struct agent *a)
{
    a->memory.outcomes.start_failed_ms = 0;
}

bool agent_fresh_at_free(const struct agent *a, uint64_t node_id)
{
    for (unsigned i = 0; i < a->memory.fresh_at_free_nr; i++) {
        if (a->memory.fresh_at_free[i] == node_id)
            return true;
    }
    return false;
}

/* When the lock became free, and who was there then. */
static void observe_lock(struct agent *a, struct ha_view *v)
{
    struct agent_memory *m = &a->memory;
    bool is_free = v->phase == LOCK_FREE;
    /* What kept several nodes from the free lock may have ended for all of them: their turns begin again. */
    bool other_rules = v->initialized && m->lock_rules != a->settings.version;

    if (is_free && m->free_since_ms != 0 && m->lock_epoch == v->epoch && !other_rules)
        return;
    m->lock_epoch = v->epoch;
    m->lock_rules = a->settings.version;
    m->free_since_ms = is_free ? v->now_ms : 0;
    m->fresh_at_free_nr = 0;
    for (unsigned i = 0; i < v->peers_nr; i++) {
        v->peers[i].fresh_at_free = is_free && v->peers[i].fresh;
        if (v->peers[i].fresh_at_free)
            m->fresh_at_free[m->fresh_at_free_nr++] = v->peers[i].id;
    }
    if (is_free)
        a->cfg.postgres.refresh(a->cfg.postgres.ctx);
}

/* Greatest position of the holder of this epoch that is known to anybody who answered: who was away has heard less, and
 * the record follows only now and then. */
static void observe_holder_lsn(struct agent *a, struct ha_view *v)
{
    struct agent_memory *m = &a->memory;
    const struct ha_peer *holder = ha_view_peer(v, v->holder);
    const struct state *s = dcs_state(a->cfg.dcs);

    if (m->holder_lsn_epoch != v->epoch) {
        m->holder_lsn_epoch = v->epoch;
        m->holder_lsn = s->lock.grant_lsn;
    }
    if (holder != NULL && holder->epoch == v->epoch && holder->primary && holder->lsn > m->holder_lsn)
        m->holder_lsn = holder->lsn;
    for (unsigned i = 0; i < v->peers_nr; i++) {
        if (v->peers[i].holder_lsn > m->holder_lsn)
            m->holder_lsn = v->peers[i].holder_lsn;
    }
    /* A standby leader's position can also fall within an epoch, when it is rewound. */
    if (holder != NULL && holder->fresh && holder->epoch == v->epoch && holder->standby_leader)
        m->holder_lsn = holder->lsn;
    else if (v->lock_ours && a->status.role == ROLE_STANDBY_LEADER)
        m->holder_lsn = member_status_lsn(&a->status);
    v->holder_lsn = m->holder_lsn > s->status.lsn ? m->holder_lsn : s->status.lsn;
    if (m->lag_reference_ms != pg_position_ms(v->pg)) {
        m->lag_reference_ms = pg_position_ms(v->pg);
        m->lag_reference_lsn = v->holder_lsn;
    }
    v->lag_reference_lsn = m->lag_reference_lsn;
}

static uint64_t since(bool holds, uint64_t *since_ms, uint64_t now_ms)
{
    if (!holds || *since_ms == 0)
        *since_ms = holds ? now_ms : 0;
    return *since_ms;
}

static bool recently(uint64_t failed_ms, uint64_t now_ms)
{
    return failed_ms != 0 && now_ms < failed_ms + RETRY_MS;
}

static void show_states(const struct agent_memory *m, struct ha_view *v)
{
    const struct outcomes *o = &m->outcomes;

    v->by_hand = guard_state_manual(&v->guard);
    v->maybe_promoting = v->guard.maybe_promoting;
    v->request_missed = switchover_missed(&v->switchover);
    v->request_due_ms = v->switchover.due_ms;
    v->request_open_ms = v->switchover.open_ms;
    v->switching = switchover_begun(&v->switchover);
    v->switching_since_ms = v->switchover.stop_ms;
    v->crashed_ms = v->crash.down_ms;
    v->crashes = v->crash.in_a_row;
    v->up_since_ms = v->crash.up_since_ms;
    v->lossless = v->crash.phase == CRASH_LOSSLESS ? PG_FOUND_LOSSLESS : PG_FOUND_MORE;
    if (v->crash.phase <= CRASH_CHECKING)
        v->lossless = PG_FOUND_NOTHING;
    v->lossless_lsn = v->crash.standby_lsn;
    memcpy(v->lossless_for, v->crash.standby, sizeof(v->lossless_for));
    v->rest_lsn = v->crash.phase == CRASH_SENDING_TAIL ? v->crash.tail_lsn : 0;
    v->rest_timeline = v->crash.tail_timeline;
    v->rest_ms = v->crash.tail_ms;
    v->divergence = v->rejoin.divergence;
    v->wal_gone = v->rejoin.wal_gone_lsn != 0;
    v->copied = v->rejoin.start == REJOIN_CLONED;
    v->was_demoted = v->rejoin.start == REJOIN_DEMOTED;
    v->uncompared = v->rejoin.phase == REJOIN_UNVERIFIED;
    v->rewind_failed = v->rejoin.rewind_failed_ms != 0;
    v->rewind_again = v->now_ms > v->rejoin.rewind_failed_ms + REWIND_RETRY_MS;
    v->not_streaming_ms = v->now_ms - v->rejoin.streaming_ms;
    v->promote_failed_recently = o->promote_failed_ms != 0 && v->now_ms < o->promote_failed_ms + v->dynconf->ttl_ms;
    v->clone_failed = o->clone_failed_ms != 0;
    v->clone_words = o->clone_error;
    v->clone_failed_recently = recently(o->clone_failed_ms, v->now_ms);
    v->start_failed_recently = recently(o->start_failed_ms, v->now_ms);
    v->order_failed_recently = recently(o->other_failed_ms, v->now_ms);
    v->start_deadline_ms = o->start_deadline_ms;
    v->stopped_lsn = o->stopped_lsn;
    v->stopped_timeline = o->stopped_timeline;
    v->post_bootstrap_done = o->post_bootstrap_done;
    v->inspected_ms = o->inspected_ms;
}

void agent_observe(struct agent *a, struct ha_view *v)
{
    struct agent_memory *m = &a->memory;

    v->no_quorum_ms = since(!v->quorum, &m->no_quorum_ms, v->now_ms);
    v->ready_since_ms = since(v->ready, &m->ready_ms, v->now_ms);
    if (v->ready)
        observe_lock(a, v);
    v->free_since_ms = m->free_since_ms;
    observe_holder_lsn(a, v);
    /* A stopping agent's wait for the release of the lock begins when PostgreSQL has ended. */
    if (v->stopping && !ha_view_leaves_postgres(v) && (v->pg->run != PG_RUN_NONE || v->pg->order != PG_ORDER_NONE))
        m->busy_ms = v->now_ms;
    v->stopping_since_ms = m->busy_ms != 0 ? m->busy_ms : v->stop_asked_ms;

    v->maybe_promoting = m->guard.maybe_promoting; /* for ha_view_writable() */
    agent_note(a, (struct ha_event){.kind = EVENT_VIEW});
    v->guard = m->guard;
    v->switchover = m->switchover;
    v->crash = m->crash;
    v->rejoin = m->rejoin;
    show_states(m, v);
    agent_observe_sync(a, v);

    v->yield = m->yield;
    yield_advance(v);
    m->yield = v->yield;
    v->promote_failed_recently = v->promote_failed_recently || yield_sits_out(v);
    if (v->yield.phase == YIELD_RELEASING) {
        m->holder_lsn = yield_reference_lsn(v); /* the next election measures lag against the lost primary */
        agent_sync_yield(a, v);
    }
}
