#ifndef PGQUORUM_GROUP_ACCESS_H
#define PGQUORUM_GROUP_ACCESS_H

/* Permissions in a data directory with group access (initdb --allow-group-access). A backup user must be able to read
 * every file there, including ours. All of these functions block: call them in the thread pool. */

#include <sys/types.h>

/* 0640 for 0600 and 0750 for 0700 if `path` lies in such a data directory, otherwise `mode`. */
mode_t group_access_mode(const char *path, mode_t mode);
/* Opens or creates a private file like open(), and lets the group read it in such a data directory. */
int group_access_open(const char *path, int flags);
/* The same for mkdir(). */
int group_access_mkdir(const char *path);
/* PostgreSQL takes group access from the mode of the data directory, which a base backup leaves as it finds it. Opens
 * the directory and its pg_wal to the group if the copied files have group access. Returns -1 with errno on failure. */
int group_access_inherit(const char *data_dir);

#endif
