/* May any one member stop now, so that writes go on or resume without an operator? A script asks between two steps of a
 * rolling restart, so the answer is no while anything is in motion or unknown. The judgement is pure. */

#include "pgquorum/agent/findings/trials.h"
#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/raft/status.h"

#include <stdio.h>
#include <string.h>
#include <sys/param.h>

enum { SCHEDULED_SOON_US = 60000000, HANG_MS = 2000 };

__attribute__((format(printf, 2, 3))) static bool refuse(char ret[EXPLAIN_LEN], const char *fmt, ...)
{
    FORMAT_ARGUMENTS(ret, EXPLAIN_LEN, fmt);
    return false;
}

static bool cluster_at_rest(const struct forecast *f, char ret[EXPLAIN_LEN])
{
    const struct ha_view *v = &f->view;
    /* The second member gets no vote until a third joins. That may never happen, so it does not count as a change in
     * progress (M6). */
    bool awaits_third = f->members_nr == 2 && f->voters == 1 && !f->pair;

    if (!v->raft.quorum || !forecast_leader_ready(f))
        return refuse(ret, "no leader is known to run");
    if (v->dynconf->pause || v->lock.unenforced)
        return refuse(ret, "maintenance mode is on, so no member would take over");
    if (v->request.id != 0 && v->request.scheduled_at_us <= v->wall_us + SCHEDULED_SOON_US)
        return refuse(ret, "a switchover or failover is in progress, or scheduled within a minute");
    if ((f->membership_changing && !awaits_third) || f->votes_moving)
        return refuse(ret, "the membership is changing; see `pgquorum list`");
    if (f->voters_reachable < f->voters)
        return refuse(ret, "not all voters are connected; missing: %s", f->missing);
    return true;
}

static bool member_at_rest(const struct forecast *f, const struct forecast_member *m, char ret[EXPLAIN_LEN])
{
    static const enum obstacle obstacles[] = {OBSTACLE_STOPPING,    OBSTACLE_RAFT_FULL,        OBSTACLE_RAFT_BEHIND,
                                              OBSTACLE_NO_MAJORITY, OBSTACLE_CONTACTING_PEERS, OBSTACLE_REINIT,
                                              OBSTACLE_DIVERGED,    OBSTACLE_DISK_FULL,        OBSTACLE_STALE_POSITION};
    const struct forecast_member *holder = forecast_holder(f);
    const struct member_status *s = m->shown.status;
    const struct ha_peer *p = &m->candidate;

    if (s == NULL || !p->fresh)
        return refuse(ret, "%s is unreachable", m->shown.name);
    if (s->unlinked[0] != 0)
        return refuse(ret, "%s has no connection to %s", p->name, s->unlinked);
    for (size_t i = 0; i < sizeof(obstacles) / sizeof(obstacles[0]); i++) {
        if ((p->obstacles & OBSTACLE_BIT(obstacles[i])) != 0)
            return refuse(ret, "%s is not ready: %s", p->name, obstacle_text(obstacles[i]));
    }
    if (p->witness)
        return true;
    if (s->state != PG_RUNNING)
        return refuse(ret, "the state of %s is: %s", p->name, pg_state_text(s->state));
    if (s->hang_ms >= HANG_MS)
        return refuse(ret, "the postmaster of %s does not answer", p->name);
    if (s->stalled != NULL)
        return refuse(ret, "a standby confirms none of the WAL that %s sends; see `pgquorum doctor`", p->name);
    if (m != holder && !p->streaming && !p->nostream)
        return refuse(ret, "%s is not streaming", p->name);
    if (p->streaming && p->timeline != holder->candidate.timeline)
        return refuse(ret, "%s is not on the leader's timeline yet", p->name);
    return true;
}

/* Whether all members are ready and connected to each other. */
static bool members_at_rest(const struct forecast *f, char ret[EXPLAIN_LEN])
{
    for (const struct forecast_member *m = f->members; m < f->members + f->members_nr; m++) {
        if (!member_at_rest(f, m, ret))
            return false;
    }
    return true;
}

static bool may_be_synchronous(const struct forecast *f, const struct forecast_member *m)
{
    return m != forecast_holder(f) && m->candidate.streaming && !m->shown.status->nosync &&
           !(m->candidate.away && f->view.cluster.site_mode == SITES_STANDBY) &&
           strcmp(m->shown.status->upstream, f->view.lock.holder) == 0;
}

/* Whether the synchronous set has reached the state that sync_plan.c aims at for these standbys. During the steps
 * toward that state, there may be no eligible standby. */
static bool synchronous_set_at_rest(const struct forecast *f, char ret[EXPLAIN_LEN])
{
    const struct forecast_member *holder = forecast_holder(f);
    const struct dynconf *d = f->view.dynconf;
    unsigned count = d->sync_node_count > 0 ? (unsigned)d->sync_node_count : d->sync_strict;
    unsigned usable = 0, listed = 0, home = 0, away = 0;
    int lowest_listed = INT32_MAX, highest_other = INT32_MIN;
    bool complete = true;

    if (d->sync_mode == SYNC_OFF || d->standby_cluster != NULL)
        return !f->view.sync.active || refuse(ret, "synchronous replication is being turned off");
    for (const struct forecast_member *m = f->members; m < f->members + f->members_nr; m++) {
        const struct member_status *s = m->shown.status;

        if (!may_be_synchronous(f, m))
            continue;
        usable++;
        listed += m->candidate.in_sync;
        home += m->candidate.in_sync && !m->candidate.away;
        away += m->candidate.away;
        if (m->candidate.in_sync && member_status_sync_priority(s) < lowest_listed)
            lowest_listed = member_status_sync_priority(s);
        if (!m->candidate.in_sync && member_status_sync_priority(s) > highest_other)
            highest_other = member_status_sync_priority(s);
        complete = complete && (m->candidate.in_sync || m->candidate.nofailover);
    }
    if (away > 0) /* a commit must also wait for a standby in another site (S82) */
        count = MAX(count, d->sync_mode == SYNC_ON ? 1U + (usable > away) : home + 1);
    if (d->sync_mode == SYNC_ON)
        complete = listed <= count && (away > 0 ? listed > home : highest_other <= lowest_listed);
    if (!f->view.sync.active || !holder->candidate.sync_primary || !complete || listed != f->sync_standbys ||
        listed < MIN(count, usable) || f->view.sync.quorum != listed - MIN(count, listed))
        return refuse(ret, "the synchronous set has not settled");
    return true;
}

/* Returns false, with the reason, if a member's stop would end writes however long the operator waited before it. */
static bool can_spare_any(const struct forecast *f, unsigned successors, char ret[EXPLAIN_LEN])
{
    const struct dynconf *d = f->view.dynconf;
    bool two_sites = ha_view_two_sites(&f->view);
    unsigned usable = 0;

    for (const struct forecast_member *m = f->members; m < f->members + f->members_nr; m++)
        usable += may_be_synchronous(f, m) && (m->candidate.away || !two_sites);
    if (f->voters - 1 < f->voters_needed && !f->pair) {
        return refuse(ret, TEXT_NO_SPARE "%u of %u voters would be left, and %u are needed", f->voters - 1, f->voters,
                      f->voters_needed);
    }
    if (forecast_holder(f)->shown.status->own_sync_names) {
        return refuse(ret, TEXT_NO_SPARE "synchronous_standby_names is set without synchronous_mode, so commits may "
                                         "wait for any standby");
    }
    if (d->sync_mode != SYNC_OFF && d->sync_strict && usable < 2) {
        return refuse(ret, TEXT_NO_SPARE "with synchronous_mode_strict, commits would wait: fewer than two standbys "
                                         "can be synchronous");
    }
    if (f->view.sync.needs_standby && forecast_confirming(f, NULL) < 2)
        return refuse(ret, TEXT_NO_SPARE "commits would wait: fewer than two standbys confirm them");
    return successors > 0 || refuse(ret, TEXT_NO_SPARE "no member may take over from %s", f->view.lock.holder);
}

enum stop_verdict forecast_stop(const struct forecast *f, char ret[EXPLAIN_LEN])
{
    unsigned successors = 0;
    struct ha_peer next;

    if (!cluster_at_rest(f, ret) || !members_at_rest(f, ret) || !synchronous_set_at_rest(f, ret))
        return STOP_NOT_NOW;
    for (const struct forecast_member *m = f->members; m < f->members + f->members_nr; m++) {
        if (!trials_allow_stop(f, m, ret, EXPLAIN_LEN))
            return STOP_NOT_NOW;
        successors += m != forecast_holder(f) && eligible_for(&f->view, &m->candidate, LEAD_EVER);
    }
    if (!can_spare_any(f, successors, ret))
        return STOP_NEVER_SAFE;
    /* The primary of a pair hands its vote over as it stops. */
    if (!eligibility_successor(&f->view, LEAD_ELECTION, &next)) {
        refuse(ret, "no member may take over from %s; see `pgquorum explain`", f->view.lock.holder);
        return STOP_NOT_NOW;
    }
    snprintf(ret, EXPLAIN_LEN, "any one member may stop%s",
             f->pair ? ", but the primary only by an orderly stop of its agent" : "");
    return STOP_SAFE;
}
