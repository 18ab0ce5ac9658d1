#include "pgquorum/agent/followed_import.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/timeline.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

/* The import began on timeline 2. The primary is on 5, after two promotions that kept all rows. */
static struct pg_history_line forks[3];
static struct state_history lines[3];
static struct state state;
static struct import_facts facts;
static json_t *record;

static int set_up(void **unused)
{
    static const uint32_t timelines[] = {1, 2, 4};

    (void)unused;
    for (unsigned i = 0; i < LENGTH_OF(forks); i++) {
        forks[i] = (struct pg_history_line){timelines[i], 100 * (i + 1), HISTORY_PROMOTION_REASON};
        lines[i] = (struct state_history){.timeline = timelines[i], .lsn = forks[i].lsn};
    }
    state = (struct state){.history = lines, .history_nr = LENGTH_OF(lines)};
    record = json_pack("{s:s, s:s, s:i, s:s}", "phase", IMPORT_PHASE_FOLLOWING, "system", "7000000000000000001",
                       "timeline", 2, "cluster", "ours");
    facts = (struct import_facts){.record = record,
                                  .cluster = "ours",
                                  .system_id = 7000000000000000001,
                                  .timeline = 5,
                                  .forks = forks,
                                  .forks_nr = LENGTH_OF(forks),
                                  .state = &state};
    return 0;
}

static int tear_down(void **unused)
{
    (void)unused;
    json_decref(record);
    return 0;
}

static void test_only_later_promotions_count(void **unused)
{
    (void)unused;
    assert_int_equal(import_state(&facts), IMPORT_FOLLOWING);
    lines[0].unsure = true;
    snprintf(forks[0].reason, sizeof(forks[0].reason), "restore by pgquorum");
    assert_int_equal(import_state(&facts), IMPORT_FOLLOWING);
    facts.timeline = 2;
    facts.forks_nr = 1;
    assert_int_equal(import_state(&facts), IMPORT_FOLLOWING);
}

static void test_a_promotion_that_may_have_lost_rows(void **unused)
{
    (void)unused;
    for (unsigned i = 1; i < LENGTH_OF(lines); i++) {
        lines[i].unsure = true;
        assert_int_equal(import_state(&facts), IMPORT_LACKS_ROWS);
        lines[i].unsure = false;
        lines[i].may_lack_rows = true;
        assert_int_equal(import_state(&facts), IMPORT_LACKS_ROWS);
        lines[i].may_lack_rows = false;
    }
}

static void test_a_promotion_without_its_record(void **unused)
{
    (void)unused;
    state.history_nr = 2;
    assert_int_equal(import_state(&facts), IMPORT_UNCERTAIN);
    state.history_nr = 3;
    lines[1].lsn++; /* of another branch */
    assert_int_equal(import_state(&facts), IMPORT_LACKS_ROWS);
}

static void test_a_restored_copy_in_any_phase(void **unused)
{
    static const char *const phases[] = {IMPORT_PHASE_COPYING, IMPORT_PHASE_FOLLOWING, IMPORT_PHASE_STOPPED,
                                         IMPORT_PHASE_FINISHED};

    (void)unused;
    EACH_OF(phases, LENGTH_OF(phases), phase) {
        struct import_facts other_cluster = facts, upgraded = facts, unrelated = facts;

        json_add_text(record, "phase", *phase);
        other_cluster.cluster = "theirs";
        upgraded.system_id++;
        unrelated.forks_nr = 1;
        assert_int_equal(import_state(&other_cluster), IMPORT_RESTORED);
        assert_int_equal(import_state(&upgraded), IMPORT_RESTORED);
        assert_int_equal(import_state(&unrelated), IMPORT_RESTORED);
    }
    snprintf(forks[2].reason, sizeof(forks[2].reason), "restore by pgquorum");
    assert_int_equal(import_state(&facts), IMPORT_RESTORED);
}

static void test_the_other_phases_need_their_command(void **unused)
{
    (void)unused;
    json_add_text(record, "phase", IMPORT_PHASE_COPYING);
    assert_int_equal(import_state(&facts), IMPORT_INTERRUPTED);
    json_add_text(record, "phase", IMPORT_PHASE_FINISHED);
    assert_int_equal(import_state(&facts), IMPORT_FINISHED);
    facts.attended = true;
    assert_int_equal(import_state(&facts), IMPORT_AT_WORK);
}

/* Judges one answer of the agent's query, after those before it. */
static bool is_steady(json_t **before, int worker, int received, bool busy)
{
    json_t *rows =
        json_pack("[{s:s, s:i, s:i, s:b}]", "name", "a", "worker", worker, "received", received, "busy", busy);

    imports_judge_progress(rows, *before);
    json_replace(before, rows);
    return member_flag(json_array_get(rows, 0), "steady");
}

static void test_a_worker_is_judged_by_its_progress(void **unused)
{
    json_auto_t *rows = NULL;

    (void)unused;
    assert_true(is_steady(&rows, 1, 100, true));
    assert_true(is_steady(&rows, 1, 100, true)); /* a long transaction */
    assert_false(is_steady(&rows, 0, 0, false));
    assert_false(is_steady(&rows, 2, 90, false));
    assert_false(is_steady(&rows, 2, 100, true)); /* the same transaction again */
    assert_true(is_steady(&rows, 2, 101, true));
    assert_true(is_steady(&rows, 3, 101, false)); /* a new worker beside an idle source */
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_only_later_promotions_count),         TEST(test_a_promotion_that_may_have_lost_rows),
        TEST(test_a_promotion_without_its_record),      TEST(test_a_restored_copy_in_any_phase),
        TEST(test_the_other_phases_need_their_command), TEST(test_a_worker_is_judged_by_its_progress),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
