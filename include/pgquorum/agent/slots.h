#ifndef PGQUORUM_SLOTS_H
#define PGQUORUM_SLOTS_H

#include "pgquorum/agent/postgres.h"
#include "pgquorum/raft/state.h"

/* What this member does about its replication slots next. Pure: facts and what the holder says in, steps
 * and a verdict on each slot out. The contract's clauses, cited by number, stand in docs/reference/slots.md.
 *
 * The holder serves the consumers: it makes what is missing and gives each declared slot a generation,
 * noted in the slot's own directory, where it goes with the slot, and in the replicated state. A standby
 * keeps copies and moves them behind what the holder says, never past it. */

enum { SLOT_STEPS_MAX = SERVER_SLOTS_MAX }; /* all are known at once: some may fail, and wait */

/* Some consumers confirm one byte more than they have read. On an idle primary, that is beyond the WAL. */
enum { CONFIRMED_EXCESS = 1 };

/* A physical slot that never advances. While synchronized_standby_slots names it, consumers receive nothing. */
#define SLOT_BARRIER "pgquorum_superseded_copy"

/* What a new primary knows of the one before it. */
struct slots_promotion {
    uint64_t lsn;                       /* its own position when it got the lock; 0: it has all WAL of that primary */
    const struct member_status *former; /* that primary's last status, NULL none */
    bool promised;                      /* its election has promised every commit that the synchronous standbys had */
};

struct slots_view {
    const struct pg_facts *pg; /* of a running server that has answered */
    bool holder;               /* it is the primary, with the lease */
    bool paused;               /* nothing is dropped */
    uint64_t epoch;
    uint64_t granted_index;    /* of this epoch's lock: no generation of an earlier primary is as great */
    uint32_t timeline_top;     /* the newest that a promotion was given */
    const char *self;          /* name of this member's own slot on the others */
    bool logical;              /* wal_level allows logical slots */
    bool behind;               /* consumers may have seen more than this member has (slots_behind) */
    bool newcomer;             /* a standby: it was no member when its agent started, so nothing may have been kept for it */
    bool dropped;              /* a standby: its slot on the primary is gone, and `primary` is from before that */
    bool nostream;             /* a standby: its feedback cannot reach the primary, so it gets no logical copies */
    bool superseded;           /* a copy of a declared slot is slot_superseded() */
    bool sync_off;             /* a standby: the user has turned sync_replication_slots off */
    bool upgraded;             /* state_holder_upgraded() */
    bool protect_disk;         /* member_slots_protect_disk */
    bool reserve_released;     /* the disks are full, and a standby needs the room of its old WAL to replay */
    bool keeps_automatic;      /* the holder: slots_automatic is on, and its consumers wait for the standbys */
    bool adds_automatic;       /* ... and it may declare one more slot */
    bool inherited;            /* the holder: declared_are_inherited() */
    const json_t *lost_undeclared; /* the holder: its keys are in some member's lost_slots; NULL none */
    enum slot_condition automatic_turn; /* a standby: SLOT_TURN if it may restart for an automatic slot, else why not */
    bool restart_stops_commits;         /* slots_restart_stops_commits() */
    struct volume wal_disk;
    uint64_t now_ms, wall_us;
    const struct state_status *status; /* the holder: the replicated record of its slots, NULL none; ... */
    bool unsettled;                    /* ... a proposal for it may still take effect */
    const struct slot_want *wanted;
    unsigned wanted_nr;
    const json_t *ignore;      /* `ignore_slots`, NULL none */
    const json_t *elsewhere;   /* declared for the other kind of cluster (dynconf.h), NULL none */
    const struct member_status *primary; /* on a standby: what the holder said of itself last, NULL nothing yet */
    const struct member_status *former; /* ... and then the last word of the holder before it, NULL none */
    const struct member_status *upstream; /* a cascading standby: the member that it streams from, else NULL */
    const char *upstream_slot; /* ... and its slot on the primary */
    const struct state_slot *recorded;   /* generations in the replicated state */
    unsigned recorded_nr;
    uint64_t next_generation;  /* greater than all in use */
    struct slots_promotion promotion; /* the holder */
};

/* A standby's copy of a logical slot, compared over time with the positions that the primary publishes. Its clock is
 * that primary's slots_read_ms, so one that is dead or cannot query its server changes no verdict. */
enum {
    COPY_LAGGING_MS = 3000,
    COPY_AHEAD_MS = 2000,  /* the worker reads newer positions than the primary has published */
    COPY_STUCK_MS = 25000, /* PostgreSQL restarts a failed synchronization worker every 10 s */
};
struct copy_progress { /* zeroed for each new primary */
    uint64_t lsn, primary_lsn, now_ms; /* at the last call */
    uint64_t goal_lsn, goal_ms; /* a position that the copy has not reached, and when it was published; 0 none */
    uint64_t stuck_ms, ahead_ms; /* since when, 0 not */
    bool read;    /* the consumer has read from this primary */
    bool moved;   /* the copy has advanced since the last call */
    bool lagging; /* it has not reached a position of COPY_LAGGING_MS ago */
    bool stuck;   /* it has stood still for COPY_STUCK_MS although nothing keeps it from advancing */
    bool ahead;   /* it has stood ahead of the primary's slot for COPY_AHEAD_MS, and the consumer has gone back there */
};
/* `theirs`: that slot in the view's `primary`. */
void copy_progress_note(struct copy_progress *progress, const struct slots_view *v, const struct pg_slot *copy,
                        const struct slot_status *theirs);
/* A member's copy (NULL: it keeps none) has yet to reach this position of the primary's slot. */
bool copy_trails(const struct slot_status *copy, const struct slot_position *goal);

/* What is remembered of a slot. Of a member slot, that is only `unused_ms`. */
struct slot_proof {
    char name[NAME_LEN];
    uint64_t lsn;  /* last known position of its consumer, 0 none */
    uint64_t given; /* the holder: newest generation that a slot of this name was given here, 0 none */
    bool giving;    /* ... and the slot has not been seen with it */
    uint64_t giving_lsn; /* ... where that slot was then */
    const char *reason; /* why the holder makes it anew; static, NULL nothing known */
    uint32_t xmin; /* a standby: what the primary kept itself when it began to keep rows for us, 0 not seen yet */
    uint64_t xmin_lsn; /* ... and what was confirmed there then */
    bool proven;   /* the copy has come so far, and is covered: it needs nothing that may be gone */
    bool doubt;    /* until then: something that it needs may be gone */
    struct copy_progress progress;
    uint64_t stalled_ms; /* a standby, PostgreSQL 17: since when only a restart seems to help the copy, 0 not */
    uint64_t unused_ms;  /* since when it has had an xmin that could be cleared, 0 not */
    uint64_t new_ms;     /* the holder: since when it could have been declared automatically, 0 not */
};
struct slots_memory { /* zeroed at first; kept between calls */
    uint64_t epoch;
    bool standby; /* the last call was for a standby */
    bool suspect; /* slots_unseen(): a copy may have become invalid, and only SQL could drop it before a promotion */
    bool sync_stuck; /* the standby was restarted for slots_plan.sync_stuck: the agent advances all copies from then on */
    uint32_t unverified_below; /* slots_unseen(): copies last verified on an earlier timeline are not served */
    uint64_t unheard_lsn; /* a standby's replay when it began to plan without the primary's word; 0 while it has that */
    unsigned nr;
    struct slot_proof proofs[SERVER_SLOTS_MAX];
};

/* What is wrong with the WAL that a declared slot keeps, the worst last: told before anything is lost. */
enum slots_alarm {
    SLOTS_QUIET,
    SLOTS_EXTENDED, /* more than max_wal_size (10) */
    SLOTS_OVER,     /* more than the slot's keep_max (12) */
    SLOTS_LOSING,   /* more than max_slot_wal_keep_size: some of it goes at the next checkpoint (10) */
};

/* How the holder enters a slot in the replicated status. A member that finds its slot there as a member slot trusts its
 * copies of logical slots. */
enum slot_entry {
    ENTRY_USUAL,
    ENTRY_POSITION, /* a member slot that receives no feedback: only its position */
    ENTRY_NONE,     /* a member slot that is about to be dropped */
};

struct slots_plan {
    unsigned steps_nr;
    struct slot_step steps[SLOT_STEPS_MAX];
    unsigned slots_nr; /* of this member, as it tells the others: what is there, and what should be */
    struct slot_status slots[SERVER_SLOTS_MAX];
    enum slot_entry entries[SERVER_SLOTS_MAX]; /* the holder: for each of `slots` */
    uint64_t read_ms;      /* as member_status.slots_read_ms */
    uint64_t replayed_lsn; /* a standby: it has the primary's WAL up to here, 0 unknown */
    bool restart;      /* a standby: copies wait for a restart, which would bring them */
    uint64_t restart_generation; /* the newest one of these */
    bool restart_automatic; /* an automatic slot is among them */
    bool sync_stuck;   /* that restart takes the copies away from PostgreSQL's synchronization, which does not advance them */
    enum slots_alarm alarm; /* the holder: the worst of all slots, ... */
    char over[NAME_LEN];  /* ... the slot, of several the one that keeps the most WAL, "" none, ... */
    uint64_t over_bytes;  /* ... and how much it keeps */
    char given_up[NAME_LEN]; /* a member slot that these steps give up to protect the disk, "" none, ... */
    uint64_t given_up_bytes; /* ... and the WAL that it kept */
    bool frees_wal;          /* they drop an automatic slot that was lost */
    char undeclared[REASON_LEN]; /* the holder: slots that are not declared and that nobody reads from, "a,b" */
    bool uncovered;    /* a standby: its feedback shall name no rows until the primary has let go of all for it */
    bool renewing;     /* the holder: a slot is lost or gets a new generation, for which the replicated status is the evidence */
    bool record;       /* the holder: `slot` is a generation that the replicated state does not know, ... */
    struct state_slot slot;
    uint64_t replaces; /* ... and this the one that it has, 0 none */
    bool records_wait; /* other slots need a record too */
};

void slots_plan(const struct slots_view *v, struct slots_memory *memory, struct slots_plan *ret);
/* Instead of slots_plan() while a standby's slots cannot be queried: it may be promoted in that state. Uses `pg`,
 * `newcomer` and `dropped` of the view. */
void slots_unseen(const struct slots_view *v, struct slots_memory *memory);

/* Instead of slots_plan() while the primary runs an operation, such as the checkpoint before a switchover: consumers go
 * on, so the positions in the last plan do. */
void slots_update_positions(const struct pg_facts *pg, struct slots_plan *plan);

/* The restart that brings copies is due; one after which some are still missing is repeated, ever later unless their slots
 * were made anew since, and at once when another primary has them now: the former one may have been stopping. */
struct slots_restart {
    uint64_t ms; /* 0 none yet */
    uint64_t epoch, generation; /* of the primary then, and of the newest slot that it was for */
    unsigned times; /* in a row, for the same */
};
bool slots_restart_due(const struct slots_plan *plan, uint64_t now_ms, uint64_t epoch, const struct slots_restart *last);

/* Clause 11: how long after a status query the next one is due, loop_wait_ms at most. */
uint64_t slots_look_ms(const struct pg_facts *facts, uint64_t loop_wait_ms);

/* Clause 5, on the holder with PostgreSQL 17 or newer: the members that consumers of logical slots do not get ahead
 * of. A member stands in the replicated state (SLOT_AWAITED) only while PostgreSQL waits for it, and as it has all
 * that a consumer can have seen: it enters the record after PostgreSQL's list, and leaves it before. A member leaves
 * when its slot has been unused for AWAITED_MS, or when WAL no longer arrives there (arrival.h). */
enum { AWAITED_MS = 10000 };
struct awaited_view {
    const struct pg_facts *pg;       /* of the running primary */
    const struct slot_want *wanted;  /* `awaited`: of members that may be promoted */
    unsigned wanted_nr;
    const struct state_status *recorded;
    const char *self; /* as in slots_view */
    bool managed;  /* a logical slot is declared */
    bool settled;  /* no proposal of ours for the record may still take effect */
    uint64_t now_ms;
};
struct awaited_memory { /* zeroed at first; kept between calls */
    char loaded[AWAITED_LEN]; /* PostgreSQL's list, ... */
    uint64_t loaded_lsn;      /* ... and where its WAL ended when all of the server had surely read it; 0 not yet */
    unsigned nr;
    struct {
        char name[NAME_LEN];
        uint64_t active_ms; /* its slot was in use */
    } members[MEMBERS_MAX];
};
struct awaited_plan { /* names of slots, borrowed from the view */
    unsigned wait_nr, record_nr;
    const char *wait[MEMBERS_MAX];   /* for synchronized_standby_slots */
    const char *record[MEMBERS_MAX]; /* for the replicated state */
    bool propose;                    /* the record differs, or has to be settled */
};
void slots_await(const struct awaited_view *v, struct awaited_memory *memory, struct awaited_plan *ret);
bool slots_awaited(const struct state_status *recorded, const char *slot);
/* Consumers may have seen changes that the member with this slot lacks. `holder`: the slot of whoever had the lock
 * last. */
bool slots_behind(const struct state_status *recorded, const char *slot, const char *holder);

/* The status lists this slot as one that protects its member's WAL and catalog rows. */
bool slots_promised(const struct state_status *recorded, const char *slot);
/* It lists the slot as one that exists, if only with a position. */
bool slots_listed(const struct state_status *recorded, const char *slot);
/* It lists the slot without a position: the primary is giving it up, or has. */
bool slots_given_up(const struct state_status *recorded, const char *slot);

/* It is one that `ignore_slots` names: all fields given there are equal. */
bool slot_ignored(const json_t *ignore, const struct pg_slot *slot);
/* PostgreSQL synchronised this copy from an earlier generation than the recorded one (NULL: none is recorded), or the
 * agent has marked it as not to be served. */
bool slot_superseded(const struct pg_slot *slot, const struct state_slot *recorded);

#endif
