/* The job that removes what a rehearsal has kept. */

#include "agent/postgres/io/upgrade_files.h"
#include "backup/job.h"

json_t *job_upgrade_discard(struct backup_job *job)
{
    struct job io = {0};

    return upgrade_discard(&io, job->data_dir) == 0 ? json_object() : job_fail(job, "%s", io.errmsg);
}
