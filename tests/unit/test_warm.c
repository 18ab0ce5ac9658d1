/* When a standby warms its caches (warm.h). */

#include "pgquorum/agent/policy/warm.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { STEP_MS = 500, DAY_MS = 24 * 3600 * 1000 };

static struct warm_schedule schedule;
static struct warm_source source;
static uint64_t now_ms;

static int setup(void **state)
{
    (void)state;
    schedule = (struct warm_schedule){0};
    source = (struct warm_source){.epoch = 1, .intake = 1, .postmaster_us = 1};
    now_ms = 1;
    return 0;
}

/* The number of rounds in that time. */
static uint64_t rounds(uint64_t for_ms, bool churns, const struct warm_result *result, unsigned standbys)
{
    uint64_t n = 0;

    for (uint64_t end_ms = now_ms + for_ms; now_ms < end_ms; now_ms += STEP_MS) {
        source.intake += churns;
        if (!warm_due(&schedule, &source, now_ms))
            continue;
        n++;
        schedule.loaded = source;
        now_ms += result != NULL ? result->list_ms + result->load_ms : 0;
        warm_ended(&schedule, result, standbys, now_ms);
    }
    return n;
}

static void test_an_idle_cluster_does_no_work(void **state)
{
    const struct warm_result result = {.list_ms = 100, .load_ms = 1000};

    (void)state;
    source.intake = 0;
    assert_int_equal(rounds(DAY_MS, false, &result, 1), 0);
    source.intake = 7;
    assert_int_equal(rounds(DAY_MS, false, &result, 1), 1);
    source.intake = 1; /* the statistics were reset */
    assert_int_equal(rounds(DAY_MS, false, &result, 1), 1);
    source.postmaster_us++;
    assert_int_equal(rounds(DAY_MS, false, &result, 1), 1);
}

static void test_a_new_primary_is_left_alone_at_first(void **state)
{
    const struct warm_result result = {.list_ms = 100, .load_ms = 1000};

    (void)state;
    assert_int_equal(rounds(WARM_SETTLE_MS, false, &result, 1), 0); /* as a former primary: no epoch yet */
    assert_int_equal(rounds(DAY_MS, false, &result, 1), 1);
    source.epoch++;
    assert_int_equal(rounds(WARM_SETTLE_MS, false, &result, 1), 0);
    assert_int_equal(rounds(STEP_MS, false, &result, 1), 1);
}

static void test_a_changing_cache_costs_a_bounded_share(void **state)
{
    for (unsigned standbys = 1; standbys <= 30; standbys += 29) {
        for (uint64_t list_ms = 1; list_ms <= 500; list_ms *= 7) {
            const struct warm_result result = {.list_ms = list_ms, .load_ms = 10 * list_ms};
            uint64_t n;

            setup(state);
            assert_true(rounds(30000, true, &result, 1) >= 3); /* a sudden change is followed at once */
            n = rounds(DAY_MS, true, &result, standbys);
            assert_true(n > 24);
            assert_true((n - 1) * result.list_ms * standbys * WARM_PRIMARY_SHARE <= DAY_MS + WARM_CREDIT_MS);
            assert_true((n - 1) * result.load_ms * WARM_OWN_SHARE <= DAY_MS + WARM_CREDIT_MS);
        }
    }
}

static void test_errors_and_a_missing_module_are_retried_rarely(void **state)
{
    assert_in_range(rounds(WARM_SETTLE_MS + 10000, false, NULL, 1), 2, 3);
    assert_in_range(rounds(DAY_MS, false, NULL, 1), 24, 36);
    setup(state);
    assert_int_equal(rounds(DAY_MS, true, &(struct warm_result){.no_module = true}, 1), 24);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_an_idle_cluster_does_no_work, setup),
        cmocka_unit_test_setup(test_a_new_primary_is_left_alone_at_first, setup),
        cmocka_unit_test_setup(test_a_changing_cache_costs_a_bounded_share, setup),
        cmocka_unit_test_setup(test_errors_and_a_missing_module_are_retried_rarely, setup),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
