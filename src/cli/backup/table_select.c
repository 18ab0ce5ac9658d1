/* Chooses the tables that `restore table` loads, and reads their definitions. */

#include "table.h"

#include "cli/backup/restore_sql.h"
#include "cli/terminal/controls.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <string.h>

/* ---- which table ---- */

/* `name` is written as in SQL, or is an OID. Without a schema, it means any but those that this command has made. */
PGresult *tables_find(const struct cli *cli, PGconn *conn, const char *name)
{
    static const char sql[] =
        "SELECT c.oid, format('%I.%I', nspname, relname), quote_ident(nspname), quote_ident(relname), relowner,"
        " relrowsecurity, relrowsecurity AND relforcerowsecurity,"
        " relkind = 'r' AND EXISTS (SELECT FROM pg_inherits WHERE inhparent = c.oid),"
        " coalesce(pg_partition_root(c.oid)::oid, c.oid)"
        " FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace,"
        " parse_ident(CASE WHEN $1 !~ '^[0-9]+$' THEN $1 END) part"
        " WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND c.oid >= 16384 AND (c.oid::text = $1"
        " OR part::name[] = ARRAY[nspname, relname]"
        " OR part::name[] = ARRAY[relname] AND nspname !~ '^" SCHEMA_PREFIX "[0-9_]+$') ORDER BY 2";
    PGresult *tables = RESTORE_QUERY(cli, conn, sql, name);

    if (PQntuples(tables) <= 1)
        return tables;
    cli_error(cli, "several schemas have that table; write it as %s or %s",
              SQL_SHOWN(result_text(tables, 0, TABLE_FULL_NAME)), SQL_SHOWN(result_text(tables, 1, TABLE_FULL_NAME)));
    PQclear(tables);
    return NULL;
}

/* Finds a table by name, or else by the OID that it has on the other server (`elsewhere`), since it may have been
 * renamed. */
static PGresult *find_table(const struct cli *cli, PGconn *conn, const char *name, const PGresult *elsewhere)
{
    PGresult *named = tables_find(cli, conn, name);

    if (named == NULL || PQntuples(named) > 0 || PQntuples(elsewhere) != 1)
        return named;
    PQclear(named);
    return tables_find(cli, conn, result_text(elsewhere, 0, TABLE_OID));
}

/* The rows of a dropped partition go into its partitioned table, if that still exists. */
static bool find_partitioned(const struct tables *set, struct table *t)
{
    static const char former_sql[] = "SELECT coalesce(inhparent, 0), oid::regclass, pg_get_expr(relpartbound, 0)"
                                     " FROM pg_class LEFT JOIN pg_inherits ON inhrelid = oid AND relispartition"
                                     " WHERE oid = $1";
    static const char live_sql[] = "SELECT format('CREATE TABLE %1$s PARTITION OF %2$s %3$s; ALTER TABLE %1$s OWNER TO"
                                   " %4$s', $2::text, oid::regclass, $3::text, relowner::regrole)"
                                   " FROM pg_class WHERE oid = $1";
    result_auto *former = RESTORE_QUERY(set->cli, set->copy, former_sql, table_former(t, TABLE_OID));
    const char *parent = result_text(former, 0, 0);

    PQclear(t->live);
    t->live = former != NULL ? tables_find(set->cli, set->primary, parent) : NULL;
    if (t->live != NULL) {
        t->partition = RESTORE_QUERY(set->cli, set->primary, live_sql, parent, result_text(former, 0, 1),
                                     result_text(former, 0, 2));
    }
    return t->partition != NULL;
}

static bool identify(const struct tables *set, struct table *t, const char *name)
{
    result_auto *today = tables_find(set->cli, set->primary, name);

    t->former = today != NULL ? find_table(set->cli, set->copy, name, today) : NULL;
    if (t->former == NULL)
        return false;
    if (PQntuples(t->former) == 0) {
        cli_error(set->cli, "the database %s had no table %s at the target. " USE_QUOTES, PQdb(set->copy), name);
        return false;
    }
    t->live = find_table(set->cli, set->primary, table_former(t, TABLE_FULL_NAME), t->former);
    return t->live != NULL && (table_has_live(t) || find_partitioned(set, t));
}

/* ---- its definition ---- */

static bool list_parts(const struct tables *set, struct table *t)
{
    static const char obstacles_sql[] =
        PARTS "SELECT oid::regclass, 'is unlogged or foreign, so no backup has its rows' FROM parts"
              " WHERE relkind <> 'r' OR relpersistence <> 'p' UNION ALL"
              " SELECT oid::regclass, 'was locked at the target, as by a DROP or TRUNCATE that had begun; `pgquorum"
              " restore find` shows the target before it' FROM parts JOIN pg_locks ON relation = oid"
              " WHERE mode = 'AccessExclusiveLock'"
              " AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
    static const char parts_sql[] = PARTS "SELECT oid::regclass, relfilenode FROM parts ORDER BY oid";

    t->obstacles = RESTORE_QUERY(set->cli, set->copy, obstacles_sql, table_former(t, TABLE_OID));
    if (t->obstacles != NULL)
        t->parts = RESTORE_QUERY(set->cli, set->copy, parts_sql, table_former(t, TABLE_OID));
    return t->parts != NULL;
}

/* Lists the table's columns, with domains resolved to their base types. Generated columns are listed apart, because
 * COPY cannot read them. */
static bool list_columns(const struct tables *set, struct table *t)
{
    static const char sql[] =
        "WITH RECURSIVE columns AS (SELECT attnum AS n, quote_ident(attname) AS name, attnotnull AND NOT EXISTS (SELECT"
        "   FROM pg_constraint WHERE (conrelid, contype, conkey[1]) = (attrelid, 'n', attnum) AND NOT convalidated)"
        "  AS required,"
        "  attgenerated <> '' AS generated, atttypid AS type, atttypmod AS modifier,"
        "  format_type(atttypid, atttypmod) AS declared"
        "  FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped"
        " UNION ALL SELECT n, name, required, generated, typbasetype, typtypmod, declared"
        "  FROM columns JOIN pg_type ON oid = type WHERE typtype = 'd')"
        " SELECT string_agg(name, ', ' ORDER BY n) FILTER (WHERE NOT generated),"
        " json_agg(c) FILTER (WHERE NOT generated), string_agg(name, ', ' ORDER BY n) FILTER (WHERE generated)"
        " FROM (SELECT columns.*, ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid IN (type, typelem)) AS labels"
        "  FROM columns JOIN pg_type ON oid = type WHERE typtype <> 'd') c";

    t->columns = RESTORE_QUERY(set->cli, set->copy, sql, table_former(t, TABLE_OID));
    if (t->columns != NULL && result_text(t->columns, 0, COLUMNS_NAMES)[0] == '\0')
        cli_error(set->cli, "%s had no columns at the target", SQL_SHOWN(table_former(t, TABLE_FULL_NAME)));
    return result_text(t->columns, 0, COLUMNS_NAMES)[0] != '\0';
}

/* A partitioned table and its partitions count as one table here. The foreign keys at the target matter too, because
 * DROP TABLE ... CASCADE removes those that refer to the table. */
static bool list_references(const struct tables *set, struct table *t)
{
    static const char sql[] = "SELECT oid, coalesce(pg_partition_root(confrelid)::oid, confrelid)"
                              " FROM pg_constraint WHERE contype = 'f' AND conparentid = 0"
                              " AND coalesce(pg_partition_root(conrelid)::oid, conrelid) = nullif($1, '')::oid"
                              " ORDER BY oid";

    t->former_references = RESTORE_QUERY(set->cli, set->copy, sql, table_former(t, TABLE_ROOT));
    if (t->former_references != NULL)
        t->live_references = RESTORE_QUERY(set->cli, set->primary, sql, table_live(t, TABLE_ROOT));
    return t->live_references != NULL;
}

static bool has_reference(const PGresult *references, const char *root)
{
    for (int row = 0; row < PQntuples(references); row++) {
        if (same_text(result_text(references, row, REFERENCE_ROOT), root))
            return true;
    }
    return false;
}

bool table_refers_now(const struct table *t, const struct table *parent)
{
    return has_reference(t->live_references, table_live(parent, TABLE_ROOT));
}

void table_close(struct table *t)
{
    PQclear(t->former);
    PQclear(t->live);
    PQclear(t->partition);
    PQclear(t->parts);
    PQclear(t->obstacles);
    PQclear(t->columns);
    PQclear(t->former_references);
    PQclear(t->live_references);
    PQclear(t->comparison.columns);
    buf_close(&t->comparison.setvals);
    *t = (struct table){0};
}

/* ---- the set ---- */

static struct table *append(struct tables *set, const char *name)
{
    struct table *t = &set->all[set->nr];

    if (set->nr == TABLES_MAX) {
        cli_error(set->cli, "these tables refer to too many others whose keys may have been used again");
        return NULL;
    }
    set->nr++;
    return identify(set, t, name) ? t : NULL;
}

static void remove_last(struct tables *set)
{
    assert(set->nr > 0);
    set->nr--;
    table_close(&set->all[set->nr]);
}

static bool examine(const struct tables *set, struct table *t)
{
    if (!list_parts(set, t) || (t->named && !table_check_readable(set, t)))
        return false;
    return list_columns(set, t) && list_references(set, t) && table_compare(set, t);
}

static bool add_named(struct tables *set, const char *name)
{
    struct table *t = append(set, name);

    if (t == NULL)
        return false;
    if (ANY_OF(set->all, set->nr - 1, other, same_text(table_former(other, TABLE_OID), table_former(t, TABLE_OID))))
        remove_last(set);
    else
        t->named = true;
    return true;
}

/* A dropped partition comes back with its partitioned table, if that is named too, as `restore find` does. */
static bool remove_covered_partitions(struct tables *set)
{
    static const char sql[] = "SELECT relid::oid FROM pg_partition_ancestors($1::oid) WHERE relid <> $1::oid";

    for (unsigned i = set->nr; i-- > 0;) {
        struct table *t = &set->all[i];
        result_auto *above = RESTORE_QUERY(set->cli, set->copy, sql, table_former(t, TABLE_OID));
        bool covered = false;

        if (above == NULL)
            return false;
        for (int row = 0; row < PQntuples(above); row++) {
            if (ANY_OF(set->all, set->nr, other, same_text(table_former(other, TABLE_OID), result_text(above, row, 0))))
                covered = true;
        }
        if (covered && !table_has_live(t)) {
            table_close(t);
            set->nr--;
            memmove(t, t + 1, (set->nr - i) * sizeof(*t));
            set->all[set->nr] = (struct table){0};
        }
    }
    return true;
}

/* Old rows must not be attached to new ones that merely have the same keys. So a referenced table whose keys have
 * started again joins the set, although the operator has not named it. */
static bool add_referenced(struct tables *set, const char *oid)
{
    struct table *t = append(set, oid);

    if (t == NULL || !examine(set, t))
        return false;
    if (t->comparison.reused || (t->comparison.restarted && t->comparison.missing > 0))
        return true;
    if (t->comparison.missing > 0) {
        buf_printf(&set->remarks,
                   "The referenced table %s has lost rows too. Rows that refer to those need it restored as well.\n",
                   table_former(t, TABLE_FULL_NAME));
    }
    remove_last(set);
    return true;
}

static bool add_all_referenced(struct tables *set)
{
    json_auto_t *seen = json_object();

    EACH_TABLE(set, t)
    {
        json_add_true(seen, table_former(t, TABLE_ROOT), true);
    }
    EACH_TABLE(set, t)
    { /* also those that the loop appends */
        for (int row = 0; row < PQntuples(t->former_references); row++) {
            const char *root = result_text(t->former_references, row, REFERENCE_ROOT);

            if (member_flag(seen, root))
                continue;
            json_add_true(seen, root, true);
            if (!add_referenced(set, root))
                return false;
        }
    }
    return true;
}

/* A delete has also changed the tables whose foreign keys have an action. The transaction checks only the set. */
static bool remark_on_referrers(struct tables *set, const struct table *t)
{
    static const char sql[] = "SELECT root, root::regclass, bool_or(confdeltype <> 'c') FROM pg_constraint,"
                              " coalesce(pg_partition_root(conrelid)::oid, conrelid) root"
                              " WHERE contype = 'f' AND confdeltype IN ('c', 'n', 'd')"
                              " AND coalesce(pg_partition_root(confrelid)::oid, confrelid) = $1 GROUP BY 1 ORDER BY 1";
    result_auto *res = RESTORE_QUERY(set->cli, set->copy, sql, table_former(t, TABLE_ROOT));

    for (int row = 0; row < PQntuples(res); row++) {
        if (ANY_OF(set->all, set->nr, other, same_text(table_former(other, TABLE_ROOT), result_text(res, row, 0))))
            continue;
        buf_printf(&set->remarks, "A delete from %s also %s %s. To get those back, name both in one command.\n",
                   table_former(t, TABLE_FULL_NAME),
                   result_flag(res, row, 2) ? "resets references in" : "deletes rows of", result_text(res, row, 1));
    }
    return res != NULL;
}

/* Holds `t` back, and each table that refers to it, directly or not. */
static void hold(const struct tables *set, struct table *t, const struct table *reused)
{
    t->held_by = reused;
    EACH_TABLE(set, child)
    {
        bool refers =
            table_refers_now(child, t) || has_reference(child->former_references, table_former(t, TABLE_ROOT));

        if (refers && child->held_by == NULL)
            hold(set, child, reused);
    }
}

bool tables_select(struct tables *set, const struct table_request *request)
{
    for (unsigned i = 0; i < request->names_nr; i++) {
        if (!add_named(set, request->names[i]))
            return false;
    }
    if (!remove_covered_partitions(set))
        return false;
    EACH_TABLE(set, t)
    {
        if (!examine(set, t))
            return false;
    }
    if (!add_all_referenced(set))
        return false;
    EACH_TABLE(set, t)
    {
        if (t->comparison.reused)
            hold(set, t, t);
        if (t->comparison.missing > 0 && !remark_on_referrers(set, t))
            return false;
    }
    return true;
}
