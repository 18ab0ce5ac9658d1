/* Formats the progress of long work, with an estimate of the time left. */
#ifndef PGQUORUM_JOBS_PACE_H
#define PGQUORUM_JOBS_PACE_H

#include "pgquorum/base/limits.h"

#include <stdbool.h>
#include <stdint.h>

struct pace { /* starts zeroed */
    uint64_t first_ms;
    double first_percent;
    double percent;    /* at the last call */
    uint64_t lapse_ms; /* when the estimate that was made at that percentage is used up; 0 none */
    char text[NAME_LEN], left[NAME_LEN];
};
/* Formats progress, such as "45% of 1200 MB, about 3 min left", by the speed since the first call. */
const char *pace_text(struct pace *p, double percent, double total_bytes);
/* Only the end of that, from the comma; "" while there is no estimate. */
const char *pace_time_left(struct pace *p, double percent);
/* Whether the last text has an estimate that has run out without further progress. The next text has none. */
bool pace_lapsed(const struct pace *p);

#endif
