/* Answers to callers without credentials quote no value from a local file. */

#include "http_rig.h"
#include "pgquorum/agent/conceal.h"

#include <signal.h>
#include <string.h>

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static void test_messages(void **state)
{
    static const char *const cases[][2] = {
        {"invalid value for parameter \"TimeZone\": \"Europe/Secret\"",
         "invalid value for parameter \"TimeZone\": [hidden]"},
        {"could not access file \"secret\": No such file; previous value kept for x",
         "could not access file [hidden]: No such file; previous value kept for x"},
        {"line 8: invalid IP mask \"a\" secret \"b\": unknown", "line 8: invalid IP mask [hidden]: unknown"},
        {"could not open file \"secret\": Permission denied; retrying from leader 'n1'",
         "could not open file [hidden]: Permission denied; retrying from leader 'n1'"},
        {"file \"secret\": the primary's disk is full", "file [hidden]: the primary's disk is full"},
        {"file \"a\" leader 'b' secret\": denied", "file [hidden]"},
        {"file \"a leader 'b\"\" secret' c\": denied", "file [hidden]: denied"},
        {"file \"a\", option 'b's leader 'c' secret': denied", "file [hidden]: denied"},
        {"option 'a' leader 'secret': denied", "option [hidden]: denied"},
        {"cut in \"a secr", "cut in [hidden]"},
        {"cut in \"a \"secr", "cut in [hidden]"},
        {"cut in \"a\" \" secr", "cut in [hidden]"},
        {"unrecognized option '--secret'", "unrecognized option [hidden]"},
        {"konnte nicht auf Datei »secret« zugreifen", "konnte nicht auf Datei [hidden] zugreifen"},
        {"le fichier « secret » manque", "le fichier [hidden] manque"},
        {"cannot write /var/secret: denied", "cannot write [hidden]: denied"},
        {"99999 is outside the valid range for parameter \"x\"",
         "[hidden] is outside the valid range for parameter \"x\""},
        {"reserved (500) must be less than max_connections (100)",
         "reserved ([hidden]) must be less than max_connections ([hidden])"},
        {"copy.sh ended with status 1: secret", "copy.sh ended with status 1: [hidden]"},
        {"copy.sh ended with status 1: \"a\" secret", "copy.sh ended with status 1: [hidden]"},
        {"stop pgquorum here, run 'pgquorum raft reseed', start it", NULL},
        {"run 'pgquorum reset' and 'pgquorum init'", NULL},
        {"cannot run 'pgquorum --token S3cret'", "cannot run [hidden]"},
        {"subscription \"Feed 1\" can lose rows", NULL},
        {"copy.sh ended with status 1", NULL},
        {"the leader's WAL at 0/3000 and the standbys' slots", NULL},
        {"trying to bootstrap from leader 'n1'", NULL},
        {"connection to server at \"10.0.0.1\", port 5432 failed: Connection refused", NULL},
    };
    struct buf out;

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        buf_init(&out, 1024);
        conceal_text(cases[i][0], FOR_ANYBODY, &out);
        assert_string_equal(buf_cstr(&out), cases[i][cases[i][1] != NULL]);
        buf_close(&out);
    }
}

#define AT "2030-01-01 00:00:00.000 UTC [7] "

static void expect_log(const char *line, enum log_author author, const char *shown)
{
    buf_auto out = {.max = 1024}, expected = {.max = 1024};

    conceal_log(line, author, &out);
    buf_printf(&expected, "%s\n", shown != NULL ? shown : line);
    assert_string_equal(buf_cstr(&out), buf_cstr(&expected));
}

static void test_logs_in_a_bundle(void **state)
{
    static const char *const of_others[][2] = {
        {AT "LOG:  parameter \"pgrst.jwt_secret\" changed to \"x\"",
         AT "LOG:  parameter \"pgrst.jwt_secret\" changed to [hidden]"},
        {AT "ERROR:  invalid input syntax for type integer: \"x\"",
         AT "ERROR:  invalid input syntax for type integer: [hidden]"},
        {AT "DETAIL:  Key (token)=(x) already exists.", AT "DETAIL:  [hidden]"},
        {AT "STATEMENT:  relation 4111 -- LOG:  redo", AT "STATEMENT:  [hidden]"},
        {AT "LOG:  statement: select 4111", AT "LOG:  [hidden]"},
        {AT "ERROR:  could not charge card 4111", AT "ERROR:  [hidden]"},
        {AT "LOG:  received x\n" AT "HINT:  x\n" AT "CONTEXT:  PL/pgSQL function f() line 1 at RAISE",
         AT "LOG:  [hidden]\n" AT "HINT:  [hidden]\n" AT "CONTEXT:  [hidden]"},
        {AT "LOG:  redo done\n" AT "ERROR:  could not open x\n" AT "CONTEXT:  PL/pgSQL function f() line 1 at RAISE",
         AT "LOG:  redo done\n" AT "ERROR:  [hidden]\n" AT "CONTEXT:  [hidden]"},
        {"2030-01-01 UTC,\"a\",,7,LOG,00000,\"received x\",,\"PL/pgSQL function f() line 1 at RAISE\"",
         "2030-01-01 UTC LOG:  [hidden]"},
        {"sh: 1: x: not found", "[hidden]"},
        {"\tx LOG:  redo x", "[hidden]"},
        {"2030-01-01 00:00:00 UTC,\"a\",,7,ERROR,22P02,\"syntax error at or near \"\"x\"\"\",\"x\"",
         "2030-01-01 00:00:00 UTC ERROR:  syntax error at or near [hidden]"},
        {"{\"timestamp\":\"2030-01-01 UTC\",\"error_severity\":\"LOG\",\"message\":\"redo done\",\"detail\":\"x\"}",
         "2030-01-01 UTC LOG:  redo done"},
        {AT "PANIC:  could not write to file \"pg_wal/xlogtemp.7\": No space left on device", NULL},
        {AT "FATAL:  password authentication failed for user \"app\"", NULL},
        {AT "LOG:  checkpoint complete: wrote 3 buffers (0.0%); write=0.021 s", NULL},
        {"ERROR: [082]: WAL segment 1 was not archived", NULL},
    };
    static const char *const of_agent[][2] = {
        {"INFO: post_initdb: x", "INFO: post_initdb: [hidden]"},
        {"ERROR: sh was killed by signal 6: x", "ERROR: sh was killed by signal 6: [hidden]"},
        {"{\"message\": \"invalid value \\\"x\\\"\"}", "{\"message\": \"invalid value [hidden]\"}"},
        {"ERROR: cannot write /var/lib/a: denied", NULL},
    };

    (void)state;
    EACH_OF(of_others, LENGTH_OF(of_others), each)
        expect_log((*each)[0], BY_OTHERS, (*each)[1]);
    EACH_OF(of_agent, LENGTH_OF(of_agent), each)
        expect_log((*each)[0], BY_AGENT, (*each)[1]);
}

static bool shows(struct rig *rig, const char *path, const char *headers, const char *words)
{
    struct reply reply;
    bool found;

    rig_ask(rig, "GET", path, headers, NULL, &reply);
    found = strstr(reply_body_text(&reply), words) != NULL;
    reply_close(&reply);
    return found;
}

static void test_routes(void **state)
{
    static const char *const paths[] = {"/patroni", "/health", "/cluster", "/explain"};
    static const char *const with_config[] = {"/config", "/state", "/state?key=config"};
    static const char right[] = "Authorization: Basic dTpw\r\n", wrong[] = "Authorization: Basic dTp4\r\n";
    char user[] = "u", password[] = "p", network[] = "10.0.0.0/8", *allowed[] = {network};
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig.config.restapi.username = user;
    rig.config.restapi.password = password;
    rig.agent.reason = "could not access file \"secret\"";
    snprintf(rig.statuses[0].config_refused, REASON_LEN, "%s", rig.agent.reason);
    snprintf(rig.statuses[0].reason, REASON_LEN, "%s", rig.agent.reason);
    rig_start(&rig);
    rig_set_config(&rig, "{\"postgresql\": {\"parameters\": {\"archive_command\": \"cp %p /archive\"}}}");
    for (size_t i = 0; i < sizeof(paths) / sizeof(paths[0]); i++) {
        assert_true(shows(&rig, paths[i], right, "secret"));
        assert_true(shows(&rig, paths[i], NULL, "could not access file [hidden]"));
        assert_false(shows(&rig, paths[i], NULL, "secret"));
        assert_false(shows(&rig, paths[i], wrong, "secret"));
    }
    for (size_t i = 0; i < LENGTH_OF(with_config); i++) {
        assert_true(shows(&rig, with_config[i], right, "cp %p /archive"));
        assert_true(shows(&rig, with_config[i], NULL, "\"archive_command\": \"[hidden]\""));
        assert_false(shows(&rig, with_config[i], wrong, "cp %p"));
    }
    rig.config.restapi.allowlist = (struct config_list){.items = allowed, .n = 1};
    http_reconfigure(rig.http, &rig.config);
    assert_false(shows(&rig, "/patroni", right, "secret"));
    assert_false(shows(&rig, "/config", right, "cp %p"));
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_messages), cmocka_unit_test(test_routes),
                                       cmocka_unit_test(test_logs_in_a_bundle)};

    signal(SIGPIPE, SIG_IGN); /* as the program does */
    return cmocka_run_group_tests(tests, NULL, NULL);
}
