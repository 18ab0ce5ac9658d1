/* What the loss of a member would mean. Pure. */

#include "pgquorum/agent/forecast.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/base/array.h"

#include <string.h>

const struct forecast_member *forecast_holder(const struct forecast *f)
{
    if (f->view.lock.phase != LOCK_HELD)
        return NULL;
    return FIRST_OF(f->members, f->members_nr, m, strcmp(m->shown.name, f->view.lock.holder) == 0);
}

bool forecast_has_foreign_sender(const struct forecast *f)
{
    return ANY_OF(f->members, f->members_nr, m,
                  strcmp(m->shown.name, f->view.lock.holder) == 0 && m->shown.status != NULL &&
                      m->shown.status->foreign_senders != NULL);
}

bool forecast_has_all_commits(const struct forecast *f, const struct ha_peer *standby)
{
    return eligibility_has_all_commits(&f->view, standby) && !forecast_has_foreign_sender(f);
}

unsigned forecast_eligible(const struct forecast *f)
{
    unsigned n = 0;

    for (unsigned i = 0; i < f->members_nr; i++)
        n += eligible_for(&f->view, &f->members[i].candidate, LEAD_ELECTION);
    return n;
}

bool forecast_awaits_raft_leader(const struct forecast *f)
{
    return !f->view.raft.quorum && f->waiting[0] == '\0' && f->voters_reachable >= f->voters_needed;
}

unsigned forecast_voters_left(const struct forecast *f, const struct forecast_member *lost)
{
    return f->voters_reachable - (lost != NULL && lost->connected_voter);
}

bool forecast_successor(const struct forecast *f, struct ha_peer *ret)
{
    if (f->view.dynconf->pause || forecast_voters_left(f, forecast_holder(f)) < f->voters_needed)
        return false;
    return eligibility_successor(&f->view, LEAD_ELECTION, ret);
}

static bool streams_to_confirm(const struct forecast_member *m)
{
    const struct ha_peer *p = &m->candidate;

    return p->fresh && p->streaming && m->shown.status != NULL && !m->shown.status->nosync && !p->standby_site;
}

bool forecast_may_confirm(const struct forecast *f, const struct forecast_member *m)
{
    return streams_to_confirm(m) && (m->candidate.away || !ha_view_two_sites(&f->view));
}

const struct forecast_member *forecast_only_delayed(const struct forecast *f, const struct ha_peer *successor)
{
    const struct forecast_member *delayed = NULL;

    EACH_OF(f->members, f->members_nr, m) {
        if (!f->view.sync.active || strcmp(m->shown.name, successor->name) == 0 || !streams_to_confirm(m))
            continue;
        if (!m->candidate.replay_delayed)
            return NULL;
        delayed = m;
    }
    return delayed;
}

/* Only strict mode waits for a second site. */
unsigned forecast_confirming(const struct forecast *f, const struct forecast_member *without)
{
    unsigned n = 0;

    EACH_OF(f->members, f->members_nr, m) {
        n += m != without && (f->view.dynconf->sync_strict ? forecast_may_confirm(f, m) : streams_to_confirm(m));
    }
    return n;
}

static unsigned at_most(unsigned n, unsigned have, unsigned needed)
{
    unsigned spare = have > needed ? have - needed : 0;

    return spare < n ? spare : n;
}

unsigned forecast_failures_tolerated(const struct forecast *f)
{
    unsigned n = forecast_eligible(f);

    if (!f->view.raft.quorum || f->view.dynconf->pause || !forecast_leader_ready(f))
        return 0;
    if (f->view.sync.active) /* the successor needs the votes of other standbys */
        n = at_most(n, n, f->view.sync.quorum);
    if (f->view.sync.needs_standby)
        n = at_most(n, forecast_confirming(f, NULL), 1);
    return at_most(n, f->voters_reachable, f->voters_needed);
}

bool forecast_leader_ready(const struct forecast *f)
{
    const struct forecast_member *m = forecast_holder(f);
    enum pg_role role = f->view.dynconf->standby_cluster != NULL ? ROLE_STANDBY_LEADER : ROLE_PRIMARY;
    const struct member_status *s = m != NULL && m->candidate.fresh ? m->shown.status : NULL;

    return s != NULL && s->epoch == f->view.lock.epoch && s->state == PG_RUNNING && s->role == role;
}
