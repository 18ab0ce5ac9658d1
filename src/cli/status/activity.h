/* The interface between the queries of `pgquorum activity` and its output. */
#ifndef PGQUORUM_CLI_ACTIVITY_H
#define PGQUORUM_CLI_ACTIVITY_H

#include "cli/internal.h"

/* Reads what a member's PostgreSQL is busy with, as `activity --format json` prints it. A part that cannot be read is
 * null, and "notes" says why. NULL if the login fails; that error is printed. `errors` are those of GET /clients. */
json_t *activity_read(const struct cli *cli, const json_t *member, const json_t *errors);

#endif
