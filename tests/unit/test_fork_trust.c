/* Two timelines with one ID and one beginning, which the simulator has no model of (S113). */

#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

static struct scene s;
static struct provenance data;
static struct pg_result comparison;

/* n1 was the primary on timeline 3, as the cluster knows, and has WAL beyond the fork. It has been reseeded. */
static int setup(void **state)
{
    (void)state;
    scene_init(&s);
    s.pg.timeline = s.v.local.led_timeline = 3;
    s.v.node_id = 2;
    data = (struct provenance){.timeline = 3, .node_id = 1};
    comparison = (struct pg_result){.finding = PG_FOUND_DIVERGED, .own_timeline = 3, .lsn = 9000, .fork_lsn = 5000};
    return 0;
}

static enum fork_trust trust(void)
{
    return provenance_judge_fork(&data, &s.v, &comparison);
}

static void test_known_primary_is_rewound(void **state)
{
    (void)state;
    assert_int_equal(trust(), FORK_PROVEN);
    s.v.local.opening_unknown = true;
    s.v.raft.recalled = true;
    assert_int_equal(trust(), FORK_UNPROVEN);
}

static void test_unknown_opening_proves_no_fork(void **state)
{
    (void)state;
    s.v.local.opening_unknown = true;
    assert_int_equal(trust(), FORK_REWRITTEN);
    s.v.local.led_timeline = 2;
    assert_int_equal(trust(), FORK_REWRITTEN);
    s.v.local.led_timeline = 0; /* all Raft directories are new */
    assert_int_equal(trust(), FORK_UNPROVEN);
    comparison.finding = PG_FOUND_SAME;
    comparison.lsn = 4000;
    assert_int_equal(trust(), FORK_REWRITTEN);
}

static void test_standby_that_wrote_on_a_timeline_of_the_cluster(void **state)
{
    (void)state;
    data = (struct provenance){.timeline = 3, .node_id = 2, .promoted = true, .stray = true};
    comparison.finding = PG_FOUND_SAME; /* the leader has left timeline 3 at a later position */
    comparison.own_timeline_shared = true;
    assert_int_equal(trust(), FORK_PROVEN);
    assert_false(provenance_is_stray(&data, &s.v));

    s.v.local.led_timeline = 2;
    assert_int_equal(trust(), FORK_REWRITTEN);
    comparison.own_timeline_shared = false;
    assert_int_equal(trust(), FORK_PROVEN);
    provenance_clear(&data, &s.v);
    assert_true(provenance_is_stray(&data, &s.v));
    comparison.own_timeline_shared = true;
    assert_int_equal(trust(), FORK_REWRITTEN); /* also if a copy was made before the first comparison */

    provenance_text(&data, "n2", s.pg.provenance); /* the operator has copied another member's directory */
    provenance_advance(&data, &s.v, &(struct ha_event){.kind = EVENT_VIEW});
    assert_false(provenance_is_stray(&data, &s.v));
}

/* A power cut has undone the file's update, so the agent's own promotion looks like a stranger's. */
static void test_own_promotion_is_not_held_against_later_timelines(void **state)
{
    struct ha_event ended = {.kind = EVENT_SUCCEEDED, .operation = PG_ORDER_CHECK_DIVERGENCE, .result = &comparison};

    for (uint32_t led = 2; led <= 3; led++) {
        setup(state);
        data = (struct provenance){.timeline = 3, .node_id = 2, .promoted = true, .stray = true};
        s.v.local.led_timeline = led;
        comparison.finding = PG_FOUND_SAME;
        provenance_advance(&data, &s.v, &ended);
        s.pg.timeline = comparison.own_timeline = 4;
        comparison.own_timeline_shared = true;
        assert_int_equal(trust(), led == 3 ? FORK_PROVEN : FORK_REWRITTEN);
    }
}

static void test_verdict_outlasts_the_copy_and_the_agent(void **state)
{
    struct ha_event ended = {.kind = EVENT_SUCCEEDED, .operation = PG_ORDER_CHECK_DIVERGENCE, .result = &comparison};

    (void)state;
    s.v.local.opening_unknown = true;
    provenance_advance(&data, &s.v, &ended);
    provenance_clear(&data, &s.v);
    provenance_text(&data, s.v.name, s.pg.provenance);
    data = (struct provenance){0};
    provenance_advance(&data, &s.v, &(struct ha_event){.kind = EVENT_VIEW});
    assert_int_equal(trust(), FORK_REWRITTEN);

    ended.operation = PG_ORDER_CLONE;
    provenance_advance(&data, &s.v, &ended);
    assert_int_equal(trust(), FORK_PROVEN);
}

static void test_former_primary_that_has_followed_is_no_twin(void **state)
{
    (void)state;
    assert_int_equal(provenance_written_timeline(&data, &s.v), 3);
    s.pg.timeline = 4;
    s.v.local.opening_unknown = true;
    assert_int_equal(provenance_written_timeline(&data, &s.v), 0);
    assert_int_equal(trust(), FORK_PROVEN);
}

static void test_opening_is_stored_before_the_first_commit(void **state)
{
    struct pg_order order = {.kind = PG_ORDER_PROMOTE, .timeline = 4};
    struct provenance restarted = {0};

    (void)state;
    s.v.local.log_end = (struct log_mark){.proposer = UINT64_MAX, .index = 70};
    provenance_advance(&data, &s.v, &(struct ha_event){.kind = EVENT_BEGUN, .operation = order.kind, .order = &order});
    provenance_text(&data, s.v.name, s.pg.provenance);
    provenance_advance(&restarted, &s.v, &(struct ha_event){.kind = EVENT_VIEW});
    assert_int_equal(restarted.opened.proposer, UINT64_MAX);
    assert_int_equal(restarted.opened.index, 70);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_known_primary_is_rewound, setup),
        cmocka_unit_test_setup(test_unknown_opening_proves_no_fork, setup),
        cmocka_unit_test_setup(test_standby_that_wrote_on_a_timeline_of_the_cluster, setup),
        cmocka_unit_test(test_own_promotion_is_not_held_against_later_timelines),
        cmocka_unit_test_setup(test_verdict_outlasts_the_copy_and_the_agent, setup),
        cmocka_unit_test_setup(test_former_primary_that_has_followed_is_no_twin, setup),
        cmocka_unit_test_setup(test_opening_is_stored_before_the_first_commit, setup),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
