/* Which backup_label may be cancelled. test_wal_e.py has real crashes and restores. */

#include "pgdata/files/backup_label.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

/* The server starts at 100, the backup at 200, and the last checkpoint before the crash ends at 300. */
static const struct label_evidence crashed = {
    .exclusive = true,
    .label_as_written = true,
    .started = 100,
    .label_changed = 200,
    .control_changed = 300,
    .control_stamp = 300,
};

static void test_a_crashed_primary_loses_its_label(void **state)
{
    struct label_evidence evidence = crashed;

    (void)state;
    assert_true(label_is_left_over(&evidence));
    evidence.control_stamp = evidence.control_changed = 199; /* no checkpoint since the backup's own */
    assert_true(label_is_left_over(&evidence));
}

static void test_a_copy_keeps_its_label(void **state)
{
    struct label_evidence over_old_data = crashed, at_once = crashed, without_options = crashed, with_times = crashed;

    (void)state;
    over_old_data.label_changed = over_old_data.control_changed = 400;
    assert_false(label_is_left_over(&over_old_data));
    at_once.started = at_once.label_changed = 300;
    assert_false(label_is_left_over(&at_once));
    without_options.started = 0;
    assert_false(label_is_left_over(&without_options));
    with_times.label_as_written = false;
    assert_false(label_is_left_over(&with_times));
}

static void test_snapshots_of_several_volumes_keep_their_label(void **state)
{
    struct label_evidence snapshots = crashed;

    (void)state;
    snapshots.has_tablespaces = true;
    assert_false(label_is_left_over(&snapshots));
}

static void test_a_recovery_keeps_its_label(void **state)
{
    struct label_evidence snapshot = crashed, rewound = crashed, older_than_the_start = crashed;

    (void)state;
    snapshot.has_signal = true;
    assert_false(label_is_left_over(&snapshot));
    rewound.exclusive = false;
    assert_false(label_is_left_over(&rewound));
    older_than_the_start.label_changed = 50;
    assert_false(label_is_left_over(&older_than_the_start));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_crashed_primary_loses_its_label),
        cmocka_unit_test(test_a_copy_keeps_its_label),
        cmocka_unit_test(test_snapshots_of_several_volumes_keep_their_label),
        cmocka_unit_test(test_a_recovery_keeps_its_label),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
