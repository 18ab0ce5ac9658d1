/* START_PRIMARY and START_STANDBY, and the start sequence that RESTART shares. */

#include "start.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/ops/own_log.h"
#include "agent/postgres/ops/provenance_sync.h"
#include "agent/postgres/ops/repair.h"
#include "agent/postgres/ops/tablespace_check.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/slots/slots_copy.h"
#include "agent/postgres/status/start_log.h"
#include "pgdata/wal/segment.h"
#include "agent/postgres/wal/timelines.h"
#include "os/data_sync.h"

#include <dirent.h>
#include <stdio.h>
#include <string.h>

struct start {
    bool standby;
    struct buf arguments; /* of the postmaster, each with its NUL */
    unsigned arguments_nr;
};

static void start_close(void *state)
{
    buf_close(&((struct start *)state)->arguments);
}

OP_STATE(struct start, start_close);

static void launch(struct pg *pg, int err);

static void keep_backlog(struct pg *pg, op_next next)
{
    seq_backlog(pg, BACKLOG_STANDBY, next);
}

/* A primary whose disk is full of unarchived WAL cannot start, so the agent archives that WAL between the attempts. */
static void find_backlog(struct pg *pg, op_next next)
{
    if (pg->op.order.again)
        seq_backlog(pg, BACKLOG_PRIMARY, next);
    else
        next(pg, 0);
}

/* PostgreSQL refuses to start with a logical slot and a lower wal_level: whoever lowers it would stop the cluster for
 * good, and to drop the slot would lose its consumer's place. */
struct logical_job {
    struct job job;
    char dir[PG_PATH_LEN + 16];
    char real_dir[PG_PATH_LEN]; /* the data directory without links, as /proc tells it */
    char found[NAME_LEN]; /* a logical slot, "" none */
    bool allows_syncfs;
    uint64_t started_ns; /* start_time_read() */
};

static void logical_run(struct job *job)
{
    enum { DATABASE_AT = 80 }; /* in ReplicationSlotOnDisk: 16 bytes of header, 64 of name */
    struct logical_job *logical = (struct logical_job *)(void *)job;
    dir_auto *dir = opendir(logical->dir);

    real_path(logical->real_dir, logical->real_dir);
    logical->started_ns = start_time_read(logical->real_dir);
    logical->allows_syncfs = data_allows_syncfs(logical->real_dir);
    for (const char *name; logical->found[0] == '\0' && (name = directory_next(dir)) != NULL;) {
        char path[PG_PATH_LEN + 320];
        uint32_t database = 0;

        if (strchr(name, '.') != NULL)
            continue; /* no slot, or one that is being made */
        snprintf(path, sizeof(path), "%s/%s/state", logical->dir, name);
        if (file_read_at(path, DATABASE_AT, &database, sizeof(database)) && database != 0)
            snprintf(logical->found, sizeof(logical->found), "%.*s", NAME_LEN - 1, name);
    }
}

static void look_for_logical(struct pg *pg, op_next next)
{
    struct logical_job logical = {.job.run = logical_run};

    snprintf(logical.dir, sizeof(logical.dir), "%s/pg_replslot", pg->data_dir);
    snprintf(logical.real_dir, sizeof(logical.real_dir), "%s", pg->data_dir);
    op_job(pg, JOB_COPY(logical), next);
}

static void keep_wal_level(struct pg *pg, const struct logical_job *logical, json_t *parameters)
{
    const char *level = json_string_value(json_object_get(parameters, "wal_level"));

    if (logical->found[0] == '\0' || level == NULL || pg_allows_logical_slots(pg, level))
        return;
    log_warning(pg->cfg.log, "starting with wal_level = logical, not %s: the replication slot %s needs it; drop the slot"
                             " and restart", level, logical->found);
    (void)json_object_set_new(parameters, "wal_level", json_string("logical"));
}

/* Whoever follows a cluster that becomes a standby cluster by the archive alone needs the end of its WAL, or the two have
 * diverged; so does a successor that does not stream. backlog.c finds the segment. It is a standby from now on, so
 * nobody writes on in it. */
static bool archives_end(const struct pg *pg)
{
    bool wanted = pg->op.order.archive_end || (pg->standby_cluster != NULL && pg->archive.mode == ARCHIVE_ON);

    return self(pg)->standby && wanted && pg->facts.control.state == PG_CONTROL_SHUTDOWN &&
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

static void write_files(struct pg *pg, op_next next)
{
    const struct logical_job *logical = (const struct logical_job *)(void *)pg->op.done_job;
    struct start *start = self(pg);
    struct files *files = files_new();
    char slot[PG_PATH_LEN], dropped[PG_PATH_LEN];
    json_t *parameters;

    snprintf(pg->real_dir, sizeof(pg->real_dir), "%s", logical->real_dir); /* it may have been made since the last look */
    pg->settings.no_syncfs = !logical->allows_syncfs;
    starts_found(pg, logical->started_ns); /* this start is about to overwrite it */
    history_files_prepare(pg);
    if (files != NULL) {
        files_add(files, FILE_NO_SERVER, pg->data_dir, NULL, NULL, 0, false);
        repair_add_label(files, pg);
        parameters = settings_files(pg, start->standby, files);
        keep_wal_level(pg, logical, parameters);
        buf_clear(&start->arguments);
        start->arguments_nr = pgconf_arguments(parameters, &start->arguments);
        start->arguments_nr += fallback_arguments(pg, &start->arguments);
        json_decref(parameters);
        files_add_in(files, pg, start->standby ? FILE_ENSURE : FILE_REMOVE, "standby.signal");
        if (archives_end(pg))
            archive_end(pg, files);
        files_add_in(files, pg, FILE_REMOVE, "recovery.signal");
        if (start->standby) {
            /* Its xmin would hold back the primary's VACUUM for good. PostgreSQL removes the renamed directory. */
            if (pg->major >= PG_RESERVES_SLOT)
                files_add(files, FILE_RENAME, path_join(slot, logical->dir, PG_CONFLICT_SLOT),
                          path_join(dropped, logical->dir, PG_CONFLICT_SLOT ".tmp"), NULL, 0, false);
            timelines_drop_torn(files, pg);
            catch_up_prepare(pg);
        }
        files_add_in(files, pg, FILE_REMOVE, "promote");
    }
    op_files(pg, files, next);
}

static void files_written(struct pg *pg, op_next next)
{
    if (conf_check_written(pg, (struct files *)(void *)pg->op.done_job))
        launch(pg, 0); /* the arguments may have a value that has just been refused */
    else if (archives_end(pg) && !pg->op.order.archive_end)
        seq_backlog_drain(pg, next); /* the operator promotes the other cluster once this server runs */
    else
        next(pg, 0);
}

static void add_commit_module(struct pg *pg, op_next next)
{
    seq_commit_module(pg, &self(pg)->arguments, &self(pg)->arguments_nr, next);
}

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
        return -ERR_NOTOPEN;
    }
    return pg->facts.run == PG_RUN_UP && pg_position_ms(&pg->facts) != 0;
}

static void start_retry(struct pg *pg, int err)
{
    if (op_return_if_error(pg, err))
        return;
    pg->op.result.errmsg[0] = '\0';
    seq_start_log(pg, launch);
}

static void start_end(struct pg *pg, int err)
{
    if (fallback_retry(pg, err, start_retry))
        return;
    if (err == ERR_TIMEOUT && pg->monitor.errmsg[0] != '\0')
        errmsg_set(pg->op.result.errmsg, "PostgreSQL did not accept connections in time: %s",
                   pg->monitor.errmsg);
    op_return(pg, err);
}

static void spawn(struct pg *pg, op_next next)
{
    struct start *start = self(pg);
    char program[PG_PATH_LEN], config_file[PG_PATH_LEN + 32];
    const char *argv[PG_ARGV_MAX] = {pg_bin(pg, "postgres", program), "-D", pg->data_dir,
                                     settings_config_option(pg, config_file)};
    int err;

    data_set_signals(pg, start->standby, false);
    argv_append(argv, 4, &start->arguments, start->arguments_nr);
    pg->start_again = pg->op.order.again;
    err = process_start(pg, argv, pg->op.result.errmsg);
    if (err != 0) {
        next(pg, err);
        return;
    }
    log_write(pg->cfg.log, pg->start_again ? LOG_LEVEL_DEBUG : LOG_LEVEL_INFO, "started PostgreSQL as %s (pid %d)",
              start->standby ? "a standby" : "a primary", pg->process.pid);
    fallback_started(pg);
    data_started(pg);
    starts_own(pg);
    op_until(pg, started, 0, start_end);
}

static void launch(struct pg *pg, int err)
{
    static const op_step steps[] = {look_for_logical, write_files, files_written, add_commit_module,
                                    seq_note_control, unopened_take_note, spawn, NULL};

    if (!op_return_if_error(pg, err))
        op_steps(pg, steps, op_return);
}

static void start_refused(struct pg *pg, int err)
{
    if (err == 0 && pg->process.pid != 0)
        errmsg_set(pg->op.result.errmsg, "PostgreSQL is running already (pid %d)", pg->process.pid);
    else if (err == 0)
        errmsg_set(pg->op.result.errmsg, "there is no complete data directory to start on");
    op_return(pg, err != 0 ? err : ERR_EXISTS);
}

void seq_start(struct pg *pg, bool standby, op_next after)
{
    static const op_step for_primary[] = {
        seq_tablespace_check, seq_own_log_back, seq_repair, seq_start_log, seq_control, find_backlog,
        seq_keep_positions, seq_provenance_synced, NULL};
    static const op_step for_standby[] = {
        seq_tablespace_check, seq_own_log_back, seq_repair, seq_start_log, seq_control, /* for the primary's limits */
        keep_backlog, seq_included_restore_command, seq_fetch_history, seq_copy_slots, NULL};
    struct start *start = op_enter(pg, &sequence, after);

    start->standby = standby;
    buf_init(&start->arguments, PG_OUTPUT_MAX);
    pg_new_address(pg); /* not that of a server which ended while it was being adopted */
    if (pg->op.order.kind != PG_ORDER_RESTART && pg->process.pid == 0)
        shut_out_set(pg, pg->op.order.shut_out);
    fallback_reset(pg);
    conf_check_again(pg);
    if (pg->process.pid != 0 || pg->facts.data != PG_DATA_USED)
        op_wait(pg, 0, start_refused); /* what an interrupted clone or rewind left must never run */
    else
        op_steps(pg, standby ? for_standby : for_primary, launch);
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
