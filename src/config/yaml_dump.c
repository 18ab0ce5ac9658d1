/* JSON to block-style YAML with sorted keys, through libyaml's emitter. The emitter quotes a text where the syntax
 * needs that, but knows no types: we tell it which texts would be read as a number, a boolean or null. */
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/config.h"
#include "yaml_read.h"

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <yaml.h>

enum {
    NUMBER_LEN = 48,
    UNLIMITED_WIDTH = -1,
};

/* ---- scalars ---- */

static bool emit_scalar(yaml_emitter_t *emitter, const char *text, yaml_scalar_style_t style)
{
    yaml_event_t event;

    return yaml_scalar_event_initialize(&event, NULL, NULL, (const yaml_char_t *)text, -1, true, true, style) &&
           yaml_emitter_emit(emitter, &event);
}

static bool emit_plain(yaml_emitter_t *emitter, const char *text)
{
    return emit_scalar(emitter, text, YAML_PLAIN_SCALAR_STYLE);
}

/* The emitter would put a text with one of these line breaks in single quotes, and spread it over several lines. */
static bool has_line_break(const char *text)
{
    return strchr(text, '\n') != NULL || strstr(text, "\u2028") != NULL || strstr(text, "\u2029") != NULL;
}

static yaml_scalar_style_t style_of(const char *text)
{
    if (has_line_break(text))
        return YAML_DOUBLE_QUOTED_SCALAR_STYLE;
    return yaml_scalar_kind(text) == YAML_TEXT ? YAML_ANY_SCALAR_STYLE : YAML_SINGLE_QUOTED_SCALAR_STYLE;
}

/* YAML holds only Unicode, but a database may answer in another encoding. Bytes that are not UTF-8 are Latin-1. */
static void append_as_utf8(struct buf *out, const char *text)
{
    while (*text != '\0') {
        uint32_t code;
        size_t len = utf8_decode(text, SIZE_MAX, &code);

        if (len > 0) {
            buf_append(out, text, len);
            text += len;
        } else {
            buf_append(out, (uint8_t[]){(uint8_t)(0xC0 | code >> 6), (uint8_t)(0x80 | (code & 0x3F))}, 2);
            text++;
        }
    }
}

static bool emit_text(yaml_emitter_t *emitter, const char *text)
{
    buf_auto utf8 = {.max = 2 * strlen(text) + 1};

    append_as_utf8(&utf8, text);
    return !utf8.failed && emit_scalar(emitter, buf_cstr(&utf8), style_of(buf_cstr(&utf8)));
}

static bool emit_integer(yaml_emitter_t *emitter, json_int_t value)
{
    char text[NUMBER_LEN];

    snprintf(text, sizeof(text), "%" JSON_INTEGER_FORMAT, value);
    return emit_plain(emitter, text);
}

/* The shortest form that reads back as the same number. Without a point, YAML 1.1 would not take it for a float. */
static bool emit_real(yaml_emitter_t *emitter, double value)
{
    char digits[NUMBER_LEN], text[NUMBER_LEN + sizeof(".0")];
    int exponent_at;

    for (int precision = 15; precision <= 17; precision++) {
        snprintf(digits, sizeof(digits), "%.*g", precision, value);
        if (strtod(digits, NULL) == value)
            break;
    }
    if (strchr(digits, '.') != NULL)
        return emit_plain(emitter, digits);
    exponent_at = (int)strcspn(digits, "e");
    snprintf(text, sizeof(text), "%.*s.0%s", exponent_at, digits, digits + exponent_at);
    return emit_plain(emitter, text);
}

/* ---- collections ---- */

static bool emit_value(yaml_emitter_t *emitter, const json_t *value);

static int compare_keys(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

static bool emit_pairs(yaml_emitter_t *emitter, const json_t *object)
{
    const char **keys = calloc(json_object_size(object) + 1, sizeof(*keys));
    size_t keys_nr = 0;
    bool emitted = true;

    if (keys == NULL)
        return false;
    EACH_KEY(object, key)
        keys[keys_nr++] = key;
    qsort(keys, keys_nr, sizeof(*keys), compare_keys);
    for (size_t i = 0; i < keys_nr && emitted; i++)
        emitted = emit_text(emitter, keys[i]) && emit_value(emitter, json_object_get(object, keys[i]));
    free(keys);
    return emitted;
}

static bool emit_object(yaml_emitter_t *emitter, const json_t *object)
{
    yaml_event_t start, end;

    yaml_mapping_start_event_initialize(&start, NULL, NULL, true, YAML_BLOCK_MAPPING_STYLE);
    yaml_mapping_end_event_initialize(&end);
    return yaml_emitter_emit(emitter, &start) && emit_pairs(emitter, object) && yaml_emitter_emit(emitter, &end);
}

static bool emit_items(yaml_emitter_t *emitter, const json_t *array)
{
    EACH_ITEM(array, item) {
        if (!emit_value(emitter, item))
            return false;
    }
    return true;
}

static bool emit_array(yaml_emitter_t *emitter, const json_t *array)
{
    yaml_event_t start, end;

    yaml_sequence_start_event_initialize(&start, NULL, NULL, true, YAML_BLOCK_SEQUENCE_STYLE);
    yaml_sequence_end_event_initialize(&end);
    return yaml_emitter_emit(emitter, &start) && emit_items(emitter, array) && yaml_emitter_emit(emitter, &end);
}

static bool emit_value(yaml_emitter_t *emitter, const json_t *value)
{
    switch (json_typeof(value)) {
    case JSON_OBJECT:
        return emit_object(emitter, value);
    case JSON_ARRAY:
        return emit_array(emitter, value);
    case JSON_STRING:
        return emit_text(emitter, json_string_value(value));
    case JSON_INTEGER:
        return emit_integer(emitter, json_integer_value(value));
    case JSON_REAL:
        return emit_real(emitter, json_real_value(value));
    case JSON_TRUE:
        return emit_plain(emitter, "true");
    case JSON_FALSE:
        return emit_plain(emitter, "false");
    default:
        return emit_plain(emitter, "null");
    }
}

/* ---- the document ---- */

/* It has no "---" and no "...", so callers can join several, with comments between. Its end flushes the emitter. */
static bool emit_document(yaml_emitter_t *emitter, const json_t *value)
{
    yaml_event_t start, end;

    yaml_document_start_event_initialize(&start, NULL, NULL, NULL, true);
    yaml_document_end_event_initialize(&end, true);
    return yaml_emitter_emit(emitter, &start) && emit_value(emitter, value) && yaml_emitter_emit(emitter, &end);
}

static int append_output(void *ctx, unsigned char *bytes, size_t len)
{
    struct buf *out = ctx;

    buf_append(out, bytes, len);
    return !out->failed;
}

void yaml_dump(const json_t *value, struct buf *out)
{
    yaml_emitter_t emitter;

    if (!yaml_emitter_initialize(&emitter)) {
        out->failed = true;
        return;
    }
    yaml_emitter_set_output(&emitter, append_output, out);
    yaml_emitter_set_unicode(&emitter, true);
    yaml_emitter_set_width(&emitter, UNLIMITED_WIDTH);
    if (!yaml_emitter_open(&emitter) || !emit_document(&emitter, value))
        out->failed = true;
    yaml_emitter_delete(&emitter);
}
