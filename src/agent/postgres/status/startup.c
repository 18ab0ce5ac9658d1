/* Watches PostgreSQL's startup process through /proc while a server starts, is promoted or does not stream.
 *
 * It provides pg_facts.progress_ms, and ends the two waits in which that process ignores both a reload and a promotion
 * request: a recovery conflict with a reader, and a restore_command that does not return. It also shortens the
 * wait for the WAL summarizer, and ends an archive_cleanup_command that holds up the checkpointer. */

#include "startup.h"

#include "agent/postgres/conf/settings.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/process.h"
#include "agent/postgres/status/advance.h"
#include "os/fs.h"
#include "os/sqlrun.h"
#include "pgquorum/base/log.h"

#include <inttypes.h>
#include <signal.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    OPERATION_POLL_MS = 100,
    POLL_MS = 500,
    BLOCK_BYTES = 8 << 10,
    BUSY_TICKS = 3,
    BUSY_MS_PER_TICK = 40, /* a quarter of one CPU */
    IDLE_MS = 1000,
    START_RESTORES = 8, /* more than a start needs for history files and its checkpoint */
    CONFLICT_MS = 2000, /* asleep so long in a promotion: a conflict, even if the title does not show it */
    SUSPEND_LIMITS = 4,
    DOUBLINGS_MAX = 10,
};

struct sample_task {
    struct job job;
    char data_dir[PG_PATH_LEN];
    int postmaster;
    struct procfs_sample process;
    bool wake_summarizer, runs_command;
    struct restore_call restore;
};

struct terminate_task {
    struct job job;
    int postmaster, spared_pid;
    unsigned terminated;
};

static bool promoting(const struct pg *pg)
{
    return pg->facts.order == PG_ORDER_PROMOTE && pg->op.result.may_open && !pg->op.ended;
}

/* A restarted standby replays all WAL since its last restartpoint before it opens, which can take minutes. */
static bool restarts_standby(const struct pg *pg)
{
    return pg->facts.order == PG_ORDER_RESTART && pg->facts.run == PG_RUN_STARTING && pg->facts.standby_signal &&
           !pg->op.ended;
}

/* ---- readers ---- */

static void terminate_run(struct job *job)
{
    struct terminate_task *terminate = (struct terminate_task *)(void *)job;

    terminate->terminated = procfs_terminate_sessions(terminate->postmaster, terminate->spared_pid);
}

static void terminate_done(struct pg *pg, struct job *job)
{
    const struct terminate_task *terminate = (const struct terminate_task *)(void *)job;

    pg->startup.busy = false;
    if (terminate->terminated > 0) {
        log_warning(pg->cfg.log, "WAL replay is blocked during a leader change: terminated %u read-only session(s)",
                    terminate->terminated);
    }
}

/* The new primary may need this standby to acknowledge its commits. */
static bool commits_may_wait(const struct pg *pg)
{
    return pg->sync_mode && !pg->config->tags.nosync && pg->facts.replayed_lsn < pg->startup.backlog_lsn;
}

static void end_conflict(struct pg *pg, const struct sample_task *sample)
{
    const char *last_word = strrchr(sample->process.title, ' ');
    bool shown = last_word != NULL && strcmp(last_word, " waiting") == 0;
    bool replayed_all = pg->facts.replayed_lsn == pg->facts.received_lsn && !pg->facts.archive_recovery;
    bool asleep = !replayed_all && pg_now_ms(pg) >= pg->facts.progress_ms + CONFLICT_MS;
    struct terminate_task terminate = {.job.run = terminate_run, .postmaster = pg->process.pid};

    if (!pg->facts.recovery || sample->process.state != 'S' || sample->runs_command ||
        !(promoting(pg) ? shown || asleep : shown && commits_may_wait(pg)))
        return;
    terminate.spared_pid = pg->monitor.sql != NULL ? sql_backend_pid(pg->monitor.sql) : 0;
    pg->startup.busy = job_submit(pg, JOB_COPY(terminate), terminate_done) == 0;
}

/* ---- restore_command ---- */

static uint64_t doubled_limit_ms(const struct pg *pg)
{
    unsigned hangs = pg->startup.restore_hangs;

    return pg->stall_timeout_ms << (hangs < DOUBLINGS_MAX ? hangs : DOUBLINGS_MAX);
}

/* Returns the time until which a restore_command that has hung stays disabled. The suspension must end, because a
 * lagging standby may need the archive to become eligible. It doubles with each hang, so that an election fits into it
 * at any ttl. */
static uint64_t suspension_end_ms(const struct pg *pg)
{
    return pg_now_ms(pg) + SUSPEND_LIMITS * doubled_limit_ms(pg);
}

/* How long a run may fetch nothing; 0 without limit, where the archive is the only source of WAL. Outside a promotion
 * the limit doubles with each hang, so that an archive that is slow and needed gets its time in the end. */
static uint64_t restore_limit_ms(const struct pg *pg)
{
    bool follows_member = pg->upstream.host[0] != '\0' && !pg->upstream.remote;
    bool starts_for_election =
        pg->facts.run == PG_RUN_STARTING && pg->standby_cluster == NULL && !pg->config->tags.nostream;

    if (promoting(pg))
        return pg->stall_timeout_ms;
    if (pg->paused || !pg->upstream_known || pg->facts.order == PG_ORDER_PROMOTE ||
        (!follows_member && !starts_for_election))
        return 0;
    return doubled_limit_ms(pg);
}

/* PostgreSQL shuts down when a signal ends restore_command, so the command cannot be ended alone. */
static void end_hung_restore(struct pg *pg)
{
    struct startup_watch *watch = &pg->startup;
    uint64_t limit_ms = restore_limit_ms(pg), silent_ms = pg_now_ms(pg) - watch->restore_ms;

    watch->restore_suspect = watch->restore.pid != 0 && limit_ms != 0 && silent_ms >= limit_ms / 2;
    if (watch->restore_suspect && silent_ms >= limit_ms)
        process_fence(pg);
}

static void server_changed(struct pg *pg)
{
    struct startup_watch *watch = &pg->startup;

    /* A leftover command could write into the next server's RECOVERYXLOG. It is in the startup process's group. */
    if (watch->restore.pid != 0 && process_start_ticks(watch->restore.pid) == watch->restore.start_ticks &&
        getpgid(watch->restore.pid) == watch->process.pid)
        (void)kill(-watch->process.pid, SIGKILL);
    if (watch->restore_suspect) {
        log_warning(pg->cfg.log,
                    "restore_command fetched nothing for %" PRIu64 " s: PostgreSQL was stopped and runs without "
                    "restore_command for now; check the WAL archive",
                    (pg_now_ms(pg) - watch->restore_ms) / 1000);
        watch->suspended_until_ms = suspension_end_ms(pg);
        watch->restore_hangs++;
    }
    watch->postmaster = pg->process.pid;
    watch->backlog_lsn = 0;
    watch->process.pid = watch->restore.pid = 0;
    watch->restore_suspect = false;
}

static void resume_restore(struct pg *pg)
{
    struct startup_watch *watch = &pg->startup;
    const struct pg_facts *facts = &pg->facts;
    bool up = facts->run == PG_RUN_UP, needs_restart = pg->major < 14;
    bool prolong;

    if (up && (!facts->recovery || facts->receiver_streaming))
        watch->restore_hangs = 0;
    if (watch->suspended_until_ms == 0 || facts->run == PG_RUN_NONE)
        return;
    if (up)
        prolong = facts->recovery && (facts->order == PG_ORDER_PROMOTE || (needs_restart && facts->receiver_streaming));
    else
        prolong = pg_now_ms(pg) < facts->progress_ms + POLL_MS;
    if (prolong)
        watch->suspended_until_ms = suspension_end_ms(pg);
    if (pg_now_ms(pg) < watch->suspended_until_ms && !(up && !facts->recovery))
        return;
    watch->suspended_until_ms = 0;
    log_info(pg->cfg.log, "enabling restore_command again");
    if (needs_restart && (facts->run == PG_RUN_STARTING || pg->file_status.closed) && facts->standby_signal &&
        !pg->paused)
        process_fence(pg); /* it may need the archive to become consistent */
    settings_apply(pg);
}

/* ---- archive_cleanup_command ---- */

struct cleanup_task {
    struct job job;
    int postmaster;
    const char *process;
    bool killed;
};

/* Until archive_cleanup_command returns, the checkpointer loads no synchronous_standby_names and writes no checkpoint.
 * PostgreSQL only warns when a signal ends that command. After one for archive_command, it restarts the archiver. */
static void cleanup_run(struct job *job)
{
    struct cleanup_task *cleanup = (struct cleanup_task *)(void *)job;
    int process = procfs_auxiliary(cleanup->postmaster, cleanup->process);

    cleanup->killed = process != 0 && procfs_first_child(process) != 0;
    if (cleanup->killed)
        procfs_kill_descendants(process);
}

static void cleanup_done(struct pg *pg, struct job *job)
{
    if (!pg->closing && ((const struct cleanup_task *)(void *)job)->killed)
        log_warning(pg->cfg.log, "killed a command of the %s", ((struct cleanup_task *)(void *)job)->process);
}

void startup_end_command(struct pg *pg, const char *process)
{
    struct cleanup_task cleanup = {.job.run = cleanup_run, .postmaster = pg->process.pid, .process = process};

    if (pg->process.pid != 0)
        (void)job_submit(pg, JOB_COPY(cleanup), cleanup_done);
}

/* ---- WAL summarizer ---- */

/* With archiving on, a promotion waits until the old timeline is summarized. PostgreSQL does not wake the summarizer
 * for that, and an idle one sleeps for up to 30 s. SIGUSR1 only sets its latch. */
static void wake_summarizer(int postmaster)
{
    int pid = procfs_auxiliary(postmaster, "walsummarizer");

    if (pid != 0)
        (void)kill(pid, SIGUSR1);
}

/* ---- sampling ---- */

static void sample_run(struct job *job)
{
    struct sample_task *sample = (struct sample_task *)(void *)job;
    char path[PG_PATH_LEN];
    struct stat file;
    int command;

    if (sample->wake_summarizer)
        wake_summarizer(sample->postmaster);
    procfs_sample(procfs_auxiliary(sample->postmaster, "startup"), &sample->process);
    command = procfs_first_child(sample->process.pid);
    sample->runs_command = command != 0;
    if (command == 0 || !has_file(sample->data_dir, "standby.signal"))
        return;
    sample->restore.pid = command;
    sample->restore.start_ticks = process_start_ticks(command);
    if (stat(path_join(path, sample->data_dir, "pg_wal/RECOVERYXLOG"), &file) == 0)
        sample->restore.fetched_bytes = (uint64_t)file.st_size;
}

/* A standby that waits for WAL rereads its last pages at each retry, so only a high rate counts. In a promotion it
 * does not retry, and any block counts. */
static bool process_worked(const struct pg *pg, const struct procfs_sample *now)
{
    const struct procfs_sample *before = &pg->startup.process;
    uint64_t elapsed_ms = promoting(pg) ? 0 : pg_now_ms(pg) - pg->startup.sample_ms;
    uint64_t min_bytes = BLOCK_BYTES * (1 + elapsed_ms), min_ticks = BUSY_TICKS + elapsed_ms / BUSY_MS_PER_TICK;

    if (now->pid != before->pid || (now->state == 'R' && before->state == 'R' && now->cpu_ticks > before->cpu_ticks))
        return true;
    return now->pid != 0 &&
           (now->io_bytes >= before->io_bytes + min_bytes || now->cpu_ticks >= before->cpu_ticks + min_ticks ||
            (now->state == 'D' && now->switches != before->switches)); /* fsync: I/O completes, but counts no bytes */
}

static void sample_done(struct pg *pg, struct job *job)
{
    const struct sample_task *sample = (const struct sample_task *)(void *)job;
    struct startup_watch *watch = &pg->startup;
    bool other_run = sample->restore.pid != watch->restore.pid;
    bool fetched = sample->restore.fetched_bytes > (other_run ? 0 : watch->restore.fetched_bytes);

    watch->busy = false;
    if (pg->closing || job->err != 0 || sample->postmaster != pg->process.pid || pg->facts.run == PG_RUN_STOPPING)
        return;
    if (other_run && watch->restore.pid != 0)
        watch->empty_restores++;
    if (other_run || fetched)
        watch->restore_ms = pg_now_ms(pg);
    if (fetched || (other_run && promoting(pg)) || process_worked(pg, &sample->process)) {
        watch->empty_restores = 0;
        watch->worked_ms = pg_now_ms(pg);
        advance_note_recovery(pg);
        if (promoting(pg) || restarts_standby(pg))
            op_limit(pg, pg_ctl_timeout_ms(pg));
    }
    if (promoting(pg) && sample->runs_command && sample->restore.pid == 0)
        advance_note_recovery(pg); /* recovery_end_command: pg_ctl_timeout is its limit */
    watch->sample_ms = pg_now_ms(pg);
    watch->process = sample->process;
    watch->restore = sample->restore;
    end_conflict(pg, sample);
    end_hung_restore(pg);
}

static bool watched(const struct pg_facts *facts)
{
    return facts->run == PG_RUN_STARTING ||
           (facts->run == PG_RUN_UP && facts->recovery &&
            (!facts->receiver_streaming || facts->query_failing || facts->order == PG_ORDER_PROMOTE));
}

static void timer_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;
    struct sample_task sample = {.job.run = sample_run, .postmaster = pg->process.pid};

    if (pg->facts.order == PG_ORDER_PROMOTE && pg->op.child != NULL) /* pre_promote has its own limit */
        advance_note_recovery(pg);
    if (pg->startup.busy)
        return;
    if (pg->facts.order == PG_ORDER_PROMOTE)
        startup_end_command(pg, "checkpointer");
    sample.wake_summarizer = promoting(pg) && pg->major >= 17;
    memcpy(sample.data_dir, pg->data_dir, sizeof(sample.data_dir));
    pg->startup.busy = job_submit(pg, JOB_COPY(sample), sample_done) == 0;
}

void startup_check(struct pg *pg)
{
    struct startup_watch *watch = &pg->startup;
    uint64_t poll_ms = pg->facts.order != PG_ORDER_NONE ? OPERATION_POLL_MS : POLL_MS;

    if (watch->postmaster != pg->process.pid)
        server_changed(pg);
    if (strcmp(watch->upstream, pg->upstream.name) != 0) {
        bool switches = (watch->upstream[0] != '\0' || watch->backlog_lsn != 0) && pg->facts.run == PG_RUN_UP;

        if (pg->major == 12 && pg->file_status.closed && pg->facts.run == PG_RUN_UP)
            settings_need_restart(pg); /* primary_conninfo needs a restart, and no query can tell us */
        watch->backlog_lsn = switches ? pg->facts.received_lsn : 0;
        memcpy(watch->upstream, pg->upstream.name, sizeof(watch->upstream));
    }
    resume_restore(pg);
    if (!watched(&pg->facts) && !(pg->facts.recovery && commits_may_wait(pg))) {
        uv_timer_stop(&watch->timer);
        watch->restore_suspect = false;
    } else if (!uv_is_active((uv_handle_t *)&watch->timer) || uv_timer_get_repeat(&watch->timer) != poll_ms) {
        uv_timer_start(&watch->timer, timer_cb, OPERATION_POLL_MS, poll_ms);
    }
}

bool startup_idle(const struct pg *pg)
{
    const struct startup_watch *watch = &pg->startup;
    bool restoring = watch->restore.pid != 0 || watch->sample_ms < watch->restore_ms + IDLE_MS;

    return watch->process.pid != 0 && watch->process.state == 'S' &&
           watch->sample_ms >= pg->facts.progress_ms + IDLE_MS &&
           (!restoring || watch->empty_restores >= START_RESTORES);
}
