/* Work beside everything else: statements, PostgreSQL's own timeline history after a promotion, and the removal of what
 * a major upgrade has left. */

#include "background.h"
#include "pgdata/files/upgrade_files.h"
#include "agent/postgres/pg.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    CHECKPOINT_MS = 3600 * 1000,
    RESTARTPOINT_RETRY_MS = 5000,
    WAL_SWITCH_MS = 60 * 1000,
    WAL_SWITCH_EVERY_MS = 1000,
    SYNC_WAKE_MS = 10 * 1000,
    SNAPSHOTS_MS = 15 * 1000,
    SNAPSHOT_EVERY_MS = 1000,
    DISCARD_MS = 3000, /* the server starts first: clients wait for it, and it needs the same disk */
};

/* ---- statements ---- */

/* Makes a SELECT flush its own commit. Otherwise that is left to the WAL writer, which does not flush for as long as the
 * clock has stepped back. A row lock changes no data, and logical consumers do not see it. */
#define FLUSHED "FROM pg_am LIMIT 1 FOR KEY SHARE SKIP LOCKED"

static void statement_done(void *ctx, int err, const PGresult *res)
{
    struct statement *statement = ctx;

    (void)res;
    if (err == 0)
        statement->succeeded_ms = statement->began_ms;
    else if (!statement->pg->process.ordered) /* else the agent's own stop has ended it */
        log_warning(statement->pg->cfg.log, "%.40s: %s", statement->query.text, sql_errmsg(statement->query.sql));
    local_query_close(&statement->query);
    monitor_refresh(statement->pg); /* shows what it has changed */
}

static void statement_run(struct pg *pg, struct statement *statement, const char *application_name, const char *text,
                          uint64_t timeout_ms)
{
    statement->pg = pg;
    statement->began_ms = pg_now_ms(pg);
    statement->query = (struct local_query){
        .text = text, .timeout_ms = timeout_ms, .cb = statement_done, .ctx = statement};
    (void)local_query_run(pg, &statement->query, application_name, NULL);
}

static bool statement_may_run(const struct pg *pg, const struct statement *statement)
{
    return statement->query.sql == NULL && pg->facts.run == PG_RUN_UP && !pg->closing;
}

void checkpoint_want(struct pg *pg)
{
    if (statement_may_run(pg, &pg->background.checkpoint))
        statement_run(pg, &pg->background.checkpoint, "pgquorum checkpoint", "CHECKPOINT", CHECKPOINT_MS);
}

/* The WAL record of a file-by-file copy of a database names only the two directories. A standby that replays it again
 * after a crash copies the source as it is by then: changed, or after a move, gone. The primary writes a checkpoint
 * between the copy and its commit. So once the standby shows the database's new row, a restartpoint puts the copy behind
 * the start of any later recovery (S145). The catalog does not say how a database was created, but a restartpoint without
 * a new checkpoint does nothing. */
void restartpoint_check(struct pg *pg)
{
    struct background *background = &pg->background;
    const struct statement *checkpoint = &background->checkpoint;
    uint64_t databases = monitor_number(pg, COL_NEW_DATABASES), now_ms = pg_now_ms(pg);

    if (databases == 0)
        return;
    databases += pg->facts.postmaster_start_us; /* a rewind or base backup makes recovery begin earlier again */
    if (databases != background->databases) {
        background->databases = databases;
        background->databases_ms = now_ms;
    }
    if (checkpoint->succeeded_ms >= background->databases_ms || pg->op.running) /* it would delay a promotion */
        return;
    if (checkpoint->began_ms < background->databases_ms || now_ms >= checkpoint->began_ms + RESTARTPOINT_RETRY_MS)
        checkpoint_want(pg);
}

/* A commit that waits for a standby which nobody waits for any more is released by the next answer of one that counts.
 * That may have answered for it before it counted, and with nothing else to write its next answer is seconds away
 * (wal_receiver_status_interval). A transaction that waits for nobody makes it answer now. */
void sync_wake(struct pg *pg)
{
    if (statement_may_run(pg, &pg->background.sync_wake) && !pg->facts.recovery)
        statement_run(pg, &pg->background.sync_wake, "pgquorum synchronous", "SELECT " FLUSHED, SYNC_WAKE_MS);
}

/* PostgreSQL finishes a standby's copy of a failover slot when the slot has passed a list of the transactions that run.
 * The server writes one every 15 s: too seldom for a standby that has just come. */
void snapshot_check(struct pg *pg)
{
    struct background *background = &pg->background;
    uint64_t now_ms = pg_now_ms(pg);

    if (pg->facts.senders_nr > background->followers)
        background->snapshots_until_ms = now_ms + SNAPSHOTS_MS;
    background->followers = pg->facts.senders_nr;
    if (pg->facts.recovery || !pg->slots.logical || pg->facts.server_version < PG_SYNCS_SLOTS ||
        now_ms >= background->snapshots_until_ms || now_ms < background->snapshot_ms + SNAPSHOT_EVERY_MS ||
        !statement_may_run(pg, &background->snapshot))
        return;
    background->snapshot_ms = now_ms;
    statement_run(pg, &background->snapshot, "pgquorum slots", "SELECT pg_log_standby_snapshot() " FLUSHED, SYNC_WAKE_MS);
}

/* A segment with nothing in it is not ended: so a small record goes into each. */
void wal_want(void *ctx, uint64_t lsn)
{
    struct pg *pg = ctx;
    struct statement *statement = &pg->background.wal_switch;
    uint64_t segment_size = pg->control.control.wal_segment_size, flush_lsn = pg->facts.flush_lsn;

    if (!statement_may_run(pg, statement) || pg->facts.recovery || flush_lsn == 0 || segment_size == 0 ||
        lsn / segment_size <= flush_lsn / segment_size || pg_now_ms(pg) < statement->began_ms + WAL_SWITCH_EVERY_MS)
        return;
    snprintf(pg->background.wal_switch_text, sizeof(pg->background.wal_switch_text),
             "SELECT CASE WHEN pg_logical_emit_message(false, 'pgquorum', '') IS NOT NULL"
             " THEN pg_switch_wal() END FROM generate_series(1, %" PRIu64 ")",
             lsn / segment_size - flush_lsn / segment_size);
    statement_run(pg, statement, "pgquorum wal", pg->background.wal_switch_text, WAL_SWITCH_MS);
}

/* ---- history ---- */

static void history_run(struct job *job)
{
    struct history_job *history = (struct history_job *)(void *)job;
    text_auto *text = file_read(history->path, NULL);

    if (text == NULL)
        job_error(job, errno == ENOENT ? ERR_NOTFOUND : ERR_IO, "%s: %s", history->path, strerror(errno));
    else
        job->err = history_parse_all(text, history->timeline, &history->lines, &history->n, job->errmsg);
}

static void history_free(struct job *job)
{
    free(((struct history_job *)(void *)job)->lines);
}

struct history_job *history_job_new(const struct pg *pg, uint32_t timeline)
{
    struct history_job history = {.job = {.run = history_run, .close = history_free}, .timeline = timeline};

    snprintf(history.path, sizeof(history.path), "%s/pg_wal/%08" PRIX32 ".history", pg->data_dir, timeline);
    return (struct history_job *)(void *)JOB_COPY(history);
}

/* Members rebuild history files from recorded origins, which is exact only for the line that a promotion writes. */
static struct timeline_origin origin_in(const struct history_job *history)
{
    const struct pg_history_line *last = history->n > 0 ? &history->lines[history->n - 1] : NULL;

    if (history->job.err != 0 || last == NULL || strcmp(last->reason, HISTORY_PROMOTION_REASON) != 0)
        return (struct timeline_origin){.id = history->timeline};
    return (struct timeline_origin){.id = history->timeline, .parent = last->timeline, .lsn = last->lsn};
}

static void history_done(struct pg *pg, struct job *job)
{
    struct history_job *history = (struct history_job *)(void *)job;

    pg->background.history_running = false;
    /* A promotion creates a timeline's first segment before its history file, so a standby can read too early. */
    if (pg->background.history_of_standby && (job->err != 0 || history->n == 0)) {
        if (!pg->facts.recovery)
            history_check(pg);
        return;
    }
    pg->background.history_timeline = history->timeline;
    pg->facts.origin = origin_in(history);
    pg->facts.history_nr = 0;
    pg_changed(pg);
    if (job->err != 0) {
        log_warning(pg->cfg.log, "timeline history: %s", job->errmsg);
        return;
    }
    free(pg->facts.history);
    pg->facts.history = history->lines;
    pg->facts.history_nr = history->n;
    history->lines = NULL;
}

void history_check(struct pg *pg)
{
    struct background *background = &pg->background;
    uint32_t timeline = pg->facts.timeline;

    if (background->history_running || pg->closing)
        return;
    if (background->history_system_id != pg->facts.system_id) { /* a major upgrade uses the same IDs again */
        background->history_system_id = pg->facts.system_id;
        background->history_timeline = 0;
        pg->facts.origin = (struct timeline_origin){0};
        pg->facts.history_nr = 0;
    }
    if (timeline == 0 || background->history_timeline == timeline)
        return;
    if (timeline == 1) {
        background->history_timeline = timeline;
        pg->facts.origin = (struct timeline_origin){.id = timeline};
        pg->facts.history_nr = 0;
        return;
    }
    background->history_of_standby = pg->facts.recovery;
    background->history_running = job_submit(pg, (struct job *)history_job_new(pg, timeline), history_done) == 0;
}

/* ---- what a major upgrade has left ---- */

struct discard_job {
    struct job job;
    char data_dir[PG_PATH_LEN];
};

static void discard_run(struct job *job)
{
    const char *data_dir = ((struct discard_job *)(void *)job)->data_dir;

    if (upgrade_resolved(data_dir)) /* else the directory may be that of the next upgrade */
        upgrade_discard(job, data_dir);
}

static void discard_done(struct pg *pg, struct job *job)
{
    if (job->err != 0)
        log_warning(pg->cfg.log, "files of the major upgrade remain until the next start: %s", job->errmsg);
}

void leftovers_found(struct pg *pg)
{
    if (pg->background.discard_ms == 0)
        pg->background.discard_ms = pg_now_ms(pg) + DISCARD_MS;
}

void leftovers_check(struct pg *pg)
{
    struct discard_job *discard;

    if (pg->background.discard_ms == 0 || pg_now_ms(pg) < pg->background.discard_ms || pg->op.running ||
        (discard = job_new(sizeof(*discard), discard_run)) == NULL)
        return;
    pg->background.discard_ms = 0;
    memcpy(discard->data_dir, pg->data_dir, sizeof(discard->data_dir));
    job_submit(pg, &discard->job, discard_done);
}

void background_close(struct pg *pg)
{
    local_query_close(&pg->background.checkpoint.query);
    local_query_close(&pg->background.wal_switch.query);
    local_query_close(&pg->background.sync_wake.query);
    local_query_close(&pg->background.snapshot.query);
}
