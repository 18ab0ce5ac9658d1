#include "http/internal.h"

#include <stdlib.h>
#include <string.h>

/* Orders to this node: restart, reload, reinitialize, failsafe (rest-api.md 5, 7, 8). */

void api_author(const struct http_request *r, char *ret, size_t len)
{
    const char *username = r->http->config->restapi.username;

    if (r->via != HTTP_VIA_NETWORK)
        snprintf(ret, len, "%.20s@%.40s", r->user, r->peer_text);
    else if (username != NULL && r->authorization != NULL)
        snprintf(ret, len, "%.20s@%.40s", username, r->peer_text);
    else
        snprintf(ret, len, "%.60s", r->peer_text);
}

/* ---- POST /restart ---- */

/* "15.4" -> 150004, "9.6.3" -> 90603. 0, or an answer was sent. */
static int version_parse(struct http_request *r, const json_t *value)
{
    const char *text = json_string_value(value);
    int parts[3] = {0}, n = 0;
    bool digits = true;

    for (const char *at = text != NULL ? text : ""; digits && n < 4; n++) {
        size_t len = strspn(at, "0123456789");

        digits = len > 0 && len < 5;
        if (digits && n < 3)
            parts[n] = atoi(at);
        at += len;
        if (*at == 0) {
            n++;
            break;
        }
        digits = digits && *at == '.';
        at++;
    }
    if (digits && ((n == 2 && parts[0] >= 10) || n == 3))
        return n == 2 ? parts[0] * 10000 + parts[1] : parts[0] * 10000 + parts[1] * 100 + parts[2];
    if (digits || text == NULL)
        reply_textf(r, 400, "Invalid PostgreSQL version format: X.Y or X.Y.Z is accepted: %s",
                    text != NULL ? text : "");
    else
        reply_textf(r, 400, "Invalid PostgreSQL version: %s", text);
    return 0;
}

static bool role_parse(const json_t *value, enum pg_role *ret)
{
    static const enum pg_role roles[] = {ROLE_PRIMARY, ROLE_STANDBY_LEADER, ROLE_REPLICA};
    const char *text = json_string_value(value);

    for (size_t i = 0; text != NULL && i < sizeof roles / sizeof roles[0]; i++) {
        *ret = roles[i];
        if (strcmp(text, pg_role_text(roles[i])) == 0)
            return true;
    }
    return false;
}

/* One key of the body; false: the request was answered. */
static bool filter_read(struct http_request *r, const char *key, const json_t *value,
                        struct restart_order *order)
{
    int64_t seconds;

    if (strcmp(key, "schedule") == 0)
        return schedule_get(r, value, "restart", &order->at_us);
    if (strcmp(key, "postgres_version") == 0)
        return (order->older_than = version_parse(r, value)) != 0;
    if (strcmp(key, "restart_pending") == 0) {
        order->pending = true;
        return true;
    }
    if (strcmp(key, "role") == 0 && role_parse(value, &order->role))
        return true;
    if (strcmp(key, "timeout") == 0 && value_parse_int(value, "s", &seconds) && seconds > 0 &&
        seconds <= UINT32_MAX / 1000) {
        order->timeout_ms = (uint32_t)seconds * 1000;
        return true;
    }
    if (strcmp(key, "role") == 0)
        reply_text(r, 400, "PostgreSQL role should be either primary, standby_leader, or replica");
    else if (strcmp(key, "timeout") == 0)
        reply_text(r, 400, "Timeout should be a positive number of seconds");
    else
        reply_textf(r, 400, "Unknown filter for the scheduled restart: %.200s", key);
    return false;
}

static void restart_step(struct http_op *op, bool expired)
{
    if (expired) /* else the agent calls back */
        op_reply(op, 503, "postgres is still starting");
}

/* `errmsg` may be "". */
static void reply_busy(struct http_request *r, const char *errmsg)
{
    const char *task = agent_self(r->http->agent)->task;

    r->answer_code = CODE_BUSY;
    if (errmsg[0] != 0)
        reply_text(r, 503, errmsg);
    else
        reply_textf(r, 503, "%s already in progress", task[0] != 0 ? task : "another operation");
}

static void reply_restart_refused(struct http_request *r, int err, const char *words)
{
    if (err == ERR_BUSY)
        reply_busy(r, "");
    else if (err == ERR_TIMEOUT)
        reply_text(r, 503, "postgres is still starting");
    else if (err == ERR_INVALID && words == NULL)
        reply_text(r, 503, "restart failed: PostgreSQL is not running");
    else if (err == ERR_REJECTED && words == NULL)
        reply_text(r, 503, "restart failed: this primary has no lease, which needs a majority of the voters, so "
                           "it could not accept writes again");
    else if (err == ERR_REFUSED && words == NULL)
        reply_text(r, 503, "restart failed: the other host or site does not answer, and may have taken over; "
                           "see pgquorum explain");
    else if (words != NULL && words[0] != 0)
        reply_failure(r, 503, "restart failed: ", words);
    else
        reply_text(r, 503, "restart failed");
}

static void restart_cb(void *ctx, int err, const char *words)
{
    struct http_op *op = ctx;
    struct http_request *r = op->request;

    if (!pending_called(op))
        return;
    pending_end(op);
    if (err == 0 && agent_facts(r->http->agent)->config_fallback[0] != 0)
        reply_failure(r, 503, "restart failed: PostgreSQL runs with the last working configuration: ",
                      agent_facts(r->http->agent)->config_fallback);
    else if (err == 0)
        reply_text(r, 200, "restarted successfully");
    else
        reply_restart_refused(r, err, words);
}

static void restart_start(struct http_request *r, const struct restart_order *order)
{
    struct http *h = r->http;
    struct http_op *restart;
    int rv;

    if (!restart_fits(order, agent_self(h->agent))) {
        r->answer_code = CODE_RESTART_UNFIT;
        reply_text(r, 503, "restart conditions are not satisfied");
        return;
    }
    restart = pending_new(r, sizeof *restart, restart_step);
    if (restart == NULL)
        return;
    if (order->timeout_ms != 0)
        op_set_deadline(restart, order->timeout_ms);
    restart->callbacks++;
    rv = agent_restart(h->agent, order->timeout_ms, restart_cb, restart);
    if (rv == 0)
        return;
    restart->callbacks--;
    pending_end(restart);
    reply_restart_refused(r, rv, NULL);
}

/* What was asked for, and for which server: as members show it to each other. */
static void restart_schedule(struct http_request *r, json_t *body, struct restart_order *order)
{
    struct agent *agent = r->http->agent;
    text_auto *shown = NULL;
    int rv;

    order->postmaster_start_us = agent_self(agent)->postmaster_start_us;
    json_add(body, "schedule", json_time(order->at_us, 'T'));
    json_add(body, "postmaster_start_time", json_time(order->postmaster_start_us, ' '));
    shown = json_dumps(body, JSON_COMPACT);
    rv = shown == NULL ? ERR_NOMEM : agent_schedule_restart(agent, order, shown);
    if (rv == ERR_EXISTS)
        reply_text(r, 409, "Another restart is already scheduled");
    else if (rv != 0)
        reply_error(r, 500, err_text(rv));
    else
        reply_text(r, 202, "Restart scheduled");
}

void api_restart(struct http_request *r)
{
    json_auto_t *body = json_body(r, true);
    struct restart_order order = {0};

    if (body == NULL)
        return;
    if (json_object_get(body, "schedule") != NULL && agent_dynconf(r->http->agent)->pause) {
        reply_text(r, 500, "Can't schedule restart in the paused state");
        return;
    }
    EACH_PAIR(body, key, value) {
        if (!filter_read(r, key, value, &order))
            return;
    }
    if (order.at_us != 0)
        restart_schedule(r, body, &order);
    else
        restart_start(r, &order);
}

void api_delete_restart(struct http_request *r)
{
    if (agent_unschedule_restart(r->http->agent))
        reply_text(r, 200, "scheduled restart deleted");
    else
        reply_text(r, 404, "no restarts are scheduled");
}

/* ---- POST /reload, /reinitialize, /sigterm ---- */

void api_reload(struct http_request *r)
{
    struct http *h = r->http;

    reply_text(r, 202, "reload scheduled");
    if (h->reload != NULL)
        h->reload(h->ctx);
}

/* False: there and no boolean. Absent stays false. */
static bool get_flag(const json_t *body, const char *key, bool *ret)
{
    const json_t *value = json_object_get(body, key);

    *ret = false;
    return value == NULL || json_is_null(value) || value_parse_bool(value, ret);
}

static void reply_reinit_started(struct http_request *r, bool keeps_first)
{
    r->answer_code = keeps_first ? CODE_KEEPS_FIRST : CODE_NONE;
    reply_textf(r, 200, "reinitialize started%s", keeps_first ? "; it first keeps the files that differ" : "");
}

void api_reinitialize(struct http_request *r)
{
    struct http *h = r->http;
    const struct state_lock *lock = &agent_state(h->agent)->lock;
    json_auto_t *body = json_body(r, true);
    char errmsg[ERRMSG_LEN] = "";
    bool force, from_leader;
    int rv;

    if (body == NULL)
        return;
    if (!get_flag(body, "force", &force) || !get_flag(body, "from_leader", &from_leader))
        reply_text(r, 400, "force and from_leader are booleans");
    else if (lock->phase == LOCK_FREE || agent_cluster_unlocked(h->agent))
        reply_text(r, 503, "Cluster has no leader, can not reinitialize");
    else if (strcmp(lock->holder, h->config->name) == 0)
        reply_text(r, 503, "I am the leader, can not reinitialize");
    else if ((rv = agent_reinitialize(h->agent, force, from_leader, errmsg)) == 0)
        reply_reinit_started(r, agent_reinitialize_may_refuse(h->agent));
    else if (rv == ERR_BUSY)
        reply_busy(r, errmsg);
    else
        reply_text(r, 503, errmsg[0] != 0 ? errmsg : err_text(rv));
}

void api_sigterm(struct http_request *r)
{
    reply_text(r, 202, "shutdown scheduled"); /* as Patroni: no effect */
}

/* ---- POST /failsafe ---- */

void api_post_failsafe(struct http_request *r)
{
    struct http *h = r->http;
    const struct member_status *self = agent_self(h->agent);
    char extra[64] = "";
    json_auto_t *body = NULL;
    uint64_t lsn = member_status_lsn(self);

    if (lsn != 0)
        snprintf(extra, sizeof extra, "lsn: %llu\r\n", (unsigned long long)lsn);
    if (!agent_dynconf(h->agent)->failsafe_mode)
        reply_error(r, 502, NULL);
    else if ((body = json_body(r, false)) == NULL)
        return;
    else if (self->role == ROLE_PRIMARY && self->state == PG_RUNNING)
        reply_text(r, 500, "Running as a leader");
    else
        reply_body(r, 200, "text/html", extra, "Accepted", 8);
}
