#include "waldump_resume.h"

#include "agent/postgres/pg.h"

#include <stdio.h>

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

static void records_read(struct pg *pg, int err)
{
    const struct resume_job *step = (const struct resume_job *)(void *)pg->op.done_job;
    struct waldump_scan *scan = &pg->op.scan;

    if (err != 0 || step->result == WAL_END_UNKNOWN || step->position.timeline > scan->timeline) {
        pg->op.after_scan(pg, err != 0 ? err : ERR_IO);
        return;
    }
    waldump_scan_advance(scan, step->position.previous, step->position.lsn, step->result == WAL_END_FOUND);
    waldump_resume(pg, 0);
}

void waldump_resume(struct pg *pg, int err)
{
    const struct waldump_scan *scan = &pg->op.scan;
    struct resume_job *step;

    if (!scan->suspended || pg->op.abort_err != 0 || err == ERR_TIMEOUT) {
        pg->op.after_scan(pg, err);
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
