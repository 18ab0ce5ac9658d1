/* An archive command fails in the same way for a refused file and for an archive that is down. So every lasting failure
 * is checked, with growing pauses because each check may download a segment. */

#include "refused_segment.h"

#include "agent/postgres/archive/archive.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "pgdata/wal/segment.h"
#include "pgdata/wal/segment_tail.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/log.h"

#include <assert.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/param.h>
#include <unistd.h>

enum {
    PAUSE_MIN_MS = 2000,
    PAUSE_MAX_MS = 5 * 60 * 1000,
};

struct compare_task {
    struct job job;
    char own[PG_PATH_LEN + BACKLOG_PATH_LEN + BACKLOG_NAME_LEN], copy[PG_PATH_LEN];
    bool fetched;
    struct open_segment segment;
    enum copy_verdict verdict;
};

static void compare_run(struct job *job)
{
    struct compare_task *task = (struct compare_task *)(void *)job;
    fd_auto own = open(task->own, O_RDONLY | O_CLOEXEC);
    fd_auto copy = open(task->copy, O_RDONLY | O_CLOEXEC);

    (void)unlink(task->copy);
    task->segment.fd = own;
    if (task->fetched && own >= 0 && copy >= 0)
        task->verdict = segment_compare(&task->segment, copy);
}

/* After a stop the data may be replaced, and another file may get the same name. */
static bool goes_on(const struct pg *pg)
{
    return !pg->closing && pg->facts.run == PG_RUN_UP && pg->process.pid == pg->refused.postmaster;
}

static void check_later(struct pg *pg)
{
    struct refused_segment *refused = &pg->refused;

    refused->busy = false;
    refused->pause_ms = MIN(MAX(2 * refused->pause_ms, PAUSE_MIN_MS), PAUSE_MAX_MS);
    refused->retry_ms = pg_now_ms(pg) + refused->pause_ms;
}

static void compared(struct pg *pg, struct job *job)
{
    enum copy_verdict verdict = ((const struct compare_task *)(void *)job)->verdict;
    struct refused_segment *refused = &pg->refused;

    check_later(pg);
    if (!goes_on(pg))
        return;
    if (verdict == COPY_SUFFICES) {
        log_info(pg->cfg.log, "marking %s as archived: the archive's copy differs, but has all of its records",
                 refused->name);
        refused_segment_reset(pg);
        refused->copy_suffices(pg, refused->name);
    } else if (verdict == COPY_LACKS_RECORDS) {
        log_warning(pg->cfg.log,
                    "%s stays unarchived: the archive has another file of that name, which lacks some of "
                    "its records; `pgquorum doctor` says what to do",
                    refused->name);
    } else if (verdict == COPY_IDENTICAL) {
        log_warning(pg->cfg.log,
                    "%s stays unarchived, although restore_command finds an identical file: check that "
                    "the archive command accepts such a file, and reaches all of its destinations",
                    refused->name);
    }
}

static void fetch_ended(void *ctx, const struct child_result *result)
{
    struct pg *pg = ctx;
    struct refused_segment *refused = &pg->refused;
    struct compare_task task = {.job.run = compare_run, .verdict = COPY_UNKNOWN};
    struct open_segment *segment = &task.segment;
    uint32_t timeline;

    refused->child = NULL;
    segment->size = pg->control.control.wal_segment_size;
    segment->block_size = pg->control.wal_block_size;
    task.fetched = result->err == 0 && segment->block_size != 0 &&
                   segment_parse(refused->name, segment->size, &timeline, &segment->number);
    snprintf(task.own, sizeof(task.own), "%s/%s/%s", pg->data_dir, refused->dir, refused->name);
    pg_data_path(pg, "pg_wal/" BACKLOG_COPY, task.copy);
    if (job_submit(pg, JOB_COPY(task), compared) != 0)
        check_later(pg);
}

void refused_segment_check(struct pg *pg, const char *dir, const char *name, refused_segment_cb *copy_suffices)
{
    struct refused_segment *refused = &pg->refused;
    char errmsg[ERRMSG_LEN];

    assert(wal_is_segment(name));
    if (refused->busy || pg_now_ms(pg) < refused->retry_ms || !archive_can_fetch(pg))
        return;
    refused->postmaster = pg->process.pid;
    if (!goes_on(pg))
        return;
    snprintf(refused->dir, sizeof(refused->dir), "%s", dir);
    snprintf(refused->name, sizeof(refused->name), "%s", name);
    refused->copy_suffices = copy_suffices;
    refused->busy = true;
    if (archive_fetch_start(pg, name, BACKLOG_COPY, fetch_ended, &refused->child, errmsg) != 0) {
        refused->child = NULL;
        check_later(pg);
    }
}

void refused_segment_reset(struct pg *pg)
{
    pg->refused.pause_ms = 0;
    pg->refused.retry_ms = 0;
}

void refused_segment_close(struct pg *pg)
{
    if (pg->refused.child != NULL)
        child_kill(pg->refused.child);
}
