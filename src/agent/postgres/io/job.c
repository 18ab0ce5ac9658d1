/* Work in the thread pool, and lists of file actions: what has to happen in the data directory is
 * put together on the loop as plain data and carried out there, where a slow disk hurts nobody. */

#include "agent/postgres/conf/conf_judge.h"
#include "group_access.h"
#include "agent/postgres/pg_internal.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { FILE_LEN_MAX = 4 << 20, TREE_DEPTH_MAX = 64 };

void *job_new(size_t size, void (*run)(struct job *job))
{
    struct job *job = calloc(1, size);

    assert(size >= sizeof(*job));
    if (job != NULL)
        job->run = run;
    return job;
}

static void job_free(struct job *job)
{
    if (job->close != NULL)
        job->close(job);
    free(job);
}

static void work_cb(uv_work_t *req)
{
    struct job *job = req->data;

    job->run(job);
}

static void after_cb(uv_work_t *req, int status)
{
    struct job *job = req->data;
    struct pg *pg = job->pg;

    if (status != 0) {
        job->err = ERR_CANCELED;
        errmsg_set(job->errmsg, "%s", uv_strerror(status));
    }
    pg->open_handles--;
    if (job->in_turn) { /* the next one may begin */
        assert(pg->jobs == job);
        pg->jobs = job->next;
        if (pg->jobs != NULL)
            uv_queue_work(pg->loop, &pg->jobs->req, work_cb, after_cb);
    }
    job->done(pg, job);
    job_free(job);
    pg_kick(pg);
}

int job_submit(struct pg *pg, struct job *job, void (*done)(struct pg *pg, struct job *job))
{
    struct job **last = &pg->jobs;

    assert(job != NULL);
    job->pg = pg;
    job->done = done;
    job->req.data = job;
    pg->open_handles++;
    if (job->in_turn) {
        while (*last != NULL)
            last = &(*last)->next;
        *last = job;
    }
    if (!job->in_turn || pg->jobs == job)
        uv_queue_work(pg->loop, &job->req, work_cb, after_cb); /* fails for a NULL callback only */
    return 0;
}

/* ---- file actions: all below runs in the pool ---- */

int file_failed(struct job *job, const char *what, const char *path)
{
    job->err = errno == ENOSPC ? ERR_NOSPACE : ERR_IO;
    errmsg_set(job->errmsg, "cannot %s %s: %s", what, path, strerror(errno));
    return job->err;
}

char *file_read(const char *path, size_t *ret_len)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC), saved;
    char *text = NULL;
    size_t len = 0, cap = 0;

    if (fd < 0)
        return NULL;
    for (;;) {
        ssize_t n;

        if (len + 1 >= cap) {
            char *grown;

            cap = cap == 0 ? 16384 : cap * 2;
            grown = cap > FILE_LEN_MAX ? NULL : realloc(text, cap);
            if (grown == NULL) {
                errno = EFBIG;
                goto err;
            }
            text = grown;
        }
        n = read(fd, text + len, cap - len - 1);
        if (n < 0)
            goto err;
        if (n == 0)
            break;
        len += (size_t)n;
    }
    close(fd);
    text[len] = '\0';
    *ret_len = len;
    return text;
err:
    saved = errno;
    free(text);
    close(fd);
    errno = saved;
    return NULL;
}

bool file_head(const char *path, char *ret, size_t len)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    ssize_t n = fd >= 0 ? read(fd, ret, len - 1) : -1;

    if (fd >= 0)
        close(fd);
    ret[n > 0 ? n : 0] = '\0';
    return n >= 0;
}

static int write_all(int fd, const char *text, size_t len)
{
    while (len > 0) {
        ssize_t n = write(fd, text, len);

        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0)
            return -1;
        text += n;
        len -= (size_t)n;
    }
    return 0;
}

bool directory_synced(const char *path)
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool ok = fd >= 0 && fsync(fd) == 0;
    int err = errno;

    if (fd >= 0)
        close(fd);
    errno = err;
    return ok;
}

static void sync_parent(const char *path)
{
    char dir[PG_PATH_LEN];
    char *slash;

    snprintf(dir, sizeof(dir), "%s", path);
    slash = strrchr(dir, '/');
    if (slash == NULL)
        return;
    slash[slash == dir ? 1 : 0] = '\0';
    (void)directory_synced(dir);
}

static mode_t final_mode(const char *path, int mode)
{
    return (mode & FILE_SECRET) != 0 ? (mode_t)(mode & ~FILE_SECRET) : group_access_mode(path, (mode_t)mode);
}

int write_atomically(struct job *job, const char *path, const char *text, int mode, bool sync)
{
    char temporary[PG_PATH_LEN + 16];
    int fd;

    snprintf(temporary, sizeof(temporary), "%s.tmp", path);
    (void)unlink(temporary);
    fd = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode != 0 ? 0600 : 0666);
    if (fd < 0)
        return file_failed(job, "create", temporary);
    if ((mode != 0 && fchmod(fd, final_mode(path, mode)) != 0) || write_all(fd, text, strlen(text)) != 0 ||
        (sync && fsync(fd) != 0)) {
        int rv = file_failed(job, "write", temporary);

        close(fd);
        (void)unlink(temporary);
        return rv;
    }
    close(fd);
    if (rename(temporary, path) != 0) {
        int rv = file_failed(job, "rename", temporary);

        (void)unlink(temporary);
        return rv;
    }
    if (sync)
        sync_parent(path);
    return 0;
}

static int do_write(struct files *files, const struct file_action *a, bool sync)
{
    size_t len;
    char *old = file_read(a->path, &len);
    struct stat st;
    bool same =
        old != NULL && strlen(a->text) == len && memcmp(old, a->text, len) == 0 &&
        (a->mode == 0 || (stat(a->path, &st) == 0 && (st.st_mode & 0777) == final_mode(a->path, a->mode)));

    free(old);
    if (same && !sync)
        return 0;
    files->changed = true;
    return write_atomically(&files->job, a->path, a->text, a->mode, sync);
}

static int do_conf(struct files *files, const struct file_action *a)
{
    struct file_action accepted = *a;
    struct buf text;
    int rv;

    if (files->judge == NULL)
        return do_write(files, a, false);
    buf_init(&text, FILE_LEN_MAX);
    rv = conf_judge_parameters(files->judge, &files->job, a->path, a->text, &text);
    accepted.text = (char *)(uintptr_t)buf_cstr(&text);
    if (rv == 0)
        rv = do_write(files, &accepted, false);
    buf_close(&text);
    return rv;
}

static int do_ensure(struct files *files, const struct file_action *a, int flags)
{
    struct stat st;
    int fd;

    if (a->text != NULL && (stat(a->path, &st) != 0 ? errno == ENOENT : st.st_size == 0))
        return write_atomically(&files->job, a->path, a->text, a->mode, false);
    fd = group_access_open(a->path, O_WRONLY | flags);
    if (fd < 0)
        return file_failed(&files->job, "create", a->path);
    close(fd);
    return 0;
}

static bool generated(const char *text)
{
    return strncmp(text, "# This file is generated by pgquorum", 36) == 0;
}

/* The operator's own postgresql.conf is moved away once; a generated one is not worth keeping. */
static int do_original(struct files *files, const struct file_action *a)
{
    struct stat st;
    size_t len;
    char *text;
    bool keep;

    if (stat(a->other, &st) == 0)
        return 0;
    text = file_read(a->path, &len);
    keep = text != NULL && !generated(text);
    free(text);
    files->changed = true;
    if (keep && rename(a->path, a->other) != 0)
        return file_failed(&files->job, "rename", a->path);
    if (!keep) {
        struct file_action empty = {.path = a->other};

        return do_ensure(files, &empty, 0);
    }
    return 0;
}

static int do_auto(struct files *files, const struct file_action *a)
{
    struct buf out;
    size_t len;
    char *text = file_read(a->path, &len);
    int rv = 0;

    if (text == NULL)
        return 0; /* none yet: initdb makes it */
    buf_init(&out, FILE_LEN_MAX);
    if (pgconf_filter_auto(text, a->text, &out) && !out.failed) {
        files->changed = true;
        rv = write_atomically(&files->job, a->path, buf_cstr(&out), 0600, false);
    }
    buf_close(&out);
    free(text);
    return rv;
}

static int do_append(struct files *files, const struct file_action *a)
{
    size_t len;
    char *text = file_read(a->path, &len);
    bool there = text != NULL && strstr(text, a->text) != NULL;
    int fd, rv = 0;

    free(text);
    if (there)
        return 0;
    fd = group_access_open(a->path, O_WRONLY | O_APPEND);
    if (fd < 0 || write_all(fd, a->text, strlen(a->text)) != 0)
        rv = file_failed(&files->job, "append to", a->path);
    if (fd >= 0)
        close(fd);
    files->changed = true;
    return rv;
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

static int tree_clear(struct job *job, const char *path, bool links, unsigned depth);

/* One entry, with what a link leads to when that is a directory (WAL directory, tablespaces): the
 * data there belongs to the directory that is removed. */
static int tree_remove(struct job *job, const char *path, bool links, unsigned depth, bool follow)
{
    struct stat st;
    char target[PATH_MAX];

    if (lstat(path, &st) != 0)
        return errno == ENOENT ? 0 : file_failed(job, "look at", path);
    if (follow && S_ISLNK(st.st_mode) && realpath(path, target) != NULL && stat(target, &st) == 0 &&
        S_ISDIR(st.st_mode)) {
        int rv = tree_clear(job, target, links, depth + 1);

        if (rv != 0)
            return rv;
        (void)directory_synced(target); /* on another disk: without the link nobody would know whose it is */
        lstat(path, &st);
    }
    if (S_ISDIR(st.st_mode)) {
        int rv;

        if (rmdir(path) == 0) /* needs no access to an empty directory, such as lost+found */
            return 0;
        rv = tree_clear(job, path, links, depth + 1);
        if (rv != 0)
            return rv;
        return rmdir(path) == 0 ? 0 : file_failed(job, "remove", path);
    }
    return unlink(path) == 0 ? 0 : file_failed(job, "remove", path);
}

/* With `links`, what they lead to is cleared too: pg_wal at the top and the entries of pg_tblspc, nothing else. An
 * operator's link to an archive or a backup is only a link. */
static int tree_clear(struct job *job, const char *path, bool links, unsigned depth)
{
    DIR *dir;
    struct dirent *entry;
    const char *name = strrchr(path, '/');
    bool tablespaces = links && depth == 1 && name != NULL && strcmp(name, "/pg_tblspc") == 0;
    int rv = 0;

    if (depth > TREE_DEPTH_MAX) {
        errno = ELOOP;
        return file_failed(job, "remove", path);
    }
    dir = opendir(path);
    if (dir == NULL)
        return errno == ENOENT ? 0 : file_failed(job, "open", path);
    while (rv == 0 && (entry = readdir(dir)) != NULL) {
        char child[PATH_MAX];

        if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0)
            continue;
        if (snprintf(child, sizeof(child), "%s/%s", path, entry->d_name) >= (int)sizeof(child)) {
            errno = ENAMETOOLONG;
            rv = file_failed(job, "remove", path);
        } else {
            rv = tree_remove(job, child, links, depth,
                             tablespaces || (links && depth == 0 && strcmp(entry->d_name, "pg_wal") == 0));
        }
    }
    closedir(dir);
    return rv;
}

int directory_clear(struct job *job, const char *path)
{
    return tree_clear(job, path, false, 0);
}

/* WAL or tablespaces outside: they cannot be renamed along with the directory. */
static bool has_links(const char *path)
{
    char inside[PG_PATH_LEN + 16];
    struct dirent *entry;
    struct stat st;
    bool found = false;
    DIR *dir;

    if (lstat(path, &st) == 0 && S_ISLNK(st.st_mode))
        return true; /* the directory itself: a new one would be made on another disk */
    snprintf(inside, sizeof(inside), "%s/pg_wal", path);
    if (lstat(inside, &st) == 0 && S_ISLNK(st.st_mode))
        return true;
    snprintf(inside, sizeof(inside), "%s/pg_tblspc", path);
    dir = opendir(inside);
    if (dir == NULL)
        return false;
    while ((entry = readdir(dir)) != NULL)
        found = found || entry->d_name[0] != '.';
    closedir(dir);
    return found;
}

static int do_rename(struct files *files, const struct file_action *a)
{
    struct stat st;

    if (lstat(a->path, &st) != 0)
        return errno == ENOENT ? 0 : file_failed(&files->job, "look at", a->path);
    if (tree_clear(&files->job, a->other, false, 0) != 0)
        return files->job.err;
    (void)rmdir(a->other);
    if (rename(a->path, a->other) != 0)
        return file_failed(&files->job, "rename", a->path);
    return 0;
}

/* PostgreSQL respects the lock of a socket for as long as there is a process of that number, dead or another one. The lock
 * file of the data directory names port and directory of the socket in its lines 4 and 5. */
static void drop_socket_lock(const char *lock_file)
{
    char path[PG_PATH_LEN], directory[PG_PATH_LEN] = "", *lock, *text = file_read(lock_file, &(size_t){0});
    int pid = 0, port = 0;

    if (text != NULL && sscanf(text, "%d\n%*[^\n]\n%*[^\n]\n%d\n%1000[^\n]", &pid, &port, directory) == 3 &&
        directory[0] == '/') {
        snprintf(path, sizeof(path), "%.1000s/.s.PGSQL.%d.lock", directory, port);
        lock = file_read(path, &(size_t){0});
        if (lock != NULL && atoi(lock) == pid)
            (void)unlink(path); /* else PostgreSQL says why it does not start */
        free(lock);
    }
    free(text);
}

static int do_no_server(struct files *files, const struct file_action *a)
{
    char path[PG_PATH_LEN + 32];
    uint64_t ticks;
    bool stale;
    int pid = server_in(a->path, &ticks, &stale);

    if (pid != 0) {
        files->job.err = ERR_EXISTS;
        errmsg_set(files->job.errmsg, "a PostgreSQL that was started by hand runs in %s (pid %d): nothing was changed, it is "
                                      "looked at again", a->path, pid);
        return ERR_EXISTS;
    }
    snprintf(path, sizeof(path), "%s/postmaster.pid", a->path);
    if (stale)
        drop_socket_lock(path);
    if (stale && unlink(path) != 0 && errno != ENOENT)
        return file_failed(&files->job, "remove", path);
    return 0;
}

static int do_claim(struct files *files, const struct file_action *a)
{
    char text[CLAIM_LEN];

    if (files->waldir[0] != '\0')
        (void)mkdir(files->waldir, 0700); /* else the copy makes it, or says what is wrong */
    claim_write(a->text, a->other, files->waldir, text);
    return write_atomically(&files->job, a->path, text, a->mode, true);
}

static int do_clear_wal(struct files *files, const struct file_action *a)
{
    size_t len;
    char *marker = files->waldir[0] != '\0' ? file_read(a->path, &len) : NULL;
    bool ours = marker != NULL && claim_has_wal(marker, files->waldir);

    free(marker);
    if (!ours)
        return 0;
    if (tree_clear(&files->job, files->waldir, false, 0) != 0)
        return files->job.err;
    (void)directory_synced(files->waldir); /* before the marker forgets it */
    return 0;
}

/* initdb and pg_basebackup refuse a directory with lost+found. An empty one can go, since fsck creates it when needed. */
static int do_no_lost_found(struct files *files, const struct file_action *a)
{
    char path[PG_PATH_LEN + 16];

    snprintf(path, sizeof(path), "%s/lost+found", a->path);
    return rmdir(path) == 0 || errno == ENOENT ? 0 : file_failed(&files->job, "remove", path);
}

static int do_expect(struct files *files, const struct file_action *a)
{
    int empty = directory_empty(a->path);
    char *marker;
    size_t len;
    bool ours;

    if (empty < 0)
        return file_failed(&files->job, "read", a->path);
    if (empty > 0)
        return 0;
    marker = a->kind == FILE_EXPECT_CLAIMED ? file_read(a->other, &len) : NULL;
    ours = a->kind == FILE_EXPECT_CLAIMED && (marker == NULL || claim_fits(marker, a->path, false));
    free(marker);
    if (ours)
        return 0;
    files->job.err = ERR_EXISTS;
    errmsg_set(files->job.errmsg, "%s holds data that was not there before (mounted late?): nothing was changed, it is "
                                  "looked at again", a->path);
    return ERR_EXISTS;
}

static int do_action(struct files *files, const struct file_action *a)
{
    switch (a->kind) {
    case FILE_WRITE:
        return do_write(files, a, false);
    case FILE_CONF:
        return do_conf(files, a);
    case FILE_ACCESS:
        return files->judge == NULL || conf_judge_access(files->judge, a->other, a->path, a->text) ? do_write(files, a, false) : 0;
    case FILE_MARK:
        return do_write(files, a, true);
    case FILE_ENSURE:
        return do_ensure(files, a, 0);
    case FILE_TOUCH:
        return do_ensure(files, a, O_TRUNC);
    case FILE_REMOVE:
        if (unlink(a->path) != 0 && errno != ENOENT)
            return file_failed(&files->job, "remove", a->path);
        return 0;
    case FILE_UNMARK:
        if (unlink(a->path) != 0 && errno != ENOENT)
            return file_failed(&files->job, "remove", a->path);
        sync_parent(a->path);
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
    case FILE_CLEAR:
        return tree_clear(&files->job, a->path, true, 0);
    case FILE_CLEAR_WAL:
        return do_clear_wal(files, a);
    case FILE_RENAME:
        return do_rename(files, a);
    case FILE_ASIDE:
        return has_links(a->path) ? 0 : do_rename(files, a);
    case FILE_TORN_WAL:
        return timelines_drop_torn(&files->job, a->path);
    case FILE_REMOVE_TREE:
        if (tree_clear(&files->job, a->path, false, 0) != 0)
            return files->job.err;
        if (rmdir(a->path) != 0 && errno != ENOENT)
            return file_failed(&files->job, "remove", a->path);
        return 0;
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
    conf_judge_free(files->judge);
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

void files_add(struct files *files, enum file_kind kind, const char *path, const char *other,
               const char *text, int mode, bool optional)
{
    struct file_action *a = &files->actions[files->n];

    assert(files->n < PG_FILES_MAX);
    a->kind = kind;
    a->mode = mode;
    a->optional = optional;
    a->path = strdup(path);
    a->other = other != NULL ? strdup(other) : NULL;
    a->text = text != NULL ? strdup(text) : NULL;
    files->n++;
    if (a->path == NULL || (other != NULL && a->other == NULL) ||
        (text != NULL && a->text == NULL)) {
        files->failed = true;
        files->job.err = ERR_NOMEM;
    }
}

void files_add_data(struct files *files, const struct pg *pg, enum file_kind kind, const char *other, bool optional)
{
    trace_event(pg->cfg.trace, other != NULL ? "data.move" : "data.discard", "\"order\":%d", (int)pg->op.order.kind);
    files_add(files, kind, pg->data_dir, other, NULL, 0, optional);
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
