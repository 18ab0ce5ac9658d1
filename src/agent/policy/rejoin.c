#include "pgquorum/rejoin.h"
#include "pgquorum/upstream.h"

#include <assert.h>

enum { RECOMPARE_MS = 30000 }; /* a standby that does not stream is compared again */

static bool invariant(const struct rejoin *r, const struct ha_view *v)
{
    return (r->phase == REJOIN_PRIMARY) == pg_is_open(v->pg) &&
           (r->phase != REJOIN_UNKNOWN || !v->raft.ready || !pg_role_known(v->pg)) &&
           (!v->raft.ready || r->epoch == v->lock.epoch);
}

/* A standby that diverged within a segment streams again and again for a moment: the start of that segment, on the
 * timeline that the primary has left. PostgreSQL has compared the histories only on the primary's own timeline. */
static bool streams(const struct ha_view *v, const struct pg_facts *pg, const struct ha_peer *origin)
{
    return pg->receiver_streaming && pg->timeline >= v->cluster.timeline &&
           (origin == NULL || pg->timeline >= origin->timeline);
}

static void observe_divergence(struct rejoin *r, const struct ha_view *v, const struct ha_peer *origin)
{
    const struct pg_facts *pg = v->pg;
    bool standby = pg->run == PG_RUN_UP && pg->recovery;

    if (v->raft.ready && r->epoch != v->lock.epoch) {
        r->epoch = v->lock.epoch;
        r->divergence = PG_FOUND_NOTHING;
        r->rewind_failed_ms = 0;
    }
    /* Not streaming counts only against a primary that is there to stream from. */
    if (streams(v, pg, origin) || !standby || r->streaming_ms == 0 || origin == NULL || !origin->fresh ||
        !origin->primary)
        r->streaming_ms = v->now_ms;
    if (streams(v, pg, origin) ||
        (r->divergence == PG_FOUND_SAME && !v->config.nostream && v->now_ms - r->streaming_ms >= RECOMPARE_MS &&
         v->now_ms - r->compared_ms >= RECOMPARE_MS))
        r->divergence = PG_FOUND_NOTHING;
    if (!standby || pg->replayed_lsn > r->wal_gone_lsn)
        r->wal_gone_lsn = 0; /* it has come from elsewhere */
}

static void observe(struct rejoin *r, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    const struct ha_peer *origin = ha_origin(v);
    bool stopped_primary = pg->run == PG_RUN_NONE && pg->data == PG_DATA_USED && !pg->standby_signal;

    observe_divergence(r, v, origin);
    if (r->phase == REJOIN_UNVERIFIED && streams(v, pg, origin))
        r->phase = v->raft.ready ? REJOIN_STANDBY : REJOIN_UNKNOWN;
    if (pg_is_open(pg))
        r->phase = REJOIN_PRIMARY;
    else if (r->phase == REJOIN_PRIMARY || (stopped_primary && r->divergence != PG_FOUND_SAME))
        r->phase = REJOIN_UNVERIFIED;
    else if (r->phase == REJOIN_UNKNOWN && v->raft.ready && pg_role_known(pg))
        r->phase = v->local.led_here && !streams(v, pg, origin) ? REJOIN_UNVERIFIED : REJOIN_STANDBY;
    if (r->start == REJOIN_CLONED && pg->run == PG_RUN_UP)
        r->start = REJOIN_PLAIN;
    assert(invariant(r, v));
}

static void found(struct rejoin *r, enum pg_finding finding)
{
    r->divergence = finding;
    if (finding == PG_FOUND_SAME && r->phase != REJOIN_PRIMARY)
        r->phase = REJOIN_STANDBY;
}

static void succeeded(struct rejoin *r, const struct ha_view *v, const struct ha_event *e)
{
    if (event_started(e))
        r->streaming_ms = e->now_ms;
    if (r->start == REJOIN_DEMOTED && (event_started(e) || e->operation == PG_ORDER_PROMOTE))
        r->start = REJOIN_PLAIN;
    if (e->operation == PG_ORDER_START_STANDBY && r->divergence == PG_FOUND_SAME) {
        r->divergence = PG_FOUND_NOTHING;
    } else if (e->operation == PG_ORDER_REWIND) {
        found(r, PG_FOUND_SAME);
    } else if (e->operation == PG_ORDER_CLONE) {
        found(r, PG_FOUND_SAME);
        r->start = REJOIN_CLONED;
        r->rewind_failed_ms = 0;
    } else if (e->operation == PG_ORDER_CHECK_DIVERGENCE &&
               r->check_epoch == v->lock.epoch) { /* else an earlier primary */
        found(r, e->result->finding);
        r->compared_ms = e->now_ms;
        r->wal_gone_lsn = e->result->wal_gone ? e->result->lsn : 0;
    }
}

void rejoin_advance(struct rejoin *r, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind == EVENT_VIEW)
        observe(r, v);
    else if (e->kind == EVENT_KILLED || (event_is(e, EVENT_BEGUN, PG_ORDER_STOP) && e->writable))
        r->start = REJOIN_DEMOTED;
    else if (event_is(e, EVENT_BEGUN, PG_ORDER_CHECK_DIVERGENCE))
        r->check_epoch = v->lock.epoch;
    else if (event_is(e, EVENT_FAILED, PG_ORDER_REWIND) && rejoin_rewind_refused(e->result))
        r->rewind_failed_ms = e->now_ms;
    else if (e->kind == EVENT_SUCCEEDED)
        succeeded(r, v, e);
}
