#include "gatekeeper.h"

#include "agent/postgres/conf/connections.h"
#include "pgquorum/agent/findings/clients_query.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/member_rules.h"
#include "services/health/trial_attempt.h"

#include <string.h>

/* The query builds the rules that reject the applications, checks pg_hba.conf for them, and ends their sessions. Its
 * arguments are the rewind role, and whether to end sessions. A name that pg_hba.conf could misread gets no rule, so
 * only its sessions are ended.
 *
 * Ending a session whose commit waits for a standby makes that commit visible, and a retry that finds the row succeeds
 * without a wait. So those sessions are ended last, when no other is left or can log in (S181). They are not counted:
 * the commit module postpones their end until a standby confirms, which may need the reserve. */
#define QUERY                                                                                                   \
    "WITH applications AS (SELECT oid, rolname, rolcanlogin FROM pg_roles"                                      \
    "  WHERE NOT rolsuper AND NOT rolreplication AND rolname <> %s),"                                           \
    " sessions AS (SELECT pid, " CLIENTS_COMMIT_WAITS " AS commits"                                             \
    "  FROM pg_stat_activity JOIN applications ON oid = usesysid WHERE %s)"                                     \
    " SELECT rules, position(textsend(rules) IN file) > 0, position('" KEPT_OUT_NOTICE "'::bytea IN file) > 0," \
    "  (SELECT count(*) FILTER (WHERE NOT commits) FROM (SELECT commits, pg_terminate_backend(pid)"             \
    "   FROM sessions WHERE NOT commits"                                                                        \
    "    OR (position(textsend(rules) IN file) > 0 AND (SELECT bool_and(commits) FROM sessions))) AS ended)"    \
    " FROM pg_read_binary_file(current_setting('hba_file')) AS file,"                                           \
    "  (SELECT concat('" KEPT_OUT_NOTICE "',"                                                                   \
    "   string_agg(E'\\nlocal all \"' || rolname || E'\" reject\\nhost all \"' || rolname ||"                   \
    "    '\" all reject', '' ORDER BY oid), E'\\n# End of the applications.')"                                  \
    "   FROM applications WHERE rolcanlogin AND rolname !~ '^/|[\"[:cntrl:]]') AS r(rules)"

enum column {
    COLUMN_RULES,
    COLUMN_HAS_RULES,  /* pg_hba.conf has exactly those, ... */
    COLUMN_HAS_NOTICE, /* ... or any */
    COLUMN_ENDED,
};

enum {
    CHANGING_MS = 200,
    CONFIRMED_MS = 2000,
    TIMEOUT_MS = 10000,
    RESTARTPOINT_MS = 600000,
    CONFIRMATIONS = 2, /* the server loads the file a moment after it is written */
};

void gatekeeper_disconnect(struct gatekeeper *g)
{
    sql_drop(&g->sql);
    g->confirmations = 0;
}

void gatekeeper_want(struct gatekeeper *g, bool keep_out)
{
    if (keep_out == g->keeps_out)
        return;
    g->keeps_out = keep_out;
    g->due_ms = 0;
    gatekeeper_disconnect(g);
    pg_keep_out(g->pg, keep_out, NULL);
}

static bool is_true(const PGresult *res, enum column column)
{
    return PQgetvalue(res, 0, (int)column)[0] == 't';
}

static void restartpoint_ended(void *ctx, int err, const PGresult *res)
{
    (void)res;
    if (err != 0 && err != ERR_SQL)
        gatekeeper_disconnect(ctx);
}

/* Requests a restartpoint on a standby, to free its old WAL. The standby must replay all that filled the primary before
 * it reaches the owner's DROP, which can take more room than its reserve. The request has no effect unless a new
 * checkpoint has been replayed. */
static void free_old_wal(struct gatekeeper *g)
{
    bool wanted = g->keeps_out && g->has_primary && agent_facts(g->agent)->recovery;

    if (wanted && sql_query(g->sql, "CHECKPOINT", RESTARTPOINT_MS, restartpoint_ended, g) != 0)
        gatekeeper_disconnect(g);
}

static void answered(void *ctx, int err, const PGresult *res)
{
    struct gatekeeper *g = ctx;
    bool written;

    if (err != 0 || PQntuples(res) != 1) {
        gatekeeper_disconnect(g);
        return;
    }
    written = g->keeps_out ? is_true(res, COLUMN_HAS_RULES) : !is_true(res, COLUMN_HAS_NOTICE);
    /* The rules are passed on after every answer, since on a full disk the last write of the file may have failed. */
    pg_keep_out(g->pg, g->keeps_out, PQgetvalue(res, 0, COLUMN_RULES));
    if (written && same_text(PQgetvalue(res, 0, COLUMN_ENDED), "0"))
        g->confirmations++;
    else
        g->confirmations = 0;
    if (g->confirmations >= CONFIRMATIONS) /* the settings for that are loaded with the rules */
        free_old_wal(g);
}

static void ask(struct gatekeeper *g)
{
    const char *rewind = settings_rewind_role(g->pg)->username;
    char *literal = rewind != NULL ? PQescapeLiteral(sql_conn(g->sql), rewind, strlen(rewind)) : NULL;
    buf_auto query = {.max = 1 << 16};

    buf_printf(&query, QUERY, literal != NULL ? literal : "''", g->keeps_out ? "true" : "false");
    PQfreemem(literal);
    if (query.failed || sql_query(g->sql, buf_cstr(&query), TIMEOUT_MS, answered, g) != 0)
        gatekeeper_disconnect(g);
}

static void lost(void *ctx)
{
    gatekeeper_disconnect(ctx);
}

static void opened(void *ctx, int err, const PGresult *res)
{
    struct gatekeeper *g = ctx;

    (void)res;
    if (err != 0) {
        gatekeeper_disconnect(g);
        return;
    }
    sql_on_lost(g->sql, lost, g);
    ask(g);
}

static void log_in(struct gatekeeper *g)
{
    struct sql_params params = {.n = 0};

    trial_local_params(g->pg, NULL, &params);
    if (!sql_start(&g->sql, g->loop, &g->open_handles,
                   (struct sql_request){.params = &params, .login_ms = TRIAL_LOGIN_MAX_MS, .cb = opened, .ctx = g}))
        gatekeeper_disconnect(g);
}

enum gate gatekeeper_run(struct gatekeeper *g, uint64_t now_ms)
{
    bool confirmed = g->confirmations >= CONFIRMATIONS;

    if (agent_facts(g->agent)->run != PG_RUN_UP) {
        gatekeeper_disconnect(g);
        return GATE_NO_SERVER;
    }
    if (now_ms >= g->due_ms) {
        g->due_ms = now_ms + (confirmed ? CONFIRMED_MS : CHANGING_MS);
        if (g->sql == NULL)
            log_in(g);
        else if (sql_usable(g->sql))
            ask(g);
    }
    if (!confirmed)
        return GATE_UNKNOWN;
    return g->keeps_out ? GATE_CLOSED : GATE_OPEN;
}
