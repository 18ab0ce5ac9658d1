/* The postmaster.
 *
 * It runs in its own session and is watched through a pidfd, whether we started it or found it: its
 * death is an event, noticed at once. The guard learns its pid before anything else happens with
 * it. When it is gone, no backend of the data directory may be left before anyone hears that it is
 * gone: an orphan could still answer a commit. */

#include "process.h"
#include "agent/postgres/pg.h"
#include "pgquorum/pgdata/timeline_archive.h"
#include "agent/postgres/status/start_log.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum { AGAIN_MS = 200 };

#define BIT(n) (1u << (n))

/* NONE -> STARTING -> UP -> STOPPING -> NONE; back to STARTING when the server refuses connections
 * again (a backend crashed); a dead postmaster: any state -> NONE. */
static const uint32_t run_next[] = {
    [PG_RUN_NONE] = BIT(PG_RUN_STARTING),
    [PG_RUN_STARTING] = BIT(PG_RUN_UP) | BIT(PG_RUN_STOPPING) | BIT(PG_RUN_NONE),
    [PG_RUN_UP] = BIT(PG_RUN_STARTING) | BIT(PG_RUN_STOPPING) | BIT(PG_RUN_NONE),
    [PG_RUN_STOPPING] = BIT(PG_RUN_NONE),
};

void pg_run_move(struct pg *pg, enum pg_run next)
{
    if (pg->facts.run == next)
        return;
    assert(run_next[pg->facts.run] & BIT(next));
    pg->facts.run = next;
    pg_notify(pg, PG_EVENT_RUN_CHANGED);
    assert((next == PG_RUN_NONE) == (pg->process.pid == 0));
}

void process_server_up(struct pg *pg)
{
    (void)process_program(pg->process.pid, pg->exe, sizeof(pg->exe));
    guard_set_postmaster(pg->cfg.guard, pg->process.pid, pg->process.start_ticks, pg->real_dir, pg->data_inode, pg->exe);
}

static void free_spare_fds(struct process *process)
{
    while (process->spare_nr > 0)
        close(process->spare_fds[--process->spare_nr]);
}

static void forget(struct pg *pg)
{
    struct process *process = &pg->process;

    free_spare_fds(process);
    if (process->poll != NULL) {
        process->poll->data = pg;
        uv_close((uv_handle_t *)process->poll, pg_handle_freed);
        process->poll = NULL;
    }
    uv_timer_stop(&process->again);
    if (process->pidfd >= 0)
        close(process->pidfd);
    process->pidfd = -1;
    process->pid = 0;
    process->survivors = 0;
    process->start_ticks = 0;
}

static void again_cb(uv_timer_t *timer);

/* The one place where a server is known to be gone. */
static void gone(struct pg *pg)
{
    bool ordered = pg->process.ordered;
    bool shut_down = !ordered && pg->process.shut_down;
    /* A program more would only make the hand-over slower. */
    bool read_by_order = pg->op.running && pg->op.order.kind == PG_ORDER_STOP && pg->op.abort_err == 0;

    forget(pg);
    pg_new_address(pg);
    pg_notify(pg, PG_EVENT_SERVER_GONE);
    guard_set_postmaster(pg->cfg.guard, 0, 0, pg->real_dir, pg->data_inode, pg->exe);
    pg->facts.pid = 0;
    pg->facts.start_ticks = 0;
    pg->facts.crashed = !ordered;
    pg->facts.shut_down = shut_down;
    pg_run_move(pg, PG_RUN_NONE);
    control_server_gone(pg, read_by_order);
    if (pg->op.running && pg->op.order.kind == PG_ORDER_PROMOTE && pg->op.child != NULL)
        op_cancel(pg, ERR_CHILD); /* pre_promote may take its time, but there is nothing to promote any more */
    pg_changed(pg);
}

/* Kill what is left. Processes that hang in the kernel, on a disk that does not answer, die when it
 * does answer and execute nothing until then: the loop waits for them once, not each time. */
static bool kill_all(struct pg *pg)
{
    struct process *process = &pg->process;
    int left;

    free_spare_fds(process);
    left = guard_kill_postgres(process->pid, process->start_ticks, pg->real_dir, pg->data_inode, pg->exe,
                               process->survivors > 0 ? 1 : KILL_ROUNDS);
    if (left > 0 && left != process->survivors)
        log_critical(
            pg->cfg.log,
            "%d processes of PostgreSQL survived SIGKILL: they hang in the kernel, most likely on "
            "the disk of %s; they do no more work, and exit when it responds",
            left, pg->real_dir);
    process->survivors = left;
    return left == 0;
}

static void reap(struct pg *pg)
{
    if (!kill_all(pg)) {
        uv_poll_stop(pg->process.poll); /* the pidfd of the dead stays readable */
        uv_timer_start(&pg->process.again, again_cb, AGAIN_MS, 0);
        return;
    }
    /* libuv reaps what it started; an adopted server may be a child of ours too (we may be process
     * 1), and its zombie would keep the lock file valid */
    if (pg->process.child == NULL)
        (void)waitpid(pg->process.pid, NULL, WNOHANG);
    if (!pg->process.ordered)
        log_write(pg->cfg.log, pg->start_again ? LOG_LEVEL_DEBUG : LOG_LEVEL_WARNING,
                  "PostgreSQL (pid %d) %s", pg->process.pid,
                  pg->process.shut_down ? "was shut down by another program" : "ended unexpectedly");
    gone(pg);
}

static void again_cb(uv_timer_t *timer)
{
    reap(timer->data);
}

static void collect_and_reap(struct pg *pg)
{
    /* Killing the logging collector at once could lose the line that says why the start failed. */
    if (pg->process.ordered || !start_log_collect(pg, reap))
        reap(pg);
}

struct exit_job {
    struct job job;
    char control[PG_PATH_LEN + 32];
    int pid;
    bool shut_down;
};

static void exit_run(struct job *job)
{
    struct exit_job *e = (struct exit_job *)(void *)job;

    e->shut_down = control_shut_down(e->control);
}

static void exit_done(struct pg *pg, struct job *job)
{
    const struct exit_job *e = (const struct exit_job *)(void *)job;

    if (e->pid != pg->process.pid)
        return;
    uv_timer_stop(&pg->process.again);
    pg->process.shut_down = e->shut_down;
    collect_and_reap(pg);
}

/* Only pg_control tells a shutdown from a crash: an immediate shutdown also exits with status 0, and an adopted server's
 * status is unknown. If the disk does not answer in time, the status decides. */
static bool inspect_exit(struct pg *pg)
{
    struct exit_job e = {.job.run = exit_run, .pid = pg->process.pid};

    pg->process.shut_down = pg->process.exited_ok;
    snprintf(e.control, sizeof(e.control), "%s/global/pg_control", pg->data_dir);
    if (job_submit(pg, JOB_COPY(e), exit_done) != 0)
        return false;
    uv_timer_start(&pg->process.again, again_cb, AGAIN_MS, 0);
    return true;
}

static void died_cb(uv_poll_t *poll, int status, int events)
{
    struct pg *pg = poll->data;
    siginfo_t info = {0};

    (void)status;
    (void)events;
    /* libuv may not have reaped it yet. */
    if (pg->process.child != NULL && waitid(P_PID, (id_t)pg->process.pid, &info, WEXITED | WNOHANG | WNOWAIT) == 0)
        pg->process.exited_ok = info.si_code == CLD_EXITED && info.si_status == 0;
    uv_poll_stop(poll);
    if (pg->process.ordered || !(pg->process.exited_ok || pg->facts.adopted) || !inspect_exit(pg))
        collect_and_reap(pg);
}

/* From now on pid is our server: told to the guard first. */
static int watch(struct pg *pg, int pid, uint64_t start_ticks, char *errmsg)
{
    struct process *process = &pg->process;
    bool own_child = start_ticks == 0;
    fd_auto pidfd = (int)syscall(SYS_pidfd_open, pid, 0);
    uv_poll_t *poll;

    assert(process->pid == 0);
    if (pidfd < 0)
        return errmsg_fail(errno == ESRCH ? ERR_NOTFOUND : ERR_IO, errmsg, "pidfd_open(%d): %s", pid, strerror(errno));
    if (own_child) /* it may have exited already: the pidfd reports that like any other exit */
        start_ticks = process_birth_ticks(pid);
    /* only now: the pidfd holds the process that these facts belong to */
    if (start_ticks == 0 || (!own_child && process_start_ticks(pid) != start_ticks))
        return errmsg_fail(ERR_NOTFOUND, errmsg, "process %d is gone", pid);
    if (process->child == NULL) /* our own child may still be a wrapper script's shell */
        (void)process_program(pid, pg->exe, sizeof(pg->exe));
    pg->data_inode = guard_inode_of(pg->data_dir); /* cached: a job has just used the directory */
    guard_set_postmaster(pg->cfg.guard, pid, start_ticks, pg->real_dir, pg->data_inode, pg->exe);
    poll = malloc(sizeof(*poll));
    if (poll == NULL || uv_poll_init(pg->loop, poll, pidfd) != 0) {
        free(poll);
        return errmsg_fail(ERR_NOTFOUND, errmsg, "out of memory");
    }
    process->pidfd = pidfd;
    pidfd = -1;
    pg->open_handles++;
    poll->data = pg;
    process->poll = poll;
    uv_poll_start(poll, UV_READABLE, died_cb);
    for (int fd; process->spare_nr < SPARE_FDS && (fd = open("/", O_PATH | O_CLOEXEC)) >= 0;)
        process->spare_fds[process->spare_nr++] = fd;
    process->pid = pid;
    process->start_ticks = start_ticks;
    process->ordered = false;
    pg->facts.pid = pid;
    pg->facts.start_ticks = start_ticks;
    process->exited_ok = process->shut_down = false;
    pg->facts.crashed = pg->facts.shut_down = false;
    pg_run_move(pg, PG_RUN_STARTING);
    pg_notify(pg, PG_EVENT_SERVER_STARTED);
    pg_changed(pg);
    return 0;
}

/* libuv has reaped it; what it means is decided by the pidfd. */
static void reaped_cb(uv_process_t *child, int64_t status, int signal)
{
    struct pg *pg = child->data;

    if (status != 0 || signal != 0)
        log_write(pg->cfg.log, pg->start_again ? LOG_LEVEL_DEBUG : LOG_LEVEL_INFO,
                  "postmaster ended with status %d, signal %d", (int)status, signal);
    if (pg->process.child == child) {
        pg->process.child = NULL;
        pg->process.exited_ok = status == 0 && signal == 0;
    }
    uv_close((uv_handle_t *)child, pg_handle_freed);
}

int process_start(struct pg *pg, const char *const *argv, char *errmsg)
{
    char program[sizeof(OWN_PROGRAM_VARIABLE) + PG_PATH_LEN] = OWN_PROGRAM_VARIABLE "=";
    uv_stdio_container_t stdio[3] = {
        {.flags = UV_IGNORE},
        {.flags = UV_INHERIT_FD, .data = {.fd = 2}},
        {.flags = UV_INHERIT_FD, .data = {.fd = 2}},
    };
    uv_process_options_t options = {
        .exit_cb = reaped_cb,
        .file = argv[0],
        .args = (char **)(uintptr_t)argv,
        .flags = UV_PROCESS_DETACHED, /* setsid: it outlives the agent */
        .stdio_count = 3,
        .stdio = stdio,
        .env = child_environ((const char *[]){program, NULL}, false, true),
    };
    uv_process_t *child = calloc(1, sizeof(*child));
    int rv, output;

    (void)process_program(getpid(), program + strlen(program), PG_PATH_LEN);
    assert(pg->process.pid == 0);
    pg->facts.adopted = false;
    if (child == NULL || options.env == NULL) {
        free(child);
        free(options.env);
        return errmsg_fail(ERR_NOMEM, errmsg, "out of memory");
    }
    child->data = pg;
    output = start_log_open(pg);
    if (output >= 0)
        stdio[1].data.fd = stdio[2].data.fd = output;
    child_close_fds();
    pg->open_handles++;
    rv = uv_spawn(pg->loop, child, &options);
    if (output >= 0) {
        /* A log that is not read or cannot be written must stall no session. uv_spawn() clears this flag. */
        (void)fcntl(output, F_SETFL, O_NONBLOCK);
        close(output);
    }
    free(options.env);
    if (rv != 0) {
        errmsg_set(errmsg, "cannot start %s: %s", argv[0], uv_strerror(rv));
        uv_close((uv_handle_t *)child, pg_handle_freed);
        return ERR_CHILD;
    }
    pg->process.child = child;
    rv = watch(pg, child->pid, 0, errmsg);
    if (rv != 0) /* for lack of descriptors or memory: no server may run unwatched */
        (void)uv_process_kill(child, SIGKILL);
    return rv == 0 ? 0 : ERR_CHILD;
}

int process_adopt(struct pg *pg, int pid, uint64_t start_ticks, char *errmsg)
{
    int rv = watch(pg, pid, start_ticks, errmsg);

    if (rv == 0)
        pg->facts.adopted = true;
    return rv;
}

void process_signal(struct pg *pg, int sig)
{
    if (pg->process.pid == 0)
        return;
    (void)syscall(SYS_pidfd_send_signal, pg->process.pidfd, sig, NULL, 0);
}

void process_fence(struct pg *pg)
{
    bool gone_now = kill_all(pg);

    pg->process.ordered = true;
    /* Else: not gone, and the facts must not say so; the pidfd will. */
    if (gone_now && pg->process.pid != 0)
        gone(pg);
}

void process_close(struct pg *pg)
{
    forget(pg);
    if (pg->process.child != NULL) {
        uv_close((uv_handle_t *)pg->process.child, pg_handle_freed);
        pg->process.child = NULL;
    }
}
