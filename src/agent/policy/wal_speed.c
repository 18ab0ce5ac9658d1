#include "pgquorum/agent/policy/wal_speed.h"

#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"

#include <assert.h>
#include <sys/param.h>

enum {
    SAMPLE_MS = 500,           /* at least, between two samples */
    BACKLOG_BYTES = 256 << 10, /* less may be the beginning of one record */
    NOTICEABLE_MS = 500,
    /* Bytes a second, of a standby that has not been measured. */
    ASSUMED_RECEIVE = 8 << 20,
    ASSUMED_REPLAY = 32 << 20,
};

/* A link that has become slow usually stays so. One slow record says little about the replay of the others, and a
 * switchover would be refused for it. */
enum slowdown { SLOWDOWN_AVERAGED, SLOWDOWN_AT_ONCE };

static void measure(struct speed_meter *m, enum slowdown slowdown, uint64_t at_ms, uint64_t lsn, uint64_t end_lsn)
{
    if (m->at_ms != 0 && at_ms < m->at_ms + SAMPLE_MS)
        return;
    if (m->at_ms != 0 && lsn > m->lsn) {
        uint64_t seen = MAX((lsn - m->lsn) * 1000 / (at_ms - m->at_ms), 1);
        bool was_busy = lsn + BACKLOG_BYTES < m->end_lsn;
        bool replaces = m->bytes_per_s == 0 || (slowdown == SLOWDOWN_AT_ONCE && seen < m->bytes_per_s);

        if (was_busy)
            m->bytes_per_s = replaces ? seen : (m->bytes_per_s + seen) / 2;
        else if (m->bytes_per_s != 0) /* it has also waited for WAL, so it is at least so fast */
            m->bytes_per_s = MAX(m->bytes_per_s, seen);
    }
    m->at_ms = at_ms;
    m->lsn = lsn;
    m->end_lsn = end_lsn;
}

void wal_speed_advance(struct wal_speed *speed, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;
    bool answers = pg->run == PG_RUN_UP && pg->recovery && pg->query_ms != 0 && !pg->query_failing;

    if (answers && pg->receiver_streaming)
        measure(&speed->receive, SLOWDOWN_AT_ONCE, pg->query_ms, pg->received_lsn,
                MAX(pg->latest_end_lsn, v->lock.holder_lsn));
    else
        speed->receive.at_ms = 0;
    if (answers && !pg->replay_paused && !pg->replay_delayed)
        measure(&speed->replay, SLOWDOWN_AVERAGED, pg->query_ms, pg->replayed_lsn, pg->received_lsn);
    else
        speed->replay.at_ms = 0;
}

static uint64_t duration_ms(uint64_t from_lsn, uint64_t to_lsn, uint64_t bytes_per_s)
{
    assert(bytes_per_s > 0);
    if (from_lsn == 0 || to_lsn <= from_lsn + BACKLOG_BYTES)
        return 0;
    return (to_lsn - from_lsn) * 1000 / bytes_per_s;
}

uint64_t wal_replay_ms(const struct ha_peer *standby)
{
    return duration_ms(standby->replayed_lsn, standby->lsn,
                       standby->replay_speed != 0 ? standby->replay_speed : ASSUMED_REPLAY);
}

bool wal_replay_is_behind(const struct ha_peer *standby)
{
    return wal_replay_ms(standby) > NOTICEABLE_MS;
}

uint64_t wal_receive_ms(const struct ha_peer *standby, uint64_t lsn)
{
    return duration_ms(standby->lsn, lsn, standby->receive_speed != 0 ? standby->receive_speed : ASSUMED_RECEIVE);
}

uint64_t wal_catch_up_ms(const struct ha_peer *standby, uint64_t lsn)
{
    return wal_replay_ms(standby) + wal_receive_ms(standby, lsn);
}
