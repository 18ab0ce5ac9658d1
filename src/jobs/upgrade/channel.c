#include "channel.h"

#include "os/clock.h"
#include "os/tcp.h"
#include "pgquorum/base/hand_over.h"
#include "pgquorum/base/json.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    RETRY_MS = 50,
    HANDSHAKE_MS = 2000,
    WRITE_MS = 20000, /* then the primary gives up one receiver, ... */
    READ_MS = 300000
}; /* ... and the others must not have given up on the primary */

static const char *raft_setting(const struct channel *c, const char *key)
{
    return json_string_value(json_object_get(json_object_get(c->host, "raft"), key));
}

static bool load_credentials(struct channel *c, struct tls_context **ret)
{
    const char *scope = member_text(c->host, "scope"), *password = raft_setting(c, "password");
    const char *accepted = raft_setting(c, "accepted_password");
    struct tls_files files = {.certfile = raft_setting(c, "certfile"),
                              .keyfile = raft_setting(c, "keyfile"),
                              .keyfile_password = raft_setting(c, "keyfile_password"),
                              .cafile = raft_setting(c, "cafile")};

    *ret = NULL;
    if (files.certfile != NULL)
        return tls_peer_mutual_new(&files, ret, c->errmsg) == 0;
    return password == NULL || (tls_peer_psk_new(password, scope, ret, c->errmsg) == 0 &&
                                (accepted == NULL || tls_peer_psk_accept(*ret, accepted, scope, c->errmsg) == 0));
}

static bool succeeded(struct channel *c, int err)
{
    if (err != 0) {
        errmsg_set(c->errmsg, "the connection with %s has failed: %s", c->peer,
                   err == ERR_AUTH || err == ERR_MALFORMED ? tls_errmsg(c->tls) : err_text(err));
    }
    return err == 0;
}

static int await(const struct channel *c, short events, int limit_ms)
{
    return poll(&(struct pollfd){.fd = c->fd, .events = events}, 1, limit_ms) == 1 ? 0 : ERR_TIMEOUT;
}

static int flush(struct channel *c)
{
    const void *pending;
    int err = 0;

    while (err == 0 && tls_pending(c->tls, &pending) > 0)
        err = tcp_transfer(c->fd, c->tls, monotonic_ms() + WRITE_MS);
    return err;
}

static bool handshake(struct channel *c, struct tls_context *context, bool server)
{
    uint64_t deadline_ms = monotonic_ms() + HANDSHAKE_MS;
    int err;

    if (context == NULL)
        return true;
    c->tls = tls_new(context, server, NULL);
    err = c->tls != NULL ? 0 : ERR_NOMEM;
    while (err == 0 && !tls_established(c->tls))
        err = tcp_transfer(c->fd, c->tls, deadline_ms);
    if (!succeeded(c, err != 0 ? err : flush(c)))
        return false;
    errmsg_set(c->errmsg, "the host at the address of %s has a certificate for '%s'", c->peer, tls_peer_name(c->tls));
    return raft_setting(c, "certfile") == NULL || strcmp(tls_peer_name(c->tls), c->peer) == 0;
}

/* The job repeats the magic. Without TLS, its agent has sent a hello before. */
static bool reach_job(struct channel *c)
{
    char last[HAND_OVER_MAGIC_LEN] = "";
    bool open = channel_write(c, HAND_OVER_MAGIC, sizeof(last));

    while (open && memcmp(last, HAND_OVER_MAGIC, sizeof(last)) != 0) {
        memmove(last, last + 1, sizeof(last) - 1);
        open = channel_read(c, last + sizeof(last) - 1, 1) == 1;
    }
    return open;
}

bool channel_connect(struct channel *c)
{
    const char *address = member_text(json_find_named(json_object_get(c->host, "members"), c->peer), "address");
    struct tls_context *context;

    if (!load_credentials(c, &context))
        return false;
    for (;;) {
        c->fd = tcp_connect(address, c->errmsg);
        if (c->fd >= 0 && reach_job(c))
            break;
        channel_close(c);
        poll(NULL, 0, RETRY_MS);
    }
    setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    return handshake(c, context, false);
}

bool channel_accept(struct channel *c)
{
    struct tls_context *context;
    int listener;

    if (!load_credentials(c, &context))
        return false;
    listener = hand_over_listen();
    while (listener >= 0) {
        c->fd = hand_over_accept(listener);
        if (c->fd < 0)
            break;
        /* The agent's limit is meant for heartbeats; this connection may idle for minutes. */
        setsockopt(c->fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &(int){0}, sizeof(int));
        if (channel_write(c, HAND_OVER_MAGIC, HAND_OVER_MAGIC_LEN) && handshake(c, context, true)) {
            close(listener);
            return succeeded(c, await(c, POLLIN, -1));
        }
        fprintf(stderr, "%s\n", c->errmsg);
        channel_close(c);
    }
    return errmsg_fail(false, c->errmsg, "cannot take over connections from the agent: %s", strerror(errno));
}

bool channel_write(struct channel *c, const void *bytes, size_t len)
{
    int err = 0;

    if (c->tls != NULL)
        return succeeded(c, tls_write(c->tls, bytes, len)) && succeeded(c, flush(c));
    for (size_t done = 0; done < len && err == 0;) {
        ssize_t sent;

        err = await(c, POLLOUT, WRITE_MS);
        if (err != 0)
            break;
        sent = send(c->fd, (const char *)bytes + done, len - done, MSG_NOSIGNAL);
        done += sent > 0 ? (size_t)sent : 0;
        err = sent > 0 || errno == EAGAIN ? 0 : ERR_CONN;
    }
    return succeeded(c, err);
}

size_t channel_read(struct channel *c, void *bytes, size_t max)
{
    size_t len = 0;
    int err;

    if (c->tls != NULL) {
        do {
            err = tls_read(c->tls, bytes, max, &len);
            if (err == 0 && len == 0)
                err = tcp_transfer(c->fd, c->tls, monotonic_ms() + READ_MS);
        } while (err == 0 && len == 0);
        return succeeded(c, err) ? len : 0;
    }
    err = await(c, POLLIN, READ_MS);
    if (err == 0) {
        ssize_t received = recv(c->fd, bytes, max, 0);

        len = (size_t)received;
        err = received > 0 ? 0 : ERR_CONN;
    }
    return succeeded(c, err) ? len : 0;
}

void channel_drain(struct channel *c)
{
    char bytes[256];

    while (await(c, POLLIN, WRITE_MS) == 0 && recv(c->fd, bytes, sizeof(bytes), 0) > 0)
        continue;
}

void channel_close(struct channel *c)
{
    tls_free(c->tls);
    c->tls = NULL;
    if (c->fd >= 0)
        close(c->fd);
    c->fd = -1;
}
