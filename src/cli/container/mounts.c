/* What was mounted for the `postgres` image. A new member that ignored it would keep its data in a volume that goes
 * with the container, or create an empty database beside the owner's. */

#include "container.h"

#include "os/fs.h"
#include "pgquorum/file_head.h"
#include "pgquorum/text.h"

#include <glob.h>
#include <unistd.h>

#define POSTGRES_HOME "/var/lib/postgresql"

/* A data directory at `top`, or up to two levels below it, as data/pgdata and 18/docker are. */
static bool find_database(const char *top, char ret[PG_PATH_LEN])
{
    static const char *const levels[] = {"PG_VERSION", "*/PG_VERSION", "*/*/PG_VERSION"};
    char pattern[PG_PATH_LEN];

    ret[0] = '\0';
    for (size_t i = 0; top != NULL && ret[0] == '\0' && i < sizeof(levels) / sizeof(levels[0]); i++) {
        glob_t found = {0};

        if (glob(path_join(pattern, top, levels[i]), 0, NULL, &found) == 0)
            snprintf(ret, PG_PATH_LEN, "%s", found.gl_pathv[0]);
        globfree(&found);
    }
    return ret[0] != '\0';
}

int container_check_mounts(struct setup *s)
{
    const char *pgdata = container_environ(s->cli, "PGDATA"), *volume = container_volume(s->cli), *ignored = pgdata;
    const char *mount = is_mount_point(POSTGRES_HOME "/data") ? POSTGRES_HOME "/data"
                        : is_mount_point(POSTGRES_HOME)       ? POSTGRES_HOME
                                                              : NULL;
    bool member = data_major(s->data_dir) != 0 || access(s->raft_dir, F_OK) == 0;
    char found[PG_PATH_LEN];

    if (!member && (find_database(volume, found) || find_database(pgdata, found) || find_database(mount, found)))
        return setup_fail(s, SETUP_FAILED, "%s shows that a database is mounted, so no empty one is created beside it. "
                                           "Unmount it, and move its contents with pg_dumpall",
                          found);
    if (ignored == NULL || same_text(ignored, s->data_dir))
        ignored = mount != NULL && !starts_with(s->data_dir, mount) ? mount : NULL;
    if (ignored == NULL || container_environ(s->cli, "PGQUORUM_VOLUME") != NULL)
        return 0;
    if (member) {
        setup_warn(s, "%s is not used: this member's data is in %s, so keep that volume", ignored, volume);
        return 0;
    }
    return setup_fail(s, SETUP_USAGE, "%s would not be used, and the data would be lost with the container. Mount the "
                                      "volume at %s and unset PGDATA, or name its mount point in PGQUORUM_VOLUME",
                      ignored, volume);
}
