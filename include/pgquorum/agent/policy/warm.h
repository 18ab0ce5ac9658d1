/* When a standby runs the job "warm", which loads the primary's cached blocks so that queries are fast after a failover
 * (docs/reference/postgresql.md#warm-standbys). The pauses between rounds limit the cost for both servers. Pure. */
#ifndef PGQUORUM_WARM_H
#define PGQUORUM_WARM_H

#include "pgquorum/base/json_struct.h"

/* clang-format off */
#define WARM_RESULT(X) \
    X(FLAG, no_module) X(FLAG, serves_reads) \
    X(COUNT, buffers) X(COUNT, files) /* blocks in shared buffers, and only in the kernel's cache */ \
    X(U64, skipped) /* relations */ \
    X(U64, list_ms) X(U64, load_ms) /* the primary's time, and the standby's without its pauses */
JSON_STRUCT(warm_result, WARM_RESULT)
/* clang-format on */

enum {
    WARM_PRIMARY_SHARE = 200, /* all standbys together take at most this part of one of the primary's processors */
    WARM_OWN_SHARE = 50,      /* a standby loads for at most this part of its time, ... */
    WARM_CREDIT_MS = 600000,  /* ... of which it can save up so much, to follow a sudden change */
    WARM_SETTLE_MS = 5000,    /* a new primary is left alone for so long */
    WARM_PAUSE_MIN_MS = 500,
    WARM_PAUSE_MAX_MS = 3600000,
};

struct warm_source {
    uint64_t epoch;         /* of the leader lock */
    uint64_t intake;        /* the primary's CACHE_INTAKE_QUERY */
    uint64_t postmaster_us; /* this standby's */
};

struct warm_schedule {         /* starts zeroed */
    uint64_t epoch;            /* as last seen */
    struct warm_source loaded; /* at the start of the last round; zero if that has failed */
    uint64_t next_ms;
    uint64_t credit_ms, credit_at_ms;
    unsigned failures;
};

/* Whether a round may begin. None does while the primary's cache stays as it was. */
bool warm_due(struct warm_schedule *s, const struct warm_source *now, uint64_t now_ms);
/* `result` is NULL after an error or a cancellation. */
void warm_ended(struct warm_schedule *s, const struct warm_result *result, unsigned standbys, uint64_t now_ms);

#endif
