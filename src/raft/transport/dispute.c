/* After a refused handshake, decides which of the two nodes is stale (dispute.h), and which of two primaries must stop.
 * Both nodes have the same two hellos and verdicts, so they reach the same result. */

#include "hello.h"

#include <assert.h>

/* The node's Raft directory is an earlier one than the other node's log has recorded for it. */
static bool is_outdated(const struct handshake_side *node)
{
    return node->judged == HELLO_REFUSED_PASSED || node->judged == HELLO_REFUSED_INCARNATION;
}

static bool is_left_behind(const struct handshake_side *node)
{
    return is_outdated(node) || node->judged == HELLO_REFUSED_REMOVED || node->judged == HELLO_REFUSED_GENERATION ||
           node->judged == HELLO_REFUSED_RECALLED;
}

/* Whether `node` is provably the stale one. Logs diverge only where voters have forgotten what they committed. If the
 * votes have moved in one log, the former voters agreed to that, and the other log is what they wrote after forgetting
 * it (S104). */
static bool has_forgotten(const struct handshake_side *node, const struct handshake_side *other)
{
    const struct commit_point *its = &node->hello->claim.committed, *others = &other->hello->claim.committed;

    if (node->hello->generation != other->hello->generation)
        return false;
    if (is_outdated(node) != is_outdated(other))
        return is_outdated(node);
    if (its->voters == others->voters)
        return its->votes && !others->votes;
    /* A stale site can move the votes among its own hosts, but it cannot succeed the other site. */
    if (its->records_index == others->records_index && its->inherited_timeline != others->inherited_timeline)
        return its->inherited_timeline < others->inherited_timeline;
    if (its->away && !its->votes) /* such a move needs no consent of a standby site */
        return false;
    return its->voters_index < others->voters_index;
}

/* Breaks the tie if neither node is provably stale. Any stable order would do; this one prefers the greater generation,
 * as a takeover does. */
static bool loses_tie(const struct hello *node, const struct hello *other)
{
    if (node->generation != other->generation)
        return node->generation < other->generation;
    return node->incarnation < other->incarnation;
}

/* Whether the other side could provide a primary without `node`. Where the voters are the same, the majority that a
 * standby has heard a moment ago may be this very node. */
static bool could_replace(const struct claim *other, const struct claim *node)
{
    return other->majority && (other->primary || other->committed.voters != node->committed.voters);
}

/* Whether a primary on `node` must stop. A stale primary goes on beside members without a majority, because they could
 * not replace it (S105). */
static bool gives_way(const struct handshake_side *node, const struct handshake_side *other)
{
    if (!could_replace(&other->hello->claim, &node->hello->claim) || has_forgotten(other, node))
        return false;
    if (has_forgotten(node, other))
        return true;
    return other->hello->claim.primary && (!node->hello->claim.primary || loses_tie(node->hello, other->hello));
}

/* An emptied host knows nothing of this cluster, also if it has created one of its own and stopped serving. */
static bool is_empty(const struct hello *h)
{
    return h->fresh || (!h->established && !h->claim.primary);
}

static enum standing standing_in_one_history(const struct handshake_side *self, const struct handshake_side *peer)
{
    if (!self->hello->joined || is_empty(peer->hello) || peer->hello->incarnation == self->hello->incarnation)
        return STANDING_NONE;
    if (is_left_behind(peer) && (!is_left_behind(self) || peer->hello->generation < self->hello->generation))
        return STANDING_PEER_STALE;
    if (self->judged == HELLO_REFUSED_PASSED && !is_left_behind(peer))
        return STANDING_SELF_STALE;
    return self->judged == HELLO_OK || self->judged == HELLO_REFUSED_UNSEEN ? STANDING_NONE : STANDING_REFUSED;
}

struct dispute dispute_settle(const struct handshake_side *self, const struct handshake_side *peer, bool diverged)
{
    struct dispute d = {.standing = STANDING_DIVERGED, .diverged = diverged};
    bool recovered_apart = self->judged == HELLO_REFUSED_APART && peer->judged == HELLO_REFUSED_APART;

    if (!diverged && !recovered_apart)
        return (struct dispute){.standing = standing_in_one_history(self, peer)};
    if (has_forgotten(self, peer))
        d.standing = STANDING_SELF_STALE;
    else if (has_forgotten(peer, self))
        d.standing = STANDING_PEER_STALE;
    d.gives_way = gives_way(self, peer);
    assert(!d.gives_way || !gives_way(peer, self));
    return d;
}
