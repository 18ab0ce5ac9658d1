#include "disk.h"

#include "include_file.h"
#include "os/fs.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct disk_task {
    struct work work; /* must be first: the callbacks cast it to the task */
    enum disk_action action;
    char *path, *text;
    json_t *beside;
    struct job outcome;
    disk_cb cb;
    void *ctx;
};

static char *read_if_present(struct disk_task *task, const char *path)
{
    char *text = file_read(path, NULL);

    if (text == NULL && errno != ENOENT)
        file_failed(&task->outcome, "read", path);
    return text;
}

/* Writes a file unless it has contents that are not pgquorum's. Without a text, it only creates a missing file. */
static void write_own(struct disk_task *task, const char *path, const char *present, const char *text, int mode)
{
    if (present != NULL && present[0] != '\0' && !starts_with(present + 1, " Written by pgquorum")) {
        errmsg_set(task->outcome.errmsg, "%s was not written by pgquorum: empty it, or change pgbouncer.include_file",
                   path);
    } else if (task->outcome.errmsg[0] == '\0' && (present == NULL || (text != NULL && strcmp(present, text) != 0))) {
        write_through_link(&task->outcome, path, text != NULL ? text : INCLUDE_FILE_HEADER, mode | FILE_SECRET, false);
    }
}

/* An error with another file must not keep the route from changing, so the task returns it as its text. */
static void write_include(struct disk_task *task)
{
    char path[PATH_MAX], *present, *trouble;

    EACH_PAIR(task->beside, name, text) {
        snprintf(path, sizeof(path), "%.*s/%s", (int)(strrchr(task->path, '/') - task->path), task->path, name);
        present = read_if_present(task, path);
        write_own(task, path, present, json_string_value(text), 0600);
        free(present);
    }
    trouble = strdup(task->outcome.errmsg);
    memset(&task->outcome, 0, sizeof(task->outcome));
    present = read_if_present(task, task->path);
    if (present != NULL && task->text != NULL)
        include_file_replace_wildcard(task->text, present);
    write_own(task, task->path, present, task->text, 0644);
    free(present);
    text_replace(&task->text, trouble);
}

static void run(struct work *work)
{
    struct disk_task *task = (struct disk_task *)work;

    switch (task->action) {
    case DISK_READ:
        task->text = read_if_present(task, task->path);
        break;
    case DISK_WRITE:
    case DISK_SYNC:
        write_atomically(&task->outcome, task->path, task->text, 0600 | FILE_SECRET, task->action == DISK_SYNC);
        break;
    case DISK_REMOVE:
        file_unlink(&task->outcome, task->path);
        break;
    case DISK_INCLUDE:
        write_include(task);
        break;
    }
}

static void disk_task_free(struct disk_task *task)
{
    free(task->path);
    free(task->text);
    json_decref(task->beside);
    free(task);
}

static void done(struct work *work)
{
    struct disk_task *task = (struct disk_task *)work;

    if (task->cb != NULL)
        task->cb(task->ctx, task->outcome.errmsg, task->text);
    disk_task_free(task);
}

struct disk_task *disk_start(const struct port_work *work, enum disk_action action, const char *path, const char *text,
                             const json_t *beside, disk_cb cb, void *ctx)
{
    struct disk_task *task = malloc(sizeof(*task));

    if (task == NULL)
        return NULL;
    *task = (struct disk_task){.work = {.run = run, .done = done}, .action = action, .cb = cb, .ctx = ctx};
    task->path = strdup(path);
    task->text = text != NULL ? strdup(text) : NULL;
    task->beside = json_deep_copy(beside);
    if (task->path == NULL || (text != NULL && task->text == NULL) || (beside != NULL && task->beside == NULL)) {
        disk_task_free(task);
        return NULL;
    }
    work->submit(work->ctx, &task->work);
    return task;
}

void disk_abandon(struct disk_task *task)
{
    if (task != NULL)
        task->cb = NULL;
}
