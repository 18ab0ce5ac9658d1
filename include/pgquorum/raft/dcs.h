#ifndef PGQUORUM_DCS_H
#define PGQUORUM_DCS_H

#include "pgquorum/raft/cluster_identity.h"
#include "pgquorum/config/config.h"
#include "pgquorum/raft/engine.h"
#include "pgquorum/raft/lease.h"
#include "pgquorum/base/log.h"
#include "pgquorum/raft/peer.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/status.h"
#include "pgquorum/base/trace.h"
#include "pgquorum/raft/votes.h"

/* The built-in distributed configuration store, composed: replicated state, lease, engine, storage,
 * peer channel, formation, forwarding of proposals. Knows nothing of PostgreSQL. */

enum { /* what `changed` reports besides STATE_* bits (shifted above them) */
    DCS_QUORUM = 1 << 16, /* contact with a Raft leader won or lost */
    DCS_LEASE = 1 << 17,  /* our lease was counted, prolonged for the first time, or dropped */
    DCS_PEERS = 1 << 18,  /* a status arrived that differs in more than positions, or a connection changed */
    DCS_READY = 1 << 19,  /* formed or joined: the replicated state is live */
    DCS_POSITIONS = 1 << 20, /* any other status arrived: only with dcs_want_every_status() */
};

struct dcs_hooks {
    void *ctx;
    void (*changed)(void *ctx, unsigned what);
    /* every counted renewal of ours: the new lease end. The agent writes the guard's page here. */
    void (*leased)(void *ctx, uint64_t epoch, uint64_t until_ms);
    /* the node cannot go on: say so and exit (duplicate name, damage, disk) */
    void (*fatal)(void *ctx, int err, const char *errmsg);
    /* what another node sent with dcs_relay(); may be NULL */
    void (*relayed)(void *ctx, uint64_t from, const void *bytes, size_t len);
};

struct dcs_config {
    const char *scope, *name, *namespace_, *self_addr;
    const char *const *partner_addrs;
    unsigned partner_addrs_nr;
    const char *declared; /* a container's member list, or NULL: it admits no other new name; borrowed, may change */
    bool voter;   /* this node wants a vote in the Raft group */
    bool witness; /* a voter without PostgreSQL */
    bool auto_bootstrap, initial_primary, restores; /* as in struct founding */
    bool has_password; /* a peer without a certificate has proven that it knows raft.password */
    uint32_t election_timeout_ms, heartbeat_ms;
    unsigned snapshot_threshold, snapshot_trailing; /* entries; 0: the engine's own */
    uint64_t preallocate;                           /* bytes ahead of the log's end; 0: the storage's own */
    const char *directory; /* path of the Raft directory, for messages; borrowed */
    const struct port_clock *clock;
    const struct port_fs *fs;
    const struct port_work *work;
    const struct port_net *net;
    struct log *log;
    struct trace *trace;
};

struct dcs_peer {
    const struct peer_info *info;
    const struct member_status *status; /* newest push, NULL never */
    uint64_t status_ms;                 /* our time of its receipt */
};

struct dcs;
/* Blocking (reads the Raft directory). ERR_* with words. */
int dcs_open(const struct dcs_config *cfg, const struct dcs_hooks *hooks, struct dcs **ret, char *errmsg);
void dcs_free(struct dcs *d);
bool dcs_idle(const struct dcs *d); /* nothing on the way to the disk: safe to free */
/* When dcs_run has something to do. `awake`: asked in a moment in which this process runs anyway, so that what can go
 * a little earlier does (PEERS_EARLY_MS); false for the timer that wakes it. */
uint64_t dcs_due_ms(const struct dcs *d, bool awake);
void dcs_run(struct dcs *d);

/* Before the first dcs_run: addresses of members that this node remembers from elsewhere. Without a Raft directory it asks
 * those that its file does not name to take it in, and founds no cluster. Returns one of those; NULL: its file names them all,
 * or it is a member. */
const char *dcs_remember(struct dcs *d, char (*addresses)[ADDR_LEN], unsigned n);

/* The node of a running cluster has another address now, or the others: it tells them, and the membership follows
 * its record (dcs_set_member). ERR_INVALID with words, and nothing has changed. */
int dcs_readdress(struct dcs *d, const char *self_addr, const char *const *partners, unsigned partners_nr,
                  char *errmsg);

const struct identity *dcs_identity(const struct dcs *d);
bool dcs_cluster_identity(const struct dcs *d, char ret[CLUSTER_IDENTITY_LEN]); /* cluster_identity_text */
const struct state *dcs_state(const struct dcs *d);
/* For display only: dcs_state(), or, until a restarted node has caught up, what its whole Raft log would make of it. */
const struct state *dcs_known_state(const struct dcs *d);
bool dcs_ready(const struct dcs *d);      /* the engine runs */
bool dcs_quorum(const struct dcs *d);     /* heard a Raft leader within 2 election timeouts */
bool dcs_caught_up(const struct dcs *d);  /* rule (b) */
/* A newer generation of the cluster exists, or this node has yielded to another cluster: it takes part in nothing any
 * more (dcs_waiting says what to do). */
bool dcs_superseded(const struct dcs *d);
/* It was a takeover, and this node rejoins at the next dcs_open(). */
bool dcs_recalled(const struct dcs *d);
/* After that, its data has no commit that the new primary lacks, or the operator has given them up. */
void dcs_data_checked(struct dcs *d);
bool dcs_met(const struct dcs *d);        /* since the start every member was heard, or could not be reached */
uint64_t dcs_age_ms(const struct dcs *d); /* since the last contact; 0 while Raft leader */
bool dcs_has_space(const struct dcs *d);
void dcs_waiting(const struct dcs *d, char *ret, size_t len); /* formation: who is missing, "" none */
bool dcs_admission_refused(const struct dcs *d);              /* dcs_waiting() says why */
const struct engine *dcs_engine(const struct dcs *d);         /* NULL before ready */
/* As Raft leader: what is being changed in the membership, or what that waits for. Else "". */
const char *dcs_membership(const struct dcs *d);
struct votes dcs_votes(const struct dcs *d);
bool dcs_votes_moving(const struct dcs *d); /* votes_moving(), also by a membership that is not committed yet */
bool dcs_vote_leaves(const struct dcs *d);  /* this node's vote is to move, or will if another member takes the lock */
/* By its newest status: does the PostgreSQL of that node lead, or stream from the primary? */
bool dcs_has_data(const struct dcs *d, uint64_t id);
/* By its newest status: has that other node no space left in its Raft directory? */
bool dcs_is_full(const struct dcs *d, uint64_t id);
unsigned dcs_peers(const struct dcs *d, struct dcs_peer *ret, unsigned max);
#define EACH_PEER(d, p)                                                                                       \
    for (struct dcs_peer p##_all[MEMBERS_MAX], *(p) = p##_all, *p##_end = (p) + dcs_peers(d, p, MEMBERS_MAX); \
         (p) < p##_end; (p)++)
const struct peer_info *dcs_stranger(const struct dcs *d); /* peers_stranger() */
bool dcs_sole_voter(const struct dcs *d);
bool dcs_site_is_majority(const struct dcs *d, const char *site); /* whether its members alone have most of the votes */
/* That node has shown committed entries which this one does not have, or not yet. */
bool dcs_lacks_entries_of(const struct dcs *d, const struct peer_info *peer);
/* The worst for this node. `gives_way` is set only while the other node keeps answering. */
void dcs_worst_dispute(const struct dcs *d, struct dispute *ret);

/* Propose from any node: applied here or forwarded to the Raft leader, retried with the same
 * (incarnation, sequence) until the deadline. cb exactly once, never from inside: 0 accepted at index;
 * ERR_REJECTED with the state machine's reason; ERR_UNKNOWN; ERR_TIMEOUT when it certainly was never
 * sent. After 0 this node has NOT necessarily applied it yet unless index <= dcs_state()->index; the
 * callback is delayed until it has (or the deadline). The command is encoded at once, the caller keeps
 * its memory. Bound: 64 in flight, then ERR_BUSY. ERR_NEWER unless dcs_supports(). */
typedef void (*dcs_cb)(void *ctx, int err, uint64_t index, const char *reason);
int dcs_propose(struct dcs *d, const struct command *c, uint64_t timeout_ms, dcs_cb cb, void *ctx);
/* Whether every member can read a command of this type. The first one that is committed raises cluster.format, which
 * ends the way back to the previous release: propose it only when it is needed. */
bool dcs_supports(const struct dcs *d, enum command_type type, char why_not[REASON_LEN]);
const struct timeline_notes *dcs_timeline_notes(const struct dcs *d);
/* Linearizable read barrier through the Raft leader; same outcomes. */
int dcs_barrier(struct dcs *d, uint64_t timeout_ms, dcs_cb cb, void *ctx);

/* The holder's side of the lease. hold() begins renewals of the epoch granted to this node; until_ms:
 * the guard page's deadline when this process re-attached, else 0. */
void dcs_lease_hold(struct dcs *d, uint64_t epoch, uint32_t ttl_ms, uint64_t until_ms);
bool dcs_lease_may_lower(const struct dcs *d, uint32_t ttl_ms); /* lease_holder_may_lower */
void dcs_lease_drop(struct dcs *d);
uint64_t dcs_lease_holding(const struct dcs *d); /* epoch being renewed, 0 none */
/* A Raft leader starts handing over to the voter that it heard last. Any other node does nothing. */
void dcs_transfer_leadership(struct dcs *d);
bool dcs_removed(const struct dcs *d); /* a member says that this node was put out of the cluster */
uint64_t dcs_lease_until(const struct dcs *d);   /* 0 none */
uint32_t dcs_lease_ttl(const struct dcs *d);     /* of the renewal which that end is by; 0: it is the guard page's, or none */
bool dcs_lease_counted(const struct dcs *d);     /* a renewal of this life was counted */
/* Failsafe mode (lease.h, F4). lay_down: from now on this node's lease does not rest on the record, which may be changed;
 * false: it does, so not yet. take_up: this version of it is our own newest word, accepted in this epoch; the lease may
 * rest on it. version: of the record taken up, 0 none. active: the voters are away, and the holder goes on by a promise
 * of this node. bound: this node has promised not to ask for the free lock yet. */
bool dcs_failsafe_lay_down(struct dcs *d);
void dcs_failsafe_take_up(struct dcs *d, uint64_t version);
uint64_t dcs_failsafe_version(const struct dcs *d);
bool dcs_failsafe_active(const struct dcs *d);
bool dcs_bound(const struct dcs *d);
const struct lease_voter *dcs_lease_voter(const struct dcs *d); /* what this node has promised */

/* Send a message of the REST API to another node, behind all Raft traffic. It may be lost. Errors as peers_send(). */
int dcs_relay(struct dcs *d, uint64_t to, const void *bytes, size_t len);
/* The same for a secret, with the rule of peers_call_back(): ERR_BUSY until that holds. */
int dcs_confide(struct dcs *d, uint64_t to, const void *bytes, size_t len);
bool dcs_renew_connections(struct dcs *d, uint64_t since_ms); /* peers_renew() */
void dcs_follow_ttl(struct dcs *d, uint32_t ttl_ms);          /* peers_follow_ttl() */

/* Our status: sent at once when it changed materially, with every RENEW, and each second. */
void dcs_publish(struct dcs *d, const struct member_status *status, bool now);
/* Report every status that arrives, not only those that differ in more than positions. */
void dcs_want_every_status(struct dcs *d, bool every);
/* Our member record; proposed when the stored one differs. */
void dcs_set_member(struct dcs *d, const struct command *member);

#endif
