#include "http_rig.h"
#include "scene.h"

#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* GET /explain from literal facts; GET /events over a socket; when a scheduled restart is due. */

enum { MB = 1 << 20 };

struct situation {
    struct forecast f;
    struct scene scene;
    struct ha_peer *p; /* the members, in the forecast's view */
    struct member_status s[4];
};

/* n0 leads, n1 and n2 stream, n3 is a witness; n0, n1 and n3 vote. Another witness, n4, answers. */
static void situation_init(struct situation *t)
{
    memset(t, 0, sizeof *t);
    t->f = (struct forecast){.voters = 3, .voters_reachable = 3, .voters_needed = 2, .ttl_ms = 3000, .members_nr = 4};
    scene_init(&t->scene);
    for (unsigned i = 0; i < 4; i++) {
        struct forecast_member *m = &t->f.members[i];

        member_status_init(&t->s[i]);
        t->s[i].state = PG_RUNNING;
        t->s[i].role = i == 0 ? ROLE_PRIMARY : ROLE_REPLICA;
        snprintf(m->shown.name, NAME_LEN, "n%u", i);
        m->shown.status = &t->s[i];
        m->connected_voter = i != 2;
        scene_peer(&t->scene, m->shown.name)->lsn = 10 * MB;
    }
    t->f.view = t->scene.v;
    t->p = t->f.view.peers;
    t->p[0].primary = t->p[3].witness = t->f.view.config.witness = true;
    t->s[0].epoch = t->f.view.lock.epoch;
    t->f.leader_lsn = t->f.view.lock.holder_lsn = 10 * MB;
    t->f.view.lock.phase = LOCK_HELD;
    strcpy(t->f.view.lock.holder, "n0");
    strcpy(t->f.view.name, "n4");
}

static const struct forecast *forecast_of(struct situation *t)
{
    for (unsigned i = 0; i < 4; i++)
        t->f.members[i].candidate = t->p[i];
    return &t->f;
}

static void expect_loss(struct situation *t, unsigned i, const char *part)
{
    char text[EXPLAIN_LEN];

    explain_loss(forecast_of(t), &t->f.members[i], text);
    if (strstr(text, part) == NULL)
        print_error("%s\n", text);
    assert_non_null(strstr(text, part));
}

static void expect_leader(struct situation *t, const char *part)
{
    char text[EXPLAIN_LEN];

    explain_leader(forecast_of(t), text);
    if (strstr(text, part) == NULL)
        print_error("%s\n", text);
    assert_non_null(strstr(text, part));
}

static void expect_obstacle(struct situation *t, unsigned i, const char *part)
{
    char text[EXPLAIN_LEN];
    enum obstacle obstacle = explain_obstacle(forecast_of(t), &t->f.members[i], text);

    assert_int_equal(obstacle == OBSTACLE_NONE, part == NULL);
    if (part != NULL)
        assert_non_null(strstr(text, part));
}

static void test_obstacles(void **state)
{
    struct situation t;

    (void)state;
    situation_init(&t);
    expect_obstacle(&t, 1, NULL);
    expect_obstacle(&t, 3, "witness");
    t.p[1].slots_missing = true;
    expect_obstacle(&t, 1, NULL);
    t.scene.dynconf.slots_strict = true;
    expect_obstacle(&t, 1, "slots_strict");
    t.scene.dynconf.slots_strict = t.p[1].slots_missing = false;
    t.p[1].can_lead = false;
    expect_obstacle(&t, 1, "not ready to lead");
    t.p[1].lsn = 8 * MB;
    expect_obstacle(&t, 1, "2097152 bytes behind");
    t.f.view.sync.active = true;
    expect_obstacle(&t, 1, "not a synchronous standby");
    t.s[1].state = PG_STOPPED;
    t.p[1].running = false;
    expect_obstacle(&t, 1, "not running (stopped)");
    t.p[1].watchdog_failed = true;
    expect_obstacle(&t, 1, "watchdog");
    t.p[1].nofailover = true;
    expect_obstacle(&t, 1, "nofailover");
    t.p[1].fresh = false;
    expect_obstacle(&t, 1, "unreachable");
}

static void test_losses(void **state)
{
    struct situation t;

    (void)state;
    situation_init(&t);
    expect_loss(&t, 0, "n1 takes over in about 4 s; replication is asynchronous");
    expect_loss(&t, 2, "n0 goes on; nothing else changes");
    expect_loss(&t, 1, "n0 goes on; but no further voter may be lost then");
    t.p[1].lsn -= 7; /* the better one by WAL, then by priority */
    expect_loss(&t, 0, "n2 takes over");
    t.p[1].lsn += 7;
    t.p[2].priority = 2;
    expect_loss(&t, 0, "n2 takes over");
    t.f.view.sync.active = t.scene.dynconf.sync_strict = true;
    t.f.sync_standbys = 1;
    t.p[1].in_sync = true;
    expect_loss(&t, 0, "n1 takes over in about 4 s; no acknowledged write is lost, unless its client has canceled");
    expect_loss(&t, 1, "writes wait until another standby is synchronous");
    t.p[1].nofailover = true;
    expect_loss(&t, 0, "no member may take over: writes stop until n0 is back");
    t.scene.dynconf.pause = true;
    expect_loss(&t, 0, "maintenance mode");
    t.p[3].fresh = t.f.members[3].connected_voter = false; /* one voter is gone already */
    t.f.voters_reachable = 2;
    expect_loss(&t, 1, "1 of 3 voters would be left, 2 are needed");
    expect_loss(&t, 3, "n0 goes on");
    t.f.failsafe = true;
    expect_loss(&t, 1, "1 of 3 voters would be left");
    t.p[1].witness = true;
    expect_loss(&t, 1, "n0 goes on in failsafe mode");
}

/* n0 leads a quorum of n1 and n2, which stream. */
static void quorum_init(struct situation *t)
{
    situation_init(t);
    t->f.view.sync = (struct ha_sync){.active = true, .quorum = 1, .commit_wait = COMMIT_WAIT_ALL};
    t->scene.dynconf.crash_election = true;
    for (unsigned i = 1; i <= 2; i++) {
        t->p[i].in_sync = t->p[i].streaming = true;
        t->p[i].received_lsn = t->p[i].replayed_lsn = 10 * MB;
    }
}

static void test_the_wait_for_a_lost_primary_is_announced(void **state)
{
    struct situation t;

    (void)state;
    quorum_init(&t);
    t.scene.dynconf.boot_timeout_ms = 30000;
    expect_loss(&t, 0, "takes over in about 4 s");
    t.p[2].maybe_short = true;
    expect_loss(&t, 0, "takes over in about 34 s");
    t.f.view.sync.active = false; /* n1 needs no vote then */
    expect_loss(&t, 0, "takes over in about 4 s");
}

static void test_a_successor_is_named_while_the_former_primary_starts(void **state)
{
    struct situation t;

    (void)state;
    quorum_init(&t);
    t.p[2].running = t.p[2].streaming = false;
    t.s[2].state = PG_STARTING;
    expect_loss(&t, 0, "n1 or n2 takes over once n2 runs as a standby");
    t.p[2].obstacles = OBSTACLE_BIT(OBSTACLE_DIVERGED);
    expect_loss(&t, 0, "no member may take over");
}

static void test_a_level_survivor_streams_its_segment_twice(void **state)
{
    struct situation t;

    (void)state;
    quorum_init(&t);
    t.scene.pg.control.wal_segment_size = 16 * MB;
    t.p[1].receive_speed = t.p[2].receive_speed = 5 * MB;
    expect_loss(&t, 0, "takes over in about 8 s");
}

static void test_a_recovery_in_place_is_announced(void **state)
{
    struct situation t;

    (void)state;
    quorum_init(&t);
    t.f.leader_lsn += 20 * MB;
    t.p[1].receive_speed = MB;
    t.f.members[1].lag_s = t.f.members[2].lag_s = 1;
    assert_int_equal(forecast_recovery_s(forecast_of(&t)), 0);
    t.f.view.sync.quorum = 0;
    t.p[2].in_sync = false;
    expect_loss(&t, 0, "recovers in place, for at least 20 s");
}

static void test_failures_tolerated(void **state)
{
    struct situation t;

    (void)state;
    situation_init(&t);
    assert_int_equal(forecast_failures_tolerated(forecast_of(&t)), 1); /* by the votes */
    t.f.voters = t.f.voters_reachable = 7;
    t.f.voters_needed = 4;
    assert_int_equal(forecast_failures_tolerated(forecast_of(&t)), 2); /* by the standbys */
    t.scene.dynconf.sync_mode = SYNC_QUORUM;
    t.f.view.sync.active = t.p[1].in_sync = t.p[2].in_sync = t.p[1].streaming = t.p[2].streaming = true;
    t.p[0].streaming = t.p[3].streaming = false;
    t.p[1].received_lsn = t.p[2].received_lsn = 10 * MB;
    assert_int_equal(forecast_failures_tolerated(forecast_of(&t)), 2);
    t.f.view.sync.quorum = 1; /* a commit may be on the primary and one standby only */
    assert_int_equal(forecast_failures_tolerated(forecast_of(&t)), 1);
    t.f.view.sync.quorum = 0;
    t.scene.dynconf.sync_strict = t.f.view.sync.needs_standby = true;
    assert_int_equal(forecast_failures_tolerated(forecast_of(&t)), 1);
    t.s[2].nosync = true;
    assert_int_equal(forecast_failures_tolerated(forecast_of(&t)), 0);
    t.scene.dynconf.sync_strict = t.f.view.sync.needs_standby = false;
    t.scene.dynconf.pause = true;
    assert_int_equal(forecast_failures_tolerated(forecast_of(&t)), 0);
    t.scene.dynconf.pause = false;
    t.p[0].fresh = false;
    assert_int_equal(forecast_failures_tolerated(forecast_of(&t)), 0);
}

static void test_leader(void **state)
{
    struct situation t;

    (void)state;
    situation_init(&t);
    expect_leader(&t, "n0 is the leader");
    t.s[0].role = ROLE_REPLICA;
    expect_leader(&t, "n0 holds the lock, but its PostgreSQL is not running as the leader");
    t.p[0].fresh = false;
    expect_leader(&t, "n0 holds the lock, but is unreachable");
    t.f.view.lock.unenforced = true;
    expect_leader(&t, "--unfenced n0");
    t.f.view.lock.phase = LOCK_SEALED;
    expect_leader(&t, "the lock of n0 is being revoked");
    t.f.view.lock.phase = LOCK_FREE;
    expect_leader(&t, "n1 is about to take over");
    t.p[1].nofailover = t.p[2].nofailover = true;
    expect_leader(&t, "no member may take over");
    t.scene.dynconf.pause = true;
    expect_leader(&t, "maintenance mode");
    t.f.view.raft.quorum = false;
    t.f.voters_reachable = 1;
    snprintf(t.f.missing, sizeof t.f.missing, "n0, n3");
    expect_leader(&t, "n4 reaches 1 of 3 voters and 2 are needed");
    expect_leader(&t, "Missing: n0, n3");
    snprintf(t.f.waiting, sizeof t.f.waiting, "waiting for n0");
    expect_leader(&t, "there is no cluster yet: waiting for n0");
}

/* ---- events ---- */

static unsigned events_in(struct client *c)
{
    const char *at = buf_cstr(&c->in);
    unsigned n = 0;

    while ((at = strstr(at, "event: cluster\ndata: {")) != NULL)
        n++, at++;
    return n;
}

static void events_await(struct rig *rig, struct client *c, unsigned n)
{
    bool done = false;

    while (!done) {
        rig_turn(rig);
        client_poll(c);
        done = events_in(c) >= n;
    }
    assert_int_equal(events_in(c), n);
}

static void test_events(void **state)
{
    struct client c, other;
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    client_open(&rig, &c);
    client_say(&rig, &c, "GET /events HTTP/1.1\r\nHost: n0\r\n\r\n");
    events_await(&rig, &c, 1);
    assert_non_null(strstr(buf_cstr(&c.in), "Content-Type: text/event-stream"));
    for (int i = 0; i < 5; i++) { /* nothing changed */
        rig.now_ms += 1000;
        http_notify(rig.http);
        rig_turn(&rig);
    }
    events_await(&rig, &c, 1);
    rig_set_config(&rig, "{\"pause\": true}");
    rig.now_ms += 1000;
    http_notify(rig.http);
    events_await(&rig, &c, 2);
    assert_non_null(strstr(buf_cstr(&c.in), "\"pause\":true"));

    client_open(&rig, &other); /* the server goes on when a listener goes away */
    client_say(&rig, &other, "GET /events HTTP/1.1\r\nHost: n0\r\n\r\n");
    events_await(&rig, &other, 1);
    client_close(&c);
    rig_set_config(&rig, "{}");
    rig.now_ms += 1000;
    http_notify(rig.http);
    events_await(&rig, &other, 2);
    for (int i = 0; rig.http->ops_nr > 1; i++) { /* the first write to a closed socket still succeeds */
        assert_true(i < 1000);
        rig.now_ms += 20000;
        http_notify(rig.http);
        rig_turn(&rig);
    }
    client_close(&other);
    rig_close(&rig);
}

static void test_events_are_bounded(void **state)
{
    struct client clients[HTTP_STREAMS_MAX];
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    for (unsigned i = 0; i < HTTP_STREAMS_MAX; i++) {
        client_open(&rig, &clients[i]);
        client_say(&rig, &clients[i], "GET /events HTTP/1.1\r\nHost: n0\r\n\r\n");
        events_await(&rig, &clients[i], 1);
    }
    assert_int_equal(rig_code(&rig, "GET", "/events"), 503);
    for (unsigned i = 0; i < HTTP_STREAMS_MAX; i++)
        client_close(&clients[i]);
    rig_close(&rig);
}

/* ---- scheduled restarts ---- */

static void test_restart_order(void **state)
{
    struct member_status self;
    struct restart_order o = {.at_us = 100000000, .postmaster_start_us = 5};

    (void)state;
    member_status_init(&self);
    self.role = ROLE_REPLICA;
    self.server_version = 150006;
    self.postmaster_start_us = 5;
    assert_true(restart_fits(&o, &self));
    o.role = ROLE_PRIMARY;
    assert_false(restart_fits(&o, &self));
    o.role = ROLE_REPLICA;
    o.older_than = 150006;
    assert_false(restart_fits(&o, &self));
    o.older_than = 150007;
    assert_true(restart_fits(&o, &self));
    o.pending = true;
    assert_false(restart_fits(&o, &self));
    self.pending_restart = true;
    assert_true(restart_fits(&o, &self));

    assert_int_equal(restart_moment(&o, &self, 99999999, 1000), RESTART_EARLY);
    assert_int_equal(restart_moment(&o, &self, 100000000, 1000), RESTART_DUE);
    assert_int_equal(restart_moment(&o, &self, 115000000, 1000), RESTART_DUE);
    assert_int_equal(restart_moment(&o, &self, 115001000, 1000), RESTART_STALE);
    assert_int_equal(restart_moment(&o, &self, 130000000, 20000), RESTART_DUE); /* 1.5 loop_wait */
    self.postmaster_start_us = 6; /* it was restarted meanwhile */
    assert_int_equal(restart_moment(&o, &self, 99999999, 1000), RESTART_STALE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_obstacles),
        cmocka_unit_test(test_losses),
        cmocka_unit_test(test_the_wait_for_a_lost_primary_is_announced),
        cmocka_unit_test(test_a_successor_is_named_while_the_former_primary_starts),
        cmocka_unit_test(test_a_level_survivor_streams_its_segment_twice),
        cmocka_unit_test(test_a_recovery_in_place_is_announced),
        cmocka_unit_test(test_failures_tolerated),
        cmocka_unit_test(test_leader),
        cmocka_unit_test(test_events),
        cmocka_unit_test(test_events_are_bounded),
        cmocka_unit_test(test_restart_order),
    };

    signal(SIGPIPE, SIG_IGN); /* as the program does */
    return cmocka_run_group_tests(tests, NULL, NULL);
}
