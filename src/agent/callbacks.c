#include "agent_private.h"

/* When the operator's callbacks run, and with which role (behaviour.md 15). What follows from the end of an order
 * is told by results.c, here is also what only shows. */

enum { DEMOTED_AFTER_MS = 15000 };

enum pg_role agent_standby_role(const struct agent *a)
{
    return a->dynconf.standby_cluster != NULL && ha_view_holds(&a->view) ? ROLE_STANDBY_LEADER : ROLE_REPLICA;
}

void agent_callback(struct agent *a, const char *action, enum pg_role role)
{
    a->cfg.postgres.callback(a->cfg.postgres.ctx, action, pg_role_text(role));
    a->callbacks.role = role;
    a->callbacks.started_once = true;
    a->callbacks.up = true;
}

/* A standby leader started as any standby does, and was made leader then: agent_run_callbacks() tells that. */
static enum pg_role role_at_start(const struct agent *a, enum pg_role role)
{
    return role == ROLE_STANDBY_LEADER && !a->view.pg->adopted ? ROLE_REPLICA : role;
}

void agent_callback_started(struct agent *a, enum pg_role role)
{
    if (!a->view.cluster.initialized)
        return; /* a new cluster is told of once it is complete: agent_run_callbacks() */
    a->callbacks.start_due = a->view.pg->shut_out; /* the script may want to connect */
    if (a->callbacks.start_due)
        return;
    if (a->callbacks.started_once && a->callbacks.role != role)
        agent_callback(a, "on_role_change", role);
    else
        agent_callback(a, "on_start", a->callbacks.started_once ? role : role_at_start(a, role));
}

void agent_callback_promoted(struct agent *a)
{
    a->callbacks.start_due = a->view.pg->shut_out;
    if (!a->callbacks.start_due)
        agent_callback(a, "on_role_change", ROLE_PRIMARY);
}

void agent_callback_stopped(struct agent *a)
{
    if (!a->callbacks.up)
        return;
    a->callbacks.up = false;
    a->cfg.postgres.callback(a->cfg.postgres.ctx, "on_stop", pg_role_text(a->callbacks.role));
}

/* The callbacks last saw a primary here, perhaps under an earlier agent. */
static bool announced_as_primary(const struct agent *a)
{
    const struct pg_facts *pg = a->view.pg;

    if (a->callbacks.started_once || a->callbacks.role == ROLE_DEMOTED || a->callbacks.role == ROLE_REPLICA)
        return a->callbacks.role == ROLE_PRIMARY;
    return a->callbacks.deposed_ms != 0 || (pg->control.valid && pg->control.state == PG_CONTROL_IN_PRODUCTION);
}

/* A former primary may never start again, and an address that callbacks move must not stay on its host. A crash is announced
 * at once. Otherwise on_stop gets time to finish, and the start as a standby usually comes first. */
static void announce_demotion(struct agent *a)
{
    const struct ha_view *v = &a->view;

    /* A base backup brings the primary's pg_control along. */
    if (v->pg->order == PG_ORDER_CLONE && !a->callbacks.started_once && a->callbacks.deposed_ms == 0)
        a->callbacks.role = ROLE_REPLICA;
    if (!announced_as_primary(a) || (ha_view_holds(v) && v->lease.valid) || ha_view_writable(v) || v->pg->run == PG_RUN_UP ||
        v->pg->order == PG_ORDER_STOP) {
        a->callbacks.deposed_ms = 0;
        return;
    }
    if (a->callbacks.deposed_ms == 0)
        a->callbacks.deposed_ms = v->now_ms;
    if (!a->callbacks.up && v->now_ms < a->callbacks.deposed_ms + DEMOTED_AFTER_MS)
        return;
    a->callbacks.role = ROLE_DEMOTED;
    a->callbacks.up = false;
    a->cfg.postgres.callback(a->cfg.postgres.ctx, "on_role_change", pg_role_text(ROLE_DEMOTED));
}

void agent_run_callbacks(struct agent *a)
{
    const struct pg_facts *pg = a->view.pg;
    enum pg_role role = pg->recovery ? agent_standby_role(a) : ROLE_PRIMARY;
    bool reloaded = pg->reloads != a->callbacks.reloads;

    announce_demotion(a);
    if (!a->view.raft.ready || !a->view.cluster.initialized || a->requests.stopping || !pg_role_known(pg) ||
        pg->order != PG_ORDER_NONE || pg->shut_out)
        return;
    a->callbacks.reloads = pg->reloads;
    if (a->memory.outcomes.start_failed_ms != 0) { /* it was up in the end, later than the order waited */
        agent_note_late_start(a);
        agent_callback_started(a, role);
        return;
    }
    if (a->callbacks.start_due)
        agent_callback_started(a, role);
    else if (!a->callbacks.started_once) /* adopted, or the end of the bootstrap */
        agent_callback(a, "on_start", role_at_start(a, role));
    else if (pg->recovery && a->callbacks.role != role && a->callbacks.role != ROLE_PRIMARY)
        agent_callback(a, "on_role_change", role); /* a standby leader is made without a start */
    else if (a->callbacks.role == ROLE_DEMOTED && ha_view_holds(&a->view))
        agent_callback(a, "on_role_change", role); /* started by the operator, in pause */
    else if (reloaded)
        a->cfg.postgres.callback(a->cfg.postgres.ctx, "on_reload", pg_role_text(role));
}
