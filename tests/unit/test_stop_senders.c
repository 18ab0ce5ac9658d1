/* A primary's shutdown disconnects a member that still receives WAL only if a successor has caught up, the same primary
 * restarts, or a major upgrade leaves that member behind (S127). */

#include "pgquorum/agent/policy/stop_senders.h"
#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { END = 100 << 20 };
enum { BEHIND = 50 << 20 };
enum { FAR_SENDER = 1 << 1 };

static struct scene s;
static struct ha_peer *near, *far;

static void add_sender(const char *name)
{
    snprintf(s.pg.senders[s.pg.senders_nr++].application_name, NAME_LEN, "%s", name);
}

static struct ha_peer *add_standby(const char *name, uint64_t lsn)
{
    struct ha_peer *p = scene_peer(&s, name);

    p->lsn = p->received_lsn = p->replayed_lsn = lsn;
    p->lag_reference_lsn = END;
    p->follows = p->in_sync = true;
    p->slots_from_lsn = BEHIND;
    add_sender(name);
    return p;
}

/* The decision in the next view. */
static uint32_t next_view(void)
{
    stop_senders_advance(&s.v.senders, &s.v);
    return stop_senders_unneeded(&s.v);
}

/* The first decision of a shutdown that has lasted for a while. */
static uint32_t unneeded(void)
{
    s.v.senders = (struct stop_senders){.stopping_ms = NOW - SENDERS_GRACE_MS};
    return next_view();
}

static int stopping_primary(void **state)
{
    (void)state;
    scene_init(&s);
    s.v.lock.phase = LOCK_HELD;
    s.v.lock.ours = true;
    s.v.sync.active = true;
    s.v.sync.commit_wait = COMMIT_WAIT_ALL;
    s.dynconf.use_slots = true;
    s.v.page.epoch = s.v.lock.epoch;
    s.pg.recovery = s.pg.standby_signal = false;
    s.pg.run = PG_RUN_STOPPING;
    s.pg.order = PG_ORDER_STOP;
    s.pg.flush_lsn = END;
    near = add_standby("n2", END);
    far = add_standby("n3", BEHIND);
    return 0;
}

static void test_only_a_standby_behind_the_successor_is_left(void **state)
{
    (void)state;
    add_sender("barman");
    assert_int_equal(unneeded(), FAR_SENDER);
    far->lsn = END;
    assert_int_equal(unneeded(), 0);
    add_sender("pg_basebackup");
    assert_int_equal(unneeded(), 1 << 3);
    s.pg.run = PG_RUN_UP;
    assert_int_equal(unneeded(), 0);
}

static void test_it_waits_without_a_ready_successor(void **state)
{
    const struct ha_peer ready = *near;

    (void)state;
    far->standby_site = true;
    near->lsn = END - 1;
    assert_int_equal(unneeded(), 0);
    *near = ready;
    near->follows = false;
    assert_int_equal(unneeded(), 0);
    *near = ready;
    near->slots_from_lsn = BEHIND + 1;
    assert_int_equal(unneeded(), 0);
    near->slots_from_lsn = 0;
    assert_int_equal(unneeded(), 0);
    *near = ready;
    near->nofailover = true;
    assert_int_equal(unneeded(), 0);
    s.pg.order = PG_ORDER_RESTART; /* the primary is its own successor */
    assert_int_equal(unneeded(), FAR_SENDER);
}

static void test_it_keeps_to_one_successor(void **state)
{
    (void)state;
    assert_int_equal(next_view(), 0);
    s.v.now_ms += SENDERS_GRACE_MS;
    assert_int_equal(next_view(), FAR_SENDER);
    far->lsn = far->replayed_lsn = END + 1; /* its socket had buffered more than the successor has reported */
    assert_int_equal(next_view(), 0);
    s.pg.run = PG_RUN_UP;
    assert_int_equal(next_view(), 0);
    assert_string_equal(s.v.senders.successor, "");
}

static void test_it_waits_for_the_named_candidate(void **state)
{
    (void)state;
    s.v.switchover.phase = SWITCHOVER_STOPPING;
    s.v.request.kind = REQUEST_SWITCHOVER;
    snprintf(s.v.request.candidate, NAME_LEN, "n3");
    assert_int_equal(unneeded(), 0);
}

static void test_it_waits_for_a_better_successor(void **state)
{
    (void)state;
    near->slots_missing = true;
    assert_int_equal(unneeded(), 0);
    near->slots_missing = false;
    far->priority = 2;
    assert_int_equal(unneeded(), FAR_SENDER);
    far->lsn = END - 1;
    assert_int_equal(unneeded(), 0);
}

static void test_it_waits_for_a_close_standby_that_may_be_needed_next(void **state)
{
    (void)state;
    far->lsn = END - 1;
    assert_int_equal(unneeded(), FAR_SENDER);
    s.v.sync.active = false;
    assert_int_equal(unneeded(), 0);
    far->standby_site = true;
    assert_int_equal(unneeded(), FAR_SENDER);
    s.v.asked.stop = true;
    assert_int_equal(unneeded(), 0);
    far->lsn = BEHIND;
    assert_int_equal(unneeded(), FAR_SENDER);
}

static void test_an_upgrade_waits_for_its_standbys(void **state)
{
    (void)state;
    s.v.lock.converting = true;
    assert_int_equal(unneeded(), 0);
    far->misses_upgrade = true;
    assert_int_equal(unneeded(), FAR_SENDER);
}

static void test_only_a_successors_position_proves_delivery(void **state)
{
    (void)state;
    s.pg.control = (struct pg_control){
        .valid = true, .state = PG_CONTROL_SHUTDOWN, .timeline = near->timeline, .checkpoint_lsn = BEHIND};
    control_outdate(&s.pg.control);
    assert_false(stop_senders_have_delivered(&s.v)); /* an earlier shutdown */
    s.pg.control.state = PG_CONTROL_SHUTDOWN;
    s.pg.control.checkpoint_lsn = END + 40;
    assert_false(stop_senders_have_delivered(&s.v));
    near->lsn = END + 160;
    assert_true(stop_senders_have_delivered(&s.v));
    near->nofailover = true;
    assert_false(stop_senders_have_delivered(&s.v));
    near->nofailover = false;
    s.pg.control.state = PG_CONTROL_IN_PRODUCTION;
    assert_false(stop_senders_have_delivered(&s.v));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_only_a_standby_behind_the_successor_is_left, stopping_primary),
        cmocka_unit_test_setup(test_it_waits_without_a_ready_successor, stopping_primary),
        cmocka_unit_test_setup(test_it_keeps_to_one_successor, stopping_primary),
        cmocka_unit_test_setup(test_it_waits_for_the_named_candidate, stopping_primary),
        cmocka_unit_test_setup(test_it_waits_for_a_better_successor, stopping_primary),
        cmocka_unit_test_setup(test_it_waits_for_a_close_standby_that_may_be_needed_next, stopping_primary),
        cmocka_unit_test_setup(test_an_upgrade_waits_for_its_standbys, stopping_primary),
        cmocka_unit_test_setup(test_only_a_successors_position_proves_delivery, stopping_primary),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
