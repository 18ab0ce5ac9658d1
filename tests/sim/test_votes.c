/* Where the votes are: in the primary's site (S79), with the primary of two hosts (S80), and after any fault (L25). */

#include "pgquorum/base/text.h"
#include "sim_check.h"
#include "sim_command.h"
#include "sim_fault.h"
#include "sim_members.h"
#include "sim_sites.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

enum { LONG_MS = 120000, FAULT_MS = 8000, LINK_MS = 25 };

#define TWO_HOSTS ".."

static struct sim sim;

static void await(bool (*condition)(struct sim *s))
{
    bool reached = sim_until(&sim, LONG_MS, condition);

    assert_string_equal(sim.failure, "");
    assert_true(reached);
}

static void run(uint64_t ms)
{
    sim_run(&sim, ms);
    assert_string_equal(sim.failure, "");
}

static unsigned voters(void)
{
    unsigned nodes = 0;

    for (unsigned i = 0; i < sim.nodes_nr; i++)
        nodes |= (unsigned)sim_check_votes(&sim.nodes[i]) << i;
    return nodes;
}

/* For the layouts of this file: the primary's site and a witness, or the primary alone if those are two. */
static bool placed(struct sim *s)
{
    const struct sim_node *primary = sim_primary(s);
    unsigned due;

    if (primary == NULL)
        return false;
    due = sim_site_nodes(&s->setup, primary->index) | s->setup.witnesses;
    return voters() == (__builtin_popcount(due) == 2 ? 1u << primary->index : due);
}

static bool settled(struct sim *s)
{
    return placed(s) && sim_healthy(s);
}

/* All nodes bootstrap the cluster and vote, and then the owner asks. */
static void start(uint64_t seed, const char *layout)
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    sim_setup_sites(&setup, layout, SITES_LABELS);
    setup.seed = seed;
    setup.ttl_ms = 3000;
    setup.site_ms = setup.east != 0 ? LINK_MS : 0;
    setup.sync_mode = SYNC_QUORUM;
    sim_open(&sim, &setup);
    sim.trace = getenv("SIM_TRACE") != NULL;
    await(sim_complete);
    assert_true(sim_configure(sim_primary(&sim), setup.east != 0
                                                     ? "{\"vote_follows_primary\": true, \"site_mode\": \"standby\"}"
                                                     : "{\"vote_follows_primary\": true}"));
    await(settled);
    run(5000);
}

static unsigned side_of(const struct sim_node *n)
{
    return sim_site_nodes(&sim.setup, n->index);
}

/* A database outside the primary's site. */
static struct sim_node *remote(void)
{
    struct sim_node *n = sim.nodes;

    while (n->config.witness || side_of(n) == side_of(sim_primary(&sim)))
        n++;
    return n;
}

/* Only the operator's override reaches another site in one request. */
static bool order_move(struct sim_node *to)
{
    return sim.setup.east != 0 ? sim_request(to, REQUEST_FAILOVER, "", to->name) : sim_switchover(&sim, to->name);
}

static void move(struct sim_node *to)
{
    uint64_t end_ms;

    assert_true(order_move(to));
    end_ms = sim.world.now_ms + LONG_MS;
    while (sim_primary(&sim) != to)
        assert_true(sim_step(&sim, end_ms));
    await(settled);
}

static void fault(enum sim_fault kind, const struct sim_node *n, uint64_t ms)
{
    (void)sim_fault_apply(&sim, &(struct sim_item){.fault = kind, .target = n->index, .ms = ms});
}

/* The same server is open all the time, and acknowledges commits at the end. */
static void expect_writes(const struct sim_node *primary)
{
    uint64_t life = primary->pg.life, acknowledged;

    run(20000);
    acknowledged = sim.clients.ok;
    run(3000);
    assert_ptr_equal(sim_primary(&sim), primary);
    assert_int_equal(primary->pg.life, life);
    assert_true(sim.clients.ok > acknowledged);
}

static void lose_the_other_side(const char *layout)
{
    start(1, layout);
    for (unsigned round = 0; round < 2; round++) {
        struct sim_node *primary = sim_primary(&sim), *other = remote();

        if (round == 0)
            sim_lose_site(&sim, ~side_of(primary), 25000);
        else
            sim_cut_link(&sim, side_of(primary), ~side_of(primary), 25000);
        expect_writes(primary);
        await(settled);
        run(5000);
        move(other);
    }
    sim_close(&sim);
}

static void test_the_majority_never_needs_the_standby_site(void **state)
{
    static const char *const layouts[] = {"ew", "eeww", "eeww-", "eeewww"};

    (void)state;
    for (size_t i = 0; i < sizeof(layouts) / sizeof(layouts[0]); i++)
        lose_the_other_side(layouts[i]);
}

static void test_the_vote_follows_the_primary(void **state)
{
    (void)state;
    lose_the_other_side(TWO_HOSTS);
}

static void test_a_stopping_primary_hands_its_vote_over(void **state)
{
    static const char *const modes[] = {"{\"synchronous_mode\": false}", "{\"synchronous_mode\": true}",
                                        "{\"synchronous_mode_strict\": true}", "{}"};

    (void)state;
    for (unsigned i = 0; i < 8; i++) {
        struct sim_node *old, *next;
        uint64_t end_ms;

        start(1 + i, i < 4 ? TWO_HOSTS : "eeww");
        (void)sim_configure(sim_primary(&sim), modes[i % 4]);
        run(3000);
        old = sim_primary(&sim);
        next = &sim.nodes[old->index ^ 1];
        fault(SIM_FAULT_STOP_AGENT, old, 40000);
        end_ms = sim.world.now_ms + 20000;
        while (old->agent_up)
            assert_true(sim_step(&sim, end_ms));
        assert_int_equal(voters(), 1u << next->index);
        if (!agent_dynconf(next->agent)->sync_strict)
            expect_writes(next);
        await(settled);
        sim_close(&sim);
    }
}

/* With nobody to take over it stops at once, and later comes back alone. */
static void test_the_primary_restarts_alone(void **state)
{
    struct sim_node *primary;

    (void)state;
    start(1, TWO_HOSTS);
    primary = remote();
    move(primary);
    sim_power_off(remote());
    run(10000);
    fault(SIM_FAULT_STOP_AGENT, primary, 10000);
    run(8000);
    assert_false(primary->agent_up);
    await(placed);
    fault(SIM_FAULT_POWER, primary, 5000);
    await(placed);
    expect_writes(primary);
    sim_close(&sim);
}

/* ---- faults during a move ---- */

/* Grows when any node appends a membership, and when any node applies one. */
static uint64_t progress(void)
{
    uint64_t latest = 0, applied = 0;

    for (const struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
        const struct engine *e = dcs_engine(n->dcs);

        if (engine_latest_configuration(e)->index > latest)
            latest = engine_latest_configuration(e)->index;
        if (engine_applied_configuration(e)->index > applied)
            applied = engine_applied_configuration(e)->index;
    }
    return latest + applied;
}

/* Step 0 is the grant of the lock. False: the move has fewer steps. */
static bool move_until_step(struct sim_node *to, unsigned step)
{
    uint64_t end_ms = sim.world.now_ms + LONG_MS;

    assert_true(order_move(to));
    while (!same_text(dcs_state(to->dcs)->lock.holder, to->name))
        assert_true(sim_step(&sim, end_ms));
    for (; step > 0 && !placed(&sim); step--) {
        uint64_t before = progress();

        while (progress() == before)
            assert_true(sim_step(&sim, end_ms));
    }
    return step == 0;
}

enum strike { LOSE_OLD, LOSE_NEW, CUT_LINK, KILL_RAFT_LEADER, STOP_OLD, STOP_NEW, STRIKES };

static void strike(enum strike kind, const struct sim_node *old, const struct sim_node *next)
{
    if (kind == LOSE_OLD || kind == LOSE_NEW)
        sim_lose_site(&sim, side_of(kind == LOSE_OLD ? old : next), FAULT_MS);
    else if (kind == CUT_LINK)
        sim_cut_link(&sim, side_of(old), side_of(next), FAULT_MS);
    else if (kind == KILL_RAFT_LEADER)
        fault(SIM_FAULT_KILL_AGENT, sim_raft_leader(&sim) != NULL ? sim_raft_leader(&sim) : old, FAULT_MS);
    else
        fault(SIM_FAULT_STOP_AGENT, kind == STOP_OLD ? old : next, FAULT_MS);
}

/* Returns the number of steps. */
static unsigned strike_each_step(const char *layout)
{
    for (unsigned step = 0;; step++) {
        for (enum strike kind = 0; kind < STRIKES; kind++) {
            struct sim_node *old, *next;

            start(1 + step * STRIKES + kind, layout);
            old = sim_primary(&sim);
            next = remote();
            if (!move_until_step(next, step)) {
                sim_close(&sim);
                return step;
            }
            if (sim.trace)
                sim_note(&sim, NULL, "FAULT %d at step %u of %s", (int)kind, step, layout);
            strike(kind, old, next);
            run(FAULT_MS);
            await(settled);
            sim_close(&sim);
        }
    }
}

static void test_a_fault_at_each_step_of_two_hosts(void **state)
{
    (void)state;
    assert_int_equal(strike_each_step(TWO_HOSTS), 5);
}

static void test_a_fault_at_each_step_of_two_sites(void **state)
{
    (void)state;
    assert_int_equal(strike_each_step("eeww"), 5);
    assert_int_equal(strike_each_step("eeww-"), 9);
    assert_int_equal(strike_each_step("eeewww"), 13);
}

static bool lock_is_free(struct sim *s)
{
    return sim_raft_leader(s) != NULL && dcs_state(sim_raft_leader(s)->dcs)->lock.phase == LOCK_FREE;
}

/* The old site still has the majority when the new one is lost for good. */
static void test_the_votes_go_back(void **state)
{
    struct sim_node *old, *next;

    (void)state;
    start(1, "eeewww");
    old = sim_primary(&sim);
    next = remote();
    assert_true(move_until_step(next, 4));
    sim_lose_site(&sim, side_of(next), 0);
    await(lock_is_free);
    run(10000);
    assert_true(sim_request(old, REQUEST_FAILOVER, "", old->name));
    await(placed);
    assert_int_equal(voters(), side_of(old));
    sim_close(&sim);
}

/* The others return while the lock is still recorded as that of the old primary. */
static void recover_on(struct sim_node *survivor)
{
    uint64_t end_ms;

    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++)
        sim_power_off(n);
    assert_true(sim_recover(survivor));
    sim_power_on(survivor);
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
        if (n == survivor)
            continue;
        sim_new_disk(n, true);
        sim_power_on(n);
    }
    end_ms = sim.world.now_ms + LONG_MS;
    while (!settled(&sim) || sim_membership(&sim)->n < sim.nodes_nr) {
        assert_true(sim_step(&sim, end_ms));
        assert_int_equal(voters() & ~side_of(survivor), 0);
    }
    expect_writes(survivor);
    assert_true(settled(&sim));
}

static bool votes_are_split(struct sim *s)
{
    return __builtin_popcount(voters() & side_of(s->nodes)) == __builtin_popcount(voters() & ~side_of(s->nodes));
}

static void test_recovery_ends_a_move_that_needs_both_sides(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 4; i++) {
        struct sim_node *old, *next;

        start(1 + i, i < 2 ? TWO_HOSTS : "eeewww");
        old = sim_primary(&sim);
        next = remote();
        assert_true(move_until_step(next, 0));
        await(votes_are_split);
        recover_on(i % 2 == 0 ? old : next);
        sim_close(&sim);
    }
}

/* The new Raft leader needs a heartbeat. Waiting for a regular renewal would take 400 ms. */
static void test_both_hosts_vote_only_for_a_moment(void **state)
{
    uint64_t since_ms;

    (void)state;
    start(1, TWO_HOSTS);
    assert_true(move_until_step(remote(), 1));
    since_ms = sim.world.now_ms;
    await(placed);
    assert_in_range(sim.world.now_ms - since_ms, 1, sim.setup.heartbeat_ms + 50);
    sim_close(&sim);
}

/* The simulator's invariants hold through many moves that overtake each other. */
static void test_random_faults(void **state)
{
    static const enum sim_fault kinds[] = {SIM_FAULT_POWER,         SIM_FAULT_KILL_AGENT, SIM_FAULT_STOP_AGENT,
                                           SIM_FAULT_KILL_POSTGRES, SIM_FAULT_FREEZE,     SIM_FAULT_ISOLATE,
                                           SIM_FAULT_MUTE,          SIM_FAULT_DISK_STALL};
    static const char *const layouts[] = {TWO_HOSTS, "eeww", TWO_HOSTS, "eeww-"};

    (void)state;
    for (unsigned seed = 1; seed <= 12; seed++) {
        start(seed, layouts[seed % 4]);
        for (unsigned round = 0; round < 30; round++) {
            struct sim_node *n = &sim.nodes[sim_draw(&sim, SIM_STREAM_FAULT, sim.nodes_nr)];

            if (sim_healthy(&sim) && !n->config.witness && n != sim_primary(&sim) && n->agent_up)
                (void)order_move(n);
            run(sim_draw(&sim, SIM_STREAM_FAULT, 1200));
            fault(kinds[sim_draw(&sim, SIM_STREAM_FAULT, sizeof(kinds) / sizeof(kinds[0]))],
                  &sim.nodes[sim_draw(&sim, SIM_STREAM_FAULT, sim.nodes_nr)],
                  1 + sim_draw(&sim, SIM_STREAM_FAULT, 5000));
            run(sim_draw(&sim, SIM_STREAM_FAULT, 10000));
        }
        run(FAULT_MS);
        await(settled);
        sim_close(&sim);
    }
}

/* ---- beside other features ---- */

static bool turn_parked(struct sim *s)
{
    return s->reboot.told != NULL;
}

static bool turn_over(struct sim *s)
{
    return s->reboot.told == NULL;
}

static void test_both_hosts_reboot_in_turn(void **state)
{
    unsigned command = 0;

    (void)state;
    while (!same_text(sim_command_name(command), "reboot"))
        command++;
    start(1, TWO_HOSTS);
    for (unsigned turn = 0; turn < 3; turn++) {
        struct sim_node *n = &sim.nodes[turn % 2];

        (void)sim_command_give(n, command);
        await(turn_parked);
        assert_int_equal(voters(), 1u << (n->index ^ 1));
        await(turn_over);
        assert_ptr_equal(sim_primary(&sim), &sim.nodes[n->index ^ 1]);
        run(2000);
    }
    assert_int_equal(sim.reboot.done, 3);
    sim_close(&sim);
}

static void test_the_vote_follows_in_pause(void **state)
{
    (void)state;
    start(1, TWO_HOSTS);
    assert_true(sim_configure(sim_primary(&sim), "{\"pause\": true}"));
    run(5000);
    move(remote());
    sim_close(&sim);
}

static bool two_members(struct sim *s)
{
    return sim_membership(s) != NULL && sim_membership(s)->n == 2;
}

/* The first standby gets no vote while the third host has no data. */
static void test_from_two_hosts_to_three_and_back(void **state)
{
    struct sim_node *third;
    uint64_t end_ms;

    (void)state;
    start(1, TWO_HOSTS);
    move(remote());
    third = sim_add_node(&sim, true);
    end_ms = sim.world.now_ms + LONG_MS;
    while (third->pg.facts.run != PG_RUN_UP) {
        assert_true(placed(&sim));
        assert_true(sim_step(&sim, end_ms));
    }
    await(sim_complete);
    assert_true(sim_remove(&sim, third->name));
    await(two_members);
    await(placed);
    sim_close(&sim);
}

static bool three_vote(struct sim *s)
{
    return sim_healthy(s) && sim_voters(s) == 3;
}

/* A dead member without a vote does not keep the only vote from following the primary (S114). */
static void test_the_vote_follows_past_a_dead_member(void **state)
{
    struct sim_node *former, *dead, *added;

    (void)state;
    start(1, TWO_HOSTS);
    former = sim_primary(&sim);
    dead = &sim.nodes[1 - former->index];
    sim_power_off(dead);
    added = sim_add_node(&sim, true);
    run(60000);
    assert_true(order_move(added));
    run(10000);
    assert_int_equal(voters(), 1u << added->index);
    sim_power_off(former);
    expect_writes(added);
    sim_power_on(former);
    sim_power_on(dead);
    await(three_vote);
    sim_close(&sim);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_majority_never_needs_the_standby_site),
        cmocka_unit_test(test_the_vote_follows_the_primary),
        cmocka_unit_test(test_a_stopping_primary_hands_its_vote_over),
        cmocka_unit_test(test_the_primary_restarts_alone),
        cmocka_unit_test(test_a_fault_at_each_step_of_two_hosts),
        cmocka_unit_test(test_a_fault_at_each_step_of_two_sites),
        cmocka_unit_test(test_the_votes_go_back),
        cmocka_unit_test(test_recovery_ends_a_move_that_needs_both_sides),
        cmocka_unit_test(test_both_hosts_vote_only_for_a_moment),
        cmocka_unit_test(test_random_faults),
        cmocka_unit_test(test_both_hosts_reboot_in_turn),
        cmocka_unit_test(test_the_vote_follows_in_pause),
        cmocka_unit_test(test_the_vote_follows_past_a_dead_member),
        cmocka_unit_test(test_from_two_hosts_to_three_and_back),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
