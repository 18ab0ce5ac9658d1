/* Restores in whole clusters, with losses at any step. The simulator checks every property at each event, including
 * which data may be overwritten and which may lead (S44 to S46). RESTORE_SEEDS=N runs more stories, and RESTORE_SEED=N
 * with SIM_TRACE=1 shows one. */

#include "effort.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "sim_check.h"
#include "sim_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { LONG_MS = 900000, ROUND_MS = 50, STORIES = 60 };

enum shape { STANDBY, FIVE_MEMBERS, WITH_WITNESS, SINGLE, SINGLE_IN_PLACE, NO_PRIMARY, SHAPES };

static struct sim sim;
static struct story {
    enum shape shape;
    const char *ending; /* the operator's last request */
    struct sim_node *worker;
    struct sim_pos before; /* acknowledged after the target, and before the restore */
    uint64_t asked_ms;
} story;

static const struct state_procedure *procedure(void)
{
    const struct sim_node *n = sim_informed(&sim);

    return n != NULL ? procedure_newest(&dcs_state(n->dcs)->procedures, PROCEDURE_RESTORE, false) : NULL;
}

static void await(bool (*condition)(struct sim *s))
{
    bool reached = sim_until(&sim, LONG_MS, condition);

    if (sim.failure[0] != '\0' || !reached)
        fail_msg("seed %u: %s", (unsigned)sim.setup.seed, sim.failure[0] != '\0' ? sim.failure : "L16: no end");
}

static struct sim_node *standby(void)
{
    struct sim_node *n = sim_primary(&sim);

    do
        n = &sim.nodes[(n->index + 1) % sim.nodes_nr];
    while (n->config.witness);
    return n;
}

/* The target is on an earlier timeline for every other seed. */
static void start(uint64_t seed, enum shape shape, enum sync_mode mode, const char *ending)
{
    static const unsigned nodes[SHAPES] = {3, 5, 3, 1, 1, 3};
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.seed = seed;
    setup.nodes = nodes[shape];
    setup.witnesses = shape == WITH_WITNESS ? 1 << 2 : 0;
    setup.sync_mode = mode;
    setup.failsafe = seed % 5 == 0;
    setup.snapshot_entries = seed % 3 == 0 ? 8 : 0;
    sim_open(&sim, &setup);
    sim.trace = getenv("SIM_TRACE") != NULL;
    story = (struct story){.shape = shape, .ending = ending};
    await(sim_complete);
    sim_run(&sim, 3000);
    sim.restore.target = sim.clients.acked;
    sim_run(&sim, 1000);
    if (seed % 2 == 0 && setup.nodes > 1) {
        assert_true(sim_switchover(&sim, ""));
        sim_run(&sim, 3000);
        await(sim_healthy);
        sim_run(&sim, 3000);
    }
    story.before = sim.clients.acked;
    story.worker = shape <= FIVE_MEMBERS || shape == NO_PRIMARY ? standby() : sim_primary(&sim);
    for (unsigned i = 0; shape == NO_PRIMARY && i < sim.nodes_nr; i++) {
        sim_clients_forgive(&sim);
        sim_power_off(&sim.nodes[i]);
        assert_true(sim_pg_fault(&sim.nodes[i].pg, SIM_PG_DISK_LOST, 0));
        sim_power_on(&sim.nodes[i]);
    }
}

static bool leaves_no_data(void)
{
    return story.shape == SINGLE_IN_PLACE || story.shape == NO_PRIMARY;
}

/* As the command does, the operator repeats what has failed. True once the restore has ended. */
static bool operate(struct sim *s)
{
    static const char *const places[SHAPES] = {"standby", "standby", "beside", "beside", "overwrite", "overwrite"};
    const struct state_procedure *p;
    struct sim_node *through;

    if (s->world.now_ms < story.asked_ms + ROUND_MS)
        return false;
    through = sim_informed(&sim);
    if (through == NULL)
        return false;
    story.asked_ms = s->world.now_ms;
    p = procedure();
    if (p == NULL || (p->state == PROCEDURE_FAILED && leaves_no_data()))
        sim_restore_start(through, story.worker->name, places[story.shape]);
    else if (strcmp(p->step, "ready") == 0 && p->state == PROCEDURE_PARKED)
        sim_procedure_steer(through, PROCEDURE_RESTORE, strcmp(story.ending, "cancel") == 0 ? "cancel" : "switch");
    else if (p->state == PROCEDURE_PARKED && sim_random(s, 40) == 0) /* clients write to the restored data */
        sim_procedure_steer(through, PROCEDURE_RESTORE, story.ending);
    else
        return p->state > PROCEDURE_PARKED;
    return false;
}

/* A frozen host still seems to stream, also from a primary that has since been replaced. */
static bool settled(struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (s->nodes[i].frozen_until_ms > s->world.now_ms)
            return false;
    }
    return sim_healthy(s) && s->restore.transition.barred_nr == 0;
}

/* All members have the old data, or all have the restored data. */
static enum procedure_state finish(void)
{
    enum procedure_state outcome;

    await(operate);
    outcome = procedure()->state;
    await(settled);
    sim_run(&sim, 3000);
    await(settled);
    sim_clients_audit(&sim);
    assert_string_equal(sim.failure, "");
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
        struct sim_pos shared = sim_wal_common(&sim.wals, sim_pg_pos(&n->pg), story.before);

        if (!n->config.witness && (shared.lsn == sim.restore.target.lsn) != (outcome == PROCEDURE_SUCCEEDED))
            fail_msg("seed %u: %s has the wrong data", (unsigned)sim.setup.seed, n->name);
    }
    assert_int_equal(sim.restore.transition.phase, TRANSITION_NONE);
    sim_close(&sim);
    return outcome;
}

static const char *const endings[] = {"finish", "undo", "cancel"};

static void test_each_shape_and_ending(void **state)
{
    (void)state;
    for (enum shape shape = 0; shape < SHAPES; shape++) {
        unsigned endings_nr = shape < SINGLE_IN_PLACE ? 3 : 1;

        for (unsigned i = 0; i < endings_nr; i++) {
            start(shape + i + 1, shape, SYNC_QUORUM, endings[i]);
            assert_int_equal(finish(), i == 0 ? PROCEDURE_SUCCEEDED : PROCEDURE_CANCELED);
        }
    }
}

static bool switched(struct sim *s)
{
    return operate(s) || s->restore.floor != 0;
}

static bool on_trial(struct sim *s)
{
    (void)s;
    return procedure() != NULL && procedure()->state == PROCEDURE_PARKED;
}

static void test_failed_jobs_change_nothing(void **state)
{
    static const char *const jobs[] = {"restore_plan", "restore_copy"};

    (void)state;
    for (unsigned i = 0; i < 2; i++) {
        uint64_t life;

        start(1, STANDBY, SYNC_QUORUM, "finish");
        life = sim_primary(&sim)->pg.life + (i == 0 ? story.worker->pg.life : 0);
        sim.restore.failing = jobs[i];
        await(operate);
        assert_int_equal(sim_primary(&sim)->pg.life + (i == 0 ? story.worker->pg.life : 0), life);
        assert_int_equal(finish(), PROCEDURE_FAILED);
    }
}

static bool ended(struct sim *s)
{
    (void)s;
    return procedure() != NULL && procedure()->state > PROCEDURE_PARKED;
}

static bool copying(struct sim *s)
{
    const struct state_procedure *p = procedure();

    (void)s;
    return p != NULL && strcmp(p->step, "copy") == 0;
}

static bool canceled(struct sim *s)
{
    if (sim_informed(s) != NULL && s->world.now_ms >= story.asked_ms + ROUND_MS && !ended(s)) {
        story.asked_ms = s->world.now_ms;
        sim_procedure_steer(sim_informed(s), PROCEDURE_RESTORE, "cancel");
    }
    return ended(s);
}

/* The member gets its data back if the restore fails or is canceled before its first write. The member may be lost at
 * any moment (S44). */
static void test_untouched_data_is_given_back(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= effort(STORIES / 2); seed++) {
        start(seed, SINGLE_IN_PLACE, seed % 3, "finish");
        sim.restore.failing = "restore_copy";
        sim.restore.fails_early = true;
        assert_true(sim_restore_start(story.worker, story.worker->name, "overwrite"));
        await(copying);
        sim_run(&sim, sim_random(&sim, 2) * sim_random(&sim, 600));
        if (seed % 4 == 0)
            sim_lose(story.worker);
        await(seed % 2 == 0 && seed % 4 != 0 ? canceled : ended);
        sim_run(&sim, sim_random(&sim, 200));
        if (seed % 5 == 1)
            sim_lose(story.worker);
        story.shape = SINGLE; /* the operator does not try again */
        assert_int_not_equal(finish(), PROCEDURE_SUCCEEDED);
    }
}

/* The copy lacks acknowledged commits, so its member stays barred from the lock, even after a second restore that
 * leaves the copy untouched (S44). */
static void test_a_canceled_copy_never_leads(void **state)
{
    (void)state;
    start(1, SINGLE_IN_PLACE, SYNC_QUORUM, "cancel");
    await(operate);
    for (unsigned again = 0; again < 2; again++) {
        sim_run(&sim, 20000);
        assert_string_equal(sim.failure, "");
        assert_false(sim_writable(&sim));
        sim.restore.failing = "restore_copy";
        sim.restore.fails_early = true;
        assert_true(sim_restore_start(story.worker, story.worker->name, "overwrite"));
        await(copying);
        await(ended);
    }
    sim_close(&sim);
}

/* The worker has lost its Raft directory, so the failsafe record omits it. The switch is refused before it changes the
 * copy, and works after the `pgquorum recover` that it advises. */
static void test_a_switch_that_failsafe_mode_denies_changes_nothing(void **state)
{
    struct sim_setup setup;
    uint32_t timeline;

    (void)state;
    sim_setup_default(&setup);
    setup.witnesses = 1 << 1 | 1 << 2;
    setup.failsafe = true;
    sim_open(&sim, &setup);
    await(sim_complete);
    sim_run(&sim, 3000);
    sim.restore.target = sim.clients.acked;
    sim_run(&sim, 1000);
    story = (struct story){
        .shape = SINGLE_IN_PLACE, .ending = "finish", .worker = sim_primary(&sim), .before = sim.clients.acked};
    assert_true(sim_restore_start(story.worker, story.worker->name, "overwrite"));
    await(on_trial);
    timeline = story.worker->pg.data.control_timeline;
    sim_new_disk(story.worker, false);
    sim_power_on(story.worker);
    sim_run(&sim, 30000);
    assert_true(sim_procedure_steer(sim_informed(&sim), PROCEDURE_RESTORE, "switch"));
    sim_run(&sim, 5000);
    assert_non_null(strstr(procedure()->log, "run `pgquorum recover`"));
    assert_int_equal(story.worker->pg.data.control_timeline, timeline);
    sim_recover_and_reseed(story.worker);
    assert_int_equal(finish(), PROCEDURE_SUCCEEDED);
}

static void test_the_floor_is_above_the_archive(void **state)
{
    (void)state;
    start(1, STANDBY, SYNC_QUORUM, "finish");
    sim.restore.foreign = 7;
    sim.restore.failing = "restore_promote";
    await(switched);
    assert_int_equal(sim.restore.floor, 8);
    finish();
}

/* Members with discarded data do not get the lock, although they have more WAL, a majority, and an operator who
 * insists (S45). */
static void test_discarded_data_never_leads(void **state)
{
    (void)state;
    for (enum sync_mode mode = SYNC_OFF; mode <= SYNC_QUORUM; mode++) {
        start(1, FIVE_MEMBERS, mode, "undo");
        await(switched);
        sim_power_off(story.worker);
        sim_run(&sim, 20000);
        for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++) {
            if (n != story.worker)
                sim_request(n, REQUEST_FAILOVER, "", n->name);
            sim_run(&sim, 8000);
            assert_false(sim_writable(&sim));
        }
        await(operate); /* the undo needs no worker */
        assert_true(sim_writable(&sim));
        sim_power_on(story.worker);
        assert_int_equal(finish(), PROCEDURE_CANCELED);
    }
}

/* Only a failover can take an unenforced lock, and after a switch it would have no candidate. */
static void test_no_restore_past_a_leader_that_was_lost_in_pause(void **state)
{
    struct sim_node *leader;

    (void)state;
    start(1, STANDBY, SYNC_QUORUM, "finish");
    leader = sim_primary(&sim);
    assert_true(sim_configure(leader, "{\"pause\": true}"));
    sim_run(&sim, 5000);
    sim_power_off(leader);
    sim_run(&sim, 5000);
    assert_true(sim_configure(story.worker, "{\"pause\": null}"));
    sim_run(&sim, 5000);
    story.shape = WITH_WITNESS; /* for its place, a new directory */
    await(operate);
    assert_non_null(strstr(procedure()->log, "failover --unfenced"));
    assert_int_equal(sim.restore.floor, 0);
    sim_close(&sim);
}

static bool reserved(struct sim *s)
{
    return operate(s) || s->restore.transition.reserved != 0;
}

/* The data to be discarded gets a timeline above the reserved one, before the switch and before the undo. It must still
 * not get the lock afterwards (S45). */
static void test_a_failover_after_the_reservation(void **state)
{
    (void)state;
    start(1, FIVE_MEMBERS, SYNC_QUORUM, "undo");
    sim.restore.slow_ms = 10000;
    for (unsigned undo = 0; undo < 2; undo++) {
        struct sim_node *primary;
        uint32_t timeline;

        await(reserved);
        timeline = sim.restore.transition.reserved;
        primary = sim_primary(&sim);
        sim_power_off(primary);
        primary->power_on_ms = sim.world.now_ms + 8000;
        sim_run(&sim, 30000);
        assert_int_equal(sim.restore.floor, timeline + 2);
    }
    assert_int_equal(finish(), PROCEDURE_CANCELED);
}

/* A parked restore has no deadline. The keeper's data stays as it is if the cluster fails over meanwhile (S46). */
static void test_the_keeper_outlasts_a_failover(void **state)
{
    struct sim_node *keeper;

    (void)state;
    start(2, FIVE_MEMBERS, SYNC_QUORUM, "undo");
    await(switched);
    await(on_trial);
    keeper = sim_node_named(&sim, sim.restore.transition.keeper);
    sim_run(&sim, 20000);
    sim_power_off(story.worker);
    sim_run(&sim, 20000);
    assert_true(sim_writable(&sim));
    sim_power_on(story.worker);
    assert_int_equal(agent_reinitialize(keeper->agent, true, false, (char[ERRMSG_LEN]){0}), ERR_INVALID);
    assert_int_equal(finish(), PROCEDURE_CANCELED);
}

static uint64_t version;

static bool stepped(struct sim *s)
{
    return operate(s) || (sim_informed(s) != NULL && dcs_state(sim_informed(s)->dcs)->procedures.version > version);
}

/* Nodes are lost when a step is recorded, or while it is carried out. All members end with the old data, or all with
 * the restored data (L16). */
static void test_loss_at_any_step(void **state)
{
    const char *seeds = getenv("RESTORE_SEEDS"), *one = getenv("RESTORE_SEED");
    uint64_t first = one != NULL ? strtoull(one, NULL, 10) : 1;
    uint64_t last = one != NULL ? first : seeds != NULL ? strtoull(seeds, NULL, 10) : effort(STORIES);

    (void)state;
    for (uint64_t seed = first; seed <= last; seed++) {
        enum shape shape = seed / 2 % 2 == 0 ? STANDBY : seed / 4 % SHAPES;

        start(seed, shape, seed % 7 % 3, shape < SINGLE_IN_PLACE ? endings[seed % 11 % 5 / 2] : "finish");
        version = 0;
        for (unsigned steps = 0; steps < 16 && !operate(&sim); steps++) {
            await(stepped);
            version = dcs_state(sim_informed(&sim)->dcs)->procedures.version;
            if (sim_random(&sim, 6) != 0)
                continue;
            sim_run(&sim, sim_random(&sim, 2) * sim_random(&sim, 400));
            sim_lose(sim_random(&sim, 3) == 0 ? story.worker : &sim.nodes[sim_random(&sim, sim.nodes_nr)]);
        }
        finish();
    }
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_shape_and_ending),
        cmocka_unit_test(test_failed_jobs_change_nothing),
        cmocka_unit_test(test_untouched_data_is_given_back),
        cmocka_unit_test(test_a_canceled_copy_never_leads),
        cmocka_unit_test(test_a_switch_that_failsafe_mode_denies_changes_nothing),
        cmocka_unit_test(test_the_floor_is_above_the_archive),
        cmocka_unit_test(test_discarded_data_never_leads),
        cmocka_unit_test(test_no_restore_past_a_leader_that_was_lost_in_pause),
        cmocka_unit_test(test_a_failover_after_the_reservation),
        cmocka_unit_test(test_the_keeper_outlasts_a_failover),
        cmocka_unit_test(test_loss_at_any_step),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
