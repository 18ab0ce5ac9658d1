/* Work in the thread pool. Its callback runs on the loop, never inside the call that submits it. */

#include "job.h"

#include <assert.h>
#include <stdio.h>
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

void job_free(struct job *job)
{
    if (job->close != NULL)
        job->close(job);
    free(job->log);
    free(job);
}

int job_error(struct job *job, int err, const char *fmt, ...)
{
    FORMAT_ARGUMENTS(job->errmsg, sizeof(job->errmsg), fmt);
    return job->err = err;
}

void job_log(struct job *job, const char *fmt, ...)
{
    char line[2 * ERRMSG_LEN], *lines;

    FORMAT_ARGUMENTS(line, sizeof(line), fmt);
    if (job->thread == 0 || asprintf(&lines, "%s%s\n", job->log != NULL ? job->log : "", line) < 0) {
        fprintf(stderr, "%s\n", line);
        return;
    }
    free(job->log);
    job->log = lines;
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

    if (status != 0)
        job_error(job, ERR_CANCELED, "%s", uv_strerror(status));
    (*job->open_handles)--;
    if (job->in_turn) { /* the next one may begin */
        assert(*job->turns == job);
        *job->turns = job->next;
        if (job->next != NULL)
            uv_queue_work(req->loop, &job->next->req, work_cb, after_cb);
    }
    job->ended(job);
}

void job_start(struct job *job, uv_loop_t *loop, unsigned *open_handles, struct job **turns,
               void (*ended)(struct job *job))
{
    struct job **last = turns;

    job->open_handles = open_handles;
    job->turns = turns;
    job->ended = ended;
    job->req.data = job;
    (*open_handles)++;
    if (job->in_turn) {
        while (*last != NULL)
            last = &(*last)->next;
        *last = job;
    }
    if (!job->in_turn || *turns == job)
        uv_queue_work(loop, &job->req, work_cb, after_cb); /* fails for a NULL callback only */
}
