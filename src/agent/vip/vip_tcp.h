/* Asks the kernel for the TCP connections at the virtual IP, and sends tickle ACKs. */
#ifndef PGQUORUM_VIP_TCP_H
#define PGQUORUM_VIP_TCP_H

#include "vip_connections.h"

enum { VIP_PORTS = 2 }; /* PostgreSQL's and PgBouncer's; 0 none */

/* How many connections this host has accepted at any address; 0 unknown. It does not block. */
uint64_t vip_tcp_accepted(void);

/* These two block, and return 0 or an errno value. */

/* Adds the connections at ret->address and one of these ports. */
int vip_tcp_list(const int ports[VIP_PORTS], struct vip_connections *ret);
/* Sends each connection ACKs with wrong numbers, from the address, which this host must have. The client answers with
 * the right ones. A kernel that does not know the connection then resets it, and one that does ignores the answer. The
 * list must be sorted. */
int vip_tcp_tickle(const struct vip_connections *connections);

#endif
