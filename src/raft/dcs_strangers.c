#include "dcs_private.h"

#include "pgquorum/base/log.h"
#include "pgquorum/raft/cluster_identity.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/engine.h"
#include "pgquorum/raft/peer.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/storage.h"
#include "raft/dcs_members.h"
#include "raft/membership/formation.h"

#include <assert.h>
#include <stdio.h>

/* Handles a handshake from a node that is not a member of this cluster, so that a member that has lost its directories
 * does not serve a second, empty cluster (S35).
 *
 * Before the bootstrap, such a handshake keeps this node from forming a cluster alone. Afterwards, a call from an
 * established cluster shows that this node was a member there. If all that this node holds is the result of its own
 * initdb, it yields: it stops serving for good and keeps its data. */

const char dcs_yielded_text[] =
    "this node ran initdb alone, but an established cluster of its scope contacted it, so it stopped serving; its "
    "data is kept. To rejoin: stop pgquorum, move postgresql.data_dir and raft.data_dir aside, start it. To keep this "
    "database: 'pgquorum recover'";

/* Whether the peer has proven that it has our scope. The TLS key of a password depends on the scope. A certificate does
 * not, so the hello states it. */
static bool proves_scope(const struct dcs *d, const struct peer_greeting *g)
{
    return g->certified ? g->scope == SCOPE_SAME : d->has_password;
}

void dcs_greeted(void *ctx, const struct peer_greeting *g)
{
    struct dcs *d = ctx;

    if (g->scope == SCOPE_OTHER)
        return;
    if (!d->identity.joined && !g->new_nonvoter)
        snprintf(d->founding.answered, sizeof(d->founding.answered), "%s", g->name);
    if (!g->calls || !g->established || d->caller[0] != 0 || !proves_scope(d, g))
        return;
    snprintf(d->caller, sizeof(d->caller), "%s (%s)", g->name, g->address);
    d->changed |= DCS_PEERS;
    if (d->formation.n == 1) /* after a recovery the caller dials this node as a seed, and gives no verdict */
        members_called(&d->members, g->address);
}

/* The cluster has or had another member, or was recovered. */
static bool is_established(const struct dcs *d)
{
    return d->engine != NULL &&
           (d->identity.generation > 1 || state_admission(d->identity.id) != 0 || d->identity.founders_nr > 1 ||
            engine_latest_configuration(d->engine)->n > 1 || d->state.members_nr > 1 || d->state.removed_nr > 0);
}

/* The new cluster ID makes every release refuse this node, also after it is recovered. */
static void yield(struct dcs *d)
{
    assert(members_founder(&d->members) && d->identity.founders_nr == 1);
    log_critical(d->log, "%s, a member of another cluster with this scope and secret, contacted this node", d->caller);
    cluster_id_make(d->formation.list_digest, dcs_random(d), d->identity.cluster_id);
    d->superseded = SUPERSEDED_YIELDED;
    peers_identity_changed(d->peers, d->identity.generation, false);
}

void dcs_run_strangers(struct dcs *d)
{
    bool established = is_established(d);

    peers_describe(d->peers, established, d->members.role == MEMBER_NONVOTER && !d->members.remembers);
    if (d->caller[0] != 0 && d->superseded == 0 && !established && dcs_caught_up(d) &&
        formation_ran_initdb(&d->founding, &d->state))
        yield(d);
}

const struct peer_info *dcs_stranger(const struct dcs *d)
{
    const struct peer_info *stranger = peers_stranger(d->peers);

    return stranger != NULL && stranger->dispute.standing != STANDING_SELF_STALE ? stranger : NULL;
}
