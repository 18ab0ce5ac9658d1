/* Reads and writes the keys that only a document has. json_struct.c does the plain ones. */

#include "pgquorum/base/json_document.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/json_struct.h"

#include <assert.h>
#include <stdckdint.h>
#include <stdlib.h>
#include <string.h>

/* ---- the pool ---- */

struct json_block {
    struct json_block *next;
    json_t *value;
    max_align_t bytes[];
};

struct head {
    JSON_DOCUMENT_HEAD
};

void *json_pool_array(struct json_pool *pool, size_t nr, size_t size)
{
    struct json_block *block;
    size_t bytes;

    assert(pool != NULL);
    if (ckd_mul(&bytes, nr, size) || ckd_add(&bytes, bytes, sizeof(*block)))
        return NULL;
    block = calloc(1, bytes);
    if (block == NULL)
        return NULL;
    block->next = pool->blocks;
    pool->blocks = block;
    return block->bytes;
}

json_t *json_pool_keep(struct json_pool *pool, json_t *value)
{
    if (value == NULL || json_pool_array(pool, 0, 0) == NULL) {
        json_decref(value);
        return NULL;
    }
    pool->blocks->value = value;
    return value;
}

const char *json_pool_text(struct json_pool *pool, json_t *text)
{
    return json_string_value(json_pool_keep(pool, text));
}

const char *json_pool_copy(struct json_pool *pool, const char *text)
{
    return json_pool_text(pool, json_string(text));
}

static void *array_for(struct json_pool *pool, const json_t *array, size_t size, size_t *ret_nr)
{
    void *items = json_is_array(array) ? json_pool_array(pool, json_array_size(array), size) : NULL;

    *ret_nr = items != NULL ? json_array_size(array) : 0;
    return items;
}

const char *const *json_pool_texts(struct json_pool *pool, const json_t *array, size_t *ret_nr)
{
    const char **texts = (const char **)array_for(pool, array, sizeof(*texts), ret_nr);

    for (size_t i = 0; i < *ret_nr; i++) {
        const char *text = json_string_value(json_array_get(array, i));

        texts[i] = text != NULL ? text : "";
    }
    return texts;
}

void json_document_close(void *document)
{
    struct json_pool *pool = document;

    while (pool->blocks != NULL) {
        struct json_block *block = pool->blocks;

        pool->blocks = block->next;
        json_decref(block->value);
        free(block);
    }
}

/* ---- reading ---- */

static unsigned enum_value(const struct json_key *key, const char *text)
{
    for (unsigned value = 1; key->text(value) != NULL; value++) {
        if (strcmp(key->text(value), text) == 0)
            return value;
    }
    return 0;
}

static void read_key(const struct json_key *key, struct json_pool *pool, const json_t *object, char *document)
{
    const json_t *value = json_object_get(object, key->name);
    void *at = document + key->offset, *second = document + key->second;

    switch (key->type) {
    case JSON_KEY_ENUM:
        *(const char **)second = member_text(object, key->name);
        *(unsigned *)at = enum_value(key, *(const char **)second);
        break;
    case JSON_KEY_STRUCT:
        json_document_read(key->keys(), pool, value, at);
        break;
    case JSON_KEY_LIST:
        memcpy(at, (void *)&(void *){json_document_list(key->keys(), key->size, pool, value, second)}, sizeof(void *));
        break;
    case JSON_KEY_TEXTS:
        *(const char *const **)at = json_pool_texts(pool, value, second);
        break;
    case JSON_KEY_WHOLE:
        *(json_t **)at = json_is_object(object) ? (json_t *)object : NULL;
        break;
    default:
        json_key_read(key, object, at);
    }
}

void json_document_read(const struct json_key *table, struct json_pool *pool, const json_t *object, void *ret)
{
    *((bool *)ret + offsetof(struct head, present)) = json_is_object(object);
    for (const struct json_key *key = table; key->name != NULL; key++)
        read_key(key, pool, object, ret);
}

void *json_document_list(const struct json_key *table, size_t size, struct json_pool *pool, const json_t *array,
                         size_t *ret_nr)
{
    char *items = array_for(pool, array, size, ret_nr);

    for (size_t i = 0; i < *ret_nr; i++)
        json_document_read(table, pool, json_array_get(array, i), items + i * size);
    return items;
}

/* ---- writing ---- */

static json_t *enum_json(const struct json_key *key, unsigned value, const char *other)
{
    if (value != 0)
        return json_string(key->text(value));
    return other != NULL && other[0] != '\0' ? json_string(other) : NULL;
}

static json_t *list_json(const struct json_key *key, const void *at, size_t nr)
{
    const char *items;
    json_t *array;

    memcpy((void *)&items, at, sizeof(items));
    array = items != NULL ? json_array() : NULL;
    for (size_t i = 0; array != NULL && i < nr; i++)
        json_array_append_new(array, json_document_write(key->keys(), items + i * key->size));
    return array;
}

static json_t *texts_json(const char *const *texts, size_t nr)
{
    json_t *array = texts != NULL ? json_array() : NULL;

    for (size_t i = 0; array != NULL && i < nr; i++)
        json_array_append_new(array, json_string(texts[i]));
    return array;
}

/* NULL if the key is to be left out. */
static json_t *key_json(const struct json_key *key, const char *document)
{
    const void *at = document + key->offset, *second = document + key->second;

    switch (key->type) {
    case JSON_KEY_ENUM:
        return enum_json(key, *(const unsigned *)at, *(const char *const *)second);
    case JSON_KEY_STRUCT:
        return json_document_write(key->keys(), at);
    case JSON_KEY_LIST:
        return list_json(key, at, *(const size_t *)second);
    case JSON_KEY_TEXTS:
        return texts_json(*(const char *const *const *)at, *(const size_t *)second);
    case JSON_KEY_WHOLE:
        return json_incref(*(json_t *const *)at);
    default:
        return json_key_value(key, at, false);
    }
}

json_t *json_document_write(const struct json_key *table, const void *document)
{
    json_t *object;

    if (!*((const bool *)document + offsetof(struct head, present)))
        return NULL;
    object = table->type == JSON_KEY_WHOLE ? key_json(table, document) : NULL;
    if (object != NULL)
        return object;
    object = json_object();
    for (const struct json_key *key = table; key->name != NULL; key++)
        json_add(object, key->name, key_json(key, document));
    return object;
}
