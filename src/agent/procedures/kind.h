/* The interface between the runner of procedures (procedure.c) and their kinds, such as a backup or a rolling restart.
 * A kind is a pure function that reads a struct procedure_call, and then waits, goes to another step, or ends. */
#ifndef PGQUORUM_PROCEDURES_KIND_H
#define PGQUORUM_PROCEDURES_KIND_H

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/config/dynconf.h"

#include <assert.h>
#include <stdio.h>

enum { FAILING_MS = 15000 }; /* the wait for a member that does not answer, or fails to start */

/* The parts that kinds are made of. Each has its steps (procedure_steps.def) and its data (procedure_data.h). */
#define MACHINES(X) X(restart) X(window) X(backup) X(setup) X(proof) X(scrub) X(reboot) X(restore) X(upgrade) X(rotate)
#define MACHINE_CONSTANT(machine) MACHINE_##machine,
#define MACHINE_DATA(machine) struct machine##_data machine;
enum { MACHINES(MACHINE_CONSTANT) MACHINE_site /* has no data */ };

/* One call of a kind's function, which ends in procedure_wait(), procedure_go() or procedure_end(). */
struct procedure_call {
    const struct procedure_view *view;
    const struct state_procedure *record;
    enum step_id at;                /* record->step */
    enum procedure_request request; /* record->request, unless the kind refuses it by now */
    struct procedure_member turn;   /* record->member; if that was removed, it does not answer */
    json_t *arguments;
    struct {
        struct restart_arguments restart;
        struct site_arguments site;
        struct backup_arguments backup;
        struct setup_arguments setup;
        struct scrub_arguments scrub;
        struct reboot_arguments reboot;
        struct restore_arguments restore;
        struct upgrade_arguments upgrade;
        struct rotate_arguments rotate;
    } given;
    /* Changes to the data of the kind's machines and to the log count only if the record changes. */
    struct common_data common;
    MACHINES(MACHINE_DATA)
    json_t *log;
    uint64_t waited_ms; /* since the record last changed */
    struct procedure_step *step;
    const struct procedure_member *awaited; /* NULL: the cluster */
    const char *lack;
    bool failing;       /* the wait ends after FAILING_MS */
    bool working;       /* a job is awaited, which has a deadline of its own */
    bool restart_alone; /* without a candidate, a rolling restart restarts the primary in place */
    json_t *owned;      /* by procedure_own() */
};

typedef void procedure_handler(struct procedure_call *c);

struct kind {
    const char *name;
    unsigned machines; /* a bit for each */
    procedure_handler *next;
    const char *(*refusal)(const struct state *s, json_t *arguments); /* NULL: only an agent starts it */
    /* Returns why a request is refused; an accepted one is acted on once. A kind without it can only be canceled. */
    const char *(*request_refusal)(const struct state *s, const struct state_procedure *p,
                                   enum procedure_request request);
    /* At a wait's deadline, and after a breach of an invariant. NULL: the procedure fails. */
    void (*give_up)(struct procedure_call *c, const char *member);
    bool waits_for_room; /* while procedure_reserve_released() */
};

/* Whether the owner has released the primary's reserve. That room is for dropping a table. A backup or a scrub would
 * use it up with WAL, and leave no way out (S132). */
bool procedure_reserve_released(const struct procedure_view *v);

#define EACH_MEMBER(c, m) EACH_OF((c)->view->members, (c)->view->members_nr, m)

static inline bool member_runs(const struct procedure_member *m)
{
    return m->status != NULL && m->status->state == PG_RUNNING;
}

/* It does not answer, but did a few seconds ago. */
static inline bool member_just_silent(const struct procedure_member *m)
{
    enum { JUST_SILENT_MS = 10000 }; /* enough for a member to connect again */

    return m->last_status != NULL && m->silent_ms < JUST_SILENT_MS;
}

/* If the condition is false, nothing that this call has decided is done, and the kind gives up. */
#define INVARIANT(c, condition) procedure_require(c, condition, #condition)

struct job_report {       /* borrowed for the call */
    json_t *result;       /* NULL until it has succeeded */
    const char *error;    /* NULL unless it has failed; not for the record */
    const char *progress; /* "" none */
    enum text_code code;  /* of the error, or else of the progress */
    const char *serves;   /* the data directory, while the job "serve" accepts connections; else NULL */
};

enum need { NEED_SERVER, NEED_WAL /* streaming, or from the archive */, NEED_STREAMING };

/* ---- kinds.c and conflicts.c ---- */

const struct kind *kind_find(const char *name); /* NULL none */
enum procedure_request request_named(const char *name);
uint32_t procedure_timeout_ms(const json_t *arguments); /* 0 none, or not valid */

#define HEALING "healing" /* a kind for procedure_conflict() only: what a scrub does after it has read */
/* Why the state of the other procedures excludes this request, with the way forward; NULL if it does not. */
const char *procedure_conflict(const struct state *s, const char *kind, enum procedure_request request, bool scheduled);

/* ---- long_work.c ---- */

/* The next record of the suspended procedure, to be closed. False without memory. */
bool procedure_resume(const struct procedure_view *v, const struct state_procedure *p, struct state_procedure *ret);

/* ---- silence.c ---- */

enum { SILENCE_MS = 60000 }; /* after which a member's long work is given up */
/* If `p` is at a step of long work, gives each member that has been silent for less than a minute its last status. */
void procedure_overlook_silence(struct procedure_view *v, const struct state_procedure *p);

/* ---- earlier_jobs.c ---- */

/* Whether the job of a backup that was given up or canceled has surely ended. Otherwise it waits, up to a deadline. */
bool procedure_abandoned_backup_ended(struct procedure_call *c);
/* Likewise, for every earlier job. */
bool procedure_earlier_jobs_ended(struct procedure_call *c);

/* ---- procedure.c ---- */

void procedure_require(struct procedure_call *c, bool holds, const char *condition);
/* Takes the value, and keeps it until the call has ended. Returns it. */
json_t *procedure_own(struct procedure_call *c, json_t *value);
/* Calls the handler of the record's step. False if there is none. */
bool procedure_dispatch(struct procedure_call *c, procedure_handler *const handlers[UNKNOWN_STEP]);
/* Maintenance mode is on, or the operator has canceled. The second function then ends the procedure. */
bool procedure_stopping(const struct procedure_call *c);
bool procedure_canceled(struct procedure_call *c);
/* These three decide a call's outcome, and return false for use in a condition. `lack` says what is awaited, and is not
 * copied. */
bool procedure_wait(struct procedure_call *c, const struct procedure_member *awaited, const char *lack);
bool procedure_go(struct procedure_call *c, enum step_id step, const char *member);
bool procedure_end(struct procedure_call *c, enum procedure_state state, const char *member);
void procedure_say(struct procedure_call *c, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* These return true if the condition is met. Otherwise they call procedure_wait(), and return false. */
bool procedure_ready(struct procedure_call *c, const struct procedure_member *m, enum need need);
bool procedure_settled(struct procedure_call *c); /* every member that answers has the record, and is not restarting */
/* No member has only just fallen silent. A kind asks before it leaves the silent ones out for good, and after it has
 * asked for its jobs. */
bool procedure_silence_lasts(struct procedure_call *c);
/* No former primary still has WAL to archive, or the wait for that has ended. */
bool procedure_backlogs_archived(struct procedure_call *c);
/* The primary no longer archives its predecessor's WAL. A kind asks before it gives up that primary's data, because no
 * later primary would archive that WAL (S193). */
bool procedure_received_wal_archived(struct procedure_call *c);
/* Asks the leader, which must have the turn, to switch over, and waits with the message `lack`. The procedure fails if
 * the switchover does. `candidate` is "" for any standby, and NULL if none can take over yet. */
void procedure_hand_over(struct procedure_call *c, const char *candidate, const char *lack);
/* Notes how a member runs before its restart, and compares with that. */
void procedure_note_server(struct procedure_call *c, const struct member_status *status);
bool procedure_restarted(const struct procedure_call *c, const struct member_status *status);
/* NULL if there is none. The first finds witnesses too; the second only a primary whose data counts. */
const struct procedure_member *procedure_find(const struct procedure_view *v, const char *name);
const struct procedure_member *procedure_primary(const struct procedure_view *v);
/* The leader was lost in maintenance mode, so nothing has fenced it. */
bool procedure_leader_unfenced(const struct procedure_view *v);
/* Has the member run a job (jobs.def), and waits until that has ended. Takes the arguments. The job is canceled
 * when a call does not ask for it, and begins again when the record changes. */
struct job_report procedure_job(struct procedure_call *c, const struct procedure_member *m, const char *kind,
                                json_t *arguments);
/* Ends the procedure. The member supplies the job's error when the log is shown. Returns false. */
bool procedure_job_failed(struct procedure_call *c, const struct procedure_member *m, const char *what);

/* ---- restart_steps.c ---- */

/* Logs the step as "Step N: DOING MEMBER", notes how the member runs, and goes to that step. */
void restart_begin_step(struct procedure_call *c, enum step_id step, const char *doing,
                        const struct procedure_member *m);
/* Ends the procedure if the member whose turn it is has refused its new configuration. Returns whether it has. */
bool restart_fell_back(struct procedure_call *c);

/* ---- maintenance_window.c ---- */

bool window_restart_due(const struct procedure_view *v, struct state_procedure *ret); /* as procedure_due() */
/* Whether this member leads, and the window has had its one switchover. */
bool window_leaves_primary(const struct window_data *d, const struct procedure_member *m);
/* Whether the window has yet to reboot this member's host, or to find out if it has to. */
bool window_host_is_open(const struct procedure_view *v, const struct window_data *d, const struct procedure_member *m);
const struct procedure_member *agent_restart_next(const struct procedure_view *v, const json_t *done); /* NULL none */
/* The rest, like window_report.c, does nothing for a procedure that is not the window's. */
void window_prepare(struct procedure_call *c);
bool window_has_closed(const struct procedure_call *c);
/* Whether a switchover now would cost a consumer its replication slot. */
bool window_would_lose_slots(const struct procedure_call *c, const struct procedure_member *leader);
enum { WINDOW_SLOTS_MS = 60000 }; /* for the standbys to copy a slot */
enum { UNLOGGED_MS = 10000 };     /* for the primary to report whether it has unlogged tables; 0.9.0 never does */

/* ---- window_report.c ---- */

/* Call when a turn begins, with the updated packages or "", and when it has succeeded. */
void window_note_cause(struct procedure_call *c, const struct member_status *status, const char *packages);
void window_note_patched(struct procedure_call *c, const char *what);
void window_note_outage(struct procedure_call *c); /* at the end of a turn that has not succeeded */
/* Call when the procedure ends, for whatever reason. */
void window_wind_up(struct procedure_call *c);

/* ---- window_reboots.c ---- */

/* The host to deal with next, or NULL. `restart` is the member whose PostgreSQL would be restarted next, or NULL. */
const struct procedure_member *window_next_host(const struct procedure_call *c, const struct procedure_member *restart);
void window_give_turn(struct procedure_call *c, const struct procedure_member *m);
void window_await_reboot(struct procedure_call *c);

/* ---- the kinds ---- */

void rolling_restart_next(struct procedure_call *c);
const char *rolling_restart_refusal(const struct state *s, json_t *arguments);
void rolling_restart_give_up(struct procedure_call *c, const char *member);
/* The agents' turns in the maintenance window (agent_restarts.c). */
void agent_restart_give_turn(struct procedure_call *c, const struct procedure_member *m);
void agent_restart_await(struct procedure_call *c);
void single_restart_next(struct procedure_call *c);
void session_switchover_next(struct procedure_call *c);
bool session_switchover_due(const struct procedure_view *v, struct state_procedure *ret); /* as procedure_due() */
void site_switchover_next(struct procedure_call *c);
const char *site_switchover_refusal(const struct state *s, json_t *arguments);
void backup_setup_next(struct procedure_call *c);
const char *backup_setup_refusal(const struct state *s, json_t *arguments);
void backup_next(struct procedure_call *c);
const char *backup_refusal(const struct state *s, json_t *arguments);
/* The steps of a backup, as the last part of any kind. `type` is "full" or "incr". */
void backup_take(struct procedure_call *c, const char *type);
/* The standby from which the last backup was read. NULL if that was the primary, or is not known. */
const struct procedure_member *backup_last_source(const struct procedure_view *v);
bool clocks_trusted(const struct procedure_view *v); /* that of the node that asks, and the primary's */
void backup_verify_next(struct procedure_call *c);
const char *backup_verify_refusal(const struct state *s, json_t *arguments);
void scrub_next(struct procedure_call *c);
const char *scrub_refusal(const struct state *s, json_t *arguments);
void scrub_give_up(struct procedure_call *c, const char *member);
bool scrub_due(const struct procedure_view *v, struct state_procedure *ret); /* as procedure_due() */
bool scrub_is_urgent(const struct procedure_view *v);                        /* one is due for a damaged member */
void reboot_next(struct procedure_call *c);
const char *reboot_refusal(const struct state *s, json_t *arguments);
/* Whether the host is back, given how its agent and its server ran before. `status` may be NULL. */
bool reboot_is_back(const struct member_status *status, uint64_t agent_us, uint64_t server_us);
/* Whether the cluster can spare any member, or never could and the owner has accepted an outage (S77). */
bool reboot_is_allowed(const struct procedure_view *v, bool accepts_outage);
bool reboot_has_standby(const struct procedure_call *c); /* that a switchover could go to */
void restore_next(struct procedure_call *c);
const char *restore_refusal(const struct state *s, json_t *arguments);
const char *restore_request_refusal(const struct state *s, const struct state_procedure *p,
                                    enum procedure_request request);
void restore_give_up(struct procedure_call *c, const char *member);
void upgrade_next(struct procedure_call *c);
const char *upgrade_refusal(const struct state *s, json_t *arguments);
const char *upgrade_request_refusal(const struct state *s, const struct state_procedure *p,
                                    enum procedure_request request);
void upgrade_give_up(struct procedure_call *c, const char *member);
/* As procedure_due(). */
bool upgrade_due(const struct procedure_view *v, struct state_procedure *ret);
void rotate_next(struct procedure_call *c);
const char *rotate_refusal(const struct state *s, json_t *arguments);

#endif
