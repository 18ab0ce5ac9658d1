/* The rule for stale indexes (stale.h), as the parts of one query.
 *
 * The catalog records only some of the collations that an index uses: citext and jsonb take the database's default by
 * themselves. So if that one changes, the rule trusts only what is known to ignore it. A needless rebuild costs time,
 * whereas a missed one gives wrong results. Each version also has its own stemmers and rules of unaccent, which any
 * function may call. The OID 100 is the default collation, and those from 16384 are not PostgreSQL's own. */

#include "stale.h"

/* What changes:
 *
 *   sorting   the collations of ICU, if the new version has another one
 *   casing    those, and the built-in ones other than C, because each version has its own Unicode tables
 *   words     from 18, trigrams and ltree use the database's provider, and no longer libc */
static const char changed[] =
    "collations(oid, provider, locale) AS ("
    " SELECT oid, collprovider::text, to_jsonb(l)->>'colllocale' FROM pg_collation l WHERE oid <> 100"
    " UNION ALL SELECT 100, to_jsonb(d)->>'datlocprovider', to_jsonb(d)->>'datlocale' FROM pg_database d"
    " WHERE datname = current_database()), "
    "changed AS ("
    " SELECT array_agg(oid) FILTER (WHERE provider = 'i' AND other_icu) AS sorting,"
    " array_agg(oid) FILTER (WHERE (provider = 'i' AND other_icu) OR (provider = 'b' AND locale <> 'C')) AS casing,"
    " bool_or(oid = 100 AND provider <> 'c' AND major >= 18) AS words FROM given, collations), ";

/* The functions of others, and the types and operator classes that may use a default collation that changes. */
static const char suspects[] =
    "suspects(catalog, oid) AS ("
    " SELECT tableoid, oid FROM changed, ("
    "  SELECT tableoid, oid FROM pg_type WHERE typtype = 'b' AND typcategory <> 'A'"
    "  UNION ALL SELECT tableoid, oid FROM pg_opclass UNION ALL SELECT tableoid, oid FROM pg_proc) o"
    " WHERE oid >= 16384 AND (100 = ANY (casing) OR words OR tableoid = 'pg_proc'::regclass)"
    " EXCEPT SELECT classid, objid FROM pg_depend JOIN pg_extension e ON (refclassid, refobjid) = (e.tableoid, e.oid)"
    " WHERE deptype = 'e' AND extname IN ('bloom', 'btree_gin', 'btree_gist', 'cube', 'earthdistance', 'hstore',"
    "  'intarray', 'isn', 'postgis', 'seg', 'vector')"
    /* PostgreSQL's types of the other categories have no text, or a collation that the catalog records. */
    " UNION SELECT t.tableoid, oid FROM changed, pg_type t WHERE oid < 16384 AND typcategory = 'U'"
    " AND typname NOT IN ('bytea', 'macaddr', 'macaddr8', 'pg_lsn', 'tid', 'tsquery', 'tsvector', 'uuid', 'xid8')"
    " AND (100 = ANY (sorting) OR (typname = 'jsonpath' AND 100 = ANY (casing)))), ";

/* The partitioned tables that may have rows outside a default partition. A stale one stops the upgrade, so it gets more
 * trust than an index. Lists and hashes do not depend on the order of values. The calls that are `harmless` are taken
 * out of its expression: some that ignore their collation, and those of other people's functions whose source names
 * nothing that changes. The latter still count if they get text in a collation that changes. */
static const char partitioned[] =
    "harmless(call) AS ("
    " SELECT format(':(op)?funcid %s [^{]*:inputcollid [0-9]+', oid) FROM pg_proc WHERE oid < 16384"
    " AND (proname IN ('left', 'right', 'split_part', 'md5', 'hashtext', 'textcat', 'length',"
    "  'json_object_field_text', 'jsonb_object_field_text', 'extract', 'date_part', 'date_trunc', 'timezone')"
    "  OR prosrc IN ('text_substr', 'text_substr_no_len'))" /* substring() with a pattern does not ignore it */
    /* A field of a jsonb column, whose type counts only where its values are compared. */
    " UNION ALL SELECT format(':(op)?funcid %s [^{]*[{]VAR [^}]*', oid) FROM pg_proc"
    " WHERE oid < 16384 AND proname = 'jsonb_object_field_text'"
    " UNION ALL SELECT format(':(op)?funcid %s ', p.oid) FROM pg_proc p WHERE p.oid >= 16384 AND prokind = 'f'"
    " AND EXISTS (SELECT FROM pg_depend"
    "  WHERE (classid, refclassid, refobjid) = ('pg_class'::regclass, p.tableoid, p.oid)"
    "  AND objid IN (SELECT partrelid FROM pg_partitioned_table))"
    " AND concat(prosrc, to_jsonb(p)->>'prosqlbody') !~* 'unaccent|to_ts|ts_lexize|normaliz|lower|upper|:funcid'), "
    "partitioned AS ("
    " SELECT partrelid, partattrs::int2[], partclass::oid[], ARRAY(SELECT oid FROM pg_collation"
    "  WHERE oid = ANY (partcollation::oid[]) AND (partstrat = 'r' OR NOT collisdeterministic)) AS collations,"
    " regexp_replace(concat(partexprs), (SELECT string_agg(call, '|') FROM harmless), '', 'g'),"
    " pg_get_expr(partexprs, partrelid) FROM pg_partitioned_table"
    " WHERE EXISTS (SELECT FROM pg_inherits WHERE inhparent = partrelid AND inhrelid <> partdefid)"
    " AND (partstrat = 'r' OR partexprs IS NOT NULL OR (partstrat = 'h' AND 16384 <= ANY (partclass::oid[]))"
    "  OR partcollation::oid[] && ARRAY(SELECT oid FROM pg_collation WHERE NOT collisdeterministic))), ";

/* `tree` has the expressions and the WHERE clause as PostgreSQL stores them, and `source` as SQL. */
static const char keys[] =
    "keys(oid, relation, columns, classes, collations, tree, source) AS ("
    " SELECT indexrelid, indrelid, indkey::int2[], indclass::oid[], indcollation::oid[], concat(indexprs, indpred),"
    " concat(pg_get_expr(indexprs, indrelid), ' ', pg_get_expr(indpred, indrelid))"
    " FROM pg_index WHERE indexrelid >= 16384 UNION ALL SELECT partrelid, * FROM partitioned), ";

/* The types of the key columns, and all that occur in an expression. GIN compares the parts of a jsonb as bytes. */
static const char key_types[] =
    "key_types(oid, type) AS ("
    " SELECT k.oid, atttypid FROM keys k, unnest(columns, classes) u(number, class), pg_attribute, pg_opclass o"
    " WHERE (attrelid, attnum, o.oid) = (relation, number, class)"
    " AND NOT (opcintype = 'jsonb'::regtype AND opcmethod = (SELECT oid FROM pg_am WHERE amname = 'gin'))"
    " UNION SELECT oid, m[1]::oid FROM keys, regexp_matches(tree, ':[a-z_]*type(?:id)? ([0-9]+)', 'g') m), ";

/* What those types consist of, at any depth: a domain's base, an array's element, a composite type's fields, and the
 * bounds of a range or multirange. Fields and bounds have their own collation. */
static const char parts[] =
    "parts(whole, type, collid) AS ("
    " SELECT type, type, 0::oid FROM key_types"
    " UNION SELECT whole, part.* FROM parts JOIN pg_type t ON t.oid = type, LATERAL ("
    "  VALUES (typbasetype, 0::oid), (typelem, 0::oid)"
    "  UNION ALL SELECT atttypid, attcollation FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0"
    "  UNION ALL SELECT rngsubtype, rngcollation FROM pg_range r"
    "  WHERE t.oid IN (rngtypid, (to_jsonb(r)->>'rngmultitypid')::oid)) part), ";

static const char stale[] =
    "stale(oid) AS ("
    " SELECT oid FROM keys, changed WHERE collations && sorting OR source ~ 'to_ts(vector|query)\"?[(]'"
    " OR source ~* '(normalized?|unicode_assigned)\"?[(]| IS (NF[A-Z]+ )?NORMALIZED'"
    " UNION SELECT oid FROM keys, changed, regexp_matches(tree, ':inputcollid(?:s [(]o)? ([0-9 ]*[0-9])', 'g') m"
    " WHERE string_to_array(m[1], ' ')::oid[] && casing"
    " UNION SELECT oid FROM keys, regexp_matches(tree, ':(?:op)?funcid ([0-9]+)', 'g') m"
    " WHERE ('pg_proc'::regclass, m[1]::oid) IN (TABLE suspects)"
    " UNION SELECT oid FROM keys, unnest(classes) class WHERE ('pg_opclass'::regclass, class) IN (TABLE suspects)"
    " UNION SELECT oid FROM key_types WHERE type IN (SELECT whole FROM parts, changed"
    "  WHERE collid = ANY (sorting) OR ('pg_type'::regclass, type) IN (TABLE suspects)))";

void stale_define(struct buf *sql, bool other_icu, unsigned to)
{
    buf_printf(sql, "WITH RECURSIVE given(other_icu, major) AS (VALUES (%s, %u)), ", other_icu ? "true" : "false", to);
    buf_printf(sql, "%s%s%s%s%s%s%s", changed, suspects, partitioned, keys, key_types, parts, stale);
}
