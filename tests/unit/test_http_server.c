#include "fail_calloc.h"
#include "pgquorum/base/acceptor.h"
#include "http_rig.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* The transport: keep-alive, pipelining, limits, deadlines, garbage, the end. */

static void expect_code(struct rig *rig, struct client *c, int code)
{
    struct reply r;

    assert_true(client_reply(rig, c, &r));
    assert_int_equal(r.code, code);
    reply_close(&r);
}

static void test_keep_alive(void **state)
{
    struct rig rig;
    struct client c;
    struct reply r;
    char value[256];

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    client_open(&rig, &c);
    for (int i = 0; i < 3; i++) {
        client_say(&rig, &c, "GET /primary HTTP/1.1\r\nHost: x\r\n\r\n");
        assert_true(client_reply(&rig, &c, &r));
        assert_int_equal(r.code, 200);
        assert_null(reply_header(&r, "Connection", value));
        assert_string_equal(reply_header(&r, "Content-Type", value), "application/json");
        assert_string_equal(reply_header(&r, "Date", value), "Tue, 14 Nov 2023 22:15:00 GMT");
        assert_string_equal(reply_header(&r, "Server", value), "pgquorum/" PGQUORUM_VERSION);
        reply_close(&r);
    }
    client_say(&rig, &c, "GET /primary HTTP/1.1\r\nConnection: close\r\n\r\n");
    assert_true(client_reply(&rig, &c, &r));
    assert_string_equal(reply_header(&r, "Connection", value), "close");
    reply_close(&r);
    client_wait_eof(&rig, &c);
    client_close(&c);
    rig_close(&rig);
}

static void test_old_clients(void **state)
{
    struct rig rig;
    struct client c;
    struct reply r;
    char value[256];

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    client_open(&rig, &c);
    client_say(&rig, &c, "OPTIONS /primary HTTP/1.0\r\n\r\n"); /* HAProxy's check */
    assert_true(client_reply(&rig, &c, &r));
    assert_int_equal(r.code, 200);
    reply_close(&r);
    client_wait_eof(&rig, &c);
    client_close(&c);

    client_open(&rig, &c);
    for (int i = 0; i < 2; i++) {
        client_say(&rig, &c, "GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n");
        assert_true(client_reply(&rig, &c, &r));
        assert_string_equal(reply_header(&r, "Connection", value), "keep-alive");
        reply_close(&r);
    }
    shutdown(c.fd, SHUT_WR); /* a client that is through */
    client_wait_eof(&rig, &c);
    client_close(&c);

    client_open(&rig, &c); /* half-closed right after the request: still answered */
    client_say(&rig, &c, "GET / HTTP/1.1\r\n\r\n");
    shutdown(c.fd, SHUT_WR);
    expect_code(&rig, &c, 200);
    client_wait_eof(&rig, &c);
    client_close(&c);
    rig_close(&rig);
}

/* Status line and length only. */
static void test_status_only(void **state)
{
    static const char *const requests[] = {"HEAD /primary", "OPTIONS /primary", "GET /liveness",
                                           "GET /readiness"};
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    client_open(&rig, &c);
    for (size_t i = 0; i < sizeof requests / sizeof requests[0]; i++) {
        client_say(&rig, &c, requests[i]);
        client_say(&rig, &c, " HTTP/1.1\r\nHost: x\r\n\r\n");
        while (c.in.len < strlen("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")) {
            rig_turn(&rig);
            client_poll(&c);
        }
        assert_string_equal(buf_cstr(&c.in), "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
        buf_clear(&c.in);
    }
    client_close(&c);
    rig_close(&rig);
}

/* ---- pipelining ---- */

static const char script[] =
    "GET /primary HTTP/1.1\r\nHost: n0\r\n\r\n"
    "OPTIONS /replica HTTP/1.1\r\nHost: n0\r\nUser-Agent: check\r\n\r\n"
    "GET /history?consistent=true HTTP/1.1\r\n\r\n" /* waits for a barrier */
    "HEAD / HTTP/1.1\r\n\r\n"
    "POST /reload HTTP/1.1\r\nContent-Length: 14\r\n\r\n{\"any\": \"way\"}"
    "\r\n" /* stray line ends between requests are allowed */
    "DELETE /restart HTTP/1.1\r\nX-Empty:\r\n\r\n"
    "PATCH /config HTTP/1.1\r\nIf-Match: \"1\"\r\ncontent-length: 10\r\n\r\n{\"ttl\": 5}"
    "POST /reload HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n"
    "GET /config HTTP/1.1\r\nConnection: close\r\n\r\n";

/* Everything the server says to the script sent in two parts. */
static void run_script(size_t cut, struct buf *ret)
{
    struct rig rig;
    struct client c;

    rig_open(&rig);
    rig_start(&rig);
    client_open(&rig, &c);
    client_send(&rig, &c, script, cut);
    for (int i = 0; i < 4; i++)
        rig_turn(&rig);
    client_send(&rig, &c, script + cut, sizeof script - 1 - cut);
    client_wait_eof(&rig, &c);
    buf_init(ret, 1 << 20);
    buf_append(ret, c.in.bytes, c.in.len);
    client_close(&c);
    assert_int_equal(rig.reloads, 2);
    rig_close(&rig);
}

static void test_pipelining_cut(void **state)
{
    struct buf whole, part;
    const char *at;
    int replies = 0;

    (void)state;
    run_script(sizeof script - 1, &whole);
    for (at = buf_cstr(&whole); (at = strstr(at, "HTTP/1.1 ")) != NULL; at += 9)
        replies++;
    assert_int_equal(replies, 9);
    for (size_t cut = 0; cut < sizeof script - 1; cut++) {
        run_script(cut, &part);
        if (part.len != whole.len || memcmp(part.bytes, whole.bytes, whole.len) != 0)
            print_error("cut at %zu:\n%s\n", cut, buf_cstr(&part));
        assert_int_equal(part.len, whole.len);
        assert_memory_equal(part.bytes, whole.bytes, whole.len);
        buf_close(&part);
    }
    buf_close(&whole);
}

/* One byte at a time. */
static void test_drip(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    client_open(&rig, &c);
    for (size_t i = 0; i < sizeof script - 1; i++)
        client_send(&rig, &c, script + i, 1);
    client_wait_eof(&rig, &c);
    assert_int_equal(rig.reloads, 2);
    client_close(&c);
    rig_close(&rig);
}

static unsigned count_replies(const struct client *c)
{
    unsigned n = 0;

    for (size_t i = 0; i + 9 < c->in.len; i++)
        n += memcmp(c->in.bytes + i, "HTTP/1.1 ", 9) == 0;
    return n;
}

/* The loop renews the lease, too: many requests, and many connections, are spread over its turns. */
static void test_turns(void **state)
{
    enum { REQUESTS = 100, CONNECTIONS = 300 };
    struct rig rig;
    struct client greedy, modest, many[CONNECTIONS];
    struct buf requests;
    unsigned replies = 0;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    client_open(&rig, &greedy);
    client_open(&rig, &modest);
    buf_init(&requests, 1 << 16);
    for (int i = 0; i < REQUESTS; i++)
        buf_printf(&requests, "HEAD /primary HTTP/1.1\r\n\r\n");
    assert_int_equal(send(greedy.fd, requests.bytes, requests.len, MSG_NOSIGNAL), requests.len);
    buf_close(&requests);
    while (replies < REQUESTS) {
        unsigned before = replies;

        uv_run(&rig.loop, UV_RUN_NOWAIT);
        client_poll(&greedy);
        replies = count_replies(&greedy);
        assert_true(replies - before <= HTTP_TURN_REQUESTS);
    }
    client_say(&rig, &modest, "GET /primary HTTP/1.1\r\n\r\n");
    expect_code(&rig, &modest, 200);

    for (int i = 0; i < CONNECTIONS; i++) {
        struct sockaddr_in sa = {.sin_family = AF_INET, .sin_port = htons((uint16_t)http_port(rig.http))};

        sa.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
        many[i].fd = socket(AF_INET, SOCK_STREAM, 0);
        assert_int_equal(connect(many[i].fd, (struct sockaddr *)&sa, sizeof sa), 0);
    }
    while (rig.http->connections_nr < CONNECTIONS + 2) {
        unsigned before = rig.http->connections_nr;

        uv_run(&rig.loop, UV_RUN_NOWAIT);
        assert_true(rig.http->connections_nr - before <= ACCEPTS_PER_TURN + 1);
    }
    for (int i = 0; i < CONNECTIONS; i++)
        close(many[i].fd);
    client_close(&greedy);
    client_close(&modest);
    rig_close(&rig);
}

/* What takes long is spread over turns, too, and nobody is passed over: neither new connections nor old ones. */
static void test_slow_answers(void **state)
{
    enum { CONNECTIONS = 6, REQUESTS = 4 };
    struct rig rig;
    struct client clients[CONNECTIONS];
    unsigned least = 0;

    (void)state;
    rig_open(&rig);
    rig.reload_ms = HTTP_TURN_MS;
    rig_start(&rig);
    for (int i = 0; i < CONNECTIONS; i++)
        client_open(&rig, &clients[i]);
    for (int i = 0; i < CONNECTIONS * REQUESTS; i++)
        assert_int_equal(send(clients[i % CONNECTIONS].fd, "POST /reload HTTP/1.1\r\n\r\n", 25, MSG_NOSIGNAL), 25);
    while (least < REQUESTS) {
        unsigned before = rig.reloads, most = 0;

        uv_run(&rig.loop, UV_RUN_NOWAIT);
        assert_true(rig.reloads - before <= 2); /* of those that waited, and of those that were read */
        least = REQUESTS;
        for (int i = 0; i < CONNECTIONS; i++) {
            unsigned replies;

            client_poll(&clients[i]);
            replies = count_replies(&clients[i]);
            least = replies < least ? replies : least;
            most = replies > most ? replies : most;
        }
        assert_true(most - least <= 2);
    }
    for (int i = 0; i < CONNECTIONS; i++)
        client_close(&clients[i]);
    rig_close(&rig);
}

/* A client that sends and sends without taking its answers. */
struct flood {
    struct client c;
    char *bytes; /* many requests */
    size_t len, sent;
};

enum { FLOOD_REQUESTS = 20000, FLOOD_REQUEST_LEN = 600 };

static void find_blocked_cb(uv_handle_t *handle, void *ctx)
{
    if (handle->type == UV_TCP && uv_stream_get_write_queue_size((uv_stream_t *)handle) > 0)
        *(bool *)ctx = true;
}

/* Send until the server cannot get rid of its answers. */
static void flood_open(struct rig *rig, struct flood *f)
{
    bool blocked = false;

    f->len = (size_t)FLOOD_REQUESTS * FLOOD_REQUEST_LEN;
    f->bytes = malloc(f->len + 1);
    f->sent = 0;
    assert_non_null(f->bytes);
    for (int i = 0; i < FLOOD_REQUESTS; i++)
        snprintf(f->bytes + (size_t)i * FLOOD_REQUEST_LEN, FLOOD_REQUEST_LEN + 1,
                 "GET / HTTP/1.1\r\nX: %0*d\r\n\r\n", FLOOD_REQUEST_LEN - 23, i);
    client_open(rig, &f->c);
    while (!blocked) {
        ssize_t n;

        assert_true(f->sent < f->len);
        n = send(f->c.fd, f->bytes + f->sent, f->len - f->sent, MSG_NOSIGNAL);

        if (n > 0)
            f->sent += (size_t)n;
        rig_turn(rig);
        uv_walk(&rig->loop, find_blocked_cb, &blocked);
    }
    assert_int_equal(rig->http->connections_nr, 1);
}

static void flood_close(struct flood *f)
{
    client_close(&f->c);
    free(f->bytes);
}

static void test_backpressure(void **state)
{
    struct rig rig;
    struct flood f;
    struct reply r;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    flood_open(&rig, &f);
    f.len = (f.sent / FLOOD_REQUEST_LEN + 1) * FLOOD_REQUEST_LEN; /* finish the request begun */
    for (size_t replies = 0; replies < f.len / FLOOD_REQUEST_LEN; replies++) { /* now it reads */
        while (f.sent < f.len && f.c.in.len < 4096) {
            ssize_t n = send(f.c.fd, f.bytes + f.sent, f.len - f.sent, MSG_NOSIGNAL);

            if (n > 0)
                f.sent += (size_t)n;
            rig_turn(&rig);
            client_poll(&f.c);
        }
        assert_true(client_reply(&rig, &f.c, &r));
        assert_int_equal(r.code, 200);
        reply_close(&r);
    }
    flood_close(&f);
    rig_close(&rig);
}

static void test_client_never_reads(void **state)
{
    struct rig rig;
    struct flood f;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    flood_open(&rig, &f);
    rig.now_ms += HTTP_WRITE_MS - 1;
    http_notify(rig.http);
    for (int i = 0; i < 20; i++)
        rig_turn(&rig);
    assert_int_equal(rig.http->connections_nr, 1);
    rig.now_ms += 1;
    http_notify(rig.http);
    for (int i = 0; i < 1000 && rig.http->connections_nr > 0; i++)
        rig_turn(&rig);
    assert_int_equal(rig.http->connections_nr, 0);
    flood_close(&f);
    rig_close(&rig);
}

/* ---- refusals ---- */

static void send_refused(struct rig *rig, const char *bytes, size_t len, int code)
{
    struct client c;
    struct reply r;

    client_open(rig, &c);
    client_send(rig, &c, bytes, len);
    if (client_reply(rig, &c, &r)) {
        if (r.code != code)
            print_error("%.60s: %d\n", bytes, r.code);
        assert_int_equal(r.code, code);
        assert_non_null(strstr(reply_body_text(&r), "Error code: "));
        reply_close(&r);
    } else {
        assert_int_equal(code, 0);
    }
    client_wait_eof(rig, &c);
    client_close(&c);
}

static void test_garbage(void **state)
{
    static const struct {
        const char *text;
        int code;
    } cases[] = {
        {"hello\r\n\r\n", 400},
        {"GET\r\n\r\n", 400},
        {"GET / HTTP/9.9\r\n\r\n", 400},
        {"GET / HTTP/1.1\r\nno colon here\r\n\r\n", 400},
        {"GET / HTTP/1.1\r\nA: b\x01\r\n\r\n", 400},
        {"GET / HTTP/1.1\r\n : b\r\n\r\n", 400},
        {"GET / HTTP/1.1\r\nA:\rxB: c\r\n\r\n", 400},   /* a bare CR ends no line */
        {"GET / HTTP/1.1\r\nA: b\r\n c: d\r\n\r\n", 400}, /* a folded line */
        {"POST /reload HTTP/1.1\r\nContent-Length: x\r\n\r\n", 400},
        {"POST /reload HTTP/1.1\r\nContent-Length: -1\r\n\r\n", 400},
        {"POST /reload HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", 400},
        {"POST /reload HTTP/1.1\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n", 400},
        {"POST /reload HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", 400},
        {"POST /reload HTTP/1.1\r\nContent-Length: 99999999999999999999999\r\n\r\n", 400},
        {"POST /reload HTTP/1.1\r\nContent-Length: 262145\r\n\r\n", 413},
        {"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 400},
        {"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", 400}, /* TLS on the plain port */
        {"BREW /coffee HTTP/1.1\r\n\r\n", 400},
        {"LOCK / HTTP/1.1\r\n\r\n", 501},
        {"CONNECT x:1 HTTP/1.1\r\n\r\n", 501},
    };
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        send_refused(&rig, cases[i].text, strlen(cases[i].text), cases[i].code);
        assert_int_equal(rig_code(&rig, "GET", "/primary"), 200);
    }
    assert_int_equal(rig.reloads, 0);
    rig_close(&rig);
}

/* Damaged requests of every kind, from a fixed seed: the server answers or closes, and lives. */
static void test_random_garbage(void **state)
{
    struct rig rig;
    uint64_t seed = 12345;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    for (int round = 0; round < 400; round++) {
        char bytes[sizeof script];
        struct client c;

        memcpy(bytes, script, sizeof script);
        for (int flips = 0; flips < 1 + round % 5; flips++) {
            seed = seed * UINT64_C(6364136223846793005) + 1442695040888963407u;
            bytes[(seed >> 33) % (sizeof script - 1)] = (char)(seed >> 24);
        }
        client_open(&rig, &c);
        client_send(&rig, &c, bytes, sizeof script - 1);
        shutdown(c.fd, SHUT_WR);
        client_wait_eof(&rig, &c);
        client_close(&c);
    }
    assert_int_equal(rig_code(&rig, "GET", "/liveness"), 200);
    rig_close(&rig);
}

static void test_limits(void **state)
{
    struct rig rig;
    struct buf text;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    buf_init(&text, 4 << 20);

    buf_append(&text, "GET /", 5);
    while (text.len < 20000)
        buf_append(&text, "a", 1);
    send_refused(&rig, (char *)text.bytes, text.len, 414);

    buf_clear(&text);
    buf_printf(&text, "GET / HTTP/1.1\r\n");
    while (text.len < 20000)
        buf_printf(&text, "X-Filler: 0123456789\r\n");
    send_refused(&rig, (char *)text.bytes, text.len, 431);

    buf_clear(&text);
    buf_printf(&text, "GET / HTTP/1.1\r\n");
    while (text.len < 20000)
        buf_append(&text, "n", 1); /* one endless name */
    send_refused(&rig, (char *)text.bytes, text.len, 431);

    buf_clear(&text);
    buf_printf(&text, "GET / HTTP/1.1\r\nAuthorization: ");
    while (text.len < 20000)
        buf_append(&text, "v", 1); /* one endless value */
    send_refused(&rig, (char *)text.bytes, text.len, 431);

    buf_clear(&text);
    buf_printf(&text, "POST /reload HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n");
    while (text.len < 300000)
        buf_printf(&text, "8\r\n01234567\r\n"); /* no length: counted, not kept */
    while (text.len < 700000)
        buf_printf(&text, "8\r\n01234567\r\n");
    send_refused(&rig, (char *)text.bytes, text.len, 413);

    buf_clear(&text); /* as big as allowed */
    buf_printf(&text, "{\"any\": \"");
    while (text.len < HTTP_BODY_MAX - 2)
        buf_append(&text, "x", 1);
    buf_printf(&text, "\"}");
    assert_int_equal(text.len, HTTP_BODY_MAX);
    {
        struct reply r;

        rig_ask(&rig, "PUT", "/config", NULL, buf_cstr(&text), &r);
        assert_int_equal(r.code, 413); /* more than a configuration may have */
        reply_close(&r);
    }
    buf_close(&text);
    assert_int_equal(rig.reloads, 0);
    rig_close(&rig);
}

static void test_expect_continue(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    client_open(&rig, &c);
    client_say(&rig, &c,
               "POST /reload HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n");
    while (strstr(buf_cstr(&c.in), "100 Continue\r\n\r\n") == NULL) {
        rig_turn(&rig);
        client_poll(&c);
    }
    buf_clear(&c.in);
    client_say(&rig, &c, "{}");
    expect_code(&rig, &c, 202);
    client_close(&c);
    rig_close(&rig);
}

static void test_body_without_credentials(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig.config.restapi.username = (char[]){"a"};
    rig.config.restapi.password = (char[]){"b"};
    rig_start(&rig);
    client_open(&rig, &c);
    client_say(&rig, &c, "PATCH /config HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 200000\r\n\r\n");
    expect_code(&rig, &c, 401);
    client_wait_eof(&rig, &c);
    client_close(&c);

    client_open(&rig, &c);
    client_say(&rig, &c, "GET /state?key=none HTTP/1.1\r\nContent-Length: 2\r\n\r\n{");
    for (int i = 0; i < 20; i++)
        rig_turn(&rig);
    client_say(&rig, &c, "}POST /reload HTTP/1.1\r\nAuthorization: Basic YTpi\r\nContent-Length: 2\r\n\r\n{");
    expect_code(&rig, &c, 404);
    client_say(&rig, &c, "}");
    expect_code(&rig, &c, 202);
    client_close(&c);
    rig_close(&rig);
}

static void test_bodies_on_an_open_api_are_bounded(void **state)
{
    struct rig rig;
    struct client clients[HTTP_BODIES_MAX + 1];

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    for (int i = 0; i <= HTTP_BODIES_MAX; i++) {
        client_open(&rig, &clients[i]);
        client_say(&rig, &clients[i], "POST /reload HTTP/1.1\r\nContent-Length: 2\r\n\r\n{");
        for (int turn = 0; turn < 20; turn++)
            rig_turn(&rig);
    }
    expect_code(&rig, &clients[HTTP_BODIES_MAX], 503);
    client_say(&rig, &clients[0], "}");
    expect_code(&rig, &clients[0], 202);
    for (int i = 0; i <= HTTP_BODIES_MAX; i++)
        client_close(&clients[i]);
    rig_close(&rig);
}

/* ---- time ---- */

static void expect_closed_at(struct rig *rig, struct client *c, uint64_t after_ms)
{
    rig->now_ms += after_ms - 1;
    http_notify(rig->http);
    for (int i = 0; i < 20; i++) {
        rig_turn(rig);
        client_poll(c);
    }
    assert_false(c->eof);
    rig->now_ms += 1;
    http_notify(rig->http);
    client_wait_eof(rig, c);
    client_close(c);
}

static void settle(struct rig *rig)
{
    for (int i = 0; i < 20; i++)
        rig_turn(rig);
}

static void test_deadlines(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);

    client_open(&rig, &c); /* says nothing */
    settle(&rig);
    expect_closed_at(&rig, &c, HTTP_HEAD_MS);

    client_open(&rig, &c); /* slow loris: bytes do not prolong it */
    client_say(&rig, &c, "GET / HT");
    rig.now_ms += 6000;
    client_say(&rig, &c, "TP/1.1\r\nA: b");
    settle(&rig);
    expect_closed_at(&rig, &c, HTTP_HEAD_MS - 6000);

    client_open(&rig, &c); /* body does not come */
    client_say(&rig, &c, "POST /reload HTTP/1.1\r\nContent-Length: 10\r\n\r\n123");
    settle(&rig);
    expect_closed_at(&rig, &c, HTTP_BODY_MS);

    client_open(&rig, &c); /* keep-alive */
    client_say(&rig, &c, "GET / HTTP/1.1\r\n\r\n");
    expect_code(&rig, &c, 200);
    expect_closed_at(&rig, &c, HTTP_IDLE_MS);

    client_open(&rig, &c); /* second head on a kept connection */
    client_say(&rig, &c, "GET / HTTP/1.1\r\n\r\n");
    expect_code(&rig, &c, 200);
    client_say(&rig, &c, "GET");
    settle(&rig);
    expect_closed_at(&rig, &c, HTTP_HEAD_MS);
    assert_int_equal(rig.http->connections_nr, 0);
    rig_close(&rig);
}

/* The timer itself, with a clock that jumps while the loop waits. */
static void test_timer_armed(void **state)
{
    struct rig rig;
    struct client c;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    client_open(&rig, &c);
    settle(&rig);
    assert_int_equal(rig.http->timer_ms, rig.now_ms + HTTP_HEAD_MS);
    client_say(&rig, &c, "GET / HTTP/1.1\r\n\r\n");
    expect_code(&rig, &c, 200);
    assert_true(rig.http->timer_ms <= rig.now_ms + HTTP_IDLE_MS);
    client_close(&c);
    rig_close(&rig);
}

/* ---- many ---- */

static void test_connections_max(void **state)
{
    enum { CLIENTS = HTTP_CONNECTIONS_MAX };
    struct rlimit files = {.rlim_cur = 4096, .rlim_max = 4096};
    struct client *clients = calloc(CLIENTS + 5, sizeof *clients), more;
    struct rig rig;

    (void)state;
    if (getrlimit(RLIMIT_NOFILE, &files) == 0 && files.rlim_cur < 2 * CLIENTS + 64) {
        files.rlim_cur = files.rlim_max;
        setrlimit(RLIMIT_NOFILE, &files);
        if (files.rlim_cur < 2 * CLIENTS + 64) {
            free(clients);
            print_message("the limit on open files is too low\n");
            skip();
        }
    }
    rig_open(&rig);
    rig_start(&rig);
    for (int i = 0; i < CLIENTS; i++) {
        client_open(&rig, &clients[i]);
        rig.now_ms++;
        if (i == 0 || i == 1) { /* become idle: 0 first */
            client_say(&rig, &clients[i], "GET / HTTP/1.1\r\n\r\n");
            expect_code(&rig, &clients[i], 200);
        } else {
            client_say(&rig, &clients[i], "GET / HTTP"); /* busy sending */
        }
    }
    while (rig.http->connections_nr < CLIENTS) /* some are accepted a turn later */
        rig_turn(&rig);
    assert_int_equal(rig_code(&rig, "GET", "/primary"), 200); /* takes the place of client 0 */
    client_wait_eof(&rig, &clients[0]);
    client_poll(&clients[1]);
    assert_false(clients[1].eof);
    client_open(&rig, &more); /* 511 again: fits */
    client_say(&rig, &more, "GET / HTTP");
    client_close(&clients[1]);
    settle(&rig);
    for (int i = 2; i < 5; i++) { /* nobody idle: who has been sending longest has to go, not a health check */
        client_open(&rig, &clients[i + CLIENTS]);
        client_say(&rig, &clients[i + CLIENTS], "GET / HTTP");
        assert_int_equal(rig_code(&rig, "GET", "/primary"), 200);
        client_wait_eof(&rig, &clients[i]);
        assert_true(rig.http->connections_nr <= HTTP_CONNECTIONS_MAX);
        settle(&rig);
    }
    client_say(&rig, &clients[CLIENTS - 1], "/1.1\r\n\r\n");
    expect_code(&rig, &clients[CLIENTS - 1], 200);
    for (int i = 2; i < 5; i++)
        client_close(&clients[i + CLIENTS]);
    client_close(&more);
    for (int i = 2; i < CLIENTS; i++)
        client_close(&clients[i]);
    client_close(&clients[0]);
    free(clients);
    rig_close(&rig);
}

static void test_waiting_bounded(void **state)
{
    struct client clients[HTTP_OPS_MAX];
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.hold = true;
    for (int i = 0; i < HTTP_OPS_MAX; i++)
        rig_begin(&rig, &clients[i], "PATCH", "/config", "{\"ttl\": 7}");
    assert_int_equal(rig.http->ops_nr, HTTP_OPS_MAX);
    assert_int_equal(rig_code(&rig, "GET", "/cluster?consistent=true"), 503);
    assert_int_equal(rig_code(&rig, "GET", "/cluster"), 200);
    for (int i = 0; i < HTTP_OPS_MAX / 2; i++) /* these go away: still counted until called back */
        client_close(&clients[i]);
    settle(&rig);
    rig.hold = false;
    for (int i = HTTP_OPS_MAX / 2; i < HTTP_OPS_MAX; i++) {
        expect_code(&rig, &clients[i], 200);
        client_close(&clients[i]);
    }
    assert_int_equal(rig.http->ops_nr, 0);
    rig_close(&rig);
}

/* ---- the end, and new configurations ---- */

static void test_close_while_busy(void **state)
{
    struct client waiting, talking, idle;
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    rig.hold = true;
    rig_begin(&rig, &waiting, "GET", "/cluster?consistent=true", NULL);
    client_open(&rig, &idle);
    client_open(&rig, &talking);
    client_say(&rig, &talking, "GET / HT");
    rig_close(&rig); /* delivers the barrier after http_close */
    client_close(&waiting);
    client_close(&talking);
    client_close(&idle);
}

/* One connection that could not be had does not close the door to all later ones. */
static void test_accept_without_memory(void **state)
{
    struct client clients[2];
    struct rig rig;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    client_open(&rig, &clients[0]);
    fail_calloc = true;
    while (fail_calloc)
        rig_turn(&rig);
    client_open(&rig, &clients[1]);
    for (int i = 0; i < 2; i++) {
        client_say(&rig, &clients[i], "GET /primary HTTP/1.1\r\n\r\n");
        expect_code(&rig, &clients[i], 200);
        client_close(&clients[i]);
    }
    rig_close(&rig);
}

static void test_bind_fails(void **state)
{
    struct rig rig;
    struct http_config cfg;
    struct http *second = NULL;
    char errmsg[ERRMSG_LEN] = "";

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    cfg = (struct http_config){
        .loop = &rig.loop, .clock = &rig.clock, .config = &rig.config, .agent = &rig.agent};
    assert_int_equal(http_new(&cfg, &second, errmsg), ERR_CONN);
    assert_non_null(strstr(errmsg, "cannot listen on 127.0.0.1:"));
    assert_null(second);
    assert_int_equal(rig_code(&rig, "GET", "/primary"), 200);
    rig_close(&rig);
}

static void wait_for_port(struct rig *rig, int old_port)
{
    while (rig->http->setting_up || http_port(rig->http) == old_port)
        rig_turn(rig);
}

static void test_reconfigure(void **state)
{
    struct rig rig;
    struct reply r;
    struct client kept;
    char value[256];
    int port;

    (void)state;
    rig_open(&rig);
    rig_start(&rig);
    client_open(&rig, &kept);
    client_say(&rig, &kept, "GET / HTTP/1.1\r\n\r\n");
    expect_code(&rig, &kept, 200);

    rig.config.restapi.server_tokens = (char[]){"ProductOnly"};
    rig.config.restapi.http_extra_headers =
        json_pack("{s:s, s:s, s:i}", "X-Frame-Options", "SAMEORIGIN", "Bad\r\nName", "x", "X-N", 3);
    http_reconfigure(rig.http, &rig.config);
    rig_ask(&rig, "GET", "/", NULL, NULL, &r);
    assert_string_equal(reply_header(&r, "Server", value), "Patroni");
    assert_string_equal(reply_header(&r, "X-Frame-Options", value), "SAMEORIGIN");
    assert_string_equal(reply_header(&r, "X-N", value), "3");
    assert_null(strstr(r.head, "Bad"));
    reply_close(&r);

    rig.config.restapi.server_tokens = (char[]){"minimal"};
    port = http_port(rig.http);
    rig_listen(&rig, "localhost"); /* a name: resolved in the background */
    http_reconfigure(rig.http, &rig.config);
    http_reconfigure(rig.http, &rig.config); /* again before the first is through */
    wait_for_port(&rig, port);
    client_say(&rig, &kept, "GET / HTTP/1.1\r\n\r\n"); /* old connections live on */
    expect_code(&rig, &kept, 200);
    client_close(&kept);

    port = http_port(rig.http);
    free(rig.config.restapi.listen); /* the same port on all addresses: overlaps */
    rig.config.restapi.listen = malloc(32);
    snprintf(rig.config.restapi.listen, 32, "*:%d", port);
    http_reconfigure(rig.http, &rig.config);
    while (rig.http->setting_up)
        rig_turn(&rig);
    rig_ask(&rig, "GET", "/", NULL, NULL, &r);
    assert_string_equal(reply_header(&r, "Server", value), "Patroni/5.0.0");
    reply_close(&r);

    snprintf(rig.config.restapi.listen, 32, "192.0.2.1:%d", port); /* not ours: the old one stays */
    http_reconfigure(rig.http, &rig.config);
    while (rig.http->setting_up)
        rig_turn(&rig);
    assert_int_equal(rig_code(&rig, "GET", "/"), 200);
    json_decref(rig.config.restapi.http_extra_headers);
    rig_close(&rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_keep_alive),
        cmocka_unit_test(test_old_clients),
        cmocka_unit_test(test_status_only),
        cmocka_unit_test(test_pipelining_cut),
        cmocka_unit_test(test_drip),
        cmocka_unit_test(test_turns),
        cmocka_unit_test(test_slow_answers),
        cmocka_unit_test(test_backpressure),
        cmocka_unit_test(test_client_never_reads),
        cmocka_unit_test(test_garbage),
        cmocka_unit_test(test_random_garbage),
        cmocka_unit_test(test_limits),
        cmocka_unit_test(test_expect_continue),
        cmocka_unit_test(test_body_without_credentials),
        cmocka_unit_test(test_bodies_on_an_open_api_are_bounded),
        cmocka_unit_test(test_deadlines),
        cmocka_unit_test(test_timer_armed),
        cmocka_unit_test(test_connections_max),
        cmocka_unit_test(test_waiting_bounded),
        cmocka_unit_test(test_close_while_busy),
        cmocka_unit_test(test_accept_without_memory),
        cmocka_unit_test(test_bind_fails),
        cmocka_unit_test(test_reconfigure),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
