/* Reads and writes files and creates directories for `init`, `join` and related commands. Files are replaced atomically
 * and durably. These commands often run as root in directories of the agent's user, so place_open resolves the paths,
 * and root follows none of that user's symbolic links (account.h). */

#include "account.h"
#include "cli/setup/setup.h"
#include "os/fs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/text.h"
#include "private.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { FILE_MAX = 4 << 20 };

int file_open(const struct setup *s, const char *path)
{
    char own[sizeof("/proc/self/fd/-2147483648")];
    place_auto place;

    if (!place_open(s, path, &place))
        return -1;
    snprintf(own, sizeof(own), "/proc/self/fd/%d", place.fd);
    return open(own, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
}

bool file_drain(int fd, struct buf *ret)
{
    int error = errno;
    char bytes[4096];
    ssize_t n = 0;

    buf_init(ret, FILE_MAX);
    if (fd >= 0) {
        while (!ret->failed) {
            n = read(fd, bytes, sizeof(bytes));
            if (n <= 0)
                break;
            buf_append(ret, bytes, (size_t)n);
        }
        error = ret->failed ? EFBIG : (n < 0 ? errno : 0);
        close(fd);
    }
    errno = error;
    return error == 0;
}

bool file_load(const struct setup *s, const char *path, struct buf *ret)
{
    return file_drain(file_open(s, path), ret);
}

bool file_load_as_account(const struct setup *s, const char *path, struct buf *ret)
{
    account_auto scope = {0};

    return file_drain(account_enter(s, &scope) ? open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK) : -1, ret);
}

static const char *last_name(const char *path)
{
    return strrchr(path, '/') + 1;
}

static bool parent_open(const struct setup *s, const char *path, struct place *ret)
{
    char parent[PATH_MAX];

    snprintf(parent, sizeof(parent), "%.*s", (int)(last_name(path) - path), path);
    return place_open(s, parent, ret);
}

static int commit_in(int directory, const char *from, const char *to)
{
    fd_auto fd = -1;

    if (renameat(directory, from, directory, to) != 0)
        return errno;
    fd = openat(directory, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    return fd >= 0 && fsync(fd) == 0 ? 0 : errno;
}

int file_commit(const struct setup *s, const char *from, const char *to)
{
    place_auto parent;

    return parent_open(s, to, &parent) ? commit_in(parent.fd, last_name(from), last_name(to)) : errno;
}

static int store_in(const struct setup *s, int directory, const char *name, const char *text, mode_t mode)
{
    char temporary[PATH_MAX];
    int fd, error = 0;

    snprintf(temporary, sizeof(temporary), "%s.tmp", name);
    (void)unlinkat(directory, temporary, 0); /* of an interrupted run */
    fd = openat(directory, temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0)
        return errno;
    errno = ENOSPC; /* a short write sets none */
    if (write(fd, text, strlen(text)) != (ssize_t)strlen(text) || (geteuid() == 0 && fchown(fd, s->uid, s->gid) != 0) ||
        fchmod(fd, mode) != 0 || fsync(fd) != 0)
        error = errno;
    close(fd);
    if (error == 0)
        error = commit_in(directory, temporary, name);
    if (error != 0)
        (void)unlinkat(directory, temporary, 0);
    return error;
}

int file_store(const struct setup *s, const char *path, const char *text, mode_t mode)
{
    place_auto parent;

    return parent_open(s, path, &parent) ? store_in(s, parent.fd, last_name(path), text, mode) : errno;
}

int write_outcome(struct setup *s, const char *path, int error)
{
    return error == 0 ? 0 : setup_fail(s, SETUP_FAILED, "cannot write %s: %s", path, strerror(error));
}

bool file_remove(const struct setup *s, const char *path)
{
    place_auto parent;

    return parent_open(s, path, &parent) && unlinkat(parent.fd, last_name(path), 0) == 0;
}

static bool is_empty(DIR *directory, const char *except)
{
    for (const char *name = directory_next(directory); name != NULL; name = directory_next(directory)) {
        if (except == NULL || !starts_with(name, except))
            return false;
    }
    return true;
}

/* Sets a directory's owner and mode, but only if it is empty: the owner of the parent could have swapped our new
 * directory for another one. */
static bool hand_over(const struct setup *s, int parent, const char *name, bool to_account, mode_t mode)
{
    int fd = openat(parent, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    dir_auto *directory = fd >= 0 ? fdopendir(fd) : NULL;

    if (fd < 0)
        return errno == ENOTDIR || errno == ELOOP; /* the target of a link stays as its owner made it */
    if (directory == NULL) {
        close(fd);
        return false;
    }
    return !is_empty(directory, NULL) ||
           ((!to_account || geteuid() != 0 || fchown(fd, s->uid, s->gid) == 0) && fchmod(fd, mode) == 0);
}

static bool make_one(const struct setup *s, const char *path, bool private, bool last)
{
    const char *name = last_name(path)[0] != '\0' ? last_name(path) : ".";
    place_auto parent;
    bool ok = parent_open(s, path, &parent);

    if (ok)
        ok = mkdirat(parent.fd, name, 0755) == 0 ? hand_over(s, parent.fd, name, private, 0755) : errno == EEXIST;
    if (ok && private && last)
        ok = hand_over(s, parent.fd, name, true, 0700);
    return ok;
}

const char *access_hint(const char *path)
{
    if (geteuid() != 0)
        return "; run this command as root";
    if (foreign_link_owner(path) == 0)
        return "";
    return "; the path has a symbolic link that root does not own, so the permissions of PostgreSQL's user apply";
}

/* On failure it sets errno, and `part` is the directory that could not be made. */
static bool make_all(const struct setup *s, const char *path, bool private, char part[PATH_MAX])
{
    size_t len = 0;
    bool ok;

    do {
        len += 1 + strcspn(path + len + 1, "/");
        snprintf(part, PATH_MAX, "%.*s", (int)len, path);
        ok = make_one(s, part, private, path[len] == '\0');
    } while (ok && path[len] != '\0');
    return ok;
}

int file_store_public(const struct setup *s, const char *path, const char *text)
{
    const struct setup root = {.uid = 0, .gid = 0};
    char directory[PATH_MAX], part[PATH_MAX];

    snprintf(directory, sizeof(directory), "%.*s", (int)(last_name(path) - path), path);
    if (make_all(s, directory, false, part)) {
        place_auto parent;

        if (place_open(s, directory, &parent))
            return store_in(&root, parent.fd, last_name(path), text, 0644);
    }
    return errno;
}

int directory_make(struct setup *s, const char *path, bool private)
{
    char part[PATH_MAX];
    const char *cause;

    if (make_all(s, path, private, part))
        return 0;
    cause = strerror(errno);
    return setup_fail(s, SETUP_FAILED, "cannot create %s: %s%s", part, cause, access_hint(part));
}

bool same_directory(const char *a, const char *b)
{
    char real_a[PATH_MAX], real_b[PATH_MAX];

    return realpath(a, real_a) != NULL && realpath(b, real_b) != NULL && strcmp(real_a, real_b) == 0;
}

bool path_is_within(const char *path, const char *directory)
{
    return starts_with(path, directory) && (path[strlen(directory)] == '/' || path[strlen(directory)] == '\0');
}

bool directory_holds_only(const char *path, const char *prefix)
{
    dir_auto *directory = opendir(path);

    return directory != NULL ? is_empty(directory, prefix) : errno == ENOENT;
}
