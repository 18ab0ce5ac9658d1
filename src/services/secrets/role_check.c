#include "role_check.h"

#include "agent/postgres/conf/connections.h"
#include "managed_task.h"
#include "os/fs.h"
#include "pgquorum/agent/findings/clients_query.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/managed.h"

#include <stdio.h>
#include <string.h>

enum { TIMEOUT_MS = 5000 };
enum login { LOGIN_QUERY, LOGIN_SUPERUSER, LOGIN_REPLICATION, LOGIN_AT_LEADER, LOGINS };

/* The statements hold verifiers, never a password; they stay out of the log all the same. */
#define OPTIONS                                                                         \
    "-c statement_timeout=4000 -c log_statement=none -c log_min_error_statement=panic " \
    "-c log_min_duration_statement=-1 -c log_transaction_sample_rate=0"
#define EXISTS "EXISTS (SELECT FROM pg_authid WHERE rolname = "

static void next_login(struct role_check *check);

static const char *secret_of(const struct role_check *check, enum rotation_part part, const char *key)
{
    return member_text(json_object_get(json_object_get(check->stages, rotation_parts[part]), "secret"), key);
}

static const char *role_name(const struct role_check *check, bool superuser)
{
    const struct config_postgresql *postgresql = &agent_config(check->agent)->postgresql;
    const char *name = superuser ? postgresql->superuser.username : postgresql->replication.username;

    return name != NULL ? name : "";
}

/* Returns `text`, a role's name or a verifier. It goes into SQL without escaping, so `out` is marked as failed if the
 * text is empty or might need any. */
static const char *plain(struct buf *out, const char *text)
{
    static const char bytes[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-+/=:$";

    out->failed |= text[0] == '\0' || text[strspn(text, bytes)] != '\0' || strstr(text, "$do$") != NULL;
    return text;
}

/* Appends SQL for the role of a pair that is not in use. `change` gives it the new password, or disables it. `test`
 * checks that the change has arrived and ends the role's sessions, which all predate the change. It does not wait for
 * a session whose commit waits for a standby: that one ends before it can run another statement. */
static void append_role(const struct role_check *check, bool superuser, struct buf *change, struct buf *test)
{
    const char *key = superuser ? "verifier" : "replication_verifier";
    const char *verifier = plain(test, secret_of(check, PART_DATABASE, key));
    char role[NAME_LEN];

    (void)plain(test, rotation_other_role(role_name(check, superuser), superuser, role));
    if (stage_in(check->stages, PART_DATABASE) == STAGE_ACCEPT) {
        buf_printf(change, "IF NOT " EXISTS "'%s') THEN CREATE ROLE \"%s\"; END IF; ", role, role);
        buf_printf(change, "ALTER ROLE \"%s\" LOGIN %s PASSWORD '%s'; ", role, superuser ? "SUPERUSER" : "REPLICATION",
                   verifier);
        buf_printf(test, " AND CASE WHEN " EXISTS "'%s' AND rolpassword = '%s')", role, verifier);
    } else {
        buf_printf(change, "IF " EXISTS "'%s') THEN ALTER ROLE \"%s\" NOLOGIN PASSWORD NULL; END IF; ", role, role);
        buf_printf(test, " AND CASE WHEN NOT " EXISTS "'%s' AND rolcanlogin)", role);
    }
    buf_printf(test,
               " THEN (SELECT count(*) FILTER (WHERE NOT commits) = 0"
               " FROM (SELECT " CLIENTS_COMMIT_WAITS " AS commits, pg_terminate_backend(pid)"
               "  FROM pg_stat_activity WHERE usename = '%s'"
               "  AND backend_type IN ('client backend', 'walsender')) AS ended) END",
               role);
}

static void append_query(const struct role_check *check, struct buf *out)
{
    enum rotation_stage stage = stage_in(check->stages, PART_DATABASE);
    buf_auto test = {.max = FILE_LEN_MAX};

    buf_printf(&test, "SELECT true");
    buf_printf(out, "BEGIN; DO $do$ BEGIN IF NOT pg_is_in_recovery() THEN NULL; ");
    if (stage == STAGE_ACCEPT || stage == STAGE_DROP) {
        append_role(check, true, out, &test);
        append_role(check, false, out, &test);
    }
    if (stage == STAGE_USE) {
        buf_printf(&test, " AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE strpos(conninfo, 'user=%s ') = 0)",
                   plain(out, role_name(check, false)));
    }
    if (stage_in(check->stages, PART_POSTGRES) == STAGE_DROP) { /* clients with the new password may be back at once */
        const char *verifier = plain(out, secret_of(check, PART_POSTGRES, "verifier"));

        buf_printf(out, "IF " EXISTS "'postgres') THEN ALTER ROLE postgres PASSWORD '%s'; END IF; ", verifier);
        buf_printf(&test,
                   " AND CASE WHEN NOT " EXISTS "'postgres' AND rolpassword IS DISTINCT FROM '%s') THEN"
                   " (SELECT count(pg_terminate_backend(pid)) >= 0 FROM pg_stat_activity"
                   " WHERE usename = 'postgres' AND client_addr IS NOT NULL) END",
                   verifier);
    }
    buf_printf(out, "END IF; END $do$; COMMIT; %s", buf_cstr(&test));
    out->failed |= test.failed;
}

static void end_round(struct role_check *check, const char *lack, bool error)
{
    if (error && log_changed(&check->said, uv_now(check->loop), 60000, lack))
        log_warning(check->log, "rotation: %s: %s", lack, check->sql != NULL ? sql_errmsg(check->sql) : "");
    role_check_reset(check);
    check->passed = lack == NULL;
    check->lack = lack;
    check->failing = error;
}

static void answered(void *ctx, int err, const PGresult *res)
{
    if (err != 0)
        end_round(ctx, "a statement about the roles fails; see its log", true);
    else if (PQntuples(res) != 1 || strcmp(PQgetvalue(res, 0, 0), "t") != 0)
        end_round(ctx, "the change of the roles has not taken effect in its PostgreSQL", false);
    else
        next_login(ctx);
}

static void opened(void *ctx, int err, const PGresult *res)
{
    struct role_check *check = ctx;
    buf_auto text = {.max = FILE_LEN_MAX};
    bool runs_query = check->login == LOGIN_QUERY;

    (void)res;
    if (err != 0) {
        end_round(check, "a login to PostgreSQL fails; see its log", true);
        return;
    }
    check->login++;
    if (!runs_query) {
        next_login(check);
    } else {
        append_query(check, &text);
        if (text.failed || sql_query(check->sql, buf_cstr(&text), TIMEOUT_MS, answered, check) != 0)
            end_round(check, "the name of a role in postgresql.authentication is missing or needs quotes", true);
    }
}

/* Before a standby switches to the new role, the leader's pg_hba.conf must admit it from this host. */
static bool find_leader(const struct role_check *check, struct pg_upstream *ret)
{
    EACH_AGENT_MEMBER(check->agent, m) {
        if (m->leader && !m->self) {
            memcpy(ret->host, m->host, sizeof(ret->host));
            ret->port = m->port;
        }
    }
    return ret->host[0] != '\0' && stage_in(check->stages, PART_DATABASE) == STAGE_ACCEPT &&
           agent_self(check->agent)->streaming;
}

/* Starts the round's next login, or ends the round. The replication login goes to the address that the others use, and
 * trusts only the authority that issues now. Of a keyword that is given twice, libpq takes the last. */
static void next_login(struct role_check *check)
{
    const struct config *config = agent_config(check->agent);
    bool superuser = check->login < LOGIN_REPLICATION;
    char role[NAME_LEN], signer[PG_PATH_LEN];
    struct sql_params params = {.n = 0};
    struct pg_upstream to = {0};

    if (check->login == LOGINS || (check->login == LOGIN_AT_LEADER && !find_leader(check, &to))) {
        end_round(check, NULL, false);
        return;
    }
    if (check->login != LOGIN_AT_LEADER)
        (void)config_split_address(config->postgresql.connect_address, 5432, to.host, sizeof(to.host), &to.port);
    if (superuser || !settings_server_params(check->pg, &to, &config->postgresql.replication, 0, &params))
        settings_local_params(check->pg, &params, "pgquorum rotate", OPTIONS);
    if (check->login != LOGIN_QUERY && stage_in(check->stages, PART_DATABASE) == STAGE_ACCEPT) {
        sql_param(&params, "user", rotation_other_role(role_name(check, superuser), superuser, role));
        sql_param(&params, "password",
                  secret_of(check, PART_DATABASE, superuser ? "password" : "replication_password"));
    }
    snprintf(signer, sizeof(signer), "%s/" SECRETS_DIR "/" MANAGED_SIGNER, config->raft.data_dir);
    if (check->login == LOGIN_REPLICATION && stage_in(check->stages, PART_AUTHORITY) != STAGE_NONE &&
        managed_authority_path(config->document, REPLICATION_KEY("sslrootcert")) != NULL)
        sql_param(&params, "sslrootcert", signer);
    if (!sql_start(&check->sql, check->loop, &check->open_handles,
                   (struct sql_request){.params = &params, .login_ms = TIMEOUT_MS, .cb = opened, .ctx = check}))
        end_round(check, err_text(ERR_NOMEM), false);
}

void role_check_begin(struct role_check *check, json_t *stages)
{
    role_check_reset(check);
    check->stages = stages;
    check->login = LOGIN_QUERY;
    next_login(check);
}

void role_check_reset(struct role_check *check)
{
    sql_free(check->sql);
    json_decref(check->stages);
    check->sql = NULL;
    check->stages = NULL;
    check->passed = false;
}
