/* Decides which values of the dynamic configuration can hold a secret: all that are not known to be harmless. The API
 * shows "[hidden]" in their place to a caller without credentials, and adoption keeps them in the local file.
 *
 * Hiding keeps every key, map and list, so that a client which reads a document, changes it and writes it back still
 * works. Pure. */
#ifndef PGQUORUM_SECRET_SETTINGS_H
#define PGQUORUM_SECRET_SETTINGS_H

#include <jansson.h>
#include <stdbool.h>

/* Follows the version in the ETag of a document with hidden values. A release that would store "[hidden]" as a value
 * does not know this ETag, and so refuses a write that names it in If-Match. */
#define ETAG_HIDDEN "-hidden"

/* `section` is a dotted path, such as "postgresql.parameters", or "" for the top level. */
bool setting_may_be_secret(const char *section, const char *name, const json_t *value);

/* Returns a copy of the document as a caller without credentials sees it; NULL if memory is out. */
json_t *secret_settings_hide(const json_t *document);

/* Puts the values of `stored` (or NULL) back wherever `document`, or a patch, has them as they are shown. Returns
 * false, with a message that names the key, if it has any other "[hidden]". */
bool secret_settings_restore(json_t *document, const json_t *stored, char *errmsg);

#endif
