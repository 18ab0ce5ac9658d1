#include "pgquorum/base/net_uv.h"

#include "pgquorum/base/acceptor.h"
#include "pgquorum/base/address.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/hand_over.h"
#include "pgquorum/base/rate.h"

#include <arpa/inet.h>
#include <assert.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>
#include <sys/socket.h>
#include <unistd.h>

/* Life of a connection:
 *   outbound: RESOLVE -> CONNECT (each address in turn) -> HANDSHAKE -> OPEN
 *             (no answer from the name service: CONNECT to where the name led the last time)
 *   inbound:                                               HANDSHAKE -> OPEN
 * From any state to closed: by its user (conn_close, no callback), or by failure, deadline or the
 * other end (conn_fail, which tells the user). A timer bounds everything before OPEN. The memory
 * lives until libuv has closed the handles (conn_release). */

enum {
    LISTENERS_MAX = 4,
    READ_LEN = 32 << 10,
    PLAIN_LEN = 16 << 10,
    FLIGHT_KEEP = 4 << 10,
    GATHER_MAX = 4 << 10, /* more is not kept back until the turn ends */
    STRANGER_LOG_MS = 10000,
    CALLS_APART_MS = 15000, /* an agent dials a missing member more often */
    CALLING_MS = 4000,
    KEEPALIVE_S = 5,
    NAMES_MAX = 2 * MEMBERS_MAX,
    NOTSENT_LOWAT = 16 << 10, /* what waits in the kernel cannot be overtaken by an urgent frame */
    SEGMENT_MAX = 1200,       /* fits IPv6's smallest MTU, so the agents still talk where large packets vanish */
    PIECES_MAX = 8,           /* up to so many segments are written singly, which an offload cannot make one packet */
};

enum conn_state { CONN_RESOLVE, CONN_CONNECT, CONN_HANDSHAKE, CONN_OPEN };

struct known_name { /* where a host's name led the last time that it was reached */
    char host[ADDR_LEN];
    struct sockaddr_in6 at; /* or sockaddr_in, which is smaller; family 0: not yet */
    bool patient; /* the next lookup has all the time: it may have another address by now */
};

struct net_conn {
    struct net_uv *net;
    TAILQ_ENTRY(net_conn) list;
    uv_tcp_t tcp;
    uv_timer_t timer; /* deadline before OPEN; afterwards a failure told later */
    uv_getaddrinfo_t resolve;
    uv_connect_t connect;
    uv_write_t write;
    unsigned holds; /* open handles and requests that still refer to this memory */
    enum conn_state state;
    bool inbound, closing, writing, has_user;
    bool heard;     /* its first bytes have arrived */
    bool abandoned; /* the other end closed it, or is gone */
    bool ended;     /* by the other end, as its kernel has said */
    bool gathering; /* what is pending was sent in this turn of the loop: net_uv_flush gives it to the kernel */
    bool resolving; /* the resolver has the request, also when its answer is not awaited any more */
    unsigned port;
    struct known_name *name;    /* of the host, NULL: a numeric address, or too many names */
    uint64_t until_ms;          /* it is open, or given up; time of the loop */
    struct addrinfo *addresses; /* of the resolver */
    unsigned addresses_nr, address_first, addresses_tried;
    struct net_user user;
    struct tls *tls;
    bool former_tls;   /* it was made from a context that has been replaced since */
    struct buf out;    /* to be sent, without TLS; with TLS it keeps them itself */
    struct buf flight; /* handed to uv_write */
    const char *failure;
    char remote[ADDR_LEN];
};

struct listener {
    struct acceptor *acceptor; /* NULL: this entry is free */
    bool successor; /* of those that listen now: the address is being changed */
};

struct net_uv {
    uv_loop_t *loop;
    struct tls_context *tls;
    struct port_clock clock;
    struct log *log;
    uint64_t handshake_ms;
    int user_timeout_ms;
    struct listener listeners[2 * LISTENERS_MAX]; /* while an address is changed there are the old ones and the new */
    unsigned listeners_open;
    bool moving; /* inside net_uv_listen */
    TAILQ_HEAD(, net_conn) conns;  /* oldest first */
    bool gathering;                /* one of them at least */
    unsigned half_open, inbound, outbound;
    unsigned resolved; /* rotates the first address tried of a name */
    struct known_name names[NAMES_MAX];
    uint64_t dropped;
    char caller[ADDR_LEN]; /* net_uv_outdated_caller() */
    uint64_t first_call_ms, last_call_ms;
    void (*accept_cb)(void *ctx, struct net_conn *conn, const char *cert_name);
    void *accept_ctx;
    enum secret_refusal refusal;
    struct net_guests guests;
    struct rate_gate strangers, abandoned; /* for the log: two, so that a port check hides no attack */
    bool closing;
    void (*close_cb)(void *ctx);
    void *close_ctx;
    uint8_t read_bytes[READ_LEN], plain_bytes[PLAIN_LEN];
};

/* ---- addresses ---- */

static bool is_loopback(const struct sockaddr *address)
{
    if (address->sa_family == AF_INET) {
        const struct sockaddr_in *v4 = (const struct sockaddr_in *)(const void *)address;

        return ntohl(v4->sin_addr.s_addr) >> 24 == 127;
    }
    if (address->sa_family == AF_INET6) {
        const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)(const void *)address;

        return IN6_IS_ADDR_LOOPBACK(&v6->sin6_addr) ||
               (IN6_IS_ADDR_V4MAPPED(&v6->sin6_addr) && v6->sin6_addr.s6_addr[12] == 127);
    }
    return false;
}

static unsigned port_of(const struct sockaddr *address)
{
    return ntohs(address->sa_family == AF_INET ? ((const struct sockaddr_in *)(const void *)address)->sin_port
                                               : ((const struct sockaddr_in6 *)(const void *)address)->sin6_port);
}

static void address_text(const struct sockaddr *address, char ret[ADDR_LEN])
{
    char host[INET6_ADDRSTRLEN] = "?";

    if (address->sa_family == AF_INET)
        uv_ip4_name((const struct sockaddr_in *)(const void *)address, host, sizeof host);
    else
        uv_ip6_name((const struct sockaddr_in6 *)(const void *)address, host, sizeof host);
    snprintf(ret, ADDR_LEN, address->sa_family == AF_INET ? "%s:%u" : "[%s]:%u", host, port_of(address));
}

static void set_port(struct sockaddr *address, unsigned port)
{
    if (address->sa_family == AF_INET)
        ((struct sockaddr_in *)(void *)address)->sin_port = htons((uint16_t)port);
    else
        ((struct sockaddr_in6 *)(void *)address)->sin6_port = htons((uint16_t)port);
}

static bool numeric_address(const char *host, unsigned port, struct sockaddr_storage *ret)
{
    return uv_ip4_addr(host, (int)port, (struct sockaddr_in *)(void *)ret) == 0 ||
           uv_ip6_addr(host, (int)port, (struct sockaddr_in6 *)(void *)ret) == 0;
}

/* ---- closing ---- */

static void net_release(struct net_uv *net)
{
    void (*cb)(void *ctx) = net->close_cb;
    void *ctx = net->close_ctx;

    if (!net->closing || net->listeners_open > 0 || !TAILQ_EMPTY(&net->conns))
        return;
    free(net);
    if (cb != NULL)
        cb(ctx);
}

static void conn_release(struct net_conn *c)
{
    struct net_uv *net = c->net;

    assert(c->holds > 0);
    if (--c->holds > 0)
        return;
    assert(c->closing);
    TAILQ_REMOVE(&net->conns, c, list);
    uv_freeaddrinfo(c->addresses);
    tls_free(c->tls);
    buf_close(&c->out);
    buf_close(&c->flight);
    free(c);
    net_release(net);
}

static void handle_closed_cb(uv_handle_t *handle)
{
    conn_release(handle->data);
}

/* Bytes waiting for the kernel, outside of a uv_write. */
static size_t conn_pending(const struct net_conn *c, const void **ret_bytes)
{
    if (c->tls != NULL)
        return tls_pending(c->tls, ret_bytes);
    *ret_bytes = c->out.bytes;
    return c->out.len;
}

static void conn_taken(struct net_conn *c, size_t len)
{
    if (c->tls != NULL)
        tls_sent(c->tls, len);
    else
        buf_consume(&c->out, len);
}

static void conn_flush(struct net_conn *c);

/* The last words (an alert, close_notify), if the kernel takes them at once. */
static void conn_last_words(struct net_conn *c)
{
    const void *bytes;
    size_t len;
    uv_buf_t b;

    if (c->tls == NULL || c->writing || c->state < CONN_HANDSHAKE)
        return;
    tls_shutdown(c->tls);
    len = tls_pending(c->tls, &bytes);
    if (len == 0 || len > NOTSENT_LOWAT)
        return;
    b = uv_buf_init((char *)(uintptr_t)bytes, (unsigned)len);
    uv_try_write((uv_stream_t *)&c->tcp, &b, 1);
}

static void conn_close(struct net_conn *c)
{
    struct net_uv *net = c->net;

    if (c->closing)
        return;
    if (c->gathering)
        conn_flush(c);
    conn_last_words(c);
    c->closing = true;
    if (c->inbound) {
        net->inbound--;
        if (c->state == CONN_HANDSHAKE) {
            net->half_open--;
            net->dropped++;
        }
    } else {
        net->outbound--;
    }
    if (c->resolving)
        uv_cancel((uv_req_t *)&c->resolve);
    if (!uv_is_closing((uv_handle_t *)&c->tcp)) /* else reopened_cb releases */
        uv_close((uv_handle_t *)&c->tcp, handle_closed_cb);
    uv_close((uv_handle_t *)&c->timer, handle_closed_cb);
}

/* abandoned: nothing was wrong with what it said. A node does so whose peer has reached it first, as do those who
 * only look whether the port is open. */
static void log_stranger(struct net_uv *net, bool abandoned, const char *remote, const char *reason)
{
    enum log_level level = abandoned ? LOG_LEVEL_INFO : LOG_LEVEL_WARNING;
    unsigned missed;

    if (!rate_gate(abandoned ? &net->abandoned : &net->strangers, net->clock.now_ms(net->clock.ctx), STRANGER_LOG_MS, &missed))
        return;
    if (missed > 0)
        log_write(net->log, level, "peer port: connection from %s dropped: %s (and %u more)", remote,
                  reason, missed);
    else
        log_write(net->log, level, "peer port: connection from %s dropped: %s", remote, reason);
}

/* The other end's kernel has said so; a timeout, for one, is only ours. */
static bool ended_by(ssize_t status)
{
    return status == UV_EOF || status == UV_ECONNRESET || status == UV_EPIPE;
}

/* Only from callbacks of the loop. */
static void conn_fail(struct net_conn *c, const char *reason)
{
    enum net_end end = c->tls != NULL ? tls_end(c->tls) : NET_LOST;

    if (c->closing)
        return;
    if (c->inbound && c->state == CONN_HANDSHAKE)
        log_stranger(c->net, c->abandoned, c->remote, reason);
    conn_close(c);
    if (c->has_user)
        c->user.closed(c->user.ctx, c, c->ended ? NET_CLOSED : end, reason); /* c lives until its handles are closed */
}

static bool connect_to_known(struct net_conn *c);

static void deadline_cb(uv_timer_t *timer)
{
    static const char *const texts[] = {
        [CONN_RESOLVE] = "no answer from the name service in time",
        [CONN_CONNECT] = "no answer in time",
        [CONN_HANDSHAKE] = "no TLS handshake in time",
        [CONN_OPEN] = "connection lost",
    };
    struct net_conn *c = timer->data;

    if (c->state == CONN_RESOLVE && c->failure == NULL && uv_now(c->net->loop) < c->until_ms && connect_to_known(c))
        return;
    conn_fail(c, c->failure == NULL ? texts[c->state] : c->failure);
}

/* From inside a call of the port: the user hears of it in the next turn of the loop. */
static void conn_fail_later(struct net_conn *c, const char *reason)
{
    if (c->closing || c->failure != NULL)
        return;
    c->failure = reason;
    uv_timer_start(&c->timer, deadline_cb, 0, 0);
}

/* ---- writing ---- */

/* What the kernel did not take. */
static size_t conn_queued(const struct net_conn *c)
{
    const void *bytes;
    size_t len = c->gathering ? 0 : conn_pending(c, &bytes);

    return len + (c->writing ? uv_stream_get_write_queue_size((const uv_stream_t *)&c->tcp) : 0);
}

static void written_cb(uv_write_t *req, int status)
{
    struct net_conn *c = req->data;

    c->writing = false;
    if (c->flight.cap > FLIGHT_KEEP)
        buf_close(&c->flight);
    else
        buf_clear(&c->flight);
    if (c->closing)
        return;
    if (status < 0) {
        c->ended = ended_by(status);
        conn_fail(c, uv_strerror(status));
        return;
    }
    conn_flush(c);
    if (c->state == CONN_OPEN && c->has_user && c->failure == NULL && conn_queued(c) == 0 &&
        c->user.drained != NULL)
        c->user.drained(c->user.ctx, c);
}

static void conn_flush(struct net_conn *c)
{
    const void *bytes;
    size_t len;
    uv_buf_t b;
    int rv;

    c->gathering = false;
    if (c->writing || c->closing || c->failure != NULL)
        return;
    len = conn_pending(c, &bytes);
    if (len == 0)
        return;
    do {
        bool in_pieces = len > SEGMENT_MAX && len <= (size_t)PIECES_MAX * SEGMENT_MAX;

        b = uv_buf_init((char *)(uintptr_t)bytes, in_pieces ? SEGMENT_MAX : (unsigned)len);
        rv = uv_try_write((uv_stream_t *)&c->tcp, &b, 1);
        if (rv < 0 && rv != UV_EAGAIN) {
            c->ended = ended_by(rv);
            conn_fail_later(c, uv_strerror(rv));
            return;
        }
        if (rv > 0)
            conn_taken(c, (size_t)rv);
        len = conn_pending(c, &bytes);
    } while (len > 0 && rv == (int)b.len);
    if (len == 0)
        return;
    buf_append(&c->flight, bytes, len);
    if (c->flight.failed) {
        conn_fail_later(c, "out of memory");
        return;
    }
    conn_taken(c, len);
    b = uv_buf_init((char *)c->flight.bytes, (unsigned)c->flight.len);
    c->write.data = c;
    rv = uv_write(&c->write, (uv_stream_t *)&c->tcp, &b, 1, written_cb);
    if (rv < 0)
        conn_fail_later(c, uv_strerror(rv));
    else
        c->writing = true;
}

/* What is pending leaves at the end of this turn of the loop, or now if that is worth a packet of its own. */
static void conn_gather(struct net_conn *c)
{
    const void *bytes;
    size_t len = conn_pending(c, &bytes);

    if (c->state != CONN_OPEN || c->writing || len > GATHER_MAX)
        conn_flush(c);
    else if (len > 0)
        c->gathering = c->net->gathering = true;
}

void net_uv_flush(struct net_uv *net)
{
    if (!net->gathering)
        return;
    net->gathering = false;
    for (struct net_conn *c = TAILQ_FIRST(&net->conns); c != NULL; c = TAILQ_NEXT(c, list)) {
        if (c->gathering)
            conn_flush(c);
    }
}

/* ---- handshake and reading ---- */

static void set_options(struct net_conn *c)
{
    int user_timeout = c->net->user_timeout_ms, lowat = NOTSENT_LOWAT;
    uv_os_fd_t fd;

    uv_tcp_nodelay(&c->tcp, 1);
    uv_tcp_keepalive(&c->tcp, 1, KEEPALIVE_S);
    if (uv_fileno((uv_handle_t *)&c->tcp, &fd) != 0)
        return;
    setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &user_timeout, sizeof user_timeout);
    setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &lowat, sizeof lowat);
}

static void conn_open(struct net_conn *c)
{
    struct net_uv *net = c->net;
    const char *name = c->tls == NULL ? "" : tls_peer_name(c->tls);
    uint64_t guest_id;

    assert(c->state == CONN_HANDSHAKE);
    uv_timer_stop(&c->timer);
    c->state = CONN_OPEN;
    if (!c->inbound) {
        c->user.opened(c->user.ctx, c, name);
        return;
    }
    net->half_open--;
    if (c->tls != NULL && tls_is_guest(c->tls, &guest_id))
        net->guests.accept(net->guests.ctx, c, guest_id);
    else if (net->accept_cb == NULL)
        conn_close(c);
    else
        net->accept_cb(net->accept_ctx, c, name);
    assert(c->closing || c->has_user);
}

static void alloc_cb(uv_handle_t *handle, size_t suggested, uv_buf_t *ret)
{
    struct net_conn *c = handle->data;

    (void)suggested;
    *ret = uv_buf_init((char *)c->net->read_bytes, READ_LEN);
}

static void note_outdated_caller(const struct net_conn *c)
{
    struct net_uv *net = c->net;
    uint64_t now_ms = net->clock.now_ms(net->clock.ctx), guest_id;

    if (tls_is_guest(c->tls, &guest_id) || address_split(c->remote, net->caller, &(unsigned){0}) != 0)
        return;
    if (net->last_call_ms == 0 || now_ms > net->last_call_ms + CALLS_APART_MS)
        net->first_call_ms = now_ms;
    net->last_call_ms = now_ms;
}

const char *net_uv_outdated_caller(const struct net_uv *net)
{
    bool repeated = net->last_call_ms >= net->first_call_ms + CALLING_MS;

    return repeated && net->clock.now_ms(net->clock.ctx) <= net->last_call_ms + CALLS_APART_MS ? net->caller : "";
}

static void conn_received_tls(struct net_conn *c, const void *bytes, size_t len)
{
    size_t plain_len;
    int rv = tls_feed(c->tls, bytes, len);

    if (rv == ERR_AUTH && c->inbound && c->state == CONN_HANDSHAKE)
        note_outdated_caller(c);
    conn_gather(c);
    if (rv == 0 && c->state == CONN_HANDSHAKE && tls_established(c->tls))
        conn_open(c);
    while (rv == 0 && !c->closing) {
        rv = tls_read(c->tls, c->net->plain_bytes, PLAIN_LEN, &plain_len);
        if (rv == 0 && plain_len == 0)
            break;
        if (rv == 0)
            c->user.received(c->user.ctx, c, c->net->plain_bytes, plain_len);
    }
    if (c->closing)
        return;
    c->ended = rv == ERR_CONN;
    if (rv != 0)
        conn_fail(c, tls_errmsg(c->tls));
    else
        conn_gather(c); /* key updates are answered */
}

/* True if these first bytes ask for a job (hand_over.h). The connection is then closed here. */
static bool conn_handed_over(struct net_conn *c, const void *bytes, ssize_t len)
{
    bool first = c->inbound && !c->heard;
    uv_os_fd_t fd;

    c->heard = true;
    if (!first || len != HAND_OVER_MAGIC_LEN || memcmp(bytes, HAND_OVER_MAGIC, HAND_OVER_MAGIC_LEN) != 0)
        return false;
    if (uv_fileno((uv_handle_t *)&c->tcp, &fd) == 0)
        hand_over(fd);
    conn_close(c); /* conn_fail() would log it as a stranger's */
    if (c->has_user)
        c->user.closed(c->user.ctx, c, NET_LOST, "it is for a job");
    return true;
}

static void read_cb(uv_stream_t *stream, ssize_t nread, const uv_buf_t *buf)
{
    struct net_conn *c = stream->data;

    if (nread == 0 || c->closing || conn_handed_over(c, buf->base, nread))
        return;
    c->abandoned = nread < 0;
    c->ended = ended_by(nread);
    if (nread == UV_EOF)
        conn_fail(c, c->state == CONN_OPEN
                         ? "the other end closed the connection"
                         : "the other end closed the connection during the handshake");
    else if (nread < 0)
        conn_fail(c, uv_strerror((int)nread));
    else if (c->tls != NULL)
        conn_received_tls(c, buf->base, (size_t)nread);
    else
        c->user.received(c->user.ctx, c, buf->base, (size_t)nread);
}

/* The TCP connection stands. */
static void conn_established(struct net_conn *c)
{
    struct net_uv *net = c->net;
    int rv;

    set_options(c);
    c->state = CONN_HANDSHAKE;
    rv = uv_read_start((uv_stream_t *)&c->tcp, alloc_cb, read_cb);
    if (rv != 0) {
        conn_fail(c, uv_strerror(rv));
    } else if (net->tls == NULL) {
        conn_open(c);
    } else if ((c->tls = tls_new(net->tls, c->inbound, NULL)) == NULL) {
        conn_fail(c, "out of memory");
    } else {
        if (c->inbound) {
            tls_allow_guests(c->tls, net->guests.find, net->guests.ctx);
            tls_set_refusal(c->tls, net->refusal);
        }
        conn_flush(c);
    }
}

static struct net_conn *conn_new(struct net_uv *net, bool inbound)
{
    struct net_conn *c = calloc(1, sizeof *c);

    if (c == NULL)
        return NULL;
    c->net = net;
    c->inbound = inbound;
    buf_init(&c->out, NET_QUEUE_MAX + READ_LEN);
    buf_init(&c->flight, (size_t)2 * NET_QUEUE_MAX);
    uv_tcp_init(net->loop, &c->tcp);
    uv_timer_init(net->loop, &c->timer);
    c->tcp.data = c;
    c->timer.data = c;
    c->holds = 2;
    TAILQ_INSERT_TAIL(&net->conns, c, list);
    return c;
}

/* ---- inbound ---- */

/* The oldest gives way: a node's handshake takes milliseconds, a stranger's never ends. */
static void drop_oldest_half_open(struct net_uv *net)
{
    for (struct net_conn *c = TAILQ_FIRST(&net->conns); c != NULL; c = TAILQ_NEXT(c, list)) {
        if (c->inbound && !c->closing && c->state == CONN_HANDSHAKE) {
            conn_fail(c, "too many unfinished handshakes");
            return;
        }
    }
}

static void conn_accepted(struct net_conn *c, int fd)
{
    struct net_uv *net = c->net;
    struct sockaddr_storage remote;
    int remote_len = sizeof remote, status;

    c->state = CONN_HANDSHAKE;
    net->inbound++;
    net->half_open++;
    status = uv_tcp_open(&c->tcp, fd);
    if (status == 0)
        status = uv_tcp_getpeername(&c->tcp, (struct sockaddr *)&remote, &remote_len);
    else
        close(fd);
    if (status != 0) {
        conn_close(c);
        return;
    }
    address_unmap(&remote);
    address_text((struct sockaddr *)&remote, c->remote);
    if (net->inbound > NET_INBOUND_MAX) {
        conn_fail(c, "too many connections");
        return;
    }
    if (net->tls == NULL && !is_loopback((struct sockaddr *)&remote)) {
        conn_fail(c, "without raft.password or raft.certfile only loopback addresses may connect");
        return;
    }
    if (net->half_open > NET_HALF_OPEN_MAX)
        drop_oldest_half_open(net);
    uv_timer_start(&c->timer, deadline_cb, net->handshake_ms, 0);
    conn_established(c);
}

static bool connection_cb(void *ctx, int fd)
{
    struct net_conn *c = conn_new(ctx, true);

    if (c == NULL)
        return false;
    conn_accepted(c, fd);
    return true;
}

/* ---- outbound ---- */

static void conn_try(struct net_conn *c);

static struct known_name *name_of(struct net_uv *net, const char *host)
{
    for (struct known_name *name = net->names; name < net->names + NAMES_MAX; name++) {
        if (name->host[0] == 0)
            snprintf(name->host, sizeof name->host, "%s", host);
        if (strcmp(name->host, host) == 0)
            return name;
    }
    return NULL;
}

static bool name_known(const struct net_conn *c)
{
    return c->name != NULL && c->name->at.sin6_family != 0;
}

static void remember_name(struct net_conn *c)
{
    struct sockaddr_storage remote;
    int len = sizeof remote;

    if (c->name == NULL || uv_tcp_getpeername(&c->tcp, (struct sockaddr *)&remote, &len) != 0)
        return;
    memcpy(&c->name->at, &remote, sizeof c->name->at);
    c->name->patient = false;
}

static void limit_connect(struct net_conn *c)
{
    uint64_t now_ms = uv_now(c->net->loop);

    uv_timer_start(&c->timer, deadline_cb, c->until_ms > now_ms ? c->until_ms - now_ms : 1, 0);
}

static void connect_cb(uv_connect_t *req, int status)
{
    struct net_conn *c = req->data;

    if (c->closing)
        return;
    if (status == 0) {
        remember_name(c);
        conn_established(c);
    } else if (c->addresses_tried >= c->addresses_nr) {
        conn_fail(c, uv_strerror(status));
    } else {
        conn_try(c);
    }
}

static void reopened_cb(uv_handle_t *handle)
{
    struct net_conn *c = handle->data;

    if (c->closing) {
        conn_release(c);
        return;
    }
    uv_tcp_init(c->net->loop, &c->tcp);
    c->tcp.data = c;
    conn_try(c);
}

static int conn_connect(struct net_conn *c, const struct sockaddr *address)
{
    address_text(address, c->remote);
    if (c->net->tls == NULL && !is_loopback(address))
        return UV_EACCES;
    c->state = CONN_CONNECT;
    c->connect.data = c;
    return uv_tcp_connect(&c->connect, &c->tcp, address, connect_cb);
}

/* The name service is down, which is no reason to lose a member: who answers there has to prove who he is. False: the name
 * never led anywhere. */
static bool connect_to_known(struct net_conn *c)
{
    struct sockaddr *at;
    int rv;

    if (!name_known(c))
        return false;
    at = (struct sockaddr *)(void *)&c->name->at;
    set_port(at, c->port);
    limit_connect(c);
    rv = conn_connect(c, at);
    if (rv != 0)
        conn_fail(c, uv_strerror(rv));
    return true;
}

/* The next address of the name, on a fresh handle unless it is the first. */
static void conn_try(struct net_conn *c)
{
    struct addrinfo *at = c->addresses;
    unsigned skip = (c->address_first + c->addresses_tried) % c->addresses_nr;
    uv_os_fd_t fd;
    int rv;

    if (uv_fileno((uv_handle_t *)&c->tcp, &fd) == 0) {
        uv_close((uv_handle_t *)&c->tcp, reopened_cb);
        return;
    }
    for (; skip > 0; skip--)
        at = at->ai_next;
    c->addresses_tried++;
    set_port(at->ai_addr, c->port);
    rv = conn_connect(c, at->ai_addr);
    if (rv == 0)
        return;
    if (c->addresses_tried >= c->addresses_nr)
        conn_fail(c, uv_strerror(rv));
    else
        uv_close((uv_handle_t *)&c->tcp, reopened_cb);
}

static void resolved_cb(uv_getaddrinfo_t *req, int status, struct addrinfo *addresses)
{
    struct net_conn *c = req->data;

    c->resolving = false;
    c->addresses = addresses;
    if (c->closing) {
        conn_release(c);
        return;
    }
    c->holds--; /* the handles hold it still */
    if (c->state != CONN_RESOLVE) /* too late */
        return;
    if (status != 0) {
        if (!connect_to_known(c))
            conn_fail(c, uv_strerror(status));
        return;
    }
    for (struct addrinfo *at = addresses; at != NULL; at = at->ai_next)
        c->addresses_nr++;
    if (c->addresses_nr == 0) {
        conn_fail(c, "the name has no address");
        return;
    }
    limit_connect(c);
    c->address_first = c->net->resolved++;
    c->state = CONN_CONNECT;
    conn_try(c);
}

static int net_connect(void *ctx, const char *address, uint64_t timeout_ms,
                       const struct net_user *user, struct net_conn **ret_conn)
{
    static const struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
    struct net_uv *net = ctx;
    struct sockaddr_storage numeric;
    char host[ADDR_LEN];
    struct net_conn *c;
    unsigned port;
    int rv;

    if (net->closing)
        return ERR_STOPPED;
    if (address_split(address, host, &port) != 0 || port == 0 || host[0] == 0)
        return ERR_INVALID;
    c = conn_new(net, false);
    if (c == NULL)
        return ERR_NOMEM;
    net->outbound++;
    c->state = CONN_CONNECT;
    c->port = port;
    timeout_ms = timeout_ms == 0 ? net->handshake_ms : timeout_ms;
    c->until_ms = uv_now(net->loop) + timeout_ms;
    snprintf(c->remote, sizeof c->remote, "%s", address);
    if (numeric_address(host, port, &numeric)) {
        rv = conn_connect(c, (struct sockaddr *)&numeric);
    } else {
        c->name = name_of(net, host);
        if (name_known(c) && !c->name->patient)
            timeout_ms /= 2; /* of the name service */
        if (c->name != NULL)
            c->name->patient = !c->name->patient;
        c->resolve.data = c;
        rv = uv_getaddrinfo(net->loop, &c->resolve, resolved_cb, host, NULL, &hints);
        if (rv == 0) {
            c->state = CONN_RESOLVE;
            c->resolving = true;
            c->holds++;
        }
    }
    if (rv != 0) {
        conn_close(c);
        return rv == UV_ENOMEM ? ERR_NOMEM : ERR_CONN;
    }
    c->user = *user;
    c->has_user = true;
    uv_timer_start(&c->timer, deadline_cb, timeout_ms, 0);
    *ret_conn = c;
    return 0;
}

/* ---- the rest of the port ---- */

/* A shorter time also applies to the handshakes under way, since a rotation waits for them. */
static void net_set_timeouts(void *ctx, struct net_timeouts timeouts)
{
    struct net_uv *net = ctx;

    net->handshake_ms = timeouts.handshake_ms;
    net->user_timeout_ms = (int)timeouts.silence_ms;
    for (struct net_conn *c = TAILQ_FIRST(&net->conns); c != NULL; c = TAILQ_NEXT(c, list)) {
        if (c->closing || c->state < CONN_HANDSHAKE)
            continue;
        set_options(c);
        if (c->state == CONN_HANDSHAKE && uv_timer_get_due_in(&c->timer) > net->handshake_ms)
            uv_timer_start(&c->timer, deadline_cb, net->handshake_ms, 0);
    }
}

static void net_set_refusal(void *ctx, enum secret_refusal refusal)
{
    struct net_uv *net = ctx;

    net->refusal = refusal;
}

static void net_on_accept(void *ctx,
                          void (*cb)(void *cb_ctx, struct net_conn *conn, const char *cert_name),
                          void *cb_ctx)
{
    struct net_uv *net = ctx;

    net->accept_cb = cb;
    net->accept_ctx = cb_ctx;
}

static void net_set_user(void *ctx, struct net_conn *c, const struct net_user *user)
{
    (void)ctx;
    assert(!c->closing);
    c->user = *user;
    c->has_user = true;
}

static int net_send(void *ctx, struct net_conn *c, const void *bytes, size_t len)
{
    int rv = 0;

    (void)ctx;
    assert(c->state == CONN_OPEN);
    if (c->closing || c->failure != NULL)
        return ERR_CONN;
    if (conn_queued(c) + len > NET_QUEUE_MAX)
        return ERR_BUSY;
    if (c->tls != NULL)
        rv = tls_write(c->tls, bytes, len);
    else
        buf_append(&c->out, bytes, len);
    if (rv != 0 || c->out.failed) {
        conn_fail_later(c, c->tls == NULL ? "out of memory" : tls_errmsg(c->tls));
        return ERR_CONN;
    }
    conn_gather(c);
    return 0;
}

static size_t net_queued(void *ctx, struct net_conn *c)
{
    (void)ctx;
    return conn_queued(c);
}

static const char *net_remote(void *ctx, struct net_conn *c)
{
    (void)ctx;
    return c->remote;
}

static void net_local(void *ctx, struct net_conn *c, char *ret)
{
    struct sockaddr_storage local;

    (void)ctx;
    ret[0] = 0;
    if (uv_tcp_getsockname(&c->tcp, (struct sockaddr *)&local, &(int){sizeof local}) != 0)
        return;
    address_unmap(&local);
    address_text((struct sockaddr *)&local, ret);
}

static void net_close(void *ctx, struct net_conn *c)
{
    (void)ctx;
    conn_close(c);
}

/* ---- listeners ---- */

static void listener_closed_cb(void *ctx)
{
    struct net_uv *net = ctx;

    net->listeners_open--;
    net_release(net);
}

static void listeners_close(struct net_uv *net, bool successors)
{
    for (unsigned i = 0; i < 2 * LISTENERS_MAX; i++) {
        struct listener *l = &net->listeners[i];

        if (l->acceptor != NULL && l->successor == successors) {
            acceptor_close(l->acceptor);
            l->acceptor = NULL;
        }
    }
}

void net_uv_close(struct net_uv *net, void (*cb)(void *ctx), void *ctx)
{
    if (net == NULL)
        return;
    assert(!net->closing);
    net->closing = true;
    net->close_cb = cb;
    net->close_ctx = ctx;
    for (struct net_conn *c = TAILQ_FIRST(&net->conns); c != NULL; c = TAILQ_NEXT(c, list))
        conn_close(c);
    listeners_close(net, false);
    if (net->listeners_open == 0) /* only after a failed start */
        net_release(net);
}

static int listen_on(struct net_uv *net, const struct sockaddr *address)
{
    struct acceptor_user user = {
        .serve = connection_cb, .closed = listener_closed_cb, .ctx = net, .log = net->log, .name = "peer port"};
    struct listener *l = net->listeners;
    int fd, rv;

    while (l < net->listeners + 2 * LISTENERS_MAX && l->acceptor != NULL)
        l++;
    if (l == net->listeners + 2 * LISTENERS_MAX)
        return UV_ENOBUFS;
    l->successor = net->moving;
    fd = acceptor_listen(address, 128, SEGMENT_MAX);
    rv = fd < 0 ? fd : acceptor_open(net->loop, fd, &user, &l->acceptor);
    if (rv == 0)
        net->listeners_open++;
    return rv;
}

static int listen_text(const char *bind_addr, int rv, char *errmsg)
{
    switch (rv) {
    case UV_EADDRINUSE:
        return errmsg_fail(ERR_EXISTS, errmsg, "cannot listen on %s: the port is in use by another program", bind_addr);
    case UV_EADDRNOTAVAIL:
        return errmsg_fail(ERR_INVALID, errmsg, "cannot listen on %s: this host has no such address (raft.bind_addr)",
                           bind_addr);
    case UV_ENOMEM:
        return errmsg_fail(ERR_NOMEM, errmsg, "out of memory");
    default:
        return errmsg_fail(ERR_IO, errmsg, "cannot listen on %s: %s", bind_addr, uv_strerror(rv));
    }
}

/* One address of bind_addr. One that the host does not have is passed over (localhost without
 * IPv6); *last_rv says why, in case none is left. */
static int listen_address(struct net_uv *net, const char *bind_addr, struct sockaddr *address,
                          unsigned *listening, int *last_rv, char *errmsg)
{
    int rv;

    if (*listening == LISTENERS_MAX)
        return 0;
    if (net->tls == NULL && !is_loopback(address))
        return errmsg_fail(ERR_AUTH, errmsg,
                           "cannot listen on %s: nodes on other hosts need raft.password or raft.certfile; "
                           "without them only loopback addresses are allowed", bind_addr);
    rv = listen_on(net, address);
    if (rv == 0) {
        ++*listening;
        return 0;
    }
    *last_rv = rv;
    return rv == UV_EADDRNOTAVAIL || rv == UV_EAFNOSUPPORT ? 0 : listen_text(bind_addr, rv, errmsg);
}

static int listen_all(struct net_uv *net, const char *bind_addr, char *errmsg)
{
    static const struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
    struct sockaddr_storage numeric;
    uv_getaddrinfo_t resolve;
    char host[ADDR_LEN];
    unsigned port, listening = 0;
    int rv, last_rv = UV_EADDRNOTAVAIL;

    if (address_split(bind_addr, host, &port) != 0)
        return errmsg_fail(ERR_INVALID, errmsg, "\"%s\" is not an address (host:port, [IPv6]:port or *:port)",
                           bind_addr);
    if (host[0] == 0 || strcmp(host, "*") == 0) {
        uv_ip6_addr("::", (int)port, (struct sockaddr_in6 *)(void *)&numeric);
        rv = listen_address(net, bind_addr, (struct sockaddr *)&numeric, &listening, &last_rv,
                            errmsg);
        if (rv == 0 && listening == 0) { /* a host without IPv6 */
            uv_ip4_addr("0.0.0.0", (int)port, (struct sockaddr_in *)(void *)&numeric);
            rv = listen_address(net, bind_addr, (struct sockaddr *)&numeric, &listening, &last_rv,
                                errmsg);
        }
    } else if (numeric_address(host, port, &numeric)) {
        rv = listen_address(net, bind_addr, (struct sockaddr *)&numeric, &listening, &last_rv,
                            errmsg);
    } else {
        rv = uv_getaddrinfo(net->loop, &resolve, NULL, host, NULL, &hints);
        if (rv != 0)
            return errmsg_fail(ERR_INVALID, errmsg, "cannot listen on %s: %s", bind_addr, uv_strerror(rv));
        for (struct addrinfo *at = resolve.addrinfo; at != NULL && rv == 0; at = at->ai_next) {
            set_port(at->ai_addr, port);
            rv = listen_address(net, bind_addr, at->ai_addr, &listening, &last_rv, errmsg);
        }
        uv_freeaddrinfo(resolve.addrinfo);
    }
    if (rv == 0 && listening == 0)
        rv = listen_text(bind_addr, last_rv, errmsg);
    return rv;
}

int net_uv_new(uv_loop_t *loop, const struct net_uv_config *cfg, struct net_uv **ret,
               struct port_net *ret_port, char *errmsg)
{
    struct net_uv *net = calloc(1, sizeof *net);
    int rv;

    if (net == NULL)
        return errmsg_fail(ERR_NOMEM, errmsg, "out of memory");
    TAILQ_INIT(&net->conns);
    net->loop = loop;
    net->tls = cfg->tls;
    net->clock = *cfg->clock;
    net->log = cfg->log;
    net->handshake_ms = cfg->handshake_ms == 0 ? NET_HANDSHAKE_MS : cfg->handshake_ms;
    net->user_timeout_ms = NET_USER_TIMEOUT_MS;
    rv = listen_all(net, cfg->bind_addr, errmsg);
    if (rv != 0) {
        net_uv_close(net, NULL, NULL);
        return rv;
    }
    *ret = net;
    *ret_port = (struct port_net){.ctx = net,
                                  .connect = net_connect,
                                  .on_accept = net_on_accept,
                                  .set_timeouts = net_set_timeouts,
                                  .set_refusal = net_set_refusal,
                                  .set_user = net_set_user,
                                  .send = net_send,
                                  .queued = net_queued,
                                  .remote = net_remote,
                                  .close = net_close,
                                  .local = net_local};
    return 0;
}

int net_uv_listen(struct net_uv *net, const char *bind_addr, char *errmsg)
{
    struct sockaddr_storage numeric;
    char host[ADDR_LEN];
    unsigned port;
    int rv;

    if (address_split(bind_addr, host, &port) == 0 && host[0] != 0 && strcmp(host, "*") != 0 &&
        !numeric_address(host, port, &numeric))
        return errmsg_fail(ERR_INVALID, errmsg,
                           "%s is a host name, which is resolved only at startup: restart pgquorum", bind_addr);
    net->moving = true;
    rv = listen_all(net, bind_addr, errmsg);
    net->moving = false;
    listeners_close(net, rv != 0);
    for (unsigned i = 0; i < 2 * LISTENERS_MAX; i++)
        net->listeners[i].successor = false;
    return rv;
}

void net_uv_set_tls(struct net_uv *net, struct tls_context *tls)
{
    if (tls == net->tls)
        return;
    net->tls = tls;
    for (struct net_conn *c = TAILQ_FIRST(&net->conns); c != NULL; c = TAILQ_NEXT(c, list))
        c->former_tls = c->tls != NULL;
}

bool net_uv_has_former_handshake(const struct net_uv *net)
{
    for (const struct net_conn *c = TAILQ_FIRST(&net->conns); c != NULL; c = TAILQ_NEXT(c, list)) {
        if (c->former_tls && c->state == CONN_HANDSHAKE && !c->closing)
            return true;
    }
    return false;
}

void net_uv_allow_guests(struct net_uv *net, const struct net_guests *guests)
{
    net->guests = *guests;
}

int net_uv_port(const struct net_uv *net)
{
    for (unsigned i = 0; i < 2 * LISTENERS_MAX; i++) {
        if (net->listeners[i].acceptor != NULL)
            return acceptor_port(net->listeners[i].acceptor);
    }
    return 0;
}

struct net_uv_counts net_uv_counts(const struct net_uv *net)
{
    return (struct net_uv_counts){.half_open = net->half_open,
                                  .inbound = net->inbound,
                                  .outbound = net->outbound,
                                  .dropped = net->dropped};
}
