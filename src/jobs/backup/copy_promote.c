/* Ends a copy's recovery on a reserved timeline. In single-user mode no client, worker or archiver can run, and what is
 * left cannot replay further, whichever settings it is started with. */

#include "copy_private.h"

#include "jobs/backup/ancestry.h"
#include "jobs/backup/copy.h"
#include "os/fs.h"
#include "os/session.h"
#include "pgdata/files/slot_marker.h"
#include "pgdata/wal/history_io.h"
#include "pgdata/wal/segment.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/data_facts.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/raft/command.h"
#include "pgquorum/raft/timeline.h"

#include <assert.h>
#include <dirent.h>
#include <glob.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/time.h>
#include <unistd.h>

/* Subscriptions are disabled, so that the restored data consumes no changes from a publisher (S42). The rows in
 * pg_shdescription mark them for a finding; they reach the standbys, and no dump includes them. Single-user mode runs
 * each line as one transaction. */
static const char statements[] =
    "WITH disabled AS (UPDATE pg_subscription SET subenabled = false WHERE subenabled RETURNING oid, tableoid)"
    " INSERT INTO pg_shdescription SELECT oid, tableoid, 'disabled by a restore' FROM disabled"
    " WHERE (oid, tableoid) NOT IN (SELECT objoid, classoid FROM pg_shdescription)\n";

/* Did a restore at this position begin the timeline, or one of its ancestors? */
static bool restored_at(const char *wal, uint32_t timeline, uint64_t lsn)
{
    text_auto *text = history_file_read(wal, timeline);
    struct ancestry a;
    bool parsed = ancestry_parse(text, timeline, &a), found = false;
    uint32_t replaces;
    uint64_t us;

    for (unsigned i = 0; parsed && i < a.n; i++)
        found |= a.lines[i].lsn == lsn && restore_entry(&a.lines[i], &replaces, &us);
    free(a.lines);
    return found;
}

/* Checks where PostgreSQL has begun the timeline, and notes the restore in its history file. */
static bool note_restore(struct copy *c, const char *wal, uint32_t timeline, const json_t *plan,
                         const struct copy_promotion *p)
{
    text_auto *text = history_file_read(wal, timeline);
    struct timeline_origin origin = {0};
    char lsn[LSN_LEN];
    struct job io = {0};
    struct timeval now;
    buf_auto noted = {.max = FILE_LEN_MAX};

    if (text == NULL || !history_text_origin(text, &origin) ||
        (plan != NULL && origin.lsn != restore_plan_of(plan).end_lsn)) {
        lsn_text(origin.lsn, lsn);
        return copy_fail(c, "the copy has ended its recovery at %s, which is not its target", lsn);
    }
    gettimeofday(&now, NULL);
    history_of_restore(text, origin.lsn, p->replaces, (uint64_t)now.tv_sec * 1000000 + (uint64_t)now.tv_usec, &noted);
    if (p->unarchived)
        buf_printf(&noted, UNARCHIVED_COMMENT, timeline);
    return history_file_write(&io, wal, timeline, buf_cstr(&noted)) == 0 || copy_fail(c, "%s", io.errmsg);
}

/* An interrupted attempt may have begun its timeline. No other server has seen that. */
static void remove_timeline(const char *wal, uint32_t timeline)
{
    char pattern[PG_PATH_LEN + 64];
    glob_t found;

    snprintf(pattern, sizeof(pattern), "%s/{,archive_status/}%08" PRIX32 "*", wal, timeline);
    if (glob(pattern, GLOB_BRACE, NULL, &found) != 0)
        return;
    for (size_t i = 0; i < found.gl_pathc; i++)
        (void)unlink(found.gl_pathv[i]);
    globfree(&found);
}

/* PostgreSQL takes the first ID that has no history file (agent/postgres/wal/timelines.c). */
static bool prepare_recovery(struct copy *c, const char *wal, uint32_t from, uint32_t timeline)
{
    struct job io = {0};

    if (timeline <= from || timeline - from > HISTORY_PLACEHOLDERS_MAX)
        return copy_fail(c, "data of timeline %" PRIu32 " cannot continue on timeline %" PRIu32, from, timeline);
    remove_timeline(wal, timeline);
    for (uint32_t id = from + 1; id < timeline; id++) {
        if (history_file_placeholder(&io, wal, id) != 0)
            return copy_fail(c, "%s", io.errmsg);
    }
    return server_signal_recovery(c);
}

/* The replay has left all the WAL that this needs in pg_wal. With archive_mode on and no command, the new timeline's
 * files wait for the agent's server. Without a plan, recovery follows the timeline `along`. */
static bool run_single(struct copy *c, const json_t *plan, uint32_t along, const struct controldata *limits,
                       const char *sql)
{
    buf_auto all_sql = {.max = FILE_LEN_MAX};
    buf_auto output = {0};
    const char *database;
    struct options o;

    server_options(c, plan, limits, &o);
    ADD_OPTION(&o, "--hot_standby=off");
    ADD_OPTION(&o, "--recovery_target_action=promote");
    ADD_OPTION(&o, "--archive_mode=on");
    ADD_OPTION(&o, "--restore_command=false");
    if (plan == NULL) {
        ADD_OPTION(&o, "--recovery_target_timeline=%" PRIu32, along);
        /* The checkpoint that ends a recovery also removes WAL that is not archived yet. */
        ADD_OPTION(&o, "--wal_keep_%s=2097151", data_major(c->data_dir) >= 13 ? "size" : "segments");
    }
    buf_printf(&all_sql, "%s%s\nSELECT %s AS answer", statements, sql != NULL ? sql : "", SQL_HEX(SQL_AGENT_DATABASE));
    copy_say(c, "ending the recovery");
    if (!copy_single_user(c, &o, NULL, buf_cstr(&all_sql), &output))
        return false;
    database = copy_next_answer(buf_cstr(&output));
    copy_decode_name(database != NULL ? database : "", c->database);
    return true;
}

/* Finishes or undoes an earlier attempt. *plan becomes NULL if the data has left the plan's timeline at its target. */
static bool resume(struct copy *c, const char *wal, const struct controldata *data, const json_t **plan,
                   const struct copy_promotion *p)
{
    json_auto_t *marker = copy_marker(c);
    const json_t *marked = json_object_get(marker, "plan");
    uint32_t tried = (uint32_t)member_count(marker, "timeline"), timeline = control_timeline(&data->control);
    bool ok = tried != timeline || note_restore(c, wal, timeline, marked, p);

    if (tried > timeline)
        remove_timeline(wal, tried);
    if (*plan != NULL && copy_has_promoted(c, data) && restored_at(wal, timeline, restore_plan_of(*plan).end_lsn)) {
        *plan = NULL;
    } else if (ok && (*plan != NULL ? !json_equal(marked, *plan) || copy_has_promoted(c, data) : marked != NULL)) {
        ok = copy_fail(c, "%s does not hold the paused copy: it was promoted or replaced, and must be restored again",
                       c->data_dir);
    }
    return ok;
}

static bool may_promote(struct copy *c, const json_t *plan)
{
    return restore_plan_of(plan).only == NULL || c->disposable ||
           copy_fail(c, "the copy in %s has only some of the databases, and cannot replace the data", c->data_dir);
}

/* It leaves what an interrupted copy_promote() would, for resume(). */
bool copy_replay_through(struct copy *c, const json_t *plan, uint32_t timeline)
{
    char wal[PG_PATH_LEN];

    assert(c->fresh || c->disposable);
    path_join(wal, c->data_dir, "pg_wal");
    return may_promote(c, plan) && copy_mark(c, plan, timeline) &&
           prepare_recovery(c, wal, (uint32_t)restore_plan_of(plan).timeline, timeline) && copy_replay(c, plan, true) &&
           copy_stop(c);
}

uint64_t copy_promote(struct copy *c, const json_t *plan, const struct copy_promotion *p)
{
    char wal[PG_PATH_LEN];
    struct controldata data;
    uint32_t from;

    if (!may_promote(c, plan))
        return 0;
    path_join(wal, c->data_dir, "pg_wal");
    if (!copy_stop(c) || !copy_control(c, &data) || !resume(c, wal, &data, &plan, p) ||
        !copy_mark(c, plan, p->timeline))
        return 0;
    from = plan != NULL ? (uint32_t)restore_plan_of(plan).timeline : control_timeline(&data.control);
    if ((plan != NULL || from != p->timeline) && !prepare_recovery(c, wal, from, p->timeline))
        return 0;
    if (p->trial) /* a server that starts as a standby gets as many as pg_control names */
        data.max_worker_processes = 0;
    if (!run_single(c, plan, from, &data, p->sql) || !copy_control(c, &data))
        return 0;
    if (p->trial && (!copy_detach(c, &data) || !copy_control(c, &data)))
        return 0;
    if (data.control.state != PG_CONTROL_SHUTDOWN || data.control.timeline != p->timeline) {
        return copy_fail(c, "the copy has taken timeline %" PRIu32 " instead of %" PRIu32, data.control.timeline,
                         p->timeline);
    }
    return note_restore(c, wal, p->timeline, plan, p) && copy_unmark(c) ? data.control.checkpoint_lsn : 0;
}

struct own_timelines {
    uint32_t newest; /* that has WAL here; a standby may have received it, and not yet replayed any */
    uint32_t top;    /* the highest ID that has a history file */
};

static struct own_timelines find_timelines(const char *wal, const struct pg_control *control)
{
    struct own_timelines found = {.newest = control_timeline(control), .top = control_timeline(control)};
    dir_auto *dir = opendir(wal);
    char path[HISTORY_PATH_LEN];

    for (const char *name = directory_next(dir); name != NULL; name = directory_next(dir)) {
        uint32_t id = 0;

        if (sscanf(name, "%8" SCNx32, &id) != 1 || access(history_file_path(wal, id, path), F_OK) != 0)
            continue;
        found.top = MAX(found.top, id);
        if (wal_is_segment(name))
            found.newest = MAX(found.newest, id);
    }
    return found;
}

/* A consumer may have read commits that this data lacks, so no slot may keep its generation. The members' slots keep
 * their mark, by which the new cluster knows that it may drop them. */
static void forget_generations(const struct copy *c)
{
    char slots[PG_PATH_LEN], slot[PG_PATH_LEN], marker[PG_PATH_LEN];
    dir_auto *dir = opendir(path_join(slots, c->data_dir, "pg_replslot"));

    for (const char *name = directory_next(dir); name != NULL; name = directory_next(dir)) {
        if (slot_marker_generation(path_join(slot, slots, name)) != SLOT_MEMBER)
            (void)unlink(path_join(marker, slot, SLOT_NOTE_FILE));
    }
}

/* A primary gets only its crash recovery, because a promotion would empty its unlogged tables after a clean stop. */
bool copy_revive(struct copy *c, const char *sql)
{
    char wal[PG_PATH_LEN], path[PG_PATH_LEN];
    struct own_timelines timelines;
    struct controldata data;

    if (!copy_stop(c) || !copy_control(c, &data) || !copy_forget_member(c))
        return false;
    forget_generations(c);
    timelines = find_timelines(path_join(wal, c->data_dir, "pg_wal"), &data.control);
    if (copy_has_promoted(c, &data)) {
        (void)unlink(path_join(path, c->data_dir, "standby.signal"));
        (void)unlink(path_join(path, c->data_dir, "recovery.signal"));
    } else if (!prepare_recovery(c, wal, timelines.newest, timelines.top + 1)) {
        return false;
    }
    return run_single(c, NULL, timelines.newest, &data, sql);
}
