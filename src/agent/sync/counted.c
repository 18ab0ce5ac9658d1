/* The holder of the leader lock records which members can be synchronous (second_copy.h). */

#include "agent/sync/counted.h"

#include "agent/agent_private.h"
#include "agent/proposals.h"
#include "pgquorum/agent/arrival.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/state.h"

#include <string.h>

/* A member enters once it has caught up, so that a first join stalls no commit. Mode `on` may never put it into the
 * synchronous set. No outage makes it leave. A delayed standby could not follow a new primary in time (L60). */
static bool peer_counts(const struct ha_view *v, const struct ha_peer *p, bool has_counted)
{
    if (p->witness || p->never_synchronous || p->replay_delayed)
        return false;
    return has_counted || p->in_sync || (p->sync_usable && sender_in(v->pg, p->name, "streaming") != NULL);
}

static bool counts(const struct agent *a, const struct ha_view *v, const struct state_member *m)
{
    const struct ha_peer *peer = FIND_BY(v->peers, v->peers_nr, id, m->node_id);

    if (m->node_id == v->node_id)
        return !a->config->tags.nosync && !a->config->tags.nostream;
    return peer != NULL ? peer_counts(v, peer, m->counts) : m->counts;
}

void agent_run_counted(struct agent *a, const struct ha_view *v)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct state_member *m = FIRST_OF(s->members, s->members_nr, each, counts(a, v, each) != each->counts);
    struct command c = {.type = COMMAND_COUNTS};

    /* The command has the format of the safe defaults, which decide when the cluster may leave the former one. */
    if (m == NULL || !s->safe_defaults || v->dynconf->sync_mode == SYNC_OFF || !pg_is_open(v->pg))
        return;
    c.counts.epoch = v->lock.epoch;
    c.counts.node_id = m->node_id;
    c.counts.counts = !m->counts;
    memcpy(c.counts.name, m->name, sizeof(c.counts.name));
    agent_propose(a, PROPOSAL_COUNTS, &c);
}
