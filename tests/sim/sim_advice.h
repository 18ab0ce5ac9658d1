#ifndef PGQUORUM_TESTS_SIM_ADVICE_H
#define PGQUORUM_TESTS_SIM_ADVICE_H

#include "sim.h"

/* An operator who knows only what `explain` prints, and whether each step's condition holds. Of the steps that apply,
 * the seed chooses one, until there is a primary or a step leads into a runbook.
 *
 * L29: while there is no primary, and none comes by itself, some printed step applies, and they lead on.
 * S152: the new primary has every acknowledged commit that some step could have kept, unless a step that was taken has
 * warned of a loss. A restore is printed only if every member answers and none has usable data. */

enum sim_plight {
    SIM_WELL,
    SIM_SWITCHED_OFF,
    SIM_LOST_FOR_GOOD,
    SIM_UNMOUNTED,
    SIM_EMPTIED,
    SIM_PORT_TAKEN,
    SIM_BAD_CHECKPOINT,
    SIM_UPGRADED_BY_HAND,
    SIM_TAGGED, /* nofailover */
    SIM_PLIGHTS
};

/* Starts zeroed. Hosts that a plan has broken count as repairable. */
struct sim_outage {
    enum sim_plight plights[SIM_NODES_MAX];
    struct sim_data unmounted[SIM_NODES_MAX];
    bool has_backups; /* they reach up to sim.restore.target */
    char taken[256];  /* the codes of the steps, for a failure's message */
};

/* The host loses power, and comes back with that plight if it comes back at all. */
void sim_afflict(struct sim_outage *o, struct sim_node *n, enum sim_plight plight);
/* Call it once the cluster has had `recovery_ms` to recover by itself. Each step gets as long. */
void sim_advice_check(struct sim *s, struct sim_outage *o, uint64_t recovery_ms);

#endif
