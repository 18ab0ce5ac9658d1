#include "pgdata/conf/conf_judge.h"
#include "agent/postgres/ops/rewind_check.h"
#include "agent/postgres/pg.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/pgdata/pgconf.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

static json_t *json(const char *text)
{
    json_t *value = json_loads(text, 0, NULL);

    assert_non_null(value);
    return value;
}

static struct pgconf_in base_in(void)
{
    return (struct pgconf_in){
        .major = 15,
        .scope = "it's",
        .listen_addresses = "127.0.0.1",
        .port = 5433,
        .config_dir = "/data",
        .include = "postgresql.base.conf",
    };
}

static const char *value(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));

    return text != NULL ? text : "(none)";
}

static void test_precedence(void **state)
{
    json_t *local = json("{\"parameters\": {\"Work_Mem\": \"9MB\", \"max_connections\": 500,"
                         " \"fsync\": false, \"my.guc\": 1.5}, \"pg_hba\": [\"local\"]}");
    json_t *dynamic = json("{\"parameters\": {\"work_mem\": \"8MB\", \"max_connections\": \"60\","
                           " \"wal_level\": \"hot_standby\", \"max_wal_senders\": 1, \"port\": 1,"
                           " \"wal_keep_segments\": 4, \"bad name\": 1, \"restore_command\": \"x\","
                           " \"gone\": null, \"pgquorum.epoch\": 99}, \"pg_hba\": [\"host\"]}");
    struct pgconf_in in = base_in();
    struct buf warnings;
    json_t *p;

    (void)state;
    buf_init(&warnings, 4096);
    in.local = local;
    in.dynamic = dynamic;
    p = pgconf_parameters(&in, &warnings);
    assert_string_equal(value(p, "work_mem"), "9MB");       /* local wins */
    assert_string_equal(value(p, "max_connections"), "60"); /* controlled: dynamic only */
    assert_string_equal(value(p, "max_wal_senders"), "10"); /* too small: the default */
    assert_string_equal(value(p, "wal_level"), "replica");  /* old spelling */
    assert_string_equal(value(p, "wal_keep_size"), "64MB"); /* converted */
    assert_string_equal(value(p, "wal_keep_segments"), "(none)");
    assert_string_equal(value(p, "port"), "5433");
    assert_string_equal(value(p, "fsync"), "off");
    assert_string_equal(value(p, "my.guc"), "1.5");
    assert_string_equal(value(p, "bad name"), "(none)");
    assert_string_equal(value(p, "gone"), "(none)");
    assert_string_equal(value(p, "restore_command"), "(none)"); /* recovery part */
    assert_string_equal(value(p, "wal_retrieve_retry_interval"), "(none)"); /* a primary */
    assert_string_equal(value(p, "pgquorum.epoch"), "(none)"); /* only the agent's */
    assert_non_null(strstr(buf_cstr(&warnings), "max_wal_senders"));
    assert_non_null(strstr(buf_cstr(&warnings), "bad name"));
    assert_non_null(strstr(buf_cstr(&warnings), "max_connections = '500': no effect in a node's own file"));
    assert_true(pgconf_setting(local, dynamic, "pg_hba") == json_object_get(local, "pg_hba"));
    json_decref(p);
    in.major = 12;
    p = pgconf_parameters(&in, NULL);
    assert_string_equal(value(p, "wal_keep_segments"), "4");
    assert_string_equal(value(p, "wal_keep_size"), "(none)");
    json_decref(p);
    json_decref(local);
    json_decref(dynamic);
    buf_close(&warnings);
}

/* Another spelling than PostgreSQL's own would look like a change for ever. */
static void test_spelling(void **state)
{
    json_t *dynamic = json("{\"parameters\": {\"track_commit_timestamp\": \"Yes\", \"wal_log_hints\": \"0\","
                           " \"hot_standby\": 1}}");
    json_t *local = json("{\"parameters\": {\"track_commit_timestamp\": \"true\"}}");
    struct pgconf_in in = base_in();
    struct buf warnings;
    json_t *p;

    (void)state;
    buf_init(&warnings, 4096);
    in.local = local;
    in.dynamic = dynamic;
    p = pgconf_parameters(&in, &warnings);
    assert_string_equal(value(p, "track_commit_timestamp"), "on");
    assert_string_equal(value(p, "wal_log_hints"), "off");
    assert_string_equal(value(p, "hot_standby"), "on");
    assert_int_equal(warnings.len, 0); /* the node's own file says the same */
    json_decref(p);
    buf_close(&warnings);
    json_decref(dynamic);
    json_decref(local);
}

/* What guc-file.l cannot read as a name must not reach the file: the server would not start any more. */
static void test_roles(void **state)
{
    json_t *local = json("{\"parameters\": {\"work_mem\": \"1MB\"}, \"parameters_replica\": {\"work_mem\": \"2MB\","
                         " \"max_connections\": 200, \"recovery_min_apply_delay\": \"1h\"}}");
    json_t *dynamic = json("{\"parameters_replica\": {\"work_mem\": \"3MB\", \"temp_buffers\": \"9MB\"},"
                           " \"standby_feedback\": true, \"recovery_conf\": {\"restore_command\": \"x\"},"
                           " \"parameters_primary\": {\"work_mem\": \"4MB\"},"
                           " \"parameters_standby_leader\": {\"fsync\": false}}");
    struct pgconf_in in = base_in();
    struct buf warnings;
    json_t *p;

    (void)state;
    buf_init(&warnings, 4096);
    in.local = local;
    in.dynamic = dynamic;
    p = pgconf_parameters(&in, &warnings);
    assert_string_equal(value(p, "work_mem"), "4MB");
    assert_int_equal(warnings.len, 0);
    json_decref(p);
    in.standby = true;
    p = pgconf_parameters(&in, &warnings);
    assert_string_equal(value(p, "work_mem"), "2MB");
    assert_string_equal(value(p, "max_connections"), "100");
    assert_non_null(strstr(buf_cstr(&warnings), "max_connections"));
    assert_string_equal(value(p, "temp_buffers"), "(none)");         /* the member's own section replaces the other */
    assert_string_equal(value(p, "hot_standby_feedback"), "(none)"); /* as with any delay */
    json_decref(p);
    p = pgconf_recovery(&in);
    assert_string_equal(value(p, "recovery_min_apply_delay"), "1h");
    assert_string_equal(value(p, "restore_command"), "x");
    json_decref(p);
    in.remote = true;
    p = pgconf_recovery(&in);
    assert_string_equal(value(p, "recovery_min_apply_delay"), "(none)");
    assert_string_equal(value(p, "restore_command"), "x");
    json_decref(p);
    p = pgconf_parameters(&in, NULL);
    assert_string_equal(value(p, "work_mem"), "1MB");
    assert_string_equal(value(p, "fsync"), "off");
    json_decref(p);
    buf_close(&warnings);
    json_decref(local);
    json_decref(dynamic);
}

static void test_names(void **state)
{
    static const char *const bad[] = {"", "a$", "q.a$b", "a.b.c", "a.", ".a", "1a", "q.1", "a-b", "a b"};
    static const char *const good[] = {"work_mem", "_x", "q.a_1", "Q.b"};
    struct pgconf_in in = base_in();
    json_t *parameters = json_object(), *p;

    (void)state;
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
        json_object_set_new(parameters, bad[i], json_string("x"));
    for (size_t i = 0; i < sizeof(good) / sizeof(good[0]); i++)
        json_object_set_new(parameters, good[i], json_string("x"));
    in.dynamic = json_pack("{s:o}", "parameters", parameters);
    p = pgconf_parameters(&in, NULL);
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
        assert_string_equal(value(p, bad[i]), "(none)");
    assert_string_equal(value(p, "work_mem"), "x");
    assert_string_equal(value(p, "_x"), "x");
    assert_string_equal(value(p, "q.a_1"), "x");
    assert_string_equal(value(p, "q.b"), "x");
    json_decref(p);
    json_decref((json_t *)(uintptr_t)in.dynamic);
}

static void test_agent_values(void **state)
{
    json_t *dynamic = json("{\"parameters\": {\"synchronous_standby_names\": \"user\"}}");
    struct controldata limits = {
        .has_limits = true, .max_connections = 300, .max_worker_processes = 4};
    struct pgconf_in in = base_in();
    json_t *p;

    (void)state;
    in.dynamic = dynamic;
    p = pgconf_parameters(&in, NULL);
    assert_string_equal(value(p, "synchronous_standby_names"), "user");
    json_decref(p);
    in.sync_names = "";
    p = pgconf_parameters(&in, NULL);
    assert_string_equal(value(p, "synchronous_standby_names"), "");
    json_decref(p);
    in.logical_slots = true;
    in.awaited_slots = "n2, n3";
    in.major = 16;
    p = pgconf_parameters(&in, NULL);
    assert_string_equal(value(p, "synchronized_standby_slots"), "(none)");
    assert_string_equal(value(p, "hot_standby_feedback"), "on");
    json_decref(p);
    in.no_feedback = true;
    p = pgconf_parameters(&in, NULL);
    assert_string_equal(value(p, "hot_standby_feedback"), "off");
    json_decref(p);
    in.no_feedback = false;
    in.major = 17;
    p = pgconf_parameters(&in, NULL);
    assert_string_equal(value(p, "synchronized_standby_slots"), "n2, n3");
    assert_string_equal(value(p, "sync_replication_slots"), "on");
    json_decref(p);
    in.logical_slots = false;
    in.major = 15;
    in.sync_names = "ANY 1 (a,b)";
    in.epoch = UINT64_MAX;
    in.standby = true;
    in.limits = &limits;
    in.held = json_object();
    p = pgconf_parameters(&in, NULL);
    assert_int_equal(json_object_size(in.held), 1);
    assert_string_equal(value(json_object_get(in.held, "max_connections"), "old_value"), "300");
    assert_string_equal(value(json_object_get(in.held, "max_connections"), "new_value"), "100");
    json_decref(in.held);
    in.held = NULL;
    assert_string_equal(value(p, "synchronous_standby_names"), "ANY 1 (a,b)");
    assert_string_equal(value(p, "pgquorum.epoch"), "18446744073709551615");
    assert_string_equal(value(p, "max_connections"), "300");    /* not less than the primary's */
    assert_string_equal(value(p, "max_worker_processes"), "8"); /* more is fine */
    json_decref(p);
    in.standby = false;
    p = pgconf_parameters(&in, NULL);
    assert_string_equal(value(p, "max_connections"), "100");
    json_decref(p);
    json_decref(dynamic);
}

static void test_recovery(void **state)
{
    json_t *dynamic = json("{\"recovery_conf\": {\"restore_command\": \"cp %f\","
                           " \"recovery_target_time\": \"no\", \"primary_conninfo\": \"no\"}}");
    json_t *with = json("{\"recovery_conf\": {\"recovery_end_command\": \"x\"},"
                        " \"parameters\": {\"restore_command\": \"param\"}}");
    struct pgconf_in in = base_in();
    json_t *r;

    (void)state;
    in.dynamic = dynamic;
    r = pgconf_recovery(&in);
    assert_string_equal(value(r, "restore_command"), "cp %f");
    assert_string_equal(value(r, "recovery_target_time"), ""); /* never the user's; also on a primary */
    assert_string_equal(value(r, "primary_conninfo"), "(none)");
    json_decref(r);
    in.standby = true;
    in.primary_slot_name = "me";
    r = pgconf_recovery(&in);
    assert_string_equal(value(r, "primary_slot_name"), "(none)"); /* follows nobody */
    assert_string_equal(value(r, "recovery_target_timeline"), "latest");
    assert_string_equal(value(r, "recovery_target_time"), "");
    json_decref(r);
    in.primary_conninfo = "host=a";
    in.dynamic = with;
    r = pgconf_recovery(&in);
    assert_string_equal(value(r, "primary_slot_name"), "me");
    assert_string_equal(value(r, "primary_conninfo"), "host=a");
    assert_string_equal(value(r, "restore_command"), "param"); /* replaces recovery_conf */
    assert_string_equal(value(r, "recovery_end_command"), "(none)");
    json_decref(r);
    json_decref(dynamic);
    json_decref(with);
}

/* The section's own settings win over those of `postgresql`; only the one that follows the other cluster is late. */
static void test_standby_cluster(void **state)
{
    static const struct {
        bool standby, remote;
        const char *delay;
    } cases[] = {{true, true, "5min"}, {true, false, "1s"}, {false, false, "1s"}};
    json_t *dynamic = json("{\"recovery_conf\": {\"restore_command\": \"cp\", \"archive_cleanup_command\": \"rm\","
                           " \"recovery_min_apply_delay\": \"1s\"}}");
    json_t *section = json("{\"restore_command\": \"get %f\", \"archive_cleanup_command\": \"clean %r\","
                           " \"recovery_min_apply_delay\": \"5min\"}");
    struct pgconf_in in = base_in();

    (void)state;
    in.dynamic = dynamic;
    in.standby_cluster = section;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        json_t *r;

        in.standby = cases[i].standby;
        in.remote = cases[i].remote;
        r = pgconf_recovery(&in);
        assert_string_equal(value(r, "restore_command"), "get %f");
        assert_string_equal(value(r, "archive_cleanup_command"), "clean %r");
        assert_string_equal(value(r, "recovery_min_apply_delay"), cases[i].delay);
        json_decref(r);
    }
    json_decref(dynamic);
    json_decref(section);
}

static void test_text(void **state)
{
    json_t *parameters = json("{\"b\": \"it's\", \"a\": \"c:\\\\x\", \"port\": \"1\"}");
    json_t *recovery = json("{\"restore_command\": \"cp\\n -p\\n\"}"); /* a YAML block */
    struct pgconf_in in = base_in();
    struct buf out;

    (void)state;
    buf_init(&out, 65536);
    pgconf_text(&in, parameters, recovery, &out);
    assert_non_null(strstr(buf_cstr(&out),
                           "\ninclude 'postgresql.base.conf'\n\na = 'c:\\\\x'\n"
                           "b = 'it''s'\nport = '1'\nhba_file = '/data/pg_hba.conf'\n"
                           "ident_file = '/data/pg_ident.conf'\n\n# recovery.conf\n"
                           "restore_command = 'cp\\n -p\\n'\n"));
    assert_int_equal(out.bytes[0], '#');
    buf_clear(&out);
    assert_int_equal(pgconf_arguments(parameters, &out), 1);
    assert_string_equal((const char *)out.bytes, "--port=1");
    buf_close(&out);
    json_decref(parameters);
    json_decref(recovery);
}

static void test_lines(void **state)
{
    static const char text[] = "# comment\nwork_mem = '1MB'\nPrimary_Conninfo = 'x'\n"
                               "  restore_command='y'\nrestore_commander = 'z'\nlast = 1";
    struct buf out;
    char name[64];

    (void)state;
    buf_init(&out, 65536);
    assert_true(pgconf_filter_auto(text, NULL, &out));
    assert_string_equal(buf_cstr(&out),
                        "# comment\nwork_mem = '1MB'\nrestore_commander = 'z'\nlast = 1");
    buf_clear(&out);
    assert_false(pgconf_filter_auto("a = 1\n", "b", &out));
    assert_string_equal(buf_cstr(&out), "a = 1\n");
    buf_clear(&out);
    assert_true(pgconf_filter_auto("a = 1\nB = 2\n", "b", &out));
    assert_string_equal(buf_cstr(&out), "a = 1\n");
    assert_true(pgconf_bad_parameter("invalid value for parameter \"TimeZone\": \"x\"", name, sizeof(name)));
    assert_string_equal(name, "timezone");
    assert_true(pgconf_bad_parameter("LOG:  unrecognized configuration parameter \"foo\" in file "
                                     "\"/x\" line 3\nFATAL: ...",
                                     name, sizeof(name)));
    assert_string_equal(name, "foo");
    assert_true(pgconf_bad_parameter("LOG:  -7 ms is outside the valid range for parameter "
                                     "\"deadlock_timeout\" (1 .. 2147483647)",
                                     name, sizeof(name)));
    assert_string_equal(name, "deadlock_timeout");
    assert_false(pgconf_bad_parameter("FATAL:  could not open file", name, sizeof(name)));
    assert_false(pgconf_bad_parameter("parameter \"", name, sizeof(name)));
    assert_false(pgconf_bad_parameter("parameter \"a b\"", name, sizeof(name)));
    buf_close(&out);
}

static void test_options(void **state)
{
    static const char *const forbidden[] = {"pgdata", NULL};
    static const char want[] = "--data-checksums\0--encoding=UTF8\0--x=a b";
    json_t *list = json("[\"data-checksums\", {\"encoding\": \"'UTF8'\"}, {\"x\": \"a b\"},"
                        " \"pgdata=/etc\", {\"pgdata\": \"/etc\"}, {\"a\": 1, \"b\": 2}, 5]");
    json_t *map = json("{\"max-rate\": \"100M\", \"empty\": \"\", \"n\": 3}");
    struct buf out, refused;
    char waldir[16];
    unsigned n = 0;

    (void)state;
    buf_init(&out, 65536);
    buf_init(&refused, 1024);
    pgconf_options(list, forbidden, &out, &n, &refused);
    assert_int_equal(n, 3);
    assert_int_equal(out.len, sizeof(want));
    assert_memory_equal(out.bytes, want, sizeof(want));
    assert_string_equal(buf_cstr(&refused), "pgdata=/etc, pgdata");
    buf_clear(&out);
    n = 0;
    pgconf_options(map, forbidden, &out, &n, NULL);
    assert_int_equal(n, 2);
    assert_string_equal((const char *)out.bytes, "--max-rate=100M");
    pgconf_waldir(list, waldir, sizeof(waldir));
    assert_string_equal(waldir, "");
    json_array_append_new(list, json_pack("{s:s}", "waldir", "'/wal'"));
    pgconf_waldir(list, waldir, sizeof(waldir));
    assert_string_equal(waldir, "/wal");
    buf_close(&out);
    buf_close(&refused);
    json_decref(list);
    json_decref(map);
}

/* ---- a node with a local file: files, connections and programs, without a server ---- */

struct node {
    char dir[64];
    uv_loop_t loop;
    struct config *config;
    struct dynconf dynconf;
    struct pg *pg;
    bool done, closed;
    int expected_err;
};

static uint64_t now_ms(void *ctx)
{
    struct timespec ts;

    (void)ctx;
    clock_gettime(CLOCK_BOOTTIME, &ts);
    return (uint64_t)ts.tv_sec * 1000 + (uint64_t)ts.tv_nsec / 1000000;
}

static const struct port_clock the_clock = {.now_ms = now_ms};

static void on_changed(void *ctx)
{
    (void)ctx;
}

static void on_done(void *ctx, const struct pg_result *result)
{
    struct node *node = ctx;

    if (result->err != node->expected_err)
        fail_msg("order %d: %s", result->kind, result->errmsg);
    node->done = true;
}

static void write_text(const struct node *node, const char *name, const char *text)
{
    char path[128];
    FILE *file;

    snprintf(path, sizeof(path), "%s/%s", node->dir, name);
    file = fopen(path, "w");
    assert_non_null(file);
    fputs(text, file);
    assert_int_equal(fclose(file), 0);
}

/* Borrowed until the next call; "" when there is no such file. */
static const char *read_text(const struct node *node, const char *name)
{
    static char text[16384];
    char path[128];
    FILE *file;
    size_t len = 0;

    snprintf(path, sizeof(path), "%s/%s", node->dir, name);
    file = fopen(path, "r");
    if (file != NULL) {
        len = fread(text, 1, sizeof(text) - 1, file);
        fclose(file);
    }
    text[len] = '\0';
    return text;
}

static void node_settings(struct node *node, const char *dynamic)
{
    struct port_postgres api;
    char errmsg[ERRMSG_LEN] = "";

    if (dynconf_parse(dynamic, strlen(dynamic), &node->dynconf, NULL, errmsg) != 0)
        fail_msg("%s", errmsg);
    pg_port(node->pg, &api);
    api.want_settings(api.ctx, &node->dynconf);
}

/* `keys`: further lines of `postgresql`; `role`: further keys of the replication role, each behind a comma. */
static void node_open(struct node *node, const char *keys, const char *role, const char *dynamic)
{
    static const char file[] =
        "scope: main\nname: node1\nrestapi: {listen: '127.0.0.1:8008'}\n"
        "raft: {self_addr: '127.0.0.1:7008', data_dir: %s}\n"
        "bootstrap: {pg_hba: [host app all samenet trust]}\n"
        "postgresql:\n  listen: 127.0.0.1:5432\n  data_dir: %s/data\n  bin_dir: %s\n  authentication:\n"
        "    superuser: {username: postgres}\n    replication: {username: repl, password: secret%s}\n%s";
    struct pg_hooks hooks = {.ctx = node, .changed = on_changed, .done = on_done};
    struct pg_config cfg = {.clock = &the_clock, .loop = &node->loop};
    struct config_report report;
    char text[4096], path[128], errmsg[ERRMSG_LEN] = "";

    memset(node, 0, sizeof(*node));
    strcpy(node->dir, "/tmp/pgquorum-test-pgconf.XXXXXX");
    assert_non_null(mkdtemp(node->dir));
    snprintf(path, sizeof(path), "%s/data", node->dir);
    assert_int_equal(mkdir(path, 0700), 0);
    snprintf(text, sizeof(text), file, node->dir, node->dir, node->dir, role, keys);
    write_text(node, "node.yml", text);
    snprintf(path, sizeof(path), "%s/node.yml", node->dir);
    if (config_load(path, NULL, CONFIG_RUN, &node->config, &report) != 0)
        fail_msg("%s", buf_cstr(&report.errors));
    config_report_close(&report);
    cfg.config = node->config;
    assert_int_equal(uv_loop_init(&node->loop), 0);
    assert_int_equal(pg_new(&cfg, &hooks, &node->pg, errmsg), 0);
    node_settings(node, dynamic);
}

static void on_closed(void *ctx)
{
    ((struct node *)ctx)->closed = true;
}

static void node_close(struct node *node)
{
    char command[128];

    pg_close(node->pg, on_closed, node);
    while (!node->closed)
        uv_run(&node->loop, UV_RUN_ONCE);
    pg_free(node->pg);
    assert_int_equal(uv_loop_close(&node->loop), 0);
    dynconf_close(&node->dynconf);
    config_free(node->config);
    snprintf(command, sizeof(command), "rm -r %s", node->dir);
    assert_int_equal(system(command), 0);
}

/* The connection string of a standby that follows another node. */
static void test_connection_keys(void **state)
{
    static const struct {
        const char *keys, *role;
        unsigned first; /* version that knows the keyword, 0 all */
        const char *want;
    } cases[] = {
        {"  database: app\n", "", 0, "dbname=app "},
        {"  pgpass: /secret/pass\n", "", 0, " passfile=/secret/pass "},
        {"  krbsrvname: pg\n", "", 0, " krbsrvname=pg "},
        {"", ", sslmode: verify-full", 0, " sslmode=verify-full "},
        {"", ", sslcrl: /crl.pem", 0, " sslcrl=/crl.pem "},
        {"", ", sslcrldir: /crls", 14, " sslcrldir=/crls "},
        {"", ", gssencmode: disable", 0, " gssencmode=disable"},
        {"", ", channel_binding: require", 13, " channel_binding=require"},
        {"", ", sslnegotiation: direct", 17, " sslnegotiation=direct"},
    };
    static const struct pg_upstream up = {.name = "node2", .host = "10.0.0.2", .port = 5432};

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        for (unsigned k = 0; k < 2; k++) {
            unsigned major = cases[i].first != 0 ? cases[i].first - 1 + k : 12 + k;
            struct node node;
            struct buf text;

            node_open(&node, cases[i].keys, cases[i].role, "{}");
            node.pg->major = major;
            buf_init(&text, 4096);
            settings_conninfo(node.pg, &node.config->postgresql.replication, &up, true, &text);
            if ((strstr(buf_cstr(&text), cases[i].want) != NULL) != (major >= cases[i].first))
                fail_msg("%s%s of %u: %s", cases[i].keys, cases[i].role, major, buf_cstr(&text));
            buf_close(&text);
            node_close(&node);
        }
    }
}

static const char *param(const struct sql_params *params, const char *key)
{
    for (unsigned i = 0; i < params->n; i++) {
        if (strcmp(params->keys[i], key) == 0)
            return params->values[i];
    }
    return "(none)";
}

/* The agent's own connections go by the same keys. */
static void test_own_connection_keys(void **state)
{
    static const struct {
        const char *key, *superuser, *replication;
    } cases[] = {
        {"dbname", "app", "(none)"},           {"krbsrvname", "pg", "pg"},
        {"sslmode", "(none)", "verify-ca"},    {"sslcrl", "(none)", "/crl.pem"},
        {"sslcrldir", "(none)", "/crls"},      {"channel_binding", "(none)", "require"},
        {"gssencmode", "disable", "require"},  {"sslnegotiation", "(none)", "direct"},
    };
    struct sql_params superuser = {.n = 0}, replication = {.n = 0}, older = {.n = 0};
    struct node node;

    (void)state;
    node_open(&node, "  database: app\n  krbsrvname: pg\n",
              ", sslmode: verify-ca, sslcrl: /crl.pem, sslcrldir: /crls, channel_binding: require, gssencmode: require,"
              " sslnegotiation: direct",
              "{}");
    node.pg->libpq_version = 169999;
    settings_local_replication_params(node.pg, &older);
    assert_string_equal(param(&older, "sslnegotiation"), "(none)");
    node.pg->libpq_version = 170000;
    settings_local_params(node.pg, &superuser, "test", "");
    settings_local_replication_params(node.pg, &replication);
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_string_equal(param(&superuser, cases[i].key), cases[i].superuser);
        assert_string_equal(param(&replication, cases[i].key), cases[i].replication);
    }
    node_close(&node);
}

/* Each kind of connection to the own server has a switch of its own. */
static void test_unix_sockets(void **state)
{
#define SOCKETS "  parameters: {unix_socket_directories: 'run, /run/a, /run/b'}\n"
    static const struct {
        const char *keys, *superuser, *replication;
    } cases[] = {
        {SOCKETS, "localhost", "localhost"},
        {SOCKETS "  use_unix_socket: true\n", "/run/a", "localhost"},
        {SOCKETS "  use_unix_socket_repl: true\n", "localhost", "/run/a"},
        {"  use_unix_socket: true\n  use_unix_socket_repl: true\n", "(none)", "(none)"}, /* libpq's default */
    };
#undef SOCKETS

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct sql_params superuser = {.n = 0}, replication = {.n = 0};
        struct node node;

        node_open(&node, cases[i].keys, "", "{}");
        settings_local_params(node.pg, &superuser, "test", "");
        settings_local_replication_params(node.pg, &replication);
        assert_string_equal(param(&superuser, "host"), cases[i].superuser);
        assert_string_equal(param(&replication, "host"), cases[i].replication);
        node_close(&node);
    }
}

static void on_written(struct pg *pg, struct job *job)
{
    if (job->err != 0)
        fail_msg("%s", job->errmsg);
    ((struct node *)pg->hooks.ctx)->done = true;
}

static void write_files(struct node *node, bool standby, bool remote)
{
    struct files *files = files_new();

    node->pg->upstream.remote = remote;
    json_decref(settings_files(node->pg, standby, files));
    conf_judge_free(files->judge); /* there is no server program to ask */
    files->judge = NULL;
    node->done = false;
    job_submit(node->pg, &files->job, on_written);
    while (!node->done)
        uv_run(&node->loop, UV_RUN_ONCE);
}

/* pg_hba.conf and pg_ident.conf: the list of the role, or else the common one. */
static void test_lists_of_roles(void **state)
{
    static const struct {
        bool standby, remote;
        const char *role, *other;
    } cases[] = {{false, false, "primary", "replica"},
                 {true, false, "replica", "primary"},
                 {true, true, "standby_leader", "replica"}};
    static const char *const lists[] = {"pg_hba", "pg_ident"};

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        for (size_t k = 0; k < 4; k++) {
            const char *list = lists[k / 2];
            bool own = k % 2 == 1;
            char keys[128], name[32];
            struct node node;

            snprintf(keys, sizeof(keys), "  %s: [for all]\n  %s_%s: [for one]\n", list, list,
                     own ? cases[i].role : cases[i].other);
            node_open(&node, keys, "", "{}");
            write_files(&node, cases[i].standby, cases[i].remote);
            snprintf(name, sizeof(name), "data/%s.conf", list);
            assert_int_equal(strstr(read_text(&node, name), "\nfor one\n") != NULL, own);
            assert_int_equal(strstr(read_text(&node, name), "\nfor all\n") != NULL, !own);
            node_close(&node);
        }
    }
}

/* The operator's own postgresql.conf: renamed once and included, unless another one is named. */
static void test_base(void **state)
{
    static const struct {
        const char *keys, *conf, *include, *original;
    } cases[] = {
        {"", "data/postgresql.conf", "\ninclude 'postgresql.base.conf'\n", "data/postgresql.base.conf"},
        {"  config_base_name: main\n", "data/main.conf", "\ninclude 'main.base.conf'\n", "data/main.base.conf"},
        {"  custom_conf: /etc/own.conf\n", "data/postgresql.conf", "\ninclude '/etc/own.conf'\n", NULL},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        char option[PG_PATH_LEN + 32], path[128];
        struct node node;

        node_open(&node, cases[i].keys, "", "{}");
        write_text(&node, cases[i].conf, "work_mem = '1MB'\n");
        write_files(&node, false, false);
        assert_non_null(strstr(read_text(&node, cases[i].conf), cases[i].include));
        if (cases[i].original != NULL)
            assert_string_equal(read_text(&node, cases[i].original), "work_mem = '1MB'\n");
        else
            assert_string_equal(read_text(&node, "data/postgresql.base.conf"), "");
        settings_config_option(node.pg, option);
        snprintf(path, sizeof(path), "--config-file=%s/%s", node.dir, cases[i].conf);
        assert_string_equal(option, path);
        node_close(&node);
    }
}

/* ---- programs ---- */

/* Stands for each of them: notes how it was called, and does so much that the order goes on. */
static const char program[] = "#!/bin/sh\n"
                              "dir=${0%/*}\n"
                              "echo \"${0##*/} $*\" >> $dir/ran\n"
                              "case $0 in\n"
                              "*initdb) mkdir -p $dir/data/pg_wal; echo '# from initdb' > $dir/data/pg_hba.conf ;;\n"
                              "*controldata) cat $dir/control ;;\n"
                              "*fetch|*basebackup) mkdir -p $dir/data/global; touch $dir/data/global/pg_control ;;\n"
                              "*postgres) case \"$*\" in *'-C restore_command') cat $dir/restore ;; esac ;;\n"
                              "esac\n";
static const char control[] = "pg_control version number:            1300\n"
                              "Database system identifier:           7710324090185549117\n"
                              "Database cluster state:               shut down\n"
                              "Latest checkpoint location:           0/17529B0\n"
                              "Latest checkpoint's REDO location:    0/1752978\n"
                              "Latest checkpoint's TimeLineID:       1\n"
                              "Minimum recovery ending location:     0/0\n"
                              "Min recovery ending loc's timeline:   0\n"
                              "wal_log_hints setting:                on\n"
                              "WAL block size:                       8192\n"
                              "Bytes per WAL segment:                16777216\n"
                              "Data page checksum version:           1\n";

static void node_program(const struct node *node, const char *name)
{
    char path[128];

    write_text(node, name, program);
    snprintf(path, sizeof(path), "%s/%s", node->dir, name);
    assert_int_equal(chmod(path, 0700), 0);
}

/* The programs are scripts and there is no server, so the checks against it pass here. test_rejoin.py
 * runs the real ones. */
void __wrap_seq_rewind_check(struct pg *pg, struct rewind_check *ret, op_next after)
{
    (void)ret;
    after(pg, 0);
}

void __wrap_op_sql_open(struct pg *pg, const struct sql_params *params, op_next next)
{
    (void)params;
    next(pg, 0);
}

/* What has run for the order. */
static const char *node_order(struct node *node, const struct pg_order *order)
{
    struct port_postgres api;

    write_text(node, "ran", "");
    pg_port(node->pg, &api);
    node->done = false;
    assert_int_equal(api.order(api.ctx, order), 0);
    while (!node->done)
        uv_run(&node->loop, UV_RUN_ONCE);
    return read_text(node, "ran");
}

/* Programs under other names, those that the operator adds, and their options. */
static void test_programs(void **state)
{
    static const char keys[] =
        "  bin_name: {initdb: my-initdb, pg_controldata: my-controldata, pg_basebackup: my-basebackup,\n"
        "             pg_rewind: my-rewind, postgres: my-postgres}\n"
        "  rewind: [debug, {sync-method: syncfs}, dry-run]\n";
    static const char *const names[] = {"my-initdb", "my-controldata", "my-basebackup",
                                        "my-rewind", "my-postgres",    "fetch"};
    struct pg_order order = {.kind = PG_ORDER_INITDB};
    struct node node;
    char dynamic[256];
    const char *ran;

    (void)state;
    node_open(&node, keys, "", "{}");
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++)
        node_program(&node, names[i]);
    write_text(&node, "control", control);
    node.pg->facts.data = PG_DATA_EMPTY;
    ran = node_order(&node, &order);
    assert_non_null(strstr(ran, "my-initdb -D "));
    assert_non_null(strstr(ran, "\nmy-controldata "));
    assert_string_equal(read_text(&node, "data/pg_hba.conf"), "# from initdb\nhost app all samenet trust\n");

    order = (struct pg_order){.kind = PG_ORDER_REWIND, .upstream = {.name = "node2", .host = "/nonexistent", .port = 5432}};
    ran = node_order(&node, &order);
    assert_non_null(strstr(ran, "\nmy-postgres -D ")); /* asked for archive_mode */
    assert_non_null(strstr(ran, "\nmy-rewind --target-pgdata="));
    assert_non_null(strstr(ran, " --debug --sync-method=syncfs\n")); /* and nothing that would undo the order */
    assert_null(strstr(ran, "--restore-target-wal"));
    node.pg->major = 15;
    write_text(&node, "restore", "cp /archive/%f %p\n"); /* by whatever file the server reads */
    assert_non_null(strstr(node_order(&node, &order), " --restore-target-wal "));
    write_text(&node, "restore", "\n");
    assert_null(strstr(node_order(&node, &order), "--restore-target-wal"));

    order.kind = PG_ORDER_CLONE;
    order.may_replace = true;
    ran = node_order(&node, &order);
    assert_non_null(strstr(ran, "my-basebackup --pgdata="));

    /* from another cluster by the methods of `standby_cluster`, from a member as ever */
    dynconf_close(&node.dynconf);
    snprintf(dynamic, sizeof(dynamic),
             "{\"standby_cluster\": {\"host\": \"/nonexistent\", \"create_replica_methods\": [\"archive\"]},"
             " \"postgresql\": {\"archive\": {\"command\": \"%s/fetch\"}}}",
             node.dir);
    node_settings(&node, dynamic);
    assert_non_null(strstr(node_order(&node, &order), "my-basebackup --pgdata="));
    order.upstream.remote = true;
    ran = node_order(&node, &order);
    assert_non_null(strstr(ran, "fetch "));
    assert_null(strstr(ran, "my-basebackup"));

    /* A program that cannot be started must not leave its line handler to the next program. */
    snprintf(dynamic, sizeof(dynamic), "%s/my-basebackup", node.dir);
    assert_int_equal(unlink(dynamic), 0);
    order.upstream.remote = false;
    node.expected_err = ERR_CHILD;
    node_order(&node, &order);
    node.expected_err = 0;
    node.pg->facts.control.valid = false;
    node_order(&node, &(struct pg_order){.kind = PG_ORDER_STOP});
    assert_true(node.pg->facts.control.valid);
    node_close(&node);
}

static void test_no_background_workers(void **state)
{
    json_auto_t *dynamic = json_pack("{s:b, s:{s:i}}", "background_workers", 0, "parameters", "max_worker_processes", 12);
    const struct pgconf_in in = {.dynamic = dynamic, .major = 15, .scope = "demo", .listen_addresses = "*"};
    json_auto_t *held = pgconf_parameters(&in, NULL), *allowed = NULL;

    (void)state;
    assert_string_equal(json_string_value(json_object_get(held, "max_worker_processes")), "0");
    json_object_del(dynamic, "background_workers");
    allowed = pgconf_parameters(&in, NULL);
    assert_string_equal(json_string_value(json_object_get(allowed, "max_worker_processes")), "12");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_no_background_workers),
        cmocka_unit_test(test_precedence), cmocka_unit_test(test_spelling), cmocka_unit_test(test_roles),
        cmocka_unit_test(test_names),
        cmocka_unit_test(test_agent_values),
        cmocka_unit_test(test_recovery),   cmocka_unit_test(test_standby_cluster),
        cmocka_unit_test(test_text),
        cmocka_unit_test(test_lines),      cmocka_unit_test(test_options),
        cmocka_unit_test(test_connection_keys),
        cmocka_unit_test(test_own_connection_keys),
        cmocka_unit_test(test_unix_sockets),
        cmocka_unit_test(test_lists_of_roles),
        cmocka_unit_test(test_base),
        cmocka_unit_test(test_programs),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
