/* What GET /logs removes from logs, and what it keeps. */

#include "pgquorum/agent/support.h"
#include "pgquorum/base/log_recent.h"
#include "pgquorum/pgdata/sql_literal.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#define AT "2030-01-01 00:00:00.000 UTC [7] "

static json_t *redacted(const char *text, bool sql)
{
    json_auto_t *secrets = json_pack("[s, s]", "known", "known-XYZ");

    return support_redact(text, secrets, sql);
}

static void expect_gone(const char *text, bool sql)
{
    json_auto_t *result = redacted(text, sql);

    if (strstr(json_string_value(result), "XYZ") != NULL || strstr(json_string_value(result), "[hidden]") == NULL)
        fail_msg("%s", json_string_value(result));
}

static void test_secrets_go(void **state)
{
    static const char *const anywhere[] = {"a known-XYZ b",
                                           "host=a password=XYZ",
                                           "password = 'a XYZ'",
                                           " \"password\": \"XYZ\",",
                                           "PGPASSWORD=XYZ psql",
                                           "AWS_SECRET_ACCESS_KEY=XYZ aws",
                                           "x --repo1-cipher-pass XYZ",
                                           "postgresql://u:XYZ@host/db",
                                           "https://chat.example/services/T1/XYZ",
                                           "Authorization: Bearer XYZ",
                                           " \"archive_command\": \"curl -u a:XYZ\"",
                                           "SCRAM-SHA-256$4096:XYZ",
                                           "\"s3_key\": \"XYZ\"",
                                           "parameter \"pgrst.jwt_secret\" changed to \"XYZ\"",
                                           "\"parameter \"\"app.salt\"\" changed to \"\"XYZ\"\"\"",
                                           "parameter \\\"app.salt\\\" changed to \\\"XYZ\\\"",
                                           "invalid value for parameter \"app.salt\": \"XYZ\""};
    static const char *const in_sql[] = {AT "STATEMENT:  alter role a password 'XYZ'",
                                         AT "LOG:  statement: ALTER ROLE a PASSWORD'XYZ'",
                                         AT "STATEMENT:  alter role a password aXYZ",
                                         AT "STATEMENT:  alter role a password\n\t\"XYZ\"",
                                         AT "ERROR:  syntax error at or near \"XYZ\"",
                                         AT "LOG:  statement: select f(E'XYZ')",
                                         AT "LOG:  statement: do $a$ begin\n\tLOG:  XYZ\n\tend $a$",
                                         AT "DETAIL:  parameters: $1 = 'XYZ'",
                                         AT "STATEMENT:  select 'a\nXYZ'",
                                         AT "DETAIL:  The failed archive command was: curl -u a:XYZ",
                                         AT "LOG:  parameter \"archive_command\" changed to \"curl -u a:XYZ\"",
                                         "2030-01-01T00:00:00+0000 h pgquorum[1]: " AT "STATEMENT:  select '\n"
                                         "2030-01-01T00:00:00+0000 h pgquorum[1]: \tXYZ'",
                                         AT
                                         "STATEMENT:  select '\n2030-01-01T00:00:00+0000 h pgquorum[1]:         XYZ'",
                                         "\tof a message that was cut: XYZ\n\tXYZ\n" AT "LOG:  known"};

    (void)state;
    for (size_t i = 0; i < sizeof(anywhere) / sizeof(anywhere[0]); i++) {
        expect_gone(anywhere[i], false);
        expect_gone(anywhere[i], true);
    }
    for (size_t i = 0; i < sizeof(in_sql) / sizeof(in_sql[0]); i++)
        expect_gone(in_sql[i], true);
}

static void test_each_form_of_a_literal_is_cut(void **state)
{
    static const struct {
        const char *shown, *cut;
    } cases[] = {
        {"select ", "N'XYZ'"},        {"select ", "n'aXYZ"},
        {"select ", "b'XYZ'"},        {"select ", "X'XYZ'"},
        {"select ", "u&'XYZ'"},       {"select ", "E'\\'XYZ'"},
        {"select date", "'XYZ'"},     {"select a like", "'s XYZ'"},
        {"select $1, $2", "$$XYZ$$"}, {"select ", "$\u00e4_1$XYZ$\u00e4_1$"},
        {"select\\n", "$$XYZ$$"},     {"\"select ", "N'XYZ'\""},
        {"select 1 -- ", "'XYZ'"},    {"select ", "'[\n{\"a\": \"XYZ\"}]'"},
    };
    static const char without[] = "select a$b, \"N\", $1$2, 1e5 from x";

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        json_auto_t *sql = json_sprintf("%s%s", cases[i].shown, cases[i].cut);
        json_auto_t *logged = json_sprintf(AT "LOG:  statement: %s", json_string_value(sql));
        json_auto_t *continued = json_sprintf(AT "STATEMENT:  \n\tLOG: %s", json_string_value(sql));

        assert_int_equal(sql_first_literal(json_string_value(sql)), strlen(cases[i].shown));
        expect_gone(json_string_value(logged), true);
        expect_gone(json_string_value(continued), true);
    }
    expect_gone(AT "LOG:  select n'aXYZ'", true);
    assert_int_equal(sql_first_literal(without), strlen(without));
}

static void test_the_rest_stays(void **state)
{
    static const char server[] =
        AT "FATAL:  password authentication failed for user \"a\"\n" AT "LOG:  n'a pas\n\tmore\n" AT
           "LOG:  parameter \"work_mem\" changed to \"8MB\"\n" AT "LOG:  parameter \"app.salt\" removed\n";
    static const char agent[] =
        "cloning from leader 'n1'\n \"api_url\": \"https://10.0.0.1:8008/patroni\",\n \"passed\": [\n";
    json_auto_t *of_server = redacted(server, true), *of_agent = redacted(agent, false);
    json_auto_t *after_a_cut = redacted(AT "LOG:  select 'a'\n" AT "LOG:  \033next \xff", true);

    (void)state;
    assert_string_equal(json_string_value(of_server), server);
    assert_string_equal(json_string_value(of_agent), agent);
    assert_string_equal(json_string_value(after_a_cut), AT "LOG:  select [hidden]\n" AT "LOG:  ?next ?\n");
}

static void test_memory_keeps_the_end(void **state)
{
    struct log *log = log_new(NULL, NULL);
    const char *recent;

    (void)state;
    for (int i = 0; i < LOG_RECENT_BYTES; i++)
        log_remember(log, LOG_OF_POSTGRES, "a line\n", strlen("a line\n"));
    log_remember(log, LOG_OF_POSTGRES, "last", strlen("last"));
    recent = log_recent(log, LOG_OF_POSTGRES);
    assert_in_range(strlen(recent), LOG_RECENT_BYTES, 2 * LOG_RECENT_BYTES);
    assert_int_equal(recent[0], '\t');
    assert_string_equal(strrchr(recent, '\n'), "\nlast");
    log_free(log);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_secrets_go), cmocka_unit_test(test_the_rest_stays),
                                       cmocka_unit_test(test_each_form_of_a_literal_is_cut),
                                       cmocka_unit_test(test_memory_keeps_the_end)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
