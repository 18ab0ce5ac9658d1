/* Gives an archive status to the segments in pg_wal that lack one, as archive_status.h decides. */
#ifndef PGQUORUM_UNMARKED_SEGMENTS_H
#define PGQUORUM_UNMARKED_SEGMENTS_H

#include "os/job.h"
#include "pgdata/wal/archive_status.h"
#include "pgdata/wal/segment.h"

struct marked_segments {
    unsigned count;
    char newest[WAL_NAME_LEN];
};

/* `dir` is the pg_wal of a standby that is about to be promoted. Blocks. Returns 0 or job->err; *ret is valid in both
 * cases. */
int unmarked_segments_mark(struct job *job, const char *dir, const struct promoted_wal *wal, uint32_t block_size,
                           struct marked_segments *ret);

#endif
