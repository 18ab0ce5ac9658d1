#ifndef PGQUORUM_TESTS_SIM_RUN_H
#define PGQUORUM_TESTS_SIM_RUN_H

#include "sim_plan.h"

/* One plan from start to audit: the cluster forms, ten virtual minutes of faults and load, then everything
 * heals or something stays broken for ever, and what is left must serve (L1 to L8); at last the audit. */

struct sim_outcome {
    char failure[512]; /* "" none; begins with the property's id */
    uint64_t at_ms;    /* world time of it */
    uint64_t digest;
    struct sim_stats stats;
};

void sim_run_plan(const struct sim_plan *plan, bool trace, struct sim_outcome *ret);
/* The same in a child: crashes and runs that do not end are outcomes, too. */
void sim_run_apart(const struct sim_plan *plan, struct sim_outcome *ret);
/* The time within which a primary must exist when nothing is in its way. */
uint64_t sim_recovery_bound_ms(const struct sim *s);
/* What each agent says, for the message of a violation. The trace gets more. */
void sim_describe(struct sim *s, char *ret, size_t len);
/* The id that a failure begins with: "S1" of "S1: ...". */
void sim_property(const char *failure, char *ret, size_t len);

/* Delta debugging over faults, length, nodes and setup: plan becomes as small as it still fails with the
 * same property. Prints one line per success to `progress` (may be NULL). */
void sim_shrink(struct sim_plan *plan, const char *property, FILE *progress);

#endif
