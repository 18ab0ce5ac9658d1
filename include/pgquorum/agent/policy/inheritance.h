/* What an agent leaves to the next one beside the same running standby, as in a package upgrade (S182). Without it, the
 * new agent would doubt that standby's position until it has caught up (S63), which bars a failover in a batch job.
 *
 * The record is a file in the data directory. It names one postmaster and counts for no other, so it needs no sync:
 * after a power cut any version of it is ignored. Without a record, every doubt stays. Pure. */
#ifndef PGQUORUM_INHERITANCE_H
#define PGQUORUM_INHERITANCE_H

#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"

#include <stdbool.h>

struct inheritance {
    bool position_certain;        /* the standby has all WAL that it has ever confirmed */
    enum commit_wait commit_wait; /* as in struct ha_sync */
};

/* The content of the file. Returns false while no standby answers; the file then stays as it is. */
bool inheritance_text(const struct ha_view *v, char ret[INHERITANCE_LEN]);
/* What the previous agent knew. All zero unless it is about the server that this agent has adopted. */
struct inheritance inheritance_of(const struct pg_facts *pg);

#endif
