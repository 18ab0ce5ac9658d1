#ifndef PGQUORUM_PAUSE_END_H
#define PGQUORUM_PAUSE_END_H

#include <stdbool.h>
#include <stdint.h>

/* In a pause the operator may start a primary by hand, and the agent notices that only at its next inspection. A
 * release of the lock says nothing about such a server.
 *
 * S264: after a pause without a primary, a member whose PostgreSQL seems stopped inspects its data directory first. It
 * reports the pause until it has, and until a primary that it has found has the lock. Nobody is elected meanwhile. */

struct ha_view;

/* Whether the cluster is paused, or a pause is still ending. A primary that was started by hand takes a free lock. */
bool pause_admits_hand_start(const struct ha_view *v);
bool pause_end_needs_inspection(const struct ha_view *v);
/* The pause as this member reports it. */
bool pause_lasts_here(const struct ha_view *v);
/* Until when the election waits for a member that still reports the pause; 0 if it does not wait. */
uint64_t pause_end_awaited_ms(const struct ha_view *v);

#endif
