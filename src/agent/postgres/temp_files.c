#include "temp_files.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/procfs.h"
#include "pgquorum/agent/policy/temp_files.h"

#include <fts.h>
#include <glob.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { PROCESSES_MAX = 1024, GROWS_S = 10, POLL_MS = 20 };

struct cancel_task {
    struct job job;
    char data_dir[PG_PATH_LEN];
    int postmaster;
    struct volume disk;
    uint32_t wal_segment_size;
    temp_files_done *done;
    struct temp_use canceled;
};

/* ---- in the thread pool ---- */

struct uses {
    int pids[PROCESSES_MAX];
    struct temp_use of[PROCESSES_MAX];
    unsigned nr;
};

static void add_file(struct uses *uses, int postmaster, int pid, const struct stat *file)
{
    unsigned i = 0;

    while (i < uses->nr && uses->pids[i] != pid)
        i++;
    if (i == PROCESSES_MAX)
        return;
    if (i == uses->nr) {
        uses->pids[uses->nr++] = pid;
        uses->of[i] = (struct temp_use){.session = procfs_running_session(postmaster, pid)};
    }
    if (uses->of[i].session == 0)
        return;
    uses->of[i].bytes += (uint64_t)file->st_blocks * S_BLKSIZE;
    uses->of[i].grows = uses->of[i].grows || file->st_mtime + GROWS_S >= time(NULL);
}

/* Each entry of such a directory has its process's PID in its name. It is a file, or a directory that parallel workers
 * share. */
static void add_directories(struct uses *uses, const struct cancel_task *task, char *const *paths)
{
    FTS *walk = fts_open(paths, FTS_LOGICAL | FTS_NOCHDIR, NULL);

    if (walk == NULL)
        return;
    for (const FTSENT *file = fts_read(walk); file != NULL; file = fts_read(walk)) {
        const FTSENT *entry = file->fts_level > 1 ? file->fts_parent : file;
        int pid;

        if (file->fts_info == FTS_F && file->fts_statp->st_dev == task->disk.device &&
            sscanf(entry->fts_name, "pgsql_tmp%d", &pid) == 1)
            add_file(uses, task->postmaster, pid, file->fts_statp);
    }
    fts_close(walk);
}

/* A file system may show the space only when a whole file is gone, which takes a while on a busy host. */
static void await_end(int postmaster, int session)
{
    for (int ms = 0; ms < TEMP_FILES_REMOVAL_MS && procfs_running_session(postmaster, session) != 0; ms += POLL_MS)
        usleep(POLL_MS * 1000);
}

static void cancel_run(struct job *job)
{
    struct cancel_task *task = (struct cancel_task *)(void *)job;
    char pattern[PG_PATH_LEN + 64];
    struct uses uses = {.nr = 0};
    glob_t directories = {0};

    snprintf(pattern, sizeof(pattern), "%s/{base,pg_tblspc/*/*}/pgsql_tmp", task->data_dir);
    if (glob(pattern, GLOB_BRACE, NULL, &directories) == 0)
        add_directories(&uses, task, directories.gl_pathv);
    globfree(&directories);
    task->canceled = temp_files_victim(uses.of, uses.nr, &task->disk, task->wal_segment_size);
    if (process_signal_child(task->postmaster, task->canceled.session, SIGINT))
        await_end(task->postmaster, task->canceled.session);
    else
        task->canceled.session = 0;
}

/* ---- on the loop ---- */

static void cancel_done(struct pg *pg, struct job *job)
{
    const struct cancel_task *task = (const struct cancel_task *)(void *)job;

    if (task->canceled.session != 0) {
        log_warning(pg->cfg.log,
                    "canceled the statement of process %d, because its %" PRIu64 " MB of temporary files "
                    "have filled the disk; temp_file_limit would stop such a statement earlier",
                    task->canceled.session, task->canceled.bytes >> 20);
    }
    task->done(pg, task->canceled.session != 0);
}

bool temp_files_cancel(struct pg *pg, const struct volume *disk, temp_files_done *done)
{
    struct cancel_task task = {.job.run = cancel_run,
                               .postmaster = pg->process.pid,
                               .disk = *disk,
                               .wal_segment_size = pg->control.control.wal_segment_size,
                               .done = done};

    if (pg->facts.run != PG_RUN_UP || pg->paused)
        return false;
    snprintf(task.data_dir, sizeof(task.data_dir), "%s", pg->data_dir);
    return job_submit(pg, JOB_COPY(task), cancel_done) == 0;
}
