/* Compares a standby's copy of a logical slot with the primary's slot over time. A consumer continues from that copy
 * after a failover, so we must notice one that lags, is stuck, or is ahead of the original. Pure. */
#include "pgquorum/agent/slots.h"

#include <assert.h>

/* True once `holds` has been true for `limit_ms`. */
static bool lasts(uint64_t *since_ms, bool holds, uint64_t now_ms, uint64_t limit_ms)
{
    if (!holds)
        *since_ms = 0;
    else if (*since_ms == 0)
        *since_ms = now_ms;
    return *since_ms != 0 && now_ms >= *since_ms + limit_ms;
}

/* PostgreSQL's worker skips a copy that needs less WAL or fewer catalog rows than the primary's slot. That ends
 * when the consumer has confirmed the next list of running transactions. */
static bool skipped(const struct pg_slot *copy, const struct slot_status *theirs)
{
    return theirs->restart_lsn < copy->restart_lsn || (int32_t)(theirs->catalog_xmin - copy->catalog_xmin) < 0;
}

void copy_progress_note(struct copy_progress *progress, const struct slots_view *v, const struct pg_slot *copy,
                        const struct slot_status *theirs)
{
    uint64_t lsn = copy != NULL && !copy->temporary ? copy->confirmed_lsn : 0, now_ms = v->primary->slots_read_ms;
    bool behind = lsn != 0 && lsn + CONFIRMED_EXCESS < theirs->confirmed_lsn;
    bool could_advance = behind && theirs->confirmed_lsn <= v->pg->replayed_lsn && !skipped(copy, theirs);
    bool new_clock = progress->now_ms == 0 || now_ms < progress->now_ms; /* also after a reboot */

    progress->read = progress->read || theirs->active ||
                     (progress->primary_lsn != 0 && theirs->confirmed_lsn > progress->primary_lsn);
    progress->moved = progress->lsn != 0 && lsn != progress->lsn;
    progress->primary_lsn = theirs->confirmed_lsn;
    progress->lsn = lsn;
    progress->now_ms = now_ms;
    if (new_clock || !behind || lsn + CONFIRMED_EXCESS >= progress->goal_lsn) {
        progress->goal_lsn = behind ? theirs->confirmed_lsn : 0;
        progress->goal_ms = now_ms;
    }
    if (new_clock || progress->moved)
        progress->stuck_ms = progress->ahead_ms = 0;
    progress->lagging = behind && now_ms >= progress->goal_ms + COPY_LAGGING_MS;
    progress->stuck = lasts(&progress->stuck_ms, could_advance, now_ms, COPY_STUCK_MS);
    progress->ahead = lasts(&progress->ahead_ms, progress->read && lsn > theirs->confirmed_lsn, now_ms, COPY_AHEAD_MS);
    assert(!progress->ahead || (!progress->moved && !progress->lagging && !progress->stuck));
}

/* Whether the copy has yet to reach the goal. A copy without a generation counts, because it may have become ready
 * since its member last published its status. */
bool copy_trails(const struct slot_status *copy, const struct slot_position *goal)
{
    assert(goal->generation != 0);
    return copy != NULL && (copy->generation == 0 || copy->generation == goal->generation) &&
           copy->confirmed_lsn + CONFIRMED_EXCESS < goal->lsn;
}
