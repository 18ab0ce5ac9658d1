/* After each fetch, WAL-E and WAL-G leave processes behind that download the next segments into a directory beside %p.
 * pg_rewind lists pg_wal once, and fails halfway if a file has come or gone when it gets there. */
#ifndef PGQUORUM_PREFETCH_H
#define PGQUORUM_PREFETCH_H

/* pg_rewind's restore_command runs `pgquorum end-prefetch WAL_DIR` after each fetch, with this variable. */
#define END_PREFETCH_VERB "end-prefetch"
#define WAL_DIR_VARIABLE "PG_QUORUM_WAL_DIR"

/* Kills the processes that prefetch into this directory, and removes what they have downloaded. No server may be
 * fetching there. It blocks, and ignores failures. */
void prefetch_end(const char *wal_dir);

#endif
