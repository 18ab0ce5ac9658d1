#include "trials.h"

#include "agent/pooler/report.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/findings/trial_history.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/pgdata/pgconf.h"
#include "trial_attempt.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum {
    TICK_MS = 250,
    STAGGER_MS = 100,   /* after a change the members try one after another, and after the standbys have connected */
    WALK_STEP_MS = 200, /* between two databases after a change, so that a new primary is not kept busy */
    HOLD_MS = 5000,     /* a change of leader brings several reloads, and clients that all log in at once */
    SPACING_MS = 30000, /* a trial with many targets makes one attempt in this time, on average */
    LOGGED_FACTOR = 4,  /* with log_connections, each interval is so much longer */
    UNTRIED_MS = 25000,
    OVERDUE_MAX = 3, /* with so many overdue logins to its databases, the walk waits */
    RESULT_LEN_MAX = 4096,
    ALSO_FAILED_MAX = 6,
};

static uint64_t interval_ms(const struct trial_lane *lane)
{
    uint64_t ms = trial_row_of(lane)->every_s * UINT64_C(1000);

    if (lane->targets_nr > 1)
        ms = MAX(ms, (uint64_t)lane->targets_nr * SPACING_MS);
    return agent_facts(lane->trials->agent)->logs_connections ? ms * LOGGED_FACTOR : ms;
}

static bool is_local(const struct trial_lane *lane)
{
    return !trial_between_members(trial_row_of(lane)) && trial_row_of(lane)->against != AGAINST_PGBOUNCER;
}

/* How often somebody has asked for this trial to be repeated at once. */
static unsigned requests_of(const struct trial_lane *lane)
{
    return lane->trials->reloads + (is_local(lane) ? lane->trials->refreshes : 0);
}

/* ---- the targets ---- */

/* One pass over a trial's targets, which come in the same order each time. */
struct pass {
    struct trial_lane *lane;
    struct trial_target **at;
    const struct agent_member *self;
    uint64_t settings; /* this node's part of trial_target.settings */
    uint64_t interval_ms;
    uint64_t start_ms; /* when a request, or the first target with a change, is due */
    unsigned changes;  /* the targets so far that are new or have a change */
    unsigned overdue;
    /* The target whose attempt comes next; NULL none. */
    struct trial_target *next;
    const struct agent_member *next_server;
    uint64_t next_ms;
};

static void drop_targets(struct trial_lane *lane, struct trial_target **at, const struct trial_target *end)
{
    while (*at != end) {
        struct trial_target *target = *at;

        assert(target != NULL); /* `end` is in the list */
        trial_attempt_close(target);
        *at = target->next;
        lane->targets_nr--;
        lane->changed = true;
        json_decref(target->result);
        free(target);
    }
}

/* `delay_ms` puts the attempt off. */
static void note_change(struct pass *p, struct trial_target *target, uint64_t settings, uint64_t delay_ms)
{
    uint64_t due_ms = p->start_ms + delay_ms;

    if (trial_row_of(p->lane)->against == AGAINST_DATABASES)
        due_ms += (uint64_t)p->changes * WALK_STEP_MS;
    p->changes++;
    target->early_ms = MIN(target->early_ms, due_ms);
    target->settings = settings;
}

/* Finds the target in the rest of the list, or inserts it. Targets come in a fixed order, so those that are skipped are
 * no longer wanted, and are dropped. Returns NULL when out of memory. */
static struct trial_target *find_or_add(struct pass *p, const char *name, uint64_t postmaster_us, uint64_t settings)
{
    struct trial_target *target = *p->at;

    while (target != NULL && (strcmp(target->name, name) != 0 || target->postmaster_us != postmaster_us))
        target = target->next;
    if (target != NULL) {
        drop_targets(p->lane, p->at, target);
        return target;
    }
    target = malloc(sizeof(*target));
    if (target == NULL)
        return NULL;
    *target = (struct trial_target){.next = *p->at,
                                    .lane = p->lane,
                                    .postmaster_us = postmaster_us,
                                    .requests = requests_of(p->lane),
                                    .early_ms = UINT64_MAX,
                                    .history.unproven_since_ms = p->lane->trials->now_ms};
    snprintf(target->name, sizeof(target->name), "%s", name);
    note_change(p, target, settings, 0);
    *p->at = target;
    p->lane->targets_nr++;
    return target;
}

static void want_target(struct pass *p, const char *name, const struct agent_member *server)
{
    const struct trials *t = p->lane->trials;
    uint64_t settings = p->settings + server->status->login_settings, due_ms;
    struct trial_target *target = find_or_add(p, name, server->status->postmaster_start_us, settings);

    if (target == NULL)
        return;
    p->at = &target->next;
    if (target->settings != settings)
        note_change(p, target, settings, t->held_until_ms > t->now_ms ? t->held_until_ms - t->now_ms : 0);
    if (target->requests != requests_of(p->lane))
        target->early_ms = MIN(target->early_ms, p->start_ms);
    p->overdue += trial_attempt_watch(target);

    due_ms = MIN(target->early_ms, trial_history_next_ms(&target->history, p->interval_ms));
    if (target->sql == NULL && (p->next == NULL || due_ms < p->next_ms)) {
        p->next = target;
        p->next_server = server;
        p->next_ms = due_ms;
    }
}

/* Whether this member runs the trial now. PgBouncer is not tried while it is paused, unreachable or without a primary,
 * because other findings report that. */
static bool applies(const struct trials *t, const struct trial_row *row, const struct agent_member *leader)
{
    const struct config *config = agent_config(t->agent);
    const char *poolers = agent_self(t->agent)->pgbouncer;

    if (row->against == AGAINST_SELF_15)
        return agent_self(t->agent)->server_version >= 150000;
    if (row->against == AGAINST_PRIMARY)
        return agent_self(t->agent)->role == ROLE_PRIMARY;
    if (row->against == AGAINST_REWIND)
        return postgresql_flag(config->postgresql.settings, agent_dynconf(t->agent)->postgresql, "use_pg_rewind");
    return row->against != AGAINST_PGBOUNCER ||
           (config->pgbouncer.manage_access && poolers != NULL && report_all_active(poolers) && leader != NULL &&
            leader->status->state == PG_RUNNING && leader->status->task[0] == 0);
}

static void want_targets(struct pass *p, const struct agent_member *members, unsigned n)
{
    const struct trials *t = p->lane->trials;
    const struct trial_row *row = trial_row_of(p->lane);

    p->interval_ms = interval_ms(p->lane);
    p->start_ms = t->now_ms;
    if (trial_between_members(row)) {
        p->start_ms += TICK_MS + (uint64_t)(p->self - members) * STAGGER_MS;
        EACH_OF(members, n, m) {
            if (trial_reaches(p->self->status, m))
                want_target(p, m->name, m);
        }
    } else if (row->against == AGAINST_DATABASES) {
        for (unsigned i = 0; i < t->databases_nr; i++)
            want_target(p, t->databases[i].name, p->self);
    } else {
        if (is_local(p->lane) && p->lane != &t->lanes[TRIAL_session]) /* they read the databases' locales */
            p->settings += t->databases_changes;
        want_target(p, "", p->self);
    }
}

/* ---- the outcome ---- */

static bool has_passed(const struct trial_target *target, uint64_t every_ms)
{
    return target->history.state == TARGET_PASSED &&
           target->lane->trials->now_ms < target->history.tried_ms + TRIAL_RECENT_INTERVALS * every_ms;
}

/* Whether a target has gone without a success for long enough to be reported. One that merely awaits its first attempt
 * is not late while attempts at other targets keep ending. */
static bool is_late(const struct trial_target *target)
{
    uint64_t since_ms = target->history.unproven_since_ms;

    if (target->history.state == TARGET_UNTRIED)
        since_ms = MAX(since_ms, target->lane->ended_ms);
    return target->lane->trials->now_ms >= since_ms + UNTRIED_MS;
}

static bool refuses_clients(const struct trial_target *target)
{
    return target->history.state == TARGET_FAILED && trial_error_refuses_clients(target->error);
}

static struct trial_summary summarize(const struct trial_lane *lane)
{
    struct trial_summary sum = {.applies = true, .targets = lane->targets_nr};
    uint64_t every_ms = interval_ms(lane);

    for (const struct trial_target *target = lane->targets; target != NULL; target = target->next) {
        if (has_passed(target, every_ms)) {
            sum.passed++;
            continue;
        }
        sum.postponed += target->history.state == TARGET_POSTPONED;
        if (sum.untried == NULL && is_late(target))
            sum.untried = target;
        if (target->history.state != TARGET_FAILED)
            continue;
        sum.failures++;
        if (sum.failed == NULL || (refuses_clients(target) && !refuses_clients(sum.failed)))
            sum.failed = target;
    }
    return sum;
}

static bool same_summary(const struct trial_summary *a, const struct trial_summary *b)
{
    return a->applies == b->applies && a->targets == b->targets && a->passed == b->passed &&
           a->postponed == b->postponed && a->failures == b->failures && a->failed == b->failed &&
           a->untried == b->untried;
}

/* Keeps the list short, and the sequence that is nearest to its end first. */
static void insert_sequence(json_t *list, json_t *sequence)
{
    size_t at = json_array_size(list);

    while (at > 0 && member_count(json_array_get(list, at - 1), "percent") < member_count(sequence, "percent"))
        at--;
    json_array_insert(list, at, sequence);
    json_array_remove(list, FINDINGS_OF_ONE_CAUSE + 1);
}

static json_t *merged_results(const struct trial_lane *lane)
{
    json_t *merged = json_object();
    json_auto_t *sequences = json_array();

    for (const struct trial_target *target = lane->targets; target != NULL; target = target->next) {
        json_auto_t *copy = json_deep_copy(target->result);

        if (json_given(copy, "sequence") != NULL)
            insert_sequence(sequences, json_object_get(copy, "sequence"));
        json_object_del(copy, "sequence");
        (void)json_object_update_recursive(merged, copy);
    }
    json_add(merged, "sequence", json_incref(json_array_get(sequences, 0)));
    json_array_remove(sequences, 0);
    if (json_array_size(sequences) > 0)
        json_object_set(merged, "sequences", sequences);
    return merged;
}

/* Returns whether the outcome has to be published again. */
static bool update_outcome(struct trial_lane *lane, bool wanted)
{
    struct trial_summary summary = wanted ? summarize(lane) : (struct trial_summary){0};
    bool differs = lane->changed || !same_summary(&summary, &lane->summary);

    if (lane->changed)
        json_replace(&lane->result, merged_results(lane));
    lane->changed = false;
    lane->summary = summary;
    return differs;
}

static json_t *name_json(const struct trial_target *target)
{
    char name[NAME_LEN];

    memcpy(name, target->name, sizeof(name));
    utf8_sanitize(name, strlen(name));
    return json_string(name);
}

/* Many targets with one error leave room for a target with another. Errors are masked, so they name no target. */
static json_t *also_failed_json(const struct trial_lane *lane)
{
    json_auto_t *counts = json_object();
    json_t *list = json_array();

    for (const struct trial_target *target = lane->targets; target != NULL; target = target->next) {
        uint64_t count = member_count(counts, target->error);

        if (target->history.state != TARGET_FAILED || target == lane->summary.failed ||
            count == FINDINGS_OF_ONE_CAUSE || json_array_size(list) == ALSO_FAILED_MAX)
            continue;
        json_add(counts, target->error, json_integer((json_int_t)count + 1));
        json_array_append_new(list, json_pack("{s:o, s:s}", "failed", name_json(target), "error", target->error));
    }
    return list;
}

/* Builds the published outcome, in the format that pgquorum/agent/findings/trials.h describes. */
static json_t *outcome_json(const struct trial_lane *lane)
{
    const struct trial_summary *sum = &lane->summary;
    const struct trial_target *named = sum->failed != NULL ? sum->failed : sum->untried;
    json_t *outcome = json_pack("{s:i}", "passed", (int)sum->passed);

    if (sum->postponed > 0)
        json_add(outcome, "postponed", json_integer(sum->postponed));
    if (trial_row_of(lane)->against == AGAINST_DATABASES)
        json_add(outcome, "targets", json_integer(sum->targets));
    if (json_dumpb(lane->result, NULL, 0, JSON_COMPACT) > RESULT_LEN_MAX)
        json_object_update_new(outcome, json_pack("{s:s, s:s}", "untried", "", "error", "its result is too long"));
    else if (json_object_size(lane->result) > 0)
        json_object_set(outcome, "result", lane->result);
    if (named != NULL) {
        json_add(outcome, sum->failed != NULL ? "failed" : "untried", name_json(named));
        json_add_text(outcome, "error", named->error[0] != 0 ? named->error : "it waits for a session or an operation");
    }
    if (sum->failed != NULL)
        json_add_text(outcome, "role", trial_role_of(lane)->username);
    if (sum->failures > 1)
        json_add(outcome, "also_failed", also_failed_json(lane));
    return outcome;
}

static enum session_state session_state(const struct trials *t)
{
    const struct trial_target *target = t->lanes[TRIAL_session].targets;

    if (target == NULL)
        return SESSION_UNKNOWN;
    if (trial_history_lost(&target->history))
        return SESSION_LOST;
    if (trial_history_fails(&target->history))
        return SESSION_FAILS;
    return has_passed(target, interval_ms(target->lane)) ? SESSION_WORKS : SESSION_UNKNOWN;
}

static void publish(const struct trials *t)
{
    json_auto_t *outcomes = json_object();

    EACH_OF(t->lanes, TRIALS, lane) {
        if (lane->summary.applies)
            json_add(outcomes, trial_row_of(lane)->name, outcome_json(lane));
    }
    agent_publish_trials(t->agent, outcomes, session_state(t));
}

/* ---- scheduling ---- */

static bool may_begin(const struct pass *p)
{
    const struct trials *t = p->lane->trials;

    if (p->next == NULL || t->now_ms < p->next_ms || p->lane->running != NULL || agent_self(t->agent)->task[0] != 0)
        return false;
    if (!is_local(p->lane) || p->lane == &t->lanes[TRIAL_session])
        return true;
    /* The other trials of this member's server take turns, and would only repeat the session's failure. */
    return session_state(t) == SESSION_WORKS && p->overdue < OVERDUE_MAX &&
           !ANY_OF(t->lanes, TRIALS, other, other->running != NULL && is_local(other));
}

/* Holds back the trials that changed settings would repeat, while the leader changes. */
static void note_lock(struct trials *t, const struct state_lock *lock)
{
    bool changed = lock->epoch != t->epoch || lock->phase != t->lock_phase;

    if (changed && t->epoch != 0)
        t->held_until_ms = t->now_ms + HOLD_MS;
    t->epoch = lock->epoch;
    t->lock_phase = lock->phase;
}

void trials_run(struct trials *t, uint64_t now_ms)
{
    struct agent_member members[MEMBERS_MAX];
    const struct agent_member *self = NULL, *leader = NULL;
    bool changed = false;
    uint64_t settings;
    unsigned n;

    t->now_ms = now_ms;
    if (t->pg == NULL || now_ms < t->due_ms)
        return;
    t->due_ms = now_ms + TICK_MS;
    note_lock(t, &agent_state(t->agent)->lock);
    n = agent_members(t->agent, members, MEMBERS_MAX);
    EACH_OF(members, n, m) {
        if (m->self && m->status != NULL && m->status->state == PG_RUNNING)
            self = m;
        if (m->leader && m->status != NULL && !m->absent)
            leader = m;
    }
    settings = agent_state(t->agent)->lock.epoch + agent_self(t->agent)->login_settings;
    if (leader != NULL && leader != self) /* a switchover needs a fresh session on the successor */
        settings += leader->status->session >= SESSION_FAILS;
    for (struct trial_lane *lane = t->lanes; lane < t->lanes + TRIALS; lane++) {
        struct pass pass = {.lane = lane, .at = &lane->targets, .self = self, .settings = settings};
        bool wanted;

        lane->trials = t;
        wanted = applies(t, trial_row_of(lane), leader);
        if (wanted && self != NULL)
            want_targets(&pass, members, n);
        drop_targets(lane, pass.at, NULL);
        if (may_begin(&pass)) {
            assert(pass.next != NULL);
            pass.next->early_ms = UINT64_MAX;
            pass.next->requests = requests_of(lane);
            trial_attempt_begin(pass.next, pass.next_server);
        }
        changed |= update_outcome(lane, wanted);
    }
    if (changed || session_state(t) != agent_self(t->agent)->session)
        publish(t);
}

/* ---- for the checks of this member, and of a joining host ---- */

bool trial_attempted(const struct trials *t, enum trial trial)
{
    const struct trial_target *target = t->lanes[trial].targets;

    while (target != NULL && target->history.state != TARGET_UNTRIED)
        target = target->next;
    return target == NULL;
}

bool trials_database_refused(const struct trials *t)
{
    for (const struct trial_target *db = t->lanes[TRIAL_databases].targets; db != NULL; db = db->next) {
        if (db->history.lost_since_ms != 0 || refuses_clients(db))
            return true;
    }
    return false;
}

const char *trials_database_with_error(const struct trials *t, const char *words)
{
    for (const struct trial_target *db = t->lanes[TRIAL_databases].targets; db != NULL; db = db->next) {
        if (db->history.state == TARGET_FAILED && strstr(db->error, words) != NULL)
            return db->name;
    }
    return NULL;
}

/* Whether the last request has yet to reach this target. An overdue login is not waited for. */
static bool is_awaited(const struct trial_target *target)
{
    if (target->sql != NULL)
        return target == target->lane->running;
    return target->history.state == TARGET_UNTRIED || target->requests != requests_of(target->lane);
}

json_t *trials_needs(struct trials *t, bool afresh)
{
    static const enum trial sources[] = {TRIAL_session, TRIAL_server, TRIAL_databases};
    int awaited = 0, seen = 0;

    t->refreshes += afresh;
    t->due_ms = 0;
    trials_run(t, t->now_ms);
    EACH_OF(sources, LENGTH_OF(sources), trial) {
        for (const struct trial_target *target = t->lanes[*trial].targets; target != NULL; target = target->next) {
            if (is_awaited(target))
                awaited++;
            else if (*trial == TRIAL_databases && target->history.state == TARGET_PASSED)
                seen++;
        }
    }
    return json_pack("{s:O*, s:O*, s:{s:i, s:i, s:i}}", "server", t->lanes[TRIAL_server].result, "databases",
                     t->lanes[TRIAL_databases].result, "walk", "awaited", awaited, "seen", seen, "databases",
                     (int)t->databases_nr);
}

void trials_close(struct trials *t)
{
    for (struct trial_lane *lane = t->lanes; lane < t->lanes + TRIALS; lane++) {
        drop_targets(lane, &lane->targets, NULL);
        json_replace(&lane->result, NULL);
    }
    free(t->databases);
    t->databases = NULL;
}
