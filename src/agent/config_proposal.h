/* The versions of the dynamic configuration that the agent itself stores. */
#ifndef PGQUORUM_AGENT_CONFIG_PROPOSAL_H
#define PGQUORUM_AGENT_CONFIG_PROPOSAL_H

#include "pgquorum/agent/agent.h"
#include "pgquorum/raft/command.h"

#include <jansson.h>

/* Proposes `document` as the version after that of the view. Its author is this member, after `prefix`. Returns what
 * agent_propose() does. */
bool agent_propose_config(struct agent *a, const struct ha_view *v, enum command_type type, const json_t *document,
                          const char *prefix);
/* For a configuration under which nothing has run, so that none of its keys lies dormant. It gets `off` beside the
 * owner's synchronous_standby_names, and otherwise names the default mode unless that applies already. */
void agent_name_new_mode(const struct agent *a, json_t *document);
/* That key cannot be a default: the source of an existing standby cluster may wait for its present name. */
void add_scope_to_application_name(json_t *document);

#endif
