/* Interprets the replicated status, in which a primary records its position and its slots now and then. Pure. */
#ifndef PGQUORUM_RECORDED_STATUS_H
#define PGQUORUM_RECORDED_STATUS_H

#include "pgquorum/raft/state.h"

/* Whether the member with this slot has recorded it, and has therefore been the primary. */
bool status_is_from(const struct state *s, const char *slot);

#endif
