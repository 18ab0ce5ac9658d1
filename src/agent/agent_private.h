#ifndef PGQUORUM_AGENT_PRIVATE_H
#define PGQUORUM_AGENT_PRIVATE_H

#include "callbacks.h"
#include "dynamic_config.h"
#include "execute.h"
#include "fencing/fence.h"
#include "leader_lock.h"
#include "pgquorum/guard.h"
#include "primary_tasks.h"
#include "proposals.h"
#include "publish.h"
#include "requests.h"
#include "slots/slots.h"
#include "sync/synchronous.h"
#include "timeline_origins.h"

/* Any file of the agent reads any part. A part is written by the file that is named beside it. */
struct agent {
    struct agent_config cfg;
    const struct config *config;
    bool joined_at_start;
    bool dirty;
    uint64_t wake_ms;
    uint64_t refresh_ms; /* last refresh that was asked for in a hurry */
    uint64_t news_ms;    /* when more than a position changed last, here or elsewhere */

    struct dynconf dynconf;                  /* dynamic_config.c */
    struct agent_settings settings;          /* dynamic_config.c */
    struct agent_requests requests;          /* requests.c */
    struct agent_pending pending[PROPOSALS]; /* proposals.c */
    struct agent_grant grant;                /* leader_lock.c */
    struct agent_fence fence;                /* fencing/fence.c */
    struct agent_executed executed;          /* execute.c */
    struct agent_primary primary;            /* primary_tasks.c */
    struct agent_sync sync;                  /* sync/synchronous.c */
    struct agent_slots slots;                /* slots/slots.c */
    struct own_origins origins;              /* timeline_origins.c */
    struct agent_callbacks callbacks;        /* callbacks.c */
    struct agent_shown shown;                /* publish.c */
    struct member_status status;             /* publish.c: our own, as published */

    /* memory between decisions */
    bool known_lock; /* the four below were noted at least once */
    uint64_t lock_epoch;
    enum lock_phase lock_phase;
    uint64_t lock_rules; /* dynconf_version at that time */
    uint64_t free_since_ms;
    uint64_t fresh_at_free[MEMBERS_MAX]; /* node ids */
    unsigned fresh_at_free_nr;
    uint64_t holder_lsn, holder_lsn_epoch;
    uint64_t lag_reference_lsn, lag_reference_ms; /* holder_lsn at the last reading of our position, and its time */
    uint64_t crashed_ms, start_deadline_ms;
    enum pg_finding lossless, divergence;
    uint64_t lossless_lsn;
    char lossless_for[NAME_LEN];
    uint64_t rest_ms; /* since when `status.rest` is told */
    bool maybe_promoting; /* by an order that is over, or was an earlier agent's: see gather_postgres() */
    bool was_demoted;
    bool copied; /* anew, and not up since */
    bool was_open, uncompared;
    bool by_hand;    /* ha_view */
    int standby_pid; /* postmaster that was last seen as a standby */
    bool origin_known; /* whether the data was a primary's in an earlier life of the agent */
    uint64_t check_epoch; /* the divergence check's */
    uint64_t compared_ms; /* when the last one ended */
    uint64_t wal_gone_lsn; /* the primary has removed the WAL behind this position of ours, 0: not known to */
    uint64_t promote_failed_ms;
    uint64_t rewind_failed_ms; /* when, 0 not */
    char clone_words[160]; /* of the last copy that failed */
    uint64_t clone_failed_ms, start_failed_ms, order_failed_ms; /* when, 0 not */
    uint64_t streaming_ms; /* last seen streaming, or the start of the standby */
    uint64_t stopped_lsn;
    uint32_t stopped_timeline;
    bool switching;
    uint64_t switching_since_ms;
    struct yield yield;
    uint64_t inspected_ms;
    bool post_bootstrap_done;
    uint64_t request_id, request_due_ms; /* first seen due then */
    uint64_t request_open_ms;            /* and this primary open then, 0 not yet */
    bool request_missed;                 /* and too late */
    unsigned crashes;  /* of PostgreSQL while this node held the lock, in a row ... */
    uint64_t steady_ms; /* ... : it has been up since then */
    uint64_t ready_ms; /* since when the replicated state is live, 0 not */
    uint64_t no_quorum_ms;
    uint64_t stopping_since_ms;
    bool stop_restarted; /* ha_view */
    bool restarts_primary;        /* the running restart does */

    struct ha_plan plan; /* the newest decision ... */
    struct ha_view view; /* ... and what it was made from */
};

static inline uint64_t agent_now(const struct agent *a)
{
    return a->cfg.clock->now_ms(a->cfg.clock->ctx);
}

/* Decide again at once. */
static inline void agent_touch(struct agent *a)
{
    a->dirty = true;
}

/* Decide again by then. It counts only after agent_run() has taken the plan's time. */
static inline void agent_wake_at(struct agent *a, uint64_t at_ms)
{
    if (at_ms < a->wake_ms)
        a->wake_ms = at_ms;
}

bool agent_holds(const struct agent *a); /* held, ours, and the guard's page agrees */

#endif
