/* REWIND: make a former primary follow a new one.
 *
 * An uncleanly stopped directory is first recovered in single-user mode, which pg_rewind needs.
 * While pg_rewind changes the directory a marker stands beside it: an interrupted rewind leaves
 * data that must not start. pg_rewind tells when it begins to change things; before that a failure
 * leaves the directory as it was.
 *
 * The rewind is complete only when the standby has replayed the source's WAL up to where pg_rewind has ended. If the
 * cluster's history leaves the source's before that point, the data counts as that of an interrupted rewind. */

#include "agent/postgres/conf/connections.h"
#include "agent/postgres/ops/discard.h"
#include "agent/postgres/ops/keep_files.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/ops/own_log.h"
#include "agent/postgres/ops/recover.h"
#include "agent/postgres/ops/repair.h"
#include "agent/postgres/ops/rewind_check.h"
#include "agent/postgres/ops/rewind_wal.h"
#include "agent/postgres/ops/stop.h"
#include "agent/postgres/ops/sync_copy.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/status/control.h"
#include "dispatch.h"
#include "module/rewind/filter.h"
#include "os/procfs.h"
#include "os/sqlrun.h"
#include "pgdata/files/backup_label.h"
#include "pgdata/wal/prefetch.h"
#include "pgquorum/pgdata/timeline_archive.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SOURCE_WRITE_MS = 5000 };

static const char *const rewind_forbidden[] = {"target-pgdata",
                                               "source-pgdata",
                                               "source-server",
                                               "write-recovery-conf",
                                               "dry-run",
                                               "restore-target-wal",
                                               "config-file",
                                               "no-ensure-shutdown",
                                               "version",
                                               "help",
                                               NULL};

struct rewind {
    struct rewind_check check;
    struct held_wal *held;
    bool writing; /* pg_rewind has begun to change the data directory */
    bool filtered; /* the WAL filter has narrowed its list of files */
    int err;      /* the outcome, while the last steps clean up */
};

static void rewind_close(void *state)
{
    struct rewind *own = state;

    buf_close(&own->check.made_writable);
    buf_close(&own->check.links);
    free(own->held);
}

OP_STATE(struct rewind, rewind_close);

static void modes_restored(struct pg *pg, int err)
{
    (void)err;
    op_end(pg, self(pg)->err);
}

static void rewind_end(struct pg *pg, int err)
{
    self(pg)->err = err;
    op_job(pg, rewind_check_undo(pg, &self(pg)->check), modes_restored);
}

static void rewind_marked_off(struct pg *pg, int err)
{
    int outcome = self(pg)->err;

    if (pg->op.done_job != NULL && pg->op.done_job->err == 0) /* the marker is gone, even after a cancellation */
        data_set(pg, PG_DATA_USED, false);
    op_progress_unknown(pg);
    if (outcome == 0 && err == 0)
        data_set_signals(pg, true, pg->facts.recovery_signal);
    rewind_end(pg, outcome != 0 ? outcome : err);
}

static void rewind_released(struct pg *pg, int err)
{
    struct files *files;

    if (self(pg)->err == 0)
        self(pg)->err = err; /* WAL of the discarded timeline is left, and could win an election (S110) */
    err = self(pg)->err;
    if (err != 0 && self(pg)->writing) {
        log_error(pg->cfg.log, "pg_rewind failed half-way: the data directory is unusable");
        rewind_end(pg, err); /* the marker stays */
        return;
    }
    files = files_new();
    if (err == 0) /* it is to follow now, whatever was copied along */
        files_add_in(files, pg, FILE_ENSURE, "standby.signal");
    files_add_markers(files, pg, FILE_UNMARK, NULL, NULL);
    op_files(pg, files, rewind_marked_off);
}

static void rewound(struct pg *pg, int err)
{
    self(pg)->err = err;
    seq_release_wal(pg, self(pg)->held, err == 0, rewind_released);
}

/* The data is whole even if pg_control cannot be read now. */
static void new_control_read(struct pg *pg, int err)
{
    (void)err;
    rewound(pg, pg->op.abort_err);
}

static void source_has_written(struct pg *pg, int err)
{
    if (err != 0 && pg->op.abort_err == 0)
        log_warning(pg->cfg.log, "this standby opens only after the next write on %s: %s", pg->op.order.upstream.name,
                    pg->op.result.errmsg);
    pg->op.result.errmsg[0] = '\0';
    op_sql_close(pg);
    seq_control(pg, new_control_read);
}

/* The standby is consistent at the position where the source was to insert its next record. That can lie behind a page
 * header, which is sent only with such a record. This transaction has only a commit record, so it waits for no standby. */
static void write_on_source(struct pg *pg, int err)
{
    if (err != 0)
        source_has_written(pg, err);
    else
        op_sql_query(pg, "SELECT txid_current() WHERE NOT pg_is_in_recovery()", SOURCE_WRITE_MS, source_has_written);
}

static void rewind_synced(struct pg *pg, int err)
{
    struct sql_params params = {.n = 0};

    control_forget(pg); /* it describes the discarded timeline */
    if (err != 0) {
        rewound(pg, err);
        return;
    }
    (void)settings_upstream_params(pg, settings_rewind_role(pg), 0, &params);
    op_sql_open(pg, &params, write_on_source);
}

static void log_bytes(const struct pg *pg)
{
    uint64_t copied_mb = pg->facts.progress_total >> 20;

    if (self(pg)->filtered) {
        log_info(pg->cfg.log, "pg_rewind has copied %" PRIu64 " MB, and has skipped %" PRIu64 " MB of WAL files; "
                              "this standby streams the WAL that it needs",
                 copied_mb, self(pg)->check.skipped_bytes >> 20);
    } else {
        log_info(pg->cfg.log, "pg_rewind has copied %" PRIu64 " MB, with the source's WAL files", copied_mb);
    }
}

static void rewind_exited(struct pg *pg, int err)
{
    if (err != 0) {
        rewound(pg, err);
        return;
    }
    if (self(pg)->writing)
        log_bytes(pg);
    seq_sync_copy(pg, "rewind", rewind_synced);
}

static void rewind_line(struct pg *pg, bool is_error, const char *line)
{
    (void)is_error;
    held_wal_line(self(pg)->held, line);
    if (strcmp(line, FILTER_APPLIED) == 0)
        self(pg)->filtered = true;
    if (strstr(line, "need to copy") != NULL)
        self(pg)->writing = true;
    if (strstr(line, "could not find previous WAL record") != NULL || strstr(line, "could not read WAL record") != NULL)
        pg->op.result.obstacle = REWIND_WAL_MISSING;
    if (op_progress(pg, line)) {
        self(pg)->writing = true;
    } else if (strstr(line, "error: ") != NULL || strstr(line, "fatal: ") != NULL) {
        errmsg_set(pg->op.result.errmsg, "%.400s", line);
    } else if (strncmp(line, "pg_rewind: ", 11) == 0) {
        log_info(pg->cfg.log, "%s", line);
    }
    if (self(pg)->writing)
        discard_begins(pg);
}

/* The marker could not be written: nothing was changed, and the data is as good as before. */
static void rewind_unmarked(struct pg *pg, int err)
{
    if (err == 0 || pg->op.abort_err != 0) /* what the disk has is looked at again */
        data_set(pg, PG_DATA_UNKNOWN, false);
    rewind_end(pg, self(pg)->err);
}

static void rewind_not_marked(struct pg *pg, int err)
{
    struct files *files = files_new();

    self(pg)->err = err;
    files_add_markers(files, pg, FILE_UNMARK, NULL, NULL); /* of two one may be there */
    op_files(pg, files, rewind_unmarked);
}

static void rewind_run(struct pg *pg, int err)
{
    char program[PG_PATH_LEN], conf[PG_PATH_LEN + 32], directory[PG_PATH_LEN + 32];
    const char *argv[PG_ARGV_MAX] = {pg_bin(pg, "pg_rewind", program), directory, "--progress"};
    char own[sizeof(OWN_PROGRAM_VARIABLE) + PG_PATH_LEN] = OWN_PROGRAM_VARIABLE "=";
    char wal_dir[sizeof(WAL_DIR_VARIABLE "=/pg_wal") + PG_PATH_LEN];
    const char *const *service = settings_service(pg);
    const char *variables[6] = {own, wal_dir};
    const struct rewind_filter *filter = &self(pg)->check.filter;
    struct child_options options = {.argv = argv, .extra = variables, .passfile = pg->pgpass, .c_locale = true};
    bool restore = err == 0 && strcspn(buf_cstr(&pg->op.output), "\n") > 0;
    const char *base = pg->config->postgresql.config_base_name;
    buf_auto conninfo = {.max = 1 << 16}, words = {.max = 1 << 16};
    buf_auto preload = {.max = 1 << 16}, condition = {.max = 1 << 16};
    unsigned n = 3, more = 0, variables_nr = 2;

    if (pg->op.abort_err != 0) {
        rewound(pg, err);
        return;
    }
    pg->op.result.errmsg[0] = '\0'; /* without an answer it is tried without the archive */
    (void)process_program(getpid(), own + strlen(own), PG_PATH_LEN); /* both for restore_command */
    snprintf(wal_dir, sizeof(wal_dir), WAL_DIR_VARIABLE "=%s/pg_wal", pg->data_dir);
    snprintf(directory, sizeof(directory), "--target-pgdata=%s", pg->data_dir);
    buf_printf(&conninfo, "--source-server=");
    settings_program_conninfo(pg, settings_rewind_role(pg), SESSION_SQL, &conninfo);
    argv[n++] = buf_cstr(&conninfo);
    /* Before 15 pg_rewind reads it from postgresql.conf in the data directory, and nowhere else. */
    if (restore && (pg->major >= 15 || (pg->major >= 13 && strcmp(pg->config_dir, pg->data_dir) == 0 &&
                                        (base == NULL || strcmp(base, "postgresql") == 0))))
        argv[n++] = "--restore-target-wal";
    if (pg->major >= 15)
        argv[n++] = settings_config_option(pg, conf);
    if (!program_syncs_copy(pg, "rewind"))
        argv[n++] = "--no-sync";
    pgconf_options(pg_setting(pg, "rewind"), rewind_forbidden, &words, &more, NULL);
    argv_append(argv, n, &words, more);
    log_info(pg->cfg.log, "running pg_rewind from %s", pg->op.order.upstream.name);
    if (service != NULL)
        variables[variables_nr++] = service[0];
    if (rewind_is_filtered(filter)) {
        rewind_filter_variables(filter, &preload, &condition);
        variables[variables_nr++] = buf_cstr(&preload);
        variables[variables_nr] = buf_cstr(&condition);
    } else {
        log_info(pg->cfg.log, "pg_rewind copies all of the source's WAL files, because %s", filter->doubt);
    }
    op_child_lines(pg, &options, rewind_line, rewind_exited);
}

/* Told to use restore_command, pg_rewind fails when the files that were just written have none. */
static void rewind_held(struct pg *pg, int err)
{
    if (err != 0)
        rewound(pg, err);
    else
        seq_parameter(pg, "restore_command", rewind_run);
}

static void rewind_marked(struct pg *pg, int err)
{
    if (err != 0)
        rewind_not_marked(pg, err);
    else
        seq_hold_wal(pg, &self(pg)->held, self(pg)->check.wal_fits, rewind_held);
}

static int end_prefetch(struct files *files, const struct file_action *action)
{
    (void)files;
    prefetch_end(action->path);
    return 0;
}

/* Most steps before pg_rewind write something, the crash recovery a whole segment. */
static void blame_full_disk(struct pg *pg, int err)
{
    bool local = err == ERR_CHILD || err == ERR_NOSPACE || err == ERR_BUSY;

    if (local && pg->facts.disk_full)
        pg->op.result.obstacle = REWIND_NO_ROOM;
}

static void rewind_mark(struct pg *pg, int err)
{
    char wal_dir[PG_PATH_LEN];
    struct files *files;

    if (err != 0) {
        blame_full_disk(pg, err);
        rewind_end(pg, err);
        return;
    }
    pg->upstream = pg->op.order.upstream; /* for the password file; the next start names the one to follow */
    files = files_new();
    files_add(files, FILE_NO_SERVER, pg->data_dir, NULL, NULL, 0, false);
    files_add_call(files, end_prefetch, path_join(wal_dir, pg->data_dir, "pg_wal"), NULL, NULL);
    data_set(pg, PG_DATA_HALF, true); /* first: the settings for pg_rewind depend on it (restore_command.c) */
    json_decref(settings_files(pg, true, files)); /* restore_command, for one, may be newer than the last start */
    files_add_markers(files, pg, FILE_MARK, NULL, "rewind\n");
    op_files(pg, files, rewind_marked);
}

static void stop_server(struct pg *pg, op_next next)
{
    seq_stop(pg, false, false, next);
}

/* A standby that has come to the upstream's own timeline follows it, whatever was found before it stopped. Recovery would
 * write there behind the upstream's back: ahead of it, this server would neither stream nor lose the next election. */
static bool follows_already(const struct pg *pg)
{
    const struct pg_control *control = &pg->facts.control;

    return (control->state == PG_CONTROL_SHUTDOWN_IN_RECOVERY || control->state == PG_CONTROL_IN_ARCHIVE_RECOVERY) &&
           control->min_recovery_timeline != 0 && control->min_recovery_timeline == pg->compared.timeline;
}

static void end_if_following(struct pg *pg, op_next next)
{
    if (!follows_already(pg)) {
        next(pg, 0);
        return;
    }
    log_info(pg->cfg.log, "this standby is on timeline %" PRIu32 " of %s already: nothing to rewind",
             pg->compared.timeline, pg->op.order.upstream.name);
    op_end(pg, 0);
}

static void unfinished_marked(struct pg *pg, int err)
{
    if (err != 0) {
        op_end(pg, err);
        return;
    }
    data_set(pg, PG_DATA_HALF, true);
    op_fail(pg, ERR_REFUSED, "this standby had not become consistent since its last rewind, and %s lacks WAL that it "
                             "needs for that: it needs a base backup",
            pg->op.order.upstream.name);
}

struct label_task {
    struct job job;
    char data_dir[PG_PATH_LEN];
    bool in_backup, unfinished;
};

static void label_run(struct job *job)
{
    struct label_task *task = (struct label_task *)(void *)job;

    task->unfinished = rewind_is_unfinished(task->data_dir, task->in_backup);
}

/* S263. Such data has pages of the former source that no WAL here accounts for, so pg_rewind would not undo them. Crash
 * recovery would not notice that either: it accepts an early end of the WAL under pg_rewind's label. */
static void label_read(struct pg *pg, int err)
{
    struct files *files;

    if (err != 0 || !((const struct label_task *)(void *)pg->op.done_job)->unfinished) {
        op_continue(pg, err);
        return;
    }
    files = files_new();
    files_add(files, FILE_NO_SERVER, pg->data_dir, NULL, NULL, 0, false);
    files_add_markers(files, pg, FILE_MARK, NULL, "rewind\n");
    op_files(pg, files, unfinished_marked);
}

static void end_if_unfinished(struct pg *pg, op_next next)
{
    struct label_task task = {.job.run = label_run, .in_backup = pg->control.in_backup};

    (void)next; /* op_continue() */
    memcpy(task.data_dir, pg->data_dir, PG_PATH_LEN);
    op_job(pg, JOB_COPY(task), label_read);
}

static void check(struct pg *pg, op_next next)
{
    seq_rewind_check(pg, &self(pg)->check, next);
}

/* From here on every exit leads through rewind_end(). */
static void rewind_prepare(struct pg *pg, int err)
{
    static const op_step steps[] = {seq_own_log_aside, check, seq_count_discarded, seq_repair,
                                    seq_recover, seq_keep_files, NULL};

    blame_full_disk(pg, err);
    if (!op_return_if_error(pg, err))
        op_steps(pg, steps, rewind_mark);
}

void order_rewind(struct pg *pg)
{
    static const op_step steps[] = {stop_server, seq_control, end_if_following,
                                    end_if_unfinished, seq_backlog_replace, NULL};

    if (pg->facts.data != PG_DATA_USED) {
        op_fail(pg, ERR_INVALID, "there is no complete data directory to rewind");
        return;
    }
    pg->epoch = 0;
    op_enter(pg, &sequence, op_end);
    op_steps(pg, steps, rewind_prepare);
}
