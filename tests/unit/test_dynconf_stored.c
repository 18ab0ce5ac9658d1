/* S185: a stored value that this release refuses costs only its own key. */

#include "config/config_keys.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/dynconf_copy.h"
#include "pgquorum/config/dynconf_stored.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define REPOSITORY "'repository': '/r', 'stanza': 's'"

/* The JSON of these tests has single quotes. */
static char *quoted(const char *text)
{
    char *copy = strdup(text);

    for (char *at = strchr(copy, '\''); at != NULL; at = strchr(at, '\''))
        *at = '"';
    return copy;
}

static const struct row {
    const char *versions[3]; /* newest first */
    const char *used;
    bool keep_slots, keep_wal;
} rows[] = {
    {{"{'virtual_ip': '10.0.0.1', 'ttl': 7, 'scrub_every': 'sunday'}"}, .used = "{'ttl': 7}"},
    {{"{'virtual_ip': {'address': '10.0.0.1/24', 'sites': {'a.b: c': 1}}}"}, .used = "{}"},
    {{"{'master_start_timeout': 'x'}"}, .used = "{}"},
    {{"{'auto_heal': 'never'}", "{'auto_heal': true}"}, .used = "{}"},
    {{"{'ttl': 'x', 'loop_wait': 2}", "{'ttl': 'y'}", "{'ttl': 9, 'loop_wait': 5}"},
     .used = "{'ttl': 9, 'loop_wait': 2}"},
    {{"{'ttl': 'x'}", "{}", "{'ttl': 9}"}, .used = "{'ttl': 30}"},
    {{"{'pause': 'x', 'synchronous_mode': 'x'}"}, .used = "{'pause': true, 'synchronous_mode': 'quorum'}"},
    {{"{'pause': 'x', 'synchronous_mode': 'x'}", "{'pause': false, 'synchronous_mode': 'on'}"},
     .used = "{'pause': false, 'synchronous_mode': 'on'}"},
    {{"{'slots': ['a']}", "{'slots': {'a': null}}"}, .used = "{'slots': {'a': null}}"},
    {{"{'slots': ['a']}"}, .used = "{}", .keep_slots = true},
    {{"{'ignore_slots': 'a'}"}, .used = "{}", .keep_slots = true},
    {{"{'standby_cluster': {'port': 'x'}}"}, .used = "{'standby_cluster': {'port': 5432}}"},
    {{"{'postgresql': {'pg_hba': 1, 'parameters': {'a': 2}}}", "{'postgresql': {'pg_hba': ['rule']}}"},
     .used = "{'postgresql': {'pg_hba': ['rule'], 'parameters': {'a': 2}}}"},
    {{"{'postgresql': {'parameters': 1}}"}, .used = "{'postgresql': {}}", .keep_wal = true},
    {{"{'backup': {" REPOSITORY ", 'blocks': 'yes'}}"}, .used = "{'backup': {" REPOSITORY "}}"},
    {{"{'backup': {" REPOSITORY ", 'keep': 'long'}}"}, .used = "{'backup': {" REPOSITORY ", 'keep': '18250d'}}"},
    {{"{'backup': {" REPOSITORY ", 'cipher_secret': '?'}}"}, .used = "{}", .keep_wal = true},
    {{"{'backup': {" REPOSITORY ", 'secret': '?'}}"}, .used = "{}", .keep_wal = true},
    {{"{'backup': {" REPOSITORY ", 'authority': '?'}}"}, .used = "{}", .keep_wal = true},
    {{"{'backup': {" REPOSITORY ", 'repository_id': '?'}}"}, .used = "{}", .keep_wal = true},
    {{"{'backup': {'repository': 'x', 'stanza': 't', 'keep': 'long'}}", "{'backup': {" REPOSITORY "}}"},
     .used = "{'backup': {" REPOSITORY "}}",
     .keep_wal = true},
};

static void test_what_is_used_instead(void **unused)
{
    (void)unused;
    EACH_OF(rows, LENGTH_OF(rows), row) {
        char *texts[LENGTH_OF(row->versions)] = {0};
        text_auto *used = quoted(row->used);
        json_auto_t *expected = json_from_text(used);
        struct dynconf_history history = {0};
        struct dynconf d;

        for (unsigned i = 0; i < LENGTH_OF(texts) && row->versions[i] != NULL; i++) {
            texts[i] = quoted(row->versions[i]);
            history.texts[history.nr++] = texts[i];
        }
        assert_int_equal(dynconf_parse_stored(texts[0], &history, &d, NULL, NULL), 0);
        if (!json_equal(d.document, expected))
            fail_msg("%s became %s", texts[0], json_dumps(d.document, 0));
        assert_true(json_object_size(d.invalid) > 0);
        assert_int_equal(d.keep_slots, row->keep_slots);
        assert_int_equal(d.keep_wal, row->keep_wal);
        dynconf_close(&d);
        for (unsigned i = 0; i < history.nr; i++)
            free(texts[i]);
    }
}

/* Returns whether a new configuration with that value would be refused. */
static bool costs_only_itself(const char *key, json_t *value)
{
    const char *dot = strchr(key, '.');
    json_auto_t *document =
        dot == NULL ? json_pack("{s:O}", key, value) : json_pack("{s#:{s:O}}", key, (int)(dot - key), dot + 1, value);
    text_auto *text = NULL;
    struct dynconf d = {0};
    bool refused;

    json_object_set_new(document, "other", json_true());
    text = json_dumps(document, 0);
    refused = dynconf_parse(text, strlen(text), &d, NULL, NULL) != 0;
    dynconf_close(&d);
    if (dynconf_parse_stored(text, NULL, &d, NULL, NULL) != 0)
        fail_msg("%s voids the configuration", text);
    assert_int_equal(json_object_size(d.invalid), refused);
    assert_true(member_flag(d.document, "other"));
    dynconf_close(&d);
    return refused;
}

/* This covers each key that is added later, too. */
static void test_every_key_with_every_kind_of_value(void **unused)
{
    json_auto_t *values = json_from_text("[\"a: b\", -1, 1e30, true, [1], {\"a.b\": [1]}]");
    const struct config_key *key;
    unsigned refused = 0;

    (void)unused;
    for (size_t i = 0; (key = config_key_at(i)) != NULL; i++) {
        const char *name = starts_with(key->path, DCS_PREFIX) ? key->path + strlen(DCS_PREFIX) : key->path;

        EACH_ITEM(values, value)
            refused += costs_only_itself(name, value);
    }
    assert_true(refused > 200);
}

static void test_a_change_may_keep_an_invalid_value_but_add_none(void **unused)
{
    json_auto_t *before = json_pack("{s:i}", "virtual_ip", 1);
    char errmsg[ERRMSG_LEN];
    struct dynconf d;

    (void)unused;
    assert_int_equal(dynconf_parse_change(before, "{\"virtual_ip\": 1, \"pause\": true}", NULL, &d, NULL, errmsg), 0);
    assert_true(d.pause);
    dynconf_close(&d);
    assert_int_equal(dynconf_parse_change(before, "{\"virtual_ip\": 2}", NULL, &d, NULL, errmsg), ERR_INVALID);
    assert_int_equal(dynconf_parse_change(before, "{\"virtual_ip\": 1, \"slots\": 1}", NULL, &d, NULL, errmsg),
                     ERR_INVALID);
    assert_string_equal(errmsg, "slots: expected a map of slot names");
    assert_int_equal(dynconf_parse_change(before, "[]", NULL, &d, NULL, errmsg), ERR_INVALID);
}

static void assert_inherits(struct data_origin origin, const char *expected)
{
    json_auto_t *document = json_pack("{s:i, s:b, s:{}, s:{}}", "ttl", 5, "pause", true, "notify", "virtual_ip");
    json_auto_t *left_out = dynconf_leave_out(document, origin), *wanted = json_loads(expected, 0, NULL);

    assert_true(json_equal(document, wanted));
    assert_int_equal(json_object_size(document) + json_object_size(left_out), 4);
}

/* It aborts if a key's row does not say what a copy gets. */
static void test_what_a_copy_inherits(void **state)
{
    (void)state;
    assert_inherits((struct data_origin){.restored = true}, "{\"ttl\": 5}");
    assert_inherits((struct data_origin){.restored = true, .original_gone = true}, "{\"ttl\": 5, \"virtual_ip\": {}}");
    assert_inherits((struct data_origin){0}, "{\"ttl\": 5, \"notify\": {}}");
}

static void assert_restores(struct data_origin origin, const char *expected)
{
    json_auto_t *document = json_from_text("{\"backup\": {\"repository\": \"/r\", \"keep\": 1},"
                                           " \"postgresql\": {\"pre_promote\": \"x\", \"use_slots\": true}}");
    json_auto_t *left_out = dynconf_leave_out(document, origin), *wanted = json_from_text(expected);

    assert_true(json_equal(document, wanted));
    assert_int_equal(json_object_get(left_out, "postgresql.pre_promote") != NULL, strstr(expected, "pre_") == NULL);
}

static void test_a_trial_has_no_hooks_and_no_backups(void **state)
{
    (void)state;
    assert_restores((struct data_origin){.restored = true}, "{\"postgresql\": {\"use_slots\": true}}");
    assert_restores((struct data_origin){.restored = true, .original_gone = true},
                    "{\"backup\": {\"keep\": 1}, \"postgresql\": {\"pre_promote\": \"x\", \"use_slots\": true}}");
    assert_restores((struct data_origin){0}, /* as in a migration from Patroni */
                    "{\"backup\": {\"repository\": \"/r\", \"keep\": 1},"
                    " \"postgresql\": {\"pre_promote\": \"x\", \"use_slots\": true}}");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_a_copy_inherits),
        cmocka_unit_test(test_a_trial_has_no_hooks_and_no_backups),
        cmocka_unit_test(test_what_is_used_instead),
        cmocka_unit_test(test_every_key_with_every_kind_of_value),
        cmocka_unit_test(test_a_change_may_keep_an_invalid_value_but_add_none),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
