#ifndef PGQUORUM_VIEW_H
#define PGQUORUM_VIEW_H

#include "pgquorum/agent/policy/auto_reinit.h"
#include "pgquorum/agent/policy/crash_handover.h"
#include "pgquorum/raft/dispute.h"
#include "pgquorum/agent/policy/fork_gate.h"
#include "pgquorum/agent/guard.h"
#include "pgquorum/agent/policy/guard_state.h"
#include "pgquorum/agent/policy/hand_start.h"
#include "pgquorum/agent/policy/hang.h"
#include "pgquorum/agent/policy/other_side.h"
#include "pgquorum/agent/policy/outcomes.h"
#include "pgquorum/agent/policy/own_wal.h"
#include "pgquorum/agent/policy/rejoin.h"
#include "pgquorum/agent/policy/repair_wait.h"
#include "pgquorum/agent/policy/salvage.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/agent/policy/stop_handover.h"
#include "pgquorum/agent/policy/stop_senders.h"
#include "pgquorum/agent/policy/survivor_wal.h"
#include "pgquorum/agent/policy/switchover.h"
#include "pgquorum/agent/policy/wal_speed.h"
#include "pgquorum/agent/policy/yield.h"
#include <stdbool.h>
#include <stdint.h>

/* Everything a decision may depend on, as values sampled at one instant. Filled by
 * gather.c and observe.c, read by ha_decide. Durations and instants are CLOCK_BOOTTIME milliseconds. */

/* Whether the default synchronous_commit of a server, and of its databases, roles and subscriptions, waits for standbys. */
enum commit_wait {
    COMMIT_WAIT_UNKNOWN, /* it is no primary, or has not checked yet */
    COMMIT_WAIT_ALL,
    COMMIT_WAIT_NOT_ALL,
};

struct ha_peer { /* another member, known by its record or its status */
    char name[NAME_LEN];
    uint64_t id; /* in Raft */
    char site[NAME_LEN]; /* "" none */
    bool away;           /* its site is not the primary's, and site_mode gives that a meaning */
    bool standby_site;   /* ... namely that it neither leads nor confirms commits */
    bool outside_home;   /* the primary has a site, and this member is not in it; in any site_mode */
    struct pg_upstream address; /* how to reach its PostgreSQL; host "" unknown */
    bool fresh;        /* its newest status is at most 2 s old */
    bool log_ahead;    /* dcs_lacks_entries_of(); known only until this node has started (other_side.h) */
    enum standing standing; /* of this node against it */
    bool refusal_doubtful;  /* as in struct dispute */
    bool fresh_at_free;/* it was fresh when the lock became free */
    bool final;        /* it has answered with positions taken after the lock became free */
    bool after_crash;  /* its newest status arrived after our PostgreSQL crashed */
    bool silent_since_rewind; /* none has arrived since our last rewind failed */
    bool can_lead, nofailover, watchdog_failed;
    uint32_t obstacles; /* its local obstacles (eligibility.h) */
    bool witness;
    bool pause;        /* pause_lasts_here() */
    bool barred;       /* the failsafe record does not allow it the lock */
    bool restoring;    /* a transition bars it */
    bool misses_upgrade; /* upgrade_leaves_behind() */
    bool sync_primary; /* the primary of the sync record */
    bool streaming;
    bool primary;      /* runs PostgreSQL out of recovery, as last heard */
    bool standby_leader;
    bool restores;     /* it does not stream, and has a restore_command */
    bool clonefrom, nostream; /* tags */
    char replicatefrom[NAME_LEN]; /* its tag, or the relay of its standby site */
    char upstream[NAME_LEN];      /* as in member_status */
    bool running;      /* its PostgreSQL is up */
    bool in_sync;      /* listed in the sync record (or its primary) */
    uint64_t silent_ms; /* without a newer status it stops being sync_usable then */
    bool sync_usable;  /* may be a synchronous standby of ours */
    bool never_synchronous; /* tags_bar_synchronous() */
    bool counts;       /* second_copy_counts() */
    bool follows;      /* it is a running standby, and this node is its upstream */
    int sync_priority;
    bool checkpoint_pending;
    uint32_t archived_timeline; /* up to which it has archived its WAL; 0 unknown */
    bool cloning, asks_reinit; /* it takes a base backup; it asks the primary for its turn to be repaired (auto_reinit.h) */
    bool grants_reinit;        /* it has given this node that turn */
    bool streaming_fails;      /* it reports why it cannot stream */
    bool replay_paused, replay_delayed, offers_wal;
    bool needs_backup;         /* these five as in member_status */
    uint64_t task_bytes;
    bool data_known, data_empty, data_standby; /* of its data directory, for the first formation */
    int priority;
    bool slots_missing; /* a declared replication slot would be lost if it took over (docs/reference/slots.md, 7) */
    unsigned unfit, possible_faults; /* fitness.h */
    bool start_unverified;           /* hand_start.h */
    bool keeps_old_data;             /* no scrub has found its last base backup clean */
    const struct tablespace_set *tablespaces; /* in which it may have permanent relations; NULL not heard yet */
    enum commit_wait commit_wait; /* of its primary, when last heard */
    unsigned slots_unready; /* declared ones that it does not show as ready */
    uint64_t slots_from_lsn; /* its replication slots keep the WAL from here on; 0: it has none */
    bool slots_trailing;    /* a switchover is due, and a copy there has not reached what its consumer had confirmed by then */
    uint32_t timeline;
    struct timeline_origin origin; /* of that timeline; parent 0 unknown */
    uint32_t led_timeline; /* as in its member record */
    uint64_t system_id;
    uint64_t lsn, received_lsn, replayed_lsn;
    uint64_t receive_speed, replay_speed; /* as in member_status */
    uint64_t known_lsn; /* as in member_status: it votes with this, if that is more than lsn */
    bool damaged;       /* its WAL cannot be read that far; lsn is what can */
    bool maybe_short;   /* as in pg_facts */
    bool waited_out;    /* eligibility_has_waited_out() */
    bool recovering;    /* its PostgreSQL is starting, and advances */
    uint64_t stop_lsn; /* as in member_status */
    uint64_t fork_lsn; /* where the cluster's history leaves its timeline; 0 if it does not */
    uint64_t lag_reference_lsn; /* as in member_status */
    uint64_t epoch; /* under which it runs as holder */
    uint64_t holder_lsn; /* greatest position of the holder of this epoch that it has heard of */
};

struct ha_raft {
    bool ready; /* formed: the replicated state is live */
    uint64_t ready_since_ms;
    bool recorded; /* its own member record is applied, and so is what stands before it in the log */
    bool replays_past; /* the applied state is older than this node's admission */
    bool joined;   /* this node belonged to a formed cluster already when the agent started */
    bool quorum, caught_up, has_space;
    bool vote_leaves;      /* dcs_vote_leaves(), while this agent stops */
    uint64_t no_quorum_ms; /* since when this node sees no quorum, 0 it does */
    bool superseded; /* the cluster was recovered without this node */
    bool recalled;   /* it has rejoined after a takeover, and its data was not cleared since (salvage.h) */
    uint64_t generation;
    bool barred;     /* the failsafe record does not allow this node the lock */
    bool unmet;      /* since the start, members were neither heard nor found unreachable: they may know more */
    bool sole_voter;
    bool site_is_majority; /* dcs_site_is_majority() of this node's site */
    struct dispute dispute;   /* dcs_worst_dispute() */
    char waiting[REASON_LEN]; /* formation: for whom */
    unsigned founders_nr;     /* nodes of the first list, ourselves included; 0 unknown */
};

struct ha_lock { /* as applied */
    enum lock_phase phase;
    bool ours; /* held or sealed under our name and incarnation */
    char holder[NAME_LEN];
    uint64_t epoch;
    uint32_t ttl_ms;
    uint64_t grant_lsn;  /* the holder's position when it got the lock */
    bool elected;            /* state_holder_was_elected() */
    bool requested;          /* the grant has served a switchover or a manual failover */
    bool promoted;           /* the holder has led on the newest timeline, which it reached after its grant */
    uint32_t grant_timeline;
    uint32_t holder_timeline; /* with the next, lag_last_primary(); 0 unknown */
    uint64_t holder_lsn; /* the last primary's greatest position known to anybody who answered */
    uint32_t reserved_timeline; /* for a promotion in this epoch; 0 none, it takes the lock anew */
    bool paused_before;         /* ours since a pause that we had not heard of when we asked for it */
    bool unenforced;
    bool fork_unrecorded; /* the holder is or was to be promoted, and the history does not show it yet */
    bool deposed;   /* state_holder_deposed() */
    bool converting; /* state_converting() */
    bool abandoned; /* the last holder was left open on purpose (pause) */
    bool released;  /* free by release */
    uint64_t release_lsn;
    uint32_t release_timeline;
    char successor[NAME_LEN];
    uint64_t leaderless_ms; /* when this node saw it free, or a pause end since; 0 not free */
    uint64_t resumed_ms;    /* when this node last saw a pause end; 0 never */
    uint64_t free_since_ms; /* when the election began: then, or at a later change of the configuration */
    uint64_t answered_ms;   /* since then, when one more member, this node included, last reported its final position */
};

struct ha_lease {
    bool valid;                /* at now_ms */
    bool counted;              /* a renewal was counted in this process */
    uint64_t until_ms;         /* its end, 0 none */
    uint64_t fast_ms, kill_ms; /* firing times that go with it */
};

struct ha_cluster {
    bool initialized; /* system identifier known */
    uint64_t system_id;
    uint32_t timeline;         /* newest one known to be in use, 0 unknown */
    const struct timeline_origin *origins; /* as in struct state */
    unsigned origins_nr;
    bool takes_origins;    /* false at command format 1 while a member has not yet shown that it knows a newer one */
    uint32_t timeline_top; /* as in struct state_lock */
    uint64_t config_version;   /* 0: no dynamic configuration stored yet */
    bool config_bootstrapping; /* stored by a node that was about to run initdb */
    bool config_provisional;   /* that of a backup, which bootstrap.method restores, is still to follow */
    bool request_due;          /* the request's scheduled time is reached, or it has none */
    char request_site[NAME_LEN]; /* while it is due: the successor must be there; "" anywhere */
    enum site_mode site_mode;  /* sites_mode() */
    char home[NAME_LEN];       /* sites_home() */
    char site_alone[NAME_LEN]; /* as in struct state */
    char destination[NAME_LEN], destined[NAME_LEN]; /* site_switchover_destination() */
};

struct ha_sync {
    bool active, member; /* member: this node is listed, or the record's primary */
    bool primary;        /* this node is the record's primary */
    bool primary_is_outsider;
    unsigned quorum;     /* votes that a listed node needs besides its own */
    bool needs_standby;  /* the holder's commits may not go on alone (second_copy.h) */
    bool counts;         /* this node, as in ha_peer */
    bool one_disk_accepted; /* as in struct state */
    enum commit_wait commit_wait; /* the last report of any holder */
    bool changing;       /* a change by this node may not be applied yet */
    bool open;           /* as the holder: PostgreSQL is open */
    bool ready;          /* the holder's own record and PostgreSQL's value allow PostgreSQL to open */
    bool shuts_out;      /* ... but only with the clients shut out, because the record keeps its standbys (S180) */
    bool names_empty;    /* the agent has asked for an empty synchronous_standby_names */
    char waiting[REASON_LEN]; /* not ready: for what */
    uint64_t asked_ms;        /* listed as a standby: since when this node asks to be released */
};

struct ha_config {
    bool witness; /* no PostgreSQL here, only a vote */
    bool contained; /* PostgreSQL cannot outlive the agent, and nobody else would start it */
    bool initdb_barred; /* raft.auto_bootstrap is off, and this is not the cluster that `init` has just created */
    bool nofailover, may_bootstrap, initial_primary, initial_primary_other;
    int priority;
    bool nostream;                /* restores from the archive only */
    char replicatefrom[NAME_LEN]; /* "" the leader */
    bool has_backup;              /* a replica method works without a leader */
    bool use_pg_rewind, replace_on_diverged, replace_on_rewind_failure;
    const char *ttl_problem; /* config_fractional_ttl_problem() */
};

struct ha_local { /* what bears on this node's fitness to lead */
    uint64_t fork_lsn, lag_reference_lsn; /* these four as in ha_peer */
    bool slots_missing;
    unsigned slots_unready;
    unsigned unfit, possible_faults; /* by the status that it has published */
    enum commit_wait commit_wait;    /* likewise */
    bool slots_suspect;    /* logical slot copies must be checked by SQL before a promotion */
    bool led_here;         /* its member record says that it was a primary on its present timeline */
    bool lacks_roots; /* of `pgquorum certificate`, without which it cannot verify the other members */
    uint32_t led_timeline; /* the newest one on which it was, by that record; 0 none */
    uint64_t led_fork_lsn; /* where the cluster's history leaves that one; 0 unknown */
    struct log_mark log_end; /* of the Raft log, as far as it is applied */
    bool opening_unknown;    /* that log lacks provenance.opened */
    struct promise promise; /* the next one that its data has not been checked against */
    bool promotion_failed; /* within a ttl, or it has yielded the lock recently */
    bool storage_stalled;  /* no progress for storage_timeout */
    bool watchdog_failed;  /* or the guard is dead */
    bool guard_dead;       /* nobody would fence PostgreSQL if the agent died */
    bool job_runs;         /* a procedure's job; known only where a transition's data may be reclaimed */
};

struct ha_asked { /* requests to this node */
    bool restart, reinit;
    bool start;                   /* in pause too: its container has started, and PostgreSQL has not run since */
    bool heal;                    /* a scrub has confirmed damage here, and found the primary clean */
    bool from_leader;             /* reinitialize from nobody else */
    enum keep_files keeps;        /* what that `reinit` keeps */
    bool stop;                    /* the process is to end ... */
    uint64_t stop_ms, stopped_ms; /* ... since then, and since when it no longer waits for PostgreSQL */
};

struct ha_view {
    uint64_t now_ms, wall_us;
    char name[NAME_LEN], site[NAME_LEN];
    uint64_t node_id;

    struct ha_raft raft;
    struct ha_lock lock;
    struct ha_lease lease;
    struct ha_cluster cluster;
    struct ha_sync sync;
    struct state_request request; /* switchover or failover; id 0: none */
    struct state_transition transition;
    bool awaits_indexes; /* a major upgrade has yet to rebuild indexes of this data, so its server admits no clients */
    const struct dynconf *dynconf;

    struct ha_config config;
    struct ha_asked asked;
    struct ha_local local;
    struct guard_facts page;
    const struct pg_facts *pg;
    struct outcomes last;

    struct guard_state guard; /* the state machines */
    struct switchover switchover;
    struct other_side other_side;
    struct hang hang;
    struct crash_handover crash;
    struct stop_handover handover;
    struct stop_senders senders;
    struct rejoin rejoin;
    struct fork_gate fork_gate;
    struct own_wal own_wal;
    struct wal_speed speed;
    struct salvage salvage;
    struct hand_start hand_start;
    struct auto_reinit reinit;
    struct repair_wait repair;
    struct survivor_wal survivor;
    struct yield yield;

    struct ha_peer remote; /* whom a standby cluster follows; host "" nobody: an archive */
    unsigned peers_nr;
    struct ha_peer peers[MEMBERS_MAX]; /* last, and large: what is behind the first peers_nr is never read */
};

/* An operation that failed at this time (0: none did) is not repeated yet. */
static inline bool ha_recent(const struct ha_view *v, uint64_t failed_ms)
{
    enum { RETRY_MS = 5000 };

    return failed_ms != 0 && v->now_ms < failed_ms + RETRY_MS;
}

/* The wait after so many failures in a row of something costly: it doubles from the third on, up to five minutes. */
uint64_t ha_backoff_ms(uint64_t first_ms, unsigned failures);
bool ha_backs_off(const struct ha_view *v, uint64_t failed_ms, unsigned failures); /* ha_recent() with that wait */
bool ha_clone_backs_off(const struct ha_view *v);

/* The other member of that name, NULL none. */
const struct ha_peer *ha_view_peer(const struct ha_view *v, const char *name);
/* The timeline of the data here, whether or not PostgreSQL runs; 0 unknown. */
uint32_t ha_view_timeline(const struct ha_view *v);
/* The last checkpoint of a server that has shut down cleanly; else 0. */
uint64_t ha_view_stop_lsn(const struct ha_view *v);
/* A transition bars this node, or has discarded its data. The same for another member. */
bool ha_view_outdated(const struct ha_view *v);
bool ha_peer_outdated(const struct ha_view *v, const struct ha_peer *p);
/* S13. This member has made itself the primary of a synchronous set that did not list it, and was not promoted then. An
 * operator has chosen it although it may lack commits, so no later set takes it over. */
bool ha_peer_is_outsider(const struct ha_view *v, const struct ha_peer *p);
/* A switchover to a site may go to this member. */
bool ha_view_destined(const struct ha_view *v, const char *name, const char *site);
/* The bar can be lifted: this standby has all that the primary had a moment ago. */
bool ha_view_caught_up(const struct ha_view *v);
/* This node's restore in place has ended without a switch, and there is no primary to catch up with. */
bool ha_view_left_barred(const struct ha_view *v);
/* PostgreSQL may accept writes, or is on its way to: nothing of ours may be so without a lease. */
bool ha_view_writable(const struct ha_view *v);
/* As the primary: a standby that waits in vain for WAL beyond ours, and from where (`ret_lsn`); NULL none. It has
 * the beginning of a record that crosses the end of a segment and whose rest died with the old primary. It
 * replays up to that record, as we did, but PostgreSQL asks for the segment in which its reading stopped, and that
 * is ahead of what we have written ("requested starting point ... is ahead of the WAL flush position"; newer minor
 * releases wait in silence and call that streaming). Our own position must be newer than theirs. */
const struct ha_peer *ha_view_stranded(const struct ha_view *v, uint64_t *ret_lsn);
/* The lock is ours by the log as applied, and in the words of the guard's page we never gave it up: this life
 * may renew it. Whether the log is read and the lease runs is not part of it. */
bool ha_view_holds(const struct ha_view *v);
/* The lock is ours, and this node has opened PostgreSQL under it or can hope to. A holder that is read-only for lack of
 * a majority cannot. */
bool ha_view_may_open(const struct ha_view *v);
/* This standby confirms commits, which without any standby would wait although synchronous_mode_strict is not set. */
static inline bool ha_view_commits_need_it(const struct ha_view *v)
{
    return v->sync.needs_standby && !v->dynconf->sync_strict && v->sync.counts && v->pg->run == PG_RUN_UP &&
           v->pg->receiver_streaming && !pg_found_diverged(v->rejoin.divergence);
}
/* PostgreSQL runs on when the agent stops: in pause. Where the log was not read again, the guard's page alone knows. */
bool ha_view_leaves_postgres(const struct ha_view *v);

/* How long after a status query the next one is due, loop_wait_ms at most. */
uint64_t ha_look_ms(const struct pg_facts *facts, uint64_t loop_wait_ms);

bool ha_view_declares_logical_slot(const struct ha_view *v);
/* Whether the cluster runs the new version of a major upgrade, which may have kept logical slots. A standby gets its
 * copies only when it starts, and the only one could not restart later. So its first start waits until the primary has
 * those slots, at most for UPGRADE_SLOTS_MS after that has started. Commits wait for it meanwhile (S338). */
bool ha_view_upgrade_carries_slots(const struct ha_view *v);
enum { UPGRADE_SLOTS_MS = 10000 };

#endif
