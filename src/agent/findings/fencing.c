/* Rules about this node's guard and watchdog. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"

#include <string.h>

enum {
    RENEWAL_MS = 1000, /* a healthy holder's last renewal is more recent */
    DOUBLING_TTL_S = 9 /* leaves a timeout of 4 s, the shortest that some chipsets take */
};

/* Reports a watchdog that may take twice its timeout, and so reset the host after the lease has ended. The agent does
 * not halve the timeout by itself, because a device that is exact would then reset a host that has only stalled. */
static void judge_doubling(struct judgement *j, const struct ha_view *v, const struct watchdog_status *w)
{
    int ttl_s = (int)((v->dynconf->ttl_ms + 999) / 1000);

    if (!w->doubles || (uint32_t)w->timeout_s * 2000 + RENEWAL_MS <= v->dynconf->ttl_ms)
        return;
    ttl_s = ttl_s > DOUBLING_TTL_S ? ttl_s : DOUBLING_TTL_S;
    FINDING_ADD(j, watchdog_late, v->name, v->name, w->timeout_s, ttl_s, ttl_s - (ttl_s - RENEWAL_MS / 1000) / 2);
}

void judge_own_fencing(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    const struct watchdog_status *w = &in->local->watchdog;

    if (w->state == NULL) /* a witness */
        return;
    if (v->local.guard_dead)
        FINDING_ADD(j, guard_dead, v->name, v->name);
    if (strcmp(w->state, "armed") == 0)
        judgement_pass(j, v->name, "%s: the watchdog is armed, with a timeout of %d s", v->name, w->timeout_s);
    else if (judge_informed(in) && w->minimum_ttl_s > (int)(v->dynconf->ttl_ms / 1000))
        FINDING_ADD(j, watchdog_needs_ttl, v->name, v->name, w->minimum_ttl_s, w->minimum_ttl_s);
    else if (judge_informed(in) && v->local.watchdog_failed && !v->local.guard_dead &&
             v->dynconf->ttl_ms < WATCHDOG_TTL_MIN_MS)
        FINDING_ADD(j, watchdog_needs_ttl, v->name, v->name, WATCHDOG_TTL_MIN_MS / 1000, WATCHDOG_TTL_MIN_MS / 1000);
    else if (strcmp(w->state, "failed") == 0)
        FINDING_ADD(j, watchdog_failed, v->name, v->name, w->error);
    else if (v->lock.ours)
        judgement_pass(j, v->name, "%s uses no watchdog (%s); a guard process stops PostgreSQL if the agent fails",
                       v->name, w->state);
    judge_doubling(j, v, w);
    if (w->nowayout)
        FINDING_ADD(j, watchdog_nowayout, v->name, v->name);
}
