#include "program.h"

#include "clock.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/scoped.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum { POLL_MS = 5, IDLE_MS = 1000, GRACE_MS = 10000, STREAMS = 3 };

/* Both ways to start take a descriptor for each standard stream, or -1, and return the PID, or -1 with errno. */
static pid_t start_directly(const struct program *p, const int streams[STREAMS])
{
    posix_spawn_file_actions_t actions;
    posix_spawnattr_t attributes;
    pid_t pid;
    int error;

    posix_spawnattr_init(&attributes);
    posix_spawnattr_setflags(&attributes, p->silence_ms != 0 ? POSIX_SPAWN_SETSID : 0);
    posix_spawn_file_actions_init(&actions);
    for (int fd = 0; fd < STREAMS; fd++) {
        if (streams[fd] >= 0)
            posix_spawn_file_actions_adddup2(&actions, streams[fd], fd);
        else if (p->silence_ms != 0)
            posix_spawn_file_actions_addopen(&actions, fd, "/dev/null", O_RDWR, 0);
    }
    error = posix_spawnp(&pid, p->path != NULL ? p->path : p->argv[0], &actions, &attributes, (char *const *)p->argv,
                         p->environment != NULL ? p->environment : environ);
    posix_spawn_file_actions_destroy(&actions);
    posix_spawnattr_destroy(&attributes);
    errno = error;
    return error == 0 ? pid : -1;
}

/* If the new process cannot execute the program, it writes its errno to `failure`. */
static pid_t start_prepared(const struct program *p, const int streams[STREAMS], int failure)
{
    pid_t pid = fork();
    bool ready = true;

    if (pid != 0)
        return pid;
    for (int fd = 0; fd < STREAMS; fd++)
        ready = ready && (streams[fd] < 0 || dup2(streams[fd], fd) >= 0);
    ready = ready && p->prepare(p->ctx);
    if (p->environment != NULL)
        environ = (char **)p->environment;
    if (ready && p->path != NULL) /* execvp() would give a damaged program to the shell */
        execv(p->path, (char *const *)p->argv);
    else if (ready)
        execvp(p->argv[0], (char *const *)p->argv);
    _exit(write(failure, &errno, sizeof(errno)) > 0 ? 1 : 2);
}

pid_t program_start(const struct program *p, const int streams[STREAMS])
{
    assert(p->prepare != NULL);
    return start_prepared(p, streams, -1);
}

static int wait_for(pid_t pid, uint64_t limit_ms)
{
    int status = -1;
    pid_t ended;

    for (uint64_t waited_ms = 0;; waited_ms += POLL_MS) {
        ended = waitpid(pid, &status, limit_ms != 0 ? WNOHANG : 0);
        if (ended > 0 || (ended < 0 && errno != EINTR))
            return status;
        if (ended == 0 && waited_ms >= limit_ms && waited_ms < limit_ms + POLL_MS)
            kill(pid, SIGTERM);
        if (ended == 0 && waited_ms > limit_ms + GRACE_MS)
            break;
        poll(NULL, 0, POLL_MS);
    }
    kill(pid, SIGKILL);
    errno = ETIMEDOUT;
    return -1;
}

/* Collects the output of a test run. Returns false if the program stayed silent for too long, or was cancelled. */
static bool read_test_output(const struct program *p, int fd, struct buf *output)
{
    uint64_t heard_ms = monotonic_ms();

    while (monotonic_ms() < heard_ms + p->silence_ms && (p->cancelled == NULL || !p->cancelled(p->ctx))) {
        struct pollfd readable = {.fd = fd, .events = POLLIN};
        char bytes[4096];
        ssize_t len;

        if (poll(&readable, 1, POLL_MS) <= 0)
            continue;
        len = read(fd, bytes, sizeof(bytes));
        if (len <= 0)
            return len == 0;
        heard_ms = monotonic_ms();
        if (output->len + (size_t)len < output->max)
            buf_append(output, bytes, (size_t)len);
    }
    return false;
}

static int captured(const struct program *p, int stream, int fd)
{
    return (p->capture & 1U << stream) != 0 ? fd : -1;
}

static int run_test(const struct program *p, struct buf *output)
{
    int ends[2], status;
    bool ended;
    pid_t pid;

    assert(p->input == NULL && p->limit_ms == 0 && p->prepare == NULL);
    if (pipe2(ends, O_CLOEXEC) != 0)
        return -1;
    pid = start_directly(p, (int[]){-1, captured(p, STDOUT_FILENO, ends[1]), captured(p, STDERR_FILENO, ends[1])});
    close(ends[1]);
    ended = pid > 0 && read_test_output(p, ends[0], output);
    close(ends[0]);
    if (pid < 0)
        return -1;
    if (!ended) {
        kill(pid, SIGKILL); /* under qemu-user, posix_spawn() can return before the process has its own group */
        kill(-pid, SIGKILL);
    }
    status = wait_for(pid, 0);
    errno = ETIMEDOUT;
    return ended ? status : -1;
}

struct line_source {
    const struct program *program;
    pid_t pid;
    int fd;
};

static ssize_t read_source(void *cookie, char *bytes, size_t len)
{
    const struct line_source *source = cookie;
    const struct program *p = source->program;

    while (p->idle != NULL && poll(&(struct pollfd){.fd = source->fd, .events = POLLIN}, 1, IDLE_MS) == 0) {
        if (!p->idle(p->ctx) && source->pid > 0)
            kill(source->pid, SIGTERM);
    }
    return read(source->fd, bytes, len);
}

static void read_lines(const struct program *p, pid_t pid, int fd)
{
    struct line_source source = {p, pid, fd};
    FILE *stream = fopencookie(&source, "r", (cookie_io_functions_t){.read = read_source});
    char *line = NULL;
    size_t size = 0;

    if (stream == NULL)
        return;
    for (ssize_t len = getline(&line, &size, stream); len > 0; len = getline(&line, &size, stream))
        p->line(p->ctx, line, (size_t)len);
    free(line);
    (void)fclose(stream);
}

/* Input and output are files in memory: a pipe would stay open in a daemon that the program starts. */
int program_run(const struct program *p, struct buf *output)
{
    const char *input = p->input != NULL ? p->input : "";
    fd_auto in = -1, out = -1, failure = -1;
    int lines[2] = {-1, -1}, status = -1, error;
    char bytes[4096];
    pid_t pid = -1;
    ssize_t len;

    assert(p->capture == 0 || output != NULL);
    assert(p->line == NULL || (p->limit_ms == 0 && p->silence_ms == 0));
    if (p->silence_ms != 0)
        return run_test(p, output);
    in = memfd_create("program", MFD_CLOEXEC);
    out = memfd_create("program", MFD_CLOEXEC);
    failure = memfd_create("program", MFD_CLOEXEC);
    if (in >= 0 && out >= 0 && failure >= 0 && pwrite(in, input, strlen(input), 0) == (ssize_t)strlen(input) &&
        (p->line == NULL || pipe2(lines, O_CLOEXEC) == 0)) {
        const int streams[STREAMS] = {p->input != NULL ? in : -1,
                                      p->line != NULL ? lines[1] : captured(p, STDOUT_FILENO, out),
                                      captured(p, STDERR_FILENO, out)};

        pid = p->prepare != NULL ? start_prepared(p, streams, failure) : start_directly(p, streams);
    }
    if (lines[0] >= 0) {
        close(lines[1]);
        read_lines(p, pid, lines[0]);
        close(lines[0]);
    }
    if (pid > 0)
        status = wait_for(pid, p->limit_ms);
    error = errno;
    if (pread(failure, &error, sizeof(error), 0) > 0)
        status = -1;
    for (off_t at = 0; p->capture != 0 && !output->failed; at += len) {
        len = pread(out, bytes, sizeof(bytes), at);
        if (len <= 0)
            break;
        buf_append(output, bytes, (size_t)len);
    }
    errno = error;
    return status;
}
