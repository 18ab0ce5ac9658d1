/* Follows synchronous_standby_names from the moment it is written until all of the server uses it. */

#include "sync_names.h"

#include "agent/postgres/background.h"
#include "agent/postgres/conf/settings.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/status/monitor.h"
#include "agent/postgres/status/startup.h"
#include "os/procfs.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/base/log.h"

#include <stdio.h>
#include <string.h>

/* These waits are counted in status queries, which are 20 ms apart, and less during an operation. */
enum {
    SYNC_AGAIN = 50,   /* after this many, the value is taken to be overridden, and is set again */
    SYNC_CLEANUP = 10, /* after this many, archive_cleanup_command may be holding up the checkpointer */
};

/* Only the time in which the server could have loaded the value counts. An operation, such as a promotion, writes the
 * files itself, and the wait for the checkpointer may be one for an earlier value. */
static void repeat_if_overridden(struct pg *pg, bool other)
{
    struct monitor *monitor = &pg->monitor;

    if (!other)
        monitor->sync_ignored_looks = 0;
    if (!other || !settings_are_written(pg))
        return;
    monitor->sync_ignored_looks++;
    if (monitor->sync_ignored_looks % SYNC_AGAIN != 0)
        return;
    log_warning(pg->cfg.log,
                "synchronous_standby_names is still '%.200s', not '%.200s' as synchronous mode needs it: setting "
                "it again, also if ALTER SYSTEM has changed it",
                pg->facts.sync_names_shown, pg->sync_names);
    pg->settings.reload_forced = true;
    settings_apply(pg);
}

/* A restarted agent finds a value that may have been in use for days, and a batch job can keep the checkpointer busy
 * for minutes. Without a proof the agent would give up every successor meanwhile (L28). A waiting commit is one: only
 * the checkpointer turns that wait on, and it ends every wait when it turns it off. The record is no proof, since the
 * value may have been emptied and set again while no agent ran. */
static bool found_value_is_in_use(const struct pg *pg)
{
    return pg->monitor.sync_found && monitor_bool(pg, COL_COMMIT_WAITS);
}

struct signal_task {
    struct job job;
    int postmaster;
    uint64_t changed_ms; /* tells which value it is about */
    bool handled;
};

static void signal_run(struct job *job)
{
    struct signal_task *task = (struct signal_task *)(void *)job;

    task->handled = procfs_checkpointer_reloaded(task->postmaster);
}

static void signal_done(struct pg *pg, struct job *job)
{
    const struct signal_task *task = (const struct signal_task *)(void *)job;
    struct monitor *monitor = &pg->monitor;

    monitor->sync_inspecting = false;
    if (!task->handled || task->changed_ms != monitor->sync_changed_ms || !pg->facts.sync_names_loading)
        return;
    monitor->sync_signaled_ms = pg_now_ms(pg);
    monitor->sync_looks = 1; /* the queries follow each other quickly again */
    monitor_refresh(pg);
}

static void inspect_checkpointer(struct pg *pg)
{
    struct monitor *monitor = &pg->monitor;
    struct signal_task task = {
        .job.run = signal_run, .postmaster = pg->process.pid, .changed_ms = monitor->sync_changed_ms};

    if (!monitor->sync_inspecting && monitor->sync_signaled_ms == 0)
        monitor->sync_inspecting = job_submit(pg, JOB_COPY(task), signal_done) == 0;
}

/* Neither sign is a proof alone. A checkpointer that gets no processor time still shows the wait event in which it fell
 * asleep, and one that has handled the signal during a requested checkpoint reloads only afterwards. */
static bool checkpointer_has_reloaded(const struct pg *pg)
{
    const struct monitor *monitor = &pg->monitor;
    bool signaled = monitor->sync_signaled_ms != 0 && monitor->asked_ms > monitor->sync_signaled_ms;

    return signaled && monitor_bool(pg, COL_CHECKPOINTER);
}

/* Commits begin to wait only once the checkpointer has reloaded the configuration (S5). The walsenders, which release
 * waiting commits, reload at the top of their loop, so the new value applies to all WAL that they send after the
 * change. */
void sync_names_read(struct pg *pg)
{
    struct monitor *monitor = &pg->monitor;
    const char *text = monitor_text(pg, COL_SYNC_NAMES);
    char *shown = pg->facts.sync_names_shown;
    bool same = strcmp(shown, text) == 0, other;
    bool blocked = strcmp(text, SYNC_BLOCK) == 0;
    bool idle = monitor_bool(pg, COL_CHECKPOINTER);

    if (!same) {
        monitor->sync_changed_ms = pg_now_ms(pg);
        monitor->sync_signaled_ms = 0;
        monitor->sync_found = !pg->sync_known;
    }
    if (!same && text[0] != '\0' && !blocked && shown[0] != '\0')
        sync_wake(pg);
    snprintf(shown, SYNC_NAMES_LEN, "%s", text);
    other = pg->sync_known && pg->sync_names != NULL && strcmp(pg->sync_names, shown) != 0;
    if (pg->facts.sync_names[0] != '\0' || shown[0] == '\0' ||
        (same && (checkpointer_has_reloaded(pg) || found_value_is_in_use(pg))) ||
        pg->background.checkpoint.succeeded_ms > monitor->sync_changed_ms)
        memcpy(pg->facts.sync_names, shown, sizeof(pg->facts.sync_names));
    pg->facts.commits_blocked = blocked && !pg->facts.recovery;
    pg->facts.sync_names_set = shown[0] != '\0' && !blocked;
    pg->facts.sync_names_loading = strcmp(pg->facts.sync_names, shown) != 0;
    pg->facts.sync_names_just_found =
        pg->facts.sync_names_loading && monitor->sync_found && (!same || (idle && monitor->sync_looks < SYNC_AGAIN));
    if (pg->facts.sync_names_loading && idle)
        inspect_checkpointer(pg);
    if (pg->facts.sync_names_loading || other)
        monitor->sync_looks++;
    else
        monitor->sync_looks = 0;
    if (!other && !blocked && pg->sync_known && pg->sync_names != NULL &&
        monitor->sync_looks % SYNC_CLEANUP == SYNC_CLEANUP - 1)
        startup_end_command(pg, "checkpointer");
    /* Before 14 the checkpointer shows no wait event during a spread checkpoint, and none at all with track_activities
     * off. A checkpoint that is requested after the change proves the reload too. */
    if (!other && pg->major < 14 && !pg->facts.recovery && monitor->sync_looks % SYNC_AGAIN == SYNC_AGAIN - 1)
        checkpoint_want(pg);
    repeat_if_overridden(pg, other);
}

void sync_names_reset(struct pg *pg)
{
    pg->facts.sync_names[0] = '\0';
    pg->facts.sync_names_loading = false;
    pg->facts.sync_names_just_found = false;
    pg->facts.commits_blocked = false;
    pg->facts.sync_names_shown[0] = '\0';
    pg->monitor.sync_signaled_ms = 0;
    pg->monitor.sync_looks = 0;
    pg->monitor.sync_ignored_looks = 0;
}
