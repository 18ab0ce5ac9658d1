#include "restore_sql.h"

#include "cli/backup/sql_shown.h"
#include "cli/client/superuser.h"
#include "jobs/backup/copy.h"
#include "os/session.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A database's own settings must not change how a value is written or read. */
#define VALUE_SETTINGS                                                                                          \
    "-c extra_float_digits=3 -c IntervalStyle=postgres -c lc_monetary=C -c xmloption=content -c array_nulls=on" \
    " -c TimeZone=GMT" /* which needs no time zone files */

void restore_print_error(const struct cli *cli, const PGconn *conn)
{
    const char *text = PQerrorMessage(conn);
    char line[SQL_SHOWN_LEN];

    snprintf(line, sizeof(line), "%.*s", (int)strcspn(text, "\n"), text); /* further lines may quote a row */
    cli_error(cli, "%s", SQL_SHOWN(line));
}

/* Connects to the restored copy, or to the primary if `copy` is NULL. A NULL parameter comes from libpq's environment
 * variables. The keepalives end the wait for a lost host. */
static PGconn *log_in(const struct cli *cli, const struct restore_data *copy, const char *database, unsigned major)
{
    char options[SESSION_OPTIONS_LEN];
    const char *const pairs[][2] = {
        {"host", copy != NULL ? copy->socket : NULL},
        {"port", copy != NULL ? COPY_PORT : NULL},
        {"user", copy != NULL ? copy->user : NULL},
        {"channel_binding", copy != NULL ? "disable" : NULL},
        {"dbname", database},
        {"options", options},
        {"client_encoding", "UTF8"},
        {"application_name", "pgquorum restore"},
        {"connect_timeout", "10"},
        {"keepalives_idle", "10"},
        {"keepalives_interval", "5"},
        {"tcp_user_timeout", "120000"},
    };
    const char *keys[LENGTH_OF(pairs) + 1] = {NULL}, *values[LENGTH_OF(pairs) + 1] = {NULL};
    PGconn *conn;

    session_options(SESSION_SUPERUSER, major, "-c " COPY_LOCK_TIMEOUT " -c quote_all_identifiers=off " VALUE_SETTINGS,
                    options);
    for (size_t i = 0; i < LENGTH_OF(pairs); i++) {
        keys[i] = pairs[i][0];
        values[i] = pairs[i][1];
    }
    conn = PQconnectdbParams(keys, values, 0);
    if (PQstatus(conn) == CONNECTION_OK)
        return conn;
    restore_print_error(cli, conn);
    PQfinish(conn);
    return NULL;
}

bool restore_use_primary(const struct cli *cli, const struct cluster *c)
{
    if (member_is(cluster_leader(c), "state", "running"))
        return superuser_export(cli, cluster_leader(c)) == 0;
    cli_error(cli, "the cluster has no primary; see `pgquorum explain`");
    return false;
}

static unsigned major_of(const PGconn *conn)
{
    return (unsigned)PQserverVersion(conn) / 10000;
}

/* Some time limits, and login triggers, can only be turned off once the server's version is known. So a first session
 * asks for that, in the agent's database. */
PGconn *restore_connect_primary(const struct cli *cli, const char *database)
{
    conn_auto *first = log_in(cli, NULL, NULL, 0);

    return first != NULL ? log_in(cli, NULL, database, major_of(first)) : NULL;
}

PGconn *restore_connect_copy(const struct cli *cli, const struct restore_data *copy, const PGconn *primary)
{
    return log_in(cli, copy, PQdb(primary), major_of(primary));
}

PGresult *restore_query(const struct cli *cli, PGconn *conn, const char *const *words)
{
    int parameters = 0;
    PGresult *result;

    while (words[1 + parameters] != NULL)
        parameters++;
    if (parameters > 0)
        result = PQexecParams(conn, words[0], parameters, NULL, words + 1, NULL, NULL, 0);
    else
        result = PQexec(conn, words[0]);
    if (PQresultStatus(result) != PGRES_FATAL_ERROR && PQresultStatus(result) != PGRES_BAD_RESPONSE)
        return result;
    restore_print_error(cli, conn);
    PQclear(result);
    return NULL;
}

bool restore_execute(const struct cli *cli, PGconn *conn, const char *format, ...)
{
    result_auto *result = NULL;
    va_list arguments;
    char *sql;
    int len;

    va_start(arguments, format);
    len = vasprintf(&sql, format, arguments);
    va_end(arguments);
    if (len < 0) {
        cli_error(cli, "out of memory");
        return false;
    }
    result = RESTORE_QUERY(cli, conn, sql);
    free(sql);
    return result != NULL;
}

bool restore_copy_succeeded(const struct cli *cli, PGconn *conn)
{
    result_auto *res = PQgetResult(conn);

    if (PQresultStatus(res) == PGRES_COMMAND_OK)
        return true;
    restore_print_error(cli, conn);
    return false;
}

bool restore_read_rows(const struct cli *cli, PGconn *conn, const PGresult *tables, const char *columns,
                       bool (*visit)(void *ctx, const char *row, size_t len), void *ctx)
{
    bool ok = true;

    for (int table = 0; ok && table < PQntuples(tables); table++) {
        ok = restore_execute(cli, conn, "COPY %s (%s) TO STDOUT " UNCONVERTED, result_text(tables, table, 0), columns);
        while (ok) {
            char *row;
            int len = PQgetCopyData(conn, &row, 0);

            if (len <= 0)
                break;
            ok = visit(ctx, row, (size_t)len);
            PQfreemem(row);
        }
        ok = ok && restore_copy_succeeded(cli, conn);
    }
    return ok;
}
