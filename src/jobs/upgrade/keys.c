/* Foresees whether the rebuild of an index (indexes.c) will compute the keys that its users search for. A function that
 * is declared immutable may still depend on settings. So the keys of some rows are computed with the settings of the
 * rebuild, with those of the table's owner, and with those of the roles that write to the table. */

#include "owner.h"
#include "report.h"

#include "jobs/common/job.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

enum {
    RESTRICTS_PATH = 17, /* the first version whose REINDEX ignores the session's search_path */
    SQL_MAX = 32768
};

/* The indexes among `stale` that call a function which is not PostgreSQL's own. */
static const char candidates[] =
    "SELECT c.oid, relowner, format('%s in %I', c.oid::regclass, current_database()), functions"
    " FROM pg_class c JOIN pg_index ON indexrelid = c.oid, LATERAL ("
    "  SELECT array_agg(DISTINCT m[1]::oid) FROM regexp_matches(concat(indexprs, indpred),"
    "  ':(?:op)?funcid ([0-9]+)', 'g') m WHERE m[1]::oid >= 16384) f(functions)"
    " WHERE functions IS NOT NULL AND (SELECT relispopulated FROM pg_class WHERE oid = indrelid) AND c.oid IN ";
enum { INDEX_OID, INDEX_OWNER, INDEX_NAME, INDEX_FUNCTIONS };

/* One role for each set of settings that the writers of the index's table have. Superusers may write to any table, and
 * so tell nothing about this one. */
static const char writers[] =
    "SELECT min(r.oid) FROM pg_roles r, pg_index WHERE indexrelid = $1 AND rolcanlogin AND NOT rolsuper"
    " AND has_any_column_privilege(r.oid, coalesce(pg_partition_root(indrelid), indrelid), 'INSERT, UPDATE')"
    " GROUP BY ARRAY(SELECT item FROM pg_db_role_setting, unnest(setconfig) item WHERE setrole = r.oid"
    "  AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))"
    "  AND item !~ '^search_path=' ORDER BY setdatabase) ORDER BY 1 LIMIT 20";

#define SAMPLE OWNER_SAMPLE("x.indrelid", "50")

/* `given` is the index, and then the settings of the rebuild, of the owner, and of the writers. Each turn ends with an
 * exception, which takes its settings back, so that all keys are printed alike. The check learns nothing if the owner
 * may not read the rows (42501), or if the table is locked (55P03). */
static const char comparison[] =
    "DECLARE x pg_index; sample text; item text; keys record; digests text[]; states text[]; BEGIN"
    " SELECT * INTO STRICT x FROM pg_index WHERE indexrelid = given[1]::oid;"
    " sample := " SAMPLE ";"
    " FOR turn IN 1 .. cardinality(given) - 1 LOOP BEGIN"
    "  FOREACH item IN ARRAY given[turn + 1]::text[] LOOP"
    "   BEGIN PERFORM pg_catalog.set_config(pg_catalog.split_part(item, '=', 1),"
    "    pg_catalog.substr(item, pg_catalog.strpos(item, '=') + 1), true); EXCEPTION WHEN OTHERS THEN END;"
    "  END LOOP;"
    "  EXECUTE pg_catalog.format('SELECT pg_catalog.array_agg(CASE WHEN %s THEN ROW(%s) END) %s',"
    "   coalesce(pg_catalog.pg_get_expr(x.indpred, x.indrelid), 'true'),"
    "   pg_catalog.pg_get_expr(x.indexprs, x.indrelid), sample) INTO keys;"
    "  RAISE SQLSTATE 'PQ000';"
    " EXCEPTION WHEN SQLSTATE 'PQ000' THEN digests[turn] := md5(keys::text); WHEN OTHERS THEN states[turn] := SQLSTATE;"
    " END; END LOOP;"
    " answer := CASE WHEN states[1] IN ('42501', '55P03') THEN ''"
    "  WHEN digests[2] <> coalesce(digests[1], '') THEN 'path'"
    "  WHEN digests[1] <> ANY (digests) THEN 'roles' ELSE states[1] END; "
    "END";

/* Appends an element to the literal of an array. */
static void add_element(struct buf *array, const char *text)
{
    buf_printf(array, "%s\"", array->len == 0 ? "{" : ",");
    for (const char *at = text; *at != '\0'; at++)
        buf_printf(array, "%s%c", *at == '"' || *at == '\\' ? "\\" : "", *at);
    buf_printf(array, "\"");
}

/* Returns the answer of `comparison`, to be freed, or NULL. */
static char *compare(const struct report *r, PGconn *conn, const char *index, const char *owner, const char *settings)
{
    result_auto *restricted =
        sql_try(conn, SQL_WORDS("SELECT $1::text[] || 'search_path=pg_catalog, pg_temp'::text", settings));
    result_auto *roles = sql_try(conn, SQL_WORDS(writers, index));
    buf_auto given = {.max = FILE_LEN_MAX};

    add_element(&given, index);
    add_element(&given, r->to >= RESTRICTS_PATH ? result_text(restricted, 0, 0) : settings);
    add_element(&given, settings);
    for (int i = 0; i < PQntuples(roles); i++) {
        text_auto *theirs = owner_settings(conn, owner, result_text(roles, i, 0));

        if (theirs != NULL && !same_text(theirs, settings))
            add_element(&given, theirs);
    }
    buf_printf(&given, "}");
    return given.failed ? NULL : owner_run(conn, owner, comparison, buf_cstr(&given));
}

static void check_index(struct report *r, PGconn *conn, const PGresult *indexes, int i)
{
    /* The statements that give the functions $1 the search_path of the settings $2 and the schemas $3, and a
     * pattern for other settings. */
    static const char remedies[] =
        "SELECT string_agg(format('ALTER FUNCTION %s SET search_path = %s;', f::regprocedure,"
        "  concat_ws(', ', path, nullif($3, ''))), ' '),"
        " string_agg(format('ALTER FUNCTION %s SET NAME = VALUE;', f::regprocedure), ' ') FROM unnest($1::oid[]) f,"
        " (SELECT substr(item, strpos(item, '=') + 1) FROM unnest($2::text[]) WITH ORDINALITY u(item, place)"
        "  WHERE item ~ '^search_path=' ORDER BY place DESC LIMIT 1) p(path)";
    const char *owner = result_text(indexes, i, INDEX_OWNER), *name = result_text(indexes, i, INDEX_NAME);
    text_auto *settings = owner_settings(conn, owner, owner);
    const char *functions = result_text(indexes, i, INDEX_FUNCTIONS);
    text_auto *left_out = owner_left_out_schemas(conn, owner, functions);
    text_auto *answer = NULL;
    result_auto *remedy = NULL;

    if (settings == NULL || left_out == NULL) {
        report_line(r, "refused", "cannot read the settings for the index %s: %s", name, SQL_ERROR(conn));
        return;
    }
    remedy = sql_try(conn, SQL_WORDS(remedies, functions, settings, left_out));
    if (left_out[0] != '\0') {
        report_line(r, "refused",
                    "the index %s must be rebuilt, but its function may need the schema %s, which the "
                    "rebuild of a superuser's table leaves out, since other roles may create objects "
                    "there; in that database, run: %s",
                    name, left_out, result_text(remedy, 0, 0));
        return;
    }
    job_progress("trying the index %s", name);
    answer = compare(r, conn, result_text(indexes, i, INDEX_OID), owner, settings);
    if (answer == NULL || answer[0] == '\0')
        return;
    if (same_text(answer, "path")) {
        report_line(r, "refused",
                    "the index %s must be rebuilt, but its function needs the session's search_path, "
                    "which PostgreSQL %u ignores there; in that database, run: %s",
                    name, r->to, result_text(remedy, 0, 0));
    } else if (same_text(answer, "roles")) {
        report_line(r, "refused",
                    "the index %s must be rebuilt, but its keys depend on a setting, such as DateStyle, "
                    "in which the roles that write to it differ; give the function the right one: %s",
                    name, result_text(remedy, 0, 1));
    } else {
        report_line(r, "refused",
                    "the index %s must be rebuilt, but its function fails for the table's owner "
                    "(SQLSTATE %.5s); drop the index, or give the function the setting that it needs, "
                    "such as search_path or DateStyle: %s",
                    name, answer, result_text(remedy, 0, 1));
    }
}

void keys_check(struct report *r, PGconn *conn, const char *stale)
{
    buf_auto sql = {.max = SQL_MAX};
    result_auto *indexes = NULL;

    buf_printf(&sql, "%s (%s) ORDER BY c.oid", candidates, stale);
    indexes = sql_try(conn, SQL_WORDS(buf_cstr(&sql)));
    if (!result_ok(indexes))
        report_line(r, "refused", "a query has failed: %s", SQL_ERROR(conn));
    for (int i = 0; i < PQntuples(indexes); i++)
        check_index(r, conn, indexes, i);
}
