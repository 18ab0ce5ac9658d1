#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/policy/restart.h"
#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { FAR_LSN = 5 << 20 };

/* n1 is a standby of n9. */
static void scene_standby(struct scene *s)
{
    scene_init(s);
    s->v.lock.phase = LOCK_HELD;
    snprintf(s->v.lock.holder, NAME_LEN, "n9");
}

/* n1 holds the lock. */
static void scene_holder(struct scene *s)
{
    scene_standby(s);
    snprintf(s->v.lock.holder, NAME_LEN, "n1");
    s->v.lock.ours = s->v.lease.valid = s->v.lease.counted = true;
    s->v.page.epoch = s->v.lock.epoch;
    s->v.lease.fast_ms = s->v.lease.kill_ms = s->v.lease.until_ms = NOW + 2000;
}

static enum obstacle obstacle_of(const struct scene *s, const char *name, enum lead_purpose purpose)
{
    struct ha_peer candidate;

    candidate_named(&s->v, name, &candidate);
    return eligibility(&s->v, &candidate, purpose);
}

static void expect_successor(const struct scene *s, const char *name)
{
    struct ha_peer next;

    assert_string_equal(eligibility_successor(&s->v, LEAD_ELECTION, &next) ? next.name : "", name);
}

static void test_ranking(void **state)
{
    struct scene s;
    struct ha_peer *n2;

    (void)state;
    scene_standby(&s);
    n2 = scene_peer(&s, "n2");
    expect_successor(&s, "n1");
    s.pg.replayed_lsn--;
    expect_successor(&s, "n2");
    s.v.config.priority = 2;
    expect_successor(&s, "n1");
    n2->lsn++;
    expect_successor(&s, "n2");
    s.pg.timeline++;
    expect_successor(&s, "n1");
    s.v.local.unfit = UNFIT_DISK_FULL;
    expect_successor(&s, "n1"); /* it may have commits that n2 lacks */
    s.pg.timeline--;
    n2->lsn--;
    expect_successor(&s, "n2");
    n2->fresh = false;
    expect_successor(&s, "n1");
}

/* n1 and n2 both confirm every commit. n2 has more WAL, and cannot serve the data. */
static struct ha_peer *scene_cannot_serve(struct scene *s)
{
    struct ha_peer *n2;

    scene_init(s);
    s->v.sync.active = s->v.sync.member = s->pg.detached = true;
    s->v.sync.commit_wait = COMMIT_WAIT_ALL;
    n2 = scene_peer(s, "n2");
    n2->in_sync = true;
    n2->unfit = UNFIT_LIBRARY;
    n2->lsn = n2->received_lsn = 2000;
    expect_successor(s, "n1");
    return n2;
}

static void test_more_wal_is_passed_over_only_with_proof(void **state)
{
    struct scene s;

    (void)state;
    scene_cannot_serve(&s);
    assert_true(decide(&s).also & HA_TAKE_LOCK); /* at once */
    s.v.sync.commit_wait = COMMIT_WAIT_UNKNOWN;  /* as under a primary of 0.5.0 */
    expect_successor(&s, "n1");
    s.v.sync.active = false;
    expect_successor(&s, "n2");
    s.v.lock.released = true;
    s.v.lock.release_lsn = s.pg.received_lsn;
    s.v.lock.release_timeline = s.pg.timeline;
    expect_successor(&s, "n2");
    s.pg.received_lsn = 2000;
    expect_successor(&s, "n1");

    scene_cannot_serve(&s)->timeline++;
    expect_successor(&s, "n2");
    scene_cannot_serve(&s);
    s.pg.maybe_short = true;
    expect_successor(&s, "n2");
    scene_cannot_serve(&s);
    s.v.local.unfit = UNFIT_DISK_FULL;
    expect_successor(&s, "n2");
    scene_cannot_serve(&s);
    s.v.local.unfit = UNFIT_LIBRARY;
    expect_successor(&s, "n2");
    scene_cannot_serve(&s);
    s.v.sync.commit_wait = COMMIT_WAIT_NOT_ALL;
    expect_successor(&s, "n2");
}

/* n1 and n2 are the quorum standbys of a primary that was lost during a batch job. */
static struct ha_peer *scene_batch_job(struct scene *s)
{
    struct ha_peer *n2;

    scene_init(s);
    s->v.sync.active = s->v.sync.member = s->pg.detached = true;
    s->v.sync.commit_wait = COMMIT_WAIT_ALL;
    s->v.sync.quorum = 1;
    s->v.lock.holder_lsn = FAR_LSN;
    n2 = scene_peer(s, "n2");
    n2->in_sync = true;
    expect_successor(s, "n1");
    return n2;
}

static void test_lag_bars_no_standby_with_all_commits(void **state)
{
    struct scene s;
    struct ha_peer *n2;

    (void)state;
    n2 = scene_batch_job(&s);
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    n2->lsn = n2->received_lsn = 2000;
    expect_successor(&s, "n2");

    s.v.lock.phase = LOCK_HELD; /* the forecast */
    assert_int_equal(obstacle_of(&s, "n2", LEAD_ELECTION), OBSTACLE_NONE);
    assert_int_equal(obstacle_of(&s, "n2", LEAD_STEP_DOWN), OBSTACLE_NONE);
    assert_int_equal(obstacle_of(&s, "n2", LEAD_YIELD), OBSTACLE_NONE);
    assert_int_equal(obstacle_of(&s, "n2", LEAD_BEGIN_SWITCHOVER), OBSTACLE_LAG);
    s.pg.receiver_streaming = true;
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_NONE);
}

/* n1 won during a batch job, took the set for itself, and crashed before its promotion. */
static void scene_crashed_winner(struct scene *s)
{
    scene_batch_job(s)->in_sync = false;
    snprintf(s->v.lock.holder, NAME_LEN, "n1");
    s->v.lock.grant_timeline = s->v.cluster.timeline = s->pg.timeline;
    s->v.lock.grant_lsn = s->pg.received_lsn;
    s->v.sync.primary = s->pg.maybe_short = true;
    s->v.sync.quorum = 0;
}

static void test_lag_does_not_bar_the_last_winner_again(void **state)
{
    struct scene s;

    (void)state;
    scene_crashed_winner(&s);
    expect_successor(&s, "n1");
    s.v.lock.grant_lsn++; /* its disk has lost WAL */
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_LAG);
    scene_crashed_winner(&s);
    s.v.local.led_timeline = s.pg.timeline; /* it lacks its own commits */
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_LAG);
    scene_crashed_winner(&s);
    s.v.cluster.timeline++; /* ... or its whole timeline */
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_LAG);
    scene_crashed_winner(&s);
    s.v.sync.commit_wait = COMMIT_WAIT_NOT_ALL;
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_LAG);
}

/* It has missed the last primary's timeline, and its grant has reserved the ID after that. */
static void test_lag_does_not_bar_a_chosen_member_again(void **state)
{
    struct scene s;

    (void)state;
    scene_crashed_winner(&s);
    s.v.lock.holder_timeline = s.v.cluster.timeline = s.pg.timeline + 1;
    s.v.cluster.timeline_top = s.pg.timeline + 2;
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_NONE);
    s.v.lock.holder_timeline++; /* it was promoted after all, and its disk has lost that timeline */
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_LAG);
}

static void test_lag_bars_a_standby_without_proof(void **state)
{
    struct scene s;

    (void)state;
    scene_batch_job(&s);
    s.v.sync.commit_wait = COMMIT_WAIT_NOT_ALL;
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_LAG);
    assert_int_equal(obstacle_of(&s, "n2", LEAD_YIELD), OBSTACLE_LAG);
    s.v.sync.commit_wait = COMMIT_WAIT_UNKNOWN;
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_LAG);
    scene_batch_job(&s);
    s.v.sync.active = false;
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_LAG);
    s.v.cluster.request_due = true; /* the primary was lost while a switchover waited for the lag to fall */
    s.v.request.kind = REQUEST_SWITCHOVER;
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_LAG);
    snprintf(s.v.request.candidate, NAME_LEN, "n1");
    assert_int_equal(obstacle_of(&s, "n1", LEAD_SWITCHOVER), OBSTACLE_LAG);
    scene_batch_job(&s)->maybe_short = true; /* as after a revert of its disk; boot_timeout is 0 */
    expect_successor(&s, "");
    assert_int_equal(obstacle_of(&s, "n2", LEAD_YIELD), OBSTACLE_LAG);
}

static void test_shared_fault_hides_no_other(void **state)
{
    struct member_status both = {.cannot_serve = "x", .lacks.collation = true, .sync_priority = 1};
    struct member_status worse[8];

    (void)state;
    for (unsigned i = 0; i < 8; i++) {
        worse[i] = both;
        worse[i].sync_priority = INT32_MAX;
    }
    worse[0].damage.state = DAMAGE_SUSPECTED;
    worse[1].damage.state = DAMAGE_CONFIRMED;
    worse[2].lacks.library = true;
    worse[3].obstacles = OBSTACLE_BIT(OBSTACLE_DISK_FULL);
    worse[4].damage.completeness = DATA_INCOMPLETE;
    worse[5].lacks.tablespace = true;
    worse[6].lacks.database = true;
    worse[7].session = SESSION_LOST;
    for (unsigned i = 0; i < 8; i++) {
        const struct member_status *fitter = i == 0 ? &both : &worse[i - 1];
        struct scene s;

        scene_standby(&s);
        s.v.local.unfit = member_unfitness(&worse[i]);
        scene_peer(&s, "n2")->unfit = member_unfitness(fitter);
        expect_successor(&s, "n2");
        assert_true(member_status_sync_priority(fitter) > member_status_sync_priority(&worse[i]));
    }
}

static void test_fitter_member_may_answer_late(void **state)
{
    struct scene s;
    struct ha_peer *n2;

    (void)state;
    scene_init(&s);
    s.v.local.unfit = UNFIT_DATABASE;
    n2 = scene_peer(&s, "n2");
    n2->final = false;
    n2->lsn--;
    s.v.now_ms = s.v.lock.free_since_ms + 1000;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.v.now_ms += 1000;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
}

static void test_silent_member_does_not_void_the_ranking(void **state)
{
    struct scene s;

    (void)state;
    scene_init(&s);
    scene_peer(&s, "n2")->priority = 2;
    scene_peer(&s, "n3")->final = false;
    s.v.lock.leaderless_ms = s.v.lock.free_since_ms = NOW - 200; /* the wait for n3 ends, and it is n2's turn */
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    s.v.lock.leaderless_ms = s.v.lock.free_since_ms = NOW - 300;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
}

static void test_late_request_is_for_its_candidate_only(void **state)
{
    struct scene s;
    struct ha_peer *n2;

    (void)state;
    scene_init(&s);
    n2 = scene_peer(&s, "n2");
    s.v.lock.leaderless_ms = s.v.lock.free_since_ms = NOW - 60000;
    s.v.request = (struct state_request){.id = 1, .kind = REQUEST_FAILOVER, .candidate = "n2"};
    s.v.cluster.request_due = true;
    s.v.switchover.due_ms = NOW;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
    n2->running = false;
    assert_true(decide(&s).also & HA_TAKE_LOCK);
    s.v.lock.holder_lsn = FAR_LSN;
    assert_false(decide(&s).also & HA_TAKE_LOCK);
}

static void test_every_local_obstacle_counts(void **state)
{
    struct scene s;
    struct ha_peer *n2;
    char text[REASON_LEN];

    (void)state;
    scene_standby(&s);
    n2 = scene_peer(&s, "n2");
    n2->can_lead = false; /* an older version gives no cause */
    assert_int_equal(obstacle_of(&s, "n2", LEAD_FAILOVER), OBSTACLE_NOT_READY);
    n2->obstacles = OBSTACLE_BIT(OBSTACLE_LOCAL_END); /* a newer one gives an unknown cause */
    assert_int_equal(obstacle_of(&s, "n2", LEAD_FAILOVER), OBSTACLE_NOT_READY);
    for (unsigned i = OBSTACLE_NONE + 1; i < OBSTACLE_LOCAL_END; i++) {
        enum lead_purpose purpose = i == OBSTACLE_DISK_FULL ? LEAD_STEP_DOWN : LEAD_ELECTION;

        n2->obstacles = OBSTACLE_BIT(i);
        assert_int_equal(eligibility_describe(&s.v, n2, purpose, text), i);
        assert_string_not_equal(text, "");
        /* A pending request would make a stale node lead as soon as the true primary falls silent. */
        assert_int_equal(eligible_for(&s.v, n2, LEAD_REQUEST), i != OBSTACLE_GAVE_WAY);
    }
}

static void test_position_has_an_age(void **state)
{
    struct scene s;

    (void)state;
    scene_standby(&s);
    s.pg.query_failing = true;
    assert_false(candidate_query_broken(&s.v));
    expect_successor(&s, "n1");
    s.pg.query_ms = NOW - 3001;
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_STALE_POSITION);
    s.pg.files_ms = NOW - 1000;
    assert_true(candidate_query_broken(&s.v));
    expect_successor(&s, "n1");
    s.v.local.slots_suspect = true;
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_UNVERIFIED_SLOT);
    assert_int_equal(obstacle_of(&s, "n1", LEAD_FAILOVER), OBSTACLE_UNVERIFIED_SLOT);
    assert_int_equal(obstacle_of(&s, "n1", LEAD_RIVAL), OBSTACLE_NONE);
}

static void test_unverified_copy_is_dropped_as_a_last_resort(void **state)
{
    struct scene s;
    struct ha_peer *other;

    (void)state;
    scene_init(&s);
    s.pg.query_failing = s.v.local.slots_suspect = true;
    s.pg.files_ms = NOW;
    s.v.lock.leaderless_ms = s.v.lock.free_since_ms = NOW - 9999;
    assert_false(restart_drops_copies(&s.v));
    s.v.lock.leaderless_ms = s.v.lock.free_since_ms = NOW - 10000;
    assert_true(restart_drops_copies(&s.v));

    s.dynconf.slots_strict = true;
    assert_false(restart_drops_copies(&s.v));
    s.dynconf.slots_strict = false;
    s.dynconf.pause = true;
    assert_false(restart_drops_copies(&s.v));
    s.dynconf.pause = false;
    s.v.sync.active = true; /* it could not be promoted anyway */
    assert_false(restart_drops_copies(&s.v));
    s.v.sync.active = false;

    other = scene_peer(&s, "n2");
    assert_false(restart_drops_copies(&s.v));
    other->nofailover = true;
    assert_true(restart_drops_copies(&s.v));
    s.v.local.slots_suspect = false;
    assert_false(restart_drops_copies(&s.v));
}

static void test_old_position_is_not_lag(void **state)
{
    struct scene s;
    struct ha_peer *n2;

    (void)state;
    scene_standby(&s);
    s.v.lock.holder_lsn = FAR_LSN;
    n2 = scene_peer(&s, "n2");
    n2->lag_reference_lsn = n2->lsn;
    expect_successor(&s, "n2");
    n2->lag_reference_lsn = FAR_LSN;
    assert_int_equal(obstacle_of(&s, "n2", LEAD_ELECTION), OBSTACLE_LAG);
    n2->lag_reference_lsn = n2->lsn;
    s.v.lock.phase = LOCK_FREE;
    assert_int_equal(obstacle_of(&s, "n2", LEAD_ELECTION), OBSTACLE_LAG);
}

static void test_wal_past_a_fork_does_not_count(void **state)
{
    static struct state_history history[] = {{.timeline = 2, .lsn = 200}, {.timeline = 4, .lsn = 400}};
    static const struct state cluster = {.history = history, .history_nr = 2};
    static const uint64_t forks[] = {0, 0, 200, 200, 400, 0};
    struct scene s;

    (void)state;
    for (uint32_t timeline = 0; timeline < sizeof(forks) / sizeof(forks[0]); timeline++)
        assert_int_equal(candidate_fork_lsn(&cluster, timeline), forks[timeline]);
    scene_standby(&s);
    s.v.lock.holder_lsn = s.pg.received_lsn = FAR_LSN;
    s.v.lock.holder_timeline = s.pg.timeline;
    expect_successor(&s, "n1");
    s.v.cluster.origins = &(struct timeline_origin){++s.v.lock.holder_timeline, s.pg.timeline, 200};
    s.v.cluster.origins_nr = 1;
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_LAG);
}

static void test_forecast_knows_timeline_and_failsafe(void **state)
{
    struct scene s;

    (void)state;
    scene_standby(&s);
    s.v.cluster.timeline = s.pg.timeline + 1;
    expect_successor(&s, "n1");
    s.dynconf.check_timeline = true;
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_OLD_TIMELINE);
    s.v.rejoin.phase = REJOIN_UNVERIFIED;
    assert_int_equal(obstacle_of(&s, "n1", LEAD_ELECTION), OBSTACLE_UNCOMPARED);
    assert_int_equal(obstacle_of(&s, "n1", LEAD_FAILOVER), OBSTACLE_NONE);
    scene_peer(&s, "n2")->barred = true;
    s.dynconf.check_timeline = false;
    assert_int_equal(obstacle_of(&s, "n2", LEAD_ELECTION), OBSTACLE_FAILSAFE);
}

static void test_quorum_votes(void **state)
{
    struct scene s;
    struct ha_peer *n2;

    (void)state;
    scene_standby(&s);
    n2 = scene_peer(&s, "n2");
    assert_false(eligibility_has_all_commits(&s.v, n2));
    s.v.sync.active = s.v.sync.member = n2->in_sync = true;
    assert_true(eligibility_has_all_commits(&s.v, n2));
    s.v.sync.quorum = 1;
    assert_false(eligibility_has_all_commits(&s.v, n2));
    s.pg.received_lsn++; /* n1 is ahead for the moment */
    assert_int_equal(obstacle_of(&s, "n2", LEAD_ELECTION), OBSTACLE_NONE);
    expect_successor(&s, "n1");
    s.v.raft.has_space = false; /* it neither leads nor confirms */
    expect_successor(&s, "");
    s.v.raft.has_space = true;
    s.v.lock.phase = LOCK_FREE;
    assert_int_equal(obstacle_of(&s, "n2", LEAD_ELECTION), OBSTACLE_VOTES);
    assert_false(eligibility_has_all_commits(&s.v, n2));
    n2->lsn++;
    assert_true(eligibility_has_all_commits(&s.v, n2));
    n2->fresh = false;
    expect_successor(&s, "");
}

static void test_no_step_down_for_a_lagging_standby(void **state)
{
    struct scene s;
    struct ha_peer *n2;

    (void)state;
    scene_holder(&s);
    s.pg.recovery = s.pg.standby_signal = false;
    s.pg.flush_lsn = FAR_LSN;
    s.v.local.storage_stalled = true;
    n2 = scene_peer(&s, "n2");
    assert_int_equal(decide(&s).role, HA_KEEP);
    n2->lsn = FAR_LSN;
    assert_int_equal(decide(&s).role, HA_FENCE);
}

static void test_standby_leader_measures_lag(void **state)
{
    struct scene s;
    struct ha_peer *n2;
    struct ha_plan plan;

    (void)state;
    scene_holder(&s);
    s.dynconf.standby_cluster = json_object();
    s.pg.received_lsn = FAR_LSN;
    s.v.request = (struct state_request){.id = 1, .kind = REQUEST_SWITCHOVER, .candidate = "n2"};
    s.v.cluster.request_due = true;
    n2 = scene_peer(&s, "n2");
    plan = decide(&s);
    assert_int_equal(plan.also & (HA_RELEASE | HA_CLEAR_REQUEST), HA_CLEAR_REQUEST);
    assert_non_null(strstr(plan.reason, "maximum_lag_on_failover"));
    n2->lsn = FAR_LSN;
    assert_true(decide(&s).also & HA_RELEASE);
    n2->lsn = 1000; /* lag does not keep a standby cluster without a leader */
    s.v.lock.holder_lsn = FAR_LSN;
    s.v.lock.phase = LOCK_FREE;
    s.v.lock.ours = s.v.cluster.request_due = false;
    assert_int_equal(obstacle_of(&s, "n2", LEAD_ELECTION), OBSTACLE_NONE);
    json_decref(s.dynconf.standby_cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_ranking),
        cmocka_unit_test(test_lag_bars_no_standby_with_all_commits),
        cmocka_unit_test(test_lag_does_not_bar_the_last_winner_again),
        cmocka_unit_test(test_lag_does_not_bar_a_chosen_member_again),
        cmocka_unit_test(test_lag_bars_a_standby_without_proof),
        cmocka_unit_test(test_shared_fault_hides_no_other),
        cmocka_unit_test(test_fitter_member_may_answer_late),
        cmocka_unit_test(test_more_wal_is_passed_over_only_with_proof),
        cmocka_unit_test(test_late_request_is_for_its_candidate_only),
        cmocka_unit_test(test_silent_member_does_not_void_the_ranking),
        cmocka_unit_test(test_every_local_obstacle_counts),
        cmocka_unit_test(test_position_has_an_age),
        cmocka_unit_test(test_unverified_copy_is_dropped_as_a_last_resort),
        cmocka_unit_test(test_old_position_is_not_lag),
        cmocka_unit_test(test_wal_past_a_fork_does_not_count),
        cmocka_unit_test(test_forecast_knows_timeline_and_failsafe),
        cmocka_unit_test(test_quorum_votes),
        cmocka_unit_test(test_no_step_down_for_a_lagging_standby),
        cmocka_unit_test(test_standby_leader_measures_lag),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
