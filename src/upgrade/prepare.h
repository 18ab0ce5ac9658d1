/* What the conversion needs from the preparation of an upgrade. The job's argument "to" is the new major version. */
#ifndef PGQUORUM_UPGRADE_PREPARE_H
#define PGQUORUM_UPGRADE_PREPARE_H

#include "backup/job.h"

/* The argument "bin_dir", or where the job "upgrade_check" has found the new programs. */
const char *upgrade_new_bin_dir(const struct backup_job *job);
/* job->bin_dir, unless that stands for PATH. */
const char *upgrade_old_bin_dir(const struct backup_job *job);
/* Copies this member's configuration files into `new_dir`, without the parameters that the new version lacks. Nothing
 * is synced. False with a message. */
bool upgrade_carry_settings(struct backup_job *job, const char *new_dir);

#endif
