/* The interface between the queries of `pgquorum activity` and its output. */
#ifndef PGQUORUM_CLI_ACTIVITY_H
#define PGQUORUM_CLI_ACTIVITY_H

#include "cli/internal.h"
#include "cli/terminal/period.h"

/* Reads what a member's PostgreSQL is busy with, as `activity --format json` prints it. A part that cannot be read is
 * null, and "notes" says why. NULL if the login fails; that error is printed. `errors` are those of GET /clients. */
json_t *activity_read(const struct cli *cli, const struct api_member *member, const json_t *errors);

/* The "members" with their answers to GET /samples, and "notes" on those without one. Without a `name`, they are
 * those that were the primary in that period, or else all. */
json_t *activity_past_read(const struct cli *cli, const struct cluster *c, const char *name,
                           const struct cli_period *period);
/* One member's history as lists of rows, to be printed. */
json_t *activity_past_tables(const json_t *history);

#endif
