/* `pgquorum restore find` searches the WAL archive for the commit that destroyed data, so that the operator knows which
 * target to restore to (docs/restore/rows.md). */
#ifndef PGQUORUM_CLI_RESTORE_FIND_H
#define PGQUORUM_CLI_RESTORE_FIND_H

#include "cli/internal.h"

/* Returns the exit code, which is 1 also if the list is incomplete. */
int restore_find(const struct cli *cli, const struct cluster *c);

#endif
