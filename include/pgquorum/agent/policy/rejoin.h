#ifndef PGQUORUM_REJOIN_H
#define PGQUORUM_REJOIN_H

#include "pgquorum/agent/policy/event.h"

/* How a former primary, or a standby that may have diverged, comes to follow the holder. Three states run in parallel:
 *
 *   phase       UNKNOWN -> STANDBY <------------------------+  streams, or was compared, rewound or cloned
 *                  |          +-----> PRIMARY -> UNVERIFIED -+
 *                  +---------------------------------^          its files or member record show that it led
 *
 *   divergence  NOTHING -> SAME              a comparison, rewind or clone; NOTHING again in a new epoch,
 *                  +-----> DIVERGED, TWIN    and once it streams
 *
 *   start       PLAIN <-> DEMOTED, CLONED    until the next start */
enum rejoin_phase {
    REJOIN_UNKNOWN,    /* this member may have been a primary under an earlier agent */
    REJOIN_STANDBY,    /* this member is not known to have WAL of its own */
    REJOIN_PRIMARY,    /* this member is the primary, with which the others compare their WAL */
    REJOIN_UNVERIFIED, /* a former primary that was not compared with a later one */
};

enum rejoin_start {
    REJOIN_PLAIN,
    REJOIN_DEMOTED, /* stopped as a primary, or killed: compared before it starts */
    REJOIN_CLONED,  /* started even in pause */
};

struct rejoin {
    enum rejoin_phase phase;
    enum pg_finding divergence; /* from the holder of `epoch` */
    uint64_t fork_lsn;          /* as in pg_result */
    enum rejoin_start start;
    uint64_t epoch;
    uint64_t check_epoch, compared_ms; /* of the last comparison, and when it ended */
    uint64_t streaming_ms;             /* last seen streaming, or without a reason to */
    uint64_t rewind_failed_ms;         /* in this epoch, 0 not */
    enum rewind_obstacle obstacle;     /* of the last one, ... */
    unsigned rewind_failures;          /* ... and how many in a row have met that */
    uint32_t foreign_target;           /* as in the pg_result of the last comparison, until the server starts again */
    uint64_t wal_gone_lsn;             /* the primary has removed the WAL after this position of ours; 0 unknown */
};

void rejoin_advance(struct rejoin *r, const struct ha_view *v, const struct ha_event *e);

static inline bool rejoin_rewind_met(const struct rejoin *r, enum rewind_obstacle obstacle)
{
    return r->divergence == PG_FOUND_DIVERGED && r->rewind_failed_ms != 0 && r->obstacle == obstacle;
}

/* Whether a rewind has failed because the settings for data checksums differ. Only a base backup helps then. */
static inline bool rejoin_checksums_differ(const struct rejoin *r)
{
    return rejoin_rewind_met(r, REWIND_CHECKSUMS_DIFFER);
}

/* Whether rewinds keep failing because a checkpoint beyond the fork has removed the WAL that they need, as in a long
 * batch job. One failure is not enough, since the archive may have been down. */
static inline bool rejoin_wal_missing(const struct rejoin *r)
{
    enum { ATTEMPTS = 3 };

    return rejoin_rewind_met(r, REWIND_WAL_MISSING) && r->rewind_failures >= ATTEMPTS;
}

/* Whether a failed rewind was refused, as opposed to being interrupted or not reaching its source. */
static inline bool rejoin_rewind_refused(const struct pg_result *result)
{
    return result->err != ERR_CONN && result->err != ERR_CANCELED && result->err != ERR_BUSY &&
           result->err != ERR_NOMEM;
}

#endif
