/* The samples of a postmaster (hang.h) lead to a kill only if it neither answers nor works (S37). */

#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static struct scene s;

/* A primary with an eligible standby. Its postmaster sleeps and does not answer. */
static int setup(void **state)
{
    (void)state;
    scene_init(&s);
    s.dynconf.primary_hang_timeout_ms = 15000;
    s.pg.recovery = s.pg.standby_signal = false;
    s.pg.flush_lsn = 1000;
    s.pg.pid = 7;
    s.pg.liveness = (struct pg_liveness){.unanswered = true, .state = POSTMASTER_IDLE, .stop_timeout_ms = 60000};
    s.v.lock.phase = LOCK_HELD;
    s.v.lock.ours = true;
    s.v.page.epoch = s.v.lock.epoch;
    s.v.lease = (struct ha_lease){true, true, UINT64_MAX, UINT64_MAX, UINT64_MAX};
    scene_peer(&s, "n2");
    return 0;
}

static enum ha_role_action view(void)
{
    hang_advance(&s.v.hang, &s.v, &(struct ha_event){.kind = EVENT_VIEW});
    return decide(&s).role;
}

/* The number of seconds until the kill; 0 if there is none in 100. `work` grows each second unless it is NULL. */
static unsigned killed_after(uint64_t *work)
{
    for (unsigned seconds = 0; seconds < 100; seconds++) {
        s.pg.liveness.at_ms = s.v.now_ms += 1000;
        if (work != NULL)
            (*work)++;
        if (view() == HA_FENCE)
            return seconds > 0 ? seconds : 100;
    }
    return 0;
}

static void test_hung_primary(void **state)
{
    (void)state;
    assert_int_equal(killed_after(NULL), 15);
    assert_int_equal(decide(&s).code, REASON_primary_hung);
    s.v.now_ms += 3000; /* the agent stood still, and has no new sample yet */
    assert_int_equal(view(), HA_KEEP);
}

static void test_overload(void **state)
{
    (void)state;
    assert_int_equal(killed_after(&s.pg.liveness.work), 0);
    s.pg.liveness.state = POSTMASTER_RUNNABLE;
    assert_int_equal(killed_after(NULL), 0);
    assert_int_equal(s.v.hang.silent_ms, 0);
    s.pg.liveness.state = POSTMASTER_IN_IO;
    assert_int_equal(killed_after(NULL), 0);
    assert_true(s.v.hang.silent_ms > 15000);
    s.pg.liveness = (struct pg_liveness){.state = POSTMASTER_IDLE};
    assert_int_equal(killed_after(NULL), 0);
}

static void test_shared_freeze(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 3; i++) {
        s.pg.liveness.at_ms = s.v.now_ms += 60000;
        assert_int_equal(view(), HA_KEEP);
    }
}

static void test_left_alone(void **state)
{
    s.v.peers[0].nofailover = true;
    assert_int_equal(killed_after(NULL), 0);
    setup(state);
    s.dynconf.pause = true;
    assert_int_equal(killed_after(NULL), 0);
    setup(state);
    s.dynconf.primary_hang_timeout_ms = 0;
    assert_int_equal(killed_after(NULL), 0);
}

static void test_stop(void **state)
{
    (void)state;
    s.dynconf.primary_hang_timeout_ms = 0;
    s.v.peers_nr = 0;
    s.pg.order = PG_ORDER_STOP;
    assert_int_equal(killed_after(NULL), 15);
    s.pg.liveness.unanswered = false;
    s.pg.liveness.stopping = true;
    assert_int_equal(killed_after(&s.pg.liveness.stop_work), 0);
    assert_int_equal(killed_after(NULL), 59);
    assert_int_equal(decide(&s).code, REASON_stop_stalled);
}

static void test_kill_loses_nothing(void **state)
{
    (void)state;
    s.dynconf.primary_start_timeout_ms = 0;
    s.v.peers[0].after_crash = true;
    assert_int_equal(killed_after(NULL), 15);
    hang_advance(&s.v.hang, &s.v, &(struct ha_event){.kind = EVENT_KILLED});
    s.pg.run = PG_RUN_NONE;
    s.pg.pid = 0;
    view();
    crash_handover_advance(&s.v.crash, &s.v, &(struct ha_event){.kind = EVENT_VIEW});
    assert_int_equal(decide(&s).role, HA_CHECK_LOSSLESS);
    assert_int_equal(decide(&s).also & HA_RELEASE, 0);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_hung_primary, setup),  cmocka_unit_test_setup(test_overload, setup),
        cmocka_unit_test_setup(test_shared_freeze, setup), cmocka_unit_test_setup(test_left_alone, setup),
        cmocka_unit_test_setup(test_stop, setup),          cmocka_unit_test_setup(test_kill_loses_nothing, setup),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
