/* Makes SQL fit for the terminal, since any role can put control characters into a name. */
#ifndef PGQUORUM_CLI_BACKUP_SQL_SHOWN_H
#define PGQUORUM_CLI_BACKUP_SQL_SHOWN_H

#include "pgquorum/base/buf.h"

enum { SQL_SHOWN_LEN = 1024 };

/* Appends SQL, or a text with names that are quoted as in SQL. A name with a control character becomes U&"...", and
 * such a constant E'...', so they mean the same. Only the line ends outside of quotes stay. */
void sql_show(struct buf *out, const char *text);
/* The same for one name or message, which is cut if it is too long. Returns `ret`. */
const char *sql_shown(const char *text, char ret[SQL_SHOWN_LEN]);

#define SQL_SHOWN(text) sql_shown(text, (char[SQL_SHOWN_LEN]){0})

#endif
