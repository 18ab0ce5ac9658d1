/* Runs this node's part in a procedure, such as a rolling restart or a backup (procedure.h). Every member computes the
 * next step from the replicated record and does its own share, but only the Raft leader proposes that step. */
#ifndef PGQUORUM_AGENT_PROCEDURES_RUNNER_H
#define PGQUORUM_AGENT_PROCEDURES_RUNNER_H

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/procedures/procedure.h"

struct agent_procedure {
    uint64_t id; /* the procedure that the other fields belong to */
    struct procedure_clock clock;
    struct procedure_step step; /* the newest, without its record */
    uint64_t epoch;             /* of the lock, when `step` was decided */
    uint64_t restarted_version; /* the record's version when this process last began a restart for it */
    uint64_t request_id;        /* of the switchover that this process has proposed for it */
    uint64_t retry_ms;          /* when it proposes another, after a refusal for the candidate's replay */
    char error[REASON_LEN];     /* why that restart or switchover failed */
};

struct agent_jobs {
    struct job_request wanted;
    uint64_t beside;    /* procedure_beside() */
    uint64_t quorum_ms; /* when this node last had a majority */
    uint64_t term;      /* the Raft term in which it has one, 0 none, ... */
    uint64_t term_ms;   /* ... and since when */
    struct clock_watch clock;
    struct schedule_clock schedule;
    uint64_t schedule_ms; /* when the schedule is next consulted */
};

/* The running procedure; NULL if there is none, or if this node's state may be old. */
const struct state_procedure *agent_procedure(const struct agent *a);
void agent_procedure_status(struct agent *a, struct member_status *s);
void agent_run_procedure(struct agent *a);
/* Proposes a switchover from this member to `candidate` ("" any). Returns the request's ID; 0 if it must try again. */
uint64_t agent_request_switchover(struct agent *a, const char *candidate, const char *author);
/* Whether a restart that this node wants for itself may begin now. If not, it asks for a turn. A scheduled
 * restart gets one turn only. */
bool agent_take_turn(struct agent *a, bool scheduled);
/* Whether a scrub wants this member's data replaced now. */
bool agent_must_heal(const struct agent *a);

#endif
