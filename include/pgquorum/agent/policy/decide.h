#ifndef PGQUORUM_DECIDE_H
#define PGQUORUM_DECIDE_H

#include "pgquorum/agent/policy/reason.h"
#include "pgquorum/agent/policy/view.h"

/* What this node does next. Reads only the view: no clock, no I/O, no allocation, no log. The agent
 * gathers a view, decides, logs a changed reason and hands the plan to the executors; what comes of it
 * is a fact in a later view. */

enum ha_role_action { /* at most one */
    HA_KEEP,            /* leave PostgreSQL as it is */
    HA_FENCE,           /* kill it now, whatever runs */
    HA_STOP,            /* fast stop; plan.checkpoint asks for a checkpoint first */
    HA_STOP_IMMEDIATE,
    HA_INITDB,
    HA_START_PRIMARY,
    HA_START_STANDBY,   /* following plan.upstream ("" nobody) */
    HA_POST_BOOTSTRAP,
    HA_PROMOTE,
    HA_FOLLOW,          /* running standby: upstream plan.upstream */
    HA_DETACH,          /* running standby: end its WAL receiver for good */
    HA_REWIND,
    HA_CLONE,           /* plan.may_replace: an existing directory may go */
    HA_CHECK_DIVERGENCE,
    HA_CHECK_LOSSLESS,  /* against plan.upstream */
    HA_CHECK_WAL,       /* up to plan.lsn */
    HA_RESTART,
    HA_INSPECT,         /* read the signal files and pg_control again */
    HA_LEND,
    HA_RECLAIM,
    HA_SALVAGE,         /* as salvage_order() says */
    HA_RESUME_REPLAY,
    HA_EXIT,            /* orderly stop is complete */
};

enum { /* small and idempotent, any number */
    HA_TAKE_LOCK = 1 << 0,
    HA_RELEASE = 1 << 1,       /* plan.successor, plan.lsn; no writable PostgreSQL is left */
    HA_HOLD = 1 << 2,          /* renew the lease of this epoch */
    HA_DROP = 1 << 3,          /* never renew it again */
    HA_SET_SYSTEM_ID = 1 << 4,
    HA_STORE_CONFIG = 1 << 5,  /* bootstrap.dcs; plan.bootstrap: initdb follows */
    HA_CLEAR_REQUEST = 1 << 6, /* with the reason */
    HA_HURRY = 1 << 7,         /* fresh positions are needed: query PostgreSQL often */
    HA_FATAL = 1 << 8,         /* cannot go on: the reason tells the operator what to do; exit 1 */
    HA_ABANDON = 1 << 9,       /* orderly stop in pause: PostgreSQL stays open on purpose */
    HA_UNENFORCE = 1 << 10,
    HA_ENFORCE = 1 << 11,
    HA_PREPARE = 1 << 12, /* PostgreSQL is to open: record and names of synchronous replication first */
    HA_PASS_SET = 1 << 13, /* PostgreSQL has not opened: record the set of yield_sync_record() */
    HA_SWITCH_OVER = 1 << 14, /* request a switchover to plan.successor */
    HA_CANCEL = 1 << 15,      /* the running operation */
};

struct ha_plan {
    enum ha_role_action role;
    unsigned also;
    enum reason code;
    char reason[REASON_LEN]; /* its text, for the operator */
    uint64_t wake_ms;        /* decide again then, even if nothing happens */
    struct pg_upstream upstream;
    char successor[NAME_LEN];
    uint64_t lsn;
    uint32_t timeline;
    bool checkpoint, may_replace, bootstrap, override;
    bool recover, local_wal, archive_end; /* as in pg_order */
    struct pg_keep keep; /* REWIND, CLONE: as in pg_order */
    bool from_leader;    /* CLONE: likewise */
    bool automatic;      /* CLONE: it counts towards auto_reinit_per_day */
    bool timeline_spent; /* RELEASE: the reserved timeline ID is not returned */
    uint64_t request_id; /* TAKE_LOCK: order it consumes; CLEAR_REQUEST: order it ends */
};

void ha_decide(const struct ha_view *view, struct ha_plan *ret_plan);

#endif
