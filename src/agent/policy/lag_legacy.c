#include "pgquorum/agent/policy/lag_legacy.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/recorded_status.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"

#include <string.h>
#include <sys/param.h>

struct lag_legacy lag_legacy_of(const struct state *s, uint64_t heard_lsn)
{
    const struct state_history *last = s->history_nr > 0 ? &s->history[s->history_nr - 1] : NULL;
    struct lag_legacy legacy = {.holder_lsn = MAX(heard_lsn, lag_legacy_recorded_lsn(s))};

    if (last != NULL)
        legacy.forked_timeline = last->timeline;
    if (last != NULL && last->epoch < s->lock.epoch)
        legacy.grant_fork_lsn = candidate_fork_lsn(s, s->lock.grant_timeline);
    return legacy;
}

/* ---- the last primary's LSN ---- */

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
uint64_t lag_legacy_recorded_lsn(const struct state *s)
{
    const struct state_history *fork = s->history_nr > 0 ? &s->history[s->history_nr - 1] : NULL;

    return fork != NULL && precedes(s, fork) ? MIN(s->status.lsn, fork->lsn) : s->status.lsn;
}

/* ---- the WAL that a member shares with it ---- */

/* A former primary may be elected again with WAL beyond its successor's fork, and be lost before its promotion. That
 * WAL then counts for no candidate, not even for that member. It must not bar that member, or nobody could lead, nor
 * one on a later timeline, whose commits that member would discard. It does bar the others. After an operator's
 * failover it bars all, since that has accepted a loss only once (S133). */
static bool may_ignore_grant(const struct ha_view *v, const struct ha_peer *p, uint64_t reference_lsn)
{
    bool as_good = strcmp(p->name, v->lock.holder) == 0 || p->timeline > v->lock.grant_timeline;

    return v->lock.phase == LOCK_FREE && v->lock.elected && as_good && v->lag_legacy.grant_fork_lsn != 0 &&
           reference_lsn <= v->lock.grant_lsn;
}

/* The last primary has forked from an earlier timeline than the member's. The history lacks that fork if it has one at
 * the same position, or one from a later timeline. It then still has the fork that the member followed (S133). */
static bool is_passed_by(const struct ha_view *v, const struct ha_peer *p)
{
    return v->lock.promoted && v->lag_legacy.grant_fork_lsn != 0 && p->timeline > v->lock.grant_timeline &&
           p->timeline < v->cluster.timeline;
}

/* Otherwise the later of two forks from one timeline has replaced the record of the earlier one, and nothing tells how
 * much WAL a follower of that one shares (S133). The fork from the last grant's timeline may not be recorded yet. */
bool lag_legacy_has_unknown_fork(const struct ha_view *v, const struct ha_peer *p)
{
    return !is_passed_by(v, p) && v->lag_legacy.forked_timeline != 0 &&
           p->timeline > v->lag_legacy.forked_timeline && p->timeline < v->cluster.timeline &&
           p->timeline != v->lock.grant_timeline;
}

uint64_t lag_legacy_estimate(const struct ha_view *v, const struct ha_peer *p, uint64_t reference_lsn)
{
    if (lag_legacy_has_unknown_fork(v, p))
        return reference_lsn;
    if (is_passed_by(v, p))
        return candidate_lag(reference_lsn, p->lsn, MIN(v->lag_legacy.grant_fork_lsn, v->lock.grant_lsn));
    if (may_ignore_grant(v, p, reference_lsn))
        reference_lsn = MIN(reference_lsn, v->lag_legacy.grant_fork_lsn);
    return candidate_lag(reference_lsn, p->lsn, p->fork_lsn);
}
