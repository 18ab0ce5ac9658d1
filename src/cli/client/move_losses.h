/* Tells the operator what a change of the primary loses: slots that are not declared, and the rows of unlogged tables.
 * A command calls this before it asks for confirmation. The warnings go to standard error, and refuse nothing. */
#ifndef PGQUORUM_CLI_CLIENT_MOVE_LOSSES_H
#define PGQUORUM_CLI_CLIENT_MOVE_LOSSES_H

#include "cli/internal.h"

/* Logs in to each database of the primary, for a few seconds at most. Returns false if it has found that no unlogged
 * table would lose a row. */
bool move_losses_warn(const struct cli *cli, const struct cluster *c);
/* For a command that moves the primary only if it has no unlogged tables. */
void move_losses_warn_of_slots(const struct cli *cli, const struct cluster *c);
/* Waits for no answer of the primary, and so cannot name the tables. */
void move_losses_warn_at_once(const struct cli *cli, const struct cluster *c);

#endif
