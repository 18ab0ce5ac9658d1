#ifndef PGQUORUM_SWITCHOVER_H
#define PGQUORUM_SWITCHOVER_H

#include "pgquorum/agent/policy/event.h"

/* This node's part in an operator's switchover or failover request.
 *
 *   MISSED <-> IDLE <-> DUE -> STOPPING -> HANDING_OVER -> RELEASED
 *
 * The first three follow the request, on every member. The last three are the old primary's. They outlast the request
 * and end, in one of the first three, when PostgreSQL runs again or has failed to start as a primary. */
enum switchover_phase {
    SWITCHOVER_IDLE,
    SWITCHOVER_MISSED,       /* the request was first seen long after its scheduled time */
    SWITCHOVER_DUE,          /* the holder waits for a healthy candidate */
    SWITCHOVER_STOPPING,     /* checkpoint and shutdown */
    SWITCHOVER_HANDING_OVER, /* PostgreSQL is down: the candidate catches up, or the primary starts again */
    SWITCHOVER_RELEASED,     /* the lock is gone, and this node rejoins even in pause */
};

struct switchover {
    enum switchover_phase phase;
    uint64_t request_id, due_ms; /* the newest request that was due, and since when */
    uint64_t missed_id;          /* the newest one that was missed */
    uint64_t open_ms;            /* when a primary first ran here for it: its standbys reconnect a moment later */
    uint64_t lag_ms;             /* when the holder last waited for a candidate's lag to fall */
    uint64_t stop_ms;            /* when STOPPING began */
    uint64_t down_ms;            /* when HANDING_OVER began */
};

void switchover_advance(struct switchover *s, const struct ha_view *v, const struct ha_event *e);

static inline bool switchover_begun(const struct switchover *s)
{
    return s->phase >= SWITCHOVER_STOPPING;
}

static inline bool switchover_missed(const struct switchover *s)
{
    return s->missed_id != 0 && s->missed_id == s->request_id;
}

#endif
