#include "binding_check.h"

#include "agent/postgres/conf/connections.h"
#include "pgquorum/base/array.h"

#include <string.h>

enum {
    TIMEOUT_MS = 5000,
    PAUSE_STEP_MS = 2000,
    PAUSE_MAX_MS = 300000,
};

static void next_login(struct binding_check *check);

/* Records the outcome of a login. libpq has no codes for its own errors, so a refusal is recognized by its text. */
static void opened(void *ctx, int err, const PGresult *res)
{
    struct binding_check *check = ctx;
    enum binding outcome = BINDING_UNKNOWN;

    (void)res;
    if (err == 0 && check->success_counts)
        outcome = BINDING_WORKS;
    else if (err != 0 && strstr(sql_errmsg(check->sql), "channel binding") != NULL)
        outcome = BINDING_REFUSED;
    if (outcome > check->so_far[check->role])
        check->so_far[check->role] = outcome;
    sql_drop(&check->sql);
    check->member++;
    next_login(check);
}

/* A member that has not been heard yet is tried too: this agent may just have started. */
static bool begin_login(struct binding_check *check, const struct agent_member *m)
{
    const struct config *config = agent_config(check->agent);
    const struct config_role *role = login_role(config, check->role).role;
    struct pg_upstream server = {.port = m->port};
    struct sql_params params = {.n = 0};

    if (role->sslrootcert == NULL || member_channel_binding(config, role) != NULL)
        return false;
    if (m->host[0] == '\0' || (m->absent && m->status != NULL))
        return false;
    memcpy(server.host, m->host, sizeof(server.host));
    if (!settings_server_params(check->pg, &server, role, 0, &params))
        return false;
    sql_param(&params, "channel_binding", "require");
    sql_param(&params, "application_name", TRIAL_APPLICATION);
    return sql_start(&check->sql, check->loop, &check->open_handles,
                     (struct sql_request){.params = &params, .login_ms = TIMEOUT_MS, .cb = opened, .ctx = check});
}

static void end_round(struct binding_check *check)
{
    memcpy(check->outcome, check->so_far, sizeof(check->outcome));
    check->has_outcome = true;
    if (check->pause_ms < PAUSE_MAX_MS)
        check->pause_ms += PAUSE_STEP_MS;
    check->due_ms = uv_now(check->loop) + check->pause_ms;
}

/* The commands log in to this member's own server too, so it is tried. But pg_hba.conf may treat the own host
 * differently, so a success there says nothing about the others. */
static void next_login(struct binding_check *check)
{
    struct agent_member members[MEMBERS_MAX];
    unsigned n = agent_members(check->agent, members, MEMBERS_MAX);
    bool alone = !ANY_OF(members, n, m, !m->self && m->host[0] != '\0');

    for (; check->role < LOGIN_ROLES; check->role++) {
        for (; check->member < n; check->member++) {
            check->success_counts = alone || !members[check->member].self;
            if (begin_login(check, &members[check->member]))
                return;
        }
        check->member = 0;
    }
    end_round(check);
}

void binding_check_run(struct binding_check *check)
{
    if (check->pg == NULL || check->sql != NULL || uv_now(check->loop) < check->due_ms)
        return;
    memset(check->so_far, 0, sizeof(check->so_far));
    check->role = 0;
    check->member = 0;
    next_login(check);
}

void binding_check_reset(struct binding_check *check)
{
    sql_drop(&check->sql);
    memset(check->outcome, 0, sizeof(check->outcome));
    check->has_outcome = false;
    check->due_ms = 0;
    check->pause_ms = 0;
}
