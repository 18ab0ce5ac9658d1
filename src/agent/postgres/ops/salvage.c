/* SALVAGE: if the WAL here has a commit that the primary lacks and that must not be lost, stop the server and keep a
 * copy of the data directory (pgquorum/agent/policy/salvage.h). The copy is reported for as long as it is there. */

#include "salvage.h"

#include "agent/postgres/ops/discard.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/ops/stop.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/wal/wal_scan.h"
#include "os/job.h"
#include "pgdata/files/kept_data.h"
#include "pgdata/files/salvage_files.h"
#include "pgquorum/agent/policy/salvage.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/trace.h"
#include "pgquorum/raft/state.h"

#include <inttypes.h>
#include <string.h>

struct salvaging {
    struct wal_scan scan;
    struct salvage_copy copy; /* travels with the task while one runs */
};

static void salvaging_close(void *state)
{
    buf_close(&((struct salvaging *)state)->copy.entries);
}

OP_STATE(struct salvaging, salvaging_close);

/* ---- the copy ---- */

struct copy_task {
    struct job job;
    struct salvage_copy copy;
};

static void copy_close(struct job *job)
{
    buf_close(&((struct copy_task *)(void *)job)->copy.entries);
}

static void exists_run(struct job *job)
{
    struct salvage_copy *copy = &((struct copy_task *)(void *)job)->copy;

    copy->finished = salvage_exists(copy);
}

static void prepare_run(struct job *job)
{
    (void)salvage_prepare(job, &((struct copy_task *)(void *)job)->copy);
}

static void step_run(struct job *job)
{
    (void)salvage_step(job, &((struct copy_task *)(void *)job)->copy);
}

static void run_task(struct pg *pg, void (*run)(struct job *job), op_next next)
{
    struct copy_task *task = job_new(sizeof(*task), run);

    if (task != NULL) {
        task->job.close = copy_close;
        task->copy = self(pg)->copy;
        self(pg)->copy.entries = (struct buf){0};
    }
    op_job(pg, task != NULL ? &task->job : NULL, next);
}

static bool task_finished(struct pg *pg)
{
    struct copy_task *task = (struct copy_task *)(void *)pg->op.done_job;

    self(pg)->copy = task->copy;
    task->copy.entries = (struct buf){0};
    return task->copy.finished;
}

static void copied(struct pg *pg, int err)
{
    if (op_return_if_error(pg, err))
        return;
    if (!task_finished(pg)) {
        run_task(pg, step_run, copied);
        return;
    }
    log_warning(pg->cfg.log, "kept a copy of the data directory beside it; see `pgquorum doctor`");
    pg->op.result.finding = PG_FOUND_MORE;
    op_end(pg, 0);
}

static void stopped(struct pg *pg, int err)
{
    if (!op_return_if_error(pg, err))
        run_task(pg, prepare_run, copied);
}

/* ---- is there such a commit? ---- */

/* Where WAL after the fork is gone, a commit in it cannot be ruled out. */
static bool has_commits(const struct pg_order *order, const struct wal_scan *scan)
{
    const struct commits *commits = &scan->commits;
    bool wal_gone = commits->more || (order->diverged && !scan->met);

    return (commits->count > 0 && commits->first_lsn <= order->lsn_end) || (wal_gone && order->lsn_end == PROMISED_ALL);
}

static void scanned(struct pg *pg, int err)
{
    struct salvaging *s = self(pg);

    if (op_return_if_error(pg, err))
        return;
    if (!pg->op.order.unproven && !has_commits(&pg->op.order, &s->scan)) {
        op_end(pg, 0);
        return;
    }
    commits_text(&s->scan, s->copy.note);
    if (pg->op.order.unproven && s->scan.commits.count > 0)
        text_append(s->copy.note, REASON_LEN, ", and perhaps earlier ones");
    if (pg->op.order.cause != NULL)
        text_append(s->copy.note, REASON_LEN, KEPT_NOTE_BEFORE_DOUBT "%s", pg->op.order.cause);
    if (pg->facts.salvage_pending[0] == '\0') {
        log_error(pg->cfg.log, "the primary lacks commits that may have been acknowledged: this node has %s",
                  s->copy.note);
    }
    memcpy(pg->facts.salvage_pending, s->copy.note, REASON_LEN);
    pg->facts.salvage_code = pg->op.order.cause != NULL ? CODE_COMMITS_DOUBTED : CODE_COMMITS_PROMISED;
    trace_event(pg->cfg.trace, "data.salvage", "\"commits\":%" PRIu64, s->scan.commits.count);
    pg_changed(pg);
    seq_stop(pg, true, false, stopped); /* the restartpoint of a fast shutdown could remove WAL */
}

static void scan(struct pg *pg, int err)
{
    const struct pg_order *order = &pg->op.order;
    struct wal_scan_request request = {.timeline = order->timeline, .start = order->lsn, .lsn = order->lsn};

    if (op_return_if_error(pg, err))
        return;
    if (task_finished(pg) && order->doubt != NULL)
        op_fail(pg, ERR_EXISTS, "an earlier copy has the same name"); /* the clock was set back */
    else if (self(pg)->copy.finished)
        op_end(pg, 0);
    else if (order->lsn == 0)
        scanned(pg, 0);
    else
        seq_wal_scan(pg, request, &self(pg)->scan, scanned);
}

void order_salvage(struct pg *pg)
{
    struct salvaging *s = op_enter(pg, &sequence, op_end);

    memcpy(s->copy.data_dir, pg->real_dir, sizeof(s->copy.data_dir));
    s->copy.epoch = pg->op.order.epoch;
    run_task(pg, exists_run, scan);
}

void salvage_check(struct pg *pg)
{
    bool ended = pg->op.ended && pg->op.result.err == 0;
    bool given_up = pg->facts.data == PG_DATA_EMPTY || pg->facts.data == PG_DATA_HALF;

    if ((ended && pg->op.order.kind == PG_ORDER_SALVAGE) || given_up || pg_is_open(&pg->facts))
        pg->facts.salvage_pending[0] = '\0';
}
