/* Major upgrades in whole clusters, with losses at any step. The simulator checks every property at each event,
 * including which version may lead and which data must be kept (S48 to S50, S57). UPGRADE_SEEDS=N runs more stories,
 * and UPGRADE_SEED=N with SIM_TRACE=1 shows one. */

#include "effort.h"
#include "pgquorum/agent/expected.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "sim_check.h"
#include "sim_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum {
    LONG_MS = 900000,
    ROUND_MS = 50,
    MAX_PAUSE_S = 20,
    MISSED_MS = 4500, /* the others miss a silent member by then */
    MOMENT_MS = 7000, /* and still wait for it */
    STORIES = 40
};

enum shape {
    THREE,
    FIVE,
    TWO_WITH_KEEPER, /* these two have a witness */
    TWO_WITH_STANDBY,
    SINGLE,
    SHAPES
};

static struct sim sim;
static struct story {
    enum shape shape;
    const char *ending; /* the operator's last request; NULL: none yet */
    struct sim_node *primary, *keeper;
    uint64_t old_system_id, asked_ms;
    bool default_pause, no_successor;
    uint64_t first_id; /* a procedure with a lower one belongs to an earlier story */
} story;

static const struct state_procedure *procedure(void)
{
    const struct sim_node *n = sim_informed(&sim);
    const struct state_procedure *p =
        n != NULL ? procedure_newest(&dcs_state(n->dcs)->procedures, PROCEDURE_UPGRADE, false) : NULL;

    return p != NULL && p->id >= story.first_id ? p : NULL;
}

static void await(bool (*condition)(struct sim *s))
{
    bool reached = sim_until(&sim, LONG_MS, condition);

    if (sim.failure[0] != '\0' || !reached)
        fail_msg("seed %u: %s", (unsigned)sim.setup.seed, sim.failure[0] != '\0' ? sim.failure : "L17: no end");
}

static struct sim_node *next_database(struct sim_node *n)
{
    do
        n = &sim.nodes[(n->index + 1) % sim.nodes_nr];
    while (n->config.witness);
    return n;
}

static void switch_over(void)
{
    assert_true(sim_switchover(&sim, ""));
    sim_run(&sim, 3000);
    await(sim_healthy);
    sim_run(&sim, 3000);
}

static void begin_story(enum shape shape, const char *ending)
{
    story = (struct story){.shape = shape, .ending = ending, .primary = sim_primary(&sim)};
    story.keeper = shape <= TWO_WITH_KEEPER ? next_database(story.primary) : NULL;
    story.old_system_id = story.primary->pg.data.system_id;
    story.first_id = sim_check_index(&sim) + 1;
}

/* The old version is on a later timeline for every other seed. */
static void start(uint64_t seed, enum shape shape, enum sync_mode mode, const char *ending)
{
    static const unsigned nodes[SHAPES] = {3, 5, 3, 3, 1};
    struct sim_setup setup;

    sim_setup_default(&setup);
    setup.seed = seed;
    setup.nodes = nodes[shape];
    setup.witnesses = shape == TWO_WITH_KEEPER || shape == TWO_WITH_STANDBY ? 1 << 2 : 0;
    setup.sync_mode = mode;
    setup.failsafe = seed % 5 == 0;
    setup.snapshot_entries = seed % 3 == 0 ? 8 : 0;
    sim_open(&sim, &setup);
    sim.trace = getenv("SIM_TRACE") != NULL;
    await(sim_complete);
    sim_run(&sim, 3000);
    for (unsigned i = 0; i < 2 && seed % 2 == 0 && setup.nodes > 1; i++)
        switch_over();
    begin_story(shape, ending);
}

/* With two members, a rollback has to be finished. */
static const char *last_request(const struct sim *s)
{
    bool undone = s->restore.transition.phase == TRANSITION_UNDONE && story.shape == TWO_WITH_KEEPER;

    return story.keeper == NULL || undone ? "finish" : story.ending;
}

/* As the command does. True once the upgrade has ended. */
static bool operate(struct sim *s)
{
    bool standby = story.shape != TWO_WITH_KEEPER && story.shape != SINGLE && !story.no_successor;
    const struct state_procedure *p;
    struct sim_node *through;
    char arguments[REASON_LEN], limit[NAME_LEN] = "";

    if (s->world.now_ms < story.asked_ms + ROUND_MS)
        return false;
    through = sim_informed(s);
    if (through == NULL)
        return false;
    story.asked_ms = s->world.now_ms;
    p = procedure();
    if (!story.default_pause)
        snprintf(limit, sizeof(limit), ", \"max_pause\": %d", MAX_PAUSE_S);
    snprintf(arguments, sizeof(arguments), "{\"to\": 17, \"keeper\": \"%s\", \"standby\": %s%s}",
             story.keeper != NULL ? story.keeper->name : "", standby ? "true" : "false", limit);
    if (p == NULL)
        sim_procedure_propose(through, &(struct state_procedure){.kind = PROCEDURE_UPGRADE, .arguments = arguments});
    else if (p->state == PROCEDURE_PARKED && strcmp(p->step, "ready") == 0)
        sim_procedure_steer(through, PROCEDURE_UPGRADE, "confirm");
    else if (p->state == PROCEDURE_PARKED && story.ending != NULL && sim_random(s, 40) == 0) /* clients write */
        sim_procedure_steer(through, PROCEDURE_UPGRADE, last_request(s));
    else
        return p->state > PROCEDURE_PARKED;
    return false;
}

static bool settled(struct sim *s)
{
    return sim_healthy(s) && s->restore.transition.barred_nr == 0;
}

/* In the end all members have the old version, or all have the new one (L17). */
static enum procedure_state conclude(void)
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
        if (!n->config.witness && (n->pg.data.system_id != story.old_system_id) != (outcome == PROCEDURE_SUCCEEDED))
            fail_msg("seed %u: %s has the wrong version", (unsigned)sim.setup.seed, n->name);
    }
    assert_int_equal(sim.restore.transition.phase, TRANSITION_NONE);
    return outcome;
}

static enum procedure_state finish(void)
{
    enum procedure_state outcome = conclude();

    sim_close(&sim);
    return outcome;
}

static bool converting(struct sim *s)
{
    return operate(s) || strcmp(story.primary->job.kind, "upgrade_convert") == 0;
}

static bool committed(struct sim *s)
{
    return operate(s) || s->upgrade.committed != 0;
}

static bool on_trial(struct sim *s)
{
    const struct state_procedure *p;

    if (operate(s))
        return true;
    p = procedure();
    return p != NULL && strcmp(p->step, "trial") == 0;
}

/* Nothing is lost in any mode, the holder keeps its epoch, and no member takes a base backup. */
static void test_each_shape(void **state)
{
    (void)state;
    for (enum shape shape = 0; shape < SHAPES; shape++) {
        uint64_t epoch;

        start(shape + 1, shape, shape % 3, "finish");
        epoch = story.primary->pg.epoch;
        assert_int_equal(conclude(), PROCEDURE_SUCCEEDED);
        assert_int_equal(story.primary->pg.epoch, epoch);
        assert_int_equal(sim.clients.losses, 0);
        assert_true(story.keeper == NULL || strstr(procedure()->log, "from its own files") != NULL);
        if (shape != SINGLE) {
            switch_over();
            assert_int_equal(sim_primary(&sim)->pg.facts.timeline, 2);
        }
        sim_close(&sim);
    }
}

static void test_failed_jobs_lose_nothing(void **state)
{
    static const char *const jobs[] = {"upgrade_check", "upgrade_rehearse", "upgrade_convert", "upgrade_receive"};

    (void)state;
    for (unsigned i = 0; i < sizeof(jobs) / sizeof(jobs[0]); i++) {
        uint64_t life;

        start(i + 1, THREE, SYNC_OFF, "finish");
        life = story.primary->pg.life;
        sim.restore.failing = jobs[i];
        assert_int_equal(conclude(), PROCEDURE_FAILED);
        assert_ptr_equal(sim_primary(&sim), story.primary);
        assert_int_equal(story.primary->pg.life == life, i < 2);
        assert_int_equal(sim.clients.losses, 0);
        begin_story(THREE, "finish");
        assert_int_equal(finish(), PROCEDURE_SUCCEEDED);
    }
}

static void test_a_lost_connection_is_blamed_only_if_the_primarys_job_succeeds(void **state)
{
    (void)state;
    for (int primary_fails = 0; primary_fails < 2; primary_fails++) {
        start(1, THREE, SYNC_QUORUM, "finish");
        sim.upgrade.slow_ms = 10000;
        sim.upgrade.sender_lost = true;
        sim.restore.failing = primary_fails ? "upgrade_convert" : NULL;
        await(converting);
        sim_run(&sim, 5000);
        assert_true(sim_job_fail(story.keeper));
        assert_int_equal(conclude(), PROCEDURE_FAILED);
        assert_string_equal(procedure()->member, primary_fails ? story.primary->name : story.keeper->name);
        sim_close(&sim);
    }
}

static void test_the_pause_has_a_limit(void **state)
{
    (void)state;
    start(1, THREE, SYNC_QUORUM, "finish");
    sim.upgrade.slow_ms = 3600000;
    await(converting);
    assert_false(sim_writable(&sim));
    assert_int_equal(agent_reinitialize(next_database(story.keeper)->agent, true, false, (char[ERRMSG_LEN]){0}),
                     ERR_INVALID);
    sim_run(&sim, (MAX_PAUSE_S + 10) * 1000);
    assert_ptr_equal(sim_primary(&sim), story.primary);
    assert_true(sim_writable(&sim));
    assert_int_equal(finish(), PROCEDURE_FAILED);
}

/* A standby has the primary's last WAL before the conversion, also without synchronous replication (S48). */
static void test_a_primary_lost_in_the_conversion_loses_nothing(void **state)
{
    (void)state;
    start(1, THREE, SYNC_OFF, "finish");
    await(converting);
    sim_power_off(story.primary);
    sim_run(&sim, 30000);
    assert_true(sim_writable(&sim));
    assert_int_equal(sim.clients.losses, 0);
    sim_power_on(story.primary);
    assert_int_equal(finish(), PROCEDURE_FAILED);
}

/* The upgrade is committed only with the keeper and a standby ready. Of five members, another one can replace the
 * standby, but none can replace the keeper (S49). */
static void test_the_commit_needs_the_keeper_and_a_standby(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 3; i++) {
        struct sim_node *lost;

        start(1, i == 0 ? THREE : FIVE, SYNC_QUORUM, "finish");
        lost = i == 1 ? story.keeper : next_database(story.keeper);
        await(converting);
        sim_power_off(lost);
        lost->power_on_ms = sim.world.now_ms + 30000;
        assert_int_equal(finish(), i < 2 ? PROCEDURE_FAILED : PROCEDURE_SUCCEEDED);
    }
}

static bool acknowledges_on_new_version(struct sim *s)
{
    return operate(s) || s->wals.branches[s->clients.acked.branch].system_id != story.old_system_id;
}

/* The standby starts late, and the primary's host is lost after its first commit. That commit has waited for the
 * standby, which can therefore take over (S51). */
static void test_it_fails_over_as_soon_as_it_accepts_writes(void **state)
{
    (void)state;
    for (enum sync_mode mode = SYNC_ON; mode <= SYNC_QUORUM; mode++) {
        start(mode, THREE, mode, NULL);
        await(converting);
        assert_true(sim_pg_fault(&next_database(story.keeper)->pg, SIM_PG_SLOW_START, 2 * EXPECTED_QUIET_MS));
        await(acknowledges_on_new_version);
        sim_power_off(story.primary);
        sim_run(&sim, 30000);
        assert_ptr_equal(sim_primary(&sim), next_database(story.keeper));
        assert_int_equal(sim.clients.losses, 0);
        sim_power_on(story.primary);
        story.ending = mode == SYNC_ON ? "finish" : "rollback";
        assert_int_equal(finish(), mode == SYNC_ON ? PROCEDURE_SUCCEEDED : PROCEDURE_CANCELED);
    }
}

/* The only standby beside the keeper may not lead, and starts late. It still gets the first commit (S51). */
static void test_its_first_commit_waits_for_a_standby_that_may_not_lead(void **state)
{
    struct sim_node *standby;

    (void)state;
    start(1, THREE, SYNC_QUORUM, "finish");
    standby = next_database(story.keeper);
    standby->config.tags.nofailover = story.no_successor = true;
    sim_touch(standby);
    sim_run(&sim, 3000);
    await(converting);
    assert_true(sim_pg_fault(&standby->pg, SIM_PG_SLOW_START, 2 * EXPECTED_QUIET_MS));
    await(acknowledges_on_new_version);
    assert_true(sim_wal_has(&sim.wals, standby->pg.data.wal, sim.clients.acked));
    assert_int_equal(finish(), PROCEDURE_SUCCEEDED);
}

static bool rebuilds_on(const struct sim_node *n)
{
    return strcmp(n->job.kind, "upgrade_reindex") == 0;
}

static bool rebuilding(struct sim *s)
{
    return operate(s) || rebuilds_on(story.primary);
}

static bool rebuilding_after_failover(struct sim *s)
{
    return operate(s) || rebuilds_on(next_database(story.keeper));
}

static bool keeper_runs(struct sim *s)
{
    return operate(s) && sim_pg_lives(&story.keeper->pg);
}

/* No member admits clients before it has the rebuilt indexes, whichever is the primary by then (S290). */
static void test_clients_wait_for_the_indexes(void **state)
{
    (void)state;
    for (enum sync_mode mode = SYNC_OFF; mode <= SYNC_QUORUM; mode++) {
        struct sim_node *standby;

        start(1, THREE, mode, NULL);
        standby = next_database(story.keeper);
        sim.upgrade.reindex_ms = MAX_PAUSE_S * 1000 / 3;
        await(rebuilding);
        sim_run(&sim, sim.upgrade.reindex_ms / 2);
        assert_true(story.primary->pg.open && story.primary->pg.shut_out && standby->pg.shut_out);
        sim_power_off(story.primary);
        await(rebuilding_after_failover);
        sim_run(&sim, sim.upgrade.reindex_ms / 2);
        assert_true(standby->pg.open && standby->pg.shut_out);
        sim_power_on(story.primary);
        await(on_trial);
        assert_null(strstr(procedure()->log, "--max-pause"));
        story.ending = "finish";
        await(keeper_runs);
        assert_true(story.keeper->pg.shut_out);
        assert_int_equal(conclude(), PROCEDURE_SUCCEEDED);
        assert_false(story.primary->pg.shut_out || standby->pg.shut_out || story.keeper->pg.shut_out);
        sim_close(&sim);
    }
}

static void test_the_rebuild_of_indexes_has_a_limit(void **state)
{
    (void)state;
    start(1, THREE, SYNC_QUORUM, "finish");
    sim.upgrade.reindex_ms = 3600000;
    await(rebuilding);
    sim_run(&sim, (MAX_PAUSE_S + 5) * 1000);
    assert_true(sim_pg_accepts(&story.primary->pg));
    assert_non_null(strstr(procedure()->log, "--max-pause"));
    assert_int_equal(finish(), PROCEDURE_SUCCEEDED);
}

static void test_the_default_limit_does_not_end_a_rebuild(void **state)
{
    (void)state;
    start(1, THREE, SYNC_QUORUM, "finish");
    story.default_pause = true;
    sim.upgrade.reindex_ms = 100000;
    await(rebuilding);
    sim_run(&sim, 90000);
    assert_true(story.primary->pg.shut_out);
    assert_int_equal(finish(), PROCEDURE_SUCCEEDED);
}

/* Members of the old version keep their data and do not get the lock, although they have a majority and an operator who
 * insists (S49, S50). */
static void test_members_that_were_down_vote_and_never_lead(void **state)
{
    struct sim_node *down[2];

    (void)state;
    start(2, FIVE, SYNC_OFF, NULL);
    down[0] = next_database(story.keeper);
    down[1] = next_database(down[0]);
    for (unsigned i = 0; i < 2; i++)
        sim_power_off(down[i]);
    sim_run(&sim, 5000);
    await(on_trial);
    for (unsigned i = 0; i < 2; i++)
        sim_power_on(down[i]);
    sim_run(&sim, 20000);
    sim_power_off(story.primary);
    sim_power_off(next_database(down[1]));
    sim_run(&sim, 20000);
    for (unsigned i = 0; i < 3; i++) {
        struct sim_node *n = i < 2 ? down[i] : story.keeper;

        assert_true(n->agent_up && dcs_quorum(n->dcs));
        sim_request(n, REQUEST_FAILOVER, "", n->name);
        sim_run(&sim, 8000);
        assert_false(sim_writable(&sim));
    }
    story.ending = "finish";
    assert_false(sim_until(&sim, 20000, operate)); /* it would discard all that is left */
    story.ending = "rollback";
    await(operate);
    sim_power_on(story.primary);
    sim_power_on(next_database(down[1]));
    assert_int_equal(finish(), PROCEDURE_CANCELED);
}

static void test_the_keeper_catches_up_after_a_long_absence_and_a_failover(void **state)
{
    (void)state;
    start(2, FIVE, SYNC_QUORUM, NULL);
    assert_true(sim_configure(story.primary, "{\"member_slots_ttl\": 30}"));
    await(on_trial);
    sim_power_off(story.keeper);
    sim_run(&sim, 60000);
    sim_power_on(story.keeper);
    sim_power_off(story.primary);
    sim_run(&sim, 30000);
    sim_power_on(story.primary);
    story.ending = "finish";
    assert_int_equal(conclude(), PROCEDURE_SUCCEEDED);
    assert_non_null(strstr(procedure()->log, "from its own files"));
    sim_close(&sim);
}

/* Otherwise no restore could begin. */
static void test_a_trial_without_a_keeper_ends_without_a_primary(void **state)
{
    struct sim_node *down;

    (void)state;
    start(1, FIVE, SYNC_QUORUM, NULL);
    down = story.keeper;
    story.keeper = NULL;
    sim_power_off(down);
    sim_run(&sim, 5000);
    await(on_trial);
    sim_clients_forgive(&sim);
    for (struct sim_node *n = next_database(down); n != down; n = next_database(n))
        sim_power_off(n);
    for (struct sim_node *n = next_database(down); n != down; n = next_database(n)) {
        assert_true(sim_pg_fault(&n->pg, SIM_PG_DISK_LOST, 0));
        sim_power_on(n);
    }
    story.ending = "finish";
    await(operate);
    assert_int_equal(sim.restore.transition.phase, TRANSITION_NONE);
    sim_close(&sim);
}

static void test_again_after_a_rollback_and_after_a_finish(void **state)
{
    (void)state;
    start(2, THREE, SYNC_QUORUM, "rollback");
    assert_int_equal(conclude(), PROCEDURE_CANCELED);
    for (unsigned i = 0; i < 2; i++) {
        switch_over();
        begin_story(THREE, i == 0 ? "finish" : "rollback");
        assert_int_equal(conclude(), i == 0 ? PROCEDURE_SUCCEEDED : PROCEDURE_CANCELED);
    }
    sim_close(&sim);
}

static bool awaits_confirmation(struct sim *s)
{
    const struct state_procedure *p = procedure();

    return (p != NULL && strcmp(p->step, "ready") == 0) || operate(s);
}

static bool rehearsing(struct sim *s)
{
    return operate(s) || strcmp(story.primary->job.kind, "upgrade_rehearse") == 0;
}

static void test_the_checks_outlast_a_short_absence(void **state)
{
    (void)state;
    start(1, THREE, SYNC_QUORUM, "finish");
    await(rehearsing);
    sim_kill_agent(story.keeper);
    story.keeper->start_ms = sim.world.now_ms + 2000;
    assert_int_equal(finish(), PROCEDURE_SUCCEEDED);
}

/* It may lack an extension, and would be the only member that can take over. */
static void test_a_member_that_missed_the_check_is_not_converted(void **state)
{
    struct sim_node *late;

    (void)state;
    start(1, FIVE, SYNC_QUORUM, NULL);
    late = next_database(story.keeper);
    sim_power_off(late);
    sim_run(&sim, 5000);
    await(awaits_confirmation);
    sim_power_on(late);
    await(sim_healthy);
    await(on_trial);
    assert_int_equal(late->pg.data.system_id, story.old_system_id);
    story.ending = "finish";
    assert_int_equal(finish(), PROCEDURE_SUCCEEDED);
}

/* A short absence costs it no base backup. A long one does, and the operator is told. */
static void test_a_further_standby_is_awaited_or_named(void **state)
{
    (void)state;
    for (unsigned returns = 0; returns < 2; returns++) {
        struct sim_node *late;

        start(1, FIVE, SYNC_QUORUM, NULL);
        late = next_database(story.keeper);
        await(awaits_confirmation);
        sim_power_off(late);
        sim_run(&sim, 5000);
        if (returns) {
            assert_true(sim_pg_fault(&late->pg, SIM_PG_SLOW_START, 10000));
            sim_power_on(late);
            sim_run(&sim, 3000);
        }
        await(on_trial);
        assert_int_equal(strstr(procedure()->log, "stays behind") == NULL, returns);
        assert_int_equal(late->pg.data.system_id != story.old_system_id, returns);
        sim_close(&sim);
    }
}

static void fall_silent(struct sim_node *n, uint64_t ms)
{
    sim_freeze_agent(n, ms);
    sim_run(&sim, MISSED_MS);
}

/* It is silent when the members are checked, or when those that convert their files are chosen. */
static void test_a_moments_silence_leaves_no_standby_behind(void **state)
{
    (void)state;
    for (unsigned checked = 0; checked < 2; checked++) {
        struct sim_node *silent;

        start(1, FIVE, SYNC_QUORUM, NULL);
        silent = next_database(story.keeper);
        if (checked)
            await(awaits_confirmation);
        fall_silent(silent, MOMENT_MS);
        await(on_trial);
        sim_run(&sim, MOMENT_MS);
        assert_int_equal(silent->pg.data.system_id, story.primary->pg.data.system_id);
        sim_close(&sim);
    }
}

static bool building(struct sim *s)
{
    return operate(s) || strcmp(story.keeper->job.kind, "upgrade_build") == 0;
}

static void test_a_moments_silence_does_not_end_a_long_build(void **state)
{
    (void)state;
    start(1, THREE, SYNC_QUORUM, "finish");
    await(building);
    story.keeper->job.due_ms += 30000;
    sim_run(&sim, 15000);
    fall_silent(story.keeper, MOMENT_MS);
    assert_int_equal(conclude(), PROCEDURE_SUCCEEDED);
    assert_non_null(strstr(procedure()->log, "from its own files"));
    sim_close(&sim);
}

static bool undone(struct sim *s)
{
    return operate(s) || s->restore.transition.phase == TRANSITION_UNDONE;
}

static bool acknowledges_on_old_version(struct sim *s)
{
    return s->wals.branches[s->clients.acked.branch].system_id == story.old_system_id && s->restore.due_nr == 0 &&
           s->clients.acked_epoch > s->restore.epoch;
}

static bool a_base_backup_runs(struct sim *s)
{
    bool runs = false;

    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++)
        runs = runs || (n->pg.facts.order == PG_ORDER_CLONE && n->pg.data.kind == PG_DATA_HALF);
    return operate(s) || runs;
}

/* The commits of the new version are back, and the keeper can still return for a second rollback. */
static void conclude_on_new_version(const char *ending)
{
    sim_run(&sim, 30000);
    assert_true(sim_writable(&sim));
    assert_int_not_equal(sim_primary(&sim)->pg.data.system_id, story.old_system_id);
    assert_int_equal(sim.clients.losses, 0);
    sim_power_on(story.keeper);
    story.ending = ending;
    assert_int_equal(finish(), strcmp(ending, "finish") == 0 ? PROCEDURE_SUCCEEDED : PROCEDURE_CANCELED);
}

/* One member keeps the new version during a rollback, so the cluster can return to that version (S57). */
static void test_a_keeper_lost_before_it_leads_fails_the_rollback(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 6; i++) {
        start(i + 1, i < 4 ? THREE : TWO_WITH_KEEPER, i % 3, "rollback");
        await(undone);
        story.ending = NULL;
        sim_power_off(story.keeper);
        conclude_on_new_version(i % 2 == 0 ? "finish" : "rollback");
    }
}

/* Only the primary has the last commits of the new version, so it must keep that version (S57). The standby does so
 * only if the primary's silence lasts. */
static void test_a_rollback_waits_for_a_primary_that_is_silent_for_a_moment(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 4; i++) {
        bool returns = i < 3;
        struct sim_node *standby;

        start(i + 1, THREE, SYNC_OFF, NULL);
        standby = next_database(story.keeper);
        assert_true(sim_configure(story.primary, "{\"ttl\": 30}"));
        await(on_trial);
        standby->pg.wal_vanishes = true;
        fall_silent(story.primary, returns ? MOMENT_MS : 2 * MOMENT_MS);
        assert_false(sim_wal_has(&sim.wals, sim_pg_pos(&standby->pg), sim.clients.acked));
        assert_true(sim_procedure_steer(sim_informed(&sim), PROCEDURE_UPGRADE, "rollback"));
        await(undone);
        assert_string_equal(sim.restore.transition.keeper, returns ? story.primary->name : standby->name);
        standby->pg.wal_vanishes = false;
        if (returns) {
            sim_power_off(story.keeper);
            conclude_on_new_version("finish");
        } else {
            assert_int_equal(finish(), PROCEDURE_CANCELED);
        }
    }
}

/* The lost copy has acknowledged commits, so only the operator may discard them (S57). */
static void test_a_rollback_is_canceled_after_the_loss_of_its_only_copy(void **state)
{
    static const enum shape shapes[] = {THREE, FIVE, TWO_WITH_KEEPER};

    (void)state;
    for (unsigned i = 0; i < 6; i++) {
        start(i + 1, shapes[i / 2], i % 3, "rollback");
        await(undone);
        story.ending = NULL;
        await(shapes[i / 2] == TWO_WITH_KEEPER ? acknowledges_on_old_version : a_base_backup_runs);
        assert_false(sim_procedure_steer(sim_informed(&sim), PROCEDURE_UPGRADE, "redo"));
        assert_int_equal(agent_reinitialize(story.primary->agent, true, false, (char[ERRMSG_LEN]){0}), ERR_INVALID);
        sim_power_off(story.keeper);
        sim_run(&sim, 8000);
        (void)sim_procedure_steer(sim_informed(&sim), PROCEDURE_UPGRADE, "finish"); /* its lease may still run */
        sim_run(&sim, 120000);
        assert_false(sim_writable(&sim));
        assert_false(sim_procedure_steer(sim_informed(&sim), PROCEDURE_UPGRADE, "finish"));
        assert_false(sim_procedure_steer(sim_informed(&sim), PROCEDURE_UPGRADE, PROCEDURE_CANCEL));
        assert_true(sim_procedure_steer(sim_informed(&sim), PROCEDURE_UPGRADE, "redo"));
        conclude_on_new_version(i % 2 == 0 ? "finish" : "rollback");
    }
}

static void test_a_new_member_ends_a_rollback(void **state)
{
    (void)state;
    start(1, TWO_WITH_KEEPER, SYNC_OFF, "rollback");
    await(undone);
    story.ending = NULL;
    await(acknowledges_on_old_version);
    assert_non_null(sim_add_node(&sim, false));
    assert_int_equal(finish(), PROCEDURE_CANCELED);
}

static void test_in_strict_mode_a_rollback_acknowledges_only_with_two_copies(void **state)
{
    unsigned copies = 0;

    (void)state;
    start(1, THREE, SYNC_QUORUM, "rollback");
    assert_true(sim_configure(story.primary, "{\"synchronous_mode_strict\": true}"));
    await(undone);
    await(acknowledges_on_old_version);
    for (struct sim_node *n = sim.nodes; n < sim.nodes + sim.nodes_nr; n++)
        copies += n->pg.data.kind == PG_DATA_USED && sim_wal_has(&sim.wals, sim_pg_pos(&n->pg), sim.clients.acked);
    assert_true(copies >= 2);
    assert_int_equal(finish(), PROCEDURE_CANCELED);
}

static bool fails_every_stanza(struct sim *s)
{
    s->restore.failing = "upgrade_stanza";
    return operate(s);
}

static void test_the_stanza_is_tried_until_it_moves(void **state)
{
    static const char *const endings[] = {"finish", "rollback", NULL};

    (void)state;
    for (unsigned i = 0; i < 3; i++) {
        start(i + 1, endings[i] != NULL ? THREE : SINGLE, SYNC_OFF, endings[i]);
        assert_false(sim_until(&sim, 200000, fails_every_stanza));
        assert_true(endings[i] == NULL || sim.restore.transition.phase == TRANSITION_NONE);
        assert_true(upgrade_stanza_due(&dcs_state(sim_informed(&sim)->dcs)->procedures));
        story.ending = NULL;
        sim.restore.failing = NULL;
        assert_int_equal(conclude(), i == 1 ? PROCEDURE_CANCELED : PROCEDURE_SUCCEEDED);
        assert_false(upgrade_stanza_due(&dcs_state(sim_informed(&sim)->dcs)->procedures));
        sim_close(&sim);
    }
}

static bool stopping(struct sim *s)
{
    return operate(s) || story.primary->pg.facts.order == PG_ORDER_STOP;
}

static bool not_converting(struct sim *s)
{
    return s->restore.transition.phase == TRANSITION_NONE;
}

static void test_the_primary_resumes_although_a_pause_follows_the_cancel(void **state)
{
    (void)state;
    start(1, THREE, SYNC_QUORUM, NULL);
    assert_true(sim_pg_fault(&story.primary->pg, SIM_PG_SLOW_STOP, 3000));
    await(stopping);
    assert_true(sim_procedure_steer(sim_informed(&sim), PROCEDURE_UPGRADE, PROCEDURE_CANCEL));
    await(not_converting);
    sim_run(&sim, 200);
    assert_true(sim_configure(story.primary, "{\"pause\": true}"));
    assert_false(sim_writable(&sim));
    sim_run(&sim, 30000);
    assert_true(sim_writable(&sim));
    assert_int_equal(finish(), PROCEDURE_CANCELED);
}

static uint64_t version;

static bool stepped(struct sim *s)
{
    return operate(s) || (sim_informed(s) != NULL && dcs_state(sim_informed(s)->dcs)->procedures.version > version);
}

/* Nodes are lost when a step is recorded, or while it is carried out, and all members must end with one version (L17).
 * A loss before the pause only ends the upgrade, so most stories begin later. */
static void test_loss_at_any_step(void **state)
{
    const char *seeds = getenv("UPGRADE_SEEDS"), *one = getenv("UPGRADE_SEED");
    uint64_t first = one != NULL ? strtoull(one, NULL, 10) : 1;
    uint64_t last = one != NULL ? first : seeds != NULL ? strtoull(seeds, NULL, 10) : effort(STORIES);

    (void)state;
    for (uint64_t seed = first; seed <= last; seed++) {
        start(seed, seed / 2 % 2 == 0 ? THREE : seed / 4 % SHAPES, seed % 7 % 3, seed % 11 % 2 ? "finish" : "rollback");
        sim.upgrade.reindex_ms = seed % 7 < 3 ? 3000 : 0;
        if (seed % 13 % 3 == 0)
            await(committed);
        version = 0;
        for (unsigned steps = 0; steps < 24 && !operate(&sim); steps++) {
            bool pause;

            await(stepped);
            version = dcs_state(sim_informed(&sim)->dcs)->procedures.version;
            pause = sim.restore.transition.phase == TRANSITION_CONVERTING;
            if (sim_random(&sim, sim.upgrade.committed != 0 || pause ? 3 : 30) != 0 && !(pause && seed % 2 == 0))
                continue;
            sim_run(&sim, sim_random(&sim, 3) * sim_random(&sim, pause ? 1500 : 200));
            sim_lose(sim_random(&sim, 3) == 0 ? story.primary : &sim.nodes[sim_random(&sim, sim.nodes_nr)]);
        }
        finish();
    }
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_shape),
        cmocka_unit_test(test_failed_jobs_lose_nothing),
        cmocka_unit_test(test_a_lost_connection_is_blamed_only_if_the_primarys_job_succeeds),
        cmocka_unit_test(test_the_pause_has_a_limit),
        cmocka_unit_test(test_a_primary_lost_in_the_conversion_loses_nothing),
        cmocka_unit_test(test_the_commit_needs_the_keeper_and_a_standby),
        cmocka_unit_test(test_it_fails_over_as_soon_as_it_accepts_writes),
        cmocka_unit_test(test_its_first_commit_waits_for_a_standby_that_may_not_lead),
        cmocka_unit_test(test_clients_wait_for_the_indexes),
        cmocka_unit_test(test_the_rebuild_of_indexes_has_a_limit),
        cmocka_unit_test(test_the_default_limit_does_not_end_a_rebuild),
        cmocka_unit_test(test_members_that_were_down_vote_and_never_lead),
        cmocka_unit_test(test_the_keeper_catches_up_after_a_long_absence_and_a_failover),
        cmocka_unit_test(test_a_trial_without_a_keeper_ends_without_a_primary),
        cmocka_unit_test(test_again_after_a_rollback_and_after_a_finish),
        cmocka_unit_test(test_the_checks_outlast_a_short_absence),
        cmocka_unit_test(test_a_member_that_missed_the_check_is_not_converted),
        cmocka_unit_test(test_a_further_standby_is_awaited_or_named),
        cmocka_unit_test(test_a_moments_silence_leaves_no_standby_behind),
        cmocka_unit_test(test_a_moments_silence_does_not_end_a_long_build),
        cmocka_unit_test(test_a_keeper_lost_before_it_leads_fails_the_rollback),
        cmocka_unit_test(test_a_rollback_waits_for_a_primary_that_is_silent_for_a_moment),
        cmocka_unit_test(test_a_rollback_is_canceled_after_the_loss_of_its_only_copy),
        cmocka_unit_test(test_a_new_member_ends_a_rollback),
        cmocka_unit_test(test_in_strict_mode_a_rollback_acknowledges_only_with_two_copies),
        cmocka_unit_test(test_the_stanza_is_tried_until_it_moves),
        cmocka_unit_test(test_the_primary_resumes_although_a_pause_follows_the_cancel),
        cmocka_unit_test(test_loss_at_any_step),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
