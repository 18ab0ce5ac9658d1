/* The PostgreSQL port against a real PostgreSQL: two nodes live through bootstrap, replication,
 * crash, hand-over, rewind, adoption and fence. Skipped, visibly, where PostgreSQL is not
 * installed. */
#include "pgquorum/agent/guard.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/agent/postgres.h"

#include "pgquorum/config/config.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/ports.h"

#include <arpa/inet.h>
#include <dirent.h>
#include <fcntl.h>
#include <ftw.h>
#include <grp.h>
#include <libpq-fe.h>
#include <pwd.h>
#include <sched.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include <uv.h>

#include <cmocka.h>

enum { WAIT_MS = 60000, PATH_LEN = 256 };

struct node {
    char name[16], data_dir[PATH_LEN], raft_dir[PATH_LEN], listen[64], pgpass[PATH_LEN];
    int port;
    struct config config;
    struct pg *pg;
    struct port_postgres api;
    bool ordered, done, closed;
    unsigned changes;
    struct pg_result result;
};

static struct fixture {
    char bin_dir[PATH_LEN];
    char dir[PATH_LEN];
    uv_loop_t loop;
    uv_timer_t tick;
    struct node a, b, c;
    struct dynconf dynconf;
    struct log *log;
    bool broken;
    /* what the guard was told last */
    int guard_pid;
    uint64_t guard_ticks;
    char guard_dir[PATH_LEN], guard_exe[PATH_LEN];
    uint8_t rest[WAL_REST_MAX]; /* bytes of the last result that had some */
} f;

/* Stands in for the guard process: the port must tell it each pid. */
void guard_set_postmaster(struct guard *g, int pid, uint64_t start_ticks, const char *data_dir,
                          struct guard_inode inode, const char *postgres_exe)
{
    (void)g;
    (void)inode;
    f.guard_pid = pid;
    f.guard_ticks = start_ticks;
    snprintf(f.guard_dir, sizeof(f.guard_dir), "%s", data_dir);
    snprintf(f.guard_exe, sizeof(f.guard_exe), "%s", postgres_exe);
}

/* ---- clock, loop, waiting ---- */

static uint64_t now_ms(void *ctx)
{
    struct timespec ts;

    (void)ctx;
    clock_gettime(CLOCK_BOOTTIME, &ts);
    return (uint64_t)ts.tv_sec * 1000 + (uint64_t)ts.tv_nsec / 1000000;
}

static uint64_t wall_us(void *ctx)
{
    (void)ctx;
    return (uint64_t)time(NULL) * 1000000;
}

static const struct port_clock the_clock = {.now_ms = now_ms, .wall_us = wall_us};

static void tick_cb(uv_timer_t *timer)
{
    (void)timer;
}

/* Run the loop until cond(node) or WAIT_MS. */
static void wait_for(struct node *node, bool (*cond)(struct node *node), const char *what)
{
    uint64_t end = now_ms(NULL) + WAIT_MS;

    while (!cond(node)) {
        if (now_ms(NULL) > end)
            fail_msg("%s: waited in vain for: %s", node->name, what);
        uv_run(&f.loop, UV_RUN_ONCE);
    }
}

static const struct pg_facts *facts(struct node *node)
{
    return node->api.facts(node->api.ctx);
}

static bool order_done(struct node *node)
{
    return node->done;
}

static void on_changed(void *ctx)
{
    struct node *node = ctx;

    node->changes++;
    if (node->ordered) /* or the agent would decide without its result */
        assert_int_not_equal(node->api.facts(node->api.ctx)->order, PG_ORDER_NONE);
}

static void on_done(void *ctx, const struct pg_result *result)
{
    struct node *node = ctx;

    assert_false(node->done);
    node->result = *result;
    if (result->rest.len > 0)
        memcpy(f.rest, result->rest.bytes, result->rest.len);
    node->done = true;
    node->ordered = false;
}

static int run(struct node *node, const struct pg_order *order)
{
    node->done = false;
    assert_int_equal(node->api.order(node->api.ctx, order), 0);
    assert_int_equal(node->api.order(node->api.ctx, order), ERR_BUSY);
    assert_false(node->done); /* never from inside the call */
    node->ordered = true;
    wait_for(node, order_done, "the order's end");
    assert_int_equal(node->result.kind, order->kind);
    return node->result.err;
}

static void must(struct node *node, const struct pg_order *order)
{
    if (run(node, order) != 0)
        fail_msg("%s: order %d: %s", node->name, order->kind, node->result.errmsg);
}

static void simple(struct node *node, enum pg_order_kind kind)
{
    struct pg_order order = {.kind = kind};

    must(node, &order);
}

static struct pg_upstream upstream_of(const struct node *node)
{
    struct pg_upstream up = {.port = node->port};

    snprintf(up.name, sizeof(up.name), "%s", node->name);
    snprintf(up.host, sizeof(up.host), "127.0.0.1");
    return up;
}

/* ---- SQL from outside ---- */

static char sql_answer[512];

static const char *sql(struct node *node, const char *query)
{
    char conninfo[512];
    PGconn *conn;
    PGresult *res;

    snprintf(conninfo, sizeof(conninfo),
             "host=%s port=%d user=postgres password=secret dbname=postgres connect_timeout=5",
             f.dir, node->port);
    conn = PQconnectdb(conninfo);
    if (PQstatus(conn) != CONNECTION_OK)
        fail_msg("%s: %s", node->name, PQerrorMessage(conn));
    res = PQexec(conn, query);
    if (PQresultStatus(res) != PGRES_TUPLES_OK && PQresultStatus(res) != PGRES_COMMAND_OK)
        fail_msg("%s: %s: %s", node->name, query, PQerrorMessage(conn));
    sql_answer[0] = '\0';
    if (PQntuples(res) > 0)
        snprintf(sql_answer, sizeof(sql_answer), "%s", PQgetvalue(res, 0, 0));
    PQclear(res);
    PQfinish(conn);
    return sql_answer;
}

/* ---- fixture ---- */

/* Below the range that the kernel hands to clients: a server is down now and then here, and a client of another
 * test could sit on its port meanwhile. */
static int free_port(void)
{
    static const int first = 12000, count = 20000;

    for (int i = 0; i < 1000; i++) {
        struct sockaddr_in address = {.sin_family = AF_INET};
        struct timespec now;
        int fd = socket(AF_INET, SOCK_STREAM, 0), port, rv;

        clock_gettime(CLOCK_MONOTONIC, &now);
        port = first + (int)(((unsigned long)now.tv_nsec + (unsigned long)getpid() * 7919) % (unsigned long)count);
        address.sin_port = htons((uint16_t)port);
        address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
        rv = bind(fd, (struct sockaddr *)&address, sizeof(address));
        close(fd);
        if (rv == 0 && port != f.a.port)
            return port;
    }
    abort();
}

static void node_open(struct node *node)
{
    struct pg_config cfg = {
        .config = &node->config, .clock = &the_clock, .loop = &f.loop, .log = f.log};
    struct pg_hooks hooks = {.ctx = node, .changed = on_changed, .done = on_done};
    char errmsg[ERRMSG_LEN];

    if (pg_new(&cfg, &hooks, &node->pg, errmsg) != 0)
        fail_msg("%s: %s", node->name, errmsg);
    pg_port(node->pg, &node->api);
    node->api.want_settings(node->api.ctx, &f.dynconf);
}

static void on_closed(void *ctx)
{
    ((struct node *)ctx)->closed = true;
}

static bool is_closed(struct node *node)
{
    return node->closed;
}

static void node_close(struct node *node)
{
    node->closed = false;
    pg_close(node->pg, on_closed, node);
    wait_for(node, is_closed, "the port's end");
    pg_free(node->pg);
    node->pg = NULL;
}

static void node_init(struct node *node, const char *name)
{
    struct config_postgresql *postgresql = &node->config.postgresql;

    snprintf(node->name, sizeof(node->name), "%s", name);
    snprintf(node->data_dir, sizeof(node->data_dir), "%.200s/%s", f.dir, name);
    snprintf(node->raft_dir, sizeof(node->raft_dir), "%.200s/%s-raft", f.dir, name);
    snprintf(node->pgpass, sizeof(node->pgpass), "%.200s/%s-pass/pgpass", f.dir, name);
    assert_int_equal(mkdir(node->raft_dir, 0700), 0);
    node->port = free_port();
    snprintf(node->listen, sizeof(node->listen), "127.0.0.1:%d", node->port);
    node->config.name = node->name;
    node->config.scope = (char *)(uintptr_t) "test cluster";
    node->config.raft.data_dir = node->raft_dir;
    postgresql->listen = node->listen;
    postgresql->data_dir = node->data_dir;
    postgresql->bin_dir = f.bin_dir;
    postgresql->pgpass = node->pgpass;
    postgresql->use_unix_socket = true;
    postgresql->superuser = (struct config_role){.username = (char *)(uintptr_t) "postgres",
                                                 .password = (char *)(uintptr_t) "secret",
                                                 .sslmode = (char *)(uintptr_t) "verify-ca",
                                                 .sslrootcert = (char *)(uintptr_t) "/the root.crt"};
    postgresql->replication = (struct config_role){.username = (char *)(uintptr_t) "repl user",
                                                   .password = (char *)(uintptr_t) "pa:ss'\\ word"};
    postgresql->rewind = (struct config_role){.username = (char *)(uintptr_t) "rewinder",
                                              .password = (char *)(uintptr_t) "rew"};
    postgresql->settings =
        json_pack("{s:{s:s, s:s, s:s, s:b}, s:[s,s,s]}", "parameters", "unix_socket_directories", f.dir,
                  "shared_buffers", "16MB", "dynamic_shared_memory_type", "mmap", /* goes with the directory */
                  "logging_collector", 0, "pg_hba", "local all all trust",
                  "host all all 127.0.0.1/32 scram-sha-256",
                  "host replication all 127.0.0.1/32 scram-sha-256");
    assert_non_null(postgresql->settings);
    node->config.bootstrap =
        json_pack("{s:[{s:s},s], s:s}", "initdb", "encoding", "UTF8", "data-checksums",
                  "post_bootstrap", "sh -c 'echo \"$0\" > \"$PGPASSFILE.conninfo\"'");
    assert_non_null(node->config.bootstrap);
}

static bool find_postgres(void)
{
    static const char *const versions[] = {"17", "15", "18", "16", "14", "13", "12"};
    char path[PATH_LEN + 16];

    for (size_t i = 0; i < sizeof(versions) / sizeof(versions[0]); i++) {
        snprintf(f.bin_dir, sizeof(f.bin_dir), "/usr/lib/postgresql/%s/bin", versions[i]);
        snprintf(path, sizeof(path), "%s/postgres", f.bin_dir);
        if (access(path, X_OK) == 0)
            return true;
    }
    return false;
}

static const char dynamic[] =
    "{\"postgresql\": {\"use_pg_rewind\": true, \"parameters\": {\"max_connections\": 50,"
    " \"wal_log_hints\": \"on\", \"work_mem\": \"8MB\", \"no_such_parameter\": 1,"
    " \"autovacuum\": \"perhaps\", \"deadlock_timeout\": \"-7\", \"my.own\": \"kept\"}}}";

static int group_setup(void **state)
{
    char errmsg[ERRMSG_LEN];
    const char *root = getenv("TMPDIR");

    (void)state;
    if (!find_postgres()) {
        f.bin_dir[0] = '\0';
        return 0;
    }
    snprintf(f.dir, sizeof(f.dir), "%.200s/port-test-XXXXXX", root != NULL ? root : "/tmp");
    if (mkdtemp(f.dir) == NULL)
        return -1;
    if (getenv("PG_TEST_LOG") != NULL)
        f.log = log_new(NULL, errmsg);
    uv_loop_init(&f.loop);
    uv_timer_init(&f.loop, &f.tick);
    uv_timer_start(&f.tick, tick_cb, 50, 50);
    if (dynconf_parse(dynamic, strlen(dynamic), &f.dynconf, NULL, errmsg) != 0)
        return -1;
    node_init(&f.a, "node-a");
    node_init(&f.b, "node-b");
    node_init(&f.c, "node-c");
    node_open(&f.a);
    node_open(&f.b);
    node_open(&f.c);
    return 0;
}

static int remove_cb(const char *path, const struct stat *st, int type, struct FTW *ftw)
{
    (void)st;
    (void)type;
    (void)ftw;
    return remove(path);
}

static void node_end(struct node *node)
{
    char exe[PATH_LEN + 16];

    if (node->pg != NULL) {
        node->api.fence(node->api.ctx);
        node_close(node);
    }
    snprintf(exe, sizeof(exe), "%s/postgres", f.bin_dir);
    guard_kill_postgres(0, 0, node->data_dir, guard_inode_of(node->data_dir), exe, 100);
    json_decref(node->config.postgresql.settings);
    json_decref(node->config.bootstrap);
}

static int group_teardown(void **state)
{
    (void)state;
    if (f.bin_dir[0] == '\0')
        return 0;
    node_end(&f.a);
    node_end(&f.b);
    node_end(&f.c);
    uv_close((uv_handle_t *)&f.tick, NULL);
    uv_run(&f.loop, UV_RUN_DEFAULT);
    assert_int_equal(uv_loop_close(&f.loop), 0);
    dynconf_close(&f.dynconf);
    log_free(f.log);
    nftw(f.dir, remove_cb, 16, FTW_DEPTH | FTW_PHYS);
    return 0;
}

#define NEED_POSTGRES()                                                                            \
    do {                                                                                           \
        if (f.bin_dir[0] == '\0') {                                                                \
            print_message("PostgreSQL's server programs are not installed\n");                     \
            skip();                                                                                \
        }                                                                                          \
        if (f.broken)                                                                              \
            fail_msg("an earlier part of the story failed");                                       \
        f.broken = true; /* until the test's last line */                                          \
    } while (0)

/* ---- conditions ---- */

static bool streaming_from_it(struct node *node)
{
    return facts(node)->senders_nr == 1 && strcmp(facts(node)->senders[0].state, "streaming") == 0;
}

static bool receiver_streams(struct node *node)
{
    return facts(node)->receiver_streaming;
}

static struct slot_step slot_step(enum slot_action action, const char *name)
{
    struct slot_step step = {.action = action};

    snprintf(step.name, sizeof(step.name), "%s", name);
    return step;
}

/* The agent gives every member a slot on the others. The standby says that it streams a moment before it has asked
 * for its slot; only the primary knows that it got it. */
static void wait_following(struct node *node, struct node *primary, const char *what)
{
    char name[NAME_LEN];
    struct slot_step slot;
    bool there = false;

    slot_name(node->name, name);
    slot = slot_step(SLOT_CREATE, name);
    for (unsigned i = 0; i < facts(primary)->slots_nr; i++)
        there = there || strcmp(facts(primary)->slots[i].name, name) == 0;
    if (!there)
        primary->api.change_slots(primary->api.ctx, &slot, 1);
    wait_for(node, receiver_streams, what);
    wait_for(primary, streaming_from_it, what);
}

static bool not_running(struct node *node)
{
    return facts(node)->run == PG_RUN_NONE;
}

static bool control_read(struct node *node)
{
    return facts(node)->control.valid;
}

static uint64_t caught_up_lsn;

static bool caught_up(struct node *node)
{
    return facts(node)->replayed_lsn >= caught_up_lsn;
}

static void sync_up(struct node *primary, struct node *standby)
{
    assert_true(lsn_parse(sql(primary, "SELECT pg_current_wal_flush_lsn()"), &caught_up_lsn));
    wait_for(standby, caught_up, "the standby to replay everything");
}

/* ---- the story ---- */

static const char *beginning(const char *path, char *ret, size_t len)
{
    FILE *file = fopen(path, "r");

    assert_non_null(file);
    ret[fread(ret, 1, len - 1, file)] = '\0';
    fclose(file);
    return ret;
}

/* The script of post_bootstrap logs in as the agent does: with the same certificates, and a password that libpq finds also
 * when the directory is its default one. */
static void check_script_login(struct node *node)
{
    char path[PATH_LEN + 64], text[4096];

    snprintf(path, sizeof(path), "%s.conninfo", node->pgpass);
    assert_non_null(strstr(beginning(path, text, sizeof(text)), "sslmode=verify-ca sslrootcert=/the\\ root.crt"));
    beginning(node->pgpass, text, sizeof(text));
    snprintf(path, sizeof(path), "\nlocalhost:%d:*:postgres:secret\n", node->port);
    assert_non_null(strstr(text, path));
    snprintf(path, sizeof(path), "%s:%d:*:postgres:secret\n", f.dir, node->port);
    assert_non_null(strstr(text, path));
}

static void test_bootstrap(void **state)
{
    struct pg_order order = {.kind = PG_ORDER_START_PRIMARY, .epoch = 7};
    const struct pg_facts *a;

    (void)state;
    NEED_POSTGRES();
    a = facts(&f.a);
    simple(&f.a, PG_ORDER_LOOK);
    assert_int_equal(a->data, PG_DATA_EMPTY);
    assert_int_equal(a->run, PG_RUN_NONE);
    simple(&f.a, PG_ORDER_INITDB);
    assert_int_equal(a->data, PG_DATA_USED);
    assert_int_equal(a->control.state, PG_CONTROL_SHUTDOWN);
    assert_true(a->control.checksums);
    assert_true(a->system_id != 0);
    must(&f.a, &order);
    assert_int_equal(a->run, PG_RUN_UP);
    assert_false(a->recovery);
    assert_int_equal(a->timeline, 1);
    assert_int_equal(a->epoch_loaded, 7);
    assert_int_equal(f.guard_pid, a->pid);
    assert_true(f.guard_ticks == a->start_ticks);
    assert_string_equal(f.guard_dir, f.a.data_dir);
    simple(&f.a, PG_ORDER_POST_BOOTSTRAP);
    check_script_login(&f.a);
    assert_string_equal(
        sql(&f.a, "SELECT rolreplication FROM pg_roles WHERE rolname = 'repl user'"), "t");
    assert_string_equal(sql(&f.a, "SHOW max_connections"), "50");
    assert_string_equal(sql(&f.a, "SHOW work_mem"), "8MB");
    assert_string_equal(sql(&f.a, "SHOW autovacuum"), "on"); /* bad values are left out */
    assert_string_equal(sql(&f.a, "SHOW deadlock_timeout"), "1s");
    assert_string_equal(sql(&f.a, "SHOW my.own"), "kept");
    assert_string_equal(sql(&f.a, "SHOW cluster_name"), "test cluster");
    assert_string_equal(sql(&f.a, "SHOW wal_retrieve_retry_interval"), "5s");
    assert_string_equal(sql(&f.a, "SHOW pgquorum.epoch"), "7");
    assert_string_equal(
        sql(&f.a, "SELECT count(*) FROM pg_settings WHERE sourcefile LIKE '%auto.conf'"), "0");
    f.broken = false;
}

static bool one_slot(struct node *node)
{
    return facts(node)->slots_nr == 1;
}

static bool slot_noted(struct node *node)
{
    return facts(node)->slots_nr == 2 && facts(node)->slots[1].generation == 77;
}

/* The note of a slot's generation goes with the slot: one that is made anew has none. A step that fails holds up no other
 * slot. */
static void test_slots(void **state)
{
    struct slot_step steps[] = {slot_step(SLOT_DROP, "nobody"), slot_step(SLOT_CREATE, "node_b"),
                                slot_step(SLOT_CREATE, "cdc")};
    struct slot_step drop = slot_step(SLOT_DROP, "cdc");

    (void)state;
    NEED_POSTGRES();
    steps[2].generation = 77;
    f.a.api.change_slots(f.a.api.ctx, steps, 3);
    wait_for(&f.a, slot_noted, "two slots, one with a note");
    assert_string_equal(facts(&f.a)->slots[0].name, "node_b");
    assert_true(facts(&f.a)->slots[0].restart_lsn != 0);
    assert_int_equal(facts(&f.a)->slots[0].generation, 0);
    sql(&f.a, "SELECT pg_drop_replication_slot('cdc'), pg_create_physical_replication_slot('cdc')");
    f.a.api.refresh(f.a.api.ctx);
    while (facts(&f.a)->slots[1].generation != 0)
        uv_run(&f.loop, UV_RUN_ONCE);
    assert_int_equal(facts(&f.a)->slots_nr, 2);
    f.a.api.change_slots(f.a.api.ctx, &drop, 1);
    wait_for(&f.a, one_slot, "the other slot to be gone");
    f.broken = false;
}

static void test_settings(void **state)
{
    static const char changed[] =
        "{\"postgresql\": {\"use_pg_rewind\": true, \"parameters\": {\"max_connections\": 60,"
        " \"wal_log_hints\": \"on\", \"work_mem\": \"9MB\"}}}";
    struct dynconf dynconf;
    char errmsg[ERRMSG_LEN];
    uint64_t end = now_ms(NULL) + WAIT_MS;

    (void)state;
    NEED_POSTGRES();
    assert_int_equal(dynconf_parse(changed, strlen(changed), &dynconf, NULL, errmsg), 0);
    f.a.api.want_settings(f.a.api.ctx, &dynconf);
    while (!facts(&f.a)->pending_restart && now_ms(NULL) < end)
        uv_run(&f.loop, UV_RUN_ONCE);
    assert_non_null(facts(&f.a)->pending_restart_reason);
    assert_string_equal(facts(&f.a)->pending_restart_reason,
                        "{\"max_connections\":{\"new_value\":\"60\",\"old_value\":\"50\"}}");
    assert_string_equal(sql(&f.a, "SHOW work_mem"), "9MB");
    f.a.api.want_settings(f.a.api.ctx, &f.dynconf);
    while (facts(&f.a)->pending_restart && now_ms(NULL) < end)
        uv_run(&f.loop, UV_RUN_ONCE);
    assert_null(facts(&f.a)->pending_restart_reason);
    f.a.api.want_sync_names(f.a.api.ctx, "ANY 1 (\"node-b\")");
    while (strcmp(facts(&f.a)->sync_names, "ANY 1 (\"node-b\")") != 0 && now_ms(NULL) < end)
        uv_run(&f.loop, UV_RUN_ONCE);
    f.a.api.want_sync_names(f.a.api.ctx, "");
    while (facts(&f.a)->sync_names[0] != '\0' && now_ms(NULL) < end)
        uv_run(&f.loop, UV_RUN_ONCE);
    assert_string_equal(facts(&f.a)->sync_names, "");
    dynconf_close(&dynconf);
    f.broken = false;
}

static bool there(const char *path)
{
    return access(path, F_OK) == 0;
}

static void put(const char *path)
{
    FILE *file = fopen(path, "w");

    assert_non_null(file);
    fputs("15\n", file);
    fclose(file);
}

/* A volume that is mounted after the look: neither a copy nor initdb touches what is on it. */
static void test_late_data(void **state)
{
    static const enum pg_order_kind orders[] = {PG_ORDER_CLONE, PG_ORDER_INITDB};
    char path[2 * PATH_LEN];

    (void)state;
    NEED_POSTGRES();
    snprintf(path, sizeof(path), "%s/PG_VERSION", f.b.data_dir);
    for (unsigned i = 0; i < 2; i++) {
        struct pg_order order = {.kind = orders[i], .upstream = upstream_of(&f.a), .may_replace = true};

        simple(&f.b, PG_ORDER_LOOK);
        assert_int_equal(facts(&f.b)->data, PG_DATA_EMPTY);
        (void)mkdir(f.b.data_dir, 0700);
        put(path);
        assert_int_equal(run(&f.b, &order), ERR_EXISTS);
        assert_int_equal(facts(&f.b)->data, PG_DATA_UNKNOWN); /* the agent has it looked at again */
        assert_true(there(path));
        assert_int_equal(unlink(path), 0);
    }
    simple(&f.b, PG_ORDER_LOOK);
    f.broken = false;
}

/* What an interrupted rewind has left was a server's data. It outlasts any number of failed bootstraps. */
static void test_bootstrap_over_half_rewound_data(void **state)
{
    struct pg_order initdb = {.kind = PG_ORDER_INITDB};
    json_t *own = f.b.config.bootstrap;
    char path[2 * PATH_LEN];
    FILE *marker;

    (void)state;
    NEED_POSTGRES();
    f.b.config.bootstrap = json_pack("{s:[s]}", "initdb", "no-such-option");
    snprintf(path, sizeof(path), "%s/PG_VERSION", f.b.data_dir);
    put(path);
    snprintf(path, sizeof(path), "%s.pgquorum-unfinished", f.b.data_dir);
    marker = fopen(path, "w");
    assert_non_null(marker);
    fputs("rewind\n", marker);
    fclose(marker);
    for (unsigned i = 0; i < 2; i++) {
        simple(&f.b, PG_ORDER_LOOK);
        assert_int_equal(run(&f.b, &initdb), ERR_CHILD);
    }
    snprintf(path, sizeof(path), "%s.pgquorum-rewound/PG_VERSION", f.b.data_dir);
    assert_true(there(path));
    json_decref(f.b.config.bootstrap);
    f.b.config.bootstrap = own;
    simple(&f.b, PG_ORDER_LOOK);
    f.broken = false;
}

/* A power cut took the link to the WAL directory, and left the WAL that the copy had put there. It goes before the next
 * copy; files that nobody can say that of stay, and so does the order's failure. */
static void test_wal_of_an_interrupted_clone(void **state)
{
    struct pg_order interrupted = {.kind = PG_ORDER_CLONE, .upstream = upstream_of(&f.c)}; /* nobody is there */
    struct pg_order clone = {.kind = PG_ORDER_CLONE, .upstream = upstream_of(&f.a)};
    char wal[2 * PATH_LEN], segment[3 * PATH_LEN], aside[3 * PATH_LEN], link[3 * PATH_LEN];

    (void)state;
    NEED_POSTGRES();
    snprintf(wal, sizeof(wal), "%s/wal", f.dir);
    snprintf(segment, sizeof(segment), "%s/000000010000000000000009", wal);
    snprintf(aside, sizeof(aside), "%s.aside", wal);
    snprintf(link, sizeof(link), "%s/pg_wal", f.c.data_dir);
    json_object_set_new(f.c.config.postgresql.settings, "basebackup", json_pack("[{s:s}]", "waldir", wal));
    simple(&f.c, PG_ORDER_LOOK);
    /* there before the first copy */
    assert_int_equal(mkdir(wal, 0700), 0);
    put(segment);
    for (unsigned i = 0; i < 2; i++) {
        assert_int_equal(run(&f.c, &clone), ERR_CHILD);
        assert_non_null(strstr(f.c.result.errmsg, "not empty"));
        assert_true(there(segment));
    }
    assert_int_equal(unlink(segment), 0);
    /* in another directory of that name */
    assert_int_equal(run(&f.c, &interrupted), ERR_CHILD);
    assert_int_equal(rename(wal, aside), 0);
    assert_int_equal(mkdir(wal, 0700), 0);
    put(segment);
    assert_int_equal(run(&f.c, &clone), ERR_CHILD);
    assert_true(there(segment));
    assert_int_equal(unlink(segment), 0);
    /* what the copy left */
    assert_int_equal(run(&f.c, &interrupted), ERR_CHILD);
    put(segment);
    simple(&f.c, PG_ORDER_LOOK);
    must(&f.c, &clone);
    assert_false(there(segment));
    assert_true(there(link));
    assert_int_equal(facts(&f.c)->data, PG_DATA_USED);
    f.broken = false;
}

static void test_clone(void **state)
{
    struct pg_order clone = {.kind = PG_ORDER_CLONE, .upstream = upstream_of(&f.a)};
    struct pg_order start = {.kind = PG_ORDER_START_STANDBY, .upstream = upstream_of(&f.a)};
    const struct pg_facts *b;

    (void)state;
    NEED_POSTGRES();
    b = facts(&f.b);
    simple(&f.b, PG_ORDER_LOOK);
    must(&f.b, &clone);
    assert_int_equal(b->data, PG_DATA_USED);
    assert_true(b->progress_total > 0);
    assert_true(b->system_id == facts(&f.a)->system_id);
    must(&f.b, &start);
    assert_true(b->recovery);
    assert_int_equal(b->epoch_loaded, 0);
    wait_following(&f.b, &f.a, "the receiver to stream");
    wait_for(&f.a, streaming_from_it, "the sender to stream");
    assert_string_equal(facts(&f.a)->senders[0].application_name, "node-b");
    assert_int_equal(b->timeline, 1);
    assert_true(facts(&f.a)->slots[0].active);
    /* used data is not replaced without leave */
    assert_int_equal(run(&f.b, &clone), ERR_EXISTS);
    assert_int_equal(b->run, PG_RUN_UP);
    sql(&f.a, "CREATE TABLE t AS SELECT i FROM generate_series(1, 1000) i");
    sync_up(&f.a, &f.b);
    assert_string_equal(sql(&f.b, "SELECT count(*) FROM t"), "1000");
    f.broken = false;
}

static bool receiver_gone(struct node *node)
{
    return !facts(node)->receiver_streaming;
}

/* The newest result's rest is given until it is taken: one is ignored while an earlier one is written. */
static bool replayed_rest(struct node *node)
{
    struct wal_rest rest = f.a.result.rest;

    rest.bytes = f.rest;
    node->api.add_wal(node->api.ctx, &rest);
    return caught_up(node);
}

/* What the dead primary has and the standby lacks, as the agents bring it over. */
static void add_rest(void)
{
    struct pg_order check = {.kind = PG_ORDER_CHECK_LOSSLESS, .timeline = 1};

    f.b.api.refresh(f.b.api.ctx);
    wait_for(&f.b, receiver_gone, "the receiver to end");
    check.lsn = facts(&f.b)->replayed_lsn;
    check.lsn_end = facts(&f.b)->received_lsn;
    must(&f.a, &check);
    assert_int_equal(f.a.result.finding, PG_FOUND_MORE);
    assert_true(f.a.result.rest.lsn < check.lsn_end);
    assert_true(f.a.result.rest.lsn + f.a.result.rest.len == f.a.result.lsn);
    caught_up_lsn = f.a.result.lsn;
    f.rest[0] ^= 1; /* does not continue what is here: not taken */
    assert_false(replayed_rest(&f.b));
    must(&f.a, &check);
    f.b.api.refresh(f.b.api.ctx);
    must(&f.a, &check);
    assert_false(caught_up(&f.b));
    wait_for(&f.b, replayed_rest, "the standby to replay what it was given");
}

/* PostgreSQL makes files of WAL ahead: they are empty, and no record is in them. So many that most directories list
 * one of them first. */
static void make_ahead(const struct node *node)
{
    enum { SEGMENT = 16 << 20, FILES = 40 };
    char dir[PATH_LEN + 16], path[2 * PATH_LEN], newest[25] = "";
    const struct dirent *entry;
    DIR *list;

    snprintf(dir, sizeof(dir), "%s/pg_wal", node->data_dir);
    list = opendir(dir);
    assert_non_null(list);
    while ((entry = readdir(list)) != NULL) {
        if (strlen(entry->d_name) == sizeof(newest) - 1 && strcmp(entry->d_name, newest) > 0)
            memcpy(newest, entry->d_name, sizeof(newest));
    }
    closedir(list);
    for (unsigned long i = 1; i <= FILES; i++) {
        int fd;

        snprintf(path, sizeof(path), "%s/%.16s%08lX", dir, newest, strtoul(newest + 16, NULL, 16) + i);
        fd = open(path, O_WRONLY | O_CREAT | O_EXCL, 0600);
        assert_true(fd >= 0);
        assert_int_equal(ftruncate(fd, SEGMENT), 0);
        close(fd);
    }
}

/* The primary dies of SIGKILL: lossless when the standby has everything, not when a record is
 * missing. */
static void test_crash_and_promote(void **state)
{
    struct pg_order check = {.kind = PG_ORDER_CHECK_LOSSLESS};
    struct pg_order promote = {.kind = PG_ORDER_PROMOTE, .epoch = 8};
    uint64_t began, took;
    int pid;

    (void)state;
    NEED_POSTGRES();
    for (int i = 0; i < 4; i++) /* far more since the checkpoint than is read to find the end (test_no_divergence) */
        sql(&f.a, "SELECT pg_switch_wal() FROM pg_logical_emit_message(true, 'a', 'b')");
    sync_up(&f.a, &f.b);
    pid = atoi(sql(&f.a, "SELECT pid FROM pg_stat_replication"));
    assert_true(pid > 1);
    kill(pid, SIGSTOP); /* acknowledged, and not sent any more */
    sql(&f.a, "INSERT INTO t VALUES (4711)");
    pid = facts(&f.a)->pid;
    kill(pid, SIGKILL);
    wait_for(&f.a, not_running, "the crash to be noticed");
    assert_true(facts(&f.a)->crashed);
    assert_int_equal(f.guard_pid, 0);
    wait_for(&f.a, control_read, "the control data of the dead server");
    assert_int_equal(facts(&f.a)->control.state, PG_CONTROL_IN_PRODUCTION);
    make_ahead(&f.a);
    add_rest();
    assert_string_equal(sql(&f.b, "SELECT count(*) FROM t WHERE i = 4711"), "1");
    check.timeline = 1;
    check.lsn = facts(&f.b)->replayed_lsn;
    check.lsn_end = facts(&f.b)->received_lsn;
    began = now_ms(NULL);
    must(&f.a, &check);
    took = now_ms(NULL) - began;
    print_message("lossless check: %d ms\n", (int)took);
    assert_int_equal(f.a.result.finding, PG_FOUND_LOSSLESS);
    assert_int_equal(facts(&f.a)->control.state, PG_CONTROL_IN_PRODUCTION);
    /* as if the standby had not received the last kilobyte */
    check.lsn = facts(&f.a)->control.redo_lsn;
    check.lsn_end = check.lsn;
    must(&f.a, &check);
    assert_int_equal(f.a.result.finding, PG_FOUND_MORE);
    /* a position that is no boundary proves nothing */
    check.lsn = facts(&f.b)->replayed_lsn - 4;
    check.lsn_end = facts(&f.b)->received_lsn;
    assert_int_equal(run(&f.a, &check), ERR_UNKNOWN);
    began = now_ms(NULL);
    must(&f.b, &promote);
    took = now_ms(NULL) - began;
    print_message("promotion: %d ms\n", (int)took);
    assert_int_equal(f.b.result.timeline, 2);
    assert_false(facts(&f.b)->recovery);
    assert_int_equal(facts(&f.b)->epoch_loaded, 8);
    sql(&f.b, "INSERT INTO t VALUES (1001)");
    f.broken = false;
}

static bool interval_is_back(struct node *node)
{
    return strcmp(sql(node, "SHOW wal_retrieve_retry_interval"), "5s") == 0;
}

static bool has_history(struct node *node)
{
    return pg_last_fork(facts(node)) != NULL && facts(node)->history_nr == 1;
}

static bool has_a_history(struct node *node)
{
    return pg_last_fork(facts(node)) != NULL;
}

static bool checkpointed(struct node *node)
{
    return facts(node)->checkpoint.timeline == 2;
}

static void test_after_promotion(void **state)
{
    (void)state;
    NEED_POSTGRES();
    wait_for(&f.b, interval_is_back, "the setting of the moment of promotion to be undone");
    wait_for(&f.b, has_history, "the timeline's history");
    assert_int_equal(pg_last_fork(facts(&f.b))->timeline, 1);
    assert_string_equal(pg_last_fork(facts(&f.b))->reason, "no recovery target specified");
    f.b.api.want_checkpoint(f.b.api.ctx);
    wait_for(&f.b, checkpointed, "the checkpoint");
    f.broken = false;
}

/* The crashed primary had nothing more than the new one: it may simply follow. */
static void test_no_divergence(void **state)
{
    struct pg_order check = {.kind = PG_ORDER_CHECK_DIVERGENCE, .upstream = upstream_of(&f.b)};
    struct pg_order start = {.kind = PG_ORDER_START_STANDBY, .upstream = upstream_of(&f.b)};

    (void)state;
    NEED_POSTGRES();
    must(&f.a, &check);
    assert_int_equal(f.a.result.finding, PG_FOUND_SAME);
    must(&f.a, &start);
    wait_following(&f.a, &f.b, "the old primary to follow");
    sync_up(&f.b, &f.a);
    assert_string_equal(sql(&f.a, "SELECT count(*) FROM t"), "1002");
    must(&f.a, &check);
    assert_int_equal(f.a.result.finding, PG_FOUND_SAME);
    f.broken = false;
}

/* A stop in order: the standby has the shutdown checkpoint and is promoted; the old one follows. */
static void test_switchover(void **state)
{
    struct pg_order stop = {.kind = PG_ORDER_STOP, .checkpoint = true};
    struct pg_order promote = {.kind = PG_ORDER_PROMOTE, .epoch = 9};
    struct pg_order check = {.kind = PG_ORDER_CHECK_DIVERGENCE, .upstream = upstream_of(&f.a)};
    struct pg_order start = {.kind = PG_ORDER_START_STANDBY, .upstream = upstream_of(&f.a)};

    (void)state;
    NEED_POSTGRES();
    sync_up(&f.b, &f.a);
    must(&f.b, &stop);
    assert_int_equal(facts(&f.b)->run, PG_RUN_NONE);
    assert_false(facts(&f.b)->crashed);
    assert_int_equal(facts(&f.b)->control.state, PG_CONTROL_SHUTDOWN);
    assert_true(f.b.result.lsn == facts(&f.b)->control.checkpoint_lsn);
    f.a.api.refresh(f.a.api.ctx);
    caught_up_lsn = f.b.result.lsn + 1;
    wait_for(&f.a, caught_up, "the shutdown checkpoint");
    must(&f.a, &promote);
    assert_int_equal(f.a.result.timeline, 3);
    must(&f.b, &check);
    assert_int_equal(f.b.result.finding, PG_FOUND_SAME);
    must(&f.b, &start);
    wait_following(&f.b, &f.a, "the old primary to follow");
    f.broken = false;
}

/* Both wrote: the old primary has to be rewound. */
static void test_rewind(void **state)
{
    struct pg_order promote = {.kind = PG_ORDER_PROMOTE, .epoch = 10};
    struct pg_order check = {.kind = PG_ORDER_CHECK_DIVERGENCE, .upstream = upstream_of(&f.b)};
    struct pg_order rewind = {.kind = PG_ORDER_REWIND, .upstream = upstream_of(&f.b)};
    struct pg_order start = {.kind = PG_ORDER_START_STANDBY, .upstream = upstream_of(&f.b)};

    (void)state;
    NEED_POSTGRES();
    sql(&f.a, "CHECKPOINT"); /* the source of a rewind needs one on its timeline */
    sync_up(&f.a, &f.b);
    must(&f.b, &promote);
    sql(&f.b, "CHECKPOINT");
    sql(&f.b, "INSERT INTO t VALUES (2001)");
    sql(&f.a, "INSERT INTO t SELECT i FROM generate_series(5000, 5100) i");
    f.a.api.fence(f.a.api.ctx);
    assert_int_equal(facts(&f.a)->run, PG_RUN_NONE);
    assert_false(facts(&f.a)->crashed);
    assert_int_equal(f.guard_pid, 0);
    must(&f.a, &check);
    assert_int_equal(f.a.result.finding, PG_FOUND_DIVERGED);
    must(&f.a, &rewind);
    assert_int_equal(facts(&f.a)->data, PG_DATA_USED);
    must(&f.a, &start);
    wait_following(&f.a, &f.b, "the rewound primary to follow");
    sync_up(&f.b, &f.a);
    assert_string_equal(sql(&f.a, "SELECT count(*) FROM t WHERE i >= 5000"), "0");
    assert_string_equal(sql(&f.a, "SELECT count(*) FROM t WHERE i = 2001"), "1");
    f.broken = false;
}

static void test_restart(void **state)
{
    uint64_t before;

    (void)state;
    NEED_POSTGRES();
    before = facts(&f.b)->postmaster_start_us;
    simple(&f.b, PG_ORDER_RESTART);
    assert_false(facts(&f.b)->recovery);
    assert_true(facts(&f.b)->postmaster_start_us > before);
    assert_int_equal(facts(&f.b)->epoch_loaded, 10);
    simple(&f.a, PG_ORDER_RESTART);
    assert_true(facts(&f.a)->recovery);
    wait_following(&f.a, &f.b, "the receiver to stream");
    f.broken = false;
}

/* ---- numbers of timelines (S8) ---- */

static void wal_path(const struct node *node, const char *name, char ret[2 * PATH_LEN])
{
    snprintf(ret, 2 * PATH_LEN, "%s/pg_wal/%s", node->data_dir, name);
}

static bool wal_has(const struct node *node, const char *name)
{
    char path[2 * PATH_LEN];

    wal_path(node, name, path);
    return access(path, F_OK) == 0;
}

/* A history file that says nothing: its number is only kept from being taken. */
static bool is_reservation(const struct node *node, const char *name)
{
    char path[2 * PATH_LEN], line[256];
    bool ok = true;
    FILE *file;

    wal_path(node, name, path);
    file = fopen(path, "r");
    if (file == NULL)
        return false;
    while (fgets(line, sizeof(line), file) != NULL)
        ok = ok && line[0] == '#';
    fclose(file);
    return ok;
}

static void write_history(const struct node *node, const char *name, const char *text)
{
    char path[2 * PATH_LEN];
    FILE *file;

    wal_path(node, name, path);
    file = fopen(path, "wx");
    assert_non_null(file);
    assert_true(fputs(text, file) >= 0);
    fclose(file);
}

/* PostgreSQL died between the history file of its new timeline and the end of recovery: promoted again in the
 * same epoch, it would take the number after the reserved one. */
static void refuses_used_number(struct node *node, struct pg_order *promote, const char *name)
{
    char path[2 * PATH_LEN];

    write_history(node, name, "4\t0/3000000\tno recovery target specified\n");
    assert_int_equal(run(node, promote), ERR_INVALID);
    assert_true(facts(node)->recovery);
    assert_false(node->result.may_open);
    wal_path(node, name, path);
    assert_int_equal(unlink(path), 0);
}

static void stop_primary(struct node *node, struct node *standby)
{
    struct pg_order stop = {.kind = PG_ORDER_STOP, .checkpoint = true};

    must(node, &stop);
    standby->api.refresh(standby->api.ctx);
    caught_up_lsn = node->result.lsn + 1;
    wait_for(standby, caught_up, "the shutdown checkpoint");
}

/* The lock had other owners meanwhile: the number of the new timeline is not the next one. A standby
 * follows from 4 to 9. */
static void test_reserved_timeline(void **state)
{
    struct pg_order promote = {.kind = PG_ORDER_PROMOTE, .epoch = 11, .timeline = 1000000};
    struct pg_order check = {.kind = PG_ORDER_CHECK_DIVERGENCE, .upstream = upstream_of(&f.a)};
    struct pg_order start = {.kind = PG_ORDER_START_STANDBY, .upstream = upstream_of(&f.a)};

    (void)state;
    NEED_POSTGRES();
    sync_up(&f.b, &f.a);
    stop_primary(&f.b, &f.a);
    assert_int_equal(run(&f.a, &promote), ERR_TOOBIG); /* such a number is a mistake */
    assert_true(facts(&f.a)->recovery);
    assert_false(f.a.result.may_open);
    assert_false(wal_has(&f.a, "00000005.history"));
    promote.timeline = 5;
    refuses_used_number(&f.a, &promote, "00000005.history");
    promote.timeline = 9;
    refuses_used_number(&f.a, &promote, "00000009.history");
    must(&f.a, &promote);
    assert_int_equal(f.a.result.timeline, 9);
    for (unsigned i = 5; i <= 8; i++) {
        char name[64];

        snprintf(name, sizeof(name), "%08X.history", i);
        assert_true(is_reservation(&f.a, name));
        snprintf(name, sizeof(name), "archive_status/%08X.history.ready", i);
        assert_false(wal_has(&f.a, name));
    }
    assert_false(is_reservation(&f.a, "00000009.history"));
    wait_for(&f.a, has_a_history, "the timeline's history");
    assert_int_equal(pg_last_fork(facts(&f.a))->timeline, 4);
    must(&f.b, &check);
    assert_int_equal(f.b.result.finding, PG_FOUND_SAME);
    must(&f.b, &start);
    wait_following(&f.b, &f.a, "the standby to follow over the gap");
    sql(&f.a, "INSERT INTO t VALUES (3001)");
    sync_up(&f.a, &f.b);
    assert_string_equal(sql(&f.b, "SELECT count(*) FROM t WHERE i = 3001"), "1");
    assert_true(is_reservation(&f.b, "00000007.history")); /* it has asked for them */
    f.broken = false;
}

/* A reservation of a promotion that did not take place keeps a standby neither from starting ... */
static void test_unused_reservation(void **state)
{
    struct pg_order stop = {.kind = PG_ORDER_STOP};
    struct pg_order start = {.kind = PG_ORDER_START_STANDBY, .upstream = upstream_of(&f.a)};
    struct pg_order promote = {.kind = PG_ORDER_PROMOTE, .epoch = 12, .timeline = 10};
    struct pg_order alone = {.kind = PG_ORDER_START_STANDBY};
    struct pg_order check = {.kind = PG_ORDER_CHECK_DIVERGENCE, .upstream = upstream_of(&f.a)};
    char path[2 * PATH_LEN];

    (void)state;
    NEED_POSTGRES();
    must(&f.b, &stop);
    snprintf(path, sizeof(path), "%s/pg_wal/00000007.history", f.b.data_dir);
    assert_int_equal(unlink(path), 0); /* as in a copy, which brings the newest only */
    write_history(&f.b, "0000000A.history", "# reserved\n");
    write_history(&f.b, "0000000B.history", "# reserved\n");
    must(&f.b, &start);
    wait_following(&f.b, &f.a, "the standby to follow");
    assert_false(wal_has(&f.b, "0000000A.history"));
    assert_false(wal_has(&f.b, "0000000B.history"));
    assert_true(is_reservation(&f.b, "00000007.history")); /* others may ask for it */
    /* ... nor from following a primary of that number. */
    write_history(&f.b, "0000000A.history", "# reserved\n");
    stop_primary(&f.a, &f.b);
    must(&f.a, &alone);
    must(&f.a, &promote);
    assert_int_equal(f.a.result.timeline, 10);
    must(&f.b, &check);
    assert_int_equal(f.b.result.finding, PG_FOUND_SAME);
    sql(&f.a, "INSERT INTO t VALUES (3002)");
    wait_following(&f.b, &f.a, "the standby to follow");
    sync_up(&f.a, &f.b);
    assert_string_equal(sql(&f.b, "SELECT count(*) FROM t WHERE i = 3002"), "1");
    f.broken = false;
}

/* The power of a standby fails while it gets the segment in which a new timeline begins: PostgreSQL would take this one with
 * its empty beginning for the complete one of the timeline before, at each start again. */
static void test_torn_segment_of_a_new_timeline(void **state)
{
    struct pg_order promote = {.kind = PG_ORDER_PROMOTE, .epoch = 12, .timeline = 11};
    struct pg_order alone = {.kind = PG_ORDER_START_STANDBY};
    struct pg_order start = {.kind = PG_ORDER_START_STANDBY, .upstream = upstream_of(&f.a)};
    struct pg_order check = {.kind = PG_ORDER_CHECK_DIVERGENCE, .upstream = upstream_of(&f.a)};
    static const uint8_t nothing[64 << 10];
    char path[2 * PATH_LEN];
    int fd;

    (void)state;
    NEED_POSTGRES();
    stop_primary(&f.a, &f.b);
    must(&f.a, &alone);
    must(&f.a, &promote);
    must(&f.b, &check);
    sql(&f.a, "INSERT INTO t VALUES (3004)");
    wait_following(&f.b, &f.a, "the standby to follow");
    sync_up(&f.a, &f.b);
    kill(facts(&f.b)->pid, SIGKILL);
    wait_for(&f.b, not_running, "the crash to be noticed");
    wal_path(&f.b, sql(&f.a, "SELECT pg_walfile_name(pg_current_wal_lsn())"), path);
    assert_non_null(strstr(path, "/0000000B"));
    fd = open(path, O_WRONLY);
    assert_true(fd >= 0);
    assert_int_equal(pwrite(fd, nothing, sizeof(nothing), 0), sizeof(nothing));
    close(fd);
    must(&f.b, &start);
    wait_following(&f.b, &f.a, "the standby to follow again");
    sync_up(&f.a, &f.b);
    assert_string_equal(sql(&f.b, "SELECT count(*) FROM t WHERE i = 3004"), "1");
    f.broken = false;
}

/* `b` is promoted, writes, and dies before anybody has heard of it; `a`, which goes on from before that,
 * is promoted next. Positions that `b` had at its promotion. */
static struct pg_order promote_both(uint32_t first, uint32_t second)
{
    struct pg_order check = {.kind = PG_ORDER_CHECK_LOSSLESS};
    struct pg_order promote = {.kind = PG_ORDER_PROMOTE, .epoch = 13, .timeline = first};
    struct pg_order alone = {.kind = PG_ORDER_START_STANDBY};
    struct pg_order stop = {.kind = PG_ORDER_STOP, .checkpoint = true};

    sql(&f.a, "CREATE TABLE IF NOT EXISTS wide AS SELECT repeat('x', 1000) FROM generate_series(1, 500)"); /* a checkpoint takes a while */
    sync_up(&f.a, &f.b);
    check.timeline = facts(&f.b)->timeline;
    check.lsn = facts(&f.b)->replayed_lsn;
    check.lsn_end = facts(&f.b)->received_lsn;
    must(&f.b, &promote);
    sql(&f.b, "INSERT INTO t SELECT i FROM generate_series(6000, 6100) i");
    kill(facts(&f.b)->pid, SIGKILL);
    wait_for(&f.b, not_running, "the crash to be noticed");
    wait_for(&f.b, control_read, "the control data of the dead server");
    sql(&f.a, "INSERT INTO t VALUES (3003)");
    must(&f.a, &stop);
    must(&f.a, &alone);
    promote.timeline = second;
    must(&f.a, &promote);
    sql(&f.a, "CHECKPOINT"); /* the source of a rewind needs one on its timeline */
    return check;
}

/* A rewound standby lacks WAL that makes it consistent, and is started while nobody leads: it goes on when somebody does. */
static void start_before_the_upstream(struct node *node, struct node *primary)
{
    struct pg_order alone = {.kind = PG_ORDER_START_STANDBY};
    struct pg_upstream upstream = upstream_of(primary);
    char path[2 * PATH_LEN];

    wal_path(node, sql(primary, "SELECT pg_walfile_name(pg_current_wal_lsn())"), path);
    assert_int_equal(unlink(path), 0);
    json_object_set_new(node->config.postgresql.settings, "pg_ctl_timeout", json_integer(2));
    assert_int_equal(run(node, &alone), ERR_TIMEOUT);
    assert_int_equal(facts(node)->run, PG_RUN_STARTING);
    json_object_del(node->config.postgresql.settings, "pg_ctl_timeout");
    node->api.want_upstream(node->api.ctx, &upstream);
    wait_following(node, primary, "the rewound one to follow");
}

static void test_two_promotions(void **state)
{
    struct pg_order check = {.kind = PG_ORDER_CHECK_DIVERGENCE, .upstream = upstream_of(&f.a)};
    struct pg_order rewind = {.kind = PG_ORDER_REWIND, .upstream = upstream_of(&f.a)};
    struct pg_order alone = {.kind = PG_ORDER_START_STANDBY}, stop = {.kind = PG_ORDER_STOP};
    struct pg_order lossless;

    (void)state;
    NEED_POSTGRES();
    lossless = promote_both(12, 13);
    assert_false(is_reservation(&f.b, "0000000C.history"));
    assert_true(is_reservation(&f.a, "0000000C.history"));
    assert_int_equal(f.a.result.timeline, 13);
    /* What the dead one wrote is on a timeline that a standby at the fork does not have: not lossless. */
    must(&f.b, &lossless);
    assert_int_equal(f.b.result.finding, PG_FOUND_MORE);
    assert_int_equal(f.b.result.timeline, 12);
    /* Nobody led for a while, and it was started as a standby: its last checkpoint is of before the fork. */
    must(&f.b, &alone);
    must(&f.b, &stop);
    must(&f.b, &check);
    assert_int_equal(f.b.result.finding, PG_FOUND_DIVERGED);
    sql(&f.a, "SELECT pg_switch_wal()");
    sql(&f.a, "INSERT INTO t VALUES (3004)");
    must(&f.b, &rewind);
    start_before_the_upstream(&f.b, &f.a);
    sync_up(&f.a, &f.b);
    assert_string_equal(sql(&f.b, "SELECT count(*) FROM t WHERE i >= 6000"), "0");
    assert_string_equal(sql(&f.b, "SELECT count(*) FROM t WHERE i = 3003"), "1");
    f.broken = false;
}

/* The same without reservations, as servers did that were promoted by hand: seen all the same. */
static void test_twin_timelines(void **state)
{
    struct pg_order check = {.kind = PG_ORDER_CHECK_DIVERGENCE, .upstream = upstream_of(&f.a)};
    struct pg_order clone = {
        .kind = PG_ORDER_CLONE, .upstream = upstream_of(&f.a), .may_replace = true};
    struct pg_order start = {.kind = PG_ORDER_START_STANDBY, .upstream = upstream_of(&f.a)};

    (void)state;
    NEED_POSTGRES();
    promote_both(0, 0);
    assert_int_equal(f.a.result.timeline, 14);
    assert_true(wal_has(&f.b, "0000000E.history"));
    must(&f.b, &check);
    assert_int_equal(f.b.result.finding, PG_FOUND_TWIN);
    must(&f.b, &clone);
    must(&f.b, &start);
    wait_following(&f.b, &f.a, "the copy to follow");
    sync_up(&f.a, &f.b);
    f.broken = false;
}

/* The tests behind this one go on with `b` as the primary. */
static void test_back(void **state)
{
    struct pg_order promote = {.kind = PG_ORDER_PROMOTE, .epoch = 10, .timeline = 15};
    struct pg_order start = {.kind = PG_ORDER_START_STANDBY, .upstream = upstream_of(&f.b)};

    (void)state;
    NEED_POSTGRES();
    sql(&f.a, "UPDATE wide SET repeat = 'y'"); /* the first checkpoint of the next primary takes a while */
    stop_primary(&f.a, &f.b);
    must(&f.b, &promote);
    assert_int_equal(f.b.result.timeline, 15);
    must(&f.a, &start);
    wait_following(&f.a, &f.b, "the standby to follow");
    f.broken = false;
}

/* A rewind that is not needed: the standby has begun to follow the new timeline meanwhile. Recovered like a crashed primary,
 * it would write on the timeline that the primary writes on, stand ahead of it, and win the next failover with that. */
static void test_rewind_of_one_that_follows(void **state)
{
    struct pg_order check = {.kind = PG_ORDER_CHECK_DIVERGENCE, .upstream = upstream_of(&f.b)};
    struct pg_order rewind = {.kind = PG_ORDER_REWIND, .upstream = upstream_of(&f.b)};
    struct pg_order start = {.kind = PG_ORDER_START_STANDBY, .upstream = upstream_of(&f.b)};
    struct pg_order stop = {.kind = PG_ORDER_STOP};
    const struct pg_control *control = &facts(&f.a)->control;

    (void)state;
    NEED_POSTGRES();
    sync_up(&f.b, &f.a);
    must(&f.a, &stop);
    must(&f.a, &check);
    assert_int_equal(f.a.result.finding, PG_FOUND_SAME);
    assert_int_equal(control->min_recovery_timeline, 15);
    assert_int_equal(control->timeline, 14); /* of the last checkpoint */
    must(&f.a, &rewind);
    must(&f.a, &start);
    sql(&f.b, "INSERT INTO t VALUES (3005)");
    wait_following(&f.a, &f.b, "the standby to follow");
    sync_up(&f.b, &f.a);
    assert_string_equal(sql(&f.a, "SELECT count(*) FROM t WHERE i = 3005"), "1");
    f.broken = false;
}

/* The agent is restarted: PostgreSQL does not notice. */
static bool dynamic_json_written(struct node *node)
{
    char path[2 * PATH_LEN];
    struct stat st;

    snprintf(path, sizeof(path), "%s/patroni.dynamic.json", node->data_dir);
    return stat(path, &st) == 0 && (st.st_mode & 0777) == 0600 && st.st_size == 9;
}

static void test_adoption(void **state)
{
    int pid;

    (void)state;
    NEED_POSTGRES();
    pid = facts(&f.b)->pid;
    f.b.api.want_file(f.b.api.ctx, PG_FILE_CONFIG, NULL); /* not to be touched */
    f.b.api.want_file(f.b.api.ctx, PG_FILE_CONFIG, "{\"ttl\":3}");
    wait_for(&f.b, dynamic_json_written, "patroni.dynamic.json");
    assert_null(facts(&f.b)->dynamic_json); /* there was none */
    node_close(&f.b);
    assert_int_equal(kill(pid, 0), 0);
    node_open(&f.b);
    simple(&f.b, PG_ORDER_LOOK);
    assert_int_equal(facts(&f.b)->pid, pid);
    assert_int_equal(facts(&f.b)->run, PG_RUN_UP);
    assert_true(facts(&f.b)->adopted);
    assert_string_equal(facts(&f.b)->dynamic_json, "{\"ttl\":3}");
    assert_string_equal(facts(&f.b)->dynamic_errmsg, "");
    assert_false(facts(&f.b)->recovery);
    assert_int_equal(facts(&f.b)->epoch_loaded, 10);
    assert_int_equal(f.guard_pid, pid);
    wait_for(&f.b, streaming_from_it, "the standby to be seen");
    /* its death is noticed although it is not our child */
    kill(pid, SIGKILL);
    wait_for(&f.b, not_running, "the crash to be noticed");
    assert_true(facts(&f.b)->crashed);
    f.broken = false;
}

/* A half-made copy never counts as data. */
static void test_interrupted_clone(void **state)
{
    struct pg_order clone = {.kind = PG_ORDER_CLONE, .may_replace = true};
    struct pg_upstream nowhere = upstream_of(&f.b); /* is down */

    (void)state;
    NEED_POSTGRES();
    clone.upstream = nowhere;
    assert_int_equal(run(&f.a, &clone), ERR_CONN);
    assert_int_equal(facts(&f.a)->data, PG_DATA_USED);
    strcpy(clone.upstream.host, "127.0.0.1,127.0.0.1"); /* with several hosts the login is left to pg_basebackup */
    assert_int_equal(run(&f.a, &clone), ERR_CHILD);
    assert_int_equal(facts(&f.a)->data, PG_DATA_HALF);
    assert_int_equal(facts(&f.a)->run, PG_RUN_NONE);
    simple(&f.a, PG_ORDER_LOOK);
    assert_true(facts(&f.a)->data == PG_DATA_HALF || facts(&f.a)->data == PG_DATA_EMPTY);
    f.broken = false;
}

/* After a reboot the disk may have another number: what a copy left is still known for that. */
static void test_interrupted_clone_after_a_reboot(void **state)
{
    char path[2 * PATH_LEN], version[2 * PATH_LEN], rest[128];
    unsigned long device;
    FILE *file;

    (void)state;
    NEED_POSTGRES();
    snprintf(path, sizeof(path), "%s.pgquorum-unfinished", f.a.data_dir);
    snprintf(version, sizeof(version), "%s/PG_VERSION", f.a.data_dir);
    put(version);
    file = fopen(path, "r+");
    assert_non_null(file);
    assert_int_equal(fscanf(file, "clone %lu %127[0-9 ]", &device, rest), 2);
    rewind(file);
    fprintf(file, "clone %lu %s\n", device + 1, rest);
    fclose(file);
    simple(&f.a, PG_ORDER_LOOK);
    assert_int_equal(facts(&f.a)->data, PG_DATA_HALF);
    assert_int_equal(unlink(version), 0);
    f.broken = false;
}

/* A link in the data directory to a directory elsewhere that holds one file, whose path is ret. */
static void make_link(struct node *node, char ret[2 * PATH_LEN])
{
    char directory[2 * PATH_LEN], link[2 * PATH_LEN];

    snprintf(directory, sizeof(directory), "%s/archive", f.dir);
    snprintf(link, sizeof(link), "%s/archive", node->data_dir);
    snprintf(ret, 2 * PATH_LEN, "%s/archive/wal", f.dir);
    assert_int_equal(mkdir(directory, 0700), 0);
    assert_int_equal(symlink(directory, link), 0);
    put(ret);
}

/* Good data is moved back after an interrupted copy: the marker is not about this directory. */
static void test_data_after_an_interrupted_clone(void **state)
{
    struct pg_order clone = {.kind = PG_ORDER_CLONE, .may_replace = true};
    char path[2 * PATH_LEN], half[2 * PATH_LEN], archived[2 * PATH_LEN];

    (void)state;
    NEED_POSTGRES();
    snprintf(path, sizeof(path), "%s/PG_VERSION", f.a.data_dir);
    snprintf(half, sizeof(half), "%s.half", f.a.data_dir);
    put(path);
    simple(&f.a, PG_ORDER_LOOK);
    assert_int_equal(facts(&f.a)->data, PG_DATA_HALF); /* what the copy itself left */
    make_link(&f.a, archived);
    clone.upstream = upstream_of(&f.b); /* is down */
    assert_int_equal(run(&f.a, &clone), ERR_CHILD);
    assert_false(there(path));
    assert_true(there(archived)); /* an operator's link is no part of the data */
    put(path);
    assert_int_equal(rename(f.a.data_dir, half), 0);
    assert_int_equal(mkdir(f.a.data_dir, 0700), 0);
    put(path);
    simple(&f.a, PG_ORDER_LOOK);
    assert_int_equal(facts(&f.a)->data, PG_DATA_UNREADABLE);
    assert_non_null(strstr(facts(&f.a)->data_errmsg, "if its data is good, remove"));
    assert_int_equal(unlink(path), 0);
    f.broken = false;
}

static void test_cancel(void **state)
{
    struct pg_order start = {.kind = PG_ORDER_START_PRIMARY, .epoch = 11};

    (void)state;
    NEED_POSTGRES();
    f.b.done = false;
    assert_int_equal(f.b.api.order(f.b.api.ctx, &start), 0);
    f.b.api.cancel(f.b.api.ctx);
    wait_for(&f.b, order_done, "the canceled order's end");
    assert_int_equal(f.b.result.err, ERR_CANCELED);
    must(&f.b, &start);
    f.b.api.fence(f.b.api.ctx);
    assert_int_equal(facts(&f.b)->run, PG_RUN_NONE);
    f.broken = false;
}

/* PostgreSQL refuses root: run as its user. */
static void become_postgres(char **argv)
{
    struct passwd *user;

    if (geteuid() != 0)
        return;
    user = getpwnam("postgres");
    if (user == NULL)
        return; /* then it is not installed either */
    (void)unshare(CLONE_NEWIPC); /* else each server that is killed leaves a segment on the machine */
    if (setgroups(0, NULL) != 0 || setgid(user->pw_gid) != 0 || setuid(user->pw_uid) != 0)
        abort();
    setenv("HOME", "/tmp", 1);
    execv("/proc/self/exe", argv);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_bootstrap),
        cmocka_unit_test(test_slots),
        cmocka_unit_test(test_settings),
        cmocka_unit_test(test_late_data),
        cmocka_unit_test(test_bootstrap_over_half_rewound_data),
        cmocka_unit_test(test_wal_of_an_interrupted_clone),
        cmocka_unit_test(test_clone),
        cmocka_unit_test(test_crash_and_promote),
        cmocka_unit_test(test_after_promotion),
        cmocka_unit_test(test_no_divergence),
        cmocka_unit_test(test_switchover),
        cmocka_unit_test(test_rewind),
        cmocka_unit_test(test_restart),
        cmocka_unit_test(test_reserved_timeline),
        cmocka_unit_test(test_unused_reservation),
        cmocka_unit_test(test_torn_segment_of_a_new_timeline),
        cmocka_unit_test(test_two_promotions),
        cmocka_unit_test(test_twin_timelines),
        cmocka_unit_test(test_back),
        cmocka_unit_test(test_rewind_of_one_that_follows),
        cmocka_unit_test(test_adoption),
        cmocka_unit_test(test_interrupted_clone),
        cmocka_unit_test(test_interrupted_clone_after_a_reboot),
        cmocka_unit_test(test_data_after_an_interrupted_clone),
        cmocka_unit_test(test_cancel),
    };

    (void)argc;
    become_postgres(argv);
    return cmocka_run_group_tests(tests, group_setup, group_teardown);
}
