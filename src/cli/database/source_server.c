/* Uses a running server as the source of `database import`: logs in, runs pg_dump, and later compares the row counts
 * and warns if the source went on writing. This file only reads there, and needs no superuser.
 *
 * No query names a user's table, because planning it would run the functions of its indexes with our login's rights. */

#include "import.h"

#include "cli/internal.h"
#include "cli/setup/account.h"
#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "cli/wait.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { DUMP_SHARE = 3 }; /* a compressed dump is seldom larger than a third of its database */

enum {
    BACKEND_END_MS = 3000,
    POLL_MS = 20,
};

#define POOLER_REFUSED "--follow does not work through a pooler, and SOURCE is one. Name PostgreSQL's own host and port"

bool source_is_server(const char *source)
{
    return strstr(source, "://") != NULL || (strchr(source, '=') != NULL && access(source, F_OK) != 0);
}

/* Logs in as the agent's operating system user, because pg_dump will do so too. It sends no application_name, which a
 * pooler would pass on to other clients. */
static void log_in(struct db *db, const char *uri, const char *password)
{
    const char *const *login = SQL_WORDS("connect_timeout", "20", "keepalives_idle", "5", "keepalives_interval", "5",
                                         "dbname", uri, "password", password);
    account_auto scope = {0};

    if (account_require(db->setup, &scope) == 0)
        db_attach(db, sql_connect_unpinned(login, true));
}

PGconn *source_connect(const char *conninfo, const char *keyword, const char *value)
{
    return sql_connect_unpinned(SQL_WORDS("dbname", conninfo, keyword, value), true);
}

/* Checks the URI's syntax without showing libpq's message, which would repeat the password. If there is a password,
 * `argument` is overwritten, because `ps` shows it as part of our command line. */
static void check_uri(struct setup *s, const char *argument)
{
    PQconninfoOption *options = PQconninfoParse(argument, NULL);

    if (options == NULL)
        db_fail(s, "SOURCE is not a valid connection string; expected " URI_FORM);
    for (const PQconninfoOption *o = options; o != NULL && o->keyword != NULL; o++) {
        if (same_text(o->keyword, "password") && o->val != NULL) {
            memset((char *)argument, 'x', strlen(argument));
            setup_warn(s, "your shell and sudo may show and record the password in SOURCE. If you leave it out, the "
                          "command asks for it");
        }
    }
    PQconninfoFree(options);
}

static uint64_t backend_of(struct db *db)
{
    result_auto *pid = DB_ROWS(db, "SELECT pg_catalog.pg_backend_pid()");

    return result_number(pid, 0, 0);
}

/* Refuses a pooler that lends a backend for less than a session. Our settings and pg_dump's would stay in the backends,
 * and break the application. Without such a pooler, each of two connections keeps a backend of its own. The turns are
 * uneven, because a pooler may hand out its backends in a circle. */
static void refuse_shared_backends(struct import *im, const char *uri, const char *password)
{
    static const char turns[] = "aabbabbbaaabaabbabab";
    struct db *first = &im->source.server;
    db_auto second = {.setup = im->setup, .purpose = "open a second connection to the source"};
    uint64_t first_pid = backend_of(first), second_pid;
    bool shared;

    if (db_failed(im->setup) || first_pid == (uint64_t)PQbackendPID(first->conn))
        return;
    log_in(&second, uri, password);
    second_pid = backend_of(&second);
    shared = first_pid == second_pid;
    for (const char *turn = turns; *turn != '\0' && !shared; turn++)
        shared = *turn == 'a' ? backend_of(first) != first_pid : backend_of(&second) != second_pid;
    if (shared) {
        db_fail(im->setup, "SOURCE is a pooler that shares its sessions, such as PgBouncer in transaction mode. A dump "
                           "through it would break the application's sessions. Name PostgreSQL's own host and port");
    }
}

PGresult *source_query(struct import *im, const char *sql)
{
    text_auto *schemas = json_dumps(im->excluded_schemas, 0), *extensions = json_dumps(im->excluded_extensions, 0);

    return DB_ROWS(&im->source.server, sql, schemas, extensions);
}

/* pg_dump must not read what is excluded, because the login often may not. In quotes, a name is no pattern. */
static void exclude_from_dump(struct import *im)
{
    result_auto *found = source_query(
        im, "SELECT '--exclude-schema=' || quoted, nspname FROM pg_namespace,"
            "  concat('\"', replace(nspname, '\"', '\"\"'), '\"') quoted WHERE nspname IN (SELECT json_object_keys($1))"
            " UNION ALL SELECT '--exclude-table=' || unnest(extconfig)::regclass, '' FROM pg_extension"
            "  WHERE extname IN (SELECT json_object_keys($2))");

    for (int i = 0; i < PQntuples(found); i++) {
        json_array_append_new(im->source.exclusions, json_string_nocheck(PQgetvalue(found, i, 0)));
        (void)is_excluded(im->excluded_schemas, PQgetvalue(found, i, 1));
    }
}

static void prepare_session(struct import *im)
{
    struct db *server = &im->source.server;

    DB_RUN(server, "SET search_path = pg_catalog");
    DB_RUN(server, "SET client_encoding = 'SQL_ASCII'");
    DB_RUN(server, "SELECT set_config(name, 'off', false) FROM pg_settings WHERE name IN ('row_security', 'jit')");
    DB_RUN(server, "SELECT set_config(name, 'pgquorum import', false) FROM pg_settings"
                   " WHERE name = 'application_name' AND setting = ''");
    if (db_failed(im->setup))
        return;
    sql_pin(server->conn, SESSION_REPLICATION); /* no time limits; the login's role and read-only default stay */
    exclude_from_dump(im);
}

void source_open_server(struct import *im, const char *argument)
{
    struct db *server = &im->source.server;
    json_auto_t *copy = json_string_nocheck(argument);
    const char *uri = json_string_value(copy);
    text_auto *password = NULL;
    result_auto *size = NULL;

    im->source.kind = SOURCE_SERVER;
    check_uri(im->setup, argument);
    if (db_failed(im->setup))
        return;
    log_in(server, uri, NULL);
    if (PQconnectionNeedsPassword(server->conn))
        password = cli_ask_secret(im->setup->cli, "Password at the source: ", im->setup->cli->io.err);
    if (password != NULL)
        log_in(server, uri, password);
    refuse_shared_backends(im, uri, password);
    meanings_read_source(im);
    prepare_session(im);
    size = DB_ROWS(server, "SELECT pg_database_size(current_database())");
    im->source.bytes = result_number(size, 0, 0);
}

static PGconn *connect_as_subscription(struct import *im, const char *replication)
{
    account_auto scope = {0};

    if (!account_enter(im->setup, &scope))
        return NULL;
    return source_connect(buf_cstr(&im->follow.conninfo), "replication", replication);
}

static void replace_password(struct buf *conninfo, const char *password)
{
    PQconninfoOption *options = PQconninfoParse(buf_cstr(conninfo), NULL);

    buf_clear(conninfo);
    for (const PQconninfoOption *o = options; o != NULL && o->keyword != NULL; o++)
        conninfo_append(conninfo, o->keyword, same_text(o->keyword, "password") ? password : o->val);
    PQconninfoFree(options);
}

/* libpq shows no SQLSTATE of a login, and the message may be in any language. */
PGconn *source_log_in_again(struct import *im, const char *replication)
{
    PGconn *conn = connect_as_subscription(im, replication);
    bool is_first_login = im->source.server.conn == NULL && !cli_flag(im->setup->cli, "follow");
    text_auto *password = NULL;

    if (PQstatus(conn) == CONNECTION_OK || !PQconnectionUsedPassword(conn) || !is_first_login)
        return conn;
    setup_say(im->setup, "The source refuses the import's login: %s", SQL_ERROR(conn));
    password = cli_ask_secret(im->setup->cli, "New password at the source: ", im->setup->cli->io.err);
    if (password == NULL || password[0] == '\0')
        return conn;
    PQfinish(conn);
    replace_password(&im->follow.conninfo, password);
    im->follow.has_new_password = true;
    return connect_as_subscription(im, replication);
}

void source_open_again(struct import *im)
{
    im->source.kind = SOURCE_SERVER;
    if (db_failed(im->setup))
        return;
    db_attach(&im->source.server, source_log_in_again(im, NULL));
    prepare_session(im);
}

PGconn *source_log_in_unpinned(struct import *im, const char *options)
{
    account_auto scope = {0};

    if (!account_enter(im->setup, &scope))
        return NULL;
    return source_connect(buf_cstr(&im->follow.conninfo), "options", options[0] != '\0' ? options : " ");
}

/* A proxy that only passes connections on has its own process IDs too, but its backends end with their clients. */
void source_refuse_pooler(struct import *im)
{
    struct wait wait = wait_begin(im->setup->cli, NULL, BACKEND_END_MS, POLL_MS);
    struct db *server = &im->source.server;
    db_auto second = {.setup = im->setup, .purpose = "open a second connection to the source"};
    uint64_t pid;

    if (backend_of(server) == (uint64_t)PQbackendPID(server->conn) || db_failed(im->setup))
        return;
    db_attach(&second, connect_as_subscription(im, NULL));
    if (PQstatus(second.conn) != CONNECTION_OK)
        db_fail(im->setup, "%s. " POOLER_REFUSED, SQL_ERROR(second.conn));
    pid = backend_of(&second);
    db_close(&second);
    wait_renew(&wait);
    while (DB_ANY(server, "SELECT FROM pg_stat_activity WHERE pid = $1", NUMBER_TEXT(pid))) {
        if (!wait_again(&wait))
            db_fail(im->setup, POOLER_REFUSED);
    }
}

/* A large object that is not ours fails with the server's own message. */
void source_check_rights(struct import *im)
{
    result_auto *denied = NULL;

    /* An older server lacks the functions. */
    if (im->source.kind != SOURCE_SERVER || PQserverVersion(im->source.server.conn) < 90500)
        return;
    denied =
        source_query(im, "SELECT c.oid::regclass, CASE WHEN has_table_privilege(c.oid, 'SELECT')"
                         "  AND has_schema_privilege(n.oid, 'USAGE') THEN 'row-level security hides its rows'"
                         "  ELSE 'permission denied' END, count(*) OVER ()" DUMPED_RELATIONS
                         " AND (NOT has_table_privilege(c.oid, 'SELECT') OR NOT has_schema_privilege(n.oid, 'USAGE')"
                         "  OR relrowsecurity AND row_security_active(c.oid)) ORDER BY c.oid LIMIT 1");
    if (PQntuples(denied) > 0) {
        db_fail(im->setup,
                "the login cannot read %s table(s) or sequence(s) at the source, such as %s: %s. Log in as "
                "a member of pg_read_all_data or of all owners; row-level security also needs BYPASSRLS. Or "
                "leave a schema out with --exclude-schema NAME",
                result_text(denied, 0, 2), result_text(denied, 0, 0), result_text(denied, 0, 1));
    }
    DB_RUN(&im->source.server, "SELECT count(lo_get(oid, 0, 0)) FROM pg_largeobject_metadata");
}

/* A digest's low bits depend only on the low bits of the text. In a sum, two changes would too often cancel out. */
static uint64_t digest_row(const char *row)
{
    uint64_t digest = digest_add(1, row);

    return (digest ^ digest >> 32) * UINT64_C(0x9e3779b97f4a7c15);
}

struct table_summary table_read(struct db *db, const char *table)
{
    return table_send(db, table, NULL);
}

/* COPY plans nothing. A failure of the receiver shows at the end of its COPY. */
struct table_summary table_send(struct db *db, const char *table, PGconn *to)
{
    buf_auto sql = {.max = STATEMENT_MAX};
    result_auto *begun = NULL, *ended = NULL;
    struct table_summary summary = {0};
    char *row;

    if (db_failed(db->setup))
        return summary;
    buf_printf(&sql, "COPY %s TO STDOUT", table);
    begun = DB_TRY(db, buf_cstr(&sql));
    if (PQresultStatus(begun) == PGRES_COPY_OUT) {
        for (int len = PQgetCopyData(db->conn, &row, 0); len > 0; len = PQgetCopyData(db->conn, &row, 0)) {
            if (to != NULL)
                (void)PQputCopyData(to, row, len);
            summary.rows++;
            summary.digest += digest_row(row);
            PQfreemem(row);
        }
        ended = PQgetResult(db->conn);
        PQclear(PQgetResult(db->conn));
    }
    if (!result_ok(ended))
        db_report(db);
    return summary;
}

/* Counts the rows of each table, by one narrow column so that little is sent. An extension's tables are skipped,
 * because a dump has only some of their rows. */
static void count_tables(struct import *im)
{
    result_auto *tables = source_query(
        im, "SELECT concat(c.oid::regclass, (SELECT format(' (%I)', attname) FROM pg_attribute a"
            "  WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped"
            "  AND coalesce(to_json(a)->>'attgenerated', '') = ''"
            "  ORDER BY attlen < 0, attlen, attnum LIMIT 1))" DUMPED_RELATIONS " AND relkind = 'r' AND e.oid IS NULL");

    for (int i = 0; i < PQntuples(tables); i++) {
        const char *table = PQgetvalue(tables, i, 0);
        uint64_t count = table_read(&im->source.server, table).rows;

        json_object_set_new_nocheck(im->source.row_counts, table, json_integer((json_int_t)count));
    }
}

/* A change of this query's result shows writes at the source. The snapshot is exact, but about the whole server. The
 * statistics are about this database, but lag by seconds. */
static const char activity_sql[] =
    "SELECT txid_current_snapshot(), sum(n_tup_ins + n_tup_upd + n_tup_del) FROM pg_stat_user_tables";

/* TRUNCATE, some forms of ALTER TABLE and tools such as pg_squeeze write a table anew, and an older snapshot then sees
 * it empty. The snapshot shows the file that each table had, and pg_relation_filenode() the one that it has. */
static void lock_tables(struct import *im)
{
    result_auto *lock =
        source_query(im, "SELECT 'LOCK TABLE ' || string_agg('ONLY ' || c.oid::regclass, ', ' ORDER BY c.oid) || ' IN "
                         "ACCESS SHARE MODE'" DUMPED_RELATIONS
                         " AND relkind = 'r' AND pg_relation_filenode(c.oid) IS NOT NULL HAVING count(*) > 0");
    result_auto *rewritten = NULL;

    if (PQntuples(lock) > 0)
        DB_RUN(&im->source.server, result_text(lock, 0, 0));
    rewritten = source_query(im, "SELECT format('%I.%I', nspname, relname)" DUMPED_RELATIONS " AND relkind = 'r'"
                                 " AND relfilenode IS DISTINCT FROM pg_relation_filenode(c.oid) LIMIT 1");
    if (PQntuples(rewritten) > 0) {
        db_fail(im->setup, "%s was rewritten or dropped at the source just as the copy began. Repeat the command",
                result_text(rewritten, 0, 0));
    }
}

void source_begin_snapshot(struct import *im, const char *exported)
{
    struct source *source = &im->source;
    result_auto *snapshot = NULL;
    char sql[2 * NAME_LEN];

    DB_RUN(&source->server, "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY");
    if (exported != NULL) {
        snprintf(sql, sizeof(sql), "SET TRANSACTION SNAPSHOT '%s'", exported);
        DB_RUN(&source->server, sql);
    }
    DB_RUN(&source->server, "SET LOCAL lock_timeout = '1min'");
    snapshot = DB_ROWS(&source->server, "SELECT pg_export_snapshot()");
    snprintf(source->snapshot, sizeof(source->snapshot), "%s", result_text(snapshot, 0, 0));
    lock_tables(im);
}

void source_dump(struct import *im)
{
    struct source *source = &im->source;
    const char *const dump[] = {
        PG_DUMP, "--format=directory", "--compress=1", "--no-sync", "--jobs", im->jobs, "--file", source->archive,
        NULL};
    json_auto_t *options = json_copy(source->exclusions);

    if (source->kind != SOURCE_SERVER)
        return;
    (void)temporary_path(im, ".", source->archive);
    if (!disk_has_room(im->directory, source->bytes / DUMP_SHARE))
        db_fail(im->setup, "%s has no room for the dump. " OTHER_TMPDIR, im->directory);
    if (db_failed(im->setup))
        return;
    setup_say(im->setup, "Dumping the %s to %s, with %s job(s).", im->only_checks ? "definitions" : "source",
              im->directory, im->jobs);
    if (import_follows(im))
        json_array_append_new(options, json_string("--no-blobs")); /* --finish brings them */
    else
        source_begin_snapshot(im, NULL);
    source->activity = DB_ROWS(&source->server, activity_sql);
    if (im->only_checks)
        json_array_append_new(options, json_string("--schema-only"));
    else
        count_tables(im);
    json_array_append_new(options, json_sprintf("--snapshot=%s", source->snapshot));
    (void)tool_wait(im, tool_start_with(im, dump, options, source->server.conn));
    DB_RUN(&source->server, "ROLLBACK");
}

void source_compare_rows(struct import *im)
{
    const json_t *counts = im->source.row_counts;
    uint64_t total = 0;

    EACH_KEY(counts, table) {
        uint64_t there = member_count(counts, table), here = table_read(&im->loader, table).rows;

        if (here != there)
            db_fail(im->setup, "%s has %" PRIu64 " rows at the source, but %" PRIu64 " here", table, there, here);
        total += here;
    }
    if (im->source.kind != SOURCE_SERVER || db_failed(im->setup))
        return;
    setup_say(im->setup, "Each of the %zu table(s) has as many rows as at the source: %" PRIu64 " in all.",
              json_object_size(counts), total);
    json_object_set_new(im->setup->result, "rows", json_integer((json_int_t)total));
}

void source_warn_of_writes(struct import *im)
{
    const PGresult *before = im->source.activity;
    result_auto *now = DB_TRY(&im->source.server, activity_sql);
    const char *news;

    if (before == NULL || same_text(result_text(before, 0, 0), result_text(now, 0, 0)))
        return;
    if (!result_ok(now))
        news = "it is unknown whether the source went on writing";
    else if (same_text(result_text(before, 0, 1), result_text(now, 0, 1)))
        news = "the source's server went on writing, though perhaps not to this database's tables";
    else
        news = "the source went on writing";
    setup_warn(im->setup,
               "%s. Changes since the dump began are not here. To get them, stop the application, drop "
               "the database %s here, and import again",
               news, im->name);
}
