/* Whether the primary may acknowledge a commit that only its own disk has (S280). Pure.
 *
 *     Where two other members can be synchronous, commits always wait for one of them.
 *
 * That rule applies in a synchronous mode while synchronous_mode_strict is not set. Set to true, that key makes commits
 * wait in a cluster of any size. Set to false, it lets them go on alone in any.
 *
 * Which members can be synchronous is a replicated fact, `state_member.counts`, and never follows from a status. So the
 * rule holds however many of them are down. The holder of the leader lock records that fact (agent/sync/counted.c).
 *
 * The owner can accept one disk: by a takeover, a recovery, a restore, a rollback, or COMMAND_ONE_DISK. Each of those
 * leaves the synchronous set without a standby, and the first standby that enters it ends the acceptance.
 * Invariant: while `state.one_disk_accepted` is set, the synchronous set has no standby. */
#ifndef PGQUORUM_SECOND_COPY_H
#define PGQUORUM_SECOND_COPY_H

#include "pgquorum/config/dynconf.h"
#include "pgquorum/raft/state.h"

#include <stdbool.h>

/* Whether this member counts as a standby of `primary`. A witness, a member of a standby site and the keeper of a major
 * upgrade do not. */
bool second_copy_counts(const struct state *s, const struct dynconf *d, const char *primary, const char *name);
/* Whether the commits of `primary` may go on while no standby confirms them. `without` is a member that is about to
 * stop counting, or "". */
bool commits_may_go_alone(const struct state *s, const struct dynconf *d, const char *primary, const char *without);

#endif
