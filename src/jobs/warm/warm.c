/* To keep queries fast after a failover, this job loads the blocks of the primary's shared buffers into this standby's
 * caches (docs/reference/postgresql.md#warm-standbys).
 *
 * No statement here plans a query on a user's table: the planner would run that table's index expressions as the
 * superuser. */

#include "jobs/common/job.h"

#include "os/blocking_sql.h"
#include "os/clock.h"
#include "os/procfs.h"
#include "pgquorum/agent/policy/warm.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <poll.h>
#include <stdio.h>
#include <string.h>

enum { BLOCK_BYTES = 8192 }; /* only where the kernel does not count reads */
enum { DATABASE, TABLESPACE, FILENODE, FORK, WORDS, BITS };

/* Options of the login, because log_statement judges a whole query before a SET in it runs. */
#define QUIET                                                                                         \
    "-c log_statement=none -c log_duration=off -c log_min_duration_statement=-1 -c log_temp_files=-1" \
    " -c log_min_error_statement=panic -c pg_stat_statements.track=none"

#define BUFFERS_NAME "information_schema.pgquorum_buffers"
#define BUFFERS BUFFERS_NAME "()"

/* Creating a function writes WAL, so it is created once and stays (S129). Only superusers can create anything in
 * information_schema, and pg_dump and pg_upgrade leave that schema out, with its privileges. The function goes to the
 * bootstrap superuser, so that the agent's role can still be dropped. Default privileges may have granted it to anyone.
 * Another standby may be creating it at the same time. session_replication_role keeps event triggers from firing. */
static const char install[] =
    "SET statement_timeout = '1min'; SET session_replication_role = replica;"
    "DO $$ DECLARE who regrole; BEGIN"
    " CREATE FUNCTION " BUFFERS_NAME "(OUT int, OUT node oid, OUT space oid, OUT db oid, OUT fork int2,"
    "  OUT block int8, OUT bool, OUT uses int2, OUT int) RETURNS SETOF record"
    "  AS '$libdir/pg_buffercache', 'pg_buffercache_pages' LANGUAGE c;"
    " EXECUTE format('ALTER FUNCTION " BUFFERS " OWNER TO %s', 10::regrole);"
    " REVOKE ALL ON FUNCTION " BUFFERS " FROM PUBLIC;"
    " FOR who IN SELECT grantee FROM pg_proc, aclexplode(proacl) WHERE oid = to_regprocedure('" BUFFERS "') LOOP"
    "  EXECUTE format('REVOKE ALL ON FUNCTION " BUFFERS " FROM %s', who);"
    " END LOOP;"
    " EXCEPTION WHEN duplicate_function OR unique_violation THEN NULL; END $$; SELECT";

/* A row has up to 512 neighbouring blocks of one relation, as bitmaps of 64. The most used come first, up to the given
 * number of blocks and 200,000 bitmaps. */
#define LIST                                                                                                      \
    "SET statement_timeout = '1min'; SET tcp_user_timeout = '10s';"                                               \
    "WITH words AS (SELECT db, space, node, fork, block / 64 AS word, bit_or(1::int8 << (block & 63)::int) bits," \
    "  count(*), avg(uses::real) uses FROM (SELECT (b).* FROM (SELECT " BUFFERS " b OFFSET 0) s) s"               \
    "  WHERE fork IN (0, 2) GROUP BY 1, 2, 3, 4, 5 ORDER BY 8 DESC LIMIT 200000)"                                 \
    " SELECT datname, space, node, CASE fork WHEN 0 THEN 'main' ELSE 'vm' END, array_agg(word), array_agg(bits)"  \
    " FROM (SELECT *, sum(count) OVER (ORDER BY uses DESC ROWS UNBOUNDED PRECEDING) FROM words) w"                \
    " JOIN pg_database d ON d.oid = db WHERE sum <= %s AND datallowconn AND NOT datistemplate"                    \
    " AND datconnlimit <> -2 AND db <> ALL ('%s') GROUP BY 1, 2, 3, 4, word / 8 ORDER BY 1, 2, 3, 4, word / 8"

/* Superusers and monitoring do not count as readers, and neither does a client that is only looking for the primary.
 * The last column has the databases with a locked catalog, which the round leaves out. A login could wait for that
 * lock, and its backend would stay after our timeout, one more in each round (S124). */
static const char survey[] =
    "SELECT (SELECT setting::int8 * 9 / 10 FROM pg_settings WHERE name = 'shared_buffers'),"
    " EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'client backend'"
    "  AND backend_start < now() - interval '1s' AND NOT pg_has_role(usesysid, 'pg_read_all_stats', 'member')),"
    " ARRAY(SELECT DISTINCT database FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND relation < 16384)";

/* Loads one row of LIST. The query counts the blocks that go into shared buffers, and the others, which go into the
 * kernel's cache. A relation that is gone or shorter by now has fewer. */
#define LOAD(fits, load)                                                                                  \
    "WITH r AS MATERIALIZED (SELECT oid::regclass, oid::regclass::text AS name, $6 AND " fits " AS fits," \
    "  pg_relation_filepath(oid) || CASE $3 WHEN 'vm' THEN '_vm' ELSE '' END AS path,"                    \
    "  pg_relation_size(oid, $3) size,"                                                                   \
    "  current_setting('block_size')::int8 page, pg_size_bytes(current_setting('segment_size')) segment"  \
    "  FROM pg_class WHERE oid = pg_filenode_relation($1, $2) AND relpersistence = 'p')"                  \
    " SELECT count(" load ") FILTER (WHERE fits), count(pg_read_binary_file("                             \
    "  path || coalesce('.' || nullif(n * page / segment, 0), ''), n * page % segment, page, true))"      \
    " FILTER (WHERE NOT fits)"                                                                            \
    " FROM r, (SELECT word * 64 + i AS n FROM unnest($4::int8[], $5::int8[]) AS u(word, bits),"           \
    "  generate_series(0, 63) i WHERE bits >> i & 1 = 1 ORDER BY 1) blocks WHERE n * page < size"

/* currtid2() reads one block of a table. Only pg_prewarm can do that for an index, and only in pg_catalog can no user
 * put another function in its place. */
static const char load_tables[] = LOAD("relam = 2 AND $3 = 'main'", "currtid2(name, ('(' || n || ',65535)')::tid)");
static const char load_all[] = LOAD("true", "pg_prewarm(oid, 'buffer', $3, n, n)");

struct warm {
    struct backup_job *job;
    PGconn *conn;  /* to one database of this standby; NULL if it has refused */
    uint64_t rate; /* bytes a second, 0 = unlimited */
    uint64_t read; /* bytes that this session has read from the disk */
    uint64_t slept_ms;
    struct warm_result result;
};

static bool has_row(PGconn *conn, const char *query)
{
    result_auto *res = PQexec(conn, query);

    return PQntuples(res) > 0;
}

static const json_t *quiet_login(struct backup_job *job, const char *key)
{
    json_t *login = json_object_get(job->host, key);

    json_object_set_new(login, "options", json_sprintf("%s " QUIET, member_text(login, "options")));
    return login;
}

/* A database may have been dropped since the list was made, or not have been replayed yet. From PostgreSQL 18, other
 * processes would read for pg_prewarm, unseen by pace(), unless maintenance_io_concurrency is 0. */
static void enter(struct warm *w, const char *database)
{
    PQfinish(w->conn);
    w->conn = job_connect_to(w->job, w->job->login, database);
    w->read = 0;
    if (has_row(w->conn, "SET lock_timeout = '100ms'; SET statement_timeout = '10s';"
                         "SELECT set_config(name, '0', false) FROM pg_settings"
                         " WHERE name = 'maintenance_io_concurrency';"
                         "SET plan_cache_mode = force_generic_plan; SELECT FROM pg_extension"
                         " WHERE extname = 'pg_prewarm' AND extnamespace = 'pg_catalog'::regnamespace"))
        PQclear(PQprepare(w->conn, "", load_all, 0, NULL));
    else
        PQclear(PQprepare(w->conn, "", load_tables, 0, NULL));
}

/* Only what has come from the disk counts against the rate. */
static void pace(struct warm *w, uint64_t blocks, uint64_t began_ms)
{
    char path[32], text[512];
    uint64_t read = w->read + blocks * BLOCK_BYTES, due_ms, now_ms = monotonic_ms();

    snprintf(path, sizeof(path), "/proc/%d/io", PQbackendPID(w->conn));
    if (file_head(path, text, sizeof(text)))
        read = number_after(text, "\nread_bytes:", 10);
    due_ms = w->rate != 0 && read > w->read ? began_ms + (read - w->read) * 1000 / w->rate : 0;
    w->read = read;
    for (; now_ms < due_ms; now_ms = monotonic_ms()) {
        job_progress("loading");
        poll(NULL, 0, due_ms - now_ms < 1000 ? (int)(due_ms - now_ms) : 1000);
        w->slept_ms += monotonic_ms() - now_ms;
    }
}

/* False after an error, as when replay has locked the relation. */
static bool load(struct warm *w, const PGresult *list, int row)
{
    const char *values[] = {PQgetvalue(list, row, TABLESPACE), PQgetvalue(list, row, FILENODE),
                            PQgetvalue(list, row, FORK),       PQgetvalue(list, row, WORDS),
                            PQgetvalue(list, row, BITS),       w->result.serves_reads ? "false" : "true"};
    uint64_t began_ms = monotonic_ms();
    result_auto *res = PQexecPrepared(w->conn, "", LENGTH_OF(values), values, NULL, NULL, 0);
    bool ok = PQntuples(res) == 1;
    uint64_t buffers = result_number(res, 0, 0), files = result_number(res, 0, 1);

    w->result.buffers += buffers;
    w->result.files += files;
    w->result.skipped += !ok;
    job_progress("loading");
    pace(w, buffers + files, began_ms);
    return ok;
}

static bool same(const PGresult *list, int row, int column)
{
    return row > 0 && strcmp(PQgetvalue(list, row, column), PQgetvalue(list, row - 1, column)) == 0;
}

json_t *job_warm(struct backup_job *job)
{
    struct warm w = {.job = job,
                     .conn = job_connect_to(job, quiet_login(job, "login"), NULL),
                     .rate = member_count(job->host, "rate")};
    PGconn *primary = w.conn != NULL ? job_connect_to(job, quiet_login(job, "primary"), NULL) : NULL;
    PGresult *own = PQexec(w.conn, survey), *list;
    uint64_t began_ms = monotonic_ms();
    buf_auto query = {.max = 1 << 16};
    bool failed = false;

    if (primary == NULL)
        return NULL;
    if (PQntuples(own) != 1)
        return job_fail(job, "%s", PQerrorMessage(w.conn));
    if (!has_row(primary, "SELECT FROM pg_available_extensions WHERE name = 'pg_buffercache'"))
        return warm_result_json((struct warm_result){.no_module = true});
    if (!has_row(primary, "SELECT WHERE to_regprocedure('" BUFFERS "') IS NOT NULL") && !has_row(primary, install))
        return job_fail(job, "cannot create " BUFFERS " on the primary: %s", PQerrorMessage(primary));
    buf_printf(&query, LIST, PQgetvalue(own, 0, 0), PQgetvalue(own, 0, 2));
    list = PQexec(primary, buf_cstr(&query));
    if (PQresultStatus(list) != PGRES_TUPLES_OK)
        return job_fail(job, "cannot list the primary's buffers: %s", PQerrorMessage(primary));
    PQfinish(primary);
    w.result.list_ms = monotonic_ms() - began_ms;
    w.result.serves_reads = PQgetvalue(own, 0, 1)[0] == 't';
    for (int row = 0; row < PQntuples(list); row++) {
        if (!same(list, row, DATABASE))
            enter(&w, PQgetvalue(list, row, DATABASE));
        if (!failed || !same(list, row, DATABASE) || !same(list, row, FILENODE))
            failed = !load(&w, list, row);
    }
    PQfinish(w.conn);
    w.result.load_ms = monotonic_ms() - began_ms - w.result.list_ms - w.slept_ms;
    return warm_result_json(w.result);
}
