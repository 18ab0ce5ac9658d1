/* Writes the part of the printed transaction that checks whether the rows are as they were. It warns of three things,
 * and each warning's hint is a transaction that fixes it:
 *
 * - A row that was missing has other values now. A trigger has changed it, or has made a row with its key.
 * - A trigger has added a row that the table never had, perhaps in the place of an old one.
 * - A row referred to one that was missing, and has null or the default there instead.
 *
 * Each checked table gets a table of marks in the restored schema, which outlasts the transaction, so that a fix
 * touches only the marked rows. A mark has a row's key, and one of these states:
 *
 *   missing    before the inserts, only the restored table had the key
 *   absent     it was still missing at the end; the next run counts it as missing, even if a fix has inserted it
 *   newer      before the inserts, only the live table had it
 *   differs    the first kind of fault
 *   added      the second, with the row's xmin, so that a row that somebody has updated since is left alone
 *   reset OID  the third, for that foreign key
 *
 * A repeated transaction keeps the marks of faults, and warns again of those that are not fixed. */

#include "cli/backup/restore_sql.h"
#include "cli/backup/table.h"
#include "cli/backup/table_target.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <inttypes.h>
#include <stdio.h>

#define BEFORE_EACH_ROW "3" /* bits of pg_trigger.tgtype */

enum suspension_field { SUSPENSION_TRIGGERS, SUSPENSION_BEGIN, SUSPENSION_END };

/* The statements around a fix that let the table $1 take values as they are. For an update ($3), they turn off the
 * BEFORE triggers for each row, and open each identity outside the key $2. To exchange rows, they turn off all
 * triggers, which would add rows again. A partitioned table passes that on to its partitions, so any of their triggers
 * that was in another state gets it back. */
static const char suspension_sql[] = PARTS
    ", triggers AS (SELECT t.*, format('  ALTER TABLE %s %%s TRIGGER %s;\n',"
    "  replace(tgrelid::regclass::text, '%', '%%'), replace(quote_ident(tgname), '%', '%%')) AS statement,"
    "  tgisinternal OR tgrelid <> $1 AND EXISTS (SELECT FROM pg_depend"
    "   WHERE (classid, objid, deptype) = (t.tableoid, t.oid, 'P')) AS is_inherited"
    "  FROM tree JOIN pg_trigger t ON tgrelid = tree.oid WHERE tgtype & " BEFORE_EACH_ROW " = " BEFORE_EACH_ROW
    "  OR NOT $3),"
    " suspended AS (SELECT * FROM triggers WHERE tgenabled IN ('O', 'A') AND NOT is_inherited),"
    " identities AS (SELECT format('  ALTER TABLE %s ALTER %I SET GENERATED', attrelid::regclass, attname) AS statement"
    "  FROM pg_attribute JOIN pg_class ON oid = attrelid WHERE oid = $1 AND attidentity = 'a' AND NOT relispartition"
    "  AND $3 AND attnum <> ALL (nullif($2, '')::int2[]))"
    " SELECT (SELECT string_agg(DISTINCT quote_ident(tgname), ', ') FROM suspended),"
    " concat((SELECT string_agg(format(statement, 'DISABLE'), '' ORDER BY tgname) FROM suspended),"
    "  (SELECT string_agg(statement || ' BY DEFAULT;\n', '') FROM identities)),"
    " concat((SELECT string_agg(format(statement, CASE tgenabled WHEN 'O' THEN 'ENABLE' WHEN 'A' THEN 'ENABLE ALWAYS'"
    "   WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'DISABLE' END), '' ORDER BY is_inherited, oid) FROM triggers t"
    "   WHERE oid IN (SELECT oid FROM suspended) OR is_inherited AND NOT tgisinternal"
    "   AND EXISTS (SELECT FROM suspended WHERE tgname = t.tgname AND tgenabled <> t.tgenabled)),"
    "  (SELECT string_agg(statement || ' ALWAYS;\n', '') FROM identities))";

/* ---- which tables ---- */

/* Only a row with a key can be told from the old one, and only one that was updated can have lost its reference. */
static bool may_be_reset(const struct target *t, int key, const struct target *parent)
{
    const struct comparison *c = &t->table->comparison;

    return table_has_key(t->table) && (c->changed > 0 || c->estimated) && key_refers_to(t, key, parent) &&
           key_fact(t, key, KEY_WAS_RESET)[0] != '\0';
}

static bool has_resettable_key(const struct target *t, const struct target *parent)
{
    for (int key = 0; key < PQntuples(t->foreign_keys); key++) {
        if (may_be_reset(t, key, parent))
            return true;
    }
    return false;
}

static bool needs_missing_marks(const struct writer *w, const struct target *t)
{
    return (targets_have_triggers(w) && table_has_key(t->table)) ||
           ANY_OF(w->targets, w->nr, child, has_resettable_key(child, t));
}

static bool has_marks(const struct writer *w, const struct target *t)
{
    return targets_have_triggers(w) ||
           ANY_OF(w->targets, w->nr, other, has_resettable_key(t, other) || has_resettable_key(other, t));
}

bool verify_is_needed(const struct writer *w)
{
    return ANY_OF(w->targets, w->nr, t, has_marks(w, t));
}

/* ---- the marks ---- */

/* The target of a dropped partition is the whole table, but the other partitions' rows are neither newer nor added. */
static const char *own_rows(const struct target *t)
{
    return PQntuples(t->table->partition) > 0 ? table_former(t->table, TABLE_FULL_NAME) : target_fact(t, LIVE_ROWS);
}

static const char *marks_name(const struct writer *w, const struct target *t, char ret[CLI_TEXT_LEN])
{
    snprintf(ret, CLI_TEXT_LEN, "%s.pgquorum_marks_%s", w->set->schema, table_former(t->table, TABLE_OID));
    return ret;
}

#define MARKS(w, t) marks_name(w, t, (char[CLI_TEXT_LEN]){0})

static void write_mark_key(struct buf *out, const struct target *t, const char *prefix)
{
    for (uint64_t n = 1; n <= result_number(t->facts, 0, KEY_COLUMNS); n++)
        buf_printf(out, "%s%skey%" PRIu64, n > 1 ? ", " : "", prefix, n);
}

/* Writes the condition that `live` has such a mark. */
static void write_is_marked(const struct writer *w, struct buf *out, const struct target *t, const char *state)
{
    buf_printf(out, "EXISTS (SELECT FROM %s mark WHERE mark.state = '%s' AND (", MARKS(w, t), state);
    write_mark_key(out, t, "mark.");
    buf_printf(out, ") = (%s)%s)", target_fact(t, LIVE_KEY),
               same_text(state, "added") ? " AND mark.writer = live.xmin" : "");
}

/* Without statistics, the planner would expect one mark of a new state, and read the restored table once for each. */
static void write_analyze(const struct writer *w, const struct target *t)
{
    buf_printf(w->out, "  ANALYZE %s;\n", MARKS(w, t));
}

static void write_is_newer(struct buf *out, const struct target *t)
{
    buf_printf(out, "NOT EXISTS (SELECT FROM %s old WHERE (%s) = (%s))", t->table->name, target_fact(t, OLD_KEY),
               target_fact(t, LIVE_KEY));
}

/* Row security without a policy keeps all but the owner from the keys. */
static void write_first_marks(const struct writer *w, const struct target *t)
{
    const char *marks = MARKS(w, t), *live = own_rows(t), *live_key = target_fact(t, LIVE_KEY);

    buf_printf(w->out, "  CREATE TABLE IF NOT EXISTS %s (state, writer, ", marks);
    write_mark_key(w->out, t, "");
    buf_printf(w->out, ")\n    AS SELECT ''::text, live.xmin, %s FROM %s live WITH NO DATA;\n", live_key, live);
    buf_printf(w->out, "  ALTER TABLE %s ENABLE ROW LEVEL SECURITY;\n", marks);
    buf_printf(w->out, "  DELETE FROM %s WHERE state IN ('missing', 'newer');\n", marks);
    if (needs_missing_marks(w, t)) {
        buf_printf(w->out, "  UPDATE %s SET state = 'missing' WHERE state = 'absent';\n", marks);
        buf_printf(w->out,
                   "  INSERT INTO %s SELECT 'missing', NULL, %s FROM %s old\n"
                   "    WHERE NOT EXISTS (SELECT FROM %s live WHERE (%s) = (%s));\n",
                   marks, target_fact(t, OLD_KEY), t->table->name, live, live_key, target_fact(t, OLD_KEY));
    }
    if (targets_have_triggers(w)) {
        buf_printf(w->out, "  INSERT INTO %s SELECT 'newer', NULL, %s FROM %s live\n    WHERE ", marks, live_key, live);
        write_is_newer(w->out, t);
        buf_printf(w->out, ";\n");
    }
    write_analyze(w, t);
}

static void write_absent_marks(const struct writer *w, const struct target *t)
{
    buf_printf(w->out, "  UPDATE %s mark SET state = 'absent' WHERE state = 'missing'\n", MARKS(w, t));
    buf_printf(w->out, "    AND NOT EXISTS (SELECT FROM %s live WHERE (", own_rows(t));
    write_mark_key(w->out, t, "mark.");
    buf_printf(w->out, ") = (%s));\n", target_fact(t, LIVE_KEY));
}

void verify_write_before(const struct writer *w)
{
    EACH_TARGET(w, t)
    {
        if (has_marks(w, t))
            write_first_marks(w, t);
    }
}

/* ---- a fix ---- */

static void write_fix_security(const struct writer *w, struct buf *out, const struct target *t, const char *mode)
{
    EACH_TARGET(w, other)
    {
        if (other == t || table_refers_now(t->table, other->table))
            write_security(out, other, mode);
    }
}

/* Ends the hint's first sentence, and begins the transaction. `suspension` is NULL if all triggers fire. */
static void write_fix_begin(const struct writer *w, struct buf *out, const struct target *t, const PGresult *suspension)
{
    const char *triggers = result_text(suspension, 0, SUSPENSION_TRIGGERS);

    if (triggers[0] != '\0')
        buf_printf(out, ". Until its commit, it blocks writes to the table and TURNS OFF the triggers: %s", triggers);
    buf_printf(out, ".\n");
    write_begin(w, out);
    write_fix_security(w, out, t, "NO FORCE");
    buf_printf(out, "%s", result_text(suspension, 0, SUSPENSION_BEGIN));
}

static void write_fix_end(const struct writer *w, struct buf *out, const struct target *t, const PGresult *suspension)
{
    buf_printf(out, "  SET CONSTRAINTS ALL IMMEDIATE;\n%s", result_text(suspension, 0, SUSPENSION_END));
    write_fix_security(w, out, t, "FORCE");
    buf_printf(out, "  COMMIT;");
}

/* ---- rows with other values ---- */

static void write_joined(struct buf *out, const struct target *t)
{
    buf_printf(out, "FROM %s old JOIN %s live ON %s", target_fact(t, OLD_ROWS), target_fact(t, LIVE_ROWS),
               target_fact(t, SAME_KEY));
}

/* The hint is an expression with the variable `assignments`, so that only the columns that differ are set. */
static void write_values_fix(const struct writer *w, struct buf *out, const struct target *t,
                             const PGresult *suspension)
{
    buf_auto head = {.max = FILE_LEN_MAX}, tail = {.max = FILE_LEN_MAX};

    buf_printf(&head, "To give them their old values, run this");
    write_fix_begin(w, &head, t, suspension);
    buf_printf(&head, "  UPDATE %s live SET ", target_fact(t, LIVE_ROWS));
    buf_printf(&tail, "\n    FROM %s old WHERE %s\n    AND ", target_fact(t, OLD_ROWS), target_fact(t, SAME_KEY));
    write_is_marked(w, &tail, t, "differs");
    buf_printf(&tail, ";\n");
    write_fix_end(w, &tail, t, suspension);

    write_quoted(out, "fix", &head);
    buf_printf(out, " || assignments || ");
    write_quoted(out, "fix", &tail);
}

/* Values are compared as text, since some types have no equality, and others take different values for equal. */
static void write_values_check(const struct writer *w, const struct target *t, const PGresult *suspension)
{
    const char *old = target_fact(t, OLD_AS_TEXT), *live = target_fact(t, LIVE_AS_TEXT);
    buf_auto body = {.max = FILE_LEN_MAX};

    buf_printf(w->out, "  INSERT INTO %s SELECT 'differs', NULL, %s\n    ", MARKS(w, t), target_fact(t, LIVE_KEY));
    write_joined(w->out, t);
    buf_printf(w->out, "\n    WHERE ROW(%s)::text <> ROW(%s)::text\n    AND ", live, old);
    write_is_marked(w, w->out, t, "missing");
    buf_printf(w->out, ";\n");
    write_analyze(w, t);

    buf_printf(&body, "DECLARE differing text; assignments text; BEGIN\n"
                      "    SELECT string_agg(format('%%s (%%s rows)', c.name, c.total), ', '),\n"
                      "    string_agg(format('%%1$s = old.%%1$s', c.name), ', ') INTO differing, assignments\n"
                      "    FROM (SELECT c.name, count(*) AS total ");
    write_joined(&body, t);
    buf_printf(&body,
               ",\n    unnest(%s::text[], ARRAY[%s] COLLATE \"C\",\n    ARRAY[%s] COLLATE \"C\")"
               " c(name, former, present)\n"
               "    WHERE c.former IS DISTINCT FROM c.present AND ",
               target_fact(t, NAME_CONSTANT), old, live);
    write_is_marked(w, &body, t, "differs");
    buf_printf(&body,
               " GROUP BY 1 ORDER BY 1) c;\n    IF differing IS NOT NULL THEN\n"
               "    RAISE WARNING 'restored rows of %% differ from the old ones in: %%', %s::regclass, differing\n"
               "    USING HINT = ",
               table_live(t->table, TABLE_OID));
    write_values_fix(w, &body, t, suspension);
    buf_printf(&body, "; END IF; END");
    write_block(w->out, &body);
}

/* ---- rows that triggers have added ---- */

/* A visible row whose writer is still in progress is this transaction's. The subquery comes first, because the xmin of
 * an old row may have wrapped around. */
static void write_added_marks(const struct writer *w, const struct target *t)
{
    buf_printf(w->out, "  INSERT INTO %s SELECT 'added', * FROM (SELECT live.xmin, %s FROM %s live\n    WHERE ",
               MARKS(w, t), target_fact(t, LIVE_KEY), own_rows(t));
    write_is_newer(w->out, t);
    buf_printf(w->out, "\n    AND NOT ");
    write_is_marked(w, w->out, t, "newer");
    buf_printf(w->out, " OFFSET 0) added(writer)\n"
                       "    WHERE txid_status(txid_current() - age(writer)) = 'in progress';\n");
}

/* Without a key, a row that a trigger has changed looks like an added one. The columns that differ are then those with
 * a value that no added row has. */
static void write_keyless_columns(const struct writer *w, struct buf *out, struct target *t)
{
    const char *names = target_fact(t, NAME_CONSTANT);

    buf_printf(out,
               "    SELECT '; the old rows differ in: ' || string_agg(DISTINCT c.name, ', ') INTO differing FROM (\n"
               "    SELECT c.* FROM (%s) old,\n    unnest(%s::text[], ARRAY[%s] COLLATE \"C\") c(name, value)\n"
               "    EXCEPT ALL SELECT c.* FROM %s live, unnest(%s::text[], ARRAY[%s] COLLATE \"C\") c\n    WHERE ",
               buf_cstr(&t->missing), names, target_fact(t, OLD_AS_TEXT), target_fact(t, LIVE_ROWS), names,
               target_fact(t, LIVE_AS_TEXT));
    write_is_marked(w, out, t, "added");
    buf_printf(out, ") c;\n");
}

/* And if the changed row was a newer one, the fix would lose it. So those get no mark. */
static void write_keyless_guard(const struct writer *w, const struct target *t)
{
    buf_auto body = {.max = FILE_LEN_MAX};

    buf_printf(&body,
               "BEGIN IF EXISTS (SELECT FROM %s mark WHERE mark.state = 'newer'\n"
               "    AND NOT EXISTS (SELECT FROM %s live WHERE mark.key1 = %s))\n"
               "    THEN DELETE FROM %s WHERE state = 'added'; IF FOUND THEN\n"
               "    RAISE WARNING 'triggers have written rows of %%, and newer rows have changed too', %s::regclass\n"
               "    USING HINT = 'It has no key that tells them apart. Compare it with the restored table yourself.';\n"
               "    END IF; END IF; END",
               MARKS(w, t), target_fact(t, LIVE_ROWS), target_fact(t, LIVE_KEY), MARKS(w, t),
               table_live(t->table, TABLE_OID));
    write_block(w->out, &body);
}

static void write_added_fix(const struct writer *w, struct buf *out, struct target *t, const PGresult *suspension)
{
    buf_auto fix = {.max = FILE_LEN_MAX};

    buf_printf(&fix, "If they have taken the place of old rows, run this, and then the first transaction again");
    write_fix_begin(w, &fix, t, suspension);
    buf_printf(&fix, "  DELETE FROM %s live WHERE ", target_fact(t, LIVE_ROWS));
    write_is_marked(w, &fix, t, "added");
    buf_printf(&fix, ";\n%s", buf_cstr(&t->insert));
    write_fix_end(w, &fix, t, suspension);
    write_quoted(out, "fix", &fix);
}

static void write_added_check(const struct writer *w, struct target *t, const PGresult *suspension)
{
    buf_auto body = {.max = FILE_LEN_MAX};

    write_added_marks(w, t);
    if (!table_has_key(t->table))
        write_keyless_guard(w, t);
    write_analyze(w, t);

    buf_printf(&body,
               "DECLARE added_rows bigint; differing text; BEGIN\n"
               "    SELECT count(*) INTO added_rows FROM %s live WHERE ",
               target_fact(t, LIVE_ROWS));
    write_is_marked(w, &body, t, "added");
    buf_printf(&body, ";\n    IF added_rows > 0 THEN\n");
    if (!table_has_key(t->table))
        write_keyless_columns(w, &body, t);
    buf_printf(&body,
               "    RAISE WARNING 'triggers have given %% %% rows that it did not have%%', %s::regclass, added_rows,\n"
               "    coalesce(differing, '') USING HINT = ",
               table_live(t->table, TABLE_OID));
    write_added_fix(w, &body, t, suspension);
    buf_printf(&body, "; END IF; END");
    write_block(w->out, &body);
}

/* ---- references that were reset ---- */

/* A reference to a row that was not missing, or one that leads elsewhere now, was changed on purpose. */
static void write_reset_marks(const struct writer *w, const struct target *t, int key, const struct target *parent,
                              const char *state)
{
    buf_printf(w->out, "  INSERT INTO %s SELECT '%s', NULL, %s\n    ", MARKS(w, t), state, target_fact(t, LIVE_KEY));
    write_joined(w->out, t);
    buf_printf(w->out, "\n    WHERE (%s) AND EXISTS (SELECT FROM (SELECT * FROM %s live\n    WHERE ",
               key_fact(t, key, KEY_WAS_RESET), target_fact(parent, LIVE_ROWS));
    write_is_marked(w, w->out, parent, "missing");
    buf_printf(w->out, ") parent WHERE %s);\n", key_fact(t, key, KEY_LINK));
}

/* The fix is an update like any of the application's, so all triggers fire. */
static void write_reset_report(const struct writer *w, const struct target *t, int key, const char *state)
{
    buf_auto still_reset = {.max = FILE_LEN_MAX}, names = {.max = FILE_LEN_MAX};
    buf_auto fix = {.max = FILE_LEN_MAX}, body = {.max = FILE_LEN_MAX};

    buf_printf(&names, "%s", key_fact(t, key, KEY_NAMES));
    buf_printf(&still_reset, "(%s)\n    AND ", key_fact(t, key, KEY_WAS_RESET));
    write_is_marked(w, &still_reset, t, state);

    buf_printf(&fix, "To let them refer to those rows again, run this");
    write_fix_begin(w, &fix, t, NULL);
    buf_printf(&fix, "  UPDATE %s live SET (%s) = ROW(%s)\n    FROM %s old WHERE %s AND %s;\n",
               target_fact(t, LIVE_ROWS), buf_cstr(&names), key_fact(t, key, KEY_OLD_VALUES), target_fact(t, OLD_ROWS),
               target_fact(t, SAME_KEY), buf_cstr(&still_reset));
    write_fix_end(w, &fix, t, NULL);

    buf_printf(&body, "DECLARE reset_rows bigint; BEGIN SELECT count(*) INTO reset_rows\n    ");
    write_joined(&body, t);
    buf_printf(&body,
               " WHERE %s;\n    IF reset_rows > 0 THEN\n"
               "    RAISE WARNING '%% rows of %% have lost their reference to a restored row in: %%', reset_rows, "
               "%s::regclass, ",
               buf_cstr(&still_reset), table_live(t->table, TABLE_OID));
    write_quoted(&body, "names", &names);
    buf_printf(&body, "\n    USING HINT = ");
    write_quoted(&body, "fix", &fix);
    buf_printf(&body, "; END IF; END");
    write_block(w->out, &body);
}

/* Several targets can be partitions of the one parent. */
static void write_reset_check(const struct writer *w, const struct target *t, int key)
{
    char state[NAME_LEN];

    if (!ANY_OF(w->targets, w->nr, parent, may_be_reset(t, key, parent)))
        return;
    snprintf(state, sizeof(state), "reset %s", key_fact(t, key, KEY_OID));
    EACH_TARGET(w, parent)
    {
        if (may_be_reset(t, key, parent))
            write_reset_marks(w, t, key, parent, state);
    }
    write_analyze(w, t);
    write_reset_report(w, t, key, state);
}

/* ---- the whole ---- */

static PGresult *query_suspension(const struct writer *w, const struct target *t, bool for_update)
{
    return RESTORE_QUERY(w->set->cli, w->set->primary, suspension_sql, table_live(t->table, TABLE_OID),
                         table_compared(t->table, COMPARED_KEY_NUMBERS), for_update ? "true" : "false");
}

static bool write_trigger_checks(const struct writer *w, struct target *t)
{
    result_auto *for_update = query_suspension(w, t, true);
    result_auto *for_exchange = for_update != NULL ? query_suspension(w, t, false) : NULL;

    if (for_exchange == NULL)
        return false;
    if (table_has_key(t->table))
        write_values_check(w, t, for_update);
    write_added_check(w, t, for_exchange);
    return true;
}

bool verify_write_after(const struct writer *w)
{
    EACH_TARGET(w, t)
    {
        if (targets_have_triggers(w) && !write_trigger_checks(w, t))
            return false;
        for (int key = 0; key < PQntuples(t->foreign_keys); key++)
            write_reset_check(w, t, key);
        if (needs_missing_marks(w, t))
            write_absent_marks(w, t);
    }
    return true;
}
