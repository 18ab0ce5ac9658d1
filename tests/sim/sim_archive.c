#include "sim_archive.h"

#include "sim_pace.h"
#include "sim_pg_private.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

bool sim_archive_exists(const struct sim_pg *pg)
{
    return pg->node->sim->setup.archive_ms != 0;
}

/* The end of the last whole record in the segment in which the record at lsn ends. */
static uint64_t segment_end(uint64_t lsn)
{
    uint64_t boundary = ((lsn + SIM_PG_RECORD - 1) / SIM_PG_SEGMENT + 1) * SIM_PG_SEGMENT;

    return boundary - (boundary - lsn) % SIM_PG_RECORD;
}

/* ---- archiving ---- */

/* The end of the next segment that is ready for the archive; 0 none. */
static uint64_t ready_lsn(const struct sim_pg *pg)
{
    const struct sim_branch *branch = &pg->wals->branches[pg->data.wal.branch];
    struct sim_pos switched = pg->archive.switched;
    uint64_t from = MAX(branch->start, branch->archived_lsn);
    uint64_t end = segment_end(from);

    if (switched.branch == pg->data.wal.branch && switched.lsn > from)
        end = MIN(end, switched.lsn);
    return branch->node == pg->node->index && end <= pg->data.flush_lsn ? end : 0;
}

void sim_archive_switch(struct sim_pg *pg)
{
    if (pg->open && pg->archive.switched.branch != pg->data.wal.branch)
        pg->archive.switched = sim_pg_durable(pg);
}

void sim_archive_step(struct sim_pg *pg)
{
    struct sim_archive *a = &pg->archive;
    bool last_wal = pg->facts.last_wal == LAST_WAL_PENDING && pg_agent_runs(pg);
    bool archiver = pg->server >= SIM_SERVER_UP && !pg->recovery && !pg_frozen(pg);

    if (!sim_archive_exists(pg) || pg->data.wal.branch == 0 || pg_storage_hangs(pg) || (!archiver && !last_wal))
        return;
    if (last_wal)
        a->switched = sim_pg_durable(pg);
    if (ready_lsn(pg) == 0) {
        if (last_wal) {
            pg->facts.last_wal = LAST_WAL_ARCHIVED;
            pg->changed = true;
        }
    } else if (a->archive_due_ms == 0) {
        a->archive_due_ms = pg_now(pg) + sim_pace_draw_ms(pg->node->sim, pg->node->sim->setup.archive_ms);
    } else if (pg_now(pg) >= a->archive_due_ms) {
        sim_note(pg->node->sim, pg->node, "  archived timeline %u up to %" PRIu64, pg_timeline(pg), ready_lsn(pg));
        pg->wals->branches[pg->data.wal.branch].archived_lsn = ready_lsn(pg);
        a->archive_due_ms = 0;
    }
}

void sim_archive_fill(struct sim_pg *pg)
{
    struct pg_facts *f = &pg->facts;
    uint64_t archived_lsn = pg->wals->branches[pg->data.wal.branch].archived_lsn;

    f->archive_recovery = sim_archive_exists(pg) && f->recovery && !f->receiver_streaming;
    if (!f->recovery && archived_lsn != 0) {
        uint32_t segment = (uint32_t)((archived_lsn - 1) / SIM_PG_SEGMENT);

        snprintf(f->last_archived.name, sizeof(f->last_archived.name), "%08X%08X%08X", f->timeline, segment / 256,
                 segment % 256);
    }
}

/* ---- restoring ---- */

/* Takes the next segment from this branch. False: the archive has none that continues the standby's WAL. */
static bool restore_from(struct sim_pg *pg, unsigned index)
{
    const struct sim_branch *branch = &pg->wals->branches[index];
    struct sim_data *d = &pg->data;
    struct sim_pos end = {.branch = index, .lsn = MIN(branch->archived_lsn, segment_end(d->wal.lsn))};

    if (end.lsn <= MAX(branch->start, d->wal.lsn) || !sim_wal_has(pg->wals, end, d->wal))
        return false;
    d->wal = end;
    d->flush_lsn = end.lsn;
    d->newest_timeline = MAX(d->newest_timeline, branch->timeline);
    sim_pace_replay(pg);
    pg->node->sim->stats.situations[SIM_SEGMENT_RESTORED]++;
    sim_note(pg->node->sim, pg->node, "  restored timeline %u up to %" PRIu64, branch->timeline, end.lsn);
    return true;
}

/* The agent lets a standby see only the history files of the primary that it follows. */
static bool restore_segment(struct sim_pg *pg)
{
    const struct sim_pg *upstream = pg_named(pg, pg->upstream.name);
    unsigned branch = upstream != NULL ? upstream->data.wal.branch : 0;

    while (branch > pg->data.wal.branch) {
        if (restore_from(pg, branch))
            return true;
        branch = pg->wals->branches[branch].parent;
    }
    return restore_from(pg, pg->data.wal.branch);
}

bool sim_archive_restores(struct sim_pg *pg)
{
    struct sim *s = pg->node->sim;
    struct sim_archive *a = &pg->archive;

    if (!sim_archive_exists(pg) || pg_storage_hangs(pg) || pg_on(pg, SIM_PG_REPLAY_STALLS) ||
        pg_on(pg, SIM_PG_WAL_FULL))
        return false;
    if (a->restore_due_ms == 0) {
        if (a->skip_segments)
            return false;
        a->restore_due_ms = pg_now(pg) + sim_pace_draw_ms(s, s->setup.pace.restore_ms);
    }
    if (pg_now(pg) < a->restore_due_ms)
        return true;
    a->restore_due_ms = 0;
    return restore_segment(pg);
}

void sim_archive_check_promotion(const struct sim_pg *pg)
{
    struct sim *s = pg->node->sim;
    struct sim_pos own = pg->data.wal;
    struct sim_pos archived = {.branch = own.branch, .lsn = pg->wals->branches[own.branch].archived_lsn};

    if (pg->archive.skip_segments && archived.lsn > own.lsn &&
        sim_wal_common(pg->wals, archived, s->clients.acked).lsn > own.lsn)
        sim_fail(s, "S134: %s is promoted without the archive, which has acknowledged commits", pg->node->name);
}
