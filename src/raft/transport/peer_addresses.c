#include "peer_private.h"

#include "pgquorum/base/address.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/raft/peer.h"

#include <stdio.h>
#include <string.h>

/* A member's name may resolve late, or to its former address. So members that go by names pass on the IP addresses at
 * which they reach each other, after the first byte of a ping. An entry is a u64 ID and a text.
 *
 * The sender's own entry is its end of this connection. If the receiver sees the same address, nothing translates
 * between the two, and the address is the sender's: peer_info.ip. Only those are passed on. A passed address is merely
 * dialled, in turn with the name: whoever answers there proves its identity as on any other connection. */

enum { PASSED_KEPT_MS = 60000 };

static bool goes_by_name(const char *address)
{
    char host[ADDR_LEN];

    return address_split(address, host, &(unsigned){0}) == 0 && !is_ip(host);
}

/* False for loopback, which is another host for everyone. */
static bool ip_of(const char *address, char ret[ADDR_LEN])
{
    return address_split(address, ret, &(unsigned){0}) == 0 && is_ip(ret) && strncmp(ret, "127.", 4) != 0 &&
           strcmp(ret, "::1") != 0;
}

void peer_pass_addresses(struct peers *p, struct peer *to)
{
    char local[ADDR_LEN], ip[ADDR_LEN];
    buf_auto out = {.max = FRAGMENT_MAX};

    if (to->current == NULL)
        return;
    p->net->local(p->net->ctx, to->current->conn, local);
    if (local[0] == 0)
        return;
    buf_u8(&out, to->current->told_deaf);
    if (goes_by_name(p->own.address) && ip_of(local, ip)) {
        buf_u64(&out, p->own.id);
        buf_str(&out, ip);
    }
    for (const struct peer_info *info = p->infos; info < p->infos + p->n; info++) {
        if (info->connected && info->ip[0] != 0) {
            buf_u64(&out, info->id);
            buf_str(&out, info->ip);
        }
    }
    if (out.len > 1 && !out.failed)
        (void)peers_send(p, peers_info(p, to)->id, FRAME_PING, CLASS_URGENT, out.bytes, out.len);
}

static bool link_ends_at(const struct link *l, const char *ip)
{
    const struct port_net *net = l->peers->net;
    char seen[ADDR_LEN];

    return ip_of(net->remote(net->ctx, l->conn), seen) && strcmp(seen, ip) == 0;
}

void link_forget_other_ip(struct link *l)
{
    char *ip = peers_info(l->peers, l->peer)->ip;

    if (ip[0] != 0 && !link_ends_at(l, ip))
        ip[0] = 0;
}

static void take_own(struct link *l, const char ip[PEER_IP_LEN])
{
    struct peers *p = l->peers;

    if (l->ip_known || !link_ends_at(l, ip))
        return;
    l->ip_known = true;
    memcpy(peers_info(p, l->peer)->ip, ip, PEER_IP_LEN);
    for (unsigned i = 0; i < p->n; i++) {
        if (p->peers[i] != l->peer)
            peer_pass_addresses(p, p->peers[i]);
    }
    peers_changed(p);
}

void link_take_addresses(struct link *l, const uint8_t *bytes, size_t len)
{
    struct peers *p = l->peers;
    char ip[PEER_IP_LEN] = "";
    struct reader r;

    reader_init(&r, bytes, len);
    while (r.left > 0 && l->state == LINK_UP) {
        struct peer *peer = peers_find_peer(p, reader_u64(&r));

        reader_str(&r, ip, sizeof(ip));
        if (r.failed || !is_ip(ip))
            return;
        if (peer == l->peer) {
            take_own(l, ip);
        } else if (peer != NULL && l->peer->listed && goes_by_name(peers_info(p, peer)->address)) {
            peer->passed_untried = peer->passed_untried || strcmp(peer->passed, ip) != 0;
            peer->passed_ms = peers_now_ms(p);
            memcpy(peer->passed, ip, sizeof(ip));
        }
    }
}

bool peer_dials_passed(struct peers *p, struct peer *peer, char ret[ADDR_LEN])
{
    unsigned port;
    bool usable = peer->current == NULL && peer->passed[0] != 0 && peers_now_ms(p) < peer->passed_ms + PASSED_KEPT_MS &&
                  address_split(peers_info(p, peer)->address, ret, &port) == 0;

    peer->dialled_passed = usable && (peer->passed_untried || !peer->dialled_passed);
    peer->passed_untried = peer->passed_untried && peer->current != NULL;
    if (peer->dialled_passed)
        snprintf(ret, ADDR_LEN, strchr(peer->passed, ':') != NULL ? "[%s]:%u" : "%s:%u", peer->passed, port);
    return peer->dialled_passed;
}
