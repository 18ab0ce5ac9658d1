#ifndef PGQUORUM_DECIDE_PRIVATE_H
#define PGQUORUM_DECIDE_PRIVATE_H

#include "pgquorum/agent/policy/eligibility.h"
#include "plan.h"
#include <stdio.h>

/* Shared by the files of the policy. A file calls only those above it here; decide.c is on top of them all. */

enum { SWITCHOVER_CATCHUP_MS = 5000 };
enum { FAILOVER_START_MS = 10000 }; /* a manual failover waits this long for the holder to open */
enum { CANDIDATE_ANSWER_MS = 1500 }; /* statuses come at least every second */
enum { CRASH_ANSWER_MS = 500 };      /* for a standby's position after a crash of the primary */

/* ---- detach.c ---- */

/* This standby must leave the former primary, and has not yet. */
bool detach_pending(const struct ha_view *v);
/* True: it does so now, and the plan is complete. No operation runs. */
bool decide_detach(const struct ha_view *v, struct ha_plan *plan);
/* The same for a running standby that has stayed on an old timeline, although the plan has it follow the new one. */
bool decide_detach_late(const struct ha_view *v, struct ha_plan *plan);

/* ---- view.c, view_facts.c ---- */

bool decide_left_alone(const struct ha_view *v);
uint64_t decide_own_lsn(const struct pg_facts *pg);
/* An operator has ordered a failover to this node, now, and answers for what it may lack. */
bool decide_failover_ordered(const struct ha_view *v);
/* 0, not known, is no other one. */
bool decide_other_timeline(uint32_t a, uint32_t b);

/* ---- eligibility.c ---- */

/* The text of OBSTACLE_FAILSAFE, with the command that overrides it. */
void eligibility_describe_failsafe(const struct ha_view *v, const char *name, char ret[REASON_LEN]);

/* ---- own_wal.c. True: the WAL is being read, or is damaged and the lock is released; the plan is complete. ---- */

/* This standby has won the election, and is about to take the lock. */
bool decide_wal_before_election(const struct ha_view *v, struct ha_plan *plan);
/* It holds the lock; its server may have restarted since the election. */
bool decide_wal_before_promotion(const struct ha_view *v, struct ha_plan *plan);
/* Its stopped primary is about to start. */
bool decide_wal_before_recovery(const struct ha_view *v, struct ha_plan *plan);
/* It has crashed as the primary, and another member leads. */
bool decide_wal_before_rejoin(const struct ha_view *v, struct ha_plan *plan);
/* True: the primary has lost WAL that was replayed here, and this member follows nobody until it is reinitialized. */
bool decide_wal_contradicted(const struct ha_view *v, struct ha_plan *plan);
/* Restarts have not repaired the damage. */
bool own_wal_incurable(const struct ha_view *v);
/* Another member leads, and replay stands still. True also if the standby restarts to fetch a damaged record again. */
bool decide_wal_repair(const struct ha_view *v, struct ha_plan *plan);
/* The greatest position that a running standby has had. */
uint64_t own_wal_known_lsn(const struct ha_view *v);
/* The end of a record that a running standby has replayed or read. */
uint64_t own_wal_readable_lsn(const struct ha_view *v);
/* ---- provenance.c ---- */

/* The cluster has gone on without this node's side. */
bool decide_replaced(const struct ha_view *v);
/* The data must be checked against the primary. A standby cluster has none. */
bool decide_in_doubt(const struct ha_view *v);

/* ---- salvage.c ---- */

/* The data is in doubt, or somebody else has started its server, and it has not been compared with the primary since. */
bool decide_awaits_comparison(const struct ha_view *v);
/* Overrides a plan that could destroy acknowledged commits which the primary lacks. */
void decide_salvage(const struct ha_view *v, struct ha_plan *plan);

/* ---- other_side.c ---- */

void decide_giving_way(const struct ha_view *v, struct ha_plan *plan);
/* Overrides a plan to lead while the other side refuses this node, or has not been called yet. */
void decide_other_side(const struct ha_view *v, struct ha_plan *plan);

/* ---- fork_gate.c ---- */

/* This standby must not stream from the holder. */
bool fork_gate_holds(const struct ha_view *v);
/* If it streams from the holder, it must not confirm commits. */
bool fork_gate_hides(const struct ha_view *v);
/* It runs, and is to be compared with the holder now. */
bool fork_gate_compares(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *holder);

/* ---- race.c ---- */

/* The lock is free and PostgreSQL runs: take it, or wait. */
void decide_race(const struct ha_view *v, struct ha_plan *plan);
/* The best standby for a planned hand-over, `only` of that name unless "", and in a due request's site. */
const struct ha_peer *decide_candidate(const struct ha_view *v, const char *only);
/* If the request has no candidate, one that streams and is only too far behind; else NULL. */
const struct ha_peer *decide_lagging_candidate(const struct ha_view *v);
/* The primary stops, or has stopped, for a request that names its successor. */
bool decide_has_named_successor(const struct ha_view *v);
/* Whether the holder may hand over to this member, once that has the last WAL. */
bool decide_may_succeed(const struct ha_view *v, const struct ha_peer *p);
/* Sets the reason for refusing the pending request, with the obstacle of each candidate. */
void decide_no_candidate(const struct ha_view *v, struct ha_plan *plan, const char *action);
/* Another member would win the election if this node released the lock. */
bool decide_failover_possible(const struct ha_view *v);

/* ---- yield_successor.c ---- */

/* The member that an operator's pending failover names, if it can take over; else NULL. */
const struct ha_peer *yield_requested(const struct ha_view *v);
/* S68. No session was let in since the earlier set of a stopped primary was noted. */
bool yield_start_unopened(const struct ha_view *v);
/* The member to yield to; NULL if this node is the last possible candidate. */
const struct ha_peer *yield_successor(const struct ha_view *v);
/* The lock was handed to this node without loss, and only members that lack some of that WAL could take it next. */
bool decide_release_loses_handover(const struct ha_view *v);

/* ---- repair_wait.c ---- */

/* True: a rewind or base backup waits for another standby, and the plan is complete. */
bool decide_repair_wait(const struct ha_view *v, struct ha_plan *plan);

/* ---- held_replay.c ---- */

/* True: this running standby resumes its paused replay, and the plan is complete. */
bool decide_held_replay(const struct ha_view *v, struct ha_plan *plan);

/* ---- replace_gate.c ---- */

struct replace_verdict {
    bool refused; /* the source is not clean, so this may be the last good copy of some rows */
    struct pg_keep keep;
};
/* `source` NULL: a backup, or not chosen yet. */
struct replace_verdict replace_gate(const struct ha_view *v, const struct ha_peer *source);
/* Plans HA_REWIND or HA_CLONE, without a reason yet. False: the gate refuses, and the plan is complete. */
bool decide_replace(const struct ha_view *v, struct ha_plan *plan, enum ha_role_action role,
                    const struct ha_peer *source);

/* ---- clone.c, auto_reinit.c, rejoin.c ---- */

/* The last base backup could not keep the old data, and the next one would have to. */
bool clone_needs_operator(const struct ha_view *v);
/* From a backup, where there is nobody to copy. */
void decide_restore(const struct ha_view *v, struct ha_plan *plan);
/* Copy the holder, or, as the leader of a standby cluster, the remote primary. */
void decide_clone(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *leader, bool may_replace);
/* True: this member repairs an interrupted rewind or missing WAL by itself, and the plan is complete. */
bool decide_auto_reinit(const struct ha_view *v, struct ha_plan *plan);
/* True: the standby does not open, its WAL may be the cause, and the plan is complete. */
bool decide_damaged_standby(const struct ha_view *v, struct ha_plan *plan);
/* PostgreSQL is, or is to become, a standby. */
void decide_standby_stopped(const struct ha_view *v, struct ha_plan *plan);
bool rejoin_may_compare(const struct ha_view *v, const struct ha_peer *from);
bool rejoin_may_replace_rewound(const struct ha_view *v);

/* ---- crash_election.c ---- */

/* Whether a replication client of this open primary, other than a member, may get WAL that the standbys lack. */
bool crash_consumer_may_be_ahead(const struct ha_view *v);
/* About how long the crashed primary needs to replay its own WAL. */
uint64_t crash_recovery_ms(const struct ha_view *v);
/* Than the crashed primary (S70). Its refused sessions do not count, because a start gives it new shared memory. */
bool crash_successor_is_less_fit(const struct ha_view *v, const struct ha_peer *p);
/* Releases the lock of a crashed primary for an election, or is about to. False: it recovers in place. */
bool decide_crash_election(const struct ha_view *v, struct ha_plan *plan);

/* ---- crash_handover.c, switchover.c ---- */

/* Hand the lock of a dead primary to a standby. False: only a local start keeps all of its WAL. */
bool decide_crash_handover(const struct ha_view *v, struct ha_plan *plan);
/* The same comparison and WAL tail after a shutdown, to which the settings about crashes do not apply. */
bool decide_shutdown_handover(const struct ha_view *v, struct ha_plan *plan);
/* A request is due on the running primary: stop it, wait for a candidate, or refuse. */
void decide_switchover(const struct ha_view *v, struct ha_plan *plan);
/* PostgreSQL was stopped for it. False: no candidate has caught up, and the request is cleared. */
bool decide_switchover_release(const struct ha_view *v, struct ha_plan *plan);

/* ---- bootstrap.c, standby.c ---- */

void decide_formation(const struct ha_view *v, struct ha_plan *plan);
/* Another member holds the lock, or it is being revoked. */
void decide_as_standby(const struct ha_view *v, struct ha_plan *plan);
bool standby_stays_down(const struct ha_view *v);
bool standby_asks_release(const struct ha_view *v, struct ha_plan *plan);
void decide_standby_running(const struct ha_view *v, struct ha_plan *plan);

/* ---- standby_cluster.c: the lock is ours, and the cluster follows another ---- */

void decide_as_standby_leader(const struct ha_view *v, struct ha_plan *plan);

/* ---- holder.c: the lock is ours ---- */

void decide_as_holder(const struct ha_view *v, struct ha_plan *plan);
/* Start it as soon as the lease, the watchdog and the synchronous set allow. */
void decide_start_primary(const struct ha_view *v, struct ha_plan *plan, enum reason code);
void decide_as_forgetful_holder(const struct ha_view *v, struct ha_plan *plan);
void decide_sealed_holder(const struct ha_view *v, struct ha_plan *plan);
void decide_keep_lease(const struct ha_view *v, struct ha_plan *plan);
bool decide_must_hand_over(const struct ha_view *v);
const char *decide_unfit_to_hold(const struct ha_view *v);

/* ---- transition.c ---- */

/* True: a transition has a use for this node's data directory, or for its lock, and the plan is complete. */
bool decide_transition(const struct ha_view *v, struct ha_plan *plan);

/* ---- hang.c ---- */

/* Amends a complete plan that leaves PostgreSQL as it is: kills a hung primary, or a server whose stop has stalled. */
void decide_hang(const struct ha_view *v, struct ha_plan *plan);

/* ---- yield.c, stop_handover.c ---- */

/* True: this node is yielding the lock, and the plan is complete. */
bool decide_yield(const struct ha_view *v, struct ha_plan *plan);
/* Amends a complete plan, and may put its release off. */
void decide_restore_set(const struct ha_view *v, struct ha_plan *plan);
/* True: the stopped primary's WAL is being passed on, and the plan is complete. */
bool decide_stop_handover(const struct ha_view *v, struct ha_plan *plan);
/* Ends a stopping agent, once its vote is no longer needed. False: the plan has no reason yet. */
bool decide_exit(const struct ha_view *v, struct ha_plan *plan);
/* Releases the lock at the end of the stopped primary's WAL. */
void decide_release_stopped(const struct ha_view *v, struct ha_plan *plan);

#endif
