/* Which errors belong to a failing application (agent/findings/applications.c and application_failure.c). */

#include "judge_scene.h"
#include "pgquorum/agent/findings/applications.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#define FAILING "application_failing"

static struct application_watch watch;

/* A server with the database shop, which the role shop owns. */
static struct server {
    uint64_t now_ms;
    int commits, rollbacks, rows, sessions, shop_version, rules;
    bool standby, old; /* old: before PostgreSQL 15 */
    const char *prefix, *destination, *message;
} server;

/* What happens between two samples. */
struct story {
    bool writes, reads, logins, rolls_back;
    bool commits_slowly;                    /* a transaction that the last sample has seen open */
    bool forged;                            /* the error is only in the log */
    const char *pool;                       /* the role of a session that stays open */
    const char *role, *severity, *sqlstate; /* of an error in each second */
    const char *statement[2];               /* the lines of the statement that fails, if the log has them */
};

#define FAILS(state) .role = "shop", .severity = "ERROR", .sqlstate = (state)
#define WRITE_FAILS(state) FAILS(state), .statement = {"INSERT INTO t VALUES (1)"}
#define READ_FAILS(state) FAILS(state), .statement = {"SELECT v FROM t"}
#define REFUSED(name, state) .role = (name), .severity = "FATAL", .sqlstate = (state)
#define GOES_ON(seconds, ...) goes_on(seconds, (struct story){__VA_ARGS__})

static void log_error_of(const char *role, const char *severity, const char *sqlstate)
{
    const char *message = server.message != NULL ? server.message : "card 4111";
    char line[200];

    snprintf(line, sizeof(line), "2027-01-01 10:00:00.000 UTC [7] %s %s@shop %s:  %s", sqlstate, role, severity,
             message);
    application_watch_log(&watch, line, server.now_ms);
}

static void log_statement(const char *const lines[2])
{
    char line[200];

    snprintf(line, sizeof(line), "2027-01-01 10:00:00.000 UTC [7] 42703 shop@shop STATEMENT:  %s", lines[0]);
    application_watch_log(&watch, line, server.now_ms);
    if (lines[1] != NULL)
        application_watch_log(&watch, lines[1], server.now_ms);
}

static void sample(const struct story *story)
{
    json_t *database = json_pack("{s:s, s:s}", "name", "shop", "owner", "shop");
    json_auto_t *answer =
        json_pack("{s:b, s:b, s:s, s:s, s:o, s:[o], s:[{s:s, s:i}, {s:s, s:i, s:b}]}", "primary", !server.standby,
                  "committed", story->writes, "prefix", server.prefix, "destination", server.destination, "rules",
                  json_sprintf("%d", server.rules), "databases", database, "roles", "name", "shop", "version",
                  server.shop_version, "name", "former", "version", server.shop_version, "retired", true);

    json_add(answer, "day", json_integer(20000 + (json_int_t)(server.now_ms / 86400000)));
    json_add_true(database, "committed", story->commits_slowly);
    if (!server.old) {
        json_add(database, "commits", json_integer(server.commits + server.sessions)); /* a login commits too */
        json_add(database, "rollbacks", json_integer(server.rollbacks));
        json_add(database, "rows", json_integer(server.rows));
        json_add(database, "sessions", json_integer(server.sessions));
    }
    if (story->pool != NULL)
        json_add(answer, "sessions",
                 json_pack("[{s:s, s:s, s:i}]", "database", "shop", "role", story->pool, "start", 1));
    application_watch_advance(&watch, answer, true, server.now_ms);
    application_watch_remember(&watch);
}

static void goes_on(unsigned seconds, struct story story)
{
    for (unsigned i = 1; i <= seconds; i++) {
        server.now_ms += 1000;
        server.rows += story.writes || story.rolls_back;
        server.sessions += story.logins + (server.now_ms % 120000 == 0); /* the agent's trial */
        server.commits += story.writes || story.reads;
        server.commits += server.now_ms % 60000 == 10000 || server.now_ms % 120000 == 0; /* autovacuum, the trial */
        server.rollbacks += story.sqlstate != NULL && story.severity[0] == 'E' && !story.forged;
        if (story.sqlstate != NULL)
            log_error_of(story.role, story.severity, story.sqlstate);
        if (story.statement[0] != NULL)
            log_statement(story.statement);
        if (i % 5 == 0)
            sample(&story);
    }
}

/* The agent has watched an idle database for two hours. */
static struct judge_scene *watching(void **state)
{
    struct judge_scene *t = *state;

    memset(&watch, 0, sizeof(watch));
    server = (struct server){.prefix = "%m [%p] %q%e %u@%d ", .destination = "stderr"};
    t->scene.pg.application_watch = &watch;
    t->scene.pg.run = PG_RUN_UP;
    t->scene.dynconf.alarm_failing_after_ms = 120000;
    GOES_ON(7200, .writes = false);
    return t;
}

static void expect_at_most_a_note(struct judge_scene *t)
{
    const struct finding *f = judgement_find(judged(t), FAILING, NULL);

    if (f != NULL && f->level > FINDING_NOTE)
        fail_msg("%s", f->what);
}

/* The new watch has only the history, as after a restart of the agent, or on another member. */
static void watch_anew(void)
{
    text_auto *text = application_watch_text(&watch);
    json_auto_t *published = json_from_text(text);

    memset(&watch, 0, sizeof(watch));
    error_history_merge(&watch.history, json_object_get(published, "history"));
}

static void failing_writes_are_wrong_until_writes_succeed(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(30, .writes = true, .logins = true);
    for (int round = 0; round < 4; round++) {
        GOES_ON(115, .logins = true, .rolls_back = true, FAILS("2200H"));
        expect_none(t, FAILING);
        GOES_ON(10, .logins = true, .rolls_back = true, FAILS("2200H"));
        expect(t, FAILING, "n3", FINDING_WRONG, "database shop has had errors and no committed write");
        GOES_ON(10, .writes = true, .logins = true);
        expect_none(t, FAILING);
    }
}

static void only_the_quote_has_the_message(void **state)
{
    struct judge_scene *t = watching(state);
    const struct finding *f;
    json_auto_t *public = NULL;
    text_auto *text = NULL;

    GOES_ON(10, .writes = true);
    GOES_ON(125, WRITE_FAILS("22P02"));
    f = expect(t, FAILING, "n3", FINDING_WRONG, "a value is invalid (SQLSTATE 22P02)");
    assert_string_equal(f->quote, "PostgreSQL tells role shop: card 4111");
    public = finding_json(f);
    text = json_dumps(public, 0);
    assert_null(strstr(text, "4111"));
}

static void it_needs_no_key_and_can_be_off(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(10, .writes = true);
    GOES_ON(125, WRITE_FAILS("42501"));
    expect(t, FAILING, "n3", FINDING_WRONG, "a privilege is missing");
    t->scene.dynconf.alarm_failing_after_ms = 0;
    expect_none(t, FAILING);
}

static void autovacuum_hides_nothing_and_a_stopped_application_is_no_finding(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(60, .writes = true);
    GOES_ON(55, .rolls_back = true, WRITE_FAILS("42703"));
    GOES_ON(5, .writes = true, WRITE_FAILS("42703"));
    GOES_ON(65, .rolls_back = true, WRITE_FAILS("42703"));
    expect(t, FAILING, "n3", FINDING_WRONG, "");
    GOES_ON(7200, WRITE_FAILS("42703"));
    expect(t, FAILING, "n3", FINDING_WRONG, "");
    GOES_ON(75, .writes = false);
    expect_none(t, FAILING);
}

static void routine_errors_and_background_noise_are_harmless(void **state)
{
    static const char *const routine[] = {"23505", "40001", "40P01", "25P02", "55P03"};
    struct judge_scene *t = watching(state);

    GOES_ON(300, WRITE_FAILS("42501")); /* it has never written */
    expect_at_most_a_note(t);
    GOES_ON(75, .writes = true);
    for (size_t i = 0; i < LENGTH_OF(routine); i++) {
        GOES_ON(10, .writes = true);
        GOES_ON(300, WRITE_FAILS(routine[i]));
        expect_none(t, FAILING);
    }
    GOES_ON(180, .writes = true, FAILS("22012"));
    expect(t, FAILING, "n3", FINDING_NOTE, "failing queries");
    GOES_ON(300, FAILS("22012"));
    expect_at_most_a_note(t);
}

static void a_failing_query_among_good_ones_is_harmless_where_writes_are_rare(void **state)
{
    static const char *const sqlstates[] = {"42601", "22012", "P0001", "57014"};
    struct judge_scene *t = watching(state);

    for (size_t i = 0; i < LENGTH_OF(sqlstates); i++) {
        GOES_ON(40, .writes = true);
        for (int round = 0; round < 30; round++) {
            GOES_ON(10, .reads = true, FAILS(sqlstates[i]), .statement = {"SELECT updated_at", "\tFROM last_update"});
            expect_at_most_a_note(t);
        }
    }
    GOES_ON(180, FAILS("22P02"), .statement = {"SELECT v FROM pg_stat_activity WHERE query LIKE 'UPDATE%'"});
    expect_at_most_a_note(t);
}

static void a_new_read_that_does_not_fit_the_schema_is_a_risk(void **state)
{
    struct judge_scene *t = watching(state);
    const struct finding *f;

    GOES_ON(25, .writes = true);
    GOES_ON(130, .writes = true, .forged = true, FAILS("42703"));
    expect_none(t, FAILING);
    GOES_ON(115, .writes = true, READ_FAILS("42P01"));
    expect_none(t, FAILING);
    GOES_ON(10, .writes = true, READ_FAILS("42P01"));
    f = expect(t, FAILING, "n3", FINDING_RISK, "failing queries");
    assert_int_not_equal(f->alarm_after_s, 0);
    assert_non_null(strstr(f->advice, "restore find"));
    for (int restart = 0; restart < 5; restart++) {
        watch_anew();
        GOES_ON(300, .writes = true, READ_FAILS("42P01"));
        expect(t, FAILING, "n3", FINDING_RISK, "failing queries");
    }
}

static void so_it_is_for_an_application_that_only_reads(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(180, .reads = true, .pool = "shop");
    GOES_ON(125, .pool = "shop", READ_FAILS("42501"));
    expect(t, FAILING, "n3", FINDING_RISK, "a privilege is missing");
}

static void so_it_is_for_a_pool_whose_rollbacks_are_not_counted(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(25, .writes = true, .pool = "shop");
    GOES_ON(125, .writes = true, .pool = "shop", .forged = true, READ_FAILS("42P01"));
    assert_string_equal(expect(t, FAILING, "n3", FINDING_RISK, "failing queries")->quote, "");
}

static void a_tools_old_error_stays_a_note_after_a_restart(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(5, .writes = true);
    for (int restart = 0; restart < 3; restart++) {
        GOES_ON(300, .pool = "shop", .forged = restart == 0, READ_FAILS("42703"));
        expect_at_most_a_note(t);
        watch_anew();
    }
}

static void and_after_an_upgrade_from_a_history_without_reads(void **state)
{
    struct judge_scene *t = watching(state);

    memset(&watch, 0, sizeof(watch));
    watch.history.begun = true;
    for (int restart = 0; restart < 3; restart++) {
        GOES_ON(300, .writes = true, READ_FAILS("42703"));
        expect(t, FAILING, "n3", FINDING_NOTE, "failing queries");
        watch_anew();
    }
}

static void a_commit_that_no_counter_shows_is_a_write(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(30, .writes = true);
    GOES_ON(125, .commits_slowly = true, FAILS("23503"));
    expect(t, FAILING, "n3", FINDING_RISK, "failing writes");
}

static void a_failing_write_is_wrong_although_reads_succeed(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(10, .writes = true);
    GOES_ON(125, .reads = true, FAILS("42703"), .statement = {"/* orders */", "\tInsert into t (v) values (1)"});
    expect(t, FAILING, "n3", FINDING_WRONG, "a column does not exist");
}

static void only_writes_that_wait_in_vain_for_a_lock_are_wrong(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(10, .writes = true);
    server.message = "could not obtain lock on row in relation \"t\"";
    GOES_ON(125, FAILS("55P03"), .statement = {"SELECT * FROM t FOR UPDATE NOWAIT"});
    expect_none(t, FAILING);
    GOES_ON(120, .writes = true);
    server.message = "canceling statement due to lock timeout";
    GOES_ON(125, FAILS("55P03"), .statement = {"ALTER TABLE t ADD v int"});
    expect_none(t, FAILING);
    GOES_ON(120, .writes = true);
    GOES_ON(125, FAILS("55P03"), .statement = {"UPDATE t SET v = 1"});
    expect(t, FAILING, "n3", FINDING_WRONG, "a lock was not available");
}

static void a_failing_query_is_wrong_only_if_steady_writes_end(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(10, .writes = true);
    GOES_ON(125, .logins = true, FAILS("42703"), .statement = {"SELECT v FROM t"});
    expect(t, FAILING, "n3", FINDING_NOTE, "a column does not exist");
    GOES_ON(660, .writes = true);
    expect_none(t, FAILING);
    GOES_ON(125, .reads = true, FAILS("42703"), .statement = {"SELECT v FROM t"});
    expect(t, FAILING, "n3", FINDING_WRONG, "a column does not exist");
}

static void refused_logins_of_short_sessions(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(10, .logins = true);
    GOES_ON(125, REFUSED("shop", "28P01")); /* a stranger, in a quiet minute */
    assert_string_equal(expect(t, FAILING, "n3", FINDING_NOTE, "refused logins")->quote, "");
    GOES_ON(120, .logins = true);
    GOES_ON(125, REFUSED("shop", "28P01"));
    expect(t, FAILING, "n3", FINDING_RISK, "refused logins");
    GOES_ON(120, .logins = true, REFUSED("shop", "28P01")); /* the stranger does not hide what follows */
    server.shop_version++;
    GOES_ON(5, .logins = true);
    GOES_ON(125, REFUSED("shop", "28P01"));
    expect(t, FAILING, "n3", FINDING_WRONG, "no login");
    GOES_ON(600, REFUSED("shop", "28P01"));
    expect(t, FAILING, "n3", FINDING_WRONG, "no login");
    GOES_ON(5, .logins = true);
    expect_none(t, FAILING);
}

static void a_pool_that_lives_on_needs_a_cause(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(10, .writes = true, .pool = "shop");
    server.rules++;
    GOES_ON(300, .writes = true, .pool = "shop", REFUSED("shop", "28P01"));
    expect_none(t, FAILING);
    GOES_ON(125, .writes = true, .pool = "shop", REFUSED("shop", "28000"));
    expect(t, FAILING, "n3", FINDING_RISK, "pg_hba.conf does not admit");
    GOES_ON(75, .writes = true, .pool = "shop");
    server.shop_version++;
    GOES_ON(125, .writes = true, .pool = "shop", REFUSED("shop", "28P01"));
    expect(t, FAILING, "n3", FINDING_WRONG, "the password is wrong");
}

static void strangers_and_retired_roles_are_harmless(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(300, REFUSED("shop", "28P01")); /* only the agent's trials have logged in */
    expect_none(t, FAILING);
    GOES_ON(75, .writes = true, .pool = "former");
    server.shop_version++;
    GOES_ON(300, .pool = "shop", REFUSED("former", "28000"));
    expect_none(t, FAILING);
    GOES_ON(300, REFUSED("admin", "28P01"));
    expect_none(t, FAILING);
    GOES_ON(180, .logins = true, REFUSED("shop", "28P01"));
    expect_none(t, FAILING);
    GOES_ON(300, REFUSED("shop", "28P01")); /* the application was switched off */
    expect_none(t, FAILING);
}

static void a_person_who_mistypes_is_harmless(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(10, .writes = true, .logins = true);
    for (int i = 0; i < 6; i++) {
        log_error_of("shop", "FATAL", "28P01");
        GOES_ON(30, .writes = false);
        expect_none(t, FAILING);
    }
}

static void a_scanner_displaces_no_count(void **state)
{
    struct judge_scene *t = watching(state);
    text_auto *text = NULL;
    char role[NAME_LEN];

    GOES_ON(10, .logins = true);
    server.shop_version++;
    for (int round = 0; round < 25; round++) {
        GOES_ON(5, REFUSED("shop", "28P01"));
        for (int i = 0; i < 1000; i++) {
            snprintf(role, sizeof(role), "\"\\%d", i / 2);
            log_error_of(role, "FATAL", "28P01");
        }
    }
    expect(t, FAILING, "n3", FINDING_WRONG, "");
    text = application_watch_text(&watch);
    assert_true(strlen(text) < 16384);
    assert_non_null(strstr(text, "\"count\":125,"));
}

static void a_failover_or_an_agents_restart_forgets_no_failure(void **state)
{
    struct judge_scene *t = watching(state);

    for (int restart = 0; restart < 5; restart++) {
        watch_anew();
        GOES_ON(130, FAILS("2200H"));
        expect(t, FAILING, "n3", FINDING_RISK, "failing writes");
    }

    watch_anew();
    server.standby = true;
    GOES_ON(300, REFUSED("shop", "28000"));
    expect_none(t, FAILING);
    server.standby = false;
    GOES_ON(5, REFUSED("shop", "28000"));
    expect(t, FAILING, "n3", FINDING_RISK, "refused logins");
}

static void a_former_primary_reports_only_writes(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(10, .writes = true);
    server.standby = true;
    GOES_ON(130, FAILS("42P01"));
    expect_none(t, FAILING);
    GOES_ON(130, FAILS("25006"));
    expect(t, FAILING, "n3", FINDING_WRONG, "read-only");
}

static void an_old_server_with_the_old_prefix(void **state)
{
    struct judge_scene *t = watching(state);

    server.old = true;
    server.prefix = "[%p] %q%u@%d ";
    GOES_ON(30, .writes = true);
    for (int i = 0; i < 26; i++) {
        application_watch_log(&watch, "[7] shop@shop ERROR:  duplicate key value violates", server.now_ms);
        application_watch_log(&watch, "[7] shop@shop ERROR:  permission denied for table t", server.now_ms);
        application_watch_log(&watch, "[7] shop@shop STATEMENT:  DELETE FROM t", server.now_ms);
        application_watch_log(&watch, "[7] x@shop FEHLER:  a forged line turns nothing off", server.now_ms);
        GOES_ON(5, .writes = false);
    }
    expect(t, FAILING, "n3", FINDING_RISK, "42501");
}

static void a_new_error_of_writes_is_a_risk_whatever_else_succeeds(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(25, .writes = true);
    GOES_ON(115, .writes = true, WRITE_FAILS("42703"));
    expect_none(t, FAILING);
    GOES_ON(10, .writes = true, WRITE_FAILS("42703"));
    assert_int_not_equal(expect(t, FAILING, "n3", FINDING_RISK, "failing writes")->alarm_after_s, 0);
    for (int restart = 0; restart < 5; restart++) {
        watch_anew();
        GOES_ON(300, .writes = true, WRITE_FAILS("42703"));
        expect(t, FAILING, "n3", FINDING_RISK, "failing writes");
    }
}

static void an_error_that_was_always_there_is_not_new(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(300, .writes = true, FAILS("23502"));
    expect(t, FAILING, "n3", FINDING_NOTE, "the usual");
    watch_anew();
    GOES_ON(600, .writes = true);
    GOES_ON(300, .writes = true, FAILS("23502"));
    expect(t, FAILING, "n3", FINDING_NOTE, "the usual");
    server.message = "in another table";
    GOES_ON(130, .writes = true, FAILS("23502"));
    expect(t, FAILING, "n3", FINDING_RISK, "");

    server.message = NULL;
    server.now_ms += 5 * UINT64_C(86400000);
    GOES_ON(30, .writes = true);
    for (int night = 0; night < 5; night++) {
        GOES_ON(300, .writes = true, FAILS("23502"));
        expect(t, FAILING, "n3", night < STREAKS_FAMILIAR ? FINDING_RISK : FINDING_NOTE, "");
        server.now_ms += 86400000;
        GOES_ON(30, .writes = true);
    }
    GOES_ON(660, .writes = true);
    GOES_ON(125, FAILS("23502"));
    expect(t, FAILING, "n3", FINDING_WRONG, "");
}

static void forged_lines_are_never_wrong_nor_quoted(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(660, .writes = true);
    GOES_ON(125, .reads = true, .forged = true, FAILS("XX001"));
    expect_none(t, FAILING);
    for (int round = 0; round <= STREAKS_FAMILIAR; round++) {
        GOES_ON(660, .writes = true);
        GOES_ON(125, .forged = true, FAILS("23502"));
        assert_string_equal(expect(t, FAILING, "n3", FINDING_RISK, "")->quote, "");
        GOES_ON(125, .writes = true, .forged = true, FAILS("23502"));
    }
}

static void an_old_server_confirms_nothing(void **state)
{
    struct judge_scene *t = watching(state);

    server.old = true;
    GOES_ON(660, .writes = true);
    GOES_ON(125, .reads = true, FAILS("42P01"), .statement = {"SELECT * FROM pg_stat_io"});
    expect(t, FAILING, "n3", FINDING_NOTE, "failing queries");
}

/* Each second, the first `failing` of 300 databases that are being written have an error. The last may have another. */
static void many_go_on(unsigned seconds, unsigned failing, const char *of_last)
{
    char line[200];

    for (unsigned i = 1; i <= seconds; i++) {
        json_auto_t *answer = json_pack("{s:b, s:b, s:s, s:s, s:[]}", "primary", true, "committed", true, "prefix",
                                        "%e %u@%d ", "destination", "stderr", "databases");

        server.now_ms += 1000;
        for (unsigned db = 0; db < 300; db++) {
            snprintf(line, sizeof(line), "%s app@db%u ERROR:  no", db < failing ? "23502" : of_last, db);
            if (db < failing || (db == 299 && of_last[0] != '\0'))
                application_watch_log(&watch, line, server.now_ms);
            json_array_append_new(json_object_get(answer, "databases"),
                                  json_pack("{s:o}", "name", json_sprintf("db%u", db)));
        }
        if (i % 5 == 0)
            application_watch_advance(&watch, answer, true, server.now_ms);
    }
}

static void one_cause_in_many_databases_hides_no_other(void **state)
{
    struct judge_scene *t = watching(state);
    unsigned count = 0;

    many_go_on(30, 0, "");
    many_go_on(130, 299, "");
    judged(t);
    EACH_OF(t->j.list, t->j.nr, f)
        count += strcmp(f->code, FAILING) == 0;
    assert_int_equal(count, FINDINGS_OF_ONE_CAUSE + 1);
    many_go_on(130, 299, "23514");
    assert_non_null(judgement_find_about(judged(t), FAILING, "n3", "database db0, SQLSTATE 23502"));
    assert_non_null(judgement_find_about(judged(t), FAILING, "n3", "database db299, SQLSTATE 23514"));
}

/* The primary n0 publishes the watch, and has found the shop read-only beside other databases. */
static void expect_read_only(struct judge_scene *t, enum finding_level level)
{
    strcpy(t->s[0].name, "n0");
    text_replace(&t->s[0].applications, application_watch_text(&watch));
    text_replace(&t->s[0].trials, strdup("{\"writes\": {\"result\": {\"refused\": {\"cause\": \"database_read_only\","
                                         " \"database\": \"shop\", \"name\": \"shop\"}}}}"));
    assert_int_equal(expect(t, "read_only", "n0", level, "database shop")->alarm_after_s != 0, level == FINDING_RISK);
}

/* libpq gives up a read-only session by itself, so the log has no error. */
static void a_read_only_database_is_a_risk_while_its_writers_keep_coming(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(60, .writes = true, .logins = true); /* an archive is loaded, and then read */
    GOES_ON(900, .reads = true, .logins = true);
    expect_read_only(t, FINDING_NOTE);

    GOES_ON(660, .writes = true, .pool = "shop");
    expect_read_only(t, FINDING_RISK);
    GOES_ON(7200, .logins = true);
    expect_read_only(t, FINDING_RISK);
    t->scene.dynconf.read_only_intended = true;
    expect_read_only(t, FINDING_NOTE);
    t->scene.dynconf.read_only_intended = false;

    GOES_ON(90, .writes = false); /* the application is switched off, and readers come later */
    expect_read_only(t, FINDING_NOTE);
    GOES_ON(300, .reads = true, .logins = true);
    expect_read_only(t, FINDING_NOTE);
}

static void it_says_what_is_not_watched(void **state)
{
    struct judge_scene *t = watching(state);

    GOES_ON(10, .writes = true);
    expect_none(t, "not_tried");
    server.prefix = "[%p] %q%u@%d ";
    GOES_ON(5, .writes = true);
    application_watch_log(&watch, "[7] shop@shop FEHLER:  keine Berechtigung", server.now_ms);
    GOES_ON(5, .writes = true);
    expect(t, "not_tried", "n3", FINDING_NOTE, "not in English");
    server.prefix = "%m [%p] ";
    GOES_ON(5, .writes = true);
    expect(t, "not_tried", "n3", FINDING_NOTE, "not watched: log_line_prefix lacks the role");
    server.destination = "syslog";
    GOES_ON(5, .writes = true);
    expect(t, "not_tried", "n3", FINDING_NOTE, "not watched: log_destination");
}

static void errors_of_own_sessions_are_not_counted(void **state)
{
    static const char *const lines[] = {
        "2027-01-01 10:00:00.000 UTC [7] 57P01 pgquorum@postgres FATAL:  terminating connection",
        "2027-01-01 10:00:00.000 UTC,\"pgquorum\",\"postgres\",7,\"\",a.7,1,\"\",b,3/0,0,FATAL,57P01,\"terminating\"",
        ("{\"timestamp\":\"\",\"user\":\"pgquorum\",\"dbname\":\"postgres\",\"pid\":7,\"error_severity\":\"FATAL\","
         "\"state_code\":\"57P01\",\"message\":\"terminating\"}"),
    };

    (void)watching(state);
    watch.own_pids[0] = 7;
    for (size_t i = 0; i < 3; i++)
        application_watch_log(&watch, lines[i], server.now_ms);
    assert_int_equal(watch.errors_nr, 0);
    watch.own_pids[0] = 8; /* somebody else uses the role */
    for (size_t i = 0; i < 3; i++)
        application_watch_log(&watch, lines[i], server.now_ms);
    assert_int_equal(watch.errors[0].count, 3);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        JUDGE_TEST(failing_writes_are_wrong_until_writes_succeed),
        JUDGE_TEST(only_the_quote_has_the_message),
        JUDGE_TEST(it_needs_no_key_and_can_be_off),
        JUDGE_TEST(autovacuum_hides_nothing_and_a_stopped_application_is_no_finding),
        JUDGE_TEST(routine_errors_and_background_noise_are_harmless),
        JUDGE_TEST(a_failing_query_among_good_ones_is_harmless_where_writes_are_rare),
        JUDGE_TEST(a_new_read_that_does_not_fit_the_schema_is_a_risk),
        JUDGE_TEST(so_it_is_for_an_application_that_only_reads),
        JUDGE_TEST(so_it_is_for_a_pool_whose_rollbacks_are_not_counted),
        JUDGE_TEST(a_tools_old_error_stays_a_note_after_a_restart),
        JUDGE_TEST(and_after_an_upgrade_from_a_history_without_reads),
        JUDGE_TEST(a_commit_that_no_counter_shows_is_a_write),
        JUDGE_TEST(a_failing_write_is_wrong_although_reads_succeed),
        JUDGE_TEST(only_writes_that_wait_in_vain_for_a_lock_are_wrong),
        JUDGE_TEST(a_failing_query_is_wrong_only_if_steady_writes_end),
        JUDGE_TEST(refused_logins_of_short_sessions),
        JUDGE_TEST(a_pool_that_lives_on_needs_a_cause),
        JUDGE_TEST(strangers_and_retired_roles_are_harmless),
        JUDGE_TEST(a_person_who_mistypes_is_harmless),
        JUDGE_TEST(a_scanner_displaces_no_count),
        JUDGE_TEST(a_failover_or_an_agents_restart_forgets_no_failure),
        JUDGE_TEST(a_former_primary_reports_only_writes),
        JUDGE_TEST(an_old_server_with_the_old_prefix),
        JUDGE_TEST(a_new_error_of_writes_is_a_risk_whatever_else_succeeds),
        JUDGE_TEST(an_error_that_was_always_there_is_not_new),
        JUDGE_TEST(forged_lines_are_never_wrong_nor_quoted),
        JUDGE_TEST(an_old_server_confirms_nothing),
        JUDGE_TEST(one_cause_in_many_databases_hides_no_other),
        JUDGE_TEST(a_read_only_database_is_a_risk_while_its_writers_keep_coming),
        JUDGE_TEST(it_says_what_is_not_watched),
        JUDGE_TEST(errors_of_own_sessions_are_not_counted),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
