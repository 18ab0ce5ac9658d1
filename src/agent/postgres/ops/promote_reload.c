/* Before a promotion the server must use the new pgquorum.epoch and synchronous_standby_names: otherwise its first
 * commits would not wait for the standbys that the replicated state relies on.
 *
 * The status query shows both. Without SQL the proof has two parts: `postgres -C` reads these values from the
 * configuration files, and the postmaster and the checkpointer have handled a SIGHUP sent after those were written. */

#include "promote_reload.h"

#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/process.h"
#include "agent/postgres/status/monitor.h"
#include "os/job.h"
#include "os/procfs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/log.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

enum {
    SUSPECT_MS = 2000, /* then the files may override a value, or the host is slow */
    QUERY_POLL_MS = 1,
    PROCESS_POLL_MS = 10
};

struct promote_reload {
    bool files_checked;
};
OP_STATE(struct promote_reload, NULL);

struct reloaded_task {
    struct job job;
    int postmaster;
    bool synchronous, reloaded;
};

static void check_processes(struct pg *pg, int err);
static void files_checked(struct pg *pg, int err);

static const char *wanted_sync_names(const struct pg *pg)
{
    return pg->sync_known ? pg->sync_names : NULL;
}

static void reloaded_run(struct job *job)
{
    struct reloaded_task *check = (struct reloaded_task *)(void *)job;

    if (check->synchronous)
        check->reloaded = procfs_checkpointer_reloaded(check->postmaster);
    else
        check->reloaded = procfs_reloaded(check->postmaster);
}

static void processes_checked(struct pg *pg, int err)
{
    if (err == 0 && !((const struct reloaded_task *)(void *)pg->op.done_job)->reloaded) {
        op_wait(pg, PROCESS_POLL_MS, check_processes);
        return;
    }
    if (err == 0)
        monitor_set_epoch(pg, pg->op.order.epoch);
    op_return(pg, err);
}

static void check_processes(struct pg *pg, int err)
{
    struct reloaded_task *check;

    if (err != 0 || pg->process.pid == 0) {
        op_return(pg, err != 0 ? err : ERR_STOPPED);
        return;
    }
    check = job_new(sizeof(*check), reloaded_run);
    if (check != NULL) {
        check->postmaster = pg->process.pid;
        check->synchronous = wanted_sync_names(pg) != NULL && wanted_sync_names(pg)[0] != '\0';
    }
    op_job(pg, check != NULL ? &check->job : NULL, processes_checked);
}

static int expect_output(struct pg *pg, const char *name, const char *value)
{
    const char *output = buf_cstr(&pg->op.output);

    if (strncmp(output, value, strlen(value)) == 0 && strcmp(output + strlen(value), "\n") == 0)
        return 0;
    errmsg_set(pg->op.result.errmsg, "not promoted: another configuration file overrides %s", name);
    return ERR_INVALID;
}

static void sync_names_read(struct pg *pg, int err)
{
    if (err == 0 && wanted_sync_names(pg) != NULL)
        err = expect_output(pg, "synchronous_standby_names", wanted_sync_names(pg));
    files_checked(pg, err);
}

static void epoch_read(struct pg *pg, int err)
{
    char epoch[24];

    snprintf(epoch, sizeof(epoch), "%" PRIu64, pg->op.order.epoch);
    if (err == 0)
        err = expect_output(pg, "pgquorum.epoch", epoch);
    if (err == 0 && wanted_sync_names(pg) != NULL)
        seq_parameter(pg, "synchronous_standby_names", sync_names_read);
    else
        files_checked(pg, err);
}

static bool query_shows_values(const struct pg *pg)
{
    const char *names = wanted_sync_names(pg);

    return !pg->facts.query_failing && pg->facts.epoch_loaded == pg->op.order.epoch &&
           (names == NULL || strcmp(names, pg->facts.sync_names) == 0);
}

/* Whether the server answers no queries, although its files and processes show that it still runs. */
static bool runs_without_sql(const struct pg *pg)
{
    return pg->facts.query_failing && pg->facts.files_ms >= pg->op.began_ms;
}

/* Whether the wait for the status query is over. After SUSPECT_MS the wait is interrupted once, to check the
 * configuration files. If those are right, it may last until the operation times out or is canceled. */
static int query_decided(struct pg *pg)
{
    if (pg->process.pid == 0)
        return -ERR_STOPPED;
    return query_shows_values(pg) || runs_without_sql(pg) ||
           (!self(pg)->files_checked && pg_now_ms(pg) - pg->op.began_ms > SUSPECT_MS);
}

static void queried(struct pg *pg, int err)
{
    if (err == ERR_TIMEOUT) {
        errmsg_set(pg->op.result.errmsg, "the server has not loaded %s: not promoted",
                   pg->facts.epoch_loaded == pg->op.order.epoch ? "synchronous_standby_names" : "pgquorum.epoch");
    }
    if (err != 0 || query_shows_values(pg))
        op_return(pg, err);
    else if (self(pg)->files_checked && runs_without_sql(pg))
        check_processes(pg, 0);
    else
        seq_parameter(pg, "pgquorum.epoch", epoch_read);
}

static void files_checked(struct pg *pg, int err)
{
    self(pg)->files_checked = true;
    if (op_return_if_error(pg, err))
        return;
    if (!query_shows_values(pg) && !runs_without_sql(pg))
        log_warning(pg->cfg.log, "the promotion waits until PostgreSQL has reloaded its configuration");
    op_until(pg, query_decided, QUERY_POLL_MS, queried);
}

void seq_promote_reload(struct pg *pg, op_next after)
{
    op_enter(pg, &sequence, after);
    process_signal(pg, SIGHUP);
    op_until(pg, query_decided, QUERY_POLL_MS, queried);
}
