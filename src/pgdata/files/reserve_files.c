#include "reserve_files.h"

#include "neighbours.h"
#include "os/fs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define MARKER "reserve-released"

enum {
    DISKS_MAX = 64,
    DISK_SHARE = 5,           /* the reserve takes at most a fifth of a disk */
    LEFT_FREE_MIN = 64 << 20, /* with less, a disk that was full still counts as full */
    TRICKLE_BYTES = 256 << 10,
    REMAINDER_BYTES = 3 * TRICKLE_BYTES,
    STAT_BLOCK = 512,
};

struct round {
    char data_dir[PG_PATH_LEN]; /* without links */
    enum reserve_action action;
    uint64_t setting, loan;
    dev_t wal_device;
    struct reserve_status *status;
    struct disk {
        dev_t device;
        char directory[PG_PATH_LEN]; /* the first one on it */
        uint64_t wanted, free;
        bool has_file;
    } disks[DISKS_MAX];
    unsigned disks_nr;
};

static void set_error(struct reserve_status *status, const char *path, const char *cause)
{
    snprintf(status->error, sizeof(status->error), "%.150s: %.100s", path, cause);
    utf8_sanitize(status->error, strlen(status->error));
}

/* ---- one file ---- */

static uint64_t held_bytes(const char *path)
{
    struct stat st;

    return lstat(path, &st) == 0 ? (uint64_t)MIN(st.st_size, st.st_blocks * STAT_BLOCK) : 0;
}

/* False with errno. */
static bool resize(const char *path, uint64_t from, uint64_t to)
{
    fd_auto fd = -1;

    if (to == 0)
        return access(path, F_OK) != 0 || unlink(path) == 0;
    if (to == from)
        return true;
    fd = open(path, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0)
        return false;
    return (to < from ? ftruncate(fd, (off_t)to) : fallocate(fd, 0, 0, (off_t)to)) == 0;
}

/* The reserve must not be what fills a disk, so it leaves at least its own size free. */
static uint64_t fitting_bytes(const struct disk *disk, uint64_t held)
{
    uint64_t left_free = MAX(disk->wanted, LEFT_FREE_MIN);
    uint64_t spare = disk->free > left_free ? disk->free - left_free : 0;

    return MIN(disk->wanted, held + spare);
}

static uint64_t next_size(const struct round *r, const struct disk *disk, uint64_t held, uint64_t fitting)
{
    uint64_t unlent = disk->device == r->wal_device ? disk->wanted - MIN(disk->wanted, r->loan) : held;
    uint64_t remainder = MIN(held, REMAINDER_BYTES), less = held - MIN(held, TRICKLE_BYTES);

    switch (r->action) {
    case RESERVE_MEASURE:
        break;
    case RESERVE_FILL:
        return fitting;
    case RESERVE_TRICKLE:
        return MAX(less, remainder);
    case RESERVE_FREE:
        return remainder;
    case RESERVE_SPEND:
        return held == remainder ? less : held;
    case RESERVE_LEND:
        return MAX(MIN(held, unlent), remainder);
    case RESERVE_DELETE:
        return 0;
    }
    return held;
}

static void handle_file(struct round *r, const struct disk *disk, const char *path)
{
    uint64_t held = held_bytes(path), fitting = fitting_bytes(disk, held);
    uint64_t size = next_size(r, disk, held, fitting);

    if (r->action != RESERVE_MEASURE && !resize(path, held, size))
        set_error(r->status, path, strerror(errno));
    else if (held_bytes(path) < size)
        set_error(r->status, path, "this file system does not set space aside for a file");
    held = held_bytes(path);
    if (held > REMAINDER_BYTES)
        r->status->held += held;
    r->status->fits &= fitting == disk->wanted;
}

/* ---- the places ---- */

static bool is_in_data_dir(const struct round *r, const char *path)
{
    return starts_with(path, r->data_dir) && path[strlen(r->data_dir)] == '/';
}

/* Handles one possible location of a reserve file. The first usable location on each disk gets the file. A file at any
 * other is left over from an earlier layout, so its wanted size is 0. */
static void visit_place(struct round *r, const char *directory)
{
    static const struct disk needs_none;
    char path[PG_PATH_LEN], copy[sizeof(path)];
    const char *parent;
    struct disk *disk;
    struct stat st;

    neighbour_path(path, directory, NEIGHBOUR_RESERVE);
    memcpy(copy, path, sizeof(copy));
    parent = dirname(copy);
    if (is_in_data_dir(r, path) || stat(parent, &st) != 0 || eaccess(parent, W_OK) != 0)
        return;
    disk = FIND_BY(r->disks, r->disks_nr, device, st.st_dev);
    handle_file(r, disk != NULL && !disk->has_file ? disk : &needs_none, path);
    if (disk != NULL)
        disk->has_file = true;
}

static void visit_directory(struct round *r, const char *link)
{
    char directory[PG_PATH_LEN];
    struct statvfs fs;
    struct stat st;

    real_path(link, directory);
    if (stat(directory, &st) == 0 && statvfs(directory, &fs) == 0 && r->disks_nr < DISKS_MAX &&
        FIND_BY(r->disks, r->disks_nr, device, st.st_dev) == NULL) {
        struct disk *disk = &r->disks[r->disks_nr++];

        disk->device = st.st_dev;
        memcpy(disk->directory, directory, sizeof(directory));
        disk->wanted = MIN(r->setting, (uint64_t)fs.f_blocks / DISK_SHARE * fs.f_frsize);
        disk->free = (uint64_t)fs.f_bavail * fs.f_frsize;
    }
    visit_place(r, directory);
}

static void run_round(struct round *r, const char *data_dir, const char *raft_dir)
{
    char links_path[PG_PATH_LEN], path[PG_PATH_LEN];
    dir_auto *links = opendir(path_join(links_path, data_dir, "pg_tblspc"));

    *r->status = (struct reserve_status){.fits = true};
    real_path(data_dir, r->data_dir);
    visit_directory(r, r->data_dir);
    visit_directory(r, path_join(path, r->data_dir, "pg_wal"));
    for (const char *name = directory_next(links); name != NULL; name = directory_next(links))
        visit_directory(r, path_join(path, links_path, name));
    visit_place(r, path_join(path, raft_dir, "disk"));

    EACH_OF(r->disks, r->disks_nr, disk) {
        r->status->wanted += disk->wanted;
        if (!disk->has_file && disk->wanted > 0 && r->action == RESERVE_FILL)
            set_error(r->status, disk->directory, "the directory above it is on another file system, or not writable");
    }
}

void reserve_files_run(const char *data_dir, const char *raft_dir, enum reserve_action action, uint64_t setting,
                       struct reserve_status *ret)
{
    struct round r = {.action = action, .setting = setting, .status = ret};

    assert(action != RESERVE_LEND);
    run_round(&r, data_dir, raft_dir);
}

void reserve_files_lend(const char *data_dir, const char *raft_dir, uint64_t loan, uint64_t setting,
                        struct reserve_status *ret)
{
    struct round r = {.action = RESERVE_MEASURE, .setting = setting, .loan = loan, .status = ret};
    char path[PG_PATH_LEN];
    struct stat wal;

    if (stat(path_join(path, data_dir, "pg_wal"), &wal) == 0) {
        r.action = RESERVE_LEND;
        r.wal_device = wal.st_dev;
    }
    run_round(&r, data_dir, raft_dir);
}

/* ---- the marker ---- */

bool reserve_is_marked(const char *raft_dir)
{
    return has_file(raft_dir, MARKER);
}

void reserve_mark(const char *raft_dir, bool released, struct reserve_status *status)
{
    char path[PG_PATH_LEN];
    bool changed;

    if (released == reserve_is_marked(raft_dir))
        return;
    path_join(path, raft_dir, MARKER);
    changed = released ? write_synced(path, "", 0) : unlink(path) == 0;
    if (!changed || !directory_synced(raft_dir))
        set_error(status, path, strerror(errno));
}
