/* Work that takes several steps on several hosts. Pure.
 *
 * Every node derives the next step from the replicated record and the members' statuses. The Raft leader proposes a
 * changed record; the member whose turn it is performs the task. A step ends when its effect is observed, so it can be
 * repeated after a crash. Each kind is a file in agent/procedures/, with a row in the table of procedure.c. */
#ifndef PGQUORUM_PROCEDURE_H
#define PGQUORUM_PROCEDURE_H

#include "pgquorum/state.h"
#include "pgquorum/status.h"

#define PROCEDURE_ROLLING_RESTART "rolling_restart"
#define PROCEDURE_SINGLE_RESTART "single_restart"
#define PROCEDURE_CANCEL "cancel" /* state_procedure.request */

struct procedure_member { /* one with a PostgreSQL */
    const char *name;
    const struct member_status *status; /* NULL: it does not answer */
    bool leader, may_lead;
};

struct procedure_view {
    uint64_t now_ms;
    uint64_t version; /* of struct state_procedures */
    bool pause;
    bool request_due; /* a switchover or failover is under way */
    bool successor;   /* a standby could take over in a switchover now */
    unsigned members_nr;
    struct procedure_member members[MEMBERS_MAX];
};

/* How long one node has seen the record wait. Starts zeroed. */
struct procedure_clock {
    uint64_t version, since_ms;
    uint64_t restarting_ms, hopeful_ms; /* when the awaited member was last restarting; last not failing */
};

enum procedure_task { TASK_NONE,
                      TASK_RESTART,
                      TASK_SWITCHOVER,
                      TASK_OWN_RESTART };

struct procedure_step {
    bool changed;
    struct state_procedure record; /* if changed: the new one, to be closed */
    enum procedure_task task;      /* otherwise: what the member whose turn it is has to do now, ... */
    uint32_t timeout_ms;           /* ... within this time, 0 any, ... */
    char waiting[2 * REASON_LEN];  /* ... and what is awaited, as "member NAME: why" */
};

/* For a running procedure. One of a kind that this release does not know waits. */
void procedure_next(const struct procedure_view *v, const struct state_procedure *p, struct procedure_clock *clock,
                    struct procedure_step *ret);
/* Why an operator may not start this, or NULL. */
const char *procedure_refusal(const struct state *s, const char *kind, json_t *arguments);
/* The record's lines, as a new array. They quote no member's message; `status`, of p->member or NULL, supplies it. */
json_t *procedure_log(const struct state_procedure *p, const struct member_status *status);
/* The first record of a turn to restart, for the member with this status. Close it. */
struct state_procedure single_restart_record(const struct member_status *status);

#endif
