/* Stops PostgreSQL. A planned stop of a primary first runs checkpoints while clients still work, so that the shutdown
 * itself is short. A switchover may also fill the WAL segment. The stop then runs before_stop, waits for the connection
 * poolers, the open transactions and the archiver, and signals the postmaster. Other operations share that sequence;
 * the operation STOP also reports the final WAL position. */

#include "stop.h"

#include "agent/postgres/archive/archiver.h"
#include "agent/postgres/conf/connections.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/dead_ends.h"
#include "agent/postgres/fast_shutdown.h"
#include "agent/postgres/ops/drain.h"
#include "agent/postgres/ops/keep_wal.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/ops/recover.h"
#include "agent/postgres/ops/senders.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/process.h"
#include "agent/postgres/status/control.h"
#include "agent/postgres/status/monitor.h"
#include "agent/postgres/wal/wal_scan.h"
#include "pgquorum/base/log.h"

#include <signal.h>

enum {
    CHECKPOINT_MS = 3600 * 1000,
    SHORT_CHECKPOINT_MS = 300,
    CHECKPOINTS_MAX = 3,
    CONSUMERS_QUERY_MS = 2000,
    MAY_STOP_EVERY_MS = 1
};

struct stop {
    bool immediate;
    bool planned; /* of a primary that serves clients */
    unsigned checkpoints;
    uint64_t checkpoint_ms; /* when the last of them began */
};
OP_STATE(struct stop, NULL);

static int stopped(struct pg *pg)
{
    return pg->process.pid == 0;
}

/* Escalates each time primary_stop_timeout expires: first to an immediate shutdown, then to a kill. The next primary
 * may be waiting for this stop. */
static void stop_harder(uv_timer_t *timer)
{
    struct pg *pg = timer->data;

    if (self(pg)->immediate) {
        log_warning(pg->cfg.log, "PostgreSQL does not stop within primary_stop_timeout: killing it");
        process_fence(pg);
        return;
    }
    log_warning(pg->cfg.log, "PostgreSQL does not stop within primary_stop_timeout: using immediate mode");
    self(pg)->immediate = true;
    process_signal(pg, SIGQUIT);
}

static void stop_ended(struct pg *pg, int err)
{
    op_limit(pg, pg_ctl_timeout_ms(pg));
    op_return(pg, err);
}

static void stop_signal(struct pg *pg, int err)
{
    uint32_t kill_after_ms = pg->op.order.kind == PG_ORDER_STOP ? pg->op.order.kill_after_ms : 0;

    (void)err;
    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    pg->op.result.errmsg[0] = '\0';
    if (pg->process.pid != 0) {
        senders_stop(pg);
        dead_ends_watch(pg); /* an immediate shutdown waits for them too */
        monitor_stop(pg);    /* or the server would have to break the connection */
        pg->process.ordered = true;
        pg_run_move(pg, PG_RUN_STOPPING);
        if (self(pg)->immediate)
            process_signal(pg, SIGQUIT);
        else
            fast_shutdown_begin(pg);
        op_limit(pg, 0); /* policy/hang.c ends a stop that makes no progress */
        control_read_later(pg);
        pg_changed(pg);
    }
    op_until(pg, stopped, 0, stop_ended);
    if (kill_after_ms != 0 && pg->op.until != NULL)
        uv_timer_start(&pg->op.timer, stop_harder, kill_after_ms, kill_after_ms);
}

static void drained(struct pg *pg, int err)
{
    (void)err; /* a cancellation ends the next step too */
    seq_archiver_stop(pg, stop_signal);
}

/* This follows the poolers' pause, which would otherwise wait for sessions at the gate. */
static void drain(struct pg *pg)
{
    if (self(pg)->planned)
        seq_drain(pg, drained);
    else
        drained(pg, 0);
}

static bool must_wait(struct pg *pg, bool first)
{
    return self(pg)->planned && pg->op.abort_err == 0 && pg->process.pid != 0 && pg->hooks.may_stop != NULL &&
           !pg->hooks.may_stop(pg->hooks.ctx, first);
}

static void await_poolers(struct pg *pg, int err)
{
    (void)err;
    if (must_wait(pg, false))
        op_wait(pg, MAY_STOP_EVERY_MS, await_poolers);
    else
        drain(pg);
}

static void before_stop_ended(struct pg *pg, int err)
{
    if (err == ERR_TIMEOUT && pg->op.abort_err == 0)
        log_warning(pg->cfg.log, "before_stop did not end within pg_ctl_timeout: stopping without it");
    if (self(pg)->immediate)
        stop_signal(pg, 0);
    else if (must_wait(pg, true))
        op_wait(pg, MAY_STOP_EVERY_MS, await_poolers);
    else
        drain(pg);
}

static void before_stop(struct pg *pg, int err)
{
    if (err == 0 && pg->op.res != NULL)
        senders_note_consumers(pg, pg->op.res);
    op_sql_close(pg);
    pg->op.result.errmsg[0] = '\0';
    op_limit(pg, 0);
    if (pg->op.abort_err != 0 || pg->process.pid == 0 ||
        !op_command(pg, pg_setting_text(pg, "before_stop"), NULL, NULL, pg_ctl_timeout_ms(pg), NULL, before_stop_ended))
        op_wait(pg, 0, before_stop_ended);
}

static void stop_checkpoint(struct pg *pg, int err);

static void checkpoint_ended(struct pg *pg, int err)
{
    /* Repeat a checkpoint that took long. Otherwise the shutdown would have to write the pages that were dirtied
     * meanwhile, while the clients wait. */
    if (err == 0 && self(pg)->checkpoints < CHECKPOINTS_MAX &&
        pg_now_ms(pg) > self(pg)->checkpoint_ms + SHORT_CHECKPOINT_MS) {
        stop_checkpoint(pg, 0);
        return;
    }
    if (err != 0 && pg->op.abort_err == 0)
        log_info(pg->cfg.log, "checkpoint before the stop: %s", pg->op.result.errmsg);
    before_stop(pg, err);
}

bool stop_awaits_checkpoint(const struct pg *pg)
{
    return pg->op.next == checkpoint_ended && pg->op.sql_busy;
}

static void stop_checkpoint(struct pg *pg, int err)
{
    if (err != 0) {
        checkpoint_ended(pg, err);
        return;
    }
    op_limit(pg, 0); /* clients go on writing meanwhile, and it makes the stop itself short */
    self(pg)->checkpoints++;
    self(pg)->checkpoint_ms = pg_now_ms(pg);
    op_sql_query(pg, "CHECKPOINT; " CONSUMERS_QUERY, CHECKPOINT_MS, checkpoint_ended);
}

static void stop_connect(struct pg *pg, int err)
{
    struct sql_params params = {.n = 0};

    (void)err; /* a cancellation ends the next step too */
    settings_local_params(pg, &params, "pgquorum checkpoint", NULL);
    op_sql_open(pg, &params, stop_checkpoint);
}

void seq_stop(struct pg *pg, bool immediate, bool checkpoint, op_next after)
{
    op_enter(pg, &sequence, after);
    self(pg)->immediate = immediate;
    self(pg)->planned = checkpoint;
    senders_note_consumers(pg, NULL);
    if (pg->facts.run != PG_RUN_UP)
        op_wait(pg, 0, stop_signal);
    else if (checkpoint)
        seq_archiver_pause(pg, stop_connect);
    else if (immediate)
        before_stop(pg, 0);
    else
        seq_keep_wal(pg, before_stop);
}

/* A stop reports the LSN of the shutdown checkpoint record. If a WAL switch precedes that, it reports the LSN of the
 * switch, since standbys may never receive the checkpoint. */
static const struct sequence reading = {NULL};

static void read_record(struct pg *pg, uint64_t lsn, op_next next)
{
    struct wal_scan_request request = {
        .timeline = pg->facts.control.timeline, .start = lsn, .lsn = lsn, .exact = true, .one = true};

    seq_wal_scan(pg, request, op_state(pg, &reading), next);
}

static void stop_before_checkpoint(struct pg *pg, int err)
{
    const struct wal_scan *scan = op_state(pg, &reading);

    if (err == 0 && scan->met && wal_is_switch(&scan->last))
        pg->op.result.lsn = scan->last.lsn;
    pg->op.result.errmsg[0] = '\0';
    op_end(pg, pg->op.abort_err);
}

static void stop_checkpoint_record(struct pg *pg, int err)
{
    const struct wal_scan *scan = op_state(pg, &reading);

    if (err == 0 && scan->met)
        read_record(pg, scan->last.link, stop_before_checkpoint);
    else
        stop_before_checkpoint(pg, err);
}

static void stop_control(struct pg *pg, int err)
{
    const struct pg_control *control = &pg->facts.control;

    if (err != 0) {
        control_refresh(pg);
        op_end(pg, err);
        return;
    }
    pg->op.result.timeline = control->timeline;
    if (control->state == PG_CONTROL_SHUTDOWN) {
        pg->op.result.lsn = control->checkpoint_lsn;
        if (pg->archive.mode != ARCHIVE_OFF) {
            op_enter(pg, &reading, op_end);
            read_record(pg, control->checkpoint_lsn, stop_checkpoint_record);
            return;
        }
    } else if (control->state == PG_CONTROL_SHUTDOWN_IN_RECOVERY) {
        pg->op.result.lsn = control->min_recovery_lsn;
        pg->op.result.timeline = control->min_recovery_timeline;
    }
    op_end(pg, 0);
}

static void stop_done(struct pg *pg, int err)
{
    if (err != 0)
        stop_control(pg, err);
    else if (pg->op.order.recover)
        seq_recover(pg, stop_control);
    else
        seq_control(pg, stop_control);
}

void order_stop(struct pg *pg)
{
    seq_stop(pg, pg->op.order.immediate, pg->op.order.checkpoint, stop_done);
}
