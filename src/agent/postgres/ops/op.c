#include "op.h"
#include "agent/postgres/pg.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

enum { STALL_MS = 60000 };

static void continue_with(struct pg *pg, int err)
{
    struct op_runner *op = &pg->op;
    op_next next = op->next;

    assert(next != NULL);
    op->next = NULL;
    op->until = NULL;
    uv_timer_stop(&op->timer);
    next(pg, op->abort_err != 0 ? op->abort_err : err);
}

static void keep_words(struct op_runner *op, const char *words)
{
    if (op->result.errmsg[0] == '\0')
        errmsg_set(op->result.errmsg, "%s", words);
}

/* ---- begin, end ---- */

static void deadline_cb(uv_timer_t *timer);

void op_limit(struct pg *pg, uint64_t timeout_ms)
{
    struct op_runner *op = &pg->op;

    if ((op->order.kind != PG_ORDER_STOP && op->order.kind != PG_ORDER_RESTART && op->order.kind != PG_ORDER_PROMOTE) ||
        op->order.deadline_ms != 0)
        return;
    if (timeout_ms == 0)
        uv_timer_stop(&op->deadline);
    else
        uv_timer_start(&op->deadline, deadline_cb, timeout_ms, 0);
}

static void deadline_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;

    keep_words(&pg->op, "the operation timed out");
    op_cancel(pg, ERR_TIMEOUT);
}

void op_begin(struct pg *pg, const struct pg_order *order, uint64_t timeout_ms)
{
    struct op_runner *op = &pg->op;
    uint64_t now_ms = pg_now_ms(pg);

    assert(!op->running);
    assert(op->depth == 0);
    op->running = true;
    op->ended = false;
    op->order = *order;
    memset(&op->result, 0, sizeof(op->result));
    op->result.kind = order->kind;
    op->abort_err = 0;
    op->next = NULL;
    op->began_ms = now_ms;
    pg->facts.order = order->kind;
    pg->facts.order_started_ms = now_ms;
    advance_note_recovery(pg);
    if (pg->facts.run != PG_RUN_STOPPING) /* repeating a stop is no progress */
        advance_note(pg);
    advance_check(pg);
    op_progress_unknown(pg);
    pg->facts.progress_bytes = pg->facts.progress_total = 0;
    if (order->deadline_ms != 0)
        timeout_ms = order->deadline_ms > now_ms ? order->deadline_ms - now_ms : 1;
    if (timeout_ms != 0)
        uv_timer_start(&op->deadline, deadline_cb, timeout_ms, 0);
}

void op_end(struct pg *pg, int err)
{
    struct op_runner *op = &pg->op;

    assert(op->running);
    assert(!op->ended);
    assert(op->next == NULL);
    uv_timer_stop(&op->deadline);
    op_sql_close(pg);
    op_free(pg);
    op->result.err = err;
    if (err == 0)
        op->result.errmsg[0] = '\0';
    else
        keep_words(op, err_text(err));
    if (op->order.kind == PG_ORDER_CLONE || op->order.kind == PG_ORDER_REWIND || op->order.kind == PG_ORDER_RECLAIM)
        pg_notify(pg, PG_EVENT_DATA_REPLACED);
    op->ended = true;
    pg_changed(pg);
}

void op_delivered(struct pg *pg)
{
    assert(pg->op.ended);
    pg->facts.order = PG_ORDER_NONE;
    pg->op.running = pg->op.ended = false;
    advance_check(pg);
}

void op_fail(struct pg *pg, int err, const char *fmt, ...)
{
    char words[ERRMSG_LEN];

    FORMAT_ARGUMENTS(words, sizeof(words), fmt);
    keep_words(&pg->op, words);
    op_end(pg, err);
}

static void stalled_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;
    uint64_t idle_ms = pg_now_ms(pg) - pg->facts.advanced_ms;

    if (idle_ms < STALL_MS - 2000) { /* the program is busy with local files */
        uv_timer_start(timer, stalled_cb, STALL_MS - idle_ms, 0);
        return;
    }
    errmsg_set(pg->op.result.errmsg, "%s has sent no data for %d seconds: the transfer was ended; check that server's disk",
               pg->op.order.upstream.name, STALL_MS / 1000);
    op_cancel(pg, ERR_TIMEOUT);
}

/* Rewinds and base backups have no deadline of their own, so its timer is free. */
static void expect_data(struct pg *pg, bool expected)
{
    if ((pg->op.order.kind != PG_ORDER_CLONE && pg->op.order.kind != PG_ORDER_REWIND) || pg->op.order.deadline_ms != 0)
        return;
    if (expected)
        uv_timer_start(&pg->op.deadline, stalled_cb, STALL_MS, 0);
    else
        uv_timer_stop(&pg->op.deadline);
}

/* Both programs report at most once a second, and only when data arrives. Before the first report the source may write a
 * checkpoint, and after the last one the files are synced. pg_basebackup's total is only an estimate. */
static bool more_follows(const char *line, uint64_t bytes, uint64_t total)
{
    const char *tablespaces = strstr(line, "%), ");
    unsigned done, all;

    return tablespaces != NULL && sscanf(tablespaces + 4, "%u/%u", &done, &all) == 2 ? done < all : bytes < total;
}

bool op_progress(struct pg *pg, const char *line)
{
    uint64_t bytes, total;
    unsigned percent;
    bool parsed = progress_parse(line, &bytes, &total, &percent);

    expect_data(pg, parsed && more_follows(line, bytes, total));
    if (!parsed)
        return false;
    if (percent != pg->facts.progress_percent)
        pg_changed(pg);
    if (bytes != pg->facts.progress_bytes)
        advance_note(pg);
    pg->facts.progress_percent = percent;
    pg->facts.progress_bytes = bytes;
    pg->facts.progress_total = total;
    return true;
}

void op_progress_unknown(struct pg *pg)
{
    pg->facts.progress_percent = 255;
}

/* After a cancellation too, whose error continue_with() passes on. */
static void waited_cb(uv_timer_t *timer)
{
    continue_with(timer->data, 0);
}

void op_cancel(struct pg *pg, int err)
{
    struct op_runner *op = &pg->op;

    if (!op->running || op->ended || op->abort_err != 0)
        return;
    op->abort_err = err;
    if (op->child != NULL) {
        child_cancel(op->child);
        return; /* its end continues */
    }
    if (op->job != NULL) {
        op->job->canceled = true;
        return; /* its end continues */
    }
    if (op->sql_busy) {
        op_sql_close(pg);
        op->sql_busy = false;
    }
    op->until = NULL;
    if (op->next != NULL)
        uv_timer_start(&op->timer, waited_cb, 0, 0);
}

/* ---- frames ---- */

void *op_enter(struct pg *pg, const struct sequence *sequence, op_next after)
{
    struct op_frame *frame;

    assert(pg->op.running && !pg->op.ended);
    assert(pg->op.depth < OP_DEPTH_MAX);
    frame = &pg->op.frames[pg->op.depth++];
    *frame = (struct op_frame){.sequence = sequence, .after = after};
    return frame->state;
}

void *op_state(const struct pg *pg, const struct sequence *sequence)
{
    assert(pg->op.depth > 0 && pg->op.frames[pg->op.depth - 1].sequence == sequence);
    return (void *)(uintptr_t)pg->op.frames[pg->op.depth - 1].state;
}

static op_next pop(struct op_runner *op)
{
    struct op_frame *frame = &op->frames[--op->depth];

    if (frame->sequence != NULL && frame->sequence->close != NULL)
        frame->sequence->close(frame->state);
    return frame->after;
}

void op_return(struct pg *pg, int err)
{
    op_next after = pg->op.depth > 0 ? pop(&pg->op) : op_end;

    assert(pg->op.next == NULL);
    after(pg, err);
}

bool op_return_if_error(struct pg *pg, int err)
{
    if (err != 0)
        op_return(pg, err);
    return err != 0;
}

void op_steps(struct pg *pg, const op_step *steps, op_next end)
{
    assert(pg->op.depth > 0);
    pg->op.frames[pg->op.depth - 1].steps = steps;
    pg->op.frames[pg->op.depth - 1].steps_end = end;
    op_continue(pg, 0);
}

void op_continue(struct pg *pg, int err)
{
    struct op_frame *frame;

    assert(pg->op.depth > 0 && pg->op.next == NULL);
    frame = &pg->op.frames[pg->op.depth - 1];
    assert(frame->steps != NULL);
    if (err != 0 || *frame->steps == NULL)
        frame->steps_end(pg, err);
    else
        (*frame->steps++)(pg, op_continue);
}

void op_free(struct pg *pg)
{
    while (pg->op.depth > 0)
        pop(&pg->op);
}

/* ---- steps ---- */

/* A step that could not even be started continues with its error all the same, later. */
static void failed_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;

    continue_with(pg, pg->op.result.err);
}

static void fail_later(struct pg *pg, int err)
{
    pg->op.result.err = err;
    uv_timer_start(&pg->op.timer, failed_cb, 0, 0);
}

static void job_cb(struct pg *pg, struct job *job)
{
    pg->op.job = NULL;
    if (job->err != 0)
        keep_words(&pg->op, job->errmsg);
    if (job->err == ERR_EXISTS)
        pg_notify(pg, PG_EVENT_OTHER_DATA);
    if (pg->op.next == NULL)
        return;
    pg->op.done_job = job;
    continue_with(pg, job->err);
    pg->op.done_job = NULL;
}

void op_job(struct pg *pg, struct job *job, op_next next)
{
    assert(pg->op.next == NULL);
    pg->op.next = next;
    pg->op.job = job;
    if (job != NULL)
        job_submit(pg, job, job_cb);
    else
        fail_later(pg, ERR_NOMEM);
}

void op_files(struct pg *pg, struct files *files, op_next next)
{
    op_job(pg, files != NULL ? &files->job : NULL, next);
}

static void child_cb_(void *ctx, const struct child_result *result)
{
    struct pg *pg = ctx;
    struct op_runner *op = &pg->op;

    op->child = NULL;
    if (pg->closing)
        return;
    expect_data(pg, false);
    buf_clear(&op->output);
    buf_clear(&op->errors);
    buf_append(&op->output, result->output, strlen(result->output));
    buf_append(&op->errors, result->errors, strlen(result->errors));
    if (result->err != 0 && op->abort_err == 0)
        keep_words(op, result->errmsg);
    continue_with(pg, result->err);
}

static void child_line(void *ctx, bool is_error, const char *line)
{
    struct pg *pg = ctx;

    if (!pg->closing)
        pg->op.line(pg, is_error, line);
}

void op_child(struct pg *pg, const struct child_options *options, op_next next)
{
    op_child_lines(pg, options, NULL, next);
}

void op_child_lines(struct pg *pg, const struct child_options *options, op_line line, op_next next)
{
    struct op_runner *op = &pg->op;
    struct child_options own = *options;
    int err = op->abort_err;

    assert(op->next == NULL);
    op->next = next;
    op->line = line;
    if (line != NULL)
        own.line = child_line;
    if (err == 0)
        err = child_start(pg->loop, &pg->open_handles, &own, child_cb_, pg, &op->child, op->result.errmsg);
    if (err != 0)
        fail_later(pg, err);
}

static void sql_step_cb(void *ctx, int err, const PGresult *res)
{
    struct pg *pg = ctx;
    struct op_runner *op = &pg->op;

    op->sql_busy = false;
    if (err != 0)
        keep_words(op, sql_errmsg(op->sql));
    op->res = res;
    continue_with(pg, err);
    op->res = NULL;
}

void op_sql_open(struct pg *pg, const struct sql_params *params, op_next next)
{
    op_sql_open_within(pg, params, 5000, next);
}

void op_sql_open_within(struct pg *pg, const struct sql_params *params, uint64_t timeout_ms, op_next next)
{
    struct sql_request request = {.params = params, .login_ms = timeout_ms, .cb = sql_step_cb, .ctx = pg};
    struct op_runner *op = &pg->op;

    assert(op->next == NULL);
    op->next = next;
    sql_drop(&op->sql);
    op->sql_busy = op->abort_err == 0 && sql_start(&op->sql, pg->loop, &pg->open_handles, request);
    if (!op->sql_busy)
        fail_later(pg, ERR_NOMEM);
}

void op_sql_query(struct pg *pg, const char *text, uint64_t timeout_ms, op_next next)
{
    struct op_runner *op = &pg->op;

    assert(op->next == NULL);
    op->next = next;
    op->sql_busy = op->abort_err == 0 && op->sql != NULL && sql_query(op->sql, text, timeout_ms, sql_step_cb, pg) == 0;
    if (!op->sql_busy)
        fail_later(pg, ERR_CONN);
}

void op_sql_close(struct pg *pg)
{
    sql_drop(&pg->op.sql);
}

void op_wait(struct pg *pg, uint64_t ms, op_next next)
{
    assert(pg->op.next == NULL);
    pg->op.next = next;
    uv_timer_start(&pg->op.timer, waited_cb, pg->op.abort_err != 0 ? 0 : ms, 0);
}

void op_until(struct pg *pg, int (*until)(struct pg *pg), uint64_t poll_ms, op_next next)
{
    struct op_runner *op = &pg->op;

    assert(op->next == NULL);
    op->next = next;
    if (op->abort_err != 0) {
        uv_timer_start(&op->timer, waited_cb, 0, 0);
        return;
    }
    op->until = until;
    op->poll_ms = poll_ms;
    if (poll_ms != 0)
        pg_notify(pg, PG_EVENT_OPERATION_POLLS);
    pg_changed(pg); /* it may be true already */
}

void op_check_until(struct pg *pg)
{
    struct op_runner *op = &pg->op;
    int rv;

    if (op->until == NULL)
        return;
    rv = op->until(pg);
    if (rv == 0)
        return;
    op->until = NULL;
    continue_with(pg, rv < 0 ? -rv : 0);
}

bool op_command(struct pg *pg, const char *command, const char *const *args,
                const char *const *extra, uint64_t timeout_ms, op_line line, op_next next)
{
    const char *argv[PG_ARGV_MAX];
    struct child_options options = {.argv = argv, .extra = extra, .passfile = pg->pgpass, .timeout_ms = timeout_ms,
                                    .capable = true};
    buf_auto words = {.max = 1 << 16};
    unsigned n, i;

    if (command == NULL || command[0] == '\0')
        return false;
    if (words_split(command, &words, &n) != 0 || n > PG_ARGV_MAX - 16) {
        pg->op.next = next;
        keep_words(&pg->op, "a configured command cannot be split into arguments");
        fail_later(pg, ERR_INVALID);
        return true;
    }
    i = argv_append(argv, 0, &words, n);
    for (; args != NULL && *args != NULL && i < PG_ARGV_MAX - 1; args++)
        argv[i++] = *args;
    argv[i] = NULL;
    op_child_lines(pg, &options, line, next);
    return true;
}

void op_init(struct pg *pg)
{
    op_progress_unknown(pg);
    buf_init(&pg->op.output, PG_OUTPUT_MAX + 1);
    buf_init(&pg->op.errors, PG_OUTPUT_MAX + 1);
}

void op_close(struct pg *pg)
{
    struct op_runner *op = &pg->op;

    if (op->child != NULL)
        child_cancel(op->child);
    if (op->job != NULL)
        op->job->canceled = true;
    op_sql_close(pg);
    op->next = NULL;
    op->until = NULL;
    buf_close(&op->output);
    buf_close(&op->errors);
}
