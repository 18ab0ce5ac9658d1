/* Turns to reboot (S77, L24) and the maintenance window (S78), in whole clusters. */

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/text.h"
#include "sim_command.h"
#include "sim_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

enum { LONG_MS = 400000, TICK_MS = 100, HOUR_S = 3600 };

#define QUORUM "{\"synchronous_mode\": \"quorum\"}"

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

static void start(uint64_t seed, unsigned nodes, bool witness, const char *patch)
{
    sim_init(&sim, seed, nodes, 3);
    sim.trace = getenv("SIM_TRACE") != NULL;
    if (witness) {
        sim_kill_agent(&sim.nodes[0]);
        sim_set_role(&sim.nodes[0], MEMBER_WITNESS);
        sim_start_agent(&sim.nodes[0]);
    }
    await(sim_complete);
    assert_true(sim_configure(sim_primary(&sim), patch));
    run(5000);
}

static void give(struct sim_node *n, const char *name)
{
    unsigned command = 0;

    while (!same_text(sim_command_name(command), name))
        command++;
    (void)sim_command_give(n, command);
}

static const struct state_procedures *procedures(void)
{
    return &dcs_state(sim_raft_leader(&sim)->dcs)->procedures;
}

static const struct state_procedure *turn(void)
{
    return procedure_newest(procedures(), PROCEDURE_REBOOT, false);
}

static struct sim_node *standby(unsigned after)
{
    return &sim.nodes[(sim_primary(&sim)->index + after) % sim.nodes_nr];
}

static bool told(struct sim *s)
{
    return s->reboot.told != NULL;
}

static bool turn_ended(struct sim *s)
{
    return sim_raft_leader(s) != NULL && turn() != NULL && turn()->state > PROCEDURE_PARKED;
}

/* Each host asks all the time, and does not even wait for `may-stop`. */
static void test_all_hosts_at_once(void **state)
{
    static const char *const patches[] = {QUORUM, "{\"synchronous_mode\": true}", "{\"synchronous_mode\": false}"};

    (void)state;
    for (unsigned seed = 1; seed <= 6; seed++) {
        bool rebooted[3] = {false};

        start(seed, 3, seed > 3, patches[seed % 3]);
        for (uint64_t passed_ms = 0; sim.reboot.done < 3 || told(&sim); passed_ms += TICK_MS) {
            assert_in_range(passed_ms, 0, 120000);
            if (told(&sim) && !rebooted[sim.reboot.told->index]) {
                for (struct sim_node *n = sim.nodes; n < sim.nodes + 3; n++)
                    assert_true(n == sim.reboot.told || sim_follows(n, sim_primary(&sim)));
                rebooted[sim.reboot.told->index] = true;
            }
            for (unsigned i = 0; i < 3; i++) {
                if (!rebooted[i] && sim.nodes[i].agent_up)
                    give(&sim.nodes[i], "reboot");
            }
            run(TICK_MS);
        }
        assert_true(sim_healthy(&sim));
        assert_int_equal(procedures()->nr, 3);
        sim_close(&sim);
    }
}

static void test_no_turn_while_a_member_is_down(void **state)
{
    struct sim_node *asking;

    (void)state;
    start(1, 3, false, QUORUM);
    asking = standby(1);
    sim_power_off(standby(2));
    run(10000);
    give(asking, "reboot");
    await(turn_ended);
    assert_int_equal(turn()->state, PROCEDURE_FAILED);
    assert_int_equal(sim.reboot.id, 0);
    sim_close(&sim);
}

/* The shutdown is delayed, and meanwhile the agent is replaced or PostgreSQL restarts. */
static void test_only_a_reboot_ends_the_turn(void **state)
{
    (void)state;
    for (unsigned agent = 0; agent < 2; agent++) {
        struct sim_node *n;

        start(2, 3, false, QUORUM);
        n = standby(1);
        give(n, "reboot");
        await(told);
        sim.reboot.due_ms += 30000;
        if (agent) {
            sim_kill_agent(n);
            sim_start_agent(n);
        } else {
            assert_true(sim_restart(n));
        }
        run(25000);
        assert_int_equal(turn()->state, PROCEDURE_PARKED);
        await(turn_ended);
        assert_int_equal(turn()->state, PROCEDURE_SUCCEEDED);
        sim_close(&sim);
    }
}

static void test_a_host_that_never_returns(void **state)
{
    struct sim_node *lost, *primary;

    (void)state;
    start(3, 5, false, QUORUM);
    lost = standby(1);
    give(lost, "reboot");
    await(told);
    sim_power_off(lost);
    run(60000);
    give(standby(2), "reboot");
    primary = sim_primary(&sim);
    sim_power_off(primary);
    run(30000);
    assert_true(sim_writable(&sim));
    sim_power_on(primary);
    run(30000);
    assert_int_equal(turn()->state, PROCEDURE_PARKED);
    assert_string_equal(turn()->member, lost->name);
    give(primary, "reboot-cancel");
    await(turn_ended);
    assert_int_equal(turn()->state, PROCEDURE_CANCELED);
    sim_close(&sim);
}

static void test_no_reboot_if_the_switchover_fails(void **state)
{
    struct sim_node *primary;

    (void)state;
    start(4, 3, false, QUORUM);
    primary = sim_primary(&sim);
    give(primary, "reboot");
    while (dcs_state(primary->dcs)->request.id == 0)
        assert_true(sim_step(&sim, sim.world.now_ms + TICK_MS));
    for (unsigned after = 1; after < 3; after++)
        assert_true(sim_pg_fault(&sim.nodes[(primary->index + after) % 3].pg, SIM_PG_FREEZE_ALL, 60000));
    await(turn_ended);
    assert_int_equal(turn()->state, PROCEDURE_FAILED);
    assert_int_equal(sim.reboot.id, 0);
    sim_close(&sim);
}

/* ---- the maintenance window ---- */

/* `now_s` and the result count from a Sunday's midnight. -1: it is closed. */
static int64_t opened(const char *window, int64_t now_s)
{
    const int64_t sunday_s = 1798329600;
    char text[REASON_LEN], errmsg[ERRMSG_LEN];
    struct dynconf d;
    uint64_t at_us;

    snprintf(text, sizeof(text), "{\"maintenance_window\": %s}", window);
    if (dynconf_parse(text, strlen(text), &d, NULL, errmsg) != 0)
        return -2;
    at_us = window_opened_us(&d, (uint64_t)(sunday_s + now_s) * 1000000);
    dynconf_close(&d);
    return at_us != 0 ? (int64_t)(at_us / 1000000) - sunday_s : -1;
}

static void test_when_the_window_is_open(void **state)
{
    static const char *const wrong[] = {"\"\"",
                                        "true",
                                        "\"Sun\"",
                                        "\"03:00\"",
                                        "\"03:00-03:00\"",
                                        "\"03:00-24:00\"",
                                        "\"Mon-Fri 03:00-05:00\"",
                                        "\"03:00-05:00 CET\""};

    (void)state;
    assert_int_equal(opened("null", 0), -1);
    assert_int_equal(opened("\"Sun 03:00-05:00\"", 3 * HOUR_S - 1), -1);
    assert_int_equal(opened("\"Sun 03:00-05:00\"", 3 * HOUR_S), 3 * HOUR_S);
    assert_int_equal(opened("\"Sun 03:00-05:00\"", 5 * HOUR_S), -1);
    assert_int_equal(opened("\"Sun 03:00-05:00\"", 28 * HOUR_S), -1);
    assert_int_equal(opened("\"3:00-5:00\"", 28 * HOUR_S), 27 * HOUR_S);
    assert_int_equal(opened("\"saturday, Mon 23:30-01:00\"", 48 * HOUR_S), 47 * HOUR_S + 1800);
    assert_int_equal(opened("\"Sat,Mon 23:30-01:00\"", 24 * HOUR_S), -1);
    for (size_t i = 0; i < sizeof(wrong) / sizeof(wrong[0]); i++)
        assert_int_equal(opened(wrong[i], 0), -2);
}

/* A restart is pending until a member's PostgreSQL has another life than in `lives`. Returns how many still wait. */
static unsigned run_pending(const uint64_t lives[3], uint64_t ms)
{
    unsigned pending = 0;

    for (uint64_t passed_ms = 0; passed_ms < ms; passed_ms += TICK_MS) {
        pending = 0;
        for (struct sim_node *n = sim.nodes; n < sim.nodes + 3; n++)
            pending += n->pg.facts.pending_restart = n->pg.life == lives[n->index];
        run(TICK_MS);
    }
    return pending;
}

static void open_window(int in_hours)
{
    struct sim_node *n = sim_primary(&sim);
    int hour = (int)(n->clock.wall_us(n->clock.ctx) / 1000000 / HOUR_S % 24) + 24 + in_hours;
    char patch[REASON_LEN];

    snprintf(patch, sizeof(patch), "{\"maintenance_window\": \"%d:00-%d:00\"}", hour % 24, (hour + 2) % 24);
    assert_true(sim_configure(n, patch));
}

static void test_window_restarts_only_a_cluster_at_rest(void **state)
{
    uint64_t lives[3];
    struct sim_node *away;

    (void)state;
    start(5, 3, false, QUORUM);
    for (unsigned i = 0; i < 3; i++)
        lives[i] = sim.nodes[i].pg.life;
    open_window(5);
    assert_int_equal(run_pending(lives, 20000), 3);
    away = standby(1);
    sim_kill_agent(away);
    run(10000);
    open_window(0);
    assert_int_equal(run_pending(lives, 20000), 3);
    assert_int_equal(procedures()->nr, 0);
    sim_start_agent(away);
    assert_int_equal(run_pending(lives, 60000), 0);
    assert_int_equal(procedures()->nr, 1);
    assert_int_equal(procedures()->list[0].state, PROCEDURE_SUCCEEDED);
    sim_close(&sim);
}

/* Plays the part of own_restart.c and of the supervisor. Returns how many agents still are in `lives`. */
static unsigned run_outdated_agents(const uint64_t lives[3], const struct sim_node *refusing, uint64_t ms)
{
    unsigned outdated = 0;

    for (uint64_t passed_ms = 0; passed_ms < ms; passed_ms += TICK_MS) {
        outdated = 0;
        for (struct sim_node *n = sim.nodes; n < sim.nodes + 3; n++) {
            struct self_report report = {.agent_library_replaced = n->lives == lives[n->index]};

            outdated += report.agent_library_replaced;
            if (!n->agent_up)
                continue;
            agent_publish_self_report(n->agent, &report);
            n->touched = true;
            if (!agent_begin_own_restart(n->agent))
                continue;
            assert_true(sim_complete(&sim));
            if (n == refusing) {
                agent_own_restart_failed(n->agent, "no supervisor");
                continue;
            }
            sim_kill_agent(n);
            run(300);
            sim_start_agent(n);
        }
        run(TICK_MS);
    }
    return outdated;
}

static void test_window_restarts_agents_one_at_a_time(void **state)
{
    (void)state;
    for (unsigned variant = 0; variant < 4; variant++) {
        bool witness = variant % 2 == 1, refused = variant >= 2;
        struct sim_node *primary, *other;
        uint64_t lives[3], server;

        start(5 + variant, 3, witness, QUORUM);
        primary = sim_primary(&sim);
        server = primary->pg.life;
        for (unsigned i = 0; i < 3; i++)
            lives[i] = sim.nodes[i].lives;
        open_window(5);
        assert_int_equal(run_outdated_agents(lives, NULL, 10000), 3);
        other = sim.nodes + (primary->index == 1 ? 2 : 1);
        open_window(0);
        assert_int_equal(run_outdated_agents(lives, refused ? other : NULL, 60000), refused);
        assert_int_equal(procedures()->nr, 1);
        assert_int_equal(procedures()->list[0].state, refused ? PROCEDURE_FAILED : PROCEDURE_SUCCEEDED);
        assert_true(sim_primary(&sim) == primary && primary->pg.life == server);
        sim_close(&sim);
    }
}

static void test_window_restarts_no_agent_beside_a_lost_witness(void **state)
{
    uint64_t lives[3];

    (void)state;
    start(5, 3, true, QUORUM);
    for (unsigned i = 0; i < 3; i++)
        lives[i] = sim.nodes[i].lives;
    lives[0] = UINT64_MAX; /* the witness is up to date, or the next turn could be its own */
    open_window(0);
    while (sim.nodes[1].lives == lives[1] && sim.nodes[2].lives == lives[2]) {
        assert_true(sim.world.now_ms < LONG_MS);
        (void)run_outdated_agents(lives, NULL, TICK_MS);
    }
    sim_kill_agent(&sim.nodes[0]);
    run(3000);
    assert_int_equal(run_outdated_agents(lives, NULL, 60000), 1);
    sim_close(&sim);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_all_hosts_at_once),
        cmocka_unit_test(test_no_turn_while_a_member_is_down),
        cmocka_unit_test(test_only_a_reboot_ends_the_turn),
        cmocka_unit_test(test_a_host_that_never_returns),
        cmocka_unit_test(test_no_reboot_if_the_switchover_fails),
        cmocka_unit_test(test_when_the_window_is_open),
        cmocka_unit_test(test_window_restarts_only_a_cluster_at_rest),
        cmocka_unit_test(test_window_restarts_agents_one_at_a_time),
        cmocka_unit_test(test_window_restarts_no_agent_beside_a_lost_witness),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
