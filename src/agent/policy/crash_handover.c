#include "pgquorum/crash_handover.h"
#include "pgquorum/view.h"

#include <assert.h>
#include <string.h>

enum { STEADY_MS = 60000 }; /* a server that ran this long is not in a crash loop */

/* S20: a result is about one named standby, and about a server that has accepted no writes since. */
static bool invariant(const struct crash_handover *c, const struct ha_view *v)
{
    return c->phase <= CRASH_DOWN ? (c->phase == CRASH_DOWN) == (c->down_ms != 0)
                                  : c->standby[0] != 0 && !pg_is_open(v->pg);
}

static void reset(struct crash_handover *c)
{
    c->phase = c->down_ms != 0 ? CRASH_DOWN : CRASH_IDLE;
}

static void observe(struct crash_handover *c, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    /* Even a requested stop may leave WAL that no standby has (stop_handover.c). */
    bool down = pg->crashed || (v->asked.stop && v->lock.ours && pg->run == PG_RUN_NONE);

    if (down && c->down_ms == 0) {
        c->down_ms = v->now_ms;
        c->in_a_row += pg->crashed;
    } else if (!down) {
        c->down_ms = 0;
    }
    if (pg->run != PG_RUN_UP || c->up_since_ms == 0)
        c->up_since_ms = v->now_ms;
    if (v->now_ms - c->up_since_ms >= STEADY_MS || !v->lock.ours)
        c->in_a_row = 0;
    if (c->phase <= CRASH_DOWN || pg_is_open(pg))
        reset(c);
    else if (c->phase == CRASH_SENDING_TAIL && (!down || !v->lock.ours))
        c->phase = CRASH_UNPROVEN;
    assert(invariant(c, v));
}

static void checked(struct crash_handover *c, const struct ha_event *e)
{
    const struct pg_result *r = e->result;

    c->phase = CRASH_UNPROVEN;
    if (e->kind == EVENT_SUCCEEDED && r->finding == PG_FOUND_LOSSLESS) {
        c->phase = CRASH_LOSSLESS;
    } else if (e->kind == EVENT_SUCCEEDED && r->rest.len > 0) {
        c->phase = CRASH_SENDING_TAIL;
        c->tail_lsn = r->rest.lsn + r->rest.len;
        c->tail_timeline = r->rest.timeline;
        c->tail_ms = e->now_ms;
    }
}

void crash_handover_advance(struct crash_handover *c, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind == EVENT_VIEW) {
        observe(c, v);
    } else if (event_started(e)) {
        reset(c);
    } else if (event_is(e, EVENT_BEGUN, PG_ORDER_CHECK_LOSSLESS)) {
        assert(c->phase == CRASH_DOWN);
        c->phase = CRASH_CHECKING;
        memcpy(c->standby, e->order->upstream.name, sizeof(c->standby));
        c->standby_lsn = e->order->lsn_end;
    } else if (e->operation == PG_ORDER_CHECK_LOSSLESS && c->phase == CRASH_CHECKING) {
        checked(c, e);
    }
}
