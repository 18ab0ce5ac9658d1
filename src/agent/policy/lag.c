#include "pgquorum/agent/policy/lag.h"

#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/raft/timeline.h"

#include <assert.h>
#include <sys/param.h>

/* ---- the tree of timelines ---- */

static bool is_origin_of(const struct timeline_origin *origin, uint32_t timeline)
{
    return origin != NULL && origin->id == timeline && origin->parent != 0 && origin->parent < timeline;
}

/* A primary can be lost before it has recorded its origin. The members on its timeline still know that. */
static const struct timeline_origin *origin_of(const struct ha_view *v, uint32_t timeline)
{
    const struct timeline_origin *recorded = timeline_origin_find(v->cluster.origins, v->cluster.origins_nr, timeline);

    if (is_origin_of(recorded, timeline))
        return recorded;
    if (v->pg->system_id == v->cluster.system_id && is_origin_of(&v->pg->origin, timeline))
        return &v->pg->origin;
    EACH_OF(v->peers, v->peers_nr, p) {
        if (p->system_id == v->cluster.system_id && is_origin_of(&p->origin, timeline))
            return &p->origin;
    }
    return NULL;
}

/* Follows both positions to the timeline on which they meet. False if the tree is not known that far. */
static bool find_shared_lsn(const struct ha_view *v, struct tree_position a, struct tree_position b, uint64_t *ret)
{
    /* No grant has reserved this ID, as after the time as a standby cluster. The reference may be on it too. */
    if (a.timeline > MAX(v->cluster.timeline_top, b.timeline))
        return false;
    if (a.timeline == 0 || b.timeline == 0)
        return false;
    while (a.timeline != b.timeline) {
        struct tree_position *newer = a.timeline > b.timeline ? &a : &b;
        const struct timeline_origin *origin = origin_of(v, newer->timeline);

        if (origin == NULL)
            return false;
        *newer = (struct tree_position){origin->parent, MIN(newer->lsn, origin->lsn)};
    }
    *ret = MIN(a.lsn, b.lsn);
    return true;
}

uint64_t lag_shared_lsn(const struct ha_view *v, struct tree_position member, struct tree_position reference)
{
    uint64_t lsn;

    if (!find_shared_lsn(v, member, reference, &lsn))
        lsn = member.timeline < reference.timeline ? 0 : MIN(member.lsn, reference.lsn);
    assert(lsn <= reference.lsn && lsn <= member.lsn);
    return lsn;
}

bool lag_is_exact(const struct ha_view *v, struct tree_position member, struct tree_position reference)
{
    uint64_t lsn;

    return find_shared_lsn(v, member, reference, &lsn);
}

/* ---- the last primary ---- */

static const struct timeline_origin *newest_promotion(const struct state *s)
{
    for (unsigned i = s->origins_nr; i > 0; i--) {
        if (s->origins[i - 1].parent != 0)
            return &s->origins[i - 1];
    }
    return NULL;
}

/* The table in lag.h. A recovery, restore or upgrade erases status.lsn, and the other records then tell nothing. */
static struct tree_position recorded_position(const struct state *s)
{
    const struct timeline_origin *newest = newest_promotion(s);

    if (s->status.lsn == 0)
        return (struct tree_position){0};
    if (newest != NULL && newest->id > s->lock.timeline)
        return (struct tree_position){newest->id, newest->lsn};
    if (newest != NULL && newest->id == s->lock.timeline)
        return (struct tree_position){newest->id, MAX(s->status.lsn, newest->lsn)};
    return (struct tree_position){s->lock.timeline, s->status.lsn};
}

static struct tree_position later_of(struct tree_position a, struct tree_position b)
{
    if (a.timeline != b.timeline)
        return a.timeline > b.timeline ? a : b;
    return a.lsn > b.lsn ? a : b;
}

/* The holder's position at its grant counts too, since a standby can have more of a primary's WAL than was recorded.
 * On an older timeline it does not: a promotion has abandoned whatever lies beyond the fork. */
struct tree_position lag_last_primary(const struct state *s, const struct ha_view *v, struct tree_position heard)
{
    struct tree_position last = recorded_position(s);

    /* A restore or rollback has deposed this epoch's holder, and given up the WAL of which the members have heard. */
    if (s->lock.granted_index < s->transition.switched)
        return (struct tree_position){0};
    /* A standby cluster's timelines are those of the remote primary, and nobody records them. */
    if (last.timeline == 0 || v->dynconf->standby_cluster != NULL)
        return heard;
    last = later_of(last, (struct tree_position){s->lock.grant_timeline, s->lock.grant_lsn});
    if (heard.timeline != 0 && heard.timeline != last.timeline)
        return heard;
    if (heard.lsn > s->lock.grant_lsn)
        last.lsn = MAX(last.lsn, heard.lsn);
    return last;
}

/* ---- the records of a promotion ---- */

/* Whether status.lsn may lie beyond this server's WAL. Without an answer, only its position at the grant is known. */
static bool record_is_ahead(const struct state *s, const struct pg_facts *pg)
{
    return s->status.lsn > (pg->query_failing ? s->lock.grant_lsn : pg->flush_lsn);
}

bool promotion_origin_is_due(const struct state *s, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    /* The invariant in lag.h: this timeline may have been recorded beside its predecessor's LSN. */
    if (pg->timeline == s->lock.timeline && (pg->query_failing || record_is_ahead(s, pg)))
        return false;
    return v->cluster.takes_origins && pg->system_id == s->cluster.system_id &&
           is_origin_of(&pg->origin, pg->timeline) && state_origin_is_news(s, &pg->origin);
}

enum promotion_step promotion_next_step(const struct state *s, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    bool is_new = pg->timeline > s->lock.timeline;

    if (is_new && pg->origin.id != pg->timeline)
        return PROMOTION_READ_ORIGIN;
    if (promotion_origin_is_due(s, v))
        return PROMOTION_ORIGIN;
    if (is_new && record_is_ahead(s, pg))
        return PROMOTION_POSITION;
    return is_new ? PROMOTION_TIMELINE : PROMOTION_RECORDED;
}

bool promotion_is_announced(const struct state *s, const struct ha_view *v)
{
    return v->pg->timeline <= s->lock.timeline || promotion_next_step(s, v) >= PROMOTION_POSITION;
}
