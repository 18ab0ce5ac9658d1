#ifndef PGQUORUM_FORECAST_H
#define PGQUORUM_FORECAST_H

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/slots_laggard.h"

/* What would follow the loss of a member, as one node sees the cluster now. It is the source of
 * `explain`, `doctor`, the dashboard and the metrics. */

enum { EXPLAIN_LEN = 640, LAG_UNKNOWN = INT32_MAX };

struct forecast_member {
    struct agent_member shown;
    struct ha_peer candidate;
    bool voter, connected_voter;
    /* Whether commits need a standby if it leads, or once it is removed (second_copy.h). */
    bool needs_standby_as_primary, needs_standby_without;
    unsigned lag_s; /* the age of the oldest WAL that it has not received, or LAG_UNKNOWN */
    /* These come from the whole Raft log on this node's disk. The view lacks them after a start without a majority,
     * since the log is not applied then. */
    struct {
        bool away, in_sync; /* as in ha_peer */
        bool foreign_data;  /* its system identifier is not the cluster's */
    } last_known;
};

struct forecast {
    struct ha_view view;
    bool failsafe; /* a failsafe record is in force */
    bool membership_changing;
    bool votes_moving, pair;              /* as in votes.h */
    const struct state_procedure *reboot; /* the open turn to reboot; NULL none */
    unsigned sync_standbys;
    unsigned voters, voters_reachable, voters_needed;
    char missing[REASON_LEN];    /* the unreachable voters */
    char waiting[REASON_LEN];    /* before the cluster is formed: for whom; otherwise "" */
    char last_primary[NAME_LEN]; /* this and the next come from the whole Raft log, like `last_known` */
    const char *needs_recover;   /* takeover_unavailable() */
    bool knows_cluster;          /* that log has the cluster's system identifier */
    bool has_backups;            /* `backup setup` has been run */
    uint32_t ttl_ms;
    uint64_t leader_lsn;
    /* Of this member's slots; may be NULL. */
    const struct stopped_watch *stopped;
    struct laggard laggard; /* only the primary knows it, ... */
    unsigned laggard_s;     /* ... and by how many seconds it delays the consumers; 0 none */
    unsigned members_nr;
    struct forecast_member members[MEMBERS_MAX];
};

/* Valid for this turn of the loop. The caller frees it with free(). NULL if out of memory. */
struct forecast *forecast_new(struct agent *agent);
/* The member that holds the leader lock, or NULL. */
const struct forecast_member *forecast_holder(const struct forecast *f);
/* Whether the present or last holder has reported a client that confirms commits under a member's name
 * (foreign_senders.h). No standby is then known to have all acknowledged commits. */
bool forecast_has_foreign_sender(const struct forecast *f);
/* Whether this standby is known to have every acknowledged commit. */
bool forecast_has_all_commits(const struct forecast *f, const struct ha_peer *standby);
/* How many members are eligible in an election. */
unsigned forecast_eligible(const struct forecast *f);
/* Whether this node reaches enough voters and lacks only a Raft leader, as during its election. */
bool forecast_awaits_raft_leader(const struct forecast *f);
/* How many voters remain reachable without this member, which may be NULL. */
unsigned forecast_voters_left(const struct forecast *f, const struct forecast_member *lost);
/* Finds the member that takes over automatically if the holder's host is lost. False if none. */
bool forecast_successor(const struct forecast *f, struct ha_peer *ret);
/* How many members may be lost at once, whichever they are, so that writes go on or resume automatically. */
unsigned forecast_failures_tolerated(const struct forecast *f);
/* Whether the member streams, and its confirmation can let a commit return. */
bool forecast_may_confirm(const struct forecast *f, const struct forecast_member *m);
/* How many standbys besides `without`, which may be NULL, keep the commits of a primary that needs one from waiting. */
unsigned forecast_confirming(const struct forecast *f, const struct forecast_member *without);
/* A standby with recovery_min_apply_delay, if only such standbys could confirm this successor's commits; else NULL.
 * They connect to a new primary only after their delay. */
const struct forecast_member *forecast_only_delayed(const struct forecast *f, const struct ha_peer *successor);
/* Whether the lock holder runs as a writable primary or as the standby leader. */
bool forecast_leader_ready(const struct forecast *f);
/* Whether writes would go on, or resume automatically, if any one member stopped now. The text says why not. It leaves
 * turns to reboot aside. */
enum stop_verdict forecast_stop(const struct forecast *f, char ret[EXPLAIN_LEN]);

/* ---- pause_forecast.c ---- */

/* A standby that lacks only votes, and in *ret_voter a synchronous member that is about to run and could give one, as
 * after a switchover. NULL if there is no such pair. */
const struct forecast_member *forecast_awaiting_vote(const struct forecast *f,
                                                     const struct forecast_member **ret_voter);
/* Seconds from the loss of the holder's host to the first commit. `successor` is from forecast_successor(). */
unsigned forecast_failover_s(const struct forecast *f, const struct ha_peer *successor);
/* Seconds for which commits would at least wait for a standby if the holder's PostgreSQL crashed and recovered in
 * place. 0 if a standby has caught up, or if an election could follow. */
unsigned forecast_recovery_s(const struct forecast *f);
/* Seconds for which commits would wait after the loss of this member, which is not the holder. */
unsigned forecast_commit_wait_s(const struct forecast *f, const struct forecast_member *lost);

/* ---- site_forecast.c ---- */

/* The codes are part of the API. From manual_failover on, writes stop until the owner acts. */
/* clang-format off */
#define SITE_LOSSES(X)                                                                                                 \
    X(writes_go_on, "writes go on")                                                                                    \
    X(one_site, "writes go on, but commits are in one site only")                                                      \
    X(commits_wait, "commits wait until it is back")                                                                   \
    X(failover, "another site takes over automatically, and no acknowledged commit is lost")                           \
    X(failover_with_loss, "another site takes over automatically, and commits that it has not received are lost")      \
    X(manual_failover, "writes stop until `pgquorum failover --candidate NAME`, which can lose the last commits")      \
    X(takeover, "writes stop until `pgquorum takeover` in another site, which is synchronous at present")              \
    X(takeover_with_loss, "writes stop until `pgquorum takeover` in another site, which can lose the last commits")    \
    X(writes_stop, "writes stop until it is back")
#define SITE_LOSS(code, text) SITE_LOSS_##code,
enum site_loss { SITE_LOSS_UNKNOWN, SITE_LOSSES(SITE_LOSS) };
#undef SITE_LOSS
/* clang-format on */
extern const struct site_loss_text {
    const char *code, *text; /* NULL for SITE_LOSS_UNKNOWN */
} site_losses[];

struct site_forecast {
    const char *name; /* borrowed from the forecast */
    bool home, reachable;
    unsigned databases;
    unsigned lag_s;      /* the least of its members; LAG_UNKNOWN for the primary's site */
    enum site_loss loss; /* unknown if it is lost already, or no leader is known to run */
};

unsigned forecast_sites(const struct forecast *f, struct site_forecast ret[MEMBERS_MAX]);

#endif
