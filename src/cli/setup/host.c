/* Checks that this host has room for a new member, before `init` or `join` changes anything: the ports must be free and
 * the directories empty. If the server of a PostgreSQL package has the port, the operator may agree to stop it. */
#include "private.h"

#include "cli/config/validate.h"
#include "cli/setup/setup.h"
#include "os/fs.h"
#include "pgquorum/base/acceptor.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/names.h"
#include "pgquorum/raft/storage.h"

#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

int tcp_listen(const char *host, unsigned port)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICHOST | AI_NUMERICSERV}, *local;
    char service[16];
    int fd;

    snprintf(service, sizeof(service), "%u", port);
    if (port == 0 || getaddrinfo(host, service, &hints, &local) != 0)
        return -EINVAL;
    fd = acceptor_listen(local->ai_addr, SOMAXCONN, 0);
    freeaddrinfo(local);
    return fd;
}

static int check_port(struct setup *s, const char *host, int port, const char *flag)
{
    if (!port_taken(host, port))
        return 0;
    return setup_fail(s, SETUP_FAILED, "port %d is in use; stop what listens there (`ss -ltnp` shows it), or use --%s",
                      port, flag);
}

static int check_ports(struct setup *s, bool with_postgres)
{
    int rv;

    if (s->raft_port == s->api_port || (!s->witness && (s->port == s->raft_port || s->port == s->api_port)))
        return setup_fail(s, SETUP_USAGE, "--port, --raft-port and --api-port must differ");
    rv = check_port(s, s->address, s->raft_port, "raft-port");
    if (rv == 0)
        rv = check_port(s, s->address, s->api_port, "api-port");
    if (rv != 0)
        return rv;
    return with_postgres ? check_port(s, "*", s->port, "port") : 0;
}

static const char *raft_dir_of(const struct setup *s, const char *scope, char ret[SETUP_PATH_LEN])
{
    text_auto *fallback = config_default_raft_dir(scope, s->name);

    snprintf(ret, SETUP_PATH_LEN, "%s", s->raft_dir[0] != '\0' || fallback == NULL ? s->raft_dir : fallback);
    return ret;
}

int setup_check_names(struct setup *s, const char *scope)
{
    char raft_dir[SETUP_PATH_LEN];
    const char *flaw = s->resumed ? NULL : names_flaw(s->name, s->data_dir, raft_dir_of(s, scope, raft_dir));

    return flaw == NULL ? 0 : setup_fail(s, SETUP_USAGE, "%s; choose another", flaw);
}

int setup_check_raft_dir(struct setup *s, const char *scope, char ret[SETUP_PATH_LEN])
{
    if (directory_holds_only(raft_dir_of(s, scope, ret), STORAGE_PERMIT)) /* of an interrupted `init` */
        return 0;
    return setup_fail(s, SETUP_FAILED,
                      "the Raft directory %s is not empty, so this host may belong to a cluster already. Restore its "
                      "configuration file, or move the directory away",
                      ret);
}

static int check_data_dir(struct setup *s)
{
    if (directory_holds_only(s->data_dir, NULL))
        return 0;
    if (has_file(s->data_dir, KEPT_COPY_FILE)) {
        return setup_fail(s, SETUP_FAILED, "%s holds an unfinished restore; empty it and repeat the command",
                          s->data_dir);
    }
    if (!has_file(s->data_dir, "PG_VERSION"))
        return setup_fail(s, SETUP_FAILED, "%s is not an empty directory; name a new one with --data-dir", s->data_dir);
    return setup_fail(s, SETUP_FAILED, "%s holds a database, which was left as it is; name a new directory with %s",
                      s->data_dir,
                      strcmp(s->command, "init") == 0 ? "--data-dir, or use this one with --adopt" : "--data-dir");
}

static int agree_to_stop(struct setup *s, const char *server, bool running, const char *data_dir)
{
    char situation[2 * CLI_TEXT_LEN], adopt[2 * CLI_TEXT_LEN] = "", choices[4 * CLI_TEXT_LEN];

    snprintf(situation, sizeof(situation), "%s %s port %d%s. Its data is in %s.", server,
             running ? "is running on" : "will take", s->port, running ? "" : " at the next boot", data_dir);
    if (strcmp(s->command, "init") == 0)
        snprintf(adopt, sizeof(adopt), "  --adopt %s\n      to make it the first member, with its data\n", data_dir);
    snprintf(choices, sizeof(choices),
             "  --stop-existing\n      to stop it and keep it from starting at boot; its data stays on disk, unused\n"
             "%s  --port PORT\n      to leave it alone and use another port",
             adopt);
    return setup_consent(s, situation, "Stop it and keep it from starting at boot? Its data stays on disk, unused.",
                         choices);
}

int setup_check_ports(struct setup *s, bool own_server)
{
    struct debian_cluster cluster = {0};
    struct server_unit unit = {0};
    char server[2 * NAME_LEN];
    int rv;

    if (!s->witness && !debian_find(s, s->port, &cluster))
        (void)server_unit_find(s, s->port, &unit);
    rv = check_ports(s, !s->witness && !cluster.running && !unit.running && !own_server);
    if (rv == 0 && cluster.major != 0) {
        snprintf(server, sizeof(server), "Debian's PostgreSQL cluster %u/%s", cluster.major, cluster.name);
        rv = agree_to_stop(s, server, cluster.running, cluster.data_dir);
    } else if (rv == 0 && unit.name[0] != '\0') {
        rv = agree_to_stop(s, unit.name, unit.running, unit.data_dir);
    }
    if (rv == 0) {
        s->to_stop = cluster;
        s->unit_to_stop = unit;
    }
    return rv;
}

int setup_check_host(struct setup *s)
{
    int rv = s->witness ? 0 : check_data_dir(s);

    return rv == 0 ? setup_check_ports(s, false) : rv;
}
