#include "short_timelines.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "pgdata/wal/segment_list.h"
#include "pgdata/wal/summarizer_path.h"

#include <stdio.h>
#include <string.h>

enum { TIMELINE_LEN = 8 };

struct restore_task {
    struct job job;
    char directory[PG_PATH_LEN + 16];
};

/* A timeline that has an earlier segment needs no copy, so a single promotion makes none. */
static bool is_whole_timeline(const char *const *names, size_t nr, size_t i)
{
    bool first_of_timeline = i == 0 || strncmp(names[i - 1], names[i], TIMELINE_LEN) != 0;

    return first_of_timeline && summarizer_needs_partial(names, nr, i);
}

static void restore_run(struct job *job)
{
    const struct restore_task *task = (const struct restore_task *)(void *)job;
    struct segment_list list;

    segment_list_read(task->directory, &list);
    segment_list_restore(&list, is_whole_timeline, "xlogtemp.pgquorum-short");
    segment_list_close(&list);
}

static void restore_done(struct pg *pg, struct job *job)
{
    (void)job;
    pg->short_timelines.busy = false;
}

void short_timelines_check(struct pg *pg)
{
    struct short_timelines *state = &pg->short_timelines;
    struct restore_task task = {.job.run = restore_run};

    if (pg->facts.recovery || pg->facts.timeline == state->checked || state->busy || pg->op.running)
        return;
    snprintf(task.directory, sizeof(task.directory), "%s/pg_wal", pg->data_dir);
    state->busy = job_submit(pg, JOB_COPY(task), restore_done) == 0;
    if (state->busy)
        state->checked = pg->facts.timeline;
}
