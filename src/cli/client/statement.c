/* Classifies the statements of a dump by their keywords, and replaces the role and database names in them. `database
 * import` decides by the kind whether to run a statement, postpone it or leave it out. */
#include "statement.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/sql_literal.h"

#include <stdio.h>
#include <string.h>

enum { SHOWN_MAX = 120 };

/* The first row that fits counts. */
static const struct form {
    const char *begins, *has;
    enum statement_kind kind;
} forms[] = {
    {"INSERT", "", STATEMENT_ROWS},
    {"COPY", "", STATEMENT_ROWS},
    {"SELECT pg_catalog.lowrite", "", STATEMENT_ROWS},
    {"CREATE INDEX", "", STATEMENT_INDEX},
    {"REFRESH MATERIALIZED VIEW", "", STATEMENT_REFRESH},
    {"ALTER TABLE ONLY", "FORCE ROW LEVEL SECURITY", STATEMENT_FORCES_ROWS},
    {";", "", STATEMENT_IGNORED},
    {"SET transaction_timeout", "", STATEMENT_IGNORED}, /* a newer pg_dump writes it for an older server too */
    {"CREATE SCHEMA", "", STATEMENT_SCHEMA},
    {"COMMENT ON EXTENSION", "", STATEMENT_IGNORED},
    {"DROP DATABASE", "", STATEMENT_IGNORED},
    {"SET default_tablespace", "", STATEMENT_TABLESPACE},
    {"CREATE DATABASE", "", STATEMENT_DATABASE},
    {"ALTER DATABASE", "SET", STATEMENT_PRIVILEGE},
    {"ALTER DATABASE", "OWNER TO", STATEMENT_DATABASE_OWNER},
    {"ALTER DATABASE", "", STATEMENT_PRIVILEGE},
    {"COMMENT ON DATABASE", "", STATEMENT_PRIVILEGE},
    {"CREATE EXTENSION", "", STATEMENT_EXTENSION},
    {"CREATE POLICY", "", STATEMENT_POLICY},
    {"CREATE USER MAPPING", "", STATEMENT_USER_MAPPING},
    {"ALTER ROLE", "IN DATABASE", STATEMENT_ROLE_SETTING},
    {"ALTER ROLE", "", STATEMENT_OF_SERVER},
    {"CREATE ROLE", "", STATEMENT_OF_SERVER},
    {"CREATE TABLESPACE", "", STATEMENT_OF_SERVER},
    {"CREATE SUBSCRIPTION", "", STATEMENT_LEFT_OUT},
    {"ALTER SUBSCRIPTION", "OWNER TO", STATEMENT_IGNORED},
    {"COMMENT ON SUBSCRIPTION", "", STATEMENT_LEFT_OUT},
    {"CREATE EVENT TRIGGER", "", STATEMENT_LEFT_OUT},
    {"ALTER EVENT TRIGGER", "OWNER TO", STATEMENT_IGNORED},
    {"ALTER EVENT TRIGGER", "", STATEMENT_LEFT_OUT},
    {"COMMENT ON EVENT TRIGGER", "", STATEMENT_LEFT_OUT},
    {"ALTER DEFAULT PRIVILEGES", "", STATEMENT_PRIVILEGE},
    {"ALTER", "OWNER TO", STATEMENT_OWNER},
    {"CREATE PUBLICATION", "", STATEMENT_OPTIONAL},
    {"ALTER PUBLICATION", "", STATEMENT_OPTIONAL},
    {"ALTER INDEX", "", STATEMENT_OPTIONAL},
    {"ALTER TABLE", "CLUSTER ON", STATEMENT_OPTIONAL},
    {"CREATE CAST", "", STATEMENT_OPTIONAL},
    {"COMMENT", "", STATEMENT_OPTIONAL},
    {"GRANT", "ON", STATEMENT_PRIVILEGE},
    {"REVOKE", "ON", STATEMENT_PRIVILEGE},
    {"SET SESSION AUTHORIZATION", "", STATEMENT_GRANTOR},
    {"RESET SESSION AUTHORIZATION", "", STATEMENT_GRANTOR_END},
};

/* ALTER TABLE takes a list of actions, and others among them could run the dump's code. Strings are refused because the
 * server joins adjacent ones, which sql_next does not. */
static bool only_changes_owner(const char *sql)
{
    const char *at = sql;
    char name[NAME_LEN];

    for (struct sql_token token = sql_next(&at); token.len > 0; token = sql_next(&at)) {
        if (token.kind == SQL_STRING)
            return false;
    }
    if (sql_has(sql, ",") || sql_has(sql, "COLUMN"))
        return false;
    return sql_take_through(&sql, "OWNER TO") && sql_take_name(&sql, name) && sql_take(&sql, ";");
}

/* Without these words right after its name, the role would be changed for all databases. */
static bool only_sets_in_database(const char *sql)
{
    char name[NAME_LEN];

    return sql_take(&sql, "ALTER ROLE") && sql_take_name(&sql, name) && sql_take(&sql, "IN DATABASE");
}

static bool only_names_schema(const char *sql)
{
    char name[NAME_LEN];

    return sql_take(&sql, "CREATE SCHEMA") && sql_take_name(&sql, name) && sql_take(&sql, ";");
}

enum statement_kind statement_kind(const char *sql)
{
    const struct form *form = FIRST_OF(forms, LENGTH_OF(forms), f, sql_begins(sql, f->begins) && sql_has(sql, f->has));

    if (form == NULL || (form->kind == STATEMENT_OWNER && !only_changes_owner(sql)))
        return STATEMENT_ORDINARY;
    if (form->kind == STATEMENT_SCHEMA && !only_names_schema(sql))
        return STATEMENT_ORDINARY;
    if (form->kind == STATEMENT_ROLE_SETTING && !only_sets_in_database(sql))
        return STATEMENT_OF_SERVER;
    return form->kind;
}

static bool creates_routine(const char *sql)
{
    return sql_begins(sql, "CREATE FUNCTION") || sql_begins(sql, "CREATE PROCEDURE");
}

/* An UPDATE in the function's body has no TO after its SET. */
bool statement_next_setting(const char *sql, struct routine_setting *setting)
{
    const char *at = setting->end != NULL ? setting->end : sql;

    while (creates_routine(sql) && sql_take_through(&at, "SET")) {
        setting->start = at - strlen("SET");
        if (sql_take_name(&at, setting->name) && sql_take(&at, "TO") &&
            sql_take_value(&at, setting->value, sizeof(setting->value))) {
            setting->end = at;
            return true;
        }
    }
    return false;
}

int statement_shown_len(const char *sql)
{
    size_t len = strcspn(sql, "\r\n"), literal = sql_first_literal(sql);

    if (literal < len)
        len = literal;
    return len < SHOWN_MAX ? (int)len : SHOWN_MAX;
}

void statement_extension(const char *sql, char ret_name[NAME_LEN], char ret_schema[NAME_LEN])
{
    (void)sql_take(&sql, "CREATE EXTENSION");
    (void)sql_take(&sql, "IF NOT EXISTS");
    if (!sql_take_name(&sql, ret_name))
        ret_name[0] = '\0';
    if (!sql_take_through(&sql, "SCHEMA") || !sql_take_name(&sql, ret_schema))
        snprintf(ret_schema, NAME_LEN, "public");
}

/* ---- names ---- */

/* In a statement with that beginning, a list of names follows these words. They are in the statement's order. */
static const struct name_place {
    const char *begins, *after;
    enum name_use use;
} places[] = {
    {"ALTER DATABASE", "DATABASE", NAME_DATABASE},
    {"COMMENT ON DATABASE", "DATABASE", NAME_DATABASE},
    {"ALTER ROLE", "ROLE", NAME_ACTOR},
    {"ALTER ROLE", "IN DATABASE", NAME_DATABASE},
    {"ALTER DEFAULT PRIVILEGES", "FOR ROLE", NAME_ACTOR},
    {"ALTER DEFAULT PRIVILEGES", "TO", NAME_GRANTEE},
    {"ALTER DEFAULT PRIVILEGES", "FROM", NAME_GRANTEE},
    {"GRANT", "ON DATABASE", NAME_DATABASE},
    {"GRANT", "TO", NAME_GRANTEE},
    {"REVOKE", "ON DATABASE", NAME_DATABASE},
    {"REVOKE", "FROM", NAME_GRANTEE},
    {"CREATE POLICY", "TO", NAME_GRANTEE},
    {"CREATE USER MAPPING", "FOR", NAME_GRANTEE},
};
static const struct name_place new_owner = {"ALTER", "OWNER TO", NAME_ACTOR};

void append_identifier(struct buf *out, const char *name)
{
    buf_u8(out, '"');
    for (const char *at = name; *at != '\0'; at++) {
        if (*at == '"')
            buf_u8(out, '"');
        buf_append(out, at, 1);
    }
    buf_u8(out, '"');
}

/* Appends `rest` up to the end of the names at that place, and returns what remains. */
static const char *rename_at(const char *rest, const struct name_place *place, name_mapper map, void *ctx,
                             struct buf *out)
{
    const char *at = rest;
    char name[NAME_LEN];

    for (bool more = sql_take_through(&at, place->after); more; more = sql_take(&at, ",")) {
        const char *before = at;

        if (!sql_take_name(&at, name))
            break;
        buf_append(out, rest, (size_t)(before - rest));
        buf_u8(out, ' ');
        append_identifier(out, map(ctx, place->use, name));
        rest = at;
    }
    return rest;
}

void statement_rename(const char *sql, name_mapper map, void *ctx, struct buf *out)
{
    const char *rest = sql;

    if (statement_kind(sql) == STATEMENT_OWNER)
        rest = rename_at(rest, &new_owner, map, ctx, out);
    EACH_OF(places, LENGTH_OF(places), place) {
        if (sql_begins(sql, place->begins))
            rest = rename_at(rest, place, map, ctx, out);
    }
    buf_append(out, rest, strlen(rest));
}
