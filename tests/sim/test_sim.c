#include "effort.h"
#include "sim.h"
#include "sim_run.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* Whole clusters in virtual time: short scenarios by hand, then a few seeds. SIM_SEEDS,
 * SIM_FIRST and SIM_TRACE in the environment change what the last test does, SIM_SWITCHOVERS how many
 * cycles there are of the test of that name. */

enum { MINUTE = 60000 };

static void expect_sound(const struct sim *s)
{
    if (s->failure[0] != 0)
        fail_msg("at %" PRIu64 " ms: %s", s->world.now_ms, s->failure);
}

static void expect(struct sim *s, uint64_t limit_ms, bool (*condition)(struct sim *s), const char *what)
{
    bool held = sim_until(s, limit_ms, condition);

    expect_sound(s);
    if (!held)
        fail_msg("not within %" PRIu64 " ms: %s", limit_ms, what);
}

/* S20, and the lossless hand-over: nothing that was acknowledged before is missing on the primary. */
static uint64_t missing_writes(struct sim *s)
{
    struct sim_node *primary = sim_primary(s);

    assert_non_null(primary);
    return s->clients.lost_bytes + sim_clients_missing(s, &primary->pg);
}

static void start(struct sim *s, uint64_t seed)
{
    sim_init(s, seed, 3, 3);
    s->trace = getenv("SIM_TRACE") != NULL;
    expect(s, 20000, sim_healthy, "bootstrap: one primary, two streaming");
}

static uint64_t number(const char *name, uint64_t otherwise)
{
    const char *text = getenv(name);

    return text == NULL ? otherwise : strtoull(text, NULL, 10);
}

static void test_bootstrap(void **state)
{
    struct sim s;
    uint64_t written;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(20); seed++) {
        start(&s, seed);
        assert_int_equal(s.branches_nr, 1); /* S18: one initdb */
        sim_run(&s, 15000); /* what changes slowly, such as slots, is written every 10 s */
        written = engine_last_index(dcs_engine(s.nodes[0].dcs));
        sim_run(&s, 2 * MINUTE);
        expect_sound(&s);
        assert_int_equal(s.promotions, 0); /* L5: a calm cluster stays calm */
        assert_int_equal(engine_last_index(dcs_engine(s.nodes[0].dcs)), written); /* and writes nothing */
        sim_close(&s);
    }
}

static void test_postmaster_killed(void **state)
{
    struct sim s;
    uint64_t at;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(20); seed++) {
        start(&s, seed);
        sim_run(&s, 5000);
        at = s.world.now_ms;
        sim_kill_postgres(sim_primary(&s));
        expect(&s, 2000, sim_writable, "handed over");
        assert_true(s.world.now_ms - at < 1000); /* virtual time: far from a lease */
        assert_int_equal(missing_writes(&s), 0);
        expect(&s, 20000, sim_healthy, "rejoined");
        assert_int_equal(missing_writes(&s), 0);
        sim_close(&s);
    }
}

static void test_node_lost(void **state)
{
    struct sim s;
    struct sim_node *old;
    uint64_t at;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(20); seed++) {
        start(&s, seed);
        sim_run(&s, 5000);
        at = s.world.now_ms;
        old = sim_primary(&s);
        sim_power_off(old);
        expect(&s, 10000, sim_writable, "a new primary");
        assert_true(s.world.now_ms - at < 5000);
        sim_power_on(old);
        expect(&s, 30000, sim_healthy, "the old one is back");
        sim_close(&s);
    }
}

/* Nobody may take the lock until maximum_lag_on_failover is raised: then the one that has more, whoever hears of it first. */
static void test_limit_raised(void **state)
{
    struct sim s;
    struct sim_node *old, *less, *more;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(20); seed++) {
        start(&s, seed);
        old = sim_primary(&s);
        less = &s.nodes[(old->index + 1 + seed % 2) % 3];
        more = &s.nodes[(old->index + 2 - seed % 2) % 3];
        assert_true(sim_configure(old, "{\"maximum_lag_on_failover\": 0}"));
        sim_run(&s, 5000);
        assert_true(sim_pg_fault(&less->pg, SIM_PG_FREEZE_ALL, 5000));
        sim_run(&s, 1000);
        assert_true(sim_pg_fault(&more->pg, SIM_PG_FREEZE_ALL, 4000));
        sim_run(&s, 3000); /* it hears how far the primary is */
        sim_power_off(old);
        sim_run(&s, 10000);
        expect_sound(&s);
        assert_null(sim_primary(&s));
        assert_true(sim_pg_end(&less->pg) < sim_pg_end(&more->pg));
        assert_true(sim_configure(less, "{\"maximum_lag_on_failover\": 1000000000}"));
        expect(&s, 10000, sim_writable, "a new primary");
        assert_ptr_equal(sim_primary(&s), more);
        sim_close(&s);
    }
}

/* Without senders.c the old primary waits for wal_sender_timeout, a minute, before it ends. */
static void test_switchover_beside_a_lost_standby(void **state)
{
    struct sim s;
    struct sim_node *primary;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(10); seed++) {
        start(&s, seed);
        sim_run(&s, 5000);
        primary = sim_primary(&s);
        sim_isolate(&s, (primary->index + 1) % 3, true);
        sim_run(&s, 1000);
        assert_true(sim_switchover(&s, s.nodes[(primary->index + 2) % 3].name));
        sim_run(&s, 10000);
        expect_sound(&s);
        assert_ptr_equal(sim_primary(&s), &s.nodes[(primary->index + 2) % 3]);
        assert_int_equal(missing_writes(&s), 0);
        sim_close(&s);
    }
}

static void test_switchovers(void **state)
{
    /* Cycles of renewals and switchovers in one process: leaks would show under ASan. */
    uint64_t cycles = number("SIM_SWITCHOVERS", effort(1000));
    struct sim s;

    (void)state;
    start(&s, 7);
    for (uint64_t i = 0; i < cycles; i++) {
        struct sim_node *primary = sim_primary(&s);
        unsigned to = (primary->index + 1 + (unsigned)sim_random(&s, 2)) % 3;

        assert_true(sim_switchover(&s, s.nodes[to].name));
        sim_run(&s, 1000);
        expect(&s, 20000, sim_healthy, "healthy after a switchover");
        if (sim_primary(&s)->index != to)
            fail_msg("switchover %" PRIu64 " went to %s", i, sim_primary(&s)->name);
        assert_int_equal(missing_writes(&s), 0);
    }
    sim_close(&s);
}

static void test_agent_restart(void **state)
{
    struct sim s;
    struct sim_node *primary;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(20); seed++) {
        start(&s, seed);
        sim_run(&s, 5000);
        primary = sim_primary(&s);
        sim_kill_agent(primary);
        sim_run(&s, 100);
        sim_start_agent(primary);
        sim_run(&s, 20000);
        expect_sound(&s);
        assert_int_equal(s.promotions, 0);
        assert_ptr_equal(sim_primary(&s), primary);
        sim_close(&s);
    }
}

static bool not_writable(struct sim *s)
{
    return sim_primary(s) == NULL;
}

static void test_agent_lost(void **state)
{
    struct sim s;
    struct sim_node *primary;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(20); seed++) {
        start(&s, seed);
        sim_run(&s, 5000);
        primary = sim_primary(&s);
        sim_kill_agent(primary);
        expect(&s, 3000, not_writable, "the guard closed it");
        expect(&s, 10000, sim_writable, "a new primary");
        assert_ptr_not_equal(sim_primary(&s), primary);
        sim_close(&s);
    }
}

static void test_majority_lost_and_back(void **state)
{
    struct sim s;
    struct sim_node *primary;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(20); seed++) {
        start(&s, seed);
        sim_run(&s, 5000);
        primary = sim_primary(&s);
        sim_isolate(&s, primary->index, true);
        for (unsigned i = 0; i < 3; i++) {
            if (i != primary->index)
                sim_isolate(&s, i, true);
        }
        expect(&s, 3100, not_writable, "closed before the lease ends");
        sim_run(&s, 20000);
        assert_true(not_writable(&s));
        sim_heal(&s);
        expect(&s, 30000, sim_healthy, "recovers by itself");
        assert_int_equal(missing_writes(&s), 0);
        sim_close(&s);
    }
}

/* ---- seeds: the plans that scripts/sim explores ---- */

/* It waits for a primary for as long as it is cut off, and leaves its PostgreSQL in peace meanwhile. */
static void test_cut_off_standby_rests(void **state)
{
    struct sim *s = test_malloc(sizeof(*s));
    const struct sim_node *standby;
    uint64_t answer_ms = 0;
    unsigned queries = 0;

    (void)state;
    sim_init(s, 1, 3, 3);
    assert_true(sim_until(s, 30000, sim_healthy));
    standby = sim_candidate(s);
    sim_isolate(s, standby->index, true);
    for (uint64_t end_ms = s->world.now_ms + 100000; sim_step(s, end_ms); answer_ms = standby->pg.facts.query_ms)
        queries += standby->pg.facts.query_ms != answer_ms;
    assert_string_equal(s->failure, "");
    assert_in_range(queries, 90, 300);
    sim_close(s);
    test_free(s);
}

static void test_seeds(void **state)
{
    uint64_t first = number("SIM_FIRST", 1), n = number("SIM_SEEDS", effort(20));
    struct sim_outcome *outcome = test_calloc(1, sizeof(*outcome));
    struct sim_plan plan;

    (void)state;
    for (uint64_t seed = first; seed < first + n; seed++) {
        sim_plan_draw(&plan, seed);
        sim_run_plan(&plan, getenv("SIM_TRACE") != NULL, outcome);
        sim_plan_close(&plan);
        if (outcome->failure[0] != 0)
            fail_msg("seed %" PRIu64 ": %s (replay: scripts/sim --seed %" PRIu64 ")", seed, outcome->failure,
                     seed);
    }
    test_free(outcome);
}

/* A plan that was printed and read again is the same plan: a saved scenario replays what failed. */
static void test_scenario_round_trip(void **state)
{
    struct sim_plan plan, again;
    char words[256], *text[2] = {NULL, NULL};
    size_t len[2];
    FILE *f;

    (void)state;
    for (uint64_t seed = 1; seed <= 50; seed++) {
        sim_plan_draw(&plan, seed);
        for (int i = 0; i < 2; i++) {
            f = open_memstream(&text[i], &len[i]);
            assert_non_null(f);
            sim_plan_print(i == 0 ? &plan : &again, f);
            fclose(f);
            if (i == 1)
                break;
            f = fmemopen(text[0], len[0], "r");
            assert_non_null(f);
            if (!sim_plan_read(&again, f, words, sizeof(words)))
                fail_msg("seed %" PRIu64 ": %s", seed, words);
            fclose(f);
        }
        assert_string_equal(text[0], text[1]);
        free(text[0]);
        free(text[1]);
        sim_plan_close(&plan);
        sim_plan_close(&again);
    }
}

static void test_scenario_refused(void **state)
{
    static const char *const bad[] = {
        "set nodes 0",          "set nodes 8",         "set colour 3",        "at 1 fly n1",
        "at 1 power n1",        "at 1 power n9 for 1", "at x power n1 for 1", "at 1 when never+0 power n1 for 1",
        "at 1 heal n1",         "whatever",            "at 1 ttl n1 x",       "at 1 postgres n1 sings for 1",
        "at 1 power n1 for -1",
    };
    struct sim_plan plan;
    char words[256];

    (void)state;
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
        FILE *f = fmemopen((void *)(uintptr_t)bad[i], strlen(bad[i]), "r");

        assert_non_null(f);
        if (sim_plan_read(&plan, f, words, sizeof(words)))
            fail_msg("was read: %s", bad[i]);
        assert_true(words[0] != 0);
        fclose(f);
    }
}

/* The invariants are able to fail: a guard and an agent that are both away leave a primary that nobody
 * closes, which is beyond the fault model and refused by the catalogue, so it is done by hand. */
static void test_unguarded_primary_is_seen(void **state)
{
    struct sim s;
    struct sim_node *primary;
    char property[16];

    (void)state;
    start(&s, 3);
    primary = sim_primary(&s);
    primary->guard.frozen_until_ms = UINT64_MAX;
    sim_freeze_agent(primary, 20000);
    sim_run(&s, 20000);
    sim_property(s.failure, property, sizeof(property));
    assert_string_equal(property, "S10");
    sim_close(&s);
}

static struct sim_node *some_standby(struct sim *s)
{
    return &s->nodes[sim_primary(s) == &s->nodes[0]];
}

/* A restart "at that time" happens once, of the server that it was asked for, and only under its conditions. */
static void test_scheduled_restart(void **state)
{
    struct restart_order order = {.role = ROLE_REPLICA};
    struct sim s;
    struct sim_node *n;
    uint64_t life;

    (void)state;
    start(&s, 5);
    sim_run(&s, 5000);
    n = some_standby(&s);
    for (unsigned i = 0; i < 3; i++) {
        order.role = i == 1 ? ROLE_PRIMARY : ROLE_REPLICA;
        order.at_us = n->clock.wall_us(n->clock.ctx) + 5000000;
        order.postmaster_start_us = agent_self(n->agent)->postmaster_start_us;
        life = n->pg.life;
        assert_int_equal(agent_schedule_restart(n->agent, &order, "{}"), 0);
        assert_int_equal(agent_schedule_restart(n->agent, &order, "{}"), ERR_EXISTS);
        sim_touch(n);
        sim_run(&s, 4000);
        assert_int_equal(n->pg.life, life);
        if (i == 2)
            assert_true(agent_unschedule_restart(n->agent));
        sim_run(&s, 20000);
        assert_int_equal(n->pg.life, life + (i == 0));
        assert_false(agent_unschedule_restart(n->agent));
        expect(&s, 20000, sim_healthy, "everybody streams");
    }
    sim_close(&s);
}

/* What failed is cut down to what it needs. */
static void test_shrinks(void **state)
{
    struct sim_outcome *outcome = test_calloc(1, sizeof(*outcome));
    struct sim_plan plan;
    char property[16];

    (void)state;
    /* Two of three Raft directories lost at once are beyond the fault model: nobody knows the log any more. */
    sim_plan_draw(&plan, 1);
    plan.setup.nodes = 3;
    plan.setup.safety_s = 60;
    plan.setup.end = SIM_END_HEAL;
    plan.items_nr = 0;
    for (unsigned i = 0; i < 12; i++) {
        struct sim_item item = {.at_ms = 1000 * i + 1, .fault = SIM_FAULT_RESET, .target = 0, .second = 1};

        sim_plan_add(&plan, &item);
    }
    for (unsigned i = 0; i < 2; i++) {
        struct sim_item item = {.at_ms = 13000 + i, .fault = SIM_FAULT_WIPE, .target = i, .number = 1, .ms = 1000};

        sim_plan_add(&plan, &item);
    }
    sim_run_apart(&plan, outcome);
    sim_property(outcome->failure, property, sizeof(property));
    assert_true(property[0] != 0);
    sim_shrink(&plan, property, NULL);
    assert_true(plan.items_nr <= 2);
    for (size_t i = 0; i < plan.items_nr; i++)
        assert_int_equal(plan.items[i].fault, SIM_FAULT_WIPE);
    sim_plan_close(&plan);
    test_free(outcome);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_bootstrap),
        cmocka_unit_test(test_postmaster_killed),
        cmocka_unit_test(test_node_lost),
        cmocka_unit_test(test_limit_raised),
        cmocka_unit_test(test_switchover_beside_a_lost_standby),
        cmocka_unit_test(test_switchovers),
        cmocka_unit_test(test_agent_restart),
        cmocka_unit_test(test_agent_lost),
        cmocka_unit_test(test_majority_lost_and_back),
        cmocka_unit_test(test_scenario_round_trip),
        cmocka_unit_test(test_scenario_refused),
        cmocka_unit_test(test_unguarded_primary_is_seen),
        cmocka_unit_test(test_scheduled_restart),
        cmocka_unit_test(test_shrinks),
        cmocka_unit_test(test_cut_off_standby_rests),
        cmocka_unit_test(test_seeds),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
