/* Role and WAL position of a running server whose status query fails, from pg_control, pg_wal and /proc.
 *
 * A standby may be complete and yet give no answer: it has no free connection, or cannot enable hot standby because a
 * transaction with more than 64 subtransactions was open at its checkpoint. It takes part in an election with this
 * position, and a signal promotes it. Nothing is written to its WAL before that.
 *
 * One inspection runs pg_controldata (timer_cb), parses its output (control_cb), reads pg_wal and /proc in the thread
 * pool (inspect_run), and publishes the result (inspect_done).
 *
 * The same reading finds the position of a server that stays stopped. */

#include "file_status.h"

#include "agent/postgres/background.h"
#include "agent/postgres/conf/settings.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/process.h"
#include "agent/postgres/slots/unverified.h"
#include "agent/postgres/status/control.h"
#include "agent/postgres/status/monitor.h"
#include "agent/postgres/status/startup.h"
#include "agent/postgres/wal/wal_scan.h"
#include "os/child.h"
#include "os/fs.h"
#include "os/procfs.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/log.h"
#include "pgquorum/pgdata/pgparse.h"

#include <assert.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>

enum {
    POLL_MS = 500,
    FAST_POLL_MS = 50,
    CONTROL_MS = 5000,
    STOPPED_MS = 2000, /* in a failover or restart, the next operation comes sooner */
    SCAN_BYTES = 256 << 20,
};

struct inspect_task {
    struct job job;
    char data_dir[PG_PATH_LEN];
    int postmaster;
    struct controldata control;
    struct wal_position end;
    enum wal_end_result scan; /* WAL_END_FOUND: a standby or stopped server whose WAL ends at `end` */
    bool primary, incomplete;
    struct procfs_sample receiver;
    struct slot_copies copies;
    uint32_t copies_timeline;
    uint64_t commit_us; /* of a stopped server: its last one */
};

static void timer_cb(uv_timer_t *timer);

static bool absent(const char *dir, const char *name)
{
    return !has_file(dir, name) && errno == ENOENT;
}

static bool runs(int pid)
{
    struct procfs_sample sample;

    procfs_sample(pid, &sample);
    return sample.state == 'R' || sample.state == 'S' || sample.state == 'D';
}

static struct wal_position control_end(const struct pg_control *control)
{
    struct wal_position position = {0};
    bool exact;

    control_position(control, &position.timeline, &position.lsn, &exact);
    return position;
}

static void inspect_run(struct job *job)
{
    struct inspect_task *inspect = (struct inspect_task *)(void *)job;
    const struct pg_control *control = &inspect->control.control;
    int startup = procfs_auxiliary(inspect->postmaster, "startup");
    char dir[PG_PATH_LEN + 16];

    if (!runs(inspect->postmaster))
        return;
    if (absent(inspect->data_dir, "standby.signal")) {
        inspect->primary = control->state == PG_CONTROL_IN_PRODUCTION && startup == 0;
        return;
    }
    /* After a base backup or pg_rewind the data is inconsistent until the end of the backup is replayed. */
    if (control->state != PG_CONTROL_IN_ARCHIVE_RECOVERY || inspect->control.in_backup || !runs(startup) ||
        !absent(inspect->data_dir, "backup_label"))
        return;
    inspect->copies_timeline = slot_copies_timeline(&inspect->copies);
    procfs_sample(procfs_auxiliary(inspect->postmaster, "walreceiver"), &inspect->receiver);
    snprintf(dir, sizeof(dir), "%s/pg_wal", inspect->data_dir);
    inspect->scan = wal_end_find_through(dir, control->wal_segment_size, inspect->control.wal_block_size, SCAN_BYTES,
                                         control_end(control), &inspect->end);
    if (inspect->scan == WAL_END_UNKNOWN) { /* the chain of records tells old bytes from new ones */
        inspect->end = (struct wal_position){.timeline = control->timeline, .lsn = control->checkpoint_lsn};
        inspect->scan = wal_end_find_through(dir, control->wal_segment_size, inspect->control.wal_block_size,
                                             UINT64_MAX, control_end(control), &inspect->end);
    }
    inspect->incomplete = inspect->scan == WAL_END_FOUND && (inspect->end.lsn < control->min_recovery_lsn ||
                                                             inspect->end.timeline < control->min_recovery_timeline);
    if (inspect->incomplete)
        inspect->scan = WAL_END_UNKNOWN;
}

/* Until a WAL receiver has run, SQL does not tell how much WAL a standby has, and it could not vote in a quorum.
 * This holds even with synchronous_mode off, because a recorded synchronous set counts until a primary ends it. */
static bool lacks_received_lsn(const struct pg *pg)
{
    bool votes = pg->facts.order == PG_ORDER_NONE && !pg->config->tags.nostream;
    bool alone = pg->upstream_known ? pg->upstream.name[0] == '\0' : !pg->monitor.has_conninfo; /* else adopted */

    return pg->facts.recovery && pg->facts.received_lsn == 0 && alone && (votes || pg->facts.order == PG_ORDER_DETACH);
}

/* Whether the files of a running server should be inspected, because SQL does not give its role or position. */
static bool wanted(const struct pg *pg)
{
    enum query_failure failure = pg->monitor.failure;
    const struct pg_facts *facts = &pg->facts;

    if (failure == QUERY_ANSWERED)
        return facts->run == PG_RUN_UP && lacks_received_lsn(pg);
    if (facts->run == PG_RUN_UP) /* a primary that hangs must not look healthy */
        return facts->recovery || failure != QUERY_TIMED_OUT;
    if (facts->run != PG_RUN_STARTING)
        return false;
    return failure == QUERY_NO_SLOT || (failure == QUERY_REFUSED && facts->standby_signal && startup_idle(pg));
}

static void publish(struct pg *pg, const struct inspect_task *inspect)
{
    const struct pg_control *control = &inspect->control.control;
    struct file_status *status = &pg->file_status;
    bool started = pg->facts.run == PG_RUN_STARTING;
    struct file_reading reading = {.primary = inspect->primary,
                                   .end = inspect->end,
                                   .replayed_lsn = control_end(control).lsn,
                                   .receiver_runs = inspect->receiver.pid != 0,
                                   .receiver_streams = strstr(inspect->receiver.title, " streaming ") != NULL};

    if (!inspect->primary) {
        assert(!inspect->control.in_backup && inspect->end.lsn >= control->min_recovery_lsn);
        pg->facts.copies_timeline = inspect->copies_timeline;
    }
    status->closed = !inspect->primary && pg->monitor.failure == QUERY_REFUSED;
    if (status->closed && pg->facts.run != PG_RUN_UP) {
        log_warning(pg->cfg.log, "the standby accepts no connections, probably because a transaction with more than 64 "
                                 "subtransactions was open at its last checkpoint; it can still be promoted");
    }
    monitor_files_read(pg, &reading);
    control_set_checkpoint(pg, control->timeline, control->redo_lsn);
    pg->facts.files_ms = status->began_ms;
    pg_run_move(pg, PG_RUN_UP);
    if (started)
        settings_apply(pg);
    history_check(pg);
    pg_changed(pg);
}

static void schedule(struct pg *pg)
{
    struct file_status *status = &pg->file_status;
    bool soon = status->again || pg->facts.order == PG_ORDER_PROMOTE;
    uint64_t due_ms = status->began_ms + (soon ? FAST_POLL_MS : POLL_MS);
    uint64_t now_ms = pg_now_ms(pg);

    if (!pg->closing && !status->busy && wanted(pg))
        uv_timer_start(&status->timer, timer_cb, due_ms > now_ms ? due_ms - now_ms : 0, 0);
}

static void finish(struct pg *pg)
{
    pg->file_status.busy = false;
    schedule(pg);
}

/* Whether the running inspection still counts: the postmaster is the same, and SQL has given no newer answer. */
static bool current(const struct pg *pg)
{
    return !pg->closing && pg->file_status.postmaster == pg->process.pid && wanted(pg) &&
           (pg->monitor.failure == QUERY_ANSWERED || pg->facts.query_ms < pg->file_status.began_ms);
}

static void inspect_done(struct pg *pg, struct job *job)
{
    const struct inspect_task *inspect = (const struct inspect_task *)(void *)job;
    struct file_status *status = &pg->file_status;

    if (job->err == 0 && current(pg)) {
        status->end = inspect->end;
        if (inspect->incomplete && log_changed(&pg->monitor.said, pg_now_ms(pg), 0, "incomplete")) {
            log_info(pg->cfg.log, "the standby's WAL ends before its minimum recovery point: it cannot accept "
                                  "connections or be promoted until it receives more");
        }
        status->again = status->again || inspect->scan == WAL_END_MORE;
        if (pg->monitor.failure == QUERY_ANSWERED) {
            status->local_end_lsn = inspect->scan == WAL_END_FOUND ? inspect->end.lsn : 0;
            monitor_refresh(pg);
        } else if (inspect->scan == WAL_END_FOUND || (inspect->primary && pg->monitor.failure != QUERY_REFUSED)) {
            publish(pg, inspect);
        }
    }
    finish(pg);
}

/* The latest record boundary known to be on the server's path. */
static struct wal_position scan_start(const struct pg *pg, const struct pg_control *control)
{
    struct wal_position start = control_end(control);
    const struct wal_position *last = &pg->file_status.end;

    if (pg->facts.query_ms == 0) /* not known to be consistent: the WAL may end before the minimum recovery point */
        start = (struct wal_position){.timeline = control->timeline, .lsn = control->checkpoint_lsn};
    else if (pg->facts.run == PG_RUN_UP && pg->facts.timeline == start.timeline && pg->facts.replayed_lsn > start.lsn)
        start.lsn = pg->facts.replayed_lsn;
    return last->timeline >= start.timeline && last->lsn >= start.lsn ? *last : start;
}

static void control_cb(void *ctx, const struct child_result *result)
{
    struct pg *pg = ctx;
    struct inspect_task inspect = {.job.run = inspect_run, .postmaster = pg->process.pid, .scan = WAL_END_UNKNOWN};

    pg->file_status.control = NULL;
    /* pg_controldata warns, and still succeeds, when it has read the file in the middle of a write. */
    if (!current(pg) || result->err != 0 || strstr(result->output, "CRC") != NULL ||
        strstr(result->errors, "CRC") != NULL || controldata_parse(result->output, &inspect.control, NULL) != 0) {
        finish(pg);
        return;
    }
    memcpy(inspect.data_dir, pg->data_dir, sizeof(inspect.data_dir));
    slot_copies_init(&inspect.copies, pg);
    inspect.end = scan_start(pg, &inspect.control.control);
    if (job_submit(pg, JOB_COPY(inspect), inspect_done) != 0)
        finish(pg);
}

static void timer_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;
    struct file_status *status = &pg->file_status;
    char program[PG_PATH_LEN], errmsg[ERRMSG_LEN];
    const char *argv[] = {pg_bin(pg, "pg_controldata", program), pg->data_dir, NULL};
    struct child_options options = {.argv = argv, .c_locale = true, .timeout_ms = CONTROL_MS};

    if (!wanted(pg))
        return;
    status->busy = true;
    status->again = false;
    status->postmaster = pg->process.pid;
    status->began_ms = pg_now_ms(pg);
    if (child_start(pg->loop, &pg->open_handles, &options, control_cb, pg, &status->control, errmsg) != 0)
        finish(pg);
}

void file_status_query_ended(struct pg *pg)
{
    struct file_status *status = &pg->file_status;
    bool failing = pg->monitor.failure != QUERY_ANSWERED;

    /* One failure is normal at a crash or promotion, and starting a program then would delay the failover. */
    if (failing && !status->failing && !status->busy)
        status->began_ms = pg_now_ms(pg);
    status->failing = failing;
    status->closed = status->closed && failing;
    schedule(pg);
}

void file_status_refresh(struct pg *pg)
{
    pg->file_status.again = true;
    schedule(pg);
}

void file_status_server_started(struct pg *pg)
{
    pg->facts.files_ms = pg->file_status.local_end_lsn = 0;
    pg->file_status.end = (struct wal_position){0};
    file_status_query_ended(pg);
}

/* ---- a server that stays stopped: pg_control can be minutes behind the WAL, by which `takeover` chooses ---- */

static void stopped_run(struct job *job)
{
    struct inspect_task *step = (struct inspect_task *)(void *)job;
    char dir[PG_PATH_LEN];
    struct wal_files files = {.dir = path_join(dir, step->data_dir, "pg_wal"),
                              .segment_size = step->control.control.wal_segment_size,
                              .block_size = step->control.wal_block_size};

    step->scan = wal_end_find(dir, files.segment_size, files.block_size, SCAN_BYTES, &step->end);
    files.timeline = step->end.timeline;
    if (step->scan == WAL_END_FOUND)
        step->commit_us = wal_last_commit_us(&files, step->end.lsn, SCAN_BYTES);
}

/* If a file cannot be read, the position before it is the best that is known. */
static void stopped_done(struct pg *pg, struct job *job)
{
    struct inspect_task step = *(struct inspect_task *)(void *)job;
    bool wanted_still = !pg->closing && pg->file_status.stopped_lsn != 0;

    step.job = (struct job){.run = stopped_run};
    pg->file_status.stopped_busy =
        wanted_still && step.scan == WAL_END_MORE && job_submit(pg, JOB_COPY(step), stopped_done) == 0;
    if (wanted_still && step.scan != WAL_END_MORE) {
        pg->facts.wal_end_timeline = step.end.timeline;
        pg->facts.wal_end_lsn = step.end.lsn;
        pg->facts.wal_end_commit_us = step.commit_us;
    }
    file_status_check_stopped(pg);
}

static void stopped_timer_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;
    struct inspect_task step = {.job.run = stopped_run, .control = pg->control, .end = control_end(&pg->facts.control)};

    memcpy(step.data_dir, pg->data_dir, sizeof(step.data_dir));
    pg->file_status.stopped_lsn = step.end.lsn;
    pg->file_status.stopped_busy = job_submit(pg, JOB_COPY(step), stopped_done) == 0;
}

void file_status_check_stopped(struct pg *pg)
{
    struct file_status *status = &pg->file_status;
    struct pg_facts *facts = &pg->facts;
    bool idle = !pg->closing && facts->run == PG_RUN_NONE && facts->data == PG_DATA_USED && facts->control.valid &&
                (facts->order == PG_ORDER_NONE || facts->order == PG_ORDER_LOOK);

    if (!idle || status->stopped_lsn != control_end(&facts->control).lsn)
        facts->wal_end_lsn = status->stopped_lsn = 0;
    if (!idle)
        uv_timer_stop(&status->stopped_timer);
    else if (facts->wal_end_lsn == 0 && !status->stopped_busy && !uv_is_active((uv_handle_t *)&status->stopped_timer))
        uv_timer_start(&status->stopped_timer, stopped_timer_cb, STOPPED_MS, 0);
}

void file_status_close(struct pg *pg)
{
    if (pg->file_status.control != NULL)
        child_cancel(pg->file_status.control);
}
