#include "pgquorum/base/acceptor.h"

#include "pgquorum/base/log.h"
#include "pgquorum/base/rate.h"

#include <assert.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    PAUSE_MS = 100,
    LOG_EVERY_MS = 60000,
};

struct acceptor {
    struct acceptor_user user;
    uv_poll_t poll;
    uv_timer_t pause;
    unsigned open_handles;
    int fd;         /* -1 after acceptor_close() */
    int waiting_fd; /* a connection for which the user had no memory; -1 none */
    bool late;      /* the kernel's queue has not been empty since the last pause */
    struct rate_gate warnings;
};

static bool set_option(int fd, int level, int name, int value)
{
    return setsockopt(fd, level, name, &value, sizeof(value)) == 0;
}

static bool bind_to(int fd, const struct sockaddr *address)
{
    if (!set_option(fd, SOL_SOCKET, SO_REUSEADDR, 1))
        return false;
    if (address->sa_family == AF_INET)
        return bind(fd, address, sizeof(struct sockaddr_in)) == 0;
    return set_option(fd, IPPROTO_IPV6, IPV6_V6ONLY, 0) && bind(fd, address, sizeof(struct sockaddr_in6)) == 0;
}

int acceptor_listen(const struct sockaddr *address, int backlog, int segment_max)
{
    int fd, error;

    assert(address->sa_family == AF_INET || address->sa_family == AF_INET6);
    fd = socket(address->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -errno;
    if (segment_max != 0)
        (void)set_option(fd, IPPROTO_TCP, TCP_MAXSEG, segment_max);
    if (bind_to(fd, address) && listen(fd, backlog) == 0)
        return fd;
    error = errno;
    close(fd);
    return -error;
}

static void pause_ended(uv_timer_t *timer);

/* The socket stays readable after an error, so polling it would use a whole core. */
static void begin_pause(struct acceptor *a, int error)
{
    unsigned missed;

    if (rate_gate(&a->warnings, uv_now(a->poll.loop), LOG_EVERY_MS, &missed))
        log_warning(a->user.log, "%s: new connections have to wait: %s", a->user.name, strerror(error));
    a->late = true;
    uv_poll_stop(&a->poll);
    uv_timer_start(&a->pause, pause_ended, PAUSE_MS, 0);
}

static bool client_has_left(int fd)
{
    return poll(&(struct pollfd){.fd = fd, .events = POLLRDHUP}, 1, 0) == 1;
}

/* Returns 0 or an errno. */
static int accept_one(struct acceptor *a)
{
    int fd = a->waiting_fd;

    a->waiting_fd = -1;
    if (fd < 0)
        fd = accept4(a->fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
    if (fd < 0)
        return errno == EINTR || errno == ECONNABORTED ? 0 : errno;
    /* A shortage can last for hours. A request that its client has given up, such as a restart, must not run then. */
    if (a->late && client_has_left(fd)) {
        close(fd);
        return 0;
    }
    if (a->user.serve(a->user.ctx, fd))
        return 0;
    assert(a->fd >= 0);
    a->waiting_fd = fd;
    return ENOMEM;
}

static void readable(uv_poll_t *handle, int status, int events)
{
    struct acceptor *a = handle->data;
    int error = -status;

    (void)events;
    for (unsigned i = 0; i < ACCEPTS_PER_TURN && error == 0 && a->fd >= 0; i++)
        error = accept_one(a);
    if (error == EAGAIN)
        a->late = false;
    else if (error != 0)
        begin_pause(a, error);
}

static void pause_ended(uv_timer_t *timer)
{
    struct acceptor *a = timer->data;

    uv_poll_start(&a->poll, UV_READABLE, readable);
    readable(&a->poll, 0, UV_READABLE); /* no event announces waiting_fd */
}

int acceptor_open(uv_loop_t *loop, int fd, const struct acceptor_user *user, struct acceptor **ret)
{
    struct acceptor *a = calloc(1, sizeof(*a));
    int rv = a != NULL ? uv_poll_init(loop, &a->poll, fd) : -ENOMEM;

    if (rv != 0) {
        close(fd);
        free(a);
        return rv;
    }
    uv_timer_init(loop, &a->pause);
    a->poll.data = a;
    a->pause.data = a;
    a->open_handles = 2;
    a->user = *user;
    a->fd = fd;
    a->waiting_fd = -1;
    uv_poll_start(&a->poll, UV_READABLE, readable);
    *ret = a;
    return 0;
}

int acceptor_port(const struct acceptor *a)
{
    union {
        struct sockaddr_in6 v6;
        struct sockaddr_in v4;
        struct sockaddr any;
    } address = {0};
    socklen_t len = sizeof(address);

    if (getsockname(a->fd, &address.any, &len) != 0)
        return 0;
    return ntohs(address.any.sa_family == AF_INET6 ? address.v6.sin6_port : address.v4.sin_port);
}

static void handle_closed(uv_handle_t *handle)
{
    struct acceptor *a = handle->data;

    a->open_handles--;
    if (a->open_handles > 0)
        return;
    a->user.closed(a->user.ctx);
    free(a);
}

void acceptor_close(struct acceptor *a)
{
    assert(a->fd >= 0);
    uv_close((uv_handle_t *)&a->poll, handle_closed);
    uv_close((uv_handle_t *)&a->pause, handle_closed);
    close(a->fd);
    a->fd = -1;
    if (a->waiting_fd >= 0)
        close(a->waiting_fd);
}
