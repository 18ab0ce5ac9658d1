/* Finds and rebuilds the stale indexes of a major upgrade: those that the new version may search differently than the
 * old one has built them, so that they miss rows and accept duplicates.
 *
 * The conversion marks them, by their files, which REINDEX replaces. As a setting of the database, the list follows the
 * data through a failover or restore. So a job that was interrupted goes on where it was, and the trial "databases"
 * reports what is left. A marked index is also invalid: PostgreSQL maintains it, but answers no query from it until a
 * REINDEX has succeeded (S290). VACUUM FULL and TRUNCATE replace the file of a unique index and leave it invalid. So a
 * second list has the OIDs, and those count for as long as the index is invalid. */

#include "owner.h"
#include "report.h"
#include "stale.h"

#include "jobs/common/job.h"
#include "os/blocking_sql.h"
#include "os/clock.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/join/join_protocol.h"

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum {
    TABLE_BYTES_PER_MS = 100 << 10,  /* a guess at how fast a rebuild reads the table, ... */
    COMPUTED_BYTES_PER_MS = 5 << 10, /* ... or computes keys from it, ... */
    INDEX_BYTES_PER_MS = 15 << 10,   /* ... sorts and writes the index, ... */
    INDEX_MS = 20,                   /* ... and commits */
    POLL_MS = 1000,
    PROGRESS_LEN = 33,
    SQL_MAX = 16384
};

#define UNIQUE_VIOLATION "23505"

#define IS_MARKED                                                                                    \
    "(relfilenode = ANY (nullif(current_setting('pgquorum.reindex', true), '')::oid[]) OR c.oid IN " \
    "(SELECT indexrelid FROM pg_index WHERE NOT indisvalid AND "                                     \
    "indexrelid = ANY (nullif(current_setting('pgquorum.reindex_oids', true), '')::oid[])))"
#define MARKED "FROM pg_class c WHERE relkind = 'i' AND " IS_MARKED
#define NAME "format('%s in %I', c.oid::regclass, current_database())"
#define STALE                                                                                         \
    "FROM pg_index JOIN pg_class c ON c.oid = indexrelid WHERE relkind = 'i' AND c.oid >= 16384 AND " \
    "relpersistence <> 't' AND indisvalid AND (c.oid IN (SELECT oid FROM stale) OR " IS_MARKED ")"

/* Runs a statement in all databases. It consists of `head`, the definition of `stale` (stale.h), and `tail`. */
static json_t *query_stale(struct report *r, const char *head, const char *tail)
{
    buf_auto sql = {.max = SQL_MAX};

    buf_printf(&sql, "%s ", head);
    stale_define(&sql, r->found.other_icu, r->to);
    buf_printf(&sql, " %s", tail);
    if (sql.failed) {
        (void)report_refuse(r, "out of memory");
        return NULL;
    }
    return report_values_everywhere(r, buf_cstr(&sql));
}

/* The result has room for some names, and the member's log for all. */
static void note_stale(struct report *r, json_t *names)
{
    char *list = strdup(report_list(names));

    if (list != NULL)
        utf8_sanitize(list, strlen(list));
    r->found.stale_indexes = list != NULL ? list : "(out of memory)";
    EACH_KEY(names, name)
        fprintf(stderr, "index to rebuild: %s\n", name);
}

/* ---- on the old version ---- */

bool indexes_other_icu(const struct report *r)
{
    const char *old_icu = member_text(join_platform(upgrade_old_bin_dir(r->job)), "icu");

    return strcmp(old_icu, member_text(join_platform(r->programs.bin_dir), "icu")) != 0;
}

struct stale_sizes {
    uint64_t indexes, largest_index;
    uint64_t tables_ms; /* a table counts once for each of its indexes */
};

/* An expression computes its keys, and so do GIN, GiST and most methods of extensions. */
static struct stale_sizes measure(struct report *r)
{
    static const char sql[] =
        "SELECT concat_ws(' ', coalesce(pg_table_size(indrelid), 0), coalesce(pg_relation_size(c.oid), 0), "
        "(indexprs IS NOT NULL OR relam NOT IN (SELECT oid FROM pg_am WHERE amname IN ('btree', 'hash', 'brin')))"
        "::int, c.oid, current_database()) " STALE;
    json_t *rows = query_stale(r, "", sql);
    struct stale_sizes sizes = {0};

    EACH_KEY(rows, row) {
        char *rest;
        uint64_t table = strtoull(row, &rest, 10);
        uint64_t index = strtoull(rest, &rest, 10);
        bool computes = strtoull(rest, NULL, 10) != 0;

        sizes.tables_ms += table / (computes ? COMPUTED_BYTES_PER_MS : TABLE_BYTES_PER_MS);
        sizes.indexes += index;
        sizes.largest_index = MAX(sizes.largest_index, index);
    }
    return sizes;
}

/* All their WAL stays until the archive and the keeper have it. One index at a time also has a sort and a new file. */
uint64_t indexes_room(struct report *r)
{
    struct stale_sizes sizes = measure(r);

    return sizes.indexes + 2 * sizes.largest_index;
}

uint64_t indexes_announce(struct report *r)
{
    json_t *names = query_stale(r, "", "SELECT " NAME " " STALE " ORDER BY pg_relation_size(c.oid) DESC, 1");
    struct stale_sizes sizes;
    uint64_t ms, seconds;

    if (json_object_size(names) == 0)
        return 0;
    sizes = measure(r);
    ms = sizes.tables_ms + sizes.indexes / INDEX_BYTES_PER_MS + json_object_size(names) * INDEX_MS;
    seconds = 1 + ms / 1000;
    note_stale(r, names);
    report_line(r, "risk",
                "%zu index(es) could miss rows on PostgreSQL %u, so they are rebuilt before clients return, "
                "which takes about %u s of the pause: %s",
                json_object_size(names), r->to, (unsigned)seconds, r->found.stale_indexes);
    return seconds;
}

/* An index that an earlier upgrade has left invalid would be lost, since pg_upgrade leaves out such indexes. */
static void refuse_leftovers(struct report *r)
{
    json_t *names = report_values_everywhere(r, "SELECT " NAME " " MARKED " AND c.oid IN "
                                                "(SELECT indexrelid FROM pg_index WHERE NOT indisvalid) ORDER BY 1");

    if (json_object_size(names) > 0) {
        report_line(r, "refused",
                    "pg_upgrade would drop the indexes that the last upgrade could not rebuild; rebuild "
                    "them as `pgquorum doctor` says, or drop them: %s",
                    report_list(names));
    }
}

void indexes_check(struct report *r)
{
    json_t *databases = query_stale(r, "", "SELECT current_database() " STALE " LIMIT 1");

    refuse_leftovers(r);
    EACH_KEY(databases, database) {
        conn_auto *conn = owner_connect(r, database);
        buf_auto stale = {.max = SQL_MAX};

        stale_define(&stale, r->found.other_icu, r->to);
        buf_printf(&stale, " SELECT c.oid " STALE);
        if (conn != NULL)
            keys_check(r, conn, buf_cstr(&stale));
    }
}

/* ---- on either version ---- */

bool indexes_check_partitions(struct report *r)
{
    json_t *names = query_stale(r, "",
                                "SELECT " NAME " FROM pg_class c WHERE relkind = 'p' "
                                "AND c.oid IN (SELECT oid FROM stale) ORDER BY 1");

    EACH_KEY(names, name)
        fprintf(stderr, "table with partitions by text: %s\n", name);
    if (json_object_size(names) == 0)
        return names != NULL;
    return report_refuse(r,
                         "%zu table(s) are partitioned by text that PostgreSQL %u may sort or convert differently, "
                         "so queries would miss rows: %s. %s their partitions until after the upgrade; see "
                         "docs/upgrade/major.md#partitions-by-text",
                         json_object_size(names), r->to, report_list(names),
                         r->found.other_icu ? "Install a build of that version with the old one's ICU, or detach"
                                            : "Detach");
}

/* ---- on the new version ---- */

/* Does so once for each upgrade, which the system identifier tells apart. */
bool indexes_mark(struct report *r)
{
    static const char head[] = "DO $do$DECLARE files oid[]; oids oid[]; "
                               "upgrade text := (SELECT system_identifier FROM pg_control_system()); BEGIN "
                               "IF current_setting('pgquorum.reindex_for', true) = upgrade THEN RETURN; END IF;";
    static const char tail[] =
        "SELECT array_agg(relfilenode), array_agg(c.oid) INTO files, oids " STALE "; "
        "IF files IS NULL THEN RETURN; END IF; "
        "UPDATE pg_index SET indisvalid = false WHERE indexrelid = ANY (oids); "
        "EXECUTE format('ALTER DATABASE %I SET pgquorum.reindex_oids = %L', current_database(), oids); "
        "EXECUTE format('ALTER DATABASE %I SET pgquorum.reindex = %L', current_database(), files); "
        "EXECUTE format('ALTER DATABASE %I SET pgquorum.reindex_for = %L', current_database(), upgrade); END$do$";

    return query_stale(r, head, tail) != NULL;
}

static json_t *find_marked(struct report *r)
{
    json_t *names = report_values_everywhere(r, "SELECT " NAME " " MARKED " ORDER BY 1");

    if (json_object_size(names) > 0)
        note_stale(r, names);
    return names;
}

/* Records the new version of ICU in each database that has nothing left of the old one's order. Until then PostgreSQL
 * warns, and the trials report that the member cannot serve the data. A rebuild does nothing about libc. */
static bool refresh_collations(struct report *r)
{
    static const char sql[] =
        "DO $do$DECLARE name text; BEGIN IF EXISTS (SELECT " MARKED ") THEN RETURN; END IF; "
        "FOR name IN SELECT format('COLLATION %s.%I REFRESH', collnamespace::regnamespace, collname) "
        "FROM pg_collation WHERE collprovider = 'i' AND oid >= 16384 AND collversion IS NOT NULL "
        "UNION ALL SELECT format('DATABASE %I REFRESH COLLATION', datname) FROM pg_database d "
        "WHERE datname = current_database() AND to_jsonb(d)->>'datlocprovider' = 'i' "
        "LOOP EXECUTE format('ALTER %s VERSION', name); END LOOP; END$do$";

    return !r->found.other_icu || report_values_everywhere(r, sql) != NULL;
}

bool indexes_report_stale(struct report *r)
{
    json_t *names = refresh_collations(r) ? find_marked(r) : NULL;

    if (names == NULL)
        return false;
    if (json_object_size(names) > 0)
        report_line(r, "risk", "%zu index(es) are not rebuilt: %s", json_object_size(names), r->found.stale_indexes);
    if (json_object_size(names) > 0 || r->found.other_icu)
        (void)report_values(r, "SELECT pg_reload_conf()"); /* the trials follow at once */
    return true;
}

/* Whether PostgreSQL's report on the rebuild in `conn` differs from `last`, which it then replaces. */
static bool advances(struct report *r, PGconn *conn, char last[PROGRESS_LEN])
{
    static const char sql[] = "SELECT md5(p::text) FROM pg_stat_progress_create_index p WHERE pid = $1";
    result_auto *now = NULL;
    char pid[16];

    snprintf(pid, sizeof(pid), "%d", PQbackendPID(conn));
    now = sql_try(r->conn, SQL_WORDS(sql, pid));
    if (PQntuples(now) == 0 || same_text(result_text(now, 0, 0), last))
        return false;
    snprintf(last, PROGRESS_LEN, "%s", result_text(now, 0, 0));
    return true;
}

/* Waits for the REINDEX in `conn`. Returns false if that has not advanced for as long as the job's `pause_s` allows.
 * Reports progress meanwhile, since the agent ends a job that is silent for an hour. */
static bool await_reindex(struct report *r, PGconn *conn, const char *name)
{
    uint64_t limit_s = upgrade_job_of(r->job->arguments).pause_s;
    uint64_t asked_ms = monotonic_ms(), advanced_ms = asked_ms;
    char progress[PROGRESS_LEN] = "";

    while (PQconsumeInput(conn) && PQisBusy(conn)) {
        job_progress("rebuilding the index %s", name);
        (void)poll(&(struct pollfd){.fd = PQsocket(conn), .events = POLLIN}, 1, POLL_MS);
        if (monotonic_ms() < asked_ms + POLL_MS)
            continue;
        asked_ms = monotonic_ms();
        if (advances(r, conn, progress))
            advanced_ms = asked_ms;
        if (limit_s != 0 && asked_ms >= advanced_ms + limit_s * 1000) {
            report_line(r, "risk", "the index %s is not rebuilt, because that has made no progress for %u s", name,
                        (unsigned)limit_s);
            return false;
        }
    }
    return true;
}

/* The error's text stays in PostgreSQL's log, since it may quote a row. */
static void report_failure(struct report *r, const char *name, const PGresult *result)
{
    const char *state = PQresultErrorField(result, PG_DIAG_SQLSTATE);

    if (same_text(state, UNIQUE_VIOLATION)) {
        report_line(r, "risk", "the index %s cannot be rebuilt, because its table has duplicate keys now", name);
    } else {
        report_line(r, "risk", "the index %s cannot be rebuilt; PostgreSQL's log has the error (SQLSTATE %s)", name,
                    state != NULL ? state : "unknown");
    }
}

/* Closing this session ends its REINDEX, which would otherwise keep its locks. `catalog` is a pinned session in that
 * database. */
static PGconn *connect_for_reindex(struct report *r, PGconn *catalog, const char *owner)
{
    text_auto *settings = owner_settings(catalog, owner, owner);
    PGconn *conn;

    if (settings == NULL) {
        job_fail(r->job, "cannot read the settings of %s: %s", PQdb(catalog), SQL_ERROR(catalog));
        return NULL;
    }
    conn = owner_connect(r, PQdb(catalog));
    if (conn != NULL) {
        owner_apply(conn, settings);
        PQclear(sql_try(conn, SQL_WORDS("SET client_connection_check_interval = '500ms'")));
        PQclear(sql_try(conn, SQL_WORDS("SET track_activities = on")));
    }
    return conn;
}

/* REINDEX runs an index's functions as the table's owner, with restricted rights, but with the session's settings. So
 * each owner gets a session. The smallest indexes go first, so that --max-pause leaves few. Returns false, with the
 * job's error, if a session is lost. */
static bool rebuild_in(struct report *r, const char *database, unsigned *rebuilt)
{
    static const char sql[] = "SELECT 'REINDEX INDEX ' || c.oid::regclass, " NAME ", relowner " MARKED
                              " ORDER BY pg_relation_size(c.oid), c.oid";
    conn_auto *catalog = owner_connect(r, database);
    result_auto *indexes = NULL;
    conn_auto *conn = NULL;
    const char *owner = ""; /* whose settings `conn` has */

    if (catalog == NULL)
        return false;
    indexes = sql_try(catalog, SQL_WORDS(sql));
    for (int i = 0; i < PQntuples(indexes); i++) {
        const char *name = result_text(indexes, i, 1);
        result_auto *result = NULL;

        if (conn == NULL || !same_text(owner, result_text(indexes, i, 2))) {
            owner = result_text(indexes, i, 2);
            PQfinish(conn);
            conn = connect_for_reindex(r, catalog, owner);
            if (conn == NULL)
                return false;
        }
        if (PQsendQueryParams(conn, result_text(indexes, i, 0), 0, NULL, NULL, NULL, NULL, 0) &&
            !await_reindex(r, conn, name)) {
            PQfinish(conn);
            conn = NULL;
            continue;
        }
        result = PQgetResult(conn);
        PQclear(PQgetResult(conn));
        if (PQstatus(conn) != CONNECTION_OK) {
            job_fail(r->job, "cannot rebuild the index %s: %s", name, SQL_ERROR(conn));
            return false;
        }
        if (result_ok(result))
            (*rebuilt)++;
        else
            report_failure(r, name, result);
    }
    if (!result_ok(indexes))
        job_fail(r->job, "cannot list the indexes of %s: %s", database, SQL_ERROR(catalog));
    return result_ok(indexes);
}

/* The result's `pause_s` is how long the job took. The indexes are marked already, unless release 0.9.0 has converted
 * the data. */
json_t *job_upgrade_reindex(struct backup_job *job)
{
    uint64_t began_ms = monotonic_ms();
    json_t *databases, *flushed;
    unsigned rebuilt = 0;
    struct report r;

    report_init(&r, job);
    job_progress("looking for indexes to rebuild");
    if (!report_connect(&r) || !indexes_mark(&r))
        return job_fail(job, "%s", r.found.refused);
    databases = report_values_everywhere(&r, "SELECT current_database() " MARKED " LIMIT 1");
    EACH_KEY(databases, database) {
        if (!rebuild_in(&r, database, &rebuilt))
            return NULL;
    }
    if (!refresh_collations(&r))
        return job_fail(job, "%s", r.found.refused);
    flushed = report_values(&r, "SELECT pg_current_wal_flush_lsn() - '0/0'");
    if (databases == NULL || flushed == NULL || find_marked(&r) == NULL)
        return job_fail(job, "%s", r.found.refused);
    r.found.reindexed_lsn = strtoull(json_object_iter_key(json_object_iter(flushed)), NULL, 10);
    r.found.pause_s = (monotonic_ms() - began_ms) / 1000;
    if (rebuilt > 0)
        report_line(&r, "ok", "%u index(es) are rebuilt", rebuilt);
    return upgrade_result_json(r.found);
}
