#include "pgquorum/agent/policy/other_side.h"
#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <string.h>

static bool in_other_site(const struct ha_view *v, const struct ha_peer *p)
{
    return !p->witness && v->cluster.site_mode != SITES_LABELS && strcmp(p->site, v->site) != 0;
}

/* Whether `p` could have taken over unnoticed, because this node has a majority without it. */
static bool could_have_taken_over(const struct ha_view *v, const struct ha_peer *p)
{
    return in_other_site(v, p) || (!p->witness && v->raft.sole_voter);
}

/* Whether `p` can tell this node that it was not replaced. If there are other sites, a member of this site cannot,
 * because it may have been down together with this node. */
static bool is_other_side(const struct ha_view *v, const struct ha_peer *p)
{
    if (ANY_OF(v->peers, v->peers_nr, any, in_other_site(v, any)))
        return in_other_site(v, p);
    return could_have_taken_over(v, p);
}

static bool agrees(const struct ha_peer *p)
{
    return p->fresh && !p->log_ahead;
}

/* A witness may have been lost together with this node, and could not have taken over itself. */
static bool only_witnesses_agree(const struct ha_view *v)
{
    return ANY_OF(v->peers, v->peers_nr, p, p->witness) && !ANY_OF(v->peers, v->peers_nr, p, !p->witness && agrees(p));
}

/* A doubtful refusal may be about a true copy. A witness would refuse that as well while the original runs, so it can
 * overrule the refusal (L28). A side that is its own majority has nobody who could (S102). */
static bool refusal_counts(const struct ha_view *v, const struct ha_peer *p)
{
    return could_have_taken_over(v, p) || (!p->witness && !p->refusal_doubtful && only_witnesses_agree(v));
}

/* Whether another member's refusal keeps this node from leading. A refusal without proof of a newer history may come
 * from one host's wrong secret, so it is ignored once a member of the other side has accepted this node (S102). Where
 * there are no sides, only the refusal of a member that has taken over counts. */
static bool is_refused(const struct other_side *o, const struct ha_view *v)
{
    if (v->raft.dispute.standing >= STANDING_DIVERGED)
        return true;
    if (o->accepted)
        return false;
    if (ANY_OF(v->peers, v->peers_nr, p, p->standing == STANDING_SHUT_OUT))
        return true;
    return ANY_OF(v->peers, v->peers_nr, p, p->standing == STANDING_REFUSED && refusal_counts(v, p));
}

static bool awaits_answer(const struct other_side *o, const struct ha_view *v)
{
    bool silent = false;

    if (o->accepted || v->now_ms >= v->raft.ready_since_ms + v->dynconf->boot_timeout_ms)
        return false;
    EACH_OF(v->peers, v->peers_nr, p) {
        if (p->standing != STANDING_PEER_STALE && is_other_side(v, p))
            silent = silent || in_other_site(v, p) || v->dynconf->vote_follows_primary;
    }
    return silent;
}

/* Whether `p` is of a side that was following this one when that went down, as far as the replicated state tells. */
static bool was_following(const struct ha_view *v, const struct ha_peer *p)
{
    if (in_other_site(v, p) && v->raft.site_is_majority && !same_text(v->cluster.site_alone, v->site))
        return true;
    return v->raft.sole_voter && v->dynconf->vote_follows_primary && p->in_sync && !p->standby_site;
}

/* A side that was following has the commits, so the owner may well have let it take over (S283). */
static bool needs_partner(const struct other_side *o, const struct ha_view *v)
{
    if (o->accepted || v->dynconf->boot_timeout_ms == 0)
        return false;
    return ANY_OF(v->peers, v->peers_nr, p, was_following(v, p) && p->standing != STANDING_PEER_STALE);
}

static enum other_side_phase starting_phase(const struct other_side *o, const struct ha_view *v)
{
    if (is_refused(o, v))
        return OTHER_SIDE_REFUSED;
    if (ANY_OF(v->peers, v->peers_nr, p, p->log_ahead || (v->raft.unmet && could_have_taken_over(v, p))))
        return OTHER_SIDE_CALLING;
    if (needs_partner(o, v))
        return OTHER_SIDE_SILENT;
    return awaits_answer(o, v) ? OTHER_SIDE_WAITING : OTHER_SIDE_FREE;
}

/* Whether this node leads, which includes a running primary that the agent has only adopted. */
static bool leads(const struct ha_view *v)
{
    bool serves = pg_is_open(v->pg) || (v->dynconf->standby_cluster != NULL && v->pg->run == PG_RUN_UP);

    return ha_view_holds(v) && serves;
}

static bool sees_leader(const struct ha_view *v)
{
    return ANY_OF(v->peers, v->peers_nr, p, agrees(p) && (p->primary || p->standby_leader));
}

static bool hears_other_site(const struct ha_view *v)
{
    return ANY_OF(v->peers, v->peers_nr, p, p->fresh && in_other_site(v, p));
}

/* A failing site often loses its link some seconds before its hosts, so a short silence does not count. */
const char *other_side_site_alone(const struct other_side *o, const struct ha_view *v)
{
    uint64_t silent_since_ms = o->other_site_ms > v->raft.ready_since_ms ? o->other_site_ms : v->raft.ready_since_ms;

    if (hears_other_site(v) || !ANY_OF(v->peers, v->peers_nr, p, in_other_site(v, p)))
        return "";
    if (!v->raft.site_is_majority || !pg_is_open(v->pg) || v->dynconf->boot_timeout_ms == 0)
        return v->cluster.site_alone;
    return v->now_ms >= silent_since_ms + v->dynconf->boot_timeout_ms ? v->site : v->cluster.site_alone;
}

void other_side_advance(struct other_side *o, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind != EVENT_VIEW)
        return;
    if (hears_other_site(v))
        o->other_site_ms = v->now_ms;
    if (v->raft.dispute.standing >= STANDING_REFUSED)
        memcpy(o->cause, v->raft.dispute.text, sizeof(o->cause));
    if (v->raft.dispute.gives_way) {
        assert(v->raft.dispute.standing >= STANDING_DIVERGED); /* a failed handshake alone stops no primary (S106) */
        o->phase = OTHER_SIDE_GAVE_WAY;
        return;
    }
    if (!v->raft.ready || !v->cluster.initialized || o->phase == OTHER_SIDE_STARTED)
        return;
    if (ANY_OF(v->peers, v->peers_nr, p, agrees(p) && is_other_side(v, p)))
        o->accepted = true;
    if (decide_failover_ordered(v) || sees_leader(v))
        o->phase = OTHER_SIDE_STARTED;
    else if (o->phase != OTHER_SIDE_GAVE_WAY)
        o->phase = leads(v) ? OTHER_SIDE_STARTED : starting_phase(o, v);
}

/* Stops PostgreSQL and releases the lock, because another member leads with a different history. The local data is no
 * longer the cluster's, so it must not even serve reads. decide_safety() has already fenced a primary. */
void decide_giving_way(const struct ha_view *v, struct ha_plan *plan)
{
    if (v->lock.ours)
        decide_release(v, plan, "", 0);
    if (v->pg->run != PG_RUN_NONE && v->pg->order == PG_ORDER_NONE)
        plan->role = HA_STOP_IMMEDIATE;
    say(plan, REASON_gave_way, v->other_side.cause);
}

/* An election heeds the other side through its obstacles. This covers the ways to lead without one, such as a lock that
 * has outlasted the agent, or a start in a pause. */
void decide_other_side(const struct ha_view *v, struct ha_plan *plan)
{
    bool opens = plan->role == HA_START_PRIMARY || plan->role == HA_PROMOTE;
    bool would_lead = opens || (plan->also & HA_TAKE_LOCK) != 0;
    bool refused = v->other_side.phase == OTHER_SIDE_REFUSED;
    bool silent = v->other_side.phase == OTHER_SIDE_SILENT;
    bool is_barred = would_lead || plan->code == REASON_not_eligible;

    if (ha_view_writable(v) || (!refused && !silent && v->other_side.phase != OTHER_SIDE_CALLING))
        return;
    plan->also &= ~(unsigned)HA_TAKE_LOCK;
    if (opens)
        plan->role = HA_KEEP;
    if (opens && (refused || silent))
        decide_release(v, plan, "", 0);
    if (refused && is_barred)
        say(plan, REASON_start_refused, v->other_side.cause);
    else if (silent && is_barred)
        say(plan, REASON_start_awaits_partner);
    else if (would_lead)
        say(plan, REASON_start_awaits_peers);
}
