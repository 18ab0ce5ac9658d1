/* Lists of file actions. What has to happen in the data directory is put together on the loop as plain data, and
 * carried out in the thread pool, where a slow disk delays nothing else. */

#include "files.h"

#include "agent/postgres/pg.h"
#include "os/group_access.h"
#include "os/job.h"
#include "pgdata/conf/conf_value.h"
#include "pgdata/files/claim.h"
#include "pgdata/files/kept_data.h"
#include "pgdata/files/lock_file.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/trace.h"
#include "pgquorum/pgdata/pgconf.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* A failure must not count as a change: that causes a reload, and each reload another attempt (own_files.h). */
static int replace(struct files *files, const char *path, const char *text, int mode, bool sync)
{
    int rv = write_through_link(&files->job, path, text, mode, sync);

    files->changed |= rv == 0;
    return rv;
}

int files_write(struct files *files, const struct file_action *a, bool sync)
{
    size_t len;
    text_auto *old = file_read(a->path, &len);
    struct stat st;
    bool same = old != NULL && strlen(a->text) == len && memcmp(old, a->text, len) == 0 &&
                (a->mode == 0 || (stat(a->path, &st) == 0 && (st.st_mode & 0777) == final_mode(a->path, a->mode)));

    return same ? 0 : replace(files, a->path, a->text, a->mode, sync);
}

static int do_ensure(struct files *files, const struct file_action *a, int flags)
{
    struct stat st;
    fd_auto fd = -1;

    if (a->text != NULL && (stat(a->path, &st) != 0 ? errno == ENOENT : st.st_size == 0))
        return write_through_link(&files->job, a->path, a->text, a->mode, true);
    fd = group_access_open(a->path, O_WRONLY | flags);
    return fd >= 0 ? 0 : file_failed(&files->job, "create", a->path);
}

/* The operator's own postgresql.conf is moved away once; a generated one is not worth keeping. */
static int do_original(struct files *files, const struct file_action *a)
{
    struct stat st;
    text_auto *text = NULL;

    if (stat(a->other, &st) == 0)
        return 0;
    text = file_read(a->path, NULL);
    if (text == NULL && errno != ENOENT)
        return file_failed(&files->job, "read", a->path);
    files->changed = true;
    if (text == NULL || conf_file_is_generated(a->path))
        return do_ensure(files, &(struct file_action){.path = a->other}, 0);
    return rename(a->path, a->other) == 0 ? 0 : file_failed(&files->job, "rename", a->path);
}

static int do_auto(struct files *files, const struct file_action *a)
{
    buf_auto out = {.max = FILE_LEN_MAX};
    text_auto *text = file_read(a->path, NULL);

    if (text == NULL)
        return 0; /* none yet: initdb makes it */
    if (!pgconf_filter_auto(text, a->text, &out) || out.failed)
        return 0;
    return replace(files, a->path, buf_cstr(&out), 0600, true); /* nothing else has these settings */
}

static int do_append(struct files *files, const struct file_action *a)
{
    text_auto *text = file_read(a->path, NULL);
    fd_auto fd = -1;

    if (text != NULL && strstr(text, a->text) != NULL)
        return 0;
    files->changed = true;
    fd = group_access_open(a->path, O_WRONLY | O_APPEND);
    if (fd < 0 || write_all(fd, a->text, strlen(a->text)) != 0)
        return file_failed(&files->job, "append to", a->path);
    return 0;
}

static int do_mkdir(struct files *files, const struct file_action *a)
{
    char parent[PG_PATH_LEN];
    char *slash;

    if (mkdir(a->path, (mode_t)a->mode) == 0 || errno == EEXIST)
        return 0;
    snprintf(parent, sizeof(parent), "%s", a->path);
    slash = strrchr(parent, '/');
    if (errno == ENOENT && slash != NULL && slash != parent) {
        *slash = '\0';
        if (mkdir(parent, 0755) == 0 && mkdir(a->path, (mode_t)a->mode) == 0)
            return 0;
    }
    return file_failed(&files->job, "create directory", a->path);
}

static int do_rename(struct files *files, const struct file_action *a)
{
    struct stat st;

    if (lstat(a->path, &st) != 0)
        return errno == ENOENT ? 0 : file_failed(&files->job, "inspect", a->path);
    if (rename(a->path, a->other) != 0)
        return file_failed(&files->job, "rename", a->path);
    /* A marker that follows may be on another disk. */
    return sync_parent(a->other) == 0 ? 0 : file_failed(&files->job, "sync the directory of", a->other);
}

/* PostgreSQL respects a socket's lock file while any process has the PID in it, even a zombie or an unrelated one.
 * Lines 4 and 5 of postmaster.pid give the socket's port and directory. */
static void drop_socket_lock(const char *lock_file)
{
    char path[PG_PATH_LEN], directory[PG_PATH_LEN] = "";
    text_auto *text = file_read(lock_file, NULL), *lock = NULL;
    int pid = 0, port = 0;

    if (text != NULL && sscanf(text, "%d\n%*[^\n]\n%*[^\n]\n%d\n%1000[^\n]", &pid, &port, directory) == 3 &&
        directory[0] == '/') {
        snprintf(path, sizeof(path), "%.1000s/.s.PGSQL.%d.lock", directory, port);
        lock = file_read(path, NULL);
        if (lock != NULL && atoi(lock) == pid)
            (void)unlink(path); /* if this fails, PostgreSQL reports the lock file at its start */
    }
}

static int do_no_server(struct files *files, const struct file_action *a)
{
    char path[PG_PATH_LEN + 32];
    uint64_t ticks;
    bool stale;
    int pid = server_in(a->path, &ticks, &stale);

    if (pid != 0) {
        return job_error(&files->job, ERR_EXISTS,
                         "a manually started PostgreSQL runs in %s (pid %d): nothing was changed; checking again",
                         a->path, pid);
    }
    snprintf(path, sizeof(path), "%s/postmaster.pid", a->path);
    if (!stale)
        return 0;
    drop_socket_lock(path);
    return file_unlink(&files->job, path);
}

bool files_untouched(const char *data_dir)
{
    char control[PG_PATH_LEN], kept[PG_PATH_LEN];

    return same_file(path_join(control, data_dir, "global/pg_control"), path_join(kept, data_dir, KEPT_UNTOUCHED_FILE));
}

static int do_claim(struct files *files, const struct file_action *a)
{
    char text[CLAIM_LEN];

    /* The marker can identify the WAL directory only if that exists. If mkdir() fails, initdb or pg_basebackup tries
     * again and reports the error. */
    if (files->waldir[0] != '\0')
        (void)mkdir(files->waldir, 0700);
    claim_write(a->text, a->other, files->waldir, text);
    return write_atomically(&files->job, a->path, text, a->mode, true);
}

static int do_clear_wal(struct files *files, const struct file_action *a)
{
    text_auto *marker = files->waldir[0] != '\0' ? file_read(a->path, NULL) : NULL;

    if (marker == NULL || !claim_has_wal(marker, files->waldir))
        return 0;
    return data_delete(&files->job, a->other, files->waldir, PROOF_CLAIMED, a->path);
}

/* initdb and pg_basebackup refuse a directory with lost+found. An empty one can go, since fsck creates it when
 * needed. */
static int do_no_lost_found(struct files *files, const struct file_action *a)
{
    char path[PG_PATH_LEN + 16];

    snprintf(path, sizeof(path), "%s/lost+found", a->path);
    return rmdir(path) == 0 || errno == ENOENT ? 0 : file_failed(&files->job, "remove", path);
}

static int do_expect(struct files *files, const struct file_action *a)
{
    int empty = directory_empty(a->path);

    if (empty < 0)
        return file_failed(&files->job, "read", a->path);
    if (empty > 0)
        return 0;
    if (a->kind == FILE_EXPECT_CLAIMED) {
        text_auto *marker = file_read(a->other, NULL);

        if (marker == NULL && errno != ENOENT)
            return file_failed(&files->job, "read", a->other);
        /* The marker may be missing, because the second marker or an unresolved upgrade also shows unfinished work. */
        if (marker == NULL || claim_fits(marker, a->path, false))
            return 0;
    }
    return job_error(&files->job, ERR_EXISTS,
                     "%s holds data that was not there before (mounted late?): nothing was changed; checking again",
                     a->path);
}

static int do_action(struct files *files, const struct file_action *a)
{
    switch (a->kind) {
    case FILE_WRITE:
        return files_write(files, a, false);
    case FILE_CALL:
        return a->call(files, a);
    case FILE_MARK: /* the same text may be there without being on disk */
        return replace(files, a->path, a->text, a->mode, true);
    case FILE_ENSURE:
        return do_ensure(files, a, 0);
    case FILE_TOUCH:
        return do_ensure(files, a, O_TRUNC);
    case FILE_REMOVE:
        return file_unlink(&files->job, a->path);
    case FILE_GIVE_BACK:
    case FILE_UNMARK:
        if (a->kind == FILE_GIVE_BACK && !files_untouched(a->other))
            return do_claim(files, a);
        if (file_unlink(&files->job, a->path) != 0)
            return files->job.err;
        if (sync_parent(a->path) != 0 && errno != ENOENT)
            return file_failed(&files->job, "sync the directory of", a->path);
        return 0;
    case FILE_NO_SERVER:
        return do_no_server(files, a);
    case FILE_ORIGINAL:
        return do_original(files, a);
    case FILE_AUTO:
        return do_auto(files, a);
    case FILE_MKDIR:
        return do_mkdir(files, a);
    case FILE_RMDIR:
        return rmdir(a->path) == 0 ? 0 : file_failed(&files->job, "remove", a->path);
    case FILE_APPEND:
        return do_append(files, a);
    case FILE_CLAIM:
        return do_claim(files, a);
    case FILE_EXPECT_EMPTY:
    case FILE_EXPECT_CLAIMED:
        return do_expect(files, a);
    case FILE_NO_LOST_FOUND:
        return do_no_lost_found(files, a);
    case FILE_DELETE:
        return data_delete(&files->job, a->other, a->path, a->proof, a->text);
    case FILE_CLEAR_WAL:
        return do_clear_wal(files, a);
    case FILE_RENAME:
        return do_rename(files, a);
    case FILE_ASIDE:
        return files_has_links(a->path) ? 0 : do_rename(files, a);
    }
    return 0;
}

static void files_run(struct job *job)
{
    struct files *files = (struct files *)(void *)job;

    if (files->failed)
        return;
    for (unsigned i = 0; i < files->n; i++) {
        if (do_action(files, &files->actions[i]) == 0)
            continue;
        if (!files->actions[i].optional)
            return;
        job->err = 0;
        job->errmsg[0] = '\0';
    }
}

static void files_close(struct job *job)
{
    struct files *files = (struct files *)(void *)job;

    for (unsigned i = 0; i < files->n; i++) {
        struct file_action *a = &files->actions[i];

        if (a->text != NULL)
            explicit_bzero(a->text, strlen(a->text)); /* may be a password file */
        free(a->path);
        free(a->other);
        free(a->text);
    }
    if (files->judge != NULL)
        files->judge_free(files->judge);
}

struct files *files_new(void)
{
    struct files *files = job_new(sizeof(*files), files_run);

    if (files == NULL)
        return NULL;
    files->job.in_turn = true; /* two must never write the same file at once */
    files->job.close = files_close;
    return files;
}

void files_add(struct files *files, enum file_kind kind, const char *path, const char *other, const char *text,
               int mode, bool optional)
{
    struct file_action *a;

    if (files == NULL)
        return;
    assert(files->n < PG_FILES_MAX);
    a = &files->actions[files->n];
    a->kind = kind;
    a->mode = mode;
    a->optional = optional;
    a->path = strdup(path);
    a->other = other != NULL ? strdup(other) : NULL;
    a->text = text != NULL ? strdup(text) : NULL;
    files->n++;
    if (a->path == NULL || (other != NULL && a->other == NULL) || (text != NULL && a->text == NULL)) {
        files->failed = true;
        files->job.err = ERR_NOMEM;
    }
}

void files_add_call(struct files *files, file_call call, const char *path, const char *other, const char *text)
{
    files_add(files, FILE_CALL, path, other, text, 0600, false);
    if (files != NULL)
        files->actions[files->n - 1].call = call;
}

void files_add_in(struct files *files, const struct pg *pg, enum file_kind kind, const char *name)
{
    char path[PG_PATH_LEN];

    files_add(files, kind, path_join(path, pg->data_dir, name), NULL, NULL, 0600, false);
}

void files_add_delete(struct files *files, const struct pg *pg, enum neighbour_kind kind, enum deletion_proof proof,
                      bool optional)
{
    char path[PG_PATH_LEN];

    if (files == NULL)
        return;
    if (kind == NEIGHBOUR_DATA)
        trace_event(pg->cfg.trace, "data.discard", "\"order\":%d", (int)pg->op.order.kind);
    files_add(files, FILE_DELETE, neighbour_path(path, pg->data_dir, kind), pg->data_dir, sure_marker(pg), 0, optional);
    files->actions[files->n - 1].proof = proof;
}

void files_add_move(struct files *files, const struct pg *pg, enum file_kind kind, enum neighbour_kind to,
                    bool optional)
{
    char path[PG_PATH_LEN];

    trace_event(pg->cfg.trace, "data.move", "\"order\":%d", (int)pg->op.order.kind);
    files_add(files, kind, pg->data_dir, neighbour_path(path, pg->data_dir, to), NULL, 0, optional);
}

const char *sure_marker(const struct pg *pg)
{
    return pg->marker2[0] != '\0' ? pg->marker2 : pg->marker;
}

void files_add_markers(struct files *files, const struct pg *pg, enum file_kind kind, const char *other,
                       const char *text)
{
    bool second = pg->marker2[0] != '\0';

    files_add(files, kind, pg->marker, other, text, 0600, second);
    if (second)
        files_add(files, kind, pg->marker2, other, text, 0600, false);
}
