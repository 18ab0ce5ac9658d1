#include "state_private.h"

#include "pgquorum/raft/released.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* The lock, the only record with phases:
 *
 *           grant(e+1)          seal(e)            free(e)
 *    FREE(e) --------> HELD(e+1) -----> SEALED(e+1) -----> FREE(e+1)
 *                       |                |
 *                       +-- release(e+1)-+--------------> FREE(e+1), with the facts of the release
 *
 * There is no way back from SEALED to HELD, and the epoch grows by one at each grant. Everything
 * that does not fit is rejected here, alike on every node: duplicates, late ones, those of a
 * deposed Raft leader. All records of the holder (status, sync, history, failsafe, ttl, marks) are
 * accepted only at its epoch and only while HELD: what a holder on its way out still sends cannot
 * land in the time of its successor.
 *
 * Pause. UNENFORCED(e): the holder no longer stops its PostgreSQL at the lease end, so an ordinary
 * seal is rejected (only `unfenced` passes: the operator named the holder and answers for it).
 * ABANDONED(e): an operator stopped the agent in pause and left PostgreSQL running on purpose; from
 * then on nobody renews and nobody will say ENFORCED, so the ordinary seal (by time-out) passes
 * again: the operator's act stands for the enforcement. The guard of design section 4 stays as it
 * is in every other case: a crash or an isolation of a paused holder sets no mark. An agent that
 * comes back to its epoch before the seal takes charge by a new UNENFORCED or ENFORCED, which ends
 * ABANDONED. Both marks stay in the record until the next grant, so that history can say how the
 * last epoch ended; only a release, which states that no PostgreSQL is writable, wipes them. */

struct state_words state_lock_words(const struct state_lock *lock)
{
    struct state_words words;

    if (lock->phase == LOCK_HELD)
        snprintf(words.text, sizeof words.text, "%s holds the lock in epoch %" PRIu64, lock->holder,
                 lock->epoch);
    else if (lock->phase == LOCK_SEALED)
        snprintf(words.text, sizeof words.text,
                 "the lock is being revoked from %s, epoch %" PRIu64, lock->holder, lock->epoch);
    else if (lock->epoch == 0)
        snprintf(words.text, sizeof words.text, "the lock was never granted");
    else
        snprintf(words.text, sizeof words.text, "the lock is free since epoch %" PRIu64 " of %s",
                 lock->epoch, lock->holder);
    return words;
}

bool state_held_at(const struct state *s, uint64_t epoch, struct state_result *ret)
{
    if (s->lock.phase == LOCK_HELD && s->lock.epoch == epoch)
        return true;
    state_reject(ret, "not held in epoch %" PRIu64 ": %s", epoch, state_lock_words(&s->lock).text);
    return false;
}

bool state_led_at(const struct state *s, uint64_t epoch, struct state_result *ret)
{
    if (!state_held_at(s, epoch, ret))
        return false;
    if (state_holder_deposed(s))
        state_reject(ret, "a restore or rollback replaces the data of %s", s->lock.holder);
    return !state_holder_deposed(s);
}

/* A late command about the other version's timelines must not count for this one's. */
bool state_promoted_at(const struct state *s, uint64_t epoch, struct state_result *ret)
{
    if (!state_held_at(s, epoch, ret))
        return false;
    if (state_holder_upgraded(s) || (s->transition.upgrading && state_holder_deposed(s))) {
        state_reject(ret, "the system identifier has changed in epoch %" PRIu64, epoch);
        return false;
    }
    return true;
}

static bool ttl_fits(uint32_t ttl_ms, struct state_result *ret)
{
    if (ttl_ms > 0 && ttl_ms <= TTL_MS_MAX)
        return true;
    state_reject(ret, "ttl of %" PRIu32 " ms is outside 1..%d", ttl_ms, TTL_MS_MAX);
    return false;
}

static bool grant_allowed(const struct state *s, const struct command *c, struct state_result *ret)
{
    const struct state_lock *lock = &s->lock;
    const struct state_member *member = state_find_member(s, c->grant.name);

    if (lock->phase != LOCK_FREE)
        state_reject(ret, "%s", state_lock_words(lock).text);
    else if (c->grant.epoch != lock->epoch + 1)
        state_reject(ret, "epoch %" PRIu64 " was asked for, the next one is %" PRIu64,
                     c->grant.epoch, lock->epoch + 1);
    else if (c->grant.name[0] == 0)
        state_reject(ret, "a grant needs the name of the holder");
    else if (state_find_removed(s, 0, c->grant.incarnation) != NULL)
        state_reject(ret, "%s was removed from the cluster", c->grant.name);
    else if (member != NULL && member->role == MEMBER_WITNESS)
        state_reject(ret, "%s is a witness: it has no PostgreSQL", c->grant.name);
    else if (transition_bars(&s->transition, c->grant.name)) /* S44 */
        state_reject(ret, "a restore or upgrade has set %s aside, and it has not caught up since", c->grant.name);
    else if (transition_below_floor(&s->transition, c->grant.timeline, c->grant.lsn)) /* S45 */
        state_reject(ret, "a restore has discarded the data of %s: only timeline %" PRIu32 " and later ones count",
                     c->grant.name, s->transition.floor);
    else if (s->failsafe.ids_nr > 0 &&
             (member == NULL || member->incarnation != c->grant.incarnation || !state_failsafe_allows(s, member->node_id)))
        state_reject(ret, "%s is not in the failsafe record of %s, which may still be primary: start a node that is",
                     c->grant.name, lock->holder);
    else if (s->sync.active && !c->grant.override && !state_sync_has(s, c->grant.name))
        state_reject(ret, "%s is not in the synchronous set of %s and may lack acknowledged writes",
                     c->grant.name, s->sync.primary);
    else if (c->grant.request_id != 0 && c->grant.request_id != s->request.id)
        state_reject(ret, "request %" PRIu64 " is not pending any more", c->grant.request_id);
    else
        return ttl_fits(c->grant.ttl_ms, ret);
    return false;
}

/* PostgreSQL names a new timeline by the history files that it has itself, so two standbys that do not
 * know of each other's promotion would both take the same number (S8). Each promotion is given one instead,
 * above every number that any had before or that the new holder has. Whoever has a primary's data, or leads a
 * standby cluster, is not to be promoted and gets none; one that no promotion was begun with is given again. So
 * numbers are left out only where a promotion broke off, and who looks for the newest one by counting finds it. */
static uint32_t next_timeline(const struct state_lock *lock, uint32_t timeline, bool promotion)
{
    uint32_t top = lock->timeline_top > timeline ? lock->timeline_top : timeline;

    return promotion && top < UINT32_MAX ? top + 1 : top;
}

bool state_holder_was_elected(const struct state *s)
{
    const struct state_request *request = &s->request;

    return request->last_id == 0 || (request->last_grant_epoch != 0 && request->last_grant_epoch != s->lock.epoch);
}

unsigned state_rule_grant(struct state *s, struct command *c, struct state_result *ret)
{
    char granted[REASON_LEN];

    if (!grant_allowed(s, c, ret))
        return 0;
    s->lock = (struct state_lock){
        .phase = LOCK_HELD,
        .incarnation = c->grant.incarnation,
        .epoch = c->grant.epoch,
        .ttl_ms = c->grant.ttl_ms,
        .granted_index = ret->index,
        .grant_timeline = c->grant.timeline,
        .grant_lsn = c->grant.lsn,
        .timeline = s->lock.timeline,
        .timeline_top = next_timeline(&s->lock, c->grant.timeline, c->type == COMMAND_GRANT),
        .timeline_ours = c->type == COMMAND_GRANT,
    };
    memcpy(s->lock.holder, c->grant.name, sizeof s->lock.holder);
    s->sync_before = s->sync;
    s->sync_before_epoch = c->grant.epoch;
    s->transition.heir[0] = '\0';
    if (c->grant.request_id == 0)
        return STATE_LOCK;
    released_grant_reason(&s->lock, granted);
    state_end_request(s, "%s", granted);
    return STATE_LOCK | STATE_REQUEST;
}

unsigned state_rule_seal(struct state *s, struct command *c, struct state_result *ret)
{
    if (!state_held_at(s, c->seal.epoch, ret))
        return 0;
    if (s->lock.unenforced && !s->lock.abandoned && !c->seal.unfenced)
        return state_reject(ret,
                            "%s is not fenced (maintenance mode): its PostgreSQL may be writable; only a failover "
                            "that names it as unfenced revokes the lock", s->lock.holder);
    s->lock.phase = LOCK_SEALED;
    return STATE_LOCK;
}

static void lock_end(struct state *s, bool released)
{
    assert(s->lock.phase != LOCK_FREE);
    s->lock.phase = LOCK_FREE;
    s->lock.released = released;
}

unsigned state_rule_free(struct state *s, struct command *c, struct state_result *ret)
{
    if (s->lock.phase != LOCK_SEALED || s->lock.epoch != c->free.epoch)
        return state_reject(ret, "the lock of epoch %" PRIu64 " is not being revoked: %s", c->free.epoch,
                            state_lock_words(&s->lock).text);
    lock_end(s, false);
    return STATE_LOCK;
}

/* A candidate records its own synchronous set before it opens. When it does not open, nobody has acknowledged anything
 * under that set, and whoever was in the former one has everything, the old primary above all. */
static bool sync_back(struct state *s, uint64_t index)
{
    if (s->sync_before_epoch != s->lock.epoch || s->sync_before.version == s->sync.version)
        return false;
    s->sync = s->sync_before;
    s->sync.version = index;
    return true;
}

unsigned state_rule_release(struct state *s, struct command *c, struct state_result *ret)
{
    bool unused = c->type == COMMAND_RELEASE_UNUSED && s->lock.timeline_ours && s->lock.timeline_top > s->lock.timeline;

    if (s->lock.phase == LOCK_FREE || s->lock.epoch != c->release.epoch)
        return state_reject(ret, "nothing to release in epoch %" PRIu64 ": %s", c->release.epoch,
                            state_lock_words(&s->lock).text);
    if (s->lock.incarnation != c->release.incarnation)
        return state_reject(ret, "only %s itself may release epoch %" PRIu64, s->lock.holder, c->release.epoch);
    lock_end(s, true);
    if (unused) {
        s->lock.timeline_top--;
        c->release.lsn = c->release.timeline = 0; /* a standby's, which others may be ahead of */
    }
    s->lock.timeline_ours = false;
    s->lock.unenforced = false;
    s->lock.abandoned = false;
    s->lock.release_lsn = c->release.lsn;
    s->lock.release_timeline = c->release.timeline;
    memcpy(s->lock.successor, c->release.successor, sizeof s->lock.successor);
    return unused && sync_back(s, ret->index) ? STATE_LOCK | STATE_SYNC : STATE_LOCK;
}

/* Only while held: once sealed, voters count their wait by the record as it was. */
unsigned state_rule_ttl(struct state *s, struct command *c, struct state_result *ret)
{
    if (!state_held_at(s, c->ttl.epoch, ret) || !ttl_fits(c->ttl.ttl_ms, ret))
        return 0;
    if (c->ttl.ttl_ms < s->lock.ttl_ms)
        return state_reject(ret, "within an epoch the ttl only grows: it is %" PRIu32 " ms already", s->lock.ttl_ms);
    if (c->ttl.ttl_ms == s->lock.ttl_ms)
        return 0;
    s->lock.ttl_ms = c->ttl.ttl_ms;
    return STATE_LOCK;
}

/* The holder proposes this when none of its leases is longer. It asks for a longer one again only after it has applied
 * a newer configuration, so a command that arrives after such a change must have no effect. */
unsigned state_rule_ttl_lower(struct state *s, struct command *c, struct state_result *ret)
{
    if (!state_held_at(s, c->ttl.epoch, ret) || !ttl_fits(c->ttl.ttl_ms, ret))
        return 0;
    if (c->ttl.config_version != s->config.version)
        return state_reject(ret, "the dynamic configuration has changed since version %" PRIu64, c->ttl.config_version);
    if (c->ttl.ttl_ms >= s->lock.ttl_ms)
        return 0;
    s->lock.ttl_ms = c->ttl.ttl_ms;
    return STATE_LOCK;
}

unsigned state_rule_mark(struct state *s, struct command *c, struct state_result *ret)
{
    struct state_lock *lock = &s->lock;
    bool unenforced, abandoned;

    if (!state_held_at(s, c->mark.epoch, ret))
        return 0;
    if (strcmp(lock->holder, c->mark.name) != 0)
        return state_reject(ret, "%s does not hold the lock: %s", c->mark.name, state_lock_words(lock).text);
    abandoned = c->type == COMMAND_ABANDONED;
    unenforced = abandoned ? lock->unenforced : c->type == COMMAND_UNENFORCED;
    if (lock->unenforced == unenforced && lock->abandoned == abandoned)
        return 0;
    lock->unenforced = unenforced;
    lock->abandoned = abandoned;
    return STATE_LOCK;
}

/* Also a number above the reserved one counts: PostgreSQL may have found newer ones in its archive. */
unsigned state_rule_timeline(struct state *s, struct command *c, struct state_result *ret)
{
    struct state_lock *lock = &s->lock;
    struct state_member *holder = state_member_to_change(s, lock->holder);

    if (!state_promoted_at(s, c->timeline.epoch, ret))
        return 0;
    if (c->timeline.timeline <= lock->timeline)
        return state_reject(ret, "timeline %" PRIu32 " is not newer than %" PRIu32, c->timeline.timeline,
                            lock->timeline);
    lock->timeline = c->timeline.timeline;
    if (holder != NULL)
        holder->led_timeline = lock->timeline;
    if (lock->timeline_top < lock->timeline)
        lock->timeline_top = lock->timeline;
    return STATE_LOCK;
}
