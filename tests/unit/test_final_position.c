/* Whether a successor has a stopped primary's last WAL (S20). */

#include "pgquorum/agent/policy/final_position.h"
#include "pgquorum/agent/policy/view.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

/* A WAL switch at 1000 precedes the shutdown checkpoint. */
static const struct final_position shutdown_end = {.timeline = 3, .lsn = 1000, .checkpoint_lsn = 2040};

static enum last_wal_share share(struct ha_peer standby)
{
    return last_wal_share(&shutdown_end, &standby);
}

static void test_commits_end_before_the_checkpoint(void **state)
{
    (void)state;
    assert_int_equal(share((struct ha_peer){.timeline = 3, .lsn = 992}), LACKS_COMMITS);
    assert_int_equal(share((struct ha_peer){.timeline = 3, .lsn = 1000}), HAS_COMMITS);
    assert_int_equal(share((struct ha_peer){.timeline = 3, .lsn = 2040}), HAS_COMMITS);
    assert_int_equal(share((struct ha_peer){.timeline = 3, .lsn = 2160}), HAS_ALL_WAL);
    assert_int_equal(share((struct ha_peer){.timeline = 3, .stop_lsn = 2040}), HAS_ALL_WAL);
    assert_int_equal(share((struct ha_peer){.timeline = 3, .stop_lsn = 500}), LACKS_COMMITS);
}

static void test_another_timeline_has_nothing(void **state)
{
    (void)state;
    assert_int_equal(share((struct ha_peer){.timeline = 2, .lsn = 9000}), LACKS_COMMITS);
    assert_int_equal(share((struct ha_peer){.timeline = 4, .lsn = 9000}), LACKS_COMMITS);
    assert_int_equal(share((struct ha_peer){.lsn = 9000}), LACKS_COMMITS);
}

static void test_an_unknown_end_proves_nothing(void **state)
{
    const struct final_position unknown = {.timeline = 3};

    (void)state;
    assert_int_equal(last_wal_share(&unknown, &(struct ha_peer){.timeline = 3, .lsn = 9}), LACKS_COMMITS);
}

static void test_only_replay_counts_after_a_crash(void **state)
{
    const struct final_position tail = {.timeline = 3, .lsn = 1000, .needs_replay = true};
    struct ha_peer standby = {.timeline = 3, .lsn = 9000, .replayed_lsn = 992};

    (void)state;
    assert_int_equal(last_wal_share(&tail, &standby), LACKS_COMMITS);
    standby.replayed_lsn = 1000;
    assert_int_equal(last_wal_share(&tail, &standby), HAS_ALL_WAL);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_commits_end_before_the_checkpoint),
        cmocka_unit_test(test_another_timeline_has_nothing),
        cmocka_unit_test(test_an_unknown_end_proves_nothing),
        cmocka_unit_test(test_only_replay_counts_after_a_crash),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
