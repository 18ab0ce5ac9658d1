/* CHECK_LOSSLESS: does the WAL of this stopped server hold anything beyond a standby's position? What is not known for
 * certain is an error, never a finding. */

#include "dispatch.h"

#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/wal/segment.h"
#include "agent/postgres/wal/wal_scan.h"

enum { WALDUMP_MS = 1000 }; /* clients wait for it */

struct lossless {
    struct wal_scan scan;
    unsigned attempt;
};

static void lossless_close(void *state)
{
    buf_close(&((struct lossless *)state)->scan.errors);
}

OP_STATE(struct lossless, lossless_close);

static void scan_from(struct pg *pg, uint64_t start, op_next next)
{
    const struct pg_order *order = &pg->op.order;
    struct wal_scan_request request = {.timeline = order->timeline, .start = start, .timeout_ms = WALDUMP_MS};

    request.lsn = order->lsn;
    request.lsn_end = order->lsn_end;
    seq_wal_scan(pg, request, &self(pg)->scan, next);
}

/* Where to begin, try by try: a little before the boundary; further back, for a record that is
 * longer than a few pages; at the last checkpoint's redo position, which is sure to be a record. 0:
 * no more. */
static uint64_t lossless_start(const struct pg *pg)
{
    uint64_t lsn = pg->op.order.lsn, redo_lsn = pg->control.control.redo_lsn;

    if (self(pg)->attempt == 2)
        return redo_lsn <= lsn ? redo_lsn : 0;
    if (self(pg)->attempt > 2)
        return 0;
    return wal_scan_start(pg, lsn, self(pg)->attempt == 0 ? 2 : 64);
}

/* Without it the answer stays what it is: more WAL than the standby has. */
static void lossless_rest(struct pg *pg, int err)
{
    struct op_runner *op = &pg->op;

    if (err == 0) {
        op->result.rest = rest_found(op->done_job);
        buf_clear(&op->output); /* the job and the frame are gone when the result is delivered */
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
    const char *errors = buf_cstr(&self(pg)->scan.errors);
    char errmsg[ERRMSG_LEN];
    enum pg_finding finding;
    uint64_t start;
    struct job *rest = NULL;

    if (op->abort_err != 0) {
        op_end(pg, err);
        return;
    }
    finding = waldump_scan_end(&self(pg)->scan.records, err == 0, errors, errmsg);
    op->result.errmsg[0] = '\0';
    if (finding == PG_FOUND_NOTHING && err != ERR_TIMEOUT) {
        self(pg)->attempt++;
        start = lossless_start(pg);
        if (start != 0) {
            scan_from(pg, start, lossless_scanned);
            return;
        }
    }
    op->result.finding = finding;
    op->result.lsn = self(pg)->scan.records.last_end;
    op->result.timeline = op->order.timeline;
    if (finding == PG_FOUND_MORE && waldump_scan_whole(&self(pg)->scan.records, err == 0, errors))
        rest = rest_read(pg, op->order.timeline, op->order.lsn_end, self(pg)->scan.records.last_end);
    if (rest != NULL)
        op_job(pg, rest, lossless_rest);
    else if (finding == PG_FOUND_NOTHING)
        op_fail(pg, err == ERR_TIMEOUT ? ERR_TIMEOUT : ERR_UNKNOWN, "%s", errmsg);
    else
        op_end(pg, 0);
}

static void lossless_control(struct pg *pg, int err)
{
    uint32_t newest = control_timeline(&pg->facts.control);

    if (op_return_if_error(pg, err))
        return;
    if (pg->op.order.timeline == 0)
        pg->op.order.timeline = newest;
    if (newest > pg->op.order.timeline) { /* whoever is not there yet lacks at least its beginning */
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
