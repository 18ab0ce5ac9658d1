/* A long pause between two backups (S41). Pure.
 *
 * Either the hosts were switched off, or all have booted with a clock in the future, and no member can tell which. So
 * we do what is harmless in both cases. The pause does not count towards `keep`, or the first backup after it would
 * expire all others but one. And that backup is incremental, because pgBackRest lets a full backup with the right date
 * follow an incremental one from the future, but not a full one. */
#ifndef PGQUORUM_BACKUP_PAUSE_H
#define PGQUORUM_BACKUP_PAUSE_H

#include "pgquorum/agent/job_results.h"
#include "pgquorum/config/backup.h"

/* Whether the time between these two dates is such a pause. Without a schedule there is none. */
bool backup_pause_between(const struct backup_settings *s, uint64_t earlier_s, uint64_t later_s);
/* `keep` in whole days, extended by the pauses that fall into it. `backups` are backup_rows, the oldest first. */
uint64_t backup_days_kept(const struct backup_settings *s, const json_t *backups, uint64_t now_s);
/* Whether a full backup should wait, as it does from a pause until one of its intervals has passed. */
bool backup_full_postponed(const struct backup_settings *s, const struct repository_report *seen, uint64_t now_s);

/* When the interval of the schedule ends in which this time lies. `every_s` is one of the settings, and not 0. */
int64_t backup_interval_end(const struct backup_settings *s, int64_t every_s, uint64_t at_s);

#endif
