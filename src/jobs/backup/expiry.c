#include "expiry.h"

#include "copy_private.h"
#include "jobs/backup/survivor.h"
#include "jobs/common/pgbackrest.h"
#include "os/clock.h"
#include "pgquorum/agent/policy/backup_pause.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/base/json.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>

enum { START_S = 600 }; /* pgBackRest reads the clock later than we do, but surely within this time */

/* The agent has judged the clock when the job began, but a backup can take hours. */
bool expiry_allowed(const struct backup_job *job)
{
    static struct clock_watch clock;

    return !clock_leapt(&clock, monotonic_ms(), (uint64_t)time(NULL) * 1000000) &&
           member_flag(job->arguments, "expire");
}

/* False if the repository cannot be read. */
static bool judge_histories(struct backup_job *job, uint64_t *ret_days, bool *ret_held)
{
    uint32_t timeline = (uint32_t)member_count(job->host, "timeline");
    struct copy reader = {.repository = &job->repository};
    struct archive archive;
    bool listed = archived_list(&archive, &reader, pgbackrest_info(&job->repository), timeline);
    struct histories histories = archived_histories(&archive);
    uint64_t now_s = (uint64_t)time(NULL), days = backup_days_kept(&job->settings, histories.backups, now_s);
    uint64_t before_s = now_s > days * DAY_S ? now_s - days * DAY_S : 0;

    *ret_days = days;
    *ret_held = listed && (!expiry_spares_survivor(&histories, timeline, before_s) ||
                           !expiry_spares_survivor(&histories, timeline, before_s + START_S));
    archived_close(&archive);
    return listed;
}

bool expiry_run(struct backup_job *job, bool *ret_held)
{
    char retention[64];
    uint64_t days;

    job_progress("expiring old backups");
    job->repository.progress = NULL;
    if (!judge_histories(job, &days, ret_held))
        return false;
    snprintf(retention, sizeof(retention), "--repo1-retention-full=%" PRIu64, days);
    return *ret_held || pgbackrest_run(&job->repository, (const char *[]){"expire", retention, NULL}, NULL);
}
