#include "clone_result.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "os/group_access.h"
#include "pgquorum/base/file_head.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

struct result_task {
    struct job job;
    char data_dir[PG_PATH_LEN];
    struct wal_link wal;
    struct clone_result result;
};

static void submit(struct pg *pg, const struct wal_link *wal, void (*run)(struct job *job), op_next after)
{
    struct result_task work = {.job.run = run, .wal = *wal};

    snprintf(work.data_dir, sizeof(work.data_dir), "%s", pg->data_dir);
    op_job(pg, JOB_COPY(work), after);
}

static void inspect_run(struct job *job)
{
    struct result_task *work = (struct result_task *)(void *)job;
    char control[PATH_MAX];
    struct statx st;

    snprintf(control, sizeof(control), "%s/global/pg_control", work->data_dir);
    work->result.has_cluster = access(control, F_OK) == 0;
    (void)file_read_at(control, 0, &work->result.system_id, sizeof(work->result.system_id)); /* its first field */
    work->result.has_hba = has_file(work->data_dir, "pg_hba.conf");
    work->result.major = data_major(work->data_dir);
    work->result.empty = directory_empty(work->data_dir) > 0;
    work->result.removable = statx(AT_FDCWD, work->data_dir, AT_SYMLINK_NOFOLLOW, STATX_TYPE, &st) == 0 &&
                             S_ISDIR(st.stx_mode) && (st.stx_attributes & STATX_ATTR_MOUNT_ROOT) == 0;
}

void seq_clone_inspect(struct pg *pg, op_next after)
{
    submit(pg, &(struct wal_link){0}, inspect_run, after);
}

struct clone_result clone_inspected(const struct pg *pg)
{
    return ((const struct result_task *)(void *)pg->op.done_job)->result;
}

static void adjust_run(struct job *job)
{
    const struct result_task *work = (const struct result_task *)(void *)job;

    if (wal_link_restore(job, &work->wal, work->data_dir) == 0 && group_access_inherit(work->data_dir) != 0)
        file_failed(job, "allow group access to", work->data_dir);
}

void seq_clone_adjust(struct pg *pg, const struct wal_link *wal, op_next after)
{
    submit(pg, wal, adjust_run, after);
}
