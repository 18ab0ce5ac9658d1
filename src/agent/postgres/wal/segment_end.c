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

static bool is_crowded(const struct pg_history_line *lines, unsigned n, uint64_t segment_size)
{
    return n >= FORKS && lines[n - 1].lsn / segment_size < lines[n - FORKS].lsn / segment_size + FORKS;
}

enum segment_need segment_end_need(const struct pg_history_line *lines, unsigned n, uint64_t lsn, uint64_t segment_size)
{
    uint64_t segment = lsn / segment_size;

    if (!is_crowded(lines, n, segment_size) || lines[n - 1].lsn / segment_size != segment)
        return SEGMENT_STAYS;
    if (is_crowded(lines, n - 1, segment_size) && lines[n - 2].lsn / segment_size == segment)
        return SEGMENT_SWITCH;
    return SEGMENT_FILL;
}

static enum segment_need need_of(const struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;

    if (facts->recovery || facts->control.wal_segment_size == 0 || pg->background.history_timeline != facts->timeline)
        return SEGMENT_STAYS;
    return segment_end_need(facts->history, facts->history_nr, facts->flush_lsn, facts->control.wal_segment_size);
}

/* While archiving fails, no segment could be removed anyway. */
static bool may_write(const struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;

    return !pg->op.running && !pg->closing && !facts->disk_full && !pg->outage.state.forces_none &&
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

static void end_segment(struct pg *pg)
{
    uint64_t size = pg->facts.control.wal_segment_size;

    log_info(pg->cfg.log, "ending the WAL segment, so that PostgreSQL can remove its copies of earlier timelines");
    wal_want(pg, (pg->facts.flush_lsn / size + 1) * size);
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
    enum segment_need need = need_of(pg);

    if (end->query.sql != NULL)
        return;
    if (need == SEGMENT_STAYS || !may_write(pg)) {
        end->pace = (struct fill_pace){0};
        end->unfillable = false;
        return;
    }
    switch (need == SEGMENT_SWITCH ? FILL_END : next_step(pg)) {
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
        end_segment(pg);
        pause_fill(pg);
        break;
    }
}

void segment_end_close(struct pg *pg)
{
    local_query_close(&pg->segment_end.query);
}
