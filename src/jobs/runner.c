/* The main function of a job's process: it reads the agent's input, runs the job, and prints its result. */

#include "jobs/common/job.h"
#include "os/session.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/backup.h"

#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

enum { GRACE_MS = 1500, POLL_MS = 10 };

static const struct kind {
    const char *name;
    json_t *(*run)(struct backup_job *job);
    bool needs_repository;
} kinds[] = {
#define JOB(kind, function, repository, secrets) {kind, function, repository},
#include "pgquorum/agent/jobs.def"
#undef JOB
};

static void end_group(int number)
{
    (void)number;
    signal(SIGTERM, SIG_IGN);
    kill(0, SIGTERM);
    for (unsigned waited_ms = 0; waited_ms < GRACE_MS && waitpid(-1, NULL, WNOHANG) >= 0; waited_ms += POLL_MS)
        poll(NULL, 0, POLL_MS);
    kill(0, SIGKILL);
}

/* Makes the job end with its agent. The job also gives up the agent's protection against the OOM killer. */
static void follow_agent(void)
{
    FILE *score = fopen("/proc/self/oom_score_adj", "we");

    signal(SIGTERM, end_group);
    signal(SIGPIPE, end_group);
    prctl(PR_SET_PDEATHSIG, SIGTERM);
    prctl(PR_SET_NAME, "pgquorum-job");
    if (score != NULL) {
        fputs("0", score);
        fclose(score);
    }
}

static const char *absolute(json_t *host, const char *key)
{
    const char *path = member_text(host, key);
    char current[PG_PATH_LEN];

    if (path[0] != '\0' && path[0] != '/' && getcwd(current, sizeof(current)) != NULL)
        json_object_set_new(host, key, json_sprintf("%s/%s", current, path));
    return member_text(host, key);
}

static void read_input(struct backup_job *job)
{
    json_t *host = json_loadf(stdin, 0, NULL);

    job->host = host;
    json_object_set_new(host, "directory", json_sprintf("%s/" BACKUP_DIRECTORY, absolute(host, "state_dir")));
    job->arguments = json_object_get(host, "arguments");
    job->login = job->repository.login = json_object_get(host, "login");
    job->name = member_text(host, "name");
    job->directory = member_text(host, "directory");
    job->data_dir = absolute(host, "data_dir");
    job->config_dir = absolute(host, "config_dir");
    (void)absolute(host, "config_file");
    job->bin_dir = absolute(host, "bin_dir");
    job->major = (unsigned)member_count(host, "major");
}

/* A job with arguments waits for one that an earlier agent has left. The procedures' jobs share a lock, except that a
 * proof may run beside a backup, and locks for itself. Received WAL is archived beside any procedure. */
static bool take_lock(struct backup_job *job, const struct kind *kind)
{
    if (job->arguments == NULL || kind->run == job_prove)
        return true;
    return job_lock(job, kind->run == job_archive_received ? "received.lock" : "job.lock") >= 0;
}

int job_main(const char *name)
{
    static struct backup_job job; /* what it holds lives as long as the process */
    const struct kind *kind = FIND_NAMED(kinds, LENGTH_OF(kinds), name);
    json_t *result = NULL;

    if (kind == NULL || getsid(0) != getpid()) {
        fprintf(stderr, "pgquorum: the job '%s' is unknown, or was not started by the agent\n", name);
        return 2;
    }
    follow_agent();
    read_input(&job);
    session_export(SESSION_SUPERUSER, job.major, NULL);
    job_progress("starting");
    if (take_lock(&job, kind) && (!kind->needs_repository || job_configure(&job)))
        result = kind->run(&job);
    if (result != NULL)
        job_print("result", result);
    else
        job_print_text("error", job.error_code, job.repository.errmsg);
    _exit(result == NULL); /* no job frees what it holds */
}
