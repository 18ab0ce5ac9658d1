#include "copy_watch.h"

#include "copy_private.h"
#include "jobs/common/rate_limit.h"
#include "os/clock.h"
#include "os/fs.h"
#include "os/procfs.h"
#include "pgquorum/base/file_head.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum {
    BUSY_MS = 2, /* between two inspections while the work is ahead of the rate, which keeps its bursts short */
    USUAL_MS = 20,
    IDLE_MS = 100,        /* while no bytes move; the heartbeat would take more reading of /proc for progress */
    PAUSE_MAX_MS = 10000, /* well below the time limits of pgBackRest's connections */
    PIPE_BYTES = 1 << 20, /* the default of fs.pipe-max-size */
    PROCESSES_MAX = 256,
    EXIT_NO_ROOM = 3
};

struct watch {
    pid_t job;
    enum watched_bytes counted;
    int pids[PROCESSES_MAX]; /* the job's descendants, with this process */
    unsigned nr;
    sigset_t ending; /* blocked, so that this process never ends while it has stopped the others */
};

/* The counters of a process include those of the children that it has reaped. */
static uint64_t bytes_of(const struct watch *w, int pid)
{
    char path[64], text[512];

    snprintf(path, sizeof(path), "/proc/%d/io", pid);
    (void)file_head(path, text, sizeof(text));
    if (w->counted == WATCH_READS)
        return number_after(text, "rchar:", 10);
    return number_after(text, "\nread_bytes:", 10) + number_after(text, "\nwrite_bytes:", 10);
}

/* Lists the descendants anew, and returns their bytes and the job's. Parents are read first, so a child that is reaped
 * meanwhile is missed until the next call, and never counts twice. */
static uint64_t inspect(struct watch *w)
{
    uint64_t bytes = bytes_of(w, w->job);

    w->nr = procfs_descendants(w->job, w->pids, PROCESSES_MAX);
    for (unsigned i = 0; i < w->nr; i++) {
        if (w->pids[i] != getpid())
            bytes += bytes_of(w, w->pids[i]);
    }
    return bytes;
}

static void signal_descendants(const struct watch *w, int signo)
{
    for (unsigned i = 0; i < w->nr; i++) {
        if (w->pids[i] != getpid())
            kill(w->pids[i], signo);
    }
}

/* Calls `act` with a descriptor of each file of this type, such as S_IFREG, that a descendant has open. */
static void each_open_file(const struct watch *w, mode_t type, void (*act)(int fd))
{
    for (unsigned i = 0; i < w->nr; i++) {
        char directory[64];
        dir_auto *list = NULL;

        if (w->pids[i] == getpid())
            continue;
        snprintf(directory, sizeof(directory), "/proc/%d/fd", w->pids[i]);
        list = opendir(directory);
        for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
            struct stat st;
            bool wanted = fstatat(dirfd(list), name, &st, 0) == 0 && (st.st_mode & S_IFMT) == type;
            fd_auto fd = wanted ? openat(dirfd(list), name, O_RDONLY | O_NONBLOCK | O_CLOEXEC) : -1;

            if (fd >= 0)
                act(fd);
        }
    }
}

/* Otherwise a process's fsync() would write up to a gigabyte at once, and the live server's commits would wait behind
 * that. */
static void start_writeback(int fd)
{
    (void)sync_file_range(fd, 0, 0, SYNC_FILE_RANGE_WRITE);
}

/* SIGSTOP cuts a write short only if the pipe is full. pgBackRest then leaves the rest out, and its processes wait for
 * each other for half an hour. Their largest message, the list of a bundle's files, fits into the enlarged pipe. */
static void enlarge_pipe(int fd)
{
    (void)fcntl(fd, F_SETPIPE_SZ, PIPE_BYTES);
}

/* Returns false if the watch is to end. */
static bool rest(const struct watch *w, uint64_t ms)
{
    struct timespec time = {.tv_sec = (time_t)(ms / 1000), .tv_nsec = (long)(ms % 1000) * 1000000};

    return sigtimedwait(&w->ending, NULL, &time) < 0 && getppid() == w->job;
}

static bool pause_work(const struct watch *w, uint64_t ms)
{
    uint64_t end_ms = monotonic_ms() + MIN(ms, PAUSE_MAX_MS), now_ms;
    bool goes_on;

    kill(w->job, SIGSTOP);
    each_open_file(w, S_IFIFO, enlarge_pipe);
    signal_descendants(w, SIGSTOP);
    each_open_file(w, S_IFREG, start_writeback);
    now_ms = monotonic_ms();
    goes_on = rest(w, end_ms > now_ms ? end_ms - now_ms : 0);
    signal_descendants(w, SIGCONT);
    kill(w->job, SIGCONT);
    return goes_on;
}

/* Returns the exit status. SIGINT ends pgBackRest and PostgreSQL's programs in order. */
static int watch(struct watch *w, struct copy *c, uint64_t rate)
{
    struct rate_limit limit = {rate, (double)monotonic_ms()};
    uint64_t paid = inspect(w), rest_ms = USUAL_MS;
    int status = 0;

    while (rest(w, rest_ms)) {
        uint64_t seen = inspect(w), bytes = MAX(seen, paid);
        uint64_t pause_ms = rate_limit_pause_ms(&limit, bytes - paid, monotonic_ms());

        if (pause_ms > 0)
            rest_ms = BUSY_MS;
        else
            rest_ms = bytes > paid ? USUAL_MS : IDLE_MS;
        paid = bytes;
        copy_make_room(c, 0);
        if (status != 0 || (c->beside && access(c->data_dir, F_OK) == 0 && !copy_has_room(c, 0))) {
            status = EXIT_NO_ROOM;
            signal_descendants(w, SIGINT);
        } else if (pause_ms >= USUAL_MS && !pause_work(w, pause_ms)) {
            break;
        }
    }
    return status;
}

pid_t copy_watch_start(struct copy *c, uint64_t rate, enum watched_bytes counted)
{
    struct watch w = {.job = getpid(), .counted = counted};
    sigset_t before;
    pid_t pid;

    sigemptyset(&w.ending);
    sigaddset(&w.ending, SIGTERM);
    sigprocmask(SIG_BLOCK, &w.ending, &before);
    pid = fork();
    if (pid == 0) {
        prctl(PR_SET_PDEATHSIG, SIGTERM);
        _exit(watch(&w, c, rate));
    }
    if (pid < 0)
        copy_fail(c, "cannot start a process: %s", strerror(errno));
    sigprocmask(SIG_SETMASK, &before, NULL);
    return pid;
}

bool copy_watch_stop(struct copy *c, pid_t watcher)
{
    int status = 0;

    assert(watcher > 0);
    kill(watcher, SIGTERM);
    (void)waitpid(watcher, &status, 0);
    if (!WIFEXITED(status) || WEXITSTATUS(status) != EXIT_NO_ROOM)
        return true;
    return copy_fail_at_reserve(c);
}
