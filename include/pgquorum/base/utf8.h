/* Validates and repairs UTF-8. Text from files and other programs needs that before it goes into JSON. */
#ifndef PGQUORUM_UTF8_H
#define PGQUORUM_UTF8_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* The length of the well-formed sequence at `bytes`, and its character; or 0 and the first byte. A NUL ends it too. */
size_t utf8_decode(const void *bytes, size_t left, uint32_t *ret_code);
/* Is the text well-formed UTF-8? */
bool utf8_valid(const char *text);
/* Replace each byte that is not part of a well-formed sequence with a question mark. */
void utf8_sanitize(void *bytes, size_t len);
/* Also turns control characters into spaces: any user may name a table, and messages reach terminals. */
char *utf8_printable(char *text);

#define BYTE_ORDER_MARK "\ufeff"
/* Removes trailing line ends from a secret; text[len] must be NUL. Returns a description of anything invisible in it,
 * such as "a byte order mark", or NULL. Such a flaw is not removed, since the secret may already be in use. */
const char *utf8_trim_secret(char *text, size_t len);

#endif
