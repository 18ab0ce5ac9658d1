/* Fills in the placeholders of an archive_command or restore_command. */
#ifndef PGQUORUM_ARCHIVE_COMMAND_H
#define PGQUORUM_ARCHIVE_COMMAND_H

#include "pgquorum/base/buf.h"

/* For %r, which names the oldest segment that is still needed. With the lowest name, the command removes nothing. */
#define NO_CLEANUP "000000000000000000000000"

/* As PostgreSQL does it: %p path, relative to the data directory, %f name, %r restart segment, %% percent sign. */
void archive_command_expand(const char *command, const char *path, const char *name, const char *restart,
                            struct buf *out);

#endif
