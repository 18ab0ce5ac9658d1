#include "dcs_private.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/log.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/engine.h"
#include "pgquorum/raft/lease.h"
#include "pgquorum/raft/peer.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_config.h"
#include "pgquorum/raft/votes.h"
#include "raft/dcs_members.h"
#include "raft/engine/engine_configuration.h"

#include <string.h>
#include <sys/param.h>

/* Places the Raft leadership and the votes (votes.h) relative to the primary.
 *
 * With a short lease, a Raft election must not delay a failover (docs/internals/lease.md, "Where the Raft leader
 * runs"). So the holder of the leader lock transfers Raft leadership to another voter. Until it has, the followers use
 * a shorter election timeout. */

/* Whether the peer is fit to become the Raft leader. A voter that reaches fewer members than this node would cut them
 * off from the log. */
static bool could_lead(const struct dcs *d, const struct dcs_peer *peer)
{
    return peer->status != NULL && !peer->status->raft_full && strcmp(peer->status->unlinked, d->own.unlinked) == 0 &&
           engine_match_index(d->engine, peer->info->id) == engine_last_index(d->engine);
}

/* Counts the voters, and returns the one that was heard last among those that could lead. */
static const struct peer_info *gather_voters(const struct dcs *d, struct placement_facts *f)
{
    const struct engine_configuration *c = engine_latest_configuration(d->engine);
    const struct peer_info *best = NULL;
    struct dcs_peer peers[MEMBERS_MAX];
    unsigned n = dcs_peers(d, peers, MEMBERS_MAX);
    uint64_t voters[VOTERS_MAX];

    f->voters_nr = dcs_voters(c, voters);
    for (unsigned i = 0; i < n; i++) {
        const struct engine_server *server = engine_configuration_find(c, peers[i].info->id);

        if (server == NULL || server->role != ENGINE_VOTER || !peers[i].info->connected)
            continue;
        f->connected_nr++;
        if (could_lead(d, &peers[i]) && (best == NULL || peers[i].info->heard_ms > best->heard_ms))
            best = peers[i].info;
    }
    f->has_successor = best != NULL;
    return best;
}

static void pass_leadership_on(struct dcs *d, uint64_t now_ms)
{
    struct placement_facts f = {.ttl_ms = d->state.lock.ttl_ms, .election_timeout_ms = d->election_timeout_ms};
    const struct peer_info *successor = NULL;

    if (lease_election_delays(f.ttl_ms, f.election_timeout_ms) && engine_state(d->engine) == ENGINE_LEADER &&
        lease_running(&d->holder_lease, now_ms) && d->has_own) {
        f.epoch = d->holder_lease.epoch;
        successor = gather_voters(d, &f);
    }
    if (!lease_placement_run(&d->placement, &f, now_ms) || successor == NULL)
        return;
    log_info(d->log, "transferring Raft leadership to %s, so that the loss of this host needs no election",
             successor->name);
    (void)engine_transfer(d->engine, successor->id);
}

/* Shortens the Raft timers if the ttl is below a second. With such a ttl every member knows this rule, so heartbeats
 * are as frequent as the followers expect. A candidate has no leader and so gets the configured timeout, which a slow
 * disk may need. */
static void set_timers(struct dcs *d)
{
    const struct state_lock *lock = &d->state.lock;
    uint32_t election_timeout_ms = d->election_timeout_ms, heartbeat_ms = d->heartbeat_ms;

    if (lock->ttl_ms != 0 && lock->ttl_ms < 1000) {
        const struct state_member *holder = state_find_member(&d->state, lock->holder);

        heartbeat_ms = MIN(heartbeat_ms, lease_renew_every_ms(lock->ttl_ms));
        if (lock->phase == LOCK_HELD && holder != NULL && holder->node_id == engine_leader_id(d->engine) &&
            engine_state(d->engine) != ENGINE_LEADER)
            election_timeout_ms = MIN(election_timeout_ms, lock->ttl_ms / 2);
    }
    engine_set_timers(d->engine, election_timeout_ms, heartbeat_ms);
}

/* ---- the votes (votes.h) ---- */

static void find_absentees(const struct dcs *d, struct absentees *ret)
{
    const struct engine_configuration *c = engine_latest_configuration(d->engine);

    EACH_OF(c->servers, c->n, server) {
        const struct peer_info *peer = server->role != ENGINE_VOTER ? peers_find(d->peers, server->id) : NULL;

        if (peer != NULL && !peer->connected)
            ret->ids[ret->nr++] = server->id;
    }
}

struct votes dcs_votes(const struct dcs *d)
{
    struct absentees absent = {0};

    if (d->engine != NULL && d->dynconf.vote_follows_primary)
        find_absentees(d, &absent);
    return votes_place(&d->state, &d->dynconf, &absent);
}

bool dcs_votes_moving(const struct dcs *d)
{
    struct votes votes = dcs_votes(d);

    return d->engine != NULL && (votes_moving(&votes, engine_applied_configuration(d->engine)) ||
                                 votes_moving(&votes, engine_latest_configuration(d->engine)));
}

bool dcs_vote_leaves(const struct dcs *d)
{
    struct votes votes = dcs_votes(d);

    return dcs_lease_facts(d).voter && (votes_withheld(&votes, d->identity.id) || (votes.pair && votes.undecided));
}

/* Parses the dynamic configuration. The agent's copy could arrive after a membership change that depends on it. */
static void read_dynconf(struct dcs *d)
{
    struct dynconf next = {0};

    if (d->dynconf_version == d->state.config.version)
        return;
    d->dynconf_version = d->state.config.version;
    if (!state_config_parse(&d->state, &next))
        return; /* the agent reports it */
    dynconf_close(&d->dynconf);
    d->dynconf = next;
    members_kick(&d->members);
}

/* Speeds up a move of votes, during which the majority may need both the old and the new voters. Each step waits for
 * two lease renewals (M2), so those are sent at once. */
static void hasten_move(struct dcs *d, uint64_t now_ms)
{
    uint64_t progress = engine_applied_index(d->engine) + d->holder_lease.renewed + d->voter_lease.heard_renewed;

    if (progress != d->move_progress && dcs_votes_moving(d)) {
        lease_holder_hurry(&d->holder_lease, now_ms);
        members_kick(&d->members);
    }
    d->move_progress = progress;
}

void dcs_run_placement(struct dcs *d, uint64_t now_ms)
{
    if (d->engine == NULL)
        return;
    read_dynconf(d);
    hasten_move(d, now_ms);
    pass_leadership_on(d, now_ms);
    set_timers(d);
}
