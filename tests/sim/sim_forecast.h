#ifndef PGQUORUM_TESTS_SIM_FORECAST_H
#define PGQUORUM_TESTS_SIM_FORECAST_H

#include "sim.h"

/* L11: in a settled cluster, what `explain` predicts for the loss of the primary is what happens.
 *
 * Gives standbys lasting impairments, stops the writes, takes the forecast of every node and cuts
 * the primary's power. The predicted member must be the next lock holder, or the lock must stay
 * free for recovery_ms. Needs a writable primary, and leaves the cluster damaged. */
void sim_forecast_check(struct sim *s, uint64_t recovery_ms);

#endif
