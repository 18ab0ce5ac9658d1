#include "sim_reboot.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "sim_fault.h"

enum {
    SHUTDOWN_MS = 1500, /* longer than the cluster takes to end a turn and give the next */
    AWAY_MS = 4000
};

json_t *sim_reboot_arguments(struct sim_node *n)
{
    return reboot_arguments_json((struct reboot_arguments){.member = n->name});
}

void sim_reboot_applied(struct sim *s, const struct state *state)
{
    const struct state_procedure *p = procedure_newest(&state->procedures, PROCEDURE_REBOOT, false);
    struct sim_reboot *r = &s->reboot;

    if (p == NULL)
        return;
    if (r->told != NULL && p->id != r->id)
        sim_fail(s, "S77: another turn begins during that of %s", r->told->name);
    if (r->told != NULL && p->state == PROCEDURE_SUCCEEDED && r->told->lives == r->life)
        sim_fail(s, "S77: the turn of %s has ended before its reboot", r->told->name);
    if (p->state > PROCEDURE_PARKED)
        r->told = NULL;
    if (p->state != PROCEDURE_PARKED || p->id == r->id)
        return;
    /* In a plan, an operator's switchover may have overtaken the record. */
    if (same_text(state->lock.holder, p->member) && state->lock.phase == LOCK_HELD && !sim_agenda_planned(s))
        sim_fail(s, "S77: %s is told to reboot while it leads", p->member);
    r->id = p->id;
    r->told = sim_node_named(s, p->member);
    r->life = r->told->lives;
    r->due_ms = s->world.now_ms + SHUTDOWN_MS;
}

void sim_reboot_step(struct sim *s)
{
    struct sim_item stop = {.fault = SIM_FAULT_STOP_AGENT, .ms = AWAY_MS};
    struct sim_reboot *r = &s->reboot;

    if (r->told == NULL || r->due_ms == 0 || s->world.now_ms < r->due_ms)
        return;
    r->due_ms = 0;
    stop.target = r->told->index;
    r->done += sim_fault_apply(s, &stop);
}
