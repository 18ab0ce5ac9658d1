/* Finds out whether the archive refuses a segment only because it has an equally good copy (archive_status.h). */
#ifndef PGQUORUM_REFUSED_SEGMENT_H
#define PGQUORUM_REFUSED_SEGMENT_H

#include "os/child.h"
#include "pgdata/wal/backlog_files.h"

struct pg;

typedef void refused_segment_cb(struct pg *pg, const char *name);

struct refused_segment {
    bool busy;
    struct child *child;
    int postmaster; /* the check ends with it */
    char dir[BACKLOG_PATH_LEN], name[BACKLOG_NAME_LEN];
    refused_segment_cb *copy_suffices;
    uint64_t retry_ms, pause_ms; /* after a check that has freed nothing */
};

/* Archiving the segment `name` in `dir`, which is relative to the data directory, has failed. Fetches the archive's
 * copy in the background, and calls `copy_suffices` if ours may leave the backlog. Does nothing while a check runs, or
 * soon after one that has freed nothing, so call it again as long as the failure lasts. */
void refused_segment_check(struct pg *pg, const char *dir, const char *name, refused_segment_cb *copy_suffices);
/* The backlog is empty, so the next failure is checked at once. */
void refused_segment_reset(struct pg *pg);
void refused_segment_close(struct pg *pg);

#endif
