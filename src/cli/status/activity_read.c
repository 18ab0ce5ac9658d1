/* The queries of `pgquorum activity`. They must answer while the application's tables are locked. */

#include "activity.h"

#include "cli/client/login.h"
#include "cli/internal.h"
#include "cli/wait.h"
#include "pgquorum/agent/findings/clients.h"
#include "pgquorum/agent/findings/clients_query.h"
#include "pgquorum/agent/support.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/databases.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/utf8.h"

#include <libpq-fe.h>
#include <stdio.h>
#include <string.h>

enum {
    TABLES_MAX = 5,
    DATABASES_MAX = 20,
    SQL_MAX = 1 << 16,
    SAMPLES_APART_MS = 1000,
};

#define ROWS(query) "SELECT coalesce(json_agg(r), '[]') FROM (" query " LIMIT 5) r"

static const char applications_sql[] =
    ROWS("SELECT application_name AS application, usename AS role, datname AS database, count(*) AS connections,"
         " count(*) FILTER (WHERE state = 'active') AS active,"
         " count(*) FILTER (WHERE state LIKE 'idle in%') AS idle_in_transaction"
         " FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name NOT LIKE 'pgquorum %'"
         " GROUP BY 1, 2, 3 ORDER BY 4 DESC, 1, 2, 3");

static const char waits_sql[] =
    ROWS("SELECT pid, application_name AS application, extract(epoch FROM now() - query_start)::int AS seconds,"
         " wait_event AS lock, pg_blocking_pids(pid) AS blocked_by, query"
         " FROM pg_stat_activity WHERE wait_event_type = 'Lock' ORDER BY query_start");

/* Lists the oldest transactions, each with a statement that would end it. A session that waits for a standby has
 * committed already, so it gets no statement. */
static const char transactions_sql[] =
    ROWS("SELECT pid, application_name AS application, host(client_addr) AS client, datname AS database, state,"
         " extract(epoch FROM now() - xact_start)::int AS seconds, query,"
         " CASE WHEN wait_event IS DISTINCT FROM 'SyncRep'"
         "  THEN " CLIENTS_END_TRANSACTION " END AS statement"
         " FROM pg_stat_activity WHERE backend_type = 'client backend' AND xact_start IS NOT NULL"
         "  AND application_name NOT LIKE 'pgquorum %' AND wait_event_type IS DISTINCT FROM 'Lock'"
         " UNION ALL SELECT NULL, NULL, NULL, database, 'prepared', extract(epoch FROM now() - prepared)::int,"
         "  NULL, format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts ORDER BY seconds DESC, pid");

static const char statistics_sql[] =
    "SELECT json_build_object('standby', pg_is_in_recovery(), 'preloaded', current_setting('shared_preload_libraries'),"
    " 'loaded', EXISTS (SELECT FROM pg_settings WHERE name = 'pg_stat_statements.max'),"
    " 'view', (SELECT extnamespace::regnamespace || '.pg_stat_statements' FROM pg_extension"
    "  WHERE extname = 'pg_stat_statements'))";

/* pg_stat_statements collects statistics even without CREATE EXTENSION, which the owner's scripts may want to run
 * themselves. So we read them through a view that exists only in a transaction that is rolled back. Every version of
 * the library has this entry point. */
static const char temporary_view_sql[] =
    "SET LOCAL session_replication_role = replica; CREATE FUNCTION pg_temp.statements(bool) RETURNS SETOF record"
    " AS '$libdir/pg_stat_statements', 'pg_stat_statements_1_3' LANGUAGE c;"
    " CREATE TEMPORARY VIEW statements AS SELECT dbid, query, calls, total_time FROM pg_temp.statements(true)"
    " AS (userid oid, dbid oid, queryid int8, query text, calls int8, total_time float8, min float8, max float8,"
    " mean float8, stddev float8, rows int8, b1 int8, b2 int8, b3 int8, b4 int8, b5 int8, b6 int8, b7 int8, b8 int8,"
    " b9 int8, b10 int8, read_time float8, write_time float8);";

/* The %s is the name of the view. The column with the time was renamed in PostgreSQL 13. */
#define STATEMENTS_SQL                                                                                 \
    ROWS("SELECT datname AS database, calls, ms::bigint AS total_ms, round(ms / calls, 2) AS mean_ms," \
         " left(query, 1000) AS query FROM %s s JOIN pg_database d ON d.oid = dbid, to_jsonb(s) AS j," \
         " CAST(coalesce(j->>'total_exec_time', j->>'total_time') AS numeric) AS ms WHERE calls > 0 ORDER BY ms DESC")

static const char databases_sql[] =
    "SELECT json_agg(r) FROM (SELECT datname AS name, pg_database_size(oid) AS bytes FROM pg_database"
    " WHERE " DATABASE_IS_ORDINARY " ORDER BY 2 DESC) r";

/* Lists the largest tables, counting their indexes and TOAST data. pg_relation_size() would wait for a locked relation,
 * so there we take the catalog's estimate or the size of its first file. */
static const char tables_sql[] =
    ROWS("SELECT current_database() AS database, id::regclass::text AS table, sum(bytes)::bigint AS bytes,"
         " pg_size_pretty(sum(bytes)) AS size FROM (SELECT coalesce(toasted.oid, indrelid, c.oid) AS id,"
         "  CASE WHEN c.oid IN (SELECT relation FROM pg_locks WHERE mode = 'AccessExclusiveLock')"
         "  THEN greatest(c.relpages * current_setting('block_size')::bigint,"
         "   (pg_stat_file(pg_relation_filepath(c.oid), true)).size)"
         "  ELSE coalesce(pg_relation_size(c.oid), 0) END AS bytes"
         "  FROM pg_class c LEFT JOIN pg_index ON indexrelid = c.oid"
         "  LEFT JOIN pg_class toasted ON toasted.reltoastrelid = coalesce(indrelid, c.oid)"
         "  WHERE c.relkind IN ('r', 'm', 'i', 't')) parts"
         " GROUP BY id HAVING id >= 16384 OR sum(bytes) > 1e8 ORDER BY 3 DESC, 2");

struct reading {
    const struct cli *cli;
    const struct api_member *member;
    const json_t *errors;
    PGconn *conn;
    json_t *notes;
};

static json_t *valid_string(const char *text)
{
    text_auto *copy = strdup(text);

    if (copy != NULL)
        utf8_sanitize(copy, strlen(copy));
    return json_string(copy);
}

static void note_error(struct reading *r, const char *subject)
{
    char text[CLI_TEXT_LEN];

    snprintf(text, sizeof(text), "Cannot read %s: %s", subject, SQL_ERROR(r->conn));
    json_array_append_new(r->notes, valid_string(text));
}

/* One session at a time, since a full server has only a few left for superusers. `database` NULL is the agent's. */
static bool log_in(struct reading *r, const char *database)
{
    const char *const *more =
        SQL_WORDS("application_name", "pgquorum activity", "options", "-c statement_timeout=5s -c lock_timeout=1s");
    struct login login = {.member = r->member, .database = database, .pins_superuser = true, .more = more};

    PQfinish(r->conn);
    r->conn = connect_as(r->cli->config, login);
    return PQstatus(r->conn) == CONNECTION_OK;
}

/* Returns the query's JSON value, or null after an error. Clients' statements may hold passwords, so the "query" of
 * every row is redacted here (S121). */
static json_t *read_json(struct reading *r, const char *subject, const char *sql)
{
    result_auto *res = PQexec(r->conn, sql);
    json_t *value = NULL;

    if (PQntuples(res) == 1) {
        utf8_sanitize(PQgetvalue(res, 0, 0), (size_t)PQgetlength(res, 0, 0));
        value = json_from_text(PQgetvalue(res, 0, 0));
    } else {
        note_error(r, subject);
    }
    EACH_ITEM(value, row) {
        if (json_given(row, "query") != NULL)
            json_object_set_new(row, "query", support_statement(member_text(row, "query")));
    }
    return value != NULL ? value : json_null();
}

/* A bottleneck is a problem only if a second sample has it too. Vacuum can wait much longer than that. */
static void read_problems(struct reading *r, json_t *activity)
{
    static const char *const figures[] = {"connections", "limit", "waiting"};
    json_auto_t *sample = read_json(r, "the sessions", CLIENTS_SAMPLE_QUERY);
    json_t *problems = json_array();
    struct client_watch watch = {0};

    client_watch_advance(&watch, sample, 0);
    if (ANY_OF(watch.list, watch.nr, b, b->kind != BOTTLENECK_VACUUM)) {
        wait_once(SAMPLES_APART_MS);
        json_replace(&sample, read_json(r, "the sessions", CLIENTS_SAMPLE_QUERY));
        client_watch_advance(&watch, sample, SAMPLES_APART_MS);
    }
    EACH_OF(figures, LENGTH_OF(figures), key) {
        json_add(activity, *key, json_incref(json_object_get(sample, *key)));
    }
    EACH_OF(watch.list, watch.nr, b) {
        if (b->since_ms == 0 && b->missed == 0 && b->kind != BOTTLENECK_VACUUM) {
            json_array_append_new(problems,
                                  json_pack("{s:o, s:s, s:o?}", "what", valid_string(b->what), "advice", b->advice,
                                            "statement", b->statement[0] != '\0' ? valid_string(b->statement) : NULL));
        }
    }
    json_add(activity, "problems", problems);
}

static json_t *read_statements(struct reading *r)
{
    json_auto_t *statistics = read_json(r, "the statements", statistics_sql);
    const char *preloaded = member_text(statistics, "preloaded"), *view = member_text(statistics, "view");
    buf_auto sql = {.max = SQL_MAX};
    json_t *rows;

    if (json_is_null(statistics))
        return json_null();
    if (!member_flag(statistics, "loaded")) {
        json_array_append_new(
            r->notes, json_sprintf("To see the costliest statements, install PostgreSQL's contrib modules on every "
                                   "member, and run `pgquorum edit-config -p pg_stat_statements.track_utility=off -p "
                                   "'shared_preload_libraries=%s%spg_stat_statements'` and "
                                   "`pgquorum restart --rolling`",
                                   preloaded, preloaded[0] != '\0' ? "," : ""));
        return json_null();
    }
    if (view[0] == '\0' && member_flag(statistics, "standby")) {
        json_array_append_new(r->notes, json_string("To see a standby's costliest statements, run `pgquorum psql -c "
                                                    "'CREATE EXTENSION pg_stat_statements'`"));
        return json_null();
    }
    if (view[0] != '\0')
        buf_printf(&sql, "BEGIN; " STATEMENTS_SQL, view);
    else
        buf_printf(&sql, "BEGIN; %s " STATEMENTS_SQL, temporary_view_sql, "pg_temp.statements");
    rows = read_json(r, "the statements", buf_cstr(&sql));
    PQclear(PQexec(r->conn, "ROLLBACK"));
    return rows;
}

static uint64_t bytes_at(const json_t *rows, size_t index)
{
    return member_count(json_array_get(rows, index), "bytes");
}

static void keep_largest(json_t *largest, const json_t *tables)
{
    EACH_ITEM(tables, table) {
        size_t at = 0;

        while (at < json_array_size(largest) && bytes_at(largest, at) >= member_count(table, "bytes"))
            at++;
        json_array_insert(largest, at, table);
        json_array_remove(largest, TABLES_MAX);
    }
}

/* Whether the agent waits to see if this database's application can log in again. It would take our login for that. */
static bool awaits_login(const struct reading *r, const char *database)
{
    EACH_ITEM(r->errors, error) {
        if (member_flag(error, "awaits_login") && member_is(error, "database", database) &&
            member_is(error, "member", member_name(r->member)))
            return true;
    }
    return false;
}

/* Visits the databases from the largest down, until the next one is too small to matter. */
static json_t *read_tables(struct reading *r)
{
    json_auto_t *databases = read_json(r, "the databases' sizes", databases_sql);
    json_t *largest = json_is_array(databases) ? json_array() : json_null();

    for (size_t i = 0; bytes_at(databases, i) > bytes_at(largest, TABLES_MAX - 1); i++) {
        const char *name = member_text(json_array_get(databases, i), "name");
        json_auto_t *tables = NULL;
        char subject[2 * NAME_LEN];

        if (i == DATABASES_MAX) {
            json_array_append_new(r->notes, json_sprintf("The tables are those of the largest %d of %zu databases",
                                                         DATABASES_MAX, json_array_size(databases)));
            break;
        }
        if (awaits_login(r, name)) {
            json_array_append_new(r->notes,
                                  json_sprintf("The tables of database %s are left out while it refuses logins", name));
            continue;
        }
        snprintf(subject, sizeof(subject), "the tables of database %s", name);
        if (log_in(r, name))
            tables = read_json(r, subject, tables_sql);
        else
            note_error(r, subject);
        keep_largest(largest, tables);
    }
    return largest;
}

json_t *activity_read(const struct cli *cli, const struct api_member *member, const json_t *errors)
{
    json_auto_t *notes = json_array();
    struct reading r = {.cli = cli, .member = member, .errors = errors, .notes = notes};
    json_t *activity = NULL;

    if (log_in(&r, NULL)) {
        activity = json_pack("{s:s}", "member", member->name);
        read_problems(&r, activity);
        json_add(activity, "applications", read_json(&r, "the connections", applications_sql));
        json_add(activity, "waits", read_json(&r, "the locks", waits_sql));
        json_add(activity, "transactions", read_json(&r, "the transactions", transactions_sql));
        json_add(activity, "statements", read_statements(&r));
        json_add(activity, "tables", read_tables(&r));
        json_object_set(activity, "notes", notes);
    } else {
        (void)cli_error(cli, "cannot log in to %s: %s`pgquorum doctor` needs no session, and may name the cause",
                        member->name, PQerrorMessage(r.conn));
    }
    PQfinish(r.conn);
    return activity;
}
