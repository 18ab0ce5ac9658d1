/* Finds out whether this member's WAL has diverged from its upstream's, so that it cannot simply follow. */
#ifndef PGQUORUM_COMPARE_H
#define PGQUORUM_COMPARE_H

#include "pgquorum/pgdata/pgparse.h"

struct pg;

/* What the last comparison has found out, for the rewind that may follow. */
struct compared {
    uint32_t timeline; /* of the upstream */
    unsigned host;     /* which of its hosts answered */
    bool replicates;   /* it has accepted a replication connection */
};

/* Last part of CHECK_DIVERGENCE: compares `local` with the upstream's timeline history, and ends the operation.
 * `ancestors` has the ends of its earlier timelines, oldest first, and must last until then. */
void compare_with_upstream(struct pg *pg, const struct history_position *local,
                           const struct history_position *ancestors, unsigned ancestors_nr);

#endif
