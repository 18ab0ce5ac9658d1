#include "pgquorum/agent/policy/upstream.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/sync.h"

#include <string.h>

enum { HEARD_MS = 2000 };             /* by then every member that lives has said how it is */
enum { MISSED_MS = 4000 };            /* a member that has been silent for longer is shown as unreachable */
enum { CLONE_LAG_BYTES = 128 << 20 }; /* the default of wal_keep_size */

static bool serves(const struct ha_view *v, const struct ha_peer *p)
{
    return p != NULL && p->fresh && p->running && !p->damaged && p->address.host[0] != 0 && !ha_peer_outdated(v, p);
}

/* Does the chain that begins at p come back to this node? It would be cut off from the primary. */
static bool is_ring(const struct ha_view *v, const struct ha_peer *p)
{
    for (unsigned i = 0; i <= v->peers_nr; i++) {
        if (p == NULL || p->replicatefrom[0] == 0 || strcmp(p->name, v->lock.holder) == 0)
            return false;
        if (strcmp(p->replicatefrom, v->name) == 0)
            return true;
        p = ha_view_peer(v, p->replicatefrom);
    }
    return true;
}

/* Commits would wait for good behind a standby that gets no WAL itself, although this one could confirm them (S280). */
static bool must_bypass(const struct ha_view *v, const struct ha_peer *p)
{
    return p->streaming_fails && v->sync.needs_standby && v->sync.counts && v->reinit.source[0] == 0;
}

static void set(struct pg_upstream *ret, const struct ha_peer *p)
{
    *ret = p->address;
    memcpy(ret->name, p->name, sizeof(ret->name));
}

static void set_through_gate(const struct ha_view *v, struct pg_upstream *ret, const struct ha_peer *p)
{
    if (fork_gate_holds(v))
        return;
    set(ret, p);
    ret->anonymous = fork_gate_hides(v);
}

bool ha_must_detach(const struct ha_view *v)
{
    if (v->lock.phase == LOCK_HELD || v->lock.released || v->lock.epoch == 0 || !v->cluster.initialized ||
        v->dynconf->standby_cluster != NULL)
        return false;
    if (!v->sync.active) /* the user's own synchronous_standby_names may name any standby */
        return v->pg->sync_names_set;
    if (v->sync.needs_standby && v->sync.counts) /* the winner may take its WAL (survivor_wal.h) */
        return true;
    /* Also without votes: a candidate that yields passes its position on as the end of all acknowledged commits. */
    return v->sync.member && !v->config.nofailover;
}

bool ha_upstream(const struct ha_view *v, struct pg_upstream *ret)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    const char *wanted = v->reinit.source[0] != 0 ? v->reinit.source : v->config.replicatefrom;
    const struct ha_peer *member = wanted[0] != 0 ? ha_view_peer(v, wanted) : NULL;

    memset(ret, 0, sizeof(*ret));
    if (v->dynconf->standby_cluster != NULL && v->lock.ours) {
        set(ret, &v->remote);
        ret->remote = true;
        return true;
    }
    if (v->config.nostream)
        return true;
    /* A detached standby must not return to the former primary, not even after the loss of its Raft directory. */
    if (ha_must_detach(v) || v->raft.replays_past)
        return false;
    if (serves(v, member) && (!member->primary || member == holder) && !is_ring(v, member) && !must_bypass(v, member)) {
        if (member != holder && !decide_awaits_comparison(v))
            set(ret, member);
        else
            set_through_gate(v, ret, member);
        return true;
    }
    if (holder == NULL || v->lock.phase == LOCK_FREE || holder->address.host[0] == 0)
        return false;
    set_through_gate(v, ret, holder);
    return true;
}

const struct ha_peer *ha_origin(const struct ha_view *v)
{
    if (v->dynconf->standby_cluster != NULL)
        return v->remote.address.host[0] != 0 ? &v->remote : NULL;
    return ha_view_peer(v, v->lock.holder);
}

bool ha_must_prove_writes(const struct ha_view *v)
{
    return v->sync.active && v->sync.member;
}

bool ha_members_unread(const struct ha_view *v)
{
    return !v->raft.recorded && v->now_ms < v->raft.ready_since_ms + HEARD_MS;
}

/* How much a base backup prefers this source: first for being in this node's site, then for the tag clonefrom. The copy
 * of a standby that holds its replay back would need WAL that the primary may have removed. */
static unsigned source_merit(const struct ha_view *v, const struct ha_peer *p, const struct ha_peer *holder)
{
    bool own_site = v->site[0] != 0 && strcmp(p->site, v->site) == 0;
    bool tagged = p != holder && p->clonefrom;

    if (p != holder && !tagged && (p->replay_delayed || p->replay_paused))
        return 0;
    return (own_site ? 2U : 0U) + (tagged ? 1U : 0U);
}

static bool has_bad_data(const struct ha_peer *p)
{
    return (p->unfit & UNFIT_DATA) != 0;
}

/* S76. One late status of a clean standby is no reason to copy a damaged primary. */
static bool may_replace_damaged_holder(const struct ha_view *v, const struct ha_peer *p)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);
    uint64_t heard_ms;

    if (holder == NULL || !has_bad_data(holder) || v->asked.from_leader || !p->running || has_bad_data(p))
        return false;
    heard_ms = p->silent_ms - sync_silence_ms(v->dynconf->ttl_ms);
    return v->now_ms <= heard_ms + MISSED_MS;
}

const struct ha_peer *ha_clone_awaited(const struct ha_view *v)
{
    bool just_started = v->now_ms < v->raft.ready_since_ms + HEARD_MS;

    return FIRST_OF(v->peers, v->peers_nr, p, !p->fresh && (just_started || may_replace_damaged_holder(v, p)));
}

/* A member that does not stream and is far behind may be unable to catch up, and so would its copy. */
static bool may_be_copied(const struct ha_view *v, const struct ha_peer *p, const struct ha_peer *holder)
{
    bool wanted = source_merit(v, p, holder) > source_merit(v, holder, holder);

    return (wanted || has_bad_data(holder)) && p != holder && serves(v, p) && !p->primary && !has_bad_data(p) &&
           p->timeline == holder->timeline && (p->streaming || holder->lsn <= p->lsn + CLONE_LAG_BYTES);
}

/* In place of a damaged holder all take turns, because a failed copy cannot fall back on the holder. */
static bool is_best_source(const struct ha_view *v, const struct ha_peer *p, const struct ha_peer *holder)
{
    unsigned merit = source_merit(v, p, holder);
    bool outdone =
        ANY_OF(v->peers, v->peers_nr, other, may_be_copied(v, other, holder) && source_merit(v, other, holder) > merit);

    return may_be_copied(v, p, holder) && (!outdone || has_bad_data(holder));
}

const struct ha_peer *ha_clone_source(const struct ha_view *v, const struct ha_peer *holder)
{
    unsigned found = 0, wanted;
    bool in_sync = false;

    if ((v->last.clone_failed_ms != 0 && !has_bad_data(holder)) || v->asked.from_leader || v->asked.heal)
        return holder;
    for (const struct ha_peer *p = v->peers; p < v->peers + v->peers_nr; p++) {
        found += is_best_source(v, p, holder);
        in_sync = in_sync || (may_be_copied(v, p, holder) && p->sync_usable);
    }
    if (ha_must_prove_writes(v)) /* with another synchronous standby, the holder soon releases this one */
        return has_bad_data(holder) && in_sync ? NULL : holder;
    wanted = found != 0 ? (unsigned)((v->node_id + v->last.clone_failures) % found) : 0; /* varies by node and try */
    for (unsigned i = 0; i < v->peers_nr; i++) {
        if (is_best_source(v, &v->peers[i], holder) && wanted-- == 0)
            return &v->peers[i];
    }
    return holder;
}
