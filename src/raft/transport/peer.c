#include "peer_private.h"

#include "pgquorum/raft/command.h"
#include "pgquorum/base/err.h"
#include "raft/deadline.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

uint64_t peers_now_ms(const struct peers *p)
{
    return p->clock.now_ms(p->clock.ctx);
}

struct peer_info *peers_info(struct peers *p, const struct peer *peer)
{
    assert(!peer->removed);
    assert(p->peers[peer->index] == peer);
    return &p->infos[peer->index];
}

void peers_changed(struct peers *p)
{
    if (p->hooks.changed != NULL)
        p->hooks.changed(p->hooks.ctx);
}

/* ---- entering and leaving, freeing ---- */

static void peer_free(struct peer *peer)
{
    peer_clear_queues(peer);
    free(peer->renew);
    free(peer);
}

/* A process that was stopped for a while must not take its own absence for the peers' silence. */
static void note_stall(struct peers *p, uint64_t now)
{
    bool connected = false;

    for (unsigned i = 0; i < p->n; i++)
        connected |= p->peers[i]->current != NULL;
    if (connected && p->run_ms != 0 && now - p->run_ms > STALL_MS)
        p->grace_ms = now + GRACE_MS;
    p->run_ms = now;
}

/* Every way in shows that this process runs: with a connection there is one at least each 108 ms. */
void peers_enter(struct peers *p)
{
    if (p->depth++ == 0)
        note_stall(p, peers_now_ms(p));
}

static void free_what_ended(struct peers *p)
{
    for (struct link **at = &p->links; *at != NULL;) {
        struct link *l = *at;

        if (l->state != LINK_DEAD) {
            at = &l->next;
            continue;
        }
        *at = l->next;
        link_free(l);
    }
    while (p->removed != NULL) {
        struct peer *peer = p->removed;

        p->removed = peer->next_removed;
        peer_free(peer);
    }
}

/* ---- the list ---- */

void peer_remove(struct peers *p, struct peer *peer)
{
    assert(!peer->removed);
    for (struct link *l = p->links; l != NULL; l = l->next) {
        if (l->peer == peer) {
            link_drop(l);
            l->peer = NULL;
        }
    }
    peer->current = NULL;
    p->n--;
    for (unsigned i = peer->index; i < p->n; i++) {
        p->peers[i] = p->peers[i + 1];
        p->peers[i]->index = i;
        p->infos[i] = p->infos[i + 1];
    }
    peer->removed = true;
    peer->next_removed = p->removed;
    p->removed = peer;
}

struct peer *peer_add(struct peers *p, bool listed)
{
    struct peer *peer;

    if (p->n == PEERS_MAX)
        return NULL;
    peer = calloc(1, sizeof *peer);
    if (peer == NULL)
        return NULL;
    peer->index = p->n;
    peer->listed = listed;
    peer->added_ms = peers_now_ms(p);
    p->peers[p->n] = peer;
    p->infos[p->n] = (struct peer_info){.refused = HELLO_OK};
    p->n++;
    return peer;
}

static unsigned peer_links(const struct peers *p, const struct peer *peer)
{
    unsigned n = 0;

    for (const struct link *l = p->links; l != NULL; l = l->next)
        n += l->peer == peer && l->state != LINK_DEAD;
    return n;
}

void peer_forget_guest(struct peers *p, struct peer *peer)
{
    if (peer != NULL && !peer->removed && !peer->listed && peer_links(p, peer) == 0)
        peer_remove(p, peer);
}

struct peer *peers_find_peer(const struct peers *p, uint64_t id)
{
    for (unsigned i = 0; i < p->n && id != 0; i++) {
        if (p->infos[i].id == id)
            return p->peers[i];
    }
    return NULL;
}

bool peers_same_address(const char *a, const char *b)
{
    char canonical_a[ADDR_LEN], canonical_b[ADDR_LEN];

    return peers_canonical_address(a, canonical_a) == 0 &&
           peers_canonical_address(b, canonical_b) == 0 && strcmp(canonical_a, canonical_b) == 0;
}

/* ---- dialling ---- */

static bool link_is_dial(const struct link *l, const struct peer *peer)
{
    return l->peer == peer && !l->inbound && l != peer->current && l->state != LINK_DEAD &&
           l->state != LINK_REFUSING;
}

static unsigned peer_dials(const struct peers *p, const struct peer *peer)
{
    unsigned n = 0;

    for (const struct link *l = p->links; l != NULL; l = l->next)
        n += link_is_dial(l, peer);
    return n;
}

static bool we_dial(const struct peers *p, const struct peer *peer)
{
    if (!peer->listed || p->infos[peer->index].address[0] == 0)
        return false;
    return p->own.id == 0 || !peer->id_given || p->own.id < p->infos[peer->index].id;
}

/* A fresh node that nobody dials may be one the others do not know (another list, a name that is in use):
 * it asks them itself after a while, to be told why. Nor does a member that was added lately, or was away for
 * long, know all the others: it dials the former address of ours, and refuses us there. And one that used to
 * dial may have gone on without this node (recovery.h): it has to be asked, now and then. So has one that has lost
 * its Raft directory: it may know nobody's present address. */
static uint64_t stranger_due_ms(const struct peers *p, const struct peer *peer)
{
    const struct peer_info *info = &p->infos[peer->index];
    bool met = info->incarnation != 0;
    uint64_t first = (met ? peer->lost_ms : peer->added_ms) + FRESH_DIAL_MS, due;

    if (!peer->listed || peer->current != NULL || info->address[0] == 0)
        return UINT64_MAX;
    due = peer->dialled_ms + (met || info->refused != HELLO_OK ? ASK_DIAL_MS : peer->backoff_ms);
    return due > first ? due : first;
}

static uint64_t dial_due_ms(const struct peers *p, const struct peer *peer)
{
    uint64_t wait = peer->backoff_ms, silent;

    if (peer->call_back && peer->current != NULL)
        return peer->dialled_ms + (peer_dials(p, peer) > 0 ? p->timeouts.handshake_ms : REDIAL_MS);
    if (peer->passed_untried && peer->current == NULL && peer->listed)
        return 0;
    if (!we_dial(p, peer))
        return stranger_due_ms(p, peer);
    if (peer->current != NULL) {
        silent = peer->current->deaf ? 0 : peer->current->heard_ms + SILENT_DIAL_MS;
        return MAX(MAX(silent, p->grace_ms), peer->dialled_ms + REDIAL_MS);
    }
    if (peer_dials(p, peer) > 0 && wait < REDIAL_MS)
        wait = REDIAL_MS;
    return wait == 0 ? 0 : peer->dialled_ms + wait;
}

/* The dial that gives way to a new one. It is the oldest, unless the ttl allows for a slow link: there no handshake
 * would ever finish between the dials, so the oldest runs until its deadline. */
static struct link *dial_to_drop(const struct peers *p, const struct peer *peer)
{
    struct link *oldest = NULL, *second = NULL;

    for (struct link *l = p->links; l != NULL; l = l->next) {
        if (link_is_dial(l, peer)) {
            second = oldest;
            oldest = l;
        }
    }
    assert(second != NULL);
    return p->timeouts.silence_ms > SILENCE_MIN_MS ? second : oldest;
}

static void dial(struct peers *p, struct peer *peer)
{
    struct link *l;
    struct peer_info *info = peers_info(p, peer);
    char passed[ADDR_LEN];
    bool elsewhere = peer_dials_passed(p, peer, passed);
    int rv;

    if (peer_dials(p, peer) >= DIALS_MAX)
        link_drop(dial_to_drop(p, peer));
    peer->dialled_ms = peers_now_ms(p);
    if (peer->current == NULL) {
        peer->backoff_ms = peer->backoff_ms == 0 ? BACKOFF_MIN_MS : MIN(peer->backoff_ms * 2, BACKOFF_MAX_MS);
        if (peer->backoff_ms > REDIAL_MS && peer->stalled_ms != 0 &&
            peer->dialled_ms < peer->stalled_ms + STALLED_MS)
            peer->backoff_ms = REDIAL_MS;
    }
    l = link_new(p, peer, false);
    if (l == NULL)
        return;
    l->called_id = peer->listed && !elsewhere ? info->id : 0; /* S40: secrets go only to the recorded address */
    rv = p->net->connect(p->net->ctx, elsewhere ? passed : info->address, 0, &l->user, &l->conn);
    if (rv != 0) {
        l->conn = NULL;
        link_end(l, NET_LOST, err_text(rv));
    }
}

static void peer_cancel_dials(struct peers *p, struct peer *peer)
{
    for (struct link *l = p->links; l != NULL; l = l->next) {
        if (link_is_dial(l, peer))
            link_drop(l);
    }
}

/* ---- time ---- */

static struct net_timeouts timeouts_for(uint32_t ttl_ms)
{
    uint32_t silence_ms = MIN(MAX(ttl_ms / 2, SILENCE_MIN_MS), SILENCE_MAX_MS);

    return (struct net_timeouts){.silence_ms = silence_ms, .handshake_ms = MAX(silence_ms, HANDSHAKE_MIN_MS)};
}

void peers_follow_ttl(struct peers *p, uint32_t ttl_ms)
{
    struct net_timeouts timeouts = timeouts_for(ttl_ms);

    if (timeouts.silence_ms == p->timeouts.silence_ms)
        return;
    p->timeouts = timeouts;
    p->due_known = false;
    p->net->set_timeouts(p->net->ctx, timeouts);
}

static uint64_t silence_due_ms(const struct peers *p, const struct peer *peer)
{
    uint64_t due = peer->current->heard_ms + p->timeouts.silence_ms;

    return due < p->grace_ms ? p->grace_ms : due;
}

static uint64_t find_due_ms(const struct peers *p)
{
    uint64_t due = UINT64_MAX;

    for (const struct link *l = p->links; l != NULL; l = l->next)
        due = earlier(due, link_due_ms(l));
    due = earlier(due, peers_seeds_due_ms(p));
    for (unsigned i = 0; i < p->n; i++) {
        const struct peer *peer = p->peers[i];

        due = earlier(due, dial_due_ms(p, peer));
        if (peer->current == NULL)
            continue;
        due = earlier(due, peer_ping_due_ms(p, peer) + PEERS_LATE_MS);
        due = earlier(due, silence_due_ms(p, peer));
        if (peer->more)
            due = 0;
    }
    return due;
}

/* The loop asks at every event of the whole process, so the answer is kept, until what it follows from (the
 * list, states, times of frames) may have changed: between enter and leave only. What becomes true by time
 * alone is due at that time. */
void peers_leave(struct peers *p)
{
    assert(p->depth > 0);
    if (--p->depth > 0)
        return;
    free_what_ended(p);
    p->due_known = false;
}

uint64_t peers_due_ms(struct peers *p)
{
    if (!p->due_known)
        p->due_ms = find_due_ms(p);
    p->due_known = true;
    return p->due_ms;
}

void peers_ping(struct peers *p)
{
    uint64_t soon = peers_now_ms(p) + PEERS_EARLY_MS;

    for (unsigned i = 0; i < p->n; i++) {
        struct peer *peer = p->peers[i];

        if (peer->current != NULL && soon >= peer_ping_due_ms(p, peer))
            peer_ping(p, peer);
    }
}

static void run_peer(struct peers *p, struct peer *peer, uint64_t now)
{
    if (peer->current != NULL && now >= silence_due_ms(p, peer)) {
        char reason[REASON_LEN];

        snprintf(reason, sizeof(reason), "silent for %u ms", (unsigned)p->timeouts.silence_ms);
        link_end(peer->current, NET_LOST, reason);
        if (peer->removed)
            return;
    }
    if (peer->current != NULL && !peer->current->deaf && !peer->call_back &&
        now < peer->current->heard_ms + SILENT_DIAL_MS)
        peer_cancel_dials(p, peer); /* it speaks again */
    if (now >= dial_due_ms(p, peer))
        dial(p, peer);
    if (!peer->removed && peer->current != NULL)
        peer_pump(peer);
}

void peers_run(struct peers *p)
{
    uint64_t now = peers_now_ms(p);

    peers_enter(p);
    for (struct link *l = p->links; l != NULL; l = l->next)
        link_run(l, now);
    for (unsigned i = p->n; i-- > 0;) { /* hooks may shorten the list */
        if (i < p->n)
            run_peer(p, p->peers[i], now);
    }
    peers_seeds_run(p);
    peers_ping(p);
    peers_leave(p);
}

/* ---- the set ---- */

static void make_own_hello(struct peers *p)
{
    const struct identity *id = p->identity;

    p->own = (struct hello){.version = HELLO_VERSION,
                            .fresh = p->fresh,
                            .joined = id->joined,
                            .established = p->established,
                            .new_nonvoter = p->new_nonvoter,
                            .scope_digest = hello_scope_digest(id->scope),
                            .generation = p->generation,
                            .id = id->id,
                            .incarnation = id->incarnation,
                            .life = p->life,
                            .turn = p->turn,
                            .format_max = COMMAND_FORMAT};
    assert(id->incarnation != 0);
    if (id->joined)
        memcpy(p->own.cluster_id, id->cluster_id, sizeof p->own.cluster_id);
    memcpy(p->own.list_digest, p->list_digest, sizeof p->own.list_digest);
    snprintf(p->own.name, sizeof p->own.name, "%s", id->name);
    snprintf(p->own.address, sizeof p->own.address, "%s", id->self_addr);
    hello_encode(&p->own, p->own_bytes);
}

static void refuse_all_cb(void *ctx, struct net_conn *conn, const char *cert_name)
{
    const struct port_net *net = ctx;

    (void)cert_name;
    net->close(net->ctx, conn);
}

int peers_new(const struct peers_config *cfg, const struct peers_hooks *hooks, struct peers **ret)
{
    struct peers *p = calloc(1, sizeof *p);

    if (p == NULL)
        return ERR_NOMEM;
    p->clock = *cfg->clock;
    p->net = cfg->net;
    p->identity = cfg->identity;
    p->log = cfg->log;
    p->hooks = *hooks;
    p->timeouts = timeouts_for(0);
    p->net->set_timeouts(p->net->ctx, p->timeouts);
    memcpy(p->list_digest, cfg->list_digest, sizeof p->list_digest);
    p->generation = cfg->identity->generation;
    p->fresh = !cfg->identity->joined;
    while (p->life == 0)
        p->clock.random(p->clock.ctx, &p->life, sizeof p->life);
    make_own_hello(p);
    peers_set_refusal(p, false);
    p->net->on_accept(p->net->ctx, link_accept_cb, p);
    *ret = p;
    return 0;
}

void peers_free(struct peers *p)
{
    if (p == NULL)
        return;
    assert(p->depth == 0);
    p->net->on_accept(p->net->ctx, refuse_all_cb, (void *)(uintptr_t)p->net);
    peers_enter(p);
    while (p->n > 0)
        peer_remove(p, p->peers[p->n - 1]);
    for (struct link *l = p->links; l != NULL; l = l->next)
        link_drop(l);
    peers_leave(p);
    free(p);
}

static struct peer *find_listed(struct peers *p, const struct peer_info *entry)
{
    if (entry->id != 0)
        return peers_find_peer(p, entry->id);
    for (unsigned i = 0; i < p->n; i++) {
        if (p->peers[i]->listed && !p->peers[i]->id_given &&
            peers_same_address(p->infos[i].address, entry->address))
            return p->peers[i];
    }
    return NULL;
}

int peers_set(struct peers *p, const struct peer_info *list, unsigned n)
{
    struct peer *keep[MEMBERS_MAX];
    unsigned kept = 0;
    int rv = 0;

    if (n > MEMBERS_MAX)
        return ERR_INVALID;
    peers_enter(p);
    for (unsigned i = 0; i < n && rv == 0; i++) {
        struct peer *peer = find_listed(p, &list[i]);
        struct peer_info *info;

        if (list[i].id != 0 && list[i].id == p->own.id)
            continue;
        if (peer == NULL)
            peer = peer_add(p, true);
        if (peer == NULL) {
            rv = ERR_NOMEM;
            break;
        }
        info = peers_info(p, peer);
        peer->listed = true;
        peer->id_given = list[i].id != 0;
        if (peer->id_given)
            info->id = list[i].id;
        memcpy(info->address, list[i].address, sizeof info->address);
        if (info->name[0] == 0)
            memcpy(info->name, list[i].name, sizeof info->name);
        keep[kept++] = peer;
    }
    for (unsigned i = p->n; rv == 0 && i-- > 0;) {
        bool wanted = !p->peers[i]->listed;

        for (unsigned k = 0; k < kept; k++)
            wanted |= keep[k] == p->peers[i];
        if (!wanted)
            peer_remove(p, p->peers[i]);
    }
    peers_leave(p);
    return rv;
}

void peers_identity_changed(struct peers *p, uint64_t generation, bool fresh)
{
    uint8_t before[HELLO_SIZE];

    memcpy(before, p->own_bytes, sizeof before);
    p->generation = generation;
    p->fresh = fresh;
    make_own_hello(p);
    if (memcmp(before, p->own_bytes, sizeof before) == 0)
        return;
    p->compare_ms = 0; /* that also renews what a caller with another secret is told */
    peers_enter(p);
    for (unsigned i = p->n; i-- > 0;) {
        if (i >= p->n)
            continue;
        peer_cancel_dials(p, p->peers[i]);
        p->peers[i]->backoff_ms = 0;
        if (p->peers[i]->current != NULL)
            link_end(p->peers[i]->current, NET_LOST, NULL);
    }
    for (struct link *l = p->links; l != NULL; l = l->next) {
        if (l->state == LINK_VERDICT || link_is_seed(l)) /* it was accepted under what we were */
            link_end(l, NET_LOST, NULL);
    }
    peers_leave(p);
}

void peers_turn(struct peers *p, uint64_t turn)
{
    p->turn = turn;
    make_own_hello(p);
}

void peers_describe(struct peers *p, bool established, bool new_nonvoter)
{
    if (established == p->established && new_nonvoter == p->new_nonvoter)
        return;
    p->own.established = p->established = established;
    p->own.new_nonvoter = p->new_nonvoter = new_nonvoter;
    hello_encode(&p->own, p->own_bytes);
}

void peers_require_format(struct peers *p, uint32_t format)
{
    if (format <= p->format)
        return;
    p->format = format;
    peers_enter(p);
    for (struct link *l = p->links; l != NULL; l = l->next) {
        if ((l->state == LINK_UP || l->state == LINK_VERDICT) && l->hello.format_max < format)
            link_end(l, NET_LOST, hello_verdict_text(HELLO_REFUSED_VERSION));
    }
    peers_leave(p);
}

void peers_recorded(struct peers *p, uint64_t id)
{
    struct peer *peer = peers_find_peer(p, id);

    if (peer != NULL)
        peers_info(p, peer)->says_at[0] = 0;
}

void peers_judge_guests(struct peers *p)
{
    peers_enter(p);
    for (struct link *l = p->links; l != NULL; l = l->next) {
        const struct hello *h = &l->hello;
        bool accepted = l->state == LINK_UP || l->state == LINK_VERDICT; /* also while our verdict is on its way */

        if (accepted && !l->peer->listed && h->id != 0 && p->hooks.judge != NULL &&
            p->hooks.judge(p->hooks.ctx, h->id, h->name, h->incarnation, h->turn, h->fresh, l->cert_name) != HELLO_OK)
            link_end(l, NET_LOST, "it is no longer a member");
    }
    peers_leave(p);
}

static void call_back(struct peers *p, struct peer *peer)
{
    peer->call_back = peer->listed && peer->current != NULL;
    p->due_known = false;
}

bool peers_call_back(struct peers *p, uint64_t id)
{
    struct peer *peer = peers_find_peer(p, id);

    if (peer == NULL || peer->current == NULL)
        return false;
    if (peer->current->called_id != id)
        call_back(p, peer);
    return peer->current->called_id == id;
}

bool peers_renew(struct peers *p, uint64_t since_ms)
{
    bool none = true;

    peers_enter(p);
    for (struct link *l = p->links; l != NULL; l = l->next) {
        if (l->state == LINK_DEAD || l->since_ms > since_ms)
            continue;
        none = false;
        if (l->state == LINK_UP && l->peer->listed && peers_now_ms(p) < since_ms + p->timeouts.handshake_ms)
            call_back(p, l->peer);
        else
            link_end(l, NET_LOST, "the Raft secret was replaced");
    }
    peers_leave(p);
    return none;
}

unsigned peers_list(const struct peers *p, const struct peer_info **ret)
{
    *ret = p->infos;
    return p->n;
}

const struct peer_info *peers_find(const struct peers *p, uint64_t id)
{
    const struct peer *peer = peers_find_peer(p, id);

    return peer == NULL ? NULL : &p->infos[peer->index];
}
