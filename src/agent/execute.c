/* Turns the policy's plan into operations on PostgreSQL, Raft proposals and calls of the guard (execute.h). */

#include "agent/dynamic_config.h"
#include "agent/fencing/fence.h"
#include "agent/leader_lock.h"
#include "agent/observe.h"
#include "agent/procedures/runner.h"
#include "agent/proposals.h"
#include "agent/publish.h"
#include "agent_private.h"
#include "pgquorum/agent/guard.h"
#include "pgquorum/agent/policy/auto_reinit.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/policy/provenance.h"
#include "pgquorum/agent/policy/restart.h"
#include "pgquorum/agent/policy/salvage.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/trace.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/recovery.h"
#include "pgquorum/raft/state_transition.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>
#include <sys/param.h>

enum { LOOK_EVERY_MS = 5000 }; /* a data directory that could not be used is inspected again */

static int agent_order(struct agent *a, const struct pg_order *order)
{
    const struct ha_view *v = &a->view;
    struct ha_event begun = {.kind = EVENT_BEGUN,
                             .operation = order->kind,
                             .order = order,
                             .request_id = a->plan.request_id,
                             .writable = ha_view_writable(v)};
    int rv;

    /* Time has passed since the decision, so check the lease again before PostgreSQL may accept writes. */
    if (order->kind == PG_ORDER_PROMOTE || order->kind == PG_ORDER_START_PRIMARY ||
        (order->kind == PG_ORDER_RESTART && begun.writable)) {
        struct guard_times times = guard_times(v->lease.until_ms, agent_ttl_ms(a));
        uint64_t now_ms = agent_now(a);

        if (!agent_holds(a) || now_ms >= times.fast_ms || now_ms >= v->lease.until_ms) {
            agent_touch(a);
            return ERR_REJECTED;
        }
        agent_arm(a, v->lease.until_ms);
        if (!agent_feed(a, v->lease.until_ms))
            return ERR_REJECTED; /* the next view reports this as `watchdog_failed` */
    }
    rv = a->cfg.postgres.order(a->cfg.postgres.ctx, order);
    if (rv == 0)
        agent_note(a, begun);
    else if (rv != ERR_BUSY)
        log_error(a->cfg.log, "PostgreSQL operation refused: %s", err_text(rv));
    return rv;
}

static void agent_start_primary(struct agent *a, struct pg_order *order)
{
    char why[REASON_LEN] = "";

    order->kind = PG_ORDER_START_PRIMARY;
    order->shut_out = a->view.sync.shuts_out || a->view.awaits_indexes;
    trace_event(a->cfg.trace, "pg.start", "\"primary\":true");
    if (a->view.pg->crashed && a->dynconf.crash_election && a->dynconf.crash_handover)
        crash_election_describe(&a->view, why);
    if (agent_order(a, order) == 0 && why[0] != '\0')
        log_info(a->cfg.log, "recovering in place, without an election: %s", why);
}

static void agent_stop_order(struct agent *a, const struct ha_view *v, const struct ha_plan *plan,
                             struct pg_order *order)
{
    bool writable = ha_view_writable(v);

    order->kind = PG_ORDER_STOP;
    order->immediate = plan->role == HA_STOP_IMMEDIATE;
    order->checkpoint = plan->checkpoint;
    order->recover = plan->recover;
    if (writable && a->dynconf.sync_mode != SYNC_OFF)
        order->kill_after_ms = a->dynconf.primary_stop_timeout_ms;
    if (agent_order(a, order) != 0)
        return;
    trace_event(a->cfg.trace, "pg.stop", "\"immediate\":%s", order->immediate ? "true" : "false");
    if (writable)
        trace_event(a->cfg.trace, "demote.begin", "\"immediate\":%s", order->immediate ? "true" : "false");
}

static void agent_restart_order(struct agent *a, const struct ha_view *v, struct pg_order *order)
{
    uint32_t timeout_ms = a->requests.restart_timeout_ms;

    order->kind = PG_ORDER_RESTART;
    if (restart_drops_copies(v)) {
        order->drop_copies_below =
            a->slots.memory.unverified_below > v->pg->timeline ? a->slots.memory.unverified_below : v->pg->timeline;
    }
    if (timeout_ms != 0)
        order->deadline_ms = v->now_ms + timeout_ms;
    agent_order(a, order);
}

/* Returns the LSN at which the cluster's WAL forks from the local WAL; 0 if it does not, or if that is unknown.
 * `reinit` does not wait for a divergence check, so the answer may have to come from the cluster's history. */
static uint64_t agent_fork_lsn(const struct agent *a, const struct ha_view *v)
{
    if (v->pg->system_id != v->cluster.system_id)
        return 0;
    if (pg_found_diverged(v->rejoin.divergence))
        return v->rejoin.fork_lsn;
    return candidate_fork_lsn(dcs_state(a->cfg.dcs), ha_view_timeline(v));
}

/* Whether the election at this fork has promised every commit that a synchronous standby had confirmed. Without the
 * present commit module, a client can be told of a success all the same. An agent that has not seen this member's
 * server run, as after a reboot, goes by the winner's module. Only messages depend on this. */
static bool agent_fork_is_lossless(const struct agent *a, const struct ha_view *v, uint64_t fork_lsn)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct state_history *last = s->history_nr > 0 ? &s->history[s->history_nr - 1] : NULL;

    if (a->dynconf.sync_mode == SYNC_OFF || !a->dynconf.hold_commit_cancel)
        return false;
    if (last == NULL || last->unsure || last->lsn != fork_lsn || last->timeline != ha_view_timeline(v))
        return false;
    if (v->pg->server_version != 0 && !v->pg->holds_all)
        return false;
    EACH_PEER(a->cfg.dcs, peer) {
        const struct member_status *winner = peer->status;

        if (winner != NULL && winner->epoch == last->epoch && winner->promised_lsn != 0)
            return winner->holds_all && winner->promised_lsn <= fork_lsn;
    }
    return false;
}

static void agent_carry_out_role(struct agent *a, const struct ha_view *v, const struct ha_plan *plan)
{
    bool again = a->memory.outcomes.start_failed_ms != 0;
    struct pg_order order = {.upstream = plan->upstream, .epoch = v->lock.epoch, .again = again};

    if (plan->role != HA_KEEP && plan->role != HA_FOLLOW)
        required_tablespaces(v, &order.tablespaces);
    switch (plan->role) {
    case HA_KEEP:
        break;
    case HA_FENCE:
        agent_fence(a);
        break;
    case HA_STOP:
    case HA_STOP_IMMEDIATE:
        agent_stop_order(a, v, plan, &order);
        break;
    case HA_INITDB:
        order.kind = PG_ORDER_INITDB;
        agent_order(a, &order);
        break;
    case HA_START_PRIMARY:
        agent_start_primary(a, &order);
        break;
    case HA_START_STANDBY:
        order.kind = PG_ORDER_START_STANDBY;
        order.shut_out = v->awaits_indexes;
        order.local_wal = plan->local_wal;
        order.archive_end = plan->archive_end;
        trace_event(a->cfg.trace, "pg.start", "\"primary\":false");
        if (agent_order(a, &order) == 0)
            memcpy(a->executed.upstream, plan->upstream.name, sizeof(a->executed.upstream));
        break;
    case HA_POST_BOOTSTRAP:
        order.kind = PG_ORDER_POST_BOOTSTRAP;
        agent_order(a, &order);
        break;
    case HA_PROMOTE:
        order.kind = PG_ORDER_PROMOTE;
        order.timeline = v->lock.reserved_timeline;
        order.lsn_end = v->lock.grant_lsn;
        order.shut_out = v->sync.shuts_out;
        /* A new Raft directory forgets the first, and a rewind the second. */
        order.led_timeline = MAX(v->local.led_timeline, v->salvage.provenance.timeline);
        order.mark = state_recovery_mark(dcs_state(a->cfg.dcs));
        trace_event(a->cfg.trace, "promote.begin", "\"lsn\":%" PRIu64,
                    v->pg->received_lsn > v->pg->replayed_lsn ? v->pg->received_lsn : v->pg->replayed_lsn);
        if (agent_order(a, &order) == 0)
            agent_timeline_used(a, true);
        break;
    case HA_FOLLOW:
        a->cfg.postgres.want_upstream(a->cfg.postgres.ctx, &plan->upstream);
        memcpy(a->executed.upstream, plan->upstream.name, sizeof(a->executed.upstream));
        break;
    case HA_DETACH:
        order.kind = PG_ORDER_DETACH;
        if (agent_order(a, &order) == 0)
            a->executed.upstream[0] = 0;
        break;
    case HA_REWIND:
        order.kind = PG_ORDER_REWIND;
        order.keep = plan->keep;
        order.lsn = agent_fork_lsn(a, v);
        order.unconfirmed = agent_fork_is_lossless(a, v, order.lsn);
        order.copied = v->salvage.copied_epoch == v->lock.epoch;
        trace_event(a->cfg.trace, "data.rewind", "\"from\":\"%s\"", plan->upstream.name);
        agent_order(a, &order);
        break;
    case HA_CLONE:
        order.kind = PG_ORDER_CLONE;
        order.lsn = agent_fork_lsn(a, v);
        order.unconfirmed = agent_fork_is_lossless(a, v, order.lsn);
        order.copied = v->salvage.copied_epoch == v->lock.epoch;
        order.may_replace = plan->may_replace;
        order.keep = plan->keep;
        memcpy(order.differences, a->requests.reinit_differences, sizeof(order.differences));
        order.heals = v->asked.heal && plan->automatic && v->pg->data == PG_DATA_USED;
        order.from_leader = plan->from_leader || order.heals;
        if (v->transition.upgrade.major > v->transition.upgrade.other_major) /* not rolled back */
            memcpy(order.bin_dir, v->transition.upgrade.bin_dir, URL_LEN);
        order.system_id = v->cluster.system_id;
        if (plan->automatic) {
            order.reinits = auto_reinit_counted(v);
            log_warning(a->cfg.log, "automatic base backup %u of at most %u in 24 hours", order.reinits.count,
                        a->dynconf.auto_reinit_per_day);
            trace_event(a->cfg.trace, "data.auto_reinit", "\"count\":%u", order.reinits.count);
        }
        trace_event(a->cfg.trace, "data.clone", "\"from\":\"%s\",\"replace\":%s", plan->upstream.name,
                    plan->may_replace ? "true" : "false");
        agent_order(a, &order);
        break;
    case HA_CHECK_DIVERGENCE:
        order.kind = PG_ORDER_CHECK_DIVERGENCE;
        order.whole_wal = provenance_doubt(&v->salvage.provenance, v) != NULL;
        order.timeline = provenance_written_timeline(&v->salvage.provenance, v);
        order.records_lsn = salvage_records_lsn(v);
        agent_order(a, &order);
        break;
    case HA_CHECK_LOSSLESS: {
        const struct ha_peer *p = ha_view_peer(v, plan->upstream.name);

        assert(p != NULL);
        order.kind = PG_ORDER_CHECK_LOSSLESS;
        order.lsn = p->replayed_lsn;
        order.lsn_end = p->received_lsn > p->replayed_lsn ? p->received_lsn : p->replayed_lsn;
        order.timeline = p->timeline;
        agent_order(a, &order);
        break;
    }
    case HA_CHECK_WAL:
        order.kind = PG_ORDER_CHECK_WAL;
        order.lsn = v->pg->run == PG_RUN_UP ? v->pg->replayed_lsn : 0;
        order.lsn_end = plan->lsn;
        order.timeline = ha_view_timeline(v);
        agent_order(a, &order);
        break;
    case HA_RESTART:
        agent_restart_order(a, v, &order);
        break;
    case HA_INSPECT:
        order.kind = PG_ORDER_LOOK;
        agent_order(a, &order);
        break;
    case HA_LEND:
        order.kind = PG_ORDER_LEND;
        order.upgrade = v->lock.converting;
        order.usable = v->transition.phase == TRANSITION_PREPARING && v->pg->data == PG_DATA_USED;
        order.system_id = v->cluster.system_id;
        agent_order(a, &order);
        break;
    case HA_RECLAIM:
        order.kind = PG_ORDER_RECLAIM;
        order.timeline = plan->timeline;
        order.system_id = v->cluster.system_id;
        order.beside = plan->timeline != 0 ? v->transition.heir_beside : 0;
        order.usable = v->transition.returned && strcmp(v->transition.worker, v->name) == 0;
        agent_order(a, &order);
        break;
    case HA_SALVAGE:
        salvage_order(v, &order);
        agent_order(a, &order);
        break;
    case HA_RESUME_REPLAY:
        order.kind = PG_ORDER_RESUME_REPLAY;
        agent_order(a, &order);
        break;
    case HA_EXIT:
        if (!a->executed.exited) {
            a->executed.exited = true;
            agent_publish(a, true); /* with this plan's reason */
            dcs_lease_drop(a->cfg.dcs);
            a->cfg.exit(a->cfg.ctx, 0, plan->reason);
        }
        break;
    }
}

static void agent_clear_request(struct agent *a, const struct ha_plan *plan)
{
    struct command c = {.type = COMMAND_REQUEST_CLEAR};

    c.request_clear.id = plan->request_id;
    memcpy(c.request_clear.reason, plan->reason, sizeof(c.request_clear.reason));
    agent_propose(a, PROPOSAL_CLEAR, &c);
}

static void agent_say_caught_up(struct agent *a, const struct ha_view *v)
{
    struct command c = {.type = COMMAND_CAUGHT_UP, .caught_up.expected_version = v->transition.version};

    memcpy(c.caught_up.name, v->name, NAME_LEN);
    if (!transition_sets_aside(&v->transition, v->name))
        agent_propose(a, PROPOSAL_CAUGHT_UP, &c);
}

void agent_carry_out(struct agent *a, const struct ha_view *v, const struct ha_plan *plan)
{
    if (plan->also & HA_FATAL) {
        if (!a->executed.exited) {
            a->executed.exited = true;
            a->cfg.exit(a->cfg.ctx, 1, plan->reason);
        }
        return;
    }
    if (plan->also & HA_HOLD)
        agent_hold(a, v);
    /* An adopted standby's settings are written only once its upstream is known, and the promotion waits for them. */
    if ((plan->also & HA_PREPARE) && v->pg->adopted && v->pg->run == PG_RUN_UP && a->executed.upstream[0] == 0)
        a->cfg.postgres.want_upstream(a->cfg.postgres.ctx, &(struct pg_upstream){0});
    if (v->pg->shut_out && v->pg->standby_signal && pg_role_known(v->pg) && !v->awaits_indexes && !ha_view_writable(v))
        a->cfg.postgres.admit_clients(a->cfg.postgres.ctx); /* for a primary, sync/synchronous.c decides */
    if (plan->also & HA_CANCEL)
        a->cfg.postgres.cancel(a->cfg.postgres.ctx);
    if (plan->also & HA_DROP)
        dcs_lease_drop(a->cfg.dcs);
    agent_disarm_unneeded(a, v, plan);
    if (plan->also & HA_RELEASE)
        agent_release(a, v, plan);
    if (plan->also & HA_TAKE_LOCK)
        agent_take_lock(a, v, plan);
    if (plan->also & HA_STORE_CONFIG)
        agent_store_config(a, v, plan->bootstrap);
    if ((plan->also & HA_SET_SYSTEM_ID) && v->pg->system_id != 0) {
        struct command c = {.type = COMMAND_SYSTEM_ID};

        c.system_id.system_id = v->pg->system_id;
        agent_propose(a, PROPOSAL_SYSTEM_ID, &c);
    }
    if ((transition_bars(&v->transition, v->name) || v->transition.phase == TRANSITION_UNDONE) && ha_view_caught_up(v))
        agent_say_caught_up(a, v);
    /* A restore that has left the data untouched needs no primary to lift this member's bar (S44). */
    if (ha_view_left_barred(v) && v->pg->untouched)
        agent_say_caught_up(a, v);
    if (plan->also & HA_CLEAR_REQUEST)
        agent_clear_request(a, plan);
    if (plan->also & HA_SWITCH_OVER)
        (void)agent_request_switchover(a, plan->successor, "full disk");
    if (plan->also & HA_ABANDON)
        agent_mark(a, v, COMMAND_ABANDONED);
    if (plan->also & HA_UNENFORCE)
        agent_mark(a, v, COMMAND_UNENFORCED);
    if (plan->also & HA_ENFORCE) {
        /* Arm the guard before the proposal. Once the mark is committed, the Raft leader may revoke the lease and rely
         * on fencing, even if this process stops right here. */
        agent_arm(a, v->lease.until_ms);
        agent_mark(a, v, COMMAND_ENFORCED);
    }
    agent_carry_out_role(a, v, plan);
    agent_note(a, (struct ha_event){.kind = EVENT_EXECUTED});
}

/* Inspects the data directory again every few seconds while it may change without the agent. The operator may repair an
 * unreadable directory, mount a missing volume, or remove data that keeps this node from joining. A stopped PostgreSQL
 * may be started by `pg_ctl` or a package's script; the agent must notice that server to stop it or, in pause, to take
 * the lock for it. No inspection follows right after a stop, when a new primary may need the machine. */
void agent_look_again(struct agent *a, uint64_t now_ms)
{
    struct pg_order look = {.kind = PG_ORDER_LOOK};
    const struct pg_facts *pg = a->view.pg;
    bool joining = a->view.node_id == 0 && pg->data == PG_DATA_USED;
    bool unclear = pg->data == PG_DATA_UNKNOWN || pg->data == PG_DATA_UNREADABLE || pg->data == PG_DATA_EMPTY;
    bool down = pg->data == PG_DATA_USED && pg->run == PG_RUN_NONE && !a->view.lock.ours &&
                now_ms >= a->executed.ran_ms + LOOK_EVERY_MS;

    if (pg->run == PG_RUN_UP || pg->run == PG_RUN_STOPPING)
        a->executed.ran_ms = now_ms;
    if ((!unclear && !joining && !down && !ha_view_left_barred(&a->view)) || pg->order != PG_ORDER_NONE ||
        a->requests.stopping || now_ms < a->executed.looked_ms + LOOK_EVERY_MS)
        return;
    a->executed.looked_ms = now_ms;
    (void)a->cfg.postgres.order(a->cfg.postgres.ctx, &look);
}

/* After a crash of its PostgreSQL, the lock holder publishes the WAL tail that the standbys may lack. This adds that
 * tail to the local WAL, so that this standby can take over without loss. */
void agent_run_rest(struct agent *a)
{
    const struct ha_view *v = &a->view;
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);

    if (!v->raft.ready || v->lock.phase != LOCK_HELD || v->lock.ours || holder == NULL || holder->running)
        return;
    EACH_PEER(a->cfg.dcs, peer) {
        const struct member_status *s = peer->status;

        if (s != NULL && s->rest.len > 0 && s->epoch == v->lock.epoch && strcmp(s->name, v->lock.holder) == 0)
            a->cfg.postgres.add_wal(a->cfg.postgres.ctx, &s->rest);
    }
}
