/* A backlog directory is laid out like pg_wal, because archive commands that upload in parallel read archive_status
 * beside the file they are given. Its name holds the system identifier, so that a cluster never archives the WAL of an
 * earlier one on the same host.
 *
 * Files are kept as hard links where possible: that takes no time and no space, however large the backlog is.
 * pg_rewind removes whatever it finds in the data directory, so the preferred place is beside it. */

#include "backlog_files.h"

#include "os/fs.h"
#include "os/group_access.h"
#include "pgdata/files/neighbours.h"
#include "pgdata/wal/archive_status.h"
#include "pgdata/wal/gap_record.h"
#include "pgdata/wal/prefetch.h"
#include "pgdata/wal/segment.h"
#include "pgdata/wal/segment_tail.h"
#include "pgdata/wal/wal_end.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/data_facts.h"
#include "pgquorum/raft/timeline.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum {
    FILE_PATH_LEN = BACKLOG_PATH_LEN + 320,
    RESERVE_BYTES = 256 << 20, /* copies leave this much free, for the Raft log above all */
    REMAINDER_AT = 16,         /* offset of xlp_rem_len in a page header */
    LONG_HEADER_LEN = 40,
    RESTART_LSN_AT = 96, /* in a slot's state file */
};

/* In order of preference. */
enum place { BESIDE_WAL, BESIDE_DATA, IN_RAFT, IN_WAL, PLACES };

struct places {
    char wal[BACKLOG_PATH_LEN];
    char dirs[PLACES][BACKLOG_PATH_LEN]; /* "" none */
    char pointer[BACKLOG_PATH_LEN];      /* a symlink that finds BESIDE_WAL again if pg_wal leads elsewhere later */
};

static void find_places(const struct backlog_node *node, struct places *ret)
{
    char data[PG_PATH_LEN], wal[PG_PATH_LEN], name[40];

    memset(ret, 0, sizeof(*ret));
    snprintf(name, sizeof(name), "%s%" PRIu64, neighbours[NEIGHBOUR_BACKLOG].suffix + strlen("."), node->system_id);
    real_path(node->data_dir, data);
    snprintf(ret->wal, BACKLOG_PATH_LEN, "%.1000s/pg_wal", data);
    real_path(ret->wal, wal);
    snprintf(ret->dirs[BESIDE_DATA], BACKLOG_PATH_LEN, "%s.%s", data, name);
    snprintf(ret->dirs[IN_WAL], BACKLOG_PATH_LEN, "%s/%s", wal, name);
    if (strncmp(wal, data, strlen(data)) != 0 || wal[strlen(data)] != '/')
        snprintf(ret->dirs[BESIDE_WAL], BACKLOG_PATH_LEN, "%s.%s", wal, name);
    if (node->raft_dir[0] == '\0')
        return;
    snprintf(ret->pointer, BACKLOG_PATH_LEN, "%.960s/%s", node->raft_dir, name);
    if (!same_file(ret->pointer, ret->dirs[BESIDE_WAL]) && !same_file(ret->pointer, ret->dirs[BESIDE_DATA]))
        memcpy(ret->dirs[IN_RAFT], ret->pointer, BACKLOG_PATH_LEN);
}

static const char *file_path(char ret[FILE_PATH_LEN], const char *dir, const char *name)
{
    snprintf(ret, FILE_PATH_LEN, "%s/%s", dir, name);
    return ret;
}

static const char *status_path(char ret[FILE_PATH_LEN], const char *dir, const char *name, const char *status)
{
    snprintf(ret, FILE_PATH_LEN, "%s/archive_status/%s.%s", dir, name, status);
    return ret;
}

static bool has_status(const char *dir, const char *name, const char *status)
{
    char path[FILE_PATH_LEN];

    return access(status_path(path, dir, name, status), F_OK) == 0;
}

static bool set_status(const char *dir, const char *name, const char *status)
{
    char path[FILE_PATH_LEN];
    int fd = group_access_open(status_path(path, dir, name, status), O_WRONLY);

    return fd >= 0 && close(fd) == 0;
}

/* The names that PostgreSQL archives. They are safe in a shell command. */
static bool is_archivable(const char *name)
{
    size_t len = strlen(name);

    return len < BACKLOG_NAME_LEN && strspn(name, "0123456789ABCDEF") >= 8 &&
           strspn(name, "0123456789ABCDEF.history.backup.partial") == len;
}

const char *backlog_needless(const char *name, unsigned segments)
{
    if (wal_is_partial(name))
        return "the next timeline's first segment has the same records";
    if (segments == 0)
        return "the primary archives the history files of the surviving timelines";
    return NULL;
}

/* The position at which a segment begins; 0 for other files. */
static uint64_t segment_start(const char *name, uint64_t segment_size)
{
    uint32_t timeline;
    uint64_t number;

    return wal_is_segment(name) && segment_parse(name, segment_size, &timeline, &number) ? number * segment_size : 0;
}

/* False for a segment that was recycled or truncated, and for one that was allocated but never written. */
static bool is_intact(const char *dir, const char *name, uint64_t segment_size)
{
    uint64_t start = segment_start(name, segment_size);
    char path[FILE_PATH_LEN];
    struct stat file;

    if (start == 0 || segment_size == 0)
        return true;
    return stat(file_path(path, dir, name), &file) == 0 && (uint64_t)file.st_size == segment_size &&
           wal_page_written(path, start, segment_size);
}

/* Finds the next entry of `list` that is an archivable name followed by `suffix`. `ret` gets the name without the
 * suffix. */
static bool next_name(DIR *list, const char *suffix, char ret[BACKLOG_NAME_LEN])
{
    for (const char *entry = directory_next(list); entry != NULL; entry = directory_next(list)) {
        size_t len = strlen(entry) - strlen(suffix);

        if (len >= BACKLOG_NAME_LEN || strcmp(entry + len, suffix) != 0)
            continue;
        snprintf(ret, BACKLOG_NAME_LEN, "%.*s", (int)len, entry);
        if (is_archivable(ret))
            return true;
    }
    return false;
}

static void remove_if_empty(const struct places *places, enum place place)
{
    char path[FILE_PATH_LEN], name[BACKLOG_NAME_LEN];
    const char *dir = places->dirs[place];
    dir_auto *list = opendir(dir);

    if (list == NULL || next_name(list, "", name))
        return;
    (void)rmdir(file_path(path, dir, "archive_status"));
    if (place == BESIDE_WAL && same_file(places->pointer, dir))
        (void)unlink(places->pointer);
    (void)rmdir(dir);
}

/* ---- scan ---- */

struct scan {
    struct backlog_scan *result;
    const char *after;
    const char *next_dir;
    time_t oldest_time;
};

/* Computes the path from the data directory to `dir`, because archive commands expect a relative %p. */
static void relative_path(const char *data_dir, const char *dir, char ret[BACKLOG_PATH_LEN])
{
    char from[PG_PATH_LEN], to[PG_PATH_LEN];
    size_t common = 0, len = 0;

    real_path(data_dir, from);
    real_path(dir, to);
    for (size_t i = 0; from[i] != '\0' && from[i] == to[i]; i++) {
        if (to[i + 1] == '/' && (from[i + 1] == '/' || from[i + 1] == '\0'))
            common = i + 1;
    }
    for (const char *at = from + common; *at != '\0' && len + 4 < BACKLOG_PATH_LEN; at++) {
        if (*at == '/')
            len += (size_t)snprintf(ret + len, BACKLOG_PATH_LEN - len, "../");
    }
    snprintf(ret + len, BACKLOG_PATH_LEN - len, "%s", to + common + 1);
}

/* PostgreSQL archives segments in the order of their names. */
static void keep_oldest(char oldest[BACKLOG_NAME_LEN], const char name[BACKLOG_NAME_LEN])
{
    if (oldest[0] == '\0' || strcmp(name, oldest) < 0)
        memcpy(oldest, name, BACKLOG_NAME_LEN);
}

static bool comes_first(const struct scan *scan, const char *name)
{
    const char *next = scan->result->next;
    bool wraps = strcmp(name, scan->after) <= 0, next_wraps = strcmp(next, scan->after) <= 0;

    return next[0] == '\0' || (wraps == next_wraps ? strcmp(name, next) < 0 : next_wraps);
}

static int scan_directory(struct scan *scan, const char *dir, bool pending, bool pick, char *errmsg)
{
    struct backlog_scan *result = scan->result;
    struct archive_status *status = &result->status;
    char path[FILE_PATH_LEN], name[BACKLOG_NAME_LEN];
    dir_auto *list = opendir(pending ? file_path(path, dir, "archive_status") : dir);
    struct stat file;

    if (list == NULL && errno != ENOENT && errno != ENOTDIR && errno != EACCES)
        return errmsg_fail(ERR_IO, errmsg, "cannot read %s: %s", dir, strerror(errno));
    while (next_name(list, pending ? ".ready" : "", name)) {
        if (stat(file_path(path, dir, name), &file) != 0)
            continue;
        if (pending) {
            status->pending_files++;
            status->pending_bytes += (uint64_t)file.st_size;
        } else {
            status->kept_files++;
            status->kept_bytes += (uint64_t)file.st_size;
            snprintf(status->kept_dir, sizeof(status->kept_dir), "%.255s", dir);
        }
        if (strstr(name, ".history") == NULL)
            result->segments++;
        keep_oldest(result->oldest, name);
        if (pending && wal_is_partial(name))
            keep_oldest(result->partial, name);
        if (pending && wal_is_segment(name))
            keep_oldest(result->segment, name);
        if (file.st_mtime < scan->oldest_time)
            scan->oldest_time = file.st_mtime;
        if (pick && comes_first(scan, name)) {
            memcpy(result->next, name, sizeof(name));
            scan->next_dir = dir;
        }
    }
    return 0;
}

int backlog_scan(const struct backlog_node *node, const char *after, bool with_pending, struct backlog_scan *ret,
                 char *errmsg)
{
    time_t now = time(NULL);
    struct scan scan = {.result = ret, .after = after, .oldest_time = now};
    struct places places;
    int err = 0;

    memset(ret, 0, sizeof(*ret));
    find_places(node, &places);
    for (int place = 0; place < PLACES && err == 0; place++)
        err = scan_directory(&scan, places.dirs[place], false, true, errmsg);
    if (err == 0)
        err = scan_directory(&scan, places.wal, true, with_pending, errmsg);
    if (node->raft_dir[0] != '\0')
        gap_record_read(node->raft_dir, node->system_id, ret->status.given_up);
    ret->status.age_s = (uint64_t)(now - scan.oldest_time);
    if (scan.next_dir == NULL)
        return err;
    ret->next_damaged = !is_intact(scan.next_dir, ret->next, node->control.control.wal_segment_size);
    if (scan.next_dir == places.wal)
        snprintf(ret->next_dir, sizeof(ret->next_dir), "pg_wal");
    else
        relative_path(node->data_dir, scan.next_dir, ret->next_dir);
    return err;
}

/* ---- the archive's copy ---- */

/* A command that uploads in parallel would also take the other files that are marked. */
static void mark_only(const char *dir, const char *name)
{
    char path[FILE_PATH_LEN], other[BACKLOG_NAME_LEN];
    dir_auto *list = opendir(file_path(path, dir, "archive_status"));

    while (next_name(list, ".ready", other))
        (void)unlink(status_path(path, dir, other, "ready"));
    (void)set_status(dir, name, "ready");
}

static bool copy_has_more(const struct backlog_node *node, const char *dir, const char *name)
{
    char path[FILE_PATH_LEN];
    fd_auto own = open(file_path(path, dir, name), O_RDONLY | O_CLOEXEC);
    fd_auto fd = open(file_path(path, dir, BACKLOG_COPY), O_RDONLY | O_CLOEXEC);
    struct open_segment copy = {fd, 0, node->control.control.wal_segment_size, node->control.wal_block_size};
    uint32_t timeline;

    if (own < 0) /* the data directory, through which the path leads, is being replaced */
        return true;
    if (fd < 0 || copy.block_size == 0 || !segment_parse(name, copy.size, &timeline, &copy.number))
        return false;
    return segment_compare(&copy, own) == COPY_LACKS_RECORDS; /* with the roles exchanged */
}

bool backlog_would_overwrite(const struct backlog_node *node, const char *dir, const char *name, bool fetched)
{
    char path[FILE_PATH_LEN], place[PG_PATH_LEN];
    bool overwrites;

    path_join(place, node->data_dir, dir);
    overwrites = fetched && wal_is_segment(name) && copy_has_more(node, place, name);
    (void)unlink(file_path(path, place, BACKLOG_COPY));
    prefetch_end(place);
    mark_only(place, name);
    return overwrites;
}

/* ---- keep ---- */

/* Atomic and synced, by way of a temporary file in `dir`. False with errno. */
static bool copy_file(const char *from, const char *dir, const char *name, uint64_t reserve)
{
    char temporary[FILE_PATH_LEN], to[FILE_PATH_LEN];
    struct stat file;
    int error = ENOSPC;

    file_path(temporary, dir, "xlogtemp.pgquorum");
    if (stat(from, &file) != 0 || disk_has_room(dir, (uint64_t)file.st_size + reserve)) {
        if (file_copy(from, temporary, O_TRUNC) && rename(temporary, file_path(to, dir, name)) == 0)
            return true;
        error = errno;
    }
    (void)unlink(temporary);
    errno = error;
    return false;
}

struct collection {
    const struct backlog_node *node;
    struct backlog_keep how;
    struct places places;
    unsigned attempt; /* a link in each place, then a copy in each; one that has failed is not tried again */
    bool used[PLACES];
    char *errmsg;
};

static bool make_place(const char *dir)
{
    char path[FILE_PATH_LEN];

    return (group_access_mkdir(dir) == 0 || errno == EEXIST) &&
           (group_access_mkdir(file_path(path, dir, "archive_status")) == 0 || errno == EEXIST);
}

static bool keep_in(const char *dir, const char *from, const char *name, bool copy)
{
    char to[FILE_PATH_LEN];

    if (!make_place(dir))
        return false;
    if (access(file_path(to, dir, name), F_OK) != 0 &&
        !(copy ? copy_file(from, dir, name, RESERVE_BYTES) : linkat(AT_FDCWD, from, AT_FDCWD, to, 0) == 0))
        return false;
    (void)set_status(dir, name, "ready"); /* only a hint for the command */
    return true;
}

static int keep_file(struct collection *k, const char *dir, const char *name)
{
    char from[FILE_PATH_LEN];
    int error = ENOSPC;

    file_path(from, dir, name);
    for (; k->attempt < 2 * PLACES; k->attempt++) {
        enum place place = (enum place)(k->attempt % PLACES);

        if (k->places.dirs[place][0] == '\0' || (place == IN_WAL && k->how.outside))
            continue;
        if (keep_in(k->places.dirs[place], from, name, k->attempt >= PLACES)) {
            k->used[place] = true;
            return 0;
        }
        error = errno;
        remove_if_empty(&k->places, place);
    }
    errmsg_set(k->errmsg, "cannot keep unarchived WAL in %s or in raft.data_dir: %s; make room there or fix archiving",
               k->places.dirs[BESIDE_DATA], strerror(error));
    return ERR_BUSY;
}

static int sync_places(struct collection *k)
{
    char parent[FILE_PATH_LEN];

    if (k->used[BESIDE_WAL] && symlink(k->places.dirs[BESIDE_WAL], k->places.pointer) == 0)
        (void)directory_synced(k->node->raft_dir);
    for (int place = 0; place < PLACES; place++) {
        const char *dir = k->places.dirs[place];

        if (k->used[place] && (!directory_synced(dir) || !directory_synced(file_path(parent, dir, ".."))))
            return errmsg_fail(ERR_BUSY, k->errmsg, "cannot keep unarchived WAL in %s: %s", dir, strerror(errno));
    }
    return 0;
}

/* Whether valid records reach the end of this segment. The last segment of a crashed primary is complete if it ends
 * with a WAL switch. */
static bool records_fill(const struct collection *k, const char *name, uint32_t timeline, uint64_t start)
{
    const struct controldata *control = &k->node->control;
    uint32_t size = control->control.wal_segment_size, remainder = UINT32_MAX;
    struct wal_position end = {.timeline = timeline, .lsn = start};
    char path[FILE_PATH_LEN];
    bool found = file_read_at(file_path(path, k->places.wal, name), REMAINDER_AT, &remainder, sizeof(remainder));

    if (!found || remainder >= control->wal_block_size - LONG_HEADER_LEN)
        end = (struct wal_position){.timeline = control->control.timeline, .lsn = control->control.checkpoint_lsn};
    else if (remainder > 0)
        end.lsn += LONG_HEADER_LEN + (remainder + 7) / 8 * 8;
    (void)wal_end_find(k->places.wal, size, control->wal_block_size, UINT64_MAX, &end);
    return end.lsn >= start + size;
}

/* Whether this is a complete, unarchived segment that lacks its .ready file. PostgreSQL creates a .ready file after the
 * segment is complete, and does not sync it. A crash can lose it. */
static bool lost_its_mark(const struct collection *k, const char *name)
{
    const struct pg_control *control = &k->node->control.control;
    uint32_t size = control->wal_segment_size, timeline = control_timeline(control);
    uint64_t start = segment_start(name, size);
    char own[WAL_NAME_LEN], next[WAL_NAME_LEN];

    if (!k->how.unmarked || !control->valid || start == 0 || control->state == PG_CONTROL_IN_ARCHIVE_RECOVERY ||
        control->state == PG_CONTROL_SHUTDOWN_IN_RECOVERY)
        return false;
    wal_name(timeline, start / size, size, own);
    wal_name(timeline, start / size + 1, size, next);
    if (strcmp(name, own) != 0 || has_status(k->places.wal, name, "done") || !is_intact(k->places.wal, name, size))
        return false;
    return is_intact(k->places.wal, next, size) ||
           (control->state != PG_CONTROL_SHUTDOWN && records_fill(k, name, timeline, start));
}

static bool is_kept(const struct places *places, const char *name)
{
    char path[FILE_PATH_LEN];

    return ANY_OF(places->dirs, PLACES, dir, (*dir)[0] != '\0' && access(file_path(path, *dir, name), F_OK) == 0);
}

static bool mark_done(const char *wal, const char *name)
{
    char ready[FILE_PATH_LEN], done[FILE_PATH_LEN];

    return rename(status_path(ready, wal, name, "ready"), status_path(done, wal, name, "done")) == 0 || errno == ENOENT;
}

static bool remove_from(const char *dir, const char *name)
{
    char path[FILE_PATH_LEN];

    (void)unlink(status_path(path, dir, name, "ready"));
    (void)unlink(status_path(path, dir, name, "done"));
    return unlink(file_path(path, dir, name)) == 0 || access(path, F_OK) != 0;
}

/* Whether this is a history file that the agent made up or altered, and which is therefore not kept. With archive_mode
 * = always, PostgreSQL also queues the placeholders that it streams. */
static bool is_stand_in(const char *path)
{
    size_t len = strlen(path);
    text_auto *text = strcmp(path + len - strlen(".history"), ".history") == 0 ? file_read(path, &len) : NULL;

    return text != NULL && history_text_kind(text) != HISTORY_GENUINE;
}

/* Files that cannot be read are skipped: reinit must be able to replace damaged data. */
static int keep_directory(struct collection *k, const char *dir)
{
    char path[FILE_PATH_LEN], name[BACKLOG_NAME_LEN];
    bool wal = dir == k->places.wal;
    dir_auto *list = opendir(dir);
    int err = 0;

    if (list == NULL)
        return 0;
    while (err == 0 && next_name(list, "", name)) {
        if (access(file_path(path, dir, name), R_OK) != 0 || is_stand_in(path))
            continue;
        if (!wal || has_status(dir, name, "ready") || lost_its_mark(k, name))
            err = keep_file(k, dir, name);
    }
    if (err == 0)
        err = sync_places(k);
    rewinddir(list);
    while (err == 0 && next_name(list, "", name)) {
        if (!wal) {
            (void)remove_from(dir, name);
        } else if (is_kept(&k->places, name)) { /* should marking fail, the file is archived twice */
            (void)mark_done(dir, name);
            (void)set_status(dir, name, "done");
        }
    }
    return err;
}

/* pg_rewind and some backups copy the source's .ready files. The source archives those segments. */
static bool is_fresh_copy(const struct backlog_node *node)
{
    return has_file(node->data_dir, "backup_label") &&
           (has_file(node->data_dir, "standby.signal") || has_file(node->data_dir, "recovery.signal"));
}

/* Marks all files in pg_wal as archived. */
static void disown(const char *wal)
{
    char name[BACKLOG_NAME_LEN];
    dir_auto *list = opendir(wal);

    while (next_name(list, "", name))
        (void)mark_done(wal, name);
}

int backlog_keep(const struct backlog_node *node, struct backlog_keep how, char *errmsg)
{
    struct collection k = {.node = node, .how = how, .errmsg = errmsg};
    int err = 0;

    assert(node->system_id != 0);
    /* A stray member's WAL is given up only when its data is about to be rewound or replaced (S131). */
    assert(!how.stray || how.outside);
    find_places(node, &k.places);
    if (how.stray || is_fresh_copy(node)) {
        disown(k.places.wal);
        k.how.unmarked = false;
    }
    if (how.outside) {
        err = keep_directory(&k, k.places.dirs[IN_WAL]);
        remove_if_empty(&k.places, IN_WAL);
    }
    if (err == 0)
        err = keep_directory(&k, k.places.wal);
    assert(!how.outside || !k.used[IN_WAL]);
    return err;
}

int backlog_remove(const struct backlog_node *node, const char *name, char *errmsg)
{
    struct places places;

    find_places(node, &places);
    if (!mark_done(places.wal, name))
        return errmsg_fail(ERR_IO, errmsg, "cannot mark %s as archived in %s: %s", name, places.wal, strerror(errno));
    for (int place = 0; place < PLACES; place++) {
        if (places.dirs[place][0] != '\0' && !remove_from(places.dirs[place], name))
            return errmsg_fail(ERR_IO, errmsg, "cannot remove %s from %s", name, places.dirs[place]);
        remove_if_empty(&places, (enum place)place);
    }
    return 0;
}

int backlog_unshare(const char *data_dir, const char *source_files, char *errmsg)
{
    char wal[BACKLOG_PATH_LEN], path[FILE_PATH_LEN], name[BACKLOG_NAME_LEN], line[BACKLOG_NAME_LEN + 16];
    struct stat file;
    dir_auto *list = NULL;
    bool ok = true;

    snprintf(wal, sizeof(wal), "%.1000s/pg_wal", data_dir);
    list = opendir(wal);
    while (ok && next_name(list, "", name)) {
        snprintf(line, sizeof(line), "./pg_wal/%s\n", name);
        if (stat(file_path(path, wal, name), &file) != 0 || file.st_nlink < 2)
            continue;
        if (source_files == NULL)
            ok = unlink(path) == 0;
        else if (strstr(source_files, line) != NULL)
            ok = copy_file(path, wal, name, 0);
        if (!ok)
            errmsg_set(errmsg, "cannot protect the unarchived %s from being overwritten: %s", path, strerror(errno));
    }
    if (list != NULL)
        (void)directory_synced(wal);
    return ok ? 0 : ERR_BUSY;
}

/* ---- room ---- */

struct room_walk {
    const struct backlog_node *node;
    const struct wal_retention *retention;
    struct places places;
    uint64_t retained;    /* the oldest segment that PostgreSQL retains anyway */
    const char *recorded; /* the segments up to this one are given up; NULL: they are only counted */
    struct backlog_room *room;
    char *errmsg;
};

/* The oldest position that a slot retains, as of the last checkpoint. 0 if a slot cannot be read. */
static uint64_t slots_retain(const char *data_dir)
{
    char slots[PG_PATH_LEN], path[PG_PATH_LEN + 320];
    dir_auto *list = opendir(path_join(slots, data_dir, "pg_replslot"));
    uint64_t oldest = list != NULL ? UINT64_MAX : 0;

    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        uint64_t restart_lsn;

        if (strchr(name, '.') != NULL) /* a slot that is being made or dropped */
            continue;
        snprintf(path, sizeof(path), "%s/%s/state", slots, name);
        if (!file_read_at(path, RESTART_LSN_AT, &restart_lsn, sizeof(restart_lsn)))
            return 0;
        if (restart_lsn != 0)
            oldest = MIN(oldest, restart_lsn);
    }
    return oldest;
}

/* A kept file that is no link of one in pg_wal frees its room at once, but only on its own disk. */
static bool find_place(const struct room_walk *w, const char *dir, const char *name, struct segment_place *ret)
{
    char path[FILE_PATH_LEN];
    struct stat file, wal;
    uint32_t timeline;

    if ((!wal_is_segment(name) && !wal_is_partial(name)) ||
        !segment_parse(name, w->node->control.control.wal_segment_size, &timeline, &ret->number))
        return false;
    ret->in_use = strcmp(name, w->retention->next) == 0 || strcmp(name, w->retention->running) == 0;
    if (dir == w->places.wal) {
        ret->in_wal = true;
        ret->unarchived = has_status(dir, name, "ready");
        return (ret->unarchived || has_status(dir, name, "done")) && !is_kept(&w->places, name);
    }
    if (stat(file_path(path, dir, name), &file) != 0 || stat(w->places.wal, &wal) != 0)
        return false;
    ret->in_wal = file.st_nlink > 1;
    ret->unarchived = true;
    return file.st_dev == wal.st_dev;
}

static int count_unarchived(struct room_walk *w, const char *name)
{
    char segment[BACKLOG_NAME_LEN];
    int err = 0;

    snprintf(segment, sizeof(segment), "%.24s", name);
    if (w->recorded != NULL && strcmp(segment, w->recorded) > 0) /* it has become ready since the record (S231) */
        return 0;
    if (w->recorded != NULL)
        err = backlog_remove(w->node, name, w->errmsg);
    w->room->unarchived_bytes += w->node->control.control.wal_segment_size;
    keep_oldest(w->room->oldest, segment);
    if (strcmp(segment, w->room->newest) > 0)
        memcpy(w->room->newest, segment, sizeof(segment));
    return err;
}

static int walk_directory(struct room_walk *w, const char *dir)
{
    char name[BACKLOG_NAME_LEN];
    dir_auto *list = opendir(dir);
    int err = 0;

    while (err == 0 && next_name(list, "", name)) {
        struct segment_place place;
        enum segment_room room = find_place(w, dir, name, &place) ? segment_room(&place, w->retained) : ROOM_RETAINED;

        if (room == ROOM_REMOVABLE)
            w->room->removable_bytes += w->node->control.control.wal_segment_size;
        else if (room == ROOM_UNARCHIVED)
            err = count_unarchived(w, name);
    }
    return err;
}

static uint64_t oldest_retained(const char *data_dir, const struct wal_retention *retention)
{
    uint64_t redo_lsn = retention->redo_lsn;

    if (retention->rewinds)
        return UINT64_MAX;
    return MIN(redo_lsn - MIN(redo_lsn, retention->keep_bytes), slots_retain(data_dir));
}

static int walk_room(struct room_walk *w)
{
    uint64_t size = w->node->control.control.wal_segment_size, redo_lsn = w->retention->redo_lsn;
    int err;

    memset(w->room, 0, sizeof(*w->room));
    /* With a backup_label, recovery begins elsewhere than pg_control says. */
    if (size == 0 || redo_lsn == 0 || has_file(w->node->data_dir, "backup_label"))
        return 0;
    w->retained = oldest_retained(w->node->data_dir, w->retention) / size;
    find_places(w->node, &w->places);
    err = walk_directory(w, w->places.wal);
    for (int place = 0; place < PLACES && err == 0; place++)
        err = walk_directory(w, w->places.dirs[place]);
    return err;
}

void backlog_measure(const struct backlog_node *node, const struct wal_retention *retention, struct backlog_room *ret)
{
    struct room_walk w = {.node = node, .retention = retention, .room = ret};

    (void)walk_room(&w); /* counting does not fail */
}

int backlog_give_up(const struct backlog_node *node, const struct wal_retention *retention, struct backlog_room *ret,
                    char *errmsg)
{
    struct backlog_room found;
    struct room_walk w = {
        .node = node, .retention = retention, .recorded = found.newest, .room = ret, .errmsg = errmsg};
    int err;

    memset(ret, 0, sizeof(*ret));
    backlog_measure(node, retention, &found);
    if (found.unarchived_bytes == 0)
        return 0;
    err = gap_record_extend(node->raft_dir, node->system_id, found.newest, errmsg);
    return err != 0 ? err : walk_room(&w);
}
