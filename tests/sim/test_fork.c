/* Who streams from a new primary, and what its first commits wait for (S69, L20). */

#include "pgquorum/agent/sync.h"
#include "sim_check.h"
#include "sim_members.h"
#include "sim_stuck.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum {
    SEEDS = 5,
    ELECTION_MS = 10000,
    FOLLOW_MS = 3000,
    PAUSE_MS = 1000, /* of an agent, whose last status stays fresh */
    LONG_MS = 120000,
};

static const char *const modes[] = {
    "{\"synchronous_mode\": true}",
    "{\"synchronous_mode\": true, \"synchronous_node_count\": 2}",
    "{\"synchronous_mode\": \"quorum\"}",
};
enum { MODES = sizeof(modes) / sizeof(modes[0]) };

static struct sim sim;
static struct sim_node *watched;
static uint64_t opened_lsn;

static struct sim_node *start(uint64_t seed, unsigned nodes, const char *patch)
{
    sim_init(&sim, seed, nodes, 3);
    sim.trace = getenv("SIM_TRACE") != NULL;
    assert_true(sim_until(&sim, LONG_MS, sim_complete));
    assert_true(sim_configure(sim_primary(&sim), patch));
    sim_run(&sim, 5000);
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

static bool has_primary(struct sim *s)
{
    return sim_primary(s) != NULL;
}

static bool has_diverged(struct sim *s)
{
    return !sim_wal_has(&s->wals, sim_pg_pos(&sim_primary(s)->pg), sim_pg_pos(&watched->pg));
}

static bool follows_or_was_rewound(struct sim *s)
{
    return !has_diverged(s) ||
           (sim_pg_lives(&watched->pg) && strcmp(watched->pg.upstream.name, sim_primary(s)->name) == 0);
}

/* Only one standby has the last WAL of the old primary, and it misses the election. */
static void test_diverged_standby_is_not_pointed_at_the_primary(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 2 * SEEDS; seed++) {
        struct sim_node *old = start(seed, 5, "{\"maximum_lag_on_failover\": 10000000}");

        watched = &sim.nodes[(old->index + 1) % sim.nodes_nr];
        for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
            if (n != old && n != watched)
                sim_pg_fault(&n->pg, SIM_PG_FREEZE_ALL, 1000);
        }
        sim_run(&sim, 900);
        sim_power_off(old);
        if (seed % 2 == 0)
            sim_power_off(watched);
        else
            sim_kill_agent(watched);
        assert_true(sim_until(&sim, 2 * ELECTION_MS, has_primary));
        sim_run(&sim, 1000);
        assert_true(has_diverged(&sim));
        if (seed % 2 == 0)
            sim_power_on(watched);
        sim_start_agent(watched);
        assert_true(sim_until(&sim, LONG_MS, follows_or_was_rewound));
        assert_false(has_diverged(&sim));
        finish();
    }
}

static void switch_to(const struct sim_node *n)
{
    assert_true(sim_switchover(&sim, n->name));
    assert_ptr_equal(sim_next_holder(&sim, ELECTION_MS), n);
    assert_true(sim_until(&sim, ELECTION_MS, has_primary));
    sim_run(&sim, 1000);
}

static bool is_listed(struct sim *s)
{
    return sync_lists(sim_check_set(s), watched->name);
}

static bool is_unlisted(struct sim *s)
{
    return !is_listed(s);
}

static bool has_upstream(struct sim *s)
{
    (void)s;
    return watched->pg.upstream.name[0] != 0;
}

/* The watched standby misses two promotions, so it must be compared. It stays synchronous until the primary crashes,
 * which empties the set. Commits go on waiting for it (L20). */
static struct sim_node *start_with_uncompared_standby(uint64_t seed, const char *mode)
{
    struct sim_node *primary = start(seed, 3, mode);

    watched = &sim.nodes[(primary->index + 1) % sim.nodes_nr];
    assert_true(sim_configure(primary, "{\"crash_handover\": false}"));
    sim_pg_fault(&watched->pg, SIM_PG_REPLAY_STALLS, LONG_MS);
    switch_to(&sim.nodes[(primary->index + 2) % sim.nodes_nr]);
    switch_to(primary);
    assert_true(is_listed(&sim));
    sim_kill_postgres(primary);
    assert_true(sim_until(&sim, ELECTION_MS, is_unlisted));
    assert_false(has_upstream(&sim));
    return primary;
}

/* Its agent pauses after the first comparison, so the standby streams for a while before the last one. */
static void stream_before_the_last_comparison(void)
{
    sim_pg_heal(&watched->pg);
    assert_true(sim_until(&sim, FOLLOW_MS, has_upstream));
    sim_freeze_agent(watched, PAUSE_MS);
    assert_false(sim_until(&sim, PAUSE_MS - 1, is_listed));
    assert_true(watched->pg.streaming);
    assert_true(agent_self(watched->agent)->nosync);
}

static void test_standby_enters_the_set_only_after_its_last_comparison(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct sim_node *primary = start_with_uncompared_standby(seed, modes[1]);

        stream_before_the_last_comparison();
        assert_int_not_equal(sim_sync_priority(&primary->pg.sync, watched->name), 0);
        assert_true(sim_until(&sim, FOLLOW_MS, is_listed));
        finish();
    }
}

/* The other standby fills the quorum, and can take over without this one's vote. */
static void test_uncompared_standby_gets_no_vote_in_a_quorum(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        start_with_uncompared_standby(seed, modes[2]);
        stream_before_the_last_comparison();
        assert_true(sim_check_set(&sim)->standbys_nr > sim_check_set(&sim)->quorum);
        assert_true(sim_until(&sim, FOLLOW_MS, is_listed));
        finish();
    }
}

static struct sim_node *other_standby(const struct sim_node *old, const struct sim_node *holder)
{
    return &sim.nodes[3 - old->index - holder->index];
}

static bool has_acknowledged(struct sim *s)
{
    return sim_primary(s) != NULL && sim_primary(s)->pg.ack_lsn > opened_lsn;
}

/* The other standby cannot follow for `stall_ms`. Returns whether it has the first acknowledged commit. */
static bool first_commit_has_two_copies(uint64_t seed, const char *mode, uint64_t stall_ms)
{
    struct sim_node *old = start(seed, 3, mode), *holder, *other;
    bool copied;

    sim_power_off(old);
    holder = sim_next_holder(&sim, ELECTION_MS);
    assert_non_null(holder);
    other = other_standby(old, holder);
    sim_pg_fault(&other->pg, SIM_PG_REPLAY_STALLS, stall_ms);
    assert_true(sim_until(&sim, ELECTION_MS, has_primary));
    opened_lsn = holder->pg.ack_lsn;
    assert_true(sim_until(&sim, FOLLOW_MS + 1000, has_acknowledged));
    copied = sim_pg_has(&other->pg, holder->pg.data.wal.branch, holder->pg.ack_lsn);
    finish();
    return copied;
}

static void test_first_commits_wait_for_a_standby_that_follows(void **state)
{
    (void)state;
    for (unsigned i = 0; i < MODES * SEEDS; i++)
        assert_true(first_commit_has_two_copies(1 + i / MODES, modes[i % MODES], 1500));
}

static void test_primary_goes_on_without_a_standby(void **state)
{
    (void)state;
    for (unsigned i = 0; i < MODES; i++)
        assert_false(first_commit_has_two_copies(1, modes[i], LONG_MS));
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_diverged_standby_is_not_pointed_at_the_primary),
        cmocka_unit_test(test_standby_enters_the_set_only_after_its_last_comparison),
        cmocka_unit_test(test_uncompared_standby_gets_no_vote_in_a_quorum),
        cmocka_unit_test(test_first_commits_wait_for_a_standby_that_follows),
        cmocka_unit_test(test_primary_goes_on_without_a_standby),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
