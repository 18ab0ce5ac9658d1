/* Before its promotion, the winner of an election takes the WAL of a survivor that is ahead of it (S372).
 *
 * A standby that cannot win, such as one with the tag nofailover, can have more WAL than the winner. It would be past
 * the fork, and commits that need it would wait for its rewind. The winner has every acknowledged commit without that
 * WAL, so any doubt or delay ends the attempt. Pure.
 *
 *   IDLE --> WON --> SEEKING --> FETCHING --> OVER     this member may win an election; it holds the lock; it has fixed
 *                       +----------------------^       the source and the position; it has that WAL, or gives up */
#ifndef PGQUORUM_SURVIVOR_WAL_H
#define PGQUORUM_SURVIVOR_WAL_H

#include "pgquorum/base/limits.h"

#include <stdbool.h>
#include <stdint.h>

struct ha_plan;
struct ha_view;

enum survivor_phase {
    SURVIVOR_IDLE,
    SURVIVOR_WON,
    SURVIVOR_SEEKING,
    SURVIVOR_FETCHING,
    SURVIVOR_OVER,
};

/* Starts zeroed. */
struct survivor_wal {
    enum survivor_phase phase;
    uint64_t epoch; /* of the grant */
    char source[NAME_LEN];
    uint64_t goal_lsn;
    uint64_t position, progress_ms; /* changes when this member receives or replays WAL, and when it last did */
};

/* Takes each view, once that has the synchronous set. */
void survivor_wal_advance(struct survivor_wal *w, const struct ha_view *v);
/* Whether a winner may take this standby's WAL. */
bool survivor_wal_is_offered(const struct ha_view *v);
/* True: the promotion waits, and the plan is complete. */
bool decide_survivor_wal(const struct ha_view *v, struct ha_plan *plan);

#endif
