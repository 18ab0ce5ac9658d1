/* Decides when the long work of a silent member is given up: a backup, a proof, a scrub or the copy of a restore. Hours
 * of work must survive a port that flaps, and two backups must never run at once (S41). Three rules share one deadline:
 *
 *   silent for   0 ───────────────────────────── 45 s ─────── 60 s
 *   the member     its job goes on                │ it ends the job by itself
 *   the others     its last status still counts                │ they give it up, and a successor may begin
 *
 * A failover ends the work sooner if that depends on the primary, because the leader lock says who the primary is. */

#include "kind.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_procedures.h"

#include <assert.h>
#include <sys/param.h>

enum { SILENCE_MS = 60000,
       LONG_ALONE_MS = 45000,
       SHORT_ALONE_MS = 10000, /* at any other step, where the others wait for FAILING_MS */
       MARGIN_MS = 5000 };     /* for a member to notice that it has lost the majority, and for its job to end */
static_assert(LONG_ALONE_MS + MARGIN_MS <= SILENCE_MS && SHORT_ALONE_MS + MARGIN_MS <= FAILING_MS, "S41");

/* A Raft leader before 0.8.0 would begin the next backup after FAILING_MS. */
static bool all_are_patient(const struct state *s)
{
    return s != NULL && state_all_run(s, "0.8.0");
}

static bool outlives_silence(const struct state *s, const struct state_procedure *p)
{
    enum step_id at = p != NULL ? procedure_at(p) : UNKNOWN_STEP;

    return (at == BACKUP_TAKE || at == PROOF_PROVE || at == SCRUB_READ || at == RESTORE_COPY) && all_are_patient(s);
}

uint64_t procedure_alone_ms(const struct state *s)
{
    return outlives_silence(s, state_running_procedure(&s->procedures)) ? LONG_ALONE_MS : SHORT_ALONE_MS;
}

void procedure_overlook_silence(struct procedure_view *v, const struct state_procedure *p)
{
    if (!outlives_silence(v->state, p))
        return;
    for (unsigned i = 0; i < v->members_nr + v->witnesses_nr; i++) {
        struct procedure_member *m = &v->members[i];

        if (m->last_status != NULL && m->silent_ms < SILENCE_MS)
            m->status = m->last_status;
    }
}

/* The record of the newest attempt at a backup, if that has ended without a result. Only its job can still run. */
static const struct state_procedure *abandoned_backup(const struct procedure_view *v)
{
    for (unsigned i = v->procedures->nr; i > 0; i--) {
        const struct state_procedure *p = &v->procedures->list[i - 1];
        json_auto_t *data = json_from_text(p->data);
        struct backup_data backup = backup_data_of(data);

        if (backup.attempts > 0)
            return backup.result == NULL ? p : NULL;
    }
    return NULL;
}

/* Whether the host that had this name ("" none) when `p` began was removed or replaced. Nobody hears it any more. */
static bool has_left(const struct procedure_view *v, const struct state_procedure *p, const char *name)
{
    const struct state_member *m = state_find_member(v->state, name);

    return name[0] != '\0' && (procedure_find(v, name) == NULL || (m != NULL && state_admission(m->node_id) > p->id));
}

static bool runner_may_have_left(const struct procedure_view *v, const struct state_procedure *p)
{
    json_auto_t *data = json_from_text(p->data);
    struct backup_data backup = backup_data_of(data);

    return has_left(v, p, backup.primary) || has_left(v, p, backup.standby);
}

/* A member that this node has not heard for long may have followed an earlier Raft leader until its last moment. */
static bool may_run_job(const struct procedure_view *v, const struct procedure_member *m)
{
    if (m->status == NULL)
        return MIN(m->silent_ms, v->term_age_ms) < SILENCE_MS;
    return m->status->procedure_version != v->version || procedure_job_runs(m->status);
}

static bool jobs_ended(struct procedure_call *c, uint64_t limit_ms)
{
    const struct procedure_view *v = c->view;
    const struct procedure_member *m = FIRST_OF(v->members, v->members_nr + v->witnesses_nr, one, may_run_job(v, one));

    return m == NULL || c->waited_ms >= limit_ms || procedure_wait(c, m, "an earlier job may still run there");
}

bool procedure_abandoned_backup_ended(struct procedure_call *c)
{
    const struct state_procedure *p = abandoned_backup(c->view);

    if (p == NULL || !all_are_patient(c->view->state))
        return true;
    if (c->waited_ms < SILENCE_MS && runner_may_have_left(c->view, p))
        return procedure_wait(c, NULL, "an earlier backup may still run on a host that was removed");
    return jobs_ended(c, SILENCE_MS);
}

bool procedure_earlier_jobs_ended(struct procedure_call *c)
{
    return procedure_abandoned_backup_ended(c) && jobs_ended(c, FAILING_MS);
}
