#include "http/internal.h"
#include "http/relay/relay.h"
#include "local_listener.h"

#include "pgquorum/base/tls.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

uint64_t http_now(const struct http *h)
{
    return h->clock->now_ms(h->clock->ctx);
}

const char *http_date(struct http *h)
{
    uint64_t now_s = h->clock->wall_us(h->clock->ctx) / 1000000;

    if (now_s != h->date_s || h->date[0] == 0) {
        time_t now = (time_t)now_s;
        struct tm tm;

        gmtime_r(&now, &tm);
        strftime(h->date, sizeof h->date, "%a, %d %b %Y %H:%M:%S GMT", &tm);
        h->date_s = now_s;
    }
    return h->date;
}

void http_released(struct http *h)
{
    assert(h->open > 0);
    h->open--;
    if (!h->closing || h->open > 0)
        return;
    access_free(h->access);
    activity_close(&h->activity);
    document_close(&h->documents[0]);
    document_close(&h->documents[1]);
    buf_close(&h->headers);
    tls_context_free(h->tls);
    if (h->close_cb != NULL)
        h->close_cb(h->close_ctx);
    free(h);
}

static void http_released_cb(uv_handle_t *handle)
{
    http_released(handle->data);
}

/* ---- time ---- */

static void http_timer_cb(uv_timer_t *timer)
{
    struct http *h = timer->data;
    uint64_t now_ms = http_now(h), due_ms, ops_due_ms;

    h->timer_ms = UINT64_MAX;
    if (h->notified) {
        h->notified = false;
        access_members_changed(h->access);
        op_step_all(h);
    }
    http_due(h, relay_expire(h, now_ms));
    due_ms = connection_expire_all(h, now_ms);
    ops_due_ms = op_expire_all(h, now_ms);
    http_due(h, due_ms < ops_due_ms ? due_ms : ops_due_ms);
}

void http_due(struct http *h, uint64_t due_ms)
{
    uint64_t now_ms;

    if (h->closing || due_ms >= h->timer_ms)
        return;
    now_ms = http_now(h);
    h->timer_ms = due_ms;
    uv_update_time(h->loop);
    uv_timer_start(&h->timer, http_timer_cb, due_ms > now_ms ? due_ms - now_ms : 0, 0);
}

static void http_turn_cb(uv_idle_t *turn)
{
    struct http *h = turn->data;

    uv_idle_stop(turn);
    connection_resume_all(h);
}

void http_next_turn(struct http *h)
{
    if (!h->closing)
        uv_idle_start(&h->turn, http_turn_cb);
}

void http_notify(struct http *h)
{
    h->version++;
    h->notified = true;
    h->timer_ms = UINT64_MAX;
    http_due(h, http_now(h)); /* from the loop: whoever notifies is not called back from inside */
}

/* ---- configuration ---- */

static bool header_safe(const char *text)
{
    while ((unsigned char)*text >= 0x20 && *text != 0x7f)
        text++;
    return *text == 0;
}

static void headers_extra(struct http *h, json_t *extra)
{
    EACH_PAIR(extra, key, value) {
        char text[512];

        json_scalar_text(value, text, sizeof text);
        if (!header_safe(key) || !header_safe(text) || strpbrk(key, ": ") != NULL)
            log_warning(h->log, "restapi: extra header %s is not usable, left out", key);
        else
            buf_printf(&h->headers, "%s: %s\r\n", key, text);
    }
}

void http_configure_headers(struct http *h)
{
    const struct config_restapi *restapi = &h->config->restapi;
    const char *tokens = restapi->server_tokens != NULL ? restapi->server_tokens : "original";
    const char *server = "pgquorum/" PGQUORUM_VERSION;

    if (strcasecmp(tokens, "minimal") == 0)
        server = "Patroni/" PATRONI_VERSION;
    else if (strcasecmp(tokens, "productonly") == 0)
        server = "Patroni";
    buf_clear(&h->headers);
    buf_printf(&h->headers, "Server: %s\r\n", server);
    headers_extra(h, restapi->http_extra_headers);
    if (h->tls != NULL)
        headers_extra(h, restapi->https_extra_headers);
}

/* ---- life ---- */

int http_new(const struct http_config *cfg, struct http **ret, char *errmsg)
{
    struct http *h = calloc(1, sizeof *h);
    int rv;

    assert(cfg->agent != NULL);
    assert(cfg->config != NULL);
    if (h == NULL)
        return errmsg_fail(ERR_NOMEM, errmsg, "%s", err_text(ERR_NOMEM));
    h->loop = cfg->loop;
    h->clock = cfg->clock;
    h->config = cfg->config;
    h->agent = cfg->agent;
    h->log = cfg->log;
    h->local = cfg->local;
    h->pg = cfg->pg;
    h->reload = cfg->reload;
    h->take_over = cfg->take_over;
    h->request_reserve = cfg->request_reserve;
    h->add_secret = cfg->add_secret;
    h->judged = cfg->judged;
    h->relay = cfg->relay;
    h->ctx = cfg->ctx;
    h->timer_ms = UINT64_MAX;
    buf_init(&h->headers, HTTP_HEAD_MAX);
    rv = access_new(h, &h->access);
    if (rv != 0) {
        free(h);
        return errmsg_fail(rv, errmsg, "%s", err_text(rv));
    }
    uv_timer_init(h->loop, &h->timer);
    uv_idle_init(h->loop, &h->turn);
    h->timer.data = h->turn.data = h;
    h->open += 2;
    rv = listener_start(h, errmsg);
    if (rv != 0) {
        http_close(h, NULL, NULL);
        return rv;
    }
    http_configure_headers(h);
    access_configure(h->access);
    relay_configure(h);
    if (cfg->socket_dir != NULL)
        h->local_listener = local_listener_open(h, cfg->socket_dir);
    *ret = h;
    return 0;
}

void http_reconfigure(struct http *h, const struct config *config)
{
    assert(!h->closing);
    h->config = config;
    h->version++;
    http_configure_headers(h);
    access_configure(h->access);
    relay_configure(h);
    listener_reload(h);
}

void http_close(struct http *h, void (*cb)(void *ctx), void *ctx)
{
    assert(!h->closing);
    h->closing = true;
    h->close_cb = cb;
    h->close_ctx = ctx;
    h->open++; /* until this function is through */
    listener_close(h->listener);
    h->listener = NULL;
    local_listener_close(h->local_listener);
    (void)relay_expire(h, UINT64_MAX);
    connection_close_all(h);
    op_detach_all(h);
    recorder_stop(h);
    access_close(h->access);
    uv_close((uv_handle_t *)&h->timer, http_released_cb);
    uv_close((uv_handle_t *)&h->turn, http_released_cb);
    h->agent = NULL;
    http_released(h);
}
