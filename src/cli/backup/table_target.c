/* Reads from the primary's catalogs what the printed transaction must know of each table that it fills. */

#include "table_target.h"

#include "cli/backup/restore_sql.h"
#include "os/fs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <stdio.h>
#include <string.h>

#define TRIGGER_ON_INSERT "4" /* a bit of pg_trigger.tgtype */

/* $1 is the live table and $2 the restored one. $3 is the index of the key, $4 the numbers of its columns, and $5 those
 * of the compared columns. A cast rounds a number or a time as an INSERT would. It names no other length, since it
 * would cut a longer value without an error. */
static const char facts_sql[] = PARTS
    ", common AS (SELECT l.attnum AS n, attname, quote_ident(attname) AS name,"
    "  o.atttypid <> l.atttypid OR modifier NOT IN (-1, o.atttypmod) AS differs,"
    "  '::' || format_type(l.atttypid, modifier) AS to_live, l.attnum = ANY (nullif($4, '')::int2[]) AS in_key,"
    "  l.attnum = ANY (nullif($5, '')::int2[]) AS compared"
    "  FROM pg_attribute o JOIN pg_attribute l USING (attname),"
    "  LATERAL (SELECT CASE WHEN typcategory IN ('N', 'D', 'T') THEN l.atttypmod ELSE -1 END AS modifier"
    "   FROM pg_type WHERE oid = l.atttypid) m"
    "  WHERE o.attrelid = $2::text::regclass AND l.attrelid = $1 AND l.attnum > 0 AND l.attgenerated = ''),"
    " columns AS (SELECT *, concat('old.', name, CASE WHEN differs THEN to_live END) AS value FROM common),"
    " lists AS (SELECT string_agg(value, ', ' ORDER BY n) AS old_values,"
    "  string_agg(value || '::text', ', ' ORDER BY n) AS old_texts,"
    "  string_agg('live.' || name || '::text', ', ' ORDER BY n) AS live_texts FROM columns),"
    " indexes AS (SELECT i.*, relispartition FROM tree JOIN pg_index i ON indrelid = tree.oid"
    "  JOIN pg_class c ON c.oid = indexrelid WHERE indisunique OR indisexclusion)"
    " SELECT (SELECT concat(CASE WHEN relkind = 'r' AND relhassubclass THEN 'ONLY ' END, oid::regclass)"
    "  FROM pg_class WHERE oid = $1),"
    " CASE WHEN bool_or(differs) THEN format('(SELECT %s FROM %s old)', old_values, $2) ELSE $2 END,"
    " (SELECT relkind = 'p' FROM pg_class WHERE oid = $1),"
    " (SELECT relforcerowsecurity FROM pg_class WHERE oid = $2::regclass),"
    " string_agg(name, ', ' ORDER BY n), array_agg(attname), quote_literal(array_agg(name ORDER BY n)),"
    " old_values, old_texts, live_texts, string_agg('old.' || name || to_live, ', ' ORDER BY n),"
    " string_agg('live.' || name || ' = ' || value, ' AND ' ORDER BY n) FILTER (WHERE in_key),"
    " coalesce(string_agg(value, ', ' ORDER BY n) FILTER (WHERE in_key), format('ROW(%s)::text', old_texts)),"
    " coalesce(string_agg('live.' || name, ', ' ORDER BY n) FILTER (WHERE in_key),"
    "  format('ROW(%s)::text', live_texts)),"
    " greatest(count(*) FILTER (WHERE in_key), 1),"
    " format('ROW(%s)::text <> ROW(%s)::text', string_agg('live.' || name, ', ' ORDER BY n) FILTER (WHERE compared),"
    "  string_agg(value, ', ' ORDER BY n) FILTER (WHERE compared)),"
    " format('ROW(%s)::text', coalesce(string_agg('old.' || name, ', ' ORDER BY n) FILTER (WHERE in_key), 'old.*')),"
    " (SELECT string_agg(quote_ident(attname), ', ') FROM pg_attribute WHERE attrelid = $2::regclass"
    "  AND attnum > 0 AND attname NOT IN (SELECT attname FROM columns)),"
    " EXISTS (SELECT FROM indexes WHERE indexrelid::text <> $3 AND (indrelid = $1 OR NOT relispartition)),"
    " EXISTS (SELECT FROM indexes WHERE NOT indimmediate) OR EXISTS (SELECT FROM pg_rewrite WHERE ev_class = $1),"
    " EXISTS (SELECT FROM pg_trigger WHERE tgrelid IN (SELECT relid FROM pg_partition_ancestors($1) UNION TABLE tree)"
    "  AND NOT tgisinternal AND tgtype & " TRIGGER_ON_INSERT " <> 0 AND tgenabled <> 'D')"
    "  OR EXISTS (SELECT FROM pg_rewrite WHERE ev_class = $1)"
    " FROM columns, lists GROUP BY old_values, old_texts, live_texts";

/* The enforced foreign keys of the table $1 and its partitions, if they need only the columns $2. One can be checked
 * beforehand if it holds for all rows of the table, and an owner of the targets $3 sees all rows of the parent. */
static const char foreign_keys_sql[] =
    PARTS ", above AS (SELECT $1 AS oid UNION SELECT relid FROM pg_partition_ancestors($1)),"
          " owners AS (SELECT relowner AS owner FROM pg_class WHERE oid = ANY ($3::oid[]))"
          " SELECT k.oid, coalesce(pg_partition_root(confrelid)::oid, confrelid), confrelid::regclass,"
          " concat(CASE WHEN r.relkind = 'r' AND r.relhassubclass THEN 'ONLY ' END, confrelid::regclass), pairs.*,"
          " conrelid IN (TABLE above) AND EXISTS (SELECT FROM owners"
          "  WHERE has_schema_privilege(owner, r.relnamespace, 'USAGE')"
          "  AND (SELECT bool_and(has_column_privilege(owner, confrelid, n, 'SELECT')) FROM unnest(confkey) n)"
          "  AND (NOT r.relrowsecurity OR confrelid = ANY ($3)"
          "   OR pg_has_role(owner, r.relowner, 'USAGE') AND NOT r.relforcerowsecurity))"
          " FROM pg_constraint k JOIN pg_class r ON r.oid = confrelid, LATERAL (SELECT array_agg(p.attname),"
          "  string_agg(name, ', ' ORDER BY n), string_agg('old.' || name, ', ' ORDER BY n),"
          "  string_agg(format('old.%s IS NOT NULL', name), ' AND ' ORDER BY n),"
          "  string_agg(format('parent.%I %s old.%s', p.attname, CASE WHEN oprnamespace = 'pg_catalog'::regnamespace"
          "   THEN oprname::text ELSE format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) END, name),"
          "   ' AND ' ORDER BY n),"
          "  string_agg(CASE WHEN confdeltype = 'd' AND adbin IS NOT NULL"
          "   THEN format('live.%1$s = (%2$s) AND live.%1$s <> old.%1$s', name, pg_get_expr(adbin, 0))"
          "   WHEN NOT c.attnotnull THEN format('live.%s IS NULL', name) END, ' OR ' ORDER BY n)"
          "  FROM unnest(conkey, confkey, conpfeqop) WITH ORDINALITY pair(child, parent, equality, n)"
          "  JOIN pg_attribute c ON (c.attrelid, c.attnum) = (conrelid, child)"
          "  JOIN pg_attribute p ON (p.attrelid, p.attnum) = (confrelid, parent) JOIN pg_operator o ON o.oid = equality"
          "  LEFT JOIN pg_attrdef ON (adrelid, adnum) = (conrelid, child) AND c.attgenerated = '',"
          "  quote_ident(c.attname) name"
          "  HAVING bool_and(c.attname = ANY ($2::name[]))) pairs"
          " WHERE contype = 'f' AND conparentid = 0 AND conrelid IN (TABLE above UNION TABLE tree)"
          " AND coalesce(to_json(k) ->> 'conenforced', 'true')::bool ORDER BY confrelid, k.oid";

/* Without a key, rows are compared as text, since some types have no equality. */
static void write_missing(struct target *t)
{
    if (table_has_key(t->table)) {
        buf_printf(&t->missing, "SELECT %s FROM %s old\n    WHERE NOT EXISTS (SELECT FROM %s live WHERE %s)",
                   target_fact(t, VALUES), t->table->name, target_fact(t, LIVE_ROWS), target_fact(t, SAME_KEY));
    } else {
        buf_printf(&t->missing,
                   "SELECT %s\n    FROM (SELECT %s FROM %s old\n    EXCEPT ALL SELECT %s FROM %s live) old",
                   target_fact(t, FROM_TEXT), target_fact(t, OLD_AS_TEXT), t->table->name, target_fact(t, LIVE_AS_TEXT),
                   target_fact(t, LIVE_ROWS));
    }
}

bool target_add(struct writer *w, const struct table *table, struct buf *notes)
{
    struct target *t = &w->targets[w->nr];
    PGresult *facts =
        RESTORE_QUERY(w->set->cli, w->set->primary, facts_sql, table_live(table, TABLE_OID), table->name,
                      table_compared(table, COMPARED_KEY_INDEX), table_compared(table, COMPARED_KEY_NUMBERS),
                      table_compared(table, COMPARED_ALL_NUMBERS));

    if (facts == NULL)
        return false;
    if (result_text(facts, 0, NAMES)[0] == '\0') {
        buf_printf(notes, "%s has none of its old columns, so no statement can be suggested for it.\n",
                   table_live(table, TABLE_FULL_NAME));
        PQclear(facts);
        return true;
    }
    t->table = table;
    t->facts = facts;
    buf_init(&t->missing, FILE_LEN_MAX);
    buf_init(&t->insert, FILE_LEN_MAX);
    write_missing(t);
    w->nr++;
    return true;
}

bool targets_read_foreign_keys(const struct writer *w)
{
    buf_auto oids = {.max = FILE_LEN_MAX};

    EACH_TARGET(w, t)
    {
        buf_printf(&oids, "%s%s", t == w->targets ? "{" : ",", table_live(t->table, TABLE_OID));
    }
    buf_printf(&oids, "}");
    EACH_TARGET(w, t)
    {
        t->foreign_keys = RESTORE_QUERY(w->set->cli, w->set->primary, foreign_keys_sql, table_live(t->table, TABLE_OID),
                                        target_fact(t, NAME_ARRAY), buf_cstr(&oids));
        if (t->foreign_keys == NULL)
            return false;
    }
    return true;
}

bool key_refers_to(const struct target *t, int key, const struct target *parent)
{
    return same_text(key_fact(t, key, KEY_PARENT_ROOT), table_live(parent->table, TABLE_ROOT));
}

/* One table's trigger can write to any other. */
bool targets_have_triggers(const struct writer *w)
{
    return ANY_OF(w->targets, w->nr, t, target_flag(t, HAS_TRIGGERS));
}

void target_close(struct target *t)
{
    PQclear(t->facts);
    PQclear(t->foreign_keys);
    buf_close(&t->missing);
    buf_close(&t->insert);
}

/* ---- common statements ---- */

/* A name may contain anything, so the text gets a quote that it does not contain. */
void write_quoted(struct buf *out, const char *word, struct buf *text)
{
    char quote[NAME_LEN];

    snprintf(quote, sizeof(quote), "$%s$", word);
    for (unsigned n = 1; strstr(buf_cstr(text), quote) != NULL; n++)
        snprintf(quote, sizeof(quote), "$%s%u$", word, n);
    buf_printf(out, "%s%s%s", quote, buf_cstr(text), quote);
    if (text->failed)
        out->failed = true;
}

void write_block(struct buf *out, struct buf *body)
{
    buf_printf(out, "  DO ");
    write_quoted(out, "do", body);
    buf_printf(out, ";\n");
}

void write_security(struct buf *out, const struct target *t, const char *mode)
{
    if (target_flag(t, OLD_FORCES_SECURITY))
        buf_printf(out, "  ALTER TABLE %s %s ROW LEVEL SECURITY;\n", t->table->name, mode);
    if (result_flag(t->table->live, 0, TABLE_FORCED_SECURITY))
        buf_printf(out, "  ALTER TABLE %s %s ROW LEVEL SECURITY;\n", target_name(t), mode);
}

/* The application's time limits are not meant for this, and values that pass through text must stay exact. */
void write_begin(const struct writer *w, struct buf *out)
{
    buf_printf(out, "  BEGIN;\n  SET LOCAL statement_timeout = 0;%s\n",
               PQserverVersion(w->set->primary) >= 170000 ? " SET LOCAL transaction_timeout = 0;" : "");
    if (targets_have_triggers(w) || ANY_OF(w->targets, w->nr, t, !table_has_key(t->table)))
        buf_printf(out, "  SET LOCAL extra_float_digits = 3; SET LOCAL DateStyle = ISO;\n");
}
