/* The switchover from a primary that refuses new sessions (S72). The simulator checks every property at each step,
 * above all that a switchover loses no commit (S20). The tests publish the outcomes of the trials. */

#include "effort.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "sim_check.h"
#include "sim_members.h"
#include "sim_run.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { NODES = 3, WAIT_S = 40, TICK_MS = 250 };

#define ON "{\"session_switchover\": true, \"synchronous_mode\": \"quorum\"}"

static struct sim sim;
static struct {
    uint64_t life; /* a restart repairs it */
    enum session_state state;
} faults[NODES];

static void run_ms(uint64_t ms)
{
    for (uint64_t passed_ms = 0; passed_ms < ms; passed_ms += TICK_MS) {
        for (struct sim_node *n = sim.nodes; n < sim.nodes + NODES; n++) {
            enum session_state state = faults[n->index].life == n->pg.life ? faults[n->index].state : SESSION_WORKS;

            if (n->agent_up)
                agent_publish_trials(n->agent, NULL, n->pg.facts.run == PG_RUN_UP ? state : SESSION_UNKNOWN);
        }
        sim_run(&sim, TICK_MS);
        assert_string_equal(sim.failure, "");
    }
}

static void run(unsigned seconds)
{
    run_ms(seconds * UINT64_C(1000));
}

static struct sim_node *start(uint64_t seed, const char *patch)
{
    sim_init(&sim, seed, NODES, 3);
    sim.trace = getenv("SIM_TRACE") != NULL;
    memset(faults, 0, sizeof(faults));
    assert_true(sim_until(&sim, 400000, sim_complete));
    assert_true(sim_configure(sim_primary(&sim), patch));
    run(5);
    return sim_primary(&sim);
}

static void refuse(struct sim_node *n, enum session_state state)
{
    faults[n->index].life = n->pg.life;
    faults[n->index].state = state;
}

static struct sim_node *standby(const struct sim_node *primary, unsigned nth)
{
    return &sim.nodes[(primary->index + nth) % NODES];
}

static const struct state_procedures *procedures(void)
{
    return &dcs_state(sim_primary(&sim)->dcs)->procedures;
}

static void expect_no_attempt(struct sim_node *primary)
{
    run(WAIT_S);
    assert_ptr_equal(sim_primary(&sim), primary);
    assert_int_equal(procedures()->nr, 0);
}

static void test_successor_accepts_sessions(void **state)
{
    (void)state;
    for (unsigned good = 1; good < NODES; good++) {
        struct sim_node *primary = start(good, good == 1 ? ON : "{\"synchronous_mode\": false}");

        refuse(standby(primary, 1), SESSION_LOST);
        refuse(standby(primary, 2), SESSION_FAILS);
        run(3); /* they try again as soon as the primary's session fails */
        refuse(primary, SESSION_LOST);
        expect_no_attempt(primary);
        refuse(standby(primary, good), SESSION_WORKS);
        run(WAIT_S);
        assert_ptr_equal(sim_primary(&sim), standby(primary, good));
        assert_int_equal(procedures()->list[0].state, PROCEDURE_SUCCEEDED);
        assert_true(sim_healthy(&sim));
        sim_close(&sim);
    }
}

static void test_only_when_allowed(void **state)
{
    struct sim_node *primary = start(3, ON);

    (void)state;
    refuse(primary, SESSION_FAILS);
    expect_no_attempt(primary);
    assert_true(sim_configure(primary, "{\"session_switchover\": null}"));
    run(1);
    refuse(primary, SESSION_LOST);
    expect_no_attempt(primary);
    assert_true(sim_configure(primary, "{\"session_switchover\": true, \"pause\": true}"));
    expect_no_attempt(primary);
    assert_true(sim_configure(primary, "{\"pause\": null}"));
    run(WAIT_S);
    assert_ptr_not_equal(sim_primary(&sim), primary);
    sim_close(&sim);
}

static void test_once_an_hour(void **state)
{
    struct sim_node *primary = start(4, ON);

    (void)state;
    refuse(primary, SESSION_LOST);
    run(WAIT_S);
    for (unsigned i = 0; i < NODES; i++)
        sim_power_off(&sim.nodes[i]);
    for (unsigned i = 0; i < NODES; i++)
        sim_power_on(&sim.nodes[i]);
    run(2 * WAIT_S);
    primary = sim_primary(&sim);
    refuse(primary, SESSION_LOST);
    for (unsigned i = 0; i < NODES; i++)
        sim.nodes[i].wall_jump_us += INT64_C(3400000000);
    run(WAIT_S);
    assert_ptr_equal(sim_primary(&sim), primary);
    assert_int_equal(procedures()->nr, 1);
    run(2 * WAIT_S);
    assert_ptr_not_equal(sim_primary(&sim), primary);
    assert_int_equal(procedures()->nr, 2);
    sim_close(&sim);
}

static void test_loss_at_any_moment(void **state)
{
    (void)state;
    for (unsigned seed = 0; seed < effort(12); seed++) {
        struct sim_node *primary = start(10 + seed, ON), *lost = standby(primary, seed % NODES);

        refuse(primary, SESSION_LOST);
        run_ms((uint64_t)(1 + seed / NODES % 8) * 2 * TICK_MS);
        sim_power_off(lost);
        run(10);
        sim_power_on(lost);
        run(2 * WAIT_S);
        assert_true(sim_healthy(&sim));
        assert_null(state_running_procedure(procedures()));
        assert_in_range(procedures()->nr, 0, 1);
        sim_close(&sim);
    }
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_successor_accepts_sessions),
        cmocka_unit_test(test_only_when_allowed),
        cmocka_unit_test(test_once_an_hour),
        cmocka_unit_test(test_loss_at_any_moment),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
