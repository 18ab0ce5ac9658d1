#include "agent_private.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

/* In pause nobody else starts what is down: this is how an operator does. A backup that is to recover to some point is
 * started by hand, or after the pause: here it would become a standby. */
static bool may_start_paused(const struct agent *a)
{
    const struct ha_view *v = &a->view;

    return a->dynconf.pause && v->pg->run == PG_RUN_NONE && v->pg->data == PG_DATA_USED && !v->pg->recovery_signal;
}

/* The server stays as it is: a restart waits for their end. */
static bool order_passes(enum pg_order_kind kind)
{
    return kind == PG_ORDER_NONE || kind == PG_ORDER_POST_BOOTSTRAP || kind == PG_ORDER_CHECK_DIVERGENCE;
}

int agent_restart(struct agent *a, uint32_t timeout_ms, void (*cb)(void *ctx, int err, const char *words), void *ctx)
{
    if (a->requests.restart_asked || a->view.pg == NULL || !order_passes(a->view.pg->order))
        return ERR_BUSY;
    if (a->view.pg->run != PG_RUN_UP && !may_start_paused(a))
        return ERR_INVALID;
    if (ha_view_writable(&a->view) && !(agent_holds(a) && a->view.leased))
        return ERR_REJECTED; /* in pause: it would have to open again without a lease */
    a->requests.restart_asked = true;
    a->requests.restart_timeout_ms = timeout_ms;
    a->requests.restart_cb = cb;
    a->requests.restart_ctx = ctx;
    agent_touch(a);
    return 0;
}

void agent_end_restart(struct agent *a, int err, const char *words)
{
    void (*cb)(void *ctx, int err, const char *words) = a->requests.restart_cb;

    a->requests.restart_asked = false;
    a->requests.restart_cb = NULL;
    if (cb != NULL)
        cb(a->requests.restart_ctx, err, words);
}

int agent_schedule_restart(struct agent *a, const struct restart_order *order, const char *shown)
{
    assert(order->at_us != 0);
    if (a->requests.scheduled.at_us != 0)
        return ERR_EXISTS;
    a->status.scheduled_restart = strdup(shown);
    if (a->status.scheduled_restart == NULL)
        return ERR_NOMEM;
    a->requests.scheduled = *order;
    dcs_publish(a->cfg.dcs, &a->status, true); /* whoever looks at once finds it */
    log_info(a->cfg.log, "a restart of PostgreSQL is scheduled: %s", shown);
    agent_touch(a);
    return 0;
}

bool agent_unschedule_restart(struct agent *a)
{
    if (a->requests.scheduled.at_us == 0)
        return false;
    a->requests.scheduled.at_us = 0;
    free(a->status.scheduled_restart);
    a->status.scheduled_restart = NULL;
    dcs_publish(a->cfg.dcs, &a->status, true);
    agent_touch(a);
    return true;
}

/* A scheduled restart is over after its first attempt, whatever comes of it. Never in pause. */
void agent_run_scheduled(struct agent *a)
{
    uint64_t wall_us = a->cfg.clock->wall_us(a->cfg.clock->ctx), left_ms;
    const char *outcome = NULL;
    int rv;

    if (a->requests.scheduled.at_us == 0)
        return;
    switch (restart_moment(&a->requests.scheduled, &a->status, wall_us, a->dynconf.loop_wait_ms)) {
    case RESTART_EARLY:
        left_ms = (a->requests.scheduled.at_us - wall_us) / 1000 + 1;
        agent_wake_at(a, a->view.now_ms + left_ms);
        return;
    case RESTART_STALE:
        outcome = "dropped: its time is over, or PostgreSQL was started anew since it was asked for";
        break;
    case RESTART_DUE:
        if (a->dynconf.pause)
            return; /* until it is stale */
        if (!restart_fits(&a->requests.scheduled, &a->status)) {
            outcome = "not carried out: its conditions are not satisfied";
            break;
        }
        rv = agent_restart(a, a->requests.scheduled.timeout_ms, NULL, NULL);
        if (rv == ERR_BUSY)
            return; /* once the running task is done */
        outcome = rv == 0 ? "begins" : "not carried out: PostgreSQL is not running";
        break;
    }
    log_info(a->cfg.log, "scheduled restart of PostgreSQL: %s", outcome);
    agent_unschedule_restart(a);
}

/* A standby that replays nothing any more would show as streaming, and could not be promoted. One that would follow
 * somebody else if it were started anew does so in pause, too. */
void agent_mind_standby(struct agent *a)
{
    const struct ha_view *v = &a->view;
    bool limits_short = v->pg->limits_short && !a->dynconf.pause;

    if (!v->ready || (!limits_short && !v->pg->recovery_stale) || a->requests.restart_asked || v->stopping ||
        v->pg->run != PG_RUN_UP || !v->pg->recovery || v->pg->order != PG_ORDER_NONE)
        return;
    a->requests.restart_asked = true;
    a->dirty = true;
    if (limits_short)
        log_warning(a->cfg.log, "restarting PostgreSQL: the primary's max_connections or the like was raised above "
                                "this standby's, which has stopped replaying WAL until then");
    else
        log_info(a->cfg.log, "restarting PostgreSQL: whom it follows, or restore_command, has changed, and this "
                             "version takes that up at its start only");
}

int agent_reinitialize(struct agent *a, bool force, bool from_leader, char *errmsg)
{
    const struct state *s = dcs_state(a->cfg.dcs);

    if (a->config->witness) {
        errmsg_set(errmsg, "I am a witness: there is no PostgreSQL here to reinitialize");
        return ERR_INVALID;
    }
    if (s->lock.phase == LOCK_FREE) {
        errmsg_set(errmsg, "Cluster has no leader, can not reinitialize");
        return ERR_INVALID;
    }
    if (strcmp(s->lock.holder, a->config->name) == 0) {
        errmsg_set(errmsg, "I am the leader, can not reinitialize");
        return ERR_INVALID;
    }
    if (a->view.pg != NULL && a->view.pg->order != PG_ORDER_NONE) {
        if (!force) {
            errmsg_set(errmsg, "%s already in progress", a->status.task);
            return ERR_BUSY;
        }
        a->cfg.postgres.cancel(a->cfg.postgres.ctx);
    }
    a->requests.reinit_asked = true;
    a->requests.reinit_from_leader = from_leader;
    agent_touch(a);
    return 0;
}

void agent_stop(struct agent *a)
{
    const struct pg_facts *pg = a->view.pg;
    bool rewinding;

    if (a->requests.stopping)
        return;
    a->requests.stopping = true;
    a->stopping_since_ms = a->requests.stop_asked_ms = agent_now(a);
    /* Half a rewind would leave data that cannot be used; the end of a whole one is waited for. */
    rewinding = pg != NULL && pg->order == PG_ORDER_REWIND && pg->progress_percent <= 100;
    if (pg != NULL && pg->order != PG_ORDER_NONE && pg->order != PG_ORDER_STOP && pg->order != PG_ORDER_LOOK &&
        !rewinding)
        a->cfg.postgres.cancel(a->cfg.postgres.ctx);
    agent_touch(a);
}
