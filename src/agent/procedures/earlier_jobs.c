/* Waits until the jobs of earlier attempts have ended, so that two backups never run at once (S41). A silent member
 * ends its job by the deadline of silence.c, so the wait needs no answer from it. */

#include "kind.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_procedures.h"

#include <sys/param.h>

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

    if (p == NULL)
        return true;
    if (c->waited_ms < SILENCE_MS && runner_may_have_left(c->view, p))
        return procedure_wait(c, NULL, "an earlier backup may still run on a host that was removed");
    return jobs_ended(c, SILENCE_MS);
}

bool procedure_earlier_jobs_ended(struct procedure_call *c)
{
    return procedure_abandoned_backup_ended(c) && jobs_ended(c, FAILING_MS);
}
