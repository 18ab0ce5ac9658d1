/* Detects a standby that cannot reach a consistent state with the WAL in its pg_wal.
 *
 * A standby opens only after it has replayed from its last checkpoint's redo position to its minimum recovery point.
 * PostgreSQL fetches a damaged segment again, but waits for ever if the upstream has removed it. It also waits for ever
 * if that checkpoint is not on the way to that point. */

#include "consistency.h"

#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "pgdata/files/backup_label.h"
#include "pgdata/wal/history_io.h"
#include "pgdata/wal/segment.h"
#include "pgdata/wal/wal_end.h"
#include "pgquorum/base/array.h"
#include "pgquorum/pgdata/pgparse.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

enum { IDLE_MS = 5000 };

struct consistency_task {
    struct job job;
    char data_dir[PG_PATH_LEN], dir[PG_PATH_LEN];
    struct controldata data;
    bool runs, stands_still;
    uint64_t read_segment; /* the one that the startup process has opened last; 0 unknown */
    uint64_t unreadable_lsn;
};

/* Whether the history of `timeline` leaves the last checkpoint's timeline before that checkpoint. The standby has then
 * replayed WAL that a rewind had discarded, so no other WAL can help it. */
static bool checkpoint_is_discarded(const char *dir, const struct pg_control *control, uint32_t timeline)
{
    unsigned nr = 0;
    struct pg_history_line *ancestors = history_read(dir, timeline, &nr);
    bool discarded = ANY_OF(ancestors, nr, ancestor,
                            ancestor->timeline == control->timeline && ancestor->lsn <= control->checkpoint_lsn);

    free(ancestors);
    return discarded;
}

static bool wal_arrives(const char *dir)
{
    dir_auto *list = opendir(dir);
    time_t since = time(NULL) - IDLE_MS / 1000;
    struct stat file;

    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        if (fstatat(dirfd(list), name, &file, 0) == 0 && S_ISREG(file.st_mode) && file.st_mtime >= since)
            return true;
    }
    return false;
}

/* A rewound standby streams the WAL that it needs, so its own can end within a large record. The startup process reads
 * that again at each retry, and looks busy. It is stuck if it is at the end of the WAL and no more comes. */
static bool may_be_rereading(const struct consistency_task *check)
{
    return check->read_segment != 0 && rewind_is_unfinished(check->data_dir, check->data.in_backup) &&
           !wal_arrives(check->dir);
}

static void consistency_run(struct job *job)
{
    struct consistency_task *check = (struct consistency_task *)(void *)job;
    const struct pg_control *control = &check->data.control;
    struct wal_position end = {.timeline = control->timeline, .lsn = control->redo_lsn}, needed = {0};
    /* It waits for the backup's end. While the label is there, it has not read the checkpoint from which a backup or a
     * rewind begins, and pg_control still describes the source. */
    bool in_backup = check->runs && (check->data.in_backup || has_file(check->data_dir, "backup_label"));
    bool exact;

    control_position(control, &needed.timeline, &needed.lsn, &exact);
    if (checkpoint_is_discarded(check->dir, control, needed.timeline)) {
        check->unreadable_lsn = control->checkpoint_lsn;
        return;
    }
    if (!check->stands_still && !may_be_rereading(check))
        return;
    if (directory_empty(check->dir) != 0 || needed.lsn < end.lsn) /* its volume may not be mounted */
        return;
    (void)wal_end_find_through(check->dir, control->wal_segment_size, check->data.wal_block_size,
                               in_backup ? UINT64_MAX : needed.lsn - end.lsn + 1, needed, &end);
    /* Replay is only slow if it has not reached the last segment, or if the WAL goes as far as it needs. */
    if (!check->stands_still && (check->read_segment < end.lsn / control->wal_segment_size || end.lsn >= needed.lsn))
        return;
    if (in_backup || end.lsn < needed.lsn || end.lsn <= control->checkpoint_lsn)
        check->unreadable_lsn = end.lsn;
}

static void checked(struct pg *pg, int err)
{
    if (err == 0)
        pg->op.result.unreadable_lsn = ((const struct consistency_task *)(void *)pg->op.done_job)->unreadable_lsn;
    op_return(pg, pg->op.abort_err);
}

static bool fails_to_open(const struct pg *pg)
{
    if (pg->facts.run == PG_RUN_NONE)
        return pg->failure_step == FAILURE_START;
    return pg->facts.query_ms == 0 && pg->startup.process.pid != 0;
}

/* Replay that is still busy may get the WAL from elsewhere when it needs it. */
static bool stands_still(const struct pg *pg)
{
    return pg->facts.run == PG_RUN_NONE || pg->startup.sample_ms >= pg->startup.worked_ms + IDLE_MS;
}

/* The process title ends in "recovering SEGMENT" or "waiting for SEGMENT". */
static uint64_t read_segment(const struct pg *pg)
{
    const char *word = strrchr(pg->startup.process.title, ' ');
    uint32_t timeline;
    uint64_t number;

    if (word == NULL || !segment_parse(word + 1, pg->control.control.wal_segment_size, &timeline, &number))
        return 0;
    return number;
}

static void control_known(struct pg *pg, int err)
{
    struct consistency_task check = {.job.run = consistency_run, .data = pg->control, .stands_still = stands_still(pg)};

    pg_data_path(pg, "pg_wal", check.dir);
    memcpy(check.data_dir, pg->data_dir, PG_PATH_LEN);
    check.read_segment = err == 0 ? read_segment(pg) : 0;
    check.runs = pg->facts.run != PG_RUN_NONE;
    if (err == 0)
        op_job(pg, JOB_COPY(check), checked);
    else
        checked(pg, err);
}

void seq_consistency(struct pg *pg, op_next after)
{
    if (!pg->facts.standby_signal || !fails_to_open(pg)) {
        after(pg, 0);
        return;
    }
    op_enter(pg, NULL, after);
    seq_control(pg, control_known);
}
