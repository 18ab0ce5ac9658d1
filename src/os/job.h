/* A task is blocking work that runs in libuv's thread pool and reports its result on the event loop. Blocking helpers
 * also take one just to return an error in it.
 *
 * Despite their names, `struct job` and job_*() are about tasks. Elsewhere a "job" is a child process of jobs.def. */
#ifndef PGQUORUM_JOB_H
#define PGQUORUM_JOB_H

#include "pgquorum/base/err.h"

#include <stdbool.h>
#include <uv.h>

struct job {
    uv_work_t req;
    void (*run)(struct job *job);   /* runs in the pool, and may touch nothing but the task */
    void (*close)(struct job *job); /* frees what the task owns, not the task; may be NULL */
    bool in_turn;                   /* tasks with this flag run one at a time, in order */
    struct job *next;               /* the task that waits behind this one */
    _Atomic int thread;             /* ID of the thread that runs the task; 0: none yet */
    _Atomic bool canceled;          /* set on the loop; a long task may then end early, with ERR_CANCELED */
    struct job **turns;             /* these three: see job_start() */
    unsigned *open_handles;
    void (*ended)(struct job *job);
    void *owner;              /* for `ended`, ... */
    void (*owner_done)(void); /* ... which casts this back to its type */
    int err;
    char errmsg[ERRMSG_LEN];
    char *log; /* the lines of job_log(), or NULL; owned */
};
/* Allocate size bytes (at least a struct job, which comes first), zeroed. NULL when out of memory.
 */
void *job_new(size_t size, void (*run)(struct job *job));
/* Runs the task in the pool, and then calls `ended` on the loop, which must call job_free(). *open_handles counts the
 * task until then. *turns is the queue of the tasks that are `in_turn`, with the running one first. */
void job_start(struct job *job, uv_loop_t *loop, unsigned *open_handles, struct job **turns,
               void (*ended)(struct job *job));
void job_free(struct job *job);
/* Sets the task's error code and message, and returns the code. */
int job_error(struct job *job, int err, const char *fmt, ...) __attribute__((format(printf, 3, 4)));
/* Adds a line to job->log, which the task's owner writes to the agent's log. Outside the thread pool the line goes to
 * stderr, which is how a child process logs. */
void job_log(struct job *job, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

#endif
