/* A member's turn for a restart of its own: a scheduled one, or one that loads copies of logical slots. The member
 * starts the procedure, and decides about the restart as it would without one. */

#include "kind.h"

struct state_procedure single_restart_record(const struct member_status *status)
{
    struct state_procedure p = {.kind = PROCEDURE_SINGLE_RESTART, .step = "restart"};
    json_t *data = json_object();

    memcpy(p.author, status->name, NAME_LEN);
    memcpy(p.member, status->name, NAME_LEN);
    procedure_note_server(data, status);
    p.data = json_dumps(data, JSON_COMPACT);
    json_decref(data);
    return p;
}

void single_restart_next(struct procedure_call *c)
{
    const struct member_status *s = c->turn.status;

    if (c->view->pause || c->record->request[0] != '\0') {
        procedure_end(c, PROCEDURE_CANCELED, c->turn.name);
    } else if (s == NULL || s->state != PG_RUNNING || procedure_restarted(c, s)) {
        if (procedure_ready(c, &c->turn, procedure_flag(c->data, "streaming") ? NEED_STREAMING : NEED_SERVER))
            procedure_end(c, PROCEDURE_SUCCEEDED, c->turn.name);
    } else if (procedure_settled(c)) {
        c->step->task = TASK_OWN_RESTART;
        c->failing = true; /* it may no longer want to */
        procedure_wait(c, &c->turn, "it has not used its turn to restart");
    }
}
