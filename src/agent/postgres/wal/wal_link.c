#include "wal_link.h"

#include "agent/postgres/io/files.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "pgdata/files/claim.h"
#include "pgdata/files/neighbours.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/log.h"

#include <errno.h>
#include <fcntl.h>
#include <fts.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

struct find_task {
    struct job job;
    char data_dir[PG_PATH_LEN], record[PATH_MAX];
    bool used; /* the data directory is not the remainder of an interrupted copy */
    bool lost; /* link.target cannot be used */
    struct wal_link link;
};

static void record_path(const char *marker, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%.*s-wal", PG_PATH_LEN, marker);
}

static bool lies_in(const char *path, const char *directory)
{
    char real[PG_PATH_LEN];

    real_path(directory, real);
    return strncmp(path, real, strlen(real)) == 0 && path[strlen(real)] == '/';
}

static void follow_link(struct find_task *find, const char *path)
{
    struct wal_link *link = &find->link;

    if (realpath(path, link->target) == NULL || strlen(link->target) >= PG_PATH_LEN) {
        ssize_t len = readlink(path, link->target, sizeof(link->target) - 1);

        link->target[len > 0 ? len : 0] = '\0';
        find->lost = true;
    } else if (lies_in(link->target, find->data_dir)) {
        link->target[0] = '\0';
    } else {
        link->linked = true;
        write_atomically(&find->job, find->record, link->target, 0600, true);
    }
}

/* Without the link, only the marker can prove that files in the target are ours. */
static void read_record(struct find_task *find)
{
    char *target = find->link.target, marker[CLAIM_LEN];

    if (!file_head(find->record, target, PG_PATH_LEN))
        return;
    (void)file_head(find->link.marker, marker, sizeof(marker));
    find->lost = access(target, W_OK) != 0 || (directory_empty(target) <= 0 && !claim_has_wal(marker, target));
}

static void find_run(struct job *job)
{
    struct find_task *find = (struct find_task *)(void *)job;
    char path[PATH_MAX];
    struct stat st;

    if (lstat(path_join(path, find->data_dir, "pg_wal"), &st) == 0 && S_ISLNK(st.st_mode))
        follow_link(find, path);
    else if (!find->used)
        read_record(find);
    if (find->lost || find->link.target[0] == '\0')
        (void)unlink(find->record);
}

struct link_search {
    struct wal_link *ret;
};
OP_STATE(struct link_search, NULL);

static void found(struct pg *pg, int err)
{
    const struct find_task *find = (const struct find_task *)(void *)pg->op.done_job;

    if (err == 0 && find->lost) {
        log_warning(pg->cfg.log, "pg_wal was a link to %s, which is missing or holds other files: the link is not kept",
                    find->link.target);
    } else if (err == 0) {
        *self(pg)->ret = find->link;
    }
    op_return(pg, err);
}

void seq_wal_link_find(struct pg *pg, struct wal_link *ret, op_next after)
{
    struct find_task find = {.job.run = find_run, .used = pg->facts.data == PG_DATA_USED || pg->facts.half_rewound};

    snprintf(find.data_dir, sizeof(find.data_dir), "%s", pg->data_dir);
    snprintf(find.link.marker, sizeof(find.link.marker), "%s", sure_marker(pg));
    record_path(sure_marker(pg), find.record);
    op_enter(pg, &sequence, after);
    self(pg)->ret = ret;
    op_job(pg, JOB_COPY(find), found);
}

static int clear_target(struct job *job, const char *data_dir, const char *target, const char *marker)
{
    char record[PATH_MAX];

    record_path(marker, record);
    return data_delete(job, data_dir, target, PROOF_LINKED, record);
}

static int clear_action(struct files *files, const struct file_action *action)
{
    return clear_target(&files->job, action->other, action->path, action->text);
}

void wal_link_clear(struct files *files, const struct pg *pg, const struct wal_link *link)
{
    if (link->linked)
        files_add_call(files, clear_action, link->target, pg->data_dir, link->marker);
}

void wal_link_forget(struct files *files, const struct pg *pg)
{
    char path[PATH_MAX];

    record_path(sure_marker(pg), path);
    files_add(files, FILE_REMOVE, path, NULL, NULL, 0, true);
}

static bool copy_entry(const FTSENT *entry, const char *to)
{
    mode_t mode = entry->fts_statp->st_mode & ACCESSPERMS;

    switch (entry->fts_info) {
    case FTS_D:
        return entry->fts_level == FTS_ROOTLEVEL || (mkdir(to, 0700) == 0 && chmod(to, mode) == 0);
    case FTS_DP:
        return directory_synced(to);
    default:
        return file_copy(entry->fts_path, to, O_EXCL);
    }
}

static int copy_tree(struct job *job, char *from, const char *to)
{
    char *roots[] = {from, NULL}, path[2 * PATH_MAX];
    FTS *tree = fts_open(roots, FTS_PHYSICAL | FTS_NOCHDIR, NULL);

    if (tree == NULL)
        return file_failed(job, "read", from);
    while (job->err == 0) {
        const FTSENT *entry = fts_read(tree);

        if (entry == NULL)
            break;
        snprintf(path, sizeof(path), "%s%s", to, entry->fts_path + strlen(from));
        if (!copy_entry(entry, path))
            file_failed(job, "copy WAL to", path);
    }
    if (job->err == 0 && errno != 0) /* fts_read() clears it at the end */
        file_failed(job, "read", from);
    fts_close(tree);
    return job->err;
}

int wal_link_restore(struct job *job, const struct wal_link *link, const char *data_dir)
{
    char path[PATH_MAX], moved[PATH_MAX];
    struct stat st;

    snprintf(path, sizeof(path), "%s/pg_wal", data_dir);
    neighbour_path(moved, data_dir, NEIGHBOUR_MOVED_WAL);
    if (link->target[0] == '\0' || lstat(path, &st) != 0 || !S_ISDIR(st.st_mode))
        return 0;
    /* A method with keep_data may have removed the link and left the old WAL. */
    if (link->linked && clear_target(job, data_dir, link->target, link->marker) != 0)
        return job->err;
    /* The link comes first, so that the next attempt finds and removes a partial copy. */
    if (rename(path, moved) != 0 || symlink(link->target, path) != 0 || !directory_synced(data_dir))
        return file_failed(job, "link", path);
    if (copy_tree(job, moved, link->target) != 0)
        return job->err;
    return data_delete(job, data_dir, moved, PROOF_MARKED, link->marker);
}
