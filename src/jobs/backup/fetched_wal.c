#include "fetched_wal.h"

#include "os/fs.h"
#include "pgquorum/base/scoped.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { UNUSED_S = 600 };

static bool make_directory(const char *path)
{
    return mkdir(path, 0700) == 0 || errno == EEXIST;
}

static void remove_directory(const char *path)
{
    if (path != NULL)
        (void)directory_unlink(&(struct job){0}, path);
}

/* A data directory that is a link may lead to another disk. */
static bool shares_disk(const char *wal_dir, const char *data_dir)
{
    struct stat wal, data;

    return stat(wal_dir, &wal) != 0 || stat(data_dir, &data) != 0 || wal.st_dev == data.st_dev;
}

bool fetched_wal_create(const struct copy *c)
{
    if (c->wal_dir == NULL || is_mount_point(c->data_dir) || !make_directory(c->wal_dir))
        return false;
    if (shares_disk(c->wal_dir, c->data_dir))
        return true;
    remove_directory(c->wal_dir);
    return false;
}

bool fetched_wal_hand_over(const struct copy *c, char ret[PG_PATH_LEN])
{
    path_join(ret, c->data_dir, FETCHED_WAL);
    if (c->wal_dir != NULL && rename(c->wal_dir, ret) != 0)
        remove_directory(c->wal_dir);
    return make_directory(ret);
}

static void remove_last_files(const char *directory, uint64_t bytes)
{
    struct dirent **entries = NULL;
    char path[PG_PATH_LEN];
    int left;

    if (directory == NULL || disk_has_room(directory, bytes))
        return;
    left = scandir(directory, &entries, NULL, alphasort);
    while (left > 0) {
        left--;
        if (!disk_has_room(directory, bytes))
            (void)unlink(path_join(path, directory, entries[left]->d_name));
        free(entries[left]);
    }
    free((void *)entries);
}

void fetched_wal_give_way(const struct copy *c, uint64_t bytes)
{
    char inside[PG_PATH_LEN];

    remove_last_files(c->wal_dir, bytes + FETCHED_WAL_MARGIN);
    remove_last_files(path_join(inside, c->data_dir, FETCHED_WAL), bytes + FETCHED_WAL_MARGIN);
}

void fetched_wal_remove_inside(const struct copy *c)
{
    char inside[PG_PATH_LEN];

    remove_directory(path_join(inside, c->data_dir, FETCHED_WAL));
}

void fetched_wal_remove(const struct copy *c)
{
    remove_directory(c->wal_dir);
    fetched_wal_remove_inside(c);
}

/* The descriptor stays open, and so keeps the lock. */
void fetched_wal_claim(const char *wal_dir)
{
    (void)flock(open(wal_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC), LOCK_SH | LOCK_NB);
}

void fetched_wal_sweep(const char *wal_dir, bool restore_runs)
{
    fd_auto fd = open(wal_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    struct stat st;

    if (fd >= 0 && fstat(fd, &st) == 0 && (!restore_runs || labs(time(NULL) - st.st_mtime) > UNUSED_S) &&
        flock(fd, LOCK_EX | LOCK_NB) == 0)
        remove_directory(wal_dir);
}
