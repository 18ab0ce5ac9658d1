/* The storage prober. On a primary: do the data directory and pg_wal (which may be another disk) still
 * take a write and a sync, and does WAL that was inserted get flushed? A hanging disk blocks one thread of
 * the pool and nothing else; that it hangs shows in the time of the last success. On every node: is the room
 * that services/health/host.c has measured enough? */

#include "probe.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/temp_files.h"
#include "os/group_access.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    PROBE_MS = 2000, /* each wakes a thread and the disk, on an idle primary too */
    RELIEF_MS = 500, /* from the end of a statement that was canceled for its temporary files */
    STANDBY_MS = 10000, /* a standby only checks that the agent can open files */
    PROBE_LATE_MS = 1500,
    /* Less than this may wait in the buffers for ever: the WAL writer flushes whole pages only,
     * unless a commit asks for more (XLogBackgroundFlush). */
    WAL_WAITS = 2 * 8192,
};

struct probe_job {
    struct job job;
    char data_dir[PG_PATH_LEN];
    bool write;
    int shortage; /* errno */
    uint64_t stamp;
};

static int probe_write(struct job *job, const char *path, uint64_t stamp)
{
    fd_auto fd = group_access_open(path, O_WRONLY);

    if (fd < 0 && errno_is_shortage(errno))
        return 0; /* no verdict on the disk */
    if (fd < 0 || pwrite(fd, &stamp, sizeof(stamp), 0) != (ssize_t)sizeof(stamp) || fdatasync(fd) != 0)
        job_error(job, errno == ENOSPC ? ERR_NOSPACE : ERR_IO, "%s: %s", path, strerror(errno));
    return job->err;
}

static void probe_run(struct job *job)
{
    struct probe_job *probe = (struct probe_job *)(void *)job;
    char wal_dir[PG_PATH_LEN], path[PG_PATH_LEN];
    struct stat data, wal;
    int fd = open("/", O_PATH | O_CLOEXEC);

    if (fd >= 0)
        close(fd);
    else if (errno_is_shortage(errno))
        probe->shortage = errno;
    path_join(wal_dir, probe->data_dir, "pg_wal");
    if (!probe->write || probe_write(job, path_join(path, probe->data_dir, "pgquorum.probe"), probe->stamp) != 0)
        return;
    if (stat(probe->data_dir, &data) == 0 && stat(wal_dir, &wal) == 0 && data.st_dev != wal.st_dev)
        probe_write(job, path_join(path, wal_dir, "pgquorum.probe"), probe->stamp);
}

static void judge(struct pg *pg, const char *why)
{
    struct probe *probe = &pg->probe;
    uint64_t now_ms = pg_now_ms(pg);
    bool late = probe->running && now_ms - probe->began_ms > PROBE_LATE_MS;
    bool wal_late = probe->wal_stuck && now_ms - probe->wal_ms > PROBE_LATE_MS;
    bool ok = !probe->failed && !late && !wal_late;

    if (!probe->wanted)
        return;
    pg->facts.storage_ms = probe->disk_ms;
    if (wal_late && probe->wal_ms < probe->disk_ms)
        pg->facts.storage_ms = probe->wal_ms;
    if (pg->facts.storage_ok == ok)
        return;
    pg->facts.storage_ok = ok;
    if (ok)
        log_info(pg->cfg.log, "the storage of the data directory answers again");
    else
        log_error(pg->cfg.log, "the storage of the data directory fails: %s",
                  probe->failed ? why
                  : late        ? "a write does not complete"
                                : "WAL is inserted and not flushed");
    pg_changed(pg);
}

/* Each state ends a little later than it begins, so that it is said once. */
static void judge_room(struct pg *pg)
{
    struct pg_facts *facts = &pg->facts;
    const struct volume *disk = &pg->probe.disk;
    uint64_t low = volume_low_bytes(disk->size);
    bool is_full = volume_is_full(disk, pg->control.control.wal_segment_size, facts->disk_full);
    bool is_low = is_full || disk->free < (facts->disk_low ? low + low / 4 : low);

    if (pg->closing || disk->size == 0 || (is_full == facts->disk_full && is_low == facts->disk_low))
        return;
    if (is_full && !facts->disk_full)
        log_error(pg->cfg.log,
                  "only %" PRIu64 " MB are left on the disk of PostgreSQL's data or WAL: writes will "
                  "soon fail; free some space or inodes",
                  disk->free >> 20);
    else if (is_low && !facts->disk_low)
        log_warning(pg->cfg.log,
                    "only %" PRIu64 " of %" PRIu64 " MB are left on the disk of PostgreSQL's data or WAL: "
                    "free some space before it is full",
                    disk->free >> 20, disk->size >> 20);
    else if (!is_low)
        log_info(pg->cfg.log, "the disk of PostgreSQL's data and WAL has space again");
    facts->disk_full = is_full;
    facts->disk_low = is_low;
    pg_changed(pg);
}

static void cancel_ended(struct pg *pg, bool canceled)
{
    struct probe *probe = &pg->probe;

    if (!canceled)
        judge_room(pg);
    else if (probe->full_ms > pg_now_ms(pg) + RELIEF_MS)
        probe->full_ms = pg_now_ms(pg) + RELIEF_MS;
}

/* A disk that has just filled counts as full only if canceling a statement cannot help, or has not. */
bool pg_volumes_measured(struct pg *pg, const struct volume volumes[VOLUMES])
{
    struct probe *probe = &pg->probe;

    probe->disk = *volume_with_least_room(volumes);
    if (pg->facts.disk_full || !volume_is_full(&probe->disk, pg->control.control.wal_segment_size, false))
        probe->full_ms = 0;
    else if (probe->full_ms == 0 && !pg->closing && temp_files_cancel(pg, &probe->disk, cancel_ended))
        probe->full_ms = pg_now_ms(pg) + TEMP_FILES_REMOVAL_MS + RELIEF_MS;
    if (pg_now_ms(pg) < probe->full_ms)
        return true;
    judge_room(pg);
    return false;
}

static void probe_done(struct pg *pg, struct job *job)
{
    const struct probe_job *done = (const struct probe_job *)(void *)job;
    struct probe *probe = &pg->probe;

    probe->running = false;
    if (pg->closing)
        return;
    if (done->shortage != 0 && !pg->facts.agent_shortage)
        log_error(pg->cfg.log, "the agent cannot open files (%s): PostgreSQL is left running, but the agent cannot manage "
                               "it fully; raise LimitNOFILE or fs.file-max", strerror(done->shortage));
    pg->facts.agent_shortage = done->shortage != 0;
    if (!done->write)
        return;
    probe->failed = job->err != 0;
    if (!probe->failed)
        probe->disk_ms = pg_now_ms(pg);
    judge(pg, job->errmsg);
}

/* Unflushed WAL alone proves nothing: without a synchronous commit it stays in the buffers until the WAL writer wakes, which
 * may take 25 times wal_writer_delay. */
void probe_wal(struct pg *pg)
{
    struct probe *probe = &pg->probe;
    uint64_t flush_lsn = pg->facts.flush_lsn, insert_lsn = monitor_lsn(pg, COL_INSERT);
    uint64_t blocked_lsn = monitor_lsn(pg, COL_WAL_BLOCKED); /* the write position if a process waits for WAL I/O */

    probe->wal_pending = insert_lsn > flush_lsn + WAL_WAITS && flush_lsn == probe->wal_flush;
    probe->wal_stuck = probe->wal_pending && blocked_lsn != 0 && blocked_lsn == probe->wal_blocked;
    probe->wal_flush = flush_lsn;
    probe->wal_blocked = blocked_lsn;
    if (!probe->wal_stuck)
        probe->wal_ms = pg_now_ms(pg);
}

static void timer_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;
    struct probe *probe = &pg->probe;
    struct probe_job job = {.job.run = probe_run, .write = probe->wanted};

    /* Whether WAL gets stuck is known only while the server answers: silence of its own is not
     * judged. */
    if (pg->facts.run != PG_RUN_UP || pg->facts.recovery || pg->facts.query_failing)
        probe->wal_stuck = false;
    else if (probe->wal_pending)
        monitor_refresh(pg); /* the verdict must not wait for loop_wait */
    judge(pg, "");
    if (probe->running || pg->facts.data != PG_DATA_USED)
        return;
    snprintf(job.data_dir, sizeof(job.data_dir), "%s", pg->data_dir);
    job.stamp = probe->began_ms = pg_now_ms(pg);
    probe->running = job_submit(pg, JOB_COPY(job), probe_done) == 0;
}

void probe_want(void *ctx, bool on)
{
    struct pg *pg = ctx;
    struct probe *probe = &pg->probe;

    if (probe->wanted == on || pg->closing)
        return;
    probe->wanted = on;
    if (on) {
        probe->failed = probe->wal_stuck = false;
        probe->disk_ms = pg->facts.storage_ms = pg_now_ms(pg);
        uv_timer_start(&probe->timer, timer_cb, 0, PROBE_MS);
    } else {
        uv_timer_start(&probe->timer, timer_cb, STANDBY_MS, STANDBY_MS);
        if (!pg->facts.storage_ok) {
            pg->facts.storage_ok = true;
            pg_changed(pg);
        }
    }
}

void probe_start(struct pg *pg)
{
    pg->facts.storage_ok = true;
    uv_timer_start(&pg->probe.timer, timer_cb, PROBE_MS, STANDBY_MS);
}
