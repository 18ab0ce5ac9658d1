/* Work that takes several steps on several hosts. Pure.
 *
 * Every node derives the next step from the replicated record and the members' statuses. The Raft leader proposes a
 * changed record; the member whose turn it is performs the task. A step ends when its effect is observed, so it can be
 * repeated after a crash. Each kind is a file in agent/procedures/, with a row in the table of kinds.c. */
#ifndef PGQUORUM_PROCEDURE_H
#define PGQUORUM_PROCEDURE_H

#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/status.h"

#define PROCEDURE_ROLLING_RESTART "rolling_restart"
#define PROCEDURE_SINGLE_RESTART "single_restart"
#define PROCEDURE_SESSION_SWITCHOVER "session_switchover"
#define PROCEDURE_SITE_SWITCHOVER "site_switchover"
#define PROCEDURE_BACKUP_SETUP "backup_setup"
#define PROCEDURE_BACKUP "backup"
#define PROCEDURE_BACKUP_VERIFY "backup_verify"
#define PROCEDURE_SCRUB "scrub"
#define PROCEDURE_REBOOT "reboot"
#define PROCEDURE_RESTORE "restore"
#define PROCEDURE_UPGRADE "upgrade"
#define PROCEDURE_CANCEL "cancel" /* state_procedure.request */
#define AUTHOR_WINDOW "maintenance_window"

enum { REBOOT_MS = 600000 }; /* for a host to come back */

struct procedure_member {
    const char *name;
    const struct member_status *status; /* NULL: it does not answer */
    bool leader, may_lead;
    bool barred, set_aside; /* by a transition (state_transition.h) */
    bool standby_site;      /* no switchover goes there, except one to its site */
    bool cascades;          /* its tag replicatefrom names another standby */
    /* If it does not answer: its last status, NULL none, and for how long it has been silent (silence.c). */
    const struct member_status *last_status;
    uint64_t silent_ms;
};

enum stop_verdict {
    STOP_NOT_NOW,
    STOP_NEVER_SAFE, /* all is at rest, but this cluster cannot spare every member */
    STOP_SAFE
};

struct procedure_view {
    uint64_t now_ms;
    uint64_t version; /* of struct state_procedures */
    bool pause;
    bool request_due; /* a switchover or failover is under way */
    bool successor;   /* a standby could take over in a switchover now */
    /* The members with a PostgreSQL, and behind them the witnesses. */
    unsigned members_nr, witnesses_nr;
    struct procedure_member members[MEMBERS_MAX];
    /* Zero where a terminal runs the procedure: */
    const char *self; /* the name of the node that asks */
    uint64_t wall_us;
    uint64_t term_age_ms; /* how long that node has had a majority in this Raft term */
    const json_t *config; /* the dynamic configuration */
    const struct state_procedures *procedures;
    const struct state *state;
    const struct dynconf *dynconf;
    const char *clean_successor;   /* fitter_successor() of a primary with damaged pages; NULL none */
    const char *session_successor; /* likewise, of one that refuses sessions */
    const char *site_successor;    /* the best standby that a switchover to a site may go to */
    bool votes_moving;             /* the Raft votes have not followed the leader yet (votes.h) */
    enum stop_verdict stop;        /* judged only during a turn to reboot, and in the maintenance window */
    enum window_reboots reboots;
    bool successor_lacks_slots; /* a switchover now would lose a declared slot */
};

/* How long one node has seen the record wait. Starts zeroed. */
struct procedure_clock {
    uint64_t version, since_ms;
    uint64_t restarting_ms, hopeful_ms; /* when the awaited member was last restarting; last not failing */
};

enum procedure_task {
    TASK_NONE,
    TASK_RESTART,
    TASK_SWITCHOVER,
    TASK_OWN_RESTART,
    TASK_RESTART_AGENT,
    TASK_RECREATE,
    TASK_REBOOT,
};

struct job_request {             /* see jobs.h */
    uint64_t procedure, version; /* version 0: none */
    const char *kind;            /* a literal */
    json_t *arguments;           /* owned */
};

struct procedure_step { /* to be closed */
    bool changed;
    struct state_procedure record;       /* if changed: the new one */
    struct transition_change transition; /* ... and what changes with it */
    enum procedure_task task;            /* otherwise: what the member whose turn it is has to do now, ... */
    char candidate[NAME_LEN];            /* ... in a switchover to whom, "" any, ... */
    uint32_t timeout_ms;                 /* ... within this time, 0 any, ... */
    char waiting[2 * REASON_LEN];        /* ... and what is awaited, as "member NAME: why" */
    struct job_request job;              /* what the node that asks has to run */
    json_t *config;                      /* for the Raft leader to merge into the dynamic configuration; NULL none */
    const char *breach;                  /* the invariant for which it has failed; NULL none. Test builds abort */
};
/* Frees the record's texts and the JSON values. The step's other fields stay valid. */
void procedure_step_close(struct procedure_step *step);

/* For a running procedure. One with a kind or step that this release does not know waits until it is canceled. */
void procedure_next(const struct procedure_view *v, const struct state_procedure *p, struct procedure_clock *clock,
                    struct procedure_step *ret);
/* Why an operator may not start this, or NULL. */
const char *procedure_refusal(const struct state *s, const char *kind, json_t *arguments);
/* Why an operator may not make this request of a procedure that runs or is parked, or NULL. */
const char *procedure_request_refusal(const struct state *s, const struct state_procedure *p, const char *request);
/* The procedure waits for this member to leave the synchronous set. */
bool procedure_releases(const struct state_procedure *p, const char *member);
/* Returns the procedure's log as a new array. The record stores no member's error message, so that is filled in from
 * `status`, which is the status of p->member or NULL. */
json_t *procedure_log(const struct state_procedure *p, const struct member_status *status);
/* The newest record of this kind, or the newest that has succeeded. NULL none. */
const struct state_procedure *procedure_newest(const struct state_procedures *all, const char *kind, bool succeeded);
/* When the record last changed; 0 for no record, or for one that a wrong clock has dated in the future. */
uint64_t procedure_changed_us(const struct state_procedure *p, uint64_t wall_us);
bool procedure_job_runs(const struct member_status *status);
/* Whether this member stays out of the cluster until the operator acts, so that waiting for it is in vain. */
bool member_refuses_rejoin(const struct member_status *status);
/* Whether the running procedure, or else a suspended one, gives way to one of this kind (long_work.c). Then *ret is its
 * canceled or suspended record, which borrows the texts. */
bool procedure_yield(const struct state *s, const char *kind, struct state_procedure *ret);
/* Whether it is a scrub or a proof, at a step that can take hours. */
bool procedure_is_long(const struct state_procedure *p);
/* Whether `p`, which may be NULL, would now be suspended for a backup. */
bool procedure_may_suspend(const struct state_procedure *p);
const struct state_procedure *procedure_suspended(const struct state_procedures *all); /* NULL none */
/* The ID of the suspended procedure if its job goes on beside the backup; else 0. */
uint64_t procedure_beside(const struct procedure_view *v);
/* How long a member's job goes on after that member has lost the majority (silence.c). */
uint64_t procedure_alone_ms(const struct state *s);
/* Since when one node has seen the primary on its timeline, and the records unchanged. Starts zeroed. */
struct schedule_clock {
    uint32_t timeline;
    uint64_t since_ms;
    uint64_t version, changed_ms;
};
/* While one runs: whether it is to be suspended for a backup or a switchover, or canceled for a scrub or a restart.
 * *ret as for procedure_yield(). */
bool procedure_suspension_due(const struct procedure_view *v, struct schedule_clock *clock,
                              struct state_procedure *ret);
/* While none runs: whether a backup, a proof, a scrub, a restart or a switchover is due, a parked upgrade has work, or
 * a suspended procedure goes on. Then *ret is its next record, to be closed. */
bool procedure_due(const struct procedure_view *v, struct schedule_clock *clock, struct state_procedure *ret);
/* The turn to reboot that runs or is parked; NULL none. */
const struct state_procedure *reboot_turn(const struct state_procedures *all);
/* That, or the maintenance window's procedure while it reboots a host. */
const struct state_procedure *any_reboot_turn(const struct state_procedures *all);
/* Whether the parked turn is over. Then *ret is its last record, to be closed. */
bool reboot_over(const struct procedure_view *v, struct state_procedure *ret);
/* The site to which a procedure is moving the primary, and the member that the operator has named; "" none. */
void site_switchover_destination(const struct state *s, char ret_site[NAME_LEN], char ret_candidate[NAME_LEN]);
/* Whether a major upgrade is converting the data without this standby, which takes a base backup afterwards. */
bool upgrade_leaves_behind(const struct state *s, const char *name);
/* Whether a major upgrade rebuilds indexes, so that no member admits clients. */
bool upgrade_rebuilds_indexes(const struct state *s);
/* Whether a standby that has replayed up to this position lacks indexes that the last major upgrade has rebuilt. */
bool upgrade_indexes_ahead_of(const struct state *s, uint32_t timeline, uint64_t lsn);
/* When the maintenance window opened; 0 if it is closed. */
uint64_t window_opened_us(const struct dynconf *d, uint64_t wall_us);
/* Whether the maintenance window has started this procedure. NULL: false. */
bool window_owns(const struct state_procedure *p);
/* The newest procedure that it has started; NULL none. */
const struct state_procedure *window_newest(const struct state_procedures *all);
/* The notification of what this procedure of the window has done and left; NULL while it runs, or if there is nothing
 * to tell. `changes` are those of the primary, as in local_status. */
json_t *window_report(const struct state_procedure *p, const json_t *changes);
/* Whether this procedure may restart the primary although nobody has agreed to empty unlogged tables. NULL: false. */
bool restart_keeps_unlogged(const struct state_procedure *p);
/* The version has changed, and pgBackRest's stanza-upgrade has not succeeded yet. */
bool upgrade_stanza_due(const struct state_procedures *all);
/* Why the keeper, with this status (NULL unknown), may lack the data that it kept; NULL if nothing says so. */
const char *keeper_loss(const struct state *s, const struct member_status *status);
/* The first record of a turn to restart, for the member with this status. Close it. */
struct state_procedure single_restart_record(const struct member_status *status);

#endif
