#ifndef PGQUORUM_VIP_KEEPER_H
#define PGQUORUM_VIP_KEEPER_H

#include "pgquorum/status.h"

/* A thread that makes the kernel follow the claim in the guard's page. The agent and the guard each run one, so either
 * may die or freeze. It is a thread because netlink can wait for a kernel lock, and neither the event loop nor fencing
 * may wait with it. */

enum { VIP_KEEPER_EXIT_MS = 1000 }; /* a process that exits waits so long for its keeper's last action */

struct vip_report {
    uint64_t sequence; /* of the page that this reflects */
    bool wanted;
    struct vip_status status; /* without the address */
};

struct guard_page;
struct vip_keeper;

/* `changed` is called on the keeper's thread. It is NULL in the guard, whose keeper is the backup: it renews only when
 * the agent's has not, and announces nothing. Returns NULL with errno if it cannot start. */
struct vip_keeper *vip_keeper_start(struct guard_page *page, void (*changed)(void *ctx), void *ctx);
/* The claim has changed by more than an extension. */
void vip_keeper_wake(struct vip_keeper *k);
/* Begin a new series of announcements. */
void vip_keeper_announce(struct vip_keeper *k);
void vip_keeper_report(struct vip_keeper *k, struct vip_report *ret);
/* Acts on the claim once more. An address that is still wanted stays. False after VIP_KEEPER_EXIT_MS: the
 * thread is abandoned. It no longer calls `changed`, but the page must stay mapped. */
bool vip_keeper_stop(struct vip_keeper *k);

#endif
