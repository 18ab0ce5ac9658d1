#ifndef PGQUORUM_NET_UV_H
#define PGQUORUM_NET_UV_H

#include "pgquorum/base/log.h"
#include "pgquorum/base/ports.h"
#include "pgquorum/base/tls.h"
#include <uv.h>

/* The real network port: TCP with TLS on a libuv loop. Names are resolved off the loop, addresses
 * given as numbers never wait for the thread pool. The program must ignore SIGPIPE.
 *
 * Strangers: an inbound connection has 2 s (or as set) for its handshake; of those that have not finished it, the
 * oldest gives way when there are more than 64, so that a flood of idle connections does not lock
 * nodes out. Without a TLS context only loopback addresses are bound, accepted and dialled. */

enum {
    NET_HALF_OPEN_MAX = 64,
    NET_INBOUND_MAX = 256,
    NET_HANDSHAKE_MS = 2000,
    NET_QUEUE_MAX = 16 << 20,   /* bytes queued per connection */
    NET_USER_TIMEOUT_MS = 1500, /* unacknowledged data */
};

struct net_uv_config {
    const char *bind_addr;   /* "host:port"; host "*" or "": all addresses; port 0: any (tests) */
    struct tls_context *tls; /* borrowed until net_uv_close ends; NULL: plain, loopback only */
    const struct port_clock *clock;
    struct log *log;
    uint64_t handshake_ms; /* 0: NET_HANDSHAKE_MS */
};

struct net_uv;

/* Bind and listen. Blocking when bind_addr holds a host name: at start. ERR_INVALID, ERR_EXISTS
 * (the port is in use), ERR_AUTH (not loopback and no TLS), ERR_IO, ERR_NOMEM, with words. On
 * failure one more turn of the loop releases what was made. *ret_port is valid until net_uv_close.
 */
int net_uv_new(uv_loop_t *loop, const struct net_uv_config *cfg, struct net_uv **ret,
               struct port_net *ret_port, char *errmsg);
/* Close the listeners and all connections, without callbacks to their users. cb (may be NULL) is
 * called on the loop when all is gone. NULL is accepted (no cb then). */
void net_uv_close(struct net_uv *net, void (*cb)(void *ctx), void *ctx);

/* Small frames that were sent in one turn of the loop leave as one packet, and wake the other end once: that is much
 * of what an idle node costs. To be called before the loop waits, after all that sends (in a uv_prepare_t). */
void net_uv_flush(struct net_uv *net);

/* Listen at another address from now on; connections stay. After an error everything is as before: that host
 * has no such address, the port is taken (also by the old address, when the new one covers it), or it is a name. */
int net_uv_listen(struct net_uv *net, const char *bind_addr, char *errmsg);

/* New connections use this context, borrowed like the first; established ones keep theirs. */
void net_uv_set_tls(struct net_uv *net, struct tls_context *tls);
/* Whether a handshake that began with a former context is still under way. Each ends by its deadline. */
bool net_uv_has_former_handshake(const struct net_uv *net);

/* Inbound connections that a guest's key has authenticated (tls.h) go to `accept`, never to the port's acceptor. Like
 * that one, it must call set_user or close the connection. */
struct net_guests {
    void *ctx;
    tls_guest_find *find;
    void (*accept)(void *ctx, struct net_conn *conn, uint64_t id);
};
void net_uv_allow_guests(struct net_uv *net, const struct net_guests *guests);

/* The host of an agent that keeps calling, and whose secret or certificate is not accepted; "" none. */
const char *net_uv_outdated_caller(const struct net_uv *net);

/* TCP port of the first listener. */
int net_uv_port(const struct net_uv *net);

struct net_uv_counts {
    unsigned half_open, inbound, outbound;
    uint64_t dropped; /* inbound connections that were closed before their handshake ended */
};
struct net_uv_counts net_uv_counts(const struct net_uv *net);

#endif
