#ifndef PGQUORUM_YAML_READ_H
#define PGQUORUM_YAML_READ_H

#include <jansson.h>
#include <stdbool.h>
#include <stddef.h>

/* What the configuration needs beyond yaml_parse(): where each key stood. */

enum { YAML_LEN_MAX = 1 << 20, YAML_NODES_MAX = 65536 };
enum { YAML_EXPANDED_MAX = 8 << 20 }; /* bytes of what aliases repeat, and of the paths of positions */

/* Like yaml_parse(). *ret_positions is an object: dotted path ("postgresql.pg_hba[2]") -> text
 * "line:column" of the key or list item. *ret_duplicates is an array of texts "line:column: path"
 * of keys given twice in one map (the last one counts). Both are new references. */
int yaml_parse_positions(const char *text, size_t len, json_t **ret, json_t **ret_positions,
                         json_t **ret_duplicates, char *errmsg);

/* Like yaml_parse(), but a value that was left empty is "". Only an explicit null or ~ is null. */
int yaml_parse_empty_as_text(const char *text, size_t len, json_t **ret, char *errmsg);

/* What a plain (unquoted) scalar means in YAML 1.1, as PyYAML's resolver sees it. */
enum yaml_kind {
    YAML_TEXT,
    YAML_NULL,
    YAML_BOOL,
    YAML_INT,
    YAML_FLOAT,
    YAML_TIMESTAMP, /* read as text; quoted when written */
    YAML_MERGE,     /* << */
    YAML_VALUE,     /* = : read as text; quoted when written */
};
enum yaml_kind yaml_scalar_kind(const char *text);

#endif
