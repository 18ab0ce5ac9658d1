/* CHECK_LOSSLESS and CHECK_DIVERGENCE: what the WAL of this data directory holds beyond another's.
 *
 * Both read pg_wal with pg_waldump and look at the chain of records it prints. Everything that is
 * not positively known is an error, never a finding. */

#include "check.h"
#include "agent/postgres/ops/compare.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/wal/segment.h"
#include "agent/postgres/wal/waldump_resume.h"

#include <assert.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Too short a limit would keep a node out for ever, for it would be met again at every try. */
enum { WALDUMP_MS = 600000, LOSSLESS_MS = 1000, QUERY_MS = 5000 };

static void scan_line(struct pg *pg, bool is_error, const char *line)
{
    if (!is_error) {
        waldump_scan_line(&pg->op.scan, line);
    } else {
        buf_printf(&pg->op.text, "%s\n", line);
    }
}

/* ---- reading the WAL from a position to its end ---- */

struct segments_job {
    struct job job;
    char dir[PG_PATH_LEN + 16]; /* pg_wal */
    uint32_t timeline, segment_size;
    uint64_t start_lsn, end_lsn; /* end of the last file that follows without a gap; 0: not even the first is there */
    bool near_end;               /* the end is all that is asked for: begin in the last files that were written */
    bool skipped;                /* start_lsn was moved for that */
};

static void segments_run(struct job *job)
{
    struct segments_job *segments = (struct segments_job *)(void *)job;
    uint64_t number = segments->start_lsn / segments->segment_size;
    char path[PG_PATH_LEN + 64], name[WAL_NAME_LEN];
    struct stat file;

    for (;; number++) {
        wal_name(segments->timeline, number, segments->segment_size, name);
        snprintf(path, sizeof(path), "%s/%s", segments->dir, name);
        if (stat(path, &file) != 0 || !S_ISREG(file.st_mode) || file.st_size != segments->segment_size)
            return;
        segments->end_lsn = (number + 1) * segments->segment_size;
        segments->near_end = segments->near_end && wal_page_written(path, number * segments->segment_size, segments->segment_size);
        /* the one before it, too: it may begin with the rest of a record and have no other */
        if (segments->near_end && (number - 1) * segments->segment_size > segments->start_lsn) {
            segments->start_lsn = (number - 1) * segments->segment_size;
            segments->skipped = true;
        }
    }
}

/* The first and the last file are named. So pg_waldump never asks for one that is not there, for which it would wait
 * five seconds. And it takes the size of segments from the first, not from any file of the directory: that may be one
 * that was made ahead and is empty yet, which it refuses. The first is not empty: a record that was flushed is in it. */
static void scan_dump(struct pg *pg, int err)
{
    const struct segments_job *segments = (const struct segments_job *)(void *)pg->op.done_job;
    char program[PG_PATH_LEN], directory[PG_PATH_LEN], start[LSN_LEN], first[WAL_NAME_LEN], last[WAL_NAME_LEN];
    const char *argv[] = {program, "-p", directory, "-s", start, first, last, NULL};
    struct child_options options = {.argv = argv, .c_locale = true, .timeout_ms = WALDUMP_MS};
    uint64_t size = segments != NULL ? segments->segment_size : 0;

    if (err != 0) {
        pg->op.after_scan(pg, err);
        return;
    }
    if (pg->op.order.kind == PG_ORDER_CHECK_LOSSLESS)
        options.timeout_ms = LOSSLESS_MS; /* clients wait for it */
    pg_bin(pg, "pg_waldump", program);
    snprintf(directory, sizeof(directory), "%.*s/pg_wal", PG_PATH_LEN - 16, pg->data_dir);
    lsn_text(segments->start_lsn, start);
    wal_name(segments->timeline, segments->start_lsn / size, size, first);
    if (segments->end_lsn != 0)
        wal_name(segments->timeline, segments->end_lsn / size - 1, size, last);
    else
        argv[6] = NULL; /* it says which file is missing */
    if (segments->skipped)
        pg->op.scan.lsn = 0;
    pg->op.line = scan_line;
    pg->op.scan.timeline = segments->timeline;
    op_child(pg, &options, waldump_resume);
}

/* Walk the WAL from `start` to its end, or only through the last of it. */
static void scan(struct pg *pg, uint32_t timeline, uint64_t start, bool near_end, op_next next)
{
    struct segments_job *segments = job_new(sizeof(*segments), segments_run);

    buf_clear(&pg->op.text);
    pg->op.after_scan = next;
    if (segments != NULL) {
        snprintf(segments->dir, sizeof(segments->dir), "%s/pg_wal", pg->data_dir);
        segments->timeline = timeline;
        segments->segment_size = pg->control.control.wal_segment_size;
        segments->start_lsn = start;
        segments->near_end = near_end;
    }
    op_job(pg, segments != NULL ? &segments->job : NULL, scan_dump);
}

/* Some blocks before a boundary. Never into the segment before: it may be gone, or belong to another
 * timeline, and pg_waldump then waits seconds for the file to appear. */
static uint64_t scan_start(const struct pg *pg, uint64_t lsn, uint64_t blocks)
{
    uint64_t block = pg->control.wal_block_size, segment = pg->control.control.wal_segment_size;
    uint64_t start = lsn > blocks * block ? (lsn - blocks * block) / block * block : 0;

    if (start < (lsn - 1) / segment * segment)
        start = (lsn - 1) / segment * segment;
    return start < segment ? segment : start;
}

/* The timeline that a crashed primary wrote on. Its checkpoint still names the one before for a while
 * after a promotion; the end-of-recovery record, which precedes every write of a client, notes the new
 * one as minimum recovery point (CreateEndOfRecoveryRecord). */
static uint32_t control_timeline(const struct pg_control *control)
{
    return control->min_recovery_timeline > control->timeline ? control->min_recovery_timeline
                                                              : control->timeline;
}

/* ---- CHECK_LOSSLESS ---- */

static void scan_again(struct pg *pg)
{
    const struct pg_order *order = &pg->op.order;

    waldump_scan_init(&pg->op.scan, order->lsn, order->lsn_end, pg->control.wal_block_size,
                      pg->control.control.wal_segment_size);
}

/* Where to begin, try by try: a little before the boundary; further back, for a record that is
 * longer than a few pages; at the last checkpoint's redo position, which is sure to be a record. 0:
 * no more. */
static uint64_t lossless_start(const struct pg *pg)
{
    uint64_t lsn = pg->op.order.lsn, redo_lsn = pg->control.control.redo_lsn;

    if (pg->op.method == 2)
        return redo_lsn <= lsn ? redo_lsn : 0;
    if (pg->op.method > 2)
        return 0;
    return scan_start(pg, lsn, pg->op.method == 0 ? 2 : 64);
}

/* Without it the answer stays what it is: more WAL than the standby has. */
static void lossless_rest(struct pg *pg, int err)
{
    struct op *op = &pg->op;

    if (err == 0) {
        op->result.rest = rest_found(op->done_job);
        buf_clear(&op->text); /* the job goes before the order's end is told */
        buf_append(&op->text, op->result.rest.bytes, op->result.rest.len);
        op->result.rest.bytes = op->text.bytes;
        if (op->text.failed)
            op->result.rest.len = 0;
    }
    op_end(pg, op->abort_err);
}

static void lossless_scanned(struct pg *pg, int err)
{
    struct op *op = &pg->op;
    char errmsg[ERRMSG_LEN];
    enum pg_finding finding;
    uint64_t start;
    struct job *rest = NULL;

    if (op->abort_err != 0) {
        op_end(pg, err);
        return;
    }
    finding = waldump_scan_end(&op->scan, err == 0, buf_cstr(&op->text), errmsg);
    op->result.errmsg[0] = '\0';
    if (finding == PG_FOUND_NOTHING && err != ERR_TIMEOUT) {
        op->method++;
        start = lossless_start(pg);
        if (start != 0) {
            scan_again(pg);
            scan(pg, op->order.timeline, start, false, lossless_scanned);
            return;
        }
    }
    op->result.finding = finding;
    op->result.lsn = op->scan.last_end;
    op->result.timeline = op->order.timeline;
    if (finding == PG_FOUND_MORE && waldump_scan_whole(&op->scan, err == 0, buf_cstr(&op->text)))
        rest = rest_read(pg, op->order.timeline, op->order.lsn_end, op->scan.last_end);
    if (rest != NULL)
        op_job(pg, rest, lossless_rest);
    else if (finding == PG_FOUND_NOTHING)
        op_fail(pg, err == ERR_TIMEOUT ? ERR_TIMEOUT : ERR_UNKNOWN, "%s", errmsg);
    else
        op_end(pg, 0);
}

static void lossless_control(struct pg *pg, int err)
{
    uint32_t newest = control_timeline(&pg->facts.control);

    if (err != 0) {
        op_end(pg, err);
        return;
    }
    if (pg->op.order.timeline == 0)
        pg->op.order.timeline = newest;
    if (newest > pg->op.order.timeline) { /* whoever is not there yet lacks at least its beginning */
        pg->op.result.finding = PG_FOUND_MORE;
        pg->op.result.timeline = newest;
        op_end(pg, 0);
        return;
    }
    scan_again(pg);
    scan(pg, pg->op.order.timeline, lossless_start(pg), false, lossless_scanned);
}

void order_check_lossless(struct pg *pg)
{
    if (pg->process.pid != 0) {
        op_fail(pg, ERR_BUSY, "PostgreSQL is running");
        return;
    }
    if (pg->op.order.lsn == 0 || pg->op.order.lsn_end < pg->op.order.lsn) {
        op_fail(pg, ERR_INVALID, "no position to compare with");
        return;
    }
    if (pg->facts.control.valid) /* read since the server ended */
        lossless_control(pg, 0);
    else
        seq_control(pg, lossless_control);
}

/* ---- CHECK_DIVERGENCE ---- */

/* The beginning of our own timeline, if its file is here: one number may name two timelines. */
static void divergence_forked(struct pg *pg, int err)
{
    const struct history_job *history = (const struct history_job *)(void *)pg->op.done_job;
    struct history_position *local = &pg->op.local;

    if (pg->op.abort_err != 0 || (err != 0 && err != ERR_NOTFOUND)) {
        op_end(pg, err);
        return;
    }
    if (err == 0 && history->n > 0) {
        local->parent = history->lines[history->n - 1].timeline;
        local->fork = history->lines[history->n - 1].lsn;
    }
    compare_with_upstream(pg);
}

static void divergence_history(struct pg *pg, int err)
{
    struct history_job *history;

    if (err != 0) {
        op_end(pg, err);
        return;
    }
    history = history_job_new(pg, pg->op.local.timeline);
    op_job(pg, history != NULL ? &history->job : NULL, divergence_forked);
}

/* Our position is known. What a promotion reserved here that did not take place must not keep this
 * server from following: it may be the number of the primary. */
static void divergence_compare(struct pg *pg)
{
    struct files *files = files_new();

    assert(pg->op.local.timeline != 0);
    history_files_prepare(pg); /* the empty job waits for it */
    op_job(pg, files != NULL ? &files->job : NULL, divergence_history);
}

/* The shutdown checkpoint's end: equal to the switch point when the standby had all of it. */
static void divergence_checkpoint_end(struct pg *pg, int err)
{
    if (pg->op.abort_err != 0) {
        op_end(pg, err);
        return;
    }
    pg->op.result.errmsg[0] = '\0';
    pg->op.local.end = pg->op.scan.shutdown ? pg->op.scan.last_end : 0;
    divergence_compare(pg);
}

static void divergence_wal(struct pg *pg);

/* A crashed primary: where its WAL ends is where it would have to be cut. */
static void divergence_wal_end(struct pg *pg, int err)
{
    struct op *op = &pg->op;
    char errmsg[ERRMSG_LEN];

    if (op->abort_err != 0 || err == ERR_TIMEOUT) {
        op_end(pg, err);
        return;
    }
    op->result.errmsg[0] = '\0';
    if (waldump_scan_end(&op->scan, err == 0, buf_cstr(&op->text), errmsg) != PG_FOUND_LOSSLESS) {
        if (op->method++ == 0)
            divergence_wal(pg);
        else
            op_fail(pg, ERR_UNKNOWN, "%s", errmsg);
        return;
    }
    op->local.lsn =
        op->scan.last_end; /* compared like a standby's: beyond the switch point or not */
    divergence_compare(pg);
}

/* There may be many GB since the last checkpoint, and only their end matters. What a power cut has torn before it, and
 * recovery would not reach, makes the position greater: then more is cut. If that finds no end, all is read. */
static void divergence_wal(struct pg *pg)
{
    const struct pg_control *control = &pg->facts.control;
    uint32_t timeline = pg->op.local.timeline;
    uint64_t lsn = control->redo_lsn, start = lsn;

    if (timeline != control->timeline) { /* promoted, no checkpoint since: the redo position is on an earlier timeline */
        lsn = control->min_recovery_lsn;
        start = scan_start(pg, lsn, 2);
    }
    waldump_scan_init(&pg->op.scan, lsn, UINT64_MAX, pg->control.wal_block_size, control->wal_segment_size);
    scan(pg, timeline, start, pg->op.method == 0, divergence_wal_end);
}

static void divergence_control(struct pg *pg, int err)
{
    const struct pg_control *control = &pg->facts.control;
    struct history_position *local = &pg->op.local;

    if (err != 0) {
        op_end(pg, err);
        return;
    }
    waldump_scan_init(&pg->op.scan, control->redo_lsn, UINT64_MAX, pg->control.wal_block_size,
                      control->wal_segment_size);
    *local = (struct history_position){.timeline = control->timeline};
    switch (control->state) {
    case PG_CONTROL_SHUTDOWN_IN_RECOVERY:
    case PG_CONTROL_IN_ARCHIVE_RECOVERY:
        if (control->min_recovery_lsn != 0 && control->min_recovery_timeline != 0) {
            local->timeline = control->min_recovery_timeline;
            local->lsn = control->min_recovery_lsn;
            divergence_compare(pg);
            return;
        }
        /* fall through: "if 0/0: treat as former primary" */
        local->primary = true;
        local->lsn = control->checkpoint_lsn;
        break;
    case PG_CONTROL_SHUTDOWN:
        local->primary = true;
        local->lsn = control->checkpoint_lsn;
        break;
    default:
        local->timeline = control_timeline(control);
        divergence_wal(pg);
        return;
    }
    scan(pg, control->timeline, control->checkpoint_lsn, false, divergence_checkpoint_end);
}

/* A running standby: only IDENTIFY_SYSTEM tells the timeline of what it has replayed. The control
 * file is behind, and pg_stat_wal_receiver is empty just when this is asked. (The server's
 * streaming replication protocol; behaviour.md 7.3) */
static void divergence_identified(struct pg *pg, int err)
{
    const PGresult *res = pg->op.res;
    struct op *op = &pg->op;

    if (err != 0) {
        op_end(pg, err);
        return;
    }
    op->local = (struct history_position){.lsn = pg->facts.replayed_lsn};
    if (PQntuples(res) == 1 && PQnfields(res) >= 3)
        op->local.timeline = (uint32_t)strtoul(PQgetvalue(res, 0, 1), NULL, 10);
    if (op->local.timeline == 0 || !lsn_parse(PQgetvalue(res, 0, 2), &op->local.lsn)) {
        op_fail(pg, ERR_UNKNOWN, "IDENTIFY_SYSTEM of the local server was not understood");
        return;
    }
    /* It says up to where WAL was received: perhaps into the middle of a record that the new primary never had whole. */
    if (pg->facts.replayed_lsn != 0 && pg->facts.replayed_lsn < op->local.lsn)
        op->local.lsn = pg->facts.replayed_lsn;
    divergence_compare(pg);
}

static void divergence_from_facts(struct pg *pg, uint64_t lsn)
{
    pg->op.result.errmsg[0] = '\0';
    pg->op.local = (struct history_position){.timeline = pg->facts.timeline, .lsn = lsn};
    divergence_compare(pg);
}

static void divergence_identify(struct pg *pg, int err)
{
    const struct pg_facts *facts = &pg->facts;
    struct sql_params params = {.n = 0};

    if (err == 0) {
        op_sql_query(pg, "IDENTIFY_SYSTEM", QUERY_MS, divergence_identified);
    } else if (pg->op.abort_err == 0 && pg->op.method++ == 0) {
        /* pg_hba.conf treats a logical replication connection like an ordinary one to its database, so this works
         * wherever the status query does, at any wal_level. */
        pg->op.result.errmsg[0] = '\0';
        settings_local_params(pg, &params, "pgquorum check", NULL);
        sql_param(&params, "replication", "database");
        op_sql_open(pg, &params, divergence_identify);
    } else if (pg->op.abort_err == 0 && facts->receiver_streaming && facts->timeline != 0) {
        divergence_from_facts(pg, facts->replayed_lsn); /* no walsender is free: what streams is on that timeline */
    } else {
        op_end(pg, err);
    }
}

void order_check_divergence(struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;
    struct sql_params params = {.n = 0};

    if (facts->run == PG_RUN_UP && !facts->recovery) {
        op_fail(pg, ERR_INVALID, "PostgreSQL runs as a primary");
        return;
    }
    if (facts->run != PG_RUN_UP) {
        seq_control(pg, divergence_control);
        return;
    }
    if (facts->files_ms > facts->query_ms && facts->timeline != 0 && facts->received_lsn != 0) {
        divergence_from_facts(pg, facts->received_lsn); /* no SQL: the end of its WAL files bounds what it has replayed */
        return;
    }
    settings_local_replication_params(pg, &params);
    op_sql_open(pg, &params, divergence_identify);
}
