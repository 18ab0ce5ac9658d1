#include "agent_private.h"

#include "agent/fencing/fence.h"
#include "agent/observe.h"
#include "agent/proposals.h"
#include "agent/sync/synchronous.h"
#include "agent/vip/vip_agent.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/salvage.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/base/log.h"
#include "pgquorum/raft/dcs.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

/* Remembers a former holder that was not fenced, because its agent stopped in pause or an operator named it as
 * unfenced. The lock record has that fact only until the next grant. */
static void agent_note_left_open(struct agent *a, uint64_t epoch)
{
    const struct state_lock *last = &dcs_state(a->cfg.dcs)->lock;

    a->grant.left_open[0] = 0;
    a->grant.left_open_epoch = epoch;
    if (!last->unenforced || last->released || strcmp(last->holder, a->config->name) == 0)
        return;
    memcpy(a->grant.left_open, last->holder, sizeof(a->grant.left_open));
    log_warning(a->cfg.log, "taking the lock after %s, which was not fenced: %s; its PostgreSQL may accept writes",
                last->holder, last->abandoned ? "its agent was stopped in pause" : "an operator named it as unfenced");
}

/* Notes how much WAL this election promises that its winner has (salvage.h). It promises nothing if an operator has
 * named the candidate or recovered the cluster, because the operator has accepted a loss then. That still holds if the
 * candidate reacquires the lock on the same timeline. */
static void agent_note_promise(struct agent *a, const struct ha_view *v, const struct command *grant)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    bool recovered = s->cluster.generation > 1 && s->lock.grant_lsn == 0;

    if (grant->grant.override || recovered)
        a->grant.overridden_timeline = grant->grant.timeline;
    if (!recovered && eligibility_is_unsure(v)) /* what a recovery leaves behind is in doubt anyway */
        a->grant.unsure_timeline = grant->grant.timeline;
    a->grant.promised_epoch = grant->grant.epoch;
    a->grant.promised_lsn = grant->type == COMMAND_GRANT && grant->grant.timeline != a->grant.overridden_timeline
                                ? promise_of_election(v, grant->grant.lsn)
                                : 0;
}

/* Whether this node will need a promotion. A wrong guess costs only a short delay or an unused timeline ID. */
static bool to_be_promoted(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    return v->dynconf->standby_cluster == NULL && pg->data == PG_DATA_USED &&
           (pg->run == PG_RUN_NONE ? pg->standby_signal : pg->recovery);
}

void agent_take_lock(struct agent *a, const struct ha_view *v, const struct ha_plan *plan)
{
    struct command c = {.type = to_be_promoted(v) ? COMMAND_GRANT : COMMAND_GRANT_PRIMARY};
    struct guard_facts page;

    if (a->pending[PROPOSAL_GRANT].out || v->now_ms < a->pending[PROPOSAL_GRANT].retry_ms)
        return;
    /* Write the epoch to the guard's shared page before proposing the grant. A restarted agent reads there whether it
     * may go on using that epoch. */
    if (v->page.unenforced == 0)
        agent_disarm(a); /* the deadlines of an earlier epoch mean nothing for the next */
    else                 /* a paused primary, which runs on if it does not get the lock */
        agent_note(a, (struct ha_event){.kind = EVENT_UNENFORCED});
    a->cfg.guard.note_epoch(a->cfg.guard.ctx, v->lock.epoch + 1);
    a->cfg.guard.facts(a->cfg.guard.ctx, &page);
    assert(page.epoch == v->lock.epoch + 1);
    assert(!page.released);
    snprintf(c.grant.name, sizeof(c.grant.name), "%s", v->name);
    c.grant.incarnation = dcs_identity(a->cfg.dcs)->incarnation;
    c.grant.epoch = v->lock.epoch + 1;
    c.grant.ttl_ms = agent_configured_ttl_ms(a);
    c.grant.timeline = plan->timeline;
    c.grant.lsn = plan->lsn;
    c.grant.override = plan->override;
    c.grant.request_id = plan->request_id;
    agent_note_left_open(a, c.grant.epoch);
    agent_note_promise(a, v, &c);
    c.grant.override |= sync_given_back(dcs_state(a->cfg.dcs), v->name, v->node_id);
    a->grant.unused_epoch = c.grant.epoch;
    a->grant.unordered_epoch = plan->request_id == 0 ? c.grant.epoch : 0;
    agent_record_origin(a, v); /* the grant tells of this timeline, whose primary may have been lost too early */
    agent_propose(a, PROPOSAL_GRANT, &c);
}

void agent_release(struct agent *a, const struct ha_view *v, const struct ha_plan *plan)
{
    struct command c = {.type = COMMAND_RELEASE};

    assert(!ha_view_writable(v));
    /* From here on this lease is never used again, whatever becomes of the proposal. */
    a->cfg.guard.note_released(a->cfg.guard.ctx);
    dcs_lease_drop(a->cfg.dcs);
    if (a->grant.release.release.epoch == v->lock.epoch) {
        c = a->grant.release; /* a repeated proposal must equal the first */
    } else {
        if (a->grant.unused_epoch == v->lock.epoch && !plan->timeline_spent && agent_sync_restorable(a))
            c.type = COMMAND_RELEASE_UNUSED;
        c.release.epoch = v->lock.epoch;
        c.release.incarnation = dcs_identity(a->cfg.dcs)->incarnation;
        c.release.lsn = plan->lsn;
        c.release.timeline = plan->timeline;
        memcpy(c.release.successor, plan->successor, sizeof(c.release.successor));
        a->grant.release = c;
    }
    if (agent_vip_release(a))
        agent_propose(a, PROPOSAL_RELEASE, &c);
}

void agent_timeline_used(struct agent *a, bool used)
{
    if (used)
        a->grant.pending_epoch = a->grant.unused_epoch;
    a->grant.unused_epoch = used ? 0 : a->grant.pending_epoch;
}
