/* Collects the ports that `join TOKEN` finds closed, so that one message names them all, with the command that opens
 * them in this host's firewall. */
#include "joiner.h"

#include "cli/internal.h"
#include "cli/setup/private.h"
#include "jobs/common/pgbackrest.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"

#include <stdio.h>
#include <string.h>

static const char *const port_names[JOIN_PORTS] = {"Raft", "REST API", "PostgreSQL"};

void closed_outbound(struct closed_ports *closed, const char *member, enum join_port port, const char *address,
                     const char *cause)
{
    buf_printf(&closed->text, "this host cannot reach the %s port of %s at %s: %s. ", port_names[port], member, address,
               cause);
    closed->outbound = true;
}

/* The members usually agree, so only the first one's result is named. */
void closed_inbound(struct closed_ports *closed, const char *member, enum join_port port, const char *address,
                    const char *cause)
{
    if (closed->inbound[port])
        return;
    buf_printf(&closed->text, "%s cannot reach this host's %s port at %s: %s. ", member, port_names[port], address,
               cause);
    closed->inbound[port] = true;
}

/* It opens all of a member's ports, since a port that answers now may only have been opened until the next boot.
 * That includes the port for backups, which are the next step after `join`. */
void join_firewall_advice(const struct setup *setup, struct buf *out)
{
    static const char *const firewalld[] = {"firewall-cmd", "--state", NULL}, *const ufw[] = {"ufw", "status", NULL};
    const int ports[] = {setup->raft_port, setup->api_port, pgbackrest_port(setup->raft_port), setup->port};
    size_t ports_nr = setup->witness ? 3 : 4;
    buf_auto status = {0};

    if (program_succeeds(setup, firewalld, false)) {
        buf_printf(out, "\nThis host runs firewalld. On each host that does, this opens the ports:\n"
                        "    sudo firewall-cmd --permanent");
        for (size_t i = 0; i < ports_nr; i++)
            buf_printf(out, " --add-port=%d/tcp", ports[i]);
        buf_printf(out, " && sudo firewall-cmd --reload");
    } else if (setup_run(setup, &(struct setup_command){.argv = ufw}, &status) &&
               strstr(buf_cstr(&status), "Status: active") != NULL) {
        buf_printf(out, "\nThis host runs ufw. On each host that does, this opens the ports:\n    sudo ufw allow ");
        for (size_t i = 0; i < ports_nr; i++)
            buf_printf(out, "%s%d", i > 0 ? "," : "", ports[i]);
        buf_printf(out, "/tcp");
    }
}

int closed_ports_fail(struct setup *setup, struct closed_ports *closed)
{
    bool inbound = ANY_OF(closed->inbound, JOIN_PORTS, is_closed, *is_closed);

    if (!inbound && !closed->outbound)
        return 0;
    buf_printf(&closed->text, "Open each of these ports%s and repeat the command.",
               inbound ? ", or choose another address with --address," : "");
    join_firewall_advice(setup, &closed->text);
    return setup_fail(setup, JOIN_CHECK_FAILED, "%s", buf_cstr(&closed->text));
}
