/* YAML to JSON: libyaml's events, one recursive descent over them, scalars by the rules of YAML 1.1
 * that Patroni's users rely on (on/off, 0644). The text comes from an editor or a network, so
 * depth, size and the number of nodes that aliases may unfold to are bounded; an alias is a copy,
 * never shared. */
#include "yaml_hint.h"
#include "yaml_read.h"

#include "pgquorum/base/buf.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/nesting.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"

#include <ctype.h>
#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <yaml.h>

enum { PATH_LEN_MAX = 4096 };

#define event_auto __attribute__((cleanup(yaml_event_delete))) yaml_event_t

struct loader {
    yaml_parser_t parser;
    json_t *anchors;                /* object: name -> value (shared; copied at use) */
    json_t *positions, *duplicates; /* NULL when nobody asked */
    struct buf path;                /* of the node being read */
    const char *text;
    size_t len;
    size_t nodes_nr, expanded;
    size_t end_line; /* of the "..." that ended the document, from 1; 0 none */
    unsigned depth;
    bool empty_is_text;
    char *errmsg;
};

/* ---- scalars ---- */

static bool all_of(const char *text, const char *chars)
{
    return *text != 0 && strspn(text, chars) == strlen(text);
}

static bool is_word(const char *text, const char *lower)
{
    char capital[8], upper[8];
    size_t len = strlen(lower);

    if (strlen(text) != len || len >= sizeof(upper))
        return false;
    for (size_t i = 0; i <= len; i++) {
        upper[i] = (char)toupper((unsigned char)lower[i]);
        capital[i] = i == 0 ? upper[0] : lower[i];
    }
    return strcmp(text, lower) == 0 || strcmp(text, capital) == 0 || strcmp(text, upper) == 0;
}

static bool is_true(const char *text)
{
    return is_word(text, "yes") || is_word(text, "true") || is_word(text, "on");
}

static bool is_false(const char *text)
{
    return is_word(text, "no") || is_word(text, "false") || is_word(text, "off");
}

static bool is_null(const char *text)
{
    return *text == 0 || strcmp(text, "~") == 0 || is_word(text, "null");
}

static const char *skip_sign(const char *text)
{
    return *text == '-' || *text == '+' ? text + 1 : text;
}

/* 190:20:30 of YAML 1.1: groups of at most two digits, the first of them below 6. */
static bool is_sexagesimal_tail(const char *at, bool fraction)
{
    while (*at == ':') {
        at++;
        if (!isdigit((unsigned char)*at))
            return false;
        if (isdigit((unsigned char)at[1])) {
            if (*at > '5')
                return false;
            at++;
        }
        at++;
    }
    if (fraction)
        return *at == '.' && (at[1] == 0 || all_of(at + 1, "0123456789_"));
    return *at == 0;
}

static bool is_int(const char *text)
{
    const char *at = skip_sign(text);
    size_t digits;

    if (at[0] == '0' && at[1] == 'b')
        return all_of(at + 2, "01_");
    if (at[0] == '0' && at[1] == 'x')
        return all_of(at + 2, "0123456789abcdefABCDEF_");
    if (at[0] == '0')
        return at[1] == 0 || all_of(at + 1, "01234567_");
    if (!isdigit((unsigned char)*at))
        return false;
    digits = strspn(at, "0123456789_");
    return at[digits] == 0 || (at[digits] == ':' && is_sexagesimal_tail(at + digits, false));
}

static bool is_float(const char *text)
{
    const char *at = skip_sign(text);
    size_t digits;

    if (at[0] == '.' && is_word(at + 1, "inf"))
        return true;
    if (strcmp(text, ".nan") == 0 || strcmp(text, ".NaN") == 0 || strcmp(text, ".NAN") == 0)
        return true;
    if (!isdigit((unsigned char)at[text[0] == '.'])) /* no sign before ".5", says the resolver */
        return false;
    digits = strspn(at, "0123456789_");
    if (at[digits] == ':')
        return is_sexagesimal_tail(at + digits, true);
    if (at[digits] != '.')
        return false;
    at += digits + 1;
    at += strspn(at, "0123456789_");
    if (*at == 0)
        return true;
    return (*at == 'e' || *at == 'E') && (at[1] == '-' || at[1] == '+') &&
           all_of(at + 2, "0123456789");
}

/* Step over min to max digits; false when there are fewer or more. */
static bool skip_digits(const char **at, unsigned min, unsigned max)
{
    size_t n = strspn(*at, "0123456789");

    *at += n;
    return n >= min && n <= max;
}

/* Dates as PyYAML sees them: 2026-01-31; with a time behind, months and days may have one digit. */
static bool is_timestamp(const char *text)
{
    const char *at = text;

    if (!skip_digits(&at, 4, 4) || *at++ != '-' || !skip_digits(&at, 1, 2) || *at++ != '-' ||
        !skip_digits(&at, 1, 2))
        return false;
    if (*at == 0)
        return at - text == 10;
    if (*at == 'T' || *at == 't')
        at++;
    else if (*at != ' ' && *at != '\t')
        return false;
    at += strspn(at, " \t");
    return skip_digits(&at, 1, 2) && *at == ':' && all_of(at, "0123456789:.Zz+- \t");
}

enum yaml_kind yaml_scalar_kind(const char *text)
{
    if (is_null(text))
        return YAML_NULL;
    if (is_true(text) || is_false(text))
        return YAML_BOOL;
    if (is_int(text))
        return YAML_INT;
    if (is_float(text))
        return YAML_FLOAT;
    if (is_timestamp(text))
        return YAML_TIMESTAMP;
    if (strcmp(text, "<<") == 0)
        return YAML_MERGE;
    return strcmp(text, "=") == 0 ? YAML_VALUE : YAML_TEXT;
}

/* Digits without the underscores; false when they do not fit. */
static bool strip(const char *text, char *digits, size_t size)
{
    size_t len = 0;

    for (; *text != 0; text++) {
        if (*text == '_')
            continue;
        if (len + 1 >= size)
            return false;
        digits[len++] = *text;
    }
    digits[len] = 0;
    return true;
}

static bool parse_sexagesimal(const char *at, long long *ret)
{
    char *end;

    for (*ret = 0;; at = end + 1) {
        if (__builtin_mul_overflow(*ret, 60, ret) || __builtin_add_overflow(*ret, strtoll(at, &end, 10), ret))
            return false;
        if (*end != ':')
            return true;
    }
}

/* A number too big for 64 bits stays text: nothing here needs it as a number. */
static json_t *int_value(const char *text)
{
    char digits[96], *end;
    long long number;
    bool valid;

    if (!strip(skip_sign(text), digits, sizeof(digits)))
        return json_string(text);
    errno = 0;
    if (strchr(digits, ':') != NULL) {
        valid = parse_sexagesimal(digits, &number);
    } else {
        int base = digits[0] != '0' ? 10 : digits[1] == 'b' ? 2
                                       : digits[1] == 'x'   ? 16
                                                            : 8;

        number = strtoll(digits + (base == 2 || base == 16 ? 2 : 0), &end, base);
        valid = *end == 0;
    }
    return valid && errno != ERANGE ? json_integer(text[0] == '-' ? -number : number) : json_string(text);
}

static json_t *float_value(const char *text)
{
    char digits[96], *end;
    double number;

    if (strpbrk(text, "nN") != NULL || !strip(skip_sign(text), digits, sizeof(digits)))
        return json_string(text); /* .inf and .nan have no JSON form */
    number = strtod(digits, &end);
    while (*end == ':')
        number = number * 60 + strtod(end + 1, &end);
    return isfinite(number) && *end == 0 ? json_real(text[0] == '-' ? -number : number) : json_string(text);
}

static json_t *kind_value(enum yaml_kind kind, const char *text)
{
    switch (kind) {
    case YAML_NULL:
        return json_null();
    case YAML_BOOL:
        return json_boolean(is_true(text));
    case YAML_INT:
        return int_value(text);
    case YAML_FLOAT:
        return float_value(text);
    default:
        return json_string(text);
    }
}

/* ---- events ---- */

#define fail_with(l, mark, format, ...) \
    errmsg_fail(ERR_INVALID, (l)->errmsg, "%zu:%zu: " format, (mark).line + 1, (mark).column + 1, __VA_ARGS__)

static int fail(struct loader *l, yaml_mark_t mark, const char *what)
{
    return fail_with(l, mark, "%s", what);
}

static int fail_syntax(struct loader *l)
{
    const yaml_parser_t *p = &l->parser;
    const char *problem = p->problem == NULL ? "not valid YAML" : p->problem, *hint;
    struct yaml_place place = {.line = p->problem_mark.line, .column = p->problem_mark.column};

    if (p->error == YAML_READER_ERROR) /* encoding errors carry an offset only; the mark is then near it */
        return fail(l, p->mark, problem);
    if (l->end_line != 0)
        return fail_with(l, p->problem_mark,
                         "this comes after the \"...\" on line %zu, which ends the document: remove that line",
                         l->end_line);
    hint = yaml_hint(l->text, l->len, p->context != NULL ? p->context_mark.line : place.line, &place);
    return fail_with(l, place, "%s%s%s", problem, hint != NULL ? "; " : "", hint != NULL ? hint : "");
}

static int next_event(struct loader *l, yaml_event_t *event)
{
    if (yaml_parser_parse(&l->parser, event))
        return 0;
    return l->parser.error == YAML_MEMORY_ERROR ? ERR_NOMEM : fail_syntax(l);
}

static int count_expanded(struct loader *l, yaml_mark_t mark, size_t len)
{
    l->expanded += len;
    if (l->expanded <= YAML_EXPANDED_MAX)
        return 0;
    return fail_with(l, mark, "the document expands to more than %d MB (aliases count as often as they are used)",
                     YAML_EXPANDED_MAX >> 20);
}

static int count_node(struct loader *l, yaml_mark_t mark)
{
    if (++l->nodes_nr > YAML_NODES_MAX)
        return fail(l, mark, "too many values (aliases count as often as they are used)");
    return 0;
}

static int count_copied(struct loader *l, yaml_mark_t mark, json_t *value, unsigned depth)
{
    int rv = count_node(l, mark);

    if (rv == 0 && l->depth + depth > NESTING_MAX)
        return fail(l, mark, "nested too deeply");
    if (rv == 0 && json_is_string(value))
        return count_expanded(l, mark, json_string_length(value));
    for (size_t i = 0; i < json_array_size(value) && rv == 0; i++)
        rv = count_copied(l, mark, json_array_get(value, i), depth + 1);
    for (void *at = json_object_iter(value); at != NULL && rv == 0; at = json_object_iter_next(value, at)) {
        rv = count_expanded(l, mark, strlen(json_object_iter_key(at)));
        if (rv == 0)
            rv = count_copied(l, mark, json_object_iter_value(at), depth + 1);
    }
    return rv;
}

/* A copy of what `*name` stands for. */
static int alias_value(struct loader *l, const yaml_event_t *event, json_t **ret)
{
    json_t *value = json_object_get(l->anchors, (const char *)event->data.alias.anchor);
    int rv;

    if (value == NULL)
        return fail(l, event->start_mark, "unknown alias");
    rv = count_copied(l, event->start_mark, value, 0);
    if (rv != 0)
        return rv;
    *ret = json_deep_copy(value);
    return *ret == NULL ? ERR_NOMEM : 0;
}

/* Remember a finished node under its anchor. It does not change any more, so nested anchors cost no copies. */
static int keep_anchor(struct loader *l, const yaml_char_t *anchor, json_t *value)
{
    return anchor == NULL || json_object_set(l->anchors, (const char *)anchor, value) == 0 ? 0 : ERR_NOMEM;
}

static const char *core_tag(const yaml_char_t *tag)
{
    static const char prefix[] = "tag:yaml.org,2002:";

    if (tag == NULL || strncmp((const char *)tag, prefix, sizeof(prefix) - 1) != 0)
        return NULL;
    return (const char *)tag + sizeof(prefix) - 1;
}

static int scalar_value(struct loader *l, const yaml_event_t *event, json_t **ret)
{
    static const struct {
        const char *tag;
        enum yaml_kind kind;
    } tags[] = {{"null", YAML_NULL}, {"bool", YAML_BOOL}, {"int", YAML_INT}, {"float", YAML_FLOAT}};
    const char *text = (const char *)event->data.scalar.value;
    const char *tag = core_tag(event->data.scalar.tag);
    enum yaml_kind kind = yaml_scalar_kind(text);

    if (strlen(text) != event->data.scalar.length)
        return fail(l, event->start_mark, "a NUL character is not allowed");
    if (event->data.scalar.plain_implicit) {
        *ret = kind_value(l->empty_is_text && *text == 0 ? YAML_TEXT : kind, text);
    } else if (event->data.scalar.quoted_implicit || (tag != NULL && strcmp(tag, "str") == 0)) {
        *ret = json_string(text);
    } else {
        for (size_t i = 0; i < sizeof(tags) / sizeof(tags[0]) && *ret == NULL; i++) {
            if (tag == NULL || strcmp(tag, tags[i].tag) != 0)
                continue;
            if (kind != tags[i].kind && !(kind == YAML_INT && tags[i].kind == YAML_FLOAT))
                return fail(l, event->start_mark, "the value does not fit its tag");
            *ret = kind_value(kind, text);
        }
        if (*ret == NULL)
            return fail(l, event->start_mark, "unknown tag");
    }
    return *ret == NULL ? ERR_NOMEM : 0;
}

static int note_position(struct loader *l, yaml_mark_t mark)
{
    json_t *text;

    if (l->positions == NULL)
        return 0;
    if (count_expanded(l, mark, l->path.len) != 0)
        return ERR_INVALID;
    text = json_sprintf("%zu:%zu", mark.line + 1, mark.column + 1);
    return json_object_set_new(l->positions, buf_cstr(&l->path), text) == 0 ? 0 : ERR_NOMEM;
}

static int note_duplicate(struct loader *l, yaml_mark_t mark)
{
    char text[512];

    if (l->duplicates == NULL)
        return 0;
    snprintf(text, sizeof(text), "%zu:%zu: %.400s", mark.line + 1, mark.column + 1,
             buf_cstr(&l->path));
    return json_array_append_new(l->duplicates, json_string(text)) == 0 ? 0 : ERR_NOMEM;
}

static int node_value(struct loader *l, yaml_event_t *event, json_t **ret);

/* Items up to the end event. */
static int sequence_value(struct loader *l, json_t *array)
{
    size_t path_len = l->path.len;

    for (;;) {
        event_auto event = {0};
        json_auto_t *item = NULL;
        int rv = next_event(l, &event);

        if (rv != 0 || event.type == YAML_SEQUENCE_END_EVENT)
            return rv;
        buf_printf(&l->path, "[%zu]", json_array_size(array));
        if ((rv = note_position(l, event.start_mark)) != 0 || (rv = node_value(l, &event, &item)) != 0)
            return rv;
        if (json_array_append(array, item) != 0)
            return ERR_NOMEM;
        l->path.len = path_len;
        l->path.failed = false;
    }
}

/* The key's text as written: `on: x` keeps the key "on". */
static int key_text(struct loader *l, const yaml_event_t *event, const char **ret)
{
    if (event->type == YAML_SCALAR_EVENT) {
        json_auto_t *anchored = NULL;

        *ret = (const char *)event->data.scalar.value;
        if (strlen(*ret) != event->data.scalar.length)
            return fail(l, event->start_mark, "a NUL character is not allowed");
        anchored = event->data.scalar.anchor != NULL ? json_string(*ret) : NULL;
        return keep_anchor(l, event->data.scalar.anchor, anchored);
    }
    *ret = event->type == YAML_ALIAS_EVENT
               ? json_string_value(json_object_get(l->anchors, (const char *)event->data.alias.anchor))
               : NULL;
    if (*ret == NULL)
        return fail(l, event->start_mark, "expected text as the key");
    return count_expanded(l, event->start_mark, strlen(*ret));
}

/* Put what `<<` names in front of the sources: within one list the first wins, of several `<<` the
 * last. */
static int add_merge(struct loader *l, yaml_mark_t mark, json_t *sources, json_t *value)
{
    size_t n = json_is_array(value) ? json_array_size(value) : 1;

    for (size_t i = 0; i < n; i++) {
        json_t *source = json_is_array(value) ? json_array_get(value, i) : value;

        if (!json_is_object(source))
            return fail(l, mark, "expected a map, or a list of maps, to merge");
        if (json_array_insert(sources, i, source) != 0)
            return ERR_NOMEM;
    }
    return 0;
}

/* One key and its value, or one merge. */
static int pair_value(struct loader *l, const yaml_event_t *key_event, json_t *object, json_t *sources)
{
    size_t path_len = l->path.len;
    text_auto *key = NULL; /* a copy: the value may take over the anchor that the key came from */
    const char *text = NULL;
    json_auto_t *value = NULL;
    event_auto event = {0};
    bool merge;
    int rv = key_text(l, key_event, &text);

    if (rv != 0 || (key = strdup(text)) == NULL)
        return rv != 0 ? rv : ERR_NOMEM;
    merge = key_event->type == YAML_SCALAR_EVENT && key_event->data.scalar.plain_implicit &&
            yaml_scalar_kind(key) == YAML_MERGE;
    buf_printf(&l->path, "%s%s", path_len == 0 ? "" : ".", key);
    if (!merge && json_object_get(object, key) != NULL)
        rv = note_duplicate(l, key_event->start_mark);
    if (rv == 0)
        rv = note_position(l, key_event->start_mark);
    if (rv == 0)
        rv = next_event(l, &event);
    if (rv == 0)
        rv = node_value(l, &event, &value);
    if (rv == 0 && merge)
        rv = add_merge(l, key_event->start_mark, sources, value);
    else if (rv == 0 && json_object_set(object, key, value) != 0)
        rv = ERR_NOMEM;
    l->path.len = path_len;
    l->path.failed = false;
    return rv;
}

static int mapping_value(struct loader *l, json_t *object)
{
    json_auto_t *sources = json_array();
    yaml_event_t event;
    int rv = sources == NULL ? ERR_NOMEM : 0;

    for (bool ended = false; !ended && rv == 0 && (rv = next_event(l, &event)) == 0; yaml_event_delete(&event)) {
        ended = event.type == YAML_MAPPING_END_EVENT;
        if (!ended)
            rv = pair_value(l, &event, object, sources);
    }
    for (size_t i = 0; i < json_array_size(sources) && rv == 0; i++)
        rv = json_object_update_missing(object, json_array_get(sources, i)) == 0 ? 0 : ERR_NOMEM;
    return rv;
}

static int collection_value(struct loader *l, const yaml_event_t *event, json_t **ret)
{
    bool sequence = event->type == YAML_SEQUENCE_START_EVENT;
    const yaml_char_t *anchor =
        sequence ? event->data.sequence_start.anchor : event->data.mapping_start.anchor;
    const yaml_char_t *tag =
        sequence ? event->data.sequence_start.tag : event->data.mapping_start.tag;
    int rv;

    if (tag != NULL &&
        (core_tag(tag) == NULL || strcmp(core_tag(tag), sequence ? "seq" : "map") != 0))
        return fail(l, event->start_mark, "unknown tag");
    if (l->depth >= NESTING_MAX)
        return fail(l, event->start_mark, "nested too deeply");
    *ret = sequence ? json_array() : json_object();
    if (*ret == NULL)
        return ERR_NOMEM;
    l->depth++;
    rv = sequence ? sequence_value(l, *ret) : mapping_value(l, *ret);
    l->depth--;
    return rv != 0 ? rv : keep_anchor(l, anchor, *ret);
}

/* The node that starts with this event. *ret is NULL before, and the caller's to release even after an error. */
static int node_value(struct loader *l, yaml_event_t *event, json_t **ret)
{
    int rv;

    if (event->type == YAML_ALIAS_EVENT)
        return alias_value(l, event, ret);
    rv = count_node(l, event->start_mark);
    if (rv != 0)
        return rv;
    if (event->type != YAML_SCALAR_EVENT)
        return collection_value(l, event, ret);
    rv = scalar_value(l, event, ret);
    return rv != 0 ? rv : keep_anchor(l, event->data.scalar.anchor, *ret);
}

/* Stream start, at most one document, stream end. */
static int stream_value(struct loader *l, json_t **ret)
{
    bool in_document = false;
    yaml_event_type_t type;
    yaml_event_t event;
    int rv;

    do {
        rv = next_event(l, &event);
        if (rv != 0)
            return rv;
        type = event.type;
        if (type == YAML_DOCUMENT_END_EVENT && !event.data.document_end.implicit)
            l->end_line = event.start_mark.line + 1;
        if (type == YAML_DOCUMENT_START_EVENT && *ret != NULL)
            rv = fail(l, event.start_mark, "expected one document only");
        else if (type == YAML_DOCUMENT_START_EVENT || type == YAML_DOCUMENT_END_EVENT)
            in_document = type == YAML_DOCUMENT_START_EVENT;
        else if (in_document)
            rv = node_value(l, &event, ret);
        yaml_event_delete(&event);
    } while (rv == 0 && type != YAML_STREAM_END_EVENT);
    return rv;
}

static int load(struct loader *l, const char *text, size_t len, json_t **ret)
{
    json_auto_t *anchors = json_object(), *value = NULL;
    int rv = ERR_NOMEM;

    if (len > YAML_LEN_MAX)
        return errmsg_fail(ERR_INVALID, l->errmsg, "1:1: expected at most %d bytes", YAML_LEN_MAX);
    l->text = text;
    l->len = len;
    l->anchors = anchors;
    if (anchors != NULL && yaml_parser_initialize(&l->parser)) {
        buf_init(&l->path, PATH_LEN_MAX);
        yaml_parser_set_input_string(&l->parser, (const unsigned char *)text, len);
        rv = stream_value(l, &value);
        yaml_parser_delete(&l->parser);
        buf_close(&l->path);
    }
    if (rv == ERR_NOMEM)
        errmsg_set(l->errmsg, "%s", err_text(rv));
    if (rv == 0)
        *ret = value == NULL ? json_null() : json_incref(value);
    return rv;
}

int yaml_parse(const char *text, size_t len, json_t **ret, char *errmsg)
{
    struct loader l = {.errmsg = errmsg};

    return load(&l, text, len, ret);
}

int yaml_parse_empty_as_text(const char *text, size_t len, json_t **ret, char *errmsg)
{
    struct loader l = {.errmsg = errmsg, .empty_is_text = true};

    return load(&l, text, len, ret);
}

int yaml_parse_positions(const char *text, size_t len, json_t **ret, json_t **ret_positions,
                         json_t **ret_duplicates, char *errmsg)
{
    json_auto_t *positions = json_object(), *duplicates = json_array();
    struct loader l = {.errmsg = errmsg, .positions = positions, .duplicates = duplicates};
    int rv = positions != NULL && duplicates != NULL ? load(&l, text, len, ret) : ERR_NOMEM;

    if (rv != 0)
        return rv;
    *ret_positions = json_incref(positions);
    *ret_duplicates = json_incref(duplicates);
    return 0;
}
