/* How long a planned stop waits for the open transactions (S300, L50). */

#include "pgquorum/agent/policy/drain.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { BEGAN_MS = 50000 };

static struct drain drain;

static int begin(void **state)
{
    (void)state;
    return drain_begin(&drain, BEGAN_MS) != DRAIN_END_LONG;
}

static enum drain_step at(uint64_t ms, unsigned open, unsigned waiting, uint64_t confirmed)
{
    return drain_next(&drain, &(struct drain_look){open, waiting, confirmed}, BEGAN_MS + ms);
}

static void test_it_ends_with_the_last_transaction(void **state)
{
    (void)state;
    assert_int_equal(at(1, 3, 1, 7), DRAIN_LOOK);
    assert_int_equal(at(9, 0, 0, 8), DRAIN_DONE);
}

/* A standby that advances is no reason to wait while no commit needs it. */
static void test_open_transactions_have_a_deadline(void **state)
{
    (void)state;
    assert_int_equal(at(DRAIN_SHORT_MS - 1, 2, 0, 7), DRAIN_LOOK);
    assert_int_equal(at(DRAIN_SHORT_MS, 2, 0, 8), DRAIN_END_ALL);
    assert_int_equal(at(2 * DRAIN_SHORT_MS - 1, 1, 0, 9), DRAIN_END_ALL);
    assert_int_equal(at(2 * DRAIN_SHORT_MS, 1, 0, 10), DRAIN_DONE);
}

static void test_a_commit_at_the_deadline_is_awaited(void **state)
{
    (void)state;
    assert_int_equal(at(DRAIN_SHORT_MS, 1, 0, 7), DRAIN_END_ALL);
    assert_int_equal(at(2 * DRAIN_SHORT_MS, 1, 1, 7), DRAIN_END_ALL);
    assert_int_equal(at(2 * DRAIN_SHORT_MS + DRAIN_STANDBY_MS - 1, 1, 1, 7), DRAIN_END_ALL);
    assert_int_equal(at(2 * DRAIN_SHORT_MS + DRAIN_STANDBY_MS, 1, 1, 7), DRAIN_DONE);
}

static void test_commits_are_awaited_while_a_standby_advances(void **state)
{
    uint64_t ms;

    (void)state;
    for (ms = 500; ms < DRAIN_LIMIT_MS; ms += 500)
        assert_int_equal(at(ms, 2, 1, ms), ms % DRAIN_SHORT_MS == 0 ? DRAIN_END_LONG : DRAIN_LOOK);
    for (; ms < DRAIN_LIMIT_MS + DRAIN_SHORT_MS; ms += 500)
        assert_int_equal(at(ms, 1, 1, ms), DRAIN_END_ALL);
    assert_int_equal(at(ms, 1, 1, ms), DRAIN_DONE);
}

static void test_a_released_commit_gives_others_their_time(void **state)
{
    (void)state;
    assert_int_equal(at(1, 2, 1, 7), DRAIN_LOOK);
    assert_int_equal(at(1500, 2, 1, 7), DRAIN_END_LONG);
    assert_int_equal(at(1600, 1, 0, 8), DRAIN_LOOK);
    assert_int_equal(at(1600 + DRAIN_SHORT_MS, 1, 0, 8), DRAIN_END_ALL);
}

static void test_no_standby_is_not_awaited(void **state)
{
    (void)state;
    assert_int_equal(at(0, 1, 1, 0), DRAIN_LOOK);
    assert_int_equal(at(DRAIN_STANDBY_MS, 1, 1, 0), DRAIN_END_ALL);
    assert_int_equal(at(DRAIN_STANDBY_MS + DRAIN_EVERY_MS, 1, 1, 0), DRAIN_DONE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_it_ends_with_the_last_transaction, begin),
        cmocka_unit_test_setup(test_open_transactions_have_a_deadline, begin),
        cmocka_unit_test_setup(test_a_commit_at_the_deadline_is_awaited, begin),
        cmocka_unit_test_setup(test_commits_are_awaited_while_a_standby_advances, begin),
        cmocka_unit_test_setup(test_a_released_commit_gives_others_their_time, begin),
        cmocka_unit_test_setup(test_no_standby_is_not_awaited, begin),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
