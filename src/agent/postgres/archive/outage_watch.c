#include "outage_watch.h"

#include "agent/postgres/archive/received_wal.h"
#include "agent/postgres/background.h"
#include "agent/postgres/conf/settings.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "pgquorum/base/log.h"
#include "pgquorum/config/backup.h"

#include <inttypes.h>
#include <string.h>
#include <sys/param.h>
#include <sys/statvfs.h>

enum {
    SHED_AGAIN_MS = 2000,
    START_MS = 30000, /* several attempts to start */
};

void outage_note_result(struct pg *pg)
{
    if (pg->op.order.kind == PG_ORDER_LOOK)
        return;
    pg->outage.rewind_lacks_room = pg->op.result.obstacle == REWIND_NO_ROOM;
    pg->outage.rewind_needed_bytes = pg->op.result.needed_bytes;
}

static bool rewind_awaits_room(const struct pg *pg)
{
    bool idle = pg->facts.order == PG_ORDER_NONE || pg->facts.order == PG_ORDER_LOOK;

    return pg->outage.rewind_lacks_room && pg->facts.run == PG_RUN_NONE && idle;
}

struct outage_probe outage_probe_of(const struct pg *pg)
{
    bool rewinds = rewind_awaits_room(pg);
    /* Without a position, nothing counts as removable. That of data which is being replaced means nothing. */
    bool settled = pg->facts.data == PG_DATA_USED && pg->facts.order != PG_ORDER_REWIND &&
                   pg->facts.order != PG_ORDER_CLONE && (rewinds || pg->settings.wal_keep_bytes != 0);
    uint64_t redo_lsn = MAX(pg->facts.checkpoint.redo_lsn, pg->control.control.redo_lsn);

    return (struct outage_probe){.state = pg->outage.state,
                                 .retention = {.redo_lsn = settled ? redo_lsn : 0,
                                               .keep_bytes = pg->settings.wal_keep_bytes,
                                               .rewinds = rewinds}};
}

void outage_probe_run(struct outage_probe *probe, const struct backlog_node *node, const struct backlog_scan *scan)
{
    char wal[PG_PATH_LEN];
    struct statvfs fs;

    if (statvfs(path_join(wal, node->data_dir, "pg_wal"), &fs) != 0)
        return;
    probe->wal_disk =
        (struct volume){.size = (uint64_t)fs.f_blocks * fs.f_frsize, .free = (uint64_t)fs.f_bavail * fs.f_frsize};
    memcpy(probe->retention.next, scan->segment, sizeof(probe->retention.next));
    if (probe->retention.rewinds || outage_measures(&probe->state, &probe->wal_disk))
        backlog_measure(node, &probe->retention, &probe->room);
}

void outage_note_progress(struct pg *pg)
{
    pg->outage.waiting_ms = pg_now_ms(pg);
}

bool outage_start_is_near(const struct pg *pg)
{
    return pg->outage.lent_ms != 0 && pg_now_ms(pg) < pg->outage.lent_ms + START_MS;
}

/* A standby cluster cannot close a gap with a backup, and the other cluster may need its last WAL. */
static bool is_managed(const struct pg *pg)
{
    return pg->dynconf_known && pg->standby_cluster == NULL && archive_has_command(&pg->archive) &&
           backup_is_own_command(pg->archive.command);
}

static struct outage_view view_of(struct pg *pg, const struct backlog_scan *scan, const struct outage_probe *probe)
{
    struct outage_watch *watch = &pg->outage;
    const char *waiting = scan->segment[0] != '\0' ? scan->segment : scan->oldest;

    if (strcmp(watch->waiting, waiting) != 0) {
        memcpy(watch->waiting, waiting, sizeof(watch->waiting));
        outage_note_progress(pg);
    }
    return (struct outage_view){
        .waited_ms = waiting[0] != '\0' ? pg_now_ms(pg) - watch->waiting_ms : 0,
        /* With `always`, the standbys may archive what the primary cannot. */
        .segment_waits = scan->segment[0] != '\0' && pg->archive.mode == ARCHIVE_ON,
        .consent = watch->consent,
        .managed = is_managed(pg),
        .paused = pg->paused,
        .primary_runs = pg->facts.run == PG_RUN_UP && !pg->facts.recovery,
        .disk_full = pg->facts.disk_full,
        .wal_disk = probe->wal_disk,
        .has_reserve = watch->has_reserve,
        .rewind_waits = probe->retention.rewinds,
        .rewind_needed_bytes = watch->rewind_needed_bytes,
        .removable_bytes = probe->room.removable_bytes,
        .unarchived_bytes = probe->room.unarchived_bytes,
    };
}

/* A standby's restartpoint does nothing until it has replayed another checkpoint, so the request is repeated. */
static void shed(struct pg *pg, const struct outage_view *v)
{
    struct outage_watch *watch = &pg->outage;
    bool is_done = v->primary_runs && watch->shed_bytes == v->removable_bytes &&
                   pg->background.checkpoint.succeeded_ms >= watch->shed_ms;

    if (is_done || pg->op.running || !settings_loaded(pg) || pg_now_ms(pg) < watch->shed_ms + SHED_AGAIN_MS)
        return;
    watch->shed_bytes = v->removable_bytes;
    watch->shed_ms = pg_now_ms(pg);
    checkpoint_want(pg);
}

static void borrow(struct pg *pg, const struct outage_view *v)
{
    uint64_t loan = outage_loan(v);
    bool pushes = pg->backlog.child != NULL && v->waited_ms < OUTAGE_STUCK_MS && pg->facts.run != PG_RUN_UP;

    if (loan != 0 && pg->facts.reserve_loan == 0) {
        if (pushes)
            return;
        log_warning(pg->cfg.log,
                    "the disk is full, but %s will remove %" PRIu64 " MB of WAL: "
                    "lending PostgreSQL the room for it from the disk's reserve",
                    v->rewind_waits ? "pg_rewind" : "the next checkpoint", v->removable_bytes >> 20);
        pg->outage.lent_ms = pg_now_ms(pg);
    }
    if (loan != pg->facts.reserve_loan)
        pg_changed(pg);
    pg->facts.reserve_loan = loan;
}

bool outage_scanned(struct pg *pg, const struct backlog_scan *scan, const struct outage_probe *probe)
{
    struct outage *state = &pg->outage.state, before = *state;
    struct outage_view view = view_of(pg, scan, probe);

    if (pg->closing)
        return false;
    if (outage_disk_is_short(&view.wal_disk) && (view.consent || pg->facts.disk_low))
        received_wal_give_way(pg);
    outage_advance(state, &view);
    if (state->forces_none && !before.forces_none)
        log_info(pg->cfg.log, "archive_timeout is off until the archive has caught up; %s waits for it", scan->segment);
    else if (before.forces_none && !state->forces_none)
        log_info(pg->cfg.log, "archive_timeout is in effect again");
    if (state->forces_none != before.forces_none || state->sheds != before.sheds)
        settings_apply(pg);
    if (state->sheds)
        shed(pg, &view);
    else
        pg->outage.shed_bytes = 0;
    borrow(pg, &view);
    return outage_gives_up(&view);
}
