/* Decides each step of a drain (drain.h). */

#include "pgquorum/agent/policy/drain.h"

#include <assert.h>

enum drain_step drain_begin(struct drain *d, uint64_t now_ms)
{
    *d = (struct drain){.began_ms = now_ms, .swept_ms = now_ms, .finish_ms = now_ms + DRAIN_SHORT_MS};
    return DRAIN_END_LONG;
}

/* A commit that is released frees its locks, so the transactions that have queued behind it get their time anew. */
static void note_look(struct drain *d, const struct drain_look *look, uint64_t now_ms)
{
    bool advanced = look->confirmed != d->seen.confirmed;

    if (d->seen.waiting == 0 || advanced)
        d->stalled_ms = now_ms;
    if (d->seen.waiting > 0 && advanced)
        d->finish_ms = now_ms + DRAIN_SHORT_MS;
    d->seen = *look;
}

static bool awaits_commit(const struct drain *d, uint64_t now_ms)
{
    return d->seen.waiting > 0 && now_ms < d->stalled_ms + DRAIN_STANDBY_MS;
}

/* A batch job is ended early, because the commits and the shutdown would have to wait for all its WAL. */
static enum drain_step while_finishing(struct drain *d, uint64_t now_ms)
{
    if (now_ms >= d->began_ms + DRAIN_LIMIT_MS || (now_ms >= d->finish_ms && !awaits_commit(d, now_ms))) {
        d->ending = true;
        d->finish_ms = now_ms + DRAIN_SHORT_MS;
        return DRAIN_END_ALL;
    }
    if (now_ms < d->swept_ms + DRAIN_SHORT_MS)
        return DRAIN_LOOK;
    d->swept_ms = now_ms;
    return DRAIN_END_LONG;
}

static enum drain_step while_ending(const struct drain *d, uint64_t now_ms)
{
    bool others_may_end = d->seen.open > d->seen.waiting && now_ms < d->finish_ms;

    if (now_ms >= d->began_ms + DRAIN_LIMIT_MS + DRAIN_SHORT_MS)
        return DRAIN_DONE;
    return others_may_end || awaits_commit(d, now_ms) ? DRAIN_END_ALL : DRAIN_DONE;
}

enum drain_step drain_next(struct drain *d, const struct drain_look *look, uint64_t now_ms)
{
    enum drain_step step = DRAIN_DONE;

    note_look(d, look, now_ms);
    if (look->open > 0)
        step = d->ending ? while_ending(d, now_ms) : while_finishing(d, now_ms);
    assert(step != DRAIN_DONE || !awaits_commit(d, now_ms) || now_ms >= d->began_ms + DRAIN_LIMIT_MS);
    return step;
}
