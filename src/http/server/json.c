#include "http/internal.h"
#include "pgquorum/config/nesting.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

json_t *json_lsn(uint64_t lsn)
{
    return json_sprintf("%X/%X", (unsigned)(lsn >> 32), (unsigned)lsn);
}

void json_add_nonzero(json_t *object, const char *key, uint64_t number)
{
    if (number != 0)
        json_add(object, key, json_integer((json_int_t)number));
}

/* A float as Python prints it: shortest form, always with a point or an exponent. */
static void real_text(double value, char *ret, size_t len)
{
    char text[40];
    int digits = 1;

    do
        snprintf(text, sizeof text, "%.*g", digits, value);
    while (++digits <= 17 && fabs(strtod(text, NULL) - value) > 0);
    snprintf(ret, len, "%s%s", text, strpbrk(text, ".en") == NULL ? ".0" : "");
}

void json_scalar_text(const json_t *value, char *ret, size_t len)
{
    ret[0] = 0;
    if (json_is_string(value))
        strncat(ret, json_string_value(value), len - 1);
    else if (json_is_integer(value))
        snprintf(ret, len, "%" JSON_INTEGER_FORMAT, json_integer_value(value));
    else if (json_is_real(value))
        real_text(json_real_value(value), ret, len);
    else if (json_is_boolean(value))
        snprintf(ret, len, json_is_true(value) ? "true" : "false");
}

/* Jansson's cause is followed by a piece of the body, which must not get into an HTML page. */
static void reply_malformed(struct http_request *r, const json_error_t *error)
{
    const char *quote = strstr(error->text, " near '");
    char message[256];

    snprintf(message, sizeof message, "Bad Request: malformed JSON at line %d, column %d: %.*s", error->line,
             error->column, quote != NULL ? (int)(quote - error->text) : (int)strlen(error->text), error->text);
    reply_error(r, 400, message);
}

static json_t *parse_body(struct http_request *r, bool optional)
{
    json_auto_t *body = NULL;
    json_error_t error;

    if (!r->has_length || r->body_len == 0) {
        if (optional)
            return json_object();
        reply_error(r, r->has_length ? 400 : 411, r->has_length ? "Bad Request: the body is empty" : NULL);
        return NULL;
    }
    body = json_loadb(r->body, r->body_len, JSON_REJECT_DUPLICATES | JSON_DECODE_ANY, &error);
    if (body == NULL)
        reply_malformed(r, &error);
    else if (!json_is_object(body))
        reply_error(r, 400, "Bad Request: the body must be a JSON object");
    else if (!optional && json_object_size(body) == 0)
        reply_error(r, 400, "Bad Request: the JSON object is empty");
    else
        return json_incref(body);
    return NULL;
}

json_t *json_body(struct http_request *r, bool optional)
{
    json_auto_t *body = parse_body(r, optional);
    char errmsg[ERRMSG_LEN];

    if (nesting_allowed(body, NULL, errmsg))
        return json_incref(body);
    reply_text(r, 400, errmsg);
    return NULL;
}

json_t *json_config_body(struct http_request *r)
{
    return parse_body(r, false);
}
