#include "disk.h"

#include "include_file.h"
#include "os/fs.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct disk_job {
    struct work work; /* first */
    enum disk_action action;
    char *path, *text;
    struct job outcome;
    disk_cb cb;
    void *ctx;
};

static char *read_if_present(struct disk_job *job)
{
    size_t len;
    char *text = file_read(job->path, &len);

    if (text == NULL && errno != ENOENT)
        file_failed(&job->outcome, "read", job->path);
    return text;
}

static void write_include(struct disk_job *job)
{
    static const char ours[] = "; Written by pgquorum";
    char *present = read_if_present(job);

    if (present != NULL && present[0] != '\0' && strncmp(present, ours, strlen(ours)) != 0)
        errmsg_set(job->outcome.errmsg, "%s was not written by pgquorum: empty it, or change pgbouncer.include_file",
                   job->path);
    else if (job->outcome.err == 0 && (present == NULL || (job->text != NULL && strcmp(present, job->text) != 0)))
        write_atomically(&job->outcome, job->path, job->text != NULL ? job->text : INCLUDE_FILE_HEADER,
                         0644 | FILE_SECRET, false);
    free(present);
}

static void run(struct work *work)
{
    struct disk_job *job = (struct disk_job *)work;

    switch (job->action) {
    case DISK_READ:
        job->text = read_if_present(job);
        break;
    case DISK_WRITE:
    case DISK_SYNC:
        write_atomically(&job->outcome, job->path, job->text, 0600 | FILE_SECRET, job->action == DISK_SYNC);
        break;
    case DISK_REMOVE:
        if (unlink(job->path) != 0 && errno != ENOENT)
            file_failed(&job->outcome, "remove", job->path);
        break;
    case DISK_INCLUDE:
        write_include(job);
        break;
    }
}

static void disk_job_free(struct disk_job *job)
{
    free(job->path);
    free(job->text);
    free(job);
}

static void done(struct work *work)
{
    struct disk_job *job = (struct disk_job *)work;

    if (job->cb != NULL)
        job->cb(job->ctx, job->outcome.errmsg, job->text);
    disk_job_free(job);
}

struct disk_job *disk_start(const struct port_work *work, enum disk_action action, const char *path, const char *text,
                            disk_cb cb, void *ctx)
{
    struct disk_job *job = malloc(sizeof(*job));

    if (job == NULL)
        return NULL;
    *job = (struct disk_job){.work = {.run = run, .done = done}, .action = action, .cb = cb, .ctx = ctx};
    job->path = strdup(path);
    job->text = text != NULL ? strdup(text) : NULL;
    if (job->path == NULL || (text != NULL && job->text == NULL)) {
        disk_job_free(job);
        return NULL;
    }
    work->submit(work->ctx, &job->work);
    return job;
}

void disk_abandon(struct disk_job *job)
{
    if (job != NULL)
        job->cb = NULL;
}
