/* Splits the SQL script of a dump into statements and COPY rows, for `database import`. psql is not used, because it
 * would run the script's meta-commands. A dump that is cut short, or has several databases, is an error.
 *
 * It also skips what the operator has excluded. pg_dump's comment before each object names the object's schema. */
#include "import.h"

#include "cli/internal.h"
#include "cli/setup/db.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/sql_script.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define BYTE_ORDER_MARK "\xef\xbb\xbf"
#define FIRST_COMMENT "-- PostgreSQL database dump"
#define VERSION_COMMENT "-- Dumped from database version "
#define CUT_SHORT "the dump is incomplete: it ends at line %" PRIu64 ", %s"

enum { FIRST_LINE_SIZE = 1 << 12 };

bool is_excluded(json_t *excluded, const char *name)
{
    return json_object_get(excluded, name) != NULL && json_object_set_new_nocheck(excluded, name, json_true()) == 0;
}

struct script script_open(struct import *im, struct tool tool)
{
    return (struct script){.import = im, .tool = tool, .pending.max = STATEMENT_MAX, .statement.max = STATEMENT_MAX};
}

void script_close(struct script *script)
{
    tool_finish(script->import, &script->tool);
    buf_close(&script->pending);
    buf_close(&script->statement);
    free(script->line);
}

static bool grow_line(struct script *script)
{
    size_t size = script->line_size > 0 ? 2 * script->line_size : FIRST_LINE_SIZE;
    char *line = size <= STATEMENT_MAX ? realloc(script->line, size) : NULL;

    if (line == NULL) {
        db_fail(script->import->setup, "line %" PRIu64 " is too long", script->line_number + 1);
        return false;
    }
    script->line = line;
    script->line_size = size;
    return true;
}

/* Like getline, but with a limit. A zero byte ends the line too. */
static size_t get_line(struct script *script)
{
    size_t len = 0;

    for (int c = getc_unlocked(script->tool.output); c != EOF; c = getc_unlocked(script->tool.output)) {
        if (len + 1 >= script->line_size && !grow_line(script))
            return 0;
        script->line[len++] = (char)c;
        if (c == '\n' || c == '\0')
            break;
    }
    if (len > 0)
        script->line[len] = '\0';
    return len;
}

/* Reads a line and returns its length, or 0 at the end and after an error. At the end it waits for the program that
 * printed the script, whose own error explains an early end best. */
static size_t read_line(struct script *script)
{
    struct setup *s = script->import->setup;
    size_t len;

    if (db_failed(s) || script->tool.output == NULL)
        return 0;
    len = get_line(script);
    if (len == 0) {
        if (!feof(script->tool.output))
            db_fail(s, "cannot read the dump: %s", strerror(errno));
        tool_finish(script->import, &script->tool);
        return 0;
    }
    script->line_number++;
    if (script->line[len - 1] == '\0') {
        db_fail(s,
                "line %" PRIu64 " has a zero byte, so this is not a dump as pg_dump writes it. If it was packed "
                "with zip or tar, unpack it. If it is in UTF-16, make it again with `pg_dump -f FILE`",
                script->line_number);
        return 0;
    }
    /* Windows has then put a CR before every LF, also inside strings, where it would become part of the data. */
    if (script->has_crlf && len >= 2 && same_text(script->line + len - 2, "\r\n")) {
        len--;
        memcpy(script->line + len - 1, "\n", sizeof("\n"));
    }
    import_progress(script->import);
    return len;
}

/* FNV-1a. It shows accidents, and the source could as well lie about its rows. */
uint64_t digest_add(uint64_t digest, const char *text)
{
    for (const uint8_t *at = (const uint8_t *)text; *at != '\0'; at++)
        digest = (digest ^ *at) * UINT64_C(0x100000001b3);
    return digest;
}

static void add_to_digest(struct script *script, const char *text)
{
    if (import_follows(script->import))
        script->digest = digest_add(script->digest, text);
}

size_t script_next_row(struct script *script)
{
    static const char *const ends[] = {"\\.\n", "\\.\r\n", "\\.", NULL};
    size_t len = read_line(script);

    if (len == 0)
        db_fail(script->import->setup, CUT_SHORT, script->line_number, "within a table's rows");
    else
        add_to_digest(script, script->line);
    return len > 0 && !text_listed(ends, script->line) ? len : 0;
}

void script_skip_rows(struct script *script, const char *sql)
{
    bool rows_follow = sql_begins(sql, "COPY") && sql_has(sql, "FROM stdin");

    while (rows_follow)
        rows_follow = script_next_row(script) > 0;
}

/* ---- what is excluded ---- */

static const char *chosen_database(const struct script *script)
{
    return cli_text(script->import->setup->cli, "source-dbname");
}

/* Whether the text begins with the name of the database that is to be taken from a file of pg_dumpall. */
static bool names_chosen_database(const struct script *script, const char *at)
{
    char name[NAME_LEN];

    return sql_take_name(&at, name) && same_text(name, chosen_database(script));
}

static bool excludes_text(json_t *schemas, const char *start, const char *end)
{
    char name[NAME_LEN];

    snprintf(name, sizeof(name), "%.*s", (int)(end - start), start);
    return is_excluded(schemas, name);
}

/* `heading` is "NAME; Type: TYPE; Schema: SCHEMA; Owner: OWNER". A schema's comment and privileges have the name
 * "SCHEMA NAME". */
static bool heading_is_excluded(json_t *schemas, const char *heading)
{
    const char *as_schema = strstr(heading, "; Type: SCHEMA; Schema: -; "), *schema = strstr(heading, "; Schema: ");
    const char *owner = schema != NULL ? strstr(schema + 1, "; Owner: ") : NULL;
    char name[NAME_LEN];

    if (owner == NULL)
        return false;
    if (as_schema != NULL)
        return excludes_text(schemas, heading, as_schema);
    if (starts_with(schema, "; Schema: -; "))
        return sql_take(&heading, "SCHEMA") && sql_take_name(&heading, name) && is_excluded(schemas, name);
    return excludes_text(schemas, schema + strlen("; Schema: "), owner);
}

/* The publication of an import that follows, be it this one or another cluster's, is no part of the database. */
static bool is_about_our_publication(const char *sql)
{
    char name[NAME_LEN];

    return (sql_take(&sql, "CREATE PUBLICATION") || sql_take(&sql, "ALTER PUBLICATION")) && sql_take_name(&sql, name) &&
           starts_with(name, FOLLOW_PREFIX);
}

/* The settings for an object stand before its heading, and stay in effect for later ones. */
static bool statement_is_excluded(const struct script *script, const char *sql)
{
    return script->in_other_database || (script->in_excluded_schema && !starts_with(sql, "SET default_")) ||
           is_about_our_publication(sql);
}

/* ---- statements ---- */

/* What has happened to the end of pg_dump's first comment has also happened inside its strings and rows. */
static void check_line_ends(struct script *script, const char *line)
{
    static const char *const padded[] = {FIRST_COMMENT " ", FIRST_COMMENT "\t", NULL};
    struct setup *s = script->import->setup;

    script->has_crlf |= same_text(line, FIRST_COMMENT "\r\n");
    if (starts_with_any(line, padded) && strstr(line, "complete") == NULL)
        db_fail(s, "blanks were added to the ends of the dump's lines, and so to its data. Use the original file");
    if (starts_with(line, "--\r--"))
        db_fail(s, "the dump's lines end with CR alone, which pg_dump does not write. Use the original file");
}

static void read_comment(struct script *script, const char *line)
{
    struct import *im = script->import;

    check_line_ends(script, line);
    if (starts_with(line, VERSION_COMMENT)) {
        script->major = (unsigned)strtoul(line + strlen(VERSION_COMMENT), NULL, 10);
    } else if (starts_with(line, "-- Name: ") || starts_with(line, "-- Data for Name: ")) {
        script->in_excluded_schema =
            !script->in_other_database && heading_is_excluded(im->excluded_schemas, strchr(line, ':') + strlen(": "));
    } else if (starts_with(line, FIRST_COMMENT)) {
        script->awaits_end = strstr(line, "complete") == NULL;
        script->in_other_database |= script->of_server && !script->awaits_end;
    } else if (starts_with(line, "-- PostgreSQL database cluster dump")) {
        script->of_server = true;
        script->in_other_database = true;
        if (chosen_database(script) == NULL)
            db_fail(im->setup, NOT_ONE_DATABASE);
    }
}

/* Skips the meta-commands of psql that pg_dump writes, which have no meaning here, and refuses all others. */
static void skip_meta_command(struct script *script, const char *line)
{
    static const char *const harmless[] = {"\\restrict ", "\\unrestrict ", "\\encoding ", NULL};
    bool connects = starts_with(line, "\\connect ");

    if (connects && script->of_server) { /* pg_dumpall does not create the database postgres */
        if (!starts_with(line, "\\connect -"))
            script->in_other_database = !names_chosen_database(script, line + strlen("\\connect "));
    } else if (!starts_with_any(line, harmless) && !(connects && script->may_connect)) {
        db_fail(script->import->setup, "line %" PRIu64 " has psql's meta-command %.*s, and an import runs none",
                script->line_number, (int)strcspn(line, " \t\r\n"), line);
    }
}

static bool between_statements(const struct script *script)
{
    return !script->split.has_tokens && script->split.comments == 0;
}

static void add_line(struct script *script)
{
    const char *line = script->line;

    if (script->line_number == 1 && starts_with(line, BYTE_ORDER_MARK))
        line += strlen(BYTE_ORDER_MARK);
    if (between_statements(script)) {
        buf_clear(&script->pending);
        script->taken = 0;
        script->split = (struct sql_split){0};
        read_comment(script, line);
        if (line[0] == '\\') {
            skip_meta_command(script, line);
            return;
        }
    }
    buf_append(&script->pending, line, strlen(line));
}

/* Reads until a statement is complete, and returns its length. 0 at the end and after an error. */
static size_t await_statement(struct script *script)
{
    struct setup *s = script->import->setup;

    while (!script->pending.failed) {
        size_t len = sql_statement_len(&script->split, buf_cstr(&script->pending) + script->taken);

        if (script->split.ambiguous) {
            db_fail(s,
                    "line %" PRIu64 " has psql's meta-command inside a statement, or continues an E'' string. "
                    "pg_dump writes neither",
                    script->line_number);
            return 0;
        }
        if (len > 0)
            return len;
        if (read_line(script) == 0)
            break;
        add_line(script);
    }
    if (script->pending.failed)
        db_fail(s, "the statement at line %" PRIu64 " is too long", script->line_number);
    if (!between_statements(script))
        db_fail(s, CUT_SHORT, script->line_number, "within a statement");
    if (script->awaits_end)
        db_fail(s, CUT_SHORT, script->line_number, "without pg_dump's closing comment");
    return 0;
}

static const char *next_statement(struct script *script)
{
    struct setup *s = script->import->setup;
    size_t len = await_statement(script);
    const char *at;

    if (len == 0)
        return NULL;
    buf_clear(&script->statement);
    buf_append(&script->statement, script->pending.bytes + script->taken, len);
    script->taken += len;
    script->split = (struct sql_split){0};
    at = buf_cstr(&script->statement);
    if (script->statement.failed)
        db_fail(s, "the statement at line %" PRIu64 " is too long", script->line_number);
    if (sql_take(&at, "CREATE DATABASE")) {
        if (script->of_server)
            script->in_other_database = !names_chosen_database(script, at);
        else if (script->may_connect)
            db_fail(s, NOT_ONE_DATABASE);
        script->may_connect = true;
    }
    return db_failed(s) ? NULL : buf_cstr(&script->statement);
}

const char *script_next(struct script *script)
{
    const char *sql = next_statement(script);

    while (sql != NULL && statement_is_excluded(script, sql)) {
        script_skip_rows(script, sql);
        sql = next_statement(script);
    }
    if (sql != NULL)
        add_to_digest(script, sql);
    return sql;
}
