#ifndef PGQUORUM_PLAN_H
#define PGQUORUM_PLAN_H

#include "pgquorum/decide.h"

/* How the policy fills in a plan. */

void say(struct ha_plan *plan, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* Decide again at this time at the latest. */
void wake_at(struct ha_plan *plan, uint64_t at_ms);
/* Sets an action whose upstream is this member. */
void follow_peer(struct ha_plan *plan, enum ha_role_action role, const struct ha_peer *peer);
/* Releases the leader lock. PostgreSQL must not be accepting writes. */
void decide_release(const struct ha_view *v, struct ha_plan *plan, const char *successor, uint64_t lsn);

#endif
