/* Plans a point-in-time restore: chooses the timeline, the backup and the last WAL record for a target. The same search
 * finds the restorable window (copy_window).
 *
 * PostgreSQL replays up to the first commit after a time, so it includes the locks of a DROP TABLE and the first steps
 * of a DROP DATABASE. A plan ends with the commit before that one. Commit times are not quite in WAL order, but one
 * that follows a later one was not durable at the target either. PREPARE TRANSACTION and its end count as commits.
 *
 * The records are read here, because pg_waldump follows no timeline switch and prints users' text unescaped. */

#include "copy_private.h"

#include "backup_files.h"
#include "chain.h"
#include "copy_parts.h"
#include "copy_search.h"
#include "jobs/backup/ancestry.h"
#include "jobs/backup/copy.h"
#include "jobs/backup/survivor.h"
#include "jobs/common/pgbackrest.h"
#include "os/fs.h"
#include "os/program.h"
#include "pgdata/wal/history_io.h"
#include "pgdata/wal/segment.h"
#include "pgdata/wal/wal_end.h"
#include "pgdata/wal/wal_format.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/raft/timeline.h"
#include "timed_records.h"

#include <assert.h>
#include <inttypes.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/time.h>

enum {
    SECOND_US = 1000000,
    DISORDER_US = SECOND_US, /* commit times are assumed to be in order apart from this */
    SPARE_SEGMENTS = 3
}; /* the unused parts of the first and the last, and that of a new timeline */

/* ---- records ---- */

static bool is_checkpoint(const struct wal_record *r)
{
    return r->rmgr == RM_XLOG && (r->info == XLOG_CHECKPOINT_SHUTDOWN || r->info == XLOG_CHECKPOINT_ONLINE);
}

/* Whether the record creates a tablespace that the copy must not replay. Replay puts it where the primary had it, and
 * another server on this host may use that place (S43). */
static bool creates_foreign_tablespace(const struct copy *c, const struct wal_record *r)
{
    const char *location = (const char *)wal_main_data(r) + sizeof(uint32_t);
    size_t room = WAL_BODY_LEN - (size_t)(location - (const char *)r->body);

    return r->rmgr == RM_TABLESPACE && r->info == TABLESPACE_CREATE &&
           (c->beside || (c->fresh && (strnlen(location, room) == room || directory_empty(location) == 0)));
}

/* Notes what decides whether a copy can do without some databases, and how large it gets (copy_parts.h). */
static void note_for_parts(struct search *s, const struct wal_record *r)
{
    uint32_t oids[3];

    wal_growth_read(&s->wal->growth, r);
    if (r->rmgr == RM_DATABASE && r->info == DATABASE_FILE_COPY) {
        memcpy(oids, wal_main_data(r), sizeof(oids));
        json_array_append_new(s->wal->file_copies, json_pack("[I, I]", (json_int_t)oids[0], (json_int_t)oids[2]));
    } else if (is_checkpoint(r)) {
        s->lacks_images |= wal_main_data(r)[FULL_PAGE_WRITES_AT] == 0;
    } else if (r->rmgr == RM_XLOG && r->info == XLOG_FPW_CHANGE) {
        s->lacks_images |= wal_main_data(r)[0] == 0;
    } else if (r->rmgr == RM_HASH && r->info >= HASH_MOVE && r->info <= HASH_DELETE) {
        s->lacks_images |= member_count(s->archive.info, "major") < 13; /* it has no ignore_invalid_pages */
    }
}

/* Replay can remove WAL only up to the last checkpoint that it has read. So the primary's max_wal_size decides. */
static void note_kept_wal(struct search *s, const struct wal_record *r)
{
    if (s->redo_lsn == 0)
        s->redo_lsn = r->lsn;
    s->kept_wal = MAX(s->kept_wal, r->end - s->redo_lsn);
    if (is_checkpoint(r))
        memcpy(&s->redo_lsn, wal_main_data(r), sizeof(s->redo_lsn));
}

static bool after_target(const struct search *s, const struct wal_record *r, uint64_t margin_us)
{
    return s->target.time_us != 0 ? record_us(r) + margin_us > s->target.time_us
                                  : s->target.lsn != 0 && r->lsn >= s->target.lsn;
}

/* ---- walks ---- */

bool search_archived(const struct search *s, uint64_t segment, char ret_name[WAL_NAME_LEN])
{
    uint32_t size = s->archive.segment_size;

    wal_name(ancestry_owner(&s->path, (segment + 1) * size), segment, size, ret_name);
    return json_object_get(s->archive.files, ret_name) != NULL;
}

uint64_t search_newest_segment(const struct search *s)
{
    uint64_t newest = 0, segment;
    char wanted[WAL_NAME_LEN];
    uint32_t timeline;

    EACH_KEY(s->archive.files, name) {
        if (segment_parse(name, s->archive.segment_size, &timeline, &segment) && segment > newest &&
            search_archived(s, segment, wanted))
            newest = segment;
    }
    return newest;
}

int search_open_segment(void *ctx, uint64_t segment)
{
    struct search *s = ctx;
    char name[WAL_NAME_LEN];

    return search_archived(s, segment, name) ? archived_fetch(&s->archive, name) : -1;
}

void search_expect(struct search *s, uint64_t from, uint64_t to)
{
    uint64_t count = (from < to ? to - from : from - to) + 1;
    json_auto_t *names = json_array();
    char name[WAL_NAME_LEN];

    for (uint64_t i = 0; i < count; i++) {
        if (search_archived(s, from < to ? from + i : from - i, name))
            json_array_append_new(names, json_string(name));
    }
    archived_expect(&s->archive, names);
}

static uint64_t walk(struct search *s, uint64_t segment, bool (*visit)(void *ctx, const struct wal_record *r))
{
    struct wal_source source = {s->archive.segment_size, s->archive.block_size, search_open_segment, visit, s};

    s->last.lsn = s->commit_us = s->tablespace_lsn = s->cut_lsn = s->redo_lsn = s->kept_wal = 0;
    s->lacks_images = false;
    if (s->wal != NULL) {
        json_array_clear(s->wal->file_copies);
        wal_growth_clear(&s->wal->growth);
        s->wal->growth.major = (unsigned)member_count(s->archive.info, "major");
    }
    return wal_walk_archived(&source, segment, s->wal != NULL, &s->damaged);
}

static bool to_first_commit(void *ctx, const struct wal_record *r)
{
    struct search *s = ctx;

    if (is_commit(r) && r->lsn < s->bound_lsn)
        s->last = *r;
    return s->last.lsn == 0 && r->end < s->bound_lsn;
}

static bool is_named_point(const struct search *s, const struct wal_record *r)
{
    return is_restore_point(r) &&
           strncmp((const char *)wal_main_data(r) + sizeof(uint64_t), s->target.name, NAME_LEN) == 0;
}

static bool to_restore_point(void *ctx, const struct wal_record *r)
{
    struct search *s = ctx;

    if (is_named_point(s, r))
        s->last = *r;
    return r->end < s->bound_lsn;
}

/* Finds the last point and the first commit behind the fork, which is at bound_lsn. */
static bool behind_fork(void *ctx, const struct wal_record *r)
{
    struct search *s = ctx;

    if (r->lsn < s->bound_lsn)
        return true;
    if (is_named_point(s, r))
        s->last = *r;
    if (is_commit(r) && s->cut_lsn == 0)
        s->cut_lsn = r->lsn;
    return true;
}

static bool to_target(void *ctx, const struct wal_record *r)
{
    struct search *s = ctx;

    if (after_target(s, r, 0)) {
        s->cut_lsn = r->lsn;
        return false;
    }
    if (is_commit(r))
        s->commit_us = record_us(r);
    if (is_commit(r) || r->lsn < s->stop_lsn) /* no copy is consistent before the end of its backup */
        s->last = *r;
    if (r->lsn >= s->start_lsn && s->tablespace_lsn == 0 && creates_foreign_tablespace(s->archive.copy, r))
        s->tablespace_lsn = r->lsn;
    if (r->lsn >= s->start_lsn && s->wal != NULL)
        note_for_parts(s, r);
    note_kept_wal(s, r);
    return true;
}

uint64_t search_bisect(struct search *s, uint64_t low, uint64_t high, uint64_t step)
{
    archived_expect(&s->archive, NULL);
    while (low < high) {
        uint64_t middle = high - MIN((high - low) / 2, step);

        s->bound_lsn = (high + 1) * s->archive.segment_size;
        (void)walk(s, middle, to_first_commit);
        if (s->last.lsn != 0 && !after_target(s, &s->last, DISORDER_US))
            low = s->last.lsn / s->archive.segment_size;
        else
            high = middle - 1;
        step = MIN(step, high) * 4;
    }
    return low;
}

/* ---- the steps ---- */

/* A copy that was tried out may have taken the ID of a timeline that the cluster created while the archive was down. */
static bool check_history(struct search *s)
{
    struct copy *c = s->archive.copy;
    text_auto *text = c->own_wal != NULL ? history_file_read(c->own_wal, s->path.timeline) : NULL;
    struct timeline_origin own;
    bool same = text == NULL || history_text_kind(text) != HISTORY_GENUINE || !history_text_origin(text, &own) ||
                s->path.n == 0 || own.lsn == s->path.lines[s->path.n - 1].lsn;

    return same || copy_fail(c,
                             "timeline %" PRIu32 " in the archive is not the cluster's: it begins elsewhere. Switch "
                             "over, and take a new backup",
                             s->path.timeline);
}

bool search_choose_timeline(struct search *s)
{
    struct archive *a = &s->archive;
    uint32_t timeline;

    if (s->target.system_id != 0 && s->target.system_id != strtoull(member_text(a->info, "system_id"), NULL, 10)) {
        return copy_fail(a->copy, "the backups are of another database, with the system identifier %s",
                         member_text(a->info, "system_id"));
    }
    if (s->target.timeline == 0)
        s->target.timeline = archived_head(a);
    if (s->target.timeline == 0)
        return false;
    timeline = s->target.timeline;
    if (s->target.time_us != 0)
        timeline = timeline_at_time(a->files, timeline, s->target.time_us, a->segment_size);
    s->target.complete &= timeline == s->target.timeline; /* a branch may have ended with WAL that was not archived */
    if (ancestry_read(a->files, timeline, &s->path))
        return check_history(s);
    return copy_fail(a->copy, "the archive has no history of timeline %" PRIu32 "; see `pgquorum doctor`", timeline);
}

/* `missing` is a segment that the archive lacks, or "" if it may lack a timeline's end. `last` is the newest point
 * that it has. */
static bool fail_point_in_doubt(struct search *s, const char *missing)
{
    char lack[REASON_LEN] = "a restore, takeover or recovery has given up WAL that was perhaps not archived";
    char time[COPY_TIME_LEN], lsn[LSN_LEN];

    if (missing[0] != '\0')
        snprintf(lack, sizeof(lack), "the WAL segment %s is missing from the archive", missing);
    else if (s->target.ends_early)
        snprintf(lack, sizeof(lack), "the cluster's newest WAL is not archived (see `pgquorum doctor`)");
    if (s->last.lsn == 0)
        return copy_fail(s->archive.copy, "the archive has no restore point '%s', but %s", s->target.name, lack);
    lsn_text(s->last.lsn, lsn);
    return copy_fail(s->archive.copy,
                     "%s, and may hold a later restore point '%s'. The last one in the archive is of %s. If you mean "
                     "that one, use --to %s",
                     lack, s->target.name, copy_time_text(record_us(&s->last), time), lsn);
}

/* Returns the last point that s->path has behind `fork_lsn`; its `lsn` is 0 if there is none. *ret_at_fork: no commit
 * lies between the two. `missing` becomes a segment in which a later point may lie, if the archive lacks one. */
static struct wal_record point_behind_fork(struct search *s, uint64_t fork_lsn, bool *ret_at_fork,
                                           char missing[WAL_NAME_LEN])
{
    uint64_t size = s->archive.segment_size, newest = search_newest_segment(s);
    struct wal_record found = {0};
    char name[WAL_NAME_LEN], gap[WAL_NAME_LEN] = "";

    s->bound_lsn = fork_lsn;
    search_expect(s, fork_lsn / size, MAX(newest, fork_lsn / size));
    for (uint64_t segment = fork_lsn / size; segment <= newest; segment++) {
        uint64_t end;

        if (!search_archived(s, segment, name)) {
            memcpy(gap, name, sizeof(gap));
            continue;
        }
        end = walk(s, segment, behind_fork);
        if (s->last.lsn != 0) {
            found = s->last;
            gap[0] = '\0';
            *ret_at_fork = segment == fork_lsn / size && (s->cut_lsn == 0 || s->cut_lsn > found.lsn);
        }
        segment = MAX(segment, end / size);
    }
    if (gap[0] != '\0')
        memcpy(missing, gap, sizeof(gap));
    return found;
}

/* Where a former timeline's path leaves that of the cluster: at this fork, unless it has branched off before. */
static uint64_t parting_lsn(const struct ancestry *former, const struct pg_history_line *fork)
{
    if (former->n == 0 || ancestry_owner(former, fork->lsn) == fork->timeline)
        return fork->lsn;
    return MIN(fork->lsn, former->lines[former->n - 1].lsn);
}

/* Looks for the point on the timelines that the cluster has left at this line of its history, the newest first. A
 * restore ends at a commit, so it leaves even its own point there. Such a point stands for the fork if no commit lies
 * between the two, and then becomes `last`. Returns false, with a message, for any other. */
static bool find_abandoned_point(struct search *s, unsigned line, char missing[WAL_NAME_LEN])
{
    const struct ancestry own_path = s->path;
    const struct pg_history_line *fork = &own_path.lines[line];
    struct wal_record own_point = s->last, found = {0};
    char time[COPY_TIME_LEN];
    bool at_fork = false;

    s->gave_up_wal |= s->target.backlog && restore_entry(fork, &(uint32_t){0}, &(uint64_t){0});
    for (uint32_t timeline = ancestry_child(&own_path, line); timeline > fork->timeline && found.lsn == 0; timeline--) {
        s->gave_up_wal |= history_leaves_unarchived(ancestry_text(s->archive.files, timeline), timeline);
        s->path = (struct ancestry){0};
        if (ancestry_read(s->archive.files, timeline - 1, &s->path)) {
            found = point_behind_fork(s, parting_lsn(&s->path, fork), &at_fork, missing);
            at_fork &= ancestry_owner(&s->path, fork->lsn) == fork->timeline;
        }
        free(s->path.lines);
    }
    s->path = own_path;
    s->last = own_point;
    if (found.lsn == 0)
        return true;
    if (!at_fork) {
        return copy_fail(s->archive.copy,
                         "the newest restore point '%s', of %s, follows commits that a restore or failover has given "
                         "up. Give the target as a time",
                         s->target.name, copy_time_text(record_us(&found), time));
    }
    s->last = found;
    s->last.lsn = fork->lsn;
    return true;
}

/* Names can be used again, so a point counts only if all WAL behind it was read. Otherwise the restore could discard
 * the commits between this point and the one that the operator means (S45). */
static bool find_restore_point(struct search *s)
{
    uint64_t size = s->archive.segment_size, oldest = 0;
    uint64_t newest = s->target.primary_lsn != 0 ? s->target.primary_lsn / size : search_newest_segment(s);
    char name[WAL_NAME_LEN], missing[WAL_NAME_LEN] = "";
    unsigned forks = s->path.n; /* that the search has yet to pass */
    uint32_t timeline;

    (void)segment_parse(member_text(s->archive.info, "wal_min"), s->archive.segment_size, &timeline, &oldest);
    search_expect(s, newest, MIN(oldest, newest));
    for (uint64_t end = newest + 1; end > oldest && s->last.lsn == 0; end--) {
        if (!search_archived(s, end - 1, name)) {
            memcpy(missing, name, sizeof(missing));
            continue;
        }
        s->bound_lsn = end * size;
        (void)walk(s, end - 1, to_restore_point);
        if (s->damaged)
            return archived_fail_damaged(&s->archive, name);
        while (forks > 0 && s->path.lines[forks - 1].lsn > MAX(s->last.lsn, (end - 1) * size)) {
            forks--;
            if (!find_abandoned_point(s, forks, missing))
                return false;
            search_expect(s, end - 1, oldest);
        }
    }
    if (s->archive.failed)
        return false;
    if (missing[0] != '\0' || s->target.ends_early || s->gave_up_wal)
        return fail_point_in_doubt(s, missing);
    if (s->last.lsn == 0)
        return copy_fail(s->archive.copy, "the archive has no restore point '%s'", s->target.name);
    s->target.lsn = s->last.lsn;
    s->point_us = record_us(&s->last);
    return true;
}

/* Finds the last record to replay on top of this backup. It is an error if the WAL ends before the target. */
static bool find_cut(struct search *s, const json_t *backup)
{
    uint64_t size = s->archive.segment_size, first = s->start_lsn / size, gap = first;
    uint64_t newest = search_newest_segment(s), end;
    char name[WAL_NAME_LEN], time[COPY_TIME_LEN], lsn[LSN_LEN];
    struct copy *c = s->archive.copy;
    uint64_t reachable_us;

    while (search_archived(s, gap, name))
        gap++;
    /* Bisecting saves reads. But every record is read if replay must not create a tablespace (S43), or if the restore
     * may overwrite the only copy of the data. */
    if (!c->beside && !c->fresh && !c->only_copy)
        first = search_bisect(s, first, gap - 1, ANYWHERE);
    search_expect(s, first, gap);
    end = walk(s, first, to_target);
    if (s->archive.failed || s->cut_lsn != 0)
        return !s->archive.failed;
    reachable_us = MAX(s->commit_us, backup_row_of(backup).stop * SECOND_US);
    if (end >= s->stop_lsn &&
        (s->target.time_us != 0 ? reachable_us == s->target.time_us : s->target.lsn != 0 && end >= s->target.lsn))
        return true;
    copy_time_text(reachable_us, time);
    lsn_text(end, lsn);
    if (end < s->stop_lsn) {
        return copy_fail(c,
                         "the backup %s is unusable: its WAL is missing or damaged at %s; the first missing segment "
                         "is %s. To start from an older backup, name it with --backup LABEL",
                         backup_row_of(backup).label, lsn, name);
    }
    if (gap <= newest) {
        return copy_fail(c, "the WAL segment %s is missing from the archive; the last reachable time is %s", name,
                         time);
    }
    if (s->damaged)
        return copy_fail(c, "the archived WAL is damaged at %s; the last reachable time is %s", lsn, time);
    if (s->target.lsn != 0 || (s->target.time_us != 0 && !s->target.complete))
        return copy_fail(c, "the archive ends before the target, at %s; the last reachable time is %s", lsn, time);
    return true;
}

bool search_take_backup(struct search *s, const json_t *backup)
{
    return lsn_parse(backup_row_of(backup).lsn_start, &s->start_lsn) &&
           lsn_parse(backup_row_of(backup).lsn_stop, &s->stop_lsn) && ancestry_has_backup(&s->path, backup);
}

static bool is_doubtful(const struct search *s, const json_t *backup)
{
    return backup_is_doubtful(s->archive.copy->repository, json_object_get(s->archive.info, "backups"),
                              backup_row_of(backup).label);
}

static bool can_read(struct copy *c, const json_t *backup)
{
    return !backup_row_of(backup).blocks || pgbackrest_knows_blocks(c->repository) ||
           copy_fail(c, "this host cannot restore the backup %s: %.300s. Install that here, or use another host",
                     backup_row_of(backup).label, c->repository->errmsg);
}

/* Whether the backup is left out because it is broken. The operator can still name it. */
static bool pass_if_broken(struct search *s, const json_t *backup)
{
    const char *fault = s->target.backup == NULL ? backup_files_fault(&s->archive.backup_files, backup) : NULL;

    if (fault != NULL && s->passed_broken == NULL) {
        s->passed_broken = backup_row_of(backup).label;
        s->fault = fault;
    }
    return fault != NULL;
}

/* Returns the newest backup that ends before the target. Its time is known only to the second, so the WAL decides. */
static const json_t *newest_backup(struct search *s, bool allow_doubtful)
{
    const json_t *backups = json_object_get(s->archive.info, "backups"), *oldest = NULL;
    char time[COPY_TIME_LEN];

    for (size_t i = json_array_size(backups); i > 0; i--) {
        const json_t *backup = json_array_get(backups, i - 1);

        if ((s->target.backup != NULL && strcmp(s->target.backup, backup_row_of(backup).label) != 0) ||
            !search_take_backup(s, backup))
            continue;
        oldest = backup;
        if (s->target.time_us != 0 ? s->target.time_us < backup_row_of(backup).stop * SECOND_US
                                   : s->target.lsn != 0 && s->target.lsn < s->stop_lsn)
            continue;
        if (pass_if_broken(s, backup))
            continue;
        if (!allow_doubtful && is_doubtful(s, backup)) {
            if (s->passed_doubtful == NULL)
                s->passed_doubtful = backup_row_of(backup).label;
            continue;
        }
        if (!can_read(s->archive.copy, backup) || !find_cut(s, backup))
            return NULL;
        if (s->cut_lsn == 0 || s->cut_lsn >= s->stop_lsn)
            return backup;
    }
    if (s->passed_broken != NULL)
        copy_fail(s->archive.copy,
                  "no complete backup reaches the target: %s. Put that file back, or try without it "
                  "by --backup %s",
                  s->fault, s->passed_broken);
    else if (oldest == NULL)
        copy_fail(s->archive.copy, "there is no backup%s of timeline %" PRIu32 " or its ancestors",
                  s->target.backup != NULL ? " with that label" : "", s->path.timeline);
    else
        copy_fail(s->archive.copy, "the target is before the restorable window, which begins at %s (%s)%s",
                  copy_time_text((backup_row_of(oldest).stop + 1) * SECOND_US, time), backup_row_of(oldest).lsn_stop,
                  json_given(s->archive.info, "former") != NULL ? FORMER_BACKUPS : "");
    return NULL;
}

/* An older backup with more WAL is better than one that may lack rows (S88). A doubtful backup is used only if the
 * operator names it, or if the archive lacks that WAL. An error in reading the archive may pass, so it is no reason. */
static const json_t *choose_backup(struct search *s)
{
    const json_t *backup = newest_backup(s, s->target.backup != NULL);
    struct copy *c = s->archive.copy;

    assert(backup == NULL || s->target.backup != NULL || !is_doubtful(s, backup));
    assert(backup == NULL || s->target.backup != NULL || backup_files_fault(&s->archive.backup_files, backup) == NULL);
    if (backup != NULL || s->passed_doubtful == NULL)
        return backup;
    if (!s->archive.failed)
        return newest_backup(s, true);
    copy_fail(c, "%.300s; if that file is damaged, --backup %s needs less WAL, but may lack rows",
              c->repository->errmsg, s->passed_doubtful);
    return NULL;
}

static bool check_tablespaces(struct search *s)
{
    struct copy *c = s->archive.copy;
    char lsn[LSN_LEN];

    if (s->tablespace_lsn == 0 || s->tablespace_lsn > s->last.lsn)
        return true;
    c->tablespace_lsn = s->tablespace_lsn;
    lsn_text(s->tablespace_lsn, lsn);
    return copy_fail(c,
                     "a tablespace was created at %s, between the backup and the target. Its directory may be in "
                     "use on this host; restore in place, or on a host where it is empty",
                     lsn);
}

static uint64_t room_for_wal(const struct search *s)
{
    return MIN(s->last.end - s->start_lsn, MAX(s->kept_wal, COPY_MAX_WAL_SIZE));
}

/* Without checksums and wal_log_hints, the record that marks a page as all-visible has no image of it. */
static bool find_parts(struct search *s, const json_t *backup)
{
    struct copy *c = s->archive.copy, member = *c;
    struct controldata data;
    bool images;

    assert(c->beside && c->own_wal != NULL); /* so the walk has read all of the WAL */
    member.data_dir = dirname(path_join((char[PG_PATH_LEN]){0}, "", c->own_wal));
    images = !s->lacks_images && copy_control(&member, &data) && (data.control.checksums || data.control.wal_log_hints);
    if (!copy_parts_find(c, backup_row_of(backup).label, s->wal, images, s->target.parts))
        return false;
    s->target.parts->common_bytes += room_for_wal(s) + (uint64_t)SPARE_SEGMENTS * s->archive.segment_size;
    return true;
}

static uint64_t room_for_replay(struct search *s, const json_t *backup)
{
    struct copy_parts whole;
    uint64_t bytes = 0;

    if (copy_parts_find(s->archive.copy, backup_row_of(backup).label, s->wal, false, &whole))
        bytes = whole.new_bytes;
    copy_parts_close(&whole);
    return bytes;
}

/* What is overwritten makes room. The size of tablespaces, which have disks of their own, is not known. */
static bool check_room(struct search *s, const json_t *backup)
{
    struct copy *c = s->archive.copy;
    uint64_t bytes = backup_row_of(backup).size + room_for_wal(s), used = 0;
    struct program du = {.argv = (const char *[]){"du", "-skD", c->data_dir, NULL},
                         .capture = CAPTURE_STDOUT | CAPTURE_STDERR};
    json_auto_t *tablespaces = NULL;
    buf_auto text = {.max = FILE_LEN_MAX};
    const char *line;

    if (copy_has_room(c, bytes))
        return true;
    (void)program_run(&du, &text);
    line = buf_cstr(&text);
    while (*line != '\0') { /* the size is in the last line, behind complaints about files that have gone */
        used = strtoull(line, NULL, 10) << 10;
        line += strcspn(line, "\n");
        if (*line == '\n')
            line++;
    }
    tablespaces = c->beside ? NULL : backup_tablespaces(c, backup_row_of(backup).label);
    bytes = bytes > used ? bytes - used : 0;
    if (json_object_size(tablespaces) > 0 || copy_has_room(c, bytes))
        return true;
    return copy_has_room(c, bytes + room_for_replay(s, backup)); /* for its message */
}

json_t *copy_plan(struct copy *c, const struct copy_target *target)
{
    json_auto_t *file_copies = json_array();
    struct copy_wal wal = {.file_copies = file_copies};
    struct search s = {.target = *target, .wal = &wal};
    const json_t *backup = NULL;
    json_t *plan = NULL;
    struct timeval now;

    gettimeofday(&now, NULL);
    c->tablespace_lsn = 0;
    if (archived_open_for_restore(&s.archive, c, target->timeline) && search_choose_timeline(&s) &&
        (target->name == NULL || find_restore_point(&s)))
        backup = choose_backup(&s);
    archived_expect(&s.archive, NULL);
    if (backup != NULL) {
        archived_keep_histories(&s.archive, &s.path);
        copy_make_room(c, backup_row_of(backup).size + room_for_wal(&s) +
                              (uint64_t)SPARE_SEGMENTS * s.archive.segment_size);
    }
    if (backup != NULL && check_tablespaces(&s) &&
        (target->parts != NULL ? find_parts(&s, backup) : check_room(&s, backup))) {
        struct backup_row row = backup_row_of(backup);
        uint64_t size = s.archive.segment_size;

        plan = restore_plan_json(
            (struct restore_plan){.backup = row.label,
                                  .timeline = ancestry_owner(&s.path, (s.last.end + size - 1) / size * size),
                                  .lsn = s.last.lsn,
                                  .end_lsn = s.last.end,
                                  .commit_us = s.commit_us != 0 ? s.commit_us : row.stop * SECOND_US,
                                  .point_lsn = target->name != NULL ? s.target.lsn : 0,
                                  .point_us = s.point_us,
                                  .head = s.target.timeline,
                                  .top_timeline = s.archive.top_timeline,
                                  .bytes = row.size,
                                  .planned_us = (uint64_t)now.tv_sec * SECOND_US + (uint64_t)now.tv_usec,
                                  .page_errors = row.error,
                                  .blocks = row.blocks,
                                  .doubtful = is_doubtful(&s, backup)});
    }
    wal_growth_clear(&wal.growth);
    free(s.path.lines);
    archived_close(&s.archive);
    return plan;
}

/* Fills `window` with the restorable times and their gaps. The archive should have all segments before `end`. Returns
 * false unless it covers the newest commits. */
static bool find_window(struct search *s, uint64_t end, struct restorable_window *window)
{
    const json_t *backups = json_object_get(s->archive.info, "backups"), *next = NULL;
    uint64_t size = s->archive.segment_size;
    json_auto_t *gaps = json_array();
    struct copy *c = s->archive.copy;
    char name[WAL_NAME_LEN];
    bool covered = true;

    for (size_t i = json_array_size(backups); i > 0; i--) {
        const json_t *backup = json_array_get(backups, i - 1);
        uint64_t stop_s = backup_row_of(backup).stop, gap, from_s;

        if (!search_take_backup(s, backup) || pass_if_broken(s, backup))
            continue;
        gap = s->start_lsn / size;
        while ((gap < end || gap * size < s->stop_lsn) && search_archived(s, gap, name))
            gap++;
        if (gap * size < s->stop_lsn) /* it lacks its own WAL */
            continue;
        if (gap < end) {
            (void)walk(s, search_bisect(s, s->start_lsn / size, gap - 1, ANYWHERE), to_target);
            from_s = s->commit_us / SECOND_US > stop_s ? s->commit_us / SECOND_US : stop_s;
            json_array_insert_new(
                gaps, 0,
                window_gap_json((struct window_gap){.segment = name, .from = from_s, .to = backup_row_of(next).stop}));
        }
        if (next == NULL)
            window->broken = s->fault;
        if (next == NULL && is_doubtful(s, backup))
            window->doubtful = backup_row_of(backup).label;
        if (gap < end && next == NULL)
            covered = copy_fail(c, "the WAL segment %s is missing from the archive", name);
        next = backup;
        end = s->start_lsn / size;
    }
    if (next == NULL) {
        return copy_fail(c, "no backup on the cluster's timeline has both its files and its WAL%s%s",
                         s->fault != NULL ? ": " : "", s->fault != NULL ? s->fault : "");
    }
    window->from = backup_row_of(next).stop;
    window->gaps = json_incref(gaps);
    return covered;
}

/* The primary wrote its history file when it was promoted. Timeline 1 has none, and no other history precedes it. */
static void find_other_writers(const struct search *s, struct restorable_window *window)
{
    struct histories histories = archived_histories(&s->archive);
    uint32_t own = s->path.timeline;
    const char *wal = s->archive.copy->own_wal;
    char name[HISTORY_NAME_LEN], path[PG_PATH_LEN];
    struct stat file = {0};

    window->outranked_by = timeline_outranking(&histories, own);
    s->archive.copy->has_rival = window->outranked_by != 0;
    EACH_KEY(histories.files, file_name) {
        if (ancestry_file_id(histories.files, file_name) > own)
            s->archive.copy->has_rival = true;
    }
    history_name(own, name);
    if (own == 1 || (wal != NULL && stat(path_join(path, wal, name), &file) == 0))
        window->foreign_backup = backup_row_of(backup_of_second_writer(&histories, own, (uint64_t)file.st_mtime)).label;
}

json_t *copy_window(struct copy *c, const struct copy_target *target, const char *archived, const json_t *sizes)
{
    struct search s = {.target = *target};
    struct restorable_window window = {0};
    bool ok = archived_open(&s.archive, c, target->timeline, sizes) && search_choose_timeline(&s);
    uint64_t newest = ok ? search_newest_segment(&s) : 0, last, fork = 0;
    uint32_t timeline;
    size_t names;
    json_t *ret;

    /* The archive may have lost its end. A server's statistics can be from its earlier time as the primary. */
    if (ok && segment_parse(archived, s.archive.segment_size, &timeline, &last) && timeline == target->timeline &&
        wal_is_segment(archived) && last > newest)
        newest = last;
    /* This primary's archiver begins at its fork. Earlier segments may be late, or a former one has given them up. */
    if (ok && s.path.n > 0)
        fork = s.path.lines[s.path.n - 1].lsn / s.archive.segment_size;
    if (c->expects_fork && fork > newest)
        newest = fork - 1;
    window.before_fork = fork > newest + 1;
    if (ok) {
        archived_note_failovers(&s.archive, &s.path);
        find_other_writers(&s, &window);
    }
    if (!ok || !find_window(&s, newest + 1, &window)) {
        utf8_sanitize(c->repository->errmsg, strlen(c->repository->errmsg));
        window.unprotected = c->repository->errmsg;
    }
    window.sizes = archived_sizes(&s.archive);
    names = json_object_size(s.archive.files) + json_object_size(s.archive.backup_files.listing);
    window.cost = json_integer((json_int_t)names / 1000 + s.archive.fetched_nr);
    ret = restorable_window_json(window);
    json_decref(window.gaps);
    json_decref(window.sizes);
    json_decref(window.cost);
    free(s.path.lines);
    archived_close(&s.archive);
    return ret;
}
