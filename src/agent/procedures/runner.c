/* Runs this node's part in a procedure. A step only makes the request that an operator could make, so the policy still
 * puts fencing and failover first. */

#include "agent/agent_private.h"
#include "agent/proposals.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/jobs.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/engine.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/state_transition.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SCHEDULE_MS = 500 };
enum { SWITCHOVER_RETRY_MS = 5000 };

const struct state_procedure *agent_procedure(const struct agent *a)
{
    bool current = a->view.raft.ready && a->view.raft.quorum && !a->view.raft.replays_past;

    return current ? state_running_procedure(&agent_state(a)->procedures) : NULL;
}

const char *agent_procedure_wait(const struct agent *a)
{
    return a->procedure.step.waiting;
}

void agent_procedure_status(struct agent *a, struct member_status *s)
{
    const struct state_procedure *p = agent_procedure(a);
    const struct port_postgres *port = &a->cfg.postgres;
    const struct ha_view *v = &a->view;
    bool leaving = a->requests.restart_asked || v->asked.stop || a->pending[PROPOSAL_SWITCHOVER].out ||
                   (v->lock.ours && v->cluster.request_due) || a->shown.host.state == HOST_REBOOTING;
    bool starting = s->state == PG_STARTING || s->state == PG_START_FAILED;

    s->procedure_version = p != NULL && !leaving ? agent_state(a)->procedures.version : 0;
    s->settings_loading = p != NULL && !port->settings_loaded(port->ctx);
    if (p == NULL)
        return;
    if (a->procedure.id != p->id)
        a->procedure = (struct agent_procedure){.id = p->id};
    s->nosync = s->nosync || procedure_releases(p, s->name);
    snprintf(s->procedure_error, sizeof(s->procedure_error), "%s",
             a->procedure.error[0] == '\0' && starting ? v->pg->failure : a->procedure.error);
}

static const char *site_successor(const struct ha_view *v, const struct agent_member *members, unsigned n)
{
    const char *name = NULL;
    struct ha_peer best, candidate;

    for (const struct agent_member *m = members; m < members + n; m++) {
        if (m->absent || m->status == NULL || !ha_view_destined(v, m->name, m->record->site))
            continue;
        candidate_named(v, m->name, &candidate);
        if (eligible_for(v, &candidate, LEAD_BEGIN_SWITCHOVER) &&
            (name == NULL || ranking_before_planned(&candidate, &best))) {
            best = candidate;
            name = m->name;
        }
    }
    return name;
}

static bool window_is_open(const struct agent *a)
{
    return window_opened_us(&a->dynconf, a->view.wall_us) != 0;
}

/* The previous release could not carry a reboot's step on, so hosts reboot only when all have this one's commands. */
static enum window_reboots allowed_reboots(const struct agent *a)
{
    char why_not[REASON_LEN];

    if (a->dynconf.window_reboots == REBOOTS_OFF || !dcs_supports(a->cfg.dcs, COMMAND_SITE_ALONE, why_not))
        return REBOOTS_OFF;
    return a->dynconf.window_reboots;
}

bool agent_host_status_wanted(const struct agent *a)
{
    return a->dynconf.window_reboots != REBOOTS_OFF && (window_is_open(a) || window_owns(agent_procedure(a)));
}

static enum stop_verdict judge_stop(struct agent *a)
{
    const struct state_procedure *p = agent_procedure(a);
    bool in_window = p != NULL ? window_owns(p) : window_is_open(a);
    bool needed = reboot_turn(&agent_state(a)->procedures) != NULL || in_window;
    struct forecast *f = needed ? forecast_new(a) : NULL;
    enum stop_verdict verdict = f != NULL ? forecast_stop(f, (char[EXPLAIN_LEN]){0}) : STOP_NOT_NOW;

    free(f);
    return verdict;
}

static struct procedure_member member_as_heard(const struct agent_member *m)
{
    if (m->absent)
        return (struct procedure_member){.name = m->name, .last_status = m->status, .silent_ms = m->age_ms};
    return (struct procedure_member){.name = m->name, .status = m->status};
}

/* Builds the view of the cluster from which a procedure decides. Database members come first, then witnesses. */
static void gather(struct agent *a, struct agent_member members[MEMBERS_MAX], struct procedure_view *ret)
{
    unsigned n = agent_members(a, members, MEMBERS_MAX);
    struct ha_peer successor, holder, candidate;
    bool found = eligibility_successor(&a->view, LEAD_BEGIN_SWITCHOVER, &successor);

    candidate_named(&a->view, a->view.lock.holder, &holder);
    *ret = (struct procedure_view){.now_ms = a->view.now_ms,
                                   .version = agent_state(a)->procedures.version,
                                   .self = a->view.name,
                                   .wall_us = a->view.wall_us,
                                   .term_age_ms = a->view.now_ms - a->jobs.term_ms,
                                   .config = a->dynconf.document,
                                   .procedures = &agent_state(a)->procedures,
                                   .state = agent_state(a),
                                   .dynconf = &a->dynconf,
                                   .clean_successor = fitter_successor(&a->view, UNFIT_DAMAGED),
                                   .session_successor = fitter_successor(&a->view, UNFIT_SESSIONS),
                                   .site_successor = site_successor(&a->view, members, n),
                                   .votes_moving = dcs_votes_moving(a->cfg.dcs),
                                   .stop = judge_stop(a),
                                   .reboots = allowed_reboots(a),
                                   .successor_lacks_slots = found && successor.slots_missing,
                                   .pause = a->dynconf.pause,
                                   .request_due = a->view.cluster.request_due,
                                   .successor = found && successor.unfit <= holder.unfit};
    for (const struct agent_member *m = members; m < members + n; m++) {
        struct procedure_member member = member_as_heard(m);

        if (m->record->role == MEMBER_WITNESS)
            continue;
        candidate_named(&a->view, m->name, &candidate);
        member.leader = m->leader;
        member.may_lead = m->status == NULL || !m->status->nofailover;
        member.barred = transition_bars(&a->view.transition, m->name);
        member.set_aside = transition_sets_aside(&a->view.transition, m->name);
        member.standby_site = candidate.standby_site;
        member.cascades =
            candidate.replicatefrom[0] != '\0' && !same_text(candidate.replicatefrom, a->view.lock.holder);
        ret->members[ret->members_nr++] = member;
    }
    for (const struct agent_member *m = members; m < members + n; m++) {
        if (m->record->role == MEMBER_WITNESS)
            ret->members[ret->members_nr + ret->witnesses_nr++] = member_as_heard(m);
    }
}

/* Proposes the procedure's next record to the Raft log, together with a change of the transition unless that is
 * NULL. */
static void propose(struct agent *a, const struct state_procedure *record, const struct transition_change *transition)
{
    struct command c = {.type = COMMAND_PROCEDURE,
                        .procedure = {.expected_version = agent_state(a)->procedures.version, .record = *record}};
    const char *step = record->step;

    c.procedure.record.changed_us = a->view.wall_us;
    if (transition != NULL)
        c.procedure.transition = *transition;
    if (!agent_propose(a, PROPOSAL_PROCEDURE, &c))
        return;
    if (step[0] == '\0')
        step = record->state != PROCEDURE_RUNNING ? "ending" : "next step";
    else if (record->state == PROCEDURE_PARKED && procedure_is_long(record))
        step = "suspended on";
    log_info(a->cfg.log, "procedure %s: %s %s", record->kind, step, record->member);
}

static void propose_config(struct agent *a, const struct state_procedure *p, const json_t *change)
{
    struct command c = {.type = COMMAND_CONFIG};
    json_auto_t *document = json_from_text(agent_state(a)->config.json);

    c.config.expected_version = agent_state(a)->config.version;
    c.config.wall_us = a->view.wall_us;
    memcpy(c.config.author, p->author, NAME_LEN);
    if (!json_is_object(document) || !dynconf_merge(document, change))
        return;
    c.config.json = json_dumps(document, JSON_COMPACT);
    if (c.config.json != NULL)
        agent_propose(a, PROPOSAL_CONFIG, &c);
    free(c.config.json);
}

const struct job_request *agent_wanted_job(const struct agent *a)
{
    return &a->jobs.wanted;
}

uint64_t agent_procedure_beside(const struct agent *a)
{
    return a->jobs.beside;
}

static void note_suspended(struct agent *a)
{
    struct agent_member members[MEMBERS_MAX];
    struct procedure_view view;

    a->jobs.beside = 0;
    if (procedure_suspended(&agent_state(a)->procedures) == NULL)
        return;
    gather(a, members, &view);
    a->jobs.beside = procedure_beside(&view);
}

/* Records which job this member should run. The previous choice stays while a new record is being committed, and during
 * a short loss of the majority. `step` is NULL without a running procedure, or without a majority. */
static void want_job(struct agent *a, const struct procedure_step *step)
{
    struct agent_jobs *jobs = &a->jobs;
    bool undecided =
        step != NULL ? step->changed : a->view.now_ms < jobs->quorum_ms + procedure_alone_ms(agent_state(a));

    if (a->view.raft.quorum)
        jobs->quorum_ms = a->view.now_ms;
    if (undecided && jobs->wanted.version == agent_state(a)->procedures.version)
        return;
    json_decref(jobs->wanted.arguments);
    jobs->wanted = step != NULL && !step->changed ? step->job : (struct job_request){0};
    json_incref(jobs->wanted.arguments);
}

static void restarted(void *ctx, int err, const char *words)
{
    struct agent *a = ctx;

    if (err == ERR_NOTOPEN) /* the standby has more to replay, and the step waits for that */
        return;
    if (err != 0 && a->procedure.restarted_version != 0) /* else another procedure has begun since */
        snprintf(a->procedure.error, REASON_LEN, "%s", words != NULL && words[0] != '\0' ? words : err_text(err));
}

uint64_t agent_request_switchover(struct agent *a, const char *candidate, const char *author)
{
    struct command c = {.type = COMMAND_REQUEST, .request.kind = REQUEST_SWITCHOVER};

    /* We take the lowest free ID, so that an operator's request of the same moment replaces this one. */
    c.request.id = state_next_request_id(agent_state(a), 0);
    memcpy(c.request.leader, a->view.name, NAME_LEN);
    snprintf(c.request.candidate, NAME_LEN, "%s", candidate);
    snprintf(c.request.author, sizeof(c.request.author), "%s", author);
    return agent_propose(a, PROPOSAL_SWITCHOVER, &c) ? c.request.id : 0;
}

static void switch_over(struct agent *a, const char *candidate)
{
    const struct state *s = agent_state(a);
    uint64_t id;

    if (a->procedure.request_id != 0 && s->request.last_id == a->procedure.request_id) {
        snprintf(a->procedure.error, REASON_LEN, "%s", s->request.last_reason);
        agent_touch(a);
        return;
    }
    if (a->view.now_ms < a->procedure.retry_ms)
        return;
    id = agent_request_switchover(a, candidate, "procedure");
    if (id != 0)
        a->procedure.request_id = id;
}

/* Whether the procedure asks this member for `task`. An agent begins at most one restart in each turn. */
static bool has_task(const struct agent *a, enum procedure_task task)
{
    const struct state_procedure *p = agent_procedure(a);

    return p != NULL && a->procedure.step.task == task && strcmp(p->member, a->view.name) == 0 &&
           a->procedure.restarted_version != agent_state(a)->procedures.version;
}

/* The step is from the last call of the procedure, so it counts only for the record and the epoch of that call. */
bool agent_must_heal(const struct agent *a)
{
    return has_task(a, TASK_RECREATE) && a->procedure.clock.version == agent_state(a)->procedures.version &&
           a->procedure.epoch == agent_state(a)->lock.epoch;
}

bool agent_has_turn_to_restart(const struct agent *a)
{
    const struct state_procedure *p = agent_procedure(a);

    return p != NULL && procedure_at(p) == RESTART_AGENT && strcmp(p->member, a->view.name) == 0 && !a->view.asked.stop;
}

bool agent_begin_own_restart(struct agent *a)
{
    uint64_t version = agent_state(a)->procedures.version;

    if (!has_task(a, TASK_RESTART_AGENT) || a->procedure.clock.version != version)
        return false;
    a->procedure.restarted_version = version;
    return true;
}

bool agent_has_turn_to_reboot(const struct agent *a)
{
    return has_task(a, TASK_REBOOT) && a->procedure.clock.version == agent_state(a)->procedures.version;
}

void agent_own_restart_failed(struct agent *a, const char *why)
{
    restarted(a, ERR_CHILD, why);
    agent_touch(a);
}

/* On the Raft leader, ends a member's turn to reboot once it is over. If no procedure runs (`idle`), starts one that is
 * due. Otherwise long work may have to give way to it. */
static void propose_if_due(struct agent *a, bool idle)
{
    struct agent_member members[MEMBERS_MAX];
    struct state_procedure record;
    struct procedure_view view;
    char why_not[REASON_LEN];

    if (a->view.now_ms < a->jobs.schedule_ms)
        return;
    a->jobs.schedule_ms = a->view.now_ms + SCHEDULE_MS;
    gather(a, members, &view);
    if (!dcs_supports(a->cfg.dcs, COMMAND_PROCEDURE, why_not))
        return;
    if (reboot_over(&view, &record) || (idle && procedure_due(&view, &a->jobs.schedule, &record))) {
        propose(a, &record, NULL);
        state_procedure_close(&record);
    } else if (!idle && procedure_suspension_due(&view, &a->jobs.schedule, &record)) {
        propose(a, &record, NULL);
    }
}

static void note_term(struct agent *a)
{
    uint64_t term = a->view.raft.ready && a->view.raft.quorum ? engine_term(dcs_engine(a->cfg.dcs)) : 0;

    if (term == 0 || term != a->jobs.term)
        a->jobs.term_ms = a->view.now_ms;
    a->jobs.term = term;
}

void agent_run_procedure(struct agent *a)
{
    const struct state_procedure *p = agent_procedure(a);
    struct procedure_step *step = &a->procedure.step;
    struct agent_member members[MEMBERS_MAX];
    struct procedure_view view;
    bool leads = a->view.raft.ready && engine_leader_id(dcs_engine(a->cfg.dcs)) == a->view.node_id;

    note_term(a);
    if (leads && a->view.raft.quorum)
        propose_if_due(a, p == NULL);
    note_suspended(a);
    if (p == NULL) {
        want_job(a, NULL);
        a->procedure.clock.version = 0; /* time without a majority does not count */
        step->waiting[0] = '\0';
        return;
    }
    gather(a, members, &view);
    procedure_next(&view, p, &a->procedure.clock, step);
    a->procedure.epoch = view.state->lock.epoch;
    if (step->changed && leads)
        propose(a, &step->record, &step->transition);
    else if (step->config != NULL && leads)
        propose_config(a, p, step->config);
    want_job(a, step);
    procedure_step_close(step);
    if (has_task(a, TASK_RESTART) && agent_restart(a, step->timeout_ms, restarted, a) == 0)
        a->procedure.restarted_version = view.version;
    if (a->plan.code == REASON_switchover_replay_too_long) { /* no error: the step's deadline ends the attempts */
        a->procedure.request_id = 0;
        a->procedure.retry_ms = a->view.now_ms + SWITCHOVER_RETRY_MS;
    }
    if (has_task(a, TASK_SWITCHOVER))
        switch_over(a, step->candidate);
}

bool agent_take_turn(struct agent *a, bool scheduled)
{
    const struct state *s = agent_state(a);
    const struct state_procedure *running = state_running_procedure(&s->procedures);
    struct state_procedure record;
    char why_not[REASON_LEN];

    if (has_task(a, TASK_OWN_RESTART)) {
        a->procedure.restarted_version = s->procedures.version;
        return true;
    }
    if (running != NULL) {
        if (procedure_yield(s, PROCEDURE_SINGLE_RESTART, &record))
            propose(a, &record, NULL);
        if (scheduled && strcmp(running->kind, PROCEDURE_SINGLE_RESTART) == 0 &&
            strcmp(running->member, a->view.name) == 0)
            a->requests.scheduled_had_turn = true;
        return false;
    }
    if (scheduled && a->requests.scheduled_had_turn) {
        log_warning(a->cfg.log, "scheduled restart of PostgreSQL: dropped: its procedure was canceled or failed");
        agent_unschedule_restart(a);
        return false;
    }
    /* Only an operator's request may raise the command format. A procedure that begins now waits for this restart. */
    if (!a->view.raft.quorum || !dcs_supports(a->cfg.dcs, COMMAND_PROCEDURE, why_not) ||
        (!scheduled && s->procedures.version == 0))
        return true;
    record = single_restart_record(&a->status);
    propose(a, &record, NULL);
    state_procedure_close(&record);
    return false;
}
