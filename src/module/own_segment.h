/* Finds the standby's own copy of the WAL that it has replayed in one segment, and checks each of its records. */
#ifndef PGQUORUM_OWN_SEGMENT_H
#define PGQUORUM_OWN_SEGMENT_H

#include <stdbool.h>
#include <stdint.h>

struct segment_request {
    uint32_t segment_size, block_size;
    uint32_t timeline, replayed_timeline; /* the one that is about to be streamed, and that of the last record */
    uint64_t replayed_lsn;                /* the end of that record, which is inside the segment */
    uint64_t upstream_lsn;                /* where the upstream's WAL of `timeline` ends */
};

struct own_segment {
    int fd;              /* the caller closes it */
    uint32_t timeline;   /* in the file's name */
    uint64_t resume_lsn; /* the start of the last replayed record that begins before upstream_lsn */
};

/* The working directory must be the data directory. Returns false if no file has all records up to replayed_lsn with
 * the right CRCs and links, or if none of them begins before upstream_lsn. Otherwise the file is synced. */
__attribute__((visibility("hidden"))) bool own_segment_find(const struct segment_request *request,
                                                            struct own_segment *ret);

#endif
