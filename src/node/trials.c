#include "trials.h"

#include "agent/pooler/report.h"
#include "agent/postgres/conf/connections.h"
#include "pgquorum/json.h"
#include "pgquorum/pgconf.h"
#include "pgquorum/server_log.h"
#include "pgquorum/utf8.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

enum {
    TICK_MS = 250,
    STAGGER_MS = 100,   /* after a change the members try one after another, and after the standbys have connected */
    SPACING_MS = 30000, /* a trial with many targets makes one attempt in this time, on average */
    LOGGED_FACTOR = 4,  /* with log_connections, each interval is so much longer */
    TIMEOUT_MS = 10000, /* for the login, and again for the query */
    LASTING_MS = 8000,  /* a shorter failure may belong to a restart, or to a change that is on its way */
    UNTRIED_MS = 25000,
    RETRY_MIN_MS = 2000, /* the server logs each refusal, so the retries slow down */
    RETRY_MAX_MS = 300000,
    RESULT_LEN_MAX = 4096,
    DATABASES_MAX = 20,
    JSON_OID = 114,
};

#define OPTIONS                                                                                             \
    "-c statement_timeout=9000 -c log_statement=none -c log_min_duration_statement=-1 -c log_duration=off " \
    "-c log_disconnections=off -c log_min_error_statement=panic"

enum outcome { OUTCOME_NONE,
               OUTCOME_SUCCESS,
               OUTCOME_NO_SPARE, /* connection, or no rule for the trial in PgBouncer; it proves nothing */
               OUTCOME_FAILURE,
               OUTCOME_LASTING_FAILURE };

struct trial_target {
    struct trial_target *next;
    char name[NAME_LEN];    /* of a member or database; else "" */
    uint64_t postmaster_us; /* an outcome is about one postmaster */
    uint64_t settings;      /* changes with all that the outcome is known to depend on */
    enum outcome outcome;
    uint64_t since_ms; /* of the last success; otherwise, since when there has been none */
    uint64_t lost_ms;  /* since when each attempt has ended with an error of login_is_lost(); 0 if not */
    uint64_t tried_ms, due_ms;
    char error[REASON_LEN];
    json_t *result;
};

static const struct trial_row *row_of(const struct trial_lane *lane)
{
    return &trial_rows[lane - lane->trials->lanes];
}

static uint64_t interval_ms(const struct trial_lane *lane)
{
    uint64_t own_ms = row_of(lane)->every_s * UINT64_C(1000), spaced_ms = (uint64_t)lane->targets_nr * SPACING_MS;

    return (lane->targets_nr > 1 && spaced_ms > own_ms ? spaced_ms : own_ms) *
           (agent_facts(lane->trials->agent)->logs_connections ? LOGGED_FACTOR : 1);
}

/* ---- one attempt ---- */

static void disconnect(struct trial_lane *lane)
{
    sql_drop(&lane->sql);
    lane->running = NULL;
}

/* A change during the attempt has set due_ms, which then stays. */
static void end_attempt(struct trial_lane *lane, enum outcome outcome, const char *error)
{
    struct trials *t = lane->trials;
    struct trial_target *target = lane->running;
    bool had_lasted = target->outcome == OUTCOME_LASTING_FAILURE;
    uint64_t wait_ms;

    if (outcome == OUTCOME_SUCCESS || target->outcome == OUTCOME_SUCCESS ||
        (outcome == OUTCOME_FAILURE && target->outcome < OUTCOME_FAILURE))
        target->since_ms = t->now_ms;
    if (outcome == OUTCOME_FAILURE && t->now_ms >= target->since_ms + LASTING_MS)
        outcome = OUTCOME_LASTING_FAILURE;
    if (outcome == OUTCOME_LASTING_FAILURE && !had_lasted)
        log_warning(t->log, "%s fails%s%s: %.*s", row_of(lane)->what, target->name[0] != 0 ? " at " : "", target->name,
                    (int)strcspn(error, "\n"), error);
    if (outcome != OUTCOME_NO_SPARE || !had_lasted) {
        target->outcome = outcome;
        server_log_mask(login_error(error), target->error);
    }
    if (target->lost_ms == 0 || !login_is_lost(error))
        target->lost_ms = login_is_lost(error) ? t->now_ms : 0;
    wait_ms = (t->now_ms - target->since_ms) / 4;
    wait_ms = wait_ms < RETRY_MIN_MS ? RETRY_MIN_MS : (wait_ms > RETRY_MAX_MS ? RETRY_MAX_MS : wait_ms);
    if (target->due_ms == UINT64_MAX)
        target->due_ms = t->now_ms + (outcome == OUTCOME_SUCCESS ? interval_ms(lane) : wait_ms);
    target->tried_ms = t->now_ms;
    t->due_ms = 0;
    disconnect(lane);
}

/* Chooses the databases to probe, from the rows after the first in the session's answer. We probe 20 at a time and move
 * on every ten minutes, but stay on a group that shows a fault, or its finding would vanish unrepaired. */
static void keep_databases(struct trials *t, const PGresult *res)
{
    const struct member_status *self = agent_self(t->agent);
    json_auto_t *found = trial_result(self, TRIAL_databases);
    bool faulty = self->cannot_serve[0] != 0 || trials_database_refused(t) || json_given(found, "tablespace") != NULL ||
                  json_given(found, "reindex") != NULL;

    if (t->now_ms >= t->databases_ms && !faulty) {
        t->databases_skipped += t->databases_nr;
        t->databases_ms = t->now_ms + (uint64_t)DATABASES_MAX * SPACING_MS;
    }
    if ((int)t->databases_skipped + 1 >= PQntuples(res) || PQntuples(res) <= DATABASES_MAX + 1)
        t->databases_skipped = 0;
    free(t->databases);
    t->databases = calloc(DATABASES_MAX, sizeof(*t->databases));
    t->databases_nr = 0;
    for (int i = (int)t->databases_skipped + 1;
         i < PQntuples(res) && t->databases != NULL && t->databases_nr < DATABASES_MAX; i++)
        snprintf(t->databases[t->databases_nr++], NAME_LEN, "%s", PQgetvalue(res, i, 1));
}

static void answered(void *ctx, int err, const PGresult *res)
{
    struct trial_lane *lane = ctx;
    bool is_session = lane == &lane->trials->lanes[TRIAL_session];

    if (err != 0) {
        bool no_spare = row_of(lane)->limit != NULL && (sql_server_full(lane->sql) || sql_refused_for_now(lane->sql));
        const char *error = sql_errmsg(lane->sql);
        struct trial_target *session = lane->trials->lanes[TRIAL_session].targets;

        /* PgBouncer's rules may admit only the applications. Its versions word that differently. */
        no_spare |= strstr(error, ": login rejected") != NULL || strstr(error, ": no authentication method") != NULL;
        if (row_of(lane)->against == AGAINST_DATABASES && session != NULL)
            session->due_ms = 0; /* the database may have been dropped, renamed or closed since the list was read */
        end_attempt(lane, no_spare ? OUTCOME_NO_SPARE : OUTCOME_FAILURE, error);
        return;
    }
    json_replace(&lane->running->result, NULL);
    if (PQntuples(res) > 0 && PQftype(res, 0) == JSON_OID) {
        utf8_sanitize(PQgetvalue(res, 0, 0), (size_t)PQgetlength(res, 0, 0));
        lane->running->result = json_from_text(PQgetvalue(res, 0, 0));
    }
    if (is_session)
        keep_databases(lane->trials, res);
    end_attempt(lane, OUTCOME_SUCCESS, "");
}

static void opened(void *ctx, int err, const PGresult *res)
{
    struct trial_lane *lane = ctx;

    if (err != 0)
        answered(lane, err, res);
    else if (sql_query(lane->sql, row_of(lane)->query, TIMEOUT_MS, answered, lane) != 0)
        end_attempt(lane, OUTCOME_FAILURE, "the server closed the connection");
}

/* libpq leaves out a keyword whose value is "". */
static void replace_param(struct sql_params *params, const char *key, const char *value)
{
    for (unsigned i = 0; i < params->n; i++)
        params->values[i] = strcmp(params->keys[i], key) == 0 ? value : params->values[i];
}

/* As a client would, but with the one role whose password and rules the agent knows. */
static bool pgbouncer_params(struct trials *t, const struct agent_member *self, struct sql_params *params)
{
    const struct config *config = agent_config(t->agent);
    json_t *listed = config->pgbouncer.databases;
    struct pg_upstream address = {.port = config->pgbouncer.port};

    memcpy(address.host, self->host, sizeof(address.host));
    if (!settings_server_params(t->pg, &address, &config->postgresql.superuser, 0, params))
        return false;
    replace_param(params, "options", ""); /* PgBouncer refuses them */
    replace_param(params, "client_encoding", "");
    replace_param(params, "channel_binding", ""); /* it offers none */
    if (json_object_size(listed) > 0 && json_object_get(listed, "*") == NULL)
        replace_param(params, "dbname", json_object_iter_key(json_object_iter(listed)));
    return true;
}

/* With the address that a WAL receiver or pg_rewind would get. */
static bool member_params(struct trials *t, const struct config_role *role, const char *name, struct sql_params *params)
{
    struct ha_view *view = malloc(sizeof(*view));
    const struct ha_peer *peer = NULL;
    bool known;

    if (view != NULL) {
        agent_view(t->agent, view);
        peer = ha_view_peer(view, name);
    }
    known = peer != NULL && settings_server_params(t->pg, &peer->address, role, 0, params);
    free(view);
    return known;
}

static void begin_attempt(struct trial_lane *lane, struct trial_target *target, const struct agent_member *server)
{
    struct trials *t = lane->trials;
    const struct trial_row *row = row_of(lane);
    json_auto_t *exhausted = trial_result(server->status, TRIAL_session);
    struct sql_params params = {.n = 0};
    char error[REASON_LEN];
    bool known = true;

    assert(lane->running == NULL);
    lane->running = target;
    target->due_ms = UINT64_MAX;
    if (row->limit != NULL && json_is_true(json_object_get(exhausted, row->limit))) {
        snprintf(error, sizeof(error), "%s leaves no spare connection", row->limit);
        end_attempt(lane, OUTCOME_NO_SPARE, error);
        return;
    }
    if (row->against == AGAINST_PGBOUNCER)
        known = pgbouncer_params(t, server, &params);
    else if (row->against == AGAINST_REPLICATION)
        known = member_params(t, &agent_config(t->agent)->postgresql.replication, target->name, &params);
    else if (row->against == AGAINST_REWIND)
        known = member_params(t, settings_rewind_role(t->pg), target->name, &params);
    else
        settings_local_params(t->pg, &params, TRIAL_APPLICATION, OPTIONS);
    if (row->against == AGAINST_DATABASES)
        replace_param(&params, "dbname", target->name);
    replace_param(&params, "application_name", TRIAL_APPLICATION);
    lane->sql = known ? sql_new(t->loop, &t->open_handles) : NULL;
    if (lane->sql == NULL || sql_open(lane->sql, &params, TIMEOUT_MS, opened, lane) != 0)
        end_attempt(lane, OUTCOME_FAILURE, known ? err_text(ERR_NOMEM) : "its address is unknown");
}

/* ---- the targets ---- */

/* One pass over a trial's targets, which come in the same order each time. */
struct pass {
    struct trial_lane *lane;
    struct trial_target **at, *due;
    const struct agent_member *self, *due_server;
    uint64_t settings; /* this node's part of trial_target.settings */
    uint64_t delay_ms; /* after a change */
};

static void drop_targets(struct trial_lane *lane, struct trial_target **at, const struct trial_target *end)
{
    while (*at != end) {
        struct trial_target *target = *at;

        assert(target != NULL); /* `end` is in the list */
        if (target == lane->running)
            disconnect(lane);
        *at = target->next;
        lane->targets_nr--;
        json_decref(target->result);
        free(target);
    }
}

static void want_target(struct pass *p, const char *name, const struct agent_member *server)
{
    uint64_t now_ms = p->lane->trials->now_ms, postmaster_us = server->status->postmaster_start_us;
    uint64_t settings = p->settings + server->status->login_settings;
    struct trial_target *target = *p->at;

    while (target != NULL && (strcmp(target->name, name) != 0 || target->postmaster_us != postmaster_us))
        target = target->next;
    if (target != NULL) {
        drop_targets(p->lane, p->at, target);
    } else if ((target = malloc(sizeof(*target))) != NULL) {
        *target = (struct trial_target){
            .next = *p->at, .postmaster_us = postmaster_us, .since_ms = now_ms, .due_ms = now_ms + p->delay_ms};
        snprintf(target->name, sizeof(target->name), "%s", name);
        *p->at = target;
        p->lane->targets_nr++;
    } else {
        return;
    }
    if (target->settings != settings && target->due_ms > now_ms + p->delay_ms)
        target->due_ms = now_ms + p->delay_ms;
    target->settings = settings;
    if (target->due_ms <= now_ms && (p->due == NULL || target->due_ms < p->due->due_ms)) {
        p->due = target;
        p->due_server = server;
    }
    p->at = &target->next;
}

/* A pooler that is paused, unreachable or without a primary has a finding of its own. */
static bool applies(const struct trials *t, const struct trial_row *row, const struct agent_member *leader)
{
    const struct config *config = agent_config(t->agent);
    const char *poolers = agent_self(t->agent)->pgbouncer;

    if (row->against == AGAINST_SELF_15)
        return agent_self(t->agent)->server_version >= 150000;
    if (row->against == AGAINST_REWIND)
        return pgconf_setting_bool(config->postgresql.settings, agent_dynconf(t->agent)->postgresql, "use_pg_rewind",
                                   false);
    return row->against != AGAINST_PGBOUNCER ||
           (config->pgbouncer.manage_access && poolers != NULL && report_all_active(poolers) && leader != NULL &&
            leader->status->state == PG_RUNNING && leader->status->task[0] == 0);
}

static void want_targets(struct pass *p, const struct agent_member *members, unsigned n)
{
    const struct trials *t = p->lane->trials;
    const struct trial_row *row = row_of(p->lane);

    if (trial_between_members(row)) {
        p->delay_ms = TICK_MS + (uint64_t)(p->self - members) * STAGGER_MS;
        for (const struct agent_member *m = members; m < members + n; m++) {
            if (trial_reaches(p->self->status, m))
                want_target(p, m->name, m);
        }
    } else if (row->against == AGAINST_DATABASES) {
        for (unsigned i = 0; i < t->databases_nr; i++)
            want_target(p, t->databases[i], p->self);
    } else {
        want_target(p, "", p->self);
    }
}

/* ---- the outcome ---- */

static bool has_passed(const struct trial_lane *lane, const struct trial_target *target)
{
    return target->outcome == OUTCOME_SUCCESS &&
           lane->trials->now_ms < target->since_ms + TRIAL_RECENT_INTERVALS * interval_ms(lane);
}

/* As trials.h describes it. */
static json_t *outcome_json(const struct trial_lane *lane)
{
    const struct trial_target *failed = NULL, *untried = NULL, *named;
    json_auto_t *result = json_object();
    int passed = 0, postponed = 0;
    json_t *outcome;
    char name[NAME_LEN];

    for (const struct trial_target *target = lane->targets; target != NULL; target = target->next) {
        json_auto_t *copy = json_deep_copy(target->result);

        (void)json_object_update_recursive(result, copy);
        passed += has_passed(lane, target);
        postponed += target->outcome == OUTCOME_NO_SPARE;
        if (failed == NULL && target->outcome == OUTCOME_LASTING_FAILURE)
            failed = target;
        if (untried == NULL && !has_passed(lane, target) && lane->trials->now_ms >= target->since_ms + UNTRIED_MS)
            untried = target;
    }
    outcome = json_pack("{s:i, s:o*}", "passed", passed, "postponed", postponed > 0 ? json_integer(postponed) : NULL);
    named = failed != NULL ? failed : untried;
    if (json_dumpb(result, NULL, 0, JSON_COMPACT) > RESULT_LEN_MAX)
        json_object_update_new(outcome, json_pack("{s:s, s:s}", "untried", "", "error", "its result is too long"));
    else if (json_object_size(result) > 0)
        json_object_set(outcome, "result", result);
    if (named != NULL) {
        memcpy(name, named->name, sizeof(name));
        utf8_sanitize(name, strlen(name));
        json_add(outcome, failed != NULL ? "failed" : "untried", json_string(name));
        json_add_text(outcome, "error", named->error[0] != 0 ? named->error : "it waits for a session or an operation");
    }
    return outcome;
}

static enum session_state session_state(const struct trial_lane *lane)
{
    const struct trial_target *target = lane->targets;

    if (target == NULL || target->outcome < OUTCOME_FAILURE)
        return target != NULL && has_passed(lane, target) ? SESSION_WORKS : SESSION_UNKNOWN;
    return target->lost_ms != 0 && target->tried_ms >= target->lost_ms + LASTING_MS ? SESSION_LOST : SESSION_FAILS;
}

static bool is_local(const struct trial_lane *lane)
{
    return !trial_between_members(row_of(lane)) && row_of(lane)->against != AGAINST_PGBOUNCER;
}

/* The other trials of this member's server take turns, and would only repeat the session's failure. */
static bool may_begin(const struct trial_lane *lane)
{
    const struct trial_lane *lanes = lane->trials->lanes, *session = &lanes[TRIAL_session];
    bool waits = lane != session && is_local(lane);

    if (waits && ANY_OF(lanes, TRIALS, other, other->running != NULL && is_local(other)))
        return false;
    return lane->running == NULL && agent_self(lane->trials->agent)->task[0] == 0 &&
           (!waits || session_state(session) == SESSION_WORKS);
}

void trials_run(struct trials *t, uint64_t now_ms)
{
    struct agent_member members[MEMBERS_MAX];
    const struct agent_member *self = NULL, *leader = NULL;
    json_auto_t *outcomes = NULL;
    uint64_t settings;
    unsigned n;

    t->now_ms = now_ms;
    if (t->pg == NULL || now_ms < t->due_ms)
        return;
    t->due_ms = now_ms + TICK_MS;
    n = agent_members(t->agent, members, MEMBERS_MAX);
    for (const struct agent_member *m = members; m < members + n; m++) {
        self = m->self && m->status != NULL && m->status->state == PG_RUNNING ? m : self;
        leader = m->leader && m->status != NULL && !m->absent ? m : leader;
    }
    settings = t->reloads + agent_state(t->agent)->lock.epoch + agent_self(t->agent)->login_settings;
    if (leader != NULL && leader != self) /* a switchover needs a fresh session on the successor */
        settings += leader->status->session >= SESSION_FAILS;
    outcomes = json_object();
    for (struct trial_lane *lane = t->lanes; lane < t->lanes + TRIALS; lane++) {
        struct pass pass = {.lane = lane, .at = &lane->targets, .self = self, .settings = settings};
        bool wanted;

        lane->trials = t;
        wanted = applies(t, row_of(lane), leader);
        if (wanted && self != NULL)
            want_targets(&pass, members, n);
        drop_targets(lane, pass.at, NULL);
        if (pass.due != NULL && may_begin(lane))
            begin_attempt(lane, pass.due, pass.due_server);
        if (wanted)
            json_add(outcomes, row_of(lane)->name, outcome_json(lane));
    }
    agent_publish_trials(t->agent, outcomes, session_state(&t->lanes[TRIAL_session]));
}

bool trial_attempted(const struct trials *t, enum trial trial)
{
    const struct trial_target *target = t->lanes[trial].targets;

    while (target != NULL && target->outcome != OUTCOME_NONE)
        target = target->next;
    return target == NULL;
}

bool trials_database_refused(const struct trials *t)
{
    for (const struct trial_target *db = t->lanes[TRIAL_databases].targets; db != NULL; db = db->next) {
        if (db->lost_ms != 0 || (db->outcome == OUTCOME_LASTING_FAILURE && trial_error_refuses_clients(db->error)))
            return true;
    }
    return false;
}

void trials_close(struct trials *t)
{
    for (struct trial_lane *lane = t->lanes; lane < t->lanes + TRIALS; lane++)
        drop_targets(lane, &lane->targets, NULL);
    free(t->databases);
    t->databases = NULL;
}
