/* A planned stop waits for the commits that have begun (S300), and no drain keeps clients out for long (L50). */

#include "sim_check.h"
#include "sim_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

enum { LINK_KB_S = 1000, LONG_MS = 600000 };

static struct sim sim;
static struct sim_node *primary;

/* Commits then wait behind a batch job, which the link needs about `job_ms` for. */
static void start(uint64_t seed, unsigned ttl_s, uint64_t job_ms)
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.seed = seed;
    setup.ttl_ms = ttl_s * 1000;
    setup.sync_mode = SYNC_QUORUM;
    setup.sync_strict_unset = setup.init_defaults = setup.origins = true;
    setup.link_kb_s = LINK_KB_S;
    setup.write_ms = 50;
    sim_open(&sim, &setup);
    sim.trace = getenv("SIM_TRACE") != NULL;
    assert_true(sim_until(&sim, LONG_MS, sim_complete));
    sim_run(&sim, 5000);
    primary = sim_primary(&sim);
    assert_true(sim_pg_burst(&primary->pg, job_ms * LINK_KB_S));
    sim_run(&sim, 200);
}

static void finish(void)
{
    sim_heal(&sim);
    sim_until(&sim, LONG_MS, sim_healthy);
    sim_clients_audit(&sim);
    assert_string_equal(sim.failure, "");
    assert_true(sim_healthy(&sim));
    assert_int_equal(sim.clients.losses, 0);
    sim_close(&sim);
}

static bool drains(struct sim *s)
{
    (void)s;
    return sim_drain_gate_is_shut(&primary->pg);
}

static bool is_closed(struct sim *s)
{
    (void)s;
    return !primary->pg.open;
}

static void test_commits_behind_a_job_get_their_answer(void **state)
{
    (void)state;
    for (unsigned restarts = 0; restarts < 2; restarts++) {
        start(1, 3, 5000);
        if (restarts)
            assert_true(sim_restart(primary));
        else
            sim_stop_agent(primary, 1000);
        assert_true(sim_until(&sim, LONG_MS, drains));
        assert_true(primary->pg.ack_lsn < primary->pg.burst.to_lsn);
        assert_true(sim_until(&sim, LONG_MS, is_closed));
        assert_true(primary->pg.ack_lsn > primary->pg.burst.to_lsn);
        assert_int_equal(primary->pg.drain.in_doubt, 0);
        finish();
    }
}

static void test_a_stop_without_standbys_ends(void **state)
{
    (void)state;
    start(1, 3, 0);
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
        if (n != primary)
            assert_true(sim_pg_fault(&n->pg, SIM_PG_FREEZE_ALL, 60000));
    }
    sim_run(&sim, 1000);
    sim_stop_agent(primary, 1000);
    assert_true(sim_until(&sim, LONG_MS, drains));
    assert_true(sim_until(&sim, DRAIN_STANDBY_MS + DRAIN_SHORT_MS, is_closed));
    assert_true(primary->pg.drain.in_doubt > 0);
    finish();
}

/* With the long lease, the server outlives its agent and serves again. With the short one, it is fenced. */
static void test_the_agent_dies_in_a_drain(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 6; seed++) {
        bool long_lease = seed % 2 == 0;
        uint64_t lsn;

        start(seed, long_lease ? 30 : 3, 4000);
        assert_true(sim_restart(primary));
        assert_true(sim_until(&sim, LONG_MS, drains));
        sim_run(&sim, seed * 200);
        assert_true(drains(&sim) && primary->pg.open);
        lsn = primary->pg.data.wal.lsn;
        sim_kill_agent(primary);
        sim_run(&sim, 10000);
        assert_true(long_lease ? primary->pg.ack_lsn > lsn : sim_primary(&sim) != primary);
        finish();
    }
}

/* The standbys still stream, so only the lease ends this wait. The simulator checks that it does in time. */
static void test_the_lease_ends_in_a_drain(void **state)
{
    (void)state;
    start(1, 3, 12000);
    assert_true(sim_restart(primary));
    assert_true(sim_until(&sim, LONG_MS, drains));
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
        if (n != primary)
            sim_kill_agent(n);
    }
    assert_true(sim_until(&sim, 3000, is_closed));
    finish();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_commits_behind_a_job_get_their_answer),
        cmocka_unit_test(test_a_stop_without_standbys_ends),
        cmocka_unit_test(test_the_agent_dies_in_a_drain),
        cmocka_unit_test(test_the_lease_ends_in_a_drain),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
