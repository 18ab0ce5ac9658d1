#include "wal_scan.h"

#include "agent/postgres/pg.h"
#include "agent/postgres/wal/segment.h"

#include <stdio.h>
#include <sys/stat.h>

struct scanning {
    struct wal_scan *ret;
    uint64_t timeout_ms;
};
OP_STATE(struct scanning, NULL);

/* ---- after a record with a user's text, where pg_waldump's output cannot be trusted, the files are read ---- */

/* Per job, so that the operation's deadline and cancellation take effect. */
enum { STEP_BYTES = 16 << 20 };

struct resume_job {
    struct job job;
    char dir[PG_PATH_LEN + 16];
    uint32_t segment_size, block_size;
    uint64_t max_bytes;
    struct wal_position position;
    enum wal_end_result result;
};

static void read_records(struct job *job)
{
    struct resume_job *step = (struct resume_job *)(void *)job;

    step->result = wal_end_find(step->dir, step->segment_size, step->block_size, step->max_bytes, &step->position);
}

static void waldump_resume(struct pg *pg, int err);

static void records_read(struct pg *pg, int err)
{
    const struct resume_job *step = (const struct resume_job *)(void *)pg->op.done_job;
    struct waldump_scan *scan = &self(pg)->ret->records;

    if (err != 0 || step->result == WAL_END_UNKNOWN || step->position.timeline > scan->timeline) {
        op_return(pg, err != 0 ? err : ERR_IO);
        return;
    }
    waldump_scan_advance(scan, step->position.previous, step->position.lsn, step->result == WAL_END_FOUND);
    waldump_resume(pg, 0);
}

static void waldump_resume(struct pg *pg, int err)
{
    const struct waldump_scan *scan = &self(pg)->ret->records;
    struct resume_job *step;

    if (!scan->suspended || pg->op.abort_err != 0 || err == ERR_TIMEOUT) {
        op_return(pg, err);
        return;
    }
    step = job_new(sizeof(*step), read_records);
    if (step != NULL) {
        snprintf(step->dir, sizeof(step->dir), "%s/pg_wal", pg->data_dir);
        step->segment_size = scan->segment_size;
        step->block_size = scan->block_size;
        step->position = (struct wal_position){
            .timeline = scan->timeline, .lsn = scan->last_end, .previous = scan->last_start};
        step->max_bytes = STEP_BYTES;
        /* Stop at the boundary that the scan must meet. */
        if (scan->lsn > scan->last_end && scan->lsn - scan->last_end < STEP_BYTES)
            step->max_bytes = scan->lsn - scan->last_end;
    }
    op_job(pg, step != NULL ? &step->job : NULL, records_read);
}

/* ---- pg_waldump ---- */

struct segments_job {
    struct job job;
    char dir[PG_PATH_LEN + 16]; /* pg_wal */
    uint32_t timeline, segment_size;
    uint64_t start_lsn, end_lsn; /* end of the last file before a gap; 0: the first is missing */
    bool near_end;               /* as in the request */
    bool skipped;                /* start_lsn was moved for that */
};

static void segments_run(struct job *job)
{
    struct segments_job *segments = (struct segments_job *)(void *)job;
    uint64_t number = segments->start_lsn / segments->segment_size;
    char path[PG_PATH_LEN + 64], name[WAL_NAME_LEN];
    struct stat file;

    for (;; number++) {
        wal_name(segments->timeline, number, segments->segment_size, name);
        snprintf(path, sizeof(path), "%s/%s", segments->dir, name);
        if (stat(path, &file) != 0 || !S_ISREG(file.st_mode) || file.st_size != segments->segment_size)
            return;
        segments->end_lsn = (number + 1) * segments->segment_size;
        segments->near_end = segments->near_end &&
                             wal_page_written(path, number * segments->segment_size, segments->segment_size);
        /* the one before it, too: it may begin with the rest of a record and have no other */
        if (segments->near_end && (number - 1) * segments->segment_size > segments->start_lsn) {
            segments->start_lsn = (number - 1) * segments->segment_size;
            segments->skipped = true;
        }
    }
}

static void scan_line(struct pg *pg, bool is_error, const char *line)
{
    if (is_error)
        buf_printf(&self(pg)->ret->errors, "%s\n", line);
    else
        waldump_scan_line(&self(pg)->ret->records, line);
}

/* The first and the last file are named. So pg_waldump never asks for one that is not there, for which it would wait
 * five seconds. And it takes the size of segments from the first, not from any file of the directory: that may be one
 * that was made ahead and is empty yet, which it refuses. The first is not empty: a record that was flushed is in
 * it. */
static void scan_dump(struct pg *pg, int err)
{
    const struct segments_job *segments = (const struct segments_job *)(void *)pg->op.done_job;
    char program[PG_PATH_LEN], directory[PG_PATH_LEN], start[LSN_LEN], first[WAL_NAME_LEN], last[WAL_NAME_LEN];
    const char *argv[] = {program, "-p", directory, "-s", start, first, last, NULL};
    struct child_options options = {.argv = argv, .c_locale = true, .timeout_ms = self(pg)->timeout_ms};
    uint64_t size;

    if (op_return_if_error(pg, err))
        return;
    size = segments->segment_size;
    pg_bin(pg, "pg_waldump", program);
    pg_data_path(pg, "pg_wal", directory);
    lsn_text(segments->start_lsn, start);
    wal_name(segments->timeline, segments->start_lsn / size, size, first);
    if (segments->end_lsn != 0)
        wal_name(segments->timeline, segments->end_lsn / size - 1, size, last);
    else
        argv[6] = NULL; /* it says which file is missing */
    if (segments->skipped)
        self(pg)->ret->records.lsn = 0;
    self(pg)->ret->records.timeline = segments->timeline;
    op_child_lines(pg, &options, scan_line, waldump_resume);
}

void seq_wal_scan(struct pg *pg, struct wal_scan_request request, struct wal_scan *ret, op_next after)
{
    struct segments_job *segments = job_new(sizeof(*segments), segments_run);
    uint32_t segment_size = pg->control.control.wal_segment_size;

    op_enter(pg, &sequence, after);
    *self(pg) = (struct scanning){.ret = ret, .timeout_ms = request.timeout_ms};
    waldump_scan_init(&ret->records, request.lsn, request.lsn_end, pg->control.wal_block_size, segment_size);
    buf_close(&ret->errors);
    buf_init(&ret->errors, PG_OUTPUT_MAX);
    if (segments != NULL) {
        pg_data_path(pg, "pg_wal", segments->dir);
        segments->timeline = request.timeline;
        segments->segment_size = segment_size;
        segments->start_lsn = request.start;
        segments->near_end = request.near_end;
    }
    op_job(pg, segments != NULL ? &segments->job : NULL, scan_dump);
}

uint64_t wal_scan_start(const struct pg *pg, uint64_t lsn, uint64_t blocks)
{
    uint64_t block = pg->control.wal_block_size, segment = pg->control.control.wal_segment_size;
    uint64_t start = lsn > blocks * block ? (lsn - blocks * block) / block * block : 0;

    if (start < (lsn - 1) / segment * segment)
        start = (lsn - 1) / segment * segment;
    return start < segment ? segment : start;
}
