/* Before a switchover stops the primary, the candidate's copies of logical slots catch up with what consumers had
 * confirmed when the request became due. decide_switchover() bounds the wait. */

#include "agent/agent_private.h"

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/slots.h"
#include "pgquorum/base/array.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/status.h"

#include <string.h>

static bool is_served(const struct slot_status *slot)
{
    return slot->logical && slot->condition != SLOT_FOREIGN && slot->condition != SLOT_NEW && slot->generation != 0;
}

static bool has_logical_slot(const struct slots_plan *plan)
{
    return ANY_OF(plan->slots, plan->slots_nr, slot, is_served(slot));
}

static void note_positions(struct agent *a)
{
    struct slots_handover *handover = &a->slots.handover;
    const struct slots_plan *plan = &a->slots.plan;

    handover->known = true;
    handover->nr = 0;
    for (const struct slot_status *slot = plan->slots; slot < plan->slots + plan->slots_nr; slot++) {
        struct slot_position *to = &handover->positions[handover->nr];

        if (!is_served(slot))
            continue;
        memcpy(to->name, slot->name, sizeof(to->name));
        to->lsn = slot->confirmed_lsn;
        to->generation = slot->generation;
        handover->nr++;
    }
    agent_touch(a); /* the decision about the switchover depends on these positions */
}

bool agent_run_slots_handover(struct agent *a)
{
    struct slots_handover *handover = &a->slots.handover;
    const struct ha_view *v = &a->view;

    if (!v->cluster.request_due || v->lock.phase != LOCK_HELD || !has_logical_slot(&a->slots.plan))
        return false;
    if (!v->lock.ours)
        return a->slots.heard_epoch == v->lock.epoch && a->slots.primary.state == PG_RUNNING;
    if (handover->request_id != v->request.id) {
        handover->request_id = v->request.id;
        handover->due_ms = v->now_ms;
        handover->known = false;
    } else if (!handover->known && a->slots.planned_ms >= handover->due_ms) {
        note_positions(a);
    }
    return false;
}

bool agent_slots_trailing(const struct agent *a, const struct member_status *st)
{
    const struct slots_handover *handover = &a->slots.handover;
    const struct pg_facts *pg = agent_facts(a);
    uint64_t request_id = dcs_state(a->cfg.dcs)->request.id;

    if (request_id == 0 || pg->query_failing || !has_logical_slot(&a->slots.plan))
        return false;
    if (handover->request_id != request_id || !handover->known)
        return true;
    return ANY_OF(handover->positions, handover->nr, goal, copy_trails(member_status_slot(st, goal->name), goal));
}
