#include "lock_model.h"

#include <assert.h>
#include <string.h>

/* Liveness: from here on nothing fails, and every message arrives at once. What the nodes know by
 * then is their memory (promises, pages) and the log; the rest of a state does not matter, so that
 * few states remain. */

void lock_model_settle(struct lock_model *m, const struct model_state *s, struct model_state *ret)
{
    struct model_log log;
    const struct model_lock *end;
    uint8_t gone;

    lock_model_locate(m, s, &log);
    end = &log.locks[s->entries_nr];
    gone = (uint8_t)(end->epoch - 1);
    *ret = (struct model_state){.base = *end, .base_membership = log.memberships[s->entries_nr], .grant = NONE};
    ret->base.epoch = 1;
    for (unsigned i = 0; i < m->scope->nodes; i++) {
        struct model_node *n = &ret->nodes[i];

        *n = s->nodes[i];
        n->must = n->heard = n->heard_renewed = 0;
        if (log.locks[n->applied].epoch != end->epoch || end->phase == LOCK_FREE)
            n->promise_left = 0;
        n->applied = 0;
        if (n->page_epoch != end->epoch || end->phase == LOCK_FREE)
            n->page_epoch = n->page_left = n->page_released = n->holding = n->releasing =
                n->renewed = 0;
        else
            n->page_epoch = (uint8_t)(n->page_epoch - gone);
        if (end->phase == LOCK_SEALED) /* it has applied that, and renews no more */
            n->holding = n->renewed = 0;
    }
}

struct rig { /* a cluster in which all is well */
    struct lock_model *m;
    const struct model_state *s;
    struct model_lock lock;
    uint64_t voters[VOTERS_MAX];
    unsigned voters_nr;
    struct lease_voter memory[NODES_MAX];
    struct lease_facts facts;
};

static void rig_init(struct rig *r, struct lock_model *m, const struct model_state *s)
{
    *r = (struct rig){.m = m, .s = s, .lock = s->base};
    r->voters_nr = lock_model_voters(m->scope->memberships[s->base_membership], r->voters);
    for (unsigned i = 0; i < m->scope->nodes; i++)
        lock_model_voter(m, &s->nodes[i], s->base.epoch, &r->memory[i]);
    r->facts = (struct lease_facts){.generation = 1,
                                    .configuration_index = s->base_membership + 1u,
                                    .voter = true,
                                    .caught_up = true};
}

static void ask_all(struct rig *r, struct lease_taker *t, uint64_t self_id, bool expire,
                    uint64_t now_ms)
{
    for (unsigned i = 0; i < r->voters_nr; i++) {
        const struct lease_voter *v = &r->memory[r->voters[i] - 1];
        const struct state *state = lock_model_state(r->m, &r->lock);
        uint64_t wait_ms = lease_voter_running_ms(v, state, t->epoch, now_ms);
        bool expired =
            expire && lease_voter_expired(v, state, &r->facts, t->epoch, now_ms, &wait_ms);

        if (r->voters[i] != self_id)
            lease_taker_answer(t, r->voters[i], t->epoch, t->ask_round, expired, wait_ms);
    }
}

/* The holder says nothing more: does this Raft leader come to free the lock? */
static bool taken_away(struct rig *r, uint64_t self_id)
{
    enum { STEP_MS = 10, ENOUGH_MS = 2000 };
    struct lease_taker t;

    lease_taker_init(&t, MODEL_NOW_MS);
    for (uint64_t now_ms = MODEL_NOW_MS; now_ms < MODEL_NOW_MS + ENOUGH_MS; now_ms += STEP_MS) {
        enum taker_todo todo = TAKER_SEND_ASK;

        while (todo != TAKER_NOTHING && r->lock.phase != LOCK_FREE) {
            const struct state *state = lock_model_state(r->m, &r->lock);

            lease_taker_applied(&t, state, now_ms);
            todo = lease_taker_run(&t, &r->memory[self_id - 1], state, true, true, r->voters,
                                   r->voters_nr, self_id, now_ms);
            if (todo == TAKER_SEND_ASK || todo == TAKER_SEND_EXPIRE)
                ask_all(r, &t, self_id, todo == TAKER_SEND_EXPIRE, now_ms);
            if (todo == TAKER_PROPOSE_SEAL || todo == TAKER_PROPOSE_FREE) {
                (void)lock_model_apply(r->m, &r->lock,
                                       todo == TAKER_PROPOSE_SEAL ? ENTRY_SEAL : ENTRY_FREE, 0);
                lease_taker_proposed(&t);
            }
        }
    }
    return r->lock.phase == LOCK_FREE;
}

/* The holder goes on: is its renewal counted, and does the next one allow a change of the
 * membership? */
static bool renewed(struct rig *r, unsigned node)
{
    struct model_state s = *r->s;
    /* A shorter lease allows a change only once it outlasts the longer one. */
    uint64_t now_ms = MODEL_NOW_MS + (r->m->scope->lowering ? r->m->scope->ttl_ms : 1);
    struct lease_holder h;

    s.nodes[node].holding = 1;
    lock_model_holder(r->m, &s, node, &h);
    lease_holder_ttl(&h, lock_model_asked_ms(r->m, &r->lock));
    for (unsigned round = 0; round < 2; round++) {
        struct lease_renew msg;
        bool counted = false;

        lease_holder_renew(&h, 1, lock_model_incarnation(node), r->facts.configuration_index,
                           r->voters, r->voters_nr, now_ms, &msg);
        for (unsigned i = 0; i < r->voters_nr; i++) {
            struct lease_promise promise;

            lease_voter_renew(&r->memory[r->voters[i] - 1], lock_model_state(r->m, &r->lock),
                              &r->facts, &msg, now_ms, &promise);
            counted |= lease_holder_promise(&h, r->voters[i], &promise, now_ms);
        }
        if (!counted || !lease_running(&h, now_ms))
            return false;
    }
    return lease_change_allowed(&r->memory[r->voters[0] - 1], lock_model_state(r->m, &r->lock),
                                r->facts.configuration_index);
}

/* Once the longest lease has had time to expire, does the record follow a lowered ttl? */
static bool lowered(struct rig *r, unsigned node)
{
    struct model_state s = *r->s;
    struct model_lock lock = r->lock;
    struct lease_holder h;

    s.nodes[node].holding = 1;
    lock_model_holder(r->m, &s, node, &h);
    lease_holder_ttl(&h, lock_model_asked_ms(r->m, &lock));
    return lease_holder_may_lower(&h, r->m->scope->ttl_low_ms, MODEL_NOW_MS + r->m->scope->ttl_ms) &&
           lock_model_apply(r->m, &lock, ENTRY_LOWER, node) && lock.low;
}

static const char *recover_living(struct rig *r)
{
    unsigned node = r->lock.holder;
    const struct model_node *n;

    if (r->lock.phase != LOCK_HELD)
        return NULL;
    n = &r->s->nodes[node];
    if (n->page_epoch == r->lock.epoch && !n->page_released && !n->releasing) {
        if (r->lock.config == CONFIG_LOW && !lowered(r, node))
            return "dead end: a lowered ttl does not take effect";
        return renewed(r, node) ? NULL : "dead end: a healthy holder's renewal is not counted";
    }
    if (!lock_model_apply(r->m, &r->lock, ENTRY_RELEASE, node))
        return "dead end: the holder cannot release";
    return NULL;
}

const char *lock_model_recover(struct lock_model *m, const struct model_state *settled)
{
    struct rig rig;
    const char *dead;

    rig_init(&rig, m, settled);
    dead = recover_living(&rig);
    if (dead != NULL)
        return dead;
    for (unsigned i = 0; i < rig.voters_nr; i++) {
        uint64_t leader = rig.voters[i];

        rig_init(&rig, m, settled);
        if (!taken_away(&rig, leader))
            return "dead end: the Raft leader cannot free the lock of a silent holder";
        for (unsigned k = 0; k < m->scope->nodes; k++) {
            struct model_lock lock = rig.lock;

            if (m->scope->candidates >> k & 1 && !lock_model_apply(m, &lock, ENTRY_GRANT, k))
                return "dead end: the free lock is granted to nobody";
        }
    }
    return NULL;
}
