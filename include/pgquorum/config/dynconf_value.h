/* Reads single keys of a dynamic configuration, for code that has its JSON document and no struct dynconf. Each key's
 * type and default come from the table of keys, and a value that is not valid counts as not set. Pure. */
#ifndef PGQUORUM_DYNCONF_VALUE_H
#define PGQUORUM_DYNCONF_VALUE_H

#include "pgquorum/config/dynconf.h"

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

/* A number or boolean at the top level. A time is in seconds, and a size in bytes. */
int64_t dynconf_number(const json_t *document, const char *name);
bool dynconf_flag(const json_t *document, const char *name);
/* What synchronous_mode says, also in a standby cluster. */
enum sync_mode dynconf_sync_mode(const json_t *document);

/* The same for a key below `postgresql`, given the two sections of that name. The local one wins, and may be NULL. */
int64_t postgresql_number(const json_t *local, const json_t *dynamic, const char *name);
bool postgresql_flag(const json_t *local, const json_t *dynamic, const char *name);

/* False, with a message, if `after` has a list below `postgresql` of the wrong form that `before` (or NULL) lacks. This
 * is for the lists that the parser lets pass, such as pg_hba_primary. */
bool dynconf_new_lists_valid(const json_t *before, const json_t *after, char *errmsg);

#endif
