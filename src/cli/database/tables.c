/* The tables whose rows `database import --finish` (import.h) compares or copies. Each item of follow.tables has
 * "name", the source's "oid", "columns" as COPY names them, "bytes", the "reason", whether to "copy" it, and the
 * "digest" of the rows that the source has sent. One that is "created" gets its definition when that is brought.
 *
 * One reason needs no change at the source. Without a primary key, the identity FULL makes the worker take the first
 * row that is equal to the source's old one. But equal values need not be the same: 1.0 and 1.00, '1 day' and
 * '24 hours', or two spellings in citext. */

#include "import.h"

#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

/* A btree operator class says through its support function 4 that equal values are the same. That is untrue for
 * interval and for char without a length. It is true for numeric with a scale, and for varchar, which has no class. */
#define HAS_LOOKALIKES                                                                                       \
    "EXISTS (" PARTS_OF_ROW " AND (typtype IN ('r', 'm') OR " IS_BASE_TYPE " AND ("                          \
    "  EXISTS (SELECT FROM pg_collation WHERE oid = part.collation AND NOT collisdeterministic) OR NOT CASE" \
    "  WHEN t.oid IN ('numeric'::regtype, 'bpchar'::regtype) THEN modifier >= 0"                             \
    "  WHEN t.oid IN ('varchar'::regtype, 'interval'::regtype) THEN t.oid = 'varchar'::regtype"              \
    "  ELSE EXISTS (SELECT FROM pg_opclass JOIN pg_am m ON m.oid = opcmethod"                                \
    "   JOIN pg_amproc ON amprocfamily = opcfamily AND amproclefttype = opcintype"                           \
    "   WHERE amname = 'btree' AND opcdefault AND opcintype = t.oid AND amprocnum = 4) END)))"
#define HAS_PRIMARY_KEY "EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)"
#define MAY_CONFUSE_ROWS \
    "CASE WHEN relreplident = 'f' AND NOT " HAS_PRIMARY_KEY " THEN " HAS_LOOKALIKES " ELSE false END"
#define COLUMNS " FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped"
#define COLUMN_TYPES \
    "(SELECT string_agg(format('%I %s', attname, format_type(atttypid, atttypmod)), ',' ORDER BY attname)" COLUMNS ")"

uint64_t tables_lookalikes_size(struct import *im)
{
    result_auto *size =
        source_query(im, "SELECT coalesce(sum(pg_table_size(c.oid)), 0)" PUBLISHED_TABLES " AND " MAY_CONFUSE_ROWS);

    return result_number(size, 0, 0);
}

/* ---- choosing them ---- */

enum { NAME, OID, IS_UNLOGGED, IS_FOLLOWED, HAS_LOOKALIKE };

/* A table is followed if it has been in the publication all along; $3 is that publication's first fingerprint. */
static const char candidates_sql[] =
    "SELECT format('%I.%I', nspname, relname), c.oid, relpersistence <> 'p', c.oid IN (SELECT prrelid"
    "  FROM pg_publication_rel r JOIN unnest(string_to_array(split_part($3, ' ', 3), ',')::oid[]) o ON o = r.oid),"
    " " MAY_CONFUSE_ROWS DUMPED_RELATIONS " AND relkind = 'r' AND e.oid IS NULL ORDER BY c.oid";
static const char details_sql[] =
    "SELECT concat(c.oid::regclass, (SELECT ' (' || string_agg(quote_ident(attname), ',' ORDER BY attnum) || "
    "')'" COLUMNS " AND attgenerated = '')), pg_table_size(c.oid), " COLUMN_TYPES " FROM pg_class c WHERE oid = $1";

/* The worker fails at the next row of such a table, or stores it otherwise than the source does. */
static void refuse_changed_columns(struct import *im, const char *table, const char *theirs)
{
    result_auto *ours =
        DB_ROWS(&im->superuser, "SELECT " COLUMN_TYPES " FROM pg_class c WHERE oid = to_regclass($1)", table);

    if (PQntuples(ours) > 0 && !same_text(result_text(ours, 0, 0), theirs)) {
        db_fail(im->setup, "the columns of %s have changed at the source, and replication cannot follow that", table);
        im->follow.is_void = true;
    }
}

static void add_table(struct import *im, const PGresult *candidates, int row, const char *reason, bool is_created)
{
    result_auto *details = DB_ROWS(&im->source.server, details_sql, PQgetvalue(candidates, row, OID));
    const char *name = PQgetvalue(candidates, row, NAME);
    json_t *table = json_object();

    if (result_flag(candidates, row, IS_FOLLOWED) && json_object_get(im->follow.catalog, name) != NULL)
        refuse_changed_columns(im, name, result_text(details, 0, 2));
    json_add(table, "name", json_string_nocheck(name));
    json_add_text(table, "oid", PQgetvalue(candidates, row, OID));
    json_add(table, "columns", json_string_nocheck(result_text(details, 0, 0)));
    json_add(table, "bytes", json_integer((json_int_t)result_number(details, 0, 1)));
    json_add_text(table, "reason", reason);
    json_add_true(table, "created", is_created);
    json_add_true(table, "copy", is_created || result_flag(candidates, row, IS_UNLOGGED));
    json_array_append_new(im->follow.tables, table);
}

void tables_choose(struct import *im, const char *doubt)
{
    const struct follow *f = &im->follow;
    text_auto *schemas = json_dumps(im->excluded_schemas, 0), *extensions = json_dumps(im->excluded_extensions, 0);
    result_auto *all =
        DB_ROWS(&im->source.server, candidates_sql, schemas, extensions, member_text(f->catalog, PUBLICATION_KEY));

    json_replace(&im->follow.tables, json_array());
    for (int i = 0; i < PQntuples(all); i++) {
        const char *name = PQgetvalue(all, i, NAME);
        const json_t *fingerprint = json_object_get(f->catalog, name);

        if (fingerprint == NULL)
            add_table(im, all, i, "it is new", true);
        else if (differences_touch(&f->differences, name))
            add_table(im, all, i, "it was detached, replaced or redefined", true);
        else if (result_flag(all, i, IS_UNLOGGED))
            add_table(im, all, i, "it is unlogged", false);
        else if (!result_flag(all, i, IS_FOLLOWED))
            add_table(im, all, i, "it was not published all along", false);
        else if (!json_equal(fingerprint, json_object_get(f->catalog_now, name)))
            add_table(im, all, i, "it or its schema was altered or rewritten", false);
        else if (result_flag(all, i, HAS_LOOKALIKE))
            add_table(im, all, i, "it has no primary key, and equal values may differ", false);
        else if (doubt != NULL)
            add_table(im, all, i, doubt, false);
    }
}

/* ---- comparing and copying ---- */

/* Both servers then print a value alike, and the loader reads it rightly with any settings of its own. Only money needs
 * the source's locale on both sides. */
const char tables_formats_sql[] =
    "SELECT set_config(name, value, false) FROM (VALUES ('DateStyle', 'ISO'), ('IntervalStyle', 'postgres'),"
    " ('TimeZone', 'UTC'), ('extra_float_digits', '3'), ('bytea_output', 'hex')) s (name, value)";

static void note_digest(json_t *table, struct table_summary summary)
{
    json_add(table, "digest", json_id(summary.digest));
}

static bool has_digest(const json_t *table, struct table_summary summary)
{
    return member_is(table, "digest", NUMBER_TEXT(summary.digest));
}

/* If this server lacks that locale, tables with money only seem to differ. */
void tables_compare(struct import *im)
{
    struct db *there = &im->source.server, *here = &im->superuser;
    result_auto *money = DB_ROWS(there, "SHOW lc_monetary");

    DB_RUN(there, tables_formats_sql);
    DB_RUN(here, tables_formats_sql);
    PQclear(DB_TRY(here, "SELECT set_config('lc_monetary', $1, false)", result_text(money, 0, 0)));
    EACH_ITEM(im->follow.tables, table) {
        if (member_flag(table, "copy") || db_failed(im->setup))
            continue;
        setup_say(im->setup, "    comparing %s", member_text(table, "name"));
        note_digest(table, table_read(there, member_text(table, "columns")));
        json_add_true(table, "copy", !has_digest(table, table_read(here, member_text(table, "columns"))));
    }
}

static PGresult *try_on(struct import *im, const char *before, const char *table, const char *after)
{
    buf_auto sql = {.max = STATEMENT_MAX};

    buf_printf(&sql, "%s %s %s", before, table, after);
    return db_failed(im->setup) ? NULL : DB_TRY(&im->loader, buf_cstr(&sql));
}

void tables_clear(struct import *im)
{
    EACH_ITEM(im->follow.tables, table) {
        result_auto *result = NULL;

        if (!member_flag(table, "copy") || member_flag(table, "created"))
            continue;
        result = try_on(im, "DELETE FROM ONLY", member_text(table, "name"), "");
        if (!result_ok(result))
            load_report_failure(im, member_text(table, "name"), result);
    }
}

static void copy_table(struct import *im, json_t *table)
{
    const char *name = member_text(table, "name"), *columns = member_text(table, "columns");
    result_auto *result = try_on(im, "COPY", columns, "FROM STDIN");
    PGconn *to = im->loader.conn;
    buf_auto analyze = {.max = STATEMENT_MAX};

    if (PQresultStatus(result) == PGRES_COPY_IN) {
        note_digest(table, table_send(&im->source.server, columns, to));
        (void)PQputCopyEnd(to, NULL);
        PQclear(result);
        result = PQgetResult(to);
        PQclear(PQgetResult(to));
    }
    if (!result_ok(result))
        load_report_failure(im, name, result);
    buf_printf(&analyze, "ANALYZE %s", name);
    if (!db_failed(im->setup)) /* the rows are complete without it */
        PQclear(load_try(im, buf_cstr(&analyze)));
}

void tables_copy(struct import *im)
{
    EACH_ITEM(im->follow.tables, table) {
        if (!member_flag(table, "copy") || db_failed(im->setup))
            continue;
        setup_say(im->setup, "    copying %s", member_text(table, "name"));
        copy_table(im, table);
    }
}

void tables_check_unchanged(struct import *im)
{
    EACH_ITEM(im->follow.tables, table) {
        if (!has_digest(table, table_read(&im->source.server, member_text(table, "columns"))))
            db_fail(im->setup, SOURCE_WAS_WRITTEN);
    }
}
