/* Rules about sites: a layout that cannot do what the owner has asked, or may expect. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/forecast.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/sites.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/state_transition.h"

#define ADD_VOTERS "add a witness in a third place, and hosts until no site has half of the voters"
#define CHOOSE_MODE "let every commit wait for another site: pgquorum edit-config -s site_mode=synchronous"

enum { LAYOUT_GRACE_MS = 10000 }; /* the synchronous set follows a change of the members */

static void judge_loss(struct judgement *j, const struct ha_view *v, const struct site_forecast *site)
{
    const char *advice = "see pgquorum explain";
    struct finding *f;

    if (site->loss != SITE_LOSS_manual_failover)
        advice = ADD_VOTERS;
    else if (v->cluster.site_mode == SITES_LABELS)
        advice = CHOOSE_MODE;
    f = FINDING_ADD(j, site_no_failover, NULL, site->name, site_losses[site->loss].text, advice);
    finding_about(f, "%s", site->name);
    f->grace_ms = LAYOUT_GRACE_MS;
    if (member_is(v->dynconf->document, "site_mode", "labels")) /* the owner has chosen to use sites only as labels */
        f->level = FINDING_NOTE;
}

/* A member that is missing or being created has a finding of its own, and the layout is judged once it is there. */
static bool is_at_rest(const struct judge_input *in)
{
    EACH_MEMBER(in, m)
    {
        if (!judge_present(m) || (judge_has_postgres(m) && !m->shown.leader && !m->candidate.streaming))
            return false;
    }
    return !in->forecast->membership_changing && !in->forecast->view.dynconf->pause;
}

/* Reports that commits no longer reach a second site. That is only a risk while a remote member is being created or is
 * set aside by an upgrade, because the owner has planned it. */
static void judge_lapse(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    uint32_t grace_ms = state_running_procedure(&in->state->procedures) != NULL ? GRACE_OPERATION_MS : LAYOUT_GRACE_MS;
    const char *planned = NULL;
    struct finding *f;

    EACH_MEMBER(in, m)
    {
        if (!m->candidate.away || !judge_has_postgres(m))
            continue;
        if (m->shown.status->state == PG_CREATING_REPLICA || m->candidate.restoring ||
            transition_sets_aside(&v->transition, m->shown.name))
            planned = m->shown.name;
        if (judge_in_transition(m))
            grace_ms = GRACE_OPERATION_MS;
    }
    f = FINDING_ADD(j, sites_lapsed, planned, v->cluster.home,
                    v->dynconf->sync_mode == SYNC_OFF ? "pgquorum edit-config -s synchronous_mode=quorum"
                                                      : "repair the link, or a standby in another site");
    f->grace_ms = grace_ms;
    f->level = planned != NULL ? FINDING_RISK : f->level;
}

void judge_sites(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    enum site_mode mode = v->cluster.site_mode;
    struct site_forecast sites[MEMBERS_MAX];
    unsigned n = forecast_sites(in->forecast, sites), with_data = 0;

    EACH_MEMBER(in, m)
    {
        if (mode != SITES_LABELS && judge_has_postgres(m) && m->candidate.site[0] == '\0')
            FINDING_ADD(j, site_unset, m->shown.name, m->shown.name, site_mode_names[mode])->grace_ms = LAYOUT_GRACE_MS;
    }
    if (v->cluster.home[0] == '\0' || v->dynconf->standby_cluster != NULL || !in->leader_ready ||
        judge_leader_changing(in) || v->cluster.destination[0] != '\0')
        return;
    for (unsigned i = 0; i < n; i++)
        with_data += sites[i].databases > 0;
    if (mode != SITES_LABELS && with_data < 2)
        FINDING_ADD(j, site_alone, NULL, site_mode_names[mode], v->cluster.home)->grace_ms = LAYOUT_GRACE_MS;
    else if (mode == SITES_SYNCHRONOUS && !in->commits_wait && !sites_commits_survive(in->state, v->cluster.home))
        judge_lapse(j, in);
    if (with_data < 2)
        return;
    EACH_OF(sites, n, site) {
        if (mode != SITES_STANDBY && site->loss >= SITE_LOSS_manual_failover && is_at_rest(in))
            judge_loss(j, v, site);
    }
}
