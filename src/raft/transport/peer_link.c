#include "peer_private.h"

#include "pgquorum/base/err.h"
#include "pgquorum/base/release.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A link is one connection, a peer is one node. Happy path:
 *
 *   dialler:  DIALING -> HELLO -> VERDICT -> UP
 *             sends its hello; gets theirs and their verdict, sends its verdict
 *   acceptor: HELLO -> VERDICT -> UP
 *             gets a hello, sends its hello and its verdict; gets the verdict
 *
 * The acceptor answers a hello with its own hello and verdict together, so the dialler is UP first
 * and the acceptor never sends a frame on a link that the dialler may still give up. A link that
 * becomes UP replaces the peer's current one: the old one is closed on that side at once, and
 * nothing that it still carries is read (C5). The dialler sends its verdict on the new link before
 * any frame, and the acceptor reads the old one only until that verdict: so in both directions
 * everything from the old link comes before anything from the new one, or not at all.
 *
 * Failure modes: silence (dialler: second connection after 400 ms, one more every 300 ms, at most
 * DIALS_MAX at once, the oldest gives way; both: closed, see peers_follow_ttl), refusal (the verdict is
 * sent, the link closed shortly after), garbage (closed), the other end gone (dialled again at
 * once, then with back-off). */

/* ---- the life of a link ---- */

void link_free(struct link *l)
{
    assert(l->conn == NULL);
    frame_reader_close(&l->reader);
    free(l);
}

void link_drop(struct link *l)
{
    if (l->state == LINK_DEAD)
        return;
    l->state = LINK_DEAD;
    if (l->conn != NULL)
        l->peers->net->close(l->peers->net->ctx, l->conn);
    l->conn = NULL;
}

static const enum text_code end_codes[] = {
    [NET_TLS_REFUSED] = CODE_TLS_REFUSED,
    [NET_SECRET_REFUSED] = CODE_SECRET_REFUSED,
    [NET_HAS_MAJORITY] = CODE_SECRET_REFUSED,
    [NET_NO_CLUSTER] = CODE_SECRET_REFUSED,
};

/* The current link of a peer ended. NULL reason: this node ended it to connect anew as what it is now. */
static void peer_lost(struct peers *p, struct peer *peer, enum net_end end, const char *reason)
{
    struct peer_info *info = peers_info(p, peer);
    uint64_t now = peers_now_ms(p);
    bool remade = reason == NULL, silent;

    assert(peer->current != NULL);
    silent = now - peer->current->heard_ms >= SILENT_DIAL_MS;
    peer->current = NULL;
    peer->lost_ms = now;
    peer->gone = end == NET_CLOSED;
    peer->stalled_ms = silent ? now : 0;
    peer_clear_queues(peer);
    if (now - peer->up_ms >= STABLE_MS)
        peer->backoff_ms = 0;
    info->connected = false;
    snprintf(info->refusal, sizeof info->refusal, "%s", remade ? "reconnecting" : reason);
    info->refusal_code = end_codes[end];
    if (remade || (peer->gone && info->fresh)) /* what a new node does once it is a member */
        log_debug(p->log, "peer %s (%s): reconnecting as a member", info->name,
                  info->address);
    else
        log_info(p->log, "peer %s (%s): connection lost: %s", info->name, info->address, reason);
    peer_forget_guest(p, peer);
    peers_changed(p);
}

/* Anybody could have answered, so this replaces no proof that the peer's side leads. */
static void note_tls_failure(struct peers *p, struct peer_info *info, enum net_end end, const char *reason)
{
    enum standing standing = end == NET_HAS_MAJORITY ? STANDING_SHUT_OUT : STANDING_REFUSED;

    /* A node that belongs to no cluster objects to nothing, whatever its predecessor at that address did (S107). */
    if (end == NET_NO_CLUSTER) {
        if (info->dispute.standing == STANDING_REFUSED || info->dispute.standing == STANDING_SHUT_OUT) {
            info->dispute = (struct dispute){0};
            peers_changed(p);
        }
        return;
    }
    if (info->dispute.standing >= standing)
        return;
    info->dispute = (struct dispute){.standing = standing, .at_ms = peers_now_ms(p)};
    snprintf(info->dispute.text, sizeof info->dispute.text, "cannot connect to %.64s: %s", info->address, reason);
    peers_changed(p);
}

/* After a quick reboot, a peer refuses this node as a copy until the former connection has been silent for LIVE_MS. If
 * that peer is lost before the next call, nothing tells whether it was right. */
static void doubt_early_refusal(struct peers *p, struct peer *peer)
{
    if (!peer->mistook_us)
        return;
    peer->mistook_us = false;
    peers_info(p, peer)->dispute.doubtful = true;
    peers_changed(p);
}

void link_end(struct link *l, enum net_end end, const char *reason)
{
    struct peers *p = l->peers;
    struct peer *peer = l->peer;
    bool unanswered = l->state == LINK_DIALING;
    bool dial_failed = l->state == LINK_DIALING || l->state == LINK_HELLO;

    if (l->state == LINK_DEAD)
        return;
    link_drop(l);
    if (peer == NULL)
        return;
    if (peer->current == l) {
        peer_lost(p, peer, end, reason);
        return;
    }
    /* A refusal says more than a failed call, for as long as it is repeated. */
    if (dial_failed && peer->current == NULL &&
        (peers_info(p, peer)->refused == HELLO_OK || peers_now_ms(p) >= peer->refused_ms + REFUSAL_KEPT_MS)) {
        snprintf(peers_info(p, peer)->refusal, REASON_LEN, "cannot connect: %s", reason);
        peers_info(p, peer)->refusal_code = end_codes[end];
        peers_info(p, peer)->too_old = false;
    }
    if (unanswered && peer->current == NULL)
        doubt_early_refusal(p, peer);
    if (dial_failed && peer->current == NULL && end_codes[end] != CODE_NONE)
        note_tls_failure(p, peers_info(p, peer), end, reason);
    peer_forget_guest(p, peer);
}

static void log_stranger(struct link *l, const char *reason)
{
    struct peers *p = l->peers;
    unsigned missed;

    if (!rate_gate(&p->strangers, peers_now_ms(p), LOG_MS, &missed))
        return;
    log_warning(p->log,
                "peer port: connection with %s closed: %s (%u more since the last such line)",
                l->conn == NULL ? "?" : p->net->remote(p->net->ctx, l->conn), reason, missed);
}

static void link_send(struct link *l, const void *bytes, size_t len)
{
    const struct port_net *net = l->peers->net;

    assert(l->conn != NULL);
    net->send(net->ctx, l->conn, bytes, len); /* what fails here shows as closed or as silence */
}

static void link_make_hello(struct link *l, uint8_t ret[HELLO_SIZE])
{
    const struct peers *p = l->peers;

    l->shown = p->own;
    if (p->hooks.claim != NULL)
        p->hooks.claim(p->hooks.ctx, &l->shown.claim);
    hello_encode(&l->shown, ret);
}

/* ---- judging a hello ---- */

static uint64_t hello_id(const struct hello *h)
{
    return h->id != 0 ? h->id : (PEER_GUEST | h->incarnation);
}

static struct peer *find_by_hello(struct peers *p, const struct hello *h)
{
    struct peer *peer = peers_find_peer(p, hello_id(h));

    for (unsigned i = 0; peer == NULL && i < p->n; i++) {
        if (p->peers[i]->listed && !p->peers[i]->id_given &&
            peers_same_address(p->infos[i].address, h->address))
            peer = p->peers[i];
    }
    return peer;
}

/* Is a node of that name, but with another Raft directory, alive? Of two new nodes that were given
 * one name both would be refused: the one with the lower id stays. */
static bool is_duplicate(const struct peers *p, const struct hello *h)
{
    uint64_t now = peers_now_ms(p);

    if (strcmp(h->name, p->own.name) == 0) {
        if (h->fresh != p->own.fresh)
            return h->fresh;
        return p->own.id != 0 && (h->id == 0 || p->own.id < h->id);
    }
    for (unsigned i = 0; i < p->n; i++) {
        const struct peer_info *info = &p->infos[i];

        if ((info->id & PEER_GUEST) != 0 && h->id != 0)
            continue; /* a member comes back: whoever took its name meanwhile has no place */
        if (info->incarnation != 0 && info->incarnation != h->incarnation &&
            strcmp(info->name, h->name) == 0 && !p->peers[i]->gone &&
            now - info->heard_ms <= LIVE_MS)
            return true;
    }
    return false;
}

/* A node of that very Raft directory is connected and alive: the other one is a copy of the disk. After a
 * crash of its host a node may have to wait for its own former connection to be given up. */
static bool is_copy(const struct peers *p, const struct hello *h)
{
    const struct peer *peer = peers_find_peer(p, hello_id(h));
    const struct hello *known;

    if (peer == NULL || peer->current == NULL)
        return false;
    known = &peer->current->hello;
    return known->incarnation == h->incarnation && known->life != h->life &&
           peers_now_ms(p) - peer->current->heard_ms <= LIVE_MS;
}

static bool is_of_our_cluster(const struct peers *p, const struct hello *h)
{
    return h->joined && p->own.joined && memcmp(h->cluster_id, p->own.cluster_id, sizeof h->cluster_id) == 0;
}

/* As many recoveries, but not the same ones (recovery_generation). */
static bool is_apart(const struct peers *p, const struct hello *h)
{
    return h->generation != p->own.generation && h->generation >> 32 == p->own.generation >> 32;
}

static bool is_recalled(const struct peers *p, const struct hello *h)
{
    return is_of_our_cluster(p, h) && h->generation < p->own.generation && p->hooks.recalls != NULL &&
           p->hooks.recalls(p->hooks.ctx, h->id, h->incarnation);
}

static bool has_other_name(const struct link *l)
{
    return l->cert_name[0] != 0 && strcmp(l->cert_name, l->hello.name) != 0;
}

/* Only the hello counts. A member's record names its former release until it has connected and reported the new one. */
static bool is_too_old(const struct hello *h)
{
    return h->version == HELLO_VERSION && h->format_max < PREVIOUS_COMMAND_FORMAT;
}

bool link_is_comparable(const struct link *l)
{
    const struct hello *h = &l->hello, *own = &l->shown;

    return is_of_our_cluster(l->peers, h) && h->generation == own->generation && h->incarnation != own->incarnation &&
           h->claim.committed.index != 0 && own->claim.committed.index != 0;
}

static enum hello_verdict judge(struct peers *p, const struct link *l)
{
    const struct hello *h = &l->hello;
    enum hello_verdict member = HELLO_OK;

    if (h->version != HELLO_VERSION)
        return HELLO_REFUSED_VERSION;
    if (h->incarnation == p->own.incarnation)
        return HELLO_REFUSED_UNKNOWN; /* ourselves, under another address */
    if (h->joined && p->own.joined && !is_of_our_cluster(p, h))
        return HELLO_REFUSED_CLUSTER;
    if (is_recalled(p, h))
        return HELLO_REFUSED_RECALLED;
    if (is_of_our_cluster(p, h) && is_apart(p, h))
        return HELLO_REFUSED_APART;
    if (is_of_our_cluster(p, h) && h->generation < p->own.generation)
        return HELLO_REFUSED_GENERATION;
    if (is_too_old(h) || h->format_max < p->format)
        return HELLO_REFUSED_VERSION;
    if (h->fresh && p->own.fresh && h->id != 0 && p->own.id != 0 &&
        memcmp(h->list_digest, p->own.list_digest, sizeof h->list_digest) != 0)
        return HELLO_REFUSED_LIST;
    if (has_other_name(l))
        return HELLO_REFUSED_NAME;
    if (p->hooks.judge != NULL)
        member = p->hooks.judge(p->hooks.ctx, h->id, h->name, h->incarnation, h->turn, h->fresh, l->cert_name);
    if (member == HELLO_REFUSED_REMOVED) /* its name may have a new owner, and that is not what it must hear */
        return member;
    if (is_duplicate(p, h))
        return HELLO_REFUSED_DUPLICATE;
    if (is_copy(p, h))
        return HELLO_REFUSED_COPY;
    if (l->peer != NULL && l->peer->id_given && peers_find_peer(p, hello_id(h)) != l->peer)
        return HELLO_REFUSED_UNKNOWN; /* another node answers at this address */
    if (p->hooks.judge != NULL)
        return member;
    return l->peer != NULL || find_by_hello(p, h) != NULL ? HELLO_OK : HELLO_REFUSED_UNKNOWN;
}

/* Note a refusal in the list. Returns true when it is news. */
static bool note_refusal(struct peers *p, struct peer *peer, enum hello_verdict v, enum text_code code,
                         const char *text)
{
    struct peer_info *info = peers_info(p, peer);
    bool news = info->refused != v || strcmp(info->refusal, text) != 0;

    if (news)
        info->too_old = false;
    info->refused = v;
    info->refusal_code = code;
    peer->refused_ms = peers_now_ms(p);
    snprintf(info->refusal, sizeof info->refusal, "%s", text);
    return news;
}

static bool is_refused_as_too_old(const struct link *l)
{
    return l->verdict == HELLO_REFUSED_VERSION && is_too_old(&l->hello);
}

/* Why this node has refused the other end. */
static const char *refusal_cause(const struct link *l)
{
    return is_refused_as_too_old(l) ? "its pgquorum is older than " PREVIOUS_RELEASE : hello_verdict_text(l->verdict);
}

static void note_stranger(struct link *l, enum hello_verdict v)
{
    struct peer_info *stranger = &l->peers->stranger;

    *stranger = (struct peer_info){.refused = v, .heard_ms = peers_now_ms(l->peers)};
    memcpy(stranger->name, l->hello.name, sizeof stranger->name);
    memcpy(stranger->address, l->hello.address, sizeof stranger->address);
    snprintf(stranger->refusal, sizeof stranger->refusal, "%s", refusal_cause(l));
}

const struct peer_info *peers_stranger(const struct peers *p)
{
    return p->stranger.heard_ms != 0 && peers_now_ms(p) < p->stranger.heard_ms + REFUSAL_KEPT_MS ? &p->stranger : NULL;
}

/* The peer that a refusal on this link is noted for. NULL: a stranger, or an impostor beside the real one. */
static struct peer *link_refused_peer(const struct link *l)
{
    struct peer *peer = l->peer != NULL ? l->peer : peers_find_peer(l->peers, l->hello.id);

    return peer != NULL && peer->current == NULL ? peer : NULL;
}

static void link_refuse(struct link *l, enum hello_verdict v)
{
    struct peers *p = l->peers;
    struct peer *peer = link_refused_peer(l);
    bool routine = hello_verdict_routine(v, l->hello.joined);
    const char *advice = is_refused_as_too_old(l) ? ". " RELEASE_WAYS_UP : "";
    char text[REASON_LEN], line[3 * REASON_LEN];

    l->state = LINK_REFUSING;
    l->since_ms = peers_now_ms(p);
    if (l->diverged || (peer != NULL && peers_info(p, peer)->dispute.diverged))
        return; /* link_diverged() reports it, once the other verdict shows which node is stale */
    snprintf(text, sizeof text, "%s%s", routine ? "" : "refused by this node: ", refusal_cause(l));
    if (peer == NULL) {
        if (routine)
            return;
        note_stranger(l, v);
        snprintf(line, sizeof line, "%s is %s%s", l->hello.name[0] != 0 ? l->hello.name : "it", text, advice);
        log_stranger(l, line);
        return;
    }
    if (note_refusal(p, peer, v, routine ? CODE_NONE : CODE_HELLO_REFUSED, text)) {
        peers_info(p, peer)->too_old = is_refused_as_too_old(l);
        log_write(p->log, routine ? LOG_LEVEL_DEBUG : LOG_LEVEL_WARNING, "peer %s (%s) %s%s", l->hello.name,
                  peers_info(p, peer)->address, text, advice);
        peers_changed(p);
    }
}

static void link_refused(struct link *l, enum hello_verdict v)
{
    struct peers *p = l->peers;
    struct peer *peer = l->peer;
    bool mutual = l->state == LINK_REFUSING; /* said already; the other one's words in turn with ours would be news for ever */
    bool routine = hello_verdict_routine(v, p->own.joined);
    struct peer_info by = {.id = hello_id(&l->hello),
                           .incarnation = l->hello.incarnation,
                           .fresh = l->hello.fresh,
                           .joined = l->hello.joined,
                           .generation = l->hello.generation,
                           .refused = v,
                           .refusal_code = routine || v == HELLO_REFUSED_DUPLICATE ? CODE_NONE : CODE_HELLO_REFUSED};

    memcpy(by.name, l->hello.name, sizeof by.name);
    memcpy(by.address, l->hello.address, sizeof by.address);
    memcpy(by.cluster_id, l->hello.cluster_id, sizeof by.cluster_id);
    if (v == HELLO_REFUSED_DUPLICATE)
        snprintf(by.refusal, sizeof by.refusal,
                 "Can't start; there is already a node named '%s' running", p->own.name);
    else if (routine)
        snprintf(by.refusal, sizeof by.refusal, "%s", hello_verdict_text(v));
    else
        snprintf(by.refusal, sizeof by.refusal, "refused by %s: %s", by.name,
                 hello_verdict_text(v));
    link_drop(l);
    if (!mutual && peer != NULL && peer->current == NULL && note_refusal(p, peer, v, by.refusal_code, by.refusal)) {
        log_write(p->log, routine ? LOG_LEVEL_DEBUG : LOG_LEVEL_WARNING, "peer %s (%s): %s", by.name,
                  peers_info(p, peer)->address, by.refusal);
        peers_changed(p);
    }
    if (p->hooks.refused != NULL)
        p->hooks.refused(p->hooks.ctx, &by, v);
    peer_forget_guest(p, peer);
}

/* ---- what follows from both verdicts ---- */

static void describe_dispute(const struct link *l, enum hello_verdict theirs, struct dispute *d)
{
    bool peer_stale = d->standing == STANDING_PEER_STALE;
    const char *cause = hello_verdict_text(peer_stale ? l->verdict : theirs);

    if (d->diverged && d->standing == STANDING_DIVERGED)
        cause = hello_verdict_text(HELLO_REFUSED_DIVERGED);
    else if (d->diverged)
        cause = "it is stale: it was restored from a snapshot, or its disk has lost part of the Raft log";
    snprintf(d->text, sizeof d->text, "refused by %s: %s", peer_stale ? "this node" : l->hello.name, cause);
}

static struct dispute link_settle(struct link *l, enum hello_verdict theirs)
{
    struct peers *p = l->peers;
    struct peer *peer = link_refused_peer(l);
    struct dispute d = dispute_settle(&(struct handshake_side){&l->shown, theirs},
                                      &(struct handshake_side){&l->hello, l->verdict}, l->diverged);
    bool two_histories = d.diverged || d.standing == STANDING_DIVERGED, news = two_histories;

    d.at_ms = peers_now_ms(p);
    describe_dispute(l, theirs, &d);
    if (peer != NULL && peer->listed) {
        struct peer_info *info = peers_info(p, peer);

        news = news || info->dispute.standing != d.standing;
        peer->mistook_us = theirs == HELLO_REFUSED_COPY && d.at_ms <= peer->added_ms + LIVE_MS;
        info->dispute = d;
        info->committed = (struct commit_point){0};
    } else if (two_histories) {
        note_stranger(l, l->verdict);
        p->stranger.dispute = d;
        memcpy(p->stranger.refusal, d.text, sizeof d.text);
    }
    if (news)
        peers_changed(p);
    return d;
}

/* A verdict by another history, such as "removed", means nothing here. The link stays until ours has left. */
static void link_diverged(struct link *l, const struct dispute *d)
{
    struct peers *p = l->peers;
    struct peer *peer = link_refused_peer(l);

    l->state = LINK_REFUSING;
    l->since_ms = peers_now_ms(p);
    if (peer == NULL || !peer->listed)
        log_stranger(l, d->text);
    else if (note_refusal(p, peer, HELLO_REFUSED_DIVERGED, CODE_HELLO_REFUSED, d->text))
        log_error(p->log, "%s is %s", d->standing == STANDING_PEER_STALE ? l->hello.name : p->own.name, d->text);
}

/* ---- the protocol of a link ---- */

/* Bind an accepted link to its peer. False: there is no room. */
static bool link_identify(struct link *l)
{
    struct peers *p = l->peers;
    struct peer *known = find_by_hello(p, &l->hello);

    if (l->peer != NULL && known != NULL &&
        known != l->peer) { /* an address without id was dialled */
        if (known->listed)
            return false;
        peer_remove(p, known); /* it came as a guest before */
    }
    if (l->peer == NULL)
        l->peer = known;
    if (l->peer == NULL) {
        l->peer = peer_add(p, false);
        if (l->peer == NULL)
            return false;
        memcpy(peers_info(p, l->peer)->address, l->hello.address, ADDR_LEN);
    }
    if (!l->peer->id_given)
        peers_info(p, l->peer)->id = hello_id(&l->hello);
    return true;
}

/* Both ends have dialled at once. If each dropped the other one's link as soon as its own is up, neither would stay, and
 * both would dial again, in step for ever: what the lower id has dialled stays. */
static bool link_goes_first(const struct link *l, const struct link *other)
{
    return l->state == LINK_VERDICT && l->inbound != other->inbound &&
           l->inbound == (l->hello.id < l->peers->own.id);
}

static void drop_others(struct link *l, bool all)
{
    struct peer *peer = l->peer;

    peer->crossed = false;
    for (struct link *other = l->peers->links; other != NULL; other = other->next) {
        if (other->peer != peer || other == l)
            continue;
        if (!all && link_goes_first(other, l))
            peer->crossed = true;
        else
            link_drop(other); /* C5: nothing of it is read any more */
    }
}

static void link_up(struct link *l)
{
    struct peers *p = l->peers;
    struct peer *peer = l->peer;
    struct peer_info *info = peers_info(p, peer);
    bool replaced = peer->current != NULL;
    uint64_t now = peers_now_ms(p);
    bool silent = replaced && (peer->current->deaf || peer->current->told_deaf ||
                               now - peer->current->heard_ms >= SILENT_DIAL_MS);

    drop_others(l, false);
    peer_clear_queues(peer);
    l->state = LINK_UP;
    l->heard_ms = now;
    peer->current = l;
    peer->gone = false;
    peer->up_ms = now;
    peer->sent_ms = now;
    peer->renew_unsent = replaced && peer->renew != NULL && now - peer->renew_ms <= RENEW_KEEP_MS;
    link_forget_other_ip(l);
    memcpy(info->name, l->hello.name, sizeof info->name);
    memcpy(info->says_at, l->hello.address, sizeof info->says_at);
    memcpy(info->cluster_id, l->hello.cluster_id, sizeof info->cluster_id);
    info->incarnation = l->hello.incarnation;
    info->format_max = l->hello.format_max;
    info->fresh = l->hello.fresh;
    info->joined = l->hello.joined;
    info->generation = l->hello.generation;
    info->heard_ms = now;
    info->connected = true;
    info->connections++;
    info->committed = l->hello.claim.committed;
    info->dispute = (struct dispute){0};
    peer->mistook_us = false;
    info->refused = HELLO_OK;
    info->refusal[0] = 0;
    info->refusal_code = CODE_NONE;
    info->too_old = false;
    log_info(p->log, "peer %s (%s): %s", info->name, info->address,
             !replaced ? "connected" : silent ? "connection replaced after silence" : "connection renewed");
    peer->call_back = false;
    peers_changed(p);
    if (l->state != LINK_UP)
        return;
    peer_pump(peer);
    peer_pass_addresses(p, peer);
}

bool link_is_seed(const struct link *l)
{
    return l->peer == NULL && !l->inbound;
}

/* Nobody of the set, and yet a member: taken in under that id while this node was away. */
static bool is_later_member(const struct link *l)
{
    const struct peers *p = l->peers;
    const struct hello *h = &l->hello;

    return h->id != 0 && peers_find_peer(p, h->id) == NULL && p->hooks.judge != NULL &&
           p->hooks.judge(p->hooks.ctx, h->id, h->name, h->incarnation, h->turn, h->fresh, l->cert_name) == HELLO_OK;
}

/* Members may have changed places: who was dialled is another one than whom the address belonged to, or was not
 * known at all (a seed). False: nobody who is missed. */
static bool link_find_member(struct link *l)
{
    struct peer *known = peers_find_peer(l->peers, l->hello.id);
    bool missed = known != NULL && known->listed && known->current == NULL;
    bool another = l->peer == NULL || (l->peer->id_given && l->peer != known);

    if (another && (missed || is_later_member(l))) {
        l->peer = known; /* NULL: a guest until the log has told who it is */
        return true;
    }
    return l->peer != NULL;
}

static void link_report_greeting(const struct link *l)
{
    const struct peers *p = l->peers;
    const struct hello *h = &l->hello;
    struct peer_greeting g = {.name = h->name,
                              .address = h->address,
                              .calls = l->inbound,
                              .certified = strcmp(l->cert_name, h->name) == 0,
                              .established = h->joined && h->established,
                              .new_nonvoter = h->new_nonvoter && !h->joined};

    if (p->hooks.greeted == NULL || h->version != HELLO_VERSION || h->incarnation == p->own.incarnation)
        return;
    if (h->scope_digest != 0)
        g.scope = h->scope_digest == p->own.scope_digest ? SCOPE_SAME : SCOPE_OTHER;
    p->hooks.greeted(p->hooks.ctx, &g);
}

static void link_got_hello(struct link *l)
{
    struct peers *p = l->peers;
    uint8_t bytes[HELLO_SIZE + VERDICT_SIZE];
    size_t len = 0;
    enum hello_verdict v;

    l->fixed_len = 0;
    if (hello_decode(l->fixed, &l->hello) != 0) {
        log_stranger(l, "its handshake is not that of a pgquorum node");
        link_end(l, NET_LOST, "the service at that address is not pgquorum");
        return;
    }
    l->heard_hello = true;
    if (has_other_name(l)) /* S106: not every holder of a certificate may stop a primary */
        l->hello.claim = (struct claim){0};
    link_report_greeting(l);
    if (!l->inbound && !link_find_member(l) &&
        (!is_of_our_cluster(p, &l->hello) || l->hello.generation == p->own.generation)) {
        link_drop(l); /* those of another generation are told, and tell us */
        return;
    }
    v = judge(p, l);
    if (l->state == LINK_DEAD) /* the hook changed the set */
        return;
    if (l->inbound) {
        link_make_hello(l, bytes);
        len = HELLO_SIZE;
    }
    l->diverged = link_is_comparable(l) && p->hooks.differs(p->hooks.ctx, &l->hello.claim.committed);
    if (v == HELLO_OK && l->diverged)
        v = HELLO_REFUSED_DIVERGED;
    if (v == HELLO_OK && !link_identify(l))
        v = HELLO_REFUSED_UNKNOWN;
    l->verdict = v;
    verdict_encode(v, bytes + len);
    if (l->diverged)
        verdict_mark_diverged(bytes + len);
    link_send(l, bytes, len + VERDICT_SIZE);
    if (v == HELLO_OK)
        l->state = LINK_VERDICT;
    else
        link_refuse(l, v);
}

static void link_got_verdict(struct link *l)
{
    struct dispute dispute;
    enum hello_verdict v;

    l->fixed_len = 0;
    if (verdict_decode(l->fixed, &v) != 0) {
        log_stranger(l, "malformed answer to the handshake");
        link_end(l, NET_LOST, "malformed answer to the handshake");
        return;
    }
    l->heard_verdict = true;
    if (v == HELLO_OK && l->state == LINK_VERDICT) {
        link_up(l);
        return;
    }
    l->diverged = l->diverged || (link_is_comparable(l) && verdict_says_diverged(l->fixed));
    dispute = link_settle(l, v);
    if (l->state == LINK_DEAD) /* a hook changed the set */
        return;
    if (l->diverged)
        link_diverged(l, &dispute);
    else if (v != HELLO_OK && !is_recalled(l->peers, &l->hello)) /* closing now could lose our verdict */
        link_refused(l, v);
}

/* Collect the fixed-size part that is expected next; how many bytes it took. */
static size_t link_collect(struct link *l, const uint8_t *bytes, size_t len)
{
    size_t want = l->heard_hello ? VERDICT_SIZE : HELLO_SIZE;
    size_t take = want - l->fixed_len < len ? want - l->fixed_len : len;

    memcpy(l->fixed + l->fixed_len, bytes, take);
    l->fixed_len += take;
    if (!l->heard_hello && !hello_plausible(l->fixed, l->fixed_len)) {
        log_stranger(l, "its handshake is not that of a pgquorum node");
        link_end(l, NET_LOST, "the service at that address is not pgquorum");
    } else if (l->fixed_len == want && !l->heard_hello) {
        link_got_hello(l);
    } else if (l->fixed_len == want) {
        link_got_verdict(l);
    }
    return take;
}

static bool frame_cb(void *ctx, enum frame_kind kind, const void *bytes, size_t len)
{
    struct link *l = ctx;
    struct peers *p = l->peers;

    if (l->peer->crossed) /* the other end sends here, so it has given up the rest: what that still carries is older */
        drop_others(l, true);
    if (kind == FRAME_PING)
        l->deaf = len > 0 && *(const uint8_t *)bytes != 0;
    if (kind == FRAME_PING && len > 1)
        link_take_addresses(l, (const uint8_t *)bytes + 1, len - 1);
    if (kind == FRAME_COMMITTED)
        link_take_committed(l, bytes, len);
    else if (kind != FRAME_PING && p->hooks.frame != NULL)
        p->hooks.frame(p->hooks.ctx, peers_info(p, l->peer)->id, kind, bytes, len);
    return l->state == LINK_UP;
}

static void received_cb(void *ctx, struct net_conn *conn, const void *bytes, size_t len)
{
    struct link *l = ctx;
    struct peers *p = l->peers;
    const uint8_t *at = bytes;
    const char *wrong;

    (void)conn;
    peers_enter(p);
    while (len > 0 && (l->state == LINK_HELLO || l->state == LINK_VERDICT ||
                       (l->state == LINK_REFUSING && l->heard_hello))) {
        size_t taken = link_collect(l, at, len);

        at += taken;
        len -= taken;
    }
    if (l->state == LINK_UP) {
        l->heard_ms = peers_now_ms(p);
        peers_info(p, l->peer)->heard_ms = l->heard_ms;
        wrong = frame_reader_feed(&l->reader, at, len, frame_cb, l);
        if (wrong != NULL && l->state == LINK_UP) {
            log_stranger(l, wrong);
            link_end(l, NET_LOST, wrong);
        }
    }
    peers_ping(p);
    peers_leave(p);
}

static void opened_cb(void *ctx, struct net_conn *conn, const char *cert_name)
{
    struct link *l = ctx;
    struct peers *p = l->peers;
    uint8_t hello[HELLO_SIZE];

    (void)conn;
    assert(l->state == LINK_DIALING);
    peers_enter(p);
    snprintf(l->cert_name, sizeof l->cert_name, "%s", cert_name);
    l->state = LINK_HELLO;
    l->since_ms = peers_now_ms(p);
    link_make_hello(l, hello);
    link_send(l, hello, HELLO_SIZE);
    peers_leave(p);
}

static void closed_cb(void *ctx, struct net_conn *conn, enum net_end end, const char *reason)
{
    struct link *l = ctx;
    struct peers *p = l->peers;

    (void)conn;
    peers_enter(p);
    l->conn = NULL; /* the port has closed it */
    link_end(l, end, reason);
    peers_leave(p);
}

static void drained_cb(void *ctx, struct net_conn *conn)
{
    struct link *l = ctx;
    struct peers *p = l->peers;

    (void)conn;
    peers_enter(p);
    if (l->state == LINK_UP)
        peer_pump(l->peer);
    peers_leave(p);
}

struct link *link_new(struct peers *p, struct peer *peer, bool inbound)
{
    struct link *l = calloc(1, sizeof *l);

    if (l == NULL)
        return NULL;
    l->peers = p;
    l->peer = peer;
    l->inbound = inbound;
    l->state = inbound ? LINK_HELLO : LINK_DIALING;
    l->since_ms = peers_now_ms(p);
    l->user = (struct net_user){.ctx = l,
                                .opened = opened_cb,
                                .received = received_cb,
                                .closed = closed_cb,
                                .drained = drained_cb};
    frame_reader_init(&l->reader);
    l->next = p->links;
    p->links = l;
    return l;
}

/* Links are listed newest first, so the last of them is the oldest. */
static void drop_oldest_pending(struct peers *p)
{
    struct link *oldest = NULL;
    unsigned n = 0;

    for (struct link *l = p->links; l != NULL; l = l->next) {
        if (l->inbound && l->peer == NULL && l->state != LINK_DEAD) {
            oldest = l;
            n++;
        }
    }
    if (n >= PENDING_MAX)
        link_drop(oldest);
}

void link_accept_cb(void *ctx, struct net_conn *conn, const char *cert_name)
{
    struct peers *p = ctx;
    struct link *l;

    peers_enter(p);
    drop_oldest_pending(p);
    l = link_new(p, NULL, true);
    if (l == NULL) {
        p->net->close(p->net->ctx, conn);
    } else {
        l->conn = conn;
        snprintf(l->cert_name, sizeof l->cert_name, "%s", cert_name);
        p->net->set_user(p->net->ctx, conn, &l->user);
    }
    peers_leave(p);
}

/* ---- time ---- */

uint64_t link_due_ms(const struct link *l)
{
    switch (l->state) {
    case LINK_HELLO:
    case LINK_VERDICT:
        return l->since_ms + l->peers->timeouts.handshake_ms;
    case LINK_REFUSING:
        if (!l->heard_verdict && l->hello.claim.committed.index != 0) /* it may prove this node stale */
            return l->since_ms + l->peers->timeouts.handshake_ms;
        return l->since_ms + (link_queued(l) == 0 ? REFUSED_MS : REFUSING_MS);
    default:
        return UINT64_MAX;
    }
}

void link_run(struct link *l, uint64_t now)
{
    if (now < link_due_ms(l))
        return;
    if (l->state == LINK_REFUSING) {
        link_end(l, NET_LOST, "refused");
        return;
    }
    if (l->inbound && l->peer == NULL)
        log_stranger(l, "no handshake in time");
    link_end(l, NET_LOST, "no handshake in time");
}
