#include "pgquorum/agent/policy/recorded_status.h"

#include "pgquorum/base/array.h"
#include "pgquorum/pgdata/pgparse.h"

#include <string.h>
#include <sys/param.h>

bool status_is_from(const struct state *s, const char *slot)
{
    return s->status.slots_nr > 0 && strcmp(s->status.slots[0].name, slot) == 0;
}

static bool is_recorded_by(const struct state *s, const char *member)
{
    char slot[NAME_LEN];

    slot_name(member, slot);
    return status_is_from(s, slot);
}

/* Whether the position was recorded before the holder's promotion at this fork. If the holder has been elected again
 * since, only the author can tell: the history omits a later promotion of another member at the same position. */
static bool precedes(const struct state *s, const struct state_history *fork)
{
    if (strcmp(fork->holder, s->lock.holder) != 0 || s->status.slots_nr == 0 || is_recorded_by(s, s->lock.holder))
        return false;
    return fork->timeline == s->lock.grant_timeline ||
           ANY_OF(s->members, s->members_nr, m, m->led_timeline == fork->timeline && is_recorded_by(s, m->name));
}

/* A standby that lagged may be promoted, and be lost before it has recorded its own position. Its predecessor's WAL
 * beyond the fork is abandoned, and the next election must not measure every member against it. */
uint64_t status_leader_lsn(const struct state *s)
{
    const struct state_history *fork = s->history_nr > 0 ? &s->history[s->history_nr - 1] : NULL;

    return fork != NULL && precedes(s, fork) ? MIN(s->status.lsn, fork->lsn) : s->status.lsn;
}
