/* The dynamic configuration of the replicated state, as this release uses it (dynconf_stored.h). */
#ifndef PGQUORUM_STATE_CONFIG_H
#define PGQUORUM_STATE_CONFIG_H

#include "pgquorum/config/dynconf_stored.h"
#include "pgquorum/raft/state.h"

struct dynconf_history state_config_history(const struct state *s);
/* False if none is stored, or it cannot be read. Else close *ret. */
bool state_config_parse(const struct state *s, struct dynconf *ret);
/* A new reference, or NULL. To change the configuration, begin with the stored text instead. */
json_t *state_config_in_use(const struct state *s);

#endif
