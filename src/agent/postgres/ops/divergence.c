/* CHECK_DIVERGENCE: finds where the WAL of this data directory ends, and compares that with the upstream's history.
 * What is not known for certain is an error, never a finding. */

#include "dispatch.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/pg.h"
#include "pgdata/wal/segment.h"
#include "agent/postgres/wal/wal_scan.h"
#include "pgquorum/base/lsn.h"

#include <assert.h>
#include <stdlib.h>
#include <sys/param.h>

enum { QUERY_MS = 5000 };

struct divergence {
    struct history_position local;
    struct history_position *ancestors;
    struct wal_scan scan;
    unsigned logins_failed, scans_failed;
    bool unreplayed; /* local.timeline is that of WAL which replay has not reached */
};

static void divergence_close(void *state)
{
    free(((struct divergence *)state)->ancestors);
}

OP_STATE(struct divergence, divergence_close);

/* Reads from `start` on. A record must begin or end at `lsn`. */
static void scan(struct pg *pg, uint64_t start, uint64_t lsn, bool near_end, op_next next)
{
    struct wal_scan_request request = {.timeline = self(pg)->local.timeline, .start = start, .lsn = lsn,
                                       .exact = start == lsn, .near_end = near_end};

    seq_wal_scan(pg, request, &self(pg)->scan, next);
}

/* One position for each line: where that timeline ends. NULL without memory. */
static struct history_position *ancestors_of(const struct history_job *history)
{
    struct history_position *ancestors = calloc(history->n, sizeof(*ancestors));

    for (unsigned i = 0; ancestors != NULL && i < history->n; i++) {
        ancestors[i].timeline = history->lines[i].timeline;
        ancestors[i].lsn = history->lines[i].lsn;
        if (i > 0) {
            ancestors[i].parent = ancestors[i - 1].timeline;
            ancestors[i].fork = ancestors[i - 1].lsn;
        }
    }
    /* A timeline can fork before its parent began, and then has none of the WAL in between. */
    for (unsigned i = history->n - 1; ancestors != NULL && i > 0; i--)
        ancestors[i - 1].lsn = MIN(ancestors[i - 1].lsn, ancestors[i].lsn);
    return ancestors;
}

/* The beginning of our own timeline, if its file is here: one number may name two timelines. */
static void divergence_forked(struct pg *pg, int err)
{
    const struct history_job *history = (const struct history_job *)(void *)pg->op.done_job;
    struct history_position *local = &self(pg)->local;

    if (pg->op.abort_err != 0 || (err != 0 && err != ERR_NOTFOUND)) {
        op_end(pg, err);
        return;
    }
    if (err == 0 && history->n > 0) {
        local->parent = history->lines[history->n - 1].timeline;
        local->fork = history->lines[history->n - 1].lsn;
        local->lsn = self(pg)->unreplayed ? local->fork : local->lsn;
        self(pg)->ancestors = ancestors_of(history);
        if (self(pg)->ancestors == NULL) {
            op_end(pg, ERR_NOMEM);
            return;
        }
    }
    compare_with_upstream(pg, local, self(pg)->ancestors, err == 0 ? history->n : 0);
}

static void divergence_history(struct pg *pg, int err)
{
    struct history_job *history;

    if (op_return_if_error(pg, err))
        return;
    history = history_job_new(pg, self(pg)->local.timeline);
    op_job(pg, history != NULL ? &history->job : NULL, divergence_forked);
}

struct end_job {
    struct job job;
    char dir[PG_PATH_LEN];
    uint32_t segment_size, block_size;
    struct wal_position end;
};

/* If a file cannot be read, the position before it is the best that is known. */
static void end_run(struct job *job)
{
    struct end_job *find = (struct end_job *)(void *)job;

    (void)wal_end_find(find->dir, find->segment_size, find->block_size, UINT64_MAX, &find->end);
}

static void divergence_newest(struct pg *pg, int err)
{
    const struct end_job *find = (const struct end_job *)(void *)pg->op.done_job;

    if (op_return_if_error(pg, err))
        return;
    if (find->end.timeline > self(pg)->local.timeline) {
        self(pg)->local = (struct history_position){.timeline = find->end.timeline, .lsn = find->end.lsn};
        self(pg)->unreplayed = true;
    }
    divergence_history(pg, 0);
}

/* S86. A standby's WAL can go on in later timelines than pg_control or its replay show. The search for commits must
 * read the last of them, so the position moves to its beginning. */
static void divergence_prepared(struct pg *pg, int err)
{
    struct end_job *find;

    if (err != 0 || !pg->op.order.whole_wal || self(pg)->local.primary) {
        divergence_history(pg, err);
        return;
    }
    if ((find = job_new(sizeof(*find), end_run)) != NULL) {
        pg_data_path(pg, "pg_wal", find->dir);
        find->segment_size = pg->control.control.wal_segment_size;
        find->block_size = pg->control.wal_block_size;
        find->end = (struct wal_position){.timeline = self(pg)->local.timeline, .lsn = self(pg)->local.lsn};
    }
    op_job(pg, find != NULL ? &find->job : NULL, divergence_newest);
}

/* Our position is known. What a promotion reserved here that did not take place must not keep this
 * server from following: it may be the number of the primary. */
static void divergence_compare(struct pg *pg)
{
    struct files *files = files_new();

    assert(self(pg)->local.timeline != 0);
    history_files_prepare(pg); /* the empty job waits for it */
    op_files(pg, files, divergence_prepared);
}

/* The shutdown checkpoint's end: equal to the switch point when the standby had all of it. */
static void divergence_checkpoint_end(struct pg *pg, int err)
{
    (void)err; /* then the end stays unknown */
    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    pg->op.result.errmsg[0] = '\0';
    self(pg)->local.end = wal_is_shutdown(&self(pg)->scan.last) ? self(pg)->scan.last.end : 0;
    divergence_compare(pg);
}

static void divergence_wal(struct pg *pg);

/* A crashed primary: where its WAL ends is where it would have to be cut. */
static void divergence_wal_end(struct pg *pg, int err)
{
    struct divergence *check = self(pg);

    if (op_return_if_error(pg, err))
        return;
    if (!check->scan.met || check->scan.last.end == 0) {
        if (check->scans_failed++ == 0)
            divergence_wal(pg);
        else
            op_fail(pg, ERR_UNKNOWN, "the WAL of the last checkpoint is missing or damaged");
        return;
    }
    check->local.lsn = check->scan.last.end; /* compared like a standby's: beyond the switch point or not */
    divergence_compare(pg);
}

/* There may be many GB since the last checkpoint, and only their end matters. What a power cut has torn before it, and
 * recovery would not reach, makes the position greater: then more is cut. If that finds no end, all is read. */
static void divergence_wal(struct pg *pg)
{
    const struct pg_control *control = &pg->facts.control;
    uint32_t timeline = self(pg)->local.timeline;
    uint64_t lsn = control->redo_lsn, start = lsn;

    if (timeline != control->timeline) { /* promoted, no checkpoint since: the redo position is on an earlier timeline */
        lsn = control->min_recovery_lsn;
        start = wal_scan_start(pg, lsn, 2);
    }
    scan(pg, start, lsn, self(pg)->scans_failed == 0, divergence_wal_end);
}

static void divergence_control(struct pg *pg, int err)
{
    const struct pg_control *control = &pg->facts.control;
    struct history_position *local = &self(pg)->local;
    bool in_recovery =
        control->state == PG_CONTROL_SHUTDOWN_IN_RECOVERY || control->state == PG_CONTROL_IN_ARCHIVE_RECOVERY;

    if (op_return_if_error(pg, err))
        return;
    *local = (struct history_position){.timeline = control->timeline};
    if (in_recovery && control->min_recovery_lsn != 0 && control->min_recovery_timeline != 0) {
        local->timeline = control->min_recovery_timeline;
        local->lsn = control->min_recovery_lsn;
        divergence_compare(pg);
    } else if (in_recovery || control->state == PG_CONTROL_SHUTDOWN) { /* at 0/0 it counts as a former primary */
        local->primary = true;
        local->lsn = control->checkpoint_lsn;
        scan(pg, control->checkpoint_lsn, control->redo_lsn, false, divergence_checkpoint_end);
    } else {
        local->timeline = control_timeline(control);
        divergence_wal(pg);
    }
}

/* A running standby: only IDENTIFY_SYSTEM tells the timeline of what it has replayed. The control
 * file is behind, and pg_stat_wal_receiver is empty just when this is asked. */
static void divergence_identified(struct pg *pg, int err)
{
    const PGresult *res = pg->op.res;
    struct divergence *check = self(pg);

    if (op_return_if_error(pg, err))
        return;
    check->local = (struct history_position){.lsn = pg->facts.replayed_lsn};
    if (PQntuples(res) == 1 && PQnfields(res) >= 3)
        check->local.timeline = (uint32_t)strtoul(PQgetvalue(res, 0, 1), NULL, 10);
    if (check->local.timeline == 0 || !lsn_parse(PQgetvalue(res, 0, 2), &check->local.lsn)) {
        op_fail(pg, ERR_UNKNOWN, "IDENTIFY_SYSTEM of the local server was not understood");
        return;
    }
    /* It says up to where WAL was received: perhaps into the middle of a record that the new primary never had whole. */
    if (pg->facts.replayed_lsn != 0 && pg->facts.replayed_lsn < check->local.lsn)
        check->local.lsn = pg->facts.replayed_lsn;
    divergence_compare(pg);
}

static void divergence_from_facts(struct pg *pg, uint64_t lsn)
{
    pg->op.result.errmsg[0] = '\0';
    self(pg)->local = (struct history_position){.timeline = pg->facts.timeline, .lsn = lsn};
    divergence_compare(pg);
}

static void divergence_identify(struct pg *pg, int err)
{
    const struct pg_facts *facts = &pg->facts;
    struct sql_params params = {.n = 0};

    if (err == 0) {
        op_sql_query(pg, "IDENTIFY_SYSTEM", QUERY_MS, divergence_identified);
    } else if (pg->op.abort_err == 0 && self(pg)->logins_failed++ == 0) {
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
    op_enter(pg, &sequence, op_end);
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
