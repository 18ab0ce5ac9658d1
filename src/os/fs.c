/* Blocking helpers to read, write, sync and remove files and directories. */
#include "fs.h"

#include "group_access.h"
#include "pgquorum/base/scoped.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { TREE_DEPTH_MAX = 64 };

int file_failed(struct job *job, const char *what, const char *path)
{
    return job_error(job, errno == ENOSPC ? ERR_NOSPACE : ERR_IO, "cannot %s %s: %s", what, path, strerror(errno));
}

char *file_read(const char *path, size_t *ret_len)
{
    fd_auto fd = open(path, O_RDONLY | O_CLOEXEC);
    struct buf text = {.max = FILE_LEN_MAX - 1};
    char bytes[4096];
    ssize_t n = -1;
    int error;

    while (fd >= 0 && !text.failed) {
        n = read(fd, bytes, sizeof(bytes));
        if (n <= 0)
            break;
        buf_append(&text, bytes, (size_t)n);
    }
    error = n < 0 ? errno : EFBIG;
    buf_u8(&text, 0);
    if (n < 0 || text.failed) {
        buf_close(&text);
        errno = error;
        return NULL;
    }
    if (ret_len != NULL)
        *ret_len = text.len - 1;
    return (char *)text.bytes;
}

bool stream_read(FILE *file, size_t max, struct buf *ret)
{
    char bytes[4096];
    size_t n;

    buf_init(ret, max);
    for (;;) {
        n = fread(bytes, 1, sizeof(bytes), file);
        if (n == 0)
            break;
        buf_append(ret, bytes, n);
    }
    return ferror(file) == 0 && !ret->failed;
}

int write_all(int fd, const void *bytes, size_t len)
{
    const char *text = bytes;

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

bool same_file(const char *a, const char *b)
{
    struct stat first, second;

    return stat(a, &first) == 0 && stat(b, &second) == 0 && first.st_dev == second.st_dev &&
           first.st_ino == second.st_ino;
}

bool write_synced(const char *path, const void *bytes, size_t len)
{
    fd_auto fd = group_access_open(path, O_WRONLY | O_TRUNC);

    return fd >= 0 && write_all(fd, bytes, len) == 0 && fsync(fd) == 0;
}

bool file_read_at(const char *path, off_t offset, void *ret, size_t len)
{
    fd_auto fd = open(path, O_RDONLY | O_CLOEXEC);

    return fd >= 0 && pread(fd, ret, len, offset) == (ssize_t)len;
}

bool file_copy(const char *from, const char *to, int flags)
{
    struct stat file;
    off_t done = 0;
    fd_auto in = open(from, O_RDONLY | O_CLOEXEC);
    fd_auto out = in >= 0 && fstat(in, &file) == 0 ? open(to, O_WRONLY | O_CREAT | O_CLOEXEC | flags, 0600) : -1;
    bool ok = out >= 0;

    while (ok && done < file.st_size)
        ok = sendfile(out, in, &done, (size_t)(file.st_size - done)) > 0;
    return ok && fchmod(out, file.st_mode & ACCESSPERMS) == 0 &&
           futimens(out, (struct timespec[]){file.st_atim, file.st_mtim}) == 0 && fsync(out) == 0;
}

bool directory_synced(const char *path)
{
    fd_auto fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    return fd >= 0 && fsync(fd) == 0;
}

int sync_parent(const char *path)
{
    const char *slash = strrchr(path, '/');
    char parent[PATH_MAX];

    if (slash == NULL)
        return 0;
    snprintf(parent, sizeof(parent), "%.*s", (int)(slash + 1 - path), path);
    return directory_synced(parent) ? 0 : errno;
}

mode_t final_mode(const char *path, int mode)
{
    return (mode & FILE_SECRET) != 0 ? (mode_t)(mode & ~FILE_SECRET) : group_access_mode(path, (mode_t)mode);
}

int write_atomically(struct job *job, const char *path, const char *text, int mode, bool sync)
{
    char temporary[PG_PATH_LEN + 16];
    int fd, rv = 0;

    snprintf(temporary, sizeof(temporary), "%s.tmp", path);
    (void)unlink(temporary);
    fd = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode != 0 ? 0600 : 0666);
    if (fd < 0)
        return file_failed(job, "create", temporary);
    if ((mode != 0 && fchmod(fd, final_mode(path, mode)) != 0) || write_all(fd, text, strlen(text)) != 0 ||
        (sync && fsync(fd) != 0))
        rv = file_failed(job, "write", temporary);
    close(fd);
    if (rv == 0 && rename(temporary, path) != 0)
        rv = file_failed(job, "rename", temporary);
    if (rv != 0)
        (void)unlink(temporary);
    else if (sync && sync_parent(path) == EIO) /* some file systems and permissions allow no fsync of a directory */
        rv = file_failed(job, "sync the directory of", path);
    return rv;
}

/* Follows links to a regular file, or to where one may be created. False if `path` is no such link. */
static bool find_link_target(const char *path, char ret[PG_PATH_LEN])
{
    char link[PG_PATH_LEN], directory[PG_PATH_LEN];
    struct stat st;

    snprintf(ret, PG_PATH_LEN, "%s", path);
    for (unsigned followed = 0; followed < MAXSYMLINKS; followed++) {
        ssize_t len = readlink(ret, link, sizeof(link) - 1);

        memcpy(directory, ret, strlen(ret) + 1);
        if (len < 0) {
            return followed > 0 && (stat(ret, &st) != 0 || S_ISREG(st.st_mode)) &&
                   access(dirname(directory), W_OK) == 0;
        }
        link[len] = '\0';
        if (path_join(ret, link[0] == '/' ? "" : dirname(directory), link)[0] == '\0')
            return false;
    }
    return false;
}

int write_through_link(struct job *job, const char *path, const char *text, int mode, bool sync)
{
    char target[PG_PATH_LEN];

    if (!find_link_target(path, target))
        return write_atomically(job, path, text, mode, sync);
    return write_atomically(job, target, text, mode != 0 ? (int)final_mode(path, mode) | FILE_SECRET : 0, sync);
}

void real_path(const char *path, char ret[PG_PATH_LEN])
{
    text_auto *real = realpath(path, NULL);

    if (real != NULL && strlen(real) < PG_PATH_LEN)
        memcpy(ret, real, strlen(real) + 1);
    else if (ret != path)
        memcpy(ret, path, strlen(path) + 1);
}

char *path_join(char ret[PG_PATH_LEN], const char *directory, const char *name)
{
    if (snprintf(ret, PG_PATH_LEN, "%s%s%s", directory, directory[0] != '\0' ? "/" : "", name) >= PG_PATH_LEN)
        ret[0] = '\0';
    return ret;
}

bool has_file(const char *directory, const char *name)
{
    char path[PG_PATH_LEN];

    return access(path_join(path, directory, name), F_OK) == 0;
}

bool disk_has_room(const char *path, uint64_t bytes)
{
    struct statvfs disk;

    return statvfs(path, &disk) != 0 || disk.f_blocks == 0 || bytes <= (uint64_t)disk.f_bavail * disk.f_frsize;
}

/* Whether the path is a boundary that rename(2) cannot cross. Two tests are needed: a bind mount has the device of its
 * parent, and a Btrfs subvolume has its own device but is no mount. */
bool is_mount_point(const char *path)
{
    struct statx own, parent;
    char above[PG_PATH_LEN];

    if (statx(AT_FDCWD, path, AT_SYMLINK_NOFOLLOW, STATX_TYPE, &own) != 0)
        return false;
    if ((own.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0)
        return true;
    return S_ISDIR(own.stx_mode) && statx(AT_FDCWD, path_join(above, path, ".."), 0, STATX_TYPE, &parent) == 0 &&
           (own.stx_dev_major != parent.stx_dev_major || own.stx_dev_minor != parent.stx_dev_minor);
}

bool can_exchange(const char *prefix)
{
    char paths[2][PG_PATH_LEN + 16];
    bool ok = true;
    int error;

    for (int i = 0; i < 2; i++) {
        snprintf(paths[i], sizeof(paths[i]), "%.*s.trial%c", PG_PATH_LEN, prefix, '0' + i);
        ok = ok && (mkdir(paths[i], 0700) == 0 || errno == EEXIST);
    }
    ok = ok && renameat2(AT_FDCWD, paths[0], AT_FDCWD, paths[1], RENAME_EXCHANGE) == 0;
    error = errno;
    (void)rmdir(paths[0]);
    (void)rmdir(paths[1]);
    errno = error;
    return ok;
}

const char *directory_next(DIR *dir)
{
    if (dir == NULL)
        return NULL;
    for (const struct dirent *entry = readdir(dir); entry != NULL; entry = readdir(dir)) {
        if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0)
            return entry->d_name;
    }
    return NULL;
}

int directory_empty(const char *path)
{
    dir_auto *dir = opendir(path);

    if (dir == NULL)
        return errno == ENOENT ? 1 : -1;
    for (const char *name = directory_next(dir); name != NULL; name = directory_next(dir)) {
        if (strcmp(name, "lost+found") != 0)
            return 0;
    }
    return 1;
}

static int tree_clear(struct job *job, const char *path, bool links, unsigned depth);

/* Removes one entry. With `follow`, the directory behind a symbolic link is emptied first: the WAL or a tablespace
 * there belongs to the data directory that is being removed. */
static int tree_remove(struct job *job, const char *path, bool links, unsigned depth, bool follow)
{
    struct stat st;
    char target[PATH_MAX];

    if (lstat(path, &st) != 0)
        return errno == ENOENT ? 0 : file_failed(job, "inspect", path);
    if (follow && S_ISLNK(st.st_mode) && realpath(path, target) != NULL && stat(target, &st) == 0 &&
        S_ISDIR(st.st_mode)) {
        if (tree_clear(job, target, links, depth + 1) != 0)
            return job->err;
        (void)directory_synced(target); /* on another disk: without the link nobody would know whose it is */
        lstat(path, &st);
    }
    if (S_ISDIR(st.st_mode)) {
        if (rmdir(path) == 0) /* needs no access to an empty directory, such as lost+found */
            return 0;
        if (tree_clear(job, path, links, depth + 1) != 0)
            return job->err;
        return rmdir(path) == 0 ? 0 : file_failed(job, "remove", path);
    }
    return unlink(path) == 0 ? 0 : file_failed(job, "remove", path);
}

/* With `links`, what symbolic links lead to is cleared too: pg_wal at the top and the entries of pg_tblspc, nothing
 * else. An operator's link to an archive or a backup is only a link. */
static int tree_clear(struct job *job, const char *path, bool links, unsigned depth)
{
    dir_auto *dir = NULL;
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
    while (rv == 0) {
        const char *entry = directory_next(dir);
        char child[PATH_MAX];

        if (entry == NULL)
            break;
        if (snprintf(child, sizeof(child), "%s/%s", path, entry) >= (int)sizeof(child)) {
            errno = ENAMETOOLONG;
            return file_failed(job, "remove", path);
        }
        rv =
            tree_remove(job, child, links, depth, tablespaces || (links && depth == 0 && strcmp(entry, "pg_wal") == 0));
    }
    return rv;
}

int directory_clear(struct job *job, const char *path, bool links)
{
    return tree_clear(job, path, links, 0);
}

int directory_unlink(struct job *job, const char *path)
{
    if (directory_clear(job, path, false) != 0)
        return job->err;
    return rmdir(path) == 0 || errno == ENOENT ? 0 : file_failed(job, "remove", path);
}

int file_unlink(struct job *job, const char *path)
{
    return unlink(path) == 0 || errno == ENOENT ? 0 : file_failed(job, "remove", path);
}
