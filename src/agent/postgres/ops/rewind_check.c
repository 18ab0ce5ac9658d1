/* Checks before pg_rewind.
 *
 * pg_rewind opens a file only when it gets to it, and a failure at that point leaves a data directory
 * that cannot be used. So these are checked first: the source can read each of its files, this node
 * can write each file that will be overwritten, and the result fits on the disk. WAL that the member
 * neither copies nor streams (rewind_filter.c) counts in none of these checks.
 *
 * pg_rewind also copies the source's pg_control, which says whether pages have checksums. Where only the source has
 * them, it succeeds, and no page that stays here can be read afterwards. So the two settings must be the same. */

#include "rewind_check.h"

#include "agent/postgres/conf/connections.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "os/job.h"
#include "os/sqlrun.h"
#include "pgdata/wal/backlog_files.h"
#include "pgdata/wal/segment.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"

#include <errno.h>
#include <fnmatch.h>
#include <fts.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    SOURCE_MS = 600 * 1000,
    SPARE_BYTES = 256 << 20, /* for what the source writes until pg_rewind lists its files */
};

/* The parts of a data directory that can be on different file systems. */
enum area { AREA_DATA, AREA_WAL, AREA_NR };
enum { COL_OTHER_FILES = AREA_NR, COL_OPENED, COL_CHECKSUMS, COL_SKIPPED, COL_NR };

/* Uses only the functions that the rewind role may execute. A read of 0 bytes opens the file.
 * Empty files, which include sockets, are not opened by pg_rewind either. The filter's condition goes between the two
 * parts. */
static const char source_files_query[] =
    "SET statement_timeout = 0;"
    " WITH RECURSIVE f(path, size, isdir) AS (SELECT '.', 0::bigint, true UNION ALL"
    "  SELECT f.path || '/' || name, s.size, s.isdir"
    "  FROM f, pg_ls_dir(CASE WHEN f.isdir THEN f.path END, true, false) name,"
    "   pg_stat_file(f.path || '/' || name, true) s"
    "  WHERE f.isdir AND name !~ '^(pgsql_tmp.*|pg_replslot|pg_dynshmem|pg_stat_tmp)$'),"
    " files AS (SELECT substr(path, 3) AS path, size FROM f WHERE NOT isdir),"
    " copied AS (SELECT * FROM files WHERE ";
static const char source_sums_query[] =
    ") SELECT sum(size) FILTER (WHERE path !~ '^(pg_wal|pg_tblspc)/'),"
    "  sum(size) FILTER (WHERE path ~ '^pg_wal/'),"
    "  string_agg('./' || path || chr(10), '') FILTER (WHERE path !~ '^(base|pg_tblspc)/'),"
    "  count(pg_read_binary_file(path, 0, 0, true)) FILTER (WHERE size > 0),"
    "  current_setting('data_checksums'),"
    "  (SELECT sum(size) FROM files) - sum(size)"
    " FROM copied";

struct target {
    struct job job;
    char data_dir[PG_PATH_LEN];
    char *source_files;      /* lines of "./PATH", without the directories of databases */
    int64_t growth[AREA_NR]; /* bytes on the source minus bytes here */
    int64_t removed_wal;     /* bytes in pg_wal that pg_rewind will unlink */
    bool filtered;           /* the next three are set only then */
    uint32_t segment_size;
    uint64_t spared_from;  /* pg_rewind keeps the segments from this number on, ... */
    uint64_t spared_end;   /* ... and below this one, although it does not see them on the source */
    uint64_t needed_bytes; /* as in pg_result */
    bool wal_fits;
    struct buf made_writable, links; /* as in struct rewind_check */
};

/* ---- in the thread pool ---- */

/* pg_rewind unlinks a file that the source does not have, which needs no access to the file. */
static bool will_be_removed(const struct target *target, const char *name)
{
    char line[PG_PATH_LEN];

    if (starts_with(name, "base/") || starts_with(name, "pg_tblspc/"))
        return false;
    snprintf(line, sizeof(line), "./%s\n", name);
    return strstr(target->source_files, line) == NULL;
}

static void check_writable(struct target *target, const FTSENT *entry, const char *name)
{
    mode_t mode = entry->fts_statp->st_mode & ALLPERMS;

    if ((mode & S_IWUSR) == 0 && chmod(entry->fts_path, mode | S_IWUSR) == 0)
        buf_append(&target->made_writable, entry->fts_path, strlen(entry->fts_path) + 1);
    if (access(entry->fts_path, R_OK | W_OK) == 0 || errno == ENOENT)
        return;
    int error = errno;
    if (entry->fts_info != FTS_F || !will_be_removed(target, name)) {
        job_error(&target->job, ERR_IO, "pg_rewind cannot overwrite %s: %s; change its owner or move it", name,
                  strerror(error));
    }
}

/* pg_rewind fails on a link where the source shows a file. So a copy takes the place of a linked configuration file. */
static void set_link_aside(struct target *target, const char *path)
{
    char link[PG_PATH_LEN];
    ssize_t len = readlink(path, link, sizeof(link) - 1);
    text_auto *text = file_read(path, NULL);

    if (len <= 0 || text == NULL || write_atomically(&target->job, path, text, 0600, true) != 0)
        return;
    link[len] = '\0';
    buf_append(&target->links, path, strlen(path) + 1);
    buf_append(&target->links, link, strlen(link) + 1);
}

static void put_links_back(const struct buf *links)
{
    for (size_t at = 0; at < links->len;) {
        const char *path = (const char *)links->bytes + at, *link = path + strlen(path) + 1;
        char temporary[PG_PATH_LEN + 16];

        snprintf(temporary, sizeof(temporary), "%s.tmp", path);
        (void)unlink(temporary);
        if (symlink(link, temporary) == 0)
            (void)rename(temporary, path);
        at += strlen(path) + strlen(link) + 2;
    }
}

static bool is_spared(const struct target *target, const char *file_name)
{
    uint32_t timeline;
    uint64_t number;

    return target->filtered && segment_parse(file_name, target->segment_size, &timeline, &number) &&
           number >= target->spared_from && number < target->spared_end;
}

static void visit(struct target *target, FTS *tree, FTSENT *entry)
{
    const char *name = entry->fts_path + strlen(target->data_dir);

    name += strspn(name, "/");
    if (entry->fts_info == FTS_SL &&
        (strcmp(name, "pg_wal") == 0 || (entry->fts_level == 2 && starts_with(name, "pg_tblspc/"))))
        fts_set(tree, entry, FTS_FOLLOW);
    if (entry->fts_info == FTS_SL && entry->fts_level == 1 && fnmatch("*.conf", name, 0) == 0)
        set_link_aside(target, entry->fts_path);
    if (entry->fts_info == FTS_F || entry->fts_info == FTS_D)
        check_writable(target, entry, name);
    if (entry->fts_info == FTS_F && starts_with(name, "pg_wal/") && entry->fts_statp->st_nlink > 1)
        return; /* kept for the archive, so its space is not freed */
    if (entry->fts_info == FTS_F && starts_with(name, "pg_wal/") && will_be_removed(target, name)) {
        if (is_spared(target, entry->fts_name))
            return;
        target->removed_wal += entry->fts_statp->st_size;
    }
    if (entry->fts_info == FTS_F && !starts_with(name, "pg_tblspc/"))
        target->growth[starts_with(name, "pg_wal/") ? AREA_WAL : AREA_DATA] -= entry->fts_statp->st_size;
}

static bool fits(const char *path, int64_t bytes)
{
    return bytes <= 0 || disk_has_room(path, (uint64_t)bytes);
}

static void check_fits(struct target *target, const char *path, int64_t bytes)
{
    if (target->job.err == 0 && !fits(path, bytes)) {
        job_error(&target->job, ERR_NOSPACE, "pg_rewind needs at least %" PRId64 " MB of free space in %s",
                  (bytes >> 20) + 1, path);
    }
}

static void check_space(struct target *target)
{
    int64_t on_wal_disk = target->growth[AREA_WAL];
    char wal_dir[PG_PATH_LEN + 16];
    struct stat data, wal;

    snprintf(wal_dir, sizeof(wal_dir), "%s/pg_wal", target->data_dir);
    if (stat(target->data_dir, &data) == 0 && stat(wal_dir, &wal) == 0 && data.st_dev != wal.st_dev)
        check_fits(target, target->data_dir, target->growth[AREA_DATA]);
    else
        on_wal_disk += target->growth[AREA_DATA];
    /* Crash recovery and the segment with the fork need room before pg_rewind has freed any. */
    if (target->filtered)
        on_wal_disk = MAX(on_wal_disk, 2 * (int64_t)target->segment_size);
    if (target->job.err == 0 && on_wal_disk > 0) /* room on the disk of the WAL would not be enough otherwise */
        target->needed_bytes = (uint64_t)on_wal_disk;
    check_fits(target, wal_dir, on_wal_disk);
    target->wal_fits = fits(wal_dir, on_wal_disk + target->removed_wal + SPARE_BYTES);
}

static void check_run(struct job *job)
{
    struct target *target = (struct target *)(void *)job;
    char *roots[] = {target->data_dir, NULL};
    FTS *tree = target->source_files != NULL ? fts_open(roots, FTS_PHYSICAL | FTS_COMFOLLOW | FTS_NOCHDIR, NULL) : NULL;

    if (tree == NULL) {
        job->err = ERR_NOMEM;
        return;
    }
    while (job->err == 0) {
        FTSENT *entry = fts_read(tree);

        if (entry == NULL)
            break;
        visit(target, tree, entry);
    }
    fts_close(tree);
    if (job->err == 0)
        check_space(target);
    if (job->err == 0)
        job->err = backlog_unshare(target->data_dir, target->source_files, job->errmsg);
}

static void modes_run(struct job *job)
{
    const struct buf *paths = &((struct target *)(void *)job)->made_writable;

    for (size_t at = 0; at < paths->len;) {
        const char *path = (const char *)paths->bytes + at;
        struct stat file;

        if (stat(path, &file) == 0)
            (void)chmod(path, file.st_mode & ALLPERMS & ~(mode_t)S_IWUSR);
        at += strlen(path) + 1;
    }
    put_links_back(&((struct target *)(void *)job)->links);
}

/* ---- on the loop ---- */

struct checking {
    struct rewind_check *ret;
};
OP_STATE(struct checking, NULL);

static void target_close(struct job *job)
{
    struct target *target = (struct target *)(void *)job;

    free(target->source_files);
    buf_close(&target->made_writable);
    buf_close(&target->links);
}

static struct target target_of(const struct pg *pg, void (*run)(struct job *job))
{
    struct target target = {
        .job = {.run = run, .close = target_close}, .made_writable.max = PG_OUTPUT_MAX, .links.max = PG_OUTPUT_MAX};

    snprintf(target.data_dir, sizeof(target.data_dir), "%s", pg->data_dir);
    return target;
}

static void target_checked(struct pg *pg, int err)
{
    const struct target *target = (const struct target *)(void *)pg->op.done_job;

    self(pg)->ret->wal_fits = target != NULL && target->wal_fits;
    if (target != NULL) {
        buf_append(&self(pg)->ret->made_writable, target->made_writable.bytes, target->made_writable.len);
        buf_append(&self(pg)->ret->links, target->links.bytes, target->links.len);
    }
    if (target != NULL && err == ERR_NOSPACE) {
        pg->op.result.obstacle = REWIND_NO_ROOM;
        pg->op.result.needed_bytes = target->needed_bytes;
    }
    op_return(pg, err);
}

/* A failed login gets ERR_CONN. It must not count as a failed rewind, after which the data may be replaced. */
static void source_failed(struct pg *pg, int err)
{
    char cause[ERRMSG_LEN];

    errmsg_set(cause, "%s", pg->op.result.errmsg);
    errmsg_set(pg->op.result.errmsg, "cannot rewind from %s: %s", pg->op.order.upstream.name, login_error(cause));
    if (pg->op.abort_err == 0)
        err = err == ERR_SQL ? ERR_REFUSED : ERR_CONN;
    op_return(pg, err);
}

static void source_listed(struct pg *pg, int err)
{
    const PGresult *res = pg->op.res;
    struct target target = target_of(pg, check_run);

    if (err != 0 || PQntuples(res) != 1 || PQnfields(res) != COL_NR) {
        source_failed(pg, err);
        return;
    }
    if (same_text(PQgetvalue(res, 0, COL_CHECKSUMS), "off") == pg->facts.control.checksums) { /* the settings differ */
        pg->op.result.obstacle = REWIND_CHECKSUMS_DIFFER;
        errmsg_set(pg->op.result.errmsg, "data_checksums is %s there, and %s here", PQgetvalue(res, 0, COL_CHECKSUMS),
                   pg->facts.control.checksums ? "on" : "off");
        source_failed(pg, ERR_SQL);
        return;
    }
    target.source_files = strdup(PQgetvalue(res, 0, COL_OTHER_FILES));
    for (int area = 0; area < AREA_NR; area++)
        target.growth[area] = strtoll(PQgetvalue(res, 0, area), NULL, 10);
    self(pg)->ret->skipped_bytes = strtoull(PQgetvalue(res, 0, COL_SKIPPED), NULL, 10);
    target.filtered = rewind_is_filtered(&self(pg)->ret->filter);
    if (target.filtered) {
        target.growth[AREA_WAL] += (int64_t)self(pg)->ret->filter.streamed_bytes;
        target.segment_size = pg->facts.control.wal_segment_size;
        target.spared_from = pg->facts.control.checkpoint_lsn / target.segment_size;
        target.spared_end = pg->op.order.lsn / target.segment_size;
    }
    op_sql_close(pg); /* pg_rewind may need the connection slot */
    op_job(pg, JOB_COPY(target), target_checked);
}

static void list_source(struct pg *pg, int err)
{
    buf_auto query = {.max = 1 << 16};

    if (err != 0) {
        source_failed(pg, err);
        return;
    }
    buf_printf(&query, "%s%s%s", source_files_query, self(pg)->ret->filter.condition, source_sums_query);
    op_sql_query(pg, buf_cstr(&query), SOURCE_MS, source_listed);
}

static void choose_filter(struct pg *pg, int err)
{
    if (err != 0)
        source_failed(pg, err);
    else
        seq_rewind_filter(pg, &self(pg)->ret->filter, list_source);
}

/* Before 14 pg_rewind creates a temporary table, and only after it has begun to change the target. */
static void source_connected(struct pg *pg, int err)
{
    if (err == 0 && pg->major < 14)
        op_sql_query(pg, "BEGIN; CREATE TEMPORARY TABLE pgquorum_check (); ROLLBACK", SOURCE_MS, choose_filter);
    else
        choose_filter(pg, err);
}

void seq_rewind_check(struct pg *pg, struct rewind_check *ret, op_next after)
{
    struct sql_params params = {.n = 0};

    op_enter(pg, &sequence, after);
    self(pg)->ret = ret;
    buf_init(&ret->made_writable, PG_OUTPUT_MAX);
    buf_init(&ret->links, PG_OUTPUT_MAX);
    if (!settings_upstream_params(pg, settings_rewind_role(pg), pg->compared.host, &params))
        (void)settings_upstream_params(pg, settings_rewind_role(pg), 0, &params);
    sql_param(&params, "tcp_user_timeout", "20000");
    sql_param(&params, "keepalives_idle", "5");
    sql_param(&params, "keepalives_interval", "5");
    op_sql_open(pg, &params, source_connected);
}

struct job *rewind_check_undo(const struct pg *pg, const struct rewind_check *check)
{
    struct target target = target_of(pg, modes_run);

    buf_append(&target.made_writable, check->made_writable.bytes, check->made_writable.len);
    buf_append(&target.links, check->links.bytes, check->links.len);
    return JOB_COPY(target);
}
