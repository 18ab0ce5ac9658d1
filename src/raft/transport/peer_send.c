#include "peer_private.h"

#include "pgquorum/base/err.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

void peer_clear_queues(struct peer *peer)
{
    for (unsigned i = 0; i < CLASS_NR; i++)
        frame_queue_clear(&peer->queues[i]);
    peer->renew_unsent = false;
    peer->more = false;
}

size_t link_queued(const struct link *l)
{
    const struct port_net *net = l->peers->net;

    return net->queued(net->ctx, l->conn);
}

/* False: the port takes no more now. */
static bool send_bytes(struct peer *peer, const uint8_t *bytes, size_t len)
{
    struct link *l = peer->current;
    const struct port_net *net = l->peers->net;

    if (net->send(net->ctx, l->conn, bytes, len) != 0)
        return false;
    peer->sent_ms = peers_now_ms(l->peers);
    return true;
}

/* True: a fragment left, and there may be more. */
static bool send_fragment(struct peer *peer, enum frame_class cls)
{
    uint8_t bytes[FRAGMENT_SIZE];
    size_t len;

    if (peer->queues[cls].first == NULL)
        return false;
    len = frame_queue_fragment(&peer->queues[cls], cls, bytes);
    if (!send_bytes(peer, bytes, len))
        return false;
    frame_queue_advance(&peer->queues[cls]);
    return true;
}

static void send_renew(struct peer *peer)
{
    uint8_t bytes[FRAGMENT_SIZE];
    size_t len;

    if (!peer->renew_unsent || link_queued(peer->current) > 0)
        return;
    len = frame_whole(FRAME_RENEW, CLASS_URGENT, peer->renew, peer->renew_len, bytes);
    if (send_bytes(peer, bytes, len))
        peer->renew_unsent = false;
}

void peer_pump(struct peer *peer)
{
    const struct link *l = peer->current;
    unsigned burst = BULK_BURST;

    peer->more = false;
    if (l == NULL)
        return;
    send_renew(peer);
    while (link_queued(l) < PORT_QUEUE_MAX && send_fragment(peer, CLASS_URGENT))
        ;
    if (peer->queues[CLASS_URGENT].first != NULL)
        return;
    while (link_queued(l) < PORT_QUEUE_MAX && send_fragment(peer, CLASS_NORMAL))
        ;
    if (peer->queues[CLASS_NORMAL].first != NULL)
        return;
    while (link_queued(l) == 0 && burst > 0 && send_fragment(peer, CLASS_BULK))
        burst--;
    peer->more = burst == 0 && peer->queues[CLASS_BULK].first != NULL && link_queued(l) == 0;
}

/* Silence of one direction only: the acceptor, who cannot dial, says in its pings that it hears
 * nothing (one byte, 1), and the dialler treats that as silence. */
static bool is_deaf(const struct peers *p, const struct link *l)
{
    return l->inbound && peers_now_ms(p) >= l->heard_ms + SILENT_DIAL_MS &&
           peers_now_ms(p) >= p->grace_ms;
}

uint64_t peer_ping_due_ms(const struct peers *p, const struct peer *peer)
{
    const struct link *l = peer->current;
    uint64_t deaf_ms = l->heard_ms + SILENT_DIAL_MS;

    if (!l->inbound)
        return peer->sent_ms + PING_MS;
    if (l->told_deaf && !is_deaf(p, l))
        return 0; /* take it back */
    if (deaf_ms < p->grace_ms)
        deaf_ms = p->grace_ms;
    if (deaf_ms < l->ping_ms + PING_MS)
        deaf_ms = l->ping_ms + PING_MS; /* while deaf, whatever else is sent */
    return MIN(peer->sent_ms + PING_MS, deaf_ms);
}

void peer_ping(struct peers *p, struct peer *peer)
{
    struct link *l = peer->current;
    uint8_t whole[FRAGMENT_SIZE], deaf = is_deaf(p, l);
    size_t len;

    l->ping_ms = peers_now_ms(p);
    peer->sent_ms = l->ping_ms; /* also when it cannot leave: the next one is due later */
    if (deaf == 0 && !l->told_deaf && link_queued(l) > 0)
        return;
    l->told_deaf = deaf != 0;
    len = frame_whole(FRAME_PING, CLASS_URGENT, &deaf, sizeof deaf, whole);
    send_bytes(peer, whole, len);
}

static int keep_renew(struct peer *peer, const void *bytes, size_t len, uint64_t now)
{
    uint8_t *copy = realloc(peer->renew, len > 0 ? len : 1);

    if (copy == NULL)
        return ERR_NOMEM;
    if (len > 0)
        memcpy(copy, bytes, len);
    peer->renew = copy;
    peer->renew_len = len;
    peer->renew_ms = now;
    peer->renew_unsent = true;
    return 0;
}

int peers_send(struct peers *p, uint64_t to, enum frame_kind kind, enum frame_class cls,
               const void *bytes, size_t len)
{
    struct peer *peer = peers_find_peer(p, to);
    int rv;

    assert(kind > 0 && kind < FRAME_KINDS);
    assert(cls < CLASS_NR);
    if (peer == NULL || peer->current == NULL)
        return ERR_CONN;
    if (len > FRAME_LEN_MAX)
        return ERR_TOOBIG;
    peers_enter(p);
    if (kind == FRAME_RENEW && len <= FRAGMENT_MAX)
        rv = keep_renew(peer, bytes, len, peers_now_ms(p));
    else
        rv = frame_queue_push(&peer->queues[cls], kind, bytes, len,
                              cls == CLASS_URGENT ? URGENT_QUEUE_MAX : QUEUE_MAX);
    if (rv == 0)
        peer_pump(peer);
    peers_leave(p);
    return rv;
}
