/* Rolling restarts and turns in whole clusters. The simulator checks every property at each step, above all that
 * members restart one at a time (S38). */

#include "effort.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "sim_check.h"
#include "sim_members.h"
#include "sim_procedure.h"
#include "sim_run.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { LONG_MS = 400000, NODES = 3, CHANGES = 10 /* of the record, from the start of a rolling restart to its end */ };

static struct sim sim;
static uint64_t lives[NODES], version, first_epoch;

static void start(uint64_t seed, const char *patch)
{
    sim_init(&sim, seed, NODES, 3);
    sim.trace = getenv("SIM_TRACE") != NULL;
    assert_true(sim_until(&sim, LONG_MS, sim_complete));
    assert_true(sim_configure(sim_primary(&sim), patch));
    sim_run(&sim, 5000);
    for (unsigned i = 0; i < NODES; i++)
        lives[i] = sim.nodes[i].pg.life;
    version = 0;
    first_epoch = sim_check_epoch(&sim);
}

/* As the node knows them that has applied most. */
static const struct state_procedures *procedures(void)
{
    static const struct state_procedures none;
    const struct state_procedures *newest = &none;

    for (unsigned i = 0; i < NODES; i++) {
        if (sim.nodes[i].agent_up && dcs_state(sim.nodes[i].dcs)->procedures.version > newest->version)
            newest = &dcs_state(sim.nodes[i].dcs)->procedures;
    }
    return newest;
}

static bool changed(struct sim *s)
{
    (void)s;
    return procedures()->version > version;
}

static bool ended(struct sim *s)
{
    (void)s;
    return procedures()->version >= version && procedures()->nr > 0 && state_running_procedure(procedures()) == NULL;
}

static void await(bool (*condition)(struct sim *s))
{
    bool reached = sim_until(&sim, LONG_MS, condition);

    assert_string_equal(sim.failure, "");
    assert_true(reached);
}

static void await_changes(unsigned n)
{
    for (unsigned i = 0; i < n; i++) {
        await(changed);
        version = procedures()->version;
    }
}

static unsigned restarted(void)
{
    unsigned n = 0;

    for (unsigned i = 0; i < NODES; i++)
        n += sim.nodes[i].pg.life != lives[i];
    return n;
}

static bool one_at_a_time(struct sim *s)
{
    unsigned down = 0;

    for (unsigned i = 0; i < NODES; i++)
        down += s->nodes[i].pg.facts.run != PG_RUN_UP;
    assert_in_range(down, 0, 1);
    return ended(s) && restarted() == NODES;
}

static void finish(void)
{
    await(sim_healthy);
    sim_close(&sim);
}

static void test_each_member_restarts_once(void **state)
{
    struct sim_node *primary;

    (void)state;
    start(1, "{\"synchronous_mode\": \"quorum\"}");
    primary = sim_primary(&sim);
    assert_true(sim_rolling_restart(&sim.nodes[0], "{}"));
    assert_true(sim_rolling_restart(&sim.nodes[1], "{}"));
    await(one_at_a_time);
    assert_int_equal(procedures()->nr, 1);
    assert_int_equal(procedures()->list[0].state, PROCEDURE_SUCCEEDED);
    assert_ptr_not_equal(sim_primary(&sim), primary);
    for (unsigned i = 0; i < NODES; i++)
        assert_int_equal(sim.nodes[i].pg.life, lives[i] + 1);
    finish();
}

static void test_scheduled_restarts_take_turns(void **state)
{
    (void)state;
    start(2, "{\"synchronous_mode\": true}");
    for (unsigned i = 0; i < NODES; i++)
        assert_true(sim_schedule_restart(&sim.nodes[i], 1000));
    await(one_at_a_time);
    assert_int_equal(procedures()->nr, NODES);
    finish();
}

static void test_scheduled_restart_waits_for_a_rolling_one(void **state)
{
    struct sim_node *first, *second;
    char arguments[160];

    (void)state;
    start(3, "{\"synchronous_mode\": \"quorum\"}");
    first = &sim.nodes[(sim_primary(&sim)->index + 1) % NODES];
    second = &sim.nodes[(first->index + 1) % NODES];
    snprintf(arguments, sizeof(arguments), "{\"members\": [\"%s\", \"%s\"]}", first->name, sim_primary(&sim)->name);
    assert_true(sim_rolling_restart(first, arguments));
    await_changes(3);
    assert_true(sim_schedule_restart(second, 1));
    await(one_at_a_time);
    assert_int_equal(procedures()->nr, 2);
    assert_int_equal(procedures()->list[0].state, PROCEDURE_SUCCEEDED);
    finish();
}

static void declare_slot(void)
{
    sim.setup.slots = true; /* wal_level is logical from now on */
    sim_run(&sim, 5000);
    assert_true(sim_configure(sim_primary(&sim), "{\"slots\": {\"cdc\": {\"type\": \"logical\", "
                                                 "\"database\": \"app\", \"plugin\": \"pgoutput\"}}}"));
}

static bool standbys_restarted(struct sim *s)
{
    return ended(s) && restarted() == NODES - 1;
}

/* They do not raise the command format, which would end the way back to the last release. */
static void test_restarts_for_slots_take_turns_once_there_are_procedures(void **state)
{
    (void)state;
    start(4, "{\"synchronous_mode\": \"quorum\"}");
    declare_slot();
    sim_run(&sim, 60000);
    assert_int_equal(restarted(), NODES - 1);
    assert_int_equal(procedures()->nr, 0);
    finish();

    start(4, "{\"synchronous_mode\": \"quorum\"}");
    assert_true(sim_rolling_restart(&sim.nodes[0], "{\"pending\": true}"));
    await(ended);
    declare_slot();
    await(standbys_restarted);
    assert_int_equal(procedures()->nr, NODES);
    assert_int_equal(procedures()->list[NODES - 1].state, PROCEDURE_SUCCEEDED);
    finish();
}

/* As the command does: the request is repeated if it meets a step. */
static bool canceled(struct sim *s)
{
    static uint64_t asked_ms;

    if (s->world.now_ms != asked_ms && procedures()->list[0].request[0] == '\0')
        sim_cancel_procedure(sim_raft_leader(s));
    asked_ms = s->world.now_ms;
    return procedures()->list[0].request[0] != '\0' || ended(s);
}

static void test_cancel_at_every_step(void **state)
{
    (void)state;
    for (unsigned changes = 1; changes < CHANGES - 1; changes++) {
        unsigned done;

        start(changes, "{\"synchronous_mode\": \"quorum\"}");
        assert_true(sim_rolling_restart(sim_raft_leader(&sim), "{}"));
        await_changes(changes);
        await(canceled);
        await(ended);
        assert_int_equal(procedures()->list[0].state, PROCEDURE_CANCELED);
        done = restarted();
        assert_in_range(done, 0, (changes + 1) / 2);
        sim_run(&sim, 20000);
        assert_int_equal(restarted(), done);
        finish();
    }
}

enum loss { LOSS_AGENT, LOSS_HOST, LOSS_HOST_FOR_LONG, LOSS_ALL_HOSTS, LOSSES };

static void lose(struct sim_node *n, enum loss loss)
{
    uint64_t epoch;

    if (loss == LOSS_AGENT) {
        sim_kill_agent(n);
        sim_run(&sim, 500);
        sim_start_agent(n);
        return;
    }
    for (unsigned i = 0; i < NODES; i++) {
        if (i == n->index || loss == LOSS_ALL_HOSTS)
            sim_power_off(&sim.nodes[i]);
    }
    epoch = sim_check_epoch(&sim);
    sim_run(&sim, loss == LOSS_HOST ? 2000 : 40000);
    if (loss == LOSS_HOST_FOR_LONG) {
        /* The failover has not waited. A primary that is lost right after its promotion may have no successor. */
        assert_true(sim_writable(&sim) || epoch > first_epoch);
        await(ended);
    }
    for (unsigned i = 0; i < NODES; i++) {
        if (!sim.nodes[i].up)
            sim_power_on(&sim.nodes[i]);
    }
}

/* The procedure ends whichever node is lost, when a step is recorded or while it is carried out (L13). */
static void test_loss_at_every_step(void **state)
{
    static const char *const patches[] = {"{\"synchronous_mode\": \"quorum\"}", "{\"synchronous_mode\": false}"};
    static const uint64_t delays_ms[] = {0, 30, 300};
    unsigned runs = 0, succeeded = 0;

    (void)state;
    for (unsigned i = 0; i < (CHANGES - 1) * NODES * LOSSES * 3; i++) {
        enum loss loss = i / NODES % LOSSES;

        start(i + 1, patches[i / NODES / LOSSES / 3 % 2 == i % 2]);
        assert_true(sim_rolling_restart(&sim.nodes[0], "{}"));
        await_changes(i / NODES / LOSSES / 3 + 1);
        sim_run(&sim, delays_ms[i / NODES / LOSSES % 3]);
        lose(&sim.nodes[i % NODES], loss);
        await(ended);
        if (procedures()->list[0].state == PROCEDURE_SUCCEEDED)
            assert_int_equal(restarted(), NODES);
        else if (loss == LOSS_AGENT)
            fail_msg("case %u: %s", i, procedures()->list[0].log);
        succeeded += procedures()->list[0].state == PROCEDURE_SUCCEEDED;
        runs++;
        finish();
    }
    assert_in_range(succeeded, runs / 2, runs - 1);
}

/* The plans of the simulator's seeds, with procedures started, scheduled and canceled among their faults. */
static void test_among_random_faults(void **state)
{
    static const enum sim_fault orders[] = {SIM_FAULT_ROLLING_RESTART, SIM_FAULT_SCHEDULE_RESTART,
                                            SIM_FAULT_ROLLING_RESTART, SIM_FAULT_CANCEL_PROCEDURE};
    const char *seeds = getenv("PROCEDURE_SEEDS");
    static struct sim_outcome outcome;
    uint64_t last_seed = seeds != NULL ? strtoull(seeds, NULL, 10) : effort(4);

    (void)state;
    for (uint64_t seed = 1; seed <= last_seed; seed++) {
        struct sim_plan plan;
        size_t drawn;

        sim_plan_draw(&plan, seed);
        drawn = plan.items_nr;
        for (size_t i = 0; i < drawn && i < 40; i++) {
            uint64_t at_ms = plan.items[2 * i].at_ms, early_ms = seed * i * 37 % 1500;

            sim_plan_add(&plan, &(struct sim_item){.at_ms = at_ms > early_ms ? at_ms - early_ms : 0,
                                                   .fault = orders[i % 4],
                                                   .target = i % 3 == 0 ? SIM_PRIMARY : SIM_STANDBY});
        }
        sim_run_plan(&plan, false, &outcome);
        if (outcome.failure[0] != '\0') {
            sim_plan_print(&plan, stderr);
            fail_msg("seed %u: %s", (unsigned)seed, outcome.failure);
        }
        sim_plan_close(&plan);
    }
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_member_restarts_once),
        cmocka_unit_test(test_scheduled_restarts_take_turns),
        cmocka_unit_test(test_scheduled_restart_waits_for_a_rolling_one),
        cmocka_unit_test(test_restarts_for_slots_take_turns_once_there_are_procedures),
        cmocka_unit_test(test_cancel_at_every_step),
        cmocka_unit_test(test_loss_at_every_step),
        cmocka_unit_test(test_among_random_faults),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
