/* Elections and handovers beside an unfit standby (S70, S100). The invariants check the losses. */

#include "effort.h"
#include "sim_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

enum {
    SEEDS = 4,
    SETTLE_MS = 5000,
    FAILOVER_MS = 5000, /* the lease and an election; not the four seconds for a member with more WAL */
    LONG_MS = 120000,
};

static const struct layout {
    const char *mode;
    unsigned nodes;
    bool two_copies; /* each commit is on two standbys */
} layouts[] = {
    {"{\"maximum_lag_on_failover\": 10000000}", 3, false},
    {"{\"synchronous_mode\": \"quorum\"}", 3, false},
    {"{\"synchronous_mode\": \"quorum\"}", 5, false},
    {"{\"synchronous_mode\": \"quorum\", \"synchronous_node_count\": 2}", 5, true},
    {"{\"synchronous_mode\": true, \"synchronous_node_count\": 2}", 3, true},
};
static const struct layout one_synchronous = {"{\"synchronous_mode\": true}", 3, false};

static struct sim sim;
static struct sim_node *primary, *odd;

static void cannot_serve(struct sim_node *n)
{
    struct self_report report = {.cannot_serve = "it lacks a locale", .lacks.collation = true};

    agent_publish_self_report(n->agent, &report);
}

/* The odd standby would win by its priorities. */
static void run_story(const struct layout *layout, uint64_t seed, void (*story)(const struct layout *))
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.seed = seed;
    setup.nodes = layout->nodes;
    setup.ttl_ms = 3000;
    sim_open(&sim, &setup);
    sim.trace = getenv("SIM_TRACE") != NULL;
    assert_true(sim_until(&sim, LONG_MS, sim_complete));
    primary = sim_primary(&sim);
    odd = &sim.nodes[(primary->index + 1 + seed % 2) % sim.nodes_nr];
    odd->config.tags.failover_priority = odd->config.tags.sync_priority = 9;
    assert_true(sim_configure(primary, layout->mode));
    sim_run(&sim, SETTLE_MS);
    cannot_serve(odd);
    sim_run(&sim, SETTLE_MS + sim_random(&sim, 1000));

    story(layout);

    sim_heal(&sim);
    sim_until(&sim, LONG_MS, sim_healthy);
    sim_clients_audit(&sim);
    assert_string_equal(sim.failure, "");
    assert_true(sim_healthy(&sim));
    sim_close(&sim);
}

static void each_layout(void (*story)(const struct layout *))
{
    for (size_t i = 0; i < sizeof(layouts) / sizeof(layouts[0]); i++) {
        for (uint64_t seed = 1; seed <= effort(SEEDS); seed++)
            run_story(&layouts[i], seed, story);
    }
}

static const struct sim_node *fail_over(void)
{
    sim_power_off(primary);
    sim_until(&sim, FAILOVER_MS, sim_writable);
    assert_string_equal(sim.failure, "");
    assert_non_null(sim_primary(&sim));
    return sim_primary(&sim);
}

static void equal_wal(const struct layout *layout)
{
    uint64_t every_ms = sim.clients.every_ms;

    (void)layout;
    sim.clients.every_ms = UINT32_MAX;
    sim_run(&sim, SETTLE_MS);
    assert_ptr_not_equal(fail_over(), odd);
    sim.clients.every_ms = every_ms;
}

static void test_it_ranks_last_among_equals(void **state)
{
    (void)state;
    each_layout(equal_wal);
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++)
        run_story(&one_synchronous, seed, equal_wal);
}

static void more_wal(const struct layout *layout)
{
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
        if (n != primary && n != odd)
            sim_pg_fault(&n->pg, SIM_PG_FREEZE_ALL, 500);
    }
    sim_run(&sim, 450);
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++)
        assert_true(n == primary || n == odd || sim_pg_end(&n->pg) < sim_pg_end(&odd->pg));
    assert_int_equal(fail_over() == odd, !layout->two_copies);
}

static void test_more_wal_wins_unless_another_has_all_commits(void **state)
{
    (void)state;
    each_layout(more_wal);
}

static void none_can_serve(const struct layout *layout)
{
    (void)layout;
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++)
        cannot_serve(n);
    sim_run(&sim, 1000);
    fail_over();
}

static void test_it_leads_if_no_other_can(void **state)
{
    (void)state;
    each_layout(none_can_serve);
}

static void switchovers(const struct layout *layout)
{
    (void)layout;
    assert_true(sim_switchover(&sim, ""));
    sim_run(&sim, 3 * SETTLE_MS);
    assert_true(sim_primary(&sim) != NULL && sim_primary(&sim) != primary && sim_primary(&sim) != odd);
    assert_true(sim_switchover(&sim, odd->name));
    sim_run(&sim, SETTLE_MS);
    assert_ptr_equal(sim_primary(&sim), odd);
}

static void test_a_switchover_avoids_it_unless_it_is_named(void **state)
{
    (void)state;
    each_layout(switchovers);
}

static void lacks_database(struct sim_node *n)
{
    agent_publish_self_report(n->agent, &(struct self_report){.lacks.database = true});
}

static const struct sim_node *primary_after_a_while(void)
{
    sim_run(&sim, 4 * SETTLE_MS);
    assert_string_equal(sim.failure, "");
    assert_non_null(sim_primary(&sim));
    return sim_primary(&sim);
}

static void crash_while_it_is_ahead(const struct layout *layout)
{
    (void)layout;
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
        if (n != primary && n != odd)
            sim_pg_fault(&n->pg, SIM_PG_FREEZE_ALL, 500);
    }
    sim_run(&sim, 200 + sim_random(&sim, 250));
    sim_pg_fault(&primary->pg, SIM_PG_KILL, 0);
    assert_ptr_not_equal(primary_after_a_while(), odd);
}

static void crash_of_an_unfit_primary(const struct layout *layout)
{
    cannot_serve(primary);
    crash_while_it_is_ahead(layout);
}

static void crash_of_the_only_fit_member(const struct layout *layout)
{
    (void)layout;
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
        if (n != primary)
            lacks_database(n);
    }
    sim_run(&sim, SETTLE_MS);
    sim_pg_fault(&primary->pg, SIM_PG_KILL, 0);
    assert_ptr_equal(primary_after_a_while(), primary);
}

static void test_a_crash_handover_avoids_it(void **state)
{
    (void)state;
    each_layout(crash_while_it_is_ahead);
    each_layout(crash_of_an_unfit_primary);
    each_layout(crash_of_the_only_fit_member);
}

static void report_room(struct sim_node *n, uint64_t megabytes)
{
    const struct volume volumes[VOLUMES] = {[VOLUME_DATA] = {.size = 1 << 30, .free = megabytes << 20}};

    agent_publish_host(n->agent, volumes, &(struct tablespace_set){0}, 0);
}

static void full_disk(const struct layout *layout)
{
    (void)layout;
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
        if (n != primary && n != odd)
            lacks_database(n);
    }
    report_room(odd, 40);
    sim_run(&sim, SETTLE_MS);
    primary->pg.facts.disk_full = true;
    assert_ptr_equal(primary_after_a_while(), primary);
    report_room(odd, 500);
    assert_ptr_equal(primary_after_a_while(), odd);
    primary->pg.facts.disk_full = false;
    assert_ptr_equal(primary_after_a_while(), odd); /* its own fault starts no handover */
}

static void test_a_full_disk_hands_over_only_to_a_fitter_standby(void **state)
{
    (void)state;
    each_layout(full_disk);
    run_story(&one_synchronous, 1, full_disk);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_it_ranks_last_among_equals),
        cmocka_unit_test(test_more_wal_wins_unless_another_has_all_commits),
        cmocka_unit_test(test_it_leads_if_no_other_can),
        cmocka_unit_test(test_a_switchover_avoids_it_unless_it_is_named),
        cmocka_unit_test(test_a_crash_handover_avoids_it),
        cmocka_unit_test(test_a_full_disk_hands_over_only_to_a_fitter_standby),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
