#ifndef PGQUORUM_VIP_CLAIM_H
#define PGQUORUM_VIP_CLAIM_H

#include "pgquorum/base/vip_address.h"

/* Pure decisions about the virtual IP. The agent derives a claim from the lock and writes it to the guard's page.
 * Threads in the agent and the guard turn the claim into an address with a kernel lifetime. Times are on
 * CLOCK_BOOTTIME. */

enum { VIP_PAUSE_LIFETIME_S = 5, VIP_TICK_MS = 200 };

enum vip_tenure {
    VIP_NONE,
    VIP_LEASED, /* until remove_ms */
    VIP_PAUSED, /* as long as the postmaster lives */
};

/* Part of the guard's page: the layout is fixed. */
struct vip_claim {
    struct vip_address address; /* also set with VIP_NONE: the address that must be absent */
    uint64_t tenure;
    uint64_t epoch;
    uint64_t remove_ms, until_ms; /* until_ms is the end of the lease */
    uint64_t postmaster_pid, postmaster_start;
};

struct vip_facts {
    bool lock_known; /* the Raft log has been read since the agent started */
    bool holds;      /* the lock is this node's and not released */
    uint64_t epoch;
    bool renewed; /* the lease was renewed since the agent started */
    bool leased;
    uint64_t remove_ms, until_ms;
    bool paused;        /* the holder goes on without a lease */
    bool server_known;  /* the data directory has been inspected since the agent started */
    bool serving;       /* PostgreSQL accepts connections as the primary or the standby leader */
    int postmaster_pid; /* 0 none */
    uint64_t postmaster_start;
    unsigned peers_heard;
};

struct vip_claim vip_claim_next(const struct vip_claim *last, const struct vip_address *configured,
                                const struct vip_facts *facts);

struct vip_moment {
    uint64_t now_ms;
    uint64_t expires_ms; /* of the address in the kernel; 0 if it is not known to be there */
    bool server_gone;
    bool yielded; /* in pause, another machine has announced the address */
    bool backup;  /* the guard's thread, which renews only when the agent's has not */
};

struct vip_step {
    bool wanted;
    uint32_t lifetime_s; /* set the address now, for so long; 0: leave it */
    uint64_t due_ms;
};

struct vip_step vip_step_next(const struct vip_claim *claim, const struct vip_moment *moment);

#endif
