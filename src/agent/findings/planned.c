/* Marks the findings that are a passing effect of planned work, such as a standby that starts after a switchover. The
 * mark changes no level, verdict or alarm. The dashboard and the activity history leave such findings out. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/timestamp.h"
#include "pgquorum/raft/state_procedures.h"

/* What stopping and starting a server causes. A lost member is never among them. */
static const char *const effects[] = {
    "no_primary",    "commits_wait", "no_successor",    "not_eligible",  "postgres_down",
    "not_streaming", "archive_only", "streaming_fails", "query_failing", NULL};

bool judge_procedure_interrupts(const struct judge_input *in)
{
    const struct state_procedure *p = state_running_procedure(&in->state->procedures);
    const char *const no_excuse[] = {PROCEDURE_BACKUP, PROCEDURE_BACKUP_VERIFY, PROCEDURE_SESSION_SWITCHOVER, NULL};

    return p != NULL && !text_listed(no_excuse, p->kind) && procedure_at(p) != SCRUB_READ;
}

static bool is_recent(const struct judge_input *in, uint64_t us)
{
    return clock_recent(us, GRACE_OPERATION_MS * UINT64_C(1000), in->forecast->view.wall_us);
}

/* Whether a switchover or restore is moving the primary, or has just done so and the standbys have yet to follow. */
static bool primary_moves(const struct judge_input *in)
{
    const json_t *change = json_array_get(in->local->changes, json_array_size(in->local->changes) - 1);
    int64_t us;

    if (judge_leader_changing(in))
        return true;
    if (judge_is_failover(member_text(change, "cause")))
        return false;
    return timestamp_parse(member_text(change, "time"), &(struct timestamp){0}, &us) && is_recent(in, (uint64_t)us);
}

/* The members read the repository again only after the procedure that has taken a backup. */
static bool procedure_is_recent(const struct judge_input *in)
{
    return state_running_procedure(&in->state->procedures) != NULL ||
           ANY_OF(in->state->procedures.list, in->state->procedures.nr, p,
                  p->state == PROCEDURE_SUCCEEDED && is_recent(in, p->changed_us));
}

static bool has_just_started(const struct judge_input *in, const struct forecast_member *m)
{
    return judge_present(m) && is_recent(in, m->shown.status->agent_started_us);
}

/* Whether the finding may come from a member's start, or from a restart of its PostgreSQL on request. A standby streams
 * only a moment after its restart. */
static bool start_explains(const struct judge_input *in, const struct forecast_member *m, const struct finding *f)
{
    bool is_about_it = same_text(m->shown.name, f->member);

    if (!judge_present(m) || (!is_about_it && f->member[0] != '\0'))
        return false;
    if (has_just_started(in, m) || m->shown.status->state == PG_RESTARTING)
        return true;
    return is_about_it && m->shown.status->state == PG_RUNNING && is_recent(in, m->shown.status->postmaster_start_us);
}

/* Whether the first primary of a new cluster is being created or started. */
static bool is_bootstrapping(const struct judge_input *in)
{
    const struct forecast_member *holder = forecast_holder(in->forecast);

    if (in->forecast->view.lock.epoch > 1 || holder == NULL || !has_just_started(in, holder))
        return false;
    return judge_in_transition(holder) || holder->shown.status->state == PG_STOPPED ||
           holder->shown.status->state == PG_RUNNING;
}

bool judge_is_planned(const struct judge_input *in, const struct finding *f)
{
    if (same_text(f->code, "backup_missing")) /* the first backup is being taken */
        return f->in_grace && procedure_is_recent(in);
    if (same_text(f->code, "pending_restart"))
        return judge_procedure_interrupts(in);
    if (same_text(f->code, "no_majority")) /* the election of a Raft leader */
        return f->in_grace && forecast_awaits_raft_leader(in->forecast);
    if (!text_listed(effects, f->code))
        return false;
    if (same_text(f->code, "no_primary") && is_bootstrapping(in))
        return true;
    if (!f->in_grace) /* it is no ordinary transition, or has lasted too long for one */
        return false;
    if (judge_procedure_interrupts(in) || primary_moves(in))
        return true;
    return ANY_OF(in->forecast->members, in->forecast->members_nr, m, start_explains(in, m, f));
}
