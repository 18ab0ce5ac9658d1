/* Gathers the facts for a forecast. This file uses only the agent's accessors, so that the simulator can check a
 * forecast against what then happens. */

#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/agent/takeover_forecast.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/engine.h"
#include "pgquorum/raft/second_copy.h"
#include "pgquorum/raft/sites.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_config.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

/* Returns the member's lag in seconds. A standby's published position is a moment old, so it has no lag if it had
 * reached the leader's position of that moment. */
static unsigned lag_s(const struct agent *agent, const struct forecast *f, const struct forecast_member *m)
{
    const struct ha_peer *p = &m->candidate;

    if (p->lsn == 0 || !p->running || p->restoring || !forecast_leader_ready(f))
        return LAG_UNKNOWN;
    if (m->shown.state == API_STREAMING && p->lag_reference_lsn != 0 && p->lsn >= p->lag_reference_lsn)
        return 0;
    return (unsigned)(agent_wal_age_ms(agent, p->fork_lsn != 0 ? MIN(p->fork_lsn, p->lsn) : p->lsn) / 1000);
}

static void gather_members(const struct agent *agent, struct forecast *f)
{
    const struct state *s = agent_state(agent);
    const struct dynconf *d = agent_dynconf(agent);
    struct agent_member shown[MEMBERS_MAX];

    f->members_nr = agent_members(agent, shown, MEMBERS_MAX);
    for (unsigned i = 0; i < f->members_nr; i++) {
        f->members[i].shown = shown[i];
        candidate_named(&f->view, shown[i].name, &f->members[i].candidate);
        f->members[i].needs_standby_as_primary = !commits_may_go_alone(s, d, shown[i].name, "");
        f->members[i].needs_standby_without = !commits_may_go_alone(s, d, s->lock.holder, shown[i].name);
    }
    for (struct forecast_member *m = f->members; m < f->members + f->members_nr; m++)
        m->lag_s = lag_s(agent, f, m);
}

/* The positions are those of the last status query, so the time since then is no lag. */
static void gather_laggard(const struct agent *agent, struct forecast *f)
{
    const struct ha_view *v = &f->view;
    uint64_t age_ms, others_ms;

    if (!v->lock.ours || !pg_is_open(v->pg) || v->pg->query_failing || !slots_laggard(v, &f->laggard))
        return;
    age_ms = agent_wal_age_ms(agent, f->laggard.lsn);
    others_ms = MAX(agent_wal_age_ms(agent, f->laggard.others_lsn), v->now_ms - MIN(v->now_ms, v->pg->query_ms));
    if (age_ms > others_ms)
        f->laggard_s = (unsigned)((age_ms - others_ms) / 1000);
}

static bool connected(const struct dcs *dcs, uint64_t id)
{
    EACH_PEER(dcs, peer) {
        if (peer->info->id == id && peer->info->connected)
            return true;
    }
    return id == dcs_identity(dcs)->id;
}

static void add_voter(struct agent *agent, struct forecast *f, uint64_t id, const char *address)
{
    const struct state_member *record = state_find_member_id(dcs_known_state(agent_dcs(agent)), id);
    bool reachable = connected(agent_dcs(agent), id);

    f->voters++;
    f->voters_reachable += reachable;
    if (!reachable)
        text_append_item(f->missing, sizeof(f->missing), ", ", record != NULL ? record->name : address);
    if (record == NULL)
        return;
    for (struct forecast_member *m = f->members; m < f->members + f->members_nr; m++) {
        if (m->shown.record == record) {
            m->voter = true;
            m->connected_voter = reachable;
        }
    }
}

static void gather_voters(struct agent *agent, struct forecast *f)
{
    const struct engine *engine = dcs_engine(agent_dcs(agent));
    const struct engine_configuration *c = engine != NULL ? engine_latest_configuration(engine) : NULL;

    for (unsigned i = 0; c != NULL && i < c->n; i++) {
        if (c->servers[i].role == ENGINE_VOTER)
            add_voter(agent, f, c->servers[i].id, c->servers[i].address);
    }
    f->voters_needed = f->voters / 2 + 1;
}

static void gather_last_known(struct agent *agent, struct forecast *f)
{
    const struct state *s = dcs_known_state(agent_dcs(agent));
    const struct dynconf *d = agent_dynconf(agent);
    struct dynconf stored = {0};
    bool has_sites;

    if (s->config.version > agent_state(agent)->config.version && state_config_parse(s, &stored))
        d = &stored;
    has_sites = sites_mode(d) != SITES_LABELS;
    f->needs_recover = takeover_unavailable(s, d);
    dynconf_close(&stored);
    memcpy(f->last_primary, s->lock.holder, NAME_LEN);
    f->knows_cluster = s->cluster.system_id != 0;
    for (struct forecast_member *m = f->members; m < f->members + f->members_nr; m++) {
        uint64_t system_id = m->shown.status != NULL ? m->shown.status->system_id : 0;

        m->last_known.away = has_sites && sites_differ(site_of(s, m->shown.name), sites_home(s));
        m->last_known.in_sync = sync_trusts(s, m->shown.name);
        /* `recover` can go on with the version that the keeper of a major upgrade has. */
        m->last_known.foreign_data = s->cluster.system_id != 0 && system_id != s->cluster.system_id &&
                                     strcmp(s->transition.keeper, m->shown.name) != 0;
    }
}

struct forecast *forecast_new(struct agent *agent)
{
    const struct state *s = agent_state(agent);
    uint32_t ttl_ms = dynconf_lease_ms(agent_dynconf(agent), s->fractional_ttl);
    struct forecast *f = calloc(1, sizeof(*f));
    struct backup_settings backups;

    if (f == NULL)
        return NULL;
    agent_view(agent, &f->view);
    f->view.raft.quorum = agent_quorum(agent);
    f->failsafe = s->failsafe.ids_nr > 0;
    f->membership_changing = agent_membership(agent)[0] != 0 || s->replace.old_name[0] != 0;
    f->votes_moving = dcs_votes_moving(agent_dcs(agent));
    f->pair = dcs_votes(agent_dcs(agent)).pair;
    f->reboot = any_reboot_turn(&s->procedures);
    f->has_backups = backup_configured(agent_dynconf(agent)->document, &backups);
    f->sync_standbys = s->sync.standbys_nr;
    /* A lowered ttl applies once the lock record has followed it. */
    f->ttl_ms = s->lock.ttl_ms > ttl_ms ? s->lock.ttl_ms : ttl_ms;
    f->leader_lsn = agent_leader_lsn(agent);
    dcs_waiting(agent_dcs(agent), f->waiting, sizeof(f->waiting));
    gather_members(agent, f);
    gather_voters(agent, f);
    gather_laggard(agent, f);
    f->stopped = agent_stopped_slots(agent);
    gather_last_known(agent, f);
    return f;
}
