/* Whether a rewind, a base backup or a healing may destroy this member's copy, and what it must keep (S66, S97).
 *
 * This judges what the members have published. What only the files can show is left to the operation, which is told
 * what to keep, and fails before it changes anything if it cannot. */

#include "pgquorum/agent/policy/replace_gate.h"

#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/state_transition.h"

#include <assert.h>

/* Whether a base backup may replace the data after a failed rewind. Either remove_data_directory_on_* setting allows
 * that. */
bool rejoin_may_replace_rewound(const struct ha_view *v)
{
    return v->config.replace_on_rewind_failure || v->config.replace_on_diverged;
}

/* Whether `p` is a standby that has an undamaged copy and streams. A standby that lacks WAL also streams for a moment
 * at each of its attempts, so its position is checked too. */
static bool is_clean_standby(const struct ha_view *v, const struct ha_peer *p, uint32_t timeline, uint64_t beyond_lsn)
{
    bool streams = p != ha_view_peer(v, v->lock.holder) && p->fresh && p->streaming && !p->restoring &&
                   p->timeline == timeline && p->lsn > beyond_lsn;

    return streams && (p->unfit & UNFIT_DATA) == 0;
}

/* Whether the old data may be deleted before the base backup is complete. Usable data normally needs a spare standby
 * for that, or the loss of the primary during the base backup would leave no copy. */
static bool may_delete_first(const struct ha_view *v, bool spare)
{
    bool unusable = v->pg->half_rewound || v->reinit.unreadable_lsn != 0;
    bool by_setting = pg_found_diverged(v->rejoin.divergence) && rejoin_may_replace_rewound(v);

    return !v->asked.heal && (unusable || by_setting || spare);
}

struct replace_verdict replace_gate(const struct ha_view *v, const struct ha_peer *source)
{
    bool has_data = v->pg->data == PG_DATA_USED || v->pg->half_rewound;
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    bool spare =
        holder != NULL && ANY_OF(v->peers, v->peers_nr, p, is_clean_standby(v, p, holder->timeline, v->reinit.lsn));
    struct replace_verdict verdict = {0};

    if (v->asked.reinit && has_data && source != NULL) /* S147 */
        verdict.keep.files = v->asked.keeps;
    if (v->asked.reinit || transition_supersedes(&v->transition, v->pg->system_id))
        return verdict;
    verdict.keep.until_copied = !may_delete_first(v, spare);
    if (ha_view_outdated(v)) /* the operator's restore has given up this data, and the source rightly lacks some */
        return verdict;

    /* Neither pg_rewind nor a base backup notices every bad page of its source. A missing tablespace or database needs
     * no refusal, since its files are kept. */
    verdict.refused = has_data && source != NULL && (source->unfit & UNFIT_PAGES) != 0;
    verdict.keep.until_clean = true;
    if (has_data && source != NULL) /* also after an interrupted rewind, whose source may have been another member */
        verdict.keep.files = spare ? KEEP_FILES_IF_ROOM : KEEP_FILES_OR_FAIL;
    assert(!v->asked.heal || verdict.keep.until_copied); /* a healing never deletes the old data first (S75) */
    return verdict;
}

/* The old data may be the last good copy while this member or the primary has a fault in its data. That includes a
 * healed member until a scrub has read its new copy (S75). Two new copies of one primary do not vouch
 * for each other. */
bool old_data_gives_way(const struct ha_view *v)
{
    enum { BEHIND_MAX = 256 << 20 }; /* the other standby's published position is older than our own */
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    uint64_t lsn = pg_role_known(v->pg) ? decide_own_lsn(v->pg) : 0;
    uint64_t near_lsn = lsn > BEHIND_MAX ? lsn - BEHIND_MAX : 0;
    bool follows_clean = holder != NULL && holder->fresh && (holder->unfit & UNFIT_DATA) == 0 &&
                         v->pg->receiver_streaming && v->pg->timeline == holder->timeline;

    if (!pg_keeps_old_data(v->pg) || !v->pg->disk_low || v->dynconf->pause || lsn == 0)
        return false;
    if ((v->local.unfit & UNFIT_DATA) != 0 || !(follows_clean || same_text(v->lock.holder, v->name)))
        return false;
    return ANY_OF(v->peers, v->peers_nr, p, is_clean_standby(v, p, v->pg->timeline, near_lsn) && !p->keeps_old_data);
}

bool decide_replace(const struct ha_view *v, struct ha_plan *plan, enum ha_role_action role,
                    const struct ha_peer *source)
{
    struct replace_verdict verdict = replace_gate(v, source);

    assert(role == HA_REWIND || role == HA_CLONE);
    assert(source != NULL);
    if (verdict.refused) {
        say(plan, REASON_source_damaged, source->name);
        return false;
    }
    if (decide_repair_wait(v, plan))
        return false;
    follow_peer(plan, role, source);
    plan->keep = verdict.keep;
    return true;
}
