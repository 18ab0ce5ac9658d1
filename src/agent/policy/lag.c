#include "pgquorum/agent/policy/lag.h"

#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/raft/recovery.h"
#include "pgquorum/raft/timeline.h"

#include <assert.h>
#include <sys/param.h>

/* ---- the tree of timelines ---- */

static bool is_origin_of(const struct timeline_origin *origin, uint32_t timeline)
{
    return origin != NULL && origin->id == timeline && origin->parent != 0 && origin->parent < timeline;
}

/* This server's history file has the origins of its timeline and of all its ancestors. */
static struct timeline_origin origin_in_history(const struct pg_facts *pg, uint32_t timeline)
{
    uint32_t child = pg->origin.id;

    for (unsigned i = pg->history_nr; i > 0; i--) {
        const struct pg_history_line *line = &pg->history[i - 1];

        if (child == timeline)
            return (struct timeline_origin){timeline, line->timeline, line->lsn};
        child = line->timeline;
    }
    return (struct timeline_origin){0};
}

/* A primary can be lost before it has recorded its origin. The members on its timeline still know that. The result has
 * no parent if the origin is unknown. */
static struct timeline_origin origin_of(const struct ha_view *v, uint32_t timeline)
{
    const struct timeline_origin *recorded = timeline_origin_find(v->cluster.origins, v->cluster.origins_nr, timeline);
    struct timeline_origin own = origin_in_history(v->pg, timeline);

    if (is_origin_of(recorded, timeline))
        return *recorded;
    if (v->pg->system_id == v->cluster.system_id && is_origin_of(&own, timeline))
        return own;
    EACH_OF(v->peers, v->peers_nr, p) {
        if (p->system_id == v->cluster.system_id && is_origin_of(&p->origin, timeline))
            return p->origin;
    }
    return (struct timeline_origin){0};
}

/* Follows both positions to the timeline on which they meet. False if the tree is not known that far. */
static bool find_shared_lsn(const struct ha_view *v, struct tree_position a, struct tree_position b, uint64_t *ret)
{
    while (a.timeline != b.timeline) {
        struct tree_position *newer = a.timeline > b.timeline ? &a : &b;
        struct timeline_origin origin = origin_of(v, newer->timeline);

        if (origin.parent == 0)
            return false;
        *newer = (struct tree_position){origin.parent, MIN(newer->lsn, origin.lsn)};
    }
    *ret = MIN(a.lsn, b.lsn);
    return true;
}

/* Whether nothing tells the timeline of the reference's LSN. That includes a member on an ID that no grant has
 * reserved: a standby cluster has followed its remote primary there, and its leader may have done so too. */
static bool is_bare_lsn(const struct ha_view *v, struct tree_position member, struct tree_position reference)
{
    return reference.timeline == 0 || member.timeline > MAX(v->cluster.timeline_top, reference.timeline);
}

/* The fallback of lag.h. The promotion that began a newer timeline has accepted the loss of the reference's WAL. But an
 * operator may have chosen that WAL since, so the member counts only with what it shares with the last holder. */
static uint64_t fallback_lsn(const struct ha_view *v, struct tree_position member, struct tree_position reference)
{
    struct tree_position grant = {v->lock.grant_timeline, v->lock.grant_lsn};
    uint64_t lsn;

    if (member.timeline < reference.timeline || !find_shared_lsn(v, member, grant, &lsn))
        return 0;
    return MIN(lsn, reference.lsn);
}

uint64_t lag_shared_lsn(const struct ha_view *v, struct tree_position member, struct tree_position reference)
{
    uint64_t lsn;

    if (is_bare_lsn(v, member, reference))
        lsn = MIN(member.lsn, reference.lsn);
    else if (!find_shared_lsn(v, member, reference, &lsn))
        lsn = fallback_lsn(v, member, reference);
    assert(lsn <= reference.lsn && lsn <= member.lsn);
    return lsn;
}

bool lag_is_exact(const struct ha_view *v, struct tree_position member, struct tree_position reference)
{
    uint64_t lsn;

    return !is_bare_lsn(v, member, reference) && find_shared_lsn(v, member, reference, &lsn);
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

/* Whether this promotion is that of the last primary, although no position is recorded. A standby cluster has never
 * recorded one. A recovery or a restore has erased it, but keeps the origins of the timelines that it gives up. */
static bool counts_without_position(const struct state *s, const struct timeline_origin *newest)
{
    if (newest == NULL || newest->id < s->lock.timeline)
        return false;
    return newest->id > s->transition.floor && recovery_count(s->cluster.generation) == 0;
}

/* The table in lag.h. */
static struct tree_position recorded_position(const struct state *s, const struct ha_view *v)
{
    const struct timeline_origin *newest = newest_promotion(s);

    if (s->status.lsn == 0 && !counts_without_position(s, newest))
        return (struct tree_position){0};
    if (newest != NULL && newest->id > s->lock.timeline)
        return (struct tree_position){newest->id, newest->lsn};
    /* status.lsn may still be the predecessor's. The primary has had at least the WAL before its origin. */
    return (struct tree_position){s->lock.timeline, MAX(s->status.lsn, origin_of(v, s->lock.timeline).lsn)};
}

static struct tree_position later_of(struct tree_position a, struct tree_position b)
{
    if (a.timeline != b.timeline)
        return a.timeline > b.timeline ? a : b;
    return a.lsn > b.lsn ? a : b;
}

/* Whether the newest timeline ID has come into use, and is the holder's. A release ends the reservation, but the
 * timeline still continues the WAL with which the holder got the lock. */
static bool holder_has_begun_timeline(const struct state *s, const struct ha_view *v)
{
    struct timeline_origin origin = origin_of(v, s->lock.timeline_top);

    if (origin.parent == 0)
        return false;
    return s->lock.timeline_ours || (origin.parent == s->lock.grant_timeline && origin.lsn >= s->lock.grant_lsn);
}

/* The holder's position at its grant counts too, since a standby can have more of a primary's WAL than was recorded.
 * On an older timeline it does not: a promotion has abandoned whatever lies beyond the fork. */
struct tree_position lag_last_primary(const struct state *s, const struct ha_view *v, struct tree_position heard)
{
    struct tree_position last = recorded_position(s, v);

    /* A restore or rollback has deposed this epoch's holder, and given up the WAL of which the members have heard. */
    if (s->lock.granted_index < s->transition.switched)
        return (struct tree_position){0};
    /* A standby cluster's timelines are those of the remote primary, and nobody records them. */
    if (last.timeline == 0 || v->dynconf->standby_cluster != NULL)
        return heard;
    last = later_of(last, (struct tree_position){s->lock.grant_timeline, s->lock.grant_lsn});
    /* An LSN that another member has passed on comes without its timeline, which the holder may not have recorded. */
    if (heard.timeline == 0 && heard.lsn > s->lock.grant_lsn && holder_has_begun_timeline(s, v))
        heard.timeline = s->lock.timeline_top;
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
