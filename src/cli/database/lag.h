/* The imports that follow a source, for `database list` and `status`. */
#ifndef PGQUORUM_CLI_DATABASE_LAG_H
#define PGQUORUM_CLI_DATABASE_LAG_H

#include "cli/internal.h"

#include <libpq-fe.h>

/* An array of {database, slot, state, text}, with lag_bytes if the source has told it. `primary` is a superuser's
 * session, and `c` has the state. NULL after an error. */
json_t *imports_describe(PGconn *primary, const struct cluster *c);

#endif
