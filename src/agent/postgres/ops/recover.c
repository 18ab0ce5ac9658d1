/* Crash recovery in single-user mode. No client can connect, and it ends with a clean shutdown. */

#include "recover.h"

#include "agent/postgres/conf/settings.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/io/files.h"
#include "agent/postgres/ops/keep_wal.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/ops/repair.h"
#include "agent/postgres/ops/tablespace_check.h"
#include "agent/postgres/pg.h"
#include "os/session.h"
#include "pgquorum/base/log.h"

/* Recovery is needed after a crash, and also if the newest timeline has no checkpoint, since pg_rewind up to version 15
 * takes the last checkpoint's timeline for the newest. That checkpoint is missing if a primary crashed right after its
 * promotion and has run only as a standby since. */
static bool needs_recovery(const struct pg_control *control)
{
    return (control->state != PG_CONTROL_SHUTDOWN && control->state != PG_CONTROL_SHUTDOWN_IN_RECOVERY) ||
           control->min_recovery_timeline > control->timeline;
}

/* pg_control decides, not the exit status: the session that follows recovery fails without template1, for example. */
static void recover_checked(struct pg *pg, int err)
{
    if (err == 0 && needs_recovery(&pg->facts.control))
        err = ERR_CHILD;
    if (err == 0)
        pg->op.result.errmsg[0] = '\0';
    op_return(pg, err);
}

static void recovered(struct pg *pg, int err)
{
    if (pg->op.abort_err != 0)
        op_return(pg, err);
    else
        seq_control(pg, recover_checked);
}

/* Recovery ends with a checkpoint. It must remove no WAL: a standby may lack it, and pg_rewind reads back to the last
 * checkpoint before the fork. */
static void recover_run(struct pg *pg, int err)
{
    char program[PG_PATH_LEN], conf[PG_PATH_LEN + 32];
    const char *options[] = {"-D", pg->data_dir,         settings_config_option(pg, conf),
                             "-c", keep_wal_setting(pg), "--log_destination=stderr",
                             NULL};
    struct single_user run;

    if (op_return_if_error(pg, err))
        return;
    log_info(pg->cfg.log, "doing crash recovery in a single user mode");
    single_user_build(pg_bin(pg, "postgres", program), options, pg->major, NULL, &run);
    op_child(pg, &(struct child_options){.argv = run.argv}, recovered);
}

static void recover_prepare(struct pg *pg, int err)
{
    struct files *files;

    if (err != 0 || !needs_recovery(&pg->facts.control)) {
        op_return(pg, err);
        return;
    }
    files = files_new();
    files_add(files, FILE_NO_SERVER, pg->data_dir, NULL, NULL, 0, false);
    repair_add_label(files, pg);
    json_decref(settings_files(pg, false, files));
    /* "standby mode is not supported by single-user servers" */
    files_add_in(files, pg, FILE_REMOVE, "standby.signal");
    files_add_in(files, pg, FILE_REMOVE, "recovery.signal");
    op_files(pg, files, recover_run);
}

void seq_recover(struct pg *pg, op_next after)
{
    static const op_step steps[] = {seq_tablespace_check, seq_control, NULL};

    op_enter(pg, NULL, after);
    op_steps(pg, steps, recover_prepare);
}
