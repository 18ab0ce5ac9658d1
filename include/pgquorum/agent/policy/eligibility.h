#ifndef PGQUORUM_ELIGIBILITY_H
#define PGQUORUM_ELIGIBILITY_H

#include "pgquorum/agent/policy/view.h"

/* Which members may become the leader, and in which order. The election, the lock holder's
 * handovers and all diagnostics use these functions. Pure.
 *
 * While the lock is not free, an answer about the election is a forecast for the loss of the lock
 * holder. Maintenance mode is not an obstacle of a member: it suspends the election as a whole. */

enum lead_purpose {
    LEAD_ELECTION,         /* take the free lock automatically */
    LEAD_RIVAL,            /* be waited for by a candidate of lower rank */
    LEAD_STEP_DOWN,        /* justify that the holder releases the lock for an election */
    LEAD_HANDOVER,         /* be named as successor; the holder checks the WAL position itself */
    LEAD_REQUEST,          /* be named in a request; obstacles that may pass soon do not count */
    LEAD_BEGIN_SWITCHOVER, /* justify that a running leader stops for a switchover */
    LEAD_BEGIN_FAILOVER,   /* the same for a manual failover */
    LEAD_SWITCHOVER,       /* take the free lock as the candidate of a switchover */
    LEAD_FAILOVER,         /* the same for a manual failover: the operator accepts data loss */
    LEAD_YIELD,            /* replace a stuck holder, which checks the synchronous set itself */
    LEAD_EVER,             /* lead at any time; only the configuration counts */
    LEAD_PURPOSES
};

enum obstacle {
    OBSTACLE_NONE,

    /* Local obstacles, which only the member itself can see. These are bit numbers of
     * member_status.obstacles on the wire: add at the end, never renumber. */
    OBSTACLE_RAFT_FULL,
    OBSTACLE_RAFT_BEHIND,
    OBSTACLE_NO_MAJORITY,
    OBSTACLE_CONTACTING_PEERS,
    OBSTACLE_STOPPING,
    OBSTACLE_BUSY,
    OBSTACLE_WRONG_DATA,
    OBSTACLE_REINIT,
    OBSTACLE_DIVERGED,
    OBSTACLE_UNCOMPARED,
    OBSTACLE_PROMOTION_FAILED,
    OBSTACLE_DISK_FULL,
    OBSTACLE_STALE_POSITION,
    OBSTACLE_UNVERIFIED_SLOT,
    OBSTACLE_DETACHING,
    OBSTACLE_REFUSED,
    OBSTACLE_GAVE_WAY,
    OBSTACLE_PARTNER_SILENT,
    OBSTACLE_LOCAL_END,

    /* Derived from the member's status and the replicated state. */
    OBSTACLE_WITNESS = 32,
    OBSTACLE_UNREACHABLE,
    OBSTACLE_NOFAILOVER,
    OBSTACLE_WATCHDOG,
    OBSTACLE_NOT_RUNNING,
    OBSTACLE_NOT_STANDBY,
    OBSTACLE_NOT_READY, /* a local obstacle that another version reports without a known cause */
    OBSTACLE_NOT_SYNCHRONOUS,
    OBSTACLE_NOT_STREAMING,
    OBSTACLE_OTHER_TIMELINE,
    OBSTACLE_LAG,
    OBSTACLE_OLD_TIMELINE,
    OBSTACLE_SLOTS,
    OBSTACLE_VOTES,
    OBSTACLE_FAILSAFE,
    OBSTACLE_RESTORING,
    OBSTACLE_DISCARDED,
    OBSTACLE_WAL_DAMAGED,
    OBSTACLE_UNHEARD,
    OBSTACLE_STANDBY_SITE,
};

/* The bit of a local obstacle. */
#define OBSTACLE_BIT(obstacle) (UINT32_C(1) << (obstacle))

/* ---- eligibility.c ---- */

/* The first obstacle that keeps the candidate from leading for this purpose, or OBSTACLE_NONE. The
 * candidate is one of v->peers or the result of candidate_self(). */
enum obstacle eligibility(const struct ha_view *v, const struct ha_peer *candidate, enum lead_purpose purpose);
/* Whether eligibility() finds no obstacle. */
bool eligible_for(const struct ha_view *v, const struct ha_peer *candidate, enum lead_purpose purpose);
/* Like eligibility(), and describes the obstacle as a clause: "it is ...", or "" for none. */
enum obstacle eligibility_describe(const struct ha_view *v, const struct ha_peer *candidate, enum lead_purpose purpose,
                                   char ret_text[REASON_LEN]);
/* The obstacle's stable identifier in the API. Not for OBSTACLE_NONE. */
const char *obstacle_code(enum obstacle obstacle);
/* Whether the candidate's only obstacle is an unverified copy of a logical slot, which slots_strict allows it to
 * drop. */
bool eligible_without_copies(const struct ha_view *v, const struct ha_peer *candidate, enum lead_purpose purpose);
/* The obstacle's description; NULL if that depends on the candidate. Not for OBSTACLE_NONE. */
const char *obstacle_text(enum obstacle obstacle);
/* The order of an election: ranking_before(), but more WAL does not put a member that is less fit, or is in
 * another site, before one that is proven to have every acknowledged commit. */
bool eligibility_ranks_before(const struct ha_view *v, const struct ha_peer *a, const struct ha_peer *b);
/* Finds the eligible member of the highest rank, this node included. False if there is none. */
bool eligibility_successor(const struct ha_view *v, enum lead_purpose purpose, struct ha_peer *ret);
/* Whether its election would first wait boot_timeout for a primary that is lost now, since a position may be short. */
bool eligibility_would_await_primary(const struct ha_view *v, const struct ha_peer *candidate);
/* Whether this node may be elected only because it has waited boot_timeout for an absent member. */
bool eligibility_has_waited_out(const struct ha_view *v);
/* Whether another member may have acknowledged commits that this node lacks, if it takes the lock now: the election has
 * stopped waiting for a member, or an operator has overridden it (S282). */
bool eligibility_is_unsure(const struct ha_view *v);
/* Whether the candidate is proven to have every commit that was acknowledged to a client. */
bool eligibility_has_all_commits(const struct ha_view *v, const struct ha_peer *candidate);
/* Whether the member is further behind than maximum_lag_on_failover, even if that does not bar it. */
bool eligibility_lags(const struct ha_view *v, const struct ha_peer *p, enum lead_purpose purpose);
/* Whether its lag follows from the tree of timelines (lag.h), and not from the fallback. */
bool eligibility_lag_is_exact(const struct ha_view *v, const struct ha_peer *p, enum lead_purpose purpose);
/* Whether the WAL that the member lacks has no acknowledged commit, once an election has confirmed it. The lag limit
 * then does not bar it from that election (S133). */
bool eligibility_lag_is_harmless(const struct ha_view *v, const struct ha_peer *p);
/* Whether the last holder has released the free lock at a position that the member has reached. */
bool eligibility_has_released_wal(const struct ha_view *v, const struct ha_peer *p);
/* The position against which the lag of a yielding holder's successor is measured. */
uint64_t yield_reference_lsn(const struct ha_view *v);

/* ---- candidate.c ---- */

/* Describes this node in the form in which the other members see it. */
void candidate_self(const struct ha_view *v, struct ha_peer *ret);
/* Finds a member by name, this node included. An unknown name yields an unreachable member. */
void candidate_named(const struct ha_view *v, const char *name, struct ha_peer *ret);
/* Whether this node's status query has been failing for more than a moment. */
bool candidate_query_broken(const struct ha_view *v);
/* The LSN at which the cluster's history leaves this timeline; 0 if it does not, or if unknown. */
uint64_t candidate_fork_lsn(const struct state *s, uint32_t timeline);
/* The bytes up to leader_lsn that a member at lsn lacks. WAL past fork_lsn does not count. */
uint64_t candidate_lag(uint64_t leader_lsn, uint64_t lsn, uint64_t fork_lsn);

/* ---- placement.c ---- */

/* Sets `away`, `standby_site` and `outside_home`, from `site` and `in_sync`. */
void candidate_place(const struct ha_view *v, struct ha_peer *p);
/* Whether every commit must reach two sites. That does not apply while the primary has no site. */
bool ha_view_two_sites(const struct ha_view *v);

/* ---- ranking.c ---- */

/* Compares by timeline, then by LSN. Positive if a has more WAL. */
int ranking_compare_wal(const struct ha_peer *a, const struct ha_peer *b);
/* Whether a is preferred to b regardless of WAL: by fitness, replication slots, site, failover_priority, then a
 * short replay. */
bool ranking_preferred(const struct ha_peer *a, const struct ha_peer *b);
/* Whether a ranks before b: by WAL, ranking_preferred(), replayed WAL and name. */
bool ranking_before(const struct ha_peer *a, const struct ha_peer *b);
/* The same for a planned handover. Every standby receives all WAL, so fitness, slots, site and replay come first. */
bool ranking_before_planned(const struct ha_peer *a, const struct ha_peer *b);

#endif
