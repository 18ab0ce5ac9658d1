/* Keeps long work, such as a scrub or a proof, at a number of bytes a second. Pure. */
#ifndef PGQUORUM_JOBS_RATE_LIMIT_H
#define PGQUORUM_JOBS_RATE_LIMIT_H

#include <stdint.h>

struct rate_limit {
    uint64_t rate; /* 0: no limit */
    double due_ms; /* when the bytes so far are paid for; starts as the present time */
};

/* Counts bytes that were moved since the last call, and returns how long the work must now pause. No burst makes up
 * for a slow phase. */
uint64_t rate_limit_pause_ms(struct rate_limit *limit, uint64_t bytes, uint64_t now_ms);

#endif
