#include "pgquorum/http/http_client.h"

#include "os/clock.h"
#include "pgquorum/base/api_socket.h"
#include "pgquorum/join/authority.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text_code.h"

#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <llhttp.h>
#include <netdb.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <unistd.h>

/* RESOLVE -> CONNECT -> [HANDSHAKE] -> SEND -> RECEIVE -> END, each request for itself; any step
 * may end early with an error. A name is looked up by the C library's own helper threads, so that
 * one dead name server cannot hold up the requests to addresses. */

enum {
    HTTP_RESOLVE_POLL_MS = 5,
    HTTP_HOST_LEN = 256,
    HTTP_CHUNK_LEN = 16384,
    HTTP_HEAD_MAX = 16384,
};

struct http_client {
    SSL_CTX *ssl_ctx;
    char *authorization; /* the credentials in base64, NULL none */
};

enum http_step { STEP_RESOLVE, STEP_CONNECT, STEP_HANDSHAKE, STEP_SEND, STEP_RECEIVE, STEP_END };

struct http_lookup { /* on the heap: the look-up may outlive the request */
    struct gaicb gai;
    struct addrinfo hints;
    char host[HTTP_HOST_LEN], port[8];
};

struct exchange {
    const struct http_client *client;
    struct http_call *req;
    enum http_step step;
    char host[HTTP_HOST_LEN], port[8];
    bool tls, ipv6;
    bool with_password;
    const char *path;
    struct http_lookup *lookup;  /* while resolving */
    struct addrinfo *addresses;  /* of a look-up, freeaddrinfo */
    const struct addrinfo *next; /* to be tried after the present one */
    int fd;
    short events; /* what it waits for */
    SSL *ssl;
    struct buf out;
    size_t sent;
    llhttp_t parser;
    char field[64];
    char value[HTTP_VALUE_LEN];
    bool complete;
    bool told; /* `enough` has been called for it */
};

/* ---- client ---- */

static const char *tls_words(char *ret, size_t len)
{
    unsigned long code = ERR_get_error();

    if (code == 0)
        return strerror(errno);
    ERR_error_string_n(code, ret, len);
    ERR_clear_error();
    return ret;
}

static int client_certificate(SSL_CTX *ctx, const struct http_client_config *cfg, char *errmsg)
{
    const char *keyfile = cfg->keyfile != NULL ? cfg->keyfile : cfg->certfile;
    const char *password = cfg->keyfile_password != NULL ? cfg->keyfile_password : "";
    char words[256];

    if (cfg->certfile == NULL)
        return 0;
    /* OpenSSL takes this as the password, and would ask on the terminal without one. */
    SSL_CTX_set_default_passwd_cb_userdata(ctx, (void *)(uintptr_t)password);
    if (SSL_CTX_use_certificate_chain_file(ctx, cfg->certfile) != 1)
        return errmsg_fail(ERR_INVALID, errmsg, "client certificate %s: %s", cfg->certfile,
                           tls_words(words, sizeof(words)));
    if (SSL_CTX_use_PrivateKey_file(ctx, keyfile, SSL_FILETYPE_PEM) != 1)
        return errmsg_fail(ERR_INVALID, errmsg, "key of the client certificate %s: %s", keyfile,
                           tls_words(words, sizeof(words)));
    SSL_CTX_set_default_passwd_cb_userdata(ctx, NULL);
    return 0;
}

/* Only members have a certificate of the authority that `init` created, and they keep it when their address changes. So
 * its names are not compared, as with sslmode=verify-ca. OpenSSL goes on to check the signatures and the dates. */
static int verify_cb(int ok, X509_STORE_CTX *store)
{
    int error = X509_STORE_CTX_get_error(store);
    char issuer[sizeof(AUTHORITY_ORGANISATION) + 1] = "";

    if (ok || (error != X509_V_ERR_HOSTNAME_MISMATCH && error != X509_V_ERR_IP_ADDRESS_MISMATCH))
        return ok;
    (void)X509_NAME_get_text_by_NID(X509_get_issuer_name(X509_STORE_CTX_get0_cert(store)), NID_organizationName, issuer,
                                    sizeof(issuer));
    if (strcmp(issuer, AUTHORITY_ORGANISATION) != 0)
        return 0;
    X509_STORE_CTX_set_error(store, X509_V_OK);
    return 1;
}

static int client_tls(struct http_client *c, const struct http_client_config *cfg, char *errmsg)
{
    char words[256];

    c->ssl_ctx = SSL_CTX_new(TLS_client_method());
    if (c->ssl_ctx == NULL)
        return errmsg_fail(ERR_NOMEM, errmsg, "TLS: %s", tls_words(words, sizeof(words)));
    SSL_CTX_set_min_proto_version(c->ssl_ctx, TLS1_2_VERSION);
    SSL_CTX_set_mode(c->ssl_ctx,
                     SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    /* Servers that close without the alert are common; the parser knows whether the answer is
     * whole. */
    SSL_CTX_set_options(c->ssl_ctx, SSL_OP_IGNORE_UNEXPECTED_EOF);
    SSL_CTX_set_verify(c->ssl_ctx, cfg->insecure ? SSL_VERIFY_NONE : SSL_VERIFY_PEER, verify_cb);
    if (cfg->cacert != NULL && SSL_CTX_load_verify_locations(c->ssl_ctx, cfg->cacert, NULL) != 1)
        return errmsg_fail(ERR_INVALID, errmsg, "CA certificate %s: %s", cfg->cacert, tls_words(words, sizeof(words)));
    /* The system's directory is searched when a certificate is met; its one big file takes longer
     * to read than a whole command. */
    if (cfg->cacert == NULL && !cfg->insecure) {
        (void)SSL_CTX_set_default_verify_dir(c->ssl_ctx);
        if (getenv("SSL_CERT_FILE") != NULL)
            (void)SSL_CTX_set_default_verify_file(c->ssl_ctx);
    }
    return client_certificate(c->ssl_ctx, cfg, errmsg);
}

static int client_authorization(struct http_client *c, const struct http_client_config *cfg)
{
    const char *password = cfg->password != NULL ? cfg->password : "";
    text_auto *plain = NULL;
    int len;

    if (cfg->username == NULL)
        return 0;
    len = asprintf(&plain, "%s:%s", cfg->username, password);
    if (len < 0 || (c->authorization = malloc((size_t)len / 3 * 4 + 16)) == NULL)
        return ERR_NOMEM;
    EVP_EncodeBlock((unsigned char *)c->authorization, (const unsigned char *)plain, len);
    OPENSSL_cleanse(plain, (size_t)len);
    return 0;
}

int http_client_new(const struct http_client_config *cfg, struct http_client **ret, char *errmsg)
{
    struct http_client *c = calloc(1, sizeof(*c));
    int rv = ERR_NOMEM;

    if (c != NULL)
        rv = client_tls(c, cfg, errmsg);
    if (rv == 0)
        rv = client_authorization(c, cfg);
    if (rv != 0) {
        if (rv == ERR_NOMEM)
            errmsg_set(errmsg, "out of memory");
        http_client_free(c);
        return rv;
    }
    *ret = c;
    return 0;
}

void http_client_free(struct http_client *c)
{
    if (c == NULL)
        return;
    SSL_CTX_free(c->ssl_ctx);
    free(c->authorization);
    free(c);
}

/* ---- end of an exchange ---- */

static void lookup_drop(struct exchange *x)
{
    struct http_lookup *lookup = x->lookup;

    x->lookup = NULL;
    if (lookup == NULL)
        return;
    if (gai_error(&lookup->gai) == EAI_INPROGRESS && gai_cancel(&lookup->gai) != EAI_CANCELED)
        return; /* a helper thread still writes there: left to the process's end */
    if (lookup->gai.ar_result != NULL)
        freeaddrinfo(lookup->gai.ar_result);
    free(lookup);
}

static void exchange_disconnect(struct exchange *x)
{
    SSL_free(x->ssl);
    x->ssl = NULL;
    if (x->fd >= 0)
        close(x->fd);
    x->fd = -1;
}

static void exchange_end(struct exchange *x, int err)
{
    if (x->step == STEP_END)
        return;
    assert(!x->req->done);
    x->step = STEP_END;
    x->req->err = err;
    x->req->done = true;
    exchange_disconnect(x);
    lookup_drop(x);
    if (x->addresses != NULL)
        freeaddrinfo(x->addresses);
    x->addresses = NULL;
    buf_close(&x->out);
}

#define exchange_fail(x, code, ...)                                                                \
    do {                                                                                           \
        errmsg_set((x)->req->errmsg, __VA_ARGS__);                                                 \
        exchange_end((x), (code));                                                                 \
    } while (0)

/* ---- the answer ---- */

static int add_bytes(char *text, size_t size, const char *at, size_t len)
{
    size_t have = strlen(text);

    snprintf(text + have, size - have, "%.*s", (int)len, at);
    return 0;
}

static int field_cb(llhttp_t *parser, const char *at, size_t len)
{
    struct exchange *x = parser->data;

    return add_bytes(x->field, sizeof(x->field), at, len);
}

static int value_cb(llhttp_t *parser, const char *at, size_t len)
{
    struct exchange *x = parser->data;

    return add_bytes(x->value, sizeof(x->value), at, len);
}

static int header_complete_cb(llhttp_t *parser)
{
    struct exchange *x = parser->data;

    if (strcasecmp(x->field, "etag") == 0)
        snprintf(x->req->etag, sizeof(x->req->etag), "%s", x->value);
    if (strcasecmp(x->field, TEXT_CODE_HEADER) == 0)
        snprintf(x->req->code_name, sizeof(x->req->code_name), "%s", x->value);
    x->field[0] = x->value[0] = '\0';
    return 0;
}

static int body_cb(llhttp_t *parser, const char *at, size_t len)
{
    struct exchange *x = parser->data;

    buf_append(&x->req->answer, at, len);
    return 0;
}

static int message_complete_cb(llhttp_t *parser)
{
    struct exchange *x = parser->data;

    if (llhttp_get_status_code(parser) >= 200) /* 1xx are followed by the real one */
        x->complete = true;
    return x->complete ? HPE_PAUSED : 0;
}

static const llhttp_settings_t parser_settings = {
    .on_header_field = field_cb,
    .on_header_value = value_cb,
    .on_header_value_complete = header_complete_cb,
    .on_body = body_cb,
    .on_message_complete = message_complete_cb,
};

static void exchange_start(struct exchange *x, const struct http_client *c, struct http_call *req, bool challenged);

static bool has_password(const struct exchange *x)
{
    return x->req->socket_dir == NULL && x->client->authorization != NULL;
}

static void exchange_complete(struct exchange *x)
{
    x->req->status = llhttp_get_status_code(&x->parser);
    if (x->req->status == 401 && has_password(x) && !x->with_password) {
        exchange_end(x, 0);
        http_call_close(x->req);
        exchange_start(x, x->client, x->req, true);
    } else if (x->req->answer.failed) {
        exchange_fail(x, ERR_TOOBIG, "the answer is longer than %d bytes", HTTP_BODY_MAX);
    } else {
        exchange_end(x, 0);
    }
}

static void parser_feed(struct exchange *x, const char *bytes, size_t len)
{
    llhttp_errno_t err =
        len > 0 ? llhttp_execute(&x->parser, bytes, len) : llhttp_finish(&x->parser);

    if (x->complete)
        exchange_complete(x);
    else if (len == 0)
        exchange_fail(x, ERR_CONN, "connection closed before the answer was complete");
    else if (err != HPE_OK)
        exchange_fail(x, ERR_MALFORMED, "not an HTTP answer: %s", llhttp_errno_name(err));
}

/* ---- steps ---- */

static bool url_parse(struct exchange *x)
{
    const char *at = x->req->url, *end, *colon;
    size_t len;

    if (strncmp(at, "http://", 7) == 0)
        at += 7;
    else if (strncmp(at, "https://", 8) == 0)
        at += 8, x->tls = true;
    else
        return false;
    x->path = at + strcspn(at, "/");
    end = x->path;
    if (*at == '[') {
        const char *bracket = strchr(at, ']');

        if (bracket == NULL || bracket > end)
            return false;
        x->ipv6 = true;
        at++;
        len = (size_t)(bracket - at);
        colon = bracket + 1 < end ? bracket + 1 : NULL;
        if (colon != NULL && *colon != ':')
            return false;
    } else {
        colon = memchr(at, ':', (size_t)(end - at));
        len = (size_t)((colon != NULL ? colon : end) - at);
    }
    if (len == 0 || len >= sizeof(x->host))
        return false;
    snprintf(x->host, sizeof(x->host), "%.*s", (int)len, at);
    snprintf(x->port, sizeof(x->port), "%s", x->tls ? "443" : "80");
    if (colon == NULL)
        return true;
    len = (size_t)(end - colon - 1);
    snprintf(x->port, sizeof(x->port), "%.*s", (int)len, colon + 1);
    return len > 0 && len <= 5 && strspn(colon + 1, "0123456789") >= len;
}

static void request_write(struct exchange *x)
{
    const struct http_call *req = x->req;
    const char *method = req->method != NULL ? req->method : "GET";

    buf_init(&x->out, HTTP_HEAD_MAX + HTTP_BODY_MAX);
    buf_printf(&x->out, "%s %s HTTP/1.1\r\n", method, *x->path != '\0' ? x->path : "/");
    buf_printf(&x->out, x->ipv6 ? "Host: [%s]:%s\r\n" : "Host: %s:%s\r\n", x->host, x->port);
    buf_printf(&x->out, "User-Agent: pgquorum/%s\r\nAccept: */*\r\nConnection: close\r\n",
               PGQUORUM_VERSION);
    if (req->socket_dir != NULL && !req->to_self)
        buf_printf(&x->out, API_SOCKET_MEMBER_HEADER ": %.*s\r\n", (int)(x->path - req->url), req->url);
    if (x->with_password)
        buf_printf(&x->out, "Authorization: Basic %s\r\n", x->client->authorization);
    if (req->if_match != NULL)
        buf_printf(&x->out, "If-Match: %s\r\n", req->if_match);
    if (req->body != NULL)
        buf_printf(&x->out, "Content-Type: application/json\r\nContent-Length: %zu\r\n",
                   strlen(req->body));
    buf_printf(&x->out, "\r\n%s", req->body != NULL ? req->body : "");
}

static void step_connected(struct exchange *x)
{
    unsigned char address[16];

    x->req->connected = true;
    x->step = x->tls ? STEP_HANDSHAKE : STEP_SEND;
    x->events = POLLOUT;
    if (!x->tls)
        return;
    x->ssl = SSL_new(x->client->ssl_ctx);
    if (x->ssl == NULL || SSL_set_fd(x->ssl, x->fd) != 1) {
        exchange_fail(x, ERR_NOMEM, "out of memory");
        return;
    }
    SSL_set_connect_state(x->ssl);
    if (inet_pton(x->ipv6 ? AF_INET6 : AF_INET, x->host, address) == 1) {
        (void)X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(x->ssl), x->host);
    } else {
        (void)SSL_set1_host(x->ssl, x->host);
        (void)SSL_set_tlsext_host_name(x->ssl, x->host);
    }
}

/* Try the address that is next; the last one's failure is the request's. */
static void step_connect(struct exchange *x)
{
    while (x->next != NULL) {
        const struct addrinfo *address = x->next;

        x->next = address->ai_next;
        exchange_disconnect(x);
        x->fd = socket(address->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
        if (x->fd < 0)
            continue;
        if (connect(x->fd, address->ai_addr, address->ai_addrlen) == 0) {
            step_connected(x);
            return;
        }
        if (errno == EINPROGRESS) {
            x->step = STEP_CONNECT;
            x->events = POLLOUT;
            return;
        }
    }
    exchange_fail(x, ERR_CONN, "connect to %s:%s: %s", x->host, x->port, strerror(errno));
}

static void step_connecting(struct exchange *x)
{
    int error = 0;
    socklen_t len = sizeof(error);

    if (getsockopt(x->fd, SOL_SOCKET, SO_ERROR, &error, &len) != 0)
        error = errno;
    if (error == 0) {
        step_connected(x);
    } else {
        errno = error;
        step_connect(x);
    }
}

/* Notes what OpenSSL waits for, or ends the exchange with its error. */
static void tls_wait(struct exchange *x, int rv, const char *doing)
{
    int code = SSL_get_error(x->ssl, rv);
    char words[256];

    if (code == SSL_ERROR_WANT_READ || code == SSL_ERROR_WANT_WRITE) {
        x->events = code == SSL_ERROR_WANT_READ ? POLLIN : POLLOUT;
    } else if (x->step == STEP_HANDSHAKE && SSL_get_verify_result(x->ssl) != X509_V_OK) {
        ERR_clear_error();
        exchange_fail(x, ERR_AUTH, "certificate of %s:%s: %s", x->host, x->port,
                      X509_verify_cert_error_string(SSL_get_verify_result(x->ssl)));
    } else {
        exchange_fail(x, ERR_CONN, "%s %s:%s: %s", doing, x->host, x->port, tls_words(words, sizeof(words)));
    }
}

/* Whether a read or write that returned `n` has moved bytes or met the end. If not, the exchange waits or has ended. */
static bool moved(struct exchange *x, ssize_t n, const char *doing)
{
    if (n > 0 || (x->ssl == NULL && n == 0))
        return true;
    if (x->ssl != NULL && x->step == STEP_RECEIVE && SSL_get_error(x->ssl, (int)n) == SSL_ERROR_ZERO_RETURN)
        return true;
    if (x->ssl != NULL)
        tls_wait(x, (int)n, doing);
    else if (errno != EAGAIN && errno != EINTR)
        exchange_fail(x, ERR_CONN, "%s %s:%s: %s", doing, x->host, x->port, strerror(errno));
    return false;
}

static void step_handshake(struct exchange *x)
{
    int rv = SSL_do_handshake(x->ssl);

    if (rv == 1) {
        x->step = STEP_SEND;
        x->events = POLLOUT;
    } else {
        tls_wait(x, rv, "TLS with");
    }
}

static void step_send(struct exchange *x)
{
    while (x->sent < x->out.len) {
        const uint8_t *at = x->out.bytes + x->sent;
        size_t left = x->out.len - x->sent;
        ssize_t n = x->ssl != NULL ? SSL_write(x->ssl, at, left > HTTP_CHUNK_LEN ? HTTP_CHUNK_LEN : (int)left)
                                   : send(x->fd, at, left, MSG_NOSIGNAL);

        if (!moved(x, n, "send to"))
            return;
        x->sent += (size_t)n;
    }
    x->req->sent = true;
    x->step = STEP_RECEIVE;
    x->events = POLLIN;
}

static void step_receive(struct exchange *x)
{
    char bytes[HTTP_CHUNK_LEN];

    while (x->step == STEP_RECEIVE) {
        ssize_t n = x->ssl != NULL ? SSL_read(x->ssl, bytes, sizeof(bytes)) : recv(x->fd, bytes, sizeof(bytes), 0);

        if (!moved(x, n, "receive from"))
            return;
        parser_feed(x, bytes, n > 0 ? (size_t)n : 0);
    }
}

static void lookup_poll(struct exchange *x)
{
    int rv = gai_error(&x->lookup->gai);

    if (rv == EAI_INPROGRESS)
        return;
    if (rv != 0) {
        exchange_fail(x, ERR_CONN, "%s: %s", x->host, gai_strerror(rv));
        return;
    }
    x->addresses = x->lookup->gai.ar_result;
    x->lookup->gai.ar_result = NULL;
    lookup_drop(x);
    x->next = x->addresses;
    step_connect(x);
}

static void step_resolve(struct exchange *x)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM,
                             .ai_flags = AI_NUMERICHOST | AI_NUMERICSERV};
    struct http_lookup *lookup;

    if (getaddrinfo(x->host, x->port, &hints, &x->addresses) == 0) {
        x->next = x->addresses;
        step_connect(x);
        return;
    }
    x->addresses = NULL;
    x->lookup = lookup = calloc(1, sizeof(*lookup));
    if (lookup == NULL) {
        exchange_fail(x, ERR_NOMEM, "out of memory");
        return;
    }
    memcpy(lookup->host, x->host, sizeof(x->host));
    memcpy(lookup->port, x->port, sizeof(x->port));
    lookup->hints = (struct addrinfo){.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    lookup->gai = (struct gaicb){.ar_name = lookup->host, .ar_service = lookup->port, .ar_request = &lookup->hints};
    if (getaddrinfo_a(GAI_NOWAIT, &(struct gaicb *){&lookup->gai}, 1, NULL) != 0) {
        free(lookup);
        x->lookup = NULL;
        exchange_fail(x, ERR_CONN, "%s: cannot resolve the host name", x->host);
    }
}

static void step_local(struct exchange *x)
{
    int fd = api_socket_connect(x->req->socket_dir);

    if (fd < 0) {
        exchange_fail(x, fd == -ENOENT ? ERR_NOTFOUND : ERR_CONN, "%s/%s: %s", x->req->socket_dir, API_SOCKET_NAME,
                      fd == -EACCES ? "permission denied" : strerror(-fd));
        return;
    }
    x->fd = fd;
    x->tls = false;
    step_connected(x);
}

static void exchange_start(struct exchange *x, const struct http_client *c, struct http_call *req, bool challenged)
{
    memset(x, 0, sizeof(*x));
    x->client = c;
    x->req = req;
    x->fd = -1;
    req->done = false;
    req->err = 0;
    req->errmsg[0] = req->etag[0] = req->code_name[0] = '\0';
    req->status = 0;
    req->sent = req->connected = false;
    buf_init(&req->answer, HTTP_BODY_MAX);
    buf_init(&x->out, 0);
    if (!url_parse(x)) {
        exchange_fail(x, ERR_INVALID, "%s: not an http or https address", req->url);
        return;
    }
    x->with_password = has_password(x) && (x->tls || challenged);
    request_write(x);
    if (x->out.failed) {
        exchange_fail(x, ERR_TOOBIG, "the request is too long");
        return;
    }
    llhttp_init(&x->parser, HTTP_RESPONSE, &parser_settings);
    x->parser.data = x;
    if (req->socket_dir != NULL)
        step_local(x);
    else
        step_resolve(x);
}

static void (*const steps[])(struct exchange *x) = {
    [STEP_RESOLVE] = lookup_poll,
    [STEP_CONNECT] = step_connecting,
    [STEP_HANDSHAKE] = step_handshake,
    [STEP_SEND] = step_send,
    [STEP_RECEIVE] = step_receive,
};

/* ---- all of them ---- */

static void exchanges_end(struct exchange *exchanges, size_t n, int err, const char *words)
{
    for (size_t i = 0; i < n; i++)
        if (exchanges[i].step != STEP_END)
            exchange_fail(&exchanges[i], err, "%s", words);
}

static void exchanges_wait(struct exchange *exchanges, struct pollfd *fds, size_t n,
                           uint64_t left_ms)
{
    int timeout_ms = left_ms > 60000 ? 60000 : (int)left_ms;

    for (size_t i = 0; i < n; i++) {
        bool resolving = exchanges[i].step == STEP_RESOLVE;

        fds[i] = (struct pollfd){.fd = exchanges[i].fd, .events = exchanges[i].events};
        if (resolving && timeout_ms > HTTP_RESOLVE_POLL_MS)
            timeout_ms = HTTP_RESOLVE_POLL_MS;
    }
    if (poll(fds, n, timeout_ms) < 0)
        for (size_t i = 0; i < n; i++)
            fds[i].revents = 0;
}

void http_client_run(const struct http_client *c, struct http_call *calls, size_t n,
                     unsigned timeout_ms, bool (*enough)(void *ctx, struct http_call *req),
                     void *ctx)
{
    uint64_t deadline_ms = monotonic_ms() + timeout_ms, now_ms;
    struct exchange *exchanges = calloc(n > 0 ? n : 1, sizeof(*exchanges));
    struct pollfd *fds = calloc(n > 0 ? n : 1, sizeof(*fds));

    if (exchanges == NULL || fds == NULL) {
        for (size_t i = 0; i < n; i++)
            calls[i].done = true, calls[i].err = ERR_NOMEM;
        goto out;
    }
    for (size_t i = 0; i < n; i++)
        exchange_start(&exchanges[i], c, &calls[i], false);
    for (;;) {
        size_t running = 0;

        for (size_t i = 0; i < n; i++) {
            running += !calls[i].done;
            if (!calls[i].done || exchanges[i].told)
                continue;
            exchanges[i].told = true;
            if (enough != NULL && enough(ctx, &calls[i])) {
                exchanges_end(exchanges, n, ERR_CANCELED, "no longer needed");
                goto out;
            }
        }
        now_ms = monotonic_ms();
        if (running == 0 || now_ms >= deadline_ms)
            break;
        exchanges_wait(exchanges, fds, n, deadline_ms - now_ms);
        for (size_t i = 0; i < n; i++)
            if (exchanges[i].step == STEP_RESOLVE || (exchanges[i].step != STEP_END && fds[i].revents != 0))
                steps[exchanges[i].step](&exchanges[i]);
    }
    exchanges_end(exchanges, n, ERR_TIMEOUT, "no answer in time");
out:
    free(exchanges);
    free(fds);
}

enum text_code http_call_code(struct http_call *req)
{
    return text_code_of(IN_ANSWER, req->code_name);
}

void http_call_close(struct http_call *req)
{
    buf_close(&req->answer);
}
