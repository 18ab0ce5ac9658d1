/* Standbys that are promoted from outside, and primaries that have committed alone (S110 to S113, S210). */

#include "pgquorum/agent/sync.h"
#include "sim_check.h"
#include "sim_members.h"
#include "sim_pg_private.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { SOON_MS = 20000, LONG_MS = 120000 };

static struct sim sim;
static struct sim_node *primary, *standby, *third;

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

static void start(unsigned witnesses)
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.ttl_ms = 3000;
    setup.sync_mode = SYNC_QUORUM;
    setup.witnesses = witnesses;
    sim_open(&sim, &setup);
    sim.trace = getenv("SIM_TRACE") != NULL;
    await(sim_healthy);
    run(SOON_MS);
    primary = sim_primary(&sim);
    standby = &sim.nodes[primary->index == 0];
    third = &sim.nodes[3 - primary->index - standby->index];
}

static bool has_copy(const struct sim_node *n)
{
    return n->pg.salvaged_epoch != 0;
}

static void test_only_standbys_are_blocked(void **state)
{
    (void)state;
    start(0);
    assert_string_equal(standby->pg.loaded_sync, SYNC_BLOCK);
    sim_power_off(primary);
    run(SOON_MS);
    primary->pg.data.provenance[0] = '\0'; /* as an earlier release leaves it, which is no reason for a copy */
    sim_power_on(primary);
    while (!sim_pg_lives(&primary->pg))
        run(1);
    assert_string_equal(primary->pg.data.sync_names, SYNC_BLOCK);
    await(sim_healthy);
    assert_false(has_copy(primary));

    primary = sim_primary(&sim);
    assert_true(sim_configure(primary, "{\"pause\": true}"));
    run(SOON_MS);
    pg_server_kill(&primary->pg, false);
    run(SOON_MS);
    assert_string_not_equal(primary->pg.sync_names, SYNC_BLOCK);
    sim_close(&sim);
}

/* While no agent runs there, and out of reach of the simulated clients. */
static struct sim_pos promote_and_write(struct sim_node *n, uint32_t timeline)
{
    struct sim_data *d = &n->pg.data;
    struct sim_branch branch = {.timeline = timeline, .system_id = d->system_id, .node = n->index};

    sim_power_off(n);
    branch.parent = d->wal.branch;
    branch.start = d->wal.lsn;
    d->wal.branch = sim_wal_fork(&sim.wals, &branch);
    d->wal.lsn += SIM_PG_RECORD;
    d->control_timeline = d->newest_timeline = branch.timeline;
    d->flush_lsn = d->replay_lsn = d->wal.lsn;
    d->standby_signal = false;
    d->state = PG_CONTROL_IN_PRODUCTION;
    return d->wal;
}

static void test_promoted_standby_keeps_its_commits(void **state)
{
    struct sim_pos written;

    (void)state;
    start(0);
    written = promote_and_write(standby, 2);
    sim_power_on(standby);
    await(sim_healthy);
    assert_true(sim_wal_has(&sim.wals, standby->pg.salvaged, written));
    sim_close(&sim);
}

/* It is still in the synchronous set, and has the newest timeline. Only the third member has the last commits. */
static void test_promoted_standby_is_not_elected(void **state)
{
    (void)state;
    start(0);
    (void)promote_and_write(standby, 2);
    run(500);
    sim_power_off(primary);
    sim_power_on(standby);
    run(LONG_MS);
    assert_false(sim_pg_lives(&standby->pg));
    sim_close(&sim);
}

/* The owner restores the primary to an earlier time, which also removes the record. Its timeline is then the newest. */
static void test_restored_primary_is_not_elected(void **state)
{
    struct sim_data backup;

    (void)state;
    start(0);
    assert_true(sim_configure(primary, "{\"maximum_lag_on_failover\": 1073741824}"));
    backup = primary->pg.data;
    run(SOON_MS);
    for (unsigned i = 0; i < 3; i++)
        sim_power_off(&sim.nodes[i]);
    primary->pg.data = backup;
    primary->pg.data.provenance[0] = '\0';
    (void)promote_and_write(primary, 3); /* an earlier attempt has used timeline 2 */
    for (unsigned i = 0; i < 3; i++)
        sim_power_on(&sim.nodes[i]);
    await(sim_writable);
    assert_ptr_not_equal(sim_primary(&sim), primary);
    sim_close(&sim);
}

static void test_primary_keeps_what_it_committed_alone(void **state)
{
    struct sim_pos written;

    (void)state;
    start(1u << 2);
    sim_power_off(standby);
    run(SOON_MS);
    sim_power_off(primary);
    written = primary->pg.data.wal;
    sim_power_on(standby);
    run(SOON_MS);
    assert_true(sim_request(third, REQUEST_FAILOVER, "", standby->name));
    await(sim_writable);
    sim_power_on(primary);
    await(sim_healthy);
    assert_true(sim_wal_has(&sim.wals, primary->pg.salvaged, written));
    sim_close(&sim);
}

static void lose_first_lone_commit(bool torn)
{
    struct sim_pos written;
    uint64_t end_ms;

    start(1u << 2);
    sim.setup.record_ms = 2000;
    sim_power_off(standby);
    end_ms = sim.world.now_ms + LONG_MS;
    while (primary->pg.sync.need > 0)
        assert_true(sim_step(&sim, end_ms));
    sim_power_off(primary);
    if (torn)
        strcpy(primary->pg.data.provenance, RECORD_TORN);
    written = primary->pg.data.wal;
    sim_power_on(standby);
    run(SOON_MS);
    assert_true(sim_request(third, REQUEST_FAILOVER, "", standby->name));
    await(sim_writable);
    sim_power_on(primary);
    await(sim_healthy);
    assert_true(sim_wal_has(&sim.wals, primary->pg.salvaged, written));
    assert_non_null(strstr(primary->pg.salvaged_cause, torn ? "a power cut has erased" : "no synchronous standby"));
    sim_close(&sim);
}

static void test_power_fails_as_commits_stop_waiting(void **state)
{
    (void)state;
    lose_first_lone_commit(false);
}

static void test_torn_record_keeps_the_commits(void **state)
{
    (void)state;
    lose_first_lone_commit(true);
}

/* The standby lags as well, and must not be taken for a reverted primary. */
static void test_torn_records_alone_need_no_operator(void **state)
{
    struct sim_node *nodes[3];

    (void)state;
    start(0);
    memcpy(nodes, (struct sim_node *[]){standby, third, primary}, sizeof(nodes));
    for (unsigned i = 0; i < 3; i++) {
        sim_power_off(nodes[i]);
        strcpy(nodes[i]->pg.data.provenance, RECORD_TORN);
        run(200);
    }
    for (unsigned i = 0; i < 3; i++)
        sim_power_on(nodes[i]);
    await(sim_healthy);
    run(SOON_MS);
    for (unsigned i = 0; i < 3; i++) {
        assert_false(has_copy(nodes[i]));
        assert_non_null(strstr(nodes[i]->pg.data.provenance, "\nalone 0\nrewritten 0\n"));
    }
    sim_close(&sim);
}

/* In mode `on`, the last database host opens without a synchronous standby. */
static void test_primary_that_opens_alone(void **state)
{
    (void)state;
    start(1u << 2);
    assert_true(sim_configure(primary, "{\"synchronous_mode\": true}"));
    run(SOON_MS);
    sim.setup.record_ms = 2000;
    sim_power_off(primary);
    await(sim_writable);
    assert_non_null(strstr(standby->pg.data.provenance, "\nalone 1\n"));
    sim_close(&sim);
}

/* Its timeline could have the primary's ID, and streaming would then overwrite its WAL. */
static void test_data_in_doubt_is_compared_before_it_starts(void **state)
{
    uint64_t end_ms;

    (void)state;
    start(0);
    sim_new_disk(standby, false);
    standby->pg.data.provenance[strlen("generation ")] = '7';
    sim_tell_addresses(standby);
    sim_power_on(standby);
    end_ms = sim.world.now_ms + LONG_MS;
    while (!sim_pg_lives(&standby->pg))
        assert_true(sim_step(&sim, end_ms));
    assert_non_null(strstr(standby->pg.data.provenance, "generation 1\n"));
    await(sim_healthy);
    sim_close(&sim);
}

static void start_by_hand(struct sim_node *n, bool writes)
{
    sim_power_off(n);
    n->pg.data.started_ns += 1000;
    n->pg.data.other_records = writes;
    run(SOON_MS);
    sim_power_on(n);
}

static void test_a_start_by_hand_is_compared_first(void **state)
{
    uint64_t end_ms;

    (void)state;
    start(0);
    start_by_hand(standby, false);
    await(sim_healthy);
    assert_false(has_copy(standby));
    assert_non_null(strstr(standby->pg.data.start_record, "due 0\nunverified 0\n"));

    start_by_hand(standby, true);
    end_ms = sim.world.now_ms + LONG_MS;
    while (!has_copy(standby)) {
        assert_false(sim_pg_lives(&standby->pg));
        assert_true(sim_step(&sim, end_ms));
    }
    assert_non_null(strstr(standby->pg.data.provenance, "rewritten 1\n"));
    sim_close(&sim);
}

/* S264 */
static void test_a_pause_ends_with_an_inspection(void **state)
{
    uint64_t life;

    (void)state;
    start(0);
    assert_true(sim_configure(primary, "{\"pause\": true}"));
    run(SOON_MS);
    pg_server_kill(&primary->pg, false);
    run(1000);
    assert_int_equal(dcs_state(standby->dcs)->lock.phase, LOCK_FREE);
    assert_true(pg_server_start(&primary->pg, false));
    life = primary->unfenced_life = primary->pg.life; /* no guard knows a server that was started by hand */
    assert_true(sim_configure(standby, "{\"pause\": false}"));
    run(SOON_MS);
    assert_string_equal(dcs_state(standby->dcs)->lock.holder, primary->name);
    assert_true(sim_pg_accepts(&primary->pg));
    assert_int_equal(primary->pg.life, life);
    assert_true(standby->pg.streaming && third->pg.streaming);
    sim_close(&sim);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_standbys_are_blocked),
        cmocka_unit_test(test_promoted_standby_keeps_its_commits),
        cmocka_unit_test(test_promoted_standby_is_not_elected),
        cmocka_unit_test(test_restored_primary_is_not_elected),
        cmocka_unit_test(test_primary_keeps_what_it_committed_alone),
        cmocka_unit_test(test_power_fails_as_commits_stop_waiting),
        cmocka_unit_test(test_torn_record_keeps_the_commits),
        cmocka_unit_test(test_torn_records_alone_need_no_operator),
        cmocka_unit_test(test_primary_that_opens_alone),
        cmocka_unit_test(test_data_in_doubt_is_compared_before_it_starts),
        cmocka_unit_test(test_a_start_by_hand_is_compared_first),
        cmocka_unit_test(test_a_pause_ends_with_an_inspection),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
