/* When a member takes a new base backup by itself, and how failed ones are repeated. */

#include "scene.h"

#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/policy/replace_gate.h"
#include "pgquorum/base/array.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

static struct scene s;
static struct ha_peer *primary, *other;

static void step(struct ha_event e)
{
    e.now_ms = s.v.now_ms;
    auto_reinit_advance(&s.v.reinit, &s.v, &e);
    outcomes_advance(&s.v.last, &s.v, &e);
}

static struct ha_plan after(uint64_t ms)
{
    s.v.now_ms += ms;
    s.pg.query_ms = s.v.now_ms;
    step((struct ha_event){.kind = EVENT_VIEW});
    return decide(&s);
}

static void compare(bool awaited, bool delayed)
{
    struct pg_result result = {.finding = PG_FOUND_SAME, .wal_gone = true, .wal_awaited = awaited, .delayed = delayed};

    s.v.rejoin.divergence = PG_FOUND_SAME;
    s.v.rejoin.wal_gone_lsn = s.pg.replayed_lsn;
    s.v.rejoin.check_epoch = s.v.lock.epoch;
    step((struct ha_event){.kind = EVENT_SUCCEEDED, .operation = PG_ORDER_CHECK_DIVERGENCE, .result = &result});
}

/* n1 is far behind the primary n2, which would grant a base backup, and behind the standby n3. */
static int setup(void **state)
{
    (void)state;
    scene_init(&s);
    s.dynconf.auto_reinit_per_day = 2;
    s.v.wall_us = UINT64_C(1) << 50;
    s.v.raft.recorded = true;
    s.v.lock.phase = LOCK_HELD;
    strcpy(s.v.lock.holder, "n2");
    primary = scene_peer(&s, "n2");
    other = scene_peer(&s, "n3");
    primary->primary = primary->grants_reinit = true;
    primary->streaming = false;
    primary->epoch = s.v.lock.epoch;
    primary->lsn = other->lsn = 9000;
    after(0);
    return 0;
}

static struct ha_plan confirm(bool awaited, bool delayed)
{
    compare(awaited, delayed);
    assert_int_equal(after(0).role, HA_FOLLOW);
    assert_int_equal(after(30000).role, HA_FOLLOW);
    compare(awaited, delayed);
    return after(0);
}

static void interrupt_rewind(void)
{
    s.pg.run = PG_RUN_NONE;
    s.pg.data = PG_DATA_HALF;
    s.pg.half_rewound = true;
}

static void test_wal_is_fetched_from_another_standby(void **state)
{
    (void)state;
    compare(true, false);
    assert_string_equal(after(0).upstream.name, "n3");
    for (unsigned i = 0; i < 7; i++) {
        s.pg.received_lsn += 1000;
        assert_string_equal(after(9000).upstream.name, "n3");
    }
    s.pg.received_lsn = other->lsn;
    assert_string_equal(after(1000).upstream.name, "n2");
    assert_int_equal(s.v.reinit.lack, LACK_NONE);
}

static void test_unobtainable_wal(void **state)
{
    struct ha_plan plan = confirm(true, false);

    (void)state;
    assert_int_equal(plan.role, HA_CLONE);
    assert_true(plan.automatic && plan.may_replace);
    scene_peer(&s, "n4")->lsn = 9000; /* it was down, and may have the WAL */
    assert_int_equal(after(0).code, REASON_fetching_wal);
    assert_int_equal(after(10000).role, HA_CLONE);
    s.pg.replayed_lsn++; /* restore_command has delivered */
    assert_int_equal(after(0).role, HA_FOLLOW);
}

/* Its WAL receiver has ended, and PostgreSQL starts the next one only when the backlog is replayed. */
static void test_standby_that_replays_a_backlog(void **state)
{
    (void)state;
    s.pg.received_lsn = s.pg.replayed_lsn + 100;
    for (unsigned i = 0; i < 4; i++) {
        compare(true, false);
        assert_int_equal(after(0).role, HA_FOLLOW);
        s.pg.replayed_lsn++;
        assert_int_equal(after(30000).role, HA_FOLLOW);
    }
}

static void test_archive_gets_more_time(void **state)
{
    (void)state;
    s.pg.archive_recovery = true;
    assert_int_equal(confirm(true, false).code, REASON_auto_reinit_waiting);
    after(90000);
    compare(true, false);
    assert_int_equal(after(0).role, HA_CLONE);
}

static void test_data_that_is_spared(void **state)
{
    assert_int_equal(confirm(false, false).code, REASON_wal_removed); /* replay is paused */
    setup(state);
    assert_int_equal(confirm(true, true).code, REASON_wal_removed); /* delayed */
    setup(state);
    s.dynconf.auto_reinit_per_day = 0;
    assert_int_equal(confirm(true, false).code, REASON_wal_removed);
    setup(state);
    s.dynconf.pause = true;
    assert_int_equal(confirm(true, false).role, HA_FOLLOW);
    setup(state);
    assert_int_equal(confirm(true, false).role, HA_CLONE);
    primary->epoch = ++s.v.lock.epoch; /* this data was not compared with the new primary */
    assert_int_equal(after(0).role, HA_FOLLOW);
}

static void test_synchronous_standby_keeps_its_data(void **state)
{
    (void)state;
    s.v.sync.active = s.v.sync.member = true;
    assert_int_equal(confirm(true, false).code, REASON_auto_reinit_waiting);
    s.v.sync.member = false;
    assert_int_equal(after(0).role, HA_CLONE);
}

static void test_standby_with_less_wal_goes_first(void **state)
{
    (void)state;
    s.v.sync.active = s.v.sync.needs_standby = other->counts = true;
    other->streaming = false;
    other->lsn = 500;
    (void)confirm(true, false);
    for (int listed = 0; listed < 4; listed++) {
        s.v.sync.member = listed & 1;
        other->in_sync = listed & 2;
        assert_false(auto_reinit_asks(&s.v));
    }
    (void)after(40000);
    assert_true(auto_reinit_asks(&s.v));
}

static void test_only_standby_keeps_its_old_data(void **state)
{
    const struct pg_result refusal = {.err = ERR_REFUSED, .old_data_kept = true};

    (void)state;
    assert_false(confirm(true, false).keep.until_copied);
    other->lsn = s.v.reinit.lsn; /* it lacks the same WAL */
    assert_true(after(0).keep.until_copied);
    other->lsn = primary->lsn;
    other->streaming = false;
    assert_true(after(0).keep.until_copied);
    step((struct ha_event){.kind = EVENT_FAILED, .operation = PG_ORDER_CLONE, .result = &refusal});
    assert_int_equal(after(600000).code, REASON_old_data_kept);
    assert_false(auto_reinit_asks(&s.v));
    s.pg.run = PG_RUN_NONE;
    s.pg.data = PG_DATA_HALF; /* the disk has run full, with the old data aside */
    assert_int_equal(after(0).code, REASON_old_data_kept);
    s.v.asked.reinit = true;
    assert_true(after(0).role == HA_CLONE && !after(0).keep.until_copied);
    s.v.asked.reinit = false;
    interrupt_rewind();
    assert_true(after(0).role == HA_CLONE && !after(0).keep.until_copied);
}

static void test_old_data_gives_way_unless_it_may_be_the_last_copy(void **state)
{
    unsigned *faults[] = {&s.v.local.unfit, &primary->unfit, &other->unfit};
    bool *needed[] = {&s.pg.disk_low, &s.pg.receiver_streaming, &primary->fresh, &other->fresh, &other->streaming};

    (void)state;
    strcpy(s.pg.kept[KEPT_OLD_DATA].dir, "kept");
    s.pg.disk_low = s.pg.receiver_streaming = true;
    assert_true(old_data_gives_way(&s.v));
    EACH_OF(faults, LENGTH_OF(faults), unfit) {
        **unfit = UNFIT_SUSPECTED;
        assert_false(old_data_gives_way(&s.v));
        **unfit = UNFIT_DISK_FULL;
        assert_true(old_data_gives_way(&s.v));
    }
    EACH_OF(needed, LENGTH_OF(needed), fact) {
        **fact = false;
        assert_false(old_data_gives_way(&s.v));
        **fact = true;
    }
    other->keeps_old_data = true;
    assert_false(old_data_gives_way(&s.v));
    other->keeps_old_data = false;
    s.dynconf.pause = true;
    assert_false(old_data_gives_way(&s.v));
    s.dynconf.pause = false;
    strcpy(s.v.lock.holder, "");
    assert_false(old_data_gives_way(&s.v));
    strcpy(s.v.lock.holder, "n1");
    assert_true(old_data_gives_way(&s.v));
    s.pg.received_lsn = s.pg.replayed_lsn = UINT64_C(1) << 30; /* the other standby is stuck far behind */
    assert_false(old_data_gives_way(&s.v));
}

static void test_half_rewound_data_keeps_lost_files(void **state)
{
    (void)state;
    interrupt_rewind();
    assert_int_equal(after(0).role, HA_CLONE);
    assert_int_not_equal(after(0).keep.files, KEEP_NO_FILES);
}

static void test_damaged_source_replaces_no_data(void **state)
{
    (void)state;
    primary->unfit = UNFIT_DAMAGED;
    assert_string_equal(confirm(true, false).upstream.name, "n3");
    other->unfit = UNFIT_DAMAGED;
    assert_int_equal(after(0).code, REASON_source_damaged);
    interrupt_rewind();
    assert_int_equal(after(0).code, REASON_source_damaged);
    s.v.asked.reinit = true;
    assert_int_equal(after(0).role, HA_CLONE);
}

static struct ha_plan compare_damaged(uint64_t unreadable_lsn)
{
    struct pg_result result = {.finding = PG_FOUND_SAME, .unreadable_lsn = unreadable_lsn};

    s.v.rejoin.divergence = PG_FOUND_SAME;
    s.v.rejoin.check_epoch = s.v.lock.epoch;
    s.v.rejoin.compared_ms = s.v.now_ms;
    step((struct ha_event){.kind = EVENT_BEGUN, .operation = PG_ORDER_CHECK_DIVERGENCE});
    step((struct ha_event){.kind = EVENT_SUCCEEDED, .operation = PG_ORDER_CHECK_DIVERGENCE, .result = &result});
    step((struct ha_event){.kind = EVENT_VIEW});
    return decide(&s);
}

static struct ha_plan still_closed(uint64_t ms)
{
    s.v.now_ms += ms;
    s.v.last.start_failed_ms = s.v.now_ms;
    step((struct ha_event){.kind = EVENT_VIEW});
    return decide(&s);
}

static void test_damaged_standby(void **state)
{
    static const enum pg_run runs[] = {PG_RUN_STARTING, PG_RUN_NONE};

    for (size_t i = 0; i < sizeof(runs) / sizeof(runs[0]); i++) {
        setup(state);
        s.pg.run = runs[i];
        s.pg.standby_signal = true;
        s.pg.query_ms = 0;
        still_closed(0);
        assert_int_equal(compare_damaged(100).code, REASON_fetching_wal);
        assert_int_equal(still_closed(30000).role, HA_CHECK_DIVERGENCE);
        assert_int_not_equal(compare_damaged(200).role, HA_CLONE); /* some of it has arrived */
        assert_int_equal(still_closed(30000).role, HA_CHECK_DIVERGENCE);
        assert_int_equal(compare_damaged(200).role, HA_CLONE);
        s.dynconf.auto_reinit_per_day = 0;
        assert_int_equal(still_closed(0).code, REASON_wal_damaged);
        s.pg.run = PG_RUN_UP;
        assert_int_equal(after(0).code, REASON_not_streaming);
    }
}

static void test_needs_the_primarys_leave(void **state)
{
    (void)state;
    interrupt_rewind();
    assert_int_equal(after(0).role, HA_CLONE);
    primary->grants_reinit = false;
    assert_int_equal(after(0).code, REASON_auto_reinit_waiting);
    assert_true(auto_reinit_asks(&s.v));
    primary->grants_reinit = true;
    primary->fresh = false;
    assert_int_equal(after(0).role, HA_KEEP);
    primary->fresh = true;
    primary->epoch--;
    assert_int_equal(after(0).role, HA_KEEP);
}

static void test_daily_limit(void **state)
{
    (void)state;
    interrupt_rewind();
    for (unsigned i = 0; i < 2; i++) {
        assert_int_equal(after(0).role, HA_CLONE);
        s.pg.reinits = auto_reinit_counted(&s.v);
        s.v.wall_us += UINT64_C(3600000000);
    }
    assert_int_equal(after(0).code, REASON_rewind_interrupted);
    s.v.wall_us = s.pg.reinits.first_us - 1000000;
    assert_int_equal(after(0).code, REASON_rewind_interrupted);
    s.v.wall_us = s.pg.reinits.first_us + UINT64_C(86400000000);
    assert_int_equal(after(0).role, HA_CLONE);
}

static const char *granted(void)
{
    step((struct ha_event){.kind = EVENT_VIEW});
    return s.v.reinit.granted;
}

static void test_one_member_at_a_time(void **state)
{
    struct ha_peer *first = primary;

    (void)state;
    s.v.lock.ours = s.v.lease.valid = true;
    s.v.page.epoch = s.v.lock.epoch;
    s.pg.recovery = false;
    other->asks_reinit = true;
    assert_string_equal(granted(), "n3");
    first->asks_reinit = true;
    assert_string_equal(granted(), "n3");
    other->asks_reinit = false;
    other->cloning = true;
    assert_string_equal(granted(), "");
    other->cloning = false;
    assert_string_equal(granted(), "n2");
    s.pg.query_failing = true;
    assert_string_equal(granted(), "");
    s.pg.query_failing = s.v.lease.valid = false;
    assert_string_equal(granted(), "");
}

static void test_failed_base_backups_back_off(void **state)
{
    static const unsigned waits_s[] = {5, 5, 10, 20, 40, 80, 160, 300, 300};
    const struct pg_result failure = {.err = ERR_CHILD};

    (void)state;
    s.pg.run = PG_RUN_NONE;
    s.pg.data = PG_DATA_EMPTY;
    for (size_t i = 0; i < sizeof(waits_s) / sizeof(waits_s[0]); i++) {
        step((struct ha_event){.kind = EVENT_FAILED, .operation = PG_ORDER_CLONE, .result = &failure});
        assert_int_equal(after(waits_s[i] * 1000 - 1).code, REASON_clone_failed);
        assert_int_equal(after(1).role, HA_CLONE);
    }
    step((struct ha_event){.kind = EVENT_FAILED, .operation = PG_ORDER_CLONE, .result = &failure});
    s.v.lock.epoch++;
    assert_int_equal(after(0).role, HA_CLONE);
}

static void test_failed_bootstraps_back_off(void **state)
{
    const struct pg_result failure = {.err = ERR_CHILD};

    (void)state;
    scene_init(&s);
    s.v.cluster = (struct ha_cluster){0};
    s.v.raft.founders_nr = 1;
    s.pg = (struct pg_facts){.data = PG_DATA_EMPTY};
    after(0);
    for (unsigned i = 0; i < 4; i++)
        step((struct ha_event){.kind = EVENT_FAILED, .operation = PG_ORDER_INITDB, .result = &failure});
    assert_int_equal(after(19999).code, REASON_bootstrap_failed);
    assert_int_not_equal(after(1).code, REASON_bootstrap_failed);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_wal_is_fetched_from_another_standby, setup),
        cmocka_unit_test_setup(test_unobtainable_wal, setup),
        cmocka_unit_test_setup(test_standby_that_replays_a_backlog, setup),
        cmocka_unit_test_setup(test_archive_gets_more_time, setup),
        cmocka_unit_test_setup(test_data_that_is_spared, setup),
        cmocka_unit_test_setup(test_synchronous_standby_keeps_its_data, setup),
        cmocka_unit_test_setup(test_standby_with_less_wal_goes_first, setup),
        cmocka_unit_test_setup(test_only_standby_keeps_its_old_data, setup),
        cmocka_unit_test_setup(test_old_data_gives_way_unless_it_may_be_the_last_copy, setup),
        cmocka_unit_test_setup(test_half_rewound_data_keeps_lost_files, setup),
        cmocka_unit_test_setup(test_damaged_source_replaces_no_data, setup),
        cmocka_unit_test_setup(test_damaged_standby, setup),
        cmocka_unit_test_setup(test_needs_the_primarys_leave, setup),
        cmocka_unit_test_setup(test_daily_limit, setup),
        cmocka_unit_test_setup(test_one_member_at_a_time, setup),
        cmocka_unit_test_setup(test_failed_base_backups_back_off, setup),
        cmocka_unit_test(test_failed_bootstraps_back_off),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
