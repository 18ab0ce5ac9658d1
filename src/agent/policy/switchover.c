#include "pgquorum/switchover.h"
#include "pgquorum/restart.h"
#include "pgquorum/view.h"

#include <assert.h>

static bool invariant(const struct switchover *s, const struct ha_view *v)
{
    if (switchover_begun(s))
        return s->request_id != 0;
    return s->phase == SWITCHOVER_IDLE ? !v->cluster.request_due : s->request_id == v->request.id;
}

static void note_request(struct switchover *s, const struct ha_view *v)
{
    uint64_t at_us = v->request.scheduled_at_us;

    if (s->request_id != v->request.id) {
        s->request_id = v->request.id;
        s->due_ms = v->now_ms;
        s->open_ms = 0;
        if (at_us != 0 && schedule_missed(at_us, v->wall_us, v->dynconf->loop_wait_ms))
            s->missed_id = s->request_id;
    }
    if (s->open_ms == 0 && v->pg->run == PG_RUN_UP && !v->pg->recovery)
        s->open_ms = v->now_ms;
}

/* L6: after a failed start, too, so that another member may take over. */
static bool ends(const struct ha_view *v, const struct ha_event *e)
{
    return event_started(e) || event_is(e, EVENT_FAILED, PG_ORDER_START_PRIMARY) ||
           (e->kind == EVENT_EXECUTED && v->pg->run == PG_RUN_UP && v->pg->order == PG_ORDER_NONE);
}

void switchover_advance(struct switchover *s, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind == EVENT_VIEW && v->cluster.request_due)
        note_request(s, v);
    if (!switchover_begun(s) || ends(v, e)) {
        s->phase = switchover_missed(s) ? SWITCHOVER_MISSED : SWITCHOVER_DUE;
        if (!v->cluster.request_due)
            s->phase = SWITCHOVER_IDLE;
    }
    if (event_is(e, EVENT_BEGUN, PG_ORDER_STOP) && e->request_id != 0) {
        assert(e->request_id == s->request_id && !switchover_missed(s));
        s->phase = SWITCHOVER_STOPPING;
        s->stop_ms = v->now_ms;
    }
    if (e->kind == EVENT_VIEW && s->phase == SWITCHOVER_STOPPING && v->pg->run == PG_RUN_NONE &&
        v->pg->order == PG_ORDER_NONE)
        s->phase = SWITCHOVER_HANDING_OVER;
    if (e->kind == EVENT_VIEW && s->phase == SWITCHOVER_HANDING_OVER && !v->lock.ours)
        s->phase = SWITCHOVER_RELEASED;
    assert(invariant(s, v));
}
