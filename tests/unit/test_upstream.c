#include "scene.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/policy/upstream.h"
#include "pgquorum/agent/sync.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

/* Whom a node follows and copies; standby clusters. n1 decides, n2 leads, n3 and n4 stream. */

static void setup(struct scene *s)
{
    scene_init(s);
    s->v.lock.phase = LOCK_HELD;
    s->v.page.epoch = 4;
    memcpy(s->v.lock.holder, "n2", 3);
    scene_peer(s, "n2")->primary = true;
    scene_peer(s, "n3");
    scene_peer(s, "n4");
}

/* The standby cluster's leader is n1 itself. */
static void setup_standby_cluster(struct scene *s)
{
    setup(s);
    s->dynconf.standby_cluster = json_object();
    s->v.lock.ours = s->v.lease.valid = s->v.lease.counted = true;
    s->v.lease.fast_ms = s->v.lease.kill_ms = s->v.lease.until_ms = NOW + 2000;
    memcpy(s->v.lock.holder, "n1", 3);
    s->v.peers[0].primary = false;
    s->v.remote = (struct ha_peer){
        .name = "remote primary", .address = {.host = "far", .port = 5433}, .fresh = true, .running = true, .primary = true};
}

static void close_scene(struct scene *s)
{
    json_decref(s->dynconf.standby_cluster);
}

static const char *followed(const struct scene *s)
{
    static struct pg_upstream up;

    return ha_upstream(&s->v, &up) ? up.name : "unknown";
}

static void test_cascade(void **state)
{
    struct scene s;
    struct ha_peer *n3 = &s.v.peers[1], *n4 = &s.v.peers[2];

    (void)state;
    setup(&s);
    assert_string_equal(followed(&s), "n2");
    memcpy(s.v.config.replicatefrom, "n3", 3);
    assert_string_equal(followed(&s), "n3");
    assert_string_equal(decide(&s).upstream.name, "n3");
    n3->running = false;
    assert_string_equal(followed(&s), "n2");
    n3->running = true;
    /* A ring would receive nothing more. */
    memcpy(n3->replicatefrom, "n4", 3);
    assert_string_equal(followed(&s), "n3");
    memcpy(n4->replicatefrom, "n1", 3);
    assert_string_equal(followed(&s), "n2");
    memcpy(n4->replicatefrom, "n3", 3); /* not ours, but no way to the primary either */
    assert_string_equal(followed(&s), "n2");
    memcpy(s.v.config.replicatefrom, "n9", 3);
    assert_string_equal(followed(&s), "n2");
    s.v.config.nostream = true;
    assert_string_equal(followed(&s), "");
    s.v.config.nostream = false;
    memcpy(s.v.lock.holder, "n8", 3);
    assert_string_equal(followed(&s), "unknown");
}

static const char *copied(const struct scene *s)
{
    return ha_clone_source(&s->v, &s->v.peers[0])->name;
}

static void test_clone_source(void **state)
{
    struct scene s;
    struct ha_plan plan;

    (void)state;
    setup(&s);
    assert_string_equal(copied(&s), "n2");
    s.v.peers[1].clonefrom = s.v.peers[2].clonefrom = true;
    assert_string_equal(copied(&s), "n3");
    s.v.node_id = 1;
    assert_string_equal(copied(&s), "n4");
    s.v.peers[2].streaming = false; /* it has just started */
    assert_string_equal(copied(&s), "n4");
    s.v.peers[0].lsn = s.v.peers[2].lsn + (1 << 30);
    assert_string_equal(copied(&s), "n3");
    s.pg.data = PG_DATA_EMPTY;
    s.pg.run = PG_RUN_NONE;
    s.v.raft.ready_since_ms = NOW - 10; /* just taken in: the tags of the others may not be there yet */
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.raft.recorded = true;
    plan = decide(&s);
    assert_int_equal(plan.role, HA_CLONE);
    assert_string_equal(plan.upstream.name, "n3");
    s.v.last.clone_failed_ms = NOW;
    assert_string_equal(copied(&s), "n2");
    s.v.last.clone_failed_ms = 0;
    s.v.asked.from_leader = true;
    assert_string_equal(copied(&s), "n2");
}

/* n2 leads in the east, and the others are in the west. */
static void setup_sites(struct scene *s)
{
    setup(s);
    s->v.cluster.site_mode = SITES_STANDBY;
    strcpy(s->v.cluster.home, "east");
    strcpy(s->v.site, "west");
    for (struct ha_peer *p = s->v.peers; p < s->v.peers + s->v.peers_nr; p++) {
        strcpy(p->site, p->primary ? "east" : "west");
        strcpy(p->upstream, "n2");
        candidate_place(&s->v, p);
    }
}

static void test_clone_source_in_own_site(void **state)
{
    struct scene s;

    (void)state;
    setup_sites(&s);
    assert_string_equal(copied(&s), "n3");
    s.v.sync.active = s.v.sync.member = true;
    assert_string_equal(copied(&s), "n2");
    s.v.sync.member = false;
    s.v.peers[1].running = s.v.peers[2].running = false;
    assert_string_equal(copied(&s), "n2");
    setup_sites(&s);
    strcpy(s.v.site, "east");
    s.v.peers[1].clonefrom = true;
    assert_string_equal(copied(&s), "n2");
    s.v.cluster.site_mode = SITES_LABELS;
    assert_string_equal(copied(&s), "n2");
}

static void test_clone_source_with_sites_as_labels(void **state)
{
    struct scene s;
    struct ha_peer *n3 = &s.v.peers[1], *n4 = &s.v.peers[2];

    (void)state;
    setup_sites(&s);
    s.v.cluster.site_mode = SITES_LABELS;
    assert_string_equal(copied(&s), "n3");
    n4->clonefrom = true;
    assert_string_equal(copied(&s), "n4");
    strcpy(n4->site, "east"); /* the site counts for more than the tag */
    assert_string_equal(copied(&s), "n3");
    n3->replay_delayed = true; /* without a source here, the tag still spares the primary */
    assert_string_equal(copied(&s), "n4");
    n4->clonefrom = false;
    assert_string_equal(copied(&s), "n2");
    n3->replay_delayed = false;
    s.v.site[0] = n3->site[0] = 0; /* no site is not a common one */
    assert_string_equal(copied(&s), "n2");
}

static void test_the_former_primarys_site_wins_a_tie(void **state)
{
    struct scene s;
    struct ha_peer *west = &s.v.peers[1], *east = &s.v.peers[2];

    (void)state;
    setup_sites(&s);
    s.v.cluster.site_mode = SITES_LABELS;
    s.v.lock.phase = LOCK_FREE;
    strcpy(east->site, "east");
    west->priority = 9;
    candidate_place(&s.v, west);
    candidate_place(&s.v, east);
    assert_true(eligibility_ranks_before(&s.v, east, west) && ranking_before_planned(east, west));
    assert_false(eligibility_ranks_before(&s.v, west, east));
    west->lsn++;
    s.v.sync.active = west->in_sync = east->in_sync = true; /* with a site_mode, the east would pass it over */
    assert_true(eligibility_ranks_before(&s.v, west, east) && ranking_before_planned(west, east));
    west->lsn--;
    s.v.cluster.home[0] = 0;
    candidate_place(&s.v, west);
    candidate_place(&s.v, east);
    assert_true(eligibility_ranks_before(&s.v, west, east));
}

static void test_switchover_to_a_site(void **state)
{
    struct scene s;

    (void)state;
    setup_standby_cluster(&s);
    strcpy(s.v.peers[2].site, "west");
    s.v.request = (struct state_request){.id = 9, .kind = REQUEST_SWITCHOVER};
    s.v.cluster.request_due = true;
    assert_string_equal(decide(&s).successor, "n2");
    strcpy(s.v.cluster.request_site, "west");
    assert_string_equal(decide(&s).successor, "n4");
    s.v.peers[2].nofailover = true;
    assert_true(decide(&s).also & HA_CLEAR_REQUEST);
    assert_false(decide(&s).also & HA_RELEASE);
    close_scene(&s);
}

/* The relay of n4, while PostgreSQL does not run here. */
static const char *relay(struct scene *s)
{
    struct ha_peer self = {.name = "n1", .site = "west", .standby_site = true};

    s->v.peers[2].replicatefrom[0] = 0;
    ha_assign_relays(&s->v, &self);
    return s->v.peers[2].replicatefrom;
}

static void test_relay(void **state)
{
    struct scene s;
    struct ha_peer *n3 = &s.v.peers[1], *n4 = &s.v.peers[2];

    (void)state;
    setup_sites(&s);
    assert_string_equal(relay(&s), "n3");
    assert_string_equal(n3->replicatefrom, "");
    n3->lsn += 1 << 30; /* n4 first catches up over the link, ... */
    assert_string_equal(relay(&s), "");
    strcpy(n4->upstream, "n3"); /* ... but does not return there because it lags */
    assert_string_equal(relay(&s), "n3");
    n3->streaming = false;
    assert_string_equal(relay(&s), "");

    setup_sites(&s);
    strcpy(n3->replicatefrom, "n4"); /* a tag */
    assert_string_equal(relay(&s), "");
    assert_string_equal(n3->replicatefrom, "n4");
    setup_sites(&s);
    strcpy(n3->site, "north");
    assert_string_equal(relay(&s), "");
    setup_sites(&s);
    n4->in_sync = true; /* commits still wait for it */
    candidate_place(&s.v, n4);
    assert_string_equal(relay(&s), "");
}

/* S76 */
static void test_damaged_member_is_no_source(void **state)
{
    struct scene s;

    (void)state;
    setup(&s);
    s.v.peers[1].clonefrom = true;
    s.v.peers[1].unfit = UNFIT_DAMAGED;
    assert_string_equal(copied(&s), "n2");
    s.v.peers[0].unfit = UNFIT_TABLESPACE;
    assert_string_equal(copied(&s), "n4");
    s.v.peers[0].unfit = UNFIT_LIBRARY;
    assert_string_equal(copied(&s), "n2");
    s.v.peers[0].unfit = UNFIT_DAMAGED;
    assert_string_equal(copied(&s), "n4");
    s.v.last.clone_failed_ms = NOW;
    s.v.last.clone_failures = 1;
    assert_string_equal(copied(&s), "n4");
    s.v.peers[1].unfit = 0; /* the attempts take turns */
    assert_string_equal(copied(&s), "n4");
    s.v.last.clone_failures = 2;
    assert_string_equal(copied(&s), "n3");
    s.v.asked.from_leader = true;
    assert_string_equal(copied(&s), "n2");
    s.v.asked.from_leader = false;
    s.v.peers[1].unfit = s.v.peers[2].unfit = UNFIT_DAMAGED;
    assert_string_equal(copied(&s), "n2");
}

/* S76 */
static void test_a_clean_standby_is_awaited_briefly(void **state)
{
    struct scene s;
    struct ha_peer *holder = &s.v.peers[0], *n3 = &s.v.peers[1];

    (void)state;
    setup(&s);
    n3->fresh = false;
    n3->silent_ms = NOW - 3000 + sync_silence_ms(s.dynconf.ttl_ms);
    assert_null(ha_clone_awaited(&s.v));
    holder->unfit = UNFIT_DAMAGED;
    assert_ptr_equal(ha_clone_awaited(&s.v), n3);
    n3->unfit = UNFIT_DAMAGED;
    assert_null(ha_clone_awaited(&s.v));
    n3->unfit = 0;
    s.v.now_ms += 2000;
    assert_null(ha_clone_awaited(&s.v));
}

static bool is_required(const struct scene *s, const char *oid)
{
    struct tablespace_set set = {""};

    required_tablespaces(&s->v, &set);
    return tablespace_set_has(&set, oid);
}

/* S101 */
static void test_required_tablespaces(void **state)
{
    const struct tablespace_set one = {"16384"}, none = {""};
    struct scene s;

    (void)state;
    setup(&s);
    s.dynconf.boot_timeout_ms = 20000;
    s.v.peers[0].tablespaces = &one;
    s.v.peers[1].tablespaces = &none;
    s.v.peers[2].witness = true;
    s.v.raft.ready_since_ms = s.v.now_ms;
    assert_true(is_required(&s, "16390"));
    s.v.now_ms += 10000;
    assert_true(is_required(&s, "16384") && !is_required(&s, "16390"));
    s.v.peers[1].tablespaces = NULL;
    assert_true(is_required(&s, "16390"));
    s.v.now_ms += 10000;
    assert_true(is_required(&s, "16384") && !is_required(&s, "16390"));
}

/* Only the primary's copy has all that this node has confirmed, so it first leaves the set, if it can be replaced there. */
static void test_listed_node_beside_a_damaged_leader(void **state)
{
    struct scene s;

    (void)state;
    setup(&s);
    s.v.sync.active = s.v.sync.member = true;
    s.v.peers[0].unfit = UNFIT_DAMAGED;
    s.v.peers[1].sync_usable = s.v.peers[2].sync_usable = false;
    assert_string_equal(copied(&s), "n2");
    s.v.peers[2].sync_usable = true;
    assert_null(ha_clone_source(&s.v, &s.v.peers[0]));
}

/* A node that counts as complete lost its data: a copy that could lack a confirmed write must not count as it. */
static void test_listed_node_is_copied_from_the_leader(void **state)
{
    struct scene s;

    (void)state;
    setup(&s);
    s.v.peers[1].clonefrom = true;
    s.pg.data = PG_DATA_EMPTY;
    s.pg.run = PG_RUN_NONE;
    assert_true(decide(&s).role == HA_CLONE && !decide(&s).from_leader);
    s.v.sync.active = s.v.sync.member = true;
    assert_string_equal(copied(&s), "n2");
    assert_true(decide(&s).from_leader); /* and by no other method */
    s.v.lock.phase = LOCK_FREE;
    s.v.lock.leaderless_ms = s.v.lock.free_since_ms = NOW - 60000;
    s.v.config.has_backup = true;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.sync.member = false;
    assert_int_equal(decide(&s).role, HA_CLONE);
    assert_false(decide(&s).from_leader);
    s.v.asked.from_leader = true; /* the leader was lost during `reinit --from-leader` */
    assert_true(decide(&s).role == HA_CLONE && decide(&s).from_leader);
}

static void test_restore_without_leader(void **state)
{
    struct scene s;
    struct ha_plan plan;

    (void)state;
    setup(&s);
    s.v.lock.phase = LOCK_FREE;
    s.v.lock.leaderless_ms = s.v.lock.free_since_ms = NOW - 100;
    s.v.config.has_backup = true;
    s.pg.data = PG_DATA_EMPTY;
    s.pg.run = PG_RUN_NONE;
    plan = decide(&s);
    assert_int_equal(plan.role, HA_KEEP); /* most likely somebody leads in a moment */
    s.v.lock.leaderless_ms = s.v.lock.free_since_ms = NOW - 60000;
    plan = decide(&s);
    assert_int_equal(plan.role, HA_CLONE);
    assert_string_equal(plan.upstream.name, "");
    s.pg.data = PG_DATA_HALF;
    s.pg.half_rewound = true; /* somebody's data */
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.pg.half_rewound = false;
    assert_int_equal(decide(&s).role, HA_CLONE);
    s.v.config.has_backup = false;
    assert_int_equal(decide(&s).role, HA_KEEP);
}

static void test_standby_leader(void **state)
{
    struct scene s;
    struct ha_plan plan;

    (void)state;
    setup_standby_cluster(&s);
    plan = decide(&s);
    assert_int_equal(plan.role, HA_FOLLOW);
    assert_string_equal(plan.upstream.host, "far");
    assert_true(plan.upstream.remote);
    assert_string_equal(plan.reason, "no action. I am (n1), the standby leader with the lock");
    /* A server that is open is demoted, and compared before it follows. */
    s.pg.recovery = s.pg.standby_signal = false;
    assert_int_equal(decide(&s).role, HA_STOP);
    s.pg.run = PG_RUN_NONE;
    plan = decide(&s);
    assert_int_equal(plan.role, HA_CHECK_DIVERGENCE);
    assert_string_equal(plan.upstream.host, "far");
    s.v.rejoin.divergence = PG_FOUND_SAME;
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
    /* An archive cannot be asked. */
    s.v.rejoin.divergence = PG_FOUND_NOTHING;
    s.v.remote.address.host[0] = 0;
    assert_int_equal(decide(&s).role, HA_START_STANDBY);
    /* Its first data comes from there. */
    s.v.remote.address.host[0] = 'f';
    s.v.cluster.initialized = false;
    s.pg.data = PG_DATA_EMPTY;
    plan = decide(&s);
    assert_int_equal(plan.role, HA_CLONE);
    assert_true(plan.upstream.remote);
    close_scene(&s);
}

static void test_standby_switchover(void **state)
{
    struct scene s;
    struct ha_plan plan;

    (void)state;
    setup_standby_cluster(&s);
    s.v.request = (struct state_request){.id = 9, .kind = REQUEST_SWITCHOVER, .candidate = "n4"};
    s.v.cluster.request_due = true;
    plan = decide(&s);
    assert_true(plan.also & HA_RELEASE);
    assert_string_equal(plan.successor, "n4");
    assert_int_equal(plan.role, HA_KEEP); /* nothing is stopped */
    s.v.switchover.missed_id = s.v.switchover.request_id = 1; /* its time came during a pause */
    plan = decide(&s);
    assert_true(plan.also & HA_CLEAR_REQUEST);
    assert_int_equal(plan.request_id, 9);
    assert_false(plan.also & HA_RELEASE);
    s.v.switchover.missed_id = 0;
    s.v.peers[2].nofailover = true;
    plan = decide(&s);
    assert_true(plan.also & HA_CLEAR_REQUEST);
    assert_false(plan.also & HA_RELEASE);
    close_scene(&s);
}

/* S8: the numbers that the other cluster used meanwhile must not be taken again. */
static void test_promotion_needs_a_new_number(void **state)
{
    struct scene s;
    struct ha_plan plan;

    (void)state;
    setup_standby_cluster(&s);
    close_scene(&s);
    s.dynconf.standby_cluster = NULL;
    s.v.lock.reserved_timeline = 3;
    plan = decide(&s);
    assert_int_equal(plan.role, HA_KEEP);
    assert_true(plan.also & HA_RELEASE);
    assert_string_equal(plan.successor, "n1");
    s.v.lock.reserved_timeline = 4;
    assert_int_equal(decide(&s).role, HA_PROMOTE);
}

/* primary_stop_timeout: PostgreSQL was killed, its last position is not known. */
static void test_switchover_after_a_kill(void **state)
{
    struct scene s;
    struct ha_plan plan;

    (void)state;
    setup_standby_cluster(&s);
    close_scene(&s);
    s.dynconf.standby_cluster = NULL;
    s.pg.run = PG_RUN_NONE;
    s.pg.recovery = s.pg.standby_signal = false;
    s.v.switchover.phase = SWITCHOVER_HANDING_OVER;
    s.v.switchover.stop_ms = NOW - 100;
    s.v.request = (struct state_request){.id = 9, .kind = REQUEST_SWITCHOVER};
    assert_false(decide(&s).also & HA_RELEASE);
    s.v.sync.active = true;
    s.v.peers[1].in_sync = true;
    s.v.peers[2].lsn = 2000; /* more WAL, but perhaps not all that was acknowledged */
    plan = decide(&s);
    assert_true(plan.also & HA_RELEASE);
    assert_string_equal(plan.successor, "n3");
    /* Of a quorum it may lack something, and only a switchover makes it ask the others (seed 27861). */
    s.v.sync.quorum = 1;
    assert_non_null(strstr(decide(&s).reason, "n3 takes over if the quorum confirms"));
    s.dynconf.pause = true;
    assert_non_null(strstr(decide(&s).reason, "waiting for the candidate"));
    s.dynconf.pause = false;
    s.v.request.kind = REQUEST_FAILOVER;
    assert_false(decide(&s).also & HA_RELEASE);
    s.v.sync.quorum = 0;
    assert_string_equal(decide(&s).successor, "n3");
}

static void test_crash_loop(void **state)
{
    struct scene s;
    struct ha_plan plan;

    (void)state;
    setup_standby_cluster(&s);
    close_scene(&s);
    s.dynconf.standby_cluster = NULL;
    s.pg.recovery = s.pg.standby_signal = false;
    s.pg.flush_lsn = 1000;
    s.v.crash.in_a_row = 2;
    assert_int_equal(decide(&s).role, HA_KEEP);
    s.v.crash.in_a_row = 3; /* it is up, so nothing need be lost */
    plan = decide(&s);
    assert_int_equal(plan.role, HA_STOP);
    s.pg.run = PG_RUN_NONE;
    s.v.last.stopped.lsn = 1100;
    plan = decide(&s);
    assert_true(plan.also & HA_RELEASE);
    assert_int_equal(plan.lsn, 1100);
    /* Dead once more: started again, to bring its last writes over; in the end without. */
    s.pg.crashed = true;
    s.v.last.stopped.lsn = 0;
    s.v.crash.down_ms = NOW - 5000;
    s.v.crash.phase = CRASH_UNPROVEN;
    assert_int_equal(decide(&s).role, HA_START_PRIMARY);
    s.v.crash.in_a_row = 6;
    assert_true(decide(&s).also & HA_RELEASE);
    /* Nobody else is there: this one goes on. */
    s.v.peers_nr = 0;
    assert_int_equal(decide(&s).role, HA_START_PRIMARY);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_cascade),
        cmocka_unit_test(test_clone_source),
        cmocka_unit_test(test_clone_source_in_own_site),
        cmocka_unit_test(test_clone_source_with_sites_as_labels),
        cmocka_unit_test(test_the_former_primarys_site_wins_a_tie),
        cmocka_unit_test(test_switchover_to_a_site),
        cmocka_unit_test(test_relay),
        cmocka_unit_test(test_damaged_member_is_no_source),
        cmocka_unit_test(test_a_clean_standby_is_awaited_briefly),
        cmocka_unit_test(test_required_tablespaces),
        cmocka_unit_test(test_listed_node_beside_a_damaged_leader),
        cmocka_unit_test(test_listed_node_is_copied_from_the_leader),
        cmocka_unit_test(test_restore_without_leader),
        cmocka_unit_test(test_standby_leader),
        cmocka_unit_test(test_standby_switchover),
        cmocka_unit_test(test_promotion_needs_a_new_number),
        cmocka_unit_test(test_switchover_after_a_kill),
        cmocka_unit_test(test_crash_loop),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
