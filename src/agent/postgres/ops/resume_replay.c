/* The operation RESUME_REPLAY ends a pause of a standby's replay, unless PostgreSQL has paused by itself. Resuming at a
 * recovery target would promote the server. Resuming after the primary has raised a limit such as max_connections
 * would shut it down; replay writes those limits into pg_control before it pauses. */

#include "dispatch.h"

#include "agent/postgres/conf/connections.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/status/monitor.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/log.h"
#include "pgquorum/pgdata/pgparse.h"

#include <stdio.h>

enum { STEP_MS = 5000 };

#define RESUME_QUERY                                                                                                 \
    "SELECT pg_is_wal_replay_paused(), pg_wal_replay_resume()"                                                       \
    " WHERE current_setting('recovery_min_apply_delay') = '0'"                                                       \
    " AND concat(current_setting('recovery_target'), current_setting('recovery_target_lsn'),"                        \
    "  current_setting('recovery_target_name'), current_setting('recovery_target_time'),"                            \
    "  current_setting('recovery_target_xid')) = ''"                                                                 \
    " AND current_setting('max_connections')::int >= %d AND current_setting('max_worker_processes')::int >= %d"      \
    " AND current_setting('max_wal_senders')::int >= %d AND current_setting('max_prepared_transactions')::int >= %d" \
    " AND current_setting('max_locks_per_transaction')::int >= %d"

struct resume {
    char query[sizeof(RESUME_QUERY) + 64];
};
OP_STATE(struct resume, NULL);

static void resumed(struct pg *pg, int err)
{
    if (err == 0 && PQntuples(pg->op.res) == 0)
        err = errmsg_fail(ERR_REFUSED, pg->op.result.errmsg,
                          "replay stays paused: it has a delay, has reached its "
                          "recovery target, or needs a restart with higher limits");
    if (err == 0 && PQgetvalue(pg->op.res, 0, 0)[0] == 't') /* the order can precede the next status query */
        log_warning(pg->cfg.log, "resumed the paused WAL replay, because commits were waiting for this standby");
    monitor_refresh(pg);
    op_end(pg, err);
}

static void connected(struct pg *pg, int err)
{
    if (!op_return_if_error(pg, err))
        op_sql_query(pg, self(pg)->query, STEP_MS, resumed);
}

static void control_read(struct pg *pg, int err)
{
    struct sql_params params = {.n = 0};
    struct controldata control;

    if (op_return_if_error(pg, err) ||
        op_return_if_error(pg, controldata_parse(buf_cstr(&pg->op.output), &control, pg->op.result.errmsg)))
        return;
    snprintf(self(pg)->query, sizeof(self(pg)->query), RESUME_QUERY, (int)control.max_connections,
             (int)control.max_worker_processes, (int)control.max_wal_senders, (int)control.max_prepared_transactions,
             (int)control.max_locks_per_transaction);
    settings_local_params(pg, &params, "pgquorum replay", NULL);
    op_sql_open_within(pg, &params, STEP_MS, connected);
}

/* seq_control() would replace the limits with which the server has started. */
void order_resume_replay(struct pg *pg)
{
    char program[PG_PATH_LEN];
    const char *argv[] = {pg_bin(pg, "pg_controldata", program), pg->data_dir, NULL};

    op_enter(pg, &sequence, op_end);
    op_child(pg, &(struct child_options){.argv = argv, .c_locale = true, .timeout_ms = STEP_MS}, control_read);
}
