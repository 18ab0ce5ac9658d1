/* Rules about the leader and its successors. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/primary_change.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/timestamp.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/state_transition.h"

#include <string.h>

enum {
    SUCCESSOR_GRACE_MS = 10000, /* a burst of writes, or a change of the synchronous set */
    RECENT_S = 600,
    DELAYED_S = 3, /* of lag; less can be the age of a status */
};

bool judge_in_transition(const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;

    if (!judge_has_postgres(m))
        return false;
    switch (s->state) {
    case PG_INITDB:
    case PG_CUSTOM_BOOTSTRAP:
    case PG_CREATING_REPLICA:
    case PG_STARTING:
    case PG_BOOTSTRAP_STARTING:
    case PG_RESTARTING:
    case PG_STOPPING:
        return true;
    case PG_RUNNING:
    case PG_STOPPED:
        return s->task[0] != 0;
    default:
        return false;
    }
}

bool judge_leader_changing(const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    const struct state_procedure *p = state_running_procedure(&in->state->procedures);
    bool new_data = p != NULL && p->id == in->state->transition.procedure;

    if ((v->request.id != 0 && v->cluster.request_due) || v->transition.heir[0] != 0 || v->lock.converting)
        return true;
    if (v->lock.phase == LOCK_FREE)
        return v->lock.released && v->lock.successor[0] != 0;
    EACH_MEMBER(in, m)
    {
        /* The leader is being promoted, restarted on request, or started by a restore or upgrade. Any other state is
         * not planned. */
        if (m->shown.leader && !in->leader_ready && judge_present(m)) {
            return m->shown.status->state == PG_RUNNING || m->shown.status->state == PG_RESTARTING ||
                   (new_data && (m->shown.status->state == PG_STOPPED || judge_in_transition(m)));
        }
    }
    return false;
}

/* Returns how long a leader that is not ready may count as an ordinary transition. Two cases get a short grace. A
 * status can show a switchover before this node has applied its request from the Raft log. And the leader's agent may
 * be restarting, while its PostgreSQL runs on under the lease. */
static uint32_t leader_grace_ms(const struct judge_input *in)
{
    if (judge_leader_changing(in))
        return GRACE_OPERATION_MS;
    EACH_MEMBER(in, m)
    {
        const struct member_status *s = m->shown.status;

        if (!m->shown.leader || s == NULL)
            continue;
        if (!m->candidate.fresh || s->epoch != in->forecast->view.lock.epoch)
            return GRACE_MOMENT_MS;
        if (s->state == PG_STARTING && in->forecast->view.wall_us / 1000 < s->agent_started_us / 1000 + GRACE_MOMENT_MS)
            return GRACE_MOMENT_MS; /* an adopted server counts as starting until it has answered */
        if (!m->shown.self && judge_present(m) &&
            (s->state == PG_STOPPING || s->state == PG_STOPPED || s->seen_epoch > in->forecast->view.lock.epoch))
            return GRACE_MOMENT_MS;
    }
    return 0;
}

bool judge_is_failover(const char *cause)
{
    return strcmp(cause, "switchover") != 0 && strcmp(cause, "restore") != 0;
}

static void judge_last_change(struct judgement *j, const struct judge_input *in)
{
    const json_t *change = json_array_get(in->local->changes, json_array_size(in->local->changes) - 1);
    const char *cause = member_text(change, "cause"), *time = member_text(change, "time");
    int64_t us;

    if (!timestamp_parse(time, &(struct timestamp){0}, &us) ||
        !clock_recent((uint64_t)us, RECENT_S * UINT64_C(1000000), in->forecast->view.wall_us))
        return;
    if (judge_is_failover(cause))
        FINDING_ADD(j, recent_failover, NULL, member_text(change, "to"), member_text(change, "from"),
                    change_cause_text(cause));
    if (in->forecast->view.dynconf->standby_cluster == NULL && member_is(change, "to", in->forecast->view.lock.holder))
        FINDING_ADD(j, autovacuum_reset, NULL, member_text(change, "to"));
}

/* Whether the leader reports waiting commits. They have waited for seconds by then, so the finding needs no grace. */
static bool commits_stalled(const struct judge_input *in)
{
    EACH_MEMBER(in, m)
    {
        if (m->shown.leader && judge_present(m))
            return m->shown.status->commits_await[0] != 0;
    }
    return false;
}

/* The checkpoints before a planned stop, and the fill of the WAL segment, can take many seconds. */
bool judge_leader_prepares_stop(const struct judge_input *in)
{
    const struct forecast_member *holder = forecast_holder(in->forecast);

    return holder != NULL && judge_present(holder) && holder->shown.status->still_open;
}

void judge_leader(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    const char *remedies = in->remedies != NULL ? in->remedies : "";
    uint32_t grace_ms = leader_grace_ms(in);
    char date[32];

    j->without_primary = !in->leader_ready;
    if (in->commits_wait) {
        FINDING_ADD(j, commits_wait, NULL, in->leader_text, remedies)->grace_ms =
            commits_stalled(in) ? 0 : grace_ms + GRACE_MOMENT_MS;
    } else if (in->leader_ready) {
        judgement_pass(j, NULL, "%s", in->leader_text);
    } else if (judge_leader_prepares_stop(in)) {
        judgement_pass(j, NULL, "%s accepts writes, and prepares to stop", v->lock.holder);
    } else {
        FINDING_ADD(j, no_primary, NULL, in->leader_text, remedies)->grace_ms = grace_ms;
    }
    EACH_MEMBER(in, m)
    {
        if (v->lock.phase == LOCK_HELD && !m->shown.leader && judge_has_postgres(m) &&
            m->shown.status->role == ROLE_PRIMARY && m->shown.status->state == PG_RUNNING)
            FINDING_ADD(j, second_primary, m->shown.name, m->shown.name, v->lock.holder)->grace_ms = GRACE_MOMENT_MS;
    }
    if (v->dynconf->pause)
        FINDING_ADD(j, paused, NULL);
    if (v->request.id != 0 && !v->cluster.request_due)
        FINDING_ADD(j, switchover_scheduled, NULL, judge_date((int64_t)(v->request.scheduled_at_us / 1000000), date));
    judge_last_change(j, in);
}

/* A member that is being created is no standby yet. One in a standby site is not meant to take over. */
static bool is_standby(const struct forecast_member *m)
{
    return !m->shown.leader && m->shown.role != API_WITNESS && !m->candidate.standby_site &&
           !(judge_present(m) && m->shown.status->state == PG_CREATING_REPLICA);
}

static void judge_delayed_standby(struct judgement *j, const struct forecast *f)
{
    struct ha_peer next;
    const struct forecast_member *delayed = forecast_successor(f, &next) ? forecast_only_delayed(f, &next) : NULL;

    if (delayed != NULL)
        FINDING_ADD(j, delay_leaves_one_disk, delayed->shown.name,
                    f->view.dynconf->sync_strict ? "wait for the delay" : "go to one disk", delayed->shown.name);
}

void judge_successors(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    uint32_t grace_ms = judge_leader_changing(in) ? GRACE_OPERATION_MS : SUCCESSOR_GRACE_MS;
    unsigned standbys = 0, successors = 0;
    bool elsewhere = false;
    char text[REASON_LEN];

    EACH_MEMBER(in, m)
    {
        elsewhere = elsewhere || (m->candidate.standby_site && !m->candidate.witness);
        if (!is_standby(m))
            continue;
        standbys += strcmp(m->shown.name, v->lock.holder) != 0; /* a primary that is down is still no standby */
        successors += eligible_for(v, &m->candidate, LEAD_ELECTION);
        if (judge_in_transition(m))
            grace_ms = GRACE_OPERATION_MS;
    }
    if (successors > 0)
        judgement_pass(j, NULL, "%u standby%s could take over", successors, successors > 1 ? "s" : "");
    else if (standbys > 0)
        FINDING_ADD(j, no_successor, NULL)->grace_ms = grace_ms;
    else if (elsewhere)
        FINDING_ADD(j, site_no_standby, NULL, v->cluster.home, v->cluster.home);
    else
        FINDING_ADD(j, no_standby, NULL);
    EACH_MEMBER(in, m)
    {
        enum obstacle obstacle = eligibility_describe(v, &m->candidate, LEAD_ELECTION, text);
        bool intended = obstacle == OBSTACLE_NOFAILOVER || obstacle == OBSTACLE_NOT_SYNCHRONOUS ||
                        transition_sets_aside(&v->transition, m->shown.name);
        bool named = obstacle == OBSTACLE_UNREACHABLE && !judge_present(m); /* by another finding */

        if (is_standby(m) && obstacle != OBSTACLE_NONE && (successors == 0 || !(intended || named)))
            FINDING_ADD(j, not_eligible, m->shown.name, m->shown.name, text)->grace_ms = grace_ms;
    }
    judge_delayed_standby(j, in->forecast);
}

/* What the primary's commits really wait for. The synchronous set in Raft does not tell, since it can list fewer. */
void judge_own_confirmations(struct judgement *j, const struct judge_input *in)
{
    const struct forecast *f = in->forecast;
    const struct ha_view *v = &f->view;
    const struct forecast_member *awaited = NULL;
    unsigned prompt = 0;
    struct sync_rule rule;

    if (!v->lock.ours || !in->leader_ready || in->commits_wait || !v->sync.active || v->pg->query_failing)
        return;
    if (!v->pg->sync_names_set && f->sync_standbys == 0 && ANY_OF(f->members, f->members_nr, m, is_standby(m)))
        FINDING_ADD(j, commits_on_one_disk, v->name, v->name)->grace_ms = GRACE_MOMENT_MS;
    sync_rule_parse(v->pg->sync_names, &rule);
    EACH_MEMBER(in, m)
    {
        bool named = ANY_OF(rule.names, rule.names_nr, name, strcmp(*name, m->shown.name) == 0);

        if (!named || !m->candidate.fresh || m->lag_s == LAG_UNKNOWN)
            continue;
        if (m->lag_s < DELAYED_S)
            prompt++;
        else if (awaited == NULL || m->lag_s < awaited->lag_s)
            awaited = m;
    }
    if (prompt < rule.n && awaited != NULL)
        FINDING_ADD(j, commits_delayed, v->name, awaited->shown.name, awaited->lag_s)->grace_ms = GRACE_MOMENT_MS;
}
