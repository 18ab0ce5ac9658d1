#include "http/internal.h"

#include "pgquorum/base/acceptor.h"
#include "pgquorum/base/tls.h"

#include <netdb.h>
#include <openssl/crypto.h>
#include <stdlib.h>
#include <string.h>

/* The listening socket and the TLS context, at start and at reload. What may block (names, files)
 * is done by setup_run(): directly at start, on the thread pool at reload. A reload that fails
 * leaves in use what was. */

struct listener {
    struct http *http;
    struct acceptor *acceptor;
    char address[ADDR_LEN]; /* restapi.listen it stands for */
    struct sockaddr_storage bound;
    struct listener *loopback[2]; /* of restapi.listen_loopback: IPv4 and IPv6, NULL none */
};

struct setup {
    uv_work_t work;
    struct http *http;
    char *listen; /* to be opened, NULL: stays as it is */
    char *certfile, *keyfile, *keyfile_password, *cafile, *ciphers;
    int verify_client;
    /* results */
    struct addrinfo *found;
    int port;
    bool any; /* all addresses */
    struct tls_context *tls;
    int err;
    char errmsg[ERRMSG_LEN];
};

enum { BACKLOG_MIN = 1024, REST_PORT = 8008 };

/* ---- what may block ---- */

static char *copy(const char *text)
{
    return text == NULL ? NULL : strdup(text);
}

static struct setup *setup_new(struct http *h)
{
    const struct config_restapi *restapi = &h->config->restapi;
    struct setup *s = calloc(1, sizeof *s);

    if (s == NULL)
        return NULL;
    s->http = h;
    if (h->listener == NULL || strcmp(h->listener->address, restapi->listen) != 0)
        s->listen = copy(restapi->listen);
    s->certfile = copy(restapi->certfile);
    s->keyfile = copy(restapi->keyfile);
    s->keyfile_password = copy(restapi->keyfile_password);
    s->cafile = copy(restapi->cafile);
    s->ciphers = copy(restapi->ciphers);
    s->verify_client = restapi->verify_client;
    return s;
}

static void setup_free(struct setup *s)
{
    if (s->found != NULL)
        freeaddrinfo(s->found);
    tls_context_free(s->tls);
    free(s->listen);
    free(s->certfile);
    free(s->keyfile);
    free(s->keyfile_password);
    free(s->cafile);
    free(s->ciphers);
    free(s);
}

static int setup_resolve(struct setup *s)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_PASSIVE};
    char host[ADDR_LEN], service[16];
    int rv;

    if (config_split_address(s->listen, REST_PORT, host, sizeof host, &s->port) != 0)
        return errmsg_fail(ERR_INVALID, s->errmsg, "restapi.listen: '%s' is not host:port", s->listen);
    s->any = host[0] == 0 || strcmp(host, "*") == 0;
    snprintf(service, sizeof service, "%d", s->port);
    if (s->any || (rv = getaddrinfo(host, service, &hints, &s->found)) == 0)
        return 0;
    s->found = NULL;
    return errmsg_fail(ERR_CONN, s->errmsg, "restapi.listen: cannot resolve %s: %s", host, gai_strerror(rv));
}

static void setup_run(struct setup *s)
{
    struct tls_files files = {
        .certfile = s->certfile,
        .keyfile = s->keyfile,
        .keyfile_password = s->keyfile_password,
        .cafile = s->cafile,
    };
    char words[ERRMSG_LEN] = "";

    if (s->listen != NULL)
        s->err = setup_resolve(s);
    if (s->certfile == NULL || s->err != 0)
        return;
    s->err = tls_server_new(&files, (enum tls_verify)s->verify_client, s->ciphers, &s->tls, words);
    if (s->err != 0)
        errmsg_set(s->errmsg, "restapi: %.480s", words);
}

/* ---- the socket ---- */

static void listener_closed_cb(void *ctx)
{
    struct listener *l = ctx;
    struct http *h = l->http;

    free(l);
    http_released(h);
}

void listener_close(struct listener *l)
{
    if (l == NULL)
        return;
    listener_close(l->loopback[0]);
    listener_close(l->loopback[1]);
    acceptor_close(l->acceptor);
}

static bool listener_connection_cb(void *ctx, int fd)
{
    struct listener *l = ctx;

    return connection_accept(l->http, fd);
}

static int listener_bind(struct listener *l, const struct sockaddr *sa)
{
    struct acceptor_user user = {
        .serve = listener_connection_cb, .closed = listener_closed_cb, .ctx = l, .log = l->http->log, .name = "API"};
    int backlog = l->http->config->restapi.request_queue_size;
    /* One loop accepts everything: Patroni's default of 5 would drop connections during a short
     * stall, and a dropped SYN costs the health check a second. */
    int fd = acceptor_listen(sa, backlog > BACKLOG_MIN ? backlog : BACKLOG_MIN, 0);

    return fd < 0 ? fd : acceptor_open(l->http->loop, fd, &user, &l->acceptor);
}

static int listener_try(struct http *h, const struct sockaddr *sa, struct listener **ret)
{
    struct listener *l = calloc(1, sizeof *l);
    int rv;

    if (l == NULL)
        return UV_ENOMEM;
    l->http = h;
    rv = listener_bind(l, sa);
    if (rv != 0) {
        free(l);
        return rv;
    }
    h->open++;
    memcpy(&l->bound, sa,
           sa->sa_family == AF_INET6 ? sizeof(struct sockaddr_in6) : sizeof(struct sockaddr_in));
    *ret = l;
    return 0;
}

static int setup_bind(struct setup *s, struct listener **ret)
{
    struct sockaddr_in6 any6;
    struct sockaddr_in any4;
    int rv = UV_EADDRNOTAVAIL;

    if (s->any) { /* both families where the host has them, else IPv4 */
        uv_ip6_addr("::", s->port, &any6);
        rv = listener_try(s->http, (const struct sockaddr *)&any6, ret);
        if (rv == 0 || rv == UV_EADDRINUSE || rv == UV_EACCES)
            return rv;
        uv_ip4_addr("0.0.0.0", s->port, &any4);
        return listener_try(s->http, (const struct sockaddr *)&any4, ret);
    }
    for (struct addrinfo *at = s->found; at != NULL && rv != 0; at = at->ai_next)
        rv = listener_try(s->http, at->ai_addr, ret);
    return rv;
}

/* The new address may overlap the old one ("*" instead of one address, same port): then the old
 * socket must go first, and comes back when the new one cannot be had. */
static int setup_listen(struct setup *s)
{
    struct http *h = s->http;
    struct listener *next = NULL;
    struct sockaddr_storage old;
    char old_address[ADDR_LEN];
    int rv = setup_bind(s, &next);

    if (rv == UV_EADDRINUSE && h->listener != NULL) {
        old = h->listener->bound;
        memcpy(old_address, h->listener->address, sizeof old_address);
        listener_close(h->listener);
        h->listener = NULL;
        rv = setup_bind(s, &next);
        if (rv != 0 && listener_try(h, (const struct sockaddr *)&old, &h->listener) == 0)
            memcpy(h->listener->address, old_address, sizeof old_address);
    }
    if (rv != 0)
        return errmsg_fail(ERR_CONN, s->errmsg, "restapi.listen: cannot listen on %.200s: %s", s->listen,
                           uv_strerror(rv));
    snprintf(next->address, sizeof next->address, "%s", s->listen);
    listener_close(h->listener);
    h->listener = next;
    return 0;
}

static bool serves_loopback(const struct listener *l)
{
    static const uint8_t any6[16], any4[16] = {[10] = 0xff, 0xff};
    uint8_t address[16];

    return !access_address((const struct sockaddr *)&l->bound, address) || access_loopback(address) ||
           memcmp(address, any6, 16) == 0 || memcmp(address, any4, 16) == 0;
}

/* A convenience, so a failure does not keep the agent from running. */
static void loopback_configure(struct http *h)
{
    struct listener *l = h->listener;
    bool wanted = l != NULL && h->config->restapi.listen_loopback && !serves_loopback(l);
    struct sockaddr_in6 ip6;
    struct sockaddr_in ip4;
    int port = http_port(h), rv = 0;

    for (unsigned i = 0; l != NULL && !wanted && i < 2; i++) {
        listener_close(l->loopback[i]);
        l->loopback[i] = NULL;
    }
    if (!wanted)
        return;
    uv_ip4_addr("127.0.0.1", port, &ip4);
    uv_ip6_addr("::1", port, &ip6);
    if (l->loopback[0] == NULL)
        rv = listener_try(h, (const struct sockaddr *)&ip4, &l->loopback[0]);
    /* A host may lack IPv6. Beside another program on 127.0.0.1, `localhost` would lead to either. */
    if (rv == 0 && l->loopback[1] == NULL &&
        listener_try(h, (const struct sockaddr *)&ip6, &l->loopback[1]) == UV_EADDRINUSE)
        rv = UV_EADDRINUSE;
    if (rv != 0)
        log_warning(h->log, "API: cannot listen on localhost:%d: %s; %s is served. Free the port and reload, or turn "
                            "restapi.listen_loopback off", port, uv_strerror(rv), l->address);
}

static void setup_apply(struct setup *s)
{
    struct http *h = s->http;

    if (s->err == 0 && s->listen != NULL)
        s->err = setup_listen(s);
    loopback_configure(h);
    if (s->err != 0)
        return;
    tls_context_free(h->tls); /* connections keep the one they began with */
    h->tls = s->tls;
    s->tls = NULL;
    h->version++; /* the documents show its expiry */
}

/* ---- at start, at reload ---- */

int listener_start(struct http *h, char *errmsg)
{
    struct setup *s = h->config->restapi.listen != NULL ? setup_new(h) : NULL;
    int rv;

    if (s == NULL)
        return errmsg_fail(ERR_INVALID, errmsg, "restapi.listen is missing");
    setup_run(s);
    setup_apply(s);
    rv = s->err;
    if (rv != 0)
        errmsg_set(errmsg, "%s", s->errmsg);
    setup_free(s);
    return rv;
}

static void setup_work_cb(uv_work_t *work)
{
    setup_run(work->data);
    OPENSSL_thread_stop(); /* its state of this pool thread is not needed again */
}

static void setup_done_cb(uv_work_t *work, int status)
{
    struct setup *s = work->data;
    struct http *h = s->http;

    h->setting_up = false;
    if (!h->closing && status == 0) {
        setup_apply(s);
        if (s->err != 0)
            log_error(h->log, "API: %s; keeping the previous listener", s->errmsg);
        http_configure_headers(h);
    }
    setup_free(s);
    if (!h->closing && h->setup_again)
        listener_reload(h);
    http_released(h);
}

void listener_reload(struct http *h)
{
    struct setup *s;

    h->setup_again = h->setting_up;
    if (h->setting_up || h->config->restapi.listen == NULL)
        return;
    s = setup_new(h);
    if (s == NULL)
        return;
    s->work.data = s;
    if (uv_queue_work(h->loop, &s->work, setup_work_cb, setup_done_cb) != 0) {
        setup_free(s);
        return;
    }
    h->setting_up = true;
    h->open++;
}

int http_port(const struct http *h)
{
    return h->listener != NULL ? acceptor_port(h->listener->acceptor) : 0;
}
