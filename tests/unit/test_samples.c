/* The activity history, through GET /samples over a fake agent and a fake clock, with its real file. */
#include "http_rig.h"
#include "pgquorum/agent/findings/applications.h"
#include "pgquorum/agent/findings/clients.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

#define LOGIN "Authorization: Basic dTpw\r\n"
#define START_S UINT64_C(1800000000) /* a full hour */
#define MB (UINT64_C(1) << 20)

enum { SLOT = 4096, DAY_S = 86400 };

static struct rig rig;
static struct client_watch watch;
static struct judgement judgement;
static char directory[64], path[128], user[] = "u", password[] = "p";

static void settle(void)
{
    while (rig.http->recorder.tasks_nr > 0)
        rig_turn(&rig);
}

static void start_agent(uint64_t wall_s)
{
    rig_open(&rig);
    rig.config.raft.data_dir = directory;
    rig.config.restapi.username = user;
    rig.config.restapi.password = password;
    rig_start(&rig);
    rig.wall_us = wall_s * 1000000;
    watch = (struct client_watch){0};
    rig.agent.facts.client_watch = &watch;
    activity_note(rig.http, &judgement);
}

static void stop_agent(void)
{
    settle();
    rig_close(&rig);
}

static int set_up(void **state)
{
    (void)state;
    snprintf(directory, sizeof(directory), "/tmp/pgquorum-samples-XXXXXX");
    assert_non_null(mkdtemp(directory));
    snprintf(path, sizeof(path), "%s/" SAMPLE_FILE, directory);
    start_agent(START_S);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    stop_agent();
    (void)remove(path);
    return rmdir(directory);
}

/* Every five seconds a sample shows so many commits a second, and this "load". */
static void run_for(unsigned seconds, unsigned commits, const json_t *load)
{
    json_auto_t *sample = json_pack("{s:O?}", "load", load);

    for (unsigned passed = 0; passed < seconds; passed += 5) {
        rig.now_ms += 5000;
        rig.wall_us += 5000000;
        watch.load.commits = 5 * commits;
        client_watch_advance(&watch, sample, rig.now_ms);
        activity_note(rig.http, &judgement);
        settle();
    }
}

static json_t *load_row(const char *statement, const char *cause, int sessions)
{
    char hex[2 * SEEN_STATEMENT_LEN];

    text_hex(hex, statement, strlen(statement));
    return json_pack("{s:s, s:s, s:s, s:s, s:i, s:i, s:i}", "database", "shop", "application", "web", "statement", hex,
                     "cause", cause, "sessions", sessions, "of_cause", sessions, "ms", 700);
}

static json_t *ask(const char *query, const char *headers)
{
    struct reply reply;
    json_t *document;

    rig_ask(&rig, "GET", query, headers, NULL, &reply);
    assert_int_equal(reply.code, 200);
    document = json_loads(reply_body_text(&reply), 0, NULL);
    reply_close(&reply);
    return document;
}

static void expect_figure(const char *query, const char *name, const char *wanted)
{
    json_auto_t *document = ask(query, NULL);
    text_auto *text = json_dumps(json_object_get(json_object_get(document, "figures"), name), JSON_COMPACT);

    assert_string_equal(text, wanted);
}

static void expect_commits(const char *wanted)
{
    expect_figure("/samples?since=1800000000&until=1800000180", "commits_per_second", wanted);
}

static void run_three_minutes(void)
{
    run_for(55, 10, NULL);
    run_for(60, 20, NULL);
    run_for(60, 30, NULL);
}

static void test_it_outlives_the_agent(void **state)
{
    json_auto_t *document = NULL;
    const json_t *events;

    (void)state;
    run_for(55, 10, NULL);
    run_for(35, 20, NULL);
    stop_agent();
    start_agent(START_S + 90);
    run_for(25, 20, NULL);
    run_for(60, 30, NULL);
    expect_commits("[10,20,30]");
    expect_figure("/samples?since=1800000000&until=1800000120&step=120", "commits_per_second", "[15.24]");
    document = ask("/samples", NULL);
    events = json_object_get(document, "events");
    assert_int_equal(json_array_size(events), 3);
    assert_string_equal(member_text(json_array_get(events, 1), "agent"), "stopped");
    assert_string_equal(member_text(json_array_get(events, 2), "agent"), "started");
}

static void test_a_long_step_shows_its_worst_minute(void **state)
{
    json_auto_t *load = json_pack("[o]", load_row("UPDATE t", "lock", 6));

    (void)state;
    run_for(55, 0, NULL);
    run_for(30, 0, load);
    run_for(200, 0, NULL);
    expect_figure("/samples?since=1800000000&step=1800", "sessions_lock", "[3]");
}

static void overwrite(unsigned minute, unsigned offset, const char *bytes)
{
    int fd = open(path, O_WRONLY);

    assert_true(pwrite(fd, bytes, strlen(bytes), (off_t)((START_S / 60 + minute) % WEEK_MINUTES * SLOT + offset)) > 0);
    close(fd);
}

static void test_damage_costs_only_its_minutes(void **state)
{
    struct stat file;

    (void)state;
    run_three_minutes();
    overwrite(1, 100, "torn");
    expect_commits("[10,null,30]");
    overwrite(0, 0, "\xff\xff\xff\xff\xff\xff\xff\xff");
    expect_commits("[null,null,30]");
    assert_int_equal(truncate(path, 5), 0);
    run_for(60, 40, NULL);
    expect_commits("[null,null,30]");
    assert_int_equal(stat(path, &file), 0);
    assert_int_equal(file.st_size, WEEK_MINUTES * SLOT);
    assert_int_equal(file.st_mode & 0777, 0600);
}

static void expect_write_error(const char *wanted)
{
    json_auto_t *document = ask("/samples", NULL);

    assert_string_equal(member_text(document, "write_error"), wanted);
}

static void test_writing_resumes_after_an_error(void **state)
{
    struct rlimit before, small;

    (void)state;
    assert_int_equal(mkdir(path, 0700), 0);
    run_for(60, 10, NULL);
    expect_write_error("Is a directory");
    assert_int_equal(rmdir(path), 0);
    assert_int_equal(getrlimit(RLIMIT_FSIZE, &before), 0);
    small = (struct rlimit){20 * MB, before.rlim_max};
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &small), 0);
    run_for(60, 10, NULL);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &before), 0);
    expect_write_error("File too large");
    run_for(60, 10, NULL);
    expect_write_error("");
    expect_commits("[null,null,10]");
}

static void test_a_wrong_clock_leaves_the_other_minutes(void **state)
{
    static const uint64_t wrong_s[] = {0, START_S + UINT64_C(3650) * DAY_S};

    (void)state;
    run_three_minutes();
    EACH_OF(wrong_s, LENGTH_OF(wrong_s), wrong) {
        rig.wall_us = *wrong * 1000000;
        run_for(120, 99, NULL);
        assert_int_equal(rig_code(&rig, "GET", "/samples?since=-604800&details=true"), 200);
    }
    rig.wall_us = (START_S + 600) * 1000000;
    run_for(60, 5, NULL);
    expect_commits("[10,20,30]");
    expect_figure("/samples?since=1800604800&until=1800604860", "commits_per_second", "[null]"); /* the same slot */
}

/* Each write is one page, so this bounds a day's writes to 8 MB. */
static void test_a_jumping_clock_causes_no_more_writes(void **state)
{
    struct stat file;

    (void)state;
    for (unsigned i = 0; i < 90; i++) {
        rig.wall_us += UINT64_C(600) * 1000000;
        run_for(5, 1, NULL);
    }
    assert_int_equal(stat(path, &file), 0);
    assert_in_range(file.st_blocks * 512 / SLOT, 10, 11); /* with a block of the file system's own */
}

static bool file_has(const char *text)
{
    char slot[SLOT];
    int fd = open(path, O_RDONLY);

    assert_int_equal(pread(fd, slot, SLOT, START_S / 60 % WEEK_MINUTES * SLOT), SLOT);
    close(fd);
    return memmem(slot, SLOT, text, strlen(text)) != NULL;
}

static void test_statements_need_the_login_and_have_no_values(void **state)
{
    json_auto_t *load = json_pack("[o, o, o]", load_row("SELECT 1 FROM t2\n WHERE id = 4711 AND a = 'tiger'", "cpu", 1),
                                  load_row("SELECT 2 FROM t2\n WHERE id = 12.5 AND a = $$lion$$", "disk", 2),
                                  load_row("ALTER ROLE \xff PASSWORD tiger", "cpu", 1));

    (void)state;
    run_for(30, 0, load);
    for (int stored = 0; stored <= 1; stored++) {
        json_auto_t *open = ask("/samples?details=true", NULL), *whole = ask("/samples?details=true", LOGIN);
        text_auto *open_text = json_dumps(open, 0), *whole_text = json_dumps(whole, 0);
        const json_t *first = json_array_get(json_object_get(whole, "statements"), 0);

        assert_string_equal(member_text(json_object_get(first, "quote"), "query"),
                            "SELECT ? FROM t2 WHERE id = ? AND a = [hidden]");
        assert_int_equal(member_count(first, "seconds"), 90);
        assert_int_equal(member_count(json_object_get(first, "causes"), "disk"), 60);
        assert_null(strstr(whole_text, "tiger"));
        assert_null(strstr(open_text, "SELECT"));
        assert_null(strstr(open_text, "web"));
        run_for(60, 0, NULL);
    }
    assert_true(file_has("ALTER ROLE"));
    assert_false(file_has("tiger"));
}

static void test_a_crowded_minute_keeps_what_matters(void **state)
{
    json_auto_t *load = json_array(), *document = NULL;
    const json_t *first;
    char statement[1000];

    (void)state;
    for (int i = 0; i < SEEN_STATEMENTS_MAX; i++) {
        memset(statement, '"', sizeof(statement) - 1);
        statement[0] = (char)('a' + i);
        statement[sizeof(statement) - 1] = '\0';
        json_array_append_new(load, load_row(statement, "lock", 1 + i));
    }
    json_add(json_array_get(load, 0), "blocks", json_true());
    for (int i = 0; i < 200; i++) {
        rig.agent.members[1].state = api_state_of(i % 2 == 0 ? PG_STOPPING : PG_STARTING);
        activity_note(rig.http, &judgement);
    }
    run_for(55, 10, load);
    run_for(10, 10, NULL);
    document = ask("/samples?details=true", LOGIN);
    first = json_array_get(json_object_get(document, "statements"), 0);
    assert_true(member_flag(first, "blocks"));
    assert_int_equal(member_text(json_object_get(first, "quote"), "query")[0], 'a');
    assert_string_equal(member_text(json_array_get(json_object_get(document, "events"), 0), "agent"), "started");
    expect_commits("[10,10,null]");
}

static void test_routine_errors_leave_room_for_a_rarer_one(void **state)
{
    static const char *const sqlstates[] = {"23505", "40001", "40P01", "55P03", "42703"};
    static struct application_watch applications;
    json_auto_t *document = NULL;

    (void)state;
    EACH_OF(sqlstates, LENGTH_OF(sqlstates), sqlstate) {
        struct counted_error *e = &applications.errors[applications.errors_nr++];

        snprintf(e->last.sqlstate, sizeof(e->last.sqlstate), "%s", *sqlstate);
        e->count = 100 - applications.errors_nr;
    }
    rig.agent.facts.application_watch = &applications;
    run_for(65, 10, NULL);
    document = ask("/samples?details=true", NULL);
    assert_string_equal(member_text(json_array_get(json_object_get(document, "errors"), 4), "sqlstate"), "42703");
}

static void test_an_urgent_risk_is_an_event_once(void **state)
{
    struct finding list[] = {{.code = "application_failing", .level = FINDING_RISK, .alarm_after_s = 15},
                             {.code = "paused", .level = FINDING_RISK}};
    json_auto_t *document = NULL;
    const json_t *events, *began;

    (void)state;
    judgement = (struct judgement){.list = list, .nr = LENGTH_OF(list)};
    run_for(125, 10, NULL);
    judgement = (struct judgement){0};
    document = ask("/samples", NULL);
    events = json_object_get(document, "events");
    assert_int_equal(json_array_size(events), 2); /* after the agent's start */
    began = json_object_get(json_array_get(events, 1), "began");
    assert_string_equal(member_text(began, "code"), "application_failing");
    assert_string_equal(member_text(began, "level"), "risk");
}

/* The disk loses 10 MB an hour. For two hours it also holds a large temporary file. */
static void test_the_disk_forecast(void **state)
{
    json_auto_t *early = NULL, *late = NULL;
    struct reply reply;

    (void)state;
    for (uint64_t hour = 0; hour <= 12; hour++) {
        uint64_t free_mb = 1120 - 10 * hour - (hour == 9 || hour == 10 ? 500 : 0);

        rig.agent.self.volumes[VOLUME_DATA] = (struct volume){.size = 2000 * MB, .free = free_mb * MB};
        rig.now_ms += 3600000;
        rig.wall_us = (START_S + hour * 3600) * 1000000;
        run_for(65, 0, NULL);
        if (hour == 2)
            early = ask("/activity", NULL);
    }
    late = ask("/activity", NULL);
    assert_int_equal(member_count(json_object_get(early, "disk"), "free_bytes"), 1100 * MB);
    assert_null(json_given(json_object_get(early, "disk"), "bytes_per_hour"));
    assert_int_equal(member_count(json_object_get(late, "disk"), "full_in_seconds"), 100 * 3600);
    rig_ask(&rig, "GET", "/metrics", NULL, NULL, &reply);
    assert_non_null(
        strstr(reply_body_text(&reply), "\npgquorum_disk_full_in_seconds{scope=\"batman\",name=\"n0\"} 360000\n"));
    assert_non_null(
        strstr(reply_body_text(&reply), "\npgquorum_disk_free_bytes{scope=\"batman\",name=\"n0\"} 1048576000\n"));
    reply_close(&reply);
}

static void test_off(void **state)
{
    (void)state;
    rig_set_config(&rig, "{\"activity_history\": \"off\"}");
    run_three_minutes();
    assert_int_equal(rig_code(&rig, "GET", "/samples"), 404);
    assert_int_not_equal(access(path, F_OK), 0);
}

static void test_bad_requests(void **state)
{
    static const char *const refused[] = {"/samples?since=yesterday", "/samples?step=0", "/samples?since=5&until=5",
                                          "/samples?until=-1", "/samples?until=99999999999999999999"};
    json_auto_t *all = ask("/samples?since=0&step=1", NULL);

    (void)state;
    EACH_OF(refused, LENGTH_OF(refused), query) {
        assert_int_equal(rig_code(&rig, "GET", *query), 400);
    }
    assert_int_equal(rig_code(&rig, "GET", "/samples?member=nobody"), 404);
    assert_in_range(json_array_size(json_object_get(json_object_get(all, "figures"), "primary")), 360, 362);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_it_outlives_the_agent),
        TEST(test_a_long_step_shows_its_worst_minute),
        TEST(test_damage_costs_only_its_minutes),
        TEST(test_writing_resumes_after_an_error),
        TEST(test_a_wrong_clock_leaves_the_other_minutes),
        TEST(test_a_jumping_clock_causes_no_more_writes),
        TEST(test_statements_need_the_login_and_have_no_values),
        TEST(test_a_crowded_minute_keeps_what_matters),
        TEST(test_routine_errors_leave_room_for_a_rarer_one),
        TEST(test_an_urgent_risk_is_an_event_once),
        TEST(test_the_disk_forecast),
        TEST(test_off),
        TEST(test_bad_requests),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
