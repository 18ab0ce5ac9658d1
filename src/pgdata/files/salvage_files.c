#include "salvage_files.h"

#include "kept_data.h"
#include "neighbours.h"
#include "os/job.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/status.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    STEP_BYTES = 64 << 20, /* between two chances to cancel */
    FILE_COST = 64 << 10,  /* what a file's sync counts for */
    ENTRIES_MAX = 1 << 30,
};

static void final_path(const struct salvage_copy *copy, char ret[PG_PATH_LEN])
{
    text_append(neighbour_path(ret, copy->data_dir, NEIGHBOUR_SALVAGE), PG_PATH_LEN, "%" PRIu64, copy->epoch);
}

bool salvage_exists(const struct salvage_copy *copy)
{
    char path[PG_PATH_LEN];

    final_path(copy, path);
    return has_file(path, KEPT_NOTE_FILE);
}

/* Whether a subdirectory is copied. Of symbolic links, only pg_wal and the tablespaces are followed. */
static bool belongs(const char *parent, const char *name, const char *path)
{
    struct stat link;

    if (strcmp(name, "lost+found") == 0)
        return false;
    return strcmp(parent, "pg_tblspc/") == 0 || strcmp(name, "pg_wal") == 0 || lstat(path, &link) != 0 ||
           !S_ISLNK(link.st_mode);
}

static int list_directory(struct job *job, struct salvage_copy *copy, const char *parent, uint64_t *bytes)
{
    char directory[PG_PATH_LEN], path[PG_PATH_LEN];
    dir_auto *list = opendir(path_join(directory, copy->data_dir, parent));
    struct stat file;

    if (list == NULL)
        return file_failed(job, "read", directory);
    while (job->err == 0) {
        const char *name;

        errno = 0; /* only errno tells a failed read from the end of the directory */
        name = directory_next(list);
        if (name == NULL)
            break;
        if (stat(path_join(path, directory, name), &file) != 0) {
            if (errno != ENOENT || path[0] == '\0')
                (void)file_failed(job, "inspect", path);
        } else if (S_ISDIR(file.st_mode) ? belongs(parent, name, path)
                                         : S_ISREG(file.st_mode) && strcmp(name, "postmaster.pid") != 0) {
            buf_printf(&copy->entries, "%s%s%s", parent, name, S_ISDIR(file.st_mode) ? "/" : "");
            buf_append(&copy->entries, "", 1);
            *bytes += (uint64_t)file.st_size;
        }
    }
    if (job->err == 0 && errno != 0)
        (void)file_failed(job, "read", directory);
    return job->err;
}

static const char *entry_at(const struct salvage_copy *copy, size_t offset)
{
    return (const char *)copy->entries.bytes + offset;
}

static bool is_directory(const char *entry)
{
    return entry[strlen(entry) - 1] == '/';
}

static int list_tree(struct job *job, struct salvage_copy *copy, uint64_t *bytes)
{
    char entry[PG_PATH_LEN];

    buf_init(&copy->entries, ENTRIES_MAX);
    (void)list_directory(job, copy, "", bytes);
    for (size_t at = 0; job->err == 0 && !copy->entries.failed && at < copy->entries.len;
         at += strlen(entry_at(copy, at)) + 1) {
        snprintf(entry, sizeof(entry), "%s", entry_at(copy, at)); /* the list moves as it grows */
        if (is_directory(entry))
            (void)list_directory(job, copy, entry, bytes);
    }
    if (job->err == 0 && copy->entries.failed)
        job->err = ERR_NOMEM;
    return job->err;
}

int salvage_prepare(struct job *job, struct salvage_copy *copy)
{
    char work[PG_PATH_LEN];
    uint64_t bytes = 0, room;
    struct statvfs disk;

    neighbour_path(work, copy->data_dir, NEIGHBOUR_COPYING);
    if (data_delete(job, copy->data_dir, work, PROOF_ORIGINAL, NULL) != 0 || list_tree(job, copy, &bytes) != 0)
        return job->err;
    if (mkdir(work, 0700) != 0 || statvfs(work, &disk) != 0)
        return file_failed(job, "create directory", work);
    bytes += volume_low_bytes((uint64_t)disk.f_blocks * disk.f_frsize);
    room = (uint64_t)disk.f_bavail * disk.f_frsize;
    if (bytes <= room)
        return 0;
    (void)rmdir(work);
    return job_error(job, ERR_IO, "a copy beside %.150s needs %" PRIu64 " MB of free space, and there are %" PRIu64,
                     copy->data_dir, bytes >> 20, room >> 20);
}

static int finish(struct job *job, struct salvage_copy *copy, const char *work)
{
    char path[PG_PATH_LEN];

    for (size_t at = 0; at < copy->entries.len; at += strlen(entry_at(copy, at)) + 1) {
        if (is_directory(entry_at(copy, at)) && !directory_synced(path_join(path, work, entry_at(copy, at))))
            return file_failed(job, "sync", path);
    }
    if (kept_write_note(job, work, copy->note) != 0)
        return job->err;
    final_path(copy, path);
    if (!directory_synced(work) || rename(work, path) != 0)
        return file_failed(job, "create", path);
    errno = sync_parent(path);
    copy->finished = errno == 0;
    return copy->finished ? 0 : file_failed(job, "sync", path);
}

int salvage_step(struct job *job, struct salvage_copy *copy)
{
    char work[PG_PATH_LEN], from[PG_PATH_LEN], to[PG_PATH_LEN];
    struct stat file;

    neighbour_path(work, copy->data_dir, NEIGHBOUR_COPYING);
    for (off_t bytes = 0; job->err == 0 && bytes < STEP_BYTES && copy->done < copy->entries.len; bytes += FILE_COST) {
        const char *entry = entry_at(copy, copy->done);

        copy->done += strlen(entry) + 1;
        if (stat(path_join(from, copy->data_dir, entry), &file) != 0) {
            if (errno != ENOENT) /* the agent may have archived it meanwhile */
                (void)file_failed(job, "inspect", from);
            continue;
        }
        bytes += file.st_size;
        path_join(to, work, entry);
        if (is_directory(entry) ? mkdir(to, 0700) != 0 : !file_copy(from, to, O_EXCL))
            (void)file_failed(job, "copy", from);
    }
    if (job->err == 0 && copy->done == copy->entries.len)
        (void)finish(job, copy, work);
    if (job->err != 0)
        (void)data_delete(job, copy->data_dir, work, PROOF_ORIGINAL, NULL);
    return job->err;
}
