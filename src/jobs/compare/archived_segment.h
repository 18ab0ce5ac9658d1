/* Fetches a WAL segment that another member has removed. The job must work in the data directory. */
#ifndef PGQUORUM_ARCHIVED_SEGMENT_H
#define PGQUORUM_ARCHIVED_SEGMENT_H

#include "jobs/common/job.h"

#include <stdint.h>

/* The timeline whose file of this segment is complete, for a server on `timeline` with that history file. */
uint32_t segment_timeline(const char *history, uint32_t timeline, uint64_t segment, uint32_t segment_size);
/* Whether the job's input has a "restore_command". */
bool job_has_archive(const struct backup_job *job);
/* Returns a descriptor of a file without a name; -1 if the archive lacks the segment, or does not answer in time. */
int archived_segment_open(const struct backup_job *job, const char *name, uint64_t limit_ms);

#endif
