#ifndef PGQUORUM_AGENT_GATHER_H
#define PGQUORUM_AGENT_GATHER_H

#include "pgquorum/agent.h"

void agent_gather(const struct agent *a, struct ha_view *v);

#endif
