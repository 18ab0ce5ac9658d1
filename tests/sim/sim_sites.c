#include "sim_sites.h"

#include "sim_fault.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/raft/sites.h"

#include <ctype.h>
#include <string.h>

void sim_setup_sites(struct sim_setup *setup, const char *layout, enum site_mode mode)
{
    setup->nodes = (unsigned)strlen(layout);
    setup->site_mode = mode;
    setup->east = setup->west = setup->north = setup->witnesses = 0;
    for (unsigned i = 0; i < setup->nodes; i++) {
        int site = tolower((unsigned char)layout[i]);

        setup->east |= (unsigned)(site == 'e') << i;
        setup->west |= (unsigned)(site == 'w') << i;
        setup->north |= (unsigned)(site == 'n') << i;
        setup->witnesses |= (unsigned)(site == '-' || site != layout[i]) << i;
    }
}

unsigned sim_site_nodes(const struct sim_setup *setup, unsigned node)
{
    unsigned bit = 1u << node;

    return setup->east & bit ? setup->east : setup->west & bit ? setup->west : setup->north & bit ? setup->north : bit;
}

const char *sim_site_name(const struct sim_setup *setup, unsigned node)
{
    unsigned bit = 1u << node;

    return setup->east & bit ? "east" : setup->west & bit ? "west" : setup->north & bit ? "north" : "";
}

unsigned sim_site_latency_ms(const struct sim_setup *setup, unsigned from, unsigned to)
{
    return sim_site_nodes(setup, from) != sim_site_nodes(setup, to) ? setup->site_ms : 0;
}

bool sim_vote_withheld(const struct sim_node *n)
{
    struct votes votes = dcs_votes(n->dcs);

    return votes_withheld(&votes, dcs_identity(n->dcs)->id);
}

void sim_lose_site(struct sim *s, unsigned nodes, uint64_t ms)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (nodes >> i & 1)
            sim_fault_apply(s, &(struct sim_item){.fault = SIM_FAULT_POWER, .target = i, .ms = ms});
    }
}

void sim_cut_link(struct sim *s, unsigned nodes, unsigned others, uint64_t ms)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        for (unsigned k = 0; k < s->nodes_nr; k++) {
            if ((nodes >> i & 1) && (others >> k & 1))
                sim_fault_apply(s, &(struct sim_item){.fault = SIM_FAULT_CUT, .target = i, .second = k, .ms = ms});
        }
    }
}

void sim_sites_granted(struct sim *s, const struct state *state, const struct dynconf *dynconf, const char *former)
{
    const struct state_procedure *move = procedure_newest(&state->procedures, PROCEDURE_SITE_SWITCHOVER, false);
    const char *holder = state->lock.holder;

    if (sites_mode(dynconf) != SITES_STANDBY || (move != NULL && move->state != PROCEDURE_SUCCEEDED) ||
        state_sync_has(state, holder))
        return;
    if (sites_differ(site_of(state, holder), site_of(state, former)))
        sim_fail(s, "S81: %s in a standby site has taken over from %s, and nobody ordered it", holder, former);
}
