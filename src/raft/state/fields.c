#include "fields.h"
#include "pgquorum/err.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

/* Fields are reached by offset; memcpy keeps that free of aliasing questions. */
static uint32_t load_u32(const void *at)
{
    uint32_t v;

    memcpy(&v, at, sizeof v);
    return v;
}

static uint64_t load_u64(const void *at)
{
    uint64_t v;

    memcpy(&v, at, sizeof v);
    return v;
}

static bool load_bool(const void *at)
{
    bool v;

    memcpy(&v, at, sizeof v);
    return v;
}

static char *load_text(const void *at)
{
    char *v;

    memcpy(&v, at, sizeof v);
    return v;
}

/* First element of an array field, in place or owned (NULL when none). */
static char *elements(const struct field *f, const char *at)
{
    return f->kind == FIELD_ARRAY ? (char *)at : load_text(at);
}

static void encode_text(struct buf *out, const char *text, size_t len, size_t most)
{
    if (len > most) {
        out->failed = true;
        return;
    }
    buf_u32(out, (uint32_t)len);
    buf_append(out, text, len);
}

static void encode_array(const struct field *f, const char *base, struct buf *out)
{
    uint32_t count = load_u32(base + f->count_at);
    const char *first = elements(f, base + f->at);

    if (count > f->max || (count > 0 && first == NULL)) {
        out->failed = true;
        return;
    }
    buf_u32(out, count);
    for (uint32_t i = 0; i < count; i++)
        fields_encode(f->of, first + i * f->size, out);
}

void fields_encode(const struct field *fields, const void *object, struct buf *out)
{
    const char *base = object;

    for (const struct field *f = fields; f->kind != FIELD_END; f++) {
        const char *at = base + f->at;

        switch (f->kind) {
        case FIELD_BOOL:
            buf_u8(out, load_bool(at));
            break;
        case FIELD_ENUM:
            if (load_u32(at) > f->max)
                out->failed = true;
            buf_u8(out, (uint8_t)load_u32(at));
            break;
        case FIELD_U32:
            buf_u32(out, load_u32(at));
            break;
        case FIELD_U64:
            buf_u64(out, load_u64(at));
            break;
        case FIELD_BYTES:
            buf_append(out, at, f->max);
            break;
        case FIELD_TEXT:
            encode_text(out, at, strnlen(at, f->max), f->max - 1);
            break;
        case FIELD_OWNED_TEXT: {
            const char *text = load_text(at);

            encode_text(out, text, text == NULL ? 0 : strlen(text), f->max);
            break;
        }
        case FIELD_ARRAY:
        case FIELD_OWNED_ARRAY:
            encode_array(f, base, out);
            break;
        case FIELD_END:
            break;
        }
    }
}

static int decode_bool(struct reader *r, char *at)
{
    uint8_t byte = reader_u8(r);
    bool v = byte == 1;

    memcpy(at, &v, sizeof v);
    return byte <= 1 ? 0 : ERR_MALFORMED;
}

static int decode_owned_text(struct reader *r, size_t most, char *at)
{
    uint32_t len = reader_u32(r);
    const uint8_t *bytes;
    char *text;

    if (r->failed || len > most)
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
    memcpy(at, &text, sizeof text);
    return 0;
}

static int decode_array(const struct field *f, struct reader *r, char *base)
{
    uint32_t count = reader_u32(r);
    char *at = base + f->at, *first;
    int rv;

    /* Every element takes a byte at least: a lying count is refused before memory is asked for. */
    if (r->failed || count > f->max || count > r->left)
        return ERR_MALFORMED;
    if (f->kind == FIELD_OWNED_ARRAY && count > 0) {
        first = calloc(count, f->size);
        if (first == NULL)
            return ERR_NOMEM;
        memcpy(at, &first, sizeof first);
    }
    memcpy(base + f->count_at, &count, sizeof count);
    first = elements(f, at);
    for (uint32_t i = 0; i < count; i++) {
        rv = fields_decode(f->of, r, first + i * f->size);
        if (rv != 0)
            return rv;
    }
    return 0;
}

int fields_decode(const struct field *fields, struct reader *r, void *object)
{
    char *base = object;
    int rv = 0;

    for (const struct field *f = fields; f->kind != FIELD_END && rv == 0; f++) {
        char *at = base + f->at;
        const uint8_t *bytes;
        uint32_t u32;
        uint64_t u64;

        switch (f->kind) {
        case FIELD_BOOL:
            rv = decode_bool(r, at);
            break;
        case FIELD_ENUM:
            u32 = reader_u8(r);
            memcpy(at, &u32, sizeof u32);
            rv = u32 <= f->max ? 0 : ERR_MALFORMED;
            break;
        case FIELD_U32:
            u32 = reader_u32(r);
            memcpy(at, &u32, sizeof u32);
            break;
        case FIELD_U64:
            u64 = reader_u64(r);
            memcpy(at, &u64, sizeof u64);
            break;
        case FIELD_BYTES:
            bytes = reader_bytes(r, f->max);
            if (bytes != NULL)
                memcpy(at, bytes, f->max);
            break;
        case FIELD_TEXT:
            reader_str(r, at, f->max);
            break;
        case FIELD_OWNED_TEXT:
            rv = decode_owned_text(r, f->max, at);
            break;
        case FIELD_ARRAY:
        case FIELD_OWNED_ARRAY:
            rv = decode_array(f, r, base);
            break;
        case FIELD_END:
            break;
        }
        if (rv == 0 && r->failed)
            rv = ERR_MALFORMED;
    }
    return rv;
}

void fields_close(const struct field *fields, void *object)
{
    static char *const none = NULL;
    char *base = object;

    for (const struct field *f = fields; f->kind != FIELD_END; f++) {
        char *at = base + f->at;

        if (f->kind == FIELD_OWNED_TEXT) {
            free(load_text(at));
            memcpy(at, &none, sizeof none);
        } else if (f->kind == FIELD_ARRAY || f->kind == FIELD_OWNED_ARRAY) {
            uint32_t count = load_u32(base + f->count_at);
            char *first = elements(f, at);

            assert(count == 0 || first != NULL);
            for (uint32_t i = 0; i < count; i++)
                fields_close(f->of, first + i * f->size);
            count = 0;
            memcpy(base + f->count_at, &count, sizeof count);
            if (f->kind == FIELD_OWNED_ARRAY) {
                free(first);
                memcpy(at, &none, sizeof none);
            }
        }
    }
}
