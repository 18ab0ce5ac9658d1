/* See edit_file.h. */
#include "edit_file.h"

#include "config/yaml_hint.h"
#include "config/yaml_read.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <string.h>

enum { PATH_LEN = 256 };

/* Finds a text or a list in `patch` that would take the place of a map of `present`, or an empty value for a list.
 * Returns it, and `path` becomes that of its key. NULL: there is none. */
static const json_t *find_lost_map(const json_t *patch, const json_t *present, char path[PATH_LEN])
{
    size_t len = strlen(path);

    EACH_PAIR(patch, name, value) {
        const json_t *map = json_object_get(present, name), *found;
        bool empties_list = json_array_size(map) > 0 && same_text(json_string_value(value), "");

        if (json_object_size(map) == 0 && !empties_list)
            continue;
        text_append_item(path, PATH_LEN, ".", name);
        found = json_is_string(value) || json_is_array(value) ? value : find_lost_map(value, map, path);
        if (found != NULL)
            return found;
        path[len] = '\0';
    }
    return NULL;
}

/* In `patch`, a value that was left empty is an empty text. */
static bool keeps_maps(const json_t *patch, const json_t *positions, const json_t *present, char *errmsg)
{
    char path[PATH_LEN] = "";
    const json_t *value = find_lost_map(patch, present, path);
    const char *position = member_text(positions, path); /* none for what an alias has brought */
    bool empty = same_text(json_string_value(value), "");

    if (value == NULL)
        return true;
    return errmsg_fail(false, errmsg,
                       "%s%s%s %s, which would remove all of its settings. To keep them, %s; to remove "
                       "them, write null",
                       position, position[0] != '\0' ? ": " : "", path, empty ? "is left empty" : "is not a map",
                       empty ? "delete this key" : "write each line below it as NAME: VALUE");
}

json_t *edit_file_parse(const char *text, size_t len, const json_t *merged_into, char *errmsg)
{
    json_auto_t *document = NULL, *positions = NULL, *duplicates = NULL, *spelled = NULL;
    struct yaml_place space;

    if (yaml_parse_positions(text, len, &document, &positions, &duplicates, errmsg) != 0 ||
        yaml_parse_empty_as_text(text, len, &spelled, errmsg) != 0)
        return NULL;
    if (yaml_find_no_break_space(text, len, &space))
        return errmsg_fail(NULL, errmsg, "%zu:%zu: %s", space.line + 1, space.column + 1, yaml_no_break_space_hint);
    if (!json_is_object(document))
        return errmsg_fail(NULL, errmsg, "not a YAML map");
    if (json_array_size(duplicates) > 0) {
        return errmsg_fail(NULL, errmsg, "%s is given twice, and the first would be lost: write the key once",
                           json_string_value(json_array_get(duplicates, 0)));
    }
    return keeps_maps(spelled, positions, merged_into, errmsg) ? json_incref(document) : NULL;
}
