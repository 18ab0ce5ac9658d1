#ifndef PGQUORUM_SUBMIT_H
#define PGQUORUM_SUBMIT_H

#include "os/job.h"

struct pg;
typedef void job_done(struct pg *pg, struct job *job);

/* Runs a job of the PostgreSQL port, then `done` on the loop; the job is freed after that. 0 always. */
int job_submit(struct pg *pg, struct job *job, job_done *done);

#endif
