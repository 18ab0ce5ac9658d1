#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/reason.h"
#include "pgquorum/agent/primary_change.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

static struct change_watch watch;
static struct state_lock lock;
static struct member_status holder;
static struct change_input in;
static struct primary_change change;

/* The holder's status is fresh unless the lock is being revoked. */
static bool step(uint64_t after_ms, enum lock_phase phase, enum pg_state state)
{
    in.now_ms += after_ms;
    lock.phase = phase;
    holder.state = state;
    if (phase != LOCK_SEALED)
        in.heard_ms = in.now_ms;
    return change_watch_step(&watch, &in, &change);
}

static void grant(const char *name)
{
    snprintf(lock.holder, sizeof(lock.holder), "%s", name);
    holder.epoch = ++lock.epoch;
    holder.timeline++;
    lock.released = false;
    in.request = REQUEST_NONE;
}

static int setup(void **state)
{
    (void)state;
    watch = (struct change_watch){0};
    lock = (struct state_lock){0};
    holder = (struct member_status){.role = ROLE_PRIMARY};
    in = (struct change_input){.now_ms = 1000, .lock = &lock, .holder = &holder};
    grant("a");
    assert_false(step(0, LOCK_HELD, PG_STARTING));
    assert_false(step(0, LOCK_HELD, PG_RUNNING));
    return 0;
}

static void assert_change(enum change_cause cause, const uint64_t phase_ms[CHANGE_PHASES])
{
    assert_int_equal(change.cause, cause);
    assert_memory_equal(change.phase_ms, phase_ms, sizeof(change.phase_ms));
}

static void test_lost_host(void **state)
{
    (void)state;
    assert_false(step(2000, LOCK_SEALED, PG_RUNNING));
    assert_false(step(1000, LOCK_FREE, PG_RUNNING));
    grant("b");
    assert_false(step(30, LOCK_HELD, PG_STARTING));
    assert_true(step(70, LOCK_HELD, PG_RUNNING));
    assert_change(CAUSE_LEASE_EXPIRED, (uint64_t[]){2000, 1000, 30, 70, 0});
    assert_string_equal(change.from, "a");
    assert_string_equal(change.to, "b");
    assert_true(change.from_timeline == 1 && change.timeline == 2 && !change.routed);
    assert_false(step(1, LOCK_HELD, PG_RUNNING));
}

static void test_a_switchover_names_the_fault_that_it_was_made_for(void **state)
{
    const char *const faults[] = {NULL, "its disk was full", "it refused every session"};

    for (unsigned i = 0; i < 3; i++) {
        setup(state);
        in.request = REQUEST_SWITCHOVER;
        holder.obstacles = i == 1 ? OBSTACLE_BIT(OBSTACLE_DISK_FULL) : 0;
        in.fault = i == 2 ? faults[i] : NULL;
        assert_false(step(10, LOCK_HELD, PG_STOPPING));
        grant("b");
        in.fault = NULL;
        holder.obstacles = OBSTACLE_BIT(OBSTACLE_DISK_FULL); /* the successor's does not count */
        assert_false(step(10, LOCK_HELD, PG_STARTING));
        assert_true(step(10, LOCK_HELD, PG_RUNNING));
        if (faults[i] == NULL)
            assert_null(change.fault);
        else
            assert_string_equal(change.fault, faults[i]);
    }
}

static void test_a_missed_change_is_not_new(void **state)
{
    for (int missed = 0; missed <= 1; missed++) {
        setup(state);
        in.quorum = true;
        assert_false(step(1000, LOCK_HELD, PG_RUNNING));
        in.quorum = false;
        assert_false(step(60000, LOCK_HELD, PG_STOPPED));
        in.quorum = true; /* without the majority, the others could either go on or not */
        in.newest_ms = in.now_ms;
        in.newest_epoch = lock.epoch + (uint64_t)missed;
        assert_false(step(1000, LOCK_HELD, PG_STOPPED));
        assert_false(step(10, LOCK_FREE, PG_STOPPED));
        grant("b");
        assert_false(step(10, LOCK_HELD, PG_STARTING));
        assert_int_equal(step(10, LOCK_HELD, PG_RUNNING), !missed);
    }
}

static void test_switchover_and_route(void **state)
{
    (void)state;
    in.request = REQUEST_SWITCHOVER;
    assert_false(step(500, LOCK_HELD, PG_STOPPING));
    lock.released = true;
    assert_false(step(50, LOCK_FREE, PG_STOPPED));
    grant("b");
    in.route = ROUTE_PENDING;
    assert_false(step(5, LOCK_HELD, PG_STARTING));
    assert_false(step(60, LOCK_HELD, PG_RUNNING));
    in.route = ROUTE_DONE;
    assert_true(step(8, LOCK_HELD, PG_RUNNING));
    assert_change(CAUSE_SWITCHOVER, (uint64_t[]){0, 50, 5, 60, 8});
}

/* A node that applies the log late sees the primary stop, and then the request, the release and the grant at once. */
static void test_switchover_whose_request_was_never_seen(void **state)
{
    (void)state;
    assert_false(step(500, LOCK_HELD, PG_STOPPING));
    grant("b");
    in.granted_request = 7;
    assert_false(step(55, LOCK_HELD, PG_STARTING));
    assert_true(step(60, LOCK_HELD, PG_RUNNING));
    assert_int_equal(change.cause, CAUSE_SWITCHOVER);

    assert_false(step(500, LOCK_HELD, PG_STOPPING));
    grant("a");
    assert_false(step(55, LOCK_HELD, PG_STARTING));
    assert_true(step(60, LOCK_HELD, PG_RUNNING));
    assert_int_equal(change.cause, CAUSE_STOP);
}

static void test_crash_with_a_failed_candidate_and_no_route(void **state)
{
    (void)state;
    assert_false(step(500, LOCK_HELD, PG_CRASHED));
    assert_false(step(40, LOCK_FREE, PG_STOPPED));
    grant("b");
    assert_false(step(5, LOCK_HELD, PG_STARTING));
    assert_false(step(900, LOCK_FREE, PG_STOPPED));
    grant("c");
    in.route = ROUTE_PENDING;
    assert_false(step(6, LOCK_HELD, PG_STARTING));
    assert_false(step(60, LOCK_HELD, PG_RUNNING));
    assert_true(step(10000, LOCK_HELD, PG_RUNNING));
    assert_change(CAUSE_CRASH, (uint64_t[]){0, 40, 11, 960, 0});
    assert_false(change.routed);
}

static void test_the_checkpoint_before_a_switchover_does_not_count(void **state)
{
    (void)state;
    in.request = REQUEST_SWITCHOVER;
    holder.still_open = true;
    for (unsigned second = 0; second < 30; second++)
        assert_false(step(1000, LOCK_HELD, PG_STOPPING));
    holder.still_open = false;
    assert_false(step(500, LOCK_HELD, PG_STOPPING));
    assert_false(step(50, LOCK_FREE, PG_STOPPED));
    grant("b");
    assert_false(step(5, LOCK_HELD, PG_STARTING));
    assert_true(step(60, LOCK_HELD, PG_RUNNING));
    assert_change(CAUSE_SWITCHOVER, (uint64_t[]){0, 50, 5, 60, 0});
}

/* Without a majority nobody revokes the lock, so the first news is the primary's own report. */
static void test_the_absence_of_a_primary_that_returns_counts(void **state)
{
    (void)state;
    assert_false(step(90000, LOCK_HELD, PG_CRASHED));
    assert_false(step(40, LOCK_FREE, PG_STOPPED));
    grant("b");
    assert_false(step(5, LOCK_HELD, PG_STARTING));
    assert_true(step(60, LOCK_HELD, PG_RUNNING));
    assert_change(CAUSE_LEASE_EXPIRED, (uint64_t[]){90000, 40, 5, 60, 0});
}

static void test_a_stop_at_the_end_of_the_lease_is_no_crash(void **state)
{
    (void)state;
    snprintf(holder.reason_code, sizeof(holder.reason_code), "%s", reason_name(REASON_lease_expiring));
    assert_false(step(500, LOCK_HELD, PG_STOPPING));
    assert_false(step(10, LOCK_HELD, PG_CRASHED));
    assert_false(step(40, LOCK_FREE, PG_STOPPED));
    grant("b");
    assert_false(step(5, LOCK_HELD, PG_STARTING));
    assert_true(step(60, LOCK_HELD, PG_RUNNING));
    assert_int_equal(change.cause, CAUSE_LEASE_EXPIRED);
}

static void test_what_is_no_change(void **state)
{
    (void)state;
    assert_false(step(10, LOCK_HELD, PG_CRASHED));
    assert_false(step(10, LOCK_HELD, PG_RUNNING));
    assert_false(step(10, LOCK_FREE, PG_STOPPED));
    grant("a");
    assert_false(step(10, LOCK_HELD, PG_STARTING));
    assert_false(step(10, LOCK_HELD, PG_RUNNING));
    grant("b"); /* while this node was cut off */
    assert_false(step(60000, LOCK_HELD, PG_RUNNING));
    assert_int_equal(watch.state, WATCH_SERVING);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_lost_host, setup),
        cmocka_unit_test_setup(test_a_switchover_names_the_fault_that_it_was_made_for, setup),
        cmocka_unit_test_setup(test_a_missed_change_is_not_new, setup),
        cmocka_unit_test_setup(test_switchover_and_route, setup),
        cmocka_unit_test_setup(test_switchover_whose_request_was_never_seen, setup),
        cmocka_unit_test_setup(test_crash_with_a_failed_candidate_and_no_route, setup),
        cmocka_unit_test_setup(test_the_checkpoint_before_a_switchover_does_not_count, setup),
        cmocka_unit_test_setup(test_the_absence_of_a_primary_that_returns_counts, setup),
        cmocka_unit_test_setup(test_a_stop_at_the_end_of_the_lease_is_no_crash, setup),
        cmocka_unit_test_setup(test_what_is_no_change, setup),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
