/* The part of os/fs.h that the configuration needs too. Blocking. */
#ifndef PGQUORUM_FILE_HEAD_H
#define PGQUORUM_FILE_HEAD_H

#include <stdbool.h>
#include <stddef.h>

bool file_head(const char *path, char *ret, size_t len); /* as a string; false: unreadable */
unsigned data_major(const char *data_dir);               /* by PG_VERSION; 0 unknown */
/* A file with a secret, through utf8_trim_secret(). To be freed; NULL with errno. `wait`: for the writer of a pipe. */
char *file_secret(const char *path, bool wait, const char **ret_flaw);

#endif
