#include "starts.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgdata/conf/module_files.h"

#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

enum { READ_EVERY_MS = 1000 };

struct read_task {
    struct job job;
    char data_dir[PG_PATH_LEN];
    bool was_starting;
    uint64_t time_ns;
};

/* PostgreSQL does not sync the file. A power cut could bring back an earlier time than the one that we record. */
uint64_t start_time_read(const char *data_dir)
{
    char path[PG_PATH_LEN];
    fd_auto fd = open(path_join(path, data_dir, "postmaster.opts"), O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    struct stat st;

    if (fd < 0 || fstat(fd, &st) != 0)
        return 0;
    (void)fsync(fd);
    return (uint64_t)st.st_mtim.tv_sec * 1000000000 + (uint64_t)st.st_mtim.tv_nsec;
}

static bool is_known(const struct pg_starts *starts, uint64_t time_ns)
{
    return time_ns == (starts->own_ns != 0 ? starts->own_ns : starts->other_ns);
}

void starts_found(struct pg *pg, uint64_t time_ns)
{
    struct pg_starts *starts = &pg->facts.starts;

    if (pg->start_watch.own_unread && !is_known(starts, time_ns)) {
        starts->own_ns = time_ns;
    } else if (!is_known(starts, time_ns)) {
        starts->own_ns = 0;
        starts->other_ns = time_ns;
    }
    pg->start_watch.own_unread = false;
    pg_changed(pg);
}

void starts_own(struct pg *pg)
{
    pg->start_watch.own_unread = true;
    pg->start_watch.due_ms = pg_now_ms(pg) + READ_EVERY_MS;
}

static void read_run(struct job *job)
{
    struct read_task *task = (struct read_task *)(void *)job;

    task->time_ns = start_time_read(task->data_dir);
    module_forget_arguments(task->data_dir);
}

/* A server that is still starting may not have written the file yet. */
static void read_done(struct pg *pg, struct job *job)
{
    const struct read_task *task = (const struct read_task *)(void *)job;

    pg->start_watch.reading = false;
    pg->start_watch.due_ms = pg_now_ms(pg) + READ_EVERY_MS;
    if (task->was_starting && is_known(&pg->facts.starts, task->time_ns))
        starts_check(pg);
    else if (pg->start_watch.own_unread)
        starts_found(pg, task->time_ns);
}

/* A recovery can take long, and a power cut meanwhile would make our start look like another's. */
void starts_check(struct pg *pg)
{
    struct start_watch *watch = &pg->start_watch;
    bool starting = pg->facts.run == PG_RUN_STARTING;
    struct read_task *task;

    if (!watch->own_unread || watch->reading || pg->closing || (starting && pg_now_ms(pg) < watch->due_ms))
        return;
    task = job_new(sizeof(*task), read_run);
    if (task == NULL)
        return;
    task->was_starting = starting;
    snprintf(task->data_dir, sizeof(task->data_dir), "%s", pg->data_dir);
    watch->reading = job_submit(pg, &task->job, read_done) == 0;
}
