#ifndef PGQUORUM_RAFT_STATE_PRIVATE_H
#define PGQUORUM_RAFT_STATE_PRIVATE_H

#include "pgquorum/base/fields.h"
#include "pgquorum/raft/state.h"

enum { PROPOSERS_MAX = 2 * MEMBERS_MAX };

/* Commands that overwrite a record, by record: one of a proposer that is overtaken by a newer one
 * of the same proposer must not undo it. Part of the snapshot: never renumber. */
enum order {
    ORDER_NONE = 0,
    ORDER_MARK = 1,
    ORDER_STATUS = 2,
    ORDER_SYNC = 3,
    ORDER_MEMBER = 4,
    ORDER_REQUEST = 5,
    ORDER_FAILSAFE = 6,
    ORDER_NR
};

/* What is remembered of one proposing node. */
struct state_proposer {
    uint64_t proposer;
    uint64_t used_index; /* of its newest command: the least one is forgotten first */
    uint64_t forgotten;  /* greatest sequence whose outcome was dropped */
    uint64_t newest[ORDER_NR];
    unsigned outcomes_nr; /* at most PROPOSALS_KEPT, oldest applied first */
    struct state_outcome *outcomes;
};

enum { TTL_MS_MAX = 3600 * 1000 };

/* A short text by value, for the reason of a rejection. */
struct state_words {
    char text[REASON_LEN];
};

/* One rule per command type: judge, and change *s or reject. Returns what has changed. ret->index is the command's.
 * What the command owns may be moved out of it. Nothing fails midway: memory was reserved before. */
typedef unsigned state_rule(struct state *s, struct command *c, struct state_result *ret);

/* state_lock.c */
state_rule state_rule_grant, state_rule_seal, state_rule_free, state_rule_release, state_rule_ttl,
    state_rule_ttl_lower, state_rule_mark, state_rule_timeline;
/* "n1 holds the lock in epoch 4" and the like. */
struct state_words state_lock_words(const struct state_lock *lock);
/* Held at this epoch, else rejected with words. */
bool state_held_at(const struct state *s, uint64_t epoch, struct state_result *ret);
/* The same for a record about the holder's data, which must not be deposed. */
bool state_led_at(const struct state *s, uint64_t epoch, struct state_result *ret);
/* The same for a record about its timelines. */
bool state_promoted_at(const struct state *s, uint64_t epoch, struct state_result *ret);

/* state_records.c */
state_rule state_rule_noop, state_rule_cluster, state_rule_system_id, state_rule_config, state_rule_safe_defaults,
    state_rule_status, state_rule_sync, state_rule_history, state_rule_failsafe, state_rule_request,
    state_rule_request_clear;
/* The pending order ends for this reason. */
void state_end_request(struct state *s, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* Room for one more line: 0 or ERR_NOMEM. */
int state_history_reserve(struct state *s);

/* second_copy.c */
state_rule state_rule_counts, state_rule_one_disk;
state_rule state_rule_site_alone;
/* The synchronous set has just been emptied, by a command in which the owner has accepted that. */
void state_accept_one_disk(struct state *s);

/* state_origins.c */
state_rule state_rule_origin;
bool state_origins_valid(const struct state *s);
bool state_names_sorted(char names[][NAME_LEN], unsigned n);

/* state_tokens.c */
state_rule state_rule_token, state_rule_token_revoke, state_rule_token_use;
void state_forget_joiner(struct state *state, const char *name);

/* state_procedures.c */
state_rule state_rule_procedure;
bool state_procedures_valid(const struct state *s);

/* state_transition.c */
state_rule state_rule_caught_up;
/* Why a procedure's record may not become `next` together with this change, or NULL. */
const char *state_transition_refusal(const struct state *s, const struct state_procedure *next,
                                     const struct transition_change *change);
/* Returns what may have changed. */
unsigned state_transition_apply(struct state *s, uint64_t index, const struct state_procedure *next,
                                const struct transition_change *change);
bool state_transition_valid(const struct state *s);

/* state_slots.c */
state_rule state_rule_slot, state_rule_slot_automatic;
/* Room for one more generation: 0 or ERR_NOMEM. */
int state_slots_reserve(struct state *s);
void state_slots_recover(struct state *s); /* ends the generation of each slot */

/* state_members.c */
state_rule state_rule_member, state_rule_member_remove, state_rule_admit, state_rule_role, state_rule_turn, state_rule_replace,
    state_rule_replaced;
/* Before a recovery drops the member records: a mark keeps what state_first_founder() returns. */
void state_keep_founder(struct state *s, uint64_t survivor);
void state_member_read_site(struct state_member *m);
struct state_member *state_member_to_change(struct state *s, const char *name); /* NULL none */

/* state.c */
/* Returns 0, since nothing has changed. */
unsigned state_reject(struct state_result *ret, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* state_snapshot.c */
/* The fields of snapshot version 10, and those that version 12 added. Those of version 11 own no memory. */
extern const struct field state_fields[], state_fields_12[];

#endif
