/* Which settings are hidden from callers without credentials, how they are written back, and the limit on nesting. The
 * documents here have ' for ". */

#include "http_rig.h"
#include "pgquorum/config/nesting.h"
#include "pgquorum/config/secret_settings.h"

#include <signal.h>
#include <string.h>

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define PARAMETERS(text) "{'postgresql': {'parameters': {" text "}}}"
#define RULES(text) "{'postgresql': {'pg_hba': [" text "]}}"
#define LDAP "host all staff all ldap ldapserver=a ldapbindpasswd="

static char *quoted(const char *text)
{
    char *copy = strdup(text);

    for (char *at = strchr(copy, '\''); at != NULL; at = strchr(at, '\''))
        *at = '"';
    return copy;
}

static json_t *parse(const char *text)
{
    text_auto *copy = quoted(text);
    json_t *value = json_from_text(copy);

    assert_non_null(value);
    return value;
}

static void assert_document(const json_t *value, const char *expected)
{
    json_auto_t *wanted = parse(expected);
    text_auto *is = json_dumps(value, JSON_SORT_KEYS), *should = json_dumps(wanted, JSON_SORT_KEYS);

    assert_string_equal(is, should);
}

static void test_what_is_hidden(void **state)
{
    static const char *const cases[][2] = {
        {PARAMETERS("'archive_command': 'x', 'RESTORE_COMMAND': 'x', 'primary_conninfo': 'x', 'work_mem': '4MB'"),
         PARAMETERS("'archive_command': '[hidden]', 'RESTORE_COMMAND': '[hidden]', 'primary_conninfo': '[hidden]', "
                    "'work_mem': '4MB'")},
        {PARAMETERS("'app.key': 'x', 'app.pin': 1234, 'app.on': true, 'app': {'key': 'x'}, 'max_connections': 9"),
         PARAMETERS("'app.key': '[hidden]', 'app.pin': '[hidden]', 'app.on': true, 'app': {'key': '[hidden]'}, "
                    "'max_connections': 9")},
        {"{'postgresql': {'parameters_replica': {'a.b': 'x'}, 'recovery_conf': {'restore_command': 'x'}}}",
         "{'postgresql': {'parameters_replica': {'a.b': '[hidden]'}, "
         "'recovery_conf': {'restore_command': '[hidden]'}}}"},
        {RULES("'" LDAP "x ldapport=1', 'host all all all radius radiussecrets=x', 'local secrets all password'"),
         RULES("'" LDAP "[hidden]', 'host all all all radius radiussecrets=[hidden]', 'local secrets all password'")},
        {"{'postgresql': {'callbacks': {'on_stop': 'x'}, 'pre_promote': 'x', 'basebackup': [{'dbname': 'x'}], "
         "'wal_g': {'command': 'x', 'key': 1, 'no_params': true}, 'authentication': {'rewind': {'password': 1}}}}",
         "{'postgresql': {'callbacks': {'on_stop': '[hidden]'}, 'pre_promote': '[hidden]', 'basebackup': [{'dbname': "
         "'[hidden]'}], 'wal_g': {'command': '[hidden]', 'key': '[hidden]', 'no_params': true}, 'authentication': "
         "{'rewind': {'password': '[hidden]'}}}}"},
        {"{'standby_cluster': {'host': 'h', 'port': 1, 'restore_command': 'x', 'archive_cleanup_command': ''}}",
         "{'standby_cluster': {'host': 'h', 'port': 1, 'restore_command': '[hidden]', 'archive_cleanup_command': ''}}"},
        {"{'mine': {'text': 'x', 'count': 1}, 'notify': {'url': 'x'}, 'backup': {'keep': '9d', 's3_key': 'x'}}",
         "{'mine': {'text': '[hidden]', 'count': '[hidden]'}, 'notify': {'url': '[hidden]'}, 'backup': {'keep': '9d', "
         "'s3_key': '[hidden]'}}"},
        {PARAMETERS("'archive_comand': 'x', 'app_pin': 1234, 'auto_explain.key': 'x', 'TimeZone': 'UTC'"),
         PARAMETERS("'archive_comand': '[hidden]', 'app_pin': '[hidden]', 'auto_explain.key': '[hidden]', "
                    "'TimeZone': 'UTC'")},
        {RULES("'host a b c ldap ldapbindpw=x', 'host a b c ldap ldapbindpasswd x', 'local a b peer x', "
               "'host a b c md5 # x', 'host a b c ldap ldapurl=ldap://u:x@h', 'ldapbindpasswd=x'"),
         RULES("'host a b c ldap ldapbindpw=[hidden]', 'host a b c ldap [hidden]', 'local a b peer [hidden]', "
               "'host a b c md5 # [hidden]', 'host a b c ldap ldapurl=[hidden]', 'ldapbindpasswd=[hidden]'")},
        {RULES("'host a, b c, d 10.0.0.0 255.0.0.0 cert map=m', 'host a b c ldap ldapurl=ldap://h/o=a'"), NULL},
        {"{'postgresql': {'pg_ident': ['m CN=a,O=b c'], 'use_slots': true}}", NULL},
        {"{'slots': {'s': {'type': 'logical', 'dsn': 'x'}}, 'backup': {'secret': 'x'}, 'pause': {'a': 'x'}}",
         "{'slots': {'s': {'type': 'logical', 'dsn': '[hidden]'}}, 'backup': {'secret': '[hidden]'}, "
         "'pause': {'a': '[hidden]'}}"},
        {PARAMETERS("'pg_stat_statements.max': 9000, 'password_encryption': 'md5'"), NULL},
        {"{'ttl': '30', 'synchronous_mode': 'quorum', 'slots': {'s': {'database': 'd', 'plugin': 'p'}}, "
         "'ignore_slots': [{'name': 'n'}], 'virtual_ip': {'address': 'a'}, "
         "'postgresql': {'create_replica_methods': ['m']}}",
         NULL},
    };

    (void)state;
    for (size_t i = 0; i < LENGTH_OF(cases); i++) {
        json_auto_t *stored = parse(cases[i][0]), *shown = secret_settings_hide(stored);

        assert_document(shown, cases[i][cases[i][1] != NULL]);
        assert_true(secret_settings_restore(shown, stored, NULL));
        assert_document(shown, cases[i][0]);
    }
}

static void test_writing_back(void **state)
{
    static const struct {
        const char *stored, *given, *result; /* result NULL: it is refused */
    } cases[] = {
        {PARAMETERS("'a.b': 1, 'a.c': 'x'"), PARAMETERS("'a.b': '[hidden]', 'a.c': 'y'"),
         PARAMETERS("'a.b': 1, 'a.c': 'y'")},
        {RULES("'" LDAP "x', 'b'"), RULES("'a', 'b', '" LDAP "[hidden]'"), RULES("'a', 'b', '" LDAP "x'")},
        {PARAMETERS("'bonjour_name': '[hidden]'"), PARAMETERS("'bonjour_name': '[hidden]'"),
         PARAMETERS("'bonjour_name': '[hidden]'")}, /* an earlier release has stored it */
        {RULES("'# x', 'a', '# y'"), RULES("'b', '# [hidden]', '# [hidden]'"), RULES("'b', '# x', '# y'")},
        {"{}", PARAMETERS("'a.b': '[hidden]'"), NULL},
        {PARAMETERS("'a.b': 'x'"), PARAMETERS("'a.c': '[hidden]'"), NULL},
        {PARAMETERS("'a.b': 'x'"), PARAMETERS("'a.b': '[hidden] more'"), NULL},
        {PARAMETERS("'a.b': 'x'"), PARAMETERS("'a.b': ['hidden']"), NULL},
        {PARAMETERS("'work_mem': '4MB'"), PARAMETERS("'work_mem': '[hidden]'"), NULL},
        {RULES("'" LDAP "x'"), RULES("'host all staff all ldap ldapserver=b ldapbindpasswd=[hidden]'"), NULL},
        {RULES("'" LDAP "x', '" LDAP "y'"), RULES("'" LDAP "[hidden]'"), NULL},
    };

    (void)state;
    for (size_t i = 0; i < LENGTH_OF(cases); i++) {
        json_auto_t *stored = parse(cases[i].stored), *given = parse(cases[i].given);
        char errmsg[ERRMSG_LEN] = "";

        assert_int_equal(secret_settings_restore(given, stored, errmsg), cases[i].result != NULL);
        if (cases[i].result != NULL)
            assert_document(given, cases[i].result);
        else
            assert_true(starts_with(errmsg, "postgresql.p"));
    }
}

/* Returns the answer's JSON, if it has any. */
static json_t *ask(struct rig *rig, const char *method, const char *path, const char *headers, const char *body,
                   int code)
{
    text_auto *text = body != NULL ? quoted(body) : NULL;
    struct reply reply;
    json_t *answer;

    rig_ask(rig, method, path, headers, text, &reply);
    assert_int_equal(reply.code, code);
    answer = json_from_text(reply_body_text(&reply));
    reply_close(&reply);
    return answer;
}

static void expect(struct rig *rig, const char *method, const char *path, const char *body, int code)
{
    json_decref(ask(rig, method, path, NULL, body, code));
}

static void assert_stored(struct rig *rig, const char *expected)
{
    json_auto_t *stored = json_from_text(agent_state(&rig->agent)->config.json);

    assert_document(stored, expected);
}

/* Where no password is configured, a caller on loopback may write, but has shown no credentials. */
static void test_a_caller_without_credentials_reads_and_writes(void **state)
{
    text_auto *first = quoted(PARAMETERS("'archive_command': 'x'"));
    json_auto_t *answer = NULL;
    char etag[256], header[300];
    struct reply reply;
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig_set_config(&rig, first);
    rig_ask(&rig, "GET", "/config", NULL, NULL, &reply);
    snprintf(header, sizeof(header), "If-Match: %s\r\n", reply_header(&reply, "ETag", etag));
    reply_close(&reply);
    assert_non_null(strstr(etag, ETAG_HIDDEN));
    answer = ask(&rig, "PUT", "/config", header, PARAMETERS("'archive_command': '[hidden]', 'work_mem': 99"), 200);
    assert_document(answer, PARAMETERS("'archive_command': '[hidden]', 'work_mem': 99"));
    json_decref(ask(&rig, "PUT", "/config", header, PARAMETERS("'archive_command': '[hidden]'"), 412));
    expect(&rig, "PATCH", "/config", PARAMETERS("'archive_command': '[hidden]', 'work_mem': 77"), 200);
    expect(&rig, "PATCH", "/config", PARAMETERS("'a.b': '[hidden]'"), 400);
    expect(&rig, "PUT", "/config", PARAMETERS("'archive_command': '[hidden]', 'a.b': '[hidden]'"), 400);
    assert_stored(&rig, PARAMETERS("'archive_command': 'x', 'work_mem': 77"));
    rig_close(&rig);
}

/* A document with `depth` maps and lists within each other. */
static char *nested(const char *key, unsigned depth)
{
    buf_auto text = {.max = 1 << 16};

    buf_printf(&text, "{\"%s\": ", key);
    for (unsigned i = 0; i < 2 * (depth - 1); i++)
        buf_append(&text, i < depth - 1 ? "[" : "]", 1);
    buf_append(&text, "}", 1);
    return strdup(buf_cstr(&text));
}

static void test_json_and_yaml_have_one_limit_on_nesting(void **state)
{
    text_auto *deepest = nested("a", NESTING_MAX), *deeper = nested("a", NESTING_MAX + 1);
    json_auto_t *document = NULL;
    char errmsg[ERRMSG_LEN];
    struct dynconf parsed;
    struct rig rig;

    (void)state;
    assert_int_equal(yaml_parse(deeper, strlen(deeper), &document, errmsg), ERR_INVALID);
    assert_int_equal(yaml_parse(deepest, strlen(deepest), &document, errmsg), 0);
    assert_int_equal(dynconf_parse(deeper, strlen(deeper), &parsed, NULL, errmsg), ERR_INVALID);
    rig_open(&rig);
    rig_start(&rig);
    rig_set_config(&rig, "{}");
    expect(&rig, "PATCH", "/config", deeper, 400);
    expect(&rig, "PUT", "/config", deeper, 400);
    expect(&rig, "POST", "/restart", deeper, 400);
    expect(&rig, "PUT", "/config", deepest, 200);
    rig_close(&rig);
}

static void test_deeper_nesting_that_is_stored_stops_nothing(void **state)
{
    text_auto *stored = nested("a", JSON_PARSER_MAX_DEPTH), *other = nested("b", NESTING_MAX + 1);
    json_auto_t *all = NULL, *config = NULL;
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig_set_config(&rig, stored);
    all = ask(&rig, "GET", "/state", NULL, NULL, 200);
    assert_non_null(json_object_get(json_object_get(all, "config"), "a"));
    config = ask(&rig, "GET", "/config", NULL, NULL, 200);
    assert_document(config, stored);
    expect(&rig, "PATCH", "/config", "{'pause': true}", 200);
    expect(&rig, "PUT", "/config", stored, 200);
    expect(&rig, "PATCH", "/config", other, 400);
    expect(&rig, "PATCH", "/config", "{'a': null}", 200);
    assert_stored(&rig, "{}");
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_is_hidden),
        cmocka_unit_test(test_writing_back),
        cmocka_unit_test(test_a_caller_without_credentials_reads_and_writes),
        cmocka_unit_test(test_json_and_yaml_have_one_limit_on_nesting),
        cmocka_unit_test(test_deeper_nesting_that_is_stored_stops_nothing),
    };

    signal(SIGPIPE, SIG_IGN); /* as the program does */
    return cmocka_run_group_tests(tests, NULL, NULL);
}
