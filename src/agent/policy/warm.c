#include "pgquorum/agent/policy/warm.h"

#include <assert.h>
#include <sys/param.h>

enum { RETRY_MS = 2000, DOUBLINGS_MAX = 11 };

bool warm_due(struct warm_schedule *s, const struct warm_source *now, uint64_t now_ms)
{
    if (s->epoch != now->epoch && s->next_ms < now_ms + WARM_SETTLE_MS)
        s->next_ms = now_ms + WARM_SETTLE_MS;
    s->epoch = now->epoch;
    return now->intake != 0 && now_ms >= s->next_ms &&
           (now->intake != s->loaded.intake || now->epoch != s->loaded.epoch ||
            now->postmaster_us != s->loaded.postmaster_us);
}

void warm_ended(struct warm_schedule *s, const struct warm_result *result, unsigned standbys, uint64_t now_ms)
{
    uint64_t pause_ms = (uint64_t)RETRY_MS << MIN(s->failures, DOUBLINGS_MAX);

    assert(standbys > 0);
    s->failures = result != NULL ? 0 : s->failures + 1;
    if (result == NULL) {
        s->loaded = (struct warm_source){0};
    } else {
        uint64_t cost_ms = result->list_ms * standbys * WARM_PRIMARY_SHARE + result->load_ms * WARM_OWN_SHARE;
        uint64_t saved_ms = s->credit_ms + now_ms - MIN(now_ms, s->credit_at_ms);

        if (s->credit_at_ms == 0 || saved_ms > WARM_CREDIT_MS)
            saved_ms = WARM_CREDIT_MS;
        pause_ms = result->no_module ? WARM_PAUSE_MAX_MS : cost_ms - MIN(cost_ms, saved_ms);
        s->credit_ms = saved_ms - MIN(cost_ms, saved_ms);
        s->credit_at_ms = now_ms + MIN(pause_ms, WARM_PAUSE_MAX_MS);
    }
    s->next_ms = now_ms + MIN(pause_ms + WARM_PAUSE_MIN_MS, WARM_PAUSE_MAX_MS);
}
