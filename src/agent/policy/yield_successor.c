/* To whom a lock holder may yield without losing more than the replication mode allows. */

#include "decide_private.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/switchover.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/policy/yield.h"
#include "pgquorum/base/array.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

/* A holder replaces the synchronous set before PostgreSQL opens, often by one that lists nobody
 * else. If it never opened, two other sets are also known to hold every acknowledged commit. */
enum sync_source {
    SET_CURRENT,
    SET_EARLIER,   /* the set before the attempt */
    SET_CAUGHT_UP, /* the members that have all of this node's WAL */
    SET_NONE
};

static bool in_set(const struct ha_view *v, const struct ha_peer *p, enum sync_source set)
{
    const struct yield_attempt *a = &v->yield.attempt;

    if (set == SET_CURRENT)
        return !v->sync.active || p->in_sync;
    if (set == SET_CAUGHT_UP) {
        struct final_position final = {.timeline = a->timeline, .lsn = a->end_lsn};

        return eligible_for(v, p, LEAD_YIELD) && last_wal_share(&final, p) != LACKS_COMMITS;
    }
    return ids_contain(v->yield.earlier.ids, v->yield.earlier.nr, p->id);
}

static unsigned quorum_of(const struct ha_view *v, enum sync_source set)
{
    if (set == SET_CURRENT)
        return v->sync.quorum;
    return set == SET_EARLIER ? v->yield.earlier.quorum : 0;
}

/* A successor needs as much of a released primary's WAL as this node had at the grant. It can already be on a newer
 * timeline, which this node's promotion has begun. */
static bool has_handover_wal(const struct ha_view *v, const struct ha_peer *p)
{
    struct final_position final = {.timeline = MAX(p->timeline, v->cluster.timeline),
                                   .lsn = MIN(v->yield.legacy.release_lsn, v->lock.grant_lsn)};

    return final.lsn == 0 || last_wal_share(&final, p) != LACKS_COMMITS;
}

static const struct ha_peer *best_in(const struct ha_view *v, enum sync_source set)
{
    const struct ha_peer *best = NULL;
    unsigned voters = 0;

    EACH_OF(v->peers, v->peers_nr, p) {
        if (!in_set(v, p, set) || !eligible_for(v, p, LEAD_YIELD))
            continue;
        voters += p->received_lsn != 0;
        if (has_handover_wal(v, p) && (best == NULL || ranking_before(p, best)))
            best = p;
    }
    return quorum_of(v, set) == 0 || voters > quorum_of(v, set) ? best : NULL;
}

static enum sync_source choose_set(const struct ha_view *v)
{
    const struct yield_attempt *a = &v->yield.attempt;
    /* The other sets are safe only if the server never accepted writes. Before its files are inspected, assume so if
     * the inspection could prove it. */
    bool closed = v->yield.phase < YIELD_RELEASING ? a->standby || v->yield.earlier.stopped : a->never_opened;

    if (v->dynconf->pause)
        return SET_NONE;
    if (best_in(v, SET_CURRENT) != NULL)
        return SET_CURRENT;
    if (!closed)
        return SET_NONE;
    if (best_in(v, SET_EARLIER) != NULL)
        return SET_EARLIER;
    return best_in(v, SET_CAUGHT_UP) != NULL ? SET_CAUGHT_UP : SET_NONE;
}

const struct ha_peer *yield_requested(const struct ha_view *v)
{
    const struct ha_peer *to = ha_view_peer(v, v->request.candidate);
    bool pending = v->cluster.request_due && !switchover_missed(&v->switchover) && v->request.kind == REQUEST_FAILOVER;

    return pending && to != NULL && eligible_for(v, to, LEAD_FAILOVER) ? to : NULL;
}

const struct ha_peer *yield_successor(const struct ha_view *v)
{
    enum sync_source set = choose_set(v);

    if (yield_requested(v) != NULL)
        return yield_requested(v);
    return set == SET_NONE ? NULL : best_in(v, set);
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(a, b);
}

bool yield_start_unopened(const struct ha_view *v)
{
    return v->yield.earlier.stopped && v->pg->open_server <= v->yield.earlier.server;
}

bool yield_sync_record(const struct ha_view *v, struct state_sync *ret)
{
    enum sync_source set = v->yield.phase == YIELD_RELEASING ? choose_set(v) : SET_NONE;

    if (v->yield.earlier.emptied_ms != 0 && v->yield.phase <= YIELD_WATCHING && yield_start_unopened(v))
        set = SET_EARLIER;
    if (set == SET_NONE || set == SET_CURRENT)
        return false;
    *ret = (struct state_sync){.active = true, .quorum = quorum_of(v, set)};
    memcpy(ret->primary, v->name, sizeof(ret->primary));
    for (unsigned i = 0; i < v->peers_nr; i++) {
        if (in_set(v, &v->peers[i], set))
            memcpy(ret->standbys[ret->standbys_nr++], v->peers[i].name, NAME_LEN);
    }
    qsort(ret->standbys, ret->standbys_nr, NAME_LEN, compare_names);
    if (ret->quorum > ret->standbys_nr) /* either way no standby is promoted without the primary */
        ret->quorum = ret->standbys_nr;
    assert(v->pg->run == PG_RUN_NONE && !ha_view_writable(v));
    return ret->standbys_nr > 0;
}

bool decide_release_loses_handover(const struct ha_view *v)
{
    bool lacking = false;

    for (unsigned i = 0; i < v->peers_nr; i++) {
        if (!eligible_for(v, &v->peers[i], LEAD_YIELD))
            continue;
        if (has_handover_wal(v, &v->peers[i]))
            return false;
        lacking = true;
    }
    return lacking && v->yield.legacy.named && yield_requested(v) == NULL;
}
