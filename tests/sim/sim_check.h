#ifndef PGQUORUM_TESTS_SIM_CHECK_H
#define PGQUORUM_TESTS_SIM_CHECK_H

#include "pgquorum/agent/postgres.h"
#include "pgquorum/raft/state.h"

#include <stdbool.h>
#include <stdint.h>

/* The invariants, each cited by its id in the safety plan. They look at every step from outside, with the
 * world's clock, and end a run at the first violation. */

struct sim;
struct sim_node;
struct sim_check;

struct sim_check *sim_check_new(void);
void sim_check_free(struct sim_check *c);
/* After each step: what concerns all nodes at one instant. */
void sim_check_step(struct sim *s);
/* After the agent of a node ran: what it applied, promised and leads. */
void sim_check_node(struct sim_node *n);
/* The agent ordered this of its PostgreSQL. */
void sim_check_order(struct sim_node *n, const struct pg_order *order);
/* The node says that it cannot go on, or could not start. */
void sim_check_fatal(struct sim_node *n, int err, const char *errmsg);
/* Its process is gone: what it knew in memory is, too. */
void sim_check_stopped(struct sim_node *n);
/* A fault lasts so long: between two nodes, on one (other NULL), or on all (both NULL). */
void sim_check_trouble(struct sim *s, const struct sim_node *n, const struct sim_node *other, uint64_t ms);
/* No such fault has lasted beyond that time, on either node or between them. */
bool sim_check_calm_since(const struct sim_node *a, const struct sim_node *b, uint64_t ms);
/* A change of the configuration, made from one version, was accepted as another. */
void sim_check_configured(struct sim *s, uint64_t version, uint64_t from);
/* Its Raft directory is empty now, or an older image of itself: still the same node then, which the others must refuse. */
void sim_check_wiped(struct sim_node *n, bool empty);
/* The cluster goes on with this node alone, from this state (docs/runbooks/recovery.md): what only the others knew is void, and they
 * are outside until their Raft directories are new. */
void sim_check_recovered(struct sim_node *survivor, const struct state *state);
/* The same by a takeover. The others are the old side until they rejoin, and may be open until they have contact. */
void sim_check_taken_over(struct sim_node *survivor, const struct state *state);
bool sim_check_old_side(const struct sim_node *n);
bool sim_check_outside(const struct sim_node *n);
/* It is in the newest membership that anybody has applied; and a voter there. */
bool sim_check_member(const struct sim_node *n);
bool sim_check_votes(const struct sim_node *n);
bool sim_check_majority_without(const struct sim_node *n); /* the other voters are one */
/* Every member has its Raft directory. */
bool sim_check_intact(const struct sim *s);
/* At the end, with everything healed: nothing committed is missing anywhere (S15). */
void sim_check_audit(struct sim *s);

/* The newest lock record that any node has applied. */
const char *sim_check_holder(const struct sim *s);
uint64_t sim_check_epoch(const struct sim *s);
uint64_t sim_check_index(const struct sim *s); /* greatest log index that anybody has applied */
bool sim_check_ordered(const struct sim *s);   /* an order for a switchover or failover is pending */
bool sim_check_sealed(const struct sim *s);
/* Its server runs on although agent and guard were killed: only its standbys keep it from acknowledging commits. */
bool sim_check_unfenced(const struct sim_node *n);
bool sim_check_synchronous(const struct sim *s);
/* False for a primary that had lost the lock before the mode was turned on. */
bool sim_check_synchronous_in(const struct sim *s, uint64_t epoch);
const struct state_sync *sim_check_set(const struct sim *s); /* the newest synchronous set */
bool sim_check_paused(const struct sim *s);
/* Of the true state at that log index, with the lowest bit set; 0: no node was seen there. */
uint64_t sim_check_digest(const struct sim *s, uint64_t index);

#endif
