#include "pgquorum/agent/policy/lag_legacy.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

enum {
    FORK_LSN = 100,
    RECORDED_LSN = 900,
};

static struct state s;
static struct state_history promotion = {.timeline = 1, .lsn = FORK_LSN, .epoch = 2, .holder = "n2"};

/* n1 has led timeline 1, and n2 has left that for timeline 2. */
static int after_a_failover(void **state)
{
    (void)state;
    s = (struct state){.members = {{.name = "n1", .led_timeline = 1},
                                   {.name = "n2", .led_timeline = 2},
                                   {.name = "n3"}},
                       .members_nr = 3,
                       .history = &promotion,
                       .history_nr = 1,
                       .lock = {.holder = "n2", .epoch = 2, .grant_timeline = 1},
                       .status = {.lsn = RECORDED_LSN, .slots_nr = 1, .slots = {{.name = "n1"}}}};
    return 0;
}

static void grant(const char *member, uint32_t timeline)
{
    snprintf(s.lock.holder, NAME_LEN, "%s", member);
    s.lock.grant_timeline = timeline;
    s.lock.epoch++;
}

static void record(const char *member)
{
    snprintf(s.status.slots[0].name, NAME_LEN, "%s", member);
}

static void test_only_a_position_from_before_the_fork_is_abandoned(void **state)
{
    (void)state;
    assert_int_equal(lag_legacy_recorded_lsn(&s), FORK_LSN);
    grant("n2", 2);
    assert_int_equal(lag_legacy_recorded_lsn(&s), FORK_LSN);
    record("n2");
    assert_int_equal(lag_legacy_recorded_lsn(&s), RECORDED_LSN);

    /* n3 is promoted at the same position, which adds nothing to the history. Then an operator chooses n2. */
    grant("n3", 1);
    s.members[2].led_timeline = 3;
    record("n3");
    grant("n2", 3);
    assert_int_equal(lag_legacy_recorded_lsn(&s), RECORDED_LSN);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_only_a_position_from_before_the_fork_is_abandoned, after_a_failover),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
