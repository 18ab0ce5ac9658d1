/* The steps of a major upgrade from its commit on (upgrade.h). The new version serves clients, and gets a pgBackRest
 * stanza, statistics and a backup. The keeper holds the old version's data until the operator finishes the upgrade or
 * rolls it back. */

#include "upgrade.h"

#include "agent/procedures/kind.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/state_rotation.h"
#include "pgquorum/raft/state_transition.h"
#include "pgquorum/raft/status.h"

#include <stdio.h>
#include <string.h>

enum {
    RETRY_US = 10000000,
    CHECK_MS = 60000, /* for the members' checks of the way back */
    FACTS_MS = 10000
}; /* for a member that has just started to show its data and slots, or to stream */

static const struct state_transition *transition(const struct procedure_call *c)
{
    return &c->view->state->transition;
}

static bool on_new_version(const struct procedure_call *c)
{
    return upgrade_in_phase(c->view->state, c->record, TRANSITION_TRIAL);
}

/* Whether a member still has data of the version that is not running. If none has, the operator has nothing to
 * decide. */
static bool keeps_other_version(const struct state *s, const struct state_procedure *p)
{
    const struct state_transition *t = &s->transition;

    return t->procedure == p->id && t->phase != TRANSITION_NONE && (t->keeper[0] != '\0' || t->barred_nr > 0);
}

/* Parks the procedure while a member keeps the other version or the stanza has yet to move, and otherwise ends it. */
static void rest(struct procedure_call *c, const char *member)
{
    bool finished = c->step->transition.action == TRANSITION_FINISH;

    if ((!finished && keeps_other_version(c->view->state, c->record)) || c->upgrade.stanza_due) {
        c->step->record.state = PROCEDURE_PARKED;
        procedure_go(c, UPGRADE_TRIAL, member);
        return;
    }
    if (on_new_version(c))
        c->step->transition.action = TRANSITION_FINISH;
    procedure_end(c, c->upgrade.rolled_back ? PROCEDURE_CANCELED : PROCEDURE_SUCCEEDED, member);
}

void upgrade_trial_give_up(struct procedure_call *c, const char *member)
{
    c->upgrade.refused = true;
    c->upgrade.reindex_due = c->upgrade.reindex_due && c->upgrade.rolled_back; /* clients get in now */
    rest(c, member);
}

static bool refuse(struct procedure_call *c, const char *why)
{
    procedure_say(c, "Failed: %s", why);
    upgrade_trial_give_up(c, "");
    return false;
}

/* Checks that each member can run the other version, as the cluster is configured now. Without a primary, only a keeper
 * that lacks the programs is an obstacle. Returns false if the procedure must wait, or has refused. */
static bool other_version_runs(struct procedure_call *c)
{
    struct upgrade_job arguments = {.to = transition(c)->upgrade.other_major, .libraries = c->upgrade.libraries};
    json_t *results[MEMBERS_MAX] = {0};
    bool binding = procedure_primary(c->view) != NULL;

    for (unsigned i = 0; i < c->view->members_nr; i++) {
        const struct procedure_member *m = &c->view->members[i];

        if (m->status != NULL)
            results[i] = procedure_job(c, m, "upgrade_return", upgrade_job_json(arguments)).result;
        binding = binding || (m->set_aside && results[i] != NULL && upgrade_result_of(results[i]).lacks_programs);
    }
    if (c->lack != NULL && c->waited_ms < CHECK_MS)
        return false;
    if (upgrade_say_results(c, results))
        return true;
    if (!binding)
        procedure_say(c, "%-7s going on nevertheless, because there is no primary; correct that at once", "risk");
    return !binding || refuse(c, "a member could not run that version; correct that, and repeat the command");
}

/* ---- canceling a rollback ---- */

/* Why the keeper of the new version could not become the primary, or NULL. */
static const char *redo_obstacle(const struct procedure_call *c)
{
    const struct procedure_member *m = procedure_find(c->view, transition(c)->keeper);

    if (c->view->pause)
        return "maintenance mode is on; run `pgquorum resume` first";
    if (m == NULL || m->status == NULL || !m->status->data_known || m->status->data_empty ||
        !transition_supersedes(transition(c), m->status->system_id))
        return "the member that keeps the new version does not answer, or does not have that data; see `pgquorum list`";
    return state_may_inherit(c->view->state, m->name)
               ? NULL
               : "failsafe mode would keep the member with the new version from leading";
}

static void redo(struct procedure_call *c)
{
    const struct state_procedure *rotation = procedure_newest(c->view->procedures, PROCEDURE_ROTATE, true);
    const struct state_transition *t = transition(c);

    /* A state that release 0.3.0 has stored can have a rotation of secrets after a rollback. */
    if (rotation != NULL && rotation->id > t->switched)
        procedure_say(c, "%-7s that data has missed a rotation; see docs/secure/leaked-secrets.md#rotating-by-hand",
                      "risk");
    procedure_say(c, "Returning to PostgreSQL %u on member %s", t->upgrade.other_major, t->keeper);
    c->step->transition = (struct transition_change){.action = TRANSITION_REDO, .epoch = c->view->state->lock.epoch};
    c->upgrade.rolled_back = false;
    c->upgrade.stanza_due = true;
    procedure_go(c, UPGRADE_OPEN, t->keeper);
}

static void cancel_rollback(struct procedure_call *c)
{
    const char *obstacle = redo_obstacle(c);

    if (obstacle != NULL)
        refuse(c, obstacle);
    else if (other_version_runs(c))
        redo(c);
}

/* A return to the new version loses nothing if the old version has not had the lock since the rollback, and the keeper
 * was the last holder, which has all commits of the new version (S57). */
static bool redo_loses_nothing(const struct procedure_call *c)
{
    const struct state_lock *lock = &c->view->state->lock;

    return transition(c)->phase == TRANSITION_UNDONE && transition(c)->heir[0] != '\0' && lock->phase == LOCK_FREE &&
           same_text(lock->holder, transition(c)->keeper) && redo_obstacle(c) == NULL;
}

/* ---- after the commit, and after a rollback ---- */

/* Waits for the primary and its synchronous standby. Commits block until that standby streams, and the jobs of the next
 * steps would delay it. */
static void await_primary(struct procedure_call *c)
{
    const struct procedure_member *standby = procedure_find(c->view, c->view->state->sync.standbys[0]);
    const struct procedure_member *primary = procedure_primary(c->view);
    uint64_t paused_ms = c->upgrade.paused_ms + c->waited_ms;

    if (c->upgrade.reindex_due && !c->upgrade.rolled_back) {
        upgrade_rebuild_indexes(c);
        return;
    }
    if (c->turn.status == NULL && c->waited_ms >= FACTS_MS && redo_loses_nothing(c)) {
        procedure_say(c, "Failed: member %s was lost before it became the primary", c->turn.name);
        redo(c);
        return;
    }
    if (primary == NULL) {
        c->failing = c->turn.status == NULL && transition(c)->phase == TRANSITION_UNDONE; /* none can take over */
        procedure_wait(c, c->turn.status != NULL ? &c->turn : NULL, "the primary does not accept writes yet");
        return;
    }
    if (standby != NULL && standby->status != NULL && !standby->status->streaming && c->waited_ms < FACTS_MS) {
        procedure_wait(c, standby, "it does not stream yet");
        return;
    }
    procedure_say(c, "Member %s is the primary, with PostgreSQL %u", primary->name, transition(c)->upgrade.major);
    if (transition(c)->switched < c->record->id) {
        c->upgrade.paused_ms = paused_ms;
        procedure_say(c, "Writes paused for about %.1f s", (double)paused_ms / 1000);
    }
    procedure_go(c, UPGRADE_STANZA, primary->name);
}

/* Has whichever member is the primary run a job. True when that has ended; an error undoes nothing. */
static bool run_on_primary(struct procedure_call *c, const char *kind, const char *what, struct job_report *ret)
{
    const struct procedure_member *primary = procedure_primary(c->view);

    *ret = (struct job_report){0};
    if (primary == NULL)
        return procedure_wait(c, NULL, "it has no primary");
    *ret = upgrade_job(c, primary, kind, (struct upgrade_job){0});
    (void)upgrade_say_results(c, (json_t *[MEMBERS_MAX]){ret->result});
    if (ret->error != NULL) {
        procedure_say(c, "%-7s %s has failed; the log of member %s says why, and what to do", "risk", what,
                      primary->name);
    }
    return ret->result != NULL || ret->error != NULL;
}

static void back_up_or_rest(struct procedure_call *c)
{
    if (c->upgrade.backup_due)
        procedure_go(c, UPGRADE_BACKUP, "");
    else
        rest(c, "");
}

/* Moves pgBackRest's stanza to the running version. Archiving fails until this has succeeded. */
static void stanza(struct procedure_call *c)
{
    struct job_report report;

    if (!run_on_primary(c, "upgrade_stanza", "pgBackRest's stanza-upgrade", &report))
        return;
    c->upgrade.stanza_due = report.result == NULL;
    c->upgrade.backup_due = upgrade_result_of(report.result).backup;
    c->backup.attempts = 0;
    if (c->upgrade.analyzed || c->upgrade.rolled_back)
        back_up_or_rest(c);
    else
        procedure_go(c, UPGRADE_ANALYZE, c->turn.name);
}

static void analyze(struct procedure_call *c)
{
    struct job_report report;

    if (!run_on_primary(c, "upgrade_analyze", "ANALYZE", &report))
        return;
    if (report.result != NULL)
        c->upgrade.stale_indexes = upgrade_result_of(report.result).stale_indexes;
    c->upgrade.analyzed = true;
    back_up_or_rest(c);
}

/* A failed backup does not fail the upgrade, because the schedule tries again. */
static void back_up(struct procedure_call *c)
{
    struct state_procedure *next = &c->step->record;
    char member[NAME_LEN];

    backup_take(c, "full");
    if (next->state == PROCEDURE_RUNNING)
        return;
    memcpy(member, next->member, NAME_LEN);
    c->upgrade.backup_due = false;
    rest(c, member);
}

/* ---- finish ---- */

/* Whether the keeper's slot on the primary has kept all WAL of the new version, which the keeper must replay. */
static bool can_catch_up(const struct procedure_call *c, const struct procedure_member *primary)
{
    const struct slot_status *slot;
    char name[NAME_LEN];

    slot_name(c->turn.name, name);
    slot = member_status_slot(primary->status, name);
    return slot != NULL && slot->wal != SLOT_WAL_LOST && slot->restart_lsn != 0 &&
           slot->restart_lsn <= c->upgrade.checkpoint_lsn;
}

/* Finishes the upgrade: the keeper converts its own files, or else takes a base backup. This needs a primary on the new
 * version, since without one the keeper's data may be all that is left. */
static void build(struct procedure_call *c)
{
    const struct procedure_member *primary = procedure_primary(c->view);
    bool kept = procedure_find(c->view, c->turn.name) != NULL;
    bool usable = primary != NULL && c->turn.status != NULL && c->turn.status->lent && can_catch_up(c, primary);
    struct job_report report = {.error = ""};

    if (kept && !usable && (c->waited_ms < FACTS_MS || member_just_silent(&c->turn))) {
        procedure_wait(c, &c->turn, "it does not answer, or no primary has its WAL");
        return;
    }
    if (kept && primary == NULL) {
        refuse(c, "there is no primary with the new version; wait for it, or run `pgquorum upgrade rollback`");
        return;
    }
    if (usable && transition(c)->reserved == 0) {
        report = upgrade_job(c, &c->turn, "upgrade_build",
                             (struct upgrade_job){.stop_lsn = c->upgrade.stop_lsn, .digest = c->upgrade.digest});
    }
    if (report.result == NULL && report.error == NULL)
        return;
    if (kept) {
        procedure_say(c, "Member %s %s", c->turn.name,
                      report.result != NULL ? "has built the new version from its own files, and catches up"
                                            : "cannot use its own files, and takes a base backup");
    }
    c->step->transition.action = TRANSITION_FINISH;
    if (primary != NULL && (c->upgrade.stanza_due || c->upgrade.backup_due || !c->upgrade.analyzed))
        procedure_go(c, UPGRADE_STANZA, primary->name);
    else
        rest(c, "");
}

/* ---- rollback ---- */

/* After the undo no other member is eligible, so the keeper must be able to get the lock. */
static bool may_roll_back(struct procedure_call *c)
{
    const struct procedure_member *keeper = procedure_find(c->view, transition(c)->keeper);

    if (c->view->pause)
        return refuse(c, "maintenance mode is on; run `pgquorum resume` first");
    if (keeper == NULL || keeper->status == NULL)
        return refuse(c, "the member that keeps the old version does not answer");
    if (keeper_loss(c->view->state, keeper->status) != NULL)
        return refuse(c, "the member that kept the old version has lost it; run `pgquorum upgrade finish`");
    if (procedure_leader_unfenced(c->view)) {
        return refuse(c, "the leader was lost in maintenance mode and may still accept writes; first run "
                         "`pgquorum failover --unfenced LEADER`");
    }
    return state_may_inherit(c->view->state, keeper->name) ||
           refuse(c, "failsafe mode would keep the member with the old version from leading");
}

/* Begins a rollback by reserving an unused timeline ID for the keeper's promotion. */
static void reserve(struct procedure_call *c)
{
    uint32_t top = transition(c)->upgrade.other_timeline_top, own;

    if (!may_roll_back(c) || !other_version_runs(c))
        return;
    own = procedure_find(c->view, transition(c)->keeper)->status->timeline;
    c->step->transition =
        (struct transition_change){.action = TRANSITION_RESERVE, .timeline = (own > top ? own : top) + 1};
    procedure_go(c, UPGRADE_PROMOTE, transition(c)->keeper);
}

/* Chooses the member that keeps the new version after a rollback. The primary is best, since it has all commits of the
 * new version. Any other member has at least those from before the upgrade. */
static const char *next_keeper(const struct procedure_call *c)
{
    const char *name = transition(c)->worker;

    for (const struct procedure_member *m = c->view->members; m < c->view->members + c->view->members_nr; m++) {
        if (m->status == NULL || m->barred || !m->may_lead || m->status->data_empty)
            continue;
        if (same_text(m->name, c->view->state->lock.holder))
            return m->name;
        name = m->name;
    }
    return name;
}

/* Promotes the keeper's data, and only then switches the cluster back. So a failure leaves the new version serving. */
static void promote(struct procedure_call *c)
{
    const struct state_transition *t = transition(c);
    struct job_report report = {0};

    if (!may_roll_back(c))
        return;
    procedure_wait(c, &c->turn, "it has not stopped PostgreSQL");
    if (c->turn.status->lent) {
        report = procedure_job(
            c, &c->turn, "upgrade_promote",
            restore_job_json((struct restore_job){.timeline = t->reserved, .replaces = c->turn.status->timeline}));
    }
    if (report.error != NULL) {
        procedure_say(c, "Failed: the rollback on member %s: " TEXT_CONCEALED, c->turn.name);
        upgrade_trial_give_up(c, c->turn.name);
    } else if (report.result != NULL && procedure_silence_lasts(c)) {
        procedure_say(c, "Returning to PostgreSQL %u on member %s, timeline %u", t->upgrade.other_major, c->turn.name,
                      t->reserved);
        c->step->transition =
            (struct transition_change){.action = TRANSITION_UNDO, .lsn = restore_result_of(report.result).lsn};
        snprintf(c->step->transition.keeper, NAME_LEN, "%s", next_keeper(c));
        c->upgrade.rolled_back = c->upgrade.stanza_due = true;
        procedure_go(c, UPGRADE_OPEN, c->turn.name);
    }
}

/* Gives up the new version's data after a rollback. This needs a primary, since without one that data may be all that
 * is left. */
static void finish_rollback(struct procedure_call *c)
{
    if (procedure_primary(c->view) == NULL) {
        refuse(c, NO_OLD_PRIMARY);
        return;
    }
    c->step->transition.action = TRANSITION_FINISH;
    rest(c, "");
}

/* Data of either version is given up only at the operator's request (S57). */
static void check_invariant(struct procedure_call *c)
{
    enum transition_action action = c->step->transition.action;
    bool asked_to_finish = c->at == UPGRADE_BUILD || c->request == FINISH_REQUEST;

    INVARIANT(c, action != TRANSITION_FINISH || asked_to_finish || !keeps_other_version(c->view->state, c->record));
    INVARIANT(c, action != TRANSITION_UNDO || (c->at == UPGRADE_PROMOTE && c->step->transition.lsn != 0));
    INVARIANT(c, action != TRANSITION_REDO || c->request == REDO_REQUEST || redo_loses_nothing(c));
}

void upgrade_trial_next(struct procedure_call *c)
{
    static procedure_handler *const steps[UNKNOWN_STEP] = {
        [UPGRADE_OPEN] = await_primary, [UPGRADE_STANZA] = stanza,   [UPGRADE_ANALYZE] = analyze,
        [UPGRADE_BACKUP] = back_up,     [BACKUP_TAKE] = back_up,     [BACKUP_PAUSE] = back_up,
        [UPGRADE_BUILD] = build,        [UPGRADE_PROMOTE] = promote,
    };

    c->upgrade.refused = false;
    if (c->request == ROLLBACK_REQUEST) {
        reserve(c);
    } else if (c->request == REDO_REQUEST) {
        cancel_rollback(c);
    } else if (c->request == FINISH_REQUEST && !on_new_version(c)) {
        finish_rollback(c);
    } else if (c->request == FINISH_REQUEST) {
        procedure_go(c, UPGRADE_BUILD, transition(c)->keeper);
    } else if (!procedure_dispatch(c, steps)) {
        rest(c, "");
    }
    check_invariant(c);
}

/* ---- while it is parked ---- */

bool upgrade_due(const struct procedure_view *v, struct state_procedure *ret)
{
    const struct state_procedure *p = procedure_newest(v->procedures, PROCEDURE_UPGRADE, false);
    bool stanza_due;

    if (p == NULL || p->state != PROCEDURE_PARKED || !upgrade_committed(v->state, p))
        return false;
    stanza_due = upgrade_stanza_due(v->procedures);
    if (stanza_due && v->wall_us < procedure_changed_us(p, v->wall_us) + RETRY_US)
        return false;
    if (!stanza_due && keeps_other_version(v->state, p))
        return false;
    *ret = *p;
    ret->state = PROCEDURE_RUNNING;
    ret->arguments = strdup(p->arguments);
    ret->data = strdup(p->data);
    ret->log = NULL;
    snprintf(ret->step, sizeof(ret->step), "%s", step_name(stanza_due ? UPGRADE_STANZA : UPGRADE_TRIAL));
    if (ret->arguments == NULL || ret->data == NULL)
        state_procedure_close(ret);
    return ret->data != NULL;
}
