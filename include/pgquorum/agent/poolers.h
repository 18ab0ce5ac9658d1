#ifndef PGQUORUM_POOLERS_H
#define PGQUORUM_POOLERS_H

/* Drives the PgBouncer instances of the `pgbouncer` section (docs/connect/pgbouncer.md). It reads the agent's state,
 * and influences it in one way: a planned stop of the primary waits for poolers_may_stop(). */

#include "pgquorum/agent/agent.h"

#include <uv.h>

struct poolers_config {
    const struct config *config;
    uv_loop_t *loop;
    const struct port_clock *clock;
    const struct port_work *work;
    struct log *log;
    struct agent *agent;
};

struct poolers;

/* NULL when out of memory. */
struct poolers *poolers_new(const struct poolers_config *cfg);
/* `config` is borrowed until the next call. */
void poolers_reconfigure(struct poolers *p, const struct config *config);
/* The lock, or the status of this or another member, has changed. */
void poolers_touch(struct poolers *p);
void poolers_members_changed(struct poolers *p);
uint64_t poolers_due_ms(const struct poolers *p);
void poolers_run(struct poolers *p);
/* Polled before a planned stop of the primary, with `first` on the first call. True within drain_timeout. */
bool poolers_may_stop(struct poolers *p, bool first);
/* The agent has been asked to exit. */
void poolers_stopping(struct poolers *p);
/* Polled once the agent is ready to exit. True when nothing is left to resume; at the latest a few seconds after the
 * first call or after the end of a move, whichever is later. */
bool poolers_may_exit(struct poolers *p);
/* Closes the connections. Free only after the loop has ended. Both accept NULL. */
void poolers_close(struct poolers *p);
void poolers_free(struct poolers *p);

#endif
