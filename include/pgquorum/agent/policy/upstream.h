#ifndef PGQUORUM_UPSTREAM_H
#define PGQUORUM_UPSTREAM_H

#include "pgquorum/agent/policy/view.h"

/* Whom this node follows, compares itself with and is copied from (behaviour.md 8.1, 11, 14). Pure. */

/* Whom a standby here follows: the remote primary as the leader of a standby cluster, nobody with the tag
 * nostream, the member that `replicatefrom` names while it runs, else the lock holder, unless
 * fork_gate.h holds it back. False: not known at
 * present, what is followed stays. */
bool ha_upstream(const struct ha_view *v, struct pg_upstream *ret);
/* In each standby site one member streams over the link. Sets `replicatefrom` of the others, unless their tag does. */
void ha_assign_relays(struct ha_view *v, struct ha_peer *self);

/* The last holder's PostgreSQL may still run, and this standby's confirmations could let it acknowledge commits that
 * the election does not see. */
bool ha_must_detach(const struct ha_view *v);

/* Whose timeline is the right one: the lock holder, in a standby cluster the remote primary. NULL: nobody can
 * be asked. */
const struct ha_peer *ha_origin(const struct ha_view *v);

/* This node is listed as holding every acknowledged write. What it lost with its data directory may come from
 * the holder only: a copy from anywhere else could lack some, and the node would still count as complete. */
bool ha_must_prove_writes(const struct ha_view *v);

/* From whom an empty node is copied: a standby in its own site if the holder is in another, a running member tagged
 * `clonefrom`, or the holder; the holder again when a copy has failed. Any clean standby takes the place of a holder
 * with damaged pages. NULL: wait. */
const struct ha_peer *ha_clone_source(const struct ha_view *v, const struct ha_peer *holder);
/* A node that was just taken in does not know the members' tags yet: they stand in the log before its own record. Not
 * for ever. */
bool ha_members_unread(const struct ha_view *v);
/* A silent member that may be the one to copy; NULL none. That is any member right after the start, and a clean standby
 * that has only just fallen silent if the holder is damaged. */
const struct ha_peer *ha_clone_awaited(const struct ha_view *v);

#endif
