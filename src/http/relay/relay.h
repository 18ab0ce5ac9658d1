/* Carries a request to another member over the authenticated peer channel. A request from the API's Unix socket may do
 * everything there. One from the network keeps its address and password, and the member checks both by its own rules.
 *
 * The sender (relay_send.c) transmits the request once, so it takes effect at most once. The channel drops queued
 * frames when a connection is replaced, and a restart can take minutes. The sender therefore probes every second, and
 * the receiver (relay_serve.c) keeps its answer until the sender confirms it or stops probing. */
#ifndef PGQUORUM_HTTP_RELAY_H
#define PGQUORUM_HTTP_RELAY_H

#include "http/internal.h"

/* A message is its type (u8), the request's random ID (u64) and a payload. On the wire: never renumber. */
enum relay_type {
    RELAY_REQUEST = 1, /* payload: the caller's user name (buf_str), then an HTTP request */
    RELAY_PROBE = 2,
    RELAY_RUNNING = 3,
    RELAY_ANSWER = 4,  /* payload: an HTTP response */
    RELAY_UNKNOWN = 5, /* the request was lost or not accepted, or the receiver has restarted */
    RELAY_DONE = 6,    /* the answer has arrived */
    RELAY_CLIENT = 7,  /* as RELAY_REQUEST, with a network client's address for the user name */
};

enum {
    RELAY_PROBE_MS = 1000,
    RELAY_SILENCE_MS = 8000, /* then the sender reports an unknown outcome */
    RELAY_KEEP_MS = 30000,   /* after the last probe the receiver forgets the request */
    RELAY_PAYLOAD_MAX = 1 << 20,
};

struct relay_message {
    uint64_t peer; /* node ID of the other end */
    enum relay_type type;
    uint64_t id;
    const void *payload;
    size_t len;
};

/* ---- relay.c ---- */

/* Call with each configuration. Without authentication any local user can pose as a peer, and such a connection
 * outlives a reload that sets a secret. So the relay stays off from then on. */
void relay_configure(struct http *h);
/* Returns ERR_AUTH if the relay is off, or the errors of http_config.relay. */
int relay_transmit(struct http *h, const struct relay_message *message);

/* ---- relay_send.c ---- */

/* Returns false if the request is for this node. Otherwise it is answered, now or later. */
bool relay_forward(struct http_request *r);
/* Has `member` answer the request as one for `path`. */
void relay_send(struct http_request *r, const struct state_member *member, const char *path);
void relay_take_reply(struct http *h, const struct relay_message *message);

/* ---- relay_serve.c ---- */

void relay_take_request(struct http *h, const struct relay_message *message);
/* Forgets requests whose sender is gone, or all with UINT64_MAX. Returns the next deadline. */
uint64_t relay_expire(struct http *h, uint64_t now_ms);

#endif
