/* Decides whether the dropped tables of `restore table` can get their definitions back, and names what went with them.
 *
 * Filling a table runs the functions of its checks, indexes and types, which its owner has chosen. So the printed
 * transaction refuses a superuser. If a superuser owns one of the command's tables, no other role could run it; then
 * superusers must own everything that the definitions create or use.
 *
 * After an obstacle, the tables come back with only their rows, and the copy stays for another attempt. */

#include "table.h"

#include "cli/backup/restore_sql.h"
#include "cli/terminal/controls.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <string.h>

#define DROPPED_TABLE "docs/restore/rows.md#a-dropped-table"

/* The tables $1, with all that belongs to them and that pg_dump writes for them. */
#define OWN                                                                                      \
    "WITH RECURSIVE own(classid, objid) AS (SELECT 'pg_class'::regclass::oid, unnest($1::oid[])" \
    " UNION SELECT d.classid, d.objid FROM own JOIN pg_depend d"                                 \
    "  ON (refclassid, refobjid) = (own.classid, own.objid) WHERE deptype IN ('a', 'i')"         \
    "  AND d.classid <> ALL ('{pg_statistic_ext, pg_publication_rel}'::regclass[])),"            \
    " relations AS (SELECT * FROM pg_class WHERE relkind IN ('r', 'p', 'S') AND (tableoid, oid) IN (TABLE own))"

/* Runs a query for the tables on the copy, and gives its one value to a query on the primary. */
static PGresult *ask_both(const struct tables *set, struct definition *d, const char *former_sql, const char *live_sql)
{
    result_auto *former = RESTORE_QUERY(set->cli, set->copy, former_sql, buf_cstr(&d->oids));

    return former != NULL ? RESTORE_QUERY(set->cli, set->primary, live_sql, result_text(former, 0, 0)) : NULL;
}

/* ---- obstacles ---- */

static bool find_superuser(const struct tables *set, struct definition *d)
{
    static const char sql[] = "SELECT " MAY_BE_SUPERUSER " FROM pg_authid r WHERE oid = $1::regrole";

    EACH_TABLE(set, t)
    {
        result_auto *res = RESTORE_QUERY(set->cli, set->primary, sql, table_acting_owner(t));

        if (res == NULL)
            return false;
        if (result_flag(res, 0, 0))
            d->for_superuser = true;
    }
    return true;
}

/* A new role with the owner's name may have had no right to the rows. */
static bool check_owners(const struct tables *set, struct definition *d)
{
    static const char former_sql[] =
        OWN " SELECT json_agg(o) FROM (SELECT relowner AS id, pg_get_userbyid(relowner) AS name,"
            " min(oid::regclass::text) AS relation FROM relations GROUP BY 1) o";
    static const char live_sql[] = "SELECT relation, quote_ident(name), r.oid IS NULL, " MAY_BE_SUPERUSER
                                   " FROM json_to_recordset($1) o(id oid, name name, relation text)"
                                   " LEFT JOIN pg_authid r ON (r.oid, rolname) = (id, name) ORDER BY 1";
    result_auto *res = ask_both(set, d, former_sql, live_sql);

    for (int row = 0; row < PQntuples(res); row++) {
        const char *relation = result_text(res, row, 0), *owner = result_text(res, row, 1);

        if (result_flag(res, row, 2)) {
            definition_line(&d->obstacles, "- The owner of %s, the role %s, was dropped or renamed.", relation, owner);
        } else if (d->for_superuser && !result_flag(res, row, 3)) {
            definition_line(&d->obstacles,
                            "- %s belongs to %s, but another of these tables needs a superuser, who must not run the "
                            "code of that role. Restore them with separate commands.",
                            relation, owner);
        }
    }
    return res != NULL;
}

/* The objects are matched by name, as the statements will do. A foreign key needs its table, but no certain index or
 * partition. A trigger is created after the rows, so its function does not run. Any other object may run what its
 * parts and the objects that it depends on do, such as a function in a domain's check. */
static bool check_needs(const struct tables *set, struct definition *d)
{
    static const char former_sql[] =
        OWN " SELECT json_agg(n) FROM (SELECT refclassid AS catalog,"
            "  pg_describe_object(refclassid, refobjid, 0) AS what,"
            "  bool_or(classid <> 'pg_trigger'::regclass OR refclassid <> 'pg_proc'::regclass) AS runs"
            " FROM own JOIN pg_depend USING (classid, objid) WHERE refobjid >= 16384 AND deptype IN ('n', 'a')"
            " AND refclassid = ANY ('{pg_class, pg_type, pg_proc, pg_operator, pg_opclass, pg_collation,"
            "  pg_ts_config}'::regclass[]) AND (refclassid, refobjid) NOT IN (TABLE own)"
            " AND (refclassid, refobjid) NOT IN (SELECT tableoid, oid FROM pg_class WHERE relkind IN ('i', 'I'))"
            " AND (classid, objid) NOT IN (SELECT tableoid, oid FROM pg_constraint WHERE conparentid <> 0)"
            " GROUP BY refclassid, refobjid) n";
    static const char live_sql[] =
        "WITH RECURSIVE needs AS (SELECT * FROM json_to_recordset(nullif($1, '')::json)"
        "  n(catalog oid, what text, runs bool)),"
        " objects(catalog, id, owner) AS (SELECT tableoid, oid, relowner FROM pg_class WHERE relkind NOT IN ('i', 't')"
        "  UNION ALL SELECT tableoid, oid, typowner FROM pg_type UNION ALL SELECT tableoid, oid, proowner FROM pg_proc"
        "  UNION ALL SELECT tableoid, oid, oprowner FROM pg_operator"
        "  UNION ALL SELECT tableoid, oid, opcowner FROM pg_opclass"
        "  UNION ALL SELECT tableoid, oid, collowner FROM pg_collation"
        "  UNION ALL SELECT tableoid, oid, cfgowner FROM pg_ts_config),"
        " present AS MATERIALIZED (SELECT pg_describe_object(catalog, id, 0) AS what, id FROM objects"
        "  WHERE id >= 16384 AND catalog IN (SELECT catalog FROM needs)),"
        " running(catalog, id) AS (SELECT catalog, id FROM needs JOIN present USING (what) WHERE runs"
        "  UNION SELECT next.* FROM running, LATERAL (SELECT refclassid, refobjid FROM pg_depend"
        "   WHERE (classid, objid) = (catalog, id) AND refobjid >= 16384 AND deptype IN ('n', 'a', 'i')"
        "   UNION ALL SELECT classid, objid FROM pg_depend WHERE (refclassid, refobjid) = (catalog, id)"
        "   AND deptype IN ('a', 'i') AND classid <> 'pg_trigger'::regclass) next)"
        " SELECT what, NULL FROM needs WHERE what NOT IN (SELECT what FROM present)"
        " UNION ALL (SELECT DISTINCT ON (owner) pg_describe_object(catalog, id, 0), owner::regrole::text"
        "  FROM running JOIN objects USING (catalog, id) JOIN pg_authid r ON r.oid = owner"
        "  WHERE NOT " MAY_BE_SUPERUSER " ORDER BY owner, id) ORDER BY 1";
    result_auto *res = ask_both(set, d, former_sql, live_sql);

    for (int row = 0; row < PQntuples(res); row++) {
        const char *what = result_text(res, row, 0), *owner = result_text(res, row, 1);

        if (owner[0] == '\0') {
            definition_line(&d->obstacles, "- The definition needs the %s, which is gone. %s", what,
                            starts_with(what, "table ") ? "Name that table too." : "Create it again.");
        } else if (d->for_superuser) {
            definition_line(&d->obstacles,
                            "- A superuser owns the table, but it uses the %s of the role %s, whose code a superuser "
                            "must not run.",
                            what, owner);
        }
    }
    return res != NULL;
}

/* A sequence, index or partition may have outlived the table, or another object may have got its name. */
static bool check_names(const struct tables *set, struct definition *d)
{
    static const char former_sql[] =
        OWN " SELECT json_agg(oid::regclass::text) FROM pg_class"
            " WHERE (tableoid, oid) IN (TABLE own) AND relnamespace <> 'pg_toast'::regnamespace";
    static const char live_sql[] = "SELECT name FROM json_array_elements_text($1) name"
                                   " WHERE to_regclass(name) IS NOT NULL ORDER BY 1";
    result_auto *res = ask_both(set, d, former_sql, live_sql);

    for (int row = 0; row < PQntuples(res); row++) {
        definition_line(&d->obstacles, "- The name %s is taken. Rename that object; a live table may need it.",
                        result_text(res, row, 0));
    }
    return res != NULL;
}

void tables_write_psql(const struct tables *set, struct buf *out)
{
    buf_printf(out, "`sudo pgquorum psql -d");
    buf_shell_word(out, PQdb(set->primary));
    buf_printf(out, "`");
}

static void write_dump_command(const struct tables *set, struct buf *out)
{
    buf_printf(out, "sudo pgquorum restore dump --dbname");
    buf_shell_word(out, PQdb(set->primary));
}

static void write_schema_command(const struct tables *set, struct buf *out)
{
    buf_printf(out, "This prints all former definitions: ");
    write_dump_command(set, out);
    buf_printf(out, " -- --schema-only\n");
}

static void explain_obstacles(const struct tables *set, struct definition *d, struct buf *out)
{
    buf_printf(out,
               "The statements below bring a dropped table back with ONLY THE ROWS: no keys, indexes, defaults, "
               "triggers, partitions, policies or grants.\n%s",
               buf_cstr(&d->obstacles));
    buf_printf(out, "To get those too, do NOT run them. Remove the cause and repeat this command, or see " DROPPED_TABLE
                    ".\n");
    write_schema_command(set, out);
    buf_printf(out, "\n");
    d->needs_copy = true;
}

/* ---- what the owner may not do ---- */

/* A superuser may have created the table, and then given it to an owner who could not have. */
static bool explain_privileges(const struct tables *set, struct definition *d, struct buf *out)
{
    static const char former_sql[] =
        OWN " SELECT json_agg(n) FROM (SELECT relowner AS owner, relnamespace::regnamespace::text AS schema,"
            "  NULL AS parent, NULL AS routine FROM relations"
            " UNION SELECT relowner, NULL, confrelid::regclass::text, NULL"
            "  FROM relations JOIN pg_constraint ON conrelid = relations.oid WHERE contype = 'f' AND conparentid = 0"
            " UNION SELECT relowner, NULL, NULL, tgfoid::regprocedure::text"
            "  FROM relations JOIN pg_trigger ON tgrelid = relations.oid WHERE NOT tgisinternal) n";
    static const char live_sql[] =
        "SELECT string_agg(format('GRANT %s TO %s;', privilege, owner::regrole), ' '),"
        " string_agg(format('REVOKE %s FROM %s;', privilege, owner::regrole), ' ')"
        " FROM (SELECT DISTINCT owner, CASE"
        "  WHEN NOT has_any_column_privilege(owner, to_regclass(parent), 'REFERENCES') THEN 'REFERENCES ON ' || parent"
        "  WHEN NOT has_schema_privilege(owner, to_regnamespace(schema), 'CREATE') THEN 'CREATE ON SCHEMA ' || schema"
        "  WHEN NOT has_function_privilege(owner, to_regprocedure(routine), 'EXECUTE')"
        "   THEN 'EXECUTE ON FUNCTION ' || routine"
        "  WHEN schema IS NOT NULL AND to_regnamespace(schema) IS NULL"
        "   AND NOT has_database_privilege(owner, current_database(), 'CREATE')"
        "   THEN format('CREATE ON DATABASE %I', current_database()) END AS privilege"
        "  FROM json_to_recordset($1) n(owner oid, schema text, parent text, routine text)) p"
        " WHERE privilege IS NOT NULL";
    result_auto *res = ask_both(set, d, former_sql, live_sql);

    if (result_text(res, 0, 0)[0] != '\0') {
        buf_printf(out, "The owner lacks a privilege to create the table. First run this with ");
        tables_write_psql(set, out);
        buf_printf(out, ":\n");
        definition_line(out, "%s", result_text(res, 0, 0));
        definition_line(out, "Take it back at the end with: %s", result_text(res, 0, 1));
        buf_printf(out, "\n");
    }
    return res != NULL;
}

/* ---- what went with the tables ---- */

/* These objects may belong to other roles, and newer rows may violate a foreign key. So they are only named. A view
 * depends on a table through its rule. A column that goes does not take its table along. */
static bool explain_dependents(const struct tables *set, struct definition *d)
{
    static const char sql[] =
        OWN ", taken(classid, objid, objsubid, is_part) AS (SELECT *, 0, true FROM own"
            " UNION SELECT CASE WHEN ev_class IS NULL THEN d.classid ELSE 'pg_class'::regclass::oid END,"
            "  coalesce(ev_class, d.objid), d.objsubid, ev_class IS NULL AND deptype <> 'n'"
            "   AND d.classid <> ALL ('{pg_statistic_ext, pg_publication_rel}'::regclass[])"
            "  FROM taken JOIN pg_depend d ON (refclassid, refobjid) = (taken.classid, taken.objid)"
            "   AND taken.objsubid IN (0, refobjsubid)"
            "  LEFT JOIN pg_rewrite r ON (r.tableoid, r.oid, rulename) = (d.classid, d.objid, '_RETURN'))"
            " SELECT DISTINCT CASE WHEN contype = 'f' THEN format('foreign key %I of %s', conname, conrelid::regclass)"
            "  ELSE pg_describe_object(classid, objid, objsubid) END,"
            " CASE WHEN contype = 'f' THEN format('ALTER TABLE %s ADD CONSTRAINT %I %s;', conrelid::regclass, conname,"
            "  pg_get_constraintdef(k.oid)) END, v.oid::regclass::text"
            " FROM taken LEFT JOIN pg_constraint k ON (k.tableoid, k.oid) = (classid, objid)"
            " LEFT JOIN pg_class v ON (v.tableoid, v.oid) = (classid, objid) AND relkind IN ('v', 'm')"
            " WHERE NOT is_part AND (classid, objid) NOT IN (TABLE own) AND coalesce(conparentid, 0) = 0 ORDER BY 1";
    result_auto *res = RESTORE_QUERY(set->cli, set->copy, sql, buf_cstr(&d->oids));
    buf_auto keys = {.max = FILE_LEN_MAX}, views = {.max = FILE_LEN_MAX};
    bool has_others = false;

    if (PQntuples(res) > 0)
        buf_printf(&d->notes, "These were dropped with the table, and the transaction does NOT bring them back:\n");
    for (int row = 0; row < PQntuples(res); row++) {
        const char *key = result_text(res, row, 1), *view = result_text(res, row, 2);

        definition_line(&d->notes, "- %s", result_text(res, row, 0));
        if (key[0] != '\0') {
            definition_line(&keys, "%s", key);
        } else if (view[0] != '\0' && same_text(SQL_SHOWN(view), view)) { /* a shell takes no U&"..." */
            buf_printf(&views, " --table");
            buf_shell_word(&views, view);
        } else {
            has_others = true;
        }
    }
    if (keys.len > 0) {
        buf_printf(&d->notes, "To add the foreign keys afterwards, run this as the owner of their tables:\n%s",
                   buf_cstr(&keys));
    }
    if (views.len > 0) {
        buf_printf(&d->notes, "To get the views afterwards, write this file, and run it in psql as their owner:\n");
        write_dump_command(set, &d->notes);
        buf_printf(&d->notes, "%s > views.sql\n", buf_cstr(&views));
    }
    if (has_others)
        write_schema_command(set, &d->notes);
    if (views.len > 0 || has_others)
        d->needs_copy = true;
    return res != NULL;
}

/* A dropped partition of a live table gets only what that table passes on. */
static bool explain_partition(const struct tables *set, struct definition *d, const struct table *t)
{
    static const char sql[] =
        "SELECT relkind = 'p' OR relacl IS NOT NULL OR relrowsecurity"
        " OR EXISTS (SELECT FROM pg_index JOIN pg_class i ON i.oid = indexrelid"
        "  WHERE indrelid = c.oid AND NOT i.relispartition)"
        " OR EXISTS (SELECT FROM pg_constraint WHERE conrelid = c.oid AND coninhcount = 0)"
        " OR EXISTS (SELECT FROM pg_trigger g WHERE tgrelid = c.oid AND NOT tgisinternal AND NOT EXISTS (SELECT"
        "  FROM pg_depend WHERE (classid, objid, deptype) = (g.tableoid, g.oid, 'P')))"
        " FROM pg_class c WHERE oid = $1";
    result_auto *res = RESTORE_QUERY(set->cli, set->copy, sql, table_former(t, TABLE_OID));

    if (result_flag(res, 0, 0)) {
        definition_line(&d->notes, "%s comes back WITHOUT its own keys, indexes, triggers, grants or partitions.",
                        table_former(t, TABLE_FULL_NAME));
        write_schema_command(set, &d->notes);
        d->needs_copy = true;
    }
    return res != NULL;
}

/* ---- the whole ---- */

static bool list_parents(const struct tables *set, struct definition *d)
{
    static const char former_sql[] =
        OWN " SELECT json_agg(n) FROM (SELECT relowner AS owner, confrelid::regclass::text AS parent"
            " FROM relations JOIN pg_constraint ON conrelid = relations.oid WHERE contype = 'f' AND conparentid = 0) n";
    static const char live_sql[] =
        "SELECT parent, bool_or(relrowsecurity AND relforcerowsecurity AND pg_has_role(owner, relowner, 'USAGE'))"
        " FROM json_to_recordset(nullif($1, '')::json) n(owner oid, parent text)"
        " JOIN pg_class ON oid = to_regclass(parent) GROUP BY 1 ORDER BY 1";

    d->parents = ask_both(set, d, former_sql, live_sql);
    return d->parents != NULL;
}

/* A sequence that a default uses comes back too if it is gone, although the table did not own it. A new one would give
 * out the old keys again. If somebody has already created one, other tables may use it, so it is only named. */
static bool add_lost_sequences(const struct tables *set, struct definition *d)
{
    static const char former_sql[] =
        OWN " SELECT json_object_agg(seqrelid, seqrelid::regclass::text) FROM pg_sequence"
            " WHERE ('pg_class'::regclass, seqrelid) IN (SELECT refclassid, refobjid"
            "  FROM own JOIN pg_depend USING (classid, objid) WHERE classid = 'pg_attrdef'::regclass)"
            " AND ('pg_class'::regclass::oid, seqrelid) NOT IN (TABLE own)";
    static const char live_sql[] = "SELECT string_agg(',' || key, '') FILTER (WHERE to_regclass(value) IS NULL),"
                                   " string_agg(value, ', ') FILTER (WHERE to_regclass(value) <> key::oid)"
                                   " FROM json_each_text(nullif($1, '')::json)";
    result_auto *res = ask_both(set, d, former_sql, live_sql);

    if (result_text(res, 0, 1)[0] != '\0') {
        definition_line(&d->notes,
                        "%s was created again, so it may GIVE OUT OLD KEYS. Advance it beyond them with setval().",
                        result_text(res, 0, 1));
    }
    d->oids.len -= strlen("}");
    buf_printf(&d->oids, "%s}", result_text(res, 0, 0));
    return res != NULL;
}

static bool list_relations(const struct tables *set, struct definition *d)
{
    static const char sql[] = OWN " SELECT oid::regclass, relnamespace::regnamespace, relowner, relkind = 'S',"
                                  " relpersistence = 'p', relkind = 'r' FROM relations ORDER BY oid";

    d->relations = RESTORE_QUERY(set->cli, set->copy, sql, buf_cstr(&d->oids));
    return d->relations != NULL;
}

bool tables_define(struct tables *set, struct buf *out)
{
    struct definition *d = &set->definition;

    *d = (struct definition){.oids.max = FILE_LEN_MAX,
                             .obstacles.max = FILE_LEN_MAX,
                             .before.max = FILE_LEN_MAX,
                             .after.max = FILE_LEN_MAX,
                             .notes.max = FILE_LEN_MAX};
    EACH_TABLE(set, t)
    {
        if (PQntuples(t->partition) > 0 && t->held_by == NULL && !explain_partition(set, d, t))
            return false;
        if (table_is_recreated(t))
            buf_printf(&d->oids, "%s%s", d->oids.len == 0 ? "{" : ",", table_former(t, TABLE_OID));
    }
    if (d->oids.len == 0)
        return true;
    buf_printf(&d->oids, "}");

    if (!add_lost_sequences(set, d) || !list_relations(set, d) || !publications_explain_dropped(set, d))
        return false;
    if (!find_superuser(set, d) || !check_owners(set, d) || !check_needs(set, d) || !check_names(set, d))
        return false;
    if (d->obstacles.len == 0 && !(list_parents(set, d) && definition_write(set, d)))
        return false;
    if (d->obstacles.len > 0)
        explain_obstacles(set, d, out);
    else if (!explain_privileges(set, d, out))
        return false;
    return explain_dependents(set, d);
}

void definition_close(struct definition *d)
{
    PQclear(d->relations);
    PQclear(d->parents);
    buf_close(&d->oids);
    buf_close(&d->obstacles);
    buf_close(&d->before);
    buf_close(&d->after);
    buf_close(&d->notes);
}
