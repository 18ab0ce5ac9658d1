/* The rebuild of indexes that may miss rows after a major upgrade (jobs/upgrade/indexes.c). It cannot be a part of the
 * conversion: reading a table writes hint bits, and until the commit the tables' files belong to the old version too.
 *
 *   commit ─► reindex_due: every member starts with its clients shut out, and the primary runs the job
 *                 ├── the job has ended, and the standbys have its WAL ──► clients are admitted
 *                 ├── the job has failed, or the lock has moved ──► reindex_due again, a few times
 *                 └── the pause reaches a given --max-pause, or the procedure gives up ──► clients are admitted
 *
 * The default limit of the pause ends no rebuild that advances. The job applies it to an index that makes no progress,
 * and then goes on with the next.
 *
 * Invariant (S290): the conversion has made each stale index invalid, so that it answers no query. Clients must do
 * without one only if the procedure has reported that it was not rebuilt. The commit itself sets reindex_due, so no
 * member starts the new version without knowing it. A standby then waits until it has replayed the rebuild, also if it
 * starts much later, as the keeper does. */

#include "upgrade.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/status.h"

enum {
    RESTARTS_MAX = 3, /* the rebuild itself may be what crashes the server */
    CONNECT_MS = 10000
}; /* for a standby that has just started to stream */

/* ---- for the members ---- */

bool upgrade_rebuilds_indexes(const struct state *s)
{
    const struct state_procedure *p = state_running_procedure(&s->procedures);
    json_auto_t *data = NULL;

    if (p == NULL || !upgrade_in_phase(s, p, TRANSITION_TRIAL))
        return false;
    if (procedure_at(p) != UPGRADE_OPEN && procedure_at(p) != UPGRADE_PROMOTE)
        return false;
    data = json_from_text(p->data);
    return upgrade_data_of(data).reindex_due;
}

/* A standby on a later timeline has all of the rebuild that it will ever get. */
bool upgrade_indexes_ahead_of(const struct state *s, uint32_t timeline, uint64_t lsn)
{
    const struct state_procedure *p = procedure_newest(&s->procedures, PROCEDURE_UPGRADE, false);
    json_auto_t *data = p != NULL ? json_from_text(p->data) : NULL;
    struct upgrade_data u = upgrade_data_of(data);

    return !u.rolled_back && timeline <= u.reindexed_timeline && lsn < u.reindexed_lsn;
}

/* ---- the step ---- */

/* The lock holder, if its server runs as a primary. Without clients it shows as starting. */
static const struct procedure_member *closed_primary(const struct procedure_view *v)
{
    const struct procedure_member *m = procedure_find(v, v->state->lock.holder);
    const struct member_status *s = m != NULL ? m->status : NULL;

    if (v->state->lock.phase != LOCK_HELD || s == NULL || s->epoch != v->state->lock.epoch)
        return NULL;
    return s->role == ROLE_PRIMARY && s->flush_lsn != 0 ? m : NULL;
}

/* The job's commits wait for no standby, so a failover would bring the stale indexes back. */
static bool standbys_have(struct procedure_call *c, uint64_t lsn)
{
    EACH_MEMBER(c, m)
    {
        if (m->leader || m->status == NULL || m->barred || !m->may_lead || m->standby_site)
            continue;
        if (m->status->streaming ? m->status->received_lsn < lsn : c->waited_ms < CONNECT_MS)
            return procedure_wait(c, m, "it has not received the rebuilt indexes");
    }
    return true;
}

static void renew_record(struct procedure_call *c, const struct procedure_member *primary)
{
    c->upgrade.paused_ms += c->waited_ms;
    procedure_go(c, UPGRADE_OPEN, primary->name);
}

static void admit_clients(struct procedure_call *c, const struct procedure_member *primary, json_t *result)
{
    if (result != NULL) {
        (void)upgrade_say_results(c, (json_t *[MEMBERS_MAX]){result});
        c->upgrade.stale_indexes = upgrade_result_of(result).stale_indexes;
    }
    c->upgrade.reindex_due = false;
    c->upgrade.reindexed_lsn = result != NULL ? upgrade_result_of(result).reindexed_lsn : primary->status->flush_lsn;
    c->upgrade.reindexed_timeline = primary->status->timeline;
    renew_record(c, primary);
}

/* The job goes on with the indexes that are left. The interruption does not use up its time. */
static void restart(struct procedure_call *c, const struct procedure_member *primary)
{
    if (++c->upgrade.reindex_restarts > RESTARTS_MAX) {
        procedure_say(c, "%-7s the rebuild of indexes has failed; the log of member %s says why", "risk",
                      primary->name);
        admit_clients(c, primary, NULL);
        return;
    }
    if (c->upgrade.epoch != c->view->state->lock.epoch)
        c->upgrade.max_pause += c->waited_ms / 1000;
    c->upgrade.epoch = c->view->state->lock.epoch;
    procedure_say(c, "The rebuild of indexes was interrupted, and continues on member %s", primary->name);
    renew_record(c, primary);
}

/* `result` is the job's, or NULL. By default, the limit applies only to the wait for the standbys after the job. */
static bool is_overdue(const struct procedure_call *c, const json_t *result)
{
    if (c->given.upgrade.max_pause != 0)
        return c->upgrade.paused_ms + c->waited_ms >= c->upgrade.max_pause * 1000;
    return result != NULL && c->waited_ms >= (upgrade_result_of(result).pause_s + c->upgrade.max_pause) * 1000;
}

void upgrade_rebuild_indexes(struct procedure_call *c)
{
    const struct procedure_member *primary = closed_primary(c->view);
    struct job_report report;
    bool overdue;

    if (primary == NULL) {
        procedure_wait(c, NULL, "it has no primary to rebuild the indexes");
        return;
    }
    if (c->upgrade.epoch != c->view->state->lock.epoch) {
        restart(c, primary);
        return;
    }
    report = upgrade_job(c, primary, "upgrade_reindex", (struct upgrade_job){.pause_s = c->upgrade.max_pause});
    overdue = is_overdue(c, report.result);
    if (report.result != NULL) {
        if (overdue || standbys_have(c, upgrade_result_of(report.result).reindexed_lsn))
            admit_clients(c, primary, report.result);
    } else if (overdue) {
        procedure_say(c, "%-7s the pause has reached --max-pause before all indexes were rebuilt", "risk");
        admit_clients(c, primary, NULL);
    } else if (report.error != NULL) {
        restart(c, primary);
    }
}
