#include "upgrade_files.h"

#include "kept_data.h"
#include "lock_file.h"
#include "neighbours.h"
#include "os/clock.h"
#include "os/data_sync.h"
#include "os/job.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/text.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define UNRESOLVED "unresolved" /* the marker file; it is renamed to the next one */
#define RESOLVED "resolved"
#define SLOTS "slots" /* state files that a cancel puts back into pg_replslot */

enum {
    HELD_FD = 777, /* under this number, a job and all its descendants have the lock file open */
    POLL_MS = 10,
    SHUTDOWN_MS = 20000,
    END_MS = 25000
};

struct marker {
    unsigned from, to;
    uint64_t system_id; /* of the new directory; 0 until that is complete */
};

void upgrade_paths(const char *data_dir, struct upgrade_paths *ret)
{
    real_path(data_dir, ret->data);
    neighbour_path(ret->work, ret->data, NEIGHBOUR_UPGRADE);
    path_join(ret->other, ret->work, "data");
}

/* ---- the marker ---- */

static bool marker_read(const struct upgrade_paths *p, const char *name, struct marker *ret)
{
    char path[PG_PATH_LEN], text[64];

    *ret = (struct marker){0};
    return file_head(path_join(path, p->work, name), text, sizeof(text)) &&
           sscanf(text, "%u %u %" SCNu64, &ret->from, &ret->to, &ret->system_id) == 3;
}

static int marker_write(struct job *job, const struct upgrade_paths *p, const struct marker *marker)
{
    char path[PG_PATH_LEN], text[64];

    if (marker->from == 0 || (marker->to == 0 && marker->system_id != 0))
        return file_failed(job, "read the versions for", p->work);
    snprintf(text, sizeof(text), "%u %u %" PRIu64 "\n", marker->from, marker->to, marker->system_id);
    return write_atomically(job, path_join(path, p->work, UNRESOLVED), text, 0600, true);
}

/* Data whose marker cannot be looked up must not start either. */
bool upgrade_unresolved(const char *data_dir)
{
    struct upgrade_paths p;

    upgrade_paths(data_dir, &p);
    return has_file(p.work, UNRESOLVED) || (errno != ENOENT && errno != ENOTDIR);
}

bool upgrade_is_complete(const struct upgrade_paths *p)
{
    struct marker marker;

    return marker_read(p, UNRESOLVED, &marker) && marker.system_id != 0;
}

bool upgrade_resolved(const char *data_dir)
{
    struct upgrade_paths p;

    upgrade_paths(data_dir, &p);
    return has_file(p.work, RESOLVED);
}

bool upgrade_is_unused(const char *data_dir, const char *path)
{
    unsigned major = data_major(data_dir);
    const char *name = basename(path);
    struct upgrade_paths p;
    struct marker marker;

    upgrade_paths(data_dir, &p);
    if (starts_with(name, "PG_") && (major == 0 || strtoul(name + strlen("PG_"), NULL, 10) == major))
        return false;
    if (!upgrade_unresolved(data_dir))
        return true;
    return !same_file(path, p.work) && marker_read(&p, UNRESOLVED, &marker) &&
           (marker.system_id == 0 || major == marker.to);
}

/* ---- the processes of a job ---- */

/* Ends the processes that have inherited the lock file. Unless `kill_servers` is set, a server gets a fast shutdown,
 * since crash recovery would empty its unlogged tables. */
static void end_holders(const struct upgrade_paths *p, const char *lock, bool kill_servers)
{
    dir_auto *all = opendir("/proc");
    uint64_t ticks;
    bool stale;

    for (const char *name = directory_next(all); name != NULL; name = directory_next(all)) {
        int pid = (int)strtol(name, NULL, 10);
        char path[64];
        const char *home;

        snprintf(path, sizeof(path), "/proc/%d/fd/%d", pid, HELD_FD);
        if (pid <= 1 || pid == getpid() || !same_file(path, lock))
            continue;
        snprintf(path, sizeof(path), "/proc/%d/cwd", pid);
        home = same_file(path, p->data) ? p->data : p->other;
        if (kill_servers || !same_file(path, home))
            kill(pid, SIGKILL);
        else if (pid == server_in(home, &ticks, &stale))
            kill(pid, SIGINT);
    }
}

/* The lock belongs to the open file, so it lasts until the last process that has inherited it has ended. Returns the
 * descriptor, or -1 with a message. */
static int take_lock(struct job *job, const struct upgrade_paths *p)
{
    char path[PG_PATH_LEN];
    int fd = open(path_join(path, p->work, "lock"), O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    uint64_t began_ms = monotonic_ms();
    char own[32];

    snprintf(own, sizeof(own), "/proc/self/fd/%d", HELD_FD);
    if (fd != HELD_FD && same_file(own, path)) /* a job removes its own directory */
        close(HELD_FD);
    while (fd >= 0 && fcntl(fd, F_OFD_SETLK, &(struct flock){.l_type = F_WRLCK}) != 0) {
        if (errno != EAGAIN || monotonic_ms() > began_ms + END_MS) {
            file_failed(job, "end the processes of the upgrade that hold", path);
            close(fd);
            return -1;
        }
        end_holders(p, path, monotonic_ms() > began_ms + SHUTDOWN_MS);
        poll(NULL, 0, POLL_MS);
    }
    if (fd < 0)
        file_failed(job, "create", path);
    return fd;
}

int upgrade_hold(struct job *job, const struct upgrade_paths *p)
{
    fd_auto fd = -1;

    if (mkdir(p->work, 0700) == 0 ? sync_parent(p->work) != 0 : errno != EEXIST)
        return file_failed(job, "create", p->work);
    fd = take_lock(job, p);
    if (fd < 0)
        return job->err;
    return dup2(fd, HELD_FD) < 0 ? file_failed(job, "keep the lock in", p->work) : job->err;
}

bool upgrade_is_held(const char *data_dir)
{
    struct flock lock = {.l_type = F_WRLCK};
    struct upgrade_paths p;
    char path[PG_PATH_LEN];
    fd_auto fd = -1;

    upgrade_paths(data_dir, &p);
    fd = open(path_join(path, p.work, "lock"), O_RDONLY | O_CLOEXEC);
    return fd >= 0 && fcntl(fd, F_OFD_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
}

/* ---- directories ---- */

typedef int visitor(struct job *job, const char *path, const char *name, const void *ctx);

/* Visits the entries whose names begin with `prefix`, until the first error. */
static int each_in(struct job *job, const char *parent, const char *name, const char *prefix, visitor *visit,
                   const void *ctx)
{
    char directory[PG_PATH_LEN], path[PG_PATH_LEN];
    dir_auto *dir = opendir(path_join(directory, parent, name));

    if (dir == NULL)
        return errno == ENOENT ? 0 : file_failed(job, "open", directory);
    while (job->err == 0) {
        const char *entry = directory_next(dir);

        if (entry == NULL)
            break;
        if (entry[0] != '.' && strncmp(entry, prefix, strlen(prefix)) == 0)
            visit(job, path_join(path, directory, entry), entry, ctx);
    }
    return job->err;
}

static int remove_tree(struct job *job, const char *path, const char *name, const void *paths)
{
    const struct upgrade_paths *p = paths;

    (void)name;
    return data_delete(job, p->data, path, PROOF_UNUSED, NULL);
}

static int refuse_foreign(struct job *job, const char *path, const char *name, const void *ctx)
{
    char real[PG_PATH_LEN];

    (void)name;
    (void)ctx;
    real_path(path, real);
    return job_error(job, ERR_EXISTS, "the tablespace directory %s of the new version exists already; move it away",
                     real);
}

struct version {
    char prefix[32];
    visitor *visit;
    const struct upgrade_paths *paths;
};

static int in_tablespace(struct job *job, const char *path, const char *name, const void *ctx)
{
    const struct version *version = ctx;

    (void)name;
    return each_in(job, path, ".", version->prefix, version->visit, version->paths);
}

/* Visits the directory of this major version in each tablespace. Other clusters may keep directories of other versions
 * in the same location. */
static int each_of_version(struct job *job, const struct upgrade_paths *p, const char *data_dir, unsigned major,
                           visitor *visit)
{
    struct version version = {.visit = visit, .paths = p};

    snprintf(version.prefix, sizeof(version.prefix), "PG_%u_", major);
    return each_in(job, data_dir, "pg_tblspc", "", in_tablespace, &version);
}

int upgrade_begin(struct job *job, const struct upgrade_paths *p, unsigned to)
{
    struct marker earlier;
    bool ours = marker_read(p, UNRESOLVED, &earlier) && earlier.to != 0;

    if (earlier.system_id != 0) /* the commit may be on its way */
        return job_error(job, ERR_REJECTED, "the new data directory %s is complete already", p->other);
    if (!ours && each_of_version(job, p, p->data, to, refuse_foreign) != 0)
        return job->err;
    if (marker_write(job, p, &(struct marker){data_major(p->data), ours ? earlier.to : to, 0}) != 0)
        return job->err;
    return ours ? each_of_version(job, p, p->data, earlier.to, remove_tree) : 0;
}

int upgrade_sync(struct job *job, const char *data_dir)
{
    return data_sync(job, data_dir, true); /* on any kernel, because clients wait */
}

int upgrade_complete(struct job *job, const struct upgrade_paths *p, uint64_t system_id)
{
    struct marker marker = {data_major(p->data), data_major(p->other), system_id};

    return upgrade_sync(job, p->other) != 0 ? job->err : marker_write(job, p, &marker);
}

/* ---- the outcome ---- */

static int move(struct job *job, const char *from, const char *to)
{
    return rename(from, to) == 0 && sync_parent(to) == 0 ? 0 : file_failed(job, "rename", from);
}

/* Logical decoding needs these files, but the old server removes them once no slot needs them. `work` keeps hard links
 * to them, in case the upgrade is canceled. */
static const char *const decoding_files[] = {"pg_logical/snapshots", "pg_logical/mappings"};

static int link_into(struct job *job, const char *path, const char *name, const void *directory)
{
    char to[PG_PATH_LEN];

    return link(path, path_join(to, directory, name)) == 0 || errno == EEXIST ? 0 : file_failed(job, "link", path);
}

static int link_decoding_files(struct job *job, const char *from, const char *to)
{
    char path[PG_PATH_LEN];

    for (size_t i = 0; i < sizeof(decoding_files) / sizeof(decoding_files[0]) && job->err == 0; i++) {
        (void)mkdir(path_join(path, to, decoding_files[i]), 0700);
        if (each_in(job, from, decoding_files[i], "", link_into, path) == 0 &&
            !(directory_synced(path) && sync_parent(path) == 0))
            file_failed(job, "sync", path);
    }
    return job->err;
}

int upgrade_save_slot(struct job *job, const struct upgrade_paths *p, const char *name, const char *state)
{
    char path[PG_PATH_LEN];

    (void)mkdir(path_join(path, p->work, "pg_logical"), 0700);
    (void)mkdir(path_join(path, p->work, SLOTS), 0700);
    if (link_decoding_files(job, p->data, p->work) != 0 || link_into(job, state, name, path) != 0)
        return job->err;
    return directory_synced(path) && directory_synced(p->work) ? 0 : file_failed(job, "sync", path);
}

static int put_slot_back(struct job *job, const char *path, const char *name, const void *paths)
{
    const struct upgrade_paths *p = paths;
    char state[PG_PATH_LEN];

    snprintf(state, sizeof(state), "%.900s/pg_replslot/%.64s/state", p->data, name);
    return link_decoding_files(job, p->work, p->data) != 0 ? job->err : move(job, path, state);
}

static int cancel(struct job *job, const struct upgrade_paths *p)
{
    char control[PG_PATH_LEN], renamed[PG_PATH_LEN];

    if (each_in(job, p->work, SLOTS, "", put_slot_back, p) != 0 || has_file(p->data, "global/pg_control"))
        return job->err;
    return move(job, path_join(renamed, p->data, "global/pg_control.old"),
                path_join(control, p->data, "global/pg_control"));
}

static bool is_wal_file(const char *name)
{
    return strspn(name, "0123456789ABCDEF") >= 8;
}

static int set_wal_aside(struct job *job, const char *path, const char *name, const void *paths)
{
    const struct upgrade_paths *p = paths;
    char aside[PG_PATH_LEN], to[PG_PATH_LEN];

    if (strcmp(name, "archive_status") == 0 || strcmp(name, "summaries") == 0)
        return remove_tree(job, path, name, p);
    neighbour_path(aside, p->data, NEIGHBOUR_OLD_WAL);
    return !is_wal_file(name) || rename(path, path_join(to, aside, name)) == 0 ? 0 : file_failed(job, "rename", path);
}

static int copy_wal(struct job *job, const char *path, const char *name, const void *wal)
{
    char to[PG_PATH_LEN];

    if (!is_wal_file(name))
        return 0;
    (void)unlink(path_join(to, wal, name)); /* an earlier attempt's link survives set_wal_aside() */
    if (link(path, to) == 0 || file_copy(path, to, O_EXCL))
        return 0;
    return file_failed(job, "create", to);
}

/* The new directory takes over a linked pg_wal. Deleting the old segments there would prolong the pause. */
static int move_wal(struct job *job, const struct upgrade_paths *p)
{
    char target[PG_PATH_LEN] = "", wal[PG_PATH_LEN], path[PG_PATH_LEN];

    if (readlink(path_join(path, p->other, "pg_wal"), target, sizeof(target) - 1) < 0)
        return errno == EINVAL || errno == ENOENT ? 0 : file_failed(job, "read the link", path);
    path_join(wal, p->data, "pg_wal");
    if (!has_file(p->work, "wal") && move(job, wal, path_join(path, p->work, "wal")) != 0)
        return job->err;
    if ((symlink(target, wal) != 0 && errno != EEXIST) || !directory_synced(p->data) ||
        (mkdir(neighbour_path(path, p->data, NEIGHBOUR_OLD_WAL), 0700) != 0 && errno != EEXIST))
        return file_failed(job, "set up", wal);
    if (each_in(job, wal, ".", "", set_wal_aside, p) != 0 || each_in(job, p->work, "wal", "", copy_wal, wal) != 0)
        return job->err;
    return directory_synced(wal) ? 0 : file_failed(job, "sync", wal);
}

/* Makes the old directory unstartable. It shares its tables' files with the new one, so a start would damage them. */
static int disable_old(struct job *job, const struct upgrade_paths *p)
{
    char path[PG_PATH_LEN];

    if (unlink(path_join(path, p->other, "global/pg_control")) == 0 ? sync_parent(path) != 0 : errno != ENOENT)
        return file_failed(job, "remove", path);
    return 0;
}

static int resolve(struct job *job, const struct upgrade_paths *p, uint64_t system_id)
{
    char path[PG_PATH_LEN], resolved[PG_PATH_LEN];
    unsigned major = data_major(p->data);
    struct marker marker;
    uint64_t ticks;
    bool stale;

    if (!marker_read(p, UNRESOLVED, &marker))
        return file_failed(job, "read the marker file in", p->work);
    if (server_in(p->data, &ticks, &stale) != 0)
        return job_error(job, ERR_EXISTS, "PostgreSQL runs in %s, whose upgrade has not ended; stop it", p->data);
    if (major == 0 && (has_file(p->data, "PG_VERSION") || errno != ENOENT)) /* else the data has been removed */
        return file_failed(job, "read the version of", p->data);
    if (major == marker.from && marker.system_id != 0 && marker.system_id == system_id) {
        /* The cluster has committed the upgrade, so the converted data must replace the old (S54). */
        if (renameat2(AT_FDCWD, p->data, AT_FDCWD, p->other, RENAME_EXCHANGE) != 0)
            return file_failed(job, "exchange the data directory with", p->other);
        major = marker.to;
    }
    if (major == marker.from)
        cancel(job, p);
    else if (!directory_synced(p->work) || sync_parent(p->data) != 0)
        file_failed(job, "sync", p->work);
    else if (major != 0 && disable_old(job, p) == 0)
        move_wal(job, p);
    return job->err != 0 ? job->err
                         : move(job, path_join(path, p->work, UNRESOLVED), path_join(resolved, p->work, RESOLVED));
}

int upgrade_resolve(struct job *job, const char *data_dir, uint64_t system_id)
{
    struct upgrade_paths p;
    char path[PG_PATH_LEN];
    fd_auto fd = -1;

    upgrade_paths(data_dir, &p);
    fd = has_file(p.work, ".") ? take_lock(job, &p) : -1;
    if (fd < 0)
        return job->err;
    if (has_file(p.work, UNRESOLVED))
        resolve(job, &p, system_id);
    else if (!has_file(p.work, RESOLVED)) /* no job has got that far; only the rehearsal's files are left */
        write_atomically(job, path_join(path, p.work, RESOLVED), "", 0600, false);
    return job->err;
}

int upgrade_abandon(struct job *job, const char *data_dir)
{
    static const char note[] = "its data was lost in a major upgrade" KEPT_NOTE_BEFORE_DOUBT
                               "the upgrade's files may have commits that the cluster lacks";
    struct upgrade_paths p;
    char path[PG_PATH_LEN];

    upgrade_paths(data_dir, &p);
    if (data_major(p.data) != 0)
        return job_error(job, ERR_EXISTS, "%s has data whose upgrade has not ended", p.data);
    if (!upgrade_unresolved(data_dir))
        return 0;
    text_append(neighbour_path(path, p.data, NEIGHBOUR_SALVAGE), sizeof(path), "upgrade-%" PRIu64,
                realtime_us() / 1000000);
    return kept_write_note(job, p.work, note) != 0 ? job->err : move(job, p.work, path);
}

static int discard(struct job *job, const struct upgrade_paths *p)
{
    unsigned major = data_major(p->data);
    char path[PG_PATH_LEN];
    struct marker marker;

    if (marker_read(p, RESOLVED, &marker) && (major == marker.from || major == marker.to)) {
        unsigned unused = major == marker.from ? marker.to : marker.from;

        if (each_of_version(job, p, p->data, unused, remove_tree) != 0 ||
            each_of_version(job, p, p->other, unused, remove_tree) != 0 ||
            remove_tree(job, neighbour_path(path, p->data, NEIGHBOUR_OLD_WAL), NULL, p) != 0)
            return job->err;
    }
    /* The marker stays as long as possible, so that a restarted agent goes on. */
    return remove_tree(job, p->other, NULL, p) != 0 ? job->err : remove_tree(job, p->work, NULL, p);
}

int upgrade_discard(struct job *job, const char *data_dir)
{
    struct upgrade_paths p;
    fd_auto fd = -1;

    upgrade_paths(data_dir, &p);
    fd = has_file(p.work, ".") && !has_file(p.work, UNRESOLVED) ? take_lock(job, &p) : -1;
    if (has_file(p.work, UNRESOLVED))
        return job_error(job, ERR_BUSY, "%s belongs to an upgrade that has not ended on this member", p.work);
    return fd >= 0 ? discard(job, &p) : job->err;
}
