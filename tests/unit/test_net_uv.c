#include "fail_calloc.h"
#include "pgquorum/base/address.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/net_uv.h"
#include "pgquorum/base/uv_ports.h"
#include "test_certs.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/in.h>
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>
/* after the above */
#include <cmocka.h>

/* Real loopback sockets. Nothing sleeps: every wait is for an event of the loop; the deadlines
 * under test are made short, and what is judged is that they come, not when. */

struct side { /* what happened to one connection */
    struct rig *rig;
    const struct port_net *net;
    struct net_conn *conn;
    bool opened, closed, close_when_opened;
    enum net_end end;
    char cert_name[64], reason[256];
    size_t received, drained;
    uint64_t sum;
};

struct rig {
    uv_loop_t loop;
    uv_timer_t guard; /* ends a test that hangs */
    uv_prepare_t prepare;
    bool flushes;
    struct port_clock clock;
    struct net_uv *server, *client;
    struct port_net server_port, client_port;
    struct side accepted[300];
    unsigned accepted_nr;
    bool server_closed, client_closed;
    char address[64];
};

static void guard_cb(uv_timer_t *timer)
{
    (void)timer;
    fail_msg("nothing more happens");
}

static void opened(void *ctx, struct net_conn *conn, const char *cert_name)
{
    struct side *s = ctx;

    assert_ptr_equal(s->conn, conn); /* never from inside connect */
    assert_false(s->opened);
    s->opened = true;
    snprintf(s->cert_name, sizeof s->cert_name, "%s", cert_name);
    if (s->close_when_opened)
        s->net->close(s->net->ctx, conn);
}

static void received(void *ctx, struct net_conn *conn, const void *bytes, size_t len)
{
    struct side *s = ctx;

    assert_ptr_equal(s->conn, conn);
    assert_true(s->opened);
    assert_false(s->closed);
    for (size_t i = 0; i < len; i++)
        s->sum = s->sum * 31 + ((const uint8_t *)bytes)[i];
    s->received += len;
}

static void closed(void *ctx, struct net_conn *conn, enum net_end end, const char *reason)
{
    struct side *s = ctx;

    s->end = end;
    assert_ptr_equal(s->conn, conn);
    assert_false(s->closed);
    s->closed = true;
    s->conn = NULL;
    snprintf(s->reason, sizeof s->reason, "%s", reason);
}

static void drained(void *ctx, struct net_conn *conn)
{
    struct side *s = ctx;

    assert_int_equal(s->net->queued(s->net->ctx, conn), 0);
    s->drained++;
}

static struct net_user user_of(struct side *s)
{
    return (struct net_user){
        .ctx = s, .opened = opened, .received = received, .closed = closed, .drained = drained};
}

static void accepted(void *ctx, struct net_conn *conn, const char *cert_name)
{
    struct rig *r = ctx;
    struct side *s = &r->accepted[r->accepted_nr++];
    struct net_user user = user_of(s);

    assert_true(r->accepted_nr < sizeof r->accepted / sizeof *r->accepted);
    *s = (struct side){.rig = r, .net = &r->server_port, .conn = conn, .opened = true};
    snprintf(s->cert_name, sizeof s->cert_name, "%s", cert_name);
    r->server_port.set_user(r->server_port.ctx, conn, &user);
}

static void flush_cb(uv_prepare_t *prepare)
{
    struct rig *r = prepare->data;

    if (r->flushes) {
        net_uv_flush(r->server);
        net_uv_flush(r->client);
    }
}

static void rig_new_logged(struct rig *r, struct tls_context *server, struct tls_context *client,
                           uint64_t handshake_ms, struct log *log)
{
    struct net_uv_config cfg = {
        .bind_addr = "127.0.0.1:0", .clock = &r->clock, .handshake_ms = handshake_ms, .log = log};
    char errmsg[ERRMSG_LEN];

    memset(r, 0, sizeof *r);
    signal(SIGPIPE, SIG_IGN);
    uv_loop_init(&r->loop);
    uv_timer_init(&r->loop, &r->guard);
    uv_timer_start(&r->guard, guard_cb, 60000, 0);
    uv_unref((uv_handle_t *)&r->guard);
    ports_clock_init(&r->clock);
    cfg.tls = server;
    assert_int_equal(net_uv_new(&r->loop, &cfg, &r->server, &r->server_port, errmsg), 0);
    r->server_port.on_accept(r->server_port.ctx, accepted, r);
    cfg.tls = client;
    assert_int_equal(net_uv_new(&r->loop, &cfg, &r->client, &r->client_port, errmsg), 0);
    snprintf(r->address, sizeof r->address, "127.0.0.1:%d", net_uv_port(r->server));
    uv_prepare_init(&r->loop, &r->prepare);
    r->prepare.data = r;
    uv_prepare_start(&r->prepare, flush_cb);
    uv_unref((uv_handle_t *)&r->prepare);
    r->flushes = true;
}

static void rig_new(struct rig *r, struct tls_context *server, struct tls_context *client,
                    uint64_t handshake_ms)
{
    rig_new_logged(r, server, client, handshake_ms, NULL);
}

static void is_closed(void *ctx)
{
    *(bool *)ctx = true;
}

static void rig_free(struct rig *r)
{
    r->flushes = false;
    uv_close((uv_handle_t *)&r->prepare, NULL);
    net_uv_close(r->client, is_closed, &r->client_closed);
    net_uv_close(r->server, is_closed, &r->server_closed);
    assert_false(r->client_closed);
    uv_close((uv_handle_t *)&r->guard, NULL);
    uv_run(&r->loop, UV_RUN_DEFAULT); /* ends: nothing is left open */
    assert_true(r->client_closed);
    assert_true(r->server_closed);
    assert_int_equal(uv_loop_close(&r->loop), 0);
}

static void start(struct rig *r, struct side *s, const char *address)
{
    struct net_user user = user_of(s);

    *s = (struct side){.rig = r, .net = &r->client_port};
    assert_int_equal(r->client_port.connect(r->client_port.ctx, address, 0, &user, &s->conn), 0);
    assert_false(s->opened);
    assert_false(s->closed);
}

#define wait_for(rig, condition)                                                                   \
    while (!(condition))                                                                           \
    uv_run(&(rig)->loop, UV_RUN_ONCE)

static uint64_t send_pattern(struct side *s, size_t len)
{
    uint8_t *bytes = malloc(len);
    uint64_t sum = 0;

    assert_non_null(bytes);
    for (size_t i = 0; i < len; i++) {
        bytes[i] = (uint8_t)(i * 13 + 1);
        sum = sum * 31 + bytes[i];
    }
    assert_int_equal(s->net->send(s->net->ctx, s->conn, bytes, len), 0);
    free(bytes);
    return sum;
}

static struct tls_context *psk(const char *password)
{
    char errmsg[ERRMSG_LEN];
    struct tls_context *c = NULL;

    assert_int_equal(tls_peer_psk_new(password, "batman", &c, errmsg), 0);
    return c;
}

/* Small and big both ways, then an orderly end. */
static void expect_works(struct rig *r, const char *address)
{
    struct side s, *a = &r->accepted[r->accepted_nr];
    uint64_t sum;

    start(r, &s, address);
    wait_for(r, s.opened || s.closed);
    assert_true(s.opened);
    assert_non_null(strstr(r->client_port.remote(r->client_port.ctx, s.conn), "1"));
    wait_for(r, a->conn != NULL);
    sum = send_pattern(&s, 5);
    wait_for(r, a->received == 5);
    assert_true(a->sum == sum);
    a->received = a->sum = 0;
    sum = send_pattern(&s, 12 << 20);
    assert_true(s.net->queued(s.net->ctx, s.conn) > 0);
    wait_for(r, a->received == 12 << 20);
    assert_true(a->sum == sum);
    wait_for(r, s.drained > 0);
    sum = send_pattern(a, 100000);
    wait_for(r, s.received == 100000);
    assert_true(s.sum == sum);
    s.net->close(s.net->ctx, s.conn);
    wait_for(r, a->closed);
    assert_non_null(strstr(a->reason, "closed the connection"));
    assert_int_equal(a->end, NET_CLOSED);
    assert_false(s.closed); /* its own close is not told */
}

static void secret(void **state)
{
    struct tls_context *c = psk("secret");
    struct rig r;

    (void)state;
    rig_new(&r, c, c, 0);
    expect_works(&r, r.address);
    expect_works(&r, r.address);
    rig_free(&r);
    tls_context_free(c);
}

static void plain_on_loopback(void **state)
{
    struct rig r;

    (void)state;
    rig_new(&r, NULL, NULL, 0);
    expect_works(&r, r.address);
    rig_free(&r);
}

/* Small frames wait for the end of the turn, and a connection that is closed before takes them along. */
static void small_frames_leave_together(void **state)
{
    struct tls_context *c = psk("secret");

    (void)state;
    for (int plain = 0; plain < 2; plain++) {
        struct side s, *a;
        struct rig r;

        rig_new(&r, plain ? NULL : c, plain ? NULL : c, 0);
        start(&r, &s, r.address);
        wait_for(&r, s.opened && r.accepted_nr == 1);
        a = &r.accepted[0];
        r.flushes = false;
        send_pattern(&s, 5);
        send_pattern(&s, 6);
        assert_int_equal(s.net->queued(s.net->ctx, s.conn), 0); /* the kernel has not refused it */
        for (int i = 0; i < 20; i++)
            uv_run(&r.loop, UV_RUN_NOWAIT);
        assert_int_equal(a->received, 0);
        net_uv_flush(r.client);
        wait_for(&r, a->received == 11);
        send_pattern(&s, 7);
        s.net->close(s.net->ctx, s.conn);
        wait_for(&r, a->closed);
        assert_int_equal(a->received, 18);
        rig_free(&r);
    }
    tls_context_free(c);
}

static void names(void **state)
{
    struct tls_context *c = psk("secret");
    char address[64];
    struct side s;
    struct rig r;

    (void)state;
    rig_new(&r, c, c, 0);
    snprintf(address, sizeof address, "localhost:%d", net_uv_port(r.server));
    expect_works(&r, address); /* [::1] refuses first, perhaps */
    start(&r, &s, "does-not-exist.invalid:7008");
    wait_for(&r, s.closed);
    assert_true(strlen(s.reason) > 0);
    start(&r, &s, "does-not-exist.invalid:7008"); /* closed while it is being resolved */
    s.net->close(s.net->ctx, s.conn);
    rig_free(&r);
    tls_context_free(c);
}

enum service { SERVICE_UP, SERVICE_DOWN, SERVICE_SILENT };

/* The name service of this program, libuv's threads included. */
static struct {
    pthread_mutex_t lock;
    pthread_cond_t changed;
    enum service is;
} service = {.lock = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER};

static void service_is(enum service is)
{
    pthread_mutex_lock(&service.lock);
    service.is = is;
    pthread_cond_broadcast(&service.changed);
    pthread_mutex_unlock(&service.lock);
}

int getaddrinfo(const char *node, const char *port, const struct addrinfo *hints, struct addrinfo **ret)
{
    struct addrinfo *at;
    bool is_up;

    (void)port;
    (void)hints;
    pthread_mutex_lock(&service.lock);
    while (service.is == SERVICE_SILENT)
        pthread_cond_wait(&service.changed, &service.lock);
    is_up = service.is == SERVICE_UP;
    pthread_mutex_unlock(&service.lock);
    if (!is_up || strstr(node, ".invalid") != NULL)
        return is_up ? EAI_NONAME : EAI_AGAIN;
    at = calloc(1, sizeof *at + sizeof(struct sockaddr_in));
    if (at == NULL)
        return EAI_MEMORY;
    at->ai_family = AF_INET;
    at->ai_socktype = SOCK_STREAM;
    at->ai_addrlen = sizeof(struct sockaddr_in);
    at->ai_addr = (struct sockaddr *)(void *)(at + 1);
    *(struct sockaddr_in *)(void *)(at + 1) =
        (struct sockaddr_in){.sin_family = AF_INET, .sin_addr = {.s_addr = htonl(INADDR_LOOPBACK)}};
    *ret = at;
    return 0;
}

void freeaddrinfo(struct addrinfo *at)
{
    free(at);
}

/* A member is found again where its name led before. */
static void name_service_fails(void **state)
{
    struct tls_context *c = psk("secret");
    char address[64], unknown[64];
    struct side s;
    struct rig r;

    (void)state;
    rig_new(&r, c, c, 0);
    snprintf(address, sizeof address, "db1.example:%d", net_uv_port(r.server));
    snprintf(unknown, sizeof unknown, "db2.example:%d", net_uv_port(r.server));
    expect_works(&r, address);
    service_is(SERVICE_DOWN);
    expect_works(&r, address);
    start(&r, &s, unknown);
    wait_for(&r, s.closed);
    service_is(SERVICE_SILENT);
    expect_works(&r, address);
    start(&r, &s, address); /* closed while the answer is still awaited */
    s.net->close(s.net->ctx, s.conn);
    start(&r, &s, unknown);
    wait_for(&r, s.closed);
    assert_string_equal(s.reason, "no answer from the name service in time");
    service_is(SERVICE_UP);
    expect_works(&r, unknown);
    rig_free(&r);
    tls_context_free(c);
}

static void bad_addresses(void **state)
{
    static const char *const bad[] = {
        "", "host", "host:", ":1", "127.0.0.1:0", "127.0.0.1:99999", "::1:5"};
    struct net_conn *conn;
    struct side s = {0};
    struct net_user user = user_of(&s);
    struct rig r;

    (void)state;
    rig_new(&r, NULL, NULL, 0);
    for (unsigned i = 0; i < sizeof bad / sizeof *bad; i++)
        assert_int_equal(r.client_port.connect(r.client_port.ctx, bad[i], 0, &user, &conn),
                         ERR_INVALID);
    /* nothing secret, nothing abroad */
    assert_int_equal(r.client_port.connect(r.client_port.ctx, "192.0.2.1:7008", 0, &user, &conn),
                     ERR_CONN);
    rig_free(&r);
}

static void refused(void **state)
{
    struct tls_context *c = psk("secret");
    struct sockaddr_in in = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof in;
    int fd = socket(AF_INET, SOCK_STREAM, 0); /* bound, not listening: a port that refuses */
    char address[64];
    struct side s;
    struct rig r;

    (void)state;
    assert_int_equal(bind(fd, (struct sockaddr *)&in, sizeof in), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&in, &len), 0);
    snprintf(address, sizeof address, "127.0.0.1:%u", ntohs(in.sin_port));
    rig_new(&r, c, c, 0);
    start(&r, &s, address);
    wait_for(&r, s.closed);
    assert_string_equal(s.reason, "connection refused");
    rig_free(&r);
    close(fd);
    tls_context_free(c);
}

static void wrong_secret(void **state)
{
    struct tls_context *a = psk("secret"), *b = psk("other");
    struct side s;
    struct rig r;

    (void)state;
    rig_new(&r, a, b, 0);
    start(&r, &s, r.address);
    wait_for(&r, s.closed);
    assert_false(s.opened);
    assert_non_null(strstr(s.reason, "raft.password"));
    assert_int_equal(s.end, NET_SECRET_REFUSED);
    wait_for(&r, net_uv_counts(r.server).dropped == 1);
    assert_int_equal(net_uv_counts(r.server).half_open, 0);
    assert_int_equal(r.accepted_nr, 0);
    rig_free(&r);
    tls_context_free(a);
    tls_context_free(b);
}

static void tls_and_plain(void **state)
{
    struct tls_context *c = psk("secret");
    struct side s;
    struct rig r;

    (void)state;
    rig_new(&r, c, NULL, 0); /* a plain client: opens, and is dropped when it speaks */
    start(&r, &s, r.address);
    wait_for(&r, s.opened);
    send_pattern(&s, 600);
    wait_for(&r, s.closed);
    assert_int_equal(r.accepted_nr, 0);
    rig_free(&r);

    rig_new(&r, NULL, c, 0); /* a TLS client at a plain port */
    start(&r, &s, r.address);
    wait_for(&r, r.accepted_nr == 1 && r.accepted[0].received > 0);
    r.accepted[0].net->send(r.accepted[0].net->ctx, r.accepted[0].conn, "not a TLS record at all",
                            23);
    wait_for(&r, s.closed);
    assert_non_null(strstr(s.reason, "does not speak TLS"));
    rig_free(&r);
    tls_context_free(c);
}

/* ---- strangers by bare sockets ---- */

static int stranger(struct rig *r)
{
    struct sockaddr_in in = {.sin_family = AF_INET,
                             .sin_port = htons((uint16_t)net_uv_port(r->server)),
                             .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);

    assert_true(fd >= 0);
    if (connect(fd, (struct sockaddr *)&in, sizeof in) != 0)
        assert_int_equal(errno, EINPROGRESS);
    return fd;
}

/* The other end has closed: end of file or reset. What it sent before (an alert) is dropped. */
static bool ended(int fd)
{
    char bytes[4096];
    ssize_t n;

    while ((n = recv(fd, bytes, sizeof bytes, MSG_DONTWAIT)) > 0)
        ;
    return n == 0 || (errno != EAGAIN && errno != ENOTCONN);
}

static void garbage(void **state)
{
    static const char *const texts[] = {"GET / HTTP/1.0\r\n\r\n", "\x16\x03\x01\xff\xff garbage",
                                        "\x80\x2e\x01\x03\x01 ssl2", "pgquorum hello without TLS"};
    struct tls_context *c = psk("secret");
    struct rig r;

    (void)state;
    rig_new(&r, c, c, 0);
    for (unsigned i = 0; i < 4; i++) {
        int fd = stranger(&r);

        wait_for(&r, net_uv_counts(r.server).half_open == 1);
        assert_int_equal(send(fd, texts[i], strlen(texts[i]), MSG_NOSIGNAL), strlen(texts[i]));
        wait_for(&r, net_uv_counts(r.server).dropped == i + 1);
        wait_for(&r, ended(fd));
        close(fd);
    }
    expect_works(&r, r.address);
    rig_free(&r);
    tls_context_free(c);
}

/* A node gives up its own call when its peer has reached it first: nothing that an operator has to look at. And such
 * a line does not keep one about a real stranger from being written. */
static void abandoned_handshake(void **state)
{
    struct tls_context *c = psk("secret");
    int file = memfd_create("log", MFD_CLOEXEC), saved = dup(STDERR_FILENO), fd;
    char errmsg[ERRMSG_LEN], text[2000] = "";
    struct log *log = log_new(NULL, errmsg);
    struct rig r;

    (void)state;
    assert_true(file >= 0 && saved >= 0);
    assert_non_null(log);
    rig_new_logged(&r, c, c, 0, log);
    dup2(file, STDERR_FILENO);
    fd = stranger(&r);
    wait_for(&r, net_uv_counts(r.server).half_open == 1);
    close(fd);
    wait_for(&r, net_uv_counts(r.server).dropped == 1);
    fd = stranger(&r);
    assert_int_equal(send(fd, "GET /\r\n", 7, MSG_NOSIGNAL), 7);
    wait_for(&r, net_uv_counts(r.server).dropped == 2);
    close(fd);
    dup2(saved, STDERR_FILENO);
    close(saved);
    assert_true(pread(file, text, sizeof text - 1, 0) > 0);
    close(file);
    assert_non_null(strstr(text, "INFO: peer port"));
    assert_non_null(strstr(text, "WARNING: peer port"));
    assert_true(strstr(text, "INFO: peer port") < strstr(text, "WARNING: peer port"));
    rig_free(&r);
    log_free(log);
    tls_context_free(c);
}

static void idle_stranger(void **state)
{
    struct tls_context *c = psk("secret");
    struct rig r;
    int fd;

    (void)state;
    rig_new(&r, c, c, 50);
    fd = stranger(&r);
    wait_for(&r, net_uv_counts(r.server).half_open == 1);
    wait_for(&r, net_uv_counts(r.server).dropped == 1); /* by its deadline: nobody sends anything */
    assert_int_equal(net_uv_counts(r.server).half_open, 0);
    wait_for(&r, ended(fd));
    close(fd);
    rig_free(&r);
    tls_context_free(c);
}

static void handshake_of_a_former_secret(void **state)
{
    struct tls_context *former = psk("former"), *fresh = psk("fresh");
    struct side member;
    struct rig r;
    int early, late;

    (void)state;
    rig_new(&r, former, former, 60000);
    start(&r, &member, r.address);
    wait_for(&r, member.opened && r.accepted_nr == 1);
    early = stranger(&r);
    wait_for(&r, net_uv_counts(r.server).half_open == 1);
    net_uv_set_tls(r.server, former); /* a reload that changes nothing */
    assert_false(net_uv_has_former_handshake(r.server));

    net_uv_set_tls(r.server, fresh);
    late = stranger(&r);
    wait_for(&r, net_uv_counts(r.server).half_open == 2);
    assert_true(net_uv_has_former_handshake(r.server));

    /* Neither the open connection counts, nor the handshake that began with the new secret. */
    close(early);
    wait_for(&r, net_uv_counts(r.server).half_open == 1);
    assert_false(net_uv_has_former_handshake(r.server));
    close(late);
    rig_free(&r);
    tls_context_free(former);
    tls_context_free(fresh);
}

static void silent_server(void **state)
{
    struct tls_context *c = psk("secret");
    struct sockaddr_in in = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof in;
    int fd = socket(AF_INET, SOCK_STREAM, 0); /* the kernel accepts, nobody answers */
    struct side s;
    struct net_user user;
    char address[64];
    struct rig r;

    (void)state;
    assert_int_equal(bind(fd, (struct sockaddr *)&in, sizeof in), 0);
    assert_int_equal(listen(fd, 5), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&in, &len), 0);
    snprintf(address, sizeof address, "127.0.0.1:%u", ntohs(in.sin_port));
    rig_new(&r, c, c, 0);
    s = (struct side){.rig = &r, .net = &r.client_port};
    user = user_of(&s);
    assert_int_equal(r.client_port.connect(r.client_port.ctx, address, 50, &user, &s.conn), 0);
    wait_for(&r, s.closed);
    assert_string_equal(s.reason, "no TLS handshake in time");
    assert_int_equal(s.end, NET_LOST);
    rig_free(&r);
    close(fd);
    tls_context_free(c);
}

/* A thousand strangers that never speak: bounded, and a node still gets through. */
static void many_strangers(void **state)
{
    enum { STRANGERS = 1000 };
    struct tls_context *c = psk("secret");
    unsigned connected = 0;
    int *fds = malloc(STRANGERS * sizeof *fds);
    struct rig r;

    (void)state;
    rig_new(&r, c, c, 60000);
    for (unsigned i = 0; i < STRANGERS; i++) {
        fds[i] = stranger(&r);
        connected++;
        wait_for(&r,
                 net_uv_counts(r.server).dropped + net_uv_counts(r.server).half_open >= connected);
        assert_true(net_uv_counts(r.server).half_open <= NET_HALF_OPEN_MAX);
        assert_true(net_uv_counts(r.server).inbound <= NET_HALF_OPEN_MAX);
        if (i >= 200) /* keep the descriptors of the test itself bounded */
            close(fds[i - 200]);
    }
    assert_int_equal(net_uv_counts(r.server).half_open, NET_HALF_OPEN_MAX);
    expect_works(&r, r.address);
    for (unsigned i = STRANGERS - 200; i < STRANGERS; i++)
        close(fds[i]);
    wait_for(&r, net_uv_counts(r.server).half_open == 0);
    free(fds);
    rig_free(&r);
    tls_context_free(c);
}

/* In plain mode a stranger is past the handshake at once: the number of all is bounded too. */
static void too_many(void **state)
{
    struct rig r;
    int fds[NET_INBOUND_MAX + 20];

    (void)state;
    rig_new(&r, NULL, NULL, 0);
    for (unsigned i = 0; i < NET_INBOUND_MAX + 20; i++) {
        fds[i] = stranger(&r);
        wait_for(&r, net_uv_counts(r.server).dropped + r.accepted_nr == i + 1);
        assert_true(net_uv_counts(r.server).inbound <= NET_INBOUND_MAX);
    }
    assert_int_equal(r.accepted_nr, NET_INBOUND_MAX);
    for (unsigned i = 0; i < NET_INBOUND_MAX + 20; i++)
        close(fds[i]);
    wait_for(&r, net_uv_counts(r.server).inbound == 0);
    rig_free(&r);
}

/* ---- bounds and closing ---- */

static void queue_is_bounded(void **state)
{
    struct tls_context *c = psk("secret");
    static uint8_t bytes[1 << 20];
    unsigned taken = 0;
    struct side s;
    struct rig r;
    int rv;

    (void)state;
    rig_new(&r, c, c, 0);
    start(&r, &s, r.address);
    wait_for(&r, s.opened && r.accepted_nr == 1);
    while ((rv = s.net->send(s.net->ctx, s.conn, bytes, sizeof bytes)) == 0)
        assert_true(++taken < 100); /* nobody reads while the loop stands */
    assert_int_equal(rv, ERR_BUSY);
    assert_true(s.net->queued(s.net->ctx, s.conn) <= NET_QUEUE_MAX + (NET_QUEUE_MAX >> 4));
    wait_for(&r, r.accepted[0].received == (size_t)taken << 20);
    wait_for(&r, s.drained > 0);
    assert_int_equal(s.net->send(s.net->ctx, s.conn, bytes, sizeof bytes), 0);
    rig_free(&r); /* with bytes queued and connections open */
    assert_false(s.closed);
    assert_false(r.accepted[0].closed);
    tls_context_free(c);
}

static void close_anywhere(void **state)
{
    struct tls_context *c = psk("secret");
    struct side s;
    struct rig r;

    (void)state;
    rig_new(&r, c, c, 0);
    start(&r, &s, r.address);
    s.net->close(s.net->ctx, s.conn); /* while it connects */
    start(&r, &s, r.address);
    wait_for(&r, net_uv_counts(r.server).half_open == 1); /* in the handshake */
    s.net->close(s.net->ctx, s.conn);
    wait_for(&r, net_uv_counts(r.server).half_open == 0);
    start(&r, &s, r.address);
    s.close_when_opened = true;
    wait_for(&r, s.opened);
    wait_for(&r, net_uv_counts(r.server).inbound == 0);
    assert_false(s.closed);
    rig_free(&r);
    tls_context_free(c);
}

static void send_to_a_dead_peer(void **state)
{
    struct tls_context *c = psk("secret");
    struct side s;
    struct rig r;

    (void)state;
    rig_new(&r, c, c, 0);
    start(&r, &s, r.address);
    wait_for(&r, s.opened && r.accepted_nr == 1);
    send_pattern(&r.accepted[0], 1000);
    r.server_port.close(r.server_port.ctx, r.accepted[0].conn);
    while (!s.closed) { /* the reset comes through the loop, not from inside send */
        s.net->send(s.net->ctx, s.conn, "x", 1);
        assert_false(s.closed);
        uv_run(&r.loop, UV_RUN_ONCE);
    }
    assert_int_equal(s.end, NET_CLOSED);
    rig_free(&r);
    tls_context_free(c);
}

/* ---- certificates ---- */

static struct tls_context *mutual(const char *dir, const char *cert, const char *ca)
{
    char paths[3][128], errmsg[ERRMSG_LEN];
    struct tls_files files = {.certfile = paths[0], .keyfile = paths[1], .cafile = paths[2]};
    struct tls_context *c = NULL;

    snprintf(paths[0], sizeof paths[0], "%s/%s.pem", dir, cert);
    snprintf(paths[1], sizeof paths[1], "%s/%s.key", dir, cert);
    snprintf(paths[2], sizeof paths[2], "%s/%s.pem", dir, ca);
    assert_int_equal(tls_peer_mutual_new(&files, &c, errmsg), 0);
    return c;
}

static void certificates(void **state)
{
    struct tls_context *n1, *n2, *foreign, *liar;
    struct test_ca *ca, *other;
    struct side s;
    char dir[64];
    struct rig r;

    (void)state;
    test_dir_new(dir);
    ca = test_ca_new(dir, "ca");
    other = test_ca_new(dir, "other");
    test_cert(ca, dir, "n1", "n1", NULL, 30);
    test_cert(ca, dir, "n2", "n2", NULL, 30);
    test_cert(other, dir, "foreign", "n2", NULL, 30);
    n1 = mutual(dir, "n1", "ca");
    n2 = mutual(dir, "n2", "ca");
    foreign = mutual(dir, "foreign", "other");
    liar = mutual(dir, "foreign", "ca");

    rig_new(&r, n1, n2, 0);
    start(&r, &s, r.address);
    wait_for(&r, s.opened && r.accepted_nr == 1);
    assert_string_equal(s.cert_name, "n1");
    assert_string_equal(r.accepted[0].cert_name, "n2");
    s.net->close(s.net->ctx, s.conn);
    expect_works(&r, r.address);
    rig_free(&r);

    rig_new(&r, n1, foreign, 0); /* trusts another authority: refuses the server */
    start(&r, &s, r.address);
    wait_for(&r, s.closed);
    assert_false(s.opened);
    assert_non_null(strstr(s.reason, "certificate"));
    assert_int_equal(s.end, NET_TLS_REFUSED);
    wait_for(&r, net_uv_counts(r.server).dropped == 1);
    assert_int_equal(r.accepted_nr, 0);
    rig_free(&r);

    rig_new(&r, n1, liar, 0); /* has a certificate of another authority: the server refuses it */
    start(&r, &s, r.address);
    wait_for(&r, s.closed);
    wait_for(&r, net_uv_counts(r.server).dropped == 1);
    assert_int_equal(r.accepted_nr, 0);
    rig_free(&r);

    tls_context_free(n1);
    tls_context_free(n2);
    tls_context_free(foreign);
    tls_context_free(liar);
    test_ca_free(ca);
    test_ca_free(other);
    test_dir_remove(dir);
}

/* ---- listening ---- */

static int listen_at(struct rig *r, const char *address, struct tls_context *tls, char *errmsg)
{
    struct net_uv_config cfg = {.bind_addr = address, .tls = tls, .clock = &r->clock};
    struct port_net port;
    struct net_uv *net = NULL;
    int rv = net_uv_new(&r->loop, &cfg, &net, &port, errmsg);

    net_uv_close(net, NULL, NULL);
    return rv;
}

static void listening(void **state)
{
    struct tls_context *c = psk("secret");
    char errmsg[ERRMSG_LEN];
    struct rig r;

    (void)state;
    rig_new(&r, c, c, 0);
    assert_int_equal(listen_at(&r, r.address, c, errmsg), ERR_EXISTS);
    assert_non_null(strstr(errmsg, "the port is in use"));
    assert_non_null(strstr(errmsg, r.address));
    assert_int_equal(listen_at(&r, "192.0.2.77:0", c, errmsg), ERR_INVALID);
    assert_non_null(strstr(errmsg, "no such address"));
    assert_int_equal(listen_at(&r, "nonsense", c, errmsg), ERR_INVALID);
    assert_int_equal(listen_at(&r, "*:0", NULL, errmsg), ERR_AUTH);
    assert_non_null(strstr(errmsg, "raft.password"));
    assert_int_equal(listen_at(&r, "0.0.0.0:0", NULL, errmsg), ERR_AUTH);
    assert_int_equal(listen_at(&r, "*:0", c, errmsg), 0);
    assert_int_equal(listen_at(&r, ":0", c, errmsg), 0);
    assert_int_equal(listen_at(&r, "localhost:0", NULL, errmsg), 0);
    rig_free(&r);
    tls_context_free(c);
}

/* Who calls a listener for both families over IPv4. */
static void mapped_address(void **state)
{
    static const struct {
        const char *from, *to; /* NULL: stays as it is */
    } cases[] = {{"::ffff:192.0.2.7", "192.0.2.7"}, {"2001:db8::7", NULL}, {"::1", NULL}};
    char text[INET6_ADDRSTRLEN];

    (void)state;
    for (unsigned i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct sockaddr_storage sa = {0};

        assert_int_equal(uv_ip6_addr(cases[i].from, 4711, (struct sockaddr_in6 *)&sa), 0);
        address_unmap(&sa);
        assert_int_equal(sa.ss_family, cases[i].to != NULL ? AF_INET : AF_INET6);
        assert_int_equal(uv_ip_name((struct sockaddr *)&sa, text, sizeof text), 0);
        assert_string_equal(text, cases[i].to != NULL ? cases[i].to : cases[i].from);
        assert_int_equal(ntohs(((struct sockaddr_in *)&sa)->sin_port), 4711);
    }
}

/* One connection that could not be had does not close the door to all later ones. */
static void accept_without_memory(void **state)
{
    struct side first, second;
    struct rig r;

    (void)state;
    rig_new(&r, NULL, NULL, 0);
    start(&r, &first, r.address);
    fail_calloc = true;
    wait_for(&r, !fail_calloc);
    start(&r, &second, r.address);
    wait_for(&r, r.accepted_nr == 2);
    rig_free(&r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(secret),
        cmocka_unit_test(plain_on_loopback),
        cmocka_unit_test(small_frames_leave_together),
        cmocka_unit_test(names), cmocka_unit_test(name_service_fails),
        cmocka_unit_test(bad_addresses),
        cmocka_unit_test(mapped_address),
        cmocka_unit_test(refused),
        cmocka_unit_test(wrong_secret),
        cmocka_unit_test(tls_and_plain),
        cmocka_unit_test(garbage),
        cmocka_unit_test(abandoned_handshake),
        cmocka_unit_test(idle_stranger),
        cmocka_unit_test(handshake_of_a_former_secret),
        cmocka_unit_test(silent_server),
        cmocka_unit_test(many_strangers),
        cmocka_unit_test(too_many),
        cmocka_unit_test(queue_is_bounded),
        cmocka_unit_test(close_anywhere),
        cmocka_unit_test(send_to_a_dead_peer),
        cmocka_unit_test(certificates),
        cmocka_unit_test(listening),
        cmocka_unit_test(accept_without_memory),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
