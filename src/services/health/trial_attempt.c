#include "trial_attempt.h"

#include "agent/pooler/include_file.h"
#include "agent/postgres/conf/connections.h"
#include "os/sqlrun.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/findings/trials.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/pgdata/server_log.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    TIMEOUT_MS = 10000, /* for the login, and again for the query */
    JSON_OID = 114,
};

/* ---- the result ---- */

static void free_lane(const struct trial_target *target)
{
    if (target->lane->running == target) {
        target->lane->running = NULL;
        target->lane->ended_ms = target->lane->trials->now_ms;
    }
}

void trial_attempt_close(struct trial_target *target)
{
    sql_drop(&target->sql);
    target->overdue_ms = 0;
    free_lane(target);
}

static void record(struct trial_target *target, enum attempt attempt, const char *error)
{
    struct trial_lane *lane = target->lane;
    bool had_failed = target->history.state == TARGET_FAILED;
    char masked[REASON_LEN] = "";

    /* A failure says nothing about the server while the agent itself can open no socket. */
    if (attempt != ATTEMPT_SUCCEEDED && agent_self(lane->trials->agent)->agent_shortage)
        attempt = ATTEMPT_POSTPONED;
    trial_history_add(&target->history, attempt, lane->trials->now_ms);
    if (target->history.state == TARGET_FAILED && !had_failed) {
        log_warning(lane->trials->log, "%s fails%s%s: %.*s", trial_row_of(lane)->what,
                    target->name[0] != 0 ? " at " : "", target->name, (int)strcspn(error, "\n"), error);
    }
    if (had_failed && attempt == ATTEMPT_POSTPONED) /* the failure stands, and so does its error */
        return;
    server_log_mask(login_error(error), masked);
    lane->changed |= strcmp(masked, target->error) != 0;
    memcpy(target->error, masked, sizeof(masked));
}

static void end_attempt(struct trial_target *target, enum attempt attempt, const char *error)
{
    record(target, attempt, error);
    trial_attempt_close(target);
    target->lane->trials->due_ms = 0;
}

bool trial_attempt_watch(struct trial_target *target)
{
    if (target->overdue_ms == 0 || target->lane->trials->now_ms < target->overdue_ms)
        return false;
    record(target, ATTEMPT_FAILED, "no connection in time");
    free_lane(target);
    return true;
}

static void failed(struct trial_target *target)
{
    const struct trial_row *row = trial_row_of(target->lane);
    struct trial_target *session = target->lane->trials->lanes[TRIAL_session].targets;
    const char *error = sql_errmsg(target->sql);
    bool no_spare = row->limit != NULL && (sql_server_full(target->sql) || sql_refused_for_now(target->sql));
    /* PgBouncer's rules may admit only the applications. Its versions word that differently. */
    bool no_rule = strstr(error, ": login rejected") != NULL || strstr(error, ": no authentication method") != NULL;

    if (row->against == AGAINST_DATABASES && session != NULL)
        session->early_ms = 0; /* the database may have been dropped, renamed or closed since the list was read */
    if (no_spare || no_rule)
        end_attempt(target, ATTEMPT_POSTPONED, error);
    else
        end_attempt(target, login_is_lost(error) ? ATTEMPT_LOST : ATTEMPT_FAILED, error);
}

/* Stores the list of databases, which the session trial returns in the rows after its first. */
static void keep_databases(struct trials *t, const PGresult *res)
{
    unsigned nr = PQntuples(res) > 0 ? (unsigned)PQntuples(res) - 1 : 0;
    struct trial_database *databases = calloc(nr + 1, sizeof(*databases));

    if (databases == NULL)
        return;
    for (unsigned i = 0; i < nr; i++) {
        snprintf(databases[i].name, NAME_LEN, "%s", PQgetvalue(res, (int)i + 1, 1));
        databases[i].oid = (uint32_t)strtoul(PQgetvalue(res, (int)i + 1, 2), NULL, 10);
    }
    if (t->databases != NULL &&
        (nr != t->databases_nr || memcmp(databases, t->databases, nr * sizeof(*databases)) != 0))
        t->databases_changes++;
    free(t->databases);
    t->databases = databases;
    t->databases_nr = nr;
}

static void answered(void *ctx, int err, const PGresult *res)
{
    struct trial_target *target = ctx;
    struct trial_lane *lane = target->lane;
    json_t *result = NULL;

    if (err != 0) {
        failed(target);
        return;
    }
    if (PQntuples(res) > 0 && PQftype(res, 0) == JSON_OID) {
        utf8_sanitize(PQgetvalue(res, 0, 0), (size_t)PQgetlength(res, 0, 0));
        result = json_from_text(PQgetvalue(res, 0, 0));
    }
    lane->changed |= result != target->result && !json_equal(result, target->result);
    json_replace(&target->result, result);
    if (lane == &lane->trials->lanes[TRIAL_session])
        keep_databases(lane->trials, res);
    end_attempt(target, ATTEMPT_SUCCEEDED, "");
}

/* ---- the login ---- */

static void opened(void *ctx, int err, const PGresult *res)
{
    struct trial_target *target = ctx;

    (void)res;
    target->overdue_ms = 0;
    if (err != 0)
        failed(target);
    else if (sql_query(target->sql, trial_row_of(target->lane)->query, TIMEOUT_MS, answered, target) != 0)
        end_attempt(target, ATTEMPT_FAILED, "the server closed the connection");
}

/* libpq leaves out a keyword whose value is "". */
static void replace_param(struct sql_params *params, const char *key, const char *value)
{
    for (unsigned i = 0; i < params->n; i++)
        params->values[i] = strcmp(params->keys[i], key) == 0 ? value : params->values[i];
}

/* Sets the parameters for a login through PgBouncer, as the superuser, whose password and rules the agent knows.
 * PgBouncer keeps its server connection open afterwards, so the login must not go to a user's database. */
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
        replace_param(params, "dbname", INCLUDE_FILE_AGENT);
    return true;
}

/* Sets the parameters for a login to another member, at the address that a WAL receiver or pg_rewind would use. */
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
    /* An overdue login stays open, so the kernel must end one whose other side has vanished. */
    sql_param(params, "keepalives_idle", "5");
    sql_param(params, "keepalives_interval", "5");
    sql_param(params, "tcp_user_timeout", "15000");
    return known;
}

void trial_local_params(struct pg *pg, const char *database, struct sql_params *params)
{
    static const char options[] = "-c statement_timeout=9000 -c log_statement=none -c log_min_duration_statement=-1 "
                                  "-c log_duration=off -c log_disconnections=off -c log_min_error_statement=panic";

    settings_local_params(pg, params, TRIAL_APPLICATION, options);
    if (database != NULL)
        replace_param(params, "dbname", database);
}

const struct config_role *trial_role_of(const struct trial_lane *lane)
{
    const struct config_postgresql *postgresql = &agent_config(lane->trials->agent)->postgresql;

    if (trial_row_of(lane)->against == AGAINST_REWIND)
        return settings_rewind_role(lane->trials->pg);
    return trial_row_of(lane)->against == AGAINST_REPLICATION ? &postgresql->replication : &postgresql->superuser;
}

/* False if the server's address is unknown. */
static bool target_params(const struct trial_target *target, const struct agent_member *server,
                          struct sql_params *params)
{
    struct trials *t = target->lane->trials;
    enum trial_against against = trial_row_of(target->lane)->against;

    if (against == AGAINST_PGBOUNCER)
        return pgbouncer_params(t, server, params);
    if (trial_between_members(trial_row_of(target->lane)))
        return member_params(t, trial_role_of(target->lane), target->name, params);
    trial_local_params(t->pg, against == AGAINST_DATABASES ? target->name : NULL, params);
    return true;
}

void trial_attempt_begin(struct trial_target *target, const struct agent_member *server)
{
    struct trials *t = target->lane->trials;
    const struct trial_row *row = trial_row_of(target->lane);
    /* Unlike PostgreSQL, PgBouncer notices that a client has left, so a login there can be abandoned early. */
    uint64_t login_ms = row->against == AGAINST_PGBOUNCER ? TIMEOUT_MS : TRIAL_LOGIN_MAX_MS;
    json_auto_t *exhausted = trial_result(server->status, TRIAL_session);
    struct sql_params params = {.n = 0};
    char error[REASON_LEN];

    assert(target->lane->running == NULL);
    assert(target->sql == NULL); /* a waiting login is never repeated (S124) */
    target->lane->running = target;
    if (row->limit != NULL && member_flag(exhausted, row->limit)) {
        snprintf(error, sizeof(error), "%s leaves no spare connection", row->limit);
        end_attempt(target, ATTEMPT_POSTPONED, error);
        return;
    }
    if (!target_params(target, server, &params)) {
        end_attempt(target, ATTEMPT_FAILED, "its address is unknown");
        return;
    }
    replace_param(&params, "application_name", TRIAL_APPLICATION);
    target->overdue_ms = t->now_ms + TIMEOUT_MS;
    if (!sql_start(&target->sql, t->loop, &t->open_handles,
                   (struct sql_request){.params = &params, .login_ms = login_ms, .cb = opened, .ctx = target}))
        end_attempt(target, ATTEMPT_FAILED, err_text(ERR_NOMEM));
}
