/* Puts the unusual entries of `restore find` before the routine ones, such as a job queue's housekeeping. Pure. */
#ifndef PGQUORUM_CLI_FIND_ORDER_H
#define PGQUORUM_CLI_FIND_ORDER_H

#include <jansson.h>

/* Each entry has an "lsn", the name of its "database", whether it is known to be "routine", and "sums". That object has
 * a key for each action and table, with the "rows" if the action counts them.
 *
 * An entry is also routine if for each of its keys, two other entries have at least half as many rows. This sets that
 * flag, and sorts by it and then by the LSN. */
void find_order(json_t *entries);

#endif
