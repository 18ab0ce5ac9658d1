/* Decides how a procedure gives way to another. One that the schedule has started is canceled, and starts again later.
 * A scrub or a proof can take days, so for a backup it is only suspended, whoever has started it:
 *
 *   running, at a long step ──► parked ──► running    a backup is due or requested; none is left
 *                                  └─────► canceled   anything but a backup has run meanwhile
 *
 * A scrub's job ends meanwhile, and keeps its place on the disk (jobs/scrub/place.h). A proof's job could only begin
 * again, so it goes on beside the backup, and the procedure takes its result later. */

#include "kind.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_procedures.h"

#include <assert.h>
#include <string.h>

bool procedure_is_long(const struct state_procedure *p)
{
    enum step_id at = procedure_at(p);

    return at == SCRUB_READ || at == SCRUB_CATCH_UP || at == PROOF_PROVE;
}

const struct state_procedure *procedure_suspended(const struct state_procedures *all)
{
    return FIRST_OF(all->list, all->nr, p, p->state == PROCEDURE_PARKED && procedure_is_long(p));
}

bool procedure_may_suspend(const struct state_procedure *p)
{
    return p != NULL && p->state == PROCEDURE_RUNNING && p->request[0] == '\0' && procedure_is_long(p);
}

bool procedure_yield(const struct state *s, const char *kind, struct state_procedure *ret)
{
    const struct state_procedure *p = state_running_procedure(&s->procedures);
    bool for_backup = same_text(kind, PROCEDURE_BACKUP);
    json_auto_t *arguments = NULL;

    if (for_backup && procedure_may_suspend(p)) {
        *ret = *p;
        ret->state = PROCEDURE_PARKED;
        return true;
    }
    if (p == NULL && !for_backup)
        p = procedure_suspended(&s->procedures);
    arguments = p != NULL ? json_from_text(p->arguments) : NULL;
    if (p == NULL || !backup_arguments_of(arguments).scheduled)
        return false;
    *ret = *p;
    ret->state = PROCEDURE_CANCELED;
    return true;
}

/* Returns a procedure other than a backup that has run since `p` was suspended, or NULL. It may have replaced the data
 * that `p` has found clean. */
static const struct state_procedure *intruder(const struct procedure_view *v, const struct state_procedure *p)
{
    EACH_OF(v->procedures->list, v->procedures->nr, other) {
        bool has_run = other->id > p->id || other->state == PROCEDURE_RUNNING ||
                       procedure_changed_us(other, v->wall_us) > p->changed_us;

        if (other != p && has_run && !same_text(other->kind, PROCEDURE_BACKUP))
            return other;
    }
    return NULL;
}

uint64_t procedure_beside(const struct procedure_view *v)
{
    const struct state_procedure *p = procedure_suspended(v->procedures);

    if (p == NULL || procedure_at(p) != PROOF_PROVE || intruder(v, p) != NULL || procedure_reserve_released(v))
        return 0;
    return p->id;
}

bool procedure_resume(const struct procedure_view *v, const struct state_procedure *p, struct state_procedure *ret)
{
    const struct state_procedure *other = intruder(v, p);
    json_auto_t *log = json_from_text(p->log != NULL ? p->log : "[]");

    assert(p == procedure_suspended(v->procedures) && state_running_procedure(v->procedures) == NULL);
    if (other != NULL)
        json_array_append_new(log, json_sprintf("Canceled: another procedure (%s) has run meanwhile", other->kind));
    *ret = *p;
    ret->state = other != NULL ? PROCEDURE_CANCELED : PROCEDURE_RUNNING;
    ret->arguments = strdup(p->arguments != NULL ? p->arguments : "{}");
    ret->data = strdup(p->data != NULL ? p->data : "{}");
    ret->log = json_dumps(log, JSON_COMPACT);
    if (ret->arguments != NULL && ret->data != NULL && ret->log != NULL)
        return true;
    state_procedure_close(ret);
    return false;
}
