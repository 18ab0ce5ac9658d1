#ifndef PGQUORUM_CRASH_HANDOVER_H
#define PGQUORUM_CRASH_HANDOVER_H

#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/final_position.h"

/* A holder whose primary is down hands the lock to a standby only if that loses no WAL. Otherwise it recovers in
 * place, or leaves the standbys to an election (crash_election.c).
 *
 *   IDLE <-> DOWN -> CHECKING -+-> LOSSLESS
 *                              +-> SENDING_TAIL -> UNPROVEN
 *                              +-> UNPROVEN
 *
 * A result stays until PostgreSQL has started again, which leads to IDLE from any phase. */
enum crash_phase {
    CRASH_IDLE,
    CRASH_DOWN,         /* waiting for the standbys' final positions */
    CRASH_CHECKING,     /* checking whether the local WAL has records that the best standby lacks */
    CRASH_LOSSLESS,     /* that standby lacks none, and takes over */
    CRASH_SENDING_TAIL, /* it lacks a few, which are published: the first standby to replay them takes over */
    CRASH_UNPROVEN,     /* only a local start keeps all WAL */
};

struct crash_handover {
    enum crash_phase phase;
    uint64_t down_ms;           /* since when PostgreSQL is down, 0 it is not */
    char standby[NAME_LEN];     /* the one that was checked ... */
    uint64_t standby_lsn;       /* ... and the end of its WAL */
    struct final_position tail; /* end of the published tail */
    uint64_t tail_ms;
    uint64_t end_lsn;       /* of the local WAL, as the check has found it; 0 unknown */
    bool no_consumer_ahead; /* as of the last answer of the open primary */
    unsigned in_a_row;      /* crashes as the holder, each soon after the one before */
    uint64_t up_since_ms;   /* since when PostgreSQL has been running */
};

void crash_handover_advance(struct crash_handover *c, const struct ha_view *v, const struct ha_event *e);
/* Why a crashed primary recovers in place, and does not leave the standbys to an election. */
void crash_election_describe(const struct ha_view *v, char ret[REASON_LEN]);

#endif
