/* Which member leads after a lock holder got stuck. The simulator's invariants check the losses. */

#include "sim_check.h"
#include "sim_members.h"
#include "sim_stuck.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

enum { ELECTION_MS = 8000, YIELD_MS = 14000, LONG_MS = 40000 };

static const char *const modes[] = {
    "{\"maximum_lag_on_failover\": 1000000}", /* asynchronous */
    "{\"synchronous_mode\": true}",
    "{\"synchronous_mode\": true, \"synchronous_mode_strict\": true}",
    "{\"synchronous_mode\": true, \"synchronous_node_count\": 2}",
    "{\"synchronous_mode\": \"quorum\"}",
};
enum { MODES = sizeof(modes) / sizeof(modes[0]) };

static struct sim sim;

static void configure(const char *patch)
{
    assert_true(sim_configure(sim_primary(&sim), patch));
    sim_run(&sim, 5000);
}

/* Returns the primary. */
static struct sim_node *start(unsigned nodes, const char *patch)
{
    sim_init(&sim, 1, nodes, 3);
    sim.trace = getenv("SIM_TRACE") != NULL;
    assert_true(sim_until(&sim, LONG_MS, sim_complete));
    configure(patch);
    return sim_primary(&sim);
}

static void finish(void)
{
    sim_heal(&sim);
    sim_until(&sim, LONG_MS, sim_healthy);
    assert_string_equal(sim.failure, "");
    assert_true(sim_healthy(&sim));
    sim_close(&sim);
}

static struct sim_node *hit_next_holder(enum sim_pg_fault fault)
{
    struct sim_node *holder = sim_next_holder(&sim, YIELD_MS);

    assert_non_null(holder);
    assert_true(sim_pg_fault(&holder->pg, fault, UINT32_MAX));
    return holder;
}

static void expect_primary_other_than(const struct sim_node *stuck, uint64_t limit_ms)
{
    sim_until(&sim, limit_ms, sim_writable);
    assert_string_equal(sim.failure, "");
    assert_non_null(sim_primary(&sim));
    assert_ptr_not_equal(sim_primary(&sim), stuck);
}

static void expect_no_yield(const struct sim_node *holder)
{
    uint64_t life = holder->pg.life;

    assert_null(sim_next_holder(&sim, LONG_MS));
    assert_true(sim_pg_lives(&holder->pg));
    assert_int_equal(holder->pg.life, life);
}

static struct sim_node *third(const struct sim_node *a, const struct sim_node *b)
{
    return &sim.nodes[3 - a->index - b->index];
}

static void test_yields_in_every_mode(void **state)
{
    (void)state;
    for (unsigned mode = 0; mode < MODES; mode++) {
        sim_power_off(start(3, modes[mode]));
        expect_primary_other_than(hit_next_holder(SIM_PG_PROMOTE_HANGS), YIELD_MS);
        assert_int_equal(sim_wal_timeline(&sim.wals, sim_pg_pos(&sim_primary(&sim)->pg)), 3);
        finish();
    }
}

static void test_yields_when_the_promotion_crashes(void **state)
{
    (void)state;
    for (unsigned mode = 0; mode < MODES; mode++) {
        sim_power_off(start(3, modes[mode]));
        expect_primary_other_than(hit_next_holder(SIM_PG_PROMOTE_FAILS), ELECTION_MS);
        finish();
    }
}

static void test_failover_without_sql(void **state)
{
    (void)state;
    for (unsigned mode = 0; mode < MODES; mode++) {
        struct sim_node *old = start(3, modes[mode]);

        for (unsigned i = 0; i < sim.nodes_nr; i++)
            assert_true(i == old->index || sim_pg_fault(&sim.nodes[i].pg, SIM_PG_NO_SQL, UINT32_MAX));
        sim_run(&sim, 5000);
        sim_power_off(old);
        expect_primary_other_than(old, ELECTION_MS);
        expect_no_yield(sim_primary(&sim));
        finish();
    }
}

static void test_clean_stop_does_not_restart(void **state)
{
    struct sim_node *old = start(3, "{\"crash_handover\": false}");
    uint64_t life = old->pg.life;

    (void)state;
    sim_stop_agent(old, LONG_MS);
    assert_non_null(sim_next_holder(&sim, ELECTION_MS));
    assert_int_equal(old->pg.life, life);
    finish();
}

static void test_timeout_is_configurable(void **state)
{
    struct sim_node *stuck;

    (void)state;
    sim_power_off(start(3, "{\"promotion_timeout\": 45}"));
    stuck = hit_next_holder(SIM_PG_REPLAY_STALLS);
    expect_no_yield(stuck);
    expect_primary_other_than(stuck, ELECTION_MS);
    finish();
}

static void test_progress_keeps_the_lock(void **state)
{
    (void)state;
    sim_power_off(start(3, modes[0]));
    expect_no_yield(hit_next_holder(SIM_PG_LONG_REPLAY));
    finish();
}

static void test_last_candidate_keeps_the_lock(void **state)
{
    struct sim_node *old = start(3, modes[0]);
    struct sim_node *stuck;

    (void)state;
    sim_power_off(old);
    stuck = hit_next_holder(SIM_PG_PROMOTE_HANGS);
    third(old, stuck)->config.tags.nofailover = true;
    expect_no_yield(stuck);
    finish();
}

static void test_two_stuck_members_do_not_starve_a_third(void **state)
{
    (void)state;
    sim_power_off(start(4, modes[0]));
    hit_next_holder(SIM_PG_PROMOTE_HANGS);
    expect_primary_other_than(hit_next_holder(SIM_PG_PROMOTE_HANGS), YIELD_MS);
    finish();
}

static void test_promotion_that_is_slow_everywhere_completes(void **state)
{
    struct sim_node *old = start(3, modes[0]);

    (void)state;
    sim_power_off(old);
    for (unsigned second = 0; second < 300 && !sim_writable(&sim); second++) {
        for (unsigned i = 0; i < sim.nodes_nr; i++)
            sim_pg_fault(&sim.nodes[i].pg, SIM_PG_SLOW_PROMOTE, 45000);
        sim_run(&sim, 1000);
    }
    assert_true(sim_writable(&sim));
    finish();
}

static void test_switchover_falls_back_to_the_old_primary(void **state)
{
    (void)state;
    for (unsigned mode = 0; mode < MODES; mode++) {
        start(2, modes[mode]);
        assert_true(sim_switchover(&sim, ""));
        expect_primary_other_than(hit_next_holder(SIM_PG_PROMOTE_HANGS), YIELD_MS);
        assert_int_equal(sim.clients.lost_bytes, 0);
        finish();
    }
}

static void test_manual_failover_ends_a_stuck_promotion(void **state)
{
    struct sim_node *old = start(3, "{\"promotion_timeout\": 3600}");
    struct sim_node *stuck;

    (void)state;
    sim_power_off(old);
    stuck = hit_next_holder(SIM_PG_PROMOTE_HANGS);
    sim_run(&sim, 1000);
    assert_true(sim_request(stuck, REQUEST_FAILOVER, "", third(old, stuck)->name));
    expect_primary_other_than(stuck, ELECTION_MS);
    finish();
}

static void test_primary_start_timeout_ends_recovery(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 2 * MODES; i++) {
        struct sim_node *old = start(3, modes[i / 2]);

        configure("{\"primary_start_timeout\": 45, \"crash_handover\": false}");
        sim_pg_fault(&old->pg, SIM_PG_NEVER_OPENS, UINT32_MAX);
        sim_pg_fault(&old->pg, i % 2 ? SIM_PG_KILL : SIM_PG_BACKEND_CRASH, 0);
        sim_run(&sim, 2000);
        expect_no_yield(old);
        expect_primary_other_than(old, ELECTION_MS);
        finish();
    }
}

static const char *const synchronous[] = {
    "{\"crash_handover\": false, \"synchronous_mode\": true}",
    "{\"crash_handover\": false, \"synchronous_mode\": \"quorum\"}",
    "{\"crash_handover\": false, \"synchronous_mode\": \"quorum\", \"synchronous_mode_strict\": true}",
};
enum { SYNCHRONOUS = sizeof(synchronous) / sizeof(synchronous[0]) };

static bool set_is_empty(struct sim *s)
{
    return dcs_state(sim_node_named(s, sim_check_holder(s))->dcs)->sync.standbys_nr == 0;
}

/* Returns the primary, whose crash recovery has begun and does not end. */
static struct sim_node *start_recovery(const char *mode)
{
    struct sim_node *old = start(3, mode);

    sim_pg_fault(&old->pg, SIM_PG_NEVER_OPENS, UINT32_MAX);
    sim_kill_postgres(old);
    sim_run(&sim, 2000);
    assert_int_equal(old->pg.server, SIM_SERVER_STARTING);
    assert_true(set_is_empty(&sim));
    return old;
}

/* In a synchronous mode, a standby replaces a crashed primary that cannot start again (L19). */
static void test_primary_that_cannot_start_is_replaced(void **state)
{
    (void)state;
    for (unsigned i = 0; i < SYNCHRONOUS; i++) {
        struct sim_node *old = start(3, synchronous[i]);

        sim_pg_fault(&old->pg, SIM_PG_WAL_FULL, UINT32_MAX);
        sim_kill_postgres(old);
        expect_primary_other_than(old, ELECTION_MS);
        finish();

        old = start_recovery(synchronous[i]);
        sim_kill_postgres(old);
        expect_primary_other_than(old, ELECTION_MS);
        finish();

        old = start_recovery(synchronous[i]);
        sim_stop_agent(old, LONG_MS);
        sim_pg_fault(&old->pg, SIM_PG_NEVER_OPENS, 0);
        sim_pg_fault(&old->pg, SIM_PG_KILL, 0);
        expect_primary_other_than(old, YIELD_MS);
        finish();
    }
}

static void test_set_is_restored_while_no_standby_runs(void **state)
{
    struct sim_node *old = start_recovery(synchronous[1]);

    (void)state;
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
        sim_pg_fault(&n->pg, SIM_PG_WAL_FULL, n == old ? UINT32_MAX : 20000);
        sim_kill_postgres(n);
    }
    sim_run(&sim, 2000);
    sim_power_off(old);
    expect_primary_other_than(old, LONG_MS);
    finish();
}

static bool has_opened(struct sim *s)
{
    return sim_primary(s) != NULL;
}

/* The primary commits alone and crashes again, all unseen by its agent. The standbys lack those commits, so the
 * synchronous set must not be restored (S68). */
static void test_set_stays_empty_after_a_session(void **state)
{
    struct sim_node *old = start_recovery(synchronous[1]);

    (void)state;
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++)
        sim_pg_fault(&n->pg, n == old ? SIM_PG_QUERY_FAILS : SIM_PG_REPLAY_STALLS, 2000);
    old->pg.until_ms[SIM_PG_NEVER_OPENS] = 0;
    assert_true(sim_until(&sim, 1000, has_opened));
    sim_run(&sim, 500);
    sim_pg_fault(&old->pg, SIM_PG_WAL_FULL, UINT32_MAX);
    sim_kill_postgres(old);
    assert_null(sim_next_holder(&sim, LONG_MS));
    assert_true(set_is_empty(&sim));
    finish();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_yields_in_every_mode),
        cmocka_unit_test(test_yields_when_the_promotion_crashes),
        cmocka_unit_test(test_failover_without_sql),
        cmocka_unit_test(test_clean_stop_does_not_restart),
        cmocka_unit_test(test_timeout_is_configurable),
        cmocka_unit_test(test_progress_keeps_the_lock),
        cmocka_unit_test(test_last_candidate_keeps_the_lock),
        cmocka_unit_test(test_two_stuck_members_do_not_starve_a_third),
        cmocka_unit_test(test_promotion_that_is_slow_everywhere_completes),
        cmocka_unit_test(test_switchover_falls_back_to_the_old_primary),
        cmocka_unit_test(test_manual_failover_ends_a_stuck_promotion),
        cmocka_unit_test(test_primary_start_timeout_ends_recovery),
        cmocka_unit_test(test_primary_that_cannot_start_is_replaced),
        cmocka_unit_test(test_set_is_restored_while_no_standby_runs),
        cmocka_unit_test(test_set_stays_empty_after_a_session),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
