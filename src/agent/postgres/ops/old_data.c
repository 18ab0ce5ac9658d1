#include "old_data.h"

#include "agent/postgres/pg.h"

#include <fts.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

void old_data_path(const struct pg *pg, char ret[PG_PATH_LEN])
{
    snprintf(ret, PG_PATH_LEN, "%.*s.pgquorum-old", PG_PATH_LEN - 32, pg->data_dir);
}

void damaged_data_path(const char *data_dir, char ret[PG_PATH_LEN])
{
    snprintf(ret, PG_PATH_LEN, "%.*s.pgquorum-damaged", PG_PATH_LEN - 32, data_dir);
}

/* The copy will be about as large as the old data without its WAL. Blocks count, for file systems that compress. */
static bool has_room(const char *data_dir)
{
    char *roots[] = {(char *)data_dir, NULL};
    FTS *tree = fts_open(roots, FTS_PHYSICAL | FTS_NOCHDIR, NULL);
    uint64_t bytes = 0;

    for (FTSENT *entry; tree != NULL && (entry = fts_read(tree)) != NULL;) {
        if (entry->fts_info == FTS_F)
            bytes += (uint64_t)entry->fts_statp->st_blocks * S_BLKSIZE;
        else if (entry->fts_level == 1 && strcmp(entry->fts_name, "pg_wal") == 0)
            fts_set(tree, entry, FTS_SKIP);
    }
    if (tree != NULL)
        fts_close(tree);
    return disk_has_room(data_dir, bytes);
}

const char *old_data_obstacle(const char *data_dir, bool damaged)
{
    char path[PG_PATH_LEN];

    damaged_data_path(data_dir, path);
    if (damaged && access(path, F_OK) == 0)
        return "DATA_DIR.pgquorum-damaged still holds earlier data";
    if (is_mount_point(data_dir) || is_mount_point(path_join(path, data_dir, "pg_wal")))
        return "the data directory or its pg_wal is a mount point";
    if (files_has_links(data_dir))
        return "the data directory is a link, or has tablespaces or a linked pg_wal";
    if (access(path_join(path, data_dir, ".."), W_OK) != 0)
        return "the data directory's parent is not writable";
    return has_room(data_dir) ? NULL : "the disk cannot hold both";
}

static void old_data_run(struct job *job)
{
    struct old_data_job *old = (struct old_data_job *)(void *)job;

    old->exists = old->in_place || directory_empty(old->aside) <= 0;
    old->obstacle = old->in_place ? old_data_obstacle(old->data_dir, old->damaged) : NULL;
}

struct job *old_data_job_new(const struct pg *pg, bool in_place)
{
    struct old_data_job old = {.job.run = old_data_run, .in_place = in_place, .damaged = pg->op.order.heals};

    snprintf(old.data_dir, sizeof(old.data_dir), "%s", pg->data_dir);
    old_data_path(pg, old.aside);
    return JOB_COPY(old);
}
