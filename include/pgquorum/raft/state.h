#ifndef PGQUORUM_STATE_H
#define PGQUORUM_STATE_H

#include "pgquorum/base/array.h"
#include "pgquorum/raft/command.h"
#include <jansson.h>

/* The replicated state: a pure, deterministic machine over the Raft log (design section 3). No clock,
 * no randomness, no floating point, no pointer order: same log, same bytes. */

enum { FOUNDER_BIT = 62 }; /* ids of the first list have it set; a later one is the log index of its ADMIT */

/* The log index at which the node with this ID was admitted; 0 for a founder. */
static inline uint64_t state_admission(uint64_t node_id)
{
    return node_id >> FOUNDER_BIT == 0 ? node_id : 0;
}

enum lock_phase { LOCK_FREE = 0, LOCK_HELD = 1, LOCK_SEALED = 2 };

struct state_cluster {
    uint8_t cluster_id[16];
    uint64_t generation;
    uint64_t system_id; /* 0 = not initialised; only a major upgrade changes it */
    uint32_t format; /* newest command format in the log: every member must know it */
    bool known; /* the CLUSTER command was applied */
};

struct state_lock {
    enum lock_phase phase;
    char holder[NAME_LEN]; /* last holder while free */
    uint64_t incarnation;
    uint64_t epoch; /* 0: never granted */
    uint32_t ttl_ms; /* no running lease of the epoch is longer */
    bool unenforced;
    bool abandoned;
    uint64_t granted_index; /* log index of the grant */
    /* how the last epoch ended; valid while free */
    bool released;        /* by release (true) or by seal/free (false) */
    uint64_t release_lsn; /* exact, 0 unknown */
    uint32_t release_timeline;
    char successor[NAME_LEN];
    /* facts of the running grant */
    uint32_t grant_timeline;
    uint64_t grant_lsn;
    /* numbers of PostgreSQL's timelines; they outlive grants, and fall only with a new system identifier */
    uint32_t timeline;     /* newest one a holder has said to write on, 0 none yet */
    uint32_t timeline_top; /* newest one that a promotion was given (S8) */
    bool timeline_ours;    /* ... in this epoch, for which it may be used; else the epoch has none */
};

enum config_source {
    CONFIG_FROM_OTHER,
    CONFIG_FROM_BOOTSTRAP, /* the first version, if a bootstrap followed */
    CONFIG_FROM_RESTORE,   /* the version that followed a restore by bootstrap.method */
};

struct state_config {
    uint64_t version; /* log index of the change; 0 = none stored */
    char *json;       /* NULL when none */
    char author[NAME_LEN];
    uint64_t wall_us;
    enum config_source source; /* from `author` (released.h) */
};

struct state_status {
    uint64_t lsn;
    unsigned slots_nr;
    struct slot_position slots[SLOTS_MAX];
};

/* The newest generation of a declared replication slot. A consumer that finds another one than it knew
 * has missed what lies between lost_lsn and lsn. If the two are equal, the slot itself was kept, but its consumer may
 * have read WAL that is gone. */
struct state_slot {
    char name[NAME_LEN];
    uint64_t generation;
    uint64_t lsn;      /* where it begins; 0: a transition or a recovery has ended the former one, and none has begun */
    uint64_t previous; /* the generation that it replaced, 0: it is the first */
    uint64_t lost_lsn; /* last known position of that one's consumer, 0 unknown */
    uint32_t gaps;     /* generations replaced so far */
    uint64_t wall_us;
    char reason[REASON_LEN];
    struct slot_declaration declaration;
    /* S90. A takeover or recovery has ended this generation, and the next primary has yet to record another. From
     * `reason` (released.h). */
    bool recovered;
};

/* Whether the record has a declaration, which only that of a logical slot can. */
bool state_slot_is_logical(const struct state_slot *slot);
/* A logical slot has ended, and no agent creates it again. A consumer's drop of its automatic slot is no loss. */
bool state_slot_lost(const struct state_slot *slot);

struct state_sync {
    uint64_t version; /* log index of the newest change, kept while not active; 0: never written */
    bool active;
    bool primary_is_outsider;
    char primary[NAME_LEN];
    unsigned standbys_nr;
    char standbys[MEMBERS_MAX][NAME_LEN];
    uint32_t quorum;
};

struct state_member {
    char name[NAME_LEN];
    uint64_t node_id, incarnation;
    char raft_addr[ADDR_LEN], api_url[URL_LEN], conn_url[URL_LEN], proxy_url[URL_LEN];
    char version[NAME_LEN];
    uint32_t format_max;
    char *tags; /* JSON object text */
    char site[NAME_LEN];   /* from the tags (sites.h); "" none */
    enum member_role role; /* wanted, as the node itself said it */
    uint64_t turn;         /* newest one of its Raft directory, 0 none yet */
    uint32_t led_timeline; /* newest one that it has written on as the holder, 0 none */
    bool counts;           /* it can be synchronous (second_copy.h) */
};

struct state_removed { /* a node that must stay out */
    char name[NAME_LEN];
    uint64_t node_id, incarnation;
    uint64_t index;  /* of the command that removed it */
    bool replaced;   /* by a node of the same name with a new Raft directory */
};

struct state_replace { /* one member takes the place of another; at most one such order at a time */
    uint64_t version; /* log index of the newest change, kept when there is no order; 0: never written */
    char old_name[NAME_LEN], new_name[NAME_LEN]; /* "" no order */
};


struct state_request {
    uint64_t id; /* 0 = none pending */
    enum request_kind kind;
    char leader[NAME_LEN], candidate[NAME_LEN];
    uint64_t scheduled_at_us;
    char author[NAME_LEN], unfenced[NAME_LEN];
    /* how the last one ended */
    uint64_t last_id;
    char last_reason[REASON_LEN];
    uint64_t last_grant_epoch; /* of the grant that served it, 0 none; from `last_reason` (released.h) */
};

struct state_failsafe { /* while there is one, nobody else is granted the lock (lease.h, Failsafe mode) */
    uint64_t version; /* log index of the newest change, kept while there is none; 0: never written */
    char *names;      /* JSON object name -> api_url, to be shown; NULL: there is no record */
    unsigned ids_nr;
    uint64_t ids[MEMBERS_MAX]; /* every member with a PostgreSQL, as of `version` */
};

#define PROMISED_ALL UINT64_MAX /* all WAL of the former primary */

struct state_history {
    uint32_t timeline;
    uint64_t lsn, epoch;
    char reason[REASON_LEN], time[NAME_LEN], holder[NAME_LEN];
    /* From `reason` (released.h). */
    uint64_t promised_lsn; /* by the election (salvage.h), or PROMISED_ALL; 0 nothing beyond `lsn` */
    bool unsure;           /* any other member may have acknowledged commits beyond `lsn` (salvage.h) */
    bool may_lack_rows;    /* that a subscription had confirmed to its publisher (S321) */
    bool promotion;        /* a plain promotion began the next timeline, and no restore or recovery target */
    unsigned suffix_len;   /* of the end of `reason` that is only for programs: the time of a restore */
};

struct state_outcome {
    uint64_t sequence, index;
    int err; /* 0 or ERR_REJECTED */
    char reason[REASON_LEN];
};

struct state {
    uint64_t index; /* last applied log index */
    struct state_cluster cluster;
    struct state_lock lock;
    struct state_config config;
    struct state_config config_old[CONFIG_VERSIONS]; /* newest first */
    unsigned config_old_nr;
    bool fractional_ttl; /* a CONFIG_FRACTIONAL was applied. Until then, a stored fraction is rounded (S59) */
    bool safe_defaults;  /* a SAFE_DEFAULTS was applied. It never reverts (S270) */
    struct state_status status;
    struct state_sync sync;
    bool one_disk_accepted; /* by the owner, until `sync` has a standby (second_copy.h) */
    char site_alone[NAME_LEN]; /* the site that has gone on without contact with any other (other_side.h); "" none */
    /* The set that counted when the lock was granted in sync_before_epoch: it counts again when the holder gives the lock
     * back without having opened. */
    struct state_sync sync_before;
    uint64_t sync_before_epoch; /* 0 unknown */
    struct state_member members[MEMBERS_MAX]; /* sorted by name */
    unsigned members_nr;
    struct state_removed removed[REMOVED_MAX]; /* oldest first */
    unsigned removed_nr;
    struct state_replace replace;
    struct state_tokens tokens;
    struct state_procedures procedures;
    struct state_transition transition;
    struct state_request request;
    struct state_history *history; /* oldest first */
    unsigned history_nr;
    struct timeline_origin origins[TIMELINE_ORIGINS_MAX]; /* of promotions and skipped timeline IDs, sorted */
    unsigned origins_nr;
    struct state_failsafe failsafe;
    struct state_slot *slots; /* sorted by name */
    unsigned slots_nr;
    struct state_proposer *proposers; /* private to state.c: remembered outcomes */
    unsigned proposers_nr;
    uint64_t digest; /* chained over applied commands */
};

/* What an applied command changed. */
enum {
    STATE_CLUSTER = 1 << 0,
    STATE_LOCK = 1 << 1,
    STATE_CONFIG = 1 << 2,
    STATE_STATUS = 1 << 3,
    STATE_SYNC = 1 << 4,
    STATE_MEMBERS = 1 << 5,
    STATE_REQUEST = 1 << 6,
    STATE_HISTORY = 1 << 7,
    STATE_FAILSAFE = 1 << 8,
    STATE_SLOTS = 1 << 9,
    STATE_PROCEDURES = 1 << 10, /* or the transition */
    STATE_ALL = (1 << 11) - 1,
};

/* Outcome of one applied command. */
struct state_result {
    int err; /* 0 accepted; ERR_REJECTED with reason; ERR_NEWER / ERR_MALFORMED / ERR_NOMEM: stop
                applying, this node must not go on (nothing was changed) */
    unsigned changed;
    bool repeated; /* same (proposer, sequence) as before: err and reason are the first outcome's */
    uint64_t index; /* where it was applied (a repetition: the first time's) */
    char reason[REASON_LEN];
};

void state_init(struct state *s);
void state_close(struct state *s);
/* Apply the encoded command at index (> s->index). */
void state_apply(struct state *s, uint64_t index, const void *bytes, size_t len,
                 struct state_result *ret);
/* Advance s->index over entries that are no commands (barriers, membership changes). */
void state_skip(struct state *s, uint64_t index);

/* Whether COMMAND_ORIGIN would record it. */
bool state_origin_is_news(const struct state *s, const struct timeline_origin *origin);

/* Snapshot: versioned, checksummed bytes of the whole state including remembered outcomes. */
void state_snapshot(const struct state *s, struct buf *out);
/* Replace *s. ERR_MALFORMED, ERR_NEWER, ERR_NOMEM leave *s untouched. */
int state_restore(struct state *s, const void *bytes, size_t len);
/* Of the full contents: equal on equal states, also after a restore. 0: out of memory. */
uint64_t state_digest(const struct state *s);

/* Greatest sequence remembered of a proposer, 0 none. An incarnation outlives its process: the first
 * sequence after a restart must be greater than every earlier one, or it is taken for a repetition. */
uint64_t state_newest_sequence(const struct state *s, uint64_t proposer);

/* The process that proposed the newest command, and that command's index; 0 none. */
uint64_t state_last_proposal(const struct state *s, uint64_t *ret_index);
/* This state has passed that index, and certainly without a command of that process there. */
bool state_lacks_proposal(const struct state *s, uint64_t proposer, uint64_t index);

/* Id for an order that is given now: greater than that of every order before it (others are rejected); the
 * random bits keep two orders apart that are given at once. */
uint64_t state_next_request_id(const struct state *s, uint64_t random);

const struct state_member *state_find_member(const struct state *s, const char *name);
const struct state_member *state_find_member_id(const struct state *s, uint64_t node_id);
const struct state_member *state_find_member_address(const struct state *s, const char *address);
/* A removed or replaced node, by its id or by its incarnation; 0 matches nothing. NULL: none. */
const struct state_removed *state_find_removed(const struct state *s, uint64_t node_id, uint64_t incarnation);
/* The incarnation of the initial member with the lowest ID, also if it was removed; 0: none is recorded. */
uint64_t state_first_founder(const struct state *s);
/* The oldest version of the dynamic configuration that is still kept. Its source says how the cluster was bootstrapped. */
const struct state_config *state_first_config(const struct state *s);
bool state_failsafe_has(const struct state *s, uint64_t node_id);
/* F1 (lease.h): the lock may be granted to this node, as far as failsafe mode is concerned. */
bool state_failsafe_allows(const struct state *s, uint64_t node_id);
/* The pending order names the holder as unfenced: the operator answers for its PostgreSQL. */
bool state_unfenced(const struct state *s);
bool state_sync_has(const struct state *s, const char *name); /* primary or standby of `sync` */
/* A transition has discarded or barred the holder's data. It has to stop PostgreSQL and release the lock. */
bool state_holder_deposed(const struct state *s);
/* The newest grant is known to have served no request. Only the end of the last request is stored, so this is also
 * false if that one ended without a grant. */
bool state_holder_was_elected(const struct state *s);
/* A major upgrade stops the primary, and may still be committed. */
bool state_converting(const struct state *s);
/* The holder has had the lock since before the commit of a major upgrade. */
bool state_holder_upgraded(const struct state *s);
/* The holder has a timeline ID reserved, and has not written on it yet. */
bool state_promotion_pending(const struct state *s);
/* The transition's reserved timeline is still above all others. */
bool state_reservation_stands(const struct state *s);
bool state_may_inherit(const struct state *s, const char *name); /* the failsafe record would let it have the lock */
const char *lock_phase_name(enum lock_phase phase);
/* Turns of a Raft directory: the upper half counts, the lower one is random, for two copies count alike. The next one
 * after what the cluster has recorded and what the directory says; and whether somebody else than the directory that
 * says `turn` has taken the recorded one. */
uint64_t state_turn_next(uint64_t recorded, uint64_t turn, uint32_t random);
bool state_turn_passed(uint64_t recorded, uint64_t turn);
const char *member_role_name(enum member_role role); /* "" when it is not said */

/* The state as JSON under Patroni's key names (decisions.md); key NULL or "" = all, else "leader",
 * "members/NAME", "config", "history", "initialize", "sync", "status", "failsafe", "failover", "lock",
 * "cluster", "removed", "slots", "replace", "transition". New reference, NULL when there is no such key. */
json_t *state_json(const struct state *s, const char *key);
/* Name and API address of every member with a PostgreSQL: what failsafe mode is about. New reference. */
json_t *state_failsafe_members(const struct state *s);

#endif
