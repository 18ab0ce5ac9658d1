/* When the old data of an automatic base backup goes (S98). */
#ifndef PGQUORUM_SCRUB_OLD_DATA_H
#define PGQUORUM_SCRUB_OLD_DATA_H

#include "pgquorum/agent/policy/comparison.h"

/* Whether this comparison shows well enough that the new copy lacks nothing. `host` is the job's input. */
bool comparison_frees_old_data(const struct comparison *comparison, const json_t *host);

#endif
