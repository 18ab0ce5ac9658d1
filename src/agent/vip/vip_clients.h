/* Frees the clients that still wait at the virtual IP for a host that is lost (src/agent/vip/README.md).
 *
 * The member that has the address tells the others which connections it has. The member that gets the address next
 * sends those connections tickle ACKs. Losing a list costs only that.
 *
 * Invariant: a member sends tickle ACKs only while it has the address, and only to the connections listed at it. */
#ifndef PGQUORUM_VIP_CLIENTS_H
#define PGQUORUM_VIP_CLIENTS_H

#include "pgquorum/raft/dcs.h"
#include "vip_tcp.h"

#include <uv.h>

struct log;

/* One at a time, in the thread pool. */
struct vip_clients_task {
    uv_work_t work;
    bool running;
    int error;
    int ports[VIP_PORTS];
    enum vip_message message;
    struct vip_connections connections; /* to tickle, or as just listed */
};

struct vip_clients { /* starts zeroed but for the first three */
    uv_loop_t *loop;
    struct dcs *dcs; /* NULL once the node closes */
    struct log *log;
    struct vip_clients_task task;
    struct vip_connections former; /* of the last other holder, or of this member's last time */
    int logged_error;

    struct vip_address held; /* family 0: this member does not have the address */
    uint64_t held_ms;
    unsigned rounds; /* of tickle ACKs since then */

    struct vip_connections listed; /* the last listing, sorted */
    uint64_t poll_ms;
    uint64_t accepted; /* vip_tcp_accepted() before it */
    uint64_t audience; /* changes when another agent must get the whole list */
    size_t told;       /* connections in the members' lists */
    uint64_t all_ms;   /* when the whole list is due; UINT64_MAX while none was added */
};

/* Call it in every turn of the loop. `held` is the address that this member has as the leader, or NULL. */
void vip_clients_run(struct vip_clients *c, const struct vip_address *held, const int ports[VIP_PORTS],
                     uint64_t now_ms);
uint64_t vip_clients_due_ms(const struct vip_clients *c);
/* False if the message is not for this module. */
bool vip_clients_take(struct vip_clients *c, const void *message, size_t len);
/* Call it after the loop has ended. */
void vip_clients_free(struct vip_clients *c);

#endif
