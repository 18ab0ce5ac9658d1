/* A rewind or base backup waits until another standby has this member's commits (S281). */

#include "pgquorum/agent/policy/eligibility.h"
#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { FORK_LSN = 5000 };

static struct scene s;
static struct ha_peer *primary, *other;

static bool waits_after(uint64_t ms)
{
    s.v.now_ms += ms;
    repair_wait_advance(&s.v.repair, &s.v, false);
    return decide(&s).code == REASON_repair_awaits_copy;
}

/* n1 has diverged from the primary n2, and is stopped. The standby n3 has not reached the fork. */
static int diverged(void **state)
{
    (void)state;
    scene_init(&s);
    s.dynconf.sync_mode = SYNC_QUORUM;
    s.v.raft.recorded = true;
    s.v.lock.phase = LOCK_HELD;
    strcpy(s.v.lock.holder, "n2");
    s.pg.run = PG_RUN_NONE;
    s.pg.control = (struct pg_control){.valid = true, .timeline = 2};
    s.pg.timeline = 2;
    s.v.rejoin.divergence = PG_FOUND_DIVERGED;
    s.v.rejoin.check_epoch = s.v.lock.epoch;
    s.v.rejoin.fork_lsn = FORK_LSN;
    primary = scene_peer(&s, "n2");
    other = scene_peer(&s, "n3");
    primary->primary = primary->sync_primary = primary->grants_reinit = other->counts = true;
    primary->streaming = false;
    primary->epoch = s.v.lock.epoch;
    primary->lsn = other->lag_reference_lsn = 9000;
    return 0;
}

static void test_it_waits_for_the_wal_up_to_the_fork(void **state)
{
    (void)state;
    other->lsn = FORK_LSN - 1;
    assert_true(waits_after(0));
    other->lsn = FORK_LSN;
    other->timeline = 1; /* its WAL at that position may be other WAL */
    assert_true(waits_after(1));
    other->timeline = primary->timeline;
    assert_false(waits_after(1));
    assert_int_equal(decide(&s).role, HA_REWIND);
}

static void test_it_does_not_wait_for_the_replay_of_that_wal(void **state)
{
    (void)state;
    other->streaming = primary->grants_reinit = false;
    other->timeline = s.pg.timeline;
    other->lsn = FORK_LSN - 1;
    assert_true(waits_after(0));
    other->lsn = FORK_LSN;
    assert_false(waits_after(0));
    other->lsn = FORK_LSN + 1; /* it has diverged too, and may begin its own rewind just now */
    assert_true(waits_after(0));
    primary->grants_reinit = true;
    assert_false(waits_after(0));
}

static void test_it_waits_while_the_standby_advances(void **state)
{
    (void)state;
    other->streaming = false;
    assert_true(waits_after(0));
    for (unsigned i = 0; i < 5; i++) {
        other->replayed_lsn++;
        assert_true(waits_after(REPAIR_QUIET_MS - 1));
    }
    assert_true(waits_after(REPAIR_QUIET_MS - 1));
    assert_false(waits_after(1));
}

static void test_it_goes_on_waiting_while_the_lock_is_sealed(void **state)
{
    (void)state;
    assert_true(waits_after(0));
    s.v.lock.phase = LOCK_SEALED;
    assert_true(waits_after(1));
}

static void test_it_waits_for_a_late_status(void **state)
{
    other->fresh = false;
    s.v.raft.ready_since_ms = s.v.now_ms;
    assert_true(waits_after(REPAIR_LATE_MS - 1));
    assert_false(waits_after(1));

    diverged(state);
    other->fresh = false;
    other->silent_ms = s.v.now_ms;
    assert_true(waits_after(REPAIR_LATE_MS - 1));
    assert_false(waits_after(1));
}

static void test_it_does_not_wait_in_vain(void **state)
{
    other->fresh = false;
    assert_false(waits_after(0));

    diverged(state);
    other->counts = false;
    assert_false(waits_after(0));

    diverged(state);
    s.dynconf.sync_mode = SYNC_OFF;
    assert_false(waits_after(0));
}

static void test_of_two_repairs_the_one_with_the_turn_goes_first(void **state)
{
    (void)state;
    other->obstacles = OBSTACLE_BIT(OBSTACLE_DIVERGED);
    other->lsn = FORK_LSN + 1;
    primary->grants_reinit = false;
    assert_true(waits_after(0));
    other->task_bytes++;
    assert_true(waits_after(REPAIR_QUIET_MS - 1));
    assert_true(waits_after(REPAIR_QUIET_MS - 1));
    primary->grants_reinit = true;
    assert_false(waits_after(0));
}

static void test_reinit_waits_until_the_set_needs_no_vote_of_this_member(void **state)
{
    (void)state;
    s.v.rejoin.divergence = PG_FOUND_SAME;
    s.pg.run = PG_RUN_UP;
    s.v.asked.reinit = s.v.sync.member = s.pg.receiver_streaming = true;
    assert_true(waits_after(0));
    s.pg.received_lsn++; /* it has confirmed another commit */
    assert_true(waits_after(10000));
    s.v.sync.member = false;
    assert_true(waits_after(1));
    assert_true(waits_after(10000));
    other->lsn++;
    assert_false(waits_after(1));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_it_waits_for_the_wal_up_to_the_fork, diverged),
        cmocka_unit_test_setup(test_it_does_not_wait_for_the_replay_of_that_wal, diverged),
        cmocka_unit_test_setup(test_it_waits_while_the_standby_advances, diverged),
        cmocka_unit_test_setup(test_it_goes_on_waiting_while_the_lock_is_sealed, diverged),
        cmocka_unit_test_setup(test_it_waits_for_a_late_status, diverged),
        cmocka_unit_test_setup(test_it_does_not_wait_in_vain, diverged),
        cmocka_unit_test_setup(test_of_two_repairs_the_one_with_the_turn_goes_first, diverged),
        cmocka_unit_test_setup(test_reinit_waits_until_the_set_needs_no_vote_of_this_member, diverged),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
