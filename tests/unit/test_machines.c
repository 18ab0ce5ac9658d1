/* Every transition of the agent's state machines. Their invariants are asserted on each step. */

#include "pgquorum/agent/policy/restart.h"
#include "pgquorum/agent/policy/upstream.h"
#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

static struct scene s;

static void step(struct ha_event e)
{
    e.now_ms = s.v.now_ms;
    guard_state_advance(&s.v.guard, &s.v, &e);
    switchover_advance(&s.v.switchover, &s.v, &e);
    crash_handover_advance(&s.v.crash, &s.v, &e);
    rejoin_advance(&s.v.rejoin, &s.v, &e);
    outcomes_advance(&s.v.last, &s.v, &e);
}

static void event(enum ha_event_kind kind)
{
    step((struct ha_event){.kind = kind});
}

static void view(void)
{
    s.v.now_ms++;
    event(EVENT_VIEW);
}

static void begin(enum pg_order_kind kind, uint64_t request_id)
{
    struct pg_order order = {.kind = kind, .upstream.name = "n2", .lsn_end = 1000};

    step((struct ha_event){.kind = EVENT_BEGUN,
                           .operation = kind,
                           .order = &order,
                           .request_id = request_id,
                           .writable = ha_view_writable(&s.v)});
}

static void end(struct pg_result r)
{
    step((struct ha_event){.kind = r.err == 0 ? EVENT_SUCCEEDED : EVENT_FAILED, .operation = r.kind, .result = &r});
}

static void succeed(enum pg_order_kind kind)
{
    end((struct pg_result){.kind = kind});
}

static void postgres(enum pg_run run, bool standby)
{
    s.pg.run = run;
    s.pg.recovery = s.pg.standby_signal = standby;
    view();
}

static void lock(enum lock_phase phase, bool ours)
{
    s.v.lock.phase = phase;
    s.v.lock.ours = ours;
    s.v.page.epoch = ours ? s.v.lock.epoch : 0;
    snprintf(s.v.lock.holder, sizeof(s.v.lock.holder), "%s", ours ? "n1" : "n2");
}

/* n1 is a standby of n2, and has not gathered a view yet. */
static int as_standby(void **state)
{
    (void)state;
    scene_init(&s);
    scene_peer(&s, "n2")->primary = true;
    lock(LOCK_HELD, false);
    return 0;
}

static int as_primary(void **state)
{
    as_standby(state);
    s.v.peers[0].primary = false;
    lock(LOCK_HELD, true);
    postgres(PG_RUN_UP, false);
    return 0;
}

/* ---- switchover ---- */

static void request(uint64_t id, uint64_t at_us)
{
    s.v.request = (struct state_request){.id = id, .scheduled_at_us = at_us};
    s.v.cluster.request_due = id != 0;
    s.v.wall_us = 100000000;
    view();
}

static void test_switchover_follows_the_request(void **state)
{
    const struct switchover *w = &s.v.switchover;
    uint64_t due_ms;

    (void)state;
    assert_int_equal(w->phase, SWITCHOVER_IDLE);
    request(7, 0);
    due_ms = s.v.now_ms;
    view();
    assert_int_equal(w->phase, SWITCHOVER_DUE);
    assert_int_equal(w->due_ms, due_ms);
    assert_int_equal(w->open_ms, due_ms);
    begin(PG_ORDER_STOP, 0); /* for another reason */
    assert_int_equal(w->phase, SWITCHOVER_DUE);
    request(0, 0);
    assert_int_equal(w->phase, SWITCHOVER_IDLE);
    request(8, 1);
    assert_int_equal(w->phase, SWITCHOVER_MISSED);
    request(0, 0);
    assert_int_equal(w->phase, SWITCHOVER_IDLE);
    request(9, 1);
    request(10, 99000000);
    assert_int_equal(w->phase, SWITCHOVER_DUE);
    s.v.wall_us += 60000000; /* only the first sight counts */
    view();
    assert_int_equal(w->phase, SWITCHOVER_DUE);
    request(11, 1);
    assert_int_equal(w->phase, SWITCHOVER_MISSED);
}

static void switchover_until_stopped(void)
{
    request(7, 0);
    begin(PG_ORDER_STOP, 7);
    s.pg.order = PG_ORDER_STOP;
    event(EVENT_EXECUTED);
    postgres(PG_RUN_NONE, false);
    assert_int_equal(s.v.switchover.phase, SWITCHOVER_STOPPING);
    s.pg.order = PG_ORDER_NONE;
    view();
    assert_int_equal(s.v.switchover.phase, SWITCHOVER_HANDING_OVER);
    assert_int_equal(s.v.switchover.down_ms, s.v.now_ms);
}

static void test_switchover_completes(void **state)
{
    (void)state;
    switchover_until_stopped();
    lock(LOCK_FREE, false);
    request(0, 0);
    assert_int_equal(s.v.switchover.phase, SWITCHOVER_RELEASED);
    end((struct pg_result){.kind = PG_ORDER_START_STANDBY, .err = ERR_CHILD});
    assert_int_equal(s.v.switchover.phase, SWITCHOVER_RELEASED);
    succeed(PG_ORDER_START_STANDBY);
    assert_int_equal(s.v.switchover.phase, SWITCHOVER_IDLE);
}

static void test_switchover_is_given_up(void **state)
{
    switchover_until_stopped();
    succeed(PG_ORDER_START_PRIMARY);
    assert_int_equal(s.v.switchover.phase, SWITCHOVER_DUE);

    as_primary(state);
    switchover_until_stopped();
    request(0, 0);
    assert_int_equal(s.v.switchover.phase, SWITCHOVER_HANDING_OVER);
    end((struct pg_result){.kind = PG_ORDER_START_PRIMARY, .err = ERR_CHILD});
    assert_int_equal(s.v.switchover.phase, SWITCHOVER_IDLE);

    as_primary(state);
    request(7, 0);
    begin(PG_ORDER_STOP, 7);
    event(EVENT_EXECUTED); /* the stop is over, and the server still runs */
    assert_int_equal(s.v.switchover.phase, SWITCHOVER_DUE);
}

/* ---- guard ---- */

static void test_guard_follows_the_lease(void **state)
{
    const struct guard_state *g = &s.v.guard;

    (void)state;
    lock(LOCK_HELD, true);
    event(EVENT_HOLDING);
    assert_int_equal(g->phase, GUARD_IDLE);
    event(EVENT_ARMED);
    postgres(PG_RUN_UP, false);
    assert_int_equal(g->phase, GUARD_ENFORCING);
    event(EVENT_DISARMED);
    assert_int_equal(g->phase, GUARD_IDLE);
    event(EVENT_HOLDING); /* an adopted primary */
    assert_int_equal(g->phase, GUARD_ENFORCING);
}

static void test_guard_in_pause(void **state)
{
    const struct guard_state *g = &s.v.guard;

    (void)state;
    s.v.page.unenforced = s.v.lock.epoch; /* left by an earlier agent */
    view();
    assert_int_equal(g->phase, GUARD_UNENFORCED);
    event(EVENT_HOLDING);
    assert_int_equal(g->phase, GUARD_UNENFORCED);
    event(EVENT_ARMED);
    assert_int_equal(g->phase, GUARD_ENFORCING);
    event(EVENT_UNENFORCED);
    assert_int_equal(g->phase, GUARD_UNENFORCED);
    s.v.lock.epoch++; /* it has taken the lock again */
    event(EVENT_HOLDING);
    assert_int_equal(g->phase, GUARD_ENFORCING);
    event(EVENT_UNENFORCED);
    s.v.page.unenforced = 0;
    postgres(PG_RUN_NONE, false);
    assert_int_equal(g->phase, GUARD_IDLE);
}

static void start_manually(void)
{
    s.dynconf.pause = s.pg.adopted = true;
    s.pg.pid = 50;
    lock(LOCK_FREE, false);
    postgres(PG_RUN_UP, false);
}

static void hold_manually(void)
{
    start_manually();
    event(EVENT_DISARMED);
    assert_int_equal(s.v.guard.phase, GUARD_MANUAL);
    lock(LOCK_HELD, true);
    view();
    event(EVENT_HOLDING);
    view();
    assert_int_equal(s.v.guard.phase, GUARD_MANUAL_HOLDING);
}

static void test_guard_and_a_manual_start(void **state)
{
    const struct guard_state *g = &s.v.guard;

    hold_manually();
    event(EVENT_ARMED);
    assert_int_equal(g->phase, GUARD_ENFORCING);
    start_manually();
    assert_int_equal(g->phase, GUARD_MANUAL_HOLDING);
    hold_manually();
    s.dynconf.pause = false;
    view();
    assert_int_equal(g->phase, GUARD_ENFORCING);

    as_standby(state);
    start_manually();
    lock(LOCK_HELD, false);
    view();
    assert_int_equal(g->phase, GUARD_IDLE);

    as_standby(state);
    s.pg.pid = 50;
    view();
    start_manually(); /* the same postmaster: promoted, not started */
    assert_int_equal(g->phase, GUARD_IDLE);
}

static void test_guard_doubts_a_failed_promotion(void **state)
{
    const struct pg_result late = {.kind = PG_ORDER_PROMOTE, .err = ERR_TIMEOUT, .may_open = true};

    (void)state;
    end((struct pg_result){.kind = PG_ORDER_PROMOTE, .err = ERR_CHILD});
    assert_false(s.v.guard.maybe_promoting);
    end(late);
    view();
    assert_true(s.v.guard.maybe_promoting);
    postgres(PG_RUN_NONE, true);
    assert_false(s.v.guard.maybe_promoting);
    end(late);
    postgres(PG_RUN_UP, false);
    assert_false(s.v.guard.maybe_promoting);
}

/* ---- crash handover ---- */

static void crash(void)
{
    s.pg.crashed = true;
    postgres(PG_RUN_NONE, false);
}

static void recover(void)
{
    s.pg.crashed = false;
    postgres(PG_RUN_STARTING, false);
}

static enum crash_phase crash_and_check(struct pg_result r)
{
    crash();
    begin(PG_ORDER_CHECK_LOSSLESS, 0);
    view();
    assert_int_equal(s.v.crash.phase, CRASH_CHECKING);
    r.kind = PG_ORDER_CHECK_LOSSLESS;
    end(r);
    view();
    return s.v.crash.phase;
}

static void test_crash_is_noticed(void **state)
{
    const struct crash_handover *c = &s.v.crash;

    (void)state;
    for (unsigned i = 1; i <= 2; i++) {
        crash();
        view();
        assert_int_equal(c->phase, CRASH_DOWN);
        assert_int_equal(c->down_ms, s.v.now_ms - 1);
        assert_int_equal(c->in_a_row, i);
        recover();
        assert_int_equal(c->phase, CRASH_IDLE);
    }
    s.v.now_ms += 60000;
    postgres(PG_RUN_UP, false);
    assert_int_equal(c->in_a_row, 0);
    s.v.asked.stop = true;
    postgres(PG_RUN_NONE, false);
    assert_int_equal(c->phase, CRASH_DOWN);
    assert_int_equal(c->in_a_row, 0);
}

static void test_crash_check_results(void **state)
{
    const struct pg_result unproven[] = {
        {.finding = PG_FOUND_MORE}, {.finding = PG_FOUND_NOTHING}, {.finding = PG_FOUND_LOSSLESS, .err = ERR_IO}};

    assert_int_equal(crash_and_check((struct pg_result){.finding = PG_FOUND_LOSSLESS}), CRASH_LOSSLESS);
    assert_string_equal(s.v.crash.standby, "n2");
    assert_int_equal(s.v.crash.standby_lsn, 1000);
    recover();
    assert_int_equal(s.v.crash.phase, CRASH_LOSSLESS);
    postgres(PG_RUN_UP, false); /* it may have written since */
    assert_int_equal(s.v.crash.phase, CRASH_IDLE);
    for (unsigned i = 0; i < 3; i++) {
        as_primary(state);
        assert_int_equal(crash_and_check(unproven[i]), CRASH_UNPROVEN);
        recover();
        succeed(PG_ORDER_START_PRIMARY);
        assert_int_equal(s.v.crash.phase, CRASH_IDLE);
    }
    crash();
    begin(PG_ORDER_CHECK_LOSSLESS, 0);
    recover();
    postgres(PG_RUN_UP, false);
    end((struct pg_result){.kind = PG_ORDER_CHECK_LOSSLESS, .finding = PG_FOUND_LOSSLESS}); /* too late */
    assert_int_equal(s.v.crash.phase, CRASH_IDLE);
}

static void test_crash_tail_ends(void **state)
{
    const struct pg_result tail = {.finding = PG_FOUND_MORE, .rest = {.lsn = 1000, .len = 200, .timeline = 3}};

    assert_int_equal(crash_and_check(tail), CRASH_SENDING_TAIL);
    assert_int_equal(s.v.crash.tail.lsn, 1200);
    recover();
    assert_int_equal(s.v.crash.phase, CRASH_UNPROVEN);
    as_primary(state);
    crash_and_check(tail);
    lock(LOCK_FREE, false);
    view();
    assert_int_equal(s.v.crash.phase, CRASH_UNPROVEN);
}

/* ---- rejoin ---- */

static void compare(enum pg_finding finding)
{
    begin(PG_ORDER_CHECK_DIVERGENCE, 0);
    end((struct pg_result){.kind = PG_ORDER_CHECK_DIVERGENCE, .finding = finding});
}

static void test_rejoin_after_an_agent_start(void **state)
{
    const struct rejoin *r = &s.v.rejoin;

    postgres(PG_RUN_STARTING, true);
    assert_int_equal(r->phase, REJOIN_UNKNOWN);
    postgres(PG_RUN_UP, true);
    assert_int_equal(r->phase, REJOIN_STANDBY);
    postgres(PG_RUN_UP, false);
    assert_int_equal(r->phase, REJOIN_PRIMARY);

    as_standby(state);
    s.v.local.led_here = true;
    view();
    assert_int_equal(r->phase, REJOIN_UNVERIFIED);

    as_standby(state);
    s.v.raft.ready = false;
    postgres(PG_RUN_NONE, false);
    assert_int_equal(r->phase, REJOIN_UNVERIFIED);
    s.pg.receiver_streaming = true;
    postgres(PG_RUN_UP, true);
    assert_int_equal(r->phase, REJOIN_UNKNOWN); /* the member record is still to be read */
}

static void depose(void)
{
    as_primary(NULL);
    assert_int_equal(s.v.rejoin.phase, REJOIN_PRIMARY);
    begin(PG_ORDER_STOP, 0);
    s.v.lock.epoch++;
    s.v.peers[0].primary = true;
    lock(LOCK_HELD, false);
    postgres(PG_RUN_NONE, false);
    assert_int_equal(s.v.rejoin.phase, REJOIN_UNVERIFIED);
    assert_int_equal(s.v.rejoin.start, REJOIN_DEMOTED);
}

static void test_rejoin_by_comparison(void **state)
{
    const struct rejoin *r = &s.v.rejoin;

    (void)state;
    depose();
    begin(PG_ORDER_CHECK_DIVERGENCE, 0);
    s.v.lock.epoch++;
    view();
    end((struct pg_result){.kind = PG_ORDER_CHECK_DIVERGENCE, .finding = PG_FOUND_SAME}); /* of an earlier holder */
    assert_int_equal(r->phase, REJOIN_UNVERIFIED);
    compare(PG_FOUND_SAME);
    view();
    assert_int_equal(r->phase, REJOIN_STANDBY);
    s.v.lock.epoch++;
    view();
    assert_int_equal(r->phase, REJOIN_UNVERIFIED);
    assert_int_equal(r->divergence, PG_FOUND_NOTHING);
    compare(PG_FOUND_SAME);
    succeed(PG_ORDER_START_STANDBY);
    postgres(PG_RUN_UP, true);
    assert_int_equal(r->phase, REJOIN_STANDBY);
    assert_int_equal(r->divergence, PG_FOUND_NOTHING);
    assert_int_equal(r->start, REJOIN_PLAIN);
    compare(PG_FOUND_SAME);
    view();
    assert_int_equal(r->divergence, PG_FOUND_SAME);
    s.v.now_ms += 30000; /* without streaming */
    view();
    assert_int_equal(r->divergence, PG_FOUND_NOTHING);
}

static void test_rejoin_by_rewind_or_clone(void **state)
{
    const struct rejoin *r = &s.v.rejoin;

    (void)state;
    depose();
    compare(PG_FOUND_DIVERGED);
    succeed(PG_ORDER_START_STANDBY);
    assert_int_equal(r->divergence, PG_FOUND_DIVERGED);
    end((struct pg_result){.kind = PG_ORDER_REWIND, .err = ERR_CONN});
    assert_int_equal(r->rewind_failed_ms, 0);
    assert_int_equal(s.v.last.other_failed_ms, s.v.now_ms);
    end((struct pg_result){.kind = PG_ORDER_REWIND, .err = ERR_CHILD});
    assert_int_equal(r->rewind_failed_ms, s.v.now_ms);
    succeed(PG_ORDER_REWIND);
    assert_int_equal(r->phase, REJOIN_STANDBY);
    assert_int_equal(r->divergence, PG_FOUND_SAME);

    depose();
    compare(PG_FOUND_TWIN);
    assert_int_equal(r->divergence, PG_FOUND_TWIN);
    succeed(PG_ORDER_CLONE);
    view();
    assert_int_equal(r->phase, REJOIN_STANDBY);
    assert_int_equal(r->start, REJOIN_CLONED);
    postgres(PG_RUN_UP, true);
    assert_int_equal(r->start, REJOIN_PLAIN);
    begin(PG_ORDER_STOP, 0);
    assert_int_equal(r->start, REJOIN_PLAIN);
    event(EVENT_KILLED);
    assert_int_equal(r->start, REJOIN_DEMOTED);
    succeed(PG_ORDER_PROMOTE);
    assert_int_equal(r->start, REJOIN_PLAIN);
}

static void test_rejoin_by_streaming(void **state)
{
    (void)state;
    depose();
    compare(PG_FOUND_DIVERGED);
    s.pg.receiver_streaming = true;
    s.v.peers[0].timeline = 4;
    postgres(PG_RUN_UP, true); /* only the rest of the old timeline */
    assert_int_equal(s.v.rejoin.phase, REJOIN_UNVERIFIED);
    s.pg.timeline = 4;
    view();
    assert_int_equal(s.v.rejoin.phase, REJOIN_STANDBY);
    assert_int_equal(s.v.rejoin.divergence, PG_FOUND_NOTHING);
}

static void test_rejoin_forgets_obstacles(void **state)
{
    const struct rejoin *r = &s.v.rejoin;
    const struct pg_result refused = {.kind = PG_ORDER_REWIND, .err = ERR_CHILD};
    const struct pg_result gone = {
        .kind = PG_ORDER_CHECK_DIVERGENCE, .finding = PG_FOUND_SAME, .wal_gone = true, .lsn = 5000};

    (void)state;
    depose();
    end(refused);
    view();
    assert_int_not_equal(r->rewind_failed_ms, 0);
    s.v.lock.epoch++;
    view();
    assert_int_equal(r->rewind_failed_ms, 0);
    end(refused);
    succeed(PG_ORDER_CLONE);
    assert_int_equal(r->rewind_failed_ms, 0);

    s.pg.replayed_lsn = 5000;
    postgres(PG_RUN_UP, true);
    begin(PG_ORDER_CHECK_DIVERGENCE, 0);
    end(gone);
    view();
    assert_int_equal(r->wal_gone_lsn, 5000);
    s.pg.replayed_lsn++; /* restored from the archive */
    view();
    assert_int_equal(r->wal_gone_lsn, 0);
}

static void test_rejoin_ends_with_a_promotion(void **state)
{
    (void)state;
    depose();
    postgres(PG_RUN_UP, true);
    assert_int_equal(s.v.rejoin.phase, REJOIN_UNVERIFIED);
    postgres(PG_RUN_UP, false);
    assert_int_equal(s.v.rejoin.phase, REJOIN_PRIMARY);
    compare(PG_FOUND_SAME); /* too late */
    assert_int_equal(s.v.rejoin.phase, REJOIN_PRIMARY);
}

/* ---- restarts ---- */

static void test_restart_decisions(void **state)
{
    struct restart_order o = {0};
    struct member_status self = {.role = ROLE_REPLICA};
    struct ha_plan plan = {.wake_ms = UINT64_MAX};

    (void)state;
    assert_int_equal(restart_decide(&s.v, &o, &self, false, &plan), RESTART_NOTHING);
    assert_int_equal(restart_decide(&s.v, &o, &self, true, &plan), RESTART_FOR_SLOTS);
    s.pg.limits_short = true;
    assert_int_equal(restart_decide(&s.v, &o, &self, true, &plan), RESTART_FOR_LIMITS);
    s.dynconf.pause = true;
    assert_int_equal(restart_decide(&s.v, &o, &self, true, &plan), RESTART_NOTHING);
    s.pg.recovery_stale = true;
    assert_int_equal(restart_decide(&s.v, &o, &self, true, &plan), RESTART_FOR_RECOVERY);
    s.pg.limits_short = s.pg.recovery_stale = false;
    o.at_us = 5000000;
    assert_int_equal(restart_decide(&s.v, &o, &self, false, &plan), RESTART_NOTHING);
    assert_int_equal(plan.wake_ms, NOW + 5001);
    s.v.wall_us = o.at_us;
    assert_int_equal(restart_decide(&s.v, &o, &self, false, &plan), RESTART_NOTHING);
    s.dynconf.pause = false;
    assert_int_equal(restart_decide(&s.v, &o, &self, false, &plan), RESTART_SCHEDULED);
    plan.role = HA_PROMOTE;
    assert_int_equal(restart_decide(&s.v, &o, &self, false, &plan), RESTART_NOTHING);
    plan.role = HA_KEEP;
    s.pg.run = PG_RUN_NONE;
    assert_int_equal(restart_decide(&s.v, &o, &self, false, &plan), RESTART_DROP_REFUSED);
    o.role = ROLE_PRIMARY;
    assert_int_equal(restart_decide(&s.v, &o, &self, false, &plan), RESTART_DROP_UNFIT);
    s.v.wall_us += 16000000;
    assert_int_equal(restart_decide(&s.v, &o, &self, false, &plan), RESTART_DROP_STALE);
}

enum passage { HELD, ANONYMOUS, NAMED };

static enum passage gate_passage(void)
{
    struct pg_upstream upstream;

    fork_gate_advance(&s.v.fork_gate, &s.v, &(struct ha_event){.kind = EVENT_VIEW});
    if (!ha_upstream(&s.v, &upstream) || upstream.name[0] == '\0')
        return HELD;
    return upstream.anonymous ? ANONYMOUS : NAMED;
}

static void start_on_an_older_timeline(void)
{
    s.v.cluster.timeline = 4;
    s.v.fork_gate.system_id = s.pg.system_id;
    s.pg.run = PG_RUN_STARTING;
    s.pg.query_ms = 0;
    s.pg.progress_ms = s.v.now_ms;
}

static void open_and_stream(void)
{
    s.pg.run = PG_RUN_UP;
    s.pg.query_ms = s.v.now_ms;
    s.pg.receiver_streaming = true;
    s.pg.timeline = s.v.cluster.timeline;
}

/* If it has only stalled, its own WAL can still lead it past the fork. */
static void test_fork_gate_and_a_standby_out_of_wal(void **state)
{
    struct ha_event comparison = {.kind = EVENT_BEGUN,
                                  .operation = PG_ORDER_CHECK_DIVERGENCE,
                                  .result = &(struct pg_result){.finding = PG_FOUND_SAME}};

    (void)state;
    start_on_an_older_timeline();
    assert_int_equal(gate_passage(), HELD);
    s.v.now_ms += 2000;
    assert_int_equal(gate_passage(), ANONYMOUS);
    s.pg.progress_ms = s.v.now_ms;
    assert_int_equal(gate_passage(), HELD);
    open_and_stream();
    assert_int_equal(gate_passage(), ANONYMOUS);
    fork_gate_advance(&s.v.fork_gate, &s.v, &comparison);
    comparison.kind = EVENT_SUCCEEDED;
    fork_gate_advance(&s.v.fork_gate, &s.v, &comparison);
    assert_int_equal(gate_passage(), NAMED);
}

/* Commits may be waiting for it. */
static void test_fork_gate_and_an_adopted_standby(void **state)
{
    (void)state;
    start_on_an_older_timeline();
    open_and_stream();
    s.v.fork_gate.phase = FORK_GATE_CLOSED;
    s.v.fork_gate.closed_ms = s.v.now_ms;
    assert_int_equal(gate_passage(), NAMED);
}

static void test_fork_gate_and_a_rewound_standby(void **state)
{
    (void)state;
    start_on_an_older_timeline();
    s.pg.in_backup = true;
    s.v.sync.active = s.v.sync.member = s.pg.sync_names_set = true;
    assert_int_equal(gate_passage(), ANONYMOUS);
    s.v.sync.active = s.v.sync.member = false; /* the owner's list may have a `*` */
    assert_int_equal(gate_passage(), HELD);
    s.pg.sync_names_set = false;
    assert_int_equal(gate_passage(), ANONYMOUS);
    s.pg.run = PG_RUN_UP;
    assert_int_equal(gate_passage(), HELD);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_switchover_follows_the_request, as_primary),
        cmocka_unit_test_setup(test_switchover_completes, as_primary),
        cmocka_unit_test_setup(test_switchover_is_given_up, as_primary),
        cmocka_unit_test_setup(test_guard_follows_the_lease, as_standby),
        cmocka_unit_test_setup(test_guard_in_pause, as_primary),
        cmocka_unit_test_setup(test_guard_and_a_manual_start, as_standby),
        cmocka_unit_test_setup(test_guard_doubts_a_failed_promotion, as_standby),
        cmocka_unit_test_setup(test_crash_is_noticed, as_primary),
        cmocka_unit_test_setup(test_crash_check_results, as_primary),
        cmocka_unit_test_setup(test_crash_tail_ends, as_primary),
        cmocka_unit_test_setup(test_rejoin_after_an_agent_start, as_standby),
        cmocka_unit_test(test_rejoin_by_comparison),
        cmocka_unit_test(test_rejoin_by_rewind_or_clone),
        cmocka_unit_test(test_rejoin_by_streaming),
        cmocka_unit_test(test_rejoin_forgets_obstacles),
        cmocka_unit_test(test_rejoin_ends_with_a_promotion),
        cmocka_unit_test_setup(test_fork_gate_and_a_standby_out_of_wal, as_standby),
        cmocka_unit_test_setup(test_fork_gate_and_an_adopted_standby, as_standby),
        cmocka_unit_test_setup(test_fork_gate_and_a_rewound_standby, as_standby),
        cmocka_unit_test_setup(test_restart_decisions, as_standby),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
