/* A JSON_STRUCT that may contain enums, other documents and lists of them.
 *
 *   #define EXAMPLE(X)                                   \
 *       X(TEXT, name, "Its description.")                \
 *       X##_ENUM(colour, roof, "...")    enum colour roof, and const char *roof_text
 *       X##_STRUCT(door, front, "...")   struct door front
 *       X##_LIST(window, windows, "...") const struct window *windows, and size_t windows_nr
 *       X##_TEXTS(guests, "...")         const char *const *guests, and size_t guests_nr
 *   JSON_DOCUMENT(example, EXAMPLE)
 *
 * Keys are written in this order. A missing struct is not `present`, but its fields can be read. A missing list is
 * NULL, and an empty one is not. Every text that has been read is valid, and "" if it is missing.
 *
 * An enum needs `const char *colour_text(enum colour)`, which returns NULL after the last value. The value 0 stands for
 * any other text, such as one of a newer release, and the field with the suffix _text keeps it. */
#ifndef PGQUORUM_JSON_DOCUMENT_H
#define PGQUORUM_JSON_DOCUMENT_H

#include "pgquorum/base/json_struct.h"

#include <stddef.h>
#include <stdint.h>

/* Owns what the fields of a document point to. It starts zeroed. */
struct json_pool {
    struct json_block *blocks;
};

/* These return NULL if they are given NULL, or when out of memory. */
void *json_pool_array(struct json_pool *pool, size_t nr, size_t size); /* zeroed */
json_t *json_pool_keep(struct json_pool *pool, json_t *value);         /* takes the reference */
const char *json_pool_text(struct json_pool *pool, json_t *text);      /* likewise, and returns its characters */
const char *json_pool_copy(struct json_pool *pool, const char *text);
const char *const *json_pool_texts(struct json_pool *pool, const json_t *array, size_t *ret_nr); /* borrows them */

static inline struct json_maybe json_decided(bool value)
{
    return (struct json_maybe){.known = true, .value = value};
}

static inline struct json_number json_known(int64_t value)
{
    return (struct json_number){.known = true, .value = value};
}

/* The functions behind JSON_DOCUMENT. */
void json_document_read(const struct json_key *table, struct json_pool *pool, const json_t *object, void *ret);
void *json_document_list(const struct json_key *table, size_t size, struct json_pool *pool, const json_t *array,
                         size_t *ret_nr);
json_t *json_document_write(const struct json_key *table, const void *document);

/* Frees the pool of any document. Its fields must not be read afterwards. */
void json_document_close(void *document);
#define document_auto __attribute__((cleanup(json_document_close)))

#define JSON_DOCUMENT_HEAD                                      \
    struct json_pool pool; /* only the outermost one uses it */ \
    bool present;

#define JSON_KEY_MEMBER_ENUM(tag, key, ...) \
    enum tag key;                           \
    const char *key##_text;
#define JSON_KEY_MEMBER_STRUCT(tag, key, ...) struct tag key;
#define JSON_KEY_MEMBER_LIST(tag, key, ...) \
    const struct tag *key;                  \
    size_t key##_nr;
#define JSON_KEY_MEMBER_TEXTS(key, ...) \
    const char *const *key;             \
    size_t key##_nr;

#define JSON_KEY_ROW_ENUM(tag, key, ...) \
    {JSON_KEY_AT(ENUM, key), .second = offsetof(self, key##_text), .text = tag##_text},
#define JSON_KEY_ROW_STRUCT(tag, key, ...) {JSON_KEY_AT(STRUCT, key), .keys = tag##_keys},
#define JSON_KEY_ROW_LIST(tag, key, ...) \
    {JSON_KEY_AT(LIST, key), .second = offsetof(self, key##_nr), .keys = tag##_keys, .size = sizeof(struct tag)},
#define JSON_KEY_ROW_TEXTS(key, ...) {JSON_KEY_AT(TEXTS, key), .second = offsetof(self, key##_nr)},

/* Declares the struct and these functions:
 *   TAG_take(json)                takes the reference, which may be NULL. Close the result.
 *   TAG_of(pool, json)            borrows from the JSON. The pool may be NULL if the struct contains no list.
 *   TAG_list(pool, array, &nr)    likewise, for an array of them
 *   TAG_json(&struct)             a new reference; NULL unless it is present */
#define JSON_DOCUMENT(tag, TABLE)                                                                     \
    struct tag {                                                                                      \
        JSON_DOCUMENT_HEAD                                                                            \
        TABLE(JSON_KEY_MEMBER)                                                                        \
    };                                                                                                \
    JSON_KEYS(tag, TABLE)                                                                             \
    static inline struct tag tag##_take(json_t *object)                                               \
    {                                                                                                 \
        struct tag ret = {0};                                                                         \
        json_document_read(tag##_keys(), &ret.pool, json_pool_keep(&ret.pool, object), &ret);         \
        return ret;                                                                                   \
    }                                                                                                 \
    static inline struct tag tag##_of(struct json_pool *pool, const json_t *object)                   \
    {                                                                                                 \
        struct tag ret = {0};                                                                         \
        json_document_read(tag##_keys(), pool, object, &ret);                                         \
        return ret;                                                                                   \
    }                                                                                                 \
    static inline struct tag *tag##_list(struct json_pool *pool, const json_t *array, size_t *ret_nr) \
    {                                                                                                 \
        return json_document_list(tag##_keys(), sizeof(struct tag), pool, array, ret_nr);             \
    }                                                                                                 \
    static inline json_t *tag##_json(const struct tag *document)                                      \
    {                                                                                                 \
        return json_document_write(tag##_keys(), document);                                           \
    }

#endif
