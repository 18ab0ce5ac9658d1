/* Compares this node's WAL position with the timeline history of the upstream.
 *
 * The history is read over a replication connection, the one login that every standby has. An SQL
 * login is the fallback, for example when no walsender is free. It also answers two questions that the
 * replication protocol cannot: whether the upstream still has the WAL that this node needs, and
 * whether a remote primary has written a checkpoint since its promotion. */

#include "compare.h"

#include "agent/postgres/conf/connections.h"
#include "agent/postgres/ops/compare_records.h"
#include "agent/postgres/ops/consistency.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/wal/wal_scan.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/server_log.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum { QUERY_MS = 5000, CONNECT_MS = 5000, CONNECT_ONE_OF_SEVERAL_MS = 2000 };
enum login { LOGIN_REPLICATION, LOGIN_REWIND, LOGIN_SUPERUSER };
enum { COL_RECOVERY, COL_TIMELINE, COL_HISTORY, COL_CHECKPOINT, COL_NR };

/* The rewind role may execute pg_read_binary_file. */
static const char history_query[] =
    "SELECT pg_is_in_recovery(), t.tli,"
    " CASE WHEN t.tli > 1 THEN encode(pg_read_binary_file("
    "  'pg_wal/' || lpad(upper(to_hex(t.tli)), 8, '0') || '.history'), 'escape') ELSE '' END,"
    " (SELECT timeline_id FROM pg_control_checkpoint())"
    " FROM (SELECT CASE WHEN pg_is_in_recovery() THEN 0 ELSE"
    "  ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::bigint END)"
    " AS t(tli)";

struct compare {
    struct history_position local;
    const struct history_position *ancestors;
    unsigned ancestors_nr;
    enum login login; /* that is being tried, ... */
    unsigned host;    /* ... and on which of the upstream's hosts */
    uint32_t leader_timeline;
    bool replay_checked;
    char error[ERRMSG_LEN];  /* of the first login that failed */
    char *history;           /* the leader's */
    struct wal_scan own_wal; /* from the fork on */
};

static void compare_close(void *state)
{
    free(((struct compare *)state)->history);
}

OP_STATE(struct compare, compare_close);

static bool connect_as(struct pg *pg, enum login login, unsigned host);

static bool has_row(const struct pg *pg, int err, int columns)
{
    return err == 0 && PQntuples(pg->op.res) == 1 && PQnfields(pg->op.res) >= columns;
}

static const char *column(const struct pg *pg, int number)
{
    return PQgetvalue(pg->op.res, 0, number);
}

/* ---- the result ---- */

/* A second primary that was promoted more than once has left the upstream's history before its present timeline. */
static const struct history_position *first_diverged(const struct compare *compare, const struct pg_history_line *lines,
                                                     unsigned n)
{
    for (unsigned i = 0; i < compare->ancestors_nr; i++) {
        if (pg_found_diverged(history_compare(lines, n, compare->leader_timeline, &compare->ancestors[i])))
            return &compare->ancestors[i];
    }
    return &compare->local;
}

/* A former primary that runs as a standby can have followed the leader onto a later timeline since the order was
 * given. */
static bool wrote_leaders_timeline(const struct pg_order *order, const struct compare *compare)
{
    return order->timeline == compare->leader_timeline && order->timeline == compare->local.timeline;
}

static bool leader_has(const struct compare *compare, const struct pg_history_line *lines, unsigned n, uint32_t id)
{
    return id == compare->leader_timeline || ANY_OF(lines, n, line, line->timeline == id);
}

/* A status query seldom meets a WAL receiver that is refused at once, so that receiver's error counts too. */
static uint32_t foreign_target(struct pg *pg, const struct pg_history_line *lines, unsigned n)
{
    const struct compare *compare = self(pg);
    uint32_t target = MAX(pg->facts.timeline, server_log_refused_timeline(pg->facts.streaming_error));

    if (pg->facts.run != PG_RUN_UP || target <= compare->local.timeline || leader_has(compare, lines, n, target))
        return 0;
    return target;
}

static int judge(struct pg *pg, const char *history)
{
    struct pg_history_line *lines;
    struct compare *compare = self(pg);
    unsigned n;
    int err;

    err = history_parse_all(history, compare->leader_timeline, &lines, &n, pg->op.result.errmsg);
    if (err == 0) {
        pg->op.result.finding = history_compare(lines, n, compare->leader_timeline, &compare->local);
        if (wrote_leaders_timeline(&pg->op.order, compare))
            pg->op.result.finding = PG_FOUND_TWIN;
        pg->op.result.timeline = pg->compared.timeline = compare->leader_timeline;
        pg->op.result.lsn = compare->local.lsn;
        pg->op.result.own_timeline = compare->local.timeline;
        pg->op.result.own_timeline_shared = leader_has(compare, lines, n, compare->local.timeline);
        pg->op.result.foreign_target = foreign_target(pg, lines, n);
        pg->op.result.fork_lsn = history_fork(lines, n, compare->leader_timeline, &compare->local);
        if (pg_found_diverged(pg->op.result.finding)) {
            pg->op.result.fork_lsn =
                history_fork(lines, n, compare->leader_timeline, first_diverged(compare, lines, n));
        }
        pg->compared.host = compare->host;
        pg->compared.replicates = compare->login == LOGIN_REPLICATION;
        text_replace(&compare->history, strdup(history));
        err = compare->history != NULL ? 0 : ERR_NOMEM;
    }
    free(lines);
    return err;
}

static void check_replay(struct pg *pg, int err);

/* Whether a running standby may yet replay past the point where the upstream's timeline forked off. If it answers no
 * queries, the end of its WAL was compared, so the result is final. */
static bool may_pass_fork(const struct pg *pg)
{
    return pg->op.result.finding == PG_FOUND_SAME && pg->facts.run == PG_RUN_UP && !pg->facts.query_failing &&
           self(pg)->local.timeline < self(pg)->leader_timeline;
}

/* WAL that cannot be read does not fail the comparison, or the member could not even be recreated. */
static void own_wal_read(struct pg *pg, int err)
{
    (void)err;
    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    pg->op.result.errmsg[0] = '\0';
    pg->op.result.unreplicated_run = self(pg)->own_wal.restart_committed;
    op_end(pg, 0);
}

/* Every run of a primary follows a shutdown checkpoint, since crash recovery ends with one too. The scan begins before
 * the fork, because the upstream can have that checkpoint as its last record. */
static void look_for_unreplicated_run(struct pg *pg)
{
    const struct pg_result *result = &pg->op.result;
    struct wal_scan_request request = {
        .timeline = result->own_timeline, .start = wal_scan_start(pg, result->fork_lsn, 1), .lsn = result->fork_lsn};

    seq_wal_scan(pg, request, &self(pg)->own_wal, own_wal_read);
}

static void records_compared(struct pg *pg, int err)
{
    const struct pg_result *result = &pg->op.result;

    if (err == 0 && result->finding == PG_FOUND_SAME)
        seq_consistency(pg, op_end);
    else if (err == 0 && result->fork_lsn != 0 && result->own_timeline == pg->op.order.timeline)
        look_for_unreplicated_run(pg);
    else
        op_end(pg, err);
}

static void finish(struct pg *pg, int err)
{
    struct compare *compare = self(pg);
    const char *verdict = pg->op.result.finding == PG_FOUND_SAME ? "no divergence" : "diverged";
    char lsn[LSN_LEN];

    if (err == 0 && !compare->replay_checked && (pg->op.result.wal_gone || may_pass_fork(pg))) {
        struct sql_params params = {.n = 0};

        compare->replay_checked = true;
        settings_local_params(pg, &params, "pgquorum check", NULL);
        op_sql_open(pg, &params, check_replay);
        return;
    }
    lsn_text(compare->local.lsn, lsn);
    if (err == 0) {
        log_info(pg->cfg.log, "own position: timeline %" PRIu32 " at %s; %s is on timeline %" PRIu32 ": %s%s",
                 compare->local.timeline, lsn, pg->op.order.upstream.name, pg->op.result.timeline, verdict,
                 pg->op.result.finding == PG_FOUND_TWIN ? ", and pg_rewind would not see all of it" : "");
    }
    if (err == 0)
        seq_compare_records(pg, compare->history, records_compared);
    else
        op_end(pg, err);
}

/* Before PostgreSQL 16, pg_rewind takes the source's timeline from its last checkpoint and would find
 * no divergence. Members publish when that checkpoint is done; a remote primary has to be asked. */
static bool needs_checkpoint(const struct pg *pg)
{
    return pg->op.result.finding == PG_FOUND_DIVERGED && pg->standby_cluster != NULL && pg->major < 16;
}

static bool may_lack_wal(const struct pg *pg)
{
    return pg->op.result.finding == PG_FOUND_SAME && pg->facts.run == PG_RUN_UP;
}

/* ---- logins and hosts, in turn ---- */

static void next_host(struct pg *pg, int err)
{
    if (connect_as(pg, LOGIN_REPLICATION, self(pg)->host + 1))
        return;
    pg->op.result.finding = PG_FOUND_NOTHING;
    errmsg_set(pg->op.result.errmsg, "cannot compare timelines with %s: %s", pg->op.order.upstream.name,
               self(pg)->error);
    op_end(pg, err);
}

static void not_primary(struct pg *pg)
{
    errmsg_set(self(pg)->error, "it is not a primary yet");
    next_host(pg, ERR_REFUSED);
}

static void login_failed(struct pg *pg, int err)
{
    struct compare *compare = self(pg);

    if (compare->error[0] == '\0')
        errmsg_set(compare->error, "%s", err != 0 ? login_error(pg->op.result.errmsg) : "unexpected answer");
    if (pg->op.abort_err != 0)
        op_end(pg, pg->op.abort_err);
    else if (err != ERR_TIMEOUT && compare->login != LOGIN_SUPERUSER)
        connect_as(pg, compare->login + 1, compare->host);
    else if (pg->op.result.finding == PG_FOUND_SAME)
        finish(pg, 0);
    else
        next_host(pg, err != 0 ? err : ERR_MALFORMED);
}

/* ---- over an SQL connection ---- */

static void replay_checked(struct pg *pg, int err)
{
    struct pg_result *result = &pg->op.result;
    uint64_t replayed_lsn;
    bool awaited = has_row(pg, err, 3) && column(pg, 0)[0] == 't' && lsn_parse(column(pg, 2), &replayed_lsn) &&
                   replayed_lsn <= self(pg)->local.lsn;

    result->wal_awaited = result->wal_gone && awaited;
    result->replay_pending = has_row(pg, err, 3) && !awaited;
    result->delayed = result->wal_gone && has_row(pg, err, 3) && column(pg, 1)[0] == 't';
    finish(pg, pg->op.abort_err);
}

/* Asks the local standby whether its replay waits for more WAL. If replay is paused, delayed or blocked instead, pg_wal
 * may hold further WAL, which may have diverged. No wait event counts as waiting, because restore_command has none
 * before PostgreSQL 15. Busy replay has none either, but replay_checked() sees that its position has moved. */
static void check_replay(struct pg *pg, int err)
{
    static const char query[] =
        "SELECT NOT pg_is_wal_replay_paused() AND"
        " coalesce(wait_event COLLATE \"C\" ~* '^(recoverywal|recoveryretrieve|restorecommand)', true),"
        " current_setting('recovery_min_apply_delay') <> '0', pg_last_wal_replay_lsn()"
        " FROM pg_stat_activity WHERE backend_type = 'startup'";

    if (err != 0)
        replay_checked(pg, err);
    else
        op_sql_query(pg, query, QUERY_MS, replay_checked);
}

static void segment_checked(struct pg *pg, int err)
{
    pg->op.result.wal_gone = has_row(pg, err, 2) && column(pg, 0)[0] == 't';
    pg->op.result.ahead = has_row(pg, err, 2) && column(pg, 1)[0] == 't';
    finish(pg, pg->op.abort_err);
}

/* Asks the upstream whether the segment that this standby needs next is gone or truncated, and whether the standby is
 * ahead of it. A missing segment counts only once the primary is a whole segment ahead; until then it may not have been
 * created. The second answer uses the insert position, since the flush position can trail a standby's in a WAL
 * switch. */
static void check_next_segment(struct pg *pg)
{
    char query[640], lsn[LSN_LEN];

    lsn_text(self(pg)->local.lsn + 1, lsn);
    snprintf(query, sizeof(query),
             "SELECT coalesce((SELECT bool_or((pg_stat_file('pg_wal/' || f, true)).size < s.size) FROM"
             " pg_ls_dir('pg_wal', false, false) f WHERE length(f) = 24"
             " AND substr(f, 9) = substr(pg_walfile_name(lsn), 9)),"
             " pg_wal_lsn_diff(pg_current_wal_lsn(), lsn) >= size), lsn - pg_current_wal_insert_lsn() > 1"
             " FROM (SELECT '%s'::pg_lsn, setting::bigint FROM pg_settings"
             " WHERE name = 'wal_segment_size') AS s(lsn, size)",
             lsn);
    op_sql_query(pg, query, QUERY_MS, segment_checked);
}

static void checkpoint_requested(struct pg *pg, int err)
{
    if (err != 0 && pg->op.abort_err == 0) {
        errmsg_set(pg->op.result.errmsg,
                   "this node has diverged from %s, which has written no checkpoint since its "
                   "promotion: pg_rewind has to wait for it",
                   pg->op.order.upstream.name);
        err = ERR_REFUSED;
    }
    finish(pg, err);
}

static void sql_answered(struct pg *pg, int err)
{
    if (!has_row(pg, err, COL_NR)) {
        login_failed(pg, err);
        return;
    }
    if (column(pg, COL_RECOVERY)[0] != 'f') {
        not_primary(pg);
        return;
    }
    self(pg)->leader_timeline = (uint32_t)strtoul(column(pg, COL_TIMELINE), NULL, 10);
    err = judge(pg, column(pg, COL_HISTORY));
    if (err == 0 && needs_checkpoint(pg) && strtoul(column(pg, COL_CHECKPOINT), NULL, 10) != self(pg)->leader_timeline)
        op_sql_query(pg, "CHECKPOINT", QUERY_MS, checkpoint_requested);
    else if (err == 0 && may_lack_wal(pg))
        check_next_segment(pg);
    else
        finish(pg, err);
}

/* ---- over a replication connection ---- */

static void history_known(struct pg *pg, const char *history)
{
    int err = judge(pg, history);

    if (err == 0 && (needs_checkpoint(pg) || may_lack_wal(pg)))
        connect_as(pg, LOGIN_REWIND, self(pg)->host);
    else
        finish(pg, err);
}

static void history_received(struct pg *pg, int err)
{
    if (has_row(pg, err, 2))
        history_known(pg, column(pg, 1));
    else
        login_failed(pg, err);
}

static void system_identified(struct pg *pg, int err)
{
    char command[64];

    if (!has_row(pg, err, 2)) {
        login_failed(pg, err);
        return;
    }
    if (pg->facts.system_id != 0 && strtoull(column(pg, 0), NULL, 10) != pg->facts.system_id) {
        op_fail(pg, ERR_REFUSED, "%s belongs to another cluster: its system identifier is %s, not %" PRIu64,
                pg->op.order.upstream.name, column(pg, 0), pg->facts.system_id);
        return;
    }
    self(pg)->leader_timeline = (uint32_t)strtoul(column(pg, 1), NULL, 10);
    snprintf(command, sizeof(command), "TIMELINE_HISTORY %" PRIu32, self(pg)->leader_timeline);
    if (self(pg)->leader_timeline == 1)
        history_known(pg, "");
    else
        op_sql_query(pg, command, QUERY_MS, history_received);
}

/* The session sets default_transaction_read_only = off, so only recovery makes it read-only. This is
 * asked first: once a server has left recovery, its timeline is final. */
static void read_only_shown(struct pg *pg, int err)
{
    if (!has_row(pg, err, 1))
        login_failed(pg, err);
    else if (strcmp(column(pg, 0), "off") != 0)
        not_primary(pg);
    else
        op_sql_query(pg, "IDENTIFY_SYSTEM", QUERY_MS, system_identified);
}

static void connected(struct pg *pg, int err)
{
    if (err != 0)
        login_failed(pg, err);
    else if (self(pg)->login == LOGIN_REPLICATION)
        op_sql_query(pg, "SHOW transaction_read_only", QUERY_MS, read_only_shown);
    else
        op_sql_query(pg, history_query, QUERY_MS, sql_answered);
}

/* Returns false if the upstream has no such host. */
static bool connect_as(struct pg *pg, enum login login, unsigned host)
{
    const struct config_postgresql *postgresql = &pg->config->postgresql;
    const struct config_role *roles[] = {&postgresql->replication, settings_rewind_role(pg), &postgresql->superuser};
    bool several = strchr(pg->op.order.upstream.host, ',') != NULL;
    struct sql_params params = {.n = 0};

    if (!settings_upstream_params(pg, roles[login], host, &params))
        return false;
    self(pg)->login = roles[login] == &postgresql->superuser ? LOGIN_SUPERUSER : login;
    self(pg)->host = host;
    pg->op.result.errmsg[0] = '\0';
    op_sql_open_within(pg, &params, several ? CONNECT_ONE_OF_SEVERAL_MS : CONNECT_MS, connected);
    return true;
}

void compare_with_upstream(struct pg *pg, const struct history_position *local,
                           const struct history_position *ancestors, unsigned ancestors_nr)
{
    op_enter(pg, &sequence, op_end);
    self(pg)->local = *local;
    self(pg)->ancestors = ancestors;
    self(pg)->ancestors_nr = ancestors_nr;
    if (!connect_as(pg, LOGIN_REPLICATION, 0))
        op_fail(pg, ERR_INVALID, "the address of %s is not known", pg->op.order.upstream.name);
}
