/* The maintenance window reboots hosts (S373), in whole clusters. The test plays own_reboot.c and the operating system.
 */

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "sim_check.h"
#include "sim_fault.h"
#include "sim_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { TICK_MS = 100, SHUTDOWN_MS = 1500, AWAY_MS = 4000, SHORT_MS = 20000, LONG_MS = 900000, HOUR_S = 3600 };

static struct sim sim;
static struct host {
    bool is_outdated, stays_outdated, is_installing, never_returns, has_pending_restart;
    uint64_t down_ms, told_life; /* 0: it has not been told to reboot */
    uint64_t server_life;        /* for which the restart is pending */
    unsigned reboots;
} hosts[5];
static struct sim_node *first_primary, *last_rebooted;
static uint64_t first_epoch, ended_id;

static void configure(const char *patch)
{
    assert_true(sim_configure(sim_primary(&sim), patch));
}

static void set_window(int in_hours)
{
    struct sim_node *n = sim_primary(&sim);
    int hour = (int)(n->clock.wall_us(n->clock.ctx) / 1000000 / HOUR_S % 24) + 24 + in_hours;
    char patch[REASON_LEN];

    snprintf(patch, sizeof(patch), "{\"maintenance_window\": \"%d:00-%d:00\"}", hour % 24, (hour + 2) % 24);
    configure(patch);
}

static void start(uint64_t seed, unsigned nodes, bool witness, const char *reboots)
{
    char patch[REASON_LEN];

    sim_init(&sim, seed, nodes, 3);
    sim.trace = getenv("SIM_TRACE") != NULL;
    if (witness) {
        sim_kill_agent(&sim.nodes[0]);
        sim_set_role(&sim.nodes[0], MEMBER_WITNESS);
        sim_start_agent(&sim.nodes[0]);
    }
    assert_true(sim_until(&sim, LONG_MS, sim_complete));
    snprintf(patch, sizeof(patch), "{\"synchronous_mode\": \"quorum\", \"maintenance_reboot\": \"%s\"}", reboots);
    configure(patch);
    sim_run(&sim, 5000);
    for (struct host *h = hosts; h < hosts + LENGTH_OF(hosts); h++)
        *h = (struct host){.is_outdated = true};
    first_primary = sim_primary(&sim);
    first_epoch = sim_check_epoch(&sim);
    ended_id = 0;
}

static struct sim_node *standby(unsigned after)
{
    return &sim.nodes[(first_primary->index + after) % sim.nodes_nr];
}

static bool is_rebooting(const struct sim_node *n)
{
    return hosts[n->index].told_life == n->lives || !n->agent_up;
}

static void begin_reboot(struct sim_node *n)
{
    EACH_OF(sim.nodes, sim.nodes_nr, other)
        assert_false(is_rebooting(other));
    assert_true(sim.nodes_nr == 1 || (n != sim_primary(&sim) && sim_healthy(&sim)));
    hosts[n->index].told_life = n->lives;
    hosts[n->index].down_ms = sim.world.now_ms + SHUTDOWN_MS;
    hosts[n->index].reboots++;
    last_rebooted = n;
}

static enum host_state state_of(const struct sim_node *n)
{
    const struct host *h = &hosts[n->index];

    if (is_rebooting(n))
        return HOST_REBOOTING;
    if (!agent_host_status_wanted(n->agent))
        return HOST_UNKNOWN;
    if (h->is_installing)
        return HOST_INSTALLING;
    return h->is_outdated ? HOST_OUTDATED : HOST_CURRENT;
}

static void play_host(struct sim_node *n)
{
    struct host *h = &hosts[n->index];

    n->pg.facts.pending_restart = h->has_pending_restart && n->pg.life == h->server_life;
    if (!n->agent_up)
        return;
    if (state_of(n) == HOST_OUTDATED && agent_has_turn_to_reboot(n->agent))
        begin_reboot(n);
    agent_publish_host_status(n->agent, &(struct host_status){state_of(n), "linux-image"});
    n->touched = true;
    if (h->down_ms == 0 || sim.world.now_ms < h->down_ms)
        return;
    h->down_ms = 0;
    h->is_outdated = h->stays_outdated;
    if (h->never_returns)
        sim_power_off(n);
    else
        assert_true(sim_fault_apply(
            &sim, &(struct sim_item){.fault = SIM_FAULT_STOP_AGENT, .target = n->index, .ms = AWAY_MS}));
}

static void run(uint64_t ms)
{
    for (uint64_t passed_ms = 0; passed_ms < ms; passed_ms += TICK_MS) {
        for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++)
            play_host(n);
        sim_run(&sim, TICK_MS);
        assert_string_equal(sim.failure, "");
    }
}

static const struct state_procedure *newest(void)
{
    const struct sim_node *leader = sim_raft_leader(&sim);

    return leader != NULL ? window_newest(&dcs_state(leader->dcs)->procedures) : NULL;
}

/* Runs until one more procedure of the window has ended, and returns the details of its notification. */
static const char *run_to_end(enum procedure_state expected)
{
    static char details[4 * REASON_LEN];
    json_auto_t *report = NULL;

    for (uint64_t ms = 0; newest() == NULL || newest()->state == PROCEDURE_RUNNING || newest()->id <= ended_id;
         ms += TICK_MS) {
        assert_in_range(ms, 0, LONG_MS);
        run(TICK_MS);
    }
    ended_id = newest()->id;
    report = window_report(newest(), NULL);
    snprintf(details, sizeof(details), "%s", member_text(report, "details"));
    if (newest()->state != expected)
        fail_msg("%s", newest()->log);
    return details;
}

static void run_until_told(const struct sim_node *n)
{
    for (uint64_t ms = 0; hosts[n->index].reboots == 0; ms += TICK_MS) {
        assert_in_range(ms, 0, LONG_MS);
        run(TICK_MS);
    }
}

static unsigned all_reboots(void)
{
    unsigned n = 0;

    EACH_OF(hosts, LENGTH_OF(hosts), h)
        n += h->reboots;
    return n;
}

static unsigned switchovers(void)
{
    return (unsigned)(sim_check_epoch(&sim) - first_epoch);
}

static void assert_has(const char *text, const char *part)
{
    if (strstr(text, part) == NULL)
        fail_msg("\"%s\" lacks \"%s\"", text, part);
}

/* A witness, five hosts, and pending restarts beside the reboots. */
static void test_all_hosts_reboot_with_one_switchover(void **state)
{
    (void)state;
    for (unsigned seed = 1; seed <= 4; seed++) {
        uint64_t lives[5];

        start(seed, seed == 3 ? 5 : 3, seed == 2, "on");
        EACH_OF(sim.nodes, sim.nodes_nr, n) {
            hosts[n->index].has_pending_restart = seed == 4;
            hosts[n->index].server_life = n->pg.life;
            lives[n->index] = n->lives;
        }
        set_window(5);
        run(SHORT_MS);
        assert_null(newest());
        set_window(0);
        assert_has(run_to_end(PROCEDURE_SUCCEEDED), "rebooted for linux-image");
        EACH_OF(sim.nodes, sim.nodes_nr, n)
            assert_true(hosts[n->index].reboots == 1 && n->lives == lives[n->index] + 1);
        assert_null(strstr(newest()->log, "restarting"));
        assert_ptr_equal(last_rebooted, first_primary);
        assert_int_equal(switchovers(), 1);
        assert_true(sim_healthy(&sim));
        sim_close(&sim);
    }
}

static void test_nothing_reboots_by_default_or_in_a_pause(void **state)
{
    (void)state;
    start(1, 3, false, "off");
    set_window(0);
    run(SHORT_MS);
    configure("{\"maintenance_reboot\": true, \"pause\": true}");
    run(SHORT_MS);
    assert_null(newest());
    sim_close(&sim);
}

static void test_a_later_update_causes_no_second_switchover(void **state)
{
    const char *details;

    (void)state;
    start(2, 3, false, "on");
    hosts[standby(1)->index].is_outdated = hosts[standby(2)->index].is_outdated = false;
    hosts[first_primary->index].stays_outdated = true;
    set_window(0);
    assert_has(run_to_end(PROCEDURE_SUCCEEDED), "still asks for a reboot");
    hosts[standby(1)->index].is_outdated = hosts[standby(2)->index].is_outdated = true;
    for (unsigned after = 1; after <= 2; after++) { /* as after an update of a library */
        hosts[standby(after)->index].has_pending_restart = true;
        hosts[standby(after)->index].server_life = standby(after)->pg.life;
    }
    details = run_to_end(PROCEDURE_SUCCEEDED);
    assert_has(details, "still needs a restart");
    assert_has(details, "it has become the primary in this window");
    assert_int_equal(hosts[first_primary->index].reboots, 1);
    assert_int_equal(all_reboots(), 2);
    assert_int_equal(switchovers(), 1);
    sim_close(&sim);
}

static void test_a_primary_with_unlogged_tables_is_left(void **state)
{
    (void)state;
    start(3, 3, false, "with_outage");
    first_primary->pg.has_unlogged = true;
    set_window(0);
    assert_has(run_to_end(PROCEDURE_SUCCEEDED), "would empty its unlogged tables");
    assert_int_equal(all_reboots(), 2);
    assert_int_equal(switchovers(), 0);
    sim_close(&sim);
}

static void test_a_single_host_reboots_only_with_an_outage(void **state)
{
    (void)state;
    start(4, 1, false, "on");
    set_window(0);
    assert_has(run_to_end(PROCEDURE_SUCCEEDED), "writes could stop");
    assert_int_equal(all_reboots(), 0);
    sim_close(&sim);

    start(4, 1, false, "with_outage");
    hosts[0].has_pending_restart = true;
    hosts[0].server_life = sim.nodes[0].pg.life;
    set_window(0);
    assert_has(run_to_end(PROCEDURE_SUCCEEDED), "pause in writes was at most");
    assert_int_equal(all_reboots(), 1);
    assert_null(strstr(newest()->log, "restarting"));
    sim_close(&sim);
}

static void test_a_single_host_with_unlogged_tables_is_left(void **state)
{
    (void)state;
    start(4, 1, false, "with_outage");
    first_primary->pg.has_unlogged = true;
    set_window(0);
    assert_has(run_to_end(PROCEDURE_SUCCEEDED), "would empty its unlogged tables");
    assert_int_equal(all_reboots(), 0);
    sim_close(&sim);
}

static void test_a_reboot_waits_for_an_installation(void **state)
{
    (void)state;
    start(5, 3, false, "on");
    hosts[standby(1)->index].is_installing = hosts[standby(2)->index].is_installing = true;
    set_window(0);
    run(SHORT_MS);
    assert_int_equal(all_reboots(), 0);
    hosts[standby(1)->index].is_installing = false;
    assert_has(run_to_end(PROCEDURE_SUCCEEDED), "packages are being installed");
    assert_int_equal(hosts[standby(2)->index].reboots, 0);
    assert_int_equal(all_reboots(), 2);
    sim_close(&sim);
}

static void test_a_host_that_does_not_come_back_ends_the_sequence(void **state)
{
    const char *details;

    (void)state;
    start(6, 5, false, "on");
    for (struct host *h = hosts; h < hosts + LENGTH_OF(hosts); h++)
        h->never_returns = true;
    set_window(0);
    details = run_to_end(PROCEDURE_FAILED);
    assert_has(details, "has not come back");
    assert_has(details, "ended before its turn");
    sim_power_on(last_rebooted);
    run(3 * SHORT_MS);
    assert_int_equal(all_reboots(), 1);
    sim_close(&sim);
}

static void test_no_host_reboots_beside_a_lost_witness(void **state)
{
    (void)state;
    start(7, 3, true, "on");
    hosts[0].is_outdated = false;
    set_window(0);
    run_until_told(&sim.nodes[3 - first_primary->index]);
    while (strstr(newest()->log, "is back") == NULL)
        run(TICK_MS);
    sim_power_off(&sim.nodes[0]);
    run(3 * SHORT_MS);
    assert_int_equal(all_reboots(), 1);
    sim_close(&sim);
}

static void test_no_step_begins_after_the_window(void **state)
{
    (void)state;
    start(8, 3, false, "on");
    hosts[standby(2)->index].is_outdated = false;
    set_window(0);
    run_until_told(standby(1));
    set_window(5);
    assert_has(run_to_end(PROCEDURE_CANCELED), "the maintenance window has closed");
    assert_has(newest()->log, "is back");
    assert_int_equal(all_reboots(), 1);
    assert_int_equal(switchovers(), 0);
    sim_close(&sim);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_all_hosts_reboot_with_one_switchover),
        cmocka_unit_test(test_nothing_reboots_by_default_or_in_a_pause),
        cmocka_unit_test(test_a_later_update_causes_no_second_switchover),
        cmocka_unit_test(test_a_primary_with_unlogged_tables_is_left),
        cmocka_unit_test(test_a_single_host_reboots_only_with_an_outage),
        cmocka_unit_test(test_a_single_host_with_unlogged_tables_is_left),
        cmocka_unit_test(test_a_reboot_waits_for_an_installation),
        cmocka_unit_test(test_a_host_that_does_not_come_back_ends_the_sequence),
        cmocka_unit_test(test_no_host_reboots_beside_a_lost_witness),
        cmocka_unit_test(test_no_step_begins_after_the_window),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
