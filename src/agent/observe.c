/* Advances the policy's state machines and timers, and copies their state into the view (observe.h). The decision
 * itself keeps no state, so everything that it must remember is kept here. */

#include "agent/sync/synchronous.h"
#include "agent_private.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/policy/archive_use.h"
#include "pgquorum/agent/policy/auto_reinit.h"
#include "pgquorum/agent/policy/crash_handover.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/fork_gate.h"
#include "pgquorum/agent/policy/guard_state.h"
#include "pgquorum/agent/policy/hand_start.h"
#include "pgquorum/agent/policy/hang.h"
#include "pgquorum/agent/policy/inheritance.h"
#include "pgquorum/agent/policy/lag.h"
#include "pgquorum/agent/policy/other_side.h"
#include "pgquorum/agent/policy/outcomes.h"
#include "pgquorum/agent/policy/own_wal.h"
#include "pgquorum/agent/policy/rejoin.h"
#include "pgquorum/agent/policy/salvage.h"
#include "pgquorum/agent/policy/stop_handover.h"
#include "pgquorum/agent/policy/stop_senders.h"
#include "pgquorum/agent/policy/survivor_wal.h"
#include "pgquorum/agent/policy/switchover.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/policy/wal_speed.h"
#include "pgquorum/agent/policy/yield.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/status.h"

#include <sys/param.h>

void agent_note(struct agent *a, struct ha_event e)
{
    struct agent_memory *m = &a->memory;

    e.now_ms = agent_now(a);
    hang_advance(&m->hang, &a->view, &e);
    a->view.hang = m->hang; /* the other state machines read this */
    guard_state_advance(&m->guard, &a->view, &e);
    switchover_advance(&m->switchover, &a->view, &e);
    a->view.switchover = m->switchover; /* likewise */
    other_side_advance(&m->other_side, &a->view, &e);
    crash_handover_advance(&m->crash, &a->view, &e);
    rejoin_advance(&m->rejoin, &a->view, &e);
    a->view.rejoin.check_epoch = m->rejoin.check_epoch; /* a comparison can end before the next view is gathered */
    fork_gate_advance(&m->fork_gate, &a->view, &e);
    own_wal_advance(&m->own_wal, &a->view, &e);
    hand_start_advance(&m->hand_start, &a->view, &e);
    a->view.hand_start = m->hand_start; /* provenance.c reads this */
    salvage_advance(&m->salvage, &a->view, &e);
    auto_reinit_advance(&m->reinit, &a->view, &e);
    outcomes_advance(&m->outcomes, &a->view, &e);
    if (e.kind != EVENT_VIEW) /* agent_observe() passes the view once it is complete */
        stop_handover_advance(&m->handover, &a->view, &e);
}

void agent_note_late_start(struct agent *a)
{
    a->memory.outcomes.start_failed_ms = 0;
}

void agent_note_operator(struct agent *a)
{
    a->memory.outcomes.clone_failures = a->memory.outcomes.bootstrap_failures = a->memory.rejoin.rewind_failures = 0;
}

bool agent_fresh_at_free(const struct agent *a, uint64_t node_id)
{
    return ids_contain(a->memory.fresh_at_free, a->memory.fresh_at_free_nr, node_id);
}

/* Notes when the lock became free, and which members were reachable then. */
static void observe_lock(struct agent *a, struct ha_view *v)
{
    struct agent_memory *m = &a->memory;
    bool is_free = v->lock.phase == LOCK_FREE;
    /* A new configuration may make several nodes eligible at once. The election's timing then starts again, so that
     * they still ask for the lock in the order of their rank. */
    bool other_rules = v->cluster.initialized && m->lock_rules != a->settings.version;
    bool still_free = is_free && m->free_since_ms != 0 && m->lock_epoch == v->lock.epoch;
    bool resumed = m->lock_paused && !v->dynconf->pause;

    if (still_free && !other_rules)
        return;
    if (resumed)
        m->resumed_ms = v->now_ms;
    /* Deadlines must pass however often the configuration changes. */
    if (!still_free || resumed)
        m->leaderless_ms = is_free ? v->now_ms : 0;
    m->lock_paused = v->dynconf->pause;
    m->lock_epoch = v->lock.epoch;
    m->lock_rules = a->settings.version;
    m->free_since_ms = is_free ? v->now_ms : 0;
    m->fresh_at_free_nr = m->answers_nr = 0;
    m->answered_ms = 0;
    for (unsigned i = 0; i < v->peers_nr; i++) {
        v->peers[i].fresh_at_free = is_free && v->peers[i].fresh;
        if (v->peers[i].fresh_at_free)
            m->fresh_at_free[m->fresh_at_free_nr++] = v->peers[i].id;
    }
    if (is_free)
        a->cfg.postgres.refresh(a->cfg.postgres.ctx);
}

/* Notes when the last final WAL position arrived: one that a member has read after it saw the lock free. The end of
 * this node's own obstacle counts as such an answer. If it was the wait for a member, which may end in many ways, that
 * of a rival with more WAL ends in the same moment, and the rival must still go first (S12). */
static void observe_answers(struct agent_memory *m, struct ha_view *v, bool had_obstacle)
{
    unsigned answers_nr = pg_position_ms(v->pg) >= m->free_since_ms;

    for (unsigned i = 0; i < v->peers_nr; i++)
        answers_nr += v->peers[i].final;
    if (m->free_since_ms != 0 && (answers_nr > m->answers_nr || had_obstacle)) {
        m->answers_nr = MAX(answers_nr, m->answers_nr);
        m->answered_ms = v->now_ms;
    }
    v->lock.answered_ms = m->answered_ms;
}

/* Finds the holder's highest position in this epoch that any member knows. This node may have missed the holder's last
 * statuses, and the replicated position is updated only now and then. */
static void observe_holder_lsn(struct agent *a, struct ha_view *v)
{
    struct agent_memory *m = &a->memory;
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    struct tree_position last;

    /* A major upgrade keeps the epoch, and begins with timeline 1 again. */
    if (m->holder_lsn_epoch != v->lock.epoch || m->holder_system_id != v->cluster.system_id) {
        m->holder_lsn_epoch = v->lock.epoch;
        m->holder_system_id = v->cluster.system_id;
        m->holder_lsn = v->lock.grant_lsn;
        m->holder_timeline = 0;
    }
    if (holder != NULL && holder->epoch == v->lock.epoch && holder->primary &&
        holder->system_id == v->cluster.system_id) {
        m->holder_lsn = MAX(m->holder_lsn, holder->lsn);
        m->holder_timeline = holder->timeline;
    } else if (v->lock.ours && pg_is_open(v->pg)) {
        m->holder_timeline = v->pg->timeline;
    }
    for (unsigned i = 0; i < v->peers_nr; i++) {
        if (v->peers[i].holder_lsn > m->holder_lsn)
            m->holder_lsn = v->peers[i].holder_lsn;
    }
    /* A standby leader's position can also fall within an epoch, when it is rewound. */
    if (holder != NULL && holder->fresh && holder->epoch == v->lock.epoch && holder->standby_leader) {
        m->holder_lsn = holder->lsn;
        m->holder_timeline = holder->timeline;
    } else if (v->lock.ours && a->status.role == ROLE_STANDBY_LEADER) {
        m->holder_lsn = member_status_lsn(&a->status);
        m->holder_timeline = a->status.timeline;
    }
    last = lag_last_primary(dcs_state(a->cfg.dcs), v, (struct tree_position){m->holder_timeline, m->holder_lsn});
    v->lock.holder_timeline = last.timeline;
    v->lock.holder_lsn = last.lsn;
    if (m->holder_timeline > v->lock.grant_timeline) /* a standby leader never records that */
        v->lock.promoted = true;
    if (m->lag_reference_ms != pg_position_ms(v->pg)) {
        m->lag_reference_ms = pg_position_ms(v->pg);
        m->lag_reference_lsn = v->lock.holder_lsn;
    }
    v->local.lag_reference_lsn = m->lag_reference_lsn;
    wal_age_note(&m->wal_age, agent_leader_lsn(a), v->now_ms);
}

/* The holder's last report counts until there is a newer one, because a holder that restarts as a standby forgets
 * it. */
static void observe_commit_wait(struct agent_memory *m, struct ha_view *v)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    enum commit_wait reported = COMMIT_WAIT_UNKNOWN;

    if (v->lock.ours)
        reported = v->local.commit_wait;
    else if (holder != NULL)
        reported = holder->commit_wait;
    if (reported != COMMIT_WAIT_UNKNOWN)
        m->commit_wait = reported;
    else if (m->commit_wait == COMMIT_WAIT_UNKNOWN)
        m->commit_wait = inheritance_of(v->pg).commit_wait;
    v->sync.commit_wait = m->commit_wait;
}

/* Returns since when the condition has held, or 0 if it does not hold. */
static uint64_t since(bool holds, uint64_t *since_ms, uint64_t now_ms)
{
    if (!holds)
        *since_ms = 0;
    else if (*since_ms == 0)
        *since_ms = now_ms;
    return *since_ms;
}

void agent_observe(struct agent *a, struct ha_view *v)
{
    struct agent_memory *m = &a->memory;

    v->raft.no_quorum_ms = since(!v->raft.quorum, &m->no_quorum_ms, v->now_ms);
    v->raft.ready_since_ms = since(v->raft.ready, &m->ready_ms, v->now_ms);
    if (v->raft.ready)
        observe_lock(a, v);
    v->lock.leaderless_ms = m->leaderless_ms;
    v->lock.free_since_ms = m->free_since_ms;
    v->lock.resumed_ms = m->resumed_ms;
    observe_answers(m, v, a->plan.code == REASON_not_eligible);
    observe_holder_lsn(a, v);
    observe_commit_wait(m, v);
    wal_speed_advance(&m->speed, v);
    v->speed = m->speed;
    /* A stopping agent's wait for the release of the lock begins when PostgreSQL has ended and its WAL is passed on. */
    v->handover = m->handover;
    if (v->asked.stop && !ha_view_leaves_postgres(v) &&
        (v->pg->run != PG_RUN_NONE || v->pg->order != PG_ORDER_NONE ||
         (v->handover.phase == HANDOVER_WAITING && ha_view_holds(v))))
        m->busy_ms = v->now_ms;
    v->asked.stopped_ms = m->busy_ms != 0 ? m->busy_ms : v->asked.stop_ms;

    v->guard.maybe_promoting = m->guard.maybe_promoting; /* for ha_view_writable() */
    agent_note(a, (struct ha_event){.kind = EVENT_VIEW});
    v->guard = m->guard;
    v->other_side = m->other_side;
    v->raft.unmet = v->raft.unmet || other_side_unheard(&m->other_side);
    v->crash = m->crash;
    v->rejoin = m->rejoin;
    v->fork_gate = m->fork_gate;
    v->own_wal = m->own_wal;
    v->salvage = m->salvage;
    v->reinit = m->reinit;
    v->last = m->outcomes;
    v->repair = m->repair;
    agent_observe_sync(a, v);
    repair_wait_advance(&m->repair, v, auto_reinit_needed(v));
    v->repair = m->repair;
    survivor_wal_advance(&m->survivor, v);
    v->survivor = m->survivor;

    v->yield = m->yield;
    stop_handover_advance(&m->handover, v, &(struct ha_event){.kind = EVENT_VIEW});
    v->handover = m->handover;
    stop_senders_advance(&m->senders, v);
    v->senders = m->senders;
    archive_use_advance(&m->archive, v);
    yield_advance(v);
    m->yield = v->yield;
    v->local.promotion_failed = yield_sits_out(v) || (v->last.promote_failed_ms != 0 &&
                                                      v->now_ms < v->last.promote_failed_ms + a->dynconf.ttl_ms);
    /* The next election measures lag against the lost primary, unless this server has been promoted after all. */
    if (v->yield.phase == YIELD_RELEASING && (!v->yield.attempt.standby || v->pg->standby_signal))
        m->holder_lsn = yield_reference_lsn(v);
}
