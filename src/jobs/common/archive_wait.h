/* Watches a backup while pgBackRest waits for the WAL archive. pgBackRest has one time limit, which cannot tell an
 * archive that is behind from a dead one. So it gets a long limit, and we look whether the archive advances.
 *
 * Before the first file is copied, a minute without a new segment ends the backup, since nothing is lost. After the
 * last file it is only reported, since hours of work are at stake. */
#ifndef PGQUORUM_JOBS_ARCHIVE_WAIT_H
#define PGQUORUM_JOBS_ARCHIVE_WAIT_H

#include "pgquorum/base/limits.h"

#include <stdbool.h>
#include <stdint.h>

#define ARCHIVE_WAIT_OPTION "--archive-timeout=900"

enum archive_phase { ARCHIVE_NOT_AWAITED, ARCHIVE_BEFORE_FILES, ARCHIVE_AFTER_FILES };

struct archive_wait { /* starts zeroed */
    enum archive_phase phase;
    uint64_t advanced_ms, sample_ms; /* when the wait began or the archive advanced; when to sample it next */
    char newest[NAME_LEN];
};

/* Takes each line of pgBackRest's log. */
void archive_wait_line(struct archive_wait *w, const char *line, uint64_t now_ms);
bool archive_wait_needs_sample(const struct archive_wait *w, uint64_t now_ms);
/* Takes the archive's newest segment, "" if that is unknown. Returns whether the archive has stood still for a
 * minute. */
bool archive_wait_sample(struct archive_wait *w, const char *newest, uint64_t now_ms);

#endif
