#include "compare_records.h"

#include "agent/postgres/ops/op.h"
#include "agent/postgres/ops/upstream_job.h"
#include "agent/postgres/pg.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/lsn.h"

#include <sys/param.h>

struct records {
    uint64_t from_lsn;
    json_t *result;
};

static void records_close(void *state)
{
    json_decref(((struct records *)state)->result);
}

OP_STATE(struct records, records_close);

static void compared(struct pg *pg, int err)
{
    const char *primary = pg->op.order.upstream.name;
    char from[LSN_LEN], lsn[LSN_LEN];

    if (op_return_if_error(pg, err))
        return;
    pg->op.result.records = (enum wal_agreement)compare_wal_result_of(self(pg)->result).agreement;
    lsn_text(self(pg)->from_lsn, from);
    lsn_text(compare_wal_result_of(self(pg)->result).lsn, lsn);
    if (pg->op.result.records == WAL_DIFFERS)
        log_error(pg->cfg.log, "the WAL here differs from that of %s at %s, on a shared timeline", primary, lsn);
    else if (pg->op.result.records == WAL_AGREES)
        log_info(pg->cfg.log, "the WAL records from %s to %s agree with those of %s", from, lsn, primary);
    else
        log_warning(pg->cfg.log, "not all WAL since %s can be compared with that of %s: one side lacks some", from,
                    primary);
    op_return(pg, 0);
}

static uint64_t first_compared_lsn(const struct pg *pg)
{
    const struct pg_result *result = &pg->op.result;
    uint64_t end_lsn = result->fork_lsn != 0 ? MIN(result->fork_lsn, result->lsn) : result->lsn;
    uint32_t size = pg->facts.control.wal_segment_size;

    if (pg->op.order.records_lsn != RECORDS_LAST)
        return pg->op.order.records_lsn;
    return end_lsn > size ? (end_lsn - 1) / size * size : 0;
}

/* Twin timelines are known to differ. Without its fork, a diverged member has no range in which to agree. */
static bool has_range(const struct pg *pg)
{
    const struct pg_result *result = &pg->op.result;

    if (pg->op.order.records_lsn == 0 || pg->facts.control.wal_segment_size == 0 || result->finding == PG_FOUND_TWIN)
        return false;
    return (result->finding == PG_FOUND_SAME || result->fork_lsn != 0) && first_compared_lsn(pg) != 0;
}

static json_t *job_input(const struct pg *pg, const char *history)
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
    json_add_text(input, "history", history);
    return input;
}

void seq_compare_records(struct pg *pg, const char *history, op_next after)
{
    if (!has_range(pg)) {
        after(pg, 0);
        return;
    }
    op_enter(pg, &sequence, after);
    self(pg)->from_lsn = first_compared_lsn(pg);
    seq_upstream_job(pg, "compare_wal", "compare the WAL with that of", job_input(pg, history), &self(pg)->result,
                     compared);
}
