/* Maintains pg_facts.advanced_ms: when the running operation, or a server that starts or stops, last advanced.
 *
 * Once a second it reads from /proc the counters of whatever does the work: a program with its descendants, a thread
 * of the pool, or the server's processes. A waiting process also wakes up now and then, so only a rate counts. */

#include "advance.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/child.h"

enum { SAMPLE_MS = 1000, BUSY_BYTES = 32 << 10, BUSY_TICKS = 3 };

enum worker_kind {
    WORKER_THREAD,
    WORKER_TRANSFER,     /* a program that reports a percentage. Its children do not count: one may stream WAL */
    WORKER_PROGRAM,      /* with its descendants */
    WORKER_SERVER,       /* the descendants of a stopping postmaster, which itself only refuses clients */
    WORKER_CHECKPOINTER, /* of a server that may also serve clients; startup.c watches its recovery */
};

struct sample_task {
    struct job job;
    enum worker_kind kind;
    int pid;
    struct procfs_work work;
};

static void sample_run(struct job *job)
{
    struct sample_task *sample = (struct sample_task *)(void *)job;

    if (sample->kind == WORKER_CHECKPOINTER && sample->pid != 0)
        sample->pid = procfs_auxiliary(sample->pid, "checkpointer");
    if (sample->pid != 0 && sample->kind != WORKER_SERVER)
        procfs_add_work(sample->pid, sample->kind == WORKER_THREAD, &sample->work);
    if (sample->kind == WORKER_PROGRAM || sample->kind == WORKER_SERVER)
        procfs_add_descendants(sample->pid, &sample->work);
}

/* A sum falls when a process ends, which is progress too. */
static uint64_t distance(uint64_t a, uint64_t b)
{
    return a > b ? a - b : b - a;
}

static void sample_done(struct pg *pg, struct job *job)
{
    const struct sample_task *sample = (const struct sample_task *)(void *)job;
    const struct procfs_work *now = &sample->work, *before = &pg->advance.work;

    pg->advance.busy = false;
    if (pg->closing || pg->facts.advanced_ms == 0)
        return;
    if (sample->pid != pg->advance.worker || distance(now->io_bytes, before->io_bytes) >= BUSY_BYTES ||
        distance(now->cpu_ticks, before->cpu_ticks) >= BUSY_TICKS || now->io_waits != before->io_waits)
        advance_note(pg);
    /* With a program running, progress_ms shows only that pre_promote has time left. */
    if (sample->kind == WORKER_CHECKPOINTER && pg->facts.progress_ms > pg->facts.advanced_ms)
        pg->facts.advanced_ms = pg->facts.progress_ms;
    pg->advance.worker = sample->pid;
    pg->advance.work = *now;
}

static void timer_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;
    struct sample_task sample = {.job.run = sample_run};

    pg_changed(pg); /* the status shows how long ago it advanced */
    if (pg->advance.busy)
        return;
    if (pg->op.child != NULL) {
        sample.kind = pg->facts.progress_percent < 100 ? WORKER_TRANSFER : WORKER_PROGRAM;
        sample.pid = child_pid(pg->op.child);
    } else if (pg->op.job != NULL) {
        sample.kind = WORKER_THREAD;
        sample.pid = pg->op.job->thread;
    } else {
        sample.kind = pg->facts.run == PG_RUN_STOPPING ? WORKER_SERVER : WORKER_CHECKPOINTER;
        sample.pid = pg->process.pid;
    }
    pg->advance.busy = job_submit(pg, JOB_COPY(sample), sample_done) == 0;
}

void advance_note(struct pg *pg)
{
    pg->facts.advanced_ms = pg_now_ms(pg);
}

void advance_note_recovery(struct pg *pg)
{
    pg->facts.progress_ms = pg_now_ms(pg);
}

void advance_check(struct pg *pg)
{
    uv_timer_t *timer = &pg->advance.timer;

    if (pg->facts.order == PG_ORDER_NONE && (pg->facts.run == PG_RUN_NONE || pg->facts.run == PG_RUN_UP)) {
        uv_timer_stop(timer);
        pg->facts.advanced_ms = 0;
    } else if (!uv_is_active((uv_handle_t *)timer)) {
        uv_timer_start(timer, timer_cb, SAMPLE_MS, SAMPLE_MS);
        advance_note(pg);
    }
}
