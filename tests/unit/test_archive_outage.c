/* What a member decides while the archive takes nothing (S231, S125). tests/cluster/archive/test_absent_archive.py uses
 * real servers. */

#include "pgquorum/agent/policy/archive_outage.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define MB(n) ((uint64_t)(n) << 20)

static const struct outage_view desperate = {.waited_ms = OUTAGE_STUCK_MS,
                                             .segment_waits = true,
                                             .consent = true,
                                             .managed = true,
                                             .primary_runs = true,
                                             .wal_disk = {.size = MB(8000), .free = MB(700)},
                                             .unarchived_bytes = MB(5000)};

#define EXPECT_KEPT_IF(change)             \
    do {                                   \
        struct outage_view v = desperate;  \
        v.change;                          \
        assert_false(outage_gives_up(&v)); \
    } while (0)

static void test_wal_is_given_up_only_if_all_holds(void **state)
{
    (void)state;
    assert_true(outage_gives_up(&desperate));
    EXPECT_KEPT_IF(consent = false);
    EXPECT_KEPT_IF(managed = false);
    EXPECT_KEPT_IF(paused = true);
    EXPECT_KEPT_IF(waited_ms = OUTAGE_STUCK_MS - 1);
    EXPECT_KEPT_IF(wal_disk.free = MB(800));
    EXPECT_KEPT_IF(wal_disk = (struct volume){0});
    EXPECT_KEPT_IF(unarchived_bytes = 0);
    EXPECT_KEPT_IF(removable_bytes = MB(16));
}

static void test_wal_is_given_up_for_a_rewind_only_if_that_then_fits(void **state)
{
    struct outage_view v = desperate;

    (void)state;
    v.primary_runs = false;
    v.rewind_waits = true;
    v.rewind_needed_bytes = v.wal_disk.free; /* somebody has made room since the attempt */
    assert_false(outage_gives_up(&v));
    v.rewind_needed_bytes = v.wal_disk.free + v.unarchived_bytes + 1;
    assert_false(outage_gives_up(&v));
    v.rewind_needed_bytes--;
    assert_true(outage_gives_up(&v));
    v.wal_disk.free = MB(2000); /* not short */
    assert_true(outage_gives_up(&v));
    v.consent = false;
    assert_false(outage_gives_up(&v));
}

static void test_wal_is_given_up_for_a_rewind_only_if_its_recovery_gets_room(void **state)
{
    struct outage_view v = desperate;

    (void)state;
    v.primary_runs = false;
    v.rewind_waits = v.disk_full = true;
    v.wal_disk.free = MB(8);
    assert_false(outage_gives_up(&v));
    v.has_reserve = true;
    assert_true(outage_gives_up(&v));
    v.unarchived_bytes = MB(48);
    assert_false(outage_gives_up(&v));
    v.removable_bytes = MB(16);
    assert_true(outage_gives_up(&v));
    v.removable_bytes = MB(64); /* enough for a loan */
    assert_false(outage_gives_up(&v));
    assert_int_equal(outage_loan(&v), MB(32));
}

static void test_a_small_disk_is_short_earlier(void **state)
{
    (void)state;
    assert_true(outage_disk_is_short(&(struct volume){.size = MB(600), .free = MB(127)}));
    assert_false(outage_disk_is_short(&(struct volume){.size = MB(600), .free = MB(128)}));
    assert_false(outage_disk_is_short(&(struct volume){.size = MB(200), .free = MB(50)}));
}

static void test_no_segment_is_forced_until_the_archive_has_caught_up(void **state)
{
    struct outage o = {0};

    (void)state;
    outage_advance(&o, &(struct outage_view){.segment_waits = true, .waited_ms = OUTAGE_STUCK_MS - 1});
    assert_false(o.forces_none);
    outage_advance(&o, &(struct outage_view){.segment_waits = true, .waited_ms = OUTAGE_STUCK_MS});
    assert_true(o.forces_none);
    outage_advance(&o, &(struct outage_view){.segment_waits = true});
    assert_true(o.forces_none);
    outage_advance(&o, &(struct outage_view){.waited_ms = OUTAGE_STUCK_MS}); /* only a kept file waits */
    assert_false(o.forces_none);
}

static void test_shedding_lasts_until_nothing_is_removable(void **state)
{
    struct outage_view v = {.wal_disk = desperate.wal_disk, .removable_bytes = MB(200)};
    struct outage o = {0};

    (void)state;
    outage_advance(&o, &v);
    assert_false(o.sheds); /* the regular checkpoints come in time */
    v.disk_full = true;
    outage_advance(&o, &v);
    assert_true(o.sheds);
    v.disk_full = false;
    v.wal_disk.free = MB(2000);
    assert_true(outage_measures(&o, &v.wal_disk));
    outage_advance(&o, &v);
    assert_true(o.sheds);
    v.removable_bytes = 0;
    outage_advance(&o, &v);
    assert_false(o.sheds);
}

static void test_a_loan_is_covered(void **state)
{
    struct outage_view v = {.disk_full = true, .wal_disk.size = MB(8000), .unarchived_bytes = MB(5000)};

    (void)state;
    v.has_reserve = true;
    assert_int_equal(outage_loan(&v), 0);
    v.removable_bytes = MB(112);
    assert_int_equal(outage_loan(&v), 0);
    v.removable_bytes = MB(400);
    assert_int_equal(outage_loan(&v), MB(200));
    v.primary_runs = true;
    assert_int_equal(outage_loan(&v), 0);
    v.primary_runs = false;
    v.wal_disk.free = MB(4000); /* the data's own disk is the full one */
    assert_int_equal(outage_loan(&v), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_wal_is_given_up_only_if_all_holds),
        cmocka_unit_test(test_wal_is_given_up_for_a_rewind_only_if_that_then_fits),
        cmocka_unit_test(test_wal_is_given_up_for_a_rewind_only_if_its_recovery_gets_room),
        cmocka_unit_test(test_a_small_disk_is_short_earlier),
        cmocka_unit_test(test_no_segment_is_forced_until_the_archive_has_caught_up),
        cmocka_unit_test(test_shedding_lasts_until_nothing_is_removable),
        cmocka_unit_test(test_a_loan_is_covered),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
