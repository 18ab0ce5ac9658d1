/* The agent's state and calls for replication slots. The agent keeps slots for the members, and copies of the declared
 * slots on standbys, so that consumers can continue after a failover (docs/logical/slots.md). */
#ifndef PGQUORUM_AGENT_SLOTS_H
#define PGQUORUM_AGENT_SLOTS_H

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/slots.h"
#include "pgquorum/agent/slots_stopped.h"
#include "pgquorum/agent/slots_undeclared.h"

/* What consumers had confirmed on this primary when a switchover became due. */
struct slots_handover {
    uint64_t request_id, due_ms;
    bool known; /* `positions` was read from the server after due_ms */
    unsigned nr;
    struct slot_position positions[SLOTS_MAX];
};

struct agent_slots {
    struct slots_handover handover;
    struct slots_memory memory;
    struct member_status primary; /* last status of the holder of heard_epoch: still true when its server has died */
    uint64_t heard_ms, heard_epoch;
    bool has_all_wal;               /* of the last primary, when that released the lock */
    struct slots_plan plan;         /* the newest plan */
    uint64_t planned_ms;            /* the time of the server's answer on which that plan rests */
    uint64_t since_ms, since_epoch; /* a member's absence counts only from this time, in this epoch */
    bool restart;                   /* a restart would bring copies, and none was tried lately */
    struct slots_restart restarted; /* the last such restart; .ms is 0 if there was none, or it succeeded */
    uint64_t automatic_restart_ms;  /* the last one that was for an automatic slot; 0 none */
    uint64_t restart_wanted_ms;     /* since when the plans have wanted such a restart; 0 they do not */
    uint64_t merged_index;          /* of the state whose automatic declarations are in `dynconf` */
    char turn[NAME_LEN];            /* on the lock holder: the standby that may restart now; "" none */
    bool giving_up;                 /* the newest plan has `given_up` */
    struct {
        char name[NAME_LEN];
        uint64_t generation;
    } logged[SLOTS_MAX]; /* by slot: the generations of different slots are in no order */
    unsigned logged_nr;
    uint64_t told_version; /* of the configuration whose slots PostgreSQL's port knows */
    struct awaited_memory awaited;
    char told_awaited[AWAITED_LEN]; /* synchronized_standby_slots, as PostgreSQL's port knows it */
    uint64_t status_index;          /* where our newest proposal for `status` was applied; 0: it may be in flight */
    uint64_t status_proposed_ms;
    uint64_t planned_version; /* of the configuration that the newest plan was made by */
    struct log_once clash, over, mismatch, undeclared_said;
    char undeclared[REASON_LEN]; /* the undeclared slots, as in the plan */
    uint64_t undeclared_ms;      /* since when they have been so */
    struct undeclared_watch watch;
    struct stopped_watch stopped;
};

/* Adds the automatic declarations to the configuration in use. Call this after each agent_load_dynconf(). */
void agent_load_automatic_slots(struct agent *a);
/* Plans and maintains the slots. Returns true if a restart would load copies of slots, and it is this standby's
 * turn. */
bool agent_run_slots(struct agent *a);
void agent_slots_restarting(struct agent *a);
void agent_slots_reload(struct agent *a);
/* Adds the slots to the status. Returns true if a consumer has confirmed more on this server. */
bool agent_tell_slots(const struct agent *a, struct member_status *to);
/* Returns how many declared slots the member with this status does not show as ready. */
unsigned agent_slots_unready(const struct agent *a, const struct member_status *status);
/* Call this after the policy's decision. Returns true if this standby should poll fast, because the primary may be
 * waiting for its copies. */
bool agent_run_slots_handover(struct agent *a);
/* Whether a switchover is due, and a copy on that member has not reached what its consumer had confirmed by then. */
bool agent_slots_trailing(const struct agent *a, const struct member_status *status);
/* Log generations of slots that are new in the replicated state. */
void agent_say_generations(struct agent *a);

#endif
