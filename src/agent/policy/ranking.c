/* The order in which eligible members take the leader lock. */

#include "decide_private.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/wal_speed.h"

#include <string.h>

/* Any WAL on a newer timeline outranks all WAL on an older one: the member that was promoted last
 * had the most WAL at that time, and later commits exist only on its timeline. */
int ranking_compare_wal(const struct ha_peer *a, const struct ha_peer *b)
{
    if (decide_other_timeline(a->timeline, b->timeline))
        return a->timeline > b->timeline ? 1 : -1;
    if (a->lsn != b->lsn)
        return a->lsn > b->lsn ? 1 : -1;
    return 0;
}

bool ranking_preferred(const struct ha_peer *a, const struct ha_peer *b)
{
    if (a->unfit != b->unfit)
        return a->unfit < b->unfit;
    if (a->slots_missing != b->slots_missing)
        return b->slots_missing;
    if (a->slots_unready != b->slots_unready)
        return a->slots_unready < b->slots_unready;
    if (a->away != b->away)
        return b->away;
    if (a->outside_home != b->outside_home) /* unlike `away`, it never outweighs WAL */
        return b->outside_home;
    if (a->priority != b->priority)
        return a->priority > b->priority;
    if (a->start_unverified != b->start_unverified)
        return b->start_unverified;
    return !wal_replay_is_behind(a) && wal_replay_is_behind(b);
}

bool ranking_before(const struct ha_peer *a, const struct ha_peer *b)
{
    int more = ranking_compare_wal(a, b);

    if (more != 0)
        return more > 0;
    if (ranking_preferred(a, b) || ranking_preferred(b, a))
        return ranking_preferred(a, b);
    if (a->replayed_lsn != b->replayed_lsn) /* a promotion first replays all received WAL */
        return a->replayed_lsn > b->replayed_lsn;
    return strcmp(a->name, b->name) < 0;
}

bool ranking_before_planned(const struct ha_peer *a, const struct ha_peer *b)
{
    bool differ = a->unfit != b->unfit || a->slots_missing != b->slots_missing || a->away != b->away ||
                  (a->start_unverified != b->start_unverified && a->priority == b->priority) ||
                  wal_replay_is_behind(a) != wal_replay_is_behind(b);

    return differ ? ranking_preferred(a, b) : ranking_before(a, b);
}
