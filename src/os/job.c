/* Work in the thread pool. Its callback runs on the loop, never inside the call that submits it. */

#include "job.h"
#include "agent/postgres/pg.h"

#include <assert.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

void *job_new(size_t size, void (*run)(struct job *job))
{
    struct job *job = calloc(1, size);

    assert(size >= sizeof(*job));
    if (job != NULL)
        job->run = run;
    return job;
}

static void job_free(struct job *job)
{
    if (job->close != NULL)
        job->close(job);
    free(job);
}

static void work_cb(uv_work_t *req)
{
    struct job *job = req->data;

    job->thread = (int)syscall(SYS_gettid);
    job->run(job);
}

static void after_cb(uv_work_t *req, int status)
{
    struct job *job = req->data;
    struct pg *pg = job->pg;

    if (status != 0) {
        job->err = ERR_CANCELED;
        errmsg_set(job->errmsg, "%s", uv_strerror(status));
    }
    pg->open_handles--;
    if (job->in_turn) { /* the next one may begin */
        assert(pg->jobs == job);
        pg->jobs = job->next;
        if (pg->jobs != NULL)
            uv_queue_work(pg->loop, &pg->jobs->req, work_cb, after_cb);
    }
    job->done(pg, job);
    job_free(job);
    pg_kick(pg);
}

int job_submit(struct pg *pg, struct job *job, void (*done)(struct pg *pg, struct job *job))
{
    struct job **last = &pg->jobs;

    assert(job != NULL);
    job->pg = pg;
    job->done = done;
    job->req.data = job;
    pg->open_handles++;
    if (job->in_turn) {
        while (*last != NULL)
            last = &(*last)->next;
        *last = job;
    }
    if (!job->in_turn || pg->jobs == job)
        uv_queue_work(pg->loop, &job->req, work_cb, after_cb); /* fails for a NULL callback only */
    return 0;
}
