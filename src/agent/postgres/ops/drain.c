/* Carries out the steps of policy/drain.h. Each is one query, which also keeps the commit module's gate shut. */

#include "drain.h"

#include "agent/postgres/conf/connections.h"
#include "agent/postgres/pg.h"
#include "pgdata/conf/module_protocol.h"
#include "pgquorum/agent/policy/drain.h"
#include "pgquorum/base/log.h"

#include <inttypes.h>
#include <stdlib.h>

enum { ANSWER_MS = 3000 };

/* A statement has taken its tables' locks when it reaches the gate. It has done nothing else, so its session is ended
 * at once if an open transaction waits for it. */
#define END_BLOCKERS_AT_GATE                                                  \
    "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_get_activity(NULL)" \
    " WHERE application_name = '" MODULE_AT_GATE "' AND pid IN"               \
    "  (SELECT unnest(pg_blocking_pids(pid)) FROM pg_stat_get_activity(NULL) WHERE wait_event_type = 'Lock')"

/* The second phase of a transaction that has just been prepared is about to follow. An older one has been abandoned. */
#define JUST_PREPARED                                                                     \
    "(SELECT count(*) FROM pg_prepared_xacts, pg_stat_get_activity(pg_backend_pid()) own" \
    " WHERE prepared > own.backend_start - interval '1 s')"

/* A session at the gate shows a name like ours. Without track_activities, only a transaction ID shows an open one. */
#define LOOK_AND_END(prepared, which)                                                                         \
    "SELECT count(*) + " prepared ", count(*) FILTER (WHERE waits),"                                          \
    " (SELECT sum((flush_lsn - '0/0') + coalesce(replay_lsn - '0/0', 0))"                                     \
    "  FROM pg_stat_get_wal_senders() WHERE sync_priority > 0),"                                              \
    " count(pg_terminate_backend(pid)) FILTER (WHERE " which "), (" END_BLOCKERS_AT_GATE ")"                  \
    " FROM (SELECT pid, state_change, wait_event_type, wait_event IS NOT DISTINCT FROM 'SyncRep' AS waits"    \
    "  FROM pg_stat_get_activity(NULL)"                                                                       \
    "  WHERE backend_type = 'client backend' AND application_name NOT LIKE '" MODULE_OWN_SESSION "%'"         \
    "  AND (state IN ('active', 'idle in transaction', 'fastpath function call') OR backend_xid IS NOT NULL)" \
    " ) AS open"
enum { COL_OPEN, COL_WAITING, COL_CONFIRMED, COL_ENDED };

/* A CALL that commits in steps nearly always waits for a standby. The module lets each such commit finish first. */
static const char *const queries[] = {
    [DRAIN_LOOK] = LOOK_AND_END(JUST_PREPARED, "false"),
    [DRAIN_END_LONG] = LOOK_AND_END(JUST_PREPARED, "state_change < now() - interval '1 s'"
                                                   " AND wait_event_type IS DISTINCT FROM 'Lock'"),
    [DRAIN_END_ALL] = LOOK_AND_END("0", "NOT waits"),
};
_Static_assert(DRAIN_SHORT_MS == 1000, "the query has this interval");

struct draining {
    struct drain drain;
    enum drain_step step;
    bool has_ended_sessions;
};
OP_STATE(struct draining, NULL);

static void drain_end(struct pg *pg, int err)
{
    if (err != 0 && pg->op.abort_err == 0)
        log_warning(pg->cfg.log, "stopping without waiting for the open transactions: %s", pg->op.result.errmsg);
    op_sql_close(pg);
    op_return(pg, pg->op.abort_err);
}

static void report(struct pg *pg)
{
    const struct drain *drain = &self(pg)->drain;

    log_info(pg->cfg.log, "waited %" PRIu64 " ms for the open transactions%s", pg_now_ms(pg) - drain->began_ms,
             self(pg)->has_ended_sessions ? ", and rolled the long ones back" : "");
    if (drain->seen.waiting > 0) {
        log_warning(pg->cfg.log, "%u commit(s) still wait for a standby: their clients will not learn the outcome",
                    drain->seen.waiting);
    }
}

static uint64_t number(const struct pg *pg, int column)
{
    return strtoull(PQgetvalue(pg->op.res, 0, column), NULL, 10);
}

static void take_step(struct pg *pg, int err);

static void answered(struct pg *pg, int err)
{
    struct draining *state = self(pg);
    struct drain_look look;

    if (err != 0) {
        drain_end(pg, err);
        return;
    }
    look = (struct drain_look){.open = (unsigned)number(pg, COL_OPEN),
                               .waiting = (unsigned)number(pg, COL_WAITING),
                               .confirmed = number(pg, COL_CONFIRMED)};
    state->has_ended_sessions |= number(pg, COL_ENDED) > 0;
    state->step = drain_next(&state->drain, &look, pg_now_ms(pg));
    if (state->step != DRAIN_DONE) {
        op_wait(pg, DRAIN_EVERY_MS, take_step);
        return;
    }
    report(pg);
    drain_end(pg, 0);
}

static void take_step(struct pg *pg, int err)
{
    if (err != 0)
        drain_end(pg, err);
    else
        op_sql_query(pg, queries[self(pg)->step], ANSWER_MS, answered);
}

static void connected(struct pg *pg, int err)
{
    self(pg)->step = drain_begin(&self(pg)->drain, pg_now_ms(pg));
    take_step(pg, err);
}

void seq_drain(struct pg *pg, op_next after)
{
    struct sql_params params = {.n = 0};

    op_enter(pg, &sequence, after);
    if (!pg->commit_module.has_gate || pg->facts.run != PG_RUN_UP) {
        drain_end(pg, 0);
        return;
    }
    pg->op.result.errmsg[0] = '\0';
    settings_local_params(pg, &params, MODULE_DRAIN, NULL);
    op_sql_open_within(pg, &params, ANSWER_MS, connected);
}
