/* The walsenders for which the shutdown of a primary does not wait (S127). Pure. */
#ifndef PGQUORUM_STOP_SENDERS_H
#define PGQUORUM_STOP_SENDERS_H

#include "pgquorum/agent/policy/view.h"

/* Bit i stands for pg_facts.senders[i]. It is 0 unless the holder's primary is shutting down. */
uint32_t stop_senders_unneeded(const struct ha_view *v);
/* Whether a member that may take over reports all WAL before the shutdown checkpoint, so that the archive need not
 * carry any commit to it (S34). A walsender proves nothing, since it may exit before it has delivered. */
bool stop_senders_have_delivered(const struct ha_view *v);

#endif
