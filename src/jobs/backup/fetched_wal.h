/* The archived WAL that waits on a copy's disk for its replay, so that no segment is fetched twice.
 *
 *   the plan ──► copy.wal_dir ──► FETCHED_WAL in the restored copy ──► restore_command ──► pg_wal
 *                the replay's own prefetching ──┘
 *
 * All of it can be fetched again, so it gives way to whatever else needs the room. Blocking. */
#ifndef PGQUORUM_BACKUP_FETCHED_WAL_H
#define PGQUORUM_BACKUP_FETCHED_WAL_H

#include "copy.h"

#define FETCHED_WAL "pgquorum.fetched"

/* Fetched WAL leaves this much more than others are known to need, since they write between two inspections. */
enum { FETCHED_WAL_MARGIN = 256 << 20 };

/* Creates wal_dir. False if there can be none on the copy's disk. */
bool fetched_wal_create(const struct copy *c);
/* Moves the files of wal_dir into the restored copy, and gives the path that they have there. False if that directory
 * cannot be created. */
bool fetched_wal_hand_over(const struct copy *c, char ret[PG_PATH_LEN]);
/* Removes the last segments until the disk has room for this much, or none is left. */
void fetched_wal_give_way(const struct copy *c, uint64_t bytes);
void fetched_wal_remove(const struct copy *c);
/* Only the directory in the copy. A backup may have one, whose files no plan has read. */
void fetched_wal_remove_inside(const struct copy *c);

/* A restore can end or wait before its replay without a further job. So the regular check removes a wal_dir if no
 * restore runs, or if it has not changed for some minutes, unless a process that still runs has claimed it. */
void fetched_wal_claim(const char *wal_dir);
void fetched_wal_sweep(const char *wal_dir, bool restore_runs);

#endif
