/* Maps the roles that a dump names to roles of this cluster, for `database import` (import.h).
 *
 * A missing role is created, without any power over the server. An existing one is used as it is. But the dump's
 * functions must not get a superuser's rights. So an unprivileged role, the heir, takes the place of the cluster's own
 * roles, and gets the objects of each role that has such power here.
 *
 * An item of im->roles has these flags: "new"; "powerful"; "replaced" by the heir; "acts", as NAME_ACTOR says;
 * "no_login"; "saw_all_rows" at the source; and "needs_password", with the reason. */

#include "import.h"

#include "cli/client/statement.h"
#include "cli/internal.h"
#include "cli/setup/application.h"
#include "cli/setup/db.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/config/config.h"

#include <stdio.h>
#include <string.h>

bool role_is_ours(const struct setup *s, const char *role)
{
    const struct config_postgresql *pg = &s->cli->config->postgresql;
    char other[NAME_LEN] = "";

    if (pg->replication.username != NULL)
        (void)rotation_other_role(pg->replication.username, false, other);
    return role_reserved(role) || same_text(role, pg->superuser.username) || same_text(role, pg->rewind.username) ||
           same_text(role, pg->replication.username) || same_text(role, other);
}

/* Whether a function that runs as this role could take over the server. */
static bool is_powerful(struct import *im, const char *role)
{
    return role_is_ours(im->setup, role) ||
           DB_ANY(&im->control,
                  "SELECT FROM pg_roles r, pg_roles g WHERE r.rolname = $1 AND pg_has_role(r.oid, g.oid, 'MEMBER')"
                  " AND (g.rolsuper OR g.rolcreaterole OR g.rolreplication"
                  "  OR g.rolname ~ '^pg_.*_(server_files|server_program|all_data)$')",
                  role);
}

/* The owner's name becomes part of a file's name. */
static bool may_own_database(struct import *im, const char *role)
{
    return role[0] != '\0' && utf8_valid(role) && config_name_valid(role) && !is_powerful(im, role);
}

/* Many dumps name no owner for their database, or postgres. The application's role is then the one with the tables. */
static void take_owner_of_most_tables(struct contents *contents)
{
    EACH_KEY(contents->table_owners, role) {
        if (member_count(contents->table_owners, role) > member_count(contents->table_owners, contents->owner))
            snprintf(contents->owner, sizeof(contents->owner), "%s", role);
    }
}

static bool source_has_role(struct import *im, const char *role)
{
    if (im->source.kind == SOURCE_SERVER)
        return source_role(im, role) != NULL;
    return same_text(role, im->contents.owner) || json_object_get(im->contents.roles, role) != NULL;
}

/* The heir is the database's owner, unless the source has that role too; then it is a new role. A role of the source
 * must not get another's tables, because their privileges and policies would no longer restrict it. */
static void choose_heir(struct import *im)
{
    if (!source_has_role(im, im->owner)) {
        memcpy(im->heir, im->owner, sizeof(im->heir));
        return;
    }
    for (unsigned n = 1; !db_failed(im->setup); n++) {
        snprintf(im->heir, sizeof(im->heir), "%.40s_admin", im->name);
        utf8_sanitize(im->heir, strlen(im->heir));
        if (n > 1)
            text_append(im->heir, sizeof(im->heir), "%u", n);
        if (!source_has_role(im, im->heir) &&
            !DB_ANY(&im->control, "SELECT FROM pg_roles WHERE rolname = $1", im->heir))
            return;
    }
}

/* So far, im->owner is that of the empty database, if there is one. */
void roles_choose_owner(struct import *im)
{
    const char *chosen = cli_text(im->setup->cli, "owner");

    if (!may_own_database(im, im->contents.owner))
        take_owner_of_most_tables(&im->contents);
    if (chosen == NULL && may_own_database(im, im->owner))
        chosen = im->owner;
    if (chosen == NULL)
        chosen = may_own_database(im, im->contents.owner) ? im->contents.owner : im->name;
    if (!may_own_database(im, chosen)) {
        db_fail(im->setup,
                "the role %s has rights over the whole server, which the dump's functions would get. "
                "Choose another owner with --owner ROLE",
                chosen);
    }
    memmove(im->owner, chosen, strlen(chosen) + 1);
    choose_heir(im);
}

/* ---- new roles ---- */

static json_t *find_or_create(struct import *im, const char *name);

void roles_set_member(struct db *db, const char *group, const char *member, bool is_member)
{
    buf_auto sql = {.max = STATEMENT_MAX};

    buf_printf(&sql, "%s", is_member ? "GRANT " : "REVOKE ");
    append_identifier(&sql, group);
    buf_printf(&sql, "%s", is_member ? " TO " : " FROM ");
    append_identifier(&sql, member);
    DB_RUN(db, buf_cstr(&sql));
}

static bool sees_all_rows_at_source(struct import *im, const char *name)
{
    return contains_any(member_text(source_role(im, name), "powers"), SQL_WORDS("SUPER", "BYPASSRLS"));
}

static void append_literal(struct db *db, struct buf *sql, const char *text)
{
    char *literal = PQescapeLiteral(db->conn, text, strlen(text));

    if (literal == NULL)
        db_report(db);
    else
        buf_printf(sql, "%s", literal);
    PQfreemem(literal);
}

/* The cluster's access rules ask for SCRAM, and an MD5 hash cannot be converted. */
static bool has_usable_verifier(const json_t *original)
{
    return member_flag(original, "login") && starts_with(member_text(original, "verifier"), "SCRAM-SHA-256$");
}

/* With the attributes of `original`, unless that is NULL. One transaction also marks it as the import's. */
static void create_role(struct import *im, const char *name, const json_t *original)
{
    struct db *db = &im->control;
    buf_auto sql = {.max = STATEMENT_MAX};
    result_auto *result = NULL;

    buf_printf(&sql, "CREATE ROLE ");
    append_identifier(&sql, name);
    if (original != NULL) {
        buf_printf(&sql, " %s %s CONNECTION LIMIT %" JSON_INTEGER_FORMAT " VALID UNTIL ",
                   member_flag(original, "login") ? "LOGIN" : "NOLOGIN",
                   member_flag(original, "inherit") ? "INHERIT" : "NOINHERIT",
                   json_integer_value(json_object_get(original, "limit")));
        append_literal(db, &sql, member_text(original, "valid_until"));
    }
    if (has_usable_verifier(original)) {
        buf_printf(&sql, " PASSWORD ");
        append_literal(db, &sql, member_text(original, "verifier"));
    }
    buf_printf(&sql, "; COMMENT ON ROLE ");
    append_identifier(&sql, name);
    buf_printf(&sql, " IS ");
    append_literal(db, &sql, im->stage);
    if (db_failed(im->setup))
        return;
    result = sql.failed ? NULL : PQexec(db->conn, buf_cstr(&sql));
    if (!result_ok(result))
        db_report(db);
}

/* For a login without a usable verifier. */
static void find_password(struct import *im, const char *name, const json_t *original, json_t *role)
{
    PGconn *source = im->source.server.conn;
    const char *verifier = json_string_value(json_object_get(original, "verifier"));

    if (same_text(name, PQuser(source)) && PQconnectionUsedPassword(source))
        password_set(&im->control, name, PQpass(source));
    else if (verifier == NULL)
        json_add_text(role, "needs_password", "only a superuser of the source can read it");
    else
        json_add_text(role, "needs_password", verifier[0] != '\0' ? "it is an MD5 hash" : "it has none at the source");
}

/* The items of a list are already quoted in the catalog. Its "" is no valid name, and stands for an empty list. */
static void append_setting_value(struct db *db, struct buf *sql, const char *setting, const char *value)
{
    if (text_listed(SQL_WORDS("search_path", "temp_tablespaces"), setting))
        buf_printf(sql, "%s", same_text(value, "\"\"") ? "''" : value);
    else
        append_literal(db, sql, value);
}

/* Postpones the role's settings to the handover. The role applies them itself there, so it gets none that needs a
 * superuser. */
static void copy_settings(struct import *im, const char *name, bool in_all_databases)
{
    const json_t *settings = json_object_get(source_role(im, name), "settings");

    EACH_PAIR(settings, setting, value) {
        buf_auto sql = {.max = STATEMENT_MAX};

        buf_printf(&sql, "ALTER ROLE ");
        append_identifier(&sql, name);
        if (!in_all_databases) {
            buf_printf(&sql, " IN DATABASE ");
            append_identifier(&sql, im->name);
        }
        buf_printf(&sql, " SET ");
        append_identifier(&sql, setting);
        buf_printf(&sql, " TO ");
        append_setting_value(&im->control, &sql, setting, json_string_value(value));
        buf_printf(&sql, ";");
        json_array_append_new(im->postponed, json_string_nocheck(buf_cstr(&sql)));
    }
}

/* Applications often log in as a member of the role that has the privileges. */
static void copy_members(struct import *im, const char *group, const json_t *original)
{
    EACH_ITEM(json_object_get(original, "members"), item) {
        const char *member = json_string_value(item);

        if (!member_flag(find_or_create(im, member), "powerful"))
            roles_set_member(&im->control, group, roles_map(im, NAME_GRANTEE, member), true);
    }
}

static void copy_role(struct import *im, const char *name, json_t *role)
{
    const json_t *original = source_role(im, name);
    const char *powers = member_text(original, "powers");

    create_role(im, name, original);
    if (original == NULL) {
        bool is_file = im->source.kind != SOURCE_SERVER;

        json_add_text(role, "needs_password",
                      is_file ? "an import reads none from a file" : "the source has no such role");
        return;
    }
    if (powers[0] != '\0')
        setup_warn(im->setup, "the role %s is created without its attributes %s", name, powers);
    json_add_true(role, "saw_all_rows", sees_all_rows_at_source(im, name));
    json_add_true(role, "no_login", !member_flag(original, "login"));
    if (member_flag(original, "login") && !has_usable_verifier(original))
        find_password(im, name, original, role);
    copy_settings(im, name, true);
    copy_members(im, name, original);
}

/* Another import may have just created the role, and would drop it and its members if it fails. */
static void keep_from_other_imports(struct import *im, const char *name)
{
    DB_EXECUTE(&im->control,
               ("WITH RECURSIVE used (role) AS (SELECT oid FROM pg_roles WHERE rolname = $1"
                "  UNION SELECT member FROM pg_auth_members JOIN used ON roleid = role)"
                " SELECT format('COMMENT ON ROLE %s IS NULL', role::regrole)"
                " FROM used, shobj_description(role, 'pg_authid') stage"
                " WHERE stage ~ " ANY_STAGE_PATTERN " AND stage <> $2"),
               name, im->stage);
}

static json_t *find_or_create(struct import *im, const char *name)
{
    json_t *role = json_object_get(im->roles, name);
    bool exists;

    if (role != NULL)
        return role;
    role = json_object();
    json_object_set_new_nocheck(im->roles, name, role);
    exists = DB_ANY(&im->control, "SELECT WHERE to_regrole(quote_ident($1)) IS NOT NULL", name);
    json_add_true(role, "powerful", exists ? is_powerful(im, name) : role_is_ours(im->setup, name));
    json_add_true(role, "replaced", same_text(name, im->contents.owner) && same_text(im->heir, im->owner));
    if (member_flag(role, "powerful") && !member_flag(role, "replaced"))
        return role;
    if (member_flag(role, "replaced") || exists) {
        keep_from_other_imports(im, name);
        copy_settings(im, name, false);
        return role;
    }
    json_add_true(role, "new", true);
    if (same_text(name, im->heir) && !same_text(name, im->owner))
        create_role(im, name, NULL);
    else
        copy_role(im, name, role);
    return role;
}

const char *roles_map_to_loader(void *import, enum name_use use, const char *name)
{
    const struct import *im = import;

    return use == NAME_GRANTEE && same_text(name, "public") ? name : im->stage;
}

const char *roles_map(void *import, enum name_use use, const char *name)
{
    struct import *im = import;
    bool predefined = same_text(name, "public") || starts_with(name, "pg_");
    json_t *role;

    if (use == NAME_DATABASE || im->only_checks)
        return roles_map_to_loader(im, use, name);
    if (same_text(name, "pg_database_owner") || (predefined && use == NAME_GRANTEE))
        return name;
    role = find_or_create(im, name);
    json_add_true(role, "acts", use == NAME_ACTOR);
    json_add_true(role, "replaced", use == NAME_ACTOR ? member_flag(role, "powerful") : role_is_ours(im->setup, name));
    if (!member_flag(role, "replaced"))
        return name;
    (void)find_or_create(im, im->heir);
    return im->heir;
}

/* These commits are many, so they wait for nothing. The import's last one waits for all earlier WAL. */
void roles_create(struct import *im)
{
    result_auto *before = DB_ROWS(&im->control, "SHOW synchronous_commit");
    const json_t *named = im->contents.roles;

    DB_RUN(&im->control, "SET synchronous_commit = off");
    (void)roles_map(im, NAME_ACTOR, im->owner);
    EACH_KEY(named, name)
        (void)roles_map(im, member_flag(named, name) ? NAME_ACTOR : NAME_GRANTEE, name);
    DB_RUN(&im->control, "SELECT set_config('synchronous_commit', $1, false)", result_text(before, 0, 0));
}

void roles_check_again(struct import *im)
{
    EACH_PAIR(im->roles, name, role) {
        bool gets_objects = member_flag(role, "acts") || same_text(name, im->heir);

        if (member_flag(role, "replaced") || member_flag(role, "powerful"))
            continue;
        if (!DB_ANY(&im->control, "SELECT FROM pg_roles WHERE rolname = $1", name))
            db_fail(im->setup, "the role %s was dropped here since the import began; create it again", name);
        if (gets_objects && is_powerful(im, name)) {
            db_fail(im->setup,
                    "the role %s has got rights over the whole server since the import began, which the "
                    "dump's functions would get. Revoke them until the import is finished",
                    name);
        }
    }
}

/* A superuser's views, functions and jobs could use every table. So an heir that is not the application's role becomes
 * a member of the other owners. */
static void empower_heir(struct import *im)
{
    if (same_text(im->heir, im->owner) || json_object_get(im->roles, im->heir) == NULL)
        return;
    EACH_PAIR(im->roles, name, role) {
        if (member_flag(role, "acts") && !member_flag(role, "replaced"))
            roles_set_member(&im->control, name, im->heir, true);
    }
}

/* ---- the end ---- */

/* Policies bind a role on the tables of others, unless it will be a member of their owners, and on all that force
 * them. */
static void warn_of_hidden_rows(struct import *im, const char *role)
{
    bool joins_owners = same_text(role, im->heir) && !same_text(role, im->owner);
    result_auto *found =
        DB_ROWS(&im->superuser,
                ("SELECT string_agg(name, ', ' ORDER BY name), quote_ident($1) FROM pg_roles r, LATERAL ("
                 "  SELECT oid::regprocedure::text FROM pg_proc WHERE proowner = r.oid AND prosecdef"
                 "  UNION ALL SELECT oid::regclass::text FROM pg_class WHERE relowner = r.oid AND relkind IN ('v', 'm')"
                 "  AND (reloptions::text ~ 'security_invoker=(t|on|y|1)') IS NOT TRUE) o (name)"
                 " WHERE rolname = $1 AND EXISTS (SELECT FROM pg_class WHERE relrowsecurity"
                 "  AND (relforcerowsecurity OR NOT $2 AND NOT pg_has_role(r.oid, relowner, 'USAGE')))"),
                role, joins_owners ? "true" : "false");

    if (result_text(found, 0, 0)[0] == '\0')
        return;
    setup_warn(im->setup,
               "row-level security binds these functions and views of %s, so they may silently see fewer "
               "rows than at the source: %s. If they must see all rows, run this in `sudo pgquorum psql`: "
               "ALTER ROLE %s BYPASSRLS; No policy then binds any session of that role",
               role, result_text(found, 0, 0), result_text(found, 0, 1));
}

void roles_warn_of_hidden_rows(struct import *im)
{
    bool inherits = false;

    EACH_PAIR(im->roles, name, role) {
        inherits |= member_flag(role, "powerful") && member_flag(role, "acts");
        if (member_flag(role, "saw_all_rows"))
            warn_of_hidden_rows(im, name);
    }
    if (inherits)
        warn_of_hidden_rows(im, im->heir);
}

/* In a check the loader owns everything, so this cannot tell whose functions and views they are. */
void roles_foresee_hidden_rows(struct import *im)
{
    result_auto *tables =
        DB_ROWS(&im->superuser,
                ("SELECT count(*), min(oid::regclass::text) FROM pg_class WHERE relrowsecurity AND relforcerowsecurity"
                 " AND EXISTS (SELECT FROM pg_proc WHERE proowner = $1::regrole AND prosecdef"
                 "  UNION ALL SELECT FROM pg_class WHERE relowner = $1::regrole AND relkind IN ('v', 'm'))"),
                im->stage);

    if (result_number(tables, 0, 0) == 0)
        return;
    EACH_KEY(im->contents.roles, name) {
        if (member_flag(im->contents.roles, name) && (is_powerful(im, name) || sees_all_rows_at_source(im, name))) {
            setup_warn(im->setup,
                       "%s table(s) force row-level security, such as %s. If %s has views or SECURITY "
                       "DEFINER functions, they may silently see fewer rows here. The import will name "
                       "them; see \"Row-level security\" in the manual's move/import.md",
                       result_text(tables, 0, 0), result_text(tables, 0, 1), name);
        }
    }
}

void roles_keep(struct import *im)
{
    empower_heir(im);
    DB_EXECUTE(&im->control, "SELECT format('COMMENT ON ROLE %I IS NULL', rolname) " NEW_ROLES, im->stage);
    if (json_given(json_object_get(im->roles, im->owner), "needs_password") != NULL)
        password_replace_unasked(&im->control, im->owner);
}

/* Warns of the memberships that were not copied. A source must not hand out the rights of a role that was here
 * before. */
static void report_memberships(struct import *im)
{
    result_auto *pairs = DB_TRY(&im->source.server, "SELECT DISTINCT rolname, pg_get_userbyid(roleid)"
                                                    " FROM pg_auth_members JOIN pg_roles r ON r.oid = member"
                                                    " WHERE NOT rolsuper");

    if (im->source.kind == SOURCE_SERVER && !result_ok(pairs)) {
        setup_warn(im->setup, "cannot read the roles' memberships at the source any more, so some may be missing here. "
                              "Compare pg_auth_members on both servers, and add what is needed with GRANT");
    }
    for (int i = 0; i < PQntuples(pairs); i++) {
        const char *member = PQgetvalue(pairs, i, 0), *group = PQgetvalue(pairs, i, 1);
        result_auto *here = NULL;

        if (!member_flag(json_object_get(im->roles, member), "new") && json_object_get(im->roles, group) == NULL)
            continue;
        here = DB_TRY(&im->control, "SELECT pg_has_role($1::name, $2::name, 'MEMBER')", member, group);
        if (!result_flag(here, 0, 0)) {
            setup_warn(im->setup,
                       "the role %s is a member of %s at the source, but not here. If it is needed, create "
                       "what is missing with CREATE ROLE and GRANT",
                       member, group);
        }
    }
}

static void report_replacement(struct import *im, const char *name, const json_t *role)
{
    struct setup *s = im->setup;

    setup_say(s, "The objects and privileges of %s went to %s.", name, im->heir);
    if (!same_text(im->heir, im->owner) || !member_flag(role, "acts"))
        return;
    if (im->contents.has_row_security)
        setup_warn(s, "%s now owns the tables of %s, and row-level security does not bind an owner", im->heir, name);
    if (member_flag(role, "powerful") && json_object_size(im->contents.table_owners) > 1)
        setup_warn(s, "if views or functions of %s use other roles' tables, grant those to %s", name, im->heir);
}

static void report_role(struct import *im, const char *name, const json_t *role)
{
    const char *reason = member_text(role, "needs_password");
    buf_auto command = {.max = STATEMENT_MAX};
    struct setup *s = im->setup;

    if (member_flag(role, "replaced")) {
        report_replacement(im, name, role);
    } else if (member_flag(role, "new")) {
        setup_say(s, "The role %s is new.", name);
    } else if (member_flag(role, "acts")) {
        setup_say(s, "The role %s was here before, and keeps its password. Its new objects act with its rights.", name);
    }
    if (reason[0] != '\0' && !same_text(name, im->owner)) {
        append_shell_words(&command, SQL_WORDS("sudo", "pgquorum", "database", "password", name, "--prompt"));
        setup_warn(s, "the password of %s was not carried over: %s. If that role must log in, run `%s`", name, reason,
                   buf_cstr(&command));
    }
}

void roles_report(struct import *im)
{
    const json_t *owner = json_object_get(im->roles, im->owner);
    const char *reason = member_text(owner, "needs_password");

    EACH_KEY(im->roles, name)
        report_role(im, name, json_object_get(im->roles, name));
    report_memberships(im);
    application_show_one(im->setup, im->name, im->owner);
    if (member_flag(owner, "no_login"))
        setup_say(im->setup, "    This role cannot log in, as at the source. Put one of its members in its place.");
    else if (member_flag(owner, "new") && reason[0] == '\0')
        setup_say(im->setup, "    password    as at the source");
    else
        password_show(im->setup, im->owner, "password_file");
    if (reason[0] != '\0')
        setup_say(im->setup, "                It is new. None was carried over: %s.", reason);
}
