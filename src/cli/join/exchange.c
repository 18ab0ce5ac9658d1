/* One request to a member, over TLS keyed by the token. Every wait has a deadline. */
#include "joiner.h"

#include "pgquorum/address.h"
#include "pgquorum/tls.h"

#include <errno.h>
#include <netdb.h>
#include <poll.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
#include <uv.h>

enum {
    CONNECT_MS = 3500,
    EXCHANGE_MS = 15000,
};

static int connect_once(const struct addrinfo *target)
{
    int fd = socket(target->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0), error = 0;
    socklen_t len = sizeof(error);

    if (fd < 0)
        return -errno;
    if (connect(fd, target->ai_addr, target->ai_addrlen) != 0 && errno != EINPROGRESS)
        error = errno;
    else if (poll(&(struct pollfd){.fd = fd, .events = POLLOUT}, 1, CONNECT_MS) != 1)
        error = ETIMEDOUT;
    else
        getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &len);
    if (error == 0)
        return fd;
    close(fd);
    return -error;
}

int tcp_connect(const char *address, char errmsg[ERRMSG_LEN])
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV}, *targets;
    char host[ADDR_LEN], service[16];
    int fd = -EINVAL, rv;
    unsigned port;

    if (address_split(address, host, &port) != 0) {
        errmsg_set(errmsg, "not an address");
        return -1;
    }
    snprintf(service, sizeof(service), "%u", port);
    rv = getaddrinfo(host, service, &hints, &targets);
    if (rv != 0) {
        errmsg_set(errmsg, "%s", gai_strerror(rv));
        return -1;
    }
    for (const struct addrinfo *target = targets; target != NULL && fd < 0; target = target->ai_next)
        fd = connect_once(target);
    freeaddrinfo(targets);
    if (fd < 0)
        errmsg_set(errmsg, "%s", strerror(-fd));
    return fd < 0 ? -1 : fd;
}

/* Sends or receives once. 0, ERR_TIMEOUT, ERR_CONN, or the error of tls_feed. */
static int transfer(int fd, struct tls *tls, uint64_t deadline_ms)
{
    const void *pending;
    size_t pending_len = tls_pending(tls, &pending);
    struct pollfd wait = {.fd = fd, .events = pending_len > 0 ? POLLOUT : POLLIN};
    uint64_t now_ms = uv_hrtime() / 1000000;
    uint8_t bytes[16384];
    ssize_t len;

    if (now_ms >= deadline_ms || poll(&wait, 1, (int)(deadline_ms - now_ms)) == 0)
        return ERR_TIMEOUT;
    len = pending_len > 0 ? send(fd, pending, pending_len, MSG_NOSIGNAL) : recv(fd, bytes, sizeof(bytes), 0);
    if (len <= 0)
        return len < 0 && (errno == EAGAIN || errno == EINTR) ? 0 : ERR_CONN;
    if (pending_len == 0)
        return tls_feed(tls, bytes, (size_t)len);
    tls_sent(tls, (size_t)len);
    return 0;
}

static int receive_answer(int fd, struct tls *tls, uint64_t deadline_ms, json_t **ret_answer)
{
    uint8_t bytes[4096];
    struct buf received;
    int rv = ERR_BUSY;
    size_t len;

    buf_init(&received, sizeof(uint32_t) + JOIN_ANSWER_MAX);
    while (rv == ERR_BUSY) {
        rv = tls_read(tls, bytes, sizeof(bytes), &len);
        if (rv == 0 && len == 0)
            rv = transfer(fd, tls, deadline_ms);
        buf_append(&received, bytes, len);
        if (rv == 0)
            rv = received.failed ? ERR_TOOBIG : join_answer_decode(received.bytes, received.len, ret_answer);
    }
    buf_close(&received);
    return rv;
}

static int converse(int fd, struct tls *tls, const struct join_request *request, json_t **ret_answer)
{
    uint64_t deadline_ms = uv_hrtime() / 1000000 + EXCHANGE_MS;
    struct buf out;
    int rv = 0;

    while (rv == 0 && !tls_established(tls))
        rv = transfer(fd, tls, deadline_ms);
    if (rv != 0)
        return rv;
    buf_init(&out, sizeof(uint32_t) + JOIN_REQUEST_MAX);
    join_request_encode(request, &out);
    rv = out.failed ? ERR_NOMEM : tls_write(tls, out.bytes, out.len);
    buf_close(&out);
    return rv == 0 ? receive_answer(fd, tls, deadline_ms, ret_answer) : rv;
}

static enum exchange_result interpret(int rv, json_t **answer, char errmsg[ERRMSG_LEN])
{
    enum exchange_result result;

    if (rv == ERR_AUTH) {
        errmsg_set(errmsg, "it does not know this token");
        return EXCHANGE_UNKNOWN_TOKEN;
    }
    if (rv != 0) {
        errmsg_set(errmsg, "no answer of a pgquorum member: %s", err_text(rv));
        return EXCHANGE_FAILED;
    }
    if (json_object_get(*answer, "error") == NULL)
        return EXCHANGE_ANSWERED;
    errmsg_set(errmsg, "%s", member_text(*answer, "error"));
    result = json_is_true(json_object_get(*answer, "final")) ? EXCHANGE_REFUSED : EXCHANGE_FAILED;
    json_decref(*answer);
    *answer = NULL;
    return result;
}

enum exchange_result join_exchange(const struct joiner *joiner, enum join_step step, const char *address,
                                   json_t **ret_answer, char errmsg[ERRMSG_LEN])
{
    struct join_request request = joiner->request;
    struct tls_context *context = NULL;
    struct tls *tls = NULL;
    int fd = tcp_connect(address, errmsg), rv;

    *ret_answer = NULL;
    if (fd < 0)
        return EXCHANGE_UNREACHABLE;
    request.step = step;
    if (tls_guest_new(joiner->keys.id, joiner->keys.tls_key, &context, errmsg) == 0)
        tls = tls_new(context, false, NULL);
    rv = tls != NULL ? converse(fd, tls, &request, ret_answer) : ERR_NOMEM;
    tls_free(tls);
    tls_context_free(context);
    close(fd);
    return interpret(rv, ret_answer, errmsg);
}
