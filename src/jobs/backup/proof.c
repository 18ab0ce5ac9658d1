/* A "proof" is a test restore of the newest backup: a copy beside the member's data is restored, replayed, checked and
 * removed. No client can write to it, and it archives nothing.
 *
 * Without room for a whole copy, this is done in turns with partial ones (copy_parts.h). All follow one plan, so every
 * database is checked as of the same backup and commit. */

#include "amcheck.h"
#include "copy_parts.h"
#include "copy_private.h"
#include "copy_watch.h"
#include "jobs/common/job.h"
#include "proof_pages.h"

#include "jobs/backup/copy.h"
#include "jobs/common/pgbackrest.h"
#include "jobs/common/query.h"
#include "os/blocking_sql.h"
#include "os/clock.h"
#include "os/fs.h"
#include "pgdata/files/neighbours.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/pgparse.h"

#include <assert.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <poll.h>
#include <sys/file.h>
#include <sys/param.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    NICE = 10,
    SPARE_SHARE = 10, /* advice about room allows for this part more, for amcheck and the live server */
    LOCK_TRIES = 30,
    REMOVAL_TRIES = 6000,
    LOCK_RETRY_MS = 100
};

struct proof {
    struct copy copy;
    char home[PG_PATH_LEN], root[PG_PATH_LEN], data_dir[PG_PATH_LEN], wal_dir[PG_PATH_LEN];
    uint64_t rate;
    json_t *plan;
    struct copy_parts parts;
    uint64_t needed; /* after a lack of room: the free space to ask for */
    bool reading;    /* the present stage needs the repository */
};

/* The copy goes beside the data directory, whose disk is meant for a database, if a directory can be made there. */
static void proof_init(struct backup_job *job, struct proof *p)
{
    char parent[PG_PATH_LEN];

    *p = (struct proof){.rate = member_count(job->arguments, "rate")};
    copy_for_job(job, &p->copy);
    p->copy.beside = p->copy.attached = p->copy.disposable = true;
    p->copy.home = path_join(p->home, job->directory, "proof");
    if (access(dirname(path_join(parent, "", job->data_dir)), W_OK) == 0) {
        neighbour_path(p->root, job->data_dir, NEIGHBOUR_TEST_RESTORE);
    } else {
        p->copy.member_dir = job->directory;
        neighbour_path(p->root, job->directory, NEIGHBOUR_JOB_RESTORE);
    }
    p->copy.data_dir = path_join(p->data_dir, p->root, "data");
}

/* Returns the descriptor, or -1. A job that was canceled needs a moment to end. */
static int proof_lock(const struct backup_job *job, unsigned tries)
{
    char path[PG_PATH_LEN];
    int fd = open(path_join(path, job->directory, "proof.lock"), O_RDWR | O_CREAT | O_CLOEXEC, 0600);

    for (unsigned i = 0; fd >= 0 && i < tries; i++) {
        if (flock(fd, LOCK_EX | LOCK_NB) == 0)
            return fd;
        poll(NULL, 0, LOCK_RETRY_MS);
    }
    close(fd);
    return -1;
}

static bool proof_remove(struct proof *p)
{
    return copy_stop(&p->copy) && copy_delete(&p->copy, p->root, PROOF_RELEASED);
}

void proof_sweep(struct backup_job *job, bool must_end)
{
    struct proof p;
    int lock;

    proof_init(job, &p);
    if (job->data_dir[0] == '\0' || access(p.root, F_OK) != 0)
        return;
    lock = proof_lock(job, must_end ? REMOVAL_TRIES : LOCK_TRIES);
    if (lock < 0)
        return;
    (void)proof_remove(&p);
    close(lock);
}

/* A shutdown in recovery does not always write the buffers, so a page that the backup has read while it was written may
 * be repaired only there. The end of recovery writes them. It also ends open transactions, and lets amcheck be
 * installed. */
static bool replay_and_promote(struct proof *p)
{
    struct copy_promotion promotion = {.timeline = (uint32_t)restore_plan_of(p->plan).timeline + 1};

    if (!copy_replay_through(&p->copy, p->plan, promotion.timeline))
        return false;
    p->reading = false;
    return copy_promote(&p->copy, p->plan, &promotion) != 0;
}

static bool run_checksums(struct copy *c, struct proof_result *result)
{
    const char *argv[] = {"pg_checksums", "--check", "-D", c->data_dir, NULL};
    buf_auto output = {0};
    struct controldata data;

    if (!copy_control(c, &data))
        return false;
    result->checksums = data.control.checksums;
    if (!data.control.checksums)
        return true;
    copy_say(c, "running pg_checksums");
    return copy_run(c, argv, NULL, &output);
}

/* pg_checksums would read their holes. */
static bool remove_databases(struct copy *c, const json_t *oids)
{
    json_auto_t *directories = copy_directories_of(c, oids);

    EACH_ITEM(directories, directory) {
        if (!copy_delete(c, json_string_value(directory), PROOF_RELEASED))
            return false;
    }
    return true;
}

/* amcheck comes last, because it changes the catalogs of every database. */
static bool restore_and_check(struct backup_job *job, struct proof *p, const json_t *left_out,
                              struct proof_result *result)
{
    struct copy *c = &p->copy;

    if (!copy_restore(c, p->plan) || !replay_and_promote(p) || !remove_databases(c, left_out))
        return false;
    return run_checksums(c, result) && proof_compare_pages(job, c, p->plan, left_out, result) &&
           amcheck_copy(c, left_out, result);
}

/* Checks one copy with the chosen parts, and removes it. */
static bool take_turn(struct backup_job *job, struct proof *p, const json_t *chosen, struct proof_result *result)
{
    json_auto_t *left_out = copy_parts_left_out(&p->parts, chosen);
    pid_t watcher = -1;
    bool ok = false;

    p->reading = true;
    if (copy_parts_choose(&p->copy, &p->parts, chosen, p->plan))
        watcher = copy_watch_start(&p->copy, p->rate, WATCH_DISK);
    if (watcher >= 0) {
        ok = restore_and_check(job, p, left_out, result);
        ok = copy_watch_stop(&p->copy, watcher) && ok;
    }
    return proof_remove(p) && ok;
}

/* Replay adds to a copy, also to the databases that it lacks, and so may the live server. After a turn that has run out
 * of room, the later ones are therefore half as large. */
static bool check_all_parts(struct backup_job *job, struct proof *p, struct proof_result *result)
{
    json_auto_t *done = json_object();
    uint64_t limit = UINT64_MAX;

    while (result->turns == 0 || json_object_size(done) < json_object_size(p->parts.bytes)) {
        uint64_t reserve, space = copy_free_bytes(&p->copy, &reserve), room = space > reserve ? space - reserve : 0;
        json_auto_t *chosen = copy_parts_next(&p->parts, done, MIN(room, limit));
        uint64_t bytes = copy_parts_bytes(&p->parts, chosen);

        if (take_turn(job, p, chosen, result)) {
            json_object_update(done, chosen);
            result->turns++;
        } else if (p->copy.lacks_room && json_object_size(chosen) > 1) {
            limit = p->parts.common_bytes + (bytes - p->parts.common_bytes) / 2;
        } else {
            uint64_t peak = copy_parts_largest_peak(&p->parts);

            p->needed = MAX(peak + reserve, space) + peak / SPARE_SHARE;
            return false;
        }
    }
    EACH_KEY(p->parts.bytes, part) {
        assert(member_flag(done, part));
    }
    return true;
}

/* Reads the WAL since the backup, and with `verify_files` also the backup. */
static bool read_repository(struct backup_job *job, struct proof *p, bool verify_files)
{
    struct copy_target target = {.timeline = (uint32_t)member_count(job->arguments, "timeline"), .parts = &p->parts};
    pid_t watcher;
    bool ok;

    if (!verify_files && mkdir(p->root, 0700) == 0) /* first, so that the watcher can make the WAL give way */
        p->copy.wal_dir = path_join(p->wal_dir, p->root, "wal");
    watcher = copy_watch_start(&p->copy, p->rate, WATCH_READS);
    if (watcher < 0)
        return false;
    p->reading = true;
    p->plan = copy_plan(&p->copy, &target);
    if (p->plan == NULL && p->copy.tablespace_lsn != 0) { /* as far as is possible on this host */
        target.lsn = p->copy.tablespace_lsn;
        p->plan = copy_plan(&p->copy, &target);
    }
    ok = p->plan != NULL && (!verify_files || copy_verify(&p->copy, p->plan, "; run `pgquorum backup now --full`"));
    ok = copy_watch_stop(&p->copy, watcher) && ok;
    if (!ok)
        (void)proof_remove(p);
    return ok;
}

/* A repository that has gone away says nothing about the backup. A fault that the copy has shown stays one. */
static json_t *fail(struct backup_job *job, const struct proof *p)
{
    if (p->reading && !pgbackrest_can_read(&job->repository))
        job->error_code = CODE_REPOSITORY_LOST;
    return NULL;
}

/* With the argument "files_only", nothing is restored. Its result has "no_room" too, so that no release takes it for a
 * proof. */
json_t *job_prove(struct backup_job *job)
{
    static struct proof p; /* what it holds lives as long as the process */
    bool files_only = member_flag(job->arguments, "files_only");
    uint64_t began_ms = monotonic_ms();
    struct proof_result result = {.compared = true, .cross_checked = true, .amcheck = true}; /* until a turn differs */
    json_auto_t *commit = NULL;
    struct restore_plan plan;

    proof_init(job, &p);
    (void)setpriority(PRIO_PROCESS, 0, NICE);
    (void)proof_lock(job, UINT_MAX); /* until this process ends */
    if (!proof_remove(&p) || !read_repository(job, &p, files_only))
        return fail(job, &p);
    if (files_only)
        return proof_lack_json((struct proof_lack){.no_room = true, .verified = restore_plan_of(p.plan).backup});
    if (!check_all_parts(job, &p, &result)) {
        if (p.copy.lacks_room)
            return proof_lack_json((struct proof_lack){.no_room = true, .needed = p.needed});
        return fail(job, &p);
    }
    plan = restore_plan_of(p.plan);
    commit = json_time(plan.commit_us, 'T');
    result.backup = plan.backup;
    result.commit = json_string_value(commit);
    result.seconds = (monotonic_ms() - began_ms + 999) / 1000;
    result.doubtful = plan.doubtful;
    return proof_result_json(result);
}

/* Returns 0 if the server does not tell. The flush position would not do, since a restore point is not flushed. */
static uint64_t insert_position(struct backup_job *job)
{
    conn_auto *conn = job_connect(job);
    result_auto *res = QUERY(job, conn, "SELECT pg_catalog.pg_current_wal_insert_lsn()");
    uint64_t lsn;

    return PQntuples(res) == 1 && lsn_parse(PQgetvalue(res, 0, 0), &lsn) ? lsn : 0;
}

/* This job runs on the primary, and returns once the archive has all commits up to now. */
json_t *job_flush(struct backup_job *job)
{
    struct flush_result result = {.lsn = insert_position(job)};

    job_progress("switching WAL, and waiting for the archive");
    return pgbackrest_run(&job->repository, (const char *[]){"check", NULL}, NULL) ? flush_result_json(result) : NULL;
}
