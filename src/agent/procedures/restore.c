/* Restores the cluster to an earlier point (docs/restore.md). The state machine's rules are in state_transition.h, and
 * the members' part in policy/transition.c. Nothing is changed before the plan has succeeded.
 *
 *   "" ─► archive ─► plan ─► leave ─► copy ─► READY ─switch─► promote ─► open ─► TRIAL ─finish─► clean
 *                                               └─cancel─► clean    clean ◄─ open ◄─ promote ◄─undo─┘
 *
 * For a time or an LSN the plan is tried before "archive", since the archive usually has all that it needs.
 * READY and TRIAL are parked. A step that fails after READY parks the procedure again.
 *
 * arguments: "worker"; "place" (see below); at most one of "time_us", "lsn" and "name"; perhaps "backup", a label.
 * data: "tentative" (that first plan); "complete" and "plan" (backup/copy.h); "socket", "user" and "caveat" once
 * the copy is ready; "taken", the highest timeline that was seen in the archive; "switched_us"; "failed" if the last
 * request has; "finished". */

#include "kind.h"

#define PLACE_STANDBY "standby"     /* the data directory of a standby, while the primary serves */
#define PLACE_BESIDE "beside"       /* a new directory */
#define PLACE_OVERWRITE "overwrite" /* the data directory of any member, also of the only one */

const char *restore_refusal(const struct state *s, json_t *arguments)
{
    json_int_t time_us = 0, lsn = 0;
    const char *worker, *place, *name = NULL, *backup = NULL;
    size_t targets = json_object_size(arguments) - 2 - (json_object_get(arguments, "backup") != NULL);
    const struct state_member *m;

    if (json_unpack(arguments, "{s:s, s:s, s?I, s?I, s?s, s?s !}", "worker", &worker, "place", &place, "time_us",
                    &time_us, "lsn", &lsn, "name", &name, "backup", &backup) != 0 ||
        (time_us > 0) + (lsn > 0) + (name != NULL) != (int)targets || targets > 1 ||
        (name != NULL && (name[0] == '\0' || strlen(name) >= NAME_LEN)) ||
        (backup != NULL && strlen(backup) >= NAME_LEN) ||
        !(same_text(place, PLACE_STANDBY) || same_text(place, PLACE_BESIDE) || same_text(place, PLACE_OVERWRITE)))
        return "expected {\"worker\": NAME, \"place\": \"standby\" or \"beside\" or \"overwrite\"}, at most one of "
               "\"time_us\", \"lsn\" and \"name\", and perhaps \"backup\": LABEL";
    m = state_find_member(s, worker);
    if (m == NULL || m->role == MEMBER_WITNESS)
        return "the worker must be a member that has a PostgreSQL";
    if (s->transition.phase != TRANSITION_NONE)
        return "another restore or an upgrade has not ended; see `pgquorum doctor`";
    return s->cluster.system_id == 0 ? "the cluster is not initialized; use `pgquorum init --from-backup`" : NULL;
}

const char *restore_request_refusal(const struct state *s, const struct state_procedure *p, const char *request)
{
    const struct state_transition *t = &s->transition;
    bool trial = t->phase == TRANSITION_TRIAL, ready = same_text(p->step, "ready");

    if (same_text(request, PROCEDURE_CANCEL))
        return t->switched > p->id ? "the restore has switched; use `pgquorum restore undo` or `... finish`" : NULL;
    if (same_text(request, "switch") || same_text(request, "inspect")) {
        if (same_text(request, "inspect") && ready && t->reserved != 0)
            return "a switch has begun to change the copy; repeat it, or cancel the restore";
        return ready ? NULL : "no copy is ready; see `pgquorum restore status`";
    }
    if (!same_text(request, "undo") && !same_text(request, "finish"))
        return "expected one of the requests inspect, switch, cancel, undo and finish";
    if (!trial)
        return t->switched > p->id ? "the restore is ending" : "the restore has not switched; it can be canceled";
    if (same_text(request, "undo") && t->keeper[0] == '\0')
        return "no member has kept the former data";
    if (same_text(request, "undo") && t->heir[0] != '\0' && same_text(t->keeper, t->worker))
        return "the switch is not complete on the member that keeps the former data; see `pgquorum list`";
    return NULL;
}

const char *restore_keeper_loss(const struct state *s, const struct member_status *status)
{
    const struct state_transition *t = &s->transition;
    const struct state_member *m = state_find_member(s, t->keeper);

    if (m == NULL)
        return t->keeper[0] != '\0' ? "is no longer a member" : NULL;
    if (transition_sets_aside(t, m->name))
        return status != NULL && status->data_empty && !status->lent ? "has an empty data directory" : NULL;
    return state_admission(m->node_id) > t->switched ? "has joined again since the switch" : NULL;
}

bool procedure_releases(const struct state_procedure *p, const char *member)
{
    return same_text(p->kind, PROCEDURE_RESTORE) && same_text(p->step, "leave") && same_text(p->member, member);
}

/* ---- what is known ---- */

static const struct state_transition *transition(const struct procedure_call *c)
{
    return &c->view->state->transition;
}

static const char *worker(const struct procedure_call *c)
{
    return member_text(c->arguments, "worker");
}

static bool has_place(const struct procedure_call *c, const char *place)
{
    return same_text(member_text(c->arguments, "place"), place);
}

static bool has_begun(const struct procedure_call *c)
{
    return transition(c)->procedure == c->record->id;
}

/* The arguments of a job on the worker's data, or on the keeper's. */
static json_t *job_arguments(const struct procedure_call *c, bool beside)
{
    return json_pack("{s:I, s:O*}", "beside", (json_int_t)(beside ? c->record->id : 0), "plan",
                     json_object_get(c->data, "plan"));
}

/* ---- leaving a step ---- */

static void change(struct procedure_call *c, enum transition_action action)
{
    c->step->transition.action = action;
    snprintf(c->step->transition.worker, NAME_LEN, "%s", worker(c));
}

static void park(struct procedure_call *c, const char *member)
{
    c->step->record.state = PROCEDURE_PARKED;
    procedure_go(c, transition(c)->phase == TRANSITION_TRIAL ? "trial" : "ready", member);
}

static void end(struct procedure_call *c)
{
    procedure_end(c, procedure_flag(c->data, "finished") ? PROCEDURE_SUCCEEDED : PROCEDURE_CANCELED, "");
}

static void mention_directory(struct procedure_call *c)
{
    if (has_place(c, PLACE_BESIDE) && has_begun(c))
        procedure_say(c, "Member %s may still have the directory DATA_DIR.restore-%llu; remove it once that member is "
                         "the primary or follows one",
                      worker(c), (unsigned long long)c->record->id);
}

/* A directory that the worker has yet to exchange holds the data that counts. */
static void clean_up_and_end(struct procedure_call *c)
{
    bool counts = transition(c)->heir[0] != '\0' && transition(c)->heir_beside == c->record->id;

    if (has_place(c, PLACE_BESIDE) && has_begun(c) && !counts) {
        procedure_go(c, "clean", worker(c));
        return;
    }
    mention_directory(c);
    end(c);
}

/* The log has the cause. A copy that was ready, and the former data, are never given up without the operator. */
static void give_up(struct procedure_call *c, const char *member)
{
    bool active = has_begun(c) && transition(c)->phase != TRANSITION_NONE;

    json_object_set_new(c->data, "failed", json_true());
    if (same_text(c->record->step, "clean")) {
        mention_directory(c);
        end(c);
    } else if (active && json_object_get(c->data, "socket") != NULL) {
        park(c, member);
    } else {
        mention_directory(c);
        procedure_end(c, PROCEDURE_FAILED, member);
    }
}

static bool refuse(struct procedure_call *c, const char *why)
{
    procedure_say(c, "Failed: %s", why);
    give_up(c, "");
    return false;
}

static bool unpaused(struct procedure_call *c)
{
    return !c->view->pause || refuse(c, "maintenance mode is on; run `pgquorum resume` first");
}

/* After the switch no other member is eligible, so no failover could make way for this one any more. */
static bool may_inherit(struct procedure_call *c, const char *name)
{
    if (procedure_leader_unfenced(c->view))
        return refuse(c, "the leader was lost in maintenance mode and may still accept writes; first run "
                         "`pgquorum failover --unfenced LEADER`, or `pgquorum recover` if no standby is left");
    return state_may_inherit(c->view->state, name) ||
           refuse(c, "failsafe mode would deny that member the lock; choose a member that the last primary knew, or "
                     "run `pgquorum recover` if none is left");
}

/* Has the member whose turn it is run a job. Returns the result; NULL if it waits or has given up. */
static json_t *run(struct procedure_call *c, const char *kind, json_t *arguments, const char *what)
{
    struct job_report report;

    if (c->turn.set_aside && c->turn.status != NULL && !c->turn.status->lent) { /* S44 */
        json_decref(arguments);
        procedure_wait(c, &c->turn, "it has not stopped PostgreSQL");
        return NULL;
    }
    report = procedure_job(c, &c->turn, kind, arguments);
    if (report.error != NULL) {
        give_up(c, c->turn.name); /* it may add a line, and only the last one gets the cause */
        procedure_say(c, "Failed: %s on member %s: " TEXT_CONCEALED, what, c->turn.name);
    }
    return report.result;
}

/* ---- the preparation ---- */

static void go_plan(struct procedure_call *c, bool tentative)
{
    const struct procedure_member *leader = procedure_primary(c->view);

    json_object_set_new(c->data, "tentative", json_boolean(tentative && leader != NULL));
    if (leader != NULL && !tentative)
        procedure_go(c, "archive", leader->name);
    else
        procedure_go(c, "plan", worker(c));
}

static void start(struct procedure_call *c)
{
    const struct procedure_member *m = procedure_find(c->view, worker(c));

    if (json_given(c->view->config, "standby_cluster") != NULL)
        refuse(c, "this is a standby cluster; restore the cluster that it follows");
    else if (m == NULL || m->status == NULL || !m->may_lead)
        refuse(c, "the member that is to restore does not answer, or is tagged nofailover");
    else if (unpaused(c) && may_inherit(c, m->name))
        go_plan(c, member_count(c->arguments, "time_us") != 0 || member_count(c->arguments, "lsn") != 0);
}

/* Without the primary's newest WAL, the plan finds out whether the target needs it. */
static void archive(struct procedure_call *c)
{
    struct job_report report = {.error = "it is no longer the primary"};

    if (procedure_primary(c->view) != NULL && c->turn.leader)
        report = procedure_job(c, &c->turn, "flush", NULL);
    json_object_set_new(c->data, "complete", json_boolean(report.result != NULL));
    if (report.result != NULL || report.error != NULL)
        procedure_go(c, "plan", worker(c));
}

static void begin(struct procedure_call *c, enum transition_action action)
{
    procedure_say(c, "Restoring backup %s on member %s", member_text(json_object_get(c->data, "plan"), "backup"),
                  worker(c));
    change(c, action);
    procedure_go(c, "copy", worker(c));
}

static void plan(struct procedure_call *c)
{
    const struct state *s = c->view->state;
    uint32_t timeline = s->lock.timeline > s->transition.floor ? s->lock.timeline : s->transition.floor;
    json_t *arguments = job_arguments(c, has_place(c, PLACE_BESIDE)), *result;
    bool latest = member_count(c->arguments, "time_us") == 0 && member_count(c->arguments, "lsn") == 0 &&
                  json_given(c->arguments, "name") == NULL;

    json_object_update_new(arguments, json_pack("{s:O, s:I, s:o, s:b}", "target", c->arguments, "timeline",
                                                (json_int_t)timeline, "system_id",
                                                json_sprintf("%llu", (unsigned long long)s->cluster.system_id),
                                                "complete", procedure_flag(c->data, "complete")));
    json_object_set_new(arguments, "counts", json_boolean(!c->turn.barred));
    json_object_set(arguments, "tentative", json_object_get(c->data, "tentative"));
    if (timeline == s->transition.floor) /* its heir may have been lost before it archived anything */
        json_object_set_new(arguments, "instead", json_integer(s->lock.timeline < timeline ? s->lock.timeline : 0));
    if ((result = run(c, "restore_plan", arguments, "the plan")) == NULL || !unpaused(c))
        return;
    if (procedure_flag(result, "again")) {
        go_plan(c, false);
        return;
    }
    json_object_set(c->data, "plan", result);
    if (latest && json_is_false(json_object_get(c->data, "complete")))
        refuse(c, "the primary's newest commits are not archived, so `latest` would lose them. Repair archiving (see "
                  "`pgquorum doctor`), or give the target as a time (see `pgquorum backup list`)");
    else if (has_place(c, PLACE_BESIDE))
        begin(c, TRANSITION_BEGIN_BESIDE);
    else if (has_place(c, PLACE_OVERWRITE) && (procedure_primary(c->view) == NULL || c->view->members_nr == 1))
        begin(c, TRANSITION_BEGIN_FORCED);
    else
        procedure_go(c, "leave", worker(c));
}

static bool has_other_standby(const struct procedure_call *c)
{
    for (const struct procedure_member *m = c->view->members; m < c->view->members + c->view->members_nr; m++) {
        if (!same_text(m->name, worker(c)) && !m->barred && m->status != NULL && m->status->streaming &&
            !m->status->nosync)
            return true;
    }
    return false;
}

/* The primary replaces the worker in the synchronous set as usual, so no commit loses a copy that it relies on. */
static void leave(struct procedure_call *c)
{
    const struct state *s = c->view->state;
    bool strict = false;

    (void)value_parse_bool(json_object_get(c->view->config, "synchronous_mode_strict"), &strict);
    if (!unpaused(c))
        return;
    if (c->turn.leader)
        refuse(c, "the member that is to restore is the leader; choose a standby");
    else if (strict && s->sync.active && !has_other_standby(c) && procedure_primary(c->view) != NULL)
        refuse(c, "with synchronous_mode_strict, commits would wait for the only standby during the restore");
    else if (procedure_primary(c->view) == NULL || c->view->request_due)
        procedure_wait(c, NULL, "it has no leader, or is changing it");
    else if (c->turn.status == NULL || state_sync_has(s, worker(c)))
        procedure_wait(c, &c->turn, "it has not left the synchronous set");
    else if (s->sync.active && s->sync.standbys_nr == 0 && has_other_standby(c))
        procedure_wait(c, NULL, "no other standby is synchronous yet");
    else
        begin(c, TRANSITION_BEGIN);
}

static void copy(struct procedure_call *c)
{
    json_t *arguments = job_arguments(c, transition(c)->beside), *result;

    json_object_set_new(arguments, "restored", json_boolean(json_object_get(c->data, "socket") != NULL));
    result = run(c, "restore_copy", arguments, "the restore");
    c->failing = false; /* hours of work may wait for a reboot */
    if (result != NULL && json_object_update(c->data, result) == 0)
        park(c, worker(c));
}

static void cancel(struct procedure_call *c)
{
    const struct state_transition *t = transition(c);

    procedure_say(c, "Canceled on request");
    if (has_begun(c) && t->phase == TRANSITION_PREPARING && t->reserved == 0 &&
        json_object_get(c->data, "socket") != NULL && !t->beside)
        change(c, TRANSITION_RETURN);
    clean_up_and_end(c);
}

/* ---- switch and undo ---- */

/* S8. A member may know of a timeline that it has not recorded yet. */
static void reserve(struct procedure_call *c)
{
    const struct state_transition *t = transition(c);
    uint64_t top = c->view->state->lock.timeline_top, archived = member_count(c->data, "taken");

    if (state_promotion_pending(c->view->state)) {
        procedure_wait(c, NULL, "a promotion is under way");
        return;
    }
    for (const struct procedure_member *m = c->view->members; m < c->view->members + c->view->members_nr; m++)
        top = m->status != NULL && m->status->timeline > top ? m->status->timeline : top;
    c->step->transition.timeline = (uint32_t)(archived > top ? archived : top) + 1;
    change(c, TRANSITION_RESERVE);
    procedure_go(c, "promote", t->phase == TRANSITION_TRIAL ? t->keeper : t->worker);
}

/* All that can fail or take long happens here, while the primary still serves. */
static void promote(struct procedure_call *c)
{
    const struct state_transition *t = transition(c);
    bool undo = t->phase == TRANSITION_TRIAL;
    json_t *arguments = job_arguments(c, !c->turn.set_aside), *result;

    json_object_update_new(arguments, json_pack("{s:I, s:I}", "timeline", (json_int_t)t->reserved, "replaces",
                                                (json_int_t)c->view->state->lock.timeline));
    if (undo)
        json_object_del(arguments, "plan");
    result = run(c, "restore_promote", arguments, undo ? "the undo" : "the switch");
    if (result == NULL || !unpaused(c) || !may_inherit(c, c->turn.name))
        return;
    if (member_count(result, "taken") != 0 || !state_reservation_stands(c->view->state)) {
        json_object_update(c->data, result);
        reserve(c);
        return;
    }
    procedure_say(c, "Switching to the %s data on member %s, timeline %u", undo ? "former" : "restored", c->turn.name,
                  t->reserved);
    c->step->transition.timeline = (uint32_t)member_count(json_object_get(c->data, "plan"), "timeline");
    c->step->transition.lsn = member_count(result, "lsn");
    json_object_set_new(c->data, "switched_us", json_integer((json_int_t)c->view->wall_us));
    change(c, undo ? TRANSITION_UNDO : TRANSITION_SWITCH);
    procedure_go(c, "open", c->turn.name);
}

static void await_primary(struct procedure_call *c)
{
    const struct procedure_member *leader = procedure_primary(c->view);
    const struct procedure_member *former = procedure_find(c->view, c->view->state->lock.holder);
    bool stopping = former != NULL && former->status != NULL && state_holder_deposed(c->view->state);

    if (leader == NULL) {
        c->failing = c->turn.status == NULL;
        procedure_wait(c, stopping && !c->failing ? former : &c->turn, "the new primary does not accept writes yet");
        return;
    }
    procedure_say(c, "Member %s is the primary", leader->name);
    if (transition(c)->phase == TRANSITION_TRIAL)
        park(c, worker(c));
    else
        clean_up_and_end(c);
}

/* One that has only joined again may have kept its disk, so the undo is tried. */
static bool keeper_is_empty(const struct procedure_call *c)
{
    const struct procedure_member *m = procedure_find(c->view, transition(c)->keeper);

    return m == NULL || (m->set_aside && restore_keeper_loss(c->view->state, m->status) != NULL);
}

/* Without a primary the former data may be all that is left, until an undo has been tried. */
static void finish(struct procedure_call *c)
{
    const struct state_transition *t = transition(c);
    bool can_undo = restore_request_refusal(c->view->state, c->record, "undo") == NULL;

    if (procedure_primary(c->view) == NULL && can_undo && !keeper_is_empty(c) && t->reserved == 0) {
        refuse(c, "there is no primary with the restored data; wait for it, or run `pgquorum restore undo`");
        return;
    }
    json_object_set_new(c->data, "finished", json_true());
    change(c, TRANSITION_FINISH);
    clean_up_and_end(c);
}

static void clean(struct procedure_call *c)
{
    if (run(c, "restore_release", job_arguments(c, true), "removing the directory") != NULL)
        end(c);
}

void restore_next(struct procedure_call *c)
{
    static const struct procedure_handler steps[] = {
        {"", start},
        {"archive", archive},
        {"plan", plan},
        {"leave", leave},
        {"copy", copy},
        {"promote", promote},
        {"open", await_primary},
        {"clean", clean},
        {NULL, NULL},
    };
    const char *request = c->record->request;

    c->give_up = give_up;
    c->step->record.request[0] = '\0'; /* it counts once, if the record changes */
    json_object_del(c->data, "failed");
    if (request[0] == '\0' || same_text(c->record->step, "clean") ||
        restore_request_refusal(c->view->state, c->record, request) != NULL) {
        if (!procedure_dispatch(c, steps))
            park(c, worker(c));
    } else if (same_text(request, PROCEDURE_CANCEL)) {
        cancel(c);
    } else if (same_text(request, "inspect")) {
        procedure_go(c, "copy", worker(c));
    } else if (same_text(request, "finish")) {
        finish(c);
    } else if (same_text(request, "undo") && keeper_is_empty(c)) {
        refuse(c, "the member that kept the former data has lost it, or was removed");
    } else if (unpaused(c)) {
        reserve(c);
    }
}
