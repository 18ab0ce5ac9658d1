/* What the model of the election does not reach: long histories, upgrades, releases and unknown origins. */

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/lag.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/raft/recovery.h"
#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum {
    STEP = 2 << 20, /* the WAL of each timeline, which is more than the limit */
    SYSTEM_ID = 7,
};

static struct state state;
static struct scene scene;
static struct pg_facts primary;
static struct ha_view own; /* the primary's */

static void apply(struct command c)
{
    buf_auto encoded = {.max = COMMAND_LEN_MAX};
    struct state_result result;

    command_encode(&c, &encoded);
    state_apply(&state, state.index + 1, encoded.bytes, encoded.len, &result);
    assert_int_equal(result.err, 0);
}

static void grant(enum command_type type)
{
    struct command c = {.type = type, .grant = {.name = "n9", .incarnation = 9, .ttl_ms = 3000}};

    c.grant.epoch = state.lock.epoch + 1;
    c.grant.timeline = primary.timeline;
    c.grant.lsn = primary.flush_lsn;
    apply(c);
}

static void expire_lease(void)
{
    apply((struct command){.type = COMMAND_SEAL, .seal.epoch = state.lock.epoch});
    apply((struct command){.type = COMMAND_FREE, .free.epoch = state.lock.epoch});
}

static void record_position(void)
{
    apply((struct command){.type = COMMAND_STATUS, .status = {.epoch = state.lock.epoch, .lsn = primary.flush_lsn}});
}

static void record_timeline(void)
{
    assert_int_equal(promotion_next_step(&state, &own), PROMOTION_TIMELINE);
    apply((struct command){.type = COMMAND_TIMELINE, .timeline = {state.lock.epoch, primary.timeline}});
    assert_int_equal(promotion_next_step(&state, &own), PROMOTION_RECORDED);
}

/* As a program does that records no origin. */
static void record_timeline_alone(void)
{
    apply((struct command){.type = COMMAND_TIMELINE, .timeline = {state.lock.epoch, primary.timeline}});
}

static void record_origin(void)
{
    assert_int_equal(promotion_next_step(&state, &own), PROMOTION_ORIGIN);
    apply((struct command){.type = COMMAND_ORIGIN, .origin = primary.origin});
}

static void promote_at(uint64_t lsn)
{
    expire_lease();
    primary.flush_lsn = lsn;
    grant(COMMAND_GRANT);
    primary.origin = (struct timeline_origin){state.lock.timeline_top, primary.timeline, lsn};
    primary.timeline = primary.origin.id;
}

static void fail_over_and_write(void)
{
    promote_at(primary.flush_lsn);
    record_origin();
    record_timeline();
    primary.flush_lsn += STEP;
    record_position();
}

/* The primary has written STEP bytes on timeline 1. */
static int setup(void **unused)
{
    (void)unused;
    state_init(&state);
    apply((struct command){.type = COMMAND_CLUSTER});
    apply((struct command){.type = COMMAND_SYSTEM_ID, .system_id.system_id = SYSTEM_ID});
    scene_init(&scene);
    own = (struct ha_view){.pg = &primary, .dynconf = &scene.dynconf, .cluster.takes_origins = true};
    primary = (struct pg_facts){.system_id = SYSTEM_ID, .timeline = 1, .origin.id = 1, .flush_lsn = STEP};
    grant(COMMAND_GRANT_PRIMARY);
    record_position();
    record_timeline();
    return 0;
}

static int teardown(void **unused)
{
    (void)unused;
    state_close(&state);
    return 0;
}

static struct tree_position last_primary(void)
{
    own.cluster.system_id = SYSTEM_ID;
    own.cluster.origins = state.origins;
    own.cluster.origins_nr = state.origins_nr;
    return lag_last_primary(&state, &own, (struct tree_position){0});
}

static struct ha_view *view(void)
{
    scene_init(&scene);
    scene.v.lock.phase = LOCK_FREE;
    scene.v.lock.elected = true;
    scene.v.lock.grant_timeline = state.lock.grant_timeline;
    scene.v.lock.grant_lsn = state.lock.grant_lsn;
    scene.v.lock.holder_timeline = last_primary().timeline;
    scene.v.lock.holder_lsn = last_primary().lsn;
    scene.v.cluster.system_id = SYSTEM_ID;
    scene.v.cluster.timeline_top = state.lock.timeline_top;
    scene.v.cluster.origins = state.origins;
    scene.v.cluster.origins_nr = state.origins_nr;
    return &scene.v;
}

/* UINT64_MAX: unknown. */
static uint64_t behind(const struct ha_view *v, uint32_t timeline, uint64_t lsn)
{
    struct tree_position member = {timeline, lsn}, last = last_primary();

    return lag_is_exact(v, member, last) ? last.lsn - lag_shared_lsn(v, member, last) : UINT64_MAX;
}

static void test_more_promotions_than_the_table_holds(void **unused)
{
    enum { LAST = 3 * TIMELINE_ORIGINS_MAX };
    const struct ha_peer too_old = {.timeline = LAST - TIMELINE_ORIGINS_MAX - 1, .lsn = STEP};

    (void)unused;
    for (uint32_t timeline = 2; timeline <= LAST; timeline++) {
        fail_over_and_write();
        assert_int_equal(behind(view(), timeline, primary.flush_lsn), 0);
        assert_int_equal(behind(view(), timeline - 1, primary.flush_lsn), STEP);
    }
    assert_int_equal(behind(view(), LAST - TIMELINE_ORIGINS_MAX, UINT64_MAX), (uint64_t)TIMELINE_ORIGINS_MAX * STEP);
    assert_false(eligibility_lag_is_exact(view(), &too_old, LEAD_ELECTION));
    assert_true(eligibility_lags(view(), &too_old, LEAD_ELECTION));
}

static void test_a_standby_that_lagged_records_its_position_before_its_timeline(void **unused)
{
    (void)unused;
    promote_at(100);
    primary.origin.id = 1;
    assert_int_equal(promotion_next_step(&state, &own), PROMOTION_READ_ORIGIN);
    primary.origin.id = 2;
    assert_false(promotion_is_announced(&state, &own));
    record_origin();
    assert_true(last_primary().timeline == 2 && last_primary().lsn == 100);
    assert_int_equal(promotion_next_step(&state, &own), PROMOTION_POSITION);
    assert_true(promotion_is_announced(&state, &own));
    record_position();
    record_timeline();
}

static void test_a_primary_that_answers_no_query_keeps_the_order(void **unused)
{
    (void)unused;
    promote_at(100);
    primary.query_failing = true;
    primary.flush_lsn = UINT64_C(2) * STEP; /* from an earlier time as the primary */
    record_origin();
    assert_int_equal(promotion_next_step(&state, &own), PROMOTION_POSITION);
    primary.flush_lsn = state.lock.grant_lsn;
    record_position();
    record_timeline();
    assert_true(last_primary().timeline == 2 && last_primary().lsn == 100);
}

static void test_the_first_origin_raises_the_command_format(void **unused)
{
    (void)unused;
    assert_int_equal(state.cluster.format, 1);
    fail_over_and_write();
    assert_int_equal(state.cluster.format, 2);
    assert_int_equal(behind(view(), 1, STEP), STEP);
}

static void test_a_log_that_takes_no_origin_holds_no_promotion_back(void **unused)
{
    (void)unused;
    own.cluster.takes_origins = false;
    promote_at(100);
    assert_int_equal(promotion_next_step(&state, &own), PROMOTION_POSITION);
    record_position();
    record_timeline();
    own.cluster.takes_origins = true;
    record_origin();
}

static void test_a_timeline_beside_its_predecessors_position_gets_no_origin_yet(void **unused)
{
    (void)unused;
    promote_at(100);
    record_timeline_alone();
    assert_false(promotion_origin_is_due(&state, &own));
    record_position();
    record_origin();
}

static void test_without_an_origin_an_older_timeline_does_not_count(void **unused)
{
    struct ha_peer member = {.timeline = 1, .lsn = UINT64_C(9) * STEP};
    char text[REASON_LEN];
    struct ha_view *v;

    (void)unused;
    promote_at(STEP);
    primary.origin = (struct timeline_origin){.id = 2};
    record_timeline();
    v = view();
    assert_true(eligibility_lags(v, &member, LEAD_ELECTION));
    member.fresh = member.running = member.can_lead = true;
    assert_int_equal(eligibility_describe(v, &member, LEAD_ELECTION, text), OBSTACLE_LAG);
    assert_string_equal(text, "it is on the older timeline 1, and may lack more than maximum_lag_on_failover");
    for (member.timeline = 2; member.timeline <= 3; member.timeline++) {
        member.lsn = STEP;
        assert_false(eligibility_lags(v, &member, LEAD_ELECTION));
        member.lsn = 100;
        assert_true(eligibility_lags(v, &member, LEAD_ELECTION));
    }
}

/* The holder is at this position, and is lost before its promotion. */
static void grant_in_vain(uint32_t timeline, uint64_t lsn)
{
    expire_lease();
    primary = (struct pg_facts){.system_id = SYSTEM_ID, .timeline = timeline, .flush_lsn = lsn};
    grant(COMMAND_GRANT);
}

/* A member was chosen on timeline 1 and promoted to 3, which nothing records. Timeline 2 has no origin. */
static void test_a_newer_timeline_does_not_replace_wal_that_was_chosen_since(void **unused)
{
    const struct ha_peer promoted = {.timeline = 3,
                                     .lsn = STEP + 1,
                                     .origin = {3, 1, STEP},
                                     .system_id = SYSTEM_ID,
                                     .fresh = true,
                                     .running = true,
                                     .can_lead = true};
    char text[REASON_LEN];
    struct ha_view *v;

    (void)unused;
    promote_at(100);
    record_timeline_alone();
    primary.flush_lsn = STEP;
    record_position();
    grant_in_vain(1, STEP);
    v = view();
    v->peers[v->peers_nr++] = promoted;
    assert_false(eligibility_lags(v, &promoted, LEAD_ELECTION));

    grant_in_vain(2, STEP);
    v = view();
    v->peers[v->peers_nr++] = promoted;
    assert_int_equal(eligibility_describe(v, &promoted, LEAD_ELECTION, text), OBSTACLE_LAG);
    assert_string_equal(text, "it is on the newer timeline 3, and may lack more than maximum_lag_on_failover");
}

/* Neither of its two promotions has recorded an origin. Then a manual failover to timeline 1 has failed. */
static void test_a_member_knows_its_ancestors_from_its_history_file(void **unused)
{
    static struct pg_history_line lines[] = {{.timeline = 1, .lsn = STEP}, {.timeline = 2, .lsn = STEP + 1}};
    static const struct pg_facts facts = {
        .system_id = SYSTEM_ID, .origin = {3, 2, STEP + 1}, .history = lines, .history_nr = 2};
    const struct ha_peer member = {.timeline = 3, .lsn = STEP + 2};
    struct ha_view *v;

    (void)unused;
    promote_at(STEP);
    promote_at(STEP + 1);
    record_timeline_alone();
    grant_in_vain(1, STEP);
    v = view();
    v->lock.elected = false;
    v->pg = &facts;
    assert_false(eligibility_lags(v, &member, LEAD_ELECTION));
    lines[0].lsn = 100;
    assert_true(eligibility_lags(v, &member, LEAD_ELECTION));
}

/* The new primary had far more WAL than the recorded position, and has recorded only its timeline. */
static void test_the_last_primary_has_had_the_wal_before_its_origin(void **unused)
{
    (void)unused;
    promote_at(UINT64_C(3) * STEP);
    record_timeline_alone();
    own.peers[own.peers_nr++] = (struct ha_peer){.origin = primary.origin, .system_id = SYSTEM_ID};
    assert_true(last_primary().timeline == 2 && last_primary().lsn == UINT64_C(3) * STEP);
}

/* A standby cluster has recorded no position. After its first primary, a member with abandoned WAL got the lock. */
static void test_an_origin_counts_before_any_position_is_recorded(void **unused)
{
    (void)unused;
    state.status.lsn = 0;
    promote_at(100);
    record_origin();
    grant_in_vain(1, STEP);
    assert_true(last_primary().timeline == 2 && last_primary().lsn == 100);
}

/* The new version uses the same IDs again, and a member that was left behind still reports an old origin. */
static void test_the_origins_of_another_major_version_do_not_count(void **unused)
{
    struct ha_view *v;

    (void)unused;
    promote_at(STEP);
    v = view();
    v->peers[0] = (struct ha_peer){.origin = {2, 1, 100}, .system_id = SYSTEM_ID};
    v->peers_nr = 1;
    assert_int_equal(behind(v, 2, STEP), STEP - 100);
    v->peers[0].system_id = SYSTEM_ID - 1;
    assert_int_equal(behind(v, 2, STEP), UINT64_MAX);
    primary.system_id = SYSTEM_ID - 1;
    assert_false(promotion_origin_is_due(&state, &own));
}

/* As a standby cluster, all members have followed the remote primary onto timeline 2. The records still name timeline
 * 1, and the standby leader's LSN is known only from another member. */
static void test_a_remote_primarys_timeline_is_not_judged_by_the_records(void **unused)
{
    struct ha_view *v = view();

    (void)unused;
    v->peers[0] = (struct ha_peer){.timeline = 2, .lsn = UINT64_C(3) * STEP, .system_id = SYSTEM_ID};
    v->peers[0].origin = (struct timeline_origin){2, 1, STEP};
    v->peers_nr = 1;
    v->lock.holder_lsn = v->peers[0].lsn;
    assert_false(eligibility_lags(v, &v->peers[0], LEAD_ELECTION));
}

/* A recovery or restore keeps the origins of the timelines that it gives up. */
static void test_erased_positions_tell_of_no_primary(void **unused)
{
    (void)unused;
    fail_over_and_write();
    state.status.lsn = 0;
    state.transition.floor = 3;
    assert_int_equal(last_primary().timeline, 0);

    state.transition.floor = 0;
    state.cluster.generation = recovery_generation(state.cluster.generation, 0, false);
    state.lock.timeline = 1;
    assert_int_equal(last_primary().timeline, 0);
}

static void test_nothing_counts_that_was_heard_before_a_switch_to_other_data(void **unused)
{
    const struct tree_position heard = {2, UINT64_C(2) * STEP};

    (void)unused;
    fail_over_and_write();
    state.status.lsn = 0;
    assert_int_equal(lag_last_primary(&state, &own, heard).lsn, heard.lsn);
    state.transition.switched = state.index;
    assert_int_equal(lag_last_primary(&state, &own, heard).lsn, 0);
    state.transition = (struct state_transition){.upgrade.committed = state.index}; /* its primary keeps the lock */
    assert_int_equal(lag_last_primary(&state, &own, heard).lsn, heard.lsn);
}

static void test_a_primary_that_was_heard_counts_before_it_has_recorded_anything(void **unused)
{
    struct tree_position last;

    (void)unused;
    promote_at(100);
    last = lag_last_primary(&state, &own, (struct tree_position){2, 200});
    assert_true(last.timeline == 2 && last.lsn == 200);
}

/* A holder that gives the lock back passes on the lost primary's LSN instead, but has begun no timeline. */
static void test_an_lsn_that_was_passed_on_is_on_the_holders_new_timeline(void **unused)
{
    const struct tree_position heard = {0, UINT64_C(3) * STEP};

    (void)unused;
    promote_at(STEP);
    own.cluster.system_id = SYSTEM_ID;
    assert_int_equal(lag_last_primary(&state, &own, heard).timeline, 1);
    own.peers[own.peers_nr++] = (struct ha_peer){.origin = primary.origin, .system_id = SYSTEM_ID};
    assert_int_equal(lag_last_primary(&state, &own, heard).timeline, 2);
    assert_int_equal(lag_last_primary(&state, &own, (struct tree_position){0, STEP}).timeline, 1);
    own.peers[0].origin.lsn = STEP - 1; /* the holder had received a part of a record */
    assert_int_equal(lag_last_primary(&state, &own, heard).timeline, 2);
    state.lock.timeline_ours = false; /* now it may be another member's promotion */
    assert_int_equal(lag_last_primary(&state, &own, heard).timeline, 1);
}

static void test_a_standbys_release_counts_only_for_its_successor(void **unused)
{
    const struct ha_peer forked = {.name = "n2", .timeline = 1, .lsn = UINT64_C(3) * STEP};
    const struct ha_peer last = {.name = "n3", .timeline = 2, .lsn = UINT64_C(2) * STEP};
    struct ha_view *v;

    (void)unused;
    fail_over_and_write();
    v = view();
    v->lock.released = true;
    v->lock.release_timeline = forked.timeline;
    v->lock.release_lsn = forked.lsn;
    assert_true(eligibility_lags(v, &forked, LEAD_ELECTION));
    assert_false(eligibility_lags(v, &last, LEAD_ELECTION));
    memcpy(v->lock.successor, forked.name, NAME_LEN);
    assert_false(eligibility_lags(v, &forked, LEAD_ELECTION));

    v->lock.release_timeline = last.timeline; /* the primary's own */
    assert_true(eligibility_lags(v, &last, LEAD_ELECTION));
}

#define TEST(test) cmocka_unit_test_setup_teardown(test, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_more_promotions_than_the_table_holds),
        TEST(test_a_standby_that_lagged_records_its_position_before_its_timeline),
        TEST(test_a_primary_that_answers_no_query_keeps_the_order),
        TEST(test_the_first_origin_raises_the_command_format),
        TEST(test_a_log_that_takes_no_origin_holds_no_promotion_back),
        TEST(test_a_timeline_beside_its_predecessors_position_gets_no_origin_yet),
        TEST(test_without_an_origin_an_older_timeline_does_not_count),
        TEST(test_a_newer_timeline_does_not_replace_wal_that_was_chosen_since),
        TEST(test_a_member_knows_its_ancestors_from_its_history_file),
        TEST(test_the_last_primary_has_had_the_wal_before_its_origin),
        TEST(test_an_origin_counts_before_any_position_is_recorded),
        TEST(test_the_origins_of_another_major_version_do_not_count),
        TEST(test_a_remote_primarys_timeline_is_not_judged_by_the_records),
        TEST(test_erased_positions_tell_of_no_primary),
        TEST(test_nothing_counts_that_was_heard_before_a_switch_to_other_data),
        TEST(test_a_primary_that_was_heard_counts_before_it_has_recorded_anything),
        TEST(test_an_lsn_that_was_passed_on_is_on_the_holders_new_timeline),
        TEST(test_a_standbys_release_counts_only_for_its_successor),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
