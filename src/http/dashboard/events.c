#include "http/internal.h"

#include <stdlib.h>
#include <string.h>

/* GET /events: the document of /cluster as server-sent events (`event: cluster`): at once, and whenever it has
 * changed, at most twice a second. A client that does not read misses versions, never the newest one.
 * GET /dashboard: the page that shows them. */

enum { EVENTS_PAUSE_MS = 500, EVENTS_LOOK_MS = 1000, EVENTS_ALIVE_MS = 15000 };

extern const unsigned char dashboard_html[]; /* made from dashboard.html */
extern const unsigned long dashboard_html_len;

struct events_op {
    struct http_op op;
    char *sent;       /* the newest document that was sent */
    uint64_t sent_ms; /* when something was sent */
    uint64_t look_ms; /* not again before */
};

static void events_close(struct http_op *op)
{
    free(((struct events_op *)op)->sent);
}

/* Without the age, which always differs; NULL: out of memory. */
static char *events_document(const struct http_request *r)
{
    json_auto_t *cluster = cluster_document(r);

    if (conceal_needed(r))
        cluster = conceal_json(r->http, cluster);
    json_object_del(cluster, "age_ms");
    return json_dumps(cluster, JSON_COMPACT);
}

static void events_step(struct http_op *op, bool expired)
{
    struct events_op *e = (struct events_op *)op;
    struct buf *out = connection_out(op->request);
    uint64_t now_ms = http_now(op->http);
    char *text;

    (void)expired;
    op_set_deadline(op, EVENTS_LOOK_MS);
    if (now_ms < e->look_ms) {
        op_set_deadline(op, e->look_ms - now_ms);
        return;
    }
    e->look_ms = now_ms + EVENTS_PAUSE_MS;
    if (out->len > HTTP_OUT_HIGH)
        return; /* the client does not keep up */
    text = events_document(op->request);
    if (text != NULL && (e->sent == NULL || strcmp(text, e->sent) != 0)) {
        buf_printf(out, "event: cluster\ndata: ");
        buf_append(out, text, strlen(text));
        buf_append(out, "\n\n", 2);
        text_replace(&e->sent, text);
    } else {
        free(text);
        if (now_ms < e->sent_ms + EVENTS_ALIVE_MS)
            return;
        buf_printf(out, ": still here\n\n"); /* finds out whether the client is */
    }
    e->sent_ms = now_ms;
    connection_push(op->request); /* last: the operation may be gone now */
}

void api_events(struct http_request *r)
{
    struct events_op *e;
    unsigned streams = 0;

    for (const struct http_op *op = r->http->ops; op != NULL; op = op->next)
        streams += op->step == events_step;
    if (streams >= HTTP_STREAMS_MAX) {
        reply_text(r, 503, "too many clients listen to events");
        return;
    }
    e = pending_new(r, sizeof *e, events_step);
    if (e == NULL)
        return;
    e->op.close = events_close;
    buf_printf(connection_out(r),
               "HTTP/1.1 200 OK\r\nDate: %s\r\nContent-Type: text/event-stream\r\nCache-Control: no-cache\r\n"
               "Connection: close\r\n",
               http_date(r->http));
    buf_append(connection_out(r), r->http->headers.bytes, r->http->headers.len);
    buf_append(connection_out(r), "\r\n", 2);
    events_step(&e->op, false);
}

void api_dashboard(struct http_request *r)
{
    reply_body(r, 200, "text/html; charset=utf-8",
               "Cache-Control: no-cache\r\nX-Content-Type-Options: nosniff\r\nContent-Security-Policy: default-src "
               "'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; "
               "frame-ancestors 'none'\r\n",
               dashboard_html, dashboard_html_len);
}
