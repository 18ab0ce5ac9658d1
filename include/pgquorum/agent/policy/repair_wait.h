/* A rewind or a base backup destroys this member's copy of the newest commits. In a synchronous mode it therefore first
 * waits until another standby has them (S281). Pure.
 *
 *   no repair is due --> waiting --> another standby has this member's WAL, up to the fork
 *                           +------> no standby is up that may still get it
 *                           +------> none of those has made progress for REPAIR_QUIET_MS
 *
 * A standby that needs a repair itself is no copy. The primary gives one such member the turn (auto_reinit.h), and the
 * others wait while that repair advances. `reinit` also waits until the synchronous set has released the member, whose
 * vote an election would need. */
#ifndef PGQUORUM_REPAIR_WAIT_H
#define PGQUORUM_REPAIR_WAIT_H

#include <stdbool.h>
#include <stdint.h>

struct ha_plan;
struct ha_view;

enum {
    REPAIR_QUIET_MS = 60000,
    REPAIR_LATE_MS = 5000, /* a silent standby counts as up for so much longer than commits wait for it */
};

/* Zero while no repair is due. */
struct repair_wait {
    uint64_t epoch;
    uint64_t lsn;               /* the WAL that another standby must have */
    uint64_t confirms_until_ms; /* until then, this member may still confirm commits beyond that */
    uint64_t progress;          /* changes when an awaited member advances, ... */
    uint64_t progress_ms;       /* ... and when it last did */
};

/* Takes each view, once that is complete. `needs_backup` is auto_reinit_needed(). */
void repair_wait_advance(struct repair_wait *r, const struct ha_view *v, bool needs_backup);
/* Whether this member asks the primary for the turn, or keeps it. */
bool repair_asks_turn(const struct ha_view *v, const struct ha_plan *plan);
/* Whether another member's repair goes first. This standby confirms commits until then. */
bool repair_awaits_turn(const struct ha_view *v);
/* Whether `reinit` would stop all commits: they need a standby, and no other one streams or is on its way (S280). */
bool repair_takes_last_standby(const struct ha_view *v);

#endif
