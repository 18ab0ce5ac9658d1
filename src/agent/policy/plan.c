#include "plan.h"

#include "pgquorum/agent/policy/reason.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/base/err.h"

#include <assert.h>
#include <stdio.h>

static const struct {
    const char *name, *format;
} reasons[] = {
    {"", ""},
#define REASON(code, format) {#code, format},
#define DETAIL(name, text)
#include "pgquorum/agent/policy/reasons.def"
};

const char *reason_name(enum reason code)
{
    return reasons[code].name;
}

const char *reason_format(enum reason code)
{
    return reasons[code].format;
}

void say_format(struct ha_plan *plan, enum reason code, const char *fmt, ...)
{
    plan->code = code;
    FORMAT_ARGUMENTS(plan->reason, sizeof(plan->reason), fmt);
}

void wake_at(struct ha_plan *plan, uint64_t at_ms)
{
    if (at_ms < plan->wake_ms)
        plan->wake_ms = at_ms;
}

void follow_peer(struct ha_plan *plan, enum ha_role_action role, const struct ha_peer *peer)
{
    plan->role = role;
    plan->upstream = peer->address;
    snprintf(plan->upstream.name, sizeof(plan->upstream.name), "%s", peer->name);
}

void decide_release(const struct ha_view *v, struct ha_plan *plan, const char *successor, uint64_t lsn)
{
    assert(!ha_view_writable(v));
    plan->also |= HA_RELEASE | HA_DROP;
    plan->also &= ~(unsigned)HA_HOLD;
    plan->lsn = lsn;
    plan->timeline = v->last.stopped.timeline != 0 ? v->last.stopped.timeline : v->pg->timeline;
    snprintf(plan->successor, sizeof(plan->successor), "%s", successor);
}
