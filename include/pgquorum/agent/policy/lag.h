/* How much of the last primary's WAL a member lacks: the figure that maximum_lag_on_failover limits (S133). Pure.
 *
 * Timelines form a tree. Each has an origin: its parent, and the LSN at which it has branched off. A position is a
 * timeline and an LSN, and two positions have the same WAL up to where their paths to the root meet. There is one rule:
 *
 *     lag = the last primary's LSN - the end of the WAL that the member shares with that position
 *
 * The last primary is the one with the highest timeline ID, because the IDs are reserved in the order of the grants.
 *
 * The replicated status has only an LSN. A new primary therefore writes its records in an order in which every prefix
 * still tells the timeline of that LSN:
 *
 *     recorded so far        the last primary's position is
 *     nothing                (lock.timeline, status.lsn), that of its predecessor
 *     its origin             the start of the new timeline; status.lsn may be of either primary, and does not count
 *     ... and its position   the same; it is left out if status.lsn is not beyond the new primary's WAL
 *     ... and its timeline   (lock.timeline, status.lsn) again
 *
 * Invariant: if the origin of lock.timeline is the newest one recorded, status.lsn is within that timeline's WAL.
 *
 * A member knows the recorded origins, those that the others publish, and all of its own ancestors' from its history
 * file. So if it has all of the last primary's WAL, it can show that. Any other origin can be unknown: a restore or a
 * remote primary has begun the timeline, or the state was stored without it. The one fallback then compares the IDs:
 *
 *     a member on an older timeline than the last primary's shares no WAL with it
 *     one on a newer timeline has the WAL that, by the tree, it shares with the last holder's position at its grant
 *
 * So a missing origin can make the cluster wait for its operator, but never admits a member that lacks more than the
 * limit, unless a later promotion has already accepted that loss.
 *
 * The rule needs the last primary's timeline. A standby cluster records no positions, and a recovery or restore erases
 * them. Until a primary has recorded one, a member that has not seen it lead may have to compare the LSNs alone. A
 * promotion that has recorded nothing is known only to those who have seen it, or see a member on its timeline. */
#ifndef PGQUORUM_LAG_H
#define PGQUORUM_LAG_H

#include "pgquorum/raft/state.h"

#include <stdbool.h>
#include <stdint.h>

struct ha_view;

struct tree_position {
    uint32_t timeline; /* 0 unknown */
    uint64_t lsn;
};

/* The end of the WAL that a member has in common with the reference. */
uint64_t lag_shared_lsn(const struct ha_view *v, struct tree_position member, struct tree_position reference);
/* Whether that follows from the tree, and not from the fallback. */
bool lag_is_exact(const struct ha_view *v, struct tree_position member, struct tree_position reference);

/* The last primary's position. `heard` has the greatest LSN of this epoch's holder that any member knows, and the
 * holder's timeline if this node has seen it lead. The timeline is 0 if neither that nor the records tell it. */
struct tree_position lag_last_primary(const struct state *s, const struct ha_view *v, struct tree_position heard);

/* What an open primary has to record next. */
enum promotion_step {
    PROMOTION_READ_ORIGIN, /* nothing, until its history file has been read */
    PROMOTION_ORIGIN,
    PROMOTION_POSITION,
    PROMOTION_TIMELINE,
    PROMOTION_RECORDED,
};
enum promotion_step promotion_next_step(const struct state *s, const struct ha_view *v);
/* Whether the origin is recorded, or need not be. Only then may the primary record its position and its history. */
bool promotion_is_announced(const struct state *s, const struct ha_view *v);
/* Whether the origin of this server's timeline is known here, and can be recorded but is not. */
bool promotion_origin_is_due(const struct state *s, const struct ha_view *v);

#endif
