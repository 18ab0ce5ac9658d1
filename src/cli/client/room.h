/* Whether new data fits on every member. All of them replay it, so it could fill all their disks at once. */
#ifndef PGQUORUM_CLI_ROOM_H
#define PGQUORUM_CLI_ROOM_H

#include "cli/internal.h"

/* Returns 0, or 1 after an error for each member whose disk would run low with `bytes` of new tables and their WAL.
 * A member whose disks are unknown only gets a warning. */
int members_need_room(const struct cli *cli, const struct cluster *c, uint64_t bytes);
/* The same for what the members hold now. One that does not report its disks is skipped. */
int members_check_room(const struct cli *cli, const struct cluster *c);

#endif
