#include "segment_end.h"

#include "agent/postgres/background.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/status/monitor.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"

#include <stdio.h>
#include <sys/param.h>

enum {
    FORKS = 4, /* so many promotions within as many segments: the WAL does not advance enough by itself */
    POLL_MS = 10,
    QUERY_MS = 5000,
    RETRY_MS = 10000,
};

/* Where the primary's segment ends, if it is to be ended; else 0. */
static uint64_t due_end_lsn(const struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;
    uint64_t size = facts->control.wal_segment_size, segment;

    if (facts->recovery || size == 0 || pg->background.history_timeline != facts->timeline || pg->history_nr < FORKS)
        return 0;
    segment = pg->history[pg->history_nr - 1].lsn / size;
    if (facts->flush_lsn / size != segment || pg->history[pg->history_nr - FORKS].lsn / size + FORKS <= segment)
        return 0;
    return (segment + 1) * size;
}

/* While archiving fails, no segment could be removed anyway. */
static bool may_write(const struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;

    return !pg->op.running && !pg->closing && !facts->disk_full && facts->archive.error[0] == '\0' &&
           pg_now_ms(pg) >= pg->segment_end.retry_ms;
}

/* What all standbys have flushed that confirm commits; 0 if none streams. */
static uint64_t confirmed_lsn(const struct pg_facts *facts)
{
    uint64_t lsn = UINT64_MAX;

    EACH_OF(facts->senders, facts->senders_nr, sender) {
        if (sender_is_awaited(sender) && same_text(sender->state, "streaming"))
            lsn = MIN(lsn, sender->flush_lsn);
    }
    return lsn == UINT64_MAX ? 0 : lsn;
}

static void pause_fill(struct pg *pg)
{
    pg->segment_end.pace = (struct fill_pace){0};
    pg->segment_end.retry_ms = pg_now_ms(pg) + RETRY_MS;
}

static void piece_written(void *ctx, int err, const PGresult *res)
{
    struct pg *pg = ctx;

    pg->segment_end.unfillable = err == 0 && PQntuples(res) == 0;
    if (err != 0)
        pause_fill(pg);
    local_query_close(&pg->segment_end.query);
    monitor_refresh(pg);
}

static void write_piece(struct pg *pg)
{
    struct segment_end *end = &pg->segment_end;

    snprintf(end->text, sizeof(end->text), FILL_PIECE_QUERY, end->pace.piece);
    end->query = (struct local_query){.text = end->text, .timeout_ms = QUERY_MS, .cb = piece_written, .ctx = pg};
    (void)local_query_run(pg, &end->query, "pgquorum wal", NULL);
}

static void poll_cb(uv_timer_t *timer)
{
    monitor_refresh(timer->data);
}

/* Without synchronous standbys, no commit waits for the padding. */
static enum fill_step next_step(struct pg *pg)
{
    struct segment_end *end = &pg->segment_end;

    if (!pg->facts.sync_names_set || end->unfillable)
        return FILL_END;
    end->pace.segment_size = pg->facts.control.wal_segment_size;
    end->pace.deadline_ms = UINT64_MAX;
    return fill_pace_next(&end->pace, pg_now_ms(pg), pg->facts.flush_lsn, confirmed_lsn(&pg->facts));
}

void segment_end_check(struct pg *pg)
{
    struct segment_end *end = &pg->segment_end;
    uint64_t end_lsn = due_end_lsn(pg);

    if (end->query.sql != NULL)
        return;
    if (end_lsn == 0 || !may_write(pg)) {
        end->pace = (struct fill_pace){0};
        end->unfillable = false;
        return;
    }
    switch (next_step(pg)) {
    case FILL_WRITE:
        write_piece(pg);
        break;
    case FILL_WAIT:
        uv_timer_start(&end->timer, poll_cb, POLL_MS, 0);
        break;
    case FILL_UNCONFIRMED:
        if (end->pace.piece != 0) /* else no standby has connected yet */
            pause_fill(pg);
        break;
    case FILL_END:
        log_info(pg->cfg.log, "ending the WAL segment, so that PostgreSQL can remove its copies of earlier timelines");
        wal_want(pg, end_lsn);
        pause_fill(pg);
        break;
    }
}

void segment_end_close(struct pg *pg)
{
    local_query_close(&pg->segment_end.query);
}
