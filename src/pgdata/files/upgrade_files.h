/* A host's directories during a major upgrade. The jobs of src/jobs/upgrade/ make the new data directory beside the old
 * one, and the agent chooses between the two when the log shows the outcome.
 *
 *   upgrade_begin ──► unresolved ──► upgrade_resolve ──► resolved ──► upgrade_discard
 *
 * Unresolved data is never started. All functions block, and can be repeated after a crash at any point. Those with a
 * `job` argument return 0, or job->err with a message. */
#ifndef PGQUORUM_UPGRADE_FILES_H
#define PGQUORUM_UPGRADE_FILES_H

#include "os/fs.h"

#include <stdint.h>

struct upgrade_paths {
    char data[PG_PATH_LEN];  /* the data directory, without links */
    char work[PG_PATH_LEN];  /* beside it; has all that the upgrade creates, except in tablespaces */
    char other[PG_PATH_LEN]; /* in `work`: the new data directory, and after the switch the old one */
};

void upgrade_paths(const char *data_dir, struct upgrade_paths *ret);
/* Creates `work` and takes its lock for the calling job. Whoever takes the lock next first ends this process and all
 * that it starts from now on, so that two steps never work on the directories at once. */
int upgrade_hold(struct job *job, const struct upgrade_paths *paths);
bool upgrade_is_held(const char *data_dir);
/* Makes the data unresolved. The tablespaces' directories for version `to` are ours from now on; 0: none. Refuses
 * once the new directory is complete. */
int upgrade_begin(struct job *job, const struct upgrade_paths *paths, unsigned to);
/* A cancel will put back this state file of a logical slot, and what its decoding needs. */
int upgrade_save_slot(struct job *job, const struct upgrade_paths *paths, const char *name, const char *state);
/* Syncs the file systems of a data directory. An early call leaves less to the next one. */
int upgrade_sync(struct job *job, const char *data_dir);
/* Makes the new directory durable, and then eligible for the switch. */
int upgrade_complete(struct job *job, const struct upgrade_paths *paths, uint64_t system_id);
bool upgrade_is_complete(const struct upgrade_paths *paths);
bool upgrade_unresolved(const char *data_dir);
/* Switches to the new directory if it is complete and has the cluster's system identifier. Otherwise it ends
 * pg_upgrade and its servers, and makes the old directory startable again. */
int upgrade_resolve(struct job *job, const char *data_dir, uint64_t system_id);
/* For an empty data directory. Renames `work`, with its marker, to a directory that only the operator deletes. */
int upgrade_abandon(struct job *job, const char *data_dir);
bool upgrade_resolved(const char *data_dir); /* and not yet discarded */
/* Whether no outcome of the upgrade needs `path`: it is no tablespace of the version in use, and the cluster cannot be
 * about to switch to the new directory. */
bool upgrade_is_unused(const char *data_dir, const char *path);
/* Removes `work`, and the tablespaces' directories for the version that is not in use. Refuses while unresolved. */
int upgrade_discard(struct job *job, const char *data_dir);

#endif
