#ifndef PGQUORUM_JOB_H
#define PGQUORUM_JOB_H

#include "pgquorum/err.h"

#include <stdbool.h>
#include <uv.h>

struct pg;

struct job {
    uv_work_t req;
    struct pg *pg;
    void (*run)(struct job *job); /* in the pool; sees nothing but the job */
    void (*done)(struct pg *pg, struct job *job);
    void (*close)(struct job *job); /* frees what the job owns, not the job; may be NULL */
    bool in_turn;                   /* one after the other with all such jobs */
    struct job *next;               /* waiting for its turn */
    _Atomic int thread;             /* that runs it, 0 none yet */
    int err;
    char errmsg[ERRMSG_LEN];
};
/* Allocate size bytes (at least a struct job, which comes first), zeroed. NULL when out of memory.
 */
void *job_new(size_t size, void (*run)(struct job *job));
/* Run it, then `done` on the loop; the job is freed after that. 0 always. */
int job_submit(struct pg *pg, struct job *job, void (*done)(struct pg *pg, struct job *job));

#endif
