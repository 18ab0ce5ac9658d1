/* Finds out for the JSON result which servers a subcommand has stopped or restarted. A restart or a switchover can
 * fail halfway, or find nothing to do, so its exit code does not tell. */
#ifndef PGQUORUM_CLI_RESTARTED_H
#define PGQUORUM_CLI_RESTARTED_H

#include "cli/internal.h"

/* When the server of each member that answers has started, as a new object. NULL if no result is wanted. */
json_t *server_starts(const struct cli *cli, const struct cluster *c);
/* Compares these with `before`, and sets "restarted" and "changed". */
void restarted_report(const struct cli *cli, const struct cluster *c, const json_t *before);

#endif
