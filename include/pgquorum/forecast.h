#ifndef PGQUORUM_FORECAST_H
#define PGQUORUM_FORECAST_H

#include "pgquorum/agent.h"
#include "pgquorum/eligibility.h"
#include "pgquorum/procedure.h"

/* What would follow the loss of a member, as one node sees the cluster now. It is the source of
 * `explain`, `doctor`, the dashboard and the metrics. */

enum { EXPLAIN_LEN = 640 };

struct forecast_member {
    struct agent_member shown;
    struct ha_peer candidate;
    bool connected_voter;
};

struct forecast {
    struct ha_view view;
    bool failsafe; /* a failsafe record is in force */
    bool membership_changing;
    bool votes_moving, pair; /* as in votes.h */
    const struct state_procedure *reboot; /* the open turn to reboot; NULL none */
    unsigned sync_standbys;
    unsigned voters, voters_reachable, voters_needed;
    char missing[REASON_LEN]; /* the unreachable voters */
    char waiting[REASON_LEN]; /* before the cluster is formed: for whom; otherwise "" */
    uint32_t ttl_ms;
    uint64_t leader_lsn;
    unsigned members_nr;
    struct forecast_member members[MEMBERS_MAX];
};

/* Valid for this turn of the loop. The caller frees it with free(). NULL if out of memory. */
struct forecast *forecast_new(struct agent *agent);
/* The member that holds the leader lock, or NULL. */
const struct forecast_member *forecast_holder(const struct forecast *f);
/* How many members are eligible in an election. */
unsigned forecast_eligible(const struct forecast *f);
/* How many voters remain reachable without this member, which may be NULL. */
unsigned forecast_voters_left(const struct forecast *f, const struct forecast_member *lost);
/* Finds the member that takes over automatically if the holder's host is lost. False if none. */
bool forecast_successor(const struct forecast *f, struct ha_peer *ret);
/* How many members may be lost at once, whichever they are, so that writes go on or resume automatically. */
unsigned forecast_failures_tolerated(const struct forecast *f);
/* Whether the lock holder runs as a writable primary or as the standby leader. */
bool forecast_leader_ready(const struct forecast *f);
/* Whether writes would go on, or resume automatically, if any one member stopped now. The text says why not. It leaves
 * turns to reboot aside. */
enum stop_verdict forecast_stop(const struct forecast *f, char ret[EXPLAIN_LEN]);

#endif
