#include "sim.h"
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

/* A healthy primary goes on whatever `ttl` becomes: what is left of a lease by the old one must not be measured by the
 * new one. */

enum { SEEDS = 10, MINUTE = 60000 };

static void expect_complete(struct sim *s, unsigned ttl_s)
{
    bool complete = sim_until(s, MINUTE, sim_complete);

    if (s->failure[0] != 0 || !complete)
        fail_msg("seed %" PRIu64 ", ttl %u, at %" PRIu64 " ms: %s", s->setup.seed, ttl_s, s->world.now_ms,
                 s->failure[0] != 0 ? s->failure : "not complete");
}

static void change(struct sim *s, unsigned ttl_s, bool agent_dies)
{
    struct sim_node *primary = sim_primary(s);
    uint64_t life = primary->pg.life;
    char patch[32];

    snprintf(patch, sizeof(patch), "{\"ttl\": %u}", ttl_s);
    s->world.latency_ms = agent_dies ? 50 : 0; /* the lease that is taken over counts for a while */
    if (agent_dies)
        sim_kill_agent(primary);
    assert_true(sim_configure(&s->nodes[(primary->index + 1) % s->nodes_nr], patch));
    sim_run(s, 200);
    if (agent_dies && !primary->agent_up)
        sim_start_agent(primary);
    sim_run(s, 40000);
    expect_complete(s, ttl_s);
    if (sim_primary(s) != primary || primary->pg.life != life)
        fail_msg("seed %" PRIu64 ": ttl %u cost the primary%s", s->setup.seed, ttl_s,
                 agent_dies ? " whose agent was restarted meanwhile" : "");
}

static void test_primary_goes_on(void **state)
{
    static const unsigned ttls_s[] = {10, 3, 30, 1, 3, 3600, 3};

    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct sim s;

        sim_init(&s, seed, 3, 3);
        s.trace = getenv("SIM_TRACE") != NULL;
        expect_complete(&s, 3);
        change(&s, 30 + (unsigned)seed, seed % 2 == 0);
        for (unsigned i = 0; i < sizeof ttls_s / sizeof ttls_s[0]; i++)
            change(&s, ttls_s[i], seed % 3 == 0 && (i == 0 || ttls_s[i - 1] > 1)); /* in time, that is */
        sim_close(&s);
    }
}

static void start(struct sim *s, const char *patch)
{
    sim_init(s, 1, 3, 3);
    s->trace = getenv("SIM_TRACE") != NULL;
    expect_complete(s, 3);
    assert_true(sim_configure(sim_primary(s), patch));
    sim_run(s, 3000);
}

/* The lock record follows a lowered ttl when the longer lease has expired, and the next failover is that much faster. */
static void test_lowered_ttl_takes_effect(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct sim_node *primary;
        uint64_t epoch;
        struct sim s;

        sim_init(&s, seed, 3, 30);
        assert_true(sim_until(&s, 3 * MINUTE, sim_complete));
        primary = sim_primary(&s);
        epoch = dcs_state(primary->dcs)->lock.epoch;
        assert_true(sim_configure(primary, "{\"ttl\": 3}"));
        sim_run(&s, 10000);
        if (seed % 2 == 0) {
            sim_kill_agent(primary);
            sim_start_agent(primary);
        }
        sim_run(&s, 18000);
        assert_int_equal(dcs_state(primary->dcs)->lock.ttl_ms, 30000);
        sim_run(&s, 5000);
        assert_int_equal(dcs_state(primary->dcs)->lock.ttl_ms, 3000);
        assert_int_equal(dcs_state(primary->dcs)->lock.epoch, epoch);
        sim_power_off(primary);
        assert_true(sim_until(&s, 10000, sim_writable));
        assert_string_equal(s.failure, "");
        sim_close(&s);
    }
}

/* A primary whose disk hangs goes on for that long, and another one takes over then. */
static void test_storage_timeout(void **state)
{
    static const unsigned timeouts_s[] = {3, 25};

    (void)state;
    for (unsigned i = 0; i < 2; i++) {
        struct sim_node *old;
        char patch[40];
        struct sim s;

        snprintf(patch, sizeof(patch), "{\"storage_timeout\": %u}", timeouts_s[i]);
        start(&s, patch);
        old = sim_primary(&s);
        assert_true(sim_pg_fault(&old->pg, SIM_PG_STORAGE_HANGS, 10 * MINUTE));
        sim_run(&s, timeouts_s[i] * 1000 - 1500);
        assert_ptr_equal(sim_primary(&s), old);
        sim_run(&s, 10000);
        assert_non_null(sim_primary(&s));
        assert_ptr_not_equal(sim_primary(&s), old);
        assert_string_equal(s.failure, "");
        sim_close(&s);
    }
}

/* The slot of a member that is away keeps WAL for that long. */
static void test_member_slots_ttl(void **state)
{
    static const unsigned ttls_s[] = {5, 40};

    (void)state;
    for (unsigned i = 0; i < 2; i++) {
        const struct sim_pg_slot *slot;
        struct sim_node *away;
        char patch[40];
        struct sim s;

        snprintf(patch, sizeof(patch), "{\"member_slots_ttl\": %u}", ttls_s[i]);
        start(&s, patch);
        away = &s.nodes[(sim_primary(&s)->index + 1) % s.nodes_nr];
        slot = &sim_primary(&s)->pg.data.slots[away->index];
        sim_kill_agent(away);
        sim_kill_postgres(away);
        sim_run(&s, ttls_s[i] * 1000 - 1500);
        assert_true(slot->exists);
        sim_run(&s, 5000);
        assert_false(slot->exists);
        assert_string_equal(s.failure, "");
        sim_close(&s);
    }
}

/* A slot that holds vacuum back goes early, on every member. */
static void test_member_slots_vacuum_ttl(void **state)
{
    (void)state;
    for (unsigned logical = 0; logical < 2; logical++) {
        struct sim_node *primary, *away;
        struct sim_setup setup;
        struct sim s;

        sim_setup_default(&setup);
        setup.slots = logical;
        sim_open(&s, &setup);
        s.trace = getenv("SIM_TRACE") != NULL;
        expect_complete(&s, 3);
        primary = sim_primary(&s);
        away = &s.nodes[(primary->index + 1) % s.nodes_nr];
        assert_true(sim_configure(primary, "{\"member_slots_ttl\": 300, \"member_slots_vacuum_ttl\": 10}"));
        sim_run(&s, MINUTE);
        sim_kill_agent(away);
        sim_kill_postgres(away);
        sim_run(&s, MINUTE);
        for (unsigned i = 0; i < s.nodes_nr; i++) {
            if (i != away->index)
                assert_int_equal(s.nodes[i].pg.data.slots[away->index].exists, !logical);
        }
        sim_run(&s, 5 * MINUTE);
        assert_false(primary->pg.data.slots[away->index].exists);
        assert_string_equal(s.failure, "");
        sim_close(&s);
    }
}

/* Neither an agent's restart nor a change of leader brings a dropped slot back. Its member's return does. */
static void test_dropped_slot_stays_dropped(void **state)
{
    struct sim_node *first, *second, *away, *before;
    struct sim s;

    (void)state;
    start(&s, "{\"member_slots_ttl\": 60, \"member_slots_vacuum_ttl\": 30}");
    first = sim_primary(&s);
    second = &s.nodes[(first->index + 1) % s.nodes_nr];
    away = &s.nodes[(first->index + 2) % s.nodes_nr];
    sim_kill_agent(away);
    sim_kill_postgres(away);
    sim_run(&s, 2 * MINUTE);
    assert_false(first->pg.data.slots[away->index].exists);
    sim_kill_agent(second);
    sim_start_agent(second);
    sim_run(&s, 20000);
    assert_false(second->pg.data.slots[away->index].exists);
    before = sim_primary(&s);
    assert_true(sim_switchover(&s, before == first ? second->name : first->name));
    sim_run(&s, 20000);
    assert_ptr_not_equal(sim_primary(&s), before);
    assert_false(sim_primary(&s)->pg.data.slots[away->index].exists);
    sim_start_agent(away);
    expect_complete(&s, 3);
    assert_true(sim_primary(&s)->pg.data.slots[away->index].exists);
    sim_close(&s);
}

/* With that slot go the catalog rows that the member's copies of logical slots need, and it can replay their removal from
 * any standby or the archive. It comes back when no primary is there to tell it. */
static void test_copies_after_member_slots_ttl(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 4; i++) {
        bool expires = i % 2 == 0, cut_off = i / 2 == 0;
        struct sim_node *primary, *away;
        struct sim_setup setup;
        struct sim s;

        sim_setup_default(&setup);
        setup.slots = true;
        sim_open(&s, &setup);
        s.trace = getenv("SIM_TRACE") != NULL;
        expect_complete(&s, 3);
        primary = sim_primary(&s);
        away = &s.nodes[(primary->index + 1) % s.nodes_nr];
        assert_true(sim_configure(primary, expires ? "{\"member_slots_ttl\": 5}" : "{\"member_slots_ttl\": 600}"));
        sim_run(&s, MINUTE);
        assert_int_not_equal(away->pg.data.logical.generation, 0);
        if (cut_off) {
            sim_isolate(&s, away->index, true);
        } else { /* the connection is closed: the slot goes soon after the absence was recorded */
            sim_kill_agent(away);
            sim_kill_postgres(away);
            sim_run(&s, 100);
            sim_power_off(away);
        }
        for (unsigned ms = 0; ms < 2 * MINUTE && primary->pg.data.slots[away->index].exists; ms += 100)
            sim_run(&s, 100);
        assert_int_equal(primary->pg.data.slots[away->index].exists, !expires);
        assert_true(sim_pg_fault(&s.nodes[(away->index + 1) % s.nodes_nr].pg, SIM_PG_SLOW_PROMOTE, MINUTE));
        sim_power_off(primary);
        if (cut_off)
            sim_isolate(&s, away->index, false);
        else
            sim_power_on(away);
        sim_run(&s, 10000);
        assert_null(sim_primary(&s));
        assert_int_equal(away->pg.data.logical.generation == 0, expires);
        sim_run(&s, 2 * MINUTE); /* the next primary proves it again */
        assert_int_not_equal(away->pg.data.logical.generation, 0);
        assert_string_equal(s.failure, "");
        sim_close(&s);
    }
}

/* In mode `on`, commits wait for as long as PostgreSQL names the lost standby. */
static void test_lost_standby_is_replaced_within_ttl(void **state)
{
    static struct sim s;

    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        unsigned ttl_s = seed % 2 == 0 ? 3 : 10;
        struct sim_node *primary, *lost;
        char name[NAME_LEN];

        sim_init(&s, seed, 3, ttl_s);
        expect_complete(&s, ttl_s);
        primary = sim_primary(&s);
        assert_true(sim_configure(primary, "{\"synchronous_mode\": true}"));
        sim_run(&s, 10000 + seed * 100);
        snprintf(name, sizeof(name), "%s", dcs_state(primary->dcs)->sync.standbys[0]);
        assert_string_equal(primary->pg.sync_names, name);
        lost = &s.nodes[(primary->index + 1) % 3];
        if (strcmp(lost->name, name) != 0)
            lost = &s.nodes[(primary->index + 2) % 3];
        sim_freeze(lost, MINUTE);
        sim_run(&s, ttl_s * 1000 - 200); /* the rest is for the reload */
        assert_string_equal(s.failure, "");
        assert_null(strstr(primary->pg.sync_names, name));
        sim_close(&s);
    }
}

static bool primary_leads_raft(struct sim *s)
{
    return sim_raft_leader(s) != NULL && sim_raft_leader(s) == sim_primary(s);
}

/* With the timers of production. */
static void open_quorum(struct sim *s, uint64_t seed, unsigned ttl_ms, unsigned witnesses)
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.seed = seed;
    setup.ttl_ms = ttl_ms;
    setup.heartbeat_ms = 200;
    setup.sync_mode = SYNC_QUORUM;
    setup.witnesses = witnesses;
    sim_open(s, &setup);
    s->trace = getenv("SIM_TRACE") != NULL;
    expect_complete(s, 0);
    sim_run(s, 10000);
    assert_int_equal(dcs_state(sim_primary(s)->dcs)->lock.ttl_ms, ttl_ms);
}

static void give_primary_raft_leadership(struct sim *s)
{
    struct sim_node *leader = sim_raft_leader(s);

    if (leader != sim_primary(s)) {
        struct engine *engine = (struct engine *)(uintptr_t)dcs_engine(leader->dcs);

        assert_int_equal(engine_transfer(engine, dcs_identity(sim_primary(s)->dcs)->id), 0);
        sim_touch(leader);
    }
    assert_true(sim_until(s, 1000, primary_leads_raft));
}

/* L18: once, only where an election would delay a failover, and without harm to the primary. */
static void test_raft_leadership_leaves_the_primary(void **state)
{
    static const unsigned ttls_ms[] = {500, 1000, 3000};
    static struct sim s;

    (void)state;
    for (unsigned i = 0; i < 6; i++) {
        struct sim_node *primary;
        uint64_t life, term;

        open_quorum(&s, i + 1, ttls_ms[i / 2], i % 2 == 0 ? 0 : 4);
        primary = sim_primary(&s);
        life = primary->pg.life;
        give_primary_raft_leadership(&s);
        term = engine_term(dcs_engine(primary->dcs));
        sim_run(&s, MINUTE);
        assert_string_equal(s.failure, "");
        assert_int_equal(primary_leads_raft(&s), ttls_ms[i / 2] == 3000);
        assert_int_equal(engine_term(dcs_engine(primary->dcs)), term + (ttls_ms[i / 2] != 3000));
        assert_true(sim_primary(&s) == primary && primary->pg.life == life);
        sim_close(&s);
    }
}

static uint64_t watched_epoch;

static bool lock_is_granted(struct sim *s)
{
    return sim_raft_leader(s) != NULL && dcs_state(sim_raft_leader(s)->dcs)->lock.epoch > watched_epoch;
}

/* In virtual time, from the loss of the host to the next grant, whichever node leads Raft. */
static void test_half_a_second(void **state)
{
    static struct sim s;
    uint64_t total_ms[2] = {0};

    (void)state;
    for (unsigned seed = 1; seed <= 2 * SEEDS; seed++) {
        uint64_t lost_ms;

        open_quorum(&s, seed, 500, 0);
        assert_false(primary_leads_raft(&s));
        if (seed % 2 == 1)
            give_primary_raft_leadership(&s);
        sim_run(&s, 300 + seed * 7);
        watched_epoch = dcs_state(sim_primary(&s)->dcs)->lock.epoch;
        lost_ms = s.world.now_ms;
        sim_power_off(sim_primary(&s));
        assert_true(sim_until(&s, 5000, lock_is_granted));
        total_ms[seed % 2] += s.world.now_ms - lost_ms;
        assert_true(sim_until(&s, 5000, sim_writable));
        assert_string_equal(s.failure, "");
        sim_close(&s);
    }
    assert_in_range(total_ms[0] / SEEDS, 400, 550);
    assert_in_range(total_ms[1] / SEEDS, 400, 620);
}

/* Its file got past the refusals: the agent was restarted with it, or has joined. */
static void test_required_watchdog_blocks_no_failover(void **state)
{
    static struct sim s;
    struct sim_node *primary, *requiring;

    (void)state;
    open_quorum(&s, 1, 500, 0);
    primary = sim_primary(&s);
    requiring = &s.nodes[(primary->index + 1) % 3];
    requiring->config.watchdog.mode = 2;
    sim_run(&s, 10000);
    sim_power_off(primary);
    assert_true(sim_until(&s, 5000, sim_writable));
    assert_ptr_not_equal(sim_primary(&s), requiring);
    sim_close(&s);
}

/* S59: a configuration that no API has checked, such as that of a backup. */
static void test_fraction_ends_with_the_synchronous_mode(void **state)
{
    static struct sim s;

    (void)state;
    open_quorum(&s, 1, 500, 0);
    assert_true(sim_configure(sim_primary(&s), "{\"synchronous_mode\": false}"));
    sim_run(&s, 2000);
    assert_string_equal(s.failure, "");
    assert_int_equal(dcs_state(sim_primary(&s)->dcs)->lock.ttl_ms, 1000);
    sim_close(&s);
}

/* S59: earlier releases stored a fraction with a plain CONFIG, and rounded it. */
static void test_stored_fraction_stays_rounded(void **state)
{
    static struct sim s;

    (void)state;
    open_quorum(&s, 1, 1000, 0);
    assert_true(sim_configure(sim_primary(&s), "{\"ttl\": 0.5}"));
    sim_run(&s, 10000);
    assert_string_equal(s.failure, "");
    assert_int_equal(dcs_state(sim_primary(&s)->dcs)->lock.ttl_ms, 1000);
    assert_int_equal(dcs_state(sim_primary(&s)->dcs)->cluster.format, 1);
    sim_close(&s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_primary_goes_on), cmocka_unit_test(test_storage_timeout),
                                       cmocka_unit_test(test_lowered_ttl_takes_effect),
                                       cmocka_unit_test(test_lost_standby_is_replaced_within_ttl),
                                       cmocka_unit_test(test_raft_leadership_leaves_the_primary),
                                       cmocka_unit_test(test_half_a_second),
                                       cmocka_unit_test(test_required_watchdog_blocks_no_failover),
                                       cmocka_unit_test(test_fraction_ends_with_the_synchronous_mode),
                                       cmocka_unit_test(test_stored_fraction_stays_rounded),
                                       cmocka_unit_test(test_member_slots_ttl),
                                       cmocka_unit_test(test_member_slots_vacuum_ttl),
                                       cmocka_unit_test(test_dropped_slot_stays_dropped),
                                       cmocka_unit_test(test_copies_after_member_slots_ttl)};

    return cmocka_run_group_tests_name("ttl", tests, NULL, NULL);
}
