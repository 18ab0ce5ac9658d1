#include "state_private.h"

#include "pgquorum/raft/timeline.h"

#include <inttypes.h>
#include <string.h>

/* Records in the replicated state where timelines have branched off, or that they were never created. Elections
 * measure the lag by that (lag.h), and members rebuild the history files of skipped timelines from it (timeline.h). Any
 * member may report an origin, and the first report stands. When the table is full, the lowest ID makes room. */

static bool origin_valid(const struct timeline_origin *origin)
{
    return origin->id > 1 && origin->parent < origin->id && (origin->parent != 0) == (origin->lsn != 0);
}

bool state_origin_is_news(const struct state *s, const struct timeline_origin *origin)
{
    return origin_valid(origin) && origin->id <= s->lock.timeline_top &&
           !(s->transition.upgrading && origin->id < s->transition.floor) && /* it may be about the other version */
           timeline_origin_find(s->origins, s->origins_nr, origin->id) == NULL &&
           (s->origins_nr < TIMELINE_ORIGINS_MAX || origin->id > s->origins[0].id);
}

unsigned state_rule_origin(struct state *s, struct command *c, struct state_result *ret)
{
    unsigned at;

    if (!state_origin_is_news(s, &c->origin)) {
        return state_reject(ret, "the origin of timeline %" PRIu32 " is already recorded, too old or invalid",
                            c->origin.id);
    }
    if (s->origins_nr == TIMELINE_ORIGINS_MAX)
        memmove(s->origins, s->origins + 1, --s->origins_nr * sizeof(s->origins[0]));
    for (at = s->origins_nr++; at > 0 && s->origins[at - 1].id > c->origin.id; at--)
        s->origins[at] = s->origins[at - 1];
    s->origins[at] = c->origin;
    return STATE_HISTORY;
}

bool state_origins_valid(const struct state *s)
{
    for (unsigned i = 0; i < s->origins_nr; i++) {
        if (!origin_valid(&s->origins[i]) || (i > 0 && s->origins[i - 1].id >= s->origins[i].id))
            return false;
    }
    return true;
}
