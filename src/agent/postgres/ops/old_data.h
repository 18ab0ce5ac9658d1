#ifndef PGQUORUM_OLD_DATA_H
#define PGQUORUM_OLD_DATA_H

#include "os/fs.h"

struct pg;

/* Finds out whether the data directory can wait at `aside` while a base backup replaces it. */
struct old_data_job {
    struct job job;
    char data_dir[PG_PATH_LEN], aside[PG_PATH_LEN];
    bool in_place;        /* the old data is in data_dir */
    bool damaged;         /* it goes to damaged_data_path() instead */
    bool exists;          /* there, or at `aside` since an earlier attempt */
    const char *obstacle; /* static; NULL none */
};

/* Its name is ours alone: what operators put aside themselves must not be removed with it. */
void old_data_path(const struct pg *pg, char ret[PG_PATH_LEN]);
/* Where damaged data waits until a scrub has found its replacement clean. No base backup removes it. */
void damaged_data_path(const char *data_dir, char ret[PG_PATH_LEN]);
/* Why the data cannot stay beside a new copy; NULL if it can. It blocks. */
const char *old_data_obstacle(const char *data_dir, bool damaged);
/* NULL when out of memory. */
struct job *old_data_job_new(const struct pg *pg, bool in_place);

#endif
