/* Brings what logical replication omits, for `database import --finish` (import.h): sequences, large objects, the rows
 * of extensions' tables, and materialized views. The loader does it, and may do it again after a refusal. Unlogged
 * tables are left to tables.c. */

#include "import.h"

#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#define OMITTED_TABLES DUMPED_RELATIONS " AND relkind = 'r' AND e.oid IS NOT NULL"
#define UNLOGGED_TABLES DUMPED_RELATIONS " AND relkind = 'r' AND relpersistence <> 'p' AND e.oid IS NULL"
#define FILLED_VIEWS                                                                                      \
    " FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind = 'm' AND relispopulated" \
    " AND nspname NOT IN (SELECT json_object_keys($1)) AND $2::json IS NOT NULL AND NOT EXISTS ("         \
    "  SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e')"

struct omitted_sizes omitted_sizes(struct import *im)
{
    result_auto *sizes =
        source_query(im, "SELECT (SELECT coalesce(sum(pg_table_size(c.oid)), 0)" OMITTED_TABLES "),"
                         " (SELECT count(*) FROM pg_largeobject_metadata), pg_table_size('pg_largeobject'),"
                         " (SELECT coalesce(sum(pg_total_relation_size(c.oid)), 0)" FILLED_VIEWS "),"
                         " (SELECT coalesce(sum(pg_table_size(c.oid)), 0)" UNLOGGED_TABLES ")");
    uint64_t large_objects = result_number(sizes, 0, 1);

    return (struct omitted_sizes){
        .unlogged = result_number(sizes, 0, 4),
        .copied = result_number(sizes, 0, 0) + (large_objects > 0 ? result_number(sizes, 0, 2) : 0),
        .refreshed = result_number(sizes, 0, 3),
        .large_objects = large_objects,
    };
}

void omitted_report_size(struct import *im)
{
    struct omitted_sizes sizes = omitted_sizes(im);
    uint64_t copied = sizes.unlogged + sizes.copied, refreshed = sizes.refreshed, compared = tables_lookalikes_size(im);

    if (db_failed(im->setup))
        return;
    json_add(im->setup->result, "finish_copies_bytes", json_integer((json_int_t)copied));
    json_add(im->setup->result, "finish_refreshes_bytes", json_integer((json_int_t)refreshed));
    json_add(im->setup->result, "finish_compares_bytes", json_integer((json_int_t)compared));
    setup_say(im->setup,
              "While the application is stopped, --finish will copy %.1f MB (unlogged tables, extensions' "
              "tables and %s large object(s)), and refresh %.1f MB of materialized views.",
              (double)copied / (1 << 20), NUMBER_TEXT(sizes.large_objects), (double)refreshed / (1 << 20));
    if (compared > 0) {
        setup_say(im->setup,
                  "It will also compare %.1f MB of tables without a primary key, in which equal values may "
                  "differ, as 1.0 and 1.00 do. A primary key avoids that.",
                  (double)compared / (1 << 20));
    }
}

/* ---- sequences ---- */

/* An array of JSON texts, each with the values of up to 200 sequences. */
static json_t *read_sequences(struct import *im)
{
    result_auto *queries = source_query(
        im, "SELECT format('SELECT json_agg(s ORDER BY name) FROM (%s) s', string_agg(format("
            "'SELECT %L::text AS name, last_value, is_called FROM %1$s', name), ' UNION ALL '))"
            " FROM (SELECT c.oid::regclass AS name, row_number() OVER (ORDER BY c.oid) / 200 AS batch" DUMPED_RELATIONS
            " AND relkind = 'S') sequences GROUP BY batch ORDER BY batch");
    json_t *batches = json_array();

    for (int i = 0; i < PQntuples(queries); i++) {
        result_auto *values = DB_ROWS(&im->source.server, PQgetvalue(queries, i, 0));

        json_array_append_new(batches, json_string_nocheck(result_text(values, 0, 0)));
    }
    return batches;
}

void omitted_set_sequences(struct import *im)
{
    EACH_ITEM(im->follow.sequences, batch) {
        DB_RUN(&im->loader,
               "SELECT count(setval(name::regclass, last_value, is_called))"
               " FROM json_to_recordset($1) s (name text, last_value bigint, is_called boolean)",
               json_string_value(batch));
    }
}

/* ---- tables and large objects ---- */

/* The options with which pg_dump prints them. NULL if the source has none. */
static json_t *choose_rows(struct import *im)
{
    result_auto *tables = source_query(im, "SELECT '--table=' || c.oid::regclass" OMITTED_TABLES " ORDER BY c.oid");
    json_auto_t *options = json_array();

    for (int i = 0; i < PQntuples(tables); i++)
        json_array_append_new(options, json_string_nocheck(PQgetvalue(tables, i, 0)));
    if (json_array_size(options) > 0)
        return json_incref(options);
    if (DB_ANY(&im->source.server, "SELECT FROM pg_largeobject_metadata LIMIT 1"))
        return json_pack("[s]", "--exclude-schema=*");
    return NULL;
}

static struct tool dump_rows(struct import *im, const json_t *options)
{
    return tool_start_with(im, (const char *[]){PG_DUMP, "--data-only", "--blobs", "--strict-names", NULL}, options,
                           im->source.server.conn);
}

/* An extension's condition tells its users' rows from those of its script. pg_cron's tables are cron.c's. */
static const char clearing_sql[] =
    "SELECT format('DELETE FROM ONLY %s %s', c.oid::regclass, condition) FROM pg_extension,"
    "  unnest(extconfig, extcondition) e (relation, condition), pg_class c WHERE c.oid = relation AND relkind = 'r'"
    " UNION ALL SELECT format('DELETE FROM ONLY %s', oid::regclass) FROM pg_class WHERE relowner = $1::regrole"
    "  AND relkind = 'r' AND $2 AND relnamespace = to_regnamespace('cron')"
    " UNION ALL SELECT format('SELECT lo_unlink(%s)', oid) FROM pg_largeobject_metadata";

static void bring_rows(struct import *im)
{
    json_auto_t *options = choose_rows(im);

    DB_EXECUTE(&im->superuser,
               "SELECT format('GRANT DELETE ON %s TO %I', c.oid::regclass, $1::text)"
               " FROM pg_extension JOIN pg_class c ON c.oid = ANY (extconfig) WHERE relkind = 'r'",
               im->stage);
    DB_EXECUTE(&im->loader, clearing_sql, im->stage, im->cron_jobs != NULL ? "true" : "false");
    if (options != NULL)
        im->follow.rows_digest = load_script(im, dump_rows(im, options), false);
}

static uint64_t digest_rows(struct import *im, const json_t *options)
{
    script_auto script = script_open(im, dump_rows(im, options));

    for (const char *sql = script_next(&script); sql != NULL; sql = script_next(&script))
        script_skip_rows(&script, sql);
    return script.digest;
}

/* ---- materialized views ---- */

/* Refreshes those that can be, and returns the others. Unless it is the last round, they are only tried. */
static json_t *refresh_round(struct import *im, const json_t *statements, bool is_last)
{
    json_t *failed = json_array();

    EACH_ITEM(statements, sql) {
        result_auto *result = db_failed(im->setup) ? NULL : load_try(im, json_string_value(sql));

        if (!result_ok(result) && is_last)
            leave_out_failed(im, json_string_value(sql), result);
        else if (!result_ok(result))
            json_array_append(failed, sql);
    }
    return failed;
}

/* One view may read another through a function, which no catalog shows. So all are emptied first. Reading an empty one
 * is an error, and that view is then tried again in the next round. */
void omitted_refresh_views(struct import *im)
{
    result_auto *filled = source_query(
        im, "SELECT format('REFRESH MATERIALIZED VIEW %s;', c.oid::regclass)" FILLED_VIEWS " ORDER BY c.oid");
    json_auto_t *waiting = json_array();
    size_t before;

    DB_EXECUTE(&im->loader,
               "SELECT format('REFRESH MATERIALIZED VIEW %s WITH NO DATA', oid::regclass) FROM pg_class"
               " WHERE relkind = 'm' AND relowner = $1::regrole",
               im->stage);
    for (int i = 0; i < PQntuples(filled); i++)
        json_array_append_new(waiting, json_string_nocheck(PQgetvalue(filled, i, 0)));
    do {
        before = json_array_size(waiting);
        json_replace(&waiting, refresh_round(im, waiting, false));
    } while (json_array_size(waiting) < before);
    json_decref(refresh_round(im, waiting, true));
}

void omitted_bring(struct import *im)
{
    setup_say(im->setup, "Copying what replication omits.");
    json_replace(&im->follow.sequences, read_sequences(im));
    bring_rows(im);
}

void omitted_check_unchanged(struct import *im)
{
    json_auto_t *sequences = read_sequences(im), *options = choose_rows(im);
    uint64_t digest = options != NULL ? digest_rows(im, options) : 0;

    if (!json_equal(sequences, im->follow.sequences) || digest != im->follow.rows_digest)
        db_fail(im->setup, SOURCE_WAS_WRITTEN);
}
