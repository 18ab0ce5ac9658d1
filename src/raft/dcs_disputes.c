/* Detects Raft logs that have diverged, as after a host was reverted to a disk snapshot (dispute.h). This file fills in
 * what this node's handshake says about its committed log, and compares the peers' claims with that log, so that two
 * histories are never mixed (S103). */

#include "dcs_private.h"

#include "pgquorum/raft/engine.h"
#include "pgquorum/raft/peer.h"
#include "raft/engine/engine_configuration.h"
#include "raft/membership/committed.h"

enum { GIVES_WAY_MS = 12000 }; /* a node that is still there has repeated its handshake by then, also at a seed */

bool dcs_sole_voter(const struct dcs *d)
{
    return d->engine != NULL && engine_configuration_sole_voter(engine_latest_configuration(d->engine), d->identity.id);
}

bool dcs_site_is_majority(const struct dcs *d, const char *site)
{
    const struct engine_configuration *c;
    unsigned voters = 0, in_site = 0;

    if (d->engine == NULL || site[0] == 0)
        return false;
    c = engine_latest_configuration(d->engine);
    EACH_OF(c->servers, c->n, server) {
        const struct state_member *m = state_find_member_id(&d->state, server->id);

        if (server->role != ENGINE_VOTER)
            continue;
        voters++;
        in_site += m != NULL && strcmp(m->site, site) == 0;
    }
    return 2 * in_site > voters;
}

/* Whether this node's log may be compared with others. Until the engine starts, the hello may still have the generation
 * from before a recovery. */
static bool shows_log(const struct dcs *d)
{
    return d->superseded == 0 && d->stored.cluster.generation <= d->identity.generation;
}

bool dcs_withdrawn(const struct dcs *d)
{
    struct dispute worst;

    dcs_worst_dispute(d, &worst);
    if (worst.gives_way)
        return true;
    /* A stale side that leads all the same, as by an operator's choice, must be able to admit the others anew. */
    return worst.diverged && worst.standing == STANDING_SELF_STALE && d->state.lock.phase != LOCK_HELD;
}

void dcs_claim(void *ctx, struct claim *ret)
{
    const struct dcs *d = ctx;

    if (!shows_log(d))
        return;
    ret->committed = d->committed.point;
    ret->majority = d->quorum || dcs_sole_voter(d);
    ret->primary = d->own.role == ROLE_PRIMARY && d->own.state == PG_RUNNING;
    if (!dcs_withdrawn(d))
        return;
    /* This node must go on looking stale, even if the other side removes the member whose record has proven it
     * stale. */
    ret->majority = false;
    ret->committed.voters_index = 0;
    ret->committed.inherited_timeline = 0;
}

bool dcs_differs(void *ctx, const struct commit_point *other)
{
    const struct dcs *d = ctx;

    if (!shows_log(d))
        return false;
    if (dcs_sole_voter(d) && other->index > engine_last_index(d->engine))
        return true; /* nothing is committed without a sole voter, so it has forgotten those entries */
    return committed_differs(&d->committed, &d->state, other);
}

bool dcs_lacks_entries_of(const struct dcs *d, const struct peer_info *peer)
{
    return peer->committed.index > d->committed.point.index ||
           committed_differs(&d->committed, &d->state, &peer->committed);
}

/* A Raft leader sends nothing to a peer that has a committed entry which the leader lacks. Such a leader is deposed or
 * stale, and a stale one's term could unseat the real leader. */
bool dcs_may_send_raft(const struct dcs *d, uint64_t id)
{
    const struct peer_info *peer = peers_find(d->peers, id);

    if (peer == NULL || d->engine == NULL || engine_state(d->engine) != ENGINE_LEADER)
        return true;
    return peer->committed.index <= engine_last_index(d->engine) &&
           !committed_differs(&d->committed, &d->state, &peer->committed);
}

static void keep_worse(struct dispute *worst, const struct dispute *other, uint64_t now_ms)
{
    bool gives_way = other->gives_way && now_ms < other->at_ms + GIVES_WAY_MS;

    if (worst->gives_way || (!gives_way && other->standing <= worst->standing))
        return;
    *worst = *other;
    worst->gives_way = gives_way;
}

void dcs_worst_dispute(const struct dcs *d, struct dispute *ret)
{
    const struct peer_info *list, *stranger = peers_stranger(d->peers);
    unsigned n = peers_list(d->peers, &list);
    uint64_t now_ms = dcs_now(d);

    *ret = (struct dispute){0};
    for (unsigned i = 0; i < n; i++)
        keep_worse(ret, &list[i].dispute, now_ms);
    if (stranger != NULL)
        keep_worse(ret, &stranger->dispute, now_ms);
}
