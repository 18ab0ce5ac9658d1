/* The WAL is held by wal_keep_size. Hard links, as in a backlog, would need wal_recycle off, and the promotion would
 * then delete the segments that are preallocated for the first commits. */

#include "received_wal.h"

#include "agent/postgres/background.h"
#include "agent/postgres/conf/settings.h"
#include "agent/postgres/ops/keep_wal.h"
#include "agent/postgres/pg.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"

/* The setting keeps new WAL too. That costs nothing while archiving fails, so the limit then does not apply. */
enum { HOLD_MS = 10 * 60 * 1000 };

void received_wal_hold(struct pg *pg)
{
    pg->facts.holds_received_wal = pg->archive.own && pg->archive.mode == ARCHIVE_ON && !pg->facts.disk_low;
    pg->received_wal = (struct received_wal){.held_ms = pg_now_ms(pg)};
}

void received_wal_adopt(struct pg *pg)
{
    pg->facts.holds_received_wal = same_text(pg->adopted.wal_keep, KEEP_ALL_WAL);
    pg->received_wal = (struct received_wal){.held_ms = pg_now_ms(pg)};
}

void received_wal_release(struct pg *pg)
{
    if (!pg->facts.holds_received_wal)
        return;
    pg->facts.holds_received_wal = false;
    settings_apply(pg);
    pg_changed(pg);
}

void received_wal_give_way(struct pg *pg)
{
    if (!pg->facts.holds_received_wal)
        return;
    log_warning(pg->cfg.log, "no longer keeping the WAL from before the promotion, because disk space is low; "
                             "the archive may lack some of it");
    received_wal_release(pg);
    pg->received_wal.sheds = true;
}

void received_wal_check(struct pg *pg)
{
    struct received_wal *wal = &pg->received_wal;
    bool overdue = pg_now_ms(pg) >= wal->held_ms + HOLD_MS && pg->facts.archive.error[0] == '\0';

    if (wal->sheds && settings_loaded(pg)) {
        wal->sheds = false;
        checkpoint_want(pg);
    }
    if (!pg->facts.holds_received_wal || pg->op.running)
        return;
    if (pg->facts.recovery || !pg->archive.own || settings_archiving_ended(pg)) {
        received_wal_release(pg);
    } else if (pg->facts.disk_low) {
        received_wal_give_way(pg);
    } else if (overdue) {
        log_warning(pg->cfg.log,
                    "no longer keeping the WAL from before the promotion, after %d minutes; the archive "
                    "may lack some of it",
                    HOLD_MS / 60000);
        received_wal_release(pg);
    }
}
