/* The operation CHECK_WAL checks that every whole WAL record up to a given position can be read. PostgreSQL would take
 * a damaged record for the end of the WAL, and silently lose the commits after it. The check begins at a running
 * server's replay position, or at a stopped server's redo position. A missing file or an I/O error counts as damage. */

#include "dispatch.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/pg.h"
#include "pgdata/wal/wal_end.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/pgdata/data_facts.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/param.h>

enum { STEP_BYTES = 64 << 20 }; /* the port's other tasks run between two steps */

struct check_task {
    struct job job;
    char dir[PG_PATH_LEN + 16];
    struct wal_files files;
    struct wal_position at;
    uint64_t goal_lsn;
    bool complete; /* the files have all that was written, flushed or not: the host has not stopped */
    bool running;
    enum pg_finding finding; /* PG_FOUND_NOTHING: there is more to read */
};

static void read_step(struct pg *pg, struct wal_position from);

struct record_search {
    uint64_t lsn;
    struct wal_record found; /* the first that ends after lsn; end 0 none */
};

static bool visit(void *ctx, const struct wal_record *record)
{
    struct record_search *search = ctx;

    if (record->end > search->lsn)
        search->found = *record;
    return search->found.end == 0;
}

/* Searches, starting at `from`, for the first valid record that ends after the last readable one. */
static struct wal_record record_beyond(const struct check_task *check, struct wal_cursor *from)
{
    struct record_search search = {.lsn = check->at.lsn};

    (void)wal_search(&check->files, STEP_BYTES, from, visit, &search);
    return search.found;
}

/* Whether streaming has overwritten the WAL with that of another history. A valid record then lies across the end of
 * the last replayed record, or the next segment does not continue that record. */
static bool written_anew(const struct check_task *check)
{
    struct wal_cursor cursor = {.lsn = (check->at.lsn - 1) / check->files.segment_size * check->files.segment_size};
    struct wal_record record = record_beyond(check, &cursor);

    return cursor.foreign || (record.end != 0 && record.lsn < check->at.lsn);
}

/* Without a free file descriptor the WAL files were not read at all, which must not count as damage. */
static bool lacks_descriptors(const struct check_task *check)
{
    fd_auto fd = open(check->dir, O_RDONLY | O_CLOEXEC);

    return fd < 0 && errno_is_shortage(errno);
}

static void check_run(struct job *job)
{
    struct check_task *check = (struct check_task *)(void *)job;
    const struct wal_files *files = &check->files;
    uint64_t until_lsn = check->complete ? UINT64_MAX : check->goal_lsn, later_lsn;
    uint64_t left = until_lsn > check->at.lsn ? until_lsn - check->at.lsn : 0;

    check->files.dir = check->dir;
    if (left > 0 && check->running && check->at.lsn % files->segment_size == 0 && written_anew(check)) {
        check->finding = PG_FOUND_TWIN; /* read by itself, that segment would seem whole */
        return;
    }
    if (left > 0 && wal_end_find(files->dir, files->segment_size, files->block_size,
                                 left < STEP_BYTES ? left : STEP_BYTES, &check->at) == WAL_END_MORE)
        return;
    later_lsn = check->complete ? record_beyond(check, &(struct wal_cursor){.lsn = check->at.lsn}).end : 0;
    check->goal_lsn = MAX(check->goal_lsn, later_lsn);
    if (check->at.lsn >= check->goal_lsn ||
        (later_lsn == 0 &&
         wal_record_spans(files->dir, files->segment_size, files->block_size, check->at, check->goal_lsn)))
        check->finding = PG_FOUND_LOSSLESS;
    else if (lacks_descriptors(check))
        job->err = ERR_NOMEM;
    else
        check->finding = check->running && written_anew(check) ? PG_FOUND_TWIN : PG_FOUND_DAMAGED;
}

static void step_done(struct pg *pg, int err)
{
    const struct check_task *check = (const struct check_task *)(void *)pg->op.done_job;
    char end[LSN_LEN], goal[LSN_LEN];

    if (op_return_if_error(pg, err))
        return;
    if (check->finding == PG_FOUND_NOTHING) {
        read_step(pg, check->at);
        return;
    }
    pg->op.result.finding = check->finding;
    pg->op.result.lsn = check->at.lsn;
    pg->op.result.written_lsn = check->goal_lsn;
    lsn_text(check->at.lsn, end);
    lsn_text(check->goal_lsn, goal);
    if (check->finding == PG_FOUND_DAMAGED) {
        log_error(pg->cfg.log, "the WAL in %s is damaged: it can be read up to %s, but had reached %s; check that disk",
                  check->dir, end, goal);
    }
    op_end(pg, 0);
}

static void read_step(struct pg *pg, struct wal_position from)
{
    struct check_task check = {
        .job.run = check_run,
        .files = {NULL, pg->control.control.wal_segment_size, pg->control.wal_block_size, pg->op.order.timeline},
        .at = from,
        .goal_lsn = pg->op.order.lsn_end,
        .running = pg->op.order.lsn != 0};

    snprintf(check.dir, sizeof(check.dir), "%s/pg_wal", pg->data_dir);
    check.complete = !check.running && pg->facts.crashed && !pg->facts.standby_signal;
    op_job(pg, JOB_COPY(check), step_done);
}

static void begin(struct pg *pg, int err)
{
    struct pg_order *order = &pg->op.order;
    const struct pg_control *control = &pg->facts.control;

    if (op_return_if_error(pg, err))
        return;
    if (order->lsn == 0)
        order->timeline = control_timeline(control);
    read_step(pg, (struct wal_position){order->timeline, order->lsn != 0 ? order->lsn : control->redo_lsn, 0});
}

void order_check_wal(struct pg *pg)
{
    assert(pg->op.order.lsn_end != 0);
    op_enter(pg, NULL, op_end);
    if (!pg->facts.control.valid || (pg->op.order.lsn == 0 && pg->facts.control.redo_lsn == 0))
        seq_control(pg, begin);
    else
        begin(pg, 0);
}
