#include "pgquorum/base/json.h"
#include "sim_check.h"
#include "sim_pg_private.h"

#include <inttypes.h>
#include <string.h>

enum { PG_UPGRADE_MS = 1000 };

static bool is(const struct sim_job *job, const char *kind)
{
    return strcmp(job->kind, kind) == 0;
}

static uint64_t system_of(const struct sim *s, struct sim_pos pos)
{
    return pos.branch != 0 ? s->wals.branches[pos.branch].system_id : 0;
}

/* ---- the jobs ---- */

/* Check 1 on a standby. */
static bool stands_at_stop(const struct sim_node *n, enum pg_control_state state)
{
    const struct sim_data *d = &n->pg.data;

    return d->state == state && !d->control_hidden && d->wal.lsn == n->job.stop_lsn + SIM_PG_RECORD;
}

/* pg_upgrade starts and stops the old server, and later renames its pg_control. */
static void begin_conversion(struct sim_node *n)
{
    struct sim_data *d = &n->pg.data;

    n->job.doomed = !stands_at_stop(n, PG_CONTROL_SHUTDOWN);
    if (n->job.doomed)
        return;
    n->job.due_ms += pg_takes(&n->pg, PG_UPGRADE_MS) + n->sim->upgrade.slow_ms;
    d->checkpoint_lsn = d->wal.lsn;
    d->flush_lsn = d->replay_lsn = d->wal.lsn += SIM_PG_RECORD;
    d->control_hidden = pg_random(&n->pg, 2) == 0;
}

void sim_upgrade_begin(struct sim_node *n, const json_t *arguments)
{
    struct sim_job *job = &n->job;
    bool lent;

    job->stop_lsn = member_count(arguments, "stop_lsn");
    job->keep = json_is_true(json_object_get(arguments, "keep"));
    job->delivered = (struct sim_pos){0};
    job->doomed = false;
    /* After a canceled rollback, the keeper is lent as for a restore's undo. */
    lent = n->pg.data.unresolved || (is(job, "upgrade_promote") && n->pg.data.lent);
    if ((job->stop_lsn != 0 || is(job, "upgrade_promote")) && (!lent || sim_pg_lives(&n->pg)))
        sim_fail(n->sim, "S48: the job %s uses the data directory of %s, which is not lent", job->kind, n->name);
    if (is(job, "upgrade_convert"))
        begin_conversion(n);
    else if (is(job, "upgrade_reindex"))
        job->due_ms += n->sim->upgrade.reindex_ms;
    else if (job->stop_lsn != 0)
        job->doomed = !stands_at_stop(n, PG_CONTROL_SHUTDOWN_IN_RECOVERY);
}

static json_t *identify(const struct sim *s, struct sim_pos pos)
{
    return json_pack("{s:o, s:o, s:I}", "system_id", json_sprintf("%" PRIu64, system_of(s, pos)), "digest",
                     json_sprintf("%u", pos.branch), "checkpoint_lsn", (json_int_t)(pos.lsn - SIM_PG_RECORD));
}

static json_t *end_conversion(struct sim_node *n)
{
    struct sim *s = n->sim;
    struct sim_data *d = &n->pg.data;
    struct sim_branch branch = {.parent = d->wal.branch,
                                .start = n->job.stop_lsn + SIM_PG_RECORD,
                                .timeline = 1,
                                .system_id = d->system_id + 1 + s->wals.nr,
                                .node = n->index};
    json_t *unsent = json_object(), *result;

    s->branches_nr = sim_wal_fork(&s->wals, &branch);
    d->built = (struct sim_pos){s->branches_nr, branch.start + 4 * SIM_PG_RECORD};
    d->control_hidden = true;
    for (struct sim_node *to = s->nodes; to < s->nodes + s->nodes_nr; to++) {
        if (to->agent_up && to->job.life == to->lives && to->job.due_ms != 0 && is(&to->job, "upgrade_receive") &&
            to->job.version == n->job.version && pg_link(&n->pg, &to->pg))
            to->job.delivered = d->built;
        else if (to != n)
            json_add_text(unsent, to->name, "it does not wait");
    }
    result = identify(s, d->built);
    json_object_set_new(result, "unsent", unsent);
    return result;
}

json_t *sim_upgrade_end(struct sim_node *n, bool *ret_waits)
{
    struct sim_job *job = &n->job;
    struct sim_data *d = &n->pg.data;

    *ret_waits = !job->doomed && is(job, "upgrade_receive") && job->delivered.branch == 0;
    if (job->doomed || *ret_waits || (is(job, "upgrade_build") && d->bundle.branch == 0))
        return NULL;
    if (is(job, "upgrade_convert"))
        return end_conversion(n);
    if (is(job, "upgrade_receive"))
        return identify(n->sim, *(job->keep ? &d->bundle : &d->built) = job->delivered);
    if (is(job, "upgrade_build"))
        return identify(n->sim, d->built = d->bundle);
    if (is(job, "upgrade_reindex"))
        return json_pack("{s:I}", "reindexed_lsn", (json_int_t)d->flush_lsn);
    if (is(job, "upgrade_check"))
        return json_pack("{s:b}", "can_shut_out", true);
    if (n->sim->upgrade.reindex_ms != 0 && (is(job, "upgrade_rehearse") || is(job, "upgrade_checkpoint")))
        return json_pack("{s:s}", "stale_indexes", "an index");
    return json_object();
}

/* ---- the data directory ---- */

/* The model has no restartpoints, and only this one matters. */
void sim_upgrade_lend(struct sim_pg *pg)
{
    const struct sim_node *holder = sim_node_named(pg->node->sim, dcs_state(pg->node->dcs)->lock.holder);

    pg->data.unresolved = true;
    if (pg->data.standby_signal && pg->data.wal.lsn == holder->pg.facts.control.checkpoint_lsn + SIM_PG_RECORD)
        pg->data.checkpoint_lsn = pg->data.wal.lsn - SIM_PG_RECORD;
}

void sim_upgrade_resolve(struct sim_pg *pg)
{
    struct sim_data *d = &pg->data;
    struct sim_pos built = d->built;

    d->unresolved = d->control_hidden = false;
    d->built = d->bundle = (struct sim_pos){0};
    if (system_of(pg->node->sim, built) != pg->order.system_id)
        return;
    *d = (struct sim_data){.standby_signal = d->standby_signal,
                           .system_id = pg->order.system_id,
                           .wal = built,
                           .flush_lsn = built.lsn,
                           .replay_lsn = built.lsn,
                           .state = PG_CONTROL_SHUTDOWN,
                           .control_timeline = 1,
                           .checkpoint_lsn = built.lsn - SIM_PG_RECORD,
                           .newest_timeline = 1,
                           .removed_lsn = built.lsn - SIM_PG_RECORD};
}

/* ---- the invariants ---- */

static bool has_new_version(struct sim *s, const char *name, uint64_t system_id)
{
    const struct sim_data *d = &sim_node_named(s, name)->pg.data;

    return system_of(s, d->built) == system_id || system_of(s, d->bundle) == system_id || d->system_id == system_id;
}

static void check_commit(struct sim *s, const struct state *state)
{
    const struct state_transition *t = &state->transition;
    unsigned standbys = 0;

    sim_note(s, NULL, "COMMIT of the upgrade, keeper '%s'", t->keeper);
    s->stats.situations[SIM_UPGRADE_COMMITTED]++;
    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++)
        standbys += strcmp(n->name, t->worker) != 0 && !transition_bars(t, n->name) &&
                    has_new_version(s, n->name, state->cluster.system_id);
    if (state->lock.phase != LOCK_HELD || !has_new_version(s, state->lock.holder, state->cluster.system_id) ||
        (t->upgrade.needs_standby && standbys == 0) ||
        (t->keeper[0] != '\0' && !has_new_version(s, t->keeper, state->cluster.system_id)))
        sim_fail(s, "S49: the upgrade is committed without its primary, standby or keeper");
    s->restore.former = s->clients.acked; /* a rollback brings these back, as an undo does */
    s->restore.former_sync = s->clients.acked_sync;
}

void sim_upgrade_applied(struct sim *s, const struct state *state)
{
    if (state->transition.upgrade.committed != s->upgrade.committed)
        check_commit(s, state);
    s->upgrade.committed = state->transition.upgrade.committed;
    if (s->upgrade.committed != 0 && state->lock.granted_index == state->index &&
        sim_node_named(s, state->lock.holder)->pg.data.system_id != state->cluster.system_id)
        sim_fail(s, "S49: %s is granted the lock with data of the other version", state->lock.holder);
}

/* Besides the primary, a member has the old version, or another one the new version. */
static bool may_replace_new_version(const struct sim_node *n, uint64_t old_system_id)
{
    unsigned copies = 0, others = 0;

    for (const struct sim_node *m = n->sim->nodes; m < n->sim->nodes + n->sim->nodes_nr; m++) {
        bool used = m->pg.data.kind == PG_DATA_USED;

        copies += used && m->pg.data.system_id == old_system_id;
        others += m != n && used && m->pg.data.system_id == n->pg.data.system_id;
    }
    return copies > 1 || others > 0;
}

void sim_upgrade_order(struct sim_node *n, const struct state_transition *t, const struct pg_order *order)
{
    if (order->kind == PG_ORDER_CLONE && t->phase == TRANSITION_UNDONE && n->pg.data.kind == PG_DATA_USED &&
        transition_supersedes(t, n->pg.data.system_id) &&
        !may_replace_new_version(n, dcs_state(n->dcs)->cluster.system_id))
        sim_fail(n->sim, "S57: %s replaces the last data of the new version, and the old one has one copy", n->name);
    if (order->kind == PG_ORDER_CLONE && transition_on_new_version(t) && n->pg.data.kind == PG_DATA_USED &&
        transition_supersedes(t, n->pg.data.system_id) && n->reinit_commit != t->upgrade.committed)
        sim_fail(n->sim, "S50: %s replaces data of the old version before the upgrade is finished", n->name);
}
