#ifndef PGQUORUM_TESTS_SIM_MEMBERS_H
#define PGQUORUM_TESTS_SIM_MEMBERS_H

#include "sim.h"

/* Who belongs to a simulated cluster: questions, and what operators do about it. */

/* As the Raft leader applied it; NULL: nobody leads. */
const struct engine_configuration *sim_membership(struct sim *s);
unsigned sim_voters(struct sim *s);
bool sim_is_server(struct sim *s, uint64_t id);
/* Healthy, and everybody who wants a vote has one. */
bool sim_complete(struct sim *s);
/* A leader is neither replaced nor does it lose its vote before it has handed over. */
bool sim_must_hand_over(struct sim *s);

/* For a grown cluster: `init` on the first node now, `join` on each other one a little later. */
void sim_set_up(struct sim_node *n);
/* One more host, whose file names all that are there; theirs do not name it. */
struct sim_node *sim_add_node(struct sim *s, bool voter);
/* Its file names the present addresses of the others. */
void sim_tell_addresses(struct sim_node *n);
/* What its file says from its next start on. */
void sim_set_role(struct sim_node *n, enum member_role role);
/* Without power afterwards, and with another disk for the Raft directory; for the data, too, if wanted. */
void sim_new_disk(struct sim_node *n, bool data);
/* Through the primary, which lets a synchronous standby go first; false: there is none, or it takes nothing now. */
bool sim_remove(struct sim *s, const char *name);
bool sim_propose_removal(struct sim_node *through, const char *name); /* no time passes */
bool sim_replace(struct sim *s, const char *old_name, const char *new_name);
/* `pgquorum recover` on a node without power: all others are gone for good, and are to be switched off. False: its
 * Raft directory holds no cluster. */
bool sim_recover(struct sim_node *n);
/* The same while the others are still there: they are stopped first, and join again after `pgquorum raft reseed`. */
void sim_recover_and_reseed(struct sim_node *survivor);
/* What its running agent does when `pgquorum takeover` has chosen it. */
void sim_take_over(struct sim_node *n);
/* An operator's round: whoever was removed gets an empty Raft directory, to join again. */
void sim_mind_members(struct sim *s);

#endif
