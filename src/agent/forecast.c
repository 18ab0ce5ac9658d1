/* Uses only the agent's accessors, so that the simulator can check a forecast against events. */

#include "pgquorum/forecast.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void gather_members(const struct agent *agent, struct forecast *f)
{
    struct agent_member shown[MEMBERS_MAX];

    f->members_nr = agent_members(agent, shown, MEMBERS_MAX);
    for (unsigned i = 0; i < f->members_nr; i++) {
        f->members[i].shown = shown[i];
        candidate_named(&f->view, shown[i].name, &f->members[i].candidate);
    }
}

static bool connected(const struct dcs *dcs, uint64_t id)
{
    struct dcs_peer peers[MEMBERS_MAX];
    unsigned peers_nr = dcs_peers(dcs, peers, MEMBERS_MAX);

    for (unsigned i = 0; i < peers_nr; i++) {
        if (peers[i].info->id == id && peers[i].info->connected)
            return true;
    }
    return id == dcs_identity(dcs)->id;
}

static void add_voter(struct agent *agent, struct forecast *f, uint64_t id, const char *address)
{
    const struct state_member *record = state_find_member_id(dcs_known_state(agent_dcs(agent)), id);
    size_t at = strlen(f->missing);

    f->voters++;
    if (!connected(agent_dcs(agent), id)) {
        snprintf(f->missing + at, sizeof(f->missing) - at, "%s%s", at > 0 ? ", " : "",
                 record != NULL ? record->name : address);
        return;
    }
    f->voters_reachable++;
    for (unsigned i = 0; record != NULL && i < f->members_nr; i++) {
        if (f->members[i].shown.record == record)
            f->members[i].connected_voter = true;
    }
}

static void gather_voters(struct agent *agent, struct forecast *f)
{
    const struct engine *engine = dcs_engine(agent_dcs(agent));
    const struct engine_configuration *c =
        engine != NULL ? engine_latest_configuration(engine) : NULL;

    for (unsigned i = 0; c != NULL && i < c->n; i++) {
        if (c->servers[i].role == ENGINE_VOTER)
            add_voter(agent, f, c->servers[i].id, c->servers[i].address);
    }
    f->voters_needed = f->voters / 2 + 1;
}

struct forecast *forecast_new(struct agent *agent)
{
    const struct state *s = agent_state(agent);
    uint32_t ttl_ms = dynconf_lease_ms(agent_dynconf(agent), s->fractional_ttl);
    struct forecast *f = calloc(1, sizeof(*f));

    if (f == NULL)
        return NULL;
    agent_view(agent, &f->view);
    f->view.raft.quorum = agent_quorum(agent);
    f->failsafe = s->failsafe.ids_nr > 0;
    f->membership_changing = agent_membership(agent)[0] != 0 || s->replace.old_name[0] != 0;
    f->votes_moving = dcs_votes_moving(agent_dcs(agent));
    f->pair = dcs_votes(agent_dcs(agent)).pair;
    f->reboot = reboot_turn(&s->procedures);
    f->sync_standbys = s->sync.standbys_nr;
    /* A lowered ttl applies once the lock record has followed it. */
    f->ttl_ms = s->lock.ttl_ms > ttl_ms ? s->lock.ttl_ms : ttl_ms;
    f->leader_lsn = agent_leader_lsn(agent);
    dcs_waiting(agent_dcs(agent), f->waiting, sizeof(f->waiting));
    gather_members(agent, f);
    gather_voters(agent, f);
    return f;
}

const struct forecast_member *forecast_holder(const struct forecast *f)
{
    for (unsigned i = 0; f->view.lock.phase == LOCK_HELD && i < f->members_nr; i++) {
        if (strcmp(f->members[i].shown.name, f->view.lock.holder) == 0)
            return &f->members[i];
    }
    return NULL;
}

unsigned forecast_eligible(const struct forecast *f)
{
    unsigned n = 0;

    for (unsigned i = 0; i < f->members_nr; i++)
        n += eligible_for(&f->view, &f->members[i].candidate, LEAD_ELECTION);
    return n;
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

static unsigned at_most(unsigned n, unsigned have, unsigned needed)
{
    unsigned spare = have > needed ? have - needed : 0;

    return spare < n ? spare : n;
}

unsigned forecast_failures_tolerated(const struct forecast *f)
{
    unsigned n = forecast_eligible(f), confirming = 0;

    if (!f->view.raft.quorum || f->view.dynconf->pause || !forecast_leader_ready(f))
        return 0;
    if (f->view.sync.active) /* the successor needs the votes of other standbys */
        n = at_most(n, n, f->view.sync.quorum);
    for (const struct forecast_member *m = f->members; m < f->members + f->members_nr; m++) {
        if (m->shown.status != NULL && !m->shown.status->nosync)
            confirming += m->candidate.fresh && m->candidate.streaming;
    }
    if (f->view.dynconf->sync_mode != SYNC_OFF && f->view.dynconf->sync_strict)
        n = at_most(n, confirming, 1);
    return at_most(n, f->voters_reachable, f->voters_needed);
}

bool forecast_leader_ready(const struct forecast *f)
{
    const struct forecast_member *m = forecast_holder(f);
    enum pg_role role =
        f->view.dynconf->standby_cluster != NULL ? ROLE_STANDBY_LEADER : ROLE_PRIMARY;
    const struct member_status *s = m != NULL && m->candidate.fresh ? m->shown.status : NULL;

    return s != NULL && s->epoch == f->view.lock.epoch && s->state == PG_RUNNING && s->role == role;
}
