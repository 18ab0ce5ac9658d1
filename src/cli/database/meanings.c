/* The settings that give a database's values their meaning, for `database import` (import.h). A dump has those of
 * ALTER DATABASE, but not those of the old server's postgresql.conf.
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

static const struct meaning {
    const char *name;
    bool for_loader;
} meanings[] = {
    {"TimeZone", true},
    {"DateStyle", true},
    {"IntervalStyle", true},
    {"lc_monetary", true},
    {"default_text_search_config", true},
    {"timezone_abbreviations", false},
    {"lc_numeric", false},
    {"lc_time", false},
    {"bytea_output", false},
    {"array_nulls", false},
    {"transform_null_equals", false},
};

static const struct meaning *find_meaning(const char *name)
{
    return FIRST_OF(meanings, LENGTH_OF(meanings), each, strcasecmp(each->name, name) == 0);
}

/* The query has no operator, because the database's owner has chosen this session's search_path. */
void meanings_read_source(struct import *im)
{
    static const char *const of_login[] = {"user", "database user", "client", NULL};
    result_auto *all = DB_ROWS(&im->source.server, "SELECT name, setting, source FROM pg_catalog.pg_settings");

    for (int i = 0; i < PQntuples(all); i++) {
        const char *name = PQgetvalue(all, i, 0), *value = PQgetvalue(all, i, 1);

        if (find_meaning(name) == NULL)
            continue;
        if (text_listed(of_login, PQgetvalue(all, i, 2))) {
            setup_warn(im->setup,
                       "this login has its own %s, which hides the source's. If other roles rely on that, "
                       "set it afterwards with ALTER DATABASE",
                       name);
        } else if (starts_with(name, "lc_") && cli_flag(im->setup->cli, "locale")) {
            setup_warn(im->setup, "with --locale, the source's %s '%s' is not carried over", name, value);
        } else {
            json_add_text(im->source.settings, name, value);
        }
    }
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

static void carry_over(struct import *im, const char *name, const char *theirs, const char *ours)
{
    static const char form[] = "SELECT format('ALTER DATABASE %I SET %I TO %L;', user, $1::text, $2::text)";
    result_auto *sql = DB_ROWS(&im->loader, form, name, theirs);

    setup_say(im->setup, "    the database gets %s = '%s' as at the source; this cluster has '%s'", name, theirs, ours);
    json_add_text(im->contents.settings, name, theirs);
    json_array_append_new(im->postponed, json_string_nocheck(result_text(sql, 0, 0)));
}

void meanings_compare(struct import *im)
{
    buf_auto assumed = {.max = STATEMENT_MAX};

    EACH_OF(meanings, LENGTH_OF(meanings), meaning) {
        result_auto *shown = DB_ROWS(&im->loader, "SELECT current_setting($1)", meaning->name);
        const char *ours = result_text(shown, 0, 0), *theirs = member_text(im->source.settings, meaning->name);

        if (db_failed(im->setup) || json_given(im->contents.settings, meaning->name) != NULL)
            continue;
        if (theirs[0] != '\0' && !same_text(theirs, ours))
            carry_over(im, meaning->name, theirs, ours);
        if (im->source.kind != SOURCE_SERVER && meaning->for_loader)
            buf_printf(&assumed, "    %s = '%s'\n", meaning->name, ours);
    }
    if (assumed.len > 0) {
        setup_say(im->setup,
                  "A dump lacks the old server's settings, so this cluster's are assumed:\n%sIf the old "
                  "server had others, set them with ALTER DATABASE before the application starts.",
                  buf_cstr(&assumed));
    }
}

/* A value that this server refuses is reported at the handover, as a statement that was left out. */
void meanings_apply(struct import *im)
{
    if (PQtransactionStatus(im->loader.conn) != PQTRANS_IDLE)
        return;
    EACH_PAIR(im->contents.settings, name, value) {
        if (find_meaning(name)->for_loader) {
            (void)DB_TRY_EXECUTE(&im->loader,
                                 ("SELECT pg_catalog.format('ALTER ROLE SESSION_USER SET %I TO %L', $1::text,"
                                  " pg_catalog.set_config($1, $2, false))"),
                                 name, json_string_value(value));
        }
    }
}
