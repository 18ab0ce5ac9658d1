#include "disk.h"

#include "include_file.h"
#include "os/fs.h"
#include "pgquorum/json.h"
#include "pgquorum/text.h"

#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>

struct disk_job {
    struct work work; /* first */
    enum disk_action action;
    char *path, *text;
    json_t *beside;
    struct job outcome;
    disk_cb cb;
    void *ctx;
};

static char *read_if_present(struct disk_job *job, const char *path)
{
    char *text = file_read(path, NULL);

    if (text == NULL && errno != ENOENT)
        file_failed(&job->outcome, "read", path);
    return text;
}

/* Without a text it only creates the file. */
static void write_own(struct disk_job *job, const char *path, const char *present, const char *text, int mode)
{
    if (present != NULL && present[0] != '\0' && !starts_with(present + 1, " Written by pgquorum"))
        errmsg_set(job->outcome.errmsg, "%s was not written by pgquorum: empty it, or change pgbouncer.include_file",
                   path);
    else if (job->outcome.errmsg[0] == '\0' && (present == NULL || (text != NULL && strcmp(present, text) != 0)))
        write_atomically(&job->outcome, path, text != NULL ? text : INCLUDE_FILE_HEADER, mode | FILE_SECRET, false);
}

/* Trouble with another file must not keep the route from changing, so it becomes the job's text. */
static void write_include(struct disk_job *job)
{
    char path[PATH_MAX], *present, *trouble;

    EACH_PAIR(job->beside, name, text) {
        snprintf(path, sizeof(path), "%.*s/%s", (int)(strrchr(job->path, '/') - job->path), job->path, name);
        present = read_if_present(job, path);
        write_own(job, path, present, json_string_value(text), 0600);
        free(present);
    }
    trouble = strdup(job->outcome.errmsg);
    memset(&job->outcome, 0, sizeof(job->outcome));
    present = read_if_present(job, job->path);
    if (present != NULL && job->text != NULL)
        include_file_replace_wildcard(job->text, present);
    write_own(job, job->path, present, job->text, 0644);
    free(present);
    text_replace(&job->text, trouble);
}

static void run(struct work *work)
{
    struct disk_job *job = (struct disk_job *)work;

    switch (job->action) {
    case DISK_READ:
        job->text = read_if_present(job, job->path);
        break;
    case DISK_WRITE:
    case DISK_SYNC:
        write_atomically(&job->outcome, job->path, job->text, 0600 | FILE_SECRET, job->action == DISK_SYNC);
        break;
    case DISK_REMOVE:
        file_unlink(&job->outcome, job->path);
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
    json_decref(job->beside);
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
                            const json_t *beside, disk_cb cb, void *ctx)
{
    struct disk_job *job = malloc(sizeof(*job));

    if (job == NULL)
        return NULL;
    *job = (struct disk_job){.work = {.run = run, .done = done}, .action = action, .cb = cb, .ctx = ctx};
    job->path = strdup(path);
    job->text = text != NULL ? strdup(text) : NULL;
    job->beside = json_deep_copy(beside);
    if (job->path == NULL || (text != NULL && job->text == NULL) || (beside != NULL && job->beside == NULL)) {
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
