/* A logical slot that the owner has declared is created once. A second slot would begin after changes that the consumer
 * has not read, and a subscription would go on without an error. So a slot that cannot go on is lost, as an automatic
 * one is (slots_automatic.h). Pure.
 *
 *   no record --created or adopted--> served --LOSE--> lost --somebody else creates it--> served, with a gap
 *       |                                               ^
 *       +--LOSE, if the slot has existed elsewhere------+
 *
 * Invariant (S241): the agent creates no logical slot that has a record. The record goes only with the declaration. */
#ifndef PGQUORUM_AGENT_SLOTS_DECLARED_H
#define PGQUORUM_AGENT_SLOTS_DECLARED_H

#include "pgquorum/agent/slots.h"
#include "pgquorum/agent/slots_automatic.h"

enum declared_action {
    DECLARED_SERVE, /* create it for the first time, adopt it, or go on serving it */
    DECLARED_LOSE,  /* record its loss */
    DECLARED_DROP,  /* end its consumer's session, and drop it */
    DECLARED_LOST,  /* leave it missing or invalid, so that its consumer gets an error */
};

/* Whether this slot is under the rule. */
bool declared_once(const struct slot_want *want);
/* On the primary. `promoted`: its last plan was that of a standby. *ret_reason is set for LOSE and DROP. */
enum declared_action declared_next(const struct slots_view *v, const struct automatic_case *c, bool promoted,
                                   const char **ret_reason);

/* Whether this is the first primary of a cluster that began with another one's data. False for a standby cluster. */
bool declared_are_inherited(const struct state *s, const struct pg_facts *pg);

#endif
