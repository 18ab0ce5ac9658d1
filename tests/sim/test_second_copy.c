/* Commits wait for a second copy wherever two other members can be synchronous (S280), and so does a repair (S281). */

#include "pgquorum/agent/remedy.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/base/text.h"
#include "sim_check.h"
#include "sim_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum {
    LINK_KB_S = 1000,
    JOB_BYTES = 150000000, /* longer on that link than any wait with a deadline */
    SOON_MS = 15000,
    AWAY_MS = 200000,
    LONG_MS = 600000,
};

static struct sim sim;
static struct sim_node *primary, *fast, *slow;
static uint64_t acknowledged_lsn;

static void start(enum sync_mode mode, unsigned witnesses, const char *patch)
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.sync_mode = mode;
    setup.sync_strict_unset = setup.init_defaults = setup.origins = true;
    setup.link_kb_s = LINK_KB_S;
    setup.write_ms = 200;
    setup.witnesses = witnesses;
    sim_open(&sim, &setup);
    sim.trace = getenv("SIM_TRACE") != NULL;
    assert_true(sim_until(&sim, LONG_MS, sim_complete));
    primary = sim_primary(&sim);
    fast = &sim.nodes[primary->index == 0];
    slow = &sim.nodes[3 - primary->index - fast->index];
    if (patch != NULL)
        assert_true(sim_configure(primary, patch));
    sim_run(&sim, 5000);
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

static bool has_acknowledged(struct sim *s)
{
    return s->clients.acked.lsn > acknowledged_lsn;
}

static bool commits_within(uint64_t ms)
{
    bool committed;

    acknowledged_lsn = sim.clients.acked.lsn;
    committed = sim_until(&sim, ms, has_acknowledged);
    assert_string_equal(sim.failure, "");
    return committed;
}

/* Its agent goes on voting. */
static void stop_standby(struct sim_node *n)
{
    assert_true(sim_pg_fault(&n->pg, SIM_PG_SLOW_START, AWAY_MS));
    sim_kill_postgres(n);
    sim_run(&sim, 1000);
}

static bool advises(const char *command)
{
    struct forecast *f = forecast_new(fast->agent_up ? fast->agent : slow->agent);
    char text[EXPLAIN_LEN];
    bool is_named = strstr(remedies_text(f, text), command) != NULL;

    free(f);
    return is_named;
}

/* ---- the rule ---- */

static void test_commits_wait_while_both_standbys_are_away(void **state)
{
    (void)state;
    for (enum sync_mode mode = SYNC_ON; mode <= SYNC_QUORUM; mode++) {
        start(mode, 0, NULL);
        stop_standby(fast);
        assert_true(commits_within(SOON_MS));
        stop_standby(slow);
        assert_false(commits_within(AWAY_MS - SOON_MS * 2));
        assert_true(commits_within(SOON_MS * 3));
        finish();
    }
}

static void test_a_pair_and_an_explicit_choice_go_on_alone(void **state)
{
    (void)state;
    start(SYNC_QUORUM, 1 << 2, NULL);
    stop_standby(fast);
    assert_true(commits_within(SOON_MS));
    finish();

    start(SYNC_QUORUM, 0, "{\"synchronous_mode_strict\": false}");
    stop_standby(fast);
    stop_standby(slow);
    assert_true(commits_within(SOON_MS));
    finish();
}

static void test_a_tag_takes_a_member_out_of_the_count(void **state)
{
    (void)state;
    start(SYNC_QUORUM, 0, NULL);
    slow->config.tags.nosync = true;
    slow->config.tags.published = json_pack("{s:b}", "nosync", 1);
    sim_stop_agent(slow, 1000);
    sim_run(&sim, SOON_MS);
    stop_standby(fast);
    assert_true(commits_within(SOON_MS));
    finish();
}

static void ignore_outcome(void *ctx, int err, uint64_t index, const char *reason)
{
    (void)ctx;
    (void)err;
    (void)index;
    (void)reason;
}

static void accept_one_disk(uint64_t sync_version)
{
    struct command c = {.type = COMMAND_ONE_DISK, .one_disk = {sim_check_epoch(&sim), sync_version}};

    sim_touch(primary);
    assert_int_equal(dcs_propose(primary->dcs, &c, SOON_MS, ignore_outcome, NULL), 0);
}

static void test_one_disk_is_accepted_until_the_first_standby_is_back(void **state)
{
    uint64_t version, later_version;

    (void)state;
    start(SYNC_QUORUM, 0, NULL);
    stop_standby(fast);
    stop_standby(slow);
    assert_false(commits_within(SOON_MS));
    assert_true(advises("pgquorum resume --one-disk"));
    version = sim_check_set(&sim)->version;
    accept_one_disk(version);
    sim.second_copy.is_in_force = false;
    assert_true(commits_within(SOON_MS));

    assert_true(sim_until(&sim, LONG_MS, sim_healthy));
    sim_run(&sim, SOON_MS);
    later_version = sim_check_set(&sim)->version;
    accept_one_disk(version); /* the same command, late */
    sim_run(&sim, 1000);
    assert_int_equal(sim_check_set(&sim)->version, later_version);
    stop_standby(fast);
    stop_standby(slow);
    assert_false(commits_within(SOON_MS * 2));
    finish();
}

static void test_a_member_is_removed_while_commits_wait(void **state)
{
    (void)state;
    start(SYNC_QUORUM, 0, NULL);
    stop_standby(fast);
    stop_standby(slow);
    assert_false(commits_within(SOON_MS));
    assert_true(sync_lists(sim_check_set(&sim), slow->name));
    assert_true(sim_remove(&sim, slow->name));
    assert_true(commits_within(SOON_MS));
    assert_null(state_find_member(dcs_state(primary->dcs), slow->name));
    sim_close(&sim);
}

static void test_the_last_standby_is_not_recreated(void **state)
{
    char errmsg[ERRMSG_LEN];

    (void)state;
    start(SYNC_QUORUM, 0, NULL);
    sim_power_off(slow);
    sim_run(&sim, SOON_MS);
    assert_int_not_equal(agent_reinitialize(fast->agent, false, false, errmsg), 0);
    assert_non_null(strstr(errmsg, "commits would wait"));
    finish();
}

/* ---- a repair ---- */

static bool fast_leads(struct sim *s)
{
    return sim_primary(s) == fast;
}

static bool slow_has_the_commits(struct sim *s)
{
    return sim_clients_missing(s, &slow->pg) == 0;
}

/* Only the former primary and its successor have the acknowledged commits, and the former needs a rewind. */
static void reboot_the_primary_in_a_job(const char *patch)
{
    start(SYNC_QUORUM, 0, patch);
    fast->pg.link_rate = JOB_BYTES;
    assert_true(sim_pg_burst(&primary->pg, JOB_BYTES));
    sim_run(&sim, 5000);
    assert_true(sim_pg_fault(&fast->pg, SIM_PG_FREEZE_ALL, 600));
    sim_run(&sim, 500);
    sim_power_off(primary);
    assert_true(sim_until(&sim, SOON_MS, fast_leads));
    sim_power_on(primary);
    sim_run(&sim, 70000);
    assert_false(slow_has_the_commits(&sim));
    assert_string_equal(agent_self(primary->agent)->reason_code, "repair_awaits_copy");
}

static void test_a_rewind_waits_for_the_slow_standby(void **state)
{
    (void)state;
    reboot_the_primary_in_a_job(NULL);
    finish();
    reboot_the_primary_in_a_job("{\"synchronous_mode_strict\": true}");
    finish();
}

static void test_the_waiting_member_takes_over_from_a_lost_successor(void **state)
{
    char command[2 * NAME_LEN];

    (void)state;
    reboot_the_primary_in_a_job(NULL);
    sim_power_off(fast);
    sim_run(&sim, SOON_MS * 3);
    snprintf(command, sizeof(command), "failover --candidate %s", primary->name);
    assert_true(advises(command));
    assert_true(sim_request(primary, REQUEST_FAILOVER, "", primary->name));
    sim.clients.forgiven = false;
    assert_true(sim_until(&sim, LONG_MS, sim_writable));
    assert_ptr_equal(sim_primary(&sim), primary);
    assert_int_equal(sim_clients_missing(&sim, &primary->pg), 0);
    finish();
}

static bool former_primary_follows(struct sim *s)
{
    (void)s;
    return sim_follows(primary, fast);
}

static void test_a_rewind_goes_ahead_without_another_standby(void **state)
{
    (void)state;
    reboot_the_primary_in_a_job(NULL);
    sim_power_off(slow);
    assert_true(sim_until(&sim, SOON_MS * 3, former_primary_follows));
    finish();
}

static void test_two_members_are_recreated_in_turn(void **state)
{
    char errmsg[ERRMSG_LEN];

    (void)state;
    start(SYNC_QUORUM, 0, NULL);
    assert_int_equal(agent_reinitialize(fast->agent, false, false, errmsg), 0);
    assert_int_equal(agent_reinitialize(slow->agent, false, false, errmsg), 0);
    sim_touch(fast);
    sim_touch(slow);
    for (unsigned i = 0; i < 900; i++) {
        sim_run(&sim, 100);
        assert_true(fast->pg.data.kind == PG_DATA_USED || slow->pg.data.kind == PG_DATA_USED);
    }
    finish();
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_commits_wait_while_both_standbys_are_away),
        cmocka_unit_test(test_a_pair_and_an_explicit_choice_go_on_alone),
        cmocka_unit_test(test_a_tag_takes_a_member_out_of_the_count),
        cmocka_unit_test(test_one_disk_is_accepted_until_the_first_standby_is_back),
        cmocka_unit_test(test_a_member_is_removed_while_commits_wait),
        cmocka_unit_test(test_the_last_standby_is_not_recreated),
        cmocka_unit_test(test_a_rewind_waits_for_the_slow_standby),
        cmocka_unit_test(test_the_waiting_member_takes_over_from_a_lost_successor),
        cmocka_unit_test(test_a_rewind_goes_ahead_without_another_standby),
        cmocka_unit_test(test_two_members_are_recreated_in_turn),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
