#include "cli/client/foreign.h"
#include "cli/client/superuser.h"
#include "cli/wait.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/text.h"

#include <errno.h>
#include <libpq-fe.h>
#include <stdlib.h>
#include <string.h>

/* query: SQL on the leader or a member of a role. The connection is kept while --watch repeats.
 * psql: the same for a person. */

struct query {
    struct cli *cli;
    const char *role; /* "" by name */
    char *sql, *password;
    enum format format;
    PGconn *conn;
};

static char *sql_read(const struct cli *cli, const char *path)
{
    FILE *file = strcmp(path, "-") == 0 ? cli->io.in : fopen(path, "re");
    char *text = NULL;
    size_t size = 0;

    if (file == NULL || (getdelim(&text, &size, '\0', file) < 0 && ferror(file))) {
        (void)cli_error(cli, "%s: %s", path, strerror(errno));
        text_replace(&text, NULL);
    }
    if (file != NULL && file != cli->io.in)
        fclose(file);
    return text;
}

static PGconn *member_connect(const struct query *q, const struct api_member *member)
{
    const char *const *login =
        SQL_WORDS("host", member->host, "port", NUMBER_TEXT(member->port),
                  "dbname", cli_text(q->cli, "dbname"), "user", cli_text(q->cli, "username"), "password", q->password,
                  "connect_timeout", "5", "fallback_application_name", "Patroni ctl");
    PGconn *conn = sql_connect_unpinned(login, false);

    /* A member's superuser stands in only if the caller has chosen no login. */
    if (PQstatus(conn) == CONNECTION_OK || cli_flag(q->cli, "username") || getenv("PGUSER") != NULL ||
        PQpass(conn)[0] != '\0' || q->cli->config->raft.data_dir == NULL || superuser_export(q->cli, member) != 0)
        return conn;
    PQfinish(conn);
    return sql_connect_unpinned(login, false);
}

/* What a member was a moment ago it need not be now. */
static bool recovery_fits(const struct query *q, PGconn *conn)
{
    bool standby = strcmp(q->role, "replica") == 0 || strcmp(q->role, "standby") == 0, fits;
    PGresult *result;

    if (q->role[0] == '\0' || strcmp(q->role, "leader") == 0 || strcmp(q->role, "any") == 0)
        return true;
    result = PQexec(conn, "SELECT pg_catalog.pg_is_in_recovery()");
    fits = PQntuples(result) == 1 &&
           (PQgetvalue(result, 0, 0)[0] == 't') == (standby || strcmp(q->role, "standby-leader") == 0);
    PQclear(result);
    return fits;
}

/* A connection to the first suitable member that answers; NULL none. */
static PGconn *query_connect(const struct query *q)
{
    cluster_auto c = {0};

    if (cluster_find(q->cli, q->cli->args.texts_nr > 0 ? q->cli->args.texts[0] : NULL, &c) != 0)
        return NULL;
    EACH_OF(c.api.members, c.api.members_nr, member) {
        PGconn *conn = member_is_asked_for(q->cli, member, q->role) ? member_connect(q, member) : NULL;

        if (PQstatus(conn) == CONNECTION_OK && recovery_fits(q, conn))
            return conn;
        if (conn != NULL && PQstatus(conn) != CONNECTION_OK)
            fprintf(q->cli->io.err, "%s", PQerrorMessage(conn));
        PQfinish(conn);
    }
    return NULL;
}

/* One line with the time instead of a result; returns the exit code. */
static int query_failed(const struct query *q, const char *before, const char *text, const char *after)
{
    char stamp[64];

    cli_timestamp(q->cli, 0, stamp, sizeof(stamp));
    cli_say(q->cli, "%s\t%s%.*s%s", stamp, before, (int)strcspn(text, "\n"), text, after);
    return 1;
}

/* As Patroni's client has it, which knows the values by their Python types. */
static json_t *value_shown(const struct query *q, const PGresult *result, int row, int column)
{
    enum { BOOL = 16, INT8 = 20, INT2 = 21, INT4 = 23, OID = 26 }; /* of pg_type, fixed for ever */
    const char *text = PQgetvalue(result, row, column);
    bool typed = q->format == FORMAT_JSON || q->format == FORMAT_YAML;

    if (PQgetisnull(result, row, column))
        return typed ? json_null() : json_string("None");
    switch (PQftype(result, column)) {
    case BOOL:
        if (typed)
            return json_boolean(text[0] == 't');
        return json_string(text[0] == 't' ? "True" : "False");
    case INT8:
    case INT2:
    case INT4:
    case OID:
        return json_integer(strtoll(text, NULL, 10));
    default:
        return json_string_nocheck(text);
    }
}

static void result_print(const struct query *q, const PGresult *result)
{
    const char *delimiter = cli_text(q->cli, "delimiter");
    int n = PQnfields(result);
    struct column *columns = calloc((size_t)n + 1, sizeof(*columns));
    json_auto_t *rows = json_array(), *objects = json_array();

    for (int i = 0; i < PQntuples(result); i++) {
        json_t *row = json_array(), *object = json_object();

        for (int j = 0; j < n; j++) {
            json_array_append_new(row, value_shown(q, result, i, j));
            json_object_set(object, PQfname(result, j), json_array_get(row, (size_t)j));
        }
        json_array_append_new(rows, row);
        json_array_append_new(objects, object);
    }
    for (int j = 0; columns != NULL && j < n; j++)
        columns[j].title = PQfname(result, j);
    if (columns == NULL)
        (void)cli_error(q->cli, "out of memory");
    else if (n > 0 && q->format == FORMAT_TSV)
        table_tsv(q->cli->io.out, delimiter != NULL ? delimiter : "\t", columns, (size_t)n, rows);
    else if (n > 0 && (q->format == FORMAT_JSON || q->format == FORMAT_YAML))
        objects_print(q->cli->io.out, q->format, json_incref(objects));
    else if (n > 0)
        table_print(q->cli->io.out, q->format, NULL, columns, (size_t)n, rows);
    free(columns);
}

static int query_once(struct query *q)
{
    const char *name = cli_text(q->cli, "member"), *state;
    PGresult *result;
    int rv = 0;

    if (q->conn == NULL)
        q->conn = query_connect(q);
    if (q->conn == NULL && name != NULL)
        return query_failed(q, "No connection to member ", name, " is available");
    if (q->conn == NULL)
        return query_failed(q, "No connection to role '", q->role, "' is available");
    result = PQexec(q->conn, q->sql);
    if (result_ok(result)) {
        result_print(q, result);
    } else {
        state = PQresultErrorField(result, PG_DIAG_SQLSTATE);
        fprintf(q->cli->io.err, "%s", PQerrorMessage(q->conn));
        rv = query_failed(q, state != NULL ? "ERROR, SQLSTATE: " : "", state != NULL ? state : PQerrorMessage(q->conn), "");
    }
    PQclear(result);
    if (PQstatus(q->conn) != CONNECTION_OK) {
        PQfinish(q->conn);
        q->conn = NULL;
    }
    return rv;
}

static int query_options(struct query *q)
{
    const struct cli *cli = q->cli;
    const char *command = cli_text(cli, "command"), *file = cli_text(cli, "file");
    int rv;

    if (cli_text(cli, "member") != NULL && cli_text(cli, "role") != NULL)
        return cli_error(cli, "--role and --member are mutually exclusive options");
    if (command != NULL && file != NULL)
        return cli_error(cli, "--file and --command are mutually exclusive options");
    if (command == NULL && file == NULL)
        return cli_error(cli, "You need to specify either --command or --file");
    if ((rv = role_get(cli, "leader", &q->role)) != 0 || (rv = format_get(cli, &q->format)) != 0)
        return rv;
    if (cli_text(cli, "format") == NULL)
        q->format = FORMAT_TSV;
    q->sql = command != NULL ? strdup(command) : sql_read(cli, file);
    if (q->sql == NULL)
        return 1;
    if (cli_flag(cli, "password"))
        q->password = cli_ask_secret(cli, "Password: ", cli->io.out);
    return 0;
}

int query_verb(struct cli *cli)
{
    struct query q = {.cli = cli};
    unsigned watch_ms;
    int rv = watch_get(cli, &watch_ms);

    if (rv == 0)
        rv = query_options(&q);
    if (rv == 0)
        rv = query_once(&q);
    if (watch_ms > 0 && q.sql != NULL) {
        struct wait wait = wait_begin(cli, NULL, WAIT_FOREVER, watch_ms);

        while (wait_again(&wait))
            rv = query_once(&q);
    }
    PQfinish(q.conn);
    free(q.sql);
    free(q.password);
    return rv;
}

/* Whether psql's last option for the host is the directory of a Unix socket. */
static bool names_socket(const char *const *argv)
{
    const char *host = NULL;

    for (; *argv != NULL; argv++) {
        if (same_text(*argv, "-h") || same_text(*argv, "--host"))
            host = argv[1];
        else if (starts_with(*argv, "--host="))
            host = *argv + strlen("--host=");
        else if (starts_with(*argv, "-h"))
            host = *argv + strlen("-h");
    }
    return host != NULL && host[0] == '/' && strchr(host, ',') == NULL;
}

int psql_verb(struct cli *cli)
{
    const char *argv[CLI_ARGS_MAX + 2] = {"psql"};
    cluster_auto c = {0};
    int rv = cluster_find(cli, NULL, &c);

    if (rv != 0)
        return rv;
    cluster_say_quorum(cli, &c);
    if (cluster_leader(&c) == NULL || foreign_at_member(cli, cluster_leader(&c)))
        return cli_error(cli, "the cluster has no primary now; see `pgquorum status`");
    memcpy((void *)&argv[1], (void *)cli->args.texts, cli->args.texts_nr * sizeof(argv[0]));
    if (superuser_export(cli, cluster_leader(&c)) != 0)
        return 1;
    if (names_socket(argv)) /* it has no TLS, and no other host can answer there */
        unsetenv("PGCHANNELBINDING");
    return client_exec(cli, argv);
}
