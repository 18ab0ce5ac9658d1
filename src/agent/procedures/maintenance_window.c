/* In the maintenance window the cluster applies updates by itself, with a rolling restart. That procedure then also
 * reboots hosts (window_reboots.c), restarts agents (agent_restarts.c), and reports its work (window_report.c). */

#include "kind.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/slots_undeclared.h"
#include "pgquorum/config/backup.h"

#include <string.h>

enum {
    REST_US = 600000000, /* the pause after a successful rolling restart */
    THURSDAY = 4         /* the first day of Unix time, counted from Sunday */
};

uint64_t window_opened_us(const struct dynconf *d, uint64_t wall_us)
{
    uint64_t since_s = wall_us / 1000000 + DAY_S - d->window.start_s, day = since_s / DAY_S - 1;
    bool today = d->window.days == 0 || (d->window.days & 1U << (day + THURSDAY) % 7) != 0;

    return today && since_s % DAY_S < d->window.length_s ? (day * DAY_S + d->window.start_s) * 1000000 : 0;
}

bool window_owns(const struct state_procedure *p)
{
    return p != NULL && same_text(p->author, AUTHOR_WINDOW);
}

const struct state_procedure *window_newest(const struct state_procedures *all)
{
    for (unsigned i = all->nr; i-- > 0;) {
        if (window_owns(&all->list[i]))
            return &all->list[i];
    }
    return NULL;
}

bool window_leaves_primary(const struct window_data *d, const struct procedure_member *m)
{
    return m->leader && d->switched;
}

bool window_host_is_open(const struct procedure_view *v, const struct window_data *d, const struct procedure_member *m)
{
    return v->reboots != REBOOTS_OFF && m->status != NULL && m->status->host.state != HOST_CURRENT &&
           !json_has_text(d->rebooted, m->name) && json_object_get(d->left, m->name) == NULL;
}

/* `done` has the names of the members that have had their turns, and may be NULL. */
const struct procedure_member *agent_restart_next(const struct procedure_view *v, const json_t *done)
{
    const struct procedure_member *next = NULL;

    EACH_OF(v->members, v->members_nr + v->witnesses_nr, m) {
        bool due = m->status != NULL && m->status->agent_library_replaced && !json_has_text(done, m->name);

        if (due && (next == NULL || next->leader))
            next = m;
    }
    return next;
}

/* What an earlier procedure in the window that opened then has left to the next; NULL if there was none. */
static json_t *inheritance(const struct procedure_view *v, uint64_t opened_us)
{
    const struct state_procedure *p = window_newest(v->procedures);
    json_auto_t *data = procedure_changed_us(p, v->wall_us) >= opened_us ? json_from_text(p->data) : NULL;
    struct window_data d = window_data_of(data);

    if (data == NULL)
        return NULL;
    return window_data_json((struct window_data){.rebooted = d.rebooted, .left = d.left, .switched = d.switched});
}

static bool has_work(const struct procedure_view *v, const json_t *inherited)
{
    struct window_data d = window_data_of(inherited);

    EACH_OF(v->members, v->members_nr + v->witnesses_nr, m) {
        const struct member_status *s = m->status;

        if (window_host_is_open(v, &d, m) && (s->host.state == HOST_OUTDATED || s->host.state == HOST_FAILED))
            return true;
        if (s != NULL && s->pending_restart && !window_leaves_primary(&d, m))
            return true;
    }
    return agent_restart_next(v, NULL) != NULL;
}

/* Whether a rolling restart is due. One that has failed or was canceled is not repeated before the next window. */
bool window_restart_due(const struct procedure_view *v, struct state_procedure *ret)
{
    const struct state_procedure *last = procedure_newest(v->procedures, PROCEDURE_ROLLING_RESTART, false);
    uint64_t opened_us = window_opened_us(v->dynconf, v->wall_us), last_us = procedure_changed_us(last, v->wall_us);
    json_auto_t *inherited = NULL;

    if (opened_us == 0 || v->stop == STOP_NOT_NOW || !clocks_trusted(v) ||
        procedure_conflict(v->state, PROCEDURE_ROLLING_RESTART, NO_REQUEST, true) != NULL)
        return false;
    if (last_us >= opened_us && (last->state != PROCEDURE_SUCCEEDED || v->wall_us < last_us + REST_US))
        return false;
    inherited = inheritance(v, opened_us);
    if (!has_work(v, inherited))
        return false;
    *ret = (struct state_procedure){.kind = PROCEDURE_ROLLING_RESTART,
                                    .author = AUTHOR_WINDOW,
                                    .arguments = strdup("{\"pending\":true}"),
                                    .data = json_dumps(inherited, JSON_COMPACT)};
    if (ret->arguments == NULL) /* without them it would restart every member */
        state_procedure_close(ret);
    return ret->arguments != NULL;
}

void window_prepare(struct procedure_call *c)
{
    struct window_data *d = &c->window;

    if (!window_owns(c->record) || d->patched != NULL)
        return;
    d->patched = procedure_own(c, json_array());
    d->rebooted = d->rebooted != NULL ? d->rebooted : procedure_own(c, json_array());
    d->left = d->left != NULL ? d->left : procedure_own(c, json_object());
    d->first_epoch = c->view->state->lock.epoch;
}

bool window_has_closed(const struct procedure_call *c)
{
    return window_owns(c->record) && window_opened_us(c->view->dynconf, c->view->wall_us) == 0;
}

bool window_would_lose_slots(const struct procedure_call *c, const struct procedure_member *leader)
{
    const struct member_status *s = leader->status;
    json_auto_t *ignored = json_from_text(s->ignored_slots);

    return window_owns(c->record) &&
           (c->view->successor_lacks_slots || ANY_OF(s->slots, s->slots_nr, slot, undeclared_at_risk(ignored, slot)));
}
