/* The model of the election (README.md): model_election.c walks through histories, election_agent.c runs the product's
 * code on each, and election_judge.c compares its answers with what has really happened. */
#ifndef PGQUORUM_TESTS_ELECTION_MODEL_H
#define PGQUORUM_TESTS_ELECTION_MODEL_H

#include "pgquorum/raft/state.h"

#include <stdbool.h>
#include <stdint.h>

enum {
    HOSTS = 3,
    LIMIT = 100, /* maximum_lag_on_failover */
    TIMELINES = 8,
    EVENTS_MAX = 40,
};

enum mode {
    MODE_ASYNC,
    MODE_ON,     /* commits wait for one standby */
    MODE_QUORUM, /* ... for any one of the standbys */
    MODE_LOCAL,  /* the same set, but synchronous_commit is local */
};

enum start {
    START_NEW,
    START_STORED,   /* older programs have written the state, without origins; at any point all hosts are upgraded */
    START_RESTORED, /* after the first or second primary, a restore begins a timeline that has no origin */
    START_STANDBY,  /* a standby cluster has followed its source onto another timeline, and is being promoted */
};

struct scope {
    const char *name;
    unsigned depth; /* changes of the holder */
    unsigned hosts; /* with a database */
    enum mode mode;
    enum start start;
    bool refusals;   /* each primary refuses a switchover */
    bool silent;     /* a new primary may answer no query */
    unsigned sample; /* follows one in so many of the steps; 0: all */
};

struct position {
    uint32_t timeline;
    uint64_t lsn;
};

/* What has really happened. Sets of hosts have a bit for each. */
struct world {
    const struct scope *scope;
    bool is_older; /* START_STORED: the hosts still run release 0.8.0 */
    struct position at[HOSTS];
    unsigned led;                        /* the hosts that were the primary of the timeline that they are on */
    struct position branches[TIMELINES]; /* where each timeline leaves its parent */
    uint64_t ends[TIMELINES];            /* how far each was written */
    uint32_t restored;                   /* the timeline that a restore has begun; 0 none */
    unsigned holder, holder_changes;
    bool is_silent;                    /* the holder answers no query */
    unsigned recorded;                 /* a bit for each kind of record that it has made since its grant */
    unsigned set, set_primary, quorum; /* the synchronous set, with its primary */

    struct position served;       /* the end of the WAL of the last primary that served clients */
    struct position acknowledged; /* how much of that they were told is committed */
    bool just_served;             /* that primary was the last holder */
    bool heard;                   /* the members have heard its last position, which no record has */
    bool is_hearsay;              /* ... but only from another member, which does not tell the timeline */
    bool only_granted;            /* no record but the last grant tells of that position */
    unsigned promoted_nr;         /* the promotions since, after which no client was served */
    struct promoted {
        struct position at;
        bool chosen; /* by an operator, who has accepted the loss */
    } promoted[TIMELINES];
    struct position wanted; /* an operator has chosen the member at this position, in vain so far; timeline 0: none */
    bool half_recorded;     /* an older program has recorded its timeline or its position, but not both */
    bool unsure;            /* a request was refused, and the last holder has not recorded a promotion */

    unsigned events_nr;
    struct event {
        unsigned host;
        const char *text;
    } events[EVENTS_MAX];
};

/* ---- election_agent.c ---- */

extern const char *const host_names[HOSTS];

/* What the model's commands change of the replicated state. A snapshot would take a hundred times as long. */
struct saved_state {
    uint32_t format, floor;
    struct state_lock lock;
    struct state_request request;
    struct state_history history[TIMELINES];
    struct timeline_origin origins[TIMELINES];
    unsigned history_nr, origins_nr;
    struct slot_position author;
    unsigned authors_nr;
    uint64_t lsn;
    uint32_t led_timelines[HOSTS];
};
void cluster_save(struct saved_state *ret);
void cluster_restore(const struct saved_state *saved);

/* A new cluster, whose first host is the primary. */
void cluster_create(const struct world *w);
/* Returns the timeline ID that is reserved for the holder. */
uint32_t cluster_grant(const struct world *w, bool chosen);
/* Grants the lock to a holder that needs no promotion. */
void cluster_grant_as_it_is(const struct world *w);
/* Switches to data that was restored from timeline 1. Returns the ID of the timeline that this begins. */
uint32_t cluster_switch_to_restored(void);
void cluster_refuse_switchover(void);
void cluster_expire_lease(void);

enum record {
    RECORD_PROMOTION, /* the origin or the timeline, whichever the agent proposes */
    RECORD_POSITION,
    RECORD_HISTORY,
    RECORDS,
};
/* Lets the holder, which is open, propose one record. False if it has none of that kind to propose now. */
bool cluster_record(const struct world *w, enum record record);
/* The recorded position; timeline 0 if the records do not tell it. */
struct position cluster_recorded_position(const struct world *w);
uint32_t cluster_recorded_timeline(void);

struct ballot { /* sets of hosts */
    unsigned eligible, lagging;
    unsigned eligible_without_history; /* for as long as they cannot read their history files */
    unsigned estimated;                /* those whose lag did not then follow from the tree of timelines */
};
/* The election among the hosts that are `up`, by the present rule or by that of release 0.8.0. */
struct ballot cluster_ballot(const struct world *w, unsigned up, bool by_older_rule);

/* ---- election_released.c ---- */

struct ha_view;
struct ha_peer;

bool released_rule_lags(const struct state *s, const struct ha_view *v, const struct ha_peer *p, uint64_t heard_lsn);

/* ---- election_judge.c ---- */

enum fault {
    FAULT_LOSS,
    FAULT_BARRED,
    FAULT_NOBODY,
    FAULT_ESTIMATE,
    FAULT_RECORD,
    FAULT_UNRECORDED,
    FAULTS,
};

/* Judges the election that follows. Returns the hosts that can win it; each does if the better ones are away. */
unsigned judge_election(const struct world *w);
/* The holder is open, and has nothing left to propose. */
void judge_all_recorded(const struct world *w);
/* Prints the counts, and the shortest history of each fault. False if the scope has failed. */
bool judge_report(const struct scope *scope);

#endif
