/* A checkpoint before the pause, so that the stop has little to write. */

#include "backup/job.h"

/* On a standby it is a restartpoint. */
json_t *job_upgrade_checkpoint(struct backup_job *job)
{
    PGconn *conn = job_connect(job);

    if (conn == NULL)
        return NULL;
    job_progress(job, "writing a checkpoint");
    if (PQresultStatus(PQexec(conn, "CHECKPOINT")) != PGRES_COMMAND_OK)
        return job_fail(job, "the checkpoint has failed: %s", PQerrorMessage(conn));
    PQfinish(conn);
    return json_object();
}
