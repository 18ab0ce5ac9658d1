#ifndef PGQUORUM_AGENT_FENCE_H
#define PGQUORUM_AGENT_FENCE_H

#include "pgquorum/agent.h"
#include "pgquorum/decide.h"

/* The agent's part in fencing: it kills PostgreSQL itself, and keeps the guard and the watchdog armed for the case
 * that it cannot. */

struct agent_fence {
    uint64_t mark_epoch; /* of the pause mark that was proposed last */
    uint64_t fenced_ms;
};

/* The ttl that the deadlines before the lease's end are fractions of. A lowered one counts at once, while the lock
 * record keeps the greatest of the epoch. A raised one counts from the first renewal that asked for it: a fifth of it
 * may be more than what is left of the old lease. */
uint32_t agent_ttl_ms(const struct agent *a);
/* Kills PostgreSQL now. */
void agent_fence(struct agent *a);
void agent_arm(struct agent *a, uint64_t until_ms);
bool agent_feed(struct agent *a, uint64_t until_ms);
/* Renews the lease from now on. */
void agent_hold(struct agent *a, const struct ha_view *v);
/* Proposes COMMAND_UNENFORCED, COMMAND_ENFORCED or COMMAND_ABANDONED. */
void agent_mark(struct agent *a, const struct ha_view *v, enum command_type type);
void agent_disarm(struct agent *a);
void agent_disarm_unneeded(struct agent *a, const struct ha_view *v, const struct ha_plan *plan);
void agent_run_watchdog(struct agent *a);

#endif
