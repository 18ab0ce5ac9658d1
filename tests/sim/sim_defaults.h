/* Holds the switch to the safe defaults back, so that the state stays as release 0.8.0 has stored it. */
#ifndef PGQUORUM_TESTS_SIM_DEFAULTS_H
#define PGQUORUM_TESTS_SIM_DEFAULTS_H

#include <jansson.h>
#include <stdbool.h>

/* For all agents of this process. sim_open() sets it unless the setup has `origins`. */
void sim_withhold_safe_defaults(bool withheld);
/* Adds the keys that a bootstrap by that release has stored. */
void sim_add_stored_defaults(json_t *dcs);

#endif
