/* The marker names the agent and the postmaster, and the filter heeds it only while both run. So no crash leaves a
 * standby without its archive, and the file need not be synced. */

#include "segment_skip.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgquorum/base/log.h"
#include "pgquorum/pgdata/timeline_archive.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

struct marker_task {
    struct job job;
    char path[PG_PATH_LEN];
    int postmaster; /* 0: remove it */
};

/* A marker that cannot be written only makes a failover slower, so that is no error. */
static void marker_run(struct job *job)
{
    const struct marker_task *marker = (const struct marker_task *)(void *)job;
    fd_auto fd = -1;

    if (unlink(marker->path) != 0 && errno != ENOENT) {
        file_failed(job, "remove", marker->path);
        return;
    }
    if (marker->postmaster != 0)
        fd = open(marker->path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd >= 0)
        (void)dprintf(fd, "%d %d\n", (int)getpid(), marker->postmaster);
}

static void marker_done(struct pg *pg, struct job *job)
{
    if (job->err != 0 && !pg->closing)
        log_warning(pg->cfg.log, "this standby cannot restore WAL from the archive: %s", job->errmsg);
}

void segment_skip_want(struct pg *pg, bool on)
{
    struct segment_skip *skip = &pg->segment_skip;
    struct marker_task marker = {.job = {.run = marker_run, .in_turn = true}, .postmaster = on ? pg->process.pid : 0};

    if (pg->closing || pg->config->raft.data_dir == NULL || (skip->known && skip->postmaster == marker.postmaster))
        return;
    path_join(marker.path, pg->config->raft.data_dir, SKIP_SEGMENTS_FILE);
    skip->postmaster = marker.postmaster;
    skip->known = job_submit(pg, JOB_COPY(marker), marker_done) == 0;
}
