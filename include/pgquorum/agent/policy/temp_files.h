/* Which statement is canceled when temporary files have filled a disk. PostgreSQL alone would fail that statement a
 * moment later, while a switchover would interrupt every client, and the statement's next run would fill the next disk.
 * Pure.
 *
 * Invariant (S301): a statement is canceled only if its own files would end the shortage. */
#ifndef PGQUORUM_POLICY_TEMP_FILES_H
#define PGQUORUM_POLICY_TEMP_FILES_H

#include "pgquorum/raft/status.h"

/* The files of one process on the full disk. A process may have several entries. */
struct temp_use {
    int session; /* the PID of the session whose running statement it serves */
    uint64_t bytes;
    bool grows; /* one of them was written just now; others can outlast their statement, as those of a held cursor */
};

/* Returns the session to cancel, with the sum of its files; session 0: none. */
struct temp_use temp_files_victim(const struct temp_use *uses, unsigned uses_nr, const struct volume *disk,
                                  uint32_t wal_segment_size);

#endif
