#include "tree.h"

#include "pgdata/files/neighbours.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/text.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { PAGE_LEN = 8192, PAGE_HEADER_LEN = 24 };

/* These describe the old server or its past. A converted standby has the primary's pg_control, so with its old record
 * of provenance it would pass for one that was promoted by hand. */
static const char *const left_behind[] = {
    "autoprewarm.blocks", "backup_label",        "backup_label.old",   "backup_manifest", "current_logfiles",
    "lost+found",         "pg_upgrade_output.d", "postmaster.opts",    "postmaster.pid",  "tablespace_map",
    "tablespace_map.old", KEPT_INHERITANCE_FILE, KEPT_PROVENANCE_FILE, KEPT_STARTS_FILE,  NULL};

static bool begins_with_one_of(const char *path, const char *const *names)
{
    size_t len = strcspn(path, "/");

    while (*names != NULL && (strlen(*names) != len || strncmp(path, *names, len) != 0))
        names++;
    return *names != NULL;
}

bool tree_is_tablespace(const char *path)
{
    return starts_with(path, "pg_tblspc/") && strchr(strchr(path, '/') + 1, '/') == NULL;
}

bool tree_is_postgres(const char *path)
{
    return begins_with_one_of(path, postgres_entries) && strstr(path, "/.") == NULL && strstr(path, "//") == NULL;
}

bool tree_is_carried(const char *path)
{
    return !begins_with_one_of(path, postgres_entries) && !begins_with_one_of(path, left_behind);
}

/* ---- walking ---- */

struct walk {
    struct job *job;
    const char *root;
    char version[32]; /* how its directories in tablespaces begin */
    tree_visitor *visit;
    void *ctx;
};

static int walk_directory(const struct walk *w, const char *directory)
{
    char full[PG_PATH_LEN], path[PG_PATH_LEN];
    dir_auto *dir = opendir(path_join(full, w->root, directory));
    const char *name;
    struct stat st;

    if (dir == NULL)
        return file_failed(w->job, "open", full);
    while (w->job->err == 0) {
        errno = 0; /* only errno tells a failed read from the directory's end */
        name = directory_next(dir);
        if (name == NULL)
            break;
        if (tree_is_tablespace(directory) && !starts_with(name, w->version))
            continue;
        if (path_join(path, directory, name)[0] == '\0' ||
            fstatat(dirfd(dir), name, &st, tree_is_tablespace(path) ? 0 : AT_SYMLINK_NOFOLLOW) != 0) {
            if (errno != ENOENT || tree_is_postgres(path)) /* others, such as logs, may come and go */
                file_failed(w->job, "inspect a file in", full);
        } else if (w->visit(w->ctx, path, &st) == 0 && S_ISDIR(st.st_mode)) {
            walk_directory(w, path);
        }
    }
    if (w->job->err == 0 && errno != 0)
        file_failed(w->job, "read", full);
    return w->job->err;
}

int tree_walk(struct job *job, const char *data_dir, tree_visitor *visit, void *ctx)
{
    struct walk w = {.job = job, .root = data_dir, .visit = visit, .ctx = ctx};

    snprintf(w.version, sizeof(w.version), "PG_%u_", data_major(data_dir));
    return walk_directory(&w, "");
}

/* ---- relations ---- */

/* A page has contents if it has an LSN, or tuples that were written under wal_level = minimal. -1 with errno. */
static off_t used_length(int fd, off_t size)
{
    struct {
        uint64_t lsn;
        uint16_t checksum, flags, lower, upper;
    } page;
    off_t end;

    for (end = size - size % PAGE_LEN; end > 0; end -= PAGE_LEN) {
        if (pread(fd, &page, sizeof(page), end - PAGE_LEN) != (ssize_t)sizeof(page))
            return -1;
        if (page.lsn != 0 || page.lower > PAGE_HEADER_LEN)
            break;
    }
    return end;
}

bool tree_relation_length(const char *first_segment, uint64_t *ret)
{
    char path[PG_PATH_LEN + 16];
    off_t before = 0;

    *ret = 0;
    for (unsigned segment = 0;; segment++) {
        off_t size, used;
        fd_auto fd = -1;

        snprintf(path, sizeof(path), "%s.%u", first_segment, segment);
        fd = open(segment == 0 ? first_segment : path, O_RDONLY | O_CLOEXEC);
        if (fd < 0)
            return segment > 0 && errno == ENOENT;
        size = lseek(fd, 0, SEEK_END);
        used = size >= 0 ? used_length(fd, size) : -1;
        if (used < 0)
            return false;
        if (used > 0)
            *ret = (uint64_t)(before + used);
        before += size;
    }
}

static int prefetch_entry(void *data_dir, const char *path, const struct stat *st)
{
    const char *name = basename(path);
    char full[PG_PATH_LEN];

    if (!starts_with(path, "base") && !starts_with(path, "pg_tblspc"))
        return TREE_SKIP;
    if (S_ISREG(st->st_mode) && name[strspn(name, "0123456789")] == '\0')
        (void)tree_relation_length(path_join(full, data_dir, path), &(uint64_t){0});
    return 0;
}

static void *prefetch(void *data_dir)
{
    (void)tree_walk(&(struct job){0}, data_dir, prefetch_entry, data_dir);
    return NULL;
}

void tree_prefetch(const char *data_dir)
{
    pthread_t thread;

    (void)pthread_create(&thread, NULL, prefetch, (void *)(uintptr_t)data_dir);
}

/* ---- what others keep in the data directory ---- */

struct carry {
    struct job *job;
    const char *from, *to;
};

/* The kernel allows no hard link to another user's file, such as a key that belongs to root. Its copy is private. */
static bool duplicate(const char *from, const char *to, const struct stat *st)
{
    char target[PG_PATH_LEN] = "";

    if (S_ISDIR(st->st_mode))
        return mkdir(to, (st->st_mode & ACCESSPERMS) | S_IRWXU) == 0;
    if (S_ISLNK(st->st_mode))
        return readlink(from, target, sizeof(target) - 1) > 0 && symlink(target, to) == 0;
    return !S_ISREG(st->st_mode) || link(from, to) == 0 ||
           (errno == EPERM && file_copy(from, to, O_EXCL) && chmod(to, st->st_mode & S_IRWXU) == 0);
}

static int carry_entry(void *ctx, const char *path, const struct stat *st)
{
    const struct carry *c = ctx;
    char from[PG_PATH_LEN], to[PG_PATH_LEN];

    if (!tree_is_carried(path))
        return TREE_SKIP;
    if (duplicate(path_join(from, c->from, path), path_join(to, c->to, path), st) || errno == EEXIST ||
        (errno == ENOENT && !has_file(c->from, path)))
        return 0;
    return file_failed(c->job, "give the new data directory", from);
}

int tree_carry(struct job *job, const char *from, const char *to)
{
    return tree_walk(job, from, carry_entry, &(struct carry){job, from, to});
}
