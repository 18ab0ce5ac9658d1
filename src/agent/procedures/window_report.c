/* Notes what the maintenance window's rolling restart has done and left, and makes one notification of it. */

#include "kind.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <string.h>
#include <sys/param.h>

/* ---- the record ---- */

/* It names settings, but has none of their values, which may be secret. */
void window_note_cause(struct procedure_call *c, const struct member_status *status, const char *packages)
{
    json_auto_t *pending = json_from_text(status->pending_restart_reason);
    buf_auto cause = {.max = PROCEDURE_JSON_MAX};

    if (!window_owns(c->record))
        return;
    buf_printf(&cause, "%s", packages);
    EACH_PAIR(pending, name, change) {
        if (cause.len > REASON_LEN) {
            buf_printf(&cause, " and more");
            break;
        }
        buf_printf(&cause, "%s", cause.len > 0 ? ", " : "");
        if (strcmp(name, "server_version") == 0)
            buf_printf(&cause, "PostgreSQL %s", member_text(change, "new_value"));
        else
            buf_printf(&cause, "%s", strcmp(name, "library") == 0 ? member_text(change, "old_value") : name);
    }
    c->window.cause = json_string_value(procedure_own(c, json_string(buf_cstr(&cause))));
}

void window_note_outage(struct procedure_call *c)
{
    uint64_t began_us = MIN(c->record->changed_us, c->view->wall_us);

    if (c->restart.leads && (c->at == RESTART_MEMBER || c->at == WINDOW_REBOOT))
        c->window.outage_ms = MAX(c->window.outage_ms, (c->view->wall_us - began_us) / 1000);
}

void window_note_patched(struct procedure_call *c, const char *what)
{
    struct window_data *d = &c->window;

    if (!window_owns(c->record))
        return;
    json_array_append_new(d->patched,
                          json_sprintf("%s %s%s%s", c->turn.name, what, d->cause[0] != '\0' ? " for " : "", d->cause));
    window_note_outage(c);
}

void window_wind_up(struct procedure_call *c)
{
    struct window_data *d = &c->window;

    if (!window_owns(c->record))
        return;
    window_prepare(c);
    window_note_outage(c);
    d->last_epoch = c->view->state->lock.epoch;
    d->pending = procedure_own(c, json_array());
    EACH_OF(c->view->members, c->view->members_nr + c->view->witnesses_nr, m) {
        if (window_host_is_open(c->view, d, m) && m->status->host.state == HOST_OUTDATED)
            json_add_text(d->left, m->name, "the window's work ended before its turn");
        else if (m->status != NULL && (m->status->pending_restart || m->status->agent_library_replaced))
            json_array_append_new(d->pending, json_string(m->name));
    }
}

/* ---- the notification ---- */

/* A primary whose restart has failed may still be down. */
static void describe_pause(const struct state_procedure *p, const struct window_data *d, const json_t *changes,
                           struct buf *out)
{
    uint64_t pause_ms = d->outage_ms;

    EACH_ITEM(changes, change) {
        uint64_t epoch = member_count(change, "epoch");

        if (epoch > d->first_epoch && epoch <= d->last_epoch)
            pause_ms = MAX(pause_ms, member_count(change, "total_ms"));
    }
    if (d->outage_ms > 0 && p->state == PROCEDURE_FAILED)
        buf_printf(out, "The primary was restarted, so writes were interrupted.");
    else if (pause_ms > 0)
        buf_printf(out, "The longest pause in writes was %s%.1f s.", pause_ms == d->outage_ms ? "at most " : "",
                   (double)pause_ms / 1000);
    else if (d->first_epoch == d->last_epoch)
        buf_printf(out, "The primary was not interrupted.");
    else
        buf_printf(out, "The primary was interrupted; see `pgquorum history --phases`.");
}

static const char *outcome(const struct state_procedure *p, bool is_complete)
{
    if (p->state == PROCEDURE_FAILED)
        return "the window's work has failed";
    return is_complete ? "the window's work is complete" : "the window has left work undone";
}

json_t *window_report(const struct state_procedure *p, const json_t *changes)
{
    json_auto_t *data = json_from_text(p->data), *log = procedure_log(p, NULL);
    struct window_data d = window_data_of(data);
    bool is_complete =
        p->state == PROCEDURE_SUCCEEDED && json_object_size(d.left) == 0 && json_array_size(d.pending) == 0;
    buf_auto details = {.max = (size_t)2 * PROCEDURE_JSON_MAX};
    json_t *report;

    if (d.pending == NULL || (is_complete && json_array_size(d.patched) == 0))
        return NULL;
    EACH_ITEM(d.patched, line)
        buf_printf(&details, "%s. ", json_string_value(line));
    EACH_PAIR(d.left, name, why)
        buf_printf(&details, "%s still needs a reboot: %s. ", name, json_string_value(why));
    EACH_ITEM(d.pending, name)
        buf_printf(&details, "%s still needs a restart. ", json_string_value(name));
    if (p->state != PROCEDURE_SUCCEEDED)
        buf_printf(&details, "%s. ", json_string_value(json_array_get(log, json_array_size(log) - 1)));
    describe_pause(p, &d, changes, &details);
    report = json_pack("{s:s, s:I, s:s, s:s}", "code", "maintenance_window", "procedure", (json_int_t)p->id, "what",
                       outcome(p, is_complete), "details", buf_cstr(&details));
    if (!is_complete) {
        json_add_text(report, "advice", "see pgquorum doctor");
        json_add_text(report, "runbook", "docs/operate/everyday.md#install-updates-automatically");
    }
    return report;
}
