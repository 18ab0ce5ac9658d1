/* The agent's state and calls for synchronous replication. The primary keeps synchronous_standby_names in step with the
 * synchronous set in the Raft log (the "record"), from which a failover learns which standbys have every acknowledged
 * commit. */
#ifndef PGQUORUM_AGENT_SYNCHRONOUS_H
#define PGQUORUM_AGENT_SYNCHRONOUS_H

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/arrival.h"
#include "pgquorum/agent/expected.h"
#include "pgquorum/agent/policy/decide.h"
#include "pgquorum/agent/sync.h"

struct agent_sync {
    struct sync_step step; /* of the newest view */
    uint64_t published;    /* the version of the last record that this agent knows it has written */
    uint64_t published_epoch, proposed_epoch;
    uint64_t published_from, proposed_from; /* applied index when that record was proposed */
    struct state_sync trusted;              /* the applied record without members that were admitted again */
    uint64_t readmission, readmission_ms;   /* log index of the newest such admission, and when it was seen */
    uint64_t reopen_epoch;                  /* the epoch in which a start of the primary is not its first */
    uint64_t sharing_epoch, sharing_ms;     /* until then, its promotion in that epoch waits for the standbys */
    bool unsettled;                         /* a proposal with an unknown outcome may still take effect */
    /* The views that have shown a possible lapse: so far, and when each of those two records was proposed. */
    uint64_t lapses, published_lapses, proposed_lapses;
    bool reload_seen; /* this agent has read the time of PostgreSQL's last reload */
    bool wanted_known, wanted_user;
    char wanted[SYNC_NAMES_LEN]; /* the synchronous_standby_names that was last requested */
    uint64_t wanted_ms;
    char loaded[SYNC_NAMES_LEN];     /* the value that the running primary uses */
    int loaded_pid;                  /* that primary's process ID; 0 none */
    uint64_t loaded_lsn;             /* its flush position when the value was first seen in use */
    const char *reinit_cancellation; /* why the newest view gives up a `reinit`; NULL it does not */
    bool hurry;
    uint64_t shut_out_ms;  /* since when the primary is open with its clients shut out; 0 it is not */
    bool admits;           /* the newest view lets them in */
    unsigned unreported;   /* as in the last sync_view */
    uint64_t settling_ms;  /* until then, the sync_view is `settling` */
    uint64_t expected_ms;  /* until then the record stays as a major upgrade has set it */
    uint64_t asked_ms;     /* when this standby asked to leave the set; 0 if it has not */
    char let_go[NAME_LEN]; /* a standby that is to be removed */
    uint64_t let_go_ms;    /* until then, that standby is not used */
    struct arrivals arrivals;
    struct expected expected;
    struct log_once said;
    bool blocked;
};

/* RELEASE_UNUSED restores the synchronous set of before the grant under a new version. Is that set still true? */
bool agent_sync_restorable(const struct agent *a);
void agent_observe_sync(struct agent *a, struct ha_view *v);
/* Sets `stalled` and `commits_await`. */
void agent_sync_status(const struct agent *a, struct member_status *s);
/* The data directory was reclaimed. If a major upgrade was committed, the new version has not run yet. */
void agent_sync_upgraded(struct agent *a);
/* Carry out the step of the newest view. */
void agent_run_sync(struct agent *a, const struct ha_view *v, const struct ha_plan *plan);

#endif
