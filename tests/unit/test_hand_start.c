/* The record of who has started PostgreSQL, and what follows from it (S144). */

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/hand_start.h"
#include "pgquorum/agent/policy/upstream.h"
#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static struct scene s;
static struct hand_start *const record = &s.v.hand_start;

static void step(struct ha_event e)
{
    provenance_advance(&s.v.salvage.provenance, &s.v, &e);
    hand_start_advance(record, &s.v, &e);
}

static void look(void)
{
    step((struct ha_event){.kind = EVENT_VIEW});
}

static void restart_agent(uint64_t started_ns)
{
    hand_start_text(record, s.v.name, s.pg.start_record);
    *record = (struct hand_start){0};
    s.pg.starts.own_ns = 0;
    s.pg.starts.other_ns = started_ns;
    look();
}

static void compare(enum ha_event_kind outcome, enum wal_agreement records)
{
    struct pg_order order = {.kind = PG_ORDER_CHECK_DIVERGENCE, .records_lsn = salvage_records_lsn(&s.v)};
    struct pg_result result = {.finding = PG_FOUND_SAME, .records = records};

    step((struct ha_event){.kind = EVENT_BEGUN, .operation = order.kind, .order = &order});
    step((struct ha_event){.kind = outcome, .operation = order.kind, .result = &result});
    look();
}

/* The agent has started n1 at the time 10, as a standby of n2, and has stopped it at the position 1000. */
static int setup(void **state)
{
    (void)state;
    scene_init(&s);
    s.v.raft.generation = 1;
    s.v.lock.phase = LOCK_HELD;
    snprintf(s.v.lock.holder, sizeof(s.v.lock.holder), "n2");
    scene_peer(&s, "n2")->primary = true;
    s.pg.starts.own_ns = 10;
    look();
    s.pg.run = PG_RUN_NONE;
    look();
    return 0;
}

static void test_own_starts_set_nothing(void **state)
{
    (void)state;
    restart_agent(10);
    s.pg.starts.own_ns = 20;
    look();
    restart_agent(20);
    assert_int_equal(decide(&s).role, HA_START_STANDBY);

    *record = (struct hand_start){0}; /* an earlier release, or another program, has run it */
    restart_agent(30);
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
}

static void test_the_mark_outlasts_the_next_start(void **state)
{
    (void)state;
    restart_agent(15);
    s.pg.starts.own_ns = 20;
    s.pg.run = PG_RUN_UP;
    s.pg.replayed_lsn = s.pg.checkpoint.redo_lsn = 5000;
    look();
    assert_string_equal(decide(&s).upstream.name, "n2");
    assert_int_equal(decide(&s).role, HA_CHECK_DIVERGENCE);
    assert_true(hand_start_holds(&s.v));
    restart_agent(20);
    assert_int_equal(salvage_records_lsn(&s.v), 1000);
}

static void test_only_agreement_clears_the_mark(void **state)
{
    (void)state;
    restart_agent(15);
    assert_int_equal(decide(&s).role, HA_CHECK_DIVERGENCE);
    compare(EVENT_SUCCEEDED, WAL_AGREES);
    assert_false(record->due || record->unverified);

    restart_agent(16);
    compare(EVENT_SUCCEEDED, WAL_NOT_COMPARED);
    assert_true(record->unverified);
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
    restart_agent(17);
    compare(EVENT_SUCCEEDED, WAL_AGREES); /* that says nothing about the start before */
    step((struct ha_event){.kind = EVENT_SUCCEEDED, .operation = PG_ORDER_REWIND});
    assert_true(record->unverified);
    step((struct ha_event){.kind = EVENT_SUCCEEDED, .operation = PG_ORDER_CLONE});
    assert_false(record->unverified);
}

static void test_a_comparison_that_keeps_failing_is_given_up(void **state)
{
    (void)state;
    restart_agent(15);
    compare(EVENT_FAILED, WAL_NOT_COMPARED);
    compare(EVENT_FAILED, WAL_NOT_COMPARED);
    assert_true(record->due);
    compare(EVENT_FAILED, WAL_NOT_COMPARED);
    assert_true(record->unverified && !record->due);
}

static void test_a_difference_is_rewritten_wal(void **state)
{
    (void)state;
    restart_agent(15);
    compare(EVENT_SUCCEEDED, WAL_DIFFERS);
    assert_true(s.v.salvage.provenance.rewritten);
    assert_non_null(provenance_doubt(&s.v.salvage.provenance, &s.v));
}

static void test_no_failover_waits(void **state)
{
    (void)state;
    restart_agent(15);
    s.v.raft.ready_since_ms = NOW - 1000;
    s.v.peers[0].fresh = false;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.lock.phase = LOCK_FREE;
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
}

static void test_a_comparison_ends_with_the_primarys_lock(void **state)
{
    (void)state;
    s.pg.order = PG_ORDER_CHECK_DIVERGENCE;
    s.v.last.begun_epoch = s.v.lock.epoch;
    assert_false(decide(&s).also & HA_CANCEL);
    s.v.lock.phase = LOCK_SEALED;
    assert_true(decide(&s).also & HA_CANCEL);
    s.v.lock.phase = LOCK_HELD;
    s.v.lock.epoch++;
    assert_true(decide(&s).also & HA_CANCEL);
}

static void test_a_start_does_not_wait_for_the_wal_of_a_lost_source(void **state)
{
    struct ha_peer *primary = &s.v.peers[0];

    (void)state;
    s.pg.order = PG_ORDER_START_STANDBY;
    s.pg.run = PG_RUN_STARTING;
    s.pg.control.timeline = 1;
    s.pg.control.min_recovery_timeline = primary->timeline = 2;
    assert_false(decide(&s).also & HA_CANCEL);
    primary->timeline = 3;
    assert_true(decide(&s).also & HA_CANCEL);
    s.pg.control.timeline = 2; /* an ordinary standby opens with the WAL that it has */
    assert_false(decide(&s).also & HA_CANCEL);
    s.pg.in_backup = true;
    assert_true(decide(&s).also & HA_CANCEL);
}

static void test_an_unverified_member_loses_only_ties(void **state)
{
    struct ha_peer marked = {.name = "a", .lsn = 1000, .start_unverified = true}, other = {.name = "b", .lsn = 1000};

    (void)state;
    assert_true(ranking_before(&other, &marked));
    marked.lsn++;
    assert_true(ranking_before(&marked, &other));
    assert_true(ranking_before_planned(&other, &marked)); /* a handover gives either all WAL */
    marked.priority++;
    assert_true(ranking_before_planned(&marked, &other));
    other.lsn += 2;
    assert_true(ranking_before_planned(&other, &marked)); /* as without the mark */
}

static void test_a_delayed_standby_is_compared_near_its_end(void **state)
{
    (void)state;
    s.pg.run = PG_RUN_UP;
    s.pg.receiver_streaming = true;
    s.pg.received_lsn = 500 << 20;
    look();
    s.pg.starts = (struct pg_starts){.other_ns = 15};
    look();
    assert_int_equal(salvage_records_lsn(&s.v), 499 << 20);
}

static void test_a_former_primary_in_doubt_compares_its_last_wal(void **state)
{
    (void)state;
    s.v.salvage.provenance.timeline = 3;
    assert_int_equal(salvage_records_lsn(&s.v), 0);
    s.v.node_id++;
    assert_int_equal(salvage_records_lsn(&s.v), RECORDS_LAST);
}

static void test_a_base_backup_by_the_owner_is_no_promotion(void **state)
{
    (void)state;
    s.pg.control = (struct pg_control){.valid = true, .state = PG_CONTROL_IN_PRODUCTION, .timeline = 3};
    s.pg.starts = (struct pg_starts){.other_ns = 5};
    look();
    assert_true(s.v.salvage.provenance.promoted); /* while it is being copied */
    s.pg.new_copy = true;
    look();
    assert_null(provenance_doubt(&s.v.salvage.provenance, &s.v));
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_own_starts_set_nothing, setup),
        cmocka_unit_test_setup(test_the_mark_outlasts_the_next_start, setup),
        cmocka_unit_test_setup(test_only_agreement_clears_the_mark, setup),
        cmocka_unit_test_setup(test_a_comparison_that_keeps_failing_is_given_up, setup),
        cmocka_unit_test_setup(test_a_difference_is_rewritten_wal, setup),
        cmocka_unit_test_setup(test_no_failover_waits, setup),
        cmocka_unit_test_setup(test_a_comparison_ends_with_the_primarys_lock, setup),
        cmocka_unit_test_setup(test_a_start_does_not_wait_for_the_wal_of_a_lost_source, setup),
        cmocka_unit_test_setup(test_an_unverified_member_loses_only_ties, setup),
        cmocka_unit_test_setup(test_a_delayed_standby_is_compared_near_its_end, setup),
        cmocka_unit_test_setup(test_a_former_primary_in_doubt_compares_its_last_wal, setup),
        cmocka_unit_test_setup(test_a_base_backup_by_the_owner_is_no_promotion, setup),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
