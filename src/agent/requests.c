/* Accepts or refuses the requests to restart, reinitialize or stop this node. An accepted request is only recorded
 * here; the policy carries it out in a later round, when that is safe. */
#include "agent_private.h"

#include "agent/observe.h"
#include "agent/procedures/runner.h"
#include "agent/publish.h"
#include "agent/slots/slots.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/policy/restart.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_transition.h"
#include "pgquorum/raft/status.h"

#include <assert.h>
#include <string.h>

int agent_restart(struct agent *a, uint32_t timeout_ms, void (*cb)(void *ctx, int err, const char *words), void *ctx)
{
    int rv = a->requests.restart_asked ? ERR_BUSY : restart_refusal(&a->view);

    if (rv != 0)
        return rv;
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
    char *copy;

    assert(order->at_us != 0);
    if (a->requests.scheduled.at_us != 0)
        return ERR_EXISTS;
    copy = strdup(shown);
    if (copy == NULL)
        return ERR_NOMEM;
    a->requests.scheduled = *order;
    a->requests.scheduled_had_turn = false;
    agent_publish_schedule(a, copy);
    log_info(a->cfg.log, "a restart of PostgreSQL is scheduled: %s", shown);
    agent_touch(a);
    return 0;
}

bool agent_unschedule_restart(struct agent *a)
{
    if (a->requests.scheduled.at_us == 0)
        return false;
    a->requests.scheduled.at_us = 0;
    agent_publish_schedule(a, NULL);
    agent_touch(a);
    return true;
}

void agent_run_restart(struct agent *a, enum restart_step step)
{
    static const char *const messages[] = {
        [RESTART_FOR_LIMITS] = "restarting PostgreSQL: a limit such as max_connections is higher on the primary, so "
                               "this standby cannot replay WAL",
        [RESTART_FOR_RECOVERY] = "restarting PostgreSQL to apply changed recovery settings: this version reads the "
                                 "upstream and restore_command only at startup",
        [RESTART_FOR_SLOTS] = "restarting PostgreSQL to copy the primary's logical replication slots: this "
                              "version reads them only at startup",
        [RESTART_SCHEDULED] = "begins",
        [RESTART_DROP_STALE] = "dropped: its time has passed, or PostgreSQL was restarted since the request",
        [RESTART_DROP_UNFIT] = "not carried out: its conditions are not satisfied",
        [RESTART_DROP_REFUSED] = "not carried out: PostgreSQL is not running",
    };

    if (step == RESTART_NOTHING)
        return;
    if ((step == RESTART_FOR_SLOTS || step == RESTART_SCHEDULED) && !agent_take_turn(a, step == RESTART_SCHEDULED)) {
        if (step == RESTART_SCHEDULED && a->view.raft.quorum && a->requests.scheduled.at_us != 0)
            a->requests.scheduled.at_us = a->view.wall_us; /* waiting for its turn does not make it stale */
        return;
    }
    log_write(a->cfg.log, step == RESTART_FOR_LIMITS ? LOG_LEVEL_WARNING : LOG_LEVEL_INFO, "%s%s",
              step >= RESTART_SCHEDULED ? "scheduled restart of PostgreSQL: " : "", messages[step]);
    if (step <= RESTART_SCHEDULED)
        a->requests.restart_asked = true;
    if (step == RESTART_FOR_SLOTS)
        agent_slots_restarting(a);
    if (step == RESTART_SCHEDULED)
        a->requests.restart_timeout_ms = a->requests.scheduled.timeout_ms;
    if (step >= RESTART_SCHEDULED)
        agent_unschedule_restart(a);
    agent_touch(a);
}

void agent_end_reinitialize(struct agent *a, const char *dropped_because)
{
    if (a->requests.reinit_asked && dropped_because != NULL) {
        a->requests.reinit_dropped_because = dropped_because;
        a->requests.reinits_dropped++;
    }
    a->requests.reinit_asked = false;
}

bool agent_reinitialize_dropped(const struct agent *a)
{
    return a->requests.reinit_dropped_because != NULL;
}

bool agent_reinitialize_may_refuse(const struct agent *a)
{
    return a->requests.reinit_asked && a->requests.reinit_keeps == KEEP_DIFFERING_OR_FAIL &&
           (agent_facts(a)->data == PG_DATA_USED || agent_facts(a)->half_rewound);
}

const char *agent_reinitialize_refusal(const struct agent *a)
{
    return a->requests.reinit_refusal;
}

/* A report names only one of the members that have more, so each member may take part in it (S147). The reports are
 * noted now, because this member's own ends when its base backup begins. */
static void note_differences(struct agent *a, bool force)
{
    char *differences = a->requests.reinit_differences;

    a->requests.reinit_keeps = KEEP_NO_FILES;
    differences[0] = '\0';
    EACH_AGENT_MEMBER(a, m) {
        if (member_status_completeness(m->status) != DATA_INCOMPLETE)
            continue;
        a->requests.reinit_keeps = force ? KEEP_DIFFERING_IF_ABLE : KEEP_DIFFERING_OR_FAIL;
        if (strstr(differences, m->status->damage.lacks) == NULL)
            text_append_item(differences, sizeof(a->requests.reinit_differences), "; ", m->status->damage.lacks);
    }
    utf8_sanitize(differences, strlen(differences)); /* it may be cut within a character */
}

int agent_reinitialize(struct agent *a, bool force, bool from_leader, char *errmsg)
{
    const struct state *s = dcs_state(a->cfg.dcs);

    if (a->config->witness)
        return errmsg_fail(ERR_INVALID, errmsg, "I am a witness: there is no PostgreSQL here to reinitialize");
    if (s->lock.phase == LOCK_FREE)
        return errmsg_fail(ERR_INVALID, errmsg, "Cluster has no leader, can not reinitialize");
    if (strcmp(s->lock.holder, a->config->name) == 0)
        return errmsg_fail(ERR_INVALID, errmsg, "I am the leader, can not reinitialize");
    if (transition_sets_aside(&s->transition, a->config->name) || strcmp(s->transition.heir, a->config->name) == 0 ||
        state_converting(s)) {
        return errmsg_fail(ERR_INVALID, errmsg,
                           "a restore or upgrade needs the data directory of this member; end that first");
    }
    if (a->view.pg != NULL && a->view.pg->data == PG_DATA_UNREADABLE && !a->view.pg->replaceable)
        return errmsg_fail(ERR_INVALID, errmsg, "a base backup would fail too: %s", a->view.pg->data_errmsg);
    if (a->view.pg != NULL && repair_takes_last_standby(&a->view)) {
        return errmsg_fail(ERR_INVALID, errmsg,
                           "commits would wait, since no other standby confirms them; start or remove the other first");
    }
    if (a->view.pg != NULL && a->view.pg->order != PG_ORDER_NONE) {
        if (!force)
            return errmsg_fail(ERR_BUSY, errmsg, "%s already in progress", a->status.task);
        a->cfg.postgres.cancel(a->cfg.postgres.ctx);
    }
    a->requests.reinit_asked = true;
    a->requests.reinit_dropped_because = NULL;
    a->requests.reinit_from_leader = from_leader;
    a->requests.reinit_refusal[0] = '\0';
    note_differences(a, force);
    a->requests.reinit_system_id = s->cluster.system_id;
    agent_note_operator(a);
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
    a->requests.stop_asked_ms = agent_now(a);
    dcs_transfer_leadership(a->cfg.dcs); /* or the next primary would wait for an election timeout */
    /* An interrupted rewind would leave unusable data, so the agent waits for its end. */
    rewinding = pg != NULL && pg->order == PG_ORDER_REWIND && pg->progress_percent <= 100;
    if (pg != NULL && pg->order != PG_ORDER_NONE && pg->order != PG_ORDER_STOP && pg->order != PG_ORDER_LOOK &&
        !rewinding)
        a->cfg.postgres.cancel(a->cfg.postgres.ctx);
    agent_touch(a);
}

bool agent_stop_needs_time(const struct agent *a)
{
    const struct ha_view *v = &a->view;

    return v->asked.stop && ((ha_view_holds(v) && pg_is_open(v->pg)) || v->handover.phase == HANDOVER_WAITING);
}
