#ifndef PGQUORUM_AGENT_OBSERVE_H
#define PGQUORUM_AGENT_OBSERVE_H

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/policy/archive_use.h"
#include "pgquorum/agent/policy/view.h"
#include "wal_age.h"

/* The agent's memory between decisions. Views and events advance it, and nothing else does. */

struct agent_memory {
    struct guard_state guard;
    struct switchover switchover;
    struct other_side other_side;
    struct hang hang;
    struct crash_handover crash;
    struct stop_handover handover;
    struct stop_senders senders;
    struct archive_use archive;
    struct rejoin rejoin;
    struct fork_gate fork_gate;
    struct own_wal own_wal;
    struct wal_speed speed;
    struct salvage salvage;
    struct hand_start hand_start;
    struct auto_reinit reinit;
    struct repair_wait repair;
    struct survivor_wal survivor;
    struct yield yield;
    struct outcomes outcomes;
    uint64_t ready_ms, no_quorum_ms, busy_ms;

    uint64_t lock_epoch, lock_rules; /* as last seen; the rules are the version of the dynamic configuration */
    uint64_t leaderless_ms, free_since_ms, resumed_ms;
    bool lock_paused;                    /* as last seen */
    uint64_t fresh_at_free[MEMBERS_MAX]; /* node IDs */
    unsigned fresh_at_free_nr;
    unsigned answers_nr; /* the most final positions that were known at once since the lock became free */
    uint64_t answered_ms;
    uint64_t holder_lsn, holder_lsn_epoch;
    uint64_t holder_system_id;                    /* of the cluster when that was heard */
    uint32_t holder_timeline;                     /* on which it was seen to lead in that epoch; 0: it was not */
    uint64_t lag_reference_lsn, lag_reference_ms; /* holder_lsn at the last reading of our position, and its time */
    enum commit_wait commit_wait;                 /* as in struct ha_sync */
    struct wal_age wal_age;
};

/* Advances the memory by a view that was just gathered, and completes that view with it. */
void agent_observe(struct agent *a, struct ha_view *v);
/* Passes an event to every state machine. */
void agent_note(struct agent *a, struct ha_event e);
/* PostgreSQL came up after its start had been given up. */
void agent_note_late_start(struct agent *a);
/* The configuration has changed, or a base backup was requested: the cause of a failure may be gone. */
void agent_note_operator(struct agent *a);
bool agent_fresh_at_free(const struct agent *a, uint64_t node_id);

#endif
