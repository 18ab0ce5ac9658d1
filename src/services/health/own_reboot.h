/* In the maintenance window, publishes whether this host needs a reboot, and reboots it in its turn (reboot_unit.h). */
#ifndef PGQUORUM_OWN_REBOOT_H
#define PGQUORUM_OWN_REBOOT_H

#include "pgquorum/agent/agent.h"
#include "pgquorum/base/log.h"

#include <uv.h>

struct own_reboot {
    uv_loop_t *loop;
    struct log *log;
    /* The other fields start zeroed. */
    struct agent *agent; /* NULL once it is closed */
    struct host_status host;
    bool asking;
    uint64_t asked_ms;
    unsigned open_handles;
};

/* Call in every turn of the loop. */
void own_reboot_run(struct own_reboot *r, struct agent *agent, uint64_t now_ms);
/* Call before the agent is closed. */
void own_reboot_close(struct own_reboot *r);

#endif
