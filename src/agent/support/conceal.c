/* Removes local configuration values, which may be secrets, from the API's answers to anonymous callers, and from
 * the support bundle.
 *
 * Callers without credentials get no value from a member's local files. PostgreSQL and other programs repeat such
 * values in their messages, and those reach many fields, also from other members. So every sentence of an answer is
 * filtered on its way out. A message that names a local value must put it in quotes, unless it is an absolute path.
 * Of the dynamic configuration they get what secret_settings.c allows. */

#include "pgquorum/agent/conceal.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/secret_settings.h"
#include "pgquorum/pgdata/pgconf.h"

#include <ctype.h>
#include <string.h>

enum { CONCEALED_MAX = 8 << 20 };

static const char *const quotes[] = {"\"", "'", "»", "«", "“", "„", "‘", "「"}; /* of PostgreSQL's translations too */
static const char *const closing[] = {"\"", "'", "»", "«", "”", "“", "’", "」"};
/* What is quoted after these is a key, or a name that the API shows anyway. */
static const char *const public_after[] = {"parameter ",
                                           "server at ",
                                           "leader ",
                                           "replica ",
                                           "source ",
                                           "slot ",
                                           "operation ",
                                           "subscription ",
                                           "is cluster ",
                                           "switched over to ",
                                           "use synchronous_standby_names = "};
/* The reader of a bundle also gets these names. */
static const char *const names_after[] = {"user ",   "role ",       "database ", "relation ",  "table ",
                                          "index ",  "constraint ", "file ",     "directory ", "address ",
                                          "socket ", "host ",       "standby ",  "member "};
/* From the next colon on, a message with these words repeats what another program has printed. */
static const char *const before_output[] = {"ended with status ", "killed by signal ", "post_initdb",
                                            "post_bootstrap output"};
/* Fields with what a member publishes on purpose, or with the program's own text. */
static const char *const public_fields[] = {"tags", "kept_directory", "advice", "command", NULL};
static const char *const config_fields[] = {"config", "config_in_use", NULL};

static size_t begins_with_any(const char *at, const char *const *list, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (strncmp(at, list[i], strlen(list[i])) == 0)
            return strlen(list[i]);
    }
    return 0;
}

static bool follows(const char *text, const char *at, const char *words)
{
    return (size_t)(at - text) >= strlen(words) && strncmp(at - strlen(words), words, strlen(words)) == 0;
}

/* One of the program's own commands, as its messages advise them. */
static bool quotes_command(const char *at, const char *close)
{
    static const char start[] = "'pgquorum ";

    return strncmp(at, start, strlen(start)) == 0 && at + 1 + strspn(at + 1, "abcdefghijklmnopqrstuvwxyz -") == close;
}

/* The end of the quotation that begins at `at` if the reader may see it; else NULL. */
static const char *public_end(const char *text, const char *at, enum audience audience)
{
    const char *close = *at == '"' || *at == '\'' ? strchr(at + 1, *at) : NULL;

    if (close == NULL)
        return NULL;
    if (quotes_command(at, close) || ANY_OF(public_after, LENGTH_OF(public_after), words, follows(text, at, *words)))
        return close + 1;
    if (audience == FOR_SUPPORT && ANY_OF(names_after, LENGTH_OF(names_after), words, follows(text, at, *words)))
        return close + 1;
    return NULL;
}

/* Skips single quotation marks that are the message's own: an apostrophe, or those around a public name. */
static const char *skip_own_marks(const char *text, const char *at)
{
    const char *end = *at == '\'' ? public_end(text, at, FOR_ANYBODY) : NULL;

    if (*at == '\'' && isalnum((unsigned char)at[-1]) && isalnum((unsigned char)at[1]))
        return at + 1;
    return end != NULL && memchr(at, '"', (size_t)(end - at)) == NULL ? end : at;
}

/* A value may contain quotation marks, so it is taken to end at the last one that could close it or a later value. A
 * text that was cut has no such end. */
static const char *quotation_end(const char *text, const char *at)
{
    const char *end = NULL;
    bool is_double = *at == '"';
    unsigned doubles = is_double;

    at += begins_with_any(at, quotes, LENGTH_OF(quotes));
    while (*at != '\0') {
        size_t len = begins_with_any(at, closing, LENGTH_OF(closing));

        if (is_double && skip_own_marks(text, at) > at) {
            at = skip_own_marks(text, at);
            continue;
        }
        doubles += *at == '"';
        if (len > 0)
            end = isalnum((unsigned char)at[len]) ? NULL : at + len;
        at++;
    }
    return end != NULL && doubles % 2 == 0 ? end : at;
}

static bool begins_output(const char *text, const char *at)
{
    return follows(text, at, ": ") && ANY_OF(before_output, LENGTH_OF(before_output), words,
                                             memmem(text, (size_t)(at - text), *words, strlen(*words)) != NULL);
}

/* The end of the value that begins at `at`, or `at` if none does. */
static const char *value_end(const char *text, const char *at, enum audience audience)
{
    size_t word = strcspn(at, " "), digits = strspn(at, "-0123456789.e+");

    if (begins_output(text, at))
        return at + strlen(at);
    if (at > text && isalnum((unsigned char)at[-1]))
        return at;
    if (begins_with_any(at, quotes, LENGTH_OF(quotes)) > 0)
        return quotation_end(text, at);
    if (audience == FOR_ANYBODY && *at == '/' && word > 1 && (at == text || at[-1] == ' '))
        return at + word - (strchr(":;,", at[word - 1]) != NULL);
    if (digits > 0 && follows(text, at, "(") && at[digits] == ')' && strstr(text, "max_connections (") != NULL)
        return at + digits;
    if (digits > 0 && strstr(at, "is outside the valid range") != NULL && (at == text || at[-1] == ' '))
        return at + digits;
    return at;
}

void conceal_text(const char *text, enum audience audience, struct buf *out)
{
    for (const char *at = text, *end; *at != '\0'; at = end) {
        const char *shown_end = public_end(text, at, audience);

        end = shown_end != NULL ? shown_end : value_end(text, at, audience);
        if (shown_end == NULL && end > at) {
            buf_printf(out, TEXT_CONCEALED);
            continue;
        }
        if (end == at)
            end++;
        buf_append(out, at, (size_t)(end - at));
    }
}

/* PostgreSQL shows a number in its own unit, so it cannot be compared with the configured one. */
static json_t *conceal_pending(json_t *pending, const json_t *parameters)
{
    json_t *copy = json_deep_copy(pending);

    EACH_PAIR(copy, name, change) {
        const json_t *dynamic = json_object_get(parameters, name);
        bool is_public = dynamic != NULL && !setting_may_be_secret("postgresql.parameters", name, dynamic);
        bool update = strcmp(name, "server_version") == 0 || strcmp(name, "library") == 0;

        EACH_PAIR(change, key, value) {
            const char *text = json_is_string(value) ? json_string_value(value) : "";
            bool plain = strlen(text + strspn(text, "-0123456789.")) <= strlen("off");

            if (!pgconf_is_controlled(name) && !update && strlen(text) > 1 &&
                !(is_public && (plain || json_equal(value, dynamic))))
                json_string_set(value, TEXT_CONCEALED);
        }
    }
    return copy;
}

/* The arguments of `backup setup` have a copy of that section of the configuration. */
static json_t *conceal_backup(json_t *section)
{
    json_auto_t *config = json_pack("{s:O}", "backup", section), *shown = secret_settings_hide(config);

    return json_incref(json_object_get(shown, "backup"));
}

static json_t *conceal_value(const char *key, json_t *value, const json_t *parameters, enum audience audience)
{
    json_t *copy;
    buf_auto text = {.max = CONCEALED_MAX};

    if (text_listed(public_fields, key))
        return json_incref(value);
    if (text_listed(config_fields, key) && json_is_object(value))
        return secret_settings_hide(value);
    if (strcmp(key, "settings") == 0 && json_is_object(value))
        return conceal_backup(value);
    if (strcmp(key, "quote") == 0) /* a client's text (findings.h) */
        return json_string(TEXT_CONCEALED);
    if (strcmp(key, "pending_restart_reason") == 0)
        return conceal_pending(value, parameters);
    copy = json_is_object(value) ? json_object() : json_is_array(value) ? json_array() : NULL;
    EACH_PAIR(value, name, item)
        json_object_set_new(copy, name, conceal_value(name, item, parameters, audience));
    EACH_ITEM(value, item)
        json_array_append_new(copy, conceal_value(key, item, parameters, audience));
    if (json_is_object(value) || json_is_array(value))
        return copy;
    if (!json_is_string(value) || strchr(json_string_value(value), ' ') == NULL)
        return json_incref(value);
    conceal_text(json_string_value(value), audience, &text);
    return json_string(buf_cstr(&text));
}

json_t *conceal_document(json_t *document, const json_t *parameters, enum audience audience)
{
    return document != NULL ? conceal_value("", document, parameters, audience) : NULL;
}
