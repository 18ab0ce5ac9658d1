#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Preloaded into pgquorum by kill_points.py: ends the process at the n-th edge of a durable step on its Raft directory.
 * Each sync and each rename there has two edges: before it nothing of the step counts, after it all does, and nobody has
 * heard of it. What a process does between two edges leaves the same disk as if it had died at the first one.
 * KILL_POINT names the file with n; without that file nothing happens. */

static void edge(int fd)
{
    const char *path = getenv("KILL_POINT");
    char link[64], target[4096] = "", text[16] = "";
    int saved = errno, file;
    long n;

    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (path == NULL || readlink(link, target, sizeof target - 1) < 0 || strstr(target, "/raft") == NULL)
        goto out;
    file = open(path, O_RDWR | O_CLOEXEC);
    if (file < 0)
        goto out;
    n = pread(file, text, sizeof text - 1, 0) > 0 ? atol(text) : 0;
    if (n == 1) {
        unlink(path); /* the next life is spared */
        kill(getpid(), SIGKILL);
    }
    snprintf(text, sizeof text, "%-8ld", n - 1);
    if (pwrite(file, text, strlen(text), 0) < 0)
        abort();
    close(file);
out:
    errno = saved;
}

int fdatasync(int fd)
{
    int rv;

    edge(fd);
    rv = (int)syscall(SYS_fdatasync, fd);
    edge(fd);
    return rv;
}

int fsync(int fd)
{
    int rv;

    edge(fd);
    rv = (int)syscall(SYS_fsync, fd);
    edge(fd);
    return rv;
}

int renameat(int from_fd, const char *from, int to_fd, const char *to)
{
    int rv;

    edge(to_fd);
    rv = (int)syscall(SYS_renameat2, from_fd, from, to_fd, to, 0);
    edge(to_fd);
    return rv;
}
