/* Turns summarize_wal off while the WAL summarizer (PostgreSQL 17 and later) is stuck, and on again afterwards.
 *
 * With archiving on, a promotion waits until the old timeline is summarized, and then renames that timeline's last
 * segment to .partial. It reads no configuration while it waits, so summarize_wal must be off beforehand.
 *
 * A summarizer starts on the oldest timeline in pg_wal and never skips a missing segment. It retries for ever, and
 * meanwhile keeps all later WAL. So summarize_wal returns only when pg_wal has no gap. */

#include "summarizer.h"

#include "agent/postgres/conf/settings.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/procfs.h"
#include "pgdata/conf/server_program.h"
#include "pgdata/wal/segment_list.h"
#include "pgdata/wal/summarizer_path.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"

#include <stdio.h>
#include <string.h>

enum { CHECK_MS = 5000, REPORT_MS = 24 * 3600 * 1000 };

static void set(struct pg *pg, enum pg_summaries next, const char *message)
{
    if (pg->facts.summaries != next)
        log_warning(pg->cfg.log, "%s", message);
    pg->facts.summaries = next;
    pg_changed(pg);
}

/* ---- before a promotion ---- */

struct promotion_task {
    struct job job;
    struct server_program program;
    char conf[PG_PATH_LEN];
    int postmaster;
    bool suspect, would_wait;
};

static bool is_on(const struct promotion_task *ask, const char *name)
{
    buf_auto value = {.max = 64};

    return server_program_show(&ask->program, ask->conf, name, &value) == PROGRAM_OK &&
           strcmp(buf_cstr(&value), "off") != 0;
}

static void promotion_run(struct job *job)
{
    struct promotion_task *ask = (struct promotion_task *)(void *)job;

    ask->would_wait = (ask->suspect || procfs_auxiliary(ask->postmaster, "walsummarizer") == 0) &&
                      is_on(ask, "summarize_wal") && is_on(ask, "archive_mode");
}

static void promotion_judged(struct pg *pg, int err)
{
    if (err == 0 && ((const struct promotion_task *)(void *)pg->op.done_job)->would_wait)
        set(pg, SUMMARIES_OFF, "promoting with summarize_wal off: the WAL summarizer is missing or does not advance");
    op_return(pg, err);
}

/* The promotion could wait for ever in three cases. The summarizer is failing. Or an earlier promotion has not
 * succeeded, which is the only sign of a summarizer that hangs. Or there is no summarizer, as on a standby that does
 * not accept connections yet. */
void seq_summarizer_promotion(struct pg *pg, op_next after)
{
    bool suspect = pg->summarizer.failing || pg->summarizer.promoting;
    struct promotion_task ask = {.job.run = promotion_run, .postmaster = pg->process.pid, .suspect = suspect};

    pg->summarizer.promoting = true;
    if (pg->major < 17 || !(suspect || pg->facts.query_failing)) {
        after(pg, 0);
        return;
    }
    server_program_init(&ask.program, pg);
    settings_conf_path(pg, ask.conf);
    op_enter(pg, NULL, after);
    op_job(pg, JOB_COPY(ask), promotion_judged);
}

/* ---- afterwards ---- */

/* Checks the summarizer's "path": the run of segments from the oldest in pg_wal to the newest timeline. */
struct path_task {
    struct job job;
    char directory[PG_PATH_LEN + 16];
    uint64_t segment_size;
    bool strict;   /* a timeline switch at the very end of a segment counts as a gap, since the two look alike */
    bool complete; /* the result: there is no gap */
};

static void path_run(struct job *job)
{
    struct path_task *path = (struct path_task *)(void *)job;
    struct segment_list list;

    segment_list_read(path->directory, &list);
    segment_list_restore(&list, summarizer_needs_partial, "xlogtemp.pgquorum");
    path->complete = list.nr > 0 && summarizer_path_complete(list.names, list.nr, path->segment_size, path->strict);
    segment_list_close(&list);
}

static void path_checked(struct pg *pg, struct job *job)
{
    bool complete = ((const struct path_task *)(void *)job)->complete, off = pg->facts.summaries == SUMMARIES_OFF;

    pg->summarizer.busy = false;
    if (pg->closing || pg->op.running || job->err != 0)
        return;
    if (off && complete) {
        pg->summarizer.gap = false;
        pg->summarizer.resumed_ms = pg_now_ms(pg);
        set(pg, SUMMARIES_RESUMED, "WAL summarization is on again: the next backup of this member must be a full one");
    } else if (pg->summarizer.failing && !complete) {
        pg->summarizer.gap = true;
        set(pg, SUMMARIES_OFF, "turning summarize_wal off: the WAL summarizer needs a segment that is missing");
    }
    settings_apply(pg);
}

void summarizer_check(struct pg *pg)
{
    struct summarizer *summarizer = &pg->summarizer;
    uint64_t now_ms = pg_now_ms(pg);
    struct path_task path = {.job.run = path_run, .segment_size = pg->facts.control.wal_segment_size};
    bool needs_check;

    summarizer->promoting &= pg->facts.recovery; /* a promotion has succeeded once recovery is over */
    if (pg->facts.summaries != SUMMARIES_OFF) {
        bool recent = summarizer->resumed_ms != 0 && now_ms < summarizer->resumed_ms + REPORT_MS;

        pg->facts.summaries = recent ? SUMMARIES_RESUMED : SUMMARIES_NORMAL;
        if (summarizer->failing)
            pg->facts.summaries = SUMMARIES_FAILING;
    }
    /* The check decides whether to turn summarize_wal on again, or off. It is not turned off in a pause. */
    needs_check = pg->facts.summaries == SUMMARIES_OFF || (summarizer->failing && !pg->paused);
    if (!needs_check || summarizer->busy || pg->op.running || now_ms < summarizer->checked_ms + CHECK_MS ||
        path.segment_size == 0)
        return;
    summarizer->checked_ms = now_ms;
    snprintf(path.directory, sizeof(path.directory), "%s/pg_wal", pg->data_dir);
    path.strict = summarizer->failing || summarizer->gap; /* after a failure, a possible gap is taken as real */
    summarizer->busy = job_submit(pg, JOB_COPY(path), path_checked) == 0;
}
