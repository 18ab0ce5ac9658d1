#ifndef PGQUORUM_TAKEOVER_H
#define PGQUORUM_TAKEOVER_H

#include "pgquorum/event.h"

/* S86. A member that rejoins after another's takeover may have commits that the new primary lacks. Until that is ruled
 * out it neither starts, follows, rewinds nor replaces its data.
 *
 *   UNCHECKED -> COMPARED -+-> CLEARED    also from any phase by `reinit`, and once it leads
 *                          +-> KEPT       a new agent checks again */
enum takeover_phase { TAKEOVER_UNCHECKED,
                      TAKEOVER_COMPARED,
                      TAKEOVER_KEPT,
                      TAKEOVER_CLEARED };

struct takeover {
    enum takeover_phase phase;
    bool diverged;     /* by the comparison, ... */
    uint32_t timeline; /* ... which found the data on this timeline, ... */
    uint64_t fork_lsn; /* ... and the primary's WAL leaving it here */
    char commits[REASON_LEN];
};

void takeover_advance(struct takeover *t, const struct ha_view *v, const struct ha_event *e);

#endif
