#ifndef PGQUORUM_COMPARE_H
#define PGQUORUM_COMPARE_H

#include "pgquorum/pgparse.h"

struct pg;

/* What the last comparison has found out, for the rewind that may follow. */
struct compared {
    uint32_t timeline; /* of the upstream */
    unsigned host;     /* which of its hosts answered */
};

/* Last part of CHECK_DIVERGENCE: compares `local` with the upstream's timeline history, and ends the operation. */
void compare_with_upstream(struct pg *pg, const struct history_position *local);

#endif
