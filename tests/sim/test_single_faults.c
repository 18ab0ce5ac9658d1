/* One fault in a batch job or just after planned work, with the defaults of `init` (S180, S182, S183, L20, L31). */

#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/sync.h"
#include "sim_check.h"
#include "sim_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum {
    LINK_KB_S = 1000,
    JOB_BYTES = 40000000, /* 40 seconds of that link */
    FAILOVER_MS = 6000,
    LONG_MS = 300000,
    WITNESS = 1 << 2,
};

static struct sim sim;
static struct sim_node *primary, *standby, *third;
static uint64_t acknowledged_lsn;

static void start(unsigned witnesses, const char *patch)
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.sync_mode = SYNC_QUORUM;
    setup.init_defaults = true;
    setup.link_kb_s = LINK_KB_S;
    setup.witnesses = witnesses;
    sim_open(&sim, &setup);
    sim.trace = getenv("SIM_TRACE") != NULL;
    assert_true(sim_until(&sim, LONG_MS, sim_complete));
    primary = sim_primary(&sim);
    standby = &sim.nodes[primary->index == 0];
    third = &sim.nodes[3 - primary->index - standby->index];
    if (patch != NULL)
        assert_true(sim_configure(primary, patch));
    sim_run(&sim, 5000);
}

static void run_job(uint64_t bytes)
{
    assert_true(sim_pg_burst(&primary->pg, bytes));
    sim_run(&sim, 5000);
}

static void finish(void)
{
    sim.setup.pace = (struct sim_pace){0};
    sim_heal(&sim);
    sim_until(&sim, LONG_MS, sim_healthy);
    assert_string_equal(sim.failure, "");
    assert_true(sim_healthy(&sim));
    sim_close(&sim);
}

static bool has_primary(struct sim *s)
{
    return sim_primary(s) != NULL;
}

static bool has_successor(struct sim *s)
{
    return has_primary(s) && sim_primary(s) != primary;
}

static bool has_acknowledged(struct sim *s)
{
    return s->clients.acked.lsn > acknowledged_lsn;
}

static bool commits_within(uint64_t ms)
{
    acknowledged_lsn = sim.clients.acked.lsn;
    return sim_until(&sim, ms, has_acknowledged);
}

static void restart_agent(struct sim_node *n)
{
    sim_kill_agent(n);
    sim_run(&sim, 100);
    sim_start_agent(n);
    sim_run(&sim, 4000);
}

/* ---- a crash ---- */

static bool crash_moves_the_primary(void)
{
    bool moved;

    sim_kill_postgres(primary);
    moved = sim_until(&sim, FAILOVER_MS, has_successor);
    finish();
    return moved;
}

static void test_a_crash_in_a_job_is_followed_by_an_election(void **state)
{
    (void)state;
    start(0, NULL);
    run_job(JOB_BYTES);
    assert_true(crash_moves_the_primary());
}

static void test_the_guards_of_that_election(void **state)
{
    (void)state;
    start(0, "{\"crash_election\": null}");
    run_job(JOB_BYTES);
    assert_false(crash_moves_the_primary());

    start(WITNESS, NULL);
    run_job(JOB_BYTES);
    assert_false(crash_moves_the_primary());

    start(0, NULL);
    run_job(JOB_BYTES);
    primary->pg.facts.holds_all = false;
    assert_false(crash_moves_the_primary());

    start(0, "{\"maximum_lag_on_failover\": 1000000000}");
    strcpy(primary->pg.facts.local_commits, "role loader");
    run_job(JOB_BYTES);
    assert_false(crash_moves_the_primary());

    start(0, NULL);
    run_job(UINT64_C(5500) * LINK_KB_S); /* half a second is left to send */
    assert_false(crash_moves_the_primary());
}

static void crash_and_recover(void)
{
    run_job(JOB_BYTES);
    sim_kill_postgres(primary);
    assert_false(sim_until(&sim, 10000, has_primary));
    assert_true(primary->pg.open && sync_lists(sim_check_set(&sim), standby->name));
}

static void test_the_host_dies_during_its_recovery(void **state)
{
    (void)state;
    start(WITNESS, NULL);
    crash_and_recover();
    sim_power_off(primary);
    assert_true(sim_until(&sim, FAILOVER_MS, has_successor));
    finish();
}

/* The simulator's clients read what the recovery has made visible, so the successor must have it. */
static void test_the_host_dies_as_the_clients_get_in(void **state)
{
    (void)state;
    for (unsigned witnesses = 0; witnesses <= WITNESS; witnesses += WITNESS) {
        start(witnesses, "{\"crash_election\": false}");
        crash_and_recover();
        assert_true(sim_until(&sim, LONG_MS, has_primary));
        sim_power_off(primary);
        assert_true(sim_until(&sim, FAILOVER_MS, has_successor));
        finish();
    }
}

static void test_clients_get_in_without_a_standby(void **state)
{
    (void)state;
    for (unsigned strict = 0; strict < 2; strict++) {
        start(WITNESS, strict ? "{\"synchronous_mode_strict\": true}" : NULL);
        crash_and_recover();
        sim_power_off(standby);
        assert_true(sim_until(&sim, FAILOVER_MS, has_primary));
        assert_int_equal(sim_check_set(&sim)->standbys_nr, 0);
        finish();
    }
}

/* ---- a power cut ---- */

static bool is_promoted(struct sim *s)
{
    (void)s;
    return primary->pg.order.kind == PG_ORDER_PROMOTE && primary->pg.facts.order == PG_ORDER_PROMOTE;
}

/* The primary has WAL that no standby has, and so wins the election. */
static void cut_power_in_a_job(unsigned witnesses, uint64_t unsent_ms, bool can_shut_out)
{
    start(witnesses, NULL);
    sim.setup.init_defaults = primary->pg.facts.can_shut_out = can_shut_out;
    assert_true(sim_pg_burst(&primary->pg, unsent_ms * LINK_KB_S));
    sim_run(&sim, 100);
    for (unsigned i = 0; i < sim.nodes_nr; i++)
        sim_power_off(&sim.nodes[i]);
    for (unsigned i = 0; i < sim.nodes_nr; i++)
        sim_power_on(&sim.nodes[i]);
    assert_true(sim_until(&sim, LONG_MS, is_promoted));
}

static void test_the_winner_dies_as_the_power_returns(void **state)
{
    (void)state;
    for (unsigned variant = 0; variant < 4; variant++) {
        cut_power_in_a_job(variant % 2 * WITNESS, 500, variant < 2);
        sim_power_off(primary);
        assert_true(sim_until(&sim, LONG_MS, has_successor));
        finish();
    }
}

/* No client has seen the WAL that they lack, so they can still take over. */
static void test_the_winner_keeps_standbys_that_lack_its_wal(void **state)
{
    (void)state;
    cut_power_in_a_job(0, 30000, true);
    sim_run(&sim, 5000);
    assert_int_equal(sim_check_set(&sim)->standbys_nr, 2);
    assert_true(primary->pg.shut_out);
    finish();
}

static void test_the_winner_that_cannot_shut_clients_out_empties_the_set(void **state)
{
    (void)state;
    cut_power_in_a_job(0, 30000, false);
    assert_int_equal(sim_check_set(&sim)->standbys_nr, 0);
    assert_false(commits_within(20000));
    finish();
}

/* ---- a lost host ---- */

static void test_a_restarted_agent_inherits_trust(void **state)
{
    (void)state;
    start(0, NULL);
    run_job(JOB_BYTES);
    restart_agent(standby);
    sim_power_off(primary);
    assert_true(sim_until(&sim, FAILOVER_MS, has_successor));
    finish();
}

static void test_a_restarted_agent_inherits_doubt(void **state)
{
    char earlier[INHERITANCE_LEN];

    (void)state;
    start(0, NULL);
    run_job(JOB_BYTES);
    memcpy(earlier, standby->pg.data.inheritance, sizeof(earlier));
    sim_kill_postgres(standby);
    sim_run(&sim, 5000);
    restart_agent(standby);
    assert_true(agent_self(standby->agent)->maybe_short);

    memcpy(standby->pg.data.inheritance, earlier, sizeof(earlier)); /* as if its last write had failed */
    restart_agent(standby);
    assert_true(agent_self(standby->agent)->maybe_short);
    finish();
}

static uint64_t announced_ms(void)
{
    struct forecast *f = forecast_new(primary->agent);
    struct ha_peer next;
    unsigned seconds;

    assert_true(forecast_successor(f, &next));
    seconds = forecast_failover_s(f, &next);
    free(f);
    return seconds * UINT64_C(1000);
}

static void leave_one_standby_behind(const char *patch)
{
    start(0, patch);
    standby->pg.link_rate = JOB_BYTES;
    run_job(JOB_BYTES);
}

static void test_commits_wait_for_the_slow_survivor_as_announced(void **state)
{
    uint64_t pause_ms;

    (void)state;
    leave_one_standby_behind(NULL);
    pause_ms = announced_ms();
    assert_in_range(pause_ms, 35000, 55000);
    sim_power_off(primary);
    assert_false(commits_within(30000));
    assert_true(commits_within(pause_ms - 30000));
    assert_int_not_equal(standby->pg.sync.need, 0);
    finish();
}

static void test_a_member_that_restarts_does_not_shorten_the_wait(void **state)
{
    (void)state;
    leave_one_standby_behind(NULL);
    sim_pg_fault(&primary->pg, SIM_PG_SLOW_START, 20000);
    assert_true(sim_switchover(&sim, standby->name));
    assert_true(sim_until(&sim, FAILOVER_MS, has_successor));
    assert_true(commits_within(LONG_MS));
    assert_int_not_equal(standby->pg.sync.need, 0);
    finish();
}

/* ---- a switchover ---- */

static void test_a_pair_waits_for_the_former_primary(void **state)
{
    (void)state;
    start(WITNESS, NULL);
    sim_pg_fault(&primary->pg, SIM_PG_SLOW_START, 5000);
    assert_true(sim_switchover(&sim, standby->name));
    assert_true(sim_until(&sim, FAILOVER_MS, has_successor));
    assert_true(commits_within(10000));
    assert_int_equal(sim_clients_missing(&sim, &primary->pg), 0);
    sim_power_off(standby);
    assert_true(sim_until(&sim, FAILOVER_MS, has_primary));
    finish();
}

static void test_a_switchover_avoids_a_long_replay(void **state)
{
    (void)state;
    for (unsigned overridden = 0; overridden < 2; overridden++) {
        start(0, NULL);
        sim.setup.pace = (struct sim_pace){.slow_replays = 1U << standby->index, .replay_kb_s = LINK_KB_S / 20};
        run_job(UINT64_C(3000) * LINK_KB_S);
        assert_true(announced_ms() > 40000);
        assert_true(sim_switchover(&sim, standby->name));
        sim_run(&sim, 3000);
        assert_non_null(strstr(agent_state(primary->agent)->request.last_reason, "maximum_replay_on_switchover"));
        assert_ptr_equal(sim_primary(&sim), primary);

        if (overridden)
            assert_true(sim_configure(primary, "{\"maximum_replay_on_switchover\": 0}"));
        assert_true(sim_switchover(&sim, overridden ? standby->name : ""));
        assert_true(sim_until(&sim, LONG_MS, has_successor));
        assert_ptr_equal(sim_primary(&sim), overridden ? standby : third);
        finish();
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_crash_in_a_job_is_followed_by_an_election),
        cmocka_unit_test(test_the_guards_of_that_election),
        cmocka_unit_test(test_the_host_dies_during_its_recovery),
        cmocka_unit_test(test_the_host_dies_as_the_clients_get_in),
        cmocka_unit_test(test_clients_get_in_without_a_standby),
        cmocka_unit_test(test_the_winner_dies_as_the_power_returns),
        cmocka_unit_test(test_the_winner_keeps_standbys_that_lack_its_wal),
        cmocka_unit_test(test_the_winner_that_cannot_shut_clients_out_empties_the_set),
        cmocka_unit_test(test_a_restarted_agent_inherits_trust),
        cmocka_unit_test(test_a_restarted_agent_inherits_doubt),
        cmocka_unit_test(test_commits_wait_for_the_slow_survivor_as_announced),
        cmocka_unit_test(test_a_member_that_restarts_does_not_shorten_the_wait),
        cmocka_unit_test(test_a_pair_waits_for_the_former_primary),
        cmocka_unit_test(test_a_switchover_avoids_a_long_replay),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
