/* The record that this member has given up unarchived WAL (S231). It names the newest such segment, and lasts until a
 * later backup exists. It is an empty file, so that it fits on a full disk. It lies in raft.data_dir, so that no backup
 * or copy inherits it. These functions block. */
#ifndef PGQUORUM_GAP_RECORD_H
#define PGQUORUM_GAP_RECORD_H

#include "pgdata/wal/segment.h"

/* "" if there is no record for this database. */
void gap_record_read(const char *raft_dir, uint64_t system_id, char ret[WAL_NAME_LEN]);
/* Durably extends the record to this segment. Returns 0 or ERR_IO. */
int gap_record_extend(const char *raft_dir, uint64_t system_id, const char *segment, char *errmsg);
/* Does nothing if the record has been extended beyond this segment. */
void gap_record_remove(const char *raft_dir, uint64_t system_id, const char *segment);

#endif
