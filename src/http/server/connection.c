#include "http/internal.h"

#include "pgquorum/base/address.h"
#include "pgquorum/base/tls.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

/* One client connection.
 *
 * Happy path: HEAD (request line and headers) -> BODY -> ANSWERING -> IDLE -> HEAD -> ... The
 * parser is paused at the end of each message, the request is answered outside of it, then parsing
 * goes on with what is left of the bytes read: pipelined requests are answered in order, one at a
 * time.
 *
 * A request that waits (op.c), a client that does not take its answers or one that sends many
 * requests at once (the loop has other things to do) stops the reading; what was read already
 * stands in `rest`. After a refused request (garbage, limits) or `Connection:
 * close` the connection lingers: our side is shut down, input is thrown away until the client
 * closes, so that it gets the answer and not a reset. Every state but ANSWERING has a deadline; an
 * operation brings its own. */

enum connection_state {
    CONNECTION_HEAD,      /* a head is awaited or arriving, within HTTP_HEAD_MS */
    CONNECTION_BODY,      /* a body is arriving, within HTTP_BODY_MS */
    CONNECTION_ANSWERING, /* a handler has the request */
    CONNECTION_IDLE,      /* answered, keep-alive */
    CONNECTION_LINGER,    /* the last answer is on its way or out */
    CONNECTION_CLOSING,   /* uv_close was called */
    CONNECTION_NR
};

enum { TLS_HANDSHAKE_RECORD = 22 }; /* the first byte of TLS, and of no HTTP request */

#define BIT(state) (1u << (state))
static const unsigned connection_next[CONNECTION_NR] = {
    [CONNECTION_HEAD] = BIT(CONNECTION_BODY) | BIT(CONNECTION_ANSWERING) | BIT(CONNECTION_CLOSING),
    [CONNECTION_BODY] = BIT(CONNECTION_ANSWERING) | BIT(CONNECTION_CLOSING),
    [CONNECTION_ANSWERING] =
        BIT(CONNECTION_IDLE) | BIT(CONNECTION_LINGER) | BIT(CONNECTION_CLOSING),
    [CONNECTION_IDLE] = BIT(CONNECTION_HEAD) | BIT(CONNECTION_BODY) | BIT(CONNECTION_ANSWERING) |
                        BIT(CONNECTION_CLOSING),
    [CONNECTION_LINGER] = BIT(CONNECTION_CLOSING),
};

struct connection {
    struct connection *prev, *next;
    struct http *http;
    uv_tcp_t tcp;
    uv_write_t write;
    uv_shutdown_t shutdown;
    enum connection_state state;
    uint64_t deadline_ms;       /* of the state, UINT64_MAX none */
    uint64_t write_deadline_ms; /* counts instead while write_pending */
    bool reading, write_pending, shut, eof;
    bool postponed; /* to the next turn of the loop */
    unsigned round; /* the last one in which it came */
    bool dispatching, answered;
    bool last; /* close after this answer */
    bool body_refused;
    bool open_body; /* it counts against HTTP_BODIES_MAX while it arrives */

    struct buf out;     /* answers, plain */
    struct buf writing; /* owned by the running write */
    struct tls *tls;    /* NULL: plain HTTP */
    bool undecided;     /* the first byte will tell whether it is TLS */
    bool tls_ended;     /* close_notify is queued */
    struct buf rest;    /* read, not parsed yet */

    struct parser parser;
    struct http_request request;
    struct http_op *op;
    uint64_t began_ms;
    struct sockaddr_storage peer;
    char peer_text[NAME_LEN];
    char user[HTTP_USER_LEN];
};

static void connection_close(struct connection *c);
static void connection_flush(struct connection *c);
static void connection_continue(struct connection *c);

static struct connection *connection_of(struct http_request *r)
{
    return (struct connection *)((char *)r - offsetof(struct connection, request));
}

static bool connection_invariant(const struct connection *c)
{
    if (c->state == CONNECTION_LINGER || c->state == CONNECTION_CLOSING)
        return c->op == NULL;
    return c->op == NULL || c->state == CONNECTION_ANSWERING;
}

static void connection_set_deadline(struct connection *c)
{
    static const uint64_t lasts_ms[CONNECTION_NR] = {
        [CONNECTION_HEAD] = HTTP_HEAD_MS,
        [CONNECTION_BODY] = HTTP_BODY_MS,
        [CONNECTION_IDLE] = HTTP_IDLE_MS,
        [CONNECTION_LINGER] = HTTP_LINGER_MS,
    };
    bool still_sends = c->state == CONNECTION_LINGER && c->body_refused; /* it may read only afterwards */
    uint64_t last_ms = still_sends ? HTTP_BODY_MS : lasts_ms[c->state];

    c->deadline_ms = last_ms == 0 ? UINT64_MAX : http_now(c->http) + last_ms;
    http_due(c->http, c->deadline_ms);
}

static void connection_move(struct connection *c, enum connection_state next)
{
    assert(connection_next[c->state] & BIT(next));
    c->state = next;
    connection_set_deadline(c);
    assert(connection_invariant(c));
}

/* ---- requests ---- */

static struct http_request *connection_request(struct connection *c)
{
    parser_request(&c->parser, &c->request);
    c->request.peer_certificate = c->tls != NULL && tls_peer_verified(c->tls);
    return &c->request;
}

static void connection_dispatch(struct connection *c)
{
    struct http_request *r = connection_request(c);

    r->keep_alive = r->keep_alive && !c->body_refused;
    connection_move(c, CONNECTION_ANSWERING);
    c->answered = false;
    c->dispatching = true;
    router_dispatch(r);
    c->dispatching = false;
    assert(c->answered || c->op != NULL);
}

/* The request is answered: on to the next one, or to the end. */
static void connection_after_answer(struct connection *c)
{
    assert(c->answered);
    assert(c->state == CONNECTION_ANSWERING);
    c->answered = false;
    buf_close(&c->parser.body);
    connection_move(c, c->last ? CONNECTION_LINGER : CONNECTION_IDLE);
}

void connection_answered(struct http_request *r, int code)
{
    struct connection *c = connection_of(r);

    assert(!c->answered);
    assert(c->op == NULL);
    c->answered = true;
    c->last = !r->keep_alive;
    if (log_enabled(c->http->log, LOG_LEVEL_DEBUG))
        log_debug(c->http->log, "API: %s \"%s %s\" %d, latency %llu ms", r->peer_text,
                  r->method_name, r->path, code,
                  (unsigned long long)(http_now(c->http) - c->began_ms));
    if (c->dispatching || c->state == CONNECTION_CLOSING)
        return;
    connection_after_answer(c);
    connection_flush(c);
    connection_continue(c);
}

struct buf *connection_out(struct http_request *r)
{
    return &connection_of(r)->out;
}

void connection_push(struct http_request *r)
{
    struct connection *c = connection_of(r);

    assert(c->op != NULL);
    if (!c->dispatching)
        connection_flush(c);
}

void connection_wait(struct http_request *r, struct http_op *op)
{
    struct connection *c = connection_of(r);

    assert(op == NULL || c->op == NULL);
    c->op = op;
}

/* The request cannot be parsed or is too big: say so and stop listening to this client. */
static void connection_refuse(struct connection *c, int code)
{
    struct http_request *r = &c->request;

    if (c->state == CONNECTION_IDLE || c->state == CONNECTION_HEAD || c->state == CONNECTION_BODY)
        connection_move(c, CONNECTION_ANSWERING);
    r->method = HTTP_METHOD_OTHER;
    r->method_name = "-";
    r->path = "-";
    r->query = "";
    r->keep_alive = false;
    c->answered = false;
    c->dispatching = true;
    reply_error(r, code, NULL);
    c->dispatching = false;
    connection_after_answer(c);
}

/* ---- bytes in ---- */

static bool connection_blocked(const struct connection *c)
{
    return c->state == CONNECTION_ANSWERING || c->write_pending || c->postponed;
}

static void connection_read_stop(struct connection *c)
{
    if (c->reading)
        uv_read_stop((uv_stream_t *)&c->tcp);
    c->reading = false;
}

/* The head is whole, and the body is not. Only a request that will be served gets memory for it. */
static void connection_await_body(struct connection *c)
{
    enum body_use use = router_body_use(connection_request(c));
    unsigned open_bodies = 0;

    c->parser.drops_body = use != BODY_NEEDED;
    c->open_body = use == BODY_NEEDED && !access_authenticated(&c->request);
    c->body_refused = use == BODY_REFUSED;
    if (c->parser.drops_body)
        buf_close(&c->parser.body);
    for (const struct connection *other = c->http->connections; c->open_body && other != NULL; other = other->next)
        open_bodies += other->state == CONNECTION_BODY && other->open_body;
    if (c->body_refused) {
        connection_dispatch(c);
        connection_after_answer(c);
    } else if (open_bodies > HTTP_BODIES_MAX) {
        c->body_refused = true;
        connection_refuse(c, 503);
    } else if (c->parser.expects_continue) {
        buf_printf(&c->out, "HTTP/1.1 100 Continue\r\n\r\n");
    }
}

/* Our state follows the parser's: how far the request has come. */
static void connection_follow(struct connection *c)
{
    if (c->parser.stage == PARSER_HEAD && c->state == CONNECTION_IDLE) {
        connection_move(c, CONNECTION_HEAD);
    } else if (c->parser.stage == PARSER_BODY && c->state != CONNECTION_BODY) {
        connection_move(c, CONNECTION_BODY);
        connection_await_body(c);
    }
}

/* The requests of all connections together have had their share: since the loop has polled (libuv takes the time then), or
 * since those that waited are being answered. */
static bool turn_spent(const struct http *h)
{
    uint64_t began_ms = uv_now(h->loop);

    if (h->resumed_ms > began_ms)
        began_ms = h->resumed_ms;
    return uv_hrtime() / 1000000 >= began_ms + HTTP_TURN_MS;
}

/* Parse and answer; what cannot be answered yet is kept in rest. */
static void connection_parse(struct connection *c, const char *bytes, size_t len)
{
    unsigned requests = 0;

    while (len > 0 && c->state != CONNECTION_LINGER && c->state != CONNECTION_CLOSING) {
        size_t taken;
        int code;

        if (c->out.len > HTTP_OUT_HIGH)
            connection_flush(c);
        if (c->state == CONNECTION_CLOSING)
            return;
        if (requests == HTTP_TURN_REQUESTS || turn_spent(c->http)) {
            c->postponed = true;
            http_next_turn(c->http);
        }
        if (connection_blocked(c)) {
            buf_append(&c->rest, bytes, len);
            if (c->rest.failed)
                connection_close(c);
            else
                connection_read_stop(c);
            return;
        }
        if (c->parser.stage == PARSER_COMPLETE || c->parser.stage == PARSER_NOTHING)
            c->began_ms = http_now(c->http);
        code = parser_take(&c->parser, bytes, len, &taken);
        if (code != 0) {
            connection_refuse(c, code);
            return;
        }
        bytes += taken;
        len -= taken;
        if (c->parser.stage != PARSER_COMPLETE) {
            connection_follow(c);
            return;
        }
        requests++;
        connection_dispatch(c);
        if (c->answered)
            connection_after_answer(c);
    }
}

static void connection_alloc_cb(uv_handle_t *handle, size_t size, uv_buf_t *ret)
{
    struct connection *c = handle->data;

    (void)size;
    *ret = uv_buf_init(c->http->bytes, sizeof c->http->bytes);
}

/* Decrypt what came and parse it. */
static void connection_receive_tls(struct connection *c, const char *bytes, size_t len)
{
    struct http *h = c->http;
    size_t plain_len;
    int rv = tls_feed(c->tls, bytes, len);

    while (rv == 0 && c->state != CONNECTION_CLOSING) {
        rv = tls_read(c->tls, h->plain, sizeof h->plain, &plain_len);
        if (rv != 0 || plain_len == 0)
            break;
        connection_parse(c, h->plain, plain_len);
    }
    if (rv == 0 || c->state == CONNECTION_CLOSING)
        return;
    if (rv == ERR_CONN) { /* orderly end; answers may still be owed */
        c->eof = true;
        return;
    }
    log_debug(h->log, "API: %s: %s", c->peer_text, tls_errmsg(c->tls));
    connection_flush(c); /* the alert */
    connection_close(c);
}

static void connection_read_cb(uv_stream_t *stream, ssize_t len, const uv_buf_t *bytes)
{
    struct connection *c = stream->data;

    if (len == 0)
        return;
    if (len < 0) {
        c->eof = true;
        connection_read_stop(c);
        if (len != UV_EOF || c->state == CONNECTION_LINGER)
            connection_close(c);
        else
            connection_continue(c);
        return;
    }
    if (c->state == CONNECTION_LINGER)
        return;
    if (c->undecided && bytes->base[0] != TLS_HANDSHAKE_RECORD) {
        tls_free(c->tls);
        c->tls = NULL;
        c->request.tls = false;
    }
    c->undecided = false;
    if (c->tls != NULL)
        connection_receive_tls(c, bytes->base, (size_t)len);
    else
        connection_parse(c, bytes->base, (size_t)len);
    if (c->state != CONNECTION_CLOSING)
        connection_flush(c);
    if (c->state == CONNECTION_CLOSING)
        return;
    if (connection_blocked(c))
        connection_read_stop(c);
    else if (c->eof)
        connection_close(c);
}

/* After an answer or a finished write: parse what waited, read again, or finish. */
static void connection_continue(struct connection *c)
{
    while (c->rest.len > 0 && c->state != CONNECTION_CLOSING && !connection_blocked(c)) {
        struct buf rest = c->rest;

        buf_init(&c->rest, rest.max);
        if (c->state != CONNECTION_LINGER)
            connection_parse(c, (const char *)rest.bytes, rest.len);
        buf_close(&rest);
        if (c->state != CONNECTION_CLOSING)
            connection_flush(c);
    }
    if (c->state == CONNECTION_CLOSING || connection_blocked(c))
        return;
    if (c->eof) {
        connection_close(c); /* nothing is on its way any more */
    } else if (!c->reading) {
        c->reading = true;
        if (uv_read_start((uv_stream_t *)&c->tcp, connection_alloc_cb, connection_read_cb) != 0)
            connection_close(c);
    }
}

/* ---- bytes out ---- */

static void connection_shutdown_cb(uv_shutdown_t *shutdown, int status)
{
    struct connection *c = shutdown->data;

    if (status != 0 && c->state != CONNECTION_CLOSING)
        connection_close(c);
}

/* Everything is with the kernel. */
static void connection_drained(struct connection *c)
{
    if (c->state != CONNECTION_LINGER || c->shut)
        return;
    c->shut = true;
    c->shutdown.data = c;
    if (c->eof || uv_shutdown(&c->shutdown, (uv_stream_t *)&c->tcp, connection_shutdown_cb) != 0)
        connection_close(c);
    else
        connection_set_deadline(c);
}

static void connection_write_cb(uv_write_t *write, int status)
{
    struct connection *c = write->data;

    c->write_pending = false;
    buf_close(&c->writing);
    if (c->state == CONNECTION_CLOSING)
        return;
    connection_set_deadline(c); /* it was us who did not read meanwhile */
    if (status != 0)
        connection_close(c);
    else
        connection_flush(c);
    if (c->state != CONNECTION_CLOSING)
        connection_continue(c);
}

/* Next bytes for the network: of `out`, or their encryption. */
static size_t connection_wire(struct connection *c, const void **ret)
{
    if (c->tls == NULL) {
        *ret = c->out.bytes;
        return c->out.len;
    }
    if (c->out.len > 0 && tls_established(c->tls)) {
        c->out.failed = tls_write(c->tls, c->out.bytes, c->out.len) != 0;
        c->out.len = 0;
    }
    if (c->state == CONNECTION_LINGER && !c->tls_ended) {
        c->tls_ended = true;
        tls_shutdown(c->tls);
    }
    return tls_pending(c->tls, ret);
}

static void connection_wire_sent(struct connection *c, size_t len)
{
    if (c->tls != NULL)
        tls_sent(c->tls, len);
    else
        buf_consume(&c->out, len);
    if (c->out.len == 0 && c->out.cap > HTTP_OUT_HIGH)
        buf_close(&c->out);
}

/* The kernel takes no more now: the rest goes to a write request, and nothing is answered or read
 * until it is through. */
static void connection_write_rest(struct connection *c, const void *rest, size_t len)
{
    uv_buf_t bytes;

    buf_append(&c->writing, rest, len);
    if (c->writing.failed) {
        connection_close(c);
        return;
    }
    connection_wire_sent(c, len);
    bytes = uv_buf_init((char *)c->writing.bytes, (unsigned)c->writing.len);
    c->write.data = c;
    if (uv_write(&c->write, (uv_stream_t *)&c->tcp, &bytes, 1, connection_write_cb) != 0) {
        connection_close(c);
        return;
    }
    c->write_pending = true;
    c->write_deadline_ms = http_now(c->http) + HTTP_WRITE_MS;
    http_due(c->http, c->write_deadline_ms);
}

static void connection_flush(struct connection *c)
{
    const void *wire = NULL;
    uv_buf_t bytes;
    size_t len;
    int written;

    if (c->write_pending)
        return;
    len = connection_wire(c, &wire);
    if (c->out.failed) {
        connection_close(c);
        return;
    }
    if (len == 0) {
        connection_drained(c);
        return;
    }
    bytes = uv_buf_init((char *)(uintptr_t)wire, (unsigned)len);
    written = uv_try_write((uv_stream_t *)&c->tcp, &bytes, 1);
    if (written > 0)
        connection_wire_sent(c, (size_t)written);
    if (written < 0 && written != UV_EAGAIN) {
        connection_close(c);
    } else if (written == (int)len) {
        connection_drained(c);
    } else {
        len = connection_wire(c, &wire);
        connection_write_rest(c, wire, len);
    }
}

/* ---- life ---- */

static void connection_closed_cb(uv_handle_t *handle)
{
    struct connection *c = handle->data;
    struct http *h = c->http;

    buf_close(&c->out);
    buf_close(&c->writing);
    buf_close(&c->rest);
    parser_close(&c->parser);
    tls_free(c->tls);
    free(c);
    http_released(h);
}

static void connection_close(struct connection *c)
{
    struct http *h = c->http;
    struct http_op *op = c->op;

    if (c->state == CONNECTION_CLOSING)
        return;
    c->op = NULL;
    connection_move(c, CONNECTION_CLOSING);
    if (op != NULL) { /* the client went away: nobody waits for the outcome */
        op->request = NULL;
        pending_end(op);
    }
    if (c->prev != NULL)
        c->prev->next = c->next;
    else
        h->connections = c->next;
    if (c->next != NULL)
        c->next->prev = c->prev;
    assert(h->connections_nr > 0);
    h->connections_nr--;
    uv_close((uv_handle_t *)&c->tcp, connection_closed_cb);
}

/* All places are taken: the connection that has been idle longest makes room for a new one. If all are busy, the oldest one
 * does: a health check is done at once, and must get through while others ask slowly, without end or without reading. */
static void connection_evict(struct http *h)
{
    struct connection *oldest = NULL;
    bool oldest_idle = false;

    for (struct connection *c = h->connections; c != NULL; c = c->next) {
        bool idle = c->state == CONNECTION_IDLE && !connection_blocked(c);

        if (c->state == CONNECTION_ANSWERING) /* an order whose outcome somebody waits for */
            continue;
        if (!oldest_idle || (idle && c->deadline_ms < oldest->deadline_ms))
            oldest = c; /* new ones stand first in the list */
        oldest_idle = oldest_idle || idle;
    }
    if (oldest != NULL)
        connection_close(oldest);
}

static void connection_name_peer(struct connection *c)
{
    int len = sizeof c->peer;

    if (uv_tcp_getpeername(&c->tcp, (struct sockaddr *)&c->peer, &len) != 0)
        c->peer.ss_family = AF_UNSPEC;
    address_unmap(&c->peer);
    if (c->peer.ss_family == AF_INET)
        uv_ip4_name((struct sockaddr_in *)&c->peer, c->peer_text, sizeof c->peer_text);
    else if (c->peer.ss_family == AF_INET6)
        uv_ip6_name((struct sockaddr_in6 *)&c->peer, c->peer_text, sizeof c->peer_text);
    else
        memcpy(c->peer_text, "?", 2);
}

static struct connection *connection_new(struct http *h, bool tls)
{
    struct connection *c = calloc(1, sizeof *c);

    if (c == NULL)
        return NULL;
    c->http = h;
    c->round = h->round - 1;
    if (tls)
        c->tls = tls_new(h->tls, true, NULL);
    c->request.tls = tls;
    if ((tls && c->tls == NULL) || uv_tcp_init(h->loop, &c->tcp) != 0) {
        tls_free(c->tls);
        free(c);
        return NULL;
    }
    c->tcp.data = c;
    c->state = CONNECTION_HEAD;
    c->deadline_ms = http_now(h) + HTTP_HEAD_MS;
    buf_init(&c->out, HTTP_OUT_MAX);
    buf_init(&c->writing, HTTP_OUT_MAX);
    buf_init(&c->rest, 2 * HTTP_BODY_MAX);
    c->request.http = h;
    c->request.peer = (const struct sockaddr *)&c->peer;
    c->request.peer_text = c->peer_text;
    parser_init(&c->parser);
    h->open++;
    h->connections_nr++;
    c->next = h->connections;
    if (c->next != NULL)
        c->next->prev = c;
    h->connections = c;
    http_due(h, c->deadline_ms);
    return c;
}

/* Clients of the API must not take the descriptors that the agent needs for Raft and PostgreSQL. */
static unsigned connections_max(void)
{
    struct rlimit limit;

    if (getrlimit(RLIMIT_NOFILE, &limit) != 0 || limit.rlim_cur / 2 > HTTP_CONNECTIONS_MAX)
        return HTTP_CONNECTIONS_MAX;
    return (unsigned)(limit.rlim_cur / 2);
}

bool connection_accept(struct http *h, int fd)
{
    struct connection *c = connection_new(h, h->tls != NULL);

    if (c == NULL)
        return false;
    c->undecided = h->config->restapi.allow_http && h->config->restapi.verify_client != TLS_VERIFY_REQUIRED;
    if (uv_tcp_open(&c->tcp, fd) != 0) {
        close(fd);
        connection_close(c);
        return true;
    }
    if (h->connections_nr > connections_max())
        connection_evict(h);
    if (h->connections_nr > connections_max()) {
        connection_close(c);
        return true;
    }
    uv_tcp_nodelay(&c->tcp, 1);
    uv_tcp_keepalive(&c->tcp, 1, 10);
    connection_name_peer(c);
    connection_continue(c); /* starts to read */
    return true;
}

void connection_adopt(struct http *h, int fd, enum http_via via, const char *user, const char *member)
{
    struct connection *c = connection_new(h, false);

    if (c == NULL || uv_tcp_open(&c->tcp, fd) != 0) { /* libuv takes any stream socket */
        close(fd);
        if (c != NULL)
            connection_close(c);
        return;
    }
    snprintf(c->user, sizeof c->user, "%s", user);
    snprintf(c->peer_text, sizeof c->peer_text, "%s", member);
    c->request.via = via;
    c->request.forwarded = via == HTTP_VIA_NETWORK;
    if (c->request.forwarded && uv_ip4_addr(member, 0, (struct sockaddr_in *)&c->peer) != 0 &&
        uv_ip6_addr(member, 0, (struct sockaddr_in6 *)&c->peer) != 0)
        c->peer.ss_family = AF_UNSPEC;
    c->request.user = c->user;
    if (h->connections_nr > connections_max())
        connection_evict(h);
    connection_continue(c);
}

/* In rounds, which may take several turns of the loop: new connections come first, and each comes. */
void connection_resume_all(struct http *h)
{
    struct connection *next;
    bool spent = false;

    h->resumed_ms = uv_hrtime() / 1000000;
    for (struct connection *c = h->connections; c != NULL && !spent; c = next) {
        next = c->next;
        if (!c->postponed)
            continue;
        spent = turn_spent(h);
        if (spent || c->round == h->round) {
            http_next_turn(h);
            continue;
        }
        c->postponed = false;
        c->round = h->round;
        connection_continue(c);
    }
    if (!spent)
        h->round++;
}

uint64_t connection_expire_all(struct http *h, uint64_t now_ms)
{
    uint64_t due = UINT64_MAX;

    for (struct connection *c = h->connections, *next; c != NULL; c = next) {
        uint64_t end = c->write_pending ? c->write_deadline_ms : c->deadline_ms;

        next = c->next;
        if (end <= now_ms)
            connection_close(c);
        else if (end < due)
            due = end;
    }
    return due;
}

void connection_close_all(struct http *h)
{
    while (h->connections != NULL)
        connection_close(h->connections);
}
