/* The commands that open a member's ports in firewalld or ufw, for the members' addresses and no others. */
#include "joiner.h"

#include "cli/internal.h"
#include "cli/setup/private.h"
#include "jobs/common/pgbackrest.h"
#include "pgquorum/base/address.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <netdb.h>
#include <string.h>
#include <sys/socket.h>

/* ---- the sources: an object with a key for each numeric address, since neither firewall takes names ---- */

struct sources {
    json_t *addresses;
    json_t *unresolved; /* a key for each host name that has no address */
};

static void add_address(struct sources *sources, const struct sockaddr *address, socklen_t len)
{
    char text[NI_MAXHOST];

    if (getnameinfo(address, len, text, sizeof(text), NULL, 0, NI_NUMERICHOST) != 0)
        return;
    text[strcspn(text, "%")] = '\0'; /* an interface's name holds only on this host */
    json_add_true(sources->addresses, text, true);
}

/* Adds the address from which this host calls the target. Connecting a UDP socket sends nothing. */
static void add_own_address(struct sources *sources, const struct addrinfo *target)
{
    fd_auto fd = socket(target->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    struct sockaddr_storage own;
    socklen_t len = sizeof(own);

    if (fd >= 0 && connect(fd, target->ai_addr, target->ai_addrlen) == 0 &&
        getsockname(fd, (struct sockaddr *)&own, &len) == 0)
        add_address(sources, (struct sockaddr *)&own, len);
}

static void add_host(struct sources *sources, const char *host)
{
    struct addrinfo hints = {.ai_socktype = SOCK_DGRAM}, *found;

    if (getaddrinfo(host, NULL, &hints, &found) != 0) {
        json_add_true(sources->unresolved, host, true);
        return;
    }
    for (const struct addrinfo *at = found; at != NULL; at = at->ai_next) {
        add_address(sources, at->ai_addr, at->ai_addrlen);
        add_own_address(sources, at);
    }
    freeaddrinfo(found);
}

static void add_member(struct sources *sources, const char *raft_address)
{
    char host[ADDR_LEN];
    unsigned port;

    if (address_split(raft_address, host, &port) == 0)
        add_host(sources, host);
}

/* Until a member has answered, only the token names some, and this host has not chosen its address. */
static void find_sources(const struct joiner *joiner, struct sources *sources)
{
    const char *given = cli_text(joiner->setup.cli, "address");

    if (joiner->facts == NULL) {
        for (unsigned i = 0; i < joiner->token.addresses_nr; i++)
            add_member(sources, joiner->token.addresses[i]);
        if (given != NULL)
            add_host(sources, given);
        return;
    }
    EACH_OF(joiner->roster.members, joiner->roster.members_nr, member) {
        if (!same_text(member->name, joiner->request.replaces))
            add_member(sources, member->raft);
    }
    add_host(sources, joiner->setup.ip);
}

/* ---- the commands ---- */

/* All of a member's ports, since a port that answers now may only have been opened until the next boot. That includes
 * the port for backups, which are the next step after `join`. */
static void write_ports(const struct setup *setup, const char *separator, struct buf *out)
{
    buf_printf(out, "%d%s%d%s%d", setup->raft_port, separator, setup->api_port, separator,
               pgbackrest_port(setup->raft_port));
    if (!setup->witness)
        buf_printf(out, "%s%d", separator, setup->port);
}

/* A rich rule has one source and one port. A zone for the members would close their other ports, such as SSH's. */
static void write_firewalld(const struct setup *setup, json_t *addresses, struct buf *out)
{
    EACH_KEY(addresses, address) {
        buf_printf(out, "    for port in ");
        write_ports(setup, " ", out);
        buf_printf(out,
                   "; do sudo firewall-cmd --permanent --add-rich-rule=\"rule family=%s source address=%s "
                   "port port=$port protocol=tcp accept\"; done\n",
                   strchr(address, ':') != NULL ? "ipv6" : "ipv4", address);
    }
    buf_printf(out, "    sudo firewall-cmd --reload\n");
}

static void write_ufw(const struct setup *setup, json_t *addresses, struct buf *out)
{
    EACH_KEY(addresses, address) {
        buf_printf(out, "    sudo ufw allow proto tcp from %s to any port ", address);
        write_ports(setup, ",", out);
        buf_printf(out, "\n");
    }
}

static bool runs_ufw(const struct setup *setup)
{
    static const char *const argv[] = {"ufw", "status", NULL};
    buf_auto status = {0};

    return setup_run(setup, &(struct setup_command){.argv = argv}, &status) &&
           strstr(buf_cstr(&status), "Status: active") != NULL;
}

void join_firewall_advice(const struct joiner *joiner, struct buf *out)
{
    const struct setup *setup = &joiner->setup;
    bool firewalld = program_succeeds(setup, (const char *[]){"firewall-cmd", "--state", NULL}, false);
    json_auto_t *addresses = json_object(), *unresolved = json_object();

    if (!firewalld && !runs_ufw(setup))
        return;
    find_sources(joiner, &(struct sources){.addresses = addresses, .unresolved = unresolved});
    buf_printf(out, "\nThis host runs %s. On each host that does, this opens the ports for the members only:\n",
               firewalld ? "firewalld" : "ufw");
    if (firewalld)
        write_firewalld(setup, addresses, out);
    else
        write_ufw(setup, addresses, out);
    EACH_KEY(unresolved, name)
        buf_printf(out, "That leaves out %s, whose address this host cannot look up.\n", name);
    buf_printf(out, "Applications and load balancers need rules of their own; see docs/secure/security.md#ports");
}
