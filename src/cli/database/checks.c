/* The checks of a database import. They read from the dump which roles, locales and extensions it needs, and ask
 * whether every member has those locales and extensions, and enough disk space. Any member may have to serve the
 * database after a failover. */

#include "import.h"

#include "cli/client/room.h"
#include "cli/client/statement.h"
#include "cli/internal.h"
#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "cli/wait.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/pgdata/sql_script.h"

#include <stdio.h>
#include <string.h>

enum {
    VALUE_LEN = 4096,
    ASK_MS = 20000,
    ASK_PAUSE_MS = 500,
};

/* ---- the dump ---- */

static void need_locale(json_t *locales, const char *locale, const char *whose)
{
    if (locale[0] != '\0' && !same_text(locale, "C") && !same_text(locale, "POSIX"))
        json_add_text(locales, locale, whose);
}

/* The options that define a locale, from a list of NAME = VALUE. Every version knows LC_COLLATE and LC_CTYPE. */
static json_t *read_options(const char *at)
{
    static const char *const wanted[] = {"encoding",        "lc_collate",     "lc_ctype",
                                         "locale_provider", "provider",       "icu_locale",
                                         "icu_rules",       "builtin_locale", NULL};
    char key[NAME_LEN], value[VALUE_LEN];
    json_t *options = json_object();

    while (sql_take_name(&at, key) && sql_take(&at, "=") && sql_take_value(&at, value, sizeof(value))) {
        if (same_text(key, "locale")) {
            json_add_text(options, "lc_collate", value);
            json_add_text(options, "lc_ctype", value);
        } else if (text_listed(wanted, key) && !same_text(value, "libc")) {
            json_add_text(options, key, value);
        }
        (void)sql_take(&at, ",");
    }
    return options;
}

static void read_own_collation(struct contents *contents, const char *sql)
{
    json_auto_t *options = sql_take_through(&sql, "(") ? read_options(sql) : NULL;

    if (json_given(options, "provider") == NULL) {
        need_locale(contents->locales, member_text(options, "lc_collate"), "a collation");
        need_locale(contents->locales, member_text(options, "lc_ctype"), "a collation");
    }
}

/* PostgreSQL names the C library's collations after their locales, such as de_DE.utf8, and also without the encoding.
 * Its own and ICU's have no territory in this form. */
static void read_system_collations(struct contents *contents, const char *at)
{
    char schema[NAME_LEN], name[NAME_LEN], locale[2 * NAME_LEN];

    while (sql_next(&at).len > 0) {
        const char *territory;

        if (!sql_take(&at, "COLLATE") || !sql_take_name(&at, schema) || !same_text(schema, "pg_catalog") ||
            !sql_take(&at, ".") || !sql_take_name(&at, name))
            continue;
        territory = strchr(name, '_');
        if (territory == NULL || territory[1] < 'A' || territory[1] > 'Z')
            continue;
        snprintf(locale, sizeof(locale), "%s", name);
        if (strpbrk(name, ".@") == NULL && !starts_with(member_text(contents->options, "encoding"), "LATIN"))
            text_append(locale, sizeof(locale), ".UTF-8");
        need_locale(contents->locales, locale, "a collation");
        contents->has_system_collations = true;
    }
}

static void count_table(json_t *owners, const char *owner)
{
    json_add(owners, owner, json_integer((json_int_t)member_count(owners, owner) + 1));
}

static const char *note_role(void *roles, enum name_use use, const char *name)
{
    if (use != NAME_DATABASE && !member_flag(roles, name))
        json_object_set_new_nocheck(roles, name, json_boolean(use == NAME_ACTOR));
    return name;
}

static void read_extension(struct import *im, const char *sql)
{
    char name[NAME_LEN], schema[NAME_LEN];

    statement_extension(sql, name, schema);
    if (is_excluded(im->excluded_extensions, name) || is_excluded(im->excluded_schemas, schema)) {
        setup_say(im->setup, "    excluding the extension %s", name);
        im->contents.has_excluded_extension = true;
    } else if (name[0] == '\0' || !utf8_valid(name)) {
        db_fail(im->setup, "the dump has `%.*s`, which names no extension", statement_shown_len(sql), sql);
    } else if (!member_flag(im->contents.extensions, name)) {
        json_add_true(im->contents.extensions, name, true);
        json_add(im->contents.extension_schemas, name, json_string_nocheck(schema));
    }
}

static void read_statement(struct import *im, const char *sql)
{
    struct contents *contents = &im->contents;
    char name[NAME_LEN];
    buf_auto unchanged = {.max = STATEMENT_MAX};

    statement_rename(sql, note_role, contents->roles, &unchanged);
    switch (statement_kind(sql)) {
    case STATEMENT_DATABASE:
        if (sql_take(&sql, "CREATE DATABASE") && sql_take_name(&sql, contents->name) && sql_take(&sql, "WITH"))
            json_replace(&contents->options, read_options(sql));
        break;
    case STATEMENT_DATABASE_OWNER:
        (void)sql_take_through(&sql, "OWNER TO");
        (void)sql_take_name(&sql, contents->owner);
        break;
    case STATEMENT_OWNER:
        if (sql_begins(sql, "ALTER TABLE") && sql_take_through(&sql, "OWNER TO") && sql_take_name(&sql, name))
            count_table(contents->table_owners, name);
        break;
    case STATEMENT_EXTENSION:
        read_extension(im, sql);
        break;
    case STATEMENT_PRIVILEGE:
        meanings_read_statement(im, sql);
        break;
    case STATEMENT_TABLESPACE:
        contents->has_tablespaces |= !sql_has(sql, "''");
        break;
    case STATEMENT_OF_SERVER:
        db_fail(im->setup, NOT_ONE_DATABASE);
        break;
    default:
        contents->is_sql_ascii |= sql_begins(sql, "SET client_encoding = 'SQL_ASCII'");
        contents->has_row_security |= sql_has(sql, "ENABLE ROW LEVEL SECURITY");
        if (sql_begins(sql, "CREATE COLLATION"))
            read_own_collation(contents, sql);
        read_system_collations(contents, sql);
    }
}

/* Refuses a source server that is newer than this cluster, as pg_dump would. A newer dump file gets only a warning,
 * since it often loads and is the only way to an older version. */
static void check_version(struct import *im, unsigned theirs)
{
    unsigned ours = (unsigned)PQserverVersion(im->control.conn) / 10000;

    if (theirs <= ours)
        return;
    if (im->source.kind == SOURCE_SERVER) {
        db_fail(im->setup,
                "the source has PostgreSQL %u, but this cluster has %u. Install the newer one on every "
                "member, and run `sudo pgquorum upgrade --to %u` first",
                theirs, ours, theirs);
    } else {
        setup_warn(im->setup,
                   "the dump is from PostgreSQL %u, but this cluster has %u. If it does not load, run "
                   "`sudo pgquorum upgrade --to %u` first",
                   theirs, ours, theirs);
    }
}

static struct tool start_definitions(struct import *im)
{
    const struct source *source = &im->source;
    const char *const dump[] = {PG_DUMP, "--create", "--schema-only", NULL};
    const char *const restore[] = {"pg_restore", "--create", "--schema-only", "-f-", source->archive, NULL};
    const char *const whole[] = {"pg_restore", "--create", "-f-", source->archive, NULL};

    if (source->kind == SOURCE_PLAIN)
        return source_read_file(im);
    if (source->kind == SOURCE_ARCHIVE) /* a check loads no rows, so here it finds out whether they can be read */
        return tool_start(im, im->only_checks ? whole : restore, NULL, -1);
    check_version(im, (unsigned)PQserverVersion(source->server.conn) / 10000);
    return tool_start_with(im, dump, source->exclusions, source->server.conn);
}

/* A mistyped name must not pass, because what it should exclude would arrive. */
static void check_excluded(struct import *im, const json_t *excluded, const char *kind)
{
    EACH_KEY(excluded, name) {
        if (!member_flag(excluded, name))
            db_fail(im->setup, "--exclude-%s: the source has no %s %s", kind, kind, name);
    }
}

void contents_read(struct import *im)
{
    script_auto script = script_open(im, start_definitions(im));
    const char *chosen = cli_text(im->setup->cli, "source-dbname");
    bool creates = false;

    setup_say(im->setup, "Reading the definitions.");
    for (const char *sql = script_next(&script); sql != NULL; sql = script_next(&script)) {
        creates |= sql_begins(sql, "CREATE");
        if (statement_kind(sql) != STATEMENT_ROWS)
            read_statement(im, sql);
        script_skip_rows(&script, sql);
    }
    if (chosen != NULL && !script.of_server)
        db_fail(im->setup, "--source-dbname is only for a file of pg_dumpall");
    if (chosen != NULL && !creates)
        db_fail(im->setup, "this file has no database %s, or none with objects", chosen);
    if (chosen != NULL)
        snprintf(im->contents.name, sizeof(im->contents.name), "%s", chosen);
    if (!creates)
        db_fail(im->setup, "this file creates no object; an import needs a dump with the tables' definitions");
    check_excluded(im, im->excluded_schemas, "schema");
    check_excluded(im, im->excluded_extensions, "extension");
    check_version(im, script.major);
    if (im->contents.is_sql_ascii && json_given(im->contents.options, "encoding") == NULL) {
        setup_warn(im->setup, "the dump's encoding is SQL_ASCII, so its text may be in any. The database gets that "
                              "encoding too, and the locale C unless you choose one with --locale");
        json_replace(&im->contents.options,
                     json_pack("{s:s, s:s, s:s}", "encoding", "SQL_ASCII", "lc_collate", "C", "lc_ctype", "C"));
    }
    if (script.has_crlf)
        setup_warn(im->setup, "the dump's lines end with CR LF, as on Windows. Each is read as LF, also in a string");
    if (im->contents.has_tablespaces)
        setup_warn(im->setup, "the source uses tablespaces; here, everything goes to the default one");
}

void contents_choose_locale(struct import *im)
{
    const char *chosen = cli_text(im->setup->cli, "locale");
    struct contents *contents = &im->contents;

    if (chosen != NULL) {
        json_replace(&contents->options, json_pack("{s:O*}", "encoding", json_given(contents->options, "encoding")));
        json_add_text(contents->options, "lc_collate", chosen);
        json_add_text(contents->options, "lc_ctype", chosen);
    }
    if (json_object_size(contents->options) == 0) {
        setup_say(im->setup, "The dump names no locale, so the database gets the cluster's. --locale chooses another.");
        return;
    }
    if (json_given(contents->options, "locale_provider") == NULL && PQserverVersion(im->control.conn) >= 150000)
        json_add_text(contents->options, "locale_provider", "libc");
    need_locale(contents->locales, member_text(contents->options, "lc_collate"), "the database");
    need_locale(contents->locales, member_text(contents->options, "lc_ctype"), "the database");
    EACH_PAIR(im->source.settings, name, setting) {
        if (chosen == NULL && text_listed(SQL_WORDS("lc_monetary", "lc_numeric", "lc_time"), name))
            need_locale(contents->locales, member_text(setting, "value"), name);
    }
}

/* ---- the members ---- */

/* Asks a member which of the needs it cannot meet; NULL without an answer. A member that is down must not prevent an
 * import, and checks itself when it returns. */
static json_t *unmet_needs(struct setup *s, const struct api_member *member, const char *needs)
{
    struct wait wait = wait_begin(s->cli, "a member to check its locales and extensions", ASK_MS, ASK_PAUSE_MS);
    char base[URL_LEN];

    do {
        call_auto call = {0};

        if (db_failed(s) || !member_base(member, base))
            break;
        if (!cli_call(s->cli, base, "POST", "/check-needs", needs, CLI_CALL_MS, &call))
            break;
        if (call.status == 200)
            return json_from_text(buf_cstr(&call.answer));
        if (call.status != 503 && call.status != 429) /* its PostgreSQL has just started, or another check runs */
            break;
    } while (wait_again(&wait));
    setup_warn(s,
               "the locales and extensions of %s were not checked, because it does not answer. Run "
               "`pgquorum doctor` when it is back",
               member->name);
    return NULL;
}

static void check_cron(struct import *im)
{
    if (json_given(im->contents.extensions, "pg_cron") != NULL &&
        !DB_ANY(&im->control,
                "SELECT FROM pg_settings WHERE name = 'cron.database_name'"
                " AND (setting = $1 OR setting IN (SELECT datname FROM pg_database))",
                im->name)) {
        db_fail(im->setup, "the database uses pg_cron, which this cluster does not run. Set it up as the manual's "
                           "operate/extensions.md shows, and repeat the command");
    }
}

/* `major` is the cluster's version of PostgreSQL, for the advice on extensions. */
static void check_needs(struct setup *s, const struct cluster *c, const json_t *needs, int major)
{
    text_auto *body = json_dumps(needs, 0);
    buf_auto text = {.max = STATEMENT_MAX};
    bool locales = false, extensions = false;

    EACH_OF(c->api.members, c->api.members_nr, member) {
        json_auto_t *answer = member->role == API_WITNESS ? NULL : unmet_needs(s, member, body);

        EACH_ITEM(json_object_get(answer, "unmet"), need) {
            buf_printf(&text, "    %s: %s\n", member->name, member_text(need, "error"));
            locales |= member_is(need, "kind", "locales");
            extensions |= member_is(need, "kind", "extensions");
        }
    }
    if (extensions) {
        buf_printf(&text,
                   "Install each extension's package on those hosts; `apt search postgresql-%d-` lists them. "
                   "Or leave one out with --exclude-extension NAME.\n",
                   major);
    }
    if (locales) {
        buf_printf(&text, "For a locale, install locales-all (RHEL: glibc-all-langpacks) on those hosts, and run `sudo "
                          "pgquorum restart --rolling`. Or give the database another sort order with --locale.\n");
    }
    if (text.len > 0)
        db_fail(s, "not every member has what the database needs:\n%s", buf_cstr(&text));
}

void check_members(struct import *im)
{
    json_auto_t *needs =
        json_pack("{s:O, s:O}", "locales", im->contents.locales, "extensions", im->contents.extensions);

    check_needs(im->setup, im->cluster, needs, PQserverVersion(im->control.conn) / 10000);
    check_cron(im);
}

void check_members_locale(struct setup *s, const struct cluster *c, const char *locale)
{
    json_auto_t *needs = json_pack("{s:{}, s:{}}", "locales", "extensions");
    json_t *locales = json_object_get(needs, "locales");

    need_locale(locales, locale, "the database");
    if (json_object_size(locales) > 0)
        check_needs(s, c, needs, 0);
}

void check_room(struct import *im)
{
    if (!cli_flag(im->setup->cli, "ignore-disk-space") &&
        members_need_room(im->setup->cli, im->cluster, im->source.bytes) != 0)
        db_fail(im->setup, "a member lacks room. Make some, or use --ignore-disk-space if the estimate is too high");
}

/* An application that relies on one of these fails only later, under load. The two servers use the same units. */
void check_limits(struct import *im)
{
    static const char sql[] =
        "SELECT name, setting, current_setting(name) FROM pg_settings WHERE name IN ('max_connections',"
        " 'max_locks_per_transaction', 'max_pred_locks_per_transaction', 'max_prepared_transactions',"
        " 'max_replication_slots', 'max_stack_depth', 'max_wal_senders', 'max_worker_processes', 'shared_buffers')"
        " ORDER BY name";
    result_auto *theirs = im->source.kind == SOURCE_SERVER ? DB_ROWS(&im->source.server, sql) : NULL;
    buf_auto lower = {.max = STATEMENT_MAX};

    for (int i = 0; i < PQntuples(theirs); i++) {
        result_auto *ours = DB_ROWS(&im->control,
                                    "SELECT current_setting(name) FROM pg_settings"
                                    " WHERE name = $1 AND setting::bigint < $2",
                                    PQgetvalue(theirs, i, 0), PQgetvalue(theirs, i, 1));

        if (PQntuples(ours) > 0) {
            buf_printf(&lower, "    %s is %s here, and %s at the source\n", PQgetvalue(theirs, i, 0),
                       result_text(ours, 0, 0), PQgetvalue(theirs, i, 2));
        }
    }
    if (lower.len > 0) {
        setup_warn(im->setup,
                   "some settings are lower here:\n%sIf the application needs one, raise it with `sudo "
                   "pgquorum edit-config -p NAME=VALUE`",
                   buf_cstr(&lower));
    }
}

/* ---- constraints ---- */

/* The dump's functions that a CHECK constraint calls. The last column is a table that the body seems to read, or a
 * function that it would not find. */
static const char constraint_functions_sql[] =
    "SELECT conname, p.oid::regprocedure, p.oid, lanname = 'sql' AND lacks_path,"
    " (SELECT relname FROM regexp_matches(lower(prosrc), "
    "'(?:from|join)[[:space:]]+(?:[^[:space:].]+[.])?\"?([[:alnum:]_]+)', 'g') m"
    "  JOIN pg_class ON lower(relname) = m[1] AND relowner = proowner"
    "  UNION ALL SELECT f.proname FROM regexp_matches(lower(prosrc), '[^.[:alnum:]_]([[:alnum:]_]+) *[(]', 'g') m"
    "  JOIN pg_proc f ON f.proname = m[1] AND f.oid >= 16384 AND lacks_path AND NOT EXISTS ("
    "  SELECT FROM pg_proc b WHERE b.proname = f.proname AND b.oid < 16384) LIMIT 1)"
    " FROM pg_constraint c JOIN pg_depend ON classid = c.tableoid AND objid = c.oid"
    " JOIN pg_proc p ON refclassid = p.tableoid AND refobjid = p.oid JOIN pg_language l ON l.oid = prolang,"
    " LATERAL (SELECT (proconfig::text ~ 'search_path=') IS NOT TRUE) s (lacks_path)"
    " WHERE contype = 'c' AND proowner = $1::regrole AND coninhcount = 0 ORDER BY 1";

/* Rows are loaded and replicated with an empty search_path. The server can prove that an SQL function needs another. */
void check_constraint_functions(struct import *im)
{
    result_auto *calls = DB_ROWS(&im->superuser, constraint_functions_sql, im->stage);

    DB_RUN(&im->loader, "SELECT pg_catalog.set_config('search_path', '', false),"
                        " pg_catalog.set_config('check_function_bodies', 'on', false)");
    for (int i = 0; i < PQntuples(calls) && !db_failed(im->setup); i++) {
        const char *constraint = PQgetvalue(calls, i, 0), *function = PQgetvalue(calls, i, 1);
        bool is_provable = result_flag(calls, i, 3);
        result_auto *valid =
            is_provable ? DB_TRY(&im->loader, "SELECT pg_catalog.fmgr_sql_validator($1)", PQgetvalue(calls, i, 2))
                        : NULL;

        if (is_provable && !result_ok(valid)) {
            db_fail(im->setup,
                    "the constraint %s calls %s, which fails without a search_path, as it would for each row: %s. Run "
                    "`ALTER FUNCTION %s SET search_path = public`, or with the schemas that it needs, at the source",
                    constraint, function, SQL_ERROR(im->loader.conn), function);
        } else if (!PQgetisnull(calls, i, 4)) {
            setup_warn(
                im->setup,
                "the constraint %s calls %s, which seems to use %s. Tables are loaded in any order and without "
                "a search_path, so the import may fail. Try it under another name before you stop the application",
                constraint, function, PQgetvalue(calls, i, 4));
        }
    }
}
