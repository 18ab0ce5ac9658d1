/* Computes the next step of a procedure (procedure.h): decodes its replicated record, calls the function of its kind,
 * ends a wait at its deadline, and encodes the changed record. The helpers that all kinds use are here too. */

#include "pgquorum/agent/procedures/procedure.h"
#include "kind.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/policy/reason.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/json_struct.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/status.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

enum {
    WAIT_MS = 300000,     /* for a member, unless the argument "timeout" says otherwise */
    RESTART_MS = 3600000, /* likewise, for the stop and start themselves */
    BACKLOG_MS = 180000,  /* for a former primary to archive its last WAL */
};

const struct state_procedure *procedure_newest(const struct state_procedures *all, const char *kind, bool succeeded)
{
    for (unsigned i = all->nr; i-- > 0;) {
        if (strcmp(all->list[i].kind, kind) == 0 && (!succeeded || all->list[i].state == PROCEDURE_SUCCEEDED))
            return &all->list[i];
    }
    return NULL;
}

uint64_t procedure_changed_us(const struct state_procedure *p, uint64_t wall_us)
{
    return p == NULL || clock_in_future(p->changed_us / 1000000, wall_us) ? 0 : p->changed_us;
}

bool procedure_releases(const struct state_procedure *p, const char *member)
{
    return (procedure_at(p) == RESTORE_LEAVE || procedure_at(p) == SCRUB_RECREATE) && same_text(p->member, member);
}

bool procedure_job_runs(const struct member_status *status)
{
    json_auto_t *job = json_from_text(status->job);

    return job_status_of(job).running;
}

bool member_refuses_rejoin(const struct member_status *status)
{
    static const enum reason reasons[] = {REASON_source_damaged, REASON_checksums_differ, REASON_diverged};

    return ANY_OF(reasons, LENGTH_OF(reasons), reason, same_text(status->reason_code, reason_name(*reason)));
}

/* ---- for the kinds ---- */

void procedure_require(struct procedure_call *c, bool holds, const char *condition)
{
    if (!holds && c->step->breach == NULL)
        c->step->breach = condition;
}

json_t *procedure_own(struct procedure_call *c, json_t *value)
{
    return json_array_append_new(c->owned, value) == 0 ? value : NULL;
}

bool procedure_dispatch(struct procedure_call *c, procedure_handler *const handlers[UNKNOWN_STEP])
{
    if (handlers[c->at] == NULL)
        return false;
    handlers[c->at](c);
    return true;
}

bool procedure_stopping(const struct procedure_call *c)
{
    return c->view->pause || c->request != NO_REQUEST;
}

bool procedure_canceled(struct procedure_call *c)
{
    if (procedure_stopping(c)) {
        procedure_say(c, c->view->pause ? "Canceled: maintenance mode is on" : "Canceled on request");
        procedure_end(c, PROCEDURE_CANCELED, "");
    }
    return procedure_stopping(c);
}

bool procedure_wait(struct procedure_call *c, const struct procedure_member *awaited, const char *lack)
{
    c->awaited = awaited;
    c->lack = lack;
    return false;
}

bool procedure_go(struct procedure_call *c, enum step_id step, const char *member)
{
    c->step->changed = true;
    snprintf(c->step->record.step, NAME_LEN, "%s", step_name(step));
    snprintf(c->step->record.member, NAME_LEN, "%s", member);
    return false;
}

bool procedure_end(struct procedure_call *c, enum procedure_state state, const char *member)
{
    c->step->record.state = state;
    return procedure_go(c, FIRST_STEP, member);
}

void procedure_say(struct procedure_call *c, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    json_array_append_new(c->log, json_vsprintf(format, args));
    va_end(args);
}

static bool has_record(struct procedure_call *c, const struct procedure_member *m)
{
    return m->status->procedure_version == c->view->version ||
           procedure_wait(c, m, "it is about to stop or restart, or is behind in the Raft log");
}

bool procedure_ready(struct procedure_call *c, const struct procedure_member *m, enum need need)
{
    const struct member_status *s = m->status;

    c->failing = s == NULL || (s->state != PG_RUNNING && s->procedure_error[0] != '\0');
    if (s == NULL)
        return procedure_wait(c, m, "it does not answer");
    if (s->state != PG_RUNNING)
        return procedure_wait(c, m, pg_state_text(s->state));
    if (s->task[0] != '\0' || s->postmaster_start_us == 0)
        return procedure_wait(c, m, "it is busy");
    if (s->role == ROLE_REPLICA && !s->streaming && need > (s->in_archive_recovery ? NEED_WAL : NEED_SERVER))
        return procedure_wait(c, m, "it does not stream");
    if (s->settings_loading)
        return procedure_wait(c, m, "it has not loaded the configuration");
    return has_record(c, m);
}

bool procedure_settled(struct procedure_call *c)
{
    return !ANY_OF(c->view->members, c->view->members_nr, m, m->status != NULL && !has_record(c, m));
}

bool procedure_silence_lasts(struct procedure_call *c)
{
    const struct procedure_member *m = FIRST_OF(c->view->members, c->view->members_nr, one, member_just_silent(one));

    return m == NULL || procedure_wait(c, m, "it does not answer");
}

/* Just after a change of primary the archive has a gap, which the former primary or the new one is about to fill. The
 * former has counted its files by the time that it follows the new timeline. */
bool procedure_backlogs_archived(struct procedure_call *c)
{
    const struct procedure_member *primary = procedure_primary(c->view);

    if (primary == NULL && c->waited_ms < FAILING_MS)
        return procedure_wait(c, NULL, "it has no primary");
    if (!procedure_silence_lasts(c))
        return false;
    if (primary != NULL && primary->status->holds_received_wal && c->waited_ms < BACKLOG_MS)
        return procedure_wait(c, primary, "it archives the WAL from before its promotion");
    EACH_MEMBER(c, m)
    {
        if (m == primary || m->status == NULL || m->set_aside)
            continue;
        if (primary != NULL && m->status->timeline != primary->status->timeline && c->waited_ms < FAILING_MS)
            return procedure_wait(c, m, "it does not follow the primary yet");
        if (m->status->archive.kept_files + m->status->archive.pending_files == 0)
            continue;
        if (c->waited_ms < (member_refuses_rejoin(m->status) ? FAILING_MS : BACKLOG_MS)) /* see overdue() */
            return procedure_wait(c, m, "it has WAL that is not archived yet");
        procedure_say(c, "Member %s still has WAL that is not archived; see `pgquorum doctor`", m->name);
    }
    return true;
}

/* The primary's report has a deadline of its own (received_wal.c), except while archiving fails. */
bool procedure_received_wal_archived(struct procedure_call *c)
{
    const struct procedure_member *primary = procedure_primary(c->view);

    if (primary == NULL || !primary->status->holds_received_wal || primary->status->archive.error[0] != '\0')
        return true;
    c->working = true;
    return procedure_wait(c, primary, "it archives the WAL from before its promotion");
}

/* Until all have the record, the leader's error may be that of an earlier procedure. */
void procedure_hand_over(struct procedure_call *c, const char *candidate, const char *lack)
{
    assert(c->turn.leader && c->turn.status != NULL);
    if (!procedure_settled(c))
        return;
    if (c->turn.status->procedure_error[0] != '\0') {
        procedure_say(c, "Failed: Switchover failed: " TEXT_CONCEALED);
        procedure_end(c, PROCEDURE_FAILED, c->turn.name);
        return;
    }
    c->step->task = candidate != NULL ? TASK_SWITCHOVER : TASK_NONE;
    snprintf(c->step->candidate, NAME_LEN, "%s", candidate != NULL ? candidate : "");
    procedure_wait(c, &c->turn, lack);
}

const struct procedure_member *procedure_find(const struct procedure_view *v, const char *name)
{
    return FIRST_OF(v->members, v->members_nr + v->witnesses_nr, m, same_text(m->name, name));
}

const struct procedure_member *procedure_primary(const struct procedure_view *v)
{
    const struct state_lock *lock = &v->state->lock;
    const struct procedure_member *m = procedure_find(v, lock->holder);
    const struct member_status *s = m != NULL ? m->status : NULL;

    if (lock->phase != LOCK_HELD || state_holder_deposed(v->state) || s == NULL)
        return NULL;
    return s->state == PG_RUNNING && s->role == ROLE_PRIMARY && s->epoch == lock->epoch ? m : NULL;
}

bool procedure_reserve_released(const struct procedure_view *v)
{
    const struct procedure_member *primary = procedure_primary(v);
    uint32_t phase = primary != NULL ? primary->status->reserve.phase : RESERVE_KEPT;

    return phase == RESERVE_CLOSING || phase == RESERVE_RELEASED;
}

bool procedure_leader_unfenced(const struct procedure_view *v)
{
    const struct state_lock *lock = &v->state->lock;

    return lock->phase == LOCK_HELD && lock->unenforced && procedure_primary(v) == NULL;
}

void procedure_note_server(struct procedure_call *c, const struct member_status *status)
{
    c->common.started = status->postmaster_start_us;
    c->common.streaming = status->streaming;
}

bool procedure_restarted(const struct procedure_call *c, const struct member_status *status)
{
    return status->postmaster_start_us != c->common.started;
}

struct job_report procedure_job(struct procedure_call *c, const struct procedure_member *m, const char *kind,
                                json_t *arguments)
{
    struct job_status job = job_status_of(m->status != NULL ? procedure_own(c, json_from_text(m->status->job)) : NULL);
    struct job_report ret = {.progress = ""};

    if (c->view->self != NULL && strcmp(c->view->self, m->name) == 0 && c->step->job.version == 0) {
        c->step->job = (struct job_request){c->record->id, c->view->version, kind,
                                            arguments != NULL ? json_incref(arguments) : json_object()};
    }
    json_decref(arguments);
    if (job.version == c->view->version && same_text(job.kind, kind)) {
        ret.progress = job.progress;
        if (job.stalled) {
            ret.progress = json_string_value(
                procedure_own(c, json_sprintf("no progress for over ten minutes (%s)", ret.progress)));
            ret.progress = ret.progress != NULL ? ret.progress : "no progress";
        } else if (ret.progress[0] != '\0') {
            ret.code = text_code_of(IN_JOB_PROGRESS, job.code);
            ret.serves = job.serves[0] != '\0' ? job.serves : NULL;
        }
        ret.result = job.running ? NULL : job.result;
        ret.error = json_string_value(job.error);
        if (ret.error != NULL)
            ret.code = text_code_of(IN_JOB_ERROR, job.code);
    }
    if (ret.result != NULL || ret.error != NULL || c->failing)
        return ret;
    c->failing = m->status == NULL;
    c->working = ret.progress[0] != '\0';
    if (c->working)
        procedure_wait(c, m, ret.progress);
    else
        procedure_wait(c, m, c->failing ? "it does not answer" : "it has not begun");
    return ret;
}

bool procedure_job_failed(struct procedure_call *c, const struct procedure_member *m, const char *what)
{
    procedure_say(c, "Failed: %s on member %s: " TEXT_CONCEALED, what, m->name);
    return procedure_end(c, PROCEDURE_FAILED, m->name);
}

/* ---- one step ---- */

static bool overdue(const struct procedure_call *c, struct procedure_clock *clock)
{
    const struct member_status *s = c->awaited != NULL ? c->awaited->status : NULL;
    uint64_t now_ms = c->view->now_ms, timeout_ms = c->step->timeout_ms;

    /* Only one procedure runs at a time, so the full wait would also hold up backups. */
    if (s != NULL && member_refuses_rejoin(s) && c->waited_ms > FAILING_MS)
        return true;
    if (!c->failing)
        clock->hopeful_ms = now_ms;
    if (c->working)
        clock->restarting_ms = now_ms;
    if (s != NULL && (s->state == PG_RESTARTING || s->state == PG_STOPPING) &&
        c->waited_ms <= (timeout_ms != 0 ? timeout_ms : RESTART_MS))
        clock->restarting_ms = now_ms;
    return now_ms > clock->hopeful_ms + FAILING_MS ||
           now_ms > clock->restarting_ms + (timeout_ms != 0 ? timeout_ms : WAIT_MS);
}

static void give_up(struct procedure_call *c, const char *member)
{
    const struct kind *kind = kind_find(c->record->kind);

    if (kind->give_up != NULL)
        kind->give_up(c, member);
    else
        procedure_end(c, PROCEDURE_FAILED, member);
}

static void keep_waiting(struct procedure_call *c, struct procedure_clock *clock)
{
    const struct member_status *s = c->awaited != NULL ? c->awaited->status : NULL;
    const char *what = c->awaited != NULL ? "member " : "the cluster";
    const char *name = c->awaited != NULL ? c->awaited->name : "";
    bool working = !c->working && s != NULL && (s->state != PG_RUNNING || s->task[0] != '\0') && s->reason[0] != '\0';

    if (s != NULL && s == c->awaited->last_status) { /* silence.c has the deadline */
        snprintf(c->step->waiting, sizeof(c->step->waiting), "member %s: it does not answer, but its work may go on",
                 name);
        return;
    }
    snprintf(c->step->waiting, sizeof(c->step->waiting), "%s%s: %s", what, name, working ? s->reason : c->lack);
    if (!overdue(c, clock))
        return;
    procedure_say(c, "Failed: %s%s is not ready: %s%s", what, name, c->lack,
                  s != NULL && s->procedure_error[0] != '\0' ? ": " TEXT_CONCEALED : "");
    give_up(c, name);
}

static json_t *parse(const char *text, const char *if_none)
{
    return json_loads(text != NULL ? text : if_none, 0, NULL);
}

static void read_record(struct procedure_call *c, const json_t *data)
{
    const struct state_procedure *p = c->record;
    const struct procedure_member *turn = procedure_find(c->view, p->member);

    c->at = procedure_at(p);
    c->request = request_named(p->request);
    c->turn = turn != NULL ? *turn : (struct procedure_member){.name = p->member};
    c->given.restart = restart_arguments_of(c->arguments);
    c->given.site = site_arguments_of(c->arguments);
    c->given.backup = backup_arguments_of(c->arguments);
    c->given.setup = setup_arguments_of(c->arguments);
    c->given.scrub = scrub_arguments_of(c->arguments);
    c->given.reboot = reboot_arguments_of(c->arguments);
    c->given.restore = restore_arguments_of(c->arguments);
    c->given.upgrade = upgrade_arguments_of(c->arguments);
    c->given.rotate = rotate_arguments_of(c->arguments);
    c->common = common_data_of(data);
#define READ(machine) c->machine = machine##_data_of(data);
    MACHINES(READ)
}

/* The call still borrows from `data`, so the changes go into a copy. */
static char *data_text(const struct procedure_call *c, unsigned machines, json_t *data)
{
    json_auto_t *next = json_copy(data);

    if (machines != 0) /* otherwise the record is of a later release */
        json_struct_write(common_data_keys(), &c->common, next);
#define WRITE(machine)                        \
    if (machines & (1U << MACHINE_##machine)) \
        json_struct_write(machine##_data_keys(), &c->machine, next);
    MACHINES(WRITE)
    return json_dumps(next, JSON_COMPACT);
}

static void await_cancel(struct procedure_call *c)
{
    const char *refusal = procedure_request_refusal(c->view->state, c->record, PROCEDURE_CANCEL);

    snprintf(c->step->waiting, sizeof(c->step->waiting), "the cluster: this release cannot read the procedure; %s",
             refusal != NULL ? refusal : "install the one that began it, or run `pgquorum procedure cancel`");
    if (refusal == NULL && c->request == CANCEL_REQUEST)
        procedure_canceled(c);
}

/* The schedule starts its procedure again later, so that one need not wait until it fails. */
static void spare_the_reserve(struct procedure_call *c)
{
    if (c->given.backup.scheduled) {
        procedure_say(c, "Canceled: the disks' reserve is released");
        procedure_end(c, PROCEDURE_CANCELED, "");
    } else {
        procedure_wait(c, NULL, "the disks' reserve is released; free room, and run `pgquorum reserve admit`");
    }
}

static void advance(struct procedure_call *c, const struct kind *kind, struct procedure_clock *clock)
{
    struct procedure_step *step = c->step;

    if (kind->request_refusal != NULL) {
        step->record.request[0] = '\0'; /* if the record changes */
        if (c->request != NO_REQUEST &&
            procedure_request_refusal(c->view->state, c->record, c->record->request) != NULL)
            c->request = NO_REQUEST;
    }
    if (step->breach != NULL) {
        procedure_say(c, "Failed: internal error, please report it: expected %s", step->breach);
        give_up(c, "");
        return;
    }
    if (kind->waits_for_room && c->request == NO_REQUEST && procedure_reserve_released(c->view))
        spare_the_reserve(c);
    else
        kind->next(c);
    INVARIANT(c, step->changed || c->lack != NULL);
    if (!step->changed && c->lack != NULL)
        keep_waiting(c, clock);
    step->task = step->changed ? TASK_NONE : step->task;
    INVARIANT(c, procedure_at(&step->record) != UNKNOWN_STEP);
    /* No member gets a task in pause or after a request, nor while another member may be restarting (S24, S38). */
    INVARIANT(c, step->task == TASK_NONE || (!procedure_stopping(c) && procedure_settled(c)));
}

static void call(const struct procedure_view *v, const struct state_procedure *p, struct procedure_clock *clock,
                 const char *breach, struct procedure_step *ret)
{
    json_auto_t *arguments = parse(p->arguments, "{}"), *data = parse(p->data, "{}"), *log = parse(p->log, "[]");
    json_auto_t *owned = json_array();
    struct procedure_call c = {.view = v, .record = p, .step = ret, .arguments = arguments, .log = log, .owned = owned};
    unsigned machines = 0;

    *ret = (struct procedure_step){.record = *p, .timeout_ms = procedure_timeout_ms(arguments), .breach = breach};
    c.waited_ms = v->now_ms - clock->since_ms;
    read_record(&c, data);
    if (c.at != UNKNOWN_STEP && arguments != NULL && data != NULL && log != NULL && owned != NULL) {
        machines = kind_find(p->kind)->machines;
        advance(&c, kind_find(p->kind), clock);
    } else if (v->state != NULL) {
        await_cancel(&c);
    }
    ret->record.arguments = ret->changed ? json_dumps(arguments, JSON_COMPACT) : NULL;
    ret->record.data = ret->changed ? data_text(&c, machines, data) : NULL;
    ret->record.log = ret->changed ? json_dumps(log, JSON_COMPACT) : NULL;
    if (ret->record.arguments == NULL || ret->record.data == NULL || ret->record.log == NULL) {
        state_procedure_close(&ret->record);
        ret->changed = false;
    }
}

void procedure_next(const struct procedure_view *v, const struct state_procedure *p, struct procedure_clock *clock,
                    struct procedure_step *ret)
{
    struct procedure_view view = *v;

    assert(p->state == PROCEDURE_RUNNING && v->version != 0);
    procedure_overlook_silence(&view, p);
    if (clock->version != v->version)
        *clock = (struct procedure_clock){v->version, v->now_ms, v->now_ms, v->now_ms};
    call(&view, p, clock, NULL, ret);
    if (ret->breach != NULL) {
        procedure_step_close(ret);
        call(&view, p, clock, ret->breach, ret);
    }
}

void procedure_step_close(struct procedure_step *step)
{
    state_procedure_close(&step->record);
    json_decref(step->job.arguments);
    json_decref(step->config);
    step->job.arguments = step->config = NULL;
}

json_t *procedure_log(const struct state_procedure *p, const struct member_status *status)
{
    json_t *log = parse(p->log, "[]");
    const char *last = json_string_value(json_array_get(log, json_array_size(log) - 1));
    const char *gap = last != NULL && status != NULL ? strstr(last, TEXT_CONCEALED) : NULL, *cause;
    json_auto_t *report = gap != NULL ? json_from_text(status->job) : NULL;
    struct job_status job = job_status_of(report);

    if (gap == NULL)
        return log;
    cause = status->procedure_error[0] != '\0' ? status->procedure_error : status->config_fallback;
    if (job.procedure == p->id && job.version != 0 && json_is_string(job.error))
        cause = json_string_value(job.error);
    if (cause[0] != '\0') {
        json_array_set_new(log, json_array_size(log) - 1,
                           json_sprintf("%.*s%s%s", (int)(gap - last), last, cause, gap + strlen(TEXT_CONCEALED)));
    }
    return log;
}
