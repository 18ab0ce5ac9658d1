#include "submit.h"

#include "agent/postgres/pg.h"

#include <assert.h>

static void ended(struct job *job)
{
    struct pg *pg = job->owner;

    ((job_done *)job->owner_done)(pg, job);
    job_free(job);
    pg_kick(pg);
}

int job_submit(struct pg *pg, struct job *job, job_done *done)
{
    assert(job != NULL);
    job->owner = pg;
    job->owner_done = (void (*)(void))done;
    job_start(job, pg->loop, &pg->open_handles, &pg->jobs, ended);
    return 0;
}
