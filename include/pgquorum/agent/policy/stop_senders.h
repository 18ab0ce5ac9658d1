/* The walsenders for which the shutdown of a primary does not wait (S127). Pure. */
#ifndef PGQUORUM_STOP_SENDERS_H
#define PGQUORUM_STOP_SENDERS_H

#include "pgquorum/base/limits.h"

#include <stdbool.h>
#include <stdint.h>

struct ha_view;

enum { SENDERS_GRACE_MS = 300 }; /* a healthy standby needs less to receive the last WAL and to report that */

/* A standby that was disconnected can still overtake the successor with what its socket had buffered. If it became the
 * successor then, the former one would be disconnected too, and nobody would get the last WAL. So the successor stays
 * the same from the first disconnection until PostgreSQL runs again. */
struct stop_senders {
    uint64_t stopping_ms;     /* when the shutdown began; 0 none is under way */
    char successor[NAME_LEN]; /* "" no member has been disconnected */
};

/* Takes each complete view. */
void stop_senders_advance(struct stop_senders *s, const struct ha_view *v);
/* Bit i stands for pg_facts.senders[i]. It is 0 unless the holder's primary has been shutting down for
 * SENDERS_GRACE_MS. */
uint32_t stop_senders_unneeded(const struct ha_view *v);
/* Whether a member that may take over reports all WAL before the shutdown checkpoint, so that the archive need not
 * carry any commit to it (S34). A walsender proves nothing, since it may exit before it has delivered. */
bool stop_senders_have_delivered(const struct ha_view *v);

#endif
