/* The disk reserve (pgquorum/agent/policy/reserve.h) consists of files that only occupy space, so that the operator can
 * release it when a disk is full. These functions block.
 *
 * Each file system with the data directory, its WAL or a tablespace gets one file. It lies beside that directory, or
 * else in raft.data_dir if that is on the same file system, so that no backup or rewind copies it. */
#ifndef PGQUORUM_OS_RESERVE_FILES_H
#define PGQUORUM_OS_RESERVE_FILES_H

#include "pgquorum/raft/status.h"

enum reserve_action {
    RESERVE_MEASURE,
    RESERVE_FILL,    /* as far as there is room; a file shrinks only to a smaller setting */
    RESERVE_TRICKLE, /* frees a little of each */
    RESERVE_FREE,    /* all but a small remainder, which does not count as held */
    RESERVE_SPEND,   /* some of that remainder: `reinit` must write a few files before it may delete anything */
    RESERVE_LEND,    /* frees some of the file on the WAL's disk; only through reserve_files_lend() */
    RESERVE_DELETE,
};

/* Applies the action to every file. `setting` is disk_reserve. Sets held, wanted, fits and error in *ret. */
void reserve_files_run(const char *data_dir, const char *raft_dir, enum reserve_action action, uint64_t setting,
                       struct reserve_status *ret);

/* Likewise, but leaves the file on the WAL's disk at least `loan` bytes short, as far as it has them. */
void reserve_files_lend(const char *data_dir, const char *raft_dir, uint64_t loan, uint64_t setting,
                        struct reserve_status *ret);

/* A marker file keeps a release across restarts of the agent. It is empty, so that it fits on a full disk. */
bool reserve_is_marked(const char *raft_dir);
/* Sets the error if it fails. */
void reserve_mark(const char *raft_dir, bool released, struct reserve_status *status);

#endif
