/* Finds the stored tsvector columns that a major upgrade outdates. Each version has its own stemmers, so a search can
 * then ask for other lexemes than a row has stored. The words of some rows go through the column's text search
 * configuration on both versions. The upgrade changes no rows, so the operator gets a statement for each column. */

#include "owner.h"
#include "report.h"

#include "jobs/common/job.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <stdio.h>
#include <string.h>

enum {
    NAMED_BYTES = 1200, /* of the lines for single columns; the report has little room (report.c) */
    LINE_LEN = 700
};

/* A row for each column. The largest partition stands for its table.
 *
 * `expression` and `triggers` are the SQL that fills the column, as far as the catalog has it. PostgreSQL computes a
 * generated column again only if an `input` of it is assigned; SET DEFAULT does nothing. `fills` says that a trigger
 * does so whenever the row's texts are assigned, even unchanged. `mentioned` are the columns that the triggers name. */
static const char columns[] =
    "WITH vectors AS (SELECT DISTINCT ON (root, attname) c.oid, root, relowner, relkind, attname, attnum, attgenerated"
    " FROM pg_class c JOIN pg_attribute ON attrelid = c.oid JOIN pg_type t ON t.oid = atttypid,"
    " coalesce(pg_partition_root(c.oid), c.oid::regclass) root"
    " WHERE relkind IN ('r', 'm') AND relpersistence <> 't' AND c.oid >= 16384 AND relispopulated"
    " AND 'tsvector'::regtype IN (t.oid, typbasetype) ORDER BY root, attname, pg_relation_size(c.oid) DESC)"
    " SELECT relowner, ARRAY[v.oid::text, coalesce(texts, '')],"
    " ARRAY[v.oid::text, quote_ident(attname)], concat(expression, ' ', triggers), has_config,"
    " format('%s.%I in %I', root, attname, current_database()),"
    " CASE WHEN relkind = 'm' THEN format('REFRESH MATERIALIZED VIEW %s;', root)"
    "  WHEN attgenerated <> '' AND input IS NOT NULL THEN format('UPDATE %s SET %2$I = %2$I;', root, input)"
    "  WHEN fills AND mentioned IS NOT NULL THEN format('UPDATE %s SET %s;', root, mentioned)"
    "  ELSE format('UPDATE %s SET %I = ...; -- as your application computes it', root, attname) END"
    " FROM vectors v, LATERAL (SELECT CASE relkind WHEN 'm' THEN pg_get_viewdef(v.oid) ELSE (SELECT"
    "   pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE (adrelid, adnum) = (v.oid, attnum)) END) e(expression),"
    " LATERAL (SELECT min(a.attname::text) FROM pg_attrdef JOIN pg_attribute a ON attrelid = adrelid"
    "  WHERE (adrelid, adnum) = (v.oid, v.attnum) AND attidentity = ''"
    "  AND strpos(adbin::text, format(':varattno %s ', a.attnum)) > 0) i(input),"
    " LATERAL (SELECT string_agg(source, ' '), bool_or(tgqual IS NULL AND tgtype & 19 = 19 AND tgenabled IN ('O', 'A')"
    "   AND prosrc !~* '\\mold\\M|tg_op')"
    "  FROM pg_trigger g JOIN pg_proc p ON p.oid = tgfoid, concat(pg_get_triggerdef(g.oid), ' ', prosrc) source"
    "  WHERE tgrelid = v.oid AND NOT tgisinternal AND strpos(source, attname) > 0) g(triggers, fills),"
    " LATERAL (SELECT string_agg(quote_ident(a.attname), ', '), bool_or(atttypid = 'regconfig'::regtype),"
    "  string_agg(format('%1$I = %1$I', a.attname), ', ' ORDER BY a.attnum)"
    "   FILTER (WHERE strpos(triggers, a.attname) > 0 AND a.attgenerated = '')"
    "  FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid WHERE attrelid = v.oid AND a.attnum > 0"
    "  AND (typcategory = 'S' OR t.oid = ANY ('{json,jsonb,xml,text[],varchar[],regconfig}'::regtype[])))"
    "  a(texts, has_config, mentioned)"
    " ORDER BY 6";
enum {
    COLUMN_OWNER,
    COLUMN_TEXTS, /* this and the next are for `sample` */
    COLUMN_VECTOR,
    COLUMN_SOURCE,
    COLUMN_HAS_CONFIG, /* the table has a column of the type regconfig */
    COLUMN_NAME,
    COLUMN_STATEMENT
};

#define SAMPLE OWNER_SAMPLE("given[1]::oid", "400")

/* `given` is a table and a list of its columns. The answer is the distinct words in up to 4 MB of their text. */
static const char sample[] =
    "DECLARE part text; parts text[]; room int := 4000000; BEGIN"
    " FOR part IN EXECUTE format('SELECT left(ROW(%s)::text, 20000)', given[2]) || " SAMPLE
    " LOOP parts := parts || part; room := room - octet_length(part); EXIT WHEN room < 0; END LOOP;"
    " SELECT string_agg(DISTINCT word COLLATE \"C\", ' ') INTO answer FROM unnest(parts) p,"
    "  regexp_split_to_table(p COLLATE \"C\", '[[:space:][:punct:][:digit:]]+') word"
    "  WHERE octet_length(word) BETWEEN 2 AND 100; "
    "END";

/* The configurations of a column with the words $1, the lexemes $2 and the source $3. They are those that the source
 * names or, if $4, the rows. Failing that, they are those that best turn the words into stored lexemes: all of them, if
 * the table has no text. */
static const char configurations[] =
    "WITH named AS (SELECT oid FROM pg_ts_config WHERE strpos($3, cfgname || '''') > 0"
    "  OR ($4 AND cfgname = ANY (string_to_array($1, ' ')))),"
    " words AS MATERIALIZED (SELECT string_agg(word, ' ') AS few FROM (SELECT word"
    "  FROM unnest(string_to_array($1, ' ')) word ORDER BY md5(word) LIMIT 2000) w),"
    " fits AS (SELECT oid, rank() OVER (ORDER BY count(*) FILTER (WHERE made IN"
    "   (SELECT unnest(string_to_array($2, ' ')))) DESC, count(made)) AS place"
    "  FROM pg_ts_config CROSS JOIN words LEFT JOIN unnest(tsvector_to_array(to_tsvector(oid, few))) made ON true"
    "  WHERE NOT EXISTS (TABLE named) GROUP BY oid)"
    " SELECT oid::regconfig FROM named UNION ALL SELECT oid::regconfig FROM fits WHERE place = 1";

/* What the configuration $3 makes of the words $1 and the lexemes $2. */
static const char stems[] = "SELECT md5(string_agg(to_tsvector($3::regconfig, word)::text, ' ')) "
                            "FROM unnest(string_to_array($1 || ' ' || $2, ' ')) word";

/* A column that cannot be compared counts as outdated. `scratch` is NULL if the rehearsal has left its database out. */
static bool is_outdated(PGconn *conn, PGconn *scratch, const PGresult *found, int i)
{
    const char *owner = result_text(found, i, COLUMN_OWNER);
    text_auto *words = owner_run(conn, owner, sample, result_text(found, i, COLUMN_TEXTS));
    text_auto *lexemes = owner_run(conn, owner, sample, result_text(found, i, COLUMN_VECTOR));
    result_auto *names = NULL;

    if (words == NULL || lexemes == NULL || scratch == NULL)
        return true;
    names = sql_try(conn, SQL_WORDS(configurations, words, lexemes, result_text(found, i, COLUMN_SOURCE),
                                    result_flag(found, i, COLUMN_HAS_CONFIG) ? "true" : "false"));
    for (int n = 0; n < PQntuples(names); n++) {
        result_auto *before = sql_try(conn, SQL_WORDS(stems, words, lexemes, result_text(names, n, 0)));
        result_auto *after = sql_try(scratch, SQL_WORDS(stems, words, lexemes, result_text(names, n, 0)));

        if (!result_ok(before) || !same_text(result_text(before, 0, 0), result_text(after, 0, 0)))
            return true;
    }
    return !result_ok(names);
}

/* Adds a line for each outdated column of the database to `lines`, as a key. */
static void check_database(struct report *r, const char *database, json_t *lines)
{
    conn_auto *conn = owner_connect(r, database);
    result_auto *found = sql_try(conn, SQL_WORDS(columns));
    json_auto_t *login = scratch_login(r);
    conn_auto *scratch = PQntuples(found) > 0 ? job_connect_to(r->job, login, database) : NULL;
    char line[LINE_LEN];

    if (conn != NULL && !result_ok(found))
        report_line(r, "refused", "a query has failed: %s", SQL_ERROR(conn));
    for (int i = 0; i < PQntuples(found); i++) {
        job_progress("comparing the stems of %s", result_text(found, i, COLUMN_NAME));
        if (!is_outdated(conn, scratch, found, i))
            continue;
        snprintf(line, sizeof(line), "%s: %s", result_text(found, i, COLUMN_NAME),
                 result_text(found, i, COLUMN_STATEMENT));
        json_object_set_nocheck(lines, line, json_true());
    }
}

void stems_check(struct report *r)
{
    json_auto_t *databases = report_databases(r), *lines = json_object();
    size_t bytes = 0, left_out = 0;

    EACH_KEY(databases, database)
        check_database(r, database, lines);
    if (json_object_size(lines) == 0)
        return;
    report_line(r, "risk",
                "PostgreSQL %u stems the words of %zu stored tsvector column(s) differently. Searches miss "
                "rows until you run these statements after the upgrade, as the tables' owners:",
                r->to, json_object_size(lines));
    EACH_KEY(lines, line) {
        fprintf(stderr, "tsvector column to compute again: %s\n", line);
        bytes += strlen(line);
        if (bytes <= NAMED_BYTES)
            report_line(r, "risk", "%s", line);
        else
            left_out++;
    }
    if (left_out > 0)
        report_line(r, "risk", "the primary's log has the statements for the other %zu", left_out);
}
