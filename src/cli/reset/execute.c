/* Carries out the plan of `reset` (reset.h): moves the node's configuration and data aside, and deletes no file. Each
 * step can be repeated, so that a second run finishes an interrupted one. */

#include "reset.h"

#include "cli/setup/account.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "os/fs.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/cluster_description.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static int step_failed(struct setup *s, const char *from, const char *to, int error)
{
    return setup_fail(s, SETUP_FAILED, "cannot move %s to %s: %s. Correct that, and run `pgquorum reset` to finish",
                      from, to, strerror(error));
}

/* Renames unless the target exists; not every file system has RENAME_NOREPLACE. Returns 0 or an errno value. */
static int rename_new(int from_dir, const char *from, int to_dir, const char *to)
{
    struct stat st;

    if (fstatat(to_dir, to, &st, AT_SYMLINK_NOFOLLOW) == 0)
        return EEXIST;
    return renameat(from_dir, from, to_dir, to) == 0 ? 0 : errno;
}

static int open_directory(int at, const char *path)
{
    return openat(at, path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
}

/* The account need not be able to read the parent. 0 or an errno value. */
static int sync_parent_if_readable(const char *path)
{
    int error = sync_parent(path);

    return error == EACCES ? 0 : error;
}

/* ---- beside the configuration file ---- */

/* Moves a file of the configuration directory into its subdirectory `target`. If the file is missing, an earlier run
 * has moved it. */
static int move_beside_file(struct setup *s, const char *path, const char *target)
{
    const char *name = strrchr(path, '/') + 1;
    place_auto place;
    fd_auto from = place_open(s, s->directory, &place) ? open_directory(place.fd, ".") : -1;
    fd_auto to = from >= 0 ? open_directory(from, strrchr(target, '/') + 1) : -1;
    int error = to >= 0 ? 0 : errno;
    struct stat st;

    if (error == 0 && fstatat(from, name, &st, AT_SYMLINK_NOFOLLOW) == 0) {
        error = rename_new(from, name, to, name);
        if (error == 0 && (fsync(to) != 0 || fsync(from) != 0))
            error = errno;
    }
    return error == 0 ? 0 : step_failed(s, path, target, error);
}

static int move_configuration(struct setup *s, const json_t *plan, const char *target)
{
    static const char *const certificates[] = {SERVER_CERT, SERVER_KEY,      API_CERT,
                                               API_KEY,     CLUSTER_CA_CERT, CLUSTER_CA_KEY};
    bool with_certificates = json_is_true(json_object_get(plan, "certificates"));
    int rv = directory_make(s, target, true);
    char path[PATH_MAX];

    if (rv == 0)
        rv = move_beside_file(s, s->file, target);
    if (!with_certificates)
        return rv;
    for (size_t i = 0; rv == 0 && i < sizeof(certificates) / sizeof(certificates[0]); i++) {
        snprintf(path, sizeof(path), "%s/%s", s->directory, certificates[i]);
        if (!file_is_operators(s, path))
            rv = move_beside_file(s, path, target);
    }
    return rv;
}

/* Renames a password file with the permissions that have written it, which may be root's. So the new name is not taken
 * from the plan. Returns 0 or an errno value. */
static int rename_password_file(const struct setup *s, const char *name, const char *stamp)
{
    place_auto place;
    fd_auto directory = place_open(s, s->directory, &place) ? open_directory(place.fd, ".") : -1;
    char aside[PATH_MAX];
    int error;

    if (directory < 0)
        return errno;
    snprintf(aside, sizeof(aside), "%s." RESET_MARK "%s", name, stamp);
    error = rename_new(directory, name, directory, aside);
    if (error != 0 && error != EEXIST && error != ENOENT)
        return error;
    return fsync(directory) == 0 ? 0 : errno;
}

/* ---- as the agent's user: these return 0 or an errno value ---- */

/* readdir may skip entries while others are renamed, so it starts over until none is left. */
static int move_entries(const json_t *directory, const char *target)
{
    dir_auto *listing = opendir(member_text(directory, "from"));
    fd_auto to = listing != NULL ? open_directory(AT_FDCWD, target) : -1;
    int error = to >= 0 ? sync_parent_if_readable(target) : errno;
    bool moved = to >= 0;

    while (error == 0 && moved) {
        moved = false;
        for (const struct dirent *entry = readdir(listing); error == 0 && entry != NULL; entry = readdir(listing)) {
            if (!reset_takes(directory, entry->d_name))
                continue;
            error = rename_new(dirfd(listing), entry->d_name, to, entry->d_name);
            moved = true;
        }
        rewinddir(listing);
    }
    if (to >= 0 && error == 0 && (fsync(to) != 0 || fsync(dirfd(listing)) != 0))
        error = errno;
    return error;
}

/* If the target exists or the source does not, an earlier run has done it. */
static int rename_once(const char *from, const char *to)
{
    int error = rename_new(AT_FDCWD, from, AT_FDCWD, to);

    return error == 0 || error == EEXIST || error == ENOENT ? sync_parent_if_readable(to) : error;
}

static int relink(const char *path, const char *target)
{
    char draft[PATH_MAX];
    struct stat st;

    if (lstat(path, &st) != 0 || !S_ISLNK(st.st_mode))
        return 0;
    snprintf(draft, sizeof(draft), "%s.tmp", path);
    if ((symlink(target, draft) != 0 && errno != EEXIST) || rename(draft, path) != 0)
        return errno;
    return sync_parent_if_readable(path);
}

/* Overwrites the line's first byte with '#', which works on a full disk too. Errors are ignored, because damaged or
 * missing data must not prevent a reset. */
static int comment_out(const char *path, const char *line)
{
    text_auto *text = file_read(path, NULL);
    const char *found = text != NULL ? strstr(text, line) : NULL;
    fd_auto fd = found != NULL ? open(path, O_WRONLY | O_CLOEXEC) : -1;

    if (fd >= 0 && pwrite(fd, "#", 1, found - text) == 1)
        (void)fsync(fd);
    return 0;
}

/* ---- the steps ---- */

static bool is_accounts(const struct setup *s, const char *path)
{
    place_auto place;
    struct stat st;

    return place_open(s, path, &place) && fstat(place.fd, &st) == 0 && S_ISDIR(st.st_mode) && st.st_uid == s->uid;
}

/* Creates the target as the agent's user if possible, because on NFS root may have fewer permissions. Root creates it
 * only for a directory that belongs to that user. */
static int make_target(struct setup *s, const char *from, const char *target)
{
    struct account_scope scope;
    bool made = account_enter(s, &scope) && mkdir(target, 0700) == 0;

    account_leave(&scope);
    if (made || is_accounts(s, target))
        return 0;
    return is_accounts(s, from) ? directory_make(s, target, true) : step_failed(s, from, target, EPERM);
}

static int move_directory(struct setup *s, const json_t *plan, const json_t *directory)
{
    const char *from = member_text(directory, "from");
    account_auto scope = {0};
    char target[PATH_MAX];
    int rv, error;

    reset_target(plan, directory, target);
    rv = make_target(s, from, target);
    if (rv != 0)
        return rv;
    error = account_enter(s, &scope) ? move_entries(directory, target) : errno;
    return error == 0 ? 0 : step_failed(s, from, target, error);
}

static int each_pair(struct setup *s, const json_t *list, const char *first, const char *second,
                     int (*step)(const char *, const char *))
{
    for (size_t i = 0; i < json_array_size(list); i++) {
        const char *a = member_text(json_array_get(list, i), first), *b = member_text(json_array_get(list, i), second);
        account_auto scope = {0};
        int error = account_enter(s, &scope) ? step(a, b) : errno;

        if (error != 0)
            return step_failed(s, a, b, error);
    }
    return 0;
}

static int rename_files(struct setup *s, const json_t *plan)
{
    EACH_ITEM(json_object_get(plan, "renames"), item) {
        const char *from = member_text(item, "from"), *to = member_text(item, "to");
        account_auto scope = {0};
        int error;

        if (reset_is_password_file(s, from))
            error = rename_password_file(s, strrchr(from, '/') + 1, member_text(plan, "stamp"));
        else
            error = account_enter(s, &scope) ? rename_once(from, to) : errno;
        if (error != 0)
            return step_failed(s, from, to, error);
    }
    return 0;
}

/* Lets Debian's tools start an adopted server again. It must not start at boot, because the data may be an old copy of
 * a database that runs elsewhere. */
static int release_debian_cluster(struct setup *s)
{
    struct debian_cluster cluster;

    if (!debian_find(s, 0, &cluster) || strcmp(cluster.start, "disabled") != 0)
        return 0;
    return debian_set_start(s, &cluster, "manual");
}

int reset_execute(struct setup *s, const json_t *plan)
{
    const json_t *directories = json_object_get(plan, "directories");
    const char *stamp = member_text(plan, "stamp");
    char target[PATH_MAX], journal[PATH_MAX];
    int rv;

    setup_reset_journal(s, journal);
    if (stamp[0] == '\0' || stamp[strspn(stamp, "0123456789-")] != '\0')
        return setup_fail(s, SETUP_FAILED, "%s is damaged; move it and the node's directories away yourself", journal);
    s->changed = true;
    reset_config_target(s, plan, target);
    rv = move_configuration(s, plan, target);
    if (rv == 0)
        rv = each_pair(s, json_object_get(plan, "lines"), "path", "line", comment_out);
    if (rv == 0)
        rv = rename_files(s, plan);
    for (size_t i = 0; rv == 0 && i < json_array_size(directories); i++)
        rv = move_directory(s, plan, json_array_get(directories, i));
    if (rv == 0)
        rv = each_pair(s, json_object_get(plan, "links"), "path", "target", relink);
    if (rv == 0)
        reset_make_standalone(s, plan);
    if (rv == 0 && json_is_true(json_object_get(plan, "adopted")))
        rv = release_debian_cluster(s);
    if (rv == 0)
        rv = setup_restore_unit(s);
    return rv == 0 ? move_beside_file(s, journal, target) : rv;
}
