/* From PostgreSQL 17 on, the consumer of a failover slot waits for every standby of synchronized_standby_slots, while a
 * commit waits only for a quorum. So one standby can stall the consumers although no application notices it. */
#ifndef PGQUORUM_SLOTS_LAGGARD_H
#define PGQUORUM_SLOTS_LAGGARD_H

#include "pgquorum/agent/policy/view.h"

/* The standby of that list that is furthest behind. */
struct laggard {
    char slot[NAME_LEN];
    bool streams;
    uint64_t lsn;        /* consumers get nothing beyond this; 0 if its slot is missing or lost */
    uint64_t others_lsn; /* up to here they wait for this standby alone */
};

/* For the primary's view. False if the list is empty. */
bool slots_laggard(const struct ha_view *v, struct laggard *ret);

#endif
