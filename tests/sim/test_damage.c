/* One member's disk damages or shortens its WAL (S62 to S65). The simulator's invariants check the losses. */

#include "effort.h"
#include "sim_check.h"
#include "sim_members.h"
#include "sim_stuck.h"

#include "pgquorum/agent/policy/salvage.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

enum {
    SEEDS = 6,
    ELECTION_MS = 10000,
    BOOT_MS = 20000, /* within boot_timeout */
    LONG_MS = 120000,
};

static const struct layout {
    const char *mode;
    unsigned nodes, witnesses;
} layouts[] = {
    {"{\"synchronous_mode\": \"quorum\"}", 3, 0},
    {"{\"synchronous_mode\": \"quorum\"}", 3, 1 << 2},
    {"{\"synchronous_mode\": \"quorum\"}", 5, 0},
    {"{\"synchronous_mode\": true}", 3, 0},
    {"{\"synchronous_mode\": true, \"synchronous_node_count\": 2}", 3, 0},
};
static const struct layout asynchronous = {"{\"maximum_lag_on_failover\": 10000000}", 3, 0};

static struct sim sim;

static struct sim_node *start(const struct layout *layout, uint64_t seed)
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.seed = seed;
    setup.nodes = layout->nodes;
    setup.ttl_ms = 3000;
    setup.witnesses = layout->witnesses;
    sim_open(&sim, &setup);
    sim.trace = getenv("SIM_TRACE") != NULL;
    assert_true(sim_until(&sim, LONG_MS, sim_complete));
    assert_true(sim_configure(sim_primary(&sim), layout->mode));
    sim_run(&sim, 5000 + sim_random(&sim, 1000));
    return sim_primary(&sim);
}

static void finish(void)
{
    sim_heal(&sim);
    sim_until(&sim, LONG_MS, sim_healthy);
    sim_clients_audit(&sim);
    assert_string_equal(sim.failure, "");
    assert_true(sim_healthy(&sim));
    sim_close(&sim);
}

static void each_layout(void (*story)(struct sim_node *primary))
{
    for (size_t i = 0; i < sizeof(layouts) / sizeof(layouts[0]); i++) {
        for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
            story(start(&layouts[i], seed));
            finish();
        }
    }
}

/* Any member that confirms commits. */
static struct sim_node *synchronous_standby(const struct sim_node *primary)
{
    for (uint64_t i = sim_random(&sim, sim.nodes_nr);; i++) {
        struct sim_node *n = &sim.nodes[i % sim.nodes_nr];

        if (n != primary && sim_sync_priority(&primary->pg.sync, n->name) > 0)
            return n;
    }
}

/* Returns a position that lies before acknowledged commits which this standby has not replayed. */
static uint64_t build_backlog(struct sim_node *standby)
{
    uint64_t lsn;

    assert_true(sim_pg_fault(&standby->pg, SIM_PG_REPLAY_STALLS, 500));
    lsn = standby->pg.data.flush_lsn;
    sim_run(&sim, 450);
    assert_true(sim.clients.acked.lsn > lsn);
    return lsn;
}

/* The other standbys receive nothing from now on, as if they lagged. */
static void only_confirms(const struct sim_node *primary, const struct sim_node *standby)
{
    for (unsigned i = 0; i < sim.nodes_nr && primary->pg.sync.need == 1; i++) {
        if (i != primary->index && i != standby->index)
            sim_pg_fault(&sim.nodes[i].pg, SIM_PG_FREEZE_ALL, 500);
    }
}

static void power_off_all(void)
{
    for (unsigned i = 0; i < sim.nodes_nr; i++)
        sim_power_off(&sim.nodes[i]);
}

static void boot_all_but(const struct sim_node *late)
{
    for (unsigned i = 0; i < sim.nodes_nr; i++) {
        if (i != late->index)
            sim_power_on(&sim.nodes[i]);
    }
}

static void expect_primary(uint64_t limit_ms)
{
    sim_until(&sim, limit_ms, sim_writable);
    assert_string_equal(sim.failure, "");
    assert_non_null(sim_primary(&sim));
}

static void expect_no_primary(uint64_t ms)
{
    sim_until(&sim, ms, sim_writable);
    assert_string_equal(sim.failure, "");
    assert_null(sim_primary(&sim));
}

/* ---- a running standby ---- */

static void standby_alone_has_commits(struct sim_node *primary)
{
    struct sim_node *standby = synchronous_standby(primary);
    bool only_copy = primary->pg.sync.need == 1;

    only_confirms(primary, standby);
    assert_true(sim_pg_damage(&standby->pg, build_backlog(standby)));
    sim_power_off(primary);
    if (only_copy)
        expect_no_primary(LONG_MS);
    else
        sim_run(&sim, LONG_MS);
}

static void test_damaged_standby_keeps_its_vote(void **state)
{
    (void)state;
    each_layout(standby_alone_has_commits);
}

static void standby_restarts_too(struct sim_node *primary)
{
    struct sim_node *standby = synchronous_standby(primary);

    only_confirms(primary, standby);
    assert_true(sim_pg_damage(&standby->pg, build_backlog(standby)));
    sim_power_off(primary);
    if (sim.setup.seed % 2 == 0)
        sim_kill_postgres(standby);
    else
        sim_stop_agent(standby, 1000);
    sim_run(&sim, BOOT_MS);
}

static void test_damaged_standby_restarts(void **state)
{
    (void)state;
    each_layout(standby_restarts_too);
}

static void standby_heals(struct sim_node *primary)
{
    struct sim_node *standby = synchronous_standby(primary);

    assert_true(sim_pg_damage(&standby->pg, build_backlog(standby)));
    sim_run(&sim, BOOT_MS);
    assert_ptr_equal(sim_primary(&sim), primary);
    assert_true(sim_follows(standby, primary));
}

static void test_damaged_standby_fetches_its_wal_again(void **state)
{
    (void)state;
    each_layout(standby_heals);
}

static void test_undamaged_standby_takes_over(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= effort(2 * SEEDS); seed++) {
        struct sim_node *primary = start(seed % 2 == 0 ? &layouts[0] : &asynchronous, seed);
        struct sim_node *standby = &sim.nodes[(primary->index + 1) % sim.nodes_nr];
        struct sim_pos received;
        uint64_t lsn;

        /* It has replayed less, so that the damaged standby ranks first. */
        sim_pg_fault(&sim.nodes[(primary->index + 2) % sim.nodes_nr].pg, SIM_PG_REPLAY_STALLS, 5000);
        sim_run(&sim, 100);
        lsn = build_backlog(standby);
        sim_pg_fault(&primary->pg, SIM_PG_DATA_FULL, LONG_MS); /* no more commits, so both receive all */
        sim_run(&sim, 40);
        received = sim_pg_durable(&standby->pg);
        assert_true(sim_pg_damage(&standby->pg, lsn));
        sim_power_off(primary);
        expect_primary(ELECTION_MS);
        assert_ptr_not_equal(sim_primary(&sim), standby);
        assert_true(sim_pg_has(&sim_primary(&sim)->pg, received.branch, received.lsn));
        finish();
    }
}

/* The others must not wait for it anew at each change of the configuration. */
static void successor_is_damaged(struct sim_node *primary)
{
    struct sim_node *standby = synchronous_standby(primary);
    char patch[64];

    assert_true(sim_pg_damage(&standby->pg, build_backlog(standby)));
    assert_true(sim_pg_fault(&standby->pg, SIM_PG_REPLAY_STALLS, BOOT_MS));
    assert_true(sim_switchover(&sim, standby->name));
    for (unsigned i = 0; i < ELECTION_MS / 500; i++) {
        sim_run(&sim, 500);
        snprintf(patch, sizeof(patch), "{\"retry_timeout\": %u}", 10 + i);
        (void)sim_configure(primary, patch);
    }
    expect_primary(0);
    assert_ptr_not_equal(sim_primary(&sim), standby);
}

static void test_switchover_to_a_damaged_standby(void **state)
{
    (void)state;
    each_layout(successor_is_damaged);
}

/* Its server restarts between the grant and the promotion, and finds less WAL. */
static void holder_loses_wal(struct sim_node *primary)
{
    struct sim_node *holder;

    for (unsigned i = 0; i < sim.nodes_nr; i++)
        sim_pg_fault(&sim.nodes[i].pg, SIM_PG_REPLAY_STALLS, 6000);
    sim_run(&sim, 500);
    sim_power_off(primary);
    holder = sim_next_holder(&sim, ELECTION_MS);
    assert_non_null(holder);
    assert_true(sim_pg_damage(&holder->pg, holder->pg.data.replay_lsn));
    sim_kill_postgres(holder);
    sim_run(&sim, BOOT_MS);
}

static void test_holder_loses_wal(void **state)
{
    (void)state;
    each_layout(holder_loses_wal);
}

/* ---- the primary crashes ---- */

static void recovery_would_end_early(struct sim_node *primary)
{
    uint64_t lsn = primary->pg.data.flush_lsn;

    assert_true(sim_configure(primary, "{\"crash_handover\": false}"));
    sim_run(&sim, 200 + sim_random(&sim, 2000));
    assert_true(sim_pg_damage(&primary->pg, lsn));
    sim_kill_postgres(primary);
    expect_primary(ELECTION_MS);
    assert_ptr_not_equal(sim_primary(&sim), primary);
}

static void test_crash_recovery_would_end_early(void **state)
{
    (void)state;
    each_layout(recovery_would_end_early);
}

/* ---- a power cut of all hosts ---- */

static void primary_returns_short(struct sim_node *primary)
{
    struct sim_node *standby = synchronous_standby(primary);
    uint64_t lsn;

    only_confirms(primary, standby);
    lsn = primary->pg.data.flush_lsn;
    sim_run(&sim, 400);
    power_off_all();
    assert_true(sim_pg_damage(&primary->pg, lsn));
    boot_all_but(standby);
    expect_no_primary(BOOT_MS);
    sim_power_on(standby);
    expect_primary(ELECTION_MS);
}

static void test_primary_returns_with_less_wal(void **state)
{
    (void)state;
    each_layout(primary_returns_short);
}

/* It boots before or after the election. */
static void primary_is_recreated(struct sim_node *primary)
{
    uint64_t lsn = primary->pg.data.flush_lsn;

    assert_true(sim_configure(primary, "{\"auto_reinit_per_day\": 1}"));
    sim_run(&sim, 400);
    sim_power_off(primary);
    assert_true(sim_pg_damage(&primary->pg, lsn));
    sim_run(&sim, sim_random(&sim, 2) * ELECTION_MS);
    sim_power_on(primary);
    sim_run(&sim, BOOT_MS);
    assert_int_equal(primary->pg.reinits.count, 1);
}

static void test_primary_that_lost_wal_takes_a_base_backup(void **state)
{
    (void)state;
    each_layout(primary_is_recreated);
}

static void standby_returns_short(struct sim_node *primary)
{
    struct sim_node *standby = synchronous_standby(primary);
    uint64_t lsn;

    only_confirms(primary, standby);
    lsn = build_backlog(standby);
    power_off_all();
    assert_true(sim_pg_damage(&standby->pg, lsn));
    boot_all_but(primary);
    expect_no_primary(BOOT_MS / 2);
    sim_stop_agent(standby, 100); /* a clean restart does not end the doubt */
    expect_no_primary(BOOT_MS / 2);
    sim_power_on(primary);
    expect_primary(ELECTION_MS);
}

static void test_standby_returns_with_less_wal(void **state)
{
    (void)state;
    each_layout(standby_returns_short);
}

static void host_stays_dead(struct sim_node *primary)
{
    power_off_all();
    boot_all_but(sim_random(&sim, 2) == 0 ? primary : synchronous_standby(primary));
    expect_primary(30000 + ELECTION_MS);
}

static void test_dead_host_is_not_awaited_for_ever(void **state)
{
    (void)state;
    each_layout(host_stays_dead);
}

/* The wait of both standbys ends in the same moment, and the one with less WAL must still go second. */
static void end_the_wait(void (*event)(struct sim_node *primary))
{
    for (unsigned behind = 1; behind <= 2; behind++) {
        struct sim_node *primary = start(&asynchronous, 1);
        const struct sim_node *ahead = &sim.nodes[(primary->index + 3 - behind) % 3];

        assert_true(sim_pg_fault(&sim.nodes[(primary->index + behind) % 3].pg, SIM_PG_FREEZE_ALL, 1000));
        sim_run(&sim, 900);
        power_off_all();
        boot_all_but(primary);
        expect_no_primary(BOOT_MS);
        event(primary);
        expect_primary(ELECTION_MS);
        assert_ptr_equal(sim_primary(&sim), ahead);
        sim_close(&sim);
    }
}

static void remove_host(struct sim_node *primary)
{
    assert_true(sim_propose_removal(sim_raft_leader(&sim), primary->name));
}

static void test_awaited_host_is_removed(void **state)
{
    (void)state;
    end_the_wait(remove_host);
}

static void boot_with_a_new_disk(struct sim_node *primary)
{
    primary->pg.data = (struct sim_data){.kind = PG_DATA_EMPTY};
    sim_power_on(primary);
}

static void test_awaited_host_returns_empty(void **state)
{
    (void)state;
    end_the_wait(boot_with_a_new_disk);
}

/* It alone has the last commits. With every other seed it has lost its Raft directory, and is admitted again. */
static void test_awaited_host_returns_late(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct sim_node *primary = start(&asynchronous, seed);
        uint64_t acknowledged_lsn;

        for (unsigned after = 1; after <= 2; after++)
            assert_true(sim_pg_fault(&sim.nodes[(primary->index + after) % 3].pg, SIM_PG_FREEZE_ALL, 1000));
        sim_run(&sim, 900);
        acknowledged_lsn = sim.clients.acked.lsn;
        power_off_all();
        boot_all_but(primary);
        expect_no_primary(ELECTION_MS);
        if (seed % 2 == 0)
            sim_wipe(primary);
        sim_power_on(primary);
        expect_primary(BOOT_MS);
        assert_true(dcs_state(sim_primary(&sim)->dcs)->lock.grant_lsn >= acknowledged_lsn);
        sim_close(&sim);
    }
}

static void all_boot_at_once(struct sim_node *primary)
{
    power_off_all();
    boot_all_but(primary);
    sim_power_on(primary);
    expect_primary(ELECTION_MS);
    sim_run(&sim, ELECTION_MS);
    sim_power_off(sim_primary(&sim)); /* the standbys have caught up, so their positions count again */
    expect_primary(ELECTION_MS);
}

static void test_no_wait_without_cause(void **state)
{
    (void)state;
    each_layout(all_boot_at_once);
}

/* ---- the new primary lacks commits all the same ---- */

/* Some member still has the commit, in its data directory or in a copy that it has kept (S64). */
static void expect_somewhere(struct sim_pos commit)
{
    bool kept = false;

    sim_until(&sim, LONG_MS, sim_healthy);
    assert_string_equal(sim.failure, "");
    for (unsigned i = 0; i < sim.nodes_nr; i++) {
        const struct sim_pg *pg = &sim.nodes[i].pg;

        kept = kept || sim_wal_has(&sim.wals, pg->salvaged, commit) || sim_wal_has(&sim.wals, sim_pg_pos(pg), commit);
    }
    if (!kept)
        fail_msg("S64: an acknowledged commit is gone from all disks");
}

static unsigned copies(void)
{
    unsigned n = 0;

    for (unsigned i = 0; i < sim.nodes_nr; i++)
        n += sim.nodes[i].pg.salvaged_epoch != 0;
    return n;
}

/* Returns the standby that has the commits, and stays off. */
static struct sim_node *cut_power_and_wal(struct sim_node *primary)
{
    struct sim_node *standby = synchronous_standby(primary);
    uint64_t lsn = primary->pg.data.flush_lsn;

    only_confirms(primary, standby);
    sim_run(&sim, 400);
    power_off_all();
    assert_true(sim_pg_damage(&primary->pg, lsn));
    sim_clients_forgive(&sim);
    return standby;
}

static void standby_boots_too_late(struct sim_node *primary)
{
    struct sim_node *standby = cut_power_and_wal(primary);
    struct sim_pos acknowledged = sim.clients.acked;

    boot_all_but(standby);
    expect_primary(LONG_MS);
    sim_run(&sim, sim_random(&sim, 2) * ELECTION_MS);
    sim_pg_fault(&standby->pg, SIM_PG_DATA_FULL, sim_random(&sim, 2) * BOOT_MS + 1);
    sim_power_on(standby);
    expect_somewhere(acknowledged);
    if (sim_primary(&sim) == primary) /* it should have had those commits */
        assert_null(standby->pg.salvaged_cause);
}

static void test_late_standby_keeps_its_commits(void **state)
{
    (void)state;
    each_layout(standby_boots_too_late);
}

static bool is_promoting(const struct sim_node *n)
{
    return n->up && n->pg.facts.order == PG_ORDER_PROMOTE;
}

static bool somebody_promotes(struct sim *s)
{
    return is_promoting(&s->nodes[0]) || is_promoting(&s->nodes[1]) || is_promoting(&s->nodes[2]);
}

/* With paused replay, nothing shows damage that comes after the candidate has read its WAL. */
static void test_voter_keeps_what_the_promotion_dropped(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        struct sim_node *primary = start(&layouts[0], seed), *winner = sim.nodes;
        uint64_t lsn = primary->pg.data.flush_lsn;
        struct sim_pos acknowledged;

        sim_run(&sim, 500);
        sim_power_off(primary);
        assert_true(sim_until(&sim, ELECTION_MS, somebody_promotes));
        while (!is_promoting(winner))
            winner++;
        acknowledged = sim.clients.acked;
        assert_true(acknowledged.lsn > lsn);
        winner->pg.data.replay_lsn = lsn;
        assert_true(sim_pg_damage(&winner->pg, lsn));
        winner->pg.order.lsn_end = 0;
        sim_clients_forgive(&sim);
        expect_primary(ELECTION_MS);
        sim_power_on(primary);
        expect_somewhere(acknowledged);
        assert_int_equal(copies(), 2);
        finish();
    }
}

static void test_an_override_leaves_a_copy_of_the_missing_commits(void **state)
{
    struct sim_node *primary = start(&layouts[1], 1), *standby = cut_power_and_wal(primary);

    (void)state;
    boot_all_but(standby);
    expect_no_primary(ELECTION_MS);
    assert_true(sim_request(primary, REQUEST_FAILOVER, "", primary->name));
    expect_primary(ELECTION_MS);
    sim_power_on(standby);
    assert_true(sim_until(&sim, LONG_MS, sim_healthy));
    assert_int_equal(copies(), 1);
    assert_int_equal(dcs_state(primary->dcs)->history[0].promised_lsn, 0); /* so `reinit` can give them up */
    finish();
}

/* S282. The successor's agent may forget how the election went, before it has recorded the fork. */
static void test_late_primary_keeps_its_commits(void **state)
{
    (void)state;
    for (unsigned forgets = 0; forgets < 2; forgets++) {
        struct sim_node *primary = start(&layouts[1], 1), *standby = synchronous_standby(primary);
        uint64_t lsn = build_backlog(standby);
        struct sim_pos acknowledged;

        power_off_all();
        acknowledged = sim.clients.acked;
        assert_true(sim_pg_damage(&standby->pg, lsn));
        sim_clients_forgive(&sim);
        boot_all_but(primary);
        assert_true(sim_until(&sim, LONG_MS, forgets ? somebody_promotes : sim_writable));
        if (forgets)
            sim_kill_agent(standby);
        sim_start_agent(standby);
        expect_primary(LONG_MS);
        sim_power_on(primary);
        expect_somewhere(acknowledged);
        assert_int_equal(copies(), 1);
        finish();
    }
}

static void test_recovery_explains_missing_commits(void **state)
{
    struct sim_node *primary = start(&layouts[0], 1);
    const struct state *recovered;

    (void)state;
    (void)cut_power_and_wal(primary);
    assert_true(sim_recover(primary));
    sim_power_on(primary);
    expect_primary(LONG_MS);
    sim_run(&sim, ELECTION_MS);
    recovered = dcs_state(primary->dcs);
    assert_int_equal(recovered->history_nr, 1);
    assert_int_equal(promise_next(recovered, "other", 1, 0, false).epoch, 0);
    sim_close(&sim);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_damaged_standby_keeps_its_vote),
        cmocka_unit_test(test_damaged_standby_restarts),
        cmocka_unit_test(test_damaged_standby_fetches_its_wal_again),
        cmocka_unit_test(test_undamaged_standby_takes_over),
        cmocka_unit_test(test_switchover_to_a_damaged_standby),
        cmocka_unit_test(test_holder_loses_wal),
        cmocka_unit_test(test_crash_recovery_would_end_early),
        cmocka_unit_test(test_primary_returns_with_less_wal),
        cmocka_unit_test(test_primary_that_lost_wal_takes_a_base_backup),
        cmocka_unit_test(test_standby_returns_with_less_wal),
        cmocka_unit_test(test_dead_host_is_not_awaited_for_ever),
        cmocka_unit_test(test_awaited_host_is_removed),
        cmocka_unit_test(test_awaited_host_returns_empty),
        cmocka_unit_test(test_awaited_host_returns_late),
        cmocka_unit_test(test_no_wait_without_cause),
        cmocka_unit_test(test_late_standby_keeps_its_commits),
        cmocka_unit_test(test_voter_keeps_what_the_promotion_dropped),
        cmocka_unit_test(test_an_override_leaves_a_copy_of_the_missing_commits),
        cmocka_unit_test(test_late_primary_keeps_its_commits),
        cmocka_unit_test(test_recovery_explains_missing_commits),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
