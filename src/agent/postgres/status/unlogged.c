/* Each unlogged relation has an init fork, so the names of the files tell, for all databases and without a login. An
 * empty table counts too: it may be filled at any moment. */

#include "unlogged.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "os/job.h"

#include <errno.h>
#include <glob.h>
#include <stdio.h>
#include <string.h>

enum { SEARCH_EVERY_MS = 1000 };

struct search_task {
    struct job job;
    char data_dir[PG_PATH_LEN];
    enum unlogged found;
};

/* A directory may vanish with its database. Any other failure ends the search. */
static int unreadable(const char *path, int error)
{
    (void)path;
    return error != ENOENT && error != ENOTDIR;
}

/* True also if the search fails. */
static bool may_have_match(const char *directory, const char *pattern)
{
    char full[3 * PG_PATH_LEN], *end = full;
    glob_t matches;
    int rv;

    for (const char *c = directory; *c != '\0'; c++) {
        if (strchr("*?[\\", *c) != NULL)
            *end++ = '\\';
        *end++ = *c;
    }
    snprintf(end, sizeof(full) - (size_t)(end - full), "%s", pattern);
    rv = glob(full, GLOB_NOSORT, unreadable, &matches);
    globfree(&matches);
    return rv != GLOB_NOMATCH;
}

static void search_run(struct job *job)
{
    struct search_task *search = (struct search_task *)(void *)job;
    bool some = may_have_match(search->data_dir, "/base/*/*_init") ||
                may_have_match(search->data_dir, "/pg_tblspc/*/PG_*/*/*_init");

    search->found = some ? UNLOGGED_SOME : UNLOGGED_NONE;
}

static void search_done(struct pg *pg, struct job *job)
{
    const struct search_task *search = (const struct search_task *)(void *)job;

    pg->unlogged.busy = false;
    if (!pg->unlogged.wanted || pg->facts.unlogged == search->found)
        return;
    pg->facts.unlogged = search->found;
    pg_changed(pg);
}

void unlogged_want(void *ctx, bool on)
{
    struct pg *pg = ctx;
    struct unlogged_watch *watch = &pg->unlogged;
    struct search_task search = {.job.run = search_run};

    watch->wanted = on;
    if (!on) {
        pg->facts.unlogged = UNLOGGED_UNKNOWN;
        watch->next_ms = 0;
        return;
    }
    if (watch->busy || pg_now_ms(pg) < watch->next_ms)
        return;
    memcpy(search.data_dir, pg->real_dir, sizeof(search.data_dir));
    watch->next_ms = pg_now_ms(pg) + SEARCH_EVERY_MS;
    watch->busy = job_submit(pg, JOB_COPY(search), search_done) == 0;
}
