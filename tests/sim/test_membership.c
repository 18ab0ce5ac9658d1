#include "effort.h"
#include "sim.h"
#include "sim_check.h"
#include "sim_members.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* Nodes that come, go and come back, in whole clusters (S16, S18, L9): by hand, then with faults. The
 * invariants of sim_check.c hold throughout. SIM_TRACE in the environment prints the timelines. */

enum { MINUTE = 60000, SEEDS = 10 };

static void expect_sound(const struct sim *s)
{
    if (s->failure[0] != 0)
        fail_msg("seed %" PRIu64 " at %" PRIu64 " ms: %s", s->setup.seed, s->world.now_ms, s->failure);
}

static void expect(struct sim *s, uint64_t limit_ms, bool (*condition)(struct sim *s), const char *what)
{
    bool held = sim_until(s, limit_ms, condition);

    expect_sound(s);
    if (!held)
        fail_msg("seed %" PRIu64 ": not within %" PRIu64 " ms: %s", s->setup.seed, limit_ms, what);
}

static void start(struct sim *s, uint64_t seed, unsigned nodes)
{
    sim_init(s, seed, nodes, 3);
    s->trace = getenv("SIM_TRACE") != NULL;
    expect(s, 20000, sim_complete, "the first cluster");
    sim_run(s, 3000);
}

static struct sim_node *standby(struct sim *s, unsigned nth)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (&s->nodes[i] != sim_primary(s) && nth-- == 0)
            return &s->nodes[i];
    }
    return NULL;
}

/* ---- scenarios ---- */

static void test_join(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        uint64_t promotions;

        start(&s, seed, 3);
        promotions = s.promotions;
        sim_add_node(&s, true);
        expect(&s, 30000, sim_complete, "the fourth is a voter");
        sim_add_node(&s, true);
        expect(&s, 30000, sim_complete, "the fifth is a voter");
        assert_int_equal(sim_voters(&s), 5);
        assert_int_equal(s.promotions, promotions); /* joining disturbs nobody */
        assert_int_equal(s.branches_nr, 1);         /* S18 */
        sim_power_off(sim_primary(&s));
        sim_power_off(standby(&s, 0));
        expect(&s, 20000, sim_writable, "five survive two");
        sim_heal(&s);
        expect(&s, 40000, sim_complete, "all five again");
        sim_close(&s);
    }
}

static void test_wiped(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        struct sim_node *n;
        uint64_t old;

        start(&s, seed, 3);
        n = seed % 3 == 0 ? sim_primary(&s) : standby(&s, seed % 2);
        old = dcs_identity(n->dcs)->id;
        sim_new_disk(n, seed % 2 == 0 && n != sim_primary(&s));
        sim_run(&s, 3000 + seed % 4 * 1500); /* a name is in use until its owner is silent for 2 s */
        sim_power_on(n);
        expect(&s, 60000, sim_complete, "the wiped one is a voter again");
        assert_int_equal(sim_voters(&s), 3);
        assert_true(dcs_identity(n->dcs)->id != old); /* S16 */
        assert_false(sim_is_server(&s, old));
        assert_int_equal(s.branches_nr, 1 + s.promotions); /* S18: no second initdb */
        sim_close(&s);
    }
}

static bool newest_runs(struct sim *s)
{
    const struct sim_node *n = &s->nodes[s->nodes_nr - 1];

    return n->agent_up && dcs_engine(n->dcs) != NULL;
}

/* Only a founder writes a first membership: whoever was admitted starts with nothing, also when it crashed
 * before it received anything. */
static void test_admitted_starts_empty(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        struct sim_node *n;
        uint64_t id;

        start(&s, seed, 3);
        n = sim_add_node(&s, true);
        expect(&s, 20000, newest_runs, "admitted");
        assert_int_equal(engine_start_last_index(dcs_engine(n->dcs)), 0);
        id = dcs_identity(n->dcs)->id;
        sim_power_off(n);
        sim_isolate(&s, n->index, true);
        sim_power_on(n);
        sim_run(&s, 10000);
        expect_sound(&s);
        assert_true(newest_runs(&s));
        assert_int_equal(dcs_identity(n->dcs)->id, id); /* it was on its disk before it was used */
        assert_int_equal(engine_applied_configuration(dcs_engine(n->dcs))->n, 0);
        sim_heal(&s);
        expect(&s, 40000, sim_complete, "a voter in the end");
        sim_close(&s);
    }
}

static bool fourth_added(struct sim *s)
{
    return sim_membership(s) != NULL && sim_membership(s)->n == 4;
}

/* M2: the second change waits until the holder counts by the first. */
static void test_change_waits_for_holder(void **state)
{
    unsigned tested = 0;
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= 3 * SEEDS; seed++) {
        start(&s, seed, 3);
        if (sim_raft_leader(&s) != sim_primary(&s)) {
            sim_add_node(&s, true);
            expect(&s, 20000, fourth_added, "added without a vote");
            sim_freeze_agent(sim_primary(&s), 1500);
            sim_run(&s, 1400);
            expect_sound(&s);
            assert_int_equal(sim_voters(&s), 3);
            expect(&s, 30000, sim_complete, "a voter when the holder is back");
            tested++;
        }
        sim_close(&s);
    }
    assert_true(tested >= 5);
}

/* M5: one of three is to lose its vote just after another has lost its power, which looks connected for a while. */
static void test_change_waits_for_silent(void **state)
{
    unsigned tested = 0;
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= 3 * SEEDS; seed++) {
        start(&s, seed, 3);
        if (sim_raft_leader(&s) == sim_primary(&s)) {
            struct sim_node *n = standby(&s, 0);

            sim_kill_agent(n);
            sim_set_role(n, MEMBER_NONVOTER);
            sim_power_off(standby(&s, 1));
            sim_run(&s, 450);
            sim_start_agent(n);
            sim_run(&s, 20000);
            expect_sound(&s);
            assert_non_null(sim_primary(&s)); /* two voters of three */
            assert_int_equal(sim_voters(&s), 3);
            sim_heal(&s);
            expect(&s, 30000, sim_complete, "two voters when both are there");
            tested++;
        }
        sim_close(&s);
    }
    assert_true(tested >= 5);
}

static bool two_are_new(struct sim *s)
{
    unsigned n = 0;

    for (unsigned i = 0; i < s->nodes_nr; i++)
        n += s->nodes[i].agent_up && dcs_engine(s->nodes[i].dcs) == NULL;
    return n == 2;
}

/* S18: two wiped nodes of three never form a cluster of their own, nor with the third. */
static void test_majority_wiped(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        start(&s, seed, 3);
        for (unsigned i = 0; i < 2; i++)
            sim_new_disk(&s.nodes[i], true);
        sim_run(&s, 5000); /* a new disk takes a while; before that the old node counts as connected */
        for (unsigned i = 0; i < 2; i++)
            sim_power_on(&s.nodes[i]);
        sim_run(&s, MINUTE);
        expect_sound(&s);
        assert_true(two_are_new(&s));
        assert_null(sim_primary(&s));
        sim_close(&s);
    }
}

/* After a power cut the first host of a grown cluster returns empty, long before the others. */
static void empty_founder(struct sim *s, uint64_t seed, bool older_file)
{
    struct sim_node *founder;
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.seed = seed;
    setup.nodes = seed % 2 == 0 ? 3 : 5;
    setup.sync_mode = SYNC_ON;
    setup.grown = true;
    sim_open(s, &setup);
    founder = &s->nodes[0];
    s->trace = getenv("SIM_TRACE") != NULL;
    expect(s, 30000, sim_complete, "the grown cluster");
    sim_run(s, 8000);
    for (unsigned i = 0; i < s->nodes_nr; i++)
        sim_power_off(&s->nodes[i]);
    sim_new_disk(founder, true);
    founder->config.raft.auto_bootstrap = older_file;
    founder->config.tags.nofailover = older_file; /* no initdb: the checks of the data know one database only */
    sim_power_on(founder);
    sim_run(s, 20000);
    expect_sound(s);
    assert_int_equal(dcs_ready(founder->dcs), older_file);
    sim_heal(s);
}

/* S35 */
static void test_emptied_founder_is_admitted(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        empty_founder(&s, seed, false);
        expect(&s, MINUTE, sim_complete, "the founder is a voter again");
        sim_clients_audit(&s);
        expect_sound(&s);
        sim_close(&s);
    }
}

/* S35 */
static void test_second_history_stays_apart(void **state)
{
    char first[CLUSTER_IDENTITY_LEN], second[CLUSTER_IDENTITY_LEN];
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        empty_founder(&s, seed, true);
        expect(&s, MINUTE, sim_writable, "the first cluster has a primary");
        sim_run(&s, 10000);
        sim_clients_audit(&s);
        expect_sound(&s);
        assert_true(dcs_cluster_identity(s.nodes[1].dcs, first) && dcs_cluster_identity(s.nodes[0].dcs, second));
        assert_string_not_equal(first, second);
        sim_close(&s);
    }
}

static bool gone(struct sim *s)
{
    return sim_membership(s) != NULL && sim_membership(s)->n == s->nodes_nr - 1;
}

static bool gone_everywhere(struct sim *s)
{
    unsigned n = 0;

    for (unsigned i = 0; i < s->nodes_nr; i++)
        n += dcs_state(s->nodes[i].dcs)->index >= sim_check_index(s) &&
             engine_applied_configuration(dcs_engine(s->nodes[i].dcs))->n == s->nodes_nr - 1;
    return n >= s->nodes_nr - 1;
}

/* A member has told it why it has no place. */
static bool was_told(const struct sim_node *n, enum hello_verdict v)
{
    struct dcs_peer peers[MEMBERS_MAX];
    unsigned peers_nr = dcs_peers(n->dcs, peers, MEMBERS_MAX);

    for (unsigned i = 0; i < peers_nr; i++) {
        if (peers[i].info->refused == v)
            return true;
    }
    return false;
}

static void test_removed(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        struct sim_node *n;
        uint64_t old;

        start(&s, seed, 4);
        n = standby(&s, (unsigned)seed % 3);
        old = dcs_identity(n->dcs)->id;
        assert_true(sim_remove(&s, n->name));
        expect(&s, 10000, gone, "out of the membership");
        assert_int_equal(sim_voters(&s), 3);
        sim_run(&s, MINUTE); /* it tries to come back */
        expect_sound(&s);
        assert_true(gone(&s));
        assert_true(was_told(n, HELLO_REFUSED_REMOVED)); /* whoever dials whom */
        sim_kill_agent(n);
        sim_start_agent(n);
        sim_run(&s, MINUTE);
        expect_sound(&s);
        assert_true(gone(&s));
        sim_new_disk(n, true); /* an operator takes it in again */
        sim_power_on(n);
        expect(&s, 60000, sim_complete, "taken in again");
        assert_true(dcs_identity(n->dcs)->id != old);
        assert_non_null(state_find_removed(dcs_state(n->dcs), old, 0));
        sim_close(&s);
    }
}

static bool without(const struct engine_configuration *c, uint64_t id)
{
    for (unsigned i = 0; i < c->n; i++) {
        if (c->servers[i].id == id)
            return false;
    }
    return c->n > 0;
}

/* A member's removal reaches a minority only, and the others elect that very member. It is heard by those who have taken it
 * for removed, whose newest entries it takes back, and goes afterwards. */
static void test_removed_is_elected(void **state)
{
    unsigned tested = 0;
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= 4 * SEEDS; seed++) {
        struct sim_node *leader, *n = NULL, *with = NULL;
        uint64_t id;

        start(&s, seed, 5);
        leader = sim_raft_leader(&s);
        for (unsigned i = 0; i < 5; i++) {
            if (&s.nodes[i] != leader && &s.nodes[i] != sim_primary(&s))
                *(n == NULL ? &n : &with) = &s.nodes[i];
        }
        id = dcs_identity(n->dcs)->id;
        assert_true(sim_remove(&s, n->name));
        for (unsigned i = 0; i < 1000 && state_find_removed(dcs_state(leader->dcs), id, 0) == NULL; i++)
            sim_run(&s, 1);
        for (unsigned i = 0; i < 5; i++) {
            for (unsigned k = 0; k < 5; k++) {
                bool here = &s.nodes[i] == leader || &s.nodes[i] == with, there = &s.nodes[k] == leader || &s.nodes[k] == with;

                fake_block(&s.world, i, k, here != there);
            }
        }
        sim_run(&s, 2500);
        expect_sound(&s);
        if (without(engine_latest_configuration(dcs_engine(with->dcs)), id) && sim_raft_leader(&s) == n)
            tested++;
        sim_heal(&s);
        expect(&s, MINUTE, gone, "the removed one is gone");
        expect(&s, 5000, gone_everywhere, "everybody knows");
        sim_close(&s);
    }
    assert_true(tested >= 3);
}

static bool ordered(struct sim *s)
{
    return sim_raft_leader(s) != NULL && dcs_state(sim_raft_leader(s)->dcs)->replace.old_name[0] != 0;
}

static bool replaced(struct sim *s)
{
    struct sim_node *leader = sim_raft_leader(s);

    return gone(s) && sim_voters(s) == 3 && dcs_state(leader->dcs)->replace.old_name[0] == 0;
}

/* S16: a copy of a disk is started while the original is off, and takes part; then the original comes back, or the
 * machine is put back to an older image. Whoever was started last goes on; the other one has forgotten votes. */
static void test_copied_disk(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        struct fake_fs *image;
        struct sim_node *n;

        start(&s, seed, 3);
        n = standby(&s, seed % 2);
        sim_power_off(n);
        image = fake_fs_clone(n->fs);
        sim_power_on(n);
        expect(&s, 60000, sim_complete, "the copy is a member");
        sim_run(&s, 5000);
        sim_power_off(n);
        sim_put_back(n, image);
        sim_power_on(n);
        sim_run(&s, 30000);
        expect_sound(&s);
        assert_true(was_told(n, HELLO_REFUSED_PASSED));
        assert_false(sim_complete(&s));
        sim_new_disk(n, false); /* pgquorum raft reseed */
        sim_run(&s, 3000);
        sim_power_on(n);
        expect(&s, 60000, sim_complete, "taken in anew");
        sim_close(&s);
    }
}

/* One takes the place of another, dead or alive, while any node loses power at any moment: the order is in
 * the replicated state and goes on, and there are never fewer voters than before. */
static void test_replace(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(4 * SEEDS); seed++) {
        struct sim_node *n;
        uint64_t old;

        start(&s, seed, 3);
        n = standby(&s, (unsigned)seed % 2);
        old = dcs_identity(n->dcs)->id;
        if (seed % 4 == 0)
            sim_power_off(n);
        assert_true(sim_replace(&s, n->name, "n4"));
        expect(&s, 5000, ordered, "the order is recorded");
        sim_run(&s, seed % 5 * 500);
        sim_add_node(&s, true);
        assert_string_equal(s.nodes[3].name, "n4");
        for (unsigned cut = 0; cut < 40 && !replaced(&s); cut++) {
            unsigned victim = (unsigned)sim_draw(&s, SIM_STREAM_FAULT, 4);

            sim_run(&s, 1 + sim_draw(&s, SIM_STREAM_FAULT, 400));
            expect_sound(&s);
            if (sim_is_server(&s, old) || sim_membership(&s) == NULL)
                assert_true(sim_membership(&s) == NULL || sim_voters(&s) >= 3);
            if (cut % 4 == 0 && &s.nodes[victim] != n && s.nodes[victim].up) {
                sim_power_off(&s.nodes[victim]);
                sim_run(&s, 1 + sim_draw(&s, SIM_STREAM_FAULT, 3000));
                sim_power_on(&s.nodes[victim]);
                sim_run(&s, 4000);
            }
        }
        if (sim_primary(&s) == n) /* it was promoted meanwhile: an operator hands over */
            assert_true(sim_switchover(&s, ""));
        expect(&s, 2 * MINUTE, replaced, "the new one is there, the old one is gone");
        assert_false(sim_is_server(&s, old));
        sim_close(&s);
    }
}

static bool addresses_noted(struct sim *s)
{
    const struct engine_configuration *c = sim_membership(s);

    for (unsigned i = 0; c != NULL && i < s->nodes_nr; i++) {
        bool found = false;

        for (unsigned k = 0; k < c->n; k++)
            found = found || strcmp(c->servers[k].address, s->nodes[i].config.raft.self_addr) == 0;
        if (!found)
            return false;
    }
    return c != NULL;
}

static bool all_noted(struct sim *s)
{
    return addresses_noted(s) && sim_complete(s);
}

/* ---- power cuts at every step ---- */

enum { CUT_JOIN, CUT_REPLACE, CUT_REMOVE, CUT_NR };

static bool three_left(struct sim *s)
{
    return gone(s) && sim_voters(s) == 3 && dcs_state(sim_raft_leader(s)->dcs)->replace.old_name[0] == 0 && sim_healthy(s);
}

/* The operation begins, `steps` events pass, `victim` loses power, and comes back after a while. True: the
 * operation had ended by then, so that there is no further step to try. */
static bool cut_at(unsigned operation, unsigned victim, uint64_t steps)
{
    bool (*done)(struct sim *s) = operation == CUT_JOIN ? sim_complete : three_left;
    struct sim_node *n;
    struct sim s;
    bool ended;

    start(&s, 7, operation == CUT_REMOVE ? 4 : 3);
    n = standby(&s, 1);
    if (operation == CUT_REPLACE) {
        assert_true(sim_replace(&s, n->name, "n4"));
        expect(&s, 5000, ordered, "the order is recorded");
    }
    if (operation == CUT_REMOVE)
        assert_true(sim_remove(&s, n->name));
    else
        sim_add_node(&s, true);
    for (uint64_t i = 0; i < steps && sim_step(&s, s.world.now_ms + MINUTE); i++)
        ;
    expect_sound(&s);
    ended = done(&s) || (operation != CUT_JOIN && gone(&s));
    sim_power_off(&s.nodes[victim]);
    sim_run(&s, 100 + steps % 7 * 500);
    sim_power_on(&s.nodes[victim]);
    for (unsigned i = 0; i < 120 && !(operation == CUT_JOIN ? sim_complete(&s) : gone(&s)); i++) {
        sim_run(&s, 500);
        expect_sound(&s);
        if (sim_membership(&s) != NULL)
            assert_true(sim_voters(&s) >= 3); /* never fewer than before */
        if (sim_primary(&s) == n && i % 20 == 10) /* it was promoted meanwhile: an operator hands over ... */
            (void)sim_switchover(&s, "");
        if (operation == CUT_REMOVE && i % 20 == 15 && sim_primary(&s) != NULL && sim_primary(&s) != n)
            sim_remove(&s, n->name); /* ... and repeats what had no answer */
    }
    if (!(operation == CUT_JOIN ? sim_complete(&s) : gone(&s)))
        fail_msg("operation %u, node %u cut at step %" PRIu64 ": it does not go on", operation, victim, steps);
    sim_close(&s);
    return ended;
}

/* Kill -9 and a lost page cache at every step of join, replace and remove, of every node: it goes on. */
static void test_cut_everywhere(void **state)
{
    unsigned runs = 0;

    (void)state;
    for (unsigned operation = 0; operation < CUT_NR; operation++) {
        for (unsigned victim = 0; victim < 4; victim++) {
            uint64_t steps = 0;

            /* The Raft part is over after some hundred events: each of these; then fewer, while data is copied. */
            while (!cut_at(operation, victim, steps) && steps < 20000) {
                steps += 1 + steps / 100;
                runs++;
            }
        }
    }
    print_message("%u power cuts\n", runs);
    assert_true(runs > 400);
}

/* One node is started at another address; nobody else's file knows it. */
static void test_one_moves(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        start(&s, seed, 3);
        for (unsigned i = 0; i < 3; i++) { /* each in turn, so the primary and the Raft leader, too */
            struct sim_node *n = &s.nodes[(seed + i) % 3];
            uint64_t id = dcs_identity(n->dcs)->id;

            sim_power_off(n);
            sim_move(n, 8001 + n->index, false);
            sim_run(&s, seed % 4 * 1500);
            sim_power_on(n);
            expect(&s, 60000, all_noted, "the membership has the new address");
            assert_int_equal(dcs_identity(n->dcs)->id, id);
        }
        sim_close(&s);
    }
}

/* The whole rack gets new addresses: no two nodes find each other where the membership says. The files name the
 * new ones. With `seed % 2` two nodes have exchanged theirs. */
static void test_all_move(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(2 * SEEDS); seed++) {
        start(&s, seed, 3);
        for (unsigned i = 0; i < 3; i++)
            sim_power_off(&s.nodes[i]);
        for (unsigned i = 0; i < 3; i++)
            sim_move(&s.nodes[i], 9001 + i, true);
        for (unsigned i = 0; i < 3 && seed % 2 == 1; i++)
            sim_move(&s.nodes[i], i == 2 ? 8003 : 7002 - i, true);
        for (unsigned i = 0; i < 3; i++) {
            sim_run(&s, seed % 5 * 700);
            sim_power_on(&s.nodes[(seed + i) % 3]);
        }
        if (seed % 2 == 0)
            expect(&s, 2 * MINUTE, all_noted, "everybody was found, and the membership has the new addresses");
        else
            expect(&s, 2 * MINUTE, sim_complete, "everybody was found although two have changed places");
        sim_close(&s);
    }
}

/* One has lost its Raft directory, and the others have moved since its file was written: it knows nobody's address,
 * but they know its. */
static void test_wiped_when_all_have_moved(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        struct sim_node *wiped;

        start(&s, seed, 3);
        wiped = &s.nodes[seed % 3];
        sim_power_off(wiped);
        for (unsigned i = 1; i < 3; i++) {
            struct sim_node *n = &s.nodes[(seed + i) % 3];

            sim_power_off(n);
            sim_move(n, 8001 + n->index, false);
            sim_power_on(n);
            expect(&s, MINUTE, addresses_noted, "the membership has the new address");
        }
        sim_new_disk(wiped, seed % 2 == 0);
        sim_power_on(wiped);
        expect(&s, 2 * MINUTE, sim_complete, "it was found and taken in anew");
        sim_power_off(wiped); /* and once more, when they have all refused it before */
        sim_new_disk(wiped, false);
        sim_run(&s, 3000);
        sim_power_on(wiped);
        expect(&s, 2 * MINUTE, sim_complete, "taken in again");
        sim_close(&s);
    }
}

/* Three voters with databases and a fourth without a vote, which holds the lock for a while. */
static void test_holder_without_vote(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        struct sim_node *n;

        start(&s, seed, 3);
        n = sim_add_node(&s, false);
        expect(&s, 30000, sim_complete, "a fourth without a vote");
        assert_int_equal(sim_voters(&s), 3);
        assert_true(sim_switchover(&s, n->name));
        sim_run(&s, 2000);
        expect(&s, 20000, sim_complete, "switched over to it");
        assert_ptr_equal(sim_primary(&s), n);
        sim_power_off(&s.nodes[0]); /* two voters are a majority for it */
        sim_run(&s, 20000);
        expect_sound(&s);
        assert_ptr_equal(sim_primary(&s), n);
        sim_power_on(&s.nodes[0]);
        expect(&s, 30000, sim_complete, "all there");
        sim_close(&s);
    }
}

static bool survivor_leads(struct sim *s)
{
    return sim_primary(s) != NULL && !sim_check_outside(sim_primary(s));
}

/* The majority is gone for good and a standby goes on, on another address every second time, which the files of all
 * know. Then the lost come back together: a majority of what was, and they still go on with nothing (R2, S1). */
static void test_lost_majority_returns(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(2 * SEEDS); seed++) {
        struct sim_node *survivor;

        start(&s, seed, seed % 4 < 2 ? 3 : 5);
        survivor = standby(&s, seed % 2);
        for (unsigned i = 0; i < s.nodes_nr; i++)
            sim_power_off(&s.nodes[i]);
        if (seed % 2 == 0)
            sim_move(survivor, 8001, true);
        assert_true(sim_recover(survivor));
        sim_power_on(survivor);
        expect(&s, 20000, survivor_leads, "it goes on alone");
        sim_run(&s, 5000);
        for (unsigned i = 0; i < s.nodes_nr; i++)
            sim_power_on(&s.nodes[i]);
        sim_run(&s, MINUTE);
        expect_sound(&s);
        assert_ptr_equal(sim_primary(&s), survivor);
        for (unsigned i = 0; i < s.nodes_nr; i++) {
            if (&s.nodes[i] == survivor)
                continue;
            assert_true(sim_check_outside(&s.nodes[i]));
            sim_new_disk(&s.nodes[i], false); /* pgquorum raft reseed */
            sim_power_on(&s.nodes[i]);
        }
        expect(&s, 2 * MINUTE, sim_complete, "all are taken in anew");
        sim_close(&s);
    }
}

static void make_witness(struct sim_node *n)
{
    sim_kill_agent(n);
    sim_set_role(n, MEMBER_WITNESS);
    sim_start_agent(n);
}

/* Two databases and a witness of the first list. */
static void start_with_witness(struct sim *s, uint64_t seed)
{
    sim_init(s, seed, 3, 3);
    s->trace = getenv("SIM_TRACE") != NULL;
    make_witness(&s->nodes[seed % 3]);
    expect(s, 20000, sim_complete, "two databases and a witness");
}

/* Any one of them may be lost. */
static void test_witness(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        struct sim_node *n;

        start_with_witness(&s, seed);
        assert_int_equal(sim_voters(&s), 3);
        for (unsigned i = 0; i < 3; i++) {
            n = &s.nodes[(seed + i) % 3];
            sim_run(&s, 5000);
            sim_power_off(n);
            expect(&s, 20000, sim_writable, "two are left");
            sim_run(&s, 10000);
            expect_sound(&s);
            sim_power_on(n);
            expect(&s, 30000, sim_complete, "three again");
            assert_false(sim_primary(&s)->config.witness);
        }
        n = &s.nodes[seed % 3];
        assert_int_equal(state_find_member(dcs_state(n->dcs), n->name)->role, MEMBER_WITNESS);
        assert_int_equal(n->pg.data.kind, PG_DATA_EMPTY);
        sim_close(&s);
    }
}

/* Its server has just started as a standby, after a comparison with the primary. */
static bool follows_again(struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct sim_pg *pg = &s->nodes[i].pg;

        if (&s->nodes[i] != sim_primary(s) && pg->server == SIM_SERVER_UP && pg->recovery)
            return true;
    }
    return false;
}

/* The former primary was compared and found to be without WAL of its own. Then it may take over, even if it has not
 * received a byte since. */
static void test_lost_right_after_the_rejoin(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        struct sim_node *former;

        start_with_witness(&s, seed);
        assert_true(sim_configure(sim_primary(&s), "{\"boot_timeout\": 0}")); /* else it first waits for the other */
        sim_run(&s, 5000);
        former = sim_primary(&s);
        sim_power_off(former);
        expect(&s, 20000, sim_writable, "the other database");
        sim_power_on(former);
        expect(&s, 30000, follows_again, "a standby");
        sim_power_off(sim_primary(&s));
        expect(&s, 20000, sim_writable, "the former primary, again");
        assert_ptr_equal(sim_primary(&s), former);
        sim_close(&s);
    }
}

/* A witness that joins two databases, whose list does not name it. */
static void test_witness_joins(void **state)
{
    struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= effort(SEEDS); seed++) {
        struct sim_node *n;

        start(&s, seed, 2);
        n = sim_add_node(&s, true);
        make_witness(n);
        expect(&s, 30000, sim_complete, "a witness beside two databases");
        assert_int_equal(sim_voters(&s), 3);
        sim_power_off(sim_primary(&s));
        expect(&s, 20000, sim_writable, "the other database, with the witness");
        sim_heal(&s);
        expect(&s, 30000, sim_complete, "three again");
        sim_close(&s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_join),
        cmocka_unit_test(test_admitted_starts_empty),
        cmocka_unit_test(test_change_waits_for_holder),
        cmocka_unit_test(test_change_waits_for_silent),
        cmocka_unit_test(test_wiped),
        cmocka_unit_test(test_majority_wiped),
        cmocka_unit_test(test_emptied_founder_is_admitted),
        cmocka_unit_test(test_second_history_stays_apart),
        cmocka_unit_test(test_removed),
        cmocka_unit_test(test_removed_is_elected),
        cmocka_unit_test(test_copied_disk),
        cmocka_unit_test(test_replace),
        cmocka_unit_test(test_cut_everywhere),
        cmocka_unit_test(test_one_moves),
        cmocka_unit_test(test_all_move),
        cmocka_unit_test(test_wiped_when_all_have_moved),
        cmocka_unit_test(test_lost_majority_returns),
        cmocka_unit_test(test_holder_without_vote),
        cmocka_unit_test(test_witness),
        cmocka_unit_test(test_lost_right_after_the_rejoin),
        cmocka_unit_test(test_witness_joins),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
