#ifndef PGQUORUM_VIP_THREAD_H
#define PGQUORUM_VIP_THREAD_H

#include "pgquorum/raft/status.h"

/* A thread that makes the kernel follow the claim in the guard's page. The agent and the guard each run one, so either
 * may die or freeze. It is a thread because netlink can wait for a kernel lock, and neither the event loop nor fencing
 * may wait with it. */

enum { VIP_THREAD_EXIT_MS = 1000 }; /* a process that exits waits so long for its thread's last action */

struct vip_report {
    uint64_t sequence; /* of the page that this reflects */
    bool wanted;
    struct vip_status status; /* its address is that of the claim */
};

struct guard_page;
struct vip_thread;

/* `changed` is called on that thread. It is NULL in the guard, whose thread is the backup: it renews only when
 * the agent's has not, and announces nothing. Returns NULL with errno if it cannot start. */
struct vip_thread *vip_thread_start(struct guard_page *page, void (*changed)(void *ctx), void *ctx);
/* Call this when the claim has changed by more than an extension. */
void vip_thread_wake(struct vip_thread *k);
/* Begin a new series of announcements. */
void vip_thread_announce(struct vip_thread *k);
void vip_thread_report(struct vip_thread *k, struct vip_report *ret);
/* Acts on the claim once more. An address that is still wanted stays. False after VIP_THREAD_EXIT_MS: the
 * thread is abandoned. It no longer calls `changed`, but the page must stay mapped. */
bool vip_thread_stop(struct vip_thread *k);

#endif
