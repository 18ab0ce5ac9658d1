#include "pgquorum/base/json_struct.h"
#include "pgquorum/base/json.h"

#include <assert.h>
#include <stdlib.h>

static char missing[1]; /* its address tells a missing text from null */

void json_key_read(const struct json_key *f, const json_t *object, void *at)
{
    const json_t *value = json_object_get(object, f->name);

    assert(f->type < JSON_KEY_WHOLE);
    if (f->type == JSON_KEY_FLAG || f->type == JSON_KEY_BOOL)
        *(bool *)at = json_is_true(value);
    else if (f->type == JSON_KEY_U64 || f->type == JSON_KEY_COUNT)
        *(uint64_t *)at = member_count(object, f->name);
    else if (f->type == JSON_KEY_ID)
        *(uint64_t *)at = strtoull(member_text(object, f->name), NULL, 10);
    else if (f->type == JSON_KEY_TEXT || f->type == JSON_KEY_LINE)
        *(const char **)at = member_text(object, f->name);
    else if (f->type == JSON_KEY_NULLABLE)
        *(const char **)at = value != NULL ? member_text(object, f->name) : missing;
    else if (f->type == JSON_KEY_NUMBER)
        *(struct json_number *)at = (struct json_number){.value = json_integer_value(value),
                                                         .known = json_is_integer(value),
                                                         .said_unknown = member_is(object, f->name, "unknown")};
    else if (f->type == JSON_KEY_MAYBE)
        *(struct json_maybe *)at = (struct json_maybe){.value = json_is_true(value), .known = value != NULL};
    else
        *(json_t **)at = json_given(object, f->name);
}

void json_struct_read(const struct json_key *table, const json_t *object, void *ret)
{
    for (const struct json_key *f = table; f->name != NULL; f++)
        json_key_read(f, object, (char *)ret + f->offset);
}

json_t *json_number_json(struct json_number number)
{
    if (number.known)
        return json_integer(number.value);
    return number.said_unknown ? json_string("unknown") : NULL;
}

static json_t *nullable_json(const char *text)
{
    if (text == NULL || text == missing)
        return NULL;
    return text[0] != '\0' ? json_string(text) : json_null();
}

static json_t *maybe_json(struct json_maybe maybe)
{
    return maybe.known ? json_boolean(maybe.value) : NULL;
}

json_t *json_key_value(const struct json_key *f, const void *at, bool empty)
{
    empty = empty || f->type == JSON_KEY_COUNT || f->type == JSON_KEY_LINE;
    switch (f->type) {
    case JSON_KEY_FLAG:
    case JSON_KEY_BOOL:
        return *(const bool *)at || f->type == JSON_KEY_BOOL ? json_boolean(*(const bool *)at) : NULL;
    case JSON_KEY_U64:
    case JSON_KEY_COUNT:
        return *(const uint64_t *)at != 0 || empty ? json_integer(*(const json_int_t *)at) : NULL;
    case JSON_KEY_ID:
        return *(const uint64_t *)at != 0 ? json_id(*(const uint64_t *)at) : NULL;
    case JSON_KEY_TEXT:
    case JSON_KEY_LINE:
        return *(const char *const *)at != NULL && (**(const char *const *)at != '\0' || empty)
                   ? json_string(*(const char *const *)at)
                   : NULL;
    case JSON_KEY_JSON:
        return json_incref(*(json_t *const *)at);
    case JSON_KEY_NULLABLE:
        return nullable_json(*(const char *const *)at);
    case JSON_KEY_NUMBER:
        return json_number_json(*(const struct json_number *)at);
    case JSON_KEY_MAYBE:
        return maybe_json(*(const struct json_maybe *)at);
    default:
        return NULL;
    }
}

json_t *json_struct_write(const struct json_key *table, const void *values, json_t *object)
{
    for (const struct json_key *f = table; f->name != NULL; f++) {
        json_t *value = json_key_value(f, (const char *)values + f->offset, json_object_get(object, f->name) != NULL);

        if (value != NULL)
            json_object_set_new(object, f->name, value);
        else
            json_object_del(object, f->name);
    }
    return object;
}

static bool has_type(const json_t *value, enum json_key_type type)
{
    if (type == JSON_KEY_U64 || type == JSON_KEY_COUNT)
        return json_is_integer(value) && json_integer_value(value) >= 0;
    if (type == JSON_KEY_ID || type == JSON_KEY_TEXT || type == JSON_KEY_LINE)
        return json_is_string(value);
    return type == JSON_KEY_JSON ? value != NULL && !json_is_null(value) : json_is_boolean(value);
}

bool json_struct_fit(const struct json_key *table, unsigned required, const json_t *object)
{
    size_t known = 0;

    for (const struct json_key *f = table; f->name != NULL; f++) {
        const json_t *value = json_object_get(object, f->name);

        if ((value != NULL || f < table + required) && !has_type(value, f->type))
            return false;
        known += value != NULL;
    }
    return json_is_object(object) && known == json_object_size(object);
}
