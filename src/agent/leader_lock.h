#ifndef PGQUORUM_AGENT_LEADER_LOCK_H
#define PGQUORUM_AGENT_LEADER_LOCK_H

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/policy/decide.h"

/* Asks for the leader lock and releases it. */

struct agent_grant {
    struct command release;   /* the newest release, in case it must be proposed again */
    uint64_t unused_epoch;    /* an epoch requested here whose timeline ID no promotion has used; 0 none */
    uint64_t pending_epoch;   /* unused_epoch before the newest promotion began */
    uint64_t unordered_epoch; /* the newest epoch requested here; 0 if an operator asked for it */
    char left_open[NAME_LEN]; /* the holder before left_open_epoch if it was not fenced, else "" */
    uint64_t left_open_epoch;
    uint64_t promised_lsn, promised_epoch; /* the WAL that the election of this epoch promises (salvage.h) */
    uint32_t overridden_timeline;          /* on which an operator last gave this node the lock */
    uint32_t unsure_timeline;              /* on which eligibility_is_unsure() last held */
};

void agent_take_lock(struct agent *a, const struct ha_view *v, const struct ha_plan *plan);
void agent_release(struct agent *a, const struct ha_view *v, const struct ha_plan *plan);
/* A promotion begins to use the reserved timeline ID, or has failed without using it. */
void agent_timeline_used(struct agent *a, bool used);

#endif
