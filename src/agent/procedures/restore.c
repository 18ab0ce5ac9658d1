/* Restores the cluster to an earlier point (docs/restore/cluster.md). The state machine's rules are in
 * state_transition.h, and the members' part in policy/transition.c. Nothing is changed before the plan has succeeded.
 *
 *   "" ─► archive ─► plan ─► leave ─► copy ─► READY ─switch─► promote ─► open ─► TRIAL ─finish─► clean
 *                                               └─cancel─► clean    clean ◄─ open ◄─ promote ◄─undo─┘
 *
 * For a time or an LSN the plan is tried before "archive", since the archive usually has all that it needs.
 * READY and TRIAL are parked. A step that fails after READY parks the procedure again. */

#include "kind.h"

#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/json_struct.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/raft/second_copy.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_transition.h"

#include <stdio.h>
#include <string.h>

const char *restore_refusal(const struct state *s, json_t *arguments)
{
    struct restore_arguments a = restore_arguments_of(arguments);
    bool for_database = a.database[0] != '\0' && a.database_oid != 0;
    size_t others = (for_database ? 4U : 2U) + (json_object_get(arguments, "backup") != NULL);
    size_t targets = json_object_size(arguments) - others;
    const struct state_member *m = state_find_member(s, a.worker);

    if (!json_struct_fit(restore_arguments_keys(), 2, arguments) || targets > 1 ||
        (a.time_us > 0) + (a.lsn > 0) + (a.name[0] != '\0') != (int)targets || strlen(a.name) >= NAME_LEN ||
        strlen(a.backup) >= NAME_LEN ||
        !text_listed((const char *[]){PLACE_STANDBY, PLACE_BESIDE, PLACE_OVERWRITE, NULL}, a.place)) {
        return "expected {\"worker\": NAME, \"place\": \"standby\" or \"beside\" or \"overwrite\"}, at most one of "
               "\"time_us\", \"lsn\" and \"name\", and perhaps \"backup\": LABEL";
    }
    if (for_database && !same_text(a.place, PLACE_BESIDE))
        return "a copy of one database needs the place \"beside\"";
    return m == NULL || m->role == MEMBER_WITNESS ? "only a database member can make the copy" : NULL;
}

static bool has_partial_copy(const struct state_procedure *p)
{
    json_auto_t *data = json_from_text(p->data);

    return restore_plan_of(restore_data_of(data).plan).only != NULL;
}

const char *restore_request_refusal(const struct state *s, const struct state_procedure *p,
                                    enum procedure_request request)
{
    const struct state_transition *t = &s->transition;
    bool has_switched = t->phase == TRANSITION_TRIAL, ready = procedure_at(p) == RESTORE_READY;

    if (request == CANCEL_REQUEST)
        return t->switched > p->id ? "the restore has switched; use `pgquorum restore undo` or `... finish`" : NULL;
    if (request == SWITCH_REQUEST || request == INSPECT_REQUEST) {
        if (request == INSPECT_REQUEST && ready && t->reserved != 0)
            return "a switch has begun to change the copy; repeat it, or cancel the restore";
        if (request == SWITCH_REQUEST && has_partial_copy(p))
            return "the copy was made for `restore table`, and lacks the other databases; cancel it, and restore again";
        return ready ? NULL : "no copy is ready; see `pgquorum restore status`";
    }
    if (request != UNDO_REQUEST && request != FINISH_REQUEST)
        return "expected one of the requests inspect, switch, cancel, undo and finish";
    if (!has_switched)
        return t->switched > p->id ? "the restore is ending" : "the restore has not switched; it can be canceled";
    if (request == UNDO_REQUEST && t->keeper[0] == '\0')
        return "no member has kept the former data";
    if (request == UNDO_REQUEST && t->heir[0] != '\0' && same_text(t->keeper, t->worker))
        return "the switch is not complete on the member that keeps the former data; see `pgquorum list`";
    return NULL;
}

const char *keeper_loss(const struct state *s, const struct member_status *status)
{
    const struct state_transition *t = &s->transition;
    const struct state_member *m = state_find_member(s, t->keeper);

    if (m == NULL)
        return t->keeper[0] != '\0' ? "is no longer a member" : NULL;
    if (transition_sets_aside(t, m->name))
        return status != NULL && status->data_empty && !status->lent ? "has an empty data directory" : NULL;
    return state_admission(m->node_id) > t->switched ? "has joined again since the switch" : NULL;
}

/* ---- what is known ---- */

static const struct state_transition *transition(const struct procedure_call *c)
{
    return &c->view->state->transition;
}

static const char *worker(const struct procedure_call *c)
{
    return c->given.restore.worker;
}

static bool has_place(const struct procedure_call *c, const char *place)
{
    return same_text(c->given.restore.place, place);
}

/* Whether the copy has been ready at any time. */
static bool is_ready(const struct procedure_call *c)
{
    return c->restore.socket[0] != '\0';
}

static bool has_begun(const struct procedure_call *c)
{
    return transition(c)->procedure == c->record->id;
}

/* The arguments of a job on the worker's data, or on the keeper's. */
static struct restore_job job_on(const struct procedure_call *c, bool beside)
{
    return (struct restore_job){.beside = beside ? c->record->id : 0, .plan = c->restore.plan};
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
    procedure_go(c, transition(c)->phase == TRANSITION_TRIAL ? RESTORE_TRIAL : RESTORE_READY, member);
}

static void end(struct procedure_call *c)
{
    procedure_end(c, c->restore.finished ? PROCEDURE_SUCCEEDED : PROCEDURE_CANCELED, "");
}

/* Whether an undo has returned to the data of another member than the worker. The directory beside the worker's data
 * directory then has the worker's own former data. That is the last sound copy if the keeper's disk was damaged or
 * reverted meanwhile, which nothing here can rule out (S46). */
static bool leaves_former_data(const struct procedure_call *c)
{
    const struct state_transition *t = transition(c);

    return has_place(c, PLACE_BESIDE) && t->switched > c->record->id && !c->restore.finished &&
           t->heir_beside != c->record->id;
}

static void mention_directory(struct procedure_call *c)
{
    if (leaves_former_data(c)) {
        procedure_say(c,
                      "Member %s keeps its own former data in DATA_DIR.restore-%llu; remove that once you have "
                      "checked the cluster's rows",
                      worker(c), (unsigned long long)c->record->id);
    } else if (has_place(c, PLACE_BESIDE) && has_begun(c)) {
        procedure_say(c,
                      "Member %s may still have the directory DATA_DIR.restore-%llu; remove it once that member is "
                      "the primary or follows one",
                      worker(c), (unsigned long long)c->record->id);
    }
}

/* Removes the directory beside the worker's data directory, and ends. If the worker has yet to exchange the two, that
 * directory holds the cluster's data, and stays. */
static void clean_up_and_end(struct procedure_call *c)
{
    bool counts = transition(c)->heir[0] != '\0' && transition(c)->heir_beside == c->record->id;

    if (has_place(c, PLACE_BESIDE) && has_begun(c) && !counts && !leaves_former_data(c)) {
        procedure_go(c, RESTORE_CLEAN, worker(c));
        return;
    }
    mention_directory(c);
    end(c);
}

/* Handles a failure, whose cause the caller logs. Once the copy has been ready the procedure is parked, not ended,
 * because only the operator may give up that copy or the former data. */
void restore_give_up(struct procedure_call *c, const char *member)
{
    bool active = has_begun(c) && transition(c)->phase != TRANSITION_NONE;

    c->restore.failed = true;
    if (c->at == RESTORE_CLEAN) {
        mention_directory(c);
        end(c);
    } else if (active && is_ready(c)) {
        park(c, member);
    } else {
        mention_directory(c);
        procedure_end(c, PROCEDURE_FAILED, member);
    }
}

static bool refuse(struct procedure_call *c, const char *why)
{
    procedure_say(c, "Failed: %s", why);
    restore_give_up(c, "");
    return false;
}

static bool unpaused(struct procedure_call *c)
{
    return !c->view->pause || refuse(c, "maintenance mode is on; run `pgquorum resume` first");
}

/* Whether this member could take the leader lock after the switch; if not, the step fails. It must be checked
 * beforehand, because afterwards no other member is eligible, and so no failover could remove the obstacle. */
static bool may_inherit(struct procedure_call *c, const char *name)
{
    if (procedure_leader_unfenced(c->view)) {
        return refuse(c, "the leader was lost in maintenance mode and may still accept writes; first run "
                         "`pgquorum failover --unfenced LEADER`, or `pgquorum recover` if no standby is left");
    }
    return state_may_inherit(c->view->state, name) ||
           refuse(c, "failsafe mode would deny that member the lock; choose a member that the last primary knew, or "
                     "run `pgquorum recover` if none is left");
}

/* Has the member whose turn it is run a job. Returns the result; NULL if it waits or has given up. */
static json_t *run(struct procedure_call *c, const char *kind, struct restore_job job, const char *what)
{
    struct job_report report;

    /* A job may write to the data directory only after its member has stopped PostgreSQL and lent it (S44). */
    if (c->turn.set_aside && c->turn.status != NULL && !c->turn.status->lent) {
        procedure_wait(c, &c->turn, "it has not stopped PostgreSQL");
        return NULL;
    }
    report = procedure_job(c, &c->turn, kind, restore_job_json(job));
    if (report.error != NULL) {
        restore_give_up(c, c->turn.name); /* it may add a line, and only the last one gets the cause */
        procedure_say(c, "Failed: %s on member %s: " TEXT_CONCEALED, what, c->turn.name);
    }
    return report.result;
}

/* ---- the preparation ---- */

static void go_plan(struct procedure_call *c, bool tentative)
{
    const struct procedure_member *leader = procedure_primary(c->view);

    c->restore.tentative = tentative && leader != NULL;
    if (leader != NULL && !tentative)
        procedure_go(c, RESTORE_ARCHIVE, leader->name);
    else
        procedure_go(c, RESTORE_PLAN, worker(c));
}

static void start(struct procedure_call *c)
{
    const struct procedure_member *m = procedure_find(c->view, worker(c));

    if (m == NULL || m->status == NULL || !m->may_lead)
        refuse(c, "the member that is to restore does not answer, or is tagged nofailover");
    else if (procedure_primary(c->view) != NULL && !procedure_abandoned_backup_ended(c))
        return; /* that job could still expire backups (S41) */
    else if (unpaused(c) && may_inherit(c, m->name))
        go_plan(c, c->given.restore.time_us != 0 || c->given.restore.lsn != 0);
}

/* Has the primary archive its newest WAL. If that fails, the plan finds out whether the target needs that WAL. `latest`
 * always does, and so does a name, whose newest restore point may lie there. */
static void archive(struct procedure_call *c)
{
    struct job_report report = {.error = "it is no longer the primary"};
    bool needs_end = c->given.restore.time_us == 0 && c->given.restore.lsn == 0;

    if (procedure_primary(c->view) != NULL && c->turn.leader)
        report = procedure_job(c, &c->turn, "flush", NULL);
    else if (!procedure_silence_lasts(c))
        return;
    c->restore.complete = report.result != NULL;
    c->restore.ends_early = report.error != NULL && needs_end;
    c->restore.primary_lsn = flush_result_of(report.result).lsn;
    if (report.error != NULL || (report.result != NULL && procedure_backlogs_archived(c)))
        procedure_go(c, RESTORE_PLAN, worker(c));
}

static void begin(struct procedure_call *c, enum transition_action action)
{
    procedure_say(c, "Restoring backup %s on member %s", restore_plan_of(c->restore.plan).backup, worker(c));
    if (restore_plan_of(c->restore.plan).page_errors)
        procedure_say(c, "Warning: that backup has pages with a wrong checksum; --backup chooses another");
    if (restore_plan_of(c->restore.plan).doubtful)
        procedure_say(c, "Warning: " BACKUP_DOUBTFUL_WARNING, restore_plan_of(c->restore.plan).backup);
    change(c, action);
    procedure_go(c, RESTORE_COPY, worker(c));
}

static bool has_backlog(const struct procedure_member *m)
{
    return m->status != NULL && (m->status->archive.kept_files > 0 || m->status->archive.given_up[0] != '\0');
}

static void plan(struct procedure_call *c)
{
    const struct state *s = c->view->state;
    uint32_t timeline = s->lock.timeline > s->transition.floor ? s->lock.timeline : s->transition.floor;
    struct restore_job job = job_on(c, has_place(c, PLACE_BESIDE));
    json_t *result;

    job.target = c->arguments;
    job.timeline = timeline;
    job.system_id = s->cluster.system_id;
    job.complete = c->restore.complete;
    job.tentative = c->restore.tentative;
    job.ends_early = !c->restore.complete; /* also without a primary, since nobody knows where the WAL ends */
    job.backlog = ANY_OF(c->view->members, c->view->members_nr, m, has_backlog(m));
    job.primary_lsn = c->restore.primary_lsn;
    job.counts = !c->turn.barred;
    job.at_floor = timeline == s->transition.floor;
    job.instead = s->lock.timeline < timeline ? s->lock.timeline : 0;
    result = run(c, "restore_plan", job, "the plan");
    if (result == NULL || !unpaused(c))
        return;
    if (restore_result_of(result).again) {
        go_plan(c, false);
        return;
    }
    if (c->restore.ends_early) { /* only now, since the plan names a fault of the repository */
        refuse(c, "the primary's newest commits are not archived, so `latest` would lose them. Repair archiving (see "
                  "`pgquorum doctor`), or give the target as a time (see `pgquorum backup list`)");
        return;
    }
    if (has_place(c, PLACE_OVERWRITE) && c->view->members_nr == 1 && !procedure_received_wal_archived(c))
        return;
    c->restore.plan = result;
    if (has_place(c, PLACE_BESIDE))
        begin(c, TRANSITION_BEGIN_BESIDE);
    else if (has_place(c, PLACE_OVERWRITE) && (procedure_primary(c->view) == NULL || c->view->members_nr == 1))
        begin(c, TRANSITION_BEGIN_FORCED);
    else
        procedure_go(c, RESTORE_LEAVE, worker(c));
}

static bool has_other_standby(const struct procedure_call *c)
{
    return ANY_OF(c->view->members, c->view->members_nr, m,
                  !same_text(m->name, worker(c)) && !m->barred && m->status != NULL && m->status->streaming &&
                      !m->status->nosync);
}

/* The primary replaces the worker in the synchronous set as usual, so no commit loses a copy that it relies on. */
static void leave(struct procedure_call *c)
{
    const struct state *s = c->view->state;
    bool needs_standby = !commits_may_go_alone(s, c->view->dynconf, s->lock.holder, "");

    if (!unpaused(c))
        return;
    if (c->turn.leader)
        refuse(c, "the member that is to restore is the leader; choose a standby");
    else if (needs_standby && s->sync.active && !has_other_standby(c) && procedure_primary(c->view) != NULL)
        refuse(c, c->view->dynconf->sync_strict
                      ? "with synchronous_mode_strict, commits would wait for the only standby during the restore"
                      : "commits would wait during the restore, since no other standby streams");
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
    struct restore_job job = job_on(c, transition(c)->beside);
    struct restore_result ready;
    json_t *result;

    job.restored = is_ready(c);
    result = run(c, "restore_copy", job, "the restore");
    c->failing = false; /* hours of work may wait for a reboot */
    if (result == NULL)
        return;
    ready = restore_result_of(result);
    c->restore.socket = ready.socket;
    c->restore.user = ready.user;
    c->restore.caveat = ready.caveat;
    park(c, worker(c));
}

static void cancel(struct procedure_call *c)
{
    const struct state_transition *t = transition(c);
    const struct state_member *m = state_find_member(c->view->state, worker(c));
    bool has_copy = is_ready(c) && m != NULL && state_admission(m->node_id) < c->record->id; /* not on a new host */

    procedure_say(c, "Canceled on request");
    if (has_begun(c) && t->phase == TRANSITION_PREPARING && t->reserved == 0 && has_copy && !t->beside)
        change(c, TRANSITION_RETURN);
    clean_up_and_end(c);
}

/* ---- switch and undo ---- */

/* The member that has the data of the next switch or undo. */
static const char *next_heir(const struct procedure_call *c)
{
    const struct state_transition *t = transition(c);

    return t->phase == TRANSITION_TRIAL ? t->keeper : t->worker;
}

/* Reserves a timeline ID that was never used (S8). The statuses count too, because a member may know of a timeline that
 * it has not recorded yet. */
static void reserve(struct procedure_call *c)
{
    uint64_t top = c->view->state->lock.timeline_top, archived = c->restore.taken;

    if (state_promotion_pending(c->view->state)) {
        procedure_wait(c, NULL, "a promotion is under way");
        return;
    }
    EACH_MEMBER(c, m)
    {
        if (m->status != NULL && m->status->timeline > top)
            top = m->status->timeline;
    }
    c->step->transition.timeline = (uint32_t)(archived > top ? archived : top) + 1;
    change(c, TRANSITION_RESERVE);
    procedure_go(c, RESTORE_PROMOTE, next_heir(c));
}

/* Whether the last WAL of the data that is given up reaches the archive, as it does when a primary stops in order. A
 * single member that is overwritten has stopped before its copy was made. */
static bool archives_last_wal(const struct procedure_call *c)
{
    const struct procedure_member *primary = procedure_primary(c->view);

    if (primary != NULL)
        return primary->status->archive.error[0] == '\0';
    return has_place(c, PLACE_OVERWRITE) && c->view->members_nr == 1 && (c->restore.tentative || c->restore.complete);
}

/* All that can fail or take long happens here, while the primary still serves. */
static void promote(struct procedure_call *c)
{
    const struct state_transition *t = transition(c);
    bool undo = t->phase == TRANSITION_TRIAL;
    struct restore_job job = job_on(c, !c->turn.set_aside);
    struct restore_result promoted;
    json_t *result;

    job.timeline = t->reserved;
    job.replaces = c->view->state->lock.timeline;
    job.unarchived = !archives_last_wal(c);
    job.plan = undo ? NULL : job.plan;
    result = run(c, "restore_promote", job, undo ? "the undo" : "the switch");
    if (result == NULL || !unpaused(c) || !may_inherit(c, c->turn.name) || !procedure_received_wal_archived(c))
        return;
    promoted = restore_result_of(result);
    if (promoted.taken != 0 || !state_reservation_stands(c->view->state)) {
        if (promoted.taken != 0)
            c->restore.taken = promoted.taken;
        reserve(c);
        return;
    }
    procedure_say(c, "Switching to the %s data on member %s, timeline %u", undo ? "former" : "restored", c->turn.name,
                  t->reserved);
    c->step->transition.timeline = (uint32_t)restore_plan_of(c->restore.plan).timeline;
    c->step->transition.lsn = promoted.lsn;
    c->restore.switched_us = c->view->wall_us;
    change(c, undo ? TRANSITION_UNDO : TRANSITION_SWITCH);
    procedure_go(c, RESTORE_OPEN, c->turn.name);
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

/* A keeper that has only joined again may have kept its disk. It does not count as empty, so the undo is tried. */
static bool keeper_is_empty(const struct procedure_call *c)
{
    const struct procedure_member *m = procedure_find(c->view, transition(c)->keeper);

    return m == NULL || (m->set_aside && keeper_loss(c->view->state, m->status) != NULL);
}

/* Without a primary the former data may be all that is left, until an undo has been tried. */
static void finish(struct procedure_call *c)
{
    const struct state_transition *t = transition(c);
    bool can_undo = restore_request_refusal(c->view->state, c->record, UNDO_REQUEST) == NULL;

    if (procedure_primary(c->view) == NULL && can_undo && !keeper_is_empty(c) && t->reserved == 0) {
        refuse(c, "there is no primary with the restored data; wait for it, or run `pgquorum restore undo`");
        return;
    }
    c->restore.finished = true;
    change(c, TRANSITION_FINISH);
    clean_up_and_end(c);
}

static void clean(struct procedure_call *c)
{
    if (run(c, "restore_release", job_on(c, true), "removing the directory") != NULL)
        end(c);
}

/* Data is overwritten only in the place that the operator has chosen, and given up only on request (S44, S45). */
static void check_invariant(struct procedure_call *c)
{
    const struct transition_change *change = &c->step->transition;
    enum transition_action action = change->action;

    INVARIANT(c, action != TRANSITION_BEGIN_FORCED || (has_place(c, PLACE_OVERWRITE) && c->restore.plan != NULL));
    INVARIANT(c, action != TRANSITION_BEGIN || (!has_place(c, PLACE_BESIDE) && c->restore.plan != NULL));
    INVARIANT(c, action != TRANSITION_SWITCH || (is_ready(c) && change->lsn != 0));
    INVARIANT(c, restore_plan_of(c->restore.plan).only == NULL ||
                     (has_place(c, PLACE_BESIDE) && action != TRANSITION_SWITCH));
    INVARIANT(c, action != TRANSITION_UNDO || change->lsn != 0);
    INVARIANT(c, c->at != RESTORE_OPEN || procedure_at(&c->step->record) != RESTORE_CLEAN || !leaves_former_data(c));
    INVARIANT(c, action != TRANSITION_FINISH || c->request == FINISH_REQUEST);
}

void restore_next(struct procedure_call *c)
{
    static procedure_handler *const steps[UNKNOWN_STEP] = {
        [FIRST_STEP] = start,  [RESTORE_ARCHIVE] = archive, [RESTORE_PLAN] = plan,          [RESTORE_LEAVE] = leave,
        [RESTORE_COPY] = copy, [RESTORE_PROMOTE] = promote, [RESTORE_OPEN] = await_primary, [RESTORE_CLEAN] = clean,
    };

    c->restore.failed = false;
    if (c->request == NO_REQUEST || c->at == RESTORE_CLEAN) {
        if (!procedure_dispatch(c, steps))
            park(c, worker(c));
    } else if (c->request == CANCEL_REQUEST) {
        cancel(c);
    } else if (c->request == INSPECT_REQUEST) {
        procedure_go(c, RESTORE_COPY, worker(c));
    } else if (c->request == FINISH_REQUEST) {
        finish(c);
    } else if (c->request == UNDO_REQUEST && keeper_is_empty(c)) {
        refuse(c, "the member that kept the former data has lost it, or was removed");
    } else if (unpaused(c) && may_inherit(c, next_heir(c))) { /* before the promotion changes the data */
        reserve(c);
    }
    check_invariant(c);
}
