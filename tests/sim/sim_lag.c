#include "sim_lag.h"

#include "sim.h"

#include <inttypes.h>

static void judge(struct sim *s, const struct sim_node *winner, struct sim_pos reported)
{
    struct sim_pos promised = sim_wal_common(&s->wals, s->clients.acked, reported);
    uint64_t shared_lsn = sim_wal_common(&s->wals, promised, sim_pg_pos(&winner->pg)).lsn;
    /* A report can lie before the start of its timeline, as when the primary has not read its position yet. */
    uint64_t lacking = promised.lsn > shared_lsn ? promised.lsn - shared_lsn : 0;

    if (lacking > agent_dynconf(winner->agent)->maximum_lag_on_failover) {
        sim_fail(s, "S133: %s was elected without %" PRIu64 " acknowledged bytes that a primary had reported",
                 winner->name, lacking);
    }
}

/* The winner still has the last status of a primary that was lost in the epoch before. */
static void judge_heard(struct sim *s, const struct sim_node *winner, uint64_t epoch)
{
    EACH_PEER(winner->dcs, peer) {
        const struct member_status *status = peer->status;
        unsigned branch;

        if (status == NULL || status->role != ROLE_PRIMARY || status->state != PG_RUNNING || status->epoch + 1 != epoch)
            continue;
        branch = sim_wal_find(&s->wals, status->system_id, status->timeline);
        judge(s, winner, (struct sim_pos){branch, status->flush_lsn});
    }
}

void sim_lag_applied(struct sim *s, const struct state *state, bool elected)
{
    const struct sim_node *holder = sim_node_named(s, state->lock.holder);

    if (holder == NULL)
        return;
    if (state->status.lsn != s->lag.recorded.lsn)
        s->lag.recorded = (struct sim_pos){holder->pg.data.wal.branch, state->status.lsn};
    if (!elected || state->sync.active || s->clients.forgiven || !holder->agent_up)
        return;
    judge(s, holder, s->lag.recorded);
    judge_heard(s, holder, state->lock.epoch);
}
