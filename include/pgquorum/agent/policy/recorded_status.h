/* Interprets the replicated status, in which a primary records its position and its slots now and then. Pure. */
#ifndef PGQUORUM_RECORDED_STATUS_H
#define PGQUORUM_RECORDED_STATUS_H

#include "pgquorum/raft/state.h"

/* Whether the member with this slot has recorded it, and has therefore been the primary. */
bool status_is_from(const struct state *s, const char *slot);
/* The leader's position: the recorded one, or `seen_lsn` if that is greater. If a promotion has abandoned it, the
 * fork's. */
uint64_t status_leader_lsn(const struct state *s, uint64_t seen_lsn);

#endif
