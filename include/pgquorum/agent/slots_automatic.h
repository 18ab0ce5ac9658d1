/* Automatic slots: the primary declares a consumer's lasting logical slot by itself. The declaration is part of the
 * slot's record in the replicated state, so the configuration and its history stay the owner's. Pure.
 *
 *   undeclared --MARK--> marked --RECORD--> declared --LOSE--> lost --FORGET, after a day--> no record
 *        ^                  |                |    |             |
 *        +------UNMARK------+----------------+    |             +--RECORD of a new slot--> declared, with a gap
 *                                                 +--FORGET, when its consumer has dropped it--> no record
 *
 * Invariant (S240): the agent never creates such a slot, and no primary serves one that may skip a change. Only the
 * primary that has served a slot can see its consumer drop it. Any other end is recorded as a loss. */
#ifndef PGQUORUM_AGENT_SLOTS_AUTOMATIC_H
#define PGQUORUM_AGENT_SLOTS_AUTOMATIC_H

#include "pgquorum/agent/slots.h"
#include "pgquorum/config/dynconf.h"

struct ha_view;

enum {
    AUTOMATIC_LASTING_MS = 10000,  /* a slot that is dropped sooner is not declared, and restarts no standby */
    AUTOMATIC_RESTART_MS = 600000, /* between two restarts of one standby */
    AUTOMATIC_GATHER_MS = 15000,   /* a restart waits so long for slots that are about to be declared */
};

/* Whether slots_automatic would take effect. Without a synchronous mode, a failover can undo changes that a consumer
 * has read. A kept slot would then skip rows in silence, whereas a lost one gives an error. */
bool automatic_possible(const struct dynconf *d);
/* Whether a slot of this kind is declared once it has lasted. */
bool automatic_suits(const struct pg_slot *slot, const json_t *ignore);

/* Makes the automatic entries of d->slots those of the replicated state, and returns whether that changed anything. The
 * owner's declaration of the same name takes precedence. */
bool automatic_merge(struct dynconf *d, const struct state *s);

enum automatic_action {
    AUTOMATIC_NONE,   /* the slot is treated like any other, declared or not */
    AUTOMATIC_WAIT,   /* it has not lasted yet */
    AUTOMATIC_MARK,   /* give it a generation, in its marker file */
    AUTOMATIC_RECORD, /* declare it, with that generation */
    AUTOMATIC_UNMARK, /* leave it to its consumer as an undeclared slot */
    AUTOMATIC_FORGET, /* remove its record */
    AUTOMATIC_LOSE,   /* record its loss */
    AUTOMATIC_DROP,   /* end its consumer's session, and drop it */
};

/* One name on the primary, which no member uses. */
struct automatic_case {
    const char *name;
    const struct pg_slot *slot;        /* NULL none */
    const struct state_slot *recorded; /* NULL none */
    bool declared;                     /* automatic_merge() has declared it */
    bool lasted;                       /* for AUTOMATIC_LASTING_MS */
    const char *harm;                  /* why it must not be served any more; static, NULL no reason */
};

/* *ret_reason is static text for LOSE and DROP. */
enum automatic_action automatic_next(const struct slots_view *v, const struct automatic_case *c,
                                     const char **ret_reason);
/* Whether the record names this primary as the last one that served the slot. */
bool automatic_served_here(const struct pg_facts *pg, const struct state_slot *recorded);
/* Whether the marker file says that this primary has found the recorded slot usable. The record then follows. */
bool automatic_judged_here(const struct pg_facts *pg, const struct pg_slot *slot, const struct state_slot *recorded);
struct slot_declaration automatic_declaration(const struct pg_facts *pg, const struct pg_slot *slot);

/* Whether this is the last standby that confirms commits, so that it restarts for no slot at all (S280). */
bool slots_restart_stops_commits(const struct ha_view *v);
/* For slots_view.automatic_turn. `last_ms` is this standby's last restart for an automatic slot, 0 none. */
enum slot_condition automatic_turn(const struct ha_view *v, uint64_t last_ms);

#endif
