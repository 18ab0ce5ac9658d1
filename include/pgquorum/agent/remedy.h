#ifndef PGQUORUM_REMEDY_H
#define PGQUORUM_REMEDY_H

#include "pgquorum/agent/forecast.h"

#include <jansson.h>

/* The steps that end an outage, as an array of api_remedy (api/explanation.h); it may be empty. */
json_t *remedies_json(const struct forecast *f);
/* Those that fit, for the advice of a finding; each ends in "; ". Returns ret. */
const char *remedies_text(const struct forecast *f, char ret[EXPLAIN_LEN]);
/* The primary runs, but no standby confirms the commits that wait for one. */
bool remedy_commits_wait(const struct forecast *f);

#endif
