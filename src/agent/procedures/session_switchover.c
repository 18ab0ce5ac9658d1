/* Replaces a primary that has lost shared memory or files, and so refuses every new session (S72).
 *
 * It is an ordinary switchover, which loses nothing and needs no session. The record limits the whole cluster to one
 * attempt in an hour, whatever becomes of it. */

#include "kind.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/raft/state.h"

#include <stdio.h>

enum { REST_S = 3600 };

static bool allowed(const struct procedure_view *v)
{
    return v->dynconf->session_switchover && !v->pause;
}

bool session_switchover_due(const struct procedure_view *v, struct state_procedure *ret)
{
    const struct procedure_member *primary = procedure_primary(v);
    const struct state_procedure *last = procedure_newest(v->procedures, PROCEDURE_SESSION_SWITCHOVER, false);

    if (!allowed(v) || primary == NULL || primary->status->session != SESSION_LOST || v->session_successor == NULL)
        return false;
    if (v->request_due || procedure_conflict(v->state, PROCEDURE_SESSION_SWITCHOVER, NO_REQUEST, true) != NULL)
        return false;
    if (last != NULL && v->wall_us < procedure_changed_us(last, v->wall_us) + REST_S * UINT64_C(1000000))
        return false;
    *ret = (struct state_procedure){.kind = PROCEDURE_SESSION_SWITCHOVER, .author = "schedule"};
    snprintf(ret->step, sizeof(ret->step), "%s", step_name(RESTART_SWITCHOVER));
    snprintf(ret->member, sizeof(ret->member), "%s", primary->name);
    return true;
}

static bool may_replace(const struct procedure_call *c)
{
    const struct procedure_member *successor = procedure_find(c->view, c->view->session_successor);

    return allowed(c->view) && c->turn.leader && c->turn.status->session == SESSION_LOST && successor != NULL &&
           successor->status->session == SESSION_WORKS;
}

void session_switchover_next(struct procedure_call *c)
{
    const struct procedure_member *primary = procedure_primary(c->view);
    const char *name = c->turn.name;

    if (primary != NULL && !c->turn.leader) {
        procedure_say(c, "Switched over to %s, because %s refused every new session", primary->name, name);
        procedure_end(c, PROCEDURE_SUCCEEDED, name);
    } else if (!allowed(c->view) || c->request != NO_REQUEST) {
        procedure_end(c, PROCEDURE_CANCELED, name);
    } else if (primary == NULL || c->view->request_due) {
        procedure_wait(c, &c->turn, "no member has taken over from it");
    } else if (!procedure_settled(c)) {
        return; /* the primary's error may still be that of an earlier procedure */
    } else if (primary->status->session != SESSION_LOST && primary->status->procedure_error[0] == '\0') {
        procedure_say(c, "Canceled: %s has restarted, or no longer lacks shared memory or files", name);
        procedure_end(c, PROCEDURE_CANCELED, name);
    } else {
        c->failing = true;
        procedure_hand_over(c, c->view->session_successor, "no standby that accepts sessions takes over from it");
    }
    INVARIANT(c, c->step->task == TASK_NONE || may_replace(c));
}
