#include "submit.h"

#include "agent/postgres/pg.h"
#include "pgquorum/base/log.h"

#include <string.h>

struct job *job_copy(void *work, size_t size)
{
    struct job *job = work, *copy = job_new(size, job->run);

    if (copy == NULL && job->close != NULL)
        job->close(job);
    return copy != NULL ? memcpy(copy, work, size) : NULL;
}

static void ended(struct job *job)
{
    struct pg *pg = job->owner;
    char *rest = job->log;

    while (rest != NULL && rest[0] != '\0')
        log_info(pg->cfg.log, "%s", strsep(&rest, "\n"));
    ((job_done *)job->owner_done)(pg, job);
    job_free(job);
    pg_kick(pg);
}

int job_submit(struct pg *pg, struct job *job, job_done *done)
{
    if (job == NULL)
        return ERR_NOMEM;
    job->owner = pg;
    job->owner_done = (void (*)(void))done;
    job_start(job, pg->loop, &pg->open_handles, &pg->jobs, ended);
    return 0;
}
