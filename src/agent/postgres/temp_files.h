/* Cancels the statement whose temporary files have filled a disk (policy/temp_files.h). It needs no login, which a full
 * disk could refuse. */
#ifndef PGQUORUM_POSTGRES_TEMP_FILES_H
#define PGQUORUM_POSTGRES_TEMP_FILES_H

#include "pgquorum/raft/status.h"

struct pg;

enum { TEMP_FILES_REMOVAL_MS = 2000 };
typedef void temp_files_done(struct pg *pg, bool canceled);

/* Returns false if it cannot try. Otherwise it calls `done` later: when there is nothing to cancel, when the statement
 * has ended and so removed its files, or TEMP_FILES_REMOVAL_MS after the cancel request. */
bool temp_files_cancel(struct pg *pg, const struct volume *disk, temp_files_done *done);

#endif
