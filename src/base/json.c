#include "pgquorum/base/json.h"
#include "pgquorum/base/timestamp.h"

#include <inttypes.h>
#include <string.h>
#include <strings.h>

const char *member_text(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));

    return text != NULL ? text : "";
}

bool member_flag(const json_t *object, const char *key)
{
    return json_is_true(json_object_get(object, key));
}

bool member_is(const json_t *object, const char *key, const char *text)
{
    return strcmp(member_text(object, key), text) == 0;
}

uint64_t member_count(const json_t *object, const char *key)
{
    json_int_t count = json_integer_value(json_object_get(object, key));

    return count > 0 ? (uint64_t)count : 0;
}

json_t *json_given(const json_t *object, const char *key)
{
    json_t *value = json_object_get(object, key);

    return json_is_null(value) ? NULL : value;
}

const json_t *json_given_any_case(const json_t *object, const char *name)
{
    EACH_PAIR(object, key, value) {
        if (strcasecmp(key, name) == 0 && !json_is_null(value))
            return value;
    }
    return NULL;
}

bool json_has_text(const json_t *array, const char *text)
{
    EACH_ITEM(array, item) {
        if (json_is_string(item) && strcmp(json_string_value(item), text) == 0)
            return true;
    }
    return false;
}

json_t *json_find_named(const json_t *array, const char *name)
{
    EACH_ITEM(array, item) {
        if (member_is(item, "name", name))
            return item;
    }
    return NULL;
}

json_t *json_id(uint64_t id)
{
    return json_sprintf("%" PRIu64, id);
}

void json_add(json_t *object, const char *key, json_t *value)
{
    if (value != NULL)
        json_object_set_new(object, key, value);
}

void json_add_text(json_t *object, const char *key, const char *text)
{
    if (text != NULL && text[0] != 0)
        json_add(object, key, json_string(text));
}

void json_add_true(json_t *object, const char *key, bool flag)
{
    if (flag)
        json_add(object, key, json_true());
}

void json_replace(json_t **at, json_t *value)
{
    json_decref(*at);
    *at = value;
}

json_t *json_from_text(const char *text)
{
    return text == NULL ? NULL : json_loads(text, JSON_DECODE_ANY, NULL);
}

json_t *json_time(uint64_t wall_us, char separator)
{
    char text[TIMESTAMP_LEN];

    return json_string(timestamp_text(wall_us, 0, separator, text));
}
