/* Reads history files from the archive in place of a standby, whose restore_command is filtered (timeline_archive.h):
 * the file of the cluster's timeline when the standby lacks it, and those above it to learn of foreign timelines. */

#include "history_fetch.h"

#include "agent/postgres/archive/archive.h"
#include "agent/postgres/conf/restore_command.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/wal/history_files.h"
#include "os/child.h"
#include "os/fs.h"
#include "pgdata/wal/history_io.h"
#include "pgdata/wal/segment.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/pgconf.h"
#include "pgquorum/raft/timeline.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum {
    BACKGROUND_MS = 60000,
    SEARCH_EVERY_LOOPS = 30, /* object storage charges per request */
    LOOK_UP_EVERY_MS = 2000,
    LOOK_UP_VALID_MS = 4000, /* from its beginning */
    LOOK_UP_POLL_MS = 2,
    INSTALL_RETRY_MS = 200,
    INSTALL_RETRY_MAX_MS = 3200,
    COMMAND_LEN = 1 << 16,
    TEMPORARY_LEN = 64
};

/* ---- the command ---- */

static void temporary_name(uint32_t id, bool background, char ret[TEMPORARY_LEN])
{
    snprintf(ret, TEMPORARY_LEN, "pg_wal/pgquorum.%s-%08" PRIX32, background ? "watched" : "fetched", id);
}

/* Writes the shell command for a history file, which with `segment` succeeds only if the archive has that too. False if
 * there is none to run. */
static bool command_for(const struct pg *pg, uint32_t id, const char *segment, bool background, struct buf *out)
{
    text_auto *command = restore_command_as_standby(pg);
    char name[HISTORY_NAME_LEN], path[TEMPORARY_LEN];

    history_name(id, name);
    temporary_name(id, background, path);
    if (restore_command_needs_filter(pg, command) && pg->startup.suspended_until_ms == 0) {
        if (segment != NULL) {
            buf_printf(out, "(\n");
            archive_command_expand(restore_filter_strip(command), path, segment, NO_CLEANUP, out);
            buf_printf(out, "\n) && rm %s || exit 1\n", path);
        }
        archive_command_expand(restore_filter_strip(command), path, name, NO_CLEANUP, out);
    }
    return out->len > 0 && buf_cstr(out) != NULL && !out->failed;
}

static bool has_command(const struct pg *pg)
{
    buf_auto command = {.max = COMMAND_LEN};

    return command_for(pg, 0, NULL, false, &command);
}

/* ---- in the pool ---- */

struct fetch_task {
    struct job job;
    char data_dir[PG_PATH_LEN], temporary[TEMPORARY_LEN];
    uint32_t id;
    bool succeeded, killed; /* the command */
    bool install;
    bool always; /* PostgreSQL archives the files that it restores */
    struct timeline_wants cluster;
    /* results */
    bool found, refused, present;
};

static void present_run(struct job *job)
{
    struct fetch_task *f = (struct fetch_task *)(void *)job;
    char dir[PG_PATH_LEN];
    text_auto *text = history_file_read(path_join(dir, f->data_dir, "pg_wal"), f->id);

    f->present = text != NULL && history_text_kind(text) != HISTORY_PLACEHOLDER;
}

static void install(struct fetch_task *f, const char *text)
{
    char path[PG_PATH_LEN + 64];

    present_run(&f->job);
    f->refused = !f->present && !timeline_may_install(&f->cluster, f->id, text);
    if (f->present || f->refused)
        return;
    f->present = history_file_write(&f->job, path_join(path, f->data_dir, "pg_wal"), f->id, text) == 0;
    snprintf(path, sizeof(path), "%s/pg_wal/archive_status/%08" PRIX32 ".history.ready", f->data_dir, f->id);
    if (f->present && f->always)
        (void)write_atomically(&f->job, path, "", 0600, false);
}

static void fetched_run(struct job *job)
{
    struct fetch_task *f = (struct fetch_task *)(void *)job;
    char path[PG_PATH_LEN + TEMPORARY_LEN + 1];
    text_auto *text = NULL;
    size_t len;

    snprintf(path, sizeof(path), "%s/%s", f->data_dir, f->temporary);
    text = f->succeeded ? file_read(path, &len) : NULL;
    (void)unlink(path);
    f->found = text != NULL && len > 0;
    if (f->found && f->install)
        install(f, text);
}

static struct fetch_task fetch_task_of(const struct pg *pg, void (*run)(struct job *job), uint32_t id, bool background)
{
    struct fetch_task f = {.job = {.run = run, .in_turn = true}, /* with the sweeps of history_files.c */
                           .id = id,
                           .always = pg->archive.mode == ARCHIVE_ALWAYS,
                           .cluster = pg->history_files.wants};

    memcpy(f.data_dir, pg->data_dir, sizeof(f.data_dir));
    temporary_name(id, background, f.temporary);
    return f;
}

static void log_installed(struct pg *pg, const struct fetch_task *f)
{
    if (f->refused) {
        log_warning(pg->cfg.log,
                    "%08" PRIX32 ".history in the WAL archive is not this cluster's file and is not used: archive the "
                    "primary's file again",
                    f->id);
    } else if (f->job.err != 0) {
        log_warning(pg->cfg.log, "timeline history files: %s", f->job.errmsg);
    } else if (f->present) {
        log_info(pg->cfg.log, "restored %08" PRIX32 ".history from the WAL archive", f->id);
    }
}

static void note_taken(struct pg *pg, uint32_t id)
{
    if (id <= pg->history_fetch.taken)
        return;
    pg->history_fetch.taken = id;
    pg->history_files.due = true;
}

/* ---- in an operation ---- */

struct fetch {
    uint32_t install;           /* the ID to install; 0 in a search */
    char segment[WAL_NAME_LEN]; /* the first of that timeline, if the server has not reached it yet */
    struct timeline_search search;
    bool timed_out;
};
OP_STATE(struct fetch, NULL);

static uint32_t op_id(const struct pg *pg)
{
    return self(pg)->install != 0 ? self(pg)->install : self(pg)->search.id;
}

static void op_answered(struct pg *pg, int err);
static void op_install(struct pg *pg, uint32_t id);

static void op_command_ended(struct pg *pg, int err)
{
    struct fetch_task f = fetch_task_of(pg, fetched_run, op_id(pg), false);

    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    pg->op.result.errmsg[0] = '\0';
    self(pg)->timed_out = err == ERR_TIMEOUT;
    f.succeeded = err == 0;
    f.install = self(pg)->install != 0;
    op_job(pg, JOB_COPY(f), op_answered);
}

static bool op_fetch(struct pg *pg)
{
    const char *argv[] = {"/bin/sh", "-c", NULL, NULL};
    struct child_options options = {.argv = argv, .cwd = pg->data_dir, .timeout_ms = pg->stall_timeout_ms};
    buf_auto command = {.max = COMMAND_LEN};

    if (!command_for(pg, op_id(pg), self(pg)->segment[0] != '\0' ? self(pg)->segment : NULL, false, &command))
        return false;
    argv[2] = buf_cstr(&command);
    op_child(pg, &options, op_command_ended);
    return true;
}

static bool was_just_found_free(const struct pg *pg, uint32_t id)
{
    const struct history_fetch *h = &pg->history_fetch;

    return h->free_id == id && pg_now_ms(pg) < h->free_ms + LOOK_UP_VALID_MS;
}

/* A look-up that takes longer is repeated by the operation, which has a time limit. */
static bool is_being_looked_up(const struct pg *pg, uint32_t id)
{
    const struct history_fetch *h = &pg->history_fetch;

    return h->busy && h->work == HISTORY_LOOK_UP && h->search.id == id &&
           pg_now_ms(pg) < h->look_up_ms + LOOK_UP_VALID_MS;
}

static void op_search(struct pg *pg);

static void op_search_again(struct pg *pg, int err)
{
    if (!op_return_if_error(pg, err))
        op_search(pg);
}

static void op_search(struct pg *pg)
{
    struct timeline_search *search = &self(pg)->search;
    uint32_t reserved = pg->op.order.timeline;

    if (search->left > 0 && was_just_found_free(pg, search->id))
        timeline_search_answer(search, false);
    if (search->left > 0 && is_being_looked_up(pg, search->id)) {
        op_wait(pg, LOOK_UP_POLL_MS, op_search_again);
        return;
    }
    if (search->left > 0 && (self(pg)->timed_out || search->id > reserved + HISTORY_PLACEHOLDERS_MAX || !op_fetch(pg)))
        timeline_search_give_up(search);
    if (search->left > 0)
        return;
    assert(search->id >= reserved);
    assert(search->id > search->found);
    if (search->id > reserved) {
        log_warning(pg->cfg.log,
                    "promoting to timeline %" PRIu32 " instead of %" PRIu32 ": another server has archived timeline "
                    "%" PRIu32,
                    search->id, reserved, search->found);
    }
    pg->op.order.timeline = search->id;
    op_return(pg, 0);
}

static void op_answered(struct pg *pg, int err)
{
    const struct fetch_task *f = (const struct fetch_task *)(void *)pg->op.done_job;

    if (op_return_if_error(pg, err))
        return;
    if (self(pg)->timed_out) {
        log_warning(pg->cfg.log,
                    "restore_command did not answer for %08" PRIX32 ".history within promotion_timeout: continuing "
                    "without the file; check the WAL archive",
                    f->id);
    }
    if (f->install) {
        log_installed(pg, f);
        if (!f->present && !self(pg)->timed_out && self(pg)->segment[0] != '\0')
            op_install(pg, pg_data_timeline(&pg->facts));
        else
            op_return(pg, 0);
        return;
    }
    timeline_search_answer(&self(pg)->search, f->found);
    op_search(pg);
}

void seq_find_free_timeline(struct pg *pg, op_next after)
{
    uint32_t reserved = pg->op.order.timeline, newest = pg->history_files.wants.timeline;

    op_enter(pg, &sequence, after);
    if (newest < pg->facts.timeline)
        newest = pg->facts.timeline;
    if (pg->facts.timeline == 0 || reserved <= newest) {
        op_return(pg, 0);
        return;
    }
    self(pg)->search = timeline_search_begin(newest, reserved, pg->history_fetch.taken);
    op_search(pg);
}

static void op_looked(struct pg *pg, int err)
{
    if (err != 0 || ((const struct fetch_task *)(void *)pg->op.done_job)->present || !op_fetch(pg))
        op_return(pg, err);
}

/* A server that starts with the file of a later timeline reads the earlier timeline's segment at the fork, unless it
 * finds the later one's. It then passes the fork unnoticed, streams, and confirms WAL that it can never replay. A
 * server that gets the file while it runs compares the fork with its position. */
static void op_install(struct pg *pg, uint32_t id)
{
    uint32_t own = pg_data_timeline(&pg->facts), size = pg->facts.control.wal_segment_size;
    struct fetch_task f;

    self(pg)->segment[0] = '\0';
    if (id > own && size != 0)
        wal_name(id, pg->history_files.wants.fork_lsn / size, size, self(pg)->segment);
    else
        id = own; /* a restored backup has an empty pg_wal */
    if (id < 2) {
        op_return(pg, 0);
        return;
    }
    self(pg)->install = id;
    history_files_prepare(pg); /* it records which timelines this server had on its own */
    f = fetch_task_of(pg, present_run, id, false);
    op_job(pg, JOB_COPY(f), op_looked);
}

void seq_fetch_history(struct pg *pg, op_next after)
{
    op_enter(pg, &sequence, after);
    if (pg->op.order.local_wal || !has_command(pg))
        op_return(pg, 0);
    else
        op_install(pg, pg->history_files.wants.timeline);
}

/* ---- in the background ---- */

/* Whether the background fetch may continue. It ends at a stop, which may be followed by a rewind. All but a look-up
 * end at a promotion, which owns the history files. */
static bool goes_on(const struct pg *pg)
{
    const struct history_fetch *h = &pg->history_fetch;
    const struct timeline_wants *cluster = &pg->history_files.wants;

    if (pg->closing || pg->process.pid == 0 || pg->process.pid != h->postmaster || pg->facts.run == PG_RUN_STOPPING ||
        cluster->timeline != h->timeline)
        return false;
    if (h->work == HISTORY_LOOK_UP)
        return h->promotion_near;
    return pg->facts.order != PG_ORDER_PROMOTE &&
           (h->work == HISTORY_INSTALL || (cluster->settled && !h->promotion_near));
}

static void report(struct pg *pg, uint32_t foreign)
{
    if (pg->facts.timelines.foreign == foreign)
        return;
    pg->facts.timelines.foreign = foreign;
    if (foreign != 0) {
        log_warning(pg->cfg.log,
                    "the WAL archive has timeline %" PRIu32 ", which this cluster does not use: `pgquorum doctor` "
                    "says what to do",
                    foreign);
    }
    pg_changed(pg);
}

static void fetch_next(struct pg *pg);

static void answered(struct pg *pg, struct job *job)
{
    const struct fetch_task *f = (const struct fetch_task *)(void *)job;
    struct history_fetch *h = &pg->history_fetch;

    h->busy = false;
    if (!goes_on(pg))
        return;
    if (h->work == HISTORY_LOOK_UP) { /* a file that is there may be that of the cluster's next timeline */
        h->free_id = !f->found && !f->killed ? f->id : 0;
        h->free_ms = h->look_up_ms;
        return;
    }
    if (h->work == HISTORY_INSTALL) {
        if (f->present || h->install_delay_ms < INSTALL_RETRY_MAX_MS)
            log_installed(pg, f);
        if (f->present)
            history_files_prepare(pg); /* PostgreSQL counts upwards, and needs the files in between */
        return;
    }
    timeline_search_answer(&h->search, f->found);
    if (h->search.left > 0 && h->search.id < h->timeline + HISTORY_PLACEHOLDERS_MAX) {
        fetch_next(pg);
        return;
    }
    note_taken(pg, h->search.found);
    report(pg, h->search.found);
}

static uint32_t background_id(const struct history_fetch *h)
{
    return h->work == HISTORY_INSTALL ? h->timeline : h->search.id;
}

static void command_ended(void *ctx, const struct child_result *result)
{
    struct pg *pg = ctx;
    struct history_fetch *h = &pg->history_fetch;
    struct fetch_task f = fetch_task_of(pg, fetched_run, background_id(h), true);

    h->child = NULL;
    f.succeeded = result->err == 0;
    f.killed = result->err != 0 && result->err != ERR_CHILD;
    f.install = h->work == HISTORY_INSTALL && goes_on(pg);
    h->busy = !pg->closing && job_submit(pg, JOB_COPY(f), answered) == 0;
}

static void fetch_next(struct pg *pg)
{
    struct history_fetch *h = &pg->history_fetch;
    const char *argv[] = {"/bin/sh", "-c", NULL, NULL};
    struct child_options options = {.argv = argv, .cwd = pg->data_dir, .timeout_ms = BACKGROUND_MS};
    char errmsg[ERRMSG_LEN];
    buf_auto command = {.max = COMMAND_LEN};

    if (!goes_on(pg) || !command_for(pg, background_id(h), NULL, true, &command))
        return;
    argv[2] = buf_cstr(&command);
    h->busy = child_start(pg->loop, &pg->open_handles, &options, command_ended, pg, &h->child, errmsg) == 0;
}

static void looked(struct pg *pg, struct job *job)
{
    pg->history_fetch.busy = false;
    if (!((const struct fetch_task *)(void *)job)->present)
        fetch_next(pg);
}

static void install_begin(struct pg *pg)
{
    struct history_fetch *h = &pg->history_fetch;
    struct fetch_task f = fetch_task_of(pg, present_run, h->timeline, true);

    h->install_ms = pg_now_ms(pg) + h->install_delay_ms;
    if (h->install_delay_ms < INSTALL_RETRY_MAX_MS)
        h->install_delay_ms *= 2;
    h->work = HISTORY_INSTALL;
    h->busy = has_command(pg) && job_submit(pg, JOB_COPY(f), looked) == 0;
}

static void look_up_if_due(struct pg *pg)
{
    struct history_fetch *h = &pg->history_fetch;

    if (h->look_up_ms != 0 && pg_now_ms(pg) < h->look_up_ms + LOOK_UP_EVERY_MS)
        return;
    h->look_up_ms = pg_now_ms(pg);
    h->search = timeline_search_begin(h->timeline, h->timeline + 1, h->taken);
    h->work = HISTORY_LOOK_UP;
    fetch_next(pg);
}

void history_fetch_want_look_up(struct pg *pg, bool on)
{
    struct history_fetch *h = &pg->history_fetch;

    if (h->promotion_near == on)
        return;
    h->promotion_near = on;
    h->look_up_ms = h->free_id = 0;
    history_fetch_check(pg); /* a promotion may begin before the next turn of the loop */
}

void history_fetch_check(struct pg *pg)
{
    struct history_fetch *h = &pg->history_fetch;
    const struct timeline_wants *cluster = &pg->history_files.wants;
    const struct pg_facts *facts = &pg->facts;
    uint64_t now_ms = pg_now_ms(pg);

    if (h->child != NULL && !goes_on(pg))
        child_kill(h->child);
    if (facts->timelines.foreign <= cluster->timeline || pg->standby_cluster != NULL)
        report(pg, 0);
    if (h->busy || pg->process.pid == 0 || facts->order == PG_ORDER_PROMOTE || cluster->timeline == 0)
        return;
    if (h->timeline != cluster->timeline || h->postmaster != pg->process.pid) {
        h->timeline = cluster->timeline;
        h->postmaster = pg->process.pid;
        h->install_delay_ms = INSTALL_RETRY_MS;
        h->install_ms = now_ms + INSTALL_RETRY_MS; /* a standby that streams has the file by then */
        h->search_ms = now_ms + pg->loop_wait_ms;
    }
    if (h->promotion_near && facts->timeline == h->timeline) {
        look_up_if_due(pg);
    } else if (facts->run == PG_RUN_UP && facts->standby_signal && h->timeline > 1 && facts->timeline < h->timeline &&
               now_ms >= h->install_ms) {
        install_begin(pg); /* a server that starts may not have chosen its timeline yet; see op_install() */
    } else if (cluster->settled && facts->timeline == h->timeline && now_ms >= h->search_ms) {
        h->search_ms = now_ms + SEARCH_EVERY_LOOPS * pg->loop_wait_ms;
        h->search = timeline_search_begin(h->timeline, h->timeline + 1, 0);
        h->work = HISTORY_SEARCH;
        fetch_next(pg);
    }
}

void history_fetch_close(struct pg *pg)
{
    if (pg->history_fetch.child != NULL)
        child_kill(pg->history_fetch.child);
}
