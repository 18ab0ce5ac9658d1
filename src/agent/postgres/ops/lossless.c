/* The operation CHECK_LOSSLESS finds out whether this stopped server has WAL beyond a standby's position, which a
 * promotion of that standby would lose. If the files do not prove the answer, the operation fails. */

#include "dispatch.h"

#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/wal/tail.h"
#include "agent/postgres/wal/wal_scan.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/pgdata/data_facts.h"

struct lossless {
    struct wal_scan scan;
    unsigned attempt;
};

OP_STATE(struct lossless, NULL);

static void scan_from(struct pg *pg, uint64_t start, op_next next)
{
    struct wal_scan_request request = {.timeline = pg->op.order.timeline, .start = start, .lsn = pg->op.order.lsn};

    seq_wal_scan(pg, request, &self(pg)->scan, next);
}

/* Where the scan begins. The first attempt begins a little before the standby's position. The second goes further back,
 * for a record that is longer than a few pages. The third takes the last checkpoint's redo position, where a record is
 * sure to begin. Returns 0 if no attempt is left. */
static uint64_t lossless_start(const struct pg *pg)
{
    uint64_t lsn = pg->op.order.lsn, redo_lsn = pg->facts.control.redo_lsn;

    if (self(pg)->attempt == 2)
        return redo_lsn <= lsn ? redo_lsn : 0;
    if (self(pg)->attempt > 2)
        return 0;
    return wal_scan_start(pg, lsn, self(pg)->attempt == 0 ? 2 : 64);
}

/* Adds the WAL tail to the result. If the tail cannot be read, the result still says that this server has more WAL than
 * the standby. */
static void lossless_rest(struct pg *pg, int err)
{
    struct op_runner *op = &pg->op;

    if (err == 0) {
        op->result.rest = rest_found(op->done_job);
        buf_clear(&op->output); /* the task and the frame are gone when the result is delivered */
        buf_append(&op->output, op->result.rest.bytes, op->result.rest.len);
        op->result.rest.bytes = op->output.bytes;
        if (op->output.failed)
            op->result.rest.len = 0;
    }
    op_end(pg, op->abort_err);
}

static void lossless_scanned(struct pg *pg, int err)
{
    struct op_runner *op = &pg->op;
    const struct wal_scan *scan = &self(pg)->scan;
    uint64_t lsn_end = op->order.lsn_end;
    uint64_t flushed_lsn = pg->facts.timeline == op->order.timeline ? pg->facts.flush_lsn : 0;
    struct job *rest = NULL;

    if (op_return_if_error(pg, err))
        return;
    self(pg)->attempt++;
    if (!scan->met && lossless_start(pg) != 0) {
        scan_from(pg, lossless_start(pg), lossless_scanned);
        return;
    }
    op->result.finding = wal_scan_beyond(scan, lsn_end, flushed_lsn);
    op->result.lsn = scan->last.end;
    op->result.timeline = op->order.timeline;
    if (op->result.finding == PG_FOUND_MORE && scan->gap_end <= lsn_end && !scan->cursor.garbled &&
        !wal_scan_short_of(scan, flushed_lsn))
        rest = rest_read(pg, op->order.timeline, lsn_end, scan->last.end);
    if (rest != NULL) {
        op_job(pg, rest, lossless_rest);
    } else if (op->result.finding == PG_FOUND_NOTHING) {
        op_fail(pg, ERR_UNKNOWN, "%s",
                scan->met ? "the end of the WAL is damaged" : "no WAL record begins or ends at that position");
    } else {
        op_end(pg, 0);
    }
}

static void lossless_control(struct pg *pg, int err)
{
    uint32_t newest = control_timeline(&pg->facts.control);

    if (op_return_if_error(pg, err))
        return;
    if (pg->op.order.timeline == 0)
        pg->op.order.timeline = newest;
    if (newest > pg->op.order.timeline) { /* a standby on an earlier timeline lacks the start of this one */
        pg->op.result.finding = PG_FOUND_MORE;
        pg->op.result.timeline = newest;
        op_end(pg, 0);
        return;
    }
    scan_from(pg, lossless_start(pg), lossless_scanned);
}

void order_check_lossless(struct pg *pg)
{
    if (pg->process.pid != 0) {
        op_fail(pg, ERR_BUSY, "PostgreSQL is running");
        return;
    }
    if (pg->op.order.lsn == 0 || pg->op.order.lsn_end < pg->op.order.lsn) {
        op_fail(pg, ERR_INVALID, "no position to compare with");
        return;
    }
    op_enter(pg, &sequence, op_end);
    if (pg->facts.control.valid) /* read since the server ended */
        lossless_control(pg, 0);
    else
        seq_control(pg, lossless_control);
}
