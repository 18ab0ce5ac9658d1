#ifndef PGQUORUM_TESTS_SIM_DRAIN_H
#define PGQUORUM_TESTS_SIM_DRAIN_H

#include "pgquorum/agent/policy/drain.h"

/* The drain before a planned stop, and the commit module's gate. A simulated transaction is open only while its commit
 * waits. */

struct sim_pg;

struct sim_drain {
    uint64_t shut_until_ms; /* the server's */
    bool begun;             /* by the running order */
    struct drain drain;
    uint64_t in_doubt; /* commits that still waited at the end of a drain */
};

/* As a step of seq_drain(). Returns false when the stop may begin. */
bool sim_drain_goes_on(struct sim_pg *pg);
bool sim_drain_gate_is_shut(const struct sim_pg *pg);

#endif
