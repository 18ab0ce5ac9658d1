/* A rewind or base backup replaces a log in the data directory with the source's. On a former primary, that log is the
 * record of why it failed. So its directory is renamed into NEIGHBOUR_LOG first, and renamed back before the next
 * start, in place of the source's. That directory is the only state, so any step can be interrupted. */

#include "own_log.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "pgdata/files/kept_data.h"
#include "pgdata/files/neighbours.h"
#include "pgquorum/agent/support.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* The disk holds both logs until the start. The copy matters more, so ours may take only a part of the free space. */
enum { FREE_SPACE_DIVISOR = 10 };

struct own_log_task {
    struct job job;
    char data_dir[PG_PATH_LEN];
};

/* ---- in the thread pool ---- */

/* Returns the path of the collector's last file, relative to the data directory. False if it lies elsewhere. */
static bool log_file_inside(const char *data_dir, char ret[PG_PATH_LEN])
{
    char named[2 * PG_PATH_LEN], file[PG_PATH_LEN], top[PG_PATH_LEN];

    if (!collector_file_path(data_dir, named) || access(named, F_OK) != 0)
        return false;
    real_path(named, file);
    real_path(data_dir, top);
    if (!starts_with(file, top) || file[strlen(top)] != '/')
        return false;
    snprintf(ret, PG_PATH_LEN, "%s", file + strlen(top) + 1);
    return true;
}

static void aside_run(struct job *job)
{
    const char *data_dir = ((struct own_log_task *)(void *)job)->data_dir;
    char name[PG_PATH_LEN], aside[PG_PATH_LEN], from[PG_PATH_LEN], to[PG_PATH_LEN];
    bool has_directory;

    if (!log_file_inside(data_dir, name))
        return;
    /* A directory that only has the log somewhere below it could be a tablespace. */
    has_directory = strchr(name, '/') != NULL && strchr(name, '/') == strrchr(name, '/');
    name[strcspn(name, "/")] = '\0';
    neighbour_path(aside, data_dir, NEIGHBOUR_LOG);
    if (has_file(aside, name)) /* from an earlier attempt, so the one in the data directory is the source's */
        return;

    path_join(from, data_dir, name);
    if (!has_directory || text_listed(postgres_entries, name)) {
        job_error(job, ERR_INVALID, "it has no directory of its own");
    } else if (!disk_has_room(data_dir, FREE_SPACE_DIVISOR * kept_tree_bytes(from, true))) {
        job_error(job, ERR_NOSPACE, "the disk has too little free space");
    } else if ((mkdir(aside, 0700) != 0 && errno != EEXIST) || rename(from, path_join(to, aside, name)) != 0) {
        file_failed(job, "move it to", aside);
        (void)rmdir(aside);
    } else {
        job_log(job, "PostgreSQL's log is kept in %s until the next start", to);
    }
}

/* The source may have a link there. What that leads to on this host must stay. */
static int remove_copied_log(struct job *job, const char *copied_log)
{
    struct stat st;

    if (lstat(copied_log, &st) == 0 && S_ISDIR(st.st_mode))
        return directory_unlink(job, copied_log);
    return file_unlink(job, copied_log);
}

/* Data with a backup_label has not run since it was copied, so its log is the source's. Any other log stays. */
static void back_run(struct job *job)
{
    const char *data_dir = ((struct own_log_task *)(void *)job)->data_dir;
    char aside[PG_PATH_LEN], own[PG_PATH_LEN], copied_log[PG_PATH_LEN];
    dir_auto *list = opendir(neighbour_path(aside, data_dir, NEIGHBOUR_LOG));

    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        if (text_listed(postgres_entries, name))
            continue;
        path_join(own, aside, name);
        path_join(copied_log, data_dir, name);
        if (has_file(data_dir, "backup_label") && remove_copied_log(job, copied_log) != 0)
            return;
        if (rename(own, copied_log) != 0) {
            file_failed(job, "move back", own);
            return;
        }
    }
    (void)rmdir(aside);
}

/* ---- on the loop ---- */

static void submit(struct pg *pg, void (*run)(struct job *job), op_next ended, op_next after)
{
    struct own_log_task task = {.job.run = run};

    memcpy(task.data_dir, pg->data_dir, PG_PATH_LEN);
    op_enter(pg, NULL, after);
    op_job(pg, JOB_COPY(task), ended);
}

static void go_on(struct pg *pg)
{
    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    pg->op.result.errmsg[0] = '\0';
    op_return(pg, 0);
}

static void aside_ended(struct pg *pg, int err)
{
    if (err != 0 && pg->op.abort_err == 0) {
        log_warning(pg->cfg.log,
                    "cannot keep PostgreSQL's log through the rejoin: %s; set log_directory to a "
                    "directory outside the data directory",
                    pg->op.result.errmsg);
    }
    go_on(pg);
}

static void back_ended(struct pg *pg, int err)
{
    if (err != 0 && pg->op.abort_err == 0) {
        log_warning(pg->cfg.log,
                    "PostgreSQL's log from before a rejoin stays beside the data directory; remove it "
                    "when you have read it: %s",
                    pg->op.result.errmsg);
    }
    go_on(pg);
}

void seq_own_log_aside(struct pg *pg, op_next after)
{
    submit(pg, aside_run, aside_ended, after);
}

void seq_own_log_back(struct pg *pg, op_next after)
{
    submit(pg, back_run, back_ended, after);
}
