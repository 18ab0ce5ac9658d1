#include "pgquorum/raft/lease.h"

#include <assert.h>
#include <sys/param.h>

/* The Raft leader takes the lock away (design section 4).
 *
 *   IDLE   the lock is free, or its holder was heard within ttl, or this node is not the Raft
 * leader ASK    held, not heard for ttl: the voters are asked who holds a running promise SEAL too
 * few do: seal(epoch) is proposed EXPIRE sealed: the voters are asked whether their promises have
 * run out FREE   a majority said so: free(epoch) is proposed
 *
 *   any state -> IDLE: leadership lost, holder heard again (while held), lock free
 *
 * Asking and sealing are a matter of good manners: a seal that hits a living holder is a needless
 * failover, no more. Safety hangs on EXPIRED answers of a majority after the seal alone. */

enum { ASK_EVERY_MS = 100, ASK_SOONEST_MS = 10, ROUNDS_LATE = 10 };

void lease_taker_init(struct lease_taker *t, uint64_t now_ms)
{
    /* Rounds go on from a number that an earlier life of this process did not reach. */
    *t = (struct lease_taker){
        .started_ms = now_ms, .ask_round = now_ms, .due_ms = UINT64_MAX, .phase = TAKER_IDLE};
}

void lease_taker_applied(struct lease_taker *t, const struct state *s, uint64_t now_ms)
{
    if (s->lock.phase == LOCK_HELD && t->granted_epoch != s->lock.epoch) {
        t->granted_epoch = s->lock.epoch;
        t->granted_ms = now_ms;
    }
}

static enum taker_todo idle(struct lease_taker *t, uint64_t due_ms)
{
    t->phase = TAKER_IDLE;
    t->due_ms = due_ms;
    return TAKER_NOTHING;
}

/* No RENEW of this epoch for ttl, counted from applying the grant or from our own start if later.
 * The start is that of the process, and what was heard before the election counts as well: primary
 * and Raft leader may die together. */
static uint64_t suspect_at_ms(const struct lease_taker *t, const struct lease_voter *self,
                              const struct state *s)
{
    uint64_t since_ms = t->started_ms;

    if (t->granted_epoch == s->lock.epoch)
        since_ms = MAX(since_ms, t->granted_ms);
    if (self->heard_epoch == s->lock.epoch)
        since_ms = MAX(since_ms, self->heard_ms);
    return since_ms + s->lock.ttl_ms;
}

/* A primary that nobody fences may still run, so only an operator who names it as unfenced can take its lock (S22).
 * The state machine would also accept the seal of an abandoned lock, since stored logs have such commands. */
static bool may_seal(const struct state *s)
{
    return !s->lock.unenforced || state_unfenced(s);
}

static enum taker_todo ask(struct lease_taker *t, enum taker_phase phase, uint64_t epoch,
                           uint64_t now_ms)
{
    bool same = phase == t->phase && epoch == t->epoch;

    /* EXPIRED once true stays true; a running promise is news of the moment. */
    if (!same || phase == TAKER_ASK)
        t->answers_nr = 0;
    t->phase = phase;
    t->epoch = epoch;
    t->asked_ms = now_ms;
    t->ask_round++;
    if (!same)
        t->first_round = t->ask_round;
    t->due_ms = now_ms + ASK_EVERY_MS;
    return phase == TAKER_ASK ? TAKER_SEND_ASK : TAKER_SEND_EXPIRE;
}

static void answer_set(struct lease_taker *t, uint64_t id, bool expired, uint64_t running_ms)
{
    unsigned at = 0;

    while (at < t->answers_nr && t->answers[at].id != id)
        at++;
    if (at == VOTERS_MAX)
        return;
    if (at == t->answers_nr) {
        t->answers_nr++;
        t->answers[at].id = id;
        t->answers[at].expired = false;
    }
    t->answers[at].expired |= expired;
    t->answers[at].running_ms = running_ms;
}

static int answer_find(const struct lease_taker *t, uint64_t id)
{
    for (unsigned i = 0; i < t->answers_nr; i++) {
        if (t->answers[i].id == id)
            return (int)i;
    }
    return -1;
}

void lease_taker_answer(struct lease_taker *t, uint64_t id, uint64_t epoch, uint64_t round,
                        bool expired, uint64_t running_ms)
{
    /* Late answers count, too: where the way there and back takes longer than the time between two rounds,
     * there are no others. A promise that was told as running a second ago says little. */
    if (round < t->first_round || round > t->ask_round ||
        (t->phase == TAKER_ASK && t->ask_round - round > ROUNDS_LATE))
        return;
    if ((t->phase == TAKER_ASK || t->phase == TAKER_EXPIRE) && epoch == t->epoch) {
        answer_set(t, id, t->phase == TAKER_EXPIRE && expired, running_ms);
        t->due_ms = 0; /* it may complete a majority */
    }
}

void lease_taker_proposed(struct lease_taker *t)
{
    t->proposal_out = false;
}

/* When to ask again: when the shortest promise that was told of ends, or after a while. */
static uint64_t ask_again_ms(const struct lease_taker *t)
{
    uint64_t in_ms = ASK_EVERY_MS;

    for (unsigned i = 0; i < t->answers_nr; i++) {
        if (!t->answers[i].expired && t->answers[i].running_ms != 0 &&
            t->answers[i].running_ms < in_ms)
            in_ms = t->answers[i].running_ms;
    }
    return t->asked_ms + MAX(in_ms, ASK_SOONEST_MS);
}

static bool is_voter(const uint64_t *voters, unsigned voters_nr, uint64_t id)
{
    for (unsigned i = 0; i < voters_nr; i++) {
        if (voters[i] == id)
            return true;
    }
    return false;
}

/* Voters that answered and hear the holder: their promise is younger than half a ttl, while we have
 * heard nothing for a whole one. *ret_target: the one to lead instead, the holder itself last. */
static unsigned hearing(const struct lease_taker *t, const struct state *s, const uint64_t *voters,
                        unsigned voters_nr, uint64_t self_id, uint64_t *ret_target)
{
    const struct state_member *holder = state_find_member(s, s->lock.holder);
    uint64_t best_ms = 0, target = 0, target_if_none = 0;
    unsigned n = 0;

    for (unsigned i = 0; i < voters_nr; i++) {
        int at = answer_find(t, voters[i]);

        if (at < 0 || voters[i] == self_id || t->answers[at].running_ms <= s->lock.ttl_ms / 2)
            continue;
        n++;
        if (holder != NULL && holder->node_id == voters[i]) {
            target_if_none = voters[i];
        } else if (t->answers[at].running_ms > best_ms) {
            best_ms = t->answers[at].running_ms;
            target = voters[i];
        }
    }
    *ret_target = target != 0 ? target : target_if_none;
    return n;
}

static bool transfer_due(const struct lease_taker *t, const struct state *s, uint64_t now_ms)
{
    return t->transfer_ms == 0 || now_ms - t->transfer_ms >= s->lock.ttl_ms;
}

/* Held, and the holder is silent. */
static enum taker_todo run_ask(struct lease_taker *t, const struct lease_voter *self,
                               const struct state *s, const uint64_t *voters, unsigned voters_nr,
                               uint64_t self_id, uint64_t now_ms)
{
    const struct state_member *holder = state_find_member(s, s->lock.holder);
    unsigned majority = voters_nr / 2 + 1, holding = 0;
    /* Without the link between two sites, only the voter in the third place answers for the holder's side. */
    unsigned enough = holder != NULL && holder->site[0] != 0 ? 1 : majority;
    uint64_t target;

    if (t->phase != TAKER_ASK || t->epoch != s->lock.epoch)
        return ask(t, TAKER_ASK, s->lock.epoch, now_ms);
    if (is_voter(voters, voters_nr, self_id))
        answer_set(t, self_id, false, lease_voter_running_ms(self, s, s->lock.epoch, now_ms));
    for (unsigned i = 0; i < voters_nr; i++) {
        int at = answer_find(t, voters[i]);

        holding += at < 0 || t->answers[at].running_ms > 0; /* no answer: counted as holding one */
    }
    if (holding < majority) {
        t->phase = TAKER_SEAL;
        t->proposal_out = true;
        t->due_ms = UINT64_MAX;
        return TAKER_PROPOSE_SEAL;
    }
    if (hearing(t, s, voters, voters_nr, self_id, &target) >= enough && transfer_due(t, s, now_ms)) {
        t->transfer_ms = now_ms == 0 ? 1 : now_ms;
        t->target = target;
        t->due_ms = ask_again_ms(t);
        return TAKER_TRANSFER;
    }
    if (now_ms >= ask_again_ms(t))
        return ask(t, TAKER_ASK, s->lock.epoch, now_ms);
    t->due_ms = ask_again_ms(t);
    return TAKER_NOTHING;
}

/* Sealed, and the seal applied here. */
static enum taker_todo run_expire(struct lease_taker *t, const struct lease_voter *self,
                                  const struct state *s, const uint64_t *voters, unsigned voters_nr,
                                  uint64_t self_id, uint64_t now_ms)
{
    /* Rule (b) holds for a Raft leader that has applied an entry of its own term: all that was in
     * its log at start lies before that entry. */
    const struct lease_facts facts = {.voter = true, .caught_up = true};
    unsigned expired = 0;
    uint64_t wait_ms;

    if (t->phase != TAKER_EXPIRE || t->epoch != s->lock.epoch)
        return ask(t, TAKER_EXPIRE, s->lock.epoch, now_ms);
    if (is_voter(voters, voters_nr, self_id)) {
        bool mine = lease_voter_expired(self, s, &facts, s->lock.epoch, now_ms, &wait_ms);

        answer_set(t, self_id, mine, wait_ms);
    }
    for (unsigned i = 0; i < voters_nr; i++) {
        int at = answer_find(t, voters[i]);

        expired += at >= 0 && t->answers[at].expired;
    }
    if (expired > voters_nr / 2) { /* a majority of our latest configuration */
        t->phase = TAKER_FREE;
        t->proposal_out = true;
        t->due_ms = UINT64_MAX;
        return TAKER_PROPOSE_FREE;
    }
    if (now_ms >= ask_again_ms(t))
        return ask(t, TAKER_EXPIRE, s->lock.epoch, now_ms);
    t->due_ms = ask_again_ms(t);
    return TAKER_NOTHING;
}

enum taker_todo lease_taker_run(struct lease_taker *t, const struct lease_voter *self,
                                const struct state *s, bool raft_leader, bool own_term,
                                const uint64_t *voters, unsigned voters_nr, uint64_t self_id,
                                uint64_t now_ms)
{
    bool proposing = t->phase == TAKER_SEAL || t->phase == TAKER_FREE;

    assert(voters_nr <= VOTERS_MAX);
    if (!raft_leader || !own_term || voters_nr == 0 || s->lock.phase == LOCK_FREE)
        return idle(t, UINT64_MAX);
    if (t->proposal_out) { /* its end is an event */
        t->due_ms = UINT64_MAX;
        return TAKER_NOTHING;
    }
    if (proposing && t->epoch == s->lock.epoch &&
        (t->phase == TAKER_FREE || s->lock.phase == LOCK_HELD)) {
        /* It ended without effect: a new round, not before a pause, lest we spin. */
        if (now_ms < t->asked_ms + ASK_EVERY_MS) {
            t->due_ms = t->asked_ms + ASK_EVERY_MS;
            return TAKER_NOTHING;
        }
    }
    if (s->lock.phase == LOCK_SEALED)
        return run_expire(t, self, s, voters, voters_nr, self_id, now_ms);
    if (!may_seal(s))
        return idle(t, UINT64_MAX);
    if (now_ms < suspect_at_ms(t, self, s))
        return idle(t, suspect_at_ms(t, self, s));
    return run_ask(t, self, s, voters, voters_nr, self_id, now_ms);
}

uint64_t lease_taker_due_ms(const struct lease_taker *t)
{
    return t->due_ms;
}
