#include "pgquorum/base/fields.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/utf8.h"

#include <assert.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

static uint32_t *count_of(const struct field *f, const void *object)
{
    return (uint32_t *)((const char *)object + f->count_at);
}

/* Owned fields have various pointer types; memcpy keeps that free of aliasing questions. */
static char *load_pointer(const void *at)
{
    char *v;

    memcpy(&v, at, sizeof v);
    return v;
}

static void store_pointer(void *at, const char *v)
{
    memcpy(at, &v, sizeof v);
}

static bool is_owned(const struct field *f)
{
    return f->kind == FIELD_OWNED_TEXT || f->kind == FIELD_OBJECT || f->kind == FIELD_OWNED_ARRAY;
}

/* First element of an array field, in place or owned (NULL when none). */
static char *elements(const struct field *f, const char *at)
{
    return is_owned(f) || f->kind == FIELD_OWNED_REVISIT ? load_pointer(at) : (char *)at;
}

static void encode_text(const struct field *f, const char *text, size_t len, size_t most, struct buf *out)
{
    if (len > most && f->kind == FIELD_OBJECT)
        len = 0;
    if (len > most)
        out->failed = true;
    buf_u32(out, (uint32_t)len);
    if (len == 0)
        return;
    buf_append(out, text, len);
    if (!out->failed && (f->kind == FIELD_UTF8 || f->kind == FIELD_OBJECT))
        utf8_sanitize(out->bytes + out->len - len, len);
}

static void encode_array(const struct field *f, const char *base, struct buf *out)
{
    uint32_t count = *count_of(f, base);
    const char *first = elements(f, base + f->at);

    if (count > f->max || (count > 0 && first == NULL)) {
        out->failed = true;
        return;
    }
    buf_u32(out, count);
    for (uint32_t i = 0; i < count; i++)
        fields_encode(f->of, first + i * f->size, out);
}

void field_encode(const struct field *f, const void *object, struct buf *out)
{
    const void *at = (const char *)object + f->at;
    const char *text;

    switch (f->kind) {
    case FIELD_BOOL:
        buf_u8(out, *(const bool *)at);
        break;
    case FIELD_ENUM:
        if (*(const uint32_t *)at > f->max)
            out->failed = true;
        buf_u8(out, (uint8_t) * (const uint32_t *)at);
        break;
    case FIELD_U32:
        buf_u32(out, *(const uint32_t *)at);
        break;
    case FIELD_U64:
        buf_u64(out, *(const uint64_t *)at);
        break;
    case FIELD_BYTES:
        buf_append(out, at, f->max);
        break;
    case FIELD_TEXT:
    case FIELD_UTF8:
        encode_text(f, at, strnlen(at, f->max), f->max - 1, out);
        break;
    case FIELD_OWNED_TEXT:
    case FIELD_OBJECT:
        text = load_pointer(at);
        encode_text(f, text, text == NULL ? 0 : strlen(text), f->max, out);
        break;
    case FIELD_ARRAY:
    case FIELD_OWNED_ARRAY:
    case FIELD_REVISIT:
    case FIELD_OWNED_REVISIT:
        encode_array(f, object, out);
        break;
    case FIELD_CUSTOM:
    case FIELD_END:
        break;
    }
}

void fields_encode(const struct field *fields, const void *object, struct buf *out)
{
    for (const struct field *f = fields; f->kind != FIELD_END; f++)
        field_encode(f, object, out);
}

static bool is_object(const char *text)
{
    json_auto_t *object = json_loads(text, 0, NULL);

    return json_is_object(object);
}

static int decode_owned_text(const struct field *f, struct reader *r, void *at)
{
    uint32_t len = reader_u32(r);
    const uint8_t *bytes;
    char *text;

    if (r->failed || len > f->max)
        return ERR_MALFORMED;
    if (len == 0)
        return 0; /* the caller zeroed it */
    bytes = reader_bytes(r, len);
    if (bytes == NULL || memchr(bytes, 0, len) != NULL)
        return ERR_MALFORMED;
    text = malloc((size_t)len + 1);
    if (text == NULL)
        return ERR_NOMEM;
    memcpy(text, bytes, len);
    text[len] = 0;
    store_pointer(at, text);
    return f->kind != FIELD_OBJECT || is_object(text) ? 0 : ERR_MALFORMED;
}

static int decode_array(const struct field *f, struct reader *r, char *base)
{
    uint32_t count = reader_u32(r);
    bool revisits = f->kind == FIELD_REVISIT || f->kind == FIELD_OWNED_REVISIT;
    char *at = base + f->at, *first;
    int rv;

    /* Every element takes a byte at least: a lying count is refused before memory is asked for. */
    if (r->failed || count > f->max || count > r->left || (revisits && count != *count_of(f, base)))
        return ERR_MALFORMED;
    if (f->kind == FIELD_OWNED_ARRAY && count > 0) {
        first = calloc(count, f->size);
        if (first == NULL)
            return ERR_NOMEM;
        store_pointer(at, first);
    }
    *count_of(f, base) = count;
    first = elements(f, at);
    for (uint32_t i = 0; i < count; i++) {
        rv = fields_decode(f->of, r, first + i * f->size);
        if (rv != 0)
            return rv;
    }
    return 0;
}

int field_decode(const struct field *f, struct reader *r, void *object)
{
    void *at = (char *)object + f->at;
    const uint8_t *bytes;
    uint32_t number;
    bool valid = true;

    switch (f->kind) {
    case FIELD_BOOL:
        number = reader_u8(r);
        *(bool *)at = number == 1;
        valid = number <= 1;
        break;
    case FIELD_ENUM:
    case FIELD_U32:
        number = f->kind == FIELD_ENUM ? reader_u8(r) : reader_u32(r);
        *(uint32_t *)at = number;
        valid = number <= f->max || (f->kind == FIELD_U32 && f->max == 0);
        break;
    case FIELD_U64:
        *(uint64_t *)at = reader_u64(r);
        break;
    case FIELD_BYTES:
        bytes = reader_bytes(r, f->max);
        if (bytes != NULL)
            memcpy(at, bytes, f->max);
        break;
    case FIELD_TEXT:
    case FIELD_UTF8:
        reader_str(r, at, f->max);
        valid = f->kind == FIELD_TEXT || *(char *)at == '\0' || utf8_valid(at);
        break;
    case FIELD_OWNED_TEXT:
    case FIELD_OBJECT:
        return decode_owned_text(f, r, at);
    case FIELD_ARRAY:
    case FIELD_OWNED_ARRAY:
    case FIELD_REVISIT:
    case FIELD_OWNED_REVISIT:
        return decode_array(f, r, object);
    case FIELD_CUSTOM:
    case FIELD_END:
        break;
    }
    return valid && !r->failed ? 0 : ERR_MALFORMED;
}

int fields_decode(const struct field *fields, struct reader *r, void *object)
{
    int rv = 0;

    for (const struct field *f = fields; f->kind != FIELD_END && rv == 0; f++)
        rv = field_decode(f, r, object);
    return rv;
}

int fields_duplicate(const struct field *fields, void *object)
{
    int rv = 0;

    for (const struct field *f = fields; f->kind != FIELD_END; f++) {
        char *at = (char *)object + f->at, *shared = is_owned(f) ? load_pointer(at) : NULL, *copy;
        size_t len;

        if (shared == NULL)
            continue;
        len = f->kind == FIELD_OWNED_ARRAY ? *count_of(f, object) * f->size : strlen(shared) + 1;
        copy = len > 0 ? malloc(len) : NULL;
        store_pointer(at, copy);
        if (copy != NULL)
            memcpy(copy, shared, len);
        else if (len > 0)
            rv = ERR_NOMEM;
        if (copy == NULL && f->kind == FIELD_OWNED_ARRAY)
            *count_of(f, object) = 0;
    }
    return rv;
}

void fields_close(const struct field *fields, void *object)
{
    for (const struct field *f = fields; f->kind != FIELD_END; f++) {
        char *at = (char *)object + f->at;

        if (f->kind == FIELD_ARRAY || f->kind == FIELD_OWNED_ARRAY) {
            uint32_t *count = count_of(f, object);
            char *first = elements(f, at);

            assert(*count == 0 || first != NULL);
            for (uint32_t i = 0; i < *count; i++)
                fields_close(f->of, first + i * f->size);
            *count = 0;
        }
        if (is_owned(f)) {
            free(load_pointer(at));
            store_pointer(at, NULL);
        }
    }
}
