#include "move.h"

#include <assert.h>

struct move move_initial(uint64_t now_ms, uint32_t pause_timeout_ms)
{
    return (struct move){.phase = MOVE_WAITING, .until_ms = now_ms + pause_timeout_ms};
}

static void begin(struct move *m, const struct move_input *in, uint64_t request, bool own)
{
    *m = (struct move){.phase = own ? MOVE_DRAINING : MOVE_WAITING,
                       .request = request,
                       .own = own,
                       .drain_until_ms = in->now_ms + in->drain_timeout_ms,
                       .until_ms = in->now_ms + in->pause_timeout_ms};
}

static enum move_phase next_phase(const struct move *m, const struct move_input *in)
{
    if (m->phase == MOVE_NONE || in->now_ms >= m->until_ms)
        return MOVE_NONE;
    if (m->phase == MOVE_WAITING)
        return in->primary_open || in->no_successor ? MOVE_NONE : MOVE_WAITING;
    if (!in->stop_running)
        return MOVE_WAITING;
    return in->drained || in->now_ms >= m->drain_until_ms ? MOVE_STOPPING : m->phase;
}

void move_advance(struct move *m, const struct move_input *in)
{
    assert(in->pause_timeout_ms > 0);
    if (in->converting)
        m->until_ms = in->now_ms + in->pause_timeout_ms;
    if (in->stop_asked != 0 && !in->no_successor)
        begin(m, in, in->stop_asked, true);
    else if (in->holder_request != 0 && in->holder_request != m->request && !in->no_successor)
        begin(m, in, in->holder_request, false);
    else
        m->phase = next_phase(m, in);
    assert(m->phase == MOVE_NONE || in->now_ms < m->until_ms);
    assert(m->own || m->phase == MOVE_NONE || m->phase == MOVE_WAITING);
}

uint64_t move_published(const struct move *m)
{
    return m->phase == MOVE_DRAINING || m->phase == MOVE_STOPPING ? m->request : 0;
}

uint64_t move_request_for(const struct move *m, bool remote)
{
    return m->phase != MOVE_NONE && (m->own || !remote) ? m->request : 0;
}
