/* What `raft reseed` and `recover` do to this member's Raft directory, and which of the two repairs it. Errors are
 * printed. */
#ifndef PGQUORUM_CLI_RAFT_FILES_H
#define PGQUORUM_CLI_RAFT_FILES_H

#include "cli/internal.h"
#include "pgquorum/base/ports.h"

#define AUTOMATIC_ASIDE "aside-automatic"

#define RAFT_ONLY_MEMBER \
    "this host is the cluster's only member. If its Raft directory is damaged or lost, run `pgquorum recover`"
#define RAFT_ALL_LOST \
    "If no member has a usable Raft directory, see docs/runbooks/recovery.md#every-raft-directory-is-lost"

/* These two ask the data directory (known_members.h), since a damaged log may end before other members joined. */
unsigned raft_remembered_voters(const struct cli *cli, char ret[VOTERS_MAX][ADDR_LEN]);
bool raft_is_only_member(const struct cli *cli);

/* Takes the agent's lock, which lasts until the descriptor is closed. -1 if that fails. */
int raft_files_lock(const struct cli *cli, const struct port_fs *fs);
/* These return the exit code. The files are never deleted. */
int raft_files_move_aside(const struct cli *cli, const struct port_fs *fs);
int raft_files_permit(const struct cli *cli); /* lets the agent form one new cluster */

#endif
