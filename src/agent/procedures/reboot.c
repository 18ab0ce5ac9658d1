/* A host's turn to reboot (S77). `pgquorum reboot` starts it, and reboots the host once it is parked.
 *
 *   "" ──► prepare ──► reboot (parked) ──► succeeded, when the host is back and any member may stop again
 *
 * Only one procedure of a kind is open, so one host has the turn. A parked one holds up no backup. */

#include "kind.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/json_struct.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_procedures.h"

#include <string.h>

const struct state_procedure *reboot_turn(const struct state_procedures *all)
{
    const struct state_procedure *p = procedure_newest(all, PROCEDURE_REBOOT, false);

    return p != NULL && p->state <= PROCEDURE_PARKED ? p : NULL;
}

const struct state_procedure *any_reboot_turn(const struct state_procedures *all)
{
    const struct state_procedure *running = state_running_procedure(all);

    return running != NULL && procedure_at(running) == WINDOW_REBOOT ? running : reboot_turn(all);
}

const char *reboot_refusal(const struct state *s, json_t *arguments)
{
    if (!json_struct_fit(reboot_arguments_keys(), 1, arguments) ||
        state_find_member(s, reboot_arguments_of(arguments).member) == NULL)
        return "expected {\"member\": NAME, \"force\": BOOLEAN}, with the name of a member";
    return NULL;
}

/* A host is back once both its agent and its PostgreSQL, if it has one, are new processes. Either alone may restart
 * before the host goes down. */
bool reboot_is_back(const struct member_status *s, uint64_t agent_us, uint64_t server_us)
{
    return s != NULL && s->agent_started_us != agent_us && (server_us == 0 || s->postmaster_start_us != server_us);
}

static bool is_back(const struct state_procedure *p, const struct member_status *s)
{
    json_auto_t *data = json_from_text(p->data);

    return reboot_is_back(s, reboot_data_of(data).agent_started_us, common_data_of(data).started);
}

/* Ends the turn of a host that is back or was removed. Any change of a record makes the jobs of the running procedure
 * begin again, so the turn ends only beside the kinds that lose little by that. */
bool reboot_over(const struct procedure_view *v, struct state_procedure *ret)
{
    static const char *const repeatable[] = {PROCEDURE_BACKUP, PROCEDURE_BACKUP_VERIFY, PROCEDURE_SCRUB, NULL};
    const struct state_procedure *p = reboot_turn(v->procedures), *running = state_running_procedure(v->procedures);
    const struct procedure_member *m = p != NULL ? procedure_find(v, p->member) : NULL;

    if (p == NULL || (running != NULL && !text_listed(repeatable, running->kind)) ||
        (m != NULL && (v->stop == STOP_NOT_NOW || !is_back(p, m->status))))
        return false;
    *ret = *p;
    ret->state = m != NULL ? PROCEDURE_SUCCEEDED : PROCEDURE_CANCELED;
    ret->arguments = strdup(p->arguments);
    ret->data = NULL;
    ret->log = strdup(m != NULL ? "[\"The host is back\"]" : "[\"Canceled: the member was removed\"]");
    return true;
}

bool reboot_is_allowed(const struct procedure_view *v, bool accepts_outage)
{
    return v->stop == STOP_SAFE || (v->stop == STOP_NEVER_SAFE && accepts_outage);
}

bool reboot_has_standby(const struct procedure_call *c)
{
    return ANY_OF(c->view->members, c->view->members_nr, m, !m->leader && m->may_lead && !m->standby_site);
}

/* Returns true, or waits. */
static bool may_go(struct procedure_call *c)
{
    const struct member_status *s = c->turn.status;

    if (!reboot_is_allowed(c->view, c->given.reboot.force))
        return procedure_wait(c, NULL, "it cannot spare a member now; see `pgquorum health may-stop`");
    if (s == NULL || s->procedure_version != c->view->version)
        return procedure_wait(c, &c->turn, "it has not seen its turn");
    return procedure_settled(c);
}

static void prepare(struct procedure_call *c)
{
    const struct procedure_member *m = &c->turn;
    bool standby = reboot_has_standby(c);
    bool failed = m->leader && m->status != NULL && m->status->procedure_error[0] != '\0';

    if (!(failed && standby) && !may_go(c))
        return;
    if (m->leader && standby) {
        c->failing = !c->view->successor;
        procedure_hand_over(c, c->view->successor ? "" : NULL, "no standby has taken over from it");
    } else {
        INVARIANT(c, !m->leader || c->given.reboot.force);
        procedure_say(c, "The leader is %s", c->view->state->lock.holder);
        procedure_note_server(c, m->status);
        c->reboot.agent_started_us = m->status->agent_started_us;
        c->step->record.state = PROCEDURE_PARKED;
        procedure_go(c, REBOOT_AWAY, m->name);
    }
}

void reboot_next(struct procedure_call *c)
{
    if (procedure_canceled(c))
        return;
    if (c->at == REBOOT_PREPARE) {
        prepare(c);
        return;
    }
    procedure_say(c, "Member %s has the turn to reboot", c->given.reboot.member);
    procedure_go(c, REBOOT_PREPARE, c->given.reboot.member);
}
