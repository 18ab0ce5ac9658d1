#include "old_data.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "pgdata/files/kept_data.h"
#include "pgdata/files/neighbours.h"

#include <stdio.h>
#include <unistd.h>

static void old_data_run(struct job *job)
{
    struct old_data_job *old = (struct old_data_job *)(void *)job;

    old->exists = old->in_place || directory_empty(old->aside) <= 0;
    old->obstacle = old->in_place ? old_data_obstacle(old->data_dir) : NULL;
}

struct job *old_data_job_new(const struct pg *pg, bool in_place)
{
    struct old_data_job old = {.job.run = old_data_run, .in_place = in_place};

    snprintf(old.data_dir, sizeof(old.data_dir), "%s", pg->data_dir);
    neighbour_path(old.aside, pg->data_dir, NEIGHBOUR_OLD);
    return JOB_COPY(old);
}

struct disposal {
    struct job job;
    char data_dir[PG_PATH_LEN];
    struct pg_keep keep;
};

/* Keeps the old data until a scrub finds the new copy clean, or removes it. Data that did not have to outlast the
 * copying (keep.until_copied) is kept only if no earlier copy is kept and the disk has room. After a failure the
 * directory stays where it is, and the next clean scrub removes it there. */
static void disposal_run(struct job *job)
{
    const struct disposal *d = (const struct disposal *)(void *)job;
    bool has_place = !kept_has_old_data(d->data_dir) && kept_fits(d->data_dir);
    char old[PG_PATH_LEN], kept[PG_PATH_LEN];

    neighbour_path(old, d->data_dir, NEIGHBOUR_OLD);
    /* The old data may be the only good copy until a scrub has found the new one clean (S98). */
    if (d->keep.until_clean && (d->keep.until_copied || has_place))
        (void)rename(old, neighbour_path(kept, d->data_dir, NEIGHBOUR_KEPT));
    else if (data_delete(job, d->data_dir, old, PROOF_GIVEN_UP, NULL) != 0)
        job_log(job, "%s", job->errmsg);
    job->err = 0; /* the base backup has succeeded */
}

struct job *old_data_disposal_new(const struct pg *pg)
{
    struct disposal disposal = {.job.run = disposal_run, .keep = pg->op.order.keep};

    if (pg->facts.control.valid && !pg->facts.control.checksums) /* no scrub would ever find the new copy clean */
        disposal.keep.until_clean = false;
    snprintf(disposal.data_dir, sizeof(disposal.data_dir), "%s", pg->data_dir);
    return JOB_COPY(disposal);
}
