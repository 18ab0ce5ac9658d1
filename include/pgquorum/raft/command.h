#ifndef PGQUORUM_COMMAND_H
#define PGQUORUM_COMMAND_H

#include "pgquorum/base/buf.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/raft/state_procedures.h"
#include "pgquorum/raft/state_tokens.h"
#include "pgquorum/raft/state_transition.h"
#include "pgquorum/raft/timeline.h"
#include <stdbool.h>
#include <stdint.h>

/* Replicated commands: what stands in the Raft log. Format: u8 format version, u8 type, u64 proposer
 * incarnation, u64 proposal sequence, then the fields of the type in the order of the one table in
 * src/raft/state/command.c. Little-endian, texts length-prefixed. Decoding accepts the exact length only.
 *
 * A command carries the format that introduced its type; COMMAND_FORMAT is the newest one known. To add a type, see
 * docs/internals/raft-storage.md, "Command formats". */

enum { COMMAND_FORMAT = 6, COMMAND_TAGS_MAX = 8192 /* bytes of a member's tags as JSON */ };

enum command_type { /* on disk: never renumber or reuse */
    COMMAND_NOOP = 1,
    COMMAND_CLUSTER = 2,     /* cluster id, generation: first command of a new cluster */
    COMMAND_SYSTEM_ID = 3,   /* PostgreSQL system identifier, once */
    COMMAND_CONFIG = 4,      /* dynamic configuration, compare-and-set on its version */
    COMMAND_GRANT = 5,
    COMMAND_SEAL = 6,
    COMMAND_FREE = 7,
    COMMAND_RELEASE = 8,
    COMMAND_TTL = 9,         /* raise the epoch's ttl */
    COMMAND_UNENFORCED = 10, /* pause: holder stops enforcing its deadline */
    COMMAND_ENFORCED = 11,
    COMMAND_ABANDONED = 12,  /* orderly stop of the agent in pause */
    COMMAND_STATUS = 13,     /* holder's LSN and slots */
    COMMAND_SYNC = 14,
    COMMAND_MEMBER = 15,     /* full record of one member */
    COMMAND_MEMBER_REMOVE = 16,
    COMMAND_REQUEST = 17,    /* switchover or failover order */
    COMMAND_REQUEST_CLEAR = 18,
    COMMAND_HISTORY = 19,    /* one line, or replace of the last */
    COMMAND_FAILSAFE = 20,
    COMMAND_ADMIT = 21,      /* take a node in: the index of this command is its id */
    COMMAND_ROLE = 22,       /* what a member wants to be in the Raft group */
    COMMAND_TIMELINE = 23,   /* the holder's PostgreSQL writes on this timeline */
    COMMAND_SLOT = 24,       /* a new generation of a declared replication slot */
    COMMAND_REPLACE = 25,    /* order: one member is to take the place of another; or its end */
    COMMAND_REPLACED = 26,   /* it has: the old one is removed */
    COMMAND_TURN = 27,       /* a process that uses the Raft directory of a member from now on */
    COMMAND_GRANT_PRIMARY = 28,  /* GRANT without a promotion: to a primary's data, or to lead a standby cluster */
    COMMAND_RELEASE_UNUSED = 29, /* RELEASE, and no promotion was begun in this epoch */
    /* format 2, closed: types from 35 on have format 3 */
    COMMAND_TTL_LOWER = 30, /* lower the epoch's ttl, after every longer lease has expired */
    COMMAND_ORIGIN = 31,    /* where a timeline has branched off, or that it was never created */
    COMMAND_TOKEN = 32,     /* a new join token */
    COMMAND_TOKEN_REVOKE = 33,
    COMMAND_TOKEN_USE = 34, /* a host uses a token, before it gets any secret */
    /* format 3, closed */
    COMMAND_PROCEDURE = 35, /* starts a procedure (ID 0) or replaces its record */
    COMMAND_CAUGHT_UP = 36, /* a member that a transition has barred is a standby like any other again */
    COMMAND_CONFIG_FRACTIONAL = 37, /* CONFIG that sets a fractional ttl; from then on, fractions are not rounded */
    /* format 4, closed */
    COMMAND_SLOT_AUTOMATIC = 38, /* SLOT that also sets or removes the slot_declaration; compare-and-set */
    /* format 5, closed */
    COMMAND_SAFE_DEFAULTS = 39, /* from now on, a key that the configuration lacks has its safe default */
    COMMAND_COUNTS = 40,        /* whether a member can be synchronous (second_copy.h) */
    COMMAND_ONE_DISK = 41,      /* the owner accepts commits on one disk, until a standby is synchronous */
    /* format 6 */
    COMMAND_SITE_ALONE = 42, /* the primary's site has lost contact with all others, or has it again (other_side.h) */
    COMMAND_SYNC_OUTSIDER = 43, /* SYNC by a holder that the former set did not list (ha_peer_is_outsider()) */
};

enum member_role { /* on disk and on the wire: never renumber */
    MEMBER_ROLE_UNSET = 0, /* not said yet: the membership leaves it as it is */
    MEMBER_VOTER = 1,
    MEMBER_NONVOTER = 2,   /* PostgreSQL without a vote */
    MEMBER_WITNESS = 3,    /* a vote without PostgreSQL */
};

enum request_kind { REQUEST_NONE = 0, REQUEST_SWITCHOVER = 1, REQUEST_FAILOVER = 2 };

struct slot_position {
    char name[NAME_LEN];
    uint64_t lsn;
    uint64_t generation; /* of a declared slot, or one of those below */
};
enum {
    SLOT_MEMBER = 1,   /* of another member */
    SLOT_RETAINED = 2, /* of a member that is not there: kept for member_slots_ttl */
    SLOT_AWAITED = 3,  /* of a member that has all that consumers of logical slots have seen; the holder's own entry,
                          which is the first: such members are kept account of */
};

/* How a primary has served a logical slot. All zero for a physical one, and for the owner's as 0.8.0 records it. */
struct slot_declaration {
    bool automatic; /* the primary has declared it (agent/slots_automatic.h), and not the owner */
    char database[NAME_LEN], plugin[NAME_LEN];
    uint64_t system_id; /* the last primary that served the slot had this database system ... */
    uint32_t timeline;  /* ... and this timeline */
};

struct command {
    enum command_type type;
    uint64_t proposer; /* random, per process life of the proposing node; 0: the Raft leader's own */
    uint64_t sequence; /* grows per proposer; a retry carries the same pair */
    union {
        struct {
            uint8_t cluster_id[16];
            uint64_t generation;
        } cluster;
        struct {
            uint64_t system_id;
        } system_id;
        struct {
            uint64_t expected_version; /* 0: none stored yet */
            char author[NAME_LEN];
            uint64_t wall_us;
            char *json; /* owned by the command (command_close) */
        } config; /* CONFIG, CONFIG_FRACTIONAL */
        struct {
            char name[NAME_LEN];
            uint64_t incarnation;
            uint64_t epoch; /* the new one: must be the lock's + 1 */
            uint32_t ttl_ms;
            uint32_t timeline;
            uint64_t lsn;
            bool override; /* operator's explicit word: outside the synchronous set */
            uint64_t request_id; /* the order this grant consumes, 0 none */
        } grant; /* GRANT, GRANT_PRIMARY */
        struct {
            uint64_t epoch;
            bool unfenced; /* operator named the holder: passes although unenforced */
        } seal;
        struct {
            uint64_t epoch;
        } free;
        struct {
            uint64_t epoch;
            uint64_t incarnation;
            uint32_t timeline;
            uint64_t lsn;             /* exact last LSN of the holder's PostgreSQL, 0 unknown */
            char successor[NAME_LEN]; /* who is known to have all of it, "" none */
        } release; /* RELEASE, RELEASE_UNUSED */
        struct {
            uint64_t epoch;
            uint32_t ttl_ms;
            uint64_t config_version; /* TTL_LOWER: of the dynamic configuration that has this ttl */
        } ttl; /* TTL, TTL_LOWER */
        struct {
            uint64_t epoch;
            char name[NAME_LEN];
        } mark; /* UNENFORCED, ENFORCED, ABANDONED */
        struct {
            uint64_t epoch;
            uint64_t lsn;
            unsigned slots_nr;
            struct slot_position *slots; /* owned by the command */
        } status;
        struct {
            uint64_t epoch;
            uint64_t expected_version; /* of the record this one replaces, 0: none was ever written */
            char primary[NAME_LEN];
            unsigned standbys_nr;
            char standbys[MEMBERS_MAX][NAME_LEN]; /* sorted */
            uint32_t quorum;
            bool active; /* false: record deleted */
        } sync;
        struct {
            char name[NAME_LEN];
            uint64_t node_id;
            uint64_t incarnation;
            char raft_addr[ADDR_LEN];
            char api_url[URL_LEN];
            char conn_url[URL_LEN];
            char proxy_url[URL_LEN];
            char version[NAME_LEN];
            uint32_t format_max; /* newest command format this binary knows */
            char *tags;          /* JSON object text, owned by the command */
        } member;
        struct {
            char name[NAME_LEN];
        } member_remove;
        struct {
            uint64_t id; /* random, non-zero */
            enum request_kind kind;
            char leader[NAME_LEN], candidate[NAME_LEN];
            uint64_t scheduled_at_us; /* wall clock, 0 = now */
            char author[NAME_LEN];
            char unfenced[NAME_LEN];
        } request;
        struct {
            uint64_t id; /* the order it ends */
            char reason[REASON_LEN];
        } request_clear;
        struct {
            uint64_t epoch;
            uint32_t timeline; /* the timeline that ended */
            uint64_t lsn;
            char reason[REASON_LEN];
            char time[NAME_LEN]; /* ISO 8601 */
            char holder[NAME_LEN];
        } history;
        struct {
            uint64_t epoch;
            uint64_t expected_version; /* of the record this one replaces, 0: none was ever written */
            char *json; /* object name -> api_url, owned by the command; NULL: the record is deleted */
        } failsafe;
        struct {
            char name[NAME_LEN];
            char raft_addr[ADDR_LEN];
            uint64_t incarnation;
        } admit;
        struct {
            char name[NAME_LEN];
            uint64_t node_id;
            enum member_role role;
        } role;
        struct {
            uint64_t epoch;
            uint32_t timeline;
        } timeline;
        struct {
            uint64_t epoch;
            char name[NAME_LEN];
            uint64_t generation; /* 0: the slot is declared no more */
            uint64_t lsn, lost_lsn;
            uint64_t wall_us;
            char reason[REASON_LEN];
            uint64_t expected_generation;        /* SLOT_AUTOMATIC: of the record that it replaces, 0 none */
            struct slot_declaration declaration; /* SLOT_AUTOMATIC */
        } slot; /* SLOT, SLOT_AUTOMATIC */
        struct {
            uint64_t expected_version; /* of the record this one replaces, 0: none was ever written */
            char old_name[NAME_LEN], new_name[NAME_LEN]; /* both "": the order is taken back */
        } replace;
        struct {
            uint64_t version; /* of the order that is carried out */
        } replaced;
        struct {
            char name[NAME_LEN];
            uint64_t node_id;
            uint64_t turn; /* greater than all before it (state_turn_next) */
        } turn;
        struct timeline_origin origin;
        struct token_record token; /* TOKEN; TOKEN_REVOKE: only its id */
        struct token_use token_use;
        struct {
            uint64_t expected_version;     /* of struct state_procedures */
            struct state_procedure record; /* its texts are owned by the command */
            struct transition_change transition;
        } procedure;
        struct {
            uint64_t expected_version; /* of struct state_transition */
            char name[NAME_LEN];
        } caught_up;
        struct {
            uint64_t config_version; /* of the dynamic configuration that the proposer has judged; 0 none */
        } safe_defaults;
        struct {
            uint64_t epoch;
            char name[NAME_LEN];
            uint64_t node_id;
            bool counts;
        } counts;
        struct {
            uint64_t epoch;
            uint64_t expected_version; /* of the synchronous set, which it empties */
        } one_disk;
        struct {
            uint64_t epoch;
            char site[NAME_LEN]; /* "": it is in contact again */
        } site_alone;
    };
};

/* Append the encoded command to out (bounded by the buffer). */
void command_encode(const struct command *c, struct buf *out);
/* 0 and *ret (close it), ERR_MALFORMED, ERR_NEWER (format or type newer than known), ERR_NOMEM. */
int command_decode(const void *bytes, size_t len, struct command *ret);
void command_close(struct command *c);
const char *command_type_name(enum command_type type);
uint32_t command_format(enum command_type type);
/* The type of a command that was encoded or decoded successfully. */
enum command_type command_type_of(const uint8_t *bytes, size_t len);

#endif
