/* The switch to the safe defaults (S270). The simulator checks every other property at each step. */

#include "effort.h"
#include "pgquorum/base/json.h"
#include "sim_defaults.h"
#include "sim_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

enum { SETTLE_MS = 8000, MINUTE = 60000 };

static struct sim sim;

static void run(uint64_t ms)
{
    sim_run(&sim, ms);
    if (sim.failure[0] != '\0')
        fail_msg("seed %u: %s", (unsigned)sim.setup.seed, sim.failure);
}

static void await(bool (*done)(struct sim *s))
{
    if (!sim_until(&sim, MINUTE, done))
        fail_msg("seed %u: not reached: %s", (unsigned)sim.setup.seed, sim.failure);
}

static const struct state *state(void)
{
    return dcs_state(sim_primary(&sim)->dcs);
}

static const struct dynconf *in_use(void)
{
    return agent_dynconf(sim_primary(&sim)->agent);
}

static void configure(const char *patch)
{
    assert_true(sim_configure(sim_primary(&sim), patch));
    run(SETTLE_MS);
}

static void start(unsigned seed, unsigned nodes, bool is_new)
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.seed = seed;
    setup.nodes = nodes;
    setup.origins = is_new;
    sim_open(&sim, &setup);
    await(sim_complete);
}

/* As release 0.8.0 runs Patroni's files. */
static void start_asynchronous(unsigned seed, unsigned nodes)
{
    start(seed, nodes, false);
    configure("{\"synchronous_mode\": null, \"boot_timeout\": null}");
    assert_int_equal(in_use()->sync_mode, SYNC_OFF);
    assert_int_equal(in_use()->boot_timeout_ms, 0);
    assert_false(state()->sync.active);
}

static void upgrade(void)
{
    sim_withhold_safe_defaults(false);
    run(SETTLE_MS);
}

static void test_a_new_cluster_switches_before_its_first_configuration(void **unused)
{
    (void)unused;
    start(1, 3, true);
    assert_true(state()->safe_defaults);
    assert_true(state()->config.version > 0 && state()->config_old_nr == 0);
    assert_null(json_object_get(in_use()->document, "boot_timeout"));
    assert_int_equal(in_use()->boot_timeout_ms, 30000);
    sim_close(&sim);
}

static void test_an_upgrade_turns_the_mode_on_and_stores_nothing(void **unused)
{
    uint64_t version;

    (void)unused;
    start_asynchronous(2, 3);
    version = state()->config.version;
    upgrade();
    assert_true(state()->safe_defaults);
    assert_int_equal(state()->config.version, version);
    assert_int_equal(state()->sync.standbys_nr, 2);
    for (unsigned i = 0; i < sim.nodes_nr; i++) {
        assert_int_equal(agent_dynconf(sim.nodes[i].agent)->sync_mode, SYNC_QUORUM);
        assert_int_equal(agent_dynconf(sim.nodes[i].agent)->boot_timeout_ms, 30000);
    }
    sim_add_node(&sim, false); /* it has no record of its formats for a while */
    for (unsigned step = 0; step < 100; step++) {
        run(50);
        assert_int_equal(in_use()->sync_mode, SYNC_QUORUM);
    }
    sim_close(&sim);
}

static bool has_switched(struct sim *s)
{
    return sim_primary(s) != NULL && dcs_state(sim_primary(s)->dcs)->safe_defaults;
}

/* The cluster could fail over before the switch, and can at each moment after it. */
static void test_a_primary_that_is_lost_in_the_switch_has_a_successor(void **unused)
{
    (void)unused;
    for (unsigned seed = 0; seed < effort(24); seed++) {
        start_asynchronous(100 + seed, 3);
        sim_withhold_safe_defaults(false);
        await(has_switched);
        run((uint64_t)seed * seed * 2);
        assert_true(!state()->sync.active || state()->sync.standbys_nr > state()->sync.quorum);
        sim_power_off(sim_primary(&sim));
        await(sim_writable);
        run(SETTLE_MS);
        assert_int_equal(state()->sync.standbys_nr, 1);
        sim_close(&sim);
    }
}

/* A standby that returns may lack commits that were acknowledged under the default, and must not be elected. */
static void test_a_primary_without_standbys_records_that_at_once(void **unused)
{
    (void)unused;
    start_asynchronous(3, 1);
    upgrade();
    assert_true(state()->sync.active);
    sim_close(&sim);
}

static void test_the_switch_waits_for_the_end_of_a_pause(void **unused)
{
    (void)unused;
    start_asynchronous(4, 3);
    configure("{\"pause\": true}");
    upgrade();
    assert_false(state()->safe_defaults);
    configure("{\"pause\": null}");
    assert_true(state()->safe_defaults && state()->sync.active);
    sim_close(&sim);
}

static void test_a_dormant_setting_keeps_the_mode_off(void **unused)
{
    static const char *const dormant[] = {
        "{\"synchronous_mode_strict\": true}",
        "{\"synchronous_node_count\": 2}",
        "{\"postgresql\": {\"parameters\": {\"synchronous_commit\": \"Remote_Apply\"}}}",
    };

    (void)unused;
    for (unsigned i = 0; i < LENGTH_OF(dormant); i++) {
        start_asynchronous(5 + i, 3);
        configure(dormant[i]);
        upgrade();
        assert_true(state()->safe_defaults);
        assert_true(json_is_false(json_object_get(in_use()->document, "synchronous_mode")));
        assert_int_equal(state()->sync.version, 0);
        assert_int_equal(in_use()->boot_timeout_ms, 30000);

        configure("{\"synchronous_mode\": null}"); /* the primary decides only once */
        assert_int_equal(in_use()->sync_mode, SYNC_QUORUM);
        sim_close(&sim);
    }
}

static void keep_outcome(void *ctx, int err, uint64_t index, const char *reason)
{
    (void)index;
    (void)reason;
    *(int *)ctx = err;
}

static void test_the_switch_fails_after_a_change_of_the_configuration(void **unused)
{
    struct command stale = {.type = COMMAND_SAFE_DEFAULTS};
    int outcome = 0;

    (void)unused;
    start_asynchronous(9, 3);
    stale.safe_defaults.config_version = state()->config.version;
    configure("{\"synchronous_mode_strict\": true}");
    assert_int_equal(dcs_propose(sim_primary(&sim)->dcs, &stale, 1000, keep_outcome, &outcome), 0);
    sim_touch(sim_primary(&sim));
    run(2000);
    assert_int_equal(outcome, ERR_REJECTED);
    assert_false(state()->safe_defaults);
    sim_close(&sim);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_new_cluster_switches_before_its_first_configuration),
        cmocka_unit_test(test_an_upgrade_turns_the_mode_on_and_stores_nothing),
        cmocka_unit_test(test_a_primary_that_is_lost_in_the_switch_has_a_successor),
        cmocka_unit_test(test_a_primary_without_standbys_records_that_at_once),
        cmocka_unit_test(test_the_switch_waits_for_the_end_of_a_pause),
        cmocka_unit_test(test_a_dormant_setting_keeps_the_mode_off),
        cmocka_unit_test(test_the_switch_fails_after_a_change_of_the_configuration),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
