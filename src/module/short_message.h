/* A message of WAL without the zeros at its end. It has the type SHORT_WAL_DATA, and the number of those zeros in its
 * last four bytes. Pure. */
#ifndef PGQUORUM_MODULE_SHORT_MESSAGE_H
#define PGQUORUM_MODULE_SHORT_MESSAGE_H

#include "messages.h"

#include <stddef.h>

/* A sender puts at most 16 pages into a message, and a page has at most 64 kB. */
enum { WAL_MESSAGE_MAX = sizeof(struct wal_data) + (1 << 20) };

#pragma GCC visibility push(hidden)
/* Returns the length of the short message; 0 if this is no WAL, or has too few zeros. */
size_t short_message_make(const char *message, size_t len, char ret[WAL_MESSAGE_MAX]);
/* Returns the length of the original message; 0 if this one is malformed. */
size_t short_message_expand(const char *message, size_t len, char ret[WAL_MESSAGE_MAX]);
#pragma GCC visibility pop

#endif
