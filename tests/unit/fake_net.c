#include "fake_net.h"

#include "pgquorum/base/err.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct chunk {
    struct chunk *next;
    uint64_t due_ms;
    size_t len; /* 0: the end */
    uint8_t bytes[];
};

struct net_conn {
    struct net_conn *next; /* of all */
    struct fake_world *world;
    struct fake_node *node, *remote;
    struct net_conn *other; /* NULL: not connected (yet, or any more) */
    struct net_user user;
    uint64_t deadline_ms;
    bool has_user, opened, closed, crashed;
    bool full;                  /* something counted as queued: `drained` is owed */
    bool delivering;            /* an EVENT_DELIVER is scheduled */
    bool vanished;              /* the other end lost its power: nothing told us */
    unsigned events_nr;         /* that name this connection */
    struct chunk *first, *last; /* on the way to us */
    size_t on_the_way;
};

enum event_kind { EVENT_SYN, EVENT_OPENED, EVENT_DELIVER, EVENT_FAIL, EVENT_WRONG_SECRET, EVENT_DRAINED };

struct fake_event {
    uint64_t due_ms, order;
    enum event_kind kind;
    struct net_conn *conn;
};

static bool event_before(const struct fake_event *a, const struct fake_event *b)
{
    return a->due_ms != b->due_ms ? a->due_ms < b->due_ms : a->order < b->order;
}

static struct fake_event *events_grow(struct fake_event **events, size_t nr, size_t *room)
{
    if (nr == *room) {
        *room = *room == 0 ? 64 : *room * 2;
        *events = realloc(*events, *room * sizeof **events);
        assert(*events != NULL);
    }
    return *events;
}

static void schedule(struct fake_world *w, uint64_t due_ms, enum event_kind kind,
                     struct net_conn *conn)
{
    struct fake_event e = {.due_ms = due_ms, .order = w->order++, .kind = kind, .conn = conn};
    struct fake_event *heap = events_grow(&w->events, w->events_nr, &w->events_room);
    size_t at = w->events_nr++;

    conn->events_nr++;
    while (at > 0 && event_before(&e, &heap[(at - 1) / 2])) {
        heap[at] = heap[(at - 1) / 2];
        at = (at - 1) / 2;
    }
    heap[at] = e;
}

static struct fake_event events_pop(struct fake_world *w)
{
    struct fake_event *heap = w->events, first = heap[0], last = heap[--w->events_nr];
    size_t at = 0, child;

    while ((child = 2 * at + 1) < w->events_nr) {
        if (child + 1 < w->events_nr && event_before(&heap[child + 1], &heap[child]))
            child++;
        if (!event_before(&heap[child], &last))
            break;
        heap[at] = heap[child];
        at = child;
    }
    heap[at] = last;
    return first;
}

uint64_t fake_random(struct fake_world *w, uint64_t below)
{
    w->seed = w->seed * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
    return below == 0 ? 0 : (w->seed >> 33) % below;
}

static uint64_t clock_now_ms(void *ctx)
{
    const struct fake_node *node = ctx;

    return node->world->now_ms;
}

static uint64_t clock_wall_us(void *ctx)
{
    return clock_now_ms(ctx) * 1000;
}

static void clock_random(void *ctx, void *bytes, size_t len)
{
    struct fake_node *node = ctx;

    for (size_t i = 0; i < len; i++)
        ((uint8_t *)bytes)[i] = (uint8_t)fake_random(node->world, 256);
}

static struct net_conn *conn_new(struct fake_node *node, struct fake_node *remote)
{
    struct net_conn *c = calloc(1, sizeof *c);

    assert(c != NULL);
    c->world = node->world;
    c->node = node;
    c->remote = remote;
    c->next = node->world->conns;
    node->world->conns = c;
    return c;
}

/* When a message that leaves now arrives. */
static uint64_t arrival_ms(struct fake_world *w, const struct fake_node *from, const struct fake_node *to)
{
    const struct fake_link *link = &w->links[from->index][to->index];
    uint64_t due_ms = w->now_ms + w->latency_ms + link->latency_ms;

    if (link->jitter_ms > 0)
        due_ms += fake_random(w, link->jitter_ms + 1);
    for (uint64_t again = FAKE_RETRANSMIT_MS; link->loss_permille > 0; again *= 2) {
        if (fake_random(w, 1000) >= link->loss_permille || again > 8 * FAKE_RETRANSMIT_MS)
            break;
        due_ms += again;
    }
    return due_ms;
}

static void net_local(void *ctx, struct net_conn *conn, char *ret)
{
    (void)ctx;
    (void)conn;
    ret[0] = 0;
}

static int net_connect(void *ctx, const char *address, uint64_t timeout_ms,
                       const struct net_user *user, struct net_conn **ret_conn)
{
    struct fake_node *node = ctx, *remote = NULL;
    struct fake_world *w = node->world;
    struct net_conn *c;

    node->dials++;
    for (unsigned i = 0; i < FAKE_NODES; i++) {
        if (w->nodes[i].world != NULL && strcmp(w->nodes[i].address, address) == 0)
            remote = &w->nodes[i];
    }
    if (remote == NULL)
        return ERR_INVALID;
    c = conn_new(node, remote);
    c->user = *user;
    c->has_user = true;
    c->deadline_ms = w->now_ms + (timeout_ms == 0 ? node->handshake_ms : timeout_ms);
    schedule(w, arrival_ms(w, node, remote), EVENT_SYN, c);
    *ret_conn = c;
    return 0;
}

static const enum net_end refusal_ends[] = {
    [REFUSAL_PLAIN] = NET_SECRET_REFUSED,
    [REFUSAL_HAS_MAJORITY] = NET_HAS_MAJORITY,
    [REFUSAL_NO_CLUSTER] = NET_NO_CLUSTER,
};

static void net_set_timeouts(void *ctx, struct net_timeouts timeouts)
{
    struct fake_node *node = ctx;

    node->handshake_ms = timeouts.handshake_ms;
}

static void net_set_refusal(void *ctx, enum secret_refusal refusal)
{
    struct fake_node *node = ctx;

    node->refusal = refusal;
}

static void net_on_accept(void *ctx,
                          void (*cb)(void *cb_ctx, struct net_conn *conn, const char *cert_name),
                          void *cb_ctx)
{
    struct fake_node *node = ctx;

    node->accept_cb = cb;
    node->accept_ctx = cb_ctx;
}

static void net_set_user(void *ctx, struct net_conn *c, const struct net_user *user)
{
    (void)ctx;
    assert(!c->closed);
    c->user = *user;
    c->has_user = true;
}

static size_t net_queued(void *ctx, struct net_conn *c)
{
    (void)ctx;
    assert(!c->closed);
    if (c->other == NULL || c->other->on_the_way <= c->world->window)
        return 0;
    return c->other->on_the_way - c->world->window;
}

static void deliver_at(struct net_conn *c, uint64_t due_ms)
{
    if (c->delivering)
        return; /* the earlier chunks go first */
    c->delivering = true;
    schedule(c->world, due_ms, EVENT_DELIVER, c);
}

static void digest_sent(struct fake_world *w, const struct net_conn *to, const uint8_t *bytes, size_t len)
{
    uint64_t h = w->digest ^ (w->now_ms << 8) ^ (uint64_t)(to->remote->index << 4 | to->node->index), word;
    size_t at = 0;

    for (; at + sizeof word <= len; at += sizeof word) {
        memcpy(&word, bytes + at, sizeof word);
        h = (h << 7 | h >> 57) + word;
    }
    for (; at < len; at++)
        h = (h << 7 | h >> 57) + bytes[at];
    w->digest = (h ^ len) * UINT64_C(0x9e3779b97f4a7c15);
}

static void push(struct net_conn *to, const void *bytes, size_t len, uint64_t due_ms)
{
    struct chunk *chunk = malloc(sizeof *chunk + len);

    assert(chunk != NULL);
    if (to->last != NULL && due_ms < to->last->due_ms)
        due_ms = to->last->due_ms; /* one connection keeps the order */
    digest_sent(to->world, to, bytes, len);
    chunk->next = NULL;
    chunk->due_ms = due_ms;
    chunk->len = len;
    if (len > 0)
        memcpy(chunk->bytes, bytes, len);
    if (to->first == NULL)
        to->first = chunk;
    else
        to->last->next = chunk;
    to->last = chunk;
    to->on_the_way += len;
    deliver_at(to, due_ms);
}

static int net_send(void *ctx, struct net_conn *c, const void *bytes, size_t len)
{
    const struct fake_link *link = &c->world->links[c->node->index][c->remote->index];

    assert(!c->closed);
    assert(c->opened);
    assert(len > 0);
    if (net_queued(ctx, c) + len > 16 << 20)
        return ERR_BUSY;
    if (c->vanished && !c->remote->down) { /* a rebooted host knows nothing of it: reset */
        c->vanished = false;
        schedule(c->world, arrival_ms(c->world, c->remote, c->node), EVENT_FAIL, c);
    }
    if (c->other == NULL || c->other->closed) /* lost, the end is on its way to us */
        return 0;
    push(c->other, bytes, len, arrival_ms(c->world, c->node, c->remote));
    if (link->doubles != NULL && link->doubles(bytes, len))
        push(c->other, bytes, len, arrival_ms(c->world, c->node, c->remote));
    c->full = net_queued(ctx, c) > 0;
    return 0;
}

static const char *net_remote(void *ctx, struct net_conn *c)
{
    (void)ctx;
    return c->remote->address;
}

static void conn_end(struct net_conn *c)
{
    c->closed = true;
    c->world->conns_ended++;
    if (c->other == NULL || c->other->closed)
        return;
    if (c->node->down)
        c->other->vanished = true;
    else
        push(c->other, NULL, 0, arrival_ms(c->world, c->node, c->remote));
}

static void net_close(void *ctx, struct net_conn *c)
{
    (void)ctx;
    assert(!c->closed || c->crashed);
    c->crashed = false;
    if (!c->closed)
        conn_end(c);
}

void fake_world_init(struct fake_world *w, uint64_t seed)
{
    *w = (struct fake_world){.now_ms = 1000000, .seed = seed, .latency_ms = 1, .window = SIZE_MAX};
}

static void conn_free(struct net_conn *c)
{
    while (c->first != NULL) {
        struct chunk *chunk = c->first;

        c->first = chunk->next;
        free(chunk);
    }
    free(c);
}

void fake_world_close(struct fake_world *w)
{
    free(w->events);
    free(w->held);
    while (w->conns != NULL) {
        struct net_conn *c = w->conns;

        w->conns = c->next;
        conn_free(c);
    }
}

/* A crashed connection is still known to its user until that one closes it. */
static bool conn_over(const struct net_conn *c)
{
    return c->closed && !c->crashed && c->events_nr == 0;
}

static void reap(struct fake_world *w)
{
    struct net_conn **at = &w->conns;

    w->conns_ended = 0;
    while (*at != NULL) {
        struct net_conn *c = *at;

        if (!conn_over(c)) {
            at = &c->next;
            continue;
        }
        *at = c->next;
        if (c->other != NULL)
            c->other->other = NULL;
        conn_free(c);
    }
}

struct fake_node *fake_node_init(struct fake_world *w, unsigned index, const char *address)
{
    struct fake_node *node = &w->nodes[index];

    assert(index < FAKE_NODES);
    *node = (struct fake_node){.world = w, .index = index, .listening = true};
    snprintf(node->address, sizeof node->address, "%s", address);
    node->clock = (struct port_clock){
        .ctx = node, .now_ms = clock_now_ms, .wall_us = clock_wall_us, .random = clock_random};
    node->handshake_ms = 2000;
    node->net = (struct port_net){.ctx = node,
                                  .connect = net_connect,
                                  .on_accept = net_on_accept,
                                  .set_timeouts = net_set_timeouts,
                                  .set_refusal = net_set_refusal,
                                  .set_user = net_set_user,
                                  .send = net_send,
                                  .queued = net_queued,
                                  .remote = net_remote,
                                  .close = net_close,
                                  .local = net_local};
    return node;
}

static bool way_blocked(const struct net_conn *to)
{
    return to->world->links[to->remote->index][to->node->index].blocked;
}

void fake_block(struct fake_world *w, unsigned from, unsigned to, bool blocked)
{
    bool was = w->links[from][to].blocked;

    w->links[from][to].blocked = blocked;
    if (!was || blocked)
        return;
    for (struct net_conn *c = w->conns; c != NULL; c = c->next) {
        if (c->remote->index == from && c->node->index == to && c->first != NULL) {
            for (struct chunk *chunk = c->first; chunk != NULL; chunk = chunk->next) {
                if (chunk->due_ms < w->now_ms + w->resume_ms)
                    chunk->due_ms = w->now_ms + w->resume_ms;
            }
            deliver_at(c, w->now_ms + w->resume_ms);
        }
    }
}

uint64_t fake_due_ms(const struct fake_world *w)
{
    return w->events_nr == 0 ? UINT64_MAX : w->events[0].due_ms;
}

static void fail(struct net_conn *c, enum net_end end, const char *reason)
{
    if (c->closed)
        return;
    conn_end(c);
    c->node->called = true;
    if (c->has_user)
        c->user.closed(c->user.ctx, c, end, reason);
}

static void syn(struct net_conn *c)
{
    struct fake_world *w = c->world;
    struct net_conn *server;

    if (c->closed)
        return;
    if (w->now_ms >= c->deadline_ms) {
        fail(c, NET_LOST, "no answer in time");
        return;
    }
    if (w->links[c->node->index][c->remote->index].blocked ||
        w->links[c->remote->index][c->node->index].blocked || c->remote->down || c->remote->frozen) {
        uint64_t again = w->now_ms + 1000; /* the kernel repeats it after a second */

        schedule(w, again < c->deadline_ms ? again : c->deadline_ms, EVENT_SYN, c);
        return;
    }
    if (!c->remote->listening || c->remote->accept_cb == NULL) {
        schedule(w, arrival_ms(w, c->remote, c->node), EVENT_FAIL, c);
        return;
    }
    if (c->remote->secret != c->node->secret) {
        schedule(w, arrival_ms(w, c->remote, c->node), EVENT_WRONG_SECRET, c);
        return;
    }
    server = conn_new(c->remote, c->node);
    server->other = c;
    server->opened = true;
    c->other = server;
    c->remote->accepted++;
    c->remote->called = true;
    schedule(w, w->now_ms + w->latency_ms + w->links[c->remote->index][c->node->index].latency_ms,
             EVENT_OPENED, c); /* before anything that the server sends */
    c->remote->accept_cb(c->remote->accept_ctx, server, c->node->cert_name);
    assert(server->closed || server->has_user);
}

/* Hand over the first chunk that is due, in pieces; more of them in further events of this instant.
 */
static void deliver(struct net_conn *c)
{
    struct fake_world *w = c->world;
    struct chunk *chunk = c->first;
    size_t at = 0;

    if (chunk == NULL || c->closed || way_blocked(c) || !c->opened)
        return;
    if (chunk->due_ms > w->now_ms) {
        deliver_at(c, chunk->due_ms);
        return;
    }
    c->node->called = true;
    c->first = chunk->next;
    if (c->first == NULL)
        c->last = NULL;
    c->on_the_way -= chunk->len;
    if (chunk->len == 0) {
        fail(c, NET_CLOSED, "the other end closed the connection");
    } else if (c->other != NULL && !c->other->closed && c->other->full &&
               c->on_the_way <= w->window) {
        c->other->full = false;
        schedule(w, w->now_ms, EVENT_DRAINED, c->other);
    }
    while (at < chunk->len && !c->closed) {
        size_t len = chunk->len - at;

        if (w->piece_max > 0 && len > w->piece_max)
            len = 1 + fake_random(w, w->piece_max);
        c->user.received(c->user.ctx, c, chunk->bytes + at, len);
        at += len;
    }
    free(chunk);
    if (c->first != NULL)
        deliver_at(c, c->first->due_ms > w->now_ms ? c->first->due_ms : w->now_ms);
}

static void happen(struct fake_world *w, const struct fake_event *e)
{
    struct net_conn *c = e->conn;

    if (c->node->frozen && e->kind != EVENT_SYN) {
        events_grow(&w->held, w->held_nr, &w->held_room)[w->held_nr] = *e;
        w->held_nr++;
        return;
    }
    c->events_nr--;
    switch (e->kind) {
    case EVENT_SYN:
        syn(c);
        break;
    case EVENT_OPENED:
        if (c->closed)
            break;
        c->opened = true;
        c->node->called = true;
        c->user.opened(c->user.ctx, c, c->remote->cert_name);
        deliver(c);
        break;
    case EVENT_DELIVER:
        c->delivering = false;
        deliver(c);
        break;
    case EVENT_FAIL:
        fail(c, c->opened ? NET_CLOSED : NET_LOST, c->opened ? "connection reset" : "connection refused");
        break;
    case EVENT_WRONG_SECRET:
        fail(c, refusal_ends[c->remote->refusal], "the secret differs");
        break;
    case EVENT_DRAINED:
        if (!c->closed && net_queued(NULL, c) == 0) {
            c->node->called = true;
            c->user.drained(c->user.ctx, c);
        }
        break;
    }
}

void fake_step(struct fake_world *w)
{
    if (w->conns_ended >= 32)
        reap(w);
    while (w->events_nr > 0 && w->events[0].due_ms <= w->now_ms) {
        struct fake_event e = events_pop(w);

        happen(w, &e);
    }
}

unsigned fake_conns(const struct fake_world *w, unsigned a, unsigned b)
{
    unsigned n = 0;

    for (const struct net_conn *c = w->conns; c != NULL; c = c->next)
        n += !c->closed && c->opened && c->other != NULL && !c->other->closed &&
             ((c->node->index == a && c->remote->index == b));
    return n;
}

void fake_crash(struct fake_world *w, unsigned index)
{
    for (struct net_conn *c = w->conns; c != NULL; c = c->next) {
        if (c->node->index == index && !c->closed) {
            c->crashed = true;
            conn_end(c);
        }
    }
}

void fake_freeze(struct fake_world *w, unsigned index, bool frozen)
{
    size_t kept = 0;

    w->nodes[index].frozen = frozen;
    if (frozen)
        return;
    for (size_t i = 0; i < w->held_nr; i++) {
        struct fake_event e = w->held[i];

        if (e.conn->node->index != index) {
            w->held[kept++] = e;
            continue;
        }
        e.conn->events_nr--;
        schedule(w, w->now_ms, e.kind, e.conn);
    }
    w->held_nr = kept;
}

void fake_reset(struct fake_world *w, unsigned a, unsigned b)
{
    for (struct net_conn *c = w->conns; c != NULL; c = c->next) {
        if (c->closed || !c->opened)
            continue;
        if ((c->node->index == a && c->remote->index == b) || (c->node->index == b && c->remote->index == a))
            schedule(w, w->now_ms, EVENT_FAIL, c);
    }
}

bool fake_send(struct fake_world *w, unsigned from, unsigned to, const void *bytes, size_t len)
{
    for (struct net_conn *c = w->conns; c != NULL; c = c->next) {
        if (c->node->index == from && c->remote->index == to && c->opened && !c->closed && c->other != NULL &&
            !c->other->closed)
            return c->node->net.send(c->node->net.ctx, c, bytes, len) == 0;
    }
    return false;
}
