/* Handles the old data directory that is set aside during a base backup, so that a failed copy does not destroy it. */
#ifndef PGQUORUM_OLD_DATA_H
#define PGQUORUM_OLD_DATA_H

#include "os/fs.h"

struct pg;

/* Finds out whether the data directory can wait at `aside` while a base backup replaces it. */
struct old_data_job {
    struct job job;
    char data_dir[PG_PATH_LEN], aside[PG_PATH_LEN];
    bool in_place;        /* the old data is in data_dir */
    bool exists;          /* there, or at `aside` since an earlier attempt */
    const char *obstacle; /* static; NULL none */
};

/* NULL when out of memory. */
struct job *old_data_job_new(const struct pg *pg, bool in_place);
/* After a base backup: removes the old data, or keeps it for a scrub if the order says so. NULL when out of memory. */
struct job *old_data_disposal_new(const struct pg *pg);

#endif
