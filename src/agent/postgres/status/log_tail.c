/* Reads the end of PostgreSQL's log, in the thread pool. */

#include "log_tail.h"

#include "agent/postgres/pg.h"
#include "os/job.h"
#include "pgquorum/agent/support.h"
#include "pgquorum/base/file_head.h"

#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

/* A server that the agent has started writes into a pipe, which ends in the agent's standard error. */
static int open_stderr(struct log_task *log)
{
    char path[64];
    int fd;

    snprintf(path, sizeof(path), "/proc/%d/fd/2", log->postmaster);
    fd = open_regular(path);
    log->of_postmaster = fd >= 0;
    return fd >= 0 ? fd : open_regular("/proc/self/fd/2");
}

static void log_task_run(struct job *job)
{
    struct log_task *log = (struct log_task *)(void *)job;
    fd_auto fd = open_collector_file(log->data_dir);
    struct stat file;

    if (fd < 0 && log->postmaster != 0)
        fd = open_stderr(log);
    if (fd >= 0 && fstat(fd, &file) == 0) {
        bool appended = file.st_ino == log->from.inode && file.st_size >= log->from.size;
        off_t from = appended ? log->from.size : 0;
        ssize_t len;

        log->torn = file.st_size - from > TAIL_BYTES;
        if (log->torn)
            from = file.st_size - TAIL_BYTES;
        len = pread(fd, log->text, (size_t)(file.st_size - from), from);
        for (ssize_t i = 0; i < len; i++) {
            if (log->text[i] == '\0') /* left by a power cut */
                log->text[i] = '\n';
        }
        log->end = (struct log_position){.inode = file.st_ino, .size = file.st_size};
    }
}

struct job *log_task_new(const struct pg *pg, const struct log_position *from, bool or_stderr)
{
    struct log_task *task = job_new(sizeof(*task), log_task_run);

    if (task == NULL)
        return NULL;
    snprintf(task->data_dir, sizeof(task->data_dir), "%s", pg->data_dir);
    task->postmaster = or_stderr ? pg->process.pid : 0;
    task->from = *from;
    return &task->job;
}
