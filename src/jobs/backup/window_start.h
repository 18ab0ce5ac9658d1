/* Notices that the oldest backups or their WAL vanish early. The repository keeps no trace of that, because pgBackRest
 * forgets a backup without a manifest, so each member remembers where the restorable window began. Blocking. */
#ifndef PGQUORUM_BACKUP_WINDOW_START_H
#define PGQUORUM_BACKUP_WINDOW_START_H

#include "jobs/common/job.h"

/* `info` is pgbackrest_info(), and `start_s` the window's present start. Returns the times that were lost as a new
 * window_gap, until the window is as long as `keep` again; otherwise NULL. */
json_t *window_start_watch(const struct backup_job *job, const json_t *info, uint64_t start_s, uint64_t now_s);

#endif
