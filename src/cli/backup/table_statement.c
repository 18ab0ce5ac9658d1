/* Writes the transaction that copies the missing rows from the restored tables into the live ones. `restore table` only
 * prints it, because it fires triggers and also revives rows that were deleted on purpose, so the owner must decide.
 *
 * Referenced tables come first. The tables of a cycle are filled by one statement, since even a foreign key that cannot
 * be deferred is checked only at the statement's end. A row that clashes on another unique key is left out, and so is
 * each row whose parent is absent. The transaction ends by naming those rows, and those that are not as they were
 * (table_verify.c). Dropped tables are created and filled first, and get their foreign keys last
 * (table_definition.c). */

#include "table.h"

#include "cli/backup/restore_sql.h"
#include "cli/backup/table_target.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <stdlib.h>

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

/* ---- the order of the targets ---- */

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
    return target_flag(t, CAN_CLASH) || PQntuples(t->foreign_keys) > 0 || targets_have_triggers(w);
}

/* ---- rows that are left out ---- */

static bool add_clashes(const struct writer *w, const struct target *t, json_t *obstacles)
{
    result_auto *res = RESTORE_QUERY(w->set->cli, w->set->primary, clashes_sql, table_live(t->table, TABLE_OID),
                                     table_compared(t->table, COMPARED_KEY_INDEX), target_fact(t, NAME_ARRAY),
                                     target_fact(t, LIVE_ROWS));

    for (int row = 0; row < PQntuples(res); row++)
        json_array_append_new(obstacles, json_string(result_text(res, row, 0)));
    return res != NULL;
}

/* Adds the condition that `old` refers to `parent` by the foreign key, if that table's old rows have the columns. */
static bool add_link(const struct writer *w, const struct target *t, int key, const struct target *parent,
                     json_t *links)
{
    result_auto *res = NULL;

    if (!key_refers_to(t, key, parent))
        return true;
    res = RESTORE_QUERY(w->set->cli, w->set->primary, "SELECT $1::name[] <@ $2::name[]",
                        key_fact(t, key, KEY_PARENT_COLUMNS), target_fact(parent, NAME_ARRAY));
    if (result_flag(res, 0, 0))
        json_array_append_new(links, json_string(key_fact(t, key, KEY_LINK)));
    return res != NULL;
}

static bool is_checkable(const struct target *t, int key)
{
    return result_flag(t->foreign_keys, key, KEY_IS_CHECKABLE);
}

static void write_lacks_parent(struct buf *out, const struct target *t, int key)
{
    buf_printf(out, "%s AND NOT EXISTS (SELECT FROM %s parent WHERE %s)", key_fact(t, key, KEY_IS_GIVEN),
               key_fact(t, key, KEY_PARENT_ROWS), key_fact(t, key, KEY_LINK));
}

/* The parent must be in its live table by now, unless the same statement inserts it. If that table cannot be read,
 * it is only known that an earlier target's row that is still missing has been left out. */
static bool add_absent_parent(const struct writer *w, const struct target *t, int key, bool with_cycle,
                              json_t *obstacles)
{
    buf_auto absent = {.max = FILE_LEN_MAX};
    bool checkable = is_checkable(t, key);

    write_lacks_parent(&absent, t, key);
    EACH_TARGET(w, parent)
    {
        json_auto_t *links = json_array();
        bool comes_along = with_cycle && in_one_cycle(w, t, parent) && key_refers_to(t, key, parent);

        if (!add_link(w, t, key, parent, links))
            return false;
        if (comes_along && json_array_size(links) == 0)
            return true; /* nothing shows which parents the statement inserts */
        EACH_ITEM(links, link) {
            json_auto_t *is_missing = json_sprintf("EXISTS (SELECT FROM (%s) parent WHERE %s)",
                                                   buf_cstr(&parent->missing), json_string_value(link));

            if (comes_along)
                buf_printf(&absent, "\n    AND NOT %s", json_string_value(is_missing));
            else if (!checkable)
                json_array_append(obstacles, is_missing);
        }
    }
    if (checkable)
        json_array_append_new(obstacles, json_sprintf("(%s)", buf_cstr(&absent)));
    return true;
}

/* Adds the conditions on the missing row `old` that each keep it out. Clashes are left to ON CONFLICT, unless the table
 * refuses that, or a cycle must know them before. */
static bool add_obstacles(const struct writer *w, const struct target *t, bool with_cycle, json_t *obstacles)
{
    if ((with_cycle || target_flag(t, REFUSES_ON_CONFLICT)) && !add_clashes(w, t, obstacles))
        return false;
    for (int key = 0; key < PQntuples(t->foreign_keys); key++) {
        if (!add_absent_parent(w, t, key, with_cycle, obstacles))
            return false;
    }
    return true;
}

/* ---- the inserts ---- */

static void write_insert(struct buf *out, struct target *t, const json_t *obstacles)
{
    buf_printf(out, "  INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE\n    ", target_name(t), target_fact(t, NAMES));
    if (json_array_size(obstacles) == 0)
        buf_printf(out, "%s", buf_cstr(&t->missing));
    else
        buf_printf(out, "SELECT * FROM (%s) old", buf_cstr(&t->missing));
    EACH_ITEM_AT(obstacles, i, obstacle) {
        buf_printf(out, "\n    %s NOT %s", i == 0 ? "WHERE" : "AND", json_string_value(obstacle));
    }
    if (target_flag(t, CAN_CLASH) && !target_flag(t, REFUSES_ON_CONFLICT))
        buf_printf(out, "\n    ON CONFLICT DO NOTHING");
}

static bool prepare_insert(const struct writer *w, struct target *t)
{
    json_auto_t *obstacles = json_array();

    if (!add_obstacles(w, t, false, obstacles))
        return false;
    write_insert(&t->insert, t, obstacles);
    buf_printf(&t->insert, ";\n");
    return true;
}

/* Appends queries for the rows of `t` that meet an obstacle to `seeds`, and for its rows' references within the cycle
 * to `edges`. They identify a row by its table's number and its text. */
static bool describe_member(const struct writer *w, struct target *t, struct buf *seeds, struct buf *edges)
{
    json_auto_t *obstacles = json_array();

    if (!add_obstacles(w, t, true, obstacles))
        return false;
    EACH_ITEM(obstacles, obstacle) {
        buf_printf(seeds, "    SELECT %u, ROW(old.*)::text FROM (%s) old\n    WHERE %s UNION\n", number_of(w, t),
                   buf_cstr(&t->missing), json_string_value(obstacle));
    }
    EACH_TARGET(w, parent)
    {
        json_auto_t *links = json_array();

        for (int key = 0; in_one_cycle(w, t, parent) && key < PQntuples(t->foreign_keys); key++) {
            if (!add_link(w, t, key, parent, links))
                return false;
        }
        EACH_ITEM(links, link) {
            buf_printf(edges,
                       "%s\n    SELECT %u, ROW(old.*)::text, %u, ROW(parent.*)::text FROM (%s) old\n"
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
        json_array_append_new(obstacles, json_sprintf("EXISTS (SELECT FROM left_out o WHERE o.n = %u"
                                                      " AND o.old_row = ROW(old.*)::text)",
                                                      number_of(w, t)));
    }
    write_insert(w->out, t, obstacles);
    t->written = true;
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
        if (!needs(w, next, next)) {
            buf_printf(w->out, "%s", buf_cstr(&next->insert));
            next->written = true;
        } else if (!write_cycle(w, next)) {
            return false;
        }
    }
}

/* ---- around the inserts ---- */

/* The application may give an old key to a new row between the comparison and this transaction. The lock stops its
 * writes until the commit, so it is taken only where the next new row would do that. */
static void write_guard(const struct writer *w, const struct target *t)
{
    buf_auto body = {.max = FILE_LEN_MAX};

    if (t->table->comparison.contested)
        buf_printf(w->out, "  LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE;\n", target_fact(t, LIVE_ROWS));
    buf_printf(&body,
               "BEGIN IF EXISTS (SELECT FROM %s old JOIN %s live ON %s\n    WHERE %s)\n"
               "    THEN RAISE 'a newer row of %% has taken an old key; see " KEYS_USED_AGAIN "',"
               " %s::regclass; END IF; END",
               t->table->name, target_fact(t, LIVE_ROWS), target_fact(t, SAME_KEY),
               t->table->comparison.only_keys ? "true" : target_fact(t, OTHER_CONTENTS),
               table_live(t->table, TABLE_OID));
    write_block(w->out, &body);
}

/* These are warnings, not a result, because psql's pager would swallow the rest of a pasted transaction. */
static void write_report(const struct writer *w, struct target *t)
{
    buf_auto body = {.max = FILE_LEN_MAX};

    buf_printf(&body,
               "DECLARE old_row text; lacking text; BEGIN FOR old_row, lacking IN SELECT %s, concat_ws(', ', NULL",
               target_fact(t, ROW_NAME));
    for (int key = 0; key < PQntuples(t->foreign_keys); key++) {
        if (!is_checkable(t, key))
            continue;
        buf_printf(&body, ",\n    CASE WHEN ");
        write_lacks_parent(&body, t, key);
        buf_printf(&body, " THEN %s::regclass END", key_fact(t, key, KEY_PARENT_ROOT));
    }
    buf_printf(&body,
               ")\n    FROM (%s) old\n"
               "    LOOP RAISE WARNING 'left out of %%: %%', %s::regclass, old_row USING DETAIL = CASE lacking\n"
               "    WHEN '' THEN 'It or a row that it refers to clashes with another, or a trigger has replaced it.'\n"
               "    ELSE format('It refers to a row that is not in %%s.', lacking) END; END LOOP; END",
               buf_cstr(&t->missing), table_live(t->table, TABLE_OID));
    write_block(w->out, &body);
}

static bool lifts_security(const struct writer *w)
{
    return ANY_OF(w->targets, w->nr, t, target_flag(t, OLD_FORCES_SECURITY));
}

static void write_all_security(const struct writer *w, const char *mode)
{
    EACH_TARGET(w, t)
    {
        write_security(w->out, t, mode);
    }
}

/* Lets the restored table take the place of a dropped one. Each statement stands between `start` and `end`. */
static bool write_move(const struct writer *w, const struct table *t, const char *start, const char *end,
                       struct buf *out)
{
    const char *schema = table_former(t, TABLE_SCHEMA), *name = table_former(t, TABLE_NAME);
    result_auto *gone = RESTORE_QUERY(w->set->cli, w->set->primary, "SELECT to_regnamespace($1) IS NULL", schema);

    if (result_flag(gone, 0, 0))
        buf_printf(out, "%sCREATE SCHEMA IF NOT EXISTS %s AUTHORIZATION %s;%s", start, schema, t->owner, end);
    buf_printf(out, "%sALTER TABLE %s SET SCHEMA %s;%s", start, t->name, schema, end);
    if (!same_text(t->short_name, name))
        buf_printf(out, "%sALTER TABLE %s.%s RENAME TO %s;%s", start, schema, t->short_name, name, end);
    return gone != NULL;
}

/* The definition can fail for reasons that are not known beforehand, such as a check that old rows violate by now. */
static bool prepare_dropped(const struct writer *w, const struct table *t, struct buf *notes)
{
    if (w->set->definition.obstacles.len > 0)
        return write_move(w, t, "  ", "\n", w->out);
    buf_printf(notes,
               "If %s cannot be created, nothing is changed. Correct or remove the failing statement, and run "
               "the transaction again.\nAs a last resort, this gives you its rows without keys or defaults:",
               table_former(t, TABLE_FULL_NAME));
    if (!write_move(w, t, " ", "", notes))
        return false;
    buf_printf(notes, "\n");
    return true;
}

static bool prepare_table(struct writer *w, const struct table *t, struct buf *notes)
{
    if (t->held_by != NULL)
        return true;
    if (!table_has_live(t))
        return prepare_dropped(w, t, notes);
    if (PQntuples(t->partition) > 0)
        buf_printf(w->out, "  %s;\n", result_text(t->partition, 0, 0));
    return target_add(w, t, notes);
}

/* A sequence is not set back by a rollback, and may be the only sign that keys were used again. So it is advanced only
 * after the guards. */
static bool write_body(struct writer *w, struct buf *notes)
{
    const struct definition *dropped = &w->set->definition;

    buf_append(w->out, dropped->before.bytes, dropped->before.len);
    EACH_TABLE(w->set, t)
    {
        if (!prepare_table(w, t, notes))
            return false;
    }
    if (!targets_read_foreign_keys(w))
        return false;
    if (dropped->after.len > 0 || ANY_OF(w->targets, w->nr, t, may_leave_out(w, t)))
        buf_printf(w->out, "  SET LOCAL client_min_messages = warning;\n"); /* the role's setting may hide warnings */
    write_all_security(w, "NO FORCE");
    EACH_TARGET(w, t)
    {
        add_needs(w, t, t);
        if (!prepare_insert(w, t))
            return false;
        if (t->table->comparison.restarted)
            write_guard(w, t);
    }
    EACH_TABLE(w->set, t)
    {
        buf_printf(w->out, "%s", buf_cstr(&t->comparison.setvals));
    }
    verify_write_before(w);
    if (!write_inserts(w))
        return false;
    /* A deferred trigger may change rows too, and ALTER TABLE refuses a table with deferred checks. */
    if (targets_have_triggers(w) || lifts_security(w))
        buf_printf(w->out, "  SET CONSTRAINTS ALL IMMEDIATE;\n");
    EACH_TARGET(w, t)
    {
        if (may_leave_out(w, t))
            write_report(w, t);
    }
    if (!verify_write_after(w))
        return false;
    buf_append(w->out, dropped->after.bytes, dropped->after.len);
    write_all_security(w, "FORCE");
    return true;
}

/* ---- the notes ---- */

/* The foreign keys are sorted by their parents. */
static void explain_unchecked(const struct target *t, struct buf *notes)
{
    const char *named = "";

    for (int key = 0; key < PQntuples(t->foreign_keys); key++) {
        if (is_checkable(t, key) || same_text(named, key_fact(t, key, KEY_PARENT_NAME)))
            continue;
        named = key_fact(t, key, KEY_PARENT_NAME);
        buf_printf(notes,
                   "The transaction fails if a row of %s refers to one that %s has lost; see "
                   "docs/restore/rows.md#warnings.\n",
                   target_name(t), named);
    }
}

static void explain_target(const struct target *t, struct buf *notes)
{
    explain_unchecked(t, notes);
    if (!table_has_key(t->table)) {
        buf_printf(notes, "%s has no key, so a row that was updated since then comes back as a SECOND row.\n",
                   target_name(t));
    }
    if (t->table->comparison.contested) {
        buf_printf(notes,
                   "New rows of %s may get old keys. The transaction fails if that has happened, and BLOCKS WRITES to "
                   "that table until it ends.\n",
                   target_name(t));
    }
    if (target_flag(t, LIVE_IS_PARTITIONED)) {
        buf_printf(notes, "If a row of %s finds no partition, restore the dropped partition too, by its own name.\n",
                   target_name(t));
    }
    if (target_fact(t, LEFT_OUT)[0] != '\0') {
        buf_printf(notes, "%s does not take these columns; add any that was renamed: %s.\n", target_name(t),
                   target_fact(t, LEFT_OUT));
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
                          "docs/restore/rows.md#after-a-wrong-update.\n"
                          "If they are new rows with old keys instead, do NOT run this; see " KEYS_USED_AGAIN ".\n");
    }
    if (ANY_OF(w->targets, w->nr, t, target_flag(t, CAN_CLASH))) {
        buf_printf(notes, "A row that clashes on another unique key is left out, with the rows that refer to it. "
                          "A WARNING names each.\n");
    }
    if (ANY_OF(w->targets, w->nr, t, PQntuples(t->foreign_keys) > 0))
        buf_printf(notes, "A row that refers to one that is gone is left out. A WARNING names each.\n");
    if (verify_is_needed(w)) {
        buf_printf(notes,
                   "Triggers may change the restored rows, and references to them may have been set to null.\n"
                   "A WARNING names each such table and column. Its HINT has a fix, which needs %s.\n"
                   "What triggers do to other rows, such as a balance, is NOT checked.\n",
                   w->set->schema);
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
        target_close(t);
    }
    free(w.targets);
    return ok;
}
