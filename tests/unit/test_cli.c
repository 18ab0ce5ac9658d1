#include "pgquorum/cli/cli.h"

#include "cli/membership/recover.h"
#include "cli/setup/private.h"
#include "http_stub.h"
#include "os/tcp.h"
#include "pgquorum/base/release.h"
#include "pgquorum/base/text.h"

#include <fcntl.h>
#include <netinet/in.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <sys/stat.h>

#include <cmocka.h>

/* The whole client against a canned server: what is printed and asked, word for word. */

enum { URLS_MAX = 8, OUT_LEN = 1 << 16 };

struct fixture {
    struct stub stub;
    bool running;
    char text[STUB_ROUTES_MAX][8192]; /* bodies with the port filled in */
    struct stub_route routes[STUB_ROUTES_MAX];
    size_t routes_nr;
    int listener, port;
    char dir[64];
    char out[OUT_LEN], err[OUT_LEN];
    char *vars[16];
    size_t vars_nr;
};

/* 2030-01-01 09:00:00.123456 UTC */
#define WALL_US 1893488400123456ULL

#define STATE                                                                                      \
    "{\"initialize\": \"7449300000000000001\", \"leader\": \"n1\", \"config\": {\"ttl\": 3, "      \
    "\"loop_wait\": 1}, \"lock\": {\"phase\": \"held\", \"holder\": \"n1\", \"ttl_ms\": 3000}}"

#define N1                                                                                         \
    "{\"name\": \"n1\", \"role\": \"leader\", \"state\": \"running\", \"api_url\": "               \
    "\"http://127.0.0.1:%1$d/patroni\", \"host\": \"10.0.0.11\", \"port\": 5432, \"timeline\": 3}"
#define N2_WITH(more)                                                                              \
    "{\"name\": \"n2\", \"role\": \"replica\", \"state\": \"streaming\", \"api_url\": "            \
    "\"http://127.0.0.1:%1$d/patroni\", \"host\": \"10.0.0.12\", \"port\": 5432, \"timeline\": "   \
    "3, "                                                                                          \
    "\"receive_lsn\": \"0/5000060\", \"receive_lag\": 0, \"replay_lsn\": \"0/5000060\", "          \
    "\"replay_lag\": 0, \"lsn\": \"0/5000060\", \"lag\": 0" more "}"
#define N2 N2_WITH("")
#define CLUSTER_OF(members, more)                                                                  \
    "{\"members\": [" members "], \"scope\": \"demo\", \"quorum\": true, \"age_ms\": 3" more "}"
#define CLUSTER CLUSTER_OF(N1 ", " N2, "")

#define NOT_OTHER "Warning: the nodes that answer belong to cluster demo, not other\n"

#define TABLE                                                                                      \
    "+ Cluster: demo (7449300000000000001) -----+----+-------------+-----+------------+-----+\n"   \
    "| Member | Host      | Role    | State     | TL | Receive LSN | Lag | Replay LSN | Lag |\n"   \
    "+--------+-----------+---------+-----------+----+-------------+-----+------------+-----+\n"   \
    "| n1     | 10.0.0.11 | Leader  | running   |  3 |             |     |            |     |\n"   \
    "| n2     | 10.0.0.12 | Replica | streaming |  3 |   0/5000060 |   0 |  0/5000060 |   0 |\n"   \
    "+--------+-----------+---------+-----------+----+-------------+-----+------------+-----+\n"

static int setup(void **state)
{
    struct fixture *f = calloc(1, sizeof(*f));

    assert_non_null(f);
    setenv("TZ", "UTC", 1);
    tzset();
    signal(SIGPIPE, SIG_IGN);
    f->listener = stub_listen(&f->port);
    snprintf(f->dir, sizeof(f->dir), "/tmp/test_cli_XXXXXX");
    assert_non_null(mkdtemp(f->dir));
    *state = f;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *f = *state;

    if (f->running)
        stub_stop(&f->stub);
    else
        close(f->listener);
    for (size_t i = 0; i < f->vars_nr; i++)
        free(f->vars[i]);
    assert_int_equal(rmdir(f->dir), 0);
    free(f);
    return 0;
}

#define CODED(name) "X-Pgquorum-Code: " name "\r\n"

/* A canned answer; %1$d in the body is the server's port. */
static void on(struct fixture *f, const char *method, const char *path, int status,
               const char *body, const char *headers)
{
    char *text = f->text[f->routes_nr];

    assert_true(f->routes_nr < STUB_ROUTES_MAX);
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral"
    if (strstr(body, "%1$d") != NULL)
        snprintf(text, sizeof(f->text[0]), body, f->port);
    else
        snprintf(text, sizeof(f->text[0]), "%s", body);
#pragma GCC diagnostic pop
    f->routes[f->routes_nr++] = (struct stub_route){method, path, status, text, headers};
}

static void serve(struct fixture *f, const char *cluster, const char *state)
{
    on(f, "GET", "/cluster", 200, cluster, NULL);
    on(f, "GET", "/state", 200, state, NULL);
}

static void var_set(struct fixture *f, const char *name, const char *value)
{
    char text[1024];

    snprintf(text, sizeof(text), "%s=%s", name, value);
    f->vars[f->vars_nr++] = strdup(text);
}

/* Run the client with the words of `line`; input is what the user types. */
static int run(struct fixture *f, const char *input, const char *line)
{
    char words[2048], nodes[64], *argv[64] = {(char *)(uintptr_t) "/usr/bin/pgquorum"}, *next;
    char *out = NULL, *err = NULL;
    size_t out_len, err_len;
    struct cli_streams io = {.wall_us = WALL_US};
    int argc = 1, rv;

    if (!f->running)
        stub_start_on(&f->stub, f->listener, f->port, f->routes, f->routes_nr, NULL);
    f->running = true;
    if (f->vars_nr == 0)
        var_set(f, "PATRONI_SCOPE", "demo");
    snprintf(nodes, sizeof(nodes), "127.0.0.1:%d", f->port);
    snprintf(words, sizeof(words), "%s", line);
    for (char *word = strtok_r(words, " ", &next); word != NULL; word = strtok_r(NULL, " ", &next))
        argv[argc++] = word;
    if (strstr(line, " -d ") == NULL && strstr(line, "--dcs") == NULL) {
        argv[argc++] = (char *)(uintptr_t) "-d";
        argv[argc++] = nodes;
    }
    io.in = input[0] != '\0' ? fmemopen((void *)(uintptr_t)input, strlen(input), "r")
                             : fopen("/dev/null", "r");
    io.out = open_memstream(&out, &out_len);
    io.err = open_memstream(&err, &err_len);
    io.environ_vars = f->vars;
    assert_non_null(io.in);
    rv = cli_run(&io, argc, argv);
    fclose(io.in);
    fclose(io.out);
    fclose(io.err);
    snprintf(f->out, sizeof(f->out), "%s", out);
    snprintf(f->err, sizeof(f->err), "%s", err);
    free(out);
    free(err);
    return rv;
}

static void assert_run(struct fixture *f, int code, const char *input, const char *line,
                       const char *out, const char *err)
{
    int rv = run(f, input, line);

    if (out != NULL)
        assert_string_equal(f->out, out);
    if (err != NULL)
        assert_string_equal(f->err, err);
    assert_int_equal(rv, code);
}

static const char *last_request(const struct fixture *f)
{
    return f->stub.board->requests[f->stub.board->requests_nr - 1];
}

/* The newest request with this start; NULL none. */
static const char *request_seen(const struct fixture *f, const char *start)
{
    for (int i = f->stub.board->requests_nr; i-- > 0;)
        if (strncmp(f->stub.board->requests[i], start, strlen(start)) == 0)
            return f->stub.board->requests[i];
    return NULL;
}

static int requests_nr(const struct fixture *f, const char *start)
{
    int n = 0;

    for (int i = 0; i < f->stub.board->requests_nr; i++)
        n += strncmp(f->stub.board->requests[i], start, strlen(start)) == 0;
    return n;
}

static const char *request_body(const char *request)
{
    return strstr(request, "\r\n\r\n") + 4;
}

/* ---- list ---- */

static void list_formats(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    assert_run(f, 0, "", "list", TABLE, "");
    assert_run(f, 0, "", "list demo -f pretty", TABLE, "");
    assert_run(f, 0, "", "list -f tsv",
               "Cluster\tMember\tHost\tRole\tState\tTL\tReceive LSN\tReceive Lag\tReplay LSN\t"
               "Replay Lag\n"
               "demo\tn1\t10.0.0.11\tLeader\trunning\t3\t\t\t\t\n"
               "demo\tn2\t10.0.0.12\tReplica\tstreaming\t3\t0/5000060\t0\t0/5000060\t0\n",
               "");
    assert_run(
        f, 0, "", "list --format=json",
        "[{\"Cluster\": \"demo\", \"Member\": \"n1\", \"Host\": \"10.0.0.11\", \"Role\": "
        "\"Leader\", \"State\": \"running\", \"TL\": 3}, {\"Cluster\": \"demo\", \"Member\": "
        "\"n2\", \"Host\": \"10.0.0.12\", \"Role\": \"Replica\", \"State\": \"streaming\", "
        "\"TL\": 3, \"Receive LSN\": \"0/5000060\", \"Receive Lag\": 0, \"Replay LSN\": "
        "\"0/5000060\", \"Replay Lag\": 0}]\n",
        "");
    assert_run(
        f, 0, "", "-k list -fyml",
        "- Cluster: demo\n  Host: 10.0.0.11\n  Member: n1\n  Role: Leader\n  State: running\n"
        "  TL: 3\n- Cluster: demo\n  Host: 10.0.0.12\n  Member: n2\n  Receive LSN: 0/5000060\n"
        "  Receive Lag: 0\n  Replay LSN: 0/5000060\n  Replay Lag: 0\n  Role: Replica\n"
        "  State: streaming\n  TL: 3\n",
        "");
    assert_run(f, 0, "", "list -t other",
               "2030-01-01 09:00:00\n"
               "+ Cluster: other (uninitialized) ---+-------------+-----+------------+-----+\n"
               "| Member | Host | Role | State | TL | Receive LSN | Lag | Replay LSN | Lag |\n"
               "+--------+------+------+-------+----+-------------+-----+------------+-----+\n"
               "+--------+------+------+-------+----+-------------+-----+------------+-----+\n",
               NOT_OTHER);
}

static void list_optional_columns(void **state)
{
    struct fixture *f = *state;

    serve(
        f,
        CLUSTER_OF(
            N1 ", " N2_WITH(
                ", \"pending_restart\": true, \"pending_restart_reason\": {\"max_connections\": "
                "{\"old_value\": \"100\", \"new_value\": \"200\"}, \"shared_preload_libraries\": "
                "{\"old_value\": \"pg_stat_statements\", \"new_value\": "
                "\"pg_stat_statements,x\"}}, "
                "\"scheduled_restart\": {\"schedule\": \"2030-01-02T00:00:00+00:00\", "
                "\"postgres_version\": \"15.5\"}, \"tags\": {\"clonefrom\": true, \"k\": \"v\"}"),
            ", \"pause\": true, \"scheduled_switchover\": {\"at\": \"2030-01-01T10:00:00+00:00\", "
            "\"from\": \"n1\", \"to\": \"n2\"}"),
        STATE);
    assert_run(f, 0, "", "list",
               "+ Cluster: demo (7449300000000000001) -----+----+-------------+-----+-----------"
               "-+-----+-----------------+-----------------------------------------------+------"
               "---------------------------------------+-----------------+\n"
               "| Member | Host      | Role    | State     | TL | Receive LSN | Lag | Replay LSN"
               " | Lag | Pending restart | Pending restart reason                        | Sched"
               "uled restart                           | Tags            |\n"
               "+--------+-----------+---------+-----------+----+-------------+-----+-----------"
               "-+-----+-----------------+-----------------------------------------------+------"
               "---------------------------------------+-----------------+\n"
               "| n1     | 10.0.0.11 | Leader  | running   |  3 |             |     |           "
               " |     |                 |                                               |      "
               "                                       |                 |\n"
               "+--------+-----------+---------+-----------+----+-------------+-----+-----------"
               "-+-----+-----------------+-----------------------------------------------+------"
               "---------------------------------------+-----------------+\n"
               "| n2     | 10.0.0.12 | Replica | streaming |  3 |   0/5000060 |   0 |  0/5000060"
               " |   0 | *               | max_connections: 100->200                     | 2030-"
               "01-02T00:00:00+00:00 if version < 15.5 | clonefrom: true |\n"
               "|        |           |         |           |    |             |     |           "
               " |     |                 | shared_preload_libraries: [hidden - too long] |      "
               "                                       | k: v            |\n"
               "+--------+-----------+---------+-----------+----+-------------+-----+-----------"
               "-+-----+-----------------+-----------------------------------------------+------"
               "---------------------------------------+-----------------+\n"
               " Maintenance mode: on\n"
               " Switchover scheduled at: 2030-01-01T10:00:00+00:00\n"
               "                    from: n1\n"
               "                      to: n2\n",
               "");
    assert_int_equal(run(f, "", "list -f tsv"), 0);
    assert_non_null(strstr(f->out, "\t{clonefrom: true, k: v}\n"));
    assert_non_null(strstr(f->out, "\tmax_connections: 100->200, shared_preload_libraries: pg_stat_statements->pg_stat_statements,x\t"));
    assert_null(strstr(f->out, "Maintenance"));
    assert_int_equal(run(f, "", "list -f json"), 0);
    assert_non_null(strstr(f->out, "\"Tags\": {\"clonefrom\": true, \"k\": \"v\"}}]\n"));
}

static void list_extended(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    assert_int_equal(run(f, "", "list -e"), 0);
    assert_non_null(strstr(
        f->out, " Lag | Pending restart | Pending restart reason | Scheduled restart | Tags |\n"));
}

/* Ports, roles, a lag in MB, what a member does not tell, a longer ttl of this epoch. */
static void list_details(void **state)
{
    struct fixture *f = *state;

    serve(f,
          CLUSTER_OF("{\"name\": \"b\", \"role\": \"quorum_standby\", \"state\": \"in archive "
                     "recovery\", \"host\": \"h\", \"port\": 5433, \"timeline\": 12, "
                     "\"receive_lsn\": \"unknown\", \"receive_lag\": \"unknown\", \"replay_lsn\": "
                     "\"A/0\", \"replay_lag\": 3670016}, "
                     "{\"name\": \"a\", \"role\": \"standby_leader\", \"state\": \"streaming\", "
                     "\"host\": \"h\", \"port\": 5432}, "
                     "{\"name\": \"w\", \"role\": \"replica\", \"state\": \"stopped\"}",
                     ""),
          "{\"config\": {\"ttl\": 3}, \"lock\": {\"ttl_ms\": 30000, \"holder\": \"a\"}}");
    assert_run(
        f, 0, "", "list",
        "+ Cluster: demo (uninitialized) ---+---------------------+----+-------------+-----+----"
        "--------+-----+\n"
        "| Member | Host   | Role           | State               | TL | Receive LSN | Lag | "
        "Replay LSN | Lag |\n"
        "+--------+--------+----------------+---------------------+----+-------------+-----+----"
        "--------+-----+\n"
        "| a      | h:5432 | Standby Leader | streaming           |    |             |     |    "
        "        |     |\n"
        "| b      | h:5433 | Quorum Standby | in archive recovery | 12 |     unknown |     |    "
        "    A/0 |   4 |\n"
        "| w      |        | Replica        | stopped             |    |             |     |    "
        "        |     |\n"
        "+--------+--------+----------------+---------------------+----+-------------+-----+----"
        "--------+-----+\n"
        " ttl 3, 30 until the longer leases have expired and all members are upgraded\n",
        "");
}

/* How far a copy is: for people in the state, for programs beside it. Why a member does not run: below. */
static void list_progress(void **state)
{
    struct fixture *f = *state;

    serve(f,
          CLUSTER_OF("{\"name\": \"a\", \"role\": \"replica\", \"state\": \"creating replica\", "
                     "\"task\": \"bootstrap from leader\", \"task_percent\": 42, \"task_bytes\": "
                     "4200, \"task_total_bytes\": 10000, \"reason\": \"bootstrap in progress\"}, "
                     "{\"name\": \"b\", \"role\": \"replica\", \"state\": \"stopped\", \"task\": "
                     "\"running pg_rewind\", \"task_percent\": 7}, "
                     "{\"name\": \"c\", \"role\": \"replica\", \"state\": \"starting\", \"task\": "
                     "\"starting primary\", \"reason\": \"the password is wrong\"}",
                     ""),
          "{}");
    assert_run(
        f, 0, "", "list",
        "+ Cluster: demo (uninitialized) ---------------------------+----+-------------+-----+-----"
        "-------+-----+\n"
        "| Member | Host | Role    | State                          | TL | Receive LSN | Lag | "
        "Replay LSN | Lag |\n"
        "+--------+------+---------+--------------------------------+----+-------------+-----+-----"
        "-------+-----+\n"
        "| a      |      | Replica | creating replica (42%)         |    |             |     |     "
        "       |     |\n"
        "| b      |      | Replica | stopped (running pg_rewind 7%) |    |             |     |     "
        "       |     |\n"
        "| c      |      | Replica | starting                       |    |             |     |     "
        "       |     |\n"
        "+--------+------+---------+--------------------------------+----+-------------+-----+-----"
        "-------+-----+\n"
        " c: the password is wrong\n",
        "");
    assert_run(f, 0, "", "list -f tsv",
               "Cluster\tMember\tHost\tRole\tState\tTL\tReceive LSN\tReceive Lag\tReplay LSN\t"
               "Replay Lag\tProgress\n"
               "demo\ta\t\tReplica\tcreating replica\t\t\t\t\t\t42%\n"
               "demo\tb\t\tReplica\tstopped\t\t\t\t\t\t7%\n"
               "demo\tc\t\tReplica\tstarting\t\t\t\t\t\t\n",
               "");
    assert_run(f, 0, "", "list -f json",
               "[{\"Cluster\": \"demo\", \"Member\": \"a\", \"Role\": \"Replica\", \"State\": "
               "\"creating replica\", \"Progress\": {\"percent\": 42, \"bytes\": 4200, "
               "\"total_bytes\": 10000}}, {\"Cluster\": \"demo\", \"Member\": \"b\", \"Role\": "
               "\"Replica\", \"State\": \"stopped\", \"Progress\": {\"percent\": 7}}, {\"Cluster\": "
               "\"demo\", \"Member\": \"c\", \"Role\": \"Replica\", \"State\": \"starting\"}]\n",
               "");
}

static void topology_is_a_tree(void **state)
{
    struct fixture *f = *state;

    serve(f,
          CLUSTER_OF("{\"name\": \"a\", \"role\": \"replica\", \"state\": \"streaming\", \"tags\": "
                     "{\"replicatefrom\": \"c\"}}, "
                     "{\"name\": \"b\", \"role\": \"leader\", \"state\": \"running\"}, "
                     "{\"name\": \"c\", \"role\": \"replica\", \"state\": \"streaming\"}, "
                     "{\"name\": \"d\", \"role\": \"replica\", \"state\": \"streaming\", \"tags\": "
                     "{\"replicatefrom\": \"b\"}}, "
                     "{\"name\": \"x\", \"role\": \"replica\", \"state\": \"streaming\", \"tags\": "
                     "{\"replicatefrom\": \"y\"}}, "
                     "{\"name\": \"y\", \"role\": \"replica\", \"state\": \"streaming\", \"tags\": "
                     "{\"replicatefrom\": \"x\"}}",
                     ""),
          STATE);
    assert_int_equal(run(f, "", "topology"), 0);
    assert_non_null(strstr(f->out, "| b      |"));
    assert_non_null(strstr(f->out, "| + c    |"));
    assert_non_null(strstr(f->out, "|   + a  |"));
    assert_non_null(strstr(f->out, "| + d    |"));
    assert_non_null(strstr(f->out, "| {replicatefrom: c} |"));
    assert_true(strstr(f->out, "| b      |") < strstr(f->out, "| + c    |"));
    assert_true(strstr(f->out, "| + c    |") < strstr(f->out, "|   + a  |"));
    assert_true(strstr(f->out, "|   + a  |") < strstr(f->out, "| + d    |"));
    /* two that name each other are shown all the same */
    assert_non_null(strstr(f->out, "| + x    |"));
    assert_non_null(strstr(f->out, "| + y    |"));
}

static void list_without_quorum(void **state)
{
    struct fixture *f = *state;
    char expected[1024];

    serve(f, "{\"members\": [], \"scope\": \"demo\", \"quorum\": false, \"age_ms\": 12345}", STATE);
    assert_int_equal(run(f, "", "list"), 0);
    snprintf(
        expected, sizeof(expected),
        "no quorum: 127.0.0.1:%d of demo reaches no majority of the voters; this is what it knew "
        "last\nage: 12.3 s, according to 127.0.0.1:%d\n+ Cluster: demo ",
        f->port, f->port);
    assert_memory_equal(f->out, expected, strlen(expected));
    assert_int_equal(run(f, "", "list -f json"), 0);
    assert_string_equal(f->out, "[]\n");
    assert_memory_equal(f->err, "no quorum: ", 11);
}

/* What is shown may be old: each verb that reads says so, and on err, because out may be read by a program. */
static void reading_without_quorum(void **state)
{
    static const char *const lines[] = {"show-config", "history", "state", "dsn"};
    struct fixture *f = *state;
    char expected[128];

    serve(f,
          "{\"members\": [{\"name\": \"a\", \"role\": \"leader\", \"state\": \"stopped\", \"host\": \"h\", "
          "\"port\": 5432}], \"scope\": \"demo\", \"quorum\": false}",
          STATE);
    on(f, "GET", "/config", 200, "{\"ttl\": 3}", NULL);
    on(f, "GET", "/history", 200, "[]", NULL);
    snprintf(expected, sizeof(expected), "no quorum: this is the last state known to http://127.0.0.1:%d\n", f->port);
    for (size_t i = 0; i < sizeof(lines) / sizeof(lines[0]); i++) {
        assert_int_equal(run(f, "", lines[i]), 0);
        assert_string_equal(f->err, expected);
        assert_true(f->out[0] != '\0');
        assert_null(strstr(f->out, "no quorum"));
    }
}

/* Said at once: the refusal of a node that waits for its proposal takes longer than people like. */
static void writing_without_quorum(void **state)
{
    static const char *const lines[] = {"pause", "edit-config -s ttl=5 --force"};
    struct fixture *f = *state;
    char expected[256];

    serve(f, "{\"members\": [], \"scope\": \"demo\", \"quorum\": false}", STATE);
    on(f, "GET", "/config", 200, "{\"ttl\": 3}", NULL);
    snprintf(expected, sizeof(expected), "Error: no quorum: http://127.0.0.1:%d reaches no majority", f->port);
    for (size_t i = 0; i < sizeof(lines) / sizeof(lines[0]); i++) {
        assert_int_equal(run(f, "", lines[i]), 1);
        assert_non_null(strstr(f->err, expected));
    }
}

/* Somebody with a quorum is preferred, wherever it was named. */
static void quorum_is_looked_for(void **state)
{
    static const struct stub_route other[] = {
        {"GET", "/cluster", 200,
         "{\"members\": [], \"scope\": \"demo\", \"quorum\": true, \"pause\": true}", NULL},
        {"GET", "/state", 200, "{}", NULL},
    };
    struct fixture *f = *state;
    char cluster[1024];
    struct stub stub;

    stub_start(&stub, other, 2, NULL);
    snprintf(
        cluster, sizeof(cluster),
        "{\"members\": [{\"name\": \"n9\", \"role\": \"replica\", \"state\": \"running\", "
        "\"api_url\": \"http://127.0.0.1:%d/patroni\"}], \"scope\": \"demo\", \"quorum\": false}",
        stub.port);
    serve(f, cluster, STATE);
    assert_int_equal(run(f, "", "list"), 0);
    assert_null(strstr(f->out, "no quorum"));
    assert_non_null(strstr(f->out, " Maintenance mode: on\n"));
    stub_stop(&stub);
}

static void nobody_answers(void **state)
{
    struct fixture *f = *state;

    assert_int_equal(run(f, "", "list -d 127.0.0.1:1,http://127.0.0.1:2/x"), 1);
    assert_string_equal(f->err,
                        "Error: no node of cluster demo answers\n"
                        "  http://127.0.0.1:1: connect to 127.0.0.1:1: Connection refused\n"
                        "  http://127.0.0.1:2: connect to 127.0.0.1:2: Connection refused\n");
    assert_run(f, 1, "", "list -d etcd://x", "", "Error: Unknown dcs scheme: etcd\n");
    assert_run(f, 1, "", "list -c /nonexistent", "",
               "Error: Provided config file /nonexistent not existing or no read rights. Check the "
               "-c/--config-file parameter\n");
}

/* A file in the fixture's directory, to be removed by the test. */
static void file_write(const struct fixture *f, const char *name, char path[128], const char *fmt, ...)
    __attribute__((format(printf, 4, 5)));
static void file_write(const struct fixture *f, const char *name, char path[128], const char *fmt, ...)
{
    va_list ap;
    FILE *file;

    snprintf(path, 128, "%s/%s", f->dir, name);
    file = fopen(path, "w");
    assert_non_null(file);
    va_start(ap, fmt);
    vfprintf(file, fmt, ap);
    va_end(ap);
    assert_int_equal(fclose(file), 0);
}

/* A machine that is too busy for the first try. */
static void nobody_answers_in_time(void **state)
{
    struct fixture *f = *state;

    on(f, "GET", "/cluster", STUB_SILENT, "", NULL);
    on(f, "GET", "/state", STUB_SILENT, "", NULL);
    serve(f, CLUSTER, STATE);
    assert_int_equal(run(f, "", "list"), 0);
    assert_string_equal(f->err, "No node has answered within 700 ms: asking again, for at most 4 s\n");
}

/* Addresses and credentials of the agent's own file. */
static void configuration_names_nodes(void **state)
{
    static const struct {
        const char *ctl, *authorization;
    } cases[] = {
        {"", "dTpw"}, /* u:p, those of the agent's own API */
        {"ctl:\n  authentication:\n    username: c\n    password: q\n", "Yzpx"}, /* c:q */
    };
    struct fixture *f = *state;
    char path[128], line[256], header[64];

    serve(f, CLUSTER, STATE);
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        on(f, "POST", "/reload", 401, "no auth header received", NULL);
        on(f, "POST", "/reload", 202, "reload scheduled", NULL);
    }
    var_set(f, "HOME", "/nonexistent");
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        file_write(f, "node.yml", path,
                   "scope: demo\nname: n1\nrestapi:\n  listen: 127.0.0.1:%d\n  authentication:\n    username: "
                   "u\n    password: p\n%sraft:\n  self_addr: 127.0.0.1:7008\n  partner_addrs: "
                   "[127.0.0.2:7008]\n",
                   f->port, cases[i].ctl);
        /* "-d" would win over the file: run() leaves it out when the line has one */
        snprintf(line, sizeof(line), "reload demo n1 --force --config-file=%s --dcs=127.0.0.1:%d", path, f->port);
        assert_int_equal(run(f, "", line), 0);
        assert_non_null(strstr(f->out,
                               "Reload request received for member n1 and will be processed within "
                               "1 seconds\n"));
        snprintf(header, sizeof(header), "\r\nAuthorization: Basic %s\r\n", cases[i].authorization);
        assert_non_null(strstr(last_request(f), header));
    }
    unlink(path);
}

static void usage_errors(void **state)
{
    struct fixture *f = *state;

    assert_run(f, 2, "", "list --nope", "",
               "Usage: pgquorum list [OPTIONS] [CLUSTER_NAMES]...\n"
               "Try 'pgquorum list --help' for help.\n\nError: No such option: --nope\n");
    assert_run(f, 2, "", "nope", "",
               "Usage: pgquorum [OPTIONS] COMMAND [ARGS]...\n"
               "Try 'pgquorum --help' for help.\n\nError: No such command 'nope'.\n");
    assert_int_equal(run(f, "", "list -f xml"), 2);
    assert_int_equal(run(f, "", "list -w never"), 2);
    assert_int_equal(run(f, "", "remove"), 2);
    assert_non_null(strstr(f->err, "Error: Missing argument 'MEMBER_NAME'.\n"));
    assert_int_equal(run(f, "", "dsn -r chief"), 2);
    assert_int_equal(run(f, "", "--help"), 0);
    assert_non_null(strstr(f->out, "  switchover "));
    assert_int_equal(run(f, "", "switchover --help"), 0);
    assert_non_null(strstr(f->out, "--candidate NAME"));
    assert_null(strstr(f->out, "--group"));
}

/* What is not understood is not passed over: a name could have been meant as the candidate. */
static void surplus_arguments(void **state)
{
    static const struct {
        const char *line, *surplus;
    } cases[] = {
        {"switchover demo n2 --force", "n2"}, {"pause --wait demo n2", "n2"},   {"join token n2", "n2"},
        {"replace demo n1 n2 n3", "n3"},      {"raft backup file n2", "n2"},    {"slots check cdc n2", "n2"},
        {"validate-config file n2", "n2"},    {"completion bash", "bash"},
    };
    struct fixture *f = *state;
    char words[64];

    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_int_equal(run(f, "", cases[i].line), 2);
        snprintf(words, sizeof(words), "Error: Got unexpected extra argument (%s)\n", cases[i].surplus);
        assert_non_null(strstr(f->err, words));
    }
}

/* Every verb has a help with an example, and is known to the manual page and the completion. */
static void every_verb_is_explained(void **state)
{
    struct fixture *f = *state;
    size_t n;
    const struct cli_verb *verbs = cli_verbs(&n);
    char *manual, *completion, text[256];

    assert_int_equal(run(f, "", "manual"), 0);
    manual = strdup(f->out);
    assert_int_equal(run(f, "", "completion"), 0);
    completion = strdup(f->out);
    for (size_t i = 0; i < n; i++) {
        snprintf(text, sizeof(text), " '%s') words='", verbs[i].name);
        assert_non_null(strstr(completion, text));
        if (verbs[i].subcommands != NULL)
            continue; /* tests/cluster/manual/test_help.py has those */
        assert_true(strncmp(verbs[i].example, verbs[i].name, strlen(verbs[i].name)) == 0);
        assert_non_null(strstr(manual, verbs[i].summary));
        if (verbs[i].run == NULL)
            continue; /* the agent's own */
        snprintf(text, sizeof(text), "%s --help", verbs[i].name);
        assert_int_equal(run(f, "", text), 0);
        snprintf(text, sizeof(text), "\nExample:\n  pgquorum %s\n", verbs[i].example);
        assert_non_null(strstr(f->out, text));
    }
    free(manual);
    free(completion);
}

/* ---- explain, doctor, dsn ---- */

#define EXPLAINED                                                                                                      \
    "{\"scope\": \"demo\", \"node\": \"n1\", \"leader\": \"n1\", \"summary\": \"n1 is the leader\", \"voters\": {\"all\": 3, "   \
    "\"reachable\": 2, \"needed\": 2}, \"members\": [{\"name\": \"n1\", \"role\": \"leader\", \"state\": \"running\", "          \
    "\"reason\": \"no action\", \"if_lost\": \"writes stop\"}, {\"name\": \"n2\", \"role\": \"replica\", \"state\": "            \
    "\"stopped\", \"may_take_over\": false, \"obstacle\": \"it is not heard from\", \"if_lost\": \"nothing\"}]}"

static void explained(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/explain", 200, EXPLAINED, NULL);
    assert_run(f, 0, "", "explain",
               "demo: n1 is the leader\n2 of 3 voters answer, 2 are needed\n\nn1 (leader, running)\n"
               "  reason:      no action\n  if lost now: writes stop\n\nn2 (replica, stopped)\n"
               "  take over:   no: it is not heard from\n  if lost now: nothing\n",
               "");
    assert_run(f, 0, "", "explain -f tsv",
               "Member\tMay take over\tObstacle\tIf lost now\nn1\tleader\t\twrites stop\n"
               "n2\tno\tit is not heard from\tnothing\n",
               "");
}

#define BARRED(name, obstacle, reason)                                                                                 \
    "{\"name\": \"" name "\", \"role\": \"r\", \"state\": \"s\", \"obstacle_code\": \"" obstacle "\", "                \
    "\"reason_code\": \"" reason "\"}"

static void explain_advises(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/explain", 200,
       "{\"scope\": \"demo\", \"summary\": \"no leader\", \"members\": ["
       BARRED("n1", "not_running", "start_failed") ", " BARRED("n2", "unreachable", "start_failed") ", "
       BARRED("n3", "quorum_votes", "not_eligible") ", " BARRED("n4", "newer", "newer") "]}", NULL);
    assert_run(f, 0, "", "explain",
               "demo: no leader\n\nn1 (r, s)\n  what to do:  run `pgquorum logs` on that host\n\n"
               "n2 (r, s)\n  what to do:  start its host and its agent; see docs/runbooks/node-down.md\n\n"
               "n3 (r, s)\n  what to do:  start the other quorum standbys, or the former primary\n\nn4 (r, s)\n",
               "");
}

#define FINDING_OF(code, level, member)                                                                                \
    "{\"code\": \"" code "\", \"level\": \"" level "\", \"member\": " member ", \"what\": \"what of " code "\", "      \
    "\"advice\": \"act\", \"runbook\": \"docs/page.md\"}"
#define FINDINGS_OF(node, findings)                                                                                    \
    "{\"node\": \"" node "\", \"findings\": [" findings "], \"passed\": [{\"what\": \"n1 is the leader\"}]}"

/* Of a member's own answer, only what it says about itself counts. */
static void examined(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/findings", 200, FINDINGS_OF("n1", FINDING_OF("future", "risk", "null")), NULL);
    on(f, "GET", "/findings", 200, FINDINGS_OF("n1", FINDING_OF("future", "risk", "null")), NULL);
    on(f, "GET", "/findings", 200,
       FINDINGS_OF("n2", FINDING_OF("own", "wrong", "\"n2\"") ", " FINDING_OF("hearsay", "wrong", "\"n1\"")), NULL);
    assert_run(f, 1, "", "doctor",
               "wrong  what of own\n       -> act\n          own: docs/page.md\n"
               "risk   what of future\n       -> act\n          future: docs/page.md\n"
               "ok     n1 is the leader\n",
               "");
}

static void doctor_passes_with_risks(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/findings", 200, FINDINGS_OF("n1", FINDING_OF("paused", "risk", "null")), NULL);
    assert_run(f, 0, "", "doctor -f json",
               "[{\"Level\": \"risk\", \"Finding\": \"what of paused\", \"Advice\": \"act\", \"Code\": \"paused\", "
               "\"Runbook\": \"docs/page.md\"}, {\"Level\": \"ok\", \"Finding\": \"n1 is the leader\"}]\n",
               "");
}

static void doctor_without_the_findings_of_a_member(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/findings", 200, FINDINGS_OF("n1", ""), NULL);
    on(f, "GET", "/findings", 200, FINDINGS_OF("n1", ""), NULL);
    on(f, "GET", "/findings", 500, "out of memory", NULL);
    assert_int_equal(run(f, "", "doctor"), 1);
    assert_non_null(strstr(f->out, "wrong  n2 does not answer GET /findings"));
    assert_non_null(strstr(f->out, "ok     n1 is the leader\n"));
}

static void rolling_restart_needs_a_login(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "POST", "/procedures", 403, "Access is denied", NULL);
    assert_int_equal(run(f, "", "restart --rolling --force"), 1);
    assert_non_null(strstr(f->err, "needs root on a member, or the API's password: Access is denied"));
    assert_null(request_seen(f, "POST /restart"));
}

#define NOTICES "connect_timeout=2&tcp_user_timeout=2000&keepalives_idle=1&keepalives_interval=1"

static void connection_routes(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER_OF(N1 ", " N2_WITH(", \"vip\": {\"address\": \"fd00::9/64\"}, \"pgbouncer\": "
                                        "[{\"address\": \"/tmp:6432\", \"remote\": false}]"),
                        ""),
          "{\"config\": {\"ttl\": 30, \"postgresql\": {\"pg_hba\": [\"hostssl replication r all md5\"]}}}");
    assert_run(f, 0, "", "dsn -f uri --via vip",
               "postgresql://[fd00::9]:5432/postgres?connect_timeout=2&tcp_user_timeout=29000&keepalives_idle=1&"
               "keepalives_interval=1&sslmode=require\n",
               "");
    assert_run(f, 0, "", "dsn -f jdbc --via vip",
               "jdbc:postgresql://[fd00::9]:5432/postgres?connectTimeout=2&tcpKeepAlive=true&sslmode=require\n", "");
    assert_run(f, 0, "", "dsn -f jdbc --via pgbouncer --answer-timeout 5",
               "jdbc:postgresql://10.0.0.12:6432/postgres?connectTimeout=2&tcpKeepAlive=true&socketTimeout=5&"
               "prepareThreshold=0&sslmode=require\n",
               "");
    assert_run(f, 0, "", "dsn -f node --username=a\"b",
               "{\"host\": \"fd00::9\", \"port\": 5432, \"database\": \"postgres\", \"user\": \"a\\\"b\", "
               "\"connectionTimeoutMillis\": 2000, \"keepAlive\": true, \"keepAliveInitialDelayMillis\": 1000, "
               "\"ssl\": {\"rejectUnauthorized\": false}}\n",
               "");
    assert_int_equal(run(f, "", "dsn -f uri --via vip -r replica"), 2);
    assert_run(f, 0, "", "dsn -f plain --verify",
               "postgresql://[fd00::9]:5432/postgres?sslmode=verify-full&sslrootcert=ca.crt\n", "");
    assert_run(f, 0, "", "dsn -f postgres.js --verify",
               "postgresql://[fd00::9]:5432/postgres?connect_timeout=2&keep_alive=1&sslmode=verify-full\n", "");
    assert_int_equal(run(f, "", "dsn -f node --verify"), 0);
    assert_non_null(strstr(f->out, "\"rejectUnauthorized\": true"));
    assert_int_equal(run(f, "", "dsn --verify"), 2);
    assert_run(f, 0, "", "dsn -f plain --dbname=a?b", "postgresql://[fd00::9]:5432/a%3Fb?sslmode=require\n", "");
    assert_run(f, 0, "", "dsn -f asyncpg", "postgresql://[fd00::9]:5432/postgres?sslmode=require\n", "");
    assert_run(f, 0, "", "dsn -f go", "postgresql://[fd00::9]:5432/postgres?connect_timeout=2&sslmode=require\n", "");
    assert_run(f, 0, "", "dsn -f pgx", "postgresql://[fd00::9]:5432/postgres?connect_timeout=2&sslmode=require\n", "");
    assert_run(f, 0, "", "dsn -f go --via pgbouncer",
               "postgresql://10.0.0.12:6432/postgres?connect_timeout=2&binary_parameters=yes&sslmode=require\n", "");
    assert_run(f, 0, "", "dsn -f pgx --via pgbouncer",
               "postgresql://10.0.0.12:6432/postgres?connect_timeout=2&default_query_exec_mode=exec&sslmode=require\n",
               "");
    assert_run(f, 0, "", "dsn -f postgres.js --via pgbouncer",
               "postgresql://10.0.0.12:6432/postgres?connect_timeout=2&keep_alive=1&prepare=false&sslmode=require\n", "");
}

static void connection_strings(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    assert_run(f, 0, "", "dsn", "host=10.0.0.11 port=5432\n", "");
    assert_run(f, 0, "", "dsn -f uri --dbname=a/b --username=u@h",
               "postgresql://u%40h@10.0.0.11:5432,10.0.0.12:5432/a%2Fb?" NOTICES "&target_session_attrs=read-write\n",
               "");
    assert_run(f, 0, "", "dsn -f uri -r replica",
               "postgresql://10.0.0.11:5432,10.0.0.12:5432/postgres?" NOTICES "&target_session_attrs=prefer-standby\n",
               "");
    assert_run(f, 0, "", "dsn -f jdbc -m n2",
               "jdbc:postgresql://10.0.0.12:5432/postgres?connectTimeout=2&tcpKeepAlive=true\n", "");
    assert_run(f, 1, "", "dsn -f uri --via vip", "", "Error: the cluster has no working virtual IP\n");
    assert_int_equal(run(f, "", "dsn -f uri --via pgbouncer"), 1);
    assert_int_equal(run(f, "", "dsn -f node"), 1);
    assert_int_equal(run(f, "", "dsn -f plain"), 1);
    assert_non_null(strstr(f->err, "dsn -f haproxy"));
    assert_run(f, 0, "", "dsn -f go --username=u",
               "postgresql://u@/postgres?connect_timeout=2&host=10.0.0.11,10.0.0.12&port=5432,5432&"
               "target_session_attrs=read-write&sslmode=prefer\n",
               "");
    assert_run(f, 0, "", "dsn -f asyncpg -r replica",
               "postgresql://10.0.0.11:5432,10.0.0.12:5432/postgres?target_session_attrs=prefer-standby\n", "");
    assert_run(f, 0, "", "dsn -f postgres.js",
               "postgresql://10.0.0.11:5432,10.0.0.12:5432/postgres?connect_timeout=2&keep_alive=1&"
               "target_session_attrs=primary\n",
               "");
    assert_int_equal(run(f, "", "dsn -f go --answer-timeout 5"), 2);
    assert_int_equal(run(f, "", "dsn -f uri --answer-timeout 5"), 2);
    assert_int_equal(run(f, "", "dsn -f jdbc --answer-timeout 0"), 2);
    assert_int_equal(run(f, "", "dsn --via vip"), 2);
    assert_run(f, 1, "", "dsn -f uri -m n9", "", "Error: Can not find a suitable member\n");
    assert_int_equal(run(f, "", "dsn -f odbc"), 2);
}

#define SAMPLE_NODE(n)                                                                                     \
    "{\"name\": \"node" #n "\", \"role\": \"replica\", \"state\": \"running\", \"host\": \"10.0.0." #n "\", " \
    "\"port\": 5432, \"api_url\": \"http://127.0.0.1:%1$d/patroni\"}"

/* The sample has its own first lines, listens on all addresses, and has other REST addresses than the canned server. */
static void haproxy_sample_is_the_printed_file(void **state)
{
    struct fixture *f = *state;
    FILE *sample = fopen(SAMPLE_HAPROXY, "r");
    char line[256], expected[256], name[16];
    const char *printed;

    serve(f, CLUSTER_OF(SAMPLE_NODE(1) ", " SAMPLE_NODE(2) ", " SAMPLE_NODE(3), ""), STATE);
    assert_int_equal(run(f, "", "dsn -f haproxy"), 0);
    printed = strstr(f->out, "\nglobal\n") + 1;
    assert_non_null(sample);
    do {
        assert_non_null(fgets(line, sizeof(line), sample));
    } while (line[0] == '#');
    do {
        if (starts_with(line, "    bind *:"))
            snprintf(expected, sizeof(expected), "    bind 127.0.0.1%s", strchr(line, ':'));
        else if (strstr(line, ":8008 check\n") != NULL && sscanf(line, " server %15s", name) == 1)
            snprintf(expected, sizeof(expected), "    server %s 127.0.0.1:%d check\n", name, f->port);
        else
            snprintf(expected, sizeof(expected), "%s", line);
        if (!starts_with(printed, expected))
            fail_msg("the sample has %s where dsn prints %.120s", line, printed);
        printed += strlen(expected);
    } while (fgets(line, sizeof(line), sample) != NULL);
    assert_string_equal(printed, "");
    fclose(sample);
}

static void haproxy_file_follows_ttl_and_leaves_out_witnesses(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER_OF(N1 ", {\"name\": \"w1\", \"role\": \"witness\"}", ""), "{\"config\": {\"ttl\": 30}}");
    assert_int_equal(run(f, "", "dsn -f haproxy"), 0);
    assert_non_null(strstr(f->out, "tcp-ut 30s\n"));
    assert_non_null(strstr(f->out, "{ var(proc.doubts) -m int gt 300 }"));
    assert_null(strstr(f->out, "w1"));
    assert_int_equal(run(f, "", "dsn -f haproxy --role replica"), 2);
}

static void haproxy_file_takes_no_text_from_an_address(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER_OF(N1 ", {\"name\": \"n2\", \"host\": \"a b\", \"port\": 5432, \"api_url\": "
                           "\"http://127.0.0.1:%1$d/patroni\"}",
                        ""),
          STATE);
    assert_run(f, 1, "", "dsn -f haproxy", "",
               "Error: HAProxy needs a host and a port in postgresql.connect_address and restapi.connect_address of n2\n");
}

/* All its servers are in recovery, so a driver that asks for a primary would reject them all. */
static void connection_strings_of_a_standby_cluster(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER_OF(N2, ""), "{\"config\": {\"standby_cluster\": {\"host\": \"10.1.0.1\"}}}");
    assert_run(f, 0, "", "dsn -f uri", "postgresql://10.0.0.12:5432/postgres?" NOTICES "\n", "");
    assert_run(f, 0, "", "dsn -f jdbc",
               "jdbc:postgresql://10.0.0.12:5432/postgres?connectTimeout=2&tcpKeepAlive=true\n", "");
}

static void query_needs_one_statement(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER_OF(N2, ""), STATE);
    assert_run(f, 1, "", "query", "", "Error: You need to specify either --command or --file\n");
    assert_run(f, 1, "", "query -c x -f y", "", "Error: --file and --command are mutually exclusive options\n");
    assert_run(f, 1, "", "query -c x -m n1 -r leader", "",
               "Error: --role and --member are mutually exclusive options\n");
    assert_run(f, 1, "", "query -c x --dcs=127.0.0.1:1", "2030-01-01 09:00:00\tNo connection to role 'leader' is available\n",
               NULL);
}

static void clusters_follow_clusters(void **state)
{
    static const char *const no_ports[] = {"five", "5432x", "0", "-1", "65536"};
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    serve(f, CLUSTER, STATE);
    serve(f, CLUSTER, STATE);
    serve(f, CLUSTER_OF("{\"name\": \"n1\", \"role\": \"replica\", \"state\": \"stopped\"}, "
                        "{\"name\": \"n2\", \"role\": \"standby_leader\", \"state\": \"streaming\"}", ""), STATE);
    serve(f, CLUSTER_OF("{\"name\": \"n1\", \"role\": \"standby_leader\", \"state\": \"streaming\"}", ""), STATE);
    on(f, "PATCH", "/config", 200, "{}", NULL);
    assert_run(f, 1, "", "demote-cluster", "",
               "Error: At least --host, --port or --restore-command should be specified\n");
    for (size_t i = 0; i < sizeof(no_ports) / sizeof(no_ports[0]); i++) {
        char line[64];

        snprintf(line, sizeof(line), "demote-cluster --host h --force --port %s", no_ports[i]);
        assert_int_equal(run(f, "", line), 2);
        assert_non_null(strstr(f->err, "Error: Invalid value for '--port': "));
    }
    assert_run(f, 1, "", "promote-cluster", "", "Error: Cluster is already in the required state\n");
    assert_run(f, 1, "n\n", "demote-cluster --host h --accept-data-loss",
               "Current cluster topology\n" TABLE "Are you sure you want to demote demo cluster? [y/N]: ",
               "Error: Aborted cluster demotion\n");
    assert_int_equal(run(f, "", "demote-cluster --host h --port 5433 --primary-slot-name s --force --accept-data-loss"), 0);
    assert_non_null(strstr(f->out, "2030-01-01 09:00:00 cluster is unlocked: False, leader role: standby_leader, leader "
                                   "state: streaming, previous leader state: 'stopped'\n"));
    assert_non_null(strstr(f->out, "2030-01-01 09:00:00 cluster is successfully demoted\n"));
    assert_string_equal(request_body(request_seen(f, "PATCH /config")),
                        "{\"standby_cluster\": {\"host\": \"h\", \"port\": 5433, \"primary_slot_name\": \"s\"}}");
}

/* ---- switchover, failover ---- */

#define SURE "Are you sure you want to "
#define DIALOGUE                                                                                   \
    "Current cluster topology\n" TABLE "Primary [n1]: Candidate ['n2'] []: When should the "       \
    "switchover take place (e.g. 2030-01-01T10:00 )  [now]: "

static void switchover_dialogue(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "POST", "/switchover", 200, "Successfully switched over to \"n2\"", NULL);
    on(f, "POST", "/switchover", 202, "Switchover scheduled", NULL);
    on(f, "POST", "/switchover", 412, "leader name does not match", NULL);
    on(f, "POST", "/switchover", 503,
       "Switchover status unknown after 20 seconds; operation may still be in progress", CODED("in_progress"));
    assert_run(f, 0, "\n\n\ny\n", "switchover",
               DIALOGUE SURE
               "switchover cluster demo, demoting current leader n1? [y/N]: "
               "2030-01-01 09:00:00.12345 Successfully switched over to \"n2\"\n" TABLE,
               "");
    assert_string_equal(request_body(request_seen(f, "POST /switchover")), "{\"leader\": \"n1\"}");
    assert_run(f, 0, "n1\nn2\n2030-01-01T12:00\ny\n", "switchover demo",
               DIALOGUE SURE
               "schedule switchover of cluster demo at 2030-01-01T12:00:00+00:00, demoting current "
               "leader n1? [y/N]: 2030-01-01 09:00:00.12345 Switchover scheduled\n" TABLE,
               "The time of the switchover is 2030-01-01 12:00:00.000000+0000.\n");
    assert_string_equal(request_body(request_seen(f, "POST /switchover")),
                        "{\"leader\": \"n1\", \"candidate\": \"n2\", \"scheduled_at\": "
                        "\"2030-01-01T12:00:00+00:00\"}");
    assert_run(f, 1, "", "switchover --force --candidate n2",
               "Current cluster topology\n" TABLE
               "Switchover failed, details: 412, leader name does not match\n",
               "");
    assert_run(
        f, 1, "", "switchover --force --leader n1",
        "Current cluster topology\n" TABLE
        "Switchover result unknown, details: 503, Switchover status unknown after 20 seconds; "
        "operation may still be in progress\n",
        "");
}

static void switchover_errors(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    assert_run(f, 1, "\n\n\nn\n", "switchover", NULL, "Error: Aborting switchover\n");
    assert_run(f, 1, "\n\n2030-01-01T12:00\nx\n\n", "switchover", NULL,
               "The time of the switchover is 2030-01-01 12:00:00.000000+0000.\n"
               "Error: Aborting scheduled switchover\n");
    assert_non_null(strstr(f->out, "[y/N]: Error: invalid input\n" SURE));
    assert_run(f, 1, "\n", "switchover", NULL, "Aborted!\n");
    assert_run(f, 1, "n7\n", "switchover", NULL,
               "Error: Member n7 is not the leader of cluster demo\n");
    assert_run(f, 1, "", "switchover --force --candidate n1", NULL,
               "Error: Member n1 is already the leader of cluster demo\n");
    assert_run(f, 1, "", "switchover --force --candidate n7", NULL,
               "Error: Member n7 does not exist in cluster demo or is tagged as nofailover\n");
    assert_run(
        f, 1, "", "switchover --force --scheduled yesterday", NULL,
        "Error: Unable to parse scheduled timestamp (yesterday). It should be in an unambiguous "
        "format (e.g. ISO 8601), or like '10 minutes ago', 'in 2 hours' or 'yesterday 14:00 Europe/Berlin'\n");
    assert_run(f, 1, "", "switchover other --force", NULL, NOT_OTHER "Error: This cluster has no leader\n");
    assert_int_equal(run(f, "", "switchover n2 --force"), 2);
    assert_non_null(strstr(f->err, "Did you mean `pgquorum switchover --candidate n2`?"));
    assert_null(request_seen(f, "POST"));
}

#define COPY_ON_N2(condition) \
    "{\"slots\": {\"cdc\": {\"automatic\": true, \"members\": {\"n2\": {\"condition\": \"" condition "\"}}}}}"

static void switchover_waits_while_the_other_standby_restarts(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER_OF(N1 ", " N2 ", {\"name\": \"n3\", \"role\": \"replica\", \"state\": \"starting\"}", ""), STATE);
    on(f, "GET", "/slots", 200, COPY_ON_N2("needs_restart"), NULL);
    on(f, "GET", "/slots", 200, COPY_ON_N2("ready"), NULL);
    on(f, "POST", "/switchover", 202, "Switchover scheduled", NULL);
    assert_int_equal(run(f, "", "switchover --force"), 0);
    assert_null(strstr(f->err, "loses the replication slot"));
}

static void switchover_names_a_slot_that_the_only_standby_lacks(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/slots", 200, COPY_ON_N2("needs_restart"), NULL);
    on(f, "GET", "/slots", 200, COPY_ON_N2("ready"), NULL);
    on(f, "POST", "/switchover", 202, "Switchover scheduled", NULL);
    assert_int_equal(run(f, "", "switchover --force"), 0);
    assert_non_null(strstr(f->err, "to n2 loses the replication slot cdc"));
}

static void switchover_without_candidates(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER_OF(N1 ", " N2_WITH(", \"tags\": {\"nofailover\": true}"), ", \"pause\": true"),
          STATE);
    assert_run(f, 1, "\n", "switchover", NULL, "Error: No candidates found to switchover to\n");
    assert_run(f, 1, "", "failover --force", NULL, "Error: No candidates found to failover to\n");
}

static void switchover_paused(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER_OF(N1 ", " N2, ", \"pause\": true"), STATE);
    assert_run(f, 1, "", "switchover --force --scheduled 2030-01-01T12:00", NULL,
               "Error: Can't schedule switchover in the paused state\n");
}

#define MAY_LACK "Warning: n2 may lack acknowledged commits, and a failover can lose them.\n"

static void failover_without_state(void **state)
{
    struct fixture *f = *state;

    on(f, "GET", "/cluster", 200, CLUSTER, NULL);
    on(f, "GET", "/state", 503, "", NULL);
    assert_int_equal(run(f, "y\n", "failover --candidate n2"), 1);
    assert_non_null(strstr(f->err, "answers /cluster but not /state"));
    assert_null(request_seen(f, "POST"));
}

static void failover_with_late_state(void **state)
{
    struct fixture *f = *state;

    on(f, "GET", "/state", STUB_SILENT, "", NULL);
    serve(f, CLUSTER, "{\"sync\": {\"leader\": \"n1\"}}");
    assert_int_equal(run(f, "n\n", "failover --candidate n2"), 1);
    assert_non_null(strstr(f->out, MAY_LACK SURE "failover to the asynchronous node n2?"));
}

static void failover_without_risk(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, "{\"sync\": {\"leader\": \"n1\", \"sync_standby\": \"n2\"}}");
    on(f, "GET", "/explain", 200, "{\"members\": [{\"name\": \"n2\", \"has_all_commits\": true}]}", NULL);
    on(f, "POST", "/failover", 200, "done", NULL);
    assert_int_equal(run(f, "y\n", "failover --candidate n2"), 0);
    assert_null(strstr(f->out, "Warning"));
}

static void doctor_checks_what_only_a_client_can(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER_OF(N1 ", " N2 ", {\"name\": \"n3\", \"host\": \"10.0.0.12\", \"port\": 5432}", ""), STATE);
    var_set(f, "PATRONI_SCOPE", "demo");
    var_set(f, "PATRONI_RAFT_PASSWORD", "change-me-long-random");
    var_set(f, "PATRONI_REPLICATION_PASSWORD", "re");
    assert_int_equal(run(f, "", "doctor"), 1);
    assert_null(strstr(f->out, "n3 does not answer")); /* it is joining, and has no api_url yet */
    assert_non_null(strstr(f->out, "risk   raft.password is a sample value"));
    assert_non_null(strstr(f->out, "risk   postgresql.authentication.replication.password is shorter than 8"));
}

static void doctor_without_findings(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/patroni", 200, "{}", NULL);
    assert_int_equal(run(f, "", "doctor"), 1);
    assert_non_null(strstr(f->out, "does not answer GET /findings"));
}

static void failover_dialogue(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER,
          "{\"initialize\": \"7449300000000000001\", \"sync\": {\"leader\": \"n1\", "
          "\"sync_standby\": \"n20,n3\"}}");
    on(f, "POST", "/failover", 200, "Successfully failed over to \"n2\"", NULL);
    assert_run(f, 1, "\n", "failover", NULL,
               "Error: Failover could be performed only to a specific candidate\n");
    assert_run(f, 1, "n2\n\n", "failover",
               "Current cluster topology\n" TABLE "Candidate ['n2'] []: " MAY_LACK SURE
               "failover to the asynchronous node n2? [y/N]: ",
               "Error: Aborting failover\n");
    assert_run(f, 0, "n2\ny\ny\n", "failover",
               "Current cluster topology\n" TABLE "Candidate ['n2'] []: " MAY_LACK SURE
               "failover to the asynchronous node n2? [y/N]: " SURE
               "failover cluster demo, demoting current leader n1? [y/N]: 2030-01-01 "
               "09:00:00.12345 Successfully failed over to \"n2\"\n" TABLE,
               "");
    assert_string_equal(request_body(request_seen(f, "POST /failover")), "{\"candidate\": \"n2\"}");
}

/* A request that left and was not answered is never sent to a second node. */
static void unknown_outcome_is_not_repeated(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "POST", "/switchover", STUB_CLOSE, "", NULL);
    assert_int_equal(run(f, "", "switchover --force"), 1);
    assert_non_null(strstr(f->err, "Error: Switchover result unknown, details: "));
    assert_memory_equal(last_request(f), "POST /switchover", 16);
    assert_int_equal(f->stub.board->requests_nr, 5); /* after /cluster, /state, /slots and /explain */
}

/* ---- configuration ---- */

#define CONFIG                                                                                     \
    "{\"ttl\": 3, \"loop_wait\": 1, \"postgresql\": {\"use_pg_rewind\": true, \"parameters\": "    \
    "{\"max_connections\": 100}}}"
#define CONFIG_YAML                                                                                \
    "loop_wait: 1\npostgresql:\n  parameters:\n    max_connections: 100\n  use_pg_rewind: true\n"  \
    "ttl: 3\n"

static void config_is_shown(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/config?consistent=true", 200, CONFIG, NULL);
    on(f, "GET", "/config?consistent=true", 502, "", NULL);
    assert_run(f, 0, "", "show-config", CONFIG_YAML "\n", "");
    assert_run(f, 1, "", "show-config", "",
               "Error: The config key does not exist in the cluster demo\n");
    assert_run(f, 1, "", "show-config other", "",
               NOT_OTHER "Error: The config key does not exist in the cluster other\n");
}

/* The node that answers first may not have heard yet of a change that another one has acknowledged. */
static void config_is_confirmed(void **state)
{
    struct fixture *f = *state;
    char expected[128];

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/config?consistent=true", 200, "{\"ttl\": 5}", NULL);
    on(f, "GET", "/config?consistent=true", 503, "", NULL);
    on(f, "GET", "/config", 200, "{\"ttl\": 3}", NULL);
    assert_run(f, 0, "", "show-config", "ttl: 5\n\n", "");
    snprintf(expected, sizeof(expected), "no majority has answered in time; this is the local state of http://127.0.0.1:%d\n", f->port);
    assert_run(f, 0, "", "show-config", "ttl: 3\n\n", expected);
}

static void config_has_versions(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/config?versions=true&consistent=true", 200,
       "[{\"version\": 12, \"author\": \"admin@10.0.0.9\", \"time\": \"2030-01-01T08:00:00+00:00\"}]", NULL);
    on(f, "GET", "/config?version=9&consistent=true", 200, "{\"ttl\": 5}", NULL);
    on(f, "GET", "/config?version=7&consistent=true", 404, "version 7 of the configuration is not kept", NULL);
    on(f, "GET", "/config?consistent=true", 200, "{\"ttl\": 3}", "ETag: \"12\"\r\n");
    on(f, "PUT", "/config", 200, "{}", NULL);
    assert_run(f, 0, "", "show-config --versions -f tsv",
               "Version\tTime\tAuthor\n12\t2030-01-01T08:00:00+00:00\tadmin@10.0.0.9\n", "");
    assert_run(f, 0, "", "show-config --version 9", "ttl: 5\n\n", "");
    assert_run(f, 0, "", "show-config --diff 9", "--- \n+++ \n@@ -1 +1 @@\n-ttl: 5\n+ttl: 3\n", "");
    assert_run(f, 1, "", "show-config --version 7", "",
               "Error: There is no version 7; show-config --versions lists them\n");
    assert_run(f, 0, "", "edit-config --restore 9 --force -q", "Configuration changed\n", "");
    assert_string_equal(request_body(last_request(f)), "{\"ttl\": 5}");
    assert_non_null(strstr(last_request(f), "If-Match: \"12\"\r\n"));
}

#define RESTART_NEEDED "  needs a restart: postgresql.parameters.max_connections on n1, n2\n"

static void config_is_edited(void **state)
{
    static const char diff[] =
        "--- \n+++ \n@@ -1,6 +1,9 @@\n-loop_wait: 1\n postgresql:\n   "
        "parameters:\n-    max_connections: 100\n+    a.b: 1\n+    "
        "max_connections: 200\n   use_pg_rewind: true\n+standby_cluster:\n+  "
        "host: h\n+  port: 5432\n ttl: 3\n";
    struct fixture *f = *state;
    char expected[2048];

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/config?consistent=true", 200, CONFIG, "ETag: \"17\"\r\n");
    on(f, "PUT", "/config", 200, "{}", NULL);
    on(f, "PUT", "/config", 412, "the configuration was changed by somebody else", NULL);
    on(f, "PUT", "/config", 400, "ttl: expected a number", NULL);
    on(f, "POST", "/check-config", 200, "{\"contexts\": {\"max_connections\": \"postmaster\"}}", NULL);
    on(f, "GET", "/config-status", 200, "{\"loaded\": true, \"pending_restart_reason\": {\"max_connections\": {}}}", NULL);
    snprintf(expected, sizeof(expected),
             "%s" RESTART_NEEDED "Apply these changes? [y/N]: Configuration changed\n  applied: loop_wait\n" RESTART_NEEDED
             "  applied: postgresql.parameters.a.b\n  applied: standby_cluster.host\n  applied: standby_cluster.port\n"
             "To restart the members: pgquorum restart --rolling --pending\n",
             diff);
    assert_run(f, 0, "y\n",
               "edit-config -s loop_wait=null -p max_connections=200 -s "
               "postgresql.parameters.a.b=1 -s standby_cluster.host=h -s standby_cluster.port=5432",
               expected, "");
    assert_non_null(strstr(request_seen(f, "PUT"), "\r\nIf-Match: \"17\"\r\n"));
    assert_string_equal(request_body(request_seen(f, "PUT")),
                        "{\"ttl\": 3, \"postgresql\": {\"use_pg_rewind\": true, \"parameters\": "
                        "{\"max_connections\": 200, \"a.b\": 1}}, \"standby_cluster\": {\"host\": "
                        "\"h\", \"port\": 5432}}");
    assert_run(f, 1, "", "edit-config -q -s ttl=5 --force", "",
               "Error: Config modification aborted due to concurrent changes\n");
    assert_run(f, 1, "", "edit-config -q -s ttl=x --force", "",
               "Error: Config modification failed: status code=400, (ttl: expected a number)\n");
    assert_run(f, 0, "", "edit-config -s ttl=3 -s nothing.there=", "Not changed\n", "");
    assert_run(f, 0, "", "edit-config -q -s ttl=3", "", "");
    assert_run(f, 0, "n\n", "edit-config -q -s ttl=4", "Apply these changes? [y/N]: ", "");
    assert_run(f, 1, "", "edit-config -s ttl", "", "Error: Invalid parameter setting ttl\n");
    assert_run(f, 0, "ttl: 9\nloop_wait: null\n", "edit-config -q --apply -",
               "Use --force option to apply changes\n", "");
}

static void config_is_replaced(void **state)
{
    struct fixture *f = *state;
    char path[128], line[256];

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/config?consistent=true", 200, CONFIG, "ETag: \"17\"\r\n");
    on(f, "PUT", "/config", 200, "{}", NULL);
    file_write(f, "new.yml", path, "ttl: 30\npause: true\n");
    /* replace, then apply, then set */
    snprintf(line, sizeof(line), "edit-config -q --force -s ttl=31 --apply - --replace %s", path);
    assert_run(f, 0, "ttl: 5\npause: null\nx: {y: 1}\n", line,
               "Configuration changed\n  unknown: x: it has no effect\n"
               "  not checked on n1: no such route\n  not checked on n2: no such route\n"
               "  not confirmed by n1: `pgquorum list` shows its result\n"
               "  not confirmed by n2: `pgquorum list` shows its result\n",
               "");
    assert_string_equal(request_body(request_seen(f, "PUT")), "{\"ttl\": 31, \"x\": {\"y\": 1}}");
    unlink(path);
    snprintf(line, sizeof(line), "edit-config --replace %s", path);
    assert_int_equal(run(f, "", line), 1);
    assert_run(f, 1, "- a\n", "edit-config --replace - --force", "", "Error: -: not a YAML map\n");
}

static void config_by_editor(void **state)
{
    struct fixture *f = *state;
    char editor[128];

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/config?consistent=true", 200, CONFIG, "ETag: \"17\"\r\n");
    on(f, "PUT", "/config", 200, "{}", NULL);
    file_write(f, "editor", editor, "#!/bin/sh\nsed -i 's/ttl: 3/ttl: 4/' \"$1\"\n");
    assert_int_equal(chmod(editor, 0700), 0);
    var_set(f, "PATRONI_SCOPE", "demo");
    var_set(f, "TMPDIR", f->dir);
    var_set(f, "EDITOR", editor);
    assert_run(f, 0, "y\n", "edit-config",
               "--- \n+++ \n@@ -3,4 +3,4 @@\n   parameters:\n     max_connections: 100\n   "
               "use_pg_rewind: true\n-ttl: 3\n+ttl: 4\nApply these changes? [y/N]: Configuration "
               "changed\n  applied: ttl\n",
               "");
    unlink(editor);
    free(f->vars[--f->vars_nr]);
    var_set(f, "EDITOR", "false");
    assert_run(f, 1, "", "edit-config", "", "Error: Editor exited with return code 1\n");
    free(f->vars[--f->vars_nr]);
    var_set(f, "EDITOR", "true");
    assert_run(f, 0, "", "edit-config", "Not changed\n", "");
    free(f->vars[--f->vars_nr]);
    f->vars[f->vars_nr] = NULL;
    assert_run(f, 1, "", "edit-config", "",
               "Error: EDITOR environment variable is not set. editor or vi are not available\n");
}

/* ---- the others ---- */

static void history_table(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "GET", "/history?consistent=true", 200,
       "[[1, 83886640, \"no recovery target specified\", \"2030-01-01T00:00:00+00:00\", \"n2\"], "
       "[2, 100663296, \"no recovery target specified\"]]",
       NULL);
    on(f, "GET", "/changes", 200, "[{\"from_timeline\": 1, \"timeline\": 2, \"cause\": \"switchover\"}]", NULL);
    assert_run(f, 0, "", "history",
               "+----+-----------+------------+---------------------------+------------+\n"
               "| TL |       LSN | Reason     | Timestamp                 | New Leader |\n"
               "+----+-----------+------------+---------------------------+------------+\n"
               "|  1 |  83886640 | switchover | 2030-01-01T00:00:00+00:00 | n2         |\n"
               "|  2 | 100663296 | promotion  |                           |            |\n"
               "+----+-----------+------------+---------------------------+------------+\n",
               "");
    assert_int_equal(run(f, "", "history -f tsv"), 0);
    assert_memory_equal(f->out, "TL\tLSN\tReason\tTimestamp\tNew Leader\n1\t83886640\t", 46);
    assert_int_equal(run(f, "", "history -f json"), 0);
    assert_non_null(strstr(f->out,
                           "{\"TL\": 2, \"LSN\": 100663296, \"Reason\": \"no recovery target "
                           "specified\", \"Timestamp\": \"\", \"New Leader\": \"\"}]\n"));
}

#define SLOTS                                                                                                  \
    "{\"forks\": [], "                                                                                         \
    "\"safe_to_fail_over\": false, \"slots\": {\"cdc\": {\"type\": \"logical\", \"generation\": 9, \"wal_end\": "  \
    "\"1/0\", \"since\": "                                                                                       \
    "\"2030-01-01\", \"last_gap\": {\"from\": \"0/10\", \"to\": \"0/20\", \"reason\": \"it was gone\"}, \"members\": {"  \
    "\"n1\": {\"condition\": \"ready\", \"restart_lsn\": \"0/1F\", \"confirmed_lsn\": \"0/20\", \"generation\": 9, "     \
    "\"retained_bytes\": 5}, \"n2\": {\"condition\": \"absent\", \"reason\": \"not there yet\"}}}}}"

#define SLOT_AT_20 "\"slots\": {\"cdc\": {\"generation\": 9, \"members\": {\"n1\": {\"confirmed_lsn\": \"0/20\"}}}}"

static void slots_check_after_switchovers(void **state)
{
    struct fixture *f = *state;

    serve(f, "{\"members\": [{\"name\": \"n1\", \"role\": \"leader\"}], \"scope\": \"demo\", \"quorum\": true}", STATE);
    on(f, "GET", "/slots", 200,
       "{\"forks\": [{\"timeline\": 1, \"lsn\": \"0/30\"}, {\"timeline\": 2, \"lsn\": \"0/40\"}], " SLOT_AT_20 "}", NULL);
    on(f, "GET", "/changes", 200, /* the primary failed during the second one */
       "[{\"from_timeline\": 1, \"cause\": \"switchover\", \"released_lsn\": \"0/28\"},"
       " {\"from_timeline\": 2, \"cause\": \"switchover\"}]", NULL);
    assert_int_equal(run(f, "", "slots check cdc --lsn 0/38"), 0);
    assert_non_null(strstr(f->out, "nothing is missing"));
    assert_int_equal(run(f, "", "slots check cdc --lsn 0/48"), 1);
    assert_int_equal(run(f, "", "slots check cdc"), 0);
    assert_non_null(strstr(f->out, "cannot tell"));
}

static void slots_table(void **state)
{
    struct fixture *f = *state;

    serve(f, "{\"members\": [{\"name\": \"n1\", \"role\": \"leader\"}], \"scope\": \"demo\", \"quorum\": true}", STATE);
    on(f, "GET", "/slots", 200, SLOTS, NULL);
    assert_int_equal(run(f, "", "slots"), 0);
    assert_non_null(strstr(f->out, "| cdc  | logical | n1     |     0/20 |          9 |        5 | ready         |\n"
                                   "| cdc  | logical | n2     |          |            |          | not there yet |\n"));
    assert_non_null(strstr(f->out, "cdc was recreated at 2030-01-01, 0/20: it was gone."));
    assert_non_null(strstr(f->out, "Safe to fail over now: no\n"));
    assert_int_equal(run(f, "", "slots check cdc --lsn 0/20 --generation 9"), 0);
    assert_string_equal(f->out, "cdc resumes at 0/20, generation 9: nothing is missing\n");
    assert_int_equal(run(f, "", "slots check cdc --lsn 0/1F"), 1);
    assert_non_null(strstr(f->err, "cdc resumes at 0/20, which is later than your 0/1F: changes between them are not delivered"));
    assert_int_equal(run(f, "", "slots check cdc --lsn 1/0"), 0);
    assert_int_equal(run(f, "", "slots check cdc --lsn 1/1"), 1);
    assert_non_null(strstr(f->err, "the primary's WAL ends at 1/0, before your 1/1: a failover has undone changes"));
    assert_int_equal(run(f, "", "slots check cdc --generation 9abc"), 2);
    assert_int_equal(run(f, "", "slots check cdc other"), 2);
    assert_int_equal(run(f, "", "slots wait cdc --timeout soon"), 2);
    assert_int_equal(run(f, "", "slots wait cdc --timeout -1"), 2);
    assert_int_equal(run(f, "", "slots wait cdc nosuch"), 2);
    assert_int_equal(run(f, "", "slots check cdc --generation 8"), 1);
    assert_non_null(strstr(f->err, "of generation 9, not 8"));
    assert_int_equal(run(f, "", "slots check other"), 1);
    assert_non_null(strstr(f->err, "not among the permanent slots"));
    assert_int_equal(run(f, "", "slots check cdc --lsn 7"), 2);
    assert_int_equal(run(f, "", "slots check"), 2);
    assert_int_equal(run(f, "", "slots wait --timeout 0"), 1);
    assert_non_null(strstr(f->err, "cdc on n2: not there yet"));
    assert_int_equal(run(f, "", "slots wait other --timeout 0"), 1);
    assert_non_null(strstr(f->err, "not among the permanent slots"));
}

static void slots_ready(void **state)
{
    struct fixture *f = *state;

    serve(f, "{\"members\": [{\"name\": \"n1\", \"role\": \"leader\"}], \"scope\": \"demo\", \"quorum\": true}", STATE);
    on(f, "GET", "/slots", 200,
       "{\"slots\": {\"cdc\": {\"generation\": 9, \"ready\": true, \"over_keep_max\": true,"
       " \"wal_status\": \"unreserved\"}}}", NULL);
    assert_int_equal(run(f, "", "slots wait cdc"), 0);
    assert_string_equal(f->out, "cdc would survive a failover now\n");
    assert_int_equal(run(f, "", "slots"), 0);
    assert_non_null(strstr(f->out, "cdc keeps more WAL than its keep_max"));
    assert_non_null(strstr(f->out, "cdc will be lost at the next checkpoint"));
}

static void slots_of_an_agent_that_holds_no_consumers(void **state)
{
    struct fixture *f = *state;

    serve(f, "{\"members\": [{\"name\": \"n1\", \"role\": \"leader\"}], \"scope\": \"demo\", \"quorum\": true}", STATE);
    on(f, "GET", "/slots", 200,
       "{\"safe_to_fail_over\": true, \"slots\": {\"cdc\": {\"type\": \"logical\", \"ready\": true},"
       " \"wal\": {\"type\": \"physical\", \"ready\": true}}}", NULL);
    assert_int_equal(run(f, "", "slots wait"), 0);
    assert_non_null(strstr(f->out, "would survive a failover now\nBut a failover can undo changes"));
    assert_int_equal(run(f, "", "slots"), 0);
    assert_non_null(strstr(f->out, "Safe to fail over now: yes\nBut a failover can undo changes"));
    assert_int_equal(run(f, "", "slots wait wal"), 0);
    assert_string_equal(f->out, "wal would survive a failover now\n");
}

static void state_and_version(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, "{}");
    on(f, "GET", "/state?consistent=true", 200, "{\"leader\": \"n1\"}", NULL);
    on(f, "GET", "/state?key=members/n%20x&consistent=true", 200, "{\"a\": [1]}", NULL);
    on(f, "GET", "/state?key=leader&consistent=true", 200, "\"n1\"", NULL);
    on(f, "GET", "/state?key=nope&consistent=true", 404, "there is no key nope", NULL);
    on(f, "GET", "/patroni", 200,
       "{\"server_version\": 150004, \"patroni\": {\"version\": \"5.0.0\"}}", NULL);
    on(f, "GET", "/patroni", 503, "{}", NULL);
    assert_run(f, 0, "", "state", "{\n  \"leader\": \"n1\"\n}\n", "");
    assert_run(f, 0, "", "state leader", "\"n1\"\n", "");
    assert_run(f, 1, "", "state nope", "", "Error: there is no key nope\n");
    assert_run(f, 0, "", "version", "pgquorum version " PGQUORUM_VERSION "\n", "");
    assert_run(f, 0, "", "version demo",
               "pgquorum version " PGQUORUM_VERSION "\n\nn1: Patroni 5.0.0 PostgreSQL 15.4\n"
               "n2: failed to get version: status code=503\n",
               "");
}

static void dsn_is_printed(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    assert_run(f, 0, "", "dsn", "host=10.0.0.11 port=5432\n", "");
    assert_run(f, 0, "", "dsn -r replica", "host=10.0.0.12 port=5432\n", "");
    assert_run(f, 0, "", "dsn -m n2", "host=10.0.0.12 port=5432\n", "");
    assert_run(f, 1, "", "dsn -m n3", "", "Error: Can not find a suitable member\n");
    assert_run(f, 1, "", "dsn -m n2 -r any", "",
               "Error: --role and --member are mutually exclusive options\n");
}

static void members_are_chosen(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "POST", "/reload", 202, "reload scheduled", NULL);
    on(f, "POST", "/reload", 401, "no auth header received", NULL);
    assert_run(f, 1, "y\n", "reload demo",
               TABLE SURE
               "reload members n1, n2? [y/N]: Reload request received for member n1 and "
               "will be processed within 1 seconds\nFailed: reload for member n2, status "
               "code=401, (no auth header received)\n",
               "");
    assert_run(f, 1, "\n", "reload demo n2",
               TABLE SURE "reload members n2? [y/N]: ", "Error: Aborted reload\n");
    assert_run(f, 1, "", "reload demo n9", TABLE,
               "Warning: n9 is not a member of cluster demo; did you mean n1?\nError: No 'any' among provided members\n");
    assert_run(f, 1, "", "reload demo n1 -r replica", TABLE,
               "Error: No 'replica' among provided members\n");
    assert_int_equal(run(f, "", "reload other"), 1);
    assert_string_equal(f->err, "Error: other is neither the cluster demo nor one of its members\n");
}

#define STREAMING                                                                                  \
    "{\"state\": \"running\", \"role\": \"replica\", \"replication_state\": \"streaming\"}"

static void restart_dialogue(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "POST", "/restart", 200, "restarted successfully", NULL);
    on(f, "POST", "/restart", 503, "restart conditions are not satisfied", CODED("restart_unfit"));
    on(f, "POST", "/restart", 202, "Restart scheduled", NULL);
    on(f, "POST", "/restart", 409, "", NULL);
    on(f, "GET", "/patroni", 200, STREAMING, NULL);
    assert_run(f, 1, "\ny\n15.5\n", "restart demo --timeout 10",
               TABLE
               "When should the restart take place (e.g. 2030-01-01T10:00)  [now]: " SURE
               "restart members n1, n2? [y/N]: Restart if the PostgreSQL version is less than "
               "provided (e.g. 9.5.2)  []: Success: restart on member n2\nFailed: restart for "
               "member n1, status code=503, (restart conditions are not satisfied)\n",
               "");
    assert_string_equal(request_body(last_request(f)),
                        "{\"postgres_version\": \"15.5\", \"timeout\": \"10\"}");
    assert_run(f, 0, "", "restart demo n2 --pending --scheduled now", TABLE "No restart is pending on any of these members\n",
               "");
    assert_run(f, 0, "", "restart demo n2 --force --pending --scheduled 2030-01-02T00:00Z",
               TABLE "Success: restart scheduled on member n2\n",
               "The time of the restart is 2030-01-02 00:00:00.000000+0000.\n");
    assert_string_equal(request_body(last_request(f)),
                        "{\"restart_pending\": true, \"schedule\": \"2030-01-02T00:00:00+00:00\"}");
    assert_run(f, 1, "", "restart demo n2 --force",
               TABLE "Failed: another restart is already scheduled on member n2\n", "");
    assert_run(f, 1, "\n\n", "restart demo", NULL, "Error: Aborted restart\n");
    assert_run(f, 1, "tomorrow\n", "restart demo", NULL, NULL);
    assert_run(f, 1, "y\n", "restart demo --scheduled now --pg-version 15", NULL,
               "Error: Invalid PostgreSQL version format: X.Y or X.Y.Z is accepted: 15\n");
}

static void reinit_waits_no_longer_for_a_dropped_request(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "POST", "/reinitialize", 200, "reinitialize started", NULL);
    on(f, "GET", "/patroni", 200, "{\"state\": \"running\", \"postmaster_start_time\": \"1\"}", NULL);
    on(f, "GET", "/patroni", 200,
       "{\"state\": \"running\", \"postmaster_start_time\": \"2\", \"pgquorum\": {\"reinit_dropped\": true}}", NULL);
    assert_run(f, 1, "", "reinit demo n2 --wait --force", NULL,
               "Error: n2 has dropped the request, and keeps its data. Its log says why.\n");
}

static void reinit_and_flush(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "POST", "/reinitialize", 200, "reinitialize started", NULL);
    on(f, "POST", "/reinitialize", 503, "reinitialize already in progress", CODED("busy"));
    on(f, "POST", "/reinitialize", 200, "reinitialize started", NULL);
    on(f, "GET", "/patroni", 200, "{\"state\": \"running\", \"postmaster_start_time\": \"1\"}", NULL);
    on(f, "GET", "/patroni", 200, "{\"state\": \"running\", \"postmaster_start_time\": \"1\"}", NULL); /* not begun yet */
    on(f, "GET", "/patroni", 200, "{\"state\": \"creating replica\"}", NULL);
    on(f, "GET", "/patroni", 200, "{\"state\": \"running\", \"postmaster_start_time\": \"2\"}", NULL);
    assert_run(f, 0, "n2\ny\n", "reinit demo --wait",
               TABLE
               "Which member do you want to reinitialize [n2]? []: " SURE
               "reinitialize members n2? [y/N]: Success: reinitialize for member n2\nWaiting for "
               "reinitialize to complete on: n2\nReinitialize is completed on: n2\n",
               "");
    assert_int_equal(requests_nr(f, "GET /patroni "), 4);
    assert_run(f, 0, "y\ny\n", "reinit demo n2 --from-leader",
               TABLE SURE
               "reinitialize members n2? [y/N]: Failed: reinitialize for member n2, status "
               "code=503, (reinitialize already in progress)\nDo you want to cancel it and "
               "reinitialize anyway? [y/N]: Success: reinitialize for member n2\n",
               "");
    assert_string_equal(request_body(last_request(f)), "{\"force\": true, \"from_leader\": true}");
    assert_run(f, 1, "n1\n", "reinit demo", NULL, "Error: n1 is not a member of cluster\n");
    assert_run(f, 1, "", "reinit demo n1", TABLE, "Error: No replica among provided members\n");
    assert_run(f, 0, "", "flush demo switchover", "No pending scheduled switchover\n", "");
    assert_run(f, 0, "", "flush demo n2 restart --force",
               TABLE "No scheduled restart for member n2\n", "");
    assert_int_equal(run(f, "", "flush demo"), 2);
}

static void flush_scheduled(void **state)
{
    struct fixture *f = *state;

    serve(f,
          CLUSTER_OF(N1 ", " N2_WITH(", \"scheduled_restart\": {\"schedule\": \"2030\"}"),
                     ", \"scheduled_switchover\": {\"at\": \"2030-01-01T10:00:00+00:00\"}"),
          STATE);
    on(f, "DELETE", "/switchover", 200, "scheduled switchover deleted", NULL);
    on(f, "DELETE", "/switchover", 404, "no switchover is scheduled", NULL);
    on(f, "DELETE", "/restart", 200, "scheduled restart deleted", NULL);
    assert_run(f, 0, "", "flush demo switchover", "Success: scheduled switchover deleted\n", "");
    assert_run(f, 1, "", "flush demo switchover", "Failed: no switchover is scheduled\n", "");
    assert_int_equal(run(f, "", "flush demo restart --force"), 0);
    assert_non_null(strstr(f->out, "No scheduled restart for member n1\nSuccess: flush scheduled "
                                   "restart for member n2\n"));
}

/* `ttl: "30"` counts like 30, and is stored as it was given. */
static void numbers_in_quotes(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, "{\"initialize\": \"7449300000000000001\", \"config\": {\"ttl\": \"30\", \"loop_wait\": \"10\"}, "
                      "\"lock\": {\"ttl_ms\": 30000, \"holder\": \"n1\"}}");
    on(f, "POST", "/reload", 202, "reload scheduled", NULL);
    assert_run(f, 0, "", "reload demo n2 --force",
               TABLE "Reload request received for member n2 and will be processed within 10 seconds\n", "");
}

#define RECORDS(n1, n2) "{\"members/n1\": {\"version\": \"" n1 "\"}, \"members/n2\": {\"version\": \"" n2 "\"}}"
#define N1_RUNS(version) "{\"patroni\": {\"name\": \"n1\"}, \"pgquorum\": {\"version\": \"" version "\"}}"
#define TOO_OLD(member)                                                                                    \
    "Error: " member " runs pgquorum 0.8.0, which is too old for this program, " PGQUORUM_VERSION ". " \
    RELEASE_WAYS_UP "\n"

static void old_agent_is_refused(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, RECORDS("0.8.0", "0.8.0"));
    on(f, "GET", "/patroni", 503, N1_RUNS("0.8.0"), NULL);
    on(f, "PATCH", "/config", 200, "{}", NULL);
    assert_run(f, 1, "", "reload --force", "", TOO_OLD("n1"));
    assert_null(request_seen(f, "POST"));
    assert_run(f, 0, "", "pause", "Success: cluster management is paused\n", "");
}

static void old_peer_of_the_previous_release_is_refused(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, RECORDS(PREVIOUS_RELEASE, "0.8.0"));
    on(f, "GET", "/patroni", 200, N1_RUNS(PREVIOUS_RELEASE), NULL);
    assert_run(f, 1, "", "list", "", TOO_OLD("n2"));
}

/* n1 has been upgraded but has not recorded that yet, and n2 is lost. */
static void old_records_alone_refuse_nothing(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER_OF(N1 ", {\"name\": \"n2\", \"state\": \"unreachable\"}", ""), RECORDS("0.8.0", "0.8.0"));
    on(f, "GET", "/patroni", 200, N1_RUNS(PREVIOUS_RELEASE), NULL);
    on(f, "GET", "/patroni", 200, N1_RUNS(PGQUORUM_VERSION), NULL);
    assert_run(f, 0, "", "list", NULL, "");
    assert_run(f, 0, "", "list", NULL, "");
}

static void pause_and_resume(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "PATCH", "/config", 200, "{}", NULL);
    on(f, "PATCH", "/config", 403, "Access is denied", NULL);
    on(f, "PATCH", "/config", 200, "{}", NULL);
    on(f, "GET", "/patroni", 200, "{\"pause\": true}", NULL);
    assert_run(f, 0, "", "pause", "Success: cluster management is paused\n", "");
    assert_string_equal(request_body(last_request(f)), "{\"pause\": true}");
    assert_run(f, 1, "", "pause",
               "Failed: pause cluster management status code=403, (Access is denied)\n", "");
    assert_run(f, 0, "", "pause --wait",
               "'pause' request sent, waiting until it is recognized by all nodes\n"
               "Success: cluster management is paused\n",
               "");
    assert_run(f, 1, "", "resume", "", "Error: Cluster is not paused\n");
}

/* N2 at an address where nobody listens. */
#define SILENT(role, state)                                                                        \
    "{\"name\": \"n2\", \"role\": \"" role "\", \"state\": \"" state "\", \"api_url\": \"http://127.0.0.1:1/patroni\"}"

/* Only those are waited for, and named, who answer and have not noticed. */
static void pause_waits_for_who_answers(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER_OF(N1 ", " SILENT("replica", "unreachable"), ""), STATE);
    on(f, "PATCH", "/config", 200, "{}", NULL);
    on(f, "GET", "/patroni", 200, "{\"pause\": true}", NULL);
    on(f, "GET", "/patroni", 200, "{}", NULL);
    assert_run(f, 0, "", "pause --wait",
               "'pause' request sent, waiting until it is recognized by all nodes\n"
               "Success: cluster management is paused\n",
               "");
    assert_run(f, 0, "", "pause --wait",
               "'pause' request sent, waiting until it is recognized by all nodes\n"
               "n1 members didn't recognized pause state after 6 seconds\n",
               "");
}

/* The dead leader's host may swallow what is sent there: the order goes to who answers. */
static void orders_pass_a_silent_leader(void **state)
{
    struct fixture *f = *state;
    char cluster[1024];
    int port, hole = stub_listen(&port);

    snprintf(cluster, sizeof(cluster),
             CLUSTER_OF("{\"name\": \"n1\", \"role\": \"leader\", \"state\": \"unreachable\", \"api_url\": "
                        "\"http://127.0.0.1:%d/patroni\"}", ""), port);
    serve(f, cluster, STATE);
    on(f, "PATCH", "/config", 200, "{}", NULL);
    assert_run(f, 0, "", "pause", "Success: cluster management is paused\n", "");
    close(hole);
}

static void witnesses_are_not_restarted(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER_OF(N1 ", " SILENT("witness", "running"), ""), STATE);
    on(f, "POST", "/restart", 200, "restarted successfully", NULL);
    assert_int_equal(run(f, "", "restart demo --force"), 0);
    assert_non_null(strstr(f->out, "Success: restart on member n1\n"));
    assert_null(strstr(f->out, "member n2"));
    assert_run(f, 1, "", "restart demo n2 --force", NULL, "Error: a witness has no PostgreSQL: name another member\n");
    assert_run(f, 1, "", "reinit demo n2 --force", NULL, "Error: a witness has no PostgreSQL: name another member\n");
}

/* What the client itself needs is not left out in silence. */
static void own_settings_are_checked(void **state)
{
    struct fixture *f = *state;
    char path[128], line[256];

    file_write(f, "pgquorum.yml", path,
               "scope: demo\nctl:\n  authentication: {username: admin, password: 12345}\npostgresql: 1\n");
    serve(f, CLUSTER, STATE);
    snprintf(line, sizeof(line), "-c %s list", path);
    assert_int_equal(run(f, "", line), 0);
    assert_non_null(strstr(f->err, "ctl.authentication.password"));
    assert_null(strstr(f->err, "postgresql"));
    unlink(path);
}

static void file_of_a_witness(void **state)
{
    struct fixture *f = *state;
    char path[128], line[256];

    file_write(f, "witness.yml", path,
               "scope: demo\nname: w\nrestapi: {listen: '127.0.0.1:8008', connect_address: '127.0.0.1:8008'}\n"
               "raft: {data_dir: %s, self_addr: '127.0.0.1:7008'}\npostgresql: {data_dir: /proc}\n",
               f->dir);
    snprintf(line, sizeof(line), "validate-config -i --witness %s", path);
    assert_int_equal(run(f, "", line), 0);
    assert_string_equal(f->err, "");
    assert_non_null(strstr(f->out, "witness.yml: valid (0 errors, 0 warnings)\n"));
    snprintf(line, sizeof(line), "validate-config -i %s", path);
    assert_int_equal(run(f, "", line), 1);
    assert_non_null(strstr(f->err, "postgresql.listen: is missing"));
    unlink(path);
}

/* A node that hangs up, on one without a client certificate say, is not lost. */
static void recover_doubts_who_hangs_up(void **state)
{
    struct fixture *f = *state;
    struct cli cli = {0};
    struct recover *r = calloc(1, sizeof(*r));
    char errmsg[ERRMSG_LEN];

    assert_non_null(r);
    on(f, "GET", "/cluster", STUB_CLOSE, "", NULL);
    on(f, "GET", "/patroni", STUB_CLOSE, "", NULL);
    stub_start_on(&f->stub, f->listener, f->port, f->routes, f->routes_nr, NULL);
    f->running = true;
    assert_int_equal(http_client_new(&(struct http_client_config){0}, &cli.http, errmsg), 0);
    r->cli = &cli;
    r->others_nr = 2;
    snprintf(r->others[0].base, URL_LEN, "http://127.0.0.1:%d", f->port);
    snprintf(r->others[1].base, URL_LEN, "http://127.0.0.1:1");
    others_ask(r);
    assert_false(r->others[0].answers);
    assert_non_null(strstr(r->others[0].doubt, "connection closed"));
    assert_string_equal(r->others[1].doubt, "");
    http_client_free(cli.http);
    free(r);
}

/* Without /patroni it is unknown whether that member has newer data. */
static void recover_doubts_half_an_answer(void **state)
{
    struct fixture *f = *state;
    struct config config = {.scope = (char *)(uintptr_t) "demo"};
    struct cli cli = {.config = &config};
    struct recover *r = calloc(1, sizeof(*r));
    char errmsg[ERRMSG_LEN];

    assert_non_null(r);
    on(f, "GET", "/cluster", 200, "{\"members\": [], \"scope\": \"demo\", \"voters\": [\"n1\"]}", NULL);
    on(f, "GET", "/patroni", STUB_CLOSE, "", NULL);
    stub_start_on(&f->stub, f->listener, f->port, f->routes, f->routes_nr, NULL);
    f->running = true;
    assert_int_equal(http_client_new(&(struct http_client_config){0}, &cli.http, errmsg), 0);
    r->cli = &cli;
    r->others_nr = 1;
    snprintf(r->others[0].base, URL_LEN, "http://127.0.0.1:%d", f->port);
    others_ask(r);
    assert_string_equal(r->others[0].doubt, "it did not answer /patroni");
    http_client_free(cli.http);
    free(r);
}

/* The nodes that answer serve `demo`: what is meant for another cluster must not reach them. */
static void other_cluster_is_left_alone(void **state)
{
    static const char *const lines[] = {"pause other",   "resume other",       "replace other n1 n2 --force",
                                        "explain other", "doctor other",       "slots other",
                                        "switchover other --force", "edit-config other -s ttl=5 --force"};
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "PATCH", "/config", 200, "{}", NULL);
    on(f, "POST", "/replace", 200, "done", NULL);
    on(f, "GET", "/explain", 200, EXPLAINED, NULL);
    on(f, "GET", "/slots", 200, "{\"slots\": {}}", NULL);
    assert_run(f, 1, "", "pause other", "", NOT_OTHER "Error: Can not find accessible cluster member\n");
    for (size_t i = 0; i < sizeof(lines) / sizeof(lines[0]); i++)
        assert_int_equal(run(f, "", lines[i]), 1);
    assert_null(request_seen(f, "PATCH "));
    assert_null(request_seen(f, "POST "));
    assert_null(request_seen(f, "GET /explain"));
    assert_null(request_seen(f, "GET /slots"));
}

static void assert_fails(struct fixture *f, int code, const char *line, const char *words)
{
    assert_int_equal(run(f, "", line), code);
    if (strstr(f->err, words) == NULL)
        fail_msg("%s: %s", line, f->err);
}

static void typos_and_help(void **state)
{
    struct fixture *f = *state;

    assert_fails(f, 2, "swichover", "No such command 'swichover'. Did you mean 'switchover'?\n");
    assert_fails(f, 2, "reinitialize", "Did you mean 'reinit'?\n");
    assert_fails(f, 2, "validate", "Did you mean 'validate-config'?\n");
    assert_fails(f, 2, "xyzzy", "No such command 'xyzzy'.\n");
    assert_fails(f, 2, "failover --canddate=n2", "Did you mean --candidate?\n");
    assert_fails(f, 2, "help lsit", "Did you mean 'list'?\n");
    assert_fails(f, 2, "raft inspct", "Did you mean 'inspect'?\n");
    assert_run(f, 0, "", "help", NULL, "");
    assert_non_null(strstr(f->out, "Get started:\n  init "));
    assert_run(f, 0, "", "help run", NULL, "");
    assert_non_null(strstr(f->out, "Usage: pgquorum run CONFIG_FILE"));
    assert_run(f, 0, "", "failover -h", NULL, "");
    assert_non_null(strstr(f->out, "--candidate"));
}

static void cluster_name_is_optional(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "POST", "/reinitialize", 200, "started", NULL);
    on(f, "GET", "/patroni", 200,
       "{\"patroni\": {\"version\": \"5.0.0\"}, \"pgquorum\": {\"version\": \"7.8.9\"}, \"server_version\": 150004}", NULL);
    assert_run(f, 1, "\n", "reload n2", TABLE SURE "reload members n2? [y/N]: ", "Error: Aborted reload\n");
    assert_run(f, 1, "\n", "reload", TABLE SURE "reload members n1, n2? [y/N]: ", "Error: Aborted reload\n");
    assert_run(f, 1, "\n", "restart n2 --scheduled now", NULL, "Error: Aborted restart\n");
    assert_non_null(strstr(f->out, "restart members n2?"));
    assert_run(f, 0, "", "reinit n2 --force", TABLE "Success: reinitialize for member n2\n", "");
    assert_run(f, 0, "", "flush n2 restart --force", TABLE "No scheduled restart for member n2\n", "");
    assert_run(f, 0, "", "flush switchover", "No pending scheduled switchover\n", "");
    assert_run(f, 0, "", "version n2", "pgquorum version " PGQUORUM_VERSION "\n\nn2: pgquorum 7.8.9 PostgreSQL 15.4\n", "");
    assert_fails(f, 1, "restart dmeo n2 --force", "nor one of its members; did you mean demo?\n");
    assert_fails(f, 1, "flush other switchover", "other is neither");
    assert_null(request_seen(f, "POST /restart"));
}

/* Members of different clusters often have the same names. */
static void member_of_another_cluster(void **state)
{
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    on(f, "POST", "/reload", 202, "reload scheduled", NULL);
    var_set(f, "PATRONI_SCOPE", "staging");
    assert_fails(f, 1, "reload n2 --force", "belong to cluster demo, not staging");
    assert_null(request_seen(f, "POST "));
    assert_int_equal(run(f, "", "reload demo n2 --force"), 0);
}

static void missing_answers_are_errors(void **state)
{
    static const char *const cases[][2] = {{"history", "/history?consistent=true"},
                                           {"explain", "/explain"},
                                           {"slots", "/slots"},
                                           {"raft inspect", "/raft"},
                                           {"show-config", "/config?consistent=true"}};
    struct fixture *f = *state;

    serve(f, CLUSTER, STATE);
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        on(f, "GET", cases[i][1], 200, "[{\"a\": }]", NULL);
        on(f, "GET", cases[i][1], 200, "null", NULL);
        on(f, "GET", cases[i][1], 500, "{}", NULL);
    }
    on(f, "GET", "/patroni", STUB_CLOSE, "", NULL);
    on(f, "PATCH", "/config", 200, "{}", NULL);
    on(f, "POST", "/reinitialize", 500, "", NULL);
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_fails(f, 1, cases[i][0], "cannot be read: malformed JSON at line 1, column 8: unexpected token");
        assert_fails(f, 1, cases[i][0], "unexpected type");
        assert_fails(f, 1, cases[i][0], "cannot be read: status 500");
        f->stub.board->requests_nr = 0;
    }
    assert_int_equal(run(f, "", "reinit demo n2 --force --wait"), 1);
    assert_null(request_seen(f, "POST "));
    assert_int_equal(run(f, "", "pause --wait"), 0);
    assert_non_null(strstr(f->out, "n1, n2 members didn't recognized"));
}

/* ---- parts ---- */

static void assert_diff(const char *before, const char *after, const char *expected)
{
    char *text = NULL;
    size_t len;
    FILE *out = open_memstream(&text, &len);

    diff_print(out, before, after);
    fclose(out);
    assert_string_equal(text, expected);
    free(text);
}

static void diffs_are_unified(void **state)
{
    (void)state;
    assert_diff("", "a\n", "--- \n+++ \n@@ -0,0 +1 @@\n+a\n");
    assert_diff("a\n", "", "--- \n+++ \n@@ -1 +0,0 @@\n-a\n");
    assert_diff("a\nb", "a\nc", "--- \n+++ \n@@ -1,2 +1,2 @@\n a\n-b\n+c\n");
    assert_diff("1\n2\n3\n4\n5\n6\n7\n8\n9\n10\n11\n12\n",
                "1\n2\n3\n4\n5\nx\n7\n8\n9\n10\n11\n12\n",
                "--- \n+++ \n@@ -3,7 +3,7 @@\n 3\n 4\n 5\n-6\n+x\n 7\n 8\n 9\n");
    /* seven lines between two changes keep two hunks, six make one */
    assert_diff(
        "a\n1\n2\n3\n4\n5\n6\n7\nb\n", "x\n1\n2\n3\n4\n5\n6\n7\ny\n",
        "--- \n+++ \n@@ -1,4 +1,4 @@\n-a\n+x\n 1\n 2\n 3\n@@ -6,4 +6,4 @@\n 5\n 6\n 7\n-b\n+y\n");
    assert_diff("a\n1\n2\n3\n4\n5\n6\nb\n", "x\n1\n2\n3\n4\n5\n6\ny\n",
                "--- \n+++ \n@@ -1,8 +1,8 @@\n-a\n+x\n 1\n 2\n 3\n 4\n 5\n 6\n-b\n+y\n");
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

/* While `join` checks its ports, each member connects and nothing accepts. */
static void every_member_reaches_a_joining_host(void **state)
{
    struct sockaddr_in bound;
    char address[ADDR_LEN], errmsg[ERRMSG_LEN];
    int listener = -1;

    (void)state;
    for (unsigned port = 32000; listener < 0 && port < 32700; port++)
        listener = tcp_listen("127.0.0.1", port);
    assert_int_equal(getsockname(listener, (struct sockaddr *)&bound, &(socklen_t){sizeof(bound)}), 0);
    snprintf(address, sizeof(address), "127.0.0.1:%u", ntohs(bound.sin_port));
    for (unsigned i = 0; i < MEMBERS_MAX; i++) {
        int fd = tcp_connect(address, errmsg);

        assert_true(fd >= 0);
        close(fd);
    }
    close(listener);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(list_formats),
        TEST(list_optional_columns),
        TEST(list_extended),
        TEST(list_progress),
        TEST(list_details),
        TEST(topology_is_a_tree),
        TEST(list_without_quorum),
        TEST(reading_without_quorum),
        TEST(writing_without_quorum),
        TEST(quorum_is_looked_for),
        TEST(nobody_answers),
        TEST(nobody_answers_in_time),
        TEST(configuration_names_nodes),
        TEST(usage_errors),
        TEST(surplus_arguments),
        TEST(file_of_a_witness),
        TEST(switchover_dialogue),
        TEST(switchover_errors),
        TEST(switchover_waits_while_the_other_standby_restarts),
        TEST(switchover_names_a_slot_that_the_only_standby_lacks),
        TEST(switchover_without_candidates),
        TEST(switchover_paused),
        TEST(failover_dialogue),
        TEST(failover_without_state),
        TEST(failover_with_late_state),
        TEST(failover_without_risk),
        TEST(doctor_passes_with_risks),
        TEST(doctor_without_the_findings_of_a_member),
        TEST(rolling_restart_needs_a_login),
        TEST(doctor_without_findings),
        TEST(doctor_checks_what_only_a_client_can),
        TEST(unknown_outcome_is_not_repeated),
        TEST(config_is_shown),
        TEST(config_is_edited),
        TEST(config_is_replaced),
        TEST(config_by_editor),
        TEST(history_table),
        TEST(slots_table),
        TEST(slots_check_after_switchovers),
        TEST(slots_ready),
        TEST(slots_of_an_agent_that_holds_no_consumers),
        TEST(state_and_version),
        TEST(dsn_is_printed),
        TEST(members_are_chosen),
        TEST(restart_dialogue),
        TEST(reinit_and_flush),
        TEST(reinit_waits_no_longer_for_a_dropped_request),
        TEST(flush_scheduled),
        TEST(numbers_in_quotes),
        TEST(old_agent_is_refused),
        TEST(old_peer_of_the_previous_release_is_refused),
        TEST(old_records_alone_refuse_nothing),
        TEST(pause_and_resume),
        TEST(pause_waits_for_who_answers),
        TEST(orders_pass_a_silent_leader),
        TEST(witnesses_are_not_restarted),
        TEST(own_settings_are_checked),
        TEST(recover_doubts_who_hangs_up),
        TEST(other_cluster_is_left_alone),
        TEST(typos_and_help),
        TEST(cluster_name_is_optional),
        TEST(member_of_another_cluster),
        TEST(missing_answers_are_errors),
        TEST(recover_doubts_half_an_answer),
        TEST(every_verb_is_explained),
        TEST(explained),
        TEST(explain_advises),
        TEST(examined),
        TEST(connection_strings),
        TEST(connection_strings_of_a_standby_cluster),
        TEST(connection_routes),
        TEST(haproxy_sample_is_the_printed_file),
        TEST(haproxy_file_follows_ttl_and_leaves_out_witnesses),
        TEST(haproxy_file_takes_no_text_from_an_address),
        TEST(query_needs_one_statement),
        TEST(clusters_follow_clusters),
        TEST(config_is_confirmed),
        TEST(config_has_versions),
        cmocka_unit_test(diffs_are_unified),
        cmocka_unit_test(every_member_reaches_a_joining_host),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
