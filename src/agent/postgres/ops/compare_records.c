#include "compare_records.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/ops/upstream_job.h"
#include "agent/postgres/pg.h"
#include "os/job.h"
#include "pgdata/conf/module_protocol.h"
#include "pgdata/wal/wal_compare.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/lsn.h"

#include <stdio.h>
#include <sys/param.h>

struct records {
    const char *history;
    uint64_t overlap_lsn; /* from MODULE_OVERLAP_DIFFERS; 0: the WAL receiver awaits no verdict */
    uint64_t from_lsn;
    json_t *result;
};

static void records_close(void *state)
{
    json_decref(((struct records *)state)->result);
}

OP_STATE(struct records, records_close);

/* ---- the WAL receiver's question (resume_stream.h) ---- */

struct overlap_task {
    struct job job;
    char question[PG_PATH_LEN + sizeof(MODULE_OVERLAP_DIFFERS)], verdict[PG_PATH_LEN + sizeof(MODULE_OVERLAP_DAMAGED)];
    uint64_t lsn;
};

static void read_question(struct job *job)
{
    struct overlap_task *task = (struct overlap_task *)(void *)job;
    char text[LSN_LEN];

    if (!file_head(task->question, text, sizeof(text)) || !lsn_parse(text, &task->lsn))
        task->lsn = 0;
}

static void allow_stream(struct job *job)
{
    const struct overlap_task *task = (const struct overlap_task *)(void *)job;

    (void)rename(task->question, task->verdict);
}

static void run_on_question(struct pg *pg, void (*run)(struct job *job), op_next next)
{
    struct overlap_task task = {.job.run = run};

    snprintf(task.question, sizeof(task.question), "%s/" MODULE_OVERLAP_DIFFERS, pg->data_dir);
    snprintf(task.verdict, sizeof(task.verdict), "%s/" MODULE_OVERLAP_DAMAGED, pg->data_dir);
    op_job(pg, JOB_COPY(task), next);
}

/* S64. Only proven damage is followed. Otherwise the standby may have the last copy of commits. */
static void answer_question(struct pg *pg, struct compare_wal_result result)
{
    if (result.agreement != WAL_DIFFERS && result.sequel == WAL_SEQUEL_OURS) {
        log_warning(pg->cfg.log,
                    "the upstream's copy of the last replayed WAL is damaged; keeping ours, and streaming on");
        run_on_question(pg, allow_stream, op_return);
        return;
    }
    if (result.sequel == WAL_SEQUEL_OTHER)
        log_error(pg->cfg.log, "the upstream's WAL differs from the last replayed WAL, and nothing shows that it is "
                               "merely damaged");
    /* Where the policy has asked for the comparison, it judges `records`. */
    if ((result.agreement == WAL_DIFFERS && pg->op.order.records_lsn == 0) || result.sequel == WAL_SEQUEL_OTHER)
        pg->op.result.ahead = true;
    op_return(pg, 0);
}

/* ---- the comparison ---- */

static void compared(struct pg *pg, int err)
{
    const char *primary = pg->op.order.upstream.name;
    char from[LSN_LEN], lsn[LSN_LEN];
    enum wal_agreement agreement;

    if (op_return_if_error(pg, err))
        return;
    agreement = (enum wal_agreement)compare_wal_result_of(self(pg)->result).agreement;
    if (pg->op.order.records_lsn != 0)
        pg->op.result.records = agreement;
    lsn_text(self(pg)->from_lsn, from);
    lsn_text(compare_wal_result_of(self(pg)->result).lsn, lsn);
    if (agreement == WAL_DIFFERS)
        log_error(pg->cfg.log, "the WAL here differs from that of %s at %s, on a shared timeline", primary, lsn);
    else if (agreement == WAL_AGREES)
        log_info(pg->cfg.log, "the WAL records from %s to %s agree with those of %s", from, lsn, primary);
    else
        log_warning(pg->cfg.log, "not all WAL since %s can be compared with that of %s: one side lacks some", from,
                    primary);
    if (self(pg)->overlap_lsn != 0)
        answer_question(pg, compare_wal_result_of(self(pg)->result));
    else
        op_return(pg, 0);
}

/* 0: nothing is to be compared. */
static uint64_t first_compared_lsn(struct pg *pg)
{
    const struct pg_result *result = &pg->op.result;
    uint64_t end_lsn = result->fork_lsn != 0 ? MIN(result->fork_lsn, result->lsn) : result->lsn;
    uint32_t size = pg->facts.control.wal_segment_size;

    if (pg->op.order.records_lsn == 0)
        return self(pg)->overlap_lsn / size * size;
    if (pg->op.order.records_lsn != RECORDS_LAST)
        return pg->op.order.records_lsn;
    return end_lsn > size ? (end_lsn - 1) / size * size : 0;
}

/* Twin timelines are known to differ. Without its fork, a diverged member has no range in which to agree. */
static bool has_range(const struct pg *pg)
{
    const struct pg_result *result = &pg->op.result;

    if (pg->facts.control.wal_segment_size == 0 || result->finding == PG_FOUND_TWIN)
        return false;
    return result->finding == PG_FOUND_SAME || result->fork_lsn != 0;
}

static json_t *job_input(const struct pg *pg)
{
    const struct pg_result *result = &pg->op.result;
    json_t *input = json_object();

    json_add(input, "from_lsn", json_integer((json_int_t)self(pg)->from_lsn));
    json_add(input, "own_lsn", json_integer((json_int_t)result->lsn));
    json_add(input, "fork_lsn", json_integer((json_int_t)result->fork_lsn));
    json_add(input, "timeline", json_integer(result->own_timeline));
    json_add(input, "primary_timeline", json_integer(result->timeline));
    json_add(input, "segment_size", json_integer(pg->facts.control.wal_segment_size));
    json_add(input, "block_size", json_integer(pg->control.wal_block_size));
    json_add_true(input, "stopped", pg->facts.run == PG_RUN_NONE);
    json_add(input, "overlap_lsn", json_integer((json_int_t)self(pg)->overlap_lsn));
    json_add_text(input, "history", self(pg)->history);
    return input;
}

/* A question is outdated once replay has gone on, as from the archive. */
static void question_read(struct pg *pg, int err)
{
    uint64_t asked_lsn;

    if (op_return_if_error(pg, err))
        return;
    asked_lsn = ((const struct overlap_task *)(void *)pg->op.done_job)->lsn;
    if (pg->op.result.finding == PG_FOUND_SAME && pg->facts.run != PG_RUN_NONE && asked_lsn == pg->facts.replayed_lsn)
        self(pg)->overlap_lsn = asked_lsn;
    self(pg)->from_lsn = first_compared_lsn(pg);
    if (self(pg)->from_lsn == 0)
        op_return(pg, 0);
    else
        seq_upstream_job(pg, "compare_wal", "compare the WAL with that of", job_input(pg), &self(pg)->result, compared);
}

void seq_compare_records(struct pg *pg, const char *history, op_next after)
{
    if (!has_range(pg)) {
        after(pg, 0);
        return;
    }
    op_enter(pg, &sequence, after);
    self(pg)->history = history;
    run_on_question(pg, read_question, question_read);
}
