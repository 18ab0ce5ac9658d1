/* The settings, procedures, schedule and findings of backups. */

#include "judge_scene.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/policy/backup_pause.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"

#include <string.h>

#define SECTION "{\"repository\": \"/r\", \"stanza\": \"main\", \"authority\": \"a1\"}"
#define CONFIG "{\"backup\": " SECTION "}"
#define SERVING "\"running\": true, \"progress\": \"serving /data\", \"serves\": \"/data\""

enum { MEMBERS = 3, HOUR_S = 3600, SUNDAY_S = 1798329600 }; /* 2026-12-27 00:00 UTC */

static const char *const names[MEMBERS] = {"n0", "n1", "n2"};
static struct state state;
static struct member_status s[MEMBERS];
static struct procedure_view view;
static struct procedure_clock watch;
static struct schedule_clock schedule;
static struct procedure_step step;
static json_t *config;
static struct dynconf dynconf;

static void lead(unsigned member)
{
    state.lock.phase = member < MEMBERS ? LOCK_HELD : LOCK_FREE;
    snprintf(state.lock.holder, NAME_LEN, "%s", member < MEMBERS ? names[member] : "");
    for (unsigned i = 0; i < MEMBERS; i++) {
        view.members[i].leader = i == member;
        s[i].role = i == member ? ROLE_PRIMARY : ROLE_REPLICA;
        s[i].streaming = i != member;
    }
}

/* n0 leads, and n1 has replayed most. It is n1 that asks. */
static int setup(void **unused)
{
    (void)unused;
    state_init(&state);
    config = json_from_text(CONFIG);
    view = (struct procedure_view){
        .now_ms = 1000, .members_nr = MEMBERS, .self = "n1", .config = config, .procedures = &state.procedures};
    view.state = &state;
    dynconf = (struct dynconf){0};
    view.dynconf = &dynconf;
    watch = (struct procedure_clock){0};
    schedule = (struct schedule_clock){0};
    for (unsigned i = 0; i < MEMBERS; i++) {
        s[i] = (struct member_status){.state = PG_RUNNING, .timeline = 1, .postmaster_start_us = 1};
        s[i].replayed_lsn = i == 1;
        view.members[i] = (struct procedure_member){.name = names[i], .status = &s[i], .may_lead = true};
    }
    lead(0);
    return 0;
}

static int teardown(void **unused)
{
    (void)unused;
    for (unsigned i = 0; i < MEMBERS; i++)
        member_status_close(&s[i]);
    procedure_step_close(&step);
    state_close(&state);
    json_decref(config);
    return 0;
}

/* Every member applies it at once, and its job ends. */
static void apply(const struct state_procedure *record)
{
    struct command c = {.type = COMMAND_PROCEDURE,
                        .procedure = {.expected_version = state.procedures.version, .record = *record}};
    struct state_result result;
    struct buf bytes;

    c.procedure.record.changed_us = view.wall_us;
    buf_init(&bytes, COMMAND_LEN_MAX);
    command_encode(&c, &bytes);
    state_apply(&state, state.index + 1, bytes.bytes, bytes.len, &result);
    buf_close(&bytes);
    assert_int_equal(result.err, 0);
    view.version = state.procedures.version;
    for (unsigned i = 0; i < MEMBERS; i++) {
        s[i].procedure_version = view.version;
        if (procedure_job_runs(&s[i]))
            s[i].job[0] = '\0';
    }
}

static const struct state_procedure *newest(void)
{
    return &state.procedures.list[state.procedures.nr - 1];
}

static void add(const char *kind, enum procedure_state how, const char *arguments)
{
    struct state_procedure p = {.state = how, .arguments = strdup(arguments)};

    snprintf(p.kind, sizeof(p.kind), "%s", kind);
    apply(&p);
    state_procedure_close(&p);
}

/* Takes steps until the procedure waits or has ended. Returns the job that n1 is to run, "" none. */
static const char *after(uint64_t ms)
{
    view.now_ms += ms;
    view.term_age_ms += ms;
    for (unsigned i = 0; i < MEMBERS; i++)
        view.members[i].silent_ms += view.members[i].last_status != NULL ? ms : 0;
    while (newest()->state == PROCEDURE_RUNNING) {
        procedure_step_close(&step);
        procedure_next(&view, newest(), &watch, &step);
        assert_null(step.breach);
        if (!step.changed)
            return step.job.version != 0 ? step.job.kind : "";
        apply(&step.record);
    }
    return "";
}

static void report(unsigned member, const char *kind, const char *fields)
{
    free(s[member].job);
    assert_true(asprintf(&s[member].job, "{\"procedure\": %" PRIu64 ", \"version\": %" PRIu64 ", \"kind\": \"%s\", %s}",
                         newest()->id, view.version, kind, fields) > 0);
}

static void expect_said(const char *words)
{
    json_t *log = procedure_log(newest(), &s[1]);
    const char *last = json_string_value(json_array_get(log, json_array_size(log) - 1));

    if (last == NULL || strstr(last, words) == NULL)
        fail_msg("the log is %s", newest()->log);
    json_decref(log);
}

static void fall_silent(unsigned member)
{
    view.members[member].status = NULL;
    view.members[member].last_status = &s[member];
}

static void answer_again(unsigned member)
{
    view.members[member].status = &s[member];
    view.members[member].last_status = NULL;
    view.members[member].silent_ms = 0;
}

/* Up to the job on n1, with n0's server. */
static void begin_backup(void)
{
    add(PROCEDURE_BACKUP, PROCEDURE_RUNNING, "{\"type\": \"full\"}");
    assert_string_equal(after(0), "");
    expect_said("a full backup from the standby n1");
    report(0, "serve", SERVING);
    assert_string_equal(after(0), "backup");
}

/* ---- settings ---- */

static int parse(const char *change, struct backup_settings *ret)
{
    json_t *section = json_object_get(config, "backup");
    char errmsg[ERRMSG_LEN];

    json_object_update_new(section, json_from_text(SECTION));
    assert_int_equal(json_object_update_new(section, json_from_text(change)), 0);
    return backup_settings_parse(section, ret, errmsg);
}

static void test_settings(void **unused)
{
    static const char *const wrong[] = {
        "{\"repository\": \"relative\"}",
        "{\"repository\": \"/\"}",
        "{\"repository\": \"member:\"}",
        "{\"repository\": \"s3://bucket\"}",
        "{\"repository\": \"/r\\nrepo1-type=s3\"}",
        "{\"stanza\": \"a; b\"}",
        "{\"authority\": \"../key\"}",
    };
    struct backup_settings settings;

    (void)unused;
    for (size_t i = 0; i < sizeof(wrong) / sizeof(wrong[0]); i++)
        assert_int_equal(parse(wrong[i], &settings), ERR_INVALID);
    assert_int_equal(parse("{\"repository\": \"member:w1\", \"start_time\": \"23:30\"}", &settings), 0);
    assert_string_equal(settings.place, "w1");
    assert_string_equal(settings.path, "/var/lib/pgbackrest");
    assert_int_equal(settings.start_s, 23 * HOUR_S + 1800);
    assert_int_equal(parse("{\"repository\": null}", &settings), ERR_NOTFOUND); /* an older cluster's own key */
    assert_int_equal(parse("{\"keep\": 14}", &settings), ERR_INVALID);          /* it would mean seconds */
}

static void test_the_versions_for_blocks(void **unused)
{
    struct backup_settings settings;

    (void)unused;
    assert_int_equal(parse("{\"blocks\": \"perhaps\"}", &settings), ERR_INVALID);
    assert_false(backup_blocks_allowed("", NULL));
    assert_false(backup_blocks_allowed("2.9", NULL));
    assert_false(backup_blocks_allowed("2.54.2", NULL));
    assert_true(backup_blocks_allowed("2.55", NULL));
    assert_true(backup_blocks_allowed("2.55.1", NULL));
    assert_true(backup_blocks_allowed("2.100", NULL));
    assert_true(backup_blocks_allowed("3.0", NULL));
}

static void test_a_path_stays_one_word(void **unused)
{
    struct buf text;

    (void)unused;
    buf_init(&text, 1024);
    backup_command("/it's 5%p", "main", "info", &text);
    assert_non_null(strstr(buf_cstr(&text), " --config='/it'\\''s 5%%p/pgbackrest.conf' "));
    buf_close(&text);
}

static void test_the_archive_command_looks_for_the_id(void **unused)
{
    struct backup_settings settings;
    json_auto_t *parameters = NULL;
    const char *command;

    (void)unused;
    assert_int_equal(parse("{\"repository_id\": \"17\"}", &settings), 0);
    parameters = backup_parameters(&settings, "/raft/backup");
    command = member_text(parameters, "archive_command");
    assert_non_null(strstr(command, " 17 '/r/archive/main/pgquorum.mark' && env "));
    assert_true(backup_is_own_command(command));
    assert_int_equal(parse("{\"repository_id\": \"1; id\"}", &settings), ERR_INVALID);
}

#define NEW_AUTHORITY "0123456789abcdef0123456789abcdef"

static void test_the_authority_changes_once_all_have_it(void **unused)
{
    struct state_procedure p = {.kind = "rotate", .step = "drop"};

    (void)unused;
    p.arguments = (char[]){"{\"backups\": \"" NEW_AUTHORITY "\"}"};
    apply(&p);
    for (unsigned i = 0; i < MEMBERS; i++)
        assert_true(asprintf(&s[i].rotation, "{\"version\": %" PRIu64 "}", view.version) > 0);
    for (unsigned i = 0; i < MEMBERS; i++) {
        after(0);
        assert_null(step.config);
        s[i].secrets = strdup("{\"" NEW_AUTHORITY "\": true}");
    }
    after(0);
    assert_string_equal(member_text(json_object_get(step.config, "backup"), "authority"), NEW_AUTHORITY);
    assert_string_equal(newest()->step, "drop");
}

/* ---- a backup ---- */

static void test_a_long_backup_has_no_deadline(void **unused)
{
    (void)unused;
    begin_backup();
    report(1, "backup", "\"running\": true, \"progress\": \"at 5 %\"");
    assert_string_equal(after(36000000), "backup");
    assert_string_equal(step.waiting, "member n1: at 5 %");
    report(1, "backup", "\"result\": {\"label\": \"F\"}");
    after(0);
    assert_int_equal(newest()->state, PROCEDURE_SUCCEEDED);
}

static void test_falls_back_to_the_primary_and_then_fails(void **unused)
{
    (void)unused;
    begin_backup();
    report(1, "backup", "\"error\": \"a secret\"");
    assert_string_equal(after(0), "");
    expect_said("on member n1: a secret");
    after(3000);
    expect_said("from the primary n0, because no standby can be used");
    report(0, "backup", "\"error\": \"a secret\"");
    after(0);
    after(3000);
    assert_int_equal(newest()->state, PROCEDURE_FAILED);
    assert_null(strstr(newest()->log, "a secret"));
}

static void test_an_error_of_the_repository_is_not_repeated(void **unused)
{
    (void)unused;
    begin_backup();
    report(1, "backup", "\"error\": \"repository error: AccessDenied\", \"code\": \"repository_error\"");
    after(0);
    assert_int_equal(newest()->state, PROCEDURE_FAILED);
    expect_said("AccessDenied");
}

/* A backup reads no member with known damage while a clean one is usable, even after a failed attempt (S76). */
static void test_a_damaged_member_is_not_backed_up(void **unused)
{
    (void)unused;
    s[0].damage.state = s[1].damage.state = DAMAGE_SUSPECTED;
    add(PROCEDURE_BACKUP, PROCEDURE_RUNNING, "{\"type\": \"full\"}");
    after(0);
    expect_said("from the standby n2");
    report(0, "serve", SERVING);
    report(2, "backup", "\"error\": \"no space\"");
    after(0);
    after(3000);
    expect_said("from the standby n2");
}

static void begin(const char *type, const char *said)
{
    char arguments[32];

    snprintf(arguments, sizeof(arguments), "{\"type\": \"%s\"}", type);
    add(PROCEDURE_BACKUP, PROCEDURE_RUNNING, arguments);
    after(0);
    if (said != NULL)
        expect_said(said);
}

static void complete_on(unsigned member)
{
    report(0, "serve", SERVING);
    report(member, "backup", "\"result\": {\"label\": \"F\"}");
    after(0);
    assert_int_equal(newest()->state, PROCEDURE_SUCCEEDED);
}

/* n2 is then a little ahead. */
static void back_up_from_n1(void)
{
    begin("full", "from the standby n1");
    complete_on(1);
    s[2].replayed_lsn = 16 << 20;
}

static void test_incremental_backups_keep_their_standby(void **unused)
{
    (void)unused;
    back_up_from_n1();
    for (unsigned i = 0; i < 2 * PROCEDURES_MAX; i++) {
        add(PROCEDURE_SCRUB, PROCEDURE_SUCCEEDED, "{}");
        add(PROCEDURE_BACKUP, PROCEDURE_CANCELED, "{}");
    }
    watch = (struct procedure_clock){0}; /* another Raft leader */
    s[1].postmaster_start_us++;
    begin("incr", "from the standby n1");
    complete_on(1);
    begin("incr", "from the standby n1");
}

static void test_a_backup_waits_for_the_checkpoint_of_a_new_primary(void **unused)
{
    (void)unused;
    s[0].checkpoint_pending = true;
    begin("full", NULL);
    assert_string_equal(newest()->member, "");
    s[0].checkpoint_pending = false;
    after(0);
    expect_said("from the standby n1");
    complete_on(1);
    s[0].checkpoint_pending = true;
    begin("incr", NULL);
    after(60000);
    expect_said("from the standby n1");
}

static void test_a_full_backup_changes_the_standby(void **unused)
{
    (void)unused;
    begin("full", "from the standby n1");
    complete_on(1);
    view.members[2].standby_site = true;
    begin("full", "from the standby n1");
    complete_on(1);
    view.members[2].standby_site = false;
    begin("full", "from the standby n2");
    complete_on(2);
    begin("incr", "from the standby n2");
}

static void test_a_standby_that_is_far_behind_is_not_kept(void **unused)
{
    (void)unused;
    back_up_from_n1();
    s[2].replayed_lsn = 1 << 30;
    begin("incr", "from the standby n2");
    complete_on(2);
    s[1].replayed_lsn = s[2].replayed_lsn + 1;
    begin("incr", "from the standby n2");
    complete_on(2);
    s[2].replay_delayed = true;
    begin("incr", "from the standby n1");
}

static void test_a_damaged_standby_is_not_kept(void **unused)
{
    (void)unused;
    back_up_from_n1();
    s[1].damage.state = DAMAGE_SUSPECTED;
    begin("incr", "from the standby n2");
}

static void test_a_standby_on_which_backups_fail_is_not_kept(void **unused)
{
    (void)unused;
    back_up_from_n1();
    for (unsigned i = 0; i < 2; i++) {
        begin("incr", "from the standby n1");
        report(0, "serve", SERVING);
        report(1, "backup", "\"error\": \"repository error: AccessDenied\", \"code\": \"repository_error\"");
        after(0);
    }
    begin("incr", "from the standby n2");
}

static void test_the_last_standby_is_awaited_while_its_server_starts(void **unused)
{
    static const enum pg_state states[] = {PG_STOPPED, PG_STARTING, PG_RESTARTING, PG_RUNNING};

    (void)unused;
    back_up_from_n1();
    for (size_t i = 0; i < sizeof(states) / sizeof(states[0]); i++) {
        s[1].state = states[i];
        s[1].streaming = false;
        begin("incr", NULL);
        after(2000);
        s[1].state = PG_RUNNING;
        s[1].streaming = true;
        after(2000);
        expect_said("from the standby n1");
        complete_on(1);
    }
}

static void test_the_last_standby_is_awaited_for_a_moment(void **unused)
{
    (void)unused;
    back_up_from_n1();
    fall_silent(1);
    begin("incr", NULL);
    after(2000);
    answer_again(1);
    s[1].streaming = false;
    s[1].in_archive_recovery = true;
    after(2000);
    s[1].streaming = true;
    s[1].in_archive_recovery = false;
    after(2000);
    expect_said("from the standby n1");
    complete_on(1);

    s[1].streaming = false;
    s[1].in_archive_recovery = true;
    begin("incr", NULL);
    after(10000);
    expect_said("from the standby n2");
}

static void begin_with_standbys_on_the_archive(void)
{
    s[1].streaming = s[2].streaming = false;
    s[1].in_archive_recovery = s[2].in_archive_recovery = true;
    add(PROCEDURE_BACKUP, PROCEDURE_RUNNING, "{\"type\": \"full\"}");
    after(0);
    assert_string_equal(newest()->step, "");
}

/* As after the switchover of `backup setup`. */
static void test_a_standby_that_has_just_started_is_awaited(void **unused)
{
    (void)unused;
    begin_with_standbys_on_the_archive();
    s[1].streaming = true;
    s[1].in_archive_recovery = false;
    after(1000);
    expect_said("from the standby n1");
}

static void test_a_standby_that_never_streams_is_given_up(void **unused)
{
    (void)unused;
    begin_with_standbys_on_the_archive();
    after(10000);
    expect_said("from the primary n0, because no standby can be used");
}

static void test_a_failover_is_no_fault_of_the_standby(void **unused)
{
    (void)unused;
    begin_backup();
    report(1, "backup", "\"error\": \"the connection is lost\"");
    after(0);
    lead(2);
    after(3000);
    expect_said("from the standby n1");
    report(2, "serve", SERVING);
    assert_string_equal(after(0), "backup");
}

static void test_a_lost_runner_is_waited_out(void **unused)
{
    (void)unused;
    begin_backup();
    view.members[1].status = NULL; /* this node has never heard it */
    after(0);
    after(59000);
    assert_string_equal(newest()->step, "pause");
    after(1000);
    expect_said("from the standby n2");
}

static void test_a_backup_outlives_a_short_silence(void **unused)
{
    uint64_t version;

    (void)unused;
    begin_backup();
    report(1, "backup", "\"running\": true, \"progress\": \"at 5 %\"");
    version = view.version;
    for (unsigned member = 0; member < 2; member++) {
        fall_silent(member);
        assert_string_equal(after(59000), "backup");
        answer_again(member);
        assert_string_equal(after(0), "backup");
    }
    assert_int_equal(view.version, version);
    assert_in_range(procedure_alone_ms(&state), 40000, 55000);

    fall_silent(1);
    after(60000);
    expect_said("interrupted on member n1: it does not answer");
    assert_int_equal(procedure_alone_ms(&state), 10000);
    after(3000);
    expect_said("from the standby n2");
}

static void test_a_failover_ends_a_backup_within_that_time(void **unused)
{
    (void)unused;
    begin_backup();
    fall_silent(0);
    lead(2);
    after(5000);
    expect_said("n0 is no longer the primary");
}

static void cancel_backup_of_silent_runner(void)
{
    struct state_procedure canceled;

    begin_backup();
    fall_silent(1);
    canceled = *newest();
    canceled.state = PROCEDURE_CANCELED;
    apply(&canceled);
}

static void test_a_canceled_backup_of_a_silent_member_is_waited_out(void **unused)
{
    (void)unused;
    cancel_backup_of_silent_runner();
    add(PROCEDURE_BACKUP, PROCEDURE_RUNNING, "{\"type\": \"full\"}");
    after(0);
    after(59000);
    assert_string_equal(step.waiting, "member n1: an earlier job may still run there");
    after(1000);
    expect_said("from the standby n2");
}

static void test_a_restore_waits_out_a_backup_that_could_expire(void **unused)
{
    (void)unused;
    cancel_backup_of_silent_runner();
    add(PROCEDURE_RESTORE, PROCEDURE_RUNNING, "{\"worker\": \"n2\", \"place\": \"" PLACE_BESIDE "\"}");
    after(0);
    after(59000);
    assert_int_equal(procedure_at(newest()), FIRST_STEP);
    after(1000);
    assert_int_equal(procedure_at(newest()), RESTORE_ARCHIVE);
}

static void test_a_runner_that_was_removed_is_waited_out(void **unused)
{
    (void)unused;
    begin_backup();
    view.members[1] = view.members[2];
    view.members_nr = 2;
    after(0);
    after(59000);
    assert_string_equal(newest()->step, "pause");
    after(1000);
    expect_said("from the standby n2");
}

static void test_a_new_raft_leader_counts_the_silence_again(void **unused)
{
    (void)unused;
    begin_backup();
    fall_silent(1);
    view.members[1].silent_ms = 3600000; /* only the link between these two was down */
    view.term_age_ms = 0;
    after(0);
    after(59000);
    assert_string_equal(newest()->step, "pause");
    after(1000);
    expect_said("from the standby n2");
}

static void test_a_member_that_is_long_gone_delays_no_backup(void **unused)
{
    (void)unused;
    fall_silent(2);
    view.members[2].silent_ms = view.term_age_ms = 60000;
    begin_backup();
}

static void test_a_proof_outlives_a_short_silence(void **unused)
{
    (void)unused;
    add(PROCEDURE_BACKUP_VERIFY, PROCEDURE_RUNNING, "{}");
    report(0, "flush", "\"result\": {}");
    after(0);
    report(1, "prove", "\"running\": true, \"progress\": \"at 5 %\"");
    fall_silent(1);
    assert_string_equal(after(59000), "prove");
    assert_string_equal(step.waiting, "member n1: it does not answer, but its work may go on");
    after(1000);
    assert_non_null(strstr(newest()->log, "Member n1 does not answer"));
}

static void test_a_scrub_outlives_a_short_silence(void **unused)
{
    struct state_procedure scrub = {.kind = PROCEDURE_SCRUB, .step = "read", .member = "n1"};

    (void)unused;
    apply(&scrub);
    report(1, "scrub", "\"running\": true, \"progress\": \"at 5 %\"");
    after(0);
    fall_silent(1);
    assert_string_equal(after(59000), "scrub");
    after(1000);
    assert_non_null(strstr(newest()->log, "member n1 is not ready: it does not answer"));
}

static void test_a_standby_whose_replay_is_paused_is_not_backed_up(void **unused)
{
    (void)unused;
    s[1].replay_paused = true;
    add(PROCEDURE_BACKUP, PROCEDURE_RUNNING, "{\"type\": \"full\"}");
    after(0);
    expect_said("from the standby n2");
}

static void test_nothing_expires_during_a_restore(void **unused)
{
    struct state_procedure restore;

    (void)unused;
    add(PROCEDURE_RESTORE, PROCEDURE_PARKED, "{}");
    begin_backup();
    assert_true(json_is_false(json_object_get(step.job.arguments, "expire")));
    restore = state.procedures.list[0];
    restore.state = PROCEDURE_SUCCEEDED;
    apply(&restore);
    report(0, "serve", SERVING);
    after(0);
    assert_true(json_is_true(json_object_get(step.job.arguments, "expire")));
}

static void test_nothing_expires_during_an_upgrade(void **unused)
{
    (void)unused;
    state.transition = (struct state_transition){.phase = TRANSITION_UNDONE, .upgrading = true};
    begin_backup();
    assert_true(json_is_false(json_object_get(step.job.arguments, "expire")));
}

/* ---- the schedule ---- */

/* The primary has looked at the repository. Times are in hours since that Sunday began. */
static void seen(int full_h, int last_h)
{
    free(s[0].repository);
    assert_true(asprintf(&s[0].repository,
                         "{\"version\": %" PRIu64 ", \"count\": 1, \"timeline\": 1, \"full_ended\": %d, \"ended\": %d}",
                         view.version, SUNDAY_S + full_h * HOUR_S, SUNDAY_S + last_h * HOUR_S) > 0);
}

static void expect_due(int hour, int minute, const char *type)
{
    struct state_procedure record = {0};
    json_t *arguments;

    view.now_ms = (uint64_t)(SUNDAY_S + hour * HOUR_S + minute * 60) * 1000;
    view.wall_us = view.now_ms * 1000;
    assert_int_equal(procedure_due(&view, &schedule, &record), type[0] != '\0');
    arguments = json_from_text(record.arguments);
    assert_string_equal(member_text(arguments, "type"), type);
    assert_int_equal(member_flag(arguments, "scheduled"), type[0] != '\0');
    json_decref(arguments);
    state_procedure_close(&record);
}

static void test_schedule(void **unused)
{
    (void)unused;
    json_object_set_new(json_object_get(config, "backup"), "verify_every", json_integer(0));
    expect_due(1, 0, ""); /* nothing is known */
    seen(-100, -20);
    expect_due(1, 59, "");
    expect_due(2, 0, "full");
    add(PROCEDURE_BACKUP, PROCEDURE_FAILED, "{}");
    seen(-100, -20);
    expect_due(2, 9, "");
    expect_due(2, 10, "full");
    add(PROCEDURE_BACKUP, PROCEDURE_SUCCEEDED, "{}");
    expect_due(3, 0, ""); /* the report is from before */
    seen(3, 3);
    expect_due(25, 59, "");
    expect_due(26, 0, "incr");
    seen(3, 27);
    s[0].timeline = 2;
    expect_due(30, 0, "");
    expect_due(30, 10, "incr");
}

static void test_no_backup_uses_the_released_reserve(void **unused)
{
    (void)unused;
    s[0].reserve.phase = RESERVE_RELEASED;
    seen(-100, -20);
    expect_due(2, 0, "");
    s[0].reserve.phase = RESERVE_KEPT;
    expect_due(2, 0, "full");

    begin_backup();
    s[0].reserve.phase = RESERVE_RELEASED;
    assert_string_equal(after(0), "");
    assert_non_null(strstr(step.waiting, "pgquorum reserve admit"));
    s[0].reserve.phase = RESERVE_KEPT;
    assert_string_equal(after(0), "backup");
}

static void test_a_scheduled_backup_gives_way_to_the_released_reserve(void **unused)
{
    (void)unused;
    add(PROCEDURE_BACKUP, PROCEDURE_RUNNING, "{\"type\": \"full\", \"scheduled\": true}");
    s[0].reserve.phase = RESERVE_RELEASED;
    assert_string_equal(after(0), "");
    assert_int_equal(newest()->state, PROCEDURE_CANCELED);
}

static void test_schedule_after_failures(void **unused)
{
    struct state_procedure proof = {.kind = PROCEDURE_BACKUP_VERIFY, .state = PROCEDURE_FAILED, .member = "n1"};
    json_t *section = json_object_get(config, "backup");

    (void)unused;
    json_object_set_new(section, "verify_every", json_integer(0));
    expect_due(2, 0, "");
    add(PROCEDURE_BACKUP, PROCEDURE_FAILED, "{\"type\": \"full\"}");
    seen(-100, -20);
    expect_due(2, 1, "incr");
    add(PROCEDURE_BACKUP, PROCEDURE_FAILED, "{\"type\": \"incr\"}");
    seen(-100, -20);
    expect_due(2, 2, "");

    expect_due(5, 0, "full");
    apply(&proof);
    seen(3, 3);
    expect_due(26, 0, "full");

    seen(27, 27);
    json_object_set_new(section, "incremental_every", json_integer(0));
    s[0].timeline = 2;
    expect_due(30, 0, "");
    expect_due(30, 10, "incr");
}

static void test_the_pause_doubles_with_each_failure(void **unused)
{
    static const int pauses[] = {10, 20, 40, 80, 160, 320, 360, 360};
    struct state_procedure moved = {.kind = PROCEDURE_BACKUP_SETUP, .state = PROCEDURE_SUCCEEDED};
    int minute = 0;

    (void)unused;
    json_object_set_new(json_object_get(config, "backup"), "verify_every", json_integer(0));
    expect_due(26, 0, "");
    for (size_t i = 0; i < sizeof(pauses) / sizeof(pauses[0]); i++) {
        add(PROCEDURE_BACKUP, PROCEDURE_FAILED, "{}");
        seen(3, 3);
        minute += pauses[i];
        expect_due(26, minute - 1, "");
        expect_due(26, minute, "incr");
    }
    add(PROCEDURE_BACKUP, PROCEDURE_CANCELED, "{}");
    apply(&moved);
    assert_int_equal(backup_failures(&state.procedures), 8);
    moved.data = (char[]){"{\"result\": {}}"};
    apply(&moved);
    assert_int_equal(backup_failures(&state.procedures), 0);
}

/* ---- wrong clocks ---- */

static bool leapt(struct clock_watch *w, int minute, int error_minutes)
{
    return clock_leapt(w, (uint64_t)minute * 60000, (uint64_t)(SUNDAY_S + (minute + error_minutes) * 60) * 1000000);
}

static void test_a_leap_is_doubted_for_an_hour(void **unused)
{
    struct clock_watch w = {0};

    (void)unused;
    assert_false(leapt(&w, 1, 0));
    assert_false(leapt(&w, 200, 59));
    assert_true(leapt(&w, 201, -2));
    assert_false(leapt(&w, 202, 59)); /* it is back */
    assert_true(leapt(&w, 203, 9000));
    assert_true(leapt(&w, 233, 5000));
    assert_true(leapt(&w, 292, 5000));
    assert_false(leapt(&w, 293, 5000));
}

static void test_most_members_contradict_a_clock(void **unused)
{
    const uint64_t wall_us = SUNDAY_S * UINT64_C(1000000), off_us = (HOUR_S + 2) * UINT64_C(1000000);
    struct peer_info links[] = {{.connected = true}, {.connected = true}};
    const struct dcs_peer peers[] = {{&links[0], &s[1], 1000}, {&links[1], &s[2], 1000}};
    struct clock_watch w = {0};

    (void)unused;
    assert_int_equal(clock_judge(&w, 1000, wall_us, peers, 2), CLOCK_TRUSTED); /* members of 0.3.0 */
    s[1].wall_us = wall_us - off_us;
    s[2].wall_us = wall_us;
    assert_int_equal(clock_judge(&w, 1000, wall_us, peers, 2), CLOCK_TRUSTED);
    links[1].connected = false;
    assert_int_equal(clock_judge(&w, 1000, wall_us, peers, 2), CLOCK_CONTRADICTED);
    s[1].clock = CLOCK_LEAPT;
    assert_int_equal(clock_judge(&w, 1000, wall_us, peers, 2), CLOCK_TRUSTED);
    assert_int_equal(clock_judge(&w, 1000, wall_us + off_us, peers, 2), CLOCK_LEAPT);
}

/* n0 is the primary, and n1 asks. */
static void test_nothing_expires_by_a_doubted_clock(void **unused)
{
    (void)unused;
    begin_backup();
    for (unsigned i = 0; i < MEMBERS; i++) {
        s[i].clock = CLOCK_LEAPT;
        assert_string_equal(after(0), "backup");
        assert_int_equal(json_is_true(json_object_get(step.job.arguments, "expire")), i == 2);
        s[i].clock = CLOCK_TRUSTED;
    }
}

static void test_nothing_is_scheduled_by_a_doubted_clock(void **unused)
{
    (void)unused;
    seen(-100, -20);
    for (unsigned i = 0; i < MEMBERS; i++) {
        s[i].clock = CLOCK_CONTRADICTED;
        expect_due(2, 0, i == 2 ? "full" : "");
        s[i].clock = CLOCK_TRUSTED;
    }
    add(PROCEDURE_BACKUP, PROCEDURE_RUNNING, "{\"type\": \"full\", \"scheduled\": true}");
    s[0].clock = CLOCK_CONTRADICTED;
    after(0);
    assert_int_equal(newest()->state, PROCEDURE_CANCELED);
}

static void test_records_from_the_future_delay_nothing(void **unused)
{
    struct state_procedure record = {0};

    (void)unused;
    expect_due(9000, 0, "");
    add(PROCEDURE_BACKUP, PROCEDURE_FAILED, "{}");
    add(PROCEDURE_BACKUP_VERIFY, PROCEDURE_SUCCEEDED, "{}");
    add(PROCEDURE_BACKUP_VERIFY, PROCEDURE_FAILED, "{}");
    seen(-100, -20);
    expect_due(4, 0, "full");
    seen(3, 3);
    assert_true(procedure_due(&view, &schedule, &record));
    assert_string_equal(record.kind, PROCEDURE_BACKUP_VERIFY);
    state_procedure_close(&record);
}

static void seen_resumed(int resumed_h)
{
    json_auto_t *report = json_from_text(s[0].repository);

    json_object_set_new(report, "resumed", json_integer(SUNDAY_S + resumed_h * HOUR_S));
    free(s[0].repository);
    s[0].repository = json_dumps(report, 0);
}

static void test_a_boot_in_the_future_takes_no_full_backup(void **unused)
{
    enum { LATER_H = 1001 * 24 };

    (void)unused;
    json_object_set_new(json_object_get(config, "backup"), "verify_every", json_integer(0));
    seen(3, 3);
    expect_due(LATER_H + 3, 0, "incr");
    seen(3, LATER_H + 3);
    seen_resumed(LATER_H + 3);
    expect_due(LATER_H + 4, 0, "");
    expect_due(LATER_H + 27, 0, "incr");
    expect_due(LATER_H + 7 * 24 + 4, 0, "full"); /* the clock was right */
    expect_due(5, 0, "full");                    /* or it was wrong */
    expect_due(-SUNDAY_S / HOUR_S + 100, 0, ""); /* 1970 */
}

static uint64_t days_kept(const char *change, const int *days, size_t n, int today)
{
    json_auto_t *backups = json_array();
    struct backup_settings settings;

    assert_int_equal(parse(change, &settings), 0);
    for (size_t i = 0; i < n; i++)
        json_array_append_new(backups, json_pack("{s:i}", "stop", SUNDAY_S + days[i] * DAY_S));
    return backup_days_kept(&settings, backups, (uint64_t)SUNDAY_S + (uint64_t)today * DAY_S);
}

static void test_a_long_pause_does_not_count_towards_keep(void **unused)
{
    static const int paused[] = {0, 7, 14, 1014, 1021, 1028}, corrected[] = {0, 7, 1014, 14};

    (void)unused;
    assert_int_equal(days_kept("{}", paused, 3, 15), 14);
    assert_int_equal(days_kept("{}", paused, 3, 29), 14); /* a full repository has made all backups fail */
    assert_int_equal(days_kept("{}", paused, 3, 1014), 1014);
    assert_int_equal(days_kept("{}", paused, 5, 1021), 1014);
    assert_int_equal(days_kept("{}", paused, 6, 1028), 14);
    assert_int_equal(days_kept("{}", corrected, 4, 14), 14);
    assert_int_equal(days_kept("{\"full_every\": 0, \"incremental_every\": 0}", paused, 3, 1014), 14);
}

static void seen_with_gap(void)
{
    json_auto_t *report = NULL;

    seen(3, 3);
    report = json_from_text(s[0].repository);
    json_add_text(report, "unprotected", "a segment is missing");
    free(s[0].repository);
    s[0].repository = json_dumps(report, 0);
}

static void test_a_gap_starts_one_backup(void **unused)
{
    struct state_procedure record = {0};

    (void)unused;
    json_object_set_new(json_object_get(config, "backup"), "verify_every", json_integer(0));
    seen_with_gap();
    expect_due(4, 0, ""); /* a former primary may still fill it */
    expect_due(4, 1, "incr");
    assert_true(procedure_due(&view, &schedule, &record));
    add(PROCEDURE_BACKUP, PROCEDURE_SUCCEEDED, record.arguments);
    state_procedure_close(&record);
    seen_with_gap();
    expect_due(20, 0, "");
    s[0].timeline = 2;
    expect_due(21, 0, "");
    expect_due(21, 1, "incr");
}

static void test_wal_that_was_given_up_starts_a_backup(void **unused)
{
    (void)unused;
    json_object_update_new(json_object_get(config, "backup"),
                           json_pack("{s:i, s:i, s:i}", "verify_every", 0, "full_every", 0, "incremental_every", 0));
    seen_with_gap();
    expect_due(4, 0, "");
    snprintf(s[1].archive.given_up, sizeof(s[1].archive.given_up), "000000010000000000000009");
    snprintf(s[0].archive.error, sizeof(s[0].archive.error), "it fails");
    expect_due(4, 0, "");
    s[0].archive.error[0] = '\0';
    expect_due(4, 0, "incr");
}

/* ---- long work ---- */

static const struct state_procedure *begin_long_work(const char *kind, const char *at, const char *arguments)
{
    struct state_procedure p = {.member = "n1", .arguments = strdup(arguments)};

    assert_true(asprintf(&p.data, "{\"began_us\": %" PRIu64 "}", view.wall_us) > 0);
    snprintf(p.kind, sizeof(p.kind), "%s", kind);
    snprintf(p.step, sizeof(p.step), "%s", at);
    apply(&p);
    state_procedure_close(&p);
    return newest();
}

static void yield_to(const char *kind)
{
    struct state_procedure record;

    assert_true(procedure_yield(&state, kind, &record));
    apply(&record);
}

/* Applies what the schedule proposes after this time, if anything. */
static bool schedule_acts(uint64_t ms)
{
    struct state_procedure record = {0};
    bool due;

    view.now_ms += ms;
    view.wall_us += ms * 1000;
    if (state_running_procedure(&state.procedures) != NULL) {
        due = procedure_suspension_due(&view, &schedule, &record);
        if (due)
            apply(&record);
        return due;
    }
    due = procedure_due(&view, &schedule, &record);
    if (due)
        apply(&record);
    state_procedure_close(&record);
    return due;
}

static void end_newest(void)
{
    struct state_procedure record = *newest();

    record.state = PROCEDURE_SUCCEEDED;
    apply(&record);
}

static void test_long_work_gives_way_to_the_backup_for_a_gap(void **unused)
{
    static const char *const long_work[][2] = {
        {PROCEDURE_SCRUB, "read"}, {PROCEDURE_SCRUB, "catch_up"}, {PROCEDURE_BACKUP_VERIFY, "prove"}};

    for (unsigned i = 0; i < 6; i++) {
        const struct state_procedure *p;

        view.wall_us = (SUNDAY_S + 4 * HOUR_S) * UINT64_C(1000000);
        p = begin_long_work(long_work[i / 2][0], long_work[i / 2][1], i % 2 ? "{\"scheduled\": true}" : "{}");
        seen(3, 3);
        assert_false(schedule_acts(0));
        seen_with_gap();
        assert_true(schedule_acts(30000));
        assert_ptr_equal(procedure_suspended(&state.procedures), p);
        assert_int_equal(procedure_beside(&view), i / 2 == 2 ? p->id : 0);
        assert_false(schedule_acts(0) || schedule_acts(60000)); /* the primary's report is from before */
        seen_with_gap();
        assert_true(schedule_acts(0));
        assert_string_equal(newest()->kind, PROCEDURE_BACKUP);
        end_newest();
        seen(3, 4);
        assert_false(schedule_acts(0));
        assert_true(schedule_acts(5000));
        assert_ptr_equal(state_running_procedure(&state.procedures), p);
        assert_string_equal(p->step, long_work[i / 2][1]);
        teardown(unused);
        setup(unused);
    }
}

static const struct state_procedure *begin_scheduled_proof(void)
{
    view.wall_us += DAY_S * UINT64_C(1000000);
    return begin_long_work(PROCEDURE_BACKUP_VERIFY, "prove", "{\"scheduled\": true}");
}

static void test_damage_does_not_wait_for_a_scheduled_proof(void **unused)
{
    const struct state_procedure *p = begin_scheduled_proof();
    struct state_procedure failed;

    (void)unused;
    dynconf.scrub_every_ms = 1000;
    s[2].damage.scrubbed_us = 1;
    strcpy(s[2].traits.of[TRAIT_CHECKSUMS], "on");
    assert_false(schedule_acts(5000)); /* a regular scrub waits */
    s[2].damage.state = DAMAGE_SUSPECTED;
    assert_true(schedule_acts(0));
    assert_int_equal(p->state, PROCEDURE_CANCELED);
    assert_true(schedule_acts(5000));
    assert_string_equal(newest()->kind, PROCEDURE_SCRUB);

    failed = *newest(); /* the retries of a scrub must not end every proof */
    failed.state = PROCEDURE_FAILED;
    apply(&failed);
    begin_scheduled_proof();
    assert_false(schedule_acts(5000));
}

static void test_a_maintenance_window_does_not_wait_for_a_scheduled_proof(void **unused)
{
    const struct state_procedure *p = begin_scheduled_proof();

    (void)unused;
    view.stop = STOP_SAFE;
    dynconf.window.length_s = HOUR_S;
    assert_false(schedule_acts(0));
    s[2].pending_restart = true;
    assert_true(schedule_acts(0));
    assert_int_equal(p->state, PROCEDURE_CANCELED);
    assert_true(schedule_acts(0));
    assert_string_equal(newest()->kind, PROCEDURE_ROLLING_RESTART);
    end_newest();

    begin_scheduled_proof(); /* a restart in every window must not end every proof */
    assert_false(schedule_acts(0));
    assert_true(schedule_acts(DAY_S * UINT64_C(6000)));
    begin_long_work(PROCEDURE_BACKUP_VERIFY, "prove", "{}"); /* an operator's */
    assert_false(schedule_acts(0));
}

static void test_nothing_is_suspended_beside_an_older_release(void **unused)
{
    struct state_procedure record;

    (void)unused;
    begin_long_work(PROCEDURE_SCRUB, "read", "{}");
    assert_false(procedure_yield(&state, PROCEDURE_ROLLING_RESTART, &record));
    assert_true(procedure_yield(&state, PROCEDURE_BACKUP, &record));
}

/* The members that it has found clean may have other data by now. */
static void test_suspended_work_ends_after_any_other_procedure(void **unused)
{
    const struct state_procedure *p = begin_long_work(PROCEDURE_BACKUP_VERIFY, "prove", "{}");

    (void)unused;
    yield_to(PROCEDURE_BACKUP);
    add(PROCEDURE_RESTORE, PROCEDURE_RUNNING, "{}");
    assert_int_equal(procedure_beside(&view), 0);
    end_newest();
    assert_true(schedule_acts(0) || schedule_acts(5000));
    assert_int_equal(p->state, PROCEDURE_CANCELED);
    assert_non_null(strstr(p->log, "another procedure (restore)"));

    p = begin_long_work(PROCEDURE_SCRUB, "read", "{\"scheduled\": true}");
    yield_to(PROCEDURE_BACKUP);
    yield_to(PROCEDURE_SCRUB);
    assert_int_equal(p->state, PROCEDURE_CANCELED);
}

static void test_the_backup_that_a_long_proof_restores_does_not_expire(void **unused)
{
    (void)unused;
    json_object_set_new(json_object_get(config, "backup"), "keep", json_string("2d"));
    view.wall_us = SUNDAY_S * UINT64_C(1000000);
    begin_long_work(PROCEDURE_BACKUP_VERIFY, "prove", "{}");
    yield_to(PROCEDURE_BACKUP);
    begin_backup();
    assert_true(member_flag(step.job.arguments, "expire"));
    view.wall_us += DAY_S * UINT64_C(1000000);
    after(0);
    assert_false(member_flag(step.job.arguments, "expire"));
}

static void test_a_stalled_backup_says_so(void **unused)
{
    (void)unused;
    begin_backup();
    report(1, "backup", "\"running\": true, \"progress\": \"at 5%\", \"stalled\": true");
    assert_string_equal(after(0), "backup");
    assert_string_equal(step.waiting, "member n1: no progress for over ten minutes (at 5%)");
}

/* ---- proofs ---- */

#define EXPECT_SAME(tag, text)                                \
    do {                                                      \
        json_auto_t *given = json_from_text(text);            \
        json_auto_t *again = tag##_json(tag##_of(given));     \
        text_auto *written = json_dumps(again, JSON_COMPACT); \
        assert_string_equal(written, text);                   \
    } while (0)

/* These are stored or shown. As in 0.5.0, some keys are there even if they are 0 or false. */
static void test_results_keep_their_released_keys(void **unused)
{
    (void)unused;
    EXPECT_SAME(job_status, "{\"procedure\":0,\"version\":0,\"kind\":\"check\",\"error\":\"\"}");
    EXPECT_SAME(backup_row, "{\"label\":\"F\",\"type\":\"full\",\"start\":1,\"stop\":2,\"timeline\":0,"
                            "\"wal_start\":\"A\",\"wal_stop\":\"B\",\"lsn_start\":\"0/1\",\"lsn_stop\":\"0/2\","
                            "\"size\":3,\"stored\":0,\"error\":false}");
    EXPECT_SAME(window_gap, "{\"segment\":\"A\",\"from\":1}");
    EXPECT_SAME(newest_backup, "{\"ended\":1,\"page_errors\":false,\"timeline\":1}");
    EXPECT_SAME(repository_space, "{\"size\":1,\"free\":0}");
    EXPECT_SAME(restorable_window, "{\"from\":1,\"gaps\":[],\"cost\":0,\"until\":2}");
    EXPECT_SAME(proof_result, "{\"checksums\":false,\"compared\":false,\"amcheck\":false,\"turns\":1,\"backup\":\"F\","
                              "\"commit\":\"T\",\"seconds\":1}");
    EXPECT_SAME(restore_plan, "{\"backup\":\"F\",\"timeline\":1,\"lsn\":2,\"end_lsn\":3,\"commit_us\":4,\"head\":0,"
                              "\"top_timeline\":1,\"bytes\":5,\"planned_us\":6,\"doubtful\":true}");
}

static void test_a_proof_belongs_to_one_repository(void **unused)
{
    struct state_procedure proof = {.kind = PROCEDURE_BACKUP_VERIFY, .state = PROCEDURE_SUCCEEDED};
    struct backup_settings settings = {.repository = "/r", .stanza = "main", .keep_s = 1000};
    json_auto_t *report = json_pack("{s:i, s:i, s:i}", "count", 1, "oldest", 50, "checked", 300);

    (void)unused;
    view.wall_us = 100 * UINT64_C(1000000);
    proof.data = (char[]){"{\"place\": [\"/r\", \"main\"]}"};
    apply(&proof);
    assert_non_null(backup_proof(&state.procedures, &settings, report, true));
    json_add(report, "oldest", json_integer(200)); /* it was emptied */
    assert_null(backup_proof(&state.procedures, &settings, report, true));
    json_add(report, "checked", json_integer(1200)); /* the proven backup has expired */
    assert_non_null(backup_proof(&state.procedures, &settings, report, true));
    settings.stanza = "other";
    assert_null(backup_proof(&state.procedures, &settings, report, true));

    proof = (struct state_procedure){.kind = PROCEDURE_BACKUP_VERIFY, .state = PROCEDURE_SUCCEEDED};
    proof.data = (char[]){"{\"tried\": {\"n1\": true}}"}; /* 0.3.0 has stored neither the place nor began_us */
    apply(&proof);
    assert_non_null(backup_proof(&state.procedures, &settings, report, true));
}

static void test_a_proof_without_a_standby_has_not_failed(void **unused)
{
    (void)unused;
    s[1].state = s[2].state = PG_STOPPED;
    add(PROCEDURE_BACKUP_VERIFY, PROCEDURE_RUNNING, "{}");
    report(0, "flush", "\"result\": {}");
    after(0);
    assert_int_equal(newest()->state, PROCEDURE_CANCELED);

    s[1].state = PG_RUNNING;
    add(PROCEDURE_BACKUP_VERIFY, PROCEDURE_RUNNING, "{}");
    report(0, "flush", "\"result\": {}");
    assert_string_equal(after(0), "prove");
}

static void test_a_proof_without_a_primary_follows_the_clusters_timeline(void **unused)
{
    (void)unused;
    add(PROCEDURE_BACKUP_VERIFY, PROCEDURE_RUNNING, "{}");
    report(0, "flush", "\"result\": {}");
    assert_string_equal(after(0), "prove");

    lead(MEMBERS); /* all hosts have lost power, and n1 has not yet replayed the last promotion again */
    state.lock.timeline = 2;
    assert_string_equal(after(0), "prove");
    assert_int_equal(member_count(step.job.arguments, "timeline"), 2);
}

static void test_a_restore_waits_for_a_former_primarys_backlog(void **unused)
{
    (void)unused;
    s[2].archive.kept_files = 4;
    add(PROCEDURE_RESTORE, PROCEDURE_RUNNING, "{\"worker\": \"n1\", \"place\": \"" PLACE_BESIDE "\"}");
    after(0);
    report(0, "flush", "\"result\": {}");
    assert_string_equal(after(0), "");
    s[2].archive.kept_files = 0;
    assert_string_equal(after(1000), "restore_plan");
}

static struct restore_job plan_for_a_point(const char *flush_report)
{
    add(PROCEDURE_RESTORE, PROCEDURE_RUNNING, "{\"worker\": \"n1\", \"place\": \"" PLACE_BESIDE "\", \"name\": \"x\"}");
    after(0);
    report(0, "flush", flush_report);
    assert_string_equal(after(0), "restore_plan");
    return restore_job_of(step.job.arguments);
}

static void test_a_restore_point_is_sought_up_to_the_primarys_position(void **unused)
{
    struct restore_job job = plan_for_a_point("\"result\": {\"lsn\": 4711}");

    (void)unused;
    assert_int_equal(job.primary_lsn, 4711);
    assert_false(job.ends_early);
}

static void test_a_restore_point_needs_the_primarys_newest_wal(void **unused)
{
    (void)unused;
    assert_true(plan_for_a_point("\"error\": \"the repository is full\"").ends_early);
}

static void test_a_proof_waits_for_the_wal_that_a_new_primary_has_received(void **unused)
{
    (void)unused;
    s[0].holds_received_wal = true;
    add(PROCEDURE_BACKUP_VERIFY, PROCEDURE_RUNNING, "{}");
    report(0, "flush", "\"result\": {}");
    assert_string_equal(after(0), "");
    assert_string_equal(after(60000), "");
    s[0].holds_received_wal = false;
    assert_string_equal(after(0), "prove");
}

static void lack_room(unsigned member, const char *result)
{
    assert_string_equal(newest()->member, names[member]);
    report(member, "prove", result);
    after(0);
}

static void test_a_proof_without_room_verifies_the_files(void **unused)
{
    json_auto_t *seen = json_pack("{s:i, s:i}", "count", 1, "full_ended", 50);
    struct backup_settings settings = {.repository = "/r", .stanza = "main"};
    struct state_procedure failed = {.kind = PROCEDURE_BACKUP_VERIFY, .state = PROCEDURE_FAILED, .member = "n1"};
    static struct state_procedures all = {.nr = 2};

    (void)unused;
    s[2].volumes[VOLUME_DATA].free = 1;
    add(PROCEDURE_BACKUP_VERIFY, PROCEDURE_RUNNING, "{}");
    report(0, "flush", "\"result\": {}");
    after(0);
    lack_room(2, "\"result\": {\"no_room\": true, \"needed\": 5000000}");
    lack_room(1, "\"result\": {\"no_room\": true}");
    expect_said("Restoring the newest backup on member n0");
    lack_room(0, "\"result\": {\"no_room\": true, \"needed\": 9000000}");
    expect_said("Verifying the checksums in the repository on member n2");
    lack_room(2, "\"result\": {\"no_room\": true, \"verified\": \"F\"}");
    assert_int_equal(newest()->state, PROCEDURE_FAILED);
    assert_non_null(strstr(newest()->log, "needs at least 5 MB free"));
    assert_null(backup_proof(&state.procedures, &settings, seen, true));
    assert_null(backup_failed_proof(&state.procedures, &settings, seen));
    assert_non_null(backup_proof_without_room(&state.procedures, &settings, seen));

    failed.changed_us = 100 * UINT64_C(1000000); /* an earlier failure stays until there is a newer full backup */
    all.list[0] = failed;
    all.list[1] = *newest();
    assert_ptr_equal(backup_failed_proof(&all, &settings, seen), &all.list[0]);
    json_add(seen, "full_ended", json_integer(200));
    assert_null(backup_failed_proof(&all, &settings, seen));
}

static void test_the_source_of_a_backup_proves_it_last(void **unused)
{
    (void)unused;
    s[2].volumes[VOLUME_DATA].free = 1;
    add(PROCEDURE_BACKUP, PROCEDURE_SUCCEEDED, "{}");
    text_replace(&state.procedures.list[state.procedures.nr - 1].data,
                 strdup("{\"attempts\": 1, \"standby\": \"n2\", \"result\": {}}"));
    add(PROCEDURE_BACKUP_VERIFY, PROCEDURE_RUNNING, "{}");
    report(0, "flush", "\"result\": {}");
    after(0);
    lack_room(1, "\"result\": {\"no_room\": true}");
    expect_said("Restoring the newest backup on member n2");
    report(2, "prove", "\"result\": {\"backup\": \"F\", \"compared\": true}");
    after(0);
    assert_non_null(strstr(newest()->log, "No other member could be asked"));
}

static void test_a_partial_copy_is_never_switched_to(void **unused)
{
    struct state_procedure p = {.kind = PROCEDURE_RESTORE, .state = PROCEDURE_PARKED, .step = "ready"};

    (void)unused;
    p.data = (char[]){"{\"plan\": {\"backup\": \"F\"}}"};
    assert_null(procedure_request_refusal(&state, &p, "switch"));
    p.data = (char[]){"{\"plan\": {\"backup\": \"F\", \"only\": {\"1\": true}}}"};
    assert_non_null(procedure_request_refusal(&state, &p, "switch"));
    assert_null(procedure_request_refusal(&state, &p, "inspect"));
    assert_null(procedure_request_refusal(&state, &p, "cancel"));
}

static void test_a_proof_waits_for_the_former_primary(void **unused)
{
    (void)unused;
    s[0].timeline = s[1].timeline = 2;
    add(PROCEDURE_BACKUP_VERIFY, PROCEDURE_RUNNING, "{}");
    report(0, "flush", "\"result\": {}");
    assert_string_equal(after(0), "");
    s[2].timeline = 2;
    s[2].archive.kept_files = 1;
    assert_string_equal(after(60000), "");
    s[2].archive.kept_files = 0;
    assert_string_equal(after(0), "prove");

    lead(1); /* during the proof, and this backlog stays */
    s[0].archive.pending_files = 1;
    assert_string_equal(after(0), "flush");
    report(1, "flush", "\"result\": {}");
    after(179000);
    assert_string_equal(step.waiting, "member n0: it has WAL that is not archived yet");
    after(1000);
    expect_said("Restoring the newest backup on member n0");
    report(0, "prove", "\"result\": {\"backup\": \"I\", \"doubtful\": true}");
    after(0);
    assert_non_null(strstr(newest()->log, "Warning: the incremental backup I may lack rows"));
}

/* With two members the keeper is the only other one, so the primary proves. */
static void test_backups_are_proven_during_an_upgrade(void **unused)
{
    struct state_procedure record = {0};

    (void)unused;
    state.transition = (struct state_transition){.phase = TRANSITION_TRIAL, .upgrading = true};
    view.members_nr = 2;
    view.members[1].set_aside = true;
    s[1].state = PG_STOPPED;
    view.wall_us = (SUNDAY_S + 4 * HOUR_S) * UINT64_C(1000000);
    seen(3, 3);
    assert_true(procedure_due(&view, &schedule, &record));
    assert_string_equal(record.kind, PROCEDURE_BACKUP_VERIFY);
    state_procedure_close(&record);
    add(PROCEDURE_BACKUP_VERIFY, PROCEDURE_RUNNING, "{}");
    report(0, "flush", "\"result\": {}");
    view.self = "n0";
    assert_string_equal(after(0), "prove");
}

static void take_over_a_year_of_backups(const char *arguments)
{
    view.wall_us = (1000 + 365 * DAY_S) * UINT64_C(1000000);
    json_object_clear(config);
    add(PROCEDURE_BACKUP_SETUP, PROCEDURE_RUNNING, arguments);
    for (unsigned i = 0; i < MEMBERS; i++)
        report(i, "inspect", "\"result\": {\"version\": \"2.45\"}");
    after(0);
    report(0, "create", "\"result\": {\"count\": 52, \"used\": true, \"oldest\": 1000}");
    assert_string_equal(after(0), "reach");
    for (unsigned i = 0; i < MEMBERS; i++)
        report(i, "reach", "\"result\": {}");
    after(0);
    assert_string_equal(member_text(json_object_get(step.config, "backup"), "keep"), "366d");
}

static void test_a_stanza_that_is_taken_over_keeps_its_backups(void **unused)
{
    (void)unused;
    take_over_a_year_of_backups("{\"take_over\": true, \"settings\": " SECTION "}");
}

static void test_the_keep_of_another_stanza_expires_nothing(void **unused)
{
    (void)unused;
    take_over_a_year_of_backups("{\"take_over\": true, \"extend_keep\": true, \"settings\": "
                                "{\"repository\": \"/backup\", \"stanza\": \"main\", \"keep\": \"14d\"}}");
}

/* Otherwise the switchover could make it a primary that archives nothing. */
static void test_setup_restarts_a_member_that_answers_again(void **unused)
{
    (void)unused;
    take_over_a_year_of_backups("{\"take_over\": true, \"settings\": " SECTION "}");
    json_object_update(config, step.config);
    for (unsigned i = 0; i < MEMBERS; i++) {
        s[i].pending_restart = true;
        s[i].pending_restart_reason = strdup("{\"archive_mode\": {}}");
    }
    view.members[1].status = NULL;
    after(0);
    expect_said("restarting standby n2");

    view.members[1].status = &s[1];
    s[2].postmaster_start_us++;
    s[2].pending_restart = false;
    after(0);
    expect_said("restarting standby n1");
}

static void test_a_restore_switches_only_after_the_received_wal_is_archived(void **unused)
{
    struct state_procedure restore = {.kind = PROCEDURE_RESTORE, .step = "promote", .member = "n1"};

    (void)unused;
    restore.arguments = (char[]){"{\"worker\": \"n1\", \"place\": \"" PLACE_BESIDE "\"}"};
    apply(&restore);
    s[0].holds_received_wal = true;
    report(1, "restore_promote", "\"result\": {\"lsn\": 1}");
    after(0);
    after(590000);
    assert_string_equal(step.waiting, "member n0: it archives the WAL from before its promotion");

    strcpy(s[0].archive.error, "AccessDenied"); /* it would keep that WAL for ever */
    procedure_step_close(&step);
    procedure_next(&view, newest(), &watch, &step);
    assert_true(step.changed);
}

static void test_setup_leaves_no_member_out_for_a_moments_silence(void **unused)
{
    (void)unused;
    json_object_clear(config);
    add(PROCEDURE_BACKUP_SETUP, PROCEDURE_RUNNING, "{\"settings\": " SECTION "}");
    for (unsigned i = 0; i < 2; i++)
        report(i, "inspect", "\"result\": {\"version\": \"2.45\"}");
    fall_silent(2);
    assert_string_equal(after(0), "inspect");
    assert_string_equal(step.waiting, "member n2: it does not answer");

    view.members[2].silent_ms = 10000;
    after(0);
    expect_said("Every running host has pgBackRest 2.45");
}

static void test_a_restore_outlasts_a_moments_silence_of_the_primary(void **unused)
{
    (void)unused;
    add(PROCEDURE_RESTORE, PROCEDURE_RUNNING, "{\"worker\": \"n1\", \"place\": \"" PLACE_BESIDE "\"}");
    after(0);
    fall_silent(0);
    assert_string_equal(after(0), "");
    assert_int_equal(procedure_at(newest()), RESTORE_ARCHIVE);
}

static void test_the_backlog_of_a_diverged_member_does_not_fail_a_restore(void **unused)
{
    (void)unused;
    s[2].archive.kept_files = 4;
    snprintf(s[2].reason_code, sizeof(s[2].reason_code), "diverged");
    add(PROCEDURE_RESTORE, PROCEDURE_RUNNING, "{\"worker\": \"n1\", \"place\": \"" PLACE_BESIDE "\"}");
    after(0);
    report(0, "flush", "\"result\": {}");
    assert_string_equal(after(0), "");
    assert_string_equal(after(16000), "restore_plan");
}

static void test_the_last_success_stays(void **unused)
{
    (void)unused;
    add(PROCEDURE_BACKUP_VERIFY, PROCEDURE_SUCCEEDED, "{}");
    for (unsigned i = 0; i < 2 * PROCEDURES_MAX; i++)
        add(PROCEDURE_BACKUP_VERIFY, PROCEDURE_CANCELED, "{}");
    assert_non_null(procedure_newest(&state.procedures, PROCEDURE_BACKUP_VERIFY, true));
}

/* ---- findings ---- */

static void has(struct judge_scene *t, int count, int age_h, const char *more)
{
    int at = JUDGE_WALL_S - age_h * HOUR_S;

    free(t->s[0].repository);
    assert_true(asprintf(&t->s[0].repository,
                         "{\"checked\": 1, \"count\": %d, \"oldest\": %d, \"ended\": %d, \"full_ended\": %d%s}", count,
                         at, at, at, more) > 0);
}

static void test_findings(void **scene)
{
    struct judge_scene *t = *scene;
    struct state_procedure *proof = &t->state.procedures.list[0];

    t->state.config.json = (char[]){"{}"};
    expect(t, "no_backups", "", FINDING_NOTE, "no backups");
    strcpy(t->s[0].last_archived.name, "000000010000000000000001");
    expect_none(t, "no_backups");

    t->state.config.json = (char[]){CONFIG};
    has(t, 0, 0, "");
    assert_false(expect(t, "backup_missing", "", FINDING_RISK, "/r")->planned);
    *proof = (struct state_procedure){.kind = PROCEDURE_BACKUP, .state = PROCEDURE_FAILED};
    proof->changed_us = t->f.view.wall_us;
    t->state.procedures.nr = 1;
    assert_false(expect(t, "backup_missing", "", FINDING_RISK, "/r")->planned);
    proof->state = PROCEDURE_SUCCEEDED;
    assert_true(expect(t, "backup_missing", "", FINDING_RISK, "/r")->planned);
    t->state.procedures.nr = 0;
    lasts(t, 60);
    expect(t, "backup_missing", "", FINDING_WRONG, "/r");
    has(t, 1, 47, ", \"size\": 100000000000, \"free\": 20000000000, \"full_bytes\": 5");
    assert_int_equal(judgement_level(judged(t)), FINDING_NOTE);
    has(t, 1, 49, ", \"size\": 100000000000, \"free\": 20000000000, \"full_bytes\": 30000000000");
    expect(t, "backup_overdue", "", FINDING_WRONG, "last backup");
    expect(t, "repository_low", "", FINDING_RISK, "19073 of 95367 MB");
    expect_none(t, "backup_unproven");
    has(t, 1, 15 * 24, ", \"error\": \"it is gone\", \"page_errors\": true");
    lasts(t, 5);
    expect(t, "repository_unusable", "n0", FINDING_WRONG, "it is gone");
    expect(t, "backup_page_errors", "", FINDING_WRONG, "checksum");
    expect(t, "backup_unproven", "", FINDING_RISK, "since");

    t->state.procedures.nr = 1;
    *proof = (struct state_procedure){.kind = PROCEDURE_BACKUP_VERIFY, .state = PROCEDURE_SUCCEEDED};
    proof->changed_us = t->f.view.wall_us;
    expect_none(t, "backup_unproven");
    proof->state = PROCEDURE_FAILED;
    expect(t, "backup_proof_failed", "", FINDING_WRONG, "failed at");

    t->state.procedures.nr = 2;
    proof[1] = proof[0];
    proof[1].state = PROCEDURE_RUNNING;
    expect(t, "backup_proof_failed", "", FINDING_WRONG, "failed at");
    proof[1].state = PROCEDURE_CANCELED;
    expect(t, "backup_proof_failed", "", FINDING_WRONG, "failed at");
    proof[1].state = PROCEDURE_SUCCEEDED;
    expect_none(t, "backup_proof_failed");
}

static void test_a_skipped_timeline_is_no_lasting_alarm_with_managed_backups(void **scene)
{
    struct judge_scene *t = *scene;

    t->f.view.lock.ours = true;
    t->scene.pg.timelines = (struct timeline_facts){.timeline = 38, .skipped_nr = 1, .skipped = {37}};
    t->state.config.json = (char[]){"{}"};
    expect(t, "timeline_skipped", "", FINDING_RISK, "skips timeline 37");
    t->state.config.json = (char[]){CONFIG};
    expect(t, "timeline_skipped", "", FINDING_NOTE, "skips timeline 37");
}

static void test_findings_of_clocks(void **scene)
{
    struct judge_scene *t = *scene;

    t->state.config.json = (char[]){CONFIG};
    has(t, 1, -1, "");
    expect_none(t, "backup_in_future");
    has(t, 1, -2, "");
    expect(t, "backup_in_future", "", FINDING_WRONG, "in the future");
    for (unsigned i = 0; i < JUDGE_MEMBERS; i++)
        t->s[i].clock = i == 1 ? CLOCK_CONTRADICTED : CLOCK_LEAPT;
    lasts(t, 5);
    expect(t, "clock_doubted", "n0", FINDING_RISK, "has jumped");
    expect(t, "clock_doubted", "n1", FINDING_WRONG, "differs");
    expect_none(t, "backup_in_future");
}

static void test_findings_of_a_gap(void **scene)
{
    struct judge_scene *t = *scene;

    t->state.config.json = (char[]){CONFIG};
    t->s[0].timeline = 2;
    has(t, 1, 1, ", \"timeline\": 1, \"unprotected\": \"a segment is missing\"");
    lasts(t, 30);
    expect(t, "backup_unrestorable", "", FINDING_RISK, "a segment is missing");
    lasts(t, 60);
    expect(t, "backup_unrestorable", "", FINDING_WRONG, "a segment is missing");
    t->state.procedures.nr = 1;
    t->state.procedures.list[0] = (struct state_procedure){.id = 9, .kind = PROCEDURE_BACKUP};
    expect(t, "backup_unrestorable", "", FINDING_RISK, "a segment is missing");
    t->s[0].timeline = 1; /* no change of primary explains it */
    expect(t, "backup_unrestorable", "", FINDING_WRONG, "a segment is missing");
    has(t, 1, 1, ", \"gaps\": [{\"from\": 1, \"to\": 2}]");
    expect_none(t, "backup_unrestorable");
    expect(t, "backup_window_gap", "", FINDING_NOTE, "WAL is missing");
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        TEST(test_settings),
        TEST(test_the_versions_for_blocks),
        TEST(test_a_path_stays_one_word),
        TEST(test_the_archive_command_looks_for_the_id),
        TEST(test_the_authority_changes_once_all_have_it),
        TEST(test_a_long_backup_has_no_deadline),
        TEST(test_falls_back_to_the_primary_and_then_fails),
        TEST(test_a_damaged_member_is_not_backed_up),
        TEST(test_incremental_backups_keep_their_standby),
        TEST(test_a_backup_waits_for_the_checkpoint_of_a_new_primary),
        TEST(test_a_full_backup_changes_the_standby),
        TEST(test_a_standby_that_is_far_behind_is_not_kept),
        TEST(test_a_damaged_standby_is_not_kept),
        TEST(test_a_standby_on_which_backups_fail_is_not_kept),
        TEST(test_the_last_standby_is_awaited_for_a_moment),
        TEST(test_the_last_standby_is_awaited_while_its_server_starts),
        TEST(test_a_standby_that_has_just_started_is_awaited),
        TEST(test_a_standby_that_never_streams_is_given_up),
        TEST(test_a_failover_is_no_fault_of_the_standby),
        TEST(test_a_lost_runner_is_waited_out),
        TEST(test_a_backup_outlives_a_short_silence),
        TEST(test_a_failover_ends_a_backup_within_that_time),
        TEST(test_a_canceled_backup_of_a_silent_member_is_waited_out),
        TEST(test_a_restore_waits_out_a_backup_that_could_expire),
        TEST(test_a_runner_that_was_removed_is_waited_out),
        TEST(test_a_new_raft_leader_counts_the_silence_again),
        TEST(test_a_member_that_is_long_gone_delays_no_backup),
        TEST(test_a_proof_outlives_a_short_silence),
        TEST(test_a_scrub_outlives_a_short_silence),
        TEST(test_a_standby_whose_replay_is_paused_is_not_backed_up),
        TEST(test_nothing_expires_during_a_restore),
        TEST(test_nothing_expires_during_an_upgrade),
        TEST(test_a_gap_starts_one_backup),
        TEST(test_wal_that_was_given_up_starts_a_backup),
        TEST(test_long_work_gives_way_to_the_backup_for_a_gap),
        TEST(test_damage_does_not_wait_for_a_scheduled_proof),
        TEST(test_a_maintenance_window_does_not_wait_for_a_scheduled_proof),
        TEST(test_nothing_is_suspended_beside_an_older_release),
        TEST(test_suspended_work_ends_after_any_other_procedure),
        TEST(test_the_backup_that_a_long_proof_restores_does_not_expire),
        TEST(test_a_stalled_backup_says_so),
        TEST(test_results_keep_their_released_keys),
        TEST(test_a_proof_belongs_to_one_repository),
        TEST(test_backups_are_proven_during_an_upgrade),
        TEST(test_a_proof_without_a_standby_has_not_failed),
        TEST(test_a_proof_without_a_primary_follows_the_clusters_timeline),
        TEST(test_a_proof_without_room_verifies_the_files),
        TEST(test_the_source_of_a_backup_proves_it_last),
        TEST(test_a_partial_copy_is_never_switched_to),
        TEST(test_a_proof_waits_for_the_former_primary),
        TEST(test_schedule),
        TEST(test_no_backup_uses_the_released_reserve),
        TEST(test_a_scheduled_backup_gives_way_to_the_released_reserve),
        TEST(test_schedule_after_failures),
        TEST(test_the_pause_doubles_with_each_failure),
        TEST(test_an_error_of_the_repository_is_not_repeated),
        TEST(test_a_leap_is_doubted_for_an_hour),
        TEST(test_most_members_contradict_a_clock),
        TEST(test_nothing_expires_by_a_doubted_clock),
        TEST(test_nothing_is_scheduled_by_a_doubted_clock),
        TEST(test_records_from_the_future_delay_nothing),
        TEST(test_a_boot_in_the_future_takes_no_full_backup),
        TEST(test_a_long_pause_does_not_count_towards_keep),
        TEST(test_a_stanza_that_is_taken_over_keeps_its_backups),
        TEST(test_the_keep_of_another_stanza_expires_nothing),
        TEST(test_setup_restarts_a_member_that_answers_again),
        TEST(test_a_restore_waits_for_a_former_primarys_backlog),
        TEST(test_a_restore_point_is_sought_up_to_the_primarys_position),
        TEST(test_a_restore_point_needs_the_primarys_newest_wal),
        TEST(test_a_proof_waits_for_the_wal_that_a_new_primary_has_received),
        TEST(test_a_restore_switches_only_after_the_received_wal_is_archived),
        TEST(test_setup_leaves_no_member_out_for_a_moments_silence),
        TEST(test_a_restore_outlasts_a_moments_silence_of_the_primary),
        TEST(test_the_backlog_of_a_diverged_member_does_not_fail_a_restore),
        TEST(test_the_last_success_stays),
        JUDGE_TEST(test_a_skipped_timeline_is_no_lasting_alarm_with_managed_backups),
        JUDGE_TEST(test_findings_of_clocks),
        JUDGE_TEST(test_findings),
        JUDGE_TEST(test_findings_of_a_gap),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
