#ifndef PGQUORUM_AGENT_REQUESTS_H
#define PGQUORUM_AGENT_REQUESTS_H

#include "pgquorum/agent/agent.h"

/* Operators' requests to this node: restart, reinitialize and stop. Their entry points are in agent.h. */

struct agent_requests {
    bool restart_asked;
    uint32_t restart_timeout_ms; /* 0 none given */
    void (*restart_cb)(void *ctx, int err, const char *words);
    void *restart_ctx;
    struct restart_order scheduled; /* at_us 0: none */
    bool scheduled_had_turn;        /* a procedure was started for it */
    bool reinit_asked, reinit_from_leader;
    const char *reinit_dropped_because; /* why the last request has ended without a base backup; NULL not so */
    uint32_t reinits_dropped;
    enum keep_files reinit_keeps;
    char reinit_differences[2 * REASON_LEN]; /* as in pg_order */
    char reinit_refusal[ERRMSG_LEN];         /* why the last request could not keep the files that differ; "" not so */
    uint64_t reinit_system_id;               /* the cluster's system ID at the time of that request */
    bool start_asked;                        /* the container has started, so PostgreSQL starts even in pause */
    bool stopping;
    uint64_t stop_asked_ms;
};

void agent_run_restart(struct agent *a, enum restart_step step);
/* These complete a pending request, and do nothing if there is none. */
void agent_end_restart(struct agent *a, int err, const char *words);
void agent_end_reinitialize(struct agent *a, const char *dropped_because); /* a constant; NULL after a base backup */

#endif
