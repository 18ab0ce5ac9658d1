/* Accepts the connections of a listening socket, without ever holding up the event loop.
 *
 * Do not use uv_listen(). When the process has no descriptor left, libuv before 1.45 retries accept() without returning
 * to the loop, so the lease would run out. Later versions return, but use a whole core. An acceptor pauses instead, and
 * the connections wait in the kernel's queue. */
#ifndef PGQUORUM_ACCEPTOR_H
#define PGQUORUM_ACCEPTOR_H

#include "pgquorum/base/log.h"

#include <stdbool.h>
#include <sys/socket.h>
#include <uv.h>

enum { ACCEPTS_PER_TURN = 128 }; /* or a flood of connections would keep the loop from renewing the lease */

struct acceptor;

struct acceptor_user {
    /* Takes over a connected socket. Returns false if there is no memory for it; it is then offered again later. */
    bool (*serve)(void *ctx, int fd);
    void (*closed)(void *ctx);
    void *ctx;
    struct log *log;
    const char *name; /* static text that begins the log's lines */
};

/* Returns a listening, non-blocking TCP socket, or a negative errno. One for `::` serves IPv4 too. `segment_max` limits
 * the TCP segments of its connections in both directions; 0 leaves that to the kernel. */
int acceptor_listen(const struct sockaddr *address, int backlog, int segment_max);
/* Takes over a listening, non-blocking socket, also if it fails. Returns 0 or a negative errno. */
int acceptor_open(uv_loop_t *loop, int fd, const struct acceptor_user *user, struct acceptor **ret);
/* The port of a TCP socket; 0 if it cannot be read. */
int acceptor_port(const struct acceptor *a);
/* Frees the address at once. The user's `closed` is called later, from the loop. */
void acceptor_close(struct acceptor *a);

#endif
