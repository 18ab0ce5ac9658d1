/* Slots of the primary that nobody has declared. No standby keeps a copy, so a change of the primary loses them. This
 * decides which of them matter to the owner, and notices on a new primary which are gone. Pure. */
#ifndef PGQUORUM_AGENT_SLOTS_UNDECLARED_H
#define PGQUORUM_AGENT_SLOTS_UNDECLARED_H

#include "pgquorum/agent/postgres.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/status.h"

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

/* For member_status.ignored_slots. To be freed; NULL if `ignore_slots` matches none of this server's slots. */
char *undeclared_ignored_text(const struct pg_facts *pg, const json_t *ignore);

/* Whether a subscription has made this slot for the first copy of a table. */
bool undeclared_for_first_copy(const char *name);

/* Whether a change of the primary would cost a consumer this slot of the primary, whose ignored_slots are parsed in
 * `ignored`. A logical slot counts while it is unused too, because many consumers connect only now and then. */
bool undeclared_at_risk(const json_t *ignored, const struct slot_status *slot);

enum {
    LOST_SLOT_LEAST_MS = 600 * 1000,  /* some consumers recreate their slot at once, and miss changes in silence */
    LOST_SLOT_MOST_MS = 86400 * 1000, /* the slot may have had no consumer any more */
    UNDECLARED_WATCHED_MAX = 64,
};

/* Starts zeroed. */
struct undeclared_watch {
    unsigned expected_nr, lost_nr;
    struct expected_slot { /* a logical slot at risk, on the primary that was heard of last */
        char name[NAME_LEN];
        bool absent; /* from this member, when that was last a standby */
    } expected[UNDECLARED_WATCHED_MAX];
    struct lost_slot {
        char name[NAME_LEN];
        uint64_t since_ms;
    } lost[UNDECLARED_WATCHED_MAX];
    bool was_standby; /* since its server last answered as the primary */
    bool heard;       /* this agent has seen a primary's status */
};

/* Call with each status of the lock holder. `own`: that is this member. */
void undeclared_see_primary(struct undeclared_watch *w, const struct member_status *primary, bool own);
/* Until then, as after a power cut of all hosts, the replicated record of the last primary's slots must do. It does not
 * say which are logical, so all count. `self` is the name of this member's slot, and `declared` the map `slots`. */
void undeclared_see_record(struct undeclared_watch *w, const struct state *s, const char *self, const json_t *declared);
/* Call with each answer of this member's server. Returns how many slots its promotion has just lost: they are the last
 * ones of `lost`. */
unsigned undeclared_see_own(struct undeclared_watch *w, const struct pg_facts *pg, uint64_t now_ms);
/* Forgets the losses that the owner need not hear of any more, and returns whether there were any. `primary` is NULL
 * if there is none. */
bool undeclared_forget(struct undeclared_watch *w, const struct member_status *primary, const json_t *ignore,
                       uint64_t now_ms);
/* For member_status.lost_slots. To be freed; NULL if there are none. */
char *undeclared_lost_text(const struct undeclared_watch *w);

#endif
