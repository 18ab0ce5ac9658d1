/* Scrubs and the healing of damaged pages (S73 to S76, L22). The simulator checks these and all other properties at
 * each step, and the clients write all the time. */

#include "effort.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/text.h"
#include "sim_check.h"
#include "sim_members.h"
#include "sim_procedure.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

enum { NODES = 3, SETTLE_MS = 3000, LONG_MS = 400000, HOUR_S = 3600, DAY_S = 24 * HOUR_S };

static const struct layout {
    bool witness;
    enum sync_mode mode;
    bool strict;
} three = {false, SYNC_QUORUM, false}, two = {true, SYNC_QUORUM, false}, three_strict = {false, SYNC_QUORUM, true},
  two_strict = {true, SYNC_QUORUM, true}, one_synchronous = {false, SYNC_ON, true},
  asynchronous = {false, SYNC_OFF, false};

static struct sim sim;
static struct sim_node *primary, *standby, *third; /* at the start; the last may be the witness */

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

static void start(const struct layout *layout, uint64_t seed)
{
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.seed = seed;
    setup.witnesses = layout->witness ? 1U << (NODES - 1) : 0;
    setup.sync_mode = layout->mode;
    setup.sync_strict = layout->strict;
    setup.write_ms = 100;
    sim_open(&sim, &setup);
    sim.trace = getenv("SIM_TRACE") != NULL;
    await(sim_complete);
    sim_scrub_enable(&sim);
    run(SETTLE_MS);
    primary = sim_primary(&sim);
    standby = &sim.nodes[primary->index == 0];
    third = &sim.nodes[NODES - primary->index - standby->index];
}

static void finish(void)
{
    await(sim_healthy);
    sim_clients_audit(&sim);
    assert_string_equal(sim.failure, "");
    sim_close(&sim);
}

static void configure(const char *patch)
{
    assert_true(sim_configure(sim_primary(&sim), patch));
    run(SETTLE_MS);
}

/* An agent that sees its clock leap schedules nothing for an hour. */
static void skip_time(unsigned seconds)
{
    for (struct sim_node *n = sim.nodes; n < sim.nodes + NODES; n++) {
        sim_kill_agent(n);
        n->wall_jump_us += seconds * INT64_C(1000000);
        sim_start_agent(n);
    }
}

static bool informed(struct sim *s)
{
    return sim_informed(s) != NULL;
}

static const struct state_procedure *newest(void)
{
    await(informed);
    return procedure_newest(&dcs_state(sim_informed(&sim)->dcs)->procedures, PROCEDURE_SCRUB, false);
}

static bool none_runs(struct sim *s)
{
    return informed(s) && state_running_procedure(&dcs_state(sim_informed(s)->dcs)->procedures) == NULL;
}

static bool one_runs(struct sim *s)
{
    return informed(s) && !none_runs(s);
}

static bool clean(struct sim *s)
{
    for (const struct sim_node *n = s->nodes; n < s->nodes + NODES; n++) {
        if (n->pg.data.pages != SIM_PAGES_CLEAN || n->damage.record.state != DAMAGE_NONE || n->damage.kept)
            return false;
    }
    return none_runs(s) && sim_healthy(s);
}

static void begin_scrub(void)
{
    const struct state_procedure record = {.kind = PROCEDURE_SCRUB, .arguments = "{}"};

    await(informed);
    assert_true(sim_procedure_propose(sim_informed(&sim), &record));
    await(one_runs);
}

static void expect_end(enum procedure_state state, const char *words)
{
    await(none_runs);
    if (newest()->state != state || strstr(newest()->log, words) == NULL)
        fail_msg("the log is %s", newest()->log);
}

static void expect_healed(void)
{
    begin_scrub();
    expect_end(PROCEDURE_SUCCEEDED, "Recreating");
    await(clean);
}

static void expect_no_healing(const char *words)
{
    unsigned before = sim.scrub.handovers + primary->damage.heals + standby->damage.heals + third->damage.heals;

    begin_scrub();
    expect_end(PROCEDURE_FAILED, words);
    assert_int_equal(sim.scrub.handovers + primary->damage.heals + standby->damage.heals + third->damage.heals, before);
}

/* ---- healing ---- */

static void test_primary_and_standby_are_healed(void **state)
{
    const struct layout *const layouts[] = {&three, &two, &three_strict, &one_synchronous, &asynchronous};

    (void)state;
    for (unsigned i = 0; i < 5 * effort(4); i++) {
        start(layouts[i % 5], 1 + i);
        sim_damage_pages(primary, SIM_PAGES_BAD);
        expect_healed();
        assert_ptr_not_equal(sim_primary(&sim), primary);
        assert_int_equal(sim.scrub.handovers, 1);
        if (!layouts[i % 5]->witness) {
            sim_damage_pages(sim_primary(&sim) == third ? standby : third, SIM_PAGES_COPIED);
            expect_healed();
            assert_int_equal(sim.scrub.handovers, 1);
        }
        assert_int_equal(sim.clients.losses, 0);
        finish();
    }
}

static void test_one_clean_member_heals_the_others(void **state)
{
    (void)state;
    start(&three_strict, 1);
    sim_damage_pages(primary, SIM_PAGES_COPIED);
    sim_damage_pages(standby, SIM_PAGES_BAD);
    expect_healed();
    assert_ptr_equal(sim_primary(&sim), third);
    finish();
}

/* In strict mode the healing needs the other standby, which does not stream for a moment. */
static void test_a_reconnecting_standby_is_awaited(void **state)
{
    (void)state;
    start(&three_strict, 1);
    sim_damage_pages(third, SIM_PAGES_BAD);
    begin_scrub();
    while (third->damage.scrubs == 0) {
        sim_pg_fault(&standby->pg, SIM_PG_RECEIVER_DIES, 0);
        run(20);
    }
    expect_end(PROCEDURE_SUCCEEDED, "Recreating");
    finish();
}

static void test_a_report_is_healed_without_a_command(void **state)
{
    (void)state;
    start(&two, 1);
    sim_damage_pages(primary, SIM_PAGES_READ);
    await(one_runs);
    expect_end(PROCEDURE_SUCCEEDED, "Recreating");
    await(clean);
    finish();
}

static void test_the_schedule_reads_one_member_at_a_time(void **state)
{
    (void)state;
    start(&three, 1);
    skip_time(6 * DAY_S);
    run(5 * SETTLE_MS);
    assert_null(newest());
    skip_time(DAY_S);
    for (unsigned read = 1; read <= NODES; read++) {
        await(one_runs);
        expect_end(PROCEDURE_SUCCEEDED, "is clean");
        run(SETTLE_MS);
        assert_int_equal(primary->damage.scrubs + standby->damage.scrubs + third->damage.scrubs, read);
        skip_time(HOUR_S);
    }
    run(5 * SETTLE_MS);
    assert_true(primary->damage.scrubs == 1 && standby->damage.scrubs == 1 && third->damage.scrubs == 1);
    finish();
}

static void test_a_failing_member_does_not_keep_its_turn(void **state)
{
    char first[NAME_LEN];

    (void)state;
    start(&three, 1);
    sim.restore.failing = "scrub";
    skip_time(7 * DAY_S);
    await(one_runs);
    expect_end(PROCEDURE_FAILED, "the scrub on member");
    memcpy(first, newest()->member, sizeof(first));
    skip_time(HOUR_S);
    await(one_runs);
    assert_string_not_equal(newest()->member, first);
    finish();
}

/* ---- when nothing is healed ---- */

static void test_not_without_the_setting_or_in_pause(void **state)
{
    (void)state;
    for (unsigned of_primary = 0; of_primary <= 1; of_primary++) {
        start(&three, 1);
        sim_damage_pages(of_primary ? primary : standby, SIM_PAGES_BAD);
        configure("{\"auto_heal\": false}");
        expect_no_healing("auto_heal is off");
        configure("{\"auto_heal\": true, \"pause\": true}");
        expect_no_healing("maintenance mode is on");
        configure("{\"pause\": null}");
        expect_healed();
        finish();
    }
}

static void test_not_during_a_restore(void **state)
{
    (void)state;
    start(&three, 1);
    sim.restore.target = sim.clients.acked;
    assert_true(sim_restore_start(primary, third->name, PLACE_BESIDE));
    await(one_runs);
    await(none_runs);
    sim_damage_pages(standby, SIM_PAGES_BAD);
    expect_no_healing("a restore has not ended");
    finish();
}

static void test_not_without_a_clean_member(void **state)
{
    (void)state;
    start(&three, 1);
    for (unsigned i = 0; i < NODES; i++)
        sim_damage_pages(&sim.nodes[i], SIM_PAGES_COPIED);
    expect_no_healing("no member is clean");
    finish();
}

/* The only clean member may not lead. */
static void test_not_from_or_to_a_damaged_member(void **state)
{
    (void)state;
    start(&three, 1);
    third->config.tags.nofailover = true;
    sim_damage_pages(primary, SIM_PAGES_COPIED);
    sim_damage_pages(standby, SIM_PAGES_BAD);
    expect_no_healing("the primary is not clean");
    finish();
}

static void test_not_if_commits_would_wait(void **state)
{
    (void)state;
    start(&two_strict, 1);
    sim_damage_pages(standby, SIM_PAGES_BAD);
    expect_no_healing("commits would wait");
    finish();
}

static void test_not_if_both_copies_do_not_fit(void **state)
{
    (void)state;
    start(&three, 1);
    standby->pg.one_directory = true;
    sim_damage_pages(standby, SIM_PAGES_BAD);
    expect_no_healing("cannot be kept beside a new copy");
    finish();
}

static void test_not_from_a_primary_that_was_not_compared(void **state)
{
    json_auto_t *comparison = NULL;

    (void)state;
    start(&three, 1);
    comparison = json_pack("{s:[s]}", "uncompared", standby->name);
    primary->damage.comparison = comparison;
    sim_damage_pages(standby, SIM_PAGES_BAD);
    expect_no_healing("the primary could not be compared with it");
    primary->damage.comparison = NULL;
    expect_healed();
    finish();
}

/* One obstacle shows in the statuses, and the other only in the member's scrub. */
static void test_an_obstacle_spares_the_others_their_scrubs(void **state)
{
    (void)state;
    for (unsigned strict = 0; strict <= 1; strict++) {
        start(strict ? &two_strict : &two, 1);
        standby->pg.one_directory = !strict;
        sim_damage_pages(standby, SIM_PAGES_READ);
        await(one_runs);
        expect_end(PROCEDURE_FAILED, strict ? "commits would wait" : "cannot be kept beside a new copy");
        skip_time(7 * HOUR_S);
        run(10 * SETTLE_MS);
        assert_int_equal(standby->damage.scrubs, 1);
        assert_int_equal(primary->damage.scrubs, 0);
        finish();
    }
}

static void test_not_after_the_damage_has_returned(void **state)
{
    (void)state;
    start(&three, 1);
    sim_damage_pages(standby, SIM_PAGES_BAD);
    expect_healed();
    sim_damage_pages(standby, SIM_PAGES_BAD);
    expect_no_healing("its disk is probably failing");
    finish();
}

static bool at_step(struct sim *s, enum step_id step)
{
    return one_runs(s) && procedure_at(newest()) == step;
}

static bool catches_up(struct sim *s)
{
    return at_step(s, SCRUB_CATCH_UP) && standby->pg.data.kind == PG_DATA_USED;
}

static void test_old_data_stays_if_the_new_copy_is_damaged(void **state)
{
    (void)state;
    start(&three, 1);
    sim_damage_pages(standby, SIM_PAGES_BAD);
    begin_scrub();
    await(catches_up);
    sim_damage_pages(standby, SIM_PAGES_BAD);
    expect_end(PROCEDURE_FAILED, "its disk is probably failing");
    assert_true(standby->damage.kept);
    assert_int_equal(standby->damage.heals, 1);
    finish();
}

static bool recreates(struct sim *s)
{
    return at_step(s, SCRUB_RECREATE);
}

/* As after the primary's disk has lost WAL. */
static void test_not_with_wal_that_the_primary_lacks(void **state)
{
    (void)state;
    start(&asynchronous, 1);
    standby->config.tags.nostream = true;
    run(SETTLE_MS);
    assert_false(standby->pg.streaming);
    standby->pg.data.wal.lsn = standby->pg.data.flush_lsn = standby->pg.data.replay_lsn += 1U << 30;
    sim_damage_pages(standby, SIM_PAGES_BAD);
    expect_no_healing("it does not follow the primary");
    sim_close(&sim);
}

/* The operator undoes the handover. */
static void test_only_one_handover(void **state)
{
    (void)state;
    start(&asynchronous, 1);
    configure("{\"auto_reinit_per_day\": 1}");
    primary->pg.reinits = primary->pg.facts.reinits =
        (struct reinit_record){.first_us = primary->clock.wall_us(primary), .count = 1};
    sim_damage_pages(primary, SIM_PAGES_BAD);
    begin_scrub();
    await(recreates);
    run(SETTLE_MS);
    assert_true(sim_switchover(&sim, primary->name));
    expect_end(PROCEDURE_FAILED, "no clean member has taken over");
    assert_ptr_equal(sim_primary(&sim), primary);
    assert_int_equal(primary->damage.heals, 0);
    finish();
}

/* ---- what a damaged member may do ---- */

static bool scrubs_standby(struct sim *s)
{
    (void)s;
    return standby->job.due_ms != 0 && !standby->job.canceled && strcmp(standby->job.kind, "scrub") == 0;
}

static void test_damage_ends_only_by_a_later_scrub(void **state)
{
    (void)state;
    start(&three, 1);
    configure("{\"auto_heal\": false, \"scrub_every\": 0}");
    begin_scrub();
    await(scrubs_standby);
    sim_damage_pages(standby, SIM_PAGES_READ);
    await(none_runs);
    sim_power_off(standby);
    sim_heal(&sim);
    run(SETTLE_MS);
    await(sim_healthy);
    assert_int_equal(agent_self(standby->agent)->damage.state, DAMAGE_SUSPECTED);
    begin_scrub();
    await(clean);
    finish();
}

/* The damaged standby loses the election, although it would win by its priorities (S70). */
static void test_a_damaged_standby_ranks_last(void **state)
{
    const struct layout *const layouts[] = {&three, &one_synchronous, &asynchronous};

    (void)state;
    for (unsigned i = 0; i < 3; i++) {
        start(layouts[i], 1 + i);
        standby->config.tags.failover_priority = standby->config.tags.sync_priority = 9;
        configure("{\"auto_heal\": false}");
        sim_damage_pages(standby, SIM_PAGES_READ);
        sim.clients.every_ms = UINT32_MAX;
        run(3 * SETTLE_MS);
        sim_power_off(primary);
        await(sim_writable);
        assert_ptr_equal(sim_primary(&sim), third);
        sim_power_on(primary);
        finish();
    }
}

/* The first attempt at a base backup shows the damage, so the member then copies the clean standby (S76). */
static void test_an_empty_member_copies_the_clean_standby(void **state)
{
    (void)state;
    start(&three, 1);
    configure("{\"auto_heal\": false}");
    sim_damage_pages(primary, SIM_PAGES_BAD);
    sim_power_off(third);
    assert_true(sim_pg_fault(&third->pg, SIM_PG_DISK_LOST, 0));
    sim_power_on(third);
    await(sim_healthy);
    assert_int_not_equal(primary->damage.record.state, DAMAGE_NONE);
    assert_int_equal(third->pg.data.pages, SIM_PAGES_CLEAN);
    finish();
}

/* ---- damage is healed whichever node loses power at whichever step (L22) ---- */

static bool is_healthy_or_refuses_rewind(struct sim *s)
{
    return sim_healthy(s) || (standby->agent_up && agent_reason_code(standby->agent) == REASON_source_damaged);
}

/* Of two hosts, the clean one was lost just after the handover, so the damaged one has led again (L28). The clean one
 * then needs a rewind from it. That could destroy the only good copy, so it waits for the owner. */
static void finish_with_the_clean_copy_kept(void)
{
    run(LONG_MS);
    assert_ptr_equal(sim_primary(&sim), primary);
    assert_int_equal(agent_reason_code(standby->agent), REASON_source_damaged);
    assert_true(standby->pg.data.kind == PG_DATA_USED && standby->pg.data.pages == SIM_PAGES_CLEAN);
    sim_clients_audit(&sim);
    assert_string_equal(sim.failure, "");
    sim_close(&sim);
}

/* False: the scrub has ended before that change of its record. After a failure the schedule tries again. */
static bool heal_with_power_cut(const struct layout *layout, unsigned changes, unsigned lost, uint64_t seed)
{
    bool cut;

    start(layout, seed);
    sim_damage_pages(primary, SIM_PAGES_READ);
    await(one_runs);
    while (changes > 0 && !none_runs(&sim)) {
        uint64_t version = sim.procedures_version;

        assert_true(sim_step(&sim, UINT64_MAX));
        if (sim.procedures_version != version)
            changes--;
    }
    cut = !none_runs(&sim);
    if (cut) {
        run(sim_random(&sim, 3) * sim_random(&sim, 200));
        sim_power_off(&sim.nodes[lost]);
        run(sim_random(&sim, 2) == 0 ? 1000 : 20000);
        sim_power_on(&sim.nodes[lost]);
    }
    await(none_runs);
    await(is_healthy_or_refuses_rewind);
    if (!sim_healthy(&sim)) {
        assert_true(layout->witness && &sim.nodes[lost] == standby);
        finish_with_the_clean_copy_kept();
        return cut;
    }
    if (!clean(&sim))
        skip_time(6 * HOUR_S);
    await(clean);
    finish();
    return cut;
}

/* The gate takes every fourth case. */
static void test_power_cut_at_each_step(void **state)
{
    const struct layout *const layouts[] = {&three_strict, &two};
    unsigned cases = 0;

    (void)state;
    for (unsigned i = 0; i < 2; i++) {
        unsigned changes = 0;

        for (bool runs = true; runs; changes++) {
            for (unsigned lost = 0; lost < NODES && runs; lost++) {
                cases++;
                if (cases % 4 == 0 || !effort_is_short())
                    runs = heal_with_power_cut(layouts[i], changes, lost, cases);
            }
        }
        assert_in_range(changes, 10, 20);
    }
}

static bool handover_is_due(struct sim *s)
{
    (void)s;
    return strstr(newest()->log != NULL ? newest()->log : "", "Switching over") != NULL;
}

static void test_a_forgotten_scrub_does_not_count(void **state)
{
    (void)state;
    start(&two, 1);
    standby->config.tags.nofailover = true; /* delays the handover */
    assert_true(sim_damage_pages(primary, SIM_PAGES_COPIED));
    begin_scrub();
    await(handover_is_due);
    assert_true(sim_damage_pages(standby, SIM_PAGES_READ));
    sim_new_disk(standby, false);
    standby->config.tags.nofailover = false;
    sim_power_on(standby);
    expect_end(PROCEDURE_FAILED, "no member is clean");
    assert_ptr_equal(sim_primary(&sim), primary);
    finish();
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_forgotten_scrub_does_not_count),
        cmocka_unit_test(test_primary_and_standby_are_healed),
        cmocka_unit_test(test_one_clean_member_heals_the_others),
        cmocka_unit_test(test_a_reconnecting_standby_is_awaited),
        cmocka_unit_test(test_a_report_is_healed_without_a_command),
        cmocka_unit_test(test_the_schedule_reads_one_member_at_a_time),
        cmocka_unit_test(test_a_failing_member_does_not_keep_its_turn),
        cmocka_unit_test(test_not_without_the_setting_or_in_pause),
        cmocka_unit_test(test_not_during_a_restore),
        cmocka_unit_test(test_not_without_a_clean_member),
        cmocka_unit_test(test_not_from_or_to_a_damaged_member),
        cmocka_unit_test(test_not_if_commits_would_wait),
        cmocka_unit_test(test_not_if_both_copies_do_not_fit),
        cmocka_unit_test(test_not_from_a_primary_that_was_not_compared),
        cmocka_unit_test(test_an_obstacle_spares_the_others_their_scrubs),
        cmocka_unit_test(test_not_after_the_damage_has_returned),
        cmocka_unit_test(test_old_data_stays_if_the_new_copy_is_damaged),
        cmocka_unit_test(test_not_with_wal_that_the_primary_lacks),
        cmocka_unit_test(test_only_one_handover),
        cmocka_unit_test(test_damage_ends_only_by_a_later_scrub),
        cmocka_unit_test(test_a_damaged_standby_ranks_last),
        cmocka_unit_test(test_an_empty_member_copies_the_clean_standby),
        cmocka_unit_test(test_power_cut_at_each_step),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
