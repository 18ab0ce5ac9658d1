/* Collects the ports that `join TOKEN` finds closed, so that one message names them all. */
#include "joiner.h"

#include "cli/setup/setup.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"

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

int closed_ports_fail(struct joiner *joiner, struct closed_ports *closed)
{
    bool inbound = ANY_OF(closed->inbound, JOIN_PORTS, is_closed, *is_closed);

    if (!inbound && !closed->outbound)
        return 0;
    buf_printf(&closed->text, "Open each of these ports%s and repeat the command.",
               inbound ? ", or choose another address with --address," : "");
    join_firewall_advice(joiner, &closed->text);
    return setup_fail(&joiner->setup, JOIN_CHECK_FAILED, "%s", buf_cstr(&closed->text));
}
