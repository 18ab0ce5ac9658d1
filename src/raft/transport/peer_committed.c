/* Disconnects nodes whose Raft logs have different committed entries (S103). Two logs can diverge after the handshake,
 * as when voters that were reverted to a snapshot connect first and then elect a leader. So each node sends its commit
 * point again when that has moved. The node that finds a difference ends the connection, and the next handshake is
 * refused. */

#include "peer_private.h"

#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/raft/peer.h"
#include "pgquorum/raft/recovery.h"
#include "raft/transport/hello.h"

enum { COMPARE_EVERY_MS = 1000 };

static void compare(struct link *l)
{
    struct peers *p = l->peers;

    if (link_is_comparable(l) && p->hooks.differs(p->hooks.ctx, &l->hello.claim.committed))
        link_end(l, NET_LOST, hello_verdict_text(HELLO_REFUSED_DIVERGED));
}

void link_take_committed(struct link *l, const void *bytes, size_t len)
{
    struct claim claim;
    struct reader r;

    reader_init(&r, bytes, len);
    claim_decode(&r, &claim);
    if (r.failed)
        return;
    l->hello.claim = claim;
    compare(l);
}

static void show(struct link *l, const struct claim *claim)
{
    buf_auto out = {.max = HELLO_SIZE};
    uint64_t id = peers_info(l->peers, l->peer)->id;

    claim_encode(claim, &out);
    if (!out.failed && peers_send(l->peers, id, FRAME_COMMITTED, CLASS_NORMAL, out.bytes, out.len) == 0)
        l->shown.claim = *claim;
}

/* A side that has taken over and has a majority says so, because lost hosts which return with an outdated secret must
 * not lead beside it. Without a takeover or a recovery there are no such hosts, and the caller belongs to another
 * cluster. An emptied host has lost the rotated secret, and says that its refusal means nothing. */
void peers_set_refusal(struct peers *p, bool has_majority)
{
    enum secret_refusal refusal = REFUSAL_PLAIN;

    if (p->fresh)
        refusal = REFUSAL_NO_CLUSTER;
    else if (has_majority && recovery_count(p->own.generation) > 0)
        refusal = REFUSAL_HAS_MAJORITY;
    p->net->set_refusal(p->net->ctx, refusal);
}

void peers_compare(struct peers *p)
{
    uint64_t now_ms = peers_now_ms(p);
    struct claim claim = {0};

    if (now_ms < p->compare_ms)
        return;
    p->compare_ms = now_ms + COMPARE_EVERY_MS;
    p->hooks.claim(p->hooks.ctx, &claim);
    peers_set_refusal(p, claim.majority);
    peers_enter(p);
    for (struct link *l = p->links; l != NULL; l = l->next) {
        if (l->state != LINK_UP || l->shown.claim.committed.index == claim.committed.index)
            continue;
        show(l, &claim);
        compare(l); /* this node may have become the one that is ahead */
    }
    peers_leave(p);
}
