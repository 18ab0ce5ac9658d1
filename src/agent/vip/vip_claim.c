#include "pgquorum/agent/vip_claim.h"

#include <assert.h>

enum {
    BACKUP_DELAY_MS = 50,
    LAST_RENEWAL_MS = 1100, /* before the lease ends: the last moment at which a whole second fits into it */
    LEAST_GAIN_MS = 20,
};

/* Whether PostgreSQL's state justifies the address. It stays through a shutdown, or clients would not see their
 * connections close. */
static bool serves(const struct vip_claim *last, const struct vip_facts *f)
{
    bool same_server =
        last->postmaster_pid == (uint64_t)f->postmaster_pid && last->postmaster_start == f->postmaster_start;

    return f->serving || (last->tenure != VIP_NONE && last->epoch == f->epoch && same_server);
}

struct vip_claim vip_claim_next(const struct vip_claim *last, const struct vip_address *configured,
                                const struct vip_facts *f)
{
    struct vip_claim none = {.address = *configured}, next = *last;

    next.address = *configured;
    if (configured->family == 0 || (f->lock_known && !f->holds))
        return none;
    if (!f->lock_known || !f->server_known)
        return next; /* an earlier agent's claim runs on, and is not extended */
    if (!serves(last, f))
        return none;
    if (!f->paused && !f->leased)
        return f->renewed ? none : next;
    assert(f->holds && f->postmaster_pid != 0);
    next.tenure = f->paused ? VIP_PAUSED : VIP_LEASED;
    next.epoch = f->epoch;
    next.remove_ms = f->paused ? 0 : f->remove_ms;
    next.until_ms = f->paused ? 0 : f->until_ms;
    next.postmaster_pid = (uint64_t)f->postmaster_pid;
    next.postmaster_start = f->postmaster_start;
    return next;
}

static bool wanted(const struct vip_claim *claim, const struct vip_moment *m)
{
    if (m->server_gone)
        return false;
    if (claim->tenure == VIP_PAUSED)
        return !m->yielded;
    return claim->tenure == VIP_LEASED && m->now_ms < claim->remove_ms;
}

/* Returns the lifetime to give the address. The kernel accepts only whole seconds, and not zero. */
static uint32_t lifetime_s(const struct vip_claim *claim, uint64_t now_ms)
{
    if (claim->tenure == VIP_PAUSED)
        return VIP_PAUSE_LIFETIME_S;
    return claim->until_ms >= now_ms + 1000 ? (uint32_t)((claim->until_ms - now_ms) / 1000) : 1;
}

/* Returns when to renew the address's lifetime: 0 for at once, INT64_MAX if it already lasts long enough. The guard's
 * thread is due a little later than the agent's, so it acts only if the agent has not. */
static int64_t renewal_ms(const struct vip_claim *claim, const struct vip_moment *m, uint32_t seconds)
{
    int64_t delay_ms = m->backup ? BACKUP_DELAY_MS : 0;
    int64_t even_ms = (int64_t)m->expires_ms - (int64_t)seconds * 1000; /* a renewal before this gains nothing */
    int64_t regular_ms = even_ms + (seconds == 1 ? 500 : 1000) + delay_ms;
    int64_t last_ms = (int64_t)claim->until_ms - LAST_RENEWAL_MS + delay_ms;

    if (m->expires_ms == 0)
        return 0;
    if (claim->tenure == VIP_PAUSED)
        return regular_ms;
    if (m->expires_ms > claim->until_ms && m->expires_ms > m->now_ms + 1000)
        return 0; /* left from a pause: shorten it */
    if (m->expires_ms >= claim->remove_ms)
        return INT64_MAX;
    if (last_ms < even_ms + LEAST_GAIN_MS)
        last_ms = even_ms + LEAST_GAIN_MS;
    return regular_ms < last_ms ? regular_ms : last_ms;
}

struct vip_step vip_step_next(const struct vip_claim *claim, const struct vip_moment *m)
{
    struct vip_step step = {.wanted = wanted(claim, m), .due_ms = m->now_ms + VIP_TICK_MS};
    uint32_t seconds;
    int64_t renew_ms;

    if (!step.wanted)
        return step;
    seconds = lifetime_s(claim, m->now_ms);
    renew_ms = renewal_ms(claim, m, seconds);
    if (renew_ms <= (int64_t)m->now_ms)
        step.lifetime_s = seconds;
    else if ((uint64_t)renew_ms < step.due_ms)
        step.due_ms = (uint64_t)renew_ms;
    if (claim->tenure == VIP_LEASED) {
        if (claim->remove_ms < step.due_ms)
            step.due_ms = claim->remove_ms;
        /* The address is set only within the lease, and expires with it unless less than a second is left. */
        assert(m->now_ms < claim->until_ms && step.due_ms <= claim->until_ms);
        assert(step.lifetime_s <= 1 || m->now_ms + step.lifetime_s * UINT64_C(1000) <= claim->until_ms);
    }
    return step;
}
