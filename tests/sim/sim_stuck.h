#ifndef PGQUORUM_TESTS_SIM_STUCK_H
#define PGQUORUM_TESTS_SIM_STUCK_H

#include "sim.h"

/* L10: with a healthy eligible member and a majority, a primary is writable within
 * `recovery_ms` plus promotion_timeout, although one member's PostgreSQL misbehaves for good.
 *
 * The cluster must be healthy. Bit i of `dispensable` says that some member may lead without the
 * primary and node i. The cluster is left damaged. */
void sim_stuck_check(struct sim *s, uint64_t recovery_ms, unsigned dispensable);

/* Run until the lock is granted again. Returns the new holder, NULL if there is none in time. */
struct sim_node *sim_next_holder(struct sim *s, uint64_t limit_ms);

#endif
