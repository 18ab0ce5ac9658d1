#include "cli/client/login.h"
#include "cli/internal.h"
#include "cli/wait.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/pgdata/pgparse.h"

#include <libpq-fe.h>
#include <stdlib.h>
#include <string.h>

/* demote-cluster, promote-cluster: begin or end to follow another cluster, and wait until the leader does. A demoted
 * cluster is rewound to what the promoted one has, so both commands compare the WAL of the two. */

enum { STANDBY_POLL_MS = 1000,
       CATCH_UP_MS = 20000 };

struct site {
    uint64_t system_id; /* 0: no server answers */
    uint64_t timeline, lsn;
    bool primary;
};

static bool is_behind(struct site a, struct site b)
{
    return a.timeline != b.timeline ? a.timeline < b.timeline : a.lsn < b.lsn;
}

struct servers {
    const char *hosts; /* may be a list */
    const char *ports; /* likewise; NULL: all have `port` */
    int port;
    enum server_kind kind;
};

static struct servers servers_of_member(const struct api_member *member)
{
    return (struct servers){
        .hosts = member->host, .port = member->port != 0 ? (int)member->port : 5432, .kind = SERVER_MEMBER};
}

/* Of the section standby_cluster. */
static struct servers servers_of_section(const json_t *section)
{
    const json_t *port = json_given(section, "port");

    return (struct servers){.hosts = member_text(section, "host"),
                            .ports = json_string_value(port),
                            .port = port != NULL ? (int)json_integer_value(port) : 5432,
                            .kind = SERVER_REMOTE};
}

/* The primary among these servers, or else the one with the most WAL. */
static struct site site_read(const struct cli *cli, struct servers where)
{
    json_auto_t *number = json_sprintf("%d", where.port);
    const char *ports = where.ports != NULL ? where.ports : json_string_value(number);
    const struct config_role *role = &cli->config->postgresql.replication;
    char host[ADDR_LEN], port[PORT_LEN];
    struct site best = {0}, site;

    for (unsigned i = 0; !best.primary && conninfo_host(where.hosts, ports, i, host, port); i++) {
        struct login login = {.role = role, .host = host, .port = atoi(port), .server = where.kind};
        conn_auto *conn = connect_as(cli->config, login);
        result_auto *mode = NULL, *id = NULL;

        fputs(PQerrorMessage(conn), cli->io.err);
        mode = PQexec(conn, "SHOW transaction_read_only"); /* only on a standby, since the login turns the default off */
        id = PQexec(conn, "IDENTIFY_SYSTEM");
        if (PQntuples(mode) == 1 && PQntuples(id) == 1 && PQnfields(id) > 2 && lsn_parse(PQgetvalue(id, 0, 2), &site.lsn)) {
            site.system_id = result_number(id, 0, 0);
            site.timeline = result_number(id, 0, 1);
            site.primary = strcmp(PQgetvalue(mode, 0, 0), "off") == 0;
            best = site.primary || is_behind(best, site) ? site : best;
        }
    }
    return best;
}

/* Why the standby `where`, last seen as `site`, may lack WAL up to `end`, or NULL. It gets some time to receive that. */
static const char *site_lack(const struct cli *cli, struct servers where, struct site site, struct site end)
{
    struct wait wait = wait_begin(cli, "the standby cluster to receive all WAL", CATCH_UP_MS, STANDBY_POLL_MS);

    for (;;) {
        if (site.system_id == 0 || end.system_id == 0)
            return "the two clusters cannot be compared, because a server does not answer the replication role";
        if (site.system_id != end.system_id)
            return "the two clusters have different system identifiers";
        if (!site.primary && site.timeline == end.timeline && site.lsn >= end.lsn)
            return NULL;
        if (!wait_again(&wait))
            return "the standby cluster has not received all WAL";
        site = site_read(cli, where);
    }
}

/* Returns the exit code. A promotion must work when the other site is lost, so it refuses only a loss that it can see. */
static int check_loss(const struct cli *cli, const struct api_member *leader, const json_t *remote, struct site there,
                      bool demote)
{
    struct site here = site_read(cli, servers_of_member(leader));
    const char *lack = NULL;

    if (demote && json_given(remote, "host") != NULL && !(there.primary && there.system_id == here.system_id))
        lack = site_lack(cli, servers_of_section(remote), there, here);
    else if (!demote && !there.primary && is_behind(here, there))
        lack = site_lack(cli, servers_of_member(leader), here, there);
    if (lack != NULL)
        return cli_error(cli, "Commits could be lost: %s. Nothing was changed. Repair the replication and try again, "
                              "or use --accept-data-loss", lack);
    if (there.system_id == 0 || there.primary)
        fprintf(cli->io.err, "Warning: the other cluster %s. Commits that %s cluster has not received will be lost.\n",
                there.primary ? "accepts writes" : "could not be asked for its WAL position", demote ? "that" : "this");
    return 0;
}

static bool state_is_good(const struct api_member *member, bool standby)
{
    return standby ? member_is_up(member) : member->state == API_RUNNING;
}

/* Until the leader has the role that was asked for, and the one before runs again. Interrupting the wait changes nothing. */
static void standby_wait(struct cli *cli, const char *name, bool demote, const char *before)
{
    struct wait wait = wait_begin(cli, NULL, WAIT_FOREVER, STANDBY_POLL_MS);
    char stamp[64];
    bool done = false;

    while (!done && wait_again(&wait)) {
        cluster_auto c = {0};
        const struct api_member *leader, *previous;
        char more[96] = "";

        if (cluster_find(cli, name, &c) != 0)
            continue;
        leader = cluster_leader(&c);
        done = member_in_role(leader, demote ? API_STANDBY_LEADER : API_LEADER) && state_is_good(leader, demote);
        previous =
            demote && leader != NULL && !same_text(member_name(leader), before) ? cluster_member(&c, before) : NULL;
        if (previous != NULL) {
            snprintf(more, sizeof(more), ", previous leader state: '%.64s'", previous->state_text);
            done = done && state_is_good(previous, true);
        }
        cli_timestamp(cli, 0, stamp, sizeof(stamp));
        cli_say(cli, "%s cluster is unlocked: %s, leader role: %s, leader state: %s%s", stamp,
                leader == NULL ? "True" : "False",
                leader == NULL ? "" : leader->role == API_LEADER ? "primary" : leader->role_text,
                leader == NULL ? "" : leader->state_text, more);
        if (done) {
            cli_say(cli, "%s cluster is successfully %s", stamp, demote ? "demoted" : "promoted");
            cluster_print(cli, &c, FORMAT_PRETTY, false);
        }
    }
}

/* One, or several divided by commas, as there may be several hosts. */
static bool ports_valid(const char *text)
{
    for (; text != NULL; text = strchr(text, ',') != NULL ? strchr(text, ',') + 1 : NULL) {
        char port[16];
        int64_t number;

        snprintf(port, sizeof(port), "%.*s", (int)strcspn(text, ","), text);
        if (!value_parse_int_text(port, NULL, &number) || number < 1 || number > 65535)
            return false;
    }
    return true;
}

static json_t *section_from_options(const struct cli *cli)
{
    json_t *section = json_object();
    const char *port = cli_text(cli, "port");

    json_add_text(section, "host", cli_text(cli, "host"));
    if (port != NULL)
        json_add(section, "port", strchr(port, ',') != NULL ? json_string(port) : json_integer(atoi(port)));
    json_add_text(section, "restore_command", cli_text(cli, "restore-command"));
    json_add_text(section, "primary_slot_name", cli_text(cli, "primary-slot-name"));
    json_add_text(section, "application_name", cli_text(cli, "application-name"));
    return section;
}

/* section NULL: a promotion. */
static int standby_patch(struct cli *cli, const struct cluster *c, json_t *section)
{
    json_auto_t *patch = json_pack("{s:O?}", "standby_cluster", section);
    text_auto *body = json_dumps(patch, 0);
    call_auto call = {0};
    bool answered = cluster_call(cli, c, cluster_leader(c), "PATCH", "/config", body, CLI_CALL_MS, &call);

    if (answered && call.status == 200)
        return 0;
    return cli_error(cli, "Failed to %s %s cluster: %s", section != NULL ? "demote" : "promote", c->name,
                     answered ? buf_cstr(&call.answer) : call.errmsg);
}

static int standby_change(struct cli *cli, const char *name, const struct cluster *c, json_t *section)
{
    bool demote = section != NULL, checks = !cli_flag(cli, "accept-data-loss"), sure = true;
    const json_t *remote = demote ? section : json_object_get(json_object_get(c->state, "config"), "standby_cluster");
    const struct api_member *leader = cluster_leader(c);
    struct site there =
        checks && json_given(remote, "host") != NULL ? site_read(cli, servers_of_section(remote)) : (struct site){0};
    const char *lack;
    int rv;

    cli_say(cli, "Current cluster topology");
    cluster_print(cli, c, FORMAT_PRETTY, false);
    rv = checks ? check_loss(cli, leader, remote, there, demote) : 0;
    if (rv == 0 && !cli_flag(cli, "force"))
        rv = prompt_confirm(cli, &sure, "Are you sure you want to %s %s cluster?", demote ? "demote" : "promote", c->name);
    if (rv == 0 && !sure)
        rv = cli_error(cli, "Aborted cluster %s", demote ? "demotion" : "promotion");
    if (rv != 0 || (rv = standby_patch(cli, c, section)) != 0)
        return rv;
    standby_wait(cli, name, demote, member_name(leader));
    /* Clients have written since the check. The former primary runs again, and has all of that. */
    lack = demote && there.system_id != 0 && !there.primary
               ? site_lack(cli, servers_of_section(remote), there, site_read(cli, servers_of_member(leader)))
               : NULL;
    return lack == NULL ? 0 : cli_error(cli, "This cluster is demoted, but its last commits could be lost: %s. Do not "
                                             "promote the other cluster until it has them, or run `pgquorum "
                                             "promote-cluster` here to accept writes again", lack);
}

static int standby_run(struct cli *cli, bool demote)
{
    const char *name = cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL;
    json_auto_t *section = demote ? section_from_options(cli) : NULL;
    cluster_auto c = {0};
    int rv;

    if (!ports_valid(cli_text(cli, "port")))
        return cli_usage_error(cli, "Invalid value for '--port': '%s' is not a port, 1 to 65535.", cli_text(cli, "port"));
    if (demote && cli_text(cli, "host") == NULL && cli_text(cli, "port") == NULL &&
        cli_text(cli, "restore-command") == NULL)
        return cli_error(cli, "At least --host, --port or --restore-command should be specified");
    rv = cluster_find(cli, name, &c);
    if (rv != 0)
        return rv;
    if (cluster_leader(&c) == NULL)
        return cli_error(cli, "Cluster has no leader, %s is not possible", demote ? "demotion" : "promotion");
    if (member_in_role(cluster_leader(&c), API_STANDBY_LEADER) == demote)
        return cli_error(cli, "Cluster is already in the required state");
    return standby_change(cli, name, &c, section);
}

int demote_cluster_verb(struct cli *cli)
{
    return standby_run(cli, true);
}

int promote_cluster_verb(struct cli *cli)
{
    return standby_run(cli, false);
}
