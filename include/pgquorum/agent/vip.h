#ifndef PGQUORUM_VIP_H
#define PGQUORUM_VIP_H

#include "pgquorum/agent/vip_claim.h"
#include "pgquorum/raft/status.h"

/* The agent's side of the virtual IP (docs/connect/address.md#a-virtual-ip). It writes the claim to the guard's page
 * and never waits. */

struct guard;
struct log;
struct uv_loop_s;
struct vip;

struct vip_config {
    struct uv_loop_s *loop;
    struct guard *guard;
    struct log *log;
    void (*changed)(void *ctx); /* the port's status() or release() may have a new answer */
    void *ctx;
};

/* NULL: out of memory. */
struct vip *vip_new(const struct vip_config *cfg);
/* Stops the thread and closes the handles; a claim that still runs is left to the guard. Both accept NULL. */
void vip_close(struct vip *v);
void vip_free(struct vip *v);

/* The address while this host has it as the leader; otherwise NULL. */
const struct vip_address *vip_held(const struct vip *v);

/* Asks the link whether another machine has the address; `ret_who` is its link-layer address, or "". Blocks for up to
 * a second. Returns 0 or an errno value. */
int vip_probe(const struct vip_address *address, char ret_who[VIP_TEXT_LEN]);

struct port_vip {
    void *ctx;
    void (*update)(void *ctx, const struct vip_address *configured, const struct vip_facts *facts);
    void (*leased)(void *ctx, uint64_t epoch, uint64_t remove_ms, uint64_t until_ms);
    /* Withdraws the claim. True once the address is gone, or its lifetime has ended: the lock may then be released. */
    bool (*release)(void *ctx);
    void (*status)(void *ctx, struct vip_status *ret);
};
struct port_vip vip_port(struct vip *v);

#endif
