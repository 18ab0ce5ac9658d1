/* Runs the job "keep_files" (jobs/scrub/keep_files.c), and decides from its result whether the operation goes on. */

#include "keep_files.h"

#include "agent/postgres/ops/upstream_job.h"
#include "agent/postgres/pg.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/log.h"
#include "pgquorum/pgdata/pgparse.h"

#include <stdio.h>

struct keeping {
    json_t *result; /* NULL if the job has failed */
};

static void keeping_close(void *state)
{
    json_decref(((struct keeping *)state)->result);
}

OP_STATE(struct keeping, keeping_close);

/* A base backup needs no SQL login on its source, so a cluster that has none must still be able to take one. */
static int take_result(struct pg *pg, const json_t *result)
{
    const char *source = pg->op.order.upstream.name;
    const char *no_login = keep_files_result_of(result).no_login, *no_room = keep_files_result_of(result).no_room;

    if (no_login[0] != '\0' && pg->op.order.kind == PG_ORDER_REWIND)
        return errmsg_fail(ERR_CONN, pg->op.result.errmsg, "cannot rewind from %s: %s", source, login_error(no_login));
    if (no_login[0] != '\0' && pg->facts.files_without_room[0] == '\0') {
        log_warning(pg->cfg.log, "not checking whether %s has lost files: %s", source, no_login);
        return 0;
    }
    if (no_login[0] == '\0')
        snprintf(pg->facts.files_without_room, sizeof(pg->facts.files_without_room), "%s", no_room);
    if (pg->facts.files_without_room[0] == '\0')
        return 0;
    /* A certain loss stops the operation even if another clean standby streams. That standby may be a copy of the
     * source, and then looks clean without these files (S97). */
    if (pg->op.order.keep.files == KEEP_FILES_OR_FAIL || no_login[0] != '\0' || keep_files_result_of(result).certain)
        return errmsg_fail(ERR_NOSPACE, pg->op.result.errmsg, "%s", pg->facts.files_without_room);
    log_warning(pg->cfg.log, "%s; going on, since another clean standby streams", pg->facts.files_without_room);
    pg->facts.files_without_room[0] = '\0';
    return 0;
}

static bool is_for_reinit(const struct pg *pg)
{
    return pg->op.order.keep.files == KEEP_DIFFERING_IF_ABLE || pg->op.order.keep.files == KEEP_DIFFERING_OR_FAIL;
}

/* The operator's request waits for nothing: whatever the obstacle is, it fails or goes on (S147). */
static int take_for_reinit(struct pg *pg, const json_t *result)
{
    const char *no_room = keep_files_result_of(result).no_room;
    char why[ERRMSG_LEN];

    errmsg_set(why, "%s", no_room[0] != '\0' ? no_room : keep_files_result_of(result).no_login);
    if (result == NULL)
        errmsg_set(why, "%s", pg->op.result.errmsg);
    pg->op.result.errmsg[0] = '\0';
    if (why[0] == '\0')
        return 0;
    if (pg->op.order.keep.files == KEEP_DIFFERING_IF_ABLE) {
        log_warning(pg->cfg.log, "the files that differ are not kept: %s; going on, since that was forced", why);
        return 0;
    }
    pg->op.result.files_not_kept = true;
    return errmsg_fail(ERR_IO, pg->op.result.errmsg, "the files that differ are not kept: %s", why);
}

static void job_ended(struct pg *pg, int err)
{
    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    if (is_for_reinit(pg))
        err = take_for_reinit(pg, self(pg)->result);
    else if (err == 0)
        err = take_result(pg, self(pg)->result);
    op_return(pg, err);
}

void seq_keep_files(struct pg *pg, op_next after)
{
    const struct pg_order *order = &pg->op.order;
    json_t *input;

    if (order->keep.files == KEEP_NO_FILES) {
        after(pg, 0);
        return;
    }
    op_enter(pg, &sequence, after);
    input = json_pack("{s:s, s:I, s:s*}", "source", order->upstream.name, "fork_lsn", (json_int_t)order->lsn,
                      "differences", is_for_reinit(pg) ? order->differences : NULL);
    seq_upstream_job(pg, "keep_files", "compare the files with those of", input, &self(pg)->result, job_ended);
}

void keep_files_check(struct pg *pg)
{
    struct pg_facts *facts = &pg->facts;
    bool has_data = facts->data == PG_DATA_USED || facts->half_rewound;

    if (!has_data || pg_is_open(facts) || (facts->run == PG_RUN_UP && facts->receiver_streaming))
        facts->files_without_room[0] = '\0';
}
