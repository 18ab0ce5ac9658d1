/* In the maintenance window the cluster applies pending restarts by itself, with an ordinary rolling restart. */

#include "kind.h"

#include "pgquorum/agent/procedures/procedure.h"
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

/* Whether a rolling restart is due. One that has failed or was canceled is not repeated before the next window. */
bool window_restart_due(const struct procedure_view *v, struct state_procedure *ret)
{
    const struct state_procedure *last = procedure_newest(v->procedures, PROCEDURE_ROLLING_RESTART, false);
    uint64_t opened_us = window_opened_us(v->dynconf, v->wall_us), last_us = procedure_changed_us(last, v->wall_us);
    bool pending = agent_restart_next(v, NULL) != NULL;

    if (opened_us == 0 || v->stop == STOP_NOT_NOW || !clocks_trusted(v) ||
        procedure_conflict(v->state, PROCEDURE_ROLLING_RESTART, NO_REQUEST, true) != NULL)
        return false;
    if (last_us >= opened_us && (last->state != PROCEDURE_SUCCEEDED || v->wall_us < last_us + REST_US))
        return false;
    for (const struct procedure_member *m = v->members; m < v->members + v->members_nr; m++)
        pending = pending || (m->status != NULL && m->status->pending_restart);
    *ret = (struct state_procedure){.kind = PROCEDURE_ROLLING_RESTART,
                                    .author = AUTHOR_WINDOW,
                                    .arguments = pending ? strdup("{\"pending\":true}") : NULL};
    return ret->arguments != NULL;
}
