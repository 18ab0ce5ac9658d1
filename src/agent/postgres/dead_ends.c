/* A connection that arrives during a shutdown gets a dead-end child, which reads the startup packet and refuses the
 * client. Before version 18 the postmaster waits for these children without a signal, so a client that sends nothing
 * holds it up for authentication_timeout.
 *
 * They are ended only when all other processes of the server have exited. The postmaster accepts no more connections
 * then. Such a child has not touched shared memory, and its exit after SIGTERM does not count as a crash. */

#include "dead_ends.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/procfs.h"

enum { LOOK_EVERY_MS = 100 };

struct dead_ends_task {
    struct job job;
    int postmaster;
};

static void look(uv_timer_t *timer);

static void look_later(struct pg *pg)
{
    if (!pg->closing)
        uv_timer_start(&pg->dead_ends.timer, look, LOOK_EVERY_MS, 0);
}

static void look_run(struct job *job)
{
    unsigned ended = procfs_terminate_dead_ends(((const struct dead_ends_task *)(void *)job)->postmaster);

    if (ended > 0)
        job_log(job, "closing %u connection(s) that send nothing and hold up the shutdown of PostgreSQL", ended);
}

static void look_done(struct pg *pg, struct job *job)
{
    (void)job;
    look_later(pg);
}

static void look(uv_timer_t *timer)
{
    struct pg *pg = timer->data;
    struct dead_ends_task task = {.job = {.run = look_run}, .postmaster = pg->dead_ends.postmaster};

    if (task.postmaster == 0 || task.postmaster != pg->process.pid)
        pg->dead_ends.postmaster = 0;
    else if (job_submit(pg, JOB_COPY(task), look_done) != 0)
        look_later(pg);
}

void dead_ends_watch(struct pg *pg)
{
    if (pg->dead_ends.postmaster == pg->process.pid)
        return;
    pg->dead_ends.postmaster = pg->process.pid;
    look_later(pg);
}
