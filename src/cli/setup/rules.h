#ifndef PGQUORUM_CLI_SETUP_RULES_H
#define PGQUORUM_CLI_SETUP_RULES_H

#include <jansson.h>

/* The rules of a pg_hba.conf or pg_ident.conf as lines that work on any host: without comments, and with continued
 * lines, included files and @files resolved as that major version does. NULL with errmsg (ERRMSG_LEN) on failure. */
json_t *rules_read(const char *path, unsigned major, char *errmsg);

#endif
