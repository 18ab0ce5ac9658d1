/* Commits go on waiting for a standby that was synchronous just before, while it connects and advances (L20). */

#include "pgquorum/agent/expected.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static struct scene s;
static struct expected expected;
static struct arrivals arrivals;
static struct state_sync record;
static struct ha_peer *n2;

static bool expected_after(uint64_t ms)
{
    s.v.now_ms += ms;
    expected_advance(&expected, &s.v, &record, &arrivals);
    return expected_includes(&expected, &s.v, n2);
}

static void set_sender(const char *state, const char *sync_state)
{
    s.pg.senders_nr = 1;
    snprintf(s.pg.senders[0].application_name, NAME_LEN, "n2");
    snprintf(s.pg.senders[0].state, sizeof(s.pg.senders[0].state), "%s", state);
    snprintf(s.pg.senders[0].sync_state, sizeof(s.pg.senders[0].sync_state), "%s", sync_state);
}

/* n1 holds the lock, and its primary has crashed. */
static int crashed_primary(void **state)
{
    (void)state;
    scene_init(&s);
    s.v.lock.phase = LOCK_HELD;
    s.v.lock.ours = true;
    s.pg.run = PG_RUN_NONE;
    s.pg.recovery = s.pg.standby_signal = false;
    n2 = scene_peer(&s, "n2");
    n2->id = 2;
    n2->sync_usable = true;
    expected = (struct expected){0};
    arrivals = (struct arrivals){0};
    record = (struct state_sync){.active = true, .primary = "n1"};
    return 0;
}

static void recover_with_n2_listed(void)
{
    n2->in_sync = true;
    assert_true(expected_after(0));
    n2->in_sync = false;
    assert_true(expected_after(2 * EXPECTED_DEADLINE_MS)); /* the recovery does not count */
    s.pg.run = PG_RUN_UP;
    assert_true(expected_after(0));
}

static void test_it_waits_for_a_standby_that_catches_up(void **state)
{
    (void)state;
    recover_with_n2_listed();
    set_sender("catchup", "quorum");
    assert_true(expected_after(EXPECTED_DEADLINE_MS - 1));
    assert_false(expected_after(1));
    assert_false(expected_after(1000));
}

static void test_it_waits_for_a_standby_that_takes_its_data_back_from_an_upgrade(void **state)
{
    for (unsigned cloning = 0; cloning < 2; cloning++) {
        crashed_primary(state);
        recover_with_n2_listed();
        n2->sync_usable = n2->running = false;
        n2->data_known = n2->data_empty = n2->data_standby = true;
        n2->obstacles = OBSTACLE_BIT(OBSTACLE_WRONG_DATA);
        n2->cloning = cloning;
        assert_int_equal(expected_after(1), !cloning);
        assert_false(expected_after(EXPECTED_QUIET_MS));
    }
}

static void test_it_waits_while_the_standbys_agent_connects_anew(void **state)
{
    for (unsigned lost = 0; lost < 2; lost++) {
        crashed_primary(state);
        recover_with_n2_listed();
        set_sender("catchup", "quorum");
        assert_true(expected_after(2 * EXPECTED_QUIET_MS));
        n2->fresh = false;
        assert_true(expected_after(1));
        if (lost == 0)
            n2->sync_usable = false; /* the silence lasts */
        else
            s.pg.senders_nr = 0; /* its server has gone too */
        assert_false(expected_after(1));
    }
}

/* The new agent offers the standby until it has the cluster's state, and then withholds it for a comparison. */
static void test_it_waits_while_a_new_agent_compares_its_standby(void **state)
{
    (void)state;
    recover_with_n2_listed();
    set_sender("streaming", "quorum");
    n2->data_standby = true;
    (void)expected_after(2 * EXPECTED_QUIET_MS);
    n2->obstacles = OBSTACLE_BIT(OBSTACLE_RAFT_BEHIND);
    (void)expected_after(1);
    n2->obstacles = 0;
    n2->sync_usable = false;
    assert_true(expected_after(1));
    assert_false(expected_after(EXPECTED_QUIET_MS));
}

static void test_it_waits_for_a_standby_that_has_not_reached_the_fork(void **state)
{
    (void)state;
    recover_with_n2_listed();
    set_sender("catchup", "quorum");
    n2->sync_usable = false;
    n2->data_standby = true;
    n2->timeline = s.pg.timeline - 1;
    assert_true(expected_after(2 * EXPECTED_QUIET_MS));
    assert_false(expected_after(EXPECTED_DEADLINE_MS));
}

/* It withholds itself until its last comparison, which begins only when it streams on the new timeline. */
static void test_it_waits_for_the_comparison_after_the_fork(void **state)
{
    for (unsigned compared = 0; compared < 2; compared++) {
        crashed_primary(state);
        recover_with_n2_listed();
        set_sender("catchup", "quorum");
        n2->sync_usable = false;
        n2->data_standby = true;
        n2->timeline = s.pg.timeline - 1;
        assert_true(expected_after(2 * EXPECTED_QUIET_MS));
        set_sender("streaming", "quorum"); /* at the end of the old timeline */
        assert_true(expected_after(1000));
        set_sender("catchup", "quorum");
        n2->timeline = s.pg.timeline;
        assert_true(expected_after(0));
        set_sender("streaming", "quorum");
        assert_true(expected_after(EXPECTED_QUIET_MS - 1));
        assert_int_equal(expected_due_ms(&expected, s.v.now_ms), s.v.now_ms + 1);
        set_sender("catchup", "quorum");
        n2->sync_usable = compared;
        assert_int_equal(expected_after(1), compared);
    }
}

static void test_it_waits_for_a_standby_that_replays(void **state)
{
    (void)state;
    recover_with_n2_listed();
    for (unsigned i = 0; i < 5; i++) {
        n2->replayed_lsn++;
        assert_true(expected_after(EXPECTED_QUIET_MS - 1));
    }
    assert_true(expected_awaits_connection(&expected, &s.v));
    assert_int_equal(expected_due_ms(&expected, s.v.now_ms), s.v.now_ms + EXPECTED_QUIET_MS);
    assert_false(expected_after(EXPECTED_QUIET_MS));
    set_sender("catchup", "async"); /* too late: commits have gone on */
    assert_false(expected_after(1000));
}

static void test_it_does_not_wait_for_a_standby_that_stalls_or_stops(void **state)
{
    recover_with_n2_listed();
    set_sender("catchup", "quorum");
    assert_true(expected_after(EXPECTED_QUIET_MS));
    arrivals = (struct arrivals){.nr = 1, .list = {{.id = 2, .suspect = true}}};
    assert_false(expected_after(1));

    crashed_primary(state);
    recover_with_n2_listed();
    set_sender("catchup", "quorum");
    assert_true(expected_after(EXPECTED_QUIET_MS));
    n2->sync_usable = false;
    n2->obstacles = OBSTACLE_BIT(OBSTACLE_STOPPING);
    assert_false(expected_after(1));
}

static void test_a_standby_that_was_away_stalls_no_commit(void **state)
{
    (void)state;
    assert_false(expected_after(0));
    s.pg.run = PG_RUN_UP;
    set_sender("catchup", "async");
    (void)expected_after(0);
    assert_false(expected_after(EXPECTED_QUIET_MS));
}

static void test_a_wait_ends_for_good_when_commits_go_on_alone(void **state)
{
    (void)state;
    recover_with_n2_listed();
    s.v.sync.names_empty = true; /* its agent has stopped, and is back within EXPECTED_QUIET_MS */
    (void)expected_after(1000);
    set_sender("catchup", "async");
    (void)expected_after(1000);
    s.pg.run = PG_RUN_NONE;
    assert_false(expected_after(1000));
}

static void test_a_broken_connection_is_awaited(void **state)
{
    (void)state;
    s.pg.run = PG_RUN_UP;
    set_sender("streaming", "quorum");
    assert_false(expected_after(0)); /* it counts by itself */
    s.pg.senders_nr = 0;
    assert_true(expected_after(10000));
    set_sender("catchup", "quorum");
    assert_true(expected_after(10000));
}

/* The standby shows progress within EXPECTED_QUIET_MS, whatever loop_wait is and however long it replays. */
static void test_an_awaited_standby_does_not_pause_for_long(void **state)
{
    (void)state;
    scene_init(&s);
    s.v.lock.phase = LOCK_HELD;
    snprintf(s.v.lock.holder, sizeof(s.v.lock.holder), "n2");
    n2 = scene_peer(&s, "n2");
    n2->primary = true;
    n2->epoch = s.v.lock.epoch;
    s.pg.receiver_streaming = true;
    s.pg.replayed_lsn = s.pg.received_lsn;
    assert_int_equal(ha_look_ms(&s.pg, 10000), 10000);
    s.pg.received_lsn++;
    assert_true(ha_look_ms(&s.pg, 10000) < EXPECTED_QUIET_MS);

    s.pg.receiver_streaming = false;
    s.v.fork_gate = (struct fork_gate){
        .phase = FORK_GATE_CLOSED, .closed_ms = s.v.now_ms - 30000, .compared_ms = s.v.now_ms - EXPECTED_QUIET_MS / 2};
    s.v.sync.member = false;
    assert_int_not_equal(decide(&s).role, HA_CHECK_DIVERGENCE);
    s.v.sync.member = true;
    assert_int_equal(decide(&s).role, HA_CHECK_DIVERGENCE);
}

static void test_a_restarted_agent_gets_time_to_report(void **state)
{
    (void)state;
    s.pg.run = PG_RUN_UP;
    set_sender("streaming", "quorum");
    n2->in_sync = true;
    n2->fresh = n2->sync_usable = n2->running = n2->data_known = false;
    s.v.raft.ready_since_ms = s.v.now_ms; /* ours has restarted */
    assert_true(expected_after(0));
    assert_true(expected_after(EXPECTED_QUIET_MS - 1));
    assert_false(expected_after(1));
}

static void test_a_standby_s_restarted_agent_gets_time_to_report(void **state)
{
    (void)state;
    s.pg.run = PG_RUN_UP;
    set_sender("streaming", "quorum");
    n2->in_sync = true;
    n2->silent_ms = s.v.now_ms + 2000;
    (void)expected_after(0);
    n2->fresh = false;
    assert_true(expected_after(1));
    n2->fresh = true;
    n2->sync_usable = n2->running = n2->data_known = n2->data_standby = false;
    assert_true(expected_after(0));
    assert_int_equal(expected_due_ms(&expected, s.v.now_ms), s.v.now_ms + EXPECTED_QUIET_MS);
    assert_true(expected_after(EXPECTED_QUIET_MS - 1));
    assert_false(expected_after(1));
}

static void test_a_restarted_agent_opens_before_it_hears_the_standby(void **state)
{
    (void)state;
    n2->fresh = n2->sync_usable = n2->running = n2->data_known = false;
    n2->in_sync = true;
    s.v.raft.ready_since_ms = s.v.now_ms;
    assert_true(expected_after(0));
    n2->in_sync = false; /* the record is emptied before the start */
    s.pg.run = PG_RUN_UP;
    assert_true(expected_after(1));
    assert_true(expected_after(EXPECTED_QUIET_MS - 2));
    assert_false(expected_after(1));
}

/* A former primary that has crashed recovers first, and usually needs a rewind. */
static void test_it_waits_for_the_former_primary_only_after_a_switchover(void **state)
{
    for (unsigned requested = 0; requested < 2; requested++) {
        crashed_primary(state);
        s.v.lock.requested = requested;
        n2->in_sync = true;
        n2->sync_usable = n2->running = n2->data_standby = false;
        assert_int_equal(expected_after(0), requested);
        s.pg.run = PG_RUN_UP;
        n2->obstacles = OBSTACLE_BIT(OBSTACLE_BUSY); /* it starts as a standby */
        for (int i = 0; i < 5; i++)
            assert_int_equal(expected_after(EXPECTED_QUIET_MS - 1), requested);
        assert_false(expected_after(EXPECTED_DEADLINE_MS));
    }
}

static void test_nobody_is_expected_once_the_owner_accepts_one_disk(void **state)
{
    (void)state;
    recover_with_n2_listed();
    set_sender("catchup", "quorum");
    assert_true(expected_after(EXPECTED_QUIET_MS));
    s.v.sync.one_disk_accepted = true;
    assert_false(expected_after(1));
}

static void test_a_restarted_agent_goes_on_waiting(void **state)
{
    (void)state;
    s.pg.run = PG_RUN_UP;
    set_sender("catchup", "quorum");
    n2->in_sync = true;
    assert_true(expected_after(0));
    assert_true(expected_after(EXPECTED_DEADLINE_MS - 1));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_it_waits_for_a_standby_that_catches_up, crashed_primary),
        cmocka_unit_test(test_it_waits_for_a_standby_that_takes_its_data_back_from_an_upgrade),
        cmocka_unit_test(test_it_waits_while_the_standbys_agent_connects_anew),
        cmocka_unit_test_setup(test_it_waits_while_a_new_agent_compares_its_standby, crashed_primary),
        cmocka_unit_test_setup(test_it_waits_for_a_standby_that_has_not_reached_the_fork, crashed_primary),
        cmocka_unit_test(test_it_waits_for_the_comparison_after_the_fork),
        cmocka_unit_test_setup(test_it_waits_for_a_standby_that_replays, crashed_primary),
        cmocka_unit_test_setup(test_it_does_not_wait_for_a_standby_that_stalls_or_stops, crashed_primary),
        cmocka_unit_test_setup(test_a_standby_that_was_away_stalls_no_commit, crashed_primary),
        cmocka_unit_test_setup(test_a_wait_ends_for_good_when_commits_go_on_alone, crashed_primary),
        cmocka_unit_test_setup(test_a_broken_connection_is_awaited, crashed_primary),
        cmocka_unit_test(test_an_awaited_standby_does_not_pause_for_long),
        cmocka_unit_test_setup(test_a_restarted_agent_gets_time_to_report, crashed_primary),
        cmocka_unit_test_setup(test_a_standby_s_restarted_agent_gets_time_to_report, crashed_primary),
        cmocka_unit_test_setup(test_a_restarted_agent_opens_before_it_hears_the_standby, crashed_primary),
        cmocka_unit_test(test_it_waits_for_the_former_primary_only_after_a_switchover),
        cmocka_unit_test_setup(test_nobody_is_expected_once_the_owner_accepts_one_disk, crashed_primary),
        cmocka_unit_test_setup(test_a_restarted_agent_goes_on_waiting, crashed_primary),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
