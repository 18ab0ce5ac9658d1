/* Repairs the tables in which replication may have changed the wrong row, for `database import --finish` (import.h).
 *
 * Without a primary key, the identity FULL makes the worker take the first row that is equal to the source's old one.
 * But equal values need not be the same: 1.0 and 1.00, '1 day' and '24 hours', or two spellings in citext. So tables
 * with such a type are compared, and one that differs is copied again with what replication omits. */

#include "import.h"

#include "cli/setup/db.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/json.h"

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
#define LOOKALIKE_TABLES PUBLISHED_TABLES " AND relreplident = 'f' AND NOT " HAS_PRIMARY_KEY " AND " HAS_LOOKALIKES

/* Both servers then print a value alike. */
static const char formats_sql[] =
    "SELECT set_config(name, value, true) FROM (VALUES ('client_encoding', 'SQL_ASCII'), ('search_path', 'pg_catalog'),"
    " ('DateStyle', 'ISO'), ('IntervalStyle', 'postgres'), ('TimeZone', 'UTC'), ('extra_float_digits', '3'),"
    " ('bytea_output', 'hex'), ('lc_monetary', 'C')) s (name, value)";

uint64_t lookalikes_size(struct import *im)
{
    result_auto *size = source_query(im, "SELECT coalesce(sum(pg_table_size(c.oid)), 0)" LOOKALIKE_TABLES);

    return result_number(size, 0, 0);
}

json_t *lookalikes_find_wrong(struct import *im)
{
    struct db *there = &im->source.server, *here = &im->superuser;
    result_auto *tables = source_query(
        im, "SELECT c.oid::regclass, (SELECT format('%s (%s)', c.oid::regclass, string_agg(quote_ident(attname), ','))"
            "  FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped)" LOOKALIKE_TABLES);
    json_t *wrong = json_array();

    DB_RUN(there, "BEGIN");
    DB_RUN(here, "BEGIN");
    DB_RUN(there, formats_sql);
    DB_RUN(here, formats_sql);
    for (int i = 0; i < PQntuples(tables); i++) {
        const char *with_columns = PQgetvalue(tables, i, 1);

        if (table_read(there, with_columns).digest != table_read(here, with_columns).digest)
            json_array_append_new(wrong, json_string_nocheck(PQgetvalue(tables, i, 0)));
    }
    DB_RUN(there, "ROLLBACK");
    DB_RUN(here, "ROLLBACK");
    return wrong;
}
