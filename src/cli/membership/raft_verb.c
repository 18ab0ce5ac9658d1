#include "cli/client/local.h"
#include "raft_files.h"

#include "cli/container/container.h"
#include "cli/setup/account.h"
#include "cli/wait.h"
#include "os/fs.h"
#include "pgquorum/join/join_protocol.h"
#include "pgquorum/raft/recovery.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/uv_ports.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* raft inspect, backup, restore and reseed: on the Raft directory itself, without asking the agent.
 *
 * reseed: what this node's Raft directory holds is damaged, or of a cluster that went on without it. It is
 * moved aside, never deleted; started anew, the node is taken in under a new id (docs/operate/membership.md). */

enum { SETTLE_MS = 3000, LOOK_AGAIN_MS = 50 };

/* "http://host:port,..." of the members that the directory knows; "" none. A damaged log may lack the newer ones, so
 * those that the data directory remembers are added, with this member's port. */
static void known_nodes(const struct cli *cli, const struct port_fs *fs, char *ret, size_t len)
{
    struct storage_look look;
    struct replay replay;
    char voters[VOTERS_MAX][ADDR_LEN], own[URL_LEN], host[ADDR_LEN], address[ADDR_LEN];
    unsigned voters_nr = cluster_own_base(cli, own) ? raft_remembered_voters(cli, voters) : 0;
    int port;

    ret[0] = '\0';
    storage_look(fs, &look);
    (void)replay_run(&look.loaded, NULL, NULL, &replay, NULL);
    EACH_OF(replay.state.members, replay.state.members_nr, m) {
        if (strcmp(m->name, cli->config->name) != 0 && m->api_url[0] != '\0')
            text_append_item(ret, len, ",", m->api_url);
    }
    EACH_OF(voters, voters_nr, voter) {
        if (state_find_member_address(&replay.state, *voter) != NULL ||
            config_split_address(*voter, 0, host, sizeof(host), &port) != 0)
            continue;
        join_address(host, (unsigned)strtoul(strrchr(own, ':') + 1, NULL, 10), address);
        text_append_item(ret, len, ",", address);
    }
    replay_close(&replay);
    storage_look_close(&look);
}

/* The node will look for the cluster where its file says. The file of `init` names nobody, and needs no change. */
static void say_moved_members(const struct cli *cli, const char *base)
{
    json_auto_t *raft = cli_get_json(cli, base, "/raft");
    char addresses[CLI_TEXT_LEN] = "", voters[VOTERS_MAX][ADDR_LEN];
    unsigned voters_nr = cli->config->raft.partner_addrs.n == 0 ? raft_remembered_voters(cli, voters) : 0;
    bool found = false;

    EACH_ITEM(json_object_get(raft, "servers"), server) {
        const char *address = member_text(server, "address");

        if (strcmp(member_text(server, "name"), cli->config->name) == 0)
            continue;
        found = found || local_is_partner(cli, address) || names_contain(voters, voters_nr, address);
        text_append_item(addresses, sizeof(addresses), ", ", address);
    }
    if (raft == NULL)
        cli_say(cli, "Before the start: check that raft.partner_addrs names a member; %s does not answer /raft.", base);
    else if (!found && addresses[0] != '\0')
        cli_say(cli, "Before the start: raft.partner_addrs no longer names any member. The members are at %s.",
                addresses);
}

/* The others by themselves. This node may have been their Raft leader until a moment ago, so they get time to elect
 * another. */
static bool others_have_majority(const struct cli *cli, const struct cluster *c)
{
    enum { ELECTION_MS = 10000,
           POLL_MS = 250 };
    struct wait wait = wait_begin(cli, "the other voters to elect a leader", ELECTION_MS, POLL_MS);

    do {
        call_auto call = {0};

        if (cli_call(cli, c->base, "GET", "/cluster?consistent=true", NULL, CLI_PATIENT_MS, &call) && call.status == 200)
            return true;
    } while (wait_again(&wait));
    return false;
}

static bool has_other_primary(const struct cli *cli, const struct cluster *c)
{
    const struct api_member *leader = cluster_leader(c);

    return member_in_state(leader, API_RUNNING) && strcmp(member_name(leader), cli->config->name) != 0;
}

/* The directory of an earlier automatic reseed prevents another: a disk that damages logs needs an operator. */
static int automatic_allowed(const struct cli *cli, const struct port_fs *fs)
{
    const struct config *config = cli->config;
    struct storage_look look;
    char aside[PATH_MAX];
    bool plain;

    storage_look(fs, &look);
    plain = storage_only_log_corrupt(&look, config->scope, config->name, config->raft.self_addr);
    storage_look_close(&look);
    if (!plain)
        return cli_error(cli, "nothing was changed: this is not just a damaged log of this member; see '%s raft inspect'",
                         cli->program);
    snprintf(aside, sizeof(aside), "%s/" AUTOMATIC_ASIDE, config->raft.data_dir);
    if (access(aside, F_OK) == 0)
        return cli_error(cli, "nothing was changed: the log was damaged before. Check the disk, then remove %s", aside);
    return 0;
}

/* A lower bound for safety, not a proof: with a majority elsewhere this node is not needed to remember. */
static int reseed_allowed(struct cli *cli, const struct port_fs *fs)
{
    char nodes[MEMBERS_MAX * URL_LEN];
    const char *given = cli->nodes;
    cluster_auto c = {0};
    bool quorum, settled, automatic = cli_flag(cli, "automatic");
    int rv = automatic ? automatic_allowed(cli, fs) : 0;

    if (rv != 0 || cli_flag(cli, "force"))
        return rv;
    if (given == NULL && raft_is_only_member(cli))
        return cli_error(cli, "nothing was changed: " RAFT_ONLY_MEMBER);
    known_nodes(cli, fs, nodes, sizeof(nodes));
    if (cli->nodes == NULL && nodes[0] != '\0')
        cli->nodes = nodes;
    cli->nodes_are_own = cli->nodes != given;
    rv = cluster_find(cli, NULL, &c);
    cli->nodes = given;
    if (rv != 0) /* it has said whom it asked */
        return cli_error(cli, "nothing was changed: this directory may be the last that knows the cluster. Start the "
                              "other members, or name one that runs with -d host:port. " RAFT_ALL_LOST);
    if (c.base[0] == '\0')
        return cli_error(cli, "nothing was changed: the nodes that answer are of another cluster, and this directory may be the "
                              "last that knows its own. Name a node that runs with -d host:port. To proceed anyway: --force");
    quorum = others_have_majority(cli, &c);
    settled = c.quorum && has_other_primary(cli, &c) && !cluster_paused(&c);
    if (quorum)
        say_moved_members(cli, c.base);
    if (quorum && automatic && !settled)
        return cli_error(cli, "nothing was changed: the cluster is paused, or no other member is a running primary");
    if (!quorum)
        return cli_error(cli, "nothing was changed: the nodes that answer have no majority, and this directory may be "
                              "needed for one. Start the missing members. If that gives them no majority, run '%s "
                              "takeover' on one of them, and then this command again. " RAFT_ALL_LOST, cli->program);
    return 0;
}

static int reseed(struct cli *cli)
{
    struct port_fs fs;
    int rv = cli_flag(cli, "automatic") ? 0 : container_hold(cli), fd;

    if (rv != 0 || (rv = local_raft_open(cli, false, &fs)) != 0)
        return rv;
    fd = raft_files_lock(cli, &fs);
    rv = fd < 0 ? 1 : reseed_allowed(cli, &fs);
    if (rv == 0)
        rv = raft_files_move_aside(cli, &fs);
    if (rv == 0 && !cli_flag(cli, "automatic") && raft_is_only_member(cli))
        cli_say(cli, "Next: '%s recover', since this host is the cluster's only member.", cli->program);
    else if (rv == 0 && !cli_flag(cli, "automatic"))
        cli_say(cli, "Next: start pgquorum here. The node rejoins with a new id; its data directory is kept.");
    if (fd >= 0)
        fs.close(fs.ctx, fd);
    ports_fs_close(&fs);
    return rv;
}

/* ---- backup ---- */

/* The agent may replace its files while they are read: then a moment later they fit together. */
static int look_again(const struct cli *cli, const struct port_fs *fs, struct buf *out, char *errmsg)
{
    struct storage_look look;
    struct wait wait = wait_begin(cli, NULL, SETTLE_MS, LOOK_AGAIN_MS);
    int rv;

    do {
        buf_clear(out);
        storage_look(fs, &look);
        rv = backup_encode(&look, out, errmsg);
        storage_look_close(&look);
    } while (rv == ERR_CORRUPT && wait_again(&wait));
    return rv;
}

/* Written aside and renamed, readable by its owner only; nothing is overwritten. */
static int write_new_file(const struct cli *cli, const char *path, const struct buf *bytes)
{
    char aside[PATH_MAX];
    int fd, rv = 0;

    if (access(path, F_OK) == 0)
        return cli_error(cli, "%s is there already", path);
    if ((size_t)snprintf(aside, sizeof(aside), "%s.tmp", path) >= sizeof(aside))
        return cli_error(cli, "%s: too long", path);
    (void)unlink(aside); /* of an interrupted run, or another user's link */
    fd = open(aside, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0)
        return cli_error(cli, "%s: %s", aside, strerror(errno));
    if (write_all(fd, bytes->bytes, bytes->len) != 0 || fchmod(fd, 0600) != 0 || fsync(fd) != 0 ||
        rename(aside, path) != 0) {
        rv = cli_error(cli, "%s: %s", aside, strerror(errno));
        unlink(aside);
    }
    (void)sync_parent(path);
    close(fd);
    return rv;
}

/* Root reads as the agent's user, and writes as the user who controls the file's directory. */
static int backup(struct cli *cli, const char *path)
{
    char errmsg[ERRMSG_LEN] = "";
    struct account_scope scope;
    struct port_fs fs;
    buf_auto bytes = {.max = SIZE_MAX / 2};
    int rv, err;

    (void)local_enter(cli, &scope); /* local_raft_open reports a failure */
    rv = local_raft_open(cli, false, &fs);
    if (rv != 0) {
        account_leave(&scope);
        return rv;
    }
    err = look_again(cli, &fs, &bytes, errmsg);
    account_leave(&scope);
    if (err != 0)
        rv = cli_error(cli, "%s: %s", cli->config->raft.data_dir, errmsg[0] != 0 ? errmsg : err_text(err));
    else if (!account_enter_uid(path_owner(path), &scope))
        rv = cli_error(cli, "%s: cannot switch to the directory's owner: %s", path, strerror(errno));
    else
        rv = write_new_file(cli, path, &bytes);
    account_leave(&scope);
    if (rv == 0)
        cli_say(cli, "Wrote %s, %zu bytes. It holds the dynamic configuration: keep it like a password.", path, bytes.len);
    ports_fs_close(&fs);
    return rv;
}

/* ---- the verb ---- */

static const struct action {
    const char *name;
    int (*run)(struct cli *cli);
    int (*run_file)(struct cli *cli, const char *path);
} actions[] = {
    {"inspect", raft_inspect, NULL},
    {"backup", NULL, backup},
    {"restore", NULL, raft_restore},
    {"reseed", reseed, NULL},
};

int raft_verb(struct cli *cli)
{
    const struct action *action = FIND_NAMED(actions, LENGTH_OF(actions), cli->subcommand->name);
    int rv = cli_open(cli);

    assert(action != NULL);
    if (rv != 0)
        return rv;
    return action->run_file != NULL ? action->run_file(cli, cli->args.texts[1]) : action->run(cli);
}
