#ifndef PGQUORUM_OUTCOMES_H
#define PGQUORUM_OUTCOMES_H

#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/final_position.h"

/* Remembers how the last PostgreSQL operations ended, so that the policy can delay a retry or give up. A time of 0
 * means never, or no longer relevant. */
struct outcomes {
    uint64_t epoch, begun_epoch; /* the lock's newest epoch, and that in which the last operation began */
    uint64_t start_failed_ms, promote_failed_ms, clone_failed_ms, detach_failed_ms, other_failed_ms;
    uint64_t check_wal_failed_ms, resume_failed_ms;
    uint64_t replay_resumed_us;  /* on the wall clock */
    char clone_source[NAME_LEN]; /* of the last base backup, ... */
    bool source_damaged;         /* ... which has failed on a wrong checksum */
    char clone_error[160];
    bool old_data_kept;                   /* that base backup would have had to delete the old data first */
    unsigned clone_failures;              /* in a row, since the epoch or the configuration changed */
    unsigned bootstrap_failures;          /* since the configuration changed */
    uint64_t start_deadline_ms;           /* of a starting primary */
    bool restarts_primary, restart_timed; /* the last restart: of a primary; with the operator's timeout */
    struct final_position stopped;        /* after a clean stop, while PostgreSQL stays down */
    uint64_t inspection_begun_ms, inspected_ms;
    uint64_t slots_until_ms; /* an upgraded standby waits until then for the primary's slots (S338) */
    uint64_t unreadable_lsn; /* of the last comparison in this epoch, until the standby opens or is replaced */
    bool post_bootstrap_done;
};

void outcomes_advance(struct outcomes *o, const struct ha_view *v, const struct ha_event *e);

#endif
