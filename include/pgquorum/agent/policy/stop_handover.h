#ifndef PGQUORUM_STOP_HANDOVER_H
#define PGQUORUM_STOP_HANDOVER_H

#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/final_position.h"

/* A holder that gives up its stopped primary first passes the WAL on: its agent is stopping, it is unfit to lead, or
 * PostgreSQL does not start after a clean shutdown.
 *
 *   IDLE -> WAITING -+-> DONE
 *                    +-> INCOMPLETE
 *
 * Every phase ends in IDLE when the lock is gone. Unless the agent is stopping, it also does if no member can take
 * over, and the holder then goes on. */
enum stop_handover_phase {
    HANDOVER_IDLE,
    HANDOVER_WAITING,    /* for a successor to get the shutdown checkpoint */
    HANDOVER_DONE,       /* a successor has every commit, or there is no successor to wait for */
    HANDOVER_INCOMPLETE, /* the wait has ended, and the successors lack WAL */
};

struct stop_handover {
    enum stop_handover_phase phase;
    uint64_t epoch;
    const char *unfit; /* decide_unfit_to_hold() at the beginning */
    uint64_t since_ms;
    uint64_t progress_ms, progress; /* when WAL last moved toward a successor, and the figure that showed it */
    struct final_position final;
    bool inspected; /* an operation has tried to find that, after crash recovery if necessary */
    bool served;    /* PostgreSQL was started read-only */
};

/* Needs the other state machines' results in the view. */
void stop_handover_advance(struct stop_handover *h, const struct ha_view *v, const struct ha_event *e);

#endif
