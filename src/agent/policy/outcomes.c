#include "pgquorum/agent/policy/outcomes.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/rejoin.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"

#include <stdio.h>
#include <string.h>

/* primary_start_timeout also covers a recovery that the postmaster or an earlier agent began. Its value 0 asks for a
 * failover instead of a recovery; a start that happens anyway gets promotion_timeout. */
static void observe_start(struct outcomes *o, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    uint32_t timeout_ms = v->dynconf->primary_start_timeout_ms;
    /* A server that only rejects the agent's login may be serving clients. */
    bool recovers = pg->run == PG_RUN_STARTING && !pg->standby_signal && pg->problem[0] == 0;
    bool starting = pg->order == PG_ORDER_START_PRIMARY || (pg->order == PG_ORDER_NONE && recovers);
    /* The deadline may have been set before the first login. PostgreSQL checks logins only once it has started. */
    bool was_started = pg->adopted && pg->order == PG_ORDER_NONE && pg->login_rejected;

    if (pg_is_open(pg))
        o->start_deadline_ms = 0;
    if (!v->lock.ours || was_started)
        o->start_deadline_ms = 0;
    else if (starting && o->start_deadline_ms == 0)
        o->start_deadline_ms = v->now_ms + (timeout_ms != 0 ? timeout_ms : v->dynconf->promotion_timeout_ms);
}

/* The wait for the primary's slots is counted from the end of its start, which has deadlines of its own. */
static void observe_upgraded_primary(struct outcomes *o, const struct ha_view *v)
{
    const struct ha_peer *holder;

    if (v->now_ms >= o->slots_until_ms || v->pg->run != PG_RUN_NONE)
        return;
    holder = ha_view_peer(v, v->lock.holder);
    if (holder != NULL && holder->fresh && !holder->running && (holder->obstacles & OBSTACLE_BIT(OBSTACLE_BUSY)) != 0)
        o->slots_until_ms = v->now_ms + UPGRADE_SLOTS_MS;
}

static void observe(struct outcomes *o, const struct ha_view *v)
{
    observe_upgraded_primary(o, v);
    if (v->raft.ready && o->epoch != v->lock.epoch) {
        o->epoch = v->lock.epoch;
        o->clone_failed_ms = o->clone_failures = 0;
        o->unreadable_lsn = 0;
        if (v->cluster.initialized) /* a failed initdb is remembered: others have their turn */
            o->other_failed_ms = 0;
    }
    if (v->pg->data != PG_DATA_USED || (v->pg->run == PG_RUN_UP && v->pg->query_ms != 0))
        o->unreadable_lsn = 0;
    if (o->clone_failures == 0)
        o->old_data_kept = false;
    if (v->pg->run != PG_RUN_NONE) /* a running server may write beyond the position of its last stop */
        o->stopped = (struct final_position){0};
    observe_start(o, v);
}

static void succeeded(struct outcomes *o, const struct ha_view *v, const struct ha_event *e)
{
    if (e->operation == PG_ORDER_CHECK_DIVERGENCE)
        o->unreadable_lsn = o->begun_epoch == v->lock.epoch ? e->result->unreadable_lsn : 0;
    if (event_started(e)) {
        o->start_failed_ms = o->start_deadline_ms = 0;
    } else if (e->operation == PG_ORDER_PROMOTE) {
        o->start_failed_ms = o->promote_failed_ms = 0;
    } else if (e->operation == PG_ORDER_STOP) {
        o->stopped = (struct final_position){e->result->timeline, e->result->lsn, v->pg->control.checkpoint_lsn, false};
    } else if (e->operation == PG_ORDER_RECLAIM) { /* the data has changed, so its WAL ends elsewhere */
        o->stopped = (struct final_position){0};
        o->slots_until_ms = e->now_ms + UPGRADE_SLOTS_MS;
    } else if (e->operation == PG_ORDER_POST_BOOTSTRAP) {
        o->post_bootstrap_done = true;
    } else if (e->operation == PG_ORDER_CLONE) {
        o->clone_failed_ms = o->clone_failures = 0;
        o->start_failed_ms = 0; /* that was about other data */
    } else if (e->operation == PG_ORDER_RESUME_REPLAY) {
        o->replay_resumed_us = v->wall_us;
    } else if (e->operation == PG_ORDER_LOOK) {
        o->inspected_ms = e->now_ms;
    } else if (e->operation == PG_ORDER_CHECK_DIVERGENCE && e->result->finding == PG_FOUND_NOTHING &&
               o->begun_epoch == v->lock.epoch) {
        o->other_failed_ms = e->now_ms;
    }
}

/* Whether the next operation must wait after this failure. It need not if the plan has expected that outcome. */
static bool delays_retry(const struct ha_view *v, const struct ha_event *e)
{
    switch (e->operation) {
    case PG_ORDER_CHECK_LOSSLESS:
    case PG_ORDER_SALVAGE:
        return false;
    case PG_ORDER_STOP:
        return !v->hang.killed;
    case PG_ORDER_CHECK_DIVERGENCE: /* an election cancels it, and must not wait */
        return e->result->err != ERR_CANCELED;
    case PG_ORDER_REWIND:
        return !rejoin_rewind_refused(e->result);
    default:
        return true;
    }
}

static void failed(struct outcomes *o, const struct ha_view *v, const struct ha_event *e)
{
    o->bootstrap_failures += e->operation == PG_ORDER_INITDB || e->operation == PG_ORDER_POST_BOOTSTRAP;
    if (e->operation == PG_ORDER_START_PRIMARY || e->operation == PG_ORDER_START_STANDBY) {
        o->start_failed_ms = e->now_ms;
    } else if (e->operation == PG_ORDER_PROMOTE) {
        o->promote_failed_ms = e->now_ms;
    } else if (e->operation == PG_ORDER_CLONE) {
        o->clone_failed_ms = e->now_ms;
        o->old_data_kept = e->result->old_data_kept;
        o->source_damaged = strstr(e->result->errmsg, "checksum error occurred") != NULL;
        o->clone_failures += e->result->err != ERR_CANCELED;
        snprintf(o->clone_error, sizeof(o->clone_error), "%.159s", e->result->errmsg);
        for (char *at = strchr(o->clone_error, '\n'); at != NULL; at = strchr(at, '\n'))
            *at = ' ';
    } else if (e->operation == PG_ORDER_DETACH) {
        o->detach_failed_ms = e->now_ms;
    } else if (e->operation == PG_ORDER_RESUME_REPLAY) {
        o->resume_failed_ms = e->now_ms;
    } else if (e->operation == PG_ORDER_CHECK_WAL) {
        o->check_wal_failed_ms = e->now_ms;
    } else if (e->operation == PG_ORDER_RESTART) {
        /* The primary may still come up, so give it a deadline. */
        if (e->result->err == ERR_TIMEOUT && o->restarts_primary)
            o->start_deadline_ms = e->now_ms + (o->restart_timed ? 0 : v->dynconf->primary_start_timeout_ms);
    } else if (delays_retry(v, e)) {
        o->other_failed_ms = e->now_ms;
    }
}

void outcomes_advance(struct outcomes *o, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind == EVENT_BEGUN)
        o->begun_epoch = v->lock.epoch;
    if (e->kind == EVENT_VIEW) {
        observe(o, v);
    } else if (e->kind == EVENT_SUCCEEDED) {
        succeeded(o, v, e);
    } else if (e->kind == EVENT_FAILED) {
        failed(o, v, e);
    } else if (e->kind == EVENT_KILLED || event_is(e, EVENT_BEGUN, PG_ORDER_STOP)) {
        o->stopped.lsn = 0;
    } else if (event_is(e, EVENT_BEGUN, PG_ORDER_LOOK)) {
        o->inspection_begun_ms = e->now_ms;
    } else if (event_is(e, EVENT_BEGUN, PG_ORDER_CLONE)) {
        o->source_damaged = false;
        memcpy(o->clone_source, e->order->upstream.name, NAME_LEN);
    } else if (event_is(e, EVENT_BEGUN, PG_ORDER_RESTART)) {
        o->restarts_primary = e->writable;
        o->restart_timed = e->order->deadline_ms != 0;
    }
}
