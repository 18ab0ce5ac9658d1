/* The two promises of sites, and the switchover to a site (S81 to S84, L26). The simulator checks every other property
 * at each step, above all that no commit of a synchronous mode is lost (S3). */

#include "effort.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/raft/sites.h"
#include "sim_check.h"
#include "sim_fault.h"
#include "sim_members.h"
#include "sim_procedure.h"
#include "sim_sites.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum {
    LINK_MS = 25, /* each way */
    SETTLE_MS = 8000,
    FAILOVER_MS = 20000,
    END_MS = 400000
};

static struct sim sim;
static bool two_sites;    /* each step checks that both sites have every acknowledged commit (S82) */
static uint64_t pause_ms; /* the longest time without an acknowledged commit */
static uint64_t acked_ms;

static unsigned site_nodes(const struct sim_node *n)
{
    return sim_site_nodes(&sim.setup, n->index);
}

static unsigned other_site(const struct sim_node *n)
{
    return (sim.setup.east | sim.setup.west) & ~site_nodes(n);
}

static struct sim_node *first_of(unsigned nodes)
{
    assert_int_not_equal(nodes, 0);
    return &sim.nodes[__builtin_ctz(nodes)];
}

static struct sim_node *neighbour(const struct sim_node *n)
{
    return first_of(site_nodes(n) & ~(1u << n->index));
}

static bool has_acked(unsigned nodes)
{
    for (unsigned i = 0; i < sim.nodes_nr; i++) {
        if ((nodes >> i & 1) && sim_wal_has(&sim.wals, sim_pg_pos(&sim.nodes[i].pg), sim.clients.acked))
            return true;
    }
    return false;
}

/* `done` may be NULL. */
static bool run_until(uint64_t ms, bool (*done)(struct sim *s))
{
    uint64_t end_ms = sim.world.now_ms + ms;
    bool more = true;

    while (more && (done == NULL || !done(&sim))) {
        uint64_t before = sim.clients.acked.lsn;

        more = sim_step(&sim, end_ms);
        if (sim.clients.acked.lsn == before)
            continue;
        if (two_sites && !(has_acked(sim.setup.east) && has_acked(sim.setup.west)))
            sim_fail(&sim, "S82: a commit was acknowledged that only one site has");
        pause_ms = sim.world.now_ms - acked_ms > pause_ms ? sim.world.now_ms - acked_ms : pause_ms;
        acked_ms = sim.world.now_ms;
    }
    if (sim.failure[0] != 0)
        fail_msg("seed %u: %s", (unsigned)sim.setup.seed, sim.failure);
    return done != NULL && done(&sim);
}

static void run(uint64_t ms)
{
    run_until(ms, NULL);
}

static void await(uint64_t ms, bool (*done)(struct sim *s))
{
    if (!run_until(ms, done))
        fail_msg("seed %u: not reached at %u ms", (unsigned)sim.setup.seed, (unsigned)sim.world.now_ms);
}

static bool commits_flow(void)
{
    uint64_t before = sim.clients.acked.lsn;

    run(1000);
    return sim.clients.acked.lsn > before;
}

static const struct state *state(void)
{
    const struct state *newest = NULL;

    for (const struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
        if (n->agent_up && (newest == NULL || dcs_state(n->dcs)->index > newest->index))
            newest = dcs_state(n->dcs);
    }
    assert_non_null(newest);
    return newest;
}

static struct sim_node *start(uint64_t seed, const char *layout, enum site_mode mode, enum sync_mode sync, bool strict)
{
    const char *traced = getenv("SIM_TRACE"); /* a seed */
    struct sim_setup setup;

    sim_setup_default(&setup);
    sim_setup_sites(&setup, layout, mode);
    setup.seed = seed;
    setup.site_ms = LINK_MS;
    setup.sync_mode = sync;
    setup.sync_strict = strict;
    sim_open(&sim, &setup);
    sim.trace = traced != NULL && strtoull(traced, NULL, 10) == seed;
    two_sites = false;
    await(END_MS, sim_healthy);
    run(SETTLE_MS);
    assert_true(sim_healthy(&sim));
    pause_ms = 0;
    return sim_primary(&sim);
}

static void heal(void)
{
    sim_agenda_heal(&sim);
    await(END_MS, sim_healthy);
    run(SETTLE_MS);
    assert_true(commits_flow());
}

static void finish(void)
{
    heal();
    sim_clients_audit(&sim);
    assert_string_equal(sim.failure, "");
    sim_close(&sim);
}

static struct sim_node *await_successor(const struct sim_node *former)
{
    run(FAILOVER_MS);
    if (sim_primary(&sim) == NULL || sim_primary(&sim) == former)
        fail_msg("seed %u: no member has taken over", (unsigned)sim.setup.seed);
    return sim_primary(&sim);
}

/* ---- a standby site ---- */

/* The one member of the other site that streams over the link; the rest of those that run stream from it. */
static struct sim_node *expect_relay(void)
{
    struct sim_node *primary = sim_primary(&sim), *relay = NULL;

    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
        if (n->up && (other_site(primary) >> n->index & 1) && n->pg.from == primary->index) {
            assert_null(relay);
            relay = n;
        }
    }
    assert_non_null(relay);
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
        if (!n->up || !(other_site(primary) >> n->index & 1))
            continue;
        assert_true(n->pg.streaming && (n == relay || &sim.nodes[n->pg.from] == relay));
        assert_int_equal(sim_sync_priority(&primary->pg.sync, n->name), 0);
    }
    return relay;
}

static void test_standby_site_relays(void **unused)
{
    (void)unused;
    for (unsigned seed = 0; seed < effort(4); seed++) {
        struct sim_node *primary = start(seed, "eeewww", SITES_STANDBY, (enum sync_mode)(seed % 3), false);
        struct sim_node *relay = expect_relay();

        sim_power_off(relay);
        run(SETTLE_MS);
        expect_relay();
        heal();
        expect_relay();
        sim_cut_link(&sim, site_nodes(primary), other_site(primary), 0);
        run(FAILOVER_MS);
        heal();
        expect_relay();
        /* Commits never wait for the standby site (S81). */
        assert_in_range(pause_ms, 0, 500);
        assert_ptr_equal(sim_primary(&sim), primary);
        finish();
    }
}

static void test_failover_stays_at_home(void **unused)
{
    (void)unused;
    for (unsigned seed = 0; seed < effort(12); seed++) {
        struct sim_node *primary = start(100 + seed, "eeww-", SITES_STANDBY, (enum sync_mode)(seed % 3), false);
        struct sim_node *home = neighbour(primary);

        home->pg.link_rate = seed % 3 == SYNC_OFF ? 500 : 0; /* the other site has more WAL */
        run(1000);
        if (seed / 3 % 4 == 0)
            sim_power_off(primary);
        else if (seed / 3 % 4 == 1)
            sim_kill_postgres(primary);
        else if (seed / 3 % 4 == 2)
            sim_stop_agent(primary, 2 * FAILOVER_MS);
        else
            sim_switchover(&sim, "");
        home->pg.link_rate = 0;
        run(FAILOVER_MS);
        assert_int_equal(site_nodes(sim_primary(&sim)), site_nodes(primary));
        heal();
        expect_relay();
        finish();
    }
}

static void test_only_the_operator_overrides(void **unused)
{
    struct sim_node *primary = start(200, "ew-", SITES_STANDBY, SYNC_OFF, false);
    struct sim_node *remote = first_of(other_site(primary));

    (void)unused;
    sim_switchover(&sim, remote->name);
    run(FAILOVER_MS);
    assert_ptr_equal(sim_primary(&sim), primary);
    assert_non_null(strstr(state()->request.last_reason, "--site"));
    assert_true(sim_request(primary, REQUEST_FAILOVER, "", remote->name));
    assert_ptr_equal(await_successor(primary), remote);
    finish();
}

/* In mode `on`, the other site's standby is at first the only successor. */
static void test_mode_is_switched_on(void **unused)
{
    (void)unused;
    for (unsigned seed = 0; seed < effort(24); seed++) {
        struct sim_node *primary = start(300 + seed, "eeeww", SITES_LABELS, seed % 2 ? SYNC_ON : SYNC_QUORUM, false);
        unsigned home = site_nodes(primary) & ~(1u << primary->index);

        assert_int_equal(site_nodes(primary), sim.setup.east);
        for (unsigned i = 0; i < sim.nodes_nr; i++) {
            if (home >> i & 1)
                sim_lose_site(&sim, 1u << i, SETTLE_MS);
        }
        run(SETTLE_MS);
        heal();
        assert_true(state_sync_has(state(), "n4") || state_sync_has(state(), "n5"));
        assert_true(sim_configure(sim_raft_leader(&sim), "{\"site_mode\": \"standby\"}"));
        run(100 + seed * seed * 2);
        sim_power_off(primary);
        await_successor(primary);
        heal();
        expect_relay();
        finish();
    }
}

/* ---- every commit in two sites ---- */

static void test_site_is_lost(void **unused)
{
    static const char *const layouts[] = {"eeww-", "ew-", "eeww-"};

    (void)unused;
    for (unsigned seed = 0; seed < effort(12); seed++) {
        bool strict = seed % 3 == 0;
        struct sim_node *primary =
            start(400 + seed, layouts[seed / 2 % 3], SITES_SYNCHRONOUS, seed % 2 ? SYNC_ON : SYNC_QUORUM, strict);

        assert_true(sites_commits_survive(state(), sites_home(state())));
        two_sites = true;
        run(1000 + seed * 7);
        two_sites = strict;
        sim_lose_site(&sim, site_nodes(primary), 0);
        await_successor(primary);
        assert_int_equal(commits_flow(), !strict);
        assert_int_equal(sim.clients.losses, 0);
        heal();
        assert_true(sites_commits_survive(state(), sites_home(state())));
        finish();
    }
}

static void test_link_is_lost(void **unused)
{
    (void)unused;
    for (unsigned seed = 0; seed < effort(8); seed++) {
        bool strict = seed / 2 % 2;
        struct sim_node *primary =
            start(500 + seed, "eeww-", SITES_SYNCHRONOUS, seed % 2 ? SYNC_ON : SYNC_QUORUM, strict);

        two_sites = strict;
        sim_cut_link(&sim, other_site(primary), seed < 4 ? ~other_site(primary) : site_nodes(primary), 0);
        run(FAILOVER_MS);
        assert_int_equal(commits_flow(), !strict);
        assert_int_equal(sites_commits_survive(state(), sites_home(state())), strict);
        if (strict) {
            primary = sim_primary(&sim);
            sim_lose_site(&sim, site_nodes(primary), 0);
            if (seed >= 4) /* the witness reaches the other site */
                await_successor(primary);
        }
        finish();
    }
}

/* Every commit waits for the other site, also without strict mode, because a remote standby can follow at every
 * moment (S82). */
static void test_host_is_lost(void **unused)
{
    static const char *const layouts[] = {"eeww-", "eeeww"};

    (void)unused;
    for (unsigned seed = 0; seed < effort(20); seed++) {
        struct sim_node *primary =
            start(600 + seed, layouts[seed / 10], SITES_SYNCHRONOUS, seed % 2 ? SYNC_ON : SYNC_QUORUM, false);

        two_sites = true;
        if (seed % 5 == 0)
            sim_power_off(primary);
        else if (seed % 5 == 1)
            sim_kill_postgres(primary);
        else if (seed % 5 == 2)
            sim_stop_agent(primary, 2 * FAILOVER_MS);
        else if (seed % 5 == 3)
            sim_switchover(&sim, "");
        else
            sim_restart(primary);
        run(FAILOVER_MS);
        assert_true(commits_flow());
        /* The primary stays in the same site (S84). */
        assert_int_equal(site_nodes(sim_primary(&sim)), site_nodes(primary));
        finish();
    }
}

/* Much of its WAL is unsent, so the primary is started again. Its first commits wait for the other site (S82). */
static void test_primary_recovers_in_place(void **unused)
{
    (void)unused;
    for (enum sync_mode mode = SYNC_ON; mode <= SYNC_QUORUM; mode++) {
        struct sim_node *primary = start(650 + mode, "eeww-", SITES_SYNCHRONOUS, mode, false);

        two_sites = true;
        for (unsigned i = 0; i < sim.nodes_nr; i++)
            sim.nodes[i].pg.link_rate = 1000;
        assert_true(sim_pg_burst(&primary->pg, 64 << 20));
        run(500);
        sim_kill_postgres(primary);
        run(100);
        for (unsigned i = 0; i < sim.nodes_nr; i++)
            sim.nodes[i].pg.link_rate = 0;
        run(FAILOVER_MS);
        assert_ptr_equal(sim_primary(&sim), primary);
        assert_true(commits_flow());
        finish();
    }
}

/* The standby in the primary's site takes over: the other site has more WAL, but no further commit (S84). */
static void test_home_has_less_wal(void **unused)
{
    (void)unused;
    for (unsigned seed = 0; seed < effort(4); seed++) {
        struct sim_node *primary = start(700 + seed, "eeww-", SITES_SYNCHRONOUS, SYNC_ON, false);

        neighbour(primary)->pg.link_rate = 1000;
        run(500);
        sim_power_off(primary);
        assert_true(sim_pg_end(&first_of(other_site(primary))->pg) > sim_pg_end(&neighbour(primary)->pg));
        assert_ptr_equal(await_successor(primary), neighbour(primary));
        neighbour(primary)->pg.link_rate = 0;
        finish();
    }
}

/* Here the standby at home lacks commits that the two remote ones have confirmed. */
static void test_home_lacks_commits(void **unused)
{
    struct sim_node *primary = start(710, "eeww-", SITES_SYNCHRONOUS, SYNC_QUORUM, false);

    (void)unused;
    neighbour(primary)->pg.link_rate = 1000;
    run(500);
    sim_power_off(primary);
    assert_int_equal(site_nodes(await_successor(primary)), other_site(primary));
    neighbour(primary)->pg.link_rate = 0;
    finish();
}

/* ---- the switchover to a site ---- */

static const char *awaited_step;
static unsigned moves;

static const struct state_procedure *move(void)
{
    return state()->procedures.nr == moves ? &state()->procedures.list[moves - 1] : NULL;
}

static bool has_ended(struct sim *s)
{
    const struct state_procedure *p = move();

    (void)s;
    return p != NULL && p->state != PROCEDURE_RUNNING;
}

static bool is_at_step(struct sim *s)
{
    const struct state_procedure *p = move();

    return has_ended(s) || (p != NULL && strcmp(p->step, awaited_step) == 0);
}

static enum procedure_state outcome(void)
{
    const struct state_procedure *p = move();

    return p != NULL ? p->state : PROCEDURE_RUNNING;
}

static void begin_move(struct sim_node *primary)
{
    moves = state()->procedures.nr + 1;
    assert_true(sim_site_switchover(primary, sim_site_name(&sim.setup, first_of(other_site(primary))->index)));
}

static void test_there_and_back(void **unused)
{
    (void)unused;
    for (unsigned seed = 0; seed < effort(16); seed++) {
        enum site_mode mode = (enum site_mode)((seed + 1) % 3);
        enum sync_mode sync = (enum sync_mode)(mode == SITES_SYNCHRONOUS ? 1 + seed / 3 % 2 : 2 - seed / 3 % 3);
        struct sim_node *primary = start(800 + seed, seed < 9 ? "eeww-" : "eeeww", mode, sync, seed % 4 == 1);

        two_sites = mode == SITES_SYNCHRONOUS;
        for (unsigned round = 0; round < 2; round++) {
            begin_move(primary);
            await(END_MS, has_ended);
            assert_int_equal(outcome(), PROCEDURE_SUCCEEDED);
            assert_int_equal(site_nodes(sim_primary(&sim)), other_site(primary));
            assert_int_equal(sim_check_votes(primary), mode != SITES_STANDBY);
            run(SETTLE_MS);
            if (mode == SITES_STANDBY)
                expect_relay();
            primary = sim_primary(&sim);
        }
        assert_int_equal(sim.clients.losses, 0);
        assert_in_range(pause_ms, 0, 2000);
        finish();
    }
}

static void test_refused(void **unused)
{
    struct sim_node *primary = start(900, "eeww-", SITES_STANDBY, SYNC_QUORUM, false);
    uint64_t sync_version = state()->sync.version;

    (void)unused;
    assert_false(sim_site_switchover(primary, "north"));
    assert_false(sim_site_switchover(primary, ""));
    assert_false(sim_site_switchover(primary, sim_site_name(&sim.setup, primary->index)));
    sim_cut_link(&sim, site_nodes(primary), other_site(primary), 0);
    run(SETTLE_MS);
    begin_move(primary);
    await(SETTLE_MS, has_ended);
    assert_int_equal(outcome(), PROCEDURE_FAILED);
    assert_int_equal(state()->sync.version, sync_version);
    assert_in_range(pause_ms, 0, 500);
    finish();
}

/* A host is lost for good, and the cluster goes on by itself, or the link is lost for a minute. The switchover to the
 * other site loses no commit (S83). */
static void test_fault_at_each_step(void **unused)
{
    static const char *const steps[] = {"synchronize", "switch", "votes"};
    enum { CANCEL = 5, LINK, FAULTS };

    (void)unused;
    for (unsigned seed = 0; seed < effort(3 * FAULTS * 4); seed++) {
        unsigned fault = seed % FAULTS, round = seed / FAULTS / 3;
        struct sim_node *primary = start(1000 + seed, "eeww-", round == 3 ? SITES_SYNCHRONOUS : SITES_STANDBY,
                                         round == 1 ? SYNC_ON : SYNC_QUORUM, false);
        uint64_t promotions = sim.promotions;

        awaited_step = steps[seed / FAULTS % 3];
        begin_move(primary);
        await(END_MS, is_at_step);
        run(sim_random(&sim, 400));
        if (fault == CANCEL)
            sim_cancel_procedure(primary);
        else if (fault == LINK)
            sim_cut_link(&sim, site_nodes(primary), other_site(primary), 60000);
        else
            sim_power_off(&sim.nodes[fault]);
        await(END_MS, has_ended);
        run(FAILOVER_MS);
        if (fault != LINK && !commits_flow())
            fail_msg("seed %u: no commits", (unsigned)sim.setup.seed);
        assert_in_range(sim.promotions - promotions, 0, 2);
        assert_int_equal(sim.clients.losses, 0);
        finish();
    }
}

static bool moved(struct sim *s)
{
    return sim_primary(s) != NULL && (s->setup.west >> sim_primary(s)->index & 1);
}

/* The link is lost before the votes have followed, so the former site elects a primary. No commit is lost (S83). */
static void test_asynchronous_move_loses_the_link(void **unused)
{
    (void)unused;
    for (unsigned seed = 0; seed < effort(12); seed++) {
        struct sim_node *primary =
            start(1200 + seed, seed % 2 ? "eeeww" : "eeww-", SITES_STANDBY, SYNC_OFF, seed % 3 == 0);

        begin_move(primary);
        await(END_MS, moved);
        run(seed * seed * 5);
        sim_cut_link(&sim, sim.setup.west, ~sim.setup.west, 60000);
        await(END_MS, has_ended);
        run(FAILOVER_MS);
        heal();
        assert_int_equal(sim.clients.losses, 0);
        assert_false(state()->sync.active);
        finish();
    }
}

/* The synchronous set that the move needs must never leave such a cluster without a successor. */
static void test_asynchronous_move_loses_the_primary(void **unused)
{
    (void)unused;
    for (unsigned seed = 0; seed < effort(16); seed++) {
        struct sim_node *primary = start(1300 + seed, "eeww-", SITES_STANDBY, SYNC_OFF, false);

        awaited_step = "synchronize";
        begin_move(primary);
        await(END_MS, is_at_step);
        run(seed * seed * 3);
        sim_power_off(primary);
        await_successor(primary);
        await(END_MS, has_ended);
        run(FAILOVER_MS);
        assert_true(commits_flow());
        assert_false(state()->sync.active);
        finish();
    }
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_standby_site_relays),
        cmocka_unit_test(test_failover_stays_at_home),
        cmocka_unit_test(test_only_the_operator_overrides),
        cmocka_unit_test(test_mode_is_switched_on),
        cmocka_unit_test(test_site_is_lost),
        cmocka_unit_test(test_link_is_lost),
        cmocka_unit_test(test_host_is_lost),
        cmocka_unit_test(test_primary_recovers_in_place),
        cmocka_unit_test(test_home_has_less_wal),
        cmocka_unit_test(test_home_lacks_commits),
        cmocka_unit_test(test_there_and_back),
        cmocka_unit_test(test_refused),
        cmocka_unit_test(test_fault_at_each_step),
        cmocka_unit_test(test_asynchronous_move_loses_the_link),
        cmocka_unit_test(test_asynchronous_move_loses_the_primary),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
