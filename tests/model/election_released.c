/* The lag rule of release 0.8.0, where it differs from the present one: at command format 1, and wherever an origin is
 * unknown, it estimates from the history record and bare LSNs. The scope `stored` begins with the states that it
 * leaves. */

#include "election_model.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/lag.h"
#include "pgquorum/agent/policy/recorded_status.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/base/array.h"

#include <string.h>
#include <sys/param.h>

static const struct state_history *last_fork(const struct state *s)
{
    return s->history_nr > 0 ? &s->history[s->history_nr - 1] : NULL;
}

/* The recorded LSN, unless the holder's promotion has abandoned it. A host of the model has its slot's name. */
static uint64_t recorded_lsn(const struct state *s)
{
    const struct state_history *fork = last_fork(s);

    if (fork == NULL || strcmp(fork->holder, s->lock.holder) != 0 || s->status.slots_nr == 0 ||
        status_is_from(s, s->lock.holder))
        return s->status.lsn;
    if (fork->timeline == s->lock.grant_timeline ||
        ANY_OF(s->members, s->members_nr, m, m->led_timeline == fork->timeline && status_is_from(s, m->name)))
        return MIN(s->status.lsn, fork->lsn);
    return s->status.lsn;
}

static uint64_t estimate(const struct state *s, const struct ha_view *v, const struct ha_peer *p, uint64_t heard_lsn)
{
    const struct state_history *fork = last_fork(s);
    uint64_t reference_lsn = MAX(heard_lsn, recorded_lsn(s)), grant_fork_lsn = 0;
    bool is_after_grant = p->timeline > v->lock.grant_timeline, is_old = p->timeline < v->cluster.timeline;

    if (fork != NULL && fork->epoch < s->lock.epoch)
        grant_fork_lsn = candidate_fork_lsn(s, s->lock.grant_timeline);
    if (v->lock.promoted && grant_fork_lsn != 0 && is_after_grant && is_old)
        return candidate_lag(reference_lsn, p->lsn, MIN(grant_fork_lsn, v->lock.grant_lsn));
    if (fork != NULL && p->timeline > fork->timeline && is_old && p->timeline != v->lock.grant_timeline)
        return reference_lsn;
    if (v->lock.elected && grant_fork_lsn != 0 && reference_lsn <= v->lock.grant_lsn &&
        (is_after_grant || strcmp(p->name, v->lock.holder) == 0))
        reference_lsn = MIN(reference_lsn, grant_fork_lsn);
    return candidate_lag(reference_lsn, p->lsn, p->fork_lsn);
}

static bool knows_last_primary(const struct state *s)
{
    if (s->cluster.format < 2 || s->status.lsn == 0)
        return false;
    return s->lock.timeline == 1 || (s->origins_nr > 0 && s->origins[s->origins_nr - 1].id >= s->lock.timeline);
}

static bool knows_tree(const struct ha_view *v, const struct ha_peer *p)
{
    struct tree_position chosen = {v->lock.grant_timeline, v->lock.grant_lsn};
    struct tree_position last = {v->lock.holder_timeline, v->lock.holder_lsn};
    bool chosen_counts = !v->lock.elected && !v->lock.promoted && chosen.timeline < last.timeline;

    return eligibility_lag_is_exact(v, p, LEAD_ELECTION) && (!chosen_counts || lag_is_exact(v, chosen, last));
}

bool released_rule_lags(const struct state *s, const struct ha_view *v, const struct ha_peer *p, uint64_t heard_lsn)
{
    if (knows_last_primary(s) && knows_tree(v, p))
        return eligibility_lags(v, p, LEAD_ELECTION);
    return estimate(s, v, p, heard_lsn) > LIMIT;
}
