/* A member regularly compares its relation files with other members', to notice data that it has lost
 * (src/jobs/compare/compare.h). This module has the result, and decides when the next comparison is due. Pure. */
#ifndef PGQUORUM_COMPARISON_H
#define PGQUORUM_COMPARISON_H

#include "pgquorum/base/json_struct.h"

/* What the members other than the holder have of the pages that this member lacks. Stored: add at the end only. */
enum thirds {
    THIRDS_UNKNOWN,
    THIRDS_LACK, /* one is confirmed to lack them all, and none has any */
    THIRDS_HAVE,
};

/* clang-format off */
/* Part of it is stored in a scrub's record: never change a name. */
#define COMPARISON(X) \
    X(U64, ended_us) \
    X(TEXT, holder) X(TEXT, lacks) /* a member that has what this one lacks, and a description of it; "" none */ \
    X(U64, thirds) /* with a holder: an enum thirds */ \
    X(TEXT, error) /* why comparisons keep failing, or a difference that a scrub could not decide; "" none */ \
    X(FLAG, alone) /* there is no other member */ \
    X(FLAG, failed) /* there are others, and none could be compared, ... */ \
    X(JSON, uncompared) /* ... or else an array with the names of those that could not */
JSON_STRUCT(comparison, COMPARISON)
/* clang-format on */

/* Whether the comparison has not covered this member. A failed comparison has covered none. */
bool comparison_left_out(const struct comparison *c, const char *member);

enum {
    COMPARISON_EVERY_MS = 300000,
    COMPARISON_SETTLE_MS = 5000, /* a new primary is left alone for so long */
    COMPARISON_RETRY_MS = 5000,  /* doubles with each failure */
    COMPARISON_FAILURES = 6,     /* after so many failures in a row, the error is reported */
};

struct comparison_schedule { /* starts zeroed */
    uint64_t epoch, servers; /* the last arguments of comparison_due(); a change restarts the schedule */
    uint64_t settled_ms, next_ms;
    unsigned failures;
};

/* `epoch` is that of the leader lock. `servers` changes when a server of the comparison starts, reloads or joins it. */
bool comparison_due(struct comparison_schedule *s, uint64_t epoch, uint64_t servers, uint64_t now_ms);
/* `result` is NULL after an error or a cancellation. */
void comparison_ended(struct comparison_schedule *s, const struct comparison *result, uint64_t now_ms);

#endif
