#ifndef PGQUORUM_OTHER_SIDE_H
#define PGQUORUM_OTHER_SIDE_H

#include "pgquorum/agent/policy/event.h"

/* The primary of two hosts is a majority by itself, and so is the primary's site. That majority cannot know whether it
 * was replaced while it was down, or reverted to a snapshot. Only the other side can tell it.
 *
 *   CALLING -> WAITING -> FREE -> STARTED    once it leads or follows a primary, or by a manual failover to it
 *              SILENT                        instead of the second and third, if the other side was following (S283)
 *         REFUSED                            instead of the first three, while a refusal stands (S102)
 *   any -> GAVE_WAY -> STARTED               the latter in the same ways, once the rival is gone (S105) */
enum other_side_phase {
    OTHER_SIDE_FREE,    /* there is no other side, it has answered, or boot_timeout is over */
    OTHER_SIDE_CALLING, /* the first attempt to reach it, or the comparison of the logs, has not ended */
    OTHER_SIDE_WAITING, /* the other side is silent, and gets boot_timeout to answer (R7) */
    OTHER_SIDE_SILENT,  /* the other side was following and may have taken over, so only its answer will do */
    OTHER_SIDE_REFUSED,
    OTHER_SIDE_STARTED,
    OTHER_SIDE_GAVE_WAY, /* the other side leads with another history, so PostgreSQL stays stopped here */
};

struct other_side {
    enum other_side_phase phase;
    bool accepted;          /* since the agent's start, a member of the other side has accepted this node */
    uint64_t other_site_ms; /* when a member of another site was last in contact; 0 never */
    char cause[REASON_LEN]; /* of REFUSED and GAVE_WAY */
};

void other_side_advance(struct other_side *o, const struct ha_view *v, const struct ha_event *e);

/* What the holder of the leader lock is to record as `state.site_alone`. A site that boots cannot otherwise know
 * whether the other one was following when it went down. Without the record it waits. */
const char *other_side_site_alone(const struct other_side *o, const struct ha_view *v);

static inline bool other_side_unheard(const struct other_side *o)
{
    return o->phase == OTHER_SIDE_CALLING || o->phase == OTHER_SIDE_WAITING;
}

static inline bool other_side_objects(const struct other_side *o)
{
    return o->phase == OTHER_SIDE_REFUSED || o->phase == OTHER_SIDE_GAVE_WAY;
}

#endif
