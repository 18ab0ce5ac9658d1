#ifndef PGQUORUM_AGENT_PRIMARY_TASKS_H
#define PGQUORUM_AGENT_PRIMARY_TASKS_H

#include "pgquorum/agent/agent.h"

/* The routine duties of the member that holds the leader lock. After a promotion it requests a checkpoint, and records
 * the new timeline and its history. It also keeps the lock's ttl current, and switches to a new WAL segment when a
 * standby or the archive needs that. */

struct agent_primary {
    uint64_t checkpoint_ms;             /* requested last */
    bool checkpoint_pending;            /* the one after the promotion */
    uint64_t delay_until_ms;            /* a large one is not requested before this */
    uint64_t stranded_lsn, stranded_ms; /* ha_view_stranded(): where, 0 nobody, and since when */
};

void agent_run_primary(struct agent *a, const struct ha_view *v);
/* Records the origin of this server's timeline, if that is due (lag.h). */
void agent_record_origin(struct agent *a, const struct ha_view *v);
void agent_run_ttl(struct agent *a, const struct ha_view *v);
/* Records whether this site is in contact with another (other_side.h). */
void agent_run_site_alone(struct agent *a, const struct ha_view *v);
/* Requests the checkpoint that follows a promotion. A large one waits a few seconds, unless a rewind needs it. */
void agent_want_checkpoint(struct agent *a, uint64_t now_ms);

#endif
