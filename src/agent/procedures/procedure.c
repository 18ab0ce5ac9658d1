/* Calls a kind's next-step function, and ends a wait at its deadline. */

#include "kind.h"
#include "pgquorum/rotation.h"
#include "pgquorum/wall_clock.h"

#include <stdarg.h>
#include <stdio.h>

enum {
    WAIT_MS = 300000,     /* for a member, unless the argument "timeout" says otherwise */
    RESTART_MS = 3600000, /* likewise, for the stop and start themselves */
};

static const struct kind {
    const char *name;
    void (*next)(struct procedure_call *c);
    const char *(*refusal)(const struct state *s, json_t *arguments); /* NULL: only an agent starts it */
    /* NULL: it can only be canceled */
    const char *(*request_refusal)(const struct state *s, const struct state_procedure *p, const char *request);
} kinds[] = {
    {PROCEDURE_ROLLING_RESTART, rolling_restart_next, rolling_restart_refusal, NULL},
    {PROCEDURE_SINGLE_RESTART, single_restart_next, NULL, NULL},
    {PROCEDURE_SESSION_SWITCHOVER, session_switchover_next, NULL, NULL},
    {PROCEDURE_BACKUP_SETUP, backup_setup_next, backup_setup_refusal, NULL},
    {PROCEDURE_BACKUP, backup_next, backup_refusal, NULL},
    {PROCEDURE_BACKUP_VERIFY, backup_verify_next, backup_verify_refusal, NULL},
    {PROCEDURE_RESTORE, restore_next, restore_refusal, restore_request_refusal},
    {PROCEDURE_UPGRADE, upgrade_next, upgrade_refusal, upgrade_request_refusal},
    {PROCEDURE_ROTATE, rotate_next, rotate_refusal, NULL},
};

static const struct kind *kind_find(const char *name)
{
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++) {
        if (strcmp(kinds[i].name, name) == 0)
            return &kinds[i];
    }
    return NULL;
}

/* Every kind takes it, in the form that POST /restart does. In milliseconds; 0 none, or not valid. */
static uint32_t timeout_argument(const json_t *arguments)
{
    const json_t *value = json_object_get(arguments, "timeout");
    int64_t s;

    return value != NULL && value_parse_int(value, "s", &s) && s > 0 && s <= UINT32_MAX / 1000 ? (uint32_t)s * 1000 : 0;
}

const char *procedure_refusal(const struct state *s, const char *name, json_t *arguments)
{
    const struct kind *kind = kind_find(name);

    if (json_object_get(arguments, "timeout") != NULL && timeout_argument(arguments) == 0)
        return "Timeout should be a positive number of seconds";
    return kind == NULL || kind->refusal == NULL ? "there is no such kind of procedure" : kind->refusal(s, arguments);
}

const char *procedure_request_refusal(const struct state *s, const struct state_procedure *p, const char *request)
{
    const struct kind *kind = kind_find(p->kind);

    if (kind != NULL && kind->request_refusal != NULL)
        return kind->request_refusal(s, p, request);
    return strcmp(request, PROCEDURE_CANCEL) == 0 ? NULL : "this kind of procedure can only be canceled";
}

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

bool procedure_job_runs(const struct member_status *status)
{
    json_t *job = json_from_text(status->job);
    bool runs = procedure_flag(job, "running");

    json_decref(job);
    return runs;
}

bool procedure_yield(const struct state_procedure *p, struct state_procedure *ret)
{
    json_t *arguments = p != NULL ? json_from_text(p->arguments) : NULL;
    bool scheduled = p != NULL && procedure_flag(arguments, "scheduled");

    json_decref(arguments);
    if (scheduled) {
        *ret = *p;
        ret->state = PROCEDURE_CANCELED;
    }
    return scheduled;
}

/* ---- for the kinds ---- */

bool procedure_dispatch(struct procedure_call *c, const struct procedure_handler *handlers)
{
    for (const struct procedure_handler *h = handlers; h->step != NULL; h++) {
        if (strcmp(c->record->step, h->step) == 0) {
            h->next(c);
            return true;
        }
    }
    return false;
}

bool procedure_wait(struct procedure_call *c, const struct procedure_member *awaited, const char *lack)
{
    c->awaited = awaited;
    c->lack = lack;
    return false;
}

bool procedure_go(struct procedure_call *c, const char *step, const char *member)
{
    c->step->changed = true;
    snprintf(c->step->record.step, NAME_LEN, "%s", step);
    snprintf(c->step->record.member, NAME_LEN, "%s", member);
    return false;
}

bool procedure_end(struct procedure_call *c, enum procedure_state state, const char *member)
{
    c->step->record.state = state;
    return procedure_go(c, "", member);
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
    for (const struct procedure_member *m = c->view->members; m < c->view->members + c->view->members_nr; m++) {
        if (m->status != NULL && !has_record(c, m))
            return false;
    }
    return true;
}

bool procedure_flag(const json_t *object, const char *key)
{
    return json_is_true(json_object_get(object, key));
}

const struct procedure_member *procedure_find(const struct procedure_view *v, const char *name)
{
    for (const struct procedure_member *m = v->members; m < v->members + v->members_nr + v->witnesses_nr; m++) {
        if (strcmp(m->name, name) == 0)
            return m;
    }
    return NULL;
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

bool procedure_leader_unfenced(const struct procedure_view *v)
{
    const struct state_lock *lock = &v->state->lock;

    return lock->phase == LOCK_HELD && lock->unenforced && !lock->abandoned && procedure_primary(v) == NULL;
}

void procedure_note_server(json_t *data, const struct member_status *status)
{
    json_object_set_new(data, "started", json_integer((json_int_t)status->postmaster_start_us));
    json_object_set_new(data, "streaming", json_boolean(status->streaming));
}

bool procedure_restarted(const struct procedure_call *c, const struct member_status *status)
{
    return status->postmaster_start_us != member_count(c->data, "started");
}

struct job_report procedure_job(struct procedure_call *c, const struct procedure_member *m, const char *kind,
                                json_t *arguments)
{
    json_t *report = m->status != NULL ? json_from_text(m->status->job) : NULL;
    struct job_report ret = {.progress = ""};

    if (c->view->self != NULL && strcmp(c->view->self, m->name) == 0 && c->step->job.version == 0)
        c->step->job = (struct job_request){c->record->id, c->view->version, kind,
                                            arguments != NULL ? json_incref(arguments) : json_object()};
    json_decref(arguments);
    if (json_array_append_new(c->reports, report) == 0 && member_count(report, "version") == c->view->version &&
        strcmp(member_text(report, "kind"), kind) == 0) {
        ret.progress = member_text(report, "progress");
        ret.result = procedure_flag(report, "running") ? NULL : json_object_get(report, "result");
        ret.error = json_string_value(json_object_get(report, "error"));
    }
    if (ret.result != NULL || ret.error != NULL || c->failing)
        return ret;
    c->failing = m->status == NULL;
    c->working = ret.progress[0] != '\0';
    procedure_wait(c, m, c->working ? ret.progress : c->failing ? "it does not answer"
                                                                : "it has not begun");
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

static void keep_waiting(struct procedure_call *c, struct procedure_clock *clock)
{
    const struct member_status *s = c->awaited != NULL ? c->awaited->status : NULL;
    const char *what = c->awaited != NULL ? "member " : "the cluster";
    const char *name = c->awaited != NULL ? c->awaited->name : "";
    bool working = !c->working && s != NULL && (s->state != PG_RUNNING || s->task[0] != '\0') && s->reason[0] != '\0';

    snprintf(c->step->waiting, sizeof(c->step->waiting), "%s%s: %s", what, name, working ? s->reason : c->lack);
    if (!overdue(c, clock))
        return;
    procedure_say(c, "Failed: %s%s is not ready: %s%s", what, name, c->lack,
                  s != NULL && s->procedure_error[0] != '\0' ? ": " TEXT_CONCEALED : "");
    if (c->give_up != NULL)
        c->give_up(c, name);
    else
        procedure_end(c, PROCEDURE_FAILED, name);
}

static json_t *parse(const char *text, const char *if_none)
{
    return json_loads(text != NULL ? text : if_none, 0, NULL);
}

void procedure_next(const struct procedure_view *v, const struct state_procedure *p, struct procedure_clock *clock,
                    struct procedure_step *ret)
{
    struct procedure_call c = {.view = v, .record = p, .step = ret, .turn = {.name = p->member}};
    const struct kind *kind = kind_find(p->kind);

    assert(p->state == PROCEDURE_RUNNING && v->version != 0);
    if (clock->version != v->version)
        *clock = (struct procedure_clock){v->version, v->now_ms, v->now_ms, v->now_ms};
    if (procedure_find(v, p->member) != NULL)
        c.turn = *procedure_find(v, p->member);
    c.arguments = parse(p->arguments, "{}");
    c.data = parse(p->data, "{}");
    c.log = parse(p->log, "[]");
    c.reports = json_array();
    c.waited_ms = v->now_ms - clock->since_ms;
    *ret = (struct procedure_step){.record = *p};
    ret->timeout_ms = timeout_argument(c.arguments);
    if (kind != NULL && c.arguments != NULL && c.data != NULL && c.log != NULL) {
        kind->next(&c);
        assert(ret->changed || c.lack != NULL);
        if (!ret->changed)
            keep_waiting(&c, clock);
    } else {
        snprintf(ret->waiting, sizeof(ret->waiting), "the cluster: this release cannot read the procedure");
    }
    ret->task = ret->changed ? TASK_NONE : ret->task;
    ret->record.arguments = ret->changed ? json_dumps(c.arguments, JSON_COMPACT) : NULL;
    ret->record.data = ret->changed ? json_dumps(c.data, JSON_COMPACT) : NULL;
    ret->record.log = ret->changed ? json_dumps(c.log, JSON_COMPACT) : NULL;
    if (ret->record.arguments == NULL || ret->record.data == NULL || ret->record.log == NULL) {
        state_procedure_close(&ret->record);
        ret->changed = false;
    }
    json_decref(c.arguments);
    json_decref(c.data);
    json_decref(c.log);
    json_decref(c.reports);
    /* S38, S24 */
    assert(ret->task == TASK_NONE || (!v->pause && p->request[0] == '\0' && procedure_settled(&c)));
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
    json_t *job;

    if (gap == NULL)
        return log;
    job = json_from_text(status->job);
    cause = status->procedure_error[0] != '\0' ? status->procedure_error : status->config_fallback;
    if (member_count(job, "procedure") == p->id && member_count(job, "version") != 0 &&
        json_given(job, "error") != NULL)
        cause = member_text(job, "error");
    if (cause[0] != '\0')
        json_array_set_new(log, json_array_size(log) - 1,
                           json_sprintf("%.*s%s%s", (int)(gap - last), last, cause, gap + strlen(TEXT_CONCEALED)));
    json_decref(job);
    return log;
}
