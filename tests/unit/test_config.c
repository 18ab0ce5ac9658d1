#include "config/config_keys.h"
#include "pgquorum/config/config.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/nearest.h"
#include "pgquorum/base/log.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>
#include <limits.h>
#include <sys/stat.h>
#include <unistd.h>

/* What every loading in here starts from. */
#define RESTAPI "restapi: {listen: '127.0.0.1:8008'}\n"
#define POSTGRESQL                                                                                 \
    "postgresql:\n  listen: 127.0.0.1:5432\n  data_dir: /data\n  authentication:\n"                \
    "    superuser: {username: postgres, password: pg-secret}\n"                                   \
    "    replication: {username: repl, password: repl-secret}\n"
#define RAFT "raft: {self_addr: '127.0.0.1:7008'}\n"
#define BASE "scope: main\nname: node1\n" RESTAPI RAFT POSTGRESQL

struct fixture {
    char dir[64];
    char path[128];
    struct config *config;
    struct config_report report;
    int rv;
};

static void write_text(const char *path, const char *text)
{
    FILE *file;

    unlink(
        path); /* writing over a file makes some file systems flush it: thousands of times here */
    file = fopen(path, "w");
    assert_non_null(file);
    fputs(text, file);
    fclose(file);
}

static int setup(void **state)
{
    struct fixture *f = calloc(1, sizeof(*f));

    strcpy(f->dir, "/tmp/pgquorum-test-config.XXXXXX");
    assert_non_null(mkdtemp(f->dir));
    snprintf(f->path, sizeof(f->path), "%s/c.yml", f->dir);
    *state = f;
    return 0;
}

static void unload(struct fixture *f)
{
    config_free(f->config);
    f->config = NULL;
    config_report_close(&f->report);
}

static int teardown(void **state)
{
    struct fixture *f = *state;
    char command[128];

    unload(f);
    snprintf(command, sizeof(command), "rm -r %s", f->dir);
    assert_int_equal(system(command), 0);
    free(f);
    return 0;
}

static void load_env(struct fixture *f, const char *text, char *const *environ_vars,
                     enum config_use use)
{
    unload(f);
    write_text(f->path, text);
    f->rv = config_load(f->path, environ_vars, use, &f->config, &f->report);
    if (f->rv != 0)
        assert_null(f->config);
}

static void load(struct fixture *f, const char *text)
{
    load_env(f, text, NULL, CONFIG_RUN);
}

static void load_right(struct fixture *f, const char *text)
{
    load(f, text);
    if (f->rv != 0)
        fail_msg("%s\n%s", text, buf_cstr(&f->report.errors));
}

static void assert_line(struct buf *lines, const char *words)
{
    if (strstr(buf_cstr(lines), words) == NULL)
        fail_msg("'%s' is not in: %s", words, buf_cstr(lines));
}

/* Releases before 0.4.0 ignored the key, so a file can have any value. */
static void test_an_invalid_site_is_ignored(void **state)
{
    struct fixture *f = *state;

    load_right(f, BASE "site: east/rack1\n");
    assert_string_equal(f->config->site, "");
    assert_line(&f->report.warnings, "ignored; expected at most");
}

static void test_pgbouncer(void **state)
{
    static const char *const wrong[][2] = {
        {"include_file: relative.ini", "absolute path"},
        {"databases: {app: ''}", "pgbouncer.include_file: is missing"},
        {"include_file: /f, host: 'a,b'", "one socket directory or host"},
        {"include_file: /f, databases: {'a b': ''}", "'a b' is not allowed"},
        {"include_file: /f, databases: {pgbouncer: ''}", "'pgbouncer' is not allowed"},
        {"include_file: /f, databases: {app: \"user=a\\n[pgbouncer]\"}", "on one line"},
        {"include_file: /f, databases: {app: \"connect_query='open\"}", "on one line"},
        {"include_file: /f, databases: {app: 5}", "on one line"},
        {"include_file: /f, databases: {app: 'user=a port = 5'}", "host, port and password are not allowed"},
        {"include_file: /f, databases: {app: 'password=hidden'}", "host, port and password are not allowed"},
        {"remote: ['a:1', 'a:2', 'a:3', 'a:4', 'a:5', 'a:6', 'a:7', 'a:8', 'a:9']", "at most 8"},
        {"remote: [a]", "pgbouncer.remote"},
        {"drain_timeout: 30", "more than pgbouncer.drain_timeout"},
    };
    struct fixture *f = *state;
    char text[1024];

    load_right(f, BASE);
    assert_false(f->config->pgbouncer.configured);
    load_right(f, BASE "pgbouncer: {include_file: /f, databases: {'*': null, a.b: \"connect_query='a ''b'' host=c' user=u\"}}");
    assert_true(f->config->pgbouncer.configured);
    for (size_t i = 0; i < sizeof(wrong) / sizeof(wrong[0]); i++) {
        snprintf(text, sizeof(text), BASE "pgbouncer: {%s}\n", wrong[i][0]);
        load(f, text);
        assert_line(&f->report.errors, wrong[i][1]);
        assert_null(strstr(buf_cstr(&f->report.errors), "hidden"));
    }
}

static void test_defaults(void **state)
{
    struct fixture *f = *state;
    const struct config *c;

    load_right(f, BASE);
    c = f->config;
    assert_string_equal(buf_cstr(&f->report.warnings), "");
    assert_string_equal(c->scope, "main");
    assert_string_equal(c->name, "node1");
    assert_string_equal(c->namespace_, "/service");
    assert_string_equal(c->restapi.connect_address, "127.0.0.1:8008");
    assert_int_equal(c->restapi.request_queue_size, 5);
    assert_int_equal(c->restapi.verify_client, 0);
    assert_string_equal(c->raft.bind_addr, "127.0.0.1:7008");
    assert_string_equal(c->raft.data_dir, "/var/lib/pgquorum/main-node1");
    assert_int_equal(c->raft.partner_addrs.n, 0);
    assert_int_equal(c->raft.election_timeout_ms, 500);
    assert_int_equal(c->raft.heartbeat_ms, 200);
    assert_true(c->raft.voter);
    assert_null(c->raft.initial_primary);
    assert_string_equal(c->postgresql.connect_address, "localhost:5432");
    assert_string_equal(c->postgresql.config_dir, "/data");
    assert_string_equal(c->postgresql.config_base_name, "postgresql");
    assert_string_equal(c->postgresql.database, "postgres");
    assert_string_equal(c->postgresql.rewind.username, "postgres");
    assert_string_equal(c->postgresql.rewind.password, "pg-secret");
    assert_int_equal(json_object_size(c->postgresql.settings), 0);
    assert_int_equal(c->log.level, LOG_LEVEL_INFO);
    assert_int_equal(c->log.file_num, 4);
    assert_int_equal(c->log.file_size, 25000000);
    assert_false(c->log.json);
    assert_int_equal(c->watchdog.mode, 1);
    assert_int_equal(c->watchdog.safety_margin, INT_MIN);
    assert_string_equal(c->watchdog.device, "/dev/watchdog");
    assert_int_equal(c->tags.failover_priority, 1);
    assert_int_equal(c->tags.sync_priority, 1);
    assert_int_equal(json_object_size(c->tags.published), 0);
    assert_null(c->bootstrap);
    assert_true(json_is_object(c->document));
}

static void test_sample_is_right(void **state)
{
    struct fixture *f = *state;
    char command[1024];

    snprintf(command, sizeof(command), "sed 's/password_file:/password:/' '%s' >%s", SAMPLE_CONFIG, f->path);
    assert_int_equal(system(command), 0);
    f->rv = config_load(f->path, NULL, CONFIG_RUN, &f->config, &f->report);
    assert_string_equal(buf_cstr(&f->report.errors), "");
    assert_string_equal(buf_cstr(&f->report.warnings), "");
    assert_int_equal(f->rv, 0);
    assert_int_equal(f->config->raft.partner_addrs.n, 2);
    assert_non_null(json_object_get(f->config->bootstrap, "dcs"));
}

static void test_every_value(void **state)
{
    struct fixture *f = *state;
    const struct config *c;

    load_right(
        f,
        "scope: main\nname: node1\nnamespace: /x\n"
        "restapi:\n  listen: '*:8008'\n  connect_address: 10.0.0.1:8008\n"
        "  authentication: {username: u, password: p}\n  certfile: /c\n  cafile: /ca\n"
        "  verify_client: Required\n  allowlist: [10.0.0.0/8, host]\n  request_queue_size: '4096'\n"
        "  server_tokens: minimal\n  http_extra_headers: {X: y}\n  allow_unauthenticated: yes\n"
        "raft:\n  self_addr: 10.0.0.1:7008\n  bind_addr: 0.0.0.0:7008\n  password: s\n"
        "  partner_addrs: ['10.0.0.1:7008', '10.0.0.2:7008']\n  voter: no\n"
        "  election_timeout: 1.5\n  heartbeat: 50ms\n  initial_primary: node1\n"
        "log: {type: JSON, level: warn, mode: 0640, dir: /l, file_size: 1MB, trace: /t}\n"
        "watchdog: {mode: off, safety_margin: -1}\n"
        "postgresql:\n  listen: 10.0.0.1,127.0.0.1:5433\n  data_dir: /data\n  use_unix_socket: on\n"
        "  create_replica_method: basebackup\n  parameters: {a.b: c}\n  use_slots: false\n"
        "  bin_name: {postgres: pg}\n  connect_address: 10.0.0.1\n"
        "  authentication: {superuser: {username: a, sslmode: require}, replication: {username: "
        "b},\n"
        "    rewind: {username: r}}\n");
    c = f->config;
    assert_int_equal(c->restapi.verify_client, 2);
    assert_int_equal(c->restapi.allowlist.n, 2);
    assert_string_equal(c->restapi.allowlist.items[1], "host");
    assert_int_equal(c->restapi.request_queue_size, 4096);
    assert_string_equal(c->restapi.server_tokens, "Minimal");
    assert_string_equal(c->restapi.keyfile, "/c");
    assert_true(c->restapi.allow_unauthenticated);
    assert_string_equal(c->ctl.cacert, "/ca");
    assert_string_equal(c->ctl.username, "u");
    assert_string_equal(c->ctl.password, "p");
    assert_int_equal(c->raft.partner_addrs.n, 1); /* the own address is taken out */
    assert_string_equal(c->raft.partner_addrs.items[0], "10.0.0.2:7008");
    assert_false(c->raft.voter);
    assert_int_equal(c->raft.election_timeout_ms, 1500);
    assert_int_equal(c->raft.heartbeat_ms, 50);
    assert_true(c->log.json);
    assert_int_equal(c->log.level, LOG_LEVEL_WARNING);
    assert_int_equal(c->log.mode, 0640);
    assert_int_equal(c->log.file_size, 1048576);
    assert_string_equal(c->log.trace, "/t");
    assert_int_equal(c->watchdog.mode, 0);
    assert_int_equal(c->watchdog.safety_margin, -1);
    assert_true(c->postgresql.use_unix_socket);
    assert_string_equal(c->postgresql.rewind.username, "r");
    assert_null(c->postgresql.rewind.sslmode);
    assert_string_equal(json_string_value(json_object_get(c->postgresql.bin_name, "postgres")),
                        "pg");
    /* settings: what may be dynamic, under the newest names */
    assert_int_equal(json_object_size(c->postgresql.settings), 2);
    assert_string_equal(json_string_value(json_array_get(
                            json_object_get(c->postgresql.settings, "create_replica_methods"), 0)),
                        "basebackup");
    assert_non_null(json_object_get(json_object_get(c->postgresql.settings, "parameters"), "a.b"));
    assert_line(&f->report.warnings, "postgresql.use_slots: has no effect in the local file");
}

static void test_ipv6_listen_without_brackets(void **state)
{
    static const char *const cases[][3] = {
        /* listen, connect_address, result */
        {"127.0.0.1,::1:5441", "db1", "127.0.0.1,[::1]:5441"},
        {":::5432", "db1", "[::]:5432"},
        {"10.0.0.1, fd00::1:15441", "db1", "10.0.0.1, [fd00::1]:15441"},
        {"fd00::1:5441", "[fd00::1]:5441", "[fd00::1]:5441"},
        {"fd00::1:5441", "db1", "fd00::1:5441"},
        {"fd00::1:5432", "fd00::1:5432", "fd00::1:5432"},
        {"10.0.0.1,fd00::1:5", "db1:5", "10.0.0.1,fd00::1:5"},
    };
    struct fixture *f = *state;
    char text[512];

    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        snprintf(text, sizeof(text),
                 "scope: main\nname: n1\nrestapi: {listen: '127.0.0.1:8008'}\nraft: {self_addr: '127.0.0.1:7008'}\n"
                 "postgresql:\n  listen: '%s'\n  connect_address: '%s'\n  data_dir: /data\n"
                 "  authentication: {superuser: {username: a}, replication: {username: b}}\n",
                 cases[i][0], cases[i][1]);
        load_right(f, text);
        assert_string_equal(f->config->postgresql.listen, cases[i][2]);
    }
}

static void test_times(void **state)
{
    static const struct {
        const char *text;
        int ms; /* 0: refused */
    } cases[] = {{"1", 1000},  {"0.5", 500},  {"'1'", 1000},   {"'0.25'", 250}, {"250ms", 250},
                 {"1s", 1000}, {"1 s", 1000}, {"1min", 60000}, {"0.2505", 250}, {"500", 0},
                 {"2min", 0},  {"0", 0},      {"-1", 0},       {"abc", 0},      {"true", 0},
                 {"[1]", 0},   {"1MB", 0},    {"''", 0},       {"0.049", 0}};
    struct fixture *f = *state;
    char text[2000];

    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        snprintf(text, sizeof(text),
                 "scope: main\nname: node1\n" RESTAPI POSTGRESQL
                 "raft: {self_addr: 'localhost:7008', heartbeat: 20ms, election_timeout: %s}\n",
                 cases[i].text);
        load(f, text);
        if (cases[i].ms == 0)
            assert_line(&f->report.errors, "raft.election_timeout: ");
        else if (f->rv != 0 || f->config->raft.election_timeout_ms != cases[i].ms)
            fail_msg("%s: %s", cases[i].text, buf_cstr(&f->report.errors));
    }
}

/* One mistake in an otherwise right file: line, column, path, expectation. */
static void test_errors(void **state)
{
    static const struct {
        const char *text, *line;
    } cases[] = {
        {"x: [\n", ":19:"},
        {"restapi: []\n", ":14:1: restapi: a list is not allowed; expected a map"},
        {"ctl:\n  authentication:\n    password:word\n", "ctl.authentication: this text is not allowed; expected a map"},
        {"log: {level: LOUD}\n",
         ":14:7: log.level: 'LOUD' is not allowed; expected one of DEBUG, INFO"},
        {"log:\n  file_num: many\n",
         ":15:3: log.file_num: 'many' is not allowed; expected an integer, 0 to"},
        {"log: {mode: 01000}\n",
         ":14:7: log.mode: 512 is not allowed; expected an integer such as 0640"},
        {"log: {type: xml}\n", "log.type: 'xml' is not allowed; expected one of plain, json"},
        {"log: {file_size: -1}\n", "log.file_size: "},
        {"tags: {nofailover: [1]}\n", ":14:8: tags.nofailover: a list is not allowed"},
        {"tags: {mine: {a: b}}\n", ":14:8: tags.mine: expected text, a number or a boolean"},
        {"tags: {failover_priority: high}\n", "tags.failover_priority: 'high' is not allowed"},
        {"tags: {replicatefrom: 1}\n",
         "tags.replicatefrom: 1 is not allowed; expected text (put it in quotes)"},
        {"watchdog: {mode: sometimes}\n",
         "watchdog.mode: 'sometimes' is not allowed; expected one of off"},
        {"watchdog: {safety_margin: -2}\n", "watchdog.safety_margin: -2 is not allowed"},
        {"ctl: {insecure: perhaps}\n",
         "ctl.insecure: 'perhaps' is not allowed; expected a boolean"},
        {"bootstrap: {dcs: {ttl: abc}}\n",
         ":14:19: bootstrap.dcs.ttl: expected seconds, 1 to 3600"},
        {"bootstrap: {dcs: {ttl: 3601}}\n", ":14:19: bootstrap.dcs.ttl: expected seconds"},
        {"bootstrap: {dcs: []}\n", ":14:13: bootstrap.dcs: a list is not allowed; expected a map"},
        {"bootstrap:\n  dcs:\n    postgresql:\n      parameters: [a]\n",
         ":17:7: bootstrap.dcs.postgresql.parameters: a list is not allowed; expected a map"},
        {"bootstrap:\n  dcs:\n    postgresql:\n      pg_hba:\n      - host\n      - 5\n",
         ":19:9: bootstrap.dcs.postgresql.pg_hba[1]: expected text"},
        {"bootstrap: {dcs: {synchronous_mode: quroum}}\n",
         "bootstrap.dcs.synchronous_mode: expected on, off or quorum"},
        {"bootstrap: {initdb: text}\n",
         "bootstrap.initdb: 'text' is not allowed; expected a map or a list"},
        {"bootstrap: {dcs: {ttl: 1}}\nwatchdog: {mode: required}\n",
         ":15:12: watchdog.mode: a watchdog cannot"},
    };
    struct fixture *f = *state;
    char text[3000];

    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        /* BASE without its one-line restapi, so that a case may bring its own */
        snprintf(text, sizeof(text), "%s#\n#\n#\n%s", BASE, cases[i].text);
        load(f, text);
        assert_int_equal(f->rv, ERR_INVALID);
        if (i > 0) /* the place is that of the case's own line */
            assert_line(&f->report.errors, cases[i].line);
        assert_true(f->report.errors_nr >= 1);
        assert_int_equal(strncmp(buf_cstr(&f->report.errors), f->path, strlen(f->path)), 0);
    }
}

/* The dynamic configuration's own parser stops at the first problem. */
static void test_all_problems_of_dcs(void **state)
{
    struct fixture *f = *state;
    char text[3000];

    snprintf(text, sizeof(text), "%sbootstrap: {dcs: {ttl: 3601, synchronous_mode: maybe, loop_wait: 5000}}\n", BASE);
    load(f, text);
    assert_int_equal(f->rv, ERR_INVALID);
    assert_int_equal(f->report.errors_nr, 3);
    assert_line(&f->report.errors, "bootstrap.dcs.ttl: ");
    assert_line(&f->report.errors, "bootstrap.dcs.synchronous_mode: ");
    assert_line(&f->report.errors, "bootstrap.dcs.loop_wait: ");
}

static void test_bad_addresses(void **state)
{
    static const struct {
        const char *text, *line;
    } cases[] = {
        {RESTAPI POSTGRESQL "raft: {self_addr: '127.0.0.1'}\n",
         "raft.self_addr: '127.0.0.1' is not allowed; expected host:port"},
        {RESTAPI POSTGRESQL "raft: {self_addr: '127.0.0.1:70000'}\n", "raft.self_addr: "},
        {RESTAPI POSTGRESQL "raft: {self_addr: 7008}\n", "raft.self_addr: 7008 is not allowed"},
        {RESTAPI POSTGRESQL "raft: {self_addr: '0.0.0.0:7008', password: p}\n",
         "raft.self_addr: '0.0.0.0:7008' is not allowed; expected the one host:port"},
        {RESTAPI POSTGRESQL "raft: {self_addr: 'localhost:1', partner_addrs: ['localhost:2', x]}\n",
         "raft.partner_addrs[1]: expected host:port"},
        {RESTAPI POSTGRESQL "raft: {self_addr: 'localhost:1', partner_addrs: [1]}\n",
         "raft.partner_addrs[0]: expected host:port"},
        {RESTAPI POSTGRESQL
         "raft: {self_addr: 'localhost:1', partner_addrs: ['localhost:2','localhost:2']}\n",
         "'localhost:2' is there twice"},
        {RESTAPI POSTGRESQL "raft: {self_addr: 'localhost:1', partner_addrs: {a: b}}\n",
         "raft.partner_addrs: a map is not allowed; expected a list of host:port"},
        {RESTAPI POSTGRESQL "raft: {self_addr: 'localhost:1', heartbeat: 400ms}\n",
         "raft.heartbeat: 400 ms is not allowed; expected at most half of raft.election_timeout "
         "(500 ms)"},
        {RAFT POSTGRESQL "restapi: {listen: '127.0.0.1'}\n",
         "restapi.listen: '127.0.0.1' is not allowed; expected host:port"},
        {RAFT POSTGRESQL "restapi: {listen: '*:8008', connect_address: '*:8008'}\n",
         "restapi.connect_address: '*:8008' is not allowed"},
        {RAFT POSTGRESQL "restapi: {listen: '*:8008', authentication: {username: u}}\n",
         "restapi.authentication: expected both"},
        {RAFT POSTGRESQL "restapi: {listen: '*:8008', certfile: x, verify_client: required}\n",
         "restapi.verify_client: needs restapi.cafile"},
    };
    struct fixture *f = *state;
    char text[3000];

    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        snprintf(text, sizeof(text), "scope: main\nname: node1\n%s", cases[i].text);
        load(f, text);
        assert_int_equal(f->rv, ERR_INVALID);
        assert_line(&f->report.errors, cases[i].line);
    }
}

static void test_warnings(void **state)
{
    static const struct {
        const char *text, *line; /* NULL: none at all */
    } cases[] = {
        {"ttl: 30\n", ":14:1: ttl: has no effect in the local file; it is dynamic"},
        {"nmae: x\n", ":14:1: nmae: unknown key, ignored; did you mean name?"},
        {"whatever: x\n", "whatever: unknown key, ignored; expected name, scope, restapi"},
        {"log: {levle: INFO}\n", ":14:7: log.levle: unknown key, ignored; did you mean log.level?"},
        {"log: {certfile: x}\n",
         "log.certfile: unknown key, ignored; expected a key of the section log"},
        {"tags: {nofailovr: true}\n",
         "tags.nofailovr: unknown key, ignored; did you mean tags.nofailover?"},
        {"tags: {rack: 7}\n", NULL},
        {"tags: {clonefrom: 'false'}\n", "tags.clonefrom: any text counts as true"},
        {"bootstrap: {dcs: {sychronous_mode: on}}\n",
         "bootstrap.dcs.sychronous_mode: unknown key, ignored; did you mean "
         "bootstrap.dcs.synchronous_mode?"},
        {"bootstrap: {dcs: {postgresql: {paramters: {}}}}\n",
         "did you mean bootstrap.dcs.postgresql.parameters?"},
        {"bootstrap: {dcs: {postgresql: {data_dir: /x}}}\n",
         ":14:32: bootstrap.dcs.postgresql.data_dir: has no effect here; expected in the local"},
        {"bootstrap: {dcs: {postgresql: {use_slots: on, parameters: {work_mem: 1MB}}}}\n", NULL},
        {"bootstrap: {dcs: {ttl: 0}}\n",
         ":14:19: bootstrap.dcs.ttl: 0 is below the minimum, 1 is used"},
        {"bootstrap: {dcs: {slots: {Bad: null}}}\n", "bootstrap.dcs.slots.Bad: ignored; expected"},
        {"bootstrap: {dcs: {failsafe_mode: on}, method: pgbackrest, pgbackrest: {command: x}}\n", NULL},
        {"bootstrap: {dcs: {postgresql: {pg_hba_primary: []}}}\n",
         NULL},
        {"bootstrap: {dcs: {synchronous_mode: quorum, synchronous_mode_strict: on, "
         "synchronous_node_count: 2, maximum_lag_on_syncnode: 1MB}}\n",
         NULL},
        {"tags: {nosync: off, sync_priority: 2}\n", NULL},
        {"bootstrap: {users: {}}\n", "bootstrap.users: ignored"},
        {"etcd: {host: x}\n", "etcd: ignored; pgquorum keeps the cluster's state itself"},
        {"bootstrap: {method: backup, backups: {command: x}}\n",
         "bootstrap.method: names no section of bootstrap with a command"},
        {"bootstrap: {method: backup, backup: {command: x}}\n", NULL},
        {"citus: {group: 0}\n", "citus is known but not implemented yet and has no effect"},
        {"thread_pool_size: 5\n", "thread_pool_size: has no meaning in pgquorum and no effect"},
        {"  bin_name: {pg_ctl: ctl}\n", "postgresql.bin_name.pg_ctl: has no meaning in pgquorum and no effect"},
        {"  bin_name: {pg_isready: x}\n", "postgresql.bin_name.pg_isready: has no meaning in pgquorum and no effect"},
        {"log: {level: INFO, level: DEBUG}\n", ":14:20: log.level: given twice; this value is used"},
        {"ctl: {insecure: on}\n", NULL},
        {"# nothing\n", NULL},
    };
    struct fixture *f = *state;
    char text[3000];

    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        snprintf(text, sizeof(text), "%s#\n#\n#\n%s", BASE, cases[i].text);
        load_right(f, text);
        if (cases[i].line == NULL)
            assert_string_equal(buf_cstr(&f->report.warnings), "");
        else
            assert_line(&f->report.warnings, cases[i].line);
    }
}

static void test_syntax_hints(void **state)
{
    char variable[] = "PATRONI_LOG_STATIC_FIELDS={\"a\": 1 \"b\": 2}", *const vars[] = {variable, NULL};
    struct fixture *f = *state;

    load_env(f, "scope: a\ntags:\n\xc2\xa0\xc2\xa0nofailover: true\n", NULL, CONFIG_CLI); /* it parses, with a key at the top */
    assert_line(&f->report.warnings, ":3:1: this is a no-break space");
    load_env(f, "scope: 'a\xc2\xa0z' # b:\xc2\xa0z\n", NULL, CONFIG_CLI);
    assert_null(strstr(buf_cstr(&f->report.warnings), "no-break"));
    load_env(f, "scope: a\n", vars, CONFIG_CLI);
    assert_line(&f->report.errors, "1:12: did not find expected ',' or '}'");
}

static void test_raft_timings_in_one_warning(void **state)
{
    struct fixture *f = *state;

    load_right(f, "scope: main\nname: node1\n" RESTAPI POSTGRESQL
                  "raft:\n  self_addr: localhost:1\n  min_timeout: 0.4\n  max_timeout: 1.4\n  "
                  "connection_timeout: 3.5\n"
                  "  append_entries_period: 0.1\n  connection_retry_time: 5\n  "
                  "leader_fallback_timeout: 30\n");
    assert_int_equal(f->report.warnings_nr, 1);
    assert_line(&f->report.warnings, "raft.min_timeout, raft.max_timeout, raft.connection_timeout, "
                                     "raft.append_entries_period, raft.connection_retry_time, "
                                     "raft.leader_fallback_timeout");
}

static void test_required(void **state)
{
    static const char *const run[] = {"scope",
                                      "name",
                                      "restapi.listen",
                                      "postgresql.listen",
                                      "postgresql.data_dir",
                                      "postgresql.authentication.superuser.username",
                                      "postgresql.authentication.replication.username",
                                      "raft.self_addr"};
    struct fixture *f = *state;
    char words[128];

    load(f, "log: {}\n");
    assert_int_equal(f->rv, ERR_INVALID);
    assert_int_equal(f->report.errors_nr, 8);
    for (size_t i = 0; i < sizeof(run) / sizeof(run[0]); i++) {
        snprintf(words, sizeof(words), "%s: is missing; expected", run[i]);
        assert_line(&f->report.errors, words);
    }
    load_env(f, "log: {}\n", NULL, CONFIG_WITNESS);
    assert_int_equal(f->report.errors_nr, 4);
    load_env(f, "log: {}\n", NULL, CONFIG_CLI);
    assert_int_equal(f->rv, 0);
    load_env(f, "log: {level: LOUD}\nraft: 5\n", NULL, CONFIG_CLI);
    assert_int_equal(f->rv, 0);
    assert_int_equal(f->report.warnings_nr, 2);
    load_env(f, "scope: main\nname: w\n" RESTAPI RAFT "postgresql: {listen: [wrong], unknown: 1}\n",
             NULL, CONFIG_WITNESS);
    assert_int_equal(f->rv, 0);
    assert_int_equal(f->report.warnings_nr, 0);
    assert_true(f->config->witness);
    assert_true(f->config->tags.nofailover);
    load(f, "scope: ''\nname:\n" RESTAPI RAFT POSTGRESQL);
    assert_line(&f->report.errors, "c.yml:1:1: scope: is empty; expected text");
    assert_line(&f->report.errors, "c.yml:2:1: name: is missing; expected text");
}

static void test_store_sections(void **state)
{
    static const char *const stores[] = {"etcd",      "etcd3",     "consul",
                                         "zookeeper", "exhibitor", "kubernetes"};
    struct fixture *f = *state;
    char text[2000], words[200];

    for (size_t i = 0; i < sizeof(stores) / sizeof(stores[0]); i++) {
        snprintf(text, sizeof(text),
                 "scope: main\nname: node1\nrestapi: {listen: '*:8008', connect_address: "
                 "'10.1.2.3:8008'}\n" POSTGRESQL "%s: {host: x}\n",
                 stores[i]);
        load(f, text);
        assert_int_equal(f->report.errors_nr, 1);
        snprintf(words, sizeof(words), ":10:1: %s: pgquorum keeps the cluster's state itself",
                 stores[i]);
        assert_line(&f->report.errors, words);
        assert_line(&f->report.errors, "`raft: {self_addr: '10.1.2.3:7008', partner_addrs: [");
    }
    load(f, "scope: main\nname: node1\n" RESTAPI POSTGRESQL "raft: {password: x}\n");
    assert_int_equal(f->report.errors_nr, 1);
    assert_line(&f->report.errors, "raft.self_addr: is missing; expected");
}

static void test_raft_needs_a_secret_off_loopback(void **state)
{
    static const struct {
        const char *raft;
        bool right;
    } cases[] = {
        {"self_addr: 'localhost:1'", true},
        {"self_addr: '127.0.0.2:1', partner_addrs: ['[::1]:2', 'localhost:3']", true},
        {"self_addr: '10.0.0.1:1'", false},
        {"self_addr: '127.0.0.1:1', bind_addr: '0.0.0.0:1'", false},
        {"self_addr: '127.0.0.1:1', bind_addr: '*:1'", false},
        {"self_addr: '127.0.0.1:1', partner_addrs: ['127.0.0.1:2', '10.0.0.2:1']", false},
        {"self_addr: '127.0.0.1.example.org:1'", false},
        {"self_addr: '10.0.0.1:1', password: ''", false},
        {"self_addr: '10.0.0.1:1', password: secret", true},
        {"self_addr: '10.0.0.1:1', certfile: c, keyfile: k, cafile: a", true},
        {"self_addr: '10.0.0.1:1', certfile: c, cafile: a", true},
        {"self_addr: '10.0.0.1:1', certfile: c, keyfile: k", false},
        {"self_addr: '10.0.0.1:1', cafile: a", false},
        {"self_addr: 'localhost:1', keyfile: a", false},
    };
    struct fixture *f = *state;
    char text[2000];

    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        snprintf(text, sizeof(text), "scope: main\nname: node1\n" RESTAPI POSTGRESQL "raft: {%s}\n",
                 cases[i].raft);
        load(f, text);
        if ((f->rv == 0) != cases[i].right)
            fail_msg("%s: %s", cases[i].raft, buf_cstr(&f->report.errors));
        if (!cases[i].right)
            assert_line(&f->report.errors, ": raft.");
    }
}

/* Whatever is wrong with a secret or around it, its value is not shown. */
static void test_secrets_stay_out_of_messages(void **state)
{
    static const char *const secrets[] = {"raft.password",
                                          "raft.accepted_password",
                                          "raft.keyfile_password",
                                          "restapi.authentication.password",
                                          "restapi.keyfile_password",
                                          "ctl.authentication.password",
                                          "ctl.keyfile_password",
                                          "postgresql.authentication.superuser.password",
                                          "postgresql.authentication.replication.password",
                                          "postgresql.authentication.rewind.sslpassword"};
    static const char *const forms[] = {"4711", "[hidden4711]", "{hidden4711: hidden4711}", "47.11",
                                        "'hidden4711"};
    struct fixture *f = *state;
    char text[3000];

    for (size_t i = 0; i < sizeof(secrets) / sizeof(secrets[0]); i++) {
        for (size_t j = 0; j < sizeof(forms) / sizeof(forms[0]); j++) {
            size_t len = 0, depth = 0;
            char path[128], *rest = NULL;
            strcpy(path, secrets[i]);
            for (char *key = strtok_r(path, ".", &rest); key != NULL;
                 key = strtok_r(NULL, ".", &rest), depth++)
                len +=
                    (size_t)snprintf(text + len, sizeof(text) - len,
                                     "%s%*s%s:", depth == 0 ? "" : "\n", (int)depth * 2, "", key);
            snprintf(text + len, sizeof(text) - len, " %s\n", forms[j]);
            load(f, text);
            assert_int_equal(f->rv, ERR_INVALID);
            if (j < 4)
                assert_line(&f->report.errors, secrets[i]);
            assert_null(strstr(buf_cstr(&f->report.errors), "4711"));
            assert_null(strstr(buf_cstr(&f->report.warnings), "4711"));
        }
    }
    char *env[] = {"PGQUORUM_RAFT_PASWORD=hidden4711", "PATRONI_SUPERUSER_PASSWORD=hidden4711",
                   NULL};
    load_env(f, "scope: [\n", env, CONFIG_RUN);
    assert_null(strstr(buf_cstr(&f->report.errors), "4711"));
    load_env(f, "scope: x\n", env, CONFIG_RUN);
    assert_null(strstr(buf_cstr(&f->report.errors), "4711"));
    assert_null(strstr(buf_cstr(&f->report.warnings), "4711"));
    assert_line(&f->report.warnings, "did you mean PGQUORUM_RAFT_PASSWORD?");
}

static void test_secrets_from_files(void **state)
{
    struct fixture *f = *state;
    char secret[160], text[4096], variable[256];
    char *env[] = {variable, NULL};

    snprintf(secret, sizeof(secret), "%s/secret", f->dir);
    write_text(secret, "hidden 4711\nsecond line\n");
    snprintf(text, sizeof(text), "scope: main\nname: node1\n" RESTAPI POSTGRESQL
             "raft: {self_addr: '127.0.0.1:7008', password_file: '%s'}\n", secret);
    load_right(f, text);
    assert_string_equal(f->config->raft.password, "hidden 4711");
    assert_line(&f->report.warnings, "has a second line; the first line is used as it is");
    write_text(secret, "\ufeffhidden 4711\r\n"); /* the other members may have the same file */
    load_right(f, text);
    assert_string_equal(f->config->raft.password, "\ufeffhidden 4711");
    assert_line(&f->report.warnings, "has a byte order mark");
    write_text(secret, "hidden 4711\r\n");

    /* the variable wins over a value in the file */
    snprintf(variable, sizeof(variable), "PGQUORUM_SUPERUSER_PASSWORD_FILE=%s", secret);
    load_env(f, BASE, env, CONFIG_RUN);
    assert_int_equal(f->rv, 0);
    assert_string_equal(f->config->postgresql.superuser.password, "hidden 4711");
    assert_int_equal(f->report.warnings_nr, 0);

    snprintf(text, sizeof(text), BASE "ctl: {authentication: {username: a, password: b, password_file: '%s'}}\n", secret);
    load(f, text);
    assert_int_equal(f->rv, ERR_INVALID);
    assert_line(&f->report.errors, "ctl.authentication.password_file: give the value or its file, not both");
    write_text(secret, "\n");
    load_env(f, BASE, env, CONFIG_RUN);
    assert_int_equal(f->rv, ERR_INVALID);
    assert_line(&f->report.errors, "its first line is empty");
    unlink(secret);
    load_env(f, BASE, env, CONFIG_RUN);
    assert_int_equal(f->rv, ERR_INVALID);
    assert_line(&f->report.errors, "environment variable PGQUORUM_SUPERUSER_PASSWORD_FILE: "
                                   "postgresql.authentication.superuser.password_file: ");
    assert_line(&f->report.errors, "No such file or directory");
}

static void test_names(void **state)
{
    struct fixture *f = *state;

    load(f, "scope: \"a\\tb\"\nname: 1\n" RESTAPI RAFT POSTGRESQL);
    assert_line(&f->report.errors, ":1:1: scope: expected at most 63 bytes without control characters");
    assert_line(&f->report.errors,
                ":2:1: name: 1 is not allowed; expected text (put it in quotes)");
    load(f,
         "scope: a\nname: __patroni_strict_sync_replica_placeholder__\n" RESTAPI RAFT POSTGRESQL);
    assert_line(&f->report.errors, "name: this name is reserved");
    load(f, "scope: a\nname: "
            "0123456789012345678901234567890123456789012345678901234567890123x\n" RESTAPI RAFT
                POSTGRESQL);
    assert_line(&f->report.errors, "name: expected at most 63 bytes");
    load(f, "\"sc\\nope\": a\nname: \"a\\nb\"\n" RESTAPI RAFT POSTGRESQL);
    assert_line(&f->report.warnings, "sc?ope: unknown key"); /* one line each */
    assert_line(&f->report.errors, "name: expected at most");
}

static void test_connect_addresses(void **state)
{
    static const struct {
        const char *listen, *self_addr, *address;
    } cases[] = {
        {"127.0.0.1:5432", "localhost:1", "localhost:5432"},
        {"'*:5433'", "localhost:1", "localhost:5433"},
        {"'*:5433'", "10.0.0.1:1", "10.0.0.1:5433"},
        {"0.0.0.0:5432", "node1.example:1", "node1.example:5432"},
        {"'10.0.0.9,10.0.0.8:5434'", "10.0.0.1:1", "10.0.0.9:5434"},
        {"'127.0.0.1,10.0.0.9:5434'", "10.0.0.1:1", "10.0.0.9:5434"},
        {"'10.0.0.9,127.0.0.1:5434'", "127.0.0.1:1", "localhost:5434"},
        {"127.0.0.1:5434", "10.0.0.1:1", "localhost:5434"},
        {"127.0.0.2:5434", "127.0.0.2:1", "127.0.0.2:5434"},
        {"'[fd00::1]:5434'", "10.0.0.1:1", "[fd00::1]:5434"},
        {"10.0.0.7", "10.0.0.1:1", "10.0.0.7:5432"},
    };
    struct fixture *f = *state;
    char text[2000];

    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        snprintf(text, sizeof(text),
                 "scope: main\nname: node1\n" RESTAPI "raft: {self_addr: '%s', password: x}\n"
                 "postgresql:\n  listen: %s\n  data_dir: /d\n  authentication: {superuser: "
                 "{username: a}, "
                 "replication: {username: b}}\n",
                 cases[i].self_addr, cases[i].listen);
        load_right(f, text);
        assert_string_equal(f->config->postgresql.connect_address, cases[i].address);
    }
}

static void test_split_address(void **state)
{
    static const struct {
        const char *address;
        int default_port;
        const char *host; /* NULL: refused */
        int port;
    } cases[] = {
        {"a:1", 0, "a", 1},
        {"a:65535", 0, "a", 65535},
        {"a", 5432, "a", 5432},
        {"*:1", 0, "*", 1},
        {":1", 0, "", 1},
        {"", 7, "", 7},
        {"*", 7, "*", 7},
        {"[::1]:5", 0, "::1", 5},
        {"[::1]", 6, "::1", 6},
        {"[fe80::1%eth0]:5", 0, NULL, 0},
        {"::1", 6, "::1", 6},
        {"a,b:5", 0, "a,b", 5},
        {"a , b:5 ", 0, "a,b", 5},
        {"a, ::1,[::2]:5", 0, "a,::1,::2", 5},
        {"[::1],a", 7, "::1,a", 7},
        {"::1,a:5", 7, "::1,a", 5},
        {"a,::1", 7, "a,::1", 7},
        {"a,,b:5", 7, "a,,b", 5},
        {"a:4,b:5", 7, "a:4,b:5", 7}, /* no name of a host, but it was always accepted */
        {"a,b c:5", 7, NULL, 0},
        {"[::1]:4,a:5", 7, NULL, 0},
        {"a", 0, NULL, 0},
        {"", 0, NULL, 0},
        {"a:", 5, NULL, 0},
        {"a:0", 5, NULL, 0},
        {"a:65536", 5, NULL, 0},
        {"a:123456", 5, NULL, 0},
        {"a:-1", 5, NULL, 0},
        {"a:1x", 5, NULL, 0},
        {"a: 1", 5, NULL, 0},
        {"a b:1", 5, NULL, 0},
        {"a/b:1", 5, NULL, 0},
        {"u@a:1", 5, NULL, 0},
        {"[]:1", 5, NULL, 0},
        {"[::1", 5, NULL, 0},
        {"[::1]x", 5, NULL, 0},
        {"[::1]:", 5, NULL, 0},
        {"[host]:1", 5, NULL, 0},
        {"0123456789abcdef:1", 0, NULL, 0}, /* longer than the room given below */
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        char host[16] = "untouched";
        int port = -1;
        int rv = config_split_address(cases[i].address, cases[i].default_port, host, sizeof(host),
                                      &port);
        if ((rv == 0) != (cases[i].host != NULL))
            fail_msg("'%s': %d", cases[i].address, rv);
        assert_string_equal(host, cases[i].host == NULL ? "untouched" : cases[i].host);
        assert_int_equal(port, cases[i].host == NULL ? -1 : cases[i].port);
    }
}

static void test_tags(void **state)
{
    static const struct {
        const char *tags, *published;
        bool nofailover, nosync;
        int failover_priority, sync_priority;
        bool conflict;
    } cases[] = {
        {"{}", "{}", false, false, 1, 1, false},
        {"{nofailover: true}", "{\"nofailover\":true}", true, false, 0, 1, false},
        {"{nofailover: false}", "{}", false, false, 1, 1, false},
        {"{failover_priority: 0}", "{\"failover_priority\":0}", true, false, 0, 1, false},
        {"{failover_priority: 5}", "{\"failover_priority\":5}", false, false, 5, 1, false},
        {"{nofailover: false, failover_priority: 0}",
         "{\"failover_priority\":0,\"nofailover\":false}", false, false, 0, 1, true},
        {"{nofailover: true, failover_priority: 2}",
         "{\"failover_priority\":2,\"nofailover\":true}", true, false, 0, 1, true},
        {"{nosync: true, sync_priority: 2}", "{\"nosync\":true,\"sync_priority\":2}", false, true,
         1, 0, true},
        {"{nosync: true, sync_priority: 0}", "{\"nosync\":true,\"sync_priority\":0}", false, true,
         1, 0, false},
        {"{sync_priority: -1}", "{\"sync_priority\":-1}", false, true, 1, -1, false},
        {"{clonefrom: false, noloadbalance: no, nostream: 0, nosync: ''}", "{}", false, false, 1, 1,
         false},
        {"{clonefrom: true, rack: a1, n: 1.5, gone: null}",
         "{\"clonefrom\":true,\"n\":1.5,\"rack\":\"a1\"}", false, false, 1, 1, false},
    };
    struct fixture *f = *state;
    char text[3000], *published;

    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        const struct config_tags *t;
        snprintf(text, sizeof(text), "%stags: %s\n", BASE, cases[i].tags);
        load_right(f, text);
        t = &f->config->tags;
        published = json_dumps(t->published, JSON_COMPACT | JSON_SORT_KEYS);
        assert_string_equal(published, cases[i].published);
        free(published);
        assert_int_equal(t->nofailover, cases[i].nofailover);
        assert_int_equal(t->nosync, cases[i].nosync);
        assert_int_equal(t->failover_priority, cases[i].failover_priority);
        assert_int_equal(t->sync_priority, cases[i].sync_priority);
        assert_int_equal(strstr(buf_cstr(&f->report.warnings), "Conflicting configuration") != NULL,
                         cases[i].conflict);
    }
    load_right(f, BASE "tags: {nosync: true, sync_priority: 2}\n");
    assert_line(&f->report.warnings,
                "Conflicting configuration between nosync: True and sync_priority: 2. "
                "Defaulting to nosync: True");
}

static void test_legacy_roles(void **state)
{
    struct fixture *f = *state;

    load_right(
        f,
        "scope: main\nname: node1\n" RESTAPI RAFT "postgresql:\n  listen: localhost:1\n  data_dir: "
        "/d\n  superuser: {username: su, password: a}\n"
        "  replication: {username: re, password: b}\n  pg_rewind: {username: rw, password: c}\n");
    assert_string_equal(f->config->postgresql.superuser.username, "su");
    assert_string_equal(f->config->postgresql.replication.password, "b");
    assert_string_equal(f->config->postgresql.rewind.username, "rw");
    assert_true(json_is_true(json_object_get(f->config->postgresql.settings, "use_pg_rewind")));
    assert_null(json_object_get(f->config->postgresql.settings, "superuser"));
    assert_int_equal(f->report.warnings_nr, 0);
    load(f, "scope: main\nname: node1\n" RESTAPI RAFT
            "postgresql:\n  listen: localhost:1\n  data_dir: /d\n  superuser: {username: su, "
            "password: 7}\n"
            "  replication: {username: re}\n");
    assert_line(&f->report.errors,
                "c.yml:8:3: postgresql.authentication.superuser.password: a number");
}

static void test_environment(void **state)
{
    char *env[] = {"HOME=/root",
                   "PATRONI_NAME=patroni",
                   "PGQUORUM_NAME=quorum",
                   "PATRONI_SCOPE=scoped",
                   "PGQUORUM_SCOPE=",
                   "PATRONI_RAFT_PARTNER_ADDRS='127.0.0.1:2','127.0.0.1:3'",
                   "PGQUORUM_RAFT_VOTER=off",
                   "PATRONI_RESTAPI_ALLOWLIST=[a, b, c]",
                   "PATRONI_RESTAPI_HTTP_EXTRA_HEADERS=X-A: b",
                   "PATRONI_RESTAPI_USERNAME=user",
                   "PATRONI_RESTAPI_PASSWORD=0123",
                   "PATRONI_LOGLEVEL=ERROR",
                   "PATRONI_LOG_LEVEL=DEBUG",
                   "PATRONI_LOG_MODE=0600",
                   "PATRONI_LOG_FORMAT=['levelname', {message: text}]",
                   "PATRONI_POSTGRESQL_BIN_PG_REWIND=rewind",
                   "PATRONI_SUPERUSER_USERNAME=root",
                   "PATRONI_ETCD_HOSTS=x:1",
                   "PATRONI_PORT_8008_TCP=x",
                   NULL},
         *brackets[] = {"PATRONI_LOG_FORMAT=[%(levelname)s] %(message)s", NULL};
    struct fixture *f = *state;

    load_env(f, BASE, env, CONFIG_RUN);
    if (f->rv != 0)
        fail_msg("%s", buf_cstr(&f->report.errors));
    assert_string_equal(buf_cstr(&f->report.warnings), "");
    assert_string_equal(f->config->name, "quorum");
    assert_string_equal(f->config->scope, "scoped");
    assert_int_equal(f->config->raft.partner_addrs.n, 2);
    assert_string_equal(f->config->raft.partner_addrs.items[1], "127.0.0.1:3");
    assert_false(f->config->raft.voter);
    assert_int_equal(f->config->restapi.allowlist.n, 3);
    assert_string_equal(
        json_string_value(json_object_get(f->config->restapi.http_extra_headers, "X-A")), "b");
    assert_string_equal(f->config->restapi.password, "0123");
    assert_int_equal(f->config->log.level, LOG_LEVEL_DEBUG);
    assert_int_equal(f->config->log.mode, 0600);
    assert_int_equal(json_array_size(f->config->log.format), 2);
    assert_string_equal(
        json_string_value(json_object_get(f->config->postgresql.bin_name, "pg_rewind")), "rewind");
    assert_string_equal(f->config->postgresql.superuser.username, "root");
    assert_string_equal(f->config->postgresql.superuser.password, "pg-secret");
    load_env(f, BASE, brackets, CONFIG_RUN);
    assert_string_equal(json_string_value(f->config->log.format), "[%(levelname)s] %(message)s");
}

static void test_environment_errors(void **state)
{
    static const struct {
        const char *variable, *line;
    } cases[] = {
        {"PATRONI_LOG_LEVEL=LOUD",
         "environment variable PATRONI_LOG_LEVEL: log.level: 'LOUD' is not allowed"},
        {"PGQUORUM_RAFT_VOTER=maybe",
         "environment variable PGQUORUM_RAFT_VOTER: raft.voter: 'maybe' is not"},
        {"PATRONI_RAFT_PARTNER_ADDRS=a:1,[",
         "environment variable PATRONI_RAFT_PARTNER_ADDRS: raft.partner_addrs: "
         "expected a list"},
        {"PATRONI_RAFT_PARTNER_ADDRS=a",
         "environment variable PATRONI_RAFT_PARTNER_ADDRS: raft.partner_addrs[0]: "
         "expected host:port"},
        {"PATRONI_RESTAPI_HTTP_EXTRA_HEADERS=a: [",
         "environment variable PATRONI_RESTAPI_HTTP_EXTRA_HEADERS: "},
        {"PATRONI_NAME=a/b", "environment variable PATRONI_NAME: name: expected at most"},
        {"PATRONI_NAME=\xff", "environment variable PATRONI_NAME: "},
    };
    struct fixture *f = *state;

    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        char variable[128], *env[] = {variable, NULL};
        strcpy(variable, cases[i].variable);
        load_env(f, BASE, env, CONFIG_RUN);
        assert_int_equal(f->rv, ERR_INVALID);
        assert_line(&f->report.errors, cases[i].line);
    }
}

static void test_configuration_variable(void **state)
{
    char *text[] = {"PATRONI_CONFIGURATION=scope: [", "PGQUORUM_CONFIGURATION=" BASE,
                    "PATRONI_NAME=ignored", NULL};
    char *bad[] = {"PATRONI_CONFIGURATION=scope: [", NULL};
    char *only[] = {"PATRONI_SCOPE=s", NULL};
    char *none[] = {"HOME=/", NULL};
    struct fixture *f = *state;
    const char *const paths[] = {NULL, "/nonexistent/file.yml"};

    for (size_t i = 0; i < 2; i++) {
        unload(f);
        assert_int_equal(config_load(paths[i], text, CONFIG_RUN, &f->config, &f->report), 0);
        assert_string_equal(f->config->name, "node1");
        unload(f);
        assert_int_equal(config_load(paths[i], bad, CONFIG_RUN, &f->config, &f->report),
                         ERR_INVALID);
        assert_line(&f->report.errors, "PATRONI_CONFIGURATION:2:1: ");
        unload(f);
        assert_int_equal(config_load(paths[i], only, CONFIG_RUN, &f->config, &f->report),
                         ERR_INVALID);
        assert_line(&f->report.errors, "environment: name: is missing");
        unload(f);
        assert_int_equal(config_load(paths[i], none, CONFIG_RUN, &f->config, &f->report),
                         ERR_NOTFOUND);
        assert_line(&f->report.errors,
                    i == 0 ? "Config is empty." : "/nonexistent/file.yml: cannot be read");
        unload(f);
        assert_int_equal(config_load(paths[i], NULL, CONFIG_CLI, &f->config, &f->report),
                         ERR_NOTFOUND);
    }
}

static void test_directory(void **state)
{
    struct fixture *f = *state;
    char path[256];

    snprintf(path, sizeof(path), "%s/10.yml", f->dir);
    write_text(path, BASE "log: {level: DEBUG, file_num: 9}\ntags: {rack: a}\n");
    snprintf(path, sizeof(path), "%s/20.yaml", f->dir);
    write_text(path, "log: {level: ERROR, file_num: null}\nname: later\nbad: 1\n");
    snprintf(path, sizeof(path), "%s/30.yml.off", f->dir);
    write_text(path, "name: off\n");
    snprintf(path, sizeof(path), "%s/40.yml", f->dir);
    assert_int_equal(mkdir(path, 0700), 0);
    assert_int_equal(config_load(f->dir, NULL, CONFIG_RUN, &f->config, &f->report), 0);
    assert_string_equal(f->config->name, "later");
    assert_int_equal(f->config->log.level, LOG_LEVEL_ERROR);
    assert_int_equal(f->config->log.file_num, 4);
    assert_non_null(json_object_get(f->config->tags.published, "rack"));
    assert_line(&f->report.warnings, "/20.yaml:3:1: bad: unknown key");
    unload(f);
    snprintf(path, sizeof(path), "%s/50.yml", f->dir);
    write_text(path, "# empty\n");
    assert_int_equal(config_load(f->dir, NULL, CONFIG_RUN, &f->config, &f->report), ERR_INVALID);
    assert_line(&f->report.errors, "50.yml: invalid config file ");
    unload(f);
    snprintf(path, sizeof(path), "%s/40.yml", f->dir);
    assert_int_equal(config_load(path, NULL, CONFIG_RUN, &f->config, &f->report), ERR_INVALID);
    assert_line(&f->report.errors, "expected *.yml or *.yaml files in this directory");
}

static void test_bad_files(void **state)
{
    static const char *const texts[] = {"",       "# nothing\n", "null\n", "[]\n",
                                        "text\n", "{}\n",        "1\n"};
    struct fixture *f = *state;

    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++) {
        load(f, texts[i]);
        assert_int_equal(f->rv, ERR_INVALID);
        assert_line(&f->report.errors, "invalid config file ");
    }
}

static void test_programs(void **state)
{
    struct fixture *f = *state;
    char *path = strdup(getenv("PATH"));

    assert_non_null(path);
    setenv("PATH", f->dir, 1); /* as under systemd, where Debian's PostgreSQL is not in it */
    load_right(f, BASE);
    assert_int_equal(config_check_files(f->config, &f->report), ERR_INVALID);
    assert_line(&f->report.errors, "postgresql.bin_dir  is not given, and postgres is not in PATH: it must be ");
    load_env(f, BASE, NULL, CONFIG_WITNESS);
    assert_int_equal(f->rv, 0);
    assert_int_equal(config_check_files(f->config, &f->report), 0);
    setenv("PATH", path, 1);
    free(path);
}

static void test_distance(void **state)
{
    static const struct {
        const char *a, *b;
        unsigned distance;
    } cases[] = {{"", "", 0},
                 {"a", "", 1},
                 {"abc", "abc", 0},
                 {"abc", "acb", 1},
                 {"listen", "listn", 1},
                 {"listen", "xlisten", 1},
                 {"kitten", "sitting", 3},
                 {"ab", "cdefgh", 6}};

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_int_equal(nearest_distance(cases[i].a, cases[i].b, 9), cases[i].distance);
        assert_int_equal(nearest_distance(cases[i].b, cases[i].a, 9), cases[i].distance);
        assert_int_equal(nearest_distance(cases[i].a, cases[i].b, 2),
                         cases[i].distance > 2 ? 3 : cases[i].distance);
    }
}

/* The table itself: sections before their keys, no path twice, everything findable. */
static void test_table(void **state)
{
    const struct config_key *key;
    char section[128];

    (void)state;
    for (size_t i = 0; (key = config_key_at(i)) != NULL; i++) {
        assert_ptr_equal(config_key_find(key->path), key);
        assert_true(strlen(key->path) < 64);
        if (strchr(key->path, '.') != NULL && (key->flags & KEY_OF_ENTRY) == 0) {
            strcpy(section, key->path);
            *strrchr(section, '.') = 0;
            assert_non_null(config_key_find(section));
            assert_int_equal(config_key_find(section)->type, KEY_SECTION);
        }
        if ((key->flags & (KEY_RUN | KEY_WITNESS)) != 0)
            assert_non_null(key->example);
        if (key->type == KEY_ENUM || key->type == KEY_CHOICE)
            assert_non_null(key->words);
    }
    assert_null(config_key_find("postgresqlx"));
    assert_ptr_equal(config_key_find("bootstrap.dcs.postgresql.pg_hba"),
                     config_key_find("postgresql.pg_hba"));
    assert_null(config_key_find("bootstrap.dcs.postgresqlx"));
}

/* Every prefix of a real file, and every value of it replaced by every kind of value. */
static void test_garbage(void **state)
{
    static const char *const kinds[] = {
        "null", "true", "0",    "-1", "99999999999999999999", "1.5",    "''", "text",
        "[]",   "[1]",  "[[]]", "{}", "{a: {b: c}}",          "'\\xff'"};
    struct fixture *f = *state;
    const struct config_key *key;
    char text[4000];
    FILE *file = fopen(SAMPLE_CONFIG, "r");
    size_t len = fread(text, 1, sizeof(text) - 1, file);

    fclose(file);
    text[len] = 0;
    for (; len > 0; len -= len < 40 ? 1 : 23) {
        text[len] = 0;
        load(f, text);
    }
    for (size_t i = 0; (key = config_key_at(i)) != NULL; i++) {
        for (size_t k = 0; k < sizeof(kinds) / sizeof(kinds[0]); k++) {
            char path[128], *rest = NULL;
            int depth = 0;
            len = 0;
            strcpy(path, key->path);
            for (char *part = strtok_r(path, ".", &rest); part != NULL;
                 part = strtok_r(NULL, ".", &rest), depth++)
                len += (size_t)snprintf(text + len, sizeof(text) - len,
                                        "%s%*s%s:", depth == 0 ? "" : "\n", depth * 2, "", part);
            snprintf(text + len, sizeof(text) - len, " %s\n", kinds[k]);
            load(f, text);
            load_env(f, text, NULL, CONFIG_CLI);
            assert_int_equal(f->rv, 0);
        }
    }
}

static size_t allocations_left;

static void *failing_malloc(size_t size)
{
    if (allocations_left == 0)
        return NULL;
    allocations_left--;
    return malloc(size);
}

/* Without memory for the n-th JSON value: no crash, no leak, and a result only where there is one.
 */
static void test_out_of_memory(void **state)
{
    struct fixture *f = *state;
    char *env[] = {"PATRONI_RAFT_PARTNER_ADDRS=127.0.0.1:2", "PGQUORUM_NAME=x", NULL};
    size_t n;

    json_set_alloc_funcs(failing_malloc, free);
    for (n = 0; n < 5000; n += n < 600 ? 1 : 7) {
        allocations_left = n;
        load_env(
            f,
            BASE
            "tags: {rack: a, nofailover: false}\nbootstrap: {dcs: {ttl: 3, slots: {a: null}}}\n"
            "b: &x [1, {a: b}]\nc: {<<: {d: *x}}\n",
            env, CONFIG_RUN);
        if (allocations_left > 0)
            break;
    }
    json_set_alloc_funcs(malloc, free);
    assert_true(n > 100);
    assert_int_equal(f->rv, 0);
}

#define TEST(function) cmocka_unit_test_setup_teardown(function, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_defaults),
        TEST(test_an_invalid_site_is_ignored),
        TEST(test_pgbouncer),
        TEST(test_sample_is_right),
        TEST(test_every_value),
        TEST(test_ipv6_listen_without_brackets),
        TEST(test_times),
        TEST(test_errors),
        TEST(test_all_problems_of_dcs),
        TEST(test_bad_addresses),
        TEST(test_warnings),
        TEST(test_syntax_hints),
        TEST(test_raft_timings_in_one_warning),
        TEST(test_required),
        TEST(test_store_sections),
        TEST(test_raft_needs_a_secret_off_loopback),
        TEST(test_secrets_stay_out_of_messages),
        TEST(test_secrets_from_files),
        TEST(test_names),
        TEST(test_connect_addresses),
        cmocka_unit_test(test_split_address),
        TEST(test_tags),
        TEST(test_legacy_roles),
        TEST(test_environment),
        TEST(test_environment_errors),
        TEST(test_configuration_variable),
        TEST(test_directory),
        TEST(test_bad_files),
        TEST(test_programs),
        cmocka_unit_test(test_distance),
        cmocka_unit_test(test_table),
        TEST(test_garbage),
        TEST(test_out_of_memory),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
