#include "raft_files.h"

#include "cli/client/local.h"
#include "cli/internal.h"
#include "os/fs.h"
#include "pgquorum/agent/known_members.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/raft/storage.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

/* In this order: with any of them missing the agent refuses the rest, so a crash between leaves nothing that
 * could vote. Running the command again moves the rest. */
static const char *const files[] = {"identity", "snapshot", "log"};

/* False if the configuration is not that of a database host. */
static bool members_path(const struct config *config, char ret[PATH_MAX])
{
    if (config->postgresql.data_dir == NULL || config->scope == NULL || config->name == NULL ||
        config->raft.self_addr == NULL)
        return false;
    snprintf(ret, PATH_MAX, "%s/" KEPT_MEMBERS_FILE, config->postgresql.data_dir);
    return true;
}

unsigned raft_remembered_voters(const struct cli *cli, char ret[VOTERS_MAX][ADDR_LEN])
{
    const struct config *config = cli->config;
    char path[PATH_MAX];

    if (!members_path(config, path))
        return 0;
    return known_members_read(path, config->scope, config->namespace_, config->name, ret);
}

bool raft_is_only_member(const struct cli *cli)
{
    const struct config *config = cli->config;
    char path[PATH_MAX], others[VOTERS_MAX][ADDR_LEN];

    return members_path(config, path) &&
           known_members_lists(path, config->scope, config->namespace_, config->name, config->raft.self_addr) &&
           raft_remembered_voters(cli, others) == 0;
}

int raft_files_lock(const struct cli *cli, const struct port_fs *fs)
{
    int fd = fs->open(fs->ctx, "lock", O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    int rv = fd < 0 ? fd : fs->lock(fs->ctx, fd);

    if (rv == 0)
        return fd;
    if (fd >= 0)
        fs->close(fs->ctx, fd);
    if (rv == -EAGAIN || rv == -EACCES)
        local_running(cli);
    else
        cli_error(cli, "%s/lock: %s", cli->config->raft.data_dir, strerror(-rv));
    return -1;
}

int raft_files_move_aside(const struct cli *cli, const struct port_fs *fs)
{
    const char *directory = cli->config->raft.data_dir;
    char name[NAME_LEN] = AUTOMATIC_ASIDE, aside[CLI_TEXT_LEN], to[2 * NAME_LEN];
    unsigned moved = 0;
    time_t now = (time_t)(cli_wall_us(cli) / 1000000);
    struct tm tm;

    if (!cli_flag(cli, "automatic"))
        strftime(name, sizeof(name), "aside-%Y%m%d-%H%M%S", localtime_r(&now, &tm));
    snprintf(aside, sizeof(aside), "%s/%s", directory, name);
    if (mkdir(aside, 0700) != 0 && errno != EEXIST)
        return cli_error(cli, "%s: %s", aside, strerror(errno));
    EACH_OF(files, LENGTH_OF(files), file) {
        int rv;

        snprintf(to, sizeof(to), "%s/%s", name, *file);
        rv = fs->rename(fs->ctx, *file, to);
        if (rv != 0 && rv != -ENOENT)
            return cli_error(cli, "%s/%s: %s. Run this again", directory, *file, strerror(-rv));
        moved += rv == 0;
        rv = fs->sync_dir(fs->ctx);
        if (rv != 0)
            return cli_error(cli, "%s: %s. Run this again", directory, strerror(-rv));
    }
    if (moved == 0) {
        rmdir(aside);
        cli_say(cli, "%s is empty already.", directory);
    } else {
        cli_say(cli, "Moved to %s.", aside);
    }
    return 0;
}

int raft_files_permit(const struct cli *cli)
{
    struct job io = {0};
    char path[PATH_MAX];

    snprintf(path, sizeof(path), "%s/" STORAGE_PERMIT, cli->config->raft.data_dir);
    if (write_atomically(&io, path, "`pgquorum recover` allows this node to bootstrap one cluster.\n", 0600, true) != 0)
        return cli_error(cli, "%s", io.errmsg);
    return 0;
}
