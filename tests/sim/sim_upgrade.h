#ifndef PGQUORUM_TESTS_SIM_UPGRADE_H
#define PGQUORUM_TESTS_SIM_UPGRADE_H

#include "sim_pg.h"

#include <jansson.h>

/* A major upgrade: its jobs, and the invariants S48 to S50 and S57. The new version is a branch of the WAL with a
 * system identifier of its own, which leaves the old one at the primary's shutdown checkpoint. */

struct sim;
struct state;
struct state_transition;

struct sim_upgrade {
    uint64_t slow_ms;    /* pg_upgrade takes so much longer */
    uint64_t reindex_ms; /* the rebuild of the stale indexes takes so long; 0: there are none */
    bool sender_lost;    /* is the error of a receiver's job */
    uint64_t committed;  /* by the newest state that any node has applied */
};

/* A job whose kind begins with "upgrade_". The second returns its result, or NULL with *ret_waits or for an error. */
void sim_upgrade_begin(struct sim_node *n, const json_t *arguments);
json_t *sim_upgrade_end(struct sim_node *n, bool *ret_waits);
/* PG_ORDER_LEND and PG_ORDER_RECLAIM. */
void sim_upgrade_lend(struct sim_pg *pg);
void sim_upgrade_resolve(struct sim_pg *pg);

void sim_upgrade_applied(struct sim *s, const struct state *state);
void sim_upgrade_order(struct sim_node *n, const struct state_transition *t, const struct pg_order *order);

#endif
