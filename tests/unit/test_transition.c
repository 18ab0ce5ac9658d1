/* The state machine's rules for a restore and a major upgrade, and each member's part. tests/sim/test_restore.c and
 * test_upgrade.c have whole clusters. */

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/upstream.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/err.h"
#include "pgquorum/raft/recovery.h"
#include "raft/state/state_private.h"
#include "scene.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

enum { LSN = 5000 };

static struct state state;
static const struct state_transition *const t = &state.transition;
static uint64_t id;

/* Each accepted state also survives a snapshot. */
static bool apply(struct command c)
{
    struct state_result result;
    struct state restored;
    struct buf bytes;

    buf_init(&bytes, 1 << 20);
    command_encode(&c, &bytes);
    state_apply(&state, state.index + 1, bytes.bytes, bytes.len, &result);
    buf_clear(&bytes);
    state_snapshot(&state, &bytes);
    state_init(&restored);
    assert_int_equal(state_restore(&restored, bytes.bytes, bytes.len), 0);
    assert_int_equal(state_digest(&restored), state_digest(&state));
    assert_int_equal(restored.transition.floor_lsn, t->floor_lsn);
    assert_int_equal(restored.transition.barred_nr, t->barred_nr);
    state_close(&restored);
    buf_close(&bytes);
    return result.err == 0;
}

/* With the operator's override, which ignores the synchronous set. */
static bool grant(enum command_type type, const char *name, uint32_t timeline, uint64_t lsn)
{
    struct command c = {.type = type};

    snprintf(c.grant.name, NAME_LEN, "%s", name);
    c.grant.incarnation = (uint64_t)name[1];
    c.grant.epoch = state.lock.epoch + 1;
    c.grant.ttl_ms = 3000;
    c.grant.timeline = timeline;
    c.grant.lsn = lsn;
    c.grant.override = true;
    return apply(c);
}

static void release(void)
{
    struct command c = {.type = COMMAND_RELEASE,
                        .release = {.epoch = state.lock.epoch, .incarnation = state.lock.incarnation}};

    assert_true(apply(c));
}

static bool sync_with(const char *standby)
{
    struct command c = {.type = COMMAND_SYNC, .sync = {state.lock.epoch, state.sync.version, .active = true}};

    memcpy(c.sync.primary, state.lock.holder, NAME_LEN);
    snprintf(c.sync.standbys[c.sync.standbys_nr++], NAME_LEN, "%s", standby);
    return apply(c);
}

static bool step(enum procedure_state next, enum transition_action action, const char *worker, uint32_t timeline)
{
    struct command c = {.type = COMMAND_PROCEDURE, .procedure.expected_version = state.procedures.version};

    c.procedure.record = (struct state_procedure){.id = id, .state = next, .kind = PROCEDURE_RESTORE};
    c.procedure.transition = (struct transition_change){.action = action, .timeline = timeline, .lsn = LSN};
    snprintf(c.procedure.transition.worker, NAME_LEN, "%s", worker);
    return apply(c);
}

static bool change(enum transition_action action, const char *worker, uint32_t timeline)
{
    return step(PROCEDURE_RUNNING, action, worker, timeline);
}

static bool caught_up(const char *name, uint64_t version)
{
    struct command c = {.type = COMMAND_CAUGHT_UP, .caught_up.expected_version = version};

    snprintf(c.caught_up.name, NAME_LEN, "%s", name);
    return apply(c);
}

/* n1 leads on timeline 3 with n2 as its synchronous standby and a slot, and a restore has started. */
static int setup(void **unused)
{
    (void)unused;
    state_init(&state);
    assert_true(apply((struct command){.type = COMMAND_CLUSTER}));
    for (const char *digit = "123"; *digit != '\0'; digit++) {
        char n = *digit;
        struct command c = {.type = COMMAND_MEMBER, .member = {.name = {'n', n}, .raft_addr = {'n', n}}};

        c.member.node_id = UINT64_C(1) << FOUNDER_BIT | (uint64_t)n;
        c.member.incarnation = (uint64_t)n;
        assert_true(apply(c));
    }
    assert_true(grant(COMMAND_GRANT, "n1", 2, 100));
    assert_true(apply((struct command){.type = COMMAND_TIMELINE, .timeline = {1, 3}}));
    assert_true(apply((struct command){.type = COMMAND_HISTORY, .history = {.epoch = 1, .timeline = 2, .lsn = 100}}));
    assert_true(apply((struct command){.type = COMMAND_STATUS, .status = {.epoch = 1, .lsn = 9000}}));
    assert_true(apply((struct command){.type = COMMAND_SLOT, .slot = {1, "cdc", 4, .lsn = 200}}));
    assert_true(sync_with("n2"));
    id = 0;
    assert_true(change(TRANSITION_KEEP, "", 0));
    id = state.index;
    return 0;
}

static int teardown(void **unused)
{
    (void)unused;
    state_close(&state);
    return 0;
}

static void switch_to_n3(void)
{
    assert_true(change(TRANSITION_BEGIN, "n3", 0));
    assert_true(change(TRANSITION_RESERVE, "", 4));
    assert_true(change(TRANSITION_SWITCH, "", 2));
}

static void test_the_worker_is_barred(void **unused)
{
    (void)unused;
    assert_false(change(TRANSITION_BEGIN, "n1", 0));
    assert_false(change(TRANSITION_BEGIN, "n2", 0));
    assert_true(change(TRANSITION_BEGIN, "n3", 0));
    assert_false(change(TRANSITION_BEGIN, "n3", 0));
    assert_false(sync_with("n3"));
    release();
    assert_false(grant(COMMAND_GRANT, "n3", 3, 9000));
    assert_true(grant(COMMAND_GRANT, "n2", 3, 9000));
}

static void test_the_bar_outlasts_a_cancel(void **unused)
{
    uint64_t before = t->version;

    (void)unused;
    assert_true(change(TRANSITION_BEGIN, "n3", 0));
    assert_false(caught_up("n3", t->version));
    assert_true(step(PROCEDURE_CANCELED, TRANSITION_KEEP, "", 0));
    assert_int_equal(t->phase, TRANSITION_NONE);
    assert_false(caught_up("n3", before));
    assert_false(sync_with("n3"));
    assert_true(caught_up("n3", t->version));
    assert_true(sync_with("n3"));
}

static void test_a_forced_worker_leaves_the_synchronous_set(void **unused)
{
    (void)unused;
    assert_true(change(TRANSITION_BEGIN_FORCED, "n1", 0));
    assert_false(state_sync_has(&state, "n1"));
    assert_true(state_holder_deposed(&state));
    assert_true(change(TRANSITION_RESERVE, "", 4));
    assert_true(change(TRANSITION_SWITCH, "", 3));
    assert_string_equal(t->keeper, "");
    assert_true(change(TRANSITION_RESERVE, "", 5));
    assert_false(change(TRANSITION_UNDO, "", 0));
}

static void test_the_switch_is_one_command(void **unused)
{
    (void)unused;
    switch_to_n3();
    assert_string_equal(t->keeper, "n1");
    assert_string_equal(state.sync.primary, "n3");
    assert_int_equal(state.sync.standbys_nr, 0);
    assert_int_equal(state.status.lsn, 0);
    assert_int_equal(state.history_nr, 0);
    assert_true(state.slots[0].generation > 4 && state.slots[0].previous == 4 && state.slots[0].gaps == 1);
    assert_false(sync_with("n2")); /* the former primary still holds the lock */
    assert_false(apply((struct command){.type = COMMAND_STATUS, .status = {.epoch = 1, .lsn = 9000}}));
    release();
    assert_true(grant(COMMAND_GRANT_PRIMARY, "n3", 4, LSN));
    assert_true(apply((struct command){.type = COMMAND_SLOT, .slot = {2, "cdc", 1000, .lsn = LSN}}));
    assert_true(state.slots[0].lsn == LSN && state.slots[0].previous == 4 && state.slots[0].gaps == 1);
}

static void test_no_grant_below_the_floor(void **unused)
{
    (void)unused;
    switch_to_n3();
    release();
    assert_true(step(PROCEDURE_SUCCEEDED, TRANSITION_FINISH, "", 0));
    assert_false(grant(COMMAND_GRANT, "n2", 3, 9000));
    assert_false(grant(COMMAND_GRANT_PRIMARY, "n2", 3, 9000));
    assert_false(grant(COMMAND_GRANT, "n2", 4, LSN - 1));
    state_recover(&state, &(struct recovery_self){.name = "n2", .node_id = 2, .incarnation = '2', .timeline = 3}, 1);
    assert_false(grant(COMMAND_GRANT, "n2", 3, 9000));
    assert_true(grant(COMMAND_GRANT, "n2", 4, LSN));
}

/* The old data would be on a timeline above the floor. */
static void test_a_promotion_voids_the_reservation(void **unused)
{
    (void)unused;
    assert_true(change(TRANSITION_BEGIN, "n3", 0));
    assert_false(change(TRANSITION_SWITCH, "", 2));
    assert_false(change(TRANSITION_RESERVE, "", 3));
    assert_true(change(TRANSITION_RESERVE, "", 4));
    release();
    assert_true(grant(COMMAND_GRANT, "n2", 3, 9000));
    assert_false(change(TRANSITION_SWITCH, "", 2));
    assert_false(change(TRANSITION_RESERVE, "", 6));
    assert_true(apply((struct command){.type = COMMAND_TIMELINE, .timeline = {2, 5}}));
    assert_true(change(TRANSITION_RESERVE, "", 6));
    assert_false(change(TRANSITION_RETURN, "", 0));
    assert_true(change(TRANSITION_SWITCH, "", 2));
    assert_string_equal(t->keeper, "n2");
}

static void test_another_restore_spares_the_heir(void **unused)
{
    uint64_t first = id;

    (void)unused;
    assert_true(change(TRANSITION_BEGIN_BESIDE, "n1", 0));
    assert_true(change(TRANSITION_RESERVE, "", 4));
    assert_true(change(TRANSITION_SWITCH, "", 2));
    assert_true(step(PROCEDURE_SUCCEEDED, TRANSITION_FINISH, "", 0));
    id = 0;
    assert_true(change(TRANSITION_KEEP, "", 0));
    id = state.index;
    assert_true(change(TRANSITION_BEGIN_BESIDE, "n2", 0));
    assert_true(step(PROCEDURE_CANCELED, TRANSITION_KEEP, "", 0));
    assert_string_equal(t->heir, "n1");
    assert_int_equal(t->heir_beside, first);
}

static void test_no_switch_to_a_member_outside_the_failsafe_record(void **unused)
{
    (void)unused;
    assert_true(change(TRANSITION_BEGIN, "n3", 0));
    assert_true(change(TRANSITION_RESERVE, "", 4));
    state.failsafe.ids[state.failsafe.ids_nr++] = state_find_member(&state, "n1")->node_id;
    assert_non_null(state_transition_refusal(&state, state_running_procedure(&state.procedures),
                                             &(struct transition_change){.action = TRANSITION_SWITCH}));
    state.failsafe.ids[state.failsafe.ids_nr++] = state_find_member(&state, "n3")->node_id;
    assert_null(state_transition_refusal(&state, state_running_procedure(&state.procedures),
                                         &(struct transition_change){.action = TRANSITION_SWITCH}));
}

static void test_only_the_operator_ends_a_trial(void **unused)
{
    (void)unused;
    switch_to_n3();
    assert_false(step(PROCEDURE_FAILED, TRANSITION_KEEP, "", 0));
    assert_false(caught_up("n1", t->version));
    state_recover(&state, &(struct recovery_self){.name = "n1", .node_id = 1, .incarnation = '1', .timeline = 3}, 1);
    assert_non_null(state_running_procedure(&state.procedures));
    assert_true(transition_sets_aside(t, "n1"));
}

static void test_undo(void **unused)
{
    (void)unused;
    switch_to_n3();
    release();
    assert_true(grant(COMMAND_GRANT_PRIMARY, "n3", 4, LSN));
    assert_false(change(TRANSITION_UNDO, "", 0));
    assert_true(change(TRANSITION_RESERVE, "", 5));
    assert_true(change(TRANSITION_UNDO, "", 0));
    assert_string_equal(state.sync.primary, "n1");
    release();
    assert_false(grant(COMMAND_GRANT_PRIMARY, "n3", 4, 9000));
    assert_true(grant(COMMAND_GRANT_PRIMARY, "n1", 5, LSN));
}

/* ---- the policy ---- */

static struct scene scene;

/* n1 is stopped, and n2 is the primary on timeline 4, the floor. */
static struct ha_peer *after_a_switch(void)
{
    struct ha_peer *primary;

    scene_init(&scene);
    scene.pg.run = PG_RUN_NONE;
    scene.pg.control = (struct pg_control){.valid = true, .timeline = 3};
    scene.v.transition.floor = 4;
    scene.v.yield.epoch = scene.v.lock.epoch;
    scene.v.yield.epoch_ms = NOW;
    scene.v.lock.phase = LOCK_HELD;
    strcpy(scene.v.lock.holder, "n2");
    primary = scene_peer(&scene, "n2");
    primary->primary = true;
    primary->timeline = primary->archived_timeline = 4;
    return primary;
}

static void test_discarded_data_waits_for_the_archive_and_is_compared(void **unused)
{
    (void)unused;
    after_a_switch()->archived_timeline = 3;
    assert_int_equal(decide(&scene).code, REASON_restore_awaits_primary);
    after_a_switch();
    assert_int_equal(decide(&scene).role, HA_CHECK_DIVERGENCE);
}

static void test_the_keeper_is_not_repaired(void **unused)
{
    (void)unused;
    after_a_switch();
    scene.v.rejoin.divergence = PG_FOUND_DIVERGED;
    assert_int_equal(decide(&scene).role, HA_REWIND);
    scene.v.transition = (struct state_transition){.phase = TRANSITION_TRIAL, .worker = "n2", .keeper = "n1"};
    scene.v.transition.floor = 4;
    assert_int_equal(decide(&scene).role, HA_KEEP);
    scene.v.asked.reinit = true;
    assert_int_equal(decide(&scene).role, HA_KEEP);
}

static void test_data_is_reclaimed_only_after_its_job(void **unused)
{
    (void)unused;
    after_a_switch();
    scene.pg.data = PG_DATA_HALF;
    scene.pg.lent = scene.v.local.job_runs = true;
    assert_int_equal(decide(&scene).role, HA_KEEP);
    scene.v.local.job_runs = false;
    assert_int_equal(decide(&scene).role, HA_RECLAIM);
}

static void test_outdated_members_are_no_candidates_or_sources(void **unused)
{
    struct pg_upstream upstream;
    struct ha_peer *p;

    (void)unused;
    after_a_switch();
    p = scene_peer(&scene, "n3");
    strcpy(scene.v.config.replicatefrom, "n3");
    for (unsigned barred = 0; barred < 2; barred++) {
        p->restoring = barred;
        p->timeline = 3 + barred;
        assert_int_equal(eligibility(&scene.v, p, LEAD_FAILOVER), barred ? OBSTACLE_RESTORING : OBSTACLE_DISCARDED);
        assert_true(ha_upstream(&scene.v, &upstream));
        assert_string_equal(upstream.name, "n2");
    }
}

/* ---- a major upgrade ---- */

enum { OLD = 15000, NEW = 17000 };

static bool upgrade(enum transition_action action, const char *keeper, const char *standby, uint64_t epoch)
{
    struct command c = {.type = COMMAND_PROCEDURE, .procedure.expected_version = state.procedures.version};

    c.procedure.record = (struct state_procedure){.id = id, .kind = PROCEDURE_RESTORE};
    c.procedure.transition =
        (struct transition_change){.action = action, .epoch = epoch, .system_id = NEW, .from = 15, .to = 17};
    snprintf(c.procedure.transition.keeper, NAME_LEN, "%s", keeper);
    snprintf(c.procedure.transition.standby, NAME_LEN, "%s", standby);
    return apply(c);
}

static void convert(void)
{
    assert_true(apply((struct command){.type = COMMAND_SYSTEM_ID, .system_id = {OLD}}));
    assert_false(upgrade(TRANSITION_CONVERT, "n2", "n3", 2));
    assert_false(upgrade(TRANSITION_CONVERT, "n1", "n3", 1));
    assert_false(upgrade(TRANSITION_CONVERT, "n3", "n3", 1));
    assert_true(upgrade(TRANSITION_CONVERT, "n2", "n3", 1));
}

static void test_the_commit_needs_the_epoch_and_both_partners(void **unused)
{
    (void)unused;
    convert();
    assert_false(upgrade(TRANSITION_COMMIT, "", "n3", 0));
    assert_false(upgrade(TRANSITION_COMMIT, "n2", "", 0));
    assert_false(change(TRANSITION_BEGIN, "n3", 0));
    assert_false(apply((struct command){.type = COMMAND_CONFIG, .config.json = "{\"pause\": true}"}));
    release();
    assert_false(upgrade(TRANSITION_COMMIT, "n2", "n3", 0));
    assert_true(grant(COMMAND_GRANT_PRIMARY, "n1", 3, 9000));
    assert_false(upgrade(TRANSITION_COMMIT, "n2", "n3", 0));
    assert_true(change(TRANSITION_RETURN, "", 0));
    assert_true(state.cluster.system_id == OLD && state.lock.timeline == 3 && t->barred_nr == 0);
}

static void test_the_commit_is_one_command(void **unused)
{
    (void)unused;
    assert_true(apply((struct command){.type = COMMAND_ORIGIN, .origin = {3, 2, 100}}));
    convert();
    assert_true(upgrade(TRANSITION_COMMIT, "n2", "n3", 0));
    assert_int_equal(state.origins_nr, 0);
    assert_true(state.cluster.system_id == NEW && t->upgrade.major == 17 && transition_supersedes(t, OLD));
    assert_true(state.lock.timeline == 1 && state.lock.timeline_top == 1 && !state_holder_deposed(&state));
    assert_true(state.history_nr == 0 && state.status.lsn == 0 && state.slots[0].generation == 4);
    assert_true(state_sync_has(&state, "n1") && state_sync_has(&state, "n3") && !state_sync_has(&state, "n2"));
    /* Late commands about the old version. */
    assert_false(apply((struct command){.type = COMMAND_ORIGIN, .origin = {3, 2, 100}}));
    assert_false(apply((struct command){.type = COMMAND_TIMELINE, .timeline = {1, 3}}));
    assert_false(apply((struct command){.type = COMMAND_HISTORY, .history = {.epoch = 1, .timeline = 2, .lsn = 100}}));
    assert_false(step(PROCEDURE_FAILED, TRANSITION_KEEP, "", 0));
    assert_false(change(TRANSITION_RETURN, "", 0));
    release();
    assert_false(caught_up("n2", t->version));
    assert_false(grant(COMMAND_GRANT, "n2", 3, 9000));
    assert_true(grant(COMMAND_GRANT, "n3", 1, 9000));
    assert_int_equal(state.lock.timeline_top, 2);
}

static void test_a_rollback_continues_the_old_timelines(void **unused)
{
    (void)unused;
    convert();
    assert_true(upgrade(TRANSITION_COMMIT, "n2", "n3", 0));
    release();
    assert_true(grant(COMMAND_GRANT, "n3", 1, 9000));
    assert_false(change(TRANSITION_UNDO, "", 0));
    assert_false(change(TRANSITION_RESERVE, "", 3));
    assert_true(change(TRANSITION_RESERVE, "", 4));
    assert_int_equal(state.lock.timeline_top, 2);
    assert_true(change(TRANSITION_UNDO, "", 0));
    assert_true(state.cluster.system_id == OLD && t->upgrade.major == 15 && transition_supersedes(t, NEW));
    assert_true(t->floor == 4 && state.slots[0].lsn == 0 && state_holder_deposed(&state));
    assert_false(apply((struct command){.type = COMMAND_TIMELINE, .timeline = {2, 9}}));
    release();
    assert_false(grant(COMMAND_GRANT, "n1", 9, 9000));
    assert_false(grant(COMMAND_GRANT, "n3", 9, 9000));
    assert_true(grant(COMMAND_GRANT_PRIMARY, "n2", 4, LSN));
}

/* n2 has the old version again, and n1 keeps the new one. */
static void roll_back(void)
{
    convert();
    assert_true(upgrade(TRANSITION_COMMIT, "n2", "n3", 0));
    assert_false(upgrade(TRANSITION_REDO, "", "", 1));
    release();
    assert_true(grant(COMMAND_GRANT, "n1", 1, 9000));
    assert_true(change(TRANSITION_RESERVE, "", 4));
    assert_true(upgrade(TRANSITION_UNDO, "n1", "", 0));
    assert_true(t->phase == TRANSITION_UNDONE && strcmp(t->keeper, "n1") == 0);
}

static void test_a_rollback_is_canceled_only_without_a_leader(void **unused)
{
    (void)unused;
    roll_back();
    assert_false(upgrade(TRANSITION_REDO, "", "", 2));
    release();
    assert_true(grant(COMMAND_GRANT_PRIMARY, "n2", 4, LSN));
    assert_false(upgrade(TRANSITION_REDO, "", "", 3));
    release();
    assert_false(upgrade(TRANSITION_REDO, "", "", 2));
    assert_true(upgrade(TRANSITION_REDO, "", "", 3));
    assert_true(state.cluster.system_id == NEW && transition_supersedes(t, OLD) && transition_sets_aside(t, "n2"));
    assert_false(grant(COMMAND_GRANT_PRIMARY, "n2", 4, LSN));
    assert_false(grant(COMMAND_GRANT, "n3", 1, 9000));
    assert_true(grant(COMMAND_GRANT, "n1", 1, 9000));
    assert_int_equal(state.lock.timeline_top, 3);
}

static void test_a_second_copy_ends_a_rollback(void **unused)
{
    (void)unused;
    roll_back();
    release();
    assert_true(grant(COMMAND_GRANT_PRIMARY, "n2", 4, LSN));
    assert_false(change(TRANSITION_BEGIN_BESIDE, "n3", 0));
    assert_true(caught_up("n3", t->version));
    assert_int_equal(t->phase, TRANSITION_NONE);
    release();
    assert_false(upgrade(TRANSITION_REDO, "", "", 3));
}

static void test_no_conversion_after_a_change_of_the_configuration(void **unused)
{
    (void)unused;
    assert_true(apply((struct command){.type = COMMAND_CONFIG, .config.json = "{\"pause\": true}"}));
    assert_false(upgrade(TRANSITION_CONVERT, "n2", "n3", 1));
}

static void test_the_holder_lends_only_when_its_wal_is_elsewhere(void **unused)
{
    struct ha_peer *standby;

    (void)unused;
    scene_init(&scene);
    scene.v.lock = (struct ha_lock){.phase = LOCK_HELD, .ours = true, .holder = "n1", .epoch = 4, .converting = true};
    scene.v.page.epoch = 4;
    scene.v.transition.upgrade.needs_standby = true;
    scene.pg = (struct pg_facts){.data = PG_DATA_USED, .system_id = 77, .last_wal = LAST_WAL_FAILING};
    scene.pg.server_version = 150000;
    scene.pg.control = (struct pg_control){.valid = true, .state = PG_CONTROL_SHUTDOWN, .checkpoint_lsn = LSN};
    standby = scene_peer(&scene, "n2");
    scene.pg.control.timeline = standby->timeline;
    standby->lsn = LSN + 1;
    assert_int_equal(decide(&scene).code, REASON_upgrade_awaits_archive);
    scene.pg.last_wal = LAST_WAL_ARCHIVED;
    assert_true(decide(&scene).role == HA_LEND && (decide(&scene).also & HA_HOLD));
    standby->lsn = LSN;
    assert_int_equal(decide(&scene).code, REASON_upgrade_awaits_standby);
    standby->lsn = LSN + 1;
    standby->timeline--; /* it has diverged */
    assert_int_equal(decide(&scene).code, REASON_upgrade_awaits_standby);
    standby->timeline++;
    scene.pg.server_version = 0; /* a new agent does not know whether the archive is complete */
    assert_int_equal(decide(&scene).role, HA_KEEP);
}

static void test_an_election_awaits_the_standbys_that_a_conversion_has_stopped(void **unused)
{
    struct ha_peer *stopped;

    (void)unused;
    scene_init(&scene);
    scene.v.lock = (struct ha_lock){
        .holder = "n3", .epoch = 4, .released = true, .leaderless_ms = NOW - 5000, .free_since_ms = NOW - 5000};
    stopped = scene_peer(&scene, "n2");
    stopped->running = stopped->can_lead = false;
    assert_true(decide(&scene).also & HA_TAKE_LOCK);
    scene.v.transition = (struct state_transition){.upgrading = true, .returned = true, .upgrade.epoch = 4};
    assert_false(decide(&scene).also & HA_TAKE_LOCK);
    scene.v.lock.leaderless_ms = NOW - 60000;
    assert_true(decide(&scene).also & HA_TAKE_LOCK);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_the_worker_is_barred, setup, teardown),
        cmocka_unit_test_setup_teardown(test_the_bar_outlasts_a_cancel, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_forced_worker_leaves_the_synchronous_set, setup, teardown),
        cmocka_unit_test_setup_teardown(test_the_switch_is_one_command, setup, teardown),
        cmocka_unit_test_setup_teardown(test_no_grant_below_the_floor, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_promotion_voids_the_reservation, setup, teardown),
        cmocka_unit_test_setup_teardown(test_only_the_operator_ends_a_trial, setup, teardown),
        cmocka_unit_test_setup_teardown(test_another_restore_spares_the_heir, setup, teardown),
        cmocka_unit_test_setup_teardown(test_no_switch_to_a_member_outside_the_failsafe_record, setup, teardown),
        cmocka_unit_test_setup_teardown(test_undo, setup, teardown),
        cmocka_unit_test_setup_teardown(test_the_commit_needs_the_epoch_and_both_partners, setup, teardown),
        cmocka_unit_test_setup_teardown(test_the_commit_is_one_command, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_rollback_continues_the_old_timelines, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_rollback_is_canceled_only_without_a_leader, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_second_copy_ends_a_rollback, setup, teardown),
        cmocka_unit_test_setup_teardown(test_no_conversion_after_a_change_of_the_configuration, setup, teardown),
        cmocka_unit_test(test_the_holder_lends_only_when_its_wal_is_elsewhere),
        cmocka_unit_test(test_an_election_awaits_the_standbys_that_a_conversion_has_stopped),
        cmocka_unit_test(test_discarded_data_waits_for_the_archive_and_is_compared),
        cmocka_unit_test(test_the_keeper_is_not_repaired),
        cmocka_unit_test(test_data_is_reclaimed_only_after_its_job),
        cmocka_unit_test(test_outdated_members_are_no_candidates_or_sources),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
