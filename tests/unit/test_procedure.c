/* The replicated record of procedures, and the steps of each kind. */

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/err.h"
#include "pgquorum/raft/recovery.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define LOWERED "{\"max_connections\": {\"old_value\": \"100\", \"new_value\": \"80\"}}"

enum { MEMBERS = 3 };

static const char *const names[MEMBERS] = {"n0", "n1", "n2"};
static struct state state;
static struct member_status s[MEMBERS];
static struct procedure_view view;
static struct procedure_clock watch;
static struct procedure_step step;

/* n0 leads, and the others stream. */
static int setup(void **unused)
{
    (void)unused;
    state_init(&state);
    view = (struct procedure_view){.now_ms = 1000, .successor = true, .members_nr = MEMBERS};
    watch = (struct procedure_clock){0};
    for (unsigned i = 0; i < MEMBERS; i++) {
        s[i] = (struct member_status){.state = PG_RUNNING, .role = i == 0 ? ROLE_PRIMARY : ROLE_REPLICA};
        snprintf(s[i].name, NAME_LEN, "%s", names[i]);
        s[i].streaming = i > 0;
        s[i].postmaster_start_us = 1;
        s[i].server_version = 150004;
        view.members[i] = (struct procedure_member){names[i], &s[i], i == 0, .may_lead = true};
    }
    return 0;
}

static int teardown(void **unused)
{
    (void)unused;
    for (unsigned i = 0; i < MEMBERS; i++)
        member_status_close(&s[i]);
    state_close(&state);
    return 0;
}

static int apply_at(uint64_t version, const struct state_procedure *record)
{
    struct command c = {.type = COMMAND_PROCEDURE, .procedure = {.expected_version = version, .record = *record}};
    struct state_result result;
    struct buf bytes;

    buf_init(&bytes, COMMAND_LEN_MAX);
    command_encode(&c, &bytes);
    state_apply(&state, state.index + 1, bytes.bytes, bytes.len, &result);
    buf_close(&bytes);
    return result.err;
}

/* Every member applies it at once. */
static int apply(const struct state_procedure *record)
{
    int rv = apply_at(state.procedures.version, record);

    view.version = state.procedures.version;
    for (unsigned i = 0; i < MEMBERS; i++)
        s[i].procedure_version = view.version;
    return rv;
}

static const struct state_procedure *newest(void)
{
    return &state.procedures.list[state.procedures.nr - 1];
}

static int set_state(const struct state_procedure *p, enum procedure_state to)
{
    struct state_procedure changed = *p;

    changed.state = to;
    return apply(&changed);
}

static void start(const char *arguments)
{
    struct state_procedure p = {.kind = PROCEDURE_ROLLING_RESTART, .arguments = strdup(arguments)};

    assert_int_equal(apply(&p), 0);
    state_procedure_close(&p);
}

static void cancel(void)
{
    struct state_procedure p = *newest();

    strcpy(p.request, PROCEDURE_CANCEL);
    assert_int_equal(apply(&p), 0);
}

/* Takes steps until the procedure waits or has ended. Returns the task. */
static enum procedure_task after(uint64_t ms)
{
    view.now_ms += ms;
    while (newest()->state == PROCEDURE_RUNNING) {
        procedure_next(&view, newest(), &watch, &step);
        assert_null(step.breach);
        if (!step.changed)
            return step.task;
        assert_int_equal(apply(&step.record), 0);
        state_procedure_close(&step.record);
    }
    return TASK_NONE;
}

static void expect_task(enum procedure_task task, unsigned member)
{
    assert_int_equal(after(0), task);
    assert_string_equal(newest()->member, names[member]);
}

static void expect_wait(const char *text)
{
    assert_int_equal(after(0), TASK_NONE);
    assert_int_equal(newest()->state, PROCEDURE_RUNNING);
    if (strstr(step.waiting, text) == NULL)
        fail_msg("waits for %s", step.waiting);
}

static void expect_end(enum procedure_state end, const struct member_status *status, const char *line)
{
    json_t *log;

    after(0);
    log = procedure_log(newest(), status);
    assert_int_equal(newest()->state, end);
    assert_string_equal(json_string_value(json_array_get(log, json_array_size(log) - 1)), line);
    json_decref(log);
}

static void restart(unsigned member)
{
    s[member].postmaster_start_us++;
    s[member].pending_restart = false;
}

static void lead(unsigned member)
{
    for (unsigned i = 0; i < MEMBERS; i++) {
        view.members[i].leader = i == member;
        s[i].role = i == member ? ROLE_PRIMARY : ROLE_REPLICA;
        s[i].streaming = i != member;
    }
}

/* ---- the record ---- */

static void test_one_runs_at_a_time(void **unused)
{
    (void)unused;
    start("{}");
    assert_int_equal(state.cluster.format, 3);
    assert_int_equal(apply(&(struct state_procedure){.kind = "other"}), ERR_REJECTED);
    assert_int_equal(set_state(newest(), PROCEDURE_FAILED), 0);
    assert_int_equal(set_state(newest(), PROCEDURE_RUNNING), ERR_REJECTED);
    assert_int_equal(apply(&(struct state_procedure){.kind = "other"}), 0);
}

static void test_stale_step_is_rejected(void **unused)
{
    struct state_procedure stale;
    uint64_t version;

    (void)unused;
    start("{}");
    version = state.procedures.version;
    stale = (struct state_procedure){.id = newest()->id, .kind = PROCEDURE_ROLLING_RESTART, .step = "restart"};
    cancel();
    assert_int_equal(apply_at(version, &stale), ERR_REJECTED);
    assert_string_equal(newest()->request, PROCEDURE_CANCEL);
}

static void test_parked_one_lets_other_kinds_run(void **unused)
{
    const struct state_procedure restore = {.kind = "restore"}, *parked = &state.procedures.list[0];

    (void)unused;
    assert_int_equal(apply(&restore), 0);
    assert_int_equal(set_state(parked, PROCEDURE_PARKED), 0);
    assert_int_equal(apply(&restore), ERR_REJECTED);
    assert_int_equal(apply(&(struct state_procedure){.kind = "backup", .state = PROCEDURE_SUCCEEDED}), 0);
    for (unsigned i = 0; i < 2 * PROCEDURES_MAX; i++) {
        start("{}");
        assert_int_equal(set_state(parked, PROCEDURE_RUNNING), ERR_REJECTED);
        assert_int_equal(set_state(newest(), PROCEDURE_SUCCEEDED), 0);
    }
    assert_int_equal(state.procedures.nr, PROCEDURES_MAX);
    assert_string_equal(state.procedures.list[1].kind, "backup");
    assert_int_equal(set_state(parked, PROCEDURE_RUNNING), 0);
    assert_string_equal(state_running_procedure(&state.procedures)->kind, "restore");
}

static void test_snapshot_and_recovery(void **unused)
{
    uint64_t digest;
    struct buf bytes;

    (void)unused;
    start("{}");
    expect_task(TASK_RESTART, 1);
    digest = state_digest(&state);
    buf_init(&bytes, FRAME_LEN_MAX);
    state_snapshot(&state, &bytes);
    assert_int_equal(bytes.bytes[4], 12);
    state_close(&state);
    assert_int_equal(state_restore(&state, bytes.bytes, bytes.len), 0);
    buf_close(&bytes);
    assert_int_equal(state_digest(&state), digest);
    expect_task(TASK_RESTART, 1);
    state_recover(&state, &(struct recovery_self){.name = "n0"}, 2);
    assert_null(state_running_procedure(&state.procedures));
}

/* ---- the rolling restart ---- */

static void test_standbys_then_a_switchover(void **unused)
{
    (void)unused;
    start("{}");
    for (unsigned i = 1; i < MEMBERS; i++) {
        expect_task(TASK_RESTART, i);
        restart(i);
        s[i].streaming = false;
        s[i].in_archive_recovery = true;
        expect_wait("it does not stream");
        s[i].streaming = true;
    }
    view.successor = false;
    expect_wait("member n0: no standby can take over");
    view.successor = true;
    expect_task(TASK_SWITCHOVER, 0);
    lead(2);
    restart(0);
    after(0);
    assert_string_equal(newest()->log, "[\"Step 1: restarting standby n1\",\"Success: restart on member n1\","
                                       "\"Step 2: restarting standby n2\",\"Success: restart on member n2\","
                                       "\"Step 3: switching over from n0\","
                                       "\"Successfully switched over to \\\"n2\\\"\","
                                       "\"Success: member n0 is back as a standby\",\"Rolling restart complete\"]");
    assert_int_equal(newest()->state, PROCEDURE_SUCCEEDED);
}

static void test_the_last_synchronous_standby_waits_for_another(void **unused)
{
    struct dynconf dynconf = {.sync_mode = SYNC_QUORUM};

    (void)unused;
    view.state = &state;
    view.dynconf = &dynconf;
    start("{\"timeout\": 10}");
    snprintf(state.lock.holder, NAME_LEN, "n0");
    snprintf(s[2].upstream, NAME_LEN, "n0");
    state.sync = (struct state_sync){.active = true, .primary = "n0", .standbys = {"n1"}, .standbys_nr = 1};
    expect_wait("member n2: it must catch up");
    state.sync.standbys_nr = 2;
    snprintf(state.sync.standbys[1], NAME_LEN, "n2");
    expect_task(TASK_RESTART, 1);

    state.sync.standbys_nr = 1;
    dynconf.sync_mode = SYNC_ON;
    s[2].received_lsn = s[2].lag_reference_lsn = 1000;
    expect_task(TASK_RESTART, 1);
    s[2].lag_reference_lsn = 2000;
    after(119000);
    expect_wait("member n2: it must catch up");
    after(1000);
    expect_task(TASK_RESTART, 1);
}

static void test_no_member_stops_while_another_is_down(void **unused)
{
    (void)unused;
    start("{}");
    expect_task(TASK_RESTART, 1);
    s[2].state = PG_STARTING;
    expect_wait("member n2: starting");
    s[2].state = PG_RUNNING;
    view.request_due = true;
    expect_wait("the cluster: it has no leader");
    view.request_due = view.members[0].leader = false;
    expect_wait("the cluster: it has no leader");
    lead(1); /* a failover */
    expect_task(TASK_RESTART, 0);
    restart(0);
    expect_task(TASK_RESTART, 2);
    restart(2);
    expect_end(PROCEDURE_FAILED, NULL, "Failed: member n1 has become the leader");
}

static void test_the_last_standby_is_deferred(void **unused)
{
    struct dynconf dynconf = {.sync_mode = SYNC_QUORUM, .sync_node_count = 1};
    struct state rule = {.members = {{.name = "n1", .counts = true}, {.name = "n2", .counts = true}}, .members_nr = 2};

    (void)unused;
    start("{\"members\": [\"n1\"]}");
    view.state = &rule;
    view.dynconf = &dynconf;
    s[1].sync_priority = 1;
    view.members[2].status = NULL;
    expect_wait("member n1: it is the last standby that confirms commits");
    rule.transition = (struct state_transition){.phase = TRANSITION_TRIAL, .keeper = "n2"};
    expect_end(PROCEDURE_FAILED, NULL, "Failed: commits would wait for member n1; end the restore first");
}

static void test_old_status_proves_nothing(void **unused)
{
    (void)unused;
    start("{\"members\": [\"n1\"]}");
    s[2].procedure_version = 0;
    expect_wait("member n2: it is about to stop or restart");
    view.members[2].status = NULL; /* it is left out */
    s[1].settings_loading = true;
    expect_wait("member n1: it has not loaded");
    s[1].settings_loading = false;
    expect_task(TASK_RESTART, 1);
}

static void test_every_wait_ends(void **unused)
{
    (void)unused;
    start("{}");
    view.members[2].status = NULL;
    expect_wait("member n2: it does not answer");
    after(15001);
    expect_end(PROCEDURE_FAILED, NULL, "Failed: member n2 is not ready: it does not answer");

    start("{\"members\": [\"n1\"]}");
    expect_task(TASK_RESTART, 1);
    s[1].state = PG_RESTARTING;
    after(3600000);
    expect_wait("restarting");
    after(300001);
    expect_end(PROCEDURE_FAILED, NULL, "Failed: member n1 is not ready: restarting");

    start("{\"members\": [\"n1\"], \"timeout\": \"1min\"}");
    s[1].state = PG_STOPPED;
    after(0);
    after(60001);
    expect_end(PROCEDURE_FAILED, NULL, "Failed: member n1 is not ready: stopped");
}

static void test_record_quotes_no_message(void **unused)
{
    (void)unused;
    start("{}");
    expect_task(TASK_RESTART, 1);
    strcpy(s[1].procedure_error, "invalid value \"secret\"");
    expect_end(PROCEDURE_FAILED, &s[1],
               "Failed: restart for member n1, status code=503, (restart failed: invalid value \"secret\")");
    assert_null(strstr(newest()->log, "secret"));
}

static void test_cancel_and_pause_begin_nothing(void **unused)
{
    (void)unused;
    start("{}");
    expect_task(TASK_RESTART, 1);
    cancel();
    expect_end(PROCEDURE_CANCELED, NULL, "Canceled on request");

    start("{}");
    expect_task(TASK_RESTART, 1);
    s[1].state = PG_RESTARTING;
    view.pause = true;
    expect_wait("restarting");
    s[1].state = PG_RUNNING;
    restart(1);
    expect_end(PROCEDURE_CANCELED, NULL, "Canceled: maintenance mode is on");
}

static void test_lowered_limit(void **unused)
{
    (void)unused;
    for (unsigned i = 0; i < MEMBERS; i++) {
        s[i].pending_restart = true;
        s[i].pending_restart_reason = strdup(LOWERED);
    }
    start("{\"pending\": true}");
    expect_task(TASK_RESTART, 0);
    restart(0);
    s[0].flush_lsn = 500;
    expect_wait("member n1: it has not replayed the primary's restart");
    s[1].replayed_lsn = s[2].replayed_lsn = 500;
    expect_task(TASK_RESTART, 1);
    restart(1);
    expect_task(TASK_RESTART, 2);
    s[2].postmaster_start_us++;
    expect_end(PROCEDURE_FAILED, NULL, "Failed: a restart is still pending on member n2, for max_connections");
}

/* The former leader of a standby cluster keeps running through the switchover. */
static void test_standby_leader(void **unused)
{
    (void)unused;
    s[0].role = ROLE_STANDBY_LEADER;
    start("{\"members\": [\"n0\"]}");
    expect_task(TASK_SWITCHOVER, 0);
    lead(1);
    s[1].role = ROLE_STANDBY_LEADER;
    expect_task(TASK_RESTART, 0);
    restart(0);
    expect_end(PROCEDURE_SUCCEEDED, NULL, "Rolling restart complete");
}

static void test_older_than(void **unused)
{
    (void)unused;
    start("{\"older_than\": 150004}");
    expect_end(PROCEDURE_SUCCEEDED, NULL, "None of these members needs a restart");
    s[2].server_version--;
    start("{\"older_than\": 150004}");
    expect_task(TASK_RESTART, 2);
    restart(2);
    expect_end(PROCEDURE_FAILED, NULL, "Failed: member n2 still runs PostgreSQL 15.3; install the new version there");
}

static void test_single_restart(void **unused)
{
    struct state_procedure p = single_restart_record(&s[2]);

    (void)unused;
    assert_int_equal(apply(&p), 0);
    state_procedure_close(&p);
    s[1].procedure_version = 0;
    expect_wait("member n1");
    s[1].procedure_version = view.version;
    expect_task(TASK_OWN_RESTART, 2);
    restart(2);
    s[2].streaming = false;
    expect_wait("it does not stream");
    s[2].streaming = true;
    after(0);
    assert_int_equal(newest()->state, PROCEDURE_SUCCEEDED);
}

static void begin_record(const char *kind, const char *at, const char *arguments, const char *data)
{
    struct state_procedure p = {.arguments = strdup(arguments), .data = strdup(data)};

    snprintf(p.kind, NAME_LEN, "%s", kind);
    snprintf(p.step, NAME_LEN, "%s", at);
    snprintf(p.member, NAME_LEN, "%s", names[0]);
    view.state = &state;
    assert_int_equal(apply(&p), 0);
    state_procedure_close(&p);
}

static void test_a_later_releases_procedure_can_be_canceled(void **unused)
{
    static const char *const later[][2] = {{"future", ""}, {PROCEDURE_ROLLING_RESTART, "future"}};

    (void)unused;
    for (size_t i = 0; i < 2; i++) {
        begin_record(later[i][0], later[i][1], "{}", "{\"its\":1}");
        expect_wait("run `pgquorum procedure cancel`");
        assert_null(procedure_request_refusal(&state, newest(), PROCEDURE_CANCEL));
        cancel();
        after(0);
        assert_int_equal(newest()->state, PROCEDURE_CANCELED);
        assert_string_equal(newest()->data, "{\"its\":1}");
    }
    begin_record("future", "", "{}", "{\"needs_own_cancel\":true}");
    assert_non_null(procedure_request_refusal(&state, newest(), PROCEDURE_CANCEL));
    cancel();
    expect_wait("only the later release");
}

/* The record claims a turn that the leader never gets: a restart in place that nothing called for. */
static void test_a_breach_fails_the_procedure_and_does_nothing(void **unused)
{
    char data[200];

    (void)unused;
    snprintf(data, sizeof(data),
             "{\"leads\":true,\"started\":%llu,\"unknown\":[1],"
             "\"streaming\":false,\"in_place\":false,\"lowered\":false}",
             (unsigned long long)s[0].postmaster_start_us);
    begin_record(PROCEDURE_ROLLING_RESTART, "restart", "{}", data);
    procedure_next(&view, newest(), &watch, &step);
    assert_non_null(step.breach);
    assert_true(step.changed && step.task == TASK_NONE && step.record.state == PROCEDURE_FAILED);
    assert_non_null(strstr(step.record.log, "internal error"));
    assert_string_equal(step.record.data, data);
    procedure_step_close(&step);
}

static void test_a_conflict_names_the_way_forward(void **unused)
{
    json_auto_t *upgrade = json_pack("{s:i, s:s, s:b}", "to", 18, "keeper", "", "standby", false);
    json_auto_t *restart = json_object();
    struct state_procedure ready = {.id = 5, .kind = PROCEDURE_UPGRADE, .step = "ready"};

    (void)unused;
    state.cluster.system_id = 1;
    assert_null(procedure_refusal(&state, PROCEDURE_UPGRADE, upgrade));
    assert_null(procedure_request_refusal(&state, &ready, "confirm"));
    state.transition.phase = TRANSITION_PREPARING;
    assert_non_null(strstr(procedure_refusal(&state, PROCEDURE_UPGRADE, upgrade), "`pgquorum restore cancel`"));
    assert_non_null(strstr(procedure_request_refusal(&state, &ready, "confirm"), "`pgquorum restore cancel`"));
    assert_null(procedure_request_refusal(&state, &ready, PROCEDURE_CANCEL));
    assert_null(procedure_refusal(&state, PROCEDURE_ROLLING_RESTART, restart));
    state.transition.phase = TRANSITION_TRIAL;
    assert_non_null(strstr(procedure_refusal(&state, PROCEDURE_UPGRADE, upgrade), "`pgquorum restore finish`"));
    state.transition.upgrading = true;
    assert_non_null(strstr(procedure_refusal(&state, PROCEDURE_UPGRADE, upgrade), "`pgquorum upgrade finish`"));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        TEST(test_one_runs_at_a_time),
        TEST(test_stale_step_is_rejected),
        TEST(test_parked_one_lets_other_kinds_run),
        TEST(test_snapshot_and_recovery),
        TEST(test_standbys_then_a_switchover),
        TEST(test_the_last_synchronous_standby_waits_for_another),
        TEST(test_no_member_stops_while_another_is_down),
        TEST(test_the_last_standby_is_deferred),
        TEST(test_old_status_proves_nothing),
        TEST(test_every_wait_ends),
        TEST(test_record_quotes_no_message),
        TEST(test_cancel_and_pause_begin_nothing),
        TEST(test_lowered_limit),
        TEST(test_standby_leader),
        TEST(test_older_than),
        TEST(test_single_restart),
        TEST(test_a_later_releases_procedure_can_be_canceled),
        TEST(test_a_breach_fails_the_procedure_and_does_nothing),
        TEST(test_a_conflict_names_the_way_forward),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
