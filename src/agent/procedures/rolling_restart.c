/* Restarts the standbys one at a time, and then replaces the leader's restart by a switchover.
 *
 *   "" (choose a member) ──► restart ───────────────► ""
 *                        ├─► switchover ──► rejoin ──► ""
 *                        ├─► reboot ────────────────► ""   (window_reboots.c)
 *                        └─► agent ─────────────────► ""   (agent_restarts.c)
 *
 * A standby may not run with certain limits below the primary's. If one is lowered, a promoted standby would keep the
 * old value, so the primary restarts in place, and the standbys once they have replayed that. It also restarts in
 * place if a switchover would lose something that nobody has agreed to give up: a slot, or unlogged tables. */

#include "kind.h"

#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/slots_undeclared.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/json_struct.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/pgdata/pgconf.h"
#include "pgquorum/raft/second_copy.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_transition.h"

#include <assert.h>

enum { CANDIDATE_MS = 60000 }; /* for a standby to become eligible; then the switchover fails with its own message */
enum { RELIEF_MS = 120000 };   /* for another standby to catch up; then the last synchronous one restarts anyway */

#define FAILED_RESTART "Failed: restart for member %s, status code=503, (restart failed: %s" TEXT_CONCEALED ")"

const char *rolling_restart_refusal(const struct state *s, json_t *arguments)
{
    const json_t *members = restart_arguments_of(arguments).members;

    if (!json_struct_fit(restart_arguments_keys(), 0, arguments) ||
        (members != NULL && (json_array_size(members) == 0 || json_array_size(members) > MEMBERS_MAX)))
        return "expected {\"members\": [NAME, ...], \"pending\": BOOLEAN, \"older_than\": 170005, \"timeout\": 300}";
    for (size_t i = 0; i < json_array_size(members); i++) {
        const char *name = json_string_value(json_array_get(members, i));
        const struct state_member *m = name != NULL ? state_find_member(s, name) : NULL;

        if (m == NULL || m->role == MEMBER_WITNESS)
            return "members may name only members that have a PostgreSQL";
    }
    return NULL;
}

static bool selected(const struct procedure_call *c, const struct procedure_member *m)
{
    return !m->set_aside && (c->given.restart.members == NULL || json_has_text(c->given.restart.members, m->name));
}

static const struct procedure_member *serving_leader(const struct procedure_call *c)
{
    EACH_MEMBER(c, m)
    {
        if (m->leader && member_runs(m) && m->status->role != ROLE_REPLICA)
            return m;
    }
    return NULL;
}

/* A member may stop only while the cluster is ready and no other member restarts (S38). Returns true, or waits. */
static bool cluster_ready(struct procedure_call *c)
{
    EACH_MEMBER(c, m)
    {
        if (selected(c, m) && !procedure_ready(c, m, NEED_WAL))
            return false;
    }
    if (serving_leader(c) == NULL || c->view->request_due)
        return procedure_wait(c, NULL, "it has no leader, or is changing it");
    if (c->view->votes_moving)
        return procedure_wait(c, NULL, "the votes have not followed the leader; see `pgquorum list`");
    return procedure_settled(c);
}

/* ---- whose turn it is ---- */

/* Whether a pending change lowers a limit that standbys may not have below the primary's; with `only`, whether all
 * pending changes do. */
static bool lowers_limit(const struct member_status *s, bool only)
{
    json_auto_t *changes = json_from_text(s->pending_restart_reason);
    size_t lowered = 0, all = json_object_size(changes);
    int64_t before, after;

    EACH_PAIR(changes, name, change) {
        if (pgconf_control_limit(NULL, name) >= 0 &&
            value_parse_int(json_object_get(change, "old_value"), NULL, &before) &&
            value_parse_int(json_object_get(change, "new_value"), NULL, &after) && after < before)
            lowered++;
    }
    return only ? lowered == all : lowered > 0;
}

/* A logical slot is kept automatically only once the primary has the commit module. The switchover that loads the
 * module would therefore lose it. Returns such a slot, or NULL. */
static const struct slot_status *slot_awaiting_module(const struct member_status *s)
{
    json_auto_t *changes = json_from_text(s->pending_restart_reason), *ignored = json_from_text(s->ignored_slots);

    if (s->holds_all || json_given(changes, "hold_commit_cancel") == NULL)
        return NULL;
    return FIRST_OF(s->slots, s->slots_nr, slot, slot->logical && undeclared_at_risk(ignored, slot));
}

static bool due(const struct procedure_call *c, const struct procedure_member *m)
{
    int older_than = (int)c->given.restart.older_than;
    bool pending = c->given.restart.pending;

    if (!selected(c, m) || json_has_text(c->restart.done, m->name))
        return false;
    if (c->restart.lowered)
        return lowers_limit(m->status, false);
    if (window_leaves_primary(&c->window, m))
        return lowers_limit(m->status, false); /* which needs no switchover */
    if (c->restart.in_place && !m->leader && pending && lowers_limit(m->status, true))
        return false; /* its restart would change nothing yet */
    return (!pending || m->status->pending_restart) && (older_than == 0 || m->status->server_version < older_than);
}

static void begin_pass(struct procedure_call *c, const struct procedure_member *leader)
{
    c->restart.done = procedure_own(c, json_array());
    c->restart.lsn = leader->status->flush_lsn;
}

static bool begin(struct procedure_call *c, const struct procedure_member *leader)
{
    bool primary_due = due(c, leader) && leader->status->role == ROLE_PRIMARY;
    bool lowers = primary_due && lowers_limit(leader->status, false);
    const struct slot_status *slot = primary_due ? slot_awaiting_module(leader->status) : NULL;
    bool in_place = lowers || slot != NULL;
    bool candidate = false;

    EACH_MEMBER(c, m)
    {
        bool worse = m->status != NULL && member_unfitness(m->status) > member_unfitness(leader->status);
        bool left_out = c->restart_alone && !selected(c, m);

        candidate |= (m != leader && m->may_lead && !m->standby_site && !m->set_aside && !worse && !left_out);
    }
    if (due(c, leader) && !in_place && !candidate && !c->restart_alone && !window_owns(c->record)) {
        procedure_say(c, "Failed: no standby can take over from %s; restart it without --rolling", leader->name);
        return procedure_end(c, PROCEDURE_FAILED, leader->name);
    }
    if (lowers) {
        procedure_say(c, "A limit is lowered that standbys may not have below the primary's, "
                         "so the primary is restarted in place");
    } else if (slot != NULL) {
        procedure_say(c, "A switchover would lose the slot %s, so the primary is restarted in place", slot->name);
    }
    c->restart.in_place = in_place || (due(c, leader) && !candidate);
    c->restart.leader = procedure_own(c, json_pack("[s]", leader->name));
    begin_pass(c, leader);
    return procedure_go(c, FIRST_STEP, "");
}

bool restart_keeps_unlogged(const struct state_procedure *p)
{
    return window_owns(p) || (p != NULL && same_text(p->kind, PROCEDURE_BACKUP_SETUP));
}

/* Chooses a restart in place if a switchover could empty unlogged tables (S337). Returns true, or waits. */
static bool protect_unlogged(struct procedure_call *c, const struct procedure_member *leader)
{
    enum unlogged unlogged = leader->status->unlogged;

    if (c->restart.in_place || !restart_keeps_unlogged(c->record) || leader->status->role != ROLE_PRIMARY ||
        unlogged == UNLOGGED_NONE)
        return true;
    if (unlogged == UNLOGGED_UNKNOWN && c->waited_ms < UNLOGGED_MS)
        return procedure_wait(c, leader, "it has not reported whether it has unlogged tables");
    procedure_say(c, "A switchover would empty %s, so the primary is restarted in place",
                  unlogged == UNLOGGED_SOME ? "the unlogged tables" : "any unlogged tables");
    c->restart.in_place = true;
    return true;
}

/* Likewise if it would lose a slot. */
static bool protect_slots(struct procedure_call *c, const struct procedure_member *leader)
{
    if (c->restart.in_place || !window_would_lose_slots(c, leader))
        return true;
    if (c->waited_ms < WINDOW_SLOTS_MS)
        return procedure_wait(c, leader, "a switchover would lose a replication slot");
    procedure_say(c, "A switchover would lose a replication slot, so the primary is restarted in place");
    c->restart.in_place = true;
    return true;
}

static void give_turn(struct procedure_call *c, const struct procedure_member *m)
{
    bool in_place;

    if (m->leader && !json_has_text(c->restart.leader, m->name)) {
        procedure_say(c, "Failed: member %s has become the leader", m->name);
        procedure_end(c, PROCEDURE_FAILED, m->name);
        return;
    }
    if (m->leader && !(protect_unlogged(c, m) && protect_slots(c, m)))
        return;
    in_place = c->restart.in_place;
    if (!m->leader && !in_place && lowers_limit(m->status, false) && m->status->replayed_lsn < c->restart.lsn) {
        procedure_wait(c, m, "it has not replayed the primary's restart");
        return;
    }
    window_note_cause(c, m->status, "");
    if (m->leader && !in_place)
        restart_begin_step(c, RESTART_SWITCHOVER, "switching over from", m);
    else
        restart_begin_step(c, RESTART_MEMBER, m->leader ? "restarting the leader" : "restarting standby", m);
}

/* A restart may not have helped: a setting can depend on the role, or on a member that was left out. */
static void finish(struct procedure_call *c)
{
    int older_than = (int)c->given.restart.older_than;
    size_t lines = json_array_size(c->log);

    EACH_MEMBER(c, m)
    {
        const struct member_status *s = selected(c, m) && !window_leaves_primary(&c->window, m) ? m->status : NULL;
        json_auto_t *changes = s != NULL && s->pending_restart ? json_from_text(s->pending_restart_reason) : NULL;

        if (json_object_size(changes) > 0 && older_than == 0) {
            procedure_say(c, "Failed: a restart is still pending on member %s, for %s", m->name,
                          json_object_iter_key(json_object_iter(changes)));
        }
        if (s != NULL && s->server_version < older_than && !c->given.restart.pending) {
            procedure_say(c, "Failed: member %s still runs PostgreSQL %d.%d; install the new version there", m->name,
                          s->server_version / 10000, s->server_version % 10000);
        }
    }
    if (c->restart.agent_refused)
        procedure_say(c, "Failed: not every agent could be restarted");
    procedure_end(c, json_array_size(c->log) > lines ? PROCEDURE_FAILED : PROCEDURE_SUCCEEDED, "");
    if (json_array_size(c->log) == lines) {
        procedure_say(c, c->restart.steps > 0 ? "Rolling restart complete" : "None of these members needs a restart");
    }
}

static void choose(struct procedure_call *c)
{
    const struct procedure_member *leader = serving_leader(c), *next = NULL, *host;
    const struct procedure_member *agent =
        window_owns(c->record) ? agent_restart_next(c->view, c->restart.agents) : NULL;

    if (!cluster_ready(c))
        return;
    EACH_MEMBER(c, m)
    {
        if ((next == NULL || next == leader) && due(c, m))
            next = m;
    }
    host = window_next_host(c, next);
    if (c->restart.leader == NULL) {
        begin(c, leader);
    } else if (host == NULL && next == NULL && agent == NULL) {
        finish(c);
    } else if (window_has_closed(c)) {
        procedure_say(c, "Canceled: the maintenance window has closed");
        procedure_end(c, PROCEDURE_CANCELED, "");
    } else if (host != NULL) {
        window_give_turn(c, host);
    } else if (next != NULL) {
        give_turn(c, next);
    } else {
        agent_restart_give_turn(c, agent);
    }
}

/* ---- a member's turn ---- */

static bool may_become_synchronous(const struct procedure_call *c, const struct procedure_member *m)
{
    return member_runs(m) && m->status->streaming && !m->status->nosync && !m->standby_site &&
           same_text(m->status->upstream, c->view->state->lock.holder);
}

/* Only a quorum takes in every standby that may lead. Any other enters the set when the present one leaves. */
static bool could_relieve(const struct procedure_call *c, const struct procedure_member *m)
{
    if (c->view->dynconf->sync_mode == SYNC_QUORUM && m->may_lead)
        return sync_lists(&c->view->state->sync, m->name);
    return member_status_lsn(m->status) >= m->status->lag_reference_lsn;
}

/* A standby that has just restarted streams long before it has caught up with a batch job. If the last synchronous
 * standby stopped then, commits would be on one disk, and no member could take over. Returns the standby to wait for,
 * or NULL. */
static const struct procedure_member *awaited_relief(const struct procedure_call *c)
{
    const struct procedure_member *awaited = NULL;

    if (c->view->state == NULL || c->view->dynconf == NULL || !sync_lists(&c->view->state->sync, c->turn.name))
        return NULL;
    EACH_MEMBER(c, m)
    {
        if (same_text(m->name, c->turn.name) || !may_become_synchronous(c, m))
            continue;
        if (could_relieve(c, m))
            return NULL;
        awaited = m;
    }
    return c->waited_ms < RELIEF_MS ? awaited : NULL;
}

/* Whether commits would stop until this standby is back (S280). In strict mode the owner has chosen that. */
static bool is_last_standby(const struct procedure_call *c)
{
    const struct procedure_view *v = c->view;

    if (v->state == NULL || v->dynconf == NULL || v->dynconf->sync_strict || !may_become_synchronous(c, &c->turn))
        return false;
    if (commits_may_go_alone(v->state, v->dynconf, v->state->lock.holder, ""))
        return false;
    return !ANY_OF(v->members, v->members_nr, m,
                   !same_text(m->name, c->turn.name) && member_runs(m) && m->status->streaming && !m->status->nosync &&
                       !m->standby_site);
}

/* The end of a restore could bring another standby back, but would queue behind this procedure. */
static void defer_last_standby(struct procedure_call *c)
{
    const struct procedure_view *v = c->view;

    if (!ANY_OF(v->members, v->members_nr, m, transition_sets_aside(&v->state->transition, m->name))) {
        procedure_wait(c, &c->turn, "it is the last standby that confirms commits");
        return;
    }
    procedure_say(c, "Failed: commits would wait for member %s; end the restore first", c->turn.name);
    procedure_end(c, PROCEDURE_FAILED, c->turn.name);
}

static void ask(struct procedure_call *c, enum procedure_task task)
{
    const struct procedure_member *relief = task == TASK_RESTART ? awaited_relief(c) : NULL;
    bool early = task == TASK_SWITCHOVER && !c->view->successor && c->waited_ms < CANDIDATE_MS;

    if (procedure_stopping(c) || window_has_closed(c) || c->turn.leader != c->restart.leads) {
        procedure_go(c, FIRST_STEP, "");
        return;
    }
    if (!cluster_ready(c))
        return;
    if (relief != NULL) {
        c->working = true; /* this wait has its own limit */
        procedure_wait(c, relief, "it must catch up before the last synchronous standby restarts");
        return;
    }
    if (task == TASK_RESTART && is_last_standby(c)) {
        defer_last_standby(c);
        return;
    }
    c->step->task = early ? TASK_NONE : task;
    procedure_wait(c, &c->turn, early ? "no standby can take over from it yet" : "it has not begun");
}

static void await_restart(struct procedure_call *c)
{
    if (c->turn.status != NULL && c->turn.status->procedure_error[0] != '\0') {
        procedure_say(c, FAILED_RESTART, c->turn.name, "");
        procedure_end(c, PROCEDURE_FAILED, c->turn.name);
        return;
    }
    if (!procedure_ready(c, &c->turn, c->common.streaming ? NEED_STREAMING : NEED_WAL))
        return;
    assert(c->turn.status != NULL);
    if (!procedure_restarted(c, c->turn.status)) {
        ask(c, TASK_RESTART);
    } else if (c->turn.status->config_fallback[0] != '\0') {
        procedure_say(c, FAILED_RESTART, c->turn.name, "PostgreSQL runs with the last working configuration: ");
        procedure_end(c, PROCEDURE_FAILED, c->turn.name);
    } else {
        if (c->restart.leads) {
            c->restart.in_place = false;
            c->restart.lowered = true;
            begin_pass(c, &c->turn);
        }
        json_array_append_new(c->restart.done, json_string(c->turn.name));
        window_note_patched(c, "restarted PostgreSQL");
        procedure_say(c, "Success: restart on member %s", c->turn.name);
        procedure_go(c, FIRST_STEP, "");
    }
}

static void await_switchover(struct procedure_call *c)
{
    const struct procedure_member *leader = serving_leader(c);

    if (leader == NULL) {
        procedure_wait(c, &c->turn, "no member has taken over from it");
    } else if (!c->turn.leader) {
        procedure_say(c, "Successfully switched over to \"%s\"", leader->name);
        c->window.switched = window_owns(c->record);
        procedure_go(c, RESTART_REJOIN, c->turn.name);
    } else if (leader->status->procedure_error[0] != '\0') {
        procedure_say(c, "Failed: Switchover failed: " TEXT_CONCEALED);
        procedure_end(c, PROCEDURE_FAILED, c->turn.name);
    } else if (restart_keeps_unlogged(c->record) && leader->status->unlogged == UNLOGGED_SOME) {
        procedure_go(c, FIRST_STEP, ""); /* one was created while it waited for a successor */
    } else if (procedure_ready(c, leader, NEED_SERVER)) {
        ask(c, TASK_SWITCHOVER);
    }
}

static void await_rejoin(struct procedure_call *c)
{
    if (!procedure_ready(c, &c->turn, NEED_WAL))
        return;
    if (!procedure_restarted(c, c->turn.status) || c->turn.leader) {
        procedure_go(c, FIRST_STEP, ""); /* the former leader of a standby cluster keeps running */
    } else if (!restart_fell_back(c)) {
        json_array_append_new(c->restart.done, json_string(c->turn.name));
        window_note_patched(c, "restarted PostgreSQL in a switchover");
        procedure_say(c, "Success: member %s is back as a standby", c->turn.name);
        procedure_go(c, FIRST_STEP, "");
    }
}

void rolling_restart_next(struct procedure_call *c)
{
    static procedure_handler *const steps[UNKNOWN_STEP] = {
        [RESTART_MEMBER] = await_restart,      [RESTART_SWITCHOVER] = await_switchover, [RESTART_REJOIN] = await_rejoin,
        [RESTART_AGENT] = agent_restart_await, [WINDOW_REBOOT] = window_await_reboot,
    };
    bool canceled = false;

    window_prepare(c);
    /* A member that is down keeps its turn for a while, so that no other procedure stops a second one. */
    if (c->at == FIRST_STEP || c->waited_ms > FAILING_MS)
        canceled = procedure_canceled(c);
    if (!canceled && !procedure_dispatch(c, steps))
        choose(c);
    if (c->step->record.state != PROCEDURE_RUNNING)
        window_wind_up(c);
    INVARIANT(c, c->step->task == TASK_NONE || !window_has_closed(c));
    INVARIANT(c, c->step->task != TASK_RESTART || !c->turn.leader || c->restart.in_place);
    INVARIANT(c, c->step->task != TASK_RESTART_AGENT || c->view->stop != STOP_NOT_NOW);
    INVARIANT(c, c->step->task != TASK_SWITCHOVER || c->turn.leader);
    INVARIANT(c, c->step->task != TASK_SWITCHOVER || !restart_keeps_unlogged(c->record) ||
                     c->turn.status->unlogged != UNLOGGED_SOME);
}

void rolling_restart_give_up(struct procedure_call *c, const char *member)
{
    window_wind_up(c);
    procedure_end(c, PROCEDURE_FAILED, member);
}
