/* S133 with asynchronous replication: an election loses at most maximum_lag_on_failover of the acknowledged WAL that a
 * primary has reported, in the replicated status or to the winner. */
#ifndef PGQUORUM_TESTS_SIM_LAG_H
#define PGQUORUM_TESTS_SIM_LAG_H

#include "sim_pg_wal.h"

#include <stdbool.h>

struct sim;
struct state;

struct sim_lag {
    struct sim_pos recorded; /* the position in the replicated status */
};

/* Call this for each new state. `elected`: its last command is a grant that neither an operator nor a restore chose. */
void sim_lag_applied(struct sim *s, const struct state *state, bool elected);

#endif
