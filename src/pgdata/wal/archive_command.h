/* Fills in the placeholders of an archive_command or restore_command. */
#ifndef PGQUORUM_ARCHIVE_COMMAND_H
#define PGQUORUM_ARCHIVE_COMMAND_H

#include "pgquorum/base/buf.h"

/* For %r, which names the oldest segment that is still needed. With the lowest name, the command removes nothing. */
#define NO_CLEANUP "000000000000000000000000"

/* Precedes a standby's archive_command (S151). PostgreSQL runs the command in the data directory. */
#define STANDBY_GUARD "test -e standby.signal || { echo pgquorum has not promoted this server >&2; exit 1; }; "
/* Follows that with archive_mode = always. PostgreSQL archives each history file that it streams, and a placeholder,
 * which has only comments, could overwrite the archive's genuine file. */
#define PLACEHOLDER_GUARD "case %f in *.history) grep -qv ^# %p; test $? != 1 || exit 0;; esac; "

/* The command without those guards. The agent archives a former primary's files in any role, and a change of role is
 * no change of the command. */
const char *archive_command_unguarded(const char *setting);

/* As PostgreSQL does it: %p path, relative to the data directory, %f name, %r restart segment, %% percent sign. */
void archive_command_expand(const char *command, const char *path, const char *name, const char *restart,
                            struct buf *out);

#endif
