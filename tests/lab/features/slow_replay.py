"""A standby whose startup process reads about 1.3 MB a second. Needs PostgreSQL 13, which reads WAL with pread().

It is paced by the clock, inside the process. A tracer's delays would grow with the machine's load."""

import contextlib
from pathlib import Path

from lab.processes import preload, wait_for

SOURCE = r"""
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static void pace(size_t bytes)
{
    static double due;
    struct timespec clock;
    double now;

    clock_gettime(CLOCK_MONOTONIC, &clock);
    now = clock.tv_sec + clock.tv_nsec / 1e9;
    if (due < now - 0.2)
        due = now - 0.2;
    due += bytes / 1.3e6;
    if (due > now)
        usleep((due - now) * 1e6);
}

/* The file turns the pacing on, and its size tells the lab that it works. */
ssize_t pread(int fd, void *buffer, size_t bytes, off_t offset)
{
    int saved = errno;

    if (strstr(program_invocation_name, " startup") != NULL && truncate(getenv("SLOW_REPLAY"), 1) == 0)
        pace(bytes);
    errno = saved;
    return syscall(SYS_pread64, fd, buffer, bytes, offset);
}
"""


def variables(host):
    """For its agent, which passes them on."""
    return {**preload(host.cluster.directory, f"{host}-replay", SOURCE), "SLOW_REPLAY": f"{host.directory}.slow"}


@contextlib.contextmanager
def slowed(host):
    """The primary must be writing."""
    switch = Path(host.environ["SLOW_REPLAY"])
    switch.touch()
    try:
        host.cluster.give(switch)
        wait_for(lambda: switch.stat().st_size, f"the replay of {host} to slow down", 10)
        yield
    finally:
        switch.unlink()
