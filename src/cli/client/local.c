#include "local.h"

#include "cli/setup/account.h"
#include "os/fs.h"
#include "os/program.h"
#include "pgquorum/config/programs.h"
#include "pgquorum/raft/peer.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/uv_ports.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

bool local_enter(const struct cli *cli, struct account_scope *scope)
{
    uid_t uid = cli->config_owner;

    if (uid == 0 && cli->config->raft.data_dir != NULL)
        uid = path_owner(cli->config->raft.data_dir);
    return account_enter_uid(uid, scope);
}

int local_raft_open(struct cli *cli, bool make, struct port_fs *ret)
{
    const struct config *config = cli->config;
    const char *directory = config->raft.data_dir;
    struct account_scope scope;
    char errmsg[ERRMSG_LEN];
    struct stat st;

    if (directory == NULL || config->name == NULL || config->scope == NULL || config->raft.self_addr == NULL)
        return cli_error(cli, "this command runs on a node of the cluster: name its configuration file (scope, name, raft) "
                              "with -c");
    if (!local_enter(cli, &scope))
        return cli_error(cli, "cannot switch to the user that runs pgquorum: %s", strerror(errno));
    account_keep(&scope);
    if (stat(directory, &st) != 0) {
        if (!make || errno != ENOENT || geteuid() == 0) /* root would make it for itself */
            return cli_error(cli, "raft.data_dir %s: %s", directory, strerror(errno));
        st.st_uid = geteuid();
    }
    if (cli->config_owner != 0 && st.st_uid == 0)
        return cli_error(cli, "raft.data_dir %s belongs to root, but the configuration file does not; it must be a "
                              "directory of the user that runs pgquorum",
                         directory);
    if (st.st_uid != geteuid())
        return cli_error(cli, "%s belongs to another user: run this as that user, or with sudo. Root acts as the owner "
                              "of the configuration file, or of a symbolic link in this path",
                         directory);
    if (ports_fs_open(directory, ret, errmsg) != 0)
        return cli_error(cli, "%s", errmsg);
    return 0;
}

bool local_replay(const struct cli *cli, struct identity *ret_identity, struct replay *ret)
{
    const char *directory = cli->config->raft.data_dir;
    struct storage_look look = {0};
    struct account_scope scope;
    char errmsg[ERRMSG_LEN];
    struct port_fs fs;
    struct stat st;
    bool ok;

    if (directory != NULL && stat(directory, &st) == 0 && !(cli->config_owner != 0 && st.st_uid == 0) &&
        account_enter_uid(st.st_uid, &scope)) {
        if (ports_fs_open(directory, &fs, errmsg) == 0) {
            storage_look(&fs, &look);
            ports_fs_close(&fs);
        }
        account_leave(&scope);
    }
    *ret_identity = look.identity;
    ok = replay_run(&look.loaded, NULL, NULL, ret, NULL) == 0 && look.identity.joined && look.damage[0] == '\0';
    storage_look_close(&look);
    return ok;
}

bool local_name_members(struct cli *cli, struct buf *nodes)
{
    struct identity identity;
    struct replay replay;
    bool known = local_replay(cli, &identity, &replay);

    for (unsigned i = 0; known && i < replay.state.members_nr; i++) {
        if (replay.state.members[i].api_url[0] != '\0')
            buf_printf(nodes, "%s%s", nodes->len > 0 ? "," : "", replay.state.members[i].api_url);
    }
    replay_close(&replay);
    cli->nodes_are_own = nodes->len > 0;
    cli->nodes = cli->nodes_are_own ? buf_cstr(nodes) : NULL;
    return cli->nodes_are_own;
}

int local_running(const struct cli *cli)
{
    return cli_error(cli, "pgquorum runs here: stop it first (systemctl stop pgquorum), then run this again");
}

pid_t local_agent_pid(const struct cli *cli)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
    char path[PATH_MAX];
    fd_auto fd = -1;

    snprintf(path, sizeof(path), "%s/lock", cli->config->raft.data_dir);
    fd = open(path, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    return fd >= 0 && fcntl(fd, F_GETLK, &lock) == 0 && lock.l_type != F_UNLCK ? lock.l_pid : 0;
}

int local_read(const struct cli *cli, const char *path, struct buf *ret)
{
    FILE *file = fopen(path, "re");
    bool ok;

    if (file == NULL)
        return cli_error(cli, "%s: %s", path, strerror(errno));
    ok = stream_read(file, SIZE_MAX / 2, ret);
    fclose(file);
    if (ok)
        return 0;
    buf_close(ret);
    return cli_error(cli, "%s cannot be read", path);
}

bool local_control(const struct cli *cli, struct controldata *ret)
{
    const struct config_postgresql *postgresql = &cli->config->postgresql;
    const char *name = json_string_value(json_object_get(postgresql->bin_name, "pg_controldata"));
    char program[2 * BIN_DIR_LEN], bin_dir[BIN_DIR_LEN], path[] = "PATH=/usr/bin:/bin", language[] = "LC_ALL=C";
    char *const environ_vars[] = {path, language, NULL};
    const char *const argv[] = {program, postgresql->data_dir, NULL};
    const struct program control = {.argv = argv, .environment = environ_vars, .capture = CAPTURE_STDOUT};
    buf_auto out = {.max = 65536};

    if (postgresql->data_dir == NULL)
        return false;
    (void)programs_of_node(cli->config, bin_dir);
    snprintf(program, sizeof(program), "%s%s%s", bin_dir, bin_dir[0] != '\0' ? "/" : "",
             name != NULL ? name : "pg_controldata");
    return program_run(&control, &out) == 0 && !out.failed && controldata_parse(buf_cstr(&out), ret, NULL) == 0;
}

bool local_is_partner(const struct cli *cli, const char *address)
{
    const struct config_list *partners = &cli->config->raft.partner_addrs;
    char canonical[ADDR_LEN];

    return ANY_OF(partners->items, partners->n, item,
                  peers_canonical_address(*item, canonical) == 0 && strcmp(canonical, address) == 0);
}
