/* Reads the roles of the source server for `database import` (import.h). There can be thousands, so each query is about
 * all of them.
 *
 * A role's name and settings are in the encoding of the database in which they were typed. So no query takes them
 * apart; it would fail at a role that has nothing to do with this database. */

#include "import.h"

#include "cli/setup/db.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/json.h"

#include <stdlib.h>
#include <string.h>

static const char roles_sql[] =
    "SELECT rolname, rolcanlogin, rolinherit, rolconnlimit, coalesce(to_json(rolvaliduntil)#>>'{}', 'infinity'),"
    " (SELECT string_agg(upper(substr(key, 4)), ', ') FROM json_each_text(to_json(r))"
    "  WHERE key ~ 'super|create|replication|bypassrls' AND value = 'true') FROM pg_roles r";
static const char settings_sql[] = "SELECT rolname, unnest(rolconfig) FROM pg_roles";
/* From PostgreSQL 16 a membership has options; one that limits it is not copied, and roles_report names it. */
static const char members_sql[] =
    "SELECT DISTINCT pg_get_userbyid(roleid), rolname FROM pg_auth_members m JOIN pg_roles r ON r.oid = member"
    " WHERE NOT rolsuper AND coalesce((to_json(m)->>'set_option')::bool, true)"
    " AND coalesce((to_json(m)->>'inherit_option')::bool, rolinherit) = rolinherit";

static json_t *cell(const PGresult *rows, int row, int column)
{
    return json_string_nocheck(PQgetvalue(rows, row, column));
}

/* Of the role that the row's first column names. */
static json_t *part_of(json_t *roles, const PGresult *rows, int row, const char *part)
{
    return json_object_get(json_object_get(roles, PQgetvalue(rows, row, 0)), part);
}

static void add_verifiers(struct db *server, json_t *roles)
{
    bool readable = DB_ANY(server, "SELECT 1 WHERE has_table_privilege('pg_authid', 'SELECT')");
    result_auto *rows = readable ? DB_ROWS(server, "SELECT rolname, rolpassword FROM pg_authid") : NULL;

    for (int i = 0; i < PQntuples(rows); i++)
        json_object_set_new(json_object_get(roles, PQgetvalue(rows, i, 0)), "verifier", cell(rows, i, 1));
}

/* `setting` is NAME=VALUE. */
static void add_setting(json_t *settings, const char *setting)
{
    const char *equals = strchr(setting, '=');

    if (equals != NULL)
        json_object_setn_new_nocheck(settings, setting, (size_t)(equals - setting), json_string_nocheck(equals + 1));
}

static json_t *read_roles(struct db *server)
{
    result_auto *rows = DB_ROWS(server, roles_sql);
    result_auto *settings = DB_ROWS(server, settings_sql), *members = DB_ROWS(server, members_sql);
    json_t *roles = json_object();

    for (int i = 0; i < PQntuples(rows); i++) {
        json_t *role = json_pack("{s:b, s:b, s:i, s:o, s:o, s:{}, s:[]}", "login", result_flag(rows, i, 1), "inherit",
                                 result_flag(rows, i, 2), "limit", atoi(PQgetvalue(rows, i, 3)), "valid_until",
                                 cell(rows, i, 4), "powers", cell(rows, i, 5), "settings", "members");

        json_object_set_new_nocheck(roles, PQgetvalue(rows, i, 0), role);
    }
    for (int i = 0; i < PQntuples(settings); i++)
        add_setting(part_of(roles, settings, i, "settings"), PQgetvalue(settings, i, 1));
    for (int i = 0; i < PQntuples(members); i++)
        json_array_append_new(part_of(roles, members, i, "members"), cell(members, i, 1));
    add_verifiers(server, roles);
    return roles;
}

const json_t *source_role(struct import *im, const char *name)
{
    if (im->source.kind == SOURCE_SERVER && im->source.roles == NULL)
        im->source.roles = read_roles(&im->source.server);
    return json_object_get(im->source.roles, name);
}
