#include "sim_second_copy.h"

#include "sim.h"
#include "sim_check.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/sites.h"

static bool is_counted(const struct sim_node *n, const struct sim_node *primary, const struct state *state)
{
    bool in_standby_site = n->sim->setup.site_mode == SITES_STANDBY &&
                           sites_differ(site_of(state, n->name), site_of(state, primary->name));
    bool is_keeper = state->transition.upgrading && same_text(state->transition.keeper, n->name);

    return n != primary && n->sim->second_copy.was_in_set[n->index] && !in_standby_site && !is_keeper;
}

/* Also until its agent has seen the end of the delay. */
static bool is_delayed(const struct sim_node *n)
{
    return n->pg.replay_delayed || n->pg.facts.replay_delayed;
}

/* By what this member knows, if `primary` leads. */
static bool rule_applies(const struct sim_node *knower, const struct sim_node *primary)
{
    const struct dynconf *dynconf = agent_dynconf(knower->agent);
    const struct sim *s = knower->sim;
    unsigned others = 0;

    EACH_OF(s->nodes, s->nodes_nr, n) {
        others += is_counted(n, primary, dcs_state(knower->dcs));
    }
    return others >= 2 && dynconf->sync_mode != SYNC_OFF &&
           json_given(dynconf->document, "synchronous_mode_strict") == NULL;
}

void sim_second_copy_step(struct sim *s)
{
    struct sim_second_copy *judge = &s->second_copy;
    const struct sim_node *holder = sim_node_named(s, sim_check_holder(s));
    const struct state *state = holder != NULL && holder->agent_up ? dcs_state(holder->dcs) : NULL;

    if (state == NULL || state->index != sim_check_index(s))
        return;
    for (const struct sim_node *n = s->nodes; state->index != judge->index && n < s->nodes + s->nodes_nr; n++) {
        const struct state_member *record = state_find_member(state, n->name);

        if (record == NULL || record->role == MEMBER_WITNESS || n->config.tags.nosync || is_delayed(n))
            judge->was_in_set[n->index] = false;
        else if (state->safe_defaults && state_sync_has(state, n->name) && holder->pg.open)
            judge->was_in_set[n->index] = true;
    }
    judge->index = state->index;
    if (judge->is_in_force && agent_is_leader(holder->agent) && !rule_applies(holder, holder))
        judge->is_in_force = false;
}

void sim_second_copy_acknowledged(const struct sim_node *primary)
{
    struct sim *s = primary->sim;
    struct sim_second_copy *judge = &s->second_copy;
    const struct state *state = primary->agent_up ? dcs_state(primary->dcs) : NULL;

    if (state == NULL || !agent_is_leader(primary->agent) || !rule_applies(primary, primary))
        return;
    if (judge->generation != state->cluster.generation || judge->switched != state->transition.switched)
        judge->is_in_force = false;
    if (judge->is_in_force && primary->pg.sync.need == 0)
        sim_fail(s, "S280: %s commits alone, although two other members can be synchronous", primary->name);
    if (primary->pg.sync.need > 0 && state->sync.standbys_nr > 0) {
        judge->is_in_force = true;
        judge->generation = state->cluster.generation;
        judge->switched = state->transition.switched;
    }
}
