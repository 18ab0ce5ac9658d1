#ifndef PGQUORUM_UTF8_H
#define PGQUORUM_UTF8_H

#include <stdbool.h>
#include <stddef.h>

/* Is the text well-formed UTF-8? */
bool utf8_valid(const char *text);
/* Replace each byte that is not part of a well-formed sequence with a question mark. */
void utf8_sanitize(void *bytes, size_t len);

#endif
