#include "cli/client/local.h"

#include "cli/client/outdated.h"
#include "cli/wait.h"
#include "pgquorum/raft/peer.h"
#include "pgquorum/raft/recovery.h"
#include "pgquorum/base/uv_ports.h"

#include <errno.h>
#include <signal.h>
#include <string.h>
#include <unistd.h>

/* readdress: this node has another address (raft.self_addr, raft.bind_addr), or its members have (raft.partner_addrs).
 * A running agent takes them from its configuration file without a restart, and is followed until the membership has
 * them. Without one, as in a rack that moved, nothing has to be done to the Raft directory: the agents find each other
 * at their start where the files say (docs/operate/membership.md), so this says whom the file does not find. */

enum { LOOK_EVERY_MS = 500, READDRESS_MS = 45000 };

/* ---- with an agent ---- */

/* Where the membership has this node, "" unknown. */
static void known_address(const struct cli *cli, const char *base, char ret[ADDR_LEN])
{
    json_auto_t *raft = cli_get_json(cli, base, "/raft");

    EACH_ITEM(json_object_get(raft, "servers"), server) {
        if (strcmp(member_text(server, "id"), member_text(raft, "id")) == 0)
            snprintf(ret, ADDR_LEN, "%s", member_text(server, "address"));
    }
}

static int readdress_running(const struct cli *cli, pid_t agent, const char *address)
{
    const char *name = cli->config->name;
    struct wait wait = wait_begin(cli, "the cluster to learn the address", READDRESS_MS, LOOK_EVERY_MS);
    char base[URL_LEN], known[ADDR_LEN] = "";

    if (!cluster_own_base(cli, base))
        return cli_error(cli, "restapi is missing in the configuration file");
    if (kill(agent, SIGHUP) != 0)
        return cli_error(cli, "pgquorum (process %ld) cannot be signaled: %s", (long)agent, strerror(errno));
    while (wait_again(&wait)) { /* it reads the file first */
        known_address(cli, base, known);
        if (strcmp(known, address) == 0)
            return cli_say(cli, "The cluster knows %s at %s. Update the other members' files later "
                                "(raft.partner_addrs, then reload).",
                           name, address);
    }
    if (known[0] == '\0')
        return cli_error(cli, "pgquorum does not answer at %s: see its log", base);
    return cli_error(cli, "the cluster still has %s at %s: see the agent's log, and check with '%s list' that a "
                          "majority is reachable", name, known, cli->program);
}

/* ---- without ---- */

static int say_addresses(const struct cli *cli, const struct storage_look *look, const struct replay *replay,
                         const char *address)
{
    const struct engine_configuration *c = &replay->configuration;

    if (!look->identity.joined || c->n == 0)
        return cli_error(cli, "%s holds no cluster state: pgquorum joins the cluster at raft.partner_addrs",
                         cli->config->raft.data_dir);
    cli_say(cli, "pgquorum does not run here. Its Raft directory records these addresses of the members:");
    for (unsigned i = 0; i < c->n; i++) {
        const struct state_member *m = state_find_member_id(&replay->state, c->servers[i].id);
        const char *known = c->servers[i].address;

        if (c->servers[i].id != look->identity.id)
            cli_say(cli, "  %-20s %s%s", m != NULL ? m->name : "", known,
                    local_is_partner(cli, known) ? "" : ", not in raft.partner_addrs");
        else if (strcmp(known, address) == 0)
            cli_say(cli, "  %-20s %s, this node", m != NULL ? m->name : "", known);
        else
            cli_say(cli, "  %-20s %s, this node: it moves to %s", m != NULL ? m->name : "", known, address);
    }
    cli_say(cli, "Members that have moved are found at the addresses in raft.partner_addrs: write the new ones there, on "
                 "every node, then start pgquorum. The membership follows.");
    return 0;
}

static int readdress_stopped(const struct cli *cli, const struct port_fs *fs, const char *address)
{
    char errmsg[ERRMSG_LEN] = "";
    struct storage_look look;
    struct replay replay;
    int rv;

    storage_look(fs, &look);
    rv = replay_run(&look.loaded, NULL, NULL, &replay, errmsg);
    if (rv != 0 || look.damage[0] != '\0')
        rv = cli_error(cli, "%s: %s", cli->config->raft.data_dir, look.damage[0] != '\0' ? look.damage : errmsg);
    else
        rv = say_addresses(cli, &look, &replay, address);
    replay_close(&replay);
    storage_look_close(&look);
    return rv;
}

int readdress_verb(struct cli *cli)
{
    char address[ADDR_LEN];
    struct port_fs fs;
    pid_t agent;
    int rv = cli_open(cli);

    if (rv == 0)
        rv = local_raft_open(cli, false, &fs);
    if (rv != 0)
        return rv;
    agent = local_agent_pid(cli);
    if (peers_canonical_address(cli->config->raft.self_addr, address) != 0)
        rv = cli_error(cli, "raft.self_addr: \"%s\" is not host:port", cli->config->raft.self_addr);
    else
        rv = agent != 0 ? readdress_running(cli, agent, address) : readdress_stopped(cli, &fs, address);
    ports_fs_close(&fs);
    fflush(cli->io.out);
    if (rv == 0 && cli->config->postgresql.connect_address != NULL)
        outdated_say(cli->io.err, NULL, cli->config->postgresql.connect_address, "a former address of this host");
    return rv;
}
