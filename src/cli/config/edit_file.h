/* Parses a file for `edit-config`. A script stores it with --force, and nobody reads the diff. So what the node's file
 * gets a warning for is refused here, and so is a slip that would remove settings which the file does not name. */
#ifndef PGQUORUM_EDIT_FILE_H
#define PGQUORUM_EDIT_FILE_H

#include <jansson.h>
#include <stddef.h>

/* Returns the map, or NULL and a message. `merged_into` is the document that it will be merged into; NULL if it
 * replaces the whole configuration. */
json_t *edit_file_parse(const char *text, size_t len, const json_t *merged_into, char *errmsg);

#endif
