#include "owner.h"

#include "jobs/common/job.h"
#include "os/blocking_sql.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <stdlib.h>
#include <string.h>

enum { SQL_MAX = 16384 };

#define ANSWER_STATE "PQ001"

PGconn *owner_connect(struct report *r, const char *database)
{
    PGconn *conn = job_connect_to(r->job, r->job->login, database);

    if (conn == NULL)
        (void)report_refuse(r, "%s", r->job->repository.errmsg);
    else
        PQclear(sql_try(conn, SQL_WORDS("SET log_parameter_max_length = 0"))); /* settings and rows may be secret */
    return conn;
}

/* ---- settings ---- */

/* Level 0 returns to the server's value where this session has another: by a pin that changes what a function computes,
 * or by a setting of our own role. The other levels are those of a login, of which the highest counts. It comes on top
 * of the server's value, since a DateStyle may name only one of its two parts. The other pins stay. */
#define SETTINGS                                                                                                    \
    "parameters AS (SELECT lower(name) AS name, context, boot_val, source IN ('user', 'database user') AS ours,"    \
    " source IN ('client', 'session') AS pinned,"                                                                   \
    " name IN ('DateStyle', 'search_path', 'standard_conforming_strings', 'bytea_output') AS matters"               \
    " FROM pg_settings), "                                                                                          \
    "levels(name, value, level) AS ("                                                                               \
    " SELECT name, coalesce((SELECT setting FROM pg_file_settings f WHERE lower(f.name) = p.name AND error IS NULL" \
    "  ORDER BY seqno DESC LIMIT 1), boot_val), 0 FROM parameters p WHERE matters OR ours"                          \
    " UNION ALL SELECT name, substr(item, strpos(item, '=') + 1),"                                                  \
    "  1 + (setdatabase <> 0)::int + 2 * (setrole <> 0)::int"                                                       \
    " FROM pg_db_role_setting, unnest(setconfig) item, lower(split_part(item, '=', 1)) name"                        \
    " WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))"                   \
    " AND setrole IN (0, CASE name WHEN 'search_path' THEN $1::oid ELSE $2::oid END)), "                            \
    "settings AS (SELECT DISTINCT ON (name, level > 0) name, value, level"                                          \
    " FROM levels LEFT JOIN parameters USING (name) WHERE value IS NOT NULL"                                        \
    " AND coalesce(context = 'user' AND (matters OR NOT pinned), name ~ '[.]' AND name !~ '^pgquorum[.]')"          \
    " ORDER BY name, level > 0, level DESC)"

#define SUPERUSERS                                                                                            \
    "superusers AS (SELECT r.oid FROM pg_roles r, pg_roles s WHERE s.rolsuper AND pg_has_role(r.oid, s.oid, " \
    "'MEMBER'))"
#define OTHERS_MAY_CREATE                                                                    \
    "EXISTS (SELECT FROM pg_roles WHERE oid NOT IN (TABLE superusers) AND rolname !~ '^pg_'" \
    " AND has_schema_privilege(oid, n.oid, 'CREATE'))"

/* A database's owner chooses its search_path. So the functions of a superuser get only those schemas in which nobody
 * else can create a function for them to call. */
#define TRUSTED_PATH                                                                                             \
    "(SELECT coalesce(string_agg(quote_ident(nspname), ', ' ORDER BY place), 'pg_catalog')"                      \
    " FROM unnest(string_to_array(value, ',')) WITH ORDINALITY u(item, place), btrim(item) word, pg_namespace n" \
    " WHERE (word IN (nspname, quote_ident(nspname), concat('\"', nspname, '\"'))"                               \
    "  OR (btrim(word, '\"') = '$user' AND nspname = pg_get_userbyid($1)))"                                      \
    " AND NOT " OTHERS_MAY_CREATE ")"

char *owner_settings(PGconn *conn, const char *owner, const char *role)
{
    static const char sql[] =
        "WITH " SUPERUSERS ", " SETTINGS
        " SELECT array_agg(name || '=' || CASE WHEN name = 'search_path' AND $1 IN (TABLE superusers)"
        " THEN " TRUSTED_PATH " ELSE value END ORDER BY level, name) FROM settings";
    result_auto *result = sql_try(conn, SQL_WORDS(sql, owner, role));

    return result_ok(result) ? strdup(result_text(result, 0, 0)) : NULL;
}

/* Without its schema, a type that has an implicit cast silently gets the operators of the other type: citext compares
 * as text. Any other missing name is an error. A function in C, or with a parsed body, looks up no names,
 * and citext's own name their schemas. */
char *owner_left_out_schemas(PGconn *conn, const char *owner, const char *functions)
{
    static const char sql[] =
        "WITH " SUPERUSERS " SELECT string_agg(DISTINCT quote_ident(nspname), ', ')"
        " FROM pg_proc p JOIN pg_language l ON l.oid = prolang JOIN pg_type a ON a.oid = ANY (proargtypes::oid[])"
        " JOIN pg_type t ON t.oid IN (a.oid, a.typbasetype) JOIN pg_namespace n ON n.oid = t.typnamespace"
        " WHERE $1 IN (TABLE superusers) AND p.oid = ANY ($2::oid[]) AND lanname NOT IN ('c', 'internal')"
        " AND prosrc <> '' AND NOT EXISTS (SELECT FROM unnest(proconfig) item WHERE item ~ '^search_path=')"
        " AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (p.tableoid, p.oid, 'e'))"
        " AND t.oid IN (SELECT castsource FROM pg_cast WHERE castcontext = 'i') AND " OTHERS_MAY_CREATE;
    result_auto *result = sql_try(conn, SQL_WORDS(sql, owner, functions));

    return result_ok(result) ? strdup(result_text(result, 0, 0)) : NULL;
}

/* Like a login, this passes over a value that the server refuses. */
void owner_apply(PGconn *conn, const char *settings)
{
    static const char sql[] = "SELECT split_part(item, '=', 1), substr(item, strpos(item, '=') + 1) "
                              "FROM unnest($1::text[]) item";
    result_auto *items = sql_try(conn, SQL_WORDS(sql, settings));

    for (int i = 0; i < PQntuples(items); i++) {
        PQclear(sql_try(conn, SQL_WORDS("SELECT pg_catalog.set_config($1, $2, false)", result_text(items, i, 0),
                                        result_text(items, i, 1))));
    }
}

/* ---- rights ---- */

static void receive_answer(void *ctx, const PGresult *notice)
{
    char **answer = ctx;

    if (answer != NULL && same_text(PQresultErrorField(notice, PG_DIAG_SQLSTATE), ANSWER_STATE)) {
        free(*answer);
        *answer = strdup(PQresultErrorField(notice, PG_DIAG_MESSAGE_PRIMARY));
    }
}

static bool succeeds(PGresult *result)
{
    bool ok = result_ok(result);

    PQclear(result);
    return ok;
}

/* SET ROLE would not do, since a function can reset it. So the block becomes the expression of an index, on a temporary
 * table of that owner with one row. Its answer is a notice, because we must not read from anything that the owner may
 * have changed. */
char *owner_run(PGconn *conn, const char *owner, const char *block, const char *given)
{
    static const char begin[] =
        "BEGIN; SET LOCAL statement_timeout = '20s'; SET LOCAL lock_timeout = '5s'; SET LOCAL row_security = off;"
        " SET LOCAL log_min_messages = error; SET LOCAL session_replication_role = replica"; /* no event triggers */
    static const char build[] = "CREATE INDEX ON pg_temp.pgquorum_block (pg_temp.pgquorum_block(given))";
    result_auto *name = sql_try(conn, SQL_WORDS("SELECT $1::oid::regrole", owner));
    buf_auto prepare = {.max = SQL_MAX};
    char *answer = NULL;
    bool ok;

    buf_printf(&prepare,
               "%s; CREATE FUNCTION pg_temp.pgquorum_block(given text[]) RETURNS int IMMUTABLE LANGUAGE plpgsql AS"
               " $block$DECLARE answer text; BEGIN %s; RAISE NOTICE SQLSTATE '" ANSWER_STATE "'"
               " USING MESSAGE = coalesce(answer, ''); RETURN 0; END$block$;"
               " GRANT EXECUTE ON FUNCTION pg_temp.pgquorum_block(text[]) TO PUBLIC;"
               " CREATE TEMP TABLE pgquorum_block (given text[]); ALTER TABLE pg_temp.pgquorum_block OWNER TO %s",
               begin, block, result_text(name, 0, 0));
    PQsetNoticeReceiver(conn, receive_answer, &answer);
    ok = !prepare.failed && succeeds(PQexec(conn, buf_cstr(&prepare))) &&
         succeeds(sql_try(conn, SQL_WORDS("INSERT INTO pg_temp.pgquorum_block VALUES ($1)", given))) &&
         succeeds(PQexec(conn, build));
    PQclear(PQexec(conn, "ROLLBACK"));
    PQsetNoticeReceiver(conn, receive_answer, NULL);
    if (ok)
        return answer;
    free(answer);
    return NULL;
}
