#include "growth.h"

#include "os/fs.h"
#include "os/job.h"
#include "os/sqlrun.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "trial_attempt.h"

#include <fts.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>

#define KEY_FORMAT "%u %u %u" /* the numbers of a struct grown_relation */

/* These files have their name as their key. */
#define TEMPORARY_FILES "temporary files"
#define LOGS "PostgreSQL's logs"

/* Names the table that a file belongs to. An index or a TOAST table is reported as its table. */
#define QUERY                                                                                           \
    "SELECT coalesce('table ' || coalesce(owner.oid, heap)::regclass, 'a new or rewritten table')"      \
    "  || ' of database ' || current_database()"                                                        \
    " FROM (SELECT coalesce(indrelid, relation::oid) FROM pg_filenode_relation('%u', '%u') AS relation" \
    "  LEFT JOIN pg_index ON indexrelid = relation) AS h(heap) LEFT JOIN pg_class AS owner ON reltoastrelid = heap"

enum {
    SCAN_MIN_MS = 5000,
    SCAN_MAX_MS = 600000,
    QUERY_MS = 10000,
    MEGABYTE = 1 << 20, /* smaller files, and less growth, do not count */
    DEFAULT_TABLESPACE = 1663,
};

struct scan {
    struct job job;
    struct growth *growth;
    char data_dir[PG_PATH_LEN];
    uint64_t device;
    json_t *first_sizes; /* lent by `growth`; NULL: this scan makes them */
    struct grown_relation grown;
};

/* ---- in the thread pool ---- */

/* `path` is relative to the data directory. All forks and segments of a relation have one key. */
static void add_file(json_t *sizes, const char *path, off_t bytes)
{
    struct grown_relation r = {.tablespace = DEFAULT_TABLESPACE};
    char key[NAME_LEN];

    if (starts_with(path, "log/"))
        snprintf(key, sizeof(key), LOGS);
    else if (strstr(path, "/pgsql_tmp/") != NULL)
        snprintf(key, sizeof(key), TEMPORARY_FILES);
    else if (sscanf(path, "base/%u/%u", &r.database, &r.filenode) == 2 ||
             sscanf(path, "pg_tblspc/%u/%*[^/]/%u/%u", &r.tablespace, &r.database, &r.filenode) == 3)
        snprintf(key, sizeof(key), KEY_FORMAT, r.tablespace, r.database, r.filenode);
    else
        return;
    json_object_set_new(sizes, key, json_integer((json_int_t)member_count(sizes, key) + bytes));
}

static json_t *read_sizes(const struct scan *scan)
{
    char base[PG_PATH_LEN], links[PG_PATH_LEN], logs[PG_PATH_LEN];
    char *roots[] = {path_join(base, scan->data_dir, "base"), path_join(links, scan->data_dir, "pg_tblspc"),
                     path_join(logs, scan->data_dir, "log"), NULL};
    FTS *walk = fts_open(roots, FTS_LOGICAL | FTS_NOCHDIR, NULL);
    json_t *sizes = json_object();

    if (walk == NULL)
        return sizes;
    for (const FTSENT *entry = fts_read(walk); entry != NULL; entry = fts_read(walk)) {
        const struct stat *st = entry->fts_statp;

        if (entry->fts_info == FTS_F && st->st_dev == scan->device && st->st_size >= MEGABYTE)
            add_file(sizes, entry->fts_path + strlen(scan->data_dir) + 1, st->st_size);
    }
    fts_close(walk);
    return sizes;
}

static void scan_files(struct job *job)
{
    struct scan *scan = (struct scan *)job;
    struct grown_relation *grown = &scan->grown;
    json_auto_t *sizes = read_sizes(scan);

    if (scan->first_sizes == NULL)
        scan->first_sizes = json_incref(sizes);
    EACH_KEY(sizes, key) {
        uint64_t before = member_count(scan->first_sizes, key), now = member_count(sizes, key);

        if (now <= before + grown->bytes)
            continue;
        *grown = (struct grown_relation){.bytes = now - before};
        if (sscanf(key, KEY_FORMAT, &grown->tablespace, &grown->database, &grown->filenode) != 3)
            grown->others = strcmp(key, LOGS) == 0 ? LOGS : TEMPORARY_FILES;
    }
}

/* ---- the table's name ---- */

static void describe(struct growth *g, const char *name, const char *verb)
{
    char *text = g->status.table;

    snprintf(text, sizeof(g->status.table), "%.180s %.4s grown most, by %" PRIu64 " MB since this warning began", name,
             verb, g->grown.bytes / MEGABYTE);
    utf8_sanitize(text, strlen(text));
}

static void named(void *ctx, int err, const PGresult *res)
{
    struct growth *g = ctx;

    if (err == 0 && PQntuples(res) == 1)
        describe(g, PQgetvalue(res, 0, 0), "has");
    sql_drop(&g->sql);
}

static void ask_name(struct growth *g)
{
    const struct trials *t = g->trials;
    const struct trial_database *database = FIND_BY(t->databases, t->databases_nr, oid, g->grown.database);
    struct sql_params params = {.n = 0};
    char query[sizeof(QUERY) + NAME_LEN];

    if (database == NULL)
        return;
    trial_local_params(t->pg, database->name, &params);
    snprintf(query, sizeof(query), QUERY, g->grown.tablespace, g->grown.filenode);
    (void)sql_start(&g->sql, t->loop, &g->open_handles,
                    (struct sql_request){.params = &params,
                                         .login_ms = TRIAL_LOGIN_MAX_MS,
                                         .query = query,
                                         .query_ms = QUERY_MS,
                                         .cb = named,
                                         .ctx = g});
}

/* ---- the search ---- */

static void scanned(struct job *job)
{
    struct scan *scan = (struct scan *)job;
    struct growth *g = scan->growth;

    g->first_sizes = scan->first_sizes;
    g->grown = scan->grown;
    job_free(job);
    if (g->closed)
        growth_close(g);
    else if (g->grown.bytes < MEGABYTE)
        g->status.table[0] = '\0';
    else if (g->grown.others != NULL)
        describe(g, g->grown.others, "have");
    else
        ask_name(g);
}

/* Scans get rarer as the warning lasts. */
static void start_scan(struct growth *g, uint64_t now_ms)
{
    struct scan *scan = job_new(sizeof(*scan), scan_files);

    if (scan == NULL)
        return;
    if (g->first_sizes == NULL)
        g->began_ms = now_ms;
    g->scan_ms = now_ms + MIN(SCAN_MIN_MS + now_ms - g->began_ms, SCAN_MAX_MS);
    scan->growth = g;
    scan->device = g->disks[g->status.volume].device;
    scan->first_sizes = g->first_sizes;
    g->first_sizes = NULL;
    snprintf(scan->data_dir, sizeof(scan->data_dir), "%s", agent_config(g->trials->agent)->postgresql.data_dir);
    job_start(&scan->job, g->trials->loop, &g->open_handles, NULL, scanned);
}

static void end_search(struct growth *g)
{
    json_replace(&g->first_sizes, NULL);
    g->status.table[0] = '\0';
    g->scan_ms = 0;
}

/* ---- the disks ---- */

/* Finds the disk that will be full first. Growth during a base backup is ignored, because its size is known. */
static void judge_disks(struct growth *g, const struct volume volumes[VOLUMES], uint64_t now_ms)
{
    bool has_data = agent_facts(g->trials->agent)->data == PG_DATA_USED;
    double soonest_hours = 0;

    g->status.bytes_per_hour = 0;
    for (enum volume_kind kind = 0; kind < LENGTH_OF(g->disks); kind++) {
        uint64_t rate;
        double hours;

        if (!has_data || volumes[kind].device != g->disks[kind].device)
            g->disks[kind].trend = (struct disk_trend){0};
        g->disks[kind].device = volumes[kind].device;
        if (ANY_OF(volumes, kind, earlier, earlier->device == volumes[kind].device))
            continue;
        rate = disk_trend_add(&g->disks[kind].trend, volumes[kind].free, now_ms);
        if (rate == 0)
            continue;
        hours = (double)volumes[kind].free / (double)rate;
        if (g->status.bytes_per_hour == 0 || hours < soonest_hours) {
            g->status.bytes_per_hour = rate;
            g->status.volume = kind;
            soonest_hours = hours;
        }
    }
}

void growth_measured(struct growth *g, const struct volume volumes[VOLUMES], uint64_t now_ms)
{
    enum volume_kind before = g->status.volume;

    judge_disks(g, volumes, now_ms);
    if (g->status.bytes_per_hour == 0 || g->status.volume != before)
        end_search(g);
    else if (g->open_handles == 0 && now_ms >= g->scan_ms)
        start_scan(g, now_ms);
    agent_publish_growth(g->trials->agent, &g->status);
}

void growth_close(struct growth *g)
{
    g->closed = true;
    sql_drop(&g->sql);
    end_search(g);
}
