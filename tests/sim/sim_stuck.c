#include "sim_stuck.h"

#include "sim_check.h"

#include <inttypes.h>

struct sim_node *sim_next_holder(struct sim *s, uint64_t limit_ms)
{
    uint64_t epoch = sim_check_epoch(s);
    uint64_t end_ms = s->world.now_ms + limit_ms;

    while (sim_check_epoch(s) == epoch) {
        if (!sim_step(s, end_ms))
            return NULL;
    }
    return sim_node_named(s, sim_check_holder(s));
}

static void misbehave(struct sim_node *n, enum sim_pg_fault fault)
{
    sim_note(n->sim, n, "FAULT %s for good", sim_pg_fault_name(fault));
    sim_pg_fault(&n->pg, fault, UINT32_MAX);
    if (fault == SIM_PG_NEVER_OPENS)
        sim_pg_fault(&n->pg, SIM_PG_BACKEND_CRASH, 0);
}

void sim_stuck_check(struct sim *s, uint64_t recovery_ms, unsigned dispensable)
{
    static const enum sim_pg_fault faults[] = {SIM_PG_NEVER_OPENS, SIM_PG_QUERY_FAILS, SIM_PG_REPLAY_STALLS,
                                               SIM_PG_PROMOTE_HANGS, SIM_PG_FREEZE_ALL};
    enum sim_pg_fault fault = faults[sim_draw(s, SIM_STREAM_FAULT, sizeof(faults) / sizeof(faults[0]))];
    bool before_election = sim_draw(s, SIM_STREAM_FAULT, 3) == 0;
    struct sim_node *primary = sim_primary(s);
    struct sim_node *victim = sim_candidate(s);
    uint64_t bound_ms = recovery_ms + agent_dynconf(primary->agent)->promotion_timeout_ms;
    uint64_t end_ms = s->world.now_ms + bound_ms;

    if (victim == NULL || !sim_check_majority_without(primary))
        return;
    sim_power_off(primary);
    for (unsigned i = 0; fault == SIM_PG_QUERY_FAILS && i < s->nodes_nr; i++)
        sim_pg_fault(&s->nodes[i].pg, SIM_PG_NO_SQL, UINT32_MAX); /* the others still have their files */
    if (!before_election)
        victim = sim_next_holder(s, recovery_ms);
    if (victim == NULL)
        return;
    misbehave(victim, fault);
    if (!sim_until(s, end_ms - s->world.now_ms, sim_writable) && (dispensable >> victim->index & 1))
        sim_fail(s, "L10: no writable primary %" PRIu64 " ms after the loss of %s; %s (%s): %s", bound_ms,
                 primary->name, victim->name, sim_pg_fault_name(fault),
                 victim->agent_up ? agent_reason(victim->agent) : "no agent");
}
