#include "pgquorum/agent/policy/pause_end.h"

#include "pgquorum/agent/policy/guard_state.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"

enum {
    ENDING_MS = 8000,   /* from `resume`; a primary that has no lock by then is fenced */
    AWAITED_MS = 10000, /* longer, because the members hear of `resume` at different times */
};

static bool resumed_within(const struct ha_view *v, uint64_t ms)
{
    return v->lock.resumed_ms != 0 && v->now_ms < v->lock.resumed_ms + ms;
}

bool pause_admits_hand_start(const struct ha_view *v)
{
    return v->dynconf->pause || resumed_within(v, ENDING_MS);
}

bool pause_end_needs_inspection(const struct ha_view *v)
{
    return !v->dynconf->pause && resumed_within(v, ENDING_MS) && v->pg->data == PG_DATA_USED &&
           v->pg->run == PG_RUN_NONE && v->last.inspection_begun_ms < v->lock.resumed_ms;
}

bool pause_lasts_here(const struct ha_view *v)
{
    bool may_find_primary = pause_end_needs_inspection(v) || v->pg->order == PG_ORDER_LOOK;
    bool others_lead = v->lock.phase != LOCK_FREE && !v->lock.ours;

    if (v->dynconf->pause)
        return true;
    return resumed_within(v, ENDING_MS) && !others_lead && (may_find_primary || guard_state_manual(&v->guard));
}

uint64_t pause_end_awaited_ms(const struct ha_view *v)
{
    if (!resumed_within(v, AWAITED_MS))
        return 0;
    EACH_OF(v->peers, v->peers_nr, peer) {
        if (peer->fresh && peer->pause)
            return v->lock.resumed_ms + AWAITED_MS;
    }
    return 0;
}
