/* The last part of the maintenance window's rolling restart: each member whose agent runs with a replaced library runs
 * `pgquorum restart-agent`, one at a time and the leader last. PostgreSQL keeps running.
 *
 * That command refuses where it would stop PostgreSQL, for example without a supervisor. The others still get their
 * turns then, and the procedure fails at its end, so that it is not repeated before the next window. */

#include "kind.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/state.h"

/* An agent that restarts is a missing voter, so all others must be there (S78). Returns true, or waits. */
static bool all_at_rest(struct procedure_call *c)
{
    if (c->view->stop == STOP_NOT_NOW)
        return procedure_wait(c, NULL, "it cannot spare a member now; see `pgquorum health may-stop`");
    return procedure_settled(c);
}

void agent_restart_give_turn(struct procedure_call *c, const struct procedure_member *m)
{
    if (!all_at_rest(c))
        return;
    c->restart.agent_started_us = m->status->agent_started_us;
    if (c->restart.agents == NULL)
        c->restart.agents = procedure_own(c, json_array());
    json_array_append_new(c->restart.agents, json_string(m->name));
    restart_begin_step(c, RESTART_AGENT, "restarting the agent of", m);
}

void agent_restart_await(struct procedure_call *c)
{
    const struct member_status *s = c->turn.status;

    if (s == NULL) {
        c->failing = true;
        procedure_wait(c, &c->turn, "it does not answer");
    } else if (s->agent_started_us != c->restart.agent_started_us) {
        c->window.cause = "an updated library";
        window_note_patched(c, "restarted its agent");
        procedure_say(c, "Success: restart of the agent on member %s", c->turn.name);
        procedure_go(c, FIRST_STEP, "");
    } else if (s->procedure_error[0] != '\0') {
        procedure_say(c, "The agent of member %s was not restarted; its log says why", c->turn.name);
        c->restart.agent_refused = true;
        procedure_go(c, FIRST_STEP, "");
    } else if (procedure_stopping(c) || window_has_closed(c)) {
        procedure_go(c, FIRST_STEP, "");
    } else if (all_at_rest(c)) {
        c->step->task = TASK_RESTART_AGENT;
        procedure_wait(c, &c->turn, "its agent has not restarted");
    }
}
