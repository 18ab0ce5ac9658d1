/* Loads the dump for `database import`, as an unprivileged temporary role (the loader; see import.h). Each statement is
 * run, postponed, left out or refused, according to its kind (statement.h). Of an archive, pg_restore loads the rows
 * and indexes in parallel, and prints the rest as a script for us to run. */

#include "import.h"

#include "cli/client/statement.h"
#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/sql_script.h"

#include <assert.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>

/* ---- statements ---- */

bool load_has_state(const PGresult *result, const char *state)
{
    return same_text(PQresultErrorField(result, PG_DIAG_SQLSTATE), state);
}

void load_report_failure(struct import *im, const char *sql, const PGresult *result)
{
    const char *message = PQresultErrorField(result, PG_DIAG_MESSAGE_PRIMARY);
    const char *detail = PQresultErrorField(result, PG_DIAG_MESSAGE_DETAIL);

    if (detail != NULL && !db_failed(im->setup))
        setup_say(im->setup, "Detail of the error: %s", detail);
    db_fail(im->setup, "the dump fails at `%.*s`: %s%s", statement_shown_len(sql), sql,
            message != NULL ? message : PQerrorMessage(im->loader.conn),
            load_has_state(result, "42501") ? ". " NO_SUPERUSER : "");
}

/* The first lines make psql read the statements as we did, whatever the database's settings are. */
void leave_out(struct import *im, const char *sql)
{
    setup_say(im->setup, "    left out: %.*s", statement_shown_len(sql), sql);
    if (im->left_out.len == 0) {
        buf_printf(&im->left_out, "SET client_encoding = '%s';\nSET standard_conforming_strings = on;\n",
                   pg_encoding_to_char(PQclientEncoding(im->loader.conn)));
    }
    buf_printf(cron_is_named(im, sql) ? &im->left_for_cron : &im->left_out, "%s\n", sql);
}

/* Inside the dump's own transaction, an error also undoes its other statements. A lost session is not idle either. */
static bool is_idle(const struct import *im)
{
    return PQtransactionStatus(im->loader.conn) == PQTRANS_IDLE;
}

static bool survives_errors(const struct import *im)
{
    return is_idle(im) || (im->follow.is_bringing && PQtransactionStatus(im->loader.conn) == PQTRANS_INTRANS);
}

PGresult *load_try(struct import *im, const char *sql)
{
    PGresult *result;

    if (!im->follow.is_bringing)
        return DB_TRY(&im->loader, sql);
    DB_RUN(&im->loader, "SAVEPOINT statement");
    result = DB_TRY(&im->loader, sql);
    if (!result_ok(result))
        DB_RUN(&im->loader, "ROLLBACK TO statement");
    DB_RUN(&im->loader, "RELEASE statement");
    return result;
}

/* For a GRANT or REVOKE without the right to it, the server only warns. */
static void note_refusal(void *refused, const PGresult *notice)
{
    if (refused != NULL && (load_has_state(notice, "01006") || load_has_state(notice, "01007")))
        *(bool *)refused = true;
}

static bool run_if_allowed(struct import *im, const char *sql, bool may_fail)
{
    /* A right is missing, or an object, function, table or schema; a setting's value is invalid or unsupported
     * here; two roles of the source have become one, which can have an object only once. */
    static const char *const tolerated[] = {"42501", "42704", "42883", "42P01", "3F000",
                                            "22023", "0A000", "42710", NULL};
    result_auto *result = NULL;
    bool refused = false;
    const char *state;

    if (db_failed(im->setup))
        return true;
    PQsetNoticeReceiver(im->loader.conn, note_refusal, &refused);
    result = load_try(im, sql);
    PQsetNoticeReceiver(im->loader.conn, note_refusal, NULL);
    state = PQresultErrorField(result, PG_DIAG_SQLSTATE);
    if (may_fail && state != NULL && text_listed(tolerated, state))
        return false;
    if (!result_ok(result))
        load_report_failure(im, sql, result);
    return !refused;
}

bool load_if_allowed(struct import *im, const char *sql)
{
    return run_if_allowed(im, sql, survives_errors(im));
}

bool load_on_trial(struct import *im, const char *sql)
{
    buf_auto renamed = {.max = STATEMENT_MAX};
    bool idle = is_idle(im), may_fail = survives_errors(im), allowed;

    statement_rename(sql, roles_map_to_loader, im, &renamed);
    DB_RUN(&im->loader, idle ? "BEGIN" : "SAVEPOINT trial");
    allowed = run_if_allowed(im, buf_cstr(&renamed), may_fail);
    DB_RUN(&im->loader, idle ? "ROLLBACK" : "ROLLBACK TO trial");
    if (!idle)
        DB_RUN(&im->loader, "RELEASE trial");
    return allowed;
}

/* An index or a view's contents can be computed later, so a failure does not cost the whole import. A full disk
 * (53100) does. */
void leave_out_failed(struct import *im, const char *sql, const PGresult *result)
{
    if (!survives_errors(im) || load_has_state(result, "53100") || db_failed(im->setup)) {
        load_report_failure(im, sql, result);
        return;
    }
    leave_out(im, sql);
    setup_warn(im->setup, "`%.*s` fails, and is left out: %s", statement_shown_len(sql), sql,
               PQresultErrorField(result, PG_DIAG_MESSAGE_PRIMARY));
}

static PGresult *copy_rows(struct script *script, PGconn *conn)
{
    PGresult *result;

    for (size_t len = script_next_row(script); len > 0; len = script_next_row(script)) {
        if (!script->import->only_checks && PQputCopyData(conn, script->line, (int)len) != 1)
            return NULL;
    }
    if (db_failed(script->import->setup) || PQputCopyEnd(conn, NULL) != 1)
        return NULL;
    result = PQgetResult(conn);
    PQclear(PQgetResult(conn));
    return result;
}

/* Whether the statement has failed for lack of a table or sequence that belongs to an excluded extension. The dump
 * creates all its others. */
static bool fills_excluded_extension(struct import *im, const char *sql, const PGresult *result)
{
    return im->contents.has_excluded_extension && is_idle(im) &&
           (load_has_state(result, "42P01") || load_has_state(result, "3F000")) &&
           (statement_kind(sql) == STATEMENT_ROWS || sql_begins(sql, "SELECT pg_catalog.setval"));
}

static void handle_failure(struct script *script, const char *sql, const PGresult *result)
{
    struct import *im = script->import;
    enum statement_kind kind = statement_kind(sql);

    if (script->repeats && load_has_state(result, "42P07")) /* pg_restore has built this index */
        return;
    if (kind == STATEMENT_INDEX || kind == STATEMENT_REFRESH)
        leave_out_failed(im, sql, result);
    else
        load_report_failure(im, sql, result);
}

static void run_statement(struct script *script, const char *sql)
{
    struct import *im = script->import;
    result_auto *result = load_try(im, sql);

    if (PQresultStatus(result) == PGRES_COPY_IN) {
        PQclear(result);
        result = copy_rows(script, im->loader.conn);
    } else if (fills_excluded_extension(im, sql, result)) {
        script_skip_rows(script, sql);
        return;
    }
    if (!result_ok(result))
        handle_failure(script, sql, result);
    else if (!pg_valid_server_encoding_id(PQclientEncoding(im->loader.conn))) /* see sql_script.h */
        db_fail(im->setup, "a dump in this encoding cannot be read; make it again with `pg_dump --encoding=UTF8`");
}

/* ---- extensions ---- */

/* The loader may add rows to the tables whose contents pg_dump writes, such as PostGIS's spatial_ref_sys. It gets
 * the extensions' schemas, those that a script has made for users, such as tiger_data, and before PostgreSQL 15 also
 * public.
 *
 * It must not own them earlier. A script's GRANT would store the loader in pg_init_privs for good, and later dumps and
 * upgrades would name a role that does not exist. */
static const char extension_grants_sql[] =
    "SELECT format('GRANT %s ON %s TO %I', CASE relkind WHEN 'S' THEN 'UPDATE' ELSE 'SELECT, INSERT' END,"
    "  c.oid::regclass, current_database()) FROM pg_extension JOIN pg_class c ON c.oid = ANY (extconfig)"
    " UNION ALL SELECT format('GRANT USAGE ON FOREIGN DATA WRAPPER %I TO %I', fdwname, current_database())"
    "  FROM pg_foreign_data_wrapper"
    " UNION ALL SELECT format('ALTER SCHEMA %I OWNER TO %I', nspname, current_database()) FROM pg_namespace n"
    "  WHERE (oid >= 16384 OR nspname = 'public' AND nspowner = 10) AND nspname !~ '^pg_' AND NOT EXISTS ("
    "  SELECT FROM pg_depend WHERE classid = n.tableoid AND objid = n.oid AND deptype = 'e')";

/* Some scripts, such as postgis_topology's, go back to the search_path with which the session began, and even store it
 * in the database. So this session begins with the default one, and the schemas of the required extensions. */
static void open_for_extension(struct import *im, struct db *db, const char *name)
{
    result_auto *settings =
        DB_ROWS(&im->superuser,
                ("SELECT 'synchronous_commit', 'off' UNION ALL SELECT 'search_path',"
                 "  concat_ws(', ', '\"$user\", public', string_agg(DISTINCT extnamespace::regnamespace::text, ', '))"
                 " FROM pg_extension WHERE extnamespace::regnamespace::text NOT IN ('public', 'pg_catalog')"
                 " AND extname IN (SELECT unnest(requires) FROM pg_available_extension_versions WHERE name = $1)"),
                name);

    import_open_again(db, &im->superuser, im->stage, settings);
}

/* An extension's script looks up names in its schema, so it would call a function that the dump had put there. */
void load_extensions(struct import *im)
{
    assert(!im->created_any);
    EACH_PAIR(im->contents.extension_schemas, name, value) {
        db_auto db = {.setup = im->setup, .purpose = "create the extension"};
        const char *schema = json_string_value(value);

        if (same_text(name, "pg_cron")) {
            cron_create_tables(im);
            continue;
        }
        if (!db_failed(im->setup))
            setup_say(im->setup, "    creating the extension %s", name);
        DB_EXECUTE(&im->superuser,
                   ("SELECT format('CREATE SCHEMA %I AUTHORIZATION %I', $1::text, pg_get_userbyid(10))"
                    " WHERE to_regnamespace(quote_ident($1)) IS NULL"),
                   schema);
        open_for_extension(im, &db, name);
        extension_create(&db, name, schema);
    }
    DB_EXECUTE(&im->superuser, extension_grants_sql);
}

/* load_extensions may have created it. */
static void load_schema(struct script *script, const char *sql)
{
    buf_auto unless_there = {.max = STATEMENT_MAX};

    (void)sql_take(&sql, "CREATE SCHEMA");
    buf_printf(&unless_there, "CREATE SCHEMA IF NOT EXISTS%s", sql);
    run_statement(script, buf_cstr(&unless_there));
}

/* ---- scripts ---- */

static bool next_custom_setting(struct import *im, const char *sql, struct routine_setting *setting)
{
    while (statement_next_setting(sql, setting)) {
        if (strchr(setting->name, '.') != NULL &&
            !DB_ANY(&im->control, "SELECT FROM pg_settings WHERE name = $1", setting->name))
            return true;
    }
    return false;
}

static void add_setting_to_newest_routine(struct import *im, const struct routine_setting *setting)
{
    DB_RUN(&im->superuser, "SELECT set_config('client_encoding', $1, false)",
           pg_encoding_to_char(PQclientEncoding(im->loader.conn)));
    DB_EXECUTE(&im->superuser,
               ("SELECT format('ALTER ROUTINE %s SET %I TO %L', oid::regprocedure, $2::text, $3::text) FROM pg_proc"
                " WHERE proowner = $1::regrole ORDER BY age(xmin) LIMIT 1"),
               im->stage, setting->name, setting->value);
    DB_RUN(&im->superuser, "SET client_encoding = 'SQL_ASCII'");
}

/* Only a superuser may give a function a parameter that the server does not know, such as app.tenant. So the loader
 * creates the function without those, and the superuser adds them. The function gains no right by that, because the
 * server checks at each call whether the current user may set the parameter. */
static void load_definition(struct script *script, const char *sql)
{
    struct import *im = script->import;
    struct routine_setting removed = {0}, added = {0};
    buf_auto without = {.max = STATEMENT_MAX};
    const char *rest = sql;

    if (!is_idle(im)) { /* the superuser would not see the function */
        run_statement(script, sql);
        return;
    }
    while (next_custom_setting(im, sql, &removed)) {
        buf_append(&without, rest, (size_t)(removed.start - rest));
        rest = removed.end;
    }
    buf_append(&without, rest, strlen(rest));
    run_statement(script, without.failed ? sql : buf_cstr(&without));
    while (next_custom_setting(im, sql, &added))
        add_setting_to_newest_routine(im, &added);
    if (sql_begins(sql, "CREATE TEXT SEARCH CONFIGURATION")) /* default_text_search_config may name it */
        meanings_apply(im);
}

/* pg_dump --clean begins by removing objects, which a new database does not have. */
static bool only_cleans(const struct import *im, const char *sql)
{
    static const char *const removals[] = {"DROP", "ALTER", "CREATE OR REPLACE VIEW", "SELECT pg_catalog.lo_unlink"};

    return !im->created_any && ANY_OF(removals, LENGTH_OF(removals), words, sql_begins(sql, *words));
}

/* In a check all roles are the loader, which can have only one mapping for a server. */
static void load_user_mapping(struct import *im, const char *sql)
{
    buf_auto renamed = {.max = STATEMENT_MAX};

    statement_rename(sql, roles_map, im, &renamed);
    if (im->only_checks ? !load_on_trial(im, sql) : !load_if_allowed(im, buf_cstr(&renamed)))
        leave_out(im, im->only_checks ? sql : buf_cstr(&renamed));
}

static void load_statement(struct script *script, const char *sql)
{
    struct import *im = script->import;
    enum statement_kind kind = statement_kind(sql);
    buf_auto renamed = {.max = STATEMENT_MAX};

    if (kind == STATEMENT_GRANTOR || kind == STATEMENT_GRANTOR_END) {
        im->has_grantor = kind == STATEMENT_GRANTOR;
    } else if (im->has_grantor && kind != STATEMENT_PRIVILEGE) {
        db_fail(im->setup, "this dump changes its user; make it again without --use-set-session-authorization and "
                           "--disable-triggers");
        return;
    }
    if ((kind == STATEMENT_ORDINARY || kind == STATEMENT_OPTIONAL) && script->awaits_end && only_cleans(im, sql))
        return;
    im->created_any |= sql_begins(sql, "CREATE");
    switch (kind) {
    case STATEMENT_IGNORED:
    case STATEMENT_DATABASE:
    case STATEMENT_DATABASE_OWNER:
    case STATEMENT_TABLESPACE:
    case STATEMENT_EXTENSION:
        break;
    case STATEMENT_OF_SERVER:
        db_fail(im->setup, NOT_ONE_DATABASE);
        break;
    case STATEMENT_FORCES_ROWS:
        json_array_append_new(im->forced, json_string_nocheck(sql));
        break;
    case STATEMENT_USER_MAPPING:
        load_user_mapping(im, sql);
        break;
    case STATEMENT_POLICY:
        statement_rename(sql, roles_map, im, &renamed);
        run_statement(script, buf_cstr(&renamed));
        break;
    case STATEMENT_OPTIONAL:
    case STATEMENT_LEFT_OUT:
        if (kind == STATEMENT_LEFT_OUT || !load_if_allowed(im, sql))
            leave_out(im, sql);
        break;
    case STATEMENT_OWNER:
    case STATEMENT_PRIVILEGE:
    case STATEMENT_ROLE_SETTING:
    case STATEMENT_GRANTOR:
    case STATEMENT_GRANTOR_END:
        json_array_append_new(im->postponed, json_string_nocheck(sql));
        break;
    case STATEMENT_ORDINARY:
        load_definition(script, sql);
        break;
    case STATEMENT_SCHEMA:
        load_schema(script, sql);
        break;
    case STATEMENT_INDEX:
        run_statement(script, sql);
        break;
    case STATEMENT_REFRESH:
    case STATEMENT_ROWS:
        if (!im->only_checks || sql_begins(sql, "COPY")) /* a check copies no row, but tries the right to */
            run_statement(script, sql);
        break;
    }
}

void load_one(struct import *im, const char *sql)
{
    assert(statement_kind(sql) != STATEMENT_ROWS);
    if (!db_failed(im->setup))
        load_statement(&(struct script){.import = im}, sql);
}

uint64_t load_script(struct import *im, struct tool tool, bool repeats)
{
    script_auto script = script_open(im, tool);

    script.repeats = repeats;
    DB_RUN(&im->loader, "SET search_path = public"); /* for a script that sets none */
    for (const char *sql = script_next(&script); sql != NULL; sql = script_next(&script))
        load_statement(&script, sql);
    if (!is_idle(im))
        db_fail(im->setup, "the dump is incomplete: it ends inside a transaction");
    return script.digest;
}

void load_forced_security(struct import *im)
{
    EACH_ITEM(im->forced, sql)
        DB_RUN(&im->loader, json_string_value(sql));
}

/* ---- archives ---- */

/* An archive is loaded in these parts. We run the first and the last as scripts, and pg_restore the others. */
enum part {
    PART_BEFORE,
    PART_ROWS,
    PART_INDEXES,
    PART_FOREIGN_KEYS,
    PART_AFTER,
    PARTS,
};

struct division {
    json_t *tables; /* as keys, what follows "TABLE " in an entry */
    bool past_definitions, rest_is_serial;
    char lists[PARTS][PG_PATH_LEN]; /* files for pg_restore --use-list */
};

/* A line reads "ID; CATALOG OID KIND SCHEMA NAME OWNER". Only an entry of rows has the catalog 0; others that begin
 * alike are in a schema named DATA. Rows of a table that the dump does not create belong to an extension.
 *
 * pg_dump postpones a materialized view or function that relies on a primary key. Later indexes may need it, so they
 * stay behind it. */
static enum part choose_part(struct division *d, const char *line)
{
    static const char *const postponed[] = {"MATERIALIZED VIEW ", "FUNCTION ", NULL};
    const char *kind = line + strspn(line, "0123456789; ");
    bool rows = starts_with(kind, "TABLE DATA ") && starts_with(line + strcspn(line, ";"), "; 0 ");
    enum part part;

    if (rows && json_object_get(d->tables, kind + strlen("TABLE DATA ")) == NULL)
        return PART_BEFORE;
    if (!rows && starts_with(kind, "TABLE "))
        json_object_set_new_nocheck(d->tables, kind + strlen("TABLE "), json_true());
    d->rest_is_serial |= d->past_definitions && starts_with_any(kind, postponed);
    if (rows || starts_with(kind, "CONSTRAINT "))
        part = PART_ROWS;
    else if (starts_with(kind, "INDEX "))
        part = PART_INDEXES;
    else if (starts_with(kind, "FK CONSTRAINT "))
        part = PART_FOREIGN_KEYS;
    else
        return d->past_definitions ? PART_AFTER : PART_BEFORE;
    d->past_definitions = true;
    return d->rest_is_serial ? PART_AFTER : part;
}

static void store_list(struct import *im, enum part part, struct buf *list, char ret_path[PG_PATH_LEN])
{
    char name[NAME_LEN];
    FILE *stream;

    snprintf(name, sizeof(name), "part%d.list", (int)part);
    buf_printf(list, ";\n"); /* it must not be empty */
    (void)temporary_path(im, name, ret_path);
    stream = list->failed ? NULL : fmemopen(list->bytes, list->len, "r");
    if (stream == NULL) {
        db_fail(im->setup, "%s", err_text(ERR_NOMEM));
        return;
    }
    temporary_store(im, name, stream);
    fclose(stream);
}

static void divide_entries(struct import *im, struct division *d)
{
    const char *const list[] = {"pg_restore", "--list", "--create", im->source.archive, NULL};
    json_auto_t *exclusions = json_array();
    struct buf lists[PARTS];
    text_auto *line = NULL;
    struct tool tool;
    size_t size = 0;

    for (enum part part = 0; part < PARTS; part++)
        buf_init(&lists[part], STATEMENT_MAX);
    EACH_KEY(im->excluded_schemas, name)
        json_array_append_new(exclusions, json_sprintf("--exclude-schema=%s", name));
    tool = tool_start_with(im, list, exclusions, NULL);
    while (!db_failed(im->setup) && getline(&line, &size, tool.output) > 0)
        buf_printf(&lists[choose_part(d, line)], "%s", line);
    if (!db_failed(im->setup) && !feof(tool.output))
        db_fail(im->setup, "cannot list the dump: %s", strerror(errno));
    tool_finish(im, &tool);
    for (enum part part = 0; part < PARTS; part++) {
        store_list(im, part, &lists[part], d->lists[part]);
        buf_close(&lists[part]);
    }
}

static struct tool print_part(struct import *im, const char *list)
{
    return tool_start(im, (const char *[]){"pg_restore", "-f-", "--create", "-L", list, im->source.archive, NULL}, NULL,
                      -1);
}

static bool restore_part(struct import *im, const char *list, const char *jobs, bool may_fail)
{
    const char *const restore[] = {
        "pg_restore", "--no-password", "--no-owner", "--no-tablespaces", "-L", list, "--jobs",
        jobs,         "--dbname",      im->stage,    im->source.archive, NULL};
    json_auto_t *options = json_array();
    struct tool tool;

    if (!may_fail)
        json_array_append_new(options, json_string("--exit-on-error"));
    if (im->only_checks)
        json_array_append_new(options, json_string("--schema-only"));
    tool = tool_start_with(im, restore, options, im->loader.conn);
    tool.may_fail = may_fail;
    return tool_wait(im, tool);
}

/* If pg_restore cannot build an index, we repeat them all as a script, to learn which it is and whether it may be
 * left out. */
static void load_archive(struct import *im, const char *jobs)
{
    json_auto_t *tables = json_object();
    struct division d = {.tables = tables};

    divide_entries(im, &d);
    (void)load_script(im, print_part(im, d.lists[PART_BEFORE]), false);
    (void)restore_part(im, d.lists[PART_ROWS], jobs, false);
    if (!restore_part(im, d.lists[PART_INDEXES], jobs, true))
        (void)load_script(im, print_part(im, d.lists[PART_INDEXES]), true);
    (void)restore_part(im, d.lists[PART_FOREIGN_KEYS], jobs, false);
    (void)load_script(im, print_part(im, d.lists[PART_AFTER]), false);
}

void load_dump(struct import *im)
{
    const char *jobs = im->source.kind == SOURCE_PLAIN || im->source.serial ? "1" : im->jobs;

    setup_say(im->setup, "Loading%s, with %s job(s).", im->only_checks ? " the definitions as a test" : "", jobs);
    if (im->source.kind == SOURCE_PLAIN)
        (void)load_script(im, source_read_file(im), false);
    else
        load_archive(im, jobs);
}
