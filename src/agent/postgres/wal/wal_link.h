#ifndef PGQUORUM_WAL_LINK_H
#define PGQUORUM_WAL_LINK_H

/* Keeps a pg_wal that is a symbolic link when a base backup replaces the data directory. Its target is recorded in a
 * file beside the marker of the unfinished copy, so that it survives an interruption. */

#include "os/fs.h"

#include <limits.h>
#include <stdbool.h>

struct files;
struct job;
struct pg;

struct wal_link {
    char target[PATH_MAX];    /* "" if there is no link to keep */
    char marker[PG_PATH_LEN]; /* sure_marker() */
    bool linked;              /* the link existed when this operation began: the target's contents may be replaced */
};

/* A step of the operation, before anything is removed: fills *ret. */
void seq_wal_link_find(struct pg *pg, struct wal_link *ret, void (*after)(struct pg *pg, int err));
/* In the pool. If the new pg_wal is a plain directory, moves its contents to the target and links it. Returns 0 or
 * job->err. */
int wal_link_restore(struct job *job, const struct wal_link *link, const char *data_dir);
/* Adds the emptying of the target, if it was linked. A method with keep_data may have removed the link and left the old
 * WAL. */
void wal_link_clear(struct files *files, const struct pg *pg, const struct wal_link *link);
/* Adds the removal of the record. */
void wal_link_forget(struct files *files, const struct pg *pg);

#endif
