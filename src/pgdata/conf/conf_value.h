/* Reads one setting from a single file in the format of postgresql.conf, without a server. Blocking. */
#ifndef PGQUORUM_CONF_VALUE_H
#define PGQUORUM_CONF_VALUE_H

#include <stdbool.h>
#include <stddef.h>

/* The last value that the file gives the parameter, in quotes as programs write it. Included files are not read.
 * Returns false, with "" in `ret`, if there is none, or if it is empty or too long. */
bool conf_file_value(const char *path, const char *name, char *ret, size_t size);
/* Whether an agent has written this file. */
bool conf_file_is_generated(const char *path);

#endif
