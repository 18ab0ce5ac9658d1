/* What can be known of a data directory from its files: its version, pg_control and history,
 * and what lies beside it. */
#ifndef PGQUORUM_DATA_FACTS_H
#define PGQUORUM_DATA_FACTS_H

#include "pgquorum/base/limits.h"
#include "pgquorum/base/text_code.h"

#include <stdbool.h>
#include <stdint.h>

enum {
    PG_OLDEST_MAJOR = 12,
    PG_NEWEST_MAJOR = 19,
    PG_RESERVES_SLOT = 19, /* from this version, PG_CONFLICT_SLOT is PostgreSQL's own */
    PG_DECODES_ON_DEMAND = 19
}; /* from this version, wal_level = replica allows logical slots */
#define PG_CONFLICT_SLOT "pg_conflict_detection" /* only the primary's own launcher can create or drop it */
#define PG_UNKNOWN_MAJOR "this pgquorum does not know PostgreSQL %u, and may misread its WAL; install a newer pgquorum"
enum { PG_SYNCS_SLOTS = 170000 }; /* first server_version that synchronises failover slots itself */

enum pg_control_state { /* of pg_control */
                        PG_CONTROL_UNKNOWN,
                        PG_CONTROL_STARTUP,
                        PG_CONTROL_SHUTDOWN,
                        PG_CONTROL_SHUTDOWN_IN_RECOVERY,
                        PG_CONTROL_SHUTTING_DOWN,
                        PG_CONTROL_IN_CRASH_RECOVERY,
                        PG_CONTROL_IN_ARCHIVE_RECOVERY,
                        PG_CONTROL_IN_PRODUCTION,
};

struct pg_control {
    bool valid;
    enum pg_control_state state;
    uint64_t system_id;
    uint32_t timeline; /* of the latest checkpoint */
    uint64_t checkpoint_lsn, redo_lsn;
    uint32_t min_recovery_timeline;
    uint64_t min_recovery_lsn;
    bool checksums, wal_log_hints;
    uint32_t wal_segment_size;
};

/* The timeline that a crashed primary wrote on. After a promotion its checkpoint names the previous one for a while,
 * but the end-of-recovery record, which precedes every write, has set the minimum recovery point. */
static inline uint32_t control_timeline(const struct pg_control *control)
{
    return control->min_recovery_timeline > control->timeline ? control->min_recovery_timeline : control->timeline;
}

/* A running server changes the state and the positions. */
static inline void control_outdate(struct pg_control *control)
{
    control->state = PG_CONTROL_UNKNOWN;
    control->checkpoint_lsn = control->redo_lsn = control->min_recovery_lsn = 0;
}

/* The outcome of comparing two servers' WAL records. */
enum wal_agreement {
    WAL_NOT_COMPARED, /* or only in part, without a difference */
    WAL_AGREES,
    WAL_DIFFERS
};

/* One line of PostgreSQL's own timeline history for the `history` record. */
struct pg_history_line {
    uint32_t timeline;
    uint64_t lsn;
    char reason[REASON_LEN];
};

enum pg_finding {
    PG_FOUND_NOTHING,
    PG_FOUND_SAME,     /* no divergence: may simply follow */
    PG_FOUND_DIVERGED, /* rewind or clone needed */
    PG_FOUND_LOSSLESS, /* no record beyond lsn */
    PG_FOUND_MORE,     /* records beyond lsn exist */
    PG_FOUND_TWIN,     /* diverged, and pg_rewind would not see all of it (two timelines of one number, or a
                          parent that was never followed): only a copy helps */
    PG_FOUND_DAMAGED,  /* a record that was written cannot be read */
};

/* What the agent keeps beside the data directory (pgdata/files/kept_data.h). */
enum kept_kind {
    KEPT_OLD_DATA, /* from before an automatic base backup, until the new copy is clean */
    KEPT_FILES,    /* that the source of a rewind or base backup had lost */
    KEPT_COMMITS,  /* a copy with commits that the primary lacks (salvage.h) */
    KEPT_KINDS
};
enum { KEPT_DIR_LEN = 1024 };
struct kept_data {
    char dir[KEPT_DIR_LEN]; /* one of that kind; "" none */
    char note[REASON_LEN];  /* what it holds that the cluster lacks */
    enum text_code code;    /* of the note */
    uint64_t bytes;
};

#endif
