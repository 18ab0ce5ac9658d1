/* Lets standbys stream across a timeline that began and ended in one WAL segment, as after two quick failovers.
 *
 * To send the end of a timeline, a WAL sender reads the first segment of the next one. If the primary has renamed that
 * segment to .partial, the standby is told that it "has already been removed". So the primary copies it back. */
#ifndef PGQUORUM_SHORT_TIMELINES_H
#define PGQUORUM_SHORT_TIMELINES_H

#include <stdbool.h>
#include <stdint.h>

struct pg;

struct short_timelines {
    uint32_t checked; /* the timeline on which this primary has last done so */
    bool busy;
};

void short_timelines_check(struct pg *pg); /* PG_EVENT_ANSWERED */

#endif
