/* A program: its own process group, bounded output, a deadline, an end in every case.
 *
 * Happy path: spawn, collect stdout and stderr, exit status, callback once both pipes are at their
 * end. A grandchild that keeps a pipe open does not hold the callback: it waits DRAIN_MS for that
 * and no longer. Cancel: SIGTERM to the group, SIGKILL after KILL_MS. */

#include "child.h"
#include "fs.h"
#include "libpq_environment.h"
#include "pgquorum/base/capabilities.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/syscall.h>
#include <unistd.h>

enum {
    DRAIN_MS = 500,
    KILL_MS = 2000,
    LINE_MAX_LEN = 1 << 16,
    ERRORS_KEPT = 8192,
    READ_LEN = 4096
};

struct child_pipe {
    uv_pipe_t pipe;
    struct child *child;
    bool is_error, open;
    struct buf text; /* collected, or the line being read */
    char bytes[READ_LEN];
};

struct child {
    uv_process_t process;
    struct child_pipe out, errors;
    uv_timer_t timer;
    unsigned *open_handles;
    unsigned closing;
    bool spawned, exited, ending, canceled, timed_out, inherit;
    int64_t status;
    int signal;
    char name[64];
    void (*line)(void *ctx, bool is_error, const char *line);
    child_cb cb;
    void *ctx;
};

/* ---- environment ---- */

/* Ours, other daemons' and the password; decided by prefix. */
static const char *const dropped[] = {"PATRONI_", "PGQUORUM_", "KUBERNETES_", "NOTIFY_SOCKET=", "LISTEN_FDS=",
                                      "LISTEN_PID=", "WATCHDOG_", "PGPASSWORD=", NULL};

static bool environ_overridden(const char *entry, const char *const *extra)
{
    size_t len = strcspn(entry, "=");

    for (; extra != NULL && *extra != NULL; extra++) {
        if (strncmp(entry, *extra, len) == 0 && (*extra)[len] == '=')
            return true;
    }
    return false;
}

/* `hidden`: entries that the agent was started with and has taken out of its own environment; NULL none. */
static char **make_environ(const char *const *hidden, const char *const *extra, bool c_locale, bool postmaster)
{
    static const char locale[] = "LC_ALL=C", arena[] = "PG_MALLOC_ARENA_MAX=";
    size_t n = 4, at = 0;
    char **ret;

    for (char **entry = environ; *entry != NULL; entry++)
        n++;
    for (const char *const *entry = extra; entry != NULL && *entry != NULL; entry++)
        n++;
    for (const char *const *entry = hidden; entry != NULL && *entry != NULL; entry++)
        n++;
    ret = calloc(n, sizeof(*ret));
    if (ret == NULL)
        return NULL;
    for (char **entry = environ; *entry != NULL; entry++) {
        if (starts_with_any(*entry, dropped) || environ_overridden(*entry, extra))
            continue;
        if (c_locale &&
            (strncmp(*entry, "LC_ALL=", 7) == 0 || strncmp(*entry, "LANGUAGE=", 9) == 0))
            continue;
        if (postmaster && strncmp(*entry, "MALLOC_ARENA_MAX=", 17) == 0 &&
            getenv("PG_MALLOC_ARENA_MAX") != NULL)
            continue;
        ret[at++] =
            strncmp(*entry, arena, sizeof(arena) - 1) == 0 && postmaster ? *entry + 3 : *entry;
    }
    for (const char *const *entry = hidden; entry != NULL && *entry != NULL; entry++) {
        /* Our service file does not define the user's service. */
        bool undefined = strncmp(*entry, "PGSERVICE=", 10) == 0 && environ_overridden("PGSERVICEFILE=", extra);

        if (!undefined && !environ_overridden(*entry, extra))
            ret[at++] = (char *)(uintptr_t)*entry;
    }
    for (const char *const *entry = extra; entry != NULL && *entry != NULL; entry++)
        ret[at++] = (char *)(uintptr_t)*entry;
    if (c_locale)
        ret[at++] = (char *)(uintptr_t)locale;
    assert(at < n);
    return ret;
}

char **child_environ(const char *const *extra, bool c_locale, bool postmaster)
{
    return make_environ(libpq_environment_hidden(), extra, c_locale, postmaster);
}

void child_close_fds(void)
{
    dir_auto *dir = NULL;

#ifdef SYS_close_range
    if (syscall(SYS_close_range, 3u, ~0u, 4u /* CLOSE_RANGE_CLOEXEC */) == 0)
        return;
#endif
    dir = opendir("/proc/self/fd");
    for (const char *name; (name = directory_next(dir)) != NULL;) {
        int fd = atoi(name);

        if (fd > 2)
            (void)fcntl(fd, F_SETFD, FD_CLOEXEC);
    }
}

/* ---- the end ---- */

/* The line that says why, without its end: PostgreSQL's programs tell afterwards what they clean up. So the last one that is
 * marked as an error, from there on, or the last one. */
static const char *complaint(const char *errors, int *ret_len)
{
    static const char *const marks[] = {"FATAL:", "PANIC:", "error:", "fatal:"};
    const char *ret = errors;
    bool marked = false;
    size_t len;

    for (const char *line = errors; *line != '\0'; line += len + (line[len] == '\n')) {
        const char *why = NULL;

        len = strcspn(line, "\n");
        for (size_t i = 0; i < sizeof(marks) / sizeof(marks[0]); i++) {
            const char *at = memmem(line, len, marks[i], strlen(marks[i]));

            if (at != NULL && (why == NULL || at < why))
                why = at;
        }
        if (why != NULL || (!marked && strspn(line, " ") < len))
            ret = why != NULL ? why : line;
        marked = marked || why != NULL;
    }
    len = strcspn(ret, "\n");
    *ret_len = (int)(len > 300 ? 300 : len);
    return ret;
}

static void words_for_end(const struct child *child, struct child_result *result)
{
    int len;
    const char *why = complaint(result->errors, &len);

    if (child->timed_out)
        errmsg_set(result->errmsg, "%s did not end in time", child->name);
    else if (child->canceled)
        errmsg_set(result->errmsg, "%s was canceled", child->name);
    else if (result->signal == SIGABRT && len > 0) /* as after PostgreSQL's PANIC; other signals come without a word */
        errmsg_set(result->errmsg, "%s was killed by signal %d: %.*s", child->name, result->signal, len, why);
    else if (result->signal != 0)
        errmsg_set(result->errmsg, "%s was killed by signal %d", child->name, result->signal);
    else if (len > 0)
        errmsg_set(result->errmsg, "%s ended with status %d: %.*s", child->name, result->status, len, why);
    else
        errmsg_set(result->errmsg, "%s ended with status %d", child->name, result->status);
}

static void finish(struct child *child)
{
    struct child_result result = {
        .status = (int)child->status,
        .signal = child->signal,
        .output = buf_cstr(&child->out.text),
        .errors = buf_cstr(&child->errors.text),
    };

    if (child->timed_out)
        result.err = ERR_TIMEOUT;
    else if (child->canceled)
        result.err = ERR_CANCELED;
    else if (child->status != 0 || child->signal != 0)
        result.err = ERR_CHILD;
    if (result.err != 0)
        words_for_end(child, &result);
    if (child->cb != NULL)
        child->cb(child->ctx, &result);
    buf_close(&child->out.text);
    buf_close(&child->errors.text);
    free(child);
}

static void closed_cb(uv_handle_t *handle)
{
    struct child *child = handle->data;

    assert(child->closing > 0);
    (*child->open_handles)--;
    if (--child->closing == 0)
        finish(child);
}

static void close_one(struct child *child, uv_handle_t *handle)
{
    handle->data = child;
    child->closing++;
    uv_close(handle, closed_cb);
}

static void last_line(struct child_pipe *pipe)
{
    struct child *child = pipe->child;

    if (child->line != NULL && pipe->text.len > 0 && child->cb != NULL)
        child->line(child->ctx, pipe->is_error, buf_cstr(&pipe->text));
}

static void end(struct child *child)
{
    if (child->ending)
        return;
    child->ending = true;
    last_line(&child->out);
    last_line(&child->errors);
    if (child->spawned)
        close_one(child, (uv_handle_t *)&child->process);
    close_one(child, (uv_handle_t *)&child->timer);
    if (!child->inherit) {
        close_one(child, (uv_handle_t *)&child->out.pipe);
        close_one(child, (uv_handle_t *)&child->errors.pipe);
    }
}

static void drained_cb(uv_timer_t *timer);

static void check_end(struct child *child)
{
    if (!child->exited)
        return;
    if (!child->out.open && !child->errors.open)
        end(child);
    else
        uv_timer_start(&child->timer, drained_cb, DRAIN_MS, 0);
}

static void exit_cb(uv_process_t *process, int64_t status, int signal)
{
    struct child *child = process->data;

    child->exited = true;
    child->status = status;
    child->signal = signal;
    check_end(child);
}

/* ---- output ---- */

/* Of a line without measure the beginning is kept. */
static void deliver_lines(struct child_pipe *pipe, const char *bytes, size_t n)
{
    struct buf *text = &pipe->text;
    struct child *child = pipe->child;

    while (n > 0) {
        const char *newline = memchr(bytes, '\n', n);
        size_t len = newline != NULL ? (size_t)(newline - bytes) : n;
        size_t room = LINE_MAX_LEN - 1 - text->len;

        buf_append(text, bytes, len < room ? len : room);
        if (newline == NULL)
            break;
        if (child->cb != NULL)
            child->line(child->ctx, pipe->is_error, buf_cstr(text));
        buf_clear(text);
        bytes += len + 1;
        n -= len + 1;
    }
}

static void alloc_cb(uv_handle_t *handle, size_t suggested, uv_buf_t *ret)
{
    struct child_pipe *pipe = handle->data;

    (void)suggested;
    *ret = uv_buf_init(pipe->bytes, sizeof(pipe->bytes));
}

static void read_cb(uv_stream_t *stream, ssize_t n, const uv_buf_t *bytes)
{
    struct child_pipe *pipe = stream->data;
    struct child *child = pipe->child;

    (void)bytes;
    if (n < 0) {
        uv_read_stop(stream);
        pipe->open = false;
        check_end(child);
        return;
    }
    if (child->line != NULL) {
        deliver_lines(pipe, pipe->bytes, (size_t)n);
        return;
    }
    buf_append(&pipe->text, pipe->bytes, (size_t)n);
    if (pipe->text.failed) { /* too long: what came last is what matters */
        buf_clear(&pipe->text);
        buf_append(&pipe->text, pipe->bytes, (size_t)n);
    }
    if (pipe->is_error && pipe->text.len > ERRORS_KEPT)
        buf_consume(&pipe->text, pipe->text.len - ERRORS_KEPT);
}

void child_read_pending(uv_pipe_t *pipe, uv_alloc_cb alloc, uv_read_cb deliver)
{
    uv_handle_t *handle = (uv_handle_t *)pipe;
    int fd, left;

    if (uv_fileno(handle, &fd) != 0 || ioctl(fd, FIONREAD, &left) != 0)
        return;
    while (left > 0 && !uv_is_closing(handle)) {
        uv_buf_t bytes;
        ssize_t n;

        alloc(handle, (size_t)left, &bytes);
        if ((n = read(fd, bytes.base, bytes.len)) <= 0)
            return;
        left -= (int)n;
        deliver((uv_stream_t *)pipe, n, &bytes);
    }
}

static void drained_cb(uv_timer_t *timer)
{
    struct child *child = timer->data;

    assert(child->exited && !child->inherit);
    child_read_pending(&child->out.pipe, alloc_cb, read_cb);
    child_read_pending(&child->errors.pipe, alloc_cb, read_cb);
    end(child);
}

/* ---- start, cancel ---- */

static void signal_group(struct child *child, int sig)
{
    if (!child->exited && child->process.pid > 0 && kill(-child->process.pid, sig) != 0)
        (void)kill(child->process.pid, sig);
}

static void kill_cb(uv_timer_t *timer)
{
    signal_group(timer->data, SIGKILL);
}

static void stop_soft(struct child *child)
{
    signal_group(child, SIGTERM);
    if (!child->exited)
        uv_timer_start(&child->timer, kill_cb, KILL_MS, 0);
}

static void timeout_cb(uv_timer_t *timer)
{
    struct child *child = timer->data;

    child->timed_out = true;
    stop_soft(child);
}

void child_cancel(struct child *child)
{
    if (child->ending || child->canceled)
        return;
    child->canceled = true;
    stop_soft(child);
}

void child_kill(struct child *child)
{
    child->canceled = true;
    signal_group(child, SIGKILL);
}

int child_pid(const struct child *child)
{
    return child->process.pid;
}

void child_detach(struct child *child)
{
    child->cb = NULL;
    child->line = NULL;
    end(child);
}

void child_abandon(struct child **child)
{
    if (*child == NULL)
        return;
    child_kill(*child);
    child_detach(*child);
    *child = NULL;
}

static void pipe_init(struct child *child, struct child_pipe *pipe, uv_loop_t *loop, bool is_error)
{
    pipe->child = child;
    pipe->is_error = is_error;
    buf_init(&pipe->text, child->line != NULL ? LINE_MAX_LEN : PG_OUTPUT_MAX);
    if (child->inherit)
        return;
    (void)uv_pipe_init(loop, &pipe->pipe, 0);
    (*child->open_handles)++;
    pipe->pipe.data = pipe;
    pipe->open = true;
}

/* The text waits in a pipe that is closed behind it. */
static int input_pipe(const char *input)
{
    size_t len = strlen(input);
    int fds[2];

    if (pipe2(fds, O_CLOEXEC | O_NONBLOCK) != 0)
        return -1;
    if (write(fds[1], input, len) != (ssize_t)len || fcntl(fds[0], F_SETFL, 0) != 0) {
        close(fds[0]);
        fds[0] = -1;
    }
    close(fds[1]);
    return fds[0];
}

static int spawn(struct child *child, uv_loop_t *loop, const struct child_options *options)
{
    char passfile[PG_PATH_LEN + 16];
    const char *extra[16];
    unsigned n = 0;
    fd_auto input = options->input != NULL ? input_pipe(options->input) : -1;
    uv_stdio_container_t stdio[3] = {{.flags = UV_IGNORE}};
    uv_process_options_t spawned = {.exit_cb = exit_cb, .stdio_count = 3, .stdio = stdio};
    int rv;

    if (options->input != NULL && input < 0)
        return UV_EIO;
    for (; options->extra != NULL && options->extra[n] != NULL && n < 14; n++)
        extra[n] = options->extra[n];
    if (options->passfile != NULL) {
        snprintf(passfile, sizeof(passfile), "PGPASSFILE=%s", options->passfile);
        extra[n++] = passfile;
    }
    extra[n] = NULL;
    spawned.file = options->argv[0];
    spawned.args = (char **)(uintptr_t)options->argv;
    spawned.cwd = options->cwd;
    spawned.flags = UV_PROCESS_DETACHED;
    spawned.env = make_environ(options->own_login ? NULL : libpq_environment_hidden(), extra, options->c_locale, false);
    if (spawned.env == NULL)
        return UV_ENOMEM;
    for (unsigned i = 1; i <= 2; i++) {
        struct child_pipe *pipe = i == 1 ? &child->out : &child->errors;

        if (child->inherit) {
            stdio[i].flags = UV_INHERIT_FD;
            stdio[i].data.fd = 2;
        } else {
            stdio[i].flags = UV_CREATE_PIPE | UV_WRITABLE_PIPE;
            stdio[i].data.stream = (uv_stream_t *)&pipe->pipe;
        }
    }
    if (input >= 0) {
        stdio[0].flags = UV_INHERIT_FD;
        stdio[0].data.fd = input;
    }
    child_close_fds();
    child->spawned = true;
    (*child->open_handles)++;
    if (options->capable)
        capabilities_lend();
    rv = uv_spawn(loop, &child->process, &spawned);
    capabilities_reclaim();
    free(spawned.env);
    return rv;
}

int child_start(uv_loop_t *loop, unsigned *open_handles, const struct child_options *options,
                child_cb cb, void *ctx, struct child **ret, char *errmsg)
{
    struct child *child = calloc(1, sizeof(*child));
    const char *slash;
    int rv;

    assert(cb != NULL);
    if (child == NULL)
        return errmsg_fail(ERR_NOMEM, errmsg, "out of memory");
    slash = strrchr(options->argv[0], '/');
    snprintf(child->name, sizeof(child->name), "%s", slash != NULL ? slash + 1 : options->argv[0]);
    if (strcmp(options->argv[0], "/proc/self/exe") == 0)
        snprintf(child->name, sizeof(child->name), "pgquorum's process");
    child->open_handles = open_handles;
    child->line = options->line;
    child->inherit = options->inherit;
    child->cb = cb;
    child->ctx = ctx;
    pipe_init(child, &child->out, loop, false);
    pipe_init(child, &child->errors, loop, true);
    uv_timer_init(loop, &child->timer);
    child->timer.data = child;
    child->process.data = child;
    (*open_handles)++;
    rv = spawn(child, loop, options);
    if (rv != 0) {
        errmsg_set(errmsg, "cannot start \"%s\": %s", options->argv[0], uv_strerror(rv));
        child->exited = true;
        child_detach(child);
        return errno_is_shortage(-rv) ? ERR_NOMEM : ERR_CHILD;
    }
    if (!child->inherit) {
        (void)uv_read_start((uv_stream_t *)&child->out.pipe, alloc_cb, read_cb);
        (void)uv_read_start((uv_stream_t *)&child->errors.pipe, alloc_cb, read_cb);
    }
    if (options->timeout_ms != 0)
        uv_timer_start(&child->timer, timeout_cb, options->timeout_ms, 0);
    *ret = child;
    return 0;
}

unsigned argv_append(const char *argv[PG_ARGV_MAX], unsigned n, const struct buf *words, unsigned count)
{
    const char *at = (const char *)words->bytes;

    for (; count > 0 && n < PG_ARGV_MAX - 1; count--, at += strlen(at) + 1)
        argv[n++] = at;
    argv[n] = NULL;
    return n;
}
