/* Asks the local network whether another machine already has an address, before it becomes the virtual IP. Blocking. */
#include "pgquorum/agent/vip.h"

#include "vip_neighbour.h"
#include "vip_netlink.h"

#include <poll.h>

enum {
    PROBES = 3,
    TICKS = 10, /* after each probe */
    TICK_MS = 25
};

int vip_probe(const struct vip_address *address, char ret_who[VIP_TEXT_LEN])
{
    struct vip_neighbour neighbour = {.fd = -1};
    struct vip_scan scan;
    int error = vip_netlink_scan(address, &scan);

    ret_who[0] = 0;
    if (error == 0 && scan.target != 0)
        error = vip_neighbour_open(&neighbour, address, scan.target);
    for (unsigned tick = 0; error == 0 && neighbour.fd >= 0 && tick < PROBES * TICKS; tick++) {
        if (tick % TICKS == 0)
            error = vip_neighbour_ask(&neighbour);
        (void)poll(NULL, 0, TICK_MS);
        if (vip_neighbour_heard(&neighbour, ret_who))
            break;
    }
    vip_neighbour_close(&neighbour);
    return error;
}
