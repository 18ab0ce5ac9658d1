/* Runs `pgquorum restart-agent` for this agent, when the maintenance window gives it the turn. The command makes the
 * same checks as for an operator, and then kills this process, so it only ever reports back a refusal. */
#ifndef PGQUORUM_OWN_RESTART_H
#define PGQUORUM_OWN_RESTART_H

#include "os/child.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/base/log.h"

struct own_restart {
    uv_loop_t *loop;
    struct log *log;
    const char *config_path; /* NULL: the environment is the configuration */
    char *const *environ_vars;
    /* The other fields start zeroed. */
    struct agent *agent;
    struct child *child;
    unsigned open_handles;
};

/* Call in every turn of the loop. */
void own_restart_run(struct own_restart *r, struct agent *agent);
/* Ends the command, which would otherwise kill an agent that is stopping. Call it while the loop still runs. */
void own_restart_cancel(struct own_restart *r);

#endif
