/* Archives the WAL that a former primary has left unarchived, which would otherwise be a gap in the archive.
 *
 * With archive_mode = on a standby archives nothing and its restartpoints remove unarchived segments; pg_rewind and a
 * base backup remove them in any mode. So they are kept (backlog_files.c) before any of these, and given to
 * archive_command from there, one at a time, beside everything else.
 *
 * Some archives overwrite a file, and a host that was reverted to a snapshot has other WAL under names that the archive
 * has. So a kept segment is first compared with the archive's copy (S171).
 *
 * Recycling a segment would overwrite its kept hard link. settings.c turns wal_recycle off while facts.archive counts
 * kept files, and all tasks here run in turn, so that this count is never older than the files. */

#include "backlog.h"

#include "agent/postgres/archive/archive.h"
#include "agent/postgres/archive/archiver.h"
#include "agent/postgres/archive/outage_watch.h"
#include "agent/postgres/archive/refused_segment.h"
#include "agent/postgres/conf/settings.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/pg.h"
#include "os/child.h"
#include "os/job.h"
#include "os/procfs.h"
#include "pgdata/wal/segment.h"
#include "pgquorum/base/err.h"

#include <assert.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

enum {
    SCAN_MS = 2000,
    PAUSE_MIN_MS = 1000,
    PAUSE_MAX_MS = 15000,
    STOPPED_MS = 5000,   /* then a stopped server is not expected to archive its own files soon */
    STALLED_MS = 120000, /* PostgreSQL's archiver may sleep for a minute */
    CLOSE_MS = 15000,
    CLOSE_POLL_MS = 100,
    DRAIN_MS = 5000, /* below the default promotion_timeout, which also limits a standby leader's start */
    DRAIN_POLL_MS = 20,
    LAST_WAL_POLL_MS = 100,
};

struct backlog_task {
    struct job job;
    struct backlog_node node;
    char name[BACKLOG_NAME_LEN];
    int postmaster; /* 0 none */
    bool remove, keep, try_keep, with_pending, from_oldest;
    bool refused;  /* PostgreSQL's archiver has failed on the file to remove, and then sleeps for a minute */
    bool last_wal; /* the task began after the primary's shutdown, and so sees the last segment */
    struct backlog_keep how;
    struct backlog_scan scan;
    char copied[BACKLOG_NAME_LEN]; /* the archive was asked for this file just now; "" for none */
    char copy_dir[BACKLOG_PATH_LEN];
    bool fetched, would_overwrite;
    struct outage_probe outage;
    bool give_up;
    struct backlog_room given_up;
    char give_up_error[ERRMSG_LEN]; /* it must not keep the files from being archived */
};

static void task_run(struct job *job)
{
    struct backlog_task *b = (struct backlog_task *)(void *)job;
    char errmsg[ERRMSG_LEN];
    int err;

    if (b->copied[0] != '\0')
        b->would_overwrite = backlog_would_overwrite(&b->node, b->copy_dir, b->copied, b->fetched);
    if (b->remove)
        job->err = backlog_remove(&b->node, b->name, job->errmsg);
    if (b->remove && b->postmaster != 0 && (b->refused || wal_is_partial(b->name)))
        (void)process_signal_child(b->postmaster, procfs_auxiliary(b->postmaster, "archiver"), SIGUSR1);
    if (b->keep)
        job->err = backlog_keep(&b->node, b->how, job->errmsg);
    if (b->try_keep) /* after a failure the files are archived from pg_wal */
        (void)backlog_keep(&b->node, b->how, errmsg);
    if (b->give_up)
        (void)backlog_give_up(&b->node, &b->outage.retention, &b->given_up, b->give_up_error);
    err = backlog_scan(&b->node, b->from_oldest ? "" : b->name, b->with_pending, &b->scan, errmsg);
    outage_probe_run(&b->outage, &b->node, &b->scan);
    if (err != 0 && job->err == 0)
        job_error(job, err, "%s", errmsg);
}

static bool archives_last_wal(const struct pg *pg)
{
    enum last_wal state = pg->facts.last_wal;

    return state == LAST_WAL_PENDING || state == LAST_WAL_FAILING || state == LAST_WAL_ARCHIVED;
}

/* Whether the agent must archive the pending files in pg_wal, because PostgreSQL's archiver will not. */
static bool owns_pending(const struct pg *pg)
{
    if (pg->archive.mode < ARCHIVE_ON)
        return false;
    if (pg->facts.run == PG_RUN_UP)
        return pg->facts.recovery && pg->archive.mode == ARCHIVE_ON;
    if (pg->facts.run != PG_RUN_NONE || pg->facts.data != PG_DATA_USED || pg->history_files.wants.stray)
        return false;
    /* The files could not be kept, and the node cannot rejoin until they are archived. */
    if (pg->backlog.step_err == ERR_BUSY)
        return true;
    if (pg->backlog.drain_ms != 0 || archives_last_wal(pg))
        return true;
    if (pg->backlog.start_fails)
        return pg->facts.order != PG_ORDER_START_PRIMARY && !outage_start_is_near(pg);
    /* Data that has not run here may belong to another cluster. */
    if (pg->backlog.ran_system_id != 0 && pg->backlog.ran_system_id != pg->facts.system_id)
        return false;
    return pg->facts.server_version != 0 && (pg->closing || pg_now_ms(pg) >= pg->backlog.running_ms + STOPPED_MS);
}

static struct backlog_task backlog_task_of(const struct pg *pg)
{
    struct backlog_task b = {.job = {.run = task_run, .in_turn = true},
                             .node = {.system_id = pg->facts.system_id, .control = pg->control},
                             .postmaster = pg->process.pid,
                             .with_pending = owns_pending(pg),
                             .from_oldest = pg->backlog.from_oldest,
                             .last_wal = archives_last_wal(pg),
                             .outage = outage_probe_of(pg)};
    const char *raft_dir = pg->config->raft.data_dir;

    snprintf(b.node.data_dir, sizeof(b.node.data_dir), "%s", pg->data_dir);
    snprintf(b.node.raft_dir, sizeof(b.node.raft_dir), "%s", raft_dir != NULL ? raft_dir : "");
    memcpy(b.name, pg->backlog.name, sizeof(b.name));
    if (pg->backlog.child != NULL)
        memcpy(b.outage.retention.running, pg->backlog.name, sizeof(b.name));
    return b;
}

/* ---- facts ---- */

static void explain(struct pg *pg, const struct backlog_scan *scan)
{
    const struct backlog *backlog = &pg->backlog;
    char *error = pg->facts.archive.error;
    bool stalled = pg_now_ms(pg) >= backlog->oldest_ms + STALLED_MS;

    if (scan->oldest[0] == '\0' || archive_has_ended(pg))
        return;
    if (pg->archive.mode == ARCHIVE_OFF && !archive_has_command(&pg->archive))
        snprintf(error, REASON_LEN, "archive_mode is off: turn it on again, or delete the former primary's kept files");
    else if (scan->next[0] != '\0' && pg->archive.library)
        snprintf(error, REASON_LEN, "pgquorum cannot run archive_library: archive the former primary's files manually");
    else if (pg->archive.command != NULL && !archive_has_command(&pg->archive) && !pg->archive.library)
        snprintf(error, REASON_LEN, "archive_command is not set");
    else if (backlog->error[0] != '\0')
        memcpy(error, backlog->error, REASON_LEN);
    else if (pg->archive.failed[0] != '\0' && !wal_is_partial(pg->archive.failed)) /* scanned() gives that up */
        snprintf(error, REASON_LEN, "PostgreSQL fails to archive %s: see its log", pg->archive.failed);
    else if (stalled)
        snprintf(error, REASON_LEN, "archiving is stuck at %s: the command hangs or cannot be run", scan->oldest);
}

static void note_scan(struct pg *pg, const struct backlog_scan *scan)
{
    struct backlog *backlog = &pg->backlog;
    struct archive_status *status = &pg->facts.archive, before = *status;

    *status = scan->status;
    backlog->segments = scan->segments;
    if (pg->archive.mode == ARCHIVE_OFF) /* leftovers that PostgreSQL ignores */
        status->pending_bytes = status->pending_files = 0;
    if (strcmp(backlog->oldest, scan->oldest) != 0) {
        memcpy(backlog->oldest, scan->oldest, sizeof(backlog->oldest));
        backlog->oldest_ms = pg_now_ms(pg);
    }
    if (scan->next[0] == '\0')
        backlog->error[0] = '\0';
    archive_check_failure(pg, status->pending_files > 0);
    if (status->pending_files + status->kept_files > 0)
        explain(pg, scan);
    else
        status->age_s = 0;
    if (status->pending_files + status->kept_files == 0)
        refused_segment_reset(pg);
    if (before.kept_files == 0 && status->kept_files > 0) {
        log_info(pg->cfg.log, "keeping %" PRIu32 " unarchived WAL file(s), %" PRIu64 " MB, in %s", status->kept_files,
                 status->kept_bytes >> 20, status->kept_dir);
    }
    if ((before.kept_files == 0) != (status->kept_files == 0))
        settings_apply(pg);
    if (before.pending_files + before.kept_files + status->pending_files + status->kept_files > 0 ||
        strcmp(before.given_up, status->given_up) != 0)
        pg_changed(pg);
}

static void note_last_wal(struct pg *pg)
{
    const struct archive_status *status = &pg->facts.archive;
    enum last_wal state = pg->backlog.error[0] != '\0' ? LAST_WAL_FAILING : LAST_WAL_PENDING;

    if (status->pending_files + status->kept_files == 0 && state != LAST_WAL_FAILING)
        state = LAST_WAL_ARCHIVED;
    if (pg->archive.library) /* the agent cannot run it, so the first scan decides */
        state = status->pending_files == 0 ? LAST_WAL_BY_LIBRARY : LAST_WAL_NO_ARCHIVE;
    if (!archives_last_wal(pg) || state == pg->facts.last_wal)
        return;
    pg->facts.last_wal = state;
    pg_changed(pg);
}

/* ---- archiving ---- */

static void finish_close(struct pg *pg)
{
    const struct archive_status *status = &pg->facts.archive;
    struct backlog *backlog = &pg->backlog;

    if (uv_is_closing((uv_handle_t *)&backlog->timer))
        return;
    if (backlog->close_ms != 0 && status->pending_files + status->kept_files > 0) {
        log_warning(pg->cfg.log, "%" PRIu32 " WAL file(s) stay unarchived until pgquorum starts again on this host",
                    status->pending_files + status->kept_files);
    }
    if (backlog->child != NULL)
        child_detach(backlog->child); /* an interrupted command may leave half a file in the archive */
    backlog->child = NULL;
    backlog->close_ms = 0;
    uv_close((uv_handle_t *)&backlog->timer, pg_handle_closed);
}

static bool closed(const struct pg *pg)
{
    return pg->closing && pg->backlog.close_ms == 0;
}

static void failed(struct pg *pg, const char *error, const char *detail)
{
    struct backlog *backlog = &pg->backlog;

    snprintf(backlog->error, sizeof(backlog->error), "%s: %s", backlog->name, error);
    if (log_changed(&backlog->said, pg_now_ms(pg), 60000, error))
        log_warning(pg->cfg.log, "cannot archive %s%s%s", backlog->error, detail[0] != '\0' ? ": " : "", detail);
    backlog->pause_ms = backlog->pause_ms == 0 ? PAUSE_MIN_MS : 2 * backlog->pause_ms;
    if (backlog->pause_ms > PAUSE_MAX_MS)
        backlog->pause_ms = PAUSE_MAX_MS;
    backlog->retry_ms = pg_now_ms(pg) + backlog->pause_ms;
    note_last_wal(pg);
    if (pg->closing)
        finish_close(pg);
}

static void submit(struct pg *pg, bool remove);
static void scanned(struct pg *pg, struct job *job);

/* Takes a refused segment out of the backlog, because the archive's copy has all of its records. The command may be
 * running for another file. */
static void withdraw_refused(struct pg *pg, const char *name)
{
    struct backlog_task b = backlog_task_of(pg);

    b.remove = true;
    b.refused = strcmp(name, pg->archive.failed) == 0;
    snprintf(b.name, sizeof(b.name), "%s", name);
    job_submit(pg, JOB_COPY(b), scanned);
}

static void command_done(void *ctx, const struct child_result *result)
{
    struct pg *pg = ctx;
    struct backlog *backlog = &pg->backlog;
    const char *needless = result->err == ERR_CHILD ? backlog_needless(backlog->name, backlog->segments) : NULL;

    backlog->child = NULL;
    if (result->err != 0 && needless == NULL) {
        /* The command's own output may hold secrets, so it goes to the log only. */
        failed(pg, result->err == ERR_TIMEOUT ? "archive_command timed out" : "archive_command failed", result->errmsg);
        if (result->err == ERR_CHILD && wal_is_segment(backlog->name))
            refused_segment_check(pg, backlog->dir, backlog->name, withdraw_refused);
        return;
    }
    if (result->err == 0)
        log_info(pg->cfg.log, "archived %s", backlog->name);
    else
        log_info(pg->cfg.log, "giving up %s, which cannot be archived: %s (%s)", backlog->name, needless,
                 result->errmsg);
    if (result->err == 0)
        outage_note_progress(pg);
    /* The failures have led far into the backlog, but recovery and the standbys need its beginning first. */
    backlog->from_oldest = backlog->pause_ms == PAUSE_MAX_MS;
    backlog->pause_ms = 0;
    backlog->error[0] = '\0';
    submit(pg, true);
}

/* Deletes a kept file after archiving was turned off. No command will ever take it, and PostgreSQL no longer keeps its
 * own WAL either. */
static void discard(struct pg *pg, const char *name)
{
    assert(pg->archive.mode == ARCHIVE_OFF && pg->archiving == NULL);
    log_info(pg->cfg.log, "discarding the unarchived file %s, because archiving has been turned off", name);
    snprintf(pg->backlog.name, sizeof(pg->backlog.name), "%s", name);
    submit(pg, true);
}

/* PostgreSQL archives in order, and retries a refused file for ever. An archive refuses a partial segment if another
 * promotion in the same segment has left one, so all later WAL would stay unarchived. */
static void withdraw_partial(struct pg *pg, const char *name)
{
    assert(wal_is_partial(name));
    log_info(pg->cfg.log, "giving up %s, which PostgreSQL cannot archive: %s", name, backlog_needless(name, 1));
    snprintf(pg->backlog.name, sizeof(pg->backlog.name), "%s", name);
    submit(pg, true);
}

/* The owner has chosen the service over the archive (S231). */
static void give_up(struct pg *pg, const struct backlog_scan *scan)
{
    struct backlog_task b = backlog_task_of(pg);

    assert(pg->outage.consent && pg->archiving != NULL);
    b.give_up = true;
    memcpy(b.outage.retention.next, scan->segment, sizeof(scan->segment));
    job_submit(pg, JOB_COPY(b), scanned);
}

static void log_given_up(struct pg *pg, const struct backlog_task *b)
{
    if (b->given_up.unarchived_bytes > 0) {
        log_error(pg->cfg.log,
                  "gave up %" PRIu64 " MB of unarchived WAL, from %s to %s, because the disk lacks room and "
                  "backup.give_up_wal is set; no later time can be restored until the next backup",
                  b->given_up.unarchived_bytes >> 20, b->given_up.oldest, b->given_up.newest);
    }
    if (b->give_up_error[0] != '\0' && log_changed(&pg->outage.said, pg_now_ms(pg), 60000, b->give_up_error))
        log_error(pg->cfg.log, "cannot give up unarchived WAL: %s", b->give_up_error);
}

/* A rewound server would restore its own abandoned WAL from the archive and replay it past the fork, so nothing is
 * archived until it has started. */
static bool may_archive(struct pg *pg)
{
    unsigned order = pg->facts.order;

    if (pg->history_files.wants.stray)
        return false;
    return archive_has_command(&pg->archive) && pg_now_ms(pg) >= pg->backlog.retry_ms && order != PG_ORDER_REWIND &&
           (order != PG_ORDER_START_STANDBY || pg->backlog.drain_ms != 0) && !archiver_orphan_runs(pg);
}

static void compare_copy(struct pg *pg, bool fetched)
{
    struct backlog_task b = backlog_task_of(pg);

    pg->backlog.child = NULL;
    b.fetched = fetched;
    memcpy(b.copied, pg->backlog.copied, sizeof(b.copied));
    memcpy(b.copy_dir, pg->backlog.dir, sizeof(b.copy_dir));
    job_submit(pg, JOB_COPY(b), scanned);
}

static void copy_fetched(void *ctx, const struct child_result *result)
{
    compare_copy(ctx, result->err == 0);
}

static void archive_next(struct pg *pg, const struct backlog_task *b)
{
    const struct backlog_scan *scan = &b->scan;
    struct backlog *backlog = &pg->backlog;
    bool compared = strcmp(b->copied, scan->next) == 0, is_kept = strcmp(scan->next_dir, "pg_wal") != 0;
    char errmsg[ERRMSG_LEN];

    memcpy(backlog->dir, scan->next_dir, sizeof(backlog->dir));
    if (!compared && is_kept && !scan->next_damaged && archive_may_overwrite(&pg->archive)) {
        memcpy(backlog->copied, scan->next, sizeof(backlog->copied));
        if (!archive_copy_start(pg, scan->next_dir, scan->next, copy_fetched, &backlog->child))
            compare_copy(pg, false);
        return;
    }
    memcpy(backlog->name, scan->next, sizeof(backlog->name));
    backlog->from_oldest = false;
    if (scan->next_damaged) {
        failed(pg, "the file is damaged; remove it and take a new base backup", "");
    } else if (compared && b->would_overwrite) {
        failed(pg, "the archive has another file of that name", "");
        refused_segment_check(pg, backlog->dir, backlog->name, withdraw_refused);
    } else if (archive_command_start(pg, scan->next_dir, scan->next, command_done, &backlog->child, errmsg) != 0) {
        failed(pg, "archive_command cannot be started", errmsg);
    }
}

static void scanned(struct pg *pg, struct job *job)
{
    const struct backlog_task *b = (const struct backlog_task *)(void *)job;
    const struct backlog_scan *scan = &b->scan;
    struct backlog *backlog = &pg->backlog;
    bool gives_up;

    if (closed(pg))
        return;
    log_given_up(pg, b);
    if (job->err != 0) {
        failed(pg, "the backlog cannot be read or updated", job->errmsg);
        memcpy(pg->facts.archive.error, backlog->error, REASON_LEN);
        return;
    }
    note_scan(pg, scan);
    gives_up = outage_scanned(pg, scan, &b->outage);
    if (b->last_wal)
        note_last_wal(pg);
    if (b->with_pending && scan->next[0] == '\0')
        backlog->drain_ms = 0;
    if (pg->closing && scan->next[0] == '\0' && backlog->child == NULL)
        finish_close(pg);
    if (scan->segment[0] != '\0' && strcmp(scan->segment, pg->archive.failed) == 0)
        refused_segment_check(pg, "pg_wal", scan->segment, withdraw_refused);
    if (gives_up && !b->give_up && pg->jobs == NULL) {
        give_up(pg, scan);
        return;
    }
    /* A task behind this one may be about to remove or move the file. */
    if (backlog->child != NULL || pg->jobs != NULL || closed(pg))
        return;
    if (scan->partial[0] != '\0' && strcmp(scan->partial, pg->archive.failed) == 0) {
        withdraw_partial(pg, scan->partial);
        return;
    }
    if (scan->next[0] == '\0')
        return;
    if (archive_has_ended(pg)) {
        discard(pg, scan->next);
        return;
    }
    if (may_archive(pg))
        archive_next(pg, b);
}

static void submit(struct pg *pg, bool remove)
{
    struct backlog_task b = backlog_task_of(pg);

    b.remove = remove;
    /* A standby that this agent did not start may still have a primary's files, which its next restartpoint removes. */
    b.try_keep = b.with_pending && pg->facts.run == PG_RUN_UP && pg->facts.adopted && !pg->op.running &&
                 pg->facts.archive.pending_files > 0;
    job_submit(pg, JOB_COPY(b), scanned);
}

static void timer_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;
    struct backlog *backlog = &pg->backlog;
    const struct archive_status *status = &pg->facts.archive;

    if (pg->closing && pg_now_ms(pg) >= backlog->close_ms) {
        finish_close(pg);
        return;
    }
    if (pg->facts.run == PG_RUN_UP) {
        backlog->ran_system_id = pg->facts.system_id;
        backlog->start_fails = false;
    }
    if (pg->facts.run != PG_RUN_NONE || (pg->op.running && pg->op.order.kind != PG_ORDER_LOOK))
        backlog->running_ms = pg_now_ms(pg);
    if (pg->archive.mode < ARCHIVE_ON && status->pending_files + status->kept_files == 0 && !pg->closing)
        uv_timer_stop(timer);
    else if (pg->facts.system_id != 0 && pg->jobs == NULL)
        submit(pg, false);
}

void backlog_check(struct pg *pg)
{
    const struct archive_status *status = &pg->facts.archive;

    if (!pg->closing && !uv_is_active((uv_handle_t *)&pg->backlog.timer) &&
        (pg->archive.mode >= ARCHIVE_ON || status->pending_files + status->kept_files > 0))
        uv_timer_start(&pg->backlog.timer, timer_cb, SCAN_MS, SCAN_MS);
}

void backlog_want_last_wal(void *ctx, bool on)
{
    struct pg *pg = ctx;
    /* Data that has not run here may belong to another cluster. */
    bool has_run = pg->facts.server_version != 0;
    bool has_archiver = archive_has_command(&pg->archive) || pg->archive.library;
    bool possible = has_run && pg->archive.mode >= ARCHIVE_ON && has_archiver;
    enum last_wal first = possible ? LAST_WAL_PENDING : LAST_WAL_NO_ARCHIVE;

    if (pg->closing || on == (pg->facts.last_wal != LAST_WAL_UNKNOWN))
        return;
    pg->facts.last_wal = on ? first : LAST_WAL_UNKNOWN;
    pg_changed(pg);
    if (possible)
        uv_timer_start(&pg->backlog.timer, timer_cb, on ? 0 : SCAN_MS, on ? LAST_WAL_POLL_MS : SCAN_MS);
}

/* ---- as a step of an operation ---- */

static bool step_keeps(enum backlog_step step)
{
    return step == BACKLOG_STANDBY || step == BACKLOG_REPLACE;
}

static void step_end(struct pg *pg, int err)
{
    if (err == 0 || !step_keeps(pg->backlog.step)) {
        pg->op.result.errmsg[0] = '\0';
        err = pg->op.abort_err;
    }
    backlog_check(pg);
    op_return(pg, err);
}

static void command_read(struct pg *pg, int err)
{
    if (err == 0)
        archive_set_command(pg, archive_parameter(pg));
    step_end(pg, pg->backlog.step_err);
}

static void kept(struct pg *pg, int err)
{
    const struct backlog_task *b = (const struct backlog_task *)(void *)pg->op.done_job;
    bool start_leaves_files = pg->backlog.start_fails && b != NULL && b->scan.status.pending_files > 0;

    if (b != NULL && b->job.err != ERR_IO)
        note_scan(pg, &b->scan);
    if (step_keeps(pg->backlog.step)) /* an inspection between two rewinds must not end the draining */
        pg->backlog.step_err = err;
    if (pg->archive.command == NULL && (pg->facts.archive.kept_files > 0 || err == ERR_BUSY || start_leaves_files))
        seq_parameter(pg, "archive_command", command_read);
    else
        step_end(pg, err);
}

static void keep(struct pg *pg, int err)
{
    enum backlog_step step = pg->backlog.step;
    enum archive_mode mode = pg->archive.mode;
    struct backlog_task b = backlog_task_of(pg);

    (void)err; /* the mode stays unknown, and .ready files alone count */
    pg->op.result.errmsg[0] = '\0';
    if (pg->op.abort_err != 0 || pg->facts.system_id == 0) {
        step_end(pg, 0);
        return;
    }
    if (step_keeps(step)) {
        assert(pg->process.pid == 0);
        /* Even with archiving off, files that were kept inside pg_wal must get out of it. */
        b.keep = step == BACKLOG_REPLACE ? mode != ARCHIVE_OFF || pg->facts.archive.kept_files > 0
                                         : mode != ARCHIVE_OFF && mode != ARCHIVE_ALWAYS;
        b.how = (struct backlog_keep){.unmarked = mode >= ARCHIVE_ON, .outside = step == BACKLOG_REPLACE};
        /* A start keeps stray files, because the operator may make this member the primary. */
        b.how.stray = step == BACKLOG_REPLACE && pg->history_files.wants.stray;
    }
    op_job(pg, JOB_COPY(b), kept);
}

static void mode_read(struct pg *pg, int err)
{
    if (err == 0)
        archive_set_mode(pg, archive_parameter(pg));
    keep(pg, err);
}

static void read_mode(struct pg *pg, int err)
{
    if (pg->archive.mode == ARCHIVE_UNKNOWN)
        seq_parameter(pg, "archive_mode", mode_read);
    else
        keep(pg, err);
}

void seq_backlog(struct pg *pg, enum backlog_step step, op_next after)
{
    pg->backlog.step = step;
    if (step != BACKLOG_FIND)
        pg->backlog.start_fails = step == BACKLOG_PRIMARY;
    op_enter(pg, NULL, after);
    if (step == BACKLOG_FIND)
        keep(pg, 0);
    else if (pg->facts.data != PG_DATA_USED)
        op_return(pg, 0);
    else if (!pg->facts.control.valid)
        seq_control(pg, read_mode);
    else
        read_mode(pg, 0);
}

void seq_backlog_replace(struct pg *pg, op_next after)
{
    seq_backlog(pg, BACKLOG_REPLACE, after);
}

static void drain_step(struct pg *pg, int err)
{
    struct backlog *backlog = &pg->backlog;

    if (err == 0 && pg_now_ms(pg) < backlog->drain_ms && backlog->error[0] == '\0') {
        if (pg->jobs == NULL && backlog->child == NULL)
            submit(pg, false);
        op_wait(pg, DRAIN_POLL_MS, drain_step);
        return;
    }
    if (err == 0 && backlog->drain_ms != 0) {
        log_warning(pg->cfg.log, "the end of the WAL is not archived yet: do not promote a cluster that follows the "
                                 "archive until `pgquorum doctor` shows no backlog");
    }
    backlog->drain_ms = 0;
    op_return(pg, err);
}

void seq_backlog_drain(struct pg *pg, op_next after)
{
    op_enter(pg, NULL, after);
    pg->backlog.drain_ms = archive_has_command(&pg->archive) ? pg_now_ms(pg) + DRAIN_MS : 0;
    drain_step(pg, 0);
}

static void unshare_run(struct job *job)
{
    job->err = backlog_unshare(((struct backlog_task *)(void *)job)->node.data_dir, NULL, job->errmsg);
}

void seq_backlog_unshare(struct pg *pg, op_next after)
{
    struct backlog_task b = backlog_task_of(pg);

    b.job.run = unshare_run;
    if (pg->facts.archive.kept_files == 0)
        after(pg, 0);
    else
        op_job(pg, JOB_COPY(b), after);
}

void backlog_close(struct pg *pg)
{
    struct backlog *backlog = &pg->backlog;

    if (pg->process.pid != 0 || pg->op.running || pg->facts.system_id == 0 || !archive_has_command(&pg->archive)) {
        finish_close(pg);
        return;
    }
    backlog->close_ms = pg_now_ms(pg) + CLOSE_MS;
    backlog->retry_ms = 0;
    uv_timer_start(&backlog->timer, timer_cb, 0, CLOSE_POLL_MS);
}
