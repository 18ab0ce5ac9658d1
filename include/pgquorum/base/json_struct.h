/* A struct that one table reads from a JSON object and writes back. The keys are the names of its members.
 *
 *   #define EXAMPLE(X) X(U64, checked_us) X(FLAG, confirmed)
 *   JSON_STRUCT(example, EXAMPLE)
 *
 * declares `struct example`, example_of(json), example_json(struct) and the table example_keys(). A key that is missing
 * or has another type reads as zero. Texts and JSON values are borrowed. json_document.h adds nesting. */
#ifndef PGQUORUM_JSON_STRUCT_H
#define PGQUORUM_JSON_STRUCT_H

#include "pgquorum/base/json.h"

#include <stddef.h>

enum json_key_type {
    JSON_KEY_FLAG, /* false removes the key */
    JSON_KEY_BOOL,
    JSON_KEY_U64,   /* 0 is written only over an earlier value */
    JSON_KEY_COUNT, /* 0 is written too */
    JSON_KEY_ID,    /* a number, stored as json_id() does */
    JSON_KEY_TEXT,  /* reads as "" if it is missing, which is written only over an earlier value */
    JSON_KEY_LINE,  /* "" is written too */
    JSON_KEY_JSON,
    JSON_KEY_NULLABLE, /* a text for which "" is written as null. A missing one reads as "" too, and stays missing. */
    JSON_KEY_NUMBER,   /* 0 differs from a missing one */
    JSON_KEY_MAYBE,    /* false differs from a missing one */
    /* Only in a JSON_DOCUMENT. */
    JSON_KEY_WHOLE, /* the first row: the object itself, with its unknown keys. If it is set, it is what is written. */
    JSON_KEY_ENUM,
    JSON_KEY_STRUCT,
    JSON_KEY_LIST,
    JSON_KEY_TEXTS,
};

struct json_number {
    int64_t value; /* 0 unless it is known */
    bool known;
    bool said_unknown; /* the key has the word "unknown", as Patroni's lag may */
};

struct json_maybe {
    bool value; /* false unless it is known */
    bool known;
};

#define JSON_CTYPE_FLAG bool
#define JSON_CTYPE_BOOL bool
#define JSON_CTYPE_U64 uint64_t
#define JSON_CTYPE_COUNT uint64_t
#define JSON_CTYPE_ID uint64_t
#define JSON_CTYPE_TEXT const char *
#define JSON_CTYPE_LINE const char *
#define JSON_CTYPE_JSON json_t *
#define JSON_CTYPE_NULLABLE const char *
#define JSON_CTYPE_NUMBER struct json_number
#define JSON_CTYPE_MAYBE struct json_maybe
#define JSON_CTYPE_WHOLE json_t *

struct json_key { /* a table ends with a NULL name */
    const char *name;
    enum json_key_type type;
    size_t offset;
    size_t second;                        /* the offset of a list's length, or of an enum's text */
    size_t size;                          /* of a list's element */
    const struct json_key *(*keys)(void); /* of a nested struct, or of that element */
    const char *(*text)(unsigned value);  /* of an enum */
};

/* For one plain key, whose field is `at`. The value is NULL if it is to be left out; with `empty`, 0 and "" are not. */
void json_key_read(const struct json_key *f, const json_t *object, void *at);
json_t *json_key_value(const struct json_key *f, const void *at, bool empty);
json_t *json_number_json(struct json_number number); /* NULL if it is missing */

void json_struct_read(const struct json_key *table, const json_t *object, void *ret);
/* Keeps the keys that the table lacks. Returns the object. */
json_t *json_struct_write(const struct json_key *table, const void *values, json_t *object);
/* For a user's input: the object has the first `required` keys of the table, perhaps the others, and no more. */
bool json_struct_fit(const struct json_key *table, unsigned required, const json_t *object);

#define JSON_KEY_MEMBER(kind, key, ...) JSON_CTYPE_##kind key;
#define JSON_KEY_AT(kind, key) .name = #key, .type = JSON_KEY_##kind, .offset = offsetof(self, key)
#define JSON_KEY_ROW(kind, key, ...) {JSON_KEY_AT(kind, key)},
#define JSON_KEYS(tag, TABLE)                                            \
    static inline const struct json_key *tag##_keys(void)                \
    {                                                                    \
        typedef struct tag self;                                         \
        static const struct json_key table[] = {TABLE(JSON_KEY_ROW){0}}; \
        return table;                                                    \
    }
#define JSON_STRUCT(tag, TABLE)                                         \
    struct tag {                                                        \
        TABLE(JSON_KEY_MEMBER)                                          \
    };                                                                  \
    JSON_KEYS(tag, TABLE)                                               \
    static inline struct tag tag##_of(const json_t *object)             \
    {                                                                   \
        struct tag ret;                                                 \
        json_struct_read(tag##_keys(), object, &ret);                   \
        return ret;                                                     \
    }                                                                   \
    static inline json_t *tag##_json(struct tag values)                 \
    {                                                                   \
        return json_struct_write(tag##_keys(), &values, json_object()); \
    }

#endif
