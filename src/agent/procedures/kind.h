/* What the kinds of procedure share (procedure.c). */
#ifndef PGQUORUM_PROCEDURES_KIND_H
#define PGQUORUM_PROCEDURES_KIND_H

#include "pgquorum/dynconf.h"
#include "pgquorum/json.h"
#include "pgquorum/matched_texts.h"
#include "pgquorum/procedure.h"
#include "pgquorum/text.h"

#include <assert.h>
#include <string.h>

enum { FAILING_MS = 15000 }; /* the wait for a member that does not answer, or fails to start */

/* One call of a kind's function, which ends in procedure_wait(), procedure_go() or procedure_end(). */
struct procedure_call {
    const struct procedure_view *view;
    const struct state_procedure *record;
    struct procedure_member turn;   /* record->member; if that was removed, it does not answer */
    json_t *arguments, *data, *log; /* changes to the last two count only if the record changes */
    uint64_t waited_ms;             /* since the record last changed */
    struct procedure_step *step;
    const struct procedure_member *awaited; /* NULL: the cluster */
    const char *lack;
    bool failing;    /* the wait ends after FAILING_MS */
    bool working;    /* a job is awaited, which has a deadline of its own */
    json_t *reports; /* keeps what procedure_job() has lent out */

    void (*give_up)(struct procedure_call *c, const char *member); /* at a wait's deadline; NULL: it fails */
};

struct job_report {       /* borrowed for the call */
    json_t *result;       /* NULL until it has succeeded */
    const char *error;    /* NULL unless it has failed; not for the record */
    const char *progress; /* "" none */
};

struct procedure_handler { /* a table of them ends with a NULL step */
    const char *step;
    void (*next)(struct procedure_call *c);
};

enum need { NEED_SERVER,
            NEED_WAL /* streaming, or from the archive */,
            NEED_STREAMING };

/* Calls the handler of the record's step. False if there is none. */
bool procedure_dispatch(struct procedure_call *c, const struct procedure_handler *handlers);
/* `lack` is a literal. These three return false, for use in a condition. */
bool procedure_wait(struct procedure_call *c, const struct procedure_member *awaited, const char *lack);
bool procedure_go(struct procedure_call *c, const char *step, const char *member);
bool procedure_end(struct procedure_call *c, enum procedure_state state, const char *member);
void procedure_say(struct procedure_call *c, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* These return true, or wait. */
bool procedure_ready(struct procedure_call *c, const struct procedure_member *m, enum need need);
bool procedure_settled(struct procedure_call *c); /* every member that answers has the record, and is not restarting */
/* Notes in `data` how a member runs before its restart, and compares with that. */
void procedure_note_server(json_t *data, const struct member_status *status);
bool procedure_restarted(const struct procedure_call *c, const struct member_status *status);
bool procedure_flag(const json_t *object, const char *key);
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

void rolling_restart_next(struct procedure_call *c);
const char *rolling_restart_refusal(const struct state *s, json_t *arguments);
void single_restart_next(struct procedure_call *c);
void session_switchover_next(struct procedure_call *c);
bool session_switchover_due(const struct procedure_view *v, struct state_procedure *ret); /* as procedure_due() */
void backup_setup_next(struct procedure_call *c);
const char *backup_setup_refusal(const struct state *s, json_t *arguments);
void backup_next(struct procedure_call *c);
const char *backup_refusal(const struct state *s, json_t *arguments);
/* The steps of a backup, as the last part of any kind. `type` is "full" or "incr". */
void backup_take(struct procedure_call *c, const char *type);
bool restore_is_open(const struct procedure_view *v);
bool clocks_trusted(const struct procedure_view *v); /* that of the node that asks, and the primary's */
void backup_verify_next(struct procedure_call *c);
const char *backup_verify_refusal(const struct state *s, json_t *arguments);
void restore_next(struct procedure_call *c);
const char *restore_refusal(const struct state *s, json_t *arguments);
const char *restore_request_refusal(const struct state *s, const struct state_procedure *p, const char *request);
void upgrade_next(struct procedure_call *c);
const char *upgrade_refusal(const struct state *s, json_t *arguments);
const char *upgrade_request_refusal(const struct state *s, const struct state_procedure *p, const char *request);
/* As procedure_due(). */
bool upgrade_due(const struct procedure_view *v, struct state_procedure *ret);
void rotate_next(struct procedure_call *c);
const char *rotate_refusal(const struct state *s, json_t *arguments);

#endif
