/* Detects volumes that were mounted the way the `postgres` image expects them. A new member that ignored them would
 * keep its data in a volume that is deleted with the container, or create an empty database beside the owner's. */

#include "container.h"

#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "os/fs.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/text.h"

#include <glob.h>
#include <mntent.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define POSTGRES_HOME "/var/lib/postgresql"

/* A data directory at `top`, or up to two levels below it, as data/pgdata and 18/docker are. */
static bool find_database(const char *top, char ret[PG_PATH_LEN])
{
    static const char *const levels[] = {"PG_VERSION", "*/PG_VERSION", "*/*/PG_VERSION"};
    char pattern[PG_PATH_LEN];

    ret[0] = '\0';
    if (top == NULL)
        return false;
    for (size_t i = 0; ret[0] == '\0' && i < LENGTH_OF(levels); i++) {
        glob_t found = {0};

        if (glob(path_join(pattern, top, levels[i]), 0, NULL, &found) == 0)
            snprintf(ret, PG_PATH_LEN, "%s", found.gl_pathv[0]);
        globfree(&found);
    }
    return ret[0] != '\0';
}

struct mounts {
    bool data_is_mounted;       /* the data directory is not on the container's own root */
    char unused[PG_PATH_LEN];   /* a writable mount in POSTGRES_HOME that does not hold the data directory; "" none */
    char database[PG_PATH_LEN]; /* the file PG_VERSION of a database that is mounted in POSTGRES_HOME; "" none */
};

/* A mounted file, such as a key, is no volume. Neither is a mount that a later one has hidden. */
static bool is_volume(const char *path)
{
    struct stat st;

    return is_mount_point(path) && stat(path, &st) == 0 && S_ISDIR(st.st_mode);
}

static void read_mounts(const char *data_dir, struct mounts *ret)
{
    FILE *table = setmntent("/proc/self/mounts", "re");

    *ret = (struct mounts){0};
    if (table == NULL)
        return;
    for (const struct mntent *entry = getmntent(table); entry != NULL; entry = getmntent(table)) {
        const char *path = entry->mnt_dir;
        bool holds_data = !same_text(path, "/") && path_is_within(data_dir, path);

        ret->data_is_mounted |= holds_data;
        if (!path_is_within(path, POSTGRES_HOME) || !is_volume(path))
            continue;
        if (ret->database[0] == '\0')
            (void)find_database(path, ret->database);
        if (!holds_data && hasmntopt(entry, MNTOPT_RO) == NULL)
            snprintf(ret->unused, sizeof(ret->unused), "%s", path);
    }
    endmntent(table);
}

/* Where the owner seems to expect the data, though it is not there; NULL nowhere. With PGQUORUM_VOLUME the owner has
 * chosen the place, and other mounts are suspect only if that place is on none. */
static const char *ignored_place(const struct setup *s, const struct mounts *mounts)
{
    const char *pgdata = container_environ(s->cli, "PGDATA");
    bool chosen = container_environ(s->cli, "PGQUORUM_VOLUME") != NULL;

    if (!chosen && pgdata != NULL && !same_text(pgdata, s->data_dir))
        return pgdata;
    if (mounts->unused[0] == '\0' || (chosen && mounts->data_is_mounted))
        return NULL;
    return mounts->unused;
}

int container_check_mounts(struct setup *s)
{
    const char *pgdata = container_environ(s->cli, "PGDATA"), *volume = container_volume(s->cli), *ignored;
    bool member = data_major(s->data_dir) != 0 || access(s->raft_dir, F_OK) == 0;
    struct mounts mounts;
    char *found = mounts.database;

    read_mounts(s->data_dir, &mounts);
    if (!member && (found[0] != '\0' || find_database(volume, found) || find_database(pgdata, found))) {
        return setup_fail(s, SETUP_FAILED,
                          "%s shows that a database is mounted, so no empty one is created beside it. "
                          "Unmount it, and move its contents with pg_dumpall",
                          found);
    }
    ignored = ignored_place(s, &mounts);
    if (ignored == NULL)
        return 0;
    if (member) {
        setup_warn(s, "%s is not used: this member's data is in %s, so keep that volume", ignored, volume);
        return 0;
    }
    return setup_fail(s, SETUP_USAGE,
                      "%s would not be used, and the data would be lost with the container. Mount the "
                      "volume at %s and unset PGDATA, or name its mount point in PGQUORUM_VOLUME",
                      ignored, volume);
}
