#include "pgquorum/pgdata/server_log.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { POSTMASTER = 40 };

static const struct {
    const char *log, *fatal;
} cases[] = {
    {"", NULL},
    {"FATAL:  command \"getkey --token=SECRET\" failed", "FATAL: command \"getkey ..."},
    {"FATAL:  command \"\"/bin/getkey\" SECRET\" failed", "FATAL: command "},
    {"FATAL:  Befehl »KEY=SECRET getkey« fehlgeschlagen", "FATAL: Befehl »KEY ..."},
    {"[41] FATAL:  the database system is starting up\n[40] LOG:  shut down\n", NULL},
    {"[40] FATAL:  could not load pg_hba.conf\n", "FATAL: could not load pg_hba.conf"},
    {"[40] FATAL:  no memory\n[41] app40@db_40 FATAL:  no such role\n", "FATAL: no memory"},
    {"PANIC:  no checkpoint\nFATAL:  the database system is starting up", "PANIC: no checkpoint"},
    {"10:00:39.001 [42] PANIK:  kein Checkpoint\n"
     "10:42:40.042 [43] FATAL:  das Datenbanksystem startet\n"
     "10:42:41.000 [40] LOG:  Startprozess (PID 42) wurde von Signal 6 beendet\n",
     "PANIK: kein Checkpoint"},
    {"[40] FATAL:  no memory\n[41] 40P01 40@db FATAL:  no such role\n", "FATAL: no memory"},
    {"[40] ВАЖНО:  нет файла\n", "ВАЖНО: нет файла"},
    {"t,,,40,,0,FATAL,F0000,\"file \"\"a\"\", b\",,\"hint\"\n", "FATAL: file \"a\", b"},
    {"{\"pid\":40,\"error_severity\":\"FATAL\",\"message\":\"file \\\"a\\\"\",\"hint\":\"b\"}\n", "FATAL: file \"a\""},
};

static void test_formats_and_languages(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        char fatal[REASON_LEN];

        assert_int_equal(server_log_fatal(cases[i].log, POSTMASTER, fatal), cases[i].fatal != NULL);
        if (cases[i].fatal != NULL)
            assert_string_equal(fatal, cases[i].fatal);
    }
}

static void test_start_without_a_fatal_line(void **state)
{
    char words[REASON_LEN];

    (void)state;
    assert_false(server_log_last_words("[40] LOG:  starting\n\tmore\n", words));
    assert_true(server_log_last_words("postgres: error while loading shared libraries: libicu.so\n", words));
    assert_string_equal(words, "postgres: error while loading shared libraries: libicu.so");
    assert_true(server_log_last_words("[40] LOG:  startup process (PID 41) was terminated by signal 11\nx", words));
    assert_string_equal(words, "startup process (PID 41) was terminated by signal 11");
}

static void test_every_truncation(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        for (size_t len = 0; len < strlen(cases[i].log); len++) {
            char *log = strndup(cases[i].log, len), fatal[REASON_LEN];

            if (server_log_fatal(log, POSTMASTER, fatal))
                assert_in_range(strlen(fatal), strlen("FATAL: "), len);
            free(log);
        }
    }
}

static void test_long_line(void **state)
{
    char log[8192] = "FATAL:  ", fatal[REASON_LEN];

    (void)state;
    memset(log + strlen(log), 'x', 8000);
    assert_true(server_log_fatal(log, POSTMASTER, fatal));
    assert_int_equal(strlen(fatal), REASON_LEN - 1);
}

static void test_streaming_errors(void **state)
{
    static const struct {
        const char *log, *error;
    } logs[] = {
        {"[7] FATAL:  could not connect to the primary server: connection to server at \"db1\", port 5432 failed: "
         "FATAL:  password authentication failed for user \"SECRET\"\n\tpassword retrieved from file \"/SECRET\"\n"
         "[8] FATAL:  the database system is starting up\n",
         "FATAL: could not connect to the primary server: connection to server at \"...\", port 5432 failed: FATAL:  "
         "password authentication failed for user \"...\""},
        {"FATAL:  could not start WAL streaming: older\nFATAL:  could not receive data from WAL stream: ERROR:  newer",
         "FATAL: could not receive data from WAL stream: ERROR:  newer"},
        {"2026-01-01,,,7,FATAL,XX000,\"could not start WAL streaming: ERROR:  replication slot \"\"n2\"\" does not "
         "exist\",,",
         "FATAL: could not start WAL streaming: ERROR:  replication slot \"...\" does not exist"},
        {"{\"error_severity\":\"FATAL\",\"message\":\"streaming replication receiver \\\"n2\\\" could not connect\"}",
         "FATAL: streaming replication receiver \"...\" could not connect"},
        {"FATAL:  invalid connection string syntax: missing \"=\" after \"SECRET",
         "FATAL: invalid connection string syntax: missing \"...\" after \"...\""},
        {"FATAL:  could not create file \"pg_wal/xlogtemp.7\": Permission denied",
         "FATAL: could not create file \"...\": Permission denied"},
        {"FATAL:  password authentication failed for user \"could not start WAL streaming\"", NULL},
        {"FATAL:  terminating walreceiver process due to administrator command", NULL},
    };
    char error[REASON_LEN], quotes[2048] = "";

    (void)state;
    for (size_t i = 0; i < sizeof(logs) / sizeof(logs[0]); i++) {
        assert_int_equal(server_log_streaming_error(logs[i].log, error), logs[i].error != NULL);
        if (logs[i].error != NULL)
            assert_string_equal(error, logs[i].error);
    }
    assert_true(server_log_streaming_error("[7] FATAL:  highest timeline 1 of the primary is "
                                           "behind recovery timeline 12\n",
                                           error));
    assert_int_equal(server_log_refused_timeline(error), 12);
    assert_int_equal(server_log_refused_timeline("FATAL: could not connect to the primary server"), 0);
    server_log_mask("Benutzer »SECRET«\tx\nsecond line", error);
    assert_string_equal(error, "Benutzer \"...\" x");
    server_log_mask("FATAL:  x\nDETAIL:  \"SECRET\" is missing.\nLOCATION:  y", error);
    assert_string_equal(error, "FATAL:  x DETAIL:  \"...\" is missing.");
    server_log_mask(memset(quotes, '"', sizeof(quotes) - 1), error);
    assert_in_range(strlen(error), REASON_LEN - 10, REASON_LEN - 1);
}

static void test_blocks(void **state)
{
    static const struct {
        const char *log, *file;
        uint32_t first, last;
    } messages[] = {
        {"[7] ERROR:  could not read block 10 in file \"base/5/16384\": Input/output error", "base/5/16384", 10, 10},
        {"ERROR:  could not read blocks 131072..131087 in file \"base/5/9.1\": x", "base/5/9.1", 131072, 131087},
        {"ERROR,58030,\"could not read block 0 in file \"\"global/1262_vm\"\": x\",,", "global/1262_vm", 0, 0},
        {"\"message\":\"could not read block 3 in file \\\"base/1/2\\\": x\"", "base/1/2", 3, 3},
        {"FEHLER:  konnte Block 4 in Datei »pg_tblspc/7/PG_15_2/5/8« nicht lesen", "pg_tblspc/7/PG_15_2/5/8", 4, 4},
        {"[7] ERROR:  ファイル\"base/1/2\"で6ブロックを読み取れませんでした: x", "base/1/2", 6, 6},
        {"ERROR:  could not read block 1 in file \"base/1/2/../../../x\"\nLOG:  other", "base/1/2", 1, 1},
    };
    struct logged_blocks blocks;

    (void)state;
    for (size_t i = 0; i < sizeof(messages) / sizeof(messages[0]); i++) {
        assert_true(server_log_blocks(messages[i].log, &blocks));
        assert_string_equal(blocks.file, messages[i].file);
        assert_int_equal(blocks.first, messages[i].first);
        assert_int_equal(blocks.last, messages[i].last);
    }
    assert_false(server_log_blocks("[7] ERROR:  could not open file \"base/1/2\": error 5", &blocks));
    assert_false(server_log_blocks("LOG:  1 temporary file \"base/pgsql_tmp/pgsql_tmp7.0\"", &blocks));
    assert_false(server_log_blocks("base/1/2", &blocks));
}

#define NOW "2027-01-01 10:00:00.000 UTC"
#define NEW_PREFIX "%m [%p] %q%e %u@%d "

static void test_errors_of_clients(void **state)
{
    static const struct {
        const char *prefix, *line, *found; /* role|database|sqlstate|fatal|message */
    } errors[] = {
        {NEW_PREFIX, NOW " [7] 42501 web@shop ERROR:  denied: a", "web|shop|42501|0|denied: a"},
        {NEW_PREFIX, NOW " [7] 28P01 a@b.org@my db FATAL:  no", "a@b.org|my db|28P01|1|no"},
        {NEW_PREFIX, NOW " [7] 42501 web@shop FEHLER:  nein\033[2J", "web|shop|42501|0|nein?[2J"},
        {NEW_PREFIX, NOW " [7] 28000 web@shop 致命错误:  x", "web|shop|28000|1|x"},
        {"%m [%p] %q%u@%d ", NOW " [7] web@shop ERROR:  22003: verbose", "web|shop|22003|0|verbose"},
        {"%m [%p] ", NOW " [7] ERROR:  plain", "|||0|plain"},
        {"%t [%p]: [%l-1] user=%u,db=%d,app=%a ", NOW " [7]: [1-1] user=web,db=shop,app=a b ERROR:  x",
         "web|shop||0|x"},
        {"%t %-8u|%8d|%% %", NOW " web     |    shop|% ERROR:  x", "web|shop||0|x"},
        {"", NOW ",\"web\",\"sh,op\",7,\"[local]\",a.b,1,\"INSERT\"," NOW ",3/4,0,ERROR,23502,\"a \"\"b\"\"\",,",
         "web|sh,op|23502|0|a \"b\""},
        {"",
         "{\"timestamp\":\"" NOW "\",\"user\":\"web\",\"dbname\":\"shop\",\"error_severity\":\"FATAL\","
         "\"state_code\":\"28P01\",\"message\":\"for \\\"web\\\"\"}",
         "web|shop|28P01|1|for \"web\""},
        /* What a client can put into a statement, or raise. */
        {NEW_PREFIX, NOW " [7] ERROR:  of autovacuum", NULL},
        {NEW_PREFIX, "\t" NOW " [7] 42501 web@shop ERROR:  x", NULL},
        {NEW_PREFIX, NOW " [7] 01000 eve@eve WARNING:  42501 web@shop ERROR:  x", NULL},
        {NEW_PREFIX, NOW " [7] 42601 eve@eve STATEMENT:  ,\"web\",\"shop\",,,,,,,,,ERROR,42501,x", NULL},
        {NEW_PREFIX, NOW ",\"\"web\"\",\"\"shop\"\",,,,,,,,,ERROR,42501,x", NULL},
        {"", "{\"timestamp\":\"\",\"user\":\"eve\",\"error_severity\":\"LOG\",\"message\":\"ERROR:  x\"}", NULL},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(errors) / sizeof(errors[0]); i++) {
        struct logged_error e;
        char found[2 * REASON_LEN];

        if (server_log_error(errors[i].line, errors[i].prefix, &e) != (errors[i].found != NULL))
            fail_msg("%s", errors[i].line);
        snprintf(found, sizeof(found), "%s|%s|%s|%d|%s", e.role, e.database, e.sqlstate, e.fatal, e.message);
        if (errors[i].found != NULL)
            assert_string_equal(found, errors[i].found);
    }
}

static void test_lines_from_pieces(void **state)
{
    struct log_lines lines = {0};
    const char *piece = "one\ntw";

    (void)state;
    assert_string_equal(server_log_next_line(&lines, &piece), "one");
    assert_null(server_log_next_line(&lines, &piece));
    piece = "o\nth";
    assert_string_equal(server_log_next_line(&lines, &piece), "two");
    assert_null(server_log_next_line(&lines, &piece));
    lines.torn = true;
    piece = "forged\nfour\n";
    assert_string_equal(server_log_next_line(&lines, &piece), "");
    assert_string_equal(server_log_next_line(&lines, &piece), "four");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_formats_and_languages), cmocka_unit_test(test_start_without_a_fatal_line),
        cmocka_unit_test(test_every_truncation),      cmocka_unit_test(test_long_line),
        cmocka_unit_test(test_streaming_errors),      cmocka_unit_test(test_blocks),
        cmocka_unit_test(test_errors_of_clients),     cmocka_unit_test(test_lines_from_pieces),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
