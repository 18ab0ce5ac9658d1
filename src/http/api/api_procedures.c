/* Lists, starts, steers and cancels procedures: operations of many steps, such as a rolling restart, whose state is
 * kept in the Raft log.
 *
 * GET /procedures, POST /procedures {"kind", "arguments"}, PATCH /procedures/ID {"request"} and DELETE /procedures/ID
 * (docs/operate/settings.md#procedures). */

#include "http/internal.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/api/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/state_procedures.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A suspended procedure is shown as running, because clients take a parked one to wait for the operator. */
static struct api_procedure describe(struct http *h, struct json_pool *pool, const struct state_procedure *p)
{
    static const enum api_procedure_state states[] = {
        [PROCEDURE_RUNNING] = API_PROCEDURE_RUNNING,     [PROCEDURE_PARKED] = API_PROCEDURE_PARKED,
        [PROCEDURE_SUCCEEDED] = API_PROCEDURE_SUCCEEDED, [PROCEDURE_FAILED] = API_PROCEDURE_FAILED,
        [PROCEDURE_CANCELED] = API_PROCEDURE_CANCELED,
    };
    const struct member_status *status = NULL;
    bool suspended = p == procedure_suspended(&agent_state(h->agent)->procedures);
    bool shows_data = strcmp(p->kind, PROCEDURE_RESTORE) == 0 || strcmp(p->kind, PROCEDURE_UPGRADE) == 0;
    json_t *data = json_pool_keep(pool, json_from_text(p->data));
    struct api_procedure row = {
        .present = true,
        .id = p->id,
        .state = states[suspended ? PROCEDURE_RUNNING : p->state],
        .kind = p->kind,
        .arguments = json_pool_keep(pool, json_from_text(p->arguments)),
        .data = shows_data ? data : NULL,
        .author = p->author,
        .changed = json_pool_text(pool, json_time(p->changed_us - p->changed_us % 1000000, 'T')),
        .step = p->step,
        .member = p->member,
        .request = p->request,
        .suspended = suspended,
        .gives_way = suspended || procedure_may_suspend(p),
        .result = json_object_get(data, "result"),
    };

    if (suspended)
        row.waiting = "the cluster: a backup goes first";
    else if (p->state == PROCEDURE_RUNNING)
        row.waiting = agent_procedure_wait(h->agent);
    EACH_AGENT_MEMBER(h->agent, m)
        status = strcmp(m->name, p->member) == 0 ? m->status : status;
    row.log = json_pool_texts(pool, json_pool_keep(pool, procedure_log(p, status)), &row.log_nr);
    return row;
}

struct api_procedure procedure_document(struct http *h, struct json_pool *pool)
{
    const struct state_procedure *p = state_running_procedure(&agent_state(h->agent)->procedures);

    return p != NULL ? describe(h, pool, p) : (struct api_procedure){0};
}

struct api_procedure restore_document(struct http *h, struct json_pool *pool)
{
    const struct state_procedure *p = procedure_newest(&agent_state(h->agent)->procedures, PROCEDURE_RESTORE, false);

    return p != NULL && p->state == PROCEDURE_PARKED ? describe(h, pool, p) : (struct api_procedure){0};
}

void api_procedures(struct http_request *r)
{
    const struct state_procedures *all = &agent_state(r->http->agent)->procedures;
    bool current = agent_quorum(r->http->agent) && dcs_caught_up(agent_dcs(r->http->agent));
    document_auto struct api_procedures answer = {.present = true, .quorum = current};
    struct api_procedure rows[LENGTH_OF(all->list)];

    for (unsigned i = 0; i < all->nr; i++)
        rows[i] = describe(r->http, &answer.pool, &all->list[i]);
    answer.procedures = rows;
    answer.procedures_nr = all->nr;
    reply_json(r, 200, NULL, api_procedures_json(&answer));
}

/* ---- changes ---- */

static bool refuse_anonymous(struct http_request *r)
{
    if (!access_authenticated(r)) {
        reply_text(r, 403,
                   "only an authenticated caller (configure restapi.authentication), or the pgquorum command "
                   "as root or the agent's user on a member, may start or cancel a procedure");
    }
    return !access_authenticated(r);
}

static void committed(void *ctx, int err, uint64_t index, const char *reason)
{
    struct http_request *r = ((struct http_op *)ctx)->request;

    if (!op_committed(ctx, err, reason))
        return;
    pending_end(ctx);
    if (r->method == HTTP_METHOD_POST)
        reply_json(r, 202, NULL, json_pack("{s:I}", "id", (json_int_t)index));
    else
        reply_text(r, 202, r->method == HTTP_METHOD_PATCH ? "accepted" : "the procedure ends after its current step");
}

static void yielded(void *ctx, int err, uint64_t index, const char *reason)
{
    (void)index;
    if (op_committed(ctx, err, reason))
        op_reply(ctx, 409, "another procedure has given way; repeat the request");
}

static void start(struct http_request *r, const char *kind, json_t *arguments)
{
    const struct state *s = agent_state(r->http->agent);
    struct command c = {.type = COMMAND_PROCEDURE, .procedure.expected_version = s->procedures.version};
    struct state_procedure *p = &c.procedure.record;
    const char *refusal = procedure_refusal(s, kind, arguments);
    struct command cancel = c;
    bool yields = procedure_yield(s, kind, &cancel.procedure.record);
    char why_not[REASON_LEN];
    struct http_op *op = NULL;

    snprintf(p->kind, sizeof(p->kind), "%s", kind);
    api_author(r, p->author, sizeof(p->author));
    p->changed_us = r->http->clock->wall_us(r->http->clock->ctx);
    cancel.procedure.record.changed_us = p->changed_us;
    p->arguments = json_dumps(arguments, JSON_COMPACT);
    if (refusal != NULL)
        reply_text(r, 400, refusal);
    else if (p->arguments == NULL)
        reply_error(r, 500, err_text(ERR_NOMEM));
    else if (!dcs_supports(agent_dcs(r->http->agent), c.type, why_not))
        reply_text(r, 501, why_not);
    else
        op = pending_new(r, sizeof(*op), NULL);
    if (op != NULL)
        op_propose(op, yields ? &cancel : &c, "no procedure was started", yields ? yielded : committed);
    state_procedure_close(p);
}

void api_start_procedure(struct http_request *r)
{
    json_t *body = refuse_anonymous(r) ? NULL : json_body(r, false), *arguments;
    const char *kind;

    if (body != NULL && json_unpack(body, "{s:s, s:o !}", "kind", &kind, "arguments", &arguments) == 0)
        start(r, kind, arguments);
    else if (body != NULL)
        reply_text(r, 400, "expected {\"kind\": \"" PROCEDURE_ROLLING_RESTART "\", \"arguments\": {...}}");
    json_decref(body);
}

/* Returns the procedure that the path names, if it has not ended. */
static const struct state_procedure *named(const struct http_request *r)
{
    const struct state_procedures *all = &agent_state(r->http->agent)->procedures;
    char *end;
    uint64_t id = strtoull(strrchr(r->path, '/') + 1, &end, 10);
    const struct state_procedure *p = *end == '\0' ? FIND_BY(all->list, all->nr, id, id) : NULL;

    return p != NULL && (p->state == PROCEDURE_RUNNING || p->state == PROCEDURE_PARKED) ? p : NULL;
}

/* Passes the operator's request to a procedure, through Raft. A parked procedure then runs again, with an empty log. */
static void steer(struct http_request *r, const char *request)
{
    const struct state *s = agent_state(r->http->agent);
    const struct state_procedure *p = named(r);
    const char *refusal = p != NULL ? procedure_request_refusal(s, p, request) : NULL;
    struct command c = {.type = COMMAND_PROCEDURE, .procedure.expected_version = s->procedures.version};
    struct state_procedure *next = &c.procedure.record;
    struct http_op *op;
    bool suspended = p == procedure_suspended(&s->procedures), yields;

    if (p == NULL || refusal != NULL) {
        reply_text(r, p == NULL ? 404 : 400, p == NULL ? "no procedure with this ID is in progress" : refusal);
        return;
    }
    yields = p->state == PROCEDURE_PARKED && !suspended && procedure_yield(s, p->kind, next);
    if (suspended) { /* it can only be canceled, which needs no step, so the backup goes on */
        *next = *p;
        next->state = PROCEDURE_CANCELED;
    } else if (!yields) {
        *next = *p; /* its texts are borrowed */
        snprintf(next->request, sizeof(next->request), "%s", request);
        next->state = PROCEDURE_RUNNING;
        next->log = p->state == PROCEDURE_PARKED ? NULL : p->log;
    }
    op = pending_new(r, sizeof(*op), NULL);
    if (op != NULL)
        op_propose(op, &c, "the procedure did not get the request", yields ? yielded : committed);
}

void api_steer_procedure(struct http_request *r)
{
    json_auto_t *body = refuse_anonymous(r) ? NULL : json_body(r, false);
    const char *request;

    if (body != NULL && json_unpack(body, "{s:s !}", "request", &request) == 0)
        steer(r, request);
    else if (body != NULL)
        reply_text(r, 400, "expected {\"request\": \"switch\"}");
}

void api_cancel_procedure(struct http_request *r)
{
    if (!refuse_anonymous(r))
        steer(r, PROCEDURE_CANCEL);
}
