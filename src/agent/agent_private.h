#ifndef PGQUORUM_AGENT_PRIVATE_H
#define PGQUORUM_AGENT_PRIVATE_H

#include "pgquorum/agent.h"
#include "pgquorum/decide.h"
#include "pgquorum/guard.h"
#include "pgquorum/slots.h"
#include "pgquorum/sync.h"
#include "timeline_origins.h"

/* Shared by agent.c (sequencing), gather.c (view and status) and members.c (what the API shows). */

enum agent_proposal { /* proposals of the agent: at most one of a kind is on its way */
    PROPOSAL_GRANT,
    PROPOSAL_RELEASE,
    PROPOSAL_SYSTEM_ID,
    PROPOSAL_CONFIG,
    PROPOSAL_CLEAR,
    PROPOSAL_MARK,
    PROPOSAL_HISTORY,
    PROPOSAL_TIMELINE,
    PROPOSAL_ORIGIN,
    PROPOSAL_STATUS,
    PROPOSAL_TTL,
    PROPOSAL_SYNC,
    PROPOSAL_SLOT,
    PROPOSAL_FAILSAFE,
    PROPOSALS
};

enum { START_TEXTS = 8 };

struct agent_pending {
    struct agent *agent;
    enum agent_proposal kind;
    bool out;
    uint64_t retry_ms; /* not again before */
    struct log_once said;
};

struct agent_sync {
    struct sync_step step; /* of the newest view */
    uint64_t published;    /* version of the record this agent was last told it had written, ... */
    uint64_t published_epoch, proposed_epoch;
    uint64_t published_from, proposed_from; /* applied index when that record was proposed */
    struct state_sync trusted;              /* the applied record without members that were admitted again */
    uint64_t readmission, readmission_ms;   /* log index of the newest such admission, and when it was seen */
    uint64_t reopen_epoch; /* in this one PostgreSQL opens again, not for the first time */
    bool unsettled;        /* ... and an earlier one may still take effect */
    bool wanted_known, wanted_user;
    char wanted[SYNC_NAMES_LEN]; /* ordered last */
    uint64_t wanted_ms;
    char loaded[SYNC_NAMES_LEN]; /* in use by this running primary ... */
    int loaded_pid;              /* ... (0 none), ... */
    uint64_t loaded_lsn;         /* ... and its flush position when that was first seen */
    bool hurry;
    unsigned unreported;  /* as in the last sync_view, ... */
    uint64_t settling_ms; /* ... and until when it is `settling` */
    uint64_t asked_ms; /* release asked for */
    char let_go[NAME_LEN]; /* a standby that is to be removed, ... */
    uint64_t let_go_ms;    /* ... not usable until then */
    struct log_once said;
    bool blocked;
};

struct agent_slots {
    struct slots_memory memory;
    struct member_status primary; /* what the holder of heard_epoch said last: still true when its PostgreSQL has died */
    uint64_t heard_ms, heard_epoch;
    struct slots_plan plan; /* the newest one ... */
    uint64_t planned_ms;    /* ... is of the answer that the server gave then */
    uint64_t since_ms, since_epoch; /* members are missed from then on */
    bool restart;           /* a restart would bring copies, and none was tried lately */
    struct slots_restart restarted; /* the last one, .ms 0 none or successful */
    char turn[NAME_LEN];    /* the holder: who may restart now, "" nobody */
    struct {
        char name[NAME_LEN];
        uint64_t generation;
    } logged[SLOTS_MAX]; /* by slot: the generations of different slots are in no order */
    unsigned logged_nr;
    uint64_t told_version;  /* of the configuration whose slots PostgreSQL's port knows */
    struct awaited_memory awaited;
    char told_awaited[AWAITED_LEN]; /* synchronized_standby_slots, as PostgreSQL's port knows it */
    uint64_t status_index;  /* the newest of our proposals for `status` was applied there, 0: it may still be on its way */
    uint64_t planned_version; /* of the configuration that the newest plan was made by */
    struct log_once clash, over, mismatch, undeclared_said;
    char undeclared[REASON_LEN]; /* as in the plan, ... */
    uint64_t undeclared_ms;      /* ... since then */
};

struct agent {
    struct agent_config cfg;
    const struct config *config;
    struct dynconf dynconf;
    uint64_t dynconf_version; /* config version it was made from; UINT64_MAX: none is stored yet */
    uint64_t usable_version;  /* the newest of them that could be used */
    bool use_pg_rewind, replace_on_diverged, replace_on_rewind_failure; /* of both, as in ha_view */
    bool founding; /* our used data directory founds the cluster: its patroni.dynamic.json was looked at ... */
    bool founding_found; /* ... and is in use */
    bool dynconf_confirmed; /* agent_confirm_dynconf() */
    char *known_members; /* known_members.h: as of known_index, looked at again from known_ms on */
    uint64_t known_index, known_ms;

    bool joined_at_start;
    uint64_t ready_ms; /* since when the replicated state is live, 0 not */
    uint64_t no_quorum_ms;
    bool dirty;
    uint64_t wake_ms;
    uint64_t refresh_ms; /* last refresh that was asked for in a hurry */
    uint64_t news_ms;    /* when more than a position changed last, here or elsewhere */
    uint64_t answer_ms;  /* PostgreSQL's answer that was published last */
    bool stopping, exited;
    uint64_t stopping_since_ms, stop_asked_ms;
    bool stop_restarted; /* ha_view */
    struct agent_pending pending[PROPOSALS];
    struct agent_sync sync;
    struct agent_slots slots;
    struct own_origins origins;
    struct ha_plan plan;
    char reason[REASON_LEN];
    struct log_once reason_once, dynconf_once;
    struct log_once start_told[START_TEXTS]; /* what was said since a start has failed: it may be tried again for ever */
    char listen[ADDR_LEN], conn_address[ADDR_LEN]; /* of the PostgreSQL ... */
    int listen_pid;                                /* ... with this pid, 0 none runs */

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
    uint64_t promote_failed_ms, fenced_ms, looked_ms, ran_ms;
    uint64_t rewind_failed_ms; /* when, 0 not */
    char clone_words[160]; /* of the last copy that failed */
    uint64_t clone_failed_ms, start_failed_ms, order_failed_ms; /* when, 0 not */
    uint64_t streaming_ms; /* last seen streaming, or the start of the standby */
    struct command release; /* the newest one, in case it must be repeated */
    uint64_t unused_epoch;  /* asked for here, and no promotion has used its number of a timeline; 0 none */
    uint64_t pending_epoch; /* ... as it was before the newest order to promote */
    uint64_t unordered_epoch; /* newest one asked for here, if no operator had ordered it; else 0 */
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
    unsigned progress_tenth; /* of a copy, as last logged */
    bool guarded; /* renewals arm the guard */
    enum command_type mark; /* the mark that was proposed last, ... */
    uint64_t mark_epoch;    /* ... and its epoch */
    char left_open[NAME_LEN]; /* holder before `left_open_epoch`, whose PostgreSQL may be open, "" none */
    uint64_t left_open_epoch;
    bool started_once; /* on_start was fired in this life */
    enum pg_role callback_role; /* last told */
    uint64_t deposed_ms; /* since when a former primary is down and on_role_change is owed; 0 not so */
    bool callback_up;  /* on_start or the like was fired, and no on_stop since */
    unsigned reloads;  /* of PostgreSQL, as last told */
    unsigned crashes;  /* of PostgreSQL while this node held the lock, in a row ... */
    uint64_t steady_ms; /* ... : it has been up since then */
    uint64_t checkpoint_ms;  /* ordered last */
    bool checkpoint_pending; /* the one after the promotion */
    uint64_t status_proposed_ms;
    uint64_t stranded_lsn, stranded_ms; /* ha_view_stranded(): where, 0 nobody, and since when */

    void (*restart_cb)(void *ctx, int err, const char *words);
    void *restart_ctx;
    bool restart_asked, reinit_asked, reinit_from_leader;
    uint32_t restart_timeout_ms;  /* asked for, 0 not */
    bool restarts_primary;        /* the running restart does */
    char upstream[NAME_LEN]; /* whom PostgreSQL was last told to follow, "" nobody */
    struct restart_order scheduled; /* at_us 0: none */

    struct member_status status; /* our own, as published */
    struct ha_view view;         /* the newest one */
};

/* synchronous.c */
/* RELEASE_UNUSED restores the synchronous set of before the grant under a new version. Is that set still true? */
bool agent_sync_restorable(const struct agent *a);
void agent_gather_sync(struct agent *a, struct ha_view *v);
/* Carry out the step of the newest view. */
void agent_run_sync(struct agent *a, const struct ha_view *v, const struct ha_plan *plan);
void agent_sync_proposed(struct agent *a, int err, uint64_t index);
/* Propose once at a time per kind; false when it is not due. */
bool agent_propose(struct agent *a, enum agent_proposal kind, const struct command *c);

/* failsafe.c */
void agent_run_failsafe(struct agent *a, const struct ha_view *v);

/* slots.c */
void agent_run_slots(struct agent *a);
void agent_status_proposed(struct agent *a, int err, uint64_t index);
/* True: a consumer has confirmed something here (docs/slots.md, clause 11). */
bool agent_tell_slots(const struct agent *a, struct member_status *to);
/* How many declared slots this member does not show as ready (docs/slots.md, 7). */
unsigned agent_slots_unready(const struct agent *a, const struct member_status *status);
/* Log generations of slots that are new in the replicated state. */
void agent_say_generations(struct agent *a);

/* callbacks.c */
enum pg_role agent_standby_role(const struct agent *a); /* of a standby here: replica or standby leader */
void agent_callback(struct agent *a, const char *action, enum pg_role role);
void agent_callback_started(struct agent *a, enum pg_role role);
void agent_callback_stopped(struct agent *a);
void agent_run_callbacks(struct agent *a);

/* gather.c */
void agent_use_settings(struct agent *a); /* after each change of `config` or `dynconf` */
void agent_gather(struct agent *a, struct ha_view *v);
bool agent_make_status(struct agent *a); /* as agent_tell_slots() */
bool agent_holds(const struct agent *a); /* held, ours, and the guard's page agrees */
/* The ttl which the times before the lease's end are shares of. A lowered one is in use at once, while the lock's record
 * keeps the greatest of the epoch; a raised one from the first counted renewal that asked for it: a fifth of it may be
 * more than all that is left of a lease by the old one. */
uint32_t agent_ttl_ms(const struct agent *a);

#endif
