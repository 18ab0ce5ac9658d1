/* Logical replication sends only rows. This file proves to `database import --finish` that nothing else has changed at
 * the source since the first copy (S322; see import.h).
 *
 * Equal definitions are not enough: ALTER COLUMN ... TYPE ... USING rewrites rows that are not sent, and a table may
 * have left the publication for a while, or have been replaced by its like. So we also compare the OIDs, and the IDs of
 * the transactions that last wrote the catalogs' rows. */

#include "import.h"

#include "cli/setup/db.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

/* A table's own row is also written by TRUNCATE and VACUUM FULL. That of its type shows a change of name. */
static const char catalog_sql[] =
    "SELECT format('%I.%I', nspname, relname), concat_ws(' ', c.oid, n.xmin,"
    "  (SELECT xmin FROM pg_type WHERE oid = reltype),"
    "  (SELECT string_agg(xmin::text, ',' ORDER BY attnum) FROM pg_attribute"
    "   WHERE attrelid = c.oid AND attnum > 0))" DUMPED_RELATIONS
    " UNION ALL SELECT format('the enum %I.%I', nspname, typname), string_agg(l.xmin::text, ',' ORDER BY l.oid)"
    "  FROM pg_enum l JOIN pg_type t ON t.oid = enumtypid JOIN pg_namespace n ON n.oid = typnamespace"
    "  WHERE nspname !~ '^pg_' AND nspname NOT IN (SELECT json_object_keys($1)) GROUP BY 1"
    " UNION ALL SELECT format('the type %I.%I', nspname, relname), string_agg(a.xmin::text, ',' ORDER BY attnum)"
    "  FROM pg_class c JOIN pg_attribute a ON attrelid = c.oid JOIN pg_namespace n ON n.oid = relnamespace"
    "  WHERE relkind = 'c' AND nspname !~ '^pg_' AND nspname NOT IN (SELECT json_object_keys($1)) GROUP BY 1";
static const char publication_sql[] =
    "SELECT 'the import''s publication', concat_ws(' ', oid, xmin, (SELECT string_agg(oid::text, ',' ORDER BY oid)"
    "  FROM pg_publication_rel WHERE prpubid = p.oid)) FROM pg_publication p WHERE pubname = $1"
    /* After a failover or a restore there, the source may lack commits that we have. */
    " UNION ALL SELECT 'the timeline', left(pg_walfile_name(pg_current_wal_lsn()), 8)";

static void add_rows(json_t *object, const PGresult *rows)
{
    for (int i = 0; i < PQntuples(rows); i++)
        json_object_set_new_nocheck(object, PQgetvalue(rows, i, 0), json_string_nocheck(PQgetvalue(rows, i, 1)));
}

static json_t *read_catalog(struct import *im)
{
    result_auto *relations = source_query(im, catalog_sql);
    result_auto *publication = DB_ROWS(&im->source.server, publication_sql, im->follow.name);
    json_t *catalog = json_object();

    add_rows(catalog, relations);
    add_rows(catalog, publication);
    return catalog;
}

/* Owners often stop the application's writes with this setting. */
static bool bars_writes(const char *sql)
{
    return (sql_begins(sql, "ALTER DATABASE") || sql_begins(sql, "ALTER ROLE")) &&
           sql_has(sql, "SET default_transaction_read_only");
}

/* The statements, as keys. */
static json_t *read_definitions(struct import *im, const json_t *options)
{
    const char *const dump[] = {PG_DUMP, "--create", "--schema-only", "--no-blobs", NULL};
    script_auto script = script_open(im, tool_start_with(im, dump, options, im->source.server.conn));
    json_t *definitions = json_object();

    for (const char *sql = script_next(&script); sql != NULL; sql = script_next(&script)) {
        if (!bars_writes(sql))
            json_object_set_new_nocheck(definitions, sql, json_true());
    }
    return definitions;
}

/* A table that was made while the slot waited is in the snapshot, but its changes would never arrive. */
static void check_all_published(struct import *im)
{
    result_auto *tables =
        source_query(im, "SELECT c.oid::regclass, (SELECT string_agg(pubname, ' ') FROM pg_publication p"
                         " JOIN pg_publication_rel ON prpubid = p.oid WHERE prrelid = c.oid)" PUBLISHED_TABLES);

    for (int i = 0; i < PQntuples(tables); i++) {
        if (!contains_any(PQgetvalue(tables, i, 1), SQL_WORDS(im->follow.name)))
            db_fail(im->setup, "%s was created at the source while the import began", PQgetvalue(tables, i, 0));
    }
}

void unchanged_remember(struct import *im)
{
    json_auto_t *options = json_copy(im->source.exclusions);

    json_array_append_new(options, json_sprintf("--snapshot=%s", im->source.snapshot));
    check_all_published(im);
    json_replace(&im->follow.catalog, read_catalog(im));
    json_replace(&im->follow.definitions, read_definitions(im, options));
}

/* The first key that `other` lacks, or has with another value. NULL if there is none. */
static const char *first_unmatched(const json_t *object, const json_t *other)
{
    EACH_PAIR(object, key, value) {
        if (!json_equal(value, json_object_get(other, key)))
            return key;
    }
    return NULL;
}

void unchanged_check_catalog(struct import *im)
{
    json_auto_t *now = read_catalog(im);
    const char *changed = first_unmatched(im->follow.catalog, now), *added = first_unmatched(now, im->follow.catalog);

    if (db_failed(im->setup))
        return;
    if (changed != NULL) {
        db_fail(im->setup, "%s was altered, replaced or dropped at the source since the copy began", changed);
        im->follow.is_void = true;
    } else if (added != NULL) {
        db_fail(im->setup, "%s was created at the source since the copy began. Drop it there, or import again", added);
    }
}

void unchanged_check_definitions(struct import *im)
{
    json_auto_t *now = read_definitions(im, im->source.exclusions);
    const char *added = first_unmatched(now, im->follow.definitions);
    const char *sql = added != NULL ? added : first_unmatched(im->follow.definitions, now);

    if (sql != NULL) {
        db_fail(im->setup,
                "the definitions at the source have changed since the copy began: `%.*s` is %s. Undo that "
                "there, or import again",
                statement_shown_len(sql), sql, added != NULL ? "new or different" : "gone");
    }
}
