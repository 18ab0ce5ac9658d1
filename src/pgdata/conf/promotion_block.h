/* Where a standby's synchronous_standby_names = SYNC_BLOCK is written (S110). It must be in force however the member's
 * server is started, but not in a copy of the data directory, whose first commit would wait for ever. So it is at the
 * end of a chain of files, and PostgreSQL skips a missing one:
 *
 *   postgresql.conf ---> BLOCK_POINTER_FILE beside it ---> BLOCK_FILE in the Raft directory
 *
 * pg_basebackup and pgBackRest leave the pointer out because of its name, so their copies are free on any host. rsync
 * and snapshots take the pointer along, but not the Raft directory.
 *
 * Only the line in postgresql.conf comes and goes, so a promotion writes no further file. */
#ifndef PGQUORUM_PROMOTION_BLOCK_H
#define PGQUORUM_PROMOTION_BLOCK_H

#define BLOCK_POINTER_FILE "pgsql_tmp.pgquorum-block"
#define BLOCK_FILE "standby-block.conf"
#define BLOCK_LINE "include_if_exists '" BLOCK_POINTER_FILE "'\n"

#endif
