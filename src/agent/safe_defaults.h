/* Switches a cluster to the safe defaults of the dynamic configuration, once and for good.
 *
 *     former defaults --COMMAND_SAFE_DEFAULTS--> safe defaults
 *
 * A new database switches before its first configuration is stored. A cluster whose data is older, because it was
 * upgraded, adopted or restored, keeps the former defaults (dynconf_stored.c) until every member knows that command and
 * its primary has looked at what a synchronous mode would change (default_mode.h).
 *
 * Invariant S270: a configuration with such a conflict names its mode before the switch. The command is a
 * compare-and-set on the version that the primary has judged, so it also fails if a pause has begun since. */
#ifndef PGQUORUM_AGENT_SAFE_DEFAULTS_H
#define PGQUORUM_AGENT_SAFE_DEFAULTS_H

#include "pgquorum/agent/agent.h"

/* For a new database. True as long as its first configuration has to wait for the switch. */
bool agent_awaits_safe_defaults(struct agent *a, const struct ha_view *v);
/* For any other cluster, on the holder of the leader lock. */
void agent_run_safe_defaults(struct agent *a, const struct ha_view *v);

#endif
