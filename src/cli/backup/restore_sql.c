#include "restore_sql.h"

#include "cli/client/login.h"
#include "cli/client/superuser.h"
#include "cli/terminal/controls.h"
#include "jobs/backup/copy.h"
#include "os/program.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A database's own settings must not change how a value is written or read. */
static const char options[] =
    "-c " COPY_LOCK_TIMEOUT " -c quote_all_identifiers=off -c extra_float_digits=3 -c IntervalStyle=postgres"
    " -c lc_monetary=C -c xmloption=content -c array_nulls=on -c TimeZone=GMT"; /* which needs no time zone files */

static const char *const keywords[] = {"options",
                                       options,
                                       "client_encoding",
                                       "UTF8",
                                       "application_name",
                                       "pgquorum restore",
                                       "connect_timeout",
                                       "10",
                                       "tcp_user_timeout",
                                       "120000",
                                       NULL};

void restore_print_error(const struct cli *cli, const PGconn *conn)
{
    cli_error(cli, "%s", SQL_SHOWN(SQL_ERROR(conn)));
}

static PGconn *checked(const struct cli *cli, PGconn *conn)
{
    if (PQstatus(conn) == CONNECTION_OK)
        return conn;
    restore_print_error(cli, conn);
    PQfinish(conn);
    return NULL;
}

bool restore_use_primary(const struct cli *cli, const struct cluster *c)
{
    if (member_in_state(cluster_leader(c), API_RUNNING))
        return superuser_assume(cli) == 0;
    cli_error(cli, "the cluster has no primary; see `pgquorum explain`");
    return false;
}

/* Login triggers can be turned off only if the server's version is known. */
PGconn *restore_connect_primary(const struct cli *cli, const struct cluster *c, const char *database)
{
    const struct api_member *leader = cluster_leader(c);
    struct login login = {.member = leader,
                          .database = database,
                          .pins_superuser = true,
                          .major = leader != NULL ? (unsigned)(leader->pgquorum.server_version / 10000) : 0,
                          .more = keywords};

    return checked(cli, connect_as(cli->config, login));
}

PGconn *restore_connect_copy(const struct cli *cli, const struct restore_data *copy, const PGconn *primary)
{
    const char *const *login = SQL_WORDS("host", copy->socket, "port", COPY_PORT, "user", copy->user, "dbname",
                                         PQdb(primary), "channel_binding", "disable");

    return checked(cli, sql_connect(SESSION_SUPERUSER, (unsigned)PQserverVersion(primary) / 10000, login, keywords));
}

struct dump_login {
    const struct restore_data *copy;
    const PGconn *primary;
};

/* As an option, the database's name could be taken for a connection string. */
static bool export_login(const void *ctx)
{
    const struct dump_login *login = ctx;

    session_export(SESSION_SUPERUSER, (unsigned)PQserverVersion(login->primary) / 10000, options);
    return setenv("PGHOST", login->copy->socket, 1) == 0 && setenv("PGPORT", COPY_PORT, 1) == 0 &&
           setenv("PGUSER", login->copy->user, 1) == 0 && setenv("PGDATABASE", PQdb(login->primary), 1) == 0 &&
           setenv("PGCHANNELBINDING", "disable", 1) == 0;
}

bool restore_dump_copy(const struct cli *cli, const struct restore_data *copy, const PGconn *primary,
                       const json_t *more, struct buf *out)
{
    static const char *const usual[] = {"--no-password", "--encoding=UTF8", "--strict-names",
                                        "--lock-wait-timeout=30s"};
    const char **argv = calloc(1 + LENGTH_OF(usual) + json_array_size(more) + 1, sizeof(*argv));
    struct dump_login login = {copy, primary};
    struct program program = {.argv = argv, .capture = CAPTURE_STDOUT, .prepare = export_login, .ctx = &login};
    char path[CLIENT_PATH_LEN];
    size_t n = 0;
    int status;

    if (argv == NULL) {
        cli_error(cli, "out of memory");
        return false;
    }
    argv[n++] = client_path(cli, "pg_dump", path);
    EACH_OF(usual, LENGTH_OF(usual), option)
        argv[n++] = *option;
    EACH_ITEM(more, option)
        argv[n++] = json_string_value(option);
    fflush(NULL);
    status = program_run(&program, out);
    if (status < 0)
        cli_error(cli, "cannot run %s: %s", path, strerror(errno));
    free(argv);
    return status == 0 && !out->failed;
}

PGresult *restore_query(const struct cli *cli, PGconn *conn, const char *const *words)
{
    PGresult *result = words[1] != NULL ? sql_try(conn, words) : PQexec(conn, words[0]);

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
