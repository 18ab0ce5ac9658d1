#ifndef PGQUORUM_TESTS_SIM_SITES_H
#define PGQUORUM_TESTS_SIM_SITES_H

#include "sim.h"

/* Sites. A set of nodes is a bit for each, such as setup.east. */

/* A letter for each node: e, w or n for its site, and a capital for a witness there; - is a witness without a site, and
 * . a database without one. "eeww-" is 2 + 2 + 1. */
void sim_setup_sites(struct sim_setup *setup, const char *layout, enum site_mode mode);
const char *sim_site_name(const struct sim_setup *setup, unsigned node); /* "" none */
unsigned sim_site_nodes(const struct sim_setup *setup, unsigned node);   /* without a site, the node alone */
unsigned sim_site_latency_ms(const struct sim_setup *setup, unsigned from, unsigned to);
/* Its role may ask for a vote, but it is to have none where the primary is now. */
bool sim_vote_withheld(const struct sim_node *n);

/* These last for so long, or with 0 until sim_agenda_heal(). */
void sim_lose_site(struct sim *s, unsigned nodes, uint64_t ms);
/* Between these two sets only; ~nodes as the second isolates the first. */
void sim_cut_link(struct sim *s, unsigned nodes, unsigned others, uint64_t ms);

/* S81, for a grant that no manual failover or restore has asked for. */
void sim_sites_granted(struct sim *s, const struct state *state, const struct dynconf *dynconf, const char *former);

#endif
