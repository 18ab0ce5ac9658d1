/* Two jobs: "check" regularly reports what the backup repository holds and can restore, and "backup" takes a backup and
 * expires old ones. */

#include "backup_files.h"
#include "bucket.h"
#include "chain.h"
#include "copy_private.h"
#include "expiry.h"
#include "jobs/common/archive_wait.h"
#include "jobs/common/heartbeat.h"
#include "jobs/common/job.h"
#include "window_start.h"

#include "jobs/backup/copy.h"
#include "jobs/common/pgbackrest.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "pgdata/wal/gap_record.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/policy/backup_pause.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/backup.h"

#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/resource.h>
#include <sys/statvfs.h>
#include <time.h>
#include <unistd.h>

enum { NICENESS = 10 };
enum { SLOW_S = 10 };
enum { WORDS_MAX = 8 };
enum { FIRST_ERROR_MAX = 200 }; /* of two in one message */
enum { WAL_RESERVE_MB = 256 };
enum { LISTED_MAX = 150, GAPS_MAX = 10 }; /* what fits into a line of the job's output */

static char marker[PG_PATH_LEN];

static void mark_down(int unused)
{
    (void)unused;
    close(open(marker, O_WRONLY | O_CREAT | O_CLOEXEC, 0600));
}

static json_t *watched_info(struct backup_job *job)
{
    json_t *info;

    snprintf(marker, sizeof(marker), "%s/" BACKUP_DOWN, job->directory);
    signal(SIGALRM, mark_down);
    alarm(SLOW_S);
    info = pgbackrest_info(&job->repository);
    alarm(0);
    if (info != NULL)
        unlink(marker);
    else
        mark_down(0);
    return info;
}

static void show_progress(void *ctx, const char *text)
{
    (void)ctx;
    job_progress("the backup is at %s", text);
}

/* A clone of a machine looks like the successor of a primary that archives no more commits. So a primary that finds
 * such a timeline commits an empty transaction, which waits for no standby. A restore onto new hosts then asks
 * (S89). */
static void prove_alive(PGconn *conn)
{
    PQclear(PQexec(conn, "SELECT txid_current()"));
}

/* Returns copy_window(), cached in a file because reading the archive is expensive. A result is reused for one check
 * interval per unit of its "cost", or one second per unit while the newest commits cannot be restored or the archive
 * ends before the fork. It is empty on a standby, which does not know what the archive should have. */
static struct restorable_window window_of(struct backup_job *job, PGconn *conn, json_t *backups)
{
    PGresult *res = PQexec(conn, "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8), last_archived_wal "
                                 "FROM pg_stat_archiver WHERE NOT pg_is_in_recovery()");
    char home[PG_PATH_LEN], path[PG_PATH_LEN];
    struct restorable_window window = {0};
    const char *given_up = member_text(job->host, "given_up"), *newest;
    json_t *key, *cached;
    int hour = (int)(time(NULL) / 3600); /* the longest that a result is kept */
    int64_t unit_s;
    struct copy c;

    if (PQntuples(res) != 1)
        return window;
    copy_for_job(job, &c);
    c.home = path_join(home, job->directory, "check");
    c.abandoned = json_object_get(job->host, "abandoned");
    c.expects_fork = member_flag(job->host, "expects_fork");
    newest = strcmp(given_up, PQgetvalue(res, 0, 1)) > 0 ? given_up : PQgetvalue(res, 0, 1);
    key =
        json_pack("[O, s, O, O?, O?, s, b, i]", backups, PQgetvalue(res, 0, 0), json_object_get(job->host, "settings"),
                  c.abandoned, json_object_get(job->host, "archive_changes"), given_up, c.expects_fork, hour);
    cached = json_load_file(path_join(path, job->directory, "gaps.json"), 0, NULL);
    window = restorable_window_of(json_equal(key, restorable_window_of(cached).key) ? cached : NULL);
    if ((uint64_t)time(NULL) < window.until)
        return window;
    job->repository.progress = show_progress; /* nobody reads it, but a silent check is ended */
    job->repository.ctx = job;
    window = restorable_window_of(
        copy_window(&c, &(struct copy_target){.timeline = (uint32_t)strtoul(PQgetvalue(res, 0, 0), NULL, 16)}, newest,
                    window.sizes));
    if (c.has_rival)
        prove_alive(conn);
    while (json_array_size(window.gaps) > GAPS_MAX) {
        window.from = window_gap_of(json_array_get(window.gaps, 0)).to;
        json_array_remove(window.gaps, 0);
    }
    unit_s = window.unprotected[0] != '\0' || window.before_fork ? 1 : job->settings.check_every_s;
    window.until = (uint64_t)(time(NULL) + json_integer_value(window.cost) * unit_s);
    window.key = key;
    (void)json_dump_file(restorable_window_json(window), path, 0);
    return window;
}

static bool archiving_fails(PGconn *conn)
{
    result_auto *res = PQexec(conn, "SELECT FROM pg_stat_archiver WHERE NOT pg_is_in_recovery() "
                                    "AND last_failed_time > coalesce(last_archived_time, '-infinity')");

    return PQntuples(res) == 1;
}

/* A backup that begins after the WAL which this member has given up makes the newest commits restorable again. */
static void end_gap_record(const struct backup_job *job, const json_t *backups)
{
    const char *given_up = member_text(job->host, "given_up");
    const char *start = member_text(json_array_get(backups, json_array_size(backups) - 1), "wal_start");

    if (given_up[0] != '\0' && strcmp(start, given_up) > 0) {
        gap_record_remove(member_text(job->host, "state_dir"),
                          strtoull(member_text(job->host, "given_up_system"), NULL, 10), given_up);
    }
}

/* Returns the listing, and writes what the newest backup adds to the result. */
static struct repository_listing list_backups(const struct backup_job *job, const json_t *info, json_t *result)
{
    json_t *backups = json_object_get(info, "backups");
    struct repository_listing listing = {.checked = (uint64_t)time(NULL),
                                         .count = json_array_size(backups),
                                         .backups = backups,
                                         .former = member_count(info, "former"),
                                         .oldest = backup_row_of(json_array_get(backups, 0)).stop};
    uint64_t previous_s = 0;

    EACH_ITEM(backups, backup) {
        struct backup_row row = backup_row_of(backup);
        struct newest_backup newest = {.ended = row.stop, .page_errors = row.error, .timeline = row.timeline};

        json_struct_write(newest_backup_keys(), &newest, result);
        if (backup_pause_between(&job->settings, previous_s, row.stop))
            listing.resumed = row.stop;
        previous_s = row.stop;
        if (same_text(row.type, "full")) {
            listing.full_ended = row.stop;
            listing.full_bytes = row.stored;
        }
    }
    while (json_array_size(backups) > LISTED_MAX)
        json_array_remove(backups, 0);
    return listing;
}

/* Returns this host's version of pgBackRest if its uploads to a bucket can loop for ever; otherwise NULL. */
static const char *hanging_version(struct backup_job *job, char ret[NAME_LEN])
{
    unsigned version = job->settings.type == REPOSITORY_S3 ? pgbackrest_version(&job->repository, 0) : 0;

    return version >= 25800 && version <= 25900 ? pgbackrest_version_text(version, ret) : NULL;
}

/* The result is member_status.repository, with the newest backups. */
json_t *job_check(struct backup_job *job)
{
    json_t *info, *result = json_object();
    char outdated[ERRMSG_LEN], error[ERRMSG_LEN], version[NAME_LEN];
    struct restorable_window window = {0};
    struct repository_listing listing;
    struct statvfs fs;
    PGconn *conn;

    proof_sweep(job, false);
    restore_sweep(job);
    info = watched_info(job);
    if (info == NULL || !job_sees_repository(job))
        return NULL;
    listing = list_backups(job, info, result);
    end_gap_record(job, listing.backups);
    if (job_has_repository(job) && statvfs(job->settings.path, &fs) == 0) {
        struct repository_space space = {.size = fs.f_blocks * fs.f_frsize, .free = fs.f_bavail * fs.f_frsize};

        json_struct_write(repository_space_keys(), &space, result);
    }
    if ((job->settings.blocks || member_flag(info, "blocks")) && !pgbackrest_knows_blocks(&job->repository))
        listing.outdated = memcpy(outdated, job->repository.errmsg, ERRMSG_LEN);
    listing.can_hang = hanging_version(job, version);
    conn = job->login != NULL ? job_connect(job) : NULL;
    if (conn != NULL) { /* a server that is down has its own finding */
        bool archives = job_owns_archiving(job, conn, OVERRIDE_NOTHING) && job_sees_archiving(job, conn);

        if (!archives && PQstatus(conn) == CONNECTION_OK)
            listing.error = memcpy(error, job->repository.errmsg, ERRMSG_LEN);
        window = window_of(job, conn, listing.backups);
        window.key = window.sizes = NULL;
        if (archiving_fails(conn))
            bucket_suspect(job);
        PQfinish(conn);
    }
    listing.lost = window_start_watch(job, info, MAX(window.from, listing.oldest), listing.checked);
    if (!bucket_recheck(job)) { /* no "error", since the backups can still be listed and restored */
        utf8_sanitize(job->repository.errmsg, strlen(job->repository.errmsg));
        listing.refusal = job->repository.errmsg;
    }
    json_struct_write(restorable_window_keys(), &window, result);
    return json_struct_write(repository_listing_keys(), &listing, result);
}

/* In a full repository archiving fails too, and then the primary's disk fills. The last full backup is the estimate. */
static bool full_fits(struct backup_job *job)
{
    uint64_t needed_mb = WAL_RESERVE_MB, free_mb;
    struct statvfs fs;
    json_t *backups;

    if (!job_has_repository(job) || statvfs(job->settings.path, &fs) != 0)
        return true;
    free_mb = (uint64_t)fs.f_bavail * fs.f_frsize >> 20;
    backups = json_object_get(pgbackrest_info(&job->repository), "backups");
    EACH_ITEM(backups, row) {
        if (strcmp(backup_row_of(row).type, "full") == 0)
            needed_mb = WAL_RESERVE_MB + (backup_row_of(row).stored >> 20);
    }
    if (free_mb < needed_mb) {
        job_fail(job, "the repository has %" PRIu64 " MB free, but a full backup and its WAL need %" PRIu64 " MB",
                 free_mb, needed_mb);
    }
    return free_mb >= needed_mb;
}

/* A host whose pgBackRest was downgraded goes on with backups of whole files. That is why the option is not in the
 * configuration file. */
static bool writes_blocks(const struct backup_job *job)
{
    struct pgbackrest asker = job->repository; /* the job's error message stays */

    asker.progress = NULL;
    return job->settings.blocks && pgbackrest_knows_blocks(&asker);
}

/* pgBackRest ends a backup only when the WAL that it needs is in the repository. Labels must increase, and begin with
 * the date of the full backup, so only a full one can follow an incremental one from the future. */
static bool take(struct backup_job *job, bool full, bool room)
{
    const char *words[WORDS_MAX] = {"backup", full ? "--type=full" : "--type=incr", "--no-expire-auto",
                                    ARCHIVE_WAIT_OPTION};
    unsigned n = 4;

    if (member_flag(job->arguments, "standby"))
        words[n++] = "--backup-standby";
    if (writes_blocks(job)) {
        words[n++] = "--repo1-block";
        /* Before 2.59.2, a file outside a bundle that is truncated to nothing during a backup gets a block map on which
         * all later incremental backups fail. So every file of a table goes into a bundle. */
        words[n++] = "--repo1-bundle-limit=1GiB";
    }
    if (full && !room && !full_fits(job)) {
        job->error_code = CODE_REPOSITORY_ERROR;
        return false;
    }
    return pgbackrest_run(&job->repository, words, NULL) ||
           (!full && job->repository.code == PGBACKREST_LATER_LABEL && take(job, true, room));
}

/* A backup without blocks must not build on block-level ones: its purpose is that an older pgBackRest can restore it,
 * and that one would not carry their maps over. */
static bool ends_blocks(struct backup_job *job)
{
    json_auto_t *info = writes_blocks(job) ? NULL : pgbackrest_info(&job->repository);

    return member_flag(info, "blocks");
}

/* A chain that may lack rows (chain.h) is ended by a full backup, so that it can expire. Without room for that, an
 * incremental backup is still sound, because it reads every file. */
static bool wants_full(struct backup_job *job)
{
    return member_is(job->arguments, "type", "full") || ends_blocks(job) ||
           (chain_is_doubtful(&job->repository) && full_fits(job));
}

/* Whether the repository has refused this member or the primary's archiver, so that another member would fail too. A
 * missing mount or route may be this host's alone. */
static bool repository_has_refused(const char *errmsg)
{
    static const char *const signs[] = {PGBACKREST_HTTP_ERROR, "No space left on device", "Disk quota exceeded",
                                        PGBACKREST_NOT_ARCHIVED};

    return ANY_OF(signs, LENGTH_OF(signs), sign, strstr(errmsg, *sign) != NULL);
}

/* `expiry_error` is of the expiry that was to make room; "" none. pgBackRest writes backup.info before it deletes. */
static void explain_failure(struct backup_job *job, const char *expiry_error)
{
    static const char advice[] = " (if the repository is full, first enlarge it or raise its quota)";
    const char *errmsg = job->repository.errmsg;
    /* A member that cannot even read has uploaded nothing, and the refusal may be of its own address or clock. */
    bool readable = pgbackrest_can_read(&job->repository);
    bool refused = readable && (job->error_code == CODE_REPOSITORY_ERROR || repository_has_refused(errmsg));
    const char *prefix = refused ? "repository error: " : "";
    const char *hint = strstr(errmsg, " HINT: ");
    int len = (int)(hint != NULL ? (size_t)(hint - errmsg) : strlen(errmsg));

    if (expiry_error[0] == '\0' || !readable) {
        job_fail(job, "%s%s", prefix, errmsg);
    } else {
        job_fail(job, "%s%.*s; old backups cannot expire either%s: %s", prefix, MIN(len, FIRST_ERROR_MAX), errmsg,
                 repository_has_refused(expiry_error) ? advice : "", expiry_error);
    }
    job->error_code = refused ? CODE_REPOSITORY_ERROR : CODE_NONE;
}

static bool take_and_expire(struct backup_job *job, bool *ret_held, bool *ret_was_broken)
{
    bool room = job_has_repository(job) && full_fits(job); /* known to be there */
    char expiry_error[ERRMSG_LEN] = "";

    if (expiry_allowed(job) && !room && !expiry_run(job, ret_held)) /* the backup may still succeed */
        memcpy(expiry_error, job->repository.errmsg, sizeof(expiry_error));
    job->repository.progress = show_progress;
    job->repository.ctx = job;
    *ret_was_broken = !member_is(job->arguments, "type", "full") && chain_is_broken(&job->repository);
    if (!take(job, *ret_was_broken || wants_full(job), room)) {
        explain_failure(job, expiry_error);
        return false;
    }
    if (expiry_allowed(job) && !expiry_run(job, ret_held)) {
        job_fail(job, "repository error: the backup is complete, but old backups cannot expire: %s",
                 job->repository.errmsg);
        job->error_code = CODE_REPOSITORY_ERROR;
        return false;
    }
    return true;
}

/* pgBackRest prints a line only when a file is done, which can take long on a slow link. */
static void say_alive(void *unused)
{
    (void)unused;
    job_print("alive", json_true());
}

json_t *job_backup(struct backup_job *job)
{
    struct backup_row row, before;
    json_t *backups;
    bool expiry_held = false, was_broken = false, taken;
    pid_t heartbeat;

    (void)setpriority(PRIO_PROCESS, 0, NICENESS);
    heartbeat = heartbeat_start(say_alive, NULL);
    taken = take_and_expire(job, &expiry_held, &was_broken);
    heartbeat_stop(heartbeat);
    if (!taken) {
        bucket_suspect(job);
        return NULL;
    }
    job->repository.progress = NULL;
    backups = json_object_get(pgbackrest_info(&job->repository), "backups");
    if (json_array_size(backups) == 0)
        return NULL;
    row = backup_row_of(json_array_get(backups, json_array_size(backups) - 1));
    /* An incremental backup inherits the errors of its predecessor. */
    before = backup_row_of(same_text(row.type, "full") ? NULL : json_array_get(backups, json_array_size(backups) - 2));
    row.new_page_errors = row.error && !before.error;
    row.expiry_held = expiry_held;
    row.ends_broken_chain = was_broken;
    return backup_row_json(row);
}
