/* Predicts for the operator what the loss of each site would mean. This pure code applies the election's own rules to a
 * view without that site, so that the forecast agrees with a real failover. */

#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/takeover_forecast.h"
#include "pgquorum/base/array.h"

#include <string.h>

#define TEXTS(code, text) {#code, text},

const struct site_loss_text site_losses[] = {{NULL, NULL}, SITE_LOSSES(TEXTS)};

static bool find_successor(const struct forecast *f, const char *lost, struct ha_peer *ret)
{
    struct ha_view v = f->view;

    for (struct ha_peer *p = v.peers; p < v.peers + v.peers_nr; p++)
        p->fresh = p->fresh && strcmp(p->site, lost) != 0;
    /* If this member is in the lost site, it neither leads nor confirms another member's WAL. */
    v.config.nofailover |= strcmp(v.site, lost) == 0;
    return eligibility_successor(&v, LEAD_ELECTION, ret);
}

static enum site_loss predict(const struct forecast *f, const struct site_forecast *site)
{
    const struct dynconf *d = f->view.dynconf;
    bool two_sites = f->view.cluster.site_mode == SITES_SYNCHRONOUS, elected, lossless;
    unsigned voters = 0, confirming = 0, standbys = 0;
    struct takeover_candidate survivor;
    struct ha_peer next;

    EACH_OF(f->members, f->members_nr, m) {
        if (strcmp(m->candidate.site, site->name) == 0 || !m->candidate.fresh)
            continue;
        voters += m->connected_voter;
        confirming += forecast_may_confirm(f, m);
        standbys += forecast_confirming(f, NULL) - forecast_confirming(f, m);
    }
    if (site->home && !forecast_promises_takeover(f, site->name, &survivor))
        return SITE_LOSS_writes_stop;
    if (!site->home && voters < f->voters_needed)
        return SITE_LOSS_writes_stop;
    if (!site->home && standbys == 0 && f->view.sync.needs_standby)
        return SITE_LOSS_commits_wait;
    if (!site->home)
        return confirming == 0 && two_sites ? SITE_LOSS_one_site : SITE_LOSS_writes_go_on;
    elected = find_successor(f, site->name, &next);
    lossless = elected && f->view.sync.active && forecast_holder(f)->shown.status->local_commits[0] == '\0' &&
               !forecast_has_foreign_sender(f);
    if (voters < f->voters_needed)
        return lossless ? SITE_LOSS_takeover : SITE_LOSS_takeover_with_loss;
    if (!elected || d->pause)
        return SITE_LOSS_manual_failover;
    return lossless ? SITE_LOSS_failover : SITE_LOSS_failover_with_loss;
}

static void add_member(const struct forecast_member *m, struct site_forecast *site)
{
    site->databases += !m->candidate.witness;
    site->reachable = site->reachable || (m->shown.status != NULL && !m->shown.absent);
    if (!site->home && m->lag_s < site->lag_s)
        site->lag_s = m->lag_s;
}

unsigned forecast_sites(const struct forecast *f, struct site_forecast ret[MEMBERS_MAX])
{
    const char *home = f->view.cluster.home;
    unsigned n = 0;

    EACH_OF(f->members, f->members_nr, m) {
        const char *name = m->candidate.site;
        struct site_forecast *site = ret;

        if (name[0] == '\0')
            continue;
        while (site < ret + n && strcmp(site->name, name) != 0)
            site++;
        if (site == ret + n)
            ret[n++] = (struct site_forecast){.name = name, .home = strcmp(name, home) == 0, .lag_s = LAG_UNKNOWN};
        add_member(m, site);
    }
    for (struct site_forecast *site = ret; site < ret + n; site++) {
        if (site->reachable && f->view.raft.quorum && forecast_leader_ready(f))
            site->loss = predict(f, site);
    }
    return n;
}
