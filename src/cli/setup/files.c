/* Root writes into directories of the agent's user here, so nothing is changed through a symbolic link. */

#include "private.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <libgen.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { FILE_MAX = 4 << 20,
       GROUPS_MAX = 1024,
};

bool file_load(const char *path, struct buf *ret)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK), error;
    char bytes[4096];
    ssize_t n = 0;

    buf_init(ret, FILE_MAX);
    if (fd < 0)
        return false;
    while (!ret->failed && (n = read(fd, bytes, sizeof(bytes))) > 0)
        buf_append(ret, bytes, (size_t)n);
    error = ret->failed ? EFBIG : (n < 0 ? errno : 0);
    close(fd);
    errno = error;
    return error == 0;
}

bool file_load_as_account(const struct setup *s, const char *path, struct buf *ret)
{
    gid_t gid = getegid(), groups[GROUPS_MAX];
    int groups_nr, error;

    if (geteuid() != 0 || s->uid == 0)
        return file_load(path, ret);
    groups_nr = getgroups(GROUPS_MAX, groups);
    if (groups_nr >= 0 && initgroups(s->user, s->gid) == 0 && setegid(s->gid) == 0 && seteuid(s->uid) == 0) {
        error = file_load(path, ret) ? 0 : errno;
    } else {
        error = errno;
        buf_init(ret, FILE_MAX);
    }
    if (seteuid(0) != 0 || setegid(gid) != 0 || (groups_nr >= 0 && setgroups((size_t)groups_nr, groups) != 0))
        error = errno;
    errno = error;
    return error == 0;
}

int file_commit(const char *from, const char *to)
{
    char copy[PATH_MAX];
    int fd, error;

    if (rename(from, to) != 0)
        return errno;
    snprintf(copy, sizeof(copy), "%s", to);
    fd = open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return errno;
    error = fsync(fd) == 0 ? 0 : errno;
    close(fd);
    return error;
}

int file_store(const struct setup *s, const char *path, const char *text, mode_t mode)
{
    char temporary[PATH_MAX];
    int fd, error = 0;

    snprintf(temporary, sizeof(temporary), "%s.tmp", path);
    (void)unlink(temporary); /* of an interrupted run */
    fd = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0)
        return errno;
    errno = ENOSPC; /* a short write sets none */
    if (write(fd, text, strlen(text)) != (ssize_t)strlen(text) || (geteuid() == 0 && fchown(fd, s->uid, s->gid) != 0) ||
        fchmod(fd, mode) != 0 || fsync(fd) != 0)
        error = errno;
    close(fd);
    if (error == 0)
        error = file_commit(temporary, path);
    if (error != 0)
        (void)unlink(temporary);
    return error;
}

static bool hand_over(const struct setup *s, const char *path, bool to_account, mode_t mode)
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    bool ok;

    if (fd < 0)
        return errno == ENOTDIR || errno == ELOOP; /* the target of a link stays as its owner made it */
    ok = (!to_account || geteuid() != 0 || fchown(fd, s->uid, s->gid) == 0) && fchmod(fd, mode) == 0;
    close(fd);
    return ok;
}

int directory_make(struct setup *s, const char *path, bool private)
{
    char part[PATH_MAX];
    size_t len = 0;
    bool ok;

    do {
        len += 1 + strcspn(path + len + 1, "/");
        snprintf(part, sizeof(part), "%.*s", (int)len, path);
        ok = mkdir(part, 0755) == 0 ? hand_over(s, part, private, 0755) : errno == EEXIST;
    } while (ok && path[len] != '\0');
    if (ok && private && directory_unused(path))
        ok = hand_over(s, path, true, 0700);
    if (ok)
        return 0;
    return setup_fail(s, SETUP_FAILED, "cannot create %s: %s%s", part, strerror(errno),
                      geteuid() != 0 ? "; run this command as root" : "");
}

bool same_directory(const char *a, const char *b)
{
    char real_a[PATH_MAX], real_b[PATH_MAX];

    return realpath(a, real_a) != NULL && realpath(b, real_b) != NULL && strcmp(real_a, real_b) == 0;
}

bool directory_unused(const char *path)
{
    DIR *directory = opendir(path);
    const struct dirent *entry;
    bool empty = true;

    if (directory == NULL)
        return errno == ENOENT;
    while (empty && (entry = readdir(directory)) != NULL)
        empty = strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0;
    closedir(directory);
    return empty;
}
