/* What `restore table` must mind because the database has publications.
 *
 * A subscriber stops at rows of a table that it lacks, and at rows that it has already. It lacks the staged tables, and
 * has kept a dropped one, since a DROP is not replicated. So both are filled while they are unlogged. SET LOGGED then
 * writes them to the WAL for the standbys, as a rewrite, which no publication sends. */

#include "table.h"

#include "cli/backup/restore_sql.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/text.h"

#define SUBSCRIBERS "docs/restore/rows.md#subscribers"
#define NAMES "SELECT string_agg(DISTINCT quote_ident(pubname), ', ') FROM pg_publication p "

enum { PUBLISHES_SCHEMAS = 150000 };

PGresult *publications_of_all_tables(const struct tables *set)
{
    return RESTORE_QUERY(set->cli, set->primary, NAMES "WHERE puballtables");
}

bool publications_explain_dropped(const struct tables *set, struct definition *d)
{
    static const char of_schema_sql[] = NAMES "WHERE puballtables OR EXISTS (SELECT FROM pg_publication_namespace"
                                              " WHERE pnpubid = p.oid AND pnnspid = to_regnamespace($1))";
    bool has_schemas = PQserverVersion(set->primary) >= PUBLISHES_SCHEMAS;

    for (int row = 0; row < PQntuples(d->relations); row++) {
        const char *schema = result_text(d->relations, row, RELATION_SCHEMA);
        result_auto *res = NULL;

        if (!result_flag(d->relations, row, RELATION_HAS_ROWS) || !result_flag(d->relations, row, RELATION_IS_LOGGED))
            continue;
        res = has_schemas ? RESTORE_QUERY(set->cli, set->primary, of_schema_sql, schema)
                          : publications_of_all_tables(set);
        if (res == NULL)
            return false;
        if (result_text(res, 0, 0)[0] == '\0')
            continue;
        d->published = true;
        definition_line(&d->notes, "The publication %s covers %s, but its subscribers get none of the restored rows.",
                        result_text(res, 0, 0), result_text(d->relations, row, RELATION_NAME));
    }
    if (d->published) {
        buf_printf(&d->notes, "They keep their own, and get all later changes. If the table was changed after the "
                              "target, their rows DIFFER.\nThen, at the very end, drop and create the table there in "
                              "one transaction, and run: ALTER SUBSCRIPTION NAME REFRESH PUBLICATION;\n");
    }
    return true;
}

/* The inserts into a live table are published. That is right only if its subscribers have lost the same rows. */
static bool explain_live(const struct tables *set, const struct table *t, struct buf *notes)
{
    static const char sql[] =
        NAMES "JOIN pg_publication_tables USING (pubname)"
              " WHERE to_regclass(format('%I.%I', schemaname, tablename)) IN (SELECT $1::oid"
              "  UNION SELECT relid FROM pg_partition_tree($1::oid) UNION SELECT pg_partition_ancestors($1::oid))"
              " AND pubinsert AND ($2 OR NOT (pubdelete AND pubtruncate))";
    bool was_dropped = !same_text(table_live(t, TABLE_OID), table_former(t, TABLE_OID));
    result_auto *res =
        RESTORE_QUERY(set->cli, set->primary, sql, table_live(t, TABLE_OID), was_dropped ? "true" : "false");

    if (result_text(res, 0, 0)[0] != '\0') {
        buf_printf(notes,
                   "Subscribers of the publication %s may still have the missing rows of %s, and would STOP at them.\n"
                   "Delete those rows there FIRST; see " SUBSCRIBERS ".\n",
                   result_text(res, 0, 0), table_former(t, TABLE_FULL_NAME));
    }
    return res != NULL;
}

bool publications_explain(const struct tables *set, struct buf *notes)
{
    EACH_TABLE(set, t)
    {
        if (table_has_live(t) && t->held_by == NULL && !explain_live(set, t, notes))
            return false;
    }
    if (set->all_published) {
        buf_printf(notes,
                   "A publication is FOR ALL TABLES. Do not write to the tables in %s, and create or refresh no "
                   "subscription until you have dropped that schema.\n",
                   set->schema);
    }
    return true;
}
