#include "promotion_marks.h"

#include "agent/postgres/archive/archive.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "pgdata/wal/unmarked_segments.h"
#include "pgquorum/base/log.h"

#include <assert.h>
#include <sys/param.h>

struct marking_task {
    struct job job;
    char dir[PG_PATH_LEN];
    struct promoted_wal wal;
    uint32_t block_size;
    struct marked_segments marked;
};

static void marking_run(struct job *job)
{
    struct marking_task *task = (struct marking_task *)(void *)job;

    (void)unmarked_segments_mark(job, task->dir, &task->wal, task->block_size, &task->marked);
}

static void marking_done(struct pg *pg, int err)
{
    const struct marking_task *task = (const struct marking_task *)(void *)pg->op.done_job;

    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    if (task != NULL && task->marked.count > 0) {
        log_info(pg->cfg.log, "marked %u received WAL segment(s) without an archive status as %s, up to %s",
                 task->marked.count, task->wal.always ? "ready" : "done", task->marked.newest);
    }
    if (err != 0)
        log_warning(pg->cfg.log, "some WAL segments may lack an archive status: %s", pg->op.result.errmsg);
    pg->op.result.errmsg[0] = '\0';
    op_return(pg, 0);
}

void seq_mark_received_segments(struct pg *pg, op_next after)
{
    const struct pg_order *order = &pg->op.order;
    struct marking_task task = {.job.run = marking_run, .block_size = pg->control.wal_block_size};

    assert(order->kind == PG_ORDER_PROMOTE);
    task.wal = (struct promoted_wal){.always = pg->archive.mode == ARCHIVE_ALWAYS,
                                     .segment_size = pg->control.control.wal_segment_size,
                                     .timeline = pg->facts.timeline,
                                     .end_lsn = MAX(pg->facts.replayed_lsn, order->lsn_end),
                                     .led_timeline = order->led_timeline};
    /* A server that has obeyed an earlier request already writes segments of its own. */
    if (pg->archive.mode < ARCHIVE_ON || !pg->facts.recovery || task.wal.segment_size == 0 || task.block_size == 0) {
        after(pg, 0);
        return;
    }
    pg_data_path(pg, "pg_wal", task.dir);
    op_enter(pg, NULL, after);
    op_job(pg, JOB_COPY(task), marking_done);
}
