/* Hosts return to an earlier state of their disks, once or twice, in every topology (S102 to S107). */

#include "effort.h"
#include "sim_check.h"
#include "sim_members.h"
#include "sim_sites.h"

#include "pgquorum/agent/policy/view.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum {
    SEEDS = 4, /* at least two: the odd ones compact the logs */
    BOOT_MS = 10000,
    SOON_MS = 25000,
    LONG_MS = 120000,
};

struct topology {
    const char *layout;
    enum site_mode mode;
    unsigned side_nr; /* so many of the first nodes are a majority by themselves; 0: no side is */
};

static const struct topology topologies[] = {
    {"..", SITES_LABELS, 1},  {"ew", SITES_STANDBY, 1}, {"eeww", SITES_STANDBY, 2}, {"eeewww", SITES_STANDBY, 3},
    {"...", SITES_LABELS, 0}, {"..-", SITES_LABELS, 0}, {".....", SITES_LABELS, 0}, {"eeww-", SITES_SYNCHRONOUS, 0},
};

static struct sim sim;
static const struct topology *topology;

#define EACH_SIM_NODE(n) for (struct sim_node * (n) = sim.nodes; (n) < sim.nodes + sim.nodes_nr; (n)++)
#define EACH_OF_SIDE(n) for (struct sim_node * (n) = sim.nodes; (n) < sim.nodes + topology->side_nr; (n)++)
#define EXPECT(limit_ms, condition) require(sim_until(&sim, limit_ms, condition), #condition)

static void require(bool holds, const char *what)
{
    if (sim.failure[0] != 0 || !holds)
        fail_msg("%s, seed %u: %s", topology->layout, (unsigned)sim.setup.seed,
                 sim.failure[0] != 0 ? sim.failure : what);
}

static void run(uint64_t ms)
{
    sim_run(&sim, ms);
    require(true, "");
}

static uint64_t draw(uint64_t below)
{
    return sim_draw(&sim, SIM_STREAM_FAULT, below);
}

static struct sim_node *open_node(bool stale)
{
    EACH_SIM_NODE(n) {
        if (n->revert.stale == stale && sim_pg_accepts(&n->pg))
            return n;
    }
    return NULL;
}

static bool stale_leads(struct sim *s)
{
    (void)s;
    return open_node(true) != NULL;
}

static bool intact_leads(struct sim *s)
{
    (void)s;
    return open_node(false) != NULL;
}

static bool other_side_leads(struct sim *s)
{
    return sim_healthy(s) && sim_primary(s)->index >= topology->side_nr && !dcs_votes_moving(sim_primary(s)->dcs);
}

static void open_cluster(uint64_t seed)
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.seed = seed;
    setup.ttl_ms = 3000;
    setup.grown = setup.vote_follows = true;
    setup.sync_mode = SYNC_QUORUM;
    setup.snapshot_entries = seed % 2 == 1 ? 8 : 0;
    sim_setup_sites(&setup, topology->layout, topology->mode);
    sim_open(&sim, &setup);
    sim.trace = getenv("SIM_TRACE") != NULL;
    EXPECT(LONG_MS, sim_healthy);
    assert_true(sim_configure(sim_primary(&sim), "{\"boot_timeout\": 10}"));
    run(5000 + draw(3000));
}

static void each_topology(bool only_with_sides, void (*story)(void))
{
    for (topology = topologies; topology < topologies + sizeof(topologies) / sizeof(topologies[0]); topology++) {
        for (uint64_t seed = 1; seed <= 1 + effort(SEEDS) && (topology->side_nr > 0 || !only_with_sides); seed++) {
            open_cluster(seed);
            story();
            require(true, "");
            sim_close(&sim);
        }
    }
}

/* Enough for a snapshot of the Raft log, where that is small. */
static void commit_entries(struct sim_node *through, unsigned n)
{
    char patch[64];

    for (unsigned i = 0; i < n; i++) {
        snprintf(patch, sizeof(patch), "{\"maximum_lag_on_failover\": %u}", 1000000 + (unsigned)draw(1000000));
        assert_true(sim_configure(through, patch));
        run(200);
    }
}

static void reboot(struct sim_node *n)
{
    sim_power_off(n);
    sim_power_on(n);
}

static void reboot_intact(void)
{
    EACH_SIM_NODE(n) {
        if (!n->revert.stale)
            reboot(n);
    }
}

static void cut(bool blocked)
{
    EACH_OF_SIDE(n) {
        for (unsigned k = topology->side_nr; k < sim.nodes_nr; k++) {
            fake_block(&sim.world, n->index, k, blocked);
            fake_block(&sim.world, k, n->index, blocked);
        }
    }
}

static void snapshot_side(void)
{
    EACH_OF_SIDE(n)
        sim_take_snapshot(n);
    commit_entries(sim_primary(&sim), 20);
}

static void move_primary(void)
{
    assert_true(sim_request(sim_primary(&sim), REQUEST_FAILOVER, "", sim.nodes[topology->side_nr].name));
    EXPECT(LONG_MS, other_side_leads);
    run(10000);
}

static void revert_side(void)
{
    EACH_OF_SIDE(n)
        sim_revert(n);
    EACH_OF_SIDE(n)
        sim_power_on(n);
}

static struct sim_node *most_wal(void)
{
    struct sim_node *best = NULL;

    EACH_SIM_NODE(n) {
        if (n->up && (best == NULL || sim_pg_end(&n->pg) > sim_pg_end(&best->pg)))
            best = n;
    }
    return best;
}

/* As the findings advise. The model cannot tell two timelines with one ID apart, so a host that has led is emptied. */
static void rejoin_stale(bool with_new_data)
{
    EACH_SIM_NODE(n) {
        if (n->revert.stale)
            sim_power_off(n);
    }
    run(SOON_MS);
    if (sim_raft_leader(&sim) == NULL) {
        sim_take_over(most_wal());
    } else {
        EACH_SIM_NODE(n) {
            if (n->revert.stale)
                sim_new_disk(n, with_new_data);
            sim_tell_addresses(n);
        }
    }
    EACH_SIM_NODE(n)
        sim_power_on(n);
    EXPECT(LONG_MS, sim_healthy);
}

static void expect_undisturbed(const struct sim_node *primary, uint64_t ms)
{
    uint64_t life = primary->pg.life, agent_life = primary->lives;

    run(ms);
    require(sim_pg_accepts(&primary->pg) && primary->pg.life == life && primary->lives == agent_life,
            "the primary runs on");
}

static void any_host(void)
{
    struct sim_node *n = &sim.nodes[(sim.setup.seed - 1) % sim.nodes_nr];

    sim_take_snapshot(n);
    commit_entries(sim_primary(&sim), 1 + (unsigned)draw(20));
    if (draw(2) == 0) {
        sim_stop_agent(n, 1000);
        run(SOON_MS);
        EXPECT(LONG_MS, sim_healthy);
    }
    for (uint64_t reverts = 1 + draw(2); reverts > 0; reverts--) {
        sim_revert(n);
        for (uint64_t boots = 1 + draw(3); boots > 0; boots--) {
            reboot(n);
            run(draw(SOON_MS));
        }
        run(SOON_MS);
    }
    rejoin_stale(false);
}

static void test_any_host_is_reverted(void **state)
{
    (void)state;
    each_topology(false, any_host);
}

static void beside_the_primary(void)
{
    snapshot_side();
    move_primary();
    for (unsigned reverts = 0; reverts < 2; reverts++) {
        revert_side();
        for (unsigned boots = 0; boots < 3; boots++) {
            expect_undisturbed(open_node(false), SOON_MS);
            EACH_OF_SIDE(n)
                reboot(n);
        }
    }
    reboot_intact();
    /* The true primary starts although its partner is stale (S107). */
    EXPECT(SOON_MS, intact_leads);
    rejoin_stale(false);
}

static void test_reverted_side_leaves_the_primary_alone(void **state)
{
    (void)state;
    each_topology(true, beside_the_primary);
}

static void beside_standbys(void)
{
    snapshot_side();
    revert_side();
    if (topology->side_nr < 3) /* only a sole voter's entries are known to be committed after a restart */
        reboot_intact();
    run(SOON_MS);
    rejoin_stale(false);
}

static void test_reverted_side_waits_beside_standbys(void **state)
{
    (void)state;
    each_topology(true, beside_standbys);
}

/* A side does not lead by itself while the one that was following it is silent (S283). */
static void override_the_wait(void)
{
    require(!sim_until(&sim, BOOT_MS + SOON_MS, stale_leads), "S283: it waits for the other side");
    sim.nodes[0].revert.overridden = true;
    assert_true(sim_request(&sim.nodes[0], REQUEST_FAILOVER, "", sim.nodes[0].name));
}

/* Its log grows beyond the true one, and its agents start more often than they had. */
static void lead_unheard(void)
{
    cut(true);
    revert_side();
    override_the_wait();
    EXPECT(BOOT_MS + SOON_MS, stale_leads);
    commit_entries(open_node(true), 90); /* for longer than boot_timeout, so the next boot waits no more */
    EACH_OF_SIDE(n)
        reboot(n);
    EXPECT(BOOT_MS + SOON_MS, stale_leads);
}

static void two_primaries(void)
{
    snapshot_side();
    move_primary();
    lead_unheard();
    sim_isolate(&sim, open_node(true)->index, false);
    expect_undisturbed(open_node(false), SOON_MS);
    require(!stale_leads(&sim), "S105: no neighbour that is still cut off succeeds it");
    cut(false);
    expect_undisturbed(open_node(false), SOON_MS);
    EACH_OF_SIDE(n)
        require(!sim_pg_lives(&n->pg) && n->pg.data.kind == PG_DATA_USED, "the stale side is stopped, with its data");
    rejoin_stale(true);
}

static void test_stale_primary_gives_way(void **state)
{
    (void)state;
    each_topology(true, two_primaries);
}

static void late_standbys(void)
{
    snapshot_side();
    lead_unheard();
    if (topology->side_nr < 3)
        reboot_intact();
    cut(false);
    expect_undisturbed(open_node(true), SOON_MS);
    require(sim_clients_missing(&sim, &sim.nodes[topology->side_nr].pg) < 10 * SIM_PG_RECORD,
            "the standby keeps its data");
}

static void test_longer_stale_log_is_refused(void **state)
{
    (void)state;
    each_topology(true, late_standbys);
}

static void rotate_other_side(void)
{
    for (unsigned i = topology->side_nr; i < sim.nodes_nr; i++)
        sim.nodes[i].net->secret++;
}

static void outdated_secret(void)
{
    snapshot_side();
    move_primary();
    rotate_other_side();
    revert_side();
    /* The failed TLS handshake does not stop the running primary (S106). */
    expect_undisturbed(open_node(false), SOON_MS);

    sim.nodes[0].revert.overridden = true;
    assert_true(sim_request(&sim.nodes[0], REQUEST_FAILOVER, "", sim.nodes[0].name));
    EXPECT(SOON_MS, stale_leads);
    expect_undisturbed(open_node(false), SOON_MS);
}

static void test_failed_handshake_only_delays_a_start(void **state)
{
    (void)state;
    each_topology(true, outdated_secret);
}

static void adopted(void)
{
    struct sim_node *primary = sim_primary(&sim);

    rotate_other_side();
    sim_kill_agent(primary);
    sim_start_agent(primary);
    expect_undisturbed(primary, SOON_MS);

    sim_kill_agent(primary); /* for longer than the lease: the guard stops PostgreSQL, so this is a start */
    run(SOON_MS);
    sim_start_agent(primary);
    run(SOON_MS);
    require(!sim_pg_accepts(&primary->pg), "S102: the former holder waits");
}

static void test_adopting_a_primary_is_no_start(void **state)
{
    (void)state;
    each_topology(true, adopted);
}

static const struct topology three_hosts = {"...", SITES_LABELS, 2};

static void test_two_lost_hosts_wait_beside_the_survivor(void **state)
{
    (void)state;
    topology = &three_hosts;
    open_cluster(2);
    EACH_OF_SIDE(n)
        sim_power_off(n);
    sim_take_over(&sim.nodes[2]);
    EXPECT(SOON_MS, sim_writable);
    rotate_other_side();
    EACH_OF_SIDE(n)
        sim_power_on(n);
    expect_undisturbed(&sim.nodes[2], SOON_MS);
    EACH_OF_SIDE(n)
        require(!sim_pg_accepts(&n->pg), "S102: the former majority waits");
    sim_close(&sim);
}

static void test_witness_does_not_outweigh_a_refusal(void **state)
{
    static const struct topology one_room = {".-.", SITES_LABELS, 2};

    (void)state;
    topology = &one_room;
    open_cluster(2);
    rotate_other_side();
    reboot_intact();
    require(!sim_until(&sim, BOOT_MS + SOON_MS, sim_writable), "S102: the former primary waits");
    sim_close(&sim);
}

static void test_one_wrong_secret_does_not_stop_three_hosts(void **state)
{
    (void)state;
    topology = &three_hosts;
    open_cluster(2);
    rotate_other_side();
    reboot_intact();
    EXPECT(BOOT_MS + SOON_MS, sim_writable);
    sim_close(&sim);
}

static void one_by_one(void)
{
    snapshot_side();
    move_primary();
    lead_unheard();
    cut(false);
    run(SOON_MS);
    if (sim.setup.seed % 2 == 1) {
        assert_true(sim_remove(&sim, sim.nodes[0].name));
        expect_undisturbed(open_node(false), SOON_MS);
    }
    EACH_OF_SIDE(n) {
        sim_new_disk(n, true);
        sim_tell_addresses(n);
        run(3000);
        cut(true);
        sim_power_on(n);
        run(SOON_MS);
        require(!dcs_identity(n->dcs)->joined, "S104: its stale neighbours do not admit it");
        cut(false);
        expect_undisturbed(open_node(false), SOON_MS);
    }
    EXPECT(LONG_MS, sim_healthy);
}

static void test_stale_side_admits_nobody(void **state)
{
    (void)state;
    each_topology(true, one_by_one);
}

static void emptied(void)
{
    for (unsigned i = topology->side_nr; i < sim.nodes_nr; i++)
        sim_new_disk(&sim.nodes[i], true);
    reboot_intact();
    EXPECT(LONG_MS, sim_healthy);
}

static void test_empty_partner_is_no_refusal(void **state)
{
    (void)state;
    each_topology(true, emptied);
}

static void emptied_after_rotation(void)
{
    static struct ha_view view;

    for (unsigned i = topology->side_nr; i < sim.nodes_nr; i++)
        sim_new_disk(&sim.nodes[i], true);
    rotate_other_side();
    for (unsigned i = 0; i < topology->side_nr; i++)
        sim_power_off(&sim.nodes[i]);
    EACH_SIM_NODE(n)
        sim_power_on(n);
    override_the_wait();
    agent_view(sim.nodes[0].agent, &view);
    require(view.other_side.phase != OTHER_SIDE_REFUSED, "S107: an emptied host's refusal counts as silence");
    EXPECT(BOOT_MS + SOON_MS, sim_writable);
}

static void test_empty_partner_without_the_secret_is_silence(void **state)
{
    (void)state;
    each_topology(true, emptied_after_rotation);
}

/* The lost primary of a takeover stays a member, and a new host makes a pair again. */
static void test_dead_member_leaves_the_wait_on(void **state)
{
    struct sim_node *primary, *standby;

    (void)state;
    topology = &topologies[0];
    open_cluster(2);
    primary = &sim.nodes[1];
    sim_power_off(&sim.nodes[0]);
    run(5000);
    sim_take_over(primary);
    EXPECT(SOON_MS, sim_writable);
    standby = sim_add_node(&sim, true);
    run(SOON_MS);
    require(sim_follows(standby, primary) && sim_voters(&sim) == 1, "a pair");

    sim_power_off(standby);
    run(SOON_MS); /* it leaves the synchronous set */
    reboot(primary);
    require(!sim_until(&sim, BOOT_MS - 1000, sim_writable), "it waits for boot_timeout");
    EXPECT(SOON_MS, sim_writable);

    standby->net->secret++;
    sim_power_on(standby);
    reboot(primary);
    require(!sim_until(&sim, SOON_MS, sim_writable), "S102: it waits while it is refused");
    standby->net->secret--;
    EXPECT(SOON_MS, sim_writable);
    sim_close(&sim);
}

/* S283. The partner may have taken over meanwhile, which only it or the owner can know. */
static void test_a_synchronous_partner_is_awaited(void **state)
{
    (void)state;
    topology = &topologies[0];
    for (unsigned returns = 0; returns < 2; returns++) {
        struct sim_node *primary, *standby;

        open_cluster(2);
        primary = sim_primary(&sim);
        standby = &sim.nodes[1 - primary->index];
        sim_power_off(standby);
        reboot(primary);
        require(!sim_until(&sim, LONG_MS, sim_writable), "it waits beyond boot_timeout");
        assert_int_equal(agent_restart(primary->agent, 0, NULL, NULL), ERR_REFUSED);
        if (returns)
            sim_power_on(standby);
        else
            require(sim_request(primary, REQUEST_FAILOVER, "", primary->name), "the failover is accepted");
        EXPECT(SOON_MS, sim_writable);
        sim_close(&sim);
    }
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_any_host_is_reverted),
        cmocka_unit_test(test_reverted_side_leaves_the_primary_alone),
        cmocka_unit_test(test_reverted_side_waits_beside_standbys),
        cmocka_unit_test(test_stale_primary_gives_way),
        cmocka_unit_test(test_longer_stale_log_is_refused),
        cmocka_unit_test(test_failed_handshake_only_delays_a_start),
        cmocka_unit_test(test_adopting_a_primary_is_no_start),
        cmocka_unit_test(test_witness_does_not_outweigh_a_refusal),
        cmocka_unit_test(test_two_lost_hosts_wait_beside_the_survivor),
        cmocka_unit_test(test_one_wrong_secret_does_not_stop_three_hosts),
        cmocka_unit_test(test_stale_side_admits_nobody),
        cmocka_unit_test(test_empty_partner_is_no_refusal),
        cmocka_unit_test(test_empty_partner_without_the_secret_is_silence),
        cmocka_unit_test(test_dead_member_leaves_the_wait_on),
        cmocka_unit_test(test_a_synchronous_partner_is_awaited),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
