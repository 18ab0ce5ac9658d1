/* The handover of `database import` (import.h). The temporary role that loaded the dump, the loader, owns every object
 * so far. This file runs the postponed statements that give the objects their real owners and privileges.
 *
 * These statements come from the dump, so the loader runs them: a superuser could be made to change a catalog or an
 * extension's object. For that the loader becomes a member of the owners. This is safe because it has only one session
 * by now, which runs only statements that evaluate no expression.
 *
 * An owner may have other databases, and we may have misread a statement. So the loader first tries each one while it
 * is a member of no role. The server then refuses whatever reaches beyond the stage. */

#include "import.h"

#include "cli/client/statement.h"
#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/sql_script.h"

#include <assert.h>
#include <stdio.h>

struct handover {
    struct import *import;
    json_t *joined;       /* as keys, the roles of which the loader is a member */
    char guest[NAME_LEN]; /* a role of which it is a member only until act_as_loader; "" none */
};

static void set_membership(struct handover *h, const char *role, bool member)
{
    roles_set_member(&h->import->superuser, role, h->import->stage, member);
}

/* A name_mapper that also makes the loader a member of each role whose rights the statement needs. */
static const char *map_and_join(void *handover, enum name_use use, const char *name)
{
    struct handover *h = handover;
    const char *role = roles_map(h->import, use, name);

    if (use == NAME_ACTOR && !same_text(role, "pg_database_owner") && !same_text(role, h->guest) &&
        json_object_get(h->joined, role) == NULL) {
        set_membership(h, role, true);
        json_object_set_new_nocheck(h->joined, role, json_true());
    }
    return role;
}

/* A name_mapper for statements that the operator may run later, when the database has its final name. */
static const char *map_for_operator(void *import, enum name_use use, const char *name)
{
    struct import *im = import;

    if (use == NAME_DATABASE)
        return im->name;
    return im->only_checks ? name : roles_map(im, use, name);
}

static void leave_to_operator(struct import *im, const char *sql)
{
    buf_auto renamed = {.max = STATEMENT_MAX};

    /* A publication that was left out must belong to a superuser. */
    if (sql_begins(sql, "ALTER PUBLICATION"))
        return;
    statement_rename(sql, map_for_operator, im, &renamed);
    leave_out(im, buf_cstr(&renamed));
}

static void apply_or_leave_out(struct handover *h, const char *sql)
{
    buf_auto renamed = {.max = STATEMENT_MAX};

    statement_rename(sql, map_and_join, h, &renamed);
    if (!load_if_allowed(h->import, buf_cstr(&renamed)))
        leave_to_operator(h->import, sql);
}

void handover_try(struct import *im)
{
    json_t *allowed = json_array();

    EACH_ITEM(im->postponed, item) {
        const char *sql = json_string_value(item);
        enum statement_kind kind = statement_kind(sql);

        if (kind == STATEMENT_GRANTOR || kind == STATEMENT_GRANTOR_END || load_on_trial(im, sql))
            json_array_append(allowed, item);
        else
            leave_to_operator(im, sql);
    }
    json_replace(&im->postponed, allowed);
}

/* ---- owners ---- */

/* A new owner must have the right to create its object. Nobody can connect, so everyone gets it for a moment. */
static const char missing_rights_sql[] =
    "SELECT format('CREATE ON SCHEMA %I', nspname) FROM pg_namespace"
    "  WHERE (oid >= 16384 OR nspname = 'public') AND nspname !~ '^pg_'"
    "  AND NOT has_schema_privilege('public', oid, 'CREATE')"
    " UNION ALL SELECT format('USAGE ON FOREIGN DATA WRAPPER %I', fdwname) FROM pg_foreign_data_wrapper"
    " UNION ALL SELECT format('CREATE ON DATABASE %I', current_database())";

static void change_owners(struct handover *h)
{
    struct import *im = h->import;
    result_auto *rights = DB_ROWS(&im->superuser, missing_rights_sql);

    for (int i = 0; i < PQntuples(rights); i++)
        DB_EXECUTE(&im->superuser, "SELECT format('GRANT %s TO PUBLIC', $1::text)", PQgetvalue(rights, i, 0));
    EACH_ITEM(im->postponed, item) {
        const char *sql = json_string_value(item);

        if (statement_kind(sql) == STATEMENT_OWNER)
            apply_or_leave_out(h, sql);
    }
    for (int i = 0; i < PQntuples(rights); i++)
        DB_EXECUTE(&im->superuser, "SELECT format('REVOKE %s FROM PUBLIC', $1::text)", PQgetvalue(rights, i, 0));
}

/* Gives im->owner the database itself, and the objects for which the dump names no owner. REASSIGN OWNED locks all its
 * objects at once, so tables and large objects are changed first, one by one. */
static void give_rest_to_owner(struct handover *h)
{
    struct import *im = h->import;

    (void)map_and_join(h, NAME_ACTOR, im->owner);
    DB_EXECUTE(&im->superuser,
               "SELECT format('ALTER TABLE %s OWNER TO %I', oid::regclass, $2::text) FROM pg_class"
               " WHERE relowner = $1::regrole AND relkind IN ('r', 'p', 'v', 'm')"
               " UNION ALL SELECT format('ALTER LARGE OBJECT %s OWNER TO %I', oid, $2) FROM pg_largeobject_metadata"
               " WHERE lomowner = $1::regrole",
               im->stage, im->owner);
    DB_EXECUTE(&im->superuser, "SELECT format('REASSIGN OWNED BY %I TO %I', $1::text, $2::text)", im->stage, im->owner);
}

/* ---- privileges and settings ---- */

/* Undoes act_as. If the loader stayed a member of the role, the server might record that role as the grantor of later
 * privileges. */
static void act_as_loader(struct handover *h)
{
    DB_RUN(&h->import->loader, "SET ROLE NONE");
    if (h->guest[0] != '\0')
        set_membership(h, h->guest, false);
    h->guest[0] = '\0';
}

static void act_as(struct handover *h, const char *name)
{
    const char *role = roles_map(h->import, NAME_ACTOR, name);
    buf_auto sql = {.max = STATEMENT_MAX};

    if (h->guest[0] != '\0')
        act_as_loader(h);
    if (json_object_get(h->joined, role) == NULL) {
        snprintf(h->guest, sizeof(h->guest), "%s", role);
        set_membership(h, role, true);
    }
    buf_printf(&sql, "SET ROLE ");
    append_identifier(&sql, role);
    DB_RUN(&h->import->loader, buf_cstr(&sql));
}

static void apply_privilege(struct handover *h, const char *sql)
{
    enum statement_kind kind = statement_kind(sql);
    const char *at = sql;
    char role[NAME_LEN];

    if (sql_take(&at, "SET SESSION AUTHORIZATION") && sql_take_value(&at, role, sizeof(role))) {
        act_as(h, role);
    } else if (kind == STATEMENT_GRANTOR_END) {
        act_as_loader(h);
    } else if (sql_take(&at, "ALTER ROLE") && sql_take_name(&at, role) &&
               (sql_begins(at, "SET") || sql_begins(at, "IN DATABASE"))) {
        act_as(h, role);
        apply_or_leave_out(h, sql);
        act_as_loader(h);
    } else if (kind == STATEMENT_PRIVILEGE) {
        apply_or_leave_out(h, sql);
    } else if (kind != STATEMENT_OWNER) {
        db_fail(h->import->setup, NOT_ONE_DATABASE);
    }
}

void hand_over_objects(struct import *im)
{
    json_auto_t *joined = json_object();
    struct handover h = {.import = im, .joined = joined};

    assert(!im->only_checks && same_text(PQuser(im->loader.conn), im->stage));
    assert(!import_follows(im) || member_is(im->follow.record, "phase", IMPORT_PHASE_STOPPED)); /* S130 */
    setup_say(im->setup, "Setting owners and privileges.");
    change_owners(&h);
    give_rest_to_owner(&h);
    EACH_ITEM(im->postponed, sql)
        apply_privilege(&h, json_string_value(sql));
    DB_EXECUTE(&im->superuser, "SELECT format('DROP OWNED BY %I', current_database())"); /* only privileges are left */
}
