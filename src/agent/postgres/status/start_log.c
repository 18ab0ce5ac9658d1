/* Captures what PostgreSQL logs during a start, to quote the cause if the start fails, and afterwards for
 * log_remember() and log_follow.c.
 *
 * The postmaster can outlive the agent, so its stderr must not depend on the agent. It goes through
 * tee(1), which writes to the agent's stderr and to a pipe that this agent
 * reads. tee exits with the last process of the server. An agent that finds the server running replaces the former
 * agent's tee with its own.
 *
 * Once the logging collector runs, messages go to the file that current_logfiles names. The collector
 * keeps the original stderr open, so the end of the pipe also shows that the file is complete. */

#include "start_log.h"

#include "agent/postgres/conf/fallback.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/status/failure.h"
#include "agent/postgres/status/log_follow.h"
#include "agent/postgres/status/log_tail.h"
#include "os/child.h"
#include "os/procfs.h"
#include "pgdata/conf/conf_messages.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/log_recent.h"
#include "pgquorum/pgdata/server_log.h"

#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { PIPE_BYTES = 1 << 20, STEP_MS = 500, REST_MS = 20, LAST_BYTES = 8192 };

#define TEE_COMMAND "tee /proc/self/fd/3"

struct start_log {
    struct pg *pg;
    struct log_position position; /* of the collector's file before the start */
    uv_pipe_t pipe;
    uv_timer_t timer;
    unsigned handles;
    bool reading;
    bool over;                   /* the server is no longer starting */
    const struct job *job;       /* reads the collector's file */
    void (*done)(struct pg *pg); /* set once the postmaster has exited */
    struct buf text;
    char chunk[4096];
};

static void alloc_cb(uv_handle_t *handle, size_t suggested, uv_buf_t *ret);
static void read_cb(uv_stream_t *stream, ssize_t len, const uv_buf_t *chunk);

/* ---- after the postmaster has exited ---- */

static void report(struct start_log *log, const char *collector_text)
{
    struct pg *pg = log->pg;
    void (*done)(struct pg *) = log->done;
    char fatal[REASON_LEN], errmsg[ERRMSG_LEN];
    bool found = server_log_fatal(collector_text, pg->process.pid, fatal) ||
                 server_log_fatal(buf_cstr(&log->text), pg->process.pid, fatal) ||
                 conf_contradiction(buf_cstr(&log->text), fatal);
    bool suspect = found && conf_may_be_cause(collector_text, fatal) && conf_may_be_cause(buf_cstr(&log->text), fatal);

    fallback_start_failed(pg, suspect ? fatal : "");
    found = found || server_log_last_words(collector_text, fatal) || server_log_last_words(buf_cstr(&log->text), fatal);
    errmsg_set(errmsg, "PostgreSQL did not start: %s", found ? fatal : "see its log");
    failure_of_start(pg, errmsg);
    if (pg->op.until == NULL) /* no operation waits for this start and would log its failure */
        log_error(pg->cfg.log, "%s", pg->facts.failure);
    start_log_close(pg);
    done(pg);
}

static void file_read_cb(struct pg *pg, struct job *job)
{
    if (pg->start_log != NULL && pg->start_log->job == job)
        report(pg->start_log, ((const struct log_task *)(void *)job)->text);
}

static void file_timeout_cb(uv_timer_t *timer)
{
    report(timer->data, "");
}

static void drained_cb(uv_timer_t *timer)
{
    struct start_log *log = timer->data;
    struct job *job = log_task_new(log->pg, &log->position, false);

    child_read_pending(&log->pipe, alloc_cb, read_cb);
    uv_read_stop((uv_stream_t *)&log->pipe);
    log->job = job;
    job_submit(log->pg, job, file_read_cb);
    uv_timer_start(timer, file_timeout_cb, STEP_MS, 0);
}

static void replay_read_cb(struct pg *pg, struct job *job)
{
    const char *recent = log_recent(pg->cfg.log, LOG_OF_POSTGRES);
    char fatal[REASON_LEN];

    recent += strlen(recent) > LAST_BYTES ? strlen(recent) - LAST_BYTES : 0;
    if (server_log_fatal(((const struct log_task *)(void *)job)->text, 0, fatal) ||
        server_log_fatal(recent, 0, fatal)) {
        failure_of_replay(pg, fatal);
        pg_changed(pg);
    }
}

/* A standby accepts connections before it reaches a record that it cannot replay, so each of its starts succeeds. */
static void read_replay_error(struct start_log *log)
{
    child_read_pending(&log->pipe, alloc_cb, read_cb);
    job_submit(log->pg, log_task_new(log->pg, &log->position, false), replay_read_cb);
}

bool start_log_collect(struct pg *pg, void (*done)(struct pg *pg))
{
    struct start_log *log = pg->start_log;

    if (log == NULL || pg->facts.adopted)
        return false;
    if (log->over && pg->facts.recovery && pg->upstream.host[0] != '\0' && !pg->config->tags.nostream)
        read_replay_error(log);
    if (log->over)
        return false;
    log->done = done;
    uv_timer_start(&log->timer, drained_cb, log->reading ? STEP_MS : 0, 0);
    return true;
}

/* ---- stderr ---- */

static void alloc_cb(uv_handle_t *handle, size_t suggested, uv_buf_t *ret)
{
    struct start_log *log = handle->data;

    (void)suggested;
    *ret = uv_buf_init(log->chunk, sizeof(log->chunk) - 1);
}

static void rested_cb(uv_timer_t *timer)
{
    struct start_log *log = timer->data;

    child_read_pending(&log->pipe, alloc_cb, read_cb);
    uv_timer_stop(timer);
    (void)uv_read_start((uv_stream_t *)&log->pipe, alloc_cb, read_cb);
}

static void read_cb(uv_stream_t *stream, ssize_t len, const uv_buf_t *chunk)
{
    struct start_log *log = stream->data;

    if (len > 0) {
        log_remember(log->pg->cfg.log, LOG_OF_POSTGRES, chunk->base, (size_t)len);
        chunk->base[len] = '\0';
        log_follow_take(log->pg, chunk->base);
    }
    if (len >= 0 && log->over) { /* a server that logs every statement must not wake the loop for each */
        uv_read_stop(stream);
        uv_timer_start(&log->timer, rested_cb, REST_MS, 0);
        return;
    }
    if (len >= 0) {
        buf_append(&log->text, chunk->base, (size_t)len);
        if (log->text.len > TAIL_BYTES)
            buf_consume(&log->text, log->text.len - TAIL_BYTES);
        return;
    }
    uv_read_stop(stream);
    log->reading = false;
    log->pg->log_follow.has_pipe = false;
    if (log->done != NULL)
        uv_timer_start(&log->timer, drained_cb, 0, 0);
}

static void shell_exit_cb(uv_process_t *shell, int64_t status, int signal)
{
    (void)status;
    (void)signal;
    uv_close((uv_handle_t *)shell, pg_handle_freed);
}

/* The shell exits at once. With SIGPIPE ignored, tee goes on after the agent has closed `copy`. The
 * other signals are ignored so that the messages of a shutdown still reach the log.
 * After a write error, such as a full disk, tee exits and cat takes over: the pipe must keep its
 * reader, or an archive_command that prints would fail. */
static bool tee_start(struct pg *pg, int input, int copy)
{
    static char script[] = "trap '' PIPE HUP INT TERM;"
                           " (" TEE_COMMAND "; exec 3>&-; until cat; do sleep 0.1; done) <&4 &";
    static char name[] = "sh", option[] = "-c", path[] = "PATH=/usr/bin:/bin";
    char *argv[] = {name, option, script, NULL}, *env[] = {path, NULL};
    uv_stdio_container_t stdio[] = {
        {.flags = UV_IGNORE},
        {.flags = UV_INHERIT_FD, .data.fd = STDERR_FILENO},
        {.flags = UV_IGNORE},
        {.flags = UV_INHERIT_FD, .data.fd = copy},
        {.flags = UV_INHERIT_FD, .data.fd = input},
    };
    uv_process_options_t options = {
        .exit_cb = shell_exit_cb,
        .file = "/bin/sh",
        .args = argv,
        .env = env,
        .cwd = "/",
        .flags = UV_PROCESS_DETACHED,
        .stdio_count = sizeof(stdio) / sizeof(stdio[0]),
        .stdio = stdio,
    };
    uv_process_t *shell;

    if (access("/usr/bin/tee", X_OK) != 0 && access("/bin/tee", X_OK) != 0)
        return false;
    shell = calloc(1, sizeof(*shell));
    if (shell == NULL)
        return false;
    shell->data = pg;
    pg->open_handles++;
    child_close_fds();
    pg->log_follow.has_pipe = uv_spawn(pg->loop, shell, &options) == 0;
    if (pg->log_follow.has_pipe)
        return true;
    uv_close((uv_handle_t *)shell, pg_handle_freed);
    return false;
}

/* Returns the write end of the pipe that the agent reads, or -1. */
static int copy_open(struct start_log *log)
{
    int ends[2];

    if (pipe2(ends, O_CLOEXEC) != 0)
        return -1;
    if (uv_pipe_open(&log->pipe, ends[0]) != 0) {
        close(ends[0]);
        close(ends[1]);
        return -1;
    }
    (void)fcntl(ends[0], F_SETPIPE_SZ, PIPE_BYTES); /* a stalled agent should not stall the server */
    log->reading = uv_read_start((uv_stream_t *)&log->pipe, alloc_cb, read_cb) == 0;
    return ends[1];
}

int start_log_open(struct pg *pg)
{
    fd_auto copy = pg->start_log != NULL ? copy_open(pg->start_log) : -1;
    fd_auto input = -1;
    int ends[2];

    if (copy < 0 || pipe2(ends, O_CLOEXEC) != 0)
        return -1;
    input = ends[0];
    (void)fcntl(ends[1], F_SETPIPE_SZ, PIPE_BYTES); /* what does not fit is lost: see process_start() */
    if (tee_start(pg, input, copy))
        return ends[1];
    close(ends[1]);
    return -1;
}

/* ---- lifetime ---- */

static void position_read(struct pg *pg, int err)
{
    if (err == 0)
        pg->start_log->position = ((const struct log_task *)(void *)pg->op.done_job)->end;
    op_return(pg, err);
}

/* False when out of memory. */
static bool begin_capture(struct pg *pg)
{
    struct start_log *log = calloc(1, sizeof(*log));

    start_log_close(pg);
    if (log == NULL)
        return false;
    log->pg = pg;
    buf_init(&log->text, (size_t)2 * TAIL_BYTES);
    uv_pipe_init(pg->loop, &log->pipe, 0);
    uv_timer_init(pg->loop, &log->timer);
    log->pipe.data = log->timer.data = log;
    log->handles = 2;
    pg->open_handles++;
    pg->start_log = log;
    return true;
}

void seq_start_log(struct pg *pg, op_next after)
{
    if (!begin_capture(pg)) {
        op_job(pg, NULL, after);
        return;
    }
    op_enter(pg, NULL, after);
    op_job(pg, log_task_new(pg, &pg->start_log->position, false), position_read);
}

struct tee_search {
    struct job job;
    int postmaster;
    int shell; /* of tee_start(), which reads the postmaster's standard error; 0 none */
    uint64_t shell_ticks;
};

static void tee_search_run(struct job *job)
{
    struct tee_search *search = (struct tee_search *)(void *)job;

    search->shell = procfs_stderr_reader(search->postmaster, TEE_COMMAND);
    search->shell_ticks = process_start_ticks(search->shell);
}

/* The new tee starts before the former one ends, so the pipe never lacks a reader. The former shell has a process group
 * of its own. */
static void replace_tee(struct pg *pg, struct job *job)
{
    const struct tee_search *search = (const struct tee_search *)(void *)job;
    fd_auto input = -1;
    fd_auto copy = -1;
    char path[64];
    pid_t group;

    if (pg->closing || pg->process.pid != search->postmaster || pg->facts.run != PG_RUN_UP ||
        search->shell_ticks == 0 || process_start_ticks(search->shell) != search->shell_ticks)
        return;
    group = getpgid(search->shell);
    snprintf(path, sizeof(path), "/proc/%d/fd/0", search->shell);
    input = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (group <= 1 || input < 0 || fcntl(input, F_SETFL, 0) != 0 || !begin_capture(pg))
        return;
    pg->start_log->over = true;
    copy = copy_open(pg->start_log);
    if (copy >= 0 && tee_start(pg, input, copy))
        (void)kill(-group, SIGKILL);
}

void start_log_check(struct pg *pg)
{
    struct tee_search search = {.job.run = tee_search_run, .postmaster = pg->process.pid};

    if (!pg->facts.adopted || pg->facts.run != PG_RUN_UP || pg->log_follow.searched_pid == pg->process.pid)
        return;
    pg->log_follow.searched_pid = pg->process.pid;
    (void)job_submit(pg, JOB_COPY(search), replace_tee);
}

void start_log_run_changed(struct pg *pg)
{
    struct start_log *log = pg->start_log;

    if (log == NULL || pg->facts.run == PG_RUN_STARTING)
        return;
    if (log->done == NULL) {
        log->over = true;
        buf_close(&log->text);
    } else if (pg->facts.run == PG_RUN_NONE) {
        start_log_close(pg);
    }
}

static void closed_cb(uv_handle_t *handle)
{
    struct start_log *log = handle->data;

    log->handles--;
    if (log->handles > 0)
        return;
    log->pg->open_handles--;
    buf_close(&log->text);
    free(log);
}

void start_log_close(struct pg *pg)
{
    struct start_log *log = pg->start_log;

    if (log == NULL)
        return;
    pg->start_log = NULL;
    pg->log_follow.has_pipe = false;
    uv_close((uv_handle_t *)&log->pipe, closed_cb);
    uv_close((uv_handle_t *)&log->timer, closed_cb);
}
