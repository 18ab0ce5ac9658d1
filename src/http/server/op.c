#include "http/internal.h"

#include <assert.h>
#include <stdlib.h>

enum { WRITE_MS = 5000 };

void *pending_new(struct http_request *r, size_t size,
                  void (*step)(struct http_op *op, bool expired))
{
    struct http *h = r->http;
    struct http_op *op;

    assert(size >= sizeof *op);
    if (h->ops_nr >= HTTP_OPS_MAX) {
        reply_text(r, 503, "too many requests are waiting");
        return NULL;
    }
    op = calloc(1, size);
    if (op == NULL) {
        reply_error(r, 500, err_text(ERR_NOMEM));
        return NULL;
    }
    op->http = h;
    op->request = r;
    op->deadline_ms = UINT64_MAX;
    op->step = step;
    op->next = h->ops;
    if (op->next != NULL)
        op->next->prev = op;
    h->ops = op;
    h->ops_nr++;
    connection_wait(r, op);
    return op;
}

static void pending_unlink(struct http_op *op)
{
    struct http *h = op->http;

    if (h == NULL)
        return;
    if (op->prev != NULL)
        op->prev->next = op->next;
    else
        h->ops = op->next;
    if (op->next != NULL)
        op->next->prev = op->prev;
    op->prev = op->next = NULL;
    op->http = NULL;
    assert(h->ops_nr > 0);
    h->ops_nr--;
}

static void pending_free(struct http_op *op)
{
    pending_unlink(op);
    if (op->close != NULL)
        op->close(op);
    free(op);
}

/* The bound counts operations with a callback outstanding too: a client that asks and leaves must
 * not pile up proposals. */
void pending_end(struct http_op *op)
{
    assert(!op->ended);
    if (op->request != NULL)
        connection_wait(op->request, NULL);
    op->request = NULL;
    op->ended = true;
    if (op->callbacks == 0)
        pending_free(op);
}

bool pending_called(struct http_op *op)
{
    assert(op->callbacks > 0);
    op->callbacks--;
    if (!op->ended)
        return true;
    if (op->callbacks == 0)
        pending_free(op);
    return false;
}

void op_set_deadline(struct http_op *op, uint64_t in_ms)
{
    assert(op->step != NULL);
    op->deadline_ms = http_now(op->http) + in_ms;
    http_due(op->http, op->deadline_ms);
}

uint64_t op_write_ms(const struct http *h)
{
    uint64_t retry_timeout_ms = agent_dynconf(h->agent)->retry_timeout_ms;

    return retry_timeout_ms > WRITE_MS ? retry_timeout_ms : WRITE_MS;
}

void op_step_all(struct http *h)
{
    for (struct http_op *op = h->ops, *next; op != NULL; op = next) {
        next = op->next;
        if (!op->ended && op->step != NULL)
            op->step(op, false);
    }
}

uint64_t op_expire_all(struct http *h, uint64_t now_ms)
{
    uint64_t due = UINT64_MAX;

    for (struct http_op *op = h->ops, *next; op != NULL; op = next) {
        next = op->next;
        if (op->ended)
            continue;
        if (op->deadline_ms <= now_ms)
            op->step(op, true);
        else if (op->deadline_ms < due)
            due = op->deadline_ms;
    }
    return due;
}

void op_detach_all(struct http *h)
{
    while (h->ops != NULL) {
        struct http_op *op = h->ops;

        assert(op->ended); /* its connection was closed */
        pending_unlink(op);
    }
}

void op_reply(struct http_op *op, int code, const char *fmt, ...)
{
    struct http_request *r = op->request;
    char text[1024];

    FORMAT_ARGUMENTS(text, sizeof text, fmt);
    pending_end(op);
    reply_text(r, code, text);
}

void op_reply_error(struct http_op *op, int code, const char *message)
{
    struct http_request *r = op->request;

    pending_end(op);
    reply_error(r, code, message);
}

void op_reply_failed(struct http_op *op, int code, const char *what, int err, const char *reason)
{
    assert(err != 0);
    if (err == ERR_UNKNOWN) {
        op->request->answer_code = CODE_OUTCOME_UNKNOWN;
        op_reply(op, 503, "%s", err_text(ERR_UNKNOWN));
    } else {
        op_reply(op, code, "%s: %.*s", what, REASON_LEN - 1, reason != NULL && reason[0] != 0 ? reason : err_text(err));
    }
}

void op_propose(struct http_op *op, const struct command *command, const char *failure,
                void (*cb)(void *ctx, int err, uint64_t index, const char *reason))
{
    int rv;

    op->failure = failure;
    op->callbacks++;
    rv = dcs_propose(agent_dcs(op->http->agent), command, op_write_ms(op->http), cb, op);
    if (rv == 0)
        return;
    op->callbacks--;
    op_reply_failed(op, 503, failure, rv, NULL);
}

bool op_committed(struct http_op *op, int err, const char *reason)
{
    if (!pending_called(op))
        return false;
    if (err != 0)
        op_reply_failed(op, err == ERR_REJECTED ? 409 : 503, op->failure, err, reason);
    return err == 0;
}
