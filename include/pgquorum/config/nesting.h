/* The one limit on the nesting of maps and lists, for YAML and for JSON. Answers wrap the configuration in further
 * maps, so a document near the limit of a JSON parser could be stored, but no client could read those answers. Pure. */
#ifndef PGQUORUM_NESTING_H
#define PGQUORUM_NESTING_H

#include <jansson.h>
#include <stdbool.h>

enum { NESTING_MAX = 64 }; /* maps and lists within each other, the document itself included */

/* Returns false, with a message that names the top-level key, if `document` is nested too deeply. Earlier releases had
 * no limit, so what `stored` (or NULL) has in the same place may stay. */
bool nesting_allowed(const json_t *document, const json_t *stored, char *errmsg);

/* Returns a copy with "[hidden]" in place of the maps and lists beyond the limit. */
json_t *nesting_cut(const json_t *document);

#endif
