/* The postmaster signals its sessions one by one. A commit that waits for a standby becomes visible when its session
 * ends, so a retry in a session that has no signal yet would find the row, write nothing, and succeed. We therefore
 * suspend the sessions until each has its SIGTERM. */

#include "fast_shutdown.h"

#include "agent/postgres/dead_ends.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/process.h"
#include "os/procfs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { SESSIONS_MAX = 1 << 18 }; /* PostgreSQL's own limit */

struct sessions_task {
    struct job job;
    int postmaster, pidfd;
};

static void task_close(struct job *job)
{
    close(((struct sessions_task *)(void *)job)->pidfd);
}

static void signal_each(int postmaster, const struct buf *pids, int signo)
{
    for (size_t i = 0; i < pids->len / sizeof(int); i++)
        (void)process_signal_child(postmaster, ((const int *)(const void *)pids->bytes)[i], signo);
}

/* A client may log in during the first listing. The second has that session too, and by then the postmaster admits no
 * more. */
static void shut_down_run(struct job *job)
{
    const struct sessions_task *task = (const struct sessions_task *)(void *)job;
    buf_auto suspended = {.max = SESSIONS_MAX * sizeof(int)};
    buf_auto all = {.max = SESSIONS_MAX * sizeof(int)};

    procfs_list_sessions(task->postmaster, &suspended);
    signal_each(task->postmaster, &suspended, SIGSTOP);
    (void)syscall(SYS_pidfd_send_signal, task->pidfd, SIGINT, NULL, 0);
    procfs_list_sessions(task->postmaster, &all);
    signal_each(task->postmaster, &all, SIGTERM);
    signal_each(task->postmaster, &suspended, SIGCONT);
}

static void resume_run(struct job *job)
{
    const struct sessions_task *task = (const struct sessions_task *)(void *)job;
    buf_auto sessions = {.max = SESSIONS_MAX * sizeof(int)};

    procfs_list_sessions(task->postmaster, &sessions);
    signal_each(task->postmaster, &sessions, SIGCONT);
}

static void task_done(struct pg *pg, struct job *job)
{
    (void)pg;
    (void)job;
}

static bool submit(struct pg *pg, void (*run)(struct job *job))
{
    struct sessions_task task = {.job = {.run = run, .close = task_close},
                                 .postmaster = pg->process.pid,
                                 .pidfd = fcntl(pg->process.pidfd, F_DUPFD_CLOEXEC, 0)};

    return task.pidfd >= 0 && job_submit(pg, JOB_COPY(task), task_done) == 0;
}

/* Without memory or a descriptor, an immediate shutdown is the safe one. */
void fast_shutdown_begin(struct pg *pg)
{
    if (pg->process.pid == 0)
        return;
    dead_ends_watch(pg);
    if (pg->facts.recovery || !pg->facts.sync_names_set)
        process_signal(pg, SIGINT);
    else if (!submit(pg, shut_down_run))
        process_signal(pg, SIGQUIT);
}

void fast_shutdown_resume_sessions(struct pg *pg)
{
    (void)submit(pg, resume_run);
}
