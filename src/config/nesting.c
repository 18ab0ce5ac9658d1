/* See nesting.h. `room` is the number of maps and lists that may still begin. */
#include "pgquorum/config/nesting.h"

#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/matched_texts.h"

static bool is_container(const json_t *value)
{
    return json_is_object(value) || json_is_array(value);
}

static bool fits(const json_t *value, const json_t *stored, unsigned room)
{
    if (room == 0)
        return !is_container(value) || json_equal(value, stored);
    EACH_PAIR(value, name, item) {
        if (!fits(item, json_object_get(stored, name), room - 1))
            return false;
    }
    EACH_ITEM_AT(value, i, item) {
        if (!fits(item, json_array_get(stored, i), room - 1))
            return false;
    }
    return true;
}

bool nesting_allowed(const json_t *document, const json_t *stored, char *errmsg)
{
    EACH_PAIR(document, name, value) {
        if (!fits(value, json_object_get(stored, name), NESTING_MAX - 1))
            return errmsg_fail(false, errmsg, "%.100s: nested too deeply: the limit is %d levels", name, NESTING_MAX);
    }
    return true;
}

static json_t *cut(const json_t *value, unsigned room)
{
    json_t *copy;

    if (!is_container(value))
        return json_deep_copy(value);
    if (room == 0)
        return json_string(TEXT_CONCEALED);
    copy = json_is_object(value) ? json_object() : json_array();
    EACH_PAIR(value, name, item)
        json_object_set_new(copy, name, cut(item, room - 1));
    EACH_ITEM(value, item)
        json_array_append_new(copy, cut(item, room - 1));
    return copy;
}

json_t *nesting_cut(const json_t *document)
{
    return cut(document, NESTING_MAX);
}
