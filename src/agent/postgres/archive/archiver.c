/* Keeps PostgreSQL's archiver from delaying a shutdown. A fast shutdown normally ends only when all pending WAL is
 * archived, and in a switchover the clients would wait that long.
 *
 * SIGTERM makes the archiver finish its command and start no other. It is sent before the shutdown, so that the
 * archiver is usually idle and exits at once. If its command still runs when pg_control shows a clean shutdown and the
 * walsenders are gone, the archiver is killed and the command is left to finish. backlog.c archives the rest, and
 * repeats that command's file because its exit status is lost. */

#include "archiver.h"

#include "agent/postgres/archive/archive.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/status/control.h"
#include "os/procfs.h"

#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum {
    PAUSE_MS = 5000,
    PAUSE_POLL_MS = 20,
    STOP_POLL_MS = 10,
    IDLE_MS = 2000,        /* for an archiver without a command: it runs archive_library, or is about to exit */
    ONLY_ROUTE_MS = 45000, /* instead, if the standbys depend on the library; below the default pg_ctl_timeout */
};

struct archiver_task {
    struct job job;
    char control[PG_PATH_LEN + 32];
    int postmaster;
    bool kill_idle;
    bool shut_down, killed;
    int command; /* 0 none */
    uint64_t command_ticks;
};

/* ---- in the thread pool ---- */

static void pause_run(struct job *job)
{
    struct archiver_task *a = (struct archiver_task *)(void *)job;
    int archiver = procfs_auxiliary(a->postmaster, "archiver");

    if (process_signal_child(a->postmaster, archiver, SIGTERM))
        a->command = procfs_first_child(archiver);
}

/* The postmaster takes a killed archiver for a crash and ends all other processes, so the walsenders go first. */
static void stop_run(struct job *job)
{
    struct archiver_task *a = (struct archiver_task *)(void *)job;
    int archiver;

    a->shut_down = control_shut_down(a->control);
    archiver = a->shut_down ? procfs_auxiliary(a->postmaster, "archiver") : 0;
    if (archiver == 0 || procfs_has_walsender(a->postmaster))
        return;
    a->command = procfs_first_child(archiver);
    a->command_ticks = process_start_ticks(a->command);
    if (a->command_ticks != 0 || a->kill_idle)
        a->killed = process_signal_child(a->postmaster, archiver, SIGKILL);
}

/* ---- on the loop ---- */

static struct job *archiver_task_new(const struct pg *pg, void (*run)(struct job *job), bool kill_idle)
{
    struct archiver_task a = {.job.run = run, .postmaster = pg->process.pid, .kill_idle = kill_idle};

    snprintf(a.control, sizeof(a.control), "%s/global/pg_control", pg->data_dir);
    return JOB_COPY(a);
}

/* The agent cannot run archive_library, so such an archiver works until the shutdown. */
static bool may_pause(const struct pg *pg)
{
    return pg->process.pid != 0 && pg->op.abort_err == 0 && pg->archive.mode >= ARCHIVE_ON &&
           archive_has_command(&pg->archive) && (!pg->facts.recovery || pg->archive.mode == ARCHIVE_ALWAYS);
}

static void pause_again(struct pg *pg, int err);

static void paused(struct pg *pg, int err)
{
    const struct archiver_task *a = (const struct archiver_task *)(void *)pg->op.done_job;

    if (err == 0 && a->command != 0 && pg_now_ms(pg) < pg->archiver.since_ms + PAUSE_MS && !pg->facts.disk_full)
        op_wait(pg, PAUSE_POLL_MS, pause_again);
    else
        op_return(pg, pg->op.abort_err);
}

static void pause_again(struct pg *pg, int err)
{
    (void)err;
    if (may_pause(pg))
        op_job(pg, archiver_task_new(pg, pause_run, false), paused);
    else
        op_return(pg, pg->op.abort_err);
}

void seq_archiver_pause(struct pg *pg, op_next after)
{
    op_enter(pg, NULL, after);
    pg->archiver.since_ms = pg_now_ms(pg);
    pause_again(pg, 0);
}

static void stop_done(struct pg *pg, struct job *job)
{
    const struct archiver_task *a = (const struct archiver_task *)(void *)job;
    struct archiver *archiver = &pg->archiver;

    archiver->busy = false;
    if (a->shut_down && archiver->since_ms == 0)
        archiver->since_ms = pg_now_ms(pg);
    if (!a->killed)
        return;
    log_info(pg->cfg.log, "PostgreSQL has shut down cleanly except for its archiver, which was killed; %s",
             a->command_ticks != 0 ? "its archive command continues, and the remaining files are archived later"
                                   : "unarchived WAL is kept");
    if (a->command_ticks == 0)
        return;
    archiver->orphan = a->command;
    archiver->orphan_ticks = a->command_ticks;
    archiver->orphan_until_ms = pg_now_ms(pg) + ARCHIVE_COMMAND_MS;
}

/* Whether the last WAL can reach a successor only through archive_library: none has it yet, and the agent cannot
 * run a library after the shutdown. */
static bool is_only_route(const struct pg *pg)
{
    if (!pg->archive.library || pg->op.order.kind != PG_ORDER_STOP || !pg->op.order.checkpoint || pg->members_nr == 0)
        return false;
    return !pg->archiver.unneeded;
}

void archiver_want_ended(void *ctx, bool on)
{
    struct pg *pg = ctx;

    pg->archiver.unneeded = on;
}

static void stop_timer_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;
    struct archiver *archiver = &pg->archiver;
    bool kill_idle = archiver->since_ms != 0 && pg_now_ms(pg) >= archiver->since_ms + IDLE_MS;

    if (pg->facts.run != PG_RUN_STOPPING)
        uv_timer_stop(timer);
    if (pg->facts.run != PG_RUN_STOPPING || archiver->busy)
        return;
    if (kill_idle && is_only_route(pg) && pg_now_ms(pg) < archiver->since_ms + ONLY_ROUTE_MS) {
        kill_idle = false;
        if (log_changed(&archiver->said, pg_now_ms(pg), ONLY_ROUTE_MS, "library"))
            log_info(pg->cfg.log, "waiting for archive_library to archive the last WAL, which no successor has yet");
    }
    archiver->busy = job_submit(pg, archiver_task_new(pg, stop_run, kill_idle), stop_done) == 0;
}

static void watch_stop(struct pg *pg, int err)
{
    (void)err;
    pg->archiver.since_ms = 0;
    if (pg->archive.mode != ARCHIVE_OFF)
        uv_timer_start(&pg->archiver.timer, stop_timer_cb, STOP_POLL_MS, STOP_POLL_MS);
    op_return(pg, pg->op.abort_err);
}

/* The archiver gets SIGTERM again: if the checkpoint took a minute, it has exited and the postmaster has restarted
 * it. */
void seq_archiver_stop(struct pg *pg, op_next after)
{
    op_enter(pg, NULL, after);
    if (may_pause(pg))
        op_job(pg, archiver_task_new(pg, pause_run, false), watch_stop);
    else
        watch_stop(pg, 0);
}

bool archiver_orphan_runs(struct pg *pg)
{
    struct archiver *archiver = &pg->archiver;
    int group = archiver->orphan != 0 ? getpgid(archiver->orphan) : -1;

    if (group <= 1 || process_start_ticks(archiver->orphan) != archiver->orphan_ticks) {
        archiver->orphan = 0;
        return false;
    }
    if (pg_now_ms(pg) < archiver->orphan_until_ms)
        return true;
    log_warning(pg->cfg.log, "killing the archive command (pid %d) that the stopped server began: it has timed out",
                archiver->orphan);
    (void)kill(-group, SIGKILL); /* the archiver led its own process group */
    archiver->orphan = 0;
    return false;
}
