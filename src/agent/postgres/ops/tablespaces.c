#include "tablespaces.h"

#include "agent/postgres/conf/connections.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgdata/files/claim.h"
#include "pgdata/files/neighbours.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgconf.h"

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { QUERY_MS = 5000 };

struct claim_task {
    struct job job;
    char record[PATH_MAX], data_dir[PG_PATH_LEN];
    struct buf paths; /* each ends with a NUL */
};

static void record_path(const struct pg *pg, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%s-tablespaces", sure_marker(pg));
}

static bool is_entry_of(const char *path, const char *directory)
{
    char above[PATH_MAX];
    struct stat a, b;

    return stat(path_join(above, path, ".."), &a) == 0 && stat(directory, &b) == 0 && a.st_dev == b.st_dev &&
           a.st_ino == b.st_ino;
}

/* The record has two lines for each directory: its claim and its path. */
static void claim_run(struct job *job)
{
    struct claim_task *work = (struct claim_task *)(void *)job;
    const char *paths = buf_cstr(&work->paths);
    char claim[CLAIM_LEN];
    buf_auto text = {.max = FILE_LEN_MAX / 2};

    for (const char *path = paths; path < paths + work->paths.len; path += strlen(path) + 1) {
        (void)mkdir(path, 0700);                 /* else pg_basebackup creates it, or says what is wrong */
        if (is_entry_of(path, work->data_dir)) { /* pg_basebackup would only say that the data directory is not empty */
            job_error(job, ERR_EXISTS,
                      "the tablespace in %.300s lies inside the data directory, so no base backup can be taken: move "
                      "its tables to a tablespace outside, and drop it",
                      path);
            break;
        }
        if (strchr(path, '\n') == NULL && claim_empty(path, claim))
            buf_printf(&text, "%s%s\n", claim, path);
    }
    if (job->err == 0 && text.len > 0 && !text.failed)
        write_atomically(job, work->record, buf_cstr(&text), 0600, true);
}

static void claim_close(struct job *job)
{
    buf_close(&((struct claim_task *)(void *)job)->paths);
}

static void listed(struct pg *pg, int err)
{
    int rows = err == 0 ? PQntuples(pg->op.res) : 0;
    struct claim_task work = {.job = {.run = claim_run, .close = claim_close}, .paths.max = FILE_LEN_MAX};
    char path[PG_PATH_LEN];

    record_path(pg, work.record);
    snprintf(work.data_dir, sizeof(work.data_dir), "%s", pg->data_dir);
    for (int i = 0; i < rows; i++) {
        pgconf_tablespace(pg_setting(pg, "basebackup"), PQgetvalue(pg->op.res, i, 0), path, sizeof(path));
        buf_append(&work.paths, path, strlen(path) + 1);
    }
    op_sql_close(pg);
    pg->op.result.errmsg[0] = '\0';
    if (rows > 0)
        op_job(pg, JOB_COPY(work), op_return);
    else
        op_return(pg, pg->op.abort_err);
}

static void connected(struct pg *pg, int err)
{
    if (err != 0) {
        listed(pg, err);
    } else {
        op_sql_query(pg, "SELECT path FROM pg_tablespace t, pg_tablespace_location(t.oid) path WHERE path LIKE '/%'",
                     QUERY_MS, listed);
    }
}

void seq_tablespaces_claim(struct pg *pg, op_next after)
{
    struct sql_params params = {.n = 0};

    op_enter(pg, NULL, after);
    if (settings_upstream_params(pg, settings_rewind_role(pg), 0, &params))
        op_sql_open(pg, &params, connected);
    else
        op_return(pg, 0);
}

static int expect_only(struct job *job, const char *link, const char *prefix)
{
    dir_auto *dir = opendir(link);
    char path[PG_PATH_LEN];

    if (dir == NULL)
        return errno == ENOENT || errno == ENOTDIR ? 0 : file_failed(job, "open", link);
    for (const char *name = directory_next(dir); job->err == 0 && name != NULL; name = directory_next(dir)) {
        if (strcmp(name, "lost+found") == 0 || starts_with(name, prefix))
            continue;
        real_path(link, path);
        job_error(job, ERR_EXISTS, "a base backup would delete %.64s in the tablespace directory %.300s: move it away",
                  name, path);
    }
    return job->err;
}

static int expect_own(struct files *files, const struct file_action *action)
{
    struct job *job = &files->job;
    const char *data_dir = action->path, *prefix = action->other;
    char path[PATH_MAX];
    dir_auto *dir = opendir(path_join(path, data_dir, "pg_tblspc"));

    if (dir == NULL)
        return errno == ENOENT ? 0 : file_failed(job, "open", path);
    for (const char *name = directory_next(dir); job->err == 0 && name != NULL; name = directory_next(dir)) {
        snprintf(path, sizeof(path), "%.*s/pg_tblspc/%s", PG_PATH_LEN, data_dir, name);
        if (name[0] != '.')
            expect_only(job, path, prefix);
    }
    return job->err;
}

void tablespaces_expect_own(struct files *files, const struct pg *pg)
{
    char prefix[32];

    snprintf(prefix, sizeof(prefix), "PG_%u_", pg->major != 0 ? pg->major : pg->binary_major);
    files_add_call(files, expect_own, pg->data_dir, prefix, NULL);
}

/* A base backup writes only the subdirectory of its version, PG_<major>_<catalog>. */
static void clear_directory(struct job *job, const char *data_dir, const char *path, const char *record)
{
    dir_auto *dir = opendir(path);
    char inside[PATH_MAX];

    while (dir != NULL && job->err == 0) {
        const struct dirent *entry = readdir(dir);

        if (entry == NULL)
            break;
        snprintf(inside, sizeof(inside), "%.*s/%s", PG_PATH_LEN, path, entry->d_name);
        if (starts_with(entry->d_name, "PG_") && entry->d_type != DT_LNK)
            data_delete(job, data_dir, inside, PROOF_CLAIMED, record);
    }
}

static int clear_recorded(struct files *files, const struct file_action *action)
{
    struct job *job = &files->job;
    const char *record = action->path;
    char *text = file_read(record, NULL), *rest = text;

    if (text == NULL)
        return errno == ENOENT ? 0 : file_failed(job, "read", record);
    while (job->err == 0 && rest != NULL) {
        const char *claim = strsep(&rest, "\n"), *path = strsep(&rest, "\n");

        if (path != NULL && claim_is_of(claim, path))
            clear_directory(job, action->other, path, record);
    }
    free(text);
    if (job->err == 0 && unlink(record) != 0)
        file_failed(job, "remove", record);
    if (job->err == 0 && sync_parent(record) != 0)
        file_failed(job, "sync the directory of", record);
    return job->err;
}

void tablespaces_forget(struct files *files, const struct pg *pg, bool clear)
{
    char path[PATH_MAX];

    record_path(pg, path);
    if (clear)
        files_add_call(files, clear_recorded, path, pg->data_dir, NULL);
    else
        files_add(files, FILE_UNMARK, path, NULL, NULL, 0, false);
}
