/* The settings that an application relies on, for `database import` (import.h). A dump has those of ALTER DATABASE, but
 * not those of the old server's postgresql.conf.
 *
 * The loader needs some of them while it computes indexes, generated columns and materialized views. They become
 * settings of its role, so that no superuser's session gets them. */

#include "import.h"

#include "cli/internal.h"
#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/sql_script.h"

#include <strings.h>

/* These change results, so they are carried over even where the source has its default. With array_nulls off, the
 * loader would misread the dump's rows. */
static const struct meaning {
    const char *name;
    bool for_loader;
    bool is_shown; /* as assumed, for a file */
} meanings[] = {
    {.name = "TimeZone", .for_loader = true, .is_shown = true},
    {.name = "DateStyle", .for_loader = true, .is_shown = true},
    {.name = "IntervalStyle", .for_loader = true, .is_shown = true},
    {.name = "lc_monetary", .for_loader = true, .is_shown = true},
    {.name = "default_text_search_config", .for_loader = true, .is_shown = true},
    {.name = "timezone_abbreviations", .for_loader = true},
    {.name = "lc_numeric", .for_loader = true},
    {.name = "lc_time", .for_loader = true},
    {.name = "bytea_output", .for_loader = true},
    {.name = "extra_float_digits", .for_loader = true},
    {.name = "xmlbinary", .for_loader = true},
    {.name = "transform_null_equals", .for_loader = true},
    {.name = "standard_conforming_strings", .for_loader = true},
    {.name = "array_nulls"},
};

/* What an owner may set on a database, of the defaults for clients and for compatibility. The session must have English
 * messages, as the categories are translated. The exceptions describe the old host, its clients or one transaction, or
 * have stopped the writes for the move. */
static const char carried_sql[] =
    "SELECT name FROM pg_settings WHERE context = 'user'"
    " AND category ~ '^(Client Connection Defaults|Version and Platform Compatibility)'"
    " AND name !~ 'tablespace|_libraries$|^client_encoding$|^transaction_(isolation|read_only|deferrable)$'"
    " AND name <> 'default_transaction_read_only'";
/* The query has no operator, because the database's owner has chosen the source's search_path. */
static const char settings_sql[] = "SELECT name, pg_catalog.current_setting(name), source FROM pg_catalog.pg_settings";

static const struct meaning *find_meaning(const char *name)
{
    return FIRST_OF(meanings, LENGTH_OF(meanings), each, strcasecmp(each->name, name) == 0);
}

/* Each setting's {value, source}, by its name. */
static json_t *read_settings(struct db *db)
{
    result_auto *all = DB_ROWS(db, settings_sql);
    json_t *settings = json_object();

    for (int i = 0; i < PQntuples(all); i++) {
        json_add(settings, PQgetvalue(all, i, 0),
                 json_pack("{s:o, s:s}", "value", json_string_nocheck(PQgetvalue(all, i, 1)), "source",
                           PQgetvalue(all, i, 2)));
    }
    return settings;
}

void meanings_read_source(struct import *im)
{
    json_replace(&im->source.settings, read_settings(&im->source.server));
}

void meanings_read_statement(struct import *im, const char *sql)
{
    char name[NAME_LEN], value[SETTING_VALUE_LEN];
    const struct meaning *meaning;

    if (!sql_take(&sql, "ALTER DATABASE") || !sql_take_through(&sql, "SET") || !sql_take_name(&sql, name))
        return;
    meaning = find_meaning(name);
    if (meaning != NULL && sql_take(&sql, "TO") && sql_take_value(&sql, value, sizeof(value)))
        json_add_text(im->contents.settings, meaning->name, value);
}

/* In a file the items of search_path need no quotes, but in a statement each must be a value of its own. */
static const char statement_sql[] =
    "SELECT format('ALTER DATABASE %I SET %I TO %s;', $3::text, $1::text, CASE WHEN $1 <> 'search_path'"
    " THEN quote_literal($2::text) ELSE (SELECT coalesce(string_agg(quote_literal(coalesce(replace(m[1], '\"\"', '\"'),"
    "  lower(m[2] COLLATE \"C\"))), ', '), quote_literal(''))"
    "  FROM regexp_matches($2, '\"((?:[^\"]|\"\")*)\"|([^\",[:space:]]+)', 'g') m) END)";

static void postpone_setting(struct import *im, const char *name, const char *value)
{
    result_auto *sql = DB_ROWS(&im->superuser, statement_sql, name, value, im->stage);

    json_array_append_new(im->postponed, json_string_nocheck(result_text(sql, 0, 0)));
}

static void carry_over(struct import *im, const char *name, const char *theirs, const char *ours)
{
    setup_say(im->setup, "    the database gets %s = '%s' as at the source; this cluster has '%s'", name, theirs, ours);
    if (find_meaning(name) != NULL)
        json_add_text(im->contents.settings, name, theirs);
    postpone_setting(im, name, theirs);
}

static json_t *read_carried(struct import *im)
{
    result_auto *names = NULL;
    json_t *carried = json_object();

    DB_RUN(&im->superuser, "SET lc_messages = 'C'");
    names = DB_ROWS(&im->superuser, carried_sql);
    for (int i = 0; i < PQntuples(names); i++)
        json_add_true(carried, PQgetvalue(names, i, 0), true);
    return carried;
}

static bool is_of_login(const json_t *setting)
{
    static const char *const sources[] = {"user", "database user", "client", NULL};

    return text_listed(sources, member_text(setting, "source"));
}

/* The other settings are only named, because a value may be a secret. */
static void compare_with_source(struct import *im, const json_t *here)
{
    json_auto_t *carried = read_carried(im);
    buf_auto others = {.max = STATEMENT_MAX};

    EACH_PAIR(im->source.settings, name, setting) {
        const char *theirs = member_text(setting, "value"), *ours = member_text(json_object_get(here, name), "value");
        bool is_own = is_of_login(setting), may_carry = member_flag(carried, name);
        bool is_changed = !member_is(setting, "source", "default") && !member_is(setting, "source", "override");

        if (may_carry && is_own) {
            setup_warn(im->setup,
                       "this login has its own %s, which hides the source's. If other roles rely on that, "
                       "set it afterwards with ALTER DATABASE",
                       name);
        } else if (is_own || same_text(theirs, ours) || member_is(setting, "source", "database")) {
            continue; /* the dump has those of the database */
        } else if (may_carry && starts_with(name, "lc_") && cli_flag(im->setup->cli, "locale")) {
            setup_warn(im->setup, "with --locale, the source's %s '%s' is not carried over", name, theirs);
        } else if (may_carry && (is_changed || find_meaning(name) != NULL)) {
            carry_over(im, name, theirs, ours);
        } else if (may_carry || is_changed) {
            buf_printf(&others, "%s%s", others.len > 0 ? ", " : "", name);
        }
    }
    if (others.len > 0)
        setup_say(im->setup, "    these settings differ too, and are not carried over: %s", buf_cstr(&others));
}

static void say_assumed(struct import *im, const json_t *here)
{
    buf_auto assumed = {.max = STATEMENT_MAX};

    EACH_OF(meanings, LENGTH_OF(meanings), meaning) {
        if (meaning->is_shown && json_given(im->contents.settings, meaning->name) == NULL) {
            buf_printf(&assumed, "    %s = '%s'\n", meaning->name,
                       member_text(json_object_get(here, meaning->name), "value"));
        }
    }
    if (assumed.len > 0) {
        setup_say(im->setup,
                  "A dump lacks the old server's settings, so this cluster's are assumed:\n%sIf the old "
                  "server had others, set them with ALTER DATABASE before the application starts.",
                  buf_cstr(&assumed));
    }
}

void meanings_compare(struct import *im)
{
    db_auto plain = {.setup = im->setup, .purpose = "read this cluster's settings"};
    json_auto_t *here = NULL;

    import_open_unpinned(&plain, &im->superuser);
    here = read_settings(&plain);
    if (db_failed(im->setup))
        return;
    if (im->source.kind == SOURCE_SERVER)
        compare_with_source(im, here);
    else
        say_assumed(im, here);
}

json_t *meanings_remember(struct import *im)
{
    json_auto_t *carried = read_carried(im);
    json_t *known = json_object();

    EACH_KEY(carried, name)
        json_add(known, name, json_incref(json_object_get(im->source.settings, name)));
    return known;
}

/* The worker has computed generated columns and indexes with the loader's values, so those must not change. */
void meanings_compare_again(struct import *im, struct db *source, json_t *known)
{
    json_auto_t *now = read_settings(source);

    EACH_PAIR(now, name, setting) {
        const json_t *former = json_given(known, name);
        const char *value = member_text(setting, "value");
        const struct meaning *meaning = find_meaning(name);

        if (former == NULL || is_of_login(setting) || json_equal(former, setting))
            continue;
        if (!member_is(former, "value", value) && meaning != NULL && meaning->for_loader && !is_of_login(former)) {
            db_fail(im->setup,
                    "the source's %s has changed from '%s' to '%s', and that can change computed values. Set it back "
                    "there, or import again",
                    name, member_text(former, "value"), value);
            return;
        }
        if (!member_is(setting, "source", "database")) { /* the dump has those */
            setup_say(im->setup, "    the database gets %s = '%s' as at the source", name, value);
            postpone_setting(im, name, value);
        }
        json_add(known, name, json_incref(setting));
    }
}

/* A value that this server refuses is reported at the handover, as a statement that was left out. Once the
 * dump runs, its own settings must stay, and only a text search configuration can have become valid. */
void meanings_apply(struct import *im)
{
    if (PQtransactionStatus(im->loader.conn) != PQTRANS_IDLE)
        return;
    EACH_PAIR(im->contents.settings, name, value) {
        if (im->created_any ? same_text(name, "default_text_search_config") : find_meaning(name)->for_loader) {
            (void)DB_TRY_EXECUTE(&im->loader,
                                 ("SELECT pg_catalog.format('ALTER ROLE SESSION_USER SET %I TO %L', $1::text,"
                                  " pg_catalog.set_config($1, $2, false))"),
                                 name, json_string_value(value));
        }
    }
}

void meanings_enter(struct import *im)
{
    buf_auto names = {.max = STATEMENT_MAX};
    result_auto *settings = NULL;

    EACH_OF(meanings, LENGTH_OF(meanings), meaning)
        buf_printf(&names, "%s ", meaning->name);
    settings = DB_ROWS(&im->superuser,
                       ("SELECT name, substr(setting, length(name) + 2) FROM pg_roles, unnest(rolconfig) setting,"
                        " split_part(setting, '=', 1) name WHERE rolname = $1 AND name = ANY (string_to_array($2, ' '))"
                        " UNION ALL SELECT 'synchronous_commit', 'off'"),
                       im->stage, buf_cstr(&names));
    if (PQntuples(settings) > 1)
        import_open_again(&im->loader, &im->loader, im->stage, settings);
}
