#ifndef PGQUORUM_TESTS_FAKE_NET_H
#define PGQUORUM_TESTS_FAKE_NET_H

#include "pgquorum/base/limits.h"
#include "pgquorum/base/ports.h"

/* A network in memory with a virtual clock: every node has a port_net and a port_clock; bytes
 * travel in order per connection and direction, after a latency, or wait while the way is blocked
 * (as in a TCP connection that retransmits). Nothing happens but in fake_step(). */

enum { FAKE_NODES = 30, FAKE_RETRANSMIT_MS = 200 };

struct fake_world;

/* One direction between two nodes. Bytes of one connection keep their order; those of two connections
 * may overtake each other. */
struct fake_link {
    bool blocked;
    uint32_t latency_ms;    /* on top of the world's */
    uint32_t jitter_ms;     /* up to so much more, drawn per message */
    uint32_t loss_permille; /* lost segments come FAKE_RETRANSMIT_MS later, twice that when lost again */
    bool (*doubles)(const uint8_t *bytes, size_t len); /* whether what is sent arrives twice; NULL: nothing does */
};

struct fake_node {
    struct fake_world *world;
    unsigned index;
    char address[ADDR_LEN];
    bool listening;
    char cert_name[NAME_LEN]; /* what the others see, "" none */
    unsigned secret;          /* the TLS handshake fails between nodes with different ones */
    struct port_clock clock;
    struct port_net net;
    void (*accept_cb)(void *ctx, struct net_conn *conn, const char *cert_name);
    void *accept_ctx;
    enum secret_refusal refusal;
    uint32_t handshake_ms;
    bool frozen; /* SIGSTOP: the kernel goes on, no callback runs */
    bool down;   /* no power: nothing is answered, nobody is told */
    bool called; /* a callback ran since the user of this flag cleared it */
    unsigned dials;    /* calls of connect */
    unsigned accepted; /* connections that reached the acceptor */
};

struct fake_world {
    uint64_t now_ms;
    uint64_t seed;
    uint64_t latency_ms;
    uint64_t resume_ms; /* after a block ends the old bytes take so much longer (retransmission) */
    size_t window;      /* bytes on the way per direction; what exceeds it counts as queued */
    size_t piece_max;   /* bytes per `received`, cut at random; 0: as they were sent */
    struct fake_link links[FAKE_NODES][FAKE_NODES]; /* from, to */
    struct fake_node nodes[FAKE_NODES];
    struct net_conn *conns;
    unsigned conns_ended;      /* about so many of them can be freed */
    struct fake_event *events; /* a heap by (due_ms, order) */
    size_t events_nr, events_room;
    struct fake_event *held; /* for frozen nodes */
    size_t held_nr, held_room;
    uint64_t order;  /* events of one instant happen in the order in which they were scheduled */
    uint64_t digest; /* of everything sent: who, whom, when, what */
};

void fake_world_init(struct fake_world *w, uint64_t seed);
void fake_world_close(struct fake_world *w);
struct fake_node *fake_node_init(struct fake_world *w, unsigned index, const char *address);
void fake_block(struct fake_world *w, unsigned from, unsigned to, bool blocked);
/* Time of the next thing that happens, UINT64_MAX none; and let everything due at now_ms happen. */
uint64_t fake_due_ms(const struct fake_world *w);
void fake_step(struct fake_world *w);
uint64_t fake_random(struct fake_world *w, uint64_t below);
/* Open connections between two nodes, in either direction. */
unsigned fake_conns(const struct fake_world *w, unsigned a, unsigned b);
/* Bytes as if the one node had sent them on its connection with the other; false: there is none. */
bool fake_send(struct fake_world *w, unsigned from, unsigned to, const void *bytes, size_t len);
/* Crash: every connection of the node vanishes without callbacks to it; the others see it end, unless the
 * node is down: they see it only when they send after it is up again. */
void fake_crash(struct fake_world *w, unsigned index);
void fake_freeze(struct fake_world *w, unsigned index, bool frozen);
/* All connections between the two are reset; both sides are told. */
void fake_reset(struct fake_world *w, unsigned a, unsigned b);

#endif
