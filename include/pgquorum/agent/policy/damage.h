/* What a member knows about damaged pages in its data directory. Pure; services/health/damage_store.c keeps it on disk.
 *
 *            ┌─► SUSPECTED ─► CONFIRMED ─► REPLACED      a report; a scrub's second read; a base backup
 *   NONE ────┤                                │
 *    ▲       └─► RETURNED ◄───────────────────┘          confirmed in the new copy, or soon after a repair
 *    └── from each state, and only by a scrub that finds nothing (S73)
 *
 * Apart from that, it knows whether it lacks pages that another member has:
 *
 *   UNCOMPARED ─► COMPLETE ─► INCOMPLETE     which only a base backup ends, or a scrub that has reached that member */
#ifndef PGQUORUM_DAMAGE_H
#define PGQUORUM_DAMAGE_H

#include "pgquorum/agent/policy/comparison.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/raft/status.h"

enum { DAMAGE_RETURN_DAYS = 30 };

/* clang-format off */
/* The names are stored: never change one. */
#define DAMAGE_RECORD(X) \
    X(U64, state) X(TEXT, what) X(U64, scrubbed_us) X(U64, healed_us) /* as in struct damage_status */ \
    X(U64, completeness) X(TEXT, lacks) X(TEXT, holder) /* likewise, and the member that has what it lacks */ \
    X(FLAG, disputes) /* another member lacks that too, so the holder may be the one that is wrong */ \
    X(U64, compared_us) /* the end of the newest scrub's comparison that it has taken */ \
    X(TEXT, failure) X(U64, backup) X(U64, clone) /* the newest reports that it has taken, ... */ \
    X(U64, reported_us) /* ... and when the last came; each report changes this */ \
    X(FLAG, reported) /* in place of that time before 0.6.0: one has come during a scrub */
JSON_STRUCT(damage_record, DAMAGE_RECORD)
/* clang-format on */

struct damage_news {
    uint64_t wall_us;
    const char *failure;       /* CHECKSUM_FAILURE_QUERY; "" none or unknown */
    const char *read_error;    /* a read error that was not in earlier news; NULL none */
    uint64_t backup;           /* the ID of the newest procedure whose backup has read bad pages here; 0 none */
    uint64_t clone;            /* identifies another member's base backup that has read bad pages here; 0 none */
    bool replacing;            /* a base backup is being written in place of the data */
    struct scrub_result scrub; /* of this member's newest scrub; ended_us 0: none */
    struct comparison files;   /* of a job "compare" that has ended since the last news; likewise */
};

/* Returns the record as updated by the news. The result borrows its texts from the arguments. */
struct damage_record damage_advance(struct damage_record known, const struct damage_news *news);

#endif
