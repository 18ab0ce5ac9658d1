/* What a member concludes about its own WAL where the simulator has no model of it. */

#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

static struct scene s;
static struct ha_peer *primary;

static void step(struct ha_event e)
{
    e.now_ms = s.v.now_ms;
    own_wal_advance(&s.v.own_wal, &s.v, &e);
}

static struct ha_plan after_seconds(unsigned seconds)
{
    for (unsigned i = 0; i < seconds; i++) {
        s.v.now_ms += 1000;
        s.pg.query_ms = s.v.rejoin.streaming_ms = s.v.now_ms;
        step((struct ha_event){.kind = EVENT_VIEW});
    }
    return decide(&s);
}

/* n1 streams from the primary n2, whose last status is behind it. */
static int setup(void **state)
{
    (void)state;
    scene_init(&s);
    s.v.lock.phase = LOCK_HELD;
    snprintf(s.v.lock.holder, sizeof(s.v.lock.holder), "n2");
    primary = scene_peer(&s, "n2");
    primary->primary = s.pg.receiver_streaming = true;
    primary->lsn = 600;
    s.pg.latest_end_lsn = 1000;
    s.pg.control = (struct pg_control){.valid = true, .timeline = 3, .state = PG_CONTROL_IN_PRODUCTION};
    return 0;
}

static void test_standby_ahead_of_its_primary_leaves_it(void **state)
{
    struct ha_plan plan;

    (void)state;
    assert_string_equal(after_seconds(60).upstream.name, "n2");
    s.pg.latest_end_lsn = 600;
    assert_string_equal(after_seconds(2).upstream.name, "n2");
    plan = after_seconds(3);
    assert_int_equal(plan.code, REASON_ahead_of_primary);
    assert_int_equal(plan.role, HA_FOLLOW);
    assert_string_equal(plan.upstream.name, "");

    primary->lsn = 5000;
    s.pg.run = PG_RUN_NONE;
    assert_int_equal(after_seconds(60).role, HA_KEEP);
    step((struct ha_event){.kind = EVENT_SUCCEEDED, .operation = PG_ORDER_CLONE});
    assert_int_equal(after_seconds(1).role, HA_START_STANDBY);
}

static void test_wal_switch_is_replayed_before_it_is_flushed(void **state)
{
    (void)state;
    s.pg.latest_end_lsn = 600;
    s.pg.replayed_lsn = s.pg.control.wal_segment_size = 1 << 20;
    assert_string_equal(after_seconds(60).upstream.name, "n2");
    s.pg.replayed_lsn += 8;
    assert_int_equal(after_seconds(5).code, REASON_ahead_of_primary);
}

static void test_comparison_finds_the_primary_behind(void **state)
{
    struct pg_result result = {.finding = PG_FOUND_SAME};
    struct ha_event compared = {.kind = EVENT_SUCCEEDED, .operation = PG_ORDER_CHECK_DIVERGENCE, .result = &result};

    (void)state;
    after_seconds(1);
    step(compared);
    assert_string_equal(after_seconds(1).upstream.name, "n2");
    result.ahead = true;
    step(compared);
    assert_int_equal(after_seconds(1).code, REASON_ahead_of_primary);
}

static struct ha_plan after_finding_another_history(void)
{
    struct pg_order order = {.lsn_end = 9000};
    struct pg_result result = {.finding = PG_FOUND_TWIN, .lsn = s.pg.replayed_lsn};

    step((struct ha_event){.kind = EVENT_BEGUN, .operation = PG_ORDER_CHECK_WAL, .order = &order});
    step((struct ha_event){.kind = EVENT_SUCCEEDED, .operation = PG_ORDER_CHECK_WAL, .result = &result});
    return after_seconds(1);
}

/* After a promotion, a standby's last restartpoint stays on the former timeline for minutes. */
static void test_another_history_before_the_first_restartpoint(void **state)
{
    (void)state;
    s.pg.control.timeline = 2;
    after_seconds(2);
    assert_int_not_equal(after_finding_another_history().code, REASON_ahead_of_primary);
    s.pg.latest_end_lsn = s.pg.received_lsn = s.pg.replayed_lsn = 2000;
    after_seconds(1);
    assert_int_equal(after_finding_another_history().code, REASON_ahead_of_primary);
}

static void test_winner_records_its_set_while_it_fetches(void **state)
{
    struct ha_plan plan = {0};

    (void)state;
    scene_peer(&s, "n3")->offers_wal = true;
    s.v.survivor = (struct survivor_wal){.phase = SURVIVOR_FETCHING, .source = "n3", .progress_ms = NOW};
    assert_true(decide_survivor_wal(&s.v, &plan));
    assert_string_equal(plan.upstream.name, "n3");
    assert_true(plan.also & HA_PREPARE);
}

/* Until its first start it has a primary's pg_control, and no standby.signal. */
static void test_base_backup_is_no_former_primary(void **state)
{
    (void)state;
    s.pg.run = PG_RUN_NONE;
    s.pg.standby_signal = false;
    (void)after_seconds(1);
    assert_false(s.v.own_wal.wrote);
    s.v.local.led_timeline = 3;
    (void)after_seconds(1);
    assert_true(s.v.own_wal.wrote);
    step((struct ha_event){.kind = EVENT_SUCCEEDED, .operation = PG_ORDER_CLONE});
    (void)after_seconds(2);
    assert_false(s.v.own_wal.wrote);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_standby_ahead_of_its_primary_leaves_it, setup),
        cmocka_unit_test_setup(test_wal_switch_is_replayed_before_it_is_flushed, setup),
        cmocka_unit_test_setup(test_comparison_finds_the_primary_behind, setup),
        cmocka_unit_test_setup(test_another_history_before_the_first_restartpoint, setup),
        cmocka_unit_test_setup(test_winner_records_its_set_while_it_fetches, setup),
        cmocka_unit_test_setup(test_base_backup_is_no_former_primary, setup),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
