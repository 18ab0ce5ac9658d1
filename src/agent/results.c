/* Handles the result of each PostgreSQL operation, such as a start or a promotion: records it for the policy, runs the
 * user's callbacks, and answers the operator's request that waited for it. */

#include "agent_private.h"

#include "agent/callbacks.h"
#include "agent/fencing/fence.h"
#include "agent/leader_lock.h"
#include "agent/observe.h"
#include "agent/primary_tasks.h"
#include "agent/publish.h"
#include "agent/requests.h"
#include "agent/sync/synchronous.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/trace.h"
#include "pgquorum/base/utf8.h"

#include <inttypes.h>

static void agent_started(struct agent *a, enum pg_role role)
{
    agent_callback_started(a, role);
    agent_forget_known(a);
    agent_end_restart(a, 0, "restarted successfully"); /* a start completes the restart of a server that was down */
}

static void agent_done_ok(struct agent *a, const struct pg_result *r)
{
    switch (r->kind) {
    case PG_ORDER_START_PRIMARY:
        trace_event(a->cfg.trace, "pg.open", "\"how\":\"start\"");
        agent_started(a, ROLE_PRIMARY);
        break;
    case PG_ORDER_START_STANDBY:
        agent_started(a, agent_standby_role(a));
        break;
    case PG_ORDER_PROMOTE:
        /* A pending restart was requested for a standby, and must not interrupt the new primary. */
        agent_end_restart(a, ERR_CANCELED, "it is the primary now");
        agent_want_checkpoint(a, agent_now(a));
        trace_event(a->cfg.trace, "promote.end", "\"ok\":true");
        trace_event(a->cfg.trace, "pg.open", "\"how\":\"promote\"");
        agent_callback_promoted(a);
        break;
    case PG_ORDER_STOP:
        trace_event(a->cfg.trace, "pg.close", "\"lsn\":%" PRIu64, r->lsn);
        if (a->memory.rejoin.start == REJOIN_DEMOTED)
            trace_event(a->cfg.trace, "demote.end", "\"timeline\":%" PRIu32, r->timeline);
        agent_callback_stopped(a);
        break;
    case PG_ORDER_CLONE:
        agent_end_reinitialize(a, NULL);
        break;
    case PG_ORDER_CHECK_DIVERGENCE:
        if (a->memory.rejoin.wal_gone_lsn != 0 && a->view.rejoin.wal_gone_lsn == 0 &&
            a->dynconf.auto_reinit_per_day == 0) {
            log_warning(a->cfg.log,
                        "the primary has removed WAL that this standby needs, after %" PRIX32 "/%" PRIX32
                        ": unless restore_command provides it, run `pgquorum reinit` for this member",
                        (uint32_t)(r->lsn >> 32), (uint32_t)r->lsn);
        }
        break;
    case PG_ORDER_RECLAIM:
        agent_sync_upgraded(a);
        break;
    case PG_ORDER_CHECK_LOSSLESS:
        agent_publish_tail(a, &r->rest);
        break;
    case PG_ORDER_RESTART:
        agent_callback(a, "on_restart", a->callbacks.role);
        agent_end_restart(a, 0, "restarted successfully");
        break;
    default:
        break;
    }
}

static void agent_done_failed(struct agent *a, const struct pg_result *r)
{
    bool start = r->kind == PG_ORDER_START_PRIMARY || r->kind == PG_ORDER_START_STANDBY;

    if (r->kind == PG_ORDER_RESTART && r->err == ERR_CANCELED && a->memory.hang.killed)
        return; /* the start that follows answers the request */
    if (r->kind == PG_ORDER_RESTART || (start && a->dynconf.pause)) {
        agent_end_restart(a, r->err, r->errmsg);
    } else if (r->kind == PG_ORDER_CLONE && r->files_not_kept) {
        log_warning(a->cfg.log, "reinitialize: canceled; `pgquorum reinit --force` gives up the files that differ");
        errmsg_set(a->requests.reinit_refusal, "%s", r->errmsg);
        utf8_sanitize(a->requests.reinit_refusal, strlen(a->requests.reinit_refusal));
        agent_end_reinitialize(a, "the files that differ from the primary's could not be kept");
    } else if (r->kind == PG_ORDER_POST_BOOTSTRAP) {
        agent_end_restart(a, r->err, "post_bootstrap has failed");
    } else if (r->kind == PG_ORDER_PROMOTE) {
        trace_event(a->cfg.trace, "promote.end", "\"ok\":false");
        if (!r->number_used && !r->may_open)
            agent_timeline_used(a, false);
        if (r->may_open) {
            log_warning(a->cfg.log, "the promotion did not end in time: stopping PostgreSQL, it might "
                                    "still accept writes");
            agent_fence(a);
        }
    }
}

void agent_pg_done(struct agent *a, const struct pg_result *r)
{
    const char *text = r->errmsg[0] != 0 ? r->errmsg : err_text(r->err);

    if (r->err == 0) {
        log_debug(a->cfg.log, "operation %d completed", (int)r->kind);
        agent_note(a, (struct ha_event){.kind = EVENT_SUCCEEDED, .operation = r->kind, .result = r});
        agent_done_ok(a, r);
    } else {
        if (r->err != ERR_CANCELED)
            log_write(a->cfg.log, agent_known(a, text) ? LOG_LEVEL_DEBUG : LOG_LEVEL_ERROR, "%s", text);
        agent_note(a, (struct ha_event){.kind = EVENT_FAILED, .operation = r->kind, .result = r});
        agent_done_failed(a, r);
    }
    agent_touch(a);
}
