#include "scene.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/sync.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

/* Decisions under synchronous replication: node n1 of four; n9 was the primary of record. */

static struct ha_peer *listed(struct scene *s, const char *name, uint64_t lsn)
{
    struct ha_peer *p = scene_peer(s, name);

    p->in_sync = true;
    p->lsn = p->received_lsn = p->replayed_lsn = lsn;
    return p;
}

/* The lock is free, n1 is a listed standby. */
static void scene_free(struct scene *s, unsigned quorum)
{
    scene_init(s);
    s->dynconf.sync_mode = SYNC_QUORUM;
    s->v.lock.phase = LOCK_FREE;
    s->v.lock.leaderless_ms = s->v.lock.free_since_ms = NOW - 3000;
    memcpy(s->v.lock.holder, "n9", 3);
    s->v.sync.active = s->v.sync.member = true;
    s->v.sync.ready = false;
    s->v.sync.quorum = quorum;
    s->pg.detached = true;
}

/* n1 has the lock. */
static void scene_holder(struct scene *s)
{
    scene_free(s, 0);
    s->v.lock.phase = LOCK_HELD;
    s->v.lock.ours = true;
    memcpy(s->v.lock.holder, "n1", 3);
    s->v.page.epoch = 4;
    s->v.lease.valid = s->v.lease.counted = true;
    s->v.lease.until_ms = NOW + 2900;
    s->v.lease.fast_ms = NOW + 2300;
    s->v.lease.kill_ms = NOW + 2700;
}

static bool takes(const struct scene *s)
{
    return (decide(s).also & HA_TAKE_LOCK) != 0;
}

static void test_only_listed_ones_race(void **unused)
{
    struct scene s;

    (void)unused;
    scene_free(&s, 0);
    assert_true(takes(&s));
    s.v.sync.member = false;
    assert_false(takes(&s));
    assert_non_null(strstr(decide(&s).reason, "not a synchronous standby"));
}

static void test_votes(void **unused)
{
    struct scene s;
    struct ha_peer *p;

    (void)unused;
    scene_free(&s, 1);
    assert_false(takes(&s));
    assert_non_null(strstr(decide(&s).reason, "0 of the 1 synchronous standbys"));
    p = listed(&s, "n2", 1000);
    assert_true(takes(&s));
    p->lsn = p->received_lsn = 1001; /* ahead: it may have what this node lacks */
    assert_false(takes(&s));
    p->lsn = p->received_lsn = 900;
    assert_true(takes(&s));
    p->timeline = 4; /* of a later primary: its positions say nothing here */
    assert_false(takes(&s));
    p->timeline = 2;
    assert_true(takes(&s));
    s.v.sync.quorum = 2;
    assert_false(takes(&s));
    listed(&s, "n3", 1000);
    assert_true(takes(&s));
}

/* S33: only a standby whose position proves something, and only if the former primary is not proven down. */
static void test_who_detaches(void **unused)
{
    struct scene s;

    (void)unused;
    scene_free(&s, 1);
    listed(&s, "n2", 1000);
    s.pg.detached = false;
    assert_int_equal(decide(&s).role, HA_DETACH);
    assert_false(takes(&s));
    s.v.last.detach_failed_ms = NOW - 10;
    assert_int_equal(decide(&s).role, HA_KEEP);
    assert_false(takes(&s));
    s.v.last.detach_failed_ms = 0;
    s.pg.recovery_stale = true;
    assert_int_equal(decide(&s).role, HA_RESTART);
    s.pg.recovery_stale = false;
    s.dynconf.pause = true;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.dynconf.pause = false;
    s.v.lock.released = true;
    assert_true(takes(&s));
    s.v.lock.released = false;
    s.v.sync.quorum = 0;
    assert_int_equal(decide(&s).role, HA_DETACH);
    s.v.sync.member = false;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.sync.active = false;
    assert_true(takes(&s));
}

static void test_no_return_to_a_sealed_holder(void **unused)
{
    struct scene s;

    (void)unused;
    scene_free(&s, 1);
    listed(&s, "n9", 1000)->primary = true;
    s.pg.detached = false;
    s.v.lock.phase = LOCK_HELD;
    assert_int_equal(decide(&s).role, HA_FOLLOW);
    s.v.raft.replays_past = true;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.raft.replays_past = false;
    s.v.lock.phase = LOCK_SEALED;
    assert_int_equal(decide(&s).role, HA_DETACH);
    s.pg.detached = true;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.pg.run = PG_RUN_NONE;
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
    assert_string_equal(decide(&s).upstream.host, "");
}

/* With the user's own synchronous_standby_names no vote makes the election wait. */
static void test_election_waits_for_a_detaching_standby(void **unused)
{
    struct scene s;
    struct ha_peer *p;

    (void)unused;
    scene_free(&s, 0);
    s.v.sync.active = false;
    s.pg.sync_names_set = true;
    p = scene_peer(&s, "n2");
    p->running = p->final = false;
    assert_true(takes(&s));
    p->obstacles = OBSTACLE_BIT(OBSTACLE_DETACHING);
    assert_false(takes(&s));
    s.v.lock.leaderless_ms = NOW - 10000; /* a change of the configuration has restarted only the election */
    assert_true(takes(&s));
    s.pg.detached = false;
    assert_int_equal(decide(&s).role, HA_DETACH);
}

static void test_votes_that_do_not_count(void **unused)
{
    struct scene s;
    struct ha_peer whole;
    struct ha_peer *p;

    (void)unused;
    scene_free(&s, 1);
    p = listed(&s, "n2", 1000);
    whole = *p;
    assert_true(takes(&s));
    p->in_sync = false;
    assert_false(takes(&s));
    *p = whole;
    p->fresh = false;
    assert_false(takes(&s));
    *p = whole;
    p->final = false; /* may still have been receiving when it said so */
    assert_false(takes(&s));
    *p = whole;
    p->running = false;
    assert_false(takes(&s));
    *p = whole;
    p->nofailover = true;
    assert_false(takes(&s));
    *p = whole;
    p->received_lsn = 0; /* has just started: it has more than it says */
    assert_false(takes(&s));
}

static void test_no_votes_needed(void **unused)
{
    struct scene s;

    (void)unused;
    scene_free(&s, 2);
    s.v.lock.released = true;
    s.v.lock.release_lsn = 1000;
    s.v.lock.release_timeline = 3;
    assert_true(takes(&s)); /* everything there was */
    s.v.lock.release_timeline = 2;
    assert_false(takes(&s));
    s.v.lock.release_timeline = 3;
    s.v.lock.release_lsn = 1001;
    assert_false(takes(&s));
    scene_free(&s, 2);
    s.v.sync.primary = true; /* the former leader itself */
    assert_true(takes(&s));
    listed(&s, "n2", 1001);
    assert_false(takes(&s));
}

static void test_ordered(void **unused)
{
    struct scene s;

    (void)unused;
    scene_free(&s, 1);
    s.v.request = (struct state_request){.id = 7, .kind = REQUEST_SWITCHOVER, .candidate = "n1", .author = "x"};
    s.v.cluster.request_due = true;
    assert_false(takes(&s));
    s.v.request.kind = REQUEST_FAILOVER;
    assert_true(takes(&s));
    assert_true(decide(&s).override);
    s.v.sync.member = false;
    assert_true(takes(&s));
    /* The word is for its candidate only. */
    memcpy(s.v.request.candidate, "n2", 3);
    assert_false(takes(&s));
    s.v.sync.member = true;
    s.v.sync.quorum = 0;
    assert_true(takes(&s));
    assert_false(decide(&s).override);
}

/* S58 */
static void test_late_fencing(void **unused)
{
    struct scene s;

    (void)unused;
    scene_free(&s, 0);
    s.v.lock.ttl_ms = 500;
    s.v.lock.leaderless_ms = NOW - 499;
    assert_true(takes(&s));
    s.v.sync.active = false;
    assert_false(takes(&s));
    s.v.sync.active = true;
    s.v.request = (struct state_request){.id = 7, .kind = REQUEST_FAILOVER, .candidate = "n1", .author = "x"};
    s.v.cluster.request_due = true;
    assert_false(takes(&s));
    assert_int_equal(decide(&s).code, REASON_election_awaits_fencing);
    assert_int_equal(decide(&s).wake_ms, NOW + 1);
    s.v.lock.released = true;
    assert_true(takes(&s));
    s.v.lock.released = false;
    s.v.lock.ttl_ms = 1000;
    assert_true(takes(&s));
    s.v.lock.ttl_ms = 500;
    s.v.lock.leaderless_ms--;
    assert_true(takes(&s));
}

static void test_opens_only_when_ready(void **unused)
{
    struct scene s;

    (void)unused;
    scene_holder(&s);
    assert_int_equal(decide(&s).role, HA_KEEP);
    assert_true(decide(&s).also & HA_PREPARE);
    s.v.sync.ready = true;
    assert_int_equal(decide(&s).role, HA_PROMOTE);
    s.pg.run = PG_RUN_NONE;
    s.pg.standby_signal = false;
    assert_int_equal(decide(&s).role, HA_START_PRIMARY);
    s.v.sync.ready = false;
    assert_int_equal(decide(&s).role, HA_KEEP);
    assert_true(decide(&s).also & HA_PREPARE);
    s.v.switchover.phase = SWITCHOVER_HANDING_OVER; /* somebody else is to take over by the record as it is */
    s.v.switchover.stop_ms = NOW - 1;
    s.v.request = (struct state_request){.id = 7, .kind = REQUEST_SWITCHOVER, .candidate = "n2"};
    assert_false(decide(&s).also & HA_PREPARE);
}

/* Leaving is only worth while when enough are there to take over. */
static void test_failover_needs_enough(void **unused)
{
    struct scene s;

    (void)unused;
    scene_holder(&s);
    s.pg.run = PG_RUN_NONE;
    s.pg.crashed = true;
    s.v.crash.down_ms = NOW - 10;
    s.v.sync.ready = true;
    s.dynconf.primary_start_timeout_ms = 0;
    s.v.sync.quorum = 1;
    listed(&s, "n2", 1000)->after_crash = true;
    s.pg.standby_signal = false;
    assert_false(decide(&s).also & HA_RELEASE);
    listed(&s, "n3", 1000)->after_crash = true;
    assert_true(decide(&s).also & HA_RELEASE);
}

static void test_standby_asks_to_be_released(void **unused)
{
    struct scene s;
    struct ha_plan p;

    (void)unused;
    scene_free(&s, 0);
    s.v.lock.phase = LOCK_HELD;
    listed(&s, "n9", 1000)->primary = true;
    s.v.asked.stop = true;
    s.v.asked.stopped_ms = NOW - 5;
    assert_int_equal(decide(&s).role, HA_STOP);
    s.v.sync.asked_ms = NOW - 5;
    p = decide(&s);
    assert_int_equal(p.role, HA_KEEP);
    assert_true(p.wake_ms <= NOW + 1000);
    s.v.sync.asked_ms = NOW - 2000; /* nobody did in time */
    assert_int_equal(decide(&s).role, HA_STOP);
    s.v.asked.stop = false;
    s.v.asked.restart = true;
    assert_int_equal(decide(&s).role, HA_RESTART);
    s.v.sync.asked_ms = NOW - 5;
    assert_int_equal(decide(&s).role, HA_KEEP);

    s.v.asked.restart = false;
    s.v.asked.reinit = true;
    s.v.sync.asked_ms = NOW - 2000;
    s.v.peers[s.v.peers_nr - 1].silent_ms = NOW + sync_silence_ms(s.dynconf.ttl_ms);
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.sync.needs_standby = true; /* the primary keeps its last standby listed */
    s.v.peers[s.v.peers_nr - 1].silent_ms = 0;
    assert_int_equal(decide(&s).role, HA_KEEP); /* the primary may be lost */
    s.v.peers[s.v.peers_nr - 1].silent_ms = NOW + sync_silence_ms(s.dynconf.ttl_ms);
    assert_int_equal(decide(&s).role, HA_STOP_IMMEDIATE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_listed_ones_race),
        cmocka_unit_test(test_votes),
        cmocka_unit_test(test_who_detaches),
        cmocka_unit_test(test_no_return_to_a_sealed_holder),
        cmocka_unit_test(test_election_waits_for_a_detaching_standby),
        cmocka_unit_test(test_votes_that_do_not_count),
        cmocka_unit_test(test_no_votes_needed),
        cmocka_unit_test(test_ordered),
        cmocka_unit_test(test_late_fencing),
        cmocka_unit_test(test_opens_only_when_ready),
        cmocka_unit_test(test_failover_needs_enough),
        cmocka_unit_test(test_standby_asks_to_be_released),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
