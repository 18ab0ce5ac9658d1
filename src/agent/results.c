/* Takes the result of each PostgreSQL operation: agent_pg_done() of agent.h. */

#include "agent_private.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static void agent_started(struct agent *a, enum pg_role role)
{
    agent_callback_started(a, role);
    a->start_failed_ms = 0;
    memset(a->shown.start_told, 0, sizeof(a->shown.start_told));
    a->start_deadline_ms = 0;
    a->lossless = PG_FOUND_NOTHING;
    a->switching = false;
    a->streaming_ms = agent_now(a);
}

/* The data here has no WAL that the present holder lacks; what an earlier agent knew of it does not count any more. */
static void agent_compared(struct agent *a)
{
    a->uncompared = false;
    a->origin_known = true;
}

static void agent_done_ok(struct agent *a, const struct pg_result *r)
{
    switch (r->kind) {
    case PG_ORDER_START_PRIMARY:
        a->was_demoted = false;
        trace_event(a->cfg.trace, "pg.open", "\"how\":\"start\"");
        agent_started(a, ROLE_PRIMARY);
        if (a->requests.restart_asked) /* of one that was down */
            agent_end_restart(a, 0, "restarted successfully");
        break;
    case PG_ORDER_START_STANDBY:
        a->was_demoted = false;
        if (!pg_found_diverged(a->divergence))
            a->divergence = PG_FOUND_NOTHING;
        agent_started(a, agent_standby_role(a));
        if (a->requests.restart_asked) /* of one that was down */
            agent_end_restart(a, 0, "restarted successfully");
        break;
    case PG_ORDER_PROMOTE:
        if (a->requests.restart_asked) /* that of a standby */
            agent_end_restart(a, ERR_CANCELED, "it is the primary now");
        a->was_demoted = false;
        a->start_failed_ms = 0;
        agent_want_checkpoint(a, agent_now(a));
        trace_event(a->cfg.trace, "promote.end", "\"ok\":true");
        trace_event(a->cfg.trace, "pg.open", "\"how\":\"promote\"");
        agent_callback(a, "on_role_change", ROLE_PRIMARY);
        break;
    case PG_ORDER_STOP:
        a->stopped_lsn = r->lsn;
        a->stopped_timeline = r->timeline;
        trace_event(a->cfg.trace, "pg.close", "\"lsn\":%" PRIu64, r->lsn);
        if (a->was_demoted)
            trace_event(a->cfg.trace, "demote.end", "\"timeline\":%" PRIu32, r->timeline);
        agent_callback_stopped(a);
        break;
    case PG_ORDER_POST_BOOTSTRAP:
        a->post_bootstrap_done = true;
        break;
    case PG_ORDER_CLONE:
        a->clone_failed_ms = 0;
        a->requests.reinit_asked = a->requests.reinit_from_leader = false;
        a->copied = true;
        a->divergence = PG_FOUND_SAME;
        agent_compared(a);
        a->rewind_failed_ms = 0;
        a->was_demoted = false;
        break;
    case PG_ORDER_REWIND:
        a->divergence = PG_FOUND_SAME;
        agent_compared(a);
        break;
    case PG_ORDER_CHECK_DIVERGENCE:
        if (a->check_epoch != a->lock_epoch)
            break; /* the answer is about an earlier primary */
        a->divergence = r->finding;
        a->compared_ms = agent_now(a);
        if (r->wal_gone && a->wal_gone_lsn == 0)
            log_warning(a->cfg.log,
                        "the primary has removed WAL that this standby needs, behind %" PRIX32 "/%" PRIX32
                        ": unless restore_command brings it, run `pgquorum reinit` for this member",
                        (uint32_t)(r->lsn >> 32), (uint32_t)r->lsn);
        a->wal_gone_lsn = r->wal_gone ? r->lsn : 0;
        if (r->finding == PG_FOUND_SAME)
            agent_compared(a);
        if (r->finding == PG_FOUND_NOTHING)
            a->order_failed_ms = agent_now(a);
        break;
    case PG_ORDER_CHECK_LOSSLESS:
        a->lossless = r->finding == PG_FOUND_NOTHING ? PG_FOUND_MORE : r->finding;
        member_status_set_rest(&a->status, &r->rest);
        a->rest_ms = agent_now(a);
        break;
    case PG_ORDER_RESTART:
        agent_callback(a, "on_restart", a->callbacks.role);
        agent_end_restart(a, 0, "restarted successfully");
        break;
    case PG_ORDER_LOOK:
        a->inspected_ms = agent_now(a);
        break;
    case PG_ORDER_INITDB:
    case PG_ORDER_NONE:
        break;
    }
}

static void agent_done_failed(struct agent *a, const struct pg_result *r)
{
    uint64_t now_ms = agent_now(a);

    switch (r->kind) {
    case PG_ORDER_START_PRIMARY:
    case PG_ORDER_START_STANDBY:
        a->start_failed_ms = now_ms;
        if (r->kind == PG_ORDER_START_PRIMARY)
            a->switching = false; /* L6: also after a switchover that was given up, others may take over now */
        if (a->requests.restart_asked && a->dynconf.pause)
            agent_end_restart(a, r->err, r->errmsg);
        break;
    case PG_ORDER_POST_BOOTSTRAP:
        if (a->requests.restart_asked)
            agent_end_restart(a, r->err, "post_bootstrap has failed");
        a->order_failed_ms = now_ms;
        break;
    case PG_ORDER_PROMOTE:
        trace_event(a->cfg.trace, "promote.end", "\"ok\":false");
        a->promote_failed_ms = now_ms;
        if (!r->number_used && !r->may_open)
            a->grant.unused_epoch = a->grant.pending_epoch;
        if (r->may_open) {
            a->maybe_promoting = true;
            log_warning(a->cfg.log, "the promotion did not end in time: stopping PostgreSQL, it might "
                                    "still open");
            agent_fence(a);
        }
        break;
    case PG_ORDER_CLONE:
        a->clone_failed_ms = now_ms;
        snprintf(a->clone_words, sizeof(a->clone_words), "%.159s", r->errmsg);
        for (char *at = strchr(a->clone_words, '\n'); at != NULL; at = strchr(at, '\n'))
            *at = ' ';
        break;
    case PG_ORDER_REWIND:
        if (r->err != ERR_CONN && r->err != ERR_CANCELED && r->err != ERR_BUSY)
            a->rewind_failed_ms = now_ms;
        else
            a->order_failed_ms = now_ms;
        break;
    case PG_ORDER_CHECK_LOSSLESS:
        a->lossless = PG_FOUND_MORE; /* not proven: the local restart is the safe way */
        break;
    case PG_ORDER_RESTART:
        if (r->err == ERR_TIMEOUT && a->restarts_primary) /* it may still come up, but no later than this */
            a->start_deadline_ms =
                now_ms + (a->requests.restart_timeout_ms != 0 ? 0 : a->dynconf.primary_start_timeout_ms);
        agent_end_restart(a, r->err, r->errmsg);
        break;
    default:
        a->order_failed_ms = now_ms;
        break;
    }
}

void agent_pg_done(struct agent *a, const struct pg_result *r)
{
    const char *text = r->errmsg[0] != 0 ? r->errmsg : err_text(r->err);

    if (r->err == 0) {
        log_debug(a->cfg.log, "order %d done", (int)r->kind);
        agent_done_ok(a, r);
    } else {
        if (r->err != ERR_CANCELED)
            log_write(a->cfg.log, agent_known(a, text) ? LOG_LEVEL_DEBUG : LOG_LEVEL_ERROR, "%s", text);
        agent_done_failed(a, r);
    }
    agent_touch(a);
}
