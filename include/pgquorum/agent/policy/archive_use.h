/* How a standby keeps the WAL archive out of a failover's pause (S134). Pure.
 *
 * When its stream breaks, PostgreSQL asks the archive at once, and again for each segment and before a promotion. With
 * a distant bucket, each question takes longer than the rest of the failover. The agent would be too late to prevent
 * the first one, so a standby skips the archive's segments already while it streams:
 *
 *   ASKING   --- it streams from a running primary ----------------------------------> SKIPPING
 *   SKIPPING --- it has not advanced for a moment, and no election or promotion runs --> ASKING
 *   SKIPPING --- an election begins that cannot prove who has every commit -----------> ASKING
 *   either   --- it wins the lock: with that proof, or without ------------------------> SKIPPING, or ASKING
 *
 * A promotion must know that the archive lacks its timeline ID, so that look-up begins with the first sign of one. */
#ifndef PGQUORUM_ARCHIVE_USE_H
#define PGQUORUM_ARCHIVE_USE_H

#include "pgquorum/agent/postgres.h"

#include <stdbool.h>
#include <stdint.h>

struct ha_view;

/* Starts zeroed. */
struct archive_use {
    struct archive_wants wants;
    uint64_t proven_epoch;            /* whose election has proven that this node has every commit; 0 none */
    uint64_t active_ms;               /* when it last had a reason to go on skipping */
    uint64_t query_ms, position;      /* of the last status query, ... */
    bool advances;                    /* ... and whether it had received or replayed more than at the one before */
    uint64_t situation, situation_ms; /* changes with each step of a handover, and when it last did */
};

/* Takes each complete view. */
void archive_use_advance(struct archive_use *u, const struct ha_view *v);

#endif
