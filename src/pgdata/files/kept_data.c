#include "kept_data.h"

#include "pgquorum/base/file_head.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/raft/status.h"

#include <dirent.h>
#include <fts.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

static const char no_note[] = "some data";

uint64_t kept_tree_bytes(const char *directory, bool with_wal)
{
    char *roots[] = {(char *)directory, NULL};
    FTS *tree = fts_open(roots, FTS_PHYSICAL | FTS_NOCHDIR, NULL);
    uint64_t bytes = 0;

    if (tree == NULL)
        return 0;
    for (FTSENT *entry = fts_read(tree); entry != NULL; entry = fts_read(tree)) {
        if (entry->fts_info == FTS_F)
            bytes += (uint64_t)entry->fts_statp->st_blocks * S_BLKSIZE;
        else if (!with_wal && entry->fts_level == 1 && strcmp(entry->fts_name, "pg_wal") == 0)
            fts_set(tree, entry, FTS_SKIP);
    }
    fts_close(tree);
    return bytes;
}

bool kept_fits(const char *path)
{
    struct statvfs disk;

    return statvfs(path, &disk) != 0 || disk_has_room(path, volume_low_bytes((uint64_t)disk.f_blocks * disk.f_frsize));
}

int kept_write_note(struct job *job, const char *directory, const char *note)
{
    char path[PG_PATH_LEN];

    return write_atomically(job, path_join(path, directory, KEPT_NOTE_FILE), note, 0600, true);
}

static enum text_code code_of_note(enum kept_kind kind, const char *note)
{
    if (kind != KEPT_FILES)
        return strstr(note, KEPT_NOTE_BEFORE_DOUBT) != NULL ? CODE_COMMITS_DOUBTED : CODE_COMMITS_PROMISED;
    if (starts_with(note, KEPT_NOTE_NO_LOSS) || starts_with(note, KEPT_NOTE_LOSS_UNLIKELY))
        return CODE_LOSS_UNLIKELY;
    return starts_with(note, KEPT_NOTE_LOSS_POSSIBLE) ? CODE_LOSS_POSSIBLE : CODE_LOSS_CERTAIN;
}

/* Chooses the directory to report for a kind: the first one found, unless a later one's note shows a more certain loss
 * of data. */
static void consider(void *kept, const struct neighbour *row, const char *directory)
{
    struct kept_data found = {0}, *shown = (struct kept_data *)kept + row->shown;
    char path[PG_PATH_LEN];

    if (row->shown == KEPT_KINDS)
        return;
    if (!file_head(path_join(path, directory, KEPT_NOTE_FILE), found.note, sizeof(found.note)))
        snprintf(found.note, sizeof(found.note), "%s", no_note);
    found.code = code_of_note(row->shown, found.note);
    if (shown->dir[0] != '\0' && (row->shown != KEPT_FILES || found.code <= shown->code))
        return;
    snprintf(found.dir, sizeof(found.dir), "%s", directory);
    found.bytes = kept_tree_bytes(directory, true);
    *shown = found;
}

void kept_find(const char *data_dir, struct kept_data kept[KEPT_KINDS])
{
    for (unsigned kind = 0; kind < KEPT_KINDS; kind++) {
        bool unfinished = kind == KEPT_FILES && same_text(kept[kind].note, no_note);

        if (unfinished || access(kept[kind].dir, F_OK) != 0)
            memset(&kept[kind], 0, sizeof(kept[kind]));
    }
    neighbours_visit(data_dir, consider, kept);
}

bool kept_has_old_data(const char *data_dir)
{
    char path[PG_PATH_LEN];

    return access(neighbour_path(path, data_dir, NEIGHBOUR_KEPT), F_OK) == 0 ||
           access(neighbour_path(path, data_dir, NEIGHBOUR_DAMAGED), F_OK) == 0;
}

int kept_remove_old_data(struct job *job, const char *data_dir, enum deletion_proof proof)
{
    char path[PG_PATH_LEN];

    for (enum neighbour_kind kind = 0; kind < NEIGHBOUR_KINDS; kind++) {
        if (neighbours[kind].shown == KEPT_OLD_DATA && (neighbours[kind].proofs & proof) != 0 &&
            data_delete(job, data_dir, neighbour_path(path, data_dir, kind), proof, NULL) != 0)
            return job->err;
    }
    return 0;
}

bool files_has_links(const char *path)
{
    char inside[PG_PATH_LEN];
    dir_auto *dir = opendir(path_join(inside, path, "pg_tblspc"));
    struct stat st;

    if (lstat(path, &st) == 0 && S_ISLNK(st.st_mode))
        return true; /* the directory itself: a new one would be made on another disk */
    if (lstat(path_join(inside, path, "pg_wal"), &st) == 0 && S_ISLNK(st.st_mode))
        return true;
    for (const char *name = directory_next(dir); name != NULL; name = directory_next(dir)) {
        if (name[0] != '.')
            return true;
    }
    return false;
}

const char *old_data_obstacle(const char *data_dir)
{
    char path[PG_PATH_LEN];

    /* The second is left if the agent has ended between an earlier base backup and the renaming. */
    if (kept_has_old_data(data_dir) || directory_empty(neighbour_path(path, data_dir, NEIGHBOUR_OLD)) <= 0)
        return "earlier data is still kept (see `pgquorum status`)";
    if (is_mount_point(data_dir) || is_mount_point(path_join(path, data_dir, "pg_wal")))
        return "the data directory or its pg_wal is a mount point";
    if (files_has_links(data_dir))
        return "the data directory is a link, or has tablespaces or a linked pg_wal";
    if (access(path_join(path, data_dir, ".."), W_OK) != 0)
        return "the data directory's parent is not writable";
    /* The copy will be about as large as the old data without its WAL. */
    return disk_has_room(data_dir, kept_tree_bytes(data_dir, false)) ? NULL : "the disk cannot hold both";
}
