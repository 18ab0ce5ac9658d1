#ifndef PGQUORUM_FORK_GATE_H
#define PGQUORUM_FORK_GATE_H

#include "pgquorum/agent/policy/event.h"

/* A standby whose replay has passed the point where the holder's timeline begins can still stream, and then
 * confirms commits that it can never replay. So a standby that has not reached that timeline is held back (S69):
 *
 *   CLOSED -> COMPARED -> OPEN
 *      +-------------------^      all its WAL lies before the position with which the holder won; it was rewound
 *
 * Only an open standby can be compared by its position, and a starting one may need the holder's WAL to open. So it may
 * stream through the closed gate, but anonymously: under a name for which no commit waits. */
enum fork_gate_phase {
    FORK_GATE_OPEN,
    FORK_GATE_CLOSED,   /* the standby does not follow the holder */
    FORK_GATE_COMPARED, /* the standby had not diverged at the end of its replay. It follows, but the archive may
                           have more of the abandoned timeline, so it is not chosen as synchronous yet */
};

struct fork_gate {
    enum fork_gate_phase phase;
    uint64_t epoch, system_id;
    uint32_t timeline;   /* the timeline that replay is known to have reached, besides what pg_control says */
    uint64_t open_epoch; /* the epoch in which a comparison or rewind has opened the gate */
    uint64_t closed_ms, compared_ms;
    uint64_t check_epoch; /* of the running comparison, ... */
    bool check_streamed;  /* ... and whether the standby streamed on the cluster's timeline when that began */
    bool saw_start;       /* the standby was starting at some time since the gate closed */
};

void fork_gate_advance(struct fork_gate *g, const struct ha_view *v, const struct ha_event *e);

#endif
