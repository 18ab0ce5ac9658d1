#include "sim_pace.h"

#include "sim_pg_private.h"

#include <sys/param.h>

enum { STEP_MAX_MS = 500 }; /* a server that stood still for longer has not saved that time up */

static const struct sim_pace *pace_of(const struct sim_pg *pg)
{
    return &pg->node->sim->setup.pace;
}

uint64_t sim_pace_draw_ms(struct sim *s, unsigned longest_ms)
{
    uint64_t limit_ms = longest_ms;

    if (longest_ms == 0)
        return 0;
    while (limit_ms > 0 && sim_draw(s, SIM_STREAM_PACE, 2) == 0)
        limit_ms /= 8;
    return sim_draw(s, SIM_STREAM_PACE, limit_ms + 1);
}

uint64_t sim_pace_operation_ms(const struct sim_pg *pg)
{
    return sim_pace_draw_ms(pg->node->sim, pace_of(pg)->operation_ms);
}

uint64_t sim_pace_link_rate(const struct sim_pg *pg)
{
    if (pg->link_rate != 0)
        return pg->link_rate;
    if ((pace_of(pg)->slow_links >> pg->node->index & 1) != 0)
        return pace_of(pg)->slow_link_kb_s * UINT64_C(1000);
    return pg->node->sim->setup.link_kb_s * UINT64_C(1000);
}

/* 0: no limit. */
static uint64_t replay_bytes_per_ms(const struct sim_pg *pg)
{
    return (pace_of(pg)->slow_replays >> pg->node->index & 1) != 0 ? pace_of(pg)->replay_kb_s : 0;
}

/* A promotion ends a pause, and ignores a delay. */
static bool is_held(const struct sim_pg *pg)
{
    return (pg->replay_paused || pg->replay_delayed) && pg->promote_due_ms == UINT64_MAX;
}

bool sim_pace_replays(const struct sim_pg *pg)
{
    return (replay_bytes_per_ms(pg) != 0 || is_held(pg)) && pg->recovery &&
           pg->data.replay_lsn < pg_readable(pg, pg->data.flush_lsn);
}

void sim_pace_replay(struct sim_pg *pg)
{
    uint64_t lsn = pg_readable(pg, pg->data.flush_lsn);

    if (pg_storage_hangs(pg) || pg_on(pg, SIM_PG_REPLAY_STALLS) || is_held(pg))
        return;
    if (sim_pace_replays(pg)) {
        uint64_t records = MIN(pg_now(pg) - pg->replayed_ms, STEP_MAX_MS) * replay_bytes_per_ms(pg) / SIM_PG_RECORD;

        if (records == 0)
            return;
        lsn = MIN(lsn, pg->data.replay_lsn + records * SIM_PG_RECORD);
    }
    pg->data.replay_lsn = lsn;
    pg->replayed_ms = pg_now(pg);
}

uint64_t sim_pace_replay_ms(const struct sim_pg *pg, uint64_t lsn)
{
    uint64_t rate = replay_bytes_per_ms(pg);

    if (is_held(pg))
        return STEP_MAX_MS;
    return rate != 0 && lsn > pg->data.replay_lsn ? (lsn - pg->data.replay_lsn) / rate : 0;
}

void sim_pace_restartpoint(struct sim_pg *pg)
{
    struct sim_data *d = &pg->data;
    struct sim_pos replayed = sim_pace_replays(pg) ? sim_wal_cut(pg->wals, d->wal, d->replay_lsn) : d->wal;

    if (pg_now(pg) < pg->restartpoint_ms + pace_of(pg)->restartpoint_s * UINT64_C(1000))
        return;
    pg->restartpoint_ms = pg_now(pg);
    d->control_timeline = sim_wal_timeline(pg->wals, replayed);
}
