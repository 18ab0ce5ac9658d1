#include "wal_scan.h"

#include "agent/postgres/configured.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/pg.h"
#include "os/job.h"
#include "pgdata/wal/segment.h"
#include "pgdata/wal/wal_format.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

/* One task reads only this much, so that the operation's deadline and cancellation take effect. */
enum { STEP_BYTES = 16 << 20 };

/* ---- the summary ---- */

bool wal_is_switch(const struct wal_record *record)
{
    return record->end != 0 && record->rmgr == RM_XLOG && record->info == XLOG_SWITCH;
}

bool wal_is_shutdown(const struct wal_record *record)
{
    return record->end != 0 && record->rmgr == RM_XLOG && record->info == XLOG_CHECKPOINT_SHUTDOWN;
}

/* Moves an LSN at the start of a page past the page's header, so that a record's end equals the next one's start. */
static uint64_t boundary(const struct wal_scan *scan, uint64_t lsn)
{
    if (lsn % scan->block_size != 0)
        return lsn;
    return lsn + (lsn % scan->segment_size == 0 ? LONG_HEADER : SHORT_HEADER);
}

static bool commits_transaction(const struct wal_record *record)
{
    unsigned kind = record->info & XACT_MASK;

    return record->rmgr == RM_XACT && (kind == XACT_COMMIT || kind == XACT_COMMIT_PREPARED);
}

static void count_commit(struct commits *commits, const struct wal_record *record)
{
    if (!commits_transaction(record))
        return;
    memcpy(&commits->last_us, wal_main_data(record), sizeof(commits->last_us));
    commits->last_us += POSTGRES_EPOCH_US;
    commits->count++;
    if (commits->count == 1) {
        commits->first_us = commits->last_us;
        commits->first_lsn = record->end;
    }
}

static bool visit(void *ctx, const struct wal_record *record)
{
    struct wal_scan *scan = ctx;
    uint64_t wanted = boundary(scan, scan->request.lsn);
    bool gap = scan->last.end != 0 && record->link != scan->last.lsn;
    /* A record's CRC does not cover its address, so old bytes in a recycled segment can look valid. Their xl_prev
     * (`link`) gives them away: a record that follows the one at `wanted` cannot point to before it. */
    bool leftover = record->lsn > wanted && record->link < scan->request.lsn && record->link != scan->last.lsn;

    if (gap)
        scan->gap_end = record->lsn;
    scan->met = scan->met || record->lsn == wanted || boundary(scan, record->end) == wanted;
    if (record->end > scan->request.lsn && !leftover) {
        /* WAL that could not be read may have held further commits. */
        scan->commits.more = scan->commits.more || gap || !scan->met;
        count_commit(&scan->commits, record);
        scan->restart_committed = scan->restart_committed || (scan->restarted && commits_transaction(record));
    }
    scan->restarted = scan->restarted || (wal_is_shutdown(record) && boundary(scan, record->end) >= wanted);
    scan->last = *record;
    return !scan->request.one;
}

/* Moves the cursor to the last written segment but one, because the last may hold only the end of a record. */
static void skip_to_last_files(struct wal_scan *scan, const char *dir)
{
    uint64_t size = scan->segment_size;
    char path[PG_PATH_LEN + 64], name[WAL_NAME_LEN];

    for (uint64_t number = scan->cursor.lsn / size + 2;; number++) {
        wal_name(scan->request.timeline, number, size, name);
        snprintf(path, sizeof(path), "%s/%s", dir, name);
        if (!wal_page_written(path, number * size, size))
            return;
        scan->cursor = (struct wal_cursor){.lsn = (number - 1) * size};
        scan->met = true;
    }
}

enum wal_end_result wal_scan_step(struct wal_scan *scan, const char *dir)
{
    struct wal_files files = {dir, scan->segment_size, scan->block_size, scan->request.timeline};

    if (scan->request.near_end && scan->segment_size != 0)
        skip_to_last_files(scan, dir);
    scan->request.near_end = false;
    return wal_search(&files, STEP_BYTES, &scan->cursor, visit, scan);
}

bool wal_scan_short_of(const struct wal_scan *scan, uint64_t flushed_lsn)
{
    return boundary(scan, scan->last.end) < flushed_lsn && flushed_lsn % scan->block_size != 0;
}

enum pg_finding wal_scan_beyond(const struct wal_scan *scan, uint64_t lsn_end, uint64_t flushed_lsn)
{
    if (!scan->met)
        return PG_FOUND_NOTHING;
    if (scan->last.end > lsn_end)
        return PG_FOUND_MORE;
    if (scan->cursor.garbled || wal_scan_short_of(scan, lsn_end) || wal_scan_short_of(scan, flushed_lsn))
        return PG_FOUND_NOTHING;
    return PG_FOUND_LOSSLESS;
}

uint64_t wal_scan_start(const struct pg *pg, uint64_t lsn, uint64_t blocks)
{
    uint64_t block = pg->control.wal_block_size, segment = pg->control.control.wal_segment_size;

    return block != 0 && lsn > segment + blocks * block ? (lsn - blocks * block) / block * block : segment;
}

/* ---- the last commit ---- */

struct commit_search {
    uint64_t before_lsn;
    struct commits commits;
};

static bool visit_before(void *ctx, const struct wal_record *record)
{
    struct commit_search *search = ctx;

    if (record->lsn >= search->before_lsn)
        return false;
    count_commit(&search->commits, record);
    return true;
}

/* WAL can be read only forwards, so this takes one segment after the other, the newest first. */
uint64_t wal_last_commit_us(const struct wal_files *files, uint64_t end_lsn, uint64_t max_bytes)
{
    struct commit_search search = {.before_lsn = end_lsn};
    uint64_t size = files->segment_size;

    assert(size != 0);
    while (search.commits.count == 0 && search.before_lsn > size && end_lsn - search.before_lsn < max_bytes) {
        uint64_t start = (search.before_lsn - 1) / size * size;
        struct wal_cursor cursor = {.lsn = start};

        if (wal_search(files, search.before_lsn - start, &cursor, visit_before, &search) == WAL_END_UNKNOWN)
            break;
        search.before_lsn = start;
    }
    return search.commits.last_us;
}

/* ---- as a step of an operation ---- */

struct scan_task {
    struct job job;
    char dir[PG_PATH_LEN];
    struct wal_scan scan;
    enum wal_end_result result;
};

struct scanning {
    struct wal_scan *ret;
};
OP_STATE(struct scanning, NULL);

static void scan_run(struct job *job)
{
    struct scan_task *step = (struct scan_task *)(void *)job;

    step->result = wal_scan_step(&step->scan, step->dir);
    if (step->result == WAL_END_UNKNOWN)
        job_error(job, ERR_IO, "cannot read the WAL in %.300s", step->dir);
}

static void next_step(struct pg *pg, op_next next)
{
    struct scan_task *step = job_new(sizeof(*step), scan_run);

    if (step != NULL) {
        pg_data_path(pg, "pg_wal", step->dir);
        step->scan = *self(pg)->ret;
    }
    op_job(pg, step != NULL ? &step->job : NULL, next);
}

static void scanned(struct pg *pg, int err)
{
    const struct scan_task *step = (const struct scan_task *)(void *)pg->op.done_job;

    if (op_return_if_error(pg, err))
        return;
    *self(pg)->ret = step->scan;
    if (step->result == WAL_END_MORE)
        next_step(pg, scanned);
    else
        op_return(pg, 0);
}

void seq_wal_scan(struct pg *pg, struct wal_scan_request request, struct wal_scan *ret, op_next after)
{
    op_enter(pg, &sequence, after);
    self(pg)->ret = ret;
    *ret = (struct wal_scan){.segment_size = pg->control.control.wal_segment_size,
                             .block_size = pg->control.wal_block_size,
                             .request = request,
                             .cursor = {.lsn = request.start, .exact = request.exact}};
    next_step(pg, scanned);
}
