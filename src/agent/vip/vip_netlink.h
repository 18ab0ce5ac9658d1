#ifndef PGQUORUM_VIP_NETLINK_H
#define PGQUORUM_VIP_NETLINK_H

#include "pgquorum/base/vip_address.h"

/* Finds, adds and removes the virtual IP in the kernel, through netlink. Every call may wait for the kernel's network
 * lock, and returns 0 or an errno value. */

/* Interface indexes; 0 none. */
struct vip_scan {
    unsigned target;  /* where the address belongs */
    unsigned ours;    /* where vip_netlink_set() has put it */
    unsigned foreign; /* where something else has configured it */
    bool first;       /* ours precedes the interface's own IPv4 addresses, so some routes take it as their source */
};

struct nlmsghdr;
/* Sends a request, and gives each message of the answer to `callback`, which may be NULL. */
int vip_netlink_exchange(int bus, const struct nlmsghdr *request, int (*callback)(const struct nlmsghdr *, void *),
                         void *ctx);

int vip_netlink_scan(const struct vip_address *address, struct vip_scan *ret);
/* Add the address, or replace its lifetime. */
int vip_netlink_set(const struct vip_address *address, unsigned interface, uint32_t lifetime_s);
/* An address that is gone already is no error. */
int vip_netlink_remove(const struct vip_address *address, unsigned interface);

#endif
