/* Archives the history files of other timelines. PostgreSQL archives only its own, but finds the latest timeline in an
 * archive by counting up to the first missing file.
 *
 * A placeholder is a history file that the agent has written for a skipped timeline ID, to close such a gap.
 *
 * Some tools, pgBackRest for one, overwrite a history file without a check. So a placeholder is archived only if
 * restore_command shows that the archive lacks the file or, without one, if the timeline was never created. Otherwise
 * the gap is reported. A pass begins once the server's own file is archived, so that the newest file in the archive is
 * genuine. */

#include "history_archive.h"

#include "agent/postgres/archive/archive.h"
#include "agent/postgres/conf/restore_command.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/status/monitor.h"
#include "os/child.h"
#include "os/fs.h"
#include "pgdata/wal/history_io.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/raft/timeline.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { RETRY_MS = 2000, RETRY_MAX_MS = 3600 * 1000, SHELL_FAILURE = 126 };

#define FETCHED "pgquorum.fetched" /* in pg_wal */

struct file_task {
    struct job job;
    char dir[PG_PATH_LEN + 16];
    uint32_t id;
    bool waiting;       /* own_run: PostgreSQL has yet to archive the file */
    bool found, usable; /* fetched_run: there was a file; it is a genuine history of this ID */
    bool same;          /* ... and pg_wal has the same one now */
};

static void next_file(struct pg *pg);
static void run_step(struct pg *pg, enum history_step step);

/* ---- in the pool ---- */

static void own_run(struct job *job)
{
    struct file_task *f = (struct file_task *)(void *)job;
    char path[PG_PATH_LEN + 64], name[HISTORY_NAME_LEN];

    history_name(f->id, name);
    snprintf(path, sizeof(path), "%s/archive_status/%s.ready", f->dir, name);
    f->waiting = access(path, F_OK) == 0;
    (void)unlink(path_join(path, f->dir, FETCHED));
}

static void fetched_run(struct job *job)
{
    struct file_task *f = (struct file_task *)(void *)job;
    struct pg_history_line *lines = NULL;
    char path[PG_PATH_LEN];
    text_auto *local = history_file_read(f->dir, f->id), *text = file_read(path_join(path, f->dir, FETCHED), NULL);
    unsigned n = 0;

    (void)unlink(path);
    f->found = text != NULL;
    f->usable = f->found && history_text_kind(text) != HISTORY_PLACEHOLDER;
    if (f->usable && local != NULL && history_text_kind(local) != HISTORY_GENUINE &&
        history_parse_all(text, f->id, &lines, &n, job->errmsg) == 0)
        f->same = history_file_write(job, f->dir, f->id, text) == 0;
    else
        f->same = f->found && local != NULL && strcmp(text, local) == 0;
    free(lines);
}

/* ---- one pass over the list ---- */

static bool archives(const struct pg *pg)
{
    return pg->archive.mode == ARCHIVE_ALWAYS || (pg->archive.mode == ARCHIVE_ON && !pg->facts.recovery);
}

static bool pass_goes_on(const struct pg *pg)
{
    const struct history_archive *h = &pg->history_archive;

    return !pg->closing && pg->facts.run == PG_RUN_UP && pg->process.pid == h->postmaster &&
           pg->facts.timeline == h->list.timeline && archives(pg);
}

static void report(struct pg *pg, unsigned n, uint32_t newest)
{
    struct timeline_facts *facts = &pg->facts.timelines;
    char name[HISTORY_NAME_LEN];

    if (facts->unarchived_nr == n && facts->unarchived_newest == newest)
        return;
    facts->unarchived_nr = n;
    facts->unarchived_newest = newest;
    history_name(newest, name);
    if (n > 0)
        log_warning(pg->cfg.log, "%s may be missing from the WAL archive: `pgquorum doctor` says what to do", name);
    pg_changed(pg);
}

static void pass_end(struct pg *pg)
{
    struct history_archive *h = &pg->history_archive;
    uint32_t newest = 0;
    unsigned n = 0;

    for (unsigned i = 0; i < h->list.n; i++) {
        if (h->archived[i])
            continue;
        if (n == 0)
            newest = h->list.files[i].id;
        n++;
    }
    report(pg, n, newest);
    h->running = false;
    h->retry_ms = n == 0 ? UINT64_MAX : pg_now_ms(pg) + h->delay_ms;
    h->delay_ms = 2 * h->delay_ms < RETRY_MAX_MS ? 2 * h->delay_ms : RETRY_MAX_MS;
}

static void file_end(struct pg *pg, bool archived)
{
    struct history_archive *h = &pg->history_archive;

    h->archived[h->at++] = archived;
    next_file(pg);
}

static bool submit(struct pg *pg, uint32_t id, void (*run)(struct job *job),
                   void (*done)(struct pg *pg, struct job *job))
{
    struct file_task f = {.job.run = run, .id = id};

    snprintf(f.dir, sizeof(f.dir), "%s/pg_wal", pg->data_dir);
    f.job.in_turn = run == fetched_run; /* with the sweeps of history_files.c */
    return job_submit(pg, JOB_COPY(f), done) == 0;
}

static void fetched(struct pg *pg, struct job *job)
{
    const struct file_task *f = (const struct file_task *)(void *)job;
    struct history_archive *h = &pg->history_archive;
    bool control = h->step == HISTORY_STEP_CONTROL;
    /* A standby may write to an archive of its own. */
    bool repair = f->usable ? f->same && pg->facts.recovery : h->list.files[h->at].content == CONTENT_GENUINE;

    if (!f->found || (control && !f->same))
        file_end(pg, false);
    else if (control)
        run_step(pg, HISTORY_STEP_FETCH_AGAIN);
    else if (repair)
        run_step(pg, HISTORY_STEP_REPAIR);
    else
        file_end(pg, true);
}

/* restore_command fails in the same way for a missing file and for an unreachable archive. So before a placeholder is
 * archived, the server's own history file is fetched as a control, and the missing file is tried again. */
static void fetch_failed(struct pg *pg, const struct child_result *result)
{
    struct history_archive *h = &pg->history_archive;
    bool absent = result->err == ERR_CHILD && result->signal == 0 && result->status < SHELL_FAILURE;
    enum history_content content = h->list.files[h->at].content;

    /* An ID that this cluster never used may still be that of a foreign timeline. */
    if (content == CONTENT_GENUINE || (absent && h->step == HISTORY_STEP_FETCH_AGAIN))
        run_step(pg, HISTORY_STEP_PUSH);
    else if (absent && h->step == HISTORY_STEP_FETCH && (!pg->facts.recovery || content == CONTENT_UNUSED))
        run_step(pg, HISTORY_STEP_CONTROL);
    else
        file_end(pg, false);
}

static uint32_t step_id(const struct history_archive *h)
{
    return h->step == HISTORY_STEP_CONTROL ? h->list.timeline : h->list.files[h->at].id;
}

static void command_ended(void *ctx, const struct child_result *result)
{
    struct pg *pg = ctx;
    struct history_archive *h = &pg->history_archive;
    char name[HISTORY_NAME_LEN];

    h->child = NULL;
    history_name(step_id(h), name);
    if (!pass_goes_on(pg)) {
        h->running = false;
    } else if (h->step == HISTORY_STEP_PUSH || h->step == HISTORY_STEP_REPAIR) {
        if (result->err == 0)
            log_info(pg->cfg.log, "archived %s", name);
        else if (h->delay_ms == RETRY_MS)
            log_info(pg->cfg.log, "archive_command failed for %s: %s", name, result->errmsg);
        file_end(pg, result->err == 0 || h->step == HISTORY_STEP_REPAIR);
    } else if (result->err != 0) {
        fetch_failed(pg, result);
    } else if (!submit(pg, step_id(h), fetched_run, fetched)) {
        file_end(pg, false);
    }
}

static void run_step(struct pg *pg, enum history_step step)
{
    struct history_archive *h = &pg->history_archive;
    bool push = step == HISTORY_STEP_PUSH || step == HISTORY_STEP_REPAIR;
    char name[HISTORY_NAME_LEN], errmsg[ERRMSG_LEN];
    int err = ERR_STOPPED;

    assert(step != HISTORY_STEP_PUSH || h->list.files[h->at].content != CONTENT_UNKNOWN ||
           h->step == HISTORY_STEP_FETCH_AGAIN);
    h->step = step;
    history_name(step_id(h), name);
    if (pass_goes_on(pg) && push && archive_has_command(&pg->archive))
        err = archive_command_start(pg, "pg_wal", name, command_ended, &h->child, errmsg);
    else if (pass_goes_on(pg) && !push && archive_can_fetch(pg))
        err = archive_fetch_start(pg, name, FETCHED, command_ended, &h->child, errmsg);
    if (err != 0) {
        h->child = NULL;
        file_end(pg, false);
    }
}

static bool worth_trying(const struct pg *pg, unsigned at)
{
    const struct history_archive *h = &pg->history_archive;

    return !h->archived[at] && (h->list.files[at].content != CONTENT_UNKNOWN || archive_can_fetch(pg));
}

static void next_file(struct pg *pg)
{
    struct history_archive *h = &pg->history_archive;

    while (h->at < h->list.n && !worth_trying(pg, h->at))
        h->at++;
    if (!pass_goes_on(pg))
        h->running = false;
    else if (h->at == h->list.n)
        pass_end(pg);
    else
        run_step(pg, archive_can_fetch(pg) ? HISTORY_STEP_FETCH : HISTORY_STEP_PUSH);
}

static void own_checked(struct pg *pg, struct job *job)
{
    struct history_archive *h = &pg->history_archive;

    h->at = 0;
    if (((struct file_task *)(void *)job)->waiting)
        h->running = false;
    else
        next_file(pg);
}

/* ---- between passes ---- */

static void retry_now(struct history_archive *h)
{
    h->retry_ms = 0;
    h->delay_ms = RETRY_MS;
}

/* With archive_library the agent can archive nothing, so it assumes that PostgreSQL has archived the ancestors' files.
 * If archive_command has changed on this timeline, the timeline's own file is listed too, because PostgreSQL has given
 * it only to the earlier command. */
static void take_list(struct pg *pg, struct history_list list)
{
    struct history_archive *h = &pg->history_archive;

    if (list.timeline > 1 && list.timeline == h->moved_on) {
        if (list.n < TIMELINES_LISTED)
            list.n++;
        memmove(list.files + 1, list.files, (list.n - 1) * sizeof(list.files[0]));
        list.files[0] = (struct history_file){list.timeline, CONTENT_GENUINE, .ancestor = true};
    }
    for (unsigned i = 0; i < list.n; i++) {
        if (h->list.timeline == list.timeline && h->list.n == list.n &&
            h->list.files[i].content == list.files[i].content)
            continue;
        h->archived[i] = list.files[i].ancestor && !archive_has_command(&pg->archive);
        retry_now(h);
    }
    h->list = list;
}

void history_archive_moved(struct pg *pg)
{
    pg->history_archive.moved_on = pg->history_files.list.timeline;
    pg->history_archive.list.timeline = 0; /* ends a pass, and forgets what is archived */
}

void history_archive_run(struct pg *pg)
{
    struct history_archive *h = &pg->history_archive;

    if (h->running)
        return;
    h->postmaster = pg->process.pid;
    take_list(pg, pg->history_files.list);
    if (!archives(pg) || h->list.n == 0)
        report(pg, 0, 0);
    else if (pg_now_ms(pg) >= h->retry_ms)
        h->running = submit(pg, h->list.timeline, own_run, own_checked);
}

void history_archive_set_restore(struct pg *pg)
{
    struct history_archive *h = &pg->history_archive;
    const char *setting = monitor_text(pg, COL_RESTORE), *command = restore_command_of_setting(pg, setting);

    pg->facts.timelines.unfiltered =
        pg->facts.recovery && command == setting && restore_command_needs_filter(pg, command);
    if (strcmp(h->restore_command != NULL ? h->restore_command : "", command) == 0)
        return;
    text_replace(&h->restore_command, command[0] != '\0' ? strdup(command) : NULL);
    retry_now(h);
}

void history_archive_close(struct pg *pg)
{
    struct history_archive *h = &pg->history_archive;

    if (h->child != NULL)
        child_cancel(h->child);
    text_replace(&h->restore_command, NULL);
}
