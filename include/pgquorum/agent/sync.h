#ifndef PGQUORUM_SYNC_H
#define PGQUORUM_SYNC_H

#include "pgquorum/config/dynconf.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/raft/state.h"
#include <stdbool.h>
#include <stdint.h>

/* Synchronous replication: what PostgreSQL waits for before it acknowledges a commit, and who may take
 * the primary's place (behaviour.md 9, design section 4 "Grant"). Pure.
 *
 * The `sync` record says: a standby of it may be promoted when it and `quorum` further ones of record
 * and primary are known to hold nothing that it lacks. synchronous_standby_names says: a commit is
 * acknowledged when n of these names have it. Mode `on` is the case quorum 0, n = all.
 *
 * Invariant S13, at every instant: every set that suffices for a promotion and does not contain the
 * primary has a member that holds every acknowledged commit. Therefore:
 *  - the record and every value that PostgreSQL may be using agree (each quorum of one meets each of the
 *    other); a change of either is made only while this holds before and after it. What does not fit
 *    at once goes by way of a narrower record: grow PostgreSQL first, shrink the record first;
 *  - a name enters, and `quorum` falls, only when enough standbys have all that was acknowledged before
 *    PostgreSQL used its present value (confirmed: flushed the primary's position of that moment), or the
 *    name enters and `quorum` rises by one;
 *  - PostgreSQL's value is changed only while the applied record is one that this agent published in
 *    this epoch and no other can still take effect (fenced).
 *
 * Another program can make PostgreSQL load a value that breaks S13 (a lapse). Once that is seen, the record loses all
 * standbys, and each has to be confirmed again. A reload while no agent ran counts as a lapse.
 *
 * Invariant S180: crash recovery makes commits visible that no standby has confirmed. So clients get in only when every
 * set that suffices for a promotion has a member with all recovered WAL. An empty record has no such set.
 *
 * Invariant S280: while commits need a standby, no value is ordered that waits for nobody.
 *
 * Invariant S82, with SITES_SYNCHRONOUS: a value is ordered only if the standbys in the primary's site cannot satisfy it
 * alone, unless no remote standby counts and none is required. */

#define SYNC_PLACEHOLDER "__patroni_strict_sync_replica_placeholder__"
/* S110. synchronous_standby_names of a standby. No replication client has this name, so the server acknowledges no commit
 * if somebody else than its agent promotes it. */
#define SYNC_BLOCK "pgquorum_has_not_promoted_this_server"

struct sync_rule { /* a commit waits for n of the names; n 0: for nobody */
    unsigned n, names_nr;
    char names[MEMBERS_MAX][NAME_LEN]; /* sorted */
};

/* From synchronous_standby_names. What cannot be relied upon ("*", syntax, too many) becomes n 0. */
void sync_rule_parse(const char *text, struct sync_rule *ret);
/* The value for PostgreSQL, names quoted where needed; any: as a quorum (`ANY n (...)`). */
void sync_rule_text(const struct sync_rule *rule, bool any, char ret[SYNC_NAMES_LEN]);
bool sync_lists(const struct state_sync *record, const char *name); /* as a standby */
/* Every commit quorum of the rule meets every promotion quorum of the record without the primary. */
bool sync_agree(const struct state_sync *record, const struct sync_rule *rule);

/* A member that returns with an empty Raft directory is admitted again under its name. Its data may be a restored backup, so
 * a record from before that admission proves nothing about it. */

/* Log index of the member's admission; 0 for a founder, and for an unknown name. */
uint64_t sync_admission(const struct state *s, const char *name);
/* The member is in the applied record, and has not been admitted again since. */
bool sync_trusts(const struct state *s, const char *name);
/* The last holder, which a restore in place has taken out of the record and then left untouched (S44). */
bool sync_given_back(const struct state *s, const char *name, uint64_t node_id);
/* Either, for the node that has this name now. Until its admission is applied, the record speaks of its predecessor. */
bool sync_trusts_node(const struct state *s, const char *name, uint64_t node_id);
/* Remove the members admitted after the log index `index`. The quorum stays, so no new set suffices for a promotion. True if
 * any was removed. */
bool sync_remove_admitted(const struct state *s, uint64_t index, struct state_sync *record);

/* How long commits wait for a standby that sends no status. It leaves a second of ttl to replace the standby, but is at least
 * two status intervals. */
static inline uint64_t sync_silence_ms(uint32_t ttl_ms)
{
    return ttl_ms > 3000 ? ttl_ms - 1000 : 2000;
}

struct sync_peer { /* a member that streams from us, or is expected to (expected.h) */
    char name[NAME_LEN];
    bool usable;    /* its agent says it runs, may be synchronous and does not ask to be released */
    bool nofailover;
    bool returning; /* it is not in the set yet, and an election could not trust its position (S63, S69) */
    bool waited;    /* its walsender counts it as synchronous under PostgreSQL's present value */
    int priority, state_rank; /* greater is preferred; state_rank is negative until it streams */
    uint64_t lsn;       /* by which candidates are compared */
    uint64_t flush_lsn;
    uint64_t unconfirmed_ms; /* these two as in struct arrival */
    bool suspect;
};

struct sync_view {
    const char *name; /* ours */
    enum sync_mode mode;
    bool unasked; /* the owner has not named `mode`: it is that of a switchover to a site, or the default */
    bool needs_standby; /* commits may not go on alone (second_copy.h) */
    char leaving[NAME_LEN]; /* a member that is being removed, for which they no longer wait even so; "" none */
    int count;       /* synchronous_node_count */
    int64_t max_lag; /* maximum_lag_on_syncnode */
    enum site_mode site_mode;
    struct sync_rule remote; /* its names: the members in other sites than ours */
    bool remote_required;    /* SITES_SYNCHRONOUS: commits wait even while none of those streams */
    const struct state_sync *record; /* as applied */
    bool out;        /* a proposal of ours is on its way */
    bool fenced;     /* the applied record is ours, of this epoch, and no other can still take effect */
    bool standby;    /* PostgreSQL runs, not promoted yet */
    bool no_standby; /* none runs that could follow this promotion */
    bool omits_primary; /* ha_peer_is_outsider() of the record's primary */
    bool reopen;     /* it was the primary before, and is about to open again */
    bool can_shut_out; /* ... by a crash recovery, during which the clients can be shut out */
    bool open;       /* PostgreSQL runs as primary; else its value comes into force at the start */
    const char *loaded;   /* value that the whole of PostgreSQL uses */
    const char *wanted;   /* value last ordered in this life, NULL none */
    bool wanted_user;     /* the user's own value was ordered last */
    uint64_t loaded_lsn;  /* flush position when `loaded` was first seen in use; 0 unknown */
    uint64_t flush_lsn;
    uint64_t sender_timeout_ms; /* wal_sender_timeout, 0 off */
    unsigned confirming; /* standbys, members or not, that stream and count under `loaded` */
    unsigned unreported; /* those of them whose agent has not reported yet */
    bool loading;        /* PostgreSQL shows a value that the checkpointer may not have read yet */
    bool lapsed;         /* sync_lapsed() of the applied record; `record` then has no standbys */
    bool settling;       /* standbys are being adopted just now, and may reconnect for it */
    unsigned peers_nr;
    struct sync_peer peers[MEMBERS_MAX];
};

enum sync_action {
    SYNC_KEEP,    /* nothing to do now */
    SYNC_PUBLISH, /* propose step.record, on top of the applied one */
    SYNC_SET,     /* order step.names (user: the user's own value) */
};

struct sync_step {
    enum sync_action action;
    struct state_sync record;
    bool user;
    char names[SYNC_NAMES_LEN];
    bool ready;              /* sync_prepare: PostgreSQL may open for writes */
    bool shuts_out;          /* ... but only with the clients shut out */
    bool blocked;            /* no standby can confirm, and commits may not go on alone */
    bool inherited;          /* the value found in an adopted primary stays for now */
    char reason[REASON_LEN]; /* of an action, or why it is waited; "" nothing to say */
};

/* Whether the primary uses a value that was not ordered, and under which the record's standbys may lack a commit. */
bool sync_lapsed(const struct sync_view *v, const struct state_sync *record);
/* One step of the running primary. */
void sync_decide(const struct sync_view *v, struct sync_step *ret);
/* One step of the holder before its PostgreSQL opens: its own record is applied, and PostgreSQL has the
 * value that goes with it. reopen: what nobody acknowledged
 * becomes visible by the recovery; so nobody else may be promoted until it has followed again (S5), unless the clients
 * are shut out until then. */
void sync_prepare(const struct sync_view *v, struct sync_step *ret);
/* Whether the clients of a primary that has shut them out may get in (S180). */
bool sync_may_admit(const struct sync_view *v);
/* Replaces the step by one that empties the record, after which they may. */
void sync_give_up_successors(const struct sync_view *v, struct sync_step *ret);

#endif
