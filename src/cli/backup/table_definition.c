/* Writes the statements that create dropped tables again, from what pg_dump reads in the restored copy.
 *
 * They form two blocks. The first creates the tables, fills them from the restored ones, and sets their sequences. Only
 * then does it add keys, indexes and triggers, so no trigger fires for an old row. The second runs once the live tables
 * have their rows, and adds foreign keys, policies and grants.
 *
 * Each block begins by refusing a superuser (S130). A statement of its own would not do, since psql's ON_ERROR_ROLLBACK
 * goes on after it. */

#include "table.h"

#include "cli/backup/restore_sql.h"
#include "cli/backup/table_target.h"
#include "cli/client/statement.h"
#include "cli/terminal/controls.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/sql_script.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct blocks {
    const struct tables *set;
    struct definition *definition;
    struct buf first, second;
    struct buf *current; /* which of them gets the next statement of pg_dump */
    struct buf grants;   /* they end the second block, since an owner may have revoked its own privileges */
};

/* PostgreSQL's description of an object does not quote every name, so even line ends are hidden. */
void definition_line(struct buf *out, const char *format, ...)
{
    size_t start = out->len;
    va_list arguments;
    char *line;
    int len;

    va_start(arguments, format);
    len = vasprintf(&line, format, arguments);
    va_end(arguments);
    if (len < 0) {
        out->failed = true;
        return;
    }
    sql_show(out, line);
    controls_hide(out->bytes + start, out->len - start, "");
    buf_printf(out, "\n");
    free(line);
}

/* ---- pg_dump's statements ---- */

/* Appends the next statement, or returns false at the end. Skips psql's commands, such as \restrict. */
static bool next_statement(const char **at, struct buf *out)
{
    struct sql_token token = sql_next(at);
    struct sql_split split = {0};
    size_t len;

    while (token.kind == SQL_SYMBOL && token.text[0] == '\\') {
        *at += strcspn(*at, "\n");
        token = sql_next(at);
    }
    len = token.kind != SQL_END ? sql_statement_len(&split, token.text) : 0;
    if (len == 0)
        return false;
    *at = token.text + len;
    buf_append(out, token.text, len);
    return true;
}

/* Appends indented lines, and no empty one. sql_show() leaves no line end within quotes, so the meaning stays. */
static void write_statement(struct buf *out, const char *prefix, const char *sql)
{
    buf_auto shown = {.max = FILE_LEN_MAX};
    const char *line;

    sql_show(&shown, sql);
    line = buf_cstr(&shown);
    while (*line != '\0') {
        size_t len = strcspn(line, "\n");

        buf_printf(out, "    %s%.*s\n", prefix, (int)len, line);
        prefix = "";
        line += len + strspn(line + len, "\n");
    }
    if (shown.failed)
        out->failed = true;
}

/* Rows that the table refers to may have been deleted since the drop. That must not keep the table from coming back.
 * pg_dump omits ONLY for a partitioned table, which cannot have a key that is NOT VALID before PostgreSQL 18. */
static void write_foreign_key(struct buf *out, const char *sql)
{
    buf_auto unchecked = {.max = FILE_LEN_MAX};
    bool can_be_unchecked = sql_begins(sql, "ALTER TABLE ONLY");

    write_statement(out, "BEGIN ", sql);
    buf_printf(out,
               "    EXCEPTION WHEN foreign_key_violation THEN RAISE WARNING '%%', SQLERRM USING HINT =\n"
               "        'All rows are back, but this key is %s; see docs/restore/rows.md#a-dropped-table.';\n",
               can_be_unchecked ? "NOT VALID" : "LEFT OUT");
    if (can_be_unchecked) {
        buf_printf(&unchecked, "%.*s NOT VALID;", (int)strlen(sql) - 1, sql);
        write_statement(out, "", buf_cstr(&unchecked));
    }
    buf_printf(out, "    END;\n");
}

/* The PL/pgSQL of older servers would end the statement at the semicolon after a rule's first action. */
static void write_rule(struct buf *out, const char *sql)
{
    buf_auto rule = {.max = FILE_LEN_MAX}, quoted = {.max = FILE_LEN_MAX};

    buf_printf(&rule, "%s", sql);
    write_quoted(&quoted, "rule", &rule);
    buf_printf(&quoted, ";");
    write_statement(out, "EXECUTE ", buf_cstr(&quoted));
}

static const char *collect_role(void *roles, enum name_use use, const char *name)
{
    (void)use;
    json_array_append_new(roles, json_string(name));
    return name;
}

/* The result has the roles that the statement names and that are gone, or "". */
static PGresult *query_lost_roles(const struct tables *set, const char *sql)
{
    static const char lost_sql[] =
        "SELECT string_agg(quote_ident(name), ', ') FROM json_array_elements_text($1) name"
        " WHERE name <> 'public' AND NOT EXISTS (SELECT FROM pg_authid WHERE rolname = name)";
    json_auto_t *roles = json_array();
    buf_auto unused = {.max = FILE_LEN_MAX};
    text_auto *text = NULL;

    statement_rename(sql, collect_role, roles, &unused);
    text = json_dumps(roles, 0);
    return RESTORE_QUERY(set->cli, set->primary, lost_sql, text != NULL ? text : "[]");
}

/* A grant to a role that is gone is left out. A policy is not, since it may restrict other roles too. */
static bool add_for_roles(struct blocks *b, const char *sql, bool is_policy)
{
    result_auto *res = query_lost_roles(b->set, sql);
    const char *lost = result_text(res, 0, 0);

    if (lost[0] == '\0')
        write_statement(is_policy ? &b->second : &b->grants, "", sql);
    else if (is_policy)
        definition_line(&b->definition->obstacles, "- A policy needs the role %s, which is gone. Create it.", lost);
    else
        definition_line(&b->definition->notes, "The role %s is gone, so this is left out: %s", lost, sql);
    return res != NULL;
}

/* Of pg_dump's settings, only those for the next object are kept. That drops SET SESSION AUTHORIZATION too, so the
 * owner grants what other roles had passed on. */
static bool add_statement(struct blocks *b, const char *sql)
{
    enum statement_kind kind = statement_kind(sql);
    bool is_foreign_key = sql_begins(sql, "ALTER TABLE") && sql_has(sql, "FOREIGN KEY");

    if (is_foreign_key || kind == STATEMENT_POLICY || sql_has(sql, "ENABLE ROW LEVEL SECURITY"))
        b->current = &b->second;
    if (kind == STATEMENT_PRIVILEGE || kind == STATEMENT_POLICY)
        return add_for_roles(b, sql, kind == STATEMENT_POLICY);
    if (sql_begins(sql, "SET default_tablespace") || sql_begins(sql, "SET default_table_access_method"))
        write_statement(b->current, "SET LOCAL", sql + strlen("SET"));
    else if (is_foreign_key)
        write_foreign_key(b->current, sql);
    else if (sql_begins(sql, "CREATE RULE"))
        write_rule(b->current, sql);
    else if (!sql_begins(sql, "SET") && !sql_begins(sql, "RESET") && !sql_begins(sql, "SELECT"))
        write_statement(b->current, "", sql);
    return true;
}

/* The names are quoted as in SQL, so pg_dump finds no pattern in them. */
static bool add_section(struct blocks *b, const char *section)
{
    const PGresult *relations = b->definition->relations;
    json_auto_t *options = json_pack("[s, s]", "--schema-only", section);
    buf_auto dump = {.max = FILE_LEN_MAX};
    const char *at;

    for (int row = 0; row < PQntuples(relations); row++)
        json_array_append_new(options, json_sprintf("--table=%s", result_text(relations, row, RELATION_NAME)));
    if (!restore_dump_copy(b->set->cli, b->set->restored, b->set->primary, options, &dump)) {
        buf_printf(&b->definition->obstacles, "- pg_dump could not read the definition, or it is too long.\n");
        return true;
    }
    at = buf_cstr(&dump);
    for (;;) {
        buf_auto sql = {.max = FILE_LEN_MAX};

        if (!next_statement(&at, &sql))
            return true;
        if (sql.failed)
            b->current->failed = true;
        if (!add_statement(b, buf_cstr(&sql)))
            return false;
    }
}

/* ---- our own statements ---- */

static bool write_schemas(struct blocks *b)
{
    static const char sql[] = "SELECT key, value::oid::regrole FROM json_each_text($1)"
                              " WHERE to_regnamespace(key) IS NULL";
    const PGresult *relations = b->definition->relations;
    json_auto_t *owners = json_object();
    text_auto *text = NULL;
    result_auto *gone = NULL;

    for (int row = 0; row < PQntuples(relations); row++) {
        json_add_text(owners, result_text(relations, row, RELATION_SCHEMA),
                      result_text(relations, row, RELATION_OWNER));
    }
    text = json_dumps(owners, 0);
    gone = RESTORE_QUERY(b->set->cli, b->set->primary, sql, text != NULL ? text : "{}");
    for (int row = 0; row < PQntuples(gone); row++) {
        const char *schema = result_text(gone, row, 0), *owner = result_text(gone, row, 1);

        buf_printf(&b->first, "    CREATE SCHEMA IF NOT EXISTS %s AUTHORIZATION %s;\n", schema, owner);
        definition_line(&b->definition->notes, "The schema %s is created again too, but without its grants.", schema);
    }
    return gone != NULL;
}

/* A column of the restored table may have a simpler type (table.h). Forced row security would hide its rows. */
static bool write_rows(struct blocks *b, const struct table *t)
{
    static const char sql[] =
        "SELECT string_agg(concat('old.', name, CASE WHEN declared <> format_type(atttypid, atttypmod)"
        "  THEN '::' || declared END), ', ' ORDER BY n) FROM json_to_recordset($1) c(n int, name text, declared text)"
        " JOIN pg_attribute ON attrelid = $2::regclass AND quote_ident(attname) = name";
    result_auto *values =
        RESTORE_QUERY(b->set->cli, b->set->primary, sql, result_text(t->columns, 0, COLUMNS_JSON), t->name);
    bool forced = result_flag(t->former, 0, TABLE_FORCED_SECURITY);
    const char *name = table_former(t, TABLE_FULL_NAME);

    if (forced)
        buf_printf(&b->first, "    ALTER TABLE %s NO FORCE ROW LEVEL SECURITY;\n", t->name);
    buf_printf(&b->first, "    INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE\n        SELECT %s FROM %s old;\n", name,
               result_text(t->columns, 0, COLUMNS_NAMES), result_text(values, 0, 0), t->name);
    if (forced)
        buf_printf(&b->first, "    ALTER TABLE %s FORCE ROW LEVEL SECURITY;\n", t->name);
    buf_printf(&b->first, "    ANALYZE %s;\n", name);
    return values != NULL;
}

/* pg_sequence_last_value() would miss a value that setval() or RESTART has set and nobody has drawn yet. The name is
 * safe to query, because nothing in the copy can be exchanged for a view. */
static bool write_setval(struct blocks *b, const char *sequence)
{
    buf_auto sql = {.max = FILE_LEN_MAX};
    result_auto *res = NULL;

    buf_printf(&sql, "SELECT format('%%L, %%s, %%s', $1::text, last_value, is_called::text) FROM %s", sequence);
    res = RESTORE_QUERY(b->set->cli, b->set->copy, buf_cstr(&sql), sequence);
    buf_printf(&b->first, "    PERFORM pg_catalog.setval(%s);\n", result_text(res, 0, 0));
    return res != NULL;
}

/* pg_dump's grants assume that only the owner may use a new table, but default privileges may change that. */
static bool write_revoke(struct blocks *b, const char *relation, const char *owner)
{
    static const char sql[] =
        "SELECT string_agg(DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END, ', '),"
        " $1::oid::regrole FROM pg_default_acl LEFT JOIN aclexplode(defaclacl) ON true"
        " WHERE defaclobjtype IN ('r', 'S') HAVING count(*) > 0";
    result_auto *res = RESTORE_QUERY(b->set->cli, b->set->primary, sql, owner);

    if (result_text(res, 0, 0)[0] != '\0')
        buf_printf(&b->first, "    REVOKE ALL ON %s FROM %s;\n", relation, result_text(res, 0, 0));
    if (PQntuples(res) > 0)
        buf_printf(&b->first, "    GRANT ALL ON %s TO %s;\n", relation, result_text(res, 0, 1));
    return res != NULL;
}

/* So that no subscriber gets the rows (table_published.c). The tables have no foreign keys yet. */
static void write_persistence(struct blocks *b, const char *persistence)
{
    const PGresult *relations = b->definition->relations;

    for (int row = 0; b->definition->published && row < PQntuples(relations); row++) {
        const char *name = result_text(relations, row, RELATION_NAME);

        if (result_flag(relations, row, RELATION_HAS_ROWS) && result_flag(relations, row, RELATION_IS_LOGGED))
            buf_printf(&b->first, "    ALTER TABLE %s SET %s;\n", name, persistence);
    }
}

static bool write_contents(struct blocks *b)
{
    const PGresult *relations = b->definition->relations;

    for (int row = 0; row < PQntuples(relations); row++) {
        const char *name = result_text(relations, row, RELATION_NAME);
        bool is_sequence = result_flag(relations, row, RELATION_IS_SEQUENCE);

        if (is_sequence && !result_flag(relations, row, RELATION_IS_LOGGED)) {
            definition_line(&b->definition->notes,
                            "%s is unlogged, so it STARTS AGAIN. Advance it beyond the old keys with setval().", name);
        } else if (is_sequence && !write_setval(b, name)) {
            return false;
        }
        if (!write_revoke(b, name, result_text(relations, row, RELATION_OWNER)))
            return false;
    }
    write_persistence(b, "UNLOGGED");
    EACH_TABLE(b->set, t)
    {
        if (table_is_recreated(t) && !write_rows(b, t))
            return false;
    }
    write_persistence(b, "LOGGED");
    return true;
}

/* SET ROLE and SET SESSION AUTHORIZATION can be reset by a function, so the role that has logged in counts. For a
 * superuser, the database's search_path must not choose a function. Others keep it, since theirs may rely on it. */
static void write_guarded(const struct definition *d, struct buf *statements, struct buf *out)
{
    static const char guard[] =
        "IF EXISTS (SELECT FROM (SELECT usesysid FROM pg_catalog.pg_stat_get_activity(pg_catalog.pg_backend_pid()))\n"
        "        r(oid) WHERE " MAY_BE_SUPERUSER ")\n"
        "    THEN RAISE 'a superuser must not run the code of this table; log in as its owner'; END IF;";
    buf_auto body = {.max = FILE_LEN_MAX};

    assert(d->obstacles.len == 0);
    if (d->for_superuser) {
        buf_printf(&body,
                   "BEGIN\n    SET LOCAL search_path = pg_catalog;\n%s    SET LOCAL search_path TO DEFAULT;\n  END",
                   buf_cstr(statements));
    } else {
        buf_printf(&body, "BEGIN\n    %s\n%s  END", guard, buf_cstr(statements));
    }
    write_block(out, &body);
    if (statements->failed)
        out->failed = true;
}

/* PostgreSQL would apply a parent's policies while it validates a foreign key. */
static void write_parents_security(struct blocks *b, const char *mode)
{
    const PGresult *parents = b->definition->parents;

    for (int row = 0; row < PQntuples(parents); row++) {
        const char *name = result_text(parents, row, PARENT_NAME);

        if (result_flag(parents, row, PARENT_HIDES_ROWS))
            buf_printf(&b->second, "    ALTER TABLE %s %s ROW LEVEL SECURITY;\n", name, mode);
    }
}

/* A foreign key locks the table that it refers to, and the application would queue behind a wait for that lock. */
static void limit_waits(struct blocks *b)
{
    const PGresult *parents = b->definition->parents;

    if (PQntuples(parents) == 0)
        return;
    buf_printf(&b->second, "    SET LOCAL lock_timeout = '2s';\n");
    for (int row = 0; row < PQntuples(parents); row++) {
        definition_line(&b->definition->notes, "While it checks the foreign keys, the transaction BLOCKS %s %s.",
                        result_flag(parents, row, PARENT_HIDES_ROWS) ? "ALL USE of" : "WRITES to",
                        result_text(parents, row, PARENT_NAME));
    }
    buf_printf(&b->definition->notes, "It fails if it must wait 2 seconds for such a lock; then run it again.\n");
}

static bool fill_blocks(struct blocks *b)
{
    struct definition *d = b->definition;

    b->current = &b->first;
    limit_waits(b);
    write_parents_security(b, "NO FORCE");
    if (!write_schemas(b) || !add_section(b, "--section=pre-data"))
        return false;
    if (d->obstacles.len == 0 && !(write_contents(b) && add_section(b, "--section=post-data")))
        return false;
    if (d->obstacles.len > 0)
        return true;
    write_parents_security(b, "FORCE");
    buf_printf(&b->second, "%s", buf_cstr(&b->grants));
    buf_printf(&d->before, "  SET LOCAL standard_conforming_strings = on;\n");
    write_guarded(d, &b->first, &d->before);
    if (b->second.len > 0)
        write_guarded(d, &b->second, &d->after);
    if (!b->grants.failed && !d->before.failed && !d->after.failed)
        return true;
    cli_error(b->set->cli, "the definitions would be too long; name fewer tables");
    return false;
}

bool definition_write(const struct tables *set, struct definition *d)
{
    struct blocks b = {
        .set = set, .definition = d, .first.max = FILE_LEN_MAX, .second.max = FILE_LEN_MAX, .grants.max = FILE_LEN_MAX};
    bool ok = fill_blocks(&b);

    buf_close(&b.first);
    buf_close(&b.second);
    buf_close(&b.grants);
    return ok;
}
