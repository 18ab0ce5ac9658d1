#ifndef PGQUORUM_TESTS_SIM_REVERT_H
#define PGQUORUM_TESTS_SIM_REVERT_H

#include "sim_pg.h"

/* A host returns to an earlier state of its disk. It is then stale, and judged by S102 to S105 alone, until it has
 * caught up with the true Raft log, is reseeded, or rejoins after a takeover. */

struct sim;
struct fake_fs;

struct sim_revert {
    struct fake_fs *image; /* its snapshot: the Raft directory, NULL none, ... */
    struct sim_data data;  /* ... and the data directory */
    bool stale;
    bool forked;     /* it has applied what the true log does not have */
    bool overridden; /* an operator has told it to lead */
    uint64_t index;  /* the end of the true log at the revert */
    uint64_t generation, incarnation;
    uint64_t unheard_life; /* the last life of its agent in which it could reach no intact database */
    uint64_t apart_ms;     /* when it could last not reach the true primary */
    uint64_t unlinked_ms;  /* when it was last not forked, or without a connection to an intact node */
};

void sim_take_snapshot(struct sim_node *n);
void sim_revert(struct sim_node *n); /* it is without power afterwards; the snapshot stays */
void sim_revert_close(struct sim_node *n);
void sim_revert_check(struct sim_node *n); /* in each step, while it is stale */
void sim_revert_check_intact(struct sim_node *n);

#endif
