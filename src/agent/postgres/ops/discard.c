#include "discard.h"

#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/wal/wal_scan.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/base/timestamp.h"
#include "pgquorum/pgdata/data_facts.h"

#include <inttypes.h>
#include <stdio.h>

struct counting {
    struct wal_scan scan;
    bool begins;
};
OP_STATE(struct counting, NULL);

void commits_text(const struct wal_scan *scan, char ret[REASON_LEN])
{
    const struct commits *commits = &scan->commits;
    char first[TIMESTAMP_LEN], last[TIMESTAMP_LEN], lsn[LSN_LEN];

    lsn_text(scan->request.lsn, lsn);
    if (scan->request.lsn == 0) {
        snprintf(ret, REASON_LEN, "an unknown number of commits");
    } else if (commits->count == 0) {
        snprintf(ret, REASON_LEN, "an unknown number of commits after WAL position %s", lsn);
    } else {
        snprintf(ret, REASON_LEN, "%s%" PRIu64 " commit%s after WAL position %s, written from %.19s to %.19s UTC",
                 commits->more ? "at least " : "", commits->count, commits->count == 1 ? "" : "s", lsn,
                 timestamp_text(commits->first_us, 0, ' ', first), timestamp_text(commits->last_us, 0, ' ', last));
    }
}

void discard_begins(struct pg *pg)
{
    if (pg->discarding[0] == '\0')
        return;
    snprintf(pg->facts.discarded, sizeof(pg->facts.discarded), "%s discarded %.200s",
             pg->op.order.kind == PG_ORDER_REWIND ? "pg_rewind" : "a base backup", pg->discarding);
    pg->facts.discarded_ms = pg_now_ms(pg);
    pg->facts.discarded_unconfirmed = pg->op.order.unconfirmed;
    pg->discarding[0] = '\0';
    log_warning(pg->cfg.log, "%s%s", pg->op.order.unconfirmed ? TEXT_UNCONFIRMED : "", pg->facts.discarded);
    pg_changed(pg);
}

static void counted(struct pg *pg, int err)
{
    struct commits *commits = &self(pg)->scan.commits;

    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    pg->op.result.errmsg[0] = '\0';
    commits->more = commits->more || err != 0;
    if (commits->count > 0 || commits->more)
        commits_text(&self(pg)->scan, pg->discarding);
    if (self(pg)->begins)
        discard_begins(pg);
    op_return(pg, 0);
}

static void count(struct pg *pg, int err)
{
    struct wal_scan_request *request = &self(pg)->scan.request;

    request->timeline = control_timeline(&pg->facts.control);
    request->start = request->lsn = pg->op.order.lsn;
    if (err != 0)
        counted(pg, err);
    else
        seq_wal_scan(pg, *request, &self(pg)->scan, counted);
}

static void begin(struct pg *pg, bool begins, op_next after)
{
    pg->discarding[0] = '\0';
    if (pg->op.order.lsn == 0 || pg->op.order.copied || pg->facts.data != PG_DATA_USED) {
        after(pg, 0);
        return;
    }
    op_enter(pg, &sequence, after);
    self(pg)->begins = begins;
    seq_control(pg, count);
}

void seq_count_discarded(struct pg *pg, op_next after)
{
    begin(pg, false, after);
}

void seq_discard(struct pg *pg, op_next after)
{
    begin(pg, true, after);
}
