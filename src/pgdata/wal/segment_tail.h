/* Finds where the records in one segment file end, to zero the rest or to compare the file with a copy. These functions
 * block, and may read the whole file. */
#ifndef PGQUORUM_SEGMENT_TAIL_H
#define PGQUORUM_SEGMENT_TAIL_H

#include "pgdata/wal/archive_status.h"

#include <stdbool.h>
#include <stdint.h>

struct open_segment {
    int fd;
    uint64_t number;
    uint32_t size, block_size;
};

/* With SEGMENT_SWITCHED, *ret_end is the offset behind the switch record. Of a full segment, only one page header is
 * read. */
enum segment_content segment_content(const struct open_segment *segment, uint32_t *ret_end);
/* Overwrites the file from `offset` on, and does not sync it. False with errno. */
bool segment_zero_from(const struct open_segment *segment, uint32_t offset);
/* COPY_UNKNOWN if a file cannot be read, or is not of a segment's size. */
enum copy_verdict segment_compare(const struct open_segment *own, int copy_fd);

#endif
