/* Finds out whether this member lacks files or pages that another member has (src/jobs/compare/README.md). */
#ifndef PGQUORUM_BACKUP_COMPARE_H
#define PGQUORUM_BACKUP_COMPARE_H

#include "relations.h"

/* Whether a page or file that this member lacks is of interest. */
struct suspect_filter {
    bool (*counts)(const void *ctx, const struct suspect *s);
    const void *ctx;
};

/* The working directory must be the data directory. `zeroes` are the pages that a scrub has read as zeroes; with NULL,
 * only a sample of recently written files is read. Without a filter, all that is missing counts. Returns a struct
 * comparison. */
json_t *compare_with_members(struct backup_job *job, const struct suspects *zeroes,
                             const struct suspect_filter *filter);

/* A restartpoint writes the pages up to the primary's last checkpoint. Without one, fewer pages can be compared. */
void flush_standby(struct backup_job *job, PGconn *conn);
/* Opens a file for reads of whole pages into aligned memory, which neither use the cache nor displace what it holds. */
int open_uncached(const char *file);

#endif
