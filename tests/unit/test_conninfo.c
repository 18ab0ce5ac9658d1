#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/base/lsn.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static void test_lsn(void **state)
{
    static const char *const bad[] = {"",     "/",           "0/",  "/0", "0/0 ",
                                      " 0/0", "0/123456789", "x/1", "1-2"};
    char text[LSN_LEN];
    uint64_t lsn;

    (void)state;
    assert_true(lsn_parse("16/B374D848", &lsn));
    assert_true(lsn == 0x16B374D848);
    lsn_text(lsn, text);
    assert_string_equal(text, "16/B374D848");
    assert_true(lsn_parse("FFFFFFFF/FFFFFFFF", &lsn));
    assert_true(lsn == UINT64_MAX);
    assert_true(lsn_parse("0/015A5f98", &lsn));
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
        assert_false(lsn_parse(bad[i], &lsn));
}

static void test_conninfo(void **state)
{
    struct buf b;

    (void)state;
    buf_init(&b, 4096);
    conninfo_append(&b, "user", "it's me\\");
    conninfo_append(&b, "host", NULL);
    conninfo_append(&b, "options", "");
    conninfo_append(&b, "port", "5432");
    assert_string_equal(buf_cstr(&b), "user=it\\'s\\ me\\\\ options='' port=5432");
    buf_clear(&b);
    conninfo_append(&b, "password", "a\rhost=b\f\v\n"); /* libpq takes all of these for blanks */
    assert_string_equal(buf_cstr(&b), "password=a\\\rhost=b\\\f\\\v\\\n");
    buf_clear(&b);
    pgpass_field(&b, "a:b\\c");
    buf_append(&b, ":", 1);
    pgpass_field(&b, NULL);
    assert_string_equal(buf_cstr(&b), "a\\:b\\\\c:*");
    buf_close(&b);
}

static void test_hosts(void **state)
{
    static const struct {
        const char *hosts, *ports;
        unsigned n;
        const char *host, *port; /* NULL: there are no more */
    } cases[] = {
        {"a", "5433", 0, "a", "5433"},      {"a", "5433", 1, NULL, NULL},        {"a,b", "5433", 1, "b", "5433"},
        {"a,b", "1,2", 0, "a", "1"},        {"a,b", "1,2", 1, "b", "2"},         {"a,b", "1,2", 2, NULL, NULL},
        {"a,b", "", 1, "b", ""},            {"/tmp,::1,c", "1,,3", 1, "::1", ""}, {"/tmp,::1,c", "1,,3", 2, "c", "3"},
    };
    char host[ADDR_LEN], port[PORT_LEN];

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_int_equal(conninfo_host(cases[i].hosts, cases[i].ports, cases[i].n, host, port), cases[i].host != NULL);
        if (cases[i].host == NULL)
            continue;
        assert_string_equal(host, cases[i].host);
        assert_string_equal(port, cases[i].port);
    }
}

static void test_words(void **state)
{
    static const char *const bad[] = {"", "  ", "a 'b", "a \"b", "a \\"};
    static const char want[] = "sh\0-c\0echo \"$1\" it's\0\0a b";
    struct buf b;
    unsigned n;

    (void)state;
    buf_init(&b, 4096);
    assert_int_equal(words_split(" sh -c  'echo \"$1\"'\" it's\" '' a\\ b\n", &b, &n), 0);
    assert_int_equal(n, 5);
    assert_int_equal(b.len, sizeof(want));
    assert_memory_equal(b.bytes, want, sizeof(want));
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
        buf_clear(&b);
        assert_int_equal(words_split(bad[i], &b, &n), ERR_INVALID);
    }
    buf_close(&b);
}

static void test_progress(void **state)
{
    uint64_t bytes, total;
    unsigned percent;

    (void)state;
    assert_true(progress_parse("12298/24596 kB (50%), 0/1 tablespace", &bytes, &total, &percent));
    assert_true(bytes == 12298 * 1024);
    assert_true(total == 24596 * 1024);
    assert_int_equal(percent, 50);
    assert_true(progress_parse("  1024/  2048 kB (50%) copied", &bytes, &total, &percent));
    assert_false(progress_parse("waiting for checkpoint", &bytes, &total, &percent));
    assert_false(progress_parse("1/2 kB (500%)", &bytes, &total, &percent));
    assert_false(progress_parse("", &bytes, &total, &percent));
}

/* Every advice names the key of the configuration, and fits into a reason beside other words. */
static void test_refusals(void **state)
{
    static const struct {
        const char *text, *key;
    } cases[] = {
        {"connection to server at \"127.0.0.1\", port 5432 failed: FATAL:  28P01: password "
         "authentication failed for user \"postgres\"\nLOCATION:  auth_failed, auth.c:335",
         "postgresql.authentication.superuser.password"},
        {"connection to server failed: fe_sendauth: no password supplied",
         "postgresql.authentication.superuser.password"},
        {"connection failed: FATAL:  28000: role \"nobody\" does not exist",
         "postgresql.authentication.superuser.username"},
        {"connection failed: FATALER FEHLER:  28000: kein pg_hba.conf-Eintrag", "pg_hba.conf"},
        {"connection failed: FATAL:  3D000: database \"x\" does not exist", "postgresql.database"},
        {"connection failed: FATAL:  57P03: the database system is starting up", NULL},
        {"connection failed: Connection refused", NULL},
        {"connection to server at \"28000\", port 28000 failed: timeout expired", NULL},
        {"", NULL},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        const char *advice = refusal_advice(cases[i].text);

        if (cases[i].key == NULL) {
            assert_null(advice);
            continue;
        }
        assert_non_null(advice);
        assert_non_null(strstr(advice, cases[i].key));
        assert_true(strlen(advice) + NAME_LEN < REASON_LEN);
    }
}

static void test_login_is_lost(void **state)
{
    (void)state;
    assert_true(login_is_lost("FATAL:  58P01: could not open shared memory segment \"/PostgreSQL.1\""));
    assert_true(login_is_lost("FATAL:  3D000: database \"x\" does not exist\nDETAIL:  The database subdirectory \"base/5\""));
    assert_true(login_is_lost("FATAL:  22023: \"base/5\" is not a valid data directory"));
    assert_false(login_is_lost("FATAL:  3D000: database \"x\" does not exist"));
    assert_false(login_is_lost("FATAL:  28P01: password authentication failed for user \"x\""));
    assert_false(login_is_lost("FATAL:  28000: no pg_hba.conf entry"));
    assert_false(login_is_lost("FATAL:  53300: sorry, too many clients already"));
    assert_false(login_is_lost("connection to server on socket \"/x\" failed: No such file or directory"));
    assert_false(login_is_lost("no connection in time"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_login_is_lost),
        cmocka_unit_test(test_lsn),
        cmocka_unit_test(test_conninfo),
        cmocka_unit_test(test_hosts),
        cmocka_unit_test(test_words),
        cmocka_unit_test(test_progress),
        cmocka_unit_test(test_refusals),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
