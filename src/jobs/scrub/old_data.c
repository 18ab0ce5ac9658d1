#include "old_data.h"

#include "jobs/common/job.h"
#include "os/job.h"
#include "pgdata/files/kept_data.h"
#include "pgdata/files/neighbours.h"
#include "pgquorum/base/json.h"

/* A member that is down, delayed or paused may never be comparable, and would keep the old data for ever. */
bool comparison_frees_old_data(const struct comparison *comparison, const json_t *host)
{
    if (comparison->holder[0] != '\0' || comparison->error[0] != '\0' || comparison->failed)
        return false;
    if (json_given(host, "leader") == NULL) /* there is no primary, or it does not run */
        return false;
    EACH_ITEM(json_object_get(host, "others"), member) {
        bool demanded = member_flag(member, "leads") || !member_flag(member, "trails");

        if (demanded && comparison_left_out(comparison, member_text(member, "name")))
            return false;
    }
    return true;
}

/* The agent starts this job while old_data_gives_way(). The disk that runs low may be that of the WAL alone. */
json_t *job_make_room(struct backup_job *job)
{
    struct job removal = {0};

    if (!kept_fits(job->data_dir) && kept_remove_old_data(&removal, job->data_dir, PROOF_DISK_LOW) != 0)
        return job_fail(job, "%s", removal.errmsg);
    return json_object();
}
