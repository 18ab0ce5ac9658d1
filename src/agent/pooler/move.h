#ifndef PGQUORUM_POOLER_MOVE_H
#define PGQUORUM_POOLER_MOVE_H

/* A move is a planned stop of the primary, as in a switchover or restart. The poolers stay paused during it, so that
 * clients wait and get no errors. This is one agent's view of a move. Pure.
 *
 *          stop_asked              drained, drain_timeout             stop ended
 *   NONE ─────────────► DRAINING ─────────────────────────► STOPPING ───────────► WAITING ◄── agent start
 *    │ ▲                   └──────────────── stop ended ─────────────────────────►  │ ▲
 *    │ └────────────── primary open, no successor, pause_timeout ───────────────────┘ │
 *    └─────────────────────────── a new request of the lock holder ───────────────────┘
 *
 * pause_timeout also ends DRAINING and STOPPING. A request is followed once, so its deadline cannot be renewed.
 * Only a major upgrade postpones it: the conversion has a limit of its own, and pause_timeout counts from its end.
 * Invariant: every phase but NONE has a deadline in the future. */

#include <stdbool.h>
#include <stdint.h>

enum move_phase {
    MOVE_NONE,
    MOVE_DRAINING, /* this node's primary waits for the poolers */
    MOVE_STOPPING, /* this node's primary may stop */
    MOVE_WAITING,  /* for a primary that accepts writes */
};

struct move {
    enum move_phase phase;
    uint64_t request; /* ID of the newest request to pause; 0 before the first */
    bool own;         /* this node made it */
    uint64_t drain_until_ms, until_ms;
};

struct move_input {
    uint64_t now_ms;
    uint32_t drain_timeout_ms, pause_timeout_ms;
    uint64_t stop_asked;     /* this node is about to stop its primary: a new ID; else 0 */
    uint64_t holder_request; /* what another node that holds the lock requests, 0 nothing */
    bool stop_running;       /* the operation that stops or restarts this node's PostgreSQL */
    bool drained;            /* every pooler is ready for this node's request */
    bool primary_open;       /* the lock holder serves clients and requests nothing */
    bool converting;         /* a major upgrade keeps the primary stopped or closed, as a majority confirms */
    bool no_successor;       /* this agent is exiting, and no other member can lead */
};

/* A pause recorded by an earlier process lasts until the primary is known. */
struct move move_initial(uint64_t now_ms, uint32_t pause_timeout_ms);
void move_advance(struct move *m, const struct move_input *in);
/* The request that this node publishes, 0 none. */
uint64_t move_published(const struct move *m);
/* The request for which this node pauses a pooler, 0 none. Only the requesting node pauses remote ones. */
uint64_t move_request_for(const struct move *m, bool remote);

#endif
