/* START_*, STOP, RESTART, PROMOTE, and the sequences other orders share with them. */

#include "keep_wal.h"
#include "agent/postgres/pg_internal.h"
#include "repair.h"
#include "agent/postgres/status/start_log.h"

#include <assert.h>
#include <dirent.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { CHECKPOINT_MS = 3600 * 1000, PROMOTE_POLL_MS = 4, SLOTS_MS = 300, PRE_PROMOTE_MS = 600 * 1000 };

static void path_in(char ret[PG_PATH_LEN], const char *dir, const char *name)
{
    if (snprintf(ret, PG_PATH_LEN, "%s/%s", dir, name) >= PG_PATH_LEN)
        ret[0] = '\0';
}

/* ---- control data ---- */

static void control_read(struct pg *pg, int err)
{
    struct controldata data;
    char errmsg[ERRMSG_LEN];

    if (err == 0) {
        err = controldata_parse(buf_cstr(&pg->op.output), &data, errmsg);
        if (err != 0 && pg->op.result.errmsg[0] == '\0')
            errmsg_set(pg->op.result.errmsg, "%s", errmsg);
    }
    if (err == 0) {
        pg->control = data;
        pg->facts.control = data.control;
        pg->facts.system_id = data.control.system_id;
    }
    pg->op.after_control(pg, err);
}

void seq_control(struct pg *pg, op_next after)
{
    char program[PG_PATH_LEN];
    const char *argv[] = {program, pg->data_dir, NULL};
    struct child_options options = {.argv = argv, .c_locale = true, .timeout_ms = 20000};

    pg_bin(pg, "pg_controldata", program);
    pg->op.after_control = after;
    op_child(pg, &options, control_read);
}

void seq_parameter(struct pg *pg, const char *name, op_next after)
{
    char program[PG_PATH_LEN], conf[PG_PATH_LEN + 32];
    const char *argv[] = {program, "-D", pg->data_dir, conf, "-C", name, NULL};
    struct child_options options = {.argv = argv, .timeout_ms = 20000};

    pg_bin(pg, "postgres", program);
    settings_config_option(pg, conf);
    op_child(pg, &options, after);
}

/* ---- start ---- */

static int started(struct pg *pg)
{
    if (pg->process.pid == 0) {
        errmsg_set(pg->op.result.errmsg, "%s",
                   pg->failure_step == FAILURE_START ? pg->facts.failure : "PostgreSQL ended during its start: see its log");
        return -ERR_CHILD;
    }
    if (pg->op.order.kind == PG_ORDER_RESTART && pg->file_status.closed) {
        if (pg->facts.receiver_streaming) /* it opens when the primary's transaction ends */
            return 0;
        errmsg_set(pg->op.result.errmsg, "the standby has restarted, but does not accept connections yet");
        return -ERR_REFUSED;
    }
    return pg->facts.run == PG_RUN_UP && pg_position_ms(&pg->facts) != 0;
}

static void look_for_logical(struct pg *pg, int err);

static void start_retry(struct pg *pg, int err)
{
    if (err != 0) {
        pg->op.after_start(pg, err);
        return;
    }
    pg->op.result.errmsg[0] = '\0';
    seq_start_log(pg, look_for_logical);
}

static void start_end(struct pg *pg, int err)
{
    if (fallback_retry(pg, err, start_retry))
        return;
    if (err == ERR_TIMEOUT && pg->monitor.errmsg[0] != '\0')
        errmsg_set(pg->op.result.errmsg, "PostgreSQL did not accept connections in time: %s",
                   pg->monitor.errmsg);
    pg->op.after_start(pg, err);
}

static void spawn(struct pg *pg, int err)
{
    struct op *op = &pg->op;
    char program[PG_PATH_LEN], config_file[PG_PATH_LEN + 32];
    const char *argv[PG_ARGV_MAX] = {program, "-D", pg->data_dir, config_file};
    unsigned n = 4, more;
    const char *at;

    if (err != 0) {
        op->after_start(pg, err);
        return;
    }
    pg->settings.synced = false;
    pg->facts.standby_signal = op->start_standby;
    pg->facts.recovery_signal = false;
    pg_bin(pg, "postgres", program);
    settings_config_option(pg, config_file);
    (void)buf_cstr(&op->text);
    at = (const char *)op->text.bytes;
    for (more = op->arguments_nr; more > 0 && n < PG_ARGV_MAX - 1; more--) {
        argv[n++] = at;
        at += strlen(at) + 1;
    }
    argv[n] = NULL;
    pg->facts.adopted = false;
    pg->start_again = op->order.again;
    err = process_start(pg, argv, op->result.errmsg);
    if (err != 0) {
        op->after_start(pg, err);
        return;
    }
    log_write(pg->cfg.log, pg->start_again ? LOG_LEVEL_DEBUG : LOG_LEVEL_INFO, "started PostgreSQL as %s (pid %d)",
              op->start_standby ? "a standby" : "a primary", pg->process.pid);
    fallback_started(pg);
    op_until(pg, started, 0, start_end);
}

/* PostgreSQL refuses to start with a logical slot and a lower wal_level: whoever lowers it would stop the cluster for
 * good, and to drop the slot would lose its consumer's place. */
struct logical_job {
    struct job job;
    char dir[PG_PATH_LEN + 16];
    char real_dir[PG_PATH_LEN]; /* the data directory without links, as /proc tells it */
    char found[NAME_LEN]; /* a logical slot, "" none */
};

static void logical_run(struct job *job)
{
    enum { DATABASE_AT = 80 }; /* in ReplicationSlotOnDisk: 16 bytes of header, 64 of name */
    struct logical_job *logical = (struct logical_job *)(void *)job;
    DIR *dir = opendir(logical->dir);
    const struct dirent *entry;

    real_path(logical->real_dir, logical->real_dir);
    while (dir != NULL && logical->found[0] == '\0' && (entry = readdir(dir)) != NULL) {
        char path[PG_PATH_LEN + 320];
        uint32_t database = 0;
        int fd;

        if (strchr(entry->d_name, '.') != NULL)
            continue; /* no slot, or one that is being made */
        snprintf(path, sizeof(path), "%s/%s/state", logical->dir, entry->d_name);
        fd = open(path, O_RDONLY | O_CLOEXEC);
        if (fd >= 0 && pread(fd, &database, sizeof(database), DATABASE_AT) == sizeof(database) && database != 0)
            snprintf(logical->found, sizeof(logical->found), "%.*s", NAME_LEN - 1, entry->d_name);
        if (fd >= 0)
            close(fd);
    }
    if (dir != NULL)
        closedir(dir);
}

static void keep_wal_level(struct pg *pg, const struct logical_job *logical, json_t *parameters)
{
    const char *level = json_string_value(json_object_get(parameters, "wal_level"));

    if (logical->found[0] == '\0' || level == NULL || strcasecmp(level, "logical") == 0)
        return;
    log_warning(pg->cfg.log, "starting with wal_level = logical, not %s: the replication slot %s needs it; drop the slot"
                             " and restart", level, logical->found);
    (void)json_object_set_new(parameters, "wal_level", json_string("logical"));
}

/* Whoever follows a cluster that becomes a standby cluster by the archive alone needs the end of its WAL, or the two have
 * diverged (behaviour.md 14.2): backlog.c finds the segment. It is a standby from now on, so nobody writes on in it. */
static bool archives_end(const struct pg *pg)
{
    return pg->op.start_standby && pg->standby_cluster != NULL && pg->facts.control.state == PG_CONTROL_SHUTDOWN &&
           pg->archive.mode == ARCHIVE_ON &&
           pg->facts.server_version != 0; /* data that has not run here may be a copy of a primary that goes on */
}

static void archive_end(const struct pg *pg, struct files *files)
{
    const struct pg_control *control = &pg->facts.control;
    char name[WAL_NAME_LEN], path[PG_PATH_LEN];

    wal_name(control->timeline, control->checkpoint_lsn / control->wal_segment_size, control->wal_segment_size, name);
    if (snprintf(path, sizeof(path), "%s/pg_wal/archive_status/%s.ready", pg->data_dir, name) < PG_PATH_LEN)
        files_add(files, FILE_ENSURE, path, NULL, NULL, 0600, false);
}

static void files_written(struct pg *pg, int err)
{
    if (err == 0 && conf_check_written(pg, (struct files *)(void *)pg->op.done_job))
        look_for_logical(pg, 0); /* the arguments may have a value that has just been refused */
    else if (err == 0 && archives_end(pg))
        seq_backlog_drain(pg, spawn); /* the operator promotes the other cluster once this server runs */
    else
        spawn(pg, err);
}

static void write_files(struct pg *pg, int err)
{
    const struct logical_job *logical = (const struct logical_job *)(void *)pg->op.done_job;
    struct op *op = &pg->op;
    struct files *files;
    json_t *parameters;
    char path[PG_PATH_LEN];

    if (err != 0) {
        op->after_start(pg, err);
        return;
    }
    snprintf(pg->real_dir, sizeof(pg->real_dir), "%s", logical->real_dir); /* it may have been made since the last look */
    history_files_prepare(pg);
    files = files_new();
    if (files != NULL) {
        files_add(files, FILE_NO_SERVER, pg->data_dir, NULL, NULL, 0, false);
        parameters = settings_files(pg, op->start_standby, files);
        keep_wal_level(pg, logical, parameters);
        buf_clear(&op->text);
        op->arguments_nr = pgconf_arguments(parameters, &op->text);
        op->arguments_nr += fallback_arguments(pg, &op->text);
        json_decref(parameters);
        path_in(path, pg->data_dir, "standby.signal");
        files_add(files, op->start_standby ? FILE_ENSURE : FILE_REMOVE, path, NULL, NULL, 0600,
                  false);
        if (archives_end(pg))
            archive_end(pg, files);
        path_in(path, pg->data_dir, "recovery.signal");
        files_add(files, FILE_REMOVE, path, NULL, NULL, 0, false);
        path_in(path, pg->data_dir, "pg_wal");
        if (op->start_standby)
            files_add(files, FILE_TORN_WAL, path, NULL, NULL, 0, false);
        path_in(path, pg->data_dir, "promote");
        files_add(files, FILE_REMOVE, path, NULL, NULL, 0, false);
    }
    op_job(pg, files != NULL ? &files->job : NULL, files_written);
}

static void look_for_logical(struct pg *pg, int err)
{
    struct logical_job *logical;

    if (err != 0) {
        pg->op.after_start(pg, err);
        return;
    }
    logical = job_new(sizeof(*logical), logical_run);
    if (logical != NULL) {
        snprintf(logical->dir, sizeof(logical->dir), "%s/pg_replslot", pg->data_dir);
        snprintf(logical->real_dir, sizeof(logical->real_dir), "%s", pg->data_dir);
    }
    op_job(pg, logical != NULL ? &logical->job : NULL, write_files);
}

static void start_backlog_kept(struct pg *pg, int err)
{
    if (err != 0)
        look_for_logical(pg, err);
    else
        seq_copy_slots(pg, look_for_logical);
}

static void start_control(struct pg *pg, int err)
{
    if (err != 0)
        look_for_logical(pg, err);
    else if (pg->op.start_standby)
        seq_backlog(pg, BACKLOG_STANDBY, start_backlog_kept);
    else
        seq_keep_positions(pg, look_for_logical);
}

static void start_prepared(struct pg *pg, int err)
{
    if (err != 0)
        pg->op.after_start(pg, err);
    else
        seq_control(pg, start_control); /* a standby needs the primary's limits from it */
}

static void start_repaired(struct pg *pg, int err)
{
    if (err != 0)
        pg->op.after_start(pg, err);
    else
        seq_start_log(pg, start_prepared);
}

static void start_refused(struct pg *pg, int err)
{
    if (err == 0 && pg->process.pid != 0)
        errmsg_set(pg->op.result.errmsg, "PostgreSQL is running already (pid %d)", pg->process.pid);
    else if (err == 0)
        errmsg_set(pg->op.result.errmsg, "there is no whole data directory to start on");
    pg->op.after_start(pg, err != 0 ? err : ERR_EXISTS);
}

void seq_start(struct pg *pg, bool standby, op_next after)
{
    pg->op.after_start = after;
    pg->op.start_standby = standby;
    fallback_reset(pg);
    conf_check_again(pg);
    if (pg->process.pid != 0 || pg->facts.data != PG_DATA_USED)
        op_wait(pg, 0, start_refused); /* what an interrupted clone or rewind left must never run */
    else
        seq_repair(pg, start_repaired);
}

void order_start(struct pg *pg)
{
    bool standby = pg->op.order.kind == PG_ORDER_START_STANDBY;

    if (standby) {
        pg->upstream = pg->op.order.upstream;
        pg->upstream_known = true;
        pg->epoch = 0;
    } else {
        pg->epoch = pg->op.order.epoch;
    }
    seq_start(pg, standby, op_end);
}

/* ---- stop ---- */

static int stopped(struct pg *pg)
{
    return pg->process.pid == 0;
}

static void stop_end(struct pg *pg, int err)
{
    pg->op.after_stop(pg, err);
}

/* primary_stop_timeout: what writes may be waiting for must not wait for ever. */
static void stop_harder(uv_timer_t *timer)
{
    struct pg *pg = timer->data;

    if (pg->op.stop_immediate) {
        log_warning(pg->cfg.log, "PostgreSQL does not stop within primary_stop_timeout: killing it");
        process_fence(pg);
        return;
    }
    log_warning(pg->cfg.log, "PostgreSQL does not stop within primary_stop_timeout: stopping it at once");
    pg->op.stop_immediate = true;
    process_signal(pg, SIGQUIT);
}

static void stop_signal(struct pg *pg, int err)
{
    uint32_t kill_after_ms = pg->op.order.kind == PG_ORDER_STOP ? pg->op.order.kill_after_ms : 0;

    (void)err;
    if (pg->op.abort_err != 0) {
        pg->op.after_stop(pg, pg->op.abort_err);
        return;
    }
    pg->op.result.errmsg[0] = '\0';
    if (pg->process.pid != 0) {
        consumers_stop(pg);
        monitor_stop(pg); /* or the server would have to break the connection */
        pg->process.ordered = true;
        pg_run_move(pg, PG_RUN_STOPPING);
        process_signal(pg, pg->op.stop_immediate ? SIGQUIT : SIGINT);
        op_limit(pg, pg_ctl_timeout_ms(pg));
        control_watch_stop(pg);
        pg_changed(pg);
    }
    op_until(pg, stopped, 0, stop_end);
    if (kill_after_ms != 0 && pg->op.until != NULL)
        uv_timer_start(&pg->op.timer, stop_harder, kill_after_ms, kill_after_ms);
}

static void stop_archiver(struct pg *pg, int err)
{
    if (err == ERR_TIMEOUT && pg->op.abort_err == 0)
        log_warning(pg->cfg.log, "before_stop did not end within pg_ctl_timeout: stopping without it");
    if (pg->op.stop_immediate)
        stop_signal(pg, 0);
    else
        seq_archiver_stop(pg, stop_signal);
}

static void before_stop(struct pg *pg, int err)
{
    if (err == 0 && pg->op.res != NULL)
        consumers_found(pg, pg->op.res);
    if (err != 0 && pg->op.abort_err == 0)
        log_info(pg->cfg.log, "checkpoint before the stop: %s", pg->op.result.errmsg);
    sql_free(pg->op.sql);
    pg->op.sql = NULL;
    pg->op.result.errmsg[0] = '\0';
    op_limit(pg, 0);
    if (pg->op.abort_err != 0 || pg->process.pid == 0 ||
        !op_command(pg, pg_setting_text(pg, "before_stop"), NULL, NULL, pg_ctl_timeout_ms(pg), stop_archiver))
        op_wait(pg, 0, stop_archiver);
}

static void stop_checkpoint(struct pg *pg, int err)
{
    if (err != 0) {
        before_stop(pg, err);
        return;
    }
    op_limit(pg, 0); /* clients go on writing meanwhile, and it makes the stop itself short */
    op_sql_query(pg, "CHECKPOINT; " CONSUMERS_QUERY, CHECKPOINT_MS, before_stop);
}

static void stop_connect(struct pg *pg, int err)
{
    struct sql_params params = {.n = 0};

    (void)err; /* a cancellation ends the next step too */
    settings_local_params(pg, &params, "pgquorum checkpoint", NULL);
    op_sql_open(pg, &params, stop_checkpoint);
}

void seq_stop(struct pg *pg, bool immediate, bool checkpoint, op_next after)
{
    pg->op.after_stop = after;
    pg->op.stop_immediate = immediate;
    consumers_found(pg, NULL);
    if (pg->facts.run != PG_RUN_UP) {
        op_wait(pg, 0, stop_signal);
        return;
    }
    if (!checkpoint && !immediate) {
        seq_keep_wal(pg, before_stop);
        return;
    }
    if (!checkpoint) {
        before_stop(pg, 0);
        return;
    }
    seq_archiver_pause(pg, stop_connect);
}

/* "LSN of the shutdown checkpoint record; but if the record before it is an XLOG SWITCH, the LSN of
 * that record, since replicas may never receive the checkpoint" (behaviour.md 6.3). */
static void waldump_one(struct pg *pg, uint64_t lsn, op_next next)
{
    char program[PG_PATH_LEN], directory[PG_PATH_LEN], start[LSN_LEN], file[WAL_NAME_LEN]; /* named: scan_dump() */
    const char *argv[] = {program, "-p", directory, "-s", start, "-n", "1", file, NULL};
    struct child_options options = {.argv = argv, .c_locale = true, .timeout_ms = 5000};
    const struct pg_control *control = &pg->facts.control;

    pg_bin(pg, "pg_waldump", program);
    path_in(directory, pg->data_dir, "pg_wal");
    wal_name(control->timeline, lsn / control->wal_segment_size, control->wal_segment_size, file);
    lsn_text(lsn, start);
    op_child(pg, &options, next);
}

static void stop_before_checkpoint(struct pg *pg, int err)
{
    struct waldump_record record;

    if (err == 0 && waldump_parse(buf_cstr(&pg->op.output), &record) && record.wal_switch)
        pg->op.result.lsn = record.lsn;
    pg->op.result.errmsg[0] = '\0';
    op_end(pg, pg->op.abort_err);
}

static void stop_checkpoint_record(struct pg *pg, int err)
{
    struct waldump_record record;

    if (err == 0 && waldump_parse(buf_cstr(&pg->op.output), &record)) {
        waldump_one(pg, record.prev, stop_before_checkpoint);
        return;
    }
    pg->op.result.errmsg[0] = '\0';
    op_end(pg, pg->op.abort_err);
}

static void stop_control(struct pg *pg, int err)
{
    const struct pg_control *control = &pg->facts.control;

    if (err != 0) {
        control_refresh(pg);
        op_end(pg, err);
        return;
    }
    pg->op.result.timeline = control->timeline;
    if (control->state == PG_CONTROL_SHUTDOWN) {
        pg->op.result.lsn = control->checkpoint_lsn;
        if (pg->archive.mode != ARCHIVE_OFF) {
            waldump_one(pg, control->checkpoint_lsn, stop_checkpoint_record);
            return;
        }
    } else if (control->state == PG_CONTROL_SHUTDOWN_IN_RECOVERY) {
        pg->op.result.lsn = control->min_recovery_lsn;
        pg->op.result.timeline = control->min_recovery_timeline;
    }
    op_end(pg, 0);
}

static void stop_done(struct pg *pg, int err)
{
    if (err != 0)
        stop_control(pg, err);
    else
        seq_control(pg, stop_control);
}

void order_stop(struct pg *pg)
{
    seq_stop(pg, pg->op.order.immediate, pg->op.order.checkpoint, stop_done);
}

/* ---- restart ---- */

static void restart_start(struct pg *pg, int err)
{
    if (err != 0) {
        op_end(pg, err);
        return;
    }
    op_limit(pg, pg_ctl_timeout_ms(pg));
    seq_start(pg, pg->op.start_standby, op_end);
}

void order_restart(struct pg *pg)
{
    pg->op.start_standby =
        pg->facts.run == PG_RUN_UP ? pg->facts.recovery : pg->facts.standby_signal;
    seq_stop(pg, false, pg->facts.run == PG_RUN_UP && !pg->facts.recovery, restart_start);
}

/* ---- promote ---- */

/* PostgreSQL replays what it has received before it opens, however much that is: only one that gets no further is given up. */
static int promoted(struct pg *pg)
{
    if (pg->facts.replayed_lsn > pg->op.replayed_lsn) {
        pg->op.replayed_lsn = pg->facts.replayed_lsn;
        pg->facts.progress_ms = pg_now_ms(pg);
        op_limit(pg, pg_ctl_timeout_ms(pg));
    }
    if (pg->process.pid == 0) {
        errmsg_set(pg->op.result.errmsg, "PostgreSQL ended during its promotion");
        return -ERR_CHILD;
    }
    if (pg->facts.run == PG_RUN_STARTING) { /* a backend crashed, and the server has forgotten the request */
        errmsg_set(pg->op.result.errmsg, "PostgreSQL restarted itself during its promotion");
        return -ERR_CHILD;
    }
    return pg->facts.run == PG_RUN_UP && !pg->facts.recovery;
}

/* S8: the number must be the one that was reserved, or one that PostgreSQL found free above it. */
static void promoted_number(struct pg *pg)
{
    if (pg->facts.timeline >= pg->op.order.timeline)
        return;
    log_critical(pg->cfg.log,
                 "PostgreSQL took timeline %u although %u was reserved: another server may have created a "
                 "timeline of that number. Switch over to another member now, then run `pgquorum reinit` on "
                 "every member that was down during this promotion, before it follows; do not mix their "
                 "WAL archives",
                 pg->facts.timeline, pg->op.order.timeline);
}

static void promote_done(struct pg *pg, int err)
{
    if (err == 0) {
        pg->op.result.timeline = pg->facts.timeline;
        pg->op.result.lsn = pg->facts.flush_lsn;
        pg->facts.standby_signal = false;
        log_info(pg->cfg.log, "promoted: timeline %u, %u ms after the order", pg->facts.timeline,
                 (unsigned)(pg_now_ms(pg) - pg->op.began_ms));
        promoted_number(pg);
        startup_end_cleanup(pg);
    }
    op_end(pg, err);
}

/* What pg_ctl promote does: the file, then the signal. */
static void promote_signal(struct pg *pg, int err)
{
    if (err != 0 || pg->process.pid == 0) {
        op_end(pg, err != 0 ? err : ERR_STOPPED);
        return;
    }
    assert(pg->facts.epoch_loaded == pg->op.order.epoch);
    pg->op.result.may_open = true;
    pg->facts.progress_ms = pg_now_ms(pg);
    pg->op.replayed_lsn = pg->facts.replayed_lsn;
    process_signal(pg, SIGUSR1);
    op_until(pg, promoted, PROMOTE_POLL_MS, promote_done);
}

static void promote_file(struct pg *pg, int err)
{
    struct files *files;
    char path[PG_PATH_LEN];

    if (err != 0) {
        op_end(pg, err);
        return;
    }
    files = files_new();
    if (files != NULL) {
        path_in(path, pg->data_dir, "pg_wal");
        files_add(files, FILE_TORN_WAL, path, NULL, NULL, 0, false);
        path_in(path, pg->data_dir, "promote");
        files_add(files, FILE_TOUCH, path, NULL, NULL, 0600, false);
    }
    op_job(pg, files != NULL ? &files->job : NULL, promote_signal);
}

/* Numbers below the reserved one are made to look taken, and it must be free. (S8, timelines.c) */
static void promote_reserve(struct pg *pg, int err)
{
    uint32_t own = pg->facts.timeline, reserved = pg->op.order.timeline;

    op_limit(pg, pg_ctl_timeout_ms(pg));
    if (err == 0 && reserved != 0 && own == 0)
        op_fail(pg, ERR_UNKNOWN, "the timeline of the server is not known: not promoted");
    else if (err != 0 || reserved <= own)
        promote_file(pg, err);
    else {
        pg->op.result.number_used = true;
        op_job(pg, timelines_reserve(pg, own + 1, reserved), promote_file);
    }
}

static void pre_promote(struct pg *pg, int err)
{
    if (err != 0) {
        op_end(pg, err);
        return;
    }
    op_limit(pg, 0); /* it may wait for somebody's word */
    if (!op_command(pg, pg_setting_text(pg, "pre_promote"), NULL, NULL, PRE_PROMOTE_MS, promote_reserve))
        promote_reserve(pg, 0);
}

static void epoch_written(struct pg *pg, int err)
{
    if (err != 0) {
        op_end(pg, err);
        return;
    }
    (void)conf_check_written(pg, (struct files *)(void *)pg->op.done_job);
    seq_promote_reload(pg, pre_promote);
}

static void promote_begin(struct pg *pg, int err)
{
    struct files *files;

    if (pg->op.abort_err != 0) {
        op_end(pg, err);
        return;
    }
    if (err != 0) /* then they go right after the promotion */
        log_warning(pg->cfg.log, "replication slots that are not ready are not dropped: %s", pg->op.result.errmsg);
    pg->op.result.errmsg[0] = '\0';
    sql_free(pg->op.sql);
    pg->op.sql = NULL;
    pg->epoch = pg->op.order.epoch;
    files = files_new();
    pg->settings.promoting = true;
    if (files != NULL)
        json_decref(settings_files(pg, true, files));
    pg->settings.promoting = false;
    op_job(pg, files != NULL ? &files->job : NULL, epoch_written);
}

static void promote_drop_slots(struct pg *pg, int err)
{
    if (err != 0) {
        promote_begin(pg, err);
        return;
    }
    log_warning(pg->cfg.log, "dropping copies of replication slots that are not ready");
    op_sql_query(pg, buf_cstr(&pg->op.text), SLOTS_MS, promote_begin);
}

/* Copies of logical slots that are not ready go before any client could read from them. */
void order_promote(struct pg *pg)
{
    struct sql_params params = {.n = 0};

    if (pg->facts.run != PG_RUN_UP || !pg->facts.recovery) {
        op_fail(pg, ERR_STOPPED, "PostgreSQL does not run as a standby");
        return;
    }
    buf_clear(&pg->op.text);
    if (!slots_unready(pg, &pg->op.text)) {
        promote_begin(pg, 0);
        return;
    }
    settings_local_params(pg, &params, "pgquorum promotion", NULL);
    op_sql_open_within(pg, &params, SLOTS_MS, promote_drop_slots);
}
