/* The part of the maintenance window's rolling restart that reboots the hosts whose operating system asks for it
 * (S373).
 *
 * Standbys and witnesses come first. The primary switches over, and then reboots as a standby. A host that must not
 * reboot is left, with a reason for the owner, and the others still get their turns. One that does not come back ends
 * the procedure. */

#include "kind.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"

enum {
    ANSWER_MS = 90000,        /* for a member to ask its operating system */
    INSTALLATION_MS = 600000, /* a longer one may be waiting for a person, and backups wait for this procedure */
    SPARE_MS = 15000,         /* for the standbys to confirm commits again */
};

/* The primary's own restart comes before its reboot, so that one switchover serves both. Without a standby, the reboot
 * serves as the restart. */
const struct procedure_member *window_next_host(const struct procedure_call *c, const struct procedure_member *restart)
{
    const struct procedure_member *primary = NULL;

    if (!window_owns(c->record))
        return NULL;
    EACH_OF(c->view->members, c->view->members_nr + c->view->witnesses_nr, m) {
        if (!window_host_is_open(c->view, &c->window, m))
            continue;
        if (!m->leader)
            return m;
        primary = m;
    }
    return restart == NULL || (restart == primary && !reboot_has_standby(c)) ? primary : NULL;
}

/* ---- whose host may reboot ---- */

/* Waits for so long for `why` to end, and then leaves the host until the next window. Returns false. */
static bool leave_after(struct procedure_call *c, const struct procedure_member *m, uint64_t ms, const char *why)
{
    if (c->waited_ms < ms) {
        c->working = true; /* this wait has its own limit */
        return procedure_wait(c, m, why);
    }
    json_add_text(c->window.left, m->name, why);
    procedure_say(c, "The host of member %s is left: %s", m->name, why);
    return procedure_go(c, FIRST_STEP, "");
}

/* These return true, or wait, or leave the host. */

static bool host_is_ready(struct procedure_call *c, const struct procedure_member *m)
{
    switch (m->status->host.state) {
    case HOST_OUTDATED:
        return true;
    case HOST_INSTALLING:
        return leave_after(c, m, INSTALLATION_MS, "packages are being installed");
    case HOST_FAILED:
        return leave_after(c, m, 0, m->status->host.detail);
    default:
        return leave_after(c, m, ANSWER_MS, "it has not reported whether it needs a reboot");
    }
}

/* A witness that has been told to reboot may still answer, but no longer reports the record's version. */
static bool cluster_can_spare(struct procedure_call *c, const struct procedure_member *m)
{
    const struct procedure_view *v = c->view;

    if (v->stop == STOP_NOT_NOW)
        return procedure_wait(c, NULL, "it cannot spare a member now; see `pgquorum health may-stop`");
    if (!reboot_is_allowed(v, v->reboots == REBOOTS_WITH_OUTAGE))
        return leave_after(c, m, SPARE_MS, "writes could stop; `maintenance_reboot: with_outage` would accept that");
    EACH_OF(v->members + v->members_nr, v->witnesses_nr, witness) {
        if (witness->status != NULL && witness->status->procedure_version != v->version)
            return procedure_wait(c, witness, "it is about to stop, or is behind in the Raft log");
    }
    return procedure_settled(c);
}

static bool primary_may_go(struct procedure_call *c, const struct procedure_member *m)
{
    bool is_primary = m->status->role == ROLE_PRIMARY; /* and not the leader of a standby cluster */

    if (window_leaves_primary(&c->window, m) || !json_has_text(c->restart.leader, m->name))
        return leave_after(c, m, 0, "it has become the primary in this window");
    if (is_primary && m->status->unlogged == UNLOGGED_UNKNOWN)
        return leave_after(c, m, ANSWER_MS, "it has not reported whether it has unlogged tables");
    if (is_primary && m->status->unlogged == UNLOGGED_SOME)
        return leave_after(c, m, 0, "it is the primary, and a reboot would empty its unlogged tables");
    if (!reboot_has_standby(c))
        return true;
    if (!c->view->successor)
        return leave_after(c, m, ANSWER_MS, "it is the primary, and no standby is as fit as it is");
    if (window_would_lose_slots(c, m))
        return leave_after(c, m, WINDOW_SLOTS_MS, "it is the primary, and a switchover would lose a replication slot");
    return true;
}

void window_give_turn(struct procedure_call *c, const struct procedure_member *m)
{
    if (!host_is_ready(c, m) || !cluster_can_spare(c, m) || (m->leader && !primary_may_go(c, m)))
        return;
    if (m->leader && reboot_has_standby(c)) {
        window_note_cause(c, m->status, "");
        restart_begin_step(c, RESTART_SWITCHOVER, "switching over from", m);
        return;
    }
    window_note_cause(c, m->status, m->status->host.detail);
    c->restart.agent_started_us = m->status->agent_started_us;
    restart_begin_step(c, WINDOW_REBOOT, "rebooting the host of", m);
}

/* ---- a host's turn ---- */

static void ask(struct procedure_call *c)
{
    const struct procedure_member *m = &c->turn;

    if (procedure_stopping(c) || window_has_closed(c) || c->view->reboots == REBOOTS_OFF ||
        m->leader != c->restart.leads || m->status->host.state != HOST_OUTDATED) {
        procedure_go(c, FIRST_STEP, "");
    } else if (cluster_can_spare(c, m)) {
        INVARIANT(c, !m->leader || c->view->reboots == REBOOTS_WITH_OUTAGE);
        c->step->task = TASK_REBOOT;
        procedure_wait(c, m, "it has not begun to reboot");
    }
}

/* New processes do not prove a reboot, so the operating system is asked again. */
static void await_return(struct procedure_call *c)
{
    const struct procedure_member *m = &c->turn;
    bool has_server = c->common.started != 0;

    if (has_server && (!procedure_ready(c, m, NEED_WAL) || restart_fell_back(c)))
        return;
    if (c->view->stop == STOP_NOT_NOW) {
        procedure_wait(c, NULL, "it is not at rest yet; see `pgquorum health may-stop`");
        return;
    }
    if (m->status->host.state == HOST_UNKNOWN && c->view->reboots != REBOOTS_OFF) {
        procedure_wait(c, m, "it has not reported whether it still needs a reboot");
        return;
    }
    json_array_append_new(c->window.rebooted, json_string(m->name));
    json_array_append_new(c->restart.done, json_string(m->name));
    if (m->status->host.state == HOST_OUTDATED) {
        window_note_outage(c);
        leave_after(c, m, 0, "it has restarted in its turn, but still asks for a reboot");
        return;
    }
    window_note_patched(c, "rebooted");
    procedure_say(c, "Success: the host of member %s is back", m->name);
    procedure_go(c, FIRST_STEP, "");
}

void window_await_reboot(struct procedure_call *c)
{
    const struct member_status *s = c->turn.status;

    if (reboot_is_back(s, c->restart.agent_started_us, c->common.started)) {
        await_return(c);
    } else if (s != NULL && s->host.state != HOST_REBOOTING && c->waited_ms < REBOOT_MS) {
        ask(c);
    } else if (c->waited_ms < REBOOT_MS) {
        c->working = true;
        procedure_wait(c, &c->turn, "its host reboots");
    } else {
        procedure_say(c, "Failed: the host of member %s has not come back from its reboot", c->turn.name);
        procedure_end(c, PROCEDURE_FAILED, c->turn.name);
    }
}
