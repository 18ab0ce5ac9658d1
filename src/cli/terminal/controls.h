/* Keeps control characters from the terminal, since any role can put them into a name or a message. */
#ifndef PGQUORUM_CLI_TERMINAL_CONTROLS_H
#define PGQUORUM_CLI_TERMINAL_CONTROLS_H

#include "pgquorum/base/buf.h"

/* Replaces them with question marks, except those in `kept`. Bytes that are no UTF-8 stay. */
void controls_hide(void *text, size_t len, const char *kept);

enum { SQL_SHOWN_LEN = 1024 };

/* Appends SQL, or a text with names that are quoted as in SQL. A name with a control character becomes U&"...", and
 * such a constant E'...', so they mean the same. Outside of quotes, all but line ends are hidden. */
void sql_show(struct buf *out, const char *text);
/* The same for one name or message, which is cut if it is too long. Returns `ret`. */
const char *sql_shown(const char *text, char ret[SQL_SHOWN_LEN]);

#define SQL_SHOWN(text) sql_shown(text, (char[SQL_SHOWN_LEN]){0})

#endif
