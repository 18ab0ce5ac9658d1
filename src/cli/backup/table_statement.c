/* Writes the transaction that copies the missing rows from the restored tables into the live ones. `restore table` only
 * prints it, because it fires triggers and also revives rows that were deleted on purpose, so the owner must decide.
 *
 * Referenced tables come first. The tables of a cycle are filled by one statement, since even a foreign key that cannot
 * be deferred is checked only at the statement's end. A row that clashes on another unique key is left out, and so is
 * each row that refers to it. The transaction ends by naming those rows. */

#include "table.h"

#include "cli/backup/restore_sql.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum field { LIVE_ROWS, /* for FROM, without the tables that inherit from it */
             LIVE_IS_PARTITIONED,
             OLD_FORCES_SECURITY,
             NAMES,
             NAME_ARRAY,
             VALUES,
             OLD_AS_TEXT,
             LIVE_AS_TEXT,
             FROM_TEXT,
             SAME_KEY,
             OTHER_CONTENTS,
             ROW_NAME,
             LEFT_OUT,
             CAN_CLASH,
             REFUSES_ON_CONFLICT };

/* $1 is the live table and $2 the restored one, which the statements call `live` and `old`. $3 is the index of the key,
 * $4 the numbers of its columns, and $5 those of the compared columns. A cast names no length, since it would cut a
 * longer value without an error. */
static const char facts_sql[] = PARTS
    ", common AS (SELECT l.attnum AS n, attname, quote_ident(attname) AS name, o.atttypid <> l.atttypid AS differs,"
    "  '::' || format_type(l.atttypid, -1) AS to_live, l.attnum = ANY (nullif($4, '')::int2[]) AS in_key,"
    "  l.attnum = ANY (nullif($5, '')::int2[]) AS compared"
    "  FROM pg_attribute o JOIN pg_attribute l USING (attname)"
    "  WHERE o.attrelid = $2::regclass AND l.attrelid = $1 AND l.attnum > 0 AND l.attgenerated = ''),"
    " columns AS (SELECT *, concat('old.', name, CASE WHEN differs THEN to_live END) AS value FROM common),"
    " indexes AS (SELECT i.*, relispartition FROM tree JOIN pg_index i ON indrelid = tree.oid"
    "  JOIN pg_class c ON c.oid = indexrelid WHERE indisunique OR indisexclusion)"
    " SELECT (SELECT concat(CASE WHEN relkind = 'r' AND relhassubclass THEN 'ONLY ' END, oid::regclass)"
    "  FROM pg_class WHERE oid = $1),"
    " (SELECT relkind = 'p' FROM pg_class WHERE oid = $1),"
    " (SELECT relforcerowsecurity FROM pg_class WHERE oid = $2::regclass),"
    " string_agg(name, ', ' ORDER BY n), array_agg(attname), string_agg(value, ', ' ORDER BY n),"
    " string_agg(value || '::text', ', ' ORDER BY n), string_agg('live.' || name || '::text', ', ' ORDER BY n),"
    " string_agg('old.' || name || to_live, ', ' ORDER BY n),"
    " string_agg('live.' || name || ' = ' || value, ' AND ' ORDER BY n) FILTER (WHERE in_key),"
    " format('ROW(%s)::text <> ROW(%s)::text', string_agg('live.' || name, ', ' ORDER BY n) FILTER (WHERE compared),"
    "  string_agg(value, ', ' ORDER BY n) FILTER (WHERE compared)),"
    " format('ROW(%s)::text', coalesce(string_agg('old.' || name, ', ' ORDER BY n) FILTER (WHERE in_key), 'old.*')),"
    " (SELECT string_agg(quote_ident(attname), ', ') FROM pg_attribute WHERE attrelid = $2::regclass"
    "  AND attnum > 0 AND attname NOT IN (SELECT attname FROM columns)),"
    " EXISTS (SELECT FROM indexes WHERE indexrelid::text <> $3 AND (indrelid = $1 OR NOT relispartition)),"
    " EXISTS (SELECT FROM indexes WHERE NOT indimmediate) OR EXISTS (SELECT FROM pg_rewrite WHERE ev_class = $1)"
    " FROM columns";

/* For each unique index of $1 but $2, the condition that the row `old` clashes on it. The index must need only the
 * columns $3. The live rows show no column by its own name, so that the index's expressions mean `old` outside. */
static const char clashes_sql[] =
    "SELECT format('EXISTS (SELECT FROM (SELECT %s FROM %s WHERE %s) live WHERE %s AND %3$s)',"
    "  string_agg(format('%s AS \"key %s\"', part, n), ', ' ORDER BY n), $4::text, predicate,"
    "  string_agg(format('live.\"key %s\" = (%s)', n, part), ' AND ' ORDER BY n))"
    " FROM pg_index, generate_series(1, indnkeyatts) n, pg_get_indexdef(indexrelid, n, false) part,"
    "  coalesce(pg_get_expr(indpred, indrelid), 'true') predicate"
    " WHERE indrelid = $1 AND indisunique AND indisready AND indexrelid::text <> $2"
    " AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = indrelid AND attname <> ALL ($3::name[])"
    "  AND (attnum = ANY (indkey::int2[]) OR attnum IN (SELECT refobjsubid FROM pg_depend"
    "   WHERE classid = 'pg_class'::regclass AND objid = indexrelid AND refobjid = indrelid)))"
    " GROUP BY indexrelid, predicate ORDER BY indexrelid";

/* The condition that `old` refers to `parent` by the foreign key $1, if they have its columns among $2 and $3. */
static const char link_sql[] =
    "SELECT string_agg(format('parent.%I = old.%I', p.attname, c.attname), ' AND ')"
    " FROM pg_constraint k, unnest(conkey, confkey) pair(child, parent), pg_attribute c, pg_attribute p"
    " WHERE k.oid = $1 AND (c.attrelid, c.attnum) = (conrelid, child) AND (p.attrelid, p.attnum) = (confrelid, parent)"
    " HAVING bool_and(c.attname = ANY ($2::name[]) AND p.attname = ANY ($3::name[]))";

/* A live table that gets rows. */
struct target {
    const struct table *table;
    PGresult *facts;
    struct buf missing;     /* the query for its missing rows, with the live table's types */
    bool needs[TABLES_MAX]; /* the targets that it refers to, directly or not */
    bool written;
};

struct writer {
    const struct tables *set;
    struct target *targets;
    unsigned nr;
    struct buf *out;
};

#define EACH_TARGET(w, t) for (struct target * (t) = (w)->targets; (t) < (w)->targets + (w)->nr; (t)++)

static const char *fact(const struct target *t, enum field field)
{
    return result_text(t->facts, 0, (int)field);
}

static bool is_true(const struct target *t, enum field field)
{
    return result_flag(t->facts, 0, (int)field);
}

static const char *live_name(const struct target *t)
{
    return table_live(t->table, TABLE_FULL_NAME);
}

static const char *compared(const struct table *table, enum compared_field field)
{
    return result_text(table->comparison.columns, 0, (int)field);
}

/* ---- the targets ---- */

/* Without a key, rows are compared as text, since some types have no equality. */
static void write_missing(struct target *t)
{
    buf_init(&t->missing, FILE_LEN_MAX);
    if (table_has_key(t->table)) {
        buf_printf(&t->missing, "SELECT %s FROM %s old\n    WHERE NOT EXISTS (SELECT FROM %s live WHERE %s)",
                   fact(t, VALUES), t->table->name, fact(t, LIVE_ROWS), fact(t, SAME_KEY));
    } else {
        buf_printf(&t->missing,
                   "SELECT %s\n    FROM (SELECT %s FROM %s old\n    EXCEPT ALL SELECT %s FROM %s live) old",
                   fact(t, FROM_TEXT), fact(t, OLD_AS_TEXT), t->table->name, fact(t, LIVE_AS_TEXT), fact(t, LIVE_ROWS));
    }
}

static bool add_target(struct writer *w, const struct table *table, struct buf *notes)
{
    struct target *t = &w->targets[w->nr];
    PGresult *facts = RESTORE_QUERY(w->set->cli, w->set->primary, facts_sql, table_live(table, TABLE_OID), table->name,
                                    compared(table, COMPARED_KEY_INDEX), compared(table, COMPARED_KEY_NUMBERS),
                                    compared(table, COMPARED_ALL_NUMBERS));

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
    write_missing(t);
    w->nr++;
    return true;
}

static unsigned number_of(const struct writer *w, const struct target *t)
{
    return (unsigned)(t - w->targets);
}

static bool needs(const struct writer *w, const struct target *t, const struct target *other)
{
    return t->needs[number_of(w, other)];
}

static bool in_one_cycle(const struct writer *w, const struct target *a, const struct target *b)
{
    return needs(w, a, b) && needs(w, b, a);
}

static void add_needs(const struct writer *w, struct target *t, const struct target *child)
{
    EACH_TARGET(w, parent)
    {
        if (!needs(w, t, parent) && table_refers_now(child->table, parent->table)) {
            t->needs[number_of(w, parent)] = true;
            add_needs(w, t, parent);
        }
    }
}

/* Whether some of its missing rows may be left out. */
static bool may_leave_out(const struct writer *w, const struct target *t)
{
    return ANY_OF(w->targets, w->nr, other, (other == t || needs(w, t, other)) && is_true(other, CAN_CLASH));
}

/* ---- rows that are left out ---- */

static bool add_clashes(const struct writer *w, const struct target *t, json_t *obstacles)
{
    result_auto *res = RESTORE_QUERY(w->set->cli, w->set->primary, clashes_sql, table_live(t->table, TABLE_OID),
                                     compared(t->table, COMPARED_KEY_INDEX), fact(t, NAME_ARRAY), fact(t, LIVE_ROWS));

    for (int row = 0; row < PQntuples(res); row++)
        json_array_append_new(obstacles, json_string(result_text(res, row, 0)));
    return res != NULL;
}

/* Adds one condition for each foreign key by which the row `old` of `t` may refer to the row `parent`. */
static bool add_links(const struct writer *w, const struct target *t, const struct target *parent, json_t *links)
{
    const PGresult *references = t->table->live_references;

    for (int row = 0; row < PQntuples(references); row++) {
        result_auto *res = NULL;

        if (!same_text(result_text(references, row, REFERENCE_ROOT), table_live(parent->table, TABLE_ROOT)))
            continue;
        res = RESTORE_QUERY(w->set->cli, w->set->primary, link_sql, result_text(references, row, REFERENCE_OID),
                            fact(t, NAME_ARRAY), fact(parent, NAME_ARRAY));
        if (res == NULL)
            return false;
        if (PQntuples(res) > 0)
            json_array_append_new(links, json_string(result_text(res, 0, 0)));
    }
    return true;
}

/* Adds the conditions on the missing row `old` that each keep it out. An earlier table's row that is still missing has
 * been left out. Clashes are left to ON CONFLICT, unless the table refuses that, or a cycle must know them before. */
static bool add_obstacles(const struct writer *w, const struct target *t, json_t *obstacles)
{
    if ((needs(w, t, t) || is_true(t, REFUSES_ON_CONFLICT)) && !add_clashes(w, t, obstacles))
        return false;
    EACH_TARGET(w, parent)
    {
        json_auto_t *links = json_array();

        if (in_one_cycle(w, t, parent) || !may_leave_out(w, parent))
            continue;
        if (!add_links(w, t, parent, links))
            return false;
        EACH_ITEM(links, link) {
            json_array_append_new(obstacles, json_sprintf("EXISTS (SELECT FROM (%s) parent WHERE %s)",
                                                          buf_cstr(&parent->missing), json_string_value(link)));
        }
    }
    return true;
}

/* ---- the inserts ---- */

static void write_insert(const struct writer *w, struct target *t, const json_t *obstacles)
{
    buf_printf(w->out, "  INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE\n    ", live_name(t), fact(t, NAMES));
    if (json_array_size(obstacles) == 0)
        buf_printf(w->out, "%s", buf_cstr(&t->missing));
    else
        buf_printf(w->out, "SELECT * FROM (%s) old", buf_cstr(&t->missing));
    EACH_ITEM_AT(obstacles, i, obstacle) {
        buf_printf(w->out, "\n    %s NOT %s", i == 0 ? "WHERE" : "AND", json_string_value(obstacle));
    }
    if (is_true(t, CAN_CLASH) && !is_true(t, REFUSES_ON_CONFLICT))
        buf_printf(w->out, "\n    ON CONFLICT DO NOTHING");
    t->written = true;
}

static bool write_single(const struct writer *w, struct target *t)
{
    json_auto_t *obstacles = json_array();

    if (!add_obstacles(w, t, obstacles))
        return false;
    write_insert(w, t, obstacles);
    buf_printf(w->out, ";\n");
    return true;
}

/* Appends queries for the rows of `t` that meet an obstacle to `seeds`, and for its rows' references within the cycle
 * to `edges`. They identify a row by its table's number and its text. */
static bool describe_member(const struct writer *w, struct target *t, struct buf *seeds, struct buf *edges)
{
    json_auto_t *obstacles = json_array();

    if (!add_obstacles(w, t, obstacles))
        return false;
    EACH_ITEM(obstacles, obstacle) {
        buf_printf(seeds, "    SELECT %u, ROW(old.*)::text FROM (%s) old\n    WHERE %s UNION\n", number_of(w, t),
                   buf_cstr(&t->missing), json_string_value(obstacle));
    }
    EACH_TARGET(w, parent)
    {
        json_auto_t *links = json_array();

        if (in_one_cycle(w, t, parent) && !add_links(w, t, parent, links))
            return false;
        EACH_ITEM(links, link) {
            buf_printf(edges, "%s\n    SELECT %u, ROW(old.*)::text, %u, ROW(parent.*)::text FROM (%s) old\n"
                              "    JOIN (%s) parent ON %s",
                       edges->len > 0 ? " UNION ALL" : "", number_of(w, t), number_of(w, parent), buf_cstr(&t->missing),
                       buf_cstr(&parent->missing), json_string_value(link));
        }
    }
    return true;
}

/* Writes the query `left_out`, if the cycle has obstacles: the rows that meet one, and all that lead to them. */
static bool write_left_out(const struct writer *w, const struct target *first, bool *ret_written)
{
    buf_auto seeds = {.max = FILE_LEN_MAX}, edges = {.max = FILE_LEN_MAX};

    EACH_TARGET(w, t)
    {
        if (in_one_cycle(w, first, t) && !describe_member(w, t, &seeds, &edges))
            return false;
    }
    *ret_written = seeds.len > 0;
    if (!*ret_written)
        return true;
    buf_printf(w->out, "  WITH RECURSIVE link(n, old_row, parent_n, parent_row) AS MATERIALIZED (%s),\n",
               edges.len > 0 ? buf_cstr(&edges) : "SELECT 0, '', 0, '' WHERE false");
    buf_printf(w->out,
               "  left_out(n, old_row) AS (\n%s"
               "    SELECT link.n, link.old_row FROM link JOIN left_out o"
               " ON (o.n, o.old_row) = (parent_n, parent_row))",
               buf_cstr(&seeds));
    return true;
}

static void write_member(const struct writer *w, struct target *t, bool has_left_out)
{
    json_auto_t *obstacles = json_array();

    if (has_left_out) {
        json_array_append_new(obstacles,
                              json_sprintf("EXISTS (SELECT FROM left_out o WHERE o.n = %u"
                                           " AND o.old_row = ROW(old.*)::text)",
                                           number_of(w, t)));
    }
    write_insert(w, t, obstacles);
}

static bool write_cycle(const struct writer *w, struct target *first)
{
    bool has_left_out, has_with;

    if (!write_left_out(w, first, &has_left_out))
        return false;
    has_with = has_left_out;
    EACH_TARGET(w, t)
    {
        if (t == first || !in_one_cycle(w, first, t))
            continue;
        buf_printf(w->out, "%s insert_%u AS (\n", has_with ? ",\n " : "  WITH", number_of(w, t));
        write_member(w, t, has_left_out);
        buf_printf(w->out, ")");
        has_with = true;
    }
    if (has_with)
        buf_printf(w->out, "\n");
    write_member(w, first, has_left_out);
    buf_printf(w->out, ";\n");
    return true;
}

static bool is_next(const struct writer *w, const struct target *t)
{
    return !t->written &&
           !ANY_OF(w->targets, w->nr, other, !other->written && needs(w, t, other) && !needs(w, other, t));
}

static bool write_inserts(const struct writer *w)
{
    for (;;) {
        struct target *next = FIRST_OF(w->targets, w->nr, t, is_next(w, t));

        if (next == NULL)
            return true;
        if (!(needs(w, next, next) ? write_cycle(w, next) : write_single(w, next)))
            return false;
    }
}

/* ---- around the inserts ---- */

/* A name may contain anything, so the body gets a quote that it does not contain. */
static void write_block(struct buf *out, struct buf *body)
{
    char quote[NAME_LEN] = "$do$";

    for (unsigned n = 1; strstr(buf_cstr(body), quote) != NULL; n++)
        snprintf(quote, sizeof(quote), "$do%u$", n);
    buf_printf(out, "  DO %s %s %s;\n", quote, buf_cstr(body), quote);
}

/* The application may give an old key to a new row between the comparison and this transaction. The lock stops its
 * writes until the commit, so it is taken only where the next new row would do that. */
static void write_guard(const struct writer *w, const struct target *t)
{
    buf_auto body = {.max = FILE_LEN_MAX};

    if (t->table->comparison.contested)
        buf_printf(w->out, "  LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE;\n", fact(t, LIVE_ROWS));
    buf_printf(&body,
               "BEGIN IF EXISTS (SELECT FROM %s old JOIN %s live ON %s\n    WHERE %s)\n"
               "    THEN RAISE 'a newer row of %% has taken an old key; see " KEYS_USED_AGAIN "',"
               " %s::regclass; END IF; END",
               t->table->name, fact(t, LIVE_ROWS), fact(t, SAME_KEY),
               t->table->comparison.only_keys ? "true" : fact(t, OTHER_CONTENTS), table_live(t->table, TABLE_OID));
    write_block(w->out, &body);
}

/* These are warnings, not a result, because psql's pager would swallow the rest of a pasted transaction. */
static void write_report(const struct writer *w, struct target *t)
{
    buf_auto body = {.max = FILE_LEN_MAX};

    buf_printf(&body,
               "DECLARE old_row text; BEGIN FOR old_row IN SELECT %s FROM (%s) old\n"
               "    LOOP RAISE WARNING 'left out of %%: %%', %s::regclass, old_row; END LOOP; END",
               fact(t, ROW_NAME), buf_cstr(&t->missing), table_live(t->table, TABLE_OID));
    write_block(w->out, &body);
}

static bool lifts_security(const struct writer *w)
{
    return ANY_OF(w->targets, w->nr, t, is_true(t, OLD_FORCES_SECURITY));
}

static void write_security(const struct writer *w, const char *mode)
{
    EACH_TARGET(w, t)
    {
        if (is_true(t, OLD_FORCES_SECURITY))
            buf_printf(w->out, "  ALTER TABLE %s %s ROW LEVEL SECURITY;\n", t->table->name, mode);
        if (result_flag(t->table->live, 0, TABLE_FORCED_SECURITY))
            buf_printf(w->out, "  ALTER TABLE %s %s ROW LEVEL SECURITY;\n", live_name(t), mode);
    }
}

/* A dropped table is replaced by the restored one. */
static bool write_move(const struct writer *w, const struct table *t, struct buf *notes)
{
    const char *schema = table_former(t, TABLE_SCHEMA), *name = table_former(t, TABLE_NAME);
    result_auto *gone = RESTORE_QUERY(w->set->cli, w->set->primary, "SELECT to_regnamespace($1) IS NULL", schema);

    if (result_flag(gone, 0, 0))
        buf_printf(w->out, "  CREATE SCHEMA IF NOT EXISTS %s AUTHORIZATION %s;\n", schema, t->owner);
    buf_printf(w->out, "  ALTER TABLE %s SET SCHEMA %s;\n", t->name, schema);
    if (!same_text(t->short_name, name))
        buf_printf(w->out, "  ALTER TABLE %s.%s RENAME TO %s;\n", schema, t->short_name, name);
    buf_printf(notes,
               "%s comes back with ONLY THE ROWS: no keys, indexes, defaults, triggers, partitions, policies or "
               "grants.\n"
               "To get those too, see docs/tasks/rows-back.md#a-dropped-table.\n",
               table_former(t, TABLE_FULL_NAME));
    return gone != NULL;
}

static bool prepare_table(struct writer *w, const struct table *t, struct buf *notes)
{
    if (t->held_by != NULL)
        return true;
    if (!table_has_live(t))
        return write_move(w, t, notes);
    if (PQntuples(t->partition) > 0)
        buf_printf(w->out, "  %s;\n", result_text(t->partition, 0, 0));
    return add_target(w, t, notes);
}

/* A sequence is not set back by a rollback, and may be the only sign that keys were used again. So it is advanced only
 * after the guards. */
static bool write_body(struct writer *w, struct buf *notes)
{
    EACH_TABLE(w->set, t)
    {
        if (!prepare_table(w, t, notes))
            return false;
    }
    write_security(w, "NO FORCE");
    EACH_TARGET(w, t)
    {
        add_needs(w, t, t);
        if (t->table->comparison.restarted)
            write_guard(w, t);
    }
    EACH_TABLE(w->set, t)
    {
        buf_printf(w->out, "%s", buf_cstr(&t->comparison.setvals));
    }
    if (!write_inserts(w))
        return false;
    EACH_TARGET(w, t)
    {
        if (may_leave_out(w, t))
            write_report(w, t);
    }
    if (lifts_security(w))
        buf_printf(w->out, "  SET CONSTRAINTS ALL IMMEDIATE;\n"); /* ALTER TABLE refuses a table with deferred checks */
    write_security(w, "FORCE");
    return true;
}

/* The application's time limits are not meant for this, and values that pass through text must stay exact. */
static void write_begin(const struct writer *w, struct buf *out)
{
    buf_printf(out, "  BEGIN;\n  SET LOCAL statement_timeout = 0;%s\n",
               PQserverVersion(w->set->primary) >= 170000 ? " SET LOCAL transaction_timeout = 0;" : "");
    if (ANY_OF(w->targets, w->nr, t, !table_has_key(t->table)))
        buf_printf(out, "  SET LOCAL extra_float_digits = 3; SET LOCAL DateStyle = ISO;\n");
}

/* ---- the notes ---- */

static void explain_target(const struct target *t, struct buf *notes)
{
    if (!table_has_key(t->table)) {
        buf_printf(notes, "%s has no key, so a row that was updated since then comes back as a SECOND row.\n",
                   live_name(t));
    }
    if (t->table->comparison.contested) {
        buf_printf(notes,
                   "New rows of %s may get old keys. The transaction fails if that has happened, and BLOCKS WRITES to "
                   "that table until it ends.\n",
                   live_name(t));
    }
    if (is_true(t, LIVE_IS_PARTITIONED)) {
        buf_printf(notes, "If a row of %s finds no partition, restore the dropped partition too, by its own name.\n",
                   live_name(t));
    }
    if (fact(t, LEFT_OUT)[0] != '\0') {
        buf_printf(notes, "%s does not take these columns; add any that was renamed: %s.\n", live_name(t),
                   fact(t, LEFT_OUT));
    }
}

static void explain(const struct writer *w, struct buf *notes)
{
    if (w->nr == 0)
        return;
    buf_printf(notes, "The inserts fire triggers, with the rights of whoever runs them.\n"
                      "They also revive rows that were deleted on purpose since then.\n");
    if (ANY_OF(w->targets, w->nr, t, t->table->comparison.changed > 0)) {
        buf_printf(notes, "Rows with other contents count as updated, and stay as they are; see "
                          "docs/tasks/rows-back.md#after-a-wrong-update.\n"
                          "If they are new rows with old keys instead, do NOT run this; see " KEYS_USED_AGAIN ".\n");
    }
    if (ANY_OF(w->targets, w->nr, t, is_true(t, CAN_CLASH))) {
        buf_printf(notes, "A row that clashes on another unique key is left out, with the rows that refer to it. "
                          "A WARNING names each.\n");
    }
    if (lifts_security(w))
        buf_printf(notes, "Row security would hide rows from the owner. Lifting it locks a table until the commit.\n");
    EACH_TARGET(w, t)
    {
        explain_target(t, notes);
    }
}

bool tables_statement(const struct tables *set, struct buf *sql, struct buf *notes)
{
    buf_auto body = {.max = FILE_LEN_MAX};
    struct writer w = {.set = set, .targets = calloc(set->nr, sizeof(*w.targets)), .out = &body};
    bool ok;

    if (w.targets == NULL) {
        cli_error(set->cli, "out of memory");
        return false;
    }
    ok = write_body(&w, notes);
    if (body.len > 0) {
        write_begin(&w, sql);
        buf_printf(sql, "%s  COMMIT;\n", buf_cstr(&body));
    }
    if (body.failed)
        sql->failed = true;
    explain(&w, notes);
    EACH_TARGET(&w, t)
    {
        PQclear(t->facts);
        buf_close(&t->missing);
    }
    free(w.targets);
    return ok;
}
