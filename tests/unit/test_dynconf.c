#include "pgquorum/base/buf.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/config/dynconf_entries.h"
#include "pgquorum/config/dynconf_value.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static void test_defaults(void **state)
{
    struct dynconf d;

    (void)state;
    assert_int_equal(dynconf_init(&d), 0);
    assert_int_equal(d.ttl_ms, 3000);
    assert_int_equal(d.loop_wait_ms, 1000);
    assert_int_equal(d.retry_timeout_ms, 1000);
    assert_int_equal(d.maximum_lag_on_failover, 1048576);
    assert_int_equal(d.maximum_lag_on_syncnode, -1);
    assert_int_equal(d.max_timelines_history, 0);
    assert_int_equal(d.primary_start_timeout_ms, 300000);
    assert_int_equal(d.primary_stop_timeout_ms, 0);
    assert_int_equal(d.storage_timeout_ms, 10000);
    assert_int_equal(d.sync_mode, SYNC_QUORUM);
    assert_int_equal(d.sync_node_count, 1);
    assert_int_equal(d.member_slots_ttl_ms, 1800000);
    assert_true(d.use_slots);
    assert_true(d.crash_handover);
    assert_false(d.sync_strict || d.failsafe_mode || d.pause || d.check_timeline);
    assert_null(d.slots);
    assert_null(d.ignore_slots);
    assert_null(d.standby_cluster);
    assert_true(json_is_object(d.postgresql));
    assert_true(json_is_object(d.document));
    dynconf_close(&d);
}

/* Refused documents: the message starts with the path. */
static void test_refused(void **state)
{
    static const struct {
        const char *text, *errmsg;
    } cases[] = {
        {"", "configuration: expected JSON"},
        {"{", "configuration: expected JSON"},
        {"[]", "configuration: expected a map"},
        {"3", "configuration: expected JSON"},
        {"{\"ttl\": \"abc\"}", "ttl: expected seconds, 1 to 3600"},
        {"{\"ttl\": true}", "ttl: expected"},
        {"{\"ttl\": [3]}", "ttl: expected"},
        {"{\"ttl\": 3601}", "ttl: expected"},
        {"{\"ttl\": \"2h\"}", "ttl: expected"},
        {"{\"ttl\": \"5MB\"}", "ttl: expected"},
        {"{\"loop_wait\": {}}", "loop_wait: expected"},
        {"{\"retry_timeout\": \"\"}", "retry_timeout: expected"},
        {"{\"maximum_lag_on_failover\": \"1min\"}", "maximum_lag_on_failover: expected a size"},
        {"{\"maximum_lag_on_failover\": \"9999999TB\"}", "maximum_lag_on_failover: expected"},
        {"{\"primary_start_timeout\": 9999999}", "primary_start_timeout: expected"},
        {"{\"master_stop_timeout\": \"x\"}", "master_stop_timeout: expected"},
        {"{\"check_timeline\": \"perhaps\"}", "check_timeline: expected a boolean"},
        {"{\"pause\": 2}", "pause: expected a boolean"},
        {"{\"crash_handover\": \"2\"}", "crash_handover: expected"},
        {"{\"synchronous_mode\": \"quroum\"}", "synchronous_mode: expected on, off or quorum"},
        {"{\"synchronous_mode\": 2}", "synchronous_mode: expected"},
        {"{\"synchronous_node_count\": \"many\"}", "synchronous_node_count: expected"},
        {"{\"max_timelines_history\": 99999999999}", "max_timelines_history: expected"},
        {"{\"slots\": []}", "slots: expected a map"},
        {"{\"permanent_slots\": \"a\"}", "permanent_slots: expected a map"},
        {"{\"ignore_slots\": {}}", "ignore_slots: expected a list"},
        {"{\"ignore_slots\": [1]}", "ignore_slots: expected a list"},
        {"{\"standby_cluster\": \"host\"}", "standby_cluster: expected a map"},
        {"{\"standby_cluster\": {\"port\": 70000}}", "standby_cluster.port: expected"},
        {"{\"standby_cluster\": {\"port\": \"abc\"}}", "standby_cluster.port: expected"},
        {"{\"standby_cluster\": {\"port\": []}}", "standby_cluster.port: expected"},
        {"{\"postgresql\": []}", "postgresql: expected a map"},
        {"{\"postgresql\": {\"parameters\": []}}", "postgresql.parameters: expected a map"},
        {"{\"postgresql\": {\"pg_hba\": \"host all\"}}",
         "postgresql.pg_hba: expected a list of lines"},
        {"{\"postgresql\": {\"pg_hba\": [1]}}", "postgresql.pg_hba: expected a list of lines"},
        {"{\"postgresql\": {\"use_slots\": \"x\"}}", "postgresql.use_slots: expected a boolean"},
        {"{\"postgresql\": {\"pg_ctl_timeout\": -1}}",
         "postgresql.pg_ctl_timeout: expected seconds"},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct dynconf d;
        char errmsg[ERRMSG_LEN] = "";
        memset(&d, 0x5a, sizeof(d));
        assert_int_equal(dynconf_parse(cases[i].text, strlen(cases[i].text), &d, NULL, errmsg),
                         ERR_INVALID);
        if (strncmp(errmsg, cases[i].errmsg, strlen(cases[i].errmsg)) != 0)
            fail_msg("%s: %s", cases[i].text, errmsg);
        assert_int_equal(d.ttl_ms, 0x5a5a5a5a); /* untouched */
    }
}

static void parse(const char *text, struct dynconf *d, struct buf *warnings)
{
    char errmsg[ERRMSG_LEN] = "";

    buf_init(warnings, 65536);
    if (dynconf_parse(text, strlen(text), d, warnings, errmsg) != 0)
        fail_msg("%s: %s", text, errmsg);
}

/* docs/reference/slots.md, clause 12: what is not understood never drops a slot. */
static void test_slot_budget(void **state)
{
    static const struct {
        const char *slot;
        uint64_t max;
        bool drop, warned;
    } cases[] = {
        {"{}", 10240, false, false},
        {"{\"type\": \"physical\", \"keep_max\": \"2GB\", \"keep_max_action\": \"drop\"}", 2048, true, false},
        {"{\"type\": \"physical\", \"keep_max\": 0, \"keep_max_action\": \"warn\"}", 0, false, false},
        {"{\"type\": \"physical\", \"keep_max\": \"much\", \"keep_max_action\": \"drop\"}", 10240, false, true},
        {"{\"type\": \"physical\", \"keep_max\": -1, \"keep_max_action\": \"drop\"}", 10240, false, true},
        {"{\"type\": \"physical\", \"keep_max_action\": \"delete\"}", 10240, false, true},
        {"{\"type\": \"physical\", \"keep_max_action\": \"DROP\"}", 10240, false, true},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct dynconf d;
        struct buf warnings;
        char text[256];
        uint64_t max;
        bool drop;

        snprintf(text, sizeof(text), "{\"slots\": {\"a\": %s}}", cases[i].slot);
        parse(text, &d, &warnings);
        dynconf_slot_budget(json_object_get(d.slots, "a"), &max, &drop);
        assert_true(max == cases[i].max << 20);
        assert_int_equal(drop, cases[i].drop);
        assert_int_equal(strstr(buf_cstr(&warnings), "slots.a.keep_max") != NULL, cases[i].warned);
        buf_close(&warnings);
        dynconf_close(&d);
    }
}

/* Each kind of cluster has its own, and a standby cluster no logical ones. */
static void test_slots_by_cluster(void **state)
{
    static const char slots[] = "\"slots\": {\"both\": null, \"p\": {\"type\": \"physical\", \"cluster_type\": \"primary\"},"
                                " \"s\": {\"type\": \"physical\", \"cluster_type\": \"standby\"},"
                                " \"l\": {\"database\": \"d\", \"plugin\": \"x\"}}";
    static const struct {
        const char *section, *kept[3], *elsewhere[2];
    } cases[] = {
        {"", {"both", "p", "l"}, {"s"}},
        {", \"standby_cluster\": {\"host\": \"h\"}", {"both", "s"}, {"p", "l"}},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct dynconf d;
        struct buf warnings;
        char text[512];

        snprintf(text, sizeof(text), "{%s%s}", slots, cases[i].section);
        parse(text, &d, &warnings);
        assert_int_equal(json_object_size(d.slots) + json_object_size(d.slots_elsewhere), 4);
        for (size_t k = 0; k < 3 && cases[i].kept[k] != NULL; k++)
            assert_non_null(json_object_get(d.slots, cases[i].kept[k]));
        for (size_t k = 0; k < 2 && cases[i].elsewhere[k] != NULL; k++)
            assert_non_null(json_object_get(d.slots_elsewhere, cases[i].elsewhere[k]));
        buf_close(&warnings);
        dynconf_close(&d);
    }
}

static void test_text_forms(void **state)
{
    struct dynconf d;
    struct buf warnings;

    (void)state;
    parse("{\"ttl\": \"30\", \"loop_wait\": \"10s\", \"retry_timeout\": 10, \"synchronous_mode\": "
          "\"on\","
          " \"synchronous_mode_strict\": \"yes\", \"pause\": 1, \"maximum_lag_on_failover\": "
          "\"16MB\","
          " \"master_start_timeout\": \"5min\", \"member_slots_ttl\": \"30min\", "
          "\"max_timelines_history\": 5,"
          " \"maximum_lag_on_syncnode\": \"1kB\", \"check_timeline\": true, \"unheard_of\": [1],"
          " \"storage_timeout\": null, \"crash_handover\": false, \"failsafe_mode\": \"off\", \"slots_strict\": \"on\"}",
          &d, &warnings);
    assert_string_equal(buf_cstr(&warnings), "");
    assert_int_equal(d.ttl_ms, 30000);
    assert_int_equal(d.loop_wait_ms, 10000);
    assert_int_equal(d.retry_timeout_ms, 10000);
    assert_int_equal(d.sync_mode, SYNC_ON);
    assert_true(d.sync_strict);
    assert_true(d.pause);
    assert_true(d.check_timeline);
    assert_false(d.crash_handover);
    assert_true(d.slots_strict);
    assert_int_equal(d.maximum_lag_on_failover, 16777216);
    assert_int_equal(d.maximum_lag_on_syncnode, 1024);
    assert_int_equal(d.primary_start_timeout_ms, 300000);
    assert_int_equal(d.member_slots_ttl_ms, 1800000);
    assert_int_equal(d.max_timelines_history, 5);
    assert_int_equal(d.storage_timeout_ms, 10000);
    assert_non_null(json_object_get(d.document, "unheard_of"));
    buf_close(&warnings);
    dynconf_close(&d);
}

static void test_aliases(void **state)
{
    struct dynconf d;
    struct buf warnings;

    (void)state;
    parse("{\"primary_start_timeout\": 1, \"master_start_timeout\": 2, \"master_stop_timeout\": 3,"
          " \"slots\": {\"a\": null}, \"permanent_slots\": {\"b\": null}}",
          &d, &warnings);
    assert_int_equal(d.primary_start_timeout_ms, 1000);
    assert_int_equal(d.primary_stop_timeout_ms, 3000);
    assert_null(json_object_get(d.slots, "a"));
    assert_non_null(json_object_get(d.slots, "b"));
    buf_close(&warnings);
    dynconf_close(&d);
    parse("{\"permanent_slots\": {}, \"slots\": {\"a\": {}}}", &d, &warnings);
    assert_string_equal(json_string_value(json_object_get(json_object_get(d.slots, "a"), "type")),
                        "physical");
    buf_close(&warnings);
    dynconf_close(&d);
}

/* Each name that a key has had is read where it stands alone, and which wins where there are several. */
static void test_former_names(void **state)
{
    static const struct {
        const char *text, *slot;
        uint32_t start_ms, stop_ms;
    } cases[] = {
        {"{\"master_start_timeout\": 7}", NULL, 7000, 0},
        {"{\"master_stop_timeout\": 8}", NULL, 300000, 8000},
        {"{\"permanent_slots\": {\"a\": null}}", "a", 300000, 0},
        {"{\"permanent_replication_slots\": {\"b\": null}}", "b", 300000, 0},
        {"{\"slots\": {\"a\": null}, \"permanent_replication_slots\": {\"b\": null}}", "b", 300000, 0},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct dynconf d;
        struct buf warnings;

        parse(cases[i].text, &d, &warnings);
        assert_int_equal(d.primary_start_timeout_ms, cases[i].start_ms);
        assert_int_equal(d.primary_stop_timeout_ms, cases[i].stop_ms);
        assert_int_equal(json_object_size(d.slots), cases[i].slot != NULL);
        if (cases[i].slot != NULL)
            assert_non_null(json_object_get(d.slots, cases[i].slot));
        buf_close(&warnings);
        dynconf_close(&d);
    }
}

static void test_raised(void **state)
{
    static const struct {
        const char *text;
        uint32_t ttl_ms, loop_wait_ms, retry_timeout_ms;
        int node_count;
        const char *warning;
    } cases[] = {
        {"{\"ttl\": 0}", 1000, 1000, 1000, 1, "ttl: 0 is below the minimum, 1 is used\n"},
        {"{\"ttl\": -5}", 1000, 1000, 1000, 1, "ttl: -5 is below the minimum, 1 is used\n"},
        {"{\"ttl\": 1}", 1000, 1000, 1000, 1, ""},
        {"{\"ttl\": 2, \"retry_timeout\": 10}", 2000, 1000, 2000, 1,
         "retry_timeout: 10 is longer than ttl, 2 is used\n"},
        {"{\"ttl\": 30, \"loop_wait\": 10, \"retry_timeout\": 30}", 30000, 10000, 30000, 1, ""},
        {"{\"loop_wait\": 0}", 3000, 1000, 1000, 1,
         "loop_wait: 0 is below the minimum, 1 is used\n"},
        {"{\"synchronous_node_count\": -2}", 3000, 1000, 1000, 0, ""},
        {"{\"synchronous_node_count\": 0, \"synchronous_mode_strict\": true}", 3000, 1000, 1000, 1,
         "synchronous_node_count: 0 is too few for synchronous_mode_strict, 1 is used\n"},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct dynconf d;
        struct buf warnings;
        parse(cases[i].text, &d, &warnings);
        assert_int_equal(d.ttl_ms, cases[i].ttl_ms);
        assert_int_equal(d.loop_wait_ms, cases[i].loop_wait_ms);
        assert_int_equal(d.retry_timeout_ms, cases[i].retry_timeout_ms);
        assert_int_equal(d.sync_node_count, cases[i].node_count);
        assert_string_equal(buf_cstr(&warnings), cases[i].warning);
        buf_close(&warnings);
        dynconf_close(&d);
    }
}

static void test_slots(void **state)
{
    struct dynconf d;
    struct buf warnings;

    (void)state;
    parse("{\"slots\": {\"p\": {\"type\": \"physical\"}, \"l\": {\"database\": \"d\", \"plugin\": "
          "\"o\"},"
          " \"Bad\": null, \"half\": {\"type\": \"logical\"}, \"odd\": {\"type\": 3}, \"text\": "
          "\"x\"},"
          " \"ignore_slots\": [{\"name\": \"x\"}]}",
          &d, &warnings);
    assert_int_equal(json_object_size(d.slots), 2);
    assert_string_equal(json_string_value(json_object_get(json_object_get(d.slots, "l"), "type")),
                        "logical");
    assert_non_null(strstr(buf_cstr(&warnings), "slots.Bad: ignored"));
    assert_non_null(strstr(buf_cstr(&warnings), "slots.half: ignored"));
    assert_non_null(strstr(buf_cstr(&warnings), "slots.odd: ignored"));
    assert_non_null(strstr(buf_cstr(&warnings), "slots.text: ignored"));
    assert_int_equal(json_array_size(d.ignore_slots), 1);
    assert_int_equal(json_object_size(json_object_get(d.document, "slots")),
                     6); /* stored as written */
    buf_close(&warnings);
    dynconf_close(&d);
}

static void test_keys_of_entries(void **state)
{
    static const struct {
        const char *text, *warning;
        bool refused;
    } cases[] = {
        {"{\"slots\": {\"a\": {\"alarm_afer\": \"25h\"}}}",
         "slots.a.alarm_afer: ignored; unknown key; did you mean alarm_after?\n", true},
        {"{\"permanent_slots\": {\"a\": {\"databse\": \"d\", \"plugin\": \"p\"}}}",
         "permanent_slots.a.databse: ignored; unknown key; did you mean database?\n", true},
        {"{\"slots\": {\"a\": {\"cluster_type\": \"master\"}}}",
         "slots.a.cluster_type: ignored; expected one of primary, standby\n", true},
        {"{\"ignore_slots\": [{\"nmae\": \"a\"}]}", "ignore_slots.nmae: ignored; unknown key; did you mean name?\n", true},
        {"{\"ignore_slots\": [{\"slot_name\": \"a\"}]}", "ignore_slots.slot_name: ignored; unknown key\n", true},
        {"{\"slots\": {\"a\": {\"owner\": \"sales\"}}}", "slots.a.owner: ignored; unknown key\n", false},
        {"{\"slots\": {\"a\": {\"two\\nlines\": 1}}}", "slots.a.two: ignored; unknown key\n", false},
        {"{\"slots\": {\"a\": {\"type\": \"logical\", \"database\": \"d\", \"plugin\": \"p\", \"keep_max\": \"1TB\","
         " \"keep_max_action\": \"drop\", \"alarm_after\": \"60d\", \"cluster_type\": null}, \"b\": null},"
         " \"ignore_slots\": [{\"name\": \"c\", \"type\": \"logical\", \"database\": \"d\", \"plugin\": \"p\"}]}",
         "", false},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        char errmsg[ERRMSG_LEN];
        struct dynconf d;
        struct buf warnings;

        parse(cases[i].text, &d, &warnings);
        assert_string_equal(buf_cstr(&warnings), cases[i].warning);
        assert_int_equal(dynconf_new_entries_valid(NULL, d.document, errmsg), !cases[i].refused);
        assert_true(dynconf_new_entries_valid(d.document, d.document, errmsg));
        buf_close(&warnings);
        dynconf_close(&d);
    }
}

static void test_single_keys_are_read_by_the_table(void **state)
{
    json_auto_t *document = json_pack("{s:s, s:s, s:s, s:s}", "pause", "on", "master_start_timeout", "1min", "ttl",
                                      "long", "synchronous_mode", "QUORUM");
    json_auto_t *local = json_pack("{s:s}", "gentle_basebackup", "off");

    (void)state;
    assert_true(dynconf_flag(document, "pause"));
    assert_true(dynconf_flag(document, "activity_history"));
    assert_int_equal(dynconf_number(document, "primary_start_timeout"), 60);
    assert_int_equal(dynconf_number(document, "ttl"), 3);
    assert_int_equal(dynconf_sync_mode(document), SYNC_QUORUM);
    assert_false(postgresql_flag(local, NULL, "gentle_basebackup"));
    assert_true(postgresql_flag(NULL, NULL, "gentle_basebackup"));
    assert_int_equal(postgresql_number(local, NULL, "pg_ctl_timeout"), 60);
}

static void test_a_stored_list_of_the_wrong_form_stays_in_use(void **state)
{
    char errmsg[ERRMSG_LEN];
    struct dynconf d;
    struct buf warnings;

    (void)state;
    parse("{\"postgresql\": {\"pg_hba_primary\": [\"local all all peer\", 1]}}", &d, &warnings);
    assert_non_null(json_object_get(d.postgresql, "pg_hba_primary"));
    assert_true(dynconf_new_lists_valid(d.document, d.document, errmsg));
    assert_false(dynconf_new_lists_valid(NULL, d.document, errmsg));
    assert_string_equal(errmsg, "postgresql.pg_hba_primary: expected a list of lines");
    buf_close(&warnings);
    dynconf_close(&d);
}

static void test_slot_count_is_bounded(void **state)
{
    json_t *document = json_object(), *slots = json_object();
    char name[16], errmsg[ERRMSG_LEN], *text;
    struct dynconf d;

    (void)state;
    for (int i = 0; i <= SLOTS_MAX; i++) {
        snprintf(name, sizeof(name), "s%d", i);
        json_object_set_new(slots, name, json_null());
    }
    json_object_set_new(document, "slots", slots);
    text = json_dumps(document, 0);
    assert_int_equal(dynconf_parse(text, strlen(text), &d, NULL, errmsg), ERR_INVALID);
    assert_non_null(strstr(errmsg, "slots: expected at most"));
    free(text);
    json_decref(document);
}

static void test_too_long(void **state)
{
    char errmsg[ERRMSG_LEN], *text = malloc(CONFIG_LEN_MAX + 1);
    struct dynconf d;

    (void)state;
    memset(text, ' ', CONFIG_LEN_MAX + 1);
    memcpy(text, "{}", 2);
    assert_int_equal(dynconf_parse(text, CONFIG_LEN_MAX + 1, &d, NULL, errmsg), ERR_INVALID);
    assert_int_equal(dynconf_parse(text, CONFIG_LEN_MAX, &d, NULL, errmsg), 0);
    dynconf_close(&d);
    free(text);
}

static void test_standby_cluster(void **state)
{
    struct dynconf d;
    struct buf warnings;

    (void)state;
    parse("{\"standby_cluster\": {\"primary_slot_name\": \"x\"}}", &d, &warnings);
    assert_null(d.standby_cluster);
    dynconf_close(&d);
    buf_close(&warnings);
    parse("{\"standby_cluster\": {\"host\": \"\", \"port\": \"\"}}", &d, &warnings);
    assert_null(d.standby_cluster);
    dynconf_close(&d);
    buf_close(&warnings);
    parse("{\"standby_cluster\": {\"host\": \"a,b\", \"port\": \"5432,5433\", \"unknown\": 1}}", &d,
          &warnings);
    assert_int_equal(json_object_size(d.standby_cluster), 2);
    dynconf_close(&d);
    buf_close(&warnings);
    parse("{\"standby_cluster\": {\"port\": 5432}}", &d, &warnings);
    assert_non_null(d.standby_cluster);
    dynconf_close(&d);
    buf_close(&warnings);
}

static void test_postgresql(void **state)
{
    struct dynconf d;
    struct buf warnings;

    (void)state;
    parse("{\"postgresql\": {\"use_slots\": \"no\", \"data_dir\": \"/x\", \"listen\": \"*:1\","
          " \"authentication\": {}, \"parameters\": {\"a\": 1}, \"create_replica_methods\": "
          "\"basebackup\"}}",
          &d, &warnings);
    assert_false(d.use_slots);
    assert_null(json_object_get(d.postgresql, "data_dir"));
    assert_null(json_object_get(d.postgresql, "listen"));
    assert_null(json_object_get(d.postgresql, "authentication"));
    assert_non_null(json_object_get(d.postgresql, "parameters"));
    assert_non_null(strstr(buf_cstr(&warnings), "postgresql.data_dir: belongs in the local"));
    assert_non_null(json_object_get(json_object_get(d.document, "postgresql"), "data_dir"));
    buf_close(&warnings);
    dynconf_close(&d);
}

static void test_truncations(void **state)
{
    static const char text[] =
        "{\"ttl\":30,\"slots\":{\"a\":null},\"standby_cluster\":{\"host\":\"h\"},"
        "\"postgresql\":{\"parameters\":{\"x\":\"y\"}},\"synchronous_mode\":\"quorum\"}";
    struct dynconf d;
    char errmsg[ERRMSG_LEN];

    (void)state;
    for (size_t len = 0; len < sizeof(text) - 1; len++) {
        char *cut = malloc(len + 1);
        memcpy(cut, text, len);
        assert_int_equal(dynconf_parse(cut, len, &d, NULL, errmsg), ERR_INVALID);
        free(cut);
    }
    assert_int_equal(dynconf_parse(text, sizeof(text) - 1, &d, NULL, errmsg), 0);
    assert_int_equal(d.sync_mode, SYNC_OFF); /* of no use in a standby cluster */
    dynconf_close(&d);
}

static void test_merge(void **state)
{
    static const struct {
        const char *target, *patch, *result;
        bool changed;
    } cases[] = {
        {"{}", "{}", "{}", false},
        {"{\"a\":1}", "{\"a\":1}", "{\"a\":1}", false},
        {"{\"a\":1}", "{\"a\":\"1\"}", "{\"a\":1}", false},
        {"{\"a\":\"1\"}", "{\"a\":1}", "{\"a\":\"1\"}", false},
        {"{\"a\":1}", "{\"a\":2}", "{\"a\":2}", true},
        {"{\"a\":true}", "{\"a\":\"True\"}", "{\"a\":true}", false},
        {"{\"a\":true}", "{\"a\":\"on\"}", "{\"a\":\"on\"}", true},
        {"{\"a\":true}", "{\"a\":false}", "{\"a\":false}", true},
        {"{\"a\":1.5}", "{\"a\":\"1.5\"}", "{\"a\":1.5}", false},
        {"{\"a\":1.0}", "{\"a\":1}", "{\"a\":1}", true},
        {"{\"a\":1}", "{\"a\":null}", "{}", true},
        {"{}", "{\"a\":null}", "{}", false},
        {"{\"a\":null}", "{\"a\":null}", "{}", false},
        {"{\"a\":null}", "{\"a\":\"None\"}", "{\"a\":null}", false},
        {"{\"a\":{\"b\":1,\"c\":2}}", "{\"a\":{\"b\":null,\"d\":3}}", "{\"a\":{\"c\":2,\"d\":3}}",
         true},
        {"{\"a\":{\"b\":1}}", "{\"a\":{\"b\":\"1\"}}", "{\"a\":{\"b\":1}}", false},
        {"{\"a\":{\"b\":1}}", "{\"a\":{}}", "{\"a\":{\"b\":1}}", false},
        {"{\"a\":{\"b\":1}}", "{\"a\":3}", "{\"a\":3}", true},
        {"{\"a\":3}", "{\"a\":{\"b\":1}}", "{\"a\":{\"b\":1}}", true},
        {"{}", "{\"a\":{\"b\":1}}", "{\"a\":{\"b\":1}}", true},
        {"{\"a\":[1]}", "{\"a\":[1]}", "{\"a\":[1]}", false},
        {"{\"a\":[1]}", "{\"a\":[\"1\"]}", "{\"a\":[\"1\"]}", true},
        {"{\"a\":[1,2]}", "{\"a\":[2]}", "{\"a\":[2]}", true},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        json_t *target = json_loads(cases[i].target, 0, NULL),
               *patch = json_loads(cases[i].patch, 0, NULL);
        json_t *patch_before = json_deep_copy(patch);
        char *text;
        bool changed = dynconf_merge(target, patch);
        text = json_dumps(target, JSON_COMPACT | JSON_SORT_KEYS);
        if (strcmp(text, cases[i].result) != 0 || changed != cases[i].changed)
            fail_msg("%s + %s = %s, %d", cases[i].target, cases[i].patch, text, changed);
        assert_true(json_equal(patch, patch_before));
        free(text);
        json_decref(target);
        json_decref(patch);
        json_decref(patch_before);
    }
}

/* What is merged in is a copy: a later change of the target leaves the patch alone. */
static void test_merge_copies(void **state)
{
    json_t *target = json_object(), *patch = json_loads("{\"a\":{\"b\":1}}", 0, NULL);
    json_t *second = json_loads("{\"a\":{\"b\":2}}", 0, NULL);

    (void)state;
    assert_true(dynconf_merge(target, patch));
    assert_true(dynconf_merge(target, second));
    assert_int_equal(json_integer_value(json_object_get(json_object_get(patch, "a"), "b")), 1);
    json_decref(target);
    json_decref(patch);
    json_decref(second);
}

/* S59 */
static void test_fractional_ttl(void **unused)
{
    static const struct {
        const char *ttl, *rest;
        uint32_t rounded_ms, lease_ms;
        const char *problem;
    } cases[] = {
        {"0.5", "\"quorum\"", 1000, 500, NULL},
        {"\"750ms\"", "true", 1000, 750, NULL},
        {"\"1.4\"", "true", 1000, 1400, NULL},
        {"2.0", "false", 2000, 2000, NULL},
        {"0.5", "false", 1000, 1000, "needs synchronous_mode"},
        {"2.5", "false", 2000, 2000, "needs synchronous_mode"},
        {"0.5", "true, \"standby_cluster\": {\"host\": \"h\"}", 1000, 1000, "standby cluster"},
        {"0.499", "true", 1000, 1000, "0.5 to 3600"},
        {"3600.4", "true", 3600000, 3600000, "0.5 to 3600"},
    };

    (void)unused;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        char text[200], errmsg[ERRMSG_LEN];
        struct buf warnings;
        struct dynconf d;

        snprintf(text, sizeof(text), "{\"ttl\": %s, \"synchronous_mode\": %s}", cases[i].ttl, cases[i].rest);
        buf_init(&warnings, 1000);
        assert_int_equal(dynconf_parse(text, strlen(text), &d, &warnings, errmsg), 0);
        assert_int_equal(dynconf_lease_ms(&d, false), cases[i].rounded_ms);
        assert_int_equal(dynconf_lease_ms(&d, true), cases[i].lease_ms);
        assert_int_equal(d.ttl_problem != NULL, cases[i].problem != NULL);
        if (cases[i].problem == NULL)
            assert_int_equal(warnings.len, 0);
        else
            assert_non_null(strstr(buf_cstr(&warnings), cases[i].problem));
        buf_close(&warnings);
        dynconf_close(&d);
    }
}

/* Releases before 0.3.0 have stored such an entry and ignored it. Sent back with a new one, it stays ignored. */
static void test_a_stored_empty_slot_entry(void **unused)
{
    json_auto_t *before = json_loads("{\"slots\": {\"stored\": 0}}", 0, NULL);
    json_auto_t *after = json_loads("{\"slots\": {\"stored\": 0, \"added\": 0}}", 0, NULL);
    json_auto_t *expected = json_loads("{\"slots\": {\"stored\": 0, \"added\": {\"type\": \"physical\"}}}", 0, NULL);
    char errmsg[ERRMSG_LEN];

    (void)unused;
    assert_true(dynconf_expand_new_slots(before, after));
    assert_true(json_equal(after, expected));
    assert_true(dynconf_new_slots_valid(before, after, errmsg));
    assert_false(dynconf_new_slots_valid(NULL, after, errmsg));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_defaults),
                                       cmocka_unit_test(test_refused),
                                       cmocka_unit_test(test_text_forms),
                                       cmocka_unit_test(test_aliases),
        cmocka_unit_test(test_former_names),
                                       cmocka_unit_test(test_raised),
                                       cmocka_unit_test(test_slots),
                                       cmocka_unit_test(test_a_stored_empty_slot_entry),
                                       cmocka_unit_test(test_slot_budget),
                                       cmocka_unit_test(test_slots_by_cluster),
                                       cmocka_unit_test(test_keys_of_entries),
        cmocka_unit_test(test_single_keys_are_read_by_the_table),
        cmocka_unit_test(test_a_stored_list_of_the_wrong_form_stays_in_use),
        cmocka_unit_test(test_slot_count_is_bounded),
                                       cmocka_unit_test(test_too_long),
                                       cmocka_unit_test(test_standby_cluster),
                                       cmocka_unit_test(test_postgresql),
                                       cmocka_unit_test(test_truncations),
                                       cmocka_unit_test(test_merge),
                                       cmocka_unit_test(test_fractional_ttl),
                                       cmocka_unit_test(test_merge_copies)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
