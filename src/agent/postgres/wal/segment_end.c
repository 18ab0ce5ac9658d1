#include "segment_end.h"

#include "agent/postgres/background.h"
#include "agent/postgres/pg.h"
#include "pgquorum/base/log.h"

enum {
    FORKS = 4, /* so many promotions within as many segments: the WAL does not advance enough by itself */
    RETRY_MS = 10000,
};

bool segment_end_is_due(const struct pg_history_line *lines, unsigned n, uint64_t lsn, uint64_t segment_size)
{
    uint64_t segment = lsn / segment_size;

    return n >= FORKS && lines[n - 1].lsn / segment_size == segment &&
           segment < lines[n - FORKS].lsn / segment_size + FORKS;
}

/* While archiving fails, no segment could be removed anyway. */
static bool may_write(const struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;

    return !facts->recovery && !pg->op.running && !pg->closing && !facts->disk_full && !pg->outage.state.forces_none &&
           pg_now_ms(pg) >= pg->segment_end.retry_ms;
}

void segment_end_check(struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;
    uint64_t size = facts->control.wal_segment_size;

    if (!may_write(pg) || size == 0 || pg->background.history_timeline != facts->timeline ||
        !segment_end_is_due(facts->history, facts->history_nr, facts->flush_lsn, size))
        return;
    log_info(pg->cfg.log, "ending the WAL segment, so that PostgreSQL can remove its copies of earlier timelines");
    wal_want(pg, (facts->flush_lsn / size + 1) * size);
    pg->segment_end.retry_ms = pg_now_ms(pg) + RETRY_MS;
}
