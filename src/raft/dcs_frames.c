#include "dcs_private.h"
#include "pgquorum/base/scoped.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* What the other nodes send, and whom the peer channel lets in. */

enum {
    FIRST_RENEW_RETRY_MS = 10, /* after a grant, until the voters have applied it */
};

enum hello_verdict dcs_judge(void *ctx, uint64_t id, const char *name, uint64_t incarnation, uint64_t turn,
                            bool fresh, const char *cert_name)
{
    struct dcs *d = ctx;
    const struct state_member *known = state_find_member_id(dcs_known_state(d), id);

    if (cert_name[0] != 0 && strcmp(cert_name, name) != 0)
        return HELLO_REFUSED_NAME;
    if (d->superseded == SUPERSEDED_YIELDED)
        return HELLO_REFUSED_CLUSTER;
    if (d->superseded != 0)
        return HELLO_REFUSED_GENERATION; /* the former majority must not meet here */
    if (d->engine == NULL) /* before the bootstrap the channel has compared the lists; a member has yet to read its log */
        return d->fresh ? HELLO_OK : HELLO_REFUSED_UNSEEN;
    /* A turn is on its node's disk before it is in any log, so an entry that is not applied yet proves as much. */
    if (known != NULL && known->incarnation == incarnation && state_turn_passed(known->turn, turn))
        return HELLO_REFUSED_PASSED;
    return members_judge(&d->members, id, incarnation, turn, fresh);
}

bool dcs_recalls(void *ctx, uint64_t id, uint64_t incarnation)
{
    const struct dcs *d = ctx;
    const struct state_member *m = state_find_member_id(&d->state, id);

    return d->superseded == 0 && m != NULL && m->incarnation == incarnation;
}

void dcs_refused(void *ctx, const struct peer_info *by, enum hello_verdict v)
{
    struct dcs *d = ctx;
    struct dcs_known *known;
    char text[ADDR_LEN + 2 * REASON_LEN];

    /* Only a new node yields: a stranger of our name must not make a member end. */
    if (v == HELLO_REFUSED_DUPLICATE && d->fresh) {
        errmsg_set(text, "Can't start; there is already a node named '%s' running", d->name);
        dcs_fatal(d, ERR_EXISTS, text);
        return;
    }
    /* Said by one of our own generation, it means that he has heard of a greater one, which is without us, too. */
    if (v == HELLO_REFUSED_GENERATION && d->identity.joined && by->joined &&
        (state_admission(by->id) != 0 || !members_foreign(&d->members, by->id, by->incarnation)) && /* of another bootstrap */
        (by->generation > d->identity.generation ||
         (by->generation == d->identity.generation && d->engine != NULL)) && /* else a recovery may not be read yet */
        memcmp(by->cluster_id, d->identity.cluster_id, sizeof(by->cluster_id)) == 0)
        d->superseded = by->generation > d->identity.generation ? by->generation : by->generation + 1;
    if (v == HELLO_REFUSED_RECALLED && d->engine != NULL && d->superseded != SUPERSEDED_YIELDED &&
        by->generation > d->identity.generation && by->generation > d->identity.recalled) {
        d->superseded = d->identity.superseded = d->identity.recalled = by->generation;
        dcs_write_identity(d); /* dcs_run() does nothing once another node has passed on the news */
    }
    members_refused(&d->members, by, v);
    snprintf(text, sizeof(text), "node %s refuses the connection: %s", by->address,
             by->refusal[0] != 0 ? by->refusal : hello_verdict_text(v));
    known = dcs_know(d, by->id);
    if (hello_verdict_routine(v, d->identity.joined))
        log_debug(d->log, "%s", text);
    else if (known == NULL || log_changed(&known->refused, dcs_now(d), 60000, text))
        log_error(d->log, "%s", text);
}

void dcs_peers_changed(void *ctx)
{
    struct dcs *d = ctx;

    d->changed |= DCS_PEERS;
    d->status_now = true; /* a new connection gets our status at once */
    forward_kick(&d->forward, dcs_now(d));
    members_kick(&d->members);
}

static void dcs_take_status(struct dcs *d, uint64_t from, const void *bytes, size_t len)
{
    struct dcs_known *known = dcs_know(d, from);
    struct member_status next;
    bool holder;

    if (known == NULL)
        return;
    member_status_init(&next);
    if (member_status_decode(bytes, len, &next) != 0) {
        member_status_close(&next);
        return;
    }
    holder = known->status.epoch != 0 || next.epoch != 0;
    if (!known->has_status || member_status_differs(&known->status, &next))
        *(holder ? &d->changed : &d->arrived) |= DCS_PEERS;
    else if (d->every_status)
        d->arrived |= DCS_POSITIONS;
    member_status_close(&known->status);
    known->status = next; /* its texts with it */
    known->has_status = true;
    known->status_ms = dcs_now(d);
}

void dcs_counted(struct dcs *d)
{
    if (!d->counted) {
        d->counted = true;
        d->changed |= DCS_LEASE;
    }
    trace_event(d->trace, "lock.renew", "\"until\":%" PRIu64, d->holder_lease.until_ms);
    d->hooks.leased(d->hooks.ctx, d->holder_lease.epoch, d->holder_lease.until_ms);
}

static void dcs_take_renew(struct dcs *d, uint64_t from, struct reader *r)
{
    const struct peer_info *peer = peers_find(d->peers, from);
    struct lease_facts facts = dcs_lease_facts(d);
    struct lease_renew renew;
    struct lease_promise promise;
    buf_auto out = {.max = 256};

    if (lease_renew_decode(r, &renew) != 0 || peer == NULL || d->engine == NULL)
        return;
    if (r->left > 0)
        dcs_take_status(d, from, r->at, r->left);
    /* The sender is who its authenticated connection says, whatever the message claims. */
    renew.incarnation = peer->incarnation;
    lease_voter_renew(&d->voter_lease, &d->state, &facts, &renew, dcs_now(d), &promise);
    lease_promise_encode(&promise, &out);
    if (!out.failed)
        (void)peers_send(d->peers, from, FRAME_PROMISE, CLASS_URGENT, out.bytes, out.len);
}

static void dcs_answer(struct dcs *d, uint8_t what, uint64_t epoch, bool *ret_expired,
                       uint64_t *ret_running_ms)
{
    struct lease_facts facts = dcs_lease_facts(d);
    uint64_t wait_ms = 0;

    *ret_expired = what == ASK_EXPIRED &&
                   lease_voter_expired(&d->voter_lease, &d->state, &facts, epoch, dcs_now(d), &wait_ms);
    *ret_running_ms = lease_voter_running_ms(&d->voter_lease, &d->state, epoch, dcs_now(d));
    if (what == ASK_EXPIRED)
        *ret_running_ms = wait_ms;
}

static void dcs_take_ask(struct dcs *d, uint64_t from, struct reader *r)
{
    uint8_t what = reader_u8(r);
    uint64_t epoch = reader_u64(r), round = reader_u64(r), running_ms;
    buf_auto out = {.max = 64};
    bool expired;

    if (!reader_done(r) || d->engine == NULL || !dcs_lease_facts(d).voter)
        return;
    dcs_answer(d, what, epoch, &expired, &running_ms);
    buf_u8(&out, what);
    buf_u64(&out, epoch);
    buf_u64(&out, round);
    buf_u8(&out, expired);
    buf_u64(&out, running_ms);
    if (!out.failed)
        (void)peers_send(d->peers, from, FRAME_ANSWER, CLASS_URGENT, out.bytes, out.len);
}

/* Outcomes are seen in the applied log, not at the Raft leader that took the proposal. */
void dcs_ignored(void *ctx, int err, uint64_t index)
{
    (void)ctx;
    (void)err;
    (void)index;
}

static void dcs_take_propose(struct dcs *d, uint64_t from, struct reader *r)
{
    uint64_t sequence = reader_u64(r);
    struct command c;
    buf_auto out = {.max = 64};
    int rv = ERR_NOTLEADER;

    /* What cannot be decoded must not be committed: every node would stop at it. */
    if (r->failed || command_decode(r->at, r->left, &c) != 0)
        return;
    command_close(&c);
    if (d->engine != NULL)
        rv = dcs_append(d, r->at, r->left, dcs_ignored);
    if (rv == 0)
        return; /* the proposer sees the outcome in its own log */
    buf_u64(&out, sequence);
    buf_u32(&out, (uint32_t)rv);
    if (!out.failed)
        (void)peers_send(d->peers, from, FRAME_OUTCOME, CLASS_NORMAL, out.bytes, out.len);
}

/* A message can reveal that the logs have diverged before the peer channel has compared them. */
static void dcs_take_raft(struct dcs *d, const struct peer_info *peer, const void *bytes, size_t len)
{
    const char *text = hello_verdict_text(HELLO_REFUSED_DIVERGED);
    struct dcs_known *known;

    if (engine_receive(d->engine, peer->id, peer->address, bytes, len) != ERR_CORRUPT)
        return;
    known = dcs_know(d, peer->id);
    if (known != NULL && log_changed(&known->refused, dcs_now(d), 60000, text))
        log_error(d->log, "ignoring the Raft leader %s: %s. One of the two hosts may have been reverted to a snapshot: "
                          "see docs/runbooks/node-down.md#a-host-is-reverted-to-a-snapshot", peer->name, text);
}

int dcs_relay(struct dcs *d, uint64_t to, const void *bytes, size_t len)
{
    return peers_send(d->peers, to, FRAME_RELAY, CLASS_BULK, bytes, len);
}

int dcs_confide(struct dcs *d, uint64_t to, const void *bytes, size_t len)
{
    return peers_call_back(d->peers, to) ? dcs_relay(d, to, bytes, len) : ERR_BUSY;
}

bool dcs_renew_connections(struct dcs *d, uint64_t since_ms)
{
    return peers_renew(d->peers, since_ms);
}

void dcs_follow_ttl(struct dcs *d, uint32_t ttl_ms)
{
    peers_follow_ttl(d->peers, ttl_ms);
}

void dcs_frame(void *ctx, uint64_t from, enum frame_kind kind, const void *bytes, size_t len)
{
    struct dcs *d = ctx;
    const struct peer_info *peer = peers_find(d->peers, from);
    struct lease_promise promise;
    struct reader r;

    if (d->failed || ((from & PEER_GUEST) != 0 && kind != FRAME_JOIN))
        return; /* a guest may ask for a place, nothing else */
    reader_init(&r, bytes, len);
    switch (kind) {
    case FRAME_RAFT:
        if (d->engine != NULL && peer != NULL)
            dcs_take_raft(d, peer, bytes, len);
        break;
    case FRAME_RENEW:
        dcs_take_renew(d, from, &r);
        break;
    case FRAME_PROMISE:
        if (lease_promise_decode(&r, &promise) != 0 || !reader_done(&r))
            break;
        if (lease_holder_promise(&d->holder_lease, from, &promise, dcs_now(d)))
            dcs_counted(d);
        else if (!d->counted && promise.verdict == LEASE_REFUSED_LOCK)
            lease_holder_hurry(&d->holder_lease, dcs_now(d) + FIRST_RENEW_RETRY_MS);
        break;
    case FRAME_ASK:
        dcs_take_ask(d, from, &r);
        break;
    case FRAME_ANSWER: {
        uint8_t what = reader_u8(&r);
        uint64_t epoch = reader_u64(&r), round = reader_u64(&r);
        bool expired = reader_u8(&r) == 1;
        uint64_t running_ms = reader_u64(&r);

        if (reader_done(&r))
            lease_taker_answer(&d->taker, from, epoch, round, what == ASK_EXPIRED && expired, running_ms);
        break;
    }
    case FRAME_STATUS:
        dcs_take_status(d, from, bytes, len);
        break;
    case FRAME_PROPOSE:
        dcs_take_propose(d, from, &r);
        break;
    case FRAME_OUTCOME: {
        uint64_t sequence = reader_u64(&r);

        if (!r.failed)
            forward_nack(&d->forward, sequence, dcs_now(d));
        break;
    }
    case FRAME_JOIN:
        members_take_join(&d->members, from, &r);
        break;
    case FRAME_ADMITTED:
        if (!d->identity_writing && members_take_admitted(&d->members, from, &r))
            dcs_write_identity(d);
        break;
    case FRAME_RELAY:
        if (d->hooks.relayed != NULL)
            d->hooks.relayed(d->hooks.ctx, from, bytes, len);
        break;
    case FRAME_PING:
    case FRAME_COMMITTED:
    case FRAME_KINDS:
        break;
    }
}
