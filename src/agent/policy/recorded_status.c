#include "pgquorum/agent/policy/recorded_status.h"

#include "pgquorum/pgdata/pgparse.h"

#include <string.h>

bool status_is_from(const struct state *s, const char *slot)
{
    return s->status.slots_nr > 0 && strcmp(s->status.slots[0].name, slot) == 0;
}

/* A standby that lagged may be promoted, and be lost before it has recorded its own position. Its predecessor's WAL
 * beyond the fork is abandoned, and the next election must not measure every member against it. */
uint64_t status_leader_lsn(const struct state *s)
{
    const struct state_history *fork = s->history_nr > 0 ? &s->history[s->history_nr - 1] : NULL;
    bool promoted =
        fork != NULL && strcmp(fork->holder, s->lock.holder) == 0 && fork->timeline <= s->lock.grant_timeline;
    char slot[NAME_LEN];

    if (!promoted || s->status.lsn <= fork->lsn || s->status.slots_nr == 0)
        return s->status.lsn;
    slot_name(s->lock.holder, slot);
    return status_is_from(s, slot) ? s->status.lsn : fork->lsn;
}
